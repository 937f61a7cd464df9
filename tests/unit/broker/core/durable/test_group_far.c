/* test_group_far.c - a desk's members on all nodes, and what became of the messages they had. */
#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>

#include <cmocka.h>

#include "broker/core/durable/group/group_far.h"
#include "broker/core/durable/group/group_word.h"
#include "broker/core/durable/group/log_group_parts.h"
#include "broker/lib/base/metrics.h"
#include "broker/lib/mqtt/topic.h"
#include "tests/unit/broker/core/node.h"

enum { SHARD = 1, FID = 7 };

static struct shared_group *group;
static struct log_group    *desk;

static int setup(void **state)
{
    struct topic_filter f;

    (void)state;
    node_start((const char *const[]){ "node.workers=1", "mqtt.shared_subscription_strategy=round_robin_per_group", NULL });
    assert_true(topic_filter_parse(VIEW("$share/g/t"), &f));
    group = shared_group_apart(&f);
    desk = mem_zalloc(sizeof(*desk));
    desk->kind = GROUP_DESK;
    desk->asked = true;    /* nobody gives anything out by itself */
    list_init(&desk->waiting);
    group->log = desk;
    return 0;
}

static int teardown(void **state)
{
    shared_group_unref(group);
    return node_teardown(state);
}

static void hear(uint64_t site, struct group_word word)
{
    word.shard = SHARD;
    word.fid = FID;
    group_far_hear(this_worker, group, site, &word);
}

static void come(uint64_t site, uint64_t member, uint16_t room)
{
    hear(site, (struct group_word){ .kind = WORD_MEMBER, .flag = true, .room = room, .member = member });
}

static struct group_entry *entry(uint64_t n)
{
    return group_entry_numbered(desk, &(struct group_number){ SHARD, FID, n });
}

/* As it comes from the log. */
static struct group_entry *add(uint64_t n)
{
    struct group_entry *e = mem_zalloc(sizeof(*e));

    *e = (struct group_entry){ .message = node_message("t", "x", 1), .order = n, .shard = SHARD, .fid = FID, .n = n };
    group_entry_add(desk, e);
    group_entry_insert(desk, e, &desk->waiting.head);
    return e;
}

/* To whoever's turn it is; 0: nobody has room. */
static uint64_t give(struct group_entry *e)
{
    struct shared_member *member = shared_pick_with_room(this_worker, group, e->message, e->failed_at);

    if (!member)
        return 0;
    list_remove(&e->link);
    desk->waiting_count--;
    e->member = member->id;
    e->state = ENTRY_GIVEN;
    member->given++;
    return group_far_gift(e, member).site;
}

static void test_members_take_turns_wherever_they_are(void **state)
{
    uint64_t first, second;
    (void)state;

    assert_false(group_far_has_members(group));
    come(1, 5, 1);
    come(2, 5, 1);
    first = give(add(1));
    second = give(add(2));
    assert_int_equal(first + second, 3);
    assert_int_equal(give(add(3)), 0);    /* no room */
    hear(first, (struct group_word){ .kind = WORD_DONE, .member = 5, .n = 1 });
    assert_null(entry(1));
    assert_int_equal(give(entry(3)), first);
    hear(second, (struct group_word){ .kind = WORD_LEFT, .member = 5 });
    hear(first, (struct group_word){ .kind = WORD_LEFT, .member = 5 });
    assert_false(group_far_has_members(group));
}

static void test_who_refuses_is_passed_over_until_it_has_room(void **state)
{
    (void)state;

    come(1, 5, 9);
    assert_int_equal(give(add(1)), 1);
    hear(1, (struct group_word){ .kind = WORD_BACK, .flag = true, .member = 5, .n = 1, .assigned = 3 });
    assert_int_equal(entry(1)->assigned, 3);
    assert_int_equal(give(entry(1)), 0);
    assert_true(group_far_has_silent(group));
    come(1, 5, 9);
    assert_int_equal(give(entry(1)), 1);
    hear(2, (struct group_word){ .kind = WORD_BACK, .member = 5, .n = 1 });    /* who had it once */
    assert_int_equal(entry(1)->site, 1);
}

static void test_a_returned_message_prefers_another_member_and_is_counted(void **state)
{
    int64_t counted = metric_get(METRIC_SHARED_REDISPATCHED);
    (void)state;

    come(1, 5, 9);
    come(2, 5, 9);
    for (uint64_t n = 1; n <= 4; n++) {
        uint64_t first = give(add(n));

        (void)give(add(n + 10)); /* it is the first one's turn again */
        group_entry_put_back(group, entry(n), n % 2 ? RETURN_UNACKNOWLEDGED : RETURN_UNSENT);
        assert_int_equal(give(entry(n)), 3 - first);
    }
    assert_int_equal(metric_get(METRIC_SHARED_REDISPATCHED), counted + 2);
}

