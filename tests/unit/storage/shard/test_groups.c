/* test_groups.c - shared groups: what is done, what is whose, what was served from memory. */
#include "storage/shard/invariants.h"
#include "storage/shard/placement.h"
#include "tests/unit/model.h"
#include "tests/unit/storage/shard/topic_fixture.h"

#define GROUP "$share/g/a"

static uint64_t add_group(struct bench *b, uint16_t c)
{
    iadd_put(&b->command, &(struct iadd){ .kind = 1,
                                          .wants = c == CLIENT_SHARD_GROUP ? 0 : WANTS_QOS12,
                                          .client_shard = c,
                                          .filter = VIEW(GROUP) });
    bench_apply(b);
    assert_int_equal(b->answer.status, ST_OK);
    return b->answer.value;
}

/* One member in client shard 1, and the group's own row. */
static uint64_t new_group(struct bench *b)
{
    (void)add_group(b, 1);
    return add_group(b, CLIENT_SHARD_GROUP);
}

static void done(struct bench *b, uint64_t fid, uint64_t first, uint64_t last, bool assigned)
{
    gdone_begin(&b->command);
    gdone_add(&b->command, &(struct gdone_item){ assigned, fid, first, last, false });
    bench_apply(b);
    assert_int_equal(b->answer.status, ST_OK);
}

static bool assign(struct bench *b, uint64_t fid, uint64_t n, uint64_t sid, uint64_t from)
{
    gassign_put(&b->command, &(struct gassign){ .fid = fid, .n = n, .sid = sid, .from = from });
    bench_apply(b);
    assert_int_equal(b->answer.status, ST_OK);
    return b->answer.value != 0;
}

static uint64_t floor_of(struct bench *b, uint64_t fid)
{
    uint64_t floor, head;

    assert_true(shard_bounds(b->shard, fid, &floor, &head));
    return floor;
}

static bool state_has(struct bench *b, uint64_t fid, uint64_t n)
{
    static struct group_state g;
    uint64_t                  i;

    assert_true(shard_group_state(b->shard, fid, &g));
    i = n - g.base - 1;
    return n <= g.base || (g.bits[i / 8] >> i % 8 & 1);
}

static void publish_from(struct bench *b, uint64_t *number, unsigned count)
{
    for (unsigned i = 0; i < count; i++)
        assert_int_equal(publish(b, ++*number, "a", "x"), PUB_STORED);
}

static void test_the_floor_follows_what_is_done_without_a_gap(void **state)
{
    struct bench *b = bench_new(NULL, NULL);
    uint64_t      fid = new_group(b), number = 0;
    (void)state;

    publish_from(b, &number, 20);
    done(b, fid, 3, 12, false);
    assert_int_equal(floor_of(b, fid), 0);
    bench_checkpoint(b);
    bench_crash(b);
    done(b, fid, 2, 2, false);
    assert_int_equal(floor_of(b, fid), 0);
    assert_true(state_has(b, fid, 12) && !state_has(b, fid, 1) && !state_has(b, fid, 13));
    done(b, fid, 1, 1, false);
    assert_int_equal(floor_of(b, fid), 12);
    done(b, fid, 13, 900, false);    /* no further than there are messages */
    assert_int_equal(floor_of(b, fid), 20);
    publish_from(b, &number, 1);
    assert_false(state_has(b, fid, 21));
    bench_free(b);
}

/* A member's own N row keeps the group, not its messages. */
static void test_a_member_that_is_away_keeps_nothing(void **state)
{
    struct bench *b = bench_new(NULL, NULL);
    uint64_t      fid = new_group(b), number = 0;
    (void)state;

    (void)add_group(b, 2);
    publish_from(b, &number, 5);
    set_floor(b, fid, 1, 0);
    done(b, fid, 1, 5, false);
    assert_int_equal(floor_of(b, fid), 5);
    assert_string_equal(list_filter(b, fid), "");
    bench_free(b);
}

static void test_a_new_group_begins_with_what_comes(void **state)
{
    struct bench *b = bench_new(NULL, NULL);
    uint64_t      fid = add_group(b, 1), number = 0;
    (void)state;

    publish_from(b, &number, 11);
    assert_int_equal(add_group(b, CLIENT_SHARD_GROUP), fid);
    assert_int_equal(floor_of(b, fid), 11);
    assert_true(state_has(b, fid, 11) && !state_has(b, fid, 12));
    bench_free(b);
}

