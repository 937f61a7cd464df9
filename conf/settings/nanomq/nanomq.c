/* nanomq.c - file, environment and options as one tree of NanoMQ's settings, and the steps of its translation. */
#include "conf/settings/nanomq/nanomq.h"

#include <pthread.h>
#include <stdlib.h>
#include <strings.h>

#include "broker/lib/base/mem.h"
#include "broker/lib/base/random.h"
#include "conf/settings/hocon/hocon.h"
#include "conf/settings/hocon/write.h"
#include "conf/settings/nanomq/reader.h"
#include "conf/settings/nanomq/unread_keys.h"

struct nanomq {
    char           *file;
    bool            flat;
    char *const    *environment;
    struct buffer   options;    /* { key NUL value NUL } */
    char            random_id[13];
    pthread_mutex_t lock;
    char           *replacement GUARDED_BY(lock);    /* JSON; NULL: none */
    char           *former GUARDED_BY(lock);         /* the replacement before it */
    char           *replaced GUARDED_BY(lock);       /* the settings of the file when they were replaced */
};

enum variable_form { WORD, SWITCH, SECONDS, KILOBYTES, URL, LIST };

/* The section `switch` says whether a listener or server runs. In a file, the presence of its section does. */
/* clang-format off */
static const struct variable {
    const char        *name, *key;
    enum variable_form form;
} variables[] = {
    { "BROKER_URL",                     "listeners.tcp.bind",                 URL },
    { "TCP_ENABLE",                     "listeners.tcp.enable",               SWITCH },
    { "DAEMON",                         "system.daemon",                      SWITCH },
    { "NUM_TASKQ_THREAD",               "system.num_taskq_thread",            WORD },
    { "MAX_TASKQ_THREAD",               "system.max_taskq_thread",            WORD },
    { "PARALLEL",                       "system.parallel",                    WORD },
    { "PROPERTY_SIZE",                  "mqtt.property_size",                 WORD },
    { "MAX_PACKET_SIZE",                "mqtt.max_packet_size",               KILOBYTES },
    { "CLIENT_MAX_PACKET_SIZE",         "mqtt.client_max_packet_size",        KILOBYTES },
    { "MSQ_LEN",                        "mqtt.max_mqueue_len",                WORD },
    { "QOS_DURATION",                   "mqtt.retry_interval",                SECONDS },
    { "ALLOW_ANONYMOUS",                "auth.allow_anonymous",               SWITCH },
    { "IGNORE_KEYS",                    "ignore_keys",                        WORD },
    { "WEBSOCKET_ENABLE",               "switch.ws",                          SWITCH },
    { "WEBSOCKET_TLS_ENABLE",           "switch.wss",                         SWITCH },
    { "WEBSOCKET_URL",                  "listeners.ws.bind",                  URL },
    { "WEBSOCKET_TLS_URL",              "listeners.wss.bind",                 URL },
    { "HTTP_SERVER_ENABLE",             "switch.http",                        SWITCH },
    { "HTTP_SERVER_URL",                "http_server.ip_addr",                URL },
    { "HTTP_SERVER_PORT",               "http_server.port",                   WORD },
    { "HTTP_SERVER_PARALLEL",           "http_server.limit_conn",             WORD },
    { "HTTP_SERVER_USERNAME",           "http_server.username",               WORD },
    { "HTTP_SERVER_PASSWORD",           "http_server.password",               WORD },
    { "HTTP_SERVER_AUTH_TYPE",          "http_server.auth_type",              WORD },
    { "HTTP_SERVER_JWT_PUBLIC_KEYFILE", "http_server.jwt.public.keyfile",     WORD },
    { "HTTP_SERVER_JWT_PRIVATE_KEYFILE", "http_server.jwt.private.keyfile",   WORD },
    { "TLS_ENABLE",                     "switch.ssl",                         SWITCH },
    { "TLS_URL",                        "listeners.ssl.bind",                 URL },
    { "TLS_CA_CERT_PATH",               "listeners.ssl.cacertfile",           WORD },
    { "TLS_CERT_PATH",                  "listeners.ssl.certfile",             WORD },
    { "TLS_KEY_PATH",                   "listeners.ssl.keyfile",              WORD },
    { "TLS_KEY_PASSWORD",               "listeners.ssl.key_password",         WORD },
    { "TLS_VERIFY_PEER",                "listeners.ssl.verify_peer",          SWITCH },
    { "TLS_FAIL_IF_NO_PEER_CERT",       "listeners.ssl.fail_if_no_peer_cert", SWITCH },
    { "LOG_LEVEL",                      "log.level",                          WORD },
    { "LOG_TO",                         "log.to",                             LIST },
    { "LOG_DIR",                        "log.dir",                            WORD },
    { "LOG_FILE",                       "log.file",                           WORD },
    { "LOG_UDS_ADDR",                   "log.uds_addr",                       WORD },
    { "LOG_ROTATION_SIZE",              "log.rotation.size",                  WORD },
    { "LOG_ROTATION_COUNT",             "log.rotation.count",                 WORD },
};
/* clang-format on */

