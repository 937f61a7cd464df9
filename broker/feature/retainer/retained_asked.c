/* retained_asked.c - a table of sessions, each with a list and a table of what it asked for. */
#include "broker/feature/retainer/retained_asked.h"

#include <stdlib.h>

#include "broker/lib/base/hash.h"
#include "broker/lib/base/mem.h"

/* A session that waits for something. */
struct asker {
    struct table_item     item;
    struct table         *askers;
    const struct session *session;
    struct list           all;
    struct table          by_filter;
};

static uint64_t hash_of(const struct session *s)
{
    return hash_view((struct view){ (const char *)&s, sizeof(s) });
}

static bool is_of_session(const struct table_item *item, const void *session)
{
    return CONTAINER_OF(item, const struct asker, item)->session == session;
}

static bool has_filter(const struct table_item *item, const void *filter)
{
    return view_eq(CONTAINER_OF(item, const struct asked, item)->filter, *(const struct view *)filter);
}

static struct asker *find(const struct table *askers, const struct session *s)
{
    struct table_item *item = table_find(askers, hash_of(s), is_of_session, s);

    return item ? CONTAINER_OF(item, struct asker, item) : NULL;
}

static struct asker *asker_new(struct table *askers, const struct session *s)
{
    struct asker *x = mem_zalloc(sizeof(*x));

    x->askers = askers;
    x->session = s;
    list_init(&x->all);
    table_add(askers, &x->item, hash_of(s));
    return x;
}

void asked_add(struct table *askers, struct asked *a, const struct session *s, struct view filter)
{
    struct asker *x = find(askers, s);

    a->asker = x ? x : asker_new(askers, s);
    a->filter = filter;
    list_push_back(&a->asker->all, &a->link);
    table_add(&a->asker->by_filter, &a->item, hash_view(filter));
}

void asked_remove(struct asked *a)
{
    struct asker *x = a->asker;

    if (!x)
        return;
    a->asker = NULL;
    list_remove(&a->link);
    table_remove(&x->by_filter, &a->item);
    if (list_empty(&x->all)) {
        table_remove(x->askers, &x->item);
        free(x);
    }
}

struct asked *asked_find(const struct table *askers, const struct session *s, struct view filter)
{
    const struct asker *x = find(askers, s);
    struct table_item  *item = x ? table_find(&x->by_filter, hash_view(filter), has_filter, &filter) : NULL;

    return item ? CONTAINER_OF(item, struct asked, item) : NULL;
}

struct asked *asked_first(const struct table *askers, const struct session *s)
{
    const struct asker *x = find(askers, s);

    return x ? NODE_OWNER(list_first(&x->all), struct asked, link) : NULL;
}

void asked_each(const struct table *askers, const struct session *s, void (*fn)(struct asked *a, void *arg), void *arg)
{
    const struct asker *x = find(askers, s);
    struct node        *n = x ? list_first(&x->all) : NULL;

    while (n) {
        struct node *next = n->next == &x->all.head ? NULL : n->next;    /* the last one takes the list with it */

        fn(NODE_OWNER(n, struct asked, link), arg);
        n = next;
    }
}
