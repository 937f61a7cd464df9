/*
 * kafka_server.c - a server that speaks Kafka's protocol (librdkafka's mock cluster, one broker), for tests.
 *
 * Prints its address, then obeys lines of standard input and answers each with lines that end in "ok":
 *
 *   topic NAME PARTITIONS    write NAME KEY VALUE     read NAME     as JSON, what came since it was read last: it forgets
 *                                                                   what is older than some megabytes
 *   committed GROUP NAME     how many messages of a topic a group is done with
 *   down    up               fail COUNT               so many requests to produce are refused, for now; 0: no more
 *   too_large                the next request to produce exceeds the topic's max.message.bytes
 *   commit GROUP NAME OFFSET sets the group's offset on partition 0
 *   slow MS                  each answer takes so long
 */
#include <jansson.h>
#include <librdkafka/rdkafka.h>
#include <librdkafka/rdkafka_mock.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { PARTITIONS_MAX = 16, TOPICS_MAX = 32, PRODUCE = 0 };

struct topic {
    char    name[100];
    int     partitions;
    int64_t next[PARTITIONS_MAX];    /* to be read */
};

static struct topic topics[TOPICS_MAX];

static rd_kafka_mock_cluster_t *cluster;
static char                     address[200];

static rd_kafka_t *client(rd_kafka_type_t type, const char *group)
{
    rd_kafka_conf_t *conf = rd_kafka_conf_new();
    char             why[200];
    rd_kafka_t      *k;

    (void)rd_kafka_conf_set(conf, "bootstrap.servers", address, NULL, 0);
    (void)rd_kafka_conf_set(conf, "log_level", "2", NULL, 0);
    if (type == RD_KAFKA_CONSUMER) {
        (void)rd_kafka_conf_set(conf, "group.id", group, NULL, 0);
        (void)rd_kafka_conf_set(conf, "fetch.wait.max.ms", "10", NULL, 0);
        (void)rd_kafka_conf_set(conf, "enable.partition.eof", "true", NULL, 0);
        (void)rd_kafka_conf_set(conf, "enable.auto.commit", "false", NULL, 0);
        (void)rd_kafka_conf_set(conf, "auto.offset.reset", "earliest", NULL, 0);    /* where some was forgotten */
    }
    k = rd_kafka_new(type, conf, why, sizeof(why));
    if (!k) {
        (void)fprintf(stderr, "%s\n", why);
        exit(1);
    }
    return k;
}

/* A value that is not UTF-8 is a list of bytes. */
static json_t *value_of(const rd_kafka_message_t *m)
{
    json_t *value = json_stringn(m->payload ? m->payload : "", m->len);

    if (value)
        return value;
    value = json_array();
    for (size_t i = 0; i < m->len; i++)
        (void)json_array_append_new(value, json_integer(((const unsigned char *)m->payload)[i]));
    return value;
}

static void print(const rd_kafka_message_t *m)
{
    json_t             *headers = json_object();
    rd_kafka_headers_t *all = NULL;
    const char         *name;
    const void         *value;
    size_t              len;
    json_t             *row;
    char               *text;

    (void)rd_kafka_message_headers(m, &all);
    for (size_t i = 0; all && rd_kafka_header_get_all(all, i, &name, &value, &len) == RD_KAFKA_RESP_ERR_NO_ERROR; i++)
        (void)json_object_set_new(headers, name, json_stringn(value, len));
    row = json_pack("{s:i, s:I, s:s%, s:o, s:o}", "partition", m->partition, "offset", (json_int_t)m->offset, "key",
                    m->key ? m->key : "", m->key_len, "value", value_of(m), "headers", headers);
    text = json_dumps(row, JSON_COMPACT);
    (void)printf("%s\n", text);
    free(text);
    json_decref(row);
}

static struct topic *topic_of(const char *name)
{
    struct topic *t = topics;

    while (t < topics + TOPICS_MAX - 1 && t->name[0] && strcmp(t->name, name) != 0)
        t++;
    (void)snprintf(t->name, sizeof(t->name), "%s", name);
    return t;
}

static void read_topic(struct topic *t)
{
    rd_kafka_t                      *k = client(RD_KAFKA_CONSUMER, "reader");
    rd_kafka_topic_partition_list_t *all = rd_kafka_topic_partition_list_new(t->partitions);
    int                              left = t->partitions;

    (void)rd_kafka_poll_set_consumer(k);
    for (int i = 0; i < t->partitions; i++)
        rd_kafka_topic_partition_list_add(all, t->name, i)->offset = t->next[i];
    (void)rd_kafka_assign(k, all);
    rd_kafka_topic_partition_list_destroy(all);
    while (left > 0) {
        rd_kafka_message_t *m = rd_kafka_consumer_poll(k, 1000);

        if (m && m->err == RD_KAFKA_RESP_ERR_NO_ERROR) {
            print(m);
            t->next[m->partition] = m->offset + 1;
        } else if (m && m->err == RD_KAFKA_RESP_ERR__PARTITION_EOF) {
            left--;
        }
        if (m)
            rd_kafka_message_destroy(m);
    }
    rd_kafka_destroy(k);
}

