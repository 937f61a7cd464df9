/* durable_session.c - the life of a session that is on disk: claim, progress, detach, end. */
#include "broker/core/durable/session/durable_session.h"

#include <stdlib.h>

#include "broker/core/broker.h"
#include "broker/core/durable/drops/ended_backlog.h"
#include "broker/core/durable/durable_parts.h"
#include "broker/core/durable/group/log_group.h"
#include "broker/core/durable/session/durable_import.h"
#include "broker/core/durable/session/durable_queue.h"
#include "broker/core/durable/session/progress_steps.h"
#include "broker/core/durable/session/qos0_order.h"
#include "broker/core/durable/session/session_counters.h"
#include "broker/core/hook.h"
#include "broker/core/protocol/connection.h"
#include "broker/core/protocol/handle.h"
#include "broker/core/session/registry.h"
#include "broker/core/session/session.h"
#include "broker/core/session/takeover.h"
#include "broker/core/session/will.h"
#include "broker/core/worker.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/metrics.h"
#include "broker/lib/base/text/log_refusals.h"
#include "storage/shard/placement.h"

enum { WALKS_AT_ONCE = 64 };

uint64_t durable_sid(const struct session *s)
{
    return s->durable ? s->durable->sid : 0;
}

uint32_t durable_epoch(const struct session *s)
{
    return s->durable ? s->durable->epoch : 0;
}

uint32_t *durable_drops(const struct session *s)
{
    return s->durable ? s->durable->dropped : NULL;
}

struct session_ref durable_ref(const struct durable_session *ds)
{
    return (struct session_ref){ session_client_id(ds->session), ds->sid, ds->epoch };
}

/* ---- requests that name a session ---- */

/* A session in memory has a timer of its own, and the sweep of expired rows may come first. */
static bool had_already_ended(const struct durable_request *request)
{
    return request->answer.status == ST_NOT_FOUND && buffer_view(&request->commands).p[COMMAND_HEAD] == CMD_EXPIRE;
}

static void finish(struct session_request *r, struct worker *w)
{
    struct durable_request *request = &r->request;
    struct durable_session *ds = r->ds;

    if (request->proposal.status == ST_OK && request->answer.status != ST_OK && !had_already_ended(request)) {
        bool is_usual =
            (request->answer.status == ST_DENIED || request->answer.status == ST_EXISTS) &&
            w->broker->durable->membership; /* the session moved, or a leader was lost with the first answer */

        metric_inc(METRIC_DURABLE_COMMANDS_REFUSED);
        log_limited(is_usual ? LOG_DEBUG : LOG_WARN, NULL, "session_command_refused kind=%u sid=%llu reason=\"%s\"",
                    (uint8_t)buffer_view(&request->commands).p[COMMAND_HEAD], (unsigned long long)ds->sid,
                    status_text(request->answer.status));
    }
    if (r->done)
        r->done(r, w);
    durable_request_fini(request);
    free(r);
    durable_pending_done(ds);
}

static struct session_request *first_asked(const struct durable_session *ds)
{
    return list_empty(&ds->asked) ? NULL : NODE_OWNER(list_first(&ds->asked), struct session_request, asked);
}

static void session_request_done(struct durable_request *request, struct worker *w)
{
    struct session_request *r = CONTAINER_OF(request, struct session_request, request);
    struct durable_session *ds = r->ds;

    if (!node_linked(&r->asked)) {
        finish(r, w);
        return;
    }
    r->answered = true;
    ds->pending++;    /* it outlives the last of them */
    while ((r = first_asked(ds)) != NULL && r->answered) {
        list_remove(&r->asked);
        finish(r, w);
    }
    durable_pending_done(ds);
}

struct session_request *session_request_new(struct durable_session *ds,
                                            void (*done)(struct session_request *r, struct worker *w))
{
    struct session_request *r = mem_zalloc(sizeof(*r));

    durable_request_init(&r->request, ds->shard, session_request_done);
    node_init(&r->asked);
    r->ds = ds;
    r->done = done;
    return r;
}

void session_request_send(struct session_request *r)
{
    r->ds->pending++;
    if (r->ds->worker->broker->durable->membership)
        list_push_back(&r->ds->asked, &r->asked);
    durable_propose(r->ds->worker, &r->request);
}

