/* test_topic_index.c - the topic index against a list of filters and a matcher written down from the standard. */
#include <pthread.h>
#include <sched.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

#include <cmocka.h>

#include "broker/core/routing/topic_index.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/qsbr.h"
#include "tests/unit/heap.h"
#include "tests/unit/model.h"

#define WORKERS 3u

static atomic_size_t in_pages;

/* In place of the real ones (tests/CMakeLists.txt). */
void *__real_mem_pages_alloc(size_t size);
void *__wrap_mem_pages_alloc(size_t size);
void *__wrap_mem_pages_alloc(size_t size)
{
    in_pages += size;
    return __real_mem_pages_alloc(size);
}

void __real_mem_pages_free(void *p, size_t size);
void __wrap_mem_pages_free(void *p, size_t size);
void __wrap_mem_pages_free(void *p, size_t size)
{
    in_pages -= size;
    __real_mem_pages_free(p, size);
}

static int setup(void **state)
{
    (void)state;
    qsbr_register();
    return 0;
}

static int teardown(void **state)
{
    (void)state;
    qsbr_barrier();
    qsbr_unregister();
    return 0;
}

static const struct topic_route *route_of(struct topic_index *ix, struct match_cache *c, struct view topic)
{
    return topic_match(ix, c, topic, hash_view(topic));
}

/* ---- the model ---- */

struct sub {
    struct topic_member member;
    char                filter[MODEL_TOPIC_SIZE];
    unsigned            slot;
};

#define MODEL_MAX 400

struct model {
    struct sub *subs[MODEL_MAX];
    size_t      n;
};

static size_t model_count(const struct model *m, const char *filter)
{
    size_t n = 0;

    for (size_t i = 0; i < m->n; i++)
        n += strcmp(m->subs[i]->filter, filter) == 0;
    return n;
}

/* Each entry once, each with exactly the members the model has, in the list of their slot. */
static void check_match(struct topic_index *ix, struct match_cache *c, const struct model *m, const char *topic)
{
    const struct topic_route *r = route_of(ix, c, view_of(topic));
    size_t                    expected = 0;
    size_t                    found = 0;

    for (size_t i = 0; i < m->n; i++)
        expected += model_match(m->subs[i]->filter, topic);
    for (uint32_t i = 0; i < r->count; i++) {
        uint64_t slots = filter_entry_slots(r->entries[i]);
        size_t   of_entry = 0;

        for (uint32_t k = 0; k < i; k++)
            assert_ptr_not_equal(r->entries[k], r->entries[i]);
        for (unsigned slot = 0; slot <= TOPIC_SLOT_GLOBAL; slot++) {
            uint32_t                    count = 0;
            struct topic_member *const *members;

            if (slot >= WORKERS && slot != TOPIC_SLOT_GLOBAL)
                continue;
            members = filter_entry_members(r->entries[i], slot, &count);
            assert_int_equal(slots >> slot & 1, count > 0);
            for (uint32_t k = 0; k < count; k++) {
                struct sub *s = CONTAINER_OF(members[k], struct sub, member);

                assert_ptr_equal(s->member.entry, r->entries[i]);
                assert_int_equal(s->slot, slot);
                assert_true(model_match(s->filter, topic));
                assert_true(view_eq_str(filter_entry_filter(r->entries[i]), s->filter));
                of_entry++;
            }
        }
        assert_true(of_entry > 0);
        found += of_entry;
    }
    assert_int_equal(found, expected);
}

static void model_add(struct topic_index *ix, struct model *m)
{
    struct sub *s = mem_zalloc(sizeof(*s));
    unsigned    slot = rnd(WORKERS + 1);

    random_filter(s->filter);
    s->slot = slot == WORKERS ? TOPIC_SLOT_GLOBAL : slot;
    assert_int_equal(topic_index_add(ix, view_of(s->filter), s->slot, &s->member), model_count(m, s->filter) == 0);
    m->subs[m->n++] = s;
}

struct sub_grave {
    struct qsbr_item item;
    struct sub      *sub;
};

static void sub_free(struct qsbr_item *item)
{
    struct sub_grave *g = CONTAINER_OF(item, struct sub_grave, item);

    free(g->sub);
    free(g);
}

