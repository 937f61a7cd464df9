/* sql_fn_time.c - functions of rules on dates: units, offsets, RFC 3339, patterns. */
#include <ctype.h>
#include <stdio.h>
#include <time.h>

#include "bridge/sql/sql_parts.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/time_zone.h"

#define NS 1000000000ll

/* ---- units ---- */

/* How many in a second; a unit that was left out is seconds. */
static bool unit_argument(struct eval *e, const struct call *c, size_t i, int64_t *per_second)
{
    static const struct { const char *name; int64_t per_second; } units[] = {
        { "second", 1 }, { "millisecond", 1000 }, { "microsecond", 1000000 }, { "nanosecond", NS },
    };
    struct view name;

    if (!option_argument(e, c, i, &name))
        return false;
    *per_second = 1;
    if (name.len == 0)
        return true;
    for (size_t k = 0; k < ARRAY_LEN(units); k++) {
        if (view_eq_str(name, units[k].name)) {
            *per_second = units[k].per_second;
            return true;
        }
    }
    return eval_wrong(e, "a unit of time");
}

/* Nanoseconds since 1970; years 1678 to 2262. */
static bool to_ns(struct eval *e, int64_t n, int64_t per_second, int64_t *ns)
{
    return !__builtin_mul_overflow(n, NS / per_second, ns) || eval_fail(e, "a time out of range");
}

static int64_t floor_div(int64_t a, int64_t b)
{
    return a / b - (a % b < 0);
}

static int64_t now_ns(void)
{
    return (int64_t)clock_unix_us() * 1000;
}

/* ---- offsets from UTC ---- */

static int64_t local_offset(int64_t ns)
{
    time_t    t = (time_t)floor_div(ns, NS);
    struct tm tm;

    return localtime_r(&t, &tm) ? tm.tm_gmtoff : 0;
}

static bool two_digits(struct view *rest, int64_t *out)
{
    if (rest->len < 2 || !isdigit((unsigned char)rest->p[0]) || !isdigit((unsigned char)rest->p[1]))
        return false;
    *out = (rest->p[0] - '0') * 10 + (rest->p[1] - '0');
    *rest = view_skip(*rest, 2);
    return true;
}

/* Z, +hhmm, +hh:mm, +hh:mm:ss at the front; hours alone are an error, as in EMQX. */
static bool read_offset(struct view *rest, int64_t *seconds)
{
    int64_t hours, minutes, more = 0;
    int     sign;

    *seconds = 0;
    if (rest->len && (rest->p[0] == 'Z' || rest->p[0] == 'z')) {
        *rest = view_skip(*rest, 1);
        return true;
    }
    if (rest->len == 0 || (rest->p[0] != '+' && rest->p[0] != '-'))
        return false;
    sign = rest->p[0] == '-' ? -1 : 1;
    *rest = view_skip(*rest, 1);
    if (!two_digits(rest, &hours))
        return false;
    if (rest->len && rest->p[0] == ':')
        *rest = view_skip(*rest, 1);
    if (!two_digits(rest, &minutes))
        return false;
    if (rest->len > 2 && rest->p[0] == ':') {
        *rest = view_skip(*rest, 1);
        if (!two_digits(rest, &more))
            return false;
    }
    *seconds = sign * (hours * 3600 + minutes * 60 + more);
    return true;
}

static bool offset_argument(struct eval *e, const struct call *c, size_t i, int64_t at_ns, int64_t *seconds)
{
    struct view text, rest;

    if (c->args[i].type == VALUE_INT) {
        *seconds = c->args[i].number;
        return (*seconds > -90000 && *seconds < 90000) || eval_wrong(e, "an offset from UTC");
    }
    if (!string_argument(e, c, i, &text))
        return false;
    if (view_eq(text, VIEW("local"))) {
        *seconds = local_offset(at_ns);
        return true;
    }
    rest = text;
    if (read_offset(&rest, seconds) && rest.len == 0)
        return true;
    return time_zone_offset(text, floor_div(at_ns, NS), seconds) ||
           eval_wrong(e, "an offset from UTC"); /* EMQX has no names */
}

FN(timezone_to_second)
{
    int64_t seconds;

    return offset_argument(e, c, 0, now_ns(), &seconds) && give_int(seconds, out);
}

