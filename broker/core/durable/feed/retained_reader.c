/* retained_reader.c - the way of a question, thread by thread. */
#include "broker/core/durable/feed/retained_reader.h"

#include <stdlib.h>

#include "broker/core/durable/durable.h"
#include "broker/core/durable/durable_start.h"
#include "broker/core/durable/feed/big_message.h"
#include "broker/core/durable/feed/feed_reader.h"
#include "broker/core/durable/feed/log_feed.h"
#include "broker/core/durable/feed/message_intern.h"
#include "broker/core/durable/session/durable_session.h"
#include "broker/core/durable/shard_far.h"
#include "broker/core/durable/stored.h"
#include "broker/core/worker.h"
#include "broker/lib/base/awaited.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/mqtt/message.h"
#include "storage/shard/retained_reading.h"
#include "storage/shard/shard.h"
#include "storage/shard/stored.h"
#include "storage/state/state_db.h"

enum { PORTION_BYTES = 256 * KIB, PORTION_MIN_BYTES = 8 * KIB, ALL_PORTIONS_BYTES = 8 * MIB, ROWS_MAX = 100000 };

static atomic_size_t open_reads; /* portions get smaller as there are more */

struct retained_read {
    struct letter           letter;
    struct durable         *durable;
    struct worker          *worker;      /* who is told; NULL: a thread waits, */
    void                  (*done)(struct worker *w, void *arg);
    void                   *arg;
    struct awaited          awaited;     /*   for this, */
    bool                    is_late;     /*   and does so no longer: the thread's own */
    bool                    is_away;
    bool                    is_dropped;  /* while it was away */
    bool                    was_cut;     /* the node stops */
    bool                    is_damaged;  /* some rows could not be read */
    bool                    skips_remote;
    struct retained_reading reading;
    struct shard           *replica;     /* where this portion began; it finishes there (shard_release.h) */
    uint16_t                shard;       /* where the reading is, */
    uint16_t                last_shard;
    uint16_t                began_shard; /* and where this portion began */
    struct buffer           began_at;
    bool                    began_with_at;
    uint64_t                above;
    uint64_t                below;
    struct message        **found;
    unsigned                taken;
    unsigned                count;
    unsigned                capacity;
    unsigned                whole;       /* of them, those that need no more parts: another node's */
    struct far_question     question;    /* for another node, which has the shard */
    struct far_asked       *asked;       /* another node's question: what is found goes into */
    struct buffer           portion;     /*   this */
    char                    filter[];
};

/* ---- what is found ---- */

static bool is_between(const void *arg, struct view topic)
{
    const struct retained_read *r = arg;
    uint64_t                    order = durable_retained_order(topic);

    return order > r->above && order < r->below;
}

static void take(void *arg, const struct stored_message *stored)
{
    struct retained_read *r = arg;
    struct message       *m = stored_message_new(stored);

    message_date_back(m, stored->time_ms);
    if (r->count == r->capacity) {
        r->capacity = r->capacity ? r->capacity * 2 : 16;
        r->found = mem_realloc(r->found, r->capacity * sizeof(struct message *));
    }
    r->found[r->count++] = r->skips_remote ? m : message_intern(m);
}

/* ---- the way ---- */

static void open_answer(struct letter *l, void *owner)
{
    struct retained_read *r = CONTAINER_OF(l, struct retained_read, letter);

    r->is_away = false;
    if (r->is_dropped)
        retained_read_free(r);
    else
        r->done(owner, r->arg);
}

static void answer_far(struct retained_read *r);
static void release(struct retained_read *r);

static void answer(struct retained_read *r)
{
    if (r->asked) {
        answer_far(r);
        return;
    }
    if (r->reading.ended && r->shard < r->last_shard) {
        r->shard++;
        r->reading.ended = false;
        buffer_clear(&r->reading.at);
    }
    if (!r->worker) {
        if (awaited_answer(&r->awaited))
            release(r);
        return;
    }
    r->letter.open = open_answer;
    mailbox_post(&r->worker->mailbox, &r->letter);
}

