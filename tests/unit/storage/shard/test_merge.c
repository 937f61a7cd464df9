/* test_merge.c - generations of which little is alive (sessions.md §6.2). */
#include "storage/shard/invariants.h"
#include "storage/shard/shard_state.h"
#include "storage/state/body_store.h"
#include "tests/unit/storage/shard/topic_fixture.h"

enum { BIG = 32 * 1024, EACH = 20 };

static char big[BIG + 1];

static void check(struct bench *b)
{
    uint64_t fid = 0;

    assert_null(shard_broken(b->shard, &fid));
}

static void publish_big(struct bench *b, uint64_t *number, const char *topic, unsigned count)
{
    for (unsigned i = 0; i < count; i++) {
        memset(big, 'a' + (int)(*number % 26), BIG);
        assert_int_equal(publish(b, (*number)++, topic, big), PUB_STORED);
    }
}

static bool take_letter(void *arg, uint64_t n, struct message *m, uint64_t deadline_ms)
{
    char *text = arg;
    size_t at = strlen(text);
    (void)deadline_ms;

    assert_true(m->payload_len == BIG);
    (void)snprintf(text + at, 1000 - at, "%llu%c ", (unsigned long long)n, message_payload(m).p[0]);
    return true;
}

/* Ordinals of a filter, and the letter each message consists of. */
static const char *letters(struct bench *b, uint64_t fid)
{
    static char text[1000];

    text[0] = '\0';
    (void)shard_read(b->shard, fid, 0, SIZE_MAX, take_letter, text);
    return text;
}

static void count_generation(void *arg, uint32_t generation, uint16_t t)
{
    (void)generation, (void)t;
    ++*(unsigned *)arg;
}

static unsigned generations(struct bench *b)
{
    unsigned count = 0;

    assert_int_equal(body_generations(state_store_db(b->store), count_generation, &count), ST_OK);
    return count;
}

/* Two filters are read to their end, a third stands still: its messages go on to the next generation, and the files of
 * the others go. */
static void partly_dead_generation_merged_p(void **state)
{
    struct bench *b = bench_new(NULL, NULL);
    uint64_t      away = add_interest(b, "away", 1, NULL);
    uint64_t      read = add_interest(b, "read", 1, NULL);
    uint64_t      number = 1;
    char          before[1000];
    (void)state;

    for (unsigned g = 0; g < 3; g++) {
        publish_big(b, &number, "away", 3);
        publish_big(b, &number, "read", 2 * EACH);
        bench_checkpoint(b);
    }
    assert_int_equal(generations(b), 3);
    strcpy(before, letters(b, away));
    set_floor(b, away, 1, 1);    /* a part of the first run is dead, too */
    set_floor(b, read, 1, 6 * EACH);
    publish_big(b, &number, "away", 1);

    for (unsigned steps = 0; steps < 5; steps++) {    /* readers see the same at each step, and after a crash there */
        bench_checkpoint_start(b);
        for (unsigned i = 0; i < steps; i++) {
            (void)state_store_step(b->store);
            assert_memory_equal(letters(b, away), before + 3, strlen(before) - 3);
            check(b);
        }
        if (steps < 4) {
            bench_crash(b);
            assert_memory_equal(letters(b, away), before + 3, strlen(before) - 3);
            check(b);
        }
    }
    while (state_store_step(b->store)) {}
    bench_checkpoint(b);
    bench_checkpoint(b);
    assert_int_equal(generations(b), 1);
    assert_memory_equal(letters(b, away), before + 3, strlen(before) - 3);
    set_floor(b, away, 1, 10);
    bench_checkpoint(b);
    assert_int_equal(generations(b), 0);
    bench_free(b);
}

/* A message now and then is no file for each. */
static void test_many_small_generations_become_few(void **state)
{
    struct bench *b = bench_new(NULL, NULL);
    uint64_t      fid = add_interest(b, "a", 1, NULL);
    uint64_t      other = add_interest(b, "b", 1, NULL);
    char          payload[16], expected[4096] = "";
    (void)state;

    for (unsigned i = 1; i <= 200; i++) {
        (void)snprintf(payload, sizeof(payload), "%u", i);
        assert_int_equal(publish(b, i, i % 3 ? "a" : "b", payload), PUB_STORED);
        if (i % 3)
            (void)snprintf(expected + strlen(expected), sizeof(expected) - strlen(expected), "%s%u:%u",
                           i > 1 ? " " : "", i - i / 3, i);
        bench_checkpoint(b);
        check(b);
        if (i % 50 == 0)
            bench_crash(b);
    }
    assert_in_range(generations(b), 1, 66);
    assert_string_equal(list_filter(b, fid), expected);
    set_floor(b, fid, 1, 134);
    set_floor(b, other, 1, 66);
    bench_checkpoint(b);
    bench_checkpoint(b);
    assert_int_equal(generations(b), 0);
    bench_free(b);
}

/* As rows were before: 03 t2 fid8 gen4 -> layout n_first8 n_last8 bytes4 flags1. */
static bool make_old(struct shard *s, struct view key, struct view value)
{
    struct state_key now = key_i(s->t, key_id_of(key), key_i_n(key));
    struct state_key old = key_table_u64(TABLE_I, s->t, key_id_of(key));
    struct run       run;
    uint32_t         generation;
    struct buffer   *v;

    if (key.len == 15)
        return true;
    assert_true(runs_parse(key, value, &run, &generation));
    rows_delete(s->rows, state_key_view(&now));
    state_key_add(&old, generation, 4);
    v = shard_value(s);
    put_le(v, run.n_first, 8);
    put_le(v, run.n_last, 8);
    put_le(v, run.bytes, 4);
    put_le(v, 0, 1);
    shard_put(s, state_key_view(&old));
    return true;
}

static void test_rows_of_before_are_read(void **state)
{
    struct bench *b = bench_new(NULL, NULL);
    uint64_t      fid = add_interest(b, "a", 1, NULL);
    (void)state;

    for (unsigned i = 1; i <= 4; i++) {
        assert_int_equal(publish(b, i, "a", "x"), PUB_STORED);
        bench_checkpoint(b);
    }
    assert_true(shard_each(shard_of(shard_machine(b->shard)), TABLE_I, make_old));
    bench_checkpoint(b);
    bench_forget_log(b, UINT64_MAX);
    for (unsigned i = 0; i < 2; i++) {
        bench_crash(b);
        check(b);
        assert_string_equal(list_filter(b, fid), "1:x 2:x 3:x 4:x");
        bench_checkpoint(b);
    }
    bench_free(b);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(partly_dead_generation_merged_p),
        cmocka_unit_test(test_many_small_generations_become_few),
        cmocka_unit_test(test_rows_of_before_are_read),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
