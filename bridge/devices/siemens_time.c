/* siemens_time.c - the time types of SIMATIC controllers as JSON, and the reverse. */
#include "bridge/devices/siemens_time.h"

#include <time.h>

#include "bridge/devices/value.h"
#include "broker/lib/base/time_zone.h"

#define SECOND_NS 1000000000u
#define MS_NS     1000000u
#define DAY_S     86400
#define UNIX_1990 631152000

static const uint32_t s5time_bases_ms[] = { 10, 100, 1000, 10000 };

/* False for a moment that the calendar lacks, such as 30 February. */
static bool calendar_to_unix(const struct siemens_dtl *t, int64_t *unix_s)
{
    struct tm tm = { .tm_year = t->year - 1900,
                     .tm_mon = t->month - 1,
                     .tm_mday = t->day,
                     .tm_hour = t->hour,
                     .tm_min = t->minute,
                     .tm_sec = t->second };
    time_t    seconds = timegm(&tm);

    if (tm.tm_mon != t->month - 1 || tm.tm_mday != t->day || t->hour > 23 || t->minute > 59 || t->second > 59 ||
        t->year > 9999 || t->nanosecond >= SECOND_NS)
        return false;
    *unix_s = seconds;
    return true;
}

static struct siemens_dtl calendar_of_unix(int64_t unix_s, uint32_t nanoseconds)
{
    time_t    seconds = unix_s;
    struct tm tm;

    (void)gmtime_r(&seconds, &tm);
    return (struct siemens_dtl){
        (uint16_t)(tm.tm_year + 1900), (uint8_t)(tm.tm_mon + 1), (uint8_t)tm.tm_mday, (uint8_t)(tm.tm_wday + 1),
        (uint8_t)tm.tm_hour,           (uint8_t)tm.tm_min,       (uint8_t)tm.tm_sec,  nanoseconds
    };
}

static bool take_one_of(struct view *text, const char *characters)
{
    if (text->len == 0 || text->p[0] == '\0' || !strchr(characters, text->p[0]))
        return false;
    *text = view_skip(*text, 1);
    return true;
}

static bool take_digits(struct view *text, size_t count, unsigned *out)
{
    *out = 0;
    for (size_t i = 0; i < count; i++) {
        if (i >= text->len || text->p[i] < '0' || text->p[i] > '9')
            return false;
        *out = *out * 10 + (unsigned)(text->p[i] - '0');
    }
    *text = view_skip(*text, count);
    return true;
}

static bool take_date(struct view *text, int64_t *unix_s)
{
    unsigned year, month, day;

    return take_digits(text, 4, &year) && take_one_of(text, "-") && take_digits(text, 2, &month) &&
           take_one_of(text, "-") && take_digits(text, 2, &day) &&
           calendar_to_unix(
               &(struct siemens_dtl){ .year = (uint16_t)year, .month = (uint8_t)month, .day = (uint8_t)day }, unix_s);
}

static bool take_hours_and_minutes(struct view *text, unsigned *minutes)
{
    unsigned hour, minute;

    if (!take_digits(text, 2, &hour) || !take_one_of(text, ":") || !take_digits(text, 2, &minute) || hour > 23 ||
        minute > 59)
        return false;
    *minutes = hour * 60 + minute;
    return true;
}

static bool take_time_of_day(struct view *text, uint64_t *nanoseconds)
{
    unsigned minutes, second, digit, weight = SECOND_NS;

    if (!take_hours_and_minutes(text, &minutes) || !take_one_of(text, ":") || !take_digits(text, 2, &second) ||
        second > 59)
        return false;
    *nanoseconds = (uint64_t)(minutes * 60 + second) * SECOND_NS;
    if (!take_one_of(text, "."))
        return true;
    while (weight > 1 && take_digits(text, 1, &digit)) {
        weight /= 10;
        *nanoseconds += (uint64_t)digit * weight;
    }
    return weight != SECOND_NS;
}

