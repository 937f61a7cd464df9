/*
 * publish.c - from what somebody wants to publish to the one copy of it, and on to the router and the log.
 *
 *   publish_request() ─► admission.h, and hooks that change it ─► route(): message_new() ─► hooks ─► router_publish()
 *                                                                                            └─► to_log(), if that wants it
 *
 * Without durable sessions goes_by_log() and log_wants() are one look each, and all of the log is passed by.
 */
#include "broker/core/routing/publish.h"

#include "auth/client_info.h"
#include "broker/core/broker.h"
#include "broker/core/durable/backlogs.h"
#include "broker/core/durable/durable.h"
#include "broker/core/durable/feed/log_channel.h"
#include "broker/core/durable/feed/pending_qos0.h"
#include "broker/core/durable/session/durable_will.h"
#include "broker/core/node/deletion_guard.h"
#include "broker/core/peers/nodes.h"
#include "broker/core/peers/retained_fence.h"
#include "broker/core/protocol/ack_queue.h"
#include "broker/core/receipts/hold.h"
#include "broker/core/receipts/id_request.h"
#include "broker/core/receipts/result_receipt.h"
#include "broker/core/receipts/sync_pace.h"
#include "broker/core/routing/admission.h"
#include "broker/core/routing/queue_room.h"
#include "broker/core/routing/router.h"
#include "broker/core/routing/screening.h"
#include "broker/core/routing/stamping.h"
#include "broker/core/routing/when_full.h"
#include "broker/core/worker.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/metrics.h"
#include "broker/lib/base/os/disk_failure.h"
#include "broker/lib/mqtt/topic.h"
#include "broker/loss/message_loss.h"

enum { KEPT_FLAGS = MESSAGE_RETAIN | MESSAGE_RETAINED };

struct view publish_mounted(struct worker *w, struct view mountpoint, struct view topic)
{
    if (mountpoint.len == 0)
        return topic;
    return arena_printf(&w->arena, "%.*s%.*s", VIEW_ARG(mountpoint), VIEW_ARG(topic));
}

/* The longest default of all connected nodes. The lookup takes a lock, so a worker reuses its last result for a second. */
static uint64_t agreed_expiry_ms(const struct worker *w, const char *zone, uint64_t own_ms)
{
    static _Thread_local struct {
        uintptr_t zone;
        uint64_t  own_ms, agreed_ms, until_ms;
    } last;

    if (last.zone != (uintptr_t)zone || last.own_ms != own_ms || w->now_ms >= last.until_ms) {
        last.zone = (uintptr_t)zone;
        last.own_ms = own_ms;
        last.agreed_ms = deletion_limit("mqtt.message_expiry_interval", zone, own_ms);
        last.until_ms = w->now_ms + 1000;
    }
    return last.agreed_ms;
}

static void default_expiry(struct worker *w, struct publish_request *r)
{
    const struct conf *conf = r->session ? r->session->conf : w->conf;
    uint64_t           ms = r->session ? r->session->zone->mqtt.message_expiry_interval : conf->mqtt.message_expiry_interval;

    if ((r->parts.flags & (MESSAGE_EXPIRES | MESSAGE_SYS)) || ms == CONF_INFINITY || r->is_part)
        return;
    if (r->session && conf != w->conf) /* a correction also reaches a publisher that stays connected */
        ms = max_u64(ms, conf_zone_find(w->conf, r->session->zone->name)->mqtt.message_expiry_interval);
    ms = agreed_expiry_ms(w, r->session ? r->session->zone->name : NULL, ms);
    if (ms == CONF_INFINITY)
        return;
    r->parts.flags |= MESSAGE_EXPIRES;
    r->parts.has_default_expiry = true;
    r->parts.expiry_s = (uint32_t)min_u64((ms + 999) / 1000, UINT32_MAX);
}

/* ---- who published it ---- */

static atomic_uint names_wanted;

void publish_name_senders(bool on)
{
    atomic_fetch_add_explicit(&names_wanted, on ? 1u : -1u, memory_order_relaxed);
}

