/* broker.c - the edge profile, and the sections system, mqtt, listeners, http_server, log, sqlite and preset. */
#include <linux/magic.h>
#include <stdlib.h>
#include <strings.h>
#include <sys/vfs.h>
#include <unistd.h>

#include "conf/settings/nanomq/reader.h"

#define PACKAGE_DATA_DIR "/var/lib/mainspring-edge"

/* NanoMQ's defaults, on a gateway with little memory and flash. The guards among them also hold with a written
 * mainspring.profile = legacy. */
static void put_edge_profile(struct reader *r)
{
    static const char *const settings[][2] = {
        { "node.workers", "1" },
        { "durable.shards", "1" },
        { "durable.small_footprint", "true" },
        { "durable.disk_reserve", "24MB" },
        { "durable.sync_interval", "10s" },
        { "durable_sessions.message_retention_period", "infinity" },
        { "mqtt.session_expiry_interval", "3650d" },
        { "mqtt.strict_mode", "false" },
        { "authentication_settings.hash_threads", "1" },
        { "authentication_settings.ignore_backend_failures", "false" },
        { "authentication_settings.node_cache.enable", "false" },
        { "authorization.strict_filters", "true" },
        { "dashboard.listeners.http.bind", "127.0.0.1:18083" },
        { "dashboard.default_password", "" },
        { "edge.client_status", "true" },
        { "log.audit.rotation_size", "1MB" },
    };

    for (size_t i = 0; i < ARRAY_LEN(settings); i++)
        put_word(r, r->out, settings[i][0], "%s", settings[i][1]);
}

static void translate_mqtt(struct reader *r)
{
    struct conf_value *from = take_object(r, r->in, "mqtt"), *to = put_object(r, r->out, "mqtt", NULL, from);
    struct conf_value *multiplier = take_scalar(r, from, "keepalive_multiplier");
    uint64_t           packet_size = take_size(r, from, "max_packet_size", 0);
    uint64_t           retry_ms = take_duration_ms(r, from, "retry_interval", 0);
    uint64_t           aliases = take_number(r, from, "max_topic_alias", 0), queue = take_number(r, from, "max_mqueue_len", 0);

    put_word(r, to, "max_packet_size", "%lluB",
             (unsigned long long)min_u64(packet_size ? packet_size : 10 * MIB, 256 * MIB));
    if (packet_size && packet_size < (uint64_t)10 * MIB)
        remark(
            r, peek(from, "max_packet_size"), CONF_WARNING,
            "is enforced, unlike in NanoMQ: a client that sends more than %llu bytes is disconnected; remove the key "
            "to allow 10MB",
            (unsigned long long)packet_size);
    put_word(r, r->out, "retainer.max_payload_size", "%uB", 0u); /* NanoMQ retains whatever it accepts */
    if (retry_ms)
        put_word(r, to, "retry_interval", "%llums", (unsigned long long)max_u64(retry_ms, 1000));
    if (aliases)
        put_word(r, to, "max_topic_alias", "%u", (unsigned)min_u64(aliases, UINT16_MAX));
    if (queue)    /* for connected clients; a persistent session keeps every message, on disk */
        put_word(r, to, "max_mqueue_len", "%u", (unsigned)queue);
    if (multiplier && multiplier->type == CONF_V_NUMBER && strtod(multiplier->text, NULL) >= 1)
        put_word(r, to, "keepalive_multiplier", "%s", multiplier->text);
    else
        remark(r, multiplier, CONF_WARNING, "is ignored: it must be a number of at least 1");
    remark_no_effect(r, from, "property_size", "only max_packet_size limits properties");
    remark_no_effect(r, from, "batch_resend", "queued messages are always sent as fast as the client takes them");
    remark_no_effect(r, from, "max_inflight_window max_awaiting_rel await_rel_timeout",
                     "NanoMQ does not use it either");
}

/* ---- listeners ---- */

