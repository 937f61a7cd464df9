#pragma once
/*
 * stream_query.h - one page of the messages of a stream, by topic, key and time range. Also for the dead letters of a queue.
 *
 * Each shard finds the start by bisection and is read only until the end, so the cost follows the time range. The shards are
 * merged by origin stamp. A cursor holds the collection's ID and the next ordinal in each shard, and is valid on every node.
 *
 * Threads    as in collection_wait.h.
 */
#include "broker/admin/streams/collection_wait.h"

struct stream_query {
    uint64_t    start_us; /* Unix time, STREAM_EARLIEST or STREAM_LATEST */
    uint64_t    end_us;   /* the same; it is not included */
    struct view topic_filter; /* no `p`: any, as for the key */
    struct view key;
    struct view cursor; /* of the page before, or empty */
};

/* False: the page is full, and the next one begins with this message. */
typedef bool stream_query_fn(void *arg, const struct message *m);

/*
 * Calls `add` for each matching message. If part of the range is left, appends a cursor to `next_cursor`. A page also ends, and
 * may be empty, when many messages have not matched. ST_INVALID: the cursor is not one of this collection.
 */
MUST_USE enum status stream_query_run(struct broker *b, struct collection *c, const struct stream_query *q,
                                      stream_query_fn *add, void *arg, struct buffer *next_cursor);