static void model_remove(struct topic_index *ix, struct model *m)
{
    size_t      i = rnd((uint32_t)m->n);
    struct sub *s = m->subs[i];

    m->subs[i] = m->subs[--m->n];
    assert_int_equal(topic_index_remove(ix, &s->member), model_count(m, s->filter) == 0);
    assert_null(s->member.entry);
    if (s->slot == TOPIC_SLOT_GLOBAL) {
        struct sub_grave *g = mem_alloc(sizeof(*g));

        g->sub = s;
        qsbr_defer(&g->item, sub_free);
    } else {
        free(s);
    }
}

static bool count_entry(const struct filter_entry *e, void *arg)
{
    assert_true(filter_entry_slots(e) != 0);
    ++*(size_t *)arg;
    return true;
}

static size_t model_distinct(const struct model *m)
{
    size_t n = 0;

    for (size_t i = 0; i < m->n; i++) {
        size_t k = 0;

        while (strcmp(m->subs[k]->filter, m->subs[i]->filter) != 0)
            k++;
        n += k == i;
    }
    return n;
}

/* Some passed over, the rest in portions: as many as there are. */
static void check_portions(struct topic_index *ix, size_t distinct)
{
    struct index_place at = { 0 };
    size_t             skip = rnd((uint32_t)distinct + 3);
    size_t             portion = 1 + rnd(7);
    size_t             n = topic_index_skip(ix, &at, skip);

    assert_int_equal(n, skip < distinct ? skip : distinct);
    while (topic_index_some(ix, &at, portion, count_entry, &n)) {}
    assert_int_equal(n, distinct);
}

static void check_rest(struct topic_index *ix, const struct model *m)
{
    char   filter[MODEL_TOPIC_SIZE];
    size_t each = 0;

    random_filter(filter);
    assert_int_equal(topic_index_find(ix, view_of(filter)) != NULL, model_count(m, filter) > 0);
    assert_int_equal(topic_index_filters(ix), model_distinct(m));
    topic_index_each(ix, count_entry, &each);
    assert_int_equal(each, model_distinct(m));
    check_portions(ix, each);
}

static void run_against_model(uint32_t seed, unsigned cache_log2)
{
    struct topic_index *ix = topic_index_new(WORKERS);
    struct match_cache *c = match_cache_new(cache_log2);
    struct model        m = { .n = 0 };
    size_t              most = 1 + seed % MODEL_MAX;
    char                topic[MODEL_TOPIC_SIZE];

    rnd_state = seed;
    hash_seed = seed * 0x9e3779b97f4a7c15u | 1u;
    for (int turn = 0; turn < 1500; turn++) {
        unsigned what = rnd(8);

        if (what < 3 && m.n < most)
            model_add(ix, &m);
        else if (what < 5 && m.n)
            model_remove(ix, &m);
        random_topic(topic);
        check_match(ix, c, &m, topic);
        check_match(ix, c, &m, topic);    /* from the cache, if there is one */
        if (turn % 32 == 0)
            check_rest(ix, &m);
        qsbr_quiescent();
    }
    while (m.n)
        model_remove(ix, &m);
    random_topic(topic);
    check_match(ix, c, &m, topic);
    assert_int_equal(topic_index_filters(ix), 0);
    match_cache_free(c);
    topic_index_free(ix);
}

static void test_matches_what_the_model_matches(void **state)
{
    (void)state;
    for (uint32_t seed = 1; seed <= MODEL_SEEDS(60); seed++)
        run_against_model(seed * 7919u, seed % 3 == 0 ? 0 : seed % 3 == 1 ? 3 : 10);
}

/* ---- the standard's examples ---- */

