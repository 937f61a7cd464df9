/* draining.c - see draining.h. */
#include "broker/core/durable/session/draining.h"

#include <stdlib.h>

#include "broker/core/broker.h"
#include "broker/core/durable/durable_limits.h"
#include "broker/core/durable/durable_parts.h"
#include "broker/core/durable/feed/log_channel.h"
#include "broker/core/durable/interest/durable_audit.h"
#include "broker/core/durable/session/stored_suspension.h"
#include "broker/core/session/session.h"
#include "broker/core/worker.h"
#include "broker/lib/base/mem.h"
#include "broker/store/node_state.h"
#include "cluster/link/links.h"
#include "storage/shard/client/skip_ranges.h"

enum { CLOSED_RANGES_MAX = 1024 }; /* beyond them, the client also gets what was published while it had unsubscribed */

/* It keeps the session pending. An operator may end or replace the subscription meanwhile, so each step looks it up. */
struct drain_job {
    struct durable_request  subc;
    struct durable_session *ds;
    struct cursor_name      name;
    durable_subscribed_fn  *done; /* may be NULL */
    void                   *arg;
    unsigned                waiting;
    unsigned                marked_count; /* of places, if table X counts it as unsubscribed; else 0 */
    struct sub_place        places[]; /* of each cursor; `start` is the last ordinal that the client is owed */
};

struct head_request {
    struct durable_request request;
    struct drain_job      *job;
    struct sub_place      *place;
};

static struct view filter_of(const struct durable_sub *sub)
{
    return (struct view){ sub->filter, sub->filter_len };
}

static bool is_draining(const struct durable_sub *sub)
{
    return sub && sub->sub && subscription_options(sub->sub).is_draining;
}

static struct durable_sub *find_plain(struct session *s, const struct topic_filter *f)
{
    return s->durable && !topic_filter_is_shared(f) ? durable_sub_find(s->durable, f->filter) : NULL;
}

bool draining_is_on(struct session *s, const struct topic_filter *f)
{
    return is_draining(find_plain(s, f));
}

bool draining_applies(struct session *s, const struct topic_filter *f)
{
    const struct durable_sub *sub = find_plain(s, f);
    bool                      may_wait = false;

    if (!sub || !sub->sub || sub->is_stream || sub->is_import ||
        subscription_options(sub->sub).state != SUBSCRIPTION_ACTIVE)
        return false;
    for (const struct durable_cursor *c = sub->cursors; c < sub->cursors + sub->cursor_count; c++)
        may_wait |= (sub->wants & WANTS_QOS12) || c->awaits_head || c->base < c->head;
    return may_wait && !durable_is_subscribing(s->durable, f->filter);
}

/* ---- the end ---- */

static const struct durable_cursor *cursor_in(const struct durable_sub *sub, uint16_t shard)
{
    for (unsigned i = 0; i < sub->cursor_count; i++) {
        if (sub->cursors[i].shard == shard)
            return &sub->cursors[i];
    }
    return NULL;
}

static bool has_drained(const struct durable_sub *sub)
{
    struct view       rest = buffer_view(&sub->skips);
    struct skip_range range;
    bool              is_open = false;

    while (skip_range_next(&rest, &range)) {
        const struct durable_cursor *c = range.last == SKIP_OPEN ? cursor_in(sub, range.t) : NULL;

        if (c && c->base + 1 < range.first)
            return false;
        is_open |= c != NULL;
    }
    return is_open && is_draining(sub);
}

static struct drain_job *job_new(struct durable_sub *sub, unsigned place_count)
{
    struct drain_job *job = mem_zalloc(sizeof(*job) + place_count * sizeof(job->places[0]));

    job->ds = sub->owner;
    job->name = sub->name;
    job->ds->pending++;
    sub->has_drain_job = true;
    return job;
}

static struct durable_sub *subscription_of(const struct drain_job *job)
{
    struct durable_sub *sub = job->ds->session ? durable_sub_named(job->ds, &job->name) : NULL;

    return sub && sub->has_drain_job ? sub : NULL;
}

static void finish_job(struct drain_job *job, bool is_stored)
{
    struct durable_session *ds = job->ds;
    struct durable_sub     *sub = subscription_of(job);

    if (sub)
        sub->has_drain_job = false;
    if (sub && has_drained(sub)) {
        struct topic_filter f = { .kind = FILTER_PLAIN, .filter = { mem_strndup(filter_of(sub)), sub->filter_len } };

        durable_unsubscribe(ds->session, &f, job->done, job->arg);
        (void)!session_unsubscribe(ds->session, &f);
        free((char *)(uintptr_t)f.filter.p);
    } else if (job->done) {
        job->done(job->arg, ds->worker, is_stored && ds->session);
    }
    free(job);
    durable_pending_done(ds);
}

static void on_drained(UNUSED struct worker *w, void *job)
{
    finish_job(job, true);
}

void draining_check(struct durable_sub *sub)
{
    struct worker *w = sub->owner->worker;

    if (!sub->has_drain_job && sub->owner->session && !w->stopping && has_drained(sub))
        worker_call(w, on_drained, job_new(sub, 0));
}

/* ---- the beginning ---- */

static void on_index_left(void *drain_job)
{
    struct drain_job *job = drain_job;

    if (--job->waiting == 0)
        finish_job(job, true);
}

