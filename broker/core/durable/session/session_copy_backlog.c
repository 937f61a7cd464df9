/* session_copy_backlog.c - reads, counts and lists the messages that the log holds for a copied session. See session_copy.h. */
#include <stdlib.h>
#include <unistd.h>

#include "broker/core/broker.h"
#include "broker/core/durable/durable.h"
#include "broker/core/durable/feed/log_feed.h"
#include "broker/core/durable/session/durable_import.h"
#include "broker/core/durable/session/session_copy_builder.h"
#include "broker/core/durable/shard_far_wait.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/min_heap.h"
#include "broker/lib/base/shutdown.h"
#include "storage/shard/client/skip_ranges.h"
#include "storage/shard/command.h"

enum {
    READ_AT_ONCE = 1024 * 1024,    /* bytes, */
    READ_MESSAGES = 1024,          /*   or so many */
    MERGED_AT_ONCE = 64,           /* messages of each index, for a list */
    MERGED_BYTES = 16 * MIB,       /*   and of all indexes together */
    READS_AHEAD = 64,              /* at a time, */
    AHEAD_BYTES = 16 * KIB,        /*   each of so much */
    TRIES_MAX = 30,                /* seconds */
};

/* ---- what it is owed ---- */

struct awaited_read {
    struct feed_read read;
    struct awaited   awaited;
};

/* NULL does nothing. */
static void discard_read(struct awaited_read *a)
{
    if (!a)
        return;
    for (unsigned i = 0; i < a->read.count; i++)
        message_unref(a->read.messages[i].message);
    free(a->read.messages);
    free(a);
}

static void on_read(struct feed_read *r, UNUSED struct worker *w)
{
    struct awaited_read *a = CONTAINER_OF(r, struct awaited_read, read);

    if (awaited_answer(&a->awaited))
        discard_read(a);
}

void copied_cursor_fini(struct copied_cursor *c)
{
    free(c->done);
    discard_read(c->ahead);
}

static bool is_window_of(const struct copied_window *w, const struct copied_cursor *c)
{
    return w->cursor.fid == c->fid && w->cursor.t == c->shard && w->cursor.hash == c->hash;
}

static uint16_t packet_id_of(const struct session_copy *c, const struct copied_cursor *from, uint64_t n)
{
    for (size_t i = 0; n - from->base <= LOOK_AHEAD * 2 && i < c->_window_count; i++) {
        const struct copied_window *w = &c->_windows[i];

        if (w->n == n && is_window_of(w, from))
            return w->packet_id;
    }
    return 0;
}

/* Takes over the reference. */
static void take(struct session_copy *c, const struct copied_cursor *from, uint64_t n, struct message *m)
{
    uint64_t i = n - from->base - 1;
    bool     is_done = from->is_single ? i > 0 : i < from->done_bits && (from->done[i / 8] & 1u << (i % 8));

    is_done |= skip_ranges_cover(from->skips, from->shard, n);
    if (!is_done && durable_is_import(message_topic(m)))
        m = durable_import_unwrap(m);
    if (is_done || !m || !message_filter_passes(from->conditions, message_props(m))) {
        message_unref(m);
        return;
    }
    add_message(c, (struct copied_message){ m, m->qos < from->options.qos ? m->qos : from->options.qos,
                                            from->options.retain_as_published && (m->flags & MESSAGE_RETAIN),
                                            from->options.id, packet_id_of(c, from, n), n });
}

/* What was read behind `from`; how far it is by then. */
static enum status take_read(struct session_copy *c, struct copied_cursor *from, const struct feed_read *r)
{
    enum status st = feed_read_end(r) > from->from                      ? ST_OK
                     : r->big == FEED_BIG_LATER && from->from <= r->head ? ST_BUSY
                                                                         : ST_NOT_FOUND;

    for (unsigned i = 0; i < r->count; i++)
        take(c, from, r->messages[i].n, r->messages[i].message);
    from->from = feed_read_end(r);
    return st;
}

static struct awaited_read *begin_read(const struct copied_cursor *from, struct durable *d, unsigned max_count,
                                       bool is_ahead)
{
    struct awaited_read *a = mem_zalloc(sizeof(*a));

    a->read = (struct feed_read){ .feed = d->feed,
                                  .worker = is_ahead ? NULL : d->broker->workers[0],
                                  .shard = from->shard,
                                  .fid = from->fid,
                                  .from = from->from,
                                  .max_bytes = is_ahead ? AHEAD_BYTES : READ_AT_ONCE,
                                  .max_count = max_count,
                                  .no_big = is_ahead || max_count == 1,
                                  .done = on_read };
    awaited_init(&a->awaited, "messages of a session");
    if (is_ahead)
        log_feed_serve(&a->read);
    else
        log_feed_read(&a->read);
    return a;
}

