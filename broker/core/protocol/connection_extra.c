/* connection_extra.c - topic aliases in both directions. */
#include "broker/core/protocol/connection_extra.h"

#include <stdlib.h>

#include "broker/core/durable/feed/log_upload.h"
#include "broker/core/protocol/connection.h"
#include "broker/core/protocol/handle.h"
#include "broker/core/protocol/held_packet.h"
#include "broker/core/protocol/login_guard.h"
#include "broker/core/protocol/subscribe_job.h"
#include "broker/core/protocol/waiting_publish.h"
#include "broker/core/session/session.h"
#include "broker/core/transport/address_limit.h"
#include "broker/core/worker.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/text/unicode.h"

struct connection_extra *connection_extra(struct connection *c)
{
    if (!c->extra) {
        c->extra = mem_zalloc(sizeof(*c->extra));
        c->extra->problem_info = true;
    }
    return c->extra;
}

struct disk_waits *connection_waits(struct connection *c)
{
    struct connection_extra *x = connection_extra(c);

    if (!x->waits)
        x->waits = mem_zalloc(sizeof(*x->waits));
    return x->waits;
}

void connection_waits_trim(struct connection *c)
{
    struct connection_extra *x = c->extra;

    if (!x || !x->waits || x->waits->acks.head || x->waits->subscribing || x->waits->uploading || x->waits->publishes)
        return;
    free(x->waits);
    x->waits = NULL;
}

void connection_extra_free(struct connection_extra *x)
{
    if (!x)
        return;
    if (x->waits) {
        waiting_publishes_free(x->waits->publishes);
        ack_queue_abandon(&x->waits->acks);
        subscribe_job_abandon(x->waits->subscribing);
        log_upload_publisher_left(x->waits->uploading);
        free(x->waits);
    }
    free(x->opening);
    free(x->fatal_publish);
    held_packet_free(x->held);
    late_refusal_free(x->refusal);
    address_limit_leave(x->place);
    for (uint32_t i = 0; i < x->alias_in_size; i++)
        free((char *)(uintptr_t)x->alias_in[i].topic.p);
    for (uint32_t i = 0; i < x->alias_out_count; i++)
        free((char *)(uintptr_t)x->alias_out[i].topic.p);
    if (x->limits && x->limits->resume)
        event_free(x->limits->resume);
    free(x->limits);
    free(x->alias_in);
    free(x->alias_out);
    free(x->alias_out_index);
    free(x);
}

void connection_extra_trim(struct connection *c)
{
    struct connection_extra *x = c->extra;

    if (!x || c->version == MQTT_5_0 || x->opening || x->transport_data || x->limits || x->connect || x->login ||
        x->revocation || x->exchange || x->waits || x->held || x->refusal || x->place || x->fatal_publish)
        return;
    connection_extra_free(x);
    c->extra = NULL;
}

void connection_note_fatal_publish(struct connection *c, struct view topic, const char *reason)
{
    constexpr size_t         topic_max_bytes = 256;
    struct connection_extra *x = connection_extra(c);

    if (x->fatal_publish)
        return;
    topic = unicode_cut(topic, topic_max_bytes);
    x->fatal_publish = mem_zalloc(sizeof(*x->fatal_publish) + topic.len + 1);
    x->fatal_publish->reason = reason;
    if (topic.len > 0)
        memcpy(x->fatal_publish->topic, topic.p, topic.len);
    unicode_repair(x->fatal_publish->topic);
}

/* The client's PINGREQ lies unread during a pause, so a long one is divided, and each part ends with a PINGRESP. */
static void wait_in_parts(struct connection *c, uint64_t ms)
{
    uint64_t part_ms = (uint64_t)c->keep_alive_s * 1000 / 2;

    if (part_ms > 0 && ms > part_ms) {
        c->extra->limits->pause_left_ms = ms - part_ms;
        ms = part_ms;
    }
    connection_resume_later(c, ms);
}

