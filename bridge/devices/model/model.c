/* model.c - the life of a model, the dispatch of a cycle's items, and changes of tags. */
#include "bridge/devices/model/model.h"

#include <stdlib.h>

#include "bridge/devices/model/alarm_backlog.h"
#include "bridge/devices/model/device_state.h"
#include "bridge/devices/model/readings.h"
#include "bridge/devices/model/sending.h"
#include "bridge/devices/model/tag_indexes.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/metrics.h"

void model_forget_changes(struct model *m)
{
    while (m->_changes)
        tag_changes_drop_oldest(&m->_changes);
}

struct model *model_new(const struct device_settings *settings, const struct model_output *output)
{
    struct model *m = mem_zalloc(sizeof(*m));

    m->settings = settings;
    m->since_ms = (int64_t)clock_unix_ms();
    m->_output = output;
    m->_due_ms = UINT64_MAX;
    m->_tags = mem_zalloc(max_size(settings->tag_count, 1) * sizeof(*m->_tags));
    for (uint32_t i = 0; i < settings->tag_count; i++)
        tag_state_init(m, &m->_tags[i], m->since_ms);
    return m;
}

void model_free(struct model *m)
{
    if (!m)
        return;
    for (uint32_t i = 0; i < m->settings->tag_count; i++)
        tag_state_fini(&m->_tags[i]);
    model_forget_changes(m);
    for (unsigned i = 0; i < m->_reason_count; i++)
        free(m->_reasons[i]);
    buffer_fini(&m->_batch);
    buffer_fini(&m->_batched);
    buffer_fini(&m->_alarms);
    json_decref(m->facts);
    json_decref(m->changed_notes);
    free((void *)m->_reasons);
    free(m->_tags);
    free(m->detail);
    free(m);
}

static bool skip_item(enum wire_item kind, struct cursor *c)
{
    struct wire_words words;

    if (kind == ITEM_READING)
        wire_read_reading(c, &(struct reading){ 0 }, &words);
    else if (kind == ITEM_SAMPLES)
        (void)wire_read_samples(c, &(struct samples){ 0 }, &words);
    else if (kind == ITEM_PERIOD)
        (void)read_le(c, 4);
    else if (kind == ITEM_TYPE)
        (void)read_u8(c);
    return !cursor_failed(c);
}

static void apply_type(struct model *m, uint32_t tag, struct cursor *c)
{
    uint8_t type = (uint8_t)min_u32(read_u8(c), TAG_UNKNOWN);

    m->type_changes += m->_tags[tag].type != type;
    m->_tags[tag].type = type;
}

static void apply_note(struct model *m, struct cursor *c)
{
    struct view key = read_le_view(c, 4);
    struct view text = read_le_view(c, 4);

    m->changed_notes = m->changed_notes ? m->changed_notes : json_object();
    (void)json_object_setn_new_nocheck(m->changed_notes, key.p, key.len,
                                       text.len ? json_stringn_nocheck(text.p, text.len) : json_null());
}

static bool apply_item(struct model *m, struct cursor *c)
{
    enum wire_item kind = (enum wire_item)read_u8(c);
    uint32_t       tag = (uint32_t)read_le(c, 4);
    bool           needs_tag = kind == ITEM_READING || kind == ITEM_SAMPLES || kind == ITEM_PERIOD || kind == ITEM_TYPE;

    if (cursor_failed(c) ||
        (tag == DEVICE_ALL_TAGS ? needs_tag : !tag_changes_translate(m->_changes, m->settings->tag_count, &tag)))
        return false;
    if (tag == TAG_IS_GONE)
        return skip_item(kind, c);
    switch (kind) {
    case ITEM_READING: readings_apply(m, tag, c); break;
    case ITEM_SAMPLES: readings_apply_samples(m, tag, c); break;
    case ITEM_ALARM: alarm_backlog_add(m, read_le_view(c, 4)); break;
    case ITEM_GAP:
    case ITEM_MISSED: readings_apply_gap(m, tag, kind == ITEM_MISSED); break;
    case ITEM_PERIOD: m->_tags[tag].revised_period_ms = (uint32_t)read_le(c, 4); break;
    case ITEM_TYPE: apply_type(m, tag, c); break;
    case ITEM_ONLINE: device_state_apply_online(m); break;
    case ITEM_MODE: device_state_apply_mode(m, c); break;
    case ITEM_OFFLINE: device_state_apply_offline(m, c); break;
    case ITEM_RESUMED: device_state_resume_tags(m); break;
    case ITEM_FACT: device_state_apply_fact(m, c); break;
    case ITEM_NOTE: apply_note(m, c); break;
    case ITEM_TAGS_CHANGED: tag_changes_drop_oldest(&m->_changes); break;
    default: return false;
    }
    return !cursor_failed(c);
}

bool model_apply(struct model *m, struct cursor *items)
{
    bool ok = true;

    sending_begin(m);
    while (ok && cursor_left(items) > 0)
        ok = apply_item(m, items);
    sending_end(m);
    return ok;
}

void model_tick(struct model *m, uint64_t now_ms)
{
    if (now_ms < m->_due_ms)
        return;
    sending_begin(m);
    m->_due_ms = UINT64_MAX;
    if (m->_state_is_unpublished)
        device_state_publish(m);
    alarm_backlog_send(m);
    for (uint32_t i = 0; i < m->settings->tag_count; i++)
        readings_tick(m, i);
    sending_end(m);
}

