/* mqueue.c - rings by priority, with EMQX's drop rules. */
#include "broker/core/session/mqueue.h"

#include <stdlib.h>
#include <string.h>

#include "broker/core/limits/memory_budget.h"
#include "broker/core/routing/shared_sub.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/mqtt/message.h"
#include "conf/settings/conf.h"

#define RING_MIN 8u

enum { AUTO_QOS0_COUNT = 1000, BOUND_PARTS = 8, BOUND_MAX_BYTES = 256 * MIB };

uint32_t mqueue_count_limit(uint32_t setting)
{
    if (setting == CONF_AUTO_LIMIT_U32)
        return AUTO_QOS0_COUNT;
    return setting ? setting : UINT32_MAX;
}

struct mqueue *mqueue_new(uint32_t setting)
{
    struct mqueue *q = mem_alloc(sizeof(*q));

    *q = (struct mqueue){ .limit = mqueue_count_limit(setting), .is_auto = setting == CONF_AUTO_LIMIT_U32 };
    return q;
}

bool mqueue_exceeds_bound(const struct mqueue *q)
{
    return q && q->is_auto && q->count > 1 && q->qos12_bytes > memory_share(BOUND_PARTS, BOUND_MAX_BYTES);
}

static struct queued *slot_at(const struct mqueue_ring *r, uint32_t i)
{
    return &r->slots[(r->head + i) & (r->capacity - 1)];
}

void mqueue_free(struct mqueue *q)
{
    if (!q)
        return;
    for (uint32_t k = 0; k < q->rings; k++) {
        struct mqueue_ring *r = &q->ring[k];

        for (uint32_t i = 0; i < r->span; i++) {
            message_unref(slot_at(r, i)->message);
            shared_group_unref(slot_at(r, i)->group);
        }
        free(r->slots);
    }
    free(q);
}

/* The ring of this priority, made at its place (highest first) if need be. */
static struct mqueue_ring *ring_of(struct mqueue **qp, uint8_t priority)
{
    struct mqueue *q = *qp;
    uint32_t       k = 0;

    while (k < q->rings && q->ring[k].priority > priority)
        k++;
    if (k < q->rings && q->ring[k].priority == priority)
        return &q->ring[k];
    q = mem_realloc(q, sizeof(*q) + (q->rings + 1) * sizeof(q->ring[0]));
    memmove(&q->ring[k + 1], &q->ring[k], (q->rings - k) * sizeof(q->ring[0]));
    q->ring[k] = (struct mqueue_ring){ .priority = priority };
    q->rings++;
    *qp = q;
    return &q->ring[k];
}

/* Room for one more: holes are squeezed out, and the ring doubles unless that made enough room. */
static void ring_make_room(struct mqueue_ring *r)
{
    uint32_t       capacity = r->capacity == 0 ? RING_MIN : r->count * 2 > r->capacity ? r->capacity * 2 : r->capacity;
    struct queued *slots = mem_alloc(capacity * sizeof(*slots));
    uint32_t       n = 0;

    for (uint32_t i = 0; i < r->span; i++) {
        if (slot_at(r, i)->message)
            slots[n++] = *slot_at(r, i);
    }
    free(r->slots);
    r->slots = slots;
    r->capacity = capacity;
    r->head = 0;
    r->span = n;
    r->qos0_hint = 0;
}

/* Holes at the front are of no use. */
static void ring_skip_holes(struct mqueue_ring *r)
{
    while (r->span > 0 && slot_at(r, 0)->message == NULL) {
        r->head = (r->head + 1) & (r->capacity - 1);
        r->span--;
        r->qos0_hint -= r->qos0_hint > 0;
    }
}

static struct queued ring_pop(struct mqueue_ring *r)
{
    struct queued item;

    ring_skip_holes(r);
    assert(r->span > 0);
    item = *slot_at(r, 0);
    r->head = (r->head + 1) & (r->capacity - 1);
    r->span--;
    r->count--;
    r->qos0_hint -= r->qos0_hint > 0;
    r->qos0_count -= item.qos == 0;
    r->from_store_count -= item.from_store;
    return item;
}

/* The place of the oldest QoS 0 message; there is one. */
static struct queued *ring_oldest_qos0(struct mqueue_ring *r)
{
    assert(r->qos0_count > 0);
    while (slot_at(r, r->qos0_hint)->message == NULL || slot_at(r, r->qos0_hint)->qos != 0)
        r->qos0_hint++;
    return slot_at(r, r->qos0_hint);
}

/* Leaves a hole. */
static struct queued ring_take(struct mqueue_ring *r, struct queued *slot)
{
    struct queued item = *slot;

    *slot = (struct queued){ 0 };
    r->count--;
    r->qos0_count -= item.qos == 0;
    r->from_store_count -= item.from_store;
    return item;
}

/* The oldest QoS 0 message, else the oldest. */
static struct queued ring_drop(struct mqueue_ring *r)
{
    return r->qos0_count > 0 ? ring_take(r, ring_oldest_qos0(r)) : ring_pop(r);
}

static void count_removal(struct mqueue *q, const struct queued *item)
{
    q->count--;
    q->bytes -= message_size(item->message);
    q->qos12_bytes -= item->qos > 0 ? message_size(item->message) : 0;
}

