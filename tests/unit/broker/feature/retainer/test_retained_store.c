/* test_retained_store.c - the retained store against an array of topics and the matching of model.h. */
#include <pthread.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

#include <cmocka.h>

#include "broker/feature/retainer/retained_store.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/mqtt/message.h"
#include "broker/lib/mqtt/topic.h"
#include "tests/unit/heap.h"
#include "tests/unit/model.h"

static struct message *new_message(struct view topic, struct view payload)
{
    return message_new(&(struct message_parts){ .topic = topic, .payload = payload, .flags = MESSAGE_RETAIN });
}

/* Puts a message of this topic; the store's is the only reference. */
static bool store(struct retained_store *rs, struct view topic, struct view payload)
{
    struct message *m = new_message(topic, payload);
    bool            fresh = retained_put(rs, m);

    message_unref(m);
    return fresh;
}

/* ---- the model ---- */

#define MODEL_MAX 300

struct model {
    char   topics[MODEL_MAX][MODEL_TOPIC_SIZE];
    size_t bytes[MODEL_MAX];
    size_t n;
};

static size_t model_find(const struct model *m, const char *topic)
{
    size_t i = 0;

    while (i < m->n && strcmp(m->topics[i], topic) != 0)
        i++;
    return i;
}

static size_t model_bytes(const struct model *m)
{
    size_t sum = 0;

    for (size_t i = 0; i < m->n; i++)
        sum += m->bytes[i];
    return sum;
}

static void model_put(struct retained_store *rs, struct model *model)
{
    char        topic[MODEL_TOPIC_SIZE];
    char        payload[32];
    size_t      i;
    struct view p = { memset(payload, 'x', sizeof(payload)), rnd(sizeof(payload)) };

    random_topic(topic);
    i = model_find(model, topic);
    assert_int_equal(store(rs, view_of(topic), p), i == model->n);
    if (i == model->n)
        strcpy(model->topics[model->n++], topic);
    model->bytes[i] = sizeof(struct message) + MESSAGE_HEAD_ROOM + 2 + strlen(topic) + p.len;
}

static void model_remove(struct retained_store *rs, struct model *model)
{
    size_t i = rnd((uint32_t)model->n);

    assert_true(retained_remove(rs, view_of(model->topics[i])));
    assert_false(retained_remove(rs, view_of(model->topics[i])));
    model->n--;
    memmove(model->topics[i], model->topics[model->n], sizeof(model->topics[0]));
    model->bytes[i] = model->bytes[model->n];
}

static void check_get(struct retained_store *rs, const struct model *model)
{
    char            topic[MODEL_TOPIC_SIZE];
    struct message *m;

    random_topic(topic);
    m = retained_get(rs, view_of(topic));
    assert_int_equal(m != NULL, model_find(model, topic) < model->n);
    if (m)
        assert_true(view_eq_str(message_topic(m), topic));
    message_unref(m);
}

/* Some passed over, the rest in portions: each of them once. */
static void check_portions(struct retained_store *rs, const struct model *model)
{
    bool     seen[MODEL_MAX] = { false };
    uint64_t at = 0;
    uint64_t skip = rnd((uint32_t)model->n + 3);
    size_t   expected = skip < model->n ? model->n - skip : 0;
    bool     done = false;

    while (!done) {
        struct message *out[8];
        size_t          n = retained_some(rs, &at, 1 + rnd(100), &skip, out, 1 + rnd(8), &done);

        for (size_t i = 0; i < n; i++) {
            char   topic[MODEL_TOPIC_SIZE] = { 0 };
            size_t k;

            memcpy(topic, message_topic(out[i]).p, message_topic(out[i]).len);
            k = model_find(model, topic);
            assert_true(k < model->n && !seen[k]);
            seen[k] = true;
            message_unref(out[i]);
        }
        expected -= n;
    }
    assert_int_equal(expected, 0);
}

