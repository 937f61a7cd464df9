/* collection_append.c - which collections take a message, and with which keys. */
#include "broker/core/durable/stream/collection_append.h"

#include <inttypes.h>
#include <stdlib.h>

#include "auth/client_info.h"
#include "broker/core/broker.h"
#include "broker/core/delayed/delayed_sender.h"
#include "broker/core/durable/durable_parts.h"
#include "broker/core/durable/feed/log_channel.h"
#include "broker/core/durable/stream/collection.h"
#include "broker/core/durable/stream/stream_worker.h"
#include "broker/core/protocol/connection.h"
#include "broker/core/routing/topic_index.h"
#include "broker/core/session/session.h"
#include "broker/core/worker.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/metrics.h"
#include "broker/lib/base/random.h"
#include "broker/lib/expr/variform.h"
#include "broker/lib/mqtt/message_stamp.h"
#include "broker/lib/mqtt/property.h"
#include "storage/shard/collection/annex.h"

enum {
    TRAILS = 4096,
    TRAIL_US = 5 * 1000 * 1000, /* an earlier message is taken to be in its index by then */
    ENTRIES_MAX = 32 * KIB,
    RESERVATIONS = 8,
};

struct by_filter {
    uint64_t           hash;
    struct collection *collection;
    bool               is_wide;
};

/* Where a publisher's last message in a wide collection went. */
struct trail {
    uint64_t origin_us;
    uint32_t tag;
    uint16_t shard;
};

/* The stamp that rules have seen for a message that is still to be stored. Rules that republish nest, so there are several. */
struct reservation {
    struct message *message;    /* one reference, so that no other message has its address; NULL: free */
    uint64_t        origin_us;
};

struct annex_writer {
    uint64_t               version; /* of the registry, as copied here */
    struct collection_list all;
    struct by_filter      *filters; /* by ascending hash */
    uint64_t               last_us;
    struct buffer          entries, key, sender, result;
    struct reservation     reserved[RESERVATIONS];
    struct trail           trails[TRAILS];
};

void annex_writer_free(struct annex_writer *a)
{
    if (!a)
        return;
    collection_list_fini(&a->all);
    for (size_t i = 0; i < RESERVATIONS; i++)
        message_unref(a->reserved[i].message);
    free(a->filters);
    buffer_fini(&a->entries);
    buffer_fini(&a->key);
    buffer_fini(&a->sender);
    buffer_fini(&a->result);
    free(a);
}

static int by_hash(const void *a, const void *b)
{
    const struct by_filter *x = a, *y = b;

    return (x->hash > y->hash) - (x->hash < y->hash);
}

static struct annex_writer *current_writer(struct worker *w, uint64_t version)
{
    struct stream_worker *sw = w->durable->streams;
    struct annex_writer  *a = sw->annexes ? sw->annexes : mem_zalloc(sizeof(*a));
    uint16_t              shard;

    sw->annexes = a;
    if (LIKELY(a->version == version))
        return a;
    a->version = version;
    collection_list_fini(&a->all);
    a->all = collections_list(w->broker);
    a->filters = mem_realloc(a->filters, (a->all.count + 1) * sizeof(*a->filters));
    for (size_t i = 0; i < a->all.count; i++) {
        struct collection *c = a->all.items[i];

        a->filters[i] = (struct by_filter){ hash_view(c->filter), c, !placement_filter(&w->broker->durable->placement, c->filter, &shard) };
    }
    qsort(a->filters, a->all.count, sizeof(*a->filters), by_hash);
    return a;
}

/* ---- the variables of a key expression ---- */

struct annotation {
    struct annex_writer      *writer;
    const struct message     *message;
    const struct client_info *client; /* NULL: it is not connected */
    struct view               sender;
    uint64_t                  origin_us;
    uint16_t                  shard;
    const char               *expression; /* whose key is in writer->key */
    uint64_t                  after_us;   /* a predecessor that is not written yet, */
    uint32_t                  after_mask; /* and the collections that have it */
    bool                      is_taken[COLLECTION_KINDS];
};

static struct view property_named(const struct message *m, struct view name)
{
    static const struct {
        const char *name;
        uint8_t     id;
    } named[] = { { "Content-Type", PROP_CONTENT_TYPE }, { "Response-Topic", PROP_RESPONSE_TOPIC }, { "Correlation-Data", PROP_CORRELATION_DATA } };
    struct view     props = message_props(m), prefix = VIEW("User-Property."), found = VIEW_NONE;
    struct property p;

