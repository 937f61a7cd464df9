/* queue_group.c - dispatch strategies, redeliveries and dead letters. */
#include "broker/core/durable/stream/queue_group.h"

#include <stdlib.h>

#include "broker/core/broker.h"
#include "broker/core/durable/durable_parts.h"
#include "broker/core/durable/feed/log_feed.h"
#include "broker/core/durable/group/group_member.h"
#include "broker/core/durable/group/log_group_parts.h"
#include "broker/core/durable/stream/collection_append.h"
#include "broker/core/durable/stream/collection_survey.h"
#include "broker/core/durable/stream/queue_order.h"
#include "broker/core/durable/stream/stream_worker.h"
#include "broker/core/protocol/ack_queue.h"
#include "broker/core/routing/shared_sub.h"
#include "broker/core/worker.h"
#include "broker/lib/base/backoff.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/metrics.h"
#include "broker/lib/base/random.h"

enum {
    PAUSE_MAX_MS = 30000,    /* below the default of ack_timeout */
    PAUSED_MAX = 200,        /* a consumer that rejects everything gets no further jobs beyond these */
    MOVE_CHECK_MS = 200,     /* while another node may be moving a job to the dead letters */
    MOVE_CHECKS_MAX = 25,
    SUSPECTS_MAX = 1000,
    OVERTAKEN = 256,         /* so many later jobs have succeeded: the consumers work, and the job itself is bad */
};

/* Under the lock. Borrowed; NULL: there is no such queue. */
static struct collection *queue_of(struct worker *w, struct shared_group *g)
{
    struct log_group *lg = shared_log(g);
    struct buffer     text = { 0 };

    if (LIKELY(lg->queue && !atomic_load_explicit(&lg->queue->is_outdated, memory_order_relaxed)))
        return lg->queue;
    collection_unref(lg->queue);
    buffer_printf(&text, "$share/%.*s/%.*s", VIEW_ARG(g->name), VIEW_ARG(g->filter));
    lg->queue = collection_find_text(w->broker, buffer_view(&text));
    buffer_fini(&text);
    return lg->queue;
}

bool queue_group_is_sparse(const struct shared_group *g)
{
    const struct collection *c = shared_log(g)->queue;

    return c && c->rules.flags & COLLECTION_LAST_VALUE;
}

/* ---- a single node's dispatcher ---- */

void queue_group_open(struct worker *w, struct shared_group *g)
{
    uint16_t          first;
    unsigned          count = collection_shards(w->broker->durable, g->filter, &first);
    struct sub_place *places = mem_zalloc(count * sizeof(*places));

    for (unsigned i = 0; i < count; i++)
        places[i].t = (uint16_t)(first + i);
    log_group_open(w, g, places, count);
    free(places);
}

static void move_place(struct worker *w, struct group_place *p, uint64_t fid)
{
    struct log_feed *feed = w->broker->durable->feed;

    if (p->fid)
        log_feed_watch(feed, w, p->shard, p->fid, false);
    table_remove(&w->durable->groups, &p->item);
    free(p->before);
    *p = (struct group_place){ .group = p->group, .shard = p->shard, .fid = fid };
    table_add(&w->durable->groups, &p->item, filter_key_hash(p->shard, fid));
    log_feed_watch(feed, w, p->shard, fid, true);
    group_place_ask(w, p);
}

static bool is_idle(const struct log_group *lg)
{
    for (unsigned i = 0; i < lg->place_count; i++) {
        if (lg->places[i].reading || lg->places[i].asking || lg->places[i].storing_stragglers > 0)
            return false;
    }
    return true;
}

static void on_surveyed(void *group, struct worker *w, const struct survey *s)
{
    struct shared_group *g = group;
    struct log_group    *lg = shared_log(g);

    (void)pthread_mutex_lock(&g->lock);
    lg->is_binding = false;
    if (s->is_whole && !lg->closed && is_idle(lg)) { /* else the tick tries again */
        group_entries_drop(lg);
        for (uint32_t i = 0; i < g->count; i++)
            g->members[i]->given = 0;
        for (unsigned i = 0; i < lg->place_count; i++)
            move_place(w, &lg->places[i], s->places[i].figures.fid);
        lg->queue_id = s->collection->rules.id;
    }
    (void)pthread_mutex_unlock(&g->lock);
    shared_group_unref(g);
}

void queue_group_bind(struct worker *w, struct shared_group *g)
{
    struct log_group  *lg = shared_log(g);
    struct collection *c;

    (void)pthread_mutex_lock(&g->lock);
    c = queue_of(w, g);
    c = c && c->rules.id != lg->queue_id && !lg->is_binding && !lg->closed ? collection_ref(c) : NULL;
    lg->is_binding |= c != NULL;
    (void)pthread_mutex_unlock(&g->lock);
    if (c)
        collection_survey(w, c, (struct survey_wish){ 0 }, on_surveyed, shared_group_ref(g));
    collection_unref(c);
}