struct view publish_sender(struct worker *w, struct view client_id, struct view username)
{
    size_t len = client_id.len + 1 + username.len;
    char  *text = len <= UINT16_MAX ? arena_alloc(&w->arena, len) : NULL;

    if (!text)
        return VIEW_NONE;
    memcpy(text, client_id.len ? client_id.p : "", client_id.len);
    text[client_id.len] = '\0';
    memcpy(text + client_id.len + 1, username.len ? username.p : "", username.len);
    return (struct view){ text, len };
}

void publish_name_sender(struct worker *w, struct publish_request *r)
{
    if (r->client)
        r->parts.sender = publish_sender(w, r->client->client_id, client_info_shown_name(r->client));
}

/* A client's ordinary message names its sender on disk and on other nodes only while somebody watches deliveries. In
 * memory one of QoS 1 or 2 always does, because it can be listed in a queue. */
static struct message *message_of_request(struct worker *w, struct publish_request *r)
{
    bool everywhere = !r->session || r->parts.stamp.time_ms || (r->parts.flags & MESSAGE_RETAIN) ||
                      atomic_load_explicit(&names_wanted, memory_order_relaxed);
    struct message *m;

    if (everywhere || r->parts.qos > 0)
        publish_name_sender(w, r);
    if (UNLIKELY(r->parts.flags & MESSAGE_SYS) && r->parts.sender.len == 0)
        r->parts.sender = VIEW("emqx_sys");
    m = message_new(&r->parts);
    m->sender_is_local = !everywhere;
    return m;
}

/* ---- the interceptor ---- */

static _Atomic(publish_interceptor *) interceptor;

void publish_set_interceptor(publish_interceptor *intercept)
{
    atomic_store(&interceptor, intercept);
}

static inline bool is_intercepted(struct worker *w, struct publish_request *r, struct message *m)
{
    publish_interceptor *intercept = atomic_load_explicit(&interceptor, memory_order_relaxed);

    return UNLIKELY(intercept != NULL) && intercept(w, r, m);
}

/* ---- the log ---- */

static bool some_zone_keeps_qos0(const struct conf *conf)
{
    for (size_t i = 0; i < conf->zones_count; i++) {
        if (conf->zones[i].mqtt.mqueue_store_qos0 || conf->zones[i].mqtt.upgrade_qos)
            return true;
    }
    return false;
}

/* A filter that a durable session on another node has just added may not be known here: without a lease the log decides, and
 * where it cannot be reached, the message waits or is accepted. Asked before the filters are looked up. */
static enum certainty certainty(const struct worker *w, const struct message *m)
{
    const struct durable *d = w->broker->durable;

    return m->qos > 0 && d->membership ? durable_certainty(w, placement_topic(&d->placement, message_topic(m)))
                                       : CERTAIN;
}

/* "Away" means not connected to this node. A session that is connected to another node receives the message there. */
static void report_not_stored(struct worker *w, struct message *m, uint32_t away)
{
    if (w->broker->nodes && nodes_have_durable_subscriber(w->broker->nodes, message_topic(m)))
        metric_inc(METRIC_DURABLE_QOS0_UNKNOWN);
    else
        delivery_report_drop(w, m, METRIC_DELIVERY_DROPPED_QOS0_MSG, away);
}

/* Do durable sessions get it from the log? What is QoS 0 for all of them goes there for those that are away, if there
 * is room: nothing was promised. */
static inline bool goes_by_log(struct worker *w, struct message *m)
{
    struct log_wish wish;

    if (!w->broker->durable)
        return false;
    switch (certainty(w, m)) {
    case CERTAIN:
        break;
    case UNSURE:
        metric_inc(METRIC_DURABLE_UNSURE);
        return true;
    case UNSURE_ACCEPTED:
        return false;
    }
    wish = router_log_wish(w, m);
    if (UNLIKELY(wish.collects) && !wish.must) {
        if (!durable_is_full(w))
            return true;
        metric_inc(METRIC_STREAMS_NOT_STORED);
    }
    if (wish.must || wish.away == 0)
        return wish.must;
    m->is_for_absent =
        some_zone_keeps_qos0(w->conf) && !durable_is_full(w) && !backlogs_shed_qos0(w->broker->durable->backlogs);
    m->absent_are_counted = !m->is_for_absent;
    if (m->absent_are_counted)
        report_not_stored(w, m, wish.away);
    return m->is_for_absent;
}

