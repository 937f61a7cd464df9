/* sender_segment.c - the sender of an action that writes segments: see segment.h. */
#include <stdlib.h>

#include "bridge/delivery/sender_parts.h"
#include "bridge/queue/replication.h"
#include "bridge/sql/record.h"
#include "broker/core/broker.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/os/store_clock.h"
#include "broker/lib/base/text/unicode.h"
#include "broker/store/node_state.h"
#include "cluster/consensus/cluster.h"
#include "storage/queue/queue_sources.h"

enum {
    READ_BYTES = 1024 * KIB,
    POLL_MS = 200,          /* of the queue's counters; an append does not wake this thread */
    HOUR_MS = 3600 * 1000,
    REJECTED_MAX = 128,     /* in the window before they are committed */
};

struct segment_run {
    struct segment_job  job;
    struct sender      *sender;
    struct queue_read   read;
    bool                reading;
    struct queue_plan   plan;
    struct queue_cursor cursor;
    uint64_t            next_n;       /* of this pass */
    uint64_t            sought_n;     /* the argument of the latest segment_seek() */
    uint64_t            sought_run_n; /* a read from here finds that record; 0: from the head */
    uint64_t            committed;    /* records below have left the queue and are counted */
    uint64_t            rejected;     /* since then */
    uint64_t            judged_run_n; /* the run that is_repair describes; 0: none */
    bool                is_repair;
};

static struct segment_run *run_of(struct segment_job *job)
{
    return CONTAINER_OF(job, struct segment_run, job);
}

/* ---- reading ---- */

static void on_read_done(struct letter *l, void *owner)
{
    (void)owner;
    CONTAINER_OF(l, struct segment_run, read.letter)->reading = false;
}

/* On the state thread. */
static void on_read(struct queue_read *r)
{
    r->letter.open = on_read_done;
    mailbox_post(CONTAINER_OF(r, struct segment_run, read)->sender->link->mailbox, &r->letter);
}

static void read_queue(struct segment_run *run, uint64_t from, size_t max_bytes, struct queue_plan *plan)
{
    struct sender *s = run->sender;

    run->read = (struct queue_read){ .queues = s->queue->owner,
                                     .queue = s->queue,
                                     .from = from,
                                     .max_bytes = max_bytes,
                                     .done = on_read,
                                     .runs = run->read.runs,
                                     .plan = plan };
    run->reading = true;
    queue_read_init(&run->read);
    cluster_post_state(sinks_cluster(), &run->read.letter);
    while (run->reading)
        conduit_wait(s->link, clock_monotonic_ms() + 1000);
    run->cursor = (struct queue_cursor){ .runs = cursor_of(buffer_view(&run->read.runs)) };
}

static void read_plan(struct segment_run *run)
{
    read_queue(run, 0, 0, &run->plan);
    run->job.first = run->committed = run->read.head;
    run->job.end = run->plan.end;
    run->job.plan = buffer_view(&run->plan.text);
}

void segment_rewind(struct segment_job *job)
{
    struct segment_run *run = run_of(job);

    run->next_n = job->first;
    run->read.next = 0;
    run->cursor = (struct queue_cursor){ .runs = cursor_of(VIEW("")) };
}

void segment_seek(struct segment_job *job, uint64_t first)
{
    struct segment_run *run = run_of(job);

    segment_rewind(job);
    run->next_n = max_u64(first, job->first);
    if (run->next_n < run->sought_n)
        run->sought_run_n = 0;
    run->sought_n = run->next_n;
    run->read.next = run->sought_run_n;
}

/* Moves the cursor to record next_n. False: the queue ends before it, or the pass was interrupted. */
static bool advance(struct segment_run *run)
{
    struct sender *s = run->sender;

    while (!run->job.interrupted) {
        if (!queue_next(&run->cursor)) {
            run->job.interrupted = is_stopping(s) || sender_is_deposed(s) || s->abandoned;
            read_queue(run, run->read.next, READ_BYTES, NULL);
            if (buffer_len(&run->read.runs) == 0)
                return false;
        } else if (run->cursor.n == run->next_n) {
            if (run->next_n++ == run->sought_n)
                run->sought_run_n = run->cursor.run_n;
            return true;
        } else if (run->cursor.n > run->next_n) {    /* somebody else has removed records */
            run->job.interrupted = true;
        }
    }
    return false;
}

bool segment_next(struct segment_job *job, struct value *record)
{
    struct segment_run *run = run_of(job);
    struct view         key;

    if (run->next_n >= job->end)
        return false;
    if (!advance(run)) {
        job->interrupted = true;
        return false;
    }
    job->number = run->cursor.n;
    eval_again(job->eval);
    if (!sender_read_record(job->eval, &run->cursor.record, &key, record))
        *record = (struct value){ .type = VALUE_UNDEFINED };
    return true;
}

