/* test_raft_memory.c - entries in blocks, and everything else libraft asks for. */
#include "cluster/raft/raft_memory.h"

#include <raft.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include "broker/lib/base/mem.h"

enum { ENTRIES = 20000 };

static size_t size_of(unsigned i)
{
    return i % 97 == 0 ? 40000 : 1 + i * 7 % 600;
}

/* Whichever goes first, the others keep their bytes; when all are gone, so is their memory. */
static void test_entries_go_in_any_order(void **state)
{
    static unsigned char *entries[ENTRIES];
    size_t                before;
    (void)state;

    raft_memory_use();
    before = mem_in_use();
    for (unsigned i = 0; i < ENTRIES; i++) {
        entries[i] = raft_entry_alloc(size_of(i));
        assert_int_equal((uintptr_t)entries[i] % 8, 0);
        memset(entries[i], (int)i & 255, size_of(i));
    }
    for (unsigned step = 0; step < 7; step++) {
        for (unsigned i = step; i < ENTRIES; i += 7) {
            assert_int_equal(entries[i][0], i & 255);
            assert_int_equal(entries[i][size_of(i) - 1], i & 255);
            raft_free(entries[i]);
        }
    }
    if (!MEM_FREED_AT_EXIT)
        assert_true(mem_in_use() < before + 1024 * 1024);
}

static void test_libraft_has_the_rest_from_the_heap(void **state)
{
    char *p;
    (void)state;

    raft_memory_use();
    p = raft_calloc(3, 5);
    for (unsigned i = 0; i < 15; i++)
        assert_int_equal(p[i], 0);
    p[14] = 'x';
    p = raft_realloc(p, 100000);
    assert_int_equal(p[14], 'x');
    raft_free(p);
    raft_free(NULL);
    p = raft_realloc(NULL, 10);
    memset(p, 1, 10);
    raft_free(p);
    p = raft_aligned_alloc(4096, 8192);
    assert_int_equal((uintptr_t)p % 4096, 0);
    raft_aligned_free(4096, p);
}

/* ---- tables of a log ---- */

enum { SLOTS = 4096 };

/* As libraft leaves it: entries first ... last in a circle that goes over the end of its table, each counted at (index - 1) %
 * slots. */
static void fill(struct raft_log *log, raft_index first, unsigned count)
{
    *log = (struct raft_log){ .entries = raft_calloc(SLOTS, sizeof(*log->entries)),
                              .size = SLOTS,
                              .front = SLOTS - 2,
                              .back = (SLOTS - 2 + count) % SLOTS,
                              .offset = first - 1,
                              .refs = raft_calloc(SLOTS, sizeof(*log->refs)),
                              .refs_size = SLOTS };
    for (unsigned i = 0; i < count; i++) {
        log->entries[(log->front + i) % SLOTS] = (struct raft_entry){ .term = first + i };
        log->refs[(first + i - 1) % SLOTS] = (struct raft_entry_ref){ .term = 1, .index = first + i, .count = 1 };
    }
}

static void empty(struct raft_log *log)
{
    raft_free(log->entries);
    raft_free(log->refs);
}

static void test_a_short_log_has_short_tables_with_the_same_entries(void **state)
{
    struct raft_log log;
    (void)state;

    fill(&log, 10000, 5);
    raft_log_trim(&log);
    assert_in_range(log.size, 6, SLOTS / 8);
    assert_in_range(log.refs_size, 5, SLOTS / 8);
    assert_int_equal((log.back + log.size - log.front) % log.size, 5);
    assert_int_equal(log.offset, 9999);
    for (unsigned i = 0; i < 5; i++) {
        assert_int_equal(log.entries[(log.front + i) % log.size].term, 10000 + i);
        assert_int_equal(log.refs[(10000 + i - 1) % log.refs_size].index, 10000 + i);
    }
    empty(&log);
}

static void test_a_long_log_stays_as_it_is(void **state)
{
    struct raft_log log;
    (void)state;

    fill(&log, 10000, SLOTS / 4);
    raft_log_trim(&log);
    assert_int_equal(log.size, SLOTS);
    assert_int_equal(log.refs_size, SLOTS);
    empty(&log);
}

/* Another libraft might count elsewhere. */
static void test_counts_that_lie_elsewhere_are_left_alone(void **state)
{
    struct raft_log log;
    (void)state;

    fill(&log, 10000, 1);
    log.refs[7] = (struct raft_entry_ref){ .term = 1, .index = 3, .count = 1 };
    raft_log_trim(&log);
    assert_int_equal(log.refs_size, SLOTS);
    assert_int_equal(log.refs[7].count, 1);
    empty(&log);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_entries_go_in_any_order),
        cmocka_unit_test(test_libraft_has_the_rest_from_the_heap),
        cmocka_unit_test(test_a_short_log_has_short_tables_with_the_same_entries),
        cmocka_unit_test(test_a_long_log_stays_as_it_is),
        cmocka_unit_test(test_counts_that_lie_elsewhere_are_left_alone),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
