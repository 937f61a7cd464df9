/* orphaned_messages.c - see orphaned_messages.h. */
#include "broker/core/session/orphaned_messages.h"

#include <stdlib.h>

#include "broker/core/durable/group/group_member.h"
#include "broker/core/routing/shared_sub.h"
#include "broker/core/session/session.h"
#include "broker/core/session/subscription_review.h"
#include "broker/core/session/suspension.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/metrics.h"

struct orphan_topic {
    struct table_item item;
    struct message   *example; /* one reference */
    bool              is_denied;
};

struct pass {
    struct orphaned_messages   *orphans;
    struct session             *session;
    struct subscription_review *review;
    struct buffer               removed; /* of struct queued */
};

static bool has_topic(const struct table_item *item, const void *topic)
{
    return view_eq(message_topic(CONTAINER_OF(item, struct orphan_topic, item)->example), *(const struct view *)topic);
}

static struct orphan_topic *find_topic(const struct orphaned_messages *o, struct view topic)
{
    struct table_item *item = table_find(&o->topics, hash_view(topic), has_topic, &topic);

    return item ? CONTAINER_OF(item, struct orphan_topic, item) : nullptr;
}

static bool is_orphan(const struct session *s, const struct message *m, const struct shared_group *group)
{
    enum subscription_state state;

    return group ? !shared_membership(s, group) : !suspension_state_for(s, m, &state);
}

bool session_may_have_orphans(struct session *s)
{
    s->has_no_orphans |= !s->mqueue && s->inflight.count == 0;
    return !s->has_no_orphans;
}

/* ---- finding ---- */

static void note_if_orphan(const struct queued *item, void *arg)
{
    struct pass         *p = arg;
    struct view          topic = message_topic(item->message);
    struct orphan_topic *found;

    if (find_topic(p->orphans, topic) || !is_orphan(p->session, item->message, item->group))
        return;
    found = mem_zalloc(sizeof(*found));
    found->example = message_ref(item->message);
    table_add(&p->orphans->topics, &found->item, hash_view(topic));
    subscription_review_add(p->review, &(struct topic_filter){ .kind = FILTER_PLAIN, .group = VIEW(""), .filter = topic },
                            &(struct sub_options){ .qos = item->qos, .origin = FILTER_ORIGIN_UNKNOWN });
}

void orphaned_messages_find(struct orphaned_messages *o, struct session *s, struct subscription_review *review)
{
    struct pass p = { .orphans = o, .session = s, .review = review };

    assert(o->topics.count == 0);
    if (!session_may_have_orphans(s))
        return;
    for (uint32_t i = 0; i < s->inflight.span; i++) {
        uint16_t                    packet_id;
        const struct inflight_slot *slot = inflight_at(&s->inflight, i, &packet_id);
        struct queued               item = { slot->message, slot->group, .qos = slot->state == INFLIGHT_QOS1_SENT ? 1 : 2 };

        if (item.message)
            note_if_orphan(&item, &p);
    }
    mqueue_each(s->mqueue, note_if_orphan, &p);
    s->has_no_orphans = o->topics.count == 0;
}

void orphaned_messages_deny(struct orphaned_messages *o, struct view topic)
{
    struct orphan_topic *found = find_topic(o, topic);

    assert(found);
    found->is_denied = o->has_denied = true;
}

/* ---- removing ---- */

static bool is_denied(const struct pass *p, const struct message *m, const struct shared_group *group)
{
    const struct orphan_topic *found = find_topic(p->orphans, message_topic(m));

    return found && found->is_denied && is_orphan(p->session, m, group);
}

/* A send quota of 0: the session has been resumed, and nothing has been resent yet. */
static bool is_denied_slot(struct session *s, const struct inflight_slot *slot, void *pass)
{
    bool is_unsent = s->send_quota == 0 || slot->resend || slot->withheld;

    return slot->message && is_unsent && slot->state != INFLIGHT_QOS2_PREPARED &&
           is_denied(pass, slot->message, slot->group);
}

static bool take_if_denied(const struct queued *item, void *arg)
{
    struct pass *p = arg;

    if (!is_denied(p, item->message, item->group))
        return false;
    buffer_append(&p->removed, item, sizeof(*item));
    metric_dec(METRIC_MQUEUE_MESSAGES);
    return true;
}

static void remove_inflight(struct pass *p)
{
    struct session *s = p->session;
    uint16_t       *ids;
    uint32_t        count = 0;

    group_member_return_chosen(s, is_denied_slot, p);
    ids = inflight_copy_ids(&s->inflight);
    for (const uint16_t *id = ids; *id; id++) {
        const struct inflight_slot *slot = inflight_find(&s->inflight, *id);

        if (!slot || !is_denied_slot(s, slot, p))
            continue;
        if (slot->group && !shared_log(slot->group) && slot->state == INFLIGHT_QOS1_SENT) {
            shared_redispatch(s->worker, slot->group, slot->message);
            session_unsend(s, *id);
        } else {
            ids[count++] = *id;
        }
    }
    session_abandon_inflight(s, ids, count);
    free(ids);
}

/* The queue goes first, because a free slot would let its messages out. */
void orphaned_messages_remove_denied(struct orphaned_messages *o, struct session *s)
{
    struct pass p = { .orphans = o, .session = s };

    if (!o->has_denied)
        return;
    mqueue_take_each(s->mqueue, take_if_denied, &p);
    remove_inflight(&p);
    for (size_t at = 0; at < buffer_len(&p.removed); at += sizeof(struct queued)) {
        struct queued item;

        memcpy(&item, buffer_view(&p.removed).p + at, sizeof(item));
        if (item.group)
            shared_redispatch(s->worker, item.group, item.message);
        else
            session_report_drop(s, item.message, METRIC_DELIVERY_DROPPED_ACCESS_WITHDRAWN);
        shared_group_unref(item.group);
        message_unref(item.message);
    }
    buffer_fini(&p.removed);
    session_pump(s);
}

static void free_topic(struct table_item *item)
{
    struct orphan_topic *t = CONTAINER_OF(item, struct orphan_topic, item);

    message_unref(t->example);
    free(t);
}

void orphaned_messages_fini(struct orphaned_messages *o)
{
    table_drain(&o->topics, free_topic);
    *o = (struct orphaned_messages){};
}
