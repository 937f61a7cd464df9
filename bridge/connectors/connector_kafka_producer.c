/*
 * connector_kafka_producer.c - records become Kafka's messages.
 *
 * The producer is idempotent: what librdkafka repeats arrives once, and in order. What we
 * repeat, after a crash, has the same header record-id.
 *
 * Kafka accepts or rejects a record batch as a whole, and librdkafka reports the error for each of its messages. So no more is
 * handed over at once than fits into one batch for each partition: a rejected batch is then not overtaken by a later one.
 *
 * A message never times out in librdkafka, because sending it anew would give it another sequence number and store it twice.
 * When its answer is late, its record is postponed with the message as its flight. Its partition gets nothing more until the
 * answer is there, and the other partitions go on.
 */
#include <stdio.h>
#include <stdlib.h>

#include "bridge/connectors/kafka.h"
#include "bridge/delivery/bisect.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/base/list.h"
#include "broker/lib/base/mem.h"

#define ACTION(F)                                                                                     \
    F(STRING,   topic, "",                          IS(.required = true), "Kafka topic; may have placeholders.")      \
    F(RAW,      message, NULL,                      NULL, "{ key = \"${.clientid}\", value = \"${.}\", timestamp = \"${.timestamp}\" }.") \
    F(STRING, compression, "no_compression", IS(.one_of = "no_compression none gzip snappy lz4 zstd"),          \
      "Compression of batches. Event Hubs has no_compression and gzip.")                                        \
    F(STRING, partition_strategy, "auto", IS(.one_of = "auto random key_dispatch", .means = "key=key_dispatch"), \
      "key_dispatch: equal keys to one partition, and so in order. auto: the same, and by publisher if the key has " \
      "no value.")                                                                                                   \
    F(STRING, required_acks, "all_isr",                                                                         \
      IS(.one_of = "all_isr leader_only none",                                                                  \
         .means = "all=all_isr -1=all_isr 1=leader_only leader=leader_only 0=none"),                            \
      "all_isr, leader_only or none.")                                                                          \
    F(STRING,   kafka_headers, "",                  NULL, "Headers from a map: ${pub_props.User-Property}.")     \
    F(RAW,      kafka_ext_headers, NULL,            NULL, "[{ kafka_ext_header_key, kafka_ext_header_value }].") \
    F(STRING,   record_id_field, "",                NULL, "If set, the record gets a field of this name with its identity, for ${.} and other placeholders.") \
    F(BYTES,    max_batch_bytes, "896KB",           NULL, "Largest batch; a larger record goes alone.") \
    F(DURATION, max_linger_time, "0ms",             NULL, "No effect: see resource_opts.batch_time.") \
    F(BYTES,    max_linger_bytes, "10MB",           NULL, "No effect.")                               \
    F(UINT,     max_inflight, "10",                 NULL, "No effect: an idempotent producer uses five.")         \
    F(STRING,   kafka_header_value_encode_mode, "none", IS(.one_of = "none json"), "No effect.")                           \
    F(DURATION, partition_count_refresh_interval, "60s", NULL, "No effect.")                          \
    F(STRING,   partitions_limit, "all_partitions", NULL, "No effect.")                               \
    F(DURATION, max_batch_age, "infinity", "infinity", "No effect: see resource_opts.max_buffer_age.") \
    F(UINT, max_retries, "infinity", "infinity",                                                                \
      "No effect: a batch is retried until the server takes or refuses it.")                                    \
    F(DURATION, reconnect_delay, "2s", NULL, "No effect: see resource_opts.max_reconnect_interval.") \
    F(RAW, buffer, NULL, NULL, "Accepted; records wait in the action's queue on disk.") \
    F(STRING,   query_mode, "async",                IS(.one_of = "async sync"), "No effect.")                               \
    F(DURATION, sync_query_timeout, "5s",           NULL, "No effect.")
struct kafka_action {
    ACTION(CONF_SECTION_FIELD)
};
CONF_SECTION_SCHEMA(kafka_action, ACTION)

/* clang-format off */
#define MESSAGE(F) \
    F(STRING, key, "${.clientid}", NULL, "Template of the key.") \
    F(STRING, value, "${.}", NULL, "Template of the value.") \
    F(STRING, timestamp, "${.timestamp}", NULL, "Template of the time, in milliseconds.")
