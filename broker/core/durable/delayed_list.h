#pragma once
/*
 * delayed_list.h - messages that wait in the log for their time, for those who want to see them.
 *
 * Ownership  the list is the caller's, with a reference of each message.
 * Threads    any that may wait; not a worker, nor the state thread.
 */
#include "broker/lib/mqtt/message.h"

struct durable;

struct delayed_message {
    uint64_t        due_ms;          /* UTC */
    uint64_t        published_ms;    /* UTC */
    uint64_t        seq;
    uint16_t        shard;
    struct message *message;
    uint32_t        expiry_s;        /* with MESSAGE_EXPIRES: its life from due_ms on */
    bool            in_parts;        /* the payload is large and was not read: `message` has a reference instead */
};

/* Up to `max` of each shard, by time. False: there was no answer for some shard in time (awaited.h). */
MUST_USE bool delayed_list(struct durable *d, size_t max, struct delayed_message **out, size_t *count);
/* All of them, with the large payloads of this node's shards. */
MUST_USE bool delayed_list_whole(struct durable *d, struct delayed_message **out, size_t *count);
/* It will not be published, on any node. ST_NOT_FOUND: it was already; ST_IN_DOUBT: no answer in time, it may go yet. */
MUST_USE enum status delayed_remove(struct durable *d, const struct delayed_message *m);
void   delayed_list_free(struct delayed_message *list, size_t count);
