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
 * A set of queues is rows in the store that change through the log. Local queues are a Raft group of this node alone
 * (queues_open). Replicated queues are part of a shard, and share its log, checkpoints and snapshots (queues_in_shard).
 *
 * Ownership  queues_open() returns it, queues_close() frees it after the group has stopped. A struct queue lives as long.
 * Threads    queues_get, queues_each, queues_count, counters: any. Commands are written by any. The rest: the state thread.
 */
#include "broker/lib/base/buffer.h"
#include "broker/lib/base/cursor.h"
#include "broker/lib/base/mailbox.h"
#include "broker/lib/base/table.h"
#include "storage/queue/queue_record.h"
#include "storage/state/state_machine.h"

struct queue_read;
struct queues;
struct rows;
struct state_store;

enum { QUEUE_IN_SHARD = 62 };    /* the first byte of every command for a replicated queue */

/* Dead letters of a replicated queue are numbered from here, so that an ID tells them from those of a local queue. */
#define QUEUE_FIRST_REPLICATED_FAILURE UINT64_C(1000000000001)

/* The input of a rule with state is a queue whose name begins with this. It is no action's, and stays on its node or shard. */
#define QUEUE_OF_RULE "$rule:"

static inline bool queue_is_of_rule(struct view name)
{
    return view_starts_with(name, VIEW(QUEUE_OF_RULE));
}

/* The inputs for which a rule has failed are the dead letters of a local queue whose name begins with this. */
#define QUEUE_OF_FAILED_INPUTS "rule:"

static inline bool queue_is_of_failed_inputs(struct view name)
{
    return view_starts_with(name, VIEW(QUEUE_OF_FAILED_INPUTS));
}

struct queue {
    const char       *name;
    uint64_t          id;           /* made of the name: the same for good */
    struct queues    *owner;        /* NULL: it only addresses commands, see queue_init_address() */
    uint16_t          group;        /* to propose its commands to */
    bool              replicated;
    atomic_ullong     waiting;      /* records */
    atomic_ullong     bytes;        /* of the runs they are in */
    atomic_ullong     oldest_ms;    /* when the oldest came, UTC; 0: none waits */
    atomic_ullong     failed;       /* records that lie aside */
    atomic_ullong     failed_size;  /* their mean size in bytes; after a start, that of a sample */
    atomic_ullong     failed_bytes; /* their exact size; only a queue of failed inputs keeps it over a restart */
    atomic_bool       has_open_plan;    /* records of the planned segment are still queued */
    atomic_bool       has_owner;        /* it has a row of queue_checkpoint.h */
    /* the state thread's */
    uint64_t          _head;
    uint64_t          _next;
    uint64_t          _first;       /* of the run with head in it */
    uint64_t          _next_failed;
    uint64_t          _first_failed; /* none is below it */
    uint64_t          _plan_end;
    struct queue_read *_reader;     /* waits for an append */
    struct queue_sources *_sources; /* queue_sources.h; NULL: it has had no marker */
    struct table_item _item;
};

/* NULL with the reason logged: damaged. `state_thread` is told when a checkpoint is done; NULL: a stepwise store. */
MUST_USE struct queues *queues_open(struct state_store *store, uint16_t group, struct mailbox *state_thread);
void                    queues_close(struct queues *all);    /* NULL does nothing */
struct state_machine   *queues_machine(struct queues *all);

/* The queues in a shard's rows, which outlive them. They are empty until queues_load(). */
MUST_USE struct queues *queues_in_shard(struct rows *rows);
/* Reads all queues from the rows, also after a snapshot has replaced those. False: damaged; logged. */
MUST_USE bool queues_load(struct queues *all);
/* All queues are empty, and read no rows until the next queues_load(). */
void queues_unload(struct queues *all);
/* A command that does not decode changes nothing. */
void queues_apply(struct queues *all, const struct apply_context *at, struct view command, struct answer *out);
/* Makes `q` the address of a replicated queue, for commands from a node that may have no replica. `name` is borrowed. */
void queue_init_address(struct queue *q, const char *name, uint16_t shards);

/* Made when there is none of that name, which costs nothing until something is appended. */
struct queue *queues_get(struct queues *all, struct view name);
/* A lock is held meanwhile: fn waits for nothing. */
void queues_each(struct queues *all, void (*fn)(void *arg, struct queue *q), void *arg);
/* The records and dead letters that a node hands over before it leaves. A flood of failed inputs does not count. */
uint64_t queues_count(struct queues *all);

/* ---- commands; each appends itself to `out`, behind whatever length the proposal wants before it ---- */

/*
 * Makes the command that follows idempotent. `numbers` are 8 bytes each, little-endian, and ascend with everything that the
 * producer proposes. An append has one for each record; any command may have a single one. The queue ignores what has a
 * number at or below the highest that it took from this producer in the last 30 days.
 * The answer's `more` is the queue's size afterwards: records8 bytes8.
 */
