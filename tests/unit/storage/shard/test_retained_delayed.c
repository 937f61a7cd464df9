/* test_retained_delayed.c - retained messages, and those that wait for their time. */
#include "storage/shard/delayed.h"
#include "storage/shard/retained.h"
#include "tests/unit/storage/shard/topic_fixture.h"

static const struct producer worker = { .site = 1, .incarnation = 1, .lane = 0 };

/* What listeners were told, in words. */
struct told {
    char      text[1024];
    long long delayed;
};

static void tell(struct told *t, const char *what, struct view a, struct view b)
{
    size_t at = strlen(t->text);

    (void)snprintf(t->text + at, sizeof(t->text) - at, "%s %.*s %.*s; ", what, VIEW_ARG(a), VIEW_ARG(b));
}

static void told_retained(void *owner, struct shard *s, struct view topic, struct message *m, uint64_t time_ms)
{
    (void)s, (void)time_ms;
    tell(owner, m ? "kept" : "gone", topic, m ? message_payload(m) : VIEW("-"));
}

static void told_waits(void *owner, struct shard *s, uint64_t due_ms)
{
    char number[24];
    (void)s;

    tell(
        owner, "waits",
        (struct view){ number, (size_t)snprintf(number, sizeof(number), "%llu", (unsigned long long)due_ms % 1000000) },
        VIEW("-"));
}

static void told_fired(void *owner, struct shard *s, struct message *m, uint64_t deadline_ms)
{
    (void)s, (void)deadline_ms;
    tell(owner, "fired", message_topic(m), message_payload(m));
}

static void told_count(void *owner, struct shard *s, long long by)
{
    struct told *t = owner;
    (void)s;

    t->delayed += by;
}

static const struct shard_events telling = {
    .delayed_counted = told_count,
    .retained = told_retained,
    .delayed_waits = told_waits,
    .delayed_fired = told_fired,
};

static int retain(struct bench *b, uint64_t number, const char *topic, const char *payload)
{
    struct pub_item item = { .message = text_message(topic, payload) };

    item.message.flags |= STORED_RETAIN;
    return publish_item(b, worker, number, &item);
}

static int delay(struct bench *b, uint64_t number, const char *payload, uint64_t due_ms, uint8_t flags)
{
    struct pub_item item = { .flags = PUB_DUE, .due_ms = due_ms, .message = text_message("a", payload) };

    item.message.flags |= flags;
    return publish_item(b, worker, number, &item);
}

static uint64_t fire(struct bench *b, uint64_t due_ms)
{
    fire_put(&b->command, due_ms);
    bench_apply(b);
    assert_int_equal(b->answer.status, ST_OK);
    return b->answer.value;
}

/* Too large, too many, or retained messages are kept in memory alone: its subscribers get it all the same. */
static void test_what_the_retained_store_refused_leaves_the_one_before(void **state)
{
    struct told     told = { .text = "" };
    struct bench   *b = bench_new(&telling, &told);
    struct pub_item item = { .message = text_message("a", "two") };
    (void)state;

    assert_int_equal(retain(b, 1, "a", "one"), PUB_STORED);
    item.message.flags |= STORED_RETAIN | STORED_UNRETAINED;
    assert_int_equal(publish_item(b, worker, 2, &item), PUB_NOBODY);
    assert_string_equal(told.text, "kept a one; ");
    bench_free(b);
}

/* A node without the shard does not know which topics have one; where there is no room for more, the log says. */
static void test_in_a_full_store_a_message_takes_the_place_of_its_topics(void **state)
{
    struct told     told = { .text = "" };
    struct bench   *b = bench_new(&telling, &told);
    struct pub_item item = { .flags = PUB_REPLACES, .message = text_message("a", "two") };
    (void)state;

    item.message.flags |= STORED_RETAIN;
    assert_int_equal(publish_item(b, worker, 1, &item), PUB_NOBODY | PUB_UNRETAINED);
    (void)add_interest(b, "a", 1, NULL);
    assert_int_equal(publish_item(b, worker, 2, &item), PUB_STORED | PUB_UNRETAINED);
    assert_string_equal(told.text, "");
    assert_int_equal(retain(b, 3, "a", "one"), PUB_STORED);
    assert_int_equal(publish_item(b, worker, 4, &item), PUB_STORED);
    assert_string_equal(told.text, "kept a one; kept a two; ");
    bench_free(b);
}

