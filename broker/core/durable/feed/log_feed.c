/* log_feed.c - pushes and reads of filter indexes. */
#include "broker/core/durable/feed/log_feed.h"

#include <stdlib.h>

#include "broker/core/broker.h"
#include "broker/core/durable/durable_parts.h"
#include "broker/core/durable/feed/arrival_order.h"
#include "broker/core/durable/feed/big_message.h"
#include "broker/core/durable/feed/feed_chunks.h"
#include "broker/core/durable/feed/feed_far.h"
#include "broker/core/durable/feed/feed_reader.h"
#include "broker/core/durable/feed/feed_served.h"
#include "broker/core/durable/interest/compact_filters.h"
#include "broker/core/durable/interest/interest_far.h"
#include "broker/core/durable/interest/log_interest.h"
#include "broker/core/durable/session/durable_session.h"
#include "broker/core/durable/shard_far.h"
#include "broker/core/worker.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/metrics.h"
#include "broker/lib/base/os/store_clock.h"
#include "broker/lib/base/table.h"
#include "broker/lib/mqtt/message.h"
#include "cluster/consensus/cluster.h"
#include "storage/shard/placement.h"

enum { PUSH_BATCH_FIRST = 16, PUSH_BATCH = 256 };
#define BIG_BYTES ((size_t)64 * MIB)    /* of big messages that clients have not taken; and four of the largest */

struct push_item {
    uint64_t        fid;
    uint64_t        n;
    struct message *message;    /* one reference; NULL: n is the newest so far */
    uint64_t        arrival;    /* the newest stamp of its shard at that time */
    uint32_t        position;   /* in its batch */
    uint16_t        shard;
    bool            replaced;   /* the filter was, or is told of only now: who reads it here counts again */
    bool            counts;     /* that is all: n is not known */
};

struct push_batch {
    struct letter    letter;
    uint64_t         horizon;
    unsigned         count;
    unsigned         capacity;
    bool             is_unsorted;
    struct push_item items[];
};

/* What the state thread has for one worker at the end of its turn. */
struct outgoing {
    struct push_batch  *pushes;     /* NULL: none */
    struct letter_chain answers;    /* of reads. They follow the pushes, which may announce earlier messages. */
    uint64_t            horizon;    /* as the worker was last told */
};

/* Who watches a filter. */
struct watch {
    struct table_item item;
    uint64_t          fid;
    uint64_t          workers;    /* a bit for each */
    uint64_t          new_ones;   /* of them, those that have not heard how far the filter of another node's shard is */
    uint32_t          present;    /* its readers that are connected here and have caught up; only with durable.compact */
    uint16_t          shard;
};

struct log_feed {
    struct durable     *durable;
    struct table        watches;      /* the state thread's, as all below */
    struct outgoing    *outgoing;     /* [worker] */
    struct big_messages *big;
    struct feed_reader  *reader;      /* any thread's */
    struct feed_chunks  *chunks;      /* the reader's thread's */
    struct feed_far     *far;         /* NULL without other nodes, as the next */
    struct feed_served  *served;
};

static void hear_watch(struct durable *d, uint64_t from, struct view words)
{
    feed_served_watch(d->feed->served, from, words);
}

static void hear_pushes(struct durable *d, uint64_t from, struct view pushes)
{
    feed_far_pushes(d->feed->far, from, pushes);
}

struct log_feed *log_feed_new(struct durable *d)
{
    struct log_feed *f = mem_zalloc(sizeof(*f));

    f->durable = d;
    f->reader = feed_reader_new();
    if (!f->reader) {
        free(f);
        return NULL;
    }
    f->outgoing = mem_zalloc(d->broker->worker_count * sizeof(*f->outgoing));
    for (unsigned i = 0; i < d->broker->worker_count; i++)
        f->outgoing[i].horizon = NO_HORIZON;
    f->chunks = feed_chunks_new();
    f->big = big_messages_new(d, BIG_BYTES + 4 * (size_t)d->broker->conf->mqtt.max_packet_size);
    if (d->membership) {
        f->far = feed_far_new(d);
        f->served = feed_served_new(d);
        far_hear(d->far, LINK_FAR_WATCH, hear_watch);
        far_hear(d->far, LINK_FAR_PUSHES, hear_pushes);
    }
    return f;
}

