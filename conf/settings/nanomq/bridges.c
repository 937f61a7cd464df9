/*
 * bridges.c - bridges.mqtt.NAME, as parts of the same name that share one connection.
 *
 *   forwards[i]    ──► rule NAME_forward_i ──► actions.mqtt.NAME (the durable queue) ──┐
 *                                                                                      ├── connectors.mqtt.NAME
 *   subscription[] ◄── rule NAME_receive   ◄── sources.mqtt.NAME ◄─────────────────────┘
 */
#include "conf/settings/nanomq/reader.h"

enum { KEEP = 3, BATCH = 1000, WINDOW = 256, SUBSCRIPTIONS_MAX = 200 };

const char *bridge_address(struct reader *r, const char *url)
{
    if (strncmp(url, "ws://", 5) == 0 || strncmp(url, "wss://", 6) == 0)
        return url;
    if (strncmp(url, "mqtt-tcp://", 11) == 0)
        return reader_printf(r, "mqtt://%s", url + 11);
    return strncmp(url, "tls+mqtt-tcp://", 15) == 0 ? reader_printf(r, "mqtts://%s", url + 15) : NULL;
}

void put_client_tls(struct reader *r, struct conf_value *from, struct conf_value *to)
{
    (void)take_bool(r, from, "enable", true);    /* the URL's scheme decides */
    put_bool(r, to, "ssl.enable", false);
    copy_scalar(r, from, "cacertfile", to, "ssl.cacertfile");
    copy_scalar(r, from, "certfile", to, "ssl.certfile");
    copy_scalar(r, from, "keyfile", to, "ssl.keyfile");
    copy_scalar(r, from, "key_password", to, "ssl.password");
    put_text(r, to, "ssl.verify", take_bool(r, from, "verify_peer", true) ? "verify_peer" : "verify_none");
}

struct conf_value *put_mqtt_connector(struct reader *r, const char *name, struct conf_value *from, const char *address,
                                      const char *client_id)
{
    struct conf_value *to = put_object(r, r->out, "connectors.mqtt", name, from);
    uint64_t           version = take_number(r, from, "proto_ver", 4);

    if (version < 3 || version > 5)
        remark(r, peek(from, "proto_ver"), CONF_ERROR, "must be 3, 4 or 5");
    put_text(r, to, "server", address);
    put_word(r, to, "proto_ver", "v%u", (unsigned)version);
    copy_scalar(r, from, "username", to, "username");
    copy_scalar(r, from, "password", to, "password");
    append_text(r, put_array(r, append_object(r, put_array(r, to, "static_clientids"), NULL), "ids"), client_id);
    put_word(r, to, "max_inflight", "%d", WINDOW);
    put_client_tls(r, take_object(r, from, "ssl"), to);
    return to;
}

/* ---- topics ---- */

static size_t slashes(const char *text, size_t len)
{
    size_t count = 0;

    for (size_t i = 0; i < len; i++)
        count += text[i] == '/';
    return count;
}

static const char *take_topic(struct reader *r, struct conf_value *rule, const char *key)
{
    const char *topic = take_text(r, rule, key, NULL);

    return topic && *r->vin ? reader_replace(r, topic, "${VIN}", r->vin) : topic;
}

/* The new topic as an SQL expression. A target with wildcards must be a part of the filter, and selects those levels. */
static const char *remapped(struct reader *r, struct conf_value *rule, const char *filter, const char *target_key)
{
    const char *target = take_topic(r, rule, target_key), *part = strstr(filter, target), *sql = "topic";
    const char *prefix = take_topic(r, rule, "prefix"), *suffix = take_topic(r, rule, "suffix");

    if (*target && !strpbrk(target, "+#"))
        sql = sql_text(r, target);
    else if (*target && !part)
        remark(r, peek(rule, target_key), CONF_WARNING,
               "has a wildcard, but is not a part of %s: topics stay as they are", filter);
    else if (*target && strcmp(part, target) != 0)
        sql = reader_printf(r, "nth(1, regex_extract(topic, '^(?:[^/]*/){%zu}((?:[^/]*/){%zu}[^/]*)'))",
                            slashes(filter, (size_t)(part - filter)), slashes(target, strlen(target)));
    else if (*target && part != filter)
        sql = reader_printf(r, "nth(1, regex_extract(topic, '(?s)^(?:[^/]*/){%zu}(.*)'))", slashes(filter, (size_t)(part - filter)));
    if ((prefix && strpbrk(prefix, "+#")) || (suffix && strpbrk(suffix, "+#")))
        remark(r, rule, CONF_ERROR, "has a wildcard in its prefix or suffix");
    if (prefix && *prefix)
        sql = reader_printf(r, "concat(%s, %s)", sql_text(r, prefix), sql);
    return suffix && *suffix ? reader_printf(r, "concat(%s, %s)", sql, sql_text(r, suffix)) : sql;
}

