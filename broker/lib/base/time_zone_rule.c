/* time_zone_rule.c - see time_zone_rule.h. */
#include "broker/lib/base/time_zone_rule.h"

#include <ctype.h>
#include <time.h>

enum { HOUR_S = 3600 };

static bool take_character(struct view *text, char character)
{
    if (text->len == 0 || text->p[0] != character)
        return false;
    *text = view_skip(*text, 1);
    return true;
}

static bool take_number(struct view *text, int32_t min, int32_t max, int32_t *out)
{
    size_t digits = 0;

    for (*out = 0; digits < min_size(text->len, 3) && isdigit((unsigned char)text->p[digits]); digits++)
        *out = *out * 10 + (text->p[digits] - '0');
    *text = view_skip(*text, digits);
    return digits > 0 && *out >= min && *out <= max;
}

/* CET, or <+0545>. */
static bool take_abbreviation(struct view *text)
{
    bool   is_quoted = take_character(text, '<');
    size_t len = is_quoted ? view_find(*text, '>') : 0;

    while (!is_quoted && len < text->len && isalpha((unsigned char)text->p[len]))
        len++;
    *text = view_skip(*text, len);
    return len > 0 && (!is_quoted || take_character(text, '>'));
}

/* [+|-]hours[:minutes[:seconds]] */
static bool take_time(struct view *text, int32_t *time_s)
{
    bool    is_negative = !take_character(text, '+') && take_character(text, '-');
    int32_t hours, minutes = 0, seconds = 0;

    if (!take_number(text, 0, 167, &hours) || (take_character(text, ':') && !take_number(text, 0, 59, &minutes)) ||
        (take_character(text, ':') && !take_number(text, 0, 59, &seconds)))
        return false;
    *time_s = (is_negative ? -1 : 1) * (hours * HOUR_S + minutes * 60 + seconds);
    return true;
}

static bool take_day(struct view *text, struct time_zone_change *change)
{
    if (take_character(text, 'M')) {
        change->kind = 'M';
        return take_number(text, 1, 12, &change->month) && take_character(text, '.') &&
               take_number(text, 1, 5, &change->week) && take_character(text, '.') &&
               take_number(text, 0, 6, &change->day);
    }
    change->kind = take_character(text, 'J') ? 'J' : '0';
    return take_number(text, change->kind == 'J', 365, &change->day);
}

static bool take_change(struct view *text, struct time_zone_change *change)
{
    change->time_s = 2 * HOUR_S;
    return take_character(text, ',') && take_day(text, change) &&
           (!take_character(text, '/') || take_time(text, &change->time_s));
}

bool time_zone_rule_parse(struct view text, struct time_zone_rule *out)
{
    struct time_zone_rule rule = { 0 };
    int32_t               west_s;

    if (!take_abbreviation(&text) || !take_time(&text, &west_s))
        return false;
    rule.standard_s = -west_s;
    rule.has_summer = text.len > 0;
    if (rule.has_summer) {
        west_s -= HOUR_S;
        if (!take_abbreviation(&text) || (text.len > 0 && text.p[0] != ',' && !take_time(&text, &west_s)) ||
            !take_change(&text, &rule.start) || !take_change(&text, &rule.end) || text.len > 0)
            return false;
        rule.summer_s = -west_s;
    }
    *out = rule;
    return true;
}

/* The local time of the change in that year, in seconds since 1970. `year` counts from 1900. */
static int64_t local_time_of(const struct time_zone_change *change, int year)
{
    struct tm day = { .tm_year = year, .tm_mday = 1 + change->day };

    if (change->kind == 'J') {
        bool is_after_february = change->day >= 60;

        day.tm_mon = is_after_february ? 2 : 0;
        day.tm_mday = change->day - (is_after_february ? 59 : 0);
    } else if (change->kind == 'M') {
        /* The first day of the week in question; the last week ends with the month. */
        day.tm_mon = change->week == 5 ? change->month : change->month - 1;
        day.tm_mday = change->week == 5 ? -6 : 1 + 7 * (change->week - 1);
        (void)timegm(&day);
        day.tm_mday += (change->day - day.tm_wday + 7) % 7;
    }
    return (int64_t)timegm(&day) + change->time_s;
}

int32_t time_zone_rule_offset(const struct time_zone_rule *rule, int64_t at_s)
{
    time_t    local = (time_t)(at_s + rule->standard_s);
    struct tm date;
    int64_t   start_s, end_s;
    bool      is_summer;

    if (!rule->has_summer || !gmtime_r(&local, &date))
        return rule->standard_s;
    start_s = local_time_of(&rule->start, date.tm_year) - rule->standard_s;
    end_s = local_time_of(&rule->end, date.tm_year) - rule->summer_s;
    is_summer = start_s <= end_s ? at_s >= start_s && at_s < end_s : at_s >= start_s || at_s < end_s;
    return is_summer ? rule->summer_s : rule->standard_s;
}