/* [MQTT-4.8.2-5]: whoever has it has it, whatever was forgotten in between. */
static void test_a_message_is_assigned_once(void **state)
{
    struct bench *b = bench_new(NULL, NULL);
    uint64_t      fid = new_group(b), number = 0;
    (void)state;

    publish_from(b, &number, 3);
    assert_true(assign(b, fid, 2, 77, 0));
    bench_checkpoint(b);
    bench_crash(b);
    assert_true(assign(b, fid, 2, 77, 0));     /* asked again */
    assert_false(assign(b, fid, 2, 88, 0));
    assert_true(state_has(b, fid, 2));
    assert_true(assign(b, fid, 2, 88, 77));    /* 77 ended before it got it */
    assert_true(shard_is_assigned(b->shard, fid, 2, 88, 0));
    assert_false(shard_is_assigned(b->shard, fid, 2, 77, 0));
    assert_false(shard_is_assigned(b->shard, fid, 3, 88, 0));

    done(b, fid, 1, 2, true);
    assert_int_equal(floor_of(b, fid), 2);
    assert_false(assign(b, fid, 2, 99, 0));    /* done with */
    assert_false(assign(b, fid, 9, 99, 0));    /* not there yet */
    assert_true(shard_is_assigned(b->shard, 12345, 2, 1, 0));

    gassign_put(&b->command, &(struct gassign){ .fid = fid, .n = 3, .sid = 77, .stays = true });    /* as one that is too big for a window */
    bench_apply(b);
    assert_int_equal(b->answer.value, 1);
    assert_false(assign(b, fid, 3, 88, 0));
    assert_string_equal(list_filter(b, fid), "3:x");
    done(b, fid, 3, 3, true);
    assert_string_equal(list_filter(b, fid), "");
    bench_free(b);
}

static bool assign_as(struct bench *b, uint64_t fid, uint64_t n, uint16_t packet_id, uint64_t from)
{
    gassign_put(&b->command, &(struct gassign){ .fid = fid, .n = n, .sid = 77, .from = from, .packet_id = packet_id });
    bench_apply(b);
    assert_int_equal(b->answer.status, ST_OK);
    return b->answer.value != 0;
}

/* A dispatcher that was behind gives the session again what it has completed, before the log hears of that. */
static void test_a_member_gets_a_message_once(void **state)
{
    struct bench *b = bench_new(NULL, NULL);
    uint64_t      fid = new_group(b), number = 0;
    (void)state;

    publish_from(b, &number, 2);
    assert_true(assign_as(b, fid, 1, 546, 0));
    bench_checkpoint(b);
    bench_crash(b);
    assert_true(assign_as(b, fid, 1, 546, 0));     /* asked again: it may have been sent, and goes with DUP */
    assert_int_equal(b->answer.value, GASSIGN_AGAIN);
    assert_false(assign_as(b, fid, 1, 947, 0));
    assert_true(assign_as(b, fid, 1, 947, 77));    /* it never got it */
    assert_false(assign_as(b, fid, 1, 546, 0));
    assert_true(assign(b, fid, 1, 77, 0));         /* an older node does not say */
    bench_free(b);
}

/* The window row of a refused second attempt is removed lazily, and the session's next node may still find it. */
static void test_a_message_is_assigned_under_one_identifier(void **state)
{
    struct bench *b = bench_new(NULL, NULL);
    uint64_t      fid = new_group(b), number = 0;
    (void)state;

    publish_from(b, &number, 1);
    assert_true(assign_as(b, fid, 1, 1208, 0));
    assert_false(assign_as(b, fid, 1, 1234, 0));
    assert_true(shard_is_assigned(b->shard, fid, 1, 77, 1208));
    assert_false(shard_is_assigned(b->shard, fid, 1, 77, 1234));
    bench_free(b);
}

