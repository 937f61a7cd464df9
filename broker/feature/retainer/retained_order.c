/*
 * retained_order.c - the next in order, picked in passes over the store.
 *
 *   pass:  every message above `after` goes into picks[]; when that is full, the later half of it goes out
 *          and `below` falls, so that what comes later in order is not even taken
 *   then:  picks[] in order, one by one; a pass that left some out is followed by another
 *
 * Every pass over the disk reads all that the filter covers. When large messages do not fit into one pass, the picks therefore
 * keep only their topics, and each message is fetched when its turn comes.
 *
 * If many more passes over the disk would follow, one pass writes the remaining topics into a spill file, in buckets by the top
 * bits of their order. Each later pass reads only one bucket. A topic that is created afterwards reaches the subscriber live, as
 * it does after the last pass. Without a usable file, the passes over the store go on from `after`.
 */
#include "broker/feature/retainer/retained_order.h"

#include <stdlib.h>

#include "broker/core/durable/feed/topic_spill.h"
#include "broker/core/durable/session/durable_session.h"
#include "broker/core/limits/memory_budget.h"
#include "broker/feature/retainer/retained_cache.h"
#include "broker/feature/retainer/retained_search.h"
#include "broker/feature/retainer/retainer.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/mqtt/message.h"

enum {
    PASSES = 16,           /* about so many, */
    PICKS_MIN = 1024,
    PICKS_MAX = 32768,     /* unless the store is very large: sorting twice as many takes some milliseconds */
    BYTES_MAX = 8 * MIB,   /* of messages that come from disk */
    BYTES_MIN = 64 * KIB,
    MEMORY_PARTS = 32,     /* all orders together aim at this part of the memory limit */
    LARGE_BYTES = 256,
    FOUND_MAX = 64,
    FETCHES_MAX = 32,
    FETCH_BATCH = 16,        /* fetches that begin together wake the other threads once */
    SPILL_PASSES = 4,        /* a spill costs about as much as so many passes, */
    SPILL_PASSES_WHOLE = 16, /* or so many if their picks need no fetches */
    BUCKET_SHIFT = 64 - TOPIC_SPILL_BUCKET_BITS,
};

enum spill_state {
    SPILL_NONE,
    SPILL_WRITING, /* this pass picks nothing */
    SPILL_READING,
    SPILL_GIVEN_UP,
};

static atomic_size_t disk_orders;

struct pick {
    uint64_t        order;
    struct message *message;
    size_t          omitted_bytes; /* above 0: `message` has only the topic */
};

struct fetch {
    struct retained_search *search;  /* NULL: it has not begun */
    struct message         *message; /* NULL: not found, or not yet */
};

struct retained_order {
    struct retained_store  *memory;
    struct retained_search *search;    /* of the last pass over the store */
    struct topic_spill     *spill;     /* while it is written or read */
    enum spill_state        spill_state;
    bool                    is_incomplete; /* a read has failed, in any pass or fetch */
    bool                    has_fetched; /* a pick of this pass */
    uint64_t                pass_after; /* `after` when this pass began */
    bool                    is_under_way;
    bool                    memory_had_all;    /* when this pass began */
    unsigned                cache_drops;       /* likewise */
    bool                    reads_disk; /* it counts in disk_orders */
    struct worker          *worker;    /* these three are from retained_order_ask() */
    void                  (*done)(struct worker *w, void *arg);
    void                   *arg;
    struct fetch           *fetches;   /* [FETCHES_MAX], a ring by the index of the pick; NULL: picks are whole */
    struct pick            *picks;     /* [2 * limit] at most */
    size_t                  capacity;
    size_t                  count;
    size_t                  bytes;     /* of picks */
    size_t                  at;        /* picks[at] is next, when the pass is over */
    size_t                  limit;
    uint64_t                after;     /* done, or picked */
    uint64_t                below;     /* UINT64_MAX: nothing was left out of this pass */
    size_t                  filter_len;
    char                    filter[];
};

static unsigned bucket_of(uint64_t order)
{
    return (unsigned)(order >> BUCKET_SHIFT);
}

static void begin_bucket_pass(struct retained_order *o)
{
    unsigned bucket = bucket_of(o->after + 1);

    topic_spill_select(o->spill, bucket);
    o->below = bucket == bucket_of(UINT64_MAX) ? UINT64_MAX : (uint64_t)(bucket + 1) << BUCKET_SHIFT;
}

