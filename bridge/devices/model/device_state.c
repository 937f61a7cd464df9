/* device_state.c - see device_state.h. */
#include "bridge/devices/model/device_state.h"

#include <stdlib.h>

#include "bridge/devices/model/quality.h"
#include "bridge/devices/model/readings.h"
#include "bridge/devices/model/sending.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/text/unicode.h"
#include "broker/lib/expr/json_text.h"

const char *device_state_name(enum device_state state)
{
    return state == DEVICE_ONLINE ? "online" : state == DEVICE_OFFLINE ? "offline" : "connecting";
}

void device_state_publish(struct model *m)
{
    struct buffer         json = { 0 };
    struct device_message message = { .qos = 1, .retain = true, .cannot_wait = true };

    buffer_printf(&json, "{\"state\":\"%s\"", device_state_name(m->state));
    if (m->state == DEVICE_OFFLINE) {
        buffer_append_view(&json, VIEW(",\"reason\":"));
        json_put_string(&json, view_of(m->reason));
    }
    buffer_append(&json, "}", 1);
    message.payload = buffer_view(&json);
    m->_state_is_unpublished = !sending_publish(m, NULL, "state", NULL, message);
    if (m->_state_is_unpublished)
        sending_schedule(m, m->_now_ms + SENDING_RETRY_MS);
    buffer_fini(&json);
}

static void change_state(struct model *m, enum device_state state)
{
    sending_end(m); /* readings from before the change come first */
    if (m->state != state)
        m->since_ms = m->_unix_ms;
    m->state = state;
    if (!m->_output->is_plain)
        device_state_publish(m);
    m->_output->state_changed(m->_output->arg, m);
}

void device_state_mask_tag(struct model *m, uint32_t tag)
{
    struct tag_state *s = &m->_tags[tag];

    /* The device's clock may be ahead, and the outage must still come after its last value. */
    tag_state_note_outage(m, s, m->_output->is_plain ? m->_unix_ms : later_of(m->_unix_ms, s->published.ts_ms + 1));
    m->bad_tags += !tag_state_is_bad(s);
    s->is_masked = true;
    s->received_ms = m->_unix_ms;
    sending_publish_tag(m, tag, OCCASION_NEWS);
}

/* What an outage does to the values that are not seen. A halted controller goes on reporting, so its windows go on too. */
enum loss { LOSS_NONE, LOSS_KEPT_BACK, LOSS_ALL };

static void go_offline(struct model *m, const char *reason, struct view detail, enum loss loss)
{
    const char *kept = readings_keep_reason(m, reason);
    bool        is_news = m->state != DEVICE_OFFLINE || m->reason != kept;

    free(m->detail);
    m->detail = mem_strndup(detail);
    unicode_repair(m->detail);
    m->reason = kept;
    if (is_news)
        change_state(m, DEVICE_OFFLINE);
    for (uint32_t i = 0; i < m->settings->tag_count; i++) {
        struct tag_state *s = &m->_tags[i];

        if (loss == LOSS_ALL)
            readings_reset_window(m, i);
        if (is_news || !s->is_masked)
            device_state_mask_tag(m, i);
        if (loss != LOSS_NONE && !s->has_gap && !m->_output->is_plain)
            s->has_gap = s->gap_is_shown = true;
    }
}

void device_state_apply_offline(struct model *m, struct cursor *c)
{
    bool  has_gap = read_u8(c) != 0;
    char *reason = mem_strndup(read_le_view(c, 4));

    unicode_repair(reason);
    m->_is_connected = false;
    go_offline(m, reason, read_le_view(c, 4), has_gap ? LOSS_ALL : LOSS_NONE);
    free(reason);
}

void model_set_offline(struct model *m, const char *reason, const char *detail)
{
    sending_begin(m);
    m->_is_connected = false;
    go_offline(m, reason, view_of(detail), LOSS_ALL);
    sending_end(m);
}

/* A device is online if it answers and its program runs. */
static void follow_mode(struct model *m)
{
    if (m->_is_connected && mode_is_halted(m->mode))
        go_offline(m, quality_halt_reason(m->mode), view_of(quality_halt_detail(m->mode)), LOSS_KEPT_BACK);
    else if (m->_is_connected && m->state != DEVICE_ONLINE)
        change_state(m, DEVICE_ONLINE);
}

void device_state_apply_online(struct model *m)
{
    m->_is_connected = true;
    follow_mode(m);
}

void device_state_apply_mode(struct model *m, struct cursor *c)
{
    m->mode = (enum device_mode)(read_u8(c) % DEVICE_MODES);
    follow_mode(m);
}

void device_state_resume_tags(struct model *m)
{
    for (uint32_t i = 0; i < m->settings->tag_count && m->state == DEVICE_ONLINE; i++) {
        struct tag_state *s = &m->_tags[i];

        if (!s->is_masked || !s->has_reading || (s->window && window_is_held(s->window)))
            continue;
        s->is_masked = false;
        m->bad_tags -= !tag_state_is_bad(s);
        sending_publish_tag(m, i, tag_state_has_drifted(s) || s->is_kept_back ? OCCASION_NEWS : OCCASION_CONSTANT);
    }
}

void device_state_apply_fact(struct model *m, struct cursor *c)
{
    struct view name = read_le_view(c, 4);
    json_t     *value = json_text_read(read_le_view(c, 4), JSON_DECODE_ANY, NULL);

    m->facts = m->facts ? m->facts : json_object();
    if (value)
        (void)json_object_setn_new(m->facts, name.p, name.len, value);
    else
        (void)json_object_deln(m->facts, name.p, name.len);
}
