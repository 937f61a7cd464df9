/* capture.c - the hooks on the publish path: refusing what has no room, and appending the rest. */
#include "bridge/federation/lanes/capture.h"

#include "auth/client_info.h"
#include "bridge/federation/lanes/pacing.h"
#include "bridge/federation/lanes/priorities.h"
#include "bridge/federation/lanes/queue_size.h"
#include "bridge/federation/lanes/store.h"
#include "bridge/federation/retained/retained_echo.h"
#include "bridge/federation/retained/retained_tombstones.h"
#include "bridge/federation/retained/retained_unstored.h"
#include "broker/core/broker.h"
#include "broker/core/durable/durable.h"
#include "broker/core/durable/feed/log_channel.h"
#include "broker/core/durable/session/durable_receipts.h"
#include "broker/core/durable/session/durable_session.h"
#include "broker/core/receipts/hold.h"
#include "broker/core/receipts/sync_pace.h"
#include "broker/core/routing/publish.h"
#include "broker/core/worker.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/os/disk_failure.h"
#include "broker/lib/base/os/store_clock.h"
#include "broker/lib/base/random.h"
#include "broker/lib/base/text/log_refusals.h"
#include "broker/lib/mqtt/message_stamp.h"
#include "broker/store/node_state.h"
#include "cluster/link/links.h"
#include "storage/shard/command.h"

enum {
    RECORD_OVERHEAD = 1024,        /* more than a record has besides topic, properties and payload, as a rule */
    TARGETS_MAX_BYTES = 16 * KIB,  /* of one item */
    STAMP_DELAY_MAX_MS = 5000,     /* between a message's arrival and its stamp; more is a step of the clock */
};

static FED_PER_WORKER struct {
    struct fed_arrival *arrival;
    struct buffer             record, targets, visited, covered;
    uint32_t                  parts_bytes;    /* of `record` */
    uint64_t                  last_id;
} local;

void fed_capture_set_arrival(struct fed_arrival *arrival)
{
    local.arrival = arrival;
}

bool fed_ids_contain(struct view ids, uint64_t id)
{
    for (struct cursor c = cursor_of(ids); cursor_left(&c) > 0;) {
        if (read_le(&c, 8) == id)
            return true;
    }
    return false;
}

/* ---- room (broker/core/routing/queue_room.h) ---- */

/* A message from another broker does not go to those that have it or will get it. A standby does not queue its primary's
 * messages for sites, which would get every old command again at a failover. A primary does queue its standby's retained
 * messages, behind the older ones that may still wait there. */
static bool is_onward(const struct fed_arrival *a, const struct fed_route *route)
{
    if (a && a->is_history)
        return false;
    if (a && route->peer->role == FED_SITE && fed_policy(a->from)->shares_fleet &&
        (a->from->role == FED_SITE || a->record->retain))
        return a->from->role == FED_LINK && !fed_ids_contain(a->record->visited, route->broker_id);
    return !a || (route->peer != a->from && route->broker_id != a->from_broker_id &&
                  !fed_ids_contain(a->record->visited, route->broker_id) &&
                  !fed_ids_contain(a->record->covered, route->broker_id));
}

static bool fits_one_record(const struct message *m)
{
    return LIKELY((size_t)m->topic_len + m->props_len + m->payload_len <= LANE_RECORD_MAX - RECORD_OVERHEAD);
}

static bool may_go_in_parts(const struct message *m)
{
    return (size_t)m->topic_len + m->props_len + m->sender_len <= LANE_RECORD_MAX - RECORD_OVERHEAD;
}

static bool is_too_large(const struct message *m)
{
    return !fits_one_record(m) && !may_go_in_parts(m);
}

/* The record of a part passes the limits of a lane. A broker that passes records on to its sites treats them as other messages
 * there, so that a dead site cannot fill its disk. */
static bool keeps_part(const struct publish_request *r, const struct fed_route *route)
{
    return r && UNLIKELY(r->is_part) && (r->origin == ORIGIN_DEVICE || route->peer->role == FED_LINK);
}

static enum fed_room room_for(struct worker *w, const struct publish_request *r, const struct fed_route *route)
{
    if (keeps_part(r, route))
        return publish_disk_is_full(w) ? FED_AT_RESERVE : FED_HAS_ROOM;
    return fed_lane_room(w, route->peer, route->lane);
}

