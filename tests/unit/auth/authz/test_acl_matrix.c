/*
 * test_acl_matrix.c - authorization against a dull decision that shares no code with it.
 *
 * Rules are drawn by a seeded generator from rows of who, action and topic, and
 * spread over sources. The dull decision looks at the rows, in order, and asks
 * the definition: a subscription is covered when every topic it reaches is the
 * rule's, of a small world in which all topics can be listed.
 */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "tests/unit/auth/policy.h"

/* ---- the world ---- */

static const char *const letters[] = { "a", "b", "z", "$S", "joe" };

#define WORLD_MAX 800
static char   world[WORLD_MAX][16];
static size_t world_size;

static void make_world(void)
{
    size_t from = 0;

    for (size_t i = 0; i < ARRAY_LEN(letters); i++)
        (void)snprintf(world[world_size++], sizeof(world[0]), "%s", letters[i]);
    for (unsigned level = 1; level < 4; level++) {
        size_t to = world_size;

        for (size_t w = from; w < to; w++) {
            char above[sizeof(world[0]) - 3];

            memcpy(above, world[w], sizeof(above));
            for (size_t i = 0; i < ARRAY_LEN(letters); i++)
                (void)snprintf(world[world_size++], sizeof(world[0]), "%.12s/%s", above, letters[i]);
        }
        from = to;
    }
    assert_in_range(world_size, 780, WORLD_MAX);
}

/* ---- people ---- */

static const struct person {
    const char *id, *name, *ip;    /* name NULL: none given */
    bool        trusted;           /* anonymous_ok */
} people[] = {
    { "a", "joe", "10.0.0.1", false }, { "b", "sue", "10.0.1.1", false }, { "z", NULL, "10.0.0.2", true },
    { "a/b", "joe", "192.168.0.1", true }, { "+", "max", "10.0.0.1", false },
};

/* ---- rows a rule is made of ---- */

static bool anybody(const struct person *p) { (void)p; return true; }
static bool is_joe(const struct person *p) { return p->name && strcmp(p->name, "joe") == 0; }
static bool has_s_or_m(const struct person *p) { return p->name && (p->name[0] == 's' || p->name[0] == 'm'); }
static bool is_a(const struct person *p) { return strcmp(p->id, "a") == 0; }
static bool in_ten_zero(const struct person *p) { return strncmp(p->ip, "10.0.0.", 7) == 0; }
static bool joe_in_ten_zero(const struct person *p) { return is_joe(p) && in_ten_zero(p); }
static bool joe_or_a(const struct person *p) { return is_joe(p) || is_a(p); }

static const struct { const char *text; bool (*is)(const struct person *p); } whos[] = {
    { "all", anybody },
    { "{username, \"joe\"}", is_joe },
    { "{user, {re, \"^[sm]\"}}", has_s_or_m },
    { "{clientid, \"a\"}", is_a },
    { "{ipaddr, \"10.0.0.0/24\"}", in_ten_zero },
    { "{'and', [{username, \"joe\"}, {ipaddr, \"10.0.0.0/24\"}]}", joe_in_ten_zero },
    { "{'or', [{username, \"joe\"}, {client, \"a\"}]}", joe_or_a },
};

static const struct { const char *text; const char *publish, *subscribe; } actions[] = {    /* the QoS it holds for */
    { "all", "012", "012" },
    { "publish", "012", "" },
    { "subscribe", "", "012" },
    { "{publish, [{qos, [0, 1]}]}", "01", "" },
    { "{subscribe, [{qos, 1}]}", "", "1" },
    { "{all, [{qos, 0}, {qos, 2}]}", "02", "02" },
};

static const char *const topics[] = {
    /* "=" is eq */
    "#",    "a",  "a/#",  "a/+",  "+/b",         "a/b",           "+/#",           "b/+/#",
    "$S/#", "=#", "=a/#", "=a/b", "${clientid}", "a/${clientid}", "${username}/#",
};

static const char *const wanted[] = { "#", "+", "a", "a/#", "a/+", "a/b", "+/b", "+/#", "b/a/b", "b/#", "$S/a", "$S/#", "z", "joe/a" };

struct row {
    bool   allow;
    size_t who, action, topic, other_topic;
};

/* ---- the dull decision ---- */

/* Level by level; `dollars`: wildcards in front do not reach $-topics. */
static bool fits(const char *filter, const char *topic, bool dollars)
{
    size_t f = strcspn(filter, "/"), t = strcspn(topic, "/");

    if (dollars && *topic == '$' && (*filter == '+' || *filter == '#'))
        return false;
    if (strcmp(filter, "#") == 0)
        return true;
    if (!(f == 1 && *filter == '+') && (f != t || strncmp(filter, topic, f) != 0))
        return false;
    if (!filter[f] || !topic[t])
        return filter[f] == topic[t] || strcmp(filter + f, "/#") == 0;
    return fits(filter + f + 1, topic + t + 1, false);
}

/* Puts the value in; false when there is none, or it would change the filter. */
static bool fill(const char *text, const struct person *p, char *out, size_t size)
{
    const char *at = strstr(text, "${");
    const char *value = at && at[2] == 'c' ? p->id : p->name;

    (void)snprintf(out, size, "%s", text);
    if (!at)
        return true;
    if (!value || strpbrk(value, "+#/"))
        return false;
    (void)snprintf(out, size, "%.*s%s%s", (int)(at - text), text, value, strchr(at, '}') + 1);
    return true;
}