void model_note_loss(struct model *m)
{
    m->refused++;
    metric_inc(METRIC_DEVICES_REFUSED);
    sending_begin(m);
    m->_alarms_have_gap = true;
    m->_state_is_unpublished = m->state != DEVICE_CONNECTING;
    sending_schedule(m, m->_now_ms + SENDING_RETRY_MS);
    for (uint32_t i = 0; i < m->settings->tag_count; i++) {
        if (m->_tags[i].due_ms) /* it has been published */
            sending_note_refusal(m, i);
    }
}

void model_repeat(struct model *m)
{
    m->_state_is_unpublished = m->state != DEVICE_CONNECTING;
    m->_due_ms = 0;
    for (uint32_t i = 0; i < m->settings->tag_count; i++)
        m->_tags[i].due_ms = min_u64(m->_tags[i].due_ms, 1); /* 0: it has not been published */
}

void model_hand_over(struct model *m, const struct device_settings *successor)
{
    json_t     *topics = json_object();
    const char *reason = m->reason;

    sending_begin(m);
    for (const struct tag *t = successor->tags; t < successor->tags + successor->tag_count; t++)
        (void)json_object_set_new(topics, t->topic ? t->topic : t->name, json_true());
    m->reason = "removed";
    for (uint32_t i = 0; i < m->settings->tag_count; i++) {
        const struct tag *t = &m->settings->tags[i];

        if (!json_object_get(topics, t->topic ? t->topic : t->name))
            device_state_mask_tag(m, i);
    }
    json_decref(topics);
    sending_end(m);
    m->reason = reason;
}

/* Moves the states of the unchanged tags to their new places, and ends the others. */
static void move_tags(struct model *m, const struct device_settings *next, const struct tag_change *change)
{
    struct tag_state *tags = mem_zalloc(max_size(next->tag_count, 1) * sizeof(*tags));

    for (uint32_t i = 0; i < change->old_count; i++) {
        if (change->new_indexes[i] != TAG_IS_GONE) {
            tags[change->new_indexes[i]] = m->_tags[i];
            continue;
        }
        m->bad_tags -= tag_state_is_bad(&m->_tags[i]);
        m->doubted_tags -= m->_tags[i].last.is_doubted;
        tag_state_fini(&m->_tags[i]);
    }
    free(m->_tags);
    m->_tags = tags;
    m->settings = next;
}

void model_change_tags(struct model *m, const struct device_settings *next, const uint32_t *old_indexes,
                       bool driver_follows)
{
    struct tag_change *change = tag_change_new(m->settings->tag_count, old_indexes, next->tag_count);

    model_hand_over(m, next);
    move_tags(m, next, change);
    if (driver_follows)
        tag_changes_append(&m->_changes, change);
    else
        free(change);
    for (uint32_t i = 0; i < next->tag_count; i++) {
        struct tag_state *s = &m->_tags[i];

        if (old_indexes[i] == DEVICE_NEW_TAG)
            tag_state_init(m, s, m->_unix_ms);
        if (old_indexes[i] == DEVICE_NEW_TAG && m->state == DEVICE_OFFLINE)
            device_state_mask_tag(m, i);
        s->due_ms = min_u64(s->due_ms, m->_now_ms + next->tags[i].heartbeat_ms);
    }
    sending_schedule(m, m->_now_ms);
    sending_end(m);
}

bool model_write_reading(const struct model *m, uint32_t tag, struct buffer *out)
{
    const struct tag_state *s = &m->_tags[tag];
    struct scaled           reading = tag_state_current(m, s);

    if (!s->has_reading && !s->is_masked)
        return false;
    scaled_write(&m->settings->tags[tag], &reading, s->received_ms, out);
    return true;
}

const struct reading *model_last_reading(const struct model *m, uint32_t tag)
{
    const struct tag_state *s = &m->_tags[tag];

    return s->has_reading && !s->is_masked ? &s->last.reading : NULL;
}

bool model_was_bad_since(const struct model *m, uint32_t tag, uint64_t since_ms)
{
    const struct reading *last = model_last_reading(m, tag);

    return last && last->quality == QUALITY_BAD && m->_tags[tag].bad_since_ms <= since_ms;
}

struct scaled model_published_reading(const struct model *m, uint32_t tag)
{
    return tag_state_repeated(m, &m->_tags[tag]);
}

enum tag_type model_tag_type(const struct model *m, uint32_t tag)
{
    const struct tag *t = &m->settings->tags[tag];
    enum tag_type     type = (enum tag_type)m->_tags[tag].type;

    if (t->window_ms)
        return TAG_COMPOUND;
    if (m->settings->driver->type_of)
        return m->settings->driver->type_of(t);
    return type != TAG_UNKNOWN || tag_type_parse(t->type, &type) ? type : TAG_UNKNOWN;
}

uint32_t model_revised_period_ms(const struct model *m, uint32_t tag)
{
    return m->_tags[tag].revised_period_ms;
}

const struct tag *model_first_bad_tag(const struct model *m, const char **reason)
{
    for (uint32_t i = 0; i < m->settings->tag_count; i++) {
        if (tag_state_is_bad(&m->_tags[i]) || m->_tags[i].last.is_doubted) {
            *reason = tag_state_current(m, &m->_tags[i]).reading.reason;
            return &m->settings->tags[i];
        }
    }
    return NULL;
}
