#pragma once
/*
 * session.h - one connection to a peer, on a worker: the protocol (protocol/link.h) joined to the store, the broker's publish
 * path and the status report. acceptor.c and dialer.c supply the bytes.
 *
 *   site:  HELLO ──► admitted ──► claim the peer ──► open its lanes ──► running ──► closed ──► drained ──► freed
 *   link:                         claim the peer ──► open its lanes ──► HELLOs ──► running ...
 *
 * A node has one session of a peer at a time. The next one waits until the last has stored and committed what it delivered.
 *
 * Ownership  a session frees itself. The transport must forget it when it is told to close, or when it calls
 *            fed_session_lost().
 * Threads    its worker, unless a function says otherwise.
 */
#include <event2/event_struct.h>

#include "bridge/federation/peer.h"
#include "bridge/federation/status/progress.h"
#include "bridge/federation/status/relay.h"
#include "bridge/fleet/channel.h"
#include "broker/lib/base/list.h"
#include "broker/lib/base/table.h"

struct fed_comparison;
struct fed_lister;
struct fed_lookup;
struct hold;
struct retained_read;
struct tables_request;

/* The MQTT client ID of a link begins with this. Its PUBLISH packets have the topic below. */
#define FED_CLIENT_ID_PREFIX "$federation/"
#define FED_TOPIC            "$federation"

/* A transport ends the link when more bytes than this wait to be written. The window keeps a correct peer far below it. */
enum { FED_UNSENT_MAX = 16 * MIB };
#define FED_UNSENT_REASON "the peer acknowledges without reading"

struct fed_transport {
    void (*send)(void *context, struct view bytes);
    void (*close)(void *context);
    void *context;
};

/* What the transport knows of the connection. */
struct fed_endpoint {
    struct view process;    /* its client ID */
    struct view address;
    uint64_t    cert_expires_ms;
    const struct fed_policy *policy;    /* under which it was admitted */
    struct fleet_login       login;
};

enum fed_session_stage { FED_AWAITING_HELLO, FED_CLAIMING, FED_CLAIMED, FED_OPENING, FED_OPEN };

/* retained_sync.h has the diagram. */
enum fed_scan_state {
    FED_SCAN_OFF,          /* the sender has not resumed, or the link has ended */
    FED_SCAN_IDLE,
    FED_SCAN_COMPARING,    /* it learns which messages the peer has */
    FED_SCAN_ALL,          /* it sends those that the peer needs */
    FED_SCAN_REPEATING,    /* it sends all again after a gap */
    FED_SCAN_DEMANDED,     /* it sends the on_demand topics that the peer has subscribed to */
    FED_SCAN_STATES
};

enum fed_scan_cause {
    FED_SCAN_FOR_RESTORE = 1 << 0,     /* a restore, or a stale copy, was noticed too late for the comparison */
    FED_SCAN_FOR_GAP = 1 << 1,         /* a full queue may have dropped retained messages */
    FED_SCAN_FOR_INTEREST = 1 << 2,    /* the peer's interest has changed during a scan */
};