static const char *retain_of(struct reader *r, struct conf_value *rule, const char *as_published)
{
    uint64_t retain = take_number(r, rule, "retain", KEEP);

    return retain == 0 ? "false" : retain == 1 ? "true" : as_published;
}

/* The filter of a forward or a subscription; NULL: the rule is left out. */
static const char *take_filter(struct reader *r, struct conf_value *rule, const char *key)
{
    const char *filter = take_topic(r, rule, key);

    if (!take_topic(r, rule, "local_topic") || !take_topic(r, rule, "remote_topic") || !*filter) {
        remark(r, rule, CONF_WARNING, "is ignored, as by NanoMQ: it needs both local_topic and remote_topic");
        return NULL;
    }
    return check_filter(r, peek(rule, key), filter) ? filter : NULL;
}

/* ---- the two directions ---- */

static struct conf_value *put_part(struct reader *r, const char *root, const char *name, struct conf_value *from,
                                   uint64_t backoff_ms)
{
    struct conf_value *to = put_object(r, r->out, root, name, from);

    put_text(r, to, "connector", name);
    put_word(r, to, "resource_opts.max_reconnect_interval", "%llums", (unsigned long long)max_u64(backoff_ms, 1000));
    return to;
}

/* A bridge's own cache replaces the common one as a whole. `bridge` may be NULL. */
static uint64_t queue_limit(struct reader *r, struct conf_value *bridge)
{
    struct conf_value *own = take_object(r, bridge, "cache"), *sqlite = peek(r->in, "sqlite");
    struct conf_value *cache = own ? own : peek(r->in, "bridges.mqtt.cache");
    uint64_t           of_cache = take_number(r, cache, "disk_cache_size", 0),
             of_sqlite = take_number(r, sqlite, "disk_cache_size", 0);

    if (take_bool(r, cache, "enable", true) && of_cache)
        return of_cache;
    return !own && take_bool(r, r->in, "switch.sqlite", false) ? of_sqlite : 0;
}

static void translate_forwards(struct reader *r, const char *name, struct conf_value *from, struct conf_value *action)
{
    struct conf_value *forwards = take_array(r, from, "forwards");
    uint64_t           limit = queue_limit(r, from);

    remark_no_effect(r, from, "cache.mounted_file_path cache.flush_mem_threshold cache.resend_interval",
                     "every message waits in the data folder");
    put_text(r, action, "parameters.topic", "${topic}");
    put_text(r, action, "parameters.payload", "${payload}");
    put_text(r, action, "parameters.qos", "${qos}");
    put_text(r, action, "parameters.retain", "${retain}");
    put_word(r, action, "resource_opts.inflight_window", "%d", BATCH);
    if (limit) {
        remark(r, peek(from, "cache.disk_cache_size"), CONF_NOTICE,
               "a full queue drops its oldest messages, as in NanoMQ");
        put_word(r, action, "resource_opts.max_buffer_records", "%u", (unsigned)min_u64(limit, UINT32_MAX - 1));
        put_text(r, action, "resource_opts.overflow", "drop_oldest");
    }
    for (size_t i = 0; i < count_of(forwards); i++) {
        struct conf_value *rule = take_item(r, forwards, i);
        const char        *filter = take_filter(r, rule, "local_topic");
        uint64_t           qos = take_number(r, rule, "qos", KEEP);

        if (filter && strncmp(filter, "$SYS", 4) == 0)
            remark(r, rule, CONF_WARNING, "is ignored, as by NanoMQ: $SYS topics are not bridged");
        else if (filter)
            (void)put_rule(r, reader_printf(r, "%s_forward_%zu", name, i + 1), rule,
                           reader_printf(r, "SELECT payload, %s AS qos, %s AS retain, %s%s AS topic FROM \"%s\"",
                                         qos < KEEP ? reader_printf(r, "%u", (unsigned)qos) : "qos",
                                         retain_of(r, rule, "flags.retain"),
                                         take_number(r, from, "proto_ver", 4) == 5 ? "pub_props, " : "",
                                         remapped(r, rule, filter, "remote_topic"), filter),
                           reader_printf(r, "mqtt:%s", name));
    }
}

