/*
 * test_topic.c - topic names, filters and matching; against a model.
 *
 * The model splits both strings into arrays of levels and recurses over them as
 * section 4.7 is written. It is slow and has nothing to get wrong.
 */
#include "tests/unit/broker/lib/mqtt/wire.h"

#include <stdio.h>

#include "broker/lib/mqtt/topic.h"

/* ---- the model ---- */

enum { MODEL_LEVELS = 32 };

struct levels {
    struct view at[MODEL_LEVELS];
    size_t      n;
};

static struct levels split(struct view v)
{
    struct levels l = { .n = 1, .at[0] = { v.p, 0 } };

    for (size_t i = 0; i < v.len; i++) {
        if (v.p[i] == '/')
            l.at[l.n++] = (struct view){ v.p + i + 1, 0 };
        else
            l.at[l.n - 1].len++;
    }
    return l;
}

static bool model_from(const struct levels *f, size_t i, const struct levels *t, size_t j)
{
    if (i == f->n)
        return j == t->n;
    if (view_eq_str(f->at[i], "#"))
        return true;    /* any number of levels, none too */
    if (j == t->n)
        return false;
    if (!view_eq_str(f->at[i], "+") && !view_eq(f->at[i], t->at[j]))
        return false;
    return model_from(f, i + 1, t, j + 1);
}

static bool model_matches(struct view filter, struct view topic)
{
    struct levels f = split(filter);
    struct levels t = split(topic);

    if (topic.len && topic.p[0] == '$' && filter.len && (filter.p[0] == '+' || filter.p[0] == '#'))
        return false;
    return model_from(&f, 0, &t, 0);
}

static bool model_filter_valid(struct view filter)
{
    struct levels f = split(filter);

    if (filter.len == 0)
        return false;
    for (size_t i = 0; i < f.n; i++) {
        bool wild = view_find(f.at[i], '+') < f.at[i].len || view_find(f.at[i], '#') < f.at[i].len;

        if (wild && f.at[i].len != 1)
            return false;
        if (view_eq_str(f.at[i], "#") && i + 1 != f.n)
            return false;
    }
    return true;
}

/* Up to five levels out of a few words, so that matches are frequent. */
static struct view random_topic(uint64_t *rng, bool filter, char *out)
{
    static const char *const words[] = { "", "a", "b", "ab", "$s", "+", "+", "#" };
    size_t                   levels = 1 + random_up_to(rng, 4);
    size_t                   len = 0;

    for (size_t i = 0; i < levels; i++) {
        const char *word = words[random_up_to(rng, filter ? ARRAY_LEN(words) - 1 : 4)];

        if (i)
            out[len++] = '/';
        memcpy(out + len, word, strlen(word));
        len += strlen(word);
    }
    return (struct view){ out, len };
}

/* ---- matching ---- */

static void test_matching_follows_section_4_7(void **state)
{
    static const struct { const char *filter, *topic; bool matches; } cases[] = {
        { "a", "a", true },
        { "a", "b", false },
        { "a", "a/", false },
        { "a/", "a", false },
        { "a/b", "a/b", true },
        { "a/b", "a/bc", false },
        { "a/bc", "a/b", false },
        { "sport/tennis/player1/#", "sport/tennis/player1", true },             /* [MQTT-4.7.1-1] */
        { "sport/tennis/player1/#", "sport/tennis/player1/ranking", true },
        { "sport/tennis/player1/#", "sport/tennis/player1/score/wimbledon", true },
        { "sport/tennis/player1/#", "sport/tennis/player12", false },
        { "sport/#", "sport", true },
        { "sport/#", "sports", false },
        { "#", "a", true },
        { "#", "/", true },
        { "#", "a/b/c", true },
        { "sport/tennis/+", "sport/tennis/player1", true },                      /* [MQTT-4.7.1-2] */
        { "sport/tennis/+", "sport/tennis/player1/ranking", false },
        { "sport/+", "sport", false },
        { "sport/+", "sport/", true },
        { "+/+", "/finance", true },
        { "/+", "/finance", true },
        { "+", "/finance", false },
        { "+", "", true },
        { "+/#", "a", true },
        { "+/#", "/", true },
        { "a/+/b", "a//b", true },
        { "a/+/#", "a", false },
        { "/#", "", true },
        { "/#", "/", true },
        { "/#", "a", false },
        { "//", "//", true },
        { "//", "/", false },
        { "#", "$SYS/broker", false },                                           /* [MQTT-4.7.2-1] */
        { "+/broker", "$SYS/broker", false },
        { "+/#", "$SYS", false },
        { "$SYS/#", "$SYS/broker", true },
        { "$SYS/#", "$SYS", true },
        { "$SYS/+", "$SYS/broker", true },
        { "a/#", "a/$b", true },
        { "a/+", "a/$b", true },
        { "ACCOUNTS", "Accounts", false },                                       /* [MQTT-4.7.3-4] */
        { "\xe4\xb8\xad/+", "\xe4\xb8\xad/\xe6\x96\x87", true },
    };

    (void)state;
    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        struct view filter = exact(view_of(cases[i].filter));
        struct view topic = exact(view_of(cases[i].topic));

        if (topic_matches(filter, topic) != cases[i].matches)
            fail_msg("\"%s\" and \"%s\"", cases[i].filter, cases[i].topic);
        assert_int_equal(model_matches(filter, topic), cases[i].matches);
        exact_free(filter);
        exact_free(topic);
    }
}

