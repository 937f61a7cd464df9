/*
 * connector_kafka_consumer.c - Kafka's messages come to the rules. An offset is committed when what rules made of
 * the messages before it is on disk; so a crash brings a few again, and loses none. The first position of a partition is
 * committed when it is assigned, or a restart before its first message would skip what came meanwhile.
 *
 * One commit is under way at a time, and reading goes on meanwhile. It names its offsets, because librdkafka's own positions
 * also cover messages that are not on disk yet.
 */
#include <stdio.h>
#include <stdlib.h>

#include "bridge/connectors/kafka.h"
#include "bridge/connectors/kafka_amqp_headers.h"
#include "broker/lib/base/base64.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"

#define SOURCE(F)                                                                                     \
    F(STRING,   topic, "",                     NULL, "Topic on the remote server.")                   \
    F(STRING, group_id, "", NULL,                                                                                      \
      "Consumer group; empty: emqx-kafka-consumer-NAME, as in EMQX, or mainspring-NAME for Event Hubs.")               \
    F(STRING, offset_reset_policy, "latest",                                                                           \
      IS(.one_of = "latest earliest",                                                                                  \
         .means = "smallest=earliest beginning=earliest reset_to_earliest=earliest largest=latest"),                   \
      "Start of a new group: latest or earliest.")                                                                     \
    F(BYTES,    max_batch_bytes, "896KB",      NULL, "Maximum size of a fetch response.")             \
    F(DURATION, max_wait_time, "1s",           NULL, "Maximum time that a fetch waits for data.")     \
    F(UINT, max_rejoin_attempts, "5", NULL, "No effect: the source rejoins its group for as long as it takes.") \
    F(STRING,   key_encoding_mode, "none",     IS(.one_of = "none base64"), "none or base64.")                               \
    F(STRING,   value_encoding_mode, "none",   IS(.one_of = "none base64"), "Like key_encoding_mode, for the value.")        \
    F(RAW, topic_mapping, NULL, NULL,                                                                                  \
      "[{ kafka_topic, mqtt_topic, qos, payload_template }]: topics to read in place of topic, each with a generated " \
      "rule that publishes it.")                                                                                       \
    F(DURATION_S, offset_commit_interval_seconds, "5s", NULL, "No effect: committed once stored.")
struct kafka_source {
    SOURCE(CONF_SECTION_FIELD)
};
CONF_SECTION_SCHEMA(kafka_source, SOURCE)

/* clang-format off */
#define MAPPING(F) \
    F(STRING, kafka_topic, "", IS(.required = true), "Topic to consume.") \
    F(STRING, mqtt_topic, "", IS(.syntax = CONF_TOPIC_NAME), "If set, its records are published to this topic.") \
    F(UINT, qos, "0", "2", "QoS of those messages.") \
    F(STRING, payload_template, "${.}", NULL, "Their payload.")
CONF_SECTION(kafka_topic_mapping, MAPPING)
CONF_RAW_FIELDS(kafka_source, topic_mapping[], kafka_topic_mapping)
/* clang-format on */

enum {
    GATHERED_MAX = 20000,           /* messages that share one wait for the disk; inflow_is_full() limits their bytes */
    OFFSETS_TIMEOUT_MS = 5000,
    CHECK_INTERVAL_MS = 10000,      /* of check_server() */
    COMMIT_INTERVAL_MS = 500,       /* Event Hubs allows two commits a second */
    COMMIT_WAIT_MS = 10000,         /* where reading cannot go on: when partitions are assigned or revoked */
    COMMIT_AT_STOP_MS = 2000,
    COMMIT_FAILING_MS = 60000,      /* commits that fail for so long end the link */
    POLL_STEP_MS = 100,
    FETCH_BYTES_MIN = 1000,
    FETCH_REDUCTION = 8,
    COUNT_TEXT_SIZE = 32,
};

#define COUNT_PREFIX "partitions="

