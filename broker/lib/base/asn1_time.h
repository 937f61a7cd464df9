#pragma once
/* asn1_time.h - times as certificates write them. Thread: any. */
#include <openssl/asn1.h>
#include <time.h>

#include "broker/lib/base/base.h"

/* Milliseconds since 1970 UTC; 0: absent, unreadable, or before that. */
static inline uint64_t asn1_time_unix_ms(const ASN1_TIME *t)
{
    struct tm tm;
    time_t    s = t && ASN1_TIME_to_tm(t, &tm) == 1 ? timegm(&tm) : 0;

    return s > 0 ? (uint64_t)s * 1000u : 0;
}
