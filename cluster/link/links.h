#pragma once
/*
 * links.h - the other nodes: one connection to each, which carries everything.
 *
 *   any thread                the thread "links"                              the other node
 *   links_send() ──letter──►  consensus  ──┐
 *                             forwarding ──┼─ pieces of <= 32 KiB ─ TLS 1.3 ─► whole messages ──► handler of their kind
 *                             bulk       ──┘  (bulk: as much as the receiver has taken)
 *
 *     l = links_new();
 *     links_on(l, LINK_ROUTES, on_routes, self);       before the start: who takes messages of a kind
 *     links_watch(l, on_peer, self);                   before the start: who is told of peers that come and go
 *     links_start(l, &config);
 *     links_send(l, site, LANE_FORWARD, LINK_ROUTES, bytes);
 *
 * What holds: messages of one lane arrive in their order, each once and whole, or
 * the connection ends and both sides are told: first that the peer is gone, then
 * perhaps that it is there again. What was under way then is lost. A message is
 * sent over the connection that was up when links_send() was called, or not at all.
 * Between lanes there is no order.
 *
 * A thread that sends many small messages at a time can cork them. They then leave
 * with one write for each peer, and usually without a wake-up of the thread "links".
 *
 * Nodes of another cluster, a copy of this node's volume, and builds that do not
 * understand each other are refused; the reason is in the log of both.
 *
 * Ownership  bytes are copied. The contexts of handlers outlive links_stop().
 * Threads    new, on, watch, on_idle, start, stop, free: main. The rest: any. Handlers run on the thread "links", which must not
 *            wait for anything; they may call what "any" thread may.
 * Units      milliseconds, bytes.
 */
#include "broker/lib/base/status.h"
#include "broker/lib/base/version.h"
#include "broker/lib/base/view.h"
#include "cluster/link/node_health.h"

struct buffer;
struct links;

/* In order of urgency. */
enum link_lane {
    LANE_CONSENSUS,    /* elections, entries, and what somebody waits for */
    LANE_FORWARD,      /* messages of clients, routes */
    LANE_BULK,         /* whatever is large and has time */
    LINK_LANES,
};

/* What a message is. The numbers are on the wire: never give one a second meaning. */
enum link_kind {
    LINK_CONTROL = 0,       /* the links' own */
    LINK_RAFT = 1,          /* cluster/raft/wire.h */
    LINK_PROPOSAL = 2,      /* cluster/forward.h */
    LINK_PROPOSED = 3,
    LINK_MEMBERSHIP = 4,    /* cluster/membership/membership.h */
    LINK_ROUTES = 5,        /* broker/core/peers/nodes.h */
    LINK_PUBLISH = 6,
    LINK_LEASE = 7,         /* cluster/consensus/leases.h */
    LINK_SNAPSHOT = 8,      /* cluster/consensus/snapshots.h */
    LINK_QUESTION = 10,     /* broker/core/peers/node_ask.h */
    LINK_ANSWER = 11,
    LINK_RECORDS = 12,      /* bridge/queue/handover.h */
    LINK_RECORDED = 13,
    LINK_LEADERS = 14,      /* cluster/consensus/whereabouts.h */
    LINK_FAR_QUESTION = 15, /* broker/core/durable/shard_far.h */
    LINK_FAR_ANSWER = 16,
    LINK_FAR_WATCH = 17,    /* broker/core/durable/feed/feed_far.h */
    LINK_INTEREST = 18,     /* broker/core/durable/interest/interest_word.h */
    LINK_INTERESTS = 19,
    LINK_FAR_PUSHES = 21,
    LINK_SESSION_TAKEN = 20,    /* broker/core/durable/session/session_far.h */
    LINK_HOLDINGS = 22,     /* cluster/consensus/holdings.h */
    LINK_SESSION_QUERY = 25, /* broker/core/peers/session_query.h */
    LINK_SESSION_ANSWER = 26,
    LINK_FILE_REQUEST = 28, /* bridge/files/replicas.h */
    LINK_FILE_ANSWER = 29,
    LINK_SESSION_RELEASE = 27,    /* broker/core/durable/session/session_far.h */
    LINK_ROSTERS = 30,      /* cluster/consensus/consensus_rosters.c */
    LINK_CONFIRMED = 31,    /* cluster/consensus/consensus_confirmed.c */
    LINK_KINDS = 32,
};