static void test_an_imported_message_of_a_group_reaches_nobody_else(void **state)
{
    struct bench   *b = bench_new(NULL, NULL);
    uint64_t        fid = new_group(b), plain = add_interest(b, "a", 1, NULL);
    uint64_t        hash = stable_hash(VIEW(GROUP));
    char            name[8];
    struct pub_item item = { .flags = PUB_GROUPS | PUB_ONLY_GROUPS, .groups = { name, 8 } };
    (void)state;

    for (unsigned i = 0; i < 8; i++)
        name[i] = (char)(hash >> 8 * i);
    item.message = text_message("a", "x");
    assert_int_equal(publish_item(b, (struct producer){ 1, 1, 0 }, 1, &item), PUB_STORED);
    assert_string_equal(list_filter(b, fid), "1:x");
    assert_string_equal(list_filter(b, plain), "");
    bench_free(b);
}

/* The session ended while the question was on its way: the message stays the group's. */
static void test_a_session_that_has_ended_is_given_nothing(void **state)
{
    struct bench *b = bench_new(NULL, NULL);
    uint64_t      fid = new_group(b);
    uint64_t      number = 0;
    (void)state;

    publish_from(b, &number, 2);
    assert_true(assign(b, fid, 1, 77, 0));
    rdrop_put(&b->command, 77);
    bench_apply(b);
    gassign_put(&b->command, &(struct gassign){ .fid = fid, .n = 2, .sid = 77 });
    bench_apply(b);
    assert_int_equal(b->answer.status, ST_DENIED);
    assert_false(state_has(b, fid, 2));
    assert_true(assign(b, fid, 2, 88, 0));
    bench_free(b);
}

/* The origin's word counts: it has routed the message before it knew of the group's index. */
static void test_a_group_that_was_served_from_memory_does_not_get_it_again(void **state)
{
    struct bench   *b = bench_new(NULL, NULL);
    uint64_t        fid = new_group(b), plain = add_interest(b, "a", 1, NULL);
    uint64_t        hash = stable_hash(VIEW(GROUP));
    char            served[16] = "another";
    struct pub_item item = { .flags = PUB_GROUPS, .groups = { served, 16 }, .message = text_message("a", "x") };
    (void)state;

    for (unsigned i = 0; i < 8; i++)
        served[8 + i] = (char)(hash >> 8 * i);
    assert_int_equal(publish_item(b, (struct producer){ 1, 1, 0 }, 1, &item), PUB_STORED);
    assert_string_equal(list_filter(b, fid), "");
    assert_string_equal(list_filter(b, plain), "1:x");
    item.groups.len = 8;
    assert_int_equal(publish_item(b, (struct producer){ 1, 1, 0 }, 2, &item), PUB_STORED);
    assert_string_equal(list_filter(b, fid), "1:x");
    bench_free(b);
}

static void add_asking(struct bench *b, uint8_t flags, const char *topic, struct view served)
{
    pub_add(&b->command, &(struct pub_item){ .flags = (uint8_t)(PUB_ASKS_GROUPS | flags),
                                             .sid = 9,
                                             .epoch = 1,
                                             .packet_id = 1,
                                             .groups = served,
                                             .message = text_message(topic, "x") });
}

static void assert_told(struct bench *b, unsigned items, unsigned item, bool has_it)
{
    struct buffer told = { 0 };

    pub_groups_told(buffer_view(&b->more), items, item, &told);
    assert_int_equal(buffer_len(&told), has_it ? 8 : 0);
    assert_true(pub_groups_have(buffer_view(&told), stable_hash(VIEW(GROUP))) == has_it);
    buffer_fini(&told);
}

/* The origin may have begun a moment ago, and not know the group: it has the log's word, also when it missed the first answer. */
static void test_the_log_says_which_groups_get_a_message_from_it(void **state)
{
    struct bench *b = bench_new(NULL, NULL);
    uint64_t      fid = new_group(b), hash = stable_hash(VIEW(GROUP));
    struct buffer served = { 0 };
    (void)state;

    put_le(&served, hash, 8);
    for (unsigned again = 0; again < 2; again++) {
        pub_begin(&b->command, (struct producer){ 1, 1, 0 }, 1);
        add_asking(b, 0, "nobody", VIEW_NONE);
        add_asking(b, 0, "a", VIEW_NONE);
        add_asking(b, PUB_GROUPS, "a", buffer_view(&served));
        add_asking(b, PUB_RECEIPT | PUB_RECEIPT_ONLY, "a", VIEW_NONE);
        bench_apply(b);
        assert_int_equal(b->answer.value, again ? PUB_ALREADY : PUB_APPLIED);
        for (unsigned i = 0; i < 4; i++)
            assert_told(b, 4, i, i == 1);
        assert_string_equal(list_filter(b, fid), "1:x");
    }
    buffer_fini(&served);
    bench_free(b);
}