/* NULL: it is not a rule's result for the QoS 2 message of a durable session. */
static const struct result_cause *cause_of(const struct publish_request *r)
{
    return UNLIKELY(r->origin == ORIGIN_RULE) ? result_current_cause() : NULL;
}

/* A durable session or the retained store wants it, or a durable publisher a receipt [MQTT-4.3.3-10]. */
static bool log_wants(const struct worker *w, const struct publish_request *r, const struct message *m)
{
    if (!w->broker->durable)
        return false;
    return (m->flags & (MESSAGE_STORED | MESSAGE_RETAINED)) || will_is_in_row(r->will) || cause_of(r) ||
           (r->packet_id && r->client_qos == 2 && r->session->durable);
}

bool publish_is_retained_by_log(const struct worker *w, const struct message *m)
{
    return w->broker->durable && w->conf->retainer.backend.storage_type == CONF_RETAINER_DISC &&
           !(m->flags & MESSAGE_SYS);
}

/* ... as far as that can be known before the retainer has seen it. */
static bool log_would_want(const struct worker *w, const struct publish_request *r, const struct message *m)
{
    bool retained = m->flags & MESSAGE_RETAIN && w->conf->retainer.enable &&
                    w->conf->retainer.backend.storage_type == CONF_RETAINER_DISC;

    return retained || log_wants(w, r, m);
}

static bool finds_disk_full(struct worker *w, const struct publish_request *r)
{
    return UNLIKELY(durable_is_full(w)) && when_full(r) != FULL_EXCEED_LIMIT;
}

/* Connected subscribers still get a message that cannot wait. The receipt of a QoS 2 command is small, and needs only a disk that
 * works. */
static bool passes_unstored(struct worker *w, const struct publish_request *r, const struct message *m)
{
    return when_full(r) == FULL_DROP_COPY && (r->is_command || router_has_subscriber(w, m)) &&
           !(r->client_qos == 2 && r->session->durable && disk_has_failed());
}

static void clear_retain(struct worker *w, const struct publish_request *r, struct message *m, const char *reason)
{
    drop_message_noted(w, r->client, m, NOT_RETAINED_TABLE_FULL,
                       drop_note(reason, message_topic(m),
                                 "retained_not_stored reason=%s topic=\"%.*s\" payload_bytes=%u", reason,
                                 VIEW_ARG(message_topic(m)), m->payload_len));
    m->flags &= (uint8_t)~MESSAGE_RETAIN;
}

/* It goes on at QoS 0, which keeps its place behind stored messages (qos0_order.h). The deletion of a retained message is small,
 * and makes room. */
static void leave_unstored(struct worker *w, struct publish_request *r, struct message *m)
{
    r->is_unstored = true;
    if (m->flags & MESSAGE_STORED) {
        m->flags &= (uint8_t)~MESSAGE_STORED;
        m->qos = 0;
        if (goes_by_log(w, m)) /* the disk has room again */
            m->flags |= MESSAGE_STORED;
        else if (m->absent_are_counted || router_log_wish(w, m).collects)
            message_loss_announce(VIEW("stored subscriptions"), "disk_reserve", 1);
    }
    if (m->flags & MESSAGE_RETAIN && publish_is_retained_by_log(w, m) && (m->payload_len > 0 || disk_has_failed()))
        clear_retain(w, r, m, "disk_reserve");
}

/* A message whose sender does not keep it is delivered, but not retained. */
static bool is_refused_by_retainer(struct worker *w, const struct publish_request *r, struct message *m)
{
    if (r->taken || r->direct || hook_retained_fits(w, m))
        return false;
    if (r->imported || when_full(r) == FULL_REFUSE_SENDER)
        return true;
    clear_retain(w, r, m, "state_memory");
    return false;
}