CONF_SECTION(kafka_message, MESSAGE)
CONF_RAW_FIELDS(kafka_action, message, kafka_message)

#define HEADER(F) \
    F(STRING, kafka_ext_header_key, "", IS(.required = true), "Template of the name.") \
    F(STRING, kafka_ext_header_value, "", NULL, "Template of the value.")
CONF_SECTION(kafka_ext_header, HEADER)
CONF_RAW_FIELDS(kafka_action, kafka_ext_headers[], kafka_ext_header)

#define BUFFER(F) \
    F(STRING, mode, "memory", IS(.one_of = "memory disk hybrid"), "No effect: records wait in the action's queue on disk.") \
    F(BYTES, per_partition_limit, "256MB", NULL, "No effect: see resource_opts.max_buffer_bytes.") \
    F(BYTES, segment_bytes, "10MB", NULL, "No effect.") \
    F(BOOL, memory_overload_protection, "true", NULL, "No effect.")
CONF_SECTION(kafka_buffer, BUFFER)
CONF_RAW_FIELDS(kafka_action, buffer, kafka_buffer)
/* clang-format on */

enum {
    HEADERS_MAX = 32,
    TOPIC_NAME_MAX = 249,
    RECORD_OVERHEAD = 64,      /* bytes of lengths, offset and time; more than enough also for a batch's header */
    HEADER_OVERHEAD = 10,
    MESSAGE_MAX = 1000000000,  /* librdkafka's highest limit: the server decides */
    LINGER_MS = 900,           /* rd_kafka_flush() ends it */
    PARTITION_SLOTS = 64,      /* partitions that share a slot count as one */
    ANSWER_WAIT_MS = 1000,     /* a later answer postpones its records */
    REQUEST_TIMEOUT_MS = 60000,    /* at least; Event Hubs may hold a request for so long */
    LINE_WINDOW_MIN = 128 * KIB,
    LINE_FAST_MS = 10000,
    LINE_MOVING_MS = 5000,
};

/* A message that librdkafka has got, until its record is judged. */
struct flight {
    struct node           link;         /* in link_kafka.flights or .late_flights */
    struct delivery_item *item;         /* of the request at hand; NULL: it is late */
    uint64_t              topic_hash;
    int32_t               partition;    /* RD_KAFKA_PARTITION_UA: not known yet */
    uint64_t              sent_ms;
    size_t                sent_bytes;   /* since the last flush, with its own */
    bool                  is_answered;
    rd_kafka_resp_err_t   error;
    size_t                dispatch_len;
    char                  dispatch_key[];    /* chooses the partition; librdkafka may ask for it later */
};

/* Bytes that librdkafka has got since the last flush. */
struct batch_fill {
    size_t of_slot[PARTITION_SLOTS];
    size_t fullest;       /* of those */
    size_t total;
    size_t unassigned;    /* they may go to any partition */
};

struct link_kafka {
    const struct connector_place *place;
    rd_kafka_t                   *producer;
    struct kafka_service         *service;
    struct text_template         *topic, *key, *value, *timestamp, *headers;
    struct {
        struct text_template *name, *value;
    } more[HEADERS_MAX];
    size_t                        more_count;
    struct buffer                 key_text, value_text;    /* of the record at hand */
    struct view                   dispatch_key;            /* likewise */
    struct list                   late_flights;            /* their records are postponed */
    size_t                        line_window;             /* see adapt_line_window() */
    /* of the batch at hand */
    struct batch              *delivery;
    struct list                   flights;                 /* their answers are waited for */
    struct buffer                 stopped_parts;           /* uint64_t each: they have a postponed record in this batch */
    uint64_t                      answer_wait_ms;
    struct batch_fill             fill;
    enum request_result           result;
};

static void free_flight(struct flight *f)
{
    list_remove(&f->link);
    free(f);
}

