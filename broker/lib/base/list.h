#pragma once
/*
 * list.h - intrusive doubly linked list, circular around its head.
 *
 * An object is on exactly one list per node it embeds. A node that is on no
 * list points to itself, so list_remove() may be called on it again.
 */
#include "broker/lib/base/base.h"

struct node {
    struct node *next;
    struct node *prev;
};

struct list {
    struct node head;
};

#define LIST_INIT(l)              { { &(l).head, &(l).head } }
#define NODE_OWNER(n, type, field) CONTAINER_OF(n, type, field)

/* Safe when the body removes the current element. */
#define LIST_FOREACH(n, l) \
    for (struct node *n = (l)->head.next, *n##_next = n->next; n != &(l)->head; n = n##_next, n##_next = n->next)

static inline void node_init(struct node *n) { n->next = n->prev = n; }
static inline void list_init(struct list *l) { node_init(&l->head); }
static inline bool list_empty(const struct list *l) { return l->head.next == &l->head; }
static inline bool node_linked(const struct node *n) { return n->next != n; }

static inline void node_insert_before(struct node *n, struct node *where)
{
    n->prev = where->prev;
    n->next = where;
    where->prev->next = n;
    where->prev = n;
}

static inline void list_push_back(struct list *l, struct node *n) { node_insert_before(n, &l->head); }
static inline void list_push_front(struct list *l, struct node *n) { node_insert_before(n, l->head.next); }

static inline void list_remove(struct node *n)
{
    n->prev->next = n->next;
    n->next->prev = n->prev;
    node_init(n);
}

static inline struct node *list_first(const struct list *l)
{
    return list_empty(l) ? NULL : l->head.next;
}

static inline struct node *list_pop_front(struct list *l)
{
    struct node *n = list_first(l);

    if (n)
        list_remove(n);
    return n;
}

/* The first one, which is the last one then: whoever takes turns asks for the next. */
static inline struct node *list_turn(struct list *l)
{
    struct node *n = list_first(l);

    if (n) {
        list_remove(n);
        list_push_back(l, n);
    }
    return n;
}

/* Moves everything from `from` to the end of `to`; `from` is empty then. */
static inline void list_splice_back(struct list *to, struct list *from)
{
    if (list_empty(from))
        return;
    from->head.next->prev = to->head.prev;
    to->head.prev->next = from->head.next;
    from->head.prev->next = &to->head;
    to->head.prev = from->head.prev;
    list_init(from);
}