/* ---- writing ---- */

static bool add_offset(struct eval *e, int64_t offset, int colons)
{
    long long absolute = offset < 0 ? -offset : offset;
    char      text[24];
    int       n = snprintf(text, sizeof(text), colons ? "%c%02lld:%02lld" : "%c%02lld%02lld", offset < 0 ? '-' : '+',
                           absolute / 3600, absolute / 60 % 60);

    if (colons > 1)
        n += snprintf(text + n, sizeof(text) - (size_t)n, ":%02lld", absolute % 60);
    return text_add(e, (struct view){ text, (size_t)n });
}

static bool add_digits(struct eval *e, long long n, int width)
{
    char text[24];

    return text_add(e, (struct view){ text, (size_t)snprintf(text, sizeof(text), "%0*lld", width, n) });
}

/* A time as its calendar's parts, at an offset. */
struct parts {
    struct tm tm;
    int64_t   ns;
    int64_t   offset;
};

static void parts_of(int64_t ns, int64_t offset, struct parts *p)
{
    time_t t = (time_t)(floor_div(ns, NS) + offset);

    p->ns = ns - floor_div(ns, NS) * NS;
    p->offset = offset;
    (void)gmtime_r(&t, &p->tm);
}

enum directive {
    DIR_NONE,
    DIR_YEAR,
    DIR_MONTH,
    DIR_DAY,
    DIR_HOUR,
    DIR_MINUTE,
    DIR_SECOND,
    DIR_NS,
    DIR_MS,
    DIR_US,
    DIR_OFFSET,
    DIR_OFFSET_COLON,
    DIR_OFFSET_SECONDS,
};

/* Behind the percent sign. */
static enum directive read_directive(struct view *rest)
{
    static const struct { const char *text; enum directive is; } all[] = {
        { "Y", DIR_YEAR },   { "m", DIR_MONTH },   { "d", DIR_DAY },      { "H", DIR_HOUR },
        { "M", DIR_MINUTE }, { "S", DIR_SECOND },  { "N", DIR_NS },       { "3N", DIR_MS },
        { "6N", DIR_US },    { "z", DIR_OFFSET },  { ":z", DIR_OFFSET_COLON }, { "::z", DIR_OFFSET_SECONDS },
    };

    for (size_t i = 0; i < ARRAY_LEN(all); i++) {
        if (view_starts_with(*rest, view_of(all[i].text))) {
            *rest = view_skip(*rest, strlen(all[i].text));
            return all[i].is;
        }
    }
    return DIR_NONE;
}

static bool add_part(struct eval *e, enum directive d, const struct parts *p)
{
    switch (d) {
    case DIR_NONE:           return text_add(e, VIEW("%"));
    case DIR_YEAR:           return add_digits(e, p->tm.tm_year + 1900, 4);
    case DIR_MONTH:          return add_digits(e, p->tm.tm_mon + 1, 2);
    case DIR_DAY:            return add_digits(e, p->tm.tm_mday, 2);
    case DIR_HOUR:           return add_digits(e, p->tm.tm_hour, 2);
    case DIR_MINUTE:         return add_digits(e, p->tm.tm_min, 2);
    case DIR_SECOND:         return add_digits(e, p->tm.tm_sec, 2);
    case DIR_NS:             return add_digits(e, p->ns, 9);
    case DIR_MS:             return add_digits(e, p->ns / 1000000, 3);
    case DIR_US:             return add_digits(e, p->ns / 1000, 6);
    case DIR_OFFSET:         return add_offset(e, p->offset, 0);
    case DIR_OFFSET_COLON:   return add_offset(e, p->offset, 1);
    case DIR_OFFSET_SECONDS: return add_offset(e, p->offset, 2);
    }
    return false;
}

static bool write_date(struct eval *e, struct view pattern, const struct parts *p, struct value *out)
{
    text_begin(e);
    while (pattern.len) {
        size_t percent = view_find(pattern, '%');

        if (!text_add(e, (struct view){ pattern.p, percent }))
            return false;
        if (percent == pattern.len)
            break;
        pattern = view_skip(pattern, percent + 1);
        if (!add_part(e, read_directive(&pattern), p))
            return false;
    }
    return text_keep(e, out);
}

