/* sending.c - see sending.h. */
#include "bridge/devices/model/sending.h"

#include "broker/lib/base/clock.h"
#include "broker/lib/base/metrics.h"
#include "broker/lib/expr/json_text.h"

enum { RECOVERY_MS = 2000, SPREAD_FROM_TAGS = 100 };

#define REPEAT_MEMBER ",\"repeat\":true"
#define GAP_END       ",\"gap\":true}"

void sending_schedule(struct model *m, uint64_t due_ms)
{
    m->_due_ms = min_u64(m->_due_ms, due_ms);
}

struct view sending_add_gap(struct view json, struct buffer *space)
{
    struct view end = VIEW(GAP_END);

    if (json.len <= strlen("{}") || (json.len > end.len && view_eq(view_skip(json, json.len - end.len), end)))
        return json;
    buffer_append(space, json.p, json.len - 1);
    buffer_append_view(space, end);
    return buffer_view(space);
}

bool sending_publish(struct model *m, const char *own_topic, const char *level, const char *sublevel,
                     struct device_message message)
{
    char          space[2 * KIB]; /* the reader limits topics and names */
    const char   *parts[] = { own_topic ? own_topic : m->settings->topic, own_topic ? NULL : level, sublevel };
    size_t        len = 0;

    for (size_t i = 0; i < ARRAY_LEN(parts); i++) {
        if (!parts[i])
            continue;
        if (len > 0)
            space[len++] = '/';
        assert(len + strlen(parts[i]) < sizeof(space));
        len = (size_t)(stpcpy(space + len, parts[i]) - space);
    }
    message.topic = (struct view){ space, len };
    if (m->_output->publish(m->_output->arg, &message))
        return true;
    m->refused++;
    metric_inc(METRIC_DEVICES_REFUSED);
    return false;
}

static struct device_message data_message(const struct model *m, struct view payload)
{
    return (struct device_message){ .payload = payload, .qos = (uint8_t)m->settings->qos, .retain = m->settings->retain, .is_reading = true, .cannot_wait = true };
}

void sending_note_refusal(struct model *m, uint32_t tag)
{
    struct tag_state *s = &m->_tags[tag];

    tag_state_note_gap(s);
    s->was_refused = true;
    s->due_ms = min_u64(s->due_ms, m->_now_ms + SENDING_RETRY_MS);
    sending_schedule(m, s->due_ms);
}

/* Sends the first `len` bytes of the batch, which hold the tags in _batched. */
static void send_batch(struct model *m, size_t len)
{
    struct cursor tags = cursor_of(buffer_view(&m->_batched));
    struct buffer payload = { 0 };

    if (cursor_left(&tags) == 0)
        return;
    buffer_append_view(&payload, VIEW("{\"readings\":["));
    buffer_append(&payload, buffer_view(&m->_batch).p + 1, len - 1); /* each reading has a comma before it */
    buffer_append_view(&payload, VIEW("]}"));
    if (sending_publish(m, NULL, "data", NULL, data_message(m, buffer_view(&payload)))) {
        metric_add(METRIC_DEVICES_PUBLISHED, (long long)(cursor_left(&tags) / 4));
    } else {
        while (cursor_left(&tags) > 0)
            sending_note_refusal(m, (uint32_t)read_le(&tags, 4));
    }
    buffer_fini(&payload);
    buffer_consume(&m->_batch, len);
    buffer_clear(&m->_batched);
}

void sending_begin(struct model *m)
{
    m->_now_ms = clock_monotonic_ms();
    m->_unix_ms = (int64_t)clock_unix_ms();
}

void sending_end(struct model *m)
{
    send_batch(m, buffer_len(&m->_batch));
    buffer_release_if_empty(&m->_batch);
    buffer_release_if_empty(&m->_batched);
    if (m->_output->pass_ended)
        m->_output->pass_ended(m);
}

/* True: the reading that is being published shows the gap. A heartbeat has a value from before the gap, so like a bad
 * reading it leaves the gap for the next value too. */
static bool take_gap(struct model *m, struct tag_state *s, enum occasion occasion)
{
    bool has_no_new_value = tag_state_is_bad(s) || (occasion == OCCASION_HEARTBEAT && !s->was_refused);
    bool shows = s->has_gap && !(has_no_new_value && s->gap_is_shown);

    s->has_gap = s->has_gap && has_no_new_value && !m->_output->is_plain;
    s->gap_is_shown = s->has_gap;
    m->gaps += shows;
    if (shows)
        metric_inc(METRIC_DEVICES_GAPS);
    return shows;
}