/* An acknowledgement would leave the topic's older value in place. A link's message has been acknowledged already. */
static bool is_too_large_to_retain(const struct worker *w, const struct publish_request *r, const struct message *m)
{
    const struct conf_retainer *conf = &w->conf->retainer;

    return conf->max_payload_size && m->payload_len > conf->max_payload_size && conf->enable &&
           when_full(r) == FULL_REFUSE_SENDER && r->origin != ORIGIN_LINK && w->conf->profile == CONF_PROFILE_SECURE;
}

static struct publish_outcome refuse_large_retained(const struct publish_request *r)
{
    const struct drop_note *note =
        drop_note("packet_too_large", r->parts.topic,
                  "publish_refused reason=packet_too_large topic=\"%.*s\" setting=retainer.max_payload_size",
                  VIEW_ARG(r->parts.topic));
    bool must_disconnect = r->session && r->client->version != MQTT_5_0;

    return (struct publish_outcome){ .reason = RC_IMPLEMENTATION_SPECIFIC_ERROR,
                                     .cause = DROPPED_TOO_LARGE,
                                     .note = note,
                                     .disconnect = must_disconnect ? "packet_too_large" : NULL };
}

/* Why the retainer, the log or a queue refuses it; DROPPED_UNSPECIFIED: none does. */
static enum drop_reason lack_of_room(struct worker *w, struct publish_request *r, struct message *m)
{
    enum drop_reason cause;

    if (UNLIKELY(m->flags & MESSAGE_RETAIN) && is_refused_by_retainer(w, r, m))
        return DROPPED_STATE_MEMORY;
    if (LIKELY(!finds_disk_full(w, r)) || !log_would_want(w, r, m))
        return queue_room_check(w, r, m);
    if (!passes_unstored(w, r, m))
        return DROPPED_DISK_RESERVE;
    cause = queue_room_check(w, r, m);
    if (cause == DROPPED_UNSPECIFIED)
        leave_unstored(w, r, m);
    return cause;
}

static struct publish_outcome refusal_for_room(enum drop_reason cause)
{
    if (cause == DROPPED_TOO_LARGE)    /* waiting does not help */
        return (struct publish_outcome){ .reason = RC_IMPLEMENTATION_SPECIFIC_ERROR, .cause = cause };
    return (struct publish_outcome){ .reason = RC_QUOTA_EXCEEDED, .disk_full = true, .cause = cause };
}

bool publish_may_be_known(const struct publish_request *r)
{
    return will_is_in_row(r->will) || (cause_of(r) && cause_of(r)->is_repetition) ||
           (r->dup && !r->again && r->packet_id && r->client_qos == 2 && r->session->durable);
}

static void on_held(void *ack, bool stored)
{
    ack_release(ack, stored);
}

/* The acknowledgement also waits for what rules have made of the message. */
static void wait_for_hold(struct publish_request *r, struct pending_ack *ack)
{
    if (LIKELY(!r->hold))
        return;
    if (ack)
        ack_hold(ack);
    hold_then(r->hold, ack ? on_held : NULL, ack);
    r->hold = NULL;
}

/* The log does not want it, but something that rules have made of it is not on disk yet. */
static void answer_when_held(struct publish_request *r, struct publish_outcome *outcome)
{
    struct pending_ack *ack = NULL;

    if (r->packet_id)
        ack = ack_defer(r->session->connection, r->client_qos == 1 ? PACKET_PUBACK : PACKET_PUBREC, r->packet_id);
    if (r->id_request)
        id_request_answer_from_memory(r);
    wait_for_hold(r, ack);
    ack_answer(ack, outcome->reason);
    outcome->deferred = ack != NULL;
}

