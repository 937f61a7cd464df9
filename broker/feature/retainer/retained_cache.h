#pragma once
/*
 * retained_cache.h - whether memory has a copy of every retained message that the log keeps.
 *
 *      COMPLETE ── memory is needed ──► ABSENT ◄──► LOADING ──► COMPLETE        any state ──► DISABLED
 *
 * The cache may use what other state leaves of its share (state_memory.h). Above an eighth of the memory limit, it also gives way
 * when memory is tight, before any client does. retained_reload.h brings it back.
 *
 * Threads    any. Its lock is taken after that of retained_pending.h, and before those of the store.
 */
#include "broker/lib/base/base.h"

struct message;

enum retained_cache_state {
    CACHE_COMPLETE, /* searches read only memory; also where the log keeps no retained messages */
    CACHE_LOADING,  /* changes update the copies, but searches still read the disk */
    CACHE_ABSENT,   /* a message stays in memory only until the log has it */
    CACHE_DISABLED, /* the same, until the node stops */
};

enum { CACHE_BYTES_PER_MESSAGE = 80 }; /* besides message_size() */

/* Thread: main, at start. */
void                      retained_cache_start(void);
enum retained_cache_state retained_cache_state(void);
bool                      retained_cache_keeps_copies(void);
/* How often the copies have been dropped. Read it before the state. */
unsigned retained_cache_drops(void);
/* False: the cache has been complete since the start. */
bool   retained_cache_was_incomplete(void);
size_t retained_cache_bytes(void);
/* The mean of a message when the copies were last dropped. */
size_t retained_cache_mean_bytes(void);
/* What an absent cache could take now. */
size_t retained_cache_room_bytes(void);

/* These two only begin the eviction (retained_eviction.h). */
void retained_cache_drop(const char *reason);
void retained_cache_drop_if_too_large(void);
/* For each measurement of the memory guard. True: the cache is giving memory back. Call it without a lock. */
bool retained_cache_yields(uint64_t in_use_bytes);
void retained_cache_disable(void);

/* False: it is not absent, or its eviction has not ended. */
MUST_USE bool retained_cache_begin_loading(void);
/* Adds a reference to `m`, unless its topic has a copy. These two do nothing if the cache has been dropped meanwhile. */
void retained_cache_load(struct message *m);
void retained_cache_end_loading(void);
