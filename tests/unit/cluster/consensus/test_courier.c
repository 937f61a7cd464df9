/* test_courier.c - proposals reach the leader's log in the order in which they were made, whoever leads. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdio.h>

#include <cmocka.h>

#include "cluster/consensus/courier.h"

/* The group and the links as the courier sees them. */
static struct {
    uint64_t leader, term;
    uint64_t committed;     /* in the replica here, with or without commands */
    uint64_t answer_index;
    uint64_t connection;    /* there is now, */
    uint64_t known;         /* and which the consensus thread has heard of */
    bool     link_is_full;
    char     log[64];       /* what the leader, whoever it is, was given: a letter for each proposal */
    uint64_t numbers[64];
    uint64_t sent_to;
    bool     group_is_busy;      /* what it is given waits */
    struct proposal *waiting;    /* newest first */
    unsigned         answered;
    struct proposal *last_answered;
} world;

static struct courier *current;

enum { HERE = 1, THERE = 2, YONDER = 3 };

static bool     fake_is_leader(const struct group *g) { return g && world.leader == HERE; }
static uint64_t fake_leader(const struct group *g) { return g ? world.leader : 0; }
static uint64_t fake_term(const struct group *g) { return g ? world.term : 0; }
static uint64_t fake_handed(const struct group *g) { return g ? world.committed : 0; }

static void fake_propose(struct group *g, struct proposal *p)
{
    (void)g;
    if (world.group_is_busy) {
        p->next = world.waiting;
        world.waiting = p;
        return;
    }
    (void)strncat(world.log, p->commands.p, p->commands.len);
}

static void fake_return(struct group *g);

static bool fake_send(struct links *l, uint64_t to, uint64_t connection, enum link_lane lane, enum link_kind kind,
                      struct view message);

#define group_is_leader fake_is_leader
#define group_leader    fake_leader
#define group_term      fake_term
#define group_handed_index fake_handed
#define group_propose   fake_propose
#define group_return_waiting fake_return
#define links_send_over fake_send
#include "cluster/consensus/courier.c"

static void fake_return(struct group *g)
{
    struct proposal *oldest = NULL, *next;

    (void)g;
    if (world.leader == HERE)
        return;
    for (struct proposal *p = world.waiting; p; p = next) {
        next = p->next;
        p->next = oldest;
        oldest = p;
    }
    world.waiting = NULL;
    courier_refused(current, oldest, ST_AGAIN);
}

static bool fake_send(struct links *l, uint64_t to, uint64_t connection, enum link_lane lane, enum link_kind kind,
                      struct view message)
{
    struct cursor in = cursor_of(message);

    (void)l;
    (void)lane;
    assert_int_equal(kind, LINK_PROPOSAL);
    if (world.link_is_full || connection != world.connection)
        return false;
    world.sent_to = to;
    while (cursor_left(&in) > 0) {
        uint64_t number = read_le(&in, 8);

        (void)read_le(&in, 2);
        assert_int_equal(read_le(&in, 8), world.term);
        (void)read_le(&in, 2);
        world.numbers[strlen(world.log)] = number;
        (void)strncat(world.log, read_le_view(&in, 4).p, 1);
    }
    return true;
}

static uint64_t connection_to(void *context, uint64_t site)
{
    (void)context;
    return site != HERE ? world.known : 0;
}

static void answered(void *context, struct proposal *p)
{
    (void)context;
    world.last_answered = p;
    world.answered++;
}

static struct whereabout where(void *context, uint16_t group)
{
    (void)context;
    assert_int_equal(group, 0);
    return (struct whereabout){ world.leader, world.term };
}

static struct courier *new_courier_of(struct group *group)
{
    static struct group *groups[1];

    groups[0] = group;
    memset(&world, 0, sizeof(world));
    world.leader = THERE;
    world.term = 5;
    world.connection = world.known = 1;
    current = courier_new(&(struct courier_config){ .site = HERE,
                                                    .groups = 1,
                                                    .group = groups,
                                                    .where = where,
                                                    .connection = connection_to,
                                                    .answered = answered,
                                                    .applied = answered });
    return current;
}

static struct courier *new_courier(void)
{
    return new_courier_of((struct group *)&world);
}

static struct proposal proposals[8];

