/*
 * retained_tombstones.c - see retained_tombstones.h.
 *
 *   "t-" topic  →  deleted6 written6 publisher8    `written` is this broker's store time, and orders the eviction
 */
#include "bridge/federation/retained/retained_tombstones.h"

#include <stdlib.h>

#include "bridge/federation/peer.h"
#include "broker/core/broker.h"
#include "broker/core/worker.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/os/store_clock.h"
#include "broker/lib/mqtt/message.h"
#include "broker/store/node_state.h"
#include "cluster/tables/tables.h"

#define KEY_PREFIX VIEW("t-")

enum {
    KEPT_PER_PEER = 10000,
    KEPT_MAX = 100000,
    EVICTION_SLACK = 500, /* an eviction reads all rows, so it waits for this surplus */
    LONGEST_TOPIC_BYTES = 512,
    UNWRITTEN_MAX_BYTES = 1 * MIB,
    TIME_BYTES = 6,
};

/* One write is in flight at a time, so a burst of deletions shares log entries. Under fed.lock. */
static FED_PER_PROCESS struct {
    struct buffer tombstones;      /* each is followed by its publisher */
    size_t        in_flight_bytes; /* at their front */
} unwritten;

/* Thread: worker 0. */
static FED_PER_PROCESS struct {
    size_t   other_rows; /* in the table, at the last count */
    unsigned in_flight;
} eviction;

static void put_key(struct buffer *key, struct view topic)
{
    buffer_clear(key);
    buffer_append_view(key, KEY_PREFIX);
    buffer_append_view(key, topic);
}

static void put_tombstone(struct buffer *out, struct fed_tombstone t)
{
    put_le_view(out, t.topic, 2);
    put_le(out, t.deleted_ms, TIME_BYTES);
}

bool fed_tombstone_next(struct cursor *c, struct fed_tombstone *out)
{
    if (cursor_left(c) == 0)
        return false;
    out->topic = read_le_view(c, 2);
    out->deleted_ms = read_le(c, TIME_BYTES);
    out->publisher = 0;
    return true;
}

struct row {
    uint64_t deleted_ms, written_ms, publisher;
};

/* Missing fields read as 0. */
static struct row row_of(struct view value)
{
    struct cursor c = cursor_of(value);
    struct row    row;

    row.deleted_ms = read_le(&c, TIME_BYTES);
    row.written_ms = read_le(&c, TIME_BYTES);
    row.publisher = read_le(&c, 8);
    return row;
}

/* ---- writing ---- */

static void write_next_batch(struct worker *w);

static void on_batch_written(UNUSED void *arg, enum status st, void *worker)
{
    fed_lock();
    if (st == ST_OK)
        buffer_consume(&unwritten.tombstones, unwritten.in_flight_bytes);
    buffer_release_if_empty(&unwritten.tombstones);
    unwritten.in_flight_bytes = 0;
    fed_unlock();
    if (st == ST_OK)
        write_next_batch(worker);
}

/* The caller holds fed.lock. */
static struct tables_request *take_batch(void)
{
    struct tables_request *r = tables_request_new();
    struct cursor          c = cursor_of(buffer_view(&unwritten.tombstones));
    struct buffer          key = { 0 };
    struct fed_tombstone   t;
    uint8_t                value[2 * TIME_BYTES + 8];

    (void)le_put(value + TIME_BYTES, store_clock_ms(), TIME_BYTES);
    while (tables_request_has_room(r, TABLES_KEY_MAX, sizeof(value)) && fed_tombstone_next(&c, &t)) {
        put_key(&key, t.topic);
        (void)le_put(value, t.deleted_ms, TIME_BYTES);
        (void)le_put(value + sizeof(value) - 8, read_le(&c, 8), 8);
        tables_request_put(r, TABLES_FEDERATION, TABLES_ALWAYS, buffer_view(&key), (struct view){ (const char *)value, sizeof(value) });
    }
    unwritten.in_flight_bytes = buffer_len(&unwritten.tombstones) - cursor_left(&c);
    buffer_fini(&key);
    return r;
}

static void write_next_batch(struct worker *w)
{
    struct tables_request *r = NULL;

    fed_lock();
    if (!w->ending && unwritten.in_flight_bytes == 0 && buffer_len(&unwritten.tombstones) > 0)
        r = take_batch();
    fed_unlock();
    if (r)
        tables_commit(fed.broker->state->tables, r, &w->mailbox, on_batch_written, NULL);
}

void fed_tombstones_add(struct worker *w, struct fed_tombstone t)
{
    bool has_room;

    if (t.topic.len > LONGEST_TOPIC_BYTES)
        return;
    fed_lock();
    has_room = buffer_len(&unwritten.tombstones) < UNWRITTEN_MAX_BYTES;
    if (has_room) {
        put_tombstone(&unwritten.tombstones, t);
        put_le(&unwritten.tombstones, t.publisher, 8);
    }
    fed_unlock();
    if (has_room)
        write_next_batch(w);
    else
        log_limited(LOG_WARN, NULL, "federation_tombstone_dropped topic=\"%.*s\"", VIEW_ARG(t.topic));
}

/* ---- reading ---- */

static struct row find_row(struct view topic)
{
    struct buffer key = { 0 }, value = { 0 };
    struct row    row = { 0 };

    put_key(&key, topic);
    if (topic.len <= LONGEST_TOPIC_BYTES &&
        tables_get(fed.broker->state->tables, TABLES_FEDERATION, buffer_view(&key), &value))
        row = row_of(buffer_view(&value));
    buffer_fini(&key);
    buffer_fini(&value);
    return row;
}

uint64_t fed_tombstones_find(struct view topic)
{
    return find_row(topic).deleted_ms;
}

