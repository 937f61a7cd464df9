/* commands.c - see commands.h. */
#include "bridge/edge_node/commands.h"

#include <pthread.h>

#include "bridge/devices/service/intake.h"
#include "bridge/edge_node/report.h"
#include "bridge/edge_node/reporter.h"
#include "bridge/edge_node/settings.h"
#include "bridge/sql/schema/sparkplug_birth.h"
#include "bridge/sql/schema/sparkplug_integer.h"
#include "bridge/sql/sql_parts.h"
#include "broker/core/broker.h"
#include "broker/core/routing/publish.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/random.h"
#include "broker/lib/expr/json_text.h"
#include "broker/store/node_state.h"
#include "cluster/link/links.h"
#include "storage/shard/placement.h"

enum { PAYLOAD_MAX = 64 * KIB, METRICS_MAX = 1000, LIFE_MS = 60000 };

static struct {
    pthread_mutex_t lock;
    json_t         *devices GUARDED_BY(lock); /* name: the bytes topic2 { alias8 datatype1 name2 } */
} directory = { .lock = PTHREAD_MUTEX_INITIALIZER };

struct command {
    struct worker          *worker;
    struct publish_request *request;
    struct view             device_topic;
    struct cursor           tags;
    uint64_t                id;
    int64_t                 made_ms;
};

void edge_commands_follow_devices(void)
{
    json_t *devices = service.count && *edge_setting(service_worker()->conf, "node") ? json_object() : NULL;

    for (size_t i = 0; devices && i < service.count; i++) {
        const struct device_settings *s = service.devices[i]->settings;
        struct buffer                 entry = { 0 };

        put_le_view(&entry, view_of(s->topic), 2);
        for (const struct tag *t = s->tags; t < s->tags + s->tag_count; t++) {
            put_le(&entry, tag_alias(view_of(s->name), view_of(t->name)), 8);
            put_le(&entry, tag_declared_datatype(service.devices[i]->model, (uint32_t)(t - s->tags)), 1);
            put_le_view(&entry, view_of(t->name), 2);
        }
        (void)json_object_set_new(devices, s->name, json_stringn_nocheck(entry.data, buffer_len(&entry)));
        buffer_fini(&entry);
    }
    (void)pthread_mutex_lock(&directory.lock);
    json_decref(directory.devices);
    directory.devices = devices;
    (void)pthread_mutex_unlock(&directory.lock);
}

/* A reference to the entry of the device whose DCMD topic this is, or NULL. */
static json_t *find_device(const struct conf *conf, struct view topic)
{
    struct buffer prefix = { 0 };
    json_t       *entry = NULL;

    edge_topic(conf, "DCMD", "", &prefix);
    if (view_starts_with(topic, buffer_view(&prefix))) {
        topic = view_skip(topic, buffer_len(&prefix));
        (void)pthread_mutex_lock(&directory.lock);
        entry = json_incref(json_object_getn(directory.devices, topic.p, topic.len));
        (void)pthread_mutex_unlock(&directory.lock);
    }
    buffer_fini(&prefix);
    return entry;
}

static int64_t integer_at(const struct value *map, struct view key, int64_t otherwise)
{
    const struct value *v = map_find(map, key);

    return v && v->type == VALUE_INT ? v->number : otherwise;
}

/* By its name, or else its alias [tck-id-payloads-name-requirement]. "": the device has no such alias. */
static struct view find_tag(struct cursor tags, const struct value *metric, uint8_t *datatype)
{
    const struct value *name = map_find(metric, VIEW("name"));
    struct view         wanted = name ? name->string : VIEW("");
    uint64_t            wanted_alias = alias_without_birth((uint64_t)integer_at(metric, VIEW("alias"), -1));

    while (cursor_left(&tags) > 0) {
        uint64_t    alias = read_le(&tags, 8);
        uint8_t     declared = read_u8(&tags);
        struct view tag = read_le_view(&tags, 2);

        if (wanted.len > 0 ? view_eq(tag, wanted) : alias == wanted_alias) {
            *datatype = declared;
            return tag;
        }
    }
    return wanted;
}

/* The meaning of an integer can depend on the tag's type, which only the device's owner may know. So it gets the bits too. */
static void put_wire_integer(struct buffer *json, const struct value *metric)
{
    const struct value *narrow = map_find(metric, VIEW("int_value")), *is_null = map_find(metric, VIEW("is_null"));
    const struct value *field = narrow ? narrow : map_find(metric, VIEW("long_value"));
    uint64_t            wire;

    if (field && integer_to_unsigned(field, &wire) && !(is_null && is_null->truth))
        buffer_printf(json, ",\"sparkplug\":[%lld,%s,%lld]", (long long)integer_at(metric, VIEW("datatype"), 0),
                      narrow ? "false" : "true", (long long)wire);
}