struct nanomq *nanomq_new(const char *file, bool flat, char *const *environment)
{
    struct nanomq *n = mem_zalloc(sizeof(*n));

    n->file = file ? mem_strdup(file) : NULL;
    n->flat = flat;
    n->environment = environment;
    (void)snprintf(n->random_id, sizeof(n->random_id), "%012llx", (unsigned long long)(random_u64() >> 16));
    (void)pthread_mutex_init(&n->lock, NULL);
    return n;
}

void nanomq_free(struct nanomq *n)
{
    if (!n)
        return;
    (void)pthread_mutex_destroy(&n->lock);
    buffer_fini(&n->options);
    free(n->replacement);
    free(n->former);
    free(n->replaced);
    free(n->file);
    free(n);
}

const char *nanomq_file(const struct nanomq *n)
{
    return n->file;
}

bool nanomq_is_flat(const struct nanomq *n)
{
    return n->flat;
}

void nanomq_set_option(struct nanomq *n, const char *key, const char *value)
{
    buffer_append(&n->options, key, strlen(key) + 1);
    buffer_append(&n->options, value, strlen(value) + 1);
}

bool nanomq_set_url(struct nanomq *n, const char *url)
{
    static const struct {
        const char *scheme, *bind, *enable;
    } schemes[] = {
        { "nmq-tcp://", "listeners.tcp.bind", "listeners.tcp.enable" },
        { "broker+tcp://", "listeners.tcp.bind", "listeners.tcp.enable" },
        { "tls+nmq-tcp://", "listeners.ssl.bind", "switch.ssl" },
        { "nmq-ws://", "listeners.ws.bind", "switch.ws" },
        { "nmq+ws://", "listeners.ws.bind", "switch.ws" },
        { "nmq-wss://", "listeners.wss.bind", "switch.wss" },
        { "nmq+wss://", "listeners.wss.bind", "switch.wss" },
    };

    for (size_t i = 0; i < ARRAY_LEN(schemes); i++) {
        if (view_starts_with(view_of(url), view_of(schemes[i].scheme))) {
            nanomq_set_option(n, schemes[i].bind, url + strlen(schemes[i].scheme));
            nanomq_set_option(n, schemes[i].enable, "true");
            return true;
        }
    }
    return false;
}

/* ---- NanoMQ's settings ---- */

static const char *variable(const struct nanomq *n, const char *name)
{
    for (char *const *e = n->environment; e && *e; e++) {
        if (strncmp(*e, "NANOMQ_", 7) == 0 && strncmp(*e + 7, name, strlen(name)) == 0 && (*e)[7 + strlen(name)] == '=')
            return *e + 8 + strlen(name);
    }
    return NULL;
}

static struct conf_value *value_of_variable(struct reader *r, const struct variable *v, const char *text)
{
    const char        *from = reader_printf(r, "environment NANOMQ_%s", v->name), *scheme_end = strstr(text, "://");
    struct conf_value *value = nanomq_word(r, view_of(text), from, 0);

    if (v->form == SWITCH)
        text = strcasecmp(text, "true") == 0 || strcasecmp(text, "yes") == 0 ? "true" : "false";
    else if (v->form == URL && scheme_end)
        text = scheme_end + 3;
    else if ((v->form == SECONDS || v->form == KILOBYTES) && value->type == CONF_V_NUMBER)
        text = reader_printf(r, "%s%s", text, v->form == SECONDS ? "s" : "KB");
    value = v->form == LIST ? conf_value_new(r->arena, CONF_V_ARRAY, from, 0) : nanomq_word(r, view_of(text), from, 0);
    while (v->form == LIST && *(text += strspn(text, ", "))) {
        append_text(r, value, conf_arena_text(r->arena, (struct view){ text, strcspn(text, ", ") }));
        text += strcspn(text, ", ");
    }
    return value;
}