/* Those that could not be read any more are NULL. */
static void leave_out_missing(struct retained_read *r)
{
    unsigned kept = 0;

    for (unsigned i = 0; i < r->count; i++) {
        if (r->found[i])
            r->found[kept++] = r->found[i];
    }
    r->count = kept;
}

/* On the state thread. */
static void put_together(struct retained_read *r)
{
    struct durable *d = r->durable;

    for (unsigned i = 0; i < r->count; i++) {
        struct message *m = r->found[i];

        if (!(m->flags & MESSAGE_IN_PARTS))
            continue;
        r->found[i] = big_message_now(log_feed_big(d->feed), r->replica, m);
        message_unref(m);
    }
    leave_out_missing(r);
}

static void open_put_together(struct letter *l, void *owner)
{
    struct retained_read *r = CONTAINER_OF(l, struct retained_read, letter);

    (void)owner;
    put_together(r);
    answer(r);
}

static bool has_parts(const struct retained_read *r)
{
    for (unsigned i = 0; i < r->count; i++) {
        if (UNLIKELY(r->found[i]->flags & MESSAGE_IN_PARTS))
            return true;
    }
    return false;
}

/* On the reader's thread. */
static void open_read_disk(struct letter *l, void *owner)
{
    struct retained_read *r = CONTAINER_OF(l, struct retained_read, letter);
    unsigned              tries = 0;
    enum status           st;

    (void)owner;
    do
        st = retained_reading_go(&r->reading);
    while (state_db_wait(st, &tries));
    if (st != ST_OK) {
        log_error(NULL, "retained_messages_unreadable shard=%u reason=\"%s\"", r->shard, status_text(st));
        r->reading.ended = r->is_damaged = true;
    }
    if (LIKELY(!has_parts(r))) {
        answer(r);
        return;
    }
    l->open = open_put_together;
    durable_post_state(r->durable, l);
}

static size_t portion_bytes(void)
{
    size_t fair = ALL_PORTIONS_BYTES / atomic_load_explicit(&open_reads, memory_order_relaxed);

    return max_size(min_size(fair, PORTION_BYTES), PORTION_MIN_BYTES);
}

/* On the state thread. */
static void open_begin(struct letter *l, void *owner)
{
    struct retained_read *r = CONTAINER_OF(l, struct retained_read, letter);

    (void)owner;
    r->replica = r->durable->shards[r->shard];
    if (!r->replica) {    /* given up since it was posted: an empty portion, and the next comes from another node */
        r->reading.ended = r->skips_remote;
        answer(r);
        return;
    }
    r->reading.bytes = portion_bytes();
    retained_reading_begin(r->replica, &r->reading);
    l->open = open_read_disk;
    feed_reader_post(
        r->asked || !r->durable->retained_reader ? log_feed_disk(r->durable->feed) : r->durable->retained_reader, l);
}

/* ---- a shard that another node has ---- */

/*
 * FAR_RETAINED: rows4 wants1 above8 below8 with_at1 len2 at len2 filter
 * Answer:       ended1 with_at1 len2 at | message ...    as in storage/shard/command.h
 */

/* Payloads in parts come part by part. */
static void open_put_together_far(struct letter *l, void *owner)
{
    struct retained_read *r = CONTAINER_OF(l, struct retained_read, letter);
    struct big_messages  *big = log_feed_big(r->durable->feed);

    (void)owner;
    for (; r->whole < r->count; r->whole++) {
        struct message *m = r->found[r->whole];
        struct message *whole = NULL;

        if (!(m->flags & MESSAGE_IN_PARTS))
            continue;
        if (big_message_fetch(big, r->shard, m, &whole, &r->letter) == ST_AGAIN)
            return;
        message_unref(m);
        r->found[r->whole] = whole;
    }
    leave_out_missing(r);
    answer(r);
}

static void take_answer(struct retained_read *r, struct view bytes)
{
    struct cursor c = cursor_of(bytes);
    struct view   at;

    r->reading.ended = read_le(&c, 1) != 0;
    r->reading.with_at = read_le(&c, 1) != 0;
    at = read_le_view(&c, 2);
    buffer_clear(&r->reading.at);
    buffer_append_view(&r->reading.at, at);
    while (!cursor_failed(&c) && cursor_left(&c) > 0) {
        struct stored_message stored;

        if (stored_message_get(&c, &stored))
            take(r, &stored);
    }
    if (!cursor_failed(&c))
        return;
    log_limited(LOG_WARN, NULL, "node_answer_malformed shard=%u", r->shard);
    r->reading.ended = r->is_damaged = true;
}

