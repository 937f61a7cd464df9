/* stream_reader.c - the indexes of a stream, read ahead and merged. */
#include "broker/core/durable/stream/stream_reader.h"

#include <stdlib.h>

#include "broker/core/broker.h"
#include "broker/core/durable/durable_parts.h"
#include "broker/core/durable/feed/log_feed.h"
#include "broker/core/durable/feed/read_ahead.h"
#include "broker/core/durable/stream/stream_worker.h"
#include "broker/core/worker.h"
#include "broker/lib/base/mem.h"
#include "storage/shard/collection/annex.h"

enum {
    ALONE_COUNT = 1024, /* messages of one read, if the stream has one index; */
    ALONE_BYTES = 256 * KIB,
    MERGED_COUNT = 256, /* and otherwise */
    MERGED_BYTES = 64 * KIB,
    OVERTAKES_MAX = 256,             /* ordinals that a message may pass within its index; well inside a cursor's LOOK_AHEAD */
    PREDECESSOR_WAIT_MS = 1000,      /* a predecessor may never come: its node may have failed before the commit */
    PREDECESSOR_AGE_US = 30000000,   /* nobody waits for one that is older */
    SLOW_READ_MS = 5000,             /* then the other shards go on without this one */
    RECHECK_MS = 100,
    PUBLISHERS = 1024,
    CLIENT_BYTES = 4 * MIB,          /* of all readers of a client, while read_ahead_is_tight() */
    READ_RESERVE_BYTES = 256 * KIB,  /* what a read under way counts as */
};

struct held {
    struct message *message;
    uint64_t        n;
    uint64_t        origin_us;
    uint64_t        after_us; /* annex_predecessor() */
    uint64_t        held_ms;
};

/* The places of all readers of this worker that follow one index. */
struct watch {
    struct table_item item; /* stream_worker.places */
    struct list       places;
    uint64_t          fid;
    uint64_t          head;
    uint16_t          shard;
};

struct place {
    struct node           link; /* watch.places */
    struct watch         *watch;
    struct stream_reader *reader;
    struct held          *held; /* from `first` on, in the order in which they are given */
    unsigned              first, count, capacity;
    size_t                bytes;
    uint64_t              fid;
    uint64_t              next; /* to be read */
    uint64_t              head;
    uint64_t              last;
    uint64_t              last_gap;
    uint64_t              asked_ms; /* of the read under way, or of the one that has to be repeated later */
    uint16_t              shard;
    bool                  is_reading;
    bool                  is_later;
    bool                  lacks_head; /* it has not been read yet */
};

struct stream_reader {
    struct worker      *worker;
    struct collection  *collection;
    stream_ready_fn    *ready; /* NULL: it is closed */
    void               *arg;
    struct stream_timer timer;
    struct place       *places;
    struct place       *peeked;
    uint64_t           *given_us; /* [PUBLISHERS]: the newest origin stamp that was given; only with several places */
    size_t              bytes;        /* held, and reserved for reads */
    struct stream_account *account;   /* or NULL */
    struct node         waiting;      /* stream_account.waiting */
    uint64_t            missed;
    enum trim_reason    missed_by;
    unsigned            count;
    unsigned            refs; /* the owner's, and one for each letter under way */
    bool                is_woken;
    bool                has_failed;
};

static void unref(struct stream_reader *r)
{
    if (--r->refs > 0)
        return;
    collection_unref(r->collection);
    free(r->given_us);
    free(r->places);
    free(r);
}

/* ---- waking the owner ---- */

static void on_woken(struct worker *w, void *reader)
{
    struct stream_reader *r = reader;

    r->is_woken = false;
    if (r->ready && stream_worker_of(w))
        r->ready(r->arg);
    unref(r);
}

/* In a letter of its own, so that the pushes of all shards that are at hand come first. */
static void wake(struct stream_reader *r)
{
    if (r->is_woken)
        return;
    r->is_woken = true;
    r->refs++;
    worker_call(r->worker, on_woken, r);
}

static void on_timer(struct stream_timer *t, struct worker *w)
{
    struct stream_reader *r = CONTAINER_OF(t, struct stream_reader, timer);

    if (stream_worker_of(w))
        r->ready(r->arg);
}

