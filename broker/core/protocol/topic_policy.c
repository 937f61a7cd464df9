/* topic_policy.c - a few lists, walked for each PUBLISH of a listener that has them. */
#include "broker/core/protocol/topic_policy.h"

#include "broker/core/protocol/connection.h"
#include "broker/core/transport/listener.h"
#include "broker/core/worker.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/metrics.h"
#include "broker/lib/mqtt/topic.h"

#define TAG "topic-policy"

static const struct conf_topic_policy *policy_of(const struct connection *c)
{
    return &listener_conf(c->listener)->topic_policy;
}

bool topic_policy_exists(const struct conf_topic_policy *p)
{
    return p->min_levels > 0 || p->max_levels != CONF_INFINITY_U32 || p->names.count > 0 || p->retain_count > 0 ||
           p->qos_count > 0;
}

/* "press|oven", or "*" for any. */
static bool name_fits(const char *names, struct view level)
{
    struct view rest = view_of(names);

    if (rest.len == 0 || view_eq_str(rest, "*"))
        return true;
    while (rest.len) {
        size_t bar = view_find(rest, '|');

        if (view_eq((struct view){ rest.p, bar }, level))
            return true;
        rest = view_skip(rest, min_size(bar + 1, rest.len));
    }
    return false;
}

static bool is_exempt(const struct conf_topic_policy *p, struct view topic)
{
    for (size_t i = 0; i < p->exempt.count; i++)
        if (topic_matches(view_of(p->exempt.items[i]), topic))
            return true;
    return false;
}

bool topic_policy_fits(const struct conf_topic_policy *p, struct view topic)
{
    struct view rest = topic, level;
    unsigned    n = 0;

    if (is_exempt(p, topic))
        return true;
    for (; topic_next_level(&rest, &level); n++)
        if (n < p->names.count && !name_fits(p->names.items[n], level))
            return false;
    return n >= p->min_levels && n <= p->max_levels;
}

static struct view tagged(struct connection *c, const struct publish *p)
{
    struct buffer b;
    struct view   kept;

    buffer_init(&b);
    buffer_append_view(&b, p->props.raw);
    props_put_pair(&b, VIEW(TAG), VIEW("violated"));
    kept = arena_copy(&c->worker->arena, buffer_view(&b));
    buffer_fini(&b);
    return kept;
}

static bool refuse(struct connection *c, const struct publish *p, const char *reason)
{
    struct log_context ctx = connection_log(c);

    metric_inc(METRIC_MESSAGES_DROPPED);
    metric_inc(METRIC_MESSAGES_DROPPED_TOPIC_POLICY);
    log_limited(LOG_WARN, &ctx, "publish_refused reason=%s listener=%s topic=\"%.*s\"", reason,
                listener_id(c->listener), VIEW_ARG(p->topic));
    return false;
}

/* False: the message is refused for its RETAIN. */
static bool check_retain(const struct conf_topic_policy *policy, struct publish *p)
{
    for (size_t i = 0; p->retain && i < policy->retain_count; i++) {
        if (!topic_matches(view_of(policy->retain[i].topic), p->topic))
            continue;
        if (policy->retain[i].action == CONF_RETAIN_REFUSE)
            return false;
        p->retain = policy->retain[i].action == CONF_RETAIN_KEEP;
        break;
    }
    return true;
}

bool topic_policy_apply(struct connection *c, struct publish *p)
{
    const struct conf_topic_policy *policy = policy_of(c);

    if (!topic_policy_fits(policy, p->topic)) {
        metric_inc(METRIC_TOPIC_POLICY_VIOLATIONS);
        if (policy->action == CONF_TOPIC_REFUSE)
            return refuse(c, p, "topic_policy");
        if (policy->action == CONF_TOPIC_TAG) {
            p->props.raw = tagged(c, p);
            p->props.seen |= 1ull << PROP_USER_PROPERTY;
        }
    }
    return check_retain(policy, p) || refuse(c, p, "retain_policy");
}

uint8_t topic_policy_qos(const struct connection *c, struct view topic, uint8_t qos)
{
    const struct conf_topic_policy *policy = policy_of(c);

    for (size_t i = 0; i < policy->qos_count; i++)
        if (topic_matches(view_of(policy->qos[i].topic), topic))
            return (uint8_t)max_u32(policy->qos[i].min, min_u32(qos, policy->qos[i].max));
    return qos;
}
