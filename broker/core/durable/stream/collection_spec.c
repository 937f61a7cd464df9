/* collection_spec.c - the fields of a stream or queue, from JSON and back. */
#include <ctype.h>
#include <stdlib.h>

#include "broker/core/durable/stream/collection.h"
#include "broker/core/durable/stream/collection_spec.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/random.h"
#include "broker/lib/expr/json_text.h"
#include "broker/lib/expr/template.h"
#include "broker/lib/expr/variform.h"
#include "broker/lib/mqtt/topic.h"
#include "conf/settings/conf.h"
#include "conf/settings/types/amount.h"

#define DEFAULT_KEY "message.from"
#define KEY_VARIABLES                                                                                                  \
    "message.from message.topic message.payload message.qos message.timestamp message.id message.flags.retain "        \
    "message.flags.dup message.headers.username message.headers.peerhost message.headers.peername "                    \
    "message.headers.client_attrs.* message.headers.properties.*"
#define GIVES_WAY_FIELD "gives_way" /* only in rows and exports, from feature level 18 on */
#define KEEPS_UNREAD_FIELD "keeps_unread" /* only if true, from feature level 18 on */
#define COMMON_FIELDS "name topic_filter is_lastvalue key_expression data_retention_period limits "
#define VERBATIM_QUEUE_FIELDS                                                                                           \
    "consumer_max_inactive ping_interval local_max_inflight busy_session_retry_interval stream_max_buffer_size "       \
    "stream_max_unacked consumer_persistence_interval ack_timeout"

enum { NAME_MAX_BYTES = 255, FILTER_MAX_BYTES = 4096, DAY_MS = 24 * 60 * 60 * 1000, WEEK_MS = 7 * DAY_MS };

static const char *const known_fields[COLLECTION_KINDS] = {
    [COLLECTION_STREAM] = COMMON_FIELDS "read_max_unacked discardable " KEEPS_UNREAD_FIELD,
    [COLLECTION_QUEUE] = COMMON_FIELDS "dispatch_strategy max_redeliveries redispatch_interval " VERBATIM_QUEUE_FIELDS,
};

static const char *const strategies[] = {
    [QUEUE_RANDOM] = "random",
    [QUEUE_LEAST_INFLIGHT] = "least_inflight",
    [QUEUE_ROUND_ROBIN] = "round_robin",
};

struct collection *collection_ref(struct collection *c)
{
    atomic_fetch_add_explicit(&c->_refs, 1, memory_order_relaxed);
    return c;
}

void collection_unref(struct collection *c)
{
    if (!c || atomic_fetch_sub_explicit(&c->_refs, 1, memory_order_acq_rel) > 1)
        return;
    free((char *)(uintptr_t)c->name.p);
    free((char *)(uintptr_t)c->text.p);
    free(c->key_expression);
    if (c->key)
        variform_free(c->key);
    json_decref(c->verbatim);
    free(c->memory);
    free(c);
}

bool collection_name_is_valid(struct view name)
{
    if (name.len == 0 || name.len > NAME_MAX_BYTES || !isalnum((unsigned char)name.p[0]))
        return false;
    for (size_t i = 0; i < name.len; i++) {
        if (!isalnum((unsigned char)name.p[i]) && name.p[i] != '_' && name.p[i] != '-' && name.p[i] != '.')
            return false;
    }
    return true;
}

/* ---- single fields; a missing one leaves *out alone ---- */

static bool refuse(struct buffer *why, const char *field, const char *what)
{
    buffer_printf(why, "%s: %s", field, what);
    return false;
}

static bool read_count(const json_t *fields, const char *name, json_int_t min, uint64_t *out, struct buffer *why)
{
    const json_t *v = json_object_get(fields, name);

    if (json_is_integer(v) && json_integer_value(v) >= min)
        *out = (uint64_t)json_integer_value(v);
    else if (view_eq_str(json_string_view(v), "infinity"))
        *out = UINT64_MAX;
    else if (v)
        return refuse(why, name,
                      min ? "must be a positive integer or \"infinity\""
                          : "must be 0, a positive integer or \"infinity\"");
    return true;
}

typedef bool amount_fn(const char *text, uint64_t *out, struct buffer *why);

static bool read_amount(const json_t *fields, const char *name, amount_fn *read, uint64_t *out, struct buffer *why)
{
    const json_t *v = json_object_get(fields, name);

    if (!json_is_string(v))
        return read_count(fields, name, 0, out, why);
    buffer_printf(why, "%s: ", name);
    if (!read(json_string_value(v), out, why))
        return false;
    buffer_clear(why);
    *out = *out > INT64_MAX ? UINT64_MAX : *out;
    return true;
}