    while (props_next(&props, &p)) {
        if (p.id == PROP_USER_PROPERTY && view_starts_with(name, prefix) &&
            view_eq(view_skip(name, prefix.len), p.value))
            found = p.second; /* the last one counts, as in EMQX */
        for (size_t i = 0; i < ARRAY_LEN(named); i++) {
            if (p.id == named[i].id && view_eq_str(name, named[i].name))
                found = p.value;
        }
    }
    return found;
}

static struct view attribute_named(const struct client_info *ci, struct view name)
{
    for (const struct client_attr *a = ci ? client_info_attrs(ci) : NULL; a; a = a->next) {
        if (view_eq(a->name, name))
            return a->value;
    }
    return VIEW_NONE;
}

static struct view header_named(const struct annotation *n, struct view name, char *room, size_t size)
{
    size_t id_len = view_find(n->sender, '\0');

    if (view_starts_with(name, VIEW("properties.")))
        return property_named(n->message, view_skip(name, strlen("properties.")));
    if (view_starts_with(name, VIEW("client_attrs.")))
        return attribute_named(n->client, view_skip(name, strlen("client_attrs.")));
    if (view_eq_str(name, "username") && id_len + 1 < n->sender.len)
        return (struct view){ n->sender.p + id_len + 1, view_find(view_skip(n->sender, id_len + 1), '\0') };
    if (view_eq_str(name, "peerhost") && n->client)
        return (struct view){ room, client_info_peer_host(n->client, room, size) };
    if (view_eq_str(name, "peername") && n->client)
        return (struct view){ room, client_info_peer(n->client, room, size) };
    return VIEW_NONE;
}

static enum variform_kind look_up(void *arg, struct view variable, struct buffer *out)
{
    const struct annotation *n = arg;
    const struct message    *m = n->message;
    struct view              name = view_skip(variable, strlen("message.")), value = VIEW("");
    char                     room[80];

    if (view_eq_str(name, "topic"))
        value = message_topic(m);
    else if (view_eq_str(name, "payload"))
        value = message_payload(m);
    else if (view_eq_str(name, "from"))
        value = (struct view){ n->sender.p, view_find(n->sender, '\0') };
    else if (view_starts_with(name, VIEW("headers.")))
        value = header_named(n, view_skip(name, strlen("headers.")), room, sizeof(room));
    else if (view_starts_with(name, VIEW("flags.")))
        value = view_of(view_eq_str(name, "flags.retain") && m->flags & MESSAGE_RETAIN ? "true" : "false");
    else if (view_eq_str(name, "qos"))
        buffer_printf(out, "%u", m->qos);
    else if (view_eq_str(name, "timestamp"))
        buffer_printf(out, "%" PRIu64, stream_stamp_to_unix(n->origin_us) / 1000);
    else /* message.id */
        buffer_printf(out, "%016" PRIX64 "%016" PRIX64, n->origin_us, random_u64());
    if (value.len)
        buffer_append_view(out, value);
    return value.p ? VARIFORM_TEXT : VARIFORM_UNDEFINED;
}

/* ---- entries ---- */

static void add_key(struct annotation *n, const struct collection *c)
{
    struct annex_writer *a = n->writer;
    char                 error[160] = "the key is longer than 1024 bytes, or all keys together than 32 KB";

    if (n->expression && strcmp(n->expression, c->key_expression) == 0) {
        annex_add_same_key(&a->entries, c->rules.id);
        return;
    }
    buffer_clear(&a->key);
    if (variform_eval(c->key, look_up, n, &a->key, error, sizeof(error)) == ST_OK &&
        buffer_len(&a->key) <= ANNEX_KEY_MAX && buffer_len(&a->entries) < ENTRIES_MAX) {
        annex_add_key(&a->entries, c->rules.id, buffer_view(&a->key));
        n->expression = c->key_expression;
        return;
    }
    metric_inc(METRIC_STREAMS_KEY_ERRORS);
    log_limited(LOG_WARN, NULL, "key_expression_failed kind=%s name=\"%s\" topic=\"%.*s\" reason=\"%s\"",
                collection_kind_name(c->kind), c->name.p, VIEW_ARG(message_topic(n->message)), error);
}

