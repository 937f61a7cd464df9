/* section.c - see section.h. */
#include "bridge/devices/model/section.h"

#include <math.h>
#include <stdlib.h>

#include "bridge/devices/drivers.h"
#include "bridge/devices/model/forwarding.h"
#include "bridge/devices/model/record_section.h"
#include "bridge/devices/model/scaled.h"
#include "bridge/devices/model/tags_file.h"
#include "bridge/devices/tag_name.h"
#include "bridge/devices/writer_name.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/mqtt/topic.h"
#include "broker/lib/mqtt/utf8.h"

enum { TAGS_MAX = 1000000, DEVICE_NAME_MAX = 100, DEVICE_TOPIC_MAX = 1024 };

struct device_settings *device_settings_new(const char *name, const struct driver *driver)
{
    struct device_settings *s = mem_zalloc(sizeof(*s));

    keys_set_defaults(device_schema(), s);
    conf_arena_init(&s->_arena);
    s->name = conf_arena_text(&s->_arena, view_of(name));
    s->driver = driver;
    s->window_ms = driver->default_window_ms;
    return s;
}

void device_settings_free(struct device_settings *s)
{
    if (!s)
        return;
    conf_arena_fini(&s->_arena);
    free(s->tags);
    free(s);
}

void device_list_fini(struct device_list *list)
{
    for (size_t i = 0; i < list->count; i++) {
        free(list->items[i].name);
        free(list->items[i].problem);
        device_settings_free(list->items[i].settings);
    }
    free(list->items);
    *list = (struct device_list){ 0 };
}

/* ---- a tag ---- */

static bool is_topic(const char *topic)
{
    return topic_name_valid(view_of(topic)) && utf8_valid(view_of(topic), false) && strlen(topic) <= DEVICE_TOPIC_MAX;
}

/* NAMUR NE 43 signals a failure with 3.6 and 21 mA, which the raw type must be able to express. */
static void warn_of_blind_loop(const struct key_reader *r, const struct device_settings *s, const struct conf_value *v,
                               const struct tag *t)
{
    double              per_ma = (t->loop->raw_20ma - t->loop->raw_4ma) / 16;
    const double        currents[] = { 3.6, 21 };
    struct key_reader   warner = *r;
    enum tag_type       type;
    struct tag_value    ignored;
    enum command_result fits = COMMAND_OK;

    if (!tag_type_parse(t->type ? t->type : strcmp(s->driver->name, "modbus") == 0 ? "u16" : NULL, &type))
        return;
    for (size_t i = 0; i < ARRAY_LEN(currents) && fits != COMMAND_OUT_OF_RANGE; i++) {
        json_t *raw = json_real(t->loop->raw_4ma + (currents[i] - 4) * per_ma);

        fits = tag_value_from_json(raw, type, &(struct rounding){ -INFINITY, INFINITY }, &ignored);
        json_decref(raw);
    }
    warner.severity = CONF_WARNING;
    if (fits == COMMAND_OUT_OF_RANGE && r->report->warnings < 100)
        keys_report(&warner, v, "loop",
                    "the tag's type cannot express both 3.6 and 21 mA, so a broken wire or a failed instrument may "
                    "read as good");
}

static bool is_reserved_topic(const char *root, const char *topic)
{
    return view_starts_with(view_of(topic), view_of(root)) && topic[strlen(root)] == '/' &&
           words_position("state alarm cmd cmd_resp data", topic + strlen(root) + 1) >= 0;
}

static void refuse_placeholders(struct key_reader *r, const struct conf_value *v, const char *topic)
{
    if (topic && strstr(topic, "${"))
        keys_report(r, v, "topic",
                    "takes no placeholders; a tag without a topic is published on DEVICE_TOPIC/TAG_NAME");
}

