#pragma once
/*
 * footprint.h - less resident memory.
 *
 * Threads    any.
 */

/* Call it once, at the end of the start. Code that only the start has run leaves the resident set, and the allocator returns its free
 * pages. Other threads may wait for memory meanwhile, for milliseconds. */
void footprint_shrink(void);

/* Call it once a second. When the calling thread has become quiet, its cache of free blocks returns to the allocator. */
void footprint_thread_tick(void);
