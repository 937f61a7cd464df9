#pragma once
/*
 * report.h - readings of one device, on their way from its owner to the edge node. Reports are stored in the queue.
 *
 *   report:   version1 generation8 epoch8 layout8 is_online1 device4, and readings to the end
 *   reading:  ts8 datatype1 quality2 is_repeat1 name4 unit4 description4 value4
 *
 * Integers are little-endian, and a text has its length before it.
 *
 * Ownership  what is read points into the bytes.
 * Threads    any.
 */
#include "bridge/devices/model/model.h"
#include "bridge/devices/model/scaled.h"
#include "broker/lib/base/cursor.h"

/* [tck-id-payloads-metric-datatype-value] */
enum datatype { DATATYPE_UNKNOWN, DATATYPE_INT64 = 4, DATATYPE_UINT64 = 8, DATATYPE_FLOAT, DATATYPE_DOUBLE, DATATYPE_BOOLEAN, DATATYPE_STRING, DATATYPE_DATE_TIME };
/* [tck-id-payloads-propertyset-quality-value-value] */
enum quality_code { CODE_BAD = 0, CODE_GOOD = 192, CODE_STALE = 500 };

struct report {
    uint64_t      generation; /* the births that its readings follow; see reporter.h */
    uint64_t      epoch;      /* of the device's ownership */
    uint64_t      layout;     /* not 0: it has every tag, and this is the digest of the device's settings */
    bool          is_online;
    struct view   device;
    struct cursor readings;
};

struct report_reading {
    uint64_t    ts_ms;
    uint8_t     datatype;
    uint16_t    quality;   /* enum quality_code */
    bool        is_repeat; /* an earlier report had it */
    struct view name, unit;
    struct view description; /* only in a report with every tag */
    struct view value;       /* JSON */
};

void report_put_head(struct buffer *out, const struct report *r);
void report_put_reading(struct buffer *out, const struct tag *t, const struct scaled *s, uint8_t declared_type,
                        bool is_repeat, const char *description);
/* False: it is damaged, or of a later version. */
MUST_USE bool report_read(struct view bytes, struct report *out);
/* False: there are no more. */
MUST_USE bool report_next_reading(struct cursor *c, struct report_reading *out);

/* What the driver states of a tag's type. */
uint8_t tag_declared_datatype(const struct model *m, uint32_t tag);
/* The type that a birth gives the tag now. Only the device's owner knows it. */
uint8_t tag_birth_datatype(const struct model *m, uint32_t tag);
/* It depends only on the two names, so a command that a host made before a reload or a failover cannot reach another tag. */
uint64_t tag_alias(struct view device, struct view tag);

/* Eclipse Tahu's host rejects a DBIRTH that repeats an alias of an earlier one since the NBIRTH. So the alias on the wire has the
 * number of the device's birth, from 0, above the bits of tag_alias(). With both it is still exact in JavaScript. */
constexpr unsigned BIRTHS_PER_NBIRTH = 16;
uint64_t alias_in_birth(uint64_t alias, unsigned birth);
uint64_t alias_without_birth(uint64_t wire_alias);
