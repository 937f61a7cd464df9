#pragma once
/*
 * collection_append.h - a message on its way into streams and queues: its annex (storage/shard/collection/annex.h).
 *
 * Keys are computed here, on the publisher's worker, because a key expression may use what only the connection knows.
 *
 * Threads    a worker with a store.
 */
#include "broker/lib/base/view.h"

struct annex_writer;
struct collection;
struct message;
struct pending_ack;
struct session;
struct worker;

void annex_writer_free(struct annex_writer *a); /* NULL does nothing */

/* The sender to store, with its annex; good until the next call. No `p`: no collection takes the message. `publisher` may be NULL. */
struct view collection_annotate(struct worker *w, const struct message *m, const struct session *publisher,
                                uint16_t shard);

/* Adds the message to the index with this text and to nothing else. `sender` has the annex. `ack` is answered when it is on disk. */
void collection_append_only(struct worker *w, struct view text, const struct message *m, struct view sender,
                            struct pending_ack *ack);
/* The same for a new message, which gets its stamp and its key. */
void collection_append_to(struct worker *w, const struct collection *c, const struct message *m,
                          struct pending_ack *ack);
/* The same for one that comes from another index of the collection: it keeps its key, and counts as published now. */
void collection_move(struct worker *w, struct view text, const struct message *m, struct pending_ack *ack);