struct link_kafka {
    const struct connector_place    *place;
    rd_kafka_t                      *consumer;
    struct kafka_service            *service;
    bool                             closing;
    bool                             was_assigned;
    uint64_t                         ready_ms;       /* monotonic: from when it counts as connected */
    rd_kafka_resp_err_t              assign_error;
    uint64_t                         check_ms;       /* monotonic: when check_server() is due */
    uint64_t                         fetch_bytes;    /* of each partition */
    struct inflow                   *inflow;
    unsigned                         unsettled;      /* messages that were taken, and are not on disk */
    bool                             settle_failed;  /* the positions are ahead of the disk for good */
    rd_kafka_topic_partition_list_t *positions;      /* of the assigned partitions, behind what is on disk; may be NULL */
    bool                             has_moved;      /* since the last commit began */
    rd_kafka_queue_t                *commit_replies;
    bool                             is_committing;
    uint64_t                         commit_began_ms, commit_failing_ms;    /* the latter is 0 after a success */
};

/* An earlier link of this thread's source has had its positions. If one is missing now, the server has lost it, as in a
 * failover to another namespace, and `latest` would skip what was written there meanwhile. */
static _Thread_local bool is_resuming;
/* The link before has ended because a fetch was too large for the line: the next one's limit for a partition. 0: it has not. */
static _Thread_local uint64_t reduced_fetch_bytes;

/* ---- commits ---- */

static rd_kafka_resp_err_t begin_commit(struct link_kafka *l, const rd_kafka_topic_partition_list_t *partitions)
{
    rd_kafka_resp_err_t e = rd_kafka_commit_queue(l->consumer, partitions, l->commit_replies, NULL, NULL);

    assert(!l->is_committing);
    l->is_committing = e == RD_KAFKA_RESP_ERR_NO_ERROR;
    l->commit_began_ms = clock_monotonic_ms();
    l->has_moved = false;
    return e;
}

/* Returns the result of the commit if it has just ended. A commit may succeed as a whole and fail for single partitions. */
static rd_kafka_resp_err_t poll_commit(struct link_kafka *l, int wait_ms)
{
    rd_kafka_event_t                      *reply = l->is_committing ? rd_kafka_queue_poll(l->commit_replies, wait_ms) : NULL;
    const rd_kafka_topic_partition_list_t *partitions;
    rd_kafka_resp_err_t                    e;

    if (!reply)
        return RD_KAFKA_RESP_ERR_NO_ERROR;
    e = rd_kafka_event_error(reply);
    partitions = rd_kafka_event_topic_partition_list(reply);
    for (int i = 0; e == RD_KAFKA_RESP_ERR_NO_ERROR && partitions && i < partitions->cnt; i++)
        e = partitions->elems[i].offset >= 0 ? partitions->elems[i].err : e;
    rd_kafka_event_destroy(reply);
    l->is_committing = false;
    l->has_moved |= e != RD_KAFKA_RESP_ERR_NO_ERROR;
    if (e == RD_KAFKA_RESP_ERR_NO_ERROR)
        l->commit_failing_ms = 0;
    else if (l->commit_failing_ms == 0)
        l->commit_failing_ms = clock_monotonic_ms();
    return e;
}

/*
 * A synchronous rd_kafka_commit() has no time limit while the coordinator is unreachable, and it would keep kafka_attend()
 * from replacing an expired token.
 */
static rd_kafka_resp_err_t await_commit(struct link_kafka *l)
{
    rd_kafka_resp_err_t e = RD_KAFKA_RESP_ERR_NO_ERROR;
    char                error[200];

    while ((e = poll_commit(l, POLL_STEP_MS)) == RD_KAFKA_RESP_ERR_NO_ERROR && l->is_committing) {
        uint64_t limit_ms = atomic_load(l->place->stopping) ? COMMIT_AT_STOP_MS : COMMIT_WAIT_MS;

        if (clock_monotonic_ms() - l->commit_began_ms >= limit_ms)
            return RD_KAFKA_RESP_ERR__TIMED_OUT;
        if (!kafka_attend(l->service, l->consumer, error, sizeof(error)))
            return RD_KAFKA_RESP_ERR__TRANSPORT;    /* kafka_describe() adds the cause */
    }
    return e;
}

static rd_kafka_resp_err_t commit_now(struct link_kafka *l, const rd_kafka_topic_partition_list_t *partitions)
{
    rd_kafka_resp_err_t e = await_commit(l);

    if (!l->is_committing)
        e = begin_commit(l, partitions);
    return e == RD_KAFKA_RESP_ERR_NO_ERROR ? await_commit(l) : e;
}

/* So that the next reader of the partitions gets nothing twice. If it fails, those messages come again. */
static void commit_last_positions(struct link_kafka *l)
{
    (void)await_commit(l);
    if (l->positions && l->has_moved && !l->is_committing)
        (void)commit_now(l, l->positions);
    l->has_moved = false;
}

