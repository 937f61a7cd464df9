#pragma once
/*
 * session.h - what outlives a connection: subscriptions, messages in flight
 * and waiting, packet identifiers, the will.
 *
 *                 ┌─ subscriptions ─► filter entries of the topic index
 *   session ──────┼─ inflight        QoS 1/2 sent and not completed
 *      │          ├─ mqueue          waiting for room, or for the client
 *      ▼          └─ receipts        QoS 2 received and not released
 *  connection (NULL while detached)
 *
 * A session lives on the worker where its client is or last was connected. It
 * ends with its expiry interval, a clean start, or an administrator.
 *
 * Ownership  its worker; the registry points to it. session_end() frees it.
 * Threads    the owning worker. Takeover moves it to another (takeover.h).
 */
#include "broker/core/routing/topic_index.h"
#include "broker/core/session/inflight.h"
#include "broker/core/session/mqueue.h"
#include "broker/core/session/receipts.h"
#include "broker/lib/base/list.h"
#include "broker/lib/base/timer.h"
#include "broker/lib/mqtt/message.h"
#include "broker/lib/mqtt/message_filter.h"
#include "broker/lib/mqtt/packet.h"
#include "broker/lib/mqtt/topic.h"

struct worker;
struct connection;
struct client_info;
struct conf;
struct conf_zone;
struct registry_entry;
struct shared_member;
struct will;
struct transit;
struct durable_session;
struct traffic;

#define SESSION_NEVER_EXPIRES UINT32_MAX

/* Whether the access rules still allow a subscription (suspension.h). */
enum subscription_state { SUBSCRIPTION_ACTIVE, SUBSCRIPTION_SUSPENDED, SUBSCRIPTION_EXPIRED };

/* Whether a rewrite rule has made a subscription's filter. Unknown for what releases before 0.7.0 have stored. */
enum filter_origin { FILTER_ORIGIN_UNKNOWN, FILTER_ORIGIN_CLIENT, FILTER_ORIGIN_REWRITE };

/* Options of a subscription [MQTT-3.8.3.1]. */
struct sub_options {
    uint8_t  qos;
    bool     no_local;
    bool     retain_as_published;
    uint8_t  retain_handling;
    bool     exclusive;    /* the session holds the topic (exclusive.h) */
    bool     log_fed : 1;  /* stored messages come from the log (durable_session.h) */
    bool     is_draining : 1; /* it was unsubscribed, and only delivers what was waiting (durable/session/draining.h) */
    uint8_t  state;        /* enum subscription_state; a replaced subscription keeps its own */
    uint8_t  origin;       /* enum filter_origin */
    uint32_t id;           /* Subscription Identifier, 0: none */
};

/* A draining subscription is listed only while it is suspended, because an operator may then have to end it. */
static inline bool sub_options_are_listed(struct sub_options o)
{
    return !o.is_draining || o.state != SUBSCRIPTION_ACTIVE;
}

/* What shared groups must know of a member's session. */
enum session_presence { SESSION_AWAY, SESSION_PRESENT, SESSION_LEAVING };

/* What few subscriptions have. */
struct subscription_more {
    uint32_t id;
    uint32_t conditions_len;
    char     conditions[];    /* message_filter.h */
};

/* A plain or exclusive subscription; 32 bytes. member.spare: its options; its state, origin and whether nodes know it as durable; has_more. */
enum { SUBSCRIPTION_HAS_MORE = 2 };
struct subscription {
    struct topic_member member;
    struct session     *session;
    union {
        uint32_t                  id;
        struct subscription_more *more;    /* owned */
    };
};
_Static_assert(sizeof(struct subscription) <= 32, "one size class");

/* The subscriptions of a session, by filter: open addressing over pointers. */
struct subscription_set {
    struct subscription **slots;
    uint32_t              capacity;    /* a power of two, or 0 */
    uint32_t              count;
};