static void begin_store_pass(struct retained_order *o)
{
    size_t fair = retainer_topics() ? PICKS_MAX : retained_count(o->memory) / PASSES;

    o->limit = fair < PICKS_MIN ? PICKS_MIN : min_size(fair, PICKS_MAX);
    retained_search_free(o->search);
    o->search = retained_search_new(o->memory, (struct view){ o->filter, o->filter_len });
    o->memory_had_all = retained_search_began_in_cache(o->search);
    retained_search_above(o->search, o->after);
    o->below = UINT64_MAX;
}

static void begin_pass(struct retained_order *o)
{
    while (o->at < o->count)
        message_unref(o->picks[o->at++].message);
    o->cache_drops = retained_cache_drops();
    if (o->spill_state == SPILL_READING)
        begin_bucket_pass(o);
    else
        begin_store_pass(o);
    o->is_under_way = true;
    o->has_fetched = false;
    o->pass_after = o->after;
    o->count = o->at = o->bytes = 0;
}

struct retained_order *retained_order_new(struct retained_store *memory, struct view filter, uint64_t after)
{
    struct retained_order *o = mem_zalloc(sizeof(*o) + filter.len);

    o->memory = memory;
    o->after = after;
    o->filter_len = filter.len;
    memcpy(o->filter, filter.p, filter.len);
    begin_pass(o);
    return o;
}

static void end_fetch(struct fetch *f)
{
    retained_search_free(f->search);
    message_unref(f->message);
    *f = (struct fetch){ 0 };
}

static void end_fetches(struct retained_order *o)
{
    for (size_t i = 0; o->fetches && i < FETCHES_MAX; i++)
        end_fetch(&o->fetches[i]);
}

void retained_order_free(struct retained_order *o)
{
    if (!o)
        return;
    while (o->at < o->count)
        message_unref(o->picks[o->at++].message);
    retained_search_free(o->search);
    topic_spill_free(o->spill);
    end_fetches(o);
    if (o->reads_disk)
        atomic_fetch_sub_explicit(&disk_orders, 1, memory_order_relaxed);
    free(o->fetches);
    free(o->picks);
    free(o);
}

static int by_order(const void *a, const void *b)
{
    uint64_t x = ((const struct pick *)a)->order, y = ((const struct pick *)b)->order;

    return (x > y) - (x < y);
}

static void sort(struct retained_order *o)
{
    if (o->count)
        qsort(o->picks, o->count, sizeof(*o->picks), by_order);
}

static void drop_last(struct retained_order *o)
{
    struct message *m = o->picks[--o->count].message;

    o->bytes -= sizeof(struct pick) + message_size(m);
    message_unref(m);
}

/* Only the earlier half stays, and all that share the order of the last of them: a place in it cannot tell them apart. */
static void leave_out_later(struct retained_order *o)
{
    size_t stay = (o->count + 1) / 2;

    sort(o);
    while (stay < o->count && o->picks[stay].order == o->picks[stay - 1].order)
        stay++;
    if (stay < o->count)
        o->below = o->picks[stay].order;
    while (o->count > stay)
        drop_last(o);
    retained_search_below(o->search, o->below);
}

static size_t budget_bytes(void)
{
    size_t orders = max_size(atomic_load_explicit(&disk_orders, memory_order_relaxed), 1);

    return max_size(min_size(memory_share(MEMORY_PARTS, UINT64_MAX) / orders, BYTES_MAX), BYTES_MIN);
}

static bool is_over_budget(const struct retained_order *o)
{
    return o->reads_disk && o->bytes >= budget_bytes();
}

static void omit_payload(struct retained_order *o, struct pick *p)
{
    struct message *whole = p->message;

    if (message_size(whole) - whole->topic_len < LARGE_BYTES)
        return;
    p->message = message_new(&(struct message_parts){ .topic = message_topic(whole) });
    p->omitted_bytes = message_size(whole) - message_size(p->message);
    o->bytes -= p->omitted_bytes;
    message_unref(whole);
}

static void begin_omitting(struct retained_order *o)
{
    o->fetches = mem_zalloc(FETCHES_MAX * sizeof(*o->fetches));
    for (size_t i = 0; i < o->count; i++)
        omit_payload(o, &o->picks[i]);
}

static bool is_in_pass(const struct retained_order *o, uint64_t order)
{
    return order > o->after && order < o->below;
}

