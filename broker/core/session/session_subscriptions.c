/* session_subscriptions.c - the subscriptions of one client: their options, the set of them, leaving the index. */
#include "broker/core/durable/session/durable_session.h"
#include "broker/core/session/session.h"

#include <stdlib.h>

#include "broker/core/broker.h"
#include "broker/core/durable/group/group_member.h"
#include "broker/core/peers/nodes.h"
#include "broker/core/routing/exclusive.h"
#include "broker/core/routing/shared_sub.h"
#include "broker/core/session/suspension.h"
#include "broker/core/stats.h"
#include "broker/core/worker.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/metrics.h"

/* ---- options: in member.spare[0] ---- */

enum { OPT_QOS = 3, OPT_NO_LOCAL = 4, OPT_RAP = 8, OPT_RH_SHIFT = 4, OPT_RH = 3 << OPT_RH_SHIFT, OPT_EXCLUSIVE = 64, OPT_LOG_FED = 128 };

enum { STATE_MASK = 3, KNOWN_AS_DURABLE = 4, IS_DRAINING = 8, ORIGIN_SHIFT = 4 }; /* in member.spare[1] */

uint8_t sub_options_pack(const struct sub_options *o)
{
    return (uint8_t)(o->qos | (o->no_local ? OPT_NO_LOCAL : 0) | (o->retain_as_published ? OPT_RAP : 0) |
                     (o->exclusive ? OPT_EXCLUSIVE : 0) | (o->log_fed ? OPT_LOG_FED : 0) |
                     o->retain_handling << OPT_RH_SHIFT);
}

struct sub_options sub_options_unpack(uint8_t packed)
{
    return (struct sub_options){ .qos = packed & OPT_QOS,
                                 .no_local = (packed & OPT_NO_LOCAL) != 0,
                                 .retain_as_published = (packed & OPT_RAP) != 0,
                                 .retain_handling = (uint8_t)((packed & OPT_RH) >> OPT_RH_SHIFT),
                                 .exclusive = (packed & OPT_EXCLUSIVE) != 0,
                                 .log_fed = (packed & OPT_LOG_FED) != 0 };
}

struct sub_options subscription_options(const struct subscription *sub)
{
    struct sub_options o = sub_options_unpack(sub->member.spare[0]);

    o.id = sub->member.spare[SUBSCRIPTION_HAS_MORE] ? sub->more->id : sub->id;
    o.state = sub->member.spare[1] & STATE_MASK;
    o.is_draining = (sub->member.spare[1] & IS_DRAINING) != 0;
    o.origin = sub->member.spare[1] >> ORIGIN_SHIFT;
    return o;
}

void subscription_set_state(struct subscription *sub, enum subscription_state state)
{
    sub->member.spare[1] = (uint8_t)((sub->member.spare[1] & ~STATE_MASK) | (int)state);
}

static void free_more(struct subscription *sub)
{
    if (sub->member.spare[SUBSCRIPTION_HAS_MORE])
        free(sub->more);
    sub->member.spare[SUBSCRIPTION_HAS_MORE] = false;
}

static void set_id(struct subscription *sub, uint32_t id, struct view conditions)
{
    struct subscription_more *more;

    free_more(sub);
    sub->id = id;
    if (LIKELY(conditions.len == 0))
        return;
    more = mem_alloc(sizeof(*more) + conditions.len);
    *more = (struct subscription_more){ .id = id, .conditions_len = (uint32_t)conditions.len };
    memcpy(more->conditions, conditions.p, conditions.len);
    sub->more = more;
    sub->member.spare[SUBSCRIPTION_HAS_MORE] = true;
}

/* ---- the set ---- */

/* The set is keyed by the address of the filter's entry in the index. */
static uint32_t set_home(const struct subscription_set *set, const struct filter_entry *e)
{
    return (uint32_t)((uint64_t)(uint32_t)hash_mix((uintptr_t)e, 0x9e3779b97f4a7c15u) * set->capacity >> 32);
}

static uint32_t set_next(const struct subscription_set *set, uint32_t i)
{
    return i + 1 == set->capacity ? 0 : i + 1;
}

/* Steps from one slot forward to another, around the end if necessary. */
static uint32_t set_distance(const struct subscription_set *set, uint32_t from, uint32_t to)
{
    return to >= from ? to - from : to + set->capacity - from;
}