enum {
    LINK_MESSAGE_MAX = 4 * 1024 * 1024,        /* consensus, forwarding */
    LINK_BULK_MAX = 1024 * 1024 * 1024,        /* bulk; it is in memory whole on both sides */
    LINK_QUEUE_MAX = 64 * 1024 * 1024,         /* bytes that wait in one of the two faster lanes of one peer */
};

/* Another node, as it says of itself. Valid during the call it came with. */
struct link_peer {
    uint64_t    site;           /* for good */
    uint32_t    incarnation;    /* of its process */
    uint64_t    cluster;        /* 0: it belongs to none yet */
    uint64_t    connection;     /* for links_send_over(); 0 when it goes */
    uint16_t    feature;        /* what its build can do: the feature level */
    const char *name;           /* node.name */
    const char *address;        /* where it listens for other nodes: host:port */
    unsigned    round_trip_us;  /* of the last heartbeat; 0: none yet */
    int64_t     clock_ms;       /* its UTC clock less ours */
    uint32_t    clients;        /* connected to it */
    uint64_t    applied;        /* entries of all groups together; 0: not said yet */
    struct release release;
};

typedef void links_message_fn(void *context, uint64_t from, struct view message);
typedef void links_level_fn(void *context, uint16_t level);
typedef void links_peer_fn(void *context, const struct link_peer *peer, bool up);

struct links_config {
    uint64_t    site;
    uint64_t    cluster;          /* 0: none yet; links_set_cluster() */
    uint32_t    incarnation;      /* of this process; random */
    const char *cluster_name;     /* must be the same everywhere */
    const char *name;             /* this node's */
    const char *host;             /* to listen on; "": everywhere */
    uint16_t    port;             /* 0: the kernel's choice */
    const char *advertise;        /* host[:port] the others reach this node at; "": host, or else the host in `name` */
    bool        plain;            /* no TLS: loopback only */
    const char *cacertfile;       /* who signs the nodes' certificates; paths, read again when they change */
    const char *certfile;
    const char *keyfile;
    const char *password;         /* of the key; "" */
    const char *peer_name;        /* what every peer's certificate must name; NULL or "": see links_add_address() */
    const char *cookie;           /* not NULL: TLS with a key derived from it, and no certificates */
    uint16_t    feature;          /* 0: LINK_FEATURE; tests have others */
    uint16_t    feature_oldest;   /* 0: LINK_FEATURE_OLDEST */
    unsigned    silent_ms;        /* without a heartbeat: the connection is given up; 0: 3000; tests have more */
};

/* What this build can do, and what it must find. The newest is the most that
 * cluster.link.feature_level takes (conf/schema/cluster.def). */
enum {
    LINK_FEATURE = 18,
    LINK_FEATURE_OLDEST = 17, /* of the previous release. A node below it is starting: feature_level.h */
    LINK_FEATURE_0_9 = 18,    /* every frame and command that release 0.9.0 adds */
};

/* From this level on, a replica behaves as it does today. It may be below LINK_FEATURE_OLDEST, because a starting node votes and
 * leads beside nodes of the previous release, which serve clients at that level. */
constexpr uint16_t LINK_REPLICA_LEVEL = 16;

/* NULL: no event loop to be had. */
MUST_USE struct links *links_new(void);
void links_on(struct links *l, enum link_kind kind, links_message_fn *fn, void *context);
/* At most 8. Called for a peer that comes before any of its messages, and after the last of one that goes. */
void links_watch(struct links *l, links_peer_fn *fn, void *context);
/* At most one. Called when a peer uses a higher level than this node, before the first message that it sent at that level. Unlike a
 * handler it may wait for the disk, because a level rises once. */
void links_on_level(struct links *l, links_level_fn *fn, void *context);
/* At most one. Called before the thread waits for more input: a handler can collect its messages until then. */
void links_on_idle(struct links *l, void (*fn)(void *context), void *context);

