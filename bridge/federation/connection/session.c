/* session.c - the life of a session, and the operations that its link needs. */
#include "bridge/federation/connection/session.h"

#include <stdlib.h>

#include "bridge/federation/connection/file_channel.h"
#include "bridge/federation/connection/heartbeat.h"
#include "bridge/federation/connection/kept_parts.h"
#include "bridge/federation/lanes/deliver.h"
#include "bridge/federation/lanes/pacing.h"
#include "bridge/federation/lanes/priorities.h"
#include "bridge/federation/lanes/store.h"
#include "bridge/federation/lanes/withheld_commands.h"
#include "bridge/federation/retained/retained_lookup.h"
#include "bridge/federation/retained/retained_sync.h"
#include "bridge/federation/retained/stale_copies.h"
#include "bridge/federation/routing/grants.h"
#include "bridge/federation/routing/interest.h"
#include "bridge/federation/routing/policy.h"
#include "bridge/federation/routing/route_barrier.h"
#include "bridge/federation/status/filter_revision.h"
#include "bridge/federation/status/sent_events.h"
#include "broker/core/broker.h"
#include "broker/core/durable/durable.h"
#include "broker/core/peers/forward_throttle.h"
#include "broker/core/receipts/hold.h"
#include "broker/core/worker.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/os/disk_failure.h"
#include "broker/lib/base/os/store_clock.h"
#include "broker/lib/base/text/log_refusals.h"
#include "broker/lib/base/version.h"
#include "broker/lib/mqtt/packet.h"
#include "broker/store/node_state.h"
#include "cluster/link/links.h"

enum {
    LOOK_MS = 250,          /* the longest pause between two looks at a session */
    POLL_MS = 50,           /* while it waits for a claim, or its lanes are on other nodes */
    HELD_HEARTBEATS = 3,    /* for so long a site's messages wait for a node of a cluster that has no room */
    SLICE_RECORDS = 256,    /* delivered in one turn of the worker, so that its clients do not wait for a backlog */
    UNSTORED_MAX = 1 * MIB, /* delivered by a worker and not yet stored: its clients' writes queue behind these bytes */
};

static FED_PER_WORKER struct {
    bool             is_set_up;
    struct list      sessions;
    struct list      deliverable;
    struct list      paced;             /* those that have a backlog to deliver (pacing.h) */
    bool             is_slice_paced;
    bool             is_delivery_posted;
    size_t           slice_bytes;       /* of the slice that is being delivered */
    size_t           unstored_bytes;    /* of sealed slices */
    struct fed_codec codec;
} local;

/* Sessions of workers that have ended: answers may still come for them. Under fed.lock. */
static FED_PER_PROCESS struct list stopped = { { &stopped.head, &stopped.head } };

static struct fed_session *session_of(struct fed_link *l)
{
    return CONTAINER_OF(l, struct fed_session, link);
}

static struct fed_time time_now(void)
{
    return (struct fed_time){ clock_monotonic_ms(), store_clock_ms() };
}

void fed_session_touch(struct fed_session *s)
{
    s->link.now = time_now();
    if (!s->is_stopped)
        event_active(&s->timer, EV_TIMEOUT, 0);
}

static void close_with(struct fed_session *s, const char *prefix, struct view reason)
{
    size_t len = strlen(prefix);

    if (s->link.phase == FED_LINK_CLOSED)
        return;
    memcpy(s->reason, prefix, len);
    fed_copy_text(s->reason + len, sizeof(s->reason) - len, reason);
    fed_link_close(&s->link, s->reason);
}

/* ---- admission of a site ---- */

static void refuse_site(struct fed_session *s, const char *reason)
{
    log_refusal(REFUSAL_AT(LOGIN, NO_COUNTER, .reason = reason, .client_id = view_of(s->peer->name),
                           .peer = view_of(s->report.address)),
                "federation_site_refused site=%s address=%s reason=\"%s\"", s->peer->name, s->report.address, reason);
    fed_link_send(&s->link, &(struct fed_frame){ .type = FED_REFUSE, .bytes = view_of(reason) });
    fed_link_close(&s->link, reason);
}