/* ---- choosing a consumer ---- */

struct shared_member *queue_group_pick(struct worker *w, struct shared_group *g, const struct group_entry *e)
{
    const struct log_group  *lg = shared_log(g);
    const struct collection *c = queue_of(w, g);
    struct shared_member    *best = NULL, *same = NULL;
    uint32_t                 start, seen = 0;

    if (!c || g->count == 0 || (lg->kind == GROUP_ALONE && c->rules.id != lg->queue_id))
        return NULL;
    if (!shared_has_room(g) || !queue_order_allows(g, c, e, w->now_ms))
        return NULL;
    queue_order_note_given(g, c, e);
    start = g->turn % g->count;
    for (uint32_t i = 0; i < g->count && !(best && c->strategy == QUEUE_ROUND_ROBIN); i++) {
        struct shared_member *m = g->members[(start + i) % g->count];

        if (!shared_may_take(m))
            continue;
        if (m->id == e->failed_at) {
            same = m;
        } else if (!best || (c->strategy == QUEUE_RANDOM ? random_below(seen + 1) == 0 : m->given < best->given)) {
            best = m;
            g->turn = start + i + 1;
        }
        seen += m != same;
    }
    return best ? best : same;
}

/* ---- how many jobs a consumer gets ---- */

static uint64_t max_inflight_of(const struct collection *c)
{
    return !c || atomic_load_explicit(&c->memory->suspects, memory_order_relaxed) > 0 ? 1 : c->max_inflight;
}

uint64_t queue_group_max_inflight(struct worker *w, struct shared_group *g)
{
    const struct collection *c;
    uint64_t                 most;

    (void)pthread_mutex_lock(&g->lock);
    c = queue_of(w, g);
    most = c ? c->max_inflight : UINT64_MAX;
    (void)pthread_mutex_unlock(&g->lock);
    return most;
}

bool queue_group_set_room(struct worker *w, struct shared_group *g, uint64_t member_id)
{
    struct shared_member *m;
    bool                  has_changed = false;

    (void)pthread_mutex_lock(&g->lock);
    m = shared_member_find(g, member_id);
    if (m && m->worker == w && m->session->connection) {
        uint64_t most = min_u64(m->session->send_quota, max_inflight_of(queue_of(w, g)));
        uint16_t room = (uint16_t)min_u64(most + min_u32(m->paused, PAUSED_MAX), UINT16_MAX);

        has_changed = room != m->room;
        m->room = room;
    }
    (void)pthread_mutex_unlock(&g->lock);
    return has_changed;
}

/* Only this worker removes the member, so it is still there after the lock. */
static void update_room(struct worker *w, struct shared_group *g, uint64_t member_id)
{
    const struct shared_member *m;

    if (!queue_group_set_room(w, g, member_id))
        return;
    (void)pthread_mutex_lock(&g->lock);
    m = shared_member_find(g, member_id);
    (void)pthread_mutex_unlock(&g->lock);
    if (shared_log(g)->kind == GROUP_SERVED)
        log_group_member_changed(w, g, m);
    else
        log_group_pump_soon(g);
}

void queue_group_job_done(struct worker *w, struct shared_group *g, const struct group_entry *job)
{
    const struct collection *c;

    (void)pthread_mutex_lock(&g->lock);
    c = queue_of(w, g);
    if (c) {
        unsigned suspects = atomic_load_explicit(&c->memory->suspects, memory_order_relaxed);

        atomic_store_explicit(&c->memory->suspects, suspects - (suspects > 0), memory_order_relaxed);
        atomic_store_explicit(&c->memory->done[job->shard % QUEUE_SHARD_SLOTS], job->n, memory_order_relaxed);
    }
    (void)pthread_mutex_unlock(&g->lock);
    update_room(w, g, job->member);
}

void queue_group_suspect(struct worker *w, struct shared_group *g, struct message *m)
{
    const struct collection *c;

    (void)pthread_mutex_lock(&g->lock);
    c = queue_of(w, g);
    if (c && atomic_load_explicit(&c->memory->suspects, memory_order_relaxed) < SUSPECTS_MAX)
        (void)atomic_fetch_add_explicit(&c->memory->suspects, 1, memory_order_relaxed);
    (void)pthread_mutex_unlock(&g->lock);
    (void)log_group_back(w, g, m, RETURN_UNACKNOWLEDGED);
}