static bool has_only(const json_t *object, const char *names, struct buffer *why)
{
    const char   *name;
    const json_t *value;

    json_object_foreach((json_t *)(uintptr_t)object, name, value) {
        if (!template_has_name(names, view_of(name)))
            return refuse(why, name, "unknown field");
    }
    return true;
}

/* ---- groups of fields ---- */

static bool read_identity(struct collection *c, const json_t *fields, struct buffer *why)
{
    struct view         name = json_string_view(json_object_get(fields, "name"));
    struct view         filter = json_string_view(json_object_get(fields, "topic_filter"));
    bool                is_unnamed = name.len > 1 && name.p[0] == '/' && view_eq(view_skip(name, 1), filter);
    struct topic_filter parsed;
    struct buffer       text;

    if (!filter.p || filter.len > FILTER_MAX_BYTES || !topic_filter_parse(filter, &parsed) ||
        parsed.kind != FILTER_PLAIN || view_starts_with(filter, VIEW("$stream/")))
        return refuse(
            why, "topic_filter",
            "must be a topic filter of at most 4096 bytes, without $share/, $queue/, $stream/ or $exclusive/");
    if (c->kind == COLLECTION_STREAM && view_eq_str(name, PARTS_STREAM) && view_eq_str(filter, PARTS_FILTER))
        c->rules.flags |= COLLECTION_PARTS;
    else if (!is_unnamed && !collection_name_is_valid(name))
        return refuse(why, "name",
                      "must be 1 to 255 letters, digits, '_', '-' and '.', and begin with a letter or digit");
    buffer_init(&text);
    buffer_printf(&text, "%s%.*s/%.*s", c->kind == COLLECTION_STREAM ? STREAM_PREFIX : QUEUE_INDEX_PREFIX,
                  is_unnamed ? 0 : (int)name.len, name.p, VIEW_ARG(filter));
    c->name = (struct view){ mem_strndup(name), name.len };
    c->text = (struct view){ mem_strndup(buffer_view(&text)), buffer_len(&text) };
    c->filter = collection_text_filter(c->text);
    buffer_fini(&text);
    return true;
}

static bool read_key(struct collection *c, const json_t *fields, struct buffer *why)
{
    const json_t *last_value = json_object_get(fields, "is_lastvalue");
    const json_t *v = json_object_get(fields, "key_expression");
    struct view   unknown;
    char          error[200];

    if (last_value && !json_is_boolean(last_value))
        return refuse(why, "is_lastvalue", "must be true or false");
    if (v && !json_is_string(v))
        return refuse(why, "key_expression", "must be a string");
    if (json_is_true(last_value))
        c->rules.flags |= COLLECTION_LAST_VALUE;
    c->key_expression = mem_strdup(v ? json_string_value(v) : DEFAULT_KEY);
    if (strcmp(c->key_expression, DEFAULT_KEY) == 0)
        return true;
    if (variform_parse(view_of(c->key_expression), error, sizeof(error), &c->key) != ST_OK)
        return refuse(why, "key_expression", error);
    c->rules.flags |= COLLECTION_COMPUTED_KEY;
    unknown = variform_unknown_variable(c->key, KEY_VARIABLES);
    if (unknown.p)
        buffer_printf(why, "key_expression: unknown variable %.*s; there are " KEY_VARIABLES, VIEW_ARG(unknown));
    return !unknown.p;
}

/* Nothing but their age ends the messages of a regular stream. Jobs end when they are done, and values when they are replaced. */
static uint64_t default_retention_ms(const struct collection *c)
{
    return c->kind == COLLECTION_STREAM && !(c->rules.flags & (COLLECTION_LAST_VALUE | COLLECTION_PARTS)) ? WEEK_MS
                                                                                                          : UINT64_MAX;
}