static void far_done(struct far_question *q, struct worker *w)
{
    struct retained_read *r = CONTAINER_OF(q, struct retained_read, question);

    (void)w;
    if (q->status == ST_OK)
        take_answer(r, buffer_view(&q->bytes));
    else
        r->reading.ended = r->was_cut = true;
    buffer_fini(&q->bytes);
    r->whole = 0;
    r->letter.open = open_put_together_far;
    open_put_together_far(&r->letter, NULL);
}

static void ask_far(struct retained_read *r)
{
    struct buffer *b = &r->question.bytes;

    r->question = (struct far_question){ .shard = r->shard, .kind = FAR_RETAINED, .done = far_done };
    put_le(b, r->reading.rows, 4);
    put_le(b, r->reading.wants != NULL, 1);
    put_le(b, r->above, 8);
    put_le(b, r->below, 8);
    put_le(b, r->reading.with_at, 1);
    put_le_view(b, buffer_view(&r->reading.at), 2);
    put_le_view(b, r->reading.filter, 2);
    far_ask_from_state(r->durable, &r->question);
}

/* ---- ... and asks this one ---- */

static void put_found(void *arg, const struct stored_message *stored)
{
    struct retained_read *r = arg;

    stored_message_put(&r->portion, stored);
}

static void answer_far(struct retained_read *r)
{
    struct buffer *b = &r->asked->answer;

    put_le(b, r->reading.ended, 1);
    put_le(b, r->reading.with_at, 1);
    put_le_view(b, buffer_view(&r->reading.at), 2);
    buffer_append_view(b, buffer_view(&r->portion));
    far_answer(r->asked);
    retained_read_free(r);
}

void retained_read_serve(struct far_asked *a)
{
    struct cursor         c = cursor_of(a->question);
    unsigned              rows = (unsigned)min_u64(read_le(&c, 4), ROWS_MAX);
    bool                  is_between_two = read_le(&c, 1) != 0;
    uint64_t              above = read_le(&c, 8);
    uint64_t              below = read_le(&c, 8);
    bool                  with_at = read_le(&c, 1) != 0;
    struct view           at = read_le_view(&c, 2);
    struct view           filter = read_le_view(&c, 2);
    struct retained_read *r;

    if (cursor_failed(&c)) {
        far_answer(a);
        return;
    }
    if (durable_start_is_late(a->durable, a->shard)) {
        far_refuse(a);
        return;
    }
    r = retained_read_new(a->durable, filter, rows);
    r->asked = a;
    r->shard = r->last_shard = a->shard;
    r->above = above;
    r->below = below;
    r->reading.wants = is_between_two ? is_between : NULL;
    r->reading.with_at = with_at;
    r->reading.take = put_found;
    buffer_append_view(&r->reading.at, at);
    open_begin(&r->letter, NULL);
}

/* ---- here or there ---- */

static void ask(struct retained_read *r)
{
    assert(!r->is_away && r->taken == r->count && !r->reading.ended);
    r->count = r->taken = 0;
    r->began_shard = r->shard;
    buffer_clear(&r->began_at);
    buffer_append_view(&r->began_at, buffer_view(&r->reading.at));
    r->began_with_at = r->reading.with_at;
    if (!r->skips_remote && (!durable_has(r->durable, r->shard) || durable_start_is_late(r->durable, r->shard))) {
        ask_far(r);
        return;
    }
    r->letter.open = open_begin;
    durable_post_state(r->durable, &r->letter);
}

/* ---- the asker ---- */

struct retained_read *retained_read_new(struct durable *d, struct view filter, unsigned rows)
{
    struct retained_read *r = mem_zalloc(sizeof(*r) + filter.len);

