#pragma once
/*
 * timeline.h - the virtual clock and what will happen.
 *
 * Time passes only from one event to the next. Events of one instant happen
 * in the order in which they were added; nothing depends on addresses.
 *
 * Ownership  an event added belongs to the timeline until fire() or drop() is
 *            called with it, once; both take it over.
 */
#include "broker/lib/base/base.h"

struct event {
    uint64_t at_us;
    uint64_t order;
    void (*fire)(struct event *e);
    void (*drop)(struct event *e);    /* the run ended first; NULL: nothing to release */
};

struct timeline {
    uint64_t       now_us;
    uint64_t       steps;    /* events fired */
    uint64_t       order;
    struct event **heap;     /* the earliest first */
    size_t         count;
    size_t         capacity;
};

void timeline_init(struct timeline *t);
void timeline_fini(struct timeline *t);
void timeline_add(struct timeline *t, struct event *e, uint64_t delay_us);
/* Fires the earliest event; false when none is left. */
bool timeline_step(struct timeline *t);