static void check_filter(struct retained_store *rs, const struct model *model, const char *filter)
{
    struct retained_iter *it = retained_iter_new(rs, view_of(filter));
    bool                  seen[MODEL_MAX] = { false };
    bool                  done = false;
    unsigned              nodes = 1 + rnd(40);
    unsigned              room = 1 + rnd(7);

    while (!done) {
        struct message *out[8];
        size_t          n = retained_iter_next(it, nodes, out, room, &done);

        assert_in_range(n, 0, room);
        for (size_t i = 0; i < n; i++) {
            char   topic[MODEL_TOPIC_SIZE] = { 0 };
            size_t k;

            memcpy(topic, message_topic(out[i]).p, message_topic(out[i]).len);
            k = model_find(model, topic);
            assert_true(k < model->n && !seen[k]);
            seen[k] = true;
            message_unref(out[i]);
        }
    }
    retained_iter_free(it);
    for (size_t i = 0; i < model->n; i++)
        assert_int_equal(seen[i], model_match(filter, model->topics[i]));
}

/* Whatever their topics. */
static size_t count_all(struct retained_store *rs)
{
    struct retained_iter *it = retained_iter_new(rs, VIEW_NONE);
    size_t                count = 0;
    bool                  done = false;

    while (!done) {
        struct message *out[64];
        size_t          n = retained_iter_next(it, 100, out, ARRAY_LEN(out), &done);

        count += n;
        while (n)
            message_unref(out[--n]);
    }
    retained_iter_free(it);
    return count;
}

static void run_against_model(uint32_t seed)
{
    struct retained_store *rs = retained_store_new();
    struct model           model = { .n = 0 };
    size_t                 most = 1 + seed % MODEL_MAX;
    char                   filter[MODEL_TOPIC_SIZE];

    rnd_state = seed;
    hash_seed = seed * 0x9e3779b97f4a7c15u | 1u;
    for (int turn = 0; turn < 1000; turn++) {
        if (rnd(5) < 3 && model.n < most)
            model_put(rs, &model);
        else if (model.n)
            model_remove(rs, &model);
        check_get(rs, &model);
        check_portions(rs, &model);
        random_filter(filter);
        check_filter(rs, &model, filter);
        assert_int_equal(retained_count(rs), model.n);
        assert_int_equal(retained_bytes(rs), model_bytes(&model));
        if (turn % 50 == 0)
            assert_int_equal(count_all(rs), model.n);
    }
    if (seed % 2)
        while (model.n)
            model_remove(rs, &model);
    check_filter(rs, &model, "#");
    retained_store_free(rs);
}

static void test_finds_what_the_model_finds(void **state)
{
    (void)state;
    for (uint32_t seed = 1; seed <= MODEL_SEEDS(25); seed++)
        run_against_model(seed * 7919u);
}

/* ---- single rules ---- */

static void test_a_message_given_out_has_its_own_reference(void **state)
{
    struct retained_store *rs = retained_store_new();
    struct message        *m = new_message(VIEW("a/b"), VIEW("1"));
    struct message        *got;

    (void)state;
    assert_true(retained_put(rs, m));
    got = retained_get(rs, VIEW("a/b"));
    assert_ptr_equal(got, m);
    assert_int_equal(atomic_load(&m->refs), 3);
    assert_false(store(rs, VIEW("a/b"), VIEW("2")));
    assert_int_equal(atomic_load(&m->refs), 2);
    assert_false(retained_remove_message(rs, m));    /* another has taken its place */
    assert_int_equal(retained_count(rs), 1);
    message_unref(m);
    message_unref(got);
    got = retained_get(rs, VIEW("a/b"));
    assert_true(retained_remove_message(rs, got));
    assert_int_equal(atomic_load(&got->refs), 1);
    message_unref(got);
    assert_null(retained_get(rs, VIEW("a/b")));
    assert_int_equal(retained_bytes(rs), 0);
    retained_store_free(rs);
}