static void test_random_matching_agrees_with_the_model(void **state)
{
    uint64_t rng = 42;
    char     f[64];
    char     t[64];
    size_t   matched = 0;

    (void)state;
    for (size_t i = 0; i < 300000; i++) {
        struct view filter = random_topic(&rng, true, f);
        struct view topic = random_topic(&rng, false, t);
        bool        expected;

        if (filter.len && topic_filter_valid(filter) != model_filter_valid(filter))
            fail_msg("validity of \"%.*s\"", VIEW_ARG(filter));
        if (!model_filter_valid(filter) || topic.len == 0)
            continue;
        expected = model_matches(filter, topic);
        if (topic_matches(filter, topic) != expected)
            fail_msg("\"%.*s\" and \"%.*s\"", VIEW_ARG(filter), VIEW_ARG(topic));
        matched += expected;
    }
    assert_true(matched > 5000);
}

/* ---- covering ---- */

static void test_covering(void **state)
{
    static const struct { const char *wide, *narrow; bool covers; } cases[] = {
        { "a", "a", true },
        { "a", "b", false },
        { "#", "a/b/c", true },
        { "#", "#", true },
        { "#", "+/+", true },
        { "#", "$SYS/#", false },
        { "+/#", "$SYS/#", false },
        { "$SYS/#", "$SYS/+/x", true },
        { "+", "#", false },
        { "+/#", "#", true },      /* both: every topic that does not begin with $ */
        { "+/+/#", "#", false },
        { "a/+/#", "a/#", false }, /* "a" itself */
        { "a/#", "a/+/#", true },
        { "a/#", "a", true },
        { "a", "a/#", false },
        { "+/b", "a/b", true },
        { "a/b", "+/b", false },
        { "a/+", "a/+", true },
        { "a/+", "a/#", false },
        { "a/+/c", "a/b/c", true },
        { "a/+/c", "a/+/+", false },
    };

    (void)state;
    for (size_t i = 0; i < ARRAY_LEN(cases); i++)
        if (topic_filter_covers(view_of(cases[i].wide), view_of(cases[i].narrow)) != cases[i].covers)
            fail_msg("\"%s\" and \"%s\"", cases[i].wide, cases[i].narrow);
}

/* Every topic up to four levels over these words; "z" stands for all words no filter names. */
static const char *const universe_words[] = { "", "a", "$s", "z" };

struct universe {
    char        text[512][16];
    struct view topics[512];
    size_t      n;
};

static void universe_add(struct universe *u, const char *prefix, unsigned depth)
{
    for (size_t i = 0; i < ARRAY_LEN(universe_words); i++) {
        char here[16];

        (void)snprintf(here, sizeof(here), "%s%s", prefix, universe_words[i]);
        if (here[0]) {
            assert_true(u->n < ARRAY_LEN(u->topics));
            (void)snprintf(u->text[u->n], sizeof(u->text[0]), "%s", here);
            u->topics[u->n] = view_of(u->text[u->n]);
            u->n++;
        }
        if (depth > 1) {
            char deeper[16];

            (void)snprintf(deeper, sizeof(deeper), "%.14s/", here);
            universe_add(u, deeper, depth - 1);
        }
    }
}