static void look_again_soon(struct stream_reader *r)
{
    if (stream_worker_of(r->worker))
        stream_timer_start(&r->timer, r->worker, RECHECK_MS, on_timer);
}

/* ---- memory ---- */

static bool account_is_full(const struct stream_account *account)
{
    return account->bytes >= CLIENT_BYTES && read_ahead_is_tight();
}

static void set_bytes(struct stream_reader *r, size_t bytes)
{
    struct stream_account *account = r->account;
    size_t                 before = r->bytes;

    read_ahead_note(before, bytes);
    r->bytes = bytes;
    if (!account)
        return;
    account->bytes += bytes - before;
    if (UNLIKELY(!list_empty(&account->waiting)) && bytes < before && !account_is_full(account) &&
        stream_worker_of(r->worker))
        wake(NODE_OWNER(list_pop_front(&account->waiting), struct stream_reader, waiting));
}

void stream_reader_charge_to(struct stream_reader *r, struct stream_account *account)
{
    assert(r->bytes == 0);
    if (!account->waiting.head.next)
        list_init(&account->waiting);
    r->account = account;
}

/* A reader that has begun goes on, because its merge needs a message of each place. */
static bool waits_for_memory(const struct stream_reader *r)
{
    return r->bytes == 0 && r->account && account_is_full(r->account);
}

/* ---- one place ---- */

static unsigned read_count(const struct stream_reader *r)
{
    return r->count == 1 ? ALONE_COUNT : MERGED_COUNT;
}

static size_t read_bytes_max(const struct stream_reader *r)
{
    return r->count == 1 ? ALONE_BYTES : MERGED_BYTES;
}

static bool has_room(const struct place *p)
{
    return p->count < read_count(p->reader) && p->bytes < read_bytes_max(p->reader);
}

static bool is_behind(const struct place *p)
{
    return p->lacks_head || p->next <= min_u64(p->head, p->last);
}

static void make_room(struct place *p)
{
    if (p->first + p->count < p->capacity)
        return;
    if (p->first > p->count) {
        memmove(p->held, p->held + p->first, p->count * sizeof(*p->held));
        p->first = 0;
        return;
    }
    p->capacity = p->capacity ? p->capacity * 2 : 4;
    p->held = mem_realloc(p->held, p->capacity * sizeof(*p->held));
}

static void pass_gap(struct place *p, uint64_t next)
{
    if (next <= p->next)
        return;
    p->last_gap = next - 1;
    p->next = next;
}

/* Takes over the reference. Workers fill their batches side by side, so an index is only nearly in the order of origin stamps. */
static void hold(struct place *p, uint64_t n, struct message *m)
{
    struct stream_reader *r = p->reader;
    struct held           h = { .message = m, .n = n, .held_ms = r->worker->now_ms };
    unsigned              at;

    make_room(p);
    at = p->first + p->count++;
    if (r->count > 1) {
        struct annex a = annex_of_message(m);

        h.origin_us = a.origin_us;
        h.after_us = a.entries.len ? annex_predecessor(&a, r->collection->rules.id) : 0;
    }
    for (; at > p->first && p->held[at - 1].origin_us > h.origin_us && n - p->held[at - 1].n < OVERTAKES_MAX &&
           p->held[at - 1].message->publisher != m->publisher;
         at--)
        p->held[at] = p->held[at - 1];
    p->held[at] = h;
    p->bytes += message_size(m);
    set_bytes(r, r->bytes + message_size(m));
    pass_gap(p, n);
    p->next = n + 1;
}

struct place_read {
    struct feed_read read;
    struct place    *place;
};

static void take_read(struct place *p, struct feed_read *read)
{
    struct stream_reader *r = p->reader;
    uint64_t              first = p->last == UINT64_MAX ? read->first : min_u64(read->first, p->last + 1);

    p->head = max_u64(p->head, read->head);
    p->is_later =
        read->big == FEED_BIG_LATER || (feed_read_end(read) <= p->next && is_behind(p)); /* or the index has gone */
    if (first > p->next && !(r->collection->rules.flags & COLLECTION_LAST_VALUE)) {
        r->missed += first - p->next;
        r->missed_by = read->trimmed_by;
    }
    for (unsigned i = 0; i < read->count; i++) {
        if (read->messages[i].n >= p->next && read->messages[i].n <= p->last)
            hold(p, read->messages[i].n, message_ref(read->messages[i].message));
    }
    pass_gap(p, feed_read_end(read));
}