static void note_empty(void *arg, uint64_t fid, uint64_t token)
{
    uint64_t *seen = arg;

    seen[0] = fid;
    seen[1] = token;
}

static void test_a_group_without_members_is_found_and_goes(void **state)
{
    struct bench *b = bench_new(NULL, NULL);
    uint64_t      token, seen[2] = { 0 };
    uint64_t      fid = add_group(b, 1);
    struct cursor more = cursor_of(buffer_view(&b->more));
    (void)state;

    token = read_le(&more, 8);
    (void)add_group(b, CLIENT_SHARD_GROUP);
    shard_each_empty_group(b->shard, note_empty, seen);
    assert_int_equal(seen[0], 0);
    drop_interest(b, fid, 1, token);
    shard_each_empty_group(b->shard, note_empty, seen);
    assert_int_equal(seen[0], fid);
    drop_interest(b, fid, CLIENT_SHARD_GROUP, seen[1]);
    assert_false(shard_group_state(b->shard, fid, &(struct group_state){ 0 }));
    assert_int_equal(publish(b, 1, "a", "x"), PUB_NOBODY);
    bench_free(b);
}

/* The dispatcher may be told before the client shard is. */
static void test_a_group_goes_with_its_last_member(void **state)
{
    struct bench *b = bench_new(NULL, NULL);
    uint64_t      fid = add_group(b, 1), token = b->index << 16;
    (void)state;

    (void)add_group(b, CLIENT_SHARD_GROUP);
    drop_interest(b, fid, CLIENT_SHARD_GROUP, b->index << 16);
    assert_int_equal(publish(b, 1, "a", "x"), PUB_STORED);
    bench_checkpoint(b);
    bench_crash(b);
    drop_interest(b, fid, 1, token);
    assert_int_equal(publish(b, 2, "a", "x"), PUB_NOBODY);
    bench_free(b);
}

static void test_what_lies_too_far_ahead_comes_again(void **state)
{
    struct bench *b = bench_new(NULL, NULL);
    uint64_t      fid = new_group(b), number = 0;
    (void)state;

    for (unsigned batch = 0; batch < 17; batch++) {
        pub_begin(&b->command, (struct producer){ 1, 1, 0 }, ++number);
        for (unsigned i = 0; i < GROUP_AHEAD / 16; i++)
            pub_add(&b->command, &(struct pub_item){ .message = text_message("a", "") });
        bench_apply(b);
    }
    gdone_begin(&b->command);
    gdone_add(&b->command, &(struct gdone_item){ false, fid, 2, GROUP_AHEAD + 9, false });
    bench_apply(b);
    assert_int_equal(b->answer.status, ST_AGAIN);
    done(b, fid, 1, 1, false);
    assert_int_equal(floor_of(b, fid), GROUP_AHEAD);
    done(b, fid, 2, GROUP_AHEAD + 9, false);
    assert_int_equal(floor_of(b, fid), GROUP_AHEAD + 9);
    bench_free(b);
}

static enum status make_straggler(struct bench *b, uint64_t fid, uint64_t n)
{
    gdone_begin(&b->command);
    gdone_add(&b->command, &(struct gdone_item){ .is_straggler = true, .fid = fid, .first = n, .last = n });
    bench_apply(b);
    return b->answer.status;
}