bool date_time_parse(struct view text, int64_t *unix_s, uint32_t *nanoseconds)
{
    int64_t  midnight_s;
    uint64_t time_ns;
    unsigned offset_minutes = 0;
    bool     is_west;

    if (!take_date(&text, &midnight_s) || !take_one_of(&text, "Tt ") || !take_time_of_day(&text, &time_ns))
        return false;
    is_west = view_starts_with(text, VIEW("-"));
    if (!take_one_of(&text, "Zz") && !(take_one_of(&text, "+-") && take_hours_and_minutes(&text, &offset_minutes)))
        return false;
    if (text.len != 0)
        return false;
    *unix_s = midnight_s + (int64_t)(time_ns / SECOND_NS) + (is_west ? 60 : -60) * (int64_t)offset_minutes;
    *nanoseconds = (uint32_t)(time_ns % SECOND_NS);
    return true;
}

void siemens_put_date(struct buffer *out, uint16_t days)
{
    struct siemens_dtl t = calendar_of_unix(UNIX_1990 + (int64_t)days * DAY_S, 0);

    buffer_printf(out, "\"%04u-%02u-%02u\"", t.year, t.month, t.day);
}

bool siemens_parse_date(struct view text, uint16_t *days)
{
    int64_t unix_s;

    if (!take_date(&text, &unix_s) || text.len != 0 || unix_s < UNIX_1990 || (unix_s - UNIX_1990) / DAY_S > UINT16_MAX)
        return false;
    *days = (uint16_t)((unix_s - UNIX_1990) / DAY_S);
    return true;
}

bool siemens_put_time_of_day(struct buffer *out, uint64_t nanoseconds)
{
    unsigned seconds = (unsigned)(nanoseconds / SECOND_NS), fraction = (unsigned)(nanoseconds % SECOND_NS);
    int      decimals = 9;

    if (nanoseconds / SECOND_NS >= DAY_S)
        return false;
    for (; decimals > 0 && fraction % 1000 == 0; decimals -= 3)
        fraction /= 1000;
    buffer_printf(out, "\"%02u:%02u:%02u%s%.*u\"", seconds / 3600, seconds / 60 % 60, seconds % 60, decimals ? "." : "",
                  decimals, fraction);
    return true;
}

bool siemens_parse_time_of_day(struct view text, uint64_t *nanoseconds)
{
    uint64_t parsed;

    if (!take_time_of_day(&text, &parsed) || text.len != 0)
        return false;
    *nanoseconds = parsed;
    return true;
}

bool siemens_check_zone(const char *zone, const char **key, struct buffer *why)
{
    int64_t unused;

    if (!zone || time_zone_offset(view_of(zone), 0, &unused))
        return true;
    *key = "time_zone";
    buffer_printf(why, "expected a zone of the system's tzdata, such as \"Europe/Berlin\", got \"%s\"", zone);
    return false;
}

static bool find_offset(const char *zone, int64_t unix_s, int64_t *offset_s)
{
    *offset_s = 0;
    return !zone || time_zone_offset(view_of(zone), unix_s, offset_s);
}

/* Tries the offset from before a change of the clocks, then the one after it. */
static bool local_to_unix(const char *zone, int64_t local_s, int64_t *unix_s)
{
    for (int64_t near_s = local_s - DAY_S; near_s <= local_s + DAY_S; near_s += DAY_S) {
        int64_t tried_s, actual_s;

        if (find_offset(zone, near_s, &tried_s) && find_offset(zone, local_s - tried_s, &actual_s) &&
            actual_s == tried_s) {
            *unix_s = local_s - tried_s;
            return true;
        }
    }
    return false;
}

static bool put_local_time(struct buffer *out, int64_t local_s, uint32_t nanoseconds, const char *zone)
{
    int64_t unix_s;

    if (!local_to_unix(zone, local_s, &unix_s))
        return false;
    json_put_date(out, unix_s, nanoseconds);
    return true;
}

bool siemens_put_ldt(struct buffer *out, uint64_t ldt, const char *zone)
{
    return ldt <= INT64_MAX && put_local_time(out, (int64_t)(ldt / SECOND_NS), (uint32_t)(ldt % SECOND_NS), zone);
}

