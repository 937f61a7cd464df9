#pragma once
/*
 * big_message.h - messages whose payload lies in the log in parts, put together for those who are to have them
 * (sessions.md §7.12).
 *
 * One copy for all sessions that are sent it at about the same time: it is
 * kept while somebody has it, and let go a second or two after.
 *
 * Ownership  the node's feed (log_feed.h).
 * Threads    the state thread.
 */
#include "broker/lib/base/status.h"

struct big_messages;
struct durable;
struct letter;
struct message;
struct shard;

/* What clients have not taken yet is at most max_bytes together, or one message. Messages that stay open for some seconds may
 * take another eighth of the memory limit. */
struct big_messages *big_messages_new(struct durable *d, size_t max_bytes);
void                 big_messages_free(struct big_messages *all);

/* `stub` came from the shard, which another node may have, and has MESSAGE_IN_PARTS. Copies a few MB and answers
 *   ST_OK         *out is the whole message, one reference
 *   ST_AGAIN      it is not whole yet: `again` is opened on the state thread when this is to be called again
 *   ST_BUSY       clients have too much they have not taken: later
 *   ST_NOT_FOUND  it was dropped meanwhile
 *   ST_CORRUPT, ST_IO  it cannot be read; logged */
MUST_USE enum status big_message_get(struct big_messages *all, uint16_t shard, const struct message *stub,
                                     struct message **out, struct letter *again);
/* All at once, whatever the clients have; of a shard of this node. NULL: it cannot be read, or is gone. */
struct message *big_message_now(struct big_messages *all, const struct shard *s, const struct message *stub);
/* The same of another node's shard, part by part: as big_message_get(), but never ST_BUSY. */
MUST_USE enum status big_message_fetch(struct big_messages *all, uint16_t shard, const struct message *stub,
                                       struct message **out, struct letter *again);
/* Once a second. */
void big_messages_tidy(struct big_messages *all);

/* What answers FAR_BIG_PART (shard_far.h: blob8 part4): one of these in a byte, then the part. */
enum big_part { BIG_PART = 1, BIG_PART_GONE = 2, BIG_PART_UNREADABLE = 3 };
