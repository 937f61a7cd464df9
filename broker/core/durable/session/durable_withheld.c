/*
 * durable_withheld.c - messages that a cursor passes over while their expiry is unknown (store_clock.h).
 *
 * Later messages of the same topics are withheld too, which keeps each topic in order. Other topics go on, as far as the
 * cursor reaches. The cursor is rewound when the time is known, or when a withheld message has certainly expired.
 * Imported messages that the access rules deny are withheld in the same way (durable_import.h).
 *
 * Threads    the session's worker.
 */
#include <stdlib.h>

#include "broker/core/durable/durable_parts.h"
#include "broker/core/durable/session/durable_import.h"
#include "broker/core/worker.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/os/store_clock.h"
#include "broker/lib/mqtt/message.h"

struct withheld {
    struct node            link; /* durable_worker.withheld, if an expiry is unknown */
    struct durable_cursor *cursor;
    uint64_t               stored_ms;  /* of one of the messages */
    uint64_t               expires_ms; /* monotonic; of the first to expire */
    uint64_t              *topic_hashes;
    size_t                 topic_count; /* at most LOOK_AHEAD */
};

static bool has_topic(const struct withheld *h, const struct message *m)
{
    for (size_t i = 0; h && i < h->topic_count; i++) {
        if (h->topic_hashes[i] == m->topic_hash)
            return true;
    }
    return false;
}

static struct withheld *begin_withholding(struct durable_cursor *c)
{
    if (!c->withheld) {
        c->withheld = mem_alloc(sizeof(*c->withheld));
        *c->withheld = (struct withheld){ .cursor = c, .expires_ms = UINT64_MAX };
        node_init(&c->withheld->link);
    }
    return c->withheld;
}

void cursor_withhold_denied(struct durable_cursor *c)
{
    (void)begin_withholding(c);
}

bool cursor_withholds(struct durable_cursor *c, const struct message *m)
{
    struct worker   *w = c->sub->owner->worker;
    struct withheld *h = c->withheld;

    if (!message_expiry_is_unknown(m, w->now_ms))
        return has_topic(h, m);
    h = begin_withholding(c);
    if (!node_linked(&h->link)) {
        h->stored_ms = message_stored_ms(m);
        list_push_back(&w->durable->withheld, &h->link);
    }
    h->expires_ms = min_u64(h->expires_ms, m->received_ms + (uint64_t)m->expiry_s * 1000);
    if (!has_topic(h, m)) {
        h->topic_hashes = mem_realloc(h->topic_hashes, (h->topic_count + 1) * sizeof(*h->topic_hashes));
        h->topic_hashes[h->topic_count++] = m->topic_hash;
    }
    return true;
}

void cursor_end_withholding(struct durable_cursor *c)
{
    if (LIKELY(!c->withheld))
        return;
    list_remove(&c->withheld->link);
    free(c->withheld->topic_hashes);
    free(c->withheld);
    c->withheld = NULL;
    cursor_rewind(c);
}

void cursors_withheld_tick(struct worker *w)
{
    struct list all;

    list_init(&all);
    list_splice_back(&all, &w->durable->withheld);
    while (!list_empty(&all)) {
        struct withheld       *h = NODE_OWNER(list_pop_front(&all), struct withheld, link);
        struct durable_cursor *c = h->cursor;

        list_push_back(&w->durable->withheld, &h->link);
        if (store_clock_age_is_unknown(h->stored_ms) && w->now_ms < h->expires_ms)
            continue;
        cursor_end_withholding(c);
        if (c->sub->owner->session)
            durable_pump(c->sub->owner->session);
    }
}
