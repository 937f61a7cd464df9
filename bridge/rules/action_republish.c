/*
 * action_republish.c - a new message from what was selected.
 *
 * A message that a rule made never makes the same rule publish again, at any
 * distance: EMQX stops only the shortest such circle.
 *
 * Whether the log takes a result is known only after its cause was accepted, so
 * the first result is stored even below the disk reserve. From then on the action
 * holds back the rule's input whenever the disk is below its reserve.
 */
#include <stdio.h>
#include <stdlib.h>

#include "bridge/queue/exactly_once.h"
#include "bridge/rules/action_parts.h"
#include "bridge/rules/rule_event.h"
#include "bridge/rules/rule_watch.h"
#include "bridge/sql/sql_parts.h"
#include "broker/core/routing/publish.h"
#include "broker/core/worker.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/mqtt/property.h"
#include "broker/lib/mqtt/topic.h"
#include "conf/settings/conf.h"

static const struct {
    const char      *name;
    enum property_id id;
} properties[] = {
    { "Payload-Format-Indicator", PROP_PAYLOAD_FORMAT }, { "Content-Type", PROP_CONTENT_TYPE },
    { "Response-Topic", PROP_RESPONSE_TOPIC },           { "Correlation-Data", PROP_CORRELATION_DATA },
    { "Message-Expiry-Interval", PROP_MESSAGE_EXPIRY },
};

struct republish {
    struct text_template *topic, *payload, *qos, *retain, *user_properties, *direct_dispatch;
    struct text_template *properties[ARRAY_LEN(properties)];    /* NULL: not set */
    atomic_bool           stored_below_reserve;
};

static void destroy(void *state)
{
    struct republish *r = state;

    template_free(r->topic);
    template_free(r->payload);
    template_free(r->qos);
    template_free(r->retain);
    template_free(r->user_properties);
    template_free(r->direct_dispatch);
    for (size_t i = 0; i < ARRAY_LEN(r->properties); i++)
        template_free(r->properties[i]);
    free(r);
}

static struct text_template *argument(const struct conf_value *args, const char *name, const char *otherwise)
{
    const struct conf_value *v = conf_value_get(args, view_of(name));

    if (conf_value_is_scalar(v))
        return template_new(view_of(v->text));
    return otherwise ? template_new(view_of(otherwise)) : NULL;
}

static void *create(const struct conf_value *args, char *error, size_t error_size)
{
    const struct conf_value *set = conf_value_get(args, VIEW("mqtt_properties"));
    struct republish        *r = mem_zalloc(sizeof(*r));

    r->topic = argument(args, "topic", "");
    r->payload = argument(args, "payload", "${payload}");
    if (template_text(r->payload).len == 0) {
        template_free(r->payload);
        r->payload = template_new(VIEW("${.}"));
    }
    r->qos = argument(args, "qos", "${qos}");
    r->retain = argument(args, "retain", "${retain}");
    r->user_properties = argument(args, "user_properties", "${user_properties}");
    r->direct_dispatch = argument(args, "direct_dispatch", "false");
    for (size_t i = 0; i < ARRAY_LEN(properties); i++)
        r->properties[i] = argument(set, properties[i].name, NULL);
    if (template_text(r->topic).len)
        return r;
    (void)snprintf(error, error_size, "republish needs a topic");
    destroy(r);
    return NULL;
}

/* ---- running ---- */

static bool is_true(const struct value *v)
{
    return v->type == VALUE_STRING ? view_eq(v->string, VIEW("true")) : v->type == VALUE_BOOL && v->truth;
}

static uint8_t qos_of(const struct value *v)
{
    double n = v->type == VALUE_INT ? (double)v->number : 0;

    if (v->type == VALUE_STRING && !text_is_number(v->string, &n))
        n = 0;
    return n == 1 || n == 2 ? (uint8_t)n : 0;
}

/* A number or a boolean is sent as its text. */
static bool add_user_property(struct eval *e, struct view name, const struct value *v, struct buffer *out)
{
    struct view text;

    if (v->type == VALUE_UNDEFINED || v->type == VALUE_NULL || v->type >= VALUE_LIST)
        return true;
    if (!value_to_string(e, v, &text))
        return false;
    if (name.len > UINT16_MAX || text.len > UINT16_MAX)
        return eval_fail(e, "a user property is longer than the 65535 bytes that MQTT allows");
    props_put_pair(out, name, text);
    return true;
}

static bool add_user_properties(struct eval *e, const struct value *v, struct buffer *out)
{
    bool ok = true;

    for (size_t i = 0; ok && v->type == VALUE_MAP && i < v->count; i++)
        ok = add_user_property(e, v->members[i].key, &v->members[i].value, out);
    for (size_t i = 0; ok && v->type == VALUE_LIST && i < v->count; i++) {    /* 'User-Property-Pairs' */
        const struct value *pair = &v->items[i];

        if (pair->type == VALUE_MAP && pair->count == 2 && pair->members[0].value.type == VALUE_STRING)
            ok = add_user_property(e, pair->members[0].value.string, &pair->members[1].value, out);
    }
    return ok;
}

