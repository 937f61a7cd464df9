/* test_interest.c - which indexes a client shard reads, and how far all of its sessions are: rules of sessions.md §5.2. */
#include "tests/unit/storage/shard/client_fixture.h"

/* The mode byte of X. */
static bool has_buckets(struct bench *b, uint64_t fid)
{
    struct state_key key = key_x(SHARD, 1, fid);
    struct buffer    room;
    struct view      value;
    bool             buckets;

    buffer_init(&room);
    assert_true(rows_get(b->shard->rows, state_key_view(&key), &room, &value));
    buckets = value.p[1 + 4 + 8 + 8 + 1] != 0;
    buffer_fini(&room);
    return buckets;
}

static void test_floors_are_exact_for_16_and_never_above_a_base(void **state)
{
    struct bench         *b = bench_new(NULL, NULL);
    struct session_ref    s[20];
    struct freed_interest f;
    char                  id[20][8];
    (void)state;

    for (unsigned i = 0; i < 16; i++) {
        (void)snprintf(id[i], sizeof(id[i]), "c%u", i);
        s[i] = claim_session(b, id[i]);
        subscribe(b, &s[i], "a", 5, 5000 + i, i + 1);
    }
    assert_false(has_buckets(b, 5));
    assert_int_equal(floor_tick(b, 5), 5000);
    assert_int_equal(floor_tick(b, 5), 0);    /* told once */
    advance(b, &s[0], "a", 6000, VIEW_NONE);
    assert_int_equal(floor_tick(b, 5), 5001);
    s[16] = claim_session(b, "c16");
    subscribe(b, &s[16], "a", 5, 100, 50);    /* no lower than what was told */
    assert_int_equal(look(b, &s[16], "a").places[0].base, 5001);
    assert_true(has_buckets(b, 5));
    for (unsigned i = 0; i < 17; i++)
        advance(b, &s[i], "a", 7000 + i, VIEW_NONE);
    assert_int_equal(floor_tick(b, 5), 7000 / 1024 * 1024);
    for (unsigned i = 1; i < 17; i++)
        advance(b, &s[i], "a", 9000, VIEW_NONE);
    assert_int_equal(floor_tick(b, 5), 0);    /* one is still there */
    unsubscribe(b, &s[0], "a");
    assert_false(freed(b, &f));
    assert_int_equal(floor_tick(b, 5), 9000 / 1024 * 1024);
    for (unsigned i = 1; i < 16; i++)
        unsubscribe(b, &s[i], "a");
    assert_true(has_buckets(b, 5));           /* back only at zero */
    unsubscribe(b, &s[16], "a");
    assert_true(freed(b, &f) && f.t == 1 && f.fid == 5 && f.token == 50);
    assert_int_equal(count_rows(b, TABLE_X, 0), 0);
    subscribe(b, &s[0], "a", 5, 1, 60);
    assert_false(has_buckets(b, 5));
    bench_free(b);
}

static size_t interest_bytes(struct bench *b, uint64_t fid)
{
    struct state_key key = key_x(SHARD, 1, fid);
    struct buffer    room;
    struct view      value;
    size_t           bytes;

    buffer_init(&room);
    assert_true(rows_get(b->shard->rows, state_key_view(&key), &room, &value));
    bytes = value.len;
    buffer_fini(&room);
    return bytes;
}

/* However many read a filter, a cursor that moves changes two rows of a few bytes, and so does the floor that follows. */
static void floor_million_cursors_O1_p(void **state)
{
    enum { READERS = 3000 };
    struct bench       *b = bench_new(NULL, NULL);
    struct session_ref *s = mem_alloc(READERS * sizeof(*s));
    char(*id)[8] = mem_alloc(READERS * sizeof(*id));
    (void)state;

    for (unsigned i = 0; i < READERS; i++) {
        (void)snprintf(id[i], sizeof(id[i]), "c%u", i);
        s[i] = claim_session(b, id[i]);
        subscribe(b, &s[i], "a", 5, 0, i + 1);
    }
    assert_true(interest_bytes(b, 5) < 50);
    for (unsigned i = 0; i < READERS; i++) {
        if (i % 1000 == 0)
            bench_checkpoint(b);
        advance(b, &s[i], "a", 5000 + i, VIEW_NONE);
        assert_true(interest_bytes(b, 5) < 100);
        if (i % 1000 == 0)
            assert_int_equal(rows_dirty_count(b->shard->rows), 2);    /* V and X */
        assert_int_equal(floor_tick(b, 5), i + 1 < READERS ? 0 : 5000 / 1024 * 1024);
    }
    free(id);
    free(s);
    bench_free(b);
}

