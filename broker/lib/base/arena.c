/* arena.c - a chain of blocks, the newest in front. */
#include "broker/lib/base/arena.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

#include "broker/lib/base/arena_small.h"
#include "broker/lib/base/mem.h"

#define ARENA_BLOCK (16u * KIB)

struct arena_block {
    struct arena_block *older;
    size_t              size;
    _Alignas(max_align_t) char data[];
};

void arena_init(struct arena *a)
{
    a->block = NULL;
    a->used = 0;
}

void arena_init_small(struct arena *a, size_t first_bytes)
{
    a->block = mem_alloc(sizeof(*a->block) + first_bytes);
    a->block->older = NULL;
    a->block->size = first_bytes;
    a->used = 0;
}

void arena_fini(struct arena *a)
{
    while (a->block) {
        struct arena_block *b = a->block;

        a->block = b->older;
        free(b);
    }
    a->used = 0;
}

static bool has_extra_blocks(const struct arena *a)
{
    return a->block && (a->block->older || a->block->size > ARENA_BLOCK);
}

/* Not inlined, so that the reset after each packet needs no stack frame. */
__attribute__((noinline)) static void free_extra_blocks(struct arena *a)
{
    while (has_extra_blocks(a)) {
        struct arena_block *b = a->block;

        a->block = b->older;
        free(b);
    }
}

void arena_reset(struct arena *a)
{
    a->used = 0;
    if (UNLIKELY(has_extra_blocks(a)))
        free_extra_blocks(a);
}

void *arena_alloc(struct arena *a, size_t size)
{
    void *p;

    size = (size + 15u) & ~(size_t)15u;
    if (!a->block || a->block->size - a->used < size) {
        size_t              block_size = max_size(size, ARENA_BLOCK);
        struct arena_block *b = mem_alloc(sizeof(*b) + block_size);

        b->older = a->block;
        b->size = block_size;
        a->block = b;
        a->used = 0;
    }
    p = a->block->data + a->used;
    a->used += size;
    return p;
}

struct view arena_copy(struct arena *a, struct view v)
{
    char *p = arena_alloc(a, v.len + 1);

    if (v.len)
        memcpy(p, v.p, v.len);
    p[v.len] = '\0';
    return (struct view){ p, v.len };
}

struct view arena_printf(struct arena *a, const char *fmt, ...)
{
    va_list args;
    int     n;
    char   *p;

    va_start(args, fmt);
    n = vsnprintf(NULL, 0, fmt, args);
    va_end(args);
    assert(n >= 0);
    p = arena_alloc(a, (size_t)n + 1);
    va_start(args, fmt);
    (void)vsnprintf(p, (size_t)n + 1, fmt, args);
    va_end(args);
    return (struct view){ p, (size_t)n };
}
