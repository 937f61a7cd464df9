/*
 * connector_kafka_consumer.c - Kafka's messages come to the rules. An offset is committed when what rules made of
 * the messages before it is on disk; so a crash brings a few again, and loses none.
 */
#include <stdio.h>
#include <stdlib.h>

#include "bridge/connectors/kafka.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/mem.h"

#define SOURCE(F)                                                                                     \
    F(STRING,   topic, "",                     NULL, "Topic there.")                                  \
    F(STRING,   group_id, "",                  NULL, "Consumer group; empty: one made of our names.") \
    F(STRING,   offset_reset_policy, "latest", NULL, "Where a new group begins: latest or earliest.") \
    F(BYTES,    max_batch_bytes, "896KB",      NULL, "Maximum size of a fetch response.")             \
    F(DURATION, max_wait_time, "1s",           NULL, "How long the server may wait for more.")        \
    F(STRING,   key_encoding_mode, "none",     NULL, "none; a rule can encode what it selects.")      \
    F(STRING,   value_encoding_mode, "none",   NULL, "As key_encoding_mode.")                         \
    F(UINT,     offset_commit_interval_seconds, "5", NULL, "No effect: committed once stored.")
CONF_SECTION(kafka_source, SOURCE)

enum { GATHERED_MAX = 500, HEADERS_MAX = 64 };

struct link_kafka {
    const struct connector_place *place;
    rd_kafka_t                   *consumer;
    struct tls_files              tls;
};

static void close_link(void *link)
{
    struct link_kafka *l = link;

    if (l->consumer) {
        (void)rd_kafka_consumer_close(l->consumer);    /* others of the group take over at once */
        rd_kafka_destroy(l->consumer);
    }
    tls_files_fini(&l->tls);
    free(l);
}

/* ---- receiving ---- */

static void take(struct inflow *to, const rd_kafka_message_t *m)
{
    static const char *const ts_types[] = {
        [RD_KAFKA_TIMESTAMP_NOT_AVAILABLE] = "undefined",
        [RD_KAFKA_TIMESTAMP_CREATE_TIME] = "create",
        [RD_KAFKA_TIMESTAMP_LOG_APPEND_TIME] = "append",
    };
    struct member           named[HEADERS_MAX];
    struct value            headers = { .type = VALUE_MAP, .members = named };
    rd_kafka_headers_t     *all = NULL;
    rd_kafka_timestamp_type_t type = RD_KAFKA_TIMESTAMP_NOT_AVAILABLE;
    const int64_t           ts = rd_kafka_message_timestamp(m, &type);
    const char             *name;
    const void             *value;
    size_t                  len;

    (void)rd_kafka_message_headers(m, &all);
    while (all && headers.count < HEADERS_MAX &&
           rd_kafka_header_get_all(all, headers.count, &name, &value, &len) == RD_KAFKA_RESP_ERR_NO_ERROR)
        named[headers.count++] = (struct member){ view_of(name), value_string((struct view){ value ? value : "", len }) };

    const struct member columns[] = {
        { VIEW("topic"), value_string(view_of(rd_kafka_topic_name(m->rkt))) },
        { VIEW("key"), value_string((struct view){ m->key ? m->key : "", m->key_len }) },
        { VIEW("value"), value_string((struct view){ m->payload ? m->payload : "", m->len }) },
        { VIEW("partition"), value_int(m->partition) },
        { VIEW("offset"), value_int(m->offset) },
        { VIEW("ts"), value_int(ts) },
        { VIEW("ts_type"), value_string(view_of(ts_types[type])) },
        { VIEW("headers"), headers },
    };

    inflow_take(to, columns, ARRAY_LEN(columns));
}

