/* router.c - from a topic name to everybody who subscribed. */
#include "broker/core/routing/router.h"

#include "broker/core/broker.h"
#include "broker/core/durable/durable.h"
#include "broker/core/durable/interest/log_interest.h"
#include "broker/core/durable/session/durable_session.h"
#include "broker/core/durable/session/qos0_cutoff.h"
#include "broker/core/durable/stream/collection.h"
#include "broker/core/durable/stream/stream_reader.h"
#include "broker/core/hook.h"
#include "broker/core/peers/forward_throttle.h"
#include "broker/core/peers/nodes.h"
#include "broker/core/routing/overlap_budget.h"
#include "broker/core/routing/overlap_copies.h"
#include "broker/core/routing/shared_sub.h"
#include "broker/core/routing/topic_index.h"
#include "broker/core/session/session.h"
#include "broker/core/session/suspension.h"
#include "broker/core/worker.h"
#include "broker/lib/base/metrics.h"
#include "broker/lib/mqtt/message.h"
#include "broker/lib/mqtt/topic.h"
#include "storage/shard/placement.h"

/* Gives back the reference. */
static void refuse(struct session *s, struct message *m, enum metric why, const char *reason)
{
    metric_inc(METRIC_DELIVERY_DROPPED);
    metric_inc(why);
    hook_delivery_dropped(s, m, reason);
    message_unref(m);
}

/* Only what goes through the log may name its publisher in the log's way, which costs a hash of the client identifier. */
static bool is_publisher(const struct session *s, const struct message *m)
{
    return m->flags & MESSAGE_STORED ? durable_is_publisher(s, m) : m->publisher == session_publisher(s);
}

/* The client has only just left, so the publisher has neither stored this QoS 0 message for it nor counted a drop. For another
 * node, a durable session always counts as absent. */
static bool was_missed_by_publisher(const struct subscription *sub, const struct message *m)
{
    struct sub_options o = subscription_options(sub);

    if (m->absent_are_counted || m->is_forwarded || (m->qos > 0 && o.qos > 0))
        return false;
    return !(o.no_local && is_publisher(sub->session, m)) && subscription_takes(sub, m);
}

/* What a plain subscription makes of a message. The reference has been taken. copies NULL: none is surplus. */
static void deliver_to(struct subscription *sub, struct message *m, struct overlap_copies *copies)
{
    struct session    *s = sub->session;
    struct sub_options o = subscription_options(sub);
    struct delivery    d;

    if (UNLIKELY(o.is_draining)) {
        message_unref(m);
        return;
    }
    if (o.log_fed && m->flags & MESSAGE_STORED) {    /* it comes from the log */
        if ((m->qos == 0 || m->is_for_absent) && !m->is_forwarded)
            qos0_order_note_stored(s, m);
        message_unref(m);
        return;
    }
    if (o.log_fed && (!s->connection || o.state != SUBSCRIPTION_ACTIVE)) {
        if (was_missed_by_publisher(sub, m))
            session_report_drop(s, m, METRIC_DELIVERY_DROPPED_QOS0_MSG);
        message_unref(m);
        return;
    }
    if (o.no_local && is_publisher(s, m)) {    /* [MQTT-3.8.3-3] */
        refuse(s, m, METRIC_DELIVERY_DROPPED_NO_LOCAL, "no_local");
        return;
    }
    if (UNLIKELY(!subscription_takes(sub, m))) {
        refuse(s, m, METRIC_DELIVERY_DROPPED_FILTER, "subscription_filter");
        return;
    }
    d = (struct delivery){
        .message = m,
        .subscription_id = o.id,
        .qos = s->zone->mqtt.upgrade_qos ? o.qos : (m->qos < o.qos ? m->qos : o.qos),
        .retain = o.retain_as_published && (m->flags & MESSAGE_RETAIN),    /* [MQTT-3.3.1-12], -13 */
    };
    if (UNLIKELY(o.state != SUBSCRIPTION_ACTIVE)) {
        if (o.state == SUBSCRIPTION_SUSPENDED)
            suspension_hold(s, &d);
        else
            message_unref(m);
        return;
    }
    if (UNLIKELY(copies != NULL) && overlap_copies_is_surplus(copies, s, &d)) {
        message_unref(m);
        return;
    }
    if (o.log_fed && d.qos == 0) {
        if (UNLIKELY(m->has_time) && qos0_cutoff_drops_forwarded(s, m)) {
            session_report_drop(s, m, METRIC_DELIVERY_DROPPED_QOS0_MSG);
            message_unref(m);
            return;
        }
        if (qos0_order_defers(s, &d))
            return;
    }
    session_deliver(s, d);
}