static char *as_json(const struct conf_value *v)
{
    struct buffer json;
    char         *text;

    buffer_init(&json);
    conf_value_print(v, &json, false);
    text = mem_strndup(buffer_view(&json));
    buffer_fini(&json);
    return text;
}

/* NULL: the file leaves it open. A switch without a line is on if its section is there. */
static const struct conf_value *value_in_file(struct reader *r, const char *key)
{
    const struct conf_value *v = peek(r->in, key);

    if (v && strncmp(key, "switch.", 7) == 0 && v->line == 0 && conf_value_is_scalar(v) && strcmp(v->text, "true") != 0)
        return NULL;
    return v;
}

static bool are_equal(const struct conf_value *a, const struct conf_value *b)
{
    char *first, *second;
    bool  is_equal;

    if (conf_value_is_scalar(a) && conf_value_is_scalar(b))
        return strcmp(a->text, b->text) == 0;
    first = as_json(a);
    second = as_json(b);
    is_equal = strcmp(first, second) == 0;
    free(first);
    free(second);
    return is_equal;
}

/* Whether the variable keeps out somebody whom the file lets in. */
static bool is_stricter(const char *key, const struct conf_value *variable, const struct conf_value *file)
{
    static const char *const strict[][2] = { { "auth.allow_anonymous", "false" },
                                             { "switch.http", "false" },
                                             { "listeners.ssl.verify_peer", "true" },
                                             { "listeners.ssl.fail_if_no_peer_cert", "true" } };
    static const char *const open[][2] = { { "http_server.password", "public" }, { "http_server.auth_type", "no_auth" } };

    for (size_t i = 0; i < ARRAY_LEN(strict); i++) {
        if (strcmp(key, strict[i][0]) == 0)
            return strcmp(variable->text, strict[i][1]) == 0;
    }
    for (size_t i = 0; i < ARRAY_LEN(open); i++) {
        if (strcmp(key, open[i][0]) == 0)
            return conf_value_is_scalar(file) && strcmp(file->text, open[i][1]) == 0;
    }
    return false;
}

/* NanoMQ reads the environment first, so its file wins, whatever its manual says. */
static void put_variable(struct reader *r, const struct variable *v, const char *text)
{
    struct conf_value       *value = value_of_variable(r, v, text);
    const struct conf_value *file = value_in_file(r, v->key);
    bool                     applies = !file || is_stricter(v->key, value, file);

    if (file && !are_equal(value, file))
        conf_report_add(r->report, CONF_WARNING, file->file, file->line, reader_printf(r, "NANOMQ_%s", v->name), "%s",
                        applies ? "disagrees with the file, and applies because it is stricter; NanoMQ follows the file"
                                : "is ignored, as by NanoMQ: the file has another value");
    if (applies)
        put_value(r, r->in, v->key, value);
}

/* Before a variable such as NANOMQ_HTTP_SERVER_PORT makes a section that the file does not have. */
static void set_switches(struct reader *r)
{
    static const struct {
        const char *name, *section;
    } switches[] = { { "switch.http", "http_server" }, { "switch.ssl", "listeners.ssl" }, { "switch.ws", "listeners.ws" },
                     { "switch.wss", "listeners.wss" }, { "switch.sqlite", "sqlite" } };

    for (size_t i = 0; i < ARRAY_LEN(switches); i++) {
        if (!peek(r->in, switches[i].name))
            put_bool(r, r->in, switches[i].name, peek(r->in, switches[i].section) != NULL);
    }
}