/* A message from another peer is not refused for one full lane: that would stop its whole link. */
static enum drop_reason refusal_of_route(struct worker *w, const struct publish_request *r,
                                         const struct fed_route *route)
{
    enum fed_room room = room_for(w, r, route);

    if (room == FED_HAS_ROOM || !is_onward(local.arrival, route))
        return DROPPED_UNSPECIFIED;
    if (publish_disk_is_full(w))
        return DROPPED_DISK_RESERVE;
    return local.arrival ? DROPPED_UNSPECIFIED : DROPPED_LINK_QUEUE_FULL;
}

/* Below the disk reserve every queue is full, so none may drop its copy of a message that a site can keep. A site still passes the
 * cloud's commands to its machines. */
static bool must_stay_at_site(struct worker *w)
{
    return local.arrival && local.arrival->from->role == FED_SITE && publish_disk_is_full(w);
}

/* QoS 0 is never refused: it becomes a gap. MQTT 3 cannot be told that a message is too large. */
static void find_full_queues(struct worker *w, const struct publish_request *r, const struct message *m,
                             struct full_queues *found)
{
    bool                  refuses_size = !fits_one_record(m) && r->client && r->client->version == MQTT_5_0;
    struct fed_route_list list;

    found->must_refuse |= must_stay_at_site(w);
    if (m->qos == 0 || LIKELY(!refuses_size && !fed_lanes_may_be_full(w)))
        return;
    list = fed_routes_find(message_topic(m));
    for (const struct fed_route *route = list.routes; route < list.routes + list.count; route++) {
        enum drop_reason cause = refuses_size && is_too_large(m) ? DROPPED_TOO_LARGE : refusal_of_route(w, r, route);

        if (cause == DROPPED_UNSPECIFIED)
            continue;
        found->cause = found->cause == DROPPED_UNSPECIFIED ? cause : found->cause;
        found->must_refuse |= fed_policy(route->peer)->always_refuses[route->lane] || keeps_part(r, route);
    }
}

static void find_open_queue(struct worker *w, const struct publish_request *r, const struct message *m, bool *found)
{
    struct fed_route_list list = fed_routes_find(message_topic(m));

    for (size_t i = 0; i < list.count; i++)
        *found |= is_onward(local.arrival, &list.routes[i]) && !is_too_large(m) &&
                  room_for(w, r, &list.routes[i]) == FED_HAS_ROOM;
}

static void count_refusal(struct worker *w, const struct message *m)
{
    struct fed_route_list list = fed_routes_find(message_topic(m));

    for (size_t i = 0; i < list.count && !local.arrival; i++) {
        struct fed_peer *p = list.routes[i].peer;

        if (is_too_large(m))
            log_limited(LOG_WARN, NULL, "federation_message_too_large topic=\"%.*s\" bytes=%u",
                        VIEW_ARG(message_topic(m)), m->payload_len);
        if (fed_lane_room(w, p, list.routes[i].lane) == FED_HAS_ROOM)
            continue;
        (void)atomic_fetch_add(&p->rejected, 1);
        log_limited(LOG_WARN, NULL, "federation_queue_full peer=%s priority=%s", p->name,
                    lane_name(list.routes[i].lane));
    }
}

/* A full lane still takes what nobody can send again, up to twice its limit: wills, deletions of retained messages, and what
 * was admitted a moment ago. Rules and other links never stop, so their messages must not use up the disk. */
static bool becomes_gap(struct worker *w, const struct publish_request *r, const struct fed_route *route,
                        const struct lane_record *record)
{
    struct fed_peer *p = route->peer;
    enum fed_room    room = fed_lane_room(w, p, route->lane);
    bool             is_deletion = record->retain && record->payload.len == 0;
    bool             is_skipped = r && (r->skip == SKIP_FULL_QUEUES ||
                            (r->skip == SKIP_ISOLATED_QUEUES && !fed_policy(p)->always_refuses[route->lane]));

    if (LIKELY(room == FED_HAS_ROOM) || keeps_part(r, route))
        return false;
    if (!is_deletion && !record->is_sync && (record->qos == 0 || is_skipped))
        return true;
    if (room == FED_AT_LIMIT)
        return atomic_load(&p->bytes[route->lane]) / 2 >= fed_policy(p)->limits[route->lane].max_bytes;
    return !is_deletion && r && (r->origin == ORIGIN_RULE || r->origin == ORIGIN_LINK) &&
           (room == FED_AT_HEADROOM || fed_disk_is_exhausted());
}

