#pragma once
/*
 * peer.h - the brokers that this one federates with, whether they are connected or not.
 *
 * Every node of a cluster knows every peer, from the replicated table FEDERATION. Its keys are a kind, the role and the name:
 *
 *   'c'  contract   the peer's broker ID, the topics that it sends and wants, and its subscriptions for on_demand topics
 *   'r'  report     struct fed_report, written by the node that has the connection
 *   'd'  duplicates how many connections were refused because the name was in use
 *   'i'  interest   followed by NUL and a node: that node's subscriptions for on_demand topics (interest.h)
 *   'k'  known      the link is or was configured, so it may have a backlog: "1", and the site name that it had at its last start
 *   'g'  grants     what it was allowed to send when its backlog was queued (grants.h)
 *   'q'             with a key of its own: the filters that a node routes for a site (route_barrier.h)
 *   't'             with a key of its own: when a retained message was deleted (retained_tombstones.h)
 *   'o'             with a key of its own: an outdated retained message that this site has refused (stale_copies.h)
 *   'm'             with a key of its own: when a link moved to its present cloud (retained_failover.h)
 *   'p'             with a key of its own: an action whose queue has markers (bridge/rules/feeds/feed_markers.h)
 *   'a'             alone: until when the cluster counts as busy with clients of its own (pacing.h)
 *   'u'             alone: the retained topics that were sent without being stored (retained_unstored.h)
 *   'y'             alone: when the queues last went back to an older copy (rollback.h)
 *   'b'             alone: the broker ID of this cluster
 *
 * The rows of a site behind a relay (status/relay.h) have 'g' in the place of the role.
 *
 * Ownership  a peer lives until federation_stop().
 * Threads    any, unless a field or function says otherwise.
 */
#include <pthread.h>

#include "bridge/federation/protocol/link.h"
#include "conf/settings/conf.h"
#include "storage/queue/known_gaps.h"

struct broker;
struct fed_session;
struct worker;

/* Marks the variables of a process and of a worker. tests/sim/federation runs several brokers on one thread, and swaps this section. */
#ifdef FED_SIMULATED
#define FED_PER_PROCESS __attribute__((section("fed_process")))
#define FED_PER_WORKER  FED_PER_PROCESS
#else
#define FED_PER_PROCESS
#define FED_PER_WORKER _Thread_local
#endif

enum { FED_NAME_MAX = 64 };

enum fed_role { FED_SITE = 's', FED_LINK = 'l' };

/* How far a site's lane has arrived, for rules with state: in all, and by heartbeats alone. */
struct fed_lane_times {
    uint64_t until_ms, proven_ms;
};

/* Stored as it is; new fields go to the end. */
struct fed_report {
    uint64_t             connects, revision;    /* of two reports, the one with the higher pair is newer */
    uint64_t             is_connected;
    uint64_t             since_ms, last_seen_ms, cert_expires_ms;
    uint64_t             heartbeat_ms, rtt_ms;
    uint64_t             send_rate, receive_rate;
    struct fed_traffic   sent, received;
    struct fed_heartbeat remote;
    char                 process[48];           /* the client ID of the site's process */
    char                 node[128], address[128], software[32], reason[200];
    uint64_t             capabilities;          /* of the latest connection */
    uint64_t             complete_until_ms;     /* of a site or a standby: status/progress.h */
    struct known_gaps    gaps;                  /* in what the other side has sent */
    uint64_t             first_connected_ms;    /* 0: unknown */
    uint64_t             restarted_ms;          /* a crash ended the connection between since_ms and this time; or 0 */
    uint64_t             returned_ms;           /* the site came back from the standby, and its time still waits for that; or 0 */
    uint64_t             filters;               /* site_feed.filters; 0: unknown */
    uint64_t             unlisted_ms;           /* it last passed on a message of a broker that is not listed behind it; or 0 */
    struct fed_lane_times lanes[LANES];
    struct fed_relayed_report {                 /* only stored for a site behind a relay */
        uint64_t             relay_id;
        uint64_t             is_withdrawn;      /* it is retired there, or outside the relay's grant */
        uint64_t             keeps_order;       /* each of its lanes has reached the relay in order */
        uint64_t             former_broker_id;
        uint64_t             listed_from_ms;    /* its earlier messages have counted as the relay's own; or 0 */
        uint64_t             named_ms;          /* when the relay last described it */
        uint64_t             complete_until_ms; /* this and `gaps`: as last taken over, by the relay's clock */
        struct known_gaps    gaps;
        struct fed_heartbeat heartbeat;         /* the relay's, to the site */
    } relayed;
};