/* Returns the number of subscriptions. */
static uint32_t deliver_entry(struct worker *w, struct filter_entry *e, struct message *m,
                              struct overlap_copies *copies)
{
    uint32_t                    count;
    struct topic_member *const *members = filter_entry_members(e, w->index, &count);

    if (count == 0)
        return 0;
    message_ref_many(m, count);    /* one atomic for all of them */
    for (uint32_t i = 0; i < count; i++)
        deliver_to(CONTAINER_OF(members[i], struct subscription, member), m, copies);
    return count;
}

static bool sheds_surplus(const struct worker *w, const struct topic_route *route)
{
    return UNLIKELY(route->count >= OVERLAP_MIN_FILTERS) && overlap_budget_is_tight(w->now_ms);
}

/* To this worker's plain subscriptions. Returns their number. */
static unsigned deliver_own_entries(struct worker *w, const struct topic_route *route, struct message *m,
                                    struct overlap_copies *copies)
{
    unsigned count = 0;

    for (uint32_t i = 0; i < route->count; i++) {
        if (filter_entry_slots(route->entries[i]) & 1ull << w->index)
            count += deliver_entry(w, route->entries[i], m, copies);
    }
    return count;
}

static void deliver_without_surplus(struct worker *w, const struct topic_route *route, struct message *m)
{
    struct overlap_copies copies = { 0 };
    unsigned              count = deliver_own_entries(w, route, m, &copies);

    overlap_budget_note_surplus(overlap_copies_report(&copies, m), count, w->now_ms);
}

struct remote_group *router_remote_group(struct topic_member *const *members, uint32_t count, uint64_t name)
{
    for (uint32_t i = 0; i < count; i++) {
        struct remote_group *g = CONTAINER_OF(members[i], struct remote_group, member);

        if (members[i]->spare[0] == GLOBAL_REMOTE_GROUP && g->name == name)
            return g;
    }
    return NULL;
}

static bool group_is_here(struct topic_member *const *members, uint32_t count, uint64_t name)
{
    for (uint32_t i = 0; i < count; i++) {
        if (members[i]->spare[0] == GLOBAL_SHARED_GROUP &&
            CONTAINER_OF(members[i], const struct shared_group, member)->log_name == name)
            return true;
    }
    return false;
}

/* Its members get it from the log, wherever they are. With other nodes it is the group's filter that says so: who publishes
 * need not have a member. */
static bool comes_from_log(const struct worker *w, struct topic_member *const *members, uint32_t count, uint64_t name,
                           const struct message *m)
{
    uint16_t shard;

    if (!w->broker->durable)
        return false;
    shard = placement_topic(&w->broker->durable->placement, message_topic(m));
    for (uint32_t i = 0; i < count; i++) {
        if (log_interest_is_group(members[i], name, shard))
            return members[i]->spare[0] == GLOBAL_COLLECTION || (m->qos > 0 && m->flags & MESSAGE_STORED);
    }
    return false;
}

/* Its filter may be in the log by the time the message is. */
static void note_served(struct worker *w, const struct message *m, uint64_t group)
{
    if (m->qos > 0 && m->flags & (MESSAGE_STORED | MESSAGE_RETAINED))
        durable_note_served(w, group);
}