static void test_random_covering_agrees_with_trying_every_topic(void **state)
{
    static struct universe u;
    static const char *const words[] = { "", "a", "$s", "+", "+", "#" };
    uint64_t                 rng = 7;
    size_t                   covered = 0;

    (void)state;
    universe_add(&u, "", 4);
    for (size_t i = 0; i < 20000; i++) {
        char        text[2][32];
        struct view f[2];
        bool        expected = true;

        for (size_t k = 0; k < 2; k++) {
            size_t levels = 1 + random_up_to(&rng, 2);    /* one fewer than the topics: "#" has room to show itself */

            text[k][0] = '\0';
            for (size_t l = 0; l < levels; l++) {
                if (l)
                    strcat(text[k], "/");
                strcat(text[k], words[random_up_to(&rng, ARRAY_LEN(words) - 1)]);
            }
            f[k] = view_of(text[k]);
        }
        if (!model_filter_valid(f[0]) || !model_filter_valid(f[1]))
            continue;
        for (size_t t = 0; t < u.n; t++)
            if (model_matches(f[1], u.topics[t]) && !model_matches(f[0], u.topics[t]))
                expected = false;
        if (topic_filter_covers(f[0], f[1]) != expected)
            fail_msg("\"%s\" and \"%s\"", text[0], text[1]);
        covered += expected;
    }
    assert_true(covered > 500);
}

/* ---- structure ---- */

static void test_filters_are_parsed_with_their_prefix(void **state)
{
    static const struct {
        const char      *full;
        bool             valid;
        enum filter_kind kind;
        const char      *group;
        const char      *filter;
        bool             has_wildcard;
    } cases[] = {
        { "a/b", true, FILTER_PLAIN, "", "a/b", false },
        { "a/+", true, FILTER_PLAIN, "", "a/+", true },
        { "#", true, FILTER_PLAIN, "", "#", true },
        { "/", true, FILTER_PLAIN, "", "/", false },
        { "$SYS/#", true, FILTER_PLAIN, "", "$SYS/#", true },
        { "$share", true, FILTER_PLAIN, "", "$share", false },    /* only "$share/" is reserved */
        { "$shared/a", true, FILTER_PLAIN, "", "$shared/a", false },
        { "$share/g/t", true, FILTER_SHARED, "g", "t", false },
        { "$share/g/a/+/#", true, FILTER_SHARED, "g", "a/+/#", true },
        { "$share/g//", true, FILTER_SHARED, "g", "/", false },
        { "$share/g/$SYS/x", true, FILTER_SHARED, "g", "$SYS/x", false },
        { "$queue/a/#", true, FILTER_QUEUE, "$queue", "a/#", true },
        { "$exclusive/a/b", true, FILTER_EXCLUSIVE, "", "a/b", false },
        { "", false, 0, 0, 0, 0 },                   /* [MQTT-4.7.3-1] */
        { "a#", false, 0, 0, 0, 0 },                 /* [MQTT-4.7.1-1] */
        { "a/#/b", false, 0, 0, 0, 0 },
        { "#/", false, 0, 0, 0, 0 },
        { "##", false, 0, 0, 0, 0 },
        { "a+", false, 0, 0, 0, 0 },                 /* [MQTT-4.7.1-2] */
        { "+a", false, 0, 0, 0, 0 },
        { "a/b+/c", false, 0, 0, 0, 0 },
        { "++", false, 0, 0, 0, 0 },
        { "+#", false, 0, 0, 0, 0 },
        { "$share/", false, 0, 0, 0, 0 },            /* [MQTT-4.8.2-1] */
        { "$share//t", false, 0, 0, 0, 0 },
        { "$share/g", false, 0, 0, 0, 0 },           /* [MQTT-4.8.2-2] */
        { "$share/g/", false, 0, 0, 0, 0 },
        { "$share/g+/t", false, 0, 0, 0, 0 },
        { "$share/#/t", false, 0, 0, 0, 0 },
        { "$share/g/a#", false, 0, 0, 0, 0 },
        { "$share/g/$share/h/t", false, 0, 0, 0, 0 },
        { "$share/g/$queue/t", false, 0, 0, 0, 0 },
        { "$share/g/$exclusive/t", false, 0, 0, 0, 0 },
        { "$queue/", false, 0, 0, 0, 0 },
        { "$queue/$share/g/t", false, 0, 0, 0, 0 },
        { "$exclusive/", false, 0, 0, 0, 0 },
        { "$exclusive/$share/g/t", false, 0, 0, 0, 0 },
    };

    (void)state;
    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        struct view         full = exact(view_of(cases[i].full));
        struct topic_filter f = { .kind = (enum filter_kind)77 };

        if (topic_filter_parse(full, &f) != cases[i].valid)
            fail_msg("\"%s\"", cases[i].full);
        if (cases[i].valid) {
            assert_int_equal(f.kind, cases[i].kind);
            assert_view_equal(f.full, full);
            assert_view_equal(f.group, view_of(cases[i].group));
            assert_view_equal(f.filter, view_of(cases[i].filter));
            assert_int_equal(f.has_wildcard, cases[i].has_wildcard);
        } else {
            assert_int_equal(f.kind, 77);    /* untouched */
        }
        exact_free(full);
    }
}