/* A filter outside the grant is most likely a typing error. Its backlog would be dropped, so the site has to wait instead. */
static bool check_grant(struct fed_session *s, const char *direction, struct view rules, const struct buffer *grant)
{
    struct cursor   c = cursor_of(rules);
    struct fed_rule rule;
    char            filter[100];

    while (fed_rule_next(&c, &rule)) {
        if (fed_rules_overlap(buffer_view(grant), rule.filter))
            continue;
        fed_copy_text(filter, sizeof(filter), rule.filter);
        if (s->policy->has_record)
            (void)snprintf(s->reason, sizeof(s->reason),
                           "the site's `%s` grant has nothing of %s; see `ctl sites show`", direction, filter);
        else
            (void)snprintf(s->reason, sizeof(s->reason), "federation.accept.%s grants nothing of %s", direction,
                           filter);
        refuse_site(s, s->reason);
        return false;
    }
    return true;
}

static bool is_duplicate(struct fed_session *s)
{
    struct fed_report other = fed_peer_report(s->peer);

    if (!fed_report_is_live(&other) || strcmp(other.process, s->report.process) == 0)
        return false;
    (void)snprintf(s->reason, sizeof(s->reason), "the site name is in use by %.100s", other.address);
    fed_peer_count_duplicate(s->peer, s->worker);
    refuse_site(s, s->reason);
    return true;
}

/* Loop prevention would take two sites with one broker ID for the same broker, and keep their messages from each other. */
static bool is_clone(struct fed_session *s)
{
    const struct fed_peer *original = NULL;

    fed_lock();
    FED_EACH_PEER(p)
    {
        if (p != s->peer && p->role == FED_SITE && p->contract.broker_id == s->broker_id &&
            fed_report_is_live(&p->report))
            original = p;
    }
    fed_unlock();
    if (!original)
        return false;
    (void)snprintf(s->reason, sizeof(s->reason), "its data directory is a copy of that of site %s", original->name);
    refuse_site(s, s->reason);
    return true;
}

#define FED_OLDEST_RELEASE "0.8.0"

/* Both ends keep their queues until the older one is updated. */
static bool is_supported(struct fed_session *s)
{
    if (strverscmp(s->report.software, FED_OLDEST_RELEASE) >= 0)
        return true;
    (void)snprintf(s->reason, sizeof(s->reason),
                   "%s %.64s runs release %.32s, and needs " FED_OLDEST_RELEASE " or later", fed_peer_kind(s->peer),
                   s->peer->name, s->report.software);
    if (s->peer->role == FED_SITE)
        refuse_site(s, s->reason);
    else
        fed_link_close(&s->link, s->reason);
    return false;
}

static void on_hello(struct fed_session *s, const struct fed_frame *f)
{
    const struct fed_hello *hello = &f->hello;

    s->broker_id = hello->broker_id;
    fed_copy_text(s->report.software, sizeof(s->report.software), hello->software);
    if (!is_supported(s))
        return;
    if (s->peer->role == FED_LINK) {
        fed_peer_greeted(s->peer, hello);
    } else if (hello->broker_id == atomic_load(&fed.broker_id)) {
        refuse_site(s, "the link leads back to its own broker");
    } else if (!is_clone(s) && check_grant(s, "up", hello->sends, &s->policy->may_send) &&
               check_grant(s, "down", hello->wants, &s->policy->may_receive)) {
        fed_frame_put(&s->hello, f);
        s->stage = FED_CLAIMING;
    }
}

/* ---- opening ---- */

static bool has_partner(void)
{
    FED_EACH_PEER(p)
    {
        if (fed_policy(p)->shares_fleet)
            return true;
    }
    return false;
}

