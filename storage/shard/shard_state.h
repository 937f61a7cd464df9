#pragma once
/*
 * shard_state.h - struct shard, for the files of this folder alone.
 *
 * Each table's file has its commands as functions of this form:
 *
 *      void <table>_<command>(shard, where it stands, body behind the kind, answer)
 *
 * They may read rows, the entry's time and the command, and nothing else: no
 * clock, no seeded hash, no address may reach a row or an answer.
 */
#include "broker/lib/base/buffer.h"
#include "storage/shard/blobs.h"
#include "storage/shard/filters.h"
#include "storage/shard/index.h"
#include "storage/shard/merge.h"
#include "storage/shard/shard.h"
#include "storage/state/rows.h"

struct client_shard;
struct queues;
struct shard_checkpoint;

struct shard {
    struct state_machine machine;
    struct state_store  *store;
    struct rows         *rows;
    struct placement     placement;
    struct shard_events  events;         /* all NULL: nobody listens */
    const struct client_events *client_events;
    void                *owner;
    uint16_t             t;              /* its group, as the keys say it */
    uint64_t             image_index;
    bool                 partial;        /* a restore is under way, or was cut off: the rows are no state */
    size_t               restore_memory;
    uint64_t             time_ms;        /* of the last entry */
    uint64_t             arrival;        /* the newest arrival stamp: producers.h */
    uint64_t             longest_pause_ms; /* between two entries that this process has applied */
    uint64_t             entry_index;    /* of the last message; how many messages that entry had: */
    uint32_t             entry_messages;
    uint64_t             published;      /* items of PUB commands, for metrics only */
    struct filters       filters;
    struct index         index;
    struct blobs         blobs;
    struct merge         merge;          /* of the checkpoint under way */
    size_t               limits_at;      /* limits.c: the slot of filters.by_fid that is looked at next */
    size_t collections_at; /* likewise of filters.collections: for their age, */
    size_t news_at; /* and for their news */
    uint64_t stamp_us; /* collection_stamp() gave it last, */
    struct buffer annex; /* with this sender */
    size_t               loaded_dirty, loaded_frozen;    /* bytes: shard_loading.h */
    struct ddrop         delayed_from;   /* table D has no row below it, so readers need not pass the deleted ones */
    long long            delayed;        /* rows of table D */
    uint64_t             retained;       /* rows of table T, */
    bool                 counts_retained;    /* once shard_retained_count() has been called */
    struct client_shard *client;
    struct queues       *queues;         /* replicated action queues; NULL in an image that is only read */
    struct mailbox      *reply;
    struct shard_checkpoint *checkpoint; /* under way, or NULL */
    struct buffer        room;           /* a value read */
    struct buffer        value;          /* a value being made */
};

static inline struct shard *shard_of(const struct state_machine *sm)
{
    return CONTAINER_OF(sm, struct shard, machine);
}

/* An empty value with its layout's version, to be appended to and given to shard_put(). */
struct buffer *shard_value(struct shard *s);
void           shard_put(struct shard *s, struct view key);
/* The value behind its version. False: no row, or one of an unknown layout. */
MUST_USE bool shard_get(struct shard *s, struct view key, struct cursor *value);
/* Calls fn for each row of a table in key order until it answers false, which is then the result. */
typedef bool  shard_row_fn(struct shard *s, struct view key, struct view value);
MUST_USE bool shard_each(struct shard *s, enum state_table table, shard_row_fn *fn);
/* Filters, runs and the client role from the rows there are; listeners are told. False: damaged; logged. */
MUST_USE bool shard_load(struct shard *s);
/* Forgets all that was loaded, not the rows. */
void          shard_unload(struct shard *s);
/* Logs what is wrong with the store, once, and answers false. */
bool shard_damaged(const struct shard *s, const char *table, uint64_t id);