static bool topic_applies(const char *text, const struct person *p, bool subscribe, const char *topic, bool allow,
                          bool strict)
{
    char filter[64];

    if (*text == '=')
        return strcmp(text + 1, topic) == 0;
    if (!fill(text, p, filter, sizeof(filter)))
        return false;
    if (!subscribe || !strict)
        return fits(filter, topic, true);
    for (size_t i = 0; i < world_size; i++) {
        if (!fits(topic, world[i], true))
            continue;
        if (fits(filter, world[i], true) != allow)
            return !allow;    /* allowed, but not all of it; or denied, and reached */
    }
    return allow;
}

static bool dull(const struct row *rows, size_t count, const struct person *p, bool subscribe, unsigned qos,
                 const char *topic, bool strict, int no_match)
{
    for (size_t i = 0; i < count; i++) {
        const struct row *r = &rows[i];
        const char       *levels = subscribe ? actions[r->action].subscribe : actions[r->action].publish;

        if (whos[r->who].is(p) && strchr(levels, (int)('0' + qos)) &&
            (topic_applies(topics[r->topic], p, subscribe, topic, r->allow, strict) ||
             topic_applies(topics[r->other_topic], p, subscribe, topic, r->allow, strict)))
            return r->allow;
    }
    return no_match == 2 ? p->trusted : no_match == 1;
}

/* ---- the same rules as configuration ---- */

static uint64_t random_state = 20261217;

static size_t draw(size_t n)
{
    random_state ^= random_state << 13;
    random_state ^= random_state >> 7;
    random_state ^= random_state << 17;
    return (size_t)(random_state % n);
}

static void write_topic(struct buffer *out, const char *text)
{
    buffer_printf(out, *text == '=' ? "{eq, \"%s\"}" : "\"%s\"", text + (*text == '='));
}

static void write_sources(struct buffer *out, const struct row *rows, size_t count, size_t per_source)
{
    buffer_printf(out, "authorization.sources=[");
    for (size_t i = 0; i < count; i++) {
        if (i % per_source == 0)
            buffer_printf(out, "%s{type=file,rules=\"\"\"", i ? "," : "");
        buffer_printf(out, "{%s, %s, %s, [", rows[i].allow ? "allow" : "deny", whos[rows[i].who].text,
                      actions[rows[i].action].text);
        write_topic(out, topics[rows[i].topic]);
        buffer_printf(out, ", ");
        write_topic(out, topics[rows[i].other_topic]);
        buffer_printf(out, "]}.\n");
        if (i % per_source == per_source - 1 || i == count - 1)
            buffer_printf(out, "\"\"\"}");
    }
    buffer_append(out, "]", sizeof("]"));
}

/* ---- the matrix ---- */

static size_t compare_all(const struct row *rows, size_t count, bool strict, int no_match, const char *text)
{
    size_t cases = 0;

    for (size_t i = 0; i < ARRAY_LEN(people); i++) {
        struct client_info *ci = client_new(people[i].id, people[i].name, people[i].ip, NULL);

        ci->anonymous_ok = people[i].trusted;
        for (size_t t = 0; t < ARRAY_LEN(wanted); t++) {
            for (unsigned what = 0; what < 6; what++) {
                bool                  subscribe = what % 2, expected;
                struct auth_access    a = { subscribe ? AUTH_SUBSCRIBE : AUTH_PUBLISH, view_of(wanted[t]), (uint8_t)(what / 2), false, 0, NULL };
                struct auth_question *q;

                if (!subscribe && strpbrk(wanted[t], "+#"))
                    continue;
                expected = dull(rows, count, &people[i], subscribe, a.qos, wanted[t], strict, no_match);
                if ((auth_authorize(ci, &a, no_answer, NULL, &q) == AUTH_ALLOWED) != expected)
                    fail_msg("%s %s at QoS %u by %s should be %s; strict %d, no_match %d\n%s",
                             subscribe ? "subscribe" : "publish", wanted[t], a.qos, people[i].id,
                             expected ? "allowed" : "denied", strict, no_match, text);
                cases++;
            }
        }
        client_info_free(ci);
    }
    return cases;
}

static void test_every_decision_is_the_dull_one(void **state)
{
    static const char *const no_matches[] = { "authorization.no_match=deny", "authorization.no_match=allow", NULL };
    size_t                   cases = 0;

    (void)state;
    make_world();
    for (unsigned round = 0; round < 120; round++) {
        struct row        rows[24];
        size_t            count = 1 + draw(round % 4 == 0 ? ARRAY_LEN(rows) : 6);
        bool              strict = round & 1;
        int               no_match = (int)(round % 3);
        struct buffer     text;

        for (size_t i = 0; i < count; i++)
            rows[i] = (struct row){ draw(2), draw(ARRAY_LEN(whos)), draw(ARRAY_LEN(actions)), draw(ARRAY_LEN(topics)), draw(ARRAY_LEN(topics)) };
        buffer_init(&text);
        write_sources(&text, rows, count, 1 + draw(12));

        const char *const settings[] = { buffer_view(&text).p,
                                         strict ? "authorization.strict_filters=true"
                                                : "authorization.strict_filters=false",
                                         no_matches[no_match], NULL };

        policy_start(settings);
        cases += compare_all(rows, count, strict, no_match, buffer_view(&text).p);
        policy_stop();
        buffer_fini(&text);
    }
    print_message("%zu cases\n", cases);
    assert_in_range(cases, 400, 1000000);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_every_decision_is_the_dull_one),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
