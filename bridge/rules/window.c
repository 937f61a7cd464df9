/* window.c - see window.h. */
#include "bridge/rules/window.h"

#include <pthread.h>
#include <stdlib.h>

#include "bridge/sql/record.h"
#include "bridge/sql/sql_parts.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/base/list.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/table.h"

struct part {
    struct part       *next;      /* older */
    int64_t            number;    /* time / hop */
    struct accumulator all[];     /* one for each aggregate */
};

struct group {
    struct table_item item;
    struct node       link;
    struct part      *newest;
    size_t            key_len;
    char              key[];      /* the keys' values as a record */
};

struct windows {
    atomic_uint     refs;
    size_t          max_bytes;
    size_t          count;         /* aggregates */
    size_t          part_bytes;    /* of one part, with all its digests */
    int64_t         hop_ms, late_ms, length;    /* length: in hops */
    pthread_mutex_t lock;
    struct table    groups;        /* GUARDED_BY(lock), and the rest */
    struct list     order;         /* of the groups, by age */
    size_t          bytes;
    int64_t         closed;        /* number of the last part whose window is over, or being closed */
    struct node    *next;          /* whose turn it is in closing that window; NULL: it is closed */
};

/* ---- making and freeing ---- */

struct windows *windows_new(const struct sql *s, size_t max_bytes, int64_t now_ms)
{
    struct windows *w = mem_zalloc(sizeof(*w));

    atomic_init(&w->refs, 1);
    w->max_bytes = max_bytes;
    w->count = s->aggregate_count;
    w->hop_ms = s->group->hop_ms;
    w->length = s->group->length_ms / s->group->hop_ms;
    w->late_ms = s->group->late_ms;
    w->part_bytes = sizeof(struct part);
    for (const struct aggregate_call *a = s->aggregates; a; a = a->next)
        w->part_bytes += accumulator_size(a->kind);
    w->closed = (now_ms - w->late_ms) / w->hop_ms - 1;
    (void)pthread_mutex_init(&w->lock, NULL);
    list_init(&w->order);
    return w;
}

struct windows *windows_ref(struct windows *w)
{
    (void)atomic_fetch_add_explicit(&w->refs, 1, memory_order_relaxed);
    return w;
}

static void free_parts(struct windows *w, struct part *p)
{
    while (p) {
        struct part *older = p->next;

        for (size_t i = 0; i < w->count; i++)
            accumulator_fini(&p->all[i]);
        free(p);
        w->bytes -= w->part_bytes;
        p = older;
    }
}

static void free_group(struct windows *w, struct group *g)
{
    free_parts(w, g->newest);
    table_remove(&w->groups, &g->item);
    list_remove(&g->link);
    w->bytes -= sizeof(*g) + g->key_len;
    free(g);
}

void windows_unref(struct windows *w)
{
    if (!w || atomic_fetch_sub_explicit(&w->refs, 1, memory_order_acq_rel) != 1)
        return;
    while (!list_empty(&w->order))
        free_group(w, NODE_OWNER(list_first(&w->order), struct group, link));
    (void)pthread_mutex_destroy(&w->lock);
    free(w);
}

/* ---- messages ---- */

static bool has_key(const struct table_item *item, const void *key)
{
    const struct group *g = CONTAINER_OF(item, const struct group, item);

    return view_eq((struct view){ g->key, g->key_len }, *(const struct view *)key);
}

/* NULL: there is no room. */
static struct group *group_of(struct windows *w, struct view key)
{
    uint64_t           hash = hash_view(key);
    struct table_item *item = table_find(&w->groups, hash, has_key, &key);
    struct group      *g;

    if (item)
        return CONTAINER_OF(item, struct group, item);
    if (w->bytes + sizeof(*g) + key.len + w->part_bytes > w->max_bytes)
        return NULL;
    g = mem_zalloc(sizeof(*g) + key.len);
    g->key_len = key.len;
    memcpy(g->key, key.p, key.len);
    w->bytes += sizeof(*g) + key.len;
    table_add(&w->groups, &g->item, hash);
    list_push_back(&w->order, &g->link);
    return g;
}

static struct part *part_of(struct windows *w, struct group *g, int64_t number)
{
    struct part **place = &g->newest, *p;

    while (*place && (*place)->number > number)
        place = &(*place)->next;
    if (*place && (*place)->number == number)
        return *place;
    if (w->bytes + w->part_bytes > w->max_bytes)
        return NULL;
    p = mem_zalloc(sizeof(*p) + w->count * sizeof(struct accumulator));
    p->number = number;
    p->next = *place;
    *place = p;
    w->bytes += w->part_bytes;
    return p;
}

