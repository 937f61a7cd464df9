/* tag_state.c - see tag_state.h. */
#include "bridge/devices/model/tag_state.h"

#include <math.h>
#include <stdlib.h>

#include "bridge/devices/model/quality.h"
#include "broker/lib/base/mem.h"

static bool has_text(const struct tag_value *v)
{
    return v->kind == TAG_VALUE_STRING || v->kind == TAG_VALUE_JSON;
}

static void free_text(const struct tag_value *v)
{
    if (has_text(v))
        free((char *)(uintptr_t)v->text.p);
}

void tag_state_note_outage(const struct model *m, struct tag_state *s, int64_t ts_ms)
{
    s->outage_ms = s->awaits_recovery ? later_of(s->outage_ms, ts_ms) : ts_ms;
    s->awaits_recovery = !m->_output->is_plain && !m->settings->driver->delivers_late;
}

void tag_state_init(const struct model *m, struct tag_state *s, int64_t unix_ms)
{
    s->has_gap = !m->_output->is_plain;
    s->type = TAG_UNKNOWN;
    tag_state_note_outage(m, s, unix_ms - 1);
}

void tag_state_fini(struct tag_state *s)
{
    free_text(&s->last.reading.value);
    window_free(s->window);
}

void tag_state_note_gap(struct tag_state *s)
{
    s->has_gap = true;
    s->gap_is_shown = false;
}

bool tag_state_is_bad(const struct tag_state *s)
{
    return s->is_masked || s->last.reading.quality == QUALITY_BAD;
}

struct scaled tag_state_current(const struct model *m, const struct tag_state *s)
{
    if (!s->is_masked)
        return s->last;
    return quality_of_outage(m->reason, s->outage_ms);
}

bool tag_state_has_drifted(const struct tag_state *s)
{
    double number;

    return tag_value_number(&s->last.reading.value, &number) && s->last.reading.value.natural != s->published.bits;
}

struct scaled tag_state_repeated(const struct model *m, const struct tag_state *s)
{
    struct scaled r = tag_state_current(m, s);

    if (m->_output->is_plain) {
        r.reading.ts_ms = m->_unix_ms;
    } else if (!s->is_masked && tag_state_has_drifted(s)) {
        r.reading.value.natural = s->published.bits;
        r.reading.ts_ms = s->published.ts_ms;
        r.current_ma = s->published.current_ma;
    }
    return r;
}

/* Integers are subtracted as integers, because a double does not hold all of 64 bits. */
static bool leaves_deadband(const struct tag_value *now, uint64_t bits, double deadband)
{
    struct tag_value last = { .natural = bits };
    bool             has_risen = now->kind == TAG_VALUE_INT ? now->integer > last.integer : now->natural > bits;
    uint64_t         distance = has_risen ? now->natural - bits : bits - now->natural;

    if (now->kind != TAG_VALUE_INT && now->kind != TAG_VALUE_UINT)
        return fabs(now->real - last.real) > deadband;
    return deadband < 0 || (deadband < 0x1p64 && distance > (uint64_t)deadband);
}

bool tag_state_differs(const struct reading *last, uint64_t bits, const struct reading *now, double deadband)
{
    enum value_kind kind = now->value.kind;

    if (last->quality != now->quality || last->reason != now->reason || last->unit != now->unit ||
        last->value.kind != kind)
        return true;
    if (has_text(&now->value))
        return !view_eq(last->value.text, now->value.text);
    if (kind == TAG_VALUE_NONE || kind == TAG_VALUE_BOOL)
        return kind == TAG_VALUE_BOOL && last->value.truth != now->value.truth;
    return leaves_deadband(&now->value, bits, deadband);
}

void tag_state_keep(struct model *m, struct tag_state *s, struct scaled now, bool is_masked)
{
    struct tag_value *v = &now.reading.value;

    if (has_text(v))
        v->text.p = mem_strndup(v->text);
    free_text(&s->last.reading.value);
    if (!tag_state_is_bad(s) || s->is_masked)
        s->bad_since_ms = m->_now_ms;
    m->bad_tags -= tag_state_is_bad(s);
    m->doubted_tags += (uint32_t)now.is_doubted - s->last.is_doubted;
    s->last = now;
    s->has_reading = true;
    s->is_masked = is_masked;
    s->received_ms = m->_unix_ms;
    m->bad_tags += tag_state_is_bad(s);
}
