/* acl_cache.c - a hash table, and a list from the oldest to the newest. */
#include "auth/acl_cache.h"

#include <stdlib.h>

#include "broker/lib/base/hash.h"
#include "broker/lib/base/list.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/table.h"

struct decision {
    struct table_item item;
    struct node       link;
    uint64_t          until_ms;
    uint32_t          topic_len;
    uint8_t           what;
    bool              allowed;
    char              topic[];
};

struct acl_cache {
    struct table table;
    struct list  decisions;    /* the oldest first */
    uint64_t     rules;
};

/* Action, QoS and RETAIN in one byte. */
static uint8_t what(const struct auth_access *a)
{
    return (uint8_t)(a->action << 3 | a->qos << 1 | a->retain);
}

static uint64_t hash_access(const struct auth_access *a)
{
    return hash_bytes_seeded(a->topic.p, a->topic.len, hash_seed + what(a));
}

static bool is_about(const struct table_item *item, const void *key)
{
    const struct decision    *d = CONTAINER_OF(item, struct decision, item);
    const struct auth_access *a = key;

    return d->what == what(a) && view_eq((struct view){ d->topic, d->topic_len }, a->topic);
}

static void forget(struct acl_cache *c, struct decision *d)
{
    table_remove(&c->table, &d->item);
    list_remove(&d->link);
    free(d);
}

static void forget_all(struct acl_cache *c)
{
    LIST_FOREACH(n, &c->decisions)
        forget(c, NODE_OWNER(n, struct decision, link));
}

void acl_cache_free(struct acl_cache *c)
{
    if (!c)
        return;
    forget_all(c);
    free(c);
}

bool acl_cache_find(struct acl_cache *c, uint64_t rules, const struct auth_access *a, bool *allowed)
{
    struct table_item *item;
    struct decision   *d;

    if (!c)
        return false;
    if (UNLIKELY(c->rules != rules)) {
        forget_all(c);
        c->rules = rules;
        return false;
    }
    item = table_find(&c->table, hash_access(a), is_about, a);
    if (!item)
        return false;
    d = CONTAINER_OF(item, struct decision, item);
    if (a->now_ms >= d->until_ms) {
        forget(c, d);
        return false;
    }
    *allowed = d->allowed;
    return true;
}

void acl_cache_each(const struct acl_cache *c, uint64_t rules, uint64_t now_ms, auth_decision_fn *fn, void *arg)
{
    if (!c || c->rules != rules)
        return;
    LIST_FOREACH(n, &c->decisions) {
        const struct decision *d = NODE_OWNER(n, struct decision, link);

        if (now_ms < d->until_ms)
            fn(arg, &(struct auth_decision){ .action = (enum auth_action)(d->what >> 3),
                                             .topic = { d->topic, d->topic_len },
                                             .allowed = d->allowed,
                                             .left_ms = d->until_ms - now_ms });
    }
}

void acl_cache_put(struct acl_cache **c, uint64_t rules, const struct auth_access *a, bool allowed,
                   const struct acl_cache_limits *limits)
{
    struct decision *d;
    bool             known;

    if (limits->max_size == 0 || limits->ttl_ms == 0)
        return;
    if (!*c) {
        *c = mem_zalloc(sizeof(**c));
        list_init(&(*c)->decisions);
        (*c)->rules = rules;
    }
    if (acl_cache_find(*c, rules, a, &known))    /* two of the same were asked at once */
        return;
    while ((*c)->table.count >= limits->max_size)
        forget(*c, NODE_OWNER(list_first(&(*c)->decisions), struct decision, link));
    d = mem_alloc(sizeof(*d) + a->topic.len);
    d->until_ms = a->now_ms + min_u64(limits->ttl_ms, UINT64_MAX / 2);
    d->topic_len = (uint32_t)a->topic.len;
    d->what = what(a);
    d->allowed = allowed;
    memcpy(d->topic, a->topic.p, a->topic.len);
    table_add(&(*c)->table, &d->item, hash_access(a));
    list_push_back(&(*c)->decisions, &d->link);
}