static void test_examples_of_4_7(void **state)
{
    static const struct { const char *filter, *topic; bool matches; } cases[] = {
        { "sport/tennis/player1/#", "sport/tennis/player1", true },
        { "sport/tennis/player1/#", "sport/tennis/player1/ranking", true },
        { "sport/tennis/player1/#", "sport/tennis/player1/score/wimbledon", true },
        { "sport/#", "sport", true },
        { "#", "a/b/c", true },
        { "#", "/", true },
        { "sport/tennis/+", "sport/tennis/player1", true },
        { "sport/tennis/+", "sport/tennis/player1/ranking", false },
        { "sport/+", "sport", false },
        { "sport/+", "sport/", true },
        { "+/+", "/finance", true },
        { "/+", "/finance", true },
        { "+", "/finance", false },
        { "#", "$SYS/monitor/Clients", false },
        { "+/monitor/Clients", "$SYS/monitor/Clients", false },
        { "+/#", "$SYS", false },
        { "$SYS/#", "$SYS/monitor/Clients", true },
        { "$SYS/#", "$SYS", true },
        { "$SYS/monitor/+", "$SYS/monitor/Clients", true },
        { "+/#", "a", true },
        { "+/+/#", "a", false },
        { "a/+/#", "a", false },
        { "a//b", "a//b", true },
        { "a/+/b", "a//b", true },
        { "a/b", "A/b", false },
        { "/", "/", true },
        { "+/", "/", true },
        { "a/$b/+", "a/$b/c", true },
        { "a/+/c", "a/$b/c", true },
    };

    (void)state;
    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        struct topic_index *ix = topic_index_new(1);
        struct match_cache *c = match_cache_new(4);
        struct topic_member m = { 0 };

        assert_int_equal(model_match(cases[i].filter, cases[i].topic), cases[i].matches);
        assert_int_equal(route_of(ix, c, view_of(cases[i].topic))->count, 0);
        assert_true(topic_index_add(ix, view_of(cases[i].filter), 0, &m));
        assert_int_equal(route_of(ix, c, view_of(cases[i].topic))->count, cases[i].matches);
        assert_true(topic_index_remove(ix, &m));
        assert_int_equal(route_of(ix, c, view_of(cases[i].topic))->count, 0);
        match_cache_free(c);
        topic_index_free(ix);
    }
}

/* ---- sizes ---- */

static void test_a_hundred_thousand_members_of_one_filter_come_and_go(void **state)
{
    enum { N = 100000 };
    struct topic_index  *ix = topic_index_new(WORKERS);
    struct topic_member *m = mem_zalloc(N * sizeof(*m));
    uint32_t             count = 0;
    struct filter_entry *e;

    (void)state;
    for (uint32_t i = 0; i < N; i++)
        assert_int_equal(topic_index_add(ix, VIEW("plant/+/alarm"), i % 2, &m[i]), i == 0);
    e = topic_index_find(ix, VIEW("plant/+/alarm"));
    assert_int_equal(filter_entry_slots(e), 3);
    (void)filter_entry_members(e, 1, &count);
    assert_int_equal(count, N / 2);
    for (uint32_t i = 0; i < N; i++)
        assert_int_equal(topic_index_remove(ix, &m[(i * 7919u) % N]), i == N - 1);
    (void)filter_entry_members(e, 1, &count);    /* who still holds the entry finds nobody */
    assert_int_equal(count, 0);
    assert_int_equal(filter_entry_slots(e), 0);
    topic_index_free(ix);
    free(m);
}

static void test_the_longest_topics_and_filters_match(void **state)
{
    enum { LEN = 65535 };
    struct topic_index *ix = topic_index_new(1);
    struct match_cache *c = match_cache_new(4);
    struct topic_member m[6] = { 0 };
    char               *slashes = mem_alloc(LEN);
    char               *plusses = mem_alloc(LEN);
    struct view         topic = { slashes, LEN };

    (void)state;
    memset(slashes, '/', LEN);
    for (int i = 0; i < LEN; i++)
        plusses[i] = i % 2 ? '/' : '+';
    (void)topic_index_add(ix, VIEW("#"), 0, &m[0]);
    (void)topic_index_add(ix, VIEW("+/#"), 0, &m[1]);
    (void)topic_index_add(ix, VIEW("+/+/+//#"), 0, &m[2]);
    (void)topic_index_add(ix, topic, 0, &m[3]);
    (void)topic_index_add(ix, (struct view){ plusses, LEN }, 0, &m[4]);    /* has half the levels */
    plusses[LEN - 1] = '#';
    (void)topic_index_add(ix, (struct view){ plusses, LEN }, 0, &m[5]);
    assert_int_equal(route_of(ix, c, topic)->count, 5);
    assert_int_equal(route_of(ix, c, (struct view){ slashes, LEN / 2 })->count, 5);
    for (size_t i = 0; i < ARRAY_LEN(m); i++)
        assert_true(topic_index_remove(ix, &m[i]));
    assert_int_equal(route_of(ix, c, topic)->count, 0);
    match_cache_free(c);
    topic_index_free(ix);
    free(slashes);
    free(plusses);
}