/* Small sets double. Larger ones take every size class of the allocator: 4, 5, 6 and 7 times a power of two. */
static uint32_t set_grown_capacity(uint32_t capacity)
{
    enum { DOUBLES_BELOW = 64 };

    if (capacity < DOUBLES_BELOW)
        return capacity ? capacity * 2 : 1;
    return capacity + (UINT32_C(1) << (31 - __builtin_clz(capacity))) / 4;
}

static uint32_t set_find(const struct subscription_set *set, const struct filter_entry *e)
{
    uint32_t i = set_home(set, e);

    while (set->slots[i] && set->slots[i]->member.entry != e)
        i = set_next(set, i);
    return i;
}

static void set_add(struct subscription_set *set, struct subscription *sub)
{
    /* Small sets are exact: most clients have one to four subscriptions. */
    if (set->count + 1 > (set->capacity < 8 ? set->capacity : set->capacity / 5 * 4)) {
        struct subscription_set bigger = { .capacity = set_grown_capacity(set->capacity), .count = set->count };

        bigger.slots = mem_zalloc(bigger.capacity * sizeof(struct subscription *));
        for (uint32_t i = 0; i < set->capacity; i++) {
            if (set->slots[i])
                bigger.slots[set_find(&bigger, set->slots[i]->member.entry)] = set->slots[i];
        }
        free(set->slots);
        *set = bigger;
    }
    set->slots[set_find(set, sub->member.entry)] = sub;
    set->count++;
}

static void set_remove(struct subscription_set *set, uint32_t hole)
{
    for (uint32_t i = set_next(set, hole); set->slots[i] && i != hole; i = set_next(set, i)) {
        if (set_distance(set, set_home(set, set->slots[i]->member.entry), i) >= set_distance(set, hole, i)) {
            set->slots[hole] = set->slots[i];
            hole = i;
        }
    }
    set->slots[hole] = NULL;
    set->count--;
    if (set->count == 0) {
        free(set->slots);
        *set = (struct subscription_set){ 0 };
    }
}

/* Position of the session's subscription to this filter, or UINT32_MAX. */
static uint32_t subscription_find(struct session *s, struct view filter)
{
    struct filter_entry *e;

    if (s->subscriptions.count == 0)
        return UINT32_MAX;
    e = topic_index_find(s->worker->broker->index, filter);
    if (!e)
        return UINT32_MAX;
    for (uint32_t n = 0, i = set_home(&s->subscriptions, e); n < s->subscriptions.capacity;
         n++, i = set_next(&s->subscriptions, i)) {
        if (!s->subscriptions.slots[i])
            return UINT32_MAX;
        if (s->subscriptions.slots[i]->member.entry == e)
            return i;
    }
    return UINT32_MAX;
}

/* ---- joining and leaving ---- */

/* Other nodes send what it wants; a durable session has QoS 1 and 2 from the log. */
static void tell_nodes(struct session *s, struct subscription *sub, int by)
{
    if (LIKELY(!s->worker->broker->nodes))
        return;
    if (by > 0 && s->durable)
        sub->member.spare[1] |= KNOWN_AS_DURABLE;
    nodes_subscribed(s->worker, filter_entry_filter(sub->member.entry), sub->member.spare[1] & KNOWN_AS_DURABLE, by);
}

static void drop_subscription(struct session *s, struct subscription *sub)
{
    tell_nodes(s, sub, -1);
    (void)topic_index_remove(s->worker->broker->index, &sub->member);
    if (!s->on_disk)
        metric_dec(METRIC_SUBSCRIPTIONS_COUNT);
    else
        stats_add_durable_subscription(-1);
    free_more(sub);
    free(sub);
}

/* A session that only moves goes on holding its exclusive topics; one that ends gives them up. */
static void release_exclusive(struct session *s, const struct subscription *sub)
{
    if (subscription_options(sub).exclusive)
        exclusive_release(s, filter_entry_filter(sub->member.entry));
}

void subscription_set_draining(struct subscription *sub)
{
    release_exclusive(sub->session, sub);
    sub->member.spare[0] &= (uint8_t)~OPT_EXCLUSIVE;
    sub->member.spare[1] |= IS_DRAINING;
}

enum subscribe_outcome session_subscribe(struct session *s, const struct topic_filter *f, const struct sub_options *o)
{
    struct subscription *sub;
    uint32_t             at;