static void test_stragglers_stay_open_while_the_base_passes_them(UNUSED void **state)
{
    enum { COUNT = 4096, LAST = 3000 };
    uint64_t                  open[3];
    static struct group_state g;
    struct bench             *b = bench_new(NULL, NULL);
    uint64_t                  fid = new_group(b);

    pub_begin(&b->command, (struct producer){ 1, 1, 0 }, 1);
    for (unsigned i = 0; i < COUNT; i++)
        pub_add(&b->command, &(struct pub_item){ .message = text_message("a", "") });
    bench_apply(b);
    done(b, fid, 1, 4, false);
    for (uint64_t n = LAST; n > 0; n--) /* those that are done stay so */
        assert_int_equal(make_straggler(b, fid, n), ST_OK);
    assert_int_equal(make_straggler(b, fid, LAST), ST_OK);
    assert_int_equal(shard_group_stragglers(b->shard, fid, 1, COUNT, NULL, SIZE_MAX), LAST - 4);
    assert_int_equal(make_straggler(b, fid, LAST + 2), ST_OK);
    assert_false(state_has(b, fid, LAST + 2)); /* above the base */
    bench_checkpoint(b);
    trim_begin(&b->command);
    trim_add(&b->command, &(struct trim_item){ fid, 600, TRIM_QUOTA });
    bench_apply(b);
    assert_int_equal(shard_group_stragglers(b->shard, fid, 1, LAST, NULL, SIZE_MAX), LAST - 600);
    done(b, fid, 602, LAST - 1, false);
    done(b, fid, LAST + 1, COUNT, false);
    bench_checkpoint(b);
    bench_crash(b);
    assert_true(shard_group_state(b->shard, fid, &g));
    assert_int_equal(g.base, COUNT);
    assert_int_equal(shard_group_stragglers(b->shard, fid, 1, COUNT, open, ARRAY_LEN(open)), 2);
    assert_true(open[0] == 601 && open[1] == LAST);
    assert_int_equal(floor_of(b, fid), 600);
    assert_false(assign(b, fid, 602, 7, 0));
    assert_true(assign(b, fid, 601, 7, 0));
    assert_int_equal(floor_of(b, fid), LAST - 1);
    done(b, fid, LAST, LAST, false);
    assert_int_equal(floor_of(b, fid), COUNT);
    bench_free(b);
}

/* Random completions, limits, writes and crashes, against one bool for each message. */
static void test_what_is_done_stays_done(void **state)
{
    enum { ALL = 3000 };
    static bool   is_done[ALL + 1];
    struct bench *b = bench_new(NULL, NULL);
    uint64_t      fid = new_group(b), number = 0, broken = 0, gap;
    (void)state;

    for (unsigned step = 0; step < 2000 && number + 8 < ALL; step++) {
        uint64_t first = number ? 1 + rnd((uint32_t)number) : 1, last = min_u64(first + rnd(12), number);

        publish_from(b, &number, rnd(4));
        if (rnd(20) == 0)
            bench_checkpoint(b);
        if (rnd(20) == 0)
            bench_crash(b);
        if (rnd(50) == 0) {
            trim_begin(&b->command);
            trim_add(&b->command, &(struct trim_item){ fid, first, TRIM_QUOTA });
            bench_apply(b);
            for (uint64_t n = 1; n <= first && n <= number; n++)
                is_done[n] = true;
        }
        if (last < first)
            continue;
        done(b, fid, first, last, false);
        for (uint64_t n = first; n <= last; n++)
            is_done[n] = true;
        assert_null(shard_broken(b->shard, &broken));
    }
    for (uint64_t n = 1; n <= number; n++)
        assert_int_equal(state_has(b, fid, n), is_done[n]);
    for (gap = 1; gap <= number && is_done[gap]; gap++) {}
    assert_int_equal(floor_of(b, fid), gap - 1);
    bench_free(b);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_the_floor_follows_what_is_done_without_a_gap),
        cmocka_unit_test(test_a_member_that_is_away_keeps_nothing),
        cmocka_unit_test(test_a_new_group_begins_with_what_comes),
        cmocka_unit_test(test_a_member_gets_a_message_once),
        cmocka_unit_test(test_a_message_is_assigned_under_one_identifier),
        cmocka_unit_test(test_an_imported_message_of_a_group_reaches_nobody_else),
        cmocka_unit_test(test_a_message_is_assigned_once),
        cmocka_unit_test(test_a_session_that_has_ended_is_given_nothing),
        cmocka_unit_test(test_a_group_that_was_served_from_memory_does_not_get_it_again),
        cmocka_unit_test(test_the_log_says_which_groups_get_a_message_from_it),
        cmocka_unit_test(test_a_group_without_members_is_found_and_goes),
        cmocka_unit_test(test_a_group_goes_with_its_last_member),
        cmocka_unit_test(test_what_lies_too_far_ahead_comes_again),
        cmocka_unit_test(test_stragglers_stay_open_while_the_base_passes_them),
        cmocka_unit_test(test_what_is_done_stays_done),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
