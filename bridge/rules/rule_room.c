/* rule_room.c - see rule_room.h. A rule counts as a receiver only if its WHERE clause selects the message. */
#include "bridge/rules/rule_room.h"

#include "bridge/rules/action.h"
#include "bridge/rules/rule_parts.h"
#include "bridge/rules/rule_slow.h"
#include "bridge/rules/stateful/rule_input.h"
#include "broker/core/broker.h"
#include "broker/core/routing/publish.h"
#include "broker/core/worker.h"
#include "broker/lib/mqtt/message.h"

#define ROOM_BIT(room) (1u << (room))

static void find_rules(const struct message *m, struct rules_found *found)
{
    const struct rule_set *set = rules_in_force();

    found->count = 0;
    found->are_to_run = false;
    if (set && set->wants[EVENT_MESSAGE_PUBLISH])
        rules_find_for_message(set, m, found);
}

/* A bit for each enum sink_room that an action of the rule has. */
static unsigned rooms_of_rule(const struct rule *r)
{
    unsigned rooms = 0;

    if (sql_is_slow(r->sql) && slow_rules_are_full())
        return ROOM_BIT(SINK_REFUSES);
    for (size_t i = 0; i < r->action_count; i++)
        rooms |= ROOM_BIT(action_room(r->actions[i]));
    if (r->input && sink_room(r->input->sink) != SINK_HAS_ROOM)    /* it is no receiver, whatever room its actions have */
        rooms = (rooms & ~ROOM_BIT(SINK_HAS_ROOM)) | ROOM_BIT(sink_room(r->input->sink));
    return rooms;
}

/* Those of the `wanted` bits that the rules which select the message have. */
static unsigned find_rooms(struct worker *w, const struct publish_request *r, const struct message *m, unsigned wanted)
{
    struct rules_found found;
    struct rule_event  event = { .type = EVENT_MESSAGE_PUBLISH,
                                 .node = w->broker->node_name,
                                 .client = r->client,
                                 .dup = r->dup,
                                 .packet_id = r->packet_id,
                                 .message = m };
    unsigned           rooms = 0;

    if (r->without_rules)
        return 0;
    find_rules(m, &found);
    for (size_t i = 0; i < found.count; i++) {
        unsigned more = rooms_of_rule(found.rules[i]) & wanted & ~rooms;

        if (more && rule_may_select(found.rules[i], &event))
            rooms |= more;
    }
    return rooms;
}

static void find_full_queues(struct worker *w, const struct publish_request *r, const struct message *m,
                             struct full_queues *found)
{
    bool     is_queue_full = sinks_hold_back() || slow_rules_are_full();
    unsigned rooms;

    if (LIKELY(!is_queue_full && !(rules_want(EVENT_MESSAGE_PUBLISH) && publish_disk_is_full(w))))
        return;
    rooms = find_rooms(w, r, m, ROOM_BIT(SINK_REFUSES) | ROOM_BIT(SINK_IS_ISOLATED));
    if (rooms)
        found->cause = is_queue_full ? DROPPED_QUEUE_FULL : DROPPED_DISK_RESERVE;
    found->must_refuse |= (rooms & ROOM_BIT(SINK_REFUSES)) != 0;
}

static void find_open_queue(struct worker *w, const struct publish_request *r, const struct message *m, bool *found)
{
    *found = *found || find_rooms(w, r, m, ROOM_BIT(SINK_HAS_ROOM)) != 0;
}

static void count_refusal(struct worker *w, const struct message *m)
{
    struct rules_found found;

    (void)w;
    find_rules(m, &found);
    for (size_t i = 0; i < found.count; i++) {
        for (size_t k = 0; k < found.rules[i]->action_count; k++)
            action_count_refusal(found.rules[i]->actions[k]);
    }
}

void rule_room_start(void)
{
    hook_add_full_queues_sought(find_full_queues);
    hook_add_open_queue_sought(find_open_queue);
    hook_add_refused_for_room(count_refusal);
}