static const char *without_share_prefix(const char *filter)
{
    const char *rest = strncmp(filter, "$share/", 7) == 0 ? strchr(filter + 7, '/') : NULL;

    return rest ? rest + 1 : filter;
}

static void put_subscription(struct reader *r, struct conf_value *rule, const char *filter, struct conf_value *to)
{
    put_text(r, to, "topic", filter);
    put_word(r, to, "qos", "%u", (unsigned)min_u64(take_number(r, rule, "qos", 0), 2));
    put_bool(r, to, "no_local", take_bool(r, rule, "nolocal", true));
    put_bool(r, to, "retain_as_published", take_number(r, rule, "retain_as_published", 0) == 1);
    put_word(r, to, "retain_handling", "%u", (unsigned)min_u64(take_number(r, rule, "retain_handling", 0), 2));
    remark_no_effect(r, rule, "stream_id", "it is for QUIC");
}

/* The first subscription that matches a message renames it. */
static void translate_subscriptions(struct reader *r, const char *name, struct conf_value *from,
                                    struct conf_value *source)
{
    struct conf_value *all = take_array(r, from, "subscription"),
                      *list = put_array(r, source, "parameters.subscriptions");
    struct conf_value *properties = take_object(r, from, "sub_properties"), *relay;
    struct buffer      retains, topics;
    const char        *columns = "retain, topic";

    buffer_init(&retains);
    buffer_init(&topics);
    if (count_of(all) > SUBSCRIPTIONS_MAX)
        remark(r, all, CONF_ERROR, "has more than %d entries; use wildcards, or a second bridge", SUBSCRIPTIONS_MAX);
    for (size_t i = 0; i < min_size(count_of(all), SUBSCRIPTIONS_MAX); i++) {
        struct conf_value *rule = take_item(r, all, i);
        const char        *filter = take_filter(r, rule, "remote_topic");

        if (!filter)
            continue;
        put_subscription(r, rule, filter, append_object(r, list, rule));
        filter = without_share_prefix(filter);
        buffer_printf(&retains, " WHEN topic =~ %s THEN %s", sql_text(r, filter), retain_of(r, rule, "retain"));
        buffer_printf(&topics, " WHEN topic =~ %s THEN %s", sql_text(r, filter),
                      remapped(r, rule, filter, "local_topic"));
    }
    if (list->count > 0)
        columns = reader_printf(r, "CASE%.*s ELSE retain END AS retain, CASE%.*s ELSE topic END AS topic",
                                VIEW_ARG(buffer_view(&retains)), VIEW_ARG(buffer_view(&topics)));
    buffer_fini(&retains);
    buffer_fini(&topics);
    put_bool(r, source, "parameters.transparent", take_bool(r, from, "transparent", false));
    put_bool(r, source, "enable", list->count > 0 || take_bool(r, from, "transparent", false));
    copy_scalar(r, properties, "identifier", source, "parameters.subscribe_properties.subscription_identifier");
    copy_pairs(r, properties, "user_property", source, "parameters.subscribe_properties.user_properties");
    relay =
        put_rule(r, reader_printf(r, "%s_receive", name), from,
                 reader_printf(r, "SELECT payload, qos, pub_props, %s FROM \"$bridges/mqtt:%s\"", columns, name), NULL);
    relay = append_object(r, conf_value_at(relay, "actions"), NULL);
    put_text(r, relay, "function", "relay");
    put_text(r, relay, "args.origin", reader_printf(r, "mqtt:%s", name));
}

/* ---- the connection ---- */

/* In NanoMQ, 0 and "" mean that a property is not sent. */
static void copy_properties(struct reader *r, struct conf_value *from, struct conf_value *to, const char *path,
                            const char *const *names)
{
    for (; from && *names; names++) {
        const char *value = take_text(r, from, *names, "");

        if (*value && (strcmp(value, "0") != 0 || strstr(*names, "problem")))
            put_text(r, to, reader_printf(r, "%s.%s", path, reader_replace(r, *names, "infomation", "information")),
                     value);
    }
    copy_pairs(r, from, "user_property", to, reader_printf(r, "%s.user_properties", path));
}

