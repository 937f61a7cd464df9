/* deliver.c - from a lane record to the publish path. */
#include "bridge/federation/lanes/deliver.h"

#include <inttypes.h>
#include <jansson.h>
#include <stdlib.h>

#include "bridge/federation/lanes/capture.h"
#include "bridge/federation/lanes/withheld_commands.h"
#include "bridge/federation/retained/retained_compare.h"
#include "bridge/federation/retained/retained_echo.h"
#include "bridge/federation/retained/retained_failover.h"
#include "bridge/federation/retained/retained_lookup.h"
#include "bridge/federation/retained/retained_unstored.h"
#include "bridge/federation/retained/stale_copies.h"
#include "bridge/federation/routing/grants.h"
#include "bridge/queue/sink.h"
#include "broker/core/broker.h"
#include "broker/core/receipts/parts_stream.h"
#include "broker/core/routing/admission.h"
#include "broker/core/routing/publish.h"
#include "broker/core/routing/screening.h"
#include "broker/core/worker.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/mqtt/property.h"
#include "broker/lib/mqtt/topic.h"
#include "broker/lib/mqtt/utf8.h"
#include "broker/loss/message_loss.h"
#include "storage/shard/placement.h"

enum {
    POSITION_BITS = 20,    /* for what rules publish from one message */
    SEEN_SLOTS = 32768,
};

/* Gap events are reported after later messages were delivered, so they are a stream of their own. */
enum stream_kind { STREAM_MESSAGES, STREAM_GAPS };

/* The latest messages that may also come by another route. Under fed.lock. */
static FED_PER_PROCESS struct seen {
    uint64_t key;
    uint64_t peer_id;
} * seen;

static void begin_replayable(struct fed_session *s, enum stream_kind kind, enum lane lane, uint64_t seq)
{
    struct worker *w = s->worker;
    uint64_t       stream = hash_mix(s->peer->id ^ s->link.progress.in.incarnation, 0x9e3779b97f4a7c15u);

    w->replay.stream = (stream & ~(uint64_t)15) | 8 | (unsigned)kind << 2 | lane;
    w->replay.position = seq << POSITION_BITS;
    w->replay.is_uploading = false;
    outbox_set_origin(w->replay.stream, seq);
}

static void end_replayable(struct worker *w)
{
    w->replay.stream = 0;
    outbox_set_origin(0, 0);
    arena_reset(&w->arena);
}

/* ---- messages ---- */

/* What a PUBLISH packet with these fields would have had to pass. */
static bool is_well_formed(const struct lane_record *r)
{
    struct buffer encoded = { 0 };
    struct view   rest;
    struct props  props;
    bool          is_valid = topic_name_valid(r->topic) && utf8_valid(r->topic, false);

    if (!is_valid || r->props.len == 0)
        return is_valid;
    put_le_varint(&encoded, r->props.len);
    buffer_append_view(&encoded, r->props);
    rest = buffer_view(&encoded);
    is_valid = props_decode(&rest, PACKET_PUBLISH, false, &props) == RC_SUCCESS && props_all_forwardable(&props);
    buffer_fini(&encoded);
    return is_valid;
}

/* A replay by the same peer is not a copy: the first attempt may not have been stored. */
static bool came_by_another_route(const struct fed_peer *p, const struct lane_record *r)
{
    uint64_t     key = r->id + (stable_hash(r->topic) << 16);
    struct seen *slot;
    bool         is_copy;

    fed_lock();
    if (!seen)
        seen = mem_zalloc(SEEN_SLOTS * sizeof(*seen));
    slot = &seen[key % SEEN_SLOTS];
    is_copy = slot->key == key && slot->peer_id != p->id;
    if (!is_copy)
        *slot = (struct seen){ key, p->id };
    fed_unlock();
    return is_copy;
}

/* The retained message that a record would replace. */
struct current_retained {
    bool            is_known;
    bool            may_be_later; /* than the record, after a failover */
    struct message *message; /* a reference, or NULL */
};

static bool has_been_here(const struct lane_record *r)
{
    return fed_ids_contain(r->visited, atomic_load(&fed.broker_id));
}

/* False: the lane has to wait. Only a site and a standby read their disks for this, because they resolve the conflicts. */
static bool find_current(struct fed_session *s, enum lane lane, const struct lane_record *r,
                         struct current_retained *out)
{
    if (has_been_here(r) && !fed_echo_may_be_wanted(s, r))
        return true;
    out->may_be_later = !has_been_here(r) && fed_failover_may_outdate(s, lane, r);
    if (!fed_echo_applies_to(s->peer, r) && !out->may_be_later) {
        out->is_known = r->is_sync && fed_lookup_in_memory(r->topic, &out->message);
        return true;
    }
    out->is_known = fed_lookup(s, lane, r->topic, &out->message);
    return out->is_known;
}

