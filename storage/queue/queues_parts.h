#pragma once
/*
 * queues_parts.h - the rows of the queues, for the queues*.c; nobody else includes it.
 *
 *   TABLE_Q  name: head, next, ...     queues.c writes it and has it back after a start
 *   TABLE_O  n: a run of records       n is the first one's number; and parts of a record that is not whole yet
 *   TABLE_J  n: a record that failed   with the reason
 *   TABLE_H  producer: highest number  queues_producers.c
 *            publisher: latest series  queues_marks.c
 *            source: its progress      queue_sources.c
 */
#include <pthread.h>

#include "broker/lib/base/little_endian.h"
#include "storage/queue/known_gaps.h"
#include "storage/queue/queues.h"
#include "storage/state/rows.h"
#include "storage/state/rows_checkpoint.h"
#include "storage/state/state_keys.h"

/* The first byte of a command. */
enum { QUEUE_APPEND = 1, QUEUE_DONE, QUEUE_RETRY, QUEUE_PURGE, QUEUE_FORGET, QUEUE_PART, QUEUE_PARTED, QUEUE_ASIDE };
constexpr uint64_t QUEUE_PURGE_OLDEST = UINT64_MAX;    /* in place of a dead letter's number; bytes8 follow */
enum { QUEUE_DAMAGE = 31 };     /* now6, and no name of a queue */
enum { QUEUE_NUMBERED = 9 };    /* producer8 len4 numbers, then another command */
enum { QUEUE_MARKED = 10 };     /* len4 marks, then another command */
enum { QUEUE_SOURCE = 11 };     /* a source, then another command */
enum { QUEUE_LOSSES = 12 };     /* len4 losses, then another command */
enum { QUEUE_PLAN = 32, QUEUE_CHECKPOINT, QUEUE_REMOVE, QUEUE_MARKERS, QUEUE_APPEND_COMPRESSED };

enum { QUEUE_LAYOUT_COMPRESSED = 2 };    /* the first byte of such a run's row, in place of STATE_LAYOUT */
enum { QUEUE_RUN_HEAD = 10 };            /* time6 count4 */

/* Parts lie in the same table, behind all runs: 1 bit, upload 47, part 16. */
#define QUEUE_PARTS 0x8000000000000000u

static inline uint64_t queue_part_number(uint64_t upload, uint64_t part)
{
    return QUEUE_PARTS | upload << 16 | part;
}

struct queues {
    struct state_machine   machine;     /* in a shard, only its group is used */
    struct state_store    *store;       /* NULL in a shard, which owns the rows */
    struct mailbox        *reply;
    struct rows           *rows;
    struct rows_checkpoint checkpoint;
    uint64_t               time_ms;     /* of the last entry */
    pthread_mutex_t        lock;
    struct table           by_id;       /* GUARDED_BY(lock); what is in it stays */
};

static inline struct queues *queues_of(const struct state_machine *sm)
{
    return CONTAINER_OF(sm, struct queues, machine);
}

static inline struct state_key queue_row_key(const struct queues *all, enum state_table table, const struct queue *q,
                                             uint64_t n)
{
    return key_queued(table, all->machine.group, q->id, n);
}

static inline struct state_key queue_prefix(const struct queues *all, enum state_table table, const struct queue *q)
{
    return key_table_u64(table, all->machine.group, q->id);
}

/* Counters are written by the state thread alone, and read by any. */
static inline void queue_count(atomic_ullong *what, unsigned long long n)
{
    atomic_store_explicit(what, n, memory_order_relaxed);
}

static inline unsigned long long queue_counted(const atomic_ullong *what)
{
    return atomic_load_explicit(what, memory_order_relaxed);
}

/* How many numbers between head and next have no record. */
static inline uint64_t queue_gaps(const struct queue *q)
{
    return q->_next - q->_head - queue_counted(&q->waiting);
}

/* A run of the rows: when, how many, how many bytes. */
struct queue_run {
    uint64_t    n;
    uint64_t    time_ms;
    uint32_t    count;
    bool        is_compressed;
    struct view stored;    /* time6 count4 { len4 record } [source], or as in queue_compression.h */
};

/* How many of the run's records are still queued and below `upto`. */
static inline uint64_t queue_run_count_below(const struct queue *q, const struct queue_run *run, uint64_t upto)
{
    uint64_t first = max_u64(run->n, q->_head);

    return max_u64(min_u64(run->n + run->count, upto), first) - first;
}