/* Whoever is told when the log has it: the client that published it, the row that a will is in, or a rule's cause. */
static void wait_for_log(struct worker *w, struct publish_request *r, struct log_publish *p)
{
    if (r->packet_id) {
        p->ack = ack_defer(r->session->connection, r->client_qos == 1 ? PACKET_PUBACK : PACKET_PUBREC, r->packet_id);
        p->packet_id = r->client_qos == 2 && r->session->durable ? r->packet_id : 0;
        p->wants_fence = r->client_qos == 1 && r->session->durable;
        if (r->id_request && !p->packet_id)
            id_request_answer_from_memory(r);
        p->id_request = r->id_request;
        r->id_request = NULL;
    }
    if (r->will)
        p->ack = will_receipt_wait(r->will, p);
    if (!p->ack)
        p->ack = hold_join_as_ack(w);    /* a rule publishes it, from a message that somebody waits for */
    wait_for_hold(r, p->ack);
}

/* Without a lease this node may not know that the log has it for a shared group. Its members would get it from memory, and it
 * would be gone with the node of the one that has it. */
static bool may_miss_groups(const struct worker *w, const struct message *m)
{
    return m->qos > 0 && m->flags & MESSAGE_STORED && certainty(w, m) == UNSURE;
}

static unsigned publish_to_all(struct worker *w, struct message *m, bool *groups_wait)
{
    return UNLIKELY(may_miss_groups(w, m)) ? router_publish_but_groups(w, m, groups_wait) : router_publish(w, m);
}

/* The first copy of a repeated message may have left receipts in shards that this copy does not go to. */
static uint16_t shards_with_receipts(const struct publish_request *r, uint16_t own)
{
    if (r->more_receipts)
        return PUBLISH_ANY_SHARD;
    return r->result_shard ? receipt_shards_of(own, (uint16_t)(r->result_shard - 1)) : own;
}

static uint8_t enter_retained_fence(const struct worker *w, const struct message *m)
{
    return UNLIKELY(m->flags & MESSAGE_RETAINED) && w->broker->nodes && w->broker->durable ? retained_fence_enter() : 0;
}

static void count_as_pending(const struct worker *w, const struct message *m)
{
    const struct durable *d = w->broker->durable;

    pending_qos0_add(d->pending_qos0, w->index, placement_topic(&d->placement, message_topic(m)));
}

/* Its acknowledgement follows when it is on disk. */
static struct publish_outcome to_log(struct worker *w, struct publish_request *r, struct message *m, bool matched,
                                     bool groups_wait, uint8_t fence_slot)
{
    struct log_channel *channel = durable_channel(w, message_topic(m));
    struct log_publish  p = { .session = r->session,
                              .receipt_only = !(m->flags & (MESSAGE_STORED | MESSAGE_RETAINED)),
                              .matched = matched || r->again,
                              .served = durable_take_served(w),
                              .again = r->dup || r->again,
                              .route_after = publish_may_be_known(r),
                              .groups_after = groups_wait,
                              .unretained = !r->again && (m->flags & KEPT_FLAGS) == MESSAGE_RETAIN,
                              .replaces = r->replaces,
                              .publisher = r->origin == ORIGIN_LINK ? r->parts.publisher : 0,
                              .fence_slot = fence_slot,
                              .is_pending_qos0 = m->is_for_absent && !r->again,
                              .retained = m->flags & MESSAGE_RETAINED ? m : NULL };

    if (w->hold && hold_is_watched(w) && m->flags & MESSAGE_STORED && router_log_keeps_for_good(w, m))
        hold_note_receiver(w);
    wait_for_log(w, r, &p);
    log_channel_add(channel, m, &p);
    return (struct publish_outcome){ .reason = RC_SUCCESS,
                                     .shard = shards_with_receipts(r, log_channel_shard(channel)),
                                     .deferred = p.ack != NULL };
}

bool publish_later(struct worker *w, struct publish_request *r, struct message *m, uint64_t due_ms)
{
    struct log_channel *channel = durable_channel(w, message_topic(m));
    struct log_publish  p = { .session = r->session,
                              .unretained = (m->flags & KEPT_FLAGS) == MESSAGE_RETAIN,
                              .again = r->dup || r->again,
                              .replaces = r->replaces,
                              .due_ms = due_ms };

    if (is_intercepted(w, NULL, m))    /* when it is due, durable sessions have it before anybody is asked */
        return true;
    m->flags |= MESSAGE_STORED;    /* who is subscribed then is not known yet */
    r->disk_full = finds_disk_full(w, r);
    if (UNLIKELY(r->disk_full))
        return false;
    wait_for_log(w, r, &p);
    r->deferred = p.ack != NULL;
    r->shard = log_channel_shard(channel);
    log_channel_add(channel, m, &p);
    w->replay.position++;
    return true;
}