static void on_resume(evutil_socket_t fd, short events, void *arg)
{
    struct connection *c = arg;

    (void)fd;
    (void)events;
    worker_awake(c->worker);
    if (c->flags & CONN_GONE)
        return;
    bool     was_paused = (c->flags & CONN_PAUSED) != 0;
    uint64_t left_ms = c->extra->limits->pause_left_ms;

    c->extra->limits->pause_left_ms = 0;
    if (was_paused)
        c->last_rx_s = c->worker->now_s;
    if (was_paused && left_ms > 0 && c->state == CONN_CONNECTED) {
        wait_in_parts(c, left_ms);
        connection_send_pingresp(c);
        return;
    }
    connection_resume(c);
    if (was_paused && c->extra->waits && c->extra->waits->publishes)
        waiting_publishes_retry(c->worker);
    if (c->state == CONN_CONNECTED && !(c->flags & CONN_GONE))
        session_pump(c->session);
}

void connection_resume_later(struct connection *c, uint64_t ms)
{
    struct client_limits *l = c->extra->limits;
    struct timeval        wait = { (time_t)(ms / 1000), (suseconds_t)(ms % 1000 * 1000) };

    if (!l->resume)
        l->resume = evtimer_new(c->worker->base, on_resume, c);
    if (l->resume && !evtimer_pending(l->resume, NULL))
        (void)evtimer_add(l->resume, &wait);
}

void connection_pause_for(struct connection *c, uint64_t ms)
{
    struct connection_extra *x = connection_extra(c);

    if (!x->limits)
        x->limits = mem_zalloc(sizeof(*x->limits));
    if (x->limits->resume && !(c->flags & CONN_PAUSED)) /* a wait for the delivery rate, which on_resume() renews */
        (void)evtimer_del(x->limits->resume);
    connection_pause(c);
    wait_in_parts(c, ms);
}

static void index_grow(struct connection_extra *x)
{
    uint32_t slots = x->alias_out_slots ? x->alias_out_slots * 2 : 16;

    free(x->alias_out_index);
    x->alias_out_index = mem_zalloc(slots * sizeof(uint16_t));
    x->alias_out_slots = slots;
    x->alias_out = mem_realloc(x->alias_out, slots * sizeof(*x->alias_out));
    for (uint32_t i = 0; i < x->alias_out_count; i++) {
        uint32_t k = (uint32_t)x->alias_out[i].hash & (slots - 1);

        while (x->alias_out_index[k])
            k = (k + 1) & (slots - 1);
        x->alias_out_index[k] = (uint16_t)(i + 1);
    }
}

uint16_t connection_alias_out(struct connection *c, struct view topic, uint64_t hash, bool *known)
{
    struct connection_extra *x = c->extra;
    uint32_t                 k;

    *known = false;
    if ((uint32_t)x->alias_out_count * 2 >= x->alias_out_slots && x->alias_out_count < x->alias_out_max)
        index_grow(x);
    k = (uint32_t)hash & (x->alias_out_slots - 1);
    for (; x->alias_out_index[k]; k = (k + 1) & (x->alias_out_slots - 1)) {
        uint16_t            alias = x->alias_out_index[k];
        struct topic_alias *a = &x->alias_out[alias - 1];

        if (a->hash == hash && view_eq(a->topic, topic)) {
            *known = true;
            return alias;
        }
    }
    if (x->alias_out_count >= x->alias_out_max)
        return 0;
    x->alias_out[x->alias_out_count] = (struct topic_alias){ { mem_strndup(topic), topic.len }, hash };
    x->alias_out_count++;
    x->alias_out_index[k] = x->alias_out_count;
    return x->alias_out_count;
}

bool connection_alias_in(struct connection *c, uint16_t alias, struct view *topic)
{
    struct connection_extra *x = connection_extra(c);

    if (alias > c->zone->mqtt.max_topic_alias)
        return false;
    if (topic->len == 0) {
        if (alias >= x->alias_in_size || !x->alias_in[alias].topic.p)
            return false;
        *topic = x->alias_in[alias].topic;
        return true;
    }
    if (alias >= x->alias_in_size) {
        uint32_t size =
            max_u32(min_u32(max_u32(x->alias_in_size * 2, 8), c->zone->mqtt.max_topic_alias + 1u), alias + 1u);

        x->alias_in = mem_realloc(x->alias_in, size * sizeof(*x->alias_in));
        memset(x->alias_in + x->alias_in_size, 0, (size - x->alias_in_size) * sizeof(*x->alias_in));
        x->alias_in_size = size;
    }
    free((char *)(uintptr_t)x->alias_in[alias].topic.p);
    x->alias_in[alias].topic = (struct view){ mem_strndup(*topic), topic->len };
    return true;
}
