/*
 * connector_mqtt.c - another broker: records are published there, or its messages come here.
 *
 * Sending is here, receiving in mqtt_receive.c.
 *
 *   records ── by key ──► lane 0 ── connection ──► the other broker
 *                    └──► lane 1 ── connection ──►        all of a batch are answered before the next one goes
 *
 * What is received is acknowledged when the rules have it on disk; so a source with
 * clean_start = false misses nothing. A connection that is lost ends all of its action's.
 */
#include <stdio.h>
#include <stdlib.h>

#include "bridge/connectors/mqtt_pool.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/mqtt/topic.h"

enum { LANES_MAX = STREAMS_MAX };

#define ACTION(F)                                                                              \
    F(STRING, topic, "${topic}",           NULL, "Topic on the remote server.")                \
    F(STRING, qos, "1",                    NULL, "0, 1, 2, or a placeholder.")                 \
    F(STRING, retain, "false",             NULL, "true, false, or a placeholder.")             \
    F(STRING, payload, "${.}",             NULL, "Payload template; ${.} is the whole result as JSON.")
CONF_SECTION(mqtt_action, ACTION)

/* ---- connections ---- */

static void close_pool(void *link)
{
    struct pool *p = link;

    for (size_t i = 0; i < p->count; i++) {
        mqtt_link_close(p->lanes[i].link);
        buffer_fini(&p->lanes[i].acks);
        free(p->lanes[i].received);
    }
    free(p->lanes);
    template_free(p->topic);
    template_free(p->qos);
    template_free(p->retain);
    template_free(p->payload);
    tls_files_fini(&p->tls);
    free(p);
}

static bool open_lane(const struct pool *p, size_t i, char *error, size_t error_size)
{
    struct lane *x = &p->lanes[i];
    enum status  st;
    char        *id;

    if (x->link)
        return true;
    id = mqtt_name(&p->names, i);
    x->link = mqtt_link_open(p->server, &p->tls, id, p->server->clean_start || !p->place->is_source,
                             p->place->timeout_ms, error, error_size);
    free(id);
    if (!x->link || !p->place->is_source)
        return x->link != NULL;
    st = mqtt_pool_subscribe(p, x);
    if (st != ST_OK)
        (void)snprintf(error, error_size, "SUBSCRIBE: %s", mqtt_link_words(st));
    return st == ST_OK;
}

static bool read_settings(struct pool *p, char *error, size_t error_size)
{
    const struct mqtt_action *a = p->place->parameters;
    const struct mqtt_source *s = p->place->parameters;

    if (!mqtt_names_read(&p->names, p->place, error, error_size))
        return false;
    if (a && p->place->is_source && (!topic_filter_valid(view_of(s->topic)) || s->qos > 2)) {
        (void)snprintf(error, error_size, "topic should be a filter, qos 0 to 2");
        return false;
    }
    if (!a || p->place->is_source)
        return true;
    p->topic = template_new(view_of(a->topic));
    p->qos = template_new(view_of(a->qos));
    p->retain = template_new(view_of(a->retain));
    p->payload = template_new(view_of(*a->payload ? a->payload : "${.}"));
    return true;
}

/* For a connector by itself where all client identifiers are taken. */
static bool is_there(const struct pool *p, char *error, size_t error_size)
{
    struct stream *s = mqtt_link_reach(p->server, &p->tls, error, error_size);

    if (s)
        stream_close(s);
    return s != NULL;
}

/* To a source that is not shared each connection would bring everything. */
static size_t lanes_wanted(const struct pool *p)
{
    const struct mqtt_source *s = p->place->parameters;
    bool                      one = p->place->is_source && !view_starts_with(view_of(s->topic), VIEW("$share/"));

    return min_size(p->names.count, one ? 1 : LANES_MAX);
}

