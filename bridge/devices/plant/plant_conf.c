/* plant_conf.c - see plant_conf.h. */
#include "bridge/devices/plant/plant_conf.h"

#include <stdlib.h>

#include "bridge/devices/driver.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/client/server.h"
#include "broker/lib/mqtt/topic.h"
#include "conf/settings/hocon/hocon.h"

#define DEVICE_KEYS "tcp rtu framing unit_id timeout pause max_hole tags"
#define TAG_KEYS    "table address type byte_order bit length scale offset unit period heartbeat deadband loop topic"
enum { TIMEOUT_MS = 1000, TOPIC_MAX = 1024 };

extern const struct driver driver_modbus;

#define KEY_ROW_TLS(name)   KEY_ROW_AT(CHILD, name), .sub = tls_schema
#define KEY_ROW_OTHER(name) .kind = CONF_KIND_RAW, .offset = KEY_HAS_NO_FIELD

/* clang-format off */
#define TLS_ROWS(F) \
    F(BOOL, enable, "true", NULL, "Whether TLS is used.") \
    F(STRING, cacertfile, "", NULL, "CA certificates for verifying the broker.") \
    F(STRING, certfile, "", NULL, "Client certificate.") \
    F(STRING, keyfile, "", NULL, "Its private key.") \
    F(SECRET, password, "", NULL, "Password of that key.")
static KEY_SCHEMA(tls, plant_tls, TLS_ROWS)

#define BROKER_ROWS(F) \
    F(STRING, server, "127.0.0.1", NULL, "HOST:PORT.") \
    F(STRING, clientid, "mainspring-modbus", NULL, "Client ID.") \
    F(STRING, username, "", NULL, "User name.") \
    F(SECRET, password, "", NULL, "Password.") \
    F(UINT, qos, "1", IS(.at_most = 2), "QoS of the readings.") \
    F(STRING, topic_prefix, "modbus", NULL, "Topic above the devices.") \
    F(TLS, ssl, NULL, NULL, "TLS towards the broker.")
static KEY_SCHEMA(broker, plant_broker, BROKER_ROWS)

#define ROOT_ROWS(F) \
    F(OTHER, broker, NULL, NULL, "Where the readings go.") \
    F(OTHER, devices, NULL, NULL, "The devices by name.")
static KEY_SCHEMA(root, plant_conf, ROOT_ROWS)
    /* clang-format on */

static const char *topic_below(struct conf_arena *arena, const char *prefix, const char *name)
{
    size_t size = strlen(prefix) + strlen(name) + 2;
    char  *topic = conf_arena_alloc(arena, size);

    (void)snprintf(topic, size, "%s/%s", prefix, name);
    return topic;
}

/* keys_read() takes an empty text for no value. In this file, some keys may be empty. */
static void keep_if_empty(const struct conf_value *object, const char *key, const char **field)
{
    const struct conf_value *v = conf_value_get(object, view_of(key));

    if (conf_value_is_scalar(v) && !*v->text)
        *field = "";
}

static void read_broker(struct key_reader *r, const struct conf_value *v, struct plant_broker *out)
{
    char    *host = NULL;
    uint16_t port;

    *out = (struct plant_broker){};
    keys_set_defaults(broker_schema(), out);
    if (!v)
        return;
    keys_read(r, broker_schema(), v, NULL, out);
    out->topic_prefix = out->topic_prefix ? out->topic_prefix : "";
    keep_if_empty(v, "username", &out->username);
    keep_if_empty(v, "password", &out->password);
    if (!out->server || !server_split_address(out->server, 1, &host, &port))
        keys_report(r, v, "server", "must be \"HOST:PORT\"");
    if (out->ssl && !out->ssl->certfile != !out->ssl->keyfile)
        keys_report(r, v, "ssl", "certfile and keyfile belong together");
    free(host);
}

/* Every tag gets a topic of its own, since its name may be anything that a topic allows. */
static void read_tags(struct key_reader *r, const struct conf_value *tags, struct device_settings *s)
{
    s->tags = mem_alloc(tags->count * sizeof(*s->tags));
    for (uint32_t i = 0; i < tags->count; i++) {
        struct tag *t = &s->tags[s->tag_count];

        if (!section_read_tag(r, s, tags->keys[i], tags->items[i], TAG_KEYS, t))
            continue;
        s->tag_count++;
        keep_if_empty(tags->items[i], "unit", &t->unit);
        t->topic = t->topic ? t->topic : topic_below(r->arena, s->topic, t->name);
        if (!topic_name_valid(view_of(t->topic)) || strlen(t->topic) > TOPIC_MAX)
            keys_report(r, tags->items[i], "topic",
                        "a topic, or a name that becomes part of one, must not have + or #, or over 1024 bytes");
    }
}

static void read_device(struct conf_report *report, const char *name, const struct conf_value *v,
                        struct plant_conf *conf)
{
    const struct conf_value *tags = conf_value_get(v, VIEW("tags"));
    struct device_settings  *s = device_settings_new(name, &driver_modbus);
    struct key_reader r = { .report = report, .severity = CONF_ERROR, .arena = &s->_arena, .driver = "modbus", .prefix = "" };

    s->timeout_ms = TIMEOUT_MS;
    s->qos = conf->broker.qos;
    keys_read(&r, device_schema(), v, DEVICE_KEYS, s);
    section_check_device(&r, v, s, &conf->devices);
    s->topic = topic_below(&s->_arena, conf->broker.topic_prefix, name);
    if (tags && tags->type == CONF_V_OBJECT && tags->count > 0)
        read_tags(&r, tags, s);
    else
        keys_report(&r, v, "tags", "a device needs tags, and either tcp or rtu.device");
    conf->devices.items[conf->devices.count++] = (struct device_entry){ .name = mem_strdup(name), .settings = s };
}

bool plant_conf_read(const char *path, struct conf_report *report, struct plant_conf *out)
{
    struct key_reader        r = { .report = report, .severity = CONF_ERROR, .arena = &out->_arena, .prefix = "" };
    const struct conf_value *root, *devices;
    struct hocon             h;

    *out = (struct plant_conf){ 0 };
    conf_arena_init(&out->_arena);
    hocon_init(&h, report);
    root = hocon_add_file(&h, path, true) == ST_OK ? hocon_resolve(&h) : NULL;
    devices = conf_value_get(root, VIEW("devices"));
    if (root) {
        keys_read(&r, root_schema(), root, NULL, out);
        read_broker(&r, conf_value_get(root, VIEW("broker")), &out->broker);
    }
    if (devices && devices->type == CONF_V_OBJECT && devices->count > 0) {
        out->devices.items = mem_alloc(devices->count * sizeof(*out->devices.items));
        for (uint32_t i = 0; i < devices->count; i++)
            read_device(report, devices->keys[i], devices->items[i], out);
    } else if (root) {
        conf_report_add(report, CONF_ERROR, path, 0, "devices", "there is no device");
    }
    hocon_fini(&h);
    return root && report->errors == 0;
}

void plant_conf_fini(struct plant_conf *conf)
{
    device_list_fini(&conf->devices);
    conf_arena_fini(&conf->_arena);
}