static void test_routes_that_nobody_asks_for_leave_the_cache(void **state)
{
    enum { TOPICS = 1000, ROUND = 64 };
    struct topic_index *ix = topic_index_new(1);
    struct match_cache *c = match_cache_new(12);
    struct topic_member m = { 0 };
    size_t              before, full, left;

    (void)state;
    (void)topic_index_add(ix, VIEW("#"), 0, &m);
    (void)route_of(ix, c, VIEW("asked/for"));
    before = allocated();
    for (unsigned i = 0; i < 2 * TOPICS; i++) {    /* the second time they are kept */
        char topic[16];

        (void)route_of(ix, c, (struct view){ topic, (size_t)snprintf(topic, sizeof(topic), "some/%u", i / 2) });
    }
    full = allocated() - before;
    for (unsigned tick = 0; tick < ROUND; tick++) {
        assert_int_equal(route_of(ix, c, VIEW("asked/for"))->count, 1);
        match_cache_tick(c);
    }
    left = allocated() - before;
    assert_true(full == 0 || left < full / 10);    /* a sanitizer's heap says nothing */
    assert_int_equal(route_of(ix, c, VIEW("some/1"))->count, 1);
    assert_true(topic_index_remove(ix, &m));
    match_cache_free(c);
    topic_index_free(ix);
}

/* 12 levels, each literal or '+': 2^12 filters, all of which match, and nothing else is looked at. */
static void test_a_thicket_of_plusses_gives_each_filter_once(void **state)
{
    enum { LEVELS = 12, N = 1 << LEVELS };
    struct topic_index       *ix = topic_index_new(1);
    struct match_cache       *c = match_cache_new(4);
    struct topic_member      *m = mem_zalloc(N * sizeof(*m));
    const struct topic_route *r;

    (void)state;
    for (unsigned i = 0; i < N; i++) {
        char filter[2 * LEVELS];

        for (unsigned k = 0; k < LEVELS; k++) {
            filter[2 * k] = i >> k & 1 ? '+' : 'x';
            if (k)
                filter[2 * k - 1] = '/';
        }
        assert_true(topic_index_add(ix, (struct view){ filter, 2 * LEVELS - 1 }, 0, &m[i]));
    }
    r = route_of(ix, c, VIEW("x/x/x/x/x/x/x/x/x/x/x/x"));
    assert_int_equal(r->count, N);
    r = route_of(ix, c, VIEW("x/x/x/x/x/x/x/x/x/x/x/y"));
    assert_int_equal(r->count, N / 2);
    for (unsigned i = 0; i < N; i++)
        assert_true(topic_index_remove(ix, &m[i]));
    match_cache_free(c);
    topic_index_free(ix);
    free(m);
}

/* ---- cache ---- */

static void test_a_cached_route_ends_with_its_entries_and_begins_with_new_ones(void **state)
{
    struct topic_index *ix = topic_index_new(2);
    struct match_cache *c = match_cache_new(6);
    struct topic_member m[4] = { 0 };
    struct view         t = VIEW("renata/site3/area4");

    (void)state;
    assert_int_equal(route_of(ix, c, t)->count, 0);
    (void)topic_index_add(ix, t, 0, &m[0]);
    assert_int_equal(route_of(ix, c, t)->count, 1);
    (void)topic_index_add(ix, VIEW("renata/site3/#"), 0, &m[1]);
    assert_int_equal(route_of(ix, c, t)->count, 2);
    (void)topic_index_add(ix, VIEW("renata/+/area4"), 1, &m[2]);
    assert_int_equal(route_of(ix, c, t)->count, 3);
    (void)topic_index_add(ix, VIEW("renata/+/area4"), 0, &m[3]);    /* no new entry, but seen all the same */
    assert_int_equal(route_of(ix, c, t)->count, 3);
    assert_int_equal(filter_entry_slots(m[2].entry), 3);
    for (size_t i = 0; i < ARRAY_LEN(m); i++) {
        (void)topic_index_remove(ix, &m[i]);
        qsbr_quiescent();    /* frees the entry, so ASan would see a stale route */
        for (uint32_t k = 0; k < route_of(ix, c, t)->count; k++)
            assert_true(filter_entry_slots(route_of(ix, c, t)->entries[k]) != 0);
    }
    assert_int_equal(route_of(ix, c, t)->count, 0);

    /* Another index in the same memory. */
    (void)topic_index_add(ix, t, 0, &m[0]);
    assert_int_equal(route_of(ix, c, t)->count, 1);
    (void)topic_index_remove(ix, &m[0]);
    topic_index_free(ix);
    qsbr_quiescent();
    ix = topic_index_new(2);
    assert_int_equal(route_of(ix, c, t)->count, 0);
    match_cache_free(c);
    topic_index_free(ix);
}

