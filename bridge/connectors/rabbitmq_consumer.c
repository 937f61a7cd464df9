/* rabbitmq_consumer.c - a source over AMQP 0-9-1. A message is acknowledged when what rules made of it is on disk. */
#include <stdio.h>
#include <stdlib.h>

#include "bridge/connectors/amqp091.h"
#include "bridge/connectors/rabbitmq.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/mem.h"

enum { PREFETCH = 200, DEPTH_MAX = 32 };

struct consumer {
    const struct connector_place *place;
    struct amqp091               *amqp;
    bool                          consuming;    /* not from the start: a probe takes no messages */
    uint64_t                      heard_ms;     /* monotonic */
    bool                          pinged;       /* since then */
};

/* ---- one message ---- */

static struct value value_of(struct arena *arena, const amqp_field_value_t *v, unsigned depth);

static struct value map_of(struct arena *arena, const amqp_table_t *table, unsigned depth)
{
    struct value map = { .type = VALUE_MAP, .count = (size_t)table->num_entries };

    map.members = arena_alloc(arena, (map.count + 1) * sizeof(*map.members));
    for (size_t i = 0; i < map.count; i++)
        map.members[i] = (struct member){ amqp091_view(table->entries[i].key), value_of(arena, &table->entries[i].value, depth + 1) };
    return map;
}

static struct value list_of(struct arena *arena, const amqp_array_t *array, unsigned depth)
{
    struct value list = { .type = VALUE_LIST, .count = (size_t)array->num_entries };

    list.items = arena_alloc(arena, (list.count + 1) * sizeof(*list.items));
    for (size_t i = 0; i < list.count; i++)
        list.items[i] = value_of(arena, &array->entries[i], depth + 1);
    return list;
}

static struct value decimal_of(amqp_decimal_t d)
{
    double divisor = 1;

    for (unsigned i = 0; i < d.decimals; i++)
        divisor *= 10;
    return value_float(d.value / divisor);
}

static struct value value_of(struct arena *arena, const amqp_field_value_t *v, unsigned depth)
{
    switch (depth < DEPTH_MAX ? v->kind : AMQP_FIELD_KIND_VOID) {
    case AMQP_FIELD_KIND_BOOLEAN: return value_bool(v->value.boolean != 0);
    case AMQP_FIELD_KIND_I8: return value_int(v->value.i8);
    case AMQP_FIELD_KIND_U8: return value_int(v->value.u8);
    case AMQP_FIELD_KIND_I16: return value_int(v->value.i16);
    case AMQP_FIELD_KIND_U16: return value_int(v->value.u16);
    case AMQP_FIELD_KIND_I32: return value_int(v->value.i32);
    case AMQP_FIELD_KIND_U32: return value_int(v->value.u32);
    case AMQP_FIELD_KIND_I64:
    case AMQP_FIELD_KIND_U64:
    case AMQP_FIELD_KIND_TIMESTAMP: return value_int(v->value.i64);
    case AMQP_FIELD_KIND_F32: return value_float((double)v->value.f32);
    case AMQP_FIELD_KIND_F64: return value_float(v->value.f64);
    case AMQP_FIELD_KIND_DECIMAL: return decimal_of(v->value.decimal);
    case AMQP_FIELD_KIND_UTF8:
    case AMQP_FIELD_KIND_BYTES: return value_string(amqp091_view(v->value.bytes));
    case AMQP_FIELD_KIND_ARRAY: return list_of(arena, &v->value.array, depth);
    case AMQP_FIELD_KIND_TABLE: return map_of(arena, &v->value.table, depth);
    default: return (struct value){ .type = VALUE_NULL };
    }
}

static struct value text_property(const amqp_basic_properties_t *p, amqp_flags_t flag, const amqp_bytes_t *text)
{
    return p->_flags & flag ? value_string(amqp091_view(*text)) : (struct value){ .type = VALUE_NULL };
}

static struct value number_property(const amqp_basic_properties_t *p, amqp_flags_t flag, uint64_t number)
{
    return p->_flags & flag ? value_int((int64_t)number) : (struct value){ .type = VALUE_NULL };
}

/* RabbitMQ passes on the encoded body of an AMQP 1.0 message that is not plain bytes, and says so in its type. */
static struct value payload_of(struct arena *arena, const struct amqp091_event *e)
{
    struct value payload = value_string(e->body);

    if ((e->properties->_flags & AMQP_BASIC_TYPE_FLAG) && view_eq(amqp091_view(e->properties->type), VIEW("amqp-1.0")))
        rabbitmq_amqp10_decode_body(arena, &payload);
    return payload;
}