    if (filter.len)
        memcpy(r->filter, filter.p, filter.len);
    atomic_fetch_add_explicit(&open_reads, 1, memory_order_relaxed);
    r->durable = d;
    r->below = UINT64_MAX;
    r->reading = (struct retained_reading){ .filter = { r->filter, filter.len },
                                            .rows = rows ? rows : 1000,
                                            .bytes = PORTION_BYTES,
                                            .take = take,
                                            .arg = r };
    r->last_shard = (uint16_t)(d->placement.shards - 1);
    if (filter.len && placement_filter(&d->placement, filter, &r->shard))
        r->last_shard = r->shard;
    else
        r->shard = 0;
    return r;
}

static void release(struct retained_read *r)
{
    while (r->taken < r->count)
        message_unref(r->found[r->taken++]);
    retained_reading_fini(&r->reading);
    buffer_fini(&r->began_at);
    buffer_fini(&r->portion);
    atomic_fetch_sub_explicit(&open_reads, 1, memory_order_relaxed);
    free(r->found);
    free(r);
}

/* True: it goes with its answer. */
static bool leave(struct retained_read *r)
{
    if (r->question.done)    /* else no other node was asked */
        far_give_up(r->durable->far, &r->question);
    return awaited_leave(&r->awaited);
}

void retained_read_free(struct retained_read *r)
{
    if (r && r->is_away)
        r->is_dropped = true;
    else if (r && !(r->is_late && leave(r)))
        release(r);
}

void retained_read_between(struct retained_read *r, uint64_t above, uint64_t below)
{
    assert(!r->is_away && r->taken == r->count);
    r->above = above;
    r->below = below;
    r->reading.wants = is_between;
    r->reading.ended = false;
    buffer_clear(&r->reading.at);
    if (r->reading.filter.len == 0 || !placement_filter(&r->durable->placement, r->reading.filter, &r->shard))
        r->shard = 0;
}

void retained_read_below(struct retained_read *r, uint64_t below)
{
    assert(!r->is_away);
    r->below = below;
}

void retained_read_skip_remote(struct retained_read *r)
{
    r->skips_remote = true;
}

void retained_read_ask(struct retained_read *r, struct worker *w, void (*done)(struct worker *w, void *arg), void *arg)
{
    r->worker = w;
    r->done = done;
    r->arg = arg;
    ask(r);
    r->is_away = true;
}

bool retained_read_wait(struct retained_read *r)
{
    awaited_init(&r->awaited, "retained messages");
    r->worker = NULL;
    ask(r);
    r->is_late = !awaited_in_time(&r->awaited);
    return !r->is_late && !r->was_cut;
}

bool retained_read_is_away(const struct retained_read *r)
{
    return r->is_away;
}

struct message *retained_read_take(struct retained_read *r)
{
    return !r->is_away && r->taken < r->count ? r->found[r->taken++] : NULL;
}

bool retained_read_has_ended(const struct retained_read *r)
{
    return !r->is_away && r->taken == r->count && r->reading.ended;
}

bool retained_read_has_failed(const struct retained_read *r)
{
    return r->was_cut || r->is_damaged;
}

bool retained_read_was_cut(const struct retained_read *r)
{
    return r->was_cut;
}

struct retained_read *retained_read_again(struct retained_read *r, struct view from)
{
    struct retained_read *again;

    if (!r->is_away && from.len == 0 && r->taken < r->count)
        from = message_topic(r->found[r->taken]);
    if (!r->is_away && from.len == 0)
        return r;    /* all that was found was taken */
    again = retained_read_new(r->durable, r->reading.filter, r->reading.rows);
    again->shard = r->began_shard;
    buffer_append_view(&again->reading.at, r->is_away ? buffer_view(&r->began_at) : from);
    again->reading.with_at = r->is_away ? r->began_with_at : true;
    retained_read_free(r);
    return again;
}

struct message *retained_read_now(struct durable *d, struct view topic)
{
    struct retained_read *r = retained_read_new(d, topic, 1);
    struct message       *m = NULL;

    r->replica = d->shards[r->shard];
    if (r->replica)
        retained_reading_begin(r->replica, &r->reading);
    if (r->replica && retained_reading_go(&r->reading) == ST_OK) {
        put_together(r);
        m = retained_read_take(r);
    }
    retained_read_free(r);
    return m;
}
