/*
 * durable_claim.c - from a granted client identifier to its session, as far as the disk has a say (sessions.md §7.3).
 *
 *   nobody in memory ─► a row? ─► another node has the client: it closes the connection ‖, and the row is read again
 *                         └─────► its will, if the session ends by this ‖ ─► CLAIM ‖ ─► out of its rows ─► connect_claimed()
 *                                                                       └──► EXPIRE ‖, where no session is to stay ──►┘
 *
 * One way for all: a client that comes back, one that starts anew, one whose
 * other connection was on another worker, an administrator's kick.
 */
#include <stdlib.h>

#include "auth/client_info.h"
#include "broker/core/broker.h"
#include "broker/core/durable/drops/ended_backlog.h"
#include "broker/core/durable/durable_parts.h"
#include "broker/core/durable/feed/log_channel.h"
#include "broker/core/durable/session/durable_will.h"
#include "broker/core/durable/session/last_connection.h"
#include "broker/core/durable/session/row_query.h"
#include "broker/core/durable/session/session_counters.h"
#include "broker/core/durable/session/session_far.h"
#include "broker/core/durable/session/window_messages.h"
#include "broker/core/hook.h"
#include "broker/core/peers/nodes.h"
#include "broker/core/protocol/connection.h"
#include "broker/core/protocol/handle.h"
#include "broker/core/receipts/sync_pace.h"
#include "broker/core/session/registry.h"
#include "broker/core/session/session.h"
#include "broker/core/session/will.h"
#include "broker/core/worker.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/metrics.h"
#include "broker/lib/base/os/store_clock.h"
#include "cluster/consensus/cluster.h"
#include "storage/shard/client/client_shard.h"
#include "storage/shard/shard.h"

bool durable_wanted(const struct worker *w, const struct conf_zone *zone, uint32_t expiry_s)
{
    return w->broker->durable && zone->durable_sessions.enable && expiry_s > 0;
}

static uint16_t shard_of(const struct claim *claim)
{
    return placement_client(&claim->worker->broker->durable->placement, registry_client_id(claim->entry));
}

/* ---- what a session needs to be made again without its client ---- */

/* Of `a`, the names are not read: they are the connection's. */
static void put_attributes(struct buffer *b, const struct connection *c, struct session_attributes a, bool is_large)
{
    enum { BEHIND_NAMES = 2 + 1 + 8 + 8 };
    struct view username = c->client->has_username ? c->client->username : VIEW_NONE;

    put_le_view(b, view_of(c->zone->name), 1);
    put_le_view(b, client_info_mountpoint(c->client), 2);
    username.len = min_size(username.len, UINT16_MAX - min_size(buffer_len(b) + BEHIND_NAMES, UINT16_MAX));
    put_le_view(b, username, 2);
    put_le(b, a.clean_start, 1);
    put_le(b, a.owner, 8);
    put_le(b, a.unrecorded_ms, 8);
    last_connection_put(b, c, is_large);
}

void last_connection_put_attributes(struct buffer *attributes, const struct connection *c, bool is_large)
{
    put_attributes(attributes, c, (struct session_attributes){ 0 }, is_large);
}

void durable_keep_client(struct session *s, const struct connection *c)
{
    if (!s->durable)
        return;
    buffer_clear(&s->durable->last_attributes);
    put_attributes(&s->durable->last_attributes, c, (struct session_attributes){ .clean_start = s->clean_start }, false);
}

struct view durable_last_attributes(const struct session *s)
{
    return s->durable && !s->connection ? buffer_view(&s->durable->last_attributes) : VIEW_NONE;
}

struct session_attributes session_attributes_get(struct view attributes)
{
    struct cursor             c = cursor_of(attributes);
    struct session_attributes a;

    a.zone = read_le_view(&c, 1);
    a.mountpoint = read_le_view(&c, 2);
    a.username = read_le_view(&c, 2);
    a.clean_start = read_le(&c, 1) != 0;
    a.owner = read_le(&c, 8);    /* a row of release 0.1 ends before these: zero */
    a.unrecorded_ms = read_le(&c, 8);
    return a;
}

/* ---- EXPIRE: no session is to stay ---- */

struct claim_request {
    struct durable_request request;
    struct claim          *claim;
    bool                   sets_cutoff;
};