static uint64_t offered_capabilities(const struct fed_session *s)
{
    uint64_t offered = FED_CAN_NEGOTIATE | (fleet_channel_is_offered(s) ? FED_CAN_CONTROL : 0);

    offered |= FED_CAN_PARTS | FED_CAN_FILES | FED_CAN_DEFAULT_EXPIRY | FED_CAN_TIMELINES | FED_CAN_MARK_PARTS;
    if (!s->policy->shares_fleet && (s->peer->role == FED_LINK || has_partner()))
        offered |= FED_CAN_FAIL_OVER;
    if (!s->policy->shares_fleet)
        offered |= FED_CAN_RELAY;
    return offered;
}

static void on_opened(void *arg, const struct lanes_state *state)
{
    struct fed_session *s = arg;
    struct fed_peer    *p = s->peer;
    struct fed_hello    hello = { .broker_id = atomic_load(&fed.broker_id), .software = view_of(broker_version) };

    fed_session_touch(s);
    s->pending--;
    if (!state)
        fed_link_close(&s->link, "the queue cannot be opened");
    if (!state || s->link.phase == FED_LINK_CLOSED)
        return;
    s->link.timeline = fed_store_timeline();
    hello.capabilities = offered_capabilities(s);
    if (p->role == FED_LINK) {
        hello.heartbeat_ms = s->policy->heartbeat_ms;
        hello.sends = buffer_view(&s->policy->may_receive);
        hello.wants = buffer_view(&s->policy->may_send);
    }
    fed_lock();
    p->stored = *state;
    fed_unlock();
    s->stage = FED_OPEN;
    fed_link_open(&s->link, state, hello);
}

static void claim_peer(struct fed_session *s)
{
    struct worker   *nobody = NULL;
    struct fed_frame f;
    const char      *error;

    if ((s->peer->role == FED_SITE && is_duplicate(s)) || !fed_is_ready() ||
        !atomic_compare_exchange_strong(&s->peer->worker, &nobody, s->worker))
        return;
    s->peer->session = s;
    if (fed_frame_get(buffer_view(&s->hello), &f, &error) > 0)
        fed_peer_greeted(s->peer, &f.hello);
    buffer_fini(&s->hello);
    fed_priorities_offer_change(s->worker, s->peer);
    fed_kept_parts_take(s);
    s->stage = FED_CLAIMED;
}

static void open_lanes(struct fed_session *s)
{
    s->stage = FED_OPENING;
    s->pending++;
    fed_store_open(s->worker, s->peer, on_opened, s);
}

/* ---- the link's operations ---- */

static void link_send(struct fed_link *l, struct view frame)
{
    struct fed_session *s = session_of(l);

    if (s->transport.context && !disk_has_failed()) /* records and acknowledgements must be of what is on disk */
        s->transport.send(s->transport.context, frame);
}

static void link_received(struct fed_link *l, const struct fed_frame *f)
{
    struct fed_session *s = session_of(l);

    if (f->type == FED_HELLO && s->peer->role == FED_LINK && s->stage != FED_OPEN) {
        fed_link_fail(l, "frame out of order");
    } else if (f->type == FED_HELLO) {
        on_hello(s, f);
    } else if (f->type == FED_REFUSE) {
        close_with(s, "refused: ", f->bytes);
    } else if (f->type == FED_LIST || f->type == FED_LISTING) {
        fed_retained_frame_received(s, f);
    } else if (f->type == FED_HEARTBEAT) {
        fed_heartbeat_received(s, &f->heartbeat);
        fed_grants_note_heartbeat(s, &f->heartbeat);
        fed_pacing_note_heartbeat(s, &f->heartbeat);
        fed_progress_note_heartbeat(s, &f->heartbeat);
    } else if (f->type == FED_CONTROL) {
        fleet_channel_received(s, f->bytes);
    } else if (f->type == FED_RESTORED) {
        fed_filter_revision_note(s, f->bytes);
        fed_withheld_note_restore(s, f->bytes);
    } else if (f->type == FED_RELAY) {
        fed_relay_received(s, f->bytes);
    } else if (f->type == FED_FILE) {
        fed_file_channel_received(s, f->bytes);
    } else {
        buffer_clear(&s->peer_interest);
        buffer_append_view(&s->peer_interest, f->bytes);
        s->has_new_interest = true;
    }
}