void kafka_producer_close(void *link)
{
    struct link_kafka *l = link;

    if (l->producer) {
        (void)rd_kafka_purge(l->producer,
                             RD_KAFKA_PURGE_F_QUEUE | RD_KAFKA_PURGE_F_INFLIGHT | RD_KAFKA_PURGE_F_NON_BLOCKING);
        rd_kafka_destroy(l->producer);
    }
    LIST_FOREACH(n, &l->late_flights)
        free(NODE_OWNER(n, struct flight, link));
    buffer_fini(&l->stopped_parts);
    template_free(l->topic);
    template_free(l->key);
    template_free(l->value);
    template_free(l->timestamp);
    template_free(l->headers);
    for (size_t i = 0; i < l->more_count; i++) {
        template_free(l->more[i].name);
        template_free(l->more[i].value);
    }
    buffer_fini(&l->key_text);
    buffer_fini(&l->value_text);
    kafka_service_free(l->service);
    free(l);
}

/* ---- partitions ---- */

static uint64_t part_of(uint64_t topic_hash, int32_t partition)
{
    return hash_view((struct view){ (const char *)&(uint64_t){ topic_hash + (uint64_t)partition }, sizeof(uint64_t) });
}

static bool is_stopped(const struct link_kafka *l, uint64_t part)
{
    for (struct view rest = buffer_view(&l->stopped_parts); rest.len > 0; rest = view_skip(rest, sizeof(part)))
        if (memcmp(rest.p, &part, sizeof(part)) == 0)
            return true;
    return false;
}

static bool must_wait(const struct link_kafka *l, const struct delivery_item *item, uint64_t topic_hash,
                      int32_t partition)
{
    uint64_t part = part_of(topic_hash, partition);

    return is_stopped(l, part) || delivery_part_waits(l->delivery, item, part);
}

static void postpone(struct link_kafka *l, struct delivery_item *item, uint64_t topic_hash, int32_t partition)
{
    item->outcome = DELIVERY_POSTPONED;
    item->part = part_of(topic_hash, partition);
    if (!is_stopped(l, item->part))
        buffer_append(&l->stopped_parts, &item->part, sizeof(item->part));
}

/* rd_kafka_producev() calls the partitioner, unless the topic's metadata is still missing or the message has no key. In the
 * first case a thread of librdkafka calls it later, and there `link` is NULL. */
static _Thread_local struct {
    const struct link_kafka *link;
    const struct delivery_item *item;
    uint64_t                 topic_hash;
    int32_t                  partition;
    bool                     must_wait;
} choice;

/* Returning `count` makes rd_kafka_producev() fail. */
static int32_t choose(int32_t partition, int32_t count)
{
    choice.partition = partition;
    choice.must_wait = choice.link && must_wait(choice.link, choice.item, choice.topic_hash, partition);
    return choice.must_wait ? count : partition;
}

static int32_t choose_by_key(const rd_kafka_topic_t *topic, const void *key, size_t len, int32_t count, void *of_topic,
                             void *of_message)
{
    return choose(rd_kafka_msg_partitioner_murmur2_random(topic, key, len, count, of_topic, of_message), count);
}

static int32_t choose_by_dispatch_key(const rd_kafka_topic_t *topic, UNUSED const void *key, UNUSED size_t len,
                                      int32_t count, void *of_topic, void *of_message)
{
    const struct flight *f = of_message;

    return choose(
        rd_kafka_msg_partitioner_murmur2(topic, f->dispatch_key, f->dispatch_len, count, of_topic, of_message), count);
}

static int32_t choose_at_random(const rd_kafka_topic_t *topic, const void *key, size_t len, int32_t count,
                                void *of_topic, void *of_message)
{
    int32_t first = rd_kafka_msg_partitioner_random(topic, key, len, count, of_topic, of_message), chosen = count;

    for (int32_t i = 0; i < count && chosen == count; i++)
        chosen = choose((first + i) % count, count);
    return chosen;
}

static void add_to_fill(struct batch_fill *fill, int32_t partition, size_t bytes)
{
    fill->total += bytes;
    if (partition < 0) {
        fill->unassigned += bytes;
        return;
    }
    fill->of_slot[partition % PARTITION_SLOTS] += bytes;
    fill->fullest = max_size(fill->fullest, fill->of_slot[partition % PARTITION_SLOTS]);
}

/* ---- one record ---- */

