/* suspension_expiry.c - see suspension_expiry.h. */
#include "broker/core/session/suspension_expiry.h"

#include <stdlib.h>

#include "broker/core/broker.h"
#include "broker/core/durable/drops/absent_losses.h"
#include "broker/core/durable/drops/group_backlog.h"
#include "broker/core/durable/session/durable_import.h"
#include "broker/core/durable/session/durable_session.h"
#include "broker/core/hook.h"
#include "broker/core/node/deletion_guard.h"
#include "broker/core/routing/exclusive.h"
#include "broker/core/routing/exclusive_rows.h"
#include "broker/core/routing/shared_sub.h"
#include "broker/core/session/registry.h"
#include "broker/core/session/subscription_review.h"
#include "broker/core/worker.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/metrics.h"
#include "broker/lib/base/os/store_clock.h"
#include "broker/lib/base/text/log_refusals.h"

static bool is_past_grace_period(const struct suspension *x)
{
    uint64_t age_ms = max_u64(store_clock_ms(), x->since_ms) - x->since_ms;

    return age_ms >= x->session->worker->conf->durable.deletion_grace_period;
}

bool suspension_is_due(const struct suspension *x)
{
    const struct session *s = x->session;
    const struct worker  *w = s->worker;
    bool has_messages = x->counts[SUBSCRIPTION_SUSPENDED] > 0 && (s->durable || is_past_grace_period(x));

    return x->reads == 0 && has_messages && deletion_is_due(w->broker, w->conf, "authorization", x->since_ms) &&
           deletion_is_agreed(w->broker, w->conf, "authentication") &&
           registry_session_on(w->broker->registry, session_client_id(s), w) == s;
}

/* The messages of a stream or queue belong to it, and not to its readers. */
static bool reads_collection(const struct session *s, const struct topic_filter *f)
{
    if (topic_filter_is_shared(f))
        return shared_names_queue(f);
    return collection_filter_topics(s->worker, f->filter).len < f->filter.len;
}

static void store_subscription(struct session *s, struct topic_filter f)
{
    struct sub_options o = suspension_read_subscription(s, &f);

    durable_subscribe(s, &(struct durable_wish){ .filter = &f, .options = &o }, 1, NULL, NULL);
}

/* False: the subscription is exclusive, and another client has taken its topic. */
static bool regain_topic(struct session *s, struct topic_filter f)
{
    if (!suspension_read_subscription(s, &f).exclusive)
        return true;
    if (exclusive_is_taken(s, f.filter) || !exclusive_acquire(s, f.filter))
        return false;
    exclusive_settle(s, f.filter, NULL);
    return true;
}

bool suspension_lift(struct session *s, const struct topic_filter *f)
{
    bool has_expired = suspension_state(s, f) == SUBSCRIPTION_EXPIRED;

    if (has_expired && !regain_topic(s, *f))
        return false;
    suspension_set(s, f, SUBSCRIPTION_ACTIVE);
    if (has_expired && !reads_collection(s, f)) {
        store_subscription(s, *f);
        absent_losses_note_subscription(s, f);
    }
    return true;
}

/* The denial may be intended, so the loss is a warning until access returns. */
static void report_loss(const struct session *s, const struct topic_filter *f, uint8_t qos, uint64_t count)
{
    if (count > 0 && qos > 0 && session_is_persistent(s))
        absent_losses_report((struct absent_loss){ .receiver = session_client_id(s), .filter = f->filter, .reason = "access_withdrawn", .count = count, .is_counted = true });
}

static void report_expiry(struct session *s, const struct topic_filter *f, uint8_t qos)
{
    struct log_context ctx = { .client_id = session_client_id(s) };
    uint64_t           lost = topic_filter_is_shared(f) ? 0 : durable_unsent_count(s, f->filter);

    metric_inc(METRIC_AUTHORIZATION_SUBSCRIPTIONS_ENDED);
    log_limited(LOG_WARN, &ctx, "subscription_ended reason=not_authorized filter=\"%.*s\"", VIEW_ARG(f->filter));
    s->dropped += (uint32_t)lost;
    report_loss(s, f, qos, lost);
    if (lost > 0)
        log_refusal(REFUSAL_AT(DELIVERY, METRIC_DELIVERY_DROPPED_ACCESS_WITHDRAWN, .count = lost, .ctx = &ctx,
                               .client_id = ctx.client_id, .reason = "access_withdrawn", .topic = f->filter),
                    "messages_dropped reason=access_withdrawn count=%llu", (unsigned long long)lost);
}

void suspension_end(struct session *s, const struct topic_filter *mounted, durable_subscribed_fn *stored, void *arg)
{
    struct topic_filter f = *mounted;
    uint8_t             qos = suspension_read_subscription(s, &f).qos;
    struct buffer       text = { 0 };

    assert(s->has_suspension);
    durable_unsubscribe(s, mounted, stored, arg);
    (void)!session_unsubscribe(s, mounted);
    if (s->mountpoint && view_starts_with(f.filter, session_mountpoint(s)))
        f.filter = view_skip(f.filter, session_mountpoint(s).len);
    topic_filter_print(&text, &f);
    s->worker->hooked.qos = qos;
    hook_session_unsubscribed(s, buffer_view(&text));
    buffer_fini(&text);
}

/* Unsubscribing reports the messages in memory as dropped. Here nobody has asked for that, so they are also a loss. */
static void remove_with_messages(struct session *s, const struct topic_filter *f, uint8_t qos)
{
    uint32_t dropped = s->dropped;

    group_backlog_note_eviction(f);
    durable_unsubscribe(s, f, NULL, NULL);
    if (session_unsubscribe(s, f) == ST_OK)
        report_loss(s, f, qos, s->dropped - dropped);
}

static void expire_subscription(struct session *s, struct topic_filter f)
{
    struct sub_options o = suspension_read_subscription(s, &f);

    report_expiry(s, &f, o.qos);
    if (reads_collection(s, &f)) {
        suspension_set(s, &f, SUBSCRIPTION_EXPIRED);
        return;
    }
    remove_with_messages(s, &f, o.qos);
    o.log_fed = false;
    o.state = SUBSCRIPTION_EXPIRED;
    (void)session_subscribe(s, &f, &o);
    suspension_add(s, SUBSCRIPTION_EXPIRED);
    store_subscription(s, f);
}

static void expire_measured(struct session *s)
{
    struct subscription_review all;

    if (--suspension_of(s)->reads > 0 || s->worker->stopping || !suspension_is_due(suspension_of(s)))
        return;
    subscription_review_init(&all, s);
    while (subscription_review_step(&all)) {
        if (suspension_state(s, &all.mounted) == SUBSCRIPTION_SUSPENDED)
            expire_subscription(s, all.mounted);
    }
    subscription_review_fini(&all);
    durable_import_rewind(s);
    if (s->connection)
        session_pump(s);
}

static void measure_backlog(struct session *s, struct subscription *sub, UNUSED void *arg)
{
    if (subscription_options(sub).state == SUBSCRIPTION_SUSPENDED)
        suspension_of(s)->reads += durable_measure_backlog(s, filter_entry_filter(sub->member.entry), expire_measured);
}

void suspension_expire(struct session *s)
{
    struct suspension *x = suspension_of(s);

    assert(x->reads == 0);
    x->reads = 1; /* until all have begun */
    session_each_subscription(s, measure_backlog, NULL);
    expire_measured(s);
}