/* ---- appending ---- */

static void add_target(struct buffer *targets, const struct fed_route *route, size_t bytes, const uint64_t *since)
{
    const struct lane_limits *limits = &fed_policy(route->peer)->limits[route->lane];
    struct lane_target        target = { .peer = route->peer->id,
                                         .lane = route->lane,
                                         .tracks_topics = limits->overflow == LANE_LATEST_PER_TOPIC,
                                         .timeline = fed_store_timeline(),
                                         .layout = route->layout };

    if (since)
        memcpy(target.unless_since, since, sizeof(target.unless_since));
    lane_target_put(targets, &target);
    if (atomic_fetch_add_explicit(&route->peer->bytes[route->lane], bytes, memory_order_relaxed) + bytes >=
        limits->max_bytes)
        atomic_store_explicit(&fed.may_be_full, true, memory_order_relaxed);
}

/* False: the message has no receipt. */
static bool name_receipt(struct pub_item *item, const struct publish_request *r)
{
    if (!r || !r->packet_id || r->client_qos != 2 || !r->session->durable)
        return false;
    item->flags = PUB_RECEIPT;
    item->sid = durable_sid(r->session);
    item->epoch = durable_epoch(r->session);
    item->packet_id = r->packet_id;
    return true;
}

/* A QoS 2 PUBLISH that a durable session sends again is recognised by its receipt. In the topic's own shard the message takes
 * the receipt, right after this item. */
static void add_receipt(struct pub_item *item, struct publish_request *r, const struct message *m, uint16_t shard)
{
    if (!name_receipt(item, r))
        return;
    if (shard == placement_topic(&fed.broker->durable->placement, message_topic(m)))
        item->flags |= PUB_RECEIPT_ONLY;
    else
        r->more_receipts = true;
}

/* In a replay the shard deduplicates each peer by itself, whichever other peers the message goes to this time. */
static void submit(struct worker *w, uint16_t shard, struct pub_item *item, const struct publish_request *r,
                   struct message *in_parts)
{
    struct log_channel *channel = durable_shard_channel(w, shard);

    item->stream = w->replay.stream;
    item->position = w->replay.position;
    if (r && r->packet_id && r->client_qos == 1)
        durable_fence_item(r->session, item);
    if (UNLIKELY(in_parts != NULL))
        log_channel_upload_to_lanes(channel, item, hold_join_as_ack(w), in_parts,
                                    r && r->session ? r->session->connection : NULL);
    else
        log_channel_add_to_lanes(channel, item, hold_join_as_ack(w));
}

/* A link is a receiver, so what it misses is a dropped delivery. */
static void report_dropped(struct worker *w, struct message *m, struct fed_peer *peer, const char *reason,
                           enum metric counter)
{
    (void)atomic_fetch_add_explicit(&peer->dropped, 1, memory_order_relaxed);
    log_refusal(
        REFUSAL_AT(DELIVERY, counter, .reason = reason, .client_id = view_of(peer->name), .topic = message_topic(m)),
        "federation_message_dropped peer=%s reason=%s topic=\"%.*s\"", peer->name, reason, VIEW_ARG(message_topic(m)));
    if (hook_delivery_dropped_is_watched())
        hook_offline_delivery_dropped(w, view_of(peer->name), VIEW_NONE, m, reason);
}

/* The repetition of a QoS 2 message whose receipt the shard has is no gap. */
static void append_gap(struct worker *w, const struct publish_request *r, struct message *m,
                       const struct fed_route *route, const struct lane_record *record, enum gap_reason reason)
{
    struct buffer   gap = { 0 }, target = { 0 };
    struct pub_item item;

    lane_record_put(&gap, &(struct lane_record){ .gap = { reason, 1, buffer_len(&local.record) + local.parts_bytes,
                                                          record->time_ms, record->time_ms } });
    add_target(&target, route, 0, NULL);
    item = (struct pub_item){ .lanes = buffer_view(&target), .lane_record = buffer_view(&gap) };
    if (name_receipt(&item, r))
        item.flags |= PUB_RECEIPT_ONLY;
    if (!disk_has_failed() ||
        (record->qos > 0 && !(r && r->skip == SKIP_FULL_QUEUES))) /* else it would only fill the memory */
        submit(w, fed_peer_shard(route->peer), &item, NULL, NULL);
    if (reason == GAP_TOO_LARGE) /* no later scan makes up for it */
        fed_unstored_note_record(&route->peer->contract.inbound, record);
    report_dropped(w, m, route->peer, gap_reason_name(reason),
                   reason == GAP_TOO_LARGE ? METRIC_DELIVERY_DROPPED_TOO_LARGE : METRIC_DELIVERY_DROPPED_QUEUE_FULL);
    buffer_fini(&gap);
    buffer_fini(&target);
}

