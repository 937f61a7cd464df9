#pragma once
/*
 * sender_parts.h - shared by sender.c (sends a batch), sender_batch.c (chooses it), sender_window.c (reads and commits),
 * sender_postpone.c (waits for a part of the server), sender_slow.c (waits for a slow answer), sender_parking.c (reads past
 * waiting records), sender_order.c (keeps the order after a refusal) and sender_queue.c (chooses the queue). Nobody else includes it.
 */
#include "bridge/delivery/conduit.h"
#include "bridge/delivery/error_policy.h"
#include "bridge/delivery/key_map.h"
#include "bridge/queue/markers.h"
#include "bridge/queue/sink.h"
#include "broker/lib/client/server_watch.h"
#include "cluster/raft/proposal.h"

enum {
    FALLBACKS_MAX = 8,
    WINDOW_BYTES = 16 * 1024 * 1024,    /* limits of a window in which records wait */
    WINDOW_RECORDS = 50000,
};

/* A record that waits for a part of the server. The first record of a part decides when all of them are offered again. */
struct postponement {
    uint64_t part;      /* 0: it is not postponed */
    uint64_t due_ms;    /* monotonic */
    void    *flight;    /* delivery_item.flight */
    uint32_t count;
};

/* From the first postponed record until the last one has left the queue. */
struct partial_failure {
    uint64_t end_n;              /* behind the last postponed record; 0: there is none */
    uint64_t silent_since_ms;    /* monotonic: nothing was accepted since; 0: something just was */
    bool     others_pass;        /* a later record was accepted while the first one waited */
};

struct pending {
    uint64_t              n;
    uint64_t              run_n;       /* queue_cursor.run_n */
    uint64_t              time_ms;     /* when it was queued, UTC */
    struct queue_record   record;      /* in the window's runs */
    uint64_t              first_ms;    /* of its attempts, UTC */
    uint32_t              attempts;
    uint64_t              key_hash;
    struct suspicion      suspicion;
    struct postponement   postponed;
    uint64_t              suspected_ms;       /* monotonic: its first DELIVERY_SUSPECTED; 0: there was none */
    bool                  ends_connection;    /* it did so alone, and so it goes alone again */
    bool                  throttles_key;      /* the server has refused it for the time being: sender_order.c */
    bool                  is_unconfirmed;     /* it is DONE, but stays in the queue until sender_confirm() */
    enum delivery_outcome outcome;     /* DONE and REFUSED are for good */
    enum loss_reason      loss;        /* sender_settle() */
    char                 *why;         /* REFUSED */
};

/* Waiting records that are left on disk; see sender_parking.c. */
struct parking {
    struct key_map  first;         /* of each key or part, its first parked record */
    uint64_t        from_n;        /* nothing below is parked; 0: nothing at all */
    bool            has_parts;     /* some are parked by a part that only the link can tell */
    uint64_t        review_ms;     /* monotonic: when the window is next reviewed */
    uint64_t        reviewed_n;    /* sender.next at the last review */
    /* since the last rewind */
    uint64_t        resume_n;      /* sender.next before it */
    uint64_t        rewound_ms, next_rewind_ms;    /* monotonic */
    struct pending *saved;         /* the window before it, without the records' bytes */
    size_t          saved_at, saved_count;         /* those in between have not been read again yet */
};

/* On the state thread: what is too much, or too old. */
struct look {
    struct letter letter;
    bool          under_way;
    uint64_t      next_ms;             /* monotonic */
    uint64_t      since_ms;            /* UTC; 0: no limit */
    uint64_t      records, bytes;
    uint64_t      head;                /* the answer: records below are done with */
    uint64_t      expired, excess;     /* ... and those below these are to go */
    uint64_t      expired_count, excess_count;    /* of the queued records below them */
};

/* Runs of an earlier read that the window still points into. */
struct held_runs {
    struct buffer runs;
    uint64_t      last_n;
};

/* While the action is stalled, records are sent one by one in queue order, also past a rejected one of their key, until the
 * server accepts one. */
struct probe {
    size_t   length;       /* records in a pass; doubles */
    size_t   left;         /* of this pass; 0: none is under way */
    uint64_t next_n;
    uint64_t began_ms, not_before_ms;    /* monotonic */
};