struct fed_change fed_retained_last_change(struct view topic, const struct message *current)
{
    struct fed_change    change = { 0, 0 };
    struct fed_tombstone t;
    struct row           row;

    if (current)
        return (struct fed_change){ message_published_unix_ms(current), current->publisher };
    fed_lock();
    for (struct cursor c = cursor_of(buffer_view(&unwritten.tombstones)); fed_tombstone_next(&c, &t);) {
        t.publisher = read_le(&c, 8);
        if (view_eq(t.topic, topic))
            change = (struct fed_change){ t.deleted_ms, t.publisher };
    }
    fed_unlock();
    if (change.at_ms)
        return change;
    row = find_row(topic);
    return (struct fed_change){ row.deleted_ms, row.publisher };
}

struct message *fed_retained_deletion(const struct worker *w, struct view topic, uint64_t deleted_ms)
{
    return message_new(&(struct message_parts){ .topic = topic,
                                                .payload = VIEW(""),
                                                .qos = 1,
                                                .flags = MESSAGE_RETAIN,
                                                .now_ms = w->now_ms,
                                                .published_unix_ms = deleted_ms });
}

uint64_t fed_tombstones_received_ms(struct view topic, const struct fed_peer *p)
{
    struct row row = find_row(topic);

    return fed_peer_has_sent(p, row.publisher) ? store_clock_to_unix_ms(row.written_ms) : 0;
}

struct page {
    struct buffer *out, last_key;
    unsigned       left;
};

static bool add_to_page(void *arg, struct view key, struct view value)
{
    struct page *page = arg;

    put_tombstone(page->out, (struct fed_tombstone){ view_skip(key, KEY_PREFIX.len), row_of(value).deleted_ms, 0 });
    if (--page->left == 0)
        buffer_append_view(&page->last_key, key);
    return page->left > 0;
}

bool fed_tombstones_read(struct buffer *position, unsigned count, struct buffer *out)
{
    struct page page = { .out = out, .left = count };
    struct view after = buffer_view(position);

    assert(count > 0);
    tables_each(fed.broker->state->tables, TABLES_FEDERATION, KEY_PREFIX, after.len ? &after : NULL, add_to_page,
                &page);
    buffer_fini(position);
    *position = page.last_key;
    return page.left == 0;
}

/* ---- eviction ---- */

struct surplus {
    uint64_t      until_ms; /* all that were written earlier, */
    size_t        ties;     /* and so many of that very time */
    struct buffer keys;
};

static bool collect_time(void *times, UNUSED struct view key, struct view value)
{
    put_le(times, row_of(value).written_ms, 8);
    return true;
}

static int compare_times(const void *a, const void *b)
{
    uint64_t x = le_get(a, 8), y = le_get(b, 8);

    return (x > y) - (x < y);
}

static bool collect_surplus(void *arg, struct view key, struct view value)
{
    struct surplus *surplus = arg;
    bool            is_tie = row_of(value).written_ms == surplus->until_ms && surplus->ties > 0;

    surplus->ties -= is_tie;
    if (is_tie || row_of(value).written_ms < surplus->until_ms)
        put_le_view(&surplus->keys, key, 2);
    return true;
}

static void on_evicted(UNUSED void *arg, UNUSED enum status st, UNUSED void *worker)
{
    eviction.in_flight--;
}

static void delete_rows(struct worker *w, struct view keys)
{
    for (struct cursor c = cursor_of(keys); cursor_left(&c) > 0;) {
        struct tables_request *r = tables_request_new();

        while (cursor_left(&c) > 0 && tables_request_has_room(r, TABLES_KEY_MAX, 0))
            tables_request_delete(r, TABLES_FEDERATION, TABLES_ALWAYS, read_le_view(&c, 2));
        eviction.in_flight++;
        tables_commit(fed.broker->state->tables, r, &w->mailbox, on_evicted, NULL);
    }
}

static void evict_oldest(struct worker *w, struct tables *tables, size_t limit)
{
    struct buffer  times = { 0 };
    struct surplus surplus = { 0 };
    size_t         rows = tables_count(tables, TABLES_FEDERATION), count;

    tables_each(tables, TABLES_FEDERATION, KEY_PREFIX, NULL, collect_time, &times);
    count = buffer_len(&times) / 8;
    eviction.other_rows = rows - min_size(rows, count);
    if (count > limit) {
        uint8_t *sorted = (uint8_t *)times.data + times.start;

        qsort(sorted, count, 8, compare_times);
        surplus.until_ms = le_get(sorted + 8 * (count - limit - 1), 8);
        for (size_t i = 0; i < count - limit; i++)
            surplus.ties += le_get(sorted + 8 * i, 8) == surplus.until_ms;
        tables_each(tables, TABLES_FEDERATION, KEY_PREFIX, NULL, collect_surplus, &surplus);
        delete_rows(w, buffer_view(&surplus.keys));
        log_limited(LOG_INFO, NULL, "federation_tombstones_evicted count=%zu kept=%zu", count - limit, limit);
    }
    buffer_fini(&times);
    buffer_fini(&surplus.keys);
}

void fed_tombstones_tick(struct worker *w)
{
    struct tables *tables = fed.broker->state->tables;
    size_t         limit = 0;

    write_next_batch(w);
    FED_EACH_PEER(p)
    {
        limit = min_size(limit + KEPT_PER_PEER, KEPT_MAX);
    }
    if (limit > 0 && eviction.in_flight == 0 && tables_are_led_here(tables) &&
        tables_count(tables, TABLES_FEDERATION) >= eviction.other_rows + limit + EVICTION_SLACK)
        evict_oldest(w, tables, limit);
}

void fed_tombstones_stop(void)
{
    buffer_fini(&unwritten.tombstones);
}