static void free_watch(struct table_item *item)
{
    free(CONTAINER_OF(item, struct watch, item));
}

static void free_batch(struct push_batch *b)
{
    for (unsigned i = 0; i < b->count; i++)
        message_unref(b->items[i].message);
    free(b);
}

void log_feed_stop(struct log_feed *f)
{
    feed_reader_free(f->reader);
    f->reader = NULL;
    while (mailbox_drain(cluster_state_mailbox(f->durable->cluster), NULL) > 0)    /* big messages it came upon */
        continue;
    for (unsigned i = 0; i < f->durable->broker->worker_count; i++)
        letter_chain_post(&f->outgoing[i].answers, &f->durable->broker->workers[i]->mailbox);
}

void log_feed_free(struct log_feed *f)
{
    if (!f)
        return;
    feed_reader_free(f->reader);
    table_drain(&f->watches, free_watch);
    for (unsigned i = 0; i < f->durable->broker->worker_count; i++) {
        if (f->outgoing[i].pushes)
            free_batch(f->outgoing[i].pushes);
    }
    feed_chunks_free(f->chunks);
    feed_far_free(f->far);
    feed_served_free(f->served);
    big_messages_free(f->big);
    free(f->outgoing);
    free(f);
}

struct big_messages *log_feed_big(struct log_feed *f)
{
    return f->big;
}

struct feed_reader *log_feed_disk(struct log_feed *f)
{
    return f->reader;
}

/* ---- pushes ---- */

static int compare_pushes(const void *left, const void *right)
{
    const struct push_item *a = left, *b = right;

    if (a->arrival != b->arrival)
        return a->arrival < b->arrival ? -1 : 1;
    return a->position < b->position ? -1 : 1;
}

static void open_push(struct letter *l, void *owner)
{
    struct push_batch     *b = CONTAINER_OF(l, struct push_batch, letter);
    struct durable_worker *dw = ((struct worker *)owner)->durable;
    uint64_t               old_horizon = dw ? dw->horizon : b->horizon;

    if (b->is_unsorted)
        qsort(b->items, b->count, sizeof(b->items[0]), compare_pushes);
    for (unsigned i = 0; dw && i < b->count; i++) {
        struct push_item *it = &b->items[i];

        dw->horizon = min_u64(b->horizon, max_u64(old_horizon, it->arrival + 1));    /* later pushes are still missing */
        if (UNLIKELY(it->replaced))
            durable_count_here(owner, it->shard, it->fid);
        if (LIKELY(!it->counts))
            durable_pushed(owner, it->shard, it->fid, it->n, it->message);
    }
    if (b->horizon != old_horizon)
        durable_set_horizon(owner, b->horizon);
    free_batch(b);
}

static struct push_batch *resize_batch(struct push_batch *b, unsigned capacity)
{
    struct push_batch *resized = mem_realloc(b, sizeof(*b) + capacity * sizeof(b->items[0]));

    if (!b)
        *resized = (struct push_batch){ .letter.open = open_push };
    resized->capacity = capacity;
    return resized;
}

static void post(struct log_feed *f, unsigned worker, uint64_t horizon)
{
    struct outgoing *out = &f->outgoing[worker];

    if (!out->pushes)
        out->pushes = resize_batch(NULL, 0);
    out->pushes->horizon = out->horizon = horizon;
    mailbox_post(&f->durable->broker->workers[worker]->mailbox, &out->pushes->letter);
    out->pushes = NULL;
}