/* A value that has not changed keeps its source time, which lies before the outage. A query for the newest `ts` would then find
 * the bad reading for ever. So the first repetition after an outage has a later time. A new value keeps its own, and is
 * repeated soon. */
static void order_after_outage(const struct model *m, struct tag_state *s, bool is_repetition, struct reading *r)
{
    if (!s->awaits_recovery || s->is_masked)
        return;
    if (is_repetition && r->ts_ms <= s->outage_ms)
        s->last.reading.ts_ms = r->ts_ms = later_of(m->_unix_ms, s->outage_ms + 1);
    s->awaits_recovery = r->ts_ms <= s->outage_ms;
}

/* A pass over all tags, such as their first readings, would keep their heartbeats in step. So it spreads the next ones evenly. */
static uint32_t until_heartbeat_ms(const struct model *m, uint32_t tag, bool starts_pass)
{
    const struct device_settings *d = m->settings;

    if (!starts_pass || d->batch || d->tag_count <= SPREAD_FROM_TAGS || m->_output->is_plain)
        return d->tags[tag].heartbeat_ms;
    return (uint32_t)((uint64_t)d->tags[tag].heartbeat_ms * (tag + 1) / d->tag_count);
}

static void send_reading(struct model *m, uint32_t tag)
{
    const struct tag *t = &m->settings->tags[tag];

    if (sending_publish(m, t->topic, t->name, NULL, data_message(m, buffer_view(&m->_batch))))
        metric_inc(METRIC_DEVICES_PUBLISHED);
    else
        sending_note_refusal(m, tag);
    buffer_clear(&m->_batch);
}

void sending_publish_tag(struct model *m, uint32_t tag, enum occasion occasion)
{
    const struct tag *t = &m->settings->tags[tag];
    struct tag_state *s = &m->_tags[tag];
    bool              is_repeated = occasion == OCCASION_HEARTBEAT && !s->was_refused;
    struct scaled     reading = is_repeated ? tag_state_repeated(m, s) : tag_state_current(m, s);
    struct buffer    *out = &m->_batch;
    size_t            before = buffer_len(out);
    bool              is_same_sample = occasion == OCCASION_CONSTANT && reading.reading.ts_ms <= s->published.ts_ms;
    bool              is_change = occasion == OCCASION_NEWS && s->is_live && !s->is_masked;

    order_after_outage(m, s, is_repeated || is_same_sample, &reading.reading);
    if (m->_output->reading_sent)
        m->_output->reading_sent(m, tag, &reading, is_repeated);
    buffer_append_view(out, m->settings->batch ? VIEW(",{\"tag\":") : VIEW("{"));
    if (m->settings->batch) {
        json_put_string(out, view_of(t->name));
        buffer_append(out, ",", 1);
    }
    scaled_write(t, &reading, m->_output->is_plain ? 0 : m->_unix_ms, out);
    /* The earlier readings go first, because this one has a gap if they are refused. */
    if (m->settings->batch &&
        buffer_len(out) + sizeof("{\"readings\":[" REPEAT_MEMBER GAP_END "]}") > m->_output->max_payload_bytes)
        send_batch(m, before);
    if (occasion != OCCASION_NEWS && !s->was_refused && !m->_output->is_plain)
        buffer_append_view(out, VIEW(REPEAT_MEMBER));
    buffer_append_view(out, take_gap(m, s, occasion) ? VIEW(GAP_END) : VIEW("}"));
    s->was_refused = false;
    s->is_live = !s->is_masked;
    s->due_ms = m->_now_ms + until_heartbeat_ms(m, tag, !is_change && !is_repeated);
    if (!s->is_masked) {
        s->published = (struct published){ reading.reading.value.natural, reading.reading.ts_ms, reading.current_ma };
        s->is_kept_back = false;
        if (s->awaits_recovery && !s->window)
            s->due_ms = min_u64(s->due_ms, m->_now_ms + RECOVERY_MS);
    }
    sending_schedule(m, s->due_ms);
    if (m->settings->batch)
        put_le(&m->_batched, tag, 4);
    else
        send_reading(m, tag);
}
