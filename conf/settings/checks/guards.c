/*
 * guards.c - settings that should keep somebody out or keep tenants apart, and that this build lacks. See ignored.h.
 *
 * docs/internals/management.md lists them with their consequences. ignored.c finds those of authenticators and sources.
 */
#include <stdio.h>

#include "conf/settings/checks/ignored.h"
#include "conf/settings/checks/unknown.h"
#include "conf/settings/features/anonymous_access.h"
#include "conf/settings/features/bundles.h"
#include "conf/settings/hocon/edit.h"
#include "conf/settings/types/type.h"

enum { KEY_MAX = 500 };

static const struct {
    const char           *key;
    const char           *harmless; /* values that ask for nothing, separated by spaces */
    enum conf_guard_scope scope;
    const char           *message;
} guards[] = {
    { "multi_tenancy.allow_only_managed_namespaces", "false off", CONF_GUARD_CLIENTS,
      "managed namespaces are not supported, so every MQTT client is refused; admit the tenants with a cinfo "
      "authenticator on client_attrs.tns, and remove the key" },
    { "multi_tenancy.post_auth_tns_expression", "", CONF_GUARD_CLIENTS,
      "a namespace cannot be computed after the login, so every MQTT client is refused; set the attribute tns with "
      "mqtt.client_attrs_init or in the authenticator, and remove the key" },
    { "multi_tenancy.default_max_sessions", "infinity", CONF_GUARD_TENANTS,
      "this limit is not supported, so every client with a namespace is refused; use quotas, and remove the key" },
    { "username_quota", "", CONF_GUARD_CLIENTS,
      "this limit is not supported, so every MQTT client is refused; use quotas, and remove the key" },
    { "rule_engine.ssrf.enable", "false off", CONF_GUARD_CONNECTORS,
      "the addresses of connectors are not checked, so no connector connects; restrict outgoing traffic with a "
      "firewall, and remove the key" },
    { "dashboard.password_expired_time", "0 0s 0ms 0m 0h 0d", CONF_GUARD_NOTHING,
      "dashboard passwords do not expire, and nobody is asked to change one" },
    { "dashboard.password_login", "both", CONF_GUARD_LOGINS,
      "SCRAM logins to the dashboard are not supported, so logins with a password are refused; use HTTPS, and remove "
      "the key" },
    { "node.trusted_certs", "system_default", CONF_GUARD_CONNECTORS,
      "the system's certificates cannot be replaced here, so no connector connects; name the file in each "
      "ssl.cacertfile, also of authenticators and sources, and remove the key" },
    { "flapping_detect.by_username", "none", CONF_GUARD_NOTHING, "only client IDs are banned for flapping; see quotas" },
    { "flapping_detect.by_peerhost", "none", CONF_GUARD_NOTHING,
      "only client IDs are banned for flapping; see max_conn_rate_per_address of the listeners" },
    { "mqtt.max_connect_packet_size", "1MB 1048576 256MB", CONF_GUARD_NOTHING,
      "a CONNECT has no limit of its own; see mqtt.max_packet_size" },
    { "mqtt.max_connect_user_properties", "100 infinity", CONF_GUARD_NOTHING,
      "the user properties of a CONNECT are not counted; see mqtt.max_packet_size" },
};

static bool is_harmless(const struct conf_value *v, const char *harmless)
{
    if (!v || !conf_value_is_scalar(v))
        return !v || conf_value_asks_for_nothing(v);
    return !v->text[0] || conf_words_include(harmless, view_of(v->text));
}

