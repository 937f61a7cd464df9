#pragma once
/*
 * log_channel_parts.h - what the files behind log_channel.h share.
 *
 *   log_channel_items.c   makes items of messages, and uploads large payloads first
 *   log_channel.c         collects items in batches, proposes them and handles the answers
 *   log_channel_rounds.c  on a single node, offers the batches for commit rounds instead
 *
 * Threads    the worker's.
 */
#include "broker/core/durable/durable.h"
#include "broker/core/durable/feed/log_channel.h"

enum { ARRIVAL_TO_BE_STAMPED = 1 };    /* as stored_message.arrival, until the item is in a batch */

struct batch_item {
    struct pending_ack *ack;
    bool                matched;
    bool                delayed;    /* nobody has it yet */
    bool                again;      /* DUP was set */
    bool                in_parts;   /* its payload went ahead */
    uint8_t             fence_slot; /* for retained_fence_leave() */
    bool                is_pending_qos0;    /* for pending_qos0_remove() */
    uint32_t            len;        /* in the command */
    uint32_t            number;     /* in its worker's offer, for arrival_order.h; 0: it gets no stamp from there */
    struct message     *unrouted;   /* one reference: to be routed when it is new; NULL: has been */
    bool                to_groups;  /* ... to them alone: the others have it */
    struct message     *retained;   /* one reference: hook_retained_logged() is told; or NULL */
    struct id_request  *id_request; /* NULL: there is none, or it was told */
};

struct batch {
    struct durable_request request;
    struct batch          *next;
    struct log_channel    *channel;
    struct batch_item     *items;
    uint64_t               number;
    unsigned               count;      /* 0: it only takes the number of one that was refused */
    unsigned               capacity;
    size_t                 bytes;      /* of its items */
    uint64_t               begun_ns;
    uint64_t               proposed_ns;
    uint64_t               due_ms;     /* the earliest of its items (sync_pace.h) */
    bool                   is_answered;     /* and waits for the answers of earlier ones */
    bool                   is_pipelined;    /* an earlier one was under way when it was proposed */
    bool                   is_repeated;     /* it, or one before it, was refused */
};

struct log_channel {
    struct worker       *worker;
    struct log_channels *all;
    struct node          filled;       /* log_channels.filled or .delayed */
    uint16_t             shard;
    uint64_t             number;       /* of the last batch that was begun */
    uint64_t             stored;       /* of the last that is on disk, */
    uint64_t             refused;      /* and of the last that the shard did not take */
    uint64_t             stored_ms;    /* when `stored` was answered; 0: never */
    struct batch        *under_way;    /* oldest first */
    struct batch        *waiting;      /* oldest first; the last is being filled */
    struct batch        *last;
    uint64_t             last_held;    /* the number of its last item in log_channels.held */
    uint64_t             released;     /* `number` after an item last left that list */
};

/* Encodes the item into the batch that is being filled, which takes over the references of `entry`. */
void log_channel_append(struct log_channel *ch, const struct pub_item *item, struct batch_item entry);
/* The item will not be stored. Its publisher gets no acknowledgement, and its references are released. */
void batch_item_abandon(const struct batch_item *item);
/* The same for all items that wait for an upload. */
void log_channel_abandon_held(struct log_channel *ch);
/* Whether one of its items up to this number still waits for an upload. */
bool log_channel_holds_item(const struct log_channel *ch, uint64_t last);

/* The next flush looks at the channel. */
void log_channel_mark_filled(struct log_channel *ch);
/* Removes and returns the oldest waiting batch, which must exist. */
struct batch *log_channel_take_next(struct log_channel *ch);
/* Appends to the batches under way. */
void log_channel_set_under_way(struct log_channel *ch, struct batch *b, uint64_t now_ns);
/* The newest batch under way, which was only offered, waits again. */
void log_channel_take_back(struct log_channel *ch);

/* Offers all waiting batches for a commit round, so that no message is proposed before an earlier one. */
void log_channels_offer(struct log_channels *all);
/* Batches that no round has taken go back to their channels, and can be filled further. */
void log_channels_withdraw_offer(struct log_channels *all);