static enum request_result classify(const struct link_kafka *l, rd_kafka_resp_err_t e)
{
    switch (e) {
    case RD_KAFKA_RESP_ERR_MSG_SIZE_TOO_LARGE:
    case RD_KAFKA_RESP_ERR_RECORD_LIST_TOO_LARGE:
    case RD_KAFKA_RESP_ERR_INVALID_MSG_SIZE:
    case RD_KAFKA_RESP_ERR_INVALID_TIMESTAMP:
    case RD_KAFKA_RESP_ERR_INVALID_RECORD: return REQUEST_REFUSED;
    case RD_KAFKA_RESP_ERR__UNKNOWN_TOPIC:
    case RD_KAFKA_RESP_ERR_UNKNOWN_TOPIC_OR_PART:
    case RD_KAFKA_RESP_ERR_TOPIC_EXCEPTION:
    case RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED:    /* only a record that names its topic can be at fault */
        return l->service->topic ? REQUEST_RECONNECT : REQUEST_DOUBTED;
    case RD_KAFKA_RESP_ERR_INVALID_PRODUCER_ID_MAPPING: return REQUEST_RECONNECT; /* librdkafka would keep the ID */
    case RD_KAFKA_RESP_ERR_POLICY_VIOLATION: return REQUEST_DOUBTED;
    default: return REQUEST_POSTPONED;
    }
}

static enum request_result judge_error(struct link_kafka *l, rd_kafka_resp_err_t e, char *text, size_t size)
{
    return kafka_describe(l->service, e, text, size) ? REQUEST_UNAVAILABLE : classify(l, e);
}

/* An error of a partition postpones the record. Of the other errors, the one that blames the record least counts. */
static void note_error(struct link_kafka *l, struct delivery_item *item, const struct flight *f)
{
    char                text[sizeof(l->delivery->error)];
    enum request_result result = judge_error(l, f->error, text, sizeof(text));

    if (result == REQUEST_POSTPONED) {
        delivery_judge(l->delivery, item, DELIVERY_POSTPONED, "partition %d: %s", (int)f->partition, text);
        postpone(l, item, f->topic_hash, f->partition);
    } else if (result > l->result) {
        l->result = result;
        memcpy(l->delivery->error, text, sizeof(text));
    }
}

/* librdkafka ends a request after five minutes, also while the line carries it, and then repeats it whole. So no more bytes are
 * handed over at once than the line has been seen to carry well within that time. */
static void adapt_line_window(struct link_kafka *l, const struct flight *accepted)
{
    uint64_t took_ms = clock_monotonic_ms() - accepted->sent_ms;

    if (took_ms < LINE_FAST_MS)
        l->line_window = max_size(l->line_window, 4 * accepted->sent_bytes);
    else if (took_ms > REQUEST_TIMEOUT_MS / 2)
        l->line_window = LINE_WINDOW_MIN;
}

static void on_delivered(rd_kafka_t *k, const rd_kafka_message_t *m, void *opaque)
{
    struct flight *f = m->_private;

    (void)k;
    f->is_answered = true;
    f->error = m->err;
    if (m->err == RD_KAFKA_RESP_ERR_NO_ERROR)
        adapt_line_window(((struct kafka_service *)opaque)->link, f);
    if (!f->item)
        return;    /* collect_late_answer() takes it */
    f->partition = m->partition;
    if (m->err == RD_KAFKA_RESP_ERR_NO_ERROR)
        f->item->outcome = DELIVERY_DONE;
    else
        note_error(((struct kafka_service *)opaque)->link, f->item, f);
    free_flight(f);
}

static void keep_in_flight(struct link_kafka *l, struct delivery_item *item, struct flight *f)
{
    char cause[sizeof(l->delivery->error) - 40];

    item->flight = f;
    postpone(l, item, f->topic_hash, f->partition);
    if (l->delivery->error[0])
        return;
    (void)kafka_describe(l->service, RD_KAFKA_RESP_ERR__IN_PROGRESS, cause, sizeof(cause));
    if (f->partition == RD_KAFKA_PARTITION_UA)
        (void)snprintf(l->delivery->error, sizeof(l->delivery->error), "%s", cause);
    else
        (void)snprintf(l->delivery->error, sizeof(l->delivery->error), "partition %d: %s", (int)f->partition, cause);
}

