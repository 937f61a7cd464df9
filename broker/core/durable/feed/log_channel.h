#pragma once
/*
 * log_channel.h - messages of one worker on their way into one shard's log (sessions.md §5.1, §7.1).
 *
 *   publish ──► batch being filled ──► batches under way ──‖──► answers: PUBACK, PUBREC
 *                                      (numbered, answered in order)
 *
 * Group commit: what arrives while a batch is being written is the next batch. On a single node the batches of all channels
 * also go to the log together (commit_rounds.h). Under load a batch follows the one before without waiting for its answer.
 *
 * Threads    the worker's.
 */
#include "broker/lib/base/list.h"
#include "broker/lib/base/view.h"

struct connection;
struct event;
struct id_request;
struct log_channel;
struct message;
struct pending_ack;
struct pub_item;
struct session;
struct will_receipt;
struct worker;

/* What a publish adds to the message. */
struct log_publish {
    struct session     *session;       /* the publisher's, or NULL */
    uint16_t            packet_id;     /* of a QoS 2 PUBLISH of a durable session: a receipt is wanted; else 0 */
    struct id_request  *id_request;    /* with that; or NULL */
    bool                wants_fence;   /* it is a QoS 1 PUBLISH of a durable session: durable_fence_item() */
    bool                receipt_only;
    bool                matched;       /* somebody took it already: never 0x10 */
    bool                again;         /* DUP was set */
    bool                route_after;   /* to the others only when the log has not had it before */
    bool                groups_after;  /* to shared groups only when the log has said which of them it has it for */
    bool                unretained;    /* its RETAIN is for subscribers alone */
    bool                replaces;      /* ... or to be retained only in place of another: PUB_REPLACES */
    struct message     *retained;      /* hook_retained_logged() is told of it; or NULL */
    uint8_t             fence_slot;    /* retained_fence_enter() has counted it; or 0 */
    bool                is_pending_qos0;    /* pending_qos0_add() has counted it */
    uint64_t            due_ms;        /* UTC; delayed; 0: now */
    const struct will_receipt *will;   /* it is one: the log takes it once (will.h) */
    uint64_t            publisher;     /* without a session: what is stored as its publisher */
    struct view         served;        /* shared groups that have it, as in struct pub_item */
    bool                only_groups;   /* ... or rather the only ones that are to get it: PUB_ONLY_GROUPS */
    struct pending_ack *ack;           /* answered when it is on disk; NULL: nobody waits */
};

/* Of all channels of a worker, which owns it. */
struct log_channels {
    struct list    filled;         /* those with a batch that nobody has looked at since */
    struct list    delayed;        /* those whose batch waits to share a sync (sync_pace.h) */
    struct list    held;           /* items that wait for an upload, oldest first (log_channel_items.c) */
    size_t         bytes;          /* not answered yet: publishers are held above a limit */
    unsigned       under_way;      /* batches that are proposed, or offered for a round */
    uint64_t       last_arrival;   /* the newest stamp; in rounds, the highest number in the offer (arrival_order.h) */
    struct worker *in_rounds;      /* the worker, if it takes part in commit rounds; else NULL, and the rest is unused */
    struct event  *overdue;        /* wakes the worker while its offer is held */
    bool           has_offered;    /* an offer that a round may not have taken yet */
    bool           is_counted;     /* as one in durable.outstanding, which does not know of offers */
    struct event  *delay_timer;    /* a timerfd that ends a commit delay; NULL: no descriptor was free */
    bool           delay_is_over;  /* the worker has to offer again */
};
void log_channels_init(struct log_channels *all);
/* From now on batches are proposed through durable.rounds; and no longer, before the channels are freed. */
void log_channels_join_rounds(struct log_channels *all, struct worker *w);
void log_channels_leave_rounds(struct log_channels *all);
/* Proposes what was gathered, unless it has to wait for the batches under way. */
void log_channels_flush(struct log_channels *all);
/* A reader of the log arrives: all workers propose the batches that wait to share a sync. */
void log_channels_release_delayed(struct worker *w);

struct log_channel *log_channel_new(struct worker *w, struct log_channels *all, uint16_t shard);
/* A batch under way is answered without it. */
void log_channel_free(struct log_channel *ch);

/* Does its payload go ahead in parts (log_upload.h)? With properties that no entry has room for. */
bool log_channel_splits(const struct message *m);
/* It is on its way from here on; its publisher may be held until then. */
void log_channel_add(struct log_channel *ch, struct message *m, const struct log_publish *p);
/* The same for an item with `lanes`. `ack` may be NULL. */
void log_channel_add_to_lanes(struct log_channel *ch, const struct pub_item *item, struct pending_ack *ack);
/* The same where the record has parts_bytes: the payload of `m` goes ahead, and the record gets its blob. Later items of its topic or
 * stream wait behind it. `publisher` is not read meanwhile, and may be NULL. */
void log_channel_upload_to_lanes(struct log_channel *ch, const struct pub_item *item, struct pending_ack *ack,
                                     struct message *m, struct connection *publisher);
uint16_t log_channel_shard(const struct log_channel *ch);
/* Publishers are told now what they would be told when their messages are on disk (durable_sessions.unsure = accept). */
void log_channel_accept(struct log_channel *ch);
/* What was not proposed yet, and whose clients were sent away with it (durable_sessions.ack_timeout), goes: it comes again, each time one
 * more copy. */
void log_channel_shed(struct log_channel *ch);
/* For who adds without an acknowledgement and wants to know: what was added so far is on disk when this
 * number is, also a payload that goes in parts. */
uint64_t      log_channel_newest(const struct log_channel *ch);
MUST_USE bool log_channel_is_stored(const struct log_channel *ch, uint64_t number);