static void flush_predecessor(struct annotation *n)
{
    if (n->after_mask)
        annex_add_predecessor(&n->writer->entries, n->after_mask, n->after_us);
    n->after_mask = 0;
}

/* Shards commit independently, so a reader has to know when a publisher's previous message lies in another one. */
static void follow_trail(struct annotation *n, const struct collection *c)
{
    uint64_t      hash = hash_mix(n->message->publisher ^ UINT64_C(0x9e3779b97f4a7c15), c->rules.id | 1);
    struct trail *t = &n->writer->trails[hash % TRAILS];

    if (t->tag == (uint32_t)(hash >> 32) && t->shard != n->shard && n->origin_us - t->origin_us < TRAIL_US) {
        if (t->origin_us != n->after_us)
            flush_predecessor(n);
        n->after_us = t->origin_us;
        n->after_mask |= annex_bit(c->rules.id);
    }
    *t = (struct trail){ n->origin_us, (uint32_t)(hash >> 32), n->shard };
}

static uint64_t next_stamp(struct annex_writer *a)
{
    return a->last_us = max_u64(a->last_us + 1, stream_stamp_now());
}

static uint64_t take_stamp(struct annex_writer *a, const struct message *m)
{
    for (struct reservation *r = a->reserved; r < a->reserved + RESERVATIONS; r++) {
        if (r->message != m)
            continue;
        message_unref(r->message);
        r->message = NULL;
        return r->origin_us;
    }
    return next_stamp(a);
}

static void begin(struct annotation *n, const struct session *publisher)
{
    struct annex_writer *a = n->writer;

    n->origin_us = take_stamp(a, n->message);
    n->client = publisher && publisher->connection ? publisher->connection->client : NULL;
    n->sender = annex_of_message(n->message).sender;
    buffer_clear(&a->entries);
    if (n->sender.len > 0)
        return;
    buffer_clear(&a->sender);
    if (n->client)
        buffer_append_view(&a->sender, n->client->client_id);
    put_le(&a->sender, 0, 1);
    if (n->client && client_info_shown_name(n->client).len > 0)
        buffer_append_view(&a->sender, client_info_shown_name(n->client));
    n->sender = buffer_view(&a->sender);
}

/* Where the collections with this filter begin. */
static size_t first_with_hash(const struct annex_writer *a, uint64_t hash)
{
    size_t at = 0, high = a->all.count;

    while (at < high) {
        size_t middle = (at + high) / 2;

        if (a->filters[middle].hash < hash)
            at = middle + 1;
        else
            high = middle;
    }
    return at;
}

static const struct topic_route *route_of(struct worker *w, const struct message *m)
{
    return topic_match(w->broker->index, m->flags & MESSAGE_SYS ? w->uncached : w->matches, message_topic(m),
                       m->topic_hash);
}

static bool has_stream(const struct annex_writer *a, const struct topic_route *route)
{
    for (uint32_t i = 0; i < route->count; i++) {
        uint64_t hash = hash_view(filter_entry_filter(route->entries[i]));

        for (size_t at = first_with_hash(a, hash); at < a->all.count && a->filters[at].hash == hash; at++) {
            if (a->filters[at].collection->kind == COLLECTION_STREAM)
                return true;
        }
    }
    return false;
}

/* A client's delayed message has a sender record in place of an ID, and shares its origin stamp with all that were due with it.
 * The shard's stamp identifies it. 0: it is another kind of message. */
static uint64_t stamp_of_delayed(const struct message *m)
{
    struct annex a = annex_of_message(m);

    if (a.ts_us == 0 || message_stamp_of(m).time_ms != 0)
        return 0;
    return delayed_sender_names(a.sender).len < a.sender.len ? a.ts_us : 0;
}

uint64_t collection_reserve_stamp(struct worker *w, const struct message *m)
{
    uint64_t             version = m->flags & MESSAGE_STORED && stream_worker_of(w) ? collections_version(w->broker) : 0;
    struct annex_writer *a = version > 0 ? current_writer(w, version) : NULL;
    struct reservation  *oldest;

    if (!a || !has_stream(a, route_of(w, m)))
        return 0;
    if (UNLIKELY(m->has_store_time) && stamp_of_delayed(m) != 0)
        return stamp_of_delayed(m);
    oldest = a->reserved;
    for (struct reservation *r = a->reserved + 1; r < a->reserved + RESERVATIONS && oldest->message; r++)
        oldest = !r->message || r->origin_us < oldest->origin_us ? r : oldest;
    message_unref(oldest->message);
    *oldest = (struct reservation){ message_ref((struct message *)(uintptr_t)m), next_stamp(a) };
    return oldest->origin_us;
}

