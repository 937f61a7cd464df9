#pragma once
/*
 * membership.h - which nodes are the cluster: how a new one is founded, joined and left.
 *
 *   first start:  WAITING ── all that are expected see each other ──► founded by the lowest site ──► MEMBER
 *                        └── somebody belongs to a cluster already ──► joined ─────────────────────────┘
 *
 * The file <store>/cluster remembers it: a node that was a member stays one, and
 * finds the others where they were last. Afterwards the table SITES of the
 * metadata group says who belongs; the leaders of the groups see to the replicas
 * (steward.c).
 *
 * Founding is all or nothing: the founder asks every node, each promises itself
 * to one founder alone, on disk, and only then it is done. So no set of nodes is
 * in two clusters, whatever is cut off or dies meanwhile.
 *
 *     m = membership_open(&config);                    NULL: this node is alone
 *     membership_form(m, ...);                         waits for the others
 *     cluster_start(..., membership_voters(m) ...);
 *     membership_run(m, tables);
 *     membership_stop(m); ... membership_free(m);
 *
 * Ownership  what the config points to outlives it.
 * Threads    open, form, run, stop, free: main; each: any. It has a thread of its own.
 */
#include "cluster/consensus/cluster.h"
#include "cluster/link/links.h"
#include "conf/settings/conf.h"

struct buffer;
struct disk_reserve;
struct log_store;
struct membership;
struct tables;

struct membership_config {
    const char        *folder;         /* of the store */
    const struct conf *conf;
    uint64_t           site;
    uint32_t           incarnation;    /* of this process */
    uint16_t           shards;         /* must be the same on all nodes, as the next */
    uint8_t            levels;
    bool               is_spread;      /* the store's placement; an empty store takes that of its cluster (founding.c) */
    void (*set_spread)(void *context, bool is_spread);    /* records it in the store, before this node becomes a member */
    struct cluster    *cluster;
    struct log_store  *log;            /* watched for a disk that stalls */
    void (*restart)(void);             /* this process ends, and begins anew: an operator wants what needs it (orders.h) */
    void (*waiting)(
        const char *text); /* optional, until membership_run() returns: what the node waits for, as a sentence */
    void (*starting)(struct membership *m,
                     void              *context); /* optional, likewise, once the groups run: membership_each_known() */
    void *starting_context;
    links_level_fn
         *before_level; /* optional, any thread: called before this node uses a level, or receives data of it */
    void           *context;           /* of before_level and set_spread */
    struct disk_reserve *reserve;      /* optional: the nodes tell each other of their space */
};

/*
 * Before the store is opened: when there is none, the file says that this node waits, so that it never takes itself for
 * one that was alone.
 *
 * It also says whether the store is a replicant's, which has no shards. That stays so, whatever node.role says later: other
 * nodes count on the replicas of a core, and a replicant is known as one.
 *
 * ST_INVALID: a replicant without other nodes. ST_IO, ST_CORRUPT. All are logged.
 */
MUST_USE enum status membership_prepare(const char *folder, const struct conf *conf);

/* Whether the node with this store is, or is to become, a member of a cluster. Thread: any. */
bool membership_is_wanted(const char *folder, const struct conf *conf);

/* ---- a damaged store (repair.c); thread: main ---- */

/* Notes in the store that it must not be used again, and restarts the process. */
void membership_report_damage(struct membership *m, const char *reason);
/* The same without the restart, which is the caller's. False, and nothing is marked: too few other nodes to form a majority without
 * this one. Thread: any. */
MUST_USE bool membership_mark_replaceable(const char *folder, const char *reason);
/* Whether the store has such a note. */
bool membership_store_is_damaged(const char *folder);
/* With the store closed: asks the other nodes, for up to 10 s, whether every group has a majority without this node. If so, the
 * store is moved to <folder>.damaged-<site>, and an empty one will join in its place. True: the store can be opened now. */
MUST_USE bool membership_repair(const char *folder, const struct conf *conf, uint64_t site);