bool segment_record_is_repair(struct segment_job *job)
{
    struct segment_run *run = run_of(job);

    if (run->judged_run_n != run->cursor.run_n) {
        run->judged_run_n = run->cursor.run_n;
        run->is_repair = queue_cursor_source(&run->cursor).is_repair;
    }
    return run->is_repair;
}

/* The identity of a window's result has another time, which may come from a device. */
uint64_t segment_record_arrival_ms(struct segment_job *job)
{
    enum { QUEUEING_MAX_MS = 60000 };
    const struct queue_cursor *c = &run_of(job)->cursor;
    uint64_t                   time_ms, n;
    bool                       is_near_queueing;

    if (!record_identity(c->record.own, &time_ms, &n))
        return 0;
    is_near_queueing = max_u64(time_ms, c->time_ms) - min_u64(time_ms, c->time_ms) <= QUEUEING_MAX_MS;
    return is_near_queueing || segment_record_is_repair(job) ? time_ms : 0;
}

/* ---- leaving the queue ---- */

/* The window holds only the rejected records, and the last one to be committed. */
static struct pending *add_to_window(struct sender *s, uint64_t n)
{
    if (s->at == s->count)
        s->at = s->count = 0;
    if (s->count == s->room) {
        s->room += REJECTED_MAX;
        s->items = mem_realloc(s->items, s->room * sizeof(*s->items));
    }
    s->items[s->count] = (struct pending){ .n = n, .first_ms = clock_unix_ms(), .attempts = 1 };
    return &s->items[s->count++];
}

static void commit_below(struct segment_run *run, uint64_t end)
{
    struct sender *s = run->sender;

    if (end > run->committed && (s->at == s->count || s->items[s->count - 1].n + 1 < end))
        sender_settle(add_to_window(s, end - 1), LOSS_NONE);
    if (end - run->committed > run->rejected)
        atomic_store_explicit(&s->sink->delivered_ms, clock_monotonic_ms(), memory_order_relaxed);
    sink_count(&s->sink->success, end - run->committed - run->rejected);
    run->committed = end;
    run->rejected = 0;
    sender_commit(s);
    sender_await_commit(s);
}

void segment_reject(struct segment_job *job, const char *why)
{
    struct segment_run *run = run_of(job);
    struct pending     *p = add_to_window(run->sender, run->cursor.n);
    char               *reason = mem_strdup(why);

    unicode_repair(reason);
    p->record = run->cursor.record;
    p->run_n = run->cursor.run_n;
    sender_refuse(run->sender, p, reason);
    p->record.own = VIEW_NONE;
    free(reason);
    if (++run->rejected == REJECTED_MAX)
        commit_below(run, run->next_n);
}

/* ---- cutting ---- */

struct segment_interval segment_interval_of(uint64_t unix_ms, uint64_t interval_ms)
{
    uint64_t hour_ms = unix_ms - unix_ms % HOUR_MS, start_ms = unix_ms - unix_ms % interval_ms;

    if (interval_ms >= HOUR_MS)
        return (struct segment_interval){ start_ms, start_ms + interval_ms };
    return (struct segment_interval){ max_u64(start_ms, hour_ms), min_u64(start_ms + interval_ms, hour_ms + HOUR_MS) };
}

/* A segment is at most half of a limited queue, so that waiting for it never makes the queue overflow. */
static struct segment_limits limits_of(const struct sender *s)
{
    const struct conduit_options *o = conduit_options(s->link);
    struct segment_limits         limits = s->link->segment_limits;

    limits.records = min_u64(limits.records, max_u64(o->max_buffer_records / 2, 1));
    limits.bytes = min_u64(limits.bytes, max_u64(o->max_buffer_bytes / 2, 1));
    return limits;
}

/* Milliseconds until a segment is to be cut. A local queue that delays replication is emptied at once. */
static uint64_t time_to_cut(const struct sender *s)
{
    const struct queue   *q = s->queue;
    struct segment_limits limits = limits_of(s);
    uint64_t              waiting = atomic_load(&q->waiting), oldest_ms = atomic_load(&q->oldest_ms);
    uint64_t              oldest_unix_ms, due_ms;

    if (waiting == 0 || oldest_ms == 0)
        return UINT64_MAX;
    limits.bytes = min_u64(limits.bytes, sink_assured_bytes(s->sink) / 2);
    if (waiting >= limits.records || atomic_load(&q->bytes) >= limits.bytes || atomic_load(&s->sink->full) ||
        (!q->replicated && sink_wants_replication(s->sink)))
        return 0;
    oldest_unix_ms = store_clock_to_unix_ms(oldest_ms);
    due_ms = oldest_ms + (segment_interval_of(oldest_unix_ms, limits.interval_ms).end_ms - oldest_unix_ms);
    return due_ms - min_u64(due_ms, store_clock_ms());
}

