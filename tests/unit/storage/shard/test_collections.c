/* test_collections.c - the indexes of streams and queues in a shard. */
#include "storage/shard/collection/annex.h"
#include "storage/shard/collection/collection_reading.h"
#include "storage/shard/invariants.h"
#include "storage/shard/shard_state.h"
#include "storage/state/state_db.h"
#include "tests/unit/storage/shard/topic_fixture.h"

static struct collection_rules rules_of(uint64_t id, uint8_t flags)
{
    return (struct collection_rules){ .id = id, .flags = flags, .max_count = UINT64_MAX, .max_bytes = UINT64_MAX, .retention_ms = 1000 };
}

static uint64_t collect(struct bench *b, const char *text, struct collection_rules rules)
{
    collect_put(&b->command, &(struct collect){ .rules = rules, .text = view_of(text), .wide = true });
    bench_apply(b);
    return b->answer.value;
}

static void send_from(struct bench *b, const char *client_id, const char *payload, uint64_t origin_us)
{
    struct pub_item item = { .message = text_message("t/a", payload) };
    struct buffer   sender = { 0 };

    annex_write(&sender, &(struct annex){ .origin_us = origin_us, .sender = view_of(client_id) });
    item.message.sender = buffer_view(&sender);
    assert_int_equal(publish_item(b, (struct producer){ b->index + 2, 1, 0 }, 1, &item), PUB_STORED);
    buffer_fini(&sender);
}

static struct collection_figures figures_of(struct bench *b, uint64_t id)
{
    struct collection_figures f;
    uint64_t                  fid;

    assert_null(shard_broken(b->shard, &fid));
    assert_true(shard_collection_figures(b->shard, id, false, &f));
    return f;
}

static void assert_survives_crash_and_copy(struct bench *b)
{
    struct bench *copy = bench_new(NULL, NULL);
    uint64_t      hash = bench_hash(b);

    bench_crash(b);
    assert_int_equal(bench_hash(b), hash);
    bench_checkpoint(b);
    bench_crash(b);
    assert_int_equal(bench_hash(b), hash);
    bench_take_over(copy, b);
    assert_int_equal(bench_hash(copy), hash);
    bench_free(copy);
}

static uint64_t seek(struct bench *b, uint64_t fid, uint64_t ts_us)
{
    struct collection_seek k = { .fid = fid, .ts_us = ts_us };

    while (collection_seek_begin(b->shard, &k))
        collection_seek_go(&k);
    return k.found;
}

static void apply_trim(void *bench, const struct trim_item *item)
{
    struct bench *b = bench;

    trim_begin(&b->command);
    trim_add(&b->command, item);
    bench_apply(b);
}

/* Enough checkpoints for generations to merge, and one with more references than a body packs. */
static void test_overlapping_streams_are_searched_and_aged_by_time(void **state)
{
    enum { COUNT = 1500, STEP_US = 300 };
    struct bench *b = bench_new(NULL, NULL);
    uint64_t      fid = collect(b, "$stream/a/t/#", rules_of(1, 0));

    (void)state;
    (void)collect(b, "$stream/b/t/+", rules_of(2, 0));
    for (uint64_t n = 1; n <= COUNT; n++) {
        send_from(b, "c", "x", n * STEP_US);
        if (n >= 700 && n < 1490 && n % 10 == 0)
            bench_checkpoint(b);
    }
    for (uint64_t n = 1; n <= COUNT; n += 7) {
        assert_int_equal(seek(b, fid, n * STEP_US), n);
        assert_int_equal(seek(b, fid, n * STEP_US + 1), n + 1);
    }
    for (int i = 0; i < 2; i++)
        shard_collections_find_old(b->shard, 1000 + 300, &(struct retention_caps){ UINT64_MAX, UINT64_MAX }, apply_trim, b);
    assert_int_equal(figures_of(b, 2).oldest_us, 300 * 1000);
    assert_int_equal(figures_of(b, 2).dropped, 0);
    assert_survives_crash_and_copy(b);
    uncollect_put(&b->command, 2);
    bench_apply(b);
    assert_int_equal(figures_of(b, 1).count, COUNT - 999);
    bench_free(b);
}

