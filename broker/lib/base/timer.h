#pragma once
/*
 * timer.h - a lazy timing wheel of whole seconds.
 *
 *      slot 0   1   2  ...  511
 *        |    |   |          |        a timer hangs in slot (deadline mod 512);
 *       [t]  [t] ...                  when the wheel comes by and the deadline
 *                                     lies further on, it stays where it is.
 *
 * Starting or moving a timer is O(1); a timer a million seconds away is looked
 * at once in 512 s. Pushing a deadline back needs no call at all if the
 * handler itself starts the timer again (how keep-alive works: a packet only
 * stores a number).
 *
 * Ownership  timers are embedded; a started one must be stopped before its
 *            memory goes.
 * Threads    the owner of the wheel.
 * Units      seconds of the monotonic clock, never early, late by under 2 s.
 */
#include "broker/lib/base/list.h"

#define WHEEL_SLOTS 512
#define WHEEL_KINDS 16

struct timer {
    struct node link;
    uint32_t    deadline_s;
    uint8_t     kind;    /* which handler of the wheel */
};

typedef void timer_fn(struct timer *t, void *owner);

struct wheel {
    struct list slots[WHEEL_SLOTS];
    timer_fn   *handlers[WHEEL_KINDS];
    uint32_t    now_s;
    uint32_t    started;    /* how many timers run; zero lets the loop sleep */
};

void wheel_init(struct wheel *w, uint32_t now_s);
void wheel_handle(struct wheel *w, uint8_t kind, timer_fn *fn);

void timer_init(struct timer *t, uint8_t kind);
/* Starts, or moves a running one. It fires when now_s > deadline_s was reached. */
void timer_start(struct wheel *w, struct timer *t, uint32_t deadline_s);
void timer_stop(struct wheel *w, struct timer *t);
static inline bool timer_running(const struct timer *t) { return node_linked(&t->link); }

/* Runs what is due up to now_s. Handlers may start and stop any timer. */
void wheel_advance(struct wheel *w, uint32_t now_s, void *owner);