/* On a single node a worker gets the pushes of a turn together, and sorts those of different shards by their arrival. */
static void push(struct log_feed *f, unsigned worker, struct push_item item)
{
    const struct durable *d = f->durable;
    struct push_batch    *b = f->outgoing[worker].pushes;

    if (!b || b->count == b->capacity)
        b = f->outgoing[worker].pushes = resize_batch(b, b ? 4 * b->capacity : PUSH_BATCH_FIRST);
    if (d->arrivals && d->shards[item.shard]) {
        item.arrival = shard_arrival(d->shards[item.shard]);
        b->is_unsorted |= b->count > 0 && item.arrival < b->items[b->count - 1].arrival;
    }
    item.position = b->count;
    b->items[b->count++] = item;
    if (!d->arrivals && b->count == PUSH_BATCH)
        post(f, worker, NO_HORIZON);
}

static uint64_t applied_stamp(const void *durable, uint16_t shard)
{
    return shard_arrival(((const struct durable *)durable)->shards[shard]);
}

void log_feed_turn_end(struct log_feed *f)
{
    const struct durable *d = f->durable;
    uint64_t              horizon = NO_HORIZON;

    if (f->far) {
        feed_far_turn_end(f->far);
        feed_served_turn_end(f->served);
    }
    if (d->arrivals)
        horizon = arrival_order_horizon(d->arrivals, applied_stamp, d, store_clock_us() * 1000);
    for (unsigned i = 0; i < d->broker->worker_count; i++) {
        struct outgoing *out = &f->outgoing[i];
        bool             may_wait = out->horizon != NO_HORIZON || out->answers.newest;

        if (out->pushes || (may_wait && out->horizon != horizon))
            post(f, i, horizon);
        if (out->answers.newest)
            letter_chain_post(&out->answers, &d->broker->workers[i]->mailbox);
    }
}

/* ---- watching ---- */

static bool watch_equal(const struct table_item *item, const void *key)
{
    const struct watch *a = CONTAINER_OF(item, const struct watch, item), *b = key;

    return a->fid == b->fid && a->shard == b->shard;
}

static struct watch *watch_find(const struct log_feed *f, uint16_t shard, uint64_t fid)
{
    struct watch       key = { .fid = fid, .shard = shard };
    struct table_item *found = table_find(&f->watches, filter_key_hash(shard, fid), watch_equal, &key);

    return found ? CONTAINER_OF(found, struct watch, item) : NULL;
}

/* The item's message is borrowed. */
static void push_to(struct log_feed *f, uint64_t workers, struct push_item item)
{
    for (; workers; workers &= workers - 1) {
        if (item.message)
            (void)message_ref(item.message);
        push(f, (unsigned)__builtin_ctzll(workers), item);
    }
}

void log_feed_appended(struct log_feed *f, struct shard *s, uint64_t fid, uint64_t n, struct message *m)
{
    struct watch *w = watch_find(f, shard_group(s), fid);
    uint64_t      workers = w ? w->workers : 0;
    bool          is_big = m->flags & MESSAGE_IN_PARTS;    /* it is read by those who want it */

    push_to(f, workers, (struct push_item){ .fid = fid, .n = n, .message = is_big ? NULL : m, .shard = shard_group(s) });
    if (f->served)
        feed_served_appended(f->served, s, fid, n, m);
}

void log_feed_pushed(struct log_feed *f, uint16_t shard, uint64_t fid, uint64_t n, struct message *m, bool is_newest)
{
    struct watch *w = watch_find(f, shard, fid);

    if (!w)
        return;
    if (is_newest)
        w->new_ones = 0;
    push_to(f, w->workers & ~w->new_ones, (struct push_item){ .fid = fid, .n = n, .message = m, .shard = shard });
}

struct watch_letter {
    struct letter    letter;
    struct log_feed *feed;
    unsigned         worker;
    uint16_t         shard;
    uint64_t         fid;
    bool             on, off;
    bool             comes, leaves;
};

/* s is NULL when another node has the shard, as in the next ones. */
static void watch_on(struct log_feed *f, struct shard *s, const struct watch_letter *l)
{
    struct watch *w = watch_find(f, l->shard, l->fid);
    uint64_t      floor, head;

    if (!w) {
        w = mem_zalloc(sizeof(*w));
        w->fid = l->fid;
        w->shard = l->shard;
        table_add(&f->watches, &w->item, filter_key_hash(l->shard, l->fid));
        if (s)
            shard_watch(s, l->fid, true);
    }
    w->workers |= 1ull << l->worker;
    if (!s) {
        w->new_ones |= 1ull << l->worker;
        feed_far_watch(f->far, l->shard, l->fid, true);
        return;
    }
    if (shard_bounds(s, l->fid, &floor, &head))
        push(f, l->worker, (struct push_item){ .fid = l->fid, .n = head, .shard = l->shard });
}