/* mainspring-modbus keeps accepting these. */
static void check_section_tag(struct key_reader *r, const struct device_settings *s, const struct conf_value *v,
                              const struct tag *t)
{
    if (t->topic && s->topic && is_reserved_topic(s->topic, t->topic))
        keys_report(r, v, "topic", "the device uses this topic itself");
    else if (t->topic && *t->topic == '$')
        keys_report(r, v, "topic", "must not begin with $");
    else if (t->topic && s->batch && !t->blocks_ms)
        keys_report(r, v, "topic", "has no effect with batch, which publishes all tags on one topic");
    refuse_placeholders(r, v, t->topic);
    if (t->scale == 0)
        keys_report(r, v, "scale", "0 would make every value the same; leave it out for a value that is not scaled");
}

static void check_tag(struct key_reader *r, const struct device_settings *s, const struct conf_value *v,
                      const struct tag *t)
{
    const char   *key = "address";
    struct buffer why = { 0 };

    if (s->driver->check_tag && !s->driver->check_tag(s, t, &key, &why) && (*t->address || strcmp(key, "address") != 0))
        keys_report(r, v, key, "%.*s", VIEW_ARG(buffer_view(&why)));
    buffer_fini(&why);
    if (t->topic && !is_topic(t->topic))
        keys_report(r, v, "topic", "must be a topic without + and #");
    if (r->conf)
        check_section_tag(r, s, v, t);
    if (t->loop && t->loop->raw_4ma == t->loop->raw_20ma)
        keys_report(r, v, "loop", "raw_4ma and raw_20ma must differ");
    else if (t->loop)
        warn_of_blind_loop(r, s, v, t);
    if (t->loop && t->window_ms)
        keys_report(r, v, "loop", "cannot be combined with window; use scale and offset");
    if (t->blocks_ms && !t->window_ms)
        keys_report(r, v, "blocks", "needs window");
    if (t->min > t->max)
        keys_report(r, v, "min", "is above max");
    if (t->writable && !s->driver->can_write)
        keys_report(r, v, "writable", "the driver %s cannot write", s->driver->name);
    if (t->writable && t->loop && t->loop->low == t->loop->high)
        keys_report(r, v, "writable", "the tag's scaling cannot be reversed");
}

bool section_read_tag(struct key_reader *r, const struct device_settings *s, const char *name,
                      const struct conf_value *v, const char *allowed, struct tag *out)
{
    unsigned   before = r->problems;
    struct tag t = { .bit = -1, .min = -INFINITY, .max = INFINITY };

    keys_set_defaults(tag_schema(), &t);
    t.name = conf_arena_text(r->arena, view_of(name));
    t.period_ms = s->period_ms;
    t.heartbeat_ms = s->heartbeat_ms;
    t.window_ms = s->window_ms;
    t.blocks_ms = s->blocks_ms;
    t.sub_device = s->sub_device;
    t.write_function = s->write_function;
    t.local = s->local;
    keys_read(r, tag_schema(), v, allowed, &t);
    t.address = t.address ? t.address : "";
    if (v->type == CONF_V_OBJECT)
        check_tag(r, s, v, &t);
    if (r->problems == before)
        *out = t;
    return r->problems == before;
}

/* ---- the tags of a device ---- */

struct tag_collector {
    struct key_reader      *reader;
    struct device_settings *device;
    json_t                 *names, *topics;
    uint32_t                capacity;
};

/* A reading does not name its tag, so two tags on one topic could not be told apart. */
static bool takes_free_topic(struct tag_collector *c, const struct conf_value *v, const struct tag *t)
{
    struct buffer key = { 0 };
    const char   *other;

    if (t->topic)
        buffer_append_view(&key, view_of(t->topic));
    else
        buffer_printf(&key, "%s/%s", c->device->topic ? c->device->topic : "", t->name);
    other = json_string_value(json_object_getn(c->topics, key.data, buffer_len(&key)));
    if (other)
        keys_report(c->reader, v, "topic", "the tag %s has the same topic", other);
    else
        (void)json_object_setn_new(c->topics, key.data, buffer_len(&key), json_string(t->name));
    buffer_fini(&key);
    return !other;
}

