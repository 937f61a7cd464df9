/* test_limits.c - which messages a leader finds too old or too many (sessions.md §10). */
#include "storage/shard/limits.h"
#include "tests/unit/storage/shard/topic_fixture.h"

enum { HOUR_MS = 3600 * 1000, CALLS = 4 };

static const struct producer worker = { .site = 1, .incarnation = 1, .lane = 0 };

static void publish_at(struct bench *b, uint64_t number, const char *topic, uint64_t time_ms)
{
    struct pub_item item = { .message = text_message(topic, "12345678") };

    item.message.time_ms = time_ms;
    assert_int_equal(publish_item(b, worker, number, &item), PUB_STORED);
}

static void put_trim(void *arg, const struct trim_item *item)
{
    trim_add(arg, item);
}

/* Looks at all filters and applies what was found. */
static void trim_old(struct bench *b, uint64_t before_ms)
{
    trim_begin(&b->command);
    for (unsigned i = 0; i < CALLS; i++)
        limits_find_old(b->shard, before_ms, put_trim, &b->command);
    bench_apply(b);
    assert_int_equal(b->answer.status, ST_OK);
}

static void test_what_is_too_old_goes_wherever_it_lies(void **state)
{
    struct bench *b = bench_new(NULL, NULL);
    uint64_t      fid = add_interest(b, "a", 1, NULL);
    uint64_t      other = add_interest(b, "b", 1, NULL);
    uint64_t      floor, head;
    (void)state;

    for (uint64_t i = 1; i <= 30; i++) {    /* three runs of nine, and three in memory */
        publish_at(b, i, "a", i * HOUR_MS);
        if (i % 9 == 0)
            bench_checkpoint(b);
    }
    publish_at(b, 31, "b", 31 * HOUR_MS);
    trim_old(b, HOUR_MS);
    assert_true(shard_bounds(b->shard, fid, &floor, &head));
    assert_int_equal(floor, 0);
    static const uint64_t hours[] = { 2, 14, 14, 19, 29, 31 };
    for (size_t i = 0; i < ARRAY_LEN(hours); i++) {
        trim_old(b, hours[i] * HOUR_MS);
        assert_true(shard_bounds(b->shard, fid, &floor, &head));
        assert_int_equal(floor, hours[i] - 1);
        assert_int_equal(shard_trimmed_by(b->shard, fid), TRIM_RETENTION);
        if (i % 2)
            bench_crash(b);
    }
    assert_true(shard_bounds(b->shard, other, &floor, &head));
    assert_int_equal(floor, 0);
    bench_free(b);
}

static void test_the_largest_filter_gives_first_and_half_at_most(void **state)
{
    struct bench *b = bench_new(NULL, NULL);
    uint64_t      small = add_interest(b, "a", 1, NULL);
    uint64_t      large = add_interest(b, "b", 1, NULL);
    uint64_t      bytes = shard_kept_bytes(b->shard);
    uint64_t      floor, head, token;
    (void)state;

    assert_int_equal(bytes, 0);
    for (uint64_t i = 1; i <= 110; i++)
        publish_at(b, i, i <= 10 ? "a" : "b", i);
    bytes = shard_kept_bytes(b->shard);
    assert_int_equal(bytes, 110 * (STORED_MESSAGE_HEAD + 1 + 8));
    bench_checkpoint(b);
    bench_crash(b);
    assert_int_equal(shard_kept_bytes(b->shard), bytes);

    trim_begin(&b->command);
    limits_find_largest(b->shard, bytes / 11, put_trim, &b->command);
    bench_apply(b);
    assert_true(shard_bounds(b->shard, large, &floor, &head));
    assert_in_range(floor, 10, 11);
    assert_int_equal(shard_trimmed_by(b->shard, large), TRIM_QUOTA);
    trim_begin(&b->command);
    limits_find_largest(b->shard, UINT64_MAX, put_trim, &b->command);
    bench_apply(b);
    assert_true(shard_bounds(b->shard, large, &floor, &head));
    assert_in_range(floor, 54, 57);
    assert_true(shard_bounds(b->shard, small, &floor, &head));
    assert_int_equal(floor, 0);

    (void)add_interest(b, "a", 1, &token);
    drop_interest(b, small, 1, token);
    (void)add_interest(b, "b", 1, &token);
    drop_interest(b, large, 1, token);
    assert_int_equal(shard_kept_bytes(b->shard), 0);
    bench_free(b);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_what_is_too_old_goes_wherever_it_lies),
        cmocka_unit_test(test_the_largest_filter_gives_first_and_half_at_most),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