struct sender {
    struct conduit     *link;
    struct sink        *sink;
    struct queue       *queue;         /* the sink's local or replicated one; NULL: neither is to be sent from here now */
    const char         *queue_node;    /* for the identity of its records */
    uint64_t            term;          /* in which this node last took over the replicated queue */
    uint64_t            turn_began_ms; /* monotonic: since when it reads this queue */
    struct queue       *fallbacks[FALLBACKS_MAX];    /* their local queues */
    size_t              fallback_count;
    struct fallback    *fallback;      /* what publishes instead; may be NULL */
    /* the window: what was read last */
    struct queue_read   read;
    bool                reading;       /* the state thread has it */
    bool                has_read;      /* ... and has answered */
    bool                lingered;
    atomic_bool         has_markers;   /* the queue records its sources' progress; set by the state thread */
    bool                has_unconfirmed; /* some record is_unconfirmed */
    uint64_t            next;          /* to read from */
    struct pending     *items;
    size_t              count, room;
    size_t              at;            /* those before are known to the disk, or on their way there */
    struct held_runs   *held;          /* oldest first */
    size_t              held_count, held_bytes;
    /* to the disk */
    struct proposal     proposal;
    struct buffer       commands;
    bool                committing;
    bool                refused;       /* ... but found no leader */
    uint64_t            deferred_until_ms; /* monotonic: it waits for the next append (piggyback.h); 0: it does not */
    unsigned            retries;       /* of this commit */
    bool                abandoned;     /* it was given up: nothing more is committed until the queue is read again */
    uint64_t            done;          /* records below are done with */
    struct buffer       losses;        /* queue_add_loss(), for the next commit */
    struct look         look;
    struct letter       wake;
    bool                waking;        /* the state thread has that letter */
    /* rejected records */
    struct error_policy policy;
    struct probe        probe;
    struct partial_failure partial;
    uint64_t            recovered_ms;  /* monotonic: a record that had been suspected for long was accepted */
    struct parking      parking;
    struct key_map      waiting;       /* keys and parts that are left out of the batch */
    struct key_map      due_parts;     /* parts whose first record is in the batch */
    struct key_map      throttled_keys;
    uint64_t            throttled_until_ms; /* monotonic, for the last of them */
    bool                stalled;
    bool                others_first;  /* the last batch settled nothing: the next one leaves out rejected records */
    bool                fell_back;     /* a record went to the fallback without evidence, and none was accepted since */
    uint64_t            due_ms;        /* monotonic: the earliest retry that was not due for the last batch */
    /* one batch */
    struct eval         eval;
    char                eval_error[200];
    struct batch        delivery;
    struct server_watch watch;
    struct pending    **sent;          /* of the delivery's items */
    size_t              most;          /* records in the next; fewer after the connection was lost with some on their way */
    bool                broke;         /* it was, with the last delivery */
};

static inline bool is_settled(const struct pending *p)
{
    return p->outcome == DELIVERY_DONE || p->outcome == DELIVERY_REFUSED;
}

static inline bool is_stopping(const struct sender *s)
{
    return atomic_load(&s->link->stopping);
}

/* ---- sender_batch.c ---- */

/* Fills s->delivery and s->sent. False: nothing may be sent before s->due_ms, or before more is read. */
MUST_USE bool sender_choose_batch(struct sender *s);
/* As record_get(). */
MUST_USE bool sender_read_record(struct eval *e, const struct queue_record *record, struct view *key,
                                 struct value *out);
/* Forgets what the evaluation has made, for the next batch or record. */
void sender_begin_eval(struct sender *s);
void          sender_end_probe(struct sender *s);

/* ---- sender_order.c ---- */

/* As connector_type.send for s->delivery, which it may shorten. */
MUST_USE bool sender_send_in_order(struct sender *s);

/* ---- sender_postpone.c ---- */