static void test_freed_interest_carries_the_newest_token(void **state)
{
    struct bench         *b = bench_new(NULL, NULL);
    struct session_ref    s = claim_session(b, "c"), d = claim_session(b, "d");
    struct freed_interest f;
    (void)state;

    subscribe(b, &s, "a", 5, 0, 30);
    subscribe(b, &d, "a", 5, 0, 20);    /* was added before, arrives after */
    unsubscribe(b, &s, "a");
    assert_false(freed(b, &f));
    unsubscribe(b, &d, "a");
    assert_true(freed(b, &f) && f.token == 30);
    bench_free(b);
}

struct taken {
    unsigned count;
    uint64_t fids;    /* a bit for each */
};

static void take(void *arg, uint16_t t, uint64_t fid)
{
    struct taken *taken = arg;

    assert_int_equal(t, 1);
    assert_int_equal(taken->fids >> fid & 1, 0);
    taken->fids |= 1ull << fid;
    taken->count++;
}

static void test_what_moved_is_taken_once(void **state)
{
    struct bench      *b = bench_new(NULL, NULL);
    struct session_ref s = claim_session(b, "c");
    struct taken       taken = { 0 };
    (void)state;

    for (unsigned i = 1; i <= 20; i++) {
        char filter[8];

        (void)snprintf(filter, sizeof(filter), "f%u", i);
        subscribe(b, &s, filter, i, 0, i);
    }
    assert_int_equal(client_take_moved(shard_client(b->shard), 15, take, &taken), 15);
    assert_int_equal(client_take_moved(shard_client(b->shard), 15, take, &taken), 5);
    assert_int_equal(client_take_moved(shard_client(b->shard), 15, take, &taken), 0);
    assert_int_equal(taken.count, 20);
    advance(b, &s, "f7", 0, VIEW("\x02"));    /* no base moved */
    taken = (struct taken){ 0 };
    assert_int_equal(client_take_moved(shard_client(b->shard), 15, take, &taken), 0);
    advance(b, &s, "f7", 1, VIEW_NONE);
    assert_int_equal(client_take_moved(shard_client(b->shard), 15, take, &taken), 1);
    assert_true(taken.fids == 1 << 7);
    bench_free(b);
}

/* Of filters 1 to 3 of topic shard 1. */
static void count_readers(void *owner, uint16_t t, uint64_t fid, int by)
{
    assert_int_equal(t, 1);
    ((int *)owner)[fid] += by;
}

static void test_who_reads_is_counted_anew_when_the_state_is_replaced(void **state)
{
    static const struct client_events events = { .reads = count_readers };
    int                               readers[4] = { 0 };
    struct bench                     *from = bench_new(NULL, NULL), *to = bench_new(NULL, readers);
    struct session_ref                s = claim_session(from, "a");
    (void)state;

    subscribe(from, &s, "two", 2, 0, 1);
    subscribe(from, &s, "three", 3, 0, 1);
    s = claim_session(from, "b");
    subscribe(from, &s, "three", 3, 0, 1);
    to->shard->client_events = &events;
    client_listen(shard_client(to->shard), &events, readers);
    s = claim_session(to, "a");
    subscribe(to, &s, "one", 1, 0, 1);
    subscribe(to, &s, "two", 2, 0, 1);
    assert_true(readers[1] == 1 && readers[2] == 1 && readers[3] == 0);
    bench_take_over(to, from);
    assert_true(readers[1] == 0 && readers[2] == 1 && readers[3] == 2);
    bench_free(from);
    bench_free(to);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_floors_are_exact_for_16_and_never_above_a_base),
        cmocka_unit_test(floor_million_cursors_O1_p),
        cmocka_unit_test(test_freed_interest_carries_the_newest_token),
        cmocka_unit_test(test_what_moved_is_taken_once),
        cmocka_unit_test(test_who_reads_is_counted_anew_when_the_state_is_replaced),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