/* Why a session missed messages, as far as an operator asks for each; durable sessions count them apart. */
enum session_drop { DROP_EXPIRED, DROP_QUEUE_FULL, DROP_TOO_LARGE, DROP_RETENTION, DROP_QUOTA, SESSION_DROPS };

struct session {
    struct timer             timer;        /* expiry while detached; retry while attached */
    struct worker           *worker;
    struct connection       *connection;   /* NULL: detached */
    struct registry_entry   *entry;        /* holds the client id */
    struct conf             *conf;         /* snapshot `zone` lies in; one reference */
    const struct conf_zone  *zone;
    struct subscription_set  subscriptions;
    struct shared_member    *shared;       /* memberships of shared groups, chained */
    struct inflight          inflight;
    struct mqueue           *mqueue;       /* NULL while empty */
    struct receipts         *receipts;     /* NULL while empty */
    struct will             *will;
    struct transit          *transit;      /* a takeover from another worker is under way (takeover.h), or NULL */
    struct traffic          *traffic;      /* counted (traffic.h); NULL: nothing was published yet */
    struct durable_session  *durable;      /* it lives on disk, too (durable_session.h); or NULL */
    char                    *mountpoint;   /* copy owned by the session; NULL: none */
    uint64_t                 serial;       /* unique in this process */
    uint64_t                 created_unix_ms;
    uint64_t                 detached_ms;  /* monotonic; while detached */
    uint32_t                 delivered;    /* messages handed to connections; wraps */
    uint32_t                 dropped;
    uint32_t                 expiry_s;
    uint32_t                 place;        /* in worker.sessions */
    uint32_t                 quiet_packets;    /* received before there was traffic */
    uint32_t                 shared_count : 27;
    uint32_t                 has_no_orphans : 1; /* known since its last unsubscription (orphaned_messages.h) */
    uint32_t                 has_suspension : 1; /* suspension.h */
    uint32_t                 awaits_retained : 1; /* retained messages are on their way to one of its subscriptions */
    uint32_t                 reads_streams : 1; /* it has subscriptions to streams (durable/stream/stream_subscription.h) */
    uint32_t                 group_waits : 1;    /* a shared group in the log may have something when there is room */
    uint16_t                 resend_left;  /* in flight from an earlier connection, and not sent on this one yet */
    uint16_t                 resend_id;    /* the first of them, or before it */
    uint16_t                 send_quota;   /* inflight limit: min(Receive Maximum, max_inflight) */
    atomic_uchar             presence;     /* enum session_presence; other workers read it under a group's lock */
    uint8_t                  version : 4;
    bool                     bridge : 1;
    bool                     clean_start : 1;    /* as the client last connected */
    bool                     dead : 1;           /* ended: takes nothing any more, and has no client id */
    bool                     on_disk : 1;        /* it and its subscriptions are counted by their rows */
};
_Static_assert(sizeof(struct session) <= 224, "one size class for each client");

/* A fresh session on this worker, not yet attached. Takes over nothing. */
struct session *session_new(struct worker *w, struct registry_entry *entry, struct conf *conf,
                            const struct conf_zone *zone);
/* Binds it to a connection whose CONNACK is about to be sent, with this connection's limits. */
void session_attach(struct session *s, struct connection *c);
/* After CONNACK: resends what was in flight [MQTT-4.4.0-1], then what waited. */
void session_resume_delivery(struct session *s);
/* Its connection is gone: starts expiry and will delay, or ends the session. */
void session_detach(struct session *s, uint32_t expiry_s);

/* Has its expiry passed, although the timer has not come by yet? */
bool session_is_expired(const struct session *s);
/* Starts the expiry of a session nobody is attached to. */
void session_park(struct session *s);
/* The same for one that has been away since a monotonic instant, which may lie before the node's start. */
void session_park_since(struct session *s, uint64_t detached_ms);
/* While it is being claimed, it does not expire and its will is not published. A claim that fails starts the timers again. */
void session_stop_timers(struct session *s);