static void take_message(const struct consumer *c, struct arena *arena, const struct amqp091_event *e,
                         struct inflow *to)
{
    const struct rabbitmq_source  *source = c->place->parameters;
    const amqp_basic_deliver_t    *deliver = e->arguments;
    const amqp_basic_properties_t *p = e->properties;
    const struct member            columns[] = {
        { VIEW("payload"), payload_of(arena, e) },
        { VIEW("queue"), value_string(view_of(source->queue)) },
        { VIEW("exchange"), value_string(amqp091_view(deliver->exchange)) },
        { VIEW("routing_key"), value_string(amqp091_view(deliver->routing_key)) },
        { VIEW("headers"), map_of(arena, p->_flags & AMQP_BASIC_HEADERS_FLAG ? &p->headers : &amqp_empty_table, 0) },
        { VIEW("message_id"), text_property(p, AMQP_BASIC_MESSAGE_ID_FLAG, &p->message_id) },
        { VIEW("correlation_id"), text_property(p, AMQP_BASIC_CORRELATION_ID_FLAG, &p->correlation_id) },
        { VIEW("content_type"), text_property(p, AMQP_BASIC_CONTENT_TYPE_FLAG, &p->content_type) },
        { VIEW("content_encoding"), text_property(p, AMQP_BASIC_CONTENT_ENCODING_FLAG, &p->content_encoding) },
        { VIEW("reply_to"), text_property(p, AMQP_BASIC_REPLY_TO_FLAG, &p->reply_to) },
        { VIEW("expiration"), text_property(p, AMQP_BASIC_EXPIRATION_FLAG, &p->expiration) },
        { VIEW("type"), text_property(p, AMQP_BASIC_TYPE_FLAG, &p->type) },
        { VIEW("user_id"), text_property(p, AMQP_BASIC_USER_ID_FLAG, &p->user_id) },
        { VIEW("app_id"), text_property(p, AMQP_BASIC_APP_ID_FLAG, &p->app_id) },
        { VIEW("cluster_id"), text_property(p, AMQP_BASIC_CLUSTER_ID_FLAG, &p->cluster_id) },
        { VIEW("delivery_mode"), number_property(p, AMQP_BASIC_DELIVERY_MODE_FLAG, p->delivery_mode) },
        { VIEW("priority"), number_property(p, AMQP_BASIC_PRIORITY_FLAG, p->priority) },
        { VIEW("timestamp"), number_property(p, AMQP_BASIC_TIMESTAMP_FLAG, p->timestamp) },
    };

    inflow_take(to, columns, ARRAY_LEN(columns));
}

/* ---- receiving ---- */

static void put_prefetch(struct consumer *c)
{
    amqp091_put_method(c->amqp, AMQP_BASIC_QOS_METHOD, &(amqp_basic_qos_t){ .prefetch_count = PREFETCH });
}

/* The answer to basic.qos is the sign of life of a silent server. */
static void watch_silence(struct consumer *c)
{
    const struct rabbitmq_server *s = c->place->server;
    uint64_t                      now_ms = clock_monotonic_ms();

    if (c->pinged && now_ms - c->heard_ms > c->place->timeout_ms) {
        amqp091_time_out(c->amqp);
    } else if (!c->pinged && s->heartbeat > 0 && now_ms - c->heard_ms > s->heartbeat) {
        put_prefetch(c);
        c->pinged = true;
        c->heard_ms = now_ms;
    }
}

/* Waits for the first message; those that have arrived already come along. Returns the last delivery tag, or 0. */
static uint64_t gather(struct consumer *c, struct inflow *to)
{
    uint64_t             until_ms = clock_monotonic_ms() + 1000, last_tag = 0;
    struct amqp091_event e;
    struct arena         arena;

    arena_init(&arena);
    while (!inflow_is_full(to) && amqp091_read(c->amqp, last_tag ? 0 : until_ms, &e) == ST_OK) {
        c->heard_ms = clock_monotonic_ms();
        c->pinged = false;
        if (e.method == AMQP_BASIC_DELIVER_METHOD) {
            take_message(c, &arena, &e, to);
            arena_reset(&arena);
            last_tag = ((const amqp_basic_deliver_t *)e.arguments)->delivery_tag;
        }
        if (c->heard_ms >= until_ms)
            break;
    }
    arena_fini(&arena);
    return last_tag;
}

static bool receive(void *link, struct inflow *to, char *error, size_t error_size)
{
    struct consumer              *c = link;
    const struct rabbitmq_source *source = c->place->parameters;
    uint64_t                      last_tag;

    if (!c->consuming) {
        put_prefetch(c);
        amqp091_put_method(c->amqp, AMQP_BASIC_CONSUME_METHOD, &(amqp_basic_consume_t){ .queue = amqp_cstring_bytes(source->queue) });
        c->consuming = true;
    }
    last_tag = gather(c, to);
    watch_silence(c);
    if (last_tag && !c->amqp->lost) {
        if (!inflow_settle(to)) {
            (void)snprintf(error, error_size, "the messages are not on disk; they come again");
            return false;
        }
        amqp091_put_method(c->amqp, AMQP_BASIC_ACK_METHOD, &(amqp_basic_ack_t){ .delivery_tag = last_tag, .multiple = 1 });
    }
    if (amqp091_flush(c->amqp, clock_monotonic_ms() + c->place->timeout_ms))
        return true;
    (void)snprintf(error, error_size, "%s", c->amqp->error);
    return false;
}

/* ---- life ---- */

static void close_link(void *link)
{
    struct consumer *c = link;

    amqp091_close(c->amqp);
    free(c);
}

static bool check(void *link, char *error, size_t error_size)
{
    struct consumer              *c = link;
    const struct rabbitmq_source *source = c->place->parameters;
    bool ok = amqp091_call(c->amqp, AMQP_QUEUE_DECLARE_METHOD,
                           &(amqp_queue_declare_t){ .queue = amqp_cstring_bytes(source->queue), .passive = 1 },
                           AMQP_QUEUE_DECLARE_OK_METHOD, clock_monotonic_ms() + c->place->timeout_ms);

    (void)snprintf(error, error_size, "%s", c->amqp->error);
    return ok;
}

static enum status open_link(const struct connector_place *place, const struct server *server, void **out, char *error,
                             size_t error_size)
{
    const struct rabbitmq_server *s = place->server;
    struct consumer              *c = mem_zalloc(sizeof(*c));
    enum status                   st = amqp091_connect(server, s->virtual_host, &c->amqp, error, error_size);

    c->place = place;
    c->heard_ms = clock_monotonic_ms();
    if (st == ST_OK && !check(c, error, error_size))
        st = ST_IO;
    if (st == ST_OK)
        *out = c;
    else
        close_link(c);
    return st;
}

const struct rabbitmq_client rabbitmq_consumer = { .open = open_link, .close = close_link, .check = check, .receive = receive };