static bool changes_nothing(const struct lane_record *r, const struct message *m)
{
    return m ? view_eq(message_payload(m), r->payload) && view_eq(message_props(m), r->props) : r->payload.len == 0;
}

/* A two-way topic keeps a later message that has come from elsewhere. */
static bool is_outdated_deletion(const struct fed_peer *p, const struct lane_record *r, const struct message *m)
{
    return r->payload.len == 0 && m && !fed_peer_has_sent(p, m->publisher) &&
           message_published_unix_ms(m) > r->time_ms && fed_routes_are_two_way(r->topic);
}

static bool is_redundant_echo(struct fed_session *s, const struct lane_record *r, struct message *m)
{
    if (fed_echo_is_of_scan(r))
        return changes_nothing(r, m) || fed_echo_keeps_current(s, r, m);
    if (fed_echo_is_wanted(s, r, m) && !changes_nothing(r, m))
        return false;
    fed_echo_note_ignored(s, r, m);
    return true;
}

static bool is_redundant(struct fed_session *s, const struct lane_record *r, struct current_retained current)
{
    struct message *m = current.message;

    if (r->retain && fed_stale_copy_refuse(s, r, m))
        return true;
    if (has_been_here(r))
        return !current.is_known || is_redundant_echo(s, r, m);
    if (r->id && came_by_another_route(s->peer, r))
        return true;
    return r->is_sync && current.is_known && (is_outdated_deletion(s->peer, r, m) || changes_nothing(r, m));
}

static bool is_valid_sender(struct view sender)
{
    size_t end = view_find(sender, '\0');

    return utf8_valid((struct view){ sender.p, end }, false) &&
           (end == sender.len || utf8_valid(view_skip(sender, end + 1), false));
}

/* The publisher tells later which retained messages have come from this peer (retained_compare.h). */
static struct message_parts parts_of(const struct fed_session *s, const struct lane_record *r, uint64_t left_ms)
{
    struct message_parts parts = { .topic = r->topic,
                                   .payload = r->payload,
                                   .props = r->props,
                                   .sender = is_valid_sender(r->sender) ? r->sender : VIEW_NONE,
                                   .qos = r->qos,
                                   .flags = r->retain ? MESSAGE_RETAIN : 0,
                                   .publisher = s->progress.origin_id ? s->progress.origin_id : s->peer->id,
                                   .now_ms = s->worker->now_ms,
                                   .published_unix_ms = r->time_ms };

    if (left_ms != FED_NEVER) {    /* whole seconds, counted from a moment ago, so that the deadline stays exact */
        parts.flags |= MESSAGE_EXPIRES;
        parts.has_default_expiry = r->has_default_expiry && fed_link_can(&s->link, FED_CAN_DEFAULT_EXPIRY);
        parts.expiry_s = (uint32_t)min_u64((left_ms + 999) / 1000, UINT32_MAX);
        parts.now_ms -= min_u64((1000 - left_ms % 1000) % 1000, parts.now_ms);
    }
    return parts;
}

/* A message without an ID of its first broker gets one from its place in the lane, which is the same when it comes again. */
static struct message_stamp stamp_of(const struct fed_session *s, enum lane lane, uint64_t seq,
                                     const struct lane_record *r)
{
    uint64_t lanes = hash_mix(s->peer->id ^ s->link.progress.in.incarnation, 0x9e3779b97f4a7c15u);

    return (struct message_stamp){ r->time_ms, r->id ? r->id : lanes + (uint64_t)lane * LANE_SEQ_MAX + seq };
}

/* The gap event and its log line follow. */
static void report_refused(struct worker *w, const struct publish_request *request, enum drop_reason why)
{
    publish_count_received(request->parts.qos);
    drop_request(w, request, why);
}

void fed_report_dropped(struct fed_session *s, const struct lane_record *r, enum gap_reason reason)
{
    struct publish_request request = { .parts = parts_of(s, r, FED_NEVER), .origin = ORIGIN_LINK };

    if (!is_well_formed(r)) {
        request.parts.topic = VIEW("");
        request.parts.props = VIEW_NONE;
    }
    if (reason == GAP_TOO_LARGE) {
        fed_unstored_note_record(&s->peer->contract.outbound, r);
        request.note = drop_note("packet_too_large", request.parts.topic,
                                 "publish_refused reason=packet_too_large via=federation topic=\"%.*s\"",
                                 VIEW_ARG(request.parts.topic));
    }
    if (reason == GAP_EXPIRED && r->has_default_expiry && r->qos > 0)
        message_loss_announce(view_of(s->peer->name), gap_reason_name(reason), 1);
    report_refused(s->worker, &request, reason == GAP_EXPIRED ? DROPPED_LINK_EXPIRED : DROPPED_TOO_LARGE);
}

