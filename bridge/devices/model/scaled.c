/* scaled.c - see scaled.h. */
#include "bridge/devices/model/scaled.h"

#include <float.h>
#include <math.h>
#include <stdlib.h>

#include "bridge/devices/model/quality.h"
#include "broker/lib/expr/json_text.h"

bool tag_is_scaled(const struct tag *t)
{
    return t->loop || t->scale != 1 || t->offset != 0;
}

static double loop_part(const struct tag_loop *loop, double raw)
{
    return (raw - loop->raw_4ma) / (loop->raw_20ma - loop->raw_4ma);
}

static double scale_number(const struct tag *t, double raw)
{
    if (t->loop)
        raw = t->loop->low + loop_part(t->loop, raw) * (t->loop->high - t->loop->low);
    return raw * t->scale + t->offset;
}

static double unscale_number(const struct tag *t, double value)
{
    const struct tag_loop *loop = t->loop;

    value = (value - t->offset) / t->scale;
    return loop ? loop->raw_4ma + (value - loop->low) / (loop->high - loop->low) * (loop->raw_20ma - loop->raw_4ma)
                : value;
}

static void put_rounded(struct buffer *out, double x, int digits)
{
    if (isfinite(x))
        buffer_printf(out, "%.*g", digits, x + 0.0);
    else
        buffer_append_view(out, VIEW("null"));
}

static void put_unchanged(struct buffer *out, const json_t *v)
{
    char *text = json_text_write(v, JSON_COMPACT | JSON_ENCODE_ANY);

    buffer_append_view(out, view_of(text ? text : "null"));
    free(text);
}

/* ---- readings ---- */

static void scale_elements(const struct tag *t, const json_t *v, struct buffer *out)
{
    if (json_is_number(v)) {
        put_rounded(out, scale_number(t, json_number_value(v)), DBL_DIG);
    } else if (json_is_array(v)) {
        buffer_append(out, "[", 1);
        for (size_t i = 0; i < json_array_size(v); i++) {
            buffer_append(out, ",", i > 0);
            scale_elements(t, json_array_get(v, i), out);
        }
        buffer_append(out, "]", 1);
    } else {
        put_unchanged(out, v);
    }
}

static void scale_array(const struct tag *t, struct tag_value *v, struct buffer *scratch)
{
    json_t *array =
        view_starts_with(v->text, VIEW("[")) ? json_text_read(v->text, JSON_DECODE_INT_AS_REAL, NULL) : NULL;

    if (!array)
        return;
    buffer_clear(scratch);
    scale_elements(t, array, scratch);
    v->text = buffer_view(scratch);
    json_decref(array);
}

static void scale_value(const struct tag *t, struct scaled *s, struct buffer *scratch)
{
    struct tag_value *v = &s->reading.value;
    double            raw;

    if (v->kind == TAG_VALUE_BOOL)
        v->truth = scale_number(t, v->truth) != 0;
    else if (v->kind == TAG_VALUE_JSON)
        scale_array(t, v, scratch);
    if (!tag_value_number(v, &raw))
        return;
    v->real = scale_number(t, raw);
    if (v->kind != TAG_VALUE_FLOAT || fabs(v->real) > FLT_MAX)
        v->kind = TAG_VALUE_DOUBLE;
    s->digits = v->kind == TAG_VALUE_DOUBLE ? DBL_DIG : t->loop ? FLT_DIG + 1 : 0;
    if (t->loop && isfinite(v->real))
        s->current_ma = round((4 + 16 * loop_part(t->loop, raw)) * 1e4) / 1e4;
}

struct scaled scaled_from_raw(const struct tag *t, const struct reading *raw, struct buffer *scratch)
{
    struct scaled     s = { .reading = *raw, .current_ma = NAN };

    if (raw->quality != QUALITY_BAD && tag_is_scaled(t))
        scale_value(t, &s, scratch);
    quality_judge_value(t, &s);
    return s;
}

