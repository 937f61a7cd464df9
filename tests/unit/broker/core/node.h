#pragma once
/*
 * node.h - a broker whose workers have no threads, for modules that want one
 * around them. The test is every worker's thread in turn: node_on() says whose;
 * node_turn() opens its mailbox as the loop would.
 *
 * Clients are connections without a socket: what they would be sent lies in
 * their output.
 */
#include <stdlib.h>

#include "broker/core/broker.h"
#include "broker/core/protocol/connection.h"
#include "broker/core/protocol/output.h"
#include "broker/core/routing/topic_index.h"
#include "broker/core/session/registry.h"
#include "broker/core/session/session.h"
#include "broker/core/worker.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/qsbr.h"

static struct broker *node;

static inline void node_on(unsigned worker)
{
    this_worker = node->workers[worker];
}

/* `settings` ends with NULL. */
static inline void node_start(const char *const *settings)
{
    struct conf_source source = { .overrides = settings };
    struct conf_report report;
    struct conf       *conf = NULL;

    while (settings[source.override_count])
        source.override_count++;
    conf_report_init(&report);
    assert_int_equal(conf_load(&source, &conf, &report), ST_OK);
    conf_report_fini(&report);
    hash_seed_init();
    qsbr_register();
    node = broker_new(conf, &(struct conf_source){ .file = NULL });
    node->workers = mem_zalloc(node->worker_count * sizeof(struct worker *));
    for (unsigned i = 0; i < node->worker_count; i++) {
        node->workers[i] = worker_new(node, i);
        assert_non_null(node->workers[i]);
    }
    node_on(0);
}

static inline void node_turn(void)
{
    (void)mailbox_drain(&this_worker->mailbox, this_worker);
    worker_post_batches(this_worker);
    qsbr_quiescent();
}

static inline void node_stop(void)
{
    for (unsigned i = 0; i < node->worker_count; i++) {
        node_on(i);
        worker_end_sessions(this_worker);
        node_turn();
    }
    qsbr_unregister();
    for (unsigned i = 0; i < node->worker_count; i++)
        worker_sweep(node->workers[i]);
    broker_free(node);
    node = NULL;
}

static inline int node_teardown(void **state)
{
    (void)state;
    node_stop();
    return 0;
}

/* The time on this worker, from now on. */
static inline void node_set_time(uint64_t now_ms)
{
    this_worker->now_ms = now_ms;
    this_worker->now_s = (uint32_t)(now_ms / 1000);
    wheel_advance(&this_worker->wheel, this_worker->now_s, this_worker);
}

/* A session on this worker, as CONNECT makes it, with nobody attached. */
static inline struct session *node_session(struct view client_id)
{
    struct worker  *w = this_worker;
    struct claim   *c = mem_zalloc(sizeof(*c));
    struct session *s;

    c->worker = w;
    this_worker = NULL;    /* so that the claim waits in the mailbox and we serve it */
    registry_claim(node->registry, client_id, c);
    this_worker = w;
    assert_ptr_equal(atomic_exchange(&w->mailbox.top, NULL), &c->letter);
    s = session_new(w, c->entry, w->conf, &w->conf->zones[0]);
    s->expiry_s = SESSION_NEVER_EXPIRES;
    registry_settle(node->registry, c, s);
    return s;
}

/* ---- clients without a socket ---- */

static inline struct connection *node_connect(struct session *s, uint8_t version)
{
    struct connection *c = mem_zalloc(sizeof(*c));

    c->worker = s->worker;
    c->conf = conf_ref(s->conf);
    c->zone = s->zone;
    c->state = CONN_CONNECTED;
    c->version = version;
    c->peer_max_packet = PACKET_REMAINING_MAX;
    node_init(&c->turn);
    timer_init(&c->timer, TIMER_CONNECTION);
    session_attach(s, c);
    session_resume_delivery(s);
    return c;
}

static inline void node_forget(struct connection *c)
{
    list_remove(&c->turn);
    timer_stop(&c->worker->wheel, &c->timer);
    output_free(c->out);
    conf_unref(c->conf);
    free(c);
}

/* The client goes; what it was sent is gone too. */
static inline void node_disconnect(struct connection *c, uint32_t expiry_s)
{
    struct session *s = c->session;

    c->session = NULL;
    session_detach(s, expiry_s);
    node_forget(c);
}

static inline uint32_t node_sent_count(const struct connection *c)
{
    return c->out ? c->out->count : 0;
}

/* What the client is sent, from the i-th on. */
static inline const struct output_entry *node_sent(const struct connection *c, uint32_t i)
{
    assert_true(i < node_sent_count(c));
    return &c->out->ring[(c->out->head + i) & (c->out->capacity - 1)];
}

/* ---- messages ---- */

static inline struct message *node_message(const char *topic, const char *payload, uint8_t qos)
{
    return message_new(&(struct message_parts){
        .topic = view_of(topic), .payload = view_of(payload), .qos = qos, .now_ms = this_worker->now_ms });
}

static inline void node_deliver(struct session *s, const char *topic, const char *payload, uint8_t qos)
{
    session_deliver(s, (struct delivery){ .message = node_message(topic, payload, qos), .qos = qos });
}

static inline enum subscribe_outcome node_subscribe(struct session *s, const char *filter, uint8_t qos)
{
    struct topic_filter f;

    assert_true(topic_filter_parse(view_of(filter), &f));
    return session_subscribe(s, &f, &(struct sub_options){ .qos = qos, .exclusive = f.kind == FILTER_EXCLUSIVE });
}

static inline enum status node_unsubscribe(struct session *s, const char *filter)
{
    struct topic_filter f;

    assert_true(topic_filter_parse(view_of(filter), &f));
    return session_unsubscribe(s, &f);
}