static void link_started(struct fed_link *l, const struct lanes_inbound *before)
{
    struct fed_session *s = session_of(l);

    s->has_run = true;
    l->peer_has_partner = s->peer->role == FED_LINK && fed_link_can(l, FED_CAN_FAIL_OVER);
    s->is_first = before->incarnation == 0;
    log_info(NULL, "federation_connected %s=%s address=%s", fed_peer_kind(s->peer), s->peer->name, s->report.address);
    if (before->incarnation && before->incarnation != l->progress.in.incarnation) {
        fed_retained_incarnation_changed(s);
        fed_report_new_incarnation(s, before);
    }
    fed_stale_copies_load(s);
    fed_heartbeat_start(s);
    fed_progress_note_incarnation(s, before);
    fed_filter_revision_announce(s);
    fed_withheld_announce_restore(s);
    fleet_channel_start(s);
    fed_file_channel_start(s);
}

static void link_resumed(struct fed_link *l)
{
    if (session_of(l)->peer->role == FED_LINK)
        fed_heartbeat_resumed(session_of(l));
    fed_retained_scan_start(session_of(l));
}

static void on_history_read(void *arg, const struct lanes_state *state, const struct lanes_history *history)
{
    struct fed_session *s = arg;

    fed_session_touch(s);
    fed_link_history_read(&s->link, state, history);
}

static void link_read_history(struct fed_link *l)
{
    struct fed_session *s = session_of(l);

    fed_store_read_history(s->worker, s->peer, on_history_read, s);
}

static void on_part_read(void *arg, const struct view *bytes)
{
    struct fed_session *s = arg;

    fed_session_touch(s);
    fed_link_part_read(&s->link, bytes);
}

static void link_read_part(struct fed_link *l, uint64_t blob, uint32_t index)
{
    struct fed_session *s = session_of(l);

    fed_store_read_part(s->worker, s->peer, blob, index, on_part_read, s);
}

static void on_read(void *arg, const struct lanes_state *state, const struct lane_reading *reading)
{
    struct fed_session *s = arg;

    fed_session_touch(s);
    fed_relay_send(s);
    fed_link_read_done(&s->link, state, reading);
}

static void link_read(struct fed_link *l, enum lane lane, uint64_t from, uint32_t max_bytes)
{
    struct fed_session *s = session_of(l);

    fed_store_read(s->worker, s->peer, lane, from, max_bytes, on_read, s);
}

static void on_committed(void *arg, const struct lanes_state *state)
{
    struct fed_session *s = arg;

    fed_session_touch(s);
    fed_link_committed(&s->link, state);
}

static void link_commit(struct fed_link *l, const struct lanes_progress *progress)
{
    struct fed_session *s = session_of(l);

    fed_store_commit(s->worker, s->peer, progress, on_committed, s);
}

static void note_passed(struct fed_session *s, enum lane lane)
{
    fed_grants_note_passed(s, lane);
    fed_pacing_note_passed(s, lane);
}

static void note_held(struct fed_session *s)
{
    if (s->held_since_ms || !durable_is_full(s->worker))
        return;
    s->held_since_ms = s->link.now.clock_ms;
    log_limited(LOG_WARN, NULL, "federation_backlog_held peer=%s reason=disk_reserve", s->peer->name);
}