/* Nobody is connected, and all there is of it is on disk. */
static bool may_rest(const struct durable_session *ds)
{
    struct session *s = ds->session;

    return ds->let_go && !ds->in_memory && !s->connection && !s->dead && !s->transit && !s->worker->stopping &&
           !(s->mqueue && s->mqueue->count) && s->inflight.count == ds->origins.count && hook_session_rests(s);
}

/* The session has gone. Its subscriptions go some a turn; with the last of them, and of the requests, ds does. */
static void part(struct durable_session *ds)
{
    durable_stop_walks(ds);
    qos0_order_clear(ds);
    list_remove(&ds->dirty);
    list_remove(&ds->later);
    buffer_fini(&ds->window_changes);
    buffer_fini(&ds->last_attributes);
    origins_free(&ds->origins);
    receipts_free(ds->stored_receipts);
    ds->stored_receipts = NULL;
    ds->session->durable = NULL;
    ds->session = NULL;
    durable_subs_settle(ds);
}

static void rest(struct durable_session *ds)
{
    struct session *s = ds->session;

    if (!registry_rest(s->worker->broker->registry, s->entry))
        return;    /* its client is back */
    ds->pending++;
    part(ds);
    session_rest(s);
    durable_pending_done(ds);
}

void durable_session_idle(struct durable_session *ds)
{
    struct claim *claim = ds->leaving;

    if (ds->pending > 0)
        return;
    if (claim && !(ds->session && ds->settling)) {    /* who moves takes no cursor along that is fed here */
        ds->leaving = NULL;
        takeover_queue(ds->worker, claim);
    }
    if (!ds->session && !ds->settling) {
        durable_queue_free(ds->queue);
        cursor_schedule_fini(&ds->schedule);
        free(ds);
    } else if (!claim && ds->session && may_rest(ds)) {
        rest(ds);
    }
}

void durable_rest_if_idle(struct session *s)
{
    durable_session_idle(s->durable);
}

void durable_pending_done(struct durable_session *ds)
{
    ds->pending--;
    durable_session_idle(ds);
}

/* ---- attached ---- */

struct durable_session *durable_session_new(struct session *s, uint64_t sid, uint32_t epoch, uint16_t shard)
{
    struct durable_session *ds = mem_zalloc(sizeof(*ds));

    ds->session = s;
    ds->worker = s->worker;
    ds->sid = sid;
    ds->epoch = epoch;
    ds->shard = shard;
    node_init(&ds->dirty);
    node_init(&ds->later);
    cursor_schedule_init(&ds->schedule);
    list_init(&ds->changed);
    list_init(&ds->walks);
    list_init(&ds->asked);
    list_init(&ds->subscribe_jobs);
    buffer_init(&ds->window_changes);
    s->durable = ds;
    session_set_on_disk(s);
    return ds;
}

void durable_attach(struct session *s, const struct claim *claim)
{
    struct durable       *d = s->worker->broker->durable;
    struct durable_session *ds = s->durable;

    if (!ds)
        ds = durable_session_new(s, claim->sid, claim->epoch, placement_client(&d->placement, session_client_id(s)));
    ds->sid = claim->sid;
    ds->epoch = claim->epoch;
    ds->attached = true;
    ds->unrecorded_ms = max_u64(ds->unrecorded_ms, claim->unrecorded_ms);
    ds->resumed_ms = claim->present ? clock_unix_ms() : 0;
    ds->attached_s = s->worker->now_s;
    ds->heads_known = ds->schedule.awaits_leases = false;
    ds->schedule.pass_at_s = 0;
    ds->receipts_known = !claim->present;
    ds->has_resent = false;
    receipts_free(ds->stored_receipts);
    ds->stored_receipts = NULL;
    buffer_fini(&ds->last_attributes);
    ds->let_go = ds->will_leaves = ds->moved = false;
    durable_mark_dirty(ds);    /* what moved while it was claimed */
    durable_subs_settle(ds);
}

/* ---- progress ---- */

void durable_mark_dirty(struct durable_session *ds)
{
    if (ds->session && !node_linked(&ds->dirty))
        progress_steps_add(ds->worker->durable->progress, ds);
}