/* Returns whether the certificate gives the user name. auth.c adds the login of a listener with one of these zones. */
static bool put_certificate_zone(struct reader *r, struct conf_value *from, struct conf_value *to, bool verifies)
{
    struct conf_value *v = take_any(from, "peer_cert_as_username");
    const char        *word = conf_value_is_scalar(v) ? v->text : "";
    const char        *field = strcasecmp(word, "cn") == 0 ? "cn" : strcasecmp(word, "dn") == 0 ? "dn" : nullptr;

    if (!v || strcasecmp(word, "disable") == 0)
        return false;
    if (!field || !verifies) {
        remark_wrong_guard(r, v, field ? "needs verify_peer = true" : "must be disable, cn or dn");
        return false;
    }
    if (strcmp(field, "dn") == 0)
        remark(r, v, CONF_WARNING,
               "gives user names such as CN=plc,O=Plant,C=SE. Rules for the form of NanoMQ with mbedTLS "
               "(C=SE, O=Plant, CN=plc) do not match them");
    put_text(r, to, "zone", reader_printf(r, "cert_%s", field));
    put_text(r, r->out, reader_printf(r, "zones.cert_%s.mqtt.peer_cert_as_username", field), field);
    return true;
}

static void put_tls(struct reader *r, struct conf_value *from, struct conf_value *to)
{
    bool verify = take_bool(r, from, "verify_peer", false), require = take_bool(r, from, "fail_if_no_peer_cert", false);
    bool names_user = put_certificate_zone(r, from, to, verify);

    copy_scalar(r, from, "certfile", to, "ssl_options.certfile");
    copy_scalar(r, from, "keyfile", to, "ssl_options.keyfile");
    copy_scalar(r, from, "cacertfile", to, "ssl_options.cacertfile");
    copy_scalar(r, from, "key_password", to, "ssl_options.password");
    put_word(r, to, "ssl_options.verify", "%s", verify ? "verify_peer" : "verify_none");
    put_bool(r, to, "ssl_options.fail_if_no_peer_cert", verify && (require || names_user));
    if (require && !verify)
        remark(r, peek(from, "fail_if_no_peer_cert"), CONF_WARNING, "PROTECTS NOTHING without verify_peer = true");
}

/* NanoMQ always adds a slash, and its access rules see the whole topic. `v` may be NULL. */
static void put_mount_point(struct reader *r, struct conf_value *v, struct conf_value *to)
{
    if (!v)
        return;
    if (!conf_value_is_scalar(v) || !*v->text || *v->text == '$' || strpbrk(v->text, "+#")) {
        remark_wrong_guard(r, v, "must be a topic without + and #, and must not begin with $");
        return;
    }
    put_text(r, to, "mountpoint", reader_printf(r, "%s/", reader_replace(r, v->text, "$", "${$}")));
    put_bool(r, r->out, "authorization.include_mountpoint", true);
}

static const char *numeric_host(struct reader *r, const char *address)
{
    if (strncmp(address, "localhost:", 10) == 0)
        return reader_printf(r, "127.0.0.1%s", address + 9);
    return *address == ':' ? reader_printf(r, "0.0.0.0%s", address) : address;
}

static struct conf_value *put_listener(struct reader *r, const char *type, const char *name, struct conf_value *from,
                                       const char *default_port, bool enable)
{
    struct conf_value *to = put_object(r, r->out, reader_printf(r, "listeners.%s", type), name, from);
    struct conf_value *bind = take_scalar(r, from, "bind");
    const char        *address = bind ? bind->text : reader_printf(r, "%s:%s", r->listener_host, default_port);
    const char        *scheme_end = strstr(address, "://"), *path;

    address = scheme_end ? scheme_end + 3 : address;
    path = address + strcspn(address, "/");
    address = numeric_host(r, conf_arena_text(r->arena, (struct view){ address, (size_t)(path - address) }));
    put_bool(r, to, "enable", enable);
    put_value(r, to, "bind",
              conf_value_string(r->arena, address, bind ? bind->file : to->file, bind ? bind->line : to->line));
    if (type[0] == 'w') {
        put_text(r, to, "websocket.mqtt_path", *path ? path : "/[mqtt]"); /* NanoMQ serves / then */
        put_bool(r, to, "websocket.fail_if_no_subprotocol", false);
    }
    put_mount_point(r, take_any(from, "mount_point"), to);
    return to;
}

/* listeners.TYPE { bind } is one listener, and each listeners.TYPE.NAME { bind } another. */
static void translate_stream_listeners(struct reader *r, const char *type, const char *default_port, bool on)
{
    struct conf_value *section = take_object(r, r->in, reader_printf(r, "listeners.%s", type)), *to;
    bool               is_tls = strcmp(type, "ssl") == 0, any_named = false, default_named = false;

    on &= take_bool(r, section, "enable", true);
    for (size_t i = 0; i < count_of(section); i++) {
        struct conf_value *named = section->items[i];
        bool               is_default = strcmp(section->keys[i], "default") == 0;

        if (named->type != CONF_V_OBJECT || !peek(named, "bind"))
            continue;
        any_named = true;
        default_named |= is_default && !peek(section, "bind");
        to = put_listener(r, type, is_default && !default_named ? "named_default" : section->keys[i], named,
                          default_port, take_bool(r, named, "enable", true) && on);
        if (is_tls)
            put_tls(r, named, to);
    }
    if (default_named)
        return;
    to = put_listener(r, type, "default", section, default_port, on && (!any_named || peek(section, "bind")));
    if (is_tls)
        put_tls(r, section, to);
}

