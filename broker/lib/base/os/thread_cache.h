#pragma once
/*
 * thread_cache.h - runs a function on another thread at once. A thread that has finished waits two seconds for the next one.
 *
 * Unlike a thread pool it has no queue, so a function that blocks delays no other.
 *
 * Ownership  the process has one cache. A function must leave its thread's priority and thread-local state as it found them.
 * Threads    any but a worker, which may have its own table of descriptors.
 */
#include "broker/lib/base/base.h"

/* `name` is the thread's meanwhile. False: no thread could be started, which is logged. */
MUST_USE bool thread_cache_run(const char *name, void (*run)(void *arg), void *arg);
/* Before the process exits: ends the threads, and waits a second at most for those that are busy. */
void thread_cache_end(void);