static void test_dollar_topics_are_for_those_who_name_them(void **state)
{
    static const struct { const char *filter; size_t found; } cases[] = {
        { "#", 1 }, { "+/#", 1 }, { "+/b", 1 }, { "$SYS/#", 2 }, { "$SYS/+", 1 }, { "$SYS/b/#", 2 }, { "$SYS/b", 1 },
    };
    struct retained_store *rs = retained_store_new();

    (void)state;
    (void)store(rs, VIEW("$SYS/b"), VIEW("x"));
    (void)store(rs, VIEW("$SYS/b/c"), VIEW("x"));
    (void)store(rs, VIEW("a/b"), VIEW("x"));
    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        struct retained_iter *it = retained_iter_new(rs, view_of(cases[i].filter));
        struct message       *out[8];
        bool                  done;
        size_t                n = retained_iter_next(it, 1000, out, ARRAY_LEN(out), &done);

        assert_true(done);
        assert_int_equal(n, cases[i].found);
        while (n)
            message_unref(out[--n]);
        retained_iter_free(it);
    }
    assert_int_equal(count_all(rs), 3);
    retained_store_free(rs);
}

static void test_the_longest_topic_is_stored_and_found(void **state)
{
    struct retained_store *rs = retained_store_new();
    char                  *slashes = mem_alloc(TOPIC_MAX_BYTES);
    struct view            topic = { memset(slashes, '/', TOPIC_MAX_BYTES), TOPIC_MAX_BYTES };
    struct retained_iter  *it;
    struct message        *out[4];
    bool                   done = false;
    size_t                 n = 0;

    (void)state;
    assert_true(store(rs, topic, VIEW("x")));
    assert_true(store(rs, (struct view){ slashes, 40000 }, VIEW("x")));
    it = retained_iter_new(rs, VIEW("+/#"));
    while (!done)
        n += retained_iter_next(it, 2000, out + n, ARRAY_LEN(out) - n, &done);
    assert_int_equal(n, 2);
    while (n)
        message_unref(out[--n]);
    retained_iter_free(it);
    assert_true(retained_remove(rs, topic));
    assert_true(retained_remove(rs, (struct view){ slashes, 40000 }));
    retained_store_free(rs);
    free(slashes);
}

/* A message waits at the first level where it is alone; others then come by at every depth, and go. */
static void test_a_message_that_waits_is_found_wherever_it_is(void **state)
{
    static const char *const topics[] = { "a/b/c/d/e", "a/b/c/d/x", "a/b", "a/b/c/d/e/f/g", "a", "a/b/c", "a/b/c/y" };
    static const char *const filters[] = { "a/b/c/d/e", "+/+/+/+/+", "a/#", "a/b/c/d/e/#", "a/b/c/+/e", "#" };
    struct retained_store   *rs = retained_store_new();
    struct model             model = { .n = 0 };

    (void)state;
    for (size_t i = 0; i < 2 * ARRAY_LEN(topics); i++) {
        const char *topic = topics[i % ARRAY_LEN(topics)];

        if (i < ARRAY_LEN(topics)) {
            assert_true(store(rs, view_of(topic), VIEW("x")));
            strcpy(model.topics[model.n++], topic);
        } else {
            assert_true(retained_remove(rs, view_of(topic)));
            model.n--;
            memmove(model.topics[0], model.topics[1], model.n * sizeof(model.topics[0]));
        }
        for (size_t k = 0; k < ARRAY_LEN(filters); k++)
            check_filter(rs, &model, filters[k]);
        for (size_t k = 0; k < model.n; k++) {
            struct message *m = retained_get(rs, view_of(model.topics[k]));

            assert_true(m && view_eq_str(message_topic(m), model.topics[k]));
            message_unref(m);
        }
    }
    retained_store_free(rs);
}

/* ---- iterators while the store changes ---- */

static struct view stable_topic(char *buf, size_t size, unsigned i)
{
    return (struct view){ buf, (size_t)snprintf(buf, size, "plant/l%u/m%u/s%u", i % 3, i % 11, i) };
}

static struct view changing_topic(char *buf, size_t size, unsigned i)
{
    static const char *const form[] = { "plant/l%u/m%u/c%u", "plant/l%u/m%u", "plant/l%u/x%u/c%u/deep/er" };
    int                      n = snprintf(buf, size, form[i % 3], i % 3, i % 11, i);