static void tell_heads(struct log_feed *f, struct shard *s, const struct watch *w, bool is_new)
{
    uint64_t workers = w->workers;
    uint64_t floor, head;

    if (!shard_bounds(s, w->fid, &floor, &head))
        return;
    for (; workers; workers &= workers - 1)
        push(f, (unsigned)__builtin_ctzll(workers),
             (struct push_item){ .fid = w->fid, .n = head, .shard = w->shard, .replaced = is_new });
}

void log_feed_comes(struct log_feed *f, uint16_t shard)
{
    feed_far_leave(f->far, shard);
}

void log_feed_goes(struct log_feed *f, uint16_t shard)
{
    feed_far_resume(f->far, shard);
}

void log_feed_added(struct log_feed *f, struct shard *s, uint64_t fid, bool is_new)
{
    const struct watch *w = watch_find(f, shard_group(s), fid);

    if (f->served)
        feed_served_added(f->served, s, fid);
    if (LIKELY(!w))
        return;
    shard_watch(s, fid, true);
    tell_heads(f, s, w, is_new);
}

void log_feed_mirrored(struct log_feed *f, uint16_t shard, uint64_t fid)
{
    const struct watch *w = watch_find(f, shard, fid);

    if (w)
        push_to(f, w->workers, (struct push_item){ .fid = fid, .shard = shard, .replaced = true, .counts = true });
}

static void watch_off(struct log_feed *f, struct shard *s, const struct watch_letter *l)
{
    struct watch *w = watch_find(f, l->shard, l->fid);

    if (!w)
        return;
    w->workers &= ~(1ull << l->worker);
    w->new_ones &= w->workers;
    if (w->workers)
        return;
    if (s)
        shard_watch(s, l->fid, false);
    else
        feed_far_watch(f->far, l->shard, l->fid, false);
    table_remove(&f->watches, &w->item);
    free(w);
}

uint32_t log_feed_present(const struct log_feed *f, uint16_t shard, uint64_t fid)
{
    const struct watch *w = watch_find(f, shard, fid);

    return w ? w->present : 0;
}

static void count_present(struct log_feed *f, const struct watch_letter *l)
{
    struct watch *w = watch_find(f, l->shard, l->fid);

    if (!w || (l->leaves && w->present == 0))
        return;
    w->present = l->leaves ? w->present - 1 : w->present + 1;
    compact_filters_recount(f->durable->compact, l->shard, l->fid);
}

static void open_watch(struct letter *letter, void *owner)
{
    struct watch_letter *l = CONTAINER_OF(letter, struct watch_letter, letter);
    struct shard        *s = l->feed->durable->shards[l->shard];
    struct log_interest *interest = l->leaves ? durable_interest(l->feed->durable, l->shard, l->fid) : NULL;

    (void)owner;
    if (interest)
        log_interest_gone(interest);
    if (l->feed->durable->compact && (l->comes || l->leaves))
        count_present(l->feed, l);
    if (l->on)
        watch_on(l->feed, s, l);
    else if (l->off)
        watch_off(l->feed, s, l);
    free(l);
}

static void post_watch(struct log_feed *f, struct watch_letter letter)
{
    struct watch_letter *l = mem_alloc(sizeof(*l));

    *l = letter;
    l->letter.open = open_watch;
    l->feed = f;
    durable_post_state(f->durable, &l->letter);
}

void log_feed_watch(struct log_feed *f, struct worker *w, uint16_t shard, uint64_t fid, bool on)
{
    post_watch(f, (struct watch_letter){ .worker = w->index, .shard = shard, .fid = fid, .on = on, .off = !on });
}