static struct claim_request *claim_request_new(struct claim *claim,
                                               void (*done)(struct durable_request *request, struct worker *w))
{
    struct claim_request *r = mem_zalloc(sizeof(*r));

    durable_request_init(&r->request, shard_of(claim), done);
    r->claim = claim;
    return r;
}

static void end_done(struct durable_request *request, struct worker *w)
{
    struct claim_request *r = CONTAINER_OF(request, struct claim_request, request);
    struct claim         *claim = r->claim;

    claim->durable_failed = request->proposal.status != ST_OK;
    if (durable_applied(request) && request->answer.value)
        hook_session_terminated(w, registry_client_id(claim->entry), claim->clean_start ? "discarded" : "kicked");
    durable_ended_done(request, w);
    durable_request_fini(request);
    free(r);
    connect_claimed(claim);
}

static void propose_end(struct claim *claim)
{
    struct claim_request *r = claim_request_new(claim, end_done);

    metric_inc(claim->clean_start ? METRIC_SESSION_DISCARDED : METRIC_SESSION_TERMINATED);
    expire_put(durable_command(&r->request), &(struct session_ref){ .client_id = registry_client_id(claim->entry) }, EXPIRE_FORCE);
    durable_propose(claim->worker, &r->request);
}

/* ---- CLAIM ---- */

/* Between the epoch in memory and this one somebody else had it: its rows know better than we do. */
static bool was_elsewhere(const struct claim *claim)
{
    const struct session *s = claim->session;

    return s && s->durable && claim->present && claim->worker->broker->durable->membership &&
           (durable_sid(s) != claim->sid || durable_epoch(s) + 1 != claim->epoch);
}

static void forget_session(struct claim *claim)
{
    struct session *s = claim->session;

    claim->session = NULL;
    session_end(s, SESSION_MOVED);
}

/* The QoS 0 cutoff (qos0_cutoff.h) where CLAIM does not set it. A single node knows when its previous process ended. */
static uint64_t own_cutoff_ms(const struct claim *claim)
{
    bool has_known_end = !claim->worker->broker->durable->membership && (claim->session || claim->detached_ms);

    return claim->again && !has_known_end ? store_clock_ms() : 0;
}

static void end_claim(struct claim *claim)
{
    connect_claimed(claim);
    sync_pace_resume();
}

static void claim_done(struct durable_request *request, struct worker *w)
{
    struct claim_request *r = CONTAINER_OF(request, struct claim_request, request);
    struct claim         *claim = r->claim;
    struct cursor         more = cursor_of(buffer_view(&request->more));
    struct claim_answer   answer = { 0 };

    claim->durable_ok =
        request->proposal.status == ST_OK && request->answer.status == ST_OK && claim_answer_get(&more, &answer);
    claim->durable_failed = !claim->durable_ok;
    claim->sid = request->answer.value;
    claim->epoch = answer.epoch;
    claim->present = answer.present;
    claim->again = answer.again;
    claim->created_ms = answer.created_ms;
    if (claim->durable_ok && answer.ended_sid)
        ended_backlog_report(w, request->proposal.group, answer.ended_sid, registry_client_id(claim->entry));
    if (claim->durable_ok && was_elsewhere(claim))
        forget_session(claim);
    if (claim->durable_ok && !claim->present && claim->session && claim->session->durable)
        claim->session->durable->is_replaced = true;
    claim->unrecorded_ms = max_u64(claim->unrecorded_ms, r->sets_cutoff ? answer.cutoff_ms : own_cutoff_ms(claim));
    durable_request_fini(request);
    free(r);
    if (claim->durable_ok && claim->present && !claim->session && claim->connection)
        durable_load(claim, &(struct load_from){ .expiry_s = claim->expiry_s }, end_claim);
    else
        end_claim(claim);
}