/* A source has all its connections from the start. */
static bool open_lanes(struct pool *p, char *error, size_t error_size)
{
    p->count = lanes_wanted(p);
    if (p->count == 0)
        return is_there(p, error, error_size);
    p->lanes = mem_zalloc(p->count * sizeof(*p->lanes));
    for (size_t i = 0; i < p->count; i++)
        buffer_init(&p->lanes[i].acks);
    for (size_t i = 0; i < (p->place->is_source ? p->count : 1); i++)
        if (!open_lane(p, i, error, error_size))
            return false;
    return true;
}

static enum status open_pool(const struct connector_place *at, void **out, char *error, size_t error_size)
{
    struct pool *p = mem_zalloc(sizeof(*p));
    enum status  st = ST_INVALID;

    p->place = at;
    p->server = at->server;
    tls_files_init(&p->tls, &p->server->ssl, (struct conf *)(uintptr_t)at->conf);
    if (read_settings(p, error, error_size))
        st = open_lanes(p, error, error_size) ? ST_OK : ST_IO;
    if (st == ST_OK)
        *out = p;
    else
        close_pool(p);
    return st;
}

static bool answers(struct lane *x, char *error, size_t error_size)
{
    struct buffer ping;
    struct view   body;
    bool          ok;

    buffer_init(&ping);
    encode_pingreq(&ping);
    ok = mqtt_link_write(x->link, &ping) == ST_OK;
    buffer_fini(&ping);
    if (ok && x->asked) {    /* of a probe: nothing was received yet, and nothing will be */
        ok = mqtt_link_await(x->link, PACKET_SUBACK, &body, error, error_size);
        if (ok && mqtt_pool_subscribed(x, body) != ST_OK) {
            (void)snprintf(error, error_size, "%s", mqtt_link_words(ST_DENIED));
            return false;
        }
    }
    return ok && mqtt_link_await(x->link, PACKET_PINGRESP, &body, error, error_size);
}

static bool check(void *link, char *error, size_t error_size)
{
    const struct pool *p = link;

    if (p->count == 0)
        return is_there(p, error, error_size);
    for (size_t i = 0; i < p->count; i++)
        if (p->lanes[i].link && !answers(&p->lanes[i], error, error_size))
            return false;
    return true;
}

bool mqtt_pool_wait(const struct pool *p, uint64_t until_ms)
{
    struct stream *streams[LANES_MAX];
    size_t         count = 0;

    for (size_t i = 0; i < p->count; i++)
        if (p->lanes[i].link && (p->place->is_source || p->lanes[i].under_way > 0))
            streams[count++] = p->lanes[i].link->stream;
    return streams_wait(streams, count, until_ms);
}

/* ---- sending ---- */

/* Of one record. */
struct flight {
    struct delivery_item *item;
    struct lane          *lane;
    uint16_t              packet_id;    /* 0: not under way */
    bool                  tried;
    bool                  written_is_done;
};

/* True: an answer will come. */
static bool make_publish(struct pool *p, struct batch *d, struct flight *f, struct buffer *out)
{
    struct mqtt_link *l = f->lane->link;
    struct publish    m = { .retain = false };
    struct buffer     topic, qos, retain, payload;
    bool              ok;

    buffer_init(&topic);
    buffer_init(&qos);
    buffer_init(&retain);
    buffer_init(&payload);
    delivery_text(d, f->item, p->topic, &topic);
    delivery_text(d, f->item, p->qos, &qos);
    delivery_text(d, f->item, p->retain, &retain);
    delivery_text(d, f->item, p->payload, &payload);
    m.topic = buffer_view(&topic);
    m.payload = buffer_view(&payload);
    m.retain = view_eq(buffer_view(&retain), VIEW("true"));
    m.qos = view_eq(buffer_view(&qos), VIEW("2")) ? 2 : view_eq(buffer_view(&qos), VIEW("0")) ? 0 : 1;
    ok = m.topic.len > 0 && m.topic.len <= UINT16_MAX && topic_name_valid(m.topic) &&
         m.payload.len + m.topic.len + 16 < PACKET_REMAINING_MAX;
    if (ok) {
        if (m.qos > 0) {
            m.packet_id = l->next_id;
            l->next_id = l->next_id == UINT16_MAX ? 1 : (uint16_t)(l->next_id + 1);
        }
        f->packet_id = m.packet_id;
        f->written_is_done = m.qos == 0;
        encode_publish(out, l->version, &m, VIEW(""));
    } else {
        delivery_judge(d, f->item, DELIVERY_REFUSED, "\"%.*s\" is no topic to publish to",
                       (int)min_size(m.topic.len, 80), m.topic.p);
    }
    buffer_fini(&topic);
    buffer_fini(&qos);
    buffer_fini(&retain);
    buffer_fini(&payload);
    return ok && m.qos > 0;
}