/* Takes over the reference. */
static struct publish_outcome answer_intercepted(struct worker *w, struct publish_request *r, struct message *m)
{
    struct publish_outcome outcome = { .reason = RC_SUCCESS };

    w->replay.position++;
    if (r->hold)
        answer_when_held(r, &outcome);
    message_unref(m);
    return outcome;
}

/* The message was routed under this packet identifier before: it is not again [MQTT-4.3.3-10]. */
static struct publish_outcome receipt_again(struct worker *w, struct publish_request *r)
{
    struct message        *m = message_new(&r->parts);
    struct publish_outcome outcome;

    if (is_intercepted(w, r, m))
        return answer_intercepted(w, r, m);
    /* With its body: the copy before it may yet be refused as one of an older epoch. The receipt drops it if it was not. */
    if (goes_by_log(w, m))
        m->flags |= MESSAGE_STORED;
    hook_message_withheld(w, r, m);    /* federation links need the body for the same reason */
    outcome = to_log(w, r, m, true, false, 0);
    message_unref(m);
    return outcome;
}

/* With its mountpoint it is longer than any topic may be: no record has room for its length. */
static struct publish_outcome refuse_long_topic(const struct publish_request *r)
{
    const struct drop_note *note =
        drop_note("topic_too_long", VIEW_NONE, "publish_refused reason=topic_too_long bytes=%zu", r->parts.topic.len);

    return (struct publish_outcome){ .reason = RC_TOPIC_NAME_INVALID, .cause = DROPPED_TOPIC_TOO_LONG, .note = note };
}

/* A deletion that nobody is to get (retainer.stop_publish_clear_msg): the log forgets the retained message all the same. At
 * QoS 0, which no durable session is given out of it. */
static struct publish_outcome delete_quietly(struct worker *w, struct publish_request *r, struct message *m)
{
    struct log_channel *channel = durable_channel(w, message_topic(m));
    struct message     *quiet = message_new(&(struct message_parts){
            .topic = message_topic(m), .flags = MESSAGE_RETAIN | MESSAGE_RETAINED, .now_ms = m->received_ms });
    struct log_publish  p = { .session = r->session, .again = r->dup, .retained = m, .fence_slot = enter_retained_fence(w, m) };

    wait_for_log(w, r, &p);
    log_channel_add(channel, quiet, &p);
    message_unref(quiet);
    return (struct publish_outcome){ .reason = RC_NO_MATCHING_SUBSCRIBERS,
                                     .shard = log_channel_shard(channel),
                                     .deferred = p.ack != NULL };
}

static _Thread_local bool fired_has_receiver;    /* r->matched of publish_fired(), which has no request */

void publish_count_receiver(struct publish_request *r)
{
    *(r ? &r->matched : &fired_has_receiver) = true;
}

static _Thread_local unsigned below_reserve;

bool publish_disk_is_full(struct worker *w)
{
    return durable_is_full(w);
}

unsigned publish_count_below_reserve(void)
{
    return below_reserve;
}

static struct publish_outcome route(struct worker *w, struct publish_request *r)
{
    struct publish_outcome outcome;
    struct message        *m;
    enum drop_reason       no_room;
    unsigned               matched;
    bool                   groups_wait = false;
    uint8_t                fence_slot;