static bool is_forbidden(rd_kafka_resp_err_t e)
{
    return e == RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED || e == RD_KAFKA_RESP_ERR_GROUP_AUTHORIZATION_FAILED;
}

/* Does not wait. A failed commit is made up for by the next one; only an error that lasts is returned. */
static rd_kafka_resp_err_t advance_commits(struct link_kafka *l)
{
    rd_kafka_resp_err_t e = poll_commit(l, 0);
    uint64_t            now_ms = clock_monotonic_ms();

    if (e != RD_KAFKA_RESP_ERR_NO_ERROR) {
        if (is_forbidden(e) || now_ms - l->commit_failing_ms >= COMMIT_FAILING_MS)
            return e;
        log_limited(LOG_WARN, NULL, "kafka_commit_failed source=%s reason=\"%s\"", l->place->id, rd_kafka_err2str(e));
    }
    if (!l->positions || !l->has_moved || l->is_committing || now_ms - l->commit_began_ms < COMMIT_INTERVAL_MS)
        return RD_KAFKA_RESP_ERR_NO_ERROR;
    return begin_commit(l, l->positions);
}

static void set_partitions(struct link_kafka *l, const rd_kafka_topic_partition_list_t *partitions)
{
    if (l->positions)
        rd_kafka_topic_partition_list_destroy(l->positions);
    l->positions = partitions ? rd_kafka_topic_partition_list_copy(partitions) : NULL;
    l->has_moved = false;
    l->commit_failing_ms = 0;
}

void kafka_consumer_close(void *link)
{
    struct link_kafka *l = link;

    l->closing = true;
    is_resuming |= l->was_assigned;
    if (l->consumer) {
        commit_last_positions(l);
        set_partitions(l, NULL);
        if (l->is_committing)    /* it would wait for the commit until the server is back */
            kafka_line_shut_down(l->service->line);
        else
            (void)rd_kafka_consumer_close(l->consumer);    /* others of the group take over at once */
        rd_kafka_queue_destroy(l->commit_replies);
        rd_kafka_destroy_flags(l->consumer, l->is_committing ? RD_KAFKA_DESTROY_F_NO_CONSUMER_CLOSE : 0);
    }
    kafka_service_free(l->service);
    free(l);
}

/* ---- receiving ---- */

/* `encoded` is room for the result. */
static struct value encode(const char *mode, const void *bytes, size_t len, struct buffer *encoded)
{
    struct view raw = { bytes ? bytes : "", len };

    if (strcmp(mode, "base64") != 0)
        return value_string(raw);
    base64_write(raw, encoded);
    return value_string(buffer_view(encoded));
}

static void take(const struct link_kafka *l, const rd_kafka_message_t *m)
{
    static const char *const ts_types[] = {
        [RD_KAFKA_TIMESTAMP_NOT_AVAILABLE] = "undefined",
        [RD_KAFKA_TIMESTAMP_CREATE_TIME] = "create",
        [RD_KAFKA_TIMESTAMP_LOG_APPEND_TIME] = "append",
    };
    const struct kafka_source *source = l->place->parameters;
    struct amqp_uuid_text  *uuids = NULL;
    struct buffer           key, payload;
    struct value            headers = { .type = VALUE_MAP };
    rd_kafka_headers_t     *all = NULL;
    rd_kafka_timestamp_type_t type = RD_KAFKA_TIMESTAMP_NOT_AVAILABLE;
    const int64_t           ts = rd_kafka_message_timestamp(m, &type);
    const char             *name;
    const void             *value;
    size_t                  len;

    (void)rd_kafka_message_headers(m, &all);
    headers.members = mem_alloc((all ? rd_kafka_header_cnt(all) + 1 : 1) * sizeof(*headers.members));
    while (all && rd_kafka_header_get_all(all, headers.count, &name, &value, &len) == RD_KAFKA_RESP_ERR_NO_ERROR)
        headers.members[headers.count++] = (struct member){ view_of(name), value_string((struct view){ value ? value : "", len }) };
    if (l->service->has_amqp_headers && headers.count > 0) {
        uuids = mem_alloc(headers.count * sizeof(*uuids));
        amqp_properties_decode(headers.members, headers.count, uuids);
    }
    buffer_init(&key);
    buffer_init(&payload);

    const struct member columns[] = {
        { VIEW("topic"), value_string(view_of(rd_kafka_topic_name(m->rkt))) },
        { VIEW("key"), encode(source->key_encoding_mode, m->key, m->key_len, &key) },
        { VIEW("value"), encode(source->value_encoding_mode, m->payload, m->len, &payload) },
        { VIEW("partition"), value_int(m->partition) },
        { VIEW("offset"), value_int(m->offset) },
        { VIEW("ts"), value_int(ts) },
        { VIEW("ts_type"), value_string(view_of(ts_types[type])) },
        { VIEW("headers"), headers },
    };

    inflow_take(l->inflow, columns, ARRAY_LEN(columns));
    free(uuids);
    free(headers.members);
    buffer_fini(&key);
    buffer_fini(&payload);
}