    return (struct view){ buf, (size_t)n };
}

#define STABLE 500

/* What is there from beginning to end is found once, whatever goes and comes around it. */
static void test_an_iterator_outlives_the_nodes_it_stands_on(void **state)
{
    static const char *const filters[] = { "#", "plant/#", "plant/+/+/+", "plant/l1/#", "+/+/m3/#" };
    struct retained_store   *rs = retained_store_new();
    char                     buf[64];

    (void)state;
    rnd_state = 42;
    for (unsigned i = 0; i < STABLE; i++)
        (void)store(rs, stable_topic(buf, sizeof(buf), i), VIEW("s"));
    for (unsigned round = 0; round < 60; round++) {
        struct view           filter = view_of(filters[round % ARRAY_LEN(filters)]);
        struct retained_iter *it = retained_iter_new(rs, filter);
        bool                  seen[STABLE] = { false };
        bool                  done = false;

        while (!done) {
            struct message *out[8];
            size_t          n = retained_iter_next(it, 1 + rnd(5), out, ARRAY_LEN(out), &done);

            for (size_t i = 0; i < n; i++) {
                struct view topic = message_topic(out[i]);
                size_t      s = view_find(topic, 's');

                assert_true(topic_matches(filter, topic));
                if (s < topic.len) {
                    unsigned id = (unsigned)strtoul(topic.p + s + 1, NULL, 10);

                    assert_false(seen[id]);
                    seen[id] = true;
                }
                message_unref(out[i]);
            }
            for (int k = 0; k < 8; k++) {
                struct view topic = changing_topic(buf, sizeof(buf), rnd(200));

                if (!retained_remove(rs, topic))
                    (void)store(rs, topic, VIEW("cc"));
            }
        }
        retained_iter_free(it);
        for (unsigned i = 0; i < STABLE; i++)
            assert_int_equal(seen[i], topic_matches(filter, stable_topic(buf, sizeof(buf), i)));
    }
    retained_store_free(rs);
}

/* All is removed in front of a waiting iterator. */
static void test_an_iterator_ends_when_everything_goes(void **state)
{
    struct retained_store *rs = retained_store_new();
    struct retained_iter  *it = retained_iter_new(rs, VIEW("#"));
    struct retained_iter  *other = retained_iter_new(rs, VIEW("a/b/#"));
    struct message        *m;
    bool                   done;
    char                   buf[64];

    (void)state;
    for (unsigned i = 0; i < 100; i++)
        (void)store(rs, (struct view){ buf, (size_t)snprintf(buf, sizeof(buf), "a/b/c/%u/%u", i % 7, i) }, VIEW("x"));
    (void)retained_iter_next(other, 3, &m, 1, &done);
    assert_false(done);
    for (int i = 0; i < 2; i++) {
        while (retained_iter_next(it, 1, &m, 1, &done) == 0) {}
        message_unref(m);
    }
    for (unsigned i = 0; i < 100; i++)
        assert_true(retained_remove(rs, (struct view){ buf, (size_t)snprintf(buf, sizeof(buf), "a/b/c/%u/%u", i % 7, i) }));
    assert_int_equal(retained_iter_next(other, 1, &m, 1, &done), 0);
    assert_true(done);
    while (!done)
        assert_int_equal(retained_iter_next(it, 1, &m, 1, &done), 0);
    retained_iter_free(it);
    retained_iter_free(other);
    assert_int_equal(retained_count(rs), 0);
    retained_store_free(rs);
}

/* ---- threads ---- */

static struct retained_store *shared;
static atomic_uint            failures;

static void *changer_run(void *arg)
{
    unsigned seed = (unsigned)(uintptr_t)arg;
    char     buf[64];

    for (int i = 0; i < 10000; i++) {
        struct view topic = changing_topic(buf, sizeof(buf), (unsigned)rand_r(&seed) % 100);

        if (rand_r(&seed) % 2)
            (void)store(shared, topic, VIEW("cc"));
        else
            (void)retained_remove(shared, topic);
    }
    return NULL;
}