/* Hashes pick by position, and a desk that moves hears of the members in another order. */
static void test_the_order_of_members_does_not_depend_on_their_arrival(void **state)
{
    uint64_t sites[6];
    (void)state;

    for (uint64_t site = 1; site <= ARRAY_LEN(sites); site++)
        come(site, 1000 * site, 1);
    for (size_t i = 0; i < ARRAY_LEN(sites); i++)
        sites[i] = CONTAINER_OF(group->members[i], struct far_member, member)->site;
    for (uint64_t site = ARRAY_LEN(sites); site > 0; site--) {
        group_far_lose(group, site);
        come(site, 1000 * site, 1);
    }
    for (size_t i = 0; i < ARRAY_LEN(sites); i++)
        assert_int_equal(CONTAINER_OF(group->members[i], struct far_member, member)->site, sites[i]);
}

static void test_others_get_what_a_lost_node_had_in_the_order_it_came(void **state)
{
    (void)state;

    come(1, 5, 9);
    for (uint64_t n = 1; n <= 3; n++)
        assert_int_equal(give(add(n)), 1);
    (void)add(4);
    group_far_lose(group, 1);
    assert_false(group_far_has_members(group));
    assert_int_equal(desk->waiting_count, 4);
    assert_ptr_equal(NODE_OWNER(list_first(&desk->waiting), struct group_entry, link), entry(1));
}

/* A desk that begins has not read the messages yet which members have. */
static void test_what_members_hold_is_known_before_it_is_read(void **state)
{
    (void)state;

    come(1, 5, 9);
    for (uint64_t n = 1; n <= 3; n++)
        hear(1, (struct group_word){ .kind = WORD_HOLDS, .member = 5, .n = n });
    assert_true(entry(1)->member && !entry(1)->message);
    hear(1, (struct group_word){ .kind = WORD_DONE, .member = 5, .n = 2 });
    assert_int_equal(entry(2)->state, ENTRY_COMPLETED);    /* it will be passed over */
    hear(1, (struct group_word){ .kind = WORD_BACK, .member = 5, .n = 3 });
    assert_null(entry(3));          /* it will be anybody's */
    group_far_lose(group, 1);
    assert_null(entry(1));
    assert_non_null(entry(2));
}

static void test_members_that_a_question_does_not_find_have_gone(void **state)
{
    (void)state;

    come(1, 5, 9);
    come(2, 5, 9);
    hear(1, (struct group_word){ .kind = WORD_MEMBER, .flag = true, .room = 9, .member = 6, .n = 4 });
    group_far_keep_answered(group, 1, 4);
    assert_int_equal(group->count, 2);
    assert_null(shared_far_find(group, 1, 5));
}

/* Its link was lost, and with it some of what was said: it tells what it has, and others get the rest. */
static void test_what_a_node_does_not_say_it_has_others_get(void **state)
{
    (void)state;

    come(1, 5, 3);
    for (uint64_t n = 1; n <= 3; n++)
        assert_int_equal(give(add(n)), 1);
    assert_int_equal(give(add(4)), 0);
    group_far_doubt(group, 1);
    hear(1, (struct group_word){ .kind = WORD_HOLDS, .member = 5, .n = 2 });
    hear(1, (struct group_word){ .kind = WORD_MEMBER, .flag = true, .room = 3, .member = 5, .n = 4 });
    group_far_keep_answered(group, 1, 4);
    assert_int_equal(desk->waiting_count, 3);
    assert_true(entry(1)->member == 0 && entry(2)->member && entry(3)->member == 0);
    assert_int_equal(give(entry(1)), 1);    /* there is room again, */
    assert_int_equal(give(entry(3)), 1);
    assert_int_equal(give(entry(4)), 0);    /* for two */
}

static void test_a_group_whose_members_are_all_full_is_told_from_one_that_goes_on(void **state)
{
    uint64_t before, after;
    (void)state;

    come(1, 5, 1);
    assert_int_equal(give(add(1)), 1);
    assert_false(group_far_is_full(group, &before));    /* nothing waits */
    (void)add(2);
    assert_true(group_far_is_full(group, &before));
    hear(1, (struct group_word){ .kind = WORD_DONE, .member = 5, .n = 1 });
    assert_false(group_far_is_full(group, &after));
    assert_int_equal(after, before + 1);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_members_take_turns_wherever_they_are, setup, teardown),
        cmocka_unit_test_setup_teardown(test_who_refuses_is_passed_over_until_it_has_room, setup, teardown),
        cmocka_unit_test_setup_teardown(test_a_returned_message_prefers_another_member_and_is_counted, setup, teardown),
        cmocka_unit_test_setup_teardown(test_the_order_of_members_does_not_depend_on_their_arrival, setup, teardown),
        cmocka_unit_test_setup_teardown(test_others_get_what_a_lost_node_had_in_the_order_it_came, setup, teardown),
        cmocka_unit_test_setup_teardown(test_what_members_hold_is_known_before_it_is_read, setup, teardown),
        cmocka_unit_test_setup_teardown(test_members_that_a_question_does_not_find_have_gone, setup, teardown),
        cmocka_unit_test_setup_teardown(test_what_a_node_does_not_say_it_has_others_get, setup, teardown),
        cmocka_unit_test_setup_teardown(test_a_group_whose_members_are_all_full_is_told_from_one_that_goes_on, setup,
                                        teardown),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
