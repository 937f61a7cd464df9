/* timer.c - lazy timing wheel. */
#include "broker/lib/base/timer.h"

void wheel_init(struct wheel *w, uint32_t now_s)
{
    for (size_t i = 0; i < WHEEL_SLOTS; i++)
        list_init(&w->slots[i]);
    for (size_t i = 0; i < WHEEL_KINDS; i++)
        w->handlers[i] = NULL;
    w->now_s = now_s;
    w->started = 0;
}

void wheel_handle(struct wheel *w, uint8_t kind, timer_fn *fn)
{
    assert(kind < WHEEL_KINDS);
    w->handlers[kind] = fn;
}

void timer_init(struct timer *t, uint8_t kind)
{
    node_init(&t->link);
    t->deadline_s = 0;
    t->kind = kind;
}

void timer_start(struct wheel *w, struct timer *t, uint32_t deadline_s)
{
    timer_stop(w, t);
    /* The slot of now_s has been visited already; the earliest that can still fire is the next. */
    t->deadline_s = deadline_s > w->now_s ? deadline_s : w->now_s + 1;
    list_push_back(&w->slots[t->deadline_s % WHEEL_SLOTS], &t->link);
    w->started++;
}

void timer_stop(struct wheel *w, struct timer *t)
{
    if (!timer_running(t))
        return;
    list_remove(&t->link);
    w->started--;
}

static void visit_slot(struct wheel *w, uint32_t now_s, void *owner)
{
    struct list *slot = &w->slots[now_s % WHEEL_SLOTS];
    struct list  due;
    struct node *n;

    /* Collected first: a handler may touch any timer, also of this slot. */
    list_init(&due);
    LIST_FOREACH(it, slot) {
        if (NODE_OWNER(it, struct timer, link)->deadline_s <= now_s) {
            list_remove(it);
            list_push_back(&due, it);
        }
    }
    while ((n = list_pop_front(&due)) != NULL) {
        struct timer *t = NODE_OWNER(n, struct timer, link);

        w->started--;
        w->handlers[t->kind](t, owner);
    }
}

void wheel_advance(struct wheel *w, uint32_t now_s, void *owner)
{
    /* After a long sleep each slot is visited once, with the final time. */
    if (now_s > w->now_s + WHEEL_SLOTS)
        w->now_s = now_s - WHEEL_SLOTS;
    while (w->now_s < now_s) {
        w->now_s++;
        visit_slot(w, w->now_s, owner);
    }
}