static bool read_limits(struct collection *c, const json_t *fields, struct buffer *why)
{
    struct collection_rules *r = &c->rules;
    const json_t            *limits = json_object_get(fields, "limits");

    r->retention_ms = default_retention_ms(c);
    if (limits && !json_is_object(limits))
        return refuse(why, "limits", "must be an object");
    if (!has_only(limits, "max_shard_message_count max_shard_message_bytes", why) ||
        !read_count(limits, "max_shard_message_count", 1, &r->max_count, why) ||
        !read_amount(limits, "max_shard_message_bytes", conf_bytes_read, &r->max_bytes, why) ||
        !read_amount(fields, "data_retention_period", conf_duration_read, &r->retention_ms, why))
        return false;
    if (json_is_true(json_object_get(fields, KEEPS_UNREAD_FIELD)) && r->retention_ms == WEEK_MS &&
        default_retention_ms(c) == WEEK_MS)
        r->flags |= COLLECTION_KEEPS_UNREAD; /* a client that changes only the retention sends the field back */
    if (json_object_get(fields, "discardable") && !(r->flags & COLLECTION_PARTS))
        return refuse(why, "discardable", "only the stream " PARTS_STREAM " has this field");
    c->is_discardable = json_is_true(json_object_get(fields, "discardable")) && r->retention_ms == UINT64_MAX;
    if (r->max_bytes == 0)
        return refuse(why, "max_shard_message_bytes", "must be above 0");
    return r->retention_ms > 0 || refuse(why, "data_retention_period", "must be above 0");
}

static bool read_dispatch(struct collection *c, const json_t *fields, struct buffer *why)
{
    const json_t *v = json_object_get(fields, "dispatch_strategy");
    const char   *name;
    size_t        i = 0;

    while (v && i < ARRAY_LEN(strategies) && !view_eq_str(json_string_view(v), strategies[i]))
        i++;
    if (i == ARRAY_LEN(strategies))
        return refuse(why, "dispatch_strategy", "must be random, least_inflight or round_robin");
    c->strategy = (enum queue_strategy)i;
    json_object_foreach((json_t *)(uintptr_t)fields, name, v) {
        if (template_has_name(VERBATIM_QUEUE_FIELDS, view_of(name)))
            (void)json_object_set_new(c->verbatim, name, json_deep_copy(v));
    }
    v = json_object_get(fields, "local_max_inflight");    /* release 0.3.0 has stored any value */
    c->max_inflight = json_integer_value(v) > 0             ? (uint64_t)json_integer_value(v)
                      : view_eq_str(json_string_view(v), "infinity") ? UINT64_MAX
                                                                     : 10;
    if (!read_amount(fields, "ack_timeout", conf_duration_read, &c->ack_timeout_ms, why) ||
        (c->ack_timeout_ms < 1000 && !refuse(why, "ack_timeout", "must be at least 1s")))
        return false;
    if (!read_count(fields, "max_redeliveries", 0, &c->max_redeliveries, why) ||
        !read_amount(fields, "redispatch_interval", conf_duration_read, &c->redispatch_interval_ms, why))
        return false;
    return c->redispatch_interval_ms <= DAY_MS || refuse(why, "redispatch_interval", "must be at most 1d");
}

struct collection *collection_from_json(enum collection_kind kind, const json_t *fields, struct buffer *why)
{
    struct collection *c = mem_zalloc(sizeof(*c));

    atomic_init(&c->_refs, 1);
    c->kind = kind;
    c->rules = (struct collection_rules){ .id = random_u64() >> 1 | UINT64_C(1) << 62,
                                          .max_count = UINT64_MAX,
                                          .max_bytes = UINT64_MAX };
    c->read_max_unacked = 1000;
    c->max_redeliveries = 100;
    c->redispatch_interval_ms = 100;
    c->ack_timeout_ms = 60000;
    c->memory = kind == COLLECTION_QUEUE ? mem_zalloc(sizeof(*c->memory)) : NULL;
    c->verbatim = json_object();
    if ((json_is_object(fields) || refuse(why, collection_kind_name(kind), "must be an object")) &&
        has_only(fields, known_fields[kind], why) && read_identity(c, fields, why) && read_key(c, fields, why) &&
        read_limits(c, fields, why) && read_count(fields, "read_max_unacked", 1, &c->read_max_unacked, why) &&
        read_dispatch(c, fields, why))
        return c;
    collection_unref(c);
    return NULL;
}

static bool keep_field(json_t *fields, const char *name, json_t *value, struct buffer *why)
{
    const json_t *given = json_object_get(fields, name);
    bool          is_same = !given || json_equal(given, value);

    (void)json_object_set_new(fields, name, value);
    return is_same || refuse(why, name, "cannot be changed");
}

struct collection *collection_revised(const struct collection *old, const json_t *fields, struct buffer *why)
{
    json_t            *all = json_deep_copy(fields);
    struct collection *c = NULL;