/* Those of `guards`, node-wide and in each zone. */
static void find_listed_guards(struct conf *c, struct conf_arena *a, struct conf_report *r)
{
    const struct conf_value *zones = conf_member(c->_tree, "zones");
    char                     key[KEY_MAX];

    for (size_t i = 0; i < ARRAY_LEN(guards); i++) {
        if (!is_harmless(conf_value_at(c->_tree, guards[i].key), guards[i].harmless))
            conf_guard_add(c, a, r, guards[i].scope, NULL, guards[i].key, guards[i].message);
        for (uint32_t k = 0; conf_is_object(zones) && k < zones->count; k++) {
            (void)snprintf(key, sizeof(key), "zones.%.300s.%s", zones->keys[k], guards[i].key);
            if (guards[i].scope == CONF_GUARD_NOTHING &&
                !is_harmless(conf_value_at(zones->items[k], guards[i].key), guards[i].harmless))
                conf_guard_add(c, a, r, CONF_GUARD_NOTHING, nullptr, key, guards[i].message);
        }
    }
}

bool conf_restricts_signatures(const struct conf_value *v)
{
    if (!v || conf_value_is_scalar(v))
        return v && *v->text && !strstr(v->text, "default");
    for (uint32_t i = 0; i < v->count; i++) {
        if (!conf_restricts_signatures(v->items[i]))
            return false;
    }
    return v->count > 0;
}

static void find_signature_algs(struct conf *c, struct conf_arena *a, struct conf_report *r, const char *listener,
                                const struct conf_value *written, const struct conf_ssl_options *o)
{
    char key[KEY_MAX + 40];

    (void)snprintf(key, sizeof(key), "%s.ssl_options.signature_algs", listener);
    if (conf_restricts_signatures(conf_value_at(written, "ssl_options.signature_algs")))
        conf_guard_add(c, a, r, CONF_GUARD_TLS, o, key,
                       "signature schemes cannot be restricted, so this listener refuses every client; remove the key "
                       "to run with OpenSSL's");
}

static void find_signature_algs_of_connectors(struct conf *c, struct conf_arena *a, struct conf_report *r)
{
    char key[KEY_MAX];

    for (uint32_t i = 0; conf_is_object(c->connectors) && i < c->connectors->count; i++) {
        const struct conf_value *named = c->connectors->items[i];

        for (uint32_t k = 0; conf_is_object(named) && k < named->count; k++) {
            if (!conf_restricts_signatures(conf_value_at(named->items[k], "ssl.signature_algs")))
                continue;
            (void)snprintf(key, sizeof(key), "connectors.%.100s.%.300s.ssl.signature_algs", c->connectors->keys[i],
                           named->keys[k]);
            conf_guard_add(c, a, r, CONF_GUARD_NOTHING, nullptr, key, "signature schemes are not restricted");
        }
    }
}

static const struct conf_value *listener_as_written(const struct conf *c, const struct conf_listener *l)
{
    return conf_member(conf_member(conf_member(c->_tree, "listeners"), conf_listener_type_name(l->type)), l->name);
}

static void find_managed_certs(struct conf *c, struct conf_arena *a, struct conf_report *r, const char *listener,
                               const struct conf_ssl_options *o)
{
    char key[KEY_MAX + 40];

    if (MAINSPRING_WITH_MANAGED_CERTS || is_harmless(o->managed_certs, ""))
        return;
    (void)snprintf(key, sizeof(key), "%s.ssl_options.managed_certs", listener);
    conf_guard_add(
        c, a, r, CONF_GUARD_TLS, o, key,
        "managed certificates are not in this build, so this listener refuses every client; name the bundle's "
        "files in certfile, keyfile and cacertfile, and remove the key");
}

/* A TLS listener that requires no login and no certificate. */
struct open_listener {
    struct conf                *conf;
    struct conf_arena          *arena;
    struct conf_report         *report;
    const char                 *key;
    const struct conf_listener *listener;
};

static void guard_unknown_keys(const struct open_listener *o, const struct conf_schema *s, const char *path,
                               const struct conf_value *section);

static void guard_subsection(const struct open_listener *o, const struct conf_row *row, const char *path,
                             struct conf_value *v)
{
    const struct conf_value *list = row->kind == CONF_KIND_LIST ? conf_value_as_array(o->arena, v) : NULL;
    char                     element[KEY_MAX + 12];

