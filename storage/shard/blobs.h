#pragma once
/*
 * blobs.h - tables B and L: payloads too large for an entry, and which messages name them (sessions.md §7.12).
 *
 *   BLOB, part 0 ‖ number ── BLOB, part 1 ... ‖ ── PUB that names it ‖ ──► L: who has the message ──► nobody: it goes
 *        └────────── ten minutes without another part or a PUB: it goes ──────────┘
 *
 * A blob counts who names it: ordinals of filters, a retained and a delayed
 * message. Its parts lie in memory until the next checkpoint writes them, each
 * blob into files of its own (body_store.h).
 *
 * Threads    the state thread; the checkpoint thread reads frozen parts.
 */
#include "broker/lib/base/table.h"
#include "storage/shard/command.h"
#include "storage/state/body_store.h"
#include "storage/state/state_machine.h"

struct filter;
struct shard;
struct stored;

struct kept_part {
    struct blob_place place;
    struct view       bytes;     /* owned */
};

struct kept_parts {
    struct kept_part *all;
    size_t            count;
    size_t            room;
    size_t            bytes;
};

/* Nobody names it yet. */
struct open_blob {
    uint64_t blob;
    uint64_t time_ms;            /* the entry's of its last part */
};

struct blobs {
    struct kept_parts fresh;     /* since the last checkpoint */
    struct kept_parts frozen;    /* by ascending place */
    struct open_blob *open;
    size_t            open_count;
    uint64_t         *dead;      /* their parts go with the next checkpoint */
    size_t            dead_count;
    uint64_t         *deleting;  /* rows of E that the next checkpoint takes out */
    size_t            deleting_count;
    struct table      retained;  /* by topic: which retained messages name one */
};

/* ---- commands ---- */

void blobs_part(struct shard *s, const struct apply_context *at, struct cursor *body, struct answer *out);

/* ---- who names it; m has STORED_BLOB ---- */

/* One more names the blob; false: it is not there, or not whole. */
MUST_USE bool blobs_hold(struct shard *s, const struct stored_message *m);
/* One less. The last takes it along. */
void blobs_let_go(struct shard *s, const struct stored_message *m);
/* The filter's newest message names it, until the floor has passed. */
void blobs_link(struct shard *s, struct filter *f, const struct stored *m);
void blobs_unlink(struct shard *s, struct filter *f);
/* These messages have gone from above the floor. */
void blobs_unlink_range(struct shard *s, const struct filter *f, uint64_t first, uint64_t last);
/* Message n has gone from above the floor. */
void blobs_unlink_one(struct shard *s, const struct filter *f, uint64_t n);
/* The topic has another retained message; NULL: none. Whether they name blobs is seen here. */
void blobs_retain(struct shard *s, struct view topic, const struct stored_message *m);
/* Those nobody named in time. At a new minute of entry time. */
void blobs_forget_open(struct shard *s, uint64_t time_ms);

/* ---- parts ---- */

/* In place of what is in `room`. ST_NOT_FOUND, ST_CORRUPT, ST_IO. */
MUST_USE enum status blobs_read(const struct shard *s, struct blob_place place, struct buffer *room);
/* ... if it is in memory. */
MUST_USE bool blobs_find(const struct shard *s, struct blob_place place, struct buffer *room);
/* As another replica had it. */
void blobs_put_back(struct shard *s, struct blob_place place, struct view bytes);
/* How many parts a B row says there are; false: damaged. */
MUST_USE bool blobs_parse_parts(struct view value, uint32_t *parts);

void blobs_freeze(struct shard *s);
void blobs_drop_frozen(struct shard *s);
/* Takes out those whose parts may be deleted when the rows that name them have left the image; *count of them, to be
 * freed. Before rows_freeze(): table E remembers them over a crash. */
uint64_t *blobs_take_dead(struct shard *s, size_t *count);
/* Another replica's rows take the place of ours: what these do not name has ended. Before they go. */
void      blobs_end_all(struct shard *s);

/* Reads B, L and E, after the filters. False: damaged; logged. */
MUST_USE bool blobs_load(struct shard *s);
void          blobs_fini(struct blobs *b);
