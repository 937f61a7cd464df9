/* lookahead.c - see lookahead.h. */
#include "bridge/queue/lookahead.h"

#include <semaphore.h>

#include "bridge/queue/replication.h"
#include "cluster/consensus/cluster.h"

struct awaited_read {
    struct letter     letter;
    struct queue_read read; /* with max_bytes 0, it only finds the end */
    sem_t             done;
};

static void read_on_state_thread(struct letter *l, UNUSED void *owner)
{
    struct awaited_read *r = CONTAINER_OF(l, struct awaited_read, letter);

    if (r->read.max_bytes > 0)
        queue_read_now(&r->read);
    else
        r->read.next = r->read.queue->_next;
    (void)sem_post(&r->done);
}

/* Returns the runs, which the caller frees. There are none if another node sends the queue by now. */
static struct buffer read_runs(struct lookahead *l, size_t max_bytes)
{
    struct queue       *q = l->_is_replicated ? sink_led_queue(l->_sink) : l->_sink->queue;
    struct awaited_read r = { .letter.open = read_on_state_thread };

    if (!q)
        return (struct buffer){ 0 };
    r.read = (struct queue_read){ .queues = q->owner, .queue = q, .from = l->_from, .max_bytes = max_bytes };
    (void)sem_init(&r.done, 0, 0);
    cluster_post_state(sinks_cluster(), &r.letter);
    while (sem_wait(&r.done) != 0) {}
    (void)sem_destroy(&r.done);
    l->_from = r.read.next;
    return r.read.runs;
}

void lookahead_begin(struct lookahead *l, struct sink *s)
{
    struct buffer none;

    *l = (struct lookahead){ ._sink = s, ._is_replicated = atomic_load(&s->replicates) };
    none = read_runs(l, 0);
    buffer_fini(&none);
}

bool lookahead_follows(const struct lookahead *l, const char *node)
{
    return l->_is_replicated == (node && strcmp(node, REPLICATED_QUEUE_NODE) == 0);
}

bool lookahead_take(struct lookahead *l, uint64_t n)
{
    if (n < l->_taken_below)
        return false;
    l->_taken_below = n + 1;
    return true;
}

void lookahead_read(struct lookahead *l, void (*fn)(void *arg, struct view record), void *arg)
{
    struct buffer runs = read_runs(l, MIB), room = { 0 };

    for (struct queue_cursor c = { .runs = cursor_of(buffer_view(&runs)) }; queue_next(&c);) {
        if (lookahead_take(l, c.n))
            fn(arg, queue_record_join(&c.record, &room));
    }
    buffer_fini(&runs);
    buffer_fini(&room);
}
