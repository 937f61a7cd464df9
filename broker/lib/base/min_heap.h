#pragma once
/*
 * min_heap.h - a binary heap of items by a 64-bit key, the lowest first. Equal keys come in any order.
 *
 * An item embeds a uint32_t `place`, which is 0 while the item is in no heap. CONTAINER_OF() leads from a place to its item.
 *
 * Ownership  a zeroed heap is empty. It owns its array, but not the items.
 * Threads    the owner's.
 */
#include "broker/lib/base/base.h"

struct heap_slot {
    uint64_t  key;
    uint32_t *place;    /* in the item: the number of this slot, from 1 */
};

struct min_heap {
    struct heap_slot *slots;
    uint32_t          count;
    uint32_t          capacity;
};

/* The heap is empty. */
void min_heap_fini(struct min_heap *h);
/* Adds an item that is in no heap, or changes the key of one in this heap. */
void min_heap_set(struct min_heap *h, uint32_t *place, uint64_t key);
/* Does nothing for an item that is in no heap. */
void min_heap_remove(struct min_heap *h, uint32_t *place);

/* The key of the slot with this number, from 1. UINT64_MAX: the heap has fewer. */
static inline uint64_t min_heap_key(const struct min_heap *h, uint32_t place)
{
    return place <= h->count ? h->slots[place - 1].key : UINT64_MAX;
}

/* The lowest key but that of the first item. */
static inline uint64_t min_heap_second_key(const struct min_heap *h)
{
    return min_u64(min_heap_key(h, 2), min_heap_key(h, 3));
}
