#pragma once
/*
 * footprint.h - less resident memory for the processes of a gateway.
 *
 * Threads    any, once.
 */

/* For the end of the start. Code that only the start has run leaves the resident set, and the allocator returns its free
 * pages. Other threads may wait for memory meanwhile, for milliseconds. */
void footprint_shrink(void);
