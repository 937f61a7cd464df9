#pragma once
/*
 * ws_memory.h - the allocator libwebsockets is given, for the sake of two tables.
 *
 * Each lws context has 16 bytes for every descriptor the process may open and
 * writes zeroes over all of it: at a limit of a million that is 16 MB of
 * resident memory per ws listener and worker, nearly all of which stays zero.
 * Large blocks are therefore mapped on their own, and after a context is made
 * their zero pages go back to the kernel, which gives them out again as zeroes
 * when they are touched.
 *
 * Threads    any; ws_memory_trim() looks only at blocks its own thread allocated.
 */
#include "broker/lib/base/base.h"

/* realloc(), and free() for a size of 0. Takes blocks that malloc() gave out. */
void *ws_memory_realloc(void *p, size_t size, const char *reason);
/* Gives back the zero pages of the large blocks allocated by this thread since the last call. */
void ws_memory_trim(void);