/* A number beyond the tag's own type is passed on, so that the result is out_of_range. */
static void put_integer_for_tag(struct buffer *out, int64_t datatype, uint8_t of_tag, struct sparkplug_integer n)
{
    if (n.fit == SPARKPLUG_SIGN_UNKNOWN ||
        (n.fit == SPARKPLUG_OUT_OF_RANGE && sparkplug_integer_is_in_range(of_tag, n)))
        buffer_append_view(out, VIEW("null"));
    else if (datatype == DATATYPE_DATE_TIME && of_tag == DATATYPE_DATE_TIME)
        json_put_date(out, (int64_t)(n.bits / 1000), (uint32_t)(n.bits % 1000) * 1000000);
    else
        json_put_value(out, &(struct tag_value){ .kind = n.is_negative ? TAG_VALUE_INT : TAG_VALUE_UINT, .natural = n.bits });
}

json_t *edge_command_value(const struct model *m, uint32_t tag, const json_t *command)
{
    json_int_t    datatype, wire;
    int           is_long;
    struct buffer text = { 0 };
    uint8_t       of_tag;
    json_t       *value;

    if (json_unpack(json_object_get(command, "sparkplug"), "[IbI]", &datatype, &is_long, &wire) != 0)
        return nullptr;
    of_tag = tag_birth_datatype(m, tag);
    datatype = datatype ? datatype : of_tag;
    put_integer_for_tag(&text, datatype, of_tag, sparkplug_integer_read(datatype, is_long ? 64 : 32, (uint64_t)wire));
    value = json_text_read(buffer_view(&text), JSON_DECODE_ANY | JSON_TEXT_KEEP_NUMBERS, nullptr);
    buffer_fini(&text);
    return value;
}

/* What is no value becomes null, which the device's checks refuse. */
static void put_write(struct eval *e, const struct command *c, const struct value *metric, struct buffer *json)
{
    uint8_t datatype = DATATYPE_UNKNOWN;

    buffer_printf(json, "\"tag\":");
    json_put_string(json, find_tag(c->tags, metric, &datatype));
    buffer_printf(json, ",\"value\":");
    sparkplug_write_value(e, metric, datatype, json);
    put_wire_integer(json, metric);
}

/* One command for `count` metrics, from that position on. False: the sender is denied. */
static bool submit_metrics(struct eval *e, const struct command *c, const struct value *metrics, size_t position,
                           size_t count)
{
    int64_t       now_ms = (int64_t)clock_unix_ms();
    struct buffer json = { 0 };
    bool          is_allowed;

    buffer_printf(&json, "{\"id\":\"dcmd-%016llx-%zu\",\"iat\":%lld,\"exp\":%lld,%s", (unsigned long long)c->id,
                  position, (long long)(c->made_ms < now_ms ? c->made_ms : now_ms), (long long)c->made_ms + LIFE_MS,
                  count > 1 ? "\"writes\":[{" : "");
    for (size_t i = 0; i < count; i++) {
        buffer_append_view(&json, i > 0 ? VIEW("},{") : VIEW(""));
        put_write(e, c, &metrics->items[position + i], &json);
    }
    buffer_append_view(&json, count > 1 ? VIEW("}]}") : VIEW("}"));
    is_allowed = intake_submit_command(c->worker, c->request, c->device_topic, buffer_view(&json));
    buffer_fini(&json);
    return is_allowed;
}

/* [tck-id-operational-behavior-data-commands-ncmd-rebirth-name] [tck-id-operational-behavior-data-commands-ncmd-rebirth-value] */
static bool asks_for_rebirth(const struct value *metrics)
{
    for (size_t i = 0; i < metrics->count; i++) {
        const struct value *name = map_find(&metrics->items[i], VIEW("name"));
        const struct value *value = map_find(&metrics->items[i], VIEW("boolean_value"));

        if (name && value && value->truth && view_eq(name->string, VIEW(REBIRTH_METRIC)))
            return true;
    }
    return false;
}

/* Its metrics; NULL: the evaluation says why not. */
static const struct value *decode_command(struct eval *e, struct view bytes, bool is_retained, struct value *payload)
{
    const struct value *metrics = NULL;

    e->is_strict = true; /* no number is cut to its field; one beyond its data type gets a result from the device */
    if (is_retained) /* [tck-id-payloads-dcmd-retain] */
        (void)eval_fail(e, "it is retained");
    else if (bytes.len > PAYLOAD_MAX)
        (void)eval_fail(e, "it is larger than 64 KB");
    else if (sparkplug_read_payload(e, bytes, payload))
        metrics = map_find(payload, VIEW("metrics"));
    e->is_strict = false;
    if (e->status == ST_OK && (!metrics || metrics->count == 0 || metrics->count > METRICS_MAX))
        (void)eval_fail(e, "it must have 1 to %d metrics", METRICS_MAX);
    return e->status == ST_OK ? metrics : NULL;
}

