/* session_copy.c - see session_copy.h: the copy of a session that is in memory, and the end of any copy. */
#include "broker/core/durable/session/session_copy.h"

#include <stdio.h>
#include <stdlib.h>

#include "broker/core/broker.h"
#include "broker/core/durable/session/durable_import.h"
#include "broker/core/durable/session/session_copy_builder.h"
#include "broker/core/routing/filter_entry.h"
#include "broker/core/routing/shared_sub.h"
#include "broker/core/session/last_user.h"
#include "broker/core/session/registry.h"
#include "broker/core/session/will.h"
#include "broker/core/worker.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/mem.h"

/* ---- in memory; on the worker ---- */

static void copy_plain(struct session *s, struct subscription *sub, void *arg)
{
    struct sub_options o = subscription_options(sub);
    struct view        filter = filter_entry_filter(sub->member.entry);

    (void)s;
    if (!durable_is_import(filter) && !o.is_draining)    /* only its messages are carried */
        add_subscription(arg, asked_for(o.exclusive ? "$exclusive/" : "", filter, subscription_conditions(sub)), o);
}

static void copy_shared(struct session_copy *c, const struct shared_member *m)
{
    const struct shared_group *g = m->group;
    char                      *text = NULL;
    int                        len = g->queue ? asprintf(&text, "$queue/%.*s", VIEW_ARG(g->filter))
                                              : asprintf(&text, "$share/%.*s/%.*s", VIEW_ARG(g->name), VIEW_ARG(g->filter));

    if (len < 0)
        abort();
    add_subscription(c, (struct view){ text, (size_t)len }, m->options);
}

static void copy_queued(const struct queued *q, void *arg)
{
    if (q->message)
        add_message(arg, (struct copied_message){ message_ref(q->message), q->qos, q->retain, q->subscription_id, 0, 0 });
}

static void copy_inflight(struct session_copy *c, struct session *s)
{
    for (uint32_t i = 0; i < s->inflight.span; i++) {
        uint16_t                    packet_id;
        const struct inflight_slot *slot = inflight_at(&s->inflight, i, &packet_id);

        if (slot->state == INFLIGHT_QOS2_RELEASED)
            put_le(&c->released, packet_id, 2);
        else if (slot->state != INFLIGHT_FREE && slot->message)
            add_message(c,
                        (struct copied_message){ message_ref(slot->message), slot->state == INFLIGHT_QOS1_SENT ? 1 : 2,
                                                 slot->retain, slot->subscription_id, packet_id, 0 });
    }
}

static void copy_will(struct session_copy *c, const struct session *s)
{
    const struct will *w = s->will;
    uint64_t           delay_ms = w ? (uint64_t)w->delay_s * 1000 : 0;

    c->has_live_will = w && w->topic.len && s->connection;
    if (!w || s->connection)
        return;
    set_will(c, session_mountpoint(s),
             &(struct message_parts){
                 .topic = w->topic,
                 .payload = w->payload,
                 .props = w->props,
                 .sender = { w->sender, w->sender_len },
                 .qos = w->qos,
                 .flags = (uint8_t)((w->retain ? MESSAGE_RETAIN : 0) | (w->expires ? MESSAGE_EXPIRES : 0)),
                 .expiry_s = w->expiry_s },
             delay_ms - min_u64(c->away_ms, delay_ms));
}

struct session_copy *session_copy_new(struct session *s)
{
    struct session_copy *c = mem_zalloc(sizeof(*c));

    assert_on_worker(s->worker);
    c->client_id = copy(session_client_id(s));
    if (!s->durable && last_user_name(s).len > 0)
        c->username = copy(last_user_name(s));
    c->version = s->version;
    c->expiry_s = s->expiry_s;
    c->away_ms = s->connection ? 0 : s->worker->now_ms - s->detached_ms;
    c->owner = registry_session_owner(s->entry);
    if (c->owner == 0 && c->username.len > 0)
        c->owner = OWNER_NOBODY;
    c->unreleased = s->receipts ? s->receipts->count : 0;
    copy_will(c, s);
    session_each_subscription(s, copy_plain, c);
    for (const struct shared_member *m = s->shared; m; m = m->next)
        copy_shared(c, m);
    copy_inflight(c, s);
    if (s->mqueue)
        mqueue_each(s->mqueue, copy_queued, c);
    return c;
}

/* ---- life ---- */

void session_copy_free_messages(struct session_copy *c)
{
    for (size_t i = 0; i < c->message_count; i++)
        message_unref(c->messages[i].message);
    free(c->messages);
    c->messages = NULL;
    c->message_count = 0;
}

void session_copy_free(struct session_copy *c)
{
    if (!c)
        return;
    for (size_t i = 0; i < c->subscription_count; i++) {
        free((char *)(uintptr_t)c->subscriptions[i].filter.p);
        buffer_fini(&c->subscriptions[i]._group);
    }
    for (size_t i = 0; i < c->_cursor_count; i++)
        copied_cursor_fini(&c->_cursors[i]);
    buffer_fini(&c->released);
    message_unref(c->will);
    free(c->_windows);
    session_copy_free_messages(c);
    free(c->subscriptions);
    free(c->_cursors);
    free((char *)(uintptr_t)c->client_id.p);
    free((char *)(uintptr_t)c->username.p);
    free(c);
}
