/* readings.c - see readings.h. */
#include "bridge/devices/model/readings.h"

#include <math.h>

#include "bridge/devices/model/quality.h"
#include "bridge/devices/model/sending.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/metrics.h"

enum { REASONS_MAX = 500 };

const char *readings_keep_reason(struct model *m, const char *reason)
{
    if (!reason)
        return NULL;
    for (unsigned i = 0; i < m->_reason_count; i++) {
        if (strcmp(m->_reasons[i], reason) == 0)
            return m->_reasons[i];
    }
    if (m->_reason_count == REASONS_MAX)
        return "other";
    m->_reasons = mem_realloc((void *)m->_reasons, (m->_reason_count + 1) * sizeof(*m->_reasons));
    return m->_reasons[m->_reason_count++] = mem_strdup(reason);
}

static bool is_failure(const struct scaled *s)
{
    return s->reading.quality == QUALITY_BAD || s->is_doubted;
}

/* A tag's failure may have the broker's time while the device's clock is ahead, or the source time of the last value. A query for the
 * newest `ts` must still find it. What a gateway replays keeps its time. */
static void order_failure(const struct model *m, const struct tag_state *s, struct scaled *now)
{
    if (!is_failure(now) || !s->has_reading || m->_output->is_plain ||
        (m->settings->driver->delivers_late && !now->reading.is_stale))
        return;
    if (!is_failure(&s->last))
        now->reading.ts_ms = later_of(now->reading.ts_ms, s->published.ts_ms + 1);
    else if (now->reading.quality == QUALITY_BAD)
        now->reading.ts_ms = later_of(now->reading.ts_ms, s->published.ts_ms);
}

/* Each value of a life bit would be a stored message. */
static bool has_changed(const struct tag *t, const struct tag_state *s, const struct reading *now)
{
    if (UNLIKELY(t->is_life_bit))
        return s->last.reading.quality != now->quality || s->last.reading.reason != now->reason;
    return tag_state_differs(&s->last.reading, s->published.bits, now, t->deadband);
}

/* The plain form has no "repeat", so its heartbeat is a new reading. */
static void take_reading(struct model *m, uint32_t tag, struct scaled now, bool is_window)
{
    struct tag_state     *s = &m->_tags[tag];
    const struct reading *last = &s->last.reading;
    struct reading       *r = &now.reading;
    bool                  is_plain = m->_output->is_plain, is_constant, is_news;

    m->readings++;
    r->unit = readings_keep_reason(m, r->unit);
    s->first_unit = s->first_unit ? s->first_unit : r->unit;
    quality_judge(&m->settings->tags[tag], MODE_RUN, s->first_unit, &now);
    r->reason = readings_keep_reason(m, r->reason);
    if (r->gap && !is_plain)
        tag_state_note_gap(s);
    is_constant = s->is_masked && s->has_reading && !is_window && !s->is_kept_back &&
                  !tag_state_differs(last, s->published.bits, r, 0);
    if (s->is_masked && mode_is_halted(m->mode)) {
        s->is_kept_back = !is_constant;
        tag_state_keep(m, s, now, true);
        return;
    }
    order_failure(m, s, &now);
    if (!s->is_masked && is_failure(&s->last) && r->quality < last->quality)
        tag_state_note_outage(m, s, s->published.ts_ms);
    is_news = !s->has_reading || s->is_masked || is_window || (s->has_gap && r->quality != QUALITY_BAD) ||
              (is_plain && m->_now_ms >= s->due_ms) || has_changed(&m->settings->tags[tag], s, r);
    tag_state_keep(m, s, now, false);
    if (UNLIKELY(m->settings->tags[tag].is_handshake))
        m->_output->handshake_read(m, tag, s->has_gap);
    if (is_news)
        sending_publish_tag(m, tag, is_constant ? OCCASION_CONSTANT : OCCASION_NEWS);
    if (r->reason && !is_plain && strcmp(r->reason, "no_answer") == 0)
        s->has_gap = s->gap_is_shown = true;
}

struct window_target {
    struct model        *model;
    uint32_t             tag;
    struct window_output output;
};

static void on_window(void *arg, const struct reading *r)
{
    const struct window_target *to = arg;

    take_reading(to->model, to->tag, (struct scaled){ .reading = *r, .current_ma = NAN }, true);
}

static void on_block(void *arg, struct view block)
{
    const struct window_target *to = arg;
    const struct tag           *t = &to->model->settings->tags[to->tag];
    struct device_message       message = { .payload = block, .qos = (uint8_t)to->model->settings->qos, .is_reading = true, .cannot_wait = true };

    if (!sending_publish(to->model, t->topic, t->name, "block", message))
        tag_state_note_gap(&to->model->_tags[to->tag]);
}

static const struct window_output *window_output_of(struct model *m, uint32_t tag, struct window_target *to)
{
    *to = (struct window_target){ m, tag, { on_window, on_block, to, m->_output->max_payload_bytes } };
    return &to->output;
}

void readings_reset_window(struct model *m, uint32_t tag)
{
    struct window_target to;

    if (m->_tags[tag].window)
        window_reset(m->_tags[tag].window, window_output_of(m, tag, &to));
}

void readings_apply(struct model *m, uint32_t tag, struct cursor *c)
{
    struct buffer  scratch = { 0 };
    struct reading raw;
    struct wire_words words;

    wire_read_reading(c, &raw, &words);
    metric_inc(METRIC_DEVICES_READINGS);
    if (raw.quality == QUALITY_BAD && m->_tags[tag].window) {
        readings_reset_window(m, tag);
        m->_tags[tag].has_gap = m->_tags[tag].gap_is_shown = true;
    }
    take_reading(m, tag, scaled_from_raw(&m->settings->tags[tag], &raw, &scratch), false);
    buffer_fini(&scratch);
}

void readings_apply_samples(struct model *m, uint32_t tag, struct cursor *c)
{
    struct tag_state    *s = &m->_tags[tag];
    struct window_target to;
    struct samples       samples;
    struct wire_words    words;
    struct view          values = wire_read_samples(c, &samples, &words);

    samples.unit = readings_keep_reason(m, samples.unit);
    if (!s->window)
        s->window = window_new();
    window_add(s->window, &m->settings->tags[tag], &samples, values, m->_now_ms, window_output_of(m, tag, &to));
    sending_schedule(m, window_expire(s->window, m->_now_ms, &to.output));
}

void readings_apply_gap(struct model *m, uint32_t tag, bool was_missed)
{
    uint32_t first = tag == DEVICE_ALL_TAGS ? 0 : tag, end = tag == DEVICE_ALL_TAGS ? m->settings->tag_count : tag + 1;

    for (uint32_t i = first; i < end && !m->_output->is_plain; i++)
        tag_state_note_gap(&m->_tags[i]);
    if (was_missed) {
        m->missed_periods += end - first;
        metric_add(METRIC_DEVICES_MISSED, end - first);
    }
}

void readings_tick(struct model *m, uint32_t tag)
{
    struct tag_state    *s = &m->_tags[tag];
    struct window_target to;

    if (s->window)
        sending_schedule(m, window_expire(s->window, m->_now_ms, window_output_of(m, tag, &to)));
    if (s->due_ms > m->_now_ms)
        sending_schedule(m, s->due_ms);
    else if (s->due_ms && (!m->_output->is_plain || tag_state_is_bad(s) || s->was_refused))
        sending_publish_tag(m, tag, OCCASION_HEARTBEAT);
}