/* Encoded rules (protocol/frame.h). */
struct fed_contract {
    uint64_t      broker_id;    /* 0: the peer has never connected */
    struct buffer inbound;      /* what it sends */
    struct buffer outbound;     /* what it wants */
    struct buffer interest;
};

/* What queue_alarms.c saw last. */
struct fed_queue_watch {
    struct fed_size_sample {
        uint64_t bytes, at_ms;    /* monotonic; 0: there is none */
    } older[LANES], newer[LANES];
    uint64_t dropped, dropping_until_ms;
    bool     is_filling, is_full, is_dropping;    /* the alarms */
};

/* What site_status.c published last. */
struct fed_status_watch {
    uint64_t published;    /* a hash of the status; 0: another node publishes it */
    unsigned stale_ticks;
};

/* FED_REMOVED: it has no record, and the settings do not have it any more. */
enum fed_standing { FED_ACTIVE, FED_INVITED, FED_SUSPENDED, FED_RETIRED, FED_REMOVED };

/* What a managed site has last said of itself (fleet/cloud/site_health.h). */
struct fed_health {
    bool     is_known;
    uint64_t clients, alarm_count;
    int64_t  clock_offset_s;
    uint64_t device_topics; /* a hash of the names and topics of its devices; 0: it has none */
    char     alarms[200]; /* their names, as far as they fit */
    char     bundle[32];  /* the version in force */
};

/* What the settings and a site's record say of a peer. It never changes: a new one replaces it, and it lives as long as the peer. */
struct fed_policy {
    const struct fed_policy *older;
    struct lane_limits       limits[LANES];
    bool                     always_refuses[LANES]; /* overflow = reject_new */
    bool                     uses_free_disk[LANES]; /* `limits` has no size: queue_size.h */
    bool                     is_elastic[LANES];     /* the size in `limits` applies only on a short disk: queue_size.h */
    enum fed_standing        standing;
    uint64_t                 enrolment;             /* differs for each invitation; 0: a listener verifies its certificate */
    bool                     has_record;
    bool                     is_expected;           /* it counts as down even if it has never connected */
    bool                     is_managed;            /* the link of federation.gateway.link */
    bool                     shares_fleet;          /* the peer of federation.fleet.standby or primary */
    uint32_t                 heartbeat_ms;          /* of a link */
    struct fed_link_settings settings;
    struct buffer            may_send, may_receive; /* encoded rules: what the peer is granted */
};

struct fed_peer {
    struct fed_peer                   *next;     /* in fed.peers, or in via->relayed */
    struct fed_peer                   *via;      /* the relay of a site that has no link or lanes here (status/relay.h); else NULL */
    _Atomic(struct fed_peer *)         relayed;  /* the sites behind it */
    enum fed_role                      role;
    char                               name[FED_NAME_MAX + 1];
    uint64_t                           id;       /* of its lanes */
    _Atomic(const struct fed_policy *) _policy;  /* fed_policy() */

