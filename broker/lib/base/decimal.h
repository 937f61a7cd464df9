#pragma once
/* decimal.h - numbers that others write in digits. Thread: any. */
#include "broker/lib/base/view.h"

/* One to max_digits decimal digits, of which 19 have room, and nothing else. False leaves *out alone. */
MUST_USE static inline bool decimal_read(struct view v, unsigned max_digits, uint64_t *out)
{
    uint64_t n = 0;

    if (v.len == 0 || v.len > max_digits)
        return false;
    for (size_t i = 0; i < v.len; i++) {
        if (v.p[i] < '0' || v.p[i] > '9')
            return false;
        n = n * 10 + (uint64_t)(v.p[i] - '0');
    }
    *out = n;
    return true;
}