static void test_the_newest_retained_message_of_a_topic_is_kept(void **state)
{
    struct told   told = { .text = "" };
    struct bench *b = bench_new(&telling, &told);
    (void)state;

    assert_int_equal(retain(b, 1, "a", "one"), PUB_STORED);
    assert_int_equal(retain(b, 2, "b", "two"), PUB_STORED);
    assert_int_equal(retain(b, 3, "a", "three"), PUB_STORED);
    assert_string_equal(told.text, "kept a one; kept b two; kept a three; ");
    bench_checkpoint(b);
    told.text[0] = '\0';
    bench_crash(b);
    assert_string_equal(told.text, "kept a three; kept b two; ");    /* all there are, at open */
    told.text[0] = '\0';
    assert_int_equal(retain(b, 4, "a", ""), PUB_NOBODY);             /* [MQTT-3.3.1-6] */
    assert_int_equal(retain(b, 5, "c", ""), PUB_NOBODY);
    assert_string_equal(told.text, "gone a -; gone c -; ");
    bench_checkpoint(b);
    told.text[0] = '\0';
    bench_crash(b);
    assert_string_equal(told.text, "kept b two; ");
    bench_free(b);
}

static uint64_t end(struct bench *b, struct retained_life life, const char *first, const char *second)
{
    tend_begin(&b->command, &life);
    tend_add(&b->command, view_of(first));
    tend_add(&b->command, view_of(second));
    bench_apply(b);
    assert_int_equal(b->answer.status, ST_OK);
    return b->answer.value;
}

static void retain_until(struct bench *b, uint64_t number, const char *topic, uint64_t deadline_ms)
{
    struct pub_item item = { .message = text_message(topic, "x") };

    item.message.flags |= STORED_RETAIN;
    item.message.time_ms = b->time_ms;
    item.message.deadline_ms = deadline_ms;
    assert_int_equal(publish_item(b, worker, number, &item), PUB_STORED);
}

static void test_a_conditional_delete_spares_a_message_that_was_published_since(void **state)
{
    struct told   told = { .text = "" };
    struct bench *b = bench_new(&telling, &told);
    uint64_t      t0 = b->time_ms;
    (void)state;

    retain_until(b, 1, "a", 0);
    retain_until(b, 2, "b", 0);
    b->time_ms++;
    retain_until(b, 3, "a", 0);
    told.text[0] = '\0';
    for (const char *topic = "abc"; *topic; topic++) {
        retained_put_conditional_delete(&b->command, (struct view){ topic, 1 }, t0);
        bench_apply(b);
        assert_int_equal(b->answer.status, ST_OK);
    }
    assert_string_equal(told.text, "gone b -; ");
    bench_free(b);
}

/* Whoever says so may be late: the topic may have a newer message. */
static void test_retained_messages_go_when_their_life_is_over(void **state)
{
    const struct retained_life own = { 0, false }, given = { 3000, false }, of_all = { 3000, true };
    struct told                told = { .text = "" };
    struct bench              *b = bench_new(&telling, &told);
    uint64_t                   t0 = b->time_ms;
    (void)state;

    retain_until(b, 1, "a", t0 + 2000);
    retain_until(b, 2, "b", 0);
    retain_until(b, 3, "c", t0 + 9000);
    bench_checkpoint(b);
    told.text[0] = '\0';
    b->time_ms = t0 + 1999;
    assert_int_equal(end(b, own, "a", "b"), 0);
    b->time_ms = t0 + 2000;
    assert_int_equal(end(b, own, "a", "never there"), 1);
    assert_int_equal(end(b, given, "a", "b"), 0);
    b->time_ms = t0 + 3000;
    assert_int_equal(end(b, own, "b", "c"), 0);
    assert_int_equal(end(b, given, "b", "c"), 1);
    assert_int_equal(end(b, of_all, "b", "c"), 1);
    assert_string_equal(told.text, "gone a -; gone b -; gone c -; ");
    bench_checkpoint(b);
    told.text[0] = '\0';
    bench_crash(b);
    assert_string_equal(told.text, "");
    bench_free(b);
}