static void print_committed(const char *group, const char *topic, int partitions)
{
    rd_kafka_t                      *k = client(RD_KAFKA_CONSUMER, group);
    rd_kafka_topic_partition_list_t *all = rd_kafka_topic_partition_list_new(partitions);
    long long                        sum = 0;

    for (int i = 0; i < partitions; i++)
        rd_kafka_topic_partition_list_add(all, topic, i);
    (void)rd_kafka_committed(k, all, 10000);
    for (int i = 0; i < partitions; i++)
        sum += all->elems[i].offset > 0 ? all->elems[i].offset : 0;
    (void)printf("%lld\n", sum);
    rd_kafka_topic_partition_list_destroy(all);
    rd_kafka_destroy(k);
}

static void commit(const char *group, const char *topic, int64_t offset)
{
    rd_kafka_t                      *k = client(RD_KAFKA_CONSUMER, group);
    rd_kafka_topic_partition_list_t *one = rd_kafka_topic_partition_list_new(1);

    rd_kafka_topic_partition_list_add(one, topic, 0)->offset = offset;
    (void)rd_kafka_commit(k, one, 0);
    rd_kafka_topic_partition_list_destroy(one);
    rd_kafka_destroy(k);
}

static void write_topic(const char *topic, const char *key, const char *value)
{
    rd_kafka_t *k = client(RD_KAFKA_PRODUCER, NULL);

    (void)rd_kafka_producev(k, RD_KAFKA_V_TOPIC(topic), RD_KAFKA_V_MSGFLAGS(RD_KAFKA_MSG_F_COPY),
                            RD_KAFKA_V_KEY(key, strlen(key)), RD_KAFKA_V_VALUE((void *)value, strlen(value)),
                            RD_KAFKA_V_END);
    (void)rd_kafka_flush(k, 30000);
    rd_kafka_destroy(k);
}

static void obey(const char *line)
{
    char word[16] = "", a[100] = "", b[100] = "", rest[4000] = "";
    struct topic *t;

    (void)sscanf(line, "%15s %99s %99s %3999[^\n]", word, a, b, rest);
    if (strcmp(word, "topic") == 0) {
        t = topic_of(a);
        t->partitions = atoi(b);
        (void)rd_kafka_mock_topic_create(cluster, a, t->partitions, 1);
    } else if (strcmp(word, "read") == 0) {
        read_topic(topic_of(a));
    } else if (strcmp(word, "committed") == 0) {
        print_committed(a, b, topic_of(b)->partitions);
    } else if (strcmp(word, "write") == 0) {
        write_topic(a, b, rest);
    } else if (strcmp(word, "commit") == 0) {
        commit(a, b, atoi(rest));
    } else if (strcmp(word, "too_large") == 0) {
        rd_kafka_mock_push_request_errors(cluster, PRODUCE, 1, RD_KAFKA_RESP_ERR_MSG_SIZE_TOO_LARGE);
    } else if (strcmp(word, "down") == 0) {
        (void)rd_kafka_mock_broker_set_down(cluster, 1);
    } else if (strcmp(word, "up") == 0) {
        (void)rd_kafka_mock_broker_set_up(cluster, 1);
    } else if (strcmp(word, "slow") == 0) {
        (void)rd_kafka_mock_broker_set_rtt(cluster, 1, atoi(a));
    } else if (strcmp(word, "fail") == 0) {
        rd_kafka_mock_clear_request_errors(cluster, PRODUCE);
        for (int i = 0; i < atoi(a); i++)
            rd_kafka_mock_push_request_errors(cluster, PRODUCE, 1, RD_KAFKA_RESP_ERR_NOT_ENOUGH_REPLICAS);
    }
    (void)printf("ok\n");
    (void)fflush(stdout);
}

int main(void)
{
    rd_kafka_t *owner = rd_kafka_new(RD_KAFKA_PRODUCER, NULL, NULL, 0);
    char        line[5000];

    cluster = rd_kafka_mock_cluster_new(owner, 1);
    (void)snprintf(address, sizeof(address), "%s", rd_kafka_mock_cluster_bootstraps(cluster));
    (void)printf("%s\n", address);
    (void)fflush(stdout);
    while (fgets(line, sizeof(line), stdin))
        obey(line);
    rd_kafka_mock_cluster_destroy(cluster);
    rd_kafka_destroy(owner);
    return 0;
}