static void on_ranges_stored(struct durable_request *request, struct worker *w)
{
    struct drain_job *job = CONTAINER_OF(request, struct drain_job, subc);
    bool              is_stored = durable_applied(request);

    durable_request_fini(request);
    for (unsigned i = 0; is_stored && i < job->marked_count; i++)
        job->waiting += durable_audit_unsubscribed(w, job->ds->shard, &job->places[i], on_index_left, job);
    if (job->waiting == 0)
        finish_job(job, is_stored);
}

/* The SUBC also gives the rows the tokens of the IADDs, without which the filter would outlive its last reader. */
static void open_ranges(struct drain_job *job)
{
    struct durable_sub *sub = subscription_of(job);

    if (!is_draining(sub) || skip_ranges_are_open(buffer_view(&sub->skips))) {
        finish_job(job, true);
        return;
    }
    for (unsigned i = 0; i < sub->cursor_count; i++) {
        uint64_t first =
            max_u64(job->places[i].start + 1, sub->cursors[i].next); /* some may have been sent meanwhile */

        skip_range_put(&sub->skips, (struct skip_range){ job->places[i].t, first, SKIP_OPEN });
        job->places[i].start = sub->cursors[i].base;
    }
    if (node_state_all_know(job->ds->worker->broker->state, LINK_FEATURE_0_9)) {
        skip_ranges_put_mark(&sub->skips);
        job->marked_count = sub->cursor_count;
    }
    durable_request_init(&job->subc, job->ds->shard, on_ranges_stored);
    durable_put_subscription(&job->subc, sub, job->places);
    durable_propose(job->ds->worker, &job->subc);
}

/* Without an answer, the range begins behind the newest message that the cursor knew of. */
static void on_head(struct durable_request *request, UNUSED struct worker *w)
{
    struct head_request *r = CONTAINER_OF(request, struct head_request, request);
    struct drain_job    *job = r->job;
    struct cursor        more = cursor_of(buffer_view(&request->more));

    if (durable_applied(request) && request->answer.value == r->place->fid) {
        r->place->token = read_le(&more, 8);
        r->place->start = read_le(&more, 8);
    }
    durable_request_fini(request);
    free(r);
    if (--job->waiting == 0)
        open_ranges(job);
}

/* A push may lag behind its PUBACK, so only an entry in the shard's log finds the head. */
static void ask_head(struct drain_job *job, const struct durable_sub *sub, struct sub_place *place)
{
    struct durable_session *ds = job->ds;
    struct head_request    *r = mem_zalloc(sizeof(*r));
    uint16_t                shard;
    struct iadd             iadd = { .kind = KIND_PLAIN,
                                     .wants = sub->wants & WANTS_QOS12,
                                     .wide = !placement_filter(&ds->worker->broker->durable->placement, filter_of(sub), &shard),
                                     .client_shard = ds->shard,
                                     .max_len = durable_max_queue_len(ds->session->zone),
                                     .filter = filter_of(sub) };

    durable_request_init(&r->request, place->t, on_head);
    r->job = job;
    r->place = place;
    iadd_put(durable_command(&r->request), &iadd);
    durable_propose(ds->worker, &r->request);
}

void draining_begin(struct session *s, struct view filter, durable_subscribed_fn *done, void *arg)
{
    struct durable_sub *sub = durable_sub_find(s->durable, filter);
    struct drain_job   *job;

    assert(sub && sub->cursor_count > 0);
    job = job_new(sub, sub->cursor_count);
    job->done = done;
    job->arg = arg;
    job->waiting = sub->cursor_count;
    subscription_set_draining(sub->sub);
    sub->wants &= (uint8_t)~WANTS_PRESENCE;
    durable_stop_walk_of(sub);
    durable_owe_retained(sub, 0);
    log_channels_release_delayed(s->worker);
    for (unsigned i = 0; i < sub->cursor_count; i++) {
        struct durable_cursor *c = &sub->cursors[i];

        job->places[i] = (struct sub_place){ .t = c->shard, .fid = c->fid, .start = max_u64(c->head, c->base) };
        ask_head(job, sub, &job->places[i]);
        cursor_reschedule(c); /* it may have waited for retained messages */
    }
    durable_pump_cursors(s);
}

/* ---- a new SUBSCRIBE ---- */

void draining_pause(struct durable_sub *sub)
{
    if (!sub || !skip_ranges_are_open(buffer_view(&sub->skips)))
        return;
    sub->is_paused = true;
    durable_follow_subscription_state(sub->owner->session, filter_of(sub));
}

void draining_close_ranges(const struct durable_sub *sub, const struct sub_place *places, unsigned count,
                           struct buffer *out)
{
    struct view       rest = sub ? buffer_view(&sub->skips) : VIEW_NONE;
    struct skip_range range;

    while (skip_range_next(&rest, &range) && buffer_len(out) < CLOSED_RANGES_MAX * SKIP_RANGE_BYTES) {
        const struct durable_cursor *c = cursor_in(sub, range.t);

        if (!c || c->place >= count || places[c->place].fid != c->fid)
            continue;
        if (range.last == SKIP_OPEN)
            range.last = places[c->place].start;
        if (range.first <= range.last && (c->dirty || c->base < range.last)) /* a dirty cursor is ahead of its row */
            skip_range_put(out, range);
    }
}

void draining_resume(struct durable_sub *sub)
{
    struct session *s = sub ? sub->owner->session : NULL;

    if (!s || !sub->is_paused)
        return;
    sub->is_paused = false;
    if (sub->sub && skip_ranges_are_open(buffer_view(&sub->skips)))
        subscription_set_draining(sub->sub);
    durable_follow_subscription_state(s, filter_of(sub));
    if (s->connection)
        durable_pump_cursors(s);
}