/* `arg` stands in the place of every member from now on. */
static struct topic_member *take_place(struct topic_member *m, bool alone, void *arg)
{
    (void)m, (void)alone;
    return arg;
}

static struct topic_member *take_place_if_alone(struct topic_member *m, bool alone, void *arg)
{
    (void)m;
    return alone ? arg : NULL;
}

static void test_who_is_left_alone_gets_an_entry_like_the_first(void **state)
{
    struct topic_index  *ix = topic_index_new(2);
    struct match_cache  *c = match_cache_new(6);
    struct topic_member  client = { 0 }, log = { 0 };
    struct view          t = VIEW("renata/site3/area4");
    struct filter_entry *shared_entry;
    uint32_t             count;
    (void)state;

    (void)topic_index_add(ix, t, 1, &client);
    (void)topic_index_add(ix, t, TOPIC_SLOT_GLOBAL, &log);
    shared_entry = log.entry;
    topic_index_exchange(ix, t, take_place_if_alone, &log);
    assert_ptr_equal(log.entry, shared_entry);    /* somebody is there */
    assert_int_equal(route_of(ix, c, t)->count, 1);
    assert_false(topic_index_remove(ix, &client));
    topic_index_exchange(ix, t, take_place_if_alone, &log);
    assert_ptr_not_equal(log.entry, shared_entry);
    qsbr_quiescent();    /* frees the old one, so ASan would see a stale route */
    assert_int_equal(route_of(ix, c, t)->count, 1);
    assert_int_equal(filter_entry_slots(route_of(ix, c, t)->entries[0]), (uint64_t)1 << TOPIC_SLOT_GLOBAL);
    assert_ptr_equal(filter_entry_members(log.entry, TOPIC_SLOT_GLOBAL, &count)[0], &log);
    assert_int_equal(count, 1);
    assert_false(topic_index_add(ix, t, 0, &client));    /* the client is back */
    assert_ptr_equal(client.entry, log.entry);
    assert_false(topic_index_remove(ix, &log));
    assert_true(topic_index_remove(ix, &client));
    match_cache_free(c);
    topic_index_free(ix);
    qsbr_quiescent();
}

static const struct topic_member *global_of(struct topic_index *ix, struct match_cache *c, const char *topic,
                                            uint32_t at)
{
    const struct topic_route *r = route_of(ix, c, view_of(topic));
    uint32_t                  count = 0;
    struct topic_member *const *members =
        r->count ? filter_entry_members(r->entries[0], TOPIC_SLOT_GLOBAL, &count) : NULL;

    return at < count ? members[at] : NULL;
}

static void test_filters_have_a_member_in_common_while_it_is_alone(void **state)
{
    struct topic_index *ix = topic_index_new(2);
    struct match_cache *c = match_cache_new(6);
    struct topic_member common = { ._slot = TOPIC_SLOT_COMMON }, a = { 0 }, b = { 0 }, own = { 0 }, client = { 0 };
    (void)state;

    (void)topic_index_add(ix, VIEW("dev/a"), TOPIC_SLOT_GLOBAL, &a);
    (void)topic_index_add(ix, VIEW("dev/b"), TOPIC_SLOT_GLOBAL, &b);
    assert_ptr_equal(global_of(ix, c, "dev/a", 0), &a);
    topic_index_exchange(ix, VIEW("dev/a"), take_place_if_alone, &common);
    topic_index_exchange(ix, VIEW("dev/b"), take_place_if_alone, &common);
    topic_index_exchange(ix, VIEW("dev/c"), take_place, &common);    /* there is none */
    assert_ptr_equal(global_of(ix, c, "dev/a", 0), &common);    /* not the cached one */
    assert_ptr_equal(global_of(ix, c, "dev/b", 0), &common);
    assert_int_equal(topic_index_filters(ix), 2);

    assert_false(topic_index_add(ix, VIEW("dev/a"), 1, &client));
    assert_false(topic_index_add(ix, VIEW("dev/a"), TOPIC_SLOT_GLOBAL, &a));
    topic_index_exchange(ix, VIEW("dev/a"), take_place, &own);
    assert_ptr_equal(global_of(ix, c, "dev/a", 0), &own);
    assert_ptr_equal(global_of(ix, c, "dev/a", 1), &a);
    assert_ptr_equal(own.entry, client.entry);
    assert_false(topic_index_remove(ix, &own));
    assert_ptr_equal(global_of(ix, c, "dev/a", 0), &a);
    assert_false(topic_index_remove(ix, &a));
    assert_true(topic_index_remove(ix, &client));

    topic_index_exchange(ix, VIEW("dev/b"), take_place, &b);
    assert_true(topic_index_remove(ix, &b));
    match_cache_free(c);
    topic_index_free(ix);
    qsbr_quiescent();
}

