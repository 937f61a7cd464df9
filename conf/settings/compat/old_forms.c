/* old_forms.c - one function for each converter or alias of EMQX's schema that a row of conf/schema cannot express. */
#include "conf/settings/compat/old_forms.h"

#include <math.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "conf/settings/hocon/edit.h"

static bool has_text(const struct conf_value *object, const char *key, const char *text)
{
    const char *is = conf_member_text(object, key);

    return is && strcmp(is, text) == 0;
}

/* authentication { mechanism = ... } is a chain of one. An object with the keys 1, 2, ... is a list already. */
static struct conf_value *chain_of_one(struct conf_arena *a, struct conf_value *v)
{
    struct conf_value *list;

    if (!conf_is_object(v) || conf_value_as_array(a, v) != v)
        return v;
    list = conf_value_new(a, CONF_V_ARRAY, v->file, v->line);
    if (v->count > 0)
        conf_value_append(a, list, v);
    return list;
}

/* Erlang adds the short host name to a node name that has none. */
static struct conf_value *node_name(struct conf_arena *a, struct conf_value *node)
{
    const char *name = conf_member_text(node, "name");
    char        host[256] = "", full[512];

    if (!name || !*name || strchr(name, '@') || strlen(name) > 255 || gethostname(host, sizeof(host) - 1) != 0)
        return node;
    (void)snprintf(full, sizeof(full), "%.255s@%.*s", name, (int)strcspn(host, "."), host);
    return conf_with_text(a, node, "name", full);
}

static struct conf_value *mqtt_section(struct conf_arena *a, struct conf_value *mqtt)
{
    const char *backoff = conf_member_text(mqtt, "keepalive_backoff");
    const char *multiplier = conf_member_text(mqtt, "keepalive_multiplier");
    const char *retry = conf_member_text(mqtt, "retry_interval");
    char        text[32];

    if (backoff) {
        (void)snprintf(text, sizeof(text), "%g", strtod(backoff, NULL) * 2);
        if (!multiplier || lround(strtod(multiplier, NULL) * 100) == 150) /* the default gives way */
            mqtt = conf_with_text(a, mqtt, "keepalive_multiplier", text);
        mqtt = conf_with(a, mqtt, "keepalive_backoff", NULL);
    }
    if (has_text(mqtt, "max_awaiting_rel", "0"))
        mqtt = conf_with_text(a, mqtt, "max_awaiting_rel", "infinity");
    if (retry && conf_key_is_listed("0 0s 0ms", retry))
        mqtt = conf_with_text(a, mqtt, "retry_interval", "infinity");
    return mqtt;
}

/* Since EMQX 6.3 the policy stands in by_clientid, which wins over the keys beside it. */
static struct conf_value *flapping_detect(struct conf_arena *a, struct conf_value *v)
{
    struct conf_value *policy = conf_member(v, "by_clientid");

    if (conf_is_object(policy)) {
        v = conf_without(a, v, "by_clientid window_time max_count ban_time");
        return conf_with_text(a, conf_value_merge(a, v, policy), "enable", "true");
    }
    if (has_text(v, "by_clientid", "none")) /* in a zone, it also overrides the node's policy */
        v = conf_with(a, conf_member(v, "enable") ? v : conf_with_text(a, v, "enable", "false"), "by_clientid",
                      nullptr);
    if (!has_text(v, "window_time", "disable"))
        return v;
    return conf_with_text(a, conf_with(a, v, "window_time", NULL), "enable", "false");
}

/* Both defaults follow the profile. */
static struct conf_value *backend_failures(struct conf_arena *a, struct conf_value *v)
{
    static const char key[] = "ignore_backend_failures";

    return has_text(v, key, "per_security_profile") ? conf_with(a, v, key, nullptr) : v;
}

/* A TLS client without a cacertfile trusts the system's certificates. */
static struct conf_value *client_tls(struct conf_arena *a, struct conf_value *ssl)
{
    return has_text(ssl, "cacertfile", "system_default") ? conf_with(a, ssl, "cacertfile", nullptr) : ssl;
}

