#pragma once
/*
 * time_zone_rule.h - the rule at the end of a zone file (RFC 8536, section 3.3), such as CET-1CEST,M3.5.0,M10.5.0/3.
 *
 * It gives the offsets after the last change that the file lists. Files from `zic -b slim` list none that the rule can give.
 *
 * Threads    any.
 */
#include "broker/lib/base/view.h"

struct time_zone_change {
    char    kind;        /* 'M': month, week and weekday; 'J': day 1 to 365, without 29 February; else day 0 to 365 */
    int32_t month, week; /* week 5 is the last */
    int32_t day;
    int32_t time_s; /* of the local time before the change; may be negative, or more than a day */
};

struct time_zone_rule {
    int32_t                 standard_s, summer_s; /* east of UTC */
    bool                    has_summer;
    struct time_zone_change start, end;
};

MUST_USE bool time_zone_rule_parse(struct view text, struct time_zone_rule *out);
/* The offset from UTC at a time in seconds since 1970. */
int32_t time_zone_rule_offset(const struct time_zone_rule *rule, int64_t at_s);