/* A message on its way to shared groups. */
struct group_message {
    struct message    *message;
    const struct view *logged;    /* those that get it from the log, where that has said so; else NULL */
    bool              *wait;      /* they get it later: set where there are some; or NULL */
};

static bool is_logged(const struct worker *w, struct topic_member *const *members, uint32_t count, uint64_t name,
                      const struct group_message *gm)
{
    return gm->logged ? log_interest_names(*gm->logged, name) : comes_from_log(w, members, count, name, gm->message);
}

/* Groups whose members are all on other nodes. */
static void dispatch_elsewhere(struct worker *w, struct topic_member *const *members, uint32_t count,
                               const struct group_message *gm)
{
    for (uint32_t i = 0; i < count; i++) {
        struct remote_group *g = CONTAINER_OF(members[i], struct remote_group, member);

        if (members[i]->spare[0] == GLOBAL_REMOTE_GROUP && !group_is_here(members, count, g->name) &&
            !is_logged(w, members, count, g->name, gm) && nodes_publish_to_group(w, gm->message, g, NULL))
            note_served(w, gm->message, g->name);
    }
}

static bool dispatch(struct worker *w, struct topic_member *const *members, uint32_t count, struct shared_group *g,
                     struct message *m)
{
    struct remote_group *elsewhere = w->broker->nodes ? router_remote_group(members, count, g->log_name) : NULL;

    return (elsewhere && nodes_publish_to_group(w, m, elsewhere, g)) || shared_dispatch(w, g, m);
}

static bool has_groups(struct topic_member *const *members, uint32_t count)
{
    for (uint32_t i = 0; i < count; i++) {
        if (members[i]->spare[0] == GLOBAL_SHARED_GROUP || members[i]->spare[0] == GLOBAL_REMOTE_GROUP)
            return true;
    }
    return false;
}

static void dispatch_groups(struct worker *w, struct filter_entry *e, const struct group_message *gm)
{
    struct message             *m = gm->message;
    uint32_t                    count;
    struct topic_member *const *members = filter_entry_members(e, TOPIC_SLOT_GLOBAL, &count);

    if (UNLIKELY(gm->wait != NULL)) {
        *gm->wait |= has_groups(members, count);
        return;
    }
    if (UNLIKELY(w->broker->nodes != NULL))
        dispatch_elsewhere(w, members, count, gm);
    for (uint32_t i = 0; i < count; i++) {
        struct shared_group *g = CONTAINER_OF(members[i], struct shared_group, member);

        if (members[i]->spare[0] != GLOBAL_SHARED_GROUP || g->is_queue)
            continue;
        if (w->broker->nodes || gm->logged ? is_logged(w, members, count, g->log_name, gm)
                                           : m->qos > 0 && m->flags & MESSAGE_STORED && shared_log(g))
            continue;
        if (dispatch(w, members, count, g, m))
            note_served(w, m, g->log_name);
    }
}

static const struct topic_route *match(struct worker *w, const struct message *m)
{
    return topic_match(w->broker->index, m->flags & MESSAGE_SYS ? w->uncached : w->matches, message_topic(m),
                       m->topic_hash);
}

static struct log_wish wish_of_index(struct worker *w, const struct message *m)
{
    const struct topic_route *route = match(w, m);
    struct log_wish           wish = { 0 };

