#pragma once
/*
 * siemens_time.h - the time types of SIMATIC controllers as JSON, and the reverse.
 *
 * A controller's date has no time zone. `zone` is the one that its clock follows, or NULL for UTC. The JSON is always in UTC.
 * A local time that occurs twice means its first occurrence, and one that is skipped does not exist.
 *
 * Failure    false: the value does not exist, or the type cannot hold it. Nothing has been appended or stored then.
 * Threads    any.
 */
#include "broker/lib/base/buffer.h"

enum { SIEMENS_DT_SIZE = 8 };

struct siemens_dtl {
    uint16_t year;
    uint8_t  month, day, weekday, hour, minute, second; /* weekday 1 is Sunday */
    uint32_t nanosecond;
};

/* DATE, days since 1990: "2024-03-01". */
void          siemens_put_date(struct buffer *out, uint16_t days);
MUST_USE bool siemens_parse_date(struct view text, uint16_t *days);

/* TOD and LTOD: "13:45:10.250", with 0, 3, 6 or 9 decimals. */
MUST_USE bool siemens_put_time_of_day(struct buffer *out, uint64_t nanoseconds);
MUST_USE bool siemens_parse_time_of_day(struct view text, uint64_t *nanoseconds);

/* DT, in BCD, and DTL: RFC 3339. */
MUST_USE bool siemens_put_dt(struct buffer *out, const uint8_t bcd[SIEMENS_DT_SIZE], const char *zone);
MUST_USE bool siemens_parse_dt(struct view text, const char *zone, uint8_t bcd[SIEMENS_DT_SIZE]);
MUST_USE bool siemens_put_dtl(struct buffer *out, const struct siemens_dtl *dtl, const char *zone);
MUST_USE bool siemens_parse_dtl(struct view text, const char *zone, struct siemens_dtl *dtl);

/* LDT, nanoseconds since 1970: RFC 3339. */
MUST_USE bool siemens_put_ldt(struct buffer *out, uint64_t ldt, const char *zone);
MUST_USE bool siemens_parse_ldt(struct view text, const char *zone, uint64_t *ldt);

/* S5TIME: three BCD digits and a time base. */
MUST_USE bool siemens_s5time_to_ms(uint16_t s5time, uint32_t *ms);
MUST_USE bool siemens_s5time_from_ms(uint64_t ms, uint16_t *s5time);

/* RFC 3339 with its offset. */
MUST_USE bool date_time_parse(struct view text, int64_t *unix_s, uint32_t *nanoseconds);

/* The key time_zone, as in check_device() of driver.h. */
MUST_USE bool siemens_check_zone(const char *zone, const char **key, struct buffer *why);