/* ---- memory ---- */

static struct view plant_filter(char *buf, size_t size, unsigned i)
{
    int n;

    switch (i % 10) {
    case 8:
        n = snprintf(buf, size, "renata/site%u/+/line%u/meter/id%06u/temp", i % 7, i % 13, i);
        break;
    case 9:
        n = snprintf(buf, size, "renata/site%u/area%u/line%u/meter/id%06u/#", i % 7, i % 5, i % 13, i);
        break;
    default:
        n = snprintf(buf, size, "renata/site%u/area%u/line%u/meter/id%06u/temp", i % 7, i % 5, i % 13, i);
        break;
    }
    return (struct view){ buf, (size_t)n };
}

static void test_a_filter_costs_at_most_110_bytes_with_its_string(void **state)
{
    enum { N = 200000 };
    struct topic_index  *ix;
    struct topic_member *m = mem_zalloc(N * sizeof(*m));
    size_t               before = allocated();
    size_t               per_filter;
    char                 buf[64];

    (void)state;
    ix = topic_index_new(WORKERS);
    for (unsigned i = 0; i < N; i++) {
        assert_true(topic_index_add(ix, plant_filter(buf, sizeof(buf), i), i % 2, &m[i]));
        if (i % 1000 == 0)
            qsbr_quiescent();
    }
    qsbr_quiescent();
    per_filter = (allocated() - before + in_pages) / N;
    if (allocated() > before) {    /* a sanitizer's allocator does not tell */
        print_message("%zu bytes per filter\n", per_filter);
        assert_in_range(per_filter, 40, 110);
    }
    for (unsigned i = 0; i < N; i++)
        assert_true(topic_index_remove(ix, &m[i]));
    topic_index_free(ix);
    qsbr_quiescent();
    if (allocated() > before)
        assert_true(allocated() - before < (size_t)64 * KIB);    /* what malloc keeps at hand counts, too */
    free(m);
}

/* Outgrown tables that went back to the heap would stay resident for a while, and be more than the tables in use. */
static void test_large_tables_have_pages_of_their_own_and_give_them_back(void **state)
{
    enum { N = 4000, SLOT_BYTES = 16 };
    struct topic_index  *ix = topic_index_new(1);
    struct topic_member *m = mem_zalloc(N * sizeof(*m));
    char                 buf[64];

    (void)state;
    for (unsigned i = 0, added = 0; added < N; i++) {
        struct view filter = { buf, (size_t)snprintf(buf, sizeof(buf), "f/%u", i) };

        if (hash_view(filter) >> 56 == 0)    /* all in one shard, as if there were a million */
            assert_true(topic_index_add(ix, filter, 0, &m[added++]));
    }
    qsbr_barrier();
    assert_in_range(in_pages, N * SLOT_BYTES, N * SLOT_BYTES * 5 / 3);
    for (unsigned i = 0; i < N; i++)
        assert_true(topic_index_remove(ix, &m[i]));
    qsbr_barrier();
    assert_int_equal(in_pages, 0);
    topic_index_free(ix);
    free(m);
}