static void collect_tag(void *arg, const char *name, const struct conf_value *v)
{
    struct tag_collector   *c = arg;
    struct key_reader      *r = c->reader;
    struct device_settings *s = c->device;
    const char             *outer = r->prefix, *problem = tag_name_problem(name);
    char                    prefix[700];

    (void)snprintf(prefix, sizeof(prefix), "%s%s%.300s.", outer, r->file_key ? "" : "tags.", name);
    r->prefix = prefix;
    if (s->tag_count == c->capacity) {
        c->capacity = max_u32(16, c->capacity * 2);
        s->tags = mem_realloc(s->tags, c->capacity * sizeof(*s->tags));
    }
    if (problem)
        keys_report(r, v, "", "%s", problem);
    else if (json_object_get(c->names, name))
        keys_report(r, v, "", "the device already has a tag of this name");
    else if (s->tag_count == TAGS_MAX)
        keys_report(r, v, "", "a device has at most %d tags", TAGS_MAX);
    else if (section_read_tag(r, s, name, v, NULL, &s->tags[s->tag_count]) &&
             takes_free_topic(c, v, &s->tags[s->tag_count]))
        s->tag_count++;
    (void)json_object_set_new(c->names, name, json_true());
    r->prefix = outer;
}

/* False: they cannot be read at all. */
static bool read_tags(struct key_reader *r, const struct conf_value *v, struct device_settings *s)
{
    const struct conf_value *tags = conf_value_get(v, VIEW("tags"));
    struct tag_collector     c = { r, s, json_object(), json_object(), 0 };
    bool                     ok = !tags || tags->type == CONF_V_OBJECT;

    if (!ok)
        keys_report(r, v, "tags", "must be a section in { }");
    for (uint32_t i = 0; ok && tags && i < tags->count; i++)
        collect_tag(&c, tags->keys[i], tags->items[i]);
    if (ok && s->tags_file)
        ok = tags_file_read(r, v, s->tags_file, collect_tag, &c);
    if (s->tag_count > 0)
        s->tags = mem_realloc(s->tags, s->tag_count * sizeof(*s->tags));
    json_decref(c.names);
    json_decref(c.topics);
    return ok;
}

/* ---- a device ---- */

static bool is_same_file(const char *a, const char *b)
{
    char *real_a = realpath(a, NULL), *real_b = realpath(b, NULL);
    bool  is_same = strcmp(real_a ? real_a : a, real_b ? real_b : b) == 0;

    free(real_a);
    free(real_b);
    return is_same;
}

static bool lines_conflict(const struct serial_settings *a, const struct serial_settings *b)
{
    return a && b && a->device && b->device &&
           (a->baud != b->baud || a->parity != b->parity || a->data_bits != b->data_bits ||
            a->stop_bits != b->stop_bits) &&
           is_same_file(a->device, b->device);
}

static bool framings_conflict(const struct device_settings *a, const struct device_settings *b)
{
    const char *address = a->tcp ? a->tcp : a->endpoint, *other = b->tcp ? b->tcp : b->endpoint;

    return a->driver == b->driver && a->framing != b->framing && address && other && strcmp(address, other) == 0;
}

void section_check_device(struct key_reader *r, const struct conf_value *v, const struct device_settings *s,
                          const struct device_list *others)
{
    const char   *key = "endpoint";
    struct buffer why = { 0 };

    if (s->driver->check_device && !s->driver->check_device(s, &key, &why))
        keys_report(r, v, key, "%.*s", VIEW_ARG(buffer_view(&why)));
    buffer_fini(&why);
    for (size_t i = 0; i < others->count; i++) {
        const struct device_settings *other = others->items[i].settings;

        if (other && s->topic && other->topic && strcmp(s->topic, other->topic) == 0)
            keys_report(r, v, "topic", "the device %s has the same topic", other->name);
        if (other && framings_conflict(s, other))
            keys_report(r, v, "framing", "the device %s uses this address with another framing", other->name);
        if (other && lines_conflict(s->rtu, other->rtu))
            keys_report(r, v, "rtu", "the device %s uses this line with another baud, parity, data_bits or stop_bits",
                        other->name);
    }
}

