#pragma once
/*
 * arena.h - memory for the length of one packet: allocated by moving a
 * pointer, freed all at once by arena_reset(). Thread: the owner's.
 */
#include "broker/lib/base/view.h"

struct arena_block;

struct arena {
    struct arena_block *block;    /* newest */
    size_t              used;
};

void  arena_init(struct arena *a);
void  arena_fini(struct arena *a);
/* Keeps one block for the next packet. */
void  arena_reset(struct arena *a);
void *arena_alloc(struct arena *a, size_t size);    /* 16-byte aligned */
struct view arena_copy(struct arena *a, struct view v);
struct view arena_printf(struct arena *a, const char *fmt, ...) PRINTF_LIKE(2, 3);