static void warn_if_not_disabled(struct reader *r, struct conf_value *section, const char *what)
{
    struct conf_value *enable = peek(section, "enable");

    if (conf_value_is_scalar(enable) && strcmp(enable->text, "true") != 0)
        remark(r, enable, CONF_WARNING, "is ignored, as by NanoMQ: %s IS STARTED; remove the section to turn it off",
               what);
}

/* NanoMQ has one mount point for both WebSocket listeners, and that of ws comes first. */
static void share_mount_point(struct reader *r, struct conf_value *ws, struct conf_value *wss)
{
    struct conf_value *of_ws = peek(ws, "mount_point"), *of_wss = peek(wss, "mount_point");

    if (conf_value_is_scalar(of_ws) && conf_value_is_scalar(of_wss) && strcmp(of_ws->text, of_wss->text) != 0)
        remark(r, of_wss, CONF_WARNING, "is ignored, as by NanoMQ: the mount point of listeners.ws applies");
    put_mount_point(r, of_ws ? of_ws : of_wss, peek(r->out, of_ws ? "listeners.wss.default" : "listeners.ws.default"));
}

static void translate_listeners(struct reader *r)
{
    struct conf_value *ws = take_object(r, r->in, "listeners.ws"), *wss = take_object(r, r->in, "listeners.wss");

    translate_stream_listeners(r, "tcp", "1883", true);
    translate_stream_listeners(r, "ssl", "8883", take_bool(r, r->in, "switch.ssl", false));
    (void)put_listener(r, "ws", "default", ws, "8083/mqtt", take_bool(r, r->in, "switch.ws", false));
    put_tls(r, peek(r->in, "listeners.ssl"),
            put_listener(r, "wss", "default", wss, "8086/mqtt", take_bool(r, r->in, "switch.wss", false)));
    share_mount_point(r, ws, wss);
    warn_if_not_disabled(r, ws, "the listener");
    warn_if_not_disabled(r, wss, "the listener");
}

/* ---- the rest ---- */

/* Returns the list. *has_default_password is set if one of them has NanoMQ's. */
static const struct conf_value *put_rest_users(struct reader *r, struct conf_value *users, struct conf_value *to,
                                               bool *has_default_password)
{
    struct conf_value *list;

    if (!users)
        return nullptr;
    list = put_array(r, to, "users");
    for (size_t i = 0; i < count_of(users); i++) {
        struct conf_value *user = take_item(r, users, i);
        const char        *name = take_text(r, user, "username", ""), *password = take_text(r, user, "password", "");
        bool               is_usable = *name && *password && !strchr(name, ':');

        for (size_t k = 0; k < count_of(list); k++)
            is_usable &= strcmp(peek(list->items[k], "username")->text, name) != 0;
        if (!is_usable) {
            remark(r, user, CONF_WARNING,
                   "is ignored, as by NanoMQ: it needs a password, and a new name without a colon");
            continue;
        }
        to = append_object(r, list, user);
        put_text(r, to, "username", name);
        put_text(r, to, "password", password);
        *has_default_password |= strcmp(password, "public") == 0;
    }
    return list;
}