/* Each is one letter. */
static void propose(struct courier *c, const char *letters)
{
    for (; *letters; letters++) {
        struct proposal *p = &proposals[*letters - 'a'];

        *p = (struct proposal){ .count = 1, .again = true, .commands = { letters, 1 } };
        courier_propose(c, p);
    }
    (void)courier_run(c);
}

/* The leader answers the n-th that it was given. */
static void answer(struct courier *c, size_t n, enum status st)
{
    struct buffer b;

    buffer_init(&b);
    put_le(&b, world.numbers[n], 8);
    put_le(&b, 0, 2);
    put_le(&b, st, 1);
    put_le(&b, world.answer_index, 8);
    put_le(&b, 0, 2);
    courier_receive(c, LINK_PROPOSED, THERE, buffer_view(&b));
    buffer_fini(&b);
}

static void pass_time(struct courier *c)
{
    courier_tick(c);
    (void)courier_run(c);
}

static void test_what_is_refused_goes_again_before_what_came_later(void **state)
{
    struct courier *c = new_courier();

    (void)state;
    propose(c, "ab");
    answer(c, 0, ST_AGAIN);
    propose(c, "c");
    pass_time(c);
    assert_string_equal(world.log, "ab");    /* nobody knows yet what became of b */
    answer(c, 1, ST_AGAIN);
    pass_time(c);
    assert_string_equal(world.log, "ababc");
    courier_free(c);
}

static void test_what_is_refused_does_not_go_before_what_is_in_doubt(void **state)
{
    struct courier *c = new_courier();

    (void)state;
    propose(c, "ab");
    answer(c, 1, ST_AGAIN);    /* the leader steps down; a was committed, and its answer is on its way */
    world.leader = YONDER;
    world.term = 6;
    propose(c, "c");
    pass_time(c);
    assert_string_equal(world.log, "ababc");
    courier_free(c);
}

static void test_a_new_leader_gets_at_once_what_the_last_one_left(void **state)
{
    struct courier *c = new_courier();

    (void)state;
    propose(c, "ab");
    world.leader = YONDER;    /* and THERE is cut off: no answer, and its link stays up for a while */
    world.term = 6;
    propose(c, "c");
    pass_time(c);
    assert_string_equal(world.log, "ababc");
    assert_int_equal(world.sent_to, YONDER);
    courier_free(c);
}

static void test_a_node_that_begins_to_lead_takes_its_own_in_their_order(void **state)
{
    struct courier *c = new_courier();

    (void)state;
    propose(c, "ab");
    world.leader = HERE;
    world.term = 6;
    propose(c, "c");
    pass_time(c);
    assert_string_equal(world.log, "ababc");
    courier_free(c);
}

static void test_the_same_leader_in_a_new_term_is_a_new_leader(void **state)
{
    struct courier *c = new_courier();

    (void)state;
    propose(c, "ab");
    world.term = 7;
    propose(c, "c");
    pass_time(c);
    assert_string_equal(world.log, "ababc");
    answer(c, 0, ST_AGAIN);    /* late, and for nobody */
    pass_time(c);
    assert_string_equal(world.log, "ababc");
    courier_free(c);
}

static void test_a_link_that_is_full_loses_no_place(void **state)
{
    struct courier *c = new_courier();

    (void)state;
    world.link_is_full = true;
    propose(c, "ab");
    propose(c, "c");
    world.link_is_full = false;
    pass_time(c);
    assert_string_equal(world.log, "abc");
    courier_free(c);
}

static void test_a_new_connection_begins_with_what_the_old_one_lost(void **state)
{
    struct courier *c = new_courier();

    (void)state;
    propose(c, "ab");
    world.connection = 2;    /* and nobody has told us yet that a and b may be lost */
    propose(c, "c");
    assert_string_equal(world.log, "ab");
    courier_peer_lost(c, THERE);
    world.known = 2;
    pass_time(c);
    assert_string_equal(world.log, "ababc");
    courier_free(c);
}

static void test_what_a_group_still_has_goes_before_what_came_later(void **state)
{
    struct courier *c = new_courier();

    (void)state;
    world.leader = HERE;
    world.group_is_busy = true;
    propose(c, "ab");
    world.leader = YONDER;
    world.term = 6;
    propose(c, "c");
    pass_time(c);
    assert_string_equal(world.log, "abc");
    courier_free(c);
}