void log_feed_come(struct log_feed *f, uint16_t shard, uint64_t fid)
{
    if (f->durable->compact)
        post_watch(f, (struct watch_letter){ .shard = shard, .fid = fid, .comes = true });
}

void log_feed_leave(struct log_feed *f, struct worker *w, uint16_t shard, uint64_t fid, bool last)
{
    post_watch(f, (struct watch_letter){ .worker = w->index, .shard = shard, .fid = fid, .leaves = true, .off = last });
}

void log_feed_each_watched(const struct log_feed *f, uint16_t shard, void (*fn)(void *arg, uint64_t fid), void *arg)
{
    for (size_t i = 0; i < f->watches.bucket_count; i++) {
        for (const struct table_item *item = f->watches.buckets[i]; item; item = item->next) {
            const struct watch *w = CONTAINER_OF(item, const struct watch, item);

            if (w->shard == shard)
                fn(arg, w->fid);
        }
    }
}

/* ---- other nodes ---- */

void log_feed_peer(struct log_feed *f, uint64_t site, uint64_t connection)
{
    feed_far_peer(f->far, site, connection);
    feed_served_peer(f->served, site, connection);
}

struct tick_letter {
    struct letter    letter;
    struct log_feed *feed;
};

static void open_tick(struct letter *l, void *owner)
{
    struct tick_letter *t = CONTAINER_OF(l, struct tick_letter, letter);

    (void)owner;
    if (t->feed->far) {
        feed_far_tick(t->feed->far);
        feed_served_tick(t->feed->served);
    }
    free(t);
}

void log_feed_tick(struct log_feed *f)
{
    struct tick_letter *t = mem_alloc(sizeof(*t));

    *t = (struct tick_letter){ .letter.open = open_tick, .feed = f };
    durable_post_state(f->durable, &t->letter);
}

/* ---- reading ---- */

static void add_message(struct feed_read *r, struct feed_message m)
{
    if (r->count == r->capacity) {
        r->capacity = r->capacity ? r->capacity * 2 : 16;
        r->messages = mem_realloc(r->messages, r->capacity * sizeof(*r->messages));
    }
    r->messages[r->count++] = m;
}

/* It is read alone: what comes before it is an answer of its own. */
static void take_big(struct feed_read *r, uint64_t n, struct message *m, uint64_t time_ms)
{
    if (r->count > 0)
        return;
    if (r->no_big) {
        r->big = FEED_BIG_NEXT;
        return;
    }
    r->_stub = message_ref(m);
    r->_stub_n = n;
    r->_stub_ms = time_ms;
}

static bool take(void *arg, uint64_t n, struct message *m, uint64_t time_ms)
{
    struct feed_read *r = arg;

    if (UNLIKELY(m->flags & MESSAGE_IN_PARTS)) {
        take_big(r, n, m, time_ms);
        return false;
    }
    add_message(r, (struct feed_message){ .n = n, .message = message_ref(m), .time_ms = time_ms });
    return r->count < r->max_count;
}

static void open_answer(struct letter *l, void *owner)
{
    struct feed_read *r = CONTAINER_OF(l, struct feed_read, letter);

    r->done(r, owner);
}

static void answer(struct feed_read *r, bool on_state_thread)
{
    message_unref(r->_stub);
    r->_stub = NULL;
    if (!r->worker) {
        r->done(r, NULL);
        return;
    }
    r->letter.open = open_answer;
    if (on_state_thread)
        letter_chain_add(&r->feed->outgoing[r->worker->index].answers, &r->letter);
    else
        mailbox_post(&r->worker->mailbox, &r->letter);
}

/* Some of it at a time: whoever waits for an answer of this thread waits for one turn. */
static void open_put_together(struct letter *l, void *owner)
{
    struct feed_read *r = CONTAINER_OF(l, struct feed_read, letter);
    struct message   *whole = NULL;
    enum status       st = big_message_get(r->feed->big, r->shard, r->_stub, &whole, &r->letter);

    (void)owner;
    if (st == ST_AGAIN)
        return;
    if (st == ST_BUSY || st == ST_IO) {    /* a disk may recover */
        r->big = FEED_BIG_LATER;
    } else {    /* one that is damaged is passed over */
        r->next = r->_stub_n + 1;
    }
    if (st == ST_OK)
        add_message(r, (struct feed_message){ .n = r->_stub_n, .message = whole, .time_ms = r->_stub_ms });
    answer(r, true);
}