/* A node of release 0.8.0 needs a command for each metric. */
static bool owners_take_lists(void)
{
    return !service_is_clustered() || node_state_all_know(service.broker->state, LINK_FEATURE_0_9);
}

/* A DCMD has no id. At QoS 0, which [tck-id-payloads-dcmd-qos] demands, nothing repeats it, so equal ones are separate
 * commands. At a higher QoS, equal bytes are a repetition, so it must have a timestamp [tck-id-payloads-dcmd-timestamp]. */
static void submit_command(struct eval *e, struct command *c, const struct value *payload, struct view bytes,
                           uint8_t qos)
{
    const struct value *metrics = map_find(payload, VIEW("metrics"));
    int64_t             timestamp = integer_at(payload, VIEW("timestamp"), 0);
    bool                is_dated = timestamp > 0 && timestamp < INT64_MAX - LIFE_MS;
    size_t              count = owners_take_lists() ? metrics->count : 1;

    if (qos > 0 && !is_dated) {
        (void)eval_fail(e, "at QoS 1 or 2 it needs a timestamp, or it could be written twice");
        return;
    }
    c->id = qos > 0 ? stable_hash(bytes) : random_u64();
    c->made_ms = is_dated ? timestamp : (int64_t)clock_unix_ms();
    for (size_t i = 0; i < metrics->count && submit_metrics(e, c, metrics, i, count); i += count)
        ;
}

void edge_command_receive(struct worker *w, struct publish_request *r, struct view topic, struct view payload,
                          uint8_t qos, bool is_retained)
{
    json_t             *device = find_device(w->conf, topic);
    struct command      c = { .worker = w, .request = r, .tags = cursor_of(json_string_view(device)) };
    struct buffer       node_topic = { 0 }, device_prefix = { 0 };
    const struct value *metrics = NULL;
    struct value        decoded;
    struct eval         e;
    char                error[200];

    edge_topic(w->conf, "NCMD", NULL, &node_topic);
    edge_topic(w->conf, "DCMD", "", &device_prefix);
    eval_begin(&e, error, sizeof(error));
    if (device || view_eq(topic, buffer_view(&node_topic)))
        metrics = decode_command(&e, payload, is_retained, &decoded);
    else if (view_starts_with(topic, buffer_view(&device_prefix)))
        (void)eval_fail(&e, "there is no such device");
    if (metrics && device) {
        publish_count_receiver(r);
        c.device_topic = read_le_view(&c.tags, 2);
        submit_command(&e, &c, &decoded, payload, qos);
    } else if (metrics && asks_for_rebirth(metrics)) {
        publish_count_receiver(r);
        reporter_request_rebirth();
    }
    if (e.status != ST_OK)
        log_limited(LOG_WARN, NULL, "sparkplug_command_invalid topic=\"%.*s\" reason=\"%s\"", VIEW_ARG(topic), error);
    eval_end(&e);
    buffer_fini(&node_topic);
    buffer_fini(&device_prefix);
    json_decref(device);
}

/* An empty message may delete a retained one. */
static bool may_be_local_command(const struct worker *w, const struct publish_request *r, const struct message *m)
{
    return UNLIKELY(w->conf->sparkplug.edge_node != NULL) && view_starts_with(message_topic(m), VIEW("spBv1.0/")) &&
           m->payload_len > 0 && !(r && r->origin == ORIGIN_DEVICE) && *edge_setting(w->conf, "node") &&
           !*edge_setting(w->conf, "connector");
}

bool edge_command_on_published(struct worker *w, struct publish_request *r, struct message *m)
{
    if (may_be_local_command(w, r, m))
        edge_command_receive(w, r, message_topic(m), message_payload(m), m->qos, m->flags & MESSAGE_RETAIN);
    return true;
}

bool edge_command_intercept_denied(struct worker *w, struct publish_request *r, struct message *m)
{
    json_t       *device = may_be_local_command(w, r, m) ? find_device(w->conf, message_topic(m)) : NULL;
    struct cursor entry = cursor_of(json_string_view(device));
    bool          is_denied = device && intake_denies(w, r, read_le_view(&entry, 2));

    if (r && device)
        r->is_command = true;
    if (is_denied && !(r && r->again)) /* whatever its flags, it is answered and audited as denied */
        edge_command_receive(w, r, message_topic(m), message_payload(m), 0, false);
    json_decref(device);
    return is_denied;
}