static void test_a_retained_message_is_also_delivered(void **state)
{
    struct bench *b = bench_new(NULL, NULL);
    uint64_t      fid = add_interest(b, "a", 1, NULL);
    (void)state;

    assert_int_equal(retain(b, 1, "a", "one"), PUB_STORED);
    assert_int_equal(retain(b, 2, "a", ""), PUB_STORED);    /* [MQTT-3.3.1-6]: subscribers get it, too */
    assert_string_equal(list_filter(b, fid), "1:one 2:");
    bench_free(b);
}

static void test_delayed_messages_fire_in_the_order_of_their_time(void **state)
{
    struct told   told = { .text = "" };
    struct bench *b = bench_new(&telling, &told);
    uint64_t      t0 = b->time_ms;
    uint64_t      fid;
    (void)state;

    assert_int_equal(delay(b, 1, "late", t0 + 3000, 0), PUB_STORED);
    assert_int_equal(delay(b, 2, "early", t0 + 1000, STORED_RETAIN), PUB_STORED);
    assert_int_equal(delay(b, 3, "also early", t0 + 1000, 0), PUB_STORED);
    fid = add_interest(b, "a", 1, NULL);    /* subscriptions count at firing (§7.11) */
    assert_string_equal(told.text, "waits 3000 -; waits 1000 -; waits 1000 -; ");
    told.text[0] = '\0';
    assert_int_equal(fire(b, t0 + 5000), 0);    /* the entry's time decides */
    b->time_ms = t0 + 5000;
    assert_int_equal(fire(b, t0 + 999), 0);
    assert_int_equal(fire(b, t0 + 1000), 2);
    assert_string_equal(told.text, "waits 1000 -; waits 1000 -; "
                                   "kept a early; fired a early; fired a also early; waits 3000 -; ");
    assert_string_equal(list_filter(b, fid), "1:early 2:also early");
    assert_int_equal(fire(b, UINT64_MAX >> 16), 1);
    assert_int_equal(fire(b, UINT64_MAX >> 16), 0);
    assert_string_equal(list_filter(b, fid), "1:early 2:also early 3:late");
    bench_free(b);
}

static bool keep_place(void *arg, uint64_t due_ms, uint64_t seq, const struct stored_message *m)
{
    (void)m;
    *(struct ddrop *)arg = (struct ddrop){ due_ms, seq };
    return false;    /* the first one will do */
}

static void test_those_that_wait_are_counted(void **state)
{
    struct told     told = { .text = "" };
    struct bench   *b = bench_new(&telling, &told);
    uint64_t        t0 = b->time_ms;
    struct ddrop    place;
    struct pub_item brief = { .flags = PUB_DUE, .due_ms = t0 + 1000, .message = text_message("a", "brief") };
    (void)state;

    brief.message.deadline_ms = t0 + 500;
    assert_int_equal(publish_item(b, worker, 1, &brief), PUB_STORED);
    assert_int_equal(delay(b, 2, "one", t0 + 2000, 0), PUB_STORED);
    assert_int_equal(delay(b, 3, "two", t0 + 3000, 0), PUB_STORED);
    assert_int_equal(told.delayed, 3);
    b->time_ms = t0 + 1000;
    assert_int_equal(fire(b, t0 + 1000), 1);    /* nobody gets it any more */
    assert_int_equal(told.delayed, 2);
    delayed_each(b->shard, keep_place, &place);
    ddrop_put(&b->command, &place);
    bench_apply(b);
    assert_int_equal(told.delayed, 1);
    bench_checkpoint(b);
    bench_crash(b);
    assert_int_equal(told.delayed, 1);
    bench_free(b);
    assert_int_equal(told.delayed, 0);
}

static void test_a_delayed_message_can_be_dropped(void **state)
{
    struct bench *b = bench_new(NULL, NULL);
    uint64_t      t0 = b->time_ms;
    struct ddrop  first = { 0 };
    (void)state;

    assert_int_equal(delay(b, 1, "early", t0 + 1000, 0), PUB_STORED);
    assert_int_equal(delay(b, 2, "late", t0 + 2000, 0), PUB_STORED);
    delayed_each(b->shard, keep_place, &first);
    assert_int_equal(first.due_ms, t0 + 1000);
    for (unsigned there = 2; there-- > 0;) {
        ddrop_put(&b->command, &first);
        bench_apply(b);
        assert_int_equal(b->answer.status, ST_OK);
        assert_int_equal(b->answer.value, there);
    }
    b->time_ms = t0 + 5000;
    assert_int_equal(fire(b, UINT64_MAX >> 16), 1);
    bench_free(b);
}

