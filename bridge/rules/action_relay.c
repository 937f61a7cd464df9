/*
 * action_relay.c - { function = relay }: publishes the selected topic, payload, qos, retain and pub_props unchanged.
 *
 * It is the inbound half of a bridge. With args.origin = "mqtt:NAME", the action of that name does not get the message,
 * so a topic tree that is bridged both ways has no echo. What a rule republishes is a new message, and does go to that action.
 */
#include <stdlib.h>

#include "bridge/rules/action_parts.h"
#include "bridge/rules/loop_guard.h"
#include "bridge/rules/pub_props.h"
#include "bridge/rules/rule_event.h"
#include "bridge/sql/sql_parts.h"
#include "broker/core/routing/publish.h"
#include "broker/core/worker.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/mqtt/topic.h"
#include "conf/settings/conf.h"

/* Precedes the action's ID in worker.relayed_from while a result that the loop guard has refused is published. */
#define LOOP_MARK '!'

bool action_relay_came_from(const char *action_id)
{
    return this_worker && this_worker->relayed_from && strcmp(this_worker->relayed_from, action_id) == 0;
}

bool action_relay_loops_through(const char *action_id)
{
    const char *mark = this_worker ? this_worker->relayed_from : NULL;

    return mark && mark[0] == LOOP_MARK && strcmp(mark + 1, action_id) == 0;
}

enum action_outcome action_publish_new(const struct action_call *call, const struct message_parts *parts, bool direct)
{
    const char         *outer = call->worker->relayed_from;
    struct loop_step    step;
    struct buffer       mark = { 0 };
    enum action_outcome outcome;

    if (LIKELY(!outer) || !outer[0] || outer[0] == LOOP_MARK)
        return action_publish(call, parts, direct);
    step = (struct loop_step){ view_of(call->rule_id), VIEW(""), parts->topic };
    if (call->event && call->event->message)
        step.input_topic = message_topic(call->event->message);
    call->worker->relayed_from = NULL;
    if (!loop_guard_allows(&step, call->worker->now_ms)) {
        buffer_printf(&mark, "%c%s%c", LOOP_MARK, outer, '\0');
        call->worker->relayed_from = buffer_view(&mark).p;
    }
    outcome = action_publish(call, parts, direct);
    call->worker->relayed_from = outer;
    buffer_fini(&mark);
    return outcome;
}

static void *create(const struct conf_value *args, char *error, size_t error_size)
{
    const struct conf_value *v = conf_value_get(args, VIEW("origin"));

    if (error_size > 0)
        error[0] = '\0';
    return mem_strdup(conf_value_is_scalar(v) ? v->text : "");
}

static enum action_outcome publish(const char *from, const struct action_call *call, struct buffer *props)
{
    const struct value *topic = map_find(call->selected, VIEW("topic")),
                       *payload = map_find(call->selected, VIEW("payload"));
    const struct value  *qos = map_find(call->selected, VIEW("qos")), *retain = map_find(call->selected, VIEW("retain"));
    struct message_parts parts = { .now_ms = call->worker->now_ms };
    const char          *outer = call->worker->relayed_from;
    int64_t              expiry_s;
    enum action_outcome  outcome;

    if (!topic || topic->type != VALUE_STRING || !topic_name_valid(topic->string) || !payload ||
        payload->type != VALUE_STRING || !pub_props_encode(call->selected, props, &expiry_s)) {
        (void)eval_fail(call->eval, "relay needs a valid topic, payload and pub_props");
        return ACTION_FAILED;
    }
    parts.topic = topic->string;
    parts.payload = payload->string;
    parts.props = buffer_view(props);
    parts.qos = qos && qos->type == VALUE_INT && qos->number >= 0 && qos->number <= 2 ? (uint8_t)qos->number : 0;
    parts.flags = retain && retain->type == VALUE_BOOL && retain->truth ? MESSAGE_RETAIN : 0;
    if (expiry_s >= 0) {
        parts.flags |= MESSAGE_EXPIRES;
        parts.expiry_s = (uint32_t)expiry_s;
    }
    call->worker->relayed_from = from;
    outcome = action_publish(call, &parts, false);
    call->worker->relayed_from = outer;
    return outcome;
}

static enum action_outcome run(const void *state, const struct action_call *call)
{
    struct buffer       props;
    enum action_outcome outcome;

    if (call->recursive) {
        (void)eval_fail(call->eval, "the rule selects the message that it relays");
        return ACTION_FAILED;
    }
    buffer_init(&props);
    outcome = publish(state, call, &props);
    buffer_fini(&props);
    return outcome;
}

static enum sink_room room(const void *state)
{
    (void)state;
    return SINK_HAS_ROOM;
}

const struct action_kind action_relay = { "relay", create, run, free, room };
