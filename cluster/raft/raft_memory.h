#pragma once
/*
 * raft_memory.h - where libraft's entries lie: side by side in blocks of their own.
 *
 * An entry stays in memory until the next image, and what it made of the state
 * stays for good. Out of one heap, entries that go would leave holes between
 * filters and sessions, mostly smaller than a page, which nobody gets back.
 *
 * Threads  any; a block is filled by one.
 */
#include <stddef.h>

/* Before libraft allocates anything; again: nothing. Without it, and in builds with sanitizers, entries come from the heap. */
void raft_memory_use(void);
/* For the bytes of entries; goes by raft_free(). */
void *raft_entry_alloc(size_t size);
/* Of all blocks. The groups share them, and one entry keeps its whole block. */
size_t raft_memory_block_bytes(void);

struct raft_log;
/* libraft's tables of a log grow with the entries between two images, and stay so: gives back what a short log does not need.
 * Thread: the log's, outside of libraft. */
void raft_log_trim(struct raft_log *log);
