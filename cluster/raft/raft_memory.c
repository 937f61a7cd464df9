/*
 * raft_memory.c - blocks that go with their last entry.
 *
 *   block   live, used | head bytes | head bytes | ...        head: which block it is in; none: it came from the heap
 *
 * libraft frees entries as it frees everything else, so all it has from us has a head.
 */
#include "cluster/raft/raft_memory.h"

#include <raft.h>
#include <stdalign.h>
#include <stdatomic.h>
#include <stdlib.h>

#include "broker/lib/base/mem.h"

#define BLOCK_BYTES (256u * KIB)
#define SMALL_BYTES (16u * KIB)    /* larger ones leave pages, not holes */

struct block {
    alignas(16) atomic_uint live;    /* entries; and one while it is being filled */
    uint32_t    used;
};

struct head {
    alignas(max_align_t) struct block *block;
};

static bool                        in_use;     /* set before there are threads */
static _Thread_local struct block *filling;
static atomic_size_t               block_count;

static void let_go(struct block *b)
{
    if (atomic_fetch_sub_explicit(&b->live, 1, memory_order_acq_rel) != 1)
        return;
    mem_pages_free(b, BLOCK_BYTES);
    atomic_fetch_sub_explicit(&block_count, 1, memory_order_relaxed);
}

size_t raft_memory_block_bytes(void)
{
    return atomic_load_explicit(&block_count, memory_order_relaxed) * BLOCK_BYTES;
}

static void *from_heap(void *data, size_t size)
{
    struct head *h = mem_alloc(sizeof(*h) + size);

    (void)data;
    h->block = NULL;
    return h + 1;
}

static void give_back(void *data, void *p)
{
    struct head *h = (struct head *)p - 1;

    (void)data;
    if (!p)
        return;
    if (h->block)
        let_go(h->block);
    else
        free(h);
}

static void *from_heap_cleared(void *data, size_t count, size_t size)
{
    void *p = from_heap(data, count * size);

    memset(p, 0, count * size);
    return p;
}

static void *resized(void *data, void *p, size_t size)
{
    struct head *h = (struct head *)p - 1;

    if (!p)
        return from_heap(data, size);
    assert(!h->block);    /* entries are written once */
    h = mem_realloc(h, sizeof(*h) + size);
    return h + 1;
}

static void *aligned(void *data, size_t alignment, size_t size)
{
    (void)data;
    return aligned_alloc(alignment, size);
}

static void free_aligned(void *data, size_t alignment, void *p)
{
    (void)data, (void)alignment;
    free(p);
}

void raft_memory_use(void)
{
    static struct raft_heap heap = { .malloc = from_heap,
                                     .free = give_back,
                                     .calloc = from_heap_cleared,
                                     .realloc = resized,
                                     .aligned_alloc = aligned,
                                     .aligned_free = free_aligned };

    if (MEM_FREED_AT_EXIT || in_use)
        return;
    in_use = true;
    raft_heap_set(&heap);
}

static struct block *block_new(void)
{
    struct block *b = mem_pages_alloc(BLOCK_BYTES);

    atomic_fetch_add_explicit(&block_count, 1, memory_order_relaxed);
    atomic_init(&b->live, 1);
    b->used = sizeof(*b);
    return b;
}

void *raft_entry_alloc(size_t size)
{
    size_t       need = (sizeof(struct head) + size + 15) & ~(size_t)15;
    struct head *h;

    if (!in_use || need > SMALL_BYTES)
        return raft_malloc(size);
    if (filling && filling->used + need > BLOCK_BYTES) {
        let_go(filling);
        filling = NULL;
    }
    if (!filling)
        filling = block_new();
    h = (void *)((char *)filling + filling->used);
    filling->used += (uint32_t)need;
    atomic_fetch_add_explicit(&filling->live, 1, memory_order_relaxed);
    h->block = filling;
    return h + 1;
}

/* ---- tables of a log ---- */

enum { TABLE_LEAST = 256, TABLE_SLACK = 8 };    /* slots; times what is in use */

static bool wants_trim(size_t size, size_t used)
{
    return size > TABLE_LEAST && size / TABLE_SLACK > used;
}

/* The circle [front, back) comes to stand at the beginning of a shorter one. */
static void trim_entries(struct raft_log *log)
{
    size_t             used = (log->back + log->size - log->front) % max_size(log->size, 1);
    size_t             size = max_size(used * 2, TABLE_LEAST);
    struct raft_entry *entries;

    if (!wants_trim(log->size, used))
        return;
    entries = raft_calloc(size, sizeof(*entries));
    for (size_t i = 0; i < used; i++)
        entries[i] = log->entries[(log->front + i) % log->size];
    raft_free(log->entries);
    log->entries = entries;
    log->size = size;
    log->front = 0;
    log->back = used;
}

static size_t place_of(raft_index index, size_t size)
{
    return (size_t)((index - 1) % size);
}

/* False: some do not lie where we would look for them, or two want one place. */
static bool move_refs(const struct raft_log *log, struct raft_entry_ref *to, size_t size)
{
    for (size_t i = 0; i < log->refs_size; i++) {
        const struct raft_entry_ref *ref = &log->refs[i];
        struct raft_entry_ref       *place;

        if (ref->count == 0)
            continue;
        place = &to[place_of(ref->index, size)];
        if (place_of(ref->index, log->refs_size) != i || place->count > 0)
            return false;
        *place = *ref;    /* and those of the same index behind it */
    }
    return true;
}

static void trim_refs(struct raft_log *log)
{
    struct raft_entry_ref *refs;
    size_t                 used = 0;
    size_t                 size;

    for (size_t i = 0; i < log->refs_size; i++)
        used += log->refs[i].count > 0;
    size = max_size(used * 2, TABLE_LEAST);
    if (!wants_trim(log->refs_size, used))
        return;
    refs = raft_calloc(size, sizeof(*refs));
    if (!move_refs(log, refs, size)) {
        raft_free(refs);
        return;
    }
    raft_free(log->refs);
    log->refs = refs;
    log->refs_size = size;
}

void raft_log_trim(struct raft_log *log)
{
    trim_entries(log);
    trim_refs(log);
}