static enum window_outcome add(struct windows *w, const struct sql *s, struct view key, const struct value *arguments,
                               int64_t number, int64_t time_ms)
{
    struct group *g;
    struct part  *p;
    size_t        i = 0;

    if (!s->group->time && number <= w->closed)    /* of now, whatever the clock did */
        number = w->closed + 1;
    if (number + w->length - 1 <= w->closed)
        return WINDOW_LATE;
    g = group_of(w, key);
    p = g ? part_of(w, g, number) : NULL;
    if (!p)
        return WINDOW_FULL;
    for (const struct aggregate_call *a = s->aggregates; a; a = a->next, i++)
        if (!value_is_none(&arguments[i]))
            accumulator_add(&p->all[i], a->kind, real_of(&arguments[i]), time_ms);
    return WINDOW_TAKEN;
}

enum window_outcome windows_add(struct windows *w, const struct sql *s, struct eval *e, struct sql_input *in,
                                int64_t now_ms)
{
    struct value        keys, *arguments = eval_alloc(e, (w->count + 1) * sizeof(*arguments));
    int64_t             time_ms = now_ms;
    struct buffer       key;
    enum window_outcome outcome = WINDOW_FAILED;
    enum sql_outcome    gathered = arguments ? sql_gather(s, e, in, &time_ms, &keys, arguments) : SQL_FAILED;

    if (gathered != SQL_PASSED)
        return gathered == SQL_FAILED ? WINDOW_FAILED : WINDOW_NOT_WANTED;
    if (time_ms > now_ms + WINDOW_EARLY_MS)
        return WINDOW_LATE;
    buffer_init(&key);
    if (record_put(&key, VIEW(""), &keys)) {
        (void)pthread_mutex_lock(&w->lock);
        outcome = add(w, s, buffer_view(&key), arguments, time_ms / w->hop_ms, time_ms);
        (void)pthread_mutex_unlock(&w->lock);
    } else {
        (void)eval_fail(e, "a key nested too deeply");
    }
    buffer_fini(&key);
    return outcome;
}

/* ---- closing ---- */

/* What a group has in the window that closes, as results; false: nothing. */
static bool conclude(const struct windows *w, const struct sql *s, const struct group *g, struct value *results)
{
    struct accumulator *all = mem_zalloc((w->count + 1) * sizeof(*all));
    bool                any = false;
    size_t              i;

    for (const struct part *p = g->newest; p; p = p->next) {
        if (p->number > w->closed || p->number <= w->closed - w->length)
            continue;
        any = true;
        i = 0;
        for (const struct aggregate_call *a = s->aggregates; a; a = a->next, i++)
            accumulator_merge(&all[i], a->kind, &p->all[i]);
    }
    i = 0;
    for (const struct aggregate_call *a = s->aggregates; a; a = a->next, i++) {
        results[i] = accumulator_result(&all[i], a->kind, a->percent);
        accumulator_fini(&all[i]);
    }
    free(all);
    return any;
}

/* No later window has them. */
static void forget_parts(struct windows *w, struct group *g)
{
    struct part **place = &g->newest;

    while (*place && (*place)->number > w->closed - w->length + 1)
        place = &(*place)->next;
    free_parts(w, *place);
    *place = NULL;
}

static bool read_keys(struct eval *e, const struct group *g, struct value **out)
{
    struct value copy, keys;
    struct view  unused;

    text_begin(e);
    if (!text_add(e, (struct view){ g->key, g->key_len }) || !text_keep(e, &copy) || !record_get(e, copy.string, &unused, &keys))
        return false;
    *out = keys.items;
    return true;
}

/* The window behind the last one, if it is over; those in which nothing can be are passed over. */
static bool begin_next(struct windows *w, int64_t now_ms)
{
    int64_t due = (now_ms - w->late_ms) / w->hop_ms - 1;

    if (due <= w->closed)
        return false;
    if (list_empty(&w->order)) {
        w->closed = due;
        return false;
    }
    w->closed++;
    w->next = w->order.head.next;
    return true;
}

static bool next_group(struct windows *w, const struct sql *s, struct eval *e, int64_t now_ms, struct sql_window *out)
{
    while (w->next || begin_next(w, now_ms)) {
        while (w->next != &w->order.head) {
            struct group *g = NODE_OWNER(w->next, struct group, link);
            bool          any = conclude(w, s, g, out->results) && read_keys(e, g, &out->keys);

            w->next = w->next->next;
            forget_parts(w, g);
            if (!g->newest)
                free_group(w, g);
            if (any)
                return true;
        }
        w->next = NULL;
    }
    return false;
}

bool windows_close(struct windows *w, const struct sql *s, struct eval *e, int64_t now_ms, struct sql_window *out)
{
    bool any;

    out->results = eval_alloc(e, (w->count + 1) * sizeof(struct value));
    if (!out->results)
        return false;
    (void)pthread_mutex_lock(&w->lock);
    any = next_group(w, s, e, now_ms, out);
    out->end_ms = (w->closed + 1) * w->hop_ms;
    out->start_ms = out->end_ms - w->length * w->hop_ms;
    (void)pthread_mutex_unlock(&w->lock);
    return any;
}