/* False: the record has to be sent again, because only a rejection of the request at hand can be narrowed down. */
static bool collect_late_answer(struct link_kafka *l, struct delivery_item *item)
{
    struct flight *f = item->flight;
    char           text[sizeof(l->delivery->error)];
    bool           is_judged = true;

    if (!f->is_answered) {
        keep_in_flight(l, item, f);
        return true;
    }
    if (f->error == RD_KAFKA_RESP_ERR_NO_ERROR) {
        item->outcome = DELIVERY_DONE;
    } else if (judge_error(l, f->error, text, sizeof(text)) >= REQUEST_POSTPONED) {
        note_error(l, item, f);
    } else {
        l->answer_wait_ms = REQUEST_TIMEOUT_MS;
        is_judged = false;
    }
    item->flight = NULL;
    free_flight(f);
    return is_judged;
}

static void add_header(rd_kafka_headers_t *all, struct view name, struct view value)
{
    (void)rd_kafka_header_add(all, name.p, (ssize_t)name.len, value.p, (ssize_t)value.len);
}

static void add_map(struct link_kafka *l, struct batch *d, const struct delivery_item *item, rd_kafka_headers_t *all)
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

static rd_kafka_headers_t *make_headers(struct link_kafka *l, struct batch *d, const struct delivery_item *item,
                                        const char *identity)
{
    rd_kafka_headers_t *all = rd_kafka_headers_new(4);
    struct buffer       name, value;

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
    add_header(all, VIEW("record-id"), view_of(identity));
    return all;
}

static bool is_topic_name(struct view name)
{
    static const char legal[] = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._-";

    for (size_t i = 0; i < name.len; i++)
        if (!name.p[i] || !strchr(legal, name.p[i]))
            return false;
    return name.len > 0 && name.len <= TOPIC_NAME_MAX && !view_eq_str(name, ".") && !view_eq_str(name, "..");
}

static size_t headers_size(const rd_kafka_headers_t *all)
{
    const char *name;
    const void *value;
    size_t      len, bytes = 0;

    for (size_t i = 0; rd_kafka_header_get_all(all, i, &name, &value, &len) == RD_KAFKA_RESP_ERR_NO_ERROR; i++)
        bytes += strlen(name) + len + HEADER_OVERHEAD;
    return bytes;
}

/* librdkafka would repeat such a request whole, for ever. A new client begins with the smallest window. */
static bool has_request_too_large_for_line(struct link_kafka *l)
{
    if (!atomic_exchange(&l->service->has_timed_out, false))
        return false;
    LIST_FOREACH(n, &l->late_flights) {
        const struct flight *f = NODE_OWNER(n, struct flight, link);

        if (!f->is_answered && f->sent_bytes > LINE_WINDOW_MIN)
            return clock_monotonic_ms() < l->service->progress.sent_ms + REQUEST_TIMEOUT_MS;
    }
    return false;
}

static bool attend_service(struct link_kafka *l)
{
    l->service->is_waiting = !list_empty(&l->late_flights);
    if (has_request_too_large_for_line(l)) {
        (void)snprintf(l->delivery->error, sizeof(l->delivery->error), "a batch took the line more than five minutes");
        l->result = REQUEST_RECONNECT;
    }
    if (l->result != REQUEST_RECONNECT &&
        !kafka_attend(l->service, l->producer, l->delivery->error, sizeof(l->delivery->error)))
        l->result = REQUEST_RECONNECT;
    return l->result != REQUEST_RECONNECT;
}

static void flush(struct link_kafka *l)
{
    uint64_t until_ms = clock_monotonic_ms() + l->answer_wait_ms;

    if (!list_empty(&l->flights))
        l->service->produced_ms = clock_monotonic_ms();
    while (!list_empty(&l->flights) && clock_monotonic_ms() < until_ms && !atomic_load(l->place->stopping) &&
           attend_service(l))
        (void)rd_kafka_flush(l->producer, list_empty(&l->late_flights) ? 100 : 5);    /* it waits for the late ones too */
    LIST_FOREACH(n, &l->flights) {
        struct flight *f = NODE_OWNER(n, struct flight, link);

        keep_in_flight(l, f->item, f);
        f->item = NULL;
    }
    list_splice_back(&l->late_flights, &l->flights);
    l->fill = (struct batch_fill){ 0 };
}

