#pragma once
/*
 * body_store.h - message bodies on disk, by generation (sessions.md §6.2).
 *
 * Each checkpoint with bodies takes the next generation of this node and
 * writes them sorted into files of their own, ingested before the batch that
 * makes the generation known:
 *
 *      gen4 t2 fid8 n8 -> body        what it holds is storage/shard/bodies.h's to say
 *      FFFFFFFF t2 blob8 part4 -> payload bytes, files of their own for each blob
 *
 * A generation belongs to one topic shard. Which ordinals lie in which is in
 * the I rows of the shard, and so is when one is dead; a generation above the
 * recorded one is an orphan of a crash and dropped at open. Parts of blobs may
 * stay behind: the log brings the same parts again.
 *
 * Ownership  bytes given to the writer are copied; views read are good until the next read.
 * Threads    writing and dropping: the checkpoint thread. Reading: any.
 */
#include "broker/lib/base/buffer.h"
#include "broker/lib/base/status.h"

struct state_db;
struct body_writer;
struct body_reader;

struct body_place {
    uint64_t fid;
    uint64_t n;
};

struct blob_place {
    uint64_t blob;
    uint32_t part;
};

/* ---- writing -------------------------------------------------------------------------------------------------------- */

struct body_writer *body_writer_new(struct state_db *db, uint16_t t, uint32_t generation);
/* Ascending (fid, n). */
void body_writer_put(struct body_writer *w, struct body_place place, struct view body);
/* Ascending (blob, part). */
void body_writer_put_blob(struct body_writer *w, struct blob_place place, struct view bytes);
/* All is on disk on return, and the writer freed. Returns the bytes of keys and values. */
uint64_t body_writer_finish(struct body_writer *w);

/* ---- reading -------------------------------------------------------------------------------------------------------- */

/* Bodies of one filter in one generation from ordinal n_first on, as of now. A reader holds on to files that are
 * dropped meanwhile: for one turn, not for a session's life. */
struct body_reader *body_reader_open(struct state_db *db, uint16_t t, uint64_t fid, uint32_t generation,
                                     uint64_t n_first);
/* ST_NOT_FOUND: no more. ST_CORRUPT, ST_DENIED: ordinal *n, if it exists, cannot be read; the next call goes on behind
 * it. ST_IO: nothing more can. All but the first are logged. */
MUST_USE enum status body_reader_next(struct body_reader *r, uint64_t *n, struct view *body);
void body_reader_close(struct body_reader *r);

/* Moves *place to the generation's first body at or above it. False: there is none, or it cannot be read. */
MUST_USE bool body_seek_place(struct state_db *db, uint16_t t, uint32_t generation, struct body_place *place);

/* One part of a blob, in place of what is in `room`. ST_NOT_FOUND, ST_CORRUPT, ST_IO. */
MUST_USE enum status body_get_blob(struct state_db *db, uint16_t t, struct blob_place place, struct buffer *room);

/* ---- reclaim -------------------------------------------------------------------------------------------------------- */

/* Not before the batch without its I rows is written: checkpoint.h does both. */
void body_drop_generation(struct state_db *db, uint32_t generation);
void body_drop_blob(struct state_db *db, uint16_t t, uint64_t blob);
/* Those of all blobs of the shard. */
void body_drop_blobs(struct state_db *db, uint16_t t);
/* All generations above it: at open, before the checkpoint thread runs. ST_CORRUPT, ST_IO. */
MUST_USE enum status body_drop_orphans(struct state_db *db, uint32_t newest_known);
/* Calls fn for each generation there is, ascending: to find those without I rows. Nothing is read of most, so one that was
 * dropped may be among them. ST_CORRUPT, ST_IO. */
MUST_USE enum status body_generations(struct state_db *db, void (*fn)(void *arg, uint32_t generation, uint16_t t),
                                      void *arg);
