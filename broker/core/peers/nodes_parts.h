#pragma once
/*
 * nodes_parts.h - what nodes.c (messages), nodes_routes.c (who wants which), nodes_groups.c (whose turn it is) and
 * session_query.c share. Nobody else includes it.
 */
#include <pthread.h>

#include "broker/core/peers/nodes.h"
#include "broker/core/peers/route_keys.h"
#include "broker/core/routing/shared_sub.h"
#include "broker/lib/base/buffer.h"
#include "broker/lib/base/list.h"
#include "broker/lib/base/table.h"
#include "cluster/link/links.h"

enum {
    NODES_MAX = 64,           /* other nodes; a bit for each */
    CACHED_ROUTES = 1024,     /* of a worker; a power of two */
};

/* Records of LINK_ROUTES that retained_fence.c reads and writes. */
enum { ROUTE_FENCE = 9, ROUTE_FENCE_ANSWER = 10 };

struct remote {
    _Atomic uint64_t site;    /* 0: free. For good */
    _Atomic uint64_t connection;    /* 0: none now */
    _Atomic uint64_t paused_until_ms; /* forward_throttle.h */
    struct key_set   keys;    /* written on the thread "links" */
};

struct cached_route {
    uint64_t topic_hash;
    uint64_t nodes;
    uint32_t version;         /* of struct nodes; 0: empty */
    bool     qos0;
};

/* A worker's own. */
struct nodes_worker {
    uint64_t            filled;               /* boxes with something in them */
    struct buffer       boxes[NODES_MAX];     /* messages on their way, by node */
    uint64_t            worded;               /* the same for words about groups in the log, and messages given with them */
    struct buffer       words[NODES_MAX];
    struct cached_route cache[CACHED_ROUTES];
    struct list         queries;              /* of session_query.c, that wait for answers */
    struct table        queries_by_number;
    uint64_t            last_query;
    struct list         parcels; /* received batches that wait for the end of a pause: overlap_budget.h */
};

/* An active member of a shared group on another node. */
struct remote_member {
    struct table_item item;
    uint64_t          id;          /* this and the next as in its shared_member */
    uint64_t          client_hash;
    unsigned          node;        /* in nodes.remotes */
};

/* A shared group with members on other nodes. */
struct remote_group_item {
    struct table_item     item;
    struct remote_group   group;
    _Atomic(const char *) name;                             /* $share/<name>/; NULL: not said. Its own */
    atomic_uint           members[NODES_MAX];               /* 0: not said */
    atomic_uint           turn;                             /* round_robin_per_group */
    atomic_ushort         publishers[SHARED_PUBLISHERS];    /* round_robin: whose turn it is; sticky: 1 + where it stays */
    pthread_mutex_t       lock;
    struct table          named;                            /* struct remote_member, under the lock */
    struct qsbr_item      retired;
};

struct nodes {
    struct broker       *broker;
    struct links        *links;
    atomic_bool          serving;
    uint64_t             site;                /* this node's */
    struct nodes_worker **workers;            /* [workers], made on first use */
    struct remote        remotes[NODES_MAX];
    _Atomic uint64_t     up;                  /* a bit for each that is connected */
    atomic_uint          version;             /* moves when somebody wants something else */
    struct table         groups;              /* struct remote_group_item; of the thread "links" */

    atomic_bool          changed;             /* there is something in `changes` */
    pthread_mutex_t      lock;                /* taken before that of a shared group, and that of the links */
    struct key_counts    counts;              /* under the lock, as the rest */
    uint64_t             depths;
    struct shape_list    shapes;
    struct buffer        changes;             /* not sent yet */
    struct table         own_groups;          /* struct own_group */
    uint64_t             stale;               /* nodes that missed changes: they get everything */

    atomic_size_t waiting_bytes; /* received, and not yet handled by a worker */
};

/* ---- nodes.c ---- */

struct nodes_worker *nodes_worker_of(struct worker *w);
/* The index in `remotes` of a node that has been connected. */
unsigned nodes_number_of(const struct nodes *n, uint64_t site);
/* To one of the members that the node has. */
void nodes_send_to_group(struct worker *w, struct message *m, unsigned node, uint64_t name);
/* Likewise, but a node that has no member any more does not pass it on, so outdated routes cannot make a loop. */
void nodes_resend_to_group(struct worker *w, struct message *m, unsigned node, uint64_t name);

/* ---- nodes_routes.c ---- */

void     routes_init(struct nodes *n);
void     routes_fini(struct nodes *n);
void     routes_flush(struct nodes *n);
/* Sends a record of LINK_ROUTES behind all changes so far, or not at all. */
void     routes_send_after_changes(struct nodes *n, unsigned i, struct view record);
uint64_t routes_wanting(struct nodes *n, struct nodes_worker *own, const struct message *m);
