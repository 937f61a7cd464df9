#pragma once
/*
 * deltas.h - what of another node's rows lies here already, found as rsync finds it: only the rest has to travel.
 *
 *   their rows    | part 0 | part 1 | part 2 | part 3 | ...         digests of all parts come first
 *                      |        |                |
 *   rows here     ...| part 0 | part 1 |.....| part 3 |.......      looked for at every byte: rows came and went between
 *
 * A part is the same when SHA-256 says so, with the copy's number in front and cut to 128 bits. So what is put together
 * here is what lies there, byte by byte; from where it was taken does not matter, nor of which index that is.
 *
 * Digests are half a percent of the rows. In memory are 48 bytes for each part, some MB at most:
 * large copies have large parts.
 *
 * Ownership  rows here are the caller's, and outlive it.
 * Threads    one at a time.
 */
#include "storage/state/spool.h"

enum {
    DELTAS_SLICES = 64,                            /* of a block: a bit for each that is asked for */
    DELTAS_SLICE = SPOOL_BLOCK / DELTAS_SLICES,    /* bytes; parts are one or more */
    DELTAS_SOURCES = 2,
};

/* ---- who has the rows ---- */

/* Appends the digests of a block's parts, of `part` bytes each; an incomplete one at the end has none. False: there is no
 * such part, or no digest to be had. */
MUST_USE bool deltas_digest(uint64_t id, struct view block, uint32_t part, struct buffer *out);
/* Appends those slices of the block. */
void          deltas_pick(struct view block, uint64_t slices, struct buffer *out);

/* ---- who lacks them ---- */

struct deltas;

/* For a copy of so many blocks. What lies `here` may be incomplete or damaged; NULL: nothing. */
struct deltas *deltas_new(uint64_t id, uint32_t blocks, struct spool *const here[static DELTAS_SOURCES]);
void           deltas_free(struct deltas *d);    /* NULL does nothing */

uint32_t       deltas_part(const struct deltas *d);
/* Digests are here of so many blocks, */
uint32_t       deltas_digested(const struct deltas *d);
/* and now of `blocks` more. False: it cannot be theirs. */
MUST_USE bool  deltas_learn(struct deltas *d, uint32_t blocks, struct view digests);
/* Looks through one more block of what lies here. False: there was none. */
MUST_USE bool  deltas_search(struct deltas *d);
/* The slices of a block that are not here. */
uint64_t       deltas_lacking(const struct deltas *d, uint32_t block);
/* The whole block in place of what is in `out`, with the slices that were lacking. False: they are not that, or what lies here
 * cannot be read any more. */
MUST_USE bool  deltas_join(struct deltas *d, uint32_t block, struct view lacking, struct buffer *out);