    for (uint32_t i = 0; i < route->count; i++) {
        struct topic_member *const *members;
        uint32_t                    count;
        bool                        counted = false;

        if (!(filter_entry_slots(route->entries[i]) & 1ull << TOPIC_SLOT_GLOBAL))
            continue;
        members = filter_entry_members(route->entries[i], TOPIC_SLOT_GLOBAL, &count);
        for (uint32_t k = 0; k < count; k++) {
            if (members[k]->spare[0] == GLOBAL_SHARED_GROUP || members[k]->spare[0] == GLOBAL_REMOTE_GROUP)
                continue;
            if (m->qos > 0 && log_interest_acknowledges(members[k]))
                return (struct log_wish){ .must = true };
            if (members[k]->spare[0] == GLOBAL_COLLECTION) {
                wish.collects = true;
                break; /* what `away` could add no longer matters */
            }
            if (counted || members[k]->spare[0] != GLOBAL_LOG_INTEREST)
                continue;
            wish.away += log_interest_away(members[k]);
            counted = true;    /* a filter that lies in all shards has the same readers in each */
        }
    }
    return wish;
}

static const struct durable *with_remote_filters(const struct worker *w)
{
    const struct durable *d = w->broker->durable;

    return d && d->compact ? d : NULL;
}

struct log_wish router_log_wish(struct worker *w, const struct message *m)
{
    const struct durable *d = with_remote_filters(w);
    unsigned              moves = d ? durable_filter_moves(d) : 0;
    struct log_wish       wish = wish_of_index(w, m);
    struct remote_filters remote;

    if (LIKELY(!d) || wish.must)
        return wish;
    remote = durable_remote_filters(d, message_topic(m));
    if (m->qos > 0 && (remote.acknowledges || durable_filter_moves(d) != moves))
        return (struct log_wish){ .must = true };
    wish.away = max_u32(wish.away, remote.away);    /* a wide filter is in both */
    return wish;
}

static bool has_acknowledging_session(struct worker *w, const struct message *m)
{
    const struct topic_route *route = match(w, m);
    bool                      found = false;

    for (uint32_t i = 0; i < route->count; i++) {
        uint32_t                    count;
        struct topic_member *const *members = filter_entry_members(route->entries[i], TOPIC_SLOT_GLOBAL, &count);

        for (uint32_t k = 0; k < count; k++) {
            if (members[k]->spare[0] == GLOBAL_LOG_INTEREST || members[k]->spare[0] == GLOBAL_GROUP_INTEREST)
                found |= log_interest_acknowledges(members[k]);
        }
    }
    return found;
}

bool router_log_keeps_for_good(struct worker *w, const struct message *m)
{
    struct collection_list all = collections_list(w->broker);
    size_t                 matching = 0, last_value = 0;

    for (size_t i = 0; i < all.count; i++) {
        bool matches = topic_matches(all.items[i]->filter, message_topic(m));

        matching += matches;
        last_value += matches && all.items[i]->rules.flags & COLLECTION_LAST_VALUE;
    }
    collection_list_fini(&all);
    return router_log_wish(w, m).must && (last_value == 0 || last_value < matching || has_acknowledging_session(w, m));
}

static bool has_remote_filter(const struct worker *w, const struct message *m)
{
    const struct durable *d = with_remote_filters(w);

    return d && durable_remote_filters(d, message_topic(m)).count > 0;
}

/* filter_entry_slots(), without the log's interest if all its readers have unsubscribed. */
static uint64_t slots_with_receivers(struct filter_entry *e)
{
    constexpr uint64_t          GLOBAL = 1ull << TOPIC_SLOT_GLOBAL;
    uint64_t                    slots = filter_entry_slots(e);
    uint32_t                    count = 0;
    struct topic_member *const *members = slots & GLOBAL ? filter_entry_members(e, TOPIC_SLOT_GLOBAL, &count) : nullptr;

    for (uint32_t i = 0; i < count; i++) {
        if (LIKELY(!log_interest_is_left(members[i])))
            return slots;
    }
    return slots & ~GLOBAL;
}

/* The publisher's own subscriptions are on this worker. Those of other workers cannot be examined, and count. */
static bool entry_has_subscriber(const struct worker *w, struct filter_entry *e, const struct message *m)
{
    uint64_t                    slots = slots_with_receivers(e), own = 1ull << w->index;
    uint32_t                    count;
    struct topic_member *const *members;

    if (slots != own)
        return slots != 0;
    members = filter_entry_members(e, w->index, &count);
    for (uint32_t i = 0; i < count; i++) {
        struct subscription *sub = CONTAINER_OF(members[i], struct subscription, member);

        if (!subscription_options(sub).is_draining &&
            !(subscription_options(sub).no_local && is_publisher(sub->session, m)))
            return true;
    }
    return false;
}