void durable_put_cursor(struct buffer *command, const struct durable_cursor *c)
{
    struct progress_item item = { .kind = PROGRESS_CURSOR, .name = c->sub->name, .cursor = cursor_state_of(c) };

    item.name.place = c->place;
    item.name.t = c->shard;
    item.name.fid = c->fid;
    progress_add(command, &item);
}

/* ---- PROG, in slices an entry can hold ---- */

struct session_request *durable_progress_begin(struct durable_session *ds)
{
    struct session_request *r = session_request_new(ds, NULL);
    struct session_ref      ref = durable_ref(ds);

    prog_begin(durable_command(&r->request), &ref);
    return r;
}

struct session_request *durable_progress_next(struct session_request *r)
{
    struct durable_session *ds = r->ds;

    if (buffer_len(&r->request.commands) < PROGRESS_SLICE)
        return r;
    session_request_send(r);
    return durable_progress_begin(ds);
}

static struct session_request *put_sub_progress(struct session_request *r, struct durable_sub *sub)
{
    for (unsigned k = 0; k < sub->cursor_count; k++) {
        if (!sub->cursors[k].dirty)
            continue;
        durable_put_cursor(&r->request.commands, &sub->cursors[k]);
        sub->cursors[k].dirty = false;
        r = durable_progress_next(r);
    }
    return r;
}

/* Everything that moved since the last time. */
static struct session_request *put_progress(struct durable_session *ds, struct session_request *r)
{
    LIST_FOREACH(n, &ds->changed) {
        r = put_sub_progress(r, NODE_OWNER(n, struct durable_sub, changed));
    }
    r = durable_put_retained(ds, r);
    LIST_FOREACH(n, &ds->changed) {
        if (!durable_retained_untold(NODE_OWNER(n, struct durable_sub, changed)))
            list_remove(n);
    }
    buffer_append_view(&r->request.commands, buffer_view(&ds->window_changes));
    buffer_fini(&ds->window_changes);
    list_remove(&ds->dirty);
    return durable_progress_next(r);
}

static void progress_done(struct session_request *r, struct worker *w)
{
    if (r->request.proposal.status == ST_OK)
        durable_begin_floors(w);
}

void durable_commit_progress(struct worker *w, struct list *dirty, size_t most)
{
    struct durable_worker *dw = w->durable;

    group_progress_commit(w);    /* first: else a crash leaves a message assigned that no window has any more */
    dw->fed_bytes = 0;
    for (; most > 0 && !list_empty(dirty); most--) {
        struct durable_session *ds = NODE_OWNER(list_first(dirty), struct durable_session, dirty);
        struct session_request *r;

        if (!ds->attached) {    /* another epoch is being claimed, and would refuse what this one says: durable_attach() */
            list_remove(&ds->dirty);
            continue;
        }
        if (UNLIKELY(ds->import))
            durable_import_end(ds);
        r = put_progress(ds, durable_progress_begin(ds));
        if (most == 1 || list_empty(dirty))
            r->done = progress_done;
        session_request_send(r);
    }
}

/* ---- sending ---- */

/* What was retained goes before what came since. Those that have no turn have their next one soon: whoever walks sees to it. */
static void pump_walks(struct durable_session *ds)
{
    const struct node *last = ds->walks.head.prev;
    const struct node *n = NULL;

    for (unsigned i = 0; i < WALKS_AT_ONCE && n != last && (n = list_turn(&ds->walks)); i++) {
        struct retained_walk *walk = NODE_OWNER(n, struct retained_walk, link);

        walk->room(walk);
    }
}

static void pump(struct session *s, bool with_walks)
{
    struct durable_session *ds = s->durable;

    if (!ds || ds->pumping || !s->connection || s->send_quota == 0)
        return;
    ds->pumping = true;
    if (with_walks)
        pump_walks(ds);
    cursors_pump(ds);
    if (UNLIKELY(ds->qos0 != NULL))
        qos0_order_pump(ds);
    ds->pumping = false;
}

void durable_pump(struct session *s)
{
    pump(s, true);
}

void durable_pump_cursors(struct session *s)
{
    pump(s, false);
}

/* ---- detach ---- */