static bool keeps_user_properties(const struct republish *r)
{
    struct view text = template_text(r->user_properties);

    return view_eq_str(text, "${pub_props.'User-Property'}") || view_eq_str(text, "${.pub_props.'User-Property'}");
}

/* That one template means the pairs of the original message, whatever the rule selects. */
static bool user_properties(const struct republish *r, const struct action_call *call, struct value *out)
{
    struct value original;

    if (!call->event || !keeps_user_properties(r))
        return action_value(r->user_properties, call, out);
    if (!rule_event_column(call->eval, call->event, VIEW("pub_props"), &original) ||
        !value_find_path(call->eval, &original, VIEW("User-Property-Pairs"), out))
        return false;
    return out->type != VALUE_UNDEFINED || value_find_path(call->eval, &original, VIEW("User-Property"), out);
}

/* False: the text is no value of this property. */
static bool put_property(enum property_id id, struct view text, struct message_parts *parts, struct buffer *out)
{
    double n;

    if (id == PROP_RESPONSE_TOPIC && text.len == 0)
        return false;
    if (id != PROP_MESSAGE_EXPIRY && id != PROP_PAYLOAD_FORMAT) {
        props_put_view(out, id, (struct view){ text.p, min_size(text.len, UINT16_MAX) });
        return true;
    }
    if (!text_is_number(text, &n) || n < 0 || n > UINT32_MAX)
        return false;
    if (id == PROP_PAYLOAD_FORMAT) {
        props_put_u8(out, PROP_PAYLOAD_FORMAT, n > 0);
    } else {
        parts->flags |= MESSAGE_EXPIRES;
        parts->expiry_s = (uint32_t)n;
    }
    return true;
}

/* Properties are optional, so a message is published without one that is missing or unusable, as in EMQX. */
static bool add_properties(const struct republish *r, const struct action_call *call, struct message_parts *parts,
                           struct buffer *out)
{
    struct value v;

    for (size_t i = 0; i < ARRAY_LEN(properties); i++) {
        struct view text;

        if (!r->properties[i])
            continue;
        if (!action_value(r->properties[i], call, &v))
            return false;
        if (v.type == VALUE_UNDEFINED || v.type == VALUE_NULL)
            continue;
        if (!action_text(r->properties[i], call, &text))
            return false;
        if (!put_property(properties[i].id, text, parts, out) && text.len > 0)
            log_limited(LOG_WARN, NULL, "republish_property_left_out rule=%s property=%s", call->rule_id,
                        properties[i].name);
    }
    return user_properties(r, call, &v) && add_user_properties(call->eval, &v, out);
}

/* A delayed result comes back after the call has ended, so only its sender shows the circle. */
static bool delays_own_result(const struct action_call *call, struct view topic)
{
    struct view username;

    return view_starts_with(topic, VIEW("$delayed/")) && call->event && call->event->message && !call->event->client &&
           view_eq_str(message_sender(call->event->message, &username), call->rule_id);
}

static _Thread_local const struct rule_event *publishing_event;

const struct rule_event *action_publishing_event(void)
{
    return publishing_event;
}

enum action_outcome action_publish(const struct action_call *call, const struct message_parts *parts, bool direct)
{
    struct publish_request r = { .parts = *parts, .origin = ORIGIN_RULE, .direct = direct };
    struct publish_outcome outcome;
    struct result_outer    outer;
    bool                   is_marked;
    const struct rule_event *outer_event = publishing_event;

    if (delays_own_result(call, parts->topic)) {
        log_limited(LOG_WARN, NULL, "recursive_republish_detected rule=%s", call->rule_id);
        (void)eval_fail(call->eval, "the message is the rule's own delayed result");
        return ACTION_FAILED;
    }
    if (call->event && call->event->type == EVENT_SOURCE) /* its id is "TYPE:NAME", and ends with a NUL */
        r.link = call->event->source.p + min_size(view_find(call->event->source, ':') + 1, call->event->source.len);
    r.without_rules = rule_event_is_past(call->event);    /* they would take the past for the present */
    rule_watch_mark(&r.parts);
    is_marked = publication_begin_result(call->worker, call->rule_id, &outer);
    publishing_event = call->event;
    outcome = publish_request(call->worker, &r);
    publishing_event = outer_event;
    if (is_marked)
        result_end(call->worker, outer);
    if (outcome.reason < RC_UNSPECIFIED_ERROR)
        return ACTION_DONE;
    (void)eval_fail(call->eval, "the message to \"%.*s\" was refused: %s", (int)min_size(parts->topic.len, 80),
                    parts->topic.p, drop_reason_name(outcome.cause));
    return ACTION_FAILED;
}

