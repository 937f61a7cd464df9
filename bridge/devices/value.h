#pragma once
/*
 * value.h - the value of a tag, a reading of it, and their JSON.
 *
 * Ownership  `text`, `reason` and `unit` are borrowed for the call that takes them.
 * Threads    any.
 */
#include <jansson.h>

#include "broker/lib/base/buffer.h"

enum value_kind {
    TAG_VALUE_NONE,
    TAG_VALUE_BOOL,
    TAG_VALUE_INT,
    TAG_VALUE_UINT,
    TAG_VALUE_FLOAT,  /* 32 bits: published with the digits of that width */
    TAG_VALUE_DOUBLE,
    TAG_VALUE_STRING, /* any bytes; what is not UTF-8 is read as ISO 8859-1 */
    TAG_VALUE_JSON,   /* an array or a structure, which the driver has written with the json_put_*() functions */
};

struct tag_value {
    enum value_kind kind;
    union {
        bool        truth;
        int64_t     integer;
        uint64_t    natural;
        double      real; /* FLOAT and DOUBLE; the tag model makes NaN and infinity bad, with the reason not_a_number */
        struct view text; /* STRING and JSON */
    };
};

enum quality { QUALITY_GOOD, QUALITY_UNCERTAIN, QUALITY_BAD };

struct reading {
    struct tag_value value; /* raw: the tag model scales it. Ignored with bad quality. */
    const char      *reason; /* NULL: none. A word of at most 63 bytes; good quality may have one too. */
    const char      *unit;   /* of the raw value, as the device names it; NULL: it does not */
    int64_t          ts_ms;  /* the source time since 1970; 0: now, because the device has no clock */
    enum quality     quality; /* as the device reports it; model/quality.h has the last word */
    bool             gap;     /* values before this one may have been lost */
    bool             is_stale; /* it is the last value of a source that has gone silent */
};

static inline struct reading reading_bad(const char *reason)
{
    return (struct reading){ .quality = QUALITY_BAD, .reason = reason };
}

/* The operating mode of a controller. In those after MODE_RUN it answers, but its program does not run. */
enum device_mode { MODE_UNKNOWN, MODE_RUN, MODE_STOP, MODE_STARTUP, MODE_HOLD, MODE_DEFECT, DEVICE_MODES };

static inline bool mode_is_halted(enum device_mode mode)
{
    return mode > MODE_RUN;
}

/* What the sender of a command is told. A driver does not answer COMMAND_DENIED. */
enum command_result {
    COMMAND_OK,
    COMMAND_DENIED,
    COMMAND_NOT_WRITABLE,
    COMMAND_OUT_OF_RANGE,
    COMMAND_EXPIRED,
    COMMAND_OFFLINE, /* nothing was sent to the device */
    COMMAND_INVALID,
    COMMAND_FAILED,  /* the device has refused it */
    COMMAND_UNKNOWN, /* it may have been executed */
    COMMAND_RESULTS
};
const char *command_result_name(enum command_result result);

/* ---- the types that several drivers have ---- */

#define TAG_TYPE_WORDS "bool u8 i8 u16 i16 u32 i32 u64 i64 f32 f64 string"
enum tag_type {
    TAG_BOOL,
    TAG_U8,
    TAG_I8,
    TAG_U16,
    TAG_I16,
    TAG_U32,
    TAG_I32,
    TAG_U64,
    TAG_I64,
    TAG_F32,
    TAG_F64,
    TAG_STRING,
    /* Only a driver states these: RFC 3339 text; an array or a structure; none is known. */
    TAG_TIME,
    TAG_COMPOUND,
    TAG_UNKNOWN
};

/* One of TAG_TYPE_WORDS, in any letter case. */
MUST_USE bool tag_type_parse(const char *word, enum tag_type *out);
/* In bytes; 0 for a string. */
unsigned tag_type_size(enum tag_type type);
/* The value that the low tag_type_size() bytes of `bits` stand for, and the reverse. Not for strings. */
struct tag_value tag_value_from_bits(enum tag_type type, uint64_t bits);
uint64_t         tag_value_to_bits(enum tag_type type, const struct tag_value *v);

/* A number is rounded to the nearest integer within these limits, which are integers or infinite. */
struct rounding {
    double min, max;
};

/* Converts a command's value, or a part of it: COMMAND_OK, COMMAND_INVALID or COMMAND_OUT_OF_RANGE. It takes every u64. A
 * fraction is invalid for an integer if `rounding` is NULL. A string is borrowed from `json`. */
MUST_USE enum command_result tag_value_from_json(const json_t *json, enum tag_type type,
                                                 const struct rounding *rounding, struct tag_value *out);
/* A string, and not a number beyond 64 bits, which a command's JSON also holds as one. */
bool json_is_text(const json_t *json);
/* False: it is no number. A boolean is none. */
MUST_USE bool tag_value_number(const struct tag_value *v, double *out);

/* ---- JSON text, appended to `out` ---- */

void json_put_value(struct buffer *out, const struct tag_value *v);
void json_put_int(struct buffer *out, int64_t n);
void json_put_uint(struct buffer *out, uint64_t n);
/* The shortest text that reads back the same at that width; null for NaN and infinity. */
void json_put_float(struct buffer *out, float x);
void json_put_double(struct buffer *out, double x);
/* With quotes. */
void json_put_string(struct buffer *out, struct view text);
void json_put_base64(struct buffer *out, struct view bytes);
/* RFC 3339 in UTC, with quotes, and with 0, 3, 6 or 9 decimals. null outside the years 0 to 9999. */
void json_put_date(struct buffer *out, int64_t unix_s, uint32_t nanoseconds);