/* Identifiers the client may have: they come again under the same number, whoever resumes the session. */
static struct session_request *put_windows(struct durable_session *ds, struct session_request *r)
{
    for (uint32_t i = 0; i < ds->origins.capacity; i++) {
        struct origin       *o = &ds->origins.slots[i];
        struct progress_item item = { .kind = PROGRESS_WINDOW_PUT };

        if (o->packet_id == 0 || o->noted || !o->cursor)    /* retained ones: durable_put_retained() */
            continue;
        item.window = (struct window_row){
            .packet_id = o->packet_id, .kind = WINDOW_QOS1, .qos = 1, .n = o->n, .cursor = o->cursor->sub->name
        };
        item.window.cursor.place = o->cursor->place;
        item.window.cursor.t = o->cursor->shard;
        item.window.cursor.fid = o->cursor->fid;
        progress_add(&r->request.commands, &item);
        o->noted = true;
        r = durable_progress_next(r);
    }
    return r;
}

void durable_note_window(struct durable_session *ds)
{
    ds->has_unnoted = false;
    session_request_send(put_windows(ds, put_progress(ds, durable_progress_begin(ds))));
}

static void detach_done(struct session_request *r, struct worker *w)
{
    (void)w;
    r->ds->let_go = !r->ds->attached && r->request.proposal.status == ST_OK && r->request.answer.status == ST_OK;
}

static void propose_detach(struct durable_session *ds, uint32_t expiry_s, bool will_stays)
{
    struct session_ref      ref = durable_ref(ds);
    struct session_request *r = session_request_new(ds, detach_done);
    struct session_counters counters = session_counters_of(ds->session);

    detach_begin(durable_command(&r->request), &ref, expiry_s, will_stays);
    session_counters_put(&r->request.commands, &counters);
    session_request_send(r);
}

void durable_fenced(struct session *s)
{
    if (!s->durable)
        return;
    s->durable->attached = false;
    s->durable->moved = true;
}

bool durable_has_requests(const struct session *s)
{
    return s->durable && s->durable->pending > 0;
}

bool durable_was(const struct session *s, uint64_t sid, uint32_t epoch)
{
    return s->durable && s->durable->sid == sid && s->durable->epoch <= epoch;
}

void durable_detached(struct session *s)
{
    struct durable_session *ds = s->durable;

    if (!ds || !ds->attached)
        return;
    ds->attached = false;
    durable_stop_walks(ds);
    qos0_order_clear(ds);
    durable_subs_settle(ds);
    if (ds->origins.count || buffer_len(&ds->window_changes) || node_linked(&ds->dirty))
        durable_note_window(ds);
    propose_detach(ds, s->expiry_s, s->will || ds->will_leaves);
}

/* ---- between workers ---- */

/* A subscription takes several commits, and a CLAIM between them would make the last one fail. Undoing it then would also remove what
 * the new connection has subscribed to. */
static bool delays_claim(const struct durable_session *ds, const struct claim *claim)
{
    if (claim->worker == ds->worker)
        return !list_empty(&ds->subscribe_jobs);
    return ds->pending > 0 || ds->settling;
}

bool durable_may_resume(struct session *s, struct claim *claim)
{
    if (!s->durable || !delays_claim(s->durable, claim))
        return true;
    assert(!s->durable->leaving);
    s->durable->leaving = claim;
    return false;
}

void durable_leave(struct session *s)
{
    if (!s->durable)
        return;
    list_remove(&s->durable->dirty);
    list_remove(&s->durable->later);
    for (size_t i = 0; i < s->durable->subs.bucket_count; i++) {
        for (struct table_item *it = s->durable->subs.buckets[i]; it; it = it->next)
            CONTAINER_OF(it, struct durable_sub, item)->sub = NULL;
    }
}

void durable_arrive(struct session *s)
{
    struct durable_session *ds = s->durable;

    if (!ds)
        return;
    ds->session = s;
    ds->worker = s->worker;
    for (size_t i = 0; i < ds->subs.bucket_count; i++) {
        for (struct table_item *it = ds->subs.buckets[i]; it; it = it->next) {
            struct durable_sub *sub = CONTAINER_OF(it, struct durable_sub, item);

            sub->sub = session_find_subscription(s, (struct view){ sub->filter, sub->filter_len });
        }
    }
    if (buffer_len(&ds->window_changes))
        durable_mark_dirty(ds);
}