/* Encodes the record of `m`. Routes that cannot take it get a gap, and are removed. */
static void encode_or_drop(struct worker *w, const struct publish_request *r, struct message *m,
                           const struct lane_record *record, struct fed_route_list *list)
{
    struct lane_record stored = *record;
    size_t             kept = 0;

    stored.parts_bytes = local.parts_bytes = fits_one_record(m) ? 0 : m->payload_len;
    buffer_clear(&local.record);
    lane_record_put(&local.record, &stored);
    if (UNLIKELY(buffer_len(&local.record) > LANE_RECORD_MAX) && !stored.parts_bytes &&
        may_go_in_parts(m)) { /* a long sender */
        stored.parts_bytes = local.parts_bytes = m->payload_len;
        buffer_clear(&local.record);
        lane_record_put(&local.record, &stored);
    }
    for (size_t i = 0; i < list->count; i++) {
        const struct fed_route *route = &list->routes[i];

        fed_priorities_offer_change(w, route->peer);
        if (is_too_large(m) || buffer_len(&local.record) > LANE_RECORD_MAX)
            append_gap(w, r, m, route, record, GAP_TOO_LARGE);
        else if (becomes_gap(w, r, route, record))
            append_gap(w, r, m, route, record, GAP_QUEUE_FULL);
        else
            list->routes[kept++] = *route;
    }
    list->count = kept;
}

/* High priorities, and the commands that go down to a site, never wait to share a sync. */
static bool has_urgent_route(struct fed_route_list list)
{
    for (size_t i = 0; i < list.count; i++) {
        if (list.routes[i].lane == LANE_HIGH || list.routes[i].peer->role == FED_SITE)
            return true;
    }
    return false;
}

/* One item for each shard. Empties the list. */
static void append_record(struct worker *w, struct publish_request *r, struct message *m, struct fed_route_list list,
                          const uint64_t *since)
{
    enum sync_pace pace = sync_pace_set(has_urgent_route(list) ? SYNC_NOW : sync_pace_current);

    while (list.count > 0) {
        uint16_t        shard = fed_peer_shard(list.routes[0].peer);
        struct pub_item item = { .lane_record = buffer_view(&local.record) };
        size_t          left = 0;

        buffer_clear(&local.targets);
        for (size_t i = 0; i < list.count; i++) {
            if (fed_peer_shard(list.routes[i].peer) == shard && buffer_len(&local.targets) < TARGETS_MAX_BYTES)
                add_target(&local.targets, &list.routes[i], item.lane_record.len + local.parts_bytes, since);
            else
                list.routes[left++] = list.routes[i];
        }
        list.count = left;
        item.lanes = buffer_view(&local.targets);
        if (item.lanes.len < TARGETS_MAX_BYTES)    /* only a shard's last item can take the receipt */
            add_receipt(&item, r, m, shard);
        submit(w, shard, &item, r, local.parts_bytes ? m : NULL);
        hold_note_receiver(w);
    }
    (void)sync_pace_set(pace);
}

static struct lane_record record_of(const struct worker *w, const struct message *m)
{
    uint64_t           age_ms = w->now_ms - min_u64(m->received_ms, w->now_ms);
    struct lane_record record = { .qos = m->qos,
                                  .retain = m->flags & MESSAGE_RETAIN,
                                  .has_default_expiry = m->has_default_expiry,
                                  .time_ms = max_u64(message_stored_ms(m), 1),
                                  .topic = message_topic(m),
                                  .sender = message_sender_bytes(m),
                                  .props = message_props(m),
                                  .payload = message_payload(m) };

    if (m->flags & MESSAGE_EXPIRES)
        record.deadline_ms = store_clock_ms() + (uint64_t)m->expiry_s * 1000 - age_ms;
    return record;
}

