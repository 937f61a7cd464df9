/* durable_ack.c - what a durable session's client has acknowledged, and PUBREL both ways. */
#include <stdlib.h>

#include "broker/core/broker.h"
#include "broker/core/durable/durable_parts.h"
#include "broker/core/durable/group/log_group.h"
#include "broker/core/protocol/connection.h"
#include "broker/core/session/session.h"
#include "broker/core/worker.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/metrics.h"

/* ---- out ---- */

static void forget_window(struct durable_session *ds, const struct origin *o)
{
    struct progress_item item = { .kind = PROGRESS_WINDOW_DELETE, .window = { .packet_id = o->packet_id, .n = o->n } };

    item.window.cursor.t = o->cursor ? o->cursor->shard : o->shard;
    item.window.cursor.fid = o->cursor ? o->cursor->fid : o->fid;
    progress_add(&ds->window_changes, &item);
    durable_mark_dirty(ds);
}

void durable_completed(struct session *s, uint16_t packet_id)
{
    struct durable_session *ds = s->durable;
    struct origin          *o = ds ? origins_find(&ds->origins, packet_id) : NULL;

    if (!o)
        return;
    if (ds->retained && !o->cursor)
        durable_mark_dirty(ds);    /* it was a retained one, perhaps the last */
    if (o->noted)
        forget_window(ds, o);
    if (o->cursor)
        cursor_mark(o->cursor, o->n);
    else if (o->assigned)
        group_progress_add(ds->worker, o->shard, o->fid, o->n, true);
    origins_remove(&ds->origins, o);
}

static void wrel_done(struct session_request *r, struct worker *w)
{
    (void)w;
    if (r->ds->session && r->request.proposal.status == ST_OK && r->request.answer.status == ST_OK)
        session_released(r->ds->session, r->packet_id);
}

/* ‖ before PUBREL (§7.6): whoever resumes must not send the message again. */
bool durable_release(struct session *s, uint16_t packet_id)
{
    struct durable_session *ds = s->durable;
    struct origin          *o = ds ? origins_find(&ds->origins, packet_id) : NULL;
    struct session_request *r;
    struct session_ref      ref;

    if (!o || !o->noted)
        return false;
    ref = durable_ref(ds);
    r = session_request_new(ds, wrel_done);
    r->packet_id = packet_id;
    wrel_put(durable_command(&r->request), &ref, packet_id);
    if (o->cursor)
        durable_put_cursor(&r->request.commands, o->cursor);    /* the row may be too far behind to mark this one in it */
    session_request_send(r);
    return true;
}

/* ---- QoS 2 in ---- */

/* A PUBREL on its way to the shards that may have the receipt. */
struct release {
    struct durable_session *ds;
    uint32_t                epoch;         /* of the connection that sent it: each has its own */
    unsigned                waiting;
    uint16_t                packet_id;
    bool                    found;
    bool                    failed;
};

struct release_request {
    struct durable_request request;
    struct release        *release;
};

static void release_end(struct release *rel)
{
    struct session *s = rel->ds->session;

    if (!rel->found)
        metric_inc(METRIC_PACKETS_PUBREL_MISSED);
    /* [MQTT-4.3.3-11]: only now may the identifier be used again (I9). */
    if (s && s->connection && rel->ds->epoch == rel->epoch && !rel->failed)
        connection_send_ack(s->connection, PACKET_PUBCOMP, rel->packet_id,
                            rel->found ? RC_SUCCESS : RC_PACKET_IDENTIFIER_NOT_FOUND);
    durable_pending_done(rel->ds);
    free(rel);
}

static void release_done(struct durable_request *request, struct worker *w)
{
    struct release_request *r = CONTAINER_OF(request, struct release_request, request);
    struct release         *rel = r->release;

    (void)w;
    rel->failed |= request->proposal.status != ST_OK;
    rel->found |= request->proposal.status == ST_OK && request->answer.value != 0;
    durable_request_fini(request);
    free(r);
    if (--rel->waiting == 0)
        release_end(rel);
}

void durable_release_receipt(struct session *s, uint16_t packet_id, uint32_t shard)
{
    struct durable_session *ds = s->durable;
    uint16_t                shards = ds->worker->broker->durable->placement.shards;
    bool                    known = shard < shards;    /* not RECEIPT_ANYWHERE or PUBLISH_ANY_SHARD */
    struct release         *rel = mem_zalloc(sizeof(*rel));

    *rel = (struct release){ .ds = ds, .epoch = ds->epoch, .packet_id = packet_id, .found = known, .waiting = known ? 1 : shards };
    ds->pending++;
    for (uint32_t t = known ? shard : 0; t < (known ? shard + 1 : shards); t++) {
        struct release_request *r = mem_zalloc(sizeof(*r));

        durable_request_init(&r->request, (uint16_t)t, release_done);
        r->release = rel;
        rrel_put(durable_command(&r->request), &(struct rrel){ ds->sid, ds->epoch, packet_id });
        durable_propose(ds->worker, &r->request);
    }
}