    if (row->kind == CONF_KIND_CHILD)
        guard_unknown_keys(o, row->sub(), path, v);
    for (uint32_t i = 0; list && list->type == CONF_V_ARRAY && i < list->count; i++) {
        (void)snprintf(element, sizeof(element), "%s.%u", path, i + 1);
        guard_unknown_keys(o, row->sub(), element, list->items[i]);
    }
}

/* `path` leads from the listener to the section: "", ".ssl_options", and so on. */
static void guard_unknown_keys(const struct open_listener *o, const struct conf_schema *s, const char *path,
                               const struct conf_value *section)
{
    char below[KEY_MAX], key[2 * KEY_MAX];

    for (uint32_t i = 0; conf_is_object(section) && i < section->count; i++) {
        const char            *name = section->keys[i];
        const struct conf_row *row = conf_schema_find(s, view_of(name));
        /* The former name counts only where ssl_options is not written, and is then the same value. */
        bool is_hidden_tls_section =
            strcmp(name, "ssl") == 0 && section->items[i] != conf_value_at(section, "ssl_options");

        if (section->items[i]->type == CONF_V_NULL)
            continue;
        (void)snprintf(below, sizeof(below), "%s.%s", path, name);
        (void)snprintf(key, sizeof(key), "listeners.*.*%s", below); /* the listener's own name may contain dots */
        if (is_hidden_tls_section || conf_key_may_be_misspelt(s, name, key)) {
            (void)snprintf(key, sizeof(key), "%s%s", o->key, below);
            conf_guard_add(o->conf, o->arena, o->report, CONF_GUARD_TLS, &o->listener->ssl_options, key,
                           "this listener requires no login and no certificate, and has an unknown key, so it refuses "
                           "every client; correct or remove the key (a stored one with `ctl conf remove`)");
        } else if (row && view_starts_with(view_of(below), VIEW(".ssl_options"))) {
            guard_subsection(o, row, below, section->items[i]);
        }
    }
}

/* Without a login, only ssl_options keep clients out, and an unknown key in or beside them may be the one that should. */
static void find_unknown_tls_keys(struct conf *c, struct conf_arena *a, struct conf_report *r, const char *listener,
                                  const struct conf_listener *l)
{
    if (l->enable_authn == CONF_AUTHN_OFF && !conf_listener_requires_certificate(l))
        guard_unknown_keys(&(struct open_listener){ c, a, r, listener, l }, conf_schema_listener(), "",
                           listener_as_written(c, l));
}

static void close_for_unknown_guard(struct conf *c, struct conf_arena *a, struct conf_report *r,
                                    const struct conf_edge_unknown_guard *g)
{
    enum conf_listener_type type;
    const char             *name;
    bool                    names_one = conf_listener_parse(g->listeners, &type, &name);

    if (!*g->listeners)
        conf_guard_add(c, a, r, CONF_GUARD_CLIENTS, nullptr, g->key,
                       "this unknown key or wrong value may be meant to keep clients out, so every MQTT "
                       "client is refused; correct or remove it");
    for (const struct conf_listener *l = c->listeners; l < c->listeners + c->listeners_count; l++) {
        bool is_meant = names_one ? l->type == type && strcmp(l->name, name) == 0
                                  : strcmp(g->listeners, conf_listener_type_name(l->type)) == 0;

        if (l->enable && is_meant)
            conf_guard_add(c, a, r, CONF_GUARD_TLS, &l->ssl_options, g->key,
                           "this unknown key or wrong value may be meant to keep clients out, so its "
                           "listener refuses every client; correct or remove it");
    }
}

