/* test_commit_rounds.c - the batches of two workers and several shards share writes: the test is the log. */
#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>

#include <cmocka.h>
#include <event2/event.h>

#include "broker/core/durable/durable_parts.h"
#include "broker/core/durable/feed/commit_rounds.h"
#include "broker/core/durable_store.h"
#include "broker/core/node_state.h"
#include "broker/lib/mqtt/message.h"
#include "storage/shard/command.h"
#include "tests/unit/broker/core/node.h"

enum { WORKERS = 2, SHARDS = 4, NOW_MS = 1000 };

static struct durable_store disk;
static struct durable       durable;
static struct node_state    alone;
static struct proposals     in_log;    /* not answered yet */
static unsigned             writes;
static unsigned             messages_written;
static uint64_t             last_number[WORKERS][SHARDS];

/* Also checks that each producer's batches come without a gap. */
static unsigned messages_of(const struct proposal *p)
{
    struct cursor   c = cursor_of(view_skip(p->commands, COMMAND_HEAD + 1));
    struct producer who;
    struct pub_item item;
    uint64_t        number = 0;
    unsigned        count = 0;

    assert_true(pub_get(&c, &who, &number));
    assert_int_equal(number, ++last_number[who.lane][p->group]);
    assert_ptr_equal(p->reply_to, &node->workers[who.lane]->mailbox);
    while (pub_next(&c, &item))
        count++;
    return count;
}

/* In place of the real one (tests/CMakeLists.txt). */
void __wrap_cluster_propose_together(struct cluster *c, struct proposal *first);
void __wrap_cluster_propose_together(struct cluster *c, struct proposal *first)
{
    (void)c;
    writes++;
    for (struct proposal *p = first, *next; p; p = next) {
        next = p->next;
        messages_written += messages_of(p);
        proposals_push(&in_log, p);
    }
}

static struct worker *on_worker(unsigned index)
{
    node_on(index);
    return this_worker;
}

static int setup(void **state)
{
    (void)state;
    node_start((const char *const[]){ "node.workers=2", NULL });
    durable = (struct durable){ .disk = &disk, .placement = { .shards = SHARDS, .levels = 1 } };
    durable.rounds = commit_rounds_new(WORKERS);
    node->durable = &durable;
    node->state = &alone;
    in_log = (struct proposals){ 0 };
    writes = messages_written = 0;
    memset(last_number, 0, sizeof(last_number));
    for (unsigned i = 0; i < WORKERS; i++) {
        durable_worker_start(on_worker(i));
        this_worker->now_ms = NOW_MS;
    }
    return 0;
}

static void stop_workers(void)
{
    for (unsigned i = 0; i < WORKERS; i++)
        durable_worker_stop(on_worker(i));
}

/* Its workers get the answers in their next turn. */
static void commit_all(void)
{
    for (struct proposal *p = in_log.first, *next; p; p = next) {
        next = p->next;
        p->status = ST_OK;
        p->answers->value = PUB_APPLIED;
        p->letter.open = p->answered;
        mailbox_post(p->reply_to, &p->letter);
    }
    in_log = (struct proposals){ 0 };
}

static void turn(unsigned worker)
{
    struct worker *w = on_worker(worker);

    (void)mailbox_drain(&w->mailbox, w);
    durable_turn_end(w);
}

static int teardown(void **state)
{
    stop_workers();
    commit_all();
    turn(1);
    turn(0);
    assert_true(durable_drained(&durable));
    commit_rounds_free(durable.rounds);
    node->durable = NULL;
    node->state = NULL;
    return node_teardown(state);
}

static void add(unsigned worker, uint16_t shard, const char *payload)
{
    struct worker  *w = on_worker(worker);
    struct message *m = node_message("a", payload, 1);

    log_channel_add(durable_shard_channel(w, shard), m, &(struct log_publish){ .matched = true });
    message_unref(m);
}

static void publish(unsigned worker, uint16_t shard)
{
    add(worker, shard, "x");
    turn(worker);
}

static void assert_written(unsigned expected_writes, unsigned expected_messages)
{
    assert_int_equal(writes, expected_writes);
    assert_int_equal(messages_written, expected_messages);
}

static void test_nothing_waits_while_the_log_is_idle(void **state)
{
    (void)state;
    for (unsigned i = 0; i < 4; i++) {
        publish(i % WORKERS, 0);
        assert_written(i + 1, i + 1);
        commit_all();
        turn(i % WORKERS);
        assert_true(durable_drained(&durable));
    }
}

static void test_all_that_arrives_during_a_write_is_the_next_write(void **state)
{
    (void)state;
    publish(0, 0);
    for (unsigned i = 0; i < 3 * WORKERS * SHARDS; i++)
        publish(i % WORKERS, (uint16_t)(i / WORKERS % SHARDS));
    assert_written(1, 1);
    commit_all();
    turn(0);
    assert_written(2, 1 + 3 * WORKERS * SHARDS);
    assert_int_equal(last_number[1][0], 1);    /* an offered batch was filled further */
}

static void test_a_round_waits_for_the_answers_of_every_worker(void **state)
{
    (void)state;
    publish(0, 0);
    publish(0, 0);
    publish(1, 0);
    commit_all();
    turn(0);
    publish(0, 0);
    publish(1, 0);
    assert_written(2, 3);
    commit_all();
    turn(0);
    assert_written(2, 3);
    turn(1);
    assert_written(3, 5);
}

static void test_a_full_round_does_not_wait(void **state)
{
    static char payload[ROUND_FULL_BYTES];

    (void)state;
    memset(payload, 'x', sizeof(payload) - 1);
    publish(0, 0);
    publish(0, 1);
    add(1, 0, payload);
    turn(1);
    assert_written(2, 3);
}

static void test_a_shard_that_stalls_does_not_stop_the_others(void **state)
{
    struct worker *w = node->workers[1];

    (void)state;
    publish(0, 0);
    publish(1, 1);
    assert_true(evtimer_pending(w->durable->all_channels.overdue, NULL));
    w->now_ms = NOW_MS + ROUND_OVERDUE_MS - 1;
    turn(1);
    assert_written(1, 1);
    w->now_ms++;
    turn(1);
    assert_written(2, 2);
}

/* Teardown checks that a stop leaves no offer behind. */
static void test_an_offer_counts_as_not_stored(void **state)
{
    (void)state;
    publish(0, 0);
    publish(1, 1);
    add(1, 1, "takes the offer back");
    assert_true(durable_has_unproposed(this_worker));
    commit_all();
    turn(0);
    assert_written(1, 1);
    assert_false(durable_drained(&durable));
    turn(1);
    assert_written(2, 3);
    publish(0, 2);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
#define TEST(f) cmocka_unit_test_setup_teardown(f, setup, teardown)
        TEST(test_nothing_waits_while_the_log_is_idle),
        TEST(test_all_that_arrives_during_a_write_is_the_next_write),
        TEST(test_a_round_waits_for_the_answers_of_every_worker),
        TEST(test_a_full_round_does_not_wait),
        TEST(test_a_shard_that_stalls_does_not_stop_the_others),
        TEST(test_an_offer_counts_as_not_stored),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