/* A million retained messages each have a topic of their own: the cache is for those that come again. */
static void test_topics_that_come_once_take_no_memory(void **state)
{
    enum { N = 4000 };
    struct topic_index *ix = topic_index_new(1);
    struct match_cache *c = match_cache_new(12);
    char                buf[64];
    size_t              before, once;

    (void)state;
    (void)route_of(ix, c, VIEW("the first"));
    before = allocated();
    for (unsigned i = 0; i < N; i++)
        assert_int_equal(route_of(ix, c, plant_filter(buf, sizeof(buf), i * 10))->count, 0);
    once = allocated();
    assert_true(once - before < 4 * KIB);    /* a sanitizer's allocator says 0 */
    for (unsigned i = 0; i < N; i++)
        assert_int_equal(route_of(ix, c, plant_filter(buf, sizeof(buf), i * 10))->count, 0);
    if (allocated() > once)
        assert_true(allocated() - once > 100 * KIB);
    match_cache_free(c);
    topic_index_free(ix);
}

/* ---- threads ---- */

#define T_MEMBERS 64
#define T_TURNS   6000

static struct topic_index *shared;
static atomic_bool         stop;
static atomic_uint         failures;

static struct view thread_filter(char *buf, size_t size, unsigned i)
{
    static const char *const form[] = { "p/%u/x/t", "p/+/x/t%u", "p/%u/#", "+/%u/x/+" };
    int                      n = snprintf(buf, size, form[i % 4], i / 4 % 8);

    return (struct view){ buf, (size_t)n };
}

/* Adds and removes in its own slot and in GLOBAL, on filters the others use as well. */
static void *writer_run(void *arg)
{
    unsigned             slot = (unsigned)(uintptr_t)arg;
    unsigned             seed = slot + 99;
    struct topic_member *own = mem_zalloc(T_MEMBERS * sizeof(*own));
    struct match_cache  *c = match_cache_new(5);
    char                 buf[32];

    qsbr_register();
    for (int turn = 0; turn < T_TURNS; turn++) {
        unsigned             i = (unsigned)rand_r(&seed) % T_MEMBERS;
        struct topic_member *m = &own[i];

        if (m->entry) {
            (void)topic_index_remove(shared, m);
        } else {
            bool                      seen = false;
            const struct topic_route *r;

            (void)topic_index_add(shared, thread_filter(buf, sizeof(buf), i), slot, m);
            (void)snprintf(buf, sizeof(buf), i % 4 == 1 ? "p/z/x/t%u" : "p/%u/x/t", i / 4 % 8);
            r = route_of(shared, c, view_of(buf));    /* began after the add returned */
            for (uint32_t k = 0; k < r->count; k++) {
                uint32_t                    count;
                struct topic_member *const *members = filter_entry_members(r->entries[k], slot, &count);

                for (uint32_t j = 0; j < count; j++)
                    seen |= members[j] == m;
            }
            if (!seen)
                atomic_fetch_add(&failures, 1);
        }
        if (turn % 8 == 0)
            qsbr_quiescent();
    }
    for (unsigned i = 0; i < T_MEMBERS; i++)
        if (own[i].entry)
            (void)topic_index_remove(shared, &own[i]);
    qsbr_unregister();
    match_cache_free(c);
    free(own);
    return NULL;
}

struct global_member {
    struct topic_member member;
    unsigned            alive;
    struct qsbr_item    item;
};

static void global_free(struct qsbr_item *item)
{
    struct global_member *g = CONTAINER_OF(item, struct global_member, item);

    g->alive = 0;
    free(g);
}

static void *global_writer_run(void *arg)
{
    struct global_member *own[T_MEMBERS] = { NULL };
    unsigned              seed = 5;
    char                  buf[32];

    (void)arg;
    qsbr_register();
    for (int turn = 0; turn < T_TURNS; turn++) {
        unsigned i = (unsigned)rand_r(&seed) % T_MEMBERS;

        if (own[i]) {
            (void)topic_index_remove(shared, &own[i]->member);
            qsbr_defer(&own[i]->item, global_free);
            own[i] = NULL;
        } else {
            own[i] = mem_zalloc(sizeof(*own[i]));
            own[i]->alive = 1;
            (void)topic_index_add(shared, thread_filter(buf, sizeof(buf), i), TOPIC_SLOT_GLOBAL, &own[i]->member);
        }
        if (turn % 8 == 0)
            qsbr_quiescent();
    }
    for (unsigned i = 0; i < T_MEMBERS; i++) {
        if (own[i]) {
            (void)topic_index_remove(shared, &own[i]->member);
            qsbr_defer(&own[i]->item, global_free);
        }
    }
    qsbr_unregister();
    return NULL;
}