    if (topic_filter_is_shared(f))
        return shared_join(s, f, o) ? SUBSCRIBED_NEW : SUBSCRIBED_AGAIN;
    at = subscription_find(s, f->filter);
    if (at != UINT32_MAX) {    /* replaces it [MQTT-3.8.4-3] */
        bool was_draining;

        sub = s->subscriptions.slots[at];
        was_draining = sub->member.spare[1] & IS_DRAINING;
        /* Once held it is held until it is unsubscribed, by whichever name. */
        sub->member.spare[0] = (uint8_t)(sub_options_pack(o) | (sub->member.spare[0] & (OPT_EXCLUSIVE | OPT_LOG_FED)));
        sub->member.spare[1] =
            (uint8_t)((sub->member.spare[1] & (STATE_MASK | KNOWN_AS_DURABLE)) | o->origin << ORIGIN_SHIFT);
        set_id(sub, o->id, f->conditions);
        return was_draining ? SUBSCRIBED_NEW : SUBSCRIBED_AGAIN;
    }
    sub = mem_zalloc(sizeof(*sub));
    sub->session = s;
    set_id(sub, o->id, f->conditions);
    sub->member.spare[0] = sub_options_pack(o);
    sub->member.spare[1] = (uint8_t)(o->state | (o->is_draining ? IS_DRAINING : 0) | o->origin << ORIGIN_SHIFT);
    (void)topic_index_add(s->worker->broker->index, f->filter, s->worker->index, &sub->member);
    tell_nodes(s, sub, 1);
    set_add(&s->subscriptions, sub);
    if (!s->on_disk)
        metric_inc(METRIC_SUBSCRIPTIONS_COUNT);
    else
        stats_add_durable_subscription(1);
    return SUBSCRIBED_NEW;
}

static enum status remove_subscription(struct session *s, const struct topic_filter *f)
{
    uint32_t at;

    if (topic_filter_is_shared(f))
        return shared_leave(s, f) ? ST_OK : ST_NOT_FOUND;
    at = subscription_find(s, f->filter);
    if (at == UINT32_MAX)
        return ST_NOT_FOUND;
    struct subscription *sub = s->subscriptions.slots[at];

    if (s->reads_streams)
        stream_unsubscribe(s, filter_entry_filter(sub->member.entry));
    set_remove(&s->subscriptions, at);
    release_exclusive(s, sub);
    drop_subscription(s, sub);
    return ST_OK;
}

enum status session_unsubscribe(struct session *s, const struct topic_filter *f)
{
    enum subscription_state state = suspension_state(s, f);
    enum status             st;

    if (UNLIKELY(state != SUBSCRIPTION_ACTIVE) && topic_filter_is_shared(f))
        group_member_return_denied(s);
    st = remove_subscription(s, f);
    s->has_no_orphans = false;
    if (UNLIKELY(state != SUBSCRIPTION_ACTIVE))
        suspension_unsubscribed(s, f, state);
    return st;
}

struct subscription *session_find_subscription(struct session *s, struct view filter)
{
    uint32_t at = subscription_find(s, filter);

    return at == UINT32_MAX ? NULL : s->subscriptions.slots[at];
}

void session_set_log_fed(struct session *s, struct view filter)
{
    struct subscription *sub = session_find_subscription(s, filter);

    if (sub)
        sub->member.spare[0] |= OPT_LOG_FED;
}

bool session_has_subscription(struct session *s, const struct topic_filter *f)
{
    if (topic_filter_is_shared(f))
        return shared_is_member(s, f);
    return subscription_find(s, f->filter) != UINT32_MAX;
}

uint32_t session_subscription_count(const struct session *s)
{
    return s->subscriptions.count + s->shared_count;
}

void session_each_subscription(struct session *s, void (*fn)(struct session *s, struct subscription *sub, void *arg),
                               void *arg)
{
    for (uint32_t i = 0; i < s->subscriptions.capacity; i++) {
        if (s->subscriptions.slots[i])
            fn(s, s->subscriptions.slots[i], arg);
    }
}

bool session_leave_some(struct session *s, uint32_t count)
{
    struct subscription_set *set = &s->subscriptions;

    for (; set->count > 0 && count > 0; set->capacity--) {
        struct subscription *sub = set->slots[set->capacity - 1];

        if (!sub)
            continue;
        if (s->dead)
            release_exclusive(s, sub);
        drop_subscription(s, sub);
        set->count--;
        count--;
    }
    if (set->count > 0)
        return false;
    free(set->slots);
    *set = (struct subscription_set){ 0 };
    return shared_leave_some(s, count);
}

void session_leave_index(struct session *s)
{
    (void)session_leave_some(s, UINT32_MAX);
}