uint64_t collection_stamp_of(const struct message *m)
{
    uint64_t delayed_us = stamp_of_delayed(m);

    return delayed_us != 0 ? delayed_us : annex_of_message(m).origin_us;
}

static void add_collections_of(struct annotation *n, struct view filter, const struct session *publisher)
{
    const struct annex_writer *a = n->writer;
    uint64_t                   hash = hash_view(filter);

    for (size_t at = first_with_hash(a, hash); at < a->all.count && a->filters[at].hash == hash; at++) {
        const struct collection *c = a->filters[at].collection;

        if (!n->origin_us)
            begin(n, publisher);
        n->is_taken[c->kind] = true;
        if (c->key)
            add_key(n, c);
        if (a->filters[at].is_wide)
            follow_trail(n, c);
    }
}

struct view collection_annotate(struct worker *w, const struct message *m, const struct session *publisher,
                                uint16_t shard)
{
    uint64_t                  version = collections_version(w->broker);
    struct annotation         n = { .message = m, .shard = shard };
    const struct topic_route *route;

    if (LIKELY(version == 0))
        return VIEW_NONE;
    n.writer = current_writer(w, version);
    route = route_of(w, m);
    for (uint32_t i = 0; i < route->count; i++)
        add_collections_of(&n, filter_entry_filter(route->entries[i]), publisher);
    if (!n.origin_us)
        return VIEW_NONE;
    flush_predecessor(&n);
    metric_add(METRIC_STREAMS_STORED, n.is_taken[COLLECTION_STREAM]);
    metric_add(METRIC_MQ_STORED, n.is_taken[COLLECTION_QUEUE]);
    annex_write(&n.writer->result, &(struct annex){ .origin_us = n.origin_us, .entries = buffer_view(&n.writer->entries), .sender = n.sender });
    return buffer_view(&n.writer->result);
}

/* ---- into one index ---- */

void collection_append_only(struct worker *w, struct view text, const struct message *m, struct view sender,
                            struct pending_ack *ack)
{
    struct message *copy = message_new(
        &(struct message_parts){ .topic = message_topic(m),
                                 .payload = message_payload(m),
                                 .props = message_props(m),
                                 .sender = sender,
                                 .qos = m->qos,
                                 .flags = (uint8_t)((m->flags & (MESSAGE_RETAIN | MESSAGE_EXPIRES)) | MESSAGE_STORED),
                                 .expiry_s = m->expiry_s,
                                 .has_default_expiry = m->has_default_expiry,
                                 .now_ms = m->received_ms });
    struct buffer   name = { 0 };

    put_le(&name, stable_hash(text), 8);
    log_channel_add(
        durable_channel(w, view_eq_str(text, PARTS_TEXT) ? VIEW(PARTS_FILTER) : message_topic(m)), copy,
        &(struct log_publish){ .served = buffer_view(&name), .only_groups = true, .matched = true, .ack = ack });
    buffer_fini(&name);
    message_unref(copy);
}

void collection_append_to(struct worker *w, const struct collection *c, const struct message *m,
                          struct pending_ack *ack)
{
    struct annotation n = { .writer = current_writer(w, collections_version(w->broker)), .message = m };
    struct buffer     sender = { 0 };

    begin(&n, nullptr);
    if (c->key)
        add_key(&n, c);
    annex_write(&sender, &(struct annex){ .origin_us = n.origin_us, .entries = buffer_view(&n.writer->entries), .sender = n.sender });
    collection_append_only(w, c->text, m, buffer_view(&sender), ack);
    buffer_fini(&sender);
}

void collection_move(struct worker *w, struct view text, const struct message *m, struct pending_ack *ack)
{
    struct annex  a = annex_of_message(m);
    struct buffer sender = { 0 };

    a.origin_us = stream_stamp_now();
    annex_write(&sender, &a);
    collection_append_only(w, text, m, buffer_view(&sender), ack);
    buffer_fini(&sender);
}
