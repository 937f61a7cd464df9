#pragma once
/*
 * collections.h - the indexes of streams and queues in a topic shard (sessions.md §7.13); for the files of storage/shard.
 *
 * Such an index is a filter that no session keeps alive: COLLECT creates it and UNCOLLECT removes it. The floor of a stream
 * rises only by age and size, and that of a queue also by GDONE. Its state lies behind the filter's text, and at the end of its F row.
 *
 * Threads  the state thread.
 */
#include "storage/shard/collection/collection_command.h"
#include "storage/shard/filters.h"

struct stored;

struct collection_index {
    struct collection_rules rules;
    uint64_t                last_us;  /* the stamp of its newest message */
    uint64_t                values;   /* last-value: how many messages it has */
    uint64_t                news;     /* last-value: rows of TABLE_NEWS */
    uint64_t                failures; /* rows of TABLE_FAILURE */
    uint64_t                dropped;  /* messages that were lost: from a queue to any limit, from a stream to the quota */
    uint64_t                oldest_us; /* this replica's cache: the stamp of message oldest_n */
    uint64_t                oldest_n;
    uint64_t                news_from; /* upper half of the digest at which this replica's last news ended; not stored */
    uint64_t                done_ms;  /* store time of the latest GDONE that this replica has applied; not stored */
};

static inline size_t collection_index_offset(size_t text_len)
{
    return (max_size(sizeof(struct filter), offsetof(struct filter, text) + text_len) + 7) / 8 * 8;
}

/* f->is_collection holds. */
static inline struct collection_index *collection_index_of(struct filter *f)
{
    return (void *)((char *)f + collection_index_offset(f->text_len));
}

static inline bool filter_is_last_value(struct filter *f)
{
    return f->is_collection && collection_index_of(f)->rules.flags & COLLECTION_LAST_VALUE;
}

/* The stream's or queue's own index, not its dead letters. NULL: there is none. */
struct filter *collection_index_find(const struct shard *s, uint64_t id);

/* ---- commands ---- */

void collections_collect(struct shard *s, const struct apply_context *at, struct cursor *body, struct answer *out);
void collections_uncollect(struct shard *s, const struct apply_context *at, struct cursor *body, struct answer *out);
void collections_qfail(struct shard *s, const struct apply_context *at, struct cursor *body, struct answer *out);

/* ---- for index.c and filters.c ---- */

/* Gives the message a stamp above `last_us`, the highest of the collections that take it. Its sender lies in s->annex from
 * then on. is_due: it was delayed, and counts as published now. */
void collection_stamp(struct shard *s, const struct apply_context *at, struct stored_message *m, uint64_t last_us,
                      bool is_due);
/* The index has a new message, with the stamp that was given last: applies the limits. */
void collection_appended(struct shard *s, struct filter *f);
/* TRIM. */
void collection_trim(struct shard *s, struct filter *f, uint64_t n, enum trim_reason why);
/* The floor has risen. */
void collection_reclaim(struct shard *s, struct filter *f);
/* The filter goes. */
void collection_delete_rows(struct shard *s, struct filter *f);

/* The end of an F row. */
void          collection_index_put(struct filter *f, struct buffer *row);
MUST_USE bool collection_index_get(struct filter *f, struct cursor *row);
