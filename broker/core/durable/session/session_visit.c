/* session_visit.c - see session_visit.h. */
#include "broker/core/durable/session/session_visit.h"

#include <stdlib.h>

#include "broker/core/broker.h"
#include "broker/core/durable/durable_parts.h"
#include "broker/core/durable/session/row_query.h"
#include "broker/core/durable/session/session_counters.h"
#include "broker/core/durable/session/session_far.h"
#include "broker/core/session/registry.h"
#include "broker/core/session/session.h"
#include "broker/core/session/takeover.h"
#include "broker/core/worker.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/os/store_clock.h"

struct visit {
    struct claim      claim;    /* first: the registry frees the visit as a claim */
    struct load_from  from;
    struct view       client_id;
    session_visit_fn *then;
    void             *arg;
    char              text[];    /* client id, attributes */
};

static void loaded(struct claim *claim)
{
    const struct visit *v = (const struct visit *)claim;
    struct session     *s = claim->session;
    struct worker      *w = claim->worker;
    uint64_t            away_ms = max_u64(store_clock_ms(), claim->detached_ms) - claim->detached_ms;

    if (!s) {
        v->then(NULL, v->arg);
        registry_settle(w->broker->registry, claim, NULL);
        return;
    }
    struct durable_session *ds = s->durable;

    session_park_since(s, w->now_ms - min_u64(away_ms, w->now_ms));
    ds->let_go = true;
    ds->pending++;    /* it must not rest before the claim is settled */
    v->then(s, v->arg);
    registry_settle(w->broker->registry, claim, s);
    durable_pending_done(ds);
}

static void begin(struct worker *w, void *arg)
{
    struct visit *v = arg;

    v->claim.worker = w;
    if (!w->stopping && registry_claim_absent(w->broker->registry, v->client_id, &v->claim)) {
        durable_load(&v->claim, &v->from, loaded);
        return;
    }
    v->then(NULL, v->arg);
    free(v);
}

void session_visit(struct broker *b, const struct listed_session *listed, session_visit_fn *then, void *arg)
{
    struct visit *v = mem_zalloc(sizeof(*v) + listed->client_id_len + listed->attributes.len);
    struct session_counters counters = session_counters_get(listed->counters);

    memcpy(v->text, listed->text, listed->client_id_len);
    memcpy(v->text + listed->client_id_len, listed->attributes.p, listed->attributes.len);
    v->client_id = (struct view){ v->text, listed->client_id_len };
    v->from = (struct load_from){ listed->expiry_s,
                                  listed->version,
                                  { v->text + listed->client_id_len, listed->attributes.len } };
    v->claim.sid = listed->sid;
    v->claim.epoch = listed->epoch;
    v->claim.created_ms = listed->created_ms;
    v->claim.detached_ms = listed->detached_ms;
    v->claim.dropped = counters.dropped;
    memcpy(v->claim.drops, counters.traffic.drops, sizeof(v->claim.drops));
    v->then = then;
    v->arg = arg;
    worker_call(b->workers[0], begin, v);
}

struct verification {
    struct far_question question;
    uint64_t            sid;
    uint32_t            epoch;
    size_t              client_id_len;
    char                client_id[];
};

static void on_row(struct far_question *q, struct worker *w)
{
    struct verification *v = CONTAINER_OF(q, struct verification, question);
    struct row_answer    a;

    if (!w->stopping && row_query_read(far_answered(q), &a) &&
        (!a.found || a.row.sid != v->sid || a.row.epoch > v->epoch))
        takeover_elsewhere(w->broker, (struct view){ v->client_id, v->client_id_len }, v->sid, v->epoch);
    buffer_fini(&q->bytes);
    free(v);
}

void session_visit_verify(struct session *s)
{
    struct view          id = session_client_id(s);
    struct verification *v;

    assert(s->durable && !s->connection);
    if (!s->worker->broker->durable->membership || !s->durable->let_go)
        return;
    v = mem_alloc(sizeof(*v) + id.len);
    *v = (struct verification){ .sid = s->durable->sid, .epoch = s->durable->epoch, .client_id_len = id.len };
    memcpy(v->client_id, id.p, id.len);
    session_ask_begin(&v->question, s->durable->shard, ASK_IS_THERE, on_row);
    row_query_put(&v->question.bytes, id, false);
    far_ask(s->worker, &v->question);
}