static bool read_layers(const struct nanomq *n, struct reader *r)
{
    const char *file = n->file ? conf_arena_text(r->arena, view_of(n->file)) : "";
    struct view text = VIEW(""), options = buffer_view(&n->options);

    r->in = conf_value_new(r->arena, CONF_V_OBJECT, file, 0);
    if (n->file && !nanomq_read_file(r, file, NULL, &text))
        return false;
    if (!(n->flat || nanomq_looks_flat(text) ? nanomq_parse_flat(r, file, text) : nanomq_parse(r, file, text, r->in)))
        return false;
    set_switches(r);
    for (size_t i = 0; i < ARRAY_LEN(variables); i++) {
        const char *value = variable(n, variables[i].name);

        if (value)
            put_variable(r, &variables[i], value);
    }
    while (options.len > 0) {
        const char *key = options.p, *value = key + strlen(key) + 1;

        put_value(r, r->in, key, nanomq_word(r, view_of(value), "command line", 0));
        options = view_skip(options, strlen(key) + strlen(value) + 2);
    }
    return true;
}

static bool read_settings(struct nanomq *n, struct reader *r)
{
    const char *replacement = NULL;
    char       *now;

    if (!read_layers(n, r))
        return false;
    now = as_json(r->in);
    (void)pthread_mutex_lock(&n->lock);
    if (n->replacement && n->replaced && strcmp(n->replaced, now) == 0)
        replacement = conf_arena_text(r->arena, view_of(n->replacement));
    if (!replacement) {
        free(n->replacement);
        n->replacement = NULL;
    }
    free(n->replaced);
    n->replaced = now;
    (void)pthread_mutex_unlock(&n->lock);
    if (!replacement)
        return true;
    r->in = conf_value_new(r->arena, CONF_V_OBJECT, NANOMQ_REST_SOURCE, 0);
    return nanomq_parse(r, NANOMQ_REST_SOURCE, view_of(replacement), r->in);
}

bool nanomq_settings(struct nanomq *n, struct buffer *json)
{
    struct conf_arena  arena;
    struct conf_report report;
    struct reader      r = { .arena = &arena, .report = &report };
    bool               ok;

    conf_arena_init(&arena);
    conf_report_init(&report);
    ok = read_settings(n, &r);
    if (ok)
        conf_value_print(r.in, json, false);
    conf_report_fini(&report);
    conf_arena_fini(&arena);
    return ok;
}

void nanomq_replace_settings(struct nanomq *n, const char *json)
{
    (void)pthread_mutex_lock(&n->lock);
    if (json) {
        free(n->former);
        n->former = n->replacement;
        n->replacement = mem_strdup(json);
    } else {
        free(n->replacement);
        n->replacement = n->former;
        n->former = NULL;
    }
    (void)pthread_mutex_unlock(&n->lock);
}

/* ---- Mainspring's settings ---- */

struct conf_value *nanomq_read(struct nanomq *n, struct hocon *h)
{
    struct reader      r = { .arena = &h->arena, .report = h->report, .vin = variable(n, "VIN"), .random_id = n->random_id };
    size_t             errors = h->report->errors;
    struct conf_value *own, *anonymous;

    if (!read_settings(n, &r))
        return NULL;
    r.vin = r.vin ? r.vin : "";
    r.default_host = n->file ? "0.0.0.0" : "127.0.0.1";
    anonymous = peek(r.in, "auth.allow_anonymous");
    r.listener_host =
        conf_value_is_scalar(anonymous) && strcmp(anonymous->text, "true") == 0 ? "0.0.0.0" : r.default_host;
    r.out = conf_value_new(r.arena, CONF_V_OBJECT, r.in->file, 0);
    translate_broker(&r);
    translate_auth(&r);
    translate_bridges(&r);
    translate_webhook(&r);
    translate_rules(&r);
    if (take_object(&r, r.in, "topic_policy"))
        put_value(&r, r.out, "topic_policy", take_any(r.in, "topic_policy"));
    if (take_object(&r, r.in, "federation"))
        put_value(&r, r.out, "federation", take_any(r.in, "federation"));
    own = take_object(&r, r.in, "mainspring") ? take_any(r.in, "mainspring") : NULL;
    (void)take_any(r.in, "switch");
    translate_unknown_guards(&r);
    report_keys(&r);
    return h->report->errors == errors ? conf_value_merge(r.arena, r.out, own) : NULL;
}

bool nanomq_convert(struct nanomq *n, struct conf_report *report, struct buffer *out)
{
    struct hocon             h;
    const struct conf_value *root;

    hocon_init(&h, report);
    root = nanomq_read(n, &h);
    if (root)
        conf_value_write(root, out);
    hocon_fini(&h);
    return root != NULL;
}