/* ---- the end ---- */

static void ended_done(struct session_request *r, struct worker *w)
{
    durable_ended_done(&r->request, w);
}

static bool reports_expiry(const struct durable_session *ds)
{
    return !ds->will_leaves && !ds->is_replaced;
}

bool durable_reports_expiry(const struct session *s)
{
    return s->durable && reports_expiry(s->durable);
}

static void report_expiry(struct session_request *r, struct worker *w, bool is_imposed)
{
    struct cursor      command = cursor_of(view_skip(buffer_view(&r->request.commands), COMMAND_HEAD + 1));
    struct session_ref ended;
    enum expire_mode   mode;

    if (!durable_applied(&r->request) || !expire_get(&command, &ended, &mode))
        return;
    if (reports_expiry(r->ds)) {
        metric_inc(METRIC_SESSION_TERMINATED);
        hook_session_terminated(w, ended.client_id, "expired");
    }
    if (mode == EXPIRE_FORCE) /* else the shard's leader reports it */
        ended_backlog_report_expiry(w, r->request.proposal.group, r->request.answer.value, ended.client_id, is_imposed);
}

static void expired_done(struct session_request *r, struct worker *w) { report_expiry(r, w, false); }
static void imposed_expiry_done(struct session_request *r, struct worker *w) { report_expiry(r, w, true); }

/* Its will goes into the log first: the row ends when that is done (durable_away.c). */
static void end_rows(struct durable_session *ds, bool has_expired)
{
    const struct session   *s = ds->session;
    struct session_request *r;
    struct session_ref      ref;
    enum expire_mode        mode = EXPIRE_FORCE;
    bool is_imposed = has_expired && ended_backlog_expiry_is_imposed(s->zone, s->version, s->expiry_s);

    if (ds->will_leaves) {
        propose_detach(ds, is_imposed ? s->expiry_s : 0, true);
        return;
    }
    ref = durable_ref(ds);
    r = session_request_new(ds, has_expired ? expired_done : ended_done);
    if (is_imposed)
        r->done = imposed_expiry_done;
    if (is_imposed && s->expiry_s > 0)
        mode = EXPIRE_TIMED_OUT;
    expire_put(durable_command(&r->request), &ref, mode);
    session_request_send(r);
}

/* What a shared group gave to this session for good is nobody else's [MQTT-4.8.2-5]. */
static void discard_assigned(struct durable_session *ds)
{
    for (uint32_t i = 0; i < ds->origins.capacity; i++) {
        const struct origin        *o = &ds->origins.slots[i];
        const struct inflight_slot *slot;

        if (o->packet_id == 0 || !o->assigned)
            continue;
        group_progress_add(ds->worker, o->shard, o->fid, o->n, true);
        slot = inflight_find(&ds->session->inflight, o->packet_id);
        if (!slot || slot->state != INFLIGHT_QOS2_SENT)    /* the client has it */
            continue;
        if (slot->message)
            hook_delivery_dropped(ds->session, slot->message, "session_ended");
        log_refusal(REFUSAL_AT(DELIVERY, METRIC_DELIVERY_DROPPED_SESSION_ENDED, .reason = "session_ended",
                               .client_id = session_client_id(ds->session)),
                    "message_dropped reason=session_ended clientid=\"%.*s\"", VIEW_ARG(session_client_id(ds->session)));
    }
}

void durable_ended(struct session *s, bool for_good, bool has_expired)
{
    struct durable_session *ds = s->durable;

    if (!ds)
        return;
    ds->pending++;
    if (for_good) {
        discard_assigned(ds);
        if (ds->attached && node_linked(&ds->dirty))    /* what was acknowledged must not count as its backlog */
            session_request_send(put_progress(ds, durable_progress_begin(ds)));
        end_rows(ds, has_expired);
    } else {
        durable_detached(s);
    }
    part(ds);
    durable_pending_done(ds);
}

void durable_follow(struct durable_session *ds, struct claim *claim)
{
    assert(!ds->leaving && ds->pending > 0);
    ds->leaving = claim;
}
