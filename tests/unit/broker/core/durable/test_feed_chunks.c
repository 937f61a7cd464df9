/* test_feed_chunks.c - a read serves all who stand in it, and nobody else. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>

#include <cmocka.h>

#include "broker/core/durable/feed/feed_chunks.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/mqtt/message.h"

static struct feed_chunks *chunks;

static int begin(void **state)
{
    (void)state;
    chunks = feed_chunks_new();
    return 0;
}

static int end(void **state)
{
    (void)state;
    feed_chunks_free(chunks);
    return 0;
}

/* A session has read first ... last of a filter from disk. */
static void keep(uint64_t fid, uint64_t first, uint64_t last)
{
    struct feed_read r = { .fid = fid, .first = first, .count = (unsigned)(last - first + 1) };

    r.messages = mem_alloc(r.count * sizeof(*r.messages));
    for (unsigned i = 0; i < r.count; i++)
        r.messages[i] = (struct feed_message){ .n = first + i, .message = message_new(&(struct message_parts){ .topic = VIEW("a") }), .time_ms = 7 };
    feed_chunks_keep(chunks, &r);
    for (unsigned i = 0; i < r.count; i++)
        message_unref(r.messages[i].message);
    free(r.messages);
}

struct taken {
    uint64_t first;
    unsigned count;
    unsigned room;
};

static bool take(void *arg, uint64_t n, struct message *m, uint64_t time_ms)
{
    struct taken *t = arg;

    assert_int_equal(time_ms, 7);
    assert_true(view_eq(message_topic(m), VIEW("a")));
    if (t->count == 0)
        t->first = n;
    assert_int_equal(n, t->first + t->count);
    return ++t->count < t->room;
}

/* Another one asks from `first` on. */
static uint64_t ask(struct feed_read r, struct taken *t)
{
    *t = (struct taken){ .room = 100 };
    return feed_chunks_go(chunks, &r, take, t);
}

static void test_who_stands_in_a_chunk_gets_the_rest_of_it(void **state)
{
    struct taken t;

    (void)state;
    keep(1, 10, 19);
    for (uint64_t first = 10; first < 20; first++) {
        assert_int_equal(ask((struct feed_read){ .fid = 1, .first = first }, &t), 20);
        assert_int_equal(t.first, first);
        assert_int_equal(t.count, 20 - first);
    }
    t = (struct taken){ .room = 3 };
    assert_int_equal(feed_chunks_go(chunks, &(struct feed_read){ .fid = 1, .first = 12 }, take, &t), 15);
    assert_int_equal(t.count, 3);
}

static void test_who_stands_elsewhere_reads_himself(void **state)
{
    static const struct feed_read others[] = {
        { .fid = 1, .first = 9 },
        { .fid = 1, .first = 20 },
        { .fid = 2, .first = 10 },
        { .fid = 1, .first = 10, .shard = 1 },
        { .fid = 1, .first = 10, ._on_disk.qos0_gone = 12 },    /* a limit has taken some of it since */
    };
    struct taken t;

    (void)state;
    keep(1, 10, 19);
    for (size_t i = 0; i < ARRAY_LEN(others); i++) {
        assert_int_equal(ask(others[i], &t), others[i].first);
        assert_int_equal(t.count, 0);
    }
}

static void test_few_chunks_are_kept(void **state)
{
    struct taken t;
    unsigned     kept = 0;

    (void)state;
    for (uint64_t i = 0; i < 1000; i++)
        keep(1, 1 + i * 10, 10 + i * 10);
    for (uint64_t i = 0; i < 1000; i++)
        kept += ask((struct feed_read){ .fid = 1, .first = 1 + i * 10 }, &t) > 1 + i * 10;
    assert_in_range(kept, 1, 64);
    assert_int_equal(ask((struct feed_read){ .fid = 1, .first = 9991 }, &t), 10001);    /* the newest */
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_who_stands_in_a_chunk_gets_the_rest_of_it, begin, end),
        cmocka_unit_test_setup_teardown(test_who_stands_elsewhere_reads_himself, begin, end),
        cmocka_unit_test_setup_teardown(test_few_chunks_are_kept, begin, end),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
