/* test_filter_match.c - a topic's filters, against the standard's words and a list. */
#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

#include <cmocka.h>

#include "broker/lib/base/mem.h"
#include "broker/lib/mqtt/topic.h"
#include "storage/shard/filters.h"
#include "tests/unit/model.h"

static struct filter *filter_new(uint64_t fid, uint8_t kind, struct view text)
{
    struct filter *f = mem_zalloc(sizeof(*f) + text.len);

    f->fid = fid;
    f->kind = kind;
    f->text_len = (uint16_t)text.len;
    memcpy(f->text, text.p, text.len);
    return f;
}

static void test_filters_match_as_the_standard_says(void **state)
{
    static const struct { uint8_t kind; const char *filter; const char *topic; bool matches; } cases[] = {
        { KIND_PLAIN, "a/b", "a/b", true },
        { KIND_PLAIN, "a/b", "a/bc", false },
        { KIND_PLAIN, "a/#", "a", true },
        { KIND_PLAIN, "a/#", "a/b/c", true },
        { KIND_PLAIN, "a/#", "ab", false },
        { KIND_PLAIN, "#", "a", true },
        { KIND_PLAIN, "#", "/", true },
        { KIND_PLAIN, "#", "$SYS/x", false },         /* [MQTT-4.7.2-1] */
        { KIND_PLAIN, "+/x", "$SYS/x", false },
        { KIND_PLAIN, "$SYS/#", "$SYS/x", true },
        { KIND_PLAIN, "+", "a", true },
        { KIND_PLAIN, "+", "a/b", false },
        { KIND_PLAIN, "+/+", "/a", true },
        { KIND_PLAIN, "/+", "/a", true },
        { KIND_PLAIN, "a/+/c", "a//c", true },
        { KIND_PLAIN, "a/+/c", "a/b/d", false },
        { KIND_PLAIN, "a/+", "a", false },
        { KIND_SHARED, "$share/g/a/+", "a/b", true },
        { KIND_SHARED, "$share/g/#", "$SYS/x", false },
        { KIND_SHARED, "$share/g/a", "$share/g/a", false },
        { KIND_QUEUE, "a/b", "a/b", false },          /* found by name alone */
    };
    (void)state;

    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        struct match_table    t = { 0 };
        struct filter        *f = filter_new(1, cases[i].kind, view_of(cases[i].filter));
        struct filter *const *found = NULL;

        match_add(&t, f);
        assert_int_equal(match_topic(&t, view_of(cases[i].topic), &found), cases[i].matches);
        assert_ptr_equal(match_find(&t, cases[i].kind, view_of(cases[i].filter)), f);
        assert_null(match_find(&t, cases[i].kind == KIND_PLAIN ? KIND_QUEUE : KIND_PLAIN, view_of(cases[i].filter)));
        match_remove(&t, f);
        assert_int_equal(t.used + t.exact.count, 0);
        assert_int_equal(match_topic(&t, view_of(cases[i].topic), &found), 0);
        free(f);
        match_fini(&t);
    }
}

enum { MODEL_FILTERS = 400 };

static struct filter *model[MODEL_FILTERS];
static size_t         model_count;

static bool is_there(uint8_t kind, const char *text)
{
    for (size_t i = 0; i < model_count; i++)
        if (model[i]->kind == kind && view_eq_str(filter_text(model[i]), text))
            return true;
    return false;
}

static void add_random(struct match_table *t, uint64_t fid)
{
    char    text[MODEL_TOPIC_SIZE + 16] = "";
    uint8_t kind = (uint8_t)(rnd(4) == 0 ? KIND_SHARED : KIND_PLAIN);

    if (kind == KIND_SHARED)
        (void)snprintf(text, sizeof(text), "$share/g%u/", rnd(3));
    random_filter(text + strlen(text));
    if (is_there(kind, text))
        return;
    model[model_count] = filter_new(fid, kind, view_of(text));
    match_add(t, model[model_count++]);
}

