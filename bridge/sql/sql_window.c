/*
 * sql_window.c - parses durations, windows and the options of a statement with state. Windows have both forms of Azure Stream
 * Analytics:
 *
 *   HoppingWindow(hour, 8, 1, 6)
 *   HoppingWindow(Duration(hour, 8), Hop(hour, 1), Offset(hour, 6), TimeZone('Europe/Zurich'))
 */
#include "bridge/sql/sql_parser.h"
#include "broker/lib/base/time_zone.h"

enum { HOUR_MS = 3600 * 1000 };
#define ZONE_SAMPLE_S 1767225600    /* any fixed time would do; it must not depend on when the statement is parsed */

/* ---- durations ---- */

int64_t parse_unit(struct parser *p)
{
    static const struct {
        const char *name;
        int32_t     ms;
    } units[] = {
        { "millisecond", 1 }, { "ms", 1 },    { "second", 1000 },  { "ss", 1000 },    { "s", 1000 },
        { "minute", 60000 },  { "mi", 60000 }, { "n", 60000 },      { "hour", 3600000 }, { "hh", 3600000 },
        { "day", 86400000 },  { "dd", 86400000 }, { "d", 86400000 },
    };

    for (size_t i = 0; i < ARRAY_LEN(units); i++) {
        if (parser_accept_word(p, units[i].name)) {
            parser_expect(p, ',');
            return units[i].ms;
        }
    }
    parser_complain(p, "expected millisecond, second, minute, hour or day");
    return 1000;
}

int64_t parse_integer(struct parser *p, int64_t min, int64_t max)
{
    bool    is_negative = parser_accept(p, '-');
    int64_t n = is_negative ? -p->token.number : p->token.number;

    if (p->token.type != TOKEN_INT || n < min || n > max) {
        parser_complain(p, "expected a whole number from %lld to %lld", (long long)min, (long long)max);
        n = max;
    }
    parser_advance(p);
    return n;
}

int64_t parse_amount(struct parser *p, int64_t unit_ms, enum amount kind)
{
    int64_t max = PLAN_DURATION_MAX_MS / unit_ms;

    return unit_ms * parse_integer(p, kind == AMOUNT_POSITIVE ? 1 : kind == AMOUNT_SIGNED ? -max : 0, max);
}

int64_t parse_duration(struct parser *p, enum amount kind)
{
    int64_t ms;

    parser_expect(p, '(');
    ms = parse_amount(p, parse_unit(p), kind);
    parser_expect(p, ')');
    return ms;
}

/* ---- windows ---- */

struct window_argument {
    const char *name;
    int64_t    *ms;
    enum amount amount;
    bool        is_optional;
};

/* A window that divides an hour begins at the same minutes in summer and winter, and keeps its length when the clocks change. */
static void parse_zone(struct parser *p, struct grouping *g)
{
    int64_t offset_s = 0;

    parser_expect(p, '(');
    if (p->token.type != TOKEN_STRING)
        parser_complain(p, "expected the name of a time zone, such as 'Europe/Zurich',");
    else if (!time_zone_offset(p->token.text, ZONE_SAMPLE_S, &offset_s))
        parser_complain(p, "/usr/share/zoneinfo (the package tzdata) has no such time zone");
    else if (HOUR_MS % g->hop_ms == 0)
        g->offset_ms -= offset_s * 1000;
    else
        g->zone = p->token.text;
    parser_advance(p);
    parser_expect(p, ')');
}

/* Returns whether a comma is left over, which leads to something else. */
static bool parse_arguments(struct parser *p, const struct window_argument *arguments, size_t count)
{
    bool    is_named = parser_is_call(p, arguments[0].name);
    int64_t unit_ms = is_named ? 0 : parse_unit(p);

    for (size_t i = 0; i < count; i++) {
        const struct window_argument *a = &arguments[i];

        if (a->is_optional && parser_is_call(p, "TimeZone"))
            return true;
        if (is_named && !parser_accept_word(p, a->name))
            parser_complain(p, "expected %s(unit, number)", a->name);
        *a->ms = is_named ? parse_duration(p, a->amount) : parse_amount(p, unit_ms, a->amount);
        if (i + 1 < count && !arguments[i + 1].is_optional)
            parser_expect(p, ',');
        else if (!parser_accept(p, ','))
            return false;
    }
    return true;
}