/* A list of texts as one text with commas: an element of access_rules may hold several rules. */
static struct conf_value *comma_separated(struct conf_arena *a, struct conf_value *list)
{
    struct buffer      text;
    struct conf_value *joined;
    bool               has_comma = false;

    for (uint32_t i = 0; list->type == CONF_V_ARRAY && i < list->count; i++) {
        if (!conf_value_is_scalar(list->items[i]))
            return list;
        has_comma |= strchr(list->items[i]->text, ',') != NULL;
    }
    if (!has_comma)
        return list;
    buffer_init(&text);
    for (uint32_t i = 0; i < list->count; i++)
        buffer_printf(&text, "%s%s", i ? "," : "", list->items[i]->text);
    joined = conf_value_string(a, conf_arena_text(a, buffer_view(&text)), list->file, list->line);
    buffer_fini(&text);
    return joined;
}

static struct conf_value *log_file(struct conf_arena *a, struct conf_value *file)
{
    struct conf_value *rotation = conf_member(file, "rotation");

    if (conf_is_object(rotation))
        file = conf_with(a, file, "rotation", conf_member(rotation, "count"));
    if (conf_member_text(file, "file"))
        file = conf_renamed(a, file, "file", "path");
    return conf_renamed(a, conf_renamed(a, file, "rotation", "rotation_count"), "max_size", "rotation_size");
}

static struct conf_value *log_section(struct conf_arena *a, struct conf_value *log)
{
    return conf_renamed(a, conf_renamed(a, log, "console_handler", "console"), "file_handlers", "file");
}

/* Up to EMQX 5.1 the TLS options of the dashboard stood beside `bind`. */
static struct conf_value *dashboard_https(struct conf_arena *a, struct conf_value *https)
{
    static const char tls_keys[] =
        "cacertfile certfile keyfile password verify fail_if_no_peer_cert depth versions ciphers "
        "reuse_sessions secure_renegotiate client_renegotiation honor_cipher_order dhfile "
        "handshake_timeout hibernate_after log_level user_lookup_fun";
    struct conf_value *tls = conf_only(a, https, tls_keys);

    if (tls->count == 0 || conf_member(https, "ssl_options"))
        return https;
    return conf_with(a, conf_without(a, https, tls_keys), "ssl_options", tls);
}

/* Up to EMQX 5.3 the Pushgateway was configured in `prometheus` itself. */
static struct conf_value *prometheus(struct conf_arena *a, struct conf_value *v)
{
    static const char  push_keys[] = "push_gateway_server enable interval headers job_name";
    struct conf_value *push;

    if (!conf_member(v, "push_gateway_server") || conf_member(v, "push_gateway"))
        return v;
    push = conf_renamed(a, conf_only(a, v, push_keys), "push_gateway_server", "url");
    return conf_with(a, conf_without(a, v, push_keys), "push_gateway", push);
}

/* Up to EMQX 5.3 `opentelemetry` exported only metrics. */
static struct conf_value *opentelemetry(struct conf_arena *a, struct conf_value *v)
{
    struct conf_value *exporter = conf_member(v, "exporter");
    struct conf_value *old = conf_value_merge(a, conf_only(a, v, "enable"), conf_only(a, exporter, "interval"));

    if (old->count == 0)
        return v;
    v = conf_with(a, conf_with(a, v, "enable", NULL), "exporter", conf_without(a, exporter, "interval"));
    return conf_with(a, v, "metrics", conf_value_merge(a, conf_member(v, "metrics"), old));
}

static struct conf_value *kafka_action(struct conf_arena *a, struct conf_value *action)
{
    return conf_renamed(a, action, "kafka", "parameters");
}

/* EMQX writes `auth = none`, or names its only mechanism beside the credentials. */
static struct conf_value *external_registry(struct conf_arena *a, struct conf_value *registry)
{
    struct conf_value *auth = conf_member(registry, "auth");