/* Takes over the reference. */
static void add_pick(struct retained_order *o, struct pick p)
{
    if (o->count == o->capacity) {
        o->capacity = o->capacity ? o->capacity * 2 : 16;
        o->picks = mem_realloc(o->picks, o->capacity * sizeof(*o->picks));
    }
    o->picks[o->count++] = p;
    o->bytes += sizeof(struct pick) + message_size(p.message);
    if (o->fetches)
        omit_payload(o, &o->picks[o->count - 1]);
    else if (is_over_budget(o) && o->count > 1)
        begin_omitting(o);
    if (o->count >= 2 * o->limit || is_over_budget(o))
        leave_out_later(o);
}

/* Takes over the reference. */
static void pick_or_spill(struct retained_order *o, struct message *m)
{
    uint64_t order = durable_retained_order(message_topic(m));

    if (is_in_pass(o, order) && o->spill_state != SPILL_WRITING) {
        add_pick(o, (struct pick){ .order = order, .message = m });
        return;
    }
    if (is_in_pass(o, order))
        topic_spill_add(o->spill, bucket_of(order), message_topic(m), message_size(m));
    message_unref(m);
}

/* NULL: the pick is whole. */
static struct fetch *fetch_of(const struct retained_order *o, size_t i)
{
    return !o->is_under_way && i < o->count && o->picks[i].omitted_bytes ? &o->fetches[i % FETCHES_MAX] : NULL;
}

/* False: it needs the disk. */
static bool advance_fetch(const struct retained_order *o, struct fetch *f, size_t i)
{
    enum search_step step = SEARCH_ON;

    if (!f->search)
        f->search = retained_search_new(o->memory, message_topic(o->picks[i].message));
    while (!f->message && step == SEARCH_ON) {
        unsigned        nodes = FOUND_MAX;
        struct message *found;
        size_t          count;

        step = retained_search_next(f->search, &nodes, &found, 1, &count);
        f->message = count ? found : NULL;
    }
    return step != SEARCH_DISK;
}

static void give_up_spill(struct retained_order *o)
{
    topic_spill_free(o->spill);
    o->spill = NULL;
    o->spill_state = SPILL_GIVEN_UP;
    if (o->is_under_way)
        begin_pass(o);
}

/* Orders are spread evenly, so the range that a pass has covered tells how many more would follow. */
static bool is_worth_spilling(const struct retained_order *o)
{
    uint64_t passes_left = (UINT64_MAX - o->below) / (o->below - o->pass_after);

    return o->reads_disk && passes_left >= (o->has_fetched ? SPILL_PASSES : SPILL_PASSES_WHOLE);
}

static void begin_next_pass(struct retained_order *o)
{
    bool wants_spill = o->spill_state == SPILL_NONE && is_worth_spilling(o);

    if (o->spill_state == SPILL_READING)
        o->after = o->below - 1;
    begin_pass(o);
    if (wants_spill && !o->memory_had_all) {
        o->spill = topic_spill_new(o->worker, o->done, o->arg);
        o->spill_state = o->spill ? SPILL_WRITING : SPILL_NONE;
    }
}

static enum search_step search_store(struct retained_order *o, unsigned *nodes)
{
    enum search_step step = SEARCH_ON;

    while (step == SEARCH_ON && *nodes > 0) {
        struct message *found[FOUND_MAX];
        size_t          n;

        step = retained_search_next(o->search, nodes, found, FOUND_MAX, &n);
        for (size_t i = 0; i < n; i++)
            pick_or_spill(o, found[i]);
        if (o->spill && topic_spill_unwritten_bytes(o->spill) >= budget_bytes() / 4) {
            topic_spill_start_io(o->spill);
            return SEARCH_DISK;
        }
    }
    return step;
}

static enum search_step write_spill(struct retained_order *o, unsigned *nodes)
{
    enum search_step step = search_store(o, nodes);

    if (step != SEARCH_END)
        return step;
    if (retained_search_is_incomplete(o->search)) {
        give_up_spill(o);
        return SEARCH_ON;
    }
    if (topic_spill_unwritten_bytes(o->spill) > 0) {
        topic_spill_start_io(o->spill);
        return SEARCH_DISK;
    }
    o->spill_state = SPILL_READING;
    begin_pass(o);
    if (!o->fetches)
        begin_omitting(o);
    return SEARCH_ON;
}