/* It is also the name of files and alarms. */
static bool is_device_name(const char *name)
{
    return *name && *name != '.' && strlen(name) <= DEVICE_NAME_MAX && !strchr(name, '/') &&
           utf8_valid(view_of(name), true);
}

static const struct driver *read_driver(struct key_reader *r, const struct conf_value *v)
{
    const struct conf_value *name = conf_value_get(v, VIEW("driver"));
    struct buffer            why = { 0 };
    const struct driver     *driver = driver_find(conf_value_is_scalar(name) ? name->text : "", &why);

    if (!driver)
        keys_report(r, v, "driver", "%s%.*s", name ? "" : "is required, and ", VIEW_ARG(buffer_view(&why)));
    buffer_fini(&why);
    return driver;
}

static void warn_of_unchecked_server(const struct key_reader *r, const struct conf_value *v,
                                     const struct device_settings *s)
{
    struct key_reader warner = *r;

    if (strcmp(s->security_policy, "None") != 0 || !s->password || s->server_certfile || s->cacertfile)
        return;
    warner.severity = CONF_WARNING;
    keys_report(&warner, v, "security_policy",
                "with None, any server at the endpoint gets the password, unless a certificate has been pinned; "
                "choose another policy, or set server_certfile or cacertfile");
}

static bool proves_user_names(const struct conf *conf)
{
    size_t ways = conf->authentication_count;

    for (size_t i = 0; i < conf->listeners_count; i++)
        ways += conf->listeners[i].authentication_count;
    for (size_t i = 0; i < conf->zones_count; i++)
        ways += conf->zones[i].mqtt.peer_cert_as_username != CONF_CERT_DISABLED;
    return ways > 0;
}

static const char *life_bit_problem(const struct device_settings *s, const struct tag *t)
{
    enum tag_type type;

    if (t == s->tags + s->tag_count)
        return "is not a valid tag of the device";
    if (!t->writable)
        return "lacks writable = true";
    if (t->is_handshake)
        return "is the trigger or the acknowledgement of a record";
    type = s->driver->type_of ? s->driver->type_of(t) : TAG_UNKNOWN;
    if (t->window_ms || tag_is_scaled(t) || (type > TAG_F64 && type != TAG_UNKNOWN))
        return "must be a boolean or a number, without a window or scaling";
    return nullptr;
}

static void find_life_bit(struct key_reader *r, const struct conf_value *v, struct device_settings *s)
{
    const char *problem;

    if (!s->life_bit)
        return;
    while (s->life_bit_index < s->tag_count && strcmp(s->tags[s->life_bit_index].name, s->life_bit) != 0)
        s->life_bit_index++;
    problem = life_bit_problem(s, &s->tags[s->life_bit_index]);
    if (problem) {
        keys_report(r, v, "life_bit", "the tag %.300s %s", s->life_bit, problem);
        s->life_bit = nullptr;
    } else {
        s->tags[s->life_bit_index].is_life_bit = true;
    }
}

static void warn_of_denied_commands(const struct key_reader *r, const struct conf_value *v,
                                    const struct device_settings *s)
{
    struct key_reader warner = *r;
    bool              has_writable = false, has_user = false;

    for (uint32_t i = 0; i < s->tag_count; i++)
        has_writable |= s->tags[i].writable && !s->tags[i].is_handshake;
    for (size_t i = 0; i < s->writers.count; i++)
        has_user |= writer_is_mqtt_user(view_of(s->writers.items[i]));
    warner.severity = CONF_WARNING;
    if (has_writable && s->writers.count == 0)
        keys_report(&warner, v, "writers", "names nobody, so every command for the writable tags is denied");
    else if (has_user && !proves_user_names(r->conf))
        keys_report(&warner, v, "writers",
                    "commands of these users are denied, because the broker checks no passwords; add an "
                    "authenticator, or in nanomq.conf set auth.allow_anonymous = false");
}