static void propose_claim(struct claim *claim)
{
    struct durable       *d = claim->worker->broker->durable;
    struct connection    *c = claim->connection;
    const struct connect *p = connect_packet(c);
    struct claim_request *r = claim_request_new(claim, claim_done);
    bool                  goes_on = claim->session ? claim->session->durable != NULL : claim->found && !claim->ends;
    struct buffer         will, attributes;

    buffer_init(&will);
    buffer_init(&attributes);
    r->sets_cutoff = d->membership != NULL;
    if (claim->session && claim->session->durable)
        claim->unrecorded_ms = claim->session->durable->unrecorded_ms;
    put_attributes(&attributes, c,
                   (struct session_attributes){ .clean_start = p->clean_start,
                                                .owner = session_owner_to_store(c, claim->identity.owner),
                                                .unrecorded_ms = claim->unrecorded_ms },
                   false);
    if (p->will.present)
        will_put_stored(&will, c, buffer_view(&attributes));
    claim_put(durable_command(&r->request),
              &(struct claim_command){ .client_id = registry_client_id(claim->entry),
                                       .site = d->site,
                                       .incarnation = d->incarnation,
                                       .clean = !goes_on,
                                       .version = (uint8_t)p->version,
                                       .expiry_s = claim->expiry_s,
                                       .receive_max = p->version == MQTT_5_0 ? p->props.receive_maximum : UINT16_MAX,
                                       .will_delay_s =
                                           props_has(&p->will.props, PROP_WILL_DELAY) ? p->will.props.will_delay_s : 0,
                                       .will = buffer_view(&will),
                                       .attributes = buffer_view(&attributes),
                                       .sets_cutoff = r->sets_cutoff,
                                       .records_expiry = true });
    buffer_fini(&attributes);
    buffer_fini(&will);
    sync_pace_suspend(); /* until publishers can see that the client is connected */
    log_channels_release_delayed(claim->worker);
    durable_propose(claim->worker, &r->request);
}

/* ---- is there a session on disk? ---- */

static void go_on(void *arg)
{
    struct claim *claim = arg;
    bool          resumes = claim->found && !claim->ends;

    claim->stays |= resumes;
    if (claim->connection && (claim->stays || claim->keeps_will || claim->wants_row))
        propose_claim(claim);
    else if (claim->found && (claim->connection || claim->kick))
        propose_end(claim);
    else
        connect_claimed(claim);
}

/* A claim's query for its row, repeated while another node lets go of the session. */
struct look {
    struct far_question question;
    struct claim       *claim;
    struct node         link;        /* durable_worker.handovers, while the timer runs */
    struct event       *timer;       /* NULL: it has not waited yet */
    uint64_t            waited_ms;
    uint64_t            told_sid;    /* the node that has this sid and epoch was asked to let go */
    uint32_t            told_epoch;
};

enum { HANDOVER_MS = 3000, POLL_MIN_MS = 2, POLL_MAX_MS = 100 };

static void ask_for_row(struct look *look);

static void look_free(struct look *look)
{
    if (look->timer)
        event_free(look->timer);
    free(look);
}

static void fail_claim(struct claim *claim)
{
    claim->durable_failed = true;
    connect_claimed(claim);
}

static bool is_on_live_peer(const struct worker *w, const struct session_row *row)
{
    const struct durable *d = w->broker->durable;

    return durable_hands_over(d) && row->state != SESSION_ROW_LOST && row->owner_site != d->site &&
           nodes_connection(w, row->owner_site) != 0;
}

/* The other node has the client connected, or is publishing its will. */
static bool is_being_handed_over(const struct worker *w, const struct session_row *row)
{
    return is_on_live_peer(w, row) && (row->state == SESSION_ROW_ATTACHED || (row->will.len && row->will_delay_s == 0));
}

static void on_poll(evutil_socket_t fd, short events, void *arg)
{
    struct look *look = arg;

    (void)fd;
    (void)events;
    worker_awake(look->claim->worker);
    list_remove(&look->link);
    ask_for_row(look);
}

static void await_handover(struct worker *w, struct look *look, const struct session_row *row)
{
    uint64_t wait_ms = min_u64(POLL_MIN_MS + look->waited_ms / 2, POLL_MAX_MS);

    if (row->sid != look->told_sid || row->epoch != look->told_epoch)
        session_far_release(w->broker->durable, registry_client_id(look->claim->entry), row);
    look->told_sid = row->sid;
    look->told_epoch = row->epoch;
    look->waited_ms += wait_ms;
    if (!look->timer)
        look->timer = evtimer_new(w->base, on_poll, look);
    list_push_back(&w->durable->handovers, &look->link);
    (void)evtimer_add(look->timer, &((struct timeval){ .tv_usec = (suseconds_t)(wait_ms * 1000) }));
}