    r->parts.topic = publish_mounted(w, r->mountpoint, r->parts.topic);
    if (UNLIKELY(r->parts.topic.len > TOPIC_MAX_BYTES))
        return refuse_long_topic(r);
    if (UNLIKELY(r->again))
        return receipt_again(w, r);
    default_expiry(w, r);
    m = message_of_request(w, r);
    if (is_intercepted(w, r, m))
        return answer_intercepted(w, r, m);
    if (UNLIKELY(m->flags & MESSAGE_RETAIN) && is_too_large_to_retain(w, r, m)) {
        message_unref(m);
        return refuse_large_retained(r);
    }
    if (goes_by_log(w, m))
        m->flags |= MESSAGE_STORED;    /* nobody else has seen it yet */
    no_room = lack_of_room(w, r, m);
    if (UNLIKELY(no_room != DROPPED_UNSPECIFIED)) {
        message_unref(m);
        return refusal_for_room(no_room);
    }
    if (!r->direct && !hook_message_published(w, r, m)) {
        outcome = (struct publish_outcome){ .reason = RC_NO_MATCHING_SUBSCRIBERS };
        if (m->flags & MESSAGE_RETAIN && m->payload_len == 0)
            hook_message_withheld(w, r, m);
        w->replay.position++;
        if (m->flags & MESSAGE_RETAINED && w->broker->durable)
            outcome = delete_quietly(w, r, m);
        else if (r->hold)
            answer_when_held(r, &outcome);
        if (r->more_receipts || r->result_shard)
            outcome.shard = PUBLISH_ANY_SHARD;
        drop_message(w, r->client, m, DROPPED_RETAINED_CLEARED);
        message_unref(m);
        return outcome;
    }
    hook_message_routed(w, r, m);
    fence_slot = enter_retained_fence(w, m);
    if (UNLIKELY(m->is_for_absent))
        count_as_pending(w, m);
    matched = UNLIKELY(publish_may_be_known(r)) ? 0 : publish_to_all(w, m, &groups_wait);
    matched += r->matched;
    outcome = (struct publish_outcome){ .reason = matched ? RC_SUCCESS : RC_NO_MATCHING_SUBSCRIBERS };
    w->replay.position++;
    if (UNLIKELY(log_wants(w, r, m))) {
        below_reserve += !r->session && durable_is_full(w);
        outcome = to_log(w, r, m, matched > 0, groups_wait, fence_slot);
    }
    if (UNLIKELY(r->hold != NULL))
        answer_when_held(r, &outcome);
    if (matched == 0 && !publish_may_be_known(r) && !(r->parts.flags & MESSAGE_SYS))
        drop_message(w, r->client, m, DROPPED_NO_SUBSCRIBERS);
    message_unref(m);
    return outcome;
}

/* ---- the entry ---- */

bool publish_refuse(struct publish_request *r, enum drop_reason cause, enum mqtt_reason code)
{
    r->cause = cause;
    r->refused = code;
    return false;
}

static struct publish_outcome refusal_of(const struct publish_request *r)
{
    return (struct publish_outcome){
        .reason = r->refused,
        .cause = r->disk_full && r->cause != DROPPED_STATE_MEMORY ? DROPPED_DISK_RESERVE : r->cause,
        .deferred = r->deferred,
        .disk_full = r->disk_full,
        .is_pending = r->screening && r->screening->verdict == SCREENING_PENDING,
        .disconnect = r->disconnect,
        .note = r->note,
    };
}

static inline bool passes_judges(struct worker *w, struct publish_request *r)
{
    if (UNLIKELY(r->screening != NULL))
        return screening_apply(w, r);
    if (!hook_message_judged(w, r))
        return false;
    return screening_is_watched() && screening_begin(w, r) ? publish_refuse(r, DROPPED_UNSPECIFIED, RC_SERVER_BUSY)
                                                           : true;
}

static inline bool judge(struct worker *w, struct publish_request *r)
{
    if (!passes_judges(w, r) || (UNLIKELY(r->is_altered) && !admit_rewritten(w, r)))
        return false;
    return LIKELY(!w->conf->topic_rules.any) || admit_as_routed(w, r);
}

bool publish_judge(struct worker *w, struct publish_request *r)
{
    return judge(w, r);
}