/* From the run that begins with n on. */
struct rows_iter *queue_runs(struct queues *all, const struct queue *q, uint64_t n);
bool              queue_next_run(struct rows_iter *it, struct queue_run *out);

/* A row of TABLE_J. */
struct queue_failure queue_failure_of(struct view value);
void                 queue_put_failure_row(struct buffer *row, const struct queue_failure *f);

/* Takes a dead letter into failed_size, which is the mean of `count` others. */
void queue_note_failure_size(struct queue *q, const struct queue_failure *f, uint64_t count);

/* Its row of TABLE_Q. */
void queue_save(struct queues *all, const struct queue *q);
/* Writes what every command begins with. */
void queue_begin_command(struct buffer *out, unsigned kind, const struct queue *q);

/* Deletes the runs whose records are all below `upto`. */
void queue_drop_below(struct queues *all, struct queue *q, uint64_t upto);

/* ---- queue_compression.c ---- */

/* Appends the plain bytes. False: damaged, and nothing is appended. */
MUST_USE bool queue_decompress(struct buffer *out, struct view compressed);
/* Appends the run as time6 count4 { len4 record } [source], which takes queue_run_size() bytes. */
void   queue_run_put_plain(struct buffer *out, const struct queue_run *run);
size_t queue_run_size(const struct queue_run *run);

/* ---- queue_checkpoint.c ---- */

/* Sets has_owner from the row. */
void        queue_load_checkpoint(struct queue *q);
void        queue_forget_checkpoint(struct queue *q);
enum status queue_apply_checkpoint(struct queue *q, struct cursor *c);

/* ---- queue_sources.c ---- */

enum { QUEUE_SOURCE_LEN = 15, QUEUE_LOSS_LEN = 25 };

/* False: a row is damaged. */
MUST_USE bool queue_load_sources(struct queue *q);
void          queue_apply_markers(struct queue *q, struct cursor *c);
void          queue_apply_losses(struct queue *q, struct view losses);
/* After the head has moved. */
void queue_pass_markers(struct queue *q);
/* What follows its records; empty if they have no source. */
struct view queue_run_source(const struct queue_run *run);
/* A record of the run is about to leave without the target's acceptance. This changes rows, which run->stored may point into. */
void queue_lose_record(struct queue *q, const struct queue_run *run, enum loss_reason reason);
/* Dead letters were queued again; or were deleted, perhaps with all records. */
void queue_note_retry(struct queue *q);
void queue_note_discard(struct queue *q, bool with_records);

/* ---- queues_plan.c ---- */

void        queue_read_plan(struct queues *all, const struct queue *q, struct queue_plan *out);
/* Sets has_open_plan from the row. */
void        queue_load_plan(struct queues *all, struct queue *q);
enum status queue_apply_plan(struct queues *all, struct queue *q, struct cursor *c);

/* ---- queues_producers.c ---- */

/* What stands before a command. */
struct queue_numbers {
    struct view marks, source, losses;
    uint64_t    producer;
    struct view numbers;
    uint32_t    count;       /* 0: the command is not numbered */
    uint32_t    repeated;    /* so many at the front were applied before */
    bool        is_known;    /* the producer has a row */
};

static inline uint64_t queue_number(const struct queue_numbers *n, uint32_t i)
{
    return le_get((const uint8_t *)n->numbers.p + (size_t)8 * i, 8);
}

/* False: malformed, or not ascending. */
MUST_USE bool queue_read_numbers(struct cursor *c, struct queue_numbers *out);
/* Sets `repeated` and `is_known`. */
void queue_find_repeats(struct queues *all, const struct queue *q, struct queue_numbers *n);
void queue_save_numbers(struct queues *all, const struct queue *q, const struct queue_numbers *n);

/* ---- queues_marks.c ---- */

enum { QUEUE_MARK_LEN = 26 };    /* position4 publisher8 series8 index4 recent2 */

/* Whether the record at this position of the command was taken before. If not, it counts as taken from now on. Positions ascend
 * from call to call, and `marks` moves on. */
bool queue_mark_is_repeat(struct queues *all, const struct queue *q, struct cursor *marks, uint32_t position);
void queue_forget_marks(struct queues *all, const struct queue *q);