static void test_a_filter_has_no_nul_and_no_more_than_65535_bytes(void **state)
{
    static char         long_topic[65536];
    struct topic_filter f;

    (void)state;
    memset(long_topic, 'a', sizeof(long_topic));
    assert_true(topic_filter_parse((struct view){ long_topic, 65535 }, &f));
    assert_true(topic_name_valid((struct view){ long_topic, 65535 }));
    assert_false(topic_filter_parse((struct view){ long_topic, 65536 }, &f));    /* [MQTT-4.7.3-3] */
    assert_false(topic_name_valid((struct view){ long_topic, 65536 }));
    assert_false(topic_filter_parse(VIEW("a\0b"), &f));                          /* [MQTT-4.7.3-2] */
    assert_false(topic_filter_parse(VIEW("$share/g\0/b"), &f));
    assert_false(topic_name_valid(VIEW("a\0b")));
}

static void test_a_name_has_no_wildcards(void **state)
{
    (void)state;
    assert_true(topic_name_valid(VIEW("a")));
    assert_true(topic_name_valid(VIEW("/")));
    assert_true(topic_name_valid(VIEW("$SYS/x")));
    assert_false(topic_name_valid(VIEW("")));
    assert_false(topic_name_valid(VIEW("a/+")));
    assert_false(topic_name_valid(VIEW("a/#")));
    assert_false(topic_name_valid(VIEW("a+b")));
    assert_true(topic_has_wildcard(VIEW("+")));
    assert_true(topic_has_wildcard(VIEW("a/#")));
    assert_false(topic_has_wildcard(VIEW("a/b")));
    assert_false(topic_has_wildcard(VIEW("")));
}

static void test_levels_are_counted_and_walked(void **state)
{
    uint64_t rng = 3;

    (void)state;
    assert_int_equal(topic_levels(VIEW("a/b")), 2);
    assert_int_equal(topic_levels(VIEW("/")), 2);
    assert_int_equal(topic_levels(VIEW("")), 1);
    for (size_t i = 0; i < 20000; i++) {
        static const char bytes[] = { '/', '/', 'a', '.', '0', '\xaf', '\x2e', '\xff' };
        char              text[40];
        struct view       v = { text, random_up_to(&rng, sizeof(text) - 1) };
        struct view       rest = v;
        struct view       level;
        size_t            n = 0;
        size_t            len = 0;

        for (size_t k = 0; k < v.len; k++)
            text[k] = bytes[random_up_to(&rng, sizeof(bytes) - 1)];
        while (topic_next_level(&rest, &level)) {
            assert_true(view_find(level, '/') == level.len);
            len += level.len + (n > 0);
            n++;
        }
        assert_null(rest.p);
        assert_int_equal(len, v.len);
        assert_int_equal(topic_levels(v), n);
    }
}

static void test_walking_gives_empty_levels_too(void **state)
{
    struct view rest = VIEW("a//b/");
    struct view level;

    (void)state;
    assert_true(topic_next_level(&rest, &level));
    assert_view_equal(level, VIEW("a"));
    assert_true(topic_next_level(&rest, &level));
    assert_view_equal(level, VIEW(""));
    assert_true(topic_next_level(&rest, &level));
    assert_view_equal(level, VIEW("b"));
    assert_true(topic_next_level(&rest, &level));
    assert_view_equal(level, VIEW(""));
    assert_false(topic_next_level(&rest, &level));
    assert_false(topic_next_level(&rest, &level));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_matching_follows_section_4_7),
        cmocka_unit_test(test_random_matching_agrees_with_the_model),
        cmocka_unit_test(test_covering),
        cmocka_unit_test(test_random_covering_agrees_with_trying_every_topic),
        cmocka_unit_test(test_filters_are_parsed_with_their_prefix),
        cmocka_unit_test(test_a_filter_has_no_nul_and_no_more_than_65535_bytes),
        cmocka_unit_test(test_a_name_has_no_wildcards),
        cmocka_unit_test(test_levels_are_counted_and_walked),
        cmocka_unit_test(test_walking_gives_empty_levels_too),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