    if (has_text(registry, "auth", "none"))
        return conf_with(a, registry, "auth", NULL);
    if (has_text(auth, "mechanism", "basic"))
        return conf_with(a, registry, "auth", conf_with(a, auth, "mechanism", NULL));
    return registry;
}

static struct conf_value *webhook_type(struct conf_arena *a, struct conf_value *types)
{
    return conf_renamed(a, types, "webhook", "http");
}

/* "webhook:store" among the actions of a rule is "http:store". */
static struct conf_value *action_id(struct conf_arena *a, struct conf_value *v)
{
    const char        *colon = v->type == CONF_V_STRING ? strchr(v->text, ':') : NULL;
    const char        *type = colon ? conf_bridge_connector_type((struct view){ v->text, (size_t)(colon - v->text) }) : NULL;
    struct buffer      id;
    struct conf_value *out = v;

    if (!type)
        return v;
    buffer_init(&id);
    buffer_printf(&id, "%s%s", type, colon);
    if (!view_eq_str(buffer_view(&id), v->text))
        out = conf_value_string(a, conf_arena_text(a, buffer_view(&id)), v->file, v->line);
    buffer_fini(&id);
    return out;
}

static const struct {
    const char   *path;
    conf_edit_fn *convert;
} converters[] = {
    { "", conf_upgrade_bridges },
    { "actions", webhook_type },
    { "connectors", webhook_type },
    { "rule_engine.rules.*.actions.*", action_id },
    { "authentication", chain_of_one },
    { "listeners.*.*.authentication", chain_of_one },
    { "listeners.*.*.access_rules", comma_separated },
    { "authentication_settings", backend_failures },
    { "authorization", backend_failures },
    { "authentication.*.ssl", client_tls },
    { "listeners.*.*.authentication.*.ssl", client_tls },
    { "authorization.sources.*.ssl", client_tls },
    { "connectors.*.*.ssl", client_tls },
    { "connectors.*.*.oauth2.ssl", client_tls },
    { "dashboard.sso.*.ssl", client_tls },
    { "exhook.servers.*.ssl", client_tls },
    { "opentelemetry.exporter.ssl_options", client_tls },
    { "node", node_name },
    { "mqtt", mqtt_section },
    { "zones.*.mqtt", mqtt_section },
    { "flapping_detect", flapping_detect },
    { "zones.*.flapping_detect", flapping_detect },
    { "log", log_section },
    { "log.file", log_file },
    { "log.file.*", log_file },
    { "log.audit", log_file },
    { "dashboard.listeners.https", dashboard_https },
    { "prometheus", prometheus },
    { "opentelemetry", opentelemetry },
    { "schema_registry.external.*", external_registry },
    { "actions.kafka_producer.*", kafka_action },
    { "actions.confluent_producer.*", kafka_action },
    { "actions.azure_event_hub_producer.*", kafka_action },
};

struct conf_value *conf_upgrade(struct conf_arena *a, struct conf_value *root)
{
    for (size_t i = 0; i < ARRAY_LEN(converters); i++)
        root = conf_edit_at(a, root, converters[i].path, converters[i].convert);
    return root;
}

bool conf_file_is_of_emqx_4(const char *path)
{
    static const char *const prefixes[] = { "listener.tcp.", "listener.ssl.", "listener.ws.",  "listener.wss.",
                                            "zone.external.", "zone.internal.", "allow_anonymous", "acl_nomatch",
                                            "acl_file",      "plugins.etc_dir", "mqtt.allow_anonymous" };
    FILE                    *f = fopen(path, "re");
    char                     line[256];
    unsigned                 found = 0;

    while (f && found < 2 && fgets(line, sizeof(line), f)) {
        const char *key = line + strspn(line, " \t\xEF\xBB\xBF");

        for (size_t i = 0; i < ARRAY_LEN(prefixes); i++)
            found += view_starts_with(view_of(key), view_of(prefixes[i])) && strchr(key, '=');
    }
    if (f)
        (void)fclose(f);
    return found >= 2; /* a single one is a stray key, which has a warning of its own */
}
