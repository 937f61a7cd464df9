/* subscription_review.c - see subscription_review.h. */
#include "broker/core/session/subscription_review.h"

#include "broker/core/durable/session/durable_import.h"
#include "broker/core/durable/session/durable_session.h"
#include "broker/core/placeholder.h"
#include "broker/core/routing/shared_sub.h"
#include "broker/core/session/session.h"
#include "broker/core/session/suspension_expiry.h"
#include "broker/core/worker.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/metrics.h"
#include "broker/lib/base/text/log_refusals.h"
#include "storage/shard/collection/collection_command.h"

/* ---- which request a subscription stands for ---- */

static bool is_automatic(struct worker *w, const struct client_info *ci, struct view filter)
{
    const struct conf_auto_subscribe *conf = &w->conf->auto_subscribe;
    struct topic_filter               f;

    for (size_t i = 0; i < conf->topics_count; i++) {
        if (topic_filter_parse(placeholder_render(&w->arena, view_of(conf->topics[i].topic), ci), &f) &&
            view_eq(f.filter, filter))
            return true;
    }
    return false;
}

/* By the text of dest_topic before its first substitution. */
static bool may_be_rewritten(const struct conf *conf, struct view topic)
{
    for (size_t i = 0; i < conf->rewrite_count; i++) {
        struct view dest = view_of(conf->rewrite[i].dest_topic);
        size_t      fixed = 0;

        while (fixed < dest.len && !(dest.p[fixed] == '$' && strchr("{123456789", dest.p[fixed + 1])))
            fixed++;
        if (conf->rewrite[i].action != CONF_REWRITE_PUBLISH &&
            (fixed == dest.len ? view_eq(topic, dest) : view_starts_with(topic, (struct view){ dest.p, fixed })))
            return true;
    }
    return false;
}

static struct view unmounted(const struct client_info *ci, struct view filter)
{
    struct view mountpoint = client_info_mountpoint(ci);

    return mountpoint.len && view_starts_with(filter, mountpoint) ? view_skip(filter, mountpoint.len) : filter;
}

bool subscription_review_access(struct worker *w, const struct client_info *ci, struct view mounted_filter, uint8_t qos,
                                struct auth_access *out)
{
    *out = (struct auth_access){ AUTH_SUBSCRIBE, unmounted(ci, collection_filter_topics(w, mounted_filter)), qos, false, w->now_ms, &w->mailbox };
    return !durable_is_import(mounted_filter) && !is_automatic(w, ci, out->topic) &&
           !may_be_rewritten(w->conf, out->topic);
}

/* The levels that a client writes before the topics of a stream or queue. Empty for other subscriptions. */
static struct view collection_prefix(struct worker *w, const struct topic_filter *mounted, struct view topics)
{
    struct view name;

    if (!topic_filter_is_shared(mounted) || !view_starts_with(mounted->group, VIEW(QUEUE_GROUP_PREFIX)))
        return topics.len < mounted->filter.len ? (struct view){ mounted->filter.p, mounted->filter.len - topics.len - 1 } : VIEW_NONE;
    name = view_skip(mounted->group, strlen(QUEUE_GROUP_PREFIX));
    return name.len ? arena_printf(&w->arena, "$queue/%.*s", VIEW_ARG(name)) : VIEW("$q");
}

bool subscription_name_is_denied(struct worker *w, const struct client_info *ci, const struct topic_filter *mounted,
                                 uint8_t qos)
{
    struct view topics = collection_filter_topics(w, mounted->filter);
    struct view name = collection_prefix(w, mounted, topics);
    struct view whole;

    if (name.len == 0)
        return false;
    whole = arena_printf(&w->arena, "%.*s/%.*s", VIEW_ARG(name), VIEW_ARG(unmounted(ci, topics)));
    return auth_denies_by_name(ci, &(struct auth_access){ AUTH_SUBSCRIBE, whole, qos, false, w->now_ms, NULL }, name);
}

/* ---- the copy: kind1 qos1 len2 group len2 filter, for each subscription ---- */