void scaled_write_value(const struct scaled *s, struct buffer *out)
{
    if (s->digits && s->reading.value.kind != TAG_VALUE_NONE)
        put_rounded(out, s->reading.value.real, s->digits);
    else
        json_put_value(out, &s->reading.value);
}

void scaled_write(const struct tag *t, const struct scaled *s, int64_t received_ms, struct buffer *out)
{
    static const char *const qualities[] = { ",\"quality\":\"good\"", ",\"quality\":\"uncertain\"",
                                             ",\"quality\":\"bad\"" };
    const struct reading    *r = &s->reading;

    buffer_append_view(out, VIEW("\"value\":"));
    scaled_write_value(s, out);
    if (r->unit || t->unit) {
        buffer_append_view(out, VIEW(",\"unit\":"));
        json_put_string(out, view_of(r->unit ? r->unit : t->unit));
    }
    buffer_append_view(out, VIEW(",\"ts\":"));
    json_put_int(out, r->ts_ms);
    if (received_ms) {
        buffer_append_view(out, VIEW(",\"received\":"));
        json_put_int(out, received_ms);
    }
    buffer_append_view(out, view_of(qualities[r->quality]));
    if (r->reason) {
        buffer_append_view(out, VIEW(",\"reason\":"));
        json_put_string(out, view_of(r->reason));
    }
    if (isfinite(s->current_ma))
        buffer_printf(out, s->current_ma == floor(s->current_ma) ? ",\"ma\":%.1f" : ",\"ma\":%.15g", s->current_ma);
}

/* ---- commands ---- */

static enum command_result unscale_elements(const struct tag *t, const json_t *array, struct buffer *out)
{
    enum command_result result = COMMAND_OK;

    buffer_append(out, "[", 1);
    for (size_t i = 0; i < json_array_size(array) && result == COMMAND_OK; i++) {
        buffer_append(out, ",", i > 0);
        result = scaled_to_raw(t, json_array_get(array, i), out);
    }
    buffer_append(out, "]", 1);
    return result;
}

/* Beyond 4 to 20 mA, on a side for which the tag has no limit of its own. */
static bool leaves_loop(const struct tag *t, double value)
{
    double a, b;

    if (!t->loop)
        return false;
    a = t->loop->low * t->scale + t->offset;
    b = t->loop->high * t->scale + t->offset;
    return (!isfinite(t->min) && value < fmin(a, b)) || (!isfinite(t->max) && value > fmax(a, b));
}

/* Whatever is no number is invalid for a tag with limits, so that a driver's conversions cannot get around them. */
enum command_result scaled_to_raw(const struct tag *t, const json_t *value, struct buffer *out)
{
    bool                has_limits = isfinite(t->min) || isfinite(t->max);
    struct tag_value    number;
    enum command_result result;

    if (!has_limits && !tag_is_scaled(t)) {
        put_unchanged(out, value);
        return COMMAND_OK;
    }
    if (json_is_array(value))
        return unscale_elements(t, value, out);
    if (json_is_boolean(value) && !has_limits) {
        buffer_append_view(out, (scale_number(t, 1) != 0) == json_is_true(value) ? VIEW("true") : VIEW("false"));
        return COMMAND_OK;
    }
    result = tag_value_from_json(value, TAG_F64, NULL, &number);
    if (result != COMMAND_OK)
        return result;
    if (number.real < t->min || number.real > t->max || leaves_loop(t, number.real) ||
        !isfinite(unscale_number(t, number.real)))
        return COMMAND_OUT_OF_RANGE;
    if (tag_is_scaled(t))
        put_rounded(out, unscale_number(t, number.real), DBL_DIG);
    else
        put_unchanged(out, value);
    return COMMAND_OK;
}

/* The tolerance absorbs floating-point error: 2.4 / 0.1 is slightly less than 24. */
struct rounding scaled_rounding(const struct tag *t)
{
    const double tolerance = 1e-5;
    double       a = unscale_number(t, t->min), b = unscale_number(t, t->max);

    return (struct rounding){ ceil(fmin(a, b) - tolerance), floor(fmax(a, b) + tolerance) };
}
