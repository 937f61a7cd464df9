/* session_table.c - see session_table.h. */
#include "broker/core/session/session_table.h"

#include <stdlib.h>

#include "broker/core/session/session_scan.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/metrics.h"

enum { SLOTS = 1024, WORD_BITS = 64, WORDS = SLOTS / WORD_BITS };

struct session_chunk {
    struct node     roomy;
    uint32_t        index;
    uint32_t        count;
    uint64_t        used[WORDS];    /* a bit for each slot */
    struct session *slots[SLOTS];
};

void session_table_init(struct session_table *t)
{
    *t = (struct session_table){ 0 };
    list_init(&t->roomy);
}

void session_table_fini(struct session_table *t)
{
    for (uint32_t i = 0; i < t->chunk_count; i++)
        free(t->chunks[i]);
    free(t->chunks);
}

/* At the first free index of the directory, which grows by halves. */
static struct session_chunk *add_chunk(struct session_table *t)
{
    struct session_chunk *c = mem_zalloc(sizeof(*c));

    while (c->index < t->chunk_count && t->chunks[c->index])
        c->index++;
    if (c->index == t->chunk_count) {
        uint32_t               more = t->chunk_count + t->chunk_count / 2 + 4;
        struct session_chunk **chunks = mem_zalloc(more * sizeof(struct session_chunk *));

        if (t->chunk_count)
            memcpy(chunks, t->chunks, t->chunk_count * sizeof(struct session_chunk *));
        free(t->chunks);
        t->chunks = chunks;
        t->chunk_count = more;
    }
    t->chunks[c->index] = c;
    list_push_back(&t->roomy, &c->roomy);
    return c;
}

uint32_t session_table_add(struct session_table *t, struct session *s)
{
    struct session_chunk *c =
        list_empty(&t->roomy) ? add_chunk(t) : NODE_OWNER(list_first(&t->roomy), struct session_chunk, roomy);
    uint32_t word = 0;
    uint32_t slot;

    while (c->used[word] == UINT64_MAX)
        word++;
    slot = word * WORD_BITS + (uint32_t)__builtin_ctzll(~c->used[word]);
    c->used[word] |= (uint64_t)1 << slot % WORD_BITS;
    c->slots[slot] = s;
    t->count++;
    if (++c->count == SLOTS)
        list_remove(&c->roomy);
    return c->index * SLOTS + slot;
}

void session_table_remove(struct session_table *t, uint32_t place)
{
    struct session_chunk *c = t->chunks[place / SLOTS];
    uint32_t              slot = place % SLOTS;

    assert(c && c->slots[slot]);
    c->slots[slot] = NULL;
    c->used[slot / WORD_BITS] &= ~((uint64_t)1 << slot % WORD_BITS);
    t->count--;
    if (c->count-- == SLOTS)
        list_push_back(&t->roomy, &c->roomy);
    if (c->count > 0)
        return;
    list_remove(&c->roomy);
    t->chunks[c->index] = NULL;
    free(c);
}

struct session *session_table_next(const struct session_table *t, uint32_t *place)
{
    metric_inc(METRIC_SESSIONS_VISITED);
    return session_table_scan(t, place);
}

struct session *session_table_scan(const struct session_table *t, uint32_t *place)
{
    for (; *place / SLOTS < t->chunk_count; *place = (*place / SLOTS + 1) * SLOTS) {
        const struct session_chunk *c = t->chunks[*place / SLOTS];

        for (uint32_t slot = *place % SLOTS; c && slot < SLOTS; slot = (slot / WORD_BITS + 1) * WORD_BITS) {
            uint64_t left = c->used[slot / WORD_BITS] >> slot % WORD_BITS;

            if (!left)
                continue;
            slot += (uint32_t)__builtin_ctzll(left);
            *place = c->index * SLOTS + slot + 1;
            return c->slots[slot];
        }
    }
    return NULL;
}

uint64_t session_table_skip(const struct session_table *t, uint32_t *place, uint64_t n)
{
    uint64_t left = n;

    while (left > 0) {
        const struct session_chunk *c = *place / SLOTS < t->chunk_count ? t->chunks[*place / SLOTS] : NULL;

        if (*place % SLOTS == 0 && *place / SLOTS < t->chunk_count && (!c || c->count <= left)) {
            left -= c ? c->count : 0;
            *place += SLOTS;
        } else if (session_table_next(t, place)) {
            left--;
        } else {
            break;
        }
    }
    return n - left;
}