/* What the other broker thinks of one message. */
static enum delivery_outcome outcome_of(uint8_t reason)
{
    switch (reason) {
    case RC_TOPIC_NAME_INVALID:
    case RC_PAYLOAD_FORMAT_INVALID:
    case RC_PACKET_TOO_LARGE: return DELIVERY_REFUSED;
    case RC_QUOTA_EXCEEDED:
    case RC_NOT_AUTHORIZED: return DELIVERY_AGAIN;
    default: return reason < RC_UNSPECIFIED_ERROR ? DELIVERY_DONE : DELIVERY_DOUBTED;
    }
}

/* Whether a record is settled by it. */
static bool on_answer(struct lane *x, struct batch *d, struct flight *flights, uint8_t type, struct view body,
                      struct buffer *out)
{
    struct ack a;

    if (decode_ack(type, body, x->link->version, false, &a) != RC_SUCCESS)
        return false;
    if (type == PACKET_PUBREC && a.reason < RC_UNSPECIFIED_ERROR) {
        encode_ack(out, PACKET_PUBREL, x->link->version, a.packet_id, 0, VIEW(""));
        return false;
    }
    for (size_t i = 0; i < d->count; i++) {
        if (flights[i].lane != x || flights[i].packet_id == 0 || flights[i].packet_id != a.packet_id)
            continue;
        flights[i].packet_id = 0;
        if (outcome_of(a.reason) == DELIVERY_DONE)
            flights[i].item->outcome = DELIVERY_DONE;
        else
            delivery_judge(d, flights[i].item, outcome_of(a.reason), "%s", reason_name(a.reason));
        return true;
    }
    return false;
}

/* Each record to the connection of its key. */
static bool assign(struct pool *p, struct batch *d, struct flight *flights)
{
    for (size_t i = 0; i < p->count; i++)
        p->lanes[i].under_way = 0;
    for (size_t i = 0; i < d->count; i++) {
        size_t lane = hash_view(d->items[i].key) % p->count;

        if (!open_lane(p, lane, d->error, sizeof(d->error)))
            return false;
        flights[i] = (struct flight){ .item = &d->items[i], .lane = &p->lanes[lane] };
    }
    return true;
}

static bool is_settled(const struct flight *f)
{
    return f->item->outcome == DELIVERY_DONE || f->item->outcome == DELIVERY_REFUSED;
}

/* One of its key is to be there first. */
static bool has_to_wait(const struct flight *flights, size_t i)
{
    for (size_t k = 0; k < i; k++)
        if (!is_settled(&flights[k]) && view_eq(flights[k].item->key, flights[i].item->key))
            return true;
    return false;
}

/* As much as the window takes. */
static enum status feed(struct pool *p, struct lane *x, struct batch *d, struct flight *flights)
{
    struct buffer out;
    enum status   st = ST_OK;

