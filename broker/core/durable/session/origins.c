/* origins.c - where in the log a packet identifier's message lies. */
#include "broker/core/durable/session/origins.h"

#include <stdlib.h>

#include "broker/lib/base/mem.h"

void origins_free(struct origins *o)
{
    free(o->slots);
    *o = (struct origins){ 0 };
}

/* Identifiers are given out in sequence: they are their own hash. */
static uint32_t home(const struct origins *o, uint16_t packet_id)
{
    return packet_id & (o->capacity - 1);
}

static struct origin *probe(const struct origins *o, uint16_t packet_id)
{
    uint32_t i = home(o, packet_id);

    while (o->slots[i].packet_id && o->slots[i].packet_id != packet_id)
        i = (i + 1) & (o->capacity - 1);
    return &o->slots[i];
}

static void grow(struct origins *o)
{
    struct origins bigger = { .capacity = o->capacity ? o->capacity * 2 : 8, .count = o->count };

    bigger.slots = mem_zalloc(bigger.capacity * sizeof(struct origin));
    for (uint32_t i = 0; i < o->capacity; i++) {
        if (o->slots[i].packet_id)
            *probe(&bigger, o->slots[i].packet_id) = o->slots[i];
    }
    free(o->slots);
    *o = bigger;
}

struct origin *origins_add(struct origins *o, uint16_t packet_id)
{
    struct origin *at;

    assert(packet_id != 0);
    if ((o->count + 1) * 4 > o->capacity * 3)
        grow(o);
    at = probe(o, packet_id);
    assert(at->packet_id == 0);
    *at = (struct origin){ .packet_id = packet_id };
    o->count++;
    return at;
}

struct origin *origins_find(const struct origins *o, uint16_t packet_id)
{
    struct origin *at;

    if (o->count == 0)
        return NULL;
    at = probe(o, packet_id);
    return at->packet_id ? at : NULL;
}

struct origin *origins_find_ordinal(const struct origins *o, const struct durable_cursor *c, uint64_t n)
{
    for (uint32_t i = 0; i < o->capacity; i++) {
        if (o->slots[i].packet_id && o->slots[i].cursor == c && o->slots[i].n == n)
            return &o->slots[i];
    }
    return NULL;
}

bool origins_name(const struct origins *o, const struct durable_cursor *c, uint64_t n)
{
    return origins_find_ordinal(o, c, n) != NULL;
}

void origins_remove(struct origins *o, struct origin *at)
{
    uint32_t mask = o->capacity - 1, hole = (uint32_t)(at - o->slots);

    for (uint32_t i = (hole + 1) & mask; o->slots[i].packet_id && i != hole; i = (i + 1) & mask) {
        if (((i - home(o, o->slots[i].packet_id)) & mask) >= ((i - hole) & mask)) {
            o->slots[hole] = o->slots[i];
            hole = i;
        }
    }
    o->slots[hole].packet_id = 0;
    if (--o->count == 0)
        origins_free(o);
}