bool router_has_subscriber(struct worker *w, const struct message *m)
{
    const struct topic_route *route = match(w, m);

    for (uint32_t i = 0; i < route->count; i++) {
        if (entry_has_subscriber(w, route->entries[i], m))
            return true;
    }
    return w->broker->nodes && (nodes_want(w, m) || has_remote_filter(w, m));
}

static bool has_connected_durable_member(const struct worker *w, struct filter_entry *e)
{
    uint64_t                    others = filter_entry_slots(e) & ~(1ull << w->index | 1ull << TOPIC_SLOT_GLOBAL);
    uint32_t                    count;
    struct topic_member *const *members = filter_entry_members(e, w->index, &count);

    for (uint32_t i = 0; i < count; i++) {
        struct subscription *sub = CONTAINER_OF(members[i], struct subscription, member);

        if (subscription_options(sub).log_fed && sub->session->connection)
            return true;
    }
    return others != 0; /* the subscriptions of other workers cannot be examined */
}

static bool entry_has_connected_log_reader(const struct worker *w, struct filter_entry *e, const struct message *m)
{
    uint32_t                    count;
    struct topic_member *const *members = filter_entry_members(e, TOPIC_SLOT_GLOBAL, &count);
    bool                        has_sessions = false;

    for (uint32_t i = 0; i < count; i++) {
        if (members[i]->spare[0] == GLOBAL_SHARED_GROUP) {
            struct shared_group *g = CONTAINER_OF(members[i], struct shared_group, member);

            if (g->is_queue || (m->qos > 0 && shared_log(g)))
                return true;
        }
        if (members[i]->spare[0] == GLOBAL_COLLECTION && stream_subscriptions_have_readers())
            return true;
        has_sessions |= members[i]->spare[0] == GLOBAL_LOG_INTEREST;
    }
    return has_sessions && has_connected_durable_member(w, e);
}

bool router_has_connected_log_reader(struct worker *w, const struct message *m)
{
    const struct topic_route *route = match(w, m);

    for (uint32_t i = 0; i < route->count; i++) {
        if (entry_has_connected_log_reader(w, route->entries[i], m))
            return true;
    }
    return false;
}

/* The only entry with members of this worker, or NULL when there are several: it need not match again. */
static struct filter_entry *only_entry(const struct topic_route *route, unsigned worker)
{
    struct filter_entry *only = NULL;

    for (uint32_t i = 0; i < route->count; i++) {
        if (!(filter_entry_slots(route->entries[i]) & 1ull << worker))
            continue;
        if (only)
            return NULL;
        only = route->entries[i];
    }
    return only;
}

/* To everybody here; `groups`: one member of each shared group, too, or NULL. */
static unsigned deliver_here(struct worker *w, struct message *m, const struct group_message *groups)
{
    uint64_t                  removals = topic_index_removals(w->broker->index);
    const struct topic_route *route = match(w, m);
    uint64_t                  own = 1ull << w->index;
    uint64_t                  slots = 0;
    unsigned                  matched = 0, cost;
    bool                      sheds = sheds_surplus(w, route);

    if (sheds)
        deliver_without_surplus(w, route, m);
    for (uint32_t i = 0; i < route->count; i++) {
        uint64_t here = slots_with_receivers(route->entries[i]);

        slots |= here;
        matched += here != 0;
        if (here & own && !sheds)
            (void)deliver_entry(w, route->entries[i], m, NULL);
        if (groups && here & 1ull << TOPIC_SLOT_GLOBAL)
            dispatch_groups(w, route->entries[i], groups);
    }
    cost = UNLIKELY(matched >= OVERLAP_MIN_FILTERS) ? matched : 0;
    slots &= ~(own | 1ull << TOPIC_SLOT_GLOBAL);
    while (slots) {
        unsigned          target = (unsigned)__builtin_ctzll(slots);
        struct route_item item = { .message = message_ref(m), .entry = only_entry(route, target) };

        slots &= slots - 1;
        if (item.entry) {
            item.number = removals;
        } else if (cost > 0) {
            item.number = cost;
            overlap_budget_posted(cost);
        }
        worker_route(w, w->broker->workers[target], item);
    }
    if (UNLIKELY(cost > 0))
        overlap_budget_spend(cost, w->now_ms);
    return matched;
}

