#pragma once
/*
 * durable_session.h - what a session has that outlives the process: cursors into
 * the log instead of a queue (sessions.md §7.3-§7.7).
 *
 *   struct session ──► durable_session ──► durable_sub (U) ──► cursor per shard (V) ──► filter index of the shard
 *                            └► origins: packet identifier -> cursor and ordinal (W)
 *
 *   base          next                 head
 *    │ done, holes │ not sent yet       │
 *    ▼             ▼                    ▼
 *   ─┴─x──xx───────┴────────────────────┘      x: acknowledged out of order
 *
 * A caught-up cursor is fed by pushes (n == next). One that is behind reads when
 * there is room in the window; nothing waits in memory beyond a few messages.
 *
 * What a client was told is on disk before: the session (CLAIM) before CONNACK,
 * subscriptions (SUBC) before SUBACK, a QoS 2 packet identifier (WPUT) before its
 * PUBLISH, its release (WREL) before PUBREL. Progress of QoS 1 follows lazily (PROG).
 *
 * Ownership  of the session, but for its requests under way: they keep it until they are answered.
 * Threads    the session's worker.
 */
#include "broker/core/routing/topic_index.h"
#include "broker/lib/base/list.h"
#include "broker/lib/base/table.h"
#include "broker/lib/base/view.h"
#include "broker/lib/mqtt/topic.h"
#include "storage/shard/client/client_command.h"

struct claim;
struct connection;
struct connect;
struct conf_zone;
struct delivery;
struct durable;
struct durable_session;
struct message;
struct session;
struct sub_options;
struct sub_place;
struct subscription;
struct worker;

/* Does a session with this expiry live on disk, too? */
bool durable_wanted(const struct worker *w, const struct conf_zone *zone, uint32_t expiry_s);

/* ---- the session's life; all do nothing for a session that is not durable ---- */

/* For the connection that was granted the client id, or a kick: whatever the disk has of the session, or is to have.
 * connect_claimed(claim) follows. */
void durable_claim(struct claim *claim);
/* The session of a claim that was answered: it is durable from now on, or of a new epoch. */
void durable_attach(struct session *s, const struct claim *claim);
/* The claim was answered, but the connection has gone. */
void durable_unclaimed(struct claim *claim);
/* Another node has it: nothing is said about its rows any more. */
void durable_fenced(struct session *s);
/* Some are not answered. */
bool durable_has_requests(const struct session *s);
/* Is it the session `sid` as it was in `epoch` or before? */
bool durable_was(const struct session *s, uint64_t sid, uint32_t epoch);
void durable_detached(struct session *s);
/* It ends for good, or with the process. */
void durable_ended(struct session *s, bool for_good, bool has_expired);
/* Whether session.terminated for its expiry is left to whichever removes its row: durable_ended(), or the sweep of expired rows. */
bool durable_reports_expiry(const struct session *s);
/* The claim waits until everything the session had to say is on disk: let_go is repeated then. It was ended for good. */
void durable_follow(struct durable_session *ds, struct claim *claim);
/* Whether the claim can have the session now. False: the claim is kept, and let_go repeated when the session's requests are answered. */
MUST_USE bool durable_may_resume(struct session *s, struct claim *claim);
/* It leaves its worker with its cursors, and arrives on another. */
void durable_leave(struct session *s);
void durable_arrive(struct session *s);

uint64_t durable_sid(const struct session *s);
uint32_t durable_epoch(const struct session *s);
/* [SESSION_DROPS], what it has missed; NULL: not durable. */
uint32_t *durable_drops(const struct session *s);
/* The client leaves: a durable session remembers its connection for as long as it stays in memory. */
void durable_keep_client(struct session *s, const struct connection *c);
/* What it remembers, as the attributes of a row; empty while the client is connected, and for other sessions. */
struct view durable_last_attributes(const struct session *s);
/* Messages in the log that wait to be sent to its connected client. */
uint64_t durable_queue_len(const struct session *s);