void fed_capture_retained(struct worker *w, const struct fed_route *route, struct message *m,
                          const uint64_t since[LANES])
{
    struct fed_route      copy = *route;
    struct fed_route_list list = { &copy, 1 };
    struct lane_record    record = record_of(w, m);
    uint8_t               own_id[8];

    record.retain = record.is_sync = true;
    (void)le_put(own_id, atomic_load(&fed.broker_id), sizeof(own_id));
    if (fed_echo_applies_to_sent(route->peer, record.topic)) /* fed_echo_is_of_scan() */
        record.covered = (struct view){ (const char *)own_id, sizeof(own_id) };
    encode_or_drop(w, NULL, m, &record, &list);
    append_record(w, NULL, m, list, since);
}

/* ---- loops ---- */

/* A retained message that a site also receives is echoed to it (retained_echo.h), even if it comes by way of the standby.
 * A relay that applies the cloud's echo passes it on, because it has also passed on the change that the echo undoes. */
static bool needs_echo(const struct fed_arrival *a, const struct fed_route *route)
{
    bool is_from_standby = a->from->role == FED_LINK && fed_policy(a->from)->shares_fleet;
    bool is_echo = fed_ids_contain(a->record->visited, atomic_load(&fed.broker_id));

    return a->record->retain && !a->is_history && route->peer->role == FED_SITE &&
           (route->peer == a->from ||
            ((is_from_standby || is_echo) && fed_ids_contain(a->record->visited, route->broker_id)));
}

/* Continues the path of a message from another broker, and removes the peers that have it or will get it. */
static void continue_path(struct worker *w, const struct fed_arrival *a, struct message *m, struct lane_record *record,
                          struct fed_route_list *list)
{
    size_t kept = 0;

    buffer_append_view(&local.visited, a->record->visited.len ? a->record->visited : VIEW(""));
    put_le(&local.visited, a->from_broker_id, 8);
    record->visited = buffer_view(&local.visited);
    record->time_ms = max_u64(a->record->time_ms, 1);
    record->covered = a->record->covered;
    record->id = a->record->id;
    record->is_sync = a->record->is_sync;
    if (record->visited.len > (size_t)LANE_HOPS_MAX * 8)
        report_dropped(w, m, a->from, "hop_limit", METRIC_DELIVERY_DROPPED_FEDERATION);
    for (size_t i = 0; i < list->count && record->visited.len <= (size_t)LANE_HOPS_MAX * 8; i++) {
        struct fed_route route = list->routes[i];

        if (needs_echo(a, &route)) {
            struct fed_route_list sender = { &route, 1 };
            struct lane_record    echo = *record;

            echo.is_sync = true;
            encode_or_drop(w, NULL, m, &echo, &sender);
            append_record(w, NULL, m, sender, NULL);
        } else if (is_onward(a, &route)) {
            list->routes[kept++] = route;
        }
    }
    list->count = kept;
}

/* The peers learn of each other, so that none forwards the message to another. The ID catches copies that meet later. */
static void note_fan_out(struct lane_record *record, struct fed_route_list list)
{
    buffer_append_view(&local.covered, record->covered.len ? record->covered : VIEW(""));
    for (size_t i = 0; i < list.count && buffer_len(&local.covered) < (size_t)LANE_COVERED_MAX * 8; i++) {
        if (list.routes[i].broker_id)
            put_le(&local.covered, list.routes[i].broker_id, 8);
    }
    record->covered = buffer_view(&local.covered);
    if (local.last_id == 0)
        local.last_id = random_u64() >> 1;
    if (record->id == 0)
        record->id = ++local.last_id;
}

/* The retainer has seen the message. With `replaces` the log decides later whether it has room. */
static bool may_stay_unstored(const struct publish_request *r, const struct message *m)
{
    return m->flags & MESSAGE_RETAIN && m->payload_len > 0 && !(r && r->again) &&
           (!(m->flags & MESSAGE_RETAINED) || (r && r->replaces));
}