/* NULL: there was no answer in time. */
static struct awaited_read *await_read(struct awaited_read *a)
{
    if (!awaited_in_time(&a->awaited) && awaited_leave(&a->awaited))
        return NULL;    /* a is the answer's now */
    return a;
}

/* On the state thread. The list ends with NULL. Shards of other nodes are left out: each read could wait for an absent one. */
static void begin_reads(struct durable *d, void *list)
{
    for (struct copied_cursor **c = list; *c; c++) {
        if (durable_has(d, (*c)->shard))
            (*c)->ahead = begin_read(*c, d, MERGED_AT_ONCE, true);
    }
}

void copied_cursors_read_ahead(struct session_copy *first, const struct session_copy *end, struct durable *d)
{
    struct copied_cursor *cursors[READS_AHEAD + 1] = { NULL };
    size_t                count = 0;

    for (struct session_copy *c = first; c != end; c = c->next) {
        for (size_t i = 0; i < c->_cursor_count && count < READS_AHEAD; i++)
            cursors[count++] = &c->_cursors[i];
    }
    if (count > 0)
        far_ask_together(d, begin_reads, cursors);
    while (count-- > 0)    /* the last answer is waited for first, so that the others wake nobody */
        cursors[count]->ahead = cursors[count]->ahead ? await_read(cursors[count]->ahead) : NULL;
}

static struct awaited_read *next_read(struct copied_cursor *from, struct durable *d, unsigned max_count)
{
    struct awaited_read *a = from->ahead;

    from->ahead = NULL;
    if (a && a->read.big == FEED_BIG_NONE)
        return a;
    discard_read(a);
    return await_read(begin_read(from, d, max_count, false));
}

/* ST_BUSY: a disk, or a node, may recover; ST_AGAIN: there was no answer in time. */
static enum status read_some(struct session_copy *c, struct copied_cursor *from, struct durable *d, unsigned max_count)
{
    struct awaited_read *a;
    enum status          st;

    if (from->has_ended || (from->is_single && from->from > from->base + 1))
        return ST_NOT_FOUND;
    a = next_read(from, d, max_count);
    if (!a)
        return ST_AGAIN;
    st = take_read(c, from, &a->read);
    from->has_ended =
        from->from > a->read.head && durable_has(d, from->shard); /* another node's answer may be an older one */
    free(a->read.messages);
    free(a);
    return st;
}

static enum status read_patiently(struct session_copy *c, struct copied_cursor *from, struct durable *d,
                                  unsigned max_count)
{
    enum status st = read_some(c, from, d, max_count);

    for (unsigned tries = 0; st == ST_BUSY && tries < TRIES_MAX && !shutdown_is_asked(); tries++) {
        (void)sleep(1);
        st = read_some(c, from, d, max_count);
    }
    return st == ST_BUSY ? ST_AGAIN : st;
}

enum status session_copy_read(struct session_copy *c, struct durable *d)
{
    while (c->_cursor_count > 0) {
        struct copied_cursor *from = &c->_cursors[c->_cursor_count - 1];
        enum status           st = read_patiently(c, from, d, READ_MESSAGES);

        if (st != ST_NOT_FOUND)
            return st;
        copied_cursor_fini(from);
        c->_cursor_count--;
    }
    return ST_NOT_FOUND;
}

/* ---- for operators ---- */

/* Ordinals in [from, until) that the cursor has not marked as done. */
static uint64_t count_open(const struct copied_cursor *c, uint64_t from, uint64_t until)
{
    uint64_t open = until > from ? until - from : 0;

    if (c->is_single)
        return open > 0 && from == c->base + 1;
    for (uint64_t n = from; n < until && n - c->base - 1 < c->done_bits; n++)
        open -= (c->done[(n - c->base - 1) / 8] >> (n - c->base - 1) % 8) & 1u;
    return open - min_u64(open, open > 0 ? skip_ranges_count(c->skips, c->shard, from, until - 1) : 0);
}