static bool is_configured_link(const struct conf *conf, const char *name)
{
    const struct conf_strings *sites = &conf->federation.accept.sites;
    const struct conf_value   *edge_connector = conf_value_get(conf->sparkplug.edge_node, VIEW("connector"));
    bool                       found = conf_value_is_scalar(edge_connector) && strcmp(edge_connector->text, name) == 0;

    for (size_t i = 0; i < conf->federation.links_count; i++)
        found |= strcmp(conf->federation.links[i].name, name) == 0;
    for (size_t i = 0; i < sites->count; i++)
        found |= strcmp(sites->items[i], name) == 0;
    for (size_t i = 0; conf->sources && conf->sources->type == CONF_V_OBJECT && i < conf->sources->count; i++)
        found |= conf_value_get(conf->sources->items[i], view_of(name)) != NULL;
    return found;
}

/* It is no error, because the configuration need not name a site that connects to this broker. */
static void warn_of_unknown_links(const struct key_reader *r, const struct conf_value *v,
                                  const struct device_settings *s)
{
    struct key_reader warner = *r;

    warner.severity = CONF_WARNING;
    for (size_t i = 0; i < s->writers.count; i++) {
        const char *writer = s->writers.items[i];

        if (view_starts_with(view_of(writer), VIEW("link:")) && !is_configured_link(r->conf, writer + strlen("link:")))
            keys_report(&warner, v, "writers", "%s names no federation link, bridge or source of this configuration",
                        writer);
    }
}

static void warn_of_unforwarded_tags(const struct key_reader *r, const struct conf_value *v,
                                     const struct device_settings *s)
{
    struct key_reader warner = *r;
    char             *problem = forwarding_find_problem(r->conf, s);

    warner.severity = CONF_WARNING;
    if (problem)
        keys_report(&warner, v, "topic", "the device %s", problem);
    free(problem);
}

/* Manuals number the holding registers from 40001, and the input registers from 30001. Few devices use such addresses on the wire. */
static void warn_of_modbus_references(const struct key_reader *r, const struct conf_value *v,
                                      const struct device_settings *s)
{
    struct key_reader warner = *r;

    warner.severity = CONF_WARNING;
    for (const struct tag *t = s->tags;
         strcmp(s->driver->name, "modbus") == 0 && s->tag_count > 0 && t < s->tags + s->tag_count; t++) {
        unsigned long address = strtoul(t->address, NULL, 10);

        if (t->table >= MODBUS_COIL || address <= 30000 || address >= 50000 || address == 40000)
            continue;
        keys_report(&warner, v, "tags",
                    "%s has the address %lu on the wire. If the device's manual means the usual reference, "
                    "write table = %s, address = %lu; otherwise write 0x%lX, which gets no warning",
                    t->name, address, address > 40000 ? "holding" : "input", address % 10000 - 1, address);
        return;
    }
}

static void check_node_names(struct key_reader *r, const struct conf_value *v, const struct device_settings *s)
{
    for (size_t i = 0; i < s->nodes.count; i++) {
        if (!strchr(s->nodes.items[i], '@'))
            keys_report(r, v, "nodes", "\"%s\" is not a whole node.name, which is name@host", s->nodes.items[i]);
    }
}

/* The same path on other nodes is another line. */
static void check_serial_nodes(struct key_reader *r, const struct conf_value *v, const struct device_settings *s,
                               const struct device_list *others)
{
    if (s->nodes.count == 0)
        keys_report(r, v, "nodes", "in a cluster, a device on a serial line must name the nodes that are wired to it");
    for (size_t i = 0; i < others->count; i++) {
        const struct device_settings *other = others->items[i].settings;
        size_t                        shared = 0;

        if (!other || !other->rtu || !is_same_file(s->rtu->device, other->rtu->device))
            continue;
        for (size_t a = 0; a < s->nodes.count; a++) {
            for (size_t b = 0; b < other->nodes.count; b++)
                shared += strcmp(s->nodes.items[a], other->nodes.items[b]) == 0;
        }
        if (shared > 0 && (shared != s->nodes.count || shared != other->nodes.count))
            keys_report(r, v, "nodes", "the device %s uses this line with other nodes", other->name);
    }
}

