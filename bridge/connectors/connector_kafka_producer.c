/*
 * connector_kafka_producer.c - records become Kafka's messages.
 *
 * The producer is idempotent: what librdkafka repeats arrives once, and in order. What we
 * repeat, after a crash, has the same header record-id.
 */
#include <stdio.h>
#include <stdlib.h>

#include "bridge/connectors/kafka.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/mem.h"

#define ACTION(F)                                                                                     \
    F(STRING,   topic, "",                          NULL, "Kafka topic; may have placeholders.")      \
    F(RAW,      message, NULL,                      NULL, "{ key = \"${.clientid}\", value = \"${.}\", timestamp = \"${.timestamp}\" }.") \
    F(STRING,   compression, "no_compression",      NULL, "no_compression, snappy or gzip.")          \
    F(STRING, partition_strategy, "random", NULL,                                                               \
      "random, or key_dispatch: equal keys to one partition, and so in order.")                                 \
    F(STRING,   required_acks, "all_isr",           NULL, "all_isr, leader_only or none.")            \
    F(STRING,   kafka_headers, "",                  NULL, "Headers from a map: ${pub_props.User-Property}.")     \
    F(RAW,      kafka_ext_headers, NULL,            NULL, "[{ kafka_ext_header_key, kafka_ext_header_value }].") \
    F(BYTES,    max_batch_bytes, "896KB",           NULL, "Largest request.")                         \
    F(DURATION, max_linger_time, "0ms",             NULL, "How long the client waits for more.")      \
    F(BYTES,    max_linger_bytes, "10MB",           NULL, "No effect.")                               \
    F(UINT,     max_inflight, "10",                 NULL, "No effect: an idempotent producer uses five.")         \
    F(STRING,   kafka_header_value_encode_mode, "none", NULL, "No effect.")                           \
    F(DURATION, partition_count_refresh_interval, "60s", NULL, "No effect.")                          \
    F(STRING,   partitions_limit, "all_partitions", NULL, "No effect.")                               \
    F(RAW,      buffer, NULL,                       NULL, "No effect: records wait in the action's queue on disk.") \
    F(STRING,   query_mode, "async",                NULL, "No effect.")                               \
    F(DURATION, sync_query_timeout, "5s",           NULL, "No effect.")
CONF_SECTION(kafka_action, ACTION)

enum { HEADERS_MAX = 32 };

struct link_kafka {
    const struct connector_place *place;
    rd_kafka_t                   *producer;
    struct tls_files              tls;
    struct text_template         *topic, *key, *value, *timestamp, *headers;
    struct {
        struct text_template *name, *value;
    } more[HEADERS_MAX];
    size_t                        more_count;
    /* of the batch at hand */
    struct batch              *delivery;
    size_t                        under_way;
};

static void close_link(void *link)
{
    struct link_kafka *l = link;

    if (l->producer) {
        (void)rd_kafka_purge(l->producer,
                             RD_KAFKA_PURGE_F_QUEUE | RD_KAFKA_PURGE_F_INFLIGHT | RD_KAFKA_PURGE_F_NON_BLOCKING);
        l->delivery = NULL;
        rd_kafka_destroy(l->producer);
    }
    template_free(l->topic);
    template_free(l->key);
    template_free(l->value);
    template_free(l->timestamp);
    template_free(l->headers);
    for (size_t i = 0; i < l->more_count; i++) {
        template_free(l->more[i].name);
        template_free(l->more[i].value);
    }
    tls_files_fini(&l->tls);
    free(l);
}

/* ---- one record ---- */

static enum delivery_outcome outcome_of(rd_kafka_resp_err_t e)
{
    switch (e) {
    case RD_KAFKA_RESP_ERR_NO_ERROR: return DELIVERY_DONE;
    case RD_KAFKA_RESP_ERR_MSG_SIZE_TOO_LARGE:
    case RD_KAFKA_RESP_ERR_INVALID_MSG_SIZE:
    case RD_KAFKA_RESP_ERR_INVALID_TIMESTAMP:
    case RD_KAFKA_RESP_ERR_INVALID_RECORD: return DELIVERY_REFUSED;
    default: return DELIVERY_AGAIN;
    }
}

