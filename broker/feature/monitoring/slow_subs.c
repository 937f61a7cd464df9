/*
 * slow_subs.c - see slow_subs.h.
 *
 * A message that was published before its client connected has waited for the client, not for us: it does not count.
 *
 * Threads    hooks: workers; they take the lock only for a message that was slow.
 */
#include "broker/feature/monitoring/slow_subs.h"

#include <pthread.h>
#include <stdlib.h>

#include "auth/client_info.h"
#include "broker/core/broker.h"
#include "broker/core/hook.h"
#include "broker/core/protocol/connection.h"
#include "broker/core/worker.h"
#include "broker/feature/feature.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/mqtt/message.h"

#define TOP_MAX 1000

static struct {
    pthread_mutex_t lock;
    struct slow_sub top[TOP_MAX];    /* the slowest first; own copies of the names */
    size_t          count;
} slow = { .lock = PTHREAD_MUTEX_INITIALIZER };

enum kind { WHOLE, INTERNAL, RESPONSE };
static _Atomic(enum kind) kind;    /* slow_subs.stats_type */

/* ---- the list; with the lock held ---- */

static void forget(size_t i)
{
    free((char *)slow.top[i].client_id.p);
    free((char *)slow.top[i].topic.p);
    slow.count--;
    memmove(&slow.top[i], &slow.top[i + 1], (slow.count - i) * sizeof(slow.top[0]));
}

static void record(const struct slow_sub *s, size_t max)
{
    size_t i = 0;

    while (i < slow.count && !(view_eq(slow.top[i].client_id, s->client_id) && view_eq(slow.top[i].topic, s->topic)))
        i++;
    if (i < slow.count)
        forget(i);    /* the newest time counts */
    for (i = 0; i < slow.count && slow.top[i].timespan_ms >= s->timespan_ms; i++)
        continue;
    if (i >= max)
        return;
    while (slow.count >= max)
        forget(slow.count - 1);
    memmove(&slow.top[i + 1], &slow.top[i], (slow.count - i) * sizeof(slow.top[0]));
    slow.top[i] = *s;
    slow.top[i].client_id.p = mem_strndup(s->client_id);
    slow.top[i].topic.p = mem_strndup(s->topic);
    slow.count++;
}

/* ---- measuring ---- */

static void judge(const struct session *s, struct message *m, uint64_t from_ms)
{
    const struct worker         *w = s->worker;
    const struct conf_slow_subs *conf = &w->conf->slow_subs;
    uint64_t                     took_ms = w->now_ms - min_u64(w->now_ms, from_ms);
    uint64_t                     now_unix_ms;
    struct slow_sub              one = { .client_id = session_client_id(s), .topic = message_topic(m) };

    if (LIKELY(took_ms < conf->threshold) || m->flags & MESSAGE_SYS || !s->connection)
        return;
    now_unix_ms = clock_unix_ms();
    if (now_unix_ms - (w->now_ms - min_u64(w->now_ms, m->received_ms)) <
        client_info_connected_ms(s->connection->client))
        return;
    one.timespan_ms = took_ms;
    one.updated_unix_ms = now_unix_ms;
    (void)pthread_mutex_lock(&slow.lock);
    record(&one, conf->top_k_num);
    (void)pthread_mutex_unlock(&slow.lock);
}

static void on_delivered(struct session *s, struct message *m, uint8_t qos)
{
    enum kind k = atomic_load_explicit(&kind, memory_order_relaxed);

    if (s->worker->conf->slow_subs.enable && (k == INTERNAL || (k == WHOLE && qos == 0)))
        judge(s, m, m->received_ms);
}

static void on_acked(struct session *s, const struct inflight_slot *slot)
{
    enum kind k = atomic_load_explicit(&kind, memory_order_relaxed);

    if (s->worker->conf->slow_subs.enable && k != INTERNAL)
        judge(s, slot->message, k == WHOLE ? slot->message->received_ms : inflight_sent_ms(slot, s->worker->now_ms));
}

/* ---- looking ---- */

void slow_subs_each(void (*fn)(const struct slow_sub *s, void *arg), void *arg)
{
    (void)pthread_mutex_lock(&slow.lock);
    for (size_t i = 0; i < slow.count; i++)
        fn(&slow.top[i], arg);
    (void)pthread_mutex_unlock(&slow.lock);
}

void slow_subs_clear(void)
{
    (void)pthread_mutex_lock(&slow.lock);
    while (slow.count > 0)
        forget(slow.count - 1);
    (void)pthread_mutex_unlock(&slow.lock);
}

/* ---- life ---- */

static void on_node_tick(struct broker *b)
{
    struct conf *conf = broker_conf(b);
    uint64_t     now_ms = clock_unix_ms();

    (void)pthread_mutex_lock(&slow.lock);
    for (size_t i = slow.count; i-- > 0;) {
        if (now_ms - min_u64(now_ms, slow.top[i].updated_unix_ms) > conf->slow_subs.expire_interval)
            forget(i);
    }
    (void)pthread_mutex_unlock(&slow.lock);
    conf_unref(conf);
}

static void configure(const struct conf_slow_subs *conf, bool was_on)
{
    const char *type = conf->stats_type;

    atomic_store(&kind, strcmp(type, "internal") == 0 ? INTERNAL : strcmp(type, "response") == 0 ? RESPONSE : WHOLE);
    if (conf->enable == was_on)
        return;
    hook_watch_message_delivered(conf->enable);
    hook_watch_message_acked(conf->enable);
    if (!conf->enable)
        slow_subs_clear();
}

static void on_conf_changed(struct broker *b, const struct conf *before, const struct conf *after)
{
    (void)b;
    configure(&after->slow_subs, before->slow_subs.enable);
}

void slow_subs_start(struct broker *b)
{
    hook_add_message_delivered(on_delivered);
    hook_add_message_acked(on_acked);
    hook_add_node_tick(on_node_tick);
    hook_add_conf_changed(on_conf_changed);
    configure(&b->conf->slow_subs, false);
}

void slow_subs_stop(struct broker *b)
{
    (void)b;
    slow_subs_clear();
}