/* At the next start the node puts aside what it has, and joins the cluster of `node`: emqx@host, host:port or host. ST_NOT_FOUND:
 * nobody listens for nodes there; ST_INVALID: it cannot be read. Thread: any that may wait. */
MUST_USE enum status membership_join_at_start(const char *folder, const struct conf_cluster *conf, const char *node);

/* Whether most nodes of its cluster listen, itself counted: for one that does not run, or still waits for the others. Up to 3 s
 * for each that is gone. False also where the store belongs to no cluster. Thread: any that may wait. */
bool membership_most_listen(const char *folder, unsigned *listening, unsigned *all);

/* *out is NULL where this node has no others: neither asked for, nor a member. ST_CORRUPT, ST_IO: logged. */
MUST_USE enum status membership_open(const struct membership_config *config, struct membership **out);
/* Links are up, and this node belongs to a cluster, on return. ST_CLOSED: a signal asks the process to end. ST_INVALID,
 * ST_IO: no links; logged. */
MUST_USE enum status membership_form(struct membership *m);
struct links *membership_links(struct membership *m);
/* The number that was drawn when the cluster was founded. After membership_form(). Thread: any. */
uint64_t membership_cluster_id(const struct membership *m);
/* This node is one, as its store says. Thread: any. */
bool membership_is_replicant(const struct membership *m);
/* This node runs the shard: all but those it is not placed with, where durable.replicas says so. After membership_open(); of a node
 * that joins a cluster, after membership_form(). Thread: main, until membership_run(). */
bool membership_has_shard(const struct membership *m, uint16_t shard);
/* Others have had it without this node: it is never founded here again. Likewise. */
bool membership_joined_shard(const struct membership *m, uint16_t shard);
/* It runs all of them from now on, whatever it was placed with: the others are lost. Before anything runs. */
MUST_USE enum status membership_take_all_shards(struct membership *m);
/* The other nodes are lost: cluster_config.recovers. */
bool membership_recovers(const struct membership *m);
/* Of new groups; count 0: they have leaders elsewhere. */
const uint64_t *membership_voters(const struct membership *m, size_t *count);

/* After cluster_start(): what the node waits for may name groups from now on. */
void membership_groups_started(struct membership *m);
/* The groups run: tells the others about this node, and this one about changes. Waits until membership_level() is at least
 * LINK_FEATURE_OLDEST or the process is to end, and then up to 10 s until membership_each() lists this node. */
void membership_run(struct membership *m, struct tables *tables);
/* No more calls of tables and cluster. The links stay up until membership_free(). */
void membership_stop(struct membership *m);
void membership_free(struct membership *m);    /* NULL does nothing */

/* ---- for operators --------------------------------------------------------------------------------------------------- */

/* What a node held that has not been up for so long is given to others. */
enum { MEMBER_GONE_MS = 5000 };
/* A group that has had no leader for so long has no majority. */
enum { MEMBER_ELECTION_MS = 5000 };

struct member_node {
    uint64_t    site;
    const char *name;
    const char *address;
    uint32_t    incarnation;      /* of its process, when it is up */
    bool        is_self;
    bool        up;               /* this node is connected to it */
    bool        leaves;
    bool        has_stopped;      /* it is not up, and had announced its stop */
    unsigned    round_trip_us;
    int64_t     clock_ms;         /* its system clock less ours */
    struct peer_health health;    /* also of a withdrawn node, which is not up */
    bool        drains;           /* it is to lead nothing */
    bool        replicant;        /* it has no shards */
    uint32_t    clients;          /* connected to another node */
    uint16_t    feature;          /* level of its build */
    uint64_t    applied;          /* by another node: entries of all groups together */
    struct release release;    /* of another node that is up */
};

/* Every node, by name. Thread: any. */
void membership_each(struct membership *m, void (*fn)(void *context, const struct member_node *node), void *context);
/* The members as this node last knew them, also before the tables can be read: only names, addresses, roles and `up`. Thread: any. */
void membership_each_known(struct membership *m, void (*fn)(void *context, const struct member_node *node),
                           void              *context);
