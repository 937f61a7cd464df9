/*
 * durable_claim.c - from a granted client identifier to its session, as far as the disk has a say (sessions.md §7.3).
 *
 *   nobody in memory ─► a row? ─► its will, if the session ends by this ‖ ─► CLAIM ‖ ─► out of its rows ─► connect_claimed()
 *                                                                       └──► EXPIRE ‖, where no session is to stay ──►┘
 *
 * One way for all: a client that comes back, one that starts anew, one whose
 * other connection was on another worker, an administrator's kick.
 */
#include <stdlib.h>

#include "auth/client_info.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/metrics.h"
#include "broker/core/broker.h"
#include "broker/core/protocol/connection.h"
#include "broker/core/durable/durable_parts.h"
#include "broker/core/durable/session/durable_will.h"
#include "broker/core/durable/session/session_far.h"
#include "broker/core/durable/session/window_messages.h"
#include "broker/core/protocol/handle.h"
#include "broker/core/session/registry.h"
#include "broker/core/session/session.h"
#include "broker/core/session/will.h"
#include "broker/core/worker.h"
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

static void put_attributes(struct buffer *b, const struct connection *c)
{
    put_le_view(b, view_of(c->zone->name), 1);
    put_le_view(b, client_info_mountpoint(c->client), 2);
    put_le_view(b, c->client->has_username ? c->client->username : VIEW_NONE, 2);
    put_le(b, connect_packet(c)->clean_start, 1);
}

struct session_attributes session_attributes_get(struct view attributes)
{
    struct cursor             c = cursor_of(attributes);
    struct session_attributes a;

    a.zone = read_le_view(&c, 1);
    a.mountpoint = read_le_view(&c, 2);
    a.username = read_le_view(&c, 2);
    a.clean_start = read_le(&c, 1) != 0;
    return a;
}

/* ---- EXPIRE: no session is to stay ---- */

struct claim_request {
    struct durable_request request;
    struct claim          *claim;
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
    durable_ended_done(request, w);
    durable_request_fini(request);
    free(r);
    connect_claimed(claim);
}

static void propose_end(struct claim *claim)
{
    struct claim_request *r = claim_request_new(claim, end_done);

    metric_inc(claim->clean_start ? METRIC_SESSION_DISCARDED : METRIC_SESSION_TERMINATED);
    expire_put(durable_command(&r->request), &(struct session_ref){ .client_id = registry_client_id(claim->entry) }, true);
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
        durable_sweep(w, request->proposal.group, answer.ended_sid);
    if (claim->durable_ok && was_elsewhere(claim))
        forget_session(claim);
    durable_request_fini(request);
    free(r);
    if (claim->durable_ok && claim->present && !claim->session && claim->connection)
        durable_load(claim, &(struct load_from){ .expiry_s = claim->expiry_s }, connect_claimed);
    else
        connect_claimed(claim);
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
    if (p->will.present)
        will_put_stored(&will, &p->will);
    put_attributes(&attributes, c);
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
                                       .attributes = buffer_view(&attributes) });
    buffer_fini(&attributes);
    buffer_fini(&will);
    durable_propose(claim->worker, &r->request);
}

/* ---- is there a session on disk? ---- */

static void go_on(void *arg)
{
    struct claim *claim = arg;
    bool          resumes = claim->found && !claim->ends;

    claim->stays |= resumes;
    if (claim->connection && (claim->stays || claim->keeps_will))
        propose_claim(claim);
    else if (claim->found && (claim->connection || claim->kick))
        propose_end(claim);
    else
        connect_claimed(claim);
}

struct look {
    struct far_question question;
    struct claim       *claim;
};

/* Its will follows where it is due. 0: no answer. */
enum { ROW_NONE = 1, ROW_IS_THERE, ROW_IS_OVER };

/* The will of a session that ends by this claim, or NULL. */
static struct row_will *will_told(struct cursor *c, uint16_t shard, struct view client_id)
{
    struct session_row row = { .sid = read_le(c, 8) };

    row.epoch = (uint32_t)read_le(c, 4);
    row.will = read_le_view(c, 4);
    row.attributes = read_le_view(c, 4);
    return row.will.len ? row_will_new(shard, client_id, &row) : NULL;
}

static void is_there_told(struct far_question *q, struct worker *w)
{
    struct look     *look = CONTAINER_OF(q, struct look, question);
    struct claim    *claim = look->claim;
    struct cursor    c = cursor_of(far_answered(q));
    uint64_t         is = read_le(&c, 1);
    struct row_will *will = is > ROW_NONE ? will_told(&c, q->shard, registry_client_id(claim->entry)) : NULL;

    claim->found = is > ROW_NONE;
    claim->ends = is == ROW_IS_OVER || claim->clean_start || claim->kick;
    buffer_fini(&q->bytes);
    free(look);
    if (is == 0) {    /* the node stops */
        claim->durable_failed = true;
        connect_claimed(claim);
    } else if (will) {
        row_will_publish(w, will, go_on, claim);
    } else {
        go_on(claim);
    }
}

/* On the state thread. The will of a session that ends is due [MQTT-3.1.2-8]; but a client that comes back after its node
 * died is no client that went (§7.10). */
void session_answer_is_there(struct far_asked *a, struct cursor *c)
{
    struct client_shard *cs = shard_client(a->durable->shards[a->shard]);
    bool                 ends = read_le(c, 1) != 0;
    struct session_row   row;
    struct buffer        room;

    buffer_init(&room);
    if (client_session(cs, read_le_view(c, 2), &room, &row)) {
        bool over = client_session_is_over(cs, &row, clock_unix_ms());

        put_le(&a->answer, over ? ROW_IS_OVER : ROW_IS_THERE, 1);
        if (row.state == SESSION_ROW_DETACHED && row.will.len && (over || ends)) {
            put_le(&a->answer, row.sid, 8);
            put_le(&a->answer, row.epoch, 4);
            put_le_view(&a->answer, row.will, 4);
            put_le_view(&a->answer, row.attributes, 4);
        }
    } else {
        put_le(&a->answer, ROW_NONE, 1);
    }
    buffer_fini(&room);
}

static void look_at_row(struct claim *claim)
{
    struct look *look = mem_zalloc(sizeof(*look));

    look->claim = claim;
    session_ask_begin(&look->question, shard_of(claim), ASK_IS_THERE, is_there_told);
    put_le(&look->question.bytes, claim->clean_start || claim->kick, 1);
    put_le_view(&look->question.bytes, registry_client_id(claim->entry), 2);
    far_ask(claim->worker, &look->question);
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
        expire_put(durable_command(r), &ref, true);
    durable_propose(w, r);
}