/* Waits until what was taken is on disk, and then moves the positions behind it. */
static void settle(struct link_kafka *l)
{
    if (l->unsettled == 0)
        return;
    l->unsettled = 0;
    l->settle_failed |= !inflow_settle(l->inflow);
    if (l->settle_failed || !l->positions)
        return;
    (void)rd_kafka_position(l->consumer, l->positions);
    l->has_moved = true;
}

/*
 * librdkafka retries a join, a fetch and a commit without reporting errors. Each may take long on a healthy server too, and a
 * throttled fetch delays this check as well, so it is only made while joining and after a lost connection.
 */
static bool check_server(struct link_kafka *l, char *error, size_t error_size)
{
    if (atomic_exchange(&l->service->has_timed_out, false)) { /* librdkafka would ask for the same again */
        reduced_fetch_bytes = l->fetch_bytes / FETCH_REDUCTION;
        (void)snprintf(error, error_size, "a fetch took the line more than five minutes");
        return false;
    }
    if (clock_monotonic_ms() < l->check_ms)
        return true;
    l->check_ms = clock_monotonic_ms() + CHECK_INTERVAL_MS;
    if (!atomic_exchange(&l->service->has_lost_connection, false) && l->positions)
        return true;
    return kafka_answers(l->consumer, l->service, error, error_size);
}

/* The server has failed to read one partition. librdkafka fetches it again, from the same offset. */
static bool is_passing_fetch_error(const rd_kafka_message_t *m)
{
    return m->rkt && m->partition >= 0 && m->err >= RD_KAFKA_RESP_ERR_UNKNOWN && !is_forbidden(m->err) &&
           !kafka_is_missing_topic(m->err);
}

/* Returns an error that ends the link. */
static rd_kafka_resp_err_t handle_message(struct link_kafka *l, const rd_kafka_message_t *m)
{
    if (m->err == RD_KAFKA_RESP_ERR_NO_ERROR) {
        take(l, m);
        l->unsettled++;
    } else if (is_passing_fetch_error(m)) {
        log_limited(LOG_WARN, NULL, "kafka_fetch_failed source=%s topic=%s partition=%d reason=\"%s\"", l->place->id,
                    rd_kafka_topic_name(m->rkt), (int)m->partition, rd_kafka_err2str(m->err));
    } else if (m->err != RD_KAFKA_RESP_ERR__PARTITION_EOF) {
        return m->err;
    }
    l->ready_ms = 0;
    return RD_KAFKA_RESP_ERR_NO_ERROR;
}

bool kafka_consumer_receive(void *link, struct inflow *to, char *error, size_t error_size)
{
    struct link_kafka  *l = link;
    rd_kafka_resp_err_t e = RD_KAFKA_RESP_ERR_NO_ERROR;
    uint64_t            until_ms = clock_monotonic_ms() + POLL_STEP_MS;

    l->inflow = to;
    if (kafka_has_renewal(l->service, error, error_size))
        return false;
    l->service->is_waiting = l->positions && l->positions->cnt > 0;
    if (!kafka_attend(l->service, l->consumer, error, error_size) || !check_server(l, error, error_size))
        return false;
    while (e == RD_KAFKA_RESP_ERR_NO_ERROR && l->unsettled < GATHERED_MAX && !inflow_is_full(to) &&
           clock_monotonic_ms() < until_ms) {
        /* What is there already comes along. */
        rd_kafka_message_t *m = rd_kafka_consumer_poll(l->consumer, l->unsettled ? 1 : POLL_STEP_MS);

        e = m ? handle_message(l, m) : e;
        e = l->assign_error != RD_KAFKA_RESP_ERR_NO_ERROR ? l->assign_error : e;
        if (!m)
            break;
        rd_kafka_message_destroy(m);
    }
    settle(l);
    if (l->settle_failed) {
        (void)snprintf(error, error_size, "the messages are not on disk; they come again");
        return false;
    }
    if (e == RD_KAFKA_RESP_ERR_NO_ERROR)
        e = advance_commits(l);
    if (e != RD_KAFKA_RESP_ERR_NO_ERROR)
        (void)kafka_describe(l->service, e, error, error_size);
    return e == RD_KAFKA_RESP_ERR_NO_ERROR;
}