static void test_without_a_replica_here_an_answer_is_passed_on_at_once(void **state)
{
    struct courier *c = new_courier_of(NULL);

    (void)state;
    world.leader = 0;
    propose(c, "ab");
    assert_string_equal(world.log, "");
    world.leader = THERE;
    pass_time(c);
    assert_string_equal(world.log, "ab");
    answer(c, 0, ST_OK);
    (void)courier_run(c);
    assert_int_equal(world.answered, 1);
    assert_int_equal(proposals[0].status, ST_OK);
    world.leader = YONDER;    /* b goes again, before c */
    world.term = 6;
    propose(c, "c");
    pass_time(c);
    assert_string_equal(world.log, "abbc");
    courier_free(c);
}

static void test_what_is_proposed_to_a_node_without_the_group_is_refused(void **state)
{
    struct courier *c = new_courier_of(NULL);
    struct buffer   b;

    (void)state;
    buffer_init(&b);
    put_le(&b, 1, 8);
    put_le(&b, 0, 2);
    put_le(&b, world.term, 8);
    put_le(&b, 1, 2);
    put_le_view(&b, VIEW("a"), 4);
    courier_receive(c, LINK_PROPOSAL, THERE, buffer_view(&b));
    assert_int_equal(world.answered, 1);
    assert_int_equal(world.last_answered->status, ST_AGAIN);
    world.last_answered->answered(&world.last_answered->letter, NULL);
    assert_int_equal(c->outboxes[0].site, THERE);    /* where it goes again */
    buffer_fini(&b);
    courier_free(c);
}

/* The leader's checkpoint is at entry 9, a membership change. The last entry with commands is 7. */
static void test_an_answer_about_an_entry_without_commands_is_passed_on(void **state)
{
    struct courier *c = new_courier();

    (void)state;
    courier_handed(c, 0, 7);
    world.committed = 8;
    world.answer_index = 9;
    propose(c, "a");
    answer(c, 0, ST_OK);
    (void)courier_run(c);
    assert_int_equal(world.answered, 0);
    world.committed = 9;
    (void)courier_run(c);
    assert_int_equal(world.answered, 1);
    courier_free(c);
}

static void test_a_replica_that_gets_no_entries_does_not_block_its_proposer_for_ever(void **state)
{
    struct courier *c = new_courier();

    (void)state;
    propose(c, "ab");
    proposals[1].again = false;
    world.answer_index = 9;
    answer(c, 0, ST_OK);
    answer(c, 1, ST_OK);
    for (uint64_t index = 1; index <= 2; index++) {    /* it still catches up */
        courier_handed(c, 0, index);
        for (unsigned tick = 1; tick < STALLED_TICKS; tick++)
            pass_time(c);
    }
    assert_int_equal(world.answered, 0);
    pass_time(c);
    assert_int_equal(world.answered, 1);
    assert_int_equal(proposals[1].status, ST_IN_DOUBT);
    courier_handed(c, 0, 9);
    pass_time(c);
    assert_ptr_equal(world.last_answered, &proposals[0]);
    assert_int_equal(proposals[0].status, ST_OK);
    courier_free(c);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_what_is_refused_goes_again_before_what_came_later),
        cmocka_unit_test(test_what_is_refused_does_not_go_before_what_is_in_doubt),
        cmocka_unit_test(test_a_new_leader_gets_at_once_what_the_last_one_left),
        cmocka_unit_test(test_a_node_that_begins_to_lead_takes_its_own_in_their_order),
        cmocka_unit_test(test_the_same_leader_in_a_new_term_is_a_new_leader),
        cmocka_unit_test(test_what_a_group_still_has_goes_before_what_came_later),
        cmocka_unit_test(test_a_link_that_is_full_loses_no_place),
        cmocka_unit_test(test_a_new_connection_begins_with_what_the_old_one_lost),
        cmocka_unit_test(test_without_a_replica_here_an_answer_is_passed_on_at_once),
        cmocka_unit_test(test_what_is_proposed_to_a_node_without_the_group_is_refused),
        cmocka_unit_test(test_an_answer_about_an_entry_without_commands_is_passed_on),
        cmocka_unit_test(test_a_replica_that_gets_no_entries_does_not_block_its_proposer_for_ever),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