struct links_health_ops {
    void (*sense)(void *context, struct health_input *out);    /* each tick; all but system_us and may_withdraw */
    void (*follow)(void *context, const struct health_state *state);    /* whenever the state may have changed */
    void (*name_node)(void *context, uint64_t site, struct buffer *out);    /* appends the name, if it is known */
};
/* Without it this node has no faults and never withdraws. */
void links_on_health(struct links *l, const struct links_health_ops *ops, void *context);

/* Listens. ST_INVALID: certificates, or plain text that would leave the machine; ST_IO: address or thread. Logged. */
MUST_USE enum status links_start(struct links *l, const struct links_config *config);
void links_stop(struct links *l);
void links_free(struct links *l);    /* NULL does nothing */

/* Another node listens there. The address is dialled until it has been neither added nor connected for a minute. One that is
 * known already, or is this node, does no harm. `name`: its certificate must have this name or one below it; NULL: the host. */
void links_add_address(struct links *l, const char *host_port, const char *name);
/* For a node that belongs to no cluster yet: at how many of those addresses nobody has answered who is up, and is not this node. Who is
 * gone in links_each_up() is counted here from then on. */
unsigned links_silent(struct links *l);
/* Appends the addresses at which no node is connected, each followed by a NUL. */
void links_silent_addresses(struct links *l, struct buffer *out);
/* Appends the address of a node of another cluster that answered or called within the last 30 s. False: there was none. */
bool links_foreign_peer(struct links *l, struct buffer *out);
/* Every node of the cluster has this level: who has less is refused from now on, since the logs may hold what it would not
 * understand. Peers learn the level before any later message (links_on_level()). */
void links_set_level(struct links *l, uint16_t level);
/* This node belongs to a cluster now; others are refused from now on. */
void links_set_cluster(struct links *l, uint64_t cluster);

/* False: nobody there, or too much waits for it already (counted: cluster.links.dropped); nothing was sent. */
bool links_send(struct links *l, uint64_t site, enum link_lane lane, enum link_kind kind, struct view message);
/* The same over the connection that a watcher was told of, or not at all: for who must know what was lost with an older one
 * before it says more. */
bool links_send_over(struct links *l, uint64_t site, uint64_t connection, enum link_lane lane, enum link_kind kind,
                     struct view message);
/* The same however much waits: false only when nobody is there. For what somebody waits for as long as the link is up, and
 * which is no more than he has asked for or made room for. */
bool links_send_owed(struct links *l, uint64_t site, enum link_lane lane, enum link_kind kind, struct view message);
/* The calling thread's messages are held from links_cork() until links_uncork(). Both may be called repeatedly. A thread corks
 * one struct links at a time, and uncorks it before it sleeps. */
void links_cork(struct links *l);
void links_uncork(struct links *l);
/* While corked: pings that are nearly due leave with the held messages, and so need no write and no wake-up of their own. */
void links_add_pings(struct links *l);
/* Sends what this thread holds, and leaves it corked if it was. */
void links_push(struct links *l);
/* Bytes of forwarding that wait for all others together: who makes more may want to wait. */
size_t links_waiting(const struct links *l);
/* The other node's UTC clock less ours; 0 when it is not there. */
int64_t links_clock_us(struct links *l, uint64_t site);
bool links_is_up(struct links *l, uint64_t site);
/* Connected now. fn may be NULL; returns how many. fn must not call links_*(). */
unsigned links_each_up(struct links *l, void (*fn)(void *context, const struct link_peer *peer), void *context);
/* How many clients this node has, and how many entries it has applied: the others hear of it with the next heartbeat. */
void links_set_load(struct links *l, uint32_t clients, uint64_t applied);
/* This node's health (node_health.h), a moment ago. */
struct health_state links_health(struct links *l);
/* Of any node, also this one or one that has withdrawn. All zero if it does not answer. */
struct peer_health links_health_of(struct links *l, uint64_t site);
/* Two fields of links_health(), without a lock. */
bool links_is_withdrawn(const struct links *l);
bool links_time_has_majority(const struct links *l);
/* What links_set_level() was told last; 0: nothing yet. */
uint16_t links_level(const struct links *l);
/* Where this node listens, as the others are told: "host:port"; after the start. */
const char *links_address(const struct links *l);
