#pragma once
/*
 * commit_rounds.h - group commit across all workers and shards of a single node.
 *
 * A sync costs far more CPU than the messages of a small batch. If each channel proposed as soon as it could, a few publishers
 * would split into several small groups that take turns at the disk. So workers offer their batches here instead, and all
 * offers are proposed together, as one round, once every worker has the answers to the round before:
 *
 *      worker 0  ── offer ─────────── offer ──┐
 *      worker 1  ───────── offer ─────────────┤
 *      round n   ══ write, sync, answers ═════╧═ round n + 1 ══
 *
 * A round begins early when the offers fill a write, or when the round before is overdue, so that a shard that stalls does
 * not stop the others. A cluster has no rounds, because its shards have different leaders.
 *
 * Commit delay. Publishers with a full window send again as soon as they are answered, just too late for the next round, and so
 * two groups still alternate. The next round therefore waits until about as many messages are there as were waiting or being
 * written before. It waits for less than the last round took, which is what the latecomers save. After a wait in vain, a growing
 * number of rounds do not wait, so distant or paced publishers are hardly delayed.
 *
 * Ownership  offered requests belong to the rounds, until a call returns them. They are linked by proposal.next.
 * Threads    workers, each with its own index.
 */
#include "broker/lib/base/base.h"

struct commit_rounds;
struct proposal;

enum {
    ROUND_FULL_BYTES = 32 * KIB,
    ROUND_OVERDUE_MS = 10,
    ROUND_DELAY_MIN_NS = 75000,    /* a shorter commit delay saves less than its timer costs */
    ROUND_DELAY_MAX_NS = 2000000,
    ROUND_BACKOFF_MIN = 8,         /* rounds without a delay: the first ones, and after a wait in vain */
    ROUND_BACKOFF_MAX = 512,
};

struct round_offer {
    struct proposal *proposals;       /* may be NULL */
    size_t           bytes;           /* of their messages */
    unsigned         messages;
    bool             is_unanswered;   /* the worker still waits for answers to earlier rounds */
    uint64_t         made_ns;         /* monotonic */
};

struct round_start {
    struct proposal *proposals;    /* the next round, worker by worker, for the caller to propose; or NULL */
    uint64_t         delay_ns;     /* not 0: a commit delay begins, and the caller must offer again after it, if only nothing */
};

struct commit_rounds *commit_rounds_new(unsigned workers);
/* No offer is left. NULL does nothing. */
void commit_rounds_free(struct commit_rounds *r);

/* The worker's offer, or NULL if a round has taken it. */
MUST_USE struct proposal *commit_rounds_withdraw(struct commit_rounds *r, unsigned worker);
/* The worker has no offer here. While its offer is held, the worker must offer again within about ROUND_OVERDUE_MS. */
MUST_USE struct round_start commit_rounds_offer(struct commit_rounds *r, unsigned worker, struct round_offer offer,
                                                uint64_t now_ms);
/* The caller has proposed its round. No other begins before, so rounds reach the log in their order. */
void commit_rounds_proposed(struct commit_rounds *r);