/* The peer makes the same stamp of the record's ID and time. A first broker's record has the store time, which the link converts. */
static void carry_stamp(struct lane_record *record, struct message_stamp stamp)
{
    int64_t ahead_ms;

    if (stamp.time_ms == 0 || record->is_sync)
        return;
    record->id = stamp.nonce;
    ahead_ms = (int64_t)(stamp.time_ms - store_clock_to_unix_ms(record->time_ms));
    if (record->visited.len == 0 && ahead_ms > -STAMP_DELAY_MAX_MS && ahead_ms < STAMP_DELAY_MAX_MS)
        record->time_ms += (uint64_t)ahead_ms;
}

/* Appends a marked record to the lanes that keep it, and removes their routes. */
static void append_part(struct worker *w, struct publish_request *r, struct message *m, struct lane_record record,
                        struct fed_route_list *list)
{
    size_t left = 0;

    record.is_part = node_state_all_know(w->broker->state, LINK_FEATURE_0_9);
    for (size_t i = 0; i < list->count; i++) {
        struct fed_route      route = list->routes[i];
        struct fed_route_list one = { &route, 1 };

        if (keeps_part(r, &route)) {
            encode_or_drop(w, r, m, &record, &one);
            append_record(w, r, m, one, nullptr);
        } else {
            list->routes[left++] = route;
        }
    }
    list->count = left;
}

static void capture(struct worker *w, struct publish_request *r, struct message *m, struct fed_route_list list)
{
    struct lane_record record = record_of(w, m);

    buffer_clear(&local.visited);
    buffer_clear(&local.covered);
    if (record.sender.len == 0 && r && r->client)
        record.sender = publish_sender(w, r->client->client_id, client_info_shown_name(r->client));
    if (local.arrival && local.arrival->request == r)
        continue_path(w, local.arrival, m, &record, &list);
    if (list.count == 0)
        return;
    publish_count_receiver(r);
    carry_stamp(&record, message_stamp_of(m));
    if (UNLIKELY(may_stay_unstored(r, m)))
        fed_unstored_note(record.topic);
    if (list.count > 1)
        note_fan_out(&record, list);
    if (r && UNLIKELY(r->is_part))
        append_part(w, r, m, record, &list);
    encode_or_drop(w, r, m, &record, &list);
    for (size_t i = 0; i < list.count; i++) {
        if (record.retain)
            fed_echo_note_sent(list.routes[i].peer, record.topic);
    }
    append_record(w, r, m, list, NULL);
}

static void note_deletion(struct worker *w, const struct publish_request *r, const struct message *m)
{
    bool may_fail_over = local.arrival && local.arrival->request == r && local.arrival->may_fail_over;

    if (!(r && r->again) && publish_is_retained_by_log(w, m) &&
        (may_fail_over || fed_routes_are_two_way(message_topic(m))))
        fed_tombstones_add(w, (struct fed_tombstone){ message_topic(m), message_published_unix_ms(m), m->publisher });
}

static bool on_published(struct worker *w, struct publish_request *r, struct message *m)
{
    struct fed_route_list list;
    bool                  waits;

    if (UNLIKELY(m->flags & MESSAGE_RETAIN) && m->payload_len == 0)
        note_deletion(w, r, m);
    list = fed_routes_find(message_topic(m));
    if (r && r->session)
        fed_pacing_note_client(w);
    if (r && r->dup)    /* its first copy may have left a receipt with a lane that it does not go to now */
        r->more_receipts = true;
    if (m->flags & MESSAGE_RETAIN && local.arrival && local.arrival->request == r)
        local.arrival->is_retained =
            !may_stay_unstored(r, m) && view_eq(message_topic(m), local.arrival->record->topic);
    if (LIKELY(list.count == 0))
        return true;
    waits = r && (r->packet_id || r->will) && !w->holding;
    if (waits)
        hold_resume(w, r->hold);
    capture(w, r, m, list);
    if (waits)
        r->hold = hold_close(w);
    return true;
}

static void on_message_withheld(struct worker *w, struct publish_request *r, struct message *m)
{
    (void)on_published(w, r, m);
}

void fed_capture_start(void)
{
    hook_add_full_queues_sought(find_full_queues);
    hook_add_open_queue_sought(find_open_queue);
    hook_add_refused_for_room(count_refusal);
    hook_add_message_published(on_published);
    hook_add_message_withheld(on_message_withheld);
}

void fed_capture_worker_stopped(void)
{
    buffer_fini(&local.record);
    buffer_fini(&local.targets);
    buffer_fini(&local.visited);
    buffer_fini(&local.covered);
    fed_routes_worker_stopped();
}