static void remove_random(struct match_table *t)
{
    size_t i = rnd((uint32_t)model_count);

    match_remove(t, model[i]);
    free(model[i]);
    model[i] = model[--model_count];
}

static void check_topic(struct match_table *t, const char *topic)
{
    struct filter *const *found = NULL;
    size_t                expected = 0;
    size_t                count;

    count = match_topic(t, view_of(topic), &found);
    for (size_t i = 0; i < model_count; i++) {
        char pattern[MODEL_TOPIC_SIZE];

        (void)snprintf(pattern, sizeof(pattern), "%.*s", VIEW_ARG(filter_pattern(model[i])));
        expected += model_match(pattern, topic);
    }
    assert_int_equal(count, expected);
    for (size_t i = 0; i < count; i++) {
        assert_true(topic_matches(filter_pattern(found[i]), view_of(topic)));
        assert_true(i == 0 || found[i - 1]->fid < found[i]->fid);    /* each once, in order */
    }
}

static void test_random_filters_match_like_a_list(void **state)
{
    struct match_table t = { 0 };
    (void)state;

    rnd_state = 17;
    for (uint64_t step = 1; step <= 20000; step++) {
        char topic[MODEL_TOPIC_SIZE];

        random_topic(topic);
        check_topic(&t, topic);
        check_topic(&t, topic);    /* from the cache, if several filters match */
        if (model_count == 0 || (model_count < MODEL_FILTERS && rnd(5) < 3))
            add_random(&t, step);
        else
            remove_random(&t);
        check_topic(&t, topic);
    }
    while (model_count > 0)
        remove_random(&t);
    assert_int_equal(t.used + t.exact.count, 0);
    match_fini(&t);
}

/* There is one for each session that is away. */
static void test_a_filter_without_wildcards_takes_ten_bytes(void **state)
{
    enum { COUNT = 5000 };
    struct match_table t = { 0 };
    char               text[32];
    (void)state;

    for (unsigned i = 0; i < COUNT; i++) {
        (void)snprintf(text, sizeof(text), "device/%u", i);
        match_add(&t, filter_new(i, KIND_PLAIN, view_of(text)));
    }
    assert_int_equal(t.capacity, 0);
    assert_in_range(t.exact.capacity * sizeof(t.exact.slots[0]) / COUNT, 8, 10);
    for (size_t i = 0; i < t.exact.capacity; i++)
        free(filter_table_at(&t.exact, i));
    match_fini(&t);
}

/* The slots in use bound what a topic probes. */
static void test_groups_with_one_pattern_share_a_slot(UNUSED void **state)
{
    enum { GROUPS = 300, PREFIXES = 3 };
    static const char *const patterns[] = { "a/+/c", "a/+/#", "a/b/c" };
    struct match_table       t = { 0 };
    struct filter           *groups[GROUPS];
    struct filter *const    *found = NULL;
    char                     text[32];

    for (unsigned i = 0; i < GROUPS; i++) {
        (void)snprintf(text, sizeof(text), "$share/g%u/%s", i, patterns[i % ARRAY_LEN(patterns)]);
        groups[i] = filter_new(i, KIND_SHARED, view_of(text));
        match_add(&t, groups[i]);
    }
    assert_int_equal(t.used + t.exact.count, PREFIXES + ARRAY_LEN(patterns));
    for (unsigned i = 0; i < GROUPS; i += 2)
        match_remove(&t, groups[i]);
    for (unsigned i = 0; i < GROUPS; i++)
        assert_ptr_equal(match_find(&t, KIND_SHARED, filter_text(groups[i])), i % 2 ? groups[i] : NULL);
    assert_int_equal(match_topic(&t, VIEW("a/b/c"), &found), GROUPS / 2);
    match_fini(&t);
    for (unsigned i = 0; i < GROUPS; i++)
        free(groups[i]);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_filters_match_as_the_standard_says),
        cmocka_unit_test(test_random_filters_match_like_a_list),
        cmocka_unit_test(test_a_filter_without_wildcards_takes_ten_bytes),
        cmocka_unit_test(test_groups_with_one_pattern_share_a_slot),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