void durable_claims_stop(struct worker *w)
{
    struct node *n;

    while ((n = list_pop_front(&w->durable->handovers)) != NULL) {
        struct look  *look = NODE_OWNER(n, struct look, link);
        struct claim *claim = look->claim;

        look_free(look);
        fail_claim(claim);
    }
}

/* A row that expires with its connection, and that this node wrote, has ended: its session would be in memory. */
static bool admits_claimant(struct claim *claim, const struct row_answer *a)
{
    uint64_t owner;

    if (a->is_over || (a->row.expiry_s == 0 && a->row.owner_site == claim->worker->broker->durable->site))
        return true;
    owner = last_connection_owner(claim->worker->conf, a->row.attributes);
    claim->has_new_owner = owner == 0 && claim->identity.owner != 0;
    if (session_owner_admits(owner, session_attributes_get(a->row.attributes).mountpoint, &claim->identity))
        return true;
    claim->has_new_owner = !session_owner_is_certificate(owner) &&
                           last_connection_user_was_deleted(registry_client_id(claim->entry), a->row.attributes);
    return claim->has_new_owner;
}

/* A will is due when its delay is zero or its session ends [MQTT-3.1.2-8]. But a client that comes back after its node
 * died is no client that went (§7.10). A node that did not let go in time is only slow: its client did go. */
static bool will_is_due(const struct claim *claim, const struct session_row *row)
{
    if (!claim->ends && row->will_delay_s > 0)
        return false;
    return row->state == SESSION_ROW_DETACHED || (claim->connection && is_on_live_peer(claim->worker, row));
}

/* The client's old node may still have the will, or the shard's leader may be waiting for its access check. */
static bool may_be_published_elsewhere(const struct durable *d, const struct session_row *row)
{
    return durable_hands_over(d) && ((row->state != SESSION_ROW_DETACHED && row->owner_site != d->site) ||
                                     (row->will_due_ms != 0 && row->will_due_ms <= store_clock_ms()));
}

static void settle_will(struct claim *claim, const struct session_row *row)
{
    struct worker *w = claim->worker;
    struct view    client_id = registry_client_id(claim->entry);

    if (row->will.len && will_is_due(claim, row)) {
        row_will_publish(w, row_will_new(shard_of(claim), client_id, row), go_on, claim);
        return;
    }
    if (row->will.len && claim->connection && may_be_published_elsewhere(w->broker->durable, row))
        row_will_cancel(w, row_will_new(shard_of(claim), client_id, row));
    go_on(claim);
}

static void follow_row(struct worker *w, struct look *look, const struct row_answer *a)
{
    struct claim           *claim = look->claim;
    bool                    connects = a->found && claim->connection;
    struct session_counters counters = session_counters_get(a->row.counters);

    if (connects && !admits_claimant(claim, a)) {
        look_free(look);
        connect_refuse_other_owner(claim);
        connect_claimed(claim);
        return;
    }
    if (connects && look->waited_ms < HANDOVER_MS && is_being_handed_over(w, &a->row)) {
        await_handover(w, look, &a->row);
        return;
    }
    look_free(look);
    claim->found = a->found;
    claim->ends = a->is_over || claim->clean_start || claim->kick || (a->found && a->row.expiry_s == 0);
    claim->unrecorded_ms = claim->ends ? 0 : a->unrecorded_ms;
    claim->detached_ms = a->row.state == SESSION_ROW_LOST ? claim->unrecorded_ms : 0;
    claim->dropped = counters.dropped;
    memcpy(claim->drops, counters.traffic.drops, sizeof(claim->drops));
    settle_will(claim, &a->row);
}

static void on_row(struct far_question *q, struct worker *w)
{
    struct look      *look = CONTAINER_OF(q, struct look, question);
    struct claim     *claim = look->claim;
    struct buffer     bytes = q->bytes;
    struct row_answer a;

    if (w->durable && row_query_read(far_answered(q), &a)) {
        follow_row(w, look, &a);
    } else {    /* the node stops */
        look_free(look);
        fail_claim(claim);
    }
    buffer_fini(&bytes);
}

