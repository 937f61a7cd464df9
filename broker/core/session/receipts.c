/*
 * receipts.c - Robin Hood hashing with backward-shift deletion.
 *
 * An identifier is its own hash. Clients count upwards, so their receipts lie side by side, and an operation reads one or two slots.
 */
#include "broker/core/session/receipts.h"

#include <stdlib.h>

#include "broker/core/session/first_copy.h"
#include "broker/lib/base/mem.h"

#define RECEIPTS_MIN 16u

struct receipts *receipts_new(void)
{
    struct receipts *r = mem_alloc(sizeof(*r));

    r->capacity = RECEIPTS_MIN;
    r->count = 0;
    r->slots = mem_zalloc(r->capacity * sizeof(*r->slots));
    return r;
}

void receipts_free(struct receipts *r)
{
    if (!r)
        return;
    for (uint32_t i = 0; r->count > 0 && i < r->capacity; i++)
        first_copy_unref(r->slots[i].first_copy);
    free(r->slots);
    free(r);
}

/* How far the receipt in slot i lies behind its home slot. */
static uint32_t distance(const struct receipts *r, uint32_t i)
{
    return (i - r->slots[i].packet_id) & (r->capacity - 1);
}

/* The slot in which the identifier is, or would be inserted. */
static inline uint32_t find(const struct receipts *r, uint16_t packet_id)
{
    uint32_t i = packet_id & (r->capacity - 1);

    for (uint32_t d = 0; r->slots[i].packet_id != 0 && r->slots[i].packet_id != packet_id && distance(r, i) >= d; d++)
        i = (i + 1) & (r->capacity - 1);
    return i;
}

struct receipt *receipts_find(const struct receipts *r, uint16_t packet_id)
{
    struct receipt *slot = r && packet_id ? &r->slots[find(r, packet_id)] : NULL;

    return slot && slot->packet_id == packet_id ? slot : NULL;
}

bool receipts_has(const struct receipts *r, uint16_t packet_id)
{
    return receipts_find(r, packet_id) != NULL;
}

enum receipt_state receipts_state(const struct receipts *r, uint16_t packet_id)
{
    const struct receipt *receipt = receipts_find(r, packet_id);

    return receipt ? (enum receipt_state)receipt->state : RECEIPT_NONE;
}

void receipts_set_state(struct receipts *r, uint16_t packet_id, enum receipt_state state)
{
    struct receipt *receipt = receipts_find(r, packet_id);

    if (receipt)
        receipt->state = (uint8_t)state;
}

/* Makes room for an identifier that is not there. The caller overwrites the slot. */
static inline struct receipt *open_slot(struct receipts *r, uint16_t packet_id)
{
    uint32_t mask = r->capacity - 1, place = find(r, packet_id), i = place;

    while (r->slots[i].packet_id)
        i = (i + 1) & mask;
    for (; i != place; i = (i - 1) & mask)
        r->slots[i] = r->slots[(i - 1) & mask];
    return &r->slots[place];
}

static void grow(struct receipts *r)
{
    struct receipt *old = r->slots;
    uint32_t        capacity = r->capacity;

    r->capacity *= 2;
    r->slots = mem_zalloc(r->capacity * sizeof(*r->slots));
    for (uint32_t i = 0; i < capacity; i++) {
        if (old[i].packet_id)
            *open_slot(r, old[i].packet_id) = old[i];
    }
    free(old);
}

struct receipt *receipts_add(struct receipts *r, uint16_t packet_id, uint32_t now_s)
{
    struct receipt *receipt = receipts_find(r, packet_id);

    assert(packet_id != 0);
    if (receipt && receipt->state == RECEIPT_HELD)
        return receipt;
    if (receipt) {
        first_copy_unref(receipt->first_copy);
    } else {
        if (++r->count * 4 > r->capacity * 3)
            grow(r);
        receipt = open_slot(r, packet_id);
    }
    *receipt = (struct receipt){ .packet_id = packet_id, .since_s = now_s, .state = RECEIPT_HELD };
    return receipt;
}

void receipts_mark_inherited(struct receipts *r)
{
    for (uint32_t i = 0; r && i < r->capacity; i++)
        r->slots[i].is_inherited = r->slots[i].packet_id != 0;
}

static void remove_at(struct receipts *r, uint32_t hole)
{
    uint32_t mask = r->capacity - 1;

    first_copy_unref(r->slots[hole].first_copy);
    for (uint32_t i = (hole + 1) & mask; r->slots[i].packet_id && distance(r, i) > 0; i = (i + 1) & mask) {
        r->slots[hole] = r->slots[i];
        hole = i;
    }
    r->slots[hole] = (struct receipt){ 0 };
    r->count--;
}

bool receipts_remove(struct receipts *r, uint16_t packet_id)
{
    uint32_t i;

    if (!r || packet_id == 0)
        return false;
    i = find(r, packet_id);
    if (r->slots[i].packet_id != packet_id)
        return false;
    remove_at(r, i);
    return true;
}

uint32_t receipts_expire(struct receipts *r, uint32_t before_s)
{
    uint32_t removed = 0;

    for (uint32_t i = 0; i < r->capacity;) {
        if (r->slots[i].packet_id && r->slots[i].since_s < before_s) {
            remove_at(r, i);    /* another may have moved here: look again */
            removed++;
        } else {
            i++;
        }
    }
    return removed;
}