static void on_read(struct feed_read *read, struct worker *w)
{
    struct place_read    *pr = CONTAINER_OF(read, struct place_read, read);
    struct stream_reader *r = pr->place->reader;

    pr->place->is_reading = false;
    pr->place->asked_ms = w->now_ms;
    if (r->ready) {
        set_bytes(r, r->bytes - READ_RESERVE_BYTES);
        take_read(pr->place, read);
    }
    for (unsigned i = 0; i < read->count; i++)
        message_unref(read->messages[i].message);
    free(read->messages);
    free(pr);
    if (r->ready && stream_worker_of(w))
        r->ready(r->arg);
    unref(r);
}

static void read_ahead(struct place *p)
{
    struct stream_reader *r = p->reader;
    struct worker        *w = r->worker;
    struct place_read    *pr;

    if (waits_for_memory(r)) {
        if (!node_linked(&r->waiting))
            list_push_back(&r->account->waiting, &r->waiting);
        return;
    }
    list_remove(&r->waiting);
    if (p->is_later && w->now_ms - p->asked_ms < 1000) {
        look_again_soon(r);
        return;
    }
    if (!stream_worker_of(w))
        return;
    pr = mem_zalloc(sizeof(*pr));
    pr->place = p;
    pr->read = (struct feed_read){ .feed = w->broker->durable->feed,
                                   .worker = w,
                                   .shard = p->shard,
                                   .fid = p->fid,
                                   .from = p->next,
                                   .max_bytes = read_bytes_max(r),
                                   .max_count = (unsigned)min_u64(read_count(r) - 1, p->last - p->next) + 1,
                                   .done = on_read };
    p->is_reading = true;
    p->lacks_head = false;
    set_bytes(r, r->bytes + READ_RESERVE_BYTES);
    p->asked_ms = w->now_ms;
    r->refs++;
    log_feed_read(&pr->read);
}

/* ---- following new messages ---- */

static bool is_watch_of(const struct table_item *item, const void *key)
{
    const struct watch *a = CONTAINER_OF(item, const struct watch, item), *b = key;

    return a->fid == b->fid && a->shard == b->shard;
}

static struct watch *find_watch(struct stream_worker *sw, uint16_t shard, uint64_t fid)
{
    struct table_item *found = table_find(&sw->places, filter_key_hash(shard, fid), is_watch_of, &(struct watch){ .fid = fid, .shard = shard });

    return found ? CONTAINER_OF(found, struct watch, item) : NULL;
}

static void follow(struct place *p)
{
    struct worker *w = p->reader->worker;
    struct watch  *watch = find_watch(w->durable->streams, p->shard, p->fid);

    if (!watch) {
        watch = mem_zalloc(sizeof(*watch));
        watch->fid = p->fid;
        watch->shard = p->shard;
        list_init(&watch->places);
        table_add(&w->durable->streams->places, &watch->item, filter_key_hash(p->shard, p->fid));
        log_feed_watch(w->broker->durable->feed, w, p->shard, p->fid, true);
    }
    p->watch = watch;
    p->head = max_u64(p->head, watch->head);
    node_init(&p->link);
    list_push_back(&watch->places, &p->link);
}

static void unfollow(struct place *p)
{
    struct worker *w = p->reader->worker;

    list_remove(&p->link);
    if (!list_empty(&p->watch->places))
        return;
    if (w->durable) {
        table_remove(&w->durable->streams->places, &p->watch->item);
        log_feed_watch(w->broker->durable->feed, w, p->shard, p->fid, false);
    }
    free(p->watch);
}