static void ask_for_row(struct look *look)
{
    struct claim *claim = look->claim;

    session_ask_begin(&look->question, shard_of(claim), ASK_IS_THERE, on_row);
    row_query_put(&look->question.bytes, registry_client_id(claim->entry), claim->clean_start || claim->kick);
    far_ask(claim->worker, &look->question);
}

static void look_at_row(struct claim *claim)
{
    struct look *look = mem_zalloc(sizeof(*look));

    look->claim = claim;
    node_init(&look->link);
    ask_for_row(look);
}

/* ---- what other nodes did before this connection came ---- */

struct catch_up {
    struct durable_request request;
    struct node            link;     /* durable_worker.catching_up */
    struct claim          *claim;    /* NULL: it did not wait for the answer */
};

static void caught_up(struct durable_request *request, struct worker *w)
{
    struct catch_up *u = CONTAINER_OF(request, struct catch_up, request);
    struct claim    *claim = u->claim;
    bool             failed = request->proposal.status != ST_OK;

    (void)w;
    list_remove(&u->link);
    durable_request_fini(request);
    free(u);
    if (!claim)
        return;
    claim->durable_failed = failed;
    if (failed)
        connect_claimed(claim);
    else
        look_at_row(claim);
}

static void catch_up(struct claim *claim)
{
    struct catch_up *u = mem_zalloc(sizeof(*u));

    durable_request_init(&u->request, shard_of(claim), caught_up);
    u->claim = claim;
    node_init(&u->link);
    list_push_back(&claim->worker->durable->catching_up, &u->link);
    clock_put(durable_command(&u->request));
    durable_propose(claim->worker, &u->request);
}

/* A minority serves whom it owes nothing later; should the other side have a session of this name, it stays there. And who has
 * gone does not keep others of his name waiting. */
static bool goes_without_log(const struct claim *claim)
{
    return (claim->connection ? !claim->stays && !claim->keeps_will : !claim->kick) &&
           durable_is_cut_off(claim->worker->broker->durable, shard_of(claim));
}

void durable_claims_tick(struct worker *w)
{
    struct list waiting;
    struct node *n;

    list_init(&waiting);
    list_splice_back(&waiting, &w->durable->catching_up);
    while ((n = list_pop_front(&waiting)) != NULL) {
        struct catch_up *u = NODE_OWNER(n, struct catch_up, link);
        struct claim    *claim = u->claim;

        if (!goes_without_log(claim)) {
            list_push_back(&w->durable->catching_up, n);
            continue;
        }
        u->claim = NULL;
        claim->wants_row = false;
        if (durable_has(w->broker->durable, shard_of(claim)))
            look_at_row(claim);
        else
            go_on(claim);    /* as if there were none: nobody can be asked */
    }
    window_messages_tick(w);
}

void durable_claim(struct claim *claim)
{
    if (claim->session) {    /* in memory, and so is its row if it has one */
        claim->stays |= claim->session->durable != NULL;
        if (claim->connection && (claim->stays || claim->keeps_will))
            propose_claim(claim);
        else
            connect_claimed(claim);
        return;
    }
    if (claim->worker->broker->durable->membership)
        catch_up(claim);
    else
        look_at_row(claim);
}

/* ---- the connection has gone meanwhile ---- */

void durable_unclaimed(struct claim *claim)
{
    struct worker          *w = claim->worker;
    struct session         *s = claim->session;
    struct session_ref      ref = { registry_client_id(claim->entry), claim->sid, claim->epoch };
    struct durable_request *r;

    if (!claim->durable_ok)
        return;
    if (s && s->durable) {
        will_free(s->will);    /* cancelled by the connection that was [MQTT-3.1.3-9]; which had not got to its own */
        s->will = NULL;
        s->durable->sid = claim->sid;
        s->durable->epoch = claim->epoch;
        s->durable->attached = true;
        durable_detached(s);
        return;
    }
    r = durable_request_new(shard_of(claim), claim->present ? NULL : durable_ended_done);
    if (claim->present)
        detach_begin(durable_command(r), &ref, claim->expiry_s, false);
    else
        expire_put(durable_command(r), &ref, EXPIRE_FORCE);
    durable_propose(w, r);
}