static void translate_http_server(struct reader *r)
{
    struct conf_value *from = take_object(r, r->in, "http_server"),
                      *to = put_object(r, r->out, "edge.rest", NULL, from);
    const char        *host = take_text(r, from, "ip_addr", r->default_host), *password = take_text(r, from, "password", NULL);
    const char        *auth = take_text(r, from, "auth_type", "basic");
    uint64_t           port = take_number(r, from, "port", 8081), max_body = take_size(r, from, "max_body", 0);
    bool               on = take_bool(r, r->in, "switch.http", false), is_basic = strcmp(auth, "basic") == 0;
    bool               has_default_password = password && strcmp(password, "public") == 0;
    size_t             user_count = count_of(put_rest_users(r, take_array(r, from, "users"), to, &has_default_password));

    put_bool(r, to, "enable", on);
    put_text(r, to, "bind",
             numeric_host(r, reader_printf(r, strchr(host, ':') ? "[%s]:%u" : "%s:%u", host, (unsigned)port)));
    put_text(r, to, "username", take_text(r, from, "username", "admin"));
    put_text(r, to, "password", password);
    put_text(r, to, "auth_type", auth);
    if (strcmp(auth, "jwt") == 0)
        copy_scalar(r, from, "jwt.public.keyfile", to, "jwt_public_keyfile");
    else
        remark_no_effect(r, from, "jwt.public.keyfile", "auth_type is not jwt");
    if (max_body)
        put_word(r, to, "max_body", "%lluB", (unsigned long long)min_u64(max_u64(max_body, KIB), 256 * MIB));
    remark_no_effect(r, from, "limit_conn", "requests wait for a free handler");
    remark_no_effect(r, from, "jwt.private.keyfile", "the server only verifies tokens");
    warn_if_not_disabled(r, from, "the REST API");
    if (on && is_basic && !password && user_count == 0)
        conf_report_add(r->report, CONF_INVALID, to->file, to->line, "http_server.password",
                        "to use the REST API, write `http_server.password = \"PASSWORD\"`. It has no built-in "
                        "password, and refuses every request");
    else if (on && (strcmp(auth, "no_auth") == 0 || (is_basic && has_default_password)))
        conf_report_add(r->report, CONF_WARNING, to->file, to->line, "http_server",
                        "has no password or the default one: whoever reaches port %u controls the broker",
                        (unsigned)port);
}

static const char *log_level(struct reader *r, struct conf_value *v)
{
    static const char *const levels[][2] = { { "trace", "debug" },  { "debug", "debug" }, { "info", "info" },
                                             { "warn", "warning" }, { "error", "error" }, { "fatal", "critical" } };

    for (size_t i = 0; v && i < ARRAY_LEN(levels); i++) {
        if (strcmp(v->text, levels[i][0]) == 0)
            return levels[i][1];
    }
    remark(r, v, CONF_WARNING, "is ignored: it must be trace, debug, info, warn, error or fatal");
    return "warning";
}

static void translate_log(struct reader *r)
{
    static const char *const outputs[] = { "console", "file", "syslog" };
    struct conf_value       *from = take_object(r, r->in, "log"), *to = put_object(r, r->out, "log", NULL, from);
    struct conf_value       *list = take_array(r, from, "to");
    const char              *level = log_level(r, take_scalar(r, from, "level"));
    const char              *dir = take_text(r, from, "dir", NULL), *file = take_text(r, from, "file", "nanomq.log");
    uint64_t                 size = take_size(r, from, "rotation.size", 0), count = take_number(r, from, "rotation.count", 0);
    bool                     on[ARRAY_LEN(outputs)] = { false };

    for (size_t i = 0; i < count_of(list); i++) {
        const char *name = take_text(r, list->items[i], "", "");
        size_t      k = 0;

        while (k < ARRAY_LEN(outputs) && strcmp(name, outputs[k]) != 0)
            k++;
        if (k < ARRAY_LEN(outputs))
            on[k] = true;
        else
            remark(r, list->items[i], CONF_WARNING, "is not supported: the outputs are console, file and syslog");
    }
    on[0] |= !on[1] && !on[2];
    for (size_t k = 0; k < ARRAY_LEN(outputs); k++) {
        put_bool(r, to, reader_printf(r, "%s.enable", outputs[k]),
                 take_bool(r, r->in, reader_printf(r, "switch.log_%s", outputs[k]), on[k]));
        put_text(r, to, reader_printf(r, "%s.level", outputs[k]), level);
    }
    put_text(r, to, "file.path", dir && *file != '/' ? reader_printf(r, "%s/%s", dir, file) : file);
    put_word(r, to, "file.rotation_size", "%lluB", (unsigned long long)(size ? size : 10 * MIB));
    put_word(r, to, "file.rotation_count", "%u", (unsigned)min_u64(count ? count : 5, 128));
    remark(r, take_any(from, "uds_addr"), CONF_WARNING, "is not supported");
}

static bool is_within(const char *path, const char *folder)
{
    size_t len = strlen(folder);

    return strncmp(path, folder, len) == 0 && (path[len] == '/' || path[len] == '\0');
}