static inline struct publish_outcome admit_and_route(struct worker *w, struct publish_request *r)
{
    if (UNLIKELY(w->conf->topic_rules.any) && !admit_as_written(w, r))
        return refusal_of(r);
    if (!hook_message_arriving(w, r)) {
        if (r->refused != RC_SUCCESS)
            return refusal_of(r);
        return (struct publish_outcome){ .reason = r->matched ? RC_SUCCESS : RC_NO_MATCHING_SUBSCRIBERS,
                                         .shard = r->shard,
                                         .deferred = r->deferred };
    }
    return LIKELY(judge(w, r)) ? route(w, r) : refusal_of(r);
}

static struct publish_outcome admit_without_session(struct worker *w, struct publish_request *r)
{
    if (!admit_limits(w, r))
        return refusal_of(r);
    if (!r->direct)
        return admit_and_route(w, r);
    return !w->conf->topic_rules.any || admit_as_routed(w, r) ? route(w, r) : refusal_of(r);
}

static struct publish_outcome publish_without_session(struct worker *w, struct publish_request *r)
{
    struct publish_request as_sent = *r;
    struct publish_outcome outcome = admit_without_session(w, r);

    if ((outcome.disk_full || outcome.is_pending) && r->origin == ORIGIN_LINK)
        return outcome;
    if (UNLIKELY(outcome.is_pending)) {
        screening_postpone(w, &as_sent, r->screening);
        return (struct publish_outcome){ .reason = RC_SUCCESS, .is_pending = true };
    }
    publish_count_received(as_sent.parts.qos);
    as_sent.note = outcome.note;
    if (outcome.reason >= RC_UNSPECIFIED_ERROR)
        drop_request(w, &as_sent, outcome.cause);
    return outcome;
}

/* What a client has not published itself keeps the pace of its cause. */
static enum sync_pace pace_of(const struct publish_request *r)
{
    if (!r->session || r->will || r->origin != ORIGIN_CLIENT)
        return sync_pace_current;
    return r->client_qos == 0 ? SYNC_DELAYED : SYNC_BUDGETED;
}

struct publish_outcome publish_request(struct worker *w, struct publish_request *r)
{
    enum sync_pace         pace = sync_pace_set(pace_of(r));
    struct publish_outcome outcome;

    r->refused = RC_SUCCESS;
    stamp_if_wanted(w, &r->parts);
    if (UNLIKELY(r->screening != NULL))
        r->violates = r->screening->violates;
    outcome = LIKELY(r->session != NULL) || r->imported ? admit_and_route(w, r) : publish_without_session(w, r);
    (void)sync_pace_set(pace);
    return outcome;
}

void publish_fired(struct worker *w, struct message *m)
{
    m->flags |= MESSAGE_STORED;
    fired_has_receiver = false;
    if (m->flags & MESSAGE_RETAINED && w->broker->nodes)
        retained_fence_note_logged(w, placement_topic(&w->broker->durable->placement, message_topic(m)));
    if (is_intercepted(w, NULL, m))
        return;
    if (hook_message_published(w, NULL, m)) {
        hook_message_routed(w, NULL, m);
        if (router_publish(w, m) == 0 && !fired_has_receiver)
            drop_message(w, NULL, m, DROPPED_NO_SUBSCRIBERS);
    } else {
        drop_message(w, NULL, m, DROPPED_RETAINED_CLEARED);
    }
    (void)durable_take_served(w);    /* the log has it already */
}

unsigned publish_parts(struct worker *w, const struct message_parts *parts)
{
    struct publish_request r = { .parts = *parts };
    struct publish_outcome outcome;

    if (parts->flags & MESSAGE_SYS) {    /* the others have passed the hooks before */
        r.parts.topic = admit_escape_topic(&w->arena, parts->topic);
        if (w->conf->rewrite_count > 0 && !hook_message_arriving(w, &r))
            return 0;
    }
    stamp_if_wanted(w, &r.parts);
    outcome = route(w, &r);
    return outcome.reason == RC_SUCCESS;
}

struct publish_outcome publish_imported(struct worker *w, struct publish_request *r)
{
    stamp_if_wanted(w, &r->parts);
    return route(w, r);
}