static void on_delivered(rd_kafka_t *k, const rd_kafka_message_t *m, void *opaque)
{
    struct link_kafka *l = opaque;

    (void)k;
    if (!l->delivery)
        return;    /* of a batch that was given up */
    l->under_way--;
    if (outcome_of(m->err) == DELIVERY_DONE)
        ((struct delivery_item *)m->_private)->outcome = DELIVERY_DONE;
    else
        delivery_judge(l->delivery, m->_private, outcome_of(m->err), "%s", rd_kafka_err2str(m->err));
}

static void add_header(rd_kafka_headers_t *all, struct view name, struct view value)
{
    (void)rd_kafka_header_add(all, name.p, (ssize_t)name.len, value.p, (ssize_t)value.len);
}

static void add_map(struct link_kafka *l, struct batch *d, struct delivery_item *item, rd_kafka_headers_t *all)
{
    struct value map;

    if (!l->headers || template_name_count(l->headers) != 1 || !delivery_value(d, item, l->headers, 0, &map) ||
        map.type != VALUE_MAP)
        return;
    for (size_t i = 0; i < map.count; i++) {
        text_begin(d->eval);
        if (text_add_value(d->eval, &map.members[i].value))
            add_header(all, map.members[i].key, buffer_view(&d->eval->text));
    }
}

static rd_kafka_headers_t *make_headers(struct link_kafka *l, struct batch *d, struct delivery_item *item)
{
    rd_kafka_headers_t *all = rd_kafka_headers_new(4);
    struct buffer       name, value;
    char                identity[300];

    add_map(l, d, item, all);
    buffer_init(&name);
    buffer_init(&value);
    for (size_t i = 0; i < l->more_count; i++) {
        buffer_clear(&name);
        buffer_clear(&value);
        delivery_text(d, item, l->more[i].name, &name);
        delivery_text(d, item, l->more[i].value, &value);
        add_header(all, buffer_view(&name), buffer_view(&value));
    }
    buffer_fini(&name);
    buffer_fini(&value);
    delivery_identity(l->place, item, identity, sizeof(identity));
    add_header(all, VIEW("record-id"), view_of(identity));
    return all;
}

static void produce(struct link_kafka *l, struct batch *d, struct delivery_item *item)
{
    rd_kafka_headers_t *headers = make_headers(l, d, item);
    struct buffer       topic, key, value, time;
    rd_kafka_resp_err_t e;
    double              ms;

    buffer_init(&topic);
    buffer_init(&key);
    buffer_init(&value);
    buffer_init(&time);
    delivery_text(d, item, l->topic, &topic);
    buffer_append(&topic, "", 1);
    delivery_text(d, item, l->key, &key);
    delivery_text(d, item, l->value, &value);
    delivery_text(d, item, l->timestamp, &time);
    if (!text_is_number(buffer_view(&time), &ms))
        ms = (double)item->time_ms;
    e = rd_kafka_producev(
        l->producer, RD_KAFKA_V_TOPIC(buffer_view(&topic).p), RD_KAFKA_V_MSGFLAGS(RD_KAFKA_MSG_F_COPY),
        RD_KAFKA_V_KEY(buffer_view(&key).p, buffer_len(&key)),
        RD_KAFKA_V_VALUE((void *)(uintptr_t)buffer_view(&value).p, buffer_len(&value)),
        RD_KAFKA_V_TIMESTAMP((int64_t)ms), RD_KAFKA_V_HEADERS(headers), RD_KAFKA_V_OPAQUE(item), RD_KAFKA_V_END);
    if (e == RD_KAFKA_RESP_ERR_NO_ERROR) {
        l->under_way++;
    } else {
        rd_kafka_headers_destroy(headers);
        delivery_judge(d, item, outcome_of(e), "%s", rd_kafka_err2str(e));
    }
    buffer_fini(&topic);
    buffer_fini(&key);
    buffer_fini(&value);
    buffer_fini(&time);
}