/* The folder need not exist yet: its nearest ancestor that does decides. */
static bool is_lost_at_reboot(struct reader *r, const char *folder)
{
    char         *path = reader_printf(r, "%s%s", *folder == '/' ? "" : "./", folder), *slash;
    struct statfs fs;

    if (is_within(folder, "/tmp") || is_within(folder, "/run") || is_within(folder, "/dev/shm"))
        return true;
    while (statfs(path, &fs) != 0) {
        if (!(slash = strrchr(path, '/')))
            return false;
        *slash = '\0';
    }
    return fs.f_type == TMPFS_MAGIC || (unsigned long)fs.f_type == RAMFS_MAGIC;
}

/* The first of these that is set names the data folder. */
static void warn_of_volatile_folder(struct reader *r)
{
    static const char *const keys[] = { "switch.data_dir", "mainspring.node.data_dir",
                                        "bridges.mqtt.cache.mounted_file_path", "sqlite.mounted_file_path" };

    for (size_t i = 0; i < ARRAY_LEN(keys); i++) {
        const struct conf_value *v = peek(r->in, keys[i]);

        if (!conf_value_is_scalar(v) || !*v->text)
            continue;
        if (is_lost_at_reboot(r, v->text))
            conf_report_add(
                r->report, CONF_WARNING, v->file, v->line, i == 0 ? "--data" : keys[i],
                "%s may not outlive a reboot, and then all sessions, retained messages and queues are lost; "
                "choose a folder on a disk",
                v->text);
        return;
    }
}

/* The store lies where NanoMQ's SQLite files did: the operator chose that volume for such data. */
static void translate_storage(struct reader *r)
{
    struct conf_value *sqlite = take_object(r, r->in, "sqlite"), *cache = take_object(r, r->in, "bridges.mqtt.cache");
    const char        *folder = take_text(r, cache, "mounted_file_path", take_text(r, sqlite, "mounted_file_path", NULL));

    if (folder && *folder)
        put_text(r, r->out, "node.data_dir", reader_printf(r, "%s/mainspring", folder));
    else if (access(PACKAGE_DATA_DIR, W_OK) == 0)
        put_text(r, r->out, "node.data_dir", PACKAGE_DATA_DIR);
    warn_of_volatile_folder(r);
    remark_no_effect(r, sqlite, "flush_mem_threshold resend_interval",
                     "a message is on disk before it is acknowledged");
    remark_no_effect(r, cache, "flush_mem_threshold resend_interval", "a message is on disk before it is acknowledged");
}

static void translate_preset_sessions(struct reader *r)
{
    struct conf_value *all = take_object(r, r->in, "preset.session");
    struct conf_value *list = all ? put_array(r, r->out, "edge.preset_sessions") : NULL;

    for (size_t i = 0; i < count_of(all); i++) {
        struct conf_value *from = take_item(r, all, i), *topics = take_array(r, from, "topic"), *to, *filters;

        if (!*take_text(r, from, "clientid", "")) {
            remark(r, from, CONF_WARNING, "is ignored: it needs a clientid");
            continue;
        }
        to = append_object(r, list, from);
        copy_scalar(r, from, "clientid", to, "clientid");
        filters = put_array(r, to, "topics");
        for (size_t k = 0; k < count_of(topics); k++) {
            struct conf_value *topic = take_item(r, topics, k), *filter = append_object(r, filters, topic);

            put_text(r, filter, "topic", take_text(r, topic, "remote_topic", ""));
            put_word(r, filter, "qos", "%u", (unsigned)min_u64(take_number(r, topic, "qos", 0), 2));
        }
    }
}

void translate_broker(struct reader *r)
{
    static const char *const unsupported[] = { "bridges.aws", "bridges.nng", "plugin", "exchange_client", "parquet", "blf" };
    struct conf_value       *system = take_object(r, r->in, "system");

    put_edge_profile(r);
    (void)take_bool(r, system, "daemon", false);    /* broker/edge reads it */
    remark_no_effect(r, system, "num_taskq_thread max_taskq_thread parallel",
                     "one event loop serves all clients; see mainspring.node.workers");
    remark_no_effect(r, system, "enable_ipc_internal hook_ipc_url cmd_ipc_url",
                     "reload uses the socket in the data folder");
    translate_mqtt(r);
    translate_listeners(r);
    translate_http_server(r);
    translate_log(r);
    translate_storage(r);
    translate_preset_sessions(r);
    for (size_t i = 0; i < ARRAY_LEN(unsupported); i++)
        remark(r, take_any(r->in, unsupported[i]), CONF_WARNING, "is not supported");
}