    /* under fed.lock */
    char                site_name[FED_NAME_MAX + 1];    /* of a link, from its certificate; "": unknown */
    struct fed_health   health;
    struct fed_contract contract;
    struct fed_report   report;
    struct lanes_state  stored;             /* at most a second old */
    uint64_t            duplicates;
    struct buffer       local_interest;     /* of this node */
    struct fed_priorities {
        struct buffer wanted;               /* the layout of the contract */
        struct buffer expected;             /* the one in force, as far as this node knows */
    } priorities;                           /* priorities.c */
    struct fed_incoming_parts kept_parts[LANES];    /* from its last connection, */
    uint64_t                  kept_parts_until_ms;  /*   until this monotonic time */
    bool                has_local_interest; /* the subscriptions have been scanned */

    atomic_ullong            bytes[LANES];       /* in its lanes: as last read, plus what this node has appended since */
    atomic_ullong            ring_bytes[LANES];  /* queue_size.c */
    bool                     has_no_excess[LANES]; /* queue_size.c, on worker 0: it did not pass its size while there was room */
    atomic_ullong            rejected;
    atomic_ullong            news;               /* fed.news at its last change that a relay passes on at once */
    atomic_ullong            dropped;            /* messages in gaps that this node has made or received */
    _Atomic(struct worker *) worker;             /* of `session`; NULL: this node has none */
    atomic_bool              is_waking;
    atomic_bool              has_new_layout;     /* priorities.c */
    atomic_size_t            control_bytes;      /* received, and not yet handled by the fleet thread */
    atomic_ullong            file_connection;    /* file_channel.c: of `session` while it runs; else 0 */
    atomic_bool              is_joining, is_renewing;    /* this node handles such a request */
    struct fed_session      *session;            /* thread: `worker` */
    bool                     is_polling;         /* thread: worker 0, as is all that follows */
    bool                     is_purging;
    bool                     has_outage_alarm;
    uint64_t                 down_since_ms;      /* monotonic; 0: it is connected */
    struct fed_queue_watch   queue_watch;
    struct fed_status_watch  status_watch;
};

/* A broker that starts under another site name is a copy or has been renamed, and takes a new broker ID before it connects. */
enum fed_identity { FED_NAMES_UNREAD, FED_NAMES_READ, FED_RENEWING_ID, FED_ID_SETTLED };

extern struct federation {
    atomic_bool                is_on;     /* fed_is_on(); `broker` and `conf` are set before */
    struct broker             *broker;
    struct conf               *conf;      /* as of when federation was turned on */
    struct conf               *current;   /* under `lock` */
    uint64_t                   started_ms; /* store time, before the first connection */
    pthread_mutex_t            lock;
    _Atomic(struct fed_peer *) peers;     /* new ones come first */
    atomic_ullong              broker_id; /* 0: not decided yet */
    atomic_int                 identity;  /* enum fed_identity */
    atomic_uint                interest_version;
    atomic_ullong              news;
    atomic_bool                may_be_full;    /* some lane may refuse messages */
} fed;

#define FED_EACH_PEER(p) for (struct fed_peer * (p) = atomic_load(&fed.peers); (p); (p) = (p)->next)

/* The peers, and the sites behind them. */
#define FED_EACH_KNOWN(p) for (struct fed_peer * (p) = atomic_load(&fed.peers); (p); (p) = fed_next_known(p))

static inline struct fed_peer *fed_next_known(const struct fed_peer *p)
{
    struct fed_peer *relayed = atomic_load(&p->relayed);

    if (relayed)
        return relayed;
    return p->next || !p->via ? p->next : p->via->next;
}

/* Whether a message with this `publisher` has come over the peer's link. */
static inline bool fed_peer_has_sent(const struct fed_peer *p, uint64_t publisher)
{
    const struct fed_peer *site = atomic_load(&p->relayed);

    while (site && site->id != publisher)
        site = site->next;
    return site || p->id == publisher;
}

static inline bool fed_is_on(void) { return atomic_load(&fed.is_on); }

static inline const struct fed_policy *fed_policy(const struct fed_peer *p)
{
    return atomic_load_explicit(&p->_policy, memory_order_acquire);
}