static void *walker_run(void *arg)
{
    char buf[64];

    (void)arg;
    for (int round = 0; round < 30; round++) {
        struct retained_iter *it = retained_iter_new(shared, VIEW("plant/+/+/+"));
        unsigned              stable = 0;
        bool                  done = false;

        while (!done) {
            struct message *out[16];
            size_t          n = retained_iter_next(it, 20, out, ARRAY_LEN(out), &done);

            for (size_t i = 0; i < n; i++) {
                stable += view_eq_str(message_payload(out[i]), "s");
                message_unref(out[i]);
            }
        }
        retained_iter_free(it);
        message_unref(retained_get(shared, changing_topic(buf, sizeof(buf), (unsigned)round)));
        if (stable != STABLE)
            atomic_fetch_add(&failures, 1);
    }
    return NULL;
}

static void test_changes_and_walks_on_several_threads(void **state)
{
    pthread_t threads[4];
    char      buf[64];

    (void)state;
    atomic_store(&failures, 0);
    shared = retained_store_new();
    for (unsigned i = 0; i < STABLE; i++)
        (void)store(shared, stable_topic(buf, sizeof(buf), i), VIEW("s"));
    for (size_t i = 0; i < ARRAY_LEN(threads); i++)
        assert_int_equal(
            pthread_create(&threads[i], NULL, i % 2 ? walker_run : changer_run, (void *)(uintptr_t)(i + 1)), 0);
    for (size_t i = 0; i < ARRAY_LEN(threads); i++)
        assert_int_equal(pthread_join(threads[i], NULL), 0);
    assert_int_equal(atomic_load(&failures), 0);
    retained_store_free(shared);
}

/* ---- memory ---- */

/* Machines of twenty measured values each, and machines of one, which is alone in its branch. */
static struct view plant_topic(char *buf, size_t size, unsigned i, bool alone)
{
    unsigned id = alone ? i : i / 20;
    int      n;

    if (alone)
        n = snprintf(buf, size, "renata/site%u/area%u/line%u/meter/id%06u/temp", i % 7, i % 5, i % 13, i);
    else
        n = snprintf(buf, size, "renata/site%u/line%u/id%06u/value%u", id % 7, id % 13, id, i % 20);
    return (struct view){ buf, (size_t)n };
}

static void test_a_topic_costs_at_most_50_bytes_beside_its_message(void **state)
{
    enum { N = 200000 };
    struct message **messages = mem_alloc(N * sizeof(struct message *));

    (void)state;
    for (int alone = 0; alone < 2; alone++) {
        struct retained_store *rs;
        size_t                 before;
        size_t                 per_topic;
        char                   buf[64];

        for (unsigned i = 0; i < N; i++)
            messages[i] = new_message(plant_topic(buf, sizeof(buf), i, alone), VIEW("21.5"));
        before = allocated();
        rs = retained_store_new();
        for (unsigned i = 0; i < N; i++)
            assert_true(retained_put(rs, messages[i]));
        if (allocated() > before) {    /* a sanitizer's allocator does not tell */
            per_topic = (allocated() - before) / N;
            print_message("%zu bytes per topic\n", per_topic);
            assert_in_range(per_topic, 30, 50);
        }
        retained_store_free(rs);
        for (unsigned i = 0; i < N; i++)
            message_unref(messages[i]);
    }
    free(messages);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_finds_what_the_model_finds),
        cmocka_unit_test(test_a_message_given_out_has_its_own_reference),
        cmocka_unit_test(test_dollar_topics_are_for_those_who_name_them),
        cmocka_unit_test(test_the_longest_topic_is_stored_and_found),
        cmocka_unit_test(test_a_message_that_waits_is_found_wherever_it_is),
        cmocka_unit_test(test_an_iterator_outlives_the_nodes_it_stands_on),
        cmocka_unit_test(test_an_iterator_ends_when_everything_goes),
        cmocka_unit_test(test_changes_and_walks_on_several_threads),
        cmocka_unit_test(test_a_topic_costs_at_most_50_bytes_beside_its_message),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