static void finish_read(struct feed_read *r, bool on_state_thread)
{
    if (UNLIKELY(r->_stub && r->names_big)) {
        add_message(r, (struct feed_message){ .n = r->_stub_n, .message = r->_stub, .time_ms = r->_stub_ms });
        r->_stub = NULL;
    }
    if (LIKELY(!r->_stub)) {
        answer(r, on_state_thread);
        return;
    }
    r->letter.open = open_put_together;
    durable_post_state(r->feed->durable, &r->letter);
}

static bool has_nothing(const struct feed_read *r)
{
    return r->count == 0 && !r->_stub && r->big == FEED_BIG_NONE;
}

/* With the shard at hand, wherever it lies. */
static void open_read_shard(struct letter *l, void *owner)
{
    struct feed_read *r = CONTAINER_OF(l, struct feed_read, letter);

    (void)owner;
    r->next = shard_read_arrivals(r->_replica, r->fid, r->from, r->max_bytes, take, r);
    if (UNLIKELY(has_nothing(r) && r->next <= r->head && r->next <= r->first))
        r->big = FEED_BIG_LATER;    /* the disk did not answer: not in this turn again, and not in the next */
    finish_read(r, true);
}

/* On the reader's thread: one read of a chunk is for all who stand in it. */
static void read_disk(struct feed_read *r)
{
    struct feed_chunks *chunks = r->feed->chunks;

    r->next = feed_chunks_go(chunks, r, take, r);
    if (r->next > r->first) {
        metric_add(METRIC_DURABLE_READ_SHARED, r->count);
        return;
    }
    r->next = shard_reading_go(&r->_on_disk, r->max_bytes, take, r);
    metric_add(METRIC_DURABLE_READ, r->count);
    feed_chunks_keep(chunks, r);
}

static void open_read_disk(struct letter *l, void *owner)
{
    struct feed_read *r = CONTAINER_OF(l, struct feed_read, letter);

    (void)owner;
    read_disk(r);
    if (LIKELY(!has_nothing(r) || r->next > r->first)) {
        finish_read(r, false);
        return;
    }
    l->open = open_read_shard;
    durable_post_state(r->feed->durable, l);
}

static void open_read(struct letter *l, void *owner)
{
    struct feed_read *r = CONTAINER_OF(l, struct feed_read, letter);
    struct shard     *s = r->feed->durable->shards[r->shard];
    uint64_t          floor = 0;

    (void)owner;
    if (!s) {    /* given up since it was posted */
        feed_far_read(r->feed->far, r);
        return;
    }
    r->_replica = s;
    if (!shard_bounds(s, r->fid, &floor, &r->head))
        r->head = 0;
    r->first = max_u64(r->from, floor + 1);
    r->dropped = shard_dropped_from(s, r->fid, r->first);
    r->trimmed_by = shard_trimmed_by(s, r->fid);
    r->is_outdated = r->from <= floor && shard_floor_is_reached(s, r->fid);
    if (shard_reading_begin(s, r->fid, r->from, &r->_on_disk)) {
        l->open = open_read_disk;
        feed_reader_post(r->feed->reader, l);
        return;
    }
    open_read_shard(l, NULL);
}

void log_feed_read(struct feed_read *r)
{
    if (!durable_has(r->feed->durable, r->shard)) {
        feed_far_read(r->feed->far, r);
        return;
    }
    r->letter.open = open_read;
    durable_post_state(r->feed->durable, &r->letter);
}

void log_feed_serve(struct feed_read *r)
{
    open_read(&r->letter, NULL);
}

void log_feed_answered(struct feed_read *r, const struct feed_message *named)
{
    r->_stub = named->message;
    r->_stub_n = named->n;
    r->_stub_ms = named->time_ms;
    finish_read(r, false);
}
