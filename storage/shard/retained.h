#pragma once
/*
 * retained.h - table T: the retained message of each topic, in the same command as its store.
 *
 * A row whose deadline has passed stays until it is replaced, or until somebody who met it says so (TEND); who reads it looks
 * at the deadline.
 *
 * Threads: the state thread, unless said otherwise.
 */
#include "storage/shard/stored.h"

struct answer;
struct apply_context;
struct buffer;
struct cursor;
struct shard;

struct retained_row {
    uint64_t              seq;
    struct stored_message message;    /* views into the value; it has the times of the row, too */
};
/* False: damaged. Thread: any. */
MUST_USE bool retained_row_get(struct view value, struct retained_row *out);

/* Whether it takes the place of its topic's. */
static inline bool retained_wants(const struct stored_message *m)
{
    return (m->flags & (STORED_RETAIN | STORED_UNRETAINED)) == STORED_RETAIN;
}

/* Puts the row, or deletes it when the payload is empty [MQTT-3.3.1-6]. */
void retained_set(struct shard *s, const struct stored_message *m, const struct stored *one);
MUST_USE bool retained_has(struct shard *s, struct view topic);
/* Writes the form of CMD_TEND that deletes the topic's message only if that has this time. From feature level 12 on. Thread: any. */
void retained_put_conditional_delete(struct buffer *command, struct view topic, uint64_t time_ms);
/* CMD_TEND. */
void retained_end(struct shard *s, const struct apply_context *at, struct cursor *body, struct answer *out);
/* Tells shard_events.retained of each row there is. False: damaged; logged. */
MUST_USE bool retained_tell_all(struct shard *s);