static uint64_t count_inflight(const struct session_copy *c, const struct copied_cursor *from, uint64_t first)
{
    uint64_t count = 0;

    for (size_t i = 0; i < c->_window_count; i++)
        count += is_window_of(&c->_windows[i], from) && c->_windows[i].n >= first;
    return count;
}

bool session_copy_backlog(const struct session_copy *c, struct durable *d, struct session_backlog *out)
{
    *out = (struct session_backlog){ .inflight = c->message_count + buffer_len(&c->released) / 2 };
    for (size_t i = 0; i < c->_cursor_count; i++) {
        const struct copied_cursor *from = &c->_cursors[i];
        struct awaited_read        *a = await_read(begin_read(from, d, 1, false));
        uint64_t                    first, kept, inflight, gaps;

        if (!a)
            return false;
        first = max_u64(from->from, a->read.first);
        kept = count_open(from, first, a->read.head + 1);
        inflight = min_u64(kept, count_inflight(c, from, first));
        gaps = min_u64(kept - inflight, a->read.dropped);
        out->dropped += count_open(from, from->from, first) + gaps;
        out->inflight += inflight;
        out->waiting += kept - inflight - gaps;
        discard_read(a);
    }
    return true;
}

static void copy_cursors(struct session_copy *c, const struct durable_sub *sub)
{
    struct sub_options o = subscription_options(sub->sub);
    struct view        conditions = copy(subscription_conditions(sub->sub));

    add_subscription(c, conditions, o);    /* owns the text */
    for (unsigned i = 0; i < sub->cursor_count && !sub->is_stream; i++) {
        const struct durable_cursor *k = &sub->cursors[i];

        add_cursor(c, (struct copied_cursor){ .fid = k->fid,
                                              .base = k->base,
                                              .shard = k->shard,
                                              .done = bitmap_of(cursor_state_of(k).bitmap, CURSOR_BITMAP_MAX),
                                              .done_bits = LOOK_AHEAD,
                                              .hash = sub->name.hash,
                                              .options = o,
                                              .conditions = conditions,
                                              .skips = buffer_view(&sub->skips) });
    }
}

struct session_copy *session_copy_of_cursors(const struct session *s)
{
    const struct durable_session *ds = s->durable;
    struct session_copy          *c = mem_zalloc(sizeof(*c));

    for (size_t i = 0; i < ds->subs.bucket_count; i++) {
        for (struct table_item *it = ds->subs.buckets[i]; it; it = it->next) {
            const struct durable_sub *sub = CONTAINER_OF(it, struct durable_sub, item);

            if (sub->sub)
                copy_cursors(c, sub);
        }
    }
    for (uint32_t i = 0; i < ds->origins.capacity; i++) {
        const struct origin *o = &ds->origins.slots[i];

        if (o->packet_id == 0 || !o->cursor)
            continue;
        c->_windows = grown(c->_windows, c->_window_count, sizeof(*c->_windows));
        c->_windows[c->_window_count++] = (struct copied_window){
            o->n, { .hash = o->cursor->sub->name.hash, .t = o->cursor->shard, .fid = o->cursor->fid }, o->packet_id
        };
    }
    return c;
}

enum listed { LISTS_WAITING, LISTS_INFLIGHT, LISTS_ALL };

/* What has been read of one index and is not listed yet. */
struct front {
    struct copied_message *messages;
    size_t                 count, next;
    uint64_t               last;     /* no ordinal behind this one is of interest */
    size_t                 bytes;
    uint32_t               place;    /* in merge.by_age, also while its messages are to be read again */
};

struct merge {
    struct session_copy *copy;
    struct durable      *durable;
    enum listed          listed;
    struct front        *fronts;    /* one for each cursor, and one for the messages in the session's rows */
    struct min_heap      by_age;
    size_t               bytes;     /* of all fronts */
};

static void front_clear(struct merge *m, struct front *f)
{
    for (size_t i = 0; i < f->count; i++)
        message_unref(f->messages[i].message);
    free(f->messages);
    m->bytes -= f->bytes;
    *f = (struct front){ .last = f->last, .place = f->place };
}

/* Messages without a stamp follow the order of the cursors within a millisecond, so that each page of a list gets the same. */
static uint64_t front_rank(const struct merge *m, const struct front *f)
{
    const struct message *next = f->messages[f->next].message;

    return next->has_arrival ? message_arrival(next)
                             : message_stored_ms(next) * STAMPS_PER_MS + (uint64_t)(f - m->fronts);
}