static void test_a_late_command_changes_no_newer_collection(void **state)
{
    struct bench           *b = bench_new(NULL, NULL);
    struct collection_rules old = rules_of(1, 0), newer = old;
    uint64_t                fid;

    (void)state;
    old.max_count = 1;
    newer.revision = 1;
    fid = collect(b, "$stream/a/t/#", newer);
    send_from(b, "c", "x", 1);
    send_from(b, "c", "y", 1);
    assert_int_equal(collect(b, "$stream/a/t/#", old), fid);
    (void)collect(b, "$stream/a/t/#", rules_of(2, 0));
    assert_int_equal(b->answer.status, ST_EXISTS);
    drop_interest(b, fid, CLIENT_SHARD_GROUP, fid);
    assert_string_equal(list_filter(b, fid), "1:x 2:y");
    assert_int_equal(figures_of(b, 1).newest_us, 2);
    bench_free(b);
}

static void tell_news(struct bench *from, struct bench *to, uint16_t as_shard)
{
    assert_true(shard_collection_news(from->shard, &from->command));
    buffer_append_view(&to->command, buffer_view(&from->command));
    to->command.data[to->command.start + 9] = (char)as_shard; /* both benches are the same shard */
    bench_apply(to);
    bench_apply(from);
    assert_false(figures_of(from, 1).has_news);
}

static void test_the_newest_value_of_a_key_stays_whichever_shard_tells_first(void **state)
{
    struct bench *older = bench_new(NULL, NULL), *newer = bench_new(NULL, NULL);
    uint64_t      fid = collect(older, "$stream/a/t/#", rules_of(1, COLLECTION_LAST_VALUE));

    (void)state;
    assert_int_equal(collect(newer, "$stream/a/t/#", rules_of(1, COLLECTION_LAST_VALUE)), fid);
    send_from(newer, "moves", "new", 50);
    tell_news(newer, older, 7);
    send_from(older, "stays", "first", 10);
    send_from(older, "moves", "late", 20);
    send_from(older, "stays", "second", 30);
    assert_survives_crash_and_copy(older);
    tell_news(older, newer, 8);
    tell_news(newer, older, 7);
    assert_string_equal(list_filter(older, fid), "3:second");
    assert_string_equal(list_filter(newer, fid), "1:new");
    assert_int_equal(seek(older, fid, 31), 4);
    bench_free(older);
    bench_free(newer);
}

static void test_the_quota_takes_no_more_last_values_than_it_needs(void **state)
{
    struct bench *b = bench_new(NULL, NULL);
    uint64_t      fid = collect(b, "$stream/a/t/#", rules_of(1, COLLECTION_LAST_VALUE));

    (void)state;
    send_from(b, "a", "1", 1);
    send_from(b, "b", "2", 2);
    send_from(b, "c", "3", 3);
    for (uint64_t n = 4; n <= 100; n++)
        send_from(b, "d", "4", n);
    limits_find_largest(b->shard, figures_of(b, 1).bytes / 10, apply_trim, b);
    assert_string_equal(list_filter(b, fid), "2:2 3:3 100:4");
    bench_free(b);
}

static uint64_t fail_delivery(struct bench *b, uint64_t fid, uint64_t n, uint64_t nonce)
{
    qfail_put(&b->command, &(struct qfail){ fid, n, nonce });
    bench_apply(b);
    return b->answer.value;
}

static void test_a_queue_counts_failures_and_only_open_messages(void **state)
{
    (void)state;
    for (int flags = 0; flags <= COLLECTION_LAST_VALUE; flags++) {
        struct bench           *b = bench_new(NULL, NULL);
        struct collection_rules rules = rules_of(1, (uint8_t)flags);
        uint64_t                fid;

        rules.max_count = 2;
        fid = collect(b, "$share/$queue.q/t/#", rules);
        send_from(b, "a", "1", 1);
        send_from(b, "b", "2", 2);
        assert_int_equal(fail_delivery(b, fid, 1, 11), 1);
        assert_int_equal(fail_delivery(b, fid, 1, 11), 1);
        assert_survives_crash_and_copy(b);
        assert_int_equal(fail_delivery(b, fid, 1, 12), 2);
        gdone_begin(&b->command);
        gdone_add(&b->command, &(struct gdone_item){ .fid = fid, .first = 2, .last = 2 });
        bench_apply(b);
        assert_int_equal(fail_delivery(b, fid, 2, 13), 0);
        send_from(b, "c", "3", 3);
        assert_int_equal(figures_of(b, 1).dropped, 0);
        send_from(b, "d", "4", 4);
        assert_int_equal(figures_of(b, 1).dropped, 1);
        assert_int_equal(figures_of(b, 1).count, 2);
        assert_survives_crash_and_copy(b);
        bench_free(b);
    }
}

