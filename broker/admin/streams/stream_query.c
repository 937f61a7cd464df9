/* stream_query.c - see stream_query.h. */
#include "broker/admin/streams/stream_query.h"

#include <inttypes.h>
#include <stdlib.h>

#include "broker/core/durable/stream/stream_worker.h"
#include "broker/core/receipts/parts_stream.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/mqtt/topic.h"
#include "storage/shard/collection/annex.h"

enum {
    SKIPPED_BYTES_MAX = 32 * MIB, /* so that no page keeps a handler from other requests */
    FIRST_BATCH = 32,             /* ordinals */
};

constexpr uint64_t CLOCK_LEAD_US = UINT64_C(24) * 3600 * 1'000'000; /* of a gateway's clock, which dates its parts */

/*
 * A scan reads ahead, and it is not known how much of a shard a page needs. So the shard is read in batches, each twice as long as
 * the one before: what is read in vain is about as much as what is used, at most.
 */
struct shard_scan {
    struct broker          *broker;
    struct collection      *collection;
    struct surveyed_place   unread; /* behind the batch */
    uint64_t                batch;  /* the length of the next one */
    struct collection_scan *scan;   /* of the batch. NULL: the range has no more in this shard */
    struct message *const  *page;
    size_t                  at, count;
    uint64_t                origin_us; /* of page[at] */
};

/* Moves the start of each place to the cursor. */
static bool apply_cursor(struct view cursor, struct survey *s)
{
    char *rest;

    if (strtoull(cursor.p, &rest, 16) != s->collection->rules.id)
        return false;
    for (unsigned i = 0; i < s->count; i++) {
        if (*rest != '.')
            return false;
        s->places[i].start = max_u64(s->places[i].start, strtoull(rest + 1, &rest, 16));
    }
    return rest == cursor.p + cursor.len;
}

static void write_cursor(const struct survey *s, struct buffer *out)
{
    buffer_printf(out, "%" PRIx64, s->collection->rules.id);
    for (unsigned i = 0; i < s->count; i++)
        buffer_printf(out, ".%" PRIx64, s->places[i].start);
}

static void close_shard(struct shard_scan *s)
{
    if (s->scan)
        collection_scan_close(s->scan);
    s->scan = NULL;
}

/* False: the shard has been read to its head. */
static bool open_next_batch(struct shard_scan *s)
{
    struct surveyed_place place = s->unread;

    close_shard(s);
    if (place.figures.fid == 0 || place.start > place.figures.head)
        return false;
    place.figures.head = place.start + min_u64(s->batch - 1, place.figures.head - place.start);
    s->scan = collection_scan_open(s->broker, &(struct survey){ s->collection, &place, 1, true });
    s->unread.start = place.figures.head + 1;
    s->batch *= 2;
    return true;
}

/* Goes to the next message of the shard, or closes the scan. Stamps rise within a shard. */
static enum status advance_shard(struct shard_scan *s, uint64_t end_stamp_us)
{
    enum status  st = ST_OK;
    struct annex a = { 0 };

    if (++s->at >= s->count) {
        s->at = s->count = 0;
        if (s->scan)
            st = collection_scan_next(s->scan, &s->page, &s->count);
        while (st == ST_OK && s->count == 0 && open_next_batch(s))
            st = collection_scan_next(s->scan, &s->page, &s->count);
    }
    if (s->count > 0)
        a = annex_of_message(s->page[s->at]);
    if (s->count == 0 || a.ts_us >= end_stamp_us)
        close_shard(s);
    s->origin_us = a.origin_us;
    return st;
}

/* NULL: all are closed. */
static struct shard_scan *oldest_shard(struct shard_scan *all, unsigned count)
{
    struct shard_scan *oldest = NULL;

    for (struct shard_scan *s = all; s < all + count; s++) {
        if (s->scan && (!oldest || s->origin_us < oldest->origin_us))
            oldest = s;
    }
    return oldest;
}

/* The records of parts are found by the time of the part, which can be long before they were stored. */
static bool is_by_part_time(const struct stream_query *q, const struct collection *c)
{
    return c->rules.flags & COLLECTION_PARTS && (q->start_us != STREAM_EARLIEST || q->end_us != STREAM_LATEST);
}

static bool is_made_in_range(const struct stream_query *q, const struct message *m)
{
    uint64_t made_us = parts_stream_time_ms(m) * 1000;

    return made_us >= q->start_us && made_us < q->end_us;
}

static bool matches_query(const struct stream_query *q, const struct collection *c, const struct message *m)
{
    struct annex a = annex_of_message(m);
    struct view  key = annex_key(&a, c->rules.id, c->key != NULL);

    if (q->key.p && (!key.p || !view_eq(key, q->key)))
        return false;
    return (!q->topic_filter.p || topic_matches(q->topic_filter, message_topic(m))) &&
           (!is_by_part_time(q, c) || is_made_in_range(q, m));
}

/* The start of each place follows the messages that have been passed. */
static enum status merge_shards(struct broker *b, struct survey *survey, const struct stream_query *q,
                                stream_query_fn *add, void *arg, struct buffer *next_cursor)
{
    struct shard_scan *all = mem_zalloc(survey->count * sizeof(*all)), *s;
    uint64_t           end_stamp_us = q->end_us == STREAM_LATEST || is_by_part_time(q, survey->collection)
                                          ? UINT64_MAX
                                          : stream_stamp_of_unix(q->end_us);
    size_t             skipped_bytes = 0;
    enum status        st = ST_OK;

    for (unsigned i = 0; i < survey->count && st == ST_OK; i++) {
        all[i] = (struct shard_scan){ .broker = b, .collection = survey->collection, .unread = survey->places[i], .batch = FIRST_BATCH };
        st = advance_shard(&all[i], end_stamp_us);
    }
    while (st == ST_OK && (s = oldest_shard(all, survey->count))) {
        const struct message *m = s->page[s->at];
        bool                  is_match = matches_query(q, survey->collection, m);

        if (is_match ? !add(arg, m) : skipped_bytes >= SKIPPED_BYTES_MAX) {
            write_cursor(survey, next_cursor);
            break;
        }
        skipped_bytes += is_match ? 0 : message_size(m);
        survey->places[s - all].start = collection_scan_ordinal(s->scan, s->at) + 1;
        st = advance_shard(s, end_stamp_us);
    }
    for (unsigned i = 0; i < survey->count; i++)
        close_shard(&all[i]);
    free(all);
    return st;
}

enum status stream_query_run(struct broker *b, struct collection *c, const struct stream_query *q, stream_query_fn *add,
                             void *arg, struct buffer *next_cursor)
{
    bool               is_stream = c->kind == COLLECTION_STREAM;
    uint64_t           lead_us = is_by_part_time(q, c) && q->start_us != STREAM_LATEST ? min_u64(q->start_us, CLOCK_LEAD_US) : 0;
    struct survey_wish wish = { .from_us = q->start_us - lead_us, .ensures = is_stream, .dead_letters = !is_stream };
    struct survey      s;
    enum status        st = collection_survey_wait(b, c, wish, &s);

    if (st == ST_OK && q->cursor.len > 0 && !apply_cursor(q->cursor, &s))
        st = ST_INVALID;
    if (st == ST_OK)
        st = merge_shards(b, &s, q, add, arg, next_cursor);
    free(s.places);
    return st;
}
