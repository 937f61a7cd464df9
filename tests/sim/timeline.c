/* timeline.c - a binary heap by (instant, order of adding). */
#include "tests/sim/timeline.h"

#include <stdlib.h>

#include "broker/lib/base/mem.h"

void timeline_init(struct timeline *t)
{
    *t = (struct timeline){ 0 };
}

void timeline_fini(struct timeline *t)
{
    for (size_t i = 0; i < t->count; i++)
        if (t->heap[i]->drop)
            t->heap[i]->drop(t->heap[i]);
    free(t->heap);
}

static bool earlier(const struct event *a, const struct event *b)
{
    return a->at_us != b->at_us ? a->at_us < b->at_us : a->order < b->order;
}

static void rise(struct timeline *t, size_t at)
{
    struct event *e = t->heap[at];

    while (at > 0 && earlier(e, t->heap[(at - 1) / 2])) {
        t->heap[at] = t->heap[(at - 1) / 2];
        at = (at - 1) / 2;
    }
    t->heap[at] = e;
}

static void sink(struct timeline *t, size_t at)
{
    struct event *e = t->heap[at];

    for (;;) {
        size_t child = 2 * at + 1;

        if (child >= t->count)
            break;
        if (child + 1 < t->count && earlier(t->heap[child + 1], t->heap[child]))
            child++;
        if (!earlier(t->heap[child], e))
            break;
        t->heap[at] = t->heap[child];
        at = child;
    }
    t->heap[at] = e;
}

void timeline_add(struct timeline *t, struct event *e, uint64_t delay_us)
{
    if (t->count == t->capacity) {
        t->capacity = t->capacity ? 2 * t->capacity : 256;
        t->heap = mem_realloc(t->heap, t->capacity * sizeof(*t->heap));
    }
    e->at_us = t->now_us + delay_us;
    e->order = t->order++;
    t->heap[t->count++] = e;
    rise(t, t->count - 1);
}

bool timeline_step(struct timeline *t)
{
    struct event *e;

    if (t->count == 0)
        return false;
    e = t->heap[0];
    t->heap[0] = t->heap[--t->count];
    if (t->count > 0)
        sink(t, 0);
    t->now_us = e->at_us;
    t->steps++;
    e->fire(e);
    return true;
}
