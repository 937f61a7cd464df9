/* stale_copies.c - see stale_copies.h. */
#include "bridge/federation/tombstones/stale_copies.h"

#include <stdlib.h>

#include "bridge/federation/capture.h"
#include "bridge/federation/retained_compare.h"
#include "bridge/federation/routes.h"
#include "bridge/federation/tombstones/retained_tombstones.h"
#include "broker/core/hook.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/table.h"
#include "broker/lib/mqtt/message.h"

struct stale_copy {
    struct table_item item;
    uint64_t          peer_and_topic, content;
};

/* They outlive a connection, because the refused record does not come again. Under fed.lock. */
static struct table copies;

static bool is_copy_of(const struct table_item *item, const void *peer_and_topic)
{
    return CONTAINER_OF(item, const struct stale_copy, item)->peer_and_topic == *(const uint64_t *)peer_and_topic;
}

static void free_copy(struct table_item *item)
{
    free(CONTAINER_OF(item, struct stale_copy, item));
}

uint64_t fed_stale_copy_find(const struct fed_peer *p, struct view topic)
{
    uint64_t                 key = p->id ^ hash_view(topic), content;
    const struct table_item *item;

    fed_lock();
    item = table_find(&copies, key, is_copy_of, &key);
    content = item ? CONTAINER_OF(item, const struct stale_copy, item)->content : 0;
    fed_unlock();
    return content;
}

/* A content of 0 forgets the topic. */
static void remember(const struct fed_peer *p, struct view topic, uint64_t content)
{
    uint64_t           key = p->id ^ hash_view(topic);
    struct table_item *old;

    fed_lock();
    old = table_find(&copies, key, is_copy_of, &key);
    if (old) {
        table_remove(&copies, old);
        free_copy(old);
    }
    if (content) {
        struct stale_copy *copy = mem_alloc(sizeof(*copy));

        *copy = (struct stale_copy){ .peer_and_topic = key, .content = content };
        table_add(&copies, &copy->item, key);
    }
    fed_unlock();
}

/* Whether the topic has changed here after the record's message, and before the peer's restore. */
static bool has_missed_change(const struct fed_session *s, const struct lane_record *r, uint64_t content)
{
    struct message *m = NULL;
    uint64_t        changed_ms;
    bool            differs;

    hook_retained_sought(r->topic, &m);
    changed_ms = m ? message_published_unix_ms(m) : fed_tombstones_find(r->topic);
    differs = !m || fed_content_hash(message_payload(m), message_props(m)) != content;
    message_unref(m);
    return differs && r->time_ms < changed_ms && changed_ms < s->peer_restored_ms;
}

bool fed_stale_copy_refuse(struct fed_session *s, const struct lane_record *r)
{
    struct fed_route route;
    uint64_t         content = 0;
    bool             is_stale;

    if (s->peer->role != FED_LINK)
        return false;
    if (r->is_sync && r->payload.len > 0 && !fed_ids_contain(r->visited, atomic_load(&fed.broker_id)))
        content = fed_content_hash(r->payload, r->props);
    is_stale = content && fed_route_to(s->peer, r->topic, &route) &&
               (fed_stale_copy_find(s->peer, r->topic) == content ||
                (s->peer_restored_ms && r->visited.len > 0 && has_missed_change(s, r, content)));
    remember(s->peer, r->topic, is_stale ? content : 0);
    if (is_stale) {
        s->scan.follows_restore = true;
        s->link.progress.in.synced = 0;
    }
    return is_stale;
}

void fed_stale_copies_stop(void)
{
    table_drain(&copies, free_copy);
}