static enum fed_delivery link_deliver(struct fed_link *l, enum lane lane, uint64_t seq, const struct lane_record *r,
                                      uint64_t left_ms)
{
    enum fed_delivery result;

    local.slice_bytes += r->encoded.len + (r->parts_bytes ? r->payload.len : 0);
    fed_progress_begin_message(session_of(l), r);
    result = fed_deliver(session_of(l), lane, seq, r, left_ms);
    fed_progress_end_message(session_of(l), lane, seq, result == FED_BUSY ? NULL : r);
    if (result != FED_BUSY)
        note_passed(session_of(l), lane);
    else
        note_held(session_of(l));
    return result;
}

static void link_dropped(struct fed_link *l, enum lane lane, const struct lane_record *r, enum gap_reason reason)
{
    fed_report_dropped(session_of(l), r, reason);
    if (!r->retain || reason != GAP_EXPIRED)    /* else its deletion was delivered */
        note_passed(session_of(l), lane);
}

static void link_report_gap(struct fed_link *l, enum lane lane, uint64_t first, const struct lane_gap *gap)
{
    fed_report_gap(session_of(l), lane, first, gap);
    fed_progress_report_gap(session_of(l), lane, gap);
}

static void link_handed_over(struct fed_link *l)
{
    fed_progress_note_return(session_of(l));
}

static void link_sent(struct fed_link *l, enum lane lane, uint64_t seq, const struct lane_record *r)
{
    if (UNLIKELY(r->gap.count && r->gap.reason == GAP_QUEUE_FULL))
        fed_retained_gap_sent(session_of(l));
    fed_events_sent(session_of(l), lane, seq, r);
}

struct slice_wait {
    struct fed_session *session;
    uint64_t            slice;
    size_t              bytes;
    bool                is_paced;
};

static void on_slice_stored(void *arg, bool is_stored)
{
    struct slice_wait *wait = arg;

    if (!wait->session->is_stopped)
        local.unstored_bytes -= wait->bytes;
    if (!wait->session->is_stopped && wait->is_paced)
        fed_pacing_end();
    fed_session_touch(wait->session);
    fed_link_stored(&wait->session->link, wait->slice, is_stored);
    free(wait);
}

static bool link_seal(struct fed_link *l, uint64_t slice)
{
    struct fed_session *s = session_of(l);
    struct slice_wait  *wait = mem_alloc(sizeof(*wait));

    *wait = (struct slice_wait){ s, slice, local.slice_bytes, local.is_slice_paced };
    local.unstored_bytes += local.slice_bytes;
    local.slice_bytes = 0;
    fed_stale_copies_store(s);
    fed_progress_seal(s);
    s->sealed = hold_join(s->worker);
    hold_then(hold_close(s->worker), on_slice_stored, wait);
    return true;
}

static const struct fed_link_ops link_ops = {
    .send = link_send,
    .received = link_received,
    .started = link_started,
    .resumed = link_resumed,
    .read = link_read,
    .read_history = link_read_history,
    .read_part = link_read_part,
    .commit = link_commit,
    .deliver = link_deliver,
    .report_gap = link_report_gap,
    .dropped = link_dropped,
    .handed_over = link_handed_over,
    .sent = link_sent,
    .seal = link_seal,
};

/* ---- delivery: the sessions of a worker take turns ---- */

static void deliver_slice(struct worker *w, void *arg);

/* NULL: none may deliver now. */
static struct list *list_whose_turn_it_is(void)
{
    if (!list_empty(&local.deliverable))
        return &local.deliverable;
    return !list_empty(&local.paced) && !fed_pacing_is_busy() ? &local.paced : NULL;
}

/* While the disk or another worker is behind, a stored slice or the timer resumes it. */
static void post_delivery(struct worker *w)
{
    if (local.is_delivery_posted || !list_whose_turn_it_is() || local.unstored_bytes >= UNSTORED_MAX ||
        durable_is_behind(w) || worker_held(w))
        return;
    local.is_delivery_posted = true;
    worker_call(w, deliver_slice, NULL);
}