static void translate_session(struct reader *r, struct conf_value *from, struct conf_value *to)
{
    static const char *const of_connect[] = { "maximum_packet_size",        "receive_maximum",
                                              "request_problem_infomation", "request_response_infomation",
                                              "request_problem_information", "request_response_information",
                                              "session_expiry_interval",    NULL };
    static const char *const of_will[] = { "payload_format_indicator",
                                           "message_expiry_interval",
                                           "content_type",
                                           "response_topic",
                                           "correlation_data",
                                           "will_delay_interval",
                                           NULL };
    struct conf_value       *will = take_object(r, from, "will"), *properties = take_object(r, from, "conn_properties");

    put_bool(r, to, "clean_start", take_bool(r, from, "clean_start", true) || !peek(from, "clientid"));
    put_bool(r, to, "bridge_mode",
             take_bool(r, from, "no_local_v4", true) && take_number(r, from, "proto_ver", 4) == 4);
    copy_properties(r, properties, to, "connect_properties", of_connect);
    remark_no_effect(r, properties, "topic_alias_maximum", "the bridge asks for no topic aliases");
    if (!take_topic(r, will, "topic") || !take_scalar(r, will, "payload")) {
        remark(r, will, CONF_WARNING, "is ignored, as by NanoMQ: it needs topic and payload");
        return;
    }
    put_text(r, to, "will.topic", take_topic(r, will, "topic"));
    copy_scalar(r, will, "payload", to, "will.payload");
    put_word(r, to, "will.qos", "%u", (unsigned)take_number(r, will, "qos", 0));
    put_bool(r, to, "will.retain", take_bool(r, will, "retain", false));
    copy_properties(r, take_object(r, will, "properties"), to, "will.properties", of_will);
}

/* NanoMQ reads keepcnt as a duration, too. Its nodelay also means that the interface is required. */
static void translate_tcp(struct reader *r, struct conf_value *from, struct conf_value *to)
{
    static const char *const numbers[] = { "keepidle", "keepintvl", "keepcnt" };
    const struct conf_value *count = peek(from, "keepcnt");

    if (!from || !take_bool(r, from, "enable", true)) {
        remark(r, from, CONF_NOTICE, "is disabled");
        return;
    }
    copy_scalar(r, from, "bind_interface", to, "tcp.bind_interface");
    put_bool(r, to, "tcp.bind_optional", !take_bool(r, from, "nodelay", false));
    (void)take_bool(r, from, "keepalive", true);    /* the probes are always on */
    for (size_t i = 0; i < ARRAY_LEN(numbers); i++) {
        uint64_t n = count && count == peek(from, numbers[i]) && count->type == CONF_V_NUMBER
                         ? take_number(r, from, numbers[i], 0)
                         : take_duration_ms(r, from, numbers[i], 0) / 1000;

        put_word(r, to, reader_printf(r, "tcp.%s", numbers[i]), "%llu", (unsigned long long)n);
    }
    remark_no_effect(r, from, "quickack sendtimeo recvtimeo",
                     "the bridge's keepalive detects a server that does not answer");
}

/* The servers that can be reached over TCP, in order. */
static struct conf_value *usable_servers(struct reader *r, struct conf_value *from)
{
    struct conf_value *usable = conf_value_new(r->arena, CONF_V_ARRAY, from->file, from->line);
    struct conf_value *server = take_scalar(r, from, "server"), *more = take_array(r, from, "hybrid_servers");
    bool               hybrid = take_bool(r, from, "hybrid_bridging", false);
    const char        *url = server ? server->text : "";

