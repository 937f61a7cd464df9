/*
 * qsbr.c - quiescent states counted in epochs.
 *
 *   epoch      1 ... 7     8     9            one counter for the process
 *   thread A   seen 9      waiting: -         online, between two turns
 *   thread B   seen 7      waiting: x@8 y@8   has not passed a quiescent state since 7
 *   thread C   seen 0      fresh: z           offline: it holds nothing
 *
 * qsbr_defer() only links the object to its thread's `fresh` list. At the next
 * quiescent state the thread takes a new epoch for all of them with one
 * increment. Whoever reads that epoch later also sees everything unlinked
 * before it (the increments form one release sequence), so when each online
 * thread has `seen` it, nobody can find the objects any more.
 *
 * A thread that comes online stores its `seen` first and then looks at the
 * epoch again. With all four accesses seq_cst, either a thread that frees sees
 * it online, or it sees that thread's epoch, and with it what was unlinked.
 */
#include "broker/lib/base/qsbr.h"

#include <stdlib.h>

#define THREADS_MAX 128u
#define OFFLINE     0u

struct item_queue {
    struct qsbr_item  *head;
    struct qsbr_item **tail;
};

/* The queues are the owner's, and under qsbr_barrier() the caller's. */
struct reader {
    alignas(64) _Atomic uint64_t seen;
    atomic_bool       taken;
    struct item_queue fresh;      /* deferred since the last quiescent state */
    struct item_queue waiting;    /* carry their epoch, oldest first */
};

static struct reader                readers[THREADS_MAX];
static atomic_uint                  readers_used;    /* slots at and above were never taken */
static _Atomic uint64_t             epoch = 1;
static _Atomic(struct qsbr_item *)  orphans;         /* deferred by threads without a slot, or left by them */
static _Thread_local struct reader *me;

static void queue_init(struct item_queue *q)
{
    q->head = NULL;
    q->tail = &q->head;
}

static void queue_push(struct item_queue *q, struct qsbr_item *item)
{
    item->next = NULL;
    *q->tail = item;
    q->tail = &item->next;
}

static struct qsbr_item *queue_pop(struct item_queue *q)
{
    struct qsbr_item *item = q->head;

    if (item) {
        q->head = item->next;
        if (!q->head)
            q->tail = &q->head;
    }
    return item;
}

static void orphan_push(struct qsbr_item *item)
{
    struct qsbr_item *top = atomic_load_explicit(&orphans, memory_order_relaxed);

    do {
        item->next = top;
    } while (!atomic_compare_exchange_weak_explicit(&orphans, &top, item, memory_order_release, memory_order_relaxed));
}

static void adopt_orphans(struct item_queue *fresh)
{
    struct qsbr_item *item;

    if (!atomic_load_explicit(&orphans, memory_order_relaxed))
        return;
    item = atomic_exchange_explicit(&orphans, NULL, memory_order_acquire);
    while (item) {
        struct qsbr_item *next = item->next;

        queue_push(fresh, item);
        item = next;
    }
}

static void stamp_fresh(struct reader *r)
{
    struct qsbr_item *item;
    uint64_t          stamp;

    adopt_orphans(&r->fresh);
    if (!r->fresh.head)
        return;
    stamp = atomic_fetch_add_explicit(&epoch, 1, memory_order_seq_cst) + 1;
    while ((item = queue_pop(&r->fresh))) {
        item->epoch = stamp;
        queue_push(&r->waiting, item);
    }
}

/* Every online thread has passed a quiescent state since this epoch began. */
static uint64_t oldest_seen(void)
{
    unsigned n = atomic_load_explicit(&readers_used, memory_order_seq_cst);
    uint64_t oldest = UINT64_MAX;

    for (unsigned i = 0; i < n; i++) {
        uint64_t seen = atomic_load_explicit(&readers[i].seen, memory_order_seq_cst);

        if (seen != OFFLINE)
            oldest = min_u64(oldest, seen);
    }
    return oldest;
}

static void run_due(struct reader *r)
{
    uint64_t oldest;

    if (!r->waiting.head)
        return;
    oldest = oldest_seen();
    while (r->waiting.head && r->waiting.head->epoch <= oldest) {
        struct qsbr_item *item = queue_pop(&r->waiting);

        item->free_fn(item);    /* may defer again */
    }
}

void qsbr_register(void)
{
    assert(!me);
    for (unsigned i = 0; i < THREADS_MAX; i++) {
        bool     expected = false;
        unsigned used;

        if (!atomic_compare_exchange_strong_explicit(&readers[i].taken, &expected, true, memory_order_acq_rel,
                                                     memory_order_relaxed))
            continue;
        me = &readers[i];
        queue_init(&me->fresh);
        queue_init(&me->waiting);
        used = atomic_load_explicit(&readers_used, memory_order_relaxed);
        while (used < i + 1 && !atomic_compare_exchange_weak_explicit(&readers_used, &used, i + 1, memory_order_seq_cst,
                                                                      memory_order_relaxed)) {}
        qsbr_online();
        return;
    }
    abort();    /* more than THREADS_MAX threads: a bug, and going on would free under their feet */
}

void qsbr_unregister(void)
{
    struct qsbr_item *item;

    assert(me);
    qsbr_offline();
    while ((item = queue_pop(&me->waiting)) || (item = queue_pop(&me->fresh)))
        orphan_push(item);
    atomic_store_explicit(&me->taken, false, memory_order_release);
    me = NULL;
}

void qsbr_quiescent(void)
{
    uint64_t now;

    assert(me);
    stamp_fresh(me);
    now = atomic_load_explicit(&epoch, memory_order_acquire);
    if (atomic_load_explicit(&me->seen, memory_order_relaxed) != now)
        atomic_store_explicit(&me->seen, now, memory_order_release);
    run_due(me);
}

void qsbr_offline(void)
{
    assert(me);
    stamp_fresh(me);
    atomic_store_explicit(&me->seen, OFFLINE, memory_order_release);
    run_due(me);
}

void qsbr_online(void)
{
    uint64_t now = atomic_load_explicit(&epoch, memory_order_seq_cst);
    uint64_t before;

    assert(me);
    do {
        before = now;
        atomic_store_explicit(&me->seen, before, memory_order_seq_cst);
        now = atomic_load_explicit(&epoch, memory_order_seq_cst);
    } while (now != before);
}

void qsbr_defer(struct qsbr_item *item, void (*free_fn)(struct qsbr_item *item))
{
    item->free_fn = free_fn;
    if (me)
        queue_push(&me->fresh, item);
    else
        orphan_push(item);
}

static bool run_all(struct item_queue *q)
{
    struct qsbr_item *item;
    bool              any = false;

    while ((item = queue_pop(q))) {
        item->free_fn(item);
        any = true;
    }
    return any;
}

void qsbr_barrier(void)
{
    struct item_queue left;
    bool              any;

    queue_init(&left);
    do {    /* what runs may defer again */
        any = false;
        for (unsigned i = 0; i < atomic_load_explicit(&readers_used, memory_order_seq_cst); i++) {
            struct reader *r = &readers[i];

            if (!atomic_load_explicit(&r->taken, memory_order_acquire))
                continue;
            assert(r == me || atomic_load_explicit(&r->seen, memory_order_acquire) == OFFLINE);
            any |= run_all(&r->waiting);
            any |= run_all(&r->fresh);
        }
        adopt_orphans(&left);
        any |= run_all(&left);
    } while (any);
}