static bool each_entry(const struct filter_entry *e, void *arg)
{
    ++*(size_t *)arg;
    return filter_entry_filter(e).len > 0;
}

static void *reader_run(void *arg)
{
    unsigned            seed = (unsigned)(uintptr_t)arg;
    struct match_cache *c = match_cache_new(seed % 2 ? 4 : 0);
    char                buf[32];

    qsbr_register();
    while (!atomic_load(&stop)) {
        const struct topic_route *r;
        bool                      stable = false;

        (void)snprintf(buf, sizeof(buf), "p/%u/x/t", (unsigned)rand_r(&seed) % 8);
        r = route_of(shared, c, view_of(buf));
        for (uint32_t k = 0; k < r->count; k++) {
            uint32_t                    count = 0;
            struct topic_member *const *members = filter_entry_members(r->entries[k], TOPIC_SLOT_GLOBAL, &count);

            for (uint32_t j = 0; j < count; j++)
                if (CONTAINER_OF(members[j], struct global_member, member)->alive != 1)
                    atomic_fetch_add(&failures, 1);
            stable |= view_eq(filter_entry_filter(r->entries[k]), VIEW("p/+/x/t"));
            (void)filter_entry_slots(r->entries[k]);
        }
        if (!stable)
            atomic_fetch_add(&failures, 1);
        if (rand_r(&seed) % 16 == 0) {
            size_t n = 0;

            topic_index_each(shared, each_entry, &n);
        }
        if (rand_r(&seed) % 4 == 0)
            qsbr_quiescent();
    }
    qsbr_unregister();
    match_cache_free(c);
    return NULL;
}

static void test_writers_and_readers_at_once(void **state)
{
    struct topic_member stable = { 0 };
    pthread_t           writers[3];
    pthread_t           readers[2];

    (void)state;
    atomic_store(&stop, false);
    atomic_store(&failures, 0);
    shared = topic_index_new(3);
    (void)topic_index_add(shared, VIEW("p/+/x/t"), 2, &stable);
    for (size_t i = 0; i < 2; i++) {
        assert_int_equal(pthread_create(&writers[i], NULL, writer_run, (void *)(uintptr_t)i), 0);
        assert_int_equal(pthread_create(&readers[i], NULL, reader_run, (void *)(uintptr_t)i), 0);
    }
    assert_int_equal(pthread_create(&writers[2], NULL, global_writer_run, NULL), 0);
    qsbr_offline();    /* as any thread that waits */
    for (size_t i = 0; i < 3; i++)
        assert_int_equal(pthread_join(writers[i], NULL), 0);
    atomic_store(&stop, true);
    for (size_t i = 0; i < 2; i++)
        assert_int_equal(pthread_join(readers[i], NULL), 0);
    qsbr_online();
    assert_int_equal(atomic_load(&failures), 0);
    assert_int_equal(topic_index_filters(shared), 1);
    assert_true(topic_index_remove(shared, &stable));
    topic_index_free(shared);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_examples_of_4_7),
        cmocka_unit_test(test_matches_what_the_model_matches),
        cmocka_unit_test(test_a_cached_route_ends_with_its_entries_and_begins_with_new_ones),
        cmocka_unit_test(test_a_hundred_thousand_members_of_one_filter_come_and_go),
        cmocka_unit_test(test_the_longest_topics_and_filters_match),
        cmocka_unit_test(test_routes_that_nobody_asks_for_leave_the_cache),
        cmocka_unit_test(test_a_thicket_of_plusses_gives_each_filter_once),
        cmocka_unit_test(test_who_is_left_alone_gets_an_entry_like_the_first),
        cmocka_unit_test(test_filters_have_a_member_in_common_while_it_is_alone),
        cmocka_unit_test(test_a_filter_costs_at_most_110_bytes_with_its_string),
        cmocka_unit_test(test_large_tables_have_pages_of_their_own_and_give_them_back),
        cmocka_unit_test(test_topics_that_come_once_take_no_memory),
        cmocka_unit_test(test_writers_and_readers_at_once),
    };

    return cmocka_run_group_tests(tests, setup, teardown);
}