    buffer_init(&out);
    for (size_t i = 0; i < d->count && x->under_way < x->link->window; i++) {
        if (flights[i].lane != x || flights[i].tried || (p->careful && has_to_wait(flights, i)))
            continue;
        flights[i].tried = true;
        x->under_way += make_publish(p, d, &flights[i], &out);
    }
    if (buffer_len(&out)) {
        st = mqtt_link_write(x->link, &out);
        x->until_ms = max_u64(x->until_ms, clock_monotonic_ms() + p->place->timeout_ms);
    }
    for (size_t i = 0; st == ST_OK && i < d->count; i++)
        if (flights[i].lane == x && flights[i].written_is_done)
            flights[i].item->outcome = DELIVERY_DONE;
    buffer_fini(&out);
    return st;
}

/* All that has been said. */
static enum status listen_to(const struct pool *p, struct lane *x, struct batch *d, struct flight *flights)
{
    struct frame  f;
    struct view   body;
    struct buffer out;
    enum status   st;

    buffer_init(&out);
    while ((st = mqtt_link_read(x->link, 0, &f, &body)) == ST_OK) {
        if (f.type == PACKET_DISCONNECT) {
            st = ST_CLOSED;
            break;
        }
        if (f.type >= PACKET_PUBACK && f.type <= PACKET_PUBCOMP && on_answer(x, d, flights, f.type, body, &out)) {
            x->under_way--;
            x->until_ms = clock_monotonic_ms() + p->place->timeout_ms;
        }
        if (clock_monotonic_ms() >= x->until_ms + BABBLE_MS)
            break;
    }
    if (st == ST_AGAIN && clock_monotonic_ms() < x->until_ms)
        st = ST_OK;
    if (st == ST_OK && buffer_len(&out))
        st = mqtt_link_write(x->link, &out);
    buffer_fini(&out);
    return st;
}

/* 0: nobody owes an answer. */
static uint64_t next_deadline(const struct pool *p)
{
    uint64_t until_ms = 0;

    for (size_t i = 0; i < p->count; i++)
        if (p->lanes[i].under_way > 0)
            until_ms = until_ms ? min_u64(until_ms, p->lanes[i].until_ms) : p->lanes[i].until_ms;
    return until_ms;
}

static enum status exchange(struct pool *p, struct batch *d, struct flight *flights)
{
    for (;;) {
        enum status st = ST_OK;
        uint64_t    until_ms;

        for (size_t i = 0; i < p->count && st == ST_OK; i++)
            if (p->lanes[i].link)
                st = feed(p, &p->lanes[i], d, flights);
        until_ms = next_deadline(p);
        if (st != ST_OK || until_ms == 0)
            return st;
        if (!mqtt_pool_wait(p, until_ms))
            return ST_AGAIN;
        for (size_t i = 0; i < p->count && st == ST_OK; i++)
            if (p->lanes[i].under_way > 0)
                st = listen_to(p, &p->lanes[i], d, flights);
        if (st != ST_OK)
            return st;
    }
}

static bool send_batch(void *link, struct batch *d)
{
    struct pool   *p = link;
    struct flight *flights = mem_zalloc(d->count * sizeof(*flights));
    bool           ok = assign(p, d, flights);
    enum status    st = ok ? exchange(p, d, flights) : ST_OK;

    for (size_t i = 0; i < p->count && st == ST_OK && ok; i++)
        if (p->lanes[i].link)
            st = mqtt_link_keep_alive(p->lanes[i].link);    /* one that no key has led to for long */
    if (st != ST_OK)
        (void)snprintf(d->error, sizeof(d->error), "%s", mqtt_link_words(st));
    p->careful = false;
    for (size_t i = 0; i < d->count && ok; i++)
        p->careful |= !is_settled(&flights[i]);
    free(flights);
    return ok && st == ST_OK;
}

const struct connector_type connector_mqtt = {
    .name = "mqtt",
    .title = "MQTT broker",
    .server = mqtt_server_schema,
    .action = mqtt_action_schema,
    .source = mqtt_source_schema,
    .inflight = 100,
    .open = open_pool,
    .close = close_pool,
    .is_ready = mqtt_pool_is_ready,
    .check = check,
    .send = send_batch,
    .receive = mqtt_pool_receive,
};
