/* value.c - see value.h. */
#include "bridge/devices/value.h"

#include <errno.h>
#include <float.h>
#include <math.h>
#include <stdio.h>
#include <stdlib.h>
#include <strings.h>
#include <time.h>

#include "broker/lib/base/base64.h"
#include "broker/lib/base/text/json_escape.h"
#include "broker/lib/base/text/unicode.h"
#include "broker/lib/expr/json_text.h"

const char *command_result_name(enum command_result result)
{
    static const char *const names[COMMAND_RESULTS] = { "ok",      "denied",  "not_writable", "out_of_range", "expired",
                                                        "offline", "invalid", "failed",       "unknown" };

    return names[result];
}

/* ---- types ---- */

static const struct {
    const char     *word;
    unsigned        size;
    enum value_kind kind;
} types[] = {
    [TAG_BOOL] = { "bool", 1, TAG_VALUE_BOOL }, [TAG_U8] = { "u8", 1, TAG_VALUE_UINT },
    [TAG_I8] = { "i8", 1, TAG_VALUE_INT },      [TAG_U16] = { "u16", 2, TAG_VALUE_UINT },
    [TAG_I16] = { "i16", 2, TAG_VALUE_INT },    [TAG_U32] = { "u32", 4, TAG_VALUE_UINT },
    [TAG_I32] = { "i32", 4, TAG_VALUE_INT },    [TAG_U64] = { "u64", 8, TAG_VALUE_UINT },
    [TAG_I64] = { "i64", 8, TAG_VALUE_INT },    [TAG_F32] = { "f32", 4, TAG_VALUE_FLOAT },
    [TAG_F64] = { "f64", 8, TAG_VALUE_DOUBLE }, [TAG_STRING] = { "string", 0, TAG_VALUE_STRING },
};

bool tag_type_parse(const char *word, enum tag_type *out)
{
    for (size_t i = 0; word && i < ARRAY_LEN(types); i++) {
        if (strcasecmp(word, types[i].word) == 0) {
            *out = (enum tag_type)i;
            return true;
        }
    }
    return false;
}

unsigned tag_type_size(enum tag_type type)
{
    return types[type].size;
}

static uint64_t mask_of(enum tag_type type)
{
    return types[type].size == 8 ? UINT64_MAX : (UINT64_C(1) << 8 * types[type].size) - 1;
}

struct tag_value tag_value_from_bits(enum tag_type type, uint64_t bits)
{
    struct tag_value v = { .kind = types[type].kind };
    uint64_t         mask = mask_of(type);
    uint32_t         low = (uint32_t)bits;
    float            single;

    bits &= mask;
    switch (v.kind) {
    case TAG_VALUE_BOOL: v.truth = bits != 0; break;
    case TAG_VALUE_INT: v.integer = (int64_t)(bits > mask / 2 ? bits | ~mask : bits); break;
    case TAG_VALUE_UINT: v.natural = bits; break;
    case TAG_VALUE_FLOAT:
        memcpy(&single, &low, sizeof(single));
        v.real = single;
        break;
    case TAG_VALUE_DOUBLE: memcpy(&v.real, &bits, sizeof(bits)); break;
    default: v.kind = TAG_VALUE_NONE; break;
    }
    return v;
}

uint64_t tag_value_to_bits(enum tag_type type, const struct tag_value *v)
{
    float    single;
    uint32_t low;

    if (v->kind == TAG_VALUE_BOOL)
        return v->truth;
    if (v->kind != TAG_VALUE_FLOAT)
        return v->natural & mask_of(type);
    single = (float)v->real;
    memcpy(&low, &single, sizeof(low));
    return low;
}

bool tag_value_number(const struct tag_value *v, double *out)
{
    switch (v->kind) {
    case TAG_VALUE_INT: *out = (double)v->integer; return true;
    case TAG_VALUE_UINT: *out = (double)v->natural; return true;
    case TAG_VALUE_FLOAT:
    case TAG_VALUE_DOUBLE: *out = v->real; return true;
    default: return false;
    }
}

/* json_text_read() with JSON_TEXT_KEEP_NUMBERS gives a number beyond 64 bits as a string with this mark before its digits. */
#define LONG_NUMBER_MARK VIEW("\0number:")