/* format_date(unit, offset, format [, time]) */
FN(format_date)
{
    struct parts p;
    struct view  pattern;
    int64_t      per_second, n, ns = now_ns(), offset;

    if (!unit_argument(e, c, 0, &per_second) || !string_argument(e, c, 2, &pattern) ||
        (c->count > 3 && (!int_argument(e, c, 3, &n) || !to_ns(e, n, per_second, &ns))) ||
        !offset_argument(e, c, 1, ns, &offset))
        return false;
    parts_of(ns, offset, &p);
    return write_date(e, pattern, &p, out);
}

/* ---- RFC 3339 ---- */

static bool give_rfc3339(struct eval *e, int64_t ns, int64_t per_second, struct value *out)
{
    struct parts p;

    parts_of(ns, local_offset(ns), &p);
    return write_date(e,
                      per_second == 1         ? VIEW("%Y-%m-%dT%H:%M:%S%:z")
                      : per_second == 1000    ? VIEW("%Y-%m-%dT%H:%M:%S.%3N%:z")
                      : per_second == 1000000 ? VIEW("%Y-%m-%dT%H:%M:%S.%6N%:z")
                                              : VIEW("%Y-%m-%dT%H:%M:%S.%N%:z"),
                      &p, out);
}

FN(now_rfc3339)
{
    int64_t per_second;

    return unit_argument(e, c, 0, &per_second) && give_rfc3339(e, now_ns(), per_second, out);
}

FN(unix_ts_to_rfc3339)
{
    int64_t n, ns, per_second;

    return int_argument(e, c, 0, &n) && unit_argument(e, c, 1, &per_second) && to_ns(e, n, per_second, &ns) &&
           give_rfc3339(e, ns, per_second, out);
}

/* mongo_date([time [, unit]]): milliseconds, if no unit is named; as EMQX shows it in a rule test. */
FN(mongo_date)
{
    struct parts p;
    int64_t      n, ns = now_ns(), per_second = 1000;

    if ((c->count > 1 && !unit_argument(e, c, 1, &per_second)) ||
        (c->count > 0 && (!int_argument(e, c, 0, &n) || !to_ns(e, n, per_second, &ns))))
        return false;
    parts_of(ns, 0, &p);
    return write_date(e, VIEW("ISODate(%Y-%m-%dT%H:%M:%S.%3NZ)"), &p, out);
}

FN(now_timestamp)
{
    int64_t per_second;

    return unit_argument(e, c, 0, &per_second) && give_int(now_ns() / (NS / per_second), out);
}

/* ---- reading ---- */

static bool read_number(struct view *rest, size_t digits, int64_t *out)
{
    *out = 0;
    if (rest->len < digits)
        return false;
    for (size_t i = 0; i < digits; i++) {
        if (!isdigit((unsigned char)rest->p[i]))
            return false;
        *out = *out * 10 + (rest->p[i] - '0');
    }
    *rest = view_skip(*rest, digits);
    return true;
}

static bool read_part(struct view *text, enum directive d, struct parts *p)
{
    int64_t n;

    switch (d) {
    case DIR_NONE:
        if (text->len == 0)
            return false;
        *text = view_skip(*text, 1);
        return true;
    case DIR_OFFSET:
    case DIR_OFFSET_COLON:
    case DIR_OFFSET_SECONDS:
        return read_offset(text, &p->offset);
    case DIR_NS: return read_number(text, 9, &p->ns);
    case DIR_MS: return read_number(text, 3, &n) && ((p->ns = n * 1000000), true);
    case DIR_US: return read_number(text, 6, &n) && ((p->ns = n * 1000), true);
    default:     break;
    }
    if (!read_number(text, d == DIR_YEAR ? 4 : 2, &n))
        return false;
    switch (d) {
    case DIR_YEAR:   p->tm.tm_year = (int)n - 1900; return true;
    case DIR_MONTH:  p->tm.tm_mon = (int)n - 1; return n >= 1 && n <= 12;
    case DIR_DAY:    p->tm.tm_mday = (int)n; return n >= 1 && n <= 31;
    case DIR_HOUR:   p->tm.tm_hour = (int)n; return n <= 23;
    case DIR_MINUTE: p->tm.tm_min = (int)n; return n <= 59;
    default:         p->tm.tm_sec = (int)n; return n <= 60;
    }
}