/* ---- where a partition begins ---- */

static rd_kafka_t *open_consumer(struct link_kafka *l, const char *group, char *error, size_t error_size);

static bool lacks_offset(const rd_kafka_topic_partition_list_t *partitions)
{
    for (int i = 0; i < partitions->cnt; i++)
        if (partitions->elems[i].offset < 0)
            return true;
    return false;
}

/* Version 0.1.0 named the default group mainspring:TYPE:NAME. A source goes on where that group stopped. */
static rd_kafka_resp_err_t adopt_legacy_offsets(struct link_kafka *l, rd_kafka_topic_partition_list_t *partitions)
{
    rd_kafka_topic_partition_list_t *legacy = rd_kafka_topic_partition_list_copy(partitions);
    rd_kafka_resp_err_t              e = RD_KAFKA_RESP_ERR__TRANSPORT;
    char                             group[300], error[200];
    rd_kafka_t                      *reader;

    (void)snprintf(group, sizeof(group), "mainspring:%s", l->place->id);
    reader = open_consumer(l, group, error, sizeof(error));
    if (reader) {
        e = rd_kafka_committed(reader, legacy, OFFSETS_TIMEOUT_MS);
        rd_kafka_destroy_flags(reader, RD_KAFKA_DESTROY_F_NO_CONSUMER_CLOSE);
    }
    for (int i = 0; e == RD_KAFKA_RESP_ERR_NO_ERROR && i < partitions->cnt; i++) {
        rd_kafka_topic_partition_t *p = &partitions->elems[i];

        if (p->offset < 0)
            p->offset = rd_kafka_topic_partition_list_find(legacy, p->topic, p->partition)->offset;
    }
    rd_kafka_topic_partition_list_destroy(legacy);
    return e == RD_KAFKA_RESP_ERR_GROUP_AUTHORIZATION_FAILED ? RD_KAFKA_RESP_ERR_NO_ERROR : e;
}

static bool has_offset_of_topic(const rd_kafka_topic_partition_list_t *partitions, const char *topic)
{
    for (int i = 0; i < partitions->cnt; i++) {
        if (partitions->elems[i].offset >= 0 && strcmp(partitions->elems[i].topic, topic) == 0)
            return true;
    }
    return false;
}

/* The members of a new group commit their first offsets at the same time, so another member's offset does not prove that a
 * partition is newer than the group. Each offset therefore has the topic's first partition count as its metadata. */
static void attach_partition_count(rd_kafka_topic_partition_t *p, long count)
{
    free(p->metadata);
    p->metadata = mem_alloc(COUNT_TEXT_SIZE);    /* now the list's */
    p->metadata_size = (size_t)snprintf(p->metadata, COUNT_TEXT_SIZE, COUNT_PREFIX "%ld", count);
}

/* An offset without the metadata is that of an established group, and gives 0. */
static long read_partition_count(const rd_kafka_topic_partition_t *p)
{
    char text[COUNT_TEXT_SIZE] = "";

    if (p->metadata)
        memcpy(text, p->metadata, min_size(p->metadata_size, sizeof(text) - 1));
    return view_starts_with(view_of(text), VIEW(COUNT_PREFIX)) ? strtol(text + strlen(COUNT_PREFIX), NULL, 10) : 0;
}

