/* test_cursor_schedule.c - how long one cursor holds up the others of its session: the test is the log. */
#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>

#include <cmocka.h>

#include "broker/core/durable/durable_parts.h"
#include "broker/core/durable/feed/arrival_order.h"
#include "tests/unit/broker/core/node.h"

enum { SHARDS = 2, FID = 7, START_S = 100, WAIT_S = 3 };

static struct durable          durable;
static struct durable_worker   durable_worker;
static struct durable_session *ds;
static struct connection      *client;
static struct feed_read       *unanswered;

/* In place of the real ones (tests/CMakeLists.txt). */
void __wrap_log_feed_read(struct feed_read *r);
void __wrap_log_feed_read(struct feed_read *r)
{
    assert_null(unanswered);
    unanswered = r;
}

/* One cursor in each shard, whose heads are not known yet. */
static int setup(void **state)
{
    static struct feed_filter filters[SHARDS];
    struct session           *s;
    struct durable_sub       *sub;

    (void)state;
    node_start((const char *const[]){ "node.workers=1", NULL });
    this_worker->now_s = START_S;
    s = node_session(VIEW("press"));
    (void)node_subscribe(s, "#", 1);
    client = node_connect(s, MQTT_5_0);
    durable_worker = (struct durable_worker){ .horizon = NO_HORIZON };
    list_init(&durable_worker.reading_later);
    node->durable = &durable;
    this_worker->durable = &durable_worker;
    ds = durable_session_new(s, 1, 1, 0);
    sub = durable_sub_new(ds, VIEW("#"), SHARDS);
    sub->sub = session_find_subscription(s, VIEW("#"));
    for (uint16_t shard = 0; shard < (uint16_t)SHARDS; shard++) {
        cursor_init(&sub->cursors[shard], sub, shard, shard, FID, 0);
        sub->cursors[shard].filter = &filters[shard];
    }
    return 0;
}

static struct durable_cursor *cursor_in(uint16_t shard)
{
    return &durable_sub_find(ds, VIEW("#"))->cursors[shard];
}

static int teardown(void **state)
{
    struct session *s = ds->session;

    for (uint16_t shard = 0; shard < (uint16_t)SHARDS; shard++) {
        cursor_in(shard)->filter = NULL;
        cursor_release_held(cursor_in(shard));
    }
    durable_sub_free(cursor_in(0)->sub);
    table_drain(&ds->subs, NULL);
    origins_free(&ds->origins);
    cursor_schedule_fini(&ds->schedule);
    free(ds);
    s->durable = NULL;
    node->durable = NULL;
    this_worker->durable = NULL;
    node_disconnect(client, 0);
    return node_teardown(state);
}

static void announce_message(uint16_t shard)
{
    cursor_in(shard)->head++;
    cursor_reschedule(cursor_in(shard));
    cursors_pump(ds);
    assert_non_null(unanswered);
}

/* The log has `unread` further messages. */
static void answer_read_with(struct feed_read *r, const uint64_t *arrivals, uint32_t count, uint32_t unread)
{
    r->messages = mem_alloc(count * sizeof(*r->messages));
    for (uint32_t i = 0; i < count; i++) {
        const struct message_parts parts = { .topic = VIEW("t"), .qos = 1, .stored_ms = 1, .arrival = arrivals[i] };

        r->messages[i] = (struct feed_message){ .n = r->from + i };
        r->messages[i].message = message_new(&parts);
    }
    r->count = count;
    r->first = r->from;
    r->head = r->from + count - 1 + unread;
    r->done(r, this_worker);
}

static void answer_read(struct feed_read *r, uint64_t arrival)
{
    answer_read_with(r, &arrival, 1, 0);
}

static struct feed_read *take_read(void)
{
    struct feed_read *r = unanswered;

    unanswered = NULL;
    return r;
}

/* Shard 0 has a message and does not answer, and shard 1 has answered with its own. Returns the open read. */
static struct feed_read *stall_first_shard(uint64_t arrival_of_second)
{
    struct feed_read *stalled;

