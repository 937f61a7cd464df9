/* inflight.c - the send window, addressed by Packet Identifier. */
#include "broker/core/session/inflight.h"

#include <stdlib.h>
#include <string.h>

#include "broker/core/routing/shared_sub.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/mqtt/message.h"

#define INFLIGHT_MIN 8u
#define SPARSE_SPAN  64u       /* a shorter ring is not packed */
#define SEARCHED_MAX 1024u     /* more open messages are packed only when the identifiers run out */
#define RING_MAX     65536u
#define IDS          65535u    /* 1..65535 */

void inflight_init(struct inflight *f)
{
    *f = (struct inflight){ .next = 1 };
}

void inflight_fini(struct inflight *f)
{
    for (uint32_t i = 0; i < f->span; i++) {
        struct inflight_slot *slot = &f->ring[(f->head + i) & (f->capacity - 1)];

        message_unref(slot->message);
        shared_group_unref(slot->group);
    }
    free(f->ring);
    inflight_init(f);
}

static uint16_t id_after(uint16_t id)
{
    return id == IDS ? 1 : (uint16_t)(id + 1);
}

/* How far is `id` behind `first`, going round without the zero? */
static uint32_t id_distance(uint16_t first, uint16_t id)
{
    return id >= first ? (uint32_t)(id - first) : (uint32_t)(id + IDS - first);
}

/* A ring of RING_MAX slots is followed by the ring position of each packed identifier. Other entries are stale. */
static uint16_t *packed_index(const struct inflight *f)
{
    return (uint16_t *)(f->ring + RING_MAX);
}

static void index_packed_slots(struct inflight *f)
{
    for (uint32_t i = 0; f->capacity == RING_MAX && i < f->packed; i++) {
        uint16_t at = (uint16_t)(f->head + i);

        packed_index(f)[f->ring[at].packet_id] = at;
    }
}

static void grow(struct inflight *f)
{
    uint32_t              capacity = f->capacity ? f->capacity * 2 : INFLIGHT_MIN;
    size_t                index_bytes = capacity == RING_MAX ? RING_MAX * sizeof(uint16_t) : 0;
    struct inflight_slot *ring = mem_alloc(capacity * sizeof(*ring) + index_bytes);

    for (uint32_t i = 0; i < f->span; i++)
        ring[i] = f->ring[(f->head + i) & (f->capacity - 1)];
    memset(ring + capacity, 0, index_bytes);
    free(f->ring);
    f->ring = ring;
    f->capacity = capacity;
    f->head = 0;
    index_packed_slots(f);
}

static struct inflight_slot *slot_at(const struct inflight *f, uint32_t i)
{
    return &f->ring[(f->head + i) & (f->capacity - 1)];
}

static void pack_slots(struct inflight *f)
{
    uint16_t kept = 0;

    for (uint32_t i = 0; i < f->span; i++) {
        if (slot_at(f, i)->state != INFLIGHT_FREE)
            *slot_at(f, kept++) = *slot_at(f, i);
    }
    assert(kept == f->count);
    f->span = f->packed = kept;
    index_packed_slots(f);
}

/* span: no packed slot has it. */
static uint32_t packed_position(const struct inflight *f, uint16_t packet_id)
{
    uint32_t i = 0, end = f->packed;

    if (UNLIKELY(f->capacity == RING_MAX)) {
        i = (uint16_t)(packed_index(f)[packet_id] - f->head);
        end = min_u32(end, i + 1);
    }
    for (; i < end; i++) {
        if (slot_at(f, i)->packet_id == packet_id && slot_at(f, i)->state != INFLIGHT_FREE)
            return i;
    }
    return f->span;
}

static inline struct inflight_slot *append_hole(struct inflight *f)
{
    struct inflight_slot *slot;

    assert(f->span < IDS);
    if (f->span == f->capacity)
        grow(f);
    slot = slot_at(f, f->span++);
    *slot = (struct inflight_slot){ .state = INFLIGHT_FREE, .packet_id = f->next };
    f->next = id_after(f->next);
    return slot;
}

struct inflight_slot *inflight_push(struct inflight *f, uint16_t *packet_id)
{
    if (UNLIKELY(f->span >= SPARSE_SPAN)) {
        if (inflight_full(f))
            return NULL;
        if (f->count <= min_u32(f->span / 4u, SEARCHED_MAX) || f->span == IDS)
            pack_slots(f);
    }
    while (UNLIKELY(f->packed > 0) && packed_position(f, f->next) < f->span) {
        (void)append_hole(f);
        if (f->span == IDS)
            pack_slots(f);
    }
    *packet_id = f->next;
    f->count++;
    return append_hole(f);
}

struct inflight_slot *inflight_push_at(struct inflight *f, uint16_t packet_id)
{
    uint32_t holes = id_distance(f->next, packet_id);

    assert(packet_id != 0);
    if ((holes > 0 && f->count <= SEARCHED_MAX) || f->span + holes >= IDS) {
        pack_slots(f);
        f->next = packet_id;
    }
    while (f->next != packet_id)
        (void)append_hole(f);
    f->count++;
    return append_hole(f);
}

uint32_t inflight_position(const struct inflight *f, uint16_t packet_id)
{
    uint32_t age = IDS - id_distance(f->next, packet_id); /* 1: the newest */

    if (packet_id != 0 && age + f->packed <= f->span && slot_at(f, f->span - age)->state != INFLIGHT_FREE)
        return f->span - age;
    return packed_position(f, packet_id);
}

struct inflight_slot *inflight_find(struct inflight *f, uint16_t packet_id)
{
    uint32_t i = inflight_position(f, packet_id);

    return i < f->span ? slot_at(f, i) : NULL;
}

void inflight_remove(struct inflight *f, uint16_t packet_id)
{
    struct inflight_slot *slot = inflight_find(f, packet_id);

    assert(slot);
    *slot = (struct inflight_slot){ .state = INFLIGHT_FREE };
    f->count--;
    while (f->span > 0 && f->ring[f->head].state == INFLIGHT_FREE) {
        f->head = (uint16_t)((f->head + 1u) & (f->capacity - 1));
        if (f->packed > 0)
            f->packed--;
        f->span--;
    }
}

struct inflight_slot *inflight_at(struct inflight *f, uint32_t i, uint16_t *packet_id)
{
    assert(i < f->span);
    *packet_id = slot_at(f, i)->packet_id;
    return slot_at(f, i);
}

uint16_t *inflight_copy_ids(const struct inflight *f)
{
    uint16_t *ids = mem_zalloc((f->count + 1u) * sizeof(*ids));

    for (uint32_t i = 0, count = 0; i < f->span; i++) {
        if (slot_at(f, i)->state != INFLIGHT_FREE)
            ids[count++] = slot_at(f, i)->packet_id;
    }
    return ids;
}

void inflight_trim(struct inflight *f)
{
    if (f->span > 0)
        return;
    free(f->ring);
    f->ring = NULL;
    f->capacity = 0;
    f->head = 0;
}
