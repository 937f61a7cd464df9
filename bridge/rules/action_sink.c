/* action_sink.c - "TYPE:NAME": a result goes to an action of the configuration, by way of its queue. */
#include <stdio.h>

#include "bridge/queue/exactly_once.h"
#include "bridge/queue/markers.h"
#include "bridge/queue/sink.h"
#include "bridge/rules/action_parts.h"
#include "bridge/rules/point_identity.h"
#include "bridge/rules/rule_event.h"
#include "broker/core/hook.h"
#include "broker/core/receipts/parts_stream.h"
#include "conf/settings/conf.h"

/* Never NULL: the configuration may yet name it. */
static void *create(const struct conf_value *args, char *error, size_t error_size)
{
    struct sink *s = sink_of(view_of(args->text));

    if (!atomic_load(&s->in_service))
        (void)snprintf(error, error_size, "there is no action %s that can be used", args->text);
    return s;
}

/* Publishers and sources are held back when there is no room. Events about clients and deliveries cannot be. Alarms are few, and
 * may be what tells an operator about the full disk. */
static bool is_unstoppable(const struct rule_event *e)
{
    return e && e->type != EVENT_MESSAGE_PUBLISH && e->type != EVENT_SOURCE && e->type != EVENT_WINDOW_CLOSED &&
           e->type != EVENT_ALARM_ACTIVATED && e->type != EVENT_ALARM_DEACTIVATED;
}

/* The messages of a window may have passed the full queue on their way to other receivers. */
static bool is_skipped(struct sink *s, const struct rule_event *e)
{
    if (!e || LIKELY(e->skip == SKIP_NO_QUEUE && e->type != EVENT_WINDOW_CLOSED))
        return false;
    return sink_room(s) == SINK_IS_ISOLATED || (e->skip == SKIP_FULL_QUEUES && sink_room(s) == SINK_REFUSES);
}

/* A result of a message that a stream has, or of a rule with state: the same in a replay, and different for each rule and each item of FOREACH.
 * A time series database gets the identity of point_identity.h for every result. */
static enum sink_outcome put_with_identity(struct sink *s, const struct action_call *call, const char *rule_id)
{
    const struct rule_event *e = call->event;
    uint64_t                 time_ms = e->identity.time_ms, n;
    enum sink_outcome        outcome;

    if (!sink_stores_points(s))
        n = exactly_once_number(e->identity.n, s, call->rule_id, e->results - 1);
    else if (!point_identity_of(call, &time_ms, &n))
        return SINK_TOO_LARGE;
    outbox_set_identity(time_ms, n);
    outcome = sink_put_of_rule(call->worker, s, rule_id, call->key, call->selected, call->shared);
    outbox_set_identity(0, 0);
    return outcome;
}

static enum sink_outcome put_result(struct sink *s, const struct action_call *call)
{
    const char *rule_id = call->event && call->event->type == EVENT_MESSAGE_PUBLISH ? call->rule_id : NULL;

    if (UNLIKELY(s->is_rule_input))
        return SINK_OUT_OF_SERVICE;
    if (is_unstoppable(call->event) && sink_drops_events(s))
        return SINK_FULL;
    if (is_skipped(s, call->event))
        return sink_skip(s);
    if (call->event && UNLIKELY(call->event->identity.time_ms || sink_stores_points(s)))
        return put_with_identity(s, call, rule_id);
    return sink_put_of_rule(call->worker, s, rule_id, call->key, call->selected, call->shared);
}

static enum action_outcome run(const void *state, const struct action_call *call)
{
    struct sink *s = (struct sink *)(uintptr_t)state;
    enum sink_outcome outcome;

    if (action_relay_came_from(s->id))
        return ACTION_DONE;
    if (UNLIKELY(action_relay_loops_through(s->id))) {
        (void)eval_fail(call->eval, "a republished message is withheld from %s: rules on both brokers may form a loop",
                        s->id);
        markers_note_loss(call->worker, s, LOSS_RULE_FAILED);
        return ACTION_FAILED;
    }
    outcome = put_result(s, call);
    parts_stream_note_action(call->worker, s->id, outcome == SINK_TAKEN);
    switch (outcome) {
    case SINK_TAKEN:
        return ACTION_DONE;
    case SINK_OUT_OF_SERVICE:
        (void)eval_fail(call->eval, "the action %s is disabled, or there is none", s->id);
        markers_note_loss(call->worker, s, LOSS_ACTION_DISABLED);
        return ACTION_DISCARDED;
    case SINK_FULL:
        (void)eval_fail(call->eval, "the queue of %s is full", s->id);
        markers_note_loss(call->worker, s, LOSS_QUEUE_FULL);
        return ACTION_NO_ROOM;
    case SINK_TOO_LARGE:
        break;
    }
    (void)eval_fail(call->eval, "larger than the queue of %s takes", s->id);
    markers_note_loss(call->worker, s, LOSS_RULE_FAILED);
    return ACTION_FAILED;
}

/* The sink stays. */
static void destroy(void *state)
{
    (void)state;
}

static enum sink_room room(const void *state)
{
    return sink_room((struct sink *)(uintptr_t)state);
}

const struct action_kind action_sink = { NULL, create, run, destroy, room };
