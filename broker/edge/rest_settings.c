/* rest_settings.c - REST v4: NanoMQ's settings, shown and changed. A change lasts until the file changes, as in NanoMQ. */
#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#include "broker/admin/admin.h"
#include "broker/admin/api/api.h"
#include "broker/admin/settings/settings.h"
#include "broker/core/broker.h"
#include "broker/edge/rest.h"
#include "broker/lib/base/file.h"
#include "broker/lib/base/mem.h"
#include "conf/settings/features/anonymous_access.h"
#include "conf/settings/nanomq/nanomq.h"
#include "conf/settings/secrets/secret.h"

enum { MESSAGE_MAX = 400 };

json_t *rest_settings(struct rest_call *c)
{
    struct buffer text;
    json_t       *settings = NULL;

    buffer_init(&text);
    if (c->broker->source.nanomq && nanomq_settings(c->broker->source.nanomq, &text))
        settings = json_loadb(buffer_view(&text).p, buffer_len(&text), 0, NULL);
    buffer_fini(&text);
    if (!settings)
        rest_refuse(c, c->broker->source.nanomq ? 500 : 404, REST_UNKNOWN,
                    "the node has no nanomq.conf that can be read");
    return settings;
}

json_t *rest_section(json_t *object, const char *path)
{
    while (*path) {
        size_t len = strcspn(path, ".");

        if (!json_is_object(json_object_getn(object, path, len)))
            (void)json_object_setn_new(object, path, len, json_object());
        object = json_object_getn(object, path, len);
        path += len + (path[len] == '.');
    }
    return object;
}

void rest_hide_secrets(json_t *v)
{
    conf_secret_hide_json(CONF_SHOWN, v, true);
}

/* ---- changing ---- */

/* False: `message` has the first thing that is wrong. Thread: main. */
static bool is_usable(struct broker *b, const struct conf_source *source, char *message)
{
    struct conf_report report;
    struct conf       *conf = NULL;

    conf_report_init(&report);
    if (conf_load(source, &conf, &report) == ST_OK)
        settings_check_reload(b, conf, &report);
    for (size_t i = report.count; i-- > 0;) {
        if (report.items[i].severity == CONF_ERROR)
            (void)snprintf(message, MESSAGE_MAX, "line %u %.100s: %.250s", report.items[i].line, report.items[i].key,
                           report.items[i].message);
    }
    conf_report_fini(&report);
    conf_unref(conf);
    return !*message;
}

struct change {
    struct rest_call  *call;
    struct conf_source source;
    char              *json;    /* NULL: the source is only checked */
    bool               ok;
    char               message[MESSAGE_MAX];
};

static void change_on_main(void *arg)
{
    struct change *x = arg;

    if (x->json)
        nanomq_replace_settings(x->source.nanomq, x->json);
    x->ok = is_usable(x->call->broker, &x->source, x->message) && (!x->json || admin_reload(x->call->admin) == ST_OK);
    if (x->json && !x->ok)
        nanomq_replace_settings(x->source.nanomq, NULL);
}

bool rest_apply_settings(struct rest_call *c, json_t *settings)
{
    struct change x = { .call = c, .source = c->broker->source, .json = json_dumps(settings, JSON_REAL_PRECISION(15)) };

    if (!x.json || !admin_on_main(c->admin, change_on_main, &x) || !x.ok)
        rest_refuse(c, 400, REST_BAD_PARAMETER, x.message);
    free(x.json);
    json_decref(settings);
    return x.ok;
}

/* ---- /reload ---- */

static bool allows_anonymous(const struct conf *conf, json_t *settings)
{
    const json_t *written = json_object_get(rest_section(settings, "auth"), "allow_anonymous");

    if (json_is_boolean(written))
        return json_is_true(written);
    return conf->edge.allow_anonymous == CONF_ANONYMOUS_AUTO && !conf_acts_for_clients(conf);
}

static json_t *basic_settings(const struct rest_call *c, json_t *settings)
{
    const struct conf_mqtt *mqtt = &c->conf->mqtt;
    json_t                 *property_size = json_object_get(rest_section(settings, "mqtt"), "property_size");

    return json_pack("{s:I, s:I, s:I, s:I, s:I, s:f, s:b, s:b, s:b}", "property_size", property_size ? json_integer_value(property_size) : 32,
                     "max_packet_size", (json_int_t)(mqtt->max_packet_size / KIB), "client_max_packet_size",
                     (json_int_t)(mqtt->max_packet_size / KIB), "msq_len", (json_int_t)(mqtt->max_mqueue_len == CONF_AUTO_LIMIT_U32 ? 0 : mqtt->max_mqueue_len), "qos_duration",
                     (json_int_t)(mqtt->retry_interval == CONF_INFINITY ? 0 : mqtt->retry_interval / 1000), "keepalive_backoff",
                     mqtt->keepalive_multiplier, "allow_anonymous", allows_anonymous(c->conf, settings),
                     "enable_mqtt_stream", false, "bridge_mode", conf_value_get(c->conf->sources, VIEW("mqtt")) != NULL);
}

void rest_reload_get(struct rest_call *c)
{
    json_t *settings = rest_settings(c);

    if (settings)
        rest_reply(c, basic_settings(c, settings));
    json_decref(settings);
}