static void parse_hopping(struct parser *p, struct grouping *g, bool is_tumbling)
{
    struct window_argument arguments[] = {
        { "Duration", &g->length_ms, AMOUNT_POSITIVE, false },
        { "Hop", &g->hop_ms, AMOUNT_POSITIVE, false },
        { "Offset", &g->offset_ms, AMOUNT_SIGNED, true },
    };
    bool has_more;

    if (is_tumbling)
        arguments[1] = arguments[2];
    has_more = parse_arguments(p, arguments, is_tumbling ? 2 : 3);
    g->kind = WINDOW_HOPPING;
    g->hop_ms = is_tumbling ? g->length_ms : g->hop_ms;
    if (!has_more || p->failed)
        return;
    if (!parser_accept_word(p, "TimeZone"))
        parser_complain(p, "expected TimeZone('name')");
    parse_zone(p, g);
}

static void parse_sliding(struct parser *p, struct grouping *g)
{
    if (parse_arguments(p, &(struct window_argument){ "Duration", &g->length_ms, AMOUNT_POSITIVE, false }, 1))
        parser_complain(p, "SlidingWindow() has only a duration");
    g->kind = WINDOW_SLIDING;
    g->hop_ms = 1;
}

static void parse_session(struct parser *p, struct grouping *g)
{
    const struct window_argument arguments[] = {
        { "Timeout", &g->timeout_ms, AMOUNT_POSITIVE, false },
        { "MaxDuration", &g->length_ms, AMOUNT_POSITIVE, true },
    };

    if (parse_arguments(p, arguments, ARRAY_LEN(arguments)))
        parser_complain(p, "SessionWindow() has only a timeout and a longest duration");
    g->kind = WINDOW_SESSION;
}

static bool accept_window(struct parser *p, const char *name, const char *short_name)
{
    if (!parser_accept_word(p, name) && !(parser_is_call(p, short_name) && parser_accept_word(p, short_name)))
        return false;
    parser_expect(p, '(');
    return true;
}

bool parse_window(struct parser *p, struct grouping *g)
{
    bool is_second = g->kind != WINDOW_NONE;

    if (accept_window(p, "TumblingWindow", "Tumbling"))
        parse_hopping(p, g, true);
    else if (accept_window(p, "HoppingWindow", "Hopping"))
        parse_hopping(p, g, false);
    else if (accept_window(p, "SlidingWindow", "Sliding"))
        parse_sliding(p, g);
    else if (accept_window(p, "SessionWindow", "Session"))
        parse_session(p, g);
    else
        return false;
    if (is_second)
        parser_complain(p, "GROUP BY takes one window");
    parser_expect(p, ')');
    return true;
}

/* ---- options ---- */

/* (second, 30 [, adjust | drop]) */
static void parse_late_arrival(struct parser *p, struct plan *plan)
{
    parser_expect(p, '(');
    plan->late_ms = parse_amount(p, parse_unit(p), AMOUNT_NATURAL);
    if (parser_accept(p, ',')) {
        plan->adjusts = parser_accept_word(p, "adjust");
        if (!plan->adjusts && !parser_accept_word(p, "drop"))
            parser_complain(p, "expected adjust or drop");
    }
    parser_expect(p, ')');
}

/* (minute, 5 [, all]) */
static void parse_site_wait(struct parser *p, struct plan *plan)
{
    parser_expect(p, '(');
    plan->site_wait_ms = parse_amount(p, parse_unit(p), AMOUNT_NATURAL);
    plan->waits_for_all_sites = parser_accept(p, ',');
    if (plan->waits_for_all_sites && !parser_accept_word(p, "all"))
        parser_complain(p, "expected all");
    parser_expect(p, ')');
}

bool parse_option(struct parser *p)
{
    if (parser_accept_word(p, "LateArrival"))
        parse_late_arrival(p, parser_plan(p));
    else if (parser_is_call(p, "SiteWait") && parser_accept_word(p, "SiteWait"))
        parse_site_wait(p, parser_plan(p));
    else if (parser_is_call(p, "KeyTimeout") && parser_accept_word(p, "KeyTimeout"))
        p->key_timeout_ms = parse_duration(p, AMOUNT_POSITIVE);
    else
        return false;
    parser_plan(p)->has_options = true;
    return true;
}

void parse_with(struct parser *p)
{
    if (!parser_accept_word(p, "WITH"))
        return;
    do {
        if (!parse_option(p))
            parser_complain(p, "expected LateArrival(), SiteWait() or KeyTimeout()");
    } while (!p->failed && parser_accept(p, ','));
}