/* Appends the name of the member with that site, if there is one. Thread: any. */
void membership_name_node(struct membership *m, uint64_t site, struct buffer *out);
/* Appends the groups without a leader, and their voters. False: there are none. After cluster_start(). Thread: any. */
bool membership_describe_leaderless(struct membership *m, struct buffer *out);
struct membership_opinion {
    unsigned asked;       /* others that are connected */
    unsigned answered;
    uint64_t led;         /* one of them that hears a leader; 0: none does */
};
/* For a node without a leader: it may be cut off, and the cluster well. Thread: any that may wait, up to 3 s. */
void membership_ask_others(struct membership *m, struct membership_opinion *out);
/* The lowest feature level of all nodes: what every one of them understands. Never falls while this process runs. Thread: any. */
uint16_t membership_level(const struct membership *m);
/* The node, by name, is to lead nothing, as far as others can, until this is taken back. Each node has to be told. Thread:
 * any. */
void membership_drain(struct membership *m, struct view name, bool drains);
/* Marks the node as leaving; the leaders then take it out of their groups. `name`: node.name or the site in hexadecimal. A node
 * that is leaving already is ST_OK while it is connected or has votes. ST_NOT_FOUND; ST_LIMIT: it is the last core; else as
 * tables_put_wait(). Thread: any that may wait. */
MUST_USE enum status membership_remove(struct membership *m, struct view name, uint64_t *site);
/* This node has been marked as leaving since its start. Only a restart makes it a member again. Thread: any. */
bool membership_is_removed(const struct membership *m);
/* This node is about to stop: other cores are to take over its leadership and votes. Ends with the process, or with false.
 * Thread: any. */
void membership_withdraw(struct membership *m, bool withdraws);

/* For this node's health (node_health.h): a listener could not be opened. Thread: any. */
void membership_set_closed_listener(struct membership *m, bool has_one);
/* The groups that other nodes had better lead. Thread: any. */
void membership_set_shuns(struct membership *m, struct health_shuns shuns);

/* ---- whether a change is complete (transitions.c); where it is not, the reason is appended to `why`. Thread: any. ---- */

/* This node is a member, and has taken up the votes that are placed with it. Losing the quorum afterwards does not change that. */
bool membership_is_ready(struct membership *m, struct buffer *why);
/* It has the votes that are placed with it at this moment. A ready node may not have them: others join and leave. */
bool membership_is_settled(struct membership *m);
bool membership_all_groups_are_led(struct membership *m, struct buffer *why);
/* Every group has a leader, which reports that the site has no vote. */
bool membership_has_no_votes(struct membership *m, uint64_t site, struct buffer *why);

/* How many groups have no leader, or fewer connected and up-to-date voters than are placed with them. `why` may be NULL. */
unsigned membership_groups_short_of_voters(struct membership *m, struct buffer *why);

enum membership_stop {
    STOP_SAFE,            /* every group in which it votes keeps a majority of connected, up-to-date voters that are not stopping */
    STOP_NOT_NOW,
    STOP_NEVER_SAFE,      /* the cluster is too small */
    STOP_UNKNOWN_NODE,
};
/* Whether the node with that name may stop, even without a handover. Before a yes, it waits up to 3 s for replies of the others. */
enum membership_stop membership_can_stop(struct membership *m, struct view name, struct buffer *why);
/* The metadata group has no majority without this node and the others that are stopping or down. */
bool membership_stop_ends_majority(struct membership *m);

enum membership_handover {
    HANDOVER_DONE,       /* or there is no other core that could take anything */
    HANDOVER_MOVING,     /* leaders are working on it */
    HANDOVER_STALLED,    /* it waits only for groups that have no leader */
};
/* After membership_withdraw(). */
enum membership_handover membership_handover(struct membership *m, struct buffer *why);
