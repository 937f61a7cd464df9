#pragma once
/*
 * durable.h - the node's durable side: what is acknowledged is on disk.
 *
 *   worker                     consensus, storage thread           state thread
 *   log_channel    PUB    ───► one synced write for all   ───────► shards: index per filter,
 *   durable_session ...   ───►                                     sessions, cursors
 *        ▲                                                            │
 *        └────────────── answers, pushes and reads (log_feed) ◄───────┘
 *
 * A durable session (expiry above zero) lives in memory while its client is
 * connected, and its S, U, V and W rows follow it; the messages it is owed lie in
 * the log only. While its client is away it is these rows and nothing else.
 *
 * Ownership  the broker's; NULL where durable_sessions.enable is false in every zone. Store and consensus are
 *            node_state.h's.
 * Threads    start and stop: main. The rest: a worker, for itself.
 */
#include "broker/lib/base/buffer.h"
#include "cluster/raft/proposal.h"
#include "storage/shard/placement.h"

struct audit;
struct broker;
struct backlogs;
struct cluster;
struct collection_upkeep;
struct durable_store;
struct durable_worker;
struct far_asks;
struct feed_reader;
struct arrival_order;
struct commit_rounds;
struct compact_filters;
struct group_desks;
struct interest_far;
struct log_channel;
struct log_feed;
struct membership;
struct queues;
struct offline_drops;
struct pending_qos0;
struct session;
struct shard;
struct shard_moves;
struct trimmed;
struct will_order;
struct worker;

#define DURABLE_PARKED_MAX ((size_t)16 * MIB)    /* bytes a worker may have in channels before publishers are held */

/* Of one client shard. Thread: state, but for the atomics. */
struct shard_counts {
    long long   sessions;
    long long   subscriptions;
    long long   delayed;      /* messages that wait for their time */
    long long   retained;     /* as a replica said last; only with durable.replicas */
    uint64_t    published;    /* shard_published_count() at the last sample, */
    uint64_t    sampled_ms;   /* monotonic; 0: the shard was not here */
    atomic_uint load;         /* messages per second between the last two samples, here or on a replica */
    atomic_bool retained_asked;
    atomic_bool asked;        /* another node, which has not answered yet */
    atomic_bool volume_asked; /* likewise, whether its volume is full; */
    atomic_bool volume_full;  /* and its last answer */
};

struct durable {
    struct broker         *broker;
    struct cluster        *cluster;        /* these two are broker->state's */
    struct durable_store  *disk;
    struct shard         **shards;         /* [placement.shards]; NULL: its rows are on other nodes (durable_has()) */
    struct shard_moves    *moves;          /* shards that come, and what is left of those that went; else NULL */
    struct placement       placement;
    struct commit_rounds  *rounds;         /* of a single node; NULL in a cluster */
    struct arrival_order  *arrivals;       /* likewise */
    struct pending_qos0   *pending_qos0;
    struct log_feed       *feed;
    struct far_asks       *far;            /* questions about shards that other nodes have */
    struct feed_reader    *retained_reader;    /* retained_reader.c's thread; NULL: memory has them all */
    struct durable_start  *start;          /* durable_start.c */
    struct audit          *audit;
    struct collection_upkeep *upkeep; /* of streams and queues */
    struct offline_drops  *offline_drops;
    struct trimmed        *trimmed;        /* messages that limits have just removed */
    uint64_t               site;           /* this node, for good */
    uint32_t               incarnation;    /* of this process */
    struct membership     *membership;     /* the other nodes; NULL: there are none */
    struct group_desks    *desks;          /* of shared groups, with them (group_desk.h); else NULL */
    struct interest_far   *interest;       /* who wants what on their shards, and on ours; else NULL */
    struct compact_filters *compact;       /* most filters of shards that are not here; NULL: all shards are here, and stay */
    unsigned               quota_percent;  /* worker 0's: how full durable.storage_quota was a second ago */
    atomic_uint            full_shards;    /* remote shards whose node is below its disk reserve */
    struct will_order     *wills;          /* wills on their way into the log */
    atomic_bool            running;        /* the log has been replayed */
    atomic_bool            serving;        /* workers run */
    atomic_ullong         *next_due_ms;    /* [shards]: of delayed messages, UTC; UINT64_MAX: none waits */
    atomic_ullong         *next_session_ms;    /* [shards]: a session that is away ends, or its will is due; as above */
    atomic_uint           *subscribing;    /* [shards]: clients of that shard between their IADD and their SUBC */
    atomic_ullong          outstanding;    /* requests not answered */
    struct lost_node      *lost_nodes;     /* durable_nodes.c, worker 0's: nodes whose sessions count as away, or soon will */
    size_t                 lost_node_count;
    uint64_t
        *compared_with; /* [shards], likewise: who led each that is elsewhere when our clients were compared with it */
    struct shard_counts   *counts;         /* [shards] */
    bool                   retains;        /* retained messages are on disk */
    atomic_bool            peer_came;      /* ... and a link to another node came since */
    uint32_t              *next_round_s;   /* [shards]: of delayed_fire.c, on worker 0; UINT32_MAX: a round is running */
    struct backlogs       *backlogs;
};

/* Whether this node has the rows of the shard: on a replicant never, and where durable.replicas says so, not always. It may come and go
 * while the node runs (shard_moves.h), so only the state thread can rely on the answer, and only within one letter. Thread: any. */
static inline bool durable_has(const struct durable *d, uint16_t shard)
{
    return __atomic_load_n(&d->shards[shard], __ATOMIC_ACQUIRE) != NULL;
}

/* The action queues in this node's replica of the shard; NULL: it has none. They stay valid until the node stops, and are empty while
 * the shard is given up. Thread: any. */
struct queues *durable_queues(const struct durable *d, uint16_t shard);

