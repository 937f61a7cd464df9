#pragma once
/*
 * copies.h - owed messages that have been copied out of an index, so that the messages between them can leave the disk.
 *
 *      floor                      dense floor                    head
 *        | o . . . . o . . . . . . . | x x x x x x x x x x x x x x |       o: a row of TABLE_VALUE    .: gone    x: index.h
 *
 * The floor keeps its meaning, and a message keeps its ordinal. Readers pass over the gaps. owed.h decides what is copied. The command
 * carries the messages, so that applying it reads no message file:
 *
 *   COPYOUT   kind1 fid8 after8 last8 { n8 seq8 message }      of the ordinals after ... last, only these are owed
 *
 * Threads    the state thread.
 */
#include "storage/shard/filters.h"

struct stored;

struct copies {
    uint64_t last;  /* the dense floor */
    uint64_t count;
    uint64_t bytes; /* their part of filter.kept_bytes */
};

/* For a filter without copies, `last` is its floor. */
struct copies copies_of(const struct filters *fs, const struct filter *f);

/* The tail and the runs have each ordinal above this one. */
static inline uint64_t filter_dense_floor(const struct filters *fs, const struct filter *f)
{
    return UNLIKELY(f->has_copies) ? copies_of(fs, f).last : f->floor;
}

/* How many messages the index has on disk or in memory. Not for a last-value index. */
uint64_t filter_held_count(const struct filters *fs, const struct filter *f);

void copyout_begin(struct buffer *command, uint64_t fid, uint64_t after, uint64_t last);
void copyout_add(struct buffer *command, uint64_t n, const struct stored *m);
void copies_copyout(struct shard *s, const struct apply_context *at, struct cursor *body, struct answer *out);

/* Deletes the copies from `first` to `last`. */
void copies_remove(struct shard *s, struct filter *f, uint64_t first, uint64_t last);
/* After all copies have been removed. */
void copies_forget(struct filters *fs, struct filter *f);
void copies_fini(struct filters *fs);

/* In the F row of a filter that has copies: last8 count8 bytes8. False: the row is damaged. */
void          copies_put(const struct filters *fs, const struct filter *f, struct buffer *row);
MUST_USE bool copies_get(struct filters *fs, struct filter *f, struct cursor *row);