static void on_screened(void *arg)
{
    struct fed_screening *slot = arg;
    struct fed_session   *s = slot->session;

    if (s->is_stopped || slot->screening->verdict == SCREENING_FAILED)
        return;
    fed_session_touch(s);
    fed_link_retry_now(&s->link, (enum lane)(slot - s->screenings));
}

static void end_screening(struct fed_screening *slot)
{
    screening_free(slot->screening);
    slot->screening = NULL;
}

/* An expired retained message comes again under its number, as a deletion. */
static uint64_t record_identity(uint64_t seq, const struct lane_record *r)
{
    return hash_bytes_seeded(r->topic.p, r->topic.len, seq) + r->payload.len;
}

/* After a failed call the server is asked again, so the record stays with the peer until there is a verdict. */
static bool awaits_screening(struct fed_screening *slot, uint64_t seq, const struct lane_record *r)
{
    if (LIKELY(!slot->screening))
        return false;
    if (slot->record != record_identity(seq, r) || slot->screening->verdict == SCREENING_FAILED)
        end_screening(slot);
    return slot->screening && slot->screening->verdict == SCREENING_PENDING;
}

void fed_deliver_fini(struct fed_session *s)
{
    for (unsigned lane = 0; lane < LANES; lane++)
        end_screening(&s->screenings[lane]);
}

static enum fed_delivery publish_record(struct fed_session *s, enum lane lane, uint64_t seq,
                                        const struct lane_record *r, struct publish_request *request,
                                        const struct message *current)
{
    struct worker         *w = s->worker;
    struct fed_arrival     arrival = { .request = request,
                                       .from = s->peer,
                                       .from_broker_id = s->broker_id,
                                       .record = r,
                                       .may_fail_over = s->link.peer_has_partner,
                                       .is_history = r->retain && !(request->parts.flags & MESSAGE_RETAIN) };
    struct fed_screening  *slot = &s->screenings[lane];
    struct publish_outcome outcome;

    request->link = s->peer->name;
    request->is_part = r->is_part;
    request->parts.stamp = stamp_of(s, lane, seq, r);
    request->screening = slot->screening;
    request->is_retry = s->held_since_ms != 0;
    begin_replayable(s, STREAM_MESSAGES, lane, seq);
    if (UNLIKELY(r->time_ms < s->withhold_before_ms) && fed_withheld_take(w, &request->parts)) {
        end_replayable(w);
        return FED_IGNORED;
    }
    fed_capture_set_arrival(&arrival);
    outcome = parts_stream_publish(w, request, true);
    fed_capture_set_arrival(NULL);
    if (UNLIKELY(s->is_first) && s->policy->is_managed && outcome.reason == RC_NO_MATCHING_SUBSCRIBERS &&
        !outcome.deferred && fed_grants_is_backlog(s, lane))
        fed_withheld_keep_unreceived(w, &request->parts);
    end_replayable(w);
    if (UNLIKELY(outcome.is_pending)) {
        *slot = (struct fed_screening){ s, request->screening, record_identity(seq, r) };
        request->screening->done = on_screened;
        request->screening->arg = slot;
    }
    if (outcome.disk_full || outcome.is_pending)
        return FED_BUSY;
    end_screening(slot);
    if (r->retain && !arrival.is_retained && !arrival.is_history)
        fed_unstored_note_record(&s->peer->contract.outbound, r);
    if (arrival.is_retained)
        fed_compare_note_arrival(s, r);
    if (arrival.is_retained && fed_echo_applies_to(s->peer, r))
        fed_echo_note_applied(s, r, current);
    if (outcome.reason >= RC_UNSPECIFIED_ERROR)
        return FED_REFUSED;
    return w->replay.is_uploading ? FED_DELIVERED_SLOWLY : FED_DELIVERED;
}