/* Reads until the front has a message or the index has ended. False: there was no answer in time. */
static bool front_fill(struct merge *m, struct front *f)
{
    struct session_copy  *c = m->copy;
    struct copied_cursor *from = f->last > 0 ? &c->_cursors[f - m->fronts] : NULL;

    while (f->next == f->count && from && from->from <= f->last) {
        enum status st;

        front_clear(m, f);
        st = m->listed == LISTS_ALL ? read_patiently(c, from, m->durable, MERGED_AT_ONCE)
                                    : read_some(c, from, m->durable, MERGED_AT_ONCE);
        for (size_t i = 0; i < c->message_count; i++)
            f->bytes += message_size(c->messages[i].message);
        m->bytes += f->bytes;
        f->messages = c->messages;
        f->count = c->message_count;
        c->messages = NULL;
        c->message_count = 0;
        if (st == ST_NOT_FOUND)
            f->last = 0;
        else if (st != ST_OK)
            return false;
    }
    if (f->next < f->count)
        min_heap_set(&m->by_age, &f->place, front_rank(m, f));
    else
        min_heap_remove(&m->by_age, &f->place);
    return true;
}

/* Beyond the budget, a front gives its messages back and keeps only its place. */
static bool front_advance(struct merge *m, struct front *f)
{
    if (!front_fill(m, f))
        return false;
    if (f->next < f->count && f->last > 0 && m->bytes - f->bytes > MERGED_BYTES) {
        m->copy->_cursors[f - m->fronts].from = f->messages[f->next].n;
        m->copy->_cursors[f - m->fronts].has_ended = false;
        front_clear(m, f);
    }
    return true;
}

static uint64_t last_in_flight(const struct session_copy *c, const struct copied_cursor *from)
{
    uint64_t last = 0;

    for (size_t i = 0; i < c->_window_count; i++)
        if (is_window_of(&c->_windows[i], from))
            last = max_u64(last, c->_windows[i].n);
    return last;
}

static int compare_cursors(const void *left, const void *right)
{
    const struct copied_cursor *a = left, *b = right;

    if (a->hash != b->hash)
        return a->hash < b->hash ? -1 : 1;
    return a->shard - b->shard;
}

static bool list_merged(struct merge *m, session_copy_list_fn *fn, void *arg)
{
    struct session_copy *c = m->copy;
    size_t               count = c->_cursor_count;
    bool                 ok = true, wants_more = true;

    if (count > 1)
        qsort(c->_cursors, count, sizeof(*c->_cursors), compare_cursors);
    m->fronts = mem_zalloc((count + 1) * sizeof(*m->fronts));
    m->fronts[count] = (struct front){ .messages = c->messages, .count = c->message_count };
    c->messages = NULL;
    c->message_count = 0;
    for (size_t i = 0; i < count; i++)
        m->fronts[i].last = m->listed == LISTS_INFLIGHT ? last_in_flight(c, &c->_cursors[i]) : UINT64_MAX;
    for (size_t i = 0; ok && i <= count; i++)
        ok = front_advance(m, &m->fronts[i]);
    while (ok && wants_more && m->by_age.count > 0) {
        struct front                *oldest = CONTAINER_OF(m->by_age.slots[0].place, struct front, place);
        const struct copied_message *next;

        if (oldest->next == oldest->count) {
            ok = front_fill(m, oldest);
            continue;
        }
        next = &oldest->messages[oldest->next++];
        if (m->listed == LISTS_ALL || (next->packet_id != 0) == (m->listed == LISTS_INFLIGHT))
            wants_more = fn(arg, next);
        ok = !wants_more || front_advance(m, oldest);
    }
    for (size_t i = 0; i <= count; i++) {
        min_heap_remove(&m->by_age, &m->fronts[i].place);
        front_clear(m, &m->fronts[i]);
    }
    min_heap_fini(&m->by_age);
    free(m->fronts);
    return ok;
}

bool session_copy_list(struct session_copy *c, struct durable *d, bool inflight, session_copy_list_fn *fn, void *arg)
{
    return list_merged(&(struct merge){ .copy = c, .durable = d, .listed = inflight ? LISTS_INFLIGHT : LISTS_WAITING }, fn, arg);
}

bool session_copy_list_all(struct session_copy *c, struct durable *d, session_copy_list_fn *fn, void *arg)
{
    return list_merged(&(struct merge){ .copy = c, .durable = d, .listed = LISTS_ALL }, fn, arg);
}