static bool receive(void *link, struct inflow *to, char *error, size_t error_size)
{
    struct link_kafka  *l = link;
    rd_kafka_resp_err_t e = RD_KAFKA_RESP_ERR_NO_ERROR;
    uint64_t            until_ms = clock_monotonic_ms() + 1000;
    unsigned            count = 0;

    while (e == RD_KAFKA_RESP_ERR_NO_ERROR && count < GATHERED_MAX && !inflow_is_full(to) &&
           !atomic_load(l->place->stopping)) {
        /* What is there already comes along; else it is looked every now and then whether the node stops. */
        rd_kafka_message_t *m = rd_kafka_consumer_poll(l->consumer, count ? 1 : 100);

        if (!m && (count > 0 || clock_monotonic_ms() >= until_ms))
            break;
        if (!m)
            continue;
        if (m->err == RD_KAFKA_RESP_ERR_NO_ERROR) {
            take(to, m);
            count++;
        } else if (m->err != RD_KAFKA_RESP_ERR__PARTITION_EOF && m->err != RD_KAFKA_RESP_ERR_UNKNOWN_TOPIC_OR_PART) {
            e = m->err;
        }
        rd_kafka_message_destroy(m);
    }
    if (count > 0 && !inflow_settle(to)) {
        (void)snprintf(error, error_size, "the messages are not on disk; they come again");
        return false;
    }
    if (count > 0 && e == RD_KAFKA_RESP_ERR_NO_ERROR)
        e = rd_kafka_commit(l->consumer, NULL, 0);
    (void)snprintf(error, error_size, "%s", rd_kafka_err2str(e));
    return e == RD_KAFKA_RESP_ERR_NO_ERROR;
}

/* ---- life ---- */

static void read_source(struct kafka_settings *s, const struct connector_place *p)
{
    const struct kafka_source *source = p->parameters;
    char                       group[300];

    (void)snprintf(group, sizeof(group), "mainspring:%s", p->id);
    kafka_set(s, "group.id", source && *source->group_id ? source->group_id : group);
    kafka_set(s, "enable.auto.commit", "false");
    kafka_set_number(s, "session.timeout.ms", 10000);    /* after a crash nobody has our partitions for so long */
    kafka_set_number(s, "queued.max.messages.kbytes", 16 * 1024);    /* fetched, and not taken yet */
    if (!source)
        return;
    kafka_set(s, "auto.offset.reset", strcmp(source->offset_reset_policy, "earliest") == 0 ? "earliest" : "latest");
    kafka_set_number(s, "fetch.wait.max.ms", source->max_wait_time);
    kafka_set_number(s, "fetch.message.max.bytes", max_u64(source->max_batch_bytes, 1000));
}

static bool subscribe(struct link_kafka *l, char *error, size_t error_size)
{
    const struct kafka_source       *source = l->place->parameters;
    rd_kafka_topic_partition_list_t *topics = rd_kafka_topic_partition_list_new(1);
    rd_kafka_resp_err_t              e;

    (void)rd_kafka_poll_set_consumer(l->consumer);
    rd_kafka_topic_partition_list_add(topics, source->topic, RD_KAFKA_PARTITION_UA);
    e = rd_kafka_subscribe(l->consumer, topics);
    rd_kafka_topic_partition_list_destroy(topics);
    (void)snprintf(error, error_size, "%s", rd_kafka_err2str(e));
    return e == RD_KAFKA_RESP_ERR_NO_ERROR;
}

static enum status open_link(const struct connector_place *p, void **out, char *error, size_t error_size)
{
    const struct kafka_server *server = p->server;
    const struct kafka_source *source = p->parameters;
    struct kafka_settings      s = { .conf = NULL };
    struct link_kafka         *l;

    if (source && !*source->topic) {
        (void)snprintf(error, error_size, "topic is missing");
        return ST_INVALID;
    }
    l = mem_zalloc(sizeof(*l));
    l->place = p;
    s.conf = rd_kafka_conf_new();
    tls_files_init(&l->tls, &server->ssl, (struct conf *)(uintptr_t)p->conf);
    kafka_set_server(&s, p, server, &l->tls);
    read_source(&s, p);
    l->consumer = kafka_open(&s, RD_KAFKA_CONSUMER, p, error, error_size);
    if (l->consumer && (!source || subscribe(l, error, error_size))) {
        *out = l;
        return ST_OK;
    }
    close_link(l);
    return s.error[0] ? ST_INVALID : ST_IO;
}

static bool check(void *link, char *error, size_t error_size)
{
    struct link_kafka *l = link;

    return kafka_answers(l->consumer, l->place, error, error_size);
}

const struct connector_type connector_kafka_consumer = {
    .name = "kafka_consumer",
    .title = "Kafka, consumer",
    .server = kafka_server_schema,
    .source = kafka_source_schema,
    .inflight = 1,
    .open = open_link,
    .close = close_link,
    .check = check,
    .receive = receive,
};