static bool send_batch(void *link, struct batch *d)
{
    struct link_kafka *l = link;
    char               why[160];

    l->delivery = d;
    for (size_t i = 0; i < d->count; i++)
        produce(l, d, &d->items[i]);
    while (l->under_way > 0 && !atomic_load(l->place->stopping))    /* each ends in time: message.timeout.ms */
        (void)rd_kafka_poll(l->producer, 100);
    l->delivery = NULL;
    if (l->under_way == 0 && rd_kafka_fatal_error(l->producer, why, sizeof(why)) == RD_KAFKA_RESP_ERR_NO_ERROR)
        return true;
    (void)snprintf(d->error, sizeof(d->error), "%s", l->under_way ? "the node stops" : why);
    return false;
}

/* ---- life ---- */

static struct text_template *member(const struct conf_value *map, const char *name, const char *otherwise)
{
    const struct conf_value *v = conf_value_get(map, view_of(name));

    return template_new(view_of(conf_value_is_scalar(v) ? v->text : otherwise));
}

static void read_more_headers(struct link_kafka *l, const struct conf_value *list)
{
    for (size_t i = 0; list && list->type == CONF_V_ARRAY && i < list->count && i < HEADERS_MAX; i++) {
        l->more[i].name = member(list->items[i], "kafka_ext_header_key", "");
        l->more[i].value = member(list->items[i], "kafka_ext_header_value", "");
        l->more_count++;
    }
}

static bool read_action(struct link_kafka *l, struct kafka_settings *s, char *error, size_t error_size)
{
    const struct kafka_action *a = l->place->parameters;
    bool                       all = !a || strcmp(a->required_acks, "all_isr") == 0;

    kafka_set_number(s, "message.timeout.ms", max_u64(l->place->timeout_ms, 1000));
    kafka_set(s, "enable.idempotence", all ? "true" : "false");
    kafka_set(s, "queue.buffering.max.messages", "100000");
    if (!a)
        return true;
    if (!*a->topic) {
        (void)snprintf(error, error_size, "topic is missing");
        return false;
    }
    if (!all)
        kafka_set(s, "acks", strcmp(a->required_acks, "none") == 0 ? "0" : "1");
    kafka_set(s, "compression.codec", strcmp(a->compression, "no_compression") == 0 ? "none" : a->compression);
    kafka_set(s, "partitioner", strcmp(a->partition_strategy, "key_dispatch") == 0 ? "murmur2_random" : "random");
    kafka_set_number(s, "linger.ms", a->max_linger_time);
    kafka_set_number(s, "message.max.bytes", max_u64(a->max_batch_bytes, 1000));
    l->topic = template_new(view_of(a->topic));
    l->key = member(a->message, "key", "${.clientid}");
    l->value = member(a->message, "value", "${.}");
    l->timestamp = member(a->message, "timestamp", "${.timestamp}");
    l->headers = *a->kafka_headers ? template_new(view_of(a->kafka_headers)) : NULL;
    read_more_headers(l, a->kafka_ext_headers);
    return true;
}

static enum status open_link(const struct connector_place *p, void **out, char *error, size_t error_size)
{
    const struct kafka_server *server = p->server;
    struct kafka_settings      s = { .conf = rd_kafka_conf_new() };
    struct link_kafka         *l = mem_zalloc(sizeof(*l));
    enum status                st = ST_INVALID;

    l->place = p;
    tls_files_init(&l->tls, &server->ssl, (struct conf *)(uintptr_t)p->conf);
    kafka_set_server(&s, p, server, &l->tls);
    rd_kafka_conf_set_opaque(s.conf, l);
    rd_kafka_conf_set_dr_msg_cb(s.conf, on_delivered);
    if (read_action(l, &s, error, error_size)) {
        st = s.error[0] ? ST_INVALID : ST_IO;
        l->producer = kafka_open(&s, RD_KAFKA_PRODUCER, p, error, error_size);
        if (l->producer) {
            *out = l;
            return ST_OK;
        }
    } else {
        rd_kafka_conf_destroy(s.conf);
    }
    close_link(l);
    return st;
}

static bool check(void *link, char *error, size_t error_size)
{
    struct link_kafka *l = link;

    return kafka_answers(l->producer, l->place, error, error_size);
}

const struct connector_type connector_kafka_producer = {
    .name = "kafka_producer",
    .title = "Kafka",
    .server = kafka_server_schema,
    .action = kafka_action_schema,
    .inflight = 1000,
    .open = open_link,
    .close = close_link,
    .check = check,
    .send = send_batch,
};