    if (keep_field(all, "name", json_stringn_nocheck(old->name.p, old->name.len), why) &&
        keep_field(all, "topic_filter", json_stringn_nocheck(old->filter.p, old->filter.len), why) &&
        (!(old->rules.flags & COLLECTION_PARTS) ||
         keep_field(all, "key_expression", json_string(old->key_expression), why)) &&
        keep_field(all, "is_lastvalue", json_boolean(old->rules.flags & COLLECTION_LAST_VALUE), why))
        c = collection_from_json(old->kind, all, why);
    json_decref(all);
    if (c) {
        c->rules.id = old->rules.id;
        c->rules.revision = old->rules.revision + 1;
    }
    return c;
}

struct collection *collection_from_request(const struct conf *conf, enum collection_kind kind,
                                           const struct collection *old, const json_t *fields, struct buffer *why)
{
    json_t            *all = json_deep_copy(fields);
    struct collection *c;

    if (conf->profile == CONF_PROFILE_LEGACY && !(old && old->rules.flags & COLLECTION_PARTS)) {
        (void)json_object_update_missing_new(all, json_pack("{s:i}", "data_retention_period", (int)WEEK_MS));
        if (!old)
            (void)json_object_update_missing_new(all, json_pack("{s:b}", "is_lastvalue", true));
    }
    if (kind == COLLECTION_STREAM && !json_object_get(all, "data_retention_period"))
        (void)json_object_update_missing_new(all, json_pack("{s:b}", KEEPS_UNREAD_FIELD, true));
    c = old ? collection_revised(old, all, why) : collection_from_json(kind, all, why);
    json_decref(all);
    return c;
}

static json_t *count_json(uint64_t n)
{
    return n == UINT64_MAX ? json_string("infinity") : json_integer((json_int_t)n);
}

json_t *collection_to_json(const struct collection *c)
{
    json_t *o = json_pack("{s:s, s:s, s:b, s:s, s:o, s:{s:o, s:o}}", "name", c->name.p, "topic_filter", c->filter.p, "is_lastvalue",
                          (c->rules.flags & COLLECTION_LAST_VALUE) != 0, "key_expression", c->key_expression, "data_retention_period",
                          count_json(c->rules.retention_ms), "limits", "max_shard_message_count", count_json(c->rules.max_count),
                          "max_shard_message_bytes", count_json(c->rules.max_bytes));

    if (c->kind == COLLECTION_STREAM) {
        (void)json_object_set_new(o, "read_max_unacked", count_json(c->read_max_unacked));
        if (c->rules.flags & COLLECTION_KEEPS_UNREAD)
            (void)json_object_set_new(o, KEEPS_UNREAD_FIELD, json_true());
        if (c->rules.flags & COLLECTION_PARTS)
            (void)json_object_set_new(o, "discardable", json_boolean(c->is_discardable));
        return o;
    }
    (void)json_object_set_new(o, "dispatch_strategy", json_string(strategies[c->strategy]));
    (void)json_object_set_new(o, "max_redeliveries", count_json(c->max_redeliveries));
    (void)json_object_set_new(o, "redispatch_interval", count_json(c->redispatch_interval_ms));
    (void)json_object_update_new(o, json_deep_copy(c->verbatim));
    return o;
}

/* Release 0.7.0 reads the text, too. It has always stored a number, also for its default of seven days. */
json_t *collection_to_stored_json(const struct collection *c)
{
    json_t *o = collection_to_json(c);

    if (c->rules.retention_ms == WEEK_MS)
        (void)json_object_set_new(o, "data_retention_period", json_string("7d"));
    if (c->gives_way)
        (void)json_object_set_new(o, GIVES_WAY_FIELD, json_true());
    return o;
}

struct collection *collection_from_stored_json(enum collection_kind kind, const json_t *fields, bool keeps_all,
                                               struct buffer *why)
{
    json_t            *of_api = json_deep_copy(fields);
    bool               gives_way = json_object_del(of_api, GIVES_WAY_FIELD) == 0;
    struct collection *c = collection_from_json(kind, of_api, why);

    json_decref(of_api);
    if (c)
        c->gives_way = gives_way;
    if (c && keeps_all && json_integer_value(json_object_get(fields, "data_retention_period")) == WEEK_MS)
        c->rules.retention_ms = default_retention_ms(c);
    return c;
}

uint64_t collection_retention_ms(const struct collection *c, const struct conf *conf)
{
    if (c->rules.flags & (COLLECTION_LAST_VALUE | COLLECTION_PARTS))
        return c->rules.retention_ms;
    return min_u64(c->rules.retention_ms, c->kind == COLLECTION_STREAM ? conf->streams.regular_stream_retention_period
                                                                       : conf->mq.regular_queue_retention_period);
}