/* A plugin can do anything. Only its name tells whether it is about access. */
static void guard_plugin(struct conf *c, struct conf_arena *a, struct conf_report *r, const char *key, const char *name)
{
    if (strstr(name, "auth") || strstr(name, "acl") || strstr(name, "quota"))
        conf_guard_add(c, a, r, CONF_GUARD_CLIENTS, NULL, key,
                       "plugins are not supported, and this one controls access, so every MQTT client is refused; "
                       "use an authenticator, a source or quotas, and remove or disable the plugin");
    else
        conf_guard_add(c, a, r, CONF_GUARD_NOTHING, NULL, key,
                       "plugins are not supported: if this one is meant to keep clients out, it does not");
}

static void find_plugins(struct conf *c, struct conf_arena *a, struct conf_report *r)
{
    const struct conf_value *states = conf_value_as_array(a, conf_value_at(c->_tree, "plugins.states"));
    const struct conf_value *pinned = conf_value_at(c->_tree, "node.pinned_plugins");
    char                     key[KEY_MAX];

    for (uint32_t i = 0; states && states->type == CONF_V_ARRAY && i < states->count; i++) {
        const struct conf_value *name = conf_value_get(states->items[i], VIEW("name_vsn"));

        (void)snprintf(key, sizeof(key), "plugins.states.%u", i + 1);
        if (conf_value_is_scalar(name) && !conf_value_asks_for_nothing(states->items[i]))
            guard_plugin(c, a, r, key, name->text);
    }
    if (conf_value_is_scalar(pinned) && *pinned->text)
        guard_plugin(c, a, r, "node.pinned_plugins", pinned->text);
    for (uint32_t i = 0; pinned && i < pinned->count; i++) {
        (void)snprintf(key, sizeof(key), "node.pinned_plugins.%u", i + 1);
        if (conf_value_is_scalar(pinned->items[i]))
            guard_plugin(c, a, r, key, pinned->items[i]->text);
    }
}

void conf_find_feature_guards(struct conf *c, struct conf_arena *a, struct conf_report *r)
{
    char key[KEY_MAX];

    find_listed_guards(c, a, r);
    find_signature_algs_of_connectors(c, a, r);
    for (size_t i = 0; i < c->listeners_count; i++) {
        const struct conf_listener *l = &c->listeners[i];

        conf_listener_key(l, key, sizeof(key));
        if (l->enable && (l->type == CONF_SSL || l->type == CONF_WSS)) {
            find_managed_certs(c, a, r, key, &l->ssl_options);
            find_signature_algs(c, a, r, key, listener_as_written(c, l), &l->ssl_options);
            find_unknown_tls_keys(c, a, r, key, l);
        }
    }
    if (c->dashboard.listeners.https.enable && c->dashboard.listeners.https.bind.port != 0) {
        find_managed_certs(c, a, r, "dashboard.listeners.https", &c->dashboard.listeners.https.ssl_options);
        find_signature_algs(c, a, r, "dashboard.listeners.https", conf_value_at(c->_tree, "dashboard.listeners.https"),
                            &c->dashboard.listeners.https.ssl_options);
    }
    for (size_t i = 0; i < c->edge.unknown_guards_count; i++)
        close_for_unknown_guard(c, a, r, &c->edge.unknown_guards[i]);
    conf_check_bundle_uses(c, r);
    find_plugins(c, a, r);
}

void conf_follow_hardened_profile(struct conf *c, char *const *environment, struct conf_arena *a, struct conf_report *r)
{
    while (environment && *environment && strcmp(*environment, "EMQX_SECURITY_PROFILE=hardened") != 0)
        environment++;
    if (!environment || !*environment)
        return;
    if (c->profile == CONF_PROFILE_LEGACY)
        conf_guard_add(c, a, r, CONF_GUARD_CLIENTS, NULL, "profile",
                       "legacy contradicts EMQX_SECURITY_PROFILE=hardened, so every MQTT client is refused; set "
                       "profile = secure, or remove the variable");
    if (!conf_key_is_set(c, "authorization.ignore_backend_failures"))
        c->authorization.ignore_backend_failures = false;
}
