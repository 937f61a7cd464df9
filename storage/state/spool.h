#pragma once
/*
 * spool.h - rows on their way from one replica to another, in a file.
 *
 *   block of SPOOL_BLOCK bytes | block | ... | the last one, shorter
 *
 * Each is sealed as the values of the store are. Whoever was interrupted goes on
 * with the next block: they are read by number.
 *
 * Ownership  the database outlives it; the file stays until somebody removes it.
 * Threads    one at a time.
 */
#include "storage/state/state_machine.h"

struct spool;
struct state_db;

enum { SPOOL_BLOCK = 256 * 1024 };

/* A new file in place of what is there; ST_IO: logged. */
MUST_USE enum status spool_create(const char *path, const struct state_db *db, struct spool **out);
/* One that was finished. ST_NOT_FOUND; ST_IO: logged. */
MUST_USE enum status spool_open(const char *path, const struct state_db *db, struct spool **out);
void                 spool_close(struct spool *s);    /* NULL does nothing */
/* What is appended goes to the disk as it comes, and not all at once when somebody syncs. For a thread that may wait for it. */
void                 spool_write_behind(struct spool *s);

/* Any number of bytes; spool_finish() says whether it went well, and spool_blocks() does not rise when it does not. */
void                 spool_append(struct spool *s, struct view rows);
/* The same for state_machine.save(). */
struct rows_outlet   spool_outlet(struct spool *s);
/* Nothing follows; with `sync` it survives a power cut. ST_IO: also of what was appended before. */
MUST_USE enum status spool_finish(struct spool *s, bool sync);

/* Whole ones while it is written; all when it was finished. */
uint32_t             spool_blocks(const struct spool *s);
/* In place of what is in `out`. ST_CORRUPT, ST_IO: logged. */
MUST_USE enum status spool_read(struct spool *s, uint32_t block, struct buffer *out);
/* What it has, from the front. */
struct rows_source  *spool_rows(struct spool *s);