/* MOVED: it lives on, on another node. */
enum session_end_reason { SESSION_EXPIRED, SESSION_DISCARDED, SESSION_KICKED, SESSION_CLOSED, SESSION_STOPPED, SESSION_MOVED };
/* Ends it: queued deliveries of shared groups go to other members, the client id is free. Very many subscriptions
 * leave over several turns of the loop, and only then is it freed. */
void session_end(struct session *s, enum session_end_reason why);

/* Nobody is connected, and its rows on disk say all there is to say: it leaves memory, and comes back from them. */
void session_rest(struct session *s);
/* It is durable from now on. */
void session_set_on_disk(struct session *s);

bool session_is_persistent(const struct session *s);
struct view session_client_id(const struct session *s);
/* What messages of its client carry as their publisher: the same whenever the client comes, and with other nodes wherever. */
uint64_t session_publisher(const struct session *s);
static inline struct view session_mountpoint(const struct session *s)
{
    return view_of(s->mountpoint);
}

/* ---- subscriptions ---- */

enum subscribe_outcome { SUBSCRIBED_NEW, SUBSCRIBED_AGAIN };
/* `filter` carries the mountpoint already. */
enum subscribe_outcome session_subscribe(struct session *s, const struct topic_filter *filter,
                                         const struct sub_options *o);
/* ST_NOT_FOUND when there was none. */
MUST_USE enum status session_unsubscribe(struct session *s, const struct topic_filter *filter);
bool session_has_subscription(struct session *s, const struct topic_filter *filter);
uint32_t session_subscription_count(const struct session *s);
struct sub_options subscription_options(const struct subscription *sub);
/* Sets is_draining until the next session_subscribe(), and releases an exclusive topic. */
void subscription_set_draining(struct subscription *sub);
/* For suspension_set(). */
void subscription_set_state(struct subscription *sub, enum subscription_state state);
/* Empty for most: any message will do. */
static inline struct view subscription_conditions(const struct subscription *sub)
{
    return LIKELY(!sub->member.spare[SUBSCRIPTION_HAS_MORE])
               ? VIEW_NONE
               : (struct view){ sub->more->conditions, sub->more->conditions_len };
}
static inline bool subscription_takes(const struct subscription *sub, const struct message *m)
{
    return LIKELY(!sub->member.spare[SUBSCRIPTION_HAS_MORE]) ||
           message_filter_passes(subscription_conditions(sub), message_props(m));
}
/* The plain one to exactly this filter, or NULL. */
struct subscription *session_find_subscription(struct session *s, struct view filter);
/* From now on copies of stored messages are ignored: they come from the log. */
void session_set_log_fed(struct session *s, struct view filter);
/* All but the identifier and the state in a byte, and back. */
uint8_t            sub_options_pack(const struct sub_options *o);
struct sub_options sub_options_unpack(uint8_t packed);
/* Calls fn for each plain subscription. */
void session_each_subscription(struct session *s, void (*fn)(struct session *s, struct subscription *sub, void *arg),
                               void *arg);

/* ---- delivery ---- */

/* A delivery on its way into a session: the message with what the subscription made of it. */
struct delivery {
    struct message       *message;    /* one reference, taken over */
    struct shared_member *shared;     /* came through a shared group */
    uint32_t              subscription_id;
    uint8_t               qos;        /* effective */
    bool                  retain;     /* flag as sent */
    bool                  from_store; /* from the retained store, for a new subscription */
};
/* Sends, queues or drops; takes over the reference. */
void session_deliver(struct session *s, struct delivery d);

/* A delivery from the log: sent now, or not at all. NO_ROOM leaves the reference with the caller. `again`: an earlier
 * process may have sent it, so DUP. One of QoS 2 gets its identifier only, and goes with session_send_prepared(). */