void rest_reload_set(struct rest_call *c)
{
    static const struct {
        const char *field, *key, *unit;
    } numbers[] = { { "property_size", "property_size", NULL }, { "max_packet_size", "max_packet_size", "KB" },
                    { "msq_len", "max_mqueue_len", NULL },      { "qos_duration", "retry_interval", "s" },
                    { "keepalive_backoff", "keepalive_multiplier", NULL } };
    json_t *data = json_object_get(c->body, "data"), *anonymous = json_object_get(data, "allow_anonymous"), *settings;
    bool    ok = json_is_object(data) && (!anonymous || json_is_boolean(anonymous));

    for (size_t i = 0; i < ARRAY_LEN(numbers); i++)
        ok &= !json_object_get(data, numbers[i].field) || json_is_number(json_object_get(data, numbers[i].field));
    if (!ok) {
        rest_refuse(c, 400, REST_BAD_JSON, "data must have numbers, and allow_anonymous a boolean");
        return;
    }
    settings = rest_settings(c);
    for (size_t i = 0; settings && i < ARRAY_LEN(numbers); i++) {
        json_t *v = json_object_get(data, numbers[i].field);

        if (v)
            (void)json_object_set_new(rest_section(settings, "mqtt"), numbers[i].key,
                                      numbers[i].unit ? json_sprintf("%.0f%s", json_number_value(v), numbers[i].unit)
                                                      : json_incref(v));
    }
    if (settings && anonymous && json_is_true(anonymous) != allows_anonymous(c->conf, settings))
        (void)json_object_set(rest_section(settings, "auth"), "allow_anonymous", anonymous);
    if (settings && rest_apply_settings(c, settings))
        rest_reply(c, NULL);
}

/* ---- /configuration ---- */

static json_t *switched(json_t *settings, const char *section, const char *name)
{
    json_t *copy = json_deep_copy(rest_section(settings, section));

    (void)json_object_set_new(copy, "enable",
                              json_boolean(json_is_true(json_object_get(rest_section(settings, "switch"), name))));
    return copy;
}

static json_t *logins(json_t *settings)
{
    json_t     *list = json_array(), *password;
    const char *name;

    json_object_foreach(rest_section(settings, "auth.password"), name, password) {
        if (!json_is_boolean(password))
            (void)json_array_append_new(list, json_pack("{s:s, s:s}", "login", name, "password", CONF_HIDDEN));
    }
    return list;
}

void rest_configuration(struct rest_call *c)
{
    json_t *settings = rest_settings(c), *basic, *parts, *part;

    if (!settings)
        return;
    basic = basic_settings(c, settings);
    parts = json_pack("{s:o, s:o, s:O, s:o, s:o, s:o, s:o}", "tls", switched(settings, "listeners.ssl", "ssl"), "auth", logins(settings),
                      "auth_http", rest_section(settings, "auth.http_auth"), "websocket", switched(settings, "listeners.ws", "ws"),
                      "http_server", switched(settings, "http_server", "http"), "sqlite", switched(settings, "sqlite", "sqlite"), "bridge",
                      rest_describe_bridges(c, settings, ""));
    rest_hide_secrets(parts);
    part = json_object_get(parts, c->name);
    if (!*c->name)
        (void)json_object_update(basic, parts);
    if (!*c->name || strcmp(c->name, "basic") == 0)
        rest_reply(c, json_incref(basic));
    else if (part)
        rest_reply(c, json_pack("{s:O}", c->name, part));
    else
        rest_refuse(c, 404, REST_UNKNOWN, "there is no such part");
    json_decref(parts);
    json_decref(basic);
    json_decref(settings);
}

/* ---- /config_update, /ctrl ---- */

static bool write_like(const char *path, const char *model, struct view text)
{
    struct stat st;

    return stat(model, &st) == 0 && file_write_draft(path, text, st.st_mode & 0777) == ST_OK;
}

/* The file is replaced only by one with which the broker would start. */
void rest_config_update(struct rest_call *c)
{
    const struct nanomq *own = c->broker->source.nanomq;
    const char          *file = own ? nanomq_file(own) : NULL;
    struct change        x = { .call = c, .source = c->broker->source, .message = "" };
    char                *part = NULL;

    if (!file || asprintf(&part, "%s.part", file) < 0 || !write_like(part, file, c->request->body)) {
        rest_refuse(c, 500, REST_CANNOT_WRITE, file ? strerror(errno) : "the node was not started from a nanomq.conf");
        free(part);
        return;
    }
    x.source.nanomq = nanomq_new(part, nanomq_is_flat(own), environ);
    if (c->request->body.len == 0 || !admin_on_main(c->admin, change_on_main, &x) || !x.ok)
        rest_refuse(c, 400, REST_BAD_HOCON, x.message);
    else if (file_commit_draft(part, file) != ST_OK)
        rest_refuse(c, 500, REST_CANNOT_WRITE, strerror(errno));
    else
        rest_reply(c, NULL);
    (void)unlink(part);
    nanomq_free(x.source.nanomq);
    free(part);
}

void rest_ctrl(struct rest_call *c)
{
    if (strcmp(c->name, "restart") == 0) {
        broker_restart();
    } else if (strcmp(c->name, "stop") == 0) {
        (void)kill(getpid(), SIGTERM);
    } else {
        rest_refuse(c, 404, REST_UNKNOWN, "the actions are stop and restart");
        return;
    }
    rest_reply(c, NULL);
}