    if (!hybrid)
        remark(r, more, CONF_NOTICE, "has no effect without hybrid_bridging = true");
    if (bridge_address(r, url))
        append_text(r, usable, bridge_address(r, url));
    else if (strncmp(url, "mqtt-quic://", 12) != 0)
        remark(r, server ? server : from, CONF_ERROR,
               "a bridge needs server = \"mqtt-tcp://HOST:PORT\", \"tls+mqtt-tcp://HOST:PORT\" or "
               "\"wss://HOST:PORT/PATH\"");
    for (size_t i = 0; hybrid && i < count_of(more); i++) {
        const char *address = bridge_address(r, take_text(r, more->items[i], "", ""));

        if (address)
            append_text(r, usable, address);
        else
            remark(r, more->items[i], CONF_WARNING, "is not supported: only TCP, TLS and WebSocket are, not QUIC");
    }
    if (strncmp(url, "mqtt-quic://", 12) != 0)
        return usable;
    if (hybrid && usable->count == 0)    /* NanoMQ's own fallback */
        append_text(r, usable,
                    reader_printf(r, "mqtt://%.*s:1883",
                                  (int)(strrchr(url + 11, ':') ? strrchr(url, ':') - url - 12 : (long)strlen(url) - 12),
                                  url + 12));
    if (hybrid)
        remark(r, server, CONF_WARNING, "QUIC is not supported: the bridge uses %s", usable->items[0]->text);
    else
        remark(r, from, CONF_WARNING, "QUIC is not supported: this bridge is not started; use TCP, or hybrid_bridging");
    return usable;
}

static bool is_plain_name(const char *name)
{
    return *name && name[strspn(name, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_-")] == '\0';
}

static void translate_bridge(struct reader *r, const char *name, struct conf_value *from)
{
    struct conf_value *servers = usable_servers(r, from), *connector, *failover, *action;
    uint64_t           keepalive_ms = take_duration_ms(r, from, "keepalive", 60000);
    uint64_t           backoff_ms = take_duration_ms(r, from, "backoff_max", 5000);
    const char        *client_id =
        take_text(r, from, "clientid",
                  reader_printf(r, "nanomq-%s-%u", r->random_id, (unsigned)count_of(peek(r->out, "connectors.mqtt"))));

    if (!is_plain_name(name))
        remark(r, from, CONF_ERROR, "a bridge's name may have letters, digits, _ and - only");
    if (servers->count == 0 || !is_plain_name(name))
        return;
    connector = put_mqtt_connector(r, name, from, servers->items[0]->text, reader_printf(r, "%s%s", client_id, r->vin));
    failover = put_array(r, connector, "failover_servers");
    for (size_t i = 1; i < servers->count; i++)
        append_text(r, failover, servers->items[i]->text);
    put_word(r, connector, "keepalive", "%llus", (unsigned long long)min_u64(keepalive_ms / 1000, UINT16_MAX));
    translate_session(r, from, connector);
    action = put_part(r, "actions.mqtt", name, from, backoff_ms);
    put_word(r, action, "resource_opts.health_check_interval", "%llums",
             (unsigned long long)min_u64(keepalive_ms >= 1000 ? keepalive_ms / 2 : 30000, 30000));
    translate_forwards(r, name, from, action);
    translate_subscriptions(r, name, from, put_part(r, "sources.mqtt", name, from, backoff_ms));
    remark_no_effect(r, from,
                     "max_parallel_processes max_send_queue_len max_recv_queue_len resend_interval resend_wait "
                     "cancel_timeout retry_qos_0",
                     "every message waits on disk until the server has acknowledged it");
    remark_no_effect(
        r, from,
        "quic_keepalive quic_idle_timeout quic_discon_timeout quic_handshake_timeout quic_send_idle_timeout "
        "quic_initial_rtt_ms quic_max_ack_delay_ms quic_multi_stream quic_qos_priority quic_0rtt "
        "quic_congestion_control",
        "it is for QUIC");
    translate_tcp(r, take_object(r, from, "tcp"), connector);
}

void translate_bridges(struct reader *r)
{
    struct conf_value *all = take_object(r, r->in, "bridges.mqtt");

    if (queue_limit(r, nullptr)) {
        const char *why =
            "limits the queue of each bridge, if any; a full queue drops its oldest messages, as in NanoMQ";

        remark(r, peek(r->in, "sqlite.disk_cache_size"), CONF_NOTICE, "%s", why);
        remark(r, peek(all, "cache.disk_cache_size"), CONF_NOTICE, "%s", why);
    }
    for (size_t i = 0; i < count_of(all); i++) {
        struct conf_value *from = strcmp(all->keys[i], "cache") != 0 ? take_item(r, all, i) : NULL;

        if (from && take_bool(r, from, "enable", true))
            translate_bridge(r, all->keys[i], from);
        else
            remark(r, from, CONF_NOTICE, "is disabled");
    }
}