void queue_put_numbers(struct buffer *out, const struct queue *q, uint64_t producer, struct view numbers);
/* Says which record of a QoS 2 message one is. A series is what one rule makes of one message for one queue. */
struct queue_mark {
    uint64_t publisher;
    uint64_t series;
    uint32_t index;     /* in the series */
    uint16_t recent;    /* how many of the publisher's latest series the queue is to remember; 0: as many as it can */
};
void queue_add_mark(struct buffer *marks, uint32_t position, const struct queue_mark *mark);
/*
 * Before an append or a large record, and behind its numbers. The queue ignores each marked record that it has taken before.
 * `marks` are by ascending position of their records in the command. From cluster level 12 on.
 */
void queue_put_marks(struct buffer *out, const struct queue *q, struct view marks);
/* `records` are as in queue_record.h. */
void queue_put_append(struct buffer *out, const struct queue *q, unsigned count, struct view records);
/* One that is larger than an entry of the log: its parts, in order, then the record. `upload` is QUEUE_UPLOAD of a time and
 * comes once; parts that no record followed for an hour are dropped. The record's answer is ST_NOT_FOUND if a part is missing. */
#define QUEUE_UPLOAD(unix_ms, who) (((uint64_t)(unix_ms) << 6 | ((who) & 63u)) & ((1ull << 47) - 1))
/* The same for a replicated queue, where several nodes upload. The parts expire with the producer. */
#define QUEUE_UPLOAD_OF(producer, serial) ((uint64_t)(producer) >> 34 << 16 | (uint16_t)(serial))
void queue_put_part(struct buffer *out, const struct queue *q, uint64_t upload, uint16_t part, struct view bytes);
void queue_put_parted(struct buffer *out, const struct queue *q, uint64_t upload, uint16_t parts);
/* The same for parts that together are the `records` of an append. From feature level 17 on. */
void queue_put_parted_run(struct buffer *out, const struct queue *q, uint64_t upload, uint16_t parts, unsigned count);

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

/*
 * Removes records from anywhere in the queue, which leaves gaps in its numbers. From cluster level 12 on. `places` ascend. Each
 * failure that is added to the command follows the place of its record.
 */
void queue_put_remove(struct buffer *out, const struct queue *q, struct view places);
/* `run_n` is queue_cursor.run_n at any time when the record was read. */
void queue_add_place(struct buffer *out, uint64_t run_n, uint64_t n);

/* Failed ones: n, or 0 for the oldest 100, go to the end of the queue; or n, or 0 for all, are dropped. The answer's
 * value is how many were. */
void queue_put_retry(struct buffer *out, const struct queue *q, uint64_t n);
void queue_put_purge(struct buffer *out, const struct queue *q, uint64_t n);
/* Drops the oldest failed ones until `bytes` are free, and answers how many. Only for a local queue: 0.8.0 drops none. */
void queue_put_purge_oldest(struct buffer *out, const struct queue *q, uint64_t bytes);
/* One that failed in a queue of the same name on another node: it lies aside here. */
void queue_put_aside(struct buffer *out, const struct queue *q, const struct queue_failure *f);
/* Deletes its records and dead letters. The answer's value is how many there were. */
void queue_put_forget(struct buffer *out, const struct queue *q);

/* What a sender is going to make of the records below `end`. The text is opaque. A queue keeps its latest plan. */
struct queue_plan {
    uint64_t      serial;    /* counts the queue's plans from 1; 0: there is none */
    uint64_t      end;
    struct buffer text;
};
/* Answers ST_EXISTS and changes nothing unless `serial` follows the stored one, so two senders cannot both plan. */
void queue_put_plan(struct buffer *out, const struct queue *q, const struct queue_plan *plan);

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
    struct queue_plan *plan;     /* the caller's, or NULL: gets the latest plan */
};
void queue_read_init(struct queue_read *r);
/* Answers at once, also while another reader waits; `wait` and `done` are not used. */
void queue_read_now(struct queue_read *r);

/* Its records, one after the other: begin with { .runs = cursor_of(buffer_view(&r->runs)) }. Thread: any. */
struct queue_cursor {
    struct cursor runs;
    uint64_t      n, time_ms;    /* the record, and when it came, UTC */
    uint64_t      run_n;         /* the first record of its run */
    struct queue_record record;
    struct run_reader _run;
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

/* How many queued records have a number below `upto`. */
uint64_t queue_count_below(struct queues *all, struct queue *q, uint64_t upto);

/* Those that failed, from number `from` on; until fn answers false. */
void queue_each_failure(struct queues *all, struct queue *q, uint64_t from,
                        bool (*fn)(void *arg, uint64_t n, const struct queue_failure *f), void *arg);
