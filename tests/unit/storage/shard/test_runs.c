/* test_runs.c - reads and merges cost the same beside a long backlog. The tests count the rows that come from the database. */
#include "storage/shard/invariants.h"
#include "storage/shard/shard_state.h"
#include "storage/state/state_db.h"
#include "tests/unit/storage/shard/topic_fixture.h"

static const struct state_db_ops *real_ops;
static struct state_db_ops        counting_ops;
static unsigned                   rows_read;
static uint64_t                   next_batch;

static enum status count_next(struct state_iter *it, struct view *key, struct view *value)
{
    rows_read++;
    return real_ops->iter_next(it, key, value);
}

static struct bench *counting_bench_new(void)
{
    struct bench    *b = bench_new(NULL, NULL);
    struct state_db *db = state_store_db(b->store);

    real_ops = db->ops;
    counting_ops = *real_ops;
    counting_ops.iter_next = count_next;
    db->ops = &counting_ops;
    next_batch = 1;
    return b;
}

static void check_and_free(struct bench *b)
{
    uint64_t fid = 0;

    assert_null(shard_broken(b->shard, &fid));
    state_store_db(b->store)->ops = real_ops;
    bench_free(b);
}

static void publish_text(struct bench *b, const char *topic, const char *payload)
{
    assert_int_equal(publish(b, next_batch++, topic, payload), PUB_STORED);
}

enum { MEGABYTE_MESSAGES = 4 };

static void publish_megabyte(struct bench *b, const char *topic)
{
    static char payload[MIB / MEGABYTE_MESSAGES + 1];

    memset(payload, 'x', sizeof(payload) - 1);
    for (unsigned i = 0; i < MEGABYTE_MESSAGES; i++)
        publish_text(b, topic, payload);
}

static bool note_ordinal(void *out, uint64_t n, UNUSED struct message *m, UNUSED uint64_t time_ms)
{
    *(uint64_t *)out = n;
    return false;
}

static void test_a_read_skips_the_runs_before_it(UNUSED void **state)
{
    enum { RUNS = 400 };
    struct bench *b = counting_bench_new();
    uint64_t      fid = add_interest(b, "a", 1, NULL), head = 0;

    for (unsigned run = 0; run < RUNS; run++) {
        for (unsigned i = run % 50 == 32 ? 40 : 1 + run % 3; i > 0; i--, head++)
            publish_text(b, "a", "x");
        bench_checkpoint(b);
    }
    for (uint64_t n = 1; n <= head; n++) {
        struct shard_reading reading;
        uint64_t             found = 0;

        rows_read = 0;
        assert_true(shard_reading_begin(b->shard, fid, n, &reading));
        assert_in_range(rows_read, 0, RUNS / 2);
        (void)shard_reading_go(&reading, SIZE_MAX, note_ordinal, &found);
        assert_int_equal(found, n);
    }
    check_and_free(b);
}

static void test_an_only_run_is_found_without_the_database(UNUSED void **state)
{
    struct bench        *b = counting_bench_new();
    uint64_t             fid = add_interest(b, "a", 1, NULL), found = 0;
    struct shard_reading reading;

    publish_text(b, "a", "x");
    bench_checkpoint(b);
    rows_read = 0;
    assert_true(shard_reading_begin(b->shard, fid, 1, &reading));
    assert_int_equal(rows_read, 0);
    (void)shard_reading_go(&reading, SIZE_MAX, note_ordinal, &found);
    assert_int_equal(found, 1);
    check_and_free(b);
}

enum { OFFLINE_FILTERS = 100, OFFLINE_ROUNDS = 20 };

static const char *offline_topic(unsigned i)
{
    static char topic[32];

    (void)snprintf(topic, sizeof(topic), "offline/%u", i);
    return topic;
}

static void add_offline_runs(struct bench *b, unsigned rounds)
{
    for (unsigned round = 0; round < rounds; round++) {
        for (unsigned i = 0; i < OFFLINE_FILTERS; i++)
            publish_text(b, offline_topic(i), "x");
        bench_checkpoint(b);
    }
}