/* ---- auto_create ---- */

static const struct conf_value *template_of(const struct conf *conf, enum collection_kind kind, bool is_lastvalue)
{
    if (kind == COLLECTION_STREAM)
        return is_lastvalue ? conf->streams.auto_create.lastvalue : conf->streams.auto_create.regular;
    return is_lastvalue ? conf->mq.auto_create.lastvalue : conf->mq.auto_create.regular;
}

static bool is_off(const struct conf_value *v)
{
    return conf_value_is_scalar(v) && strcmp(v->text, "false") == 0;
}

static bool creates(const struct conf *conf, enum collection_kind kind, bool is_lastvalue)
{
    const struct conf_value *own = template_of(conf, kind, is_lastvalue),
                            *other = template_of(conf, kind, !is_lastvalue);

    if (own)
        return !is_off(own);
    if (conf->profile == CONF_PROFILE_LEGACY)
        return is_lastvalue && (!other || is_off(other));
    return !is_lastvalue && !other;
}

static struct collection *from_template(const struct conf *conf, enum collection_kind kind, bool is_lastvalue,
                                        struct view name, struct view filter, struct buffer *why)
{
    const struct conf_value *v = template_of(conf, kind, is_lastvalue);
    struct collection       *c = NULL;
    struct buffer            text;
    json_t                  *fields;

    buffer_init(&text);
    if (v)
        conf_value_print(v, &text, false);
    fields = v ? json_loadb(buffer_view(&text).p, buffer_len(&text), 0, NULL) : json_object();
    buffer_fini(&text);
    if (json_is_object(fields)) {
        (void)json_object_set_new(fields, "name", json_stringn(name.p, name.len));
        (void)json_object_set_new(fields, "topic_filter", json_stringn(filter.p, filter.len));
        (void)json_object_set_new(fields, "is_lastvalue", json_boolean(is_lastvalue));
        c = collection_from_request(conf, kind, NULL, fields, why);
        if (c)
            c->gives_way = !is_lastvalue && !json_object_get(fields, "data_retention_period");
    } else {
        buffer_printf(why, "must be false or an object");
    }
    json_decref(fields);
    return c;
}

struct collection *collection_automatic(const struct conf *conf, enum collection_kind kind, struct view name,
                                        struct view filter, struct buffer *why)
{
    bool regular = creates(conf, kind, false); /* if both are set, it is the one that loses nothing */

    return regular || creates(conf, kind, true) ? from_template(conf, kind, !regular, name, filter, why) : NULL;
}

json_t *collection_auto_create_json(const struct conf *conf, enum collection_kind kind, bool is_lastvalue)
{
    struct buffer      why = { 0 };
    struct collection *c =
        creates(conf, kind, is_lastvalue) ? from_template(conf, kind, is_lastvalue, VIEW("a"), VIEW("a"), &why) : NULL;
    json_t            *fields = c ? collection_to_json(c) : json_false();

    (void)json_object_del(fields, "name");
    (void)json_object_del(fields, "topic_filter");
    (void)json_object_del(fields, "is_lastvalue");
    (void)json_object_del(fields, KEEPS_UNREAD_FIELD);
    collection_unref(c);
    buffer_fini(&why);
    return fields;
}

static void check_template(const struct conf *conf, enum collection_kind kind, bool is_lastvalue,
                           struct conf_report *report)
{
    struct buffer      why = { 0 };
    struct collection *c;
    char               key[64];

    if (!creates(conf, kind, is_lastvalue))
        return;
    (void)snprintf(key, sizeof(key), "%s.auto_create.%s", kind == COLLECTION_STREAM ? "streams" : "mq",
                   is_lastvalue ? "lastvalue" : "regular");
    c = from_template(conf, kind, is_lastvalue, VIEW("a"), VIEW("a"), &why);
    if (!c)
        conf_report_at(report, conf, CONF_INVALID, key, "%.*s", VIEW_ARG(buffer_view(&why)));
    else if (is_lastvalue && creates(conf, kind, false))
        conf_report_at(report, conf, CONF_INVALID, key, "must be false while auto_create.regular is an object");
    collection_unref(c);
    buffer_fini(&why);
}

void collections_find_invalid(const struct conf *conf, struct conf_report *report)
{
    for (unsigned kind = 0; kind < COLLECTION_KINDS; kind++) {
        check_template(conf, (enum collection_kind)kind, false, report);
        check_template(conf, (enum collection_kind)kind, true, report);
    }
    declarations_find_invalid(conf, report);
}