static const struct state_db_ops *real_ops;
static unsigned                   tombstones_written;

static void count_tombstone(struct state_batch *batch, enum state_family family, struct view key)
{
    tombstones_written += key_table_of(key) == TABLE_VALUE || key_table_of(key) == TABLE_NEWS;
    real_ops->batch_delete(batch, family, key);
}

static void test_replaced_values_and_sent_news_leave_no_tombstones(UNUSED void **state)
{
    enum { UPDATES = 1000 };
    struct bench       *b = bench_new(NULL, NULL);
    struct state_db    *db = state_store_db(b->store);
    struct state_db_ops counting_ops = *db->ops;
    uint64_t            fid = collect(b, "$stream/a/t/#", rules_of(1, COLLECTION_LAST_VALUE));

    real_ops = db->ops;
    counting_ops.batch_delete = count_tombstone;
    db->ops = &counting_ops;
    send_from(b, "constant", "c", 1);
    send_from(b, "changing", "on disk", 1);
    assert_true(shard_collection_news(b->shard, &b->command));
    bench_apply(b);
    bench_checkpoint(b);
    assert_int_equal(tombstones_written, 0);
    for (unsigned i = 0; i < UPDATES; i++)
        send_from(b, "changing", "x", 2 + i);
    assert_in_range(rows_dirty_count(b->shard->rows), 0, UPDATES + UPDATES / 10); /* each update has its own producer */
    bench_checkpoint(b);
    assert_int_equal(tombstones_written, 1);
    db->ops = real_ops;
    assert_survives_crash_and_copy(b);
    assert_string_equal(list_filter(b, fid), "1:c 1002:x");
    bench_free(b);
}

static unsigned news_scans; /* from the stream's first key */

static struct state_iter *count_news_scan(struct state_db *db, enum state_family family, struct view from,
                                          struct view end)
{
    bool is_news = family != FAMILY_BODY && key_table_of(from) == TABLE_NEWS;

    news_scans += is_news && (from.len == key_table_u64(TABLE_NEWS, 0, 0).len || key_ordinal_of(from) == 0);
    return real_ops->iter_open(db, family, from, end);
}

static void send_keys(struct bench *b, const char *prefix, unsigned count)
{
    char key[32];

    for (unsigned i = 0; i < count; i++) {
        (void)snprintf(key, sizeof(key), "%s%u", prefix, i);
        send_from(b, key, "x", 1);
    }
}

static unsigned scans_for_all_news(struct bench *b)
{
    news_scans = 0;
    for (unsigned batches = 0; shard_collection_news(b->shard, &b->command); batches++) {
        assert_in_range(batches, 0, 5);
        bench_apply(b);
    }
    return news_scans;
}

static void test_news_do_not_pass_the_tombstones_of_earlier_news(UNUSED void **state)
{
    struct bench       *b = bench_new(NULL, NULL);
    struct state_db    *db = state_store_db(b->store);
    struct state_db_ops counting_ops = *db->ops;

    real_ops = db->ops;
    counting_ops.iter_open = count_news_scan;
    db->ops = &counting_ops;
    (void)collect(b, "$stream/a/t/#", rules_of(1, COLLECTION_LAST_VALUE));
    send_keys(b, "burst", 4 * SUPERSEDE_KEYS_MAX);
    bench_checkpoint(b);
    assert_int_equal(scans_for_all_news(b), 1);
    send_keys(b, "in memory", 3);
    assert_int_equal(scans_for_all_news(b), 0);
    send_keys(b, "on disk", 3);
    bench_checkpoint(b);
    send_keys(b, "beside those", 3);
    assert_int_equal(scans_for_all_news(b), 1);
    db->ops = real_ops;
    assert_survives_crash_and_copy(b);
    bench_free(b);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_overlapping_streams_are_searched_and_aged_by_time),
        cmocka_unit_test(test_a_late_command_changes_no_newer_collection),
        cmocka_unit_test(test_the_newest_value_of_a_key_stays_whichever_shard_tells_first),
        cmocka_unit_test(test_the_quota_takes_no_more_last_values_than_it_needs),
        cmocka_unit_test(test_a_queue_counts_failures_and_only_open_messages),
        cmocka_unit_test(test_replaced_values_and_sent_news_leave_no_tombstones),
        cmocka_unit_test(test_news_do_not_pass_the_tombstones_of_earlier_news),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