    announce_message(0);
    stalled = take_read();
    announce_message(1);
    answer_read(take_read(), arrival_of_second);
    return stalled;
}

static uint32_t sent_after(uint32_t seconds)
{
    this_worker->now_s = START_S + seconds;
    cursors_retry_reads(ds);
    cursors_pump(ds);
    return node_sent_count(client);
}

static uint64_t arrival_of_sent(uint32_t i)
{
    return message_arrival(node_sent(client, i)->message);
}

static void test_a_slow_shard_keeps_its_place(void **state)
{
    struct feed_read *stalled = stall_first_shard(20);

    (void)state;
    assert_int_equal(sent_after(WAIT_S - 1), 0);
    answer_read(stalled, 10);
    assert_int_equal(arrival_of_sent(0), 10);
    assert_int_equal(arrival_of_sent(1), 20);
}

static void test_a_shard_that_does_not_answer_holds_the_others_up_once(void **state)
{
    struct feed_read *stalled = stall_first_shard(20);

    (void)state;
    assert_int_equal(sent_after(WAIT_S), 1);
    announce_message(1);
    answer_read(take_read(), 30);
    assert_int_equal(arrival_of_sent(1), 30);
    answer_read(stalled, 10);
    assert_int_equal(arrival_of_sent(2), 10);
}

static void test_a_shard_that_does_not_tell_its_head_holds_the_others_up_once(void **state)
{
    (void)state;
    ds->unknown_heads = 1;
    announce_message(1);
    answer_read(take_read(), 20);
    assert_int_equal(sent_after(WAIT_S - 1), 0);
    assert_int_equal(sent_after(WAIT_S), 1);
}

static void test_nothing_at_or_above_the_horizon_is_sent(void **state)
{
    (void)state;
    durable_worker.horizon = 20;
    answer_read(stall_first_shard(20), 19);
    assert_int_equal(node_sent_count(client), 1);
    durable_set_horizon(this_worker, 21);
    assert_int_equal(arrival_of_sent(1), 20);
}

static void test_a_cursor_that_has_sent_four_messages_reads_on_before_its_last(void **state)
{
    struct feed_read *first_read;
    uint64_t          first;

    (void)state;
    cursor_in(0)->head += 5;
    first_read = stall_first_shard(20);
    first = first_read->from;
    answer_read_with(first_read, (const uint64_t[]){ 10, 11, 12, 13, 30 }, 5, 1);
    assert_int_equal(node_sent_count(client), 5);
    assert_int_equal(arrival_of_sent(4), 20);
    assert_int_equal(unanswered->from, first + 4);
    answer_read_with(take_read(), (const uint64_t[]){ 30, 40 }, 2, 0);
    assert_int_equal(node_sent_count(client), 7);
    assert_int_equal(arrival_of_sent(5), 30);
}

static void test_a_cursor_that_has_sent_three_messages_reads_none_twice(void **state)
{
    struct feed_read *first_read;
    uint64_t          first;

    (void)state;
    cursor_in(0)->head += 4;
    first_read = stall_first_shard(20);
    first = first_read->from;
    answer_read_with(first_read, (const uint64_t[]){ 10, 11, 12, 30 }, 4, 1);
    assert_int_equal(arrival_of_sent(4), 30);
    assert_int_equal(unanswered->from, first + 4);
    answer_read(take_read(), 40);
    assert_int_equal(node_sent_count(client), 6);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
#define TEST(f) cmocka_unit_test_setup_teardown(f, setup, teardown)
        TEST(test_a_slow_shard_keeps_its_place),
        TEST(test_a_shard_that_does_not_answer_holds_the_others_up_once),
        TEST(test_a_shard_that_does_not_tell_its_head_holds_the_others_up_once),
        TEST(test_nothing_at_or_above_the_horizon_is_sent),
        TEST(test_a_cursor_that_has_sent_four_messages_reads_on_before_its_last),
        TEST(test_a_cursor_that_has_sent_three_messages_reads_none_twice),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