void sender_postpone(struct sender *s, struct pending *p, const struct delivery_item *item);
/* After a batch in which every record was postponed. `failed`: the server answered with an error, and was not just slow. */
void sender_wait_for_part(struct sender *s, bool failed, const char *why);
/* Returns what DELIVERY_SUSPECTED means for this record by now: POSTPONED or DOUBTED. A probe does not stop at it. */
enum delivery_outcome sender_weigh_suspicion(const struct sender *s, struct pending *p, bool is_probe);
/* The server has accepted a record that was suspected. */
void sender_note_recovery(struct sender *s, const struct pending *p);
/* Whether the link still sends a postponed record below `end_n`. */
bool sender_has_flights(const struct sender *s, uint64_t end_n);
/* Before records from the front of the window up to `end_n` are given up: closes the link if it still sends one of them. */
void sender_cancel_flights(struct sender *s, uint64_t end_n);
/* Ends all postponements if the link is closed, and the status reason once the postponed records have left. */
void sender_review_postponed(struct sender *s);

/* ---- sender_slow.c ---- */

/* Before the link sends a batch or writes a segment; server_watch_end() follows. */
void sender_begin_watch(struct sender *s, bool is_segment);

/* ---- sender_parking.c ---- */

/* Between two batches: makes room in a window in which records wait, or rewinds to parked records that may go on. */
void sender_review_window(struct sender *s);
/* Settled records leave the queue and the window, also behind a waiting one. False: the cluster cannot do that yet. */
bool sender_remove_settled(struct sender *s);
/* For a record that has just been read: restores its history. False: it stays on disk. */
MUST_USE bool sender_admit_record(struct sender *s, struct pending *p);
/* Whether a record of this key or part is parked below `n`. */
bool sender_is_behind_parked(const struct sender *s, uint64_t hash, uint64_t n);
/* The record's key has an earlier record on disk, so it must not be sent. The answer to its flight may be collected. */
bool sender_follows_parked_key(const struct sender *s, const struct pending *p);
/* After a rewind, until the window has come as far as it was before. */
bool sender_is_rereading(const struct sender *s);
void sender_forget_parking(struct sender *s);

/* ---- sender_segment.c ---- */

/* Plans or writes a segment if one is due, and sets the time of the next step. False: the action sends single records. */
MUST_USE bool sender_send_segment(struct sender *s, uint64_t *until_ms);

/* ---- sender_queue.c ---- */

/* Sets s->queue. False: there is nothing that this node may send. */
MUST_USE bool sender_choose_queue(struct sender *s);
/* s->queue is replicated, and another node has led its shard since the window was read. */
bool sender_is_deposed(const struct sender *s);

/* ---- sender.c ---- */

/* Commits what is settled and drops the window. What was not settled is read again, here or on another node. */
void sender_leave_queue(struct sender *s);

/* Ends the read that is under way, and drops the window. The next read begins at the head of the queue. */
void sender_drop_window(struct sender *s);

/* Makes a dead letter of the record, or gives it to the fallbacks. */
void sender_refuse(struct sender *s, struct pending *p, const char *why);

/* ---- sender_window.c ---- */

/* The only way out of the queue: the target has accepted the record (LOSS_NONE), or it goes for this reason. */
void sender_settle(struct pending *p, enum loss_reason loss);
/* Between two batches: waits until the server has confirmed the records that were only written, or else marks them as lost. */
void sender_confirm(struct sender *s);
/* Extends a window that waits for rejected records, up to a limit. Waits for new records until `until_ms` (monotonic) at
 * most. False: none were added. */
bool sender_read_ahead(struct sender *s, uint64_t until_ms);
bool sender_window_is_full(const struct sender *s);
/* Frees the runs of earlier reads whose records are all below `n`. */
void sender_release_runs(struct sender *s, uint64_t n);
/* False: there is nothing to send yet. While s->reading is set, a letter says when there is. */
MUST_USE bool sender_fill(struct sender *s);
/* What is settled at the window's front leaves the queue. */
void sender_commit(struct sender *s);
/* Proposes that the settled records of the window from `from` on leave the queue. Returns how far one proposal reached. */
size_t sender_propose_removal(struct sender *s, size_t from);
/* Proposes s->commands, which holds one command with its length. The previous commit must have ended. */
void sender_propose(struct sender *s);
void sender_commit_again(struct sender *s);    /* if it found no leader, or no append */
void sender_await_commit(struct sender *s);
/* Of items [from, to). */
void sender_forget_reasons(struct sender *s, size_t from, size_t to);
/* Once a second drops what is too old, or too much. */
void sender_obey_limits(struct sender *s);