/* A controller counts nanoseconds since 1970 in 63 bits. The second pass of a repeated hour would be read back as the first. */
bool siemens_parse_ldt(struct view text, const char *zone, uint64_t *ldt)
{
    int64_t  unix_s, offset_s, read_back_s;
    uint32_t nanoseconds;

    if (!date_time_parse(text, &unix_s, &nanoseconds) || !find_offset(zone, unix_s, &offset_s) ||
        !local_to_unix(zone, unix_s + offset_s, &read_back_s) || read_back_s != unix_s ||
        (uint64_t)(unix_s + offset_s) >= INT64_MAX / SECOND_NS)
        return false;
    *ldt = (uint64_t)(unix_s + offset_s) * SECOND_NS + nanoseconds;
    return true;
}

bool siemens_put_dtl(struct buffer *out, const struct siemens_dtl *dtl, const char *zone)
{
    int64_t local_s;

    return calendar_to_unix(dtl, &local_s) && put_local_time(out, local_s, dtl->nanosecond, zone);
}

bool siemens_parse_dtl(struct view text, const char *zone, struct siemens_dtl *dtl)
{
    uint64_t ldt;

    if (!siemens_parse_ldt(text, zone, &ldt))
        return false;
    *dtl = calendar_of_unix((int64_t)(ldt / SECOND_NS), (uint32_t)(ldt % SECOND_NS));
    return true;
}

/* Year, month, day, hour, minute and second have two digits each. Three digits of milliseconds and the weekday follow. */
bool siemens_put_dt(struct buffer *out, const uint8_t bcd[SIEMENS_DT_SIZE], const char *zone)
{
    uint8_t n[SIEMENS_DT_SIZE];

    for (size_t i = 0; i < SIEMENS_DT_SIZE; i++) {
        if (bcd[i] >> 4 > 9 || (bcd[i] & 15) > 9)
            return false;
        n[i] = (uint8_t)((bcd[i] >> 4) * 10 + (bcd[i] & 15));
    }
    return siemens_put_dtl(out,
                           &(struct siemens_dtl){ (uint16_t)(n[0] + (n[0] >= 90 ? 1900 : 2000)), n[1], n[2], 0, n[3],
                                                  n[4], n[5], (n[6] * 10u + n[7] / 10u) * MS_NS },
                           zone);
}

bool siemens_parse_dt(struct view text, const char *zone, uint8_t bcd[SIEMENS_DT_SIZE])
{
    struct siemens_dtl t;

    if (!siemens_parse_dtl(text, zone, &t) || t.year < 1990 || t.year > 2089 || t.nanosecond % MS_NS != 0)
        return false;

    const unsigned ms = t.nanosecond / MS_NS;
    const unsigned n[SIEMENS_DT_SIZE] = { t.year % 100u, t.month, t.day, t.hour, t.minute, t.second, ms / 10, ms % 10 * 10 + t.weekday };

    for (size_t i = 0; i < SIEMENS_DT_SIZE; i++)
        bcd[i] = (uint8_t)(n[i] / 10 << 4 | n[i] % 10);
    return true;
}

bool siemens_s5time_to_ms(uint16_t s5time, uint32_t *ms)
{
    unsigned hundreds = s5time >> 8 & 15, tens = s5time >> 4 & 15, ones = s5time & 15;

    if (hundreds > 9 || tens > 9 || ones > 9)
        return false;
    *ms = (hundreds * 100 + tens * 10 + ones) * s5time_bases_ms[s5time >> 12 & 3];
    return true;
}

bool siemens_s5time_from_ms(uint64_t ms, uint16_t *s5time)
{
    for (unsigned base = 0; base < ARRAY_LEN(s5time_bases_ms); base++) {
        uint64_t count = ms / s5time_bases_ms[base];

        if (count <= 999 && ms % s5time_bases_ms[base] == 0) {
            *s5time = (uint16_t)(base << 12 | count / 100 << 8 | count / 10 % 10 << 4 | count % 10);
            return true;
        }
    }
    return false;
}