static inline void fed_lock(void) { (void)pthread_mutex_lock(&fed.lock); }
static inline void fed_unlock(void) { (void)pthread_mutex_unlock(&fed.lock); }

/* Thread: main. */
void fed_peers_start(struct broker *b);
void fed_peers_attach(struct broker *b);
/* Gives each peer the policy of these settings, and adds the peers that are new in them. */
void fed_peers_configure(struct conf *conf);
void fed_peers_stop(void);
/* Once a second on worker 0. */
void fed_peers_tick(struct worker *w);

bool fed_accepts_sites(void);
/* The broker ID is known, so links may connect. */
bool fed_is_ready(void);

/* Whether the site has a record, or federation.accept allows it. */
bool fed_site_is_accepted(struct view name);
/* The site is created if it is new. Its name is accepted. */
struct fed_peer *fed_site(struct view name);
/* The site behind a relay is created if it is new. NULL: another site has the name, or the relay has `max` sites. */
struct fed_peer *fed_relayed_site(struct fed_peer *relay, struct view name, size_t max);
/* NULL: no site of this name is listed, has connected, or is behind a relay. */
struct fed_peer *fed_known_site(struct view name);
/* The site's record has changed. */
void             fed_site_refresh(struct view name);
/* NULL: there is no such link, and never was. */
struct fed_peer *fed_known_link(const char *name);
/* A link has read this name from its certificate. */
void             fed_link_set_site_name(struct fed_peer *p, const char *name);
uint64_t         fed_peer_id(enum fed_role role, struct view name);
uint16_t         fed_peer_shard(const struct fed_peer *p);
/* "site" or "link". */
const char *fed_peer_kind(const struct fed_peer *p);
/* Appends the key of one of its rows. */
void fed_peer_key(const struct fed_peer *p, char kind, struct buffer *key);
/* Writes the row unless it has this value. A failed write is repeated by the next call. Thread: w. */
void fed_row_put(struct worker *w, struct view key, struct view value);

/* The changes apply on this node at once. fed_peer_publish() tells the others. */
void fed_peer_greeted(struct fed_peer *p, const struct fed_hello *hello);
void fed_peer_set_interest(struct fed_peer *p, struct view interest);
void fed_peer_set_report(struct fed_peer *p, const struct fed_report *report);
void fed_peer_publish(struct fed_peer *p, struct worker *w);
void fed_peer_publish_report(struct fed_peer *p, struct worker *w);    /* without the contract */
void fed_peer_publish_contract(struct fed_peer *p, struct worker *w);  /* without the report */
void fed_peer_count_duplicate(struct fed_peer *p, struct worker *w);

/* Under fed.lock. */
void fed_peer_note_news(struct fed_peer *p);

struct fed_report fed_peer_report(struct fed_peer *p);
/* The value of its row "r", which points into `report`. */
struct view fed_report_row(const struct fed_peer *p, const struct fed_report *report);
/* Decodes a row "r". The fields that an older release did not write are zero. */
struct fed_report fed_report_of_row(struct view value);
/* Whether the report says that the peer is connected, and is younger than three heartbeats. */
bool fed_report_is_live(const struct fed_report *report);
/* "connected", "disconnected", or "unknown" if it says connected and is not live. */
const char *fed_report_state(const struct fed_report *report);
/* Whether its being disconnected is a fault. */
bool fed_peer_is_expected(const struct fed_peer *p, const struct fed_report *report);
/* Why the peer is not connected. */
const char *fed_report_reason(const struct fed_report *report);
/* The server has refused the link because it grants nothing of one of its filters. */
bool fed_report_is_ungranted(const struct fed_report *report);
/* Writes the reason for a connection that fails because the site's certificate ended at `end_ms` (UTC). */
void fed_describe_expiry(char *to, size_t size, uint64_t end_ms);
/* Copies text that a peer may have chosen: only printable ASCII, and no quotes. */
void fed_copy_text(char *to, size_t size, struct view text);