enum log_send { LOG_SENT, LOG_DROPPED, LOG_NO_ROOM };
/* By mqtt.mqueue_priorities: higher ones first. */
uint8_t session_priority(const struct session *s, const struct message *m);
/* As events and the log name the reason. */
const char *session_drop_name(enum session_drop why);
/* Its METRIC_DELIVERY_DROPPED_... */
unsigned session_drop_counter(enum session_drop why);
/* Counts, records, logs and raises the event for a message that the session misses; `why` is such a metric. */
void session_report_drop(struct session *s, struct message *m, unsigned why);
/* The same for several copies of the message, with one event. */
void session_report_drops(struct session *s, struct message *m, unsigned why, uint32_t count);
/* Counts, logs and raises the event for a message that no single subscriber missed; `why` is a METRIC_DELIVERY_DROPPED_... */
void delivery_report_drop(struct worker *w, struct message *m, unsigned why, uint32_t count);
/* Adds to the session's own counters, for a caller that reports the messages with log_refusal(). */
void session_add_drops(struct session *s, enum session_drop why, uint32_t count);
MUST_USE enum log_send session_send_logged(struct session *s, const struct delivery *d, bool again,
                                           uint16_t *packet_id);
/* `again`: an earlier process may have sent it under this identifier, so DUP [MQTT-3.3.1-1]. */
void session_send_prepared(struct session *s, uint16_t packet_id, bool again);
/* Takes back what was never sent, or what another client gets instead: the identifier is free. */
void session_unsend(struct session *s, uint16_t packet_id);
/* The release of this identifier is on disk: PUBREL goes out [MQTT-4.3.3-8]. */
void session_released(struct session *s, uint16_t packet_id);

/* Acknowledgements from the client. UNKNOWN: the packet identifier is not ours. LATER: the answer follows by itself. */
enum ack_outcome { ACK_DONE, ACK_UNKNOWN, ACK_WRONG_STATE, ACK_LATER };
enum ack_outcome session_puback(struct session *s, uint16_t packet_id, uint8_t reason);
enum ack_outcome session_pubrec(struct session *s, uint16_t packet_id, uint8_t reason);
enum ack_outcome session_pubcomp(struct session *s, uint16_t packet_id);

/* Whether the inflight window, and a durable client's budget of bytes, have room for a QoS 1 message. */
bool session_window_is_open(const struct session *s);
/* Whether the client's socket has room for a QoS 0 message. If not, the session is pumped when it has. */
bool session_socket_has_room(const struct session *s);
/* Room again: takes messages from the queue as far as window and socket allow. */
void session_pump(struct session *s);

/* QoS 2 from the client: the identifier waits for PUBREL. */
void session_await_release(struct session *s, uint16_t packet_id, uint16_t shard);

/* ---- between the files of the session ---- */

/* What a timer does while a client is attached: retries, and QoS 2 messages whose PUBREL never came. */
void session_housekeep(struct session *s);
/* For a queue that nobody reads: drops and reports its oldest messages while it exceeds its bound (mqueue.h). */
void session_drop_beyond_bound(struct session *s, struct mqueue *q);
/* Sends the withheld messages that are no longer denied. */
void session_resend_withheld(struct session *s);
/* Drops and reports denied messages that wait to be resent. */
void session_abandon_inflight(struct session *s, const uint16_t *packet_ids, uint32_t count);
/* Takes up to `count` subscriptions out of the index and the groups; the set is not for searching any more. Returns
 * whether that were all. */
bool session_leave_some(struct session *s, uint32_t count);

/* ---- for takeover.c ---- */

struct queued;
/* A delivery that was on its way with the session; takes over its references. */
void session_requeue(struct session *s, struct queued item);

/* Takes all its subscriptions out of the index and the groups. */
void session_leave_index(struct session *s);
/* Frees the struct and what is left in it; no will, no redispatch, the registry is not told. */
void session_free(struct session *s);

/* Timer handlers of the worker's wheel. */
void session_on_timer(struct timer *t, void *worker);
/* The worker stops: all its sessions end. */
void worker_end_sessions(struct worker *w);