/* What is left of the pause that the peer's messages have caused (forward_throttle.h). */
static uint64_t slowed_for_ms(const struct fed_session *s)
{
    return s->slowed_until_ms - min_u64(s->slowed_until_ms, s->worker->now_ms);
}

static uint64_t pause_after_slice_ms(const struct fed_session *s)
{
    uint64_t pause_ms = forward_throttle_link_pause_ms(s->worker, s->peer->id, s->peer->name);

    for (const struct fed_peer *site = atomic_load(&s->peer->relayed); site && pause_ms == 0; site = site->next)
        pause_ms = forward_throttle_link_pause_ms(s->worker, site->id, site->name);
    return pause_ms;
}

/* A session that waits with its backlog leaves that list when something urgent arrives. */
static void queue_for_turn(struct fed_session *s)
{
    bool is_paced = fed_pacing_applies(s);

    if (!fed_link_can_deliver(&s->link) || slowed_for_ms(s) > 0 || (node_linked(&s->turn) && is_paced == s->is_paced))
        return;
    list_remove(&s->turn);
    s->is_paced = is_paced;
    list_push_back(is_paced ? &local.paced : &local.deliverable, &s->turn);
}

/* A paced session keeps its turn to the end of a batch, which saves the commits of its marks in between. */
static void deliver_slice(struct worker *w, void *arg)
{
    struct list        *list = local.is_set_up ? list_whose_turn_it_is() : NULL;
    struct fed_session *s = list ? NODE_OWNER(list_pop_front(list), struct fed_session, turn) : NULL;

    (void)arg;
    local.is_delivery_posted = false;
    if (!s)
        return;
    fed_session_touch(s);
    if (fed_link_can_deliver(&s->link) && !w->stopping) {
        bool batch_goes_on;

        local.is_slice_paced = s->is_paced;
        hold_open(w);
        batch_goes_on = fed_link_deliver(&s->link, s->is_paced ? fed_pacing_begin() : SLICE_RECORDS);
        s->slowed_until_ms = w->now_ms + pause_after_slice_ms(s);
        if (batch_goes_on && s->is_paced && slowed_for_ms(s) == 0)
            list_push_front(&local.paced, &s->turn);
        hold_leave(s->sealed, true);
    }
    post_delivery(w);
}

/* ---- life ---- */

static void end_link(struct fed_session *s)
{
    struct fed_transport transport = s->transport;
    struct fed_peer     *p = s->peer;

    s->has_ended = true;
    s->transport.context = NULL;
    if (transport.context)
        transport.close(transport.context);
    fed_retained_scan_stop(s);
    fed_lookups_stop(s);
    fed_grants_end(s);
    fed_pacing_note_end(s);
    fleet_channel_end(s);
    fed_file_channel_end(s);
    if (s->link.is_fault)
        log_limited(LOG_WARN, NULL, "federation_protocol_error peer=%s address=%s reason=\"%s\"", p->name,
                    s->report.address, s->link.reason);
    else if ((s->has_run || p->role == FED_LINK) && !s->worker->stopping)
        log_limited(LOG_WARN, NULL, "federation_disconnected peer=%s address=%s reason=\"%s\"", p->name,
                    s->report.address, s->link.reason);
    fed_heartbeat_end(s);
}

static void session_free(struct fed_session *s)
{
    list_remove(&s->member);
    list_remove(&s->turn);
    fed_link_fini(&s->link);
    fed_events_fini(s);
    fed_deliver_fini(s);
    fed_stale_copies_fini(s);
    fed_progress_fini(s);
    buffer_fini(&s->relay.history);
    buffer_fini(&s->hello);
    buffer_fini(&s->peer_interest);
    buffer_fini(&s->control.bulk);
    buffer_fini(&s->files.waiting);
    free(s);
}