static struct view render(struct batch *d, const struct delivery_item *item, const struct text_template *t,
                          struct buffer *room)
{
    buffer_clear(room);
    delivery_text(d, item, t, room);
    return buffer_view(room);
}

static int64_t timestamp_of(struct link_kafka *l, struct batch *d, const struct delivery_item *item)
{
    double ms;
    bool   given = text_is_number(render(d, item, l->timestamp, &l->value_text), &ms) && ms > -9e18 && ms < 9e18;

    return given ? (int64_t)ms : (int64_t)item->time_ms;
}

/* Changes a copy of the members, and replaces a field of the same name. */
static void set_field(struct batch *d, struct value *map, struct view name, struct view text)
{
    struct member *members;
    size_t         count = 0;

    if (map->type != VALUE_MAP)
        return;
    members = arena_alloc(&d->eval->arena, (map->count + 1) * sizeof(*members));
    for (size_t i = 0; i < map->count; i++)
        if (!view_eq(map->members[i].key, name))
            members[count++] = map->members[i];
    members[count++] = (struct member){ name, value_string(text) };
    *map = (struct value){ .type = VALUE_MAP, .members = members, .count = count };
}

/* A key whose placeholders are all missing or null is the same text for every publisher. */
static bool key_has_value(const struct link_kafka *l, struct batch *d, const struct delivery_item *item)
{
    bool         has_value = template_name_count(l->key) == 0;
    struct value v;

    for (size_t i = 0; !has_value && i < template_name_count(l->key); i++)
        has_value = delivery_value(d, item, l->key, i, &v) && v.type != VALUE_NULL;
    return has_value && buffer_len(&l->key_text) > 0;
}

/* Takes over the headers if it returns true. */
static bool hand_over(struct link_kafka *l, struct delivery_item *item, const char *topic, int64_t timestamp,
                      rd_kafka_headers_t *headers)
{
    struct view    key = buffer_view(&l->key_text), value = buffer_view(&l->value_text);
    struct flight *f = mem_alloc(sizeof(*f) + l->dispatch_key.len);
    rd_kafka_resp_err_t e = RD_KAFKA_RESP_ERR_NO_ERROR;

    *f = (struct flight){ .item = item, .topic_hash = hash_view(view_of(topic)), .sent_ms = clock_monotonic_ms(), .sent_bytes = l->fill.total + key.len + value.len };
    f->dispatch_len = l->dispatch_key.len;
    if (f->dispatch_len > 0)
        memcpy(f->dispatch_key, l->dispatch_key.p, f->dispatch_len);
    choice.link = l;
    choice.item = item;
    choice.topic_hash = f->topic_hash;
    (void)choose(RD_KAFKA_PARTITION_UA, 0);    /* a record without a partition holds up its whole topic */
    if (!choice.must_wait)
        e = rd_kafka_producev(l->producer, RD_KAFKA_V_TOPIC(topic), RD_KAFKA_V_MSGFLAGS(RD_KAFKA_MSG_F_COPY),
                              RD_KAFKA_V_KEY(key.p, key.len), RD_KAFKA_V_VALUE((void *)(uintptr_t)value.p, value.len),
                              RD_KAFKA_V_TIMESTAMP(timestamp), RD_KAFKA_V_HEADERS(headers), RD_KAFKA_V_OPAQUE(f),
                              RD_KAFKA_V_END);
    choice.link = NULL;
    f->partition = choice.partition;
    f->error = e;
    if (!choice.must_wait && e == RD_KAFKA_RESP_ERR_NO_ERROR) {
        list_push_back(&l->flights, &f->link);
        return true;
    }
    if (choice.must_wait)
        postpone(l, item, f->topic_hash, f->partition);
    else
        note_error(l, item, f);
    free(f);
    return false;
}

