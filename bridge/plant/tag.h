#pragma once
/* tag.h - a Modbus tag, and what its registers mean: value, quality, and whether it is worth a message. No I/O. */
#include "broker/lib/base/buffer.h"

enum tag_table { TAG_HOLDING, TAG_INPUT, TAG_COIL, TAG_DISCRETE };
enum tag_type { TAG_U16, TAG_I16, TAG_U32, TAG_I32, TAG_F32, TAG_F64, TAG_BOOL };
/* A is the most significant byte. Bit 0 swaps the registers, bit 1 the bytes in each. */
enum tag_order { TAG_ABCD, TAG_CDAB, TAG_BADC, TAG_DCBA };
enum tag_quality { QUALITY_GOOD, QUALITY_UNCERTAIN, QUALITY_BAD };

enum { TAG_REGISTERS_MAX = 4 };

/* A 4-20 mA loop: the raw numbers at 4 and 20 mA, and the values that they stand for. */
struct tag_loop {
    bool   present;
    double raw_4ma, raw_20ma, low, high;
};

struct tag {
    const char     *topic, *unit;
    enum tag_table  table;
    enum tag_type   type;
    enum tag_order  order;
    uint16_t        address;    /* as on the wire, from 0 */
    double          scale, offset, deadband;
    struct tag_loop loop;
    uint64_t        period_ms, heartbeat_ms;
};

struct reading {
    enum tag_quality quality;
    const char      *reason;     /* static; NULL for good quality */
    double           value;      /* none for bad quality */
    double           current;    /* mA; NAN: not a loop, or not read */
    uint64_t         unix_ms;    /* when the device answered */
};

unsigned       tag_register_count(const struct tag *t);
struct reading tag_decode(const struct tag *t, const uint16_t *registers, uint64_t unix_ms);
struct reading reading_failed(const char *reason, uint64_t unix_ms);
/* Whether `now` differs from the reading that was published last by more than the deadband, or in quality. */
bool tag_has_changed(const struct tag *t, const struct reading *last, const struct reading *now);
void tag_write_json(const struct tag *t, const struct reading *r, struct buffer *out);