static bool is_long_number(const json_t *json)
{
    struct view text = json_string_view(json);
    size_t      mark = LONG_NUMBER_MARK.len;

    return text.len > mark && view_starts_with(text, LONG_NUMBER_MARK) &&
           strspn(text.p + mark, "0123456789+-.eE") == text.len - mark;
}

bool json_is_text(const json_t *json)
{
    return json_is_string(json) && !is_long_number(json);
}

static bool read_number(const json_t *json, long double *out)
{
    if (json_is_integer(json))
        *out = (long double)json_integer_value(json);
    else if (json_is_real(json))
        *out = json_real_value(json);
    else if (is_long_number(json))
        *out = strtold(json_string_value(json) + LONG_NUMBER_MARK.len, NULL);
    else
        return false;
    return true;
}

static enum command_result convert_integer(long double n, enum tag_type type, const struct rounding *rounding,
                                           struct tag_value *out)
{
    uint64_t    mask = mask_of(type);
    bool        is_signed = types[type].kind == TAG_VALUE_INT;
    long double most = (long double)(is_signed ? mask >> 1 : mask), whole = roundl(n);

    if (whole != n && !rounding)
        return COMMAND_INVALID;
    if (rounding && rounding->min > rounding->max)
        return COMMAND_OUT_OF_RANGE;
    if (rounding)
        whole = fminl(fmaxl(whole, rounding->min), rounding->max);
    if (whole >= most + 1 || whole < (is_signed ? -most - 1 : 0))
        return COMMAND_OUT_OF_RANGE;
    out->kind = types[type].kind;
    if (is_signed)
        out->integer = (int64_t)whole;
    else
        out->natural = whole > 0 ? (uint64_t)whole : 0;
    return COMMAND_OK;
}

/* On ARMv7 a long double has only 53 bits, so an integer of 64 bits does not pass through one. False: it is no such integer. */
static bool convert_exactly(const json_t *json, enum tag_type type, struct tag_value *out)
{
    const char *digits = is_long_number(json) ? json_string_value(json) + LONG_NUMBER_MARK.len : "";
    json_int_t  integer = json_integer_value(json);
    uint64_t    natural = (uint64_t)integer;

    errno = 0;
    if (*digits && strspn(digits, "0123456789") == strlen(digits))
        natural = strtoull(digits, NULL, 10);
    else if (!json_is_integer(json))
        return false;
    if (errno || mask_of(type) != UINT64_MAX ||
        (types[type].kind == TAG_VALUE_INT ? *digits && natural > INT64_MAX : integer < 0))
        return false;
    *out = (struct tag_value){ .kind = types[type].kind, .natural = natural };
    return true;
}

enum command_result tag_value_from_json(const json_t *json, enum tag_type type, const struct rounding *rounding,
                                        struct tag_value *out)
{
    long double n;

    if (type == TAG_STRING) {
        if (!json_is_text(json))
            return COMMAND_INVALID;
        *out = (struct tag_value){ .kind = TAG_VALUE_STRING, .text = json_string_view(json) };
        return COMMAND_OK;
    }
    if (type == TAG_BOOL) {
        json_int_t digit = json_is_integer(json) ? json_integer_value(json) : -1;

        if (!json_is_boolean(json) && digit != 0 && digit != 1)
            return COMMAND_INVALID;
        *out = (struct tag_value){ .kind = TAG_VALUE_BOOL, .truth = json_is_true(json) || digit == 1 };
        return COMMAND_OK;
    }
    if (!read_number(json, &n))
        return COMMAND_INVALID;
    if (type != TAG_F32 && type != TAG_F64) {
        enum command_result result;

        if (!rounding && convert_exactly(json, type, out))
            return COMMAND_OK;
        result = convert_integer(n, type, rounding, out);
        /* With a point or an exponent, it was read as a double, and its last digits are lost. */
        return result == COMMAND_OK && !rounding && fabsl(n) >= 0x1p53L ? COMMAND_INVALID : result;
    }
    if (type == TAG_F32 ? !isfinite((float)n) : !isfinite((double)n))
        return COMMAND_OUT_OF_RANGE;
    *out = (struct tag_value){ .kind = types[type].kind, .real = type == TAG_F32 ? (float)n : (double)n };
    return COMMAND_OK;
}