/* A change rebuilds the routes and goes through the log, so a peer cannot cause more than a few a second. */
static void apply_interest(struct fed_session *s)
{
    if (!s->has_new_interest || s->link.now.clock_ms < s->interest_due_ms)
        return;
    s->has_new_interest = false;
    s->interest_due_ms = s->link.now.clock_ms + LOOK_MS;
    fed_peer_set_interest(s->peer, buffer_view(&s->peer_interest));
    fed_peer_publish(s->peer, s->worker);
    fed_retained_interest_changed(s);
}

static void close_for_policy(struct fed_session *s)
{
    enum fed_standing standing = fed_policy(s->peer)->standing;

    if (standing == FED_ACTIVE && s->peer->role == FED_SITE)
        fed_link_send(&s->link, &(struct fed_frame){ .type = FED_REFUSE, .bytes = VIEW("the site's grant or limits have changed; it may connect again") });
    if (standing == FED_ACTIVE)
        fed_link_close(&s->link, "its settings have changed");
    else
        close_with(s, "it was ", view_of(fed_standing_name(standing)));
}

/* The site connects again, and a load balancer may give it a node that has room. */
static void leave_full_node(struct fed_session *s)
{
    if (!durable_is_full(s->worker))
        s->held_since_ms = 0;
    if (s->held_since_ms && s->peer->role == FED_SITE && fed.broker->durable->membership &&
        s->link.now.clock_ms >= s->held_since_ms + (uint64_t)HELD_HEARTBEATS * s->link.heartbeat_ms)
        refuse_site(s, "the node is below its disk reserve");
}

static uint64_t run_link(struct fed_session *s)
{
    uint64_t now_ms = s->link.now.clock_ms, due_ms = now_ms + LOOK_MS;

    if (s->worker->stopping)
        fed_link_close(&s->link, "the node stops");
    if (disk_has_failed())
        fed_link_close(&s->link, "the disk has failed");
    if (s->policy != fed_policy(s->peer))
        close_for_policy(s);
    if (s->stage == FED_CLAIMING && s->link.phase != FED_LINK_CLOSED)
        claim_peer(s);
    if (s->stage == FED_CLAIMED && s->link.phase != FED_LINK_CLOSED && fed_route_barrier_has_passed(s))
        open_lanes(s);
    if (s->stage == FED_CLAIMING || s->stage == FED_CLAIMED)
        due_ms = now_ms + POLL_MS;
    if (s->link.phase == FED_LINK_RUNNING)
        leave_full_node(s);
    if (s->link.phase == FED_LINK_RUNNING) {
        due_ms = min_u64(due_ms, fed_heartbeat_run(s));
        fed_progress_run(s);
        fed_relay_send(s);
        fed_interest_send(s);
        apply_interest(s);
        fed_retained_run(s);
        fleet_channel_run(s);
    }
    fed_events_acked(s);
    due_ms = min_u64(due_ms, fed_link_run(&s->link));
    return min_u64(due_ms, fed_file_channel_run(s));
}

static void on_timer(evutil_socket_t fd, short events, void *arg)
{
    struct fed_session *s = arg;
    uint64_t            wait_ms, pause_ms;

    (void)fd, (void)events;
    worker_awake(s->worker);
    s->link.now = time_now();
    if (s->stage == FED_OPEN && s->link.now.clock_ms >= s->poll_due_ms) {    /* wake-ups come from a local replica only */
        s->poll_due_ms =
            s->link.now.clock_ms + (durable_has(fed.broker->durable, fed_peer_shard(s->peer)) ? 1000 : POLL_MS);
        fed_link_wake(&s->link);
    }
    wait_ms = run_link(s);
    if (s->stage == FED_OPEN)
        wait_ms = min_u64(wait_ms, s->poll_due_ms);
    wait_ms -= min_u64(wait_ms, s->link.now.clock_ms);
    if (s->link.phase == FED_LINK_CLOSED && !s->has_ended)
        end_link(s);
    queue_for_turn(s);
    pause_ms = fed_pacing_pause_ms();
    if (pause_ms > 0)
        wait_ms = min_u64(wait_ms, pause_ms);
    if (slowed_for_ms(s) > 0)
        wait_ms = min_u64(wait_ms, slowed_for_ms(s));
    post_delivery(s->worker);
    if (!fed_link_is_idle(&s->link) || s->pending > 0) {
        (void)event_add(&s->timer, &(struct timeval){ .tv_usec = (suseconds_t)wait_ms * 1000 });
        return;
    }
    (void)event_del(&s->timer);
    if (s->stage >= FED_CLAIMED) {
        fed_kept_parts_leave(s);
        s->peer->session = NULL;
        atomic_store(&s->peer->worker, NULL);
    }
    session_free(s);
}