/* The filters of d->compact, which is not NULL, that seem to match a topic. Thread: a worker. */
struct remote_filters {
    uint32_t count;
    uint32_t away;            /* of them, those with a reader that is not connected here */
    bool     acknowledges;    /* one of them wants QoS 1 and 2 */
};
struct remote_filters durable_remote_filters(const struct durable *d, struct view topic);
/* Changes when filters move between d->compact and the topic index (interest/compact_filters.h). Thread: any. */
unsigned durable_filter_moves(const struct durable *d);

/* Stored messages per second in a cluster, averaged over five seconds. Thread: any. */
struct shard_rates {
    uint64_t all;
    uint64_t busiest;
    uint16_t busiest_shard;
};
struct shard_rates durable_shard_rates(const struct durable *d);

/* Opens the shards in the store of b->state, which runs them from its start on. NULL with the reason logged: damaged. */
struct durable *durable_open(struct broker *b);
/* b->state was started: the log has been replayed. ST_CLOSED: the process was asked to end meanwhile, and b->state has stopped. */
MUST_USE enum status durable_ready(struct durable *d);
/* Begins to look at the sessions there are (durable_away.c); workers run, listeners do not yet. */
void durable_find_sessions(struct durable *d);
/* Nothing that was proposed waits for an answer. */
bool durable_drained(const struct durable *d);
/* The node's state has stopped: what workers had asked for is in their mailboxes when it returns. NULL does nothing. */
void durable_stop(struct durable *d);
/* After node_state_stop(). NULL does nothing. */
void durable_close(struct durable *d);

/* Sets up and frees w->durable on the worker's own thread. */
void durable_worker_start(struct worker *w);
void durable_worker_stop(struct worker *w);
/* End of a turn: proposes what was gathered. */
void durable_turn_end(struct worker *w);
/* Messages were added after the end of the turn: another turn has to propose them. */
bool durable_has_unproposed(const struct worker *w);
/* Once a second: progress of sessions. */
void durable_tick(struct worker *w);
/* Test builds only: proposes the progress of this worker's sessions now; proposes a no-op to every shard of a cluster. */
void durable_barrier_flush(struct worker *w);
void durable_barrier_catch_up(struct worker *w);
/* Test builds only: waits until the state thread and the disk readers have handled what was posted to them. Thread: admin. */
void durable_barrier_pass_readers(struct durable *d);
/* More waits for the disk than should: publishers are not read. */
bool durable_is_behind(const struct worker *w);
/* The disk has no room for more than sessions and subscriptions: what would go to the log is refused. */
bool durable_is_full(struct worker *w);
/* A message that may go to the log is served to a shared group from memory: its record will say so (log_group.h). */
void durable_note_served(struct worker *w, uint64_t group);
/* All that were noted since the last call, as in struct pub_item; good until the next is noted. */
struct view durable_take_served(struct worker *w);
/* Whether this node knows what durable sessions want of a topic shard (cluster/consensus/leases.h); if not, what durable_sessions.unsure
 * says. */
enum certainty { CERTAIN, UNSURE, UNSURE_ACCEPTED };
enum certainty durable_certainty(const struct worker *w, uint16_t shard);
/* The channel of the shard that owns a topic. */
struct log_channel *durable_channel(struct worker *w, struct view topic);
struct log_channel *durable_shard_channel(struct worker *w, uint16_t shard);

/* There are other nodes, and all of them hand a session over in order when its client moves (sessions.md §7.3). Thread: any. */
bool durable_hands_over(const struct durable *d);
/* This node leads the client's shard, which has no such session. Thread: the state thread. */
bool durable_session_is_gone(const struct durable *d, struct view client_id, uint64_t sid);
/* Opens the letter on the state thread, in order with what is applied there. Thread: any. */
void durable_post_state(struct durable *d, struct letter *l);

/* ---- proposing from a worker ---- */

/*
 * Commands for one group and what is to happen when they were applied.
 *
 *     struct durable_request *r = durable_request_new(group, done);
 *     claim_put(durable_command(r), &c);
 *     durable_propose(w, r);
 *
 * done() runs on the worker with r->proposal.status; it frees what embeds r.
 * ST_OK: r->answers and, for longer ones, r->more. ST_CLOSED: the node stops.
 */
struct durable_request {
    struct proposal proposal;
    struct answer   answer;         /* of the last command */
    struct buffer   commands;
    struct buffer   more;
    size_t          begun;          /* where the command being written starts */
    void (*done)(struct durable_request *r, struct worker *w);
};

void durable_request_init(struct durable_request *r, uint16_t group,
                          void (*done)(struct durable_request *r, struct worker *w));
void durable_request_fini(struct durable_request *r);
/* Where the request's command is written. */
struct buffer *durable_command(struct durable_request *r);
/* Takes over r until done(). */
void durable_propose(struct worker *w, struct durable_request *r);
/* The same in two steps, for commit_rounds.h: the request's worker prepares it, and any worker proposes a list of them. */
void durable_prepare(struct worker *w, struct durable_request *r);
void durable_propose_prepared(struct durable *d, struct proposal *first);
/* Of a request that ended with ST_OK: done() again when every node knows what it did (cluster_wait_known()). False: there is
 * no other node, and nothing to wait for. */
MUST_USE bool durable_wait_known(struct worker *w, struct durable_request *r,
                                 void (*done)(struct durable_request *r, struct worker *w));

/* ---- the registry of streams and queues: stream/collection.h ---- */

/* After the tables have started, and after they have stopped. Thread: main. */
struct collections *collections_new(struct broker *b);
void                collections_free(struct collections *all); /* NULL does nothing */
/* Rises with every change; 0: there has never been a collection. */
uint64_t collections_version(const struct broker *b);