static void produce(struct link_kafka *l, struct batch *d, struct delivery_item *item, const char *topic)
{
    const struct kafka_action *a = l->place->parameters;
    struct delivery_item       source = *item;    /* of the templates */
    char                       identity[300];
    rd_kafka_headers_t        *headers;
    int64_t                    timestamp;
    size_t                     bytes = RECORD_OVERHEAD;

    delivery_identity(l->place, item, identity, sizeof(identity));
    if (*a->record_id_field)
        set_field(d, &source.selected, view_of(a->record_id_field), view_of(identity));
    headers = make_headers(l, d, &source, identity);
    timestamp = timestamp_of(l, d, &source);
    bytes += render(d, &source, l->key, &l->key_text).len + headers_size(headers);
    bytes += render(d, &source, l->value, &l->value_text).len;
    if (strcmp(a->partition_strategy, "auto") == 0)
        l->dispatch_key = key_has_value(l, d, &source) ? buffer_view(&l->key_text) : item->key;
    if (l->fill.fullest + l->fill.unassigned + bytes + RECORD_OVERHEAD > a->max_batch_bytes ||
        l->fill.total + bytes > l->line_window)
        flush(l);
    if (l->result == REQUEST_ACCEPTED && delivery_is_rendered(d, item) && hand_over(l, item, topic, timestamp, headers))
        add_to_fill(&l->fill, choice.partition, bytes);
    else
        rd_kafka_headers_destroy(headers);
}

static enum request_result produce_all(void *link, struct batch *d, struct delivery_item *const *items, size_t count)
{
    struct link_kafka *l = link;
    struct buffer      topic;

    buffer_init(&topic);
    l->result = REQUEST_ACCEPTED;
    if (attend_service(l) && !list_empty(&l->late_flights))
        (void)rd_kafka_poll(l->producer, 0);
    for (size_t i = 0; i < count; i++) {
        if ((items[i]->flight && collect_late_answer(l, items[i])) || l->result != REQUEST_ACCEPTED)
            continue;
        buffer_clear(&topic);
        delivery_text(d, items[i], l->topic, &topic);
        if (is_topic_name(buffer_view(&topic))) {
            buffer_append(&topic, "", 1);
            produce(l, d, items[i], buffer_view(&topic).p);
        } else {
            delivery_judge(d, items[i], DELIVERY_REFUSED,
                           "a Kafka topic name has only letters, digits and ._-, not \"%.*s\"",
                           (int)min_size(buffer_len(&topic), 80), buffer_view(&topic).p);
        }
    }
    flush(l);
    buffer_fini(&topic);
    if (l->result != REQUEST_RECONNECT &&
        rd_kafka_fatal_error(l->producer, d->error, sizeof(d->error)) != RD_KAFKA_RESP_ERR_NO_ERROR)
        return REQUEST_RECONNECT;
    return l->result;
}

/* A new client would send the unanswered messages a second time, so it waits for their answers. */
static bool needs_new_client(struct link_kafka *l, char *error, size_t error_size)
{
    return list_empty(&l->late_flights) && kafka_has_renewal(l->service, error, error_size);
}

