/* quality.c - see quality.h. */
#include "bridge/devices/model/quality.h"

#include <math.h>

#include "bridge/devices/engineering_unit.h"

static const struct {
    const char *reason, *detail;
} halts[DEVICE_MODES] = {
    [MODE_STOP] = { "cpu_stop", "the CPU answers, but is in STOP, so its values are frozen" },
    [MODE_STARTUP] = { "cpu_startup", "the CPU answers, but is starting up" },
    [MODE_HOLD] = { "cpu_hold", "the CPU answers, but is in HOLD at a breakpoint, so its values are frozen" },
    [MODE_DEFECT] = { "cpu_defect", "the CPU reports that it is defective or has no power" },
};

const char *quality_halt_reason(enum device_mode mode)
{
    assert(halts[mode].reason);
    return halts[mode].reason;
}

const char *quality_halt_detail(enum device_mode mode)
{
    assert(halts[mode].reason);
    return halts[mode].detail;
}

bool quality_is_halt_reason(const char *reason)
{
    bool found = false;

    for (size_t i = 0; i < ARRAY_LEN(halts); i++)
        found |= halts[i].reason && strcmp(halts[i].reason, reason) == 0;
    return found;
}

static void lower_quality(struct reading *r, enum quality quality, const char *reason)
{
    r->quality = quality;
    r->reason = reason;
}

/* NAMUR NE 43: 3.8 to 20.5 mA is a measurement, and at most 3.6 or at least 21 mA is the instrument's failure signal. */
static void judge_loop(double ma, struct reading *r)
{
    if (ma <= 3.6 || ma >= 21)
        lower_quality(r, QUALITY_BAD, ma < 4 ? "ne43_failure_low" : "ne43_failure_high");
    else if ((ma < 3.8 || ma > 20.5) && r->quality == QUALITY_GOOD)
        lower_quality(r, QUALITY_UNCERTAIN, ma < 4 ? "ne43_under_range" : "ne43_over_range");
}

/* A text, a date or a structure cannot be scaled, and would pass for the scaled value. */
static bool lacks_number(const struct tag *t, const struct tag_value *v)
{
    if (v->kind == TAG_VALUE_STRING ||
        (v->kind == TAG_VALUE_JSON && v->text.len > 0 && (*v->text.p == '{' || *v->text.p == '"')))
        return tag_is_scaled(t);
    return (v->kind == TAG_VALUE_FLOAT || v->kind == TAG_VALUE_DOUBLE) && !isfinite(v->real);
}

void quality_judge_value(const struct tag *t, struct scaled *s)
{
    struct reading *r = &s->reading;

    if (r->quality != QUALITY_BAD && lacks_number(t, &r->value))
        lower_quality(r, QUALITY_BAD, "not_a_number");
    else if (!isnan(s->current_ma))
        judge_loop(s->current_ma, r);
    if (r->quality == QUALITY_BAD)
        r->value = (struct tag_value){ .kind = TAG_VALUE_NONE };
}

void quality_judge_window(uint64_t valid_samples, uint64_t invalid_samples, struct reading *r)
{
    if (invalid_samples > 0)
        lower_quality(r, valid_samples > 0 ? QUALITY_UNCERTAIN : QUALITY_BAD, "not_a_number");
}

struct scaled quality_of_outage(const char *reason, int64_t ts_ms)
{
    return (struct scaled){ .reading = { .quality = QUALITY_BAD, .reason = reason, .ts_ms = ts_ms }, .current_ma = NAN };
}

/* The unit of a scaled tag is that of the result, and says nothing about the raw value. Its scaling was written for one unit
 * of the device, though, so a change of that unit makes it wrong. NULL: any unit will do. */
static const char *expected_unit(const struct tag *t, const char *first_unit)
{
    if (t->raw_unit)
        return t->raw_unit;
    return tag_is_scaled(t) ? first_unit : t->unit;
}

/* True: the device's unit contradicts the tag. */
static bool judge_unit(const struct tag *t, const char *first_unit, struct reading *r)
{
    const char *expected = expected_unit(t, first_unit);
    bool        is_wrong = expected && !engineering_units_agree(expected, r->unit);

    if (tag_is_scaled(t) || (t->unit && !is_wrong))
        r->unit = NULL;
    return is_wrong;
}

void quality_judge(const struct tag *t, enum device_mode mode, const char *first_unit, struct scaled *s)
{
    struct reading *r = &s->reading;
    const char     *doubt = NULL;

    if (r->unit && judge_unit(t, first_unit, r))
        doubt = "unit_mismatch";
    if (r->is_stale)
        doubt = "source_silent";
    if (mode_is_halted(mode))
        doubt = quality_halt_reason(mode);
    s->is_doubted = doubt && r->quality != QUALITY_BAD;
    if (s->is_doubted)
        lower_quality(r, QUALITY_UNCERTAIN, doubt);
}