/* Adds every partition of the topic to `all`, with the group's offset. */
static rd_kafka_resp_err_t fetch_group_offsets(struct link_kafka *l, const char *name,
                                               rd_kafka_topic_partition_list_t *all)
{
    rd_kafka_topic_t               *topic = rd_kafka_topic_new(l->consumer, name, NULL);
    const struct rd_kafka_metadata *m;
    rd_kafka_resp_err_t             e;

    if (!topic)
        return rd_kafka_last_error();
    e = rd_kafka_metadata(l->consumer, 0, topic, &m, OFFSETS_TIMEOUT_MS);
    rd_kafka_topic_destroy(topic);
    if (e != RD_KAFKA_RESP_ERR_NO_ERROR)
        return e;
    for (int i = 0; m->topic_cnt == 1 && i < m->topics[0].partition_cnt; i++)
        (void)rd_kafka_topic_partition_list_add(all, name, i);
    rd_kafka_metadata_destroy(m);
    e = all->cnt > 0 ? rd_kafka_committed(l->consumer, all, OFFSETS_TIMEOUT_MS) : RD_KAFKA_RESP_ERR__UNKNOWN_PARTITION;
    for (int i = 0; e == RD_KAFKA_RESP_ERR_NO_ERROR && i < all->cnt; i++)
        e = all->elems[i].err;
    return e;
}

/* Of the topic's partitions without an offset, those below *count begin at their end, and the others at their beginning. */
static rd_kafka_resp_err_t count_latest_partitions(struct link_kafka                     *l,
                                                   const rd_kafka_topic_partition_list_t *assigned, const char *topic,
                                                   long *count)
{
    const struct kafka_source       *source = l->place->parameters;
    bool                             is_established = l->was_assigned || has_offset_of_topic(assigned, topic);
    rd_kafka_topic_partition_list_t *all;
    rd_kafka_resp_err_t              e;

    *count = 0;
    if (is_resuming || strcmp(source->offset_reset_policy, "earliest") == 0)
        return RD_KAFKA_RESP_ERR_NO_ERROR;
    all = rd_kafka_topic_partition_list_new(assigned->cnt);
    e = fetch_group_offsets(l, topic, all);
    if (has_offset_of_topic(all, topic) || !is_established)
        *count = all->cnt;
    for (int i = 0; i < all->cnt; i++) {
        long recorded = read_partition_count(&all->elems[i]);

        if (all->elems[i].offset >= 0 && recorded < *count)
            *count = recorded;
    }
    rd_kafka_topic_partition_list_destroy(all);
    return e;
}

/* Sets the missing offsets. Unlike rd_kafka_query_watermark_offsets(), this query keeps its timeout during an outage. */
static rd_kafka_resp_err_t apply_reset_policy(struct link_kafka *l, rd_kafka_topic_partition_list_t *partitions)
{
    rd_kafka_topic_partition_list_t *missing = rd_kafka_topic_partition_list_new(partitions->cnt);
    rd_kafka_resp_err_t              e = RD_KAFKA_RESP_ERR_NO_ERROR;
    long                             latest_count = 0;

    for (int i = 0; e == RD_KAFKA_RESP_ERR_NO_ERROR && i < partitions->cnt; i++) {
        rd_kafka_topic_partition_t *p = &partitions->elems[i];

        if (i == 0 || strcmp(p->topic, partitions->elems[i - 1].topic) != 0)
            e = count_latest_partitions(l, partitions, p->topic, &latest_count);
        if (p->offset < 0 && latest_count > 0)
            attach_partition_count(p, latest_count);
        if (p->offset < 0)
            rd_kafka_topic_partition_list_add(missing, p->topic, p->partition)->offset =
                p->partition < latest_count ? RD_KAFKA_OFFSET_END : RD_KAFKA_OFFSET_BEGINNING;
    }
    if (e == RD_KAFKA_RESP_ERR_NO_ERROR)
        e = rd_kafka_offsets_for_times(l->consumer, missing, OFFSETS_TIMEOUT_MS);
    for (int i = 0; e == RD_KAFKA_RESP_ERR_NO_ERROR && i < missing->cnt; i++) {
        const rd_kafka_topic_partition_t *p = &missing->elems[i];

        e = p->err == RD_KAFKA_RESP_ERR_NO_ERROR && p->offset < 0 ? RD_KAFKA_RESP_ERR__NO_OFFSET : p->err;
        rd_kafka_topic_partition_list_find(partitions, p->topic, p->partition)->offset = p->offset;
    }
    rd_kafka_topic_partition_list_destroy(missing);
    return e;
}