void stream_readers_pushed(struct worker *w, uint16_t shard, uint64_t fid, uint64_t n, struct message *m)
{
    struct watch *watch = find_watch(w->durable->streams, shard, fid);

    if (!watch)
        return;
    watch->head = max_u64(watch->head, n);
    LIST_FOREACH(it, &watch->places) {
        struct place *p = NODE_OWNER(it, struct place, link);

        p->head = max_u64(p->head, n);
        if (m && n == p->next && !p->is_reading && has_room(p) && !waits_for_memory(p->reader))
            hold(p, n, message_ref(m));
        wake(p->reader);
    }
}

/* ---- merging ---- */

static uint64_t *given_to_publisher(const struct stream_reader *r, const struct message *m)
{
    return &r->given_us[m->publisher % PUBLISHERS];
}

static bool is_awaited(const struct place *p)
{
    return p->is_reading && !p->is_later && p->reader->worker->now_ms - p->asked_ms < SLOW_READ_MS;
}

static bool waits_for_predecessor(const struct place *p, bool others_are_read)
{
    const struct stream_reader *r = p->reader;
    const struct held          *h = &p->held[p->first];
    bool                        may_be_replaced = r->collection->rules.flags & COLLECTION_LAST_VALUE;

    if (LIKELY(h->after_us == 0 || *given_to_publisher(r, h->message) >= h->after_us))
        return false;
    if (others_are_read)
        return true;
    return has_room(p) && r->worker->now_ms - h->held_ms < PREDECESSOR_WAIT_MS &&
           h->after_us + (may_be_replaced ? PREDECESSOR_WAIT_MS * 1000 : PREDECESSOR_AGE_US) > stream_stamp_now();
}

/* NULL: there is none, or an older message may still come. */
static struct place *choose(struct stream_reader *r)
{
    struct place *oldest = NULL;
    bool          is_incomplete = false, some_are_read = false;

    for (struct place *p = r->places; p < r->places + r->count; p++) {
        if (!p->is_reading && is_behind(p) && has_room(p))
            read_ahead(p);
        if (is_awaited(p)) {
            some_are_read = true;
            is_incomplete |= p->count == 0;
        }
        if (p->count > 0 && (!oldest || p->held[p->first].origin_us < oldest->held[oldest->first].origin_us))
            oldest = p;
    }
    if (!oldest || (!is_incomplete && !waits_for_predecessor(oldest, some_are_read)))
        return oldest;
    look_again_soon(r);
    return NULL;
}

bool stream_reader_peek(struct stream_reader *r, struct stream_item *out)
{
    const struct held *h;
    struct annex       a;

    r->peeked = stream_reader_is_gone(r) ? NULL : choose(r);
    if (!r->peeked)
        return false;
    h = &r->peeked->held[r->peeked->first];
    a = annex_of_message(h->message);
    *out = (struct stream_item){ .message = h->message,
                                 .key = annex_key(&a, r->collection->rules.id, r->collection->key != NULL),
                                 .ts_us = stream_stamp_to_unix(a.ts_us),
                                 .n = h->n,
                                 .place = (unsigned)(r->peeked - r->places) };
    return true;
}

void stream_reader_pop(struct stream_reader *r)
{
    struct place      *p = r->peeked;
    const struct held *h = &p->held[p->first];

    if (r->count > 1) {
        uint64_t *given_us = given_to_publisher(r, h->message);

        *given_us = max_u64(*given_us, h->origin_us);
    }
    p->bytes -= message_size(h->message);
    set_bytes(r, r->bytes - message_size(h->message));
    message_unref(h->message);
    p->first = --p->count ? p->first + 1 : 0;
    r->peeked = NULL;
}

/* ---- how far it is ---- */

bool stream_reader_is_caught_up(const struct stream_reader *r)
{
    for (unsigned i = 0; i < r->count; i++) {
        if (r->places[i].count > 0 || is_behind(&r->places[i]) || r->places[i].is_reading)
            return false;
    }
    return r->count > 0;
}

bool stream_reader_is_gone(struct stream_reader *r)
{
    struct collection *now;

    if (LIKELY(!atomic_load_explicit(&r->collection->is_outdated, memory_order_relaxed)) || r->has_failed)
        return r->has_failed;
    now = collection_find(r->worker->broker, r->collection->kind, r->collection->name);
    r->has_failed = !now || now->rules.id != r->collection->rules.id;
    collection_unref(r->has_failed ? now : r->collection);
    if (!r->has_failed)
        r->collection = now;
    return r->has_failed;
}

