/* inflight.c - the send window, addressed by Packet Identifier. */
#include "broker/core/session/inflight.h"

#include <stdlib.h>

#include "broker/core/routing/shared_sub.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/mqtt/message.h"

#define INFLIGHT_MIN 8u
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

static void grow(struct inflight *f)
{
    uint32_t              capacity = f->capacity ? f->capacity * 2 : INFLIGHT_MIN;
    struct inflight_slot *ring = mem_alloc(capacity * sizeof(*ring));

    for (uint32_t i = 0; i < f->span; i++)
        ring[i] = f->ring[(f->head + i) & (f->capacity - 1)];
    free(f->ring);
    f->ring = ring;
    f->capacity = capacity;
    f->head = 0;
}

struct inflight_slot *inflight_push(struct inflight *f, uint16_t *packet_id)
{
    struct inflight_slot *slot;

    if (f->span == IDS)
        return NULL;
    if (f->span == f->capacity)
        grow(f);
    if (f->span == 0)
        f->first = f->next;
    slot = &f->ring[(f->head + f->span) & (f->capacity - 1)];
    *slot = (struct inflight_slot){ .state = INFLIGHT_FREE };
    *packet_id = f->next;
    f->next = id_after(f->next);
    f->span++;
    f->count++;
    return slot;
}

struct inflight_slot *inflight_push_at(struct inflight *f, uint16_t packet_id)
{
    struct inflight_slot *slot;
    uint16_t              id;

    if (f->span == 0)
        f->next = packet_id;
    do {    /* identifiers between were completed: holes */
        slot = inflight_push(f, &id);
        assert(slot);
        if (id != packet_id)
            f->count--;
    } while (id != packet_id);
    return slot;
}

struct inflight_slot *inflight_find(struct inflight *f, uint16_t packet_id)
{
    struct inflight_slot *slot;
    uint32_t              distance;

    if (f->span == 0 || packet_id == 0)
        return NULL;
    distance = id_distance(f->first, packet_id);
    if (distance >= f->span)
        return NULL;
    slot = &f->ring[(f->head + distance) & (f->capacity - 1)];
    return slot->state == INFLIGHT_FREE ? NULL : slot;
}

void inflight_remove(struct inflight *f, uint16_t packet_id)
{
    struct inflight_slot *slot = inflight_find(f, packet_id);

    assert(slot);
    *slot = (struct inflight_slot){ .state = INFLIGHT_FREE };
    f->count--;
    while (f->span > 0 && f->ring[f->head].state == INFLIGHT_FREE) {
        f->head = (uint16_t)((f->head + 1u) & (f->capacity - 1));
        f->first = id_after(f->first);
        f->span--;
    }
}

struct inflight_slot *inflight_at(struct inflight *f, uint32_t i, uint16_t *packet_id)
{
    uint32_t id = (uint32_t)f->first + i;

    assert(i < f->span);
    *packet_id = (uint16_t)(id > IDS ? id - IDS : id);
    return &f->ring[(f->head + i) & (f->capacity - 1)];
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