static void put_subscription(struct buffer *b, enum filter_kind kind, uint8_t qos, struct view group,
                             struct view filter)
{
    put_le(b, kind, 1);
    put_le(b, qos, 1);
    put_le_view(b, group, 2);
    put_le_view(b, filter, 2);
}

static void put_plain(struct session *s, struct subscription *sub, void *b)
{
    (void)s;
    put_subscription(b, FILTER_PLAIN, subscription_options(sub).qos, VIEW(""), filter_entry_filter(sub->member.entry));
}

void subscription_review_init(struct subscription_review *r, struct session *s)
{
    *r = (struct subscription_review){ 0 };
    buffer_init(&r->all);
    session_each_subscription(s, put_plain, &r->all);
    for (const struct shared_member *m = s->shared; m; m = m->next)
        put_subscription(&r->all, m->group->queue ? FILTER_QUEUE : FILTER_SHARED, m->options.qos, m->group->name,
                         m->group->filter);
    r->rest = buffer_view(&r->all);
}

void subscription_review_fini(struct subscription_review *r)
{
    buffer_fini(&r->all);
}

void subscription_review_add(struct subscription_review *r, const struct topic_filter *mounted, uint8_t qos)
{
    put_subscription(&r->all, mounted->kind, qos, mounted->group, mounted->filter);
    r->rest = buffer_view(&r->all);
}

bool subscription_review_step(struct subscription_review *r)
{
    struct cursor c;

    if (r->rest.len == 0)
        return false;
    c = cursor_of(r->rest);
    r->mounted.kind = (enum filter_kind)read_le(&c, 1);
    r->access.qos = (uint8_t)read_le(&c, 1);
    r->mounted.group = read_le_view(&c, 2);
    r->mounted.full = r->mounted.filter = read_le_view(&c, 2);
    r->mounted.has_wildcard = topic_has_wildcard(r->mounted.filter);
    r->rest = read_bytes(&c, cursor_left(&c));
    return true;
}

/* ---- answers ---- */

enum auth_review subscription_review_screen(struct subscription_review *r, struct worker *w,
                                            const struct client_info *ci)
{
    bool is_reviewed = subscription_review_access(w, ci, r->mounted.filter, r->access.qos, &r->access);

    if (!w->conf->authorization.recheck_sessions)
        return REVIEW_ALLOWED;
    if (subscription_name_is_denied(w, ci, &r->mounted, r->access.qos))
        return REVIEW_DENIED;
    return is_reviewed ? REVIEW_ASKING : REVIEW_ALLOWED;
}

static bool is_unchanged(const struct subscription_review *r, struct session *s)
{
    const struct subscription *sub;

    if (topic_filter_is_shared(&r->mounted))
        return session_has_subscription(s, &r->mounted);
    sub = session_find_subscription(s, r->mounted.filter);
    return sub && subscription_options(sub).qos == r->access.qos;
}

void subscription_review_apply(struct subscription_review *r, struct session *s, enum auth_review answer)
{
    enum subscription_state state = suspension_state(s, &r->mounted);
    struct log_context      ctx = { .client_id = session_client_id(s) };

    if (answer != REVIEW_ALLOWED && answer != REVIEW_DENIED) {
        r->has_doubt |= state != SUBSCRIPTION_ACTIVE;
        return;
    }
    if ((answer == REVIEW_ALLOWED) == (state == SUBSCRIPTION_ACTIVE) || !is_unchanged(r, s))
        return;
    if (answer == REVIEW_ALLOWED) {
        if (suspension_lift(s, &r->mounted))
            log_limited(LOG_INFO, &ctx, "subscription_resumed filter=\"%.*s\"", VIEW_ARG(r->mounted.filter));
        return;
    }
    log_refusal(REFUSAL_AT(SUBSCRIBE, NO_COUNTER, .ctx = &ctx, .reason = "not_authorized", .topic = r->mounted.filter),
                "subscription_suspended reason=not_authorized filter=\"%.*s\"", VIEW_ARG(r->mounted.filter));
    suspension_set(s, &r->mounted, SUBSCRIPTION_SUSPENDED);
    r->suspended++;
}