struct fed_session *fed_session_new(struct worker *w, struct fed_peer *p, struct fed_transport transport,
                                    const struct fed_endpoint *endpoint)
{
    struct fed_session *s = mem_zalloc(sizeof(*s));

    if (!local.is_set_up) {
        list_init(&local.sessions);
        list_init(&local.deliverable);
        list_init(&local.paced);
        local.is_set_up = true;
    }
    s->worker = w;
    s->peer = p;
    s->policy = endpoint->policy;
    s->control.login = endpoint->login;
    s->transport = transport;
    s->stage = p->role == FED_SITE ? FED_AWAITING_HELLO : FED_CLAIMING;
    s->report.cert_expires_ms = endpoint->cert_expires_ms;
    fed_copy_text(s->report.process, sizeof(s->report.process), endpoint->process);
    fed_copy_text(s->report.address, sizeof(s->report.address), endpoint->address);
    fed_link_init(&s->link, &link_ops, &local.codec, &s->policy->settings, time_now());
    node_init(&s->turn);
    list_push_back(&local.sessions, &s->member);
    (void)event_assign(&s->timer, w->base, -1, 0, on_timer, s);
    fed_session_touch(s);
    return s;
}

void fed_session_input(struct fed_session *s, struct view bytes)
{
    fed_session_touch(s);
    s->link.payload_max = PACKET_REMAINING_MAX; /* the other side has acknowledged whatever it sends */
    fed_link_input(&s->link, bytes);
}

void fed_session_lost(struct fed_session *s, const char *reason)
{
    fed_session_touch(s);
    s->transport.context = NULL;
    close_with(s, "", view_of(reason));
}

static void wake_session(struct worker *w, void *arg)
{
    struct fed_peer *p = arg;

    atomic_store(&p->is_waking, false);
    if (atomic_load(&p->worker) != w)
        return;
    fed_session_touch(p->session);
    fed_link_wake(&p->session->link);
}

void fed_sessions_wake(uint64_t peer_id)
{
    FED_EACH_PEER(p)
    {
        struct worker *w = p->id == peer_id ? atomic_load(&p->worker) : NULL;

        if (w && !atomic_exchange(&p->is_waking, true))
            worker_call(w, wake_session, p);
    }
}

void fed_sessions_worker_stopped(void)
{
    if (!local.is_set_up)
        return;
    LIST_FOREACH(n, &local.sessions) {
        struct fed_session *s = NODE_OWNER(n, struct fed_session, member);

        s->is_stopped = true;
        (void)event_del(&s->timer);
        list_remove(&s->turn);
        fed_link_close(&s->link, "the node stops");
        fed_retained_scan_stop(s);
        fed_lookups_stop(s);
    }
    fed_lock();
    list_splice_back(&stopped, &local.sessions);
    fed_unlock();
    fed_codec_fini(&local.codec);
    local.is_set_up = false;
}

void fed_sessions_free(void)
{
    while (!list_empty(&stopped))
        session_free(NODE_OWNER(list_pop_front(&stopped), struct fed_session, member));
}