struct stream_position stream_reader_position(const struct stream_reader *r, unsigned place)
{
    const struct place *p = &r->places[place];
    uint64_t            lowest = p->next;

    for (unsigned i = 0; i < min_u32(p->count, r->count > 1 ? OVERTAKES_MAX : 1); i++)
        lowest = min_u64(lowest, p->held[p->first + i].n);
    return (struct stream_position){ .fid = p->fid, .done = min_u64(lowest - 1, p->last), .last = p->last, .shard = p->shard };
}

uint64_t stream_reader_last_gap(const struct stream_reader *r, unsigned place)
{
    return r->places[place].last_gap;
}

uint64_t stream_reader_take_missed(struct stream_reader *r, enum trim_reason *why)
{
    uint64_t missed = r->missed;

    r->missed = 0;
    *why = r->missed_by;
    return missed;
}

/* ---- life ---- */

struct stream_position *stream_positions_of(const struct survey *s, bool is_bounded)
{
    struct stream_position *all = mem_zalloc((s->count + 1) * sizeof(*all));

    for (unsigned i = 0; i < s->count; i++) {
        const struct surveyed_place *p = &s->places[i];

        all[i] = (struct stream_position){ p->figures.fid, p->start - 1, is_bounded ? p->figures.head : UINT64_MAX, p->shard };
    }
    return all;
}

static struct stream_reader *reader_new(struct worker *w, struct collection *c, stream_ready_fn *ready, void *arg)
{
    struct stream_reader *r = mem_zalloc(sizeof(*r));

    r->worker = w;
    r->collection = collection_ref(c);
    r->ready = ready;
    r->arg = arg;
    r->refs = 1;
    node_init(&r->waiting);
    return r;
}

/* A place whose head is not known is read by the first peek, so that the merge does not go on without it. */
static void start(struct stream_reader *r, const struct stream_position *positions, unsigned count)
{
    r->count = count;
    r->places = mem_zalloc(count * sizeof(*r->places));
    r->given_us = count > 1 ? mem_zalloc(PUBLISHERS * sizeof(*r->given_us)) : NULL;
    for (unsigned i = 0; i < count; i++) {
        const struct stream_position *at = &positions[i];
        struct place                 *p = &r->places[i];

        *p = (struct place){ .reader = r, .fid = at->fid, .next = at->done + 1, .last = at->last, .shard = at->shard };
        if (at->last == UINT64_MAX) {
            follow(p);
            p->lacks_head = true;
        } else {
            p->head = at->last;
        }
    }
    wake(r);
}

struct stream_reader *stream_reader_resume(struct worker *w, struct collection *c,
                                           const struct stream_position *positions, unsigned count,
                                           stream_ready_fn *ready, void *arg)
{
    struct stream_reader *r = reader_new(w, c, ready, arg);

    start(r, positions, count);
    return r;
}

static void on_surveyed(void *reader, struct worker *w, const struct survey *s)
{
    struct stream_reader *r = reader;

    (void)w;
    if (r->ready && s->is_whole) {
        struct stream_position *positions = stream_positions_of(s, false);

        start(r, positions, s->count);
        free(positions);
    }
    r->has_failed |= !s->is_whole;
    unref(r);
}

struct stream_reader *stream_reader_open(struct worker *w, struct collection *c, uint64_t from_us,
                                         stream_ready_fn *ready, void *arg)
{
    struct stream_reader *r = reader_new(w, c, ready, arg);

    r->refs++;
    collection_survey(w, c, (struct survey_wish){ .from_us = from_us }, on_surveyed, r);
    return r;
}

void stream_reader_close(struct stream_reader *r)
{
    if (!r)
        return;
    r->ready = NULL;
    list_remove(&r->waiting);
    set_bytes(r, 0);
    stream_timer_stop(&r->timer);
    for (struct place *p = r->places; p && p < r->places + r->count; p++) {
        if (p->watch)
            unfollow(p);
        for (unsigned i = 0; i < p->count; i++)
            message_unref(p->held[p->first + i].message);
        free(p->held);
    }
    unref(r);
}