/* ---- subscriptions ---- */

typedef void durable_subscribed_fn(void *arg, struct worker *w, bool ok);

struct durable_wish {
    const struct topic_filter *filter;    /* mounted */
    const struct sub_options  *options;
    bool                       retained;    /* it is to have retained messages */
    const struct sub_place *stream; /* not NULL: it reads these indexes of a stream, which are in place */
    unsigned stream_count;
};
/* They are in the topic index already. done() comes when they are on disk, and in the log's interest; maybe at once. */
void durable_subscribe(struct session *s, const struct durable_wish *wishes, unsigned count,
                       durable_subscribed_fn *done, void *arg);
/* Is about to leave the topic index. */
void durable_unsubscribe(struct session *s, const struct topic_filter *filter, durable_subscribed_fn *done, void *arg);

/* The plain subscription has been suspended, or is active again: its cursors stop or go on. */
void durable_follow_subscription_state(struct session *s, struct view filter);
/* Finds the end of a suspended subscription's backlog. Returns the number of reads; done() follows each, in a later turn, unless
 * the session has ended. */
MUST_USE unsigned durable_measure_backlog(struct session *s, struct view filter, void (*done)(struct session *s));
/* Its messages that are neither done nor in flight, as last measured. */
uint64_t durable_unsent_count(struct session *s, struct view filter);

/* ---- retained messages for a new subscription (durable_retained.c) ---- */

/*
 * A feature's way through them. They come by ascending durable_retained_order() of their topics, so that a number says
 * how far the subscription has got, whichever process goes on.
 */
struct retained_walk {
    struct node         link;          /* of the session's walks */
    struct durable_sub *sub;           /* while it is on that list */
    uint64_t            after;         /* begin: above this one */
    uint64_t            since_ms;      /* monotonic: what was retained later is in the log for it, if it has a QoS */
    void              (*room)(struct retained_walk *walk);    /* called when the session can take more; may end the walk */
};

uint64_t durable_retained_order(struct view topic);
/* Did the session's client publish it? What came out of the log names its publisher by another number. */
bool durable_is_publisher(const struct session *s, const struct message *m);
/* Does the log keep how far retained messages for this subscription have got? */
bool durable_keeps_retained(const struct session *s, const struct sub_options *o);
/* False: it is owed none, or SUBACK is still to come: session_owed_retained follows then. */
MUST_USE bool durable_walk_begin(struct session *s, const struct topic_filter *f, struct retained_walk *walk);
/* Does the subscription still want it? Else the walk is over. */
static inline bool durable_walk_goes_on(const struct retained_walk *walk)
{
    return node_linked(&walk->link);
}
/* The next one. False: no room; the reference stays with the caller. */
MUST_USE bool durable_walk_send(struct retained_walk *walk, const struct delivery *d);
/* It has had them all. */
void durable_walk_over(struct retained_walk *walk);
/* Whoever walks goes, and the subscription is still owed the rest. Nothing happens when the walk is over. */
void durable_walk_leave(struct retained_walk *walk);
/* The client is here: tells features which subscriptions are owed retained messages that nobody walks through. */
void durable_resume_retained(struct session *s);

/* ---- delivery ---- */

/* A push from the log: to all cursors of this filter on the worker. m NULL: n is the newest ordinal. Borrowed. */
void durable_pushed(struct worker *w, uint16_t shard, uint64_t fid, uint64_t n, struct message *m);
/* The worker has had all pushes below this stamp (arrival_order.h). */
void durable_set_horizon(struct worker *w, uint64_t horizon);
/* The filter's log_interest is a new one: it hears of the clients here that read it. */
void durable_count_here(struct worker *w, uint16_t shard, uint64_t fid);
/* Room in the window. */
void durable_pump(struct session *s);