/* Takes records from the head up to the first limit. False: there are none. */
static bool cut_segment(struct segment_run *run, struct segment *g)
{
    struct segment_limits limits = limits_of(run->sender);
    uint64_t              bytes = 0;

    *g = (struct segment){ .first = run->job.first, .end = run->job.first, .node = run->sender->queue_node };
    segment_rewind(&run->job);
    while (g->end - g->first < limits.records && bytes < limits.bytes && advance(run)) {
        uint64_t unix_ms = store_clock_to_unix_ms(run->cursor.time_ms);

        if (g->end == g->first) {
            g->interval = segment_interval_of(unix_ms, limits.interval_ms);
            g->first_queued_ms = unix_ms;
        } else if (unix_ms >= g->interval.end_ms || unix_ms < g->interval.start_ms) {
            break;
        }
        g->last_queued_ms = max_u64(g->last_queued_ms, unix_ms);
        bytes += queue_record_size(&run->cursor.record);
        g->end++;
    }
    if (run->cursor.n > run->next_n)    /* sending single records has left a gap, which ends the segment */
        run->job.interrupted = false;
    return g->end > g->first && !run->job.interrupted;
}

/* The queue refuses it if another sender has stored a plan since read_plan(). Either way it is read again before use. */
static void store_plan(struct segment_run *run, uint64_t end, struct buffer text)
{
    struct sender *s = run->sender;
    struct buffer  command = { 0 };

    queue_put_plan(&command, s->queue, &(struct queue_plan){ .serial = run->plan.serial + 1, .end = end, .text = text });
    buffer_clear(&s->commands);
    put_le_view(&s->commands, buffer_view(&command), COMMAND_HEAD);
    sender_propose(s);
    sender_await_commit(s);
    buffer_fini(&command);
}

static void plan_segment(struct segment_run *run)
{
    const struct conduit *l = run->sender->link;
    struct buffer         text = { 0 };
    struct segment        g;

    if (!cut_segment(run, &g))
        return;
    run->job.end = g.end;
    l->type->segments->plan(l->handle, &run->job, &g, buffer_view(&run->plan.text), &text);
    if (!run->job.interrupted)
        store_plan(run, g.end, text);
    buffer_fini(&text);
}

/* Its records stay queued, and go into the next segment. */
static void cancel_plan(struct segment_run *run)
{
    log_warn(NULL, "action_segment_cancelled action=%s reason=\"%s\"", run->sender->sink->id, run->job.error);
    store_plan(run, run->job.first, run->plan.text);
}

/* ---- writing ---- */

static void write_segment(struct segment_run *run)
{
    struct sender      *s = run->sender;
    struct segment_job *job = &run->job;
    bool                stored;

    atomic_store(&s->sink->inflight, (unsigned)(job->end - job->first));
    s->eval.missing = MISSING_AS_NOTHING;
    sender_begin_watch(s, true);
    stored = s->link->type->segments->write(s->link->handle, job);
    server_watch_end();
    atomic_store(&s->sink->inflight, 0);
    if (stored && !job->interrupted) {
        sink_count(&s->sink->aggregated_upload_success, max_u64(job->objects, 1));
        conduit_note_progress(s->link);
        conduit_worked(s->link);
        commit_below(run, job->end);
    } else if (run->rejected > 0) {
        commit_below(run, run->next_n);
    } else if (!job->interrupted && !is_stopping(s)) {
        sink_count(&s->sink->aggregated_upload_failure, 1);
        sink_count(&s->sink->retried, job->end - job->first);
        if (job->plan_is_obsolete)
            cancel_plan(run);
        conduit_failed(s->link, false, job->wait_ms, job->error);
        if (job->wait_ms == 0)
            conduit_note_rejection(s->link, false);
    }
}

bool sender_send_segment(struct sender *s, uint64_t *until_ms)
{
    struct segment_run run = { .job.eval = &s->eval, .sender = s };
    uint64_t           wait_ms;

    /* An action that was changed to single records still finishes the segment that it had planned. */
    if (!s->link->type->segments || (!s->link->writes_segments && !atomic_load(&s->queue->has_open_plan)))
        return false;
    sender_await_commit(s);
    wait_ms = atomic_load(&s->queue->has_open_plan) ? 0 : time_to_cut(s);
    *until_ms = wait_ms > 0 ? clock_monotonic_ms() + min_u64(wait_ms, POLL_MS) : 0;
    if (wait_ms > 0) {
        conduit_check(s->link);
        return true;
    }
    read_plan(&run);
    if (run.job.first < run.job.end)
        write_segment(&run);
    else if (s->link->writes_segments)
        plan_segment(&run);
    buffer_fini(&run.read.runs);
    buffer_fini(&run.plan.text);
    return true;
}
