/* min_heap.c - see min_heap.h. */
#include "broker/lib/base/min_heap.h"

#include <stdlib.h>

#include "broker/lib/base/mem.h"

static void fill_slot(struct min_heap *h, uint32_t place, struct heap_slot slot)
{
    h->slots[place - 1] = slot;
    *slot.place = place;
}

/* Moves the hole at `place` up or down to where `slot` belongs, and fills it. */
static void sift_slot(struct min_heap *h, uint32_t place, struct heap_slot slot)
{
    for (; place > 1 && slot.key < min_heap_key(h, place / 2); place /= 2)
        fill_slot(h, place, h->slots[place / 2 - 1]);
    for (uint32_t child; (child = 2 * place) <= h->count; place = child) {
        if (min_heap_key(h, child + 1) < min_heap_key(h, child))
            child++;
        if (min_heap_key(h, child) >= slot.key)
            break;
        fill_slot(h, place, h->slots[child - 1]);
    }
    fill_slot(h, place, slot);
}

void min_heap_fini(struct min_heap *h)
{
    assert(h->count == 0);
    free(h->slots);
    *h = (struct min_heap){ 0 };
}

void min_heap_set(struct min_heap *h, uint32_t *place, uint64_t key)
{
    assert(*place == 0 || (*place <= h->count && h->slots[*place - 1].place == place));
    if (*place == 0) {
        if (h->count == h->capacity) {
            h->capacity = max_u32(2 * h->capacity, 1);
            h->slots = mem_realloc(h->slots, h->capacity * sizeof(*h->slots));
        }
        *place = ++h->count;
    }
    sift_slot(h, *place, (struct heap_slot){ key, place });
}

void min_heap_remove(struct min_heap *h, uint32_t *place)
{
    if (*place == 0)
        return;
    assert(*place <= h->count && h->slots[*place - 1].place == place);
    h->count--;
    if (*place <= h->count)
        sift_slot(h, *place, h->slots[h->count]);
    *place = 0;
}