static rd_kafka_resp_err_t commit_first_positions(struct link_kafka *l, rd_kafka_topic_partition_list_t *partitions)
{
    const struct kafka_source *source = l->place->parameters;
    rd_kafka_resp_err_t        e = rd_kafka_committed(l->consumer, partitions, OFFSETS_TIMEOUT_MS);

    if (e != RD_KAFKA_RESP_ERR_NO_ERROR || !lacks_offset(partitions))
        return e;
    if (!*source->group_id && !l->service->default_group)
        e = adopt_legacy_offsets(l, partitions);
    if (e == RD_KAFKA_RESP_ERR_NO_ERROR && lacks_offset(partitions))
        e = apply_reset_policy(l, partitions);
    return e == RD_KAFKA_RESP_ERR_NO_ERROR ? commit_now(l, partitions) : e;
}

static void on_rebalance(rd_kafka_t *k, rd_kafka_resp_err_t event, rd_kafka_topic_partition_list_t *partitions,
                         void *opaque)
{
    struct link_kafka *l = ((struct kafka_service *)opaque)->link;
    bool               assigns = event == RD_KAFKA_RESP_ERR__ASSIGN_PARTITIONS && !l->closing;

    settle(l);
    if (assigns && partitions->cnt > 0)
        l->assign_error = commit_first_positions(l, partitions);
    else if (event == RD_KAFKA_RESP_ERR__REVOKE_PARTITIONS && rd_kafka_assignment_lost(k))
        l->assign_error = RD_KAFKA_RESP_ERR__ASSIGNMENT_LOST;
    else if (!l->closing)
        commit_last_positions(l);
    assigns = assigns && l->assign_error == RD_KAFKA_RESP_ERR_NO_ERROR;
    l->was_assigned |= assigns;
    set_partitions(l, assigns ? partitions : NULL);
    (void)rd_kafka_assign(k, assigns ? partitions : NULL);
    if (assigns)
        l->ready_ms = min_u64(l->ready_ms, partitions->cnt ? clock_monotonic_ms() + l->service->answer_timeout_ms : 0);
}

/* ---- life ---- */

static bool is_encoding_mode(const char *mode)
{
    return strcmp(mode, "none") == 0 || strcmp(mode, "base64") == 0;
}

static uint32_t mapping_count(const struct kafka_source *source)
{
    return source->topic_mapping && source->topic_mapping->type == CONF_V_ARRAY ? source->topic_mapping->count : 0;
}

static const char *mapped_topic(const struct kafka_source *source, uint32_t i)
{
    const struct conf_value *topic = conf_value_get(source->topic_mapping->items[i], VIEW("kafka_topic"));

    return conf_value_is_scalar(topic) ? topic->text : NULL;
}

