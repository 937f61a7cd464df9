#pragma once
/*
 * collection_command.h - the commands of streams and queues, and the names of their indexes. From cluster level 12 on.
 *
 * A collection has one index in each topic shard of its filter. NAME is empty for those that the older prefixes create.
 *
 *      $stream/NAME/FILTER            KIND_STREAM    a stream
 *      $share/$queue.NAME/FILTER      KIND_SHARED    a queue: a shared group that stays without members
 *      $stream/$queue.NAME/FILTER     KIND_STREAM    its dead letters; it takes only messages that name it (PUB_ONLY_GROUPS)
 *
 * Ownership  encoding appends to a buffer; decoding starts behind the kind and yields views into the command.
 * Threads    any.
 */
#include "storage/shard/command.h"

#define STREAM_PREFIX      "$stream/"
#define QUEUE_GROUP_PREFIX "$queue."
#define QUEUE_INDEX_PREFIX "$share/" QUEUE_GROUP_PREFIX

/* The built-in stream of the records of parts. It takes only messages that name it, whatever their topics. */
#define PARTS_STREAM "_parts"
#define PARTS_FILTER "$parts"
#define PARTS_TEXT   STREAM_PREFIX PARTS_STREAM "/" PARTS_FILTER

/* The text of an index, or of a subscription to a stream, without its first two levels. */
struct view collection_text_filter(struct view text);
/* The name of the stream or queue that has this index. */
struct view collection_text_name(struct view text);
/* Appends the text of a queue's dead letters. */
void collection_dead_text(struct buffer *out, struct view queue_text);

enum collection_flags {
    COLLECTION_LAST_VALUE = 1 << 0,
    COLLECTION_COMPUTED_KEY = 1 << 1, /* its key is not the client ID (annex.h) */
    COLLECTION_DEAD_LETTERS = 1 << 2, /* set by the shard */
    COLLECTION_KEEPS_UNREAD =
        1 << 3, /* a stream's retention spares what a durable reader has not read; from feature level 18 on */
    COLLECTION_PARTS = 1 << 4, /* it is PARTS_STREAM; from feature level 18 on */
};

struct collection_rules {
    uint64_t id;       /* random; a collection that is created again has another */
    uint32_t revision; /* rises with each change, so that a late command undoes none */
    uint8_t  flags;    /* enum collection_flags */
    uint64_t max_count; /* in one shard; UINT64_MAX: no limit, as for the next two */
    uint64_t max_bytes;
    uint64_t retention_ms;
};
void          collection_rules_put(struct buffer *b, const struct collection_rules *r);
MUST_USE bool collection_rules_get(struct cursor *c, struct collection_rules *r);

/* Creates the index, or gives it newer rules. answer.value: its fid. ST_EXISTS: an earlier collection still has the text. */
struct collect {
    struct collection_rules rules;
    struct view             text;
    bool                    wide;
};
void          collect_put(struct buffer *b, const struct collect *k);
MUST_USE bool collect_get(struct cursor *c, struct collect *k);

/* Removes the indexes of the collection with this ID, with all their messages. */
void          uncollect_put(struct buffer *b, uint64_t id);
MUST_USE bool uncollect_get(struct cursor *c, uint64_t *id);

/* A delivery of a queue's message has failed. answer.value: how many have; 0: the message is no longer in the queue. */
struct qfail {
    uint64_t fid;
    uint64_t n;
    uint64_t nonce; /* the same command again is not counted */
};
void          qfail_put(struct buffer *b, const struct qfail *q);
MUST_USE bool qfail_get(struct cursor *c, struct qfail *q);

/* Keys of a last-value collection that shard `from` has (last_values.h). In that shard itself: all others have been told. */
enum { SUPERSEDE_KEYS_MAX = 400 };
struct key_digest {
    uint64_t high;
    uint64_t low;
};
/* Keys of rows are not encrypted, so they hold a digest. All zero stands for no key. */
struct key_digest key_digest_of(struct view key);
struct key_news {
    struct key_digest key;
    uint64_t          origin_us;
};
void          supersede_begin(struct buffer *b, uint64_t id, uint16_t from);
void          supersede_add(struct buffer *b, const struct key_news *k);
MUST_USE bool supersede_get(struct cursor *c, uint64_t *id, uint16_t *from);
MUST_USE bool supersede_next(struct cursor *c, struct key_news *k);