/* ---- JSON ---- */

void json_put_uint(struct buffer *out, uint64_t n)
{
    char digits[20], *first = digits + sizeof(digits);

    do {
        *--first = (char)('0' + n % 10);
        n /= 10;
    } while (n > 0);
    buffer_append(out, first, (size_t)(digits + sizeof(digits) - first));
}

void json_put_int(struct buffer *out, int64_t n)
{
    if (n < 0)
        buffer_append(out, "-", 1);
    json_put_uint(out, n < 0 ? -(uint64_t)n : (uint64_t)n);
}

/* Every decimal of FLT_DIG or DBL_DIG digits survives the trip, and %g drops trailing zeros, so the search begins there.
 * Subnormal numbers have fewer digits. */
static void put_shortest(struct buffer *out, double x, bool is_single)
{
    bool is_subnormal = fabs(x) < (is_single ? FLT_MIN : DBL_MIN);
    int  digits = is_subnormal ? 1 : is_single ? FLT_DIG : DBL_DIG;
    char text[48];

    if (!isfinite(x)) {
        buffer_append_view(out, VIEW("null"));
        return;
    }
    if (fabs(x) < (is_single ? 0x1p24 : 1e15) && x == (double)(int64_t)x) {
        json_put_int(out, (int64_t)x);
        return;
    }
    for (;; digits++) {
        (void)snprintf(text, sizeof(text), "%.*g", digits, x);
        if (digits >= DBL_DECIMAL_DIG || (is_single ? strtof(text, NULL) == (float)x : strtod(text, NULL) == x))
            break;
    }
    buffer_append_view(out, view_of(text));
}

void json_put_float(struct buffer *out, float x)
{
    put_shortest(out, x, true);
}

void json_put_double(struct buffer *out, double x)
{
    put_shortest(out, x, false);
}

void json_put_string(struct buffer *out, struct view text)
{
    buffer_append(out, "\"", 1);
    json_escape(text, !unicode_is_valid(text), out);
    buffer_append(out, "\"", 1);
}

void json_put_base64(struct buffer *out, struct view bytes)
{
    buffer_append(out, "\"", 1);
    base64_write(bytes, out);
    buffer_append(out, "\"", 1);
}

void json_put_date(struct buffer *out, int64_t unix_s, uint32_t nanoseconds)
{
    time_t    seconds = (time_t)unix_s;
    struct tm t;

    if (!gmtime_r(&seconds, &t) || t.tm_year < -1900 || t.tm_year > 9999 - 1900 || nanoseconds > 999999999) {
        buffer_append_view(out, VIEW("null"));
        return;
    }
    buffer_printf(out, "\"%04d-%02d-%02dT%02d:%02d:%02d", t.tm_year + 1900, t.tm_mon + 1, t.tm_mday, t.tm_hour,
                  t.tm_min, t.tm_sec);
    if (nanoseconds % 1000)
        buffer_printf(out, ".%09u", nanoseconds);
    else if (nanoseconds % 1000000)
        buffer_printf(out, ".%06u", nanoseconds / 1000);
    else if (nanoseconds)
        buffer_printf(out, ".%03u", nanoseconds / 1000000);
    buffer_append_view(out, VIEW("Z\""));
}

void json_put_value(struct buffer *out, const struct tag_value *v)
{
    switch (v->kind) {
    case TAG_VALUE_NONE: buffer_append_view(out, VIEW("null")); break;
    case TAG_VALUE_BOOL: buffer_append_view(out, v->truth ? VIEW("true") : VIEW("false")); break;
    case TAG_VALUE_INT: json_put_int(out, v->integer); break;
    case TAG_VALUE_UINT: json_put_uint(out, v->natural); break;
    case TAG_VALUE_FLOAT: json_put_float(out, (float)v->real); break;
    case TAG_VALUE_DOUBLE: json_put_double(out, v->real); break;
    case TAG_VALUE_STRING: json_put_string(out, v->text); break;
    case TAG_VALUE_JSON: buffer_append_view(out, v->text.len ? v->text : VIEW("null")); break;
    }
}
