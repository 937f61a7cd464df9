/* progress_steps.c - see progress_steps.h. */
#include "broker/core/durable/session/progress_steps.h"

#include <event2/event.h>
#include <stdlib.h>

#include "broker/core/durable/durable_parts.h"
#include "broker/core/worker.h"
#include "broker/lib/base/mem.h"

enum { STEP_SESSIONS_MIN = 256, STEP_MS = 30, STEPS_MAX = 25 };

struct progress_steps {
    struct worker *worker;
    struct event  *timer;
    struct list    due;
    size_t         step_sessions;
    size_t         added; /* since the last tick; some may have left */
    uint16_t       shards;
    struct list    changed[]; /* [shards] */
};

static void commit_step(struct progress_steps *p)
{
    durable_commit_progress(p->worker, &p->due, p->step_sessions);
    if (!list_empty(&p->due))
        (void)evtimer_add(p->timer, &((struct timeval){ .tv_usec = (suseconds_t)STEP_MS * 1000 }));
}

static void on_step(UNUSED evutil_socket_t fd, UNUSED short events, void *arg)
{
    struct progress_steps *p = arg;

    worker_awake(p->worker);
    commit_step(p);
}

struct progress_steps *progress_steps_new(struct worker *w, uint16_t shards)
{
    struct progress_steps *p = mem_zalloc(sizeof(*p) + shards * sizeof(p->changed[0]));

    p->worker = w;
    p->shards = shards;
    p->timer = evtimer_new(w->base, on_step, p);
    if (!p->timer)
        abort(); /* out of memory */
    list_init(&p->due);
    for (uint16_t i = 0; i < shards; i++)
        list_init(&p->changed[i]);
    return p;
}

void progress_steps_free(struct progress_steps *p)
{
    event_free(p->timer);
    free(p);
}

void progress_steps_add(struct progress_steps *p, struct durable_session *ds)
{
    assert(ds->shard < p->shards && !node_linked(&ds->dirty));
    list_push_back(&p->changed[ds->shard], &ds->dirty);
    p->added++;
}

static void make_all_due(struct progress_steps *p)
{
    for (uint16_t i = 0; i < p->shards; i++)
        list_splice_back(&p->due, &p->changed[i]);
    p->step_sessions = max_size(STEP_SESSIONS_MIN, p->added / STEPS_MAX + 1);
    p->added = 0;
}

void progress_steps_tick(struct progress_steps *p)
{
    if (!list_empty(&p->due)) /* the worker was too busy for its steps */
        durable_commit_progress(p->worker, &p->due, SIZE_MAX);
    make_all_due(p);
    commit_step(p);
}

void progress_steps_flush(struct progress_steps *p)
{
    make_all_due(p);
    durable_commit_progress(p->worker, &p->due, SIZE_MAX);
}