static void test_fire_publishes_only_the_rows_that_it_names(void **state)
{
    struct bench *b = bench_new(NULL, NULL);
    uint64_t      t0 = b->time_ms;
    struct ddrop  row = { 0 };
    (void)state;

    assert_int_equal(delay(b, 1, "postponed", t0 + 1000, 0), PUB_STORED);
    assert_int_equal(delay(b, 2, "allowed", t0 + 2000, 0), PUB_STORED);
    delayed_each_from(b->shard, &(struct ddrop){ .due_ms = t0 + 1001 }, keep_place, &row);
    for (uint64_t i = 0; i < 3; i++) { /* too early, due, repeated */
        b->time_ms = t0 + 1500 + i * 1000;
        fire_put(&b->command, UINT64_MAX >> 16);
        fire_add(&b->command, &row);
        bench_apply(b);
        assert_int_equal(b->answer.value, i == 1);
    }
    delayed_each(b->shard, keep_place, &row);
    assert_int_equal(row.due_ms, t0 + 1000);
    bench_free(b);
}

/* Before the image, in it, and above it: fired once, whichever. */
static void test_a_delayed_message_fires_once_over_crashes(void **state)
{
    struct bench *b = bench_new(NULL, NULL);
    uint64_t      t0 = b->time_ms;
    uint64_t      fid = add_interest(b, "a", 1, NULL);
    (void)state;

    (void)delay(b, 1, "one", t0 + 1, 0);
    bench_checkpoint(b);
    (void)delay(b, 2, "two", t0 + 2, 0);
    bench_crash(b);
    b->time_ms = t0 + 10;
    assert_int_equal(fire(b, t0 + 1), 1);
    bench_crash(b);
    assert_string_equal(list_filter(b, fid), "1:one");
    bench_checkpoint(b);
    bench_crash(b);
    assert_int_equal(fire(b, t0 + 10), 1);
    assert_string_equal(list_filter(b, fid), "1:one 2:two");
    bench_free(b);
}

static void test_a_fire_is_bounded(void **state)
{
    struct bench *b = bench_new(NULL, NULL);
    uint64_t      fid = add_interest(b, "a", 1, NULL);
    uint64_t      head;
    uint64_t      floor;
    (void)state;

    for (uint64_t i = 1; i <= 700; i++)
        (void)delay(b, i, "x", i, 0);
    assert_int_equal(fire(b, 1000), 500);
    assert_int_equal(fire(b, 1000), 200);
    assert_true(shard_bounds(b->shard, fid, &floor, &head));
    assert_int_equal(head, 700);
    bench_free(b);
}

static void test_a_delayed_message_with_a_receipt_is_stored_once(void **state)
{
    struct bench   *b = bench_new(NULL, NULL);
    struct pub_item item = { .flags = PUB_DUE | PUB_RECEIPT, .due_ms = 1, .sid = 4, .epoch = 1, .packet_id = 1 };
    (void)state;

    item.message = text_message("a", "x");
    assert_int_equal(publish_item(b, worker, 1, &item), PUB_STORED);
    assert_int_equal(publish_item(b, worker, 2, &item), PUB_DUPLICATE);
    assert_int_equal(fire(b, 1000), 1);
    bench_free(b);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_the_newest_retained_message_of_a_topic_is_kept),
        cmocka_unit_test(test_what_the_retained_store_refused_leaves_the_one_before),
        cmocka_unit_test(test_in_a_full_store_a_message_takes_the_place_of_its_topics),
        cmocka_unit_test(test_a_conditional_delete_spares_a_message_that_was_published_since),
        cmocka_unit_test(test_retained_messages_go_when_their_life_is_over),
        cmocka_unit_test(test_a_retained_message_is_also_delivered),
        cmocka_unit_test(test_delayed_messages_fire_in_the_order_of_their_time),
        cmocka_unit_test(test_those_that_wait_are_counted),
        cmocka_unit_test(test_a_delayed_message_can_be_dropped),
        cmocka_unit_test(test_a_delayed_message_fires_once_over_crashes),
        cmocka_unit_test(test_fire_publishes_only_the_rows_that_it_names),
        cmocka_unit_test(test_a_fire_is_bounded),
        cmocka_unit_test(test_a_delayed_message_with_a_receipt_is_stored_once),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
