/* will.c - what a client wants said when it is gone. */
#include "broker/core/session/will.h"

#include <stdlib.h>

#include "auth/auth.h"
#include "auth/client_info.h"
#include "broker/core/durable/session/durable_will.h"
#include "broker/core/peers/nodes.h"
#include "broker/core/protocol/connection.h"
#include "broker/core/routing/publish.h"
#include "broker/core/session/session.h"
#include "broker/core/worker.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/mqtt/packet.h"

static struct will *will_make(struct session *s, struct view topic, struct view payload, struct view props)
{
    struct will *w = mem_zalloc(sizeof(*w) + topic.len + payload.len + props.len);
    char        *at = w->data;

    timer_init(&w->timer, TIMER_WILL);
    w->session = s;
    w->topic = (struct view){ memcpy(at, topic.p, topic.len), topic.len };
    at += topic.len;
    if (payload.len)
        memcpy(at, payload.p, payload.len);
    w->payload = (struct view){ at, payload.len };
    at += payload.len;
    if (props.len)
        memcpy(at, props.p, props.len);
    w->props = (struct view){ at, props.len };
    return w;
}

struct will *will_new(struct session *s, const struct connect_will *from)
{
    struct buffer props;
    struct will  *w;

    buffer_init(&props);
    props_forwardable(from->props.raw, &props);
    w = will_make(s, from->topic, from->payload, buffer_view(&props));
    w->qos = from->qos;
    w->retain = from->retain;
    w->delay_s = props_has(&from->props, PROP_WILL_DELAY) ? from->props.will_delay_s : 0;
    w->expires = props_has(&from->props, PROP_MESSAGE_EXPIRY);
    w->expiry_s = w->expires ? from->props.message_expiry_s : 0;
    buffer_fini(&props);
    return w;
}

struct will *will_new_placeholder(struct session *s)
{
    return will_make(s, VIEW(""), VIEW_NONE, VIEW_NONE);
}

void will_free(struct will *w)
{
    if (!w)
        return;
    timer_stop(&w->session->worker->wheel, &w->timer);
    client_info_free(w->client);
    free(w->sender);
    free(w);
}

/* ---- publishing ---- */

void will_send_on(struct worker *w)
{
    if (atomic_load_explicit(&w->ending, memory_order_relaxed))
        return;
    worker_post_batches(w);
    nodes_turn_end(w);
}

static void publish_will(struct session *s, bool has_waited)
{
    struct will           *w = s->will;
    struct worker         *worker = s->worker;
    struct will_receipt   *receipt;
    struct publish_request r;

    if (!w || w->topic.len == 0) {
        will_delete(s);
        return;
    }
    receipt = will_receipt_of(s);
    s->will = NULL;
    r = (struct publish_request){
        .client = w->client,
        .will = receipt,
        .mountpoint = session_mountpoint(s),
        .parts = { .topic = w->topic,
                   .payload = w->payload,
                   .props = w->props,
                   .sender = { w->sender, w->sender_len },
                   .qos = w->qos,
                   .flags =
                       (uint8_t)(MESSAGE_WILL | (w->retain ? MESSAGE_RETAIN : 0) | (w->expires ? MESSAGE_EXPIRES : 0)),
                   .expiry_s = w->expiry_s,
                   .publisher = session_publisher(s),
                   .now_ms = worker->now_ms },
    };
    will_review_and_publish(worker, w->client, &r, has_waited);
    will_send_on(worker);
    will_free(w);
}

void will_publish(struct session *s)
{
    publish_will(s, true);
}

void will_delete(struct session *s)
{
    struct will *w = s->will;

    if (w && w->alone)
        will_receipt_done(will_receipt_of(s));    /* as if it were done: its row goes */
    will_free(w);
    s->will = NULL;
}

/* ---- when ---- */

void will_keep_client(struct session *s, struct connection *c)
{
    if (!s->will || s->will->client)
        return;
    s->will->client = client_info_copy(c->client);
    will_keep_sender(s->will, c);
}

void will_start(struct session *s, uint32_t session_expiry_s)
{
    if (!s->will)
        return;
    if (s->will->delay_s == 0 || session_expiry_s == 0) {
        publish_will(s, s->will->is_imported);
        return;
    }
    /* The session's end comes first if it is nearer [MQTT-3.1.3-9]; session_end() publishes then. One that is in a row
     * is published when that is due (broker/core/durable/session/durable_away.c). */
    if (s->will->delay_s < session_expiry_s && !s->will->sid)
        timer_start(&s->worker->wheel, &s->will->timer, s->worker->now_s + s->will->delay_s + 1);    /* never early */
}

void will_on_timer(struct timer *t, void *worker)
{
    struct will *w = CONTAINER_OF(t, struct will, timer);

    (void)worker;
    will_publish(w->session);
}