/* ---- a consumer that does not answer ---- */

/* A dispatcher does not know which jobs of a member on another node only pause. */
static bool is_stalled(const struct collection *c, const struct shared_member *m, uint64_t now_ms)
{
    uint64_t limit_ms = m->session ? c->ack_timeout_ms : max_u64(c->ack_timeout_ms, 2 * c->redispatch_interval_ms);

    return m->given > m->paused && now_ms > m->active_ms && now_ms - m->active_ms >= limit_ms;
}

static void take_jobs(struct shared_group *g, struct shared_member *from)
{
    struct log_group *lg = shared_log(g);

    for (size_t i = 0; i < lg->entries.bucket_count; i++) {
        for (struct table_item *it = lg->entries.buckets[i]; it; it = it->next) {
            struct group_entry *e = CONTAINER_OF(it, struct group_entry, item);

            if (e->member == from->id && e->state != ENTRY_ASSIGNING)
                group_entry_put_back(g, e, RETURN_UNACKNOWLEDGED);
        }
    }
}

uint64_t queue_group_ack_timeout_ms(struct worker *w, struct shared_group *g)
{
    const struct collection *c;
    uint64_t                 timeout_ms;

    (void)pthread_mutex_lock(&g->lock);
    c = shared_log(g) ? queue_of(w, g) : NULL;
    timeout_ms = c ? c->ack_timeout_ms : UINT64_MAX;
    (void)pthread_mutex_unlock(&g->lock);
    return timeout_ms;
}

/* Without another consumer that works, the jobs stay where they are. */
void queue_group_take_from_stalled(struct worker *w, struct shared_group *g)
{
    const struct collection *c;
    bool                     has_other = false;

    (void)pthread_mutex_lock(&g->lock);
    c = queue_of(w, g);
    for (uint32_t i = 0; i < g->count; i++) {
        if (g->members[i]->active_ms == 0)    /* it has its jobs from an earlier dispatcher */
            g->members[i]->active_ms = w->now_ms;
    }
    for (uint32_t i = 0; c && i < g->count; i++)
        has_other |= shared_is_here(g->members[i]) && !g->members[i]->full && !is_stalled(c, g->members[i], w->now_ms);
    for (uint32_t i = 0; c && i < g->count; i++) {
        if (!is_stalled(c, g->members[i], w->now_ms))
            continue;
        atomic_store_explicit(&c->memory->stalled_ms, w->now_ms, memory_order_relaxed);
        log_limited(LOG_WARN, NULL, "queue_consumer_stalled queue=\"%s\" jobs=%u", c->name.p, g->members[i]->given);
        if (has_other)
            take_jobs(g, g->members[i]);
    }
    (void)pthread_mutex_unlock(&g->lock);
}

/* ---- a delivery that has failed ---- */

struct failure {
    struct durable_request request;
    struct pending_ack     stored; /* as a dead letter */
    struct stream_timer    pause;
    struct worker         *worker;
    struct shared_group   *group;
    struct collection     *queue; /* NULL: it has been deleted */
    struct message        *message;
    struct qfail           at;
    uint64_t               member;
    uint16_t               shard;
    uint8_t                move_checks;
    bool                   is_rejected;
};

static void end_failure(struct failure *f)
{
    if (stream_worker_of(f->worker))
        log_group_pump(f->worker, f->group);
    shared_group_unref(f->group);
    collection_unref(f->queue);
    message_unref(f->message);
    free(f);
}

/* The consumer gets other jobs while this one waits. */
static void count_pause(struct failure *f, int change)
{
    struct shared_member *m;

    (void)pthread_mutex_lock(&f->group->lock);
    m = shared_member_find(f->group, f->member);
    if (m)
        m->paused = (uint16_t)(m->paused + change);
    (void)pthread_mutex_unlock(&f->group->lock);
    if (stream_worker_of(f->worker))
        update_room(f->worker, f->group, f->member);
}

/* A job that keeps failing while later ones succeed gets no longer pause, because the queue can go only so far beyond it. */
static uint64_t pause_ms(const struct failure *f, uint64_t failures)
{
    uint64_t done = atomic_load_explicit(&f->queue->memory->done[f->shard % QUEUE_SHARD_SLOTS], memory_order_relaxed);

    return backoff_ms(done > f->at.n + OVERTAKEN ? 0 : (unsigned)min_u64(failures - 1, 64),
                      f->queue->redispatch_interval_ms, PAUSE_MAX_MS);
}

static void redeliver(struct stream_timer *t, struct worker *w)
{
    struct failure *f = CONTAINER_OF(t, struct failure, pause);

    if (stream_worker_of(w))
        (void)log_group_back(w, f->group, f->message, RETURN_UNACKNOWLEDGED);
    end_failure(f);
}

