/*
 * mqtt_receive.c - messages of another broker to the rules.
 *
 * They are acknowledged when the rules have them on disk: some are gathered, then settled together.
 */
#include <stdio.h>
#include <stdlib.h>

#include "bridge/connectors/mqtt_pool.h"
#include "bridge/rules/rule_event.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/mem.h"

enum { GATHERED_MAX = 500, GATHERED_BYTES = 16 * 1024 * 1024, PACKET_IDS = 65536 };

CONF_SECTION_SCHEMA(mqtt_source, MQTT_SOURCE)

enum status mqtt_pool_subscribe(const struct pool *p, struct lane *x)
{
    const struct mqtt_source   *s = p->place->parameters;
    struct subscription_request wanted = { .filter = view_of(s->topic),
                                           .qos = (uint8_t)s->qos,
                                           .no_local = s->no_local,
                                           .retain_as_published = s->retain_as_published };
    struct buffer               out;
    enum status                 st;

    x->received = mem_zalloc(PACKET_IDS / 8);
    x->asked = true;
    buffer_init(&out);
    encode_subscribe(&out, x->link->version, 1, &wanted, 1, VIEW(""));
    st = mqtt_link_write(x->link, &out);
    buffer_fini(&out);
    return st;
}

enum status mqtt_pool_subscribed(struct lane *x, struct view body)
{
    struct suback answer;

    x->asked = false;
    if (decode_suback(body, x->link->version, &answer) != RC_SUCCESS || answer.codes.len != 1)
        return ST_CORRUPT;
    return (uint8_t)answer.codes.p[0] >= 0x80 ? ST_DENIED : ST_OK;
}

bool mqtt_pool_is_ready(const void *link)
{
    const struct pool *p = link;

    for (size_t i = 0; i < p->count; i++)
        if (p->lanes[i].asked)
            return false;
    return true;
}

static void take_message(struct pool *p, struct inflow *to, const struct publish *m)
{
    char         error[8];
    struct eval  e;
    struct value props = { .type = VALUE_MAP };

    eval_begin(&e, error, sizeof(error));    /* takes memory when there are some */
    if (m->props.raw.len > 0 && !rule_event_properties(&e, m->props.raw, &props))
        props.count = 0;

    const struct member columns[] = {
        { VIEW("topic"), value_string(m->topic) },
        { VIEW("payload"), value_string(m->payload) },
        { VIEW("qos"), value_int(m->qos) },
        { VIEW("dup"), value_bool(m->dup) },
        { VIEW("retain"), value_bool(m->retain) },
        { VIEW("server"), value_string(view_of(p->server->server)) },
        { VIEW("pub_props"), props },
        { VIEW("message_received_at"), value_int((int64_t)clock_unix_ms()) },
    };

    inflow_take(to, columns, ARRAY_LEN(columns));
    eval_end(&e);
    p->gathered++;
    p->gathered_bytes += m->payload.len;
}

static bool on_publish(struct pool *p, struct lane *x, struct inflow *to, const struct frame *f, struct view body)
{
    uint8_t        version = x->link->version;
    struct publish m;
    uint8_t        bit;

    if (decode_publish_from_server(body, f->flags, version, false, &m) != RC_SUCCESS)
        return false;
    if (m.qos < 2) {
        take_message(p, to, &m);
        if (m.qos == 1)
            encode_ack(&x->acks, PACKET_PUBACK, version, m.packet_id, 0, VIEW(""));
        return true;
    }
    bit = (uint8_t)(1u << (m.packet_id & 7));
    if (!(x->received[m.packet_id / 8] & bit))
        take_message(p, to, &m);
    x->received[m.packet_id / 8] |= bit;
    encode_ack(&x->acks, PACKET_PUBREC, version, m.packet_id, 0, VIEW(""));
    return true;
}

static bool on_release(struct lane *x, struct view body)
{
    struct ack a;

    if (decode_ack(PACKET_PUBREL, body, x->link->version, false, &a) != RC_SUCCESS)
        return false;
    x->received[a.packet_id / 8] &= (uint8_t) ~(1u << (a.packet_id & 7));
    encode_ack(&x->acks, PACKET_PUBCOMP, x->link->version, a.packet_id, 0, VIEW(""));
    return true;
}

static enum status handle(struct pool *p, struct lane *x, struct inflow *to, const struct frame *f, struct view body)
{
    switch (f->type) {
    case PACKET_PUBLISH: return on_publish(p, x, to, f, body) ? ST_OK : ST_CORRUPT;
    case PACKET_SUBACK: return mqtt_pool_subscribed(x, body);
    case PACKET_PUBREL: return on_release(x, body) ? ST_OK : ST_CORRUPT;
    case PACKET_DISCONNECT: return ST_CLOSED;
    default: return ST_OK;
    }
}

static bool has_enough(const struct pool *p)
{
    return p->gathered >= GATHERED_MAX || p->gathered_bytes >= GATHERED_BYTES;
}

/* What is there, of all connections. */
static enum status gather(struct pool *p, struct inflow *to, uint64_t until_ms, bool *any)
{
    for (size_t i = 0; i < p->count; i++) {
        struct lane *x = &p->lanes[i];
        struct frame f;
        struct view  body;
        enum status  st = ST_OK;

        while (st == ST_OK && !has_enough(p) && clock_monotonic_ms() < until_ms) {
            st = mqtt_link_read(x->link, 0, &f, &body);
            if (st == ST_OK) {
                st = handle(p, x, to, &f, body);
                *any = true;
            }
        }
        if (st != ST_OK && st != ST_AGAIN)
            return st;
    }
    return ST_OK;
}

/* Ours, and then theirs no longer. */
static enum status settle(struct pool *p, struct inflow *to)
{
    enum status st = ST_OK;

    p->gathered = 0;
    p->gathered_bytes = 0;
    if (!inflow_settle(to))
        return ST_IO;
    for (size_t i = 0; i < p->count && st == ST_OK; i++)
        if (buffer_len(&p->lanes[i].acks))
            st = mqtt_link_write(p->lanes[i].link, &p->lanes[i].acks);
    return st;
}

bool mqtt_pool_receive(void *link, struct inflow *to, char *error, size_t error_size)
{
    struct pool *p = link;
    uint64_t     until_ms = clock_monotonic_ms() + 1000;
    enum status  st = ST_OK;
    bool         was_ready = mqtt_pool_is_ready(p);
    bool         any = false;

    for (size_t i = 0; i < p->count && st == ST_OK; i++)
        st = mqtt_link_keep_alive(p->lanes[i].link);
    while (st == ST_OK && !has_enough(p) && clock_monotonic_ms() < until_ms) {
        st = gather(p, to, until_ms, &any);
        if (!was_ready && mqtt_pool_is_ready(p))
            break;    /* somebody may be waiting for that */
        if (st == ST_OK && !mqtt_pool_wait(p, any ? clock_monotonic_ms() + 1 : until_ms))
            break;    /* what is there already comes along, no more */
    }
    if (st == ST_OK)
        st = settle(p, to);
    if (st != ST_OK)
        (void)snprintf(error, error_size, "%s", mqtt_link_words(st));
    return st == ST_OK;
}