struct fed_session {
    struct fed_link        link;
    struct worker         *worker;
    struct fed_peer       *peer;
    const struct fed_policy *policy;       /* the session ends when the peer has another */
    struct fleet_channel   control;
    struct fed_file_queue {
        uint64_t      connection;          /* 0: the link does not run */
        struct buffer waiting;             /* length4 | message, for each that waits for spare capacity */
        uint64_t      sent_ms;
    } files;                               /* file_channel.c */
    struct fed_transport   transport;      /* context NULL: it has gone */
    enum fed_session_stage stage;
    bool                   has_run;
    bool                   is_first;    /* this store has never had a connection to the peer */
    bool                   has_sent_heartbeat;
    bool                   has_reported_backlog;    /* a change of the peer's, since our last heartbeat */
    bool                   has_ended;      /* the end of the link was logged and reported */
    bool                   is_paced;       /* which list `turn` is in */
    bool                   is_stopped;     /* its worker has ended */
    unsigned               pending;        /* answers that it waits for, besides the link's */
    struct event           timer;
    struct node            member;         /* of the worker's sessions */
    struct node            turn;           /* of those that have something to deliver */
    struct hold           *sealed;         /* joined until the link knows of its last slice */
    struct fed_report      report;
    struct fed_progress    progress;
    struct fed_relay       relay;
    char                   reason[200];
    uint64_t               broker_id;      /* the peer's */
    struct buffer          hello;          /* a site's HELLO frame, until the peer is claimed */
    uint64_t               heartbeat_due_ms;
    uint64_t               backlog_asked_ms;   /* heartbeat.c: of the read that the next heartbeat waits for; or 0 */
    uint64_t               poll_due_ms;
    uint64_t               slowed_until_ms;    /* by the worker's clock; no slice is delivered before */
    struct fed_route_barrier {
        uint64_t until_ms, publish_due_ms;
    } barrier;                             /* route_barrier.c */
    uint64_t               held_since_ms;  /* a message has waited for this node's disk since; 0: none does */
    struct fed_rate {
        uint64_t messages, at_ms;
    } sent, received;                      /* the totals at the last heartbeat */
    struct buffer          peer_interest;  /* the latest that it has sent */
    bool                   has_new_interest;
    uint64_t               interest_due_ms;
    unsigned               interest_version;
    uint64_t               interest_hash;  /* of what was sent last; 0: nothing was */
    struct buffer          unacked[LANES]; /* sent_events.c */
    struct buffer          expired;        /* sent_events.c: json_t pointers */
    struct fed_screening {                 /* deliver.c: of the next record of each lane */
        struct fed_session *session;
        struct screening   *screening;     /* NULL: none */
        uint64_t            record;        /* a hash that identifies it */
    } screenings[LANES];
    struct fed_lookup *lookups[LANES];     /* retained_lookup.c; NULL: none */
    struct fed_grant_watch {
        uint64_t left[LANES];              /* messages of the backlog that the connection began with */
        bool     has_heartbeat;
        unsigned waiting_lanes;            /* a bit for each */
    } grants;
    struct fed_drain {
        uint64_t left[LANES];              /* messages, as the last heartbeat said; 0: the lane is up to date */
        uint64_t sampled[LANES], sampled_ms;
        bool     is_counted;
    } draining;                            /* pacing.c */
    uint64_t               withhold_before_ms;    /* withheld_commands.c; the peer's time of day, or 0 */
    uint64_t               peer_restored_ms;      /* from RESTORED; the peer's time of day, or 0 */
    uint64_t               peer_ahead_ms;         /* ... and how far its clock was ahead then */
    struct fed_stale_copies {
        struct table           copies;
        struct tables_request *changes;    /* of the slice that is being delivered, or NULL */
    } stale;                               /* stale_copies.c */
    struct fed_move {
        uint64_t previous_id, at_ms;       /* 0: not read yet */
    } move;                                /* retained_failover.c */
    struct fed_comparison *comparison;     /* retained_compare.c; both may be NULL */
    struct fed_lister     *lister;
    struct fed_retained_scan {             /* retained_sync.c */
        enum fed_scan_state   state;
        unsigned              due;         /* enum fed_scan_cause: what needs another scan */
        uint64_t              resumed_at[LANES];
        struct retained_read *read;
        struct buffer         rules;       /* those that are left */
        uint64_t              since[LANES];
        uint64_t              began_at[LANES];    /* `since` for a topic whose earlier records a stale copy has replaced */
        struct buffer         interest;    /* the peer's, when the latest scan began */
        struct buffer         covered;     /* the part of it that needs no scan */
        uint64_t              repeat_ms;   /* no scan for FED_SCAN_FOR_GAP begins before this time */
        uint64_t              token;       /* for lanes_inbound.synced */
        uint32_t              two_way_rules; /* for lanes_notes.two_way_rules */
        bool                  was_complete;  /* an earlier connection has scanned those rules, and no gap has followed */
    } scan;
};

struct fed_session *fed_session_new(struct worker *w, struct fed_peer *p, struct fed_transport transport,
                                    const struct fed_endpoint *endpoint);
void                fed_session_input(struct fed_session *s, struct view bytes);
/* The connection has ended. `reason` is copied. */
void fed_session_lost(struct fed_session *s, const char *reason);
/* Sets the link's clock, and has the session look at its state soon. To be called before the link is told anything. */
void fed_session_touch(struct fed_session *s);

/* The lanes of a peer have new records. Thread: the state thread. */
void fed_sessions_wake(uint64_t peer_id);
void fed_sessions_worker_stopped(void);
/* Thread: main, when the workers have ended. */
void fed_sessions_free(void);
