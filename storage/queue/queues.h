#pragma once
/*
 * queues.h - what somebody outside this node is to get: records in order, one queue for each target.
 *
 *      done with ◄──┤ head                        next ├── append
 *                   [ 41 42 43 | 44 | 45 46 47 48 ]           what was appended together is a run, and a row
 *                        └── queue_read: from any run on
 *
 * A record is any bytes. It stays until somebody says that all up to it is done
 * with, or that it failed: then it lies aside, with the reason, until it is
 * taken up again or dropped.
 *
 * The queues are a group of this node alone, with one voter: rows in the store,
 * changes through the log, so an append is on disk with whatever else that
 * write has.
 *
 * Ownership  queues_open() returns it, queues_close() frees it after the group has stopped. A struct queue lives as long.
 * Threads    queues_get, queues_each, counters: any. Commands are written by any. The rest: the state thread.
 */
#include "broker/lib/base/buffer.h"
#include "broker/lib/base/cursor.h"
#include "broker/lib/base/mailbox.h"
#include "broker/lib/base/table.h"
#include "storage/state/state_machine.h"

struct queue_read;
struct queues;
struct state_store;

struct queue {
    const char       *name;
    uint64_t          id;           /* made of the name: the same for good */
    atomic_ullong     waiting;      /* records */
    atomic_ullong     bytes;        /* of the runs they are in */
    atomic_ullong     oldest_ms;    /* when the oldest came, UTC; 0: none waits */
    atomic_ullong     failed;       /* records that lie aside */
    /* the state thread's */
    uint64_t          _head;
    uint64_t          _next;
    uint64_t          _first;       /* of the run with head in it */
    uint64_t          _next_failed;
    struct queue_read *_reader;     /* waits for an append */
    struct table_item _item;
};

/* NULL with the reason logged: damaged. `state_thread` is told when a checkpoint is done; NULL: a stepwise store. */
MUST_USE struct queues *queues_open(struct state_store *store, uint16_t group, struct mailbox *state_thread);
void                    queues_close(struct queues *all);    /* NULL does nothing */
struct state_machine   *queues_machine(struct queues *all);
uint16_t                queues_group(const struct queues *all);

/* Made when there is none of that name, which costs nothing until something is appended. */
struct queue *queues_get(struct queues *all, struct view name);
/* A lock is held meanwhile: fn waits for nothing. */
void queues_each(struct queues *all, void (*fn)(void *arg, struct queue *q), void *arg);

/* ---- commands; each appends itself to `out`, behind whatever length the proposal wants before it ---- */

/* `records` are count times { len4 bytes }, little-endian. */
void queue_put_append(struct buffer *out, const struct queue *q, unsigned count, struct view records);
/* One that is larger than an entry of the log: its parts, in order, then the record. `upload` is QUEUE_UPLOAD of a time and
 * comes once; parts that no record followed for an hour are dropped. The record's answer is ST_NOT_FOUND if a part is missing. */
#define QUEUE_UPLOAD(unix_ms, who) (((uint64_t)(unix_ms) << 6 | ((who) & 63u)) & ((1ull << 47) - 1))
void queue_put_part(struct buffer *out, const struct queue *q, uint64_t upload, uint16_t part, struct view bytes);
void queue_put_parted(struct buffer *out, const struct queue *q, uint64_t upload, uint16_t parts);

struct queue_failure {
    uint64_t    n;                    /* which; ascending in a command */
    uint64_t    first_ms, last_ms;    /* of its attempts, UTC */
    uint32_t    attempts;
    struct view reason;
    struct view record;               /* when it is read, or put aside; not part of the other commands */
};
/* All below `upto` is done with. Those that are added to the command lie aside, or go to the end of other queues. */
void queue_put_done(struct buffer *out, const struct queue *q, uint64_t upto);
void queue_add_failure(struct buffer *out, const struct queue_failure *f, struct queue *const *to, size_t to_count);

/* Failed ones: n, or 0 for the oldest 100, go to the end of the queue; or n, or 0 for all, are dropped. The answer's
 * value is how many were. */
void queue_put_retry(struct buffer *out, const struct queue *q, uint64_t n);
void queue_put_purge(struct buffer *out, const struct queue *q, uint64_t n);
/* One that failed in a queue of the same name on another node: it lies aside here. */
void queue_put_aside(struct buffer *out, const struct queue *q, const struct queue_failure *f);
/* Nothing is left of it. */
void queue_put_forget(struct buffer *out, const struct queue *q);

/* ---- reading; thread: state ---- */

/*
 * Posted to the state thread, after queue_read_init(). The answer is whole runs, as in the rows:
 *
 *      n8 len4 { time6 count4 { len4 record } ... } ...
 */
struct queue_read {
    struct letter  letter;
    struct queues *queues;
    struct queue  *queue;
    uint64_t       from;         /* first of a run, as a read said; 0: from the oldest on */
    size_t         max_bytes;    /* one run is given, however large */
    bool           wait;         /* until there is one, or queue_wake() */
    void (*done)(struct queue_read *r);    /* on the state thread, where it must not wait */
    /* the answer */
    struct buffer  runs;         /* the caller's; what was in it is gone */
    uint64_t       head;         /* records below are done with */
    uint64_t       next;         /* to go on with */
};
void queue_read_init(struct queue_read *r);

/* Its records, one after the other: begin with { .runs = cursor_of(buffer_view(&r->runs)) }. Thread: any. */
struct queue_cursor {
    struct cursor runs;
    uint64_t      n, time_ms;    /* the record, and when it came, UTC */
    struct view   record;
    struct cursor _run;
    uint32_t      _left;         /* of this run */
};
bool queue_next(struct queue_cursor *c);    /* false: that was all */

/* Whoever waits for an append is answered now, with nothing. */
void queue_wake(struct queue *q);

/* Below which record all would have to go for the rest to be no more than that and no older; queue's head: none. 0 as a
 * limit: there is none. */
struct queue_limits {
    uint64_t records, bytes, since_ms;
};
uint64_t queue_excess(struct queues *all, struct queue *q, const struct queue_limits *limits);

/* Those that failed, from number `from` on; until fn answers false. */
void queue_each_failure(struct queues *all, struct queue *q, uint64_t from,
                        bool (*fn)(void *arg, uint64_t n, const struct queue_failure *f), void *arg);