bool kafka_producer_send(void *link, struct batch *d)
{
    struct link_kafka *l = link;

    d->reconnect = needs_new_client(l, d->error, sizeof(d->error));
    if (d->reconnect)
        return false;
    l->delivery = d;
    l->answer_wait_ms = ANSWER_WAIT_MS;
    buffer_clear(&l->stopped_parts);
    d->is_moving = clock_monotonic_ms() < l->service->progress.sent_ms + LINE_MOVING_MS;
    return bisect_send(link, d, produce_all);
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

const char *kafka_action_compression(const void *parameters)
{
    return ((const struct kafka_action *)parameters)->compression;
}

const char *kafka_action_required_acks(const void *parameters)
{
    return ((const struct kafka_action *)parameters)->required_acks;
}

bool kafka_producer_validate(const struct connector_place *p, struct buffer *why)
{
    const struct kafka_action *a = p->parameters;

    if (a && !strstr(a->topic, "${") && !is_topic_name(view_of(a->topic)))
        buffer_printf(why, "topic should have 1 to %d letters, digits and ._-", TOPIC_NAME_MAX);
    else if (a && a->kafka_ext_headers && a->kafka_ext_headers->type == CONF_V_ARRAY &&
             a->kafka_ext_headers->count > HEADERS_MAX)
        buffer_printf(why, "kafka_ext_headers has more than %d entries", HEADERS_MAX);
    else
        return true;
    return false;
}

static bool validate(const struct connector_place *p, struct buffer *why)
{
    return kafka_producer_validate(p, why) && kafka_validate(p, why);
}

static void read_action(struct link_kafka *l, struct kafka_settings *s)
{
    const struct kafka_action *a = l->place->parameters;
    bool                       is_auto = a && strcmp(a->partition_strategy, "auto") == 0;
    bool                       all = !a || strcmp(a->required_acks, "all_isr") == 0;

    kafka_set_number(s, "message.timeout.ms", 0);
    kafka_set(s, "enable.idempotence", all ? "true" : "false");
    kafka_set(s, "queue.buffering.max.messages", "100000");
    if (!a)
        return;
    if (!all)
        kafka_set(s, "acks", strcmp(a->required_acks, "none") == 0 ? "0" : "1");
    kafka_set(s, "compression.codec", strcmp(a->compression, "no_compression") == 0 ? "none" : a->compression);
    /* Setting message.timeout.ms has created the default topic settings. */
    rd_kafka_topic_conf_set_partitioner_cb(rd_kafka_conf_get_default_topic_conf(s->conf),
                                           is_auto ? choose_by_dispatch_key
                                           : strcmp(a->partition_strategy, "key_dispatch") == 0 ? choose_by_key
                                                                                                : choose_at_random);
    if (is_auto)    /* else librdkafka itself chooses for a message without a key */
        kafka_set_number(s, "sticky.partitioning.linger.ms", 0);
    kafka_set_number(s, "linger.ms", LINGER_MS);
    kafka_set_number(s, "batch.size", min_u64(max_u64(a->max_batch_bytes, 1000), MESSAGE_MAX));
    kafka_set_number(s, "message.max.bytes", MESSAGE_MAX);
    kafka_set_number(s, "topic.metadata.propagation.max.ms", 5000); /* a record for a missing topic waits so long */
    l->topic = template_new(view_of(a->topic));
    l->service->topic = template_name_count(l->topic) == 0 ? a->topic : NULL;
    l->key = member(a->message, "key", "${.clientid}");
    l->value = member(a->message, "value", "${.}");
    l->timestamp = member(a->message, "timestamp", "${.timestamp}");
    l->headers = *a->kafka_headers ? template_new(view_of(a->kafka_headers)) : NULL;
    read_more_headers(l, a->kafka_ext_headers);
}

enum status kafka_producer_open(struct kafka_service *k, void **link, char *error, size_t error_size)
{
    struct kafka_settings s = { .conf = rd_kafka_conf_new() };
    struct link_kafka    *l = mem_zalloc(sizeof(*l));

    l->place = k->place;
    l->service = k;
    l->line_window = LINE_WINDOW_MIN;
    k->link = l;
    list_init(&l->flights);
    list_init(&l->late_flights);
    rd_kafka_conf_set_dr_msg_cb(s.conf, on_delivered);
    read_action(l, &s);
    l->producer = kafka_open(&s, RD_KAFKA_PRODUCER, k, error, error_size);
    if (l->producer) {
        *link = l;
        return ST_OK;
    }
    kafka_producer_close(l);
    return s.error[0] ? ST_INVALID : ST_IO;
}

static enum status open_link(const struct connector_place *p, void **out, char *error, size_t error_size)
{
    return kafka_producer_open(kafka_service_new(p), out, error, error_size);
}

bool kafka_producer_check(void *link, char *error, size_t error_size)
{
    struct link_kafka *l = link;

    l->service->is_waiting = !list_empty(&l->late_flights);
    return !needs_new_client(l, error, error_size) && kafka_answers(l->producer, l->service, error, error_size) &&
           rd_kafka_fatal_error(l->producer, error, error_size) == RD_KAFKA_RESP_ERR_NO_ERROR;
}

const struct connector_type connector_kafka_producer = {
    .name = "kafka_producer",
    .title = "Kafka",
    .server = kafka_server_schema,
    .action = kafka_action_schema,
    .inflight = 1000,
    .validate = validate,
    .open = open_link,
    .close = kafka_producer_close,
    .check = kafka_producer_check,
    .send = kafka_producer_send,
};
