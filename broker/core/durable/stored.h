#pragma once
/*
 * stored.h - a message of memory as a message of the log, and back.
 *
 * Memory counts a Message Expiry Interval from a monotonic instant; the log has
 * a deadline in UTC, so that it runs on while the broker does not.
 */
#include "storage/shard/command.h"

struct buffer;
struct cursor;
struct message;
struct worker;

/* Who published it, "clientid\0username", for the log and for other nodes: empty if they do not need it. */
struct view sender_told(const struct message *m);
/* Views into m. */
struct stored_message stored_of(const struct worker *w, const struct message *m);
/* The monotonic instant of a time in UTC; 0 when that was before this machine started. */
uint64_t instant_of(uint64_t unix_ms);
/* As if it had been received then, with what is left of its life unchanged. Nobody else has it yet. */
void message_date_back(struct message *m, uint64_t received_unix_ms);
/* A message of its own. Its expiry may have passed: message_remaining() says so. */
struct message *message_of_stored(uint64_t now_unix_ms, uint64_t now_ms, const struct stored_message *stored);

/* A message that came out of the log, for another node: as the log has it. time_ms: when it arrived, UTC, or 0. */
void logged_message_put(struct buffer *b, const struct message *m, uint64_t time_ms);
/* ... and there: one reference. NULL: there is none, and the cursor has failed. */
MUST_USE struct message *logged_message_get(struct cursor *c, uint64_t *time_ms);