enum fed_delivery fed_deliver(struct fed_session *s, enum lane lane, uint64_t seq, const struct lane_record *r,
                              uint64_t left_ms)
{
    struct worker         *w = s->worker;
    struct publish_request request = { .parts = parts_of(s, r, left_ms), .origin = ORIGIN_LINK, .without_rules = r->is_sync };
    struct current_retained current = { 0 };
    enum fed_failover_verdict verdict = FED_IS_CURRENT;
    enum fed_delivery result;

    if (awaits_screening(&s->screenings[lane], seq, r))
        return FED_BUSY;
    if (!is_well_formed(r)) {
        request.parts.topic = VIEW("");    /* neither may reach an event's readers */
        request.parts.props = VIEW_NONE;
        report_refused(w, &request, DROPPED_MALFORMED);
        return FED_REFUSED;
    }
    if (!fed_rules_match(buffer_view(&s->policy->may_send), r->topic)) {
        if (fed_grants_hold_back(s, lane, r->topic))
            return FED_BUSY;
        request.note = drop_note("outside_grant", r->topic,
                                 "publish_refused reason=outside_grant via=federation %s=%s topic=\"%.*s\"",
                                 fed_peer_kind(s->peer), s->peer->name, VIEW_ARG(r->topic));
        report_refused(w, &request, DROPPED_NOT_AUTHORIZED);
        fed_unstored_note_record(&s->peer->contract.outbound, r);
        return FED_NOT_AUTHORIZED;
    }
    if (r->retain && !find_current(s, lane, r, &current))
        return FED_BUSY;
    if (UNLIKELY(current.may_be_later))
        verdict = fed_failover_judge(s, r, current.message, changes_nothing(r, current.message));
    if (verdict == FED_IS_HISTORY)
        request.parts.flags &= (uint8_t)~MESSAGE_RETAIN;
    if (verdict == FED_IS_OUTDATED || is_redundant(s, r, current))
        result = FED_IGNORED;
    else
        result = publish_record(s, lane, seq, r, &request, current.message);
    message_unref(current.message);
    return result;
}

void fed_deliver_stop(void)
{
    free(seen);
    seen = NULL;
}

/* ---- events ---- */

void fed_publish_event(struct fed_session *s, const char *name, json_t *event)
{
    char  topic[FED_NAME_MAX + 40];
    char *text;

    (void)json_object_set_new(event, fed_peer_kind(s->peer), json_string(s->peer->name));
    text = json_dumps(event, JSON_COMPACT);
    (void)snprintf(topic, sizeof(topic), "$SYS/%ss/%s/%s", fed_peer_kind(s->peer), s->peer->name, name);
    if (text)
        (void)publish_parts(s->worker, &(struct message_parts){ .topic = view_of(topic),
                                                                .payload = view_of(text),
                                                                .qos = 1,
                                                                .flags = MESSAGE_SYS,
                                                                .now_ms = s->worker->now_ms });
    free(text);
    json_decref(event);
}

void fed_report_gap(struct fed_session *s, enum lane lane, uint64_t first, const struct lane_gap *gap)
{
    uint64_t last = first + gap->count - 1;

    log_limited(LOG_WARN, NULL,
                "federation_gap peer=%s priority=%s first=%" PRIu64 " count=%" PRIu64 " reason=%s from_ms=%" PRIu64
                " to_ms=%" PRIu64,
                s->peer->name, lane_name(lane), first, gap->count, gap_reason_name(gap->reason), gap->from_ms,
                gap->to_ms);
    if (gap->reason != GAP_EXPIRED)    /* its publisher asked for that */
        (void)atomic_fetch_add(&s->peer->dropped, gap->count);
    begin_replayable(s, STREAM_GAPS, lane, last);
    fed_publish_event(s, "gap",
                  json_pack("{s:s, s:I, s:I, s:I, s:I, s:I, s:I, s:s}", "priority", lane_name(lane), "first",
                            (json_int_t)first, "last", (json_int_t)last, "count", (json_int_t)gap->count, "bytes",
                            (json_int_t)(gap->bytes & INT64_MAX), "from_ms", (json_int_t)gap->from_ms, "to_ms",
                            (json_int_t)gap->to_ms, "reason", gap_reason_name(gap->reason)));
    end_replayable(s->worker);
}

void fed_report_new_incarnation(struct fed_session *s, const struct lanes_inbound *before)
{
    char    previous[17], current[17];
    json_t *last_seq = json_object(), *last_ms = json_object();

    (void)snprintf(previous, sizeof(previous), "%016" PRIx64, before->incarnation);
    (void)snprintf(current, sizeof(current), "%016" PRIx64, s->link.progress.in.incarnation);
    for (unsigned lane = 0; lane < LANES; lane++) {
        (void)json_object_set_new(last_seq, lane_name((enum lane)lane),
                                  json_integer((json_int_t)before->marks[lane].seq));
        (void)json_object_set_new(last_ms, lane_name((enum lane)lane),
                                  json_integer((json_int_t)s->link.progress.notes.received_ms[lane]));
    }
    log_limited(LOG_WARN, NULL, "federation_new_incarnation peer=%s previous=%s incarnation=%s", s->peer->name,
                previous, current);
    fed_publish_event(s, "incarnation",
                  json_pack("{s:s, s:s, s:o, s:o}", "previous", previous, "incarnation", current, "last_seq", last_seq,
                            "last_ms", last_ms));
}