/* Merges a generation that is followed by so many others, and returns the rows read for that. */
static unsigned merge_beside_backlog(unsigned later_rounds)
{
    struct bench *b = counting_bench_new();
    uint64_t      slow = add_interest(b, "slow", 1, NULL), fast = add_interest(b, "fast", 1, NULL);
    unsigned      most = 0;

    for (unsigned i = 0; i < OFFLINE_FILTERS; i++)
        (void)add_interest(b, offline_topic(i), 1, NULL);
    add_offline_runs(b, OFFLINE_ROUNDS);
    for (uint64_t round = 1; round <= 3; round++) { /* each checkpoint moves the runs that the previous one moved */
        publish_text(b, "slow", "a");
        publish_text(b, "slow", "b");
        publish_megabyte(b, "fast");
        rows_read = 0;
        bench_checkpoint(b);
        most = max_u32(most, rows_read);
        add_offline_runs(b, later_rounds);
        set_floor(b, fast, 1, round * MEGABYTE_MESSAGES);
        set_floor(b, slow, 1, 1);
        assert_true(merge_is_due(b->shard));
    }
    bench_checkpoint(b);
    bench_checkpoint(b);
    assert_false(merge_is_due(b->shard));
    assert_string_equal(list_filter(b, slow), "2:b 3:a 4:b 5:a 6:b");
    check_and_free(b);
    return most;
}

static void test_a_recent_generation_is_merged_without_reading_other_runs(UNUSED void **state)
{
    assert_in_range(merge_beside_backlog(0), 1, 20);
}

static void test_an_older_generation_is_merged_without_reading_other_runs(UNUSED void **state)
{
    assert_in_range(merge_beside_backlog(3), 1, 40);
}

/* The search passes the bodies of so many filters that have been read, and then finds one that shares its message. */
static unsigned merge_behind_dead_filters(unsigned count)
{
    struct bench *b = counting_bench_new();
    uint64_t      dead[OFFLINE_FILTERS], slow;
    unsigned      rows;

    for (unsigned i = 0; i < OFFLINE_FILTERS; i++)
        dead[i] = add_interest(b, offline_topic(i), 1, NULL);
    slow = add_interest(b, "slow", 1, NULL);
    (void)add_interest(b, "slow/#", 1, NULL);
    (void)add_interest(b, "+", 1, NULL);
    publish_megabyte(b, offline_topic(0));
    for (unsigned i = 1; i < count; i++)
        publish_text(b, offline_topic(i), "x");
    publish_text(b, "slow", "a");
    bench_checkpoint(b);
    add_offline_runs(b, OFFLINE_ROUNDS);
    for (unsigned i = 0; i < count; i++)
        set_floor(b, dead[i], 1, i == 0 ? MEGABYTE_MESSAGES : 1);
    assert_true(merge_is_due(b->shard));
    rows_read = 0;
    bench_checkpoint(b);
    rows = rows_read;
    bench_checkpoint(b);
    assert_false(merge_is_due(b->shard));
    bench_crash(b);
    assert_string_equal(list_filter(b, slow), "1:a");
    check_and_free(b);
    return rows;
}

static void test_a_merge_reads_the_table_only_if_seeks_cost_more(UNUSED void **state)
{
    assert_in_range(merge_behind_dead_filters(3), 1, 60);
    assert_true(merge_behind_dead_filters(OFFLINE_FILTERS) >= OFFLINE_FILTERS * OFFLINE_ROUNDS);
}

static void test_a_small_generation_stays_among_many_large_ones(UNUSED void **state)
{
    struct bench *b = counting_bench_new();

    (void)add_interest(b, "a", 1, NULL);
    for (unsigned i = 0; i < 65; i++) {
        publish_megabyte(b, "a");
        bench_checkpoint(b);
    }
    publish_text(b, "a", "x");
    bench_checkpoint(b);
    assert_false(merge_is_due(b->shard));
    check_and_free(b);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_a_read_skips_the_runs_before_it),
        cmocka_unit_test(test_an_only_run_is_found_without_the_database),
        cmocka_unit_test(test_a_recent_generation_is_merged_without_reading_other_runs),
        cmocka_unit_test(test_an_older_generation_is_merged_without_reading_other_runs),
        cmocka_unit_test(test_a_merge_reads_the_table_only_if_seeks_cost_more),
        cmocka_unit_test(test_a_small_generation_stays_among_many_large_ones),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