/* The client's budget of bytes (cursor_schedule.h). These need a durable session. */
void durable_window_add(struct session *s, const struct message *m);
void durable_window_remove(struct session *s, const struct message *m);
void durable_window_recount(struct session *s);
bool durable_window_has_room(const struct session *s);
/* Of the messages that wait in its cursors, or behind them. */
size_t durable_held_bytes(const struct session *s);
/* An offline session leaves memory, and `s` is freed, if the disk has all of it. */
void durable_rest_if_idle(struct session *s);

/* The client has completed this identifier. */
void durable_completed(struct session *s, uint16_t packet_id);
/* PUBREC came: true when PUBREL waits for the disk and is sent later. */
MUST_USE bool durable_release(struct session *s, uint16_t packet_id);

/* ---- order: qos0_order.h, will_order.h ---- */

/* A QoS 0 message for this session goes through the log. */
void qos0_order_note_stored(struct session *s, const struct message *m);
/* For a QoS 0 delivery from memory. True: it waits, and its reference is taken over. */
MUST_USE bool qos0_order_defers(struct session *s, const struct delivery *d);
/* True: a will of this client is on its way, and connect_granted(claim) is called again after it. */
MUST_USE bool will_order_defers(struct durable *d, struct claim *claim);

/* ---- streams and queues: stream/collection_filter.c ---- */

#define STREAM_EARLIEST UINT64_C(0)
#define STREAM_LATEST   UINT64_MAX

/* Its views point into the filter that was asked for, or into the worker's arena. */
struct asked_collection {
    struct topic_filter kept;    /* with the mountpoint; `full` is what the client wrote */
    struct view         topics;  /* the collection's topic filter without the mountpoint: what access rules are asked about */
    struct view         name;
    uint64_t            from_us; /* streams: Unix time, STREAM_EARLIEST or STREAM_LATEST */
    const char         *refusal; /* NULL: it can be subscribed to. Otherwise a word for the log, */
    uint8_t             code;    /* and the code for SUBACK */
    bool                is_queue;
};

/* Whether the filter names a collection, now and on this node. */
bool collection_filter_applies(const struct worker *w, const struct topic_filter *asked);

/* `props` are those of the SUBSCRIBE. A collection that is named without its filter must have existed at `version`
 * (collections_version()), so that the client gets the one that it was authorized for. */
void collection_filter_resolve(struct session *s, const struct topic_filter *asked, struct view props, uint64_t version,
                               struct asked_collection *out);

/* Creates the collection if it is missing. done(), which may be NULL, follows when publishers on all nodes store into it. */
void collection_filter_provide(struct session *s, const struct asked_collection *a, durable_subscribed_fn *done,
                               void *arg);

/* The session's subscription that an UNSUBSCRIBE means. False: it has none to a collection of that name. */
MUST_USE bool collection_filter_subscribed(struct session *s, const struct topic_filter *asked,
                                           struct topic_filter *kept);

/* Of a plain subscription: the topic filter of its stream, or the filter itself if it names none. */
struct view collection_filter_topics(const struct worker *w, struct view filter);

/* ---- stream/stream_subscription.h ---- */

struct stream_subscriptions;

/* The plain subscription is in place. done(), which may be NULL, follows when its position is fixed, and on disk for a durable session.
 * A subscription that exists keeps its position. */
void stream_subscribe(struct session *s, const struct topic_filter *f, uint64_t from_us, durable_subscribed_fn *done,
                      void *arg);
/* The plain subscription is about to go. */
void stream_unsubscribe(struct session *s, struct view text);
/* Sends what there is room for. */
void stream_subscriptions_pump(struct session *s);
void stream_subscriptions_detached(struct session *s);
/* For a session without a connection that moves to another worker or ends. NULL stands for none in all three. */
struct stream_subscriptions *stream_subscriptions_take(struct session *s);
void                         stream_subscriptions_give(struct session *s, struct stream_subscriptions *all);
void                         stream_subscriptions_free(struct stream_subscriptions *all);