static bool is_single_placeholder(const struct text_template *t)
{
    struct view text = template_text(t);

    return view_starts_with(text, VIEW("${")) && view_find(text, '}') == text.len - 1 && template_name_count(t) == 1;
}

/* New text goes to `room` and not to the evaluation, which could not hold that of all results of a FOREACH. */
static bool make_payload(const struct republish *r, const struct action_call *call, struct buffer *room,
                         struct view *out)
{
    struct value v = { .type = VALUE_UNDEFINED };

    if (is_single_placeholder(r->payload) && !action_find(call, template_name(r->payload, 0), &v))
        return false;
    if (v.type == VALUE_STRING) {
        *out = v.string;
        return true;
    }
    if (sql_is_standard() && view_eq(template_text(r->payload), VIEW("${payload}")) && !map_find(call->selected, VIEW("payload"))) {
        text_begin(call->eval);
        if (text_add_json(call->eval, call->selected))
            buffer_append_view(room, buffer_view(&call->eval->text));
    } else {
        action_render(r->payload, call, room);
    }
    *out = buffer_len(room) > 0 ? buffer_view(room) : VIEW("");
    return call->eval->status == ST_OK;
}

size_t republish_payload_bytes(const void *state, const struct action_call *call)
{
    struct buffer room = { 0 };
    struct view   payload;
    bool          is_made = make_payload(state, call, &room, &payload);

    buffer_fini(&room);
    (void)eval_recover(call->eval);
    return is_made ? payload.len : 0;
}

/* A result that has no single message as its cause, such as that of a window, must not get lost either. */
static bool choose_qos(const struct republish *r, const struct action_call *call, struct value *out)
{
    if (!action_value(r->qos, call, out))
        return false;
    if (!value_is_none(out) || !sql_is_standard())
        return true;
    if (call->event && !rule_event_column(call->eval, call->event, VIEW("qos"), out))
        return false;
    return !value_is_none(out) || give_int(1, out);
}

static enum action_outcome publish(const struct republish *r, const struct action_call *call, struct buffer *payload,
                                   struct buffer *props)
{
    struct message_parts parts = { .now_ms = call->worker->now_ms };
    struct value         qos, retain, direct;

    if (!action_text(r->topic, call, &parts.topic) || !make_payload(r, call, payload, &parts.payload) ||
        !choose_qos(r, call, &qos) || !action_value(r->retain, call, &retain) ||
        !action_value(r->direct_dispatch, call, &direct) || !add_properties(r, call, &parts, props))
        return ACTION_FAILED;
    if (call->event && call->event->replay)
        props_put_pair(props, VIEW("replay-id"), view_of(call->event->replay->id));
    if (is_true(&retain) && !rule_event_is_past(call->event) && !(call->event && call->event->retry.attempts))
        parts.flags |= MESSAGE_RETAIN;
    parts.props = buffer_view(props);
    parts.qos = qos_of(&qos);
    if (parts.topic.len > UINT16_MAX || !topic_name_valid(parts.topic)) {
        (void)eval_fail(call->eval, "\"%.*s\" is no topic to publish to", (int)min_size(parts.topic.len, 80),
                        parts.topic.p);
        return ACTION_FAILED;
    }
    parts.sender = (struct view){ call->rule_id, strnlen(call->rule_id, UINT16_MAX) };    /* as in EMQX */
    return action_publish_new(call, &parts, is_true(&direct));
}

static enum sink_room room(const void *state)
{
    const struct republish *r = state;

    return atomic_load(&r->stored_below_reserve) && publish_disk_is_full(this_worker) ? SINK_REFUSES : SINK_HAS_ROOM;
}

static enum action_outcome run(const void *state, const struct action_call *call)
{
    struct buffer       payload = { 0 }, props;
    enum action_outcome outcome;
    unsigned            below_reserve = publish_count_below_reserve();

    if (call->recursive) {
        log_limited(LOG_WARN, NULL, "recursive_republish_detected rule=%s", call->rule_id);
        (void)eval_fail(call->eval, "the message is its own");
        return ACTION_FAILED;
    }
    if (call->event && call->event->skip == SKIP_FULL_QUEUES && room(state) == SINK_REFUSES) {
        (void)eval_fail(call->eval, "the disk is below its reserve");
        return ACTION_NO_ROOM;
    }
    buffer_init(&props);
    outcome = publish(state, call, &payload, &props);
    buffer_fini(&payload);
    buffer_fini(&props);
    if (publish_count_below_reserve() != below_reserve)    /* also by the rules that the result triggered */
        atomic_store(&((struct republish *)(uintptr_t)state)->stored_below_reserve, true);
    return outcome;
}

const struct action_kind action_republish = { "republish", create, run, destroy, room };
