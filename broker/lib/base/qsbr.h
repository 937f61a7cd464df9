#pragma once
/*
 * qsbr.h - read-copy-update by quiescent states: when may memory that other
 * threads might still be reading be freed?
 *
 * Readers pay nothing: a registered thread promises to hold no pointer into
 * shared structures when it calls qsbr_quiescent() (once per turn of its loop)
 * or while it is offline (asleep). What was deferred is freed, on the thread
 * that deferred it, when every registered thread has passed such a point.
 *
 * Ownership  a deferred object belongs to the module until its function runs.
 * Threads    each function acts for the calling thread. A thread that is not
 *            registered may defer too (its objects go to a common list that the
 *            next quiescent thread frees).
 */
#include "broker/lib/base/base.h"

struct qsbr_item {
    struct qsbr_item *next;
    uint64_t          epoch;
    void (*free_fn)(struct qsbr_item *item);
};

void qsbr_register(void);     /* at most 128 threads; the caller is online then */
void qsbr_unregister(void);   /* frees or hands on what it had deferred */
void qsbr_quiescent(void);    /* also runs what has become due */
void qsbr_offline(void);      /* before blocking; implies quiescent */
void qsbr_online(void);

void qsbr_defer(struct qsbr_item *item, void (*free_fn)(struct qsbr_item *item));
/* Waits until everything deferred so far by anybody has run; only for shutdown and tests,
 * when no other thread is registered and online. */
void qsbr_barrier(void);