bool mqueue_push(struct mqueue **q, uint8_t priority, struct queued item, struct queued *dropped)
{
    struct mqueue_ring *r = ring_of(q, priority);
    bool                full = (*q)->is_auto ? item.qos == 0 && r->qos0_count >= (*q)->limit : r->count >= (*q)->limit;

    if (full) {
        *dropped = ring_drop(r);
        count_removal(*q, dropped);
    }
    (*q)->count++;
    (*q)->bytes += message_size(item.message);
    (*q)->qos12_bytes += item.qos > 0 ? message_size(item.message) : 0;
    ring_skip_holes(r);
    if (r->span == r->capacity)
        ring_make_room(r);
    *slot_at(r, r->span) = item;
    r->span++;
    r->count++;
    r->qos0_count += item.qos == 0;
    r->from_store_count += item.from_store;
    return full;
}

/* The ring whose turn it is: the highest that still has credits; when none has, all get theirs again. */
static struct mqueue_ring *ring_next(struct mqueue *q)
{
    for (int round = 0; round < 2; round++) {
        for (uint32_t k = 0; k < q->rings; k++) {
            struct mqueue_ring *r = &q->ring[k];

            if (r->count > 0 && (r->credits > 0 || q->rings == 1))
                return r;
        }
        for (uint32_t k = 0; k < q->rings; k++)
            q->ring[k].credits = (q->ring[k].priority + 1u) * 2u;
    }
    return NULL;
}

bool mqueue_pop(struct mqueue *q, struct queued *out)
{
    struct mqueue_ring *r;

    if (!q || q->count == 0)
        return false;
    r = ring_next(q);
    *out = ring_pop(r);
    if (r->credits > 0)
        r->credits--;
    count_removal(q, out);
    return true;
}

const struct queued *mqueue_peek(struct mqueue *q)
{
    struct mqueue_ring *r;

    if (!q || q->count == 0)
        return NULL;
    r = ring_next(q);
    ring_skip_holes(r);
    return slot_at(r, 0);
}

bool mqueue_pop_least_valued(struct mqueue *q, struct queued *out)
{
    for (uint32_t k = q ? q->rings : 0; k-- > 0;) {
        if (q->ring[k].count > 0) {
            *out = ring_drop(&q->ring[k]);
            count_removal(q, out);
            return true;
        }
    }
    return false;
}

size_t mqueue_bytes(struct mqueue *q)
{
    return q ? clamp_to_size(q->bytes) : 0;
}

static struct mqueue_ring *ring_with_qos0(struct mqueue *q)
{
    for (uint32_t k = 0; q && k < q->rings; k++) {
        if (q->ring[k].qos0_count > 0)
            return &q->ring[k];
    }
    return NULL;
}

bool mqueue_holds(const struct mqueue *q, uint8_t qos)
{
    for (uint32_t k = 0; q && k < q->rings; k++) {
        if (qos == 0 ? q->ring[k].qos0_count > 0 : q->ring[k].count > q->ring[k].qos0_count)
            return true;
    }
    return false;
}

const struct queued *mqueue_peek_qos0(struct mqueue *q)
{
    struct mqueue_ring *r = ring_with_qos0(q);

    return r ? ring_oldest_qos0(r) : NULL;
}

bool mqueue_pop_qos0(struct mqueue *q, struct queued *out)
{
    struct mqueue_ring *r = ring_with_qos0(q);

    if (!r)
        return false;
    *out = ring_take(r, ring_oldest_qos0(r));
    count_removal(q, out);
    return true;
}

/* The retainer adds only to a short queue, so the search ends early in a long one. */
static struct queued *ring_find_superseded(const struct mqueue_ring *r, const struct message *newer, uint8_t qos)
{
    for (uint32_t i = 0, left = r->from_store_count; left > 0; i++) {
        struct queued *slot = slot_at(r, i);

        left -= slot->from_store;
        if (slot->from_store && (slot->qos == 0) != (qos == 0) && slot->message->topic_hash == newer->topic_hash &&
            view_eq(message_topic(slot->message), message_topic(newer)))
            return slot;
    }
    return NULL;
}

bool mqueue_pop_superseded(struct mqueue *q, const struct message *newer, uint8_t qos, struct queued *out)
{
    if (!mqueue_holds(q, qos == 0 ? 1 : 0))
        return false;
    for (uint32_t k = 0; k < q->rings; k++) {
        struct queued *slot = ring_find_superseded(&q->ring[k], newer, qos);

        if (slot) {
            *out = ring_take(&q->ring[k], slot);
            count_removal(q, out);
            return true;
        }
    }
    return false;
}

void mqueue_take_each(struct mqueue *q, bool (*take)(const struct queued *item, void *arg), void *arg)
{
    for (uint32_t k = 0; q && k < q->rings; k++) {
        for (uint32_t i = 0; i < q->ring[k].span; i++) {
            struct queued *slot = slot_at(&q->ring[k], i);

            if (slot->message && take(slot, arg)) {
                count_removal(q, slot);
                (void)ring_take(&q->ring[k], slot);
            }
        }
    }
}

void mqueue_sample(const struct mqueue *q, uint32_t count, void (*fn)(const struct queued *item, void *arg), void *arg)
{
    for (uint32_t k = 0; q && k < q->rings; k++) {
        for (uint32_t i = 0; i < q->ring[k].span; i += q->ring[k].span / count + 1) {
            if (slot_at(&q->ring[k], i)->message)
                fn(slot_at(&q->ring[k], i), arg);
        }
    }
}

void mqueue_each(const struct mqueue *q, void (*fn)(const struct queued *item, void *arg), void *arg)
{
    mqueue_sample(q, UINT32_MAX, fn, arg);
}
