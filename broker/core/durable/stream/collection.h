#pragma once
/*
 * collection.h - the streams and queues of the cluster. "Collection" stands for either.
 *
 * Each is a row of TABLES_COLLECTIONS, which is the authority; the indexes in the shards follow it (collection_upkeep.h).
 *
 *      key     's' or 'q', name            'r': a replay (broker/admin/streams/replay.h)
 *      value   01 id8 revision4 | the JSON of collection_to_json()
 *
 * Ownership  a struct collection is immutable and counted; a change makes a new one. The registry is the broker's.
 * Threads    any, unless a function says otherwise.
 */
#include <jansson.h>
#include <stdatomic.h>

#include "broker/core/durable/durable.h"
#include "storage/shard/collection/collection_command.h"

struct broker;
struct collections;
struct conf;
struct conf_report;
struct message;
struct tables_request;
struct variform;
struct worker;

enum collection_kind { COLLECTION_STREAM, COLLECTION_QUEUE, COLLECTION_KINDS };
enum queue_strategy { QUEUE_RANDOM, QUEUE_LEAST_INFLIGHT, QUEUE_ROUND_ROBIN };

enum { QUEUE_SHARD_SLOTS = 16, QUEUE_PUBLISHER_SLOTS = 128 };

/* What this node has learnt of a queue, and keeps when its last consumer leaves. Relaxed atomics: each is only a hint. */
struct queue_memory {
    atomic_uint       suspects;                            /* jobs to be sent one at a time, because a consumer failed with several */
    _Atomic(uint64_t) done[QUEUE_SHARD_SLOTS];             /* by shard: the ordinal of the last acknowledged job */
    _Atomic(uint64_t) given_us[QUEUE_PUBLISHER_SLOTS];     /* by publisher: the newest origin stamp that was given out */
    _Atomic(uint64_t) stalled_ms;                          /* monotonic: when a consumer last held jobs too long; or 0 */
};

struct collection {
    atomic_uint             _refs;
    atomic_bool             is_outdated; /* it has been changed or deleted since */
    enum collection_kind    kind;
    uint64_t                serial; /* collections_version() when this node first saw its ID */
    struct view             name;   /* "/FILTER" if an older prefix created it; NUL-terminated, like the next two */
    struct view             filter;
    struct view             text; /* of its indexes (collection_command.h) */
    struct collection_rules rules;
    bool                    gives_way; /* a subscription created it without a written retention, and nobody has edited it */
    bool                    is_discardable; /* parts_stream.h */
    char                   *key_expression;
    struct variform        *key;              /* NULL: the key is the client ID */
    uint64_t                read_max_unacked; /* streams */
    enum queue_strategy     strategy;         /* queues, as the next two */
    uint64_t                max_redeliveries; /* UINT64_MAX: no limit */
    uint64_t                redispatch_interval_ms;
    uint64_t                max_inflight;   /* of each consumer */
    uint64_t                ack_timeout_ms; /* UINT64_MAX: no limit */
    struct queue_memory    *memory;         /* NULL for a stream */
    json_t                 *verbatim; /* EMQX's tuning fields, and others that are shown only as they were given */
};

static inline const char *collection_kind_name(enum collection_kind kind)
{
    return kind == COLLECTION_STREAM ? "stream" : "queue";
}

/* ---- one collection: collection_spec.c ---- */

struct collection *collection_ref(struct collection *c);
void               collection_unref(struct collection *c); /* NULL does nothing */

bool collection_name_is_valid(struct view name);
/* From the fields of the REST API, with a new ID. NULL: `why` names the field that is wrong. */
MUST_USE struct collection *collection_from_json(enum collection_kind kind, const json_t *fields, struct buffer *why);
/* The next revision of `old`; fields that are left out get their defaults. NULL as above. */
MUST_USE struct collection *collection_revised(const struct collection *old, const json_t *fields, struct buffer *why);
json_t                     *collection_to_json(const struct collection *c);
/* What a subscription creates. NULL: auto_create is off, or `why` says what is wrong. */
MUST_USE struct collection *collection_automatic(const struct conf *conf, enum collection_kind kind, struct view name,
                                                 struct view filter, struct buffer *why);
/* The fields in force of auto_create.regular or .lastvalue, or false. */
json_t *collection_auto_create_json(const struct conf *conf, enum collection_kind kind, bool is_lastvalue);
/* Adds a CONF_INVALID for each auto_create setting that cannot be used. */
void collections_find_invalid(const struct conf *conf, struct conf_report *report);
/* For a new revision, before it is stored: takes back what nodes below feature level 18 cannot read. NULL does nothing. */
void collection_fit_to_level(const struct broker *b, struct collection *c);
/* How long it keeps a message, with the limit of the settings. */
uint64_t collection_retention_ms(const struct collection *c, const struct conf *conf);

/* ---- collection_append.c; thread: a worker ---- */

/* The origin stamp that the message will have in its streams, so that a replay can give it the same identity. 0: no stream takes it. */
uint64_t collection_reserve_stamp(struct worker *w, const struct message *m);
/* That of a message from a stream. */
uint64_t collection_stamp_of(const struct message *m);

/* ---- the registry: collection.c ---- */

/* With a reference, or NULL. */
struct collection *collection_find(const struct broker *b, enum collection_kind kind, struct view name);
/* By the text of its indexes. */
struct collection *collection_find_text(const struct broker *b, struct view text);

/* Streams and then queues, by name, each with a reference. */
struct collection_list {
    struct collection **items;
    size_t              count;
};
struct collection_list collections_list(const struct broker *b);
void                   collection_list_fini(struct collection_list *list);

/* Without PARTS_STREAM, which no setting turns on or limits. */
size_t collections_count(const struct broker *b, enum collection_kind kind);

/* Whether the setting is false: none can be created, and those that exist keep working. */
bool collections_are_off(const struct conf *conf, enum collection_kind kind);
/* Whether the prefixes of this kind subscribe to collections. */
bool collections_are_on(const struct broker *b, const struct conf *conf, enum collection_kind kind);
/* NULL: collections of this kind can be used. Otherwise the reason, for people. */
const char *collections_unavailable(const struct broker *b, const struct conf *conf, enum collection_kind kind);
bool        collections_are_full(const struct broker *b, const struct conf *conf, enum collection_kind kind);
/* How many more a subscription may create. The last tenth of the limit is kept for operators. */
size_t collections_room_for_clients(const struct broker *b, const struct conf *conf, enum collection_kind kind);

/* For tables_commit(): ST_EXISTS if a new one's name is taken, ST_NOT_FOUND if another has gone. */
struct tables_request *collection_put_request(const struct collection *c, bool is_new);
struct tables_request *collection_delete_request(const struct collection *c);