static enum search_step read_spill(struct retained_order *o)
{
    struct view topic;
    size_t      bytes;

    while (topic_spill_next(o->spill, &topic, &bytes)) {
        uint64_t order = durable_retained_order(topic);

        if (is_in_pass(o, order))
            add_pick(o, (struct pick){ order, message_new(&(struct message_parts){ .topic = topic }), bytes });
    }
    if (!topic_spill_has_more(o->spill))
        return SEARCH_END;
    topic_spill_start_io(o->spill);
    return SEARCH_DISK;
}

/* Until the pass has ended, or has to wait. */
static enum search_step go_on(struct retained_order *o, unsigned *nodes)
{
    enum search_step step = SEARCH_DISK;

    switch (o->spill_state) {
    case SPILL_WRITING:  step = write_spill(o, nodes); break;
    case SPILL_READING:  step = read_spill(o); break;
    case SPILL_NONE:
    case SPILL_GIVEN_UP: step = search_store(o, nodes); break;
    }
    if (step == SEARCH_END) {
        o->is_incomplete |= retained_search_is_incomplete(o->search);
        o->is_under_way = false;
        sort(o);
    }
    return step;
}

bool retained_order_is_outdated(const struct retained_order *o)
{
    const struct fetch *f = fetch_of(o, o->at);
    bool                uses_cache = o->memory_had_all || (f && f->search && retained_search_began_in_cache(f->search));

    return uses_cache && (retainer_topics() || o->cache_drops != retained_cache_drops());
}

enum order_step retained_order_look(struct retained_order *o, unsigned *nodes, struct message **next)
{
    if (o->spill && topic_spill_is_busy(o->spill))
        return ORDER_DISK;
    if (o->spill && topic_spill_is_unusable(o->spill))
        give_up_spill(o);
    for (;;) {
        enum search_step step = o->is_under_way ? go_on(o, nodes) : SEARCH_END;

        if (retained_order_is_outdated(o)) {    /* its search begins again, and would find some twice */
            end_fetches(o);
            begin_pass(o);
            continue;
        }
        if (step != SEARCH_END)
            return step == SEARCH_DISK ? ORDER_DISK : ORDER_LATER;
        while (o->at < o->count) {
            struct fetch *f = fetch_of(o, o->at);

            if (f && !advance_fetch(o, f, o->at))
                return ORDER_DISK;
            *next = f ? f->message : o->picks[o->at].message;
            if (*next)
                return ORDER_FOUND;
            o->is_incomplete |= f && retained_search_is_incomplete(f->search);
            retained_order_take(o); /* deleted meanwhile, or unreadable */
        }
        if (o->below == UINT64_MAX)
            return ORDER_END;
        begin_next_pass(o);
    }
}

void retained_order_take(struct retained_order *o)
{
    struct fetch *f = fetch_of(o, o->at);
    struct pick  *p = &o->picks[o->at++];

    if (f)
        end_fetch(f);
    o->has_fetched |= f != NULL;
    o->after = p->order;
    message_unref(p->message);
}

void retained_order_ask(struct retained_order *o, struct worker *w, void (*done)(struct worker *w, void *arg),
                        void *arg)
{
    size_t end = min_size(o->count, o->at - o->at % FETCH_BATCH + FETCHES_MAX);
    size_t bytes = 0, bytes_max = budget_bytes() / 2;

    if (!o->reads_disk)
        atomic_fetch_add_explicit(&disk_orders, 1, memory_order_relaxed);
    o->reads_disk = true;
    o->worker = w;
    o->done = done;
    o->arg = arg;
    if (o->spill && topic_spill_is_busy(o->spill))
        return;
    if (o->is_under_way) {
        retained_search_ask(o->search, w, done, arg);
        return;
    }
    for (size_t i = o->at; i < end && bytes < bytes_max; i++) {
        struct fetch *f = fetch_of(o, i);

        if (f && !advance_fetch(o, f, i))
            retained_search_ask(f->search, w, done, arg);
        bytes += o->picks[i].omitted_bytes;
    }
}

bool retained_order_is_incomplete(const struct retained_order *o)
{
    return o->is_incomplete;
}

const struct retained_search *retained_order_search(const struct retained_order *o)
{
    const struct fetch *f = fetch_of(o, o->at);

    return f ? f->search : o->search;
}