static void end_pause(struct stream_timer *t, struct worker *w)
{
    count_pause(CONTAINER_OF(t, struct failure, pause), -1);
    redeliver(t, w);
}

/* A crash before the GDONE leaves the message in both indexes. */
static void on_dead_letter_stored(struct pending_ack *ack, bool stored)
{
    struct failure *f = CONTAINER_OF(ack, struct failure, stored);
    struct worker  *w = f->worker;

    if (!stored || !stream_worker_of(w)) {
        redeliver(&f->pause, w);
        return;
    }
    metric_inc(METRIC_MQ_DEAD_LETTERS);
    log_limited(LOG_WARN, NULL, "queue_message_dead queue=\"%s\" topic=\"%.*s\" max_redeliveries=%llu",
                f->queue->name.p, VIEW_ARG(message_topic(f->message)), (unsigned long long)f->queue->max_redeliveries);
    if (!log_group_done(w, f->group, f->message)) /* the dispatcher has ended with its last member */
        group_progress_add(w, f->shard, f->at.fid, f->at.n, false);
    group_progress_commit(w);
    end_failure(f);
}

static void on_counted(struct durable_request *r, struct worker *w);

static void count_failure(struct stream_timer *t, struct worker *w)
{
    struct failure *f = CONTAINER_OF(t, struct failure, pause);

    if (!stream_worker_of(w)) {
        end_failure(f);
        return;
    }
    durable_request_init(&f->request, f->shard, on_counted);
    qfail_put(durable_command(&f->request), &f->at);
    durable_propose(w, &f->request);
}

/* A dispatcher takes jobs back from a node whose last consumer has left, so a job can fail again while that node moves it. The first
 * failure above the limit moves the job. A later one does so only if the job stays: that node has died, or the limit was lowered. */
static bool may_be_moving(const struct failure *f, uint64_t failures)
{
    return failures - 1 > f->queue->max_redeliveries && f->move_checks < MOVE_CHECKS_MAX;
}

static void on_counted(struct durable_request *r, struct worker *w)
{
    struct failure *f = CONTAINER_OF(r, struct failure, request);
    bool            is_counted = durable_applied(r) && stream_worker_of(w);
    uint64_t        failures = r->answer.value;

    if (r->proposal.status == ST_IN_DOUBT && stream_worker_of(w)) {
        durable_propose(w, r);
        return;
    }
    durable_request_fini(r);
    if (is_counted && failures == 0) { /* a limit, a newer value or another consumer has taken it */
        log_group_settled(w, f->group, f->message);
        end_failure(f);
    } else if (is_counted && f->queue && may_be_moving(f, failures)) {
        f->move_checks++;
        stream_timer_start(&f->pause, w, MOVE_CHECK_MS, count_failure);
    } else if (is_counted && f->queue && failures > f->queue->max_redeliveries) {
        struct buffer text = { 0 };

        collection_dead_text(&text, f->queue->text);
        f->stored.told = on_dead_letter_stored;
        collection_move(w, buffer_view(&text), f->message, &f->stored);
        buffer_fini(&text);
    } else if (is_counted && f->queue && f->is_rejected) {
        count_pause(f, 1);
        stream_timer_start(&f->pause, w, pause_ms(f, failures), end_pause);
    } else {
        redeliver(&f->pause, w);
    }
}

void queue_delivery_failed(struct worker *w, struct shared_group *g, struct message *m, bool is_rejected)
{
    struct failure     *f = NULL;
    struct group_entry *e;

    if (w->stopping || !stream_worker_of(w)) { /* that is not the message's fault */
        (void)log_group_back(w, g, m, RETURN_UNSENT);
        return;
    }
    (void)pthread_mutex_lock(&g->lock);
    e = log_group_entry(g, m);
    if (e && e->member && e->state != ENTRY_ASSIGNING) {
        struct collection *queue = queue_of(w, g);

        e->state = ENTRY_ASSIGNING; /* it stays the member's until the log has answered */
        f = mem_zalloc(sizeof(*f));
        f->queue = queue ? collection_ref(queue) : NULL;
        f->at = (struct qfail){ e->fid, e->n, random_u64() };
        f->shard = e->shard;
        f->member = e->member;
    }
    (void)pthread_mutex_unlock(&g->lock);
    if (!f)
        return;
    metric_inc(METRIC_MQ_REJECTED);
    f->worker = w;
    f->group = shared_group_ref(g);
    f->message = message_ref(m);
    f->is_rejected = is_rejected;
    count_failure(&f->pause, w);
}