static void warn_of_local_certificates(const struct key_reader *r, const struct conf_value *v,
                                       const struct device_settings *s)
{
    struct key_reader warner = *r;
    bool              has_files = s->certfile && (s->server_certfile || s->cacertfile);

    warner.severity = CONF_WARNING;
    if (strcmp(s->driver->name, "opcua") == 0 && strcmp(s->security_policy, "None") != 0 && !has_files)
        keys_report(&warner, v, "certfile",
                    "each node has its own pins and generated certificate, so another node may be unable to take "
                    "this device over; set certfile, and server_certfile or cacertfile");
}

static struct device_settings *read_device(struct key_reader *r, const char *name, const struct conf_value *v,
                                           const struct device_list *others, bool is_clustered)
{
    const struct driver    *driver = NULL;
    struct device_settings *s;
    bool                    ok;

    if (!is_device_name(name))
        keys_report(r, v, "", "a device's name has at most %d bytes, no / and no dot at its start", DEVICE_NAME_MAX);
    else if (v->type != CONF_V_OBJECT)
        keys_report(r, v, "", "must be a section in { }");
    else
        driver = read_driver(r, v);
    if (!driver)
        return NULL;
    s = device_settings_new(name, driver);
    r->arena = &s->_arena;
    r->driver = driver->name;
    keys_read(r, device_schema(), v, NULL, s);
    if (strcmp(s->security_policy, "None") == 0 && !conf_value_get(v, VIEW("security_mode")))
        s->security_mode = "none";
    if (s->topic && (!is_topic(s->topic) || *s->topic == '$' || s->topic[strlen(s->topic) - 1] == '/'))
        keys_report(r, v, "topic", "must be a topic without + and #, that neither begins with $ nor ends with /");
    refuse_placeholders(r, v, s->topic);
    section_check_device(r, v, s, others);
    if (is_clustered)
        check_node_names(r, v, s);
    if (is_clustered && s->rtu && s->rtu->device)
        check_serial_nodes(r, v, s, others);
    if (is_clustered && s->nodes.count != 1)
        warn_of_local_certificates(r, v, s);
    warn_of_unchecked_server(r, v, s);
    ok = r->problems == 0;
    if (!read_tags(r, v, s) || !ok) {
        device_settings_free(s);
        return NULL;
    }
    record_section_read(r, v, s);
    find_life_bit(r, v, s);
    warn_of_denied_commands(r, v, s);
    warn_of_unknown_links(r, v, s);
    warn_of_unforwarded_tags(r, v, s);
    warn_of_modbus_references(r, v, s);
    return s;
}

/* To be freed; NULL: there is none from that position on. */
static char *first_problem(const struct conf_report *report, size_t position)
{
    char *text = NULL;

    while (position < report->count && report->items[position].severity != CONF_INVALID)
        position++;
    if (position < report->count &&
        asprintf(&text, "%s: %s", report->items[position].key, report->items[position].message) < 0)
        abort();
    return text;
}

void section_read(const struct conf *conf, bool is_clustered, struct conf_report *report, struct device_list *out)
{
    const struct conf_value *all = conf->devices;

    *out = (struct device_list){ 0 };
    if (!all || (!conf_value_is_scalar(all) && all->count == 0))
        return;
    if (all->type != CONF_V_OBJECT) {
        conf_report_at(report, conf, CONF_INVALID, "devices",
                       "must have the form devices.NAME { ... }, with names that are not just numbers");
        return;
    }
    out->items = mem_alloc(all->count * sizeof(*out->items));
    for (uint32_t i = 0; i < all->count; i++) {
        char                    prefix[DEVICE_NAME_MAX + 16];
        struct key_reader       r = { .conf = conf, .report = report, .severity = CONF_INVALID, .prefix = prefix };
        size_t                  reported = report->count;
        struct device_settings *s;

        (void)snprintf(prefix, sizeof(prefix), "devices.%.*s.", DEVICE_NAME_MAX, all->keys[i]);
        s = read_device(&r, all->keys[i], all->items[i], out, is_clustered);
        out->items[out->count++] = (struct device_entry){ mem_strdup(all->keys[i]), s, first_problem(report, reported) };
    }
}