static unsigned publish(struct worker *w, const struct group_message *gm)
{
    struct message *m = gm->message;
    unsigned        matched = deliver_here(w, m, gm);

    if (UNLIKELY(matched >= OVERLAP_MIN_FILTERS) && overlap_budget_pause_ms(w->now_ms) > 0)
        forward_throttle_mark(m->publisher, w->now_ms + overlap_budget_pause_ms(w->now_ms), SLOWED_BY_OVERLAP);
    if (!(m->flags & MESSAGE_SYS))
        metric_inc(METRIC_MESSAGES_PUBLISH);
    if (LIKELY(!w->broker->nodes))
        return matched;
    matched += nodes_publish(w, m);
    return matched ? matched : has_remote_filter(w, m);
}

unsigned router_publish(struct worker *w, struct message *m)
{
    return publish(w, &(struct group_message){ .message = m });
}

unsigned router_publish_logged(struct worker *w, struct message *m, struct view groups)
{
    return publish(w, &(struct group_message){ .message = m, .logged = &groups });
}

unsigned router_publish_but_groups(struct worker *w, struct message *m, bool *groups_wait)
{
    return publish(w, &(struct group_message){ .message = m, .wait = groups_wait });
}

void router_publish_to_groups(struct worker *w, struct message *m, struct view logged)
{
    const struct topic_route *route = match(w, m);

    for (uint32_t i = 0; i < route->count; i++) {
        if (filter_entry_slots(route->entries[i]) & 1ull << TOPIC_SLOT_GLOBAL)
            dispatch_groups(w, route->entries[i], &(struct group_message){ .message = m, .logged = &logged });
    }
}

unsigned router_deliver(struct worker *w, struct message *m)
{
    return deliver_here(w, m, NULL);
}

bool router_deliver_to_group(struct worker *w, struct message *m, uint64_t name, bool may_forward)
{
    const struct topic_route *route = match(w, m);

    for (uint32_t i = 0; i < route->count; i++) {
        uint32_t                    count;
        struct topic_member *const *members = filter_entry_members(route->entries[i], TOPIC_SLOT_GLOBAL, &count);

        for (uint32_t k = 0; k < count; k++) {
            struct shared_group *g = CONTAINER_OF(members[k], struct shared_group, member);

            if (members[k]->spare[0] != GLOBAL_SHARED_GROUP || g->log_name != name)
                continue;
            if (g->is_queue || shared_dispatch(w, g, m)) /* a queue reads the log */
                return true;
        }
        if (may_forward && nodes_redispatch(w, m, route->entries[i], name))
            return true;
    }
    return false;
}

void router_deliver_item(struct worker *w, const struct route_item *item)
{
    struct message           *m = item->message;
    const struct topic_route *route;

    if (item->entry && item->number == topic_index_removals(w->broker->index)) {
        (void)deliver_entry(w, item->entry, m, NULL);
        return;
    }
    route = match(w, m);
    if (sheds_surplus(w, route))
        deliver_without_surplus(w, route, m);
    else
        (void)deliver_own_entries(w, route, m, NULL);
    if (!item->entry && item->number > 0)
        overlap_budget_delivered((unsigned)item->number);
}