static bool day_exists(const struct tm *date)
{
    struct tm normal = { .tm_year = date->tm_year, .tm_mon = date->tm_mon, .tm_mday = date->tm_mday };

    (void)timegm(&normal);
    return normal.tm_mday == date->tm_mday;
}

/* Literal text in the pattern takes as many characters of the date, whatever they are. */
static bool read_date(struct view text, struct view pattern, struct parts *p)
{
    while (pattern.len) {
        if (pattern.p[0] != '%') {
            if (text.len == 0)
                return false;
            text = view_skip(text, 1);
            pattern = view_skip(pattern, 1);
            continue;
        }
        pattern = view_skip(pattern, 1);
        if (!read_part(&text, read_directive(&pattern), p))
            return false;
    }
    return text.len == 0 && day_exists(&p->tm);
}

static bool give_time(struct eval *e, struct parts *p, int64_t per_second, struct value *out)
{
    int64_t ns;

    return to_ns(e, (int64_t)timegm(&p->tm) - p->offset, 1, &ns) &&
           give_int(floor_div(ns + p->ns, NS / per_second), out);
}

/* date_to_unix_ts(unit, [offset,] format, text) */
FN(date_to_unix_ts)
{
    struct parts p = { .tm.tm_mday = 1, .tm.tm_year = 70, .offset = INT64_MIN };
    struct view  pattern, text;
    int64_t      per_second, ns;

    if (!unit_argument(e, c, 0, &per_second) || !string_argument(e, c, c->count - 2, &pattern) ||
        !string_argument(e, c, c->count - 1, &text))
        return false;
    if (!read_date(text, pattern, &p))
        return eval_wrong(e, "a date in this format");
    if (p.offset == INT64_MIN) {    /* the date has none: that of the argument, as it was then */
        p.offset = 0;
        for (int i = 0; i < 2 && c->count > 3; i++)
            if (!to_ns(e, (int64_t)timegm(&p.tm) - p.offset, 1, &ns) || !offset_argument(e, c, 1, ns, &p.offset))
                return false;
    }
    return give_time(e, &p, per_second, out);
}

FN(rfc3339_to_unix_ts)
{
    struct parts p = { .tm.tm_mday = 1 };
    struct view  text, whole;
    int64_t      per_second, scale = NS;

    if (!string_argument(e, c, 0, &text) || !unit_argument(e, c, 1, &per_second))
        return false;
    whole = (struct view){ text.p, min_size(text.len, 19) };
    if (!read_date(whole, VIEW("%Y-%m-%d %H:%M:%S"), &p))
        return eval_wrong(e, "a time as in RFC 3339");
    text = view_skip(text, 19);
    if (text.len && text.p[0] == '.')
        for (text = view_skip(text, 1); text.len && isdigit((unsigned char)text.p[0]); text = view_skip(text, 1)) {
            scale /= 10;
            p.ns += (text.p[0] - '0') * scale;
        }
    if (!read_offset(&text, &p.offset) || text.len)
        return eval_wrong(e, "a time as in RFC 3339");
    return give_time(e, &p, per_second, out);
}

/* clang-format off: one row a line */
const struct function sql_time_functions[] = {
    { "date_to_unix_ts",            3, 4, false, 0, fn_date_to_unix_ts },
    { "format_date",                3, 4, false, 0, fn_format_date },
    { "mongo_date",                 0, 2, false, 0, fn_mongo_date },
    { "now_rfc3339",                0, 1, false, 0, fn_now_rfc3339 },
    { "now_timestamp",              0, 1, false, 0, fn_now_timestamp },
    { "rfc3339_to_unix_ts",         1, 2, false, 0, fn_rfc3339_to_unix_ts },
    { "timezone_to_offset_seconds", 1, 1, false, 0, fn_timezone_to_second },
    { "timezone_to_second",         1, 1, false, 0, fn_timezone_to_second },
    { "unix_ts_to_rfc3339",         1, 2, false, 0, fn_unix_ts_to_rfc3339 },
    { NULL, 0, 0, false, 0, NULL },
};
/* clang-format on */