static bool mappings_are_valid(const struct kafka_source *source)
{
    for (uint32_t i = 0; i < mapping_count(source); i++) {
        const char *topic = mapped_topic(source, i);

        if (!topic || !*topic ||
            topic[strspn(topic, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._-")])
            return false;
    }
    return true;
}

bool kafka_consumer_validate(const struct connector_place *p, struct buffer *why)
{
    const struct kafka_source *source = p->parameters;

    if (source && !*source->topic && mapping_count(source) == 0)
        buffer_printf(why, "topic is missing");
    else if (source && !mappings_are_valid(source))
        buffer_printf(why, "topic_mapping: each entry needs a kafka_topic of letters, digits, ., _ and -");
    else if (source && (!is_encoding_mode(source->key_encoding_mode) || !is_encoding_mode(source->value_encoding_mode)))
        buffer_printf(why, "key_encoding_mode and value_encoding_mode should be none or base64");
    else
        return true;
    return false;
}

static bool validate(const struct connector_place *p, struct buffer *why)
{
    return kafka_consumer_validate(p, why) && kafka_validate(p, why);
}

static rd_kafka_t *open_consumer(struct link_kafka *l, const char *group, char *error, size_t error_size)
{
    const struct kafka_source *source = l->place->parameters;
    struct kafka_settings      s = { .conf = rd_kafka_conf_new() };

    kafka_set(&s, "group.id", group);
    kafka_set(&s, "enable.auto.commit", "false");
    kafka_set(&s, "enable.partition.eof", "true");    /* reports a fetch that has found nothing */
    kafka_set(&s, "auto.offset.reset", "earliest");    /* applies only when retention has passed the committed offset */
    kafka_set_number(&s, "session.timeout.ms", l->service->session_timeout_ms);
    kafka_set_number(&s, "queued.max.messages.kbytes", 16 * 1024);    /* fetched, and not taken yet */
    if (source) {
        kafka_set_number(&s, "fetch.wait.max.ms", source->max_wait_time);
        kafka_set_number(&s, "fetch.message.max.bytes", l->fetch_bytes);
    }
    rd_kafka_conf_set_rebalance_cb(s.conf, on_rebalance);
    return kafka_open(&s, RD_KAFKA_CONSUMER, l->service, error, error_size);
}

static bool subscribe(struct link_kafka *l, char *error, size_t error_size)
{
    const struct kafka_source       *source = l->place->parameters;
    rd_kafka_topic_partition_list_t *topics = rd_kafka_topic_partition_list_new(1);
    rd_kafka_resp_err_t              e;

    (void)rd_kafka_poll_set_consumer(l->consumer);
    if (mapping_count(source) == 0)
        rd_kafka_topic_partition_list_add(topics, source->topic, RD_KAFKA_PARTITION_UA);
    for (uint32_t i = 0; i < mapping_count(source); i++)
        rd_kafka_topic_partition_list_add(topics, mapped_topic(source, i), RD_KAFKA_PARTITION_UA);
    l->check_ms = clock_monotonic_ms() + CHECK_INTERVAL_MS;
    e = rd_kafka_subscribe(l->consumer, topics);
    rd_kafka_topic_partition_list_destroy(topics);
    (void)snprintf(error, error_size, "%s", rd_kafka_err2str(e));
    return e == RD_KAFKA_RESP_ERR_NO_ERROR;
}

enum status kafka_consumer_open(struct kafka_service *k, void **link, char *error, size_t error_size)
{
    const struct kafka_source *source = k->place->parameters;
    struct link_kafka         *l = mem_zalloc(sizeof(*l));
    char                       group[300];

    l->place = k->place;
    l->service = k;
    l->ready_ms = k->place->is_source ? UINT64_MAX : 0;
    if (source)
        l->fetch_bytes = max_u64(reduced_fetch_bytes ? reduced_fetch_bytes : source->max_batch_bytes, FETCH_BYTES_MIN);
    k->link = l;
    k->answer_timeout_ms += source ? source->max_wait_time : 0;    /* a request may wait behind a fetch */
    if (source && mapping_count(source) <= 1)
        k->topic = mapping_count(source) == 1 ? mapped_topic(source, 0) : source->topic;
    if (k->topic && k->topic[0] == '^')    /* a regular expression */
        k->topic = NULL;
    (void)snprintf(group, sizeof(group), "%s-%s", k->default_group ? k->default_group : "emqx-kafka-consumer",
                   strchr(k->place->id, ':') + 1);
    l->consumer = open_consumer(l, source && *source->group_id ? source->group_id : group, error, error_size);
    l->commit_replies = l->consumer ? rd_kafka_queue_new(l->consumer) : NULL;
    if (l->consumer && (!source || subscribe(l, error, error_size))) {
        reduced_fetch_bytes = 0;
        *link = l;
        return ST_OK;
    }
    kafka_consumer_close(l);
    return ST_IO;
}

static enum status open_link(const struct connector_place *p, void **out, char *error, size_t error_size)
{
    return kafka_consumer_open(kafka_service_new(p), out, error, error_size);
}

/*
 * A login may join its group without the right to read, so a source with partitions waits for its first fetch. The wait
 * is limited, because librdkafka reports an empty fetch only if the server names the partition's end.
 */
bool kafka_consumer_is_ready(const void *link)
{
    const struct link_kafka *l = link;

    return clock_monotonic_ms() >= l->ready_ms;
}

bool kafka_consumer_check(void *link, char *error, size_t error_size)
{
    struct link_kafka *l = link;

    return !kafka_has_renewal(l->service, error, error_size) &&
           kafka_answers(l->consumer, l->service, error, error_size);
}

const struct connector_type connector_kafka_consumer = {
    .name = "kafka_consumer",
    .title = "Kafka, consumer",
    .server = kafka_server_schema,
    .source = kafka_source_schema,
    .inflight = 1,
    .validate = validate,
    .is_ready = kafka_consumer_is_ready,
    .open = open_link,
    .close = kafka_consumer_close,
    .check = kafka_consumer_check,
    .receive = kafka_consumer_receive,
};
