/* ignored.c - see ignored.h. */
#include "conf/settings/checks/ignored.h"

#include <stdio.h>

#include "conf/settings/checks/report.h"
#include "conf/settings/convert.h"
#include "conf/settings/features/proxy_setting.h"
#include "conf/settings/section.h"

enum { KEY_MAX = 400 };

/* `words` are separated by spaces. */
static bool has_word(const char *words, const char *word)
{
    for (struct view left = view_of(words); left.len > 0;) {
        size_t space = view_find(left, ' ');

        if (view_eq_str((struct view){ left.p, space }, word))
            return true;
        left = view_skip(left, min_size(space + 1, left.len));
    }
    return false;
}

/* The text of a member that is a scalar, else "". */
static const char *member_text(const struct conf_value *object, const char *key)
{
    const struct conf_value *v = conf_value_get(object, view_of(key));

    return conf_value_is_scalar(v) ? v->text : "";
}

static bool is_switched_off(const struct conf_value *object)
{
    return has_word("false off", member_text(object, "enable")) ||
           has_word("false off", member_text(object, "enabled"));
}

/* Whether a value asks for nothing: it is empty or switched off, or so is everything in it. */
static bool asks_for_nothing(const struct conf_value *v)
{
    if (conf_value_is_scalar(v))
        return false;
    for (uint32_t i = 0; i < v->count && !is_switched_off(v); i++) {
        if (!asks_for_nothing(v->items[i]))
            return false;
    }
    return true;
}

/* ---- rows without effect ---- */

bool conf_value_is_ignored(const struct conf_apply *a, const struct conf_schema *s, const struct conf_row *row,
                           const struct conf_value *v, const void *field)
{
    struct conf_value dflt = { .type = CONF_V_STRING, .file = "", .text = conf_default_of(a, s, row) };
    struct buffer     given, usual;
    bool              differs;
    union {
        max_align_t      aligned;
        struct conf_addr largest;
    } default_field;

    if (!conf_row_has_no_effect(row))
        return false;
    if (!dflt.text)
        return !asks_for_nothing(v);
    if (row->kind == CONF_KIND_STRING || row->kind == CONF_KIND_SECRET)
        return strcmp(*(char *const *)field, dflt.text) != 0;
    /* Of these, one value is EMQX's default and the other is what Mainspring does. */
    if (has_word("client_renegotiation reuse_sessions", row->name))
        return false;
    buffer_init(&given);
    buffer_init(&usual);
    conf_print(row, field, &given);
    if (conf_convert(row, a->arena, &dflt, &default_field, &usual))
        conf_print(row, &default_field, &usual);
    differs = !view_eq(buffer_view(&given), buffer_view(&usual));
    buffer_fini(&given);
    buffer_fini(&usual);
    return differs;
}

/* ---- features that this build does not have ---- */

void conf_report_missing_feature(struct conf_report *r, const char *key, const struct conf_value *v)
{
    static const struct {
        const char *key, *message;
    } advice[] = {
        { "rpc", "not used: node links are configured in cluster.link, and their TLS in cluster.link.ssl_options" },
        { "limiter", "now mqtt.limiter: max_conn_rate, messages_rate and bytes_rate count there, other keys are ignored" },
        { "multi_tenancy", "namespaces are not managed: only deny_namespaces counts; see quotas" },
        { "durable_storage", "not used: storage is configured in durable" },
        { "bridges", "ignored: no message is forwarded; use connectors, actions and sources" },
    };
    const char *message = "not used yet by this build";

    if (asks_for_nothing(v) || has_word("telemetry license", key)) {
        conf_report_add(r, CONF_NOTICE, v->file, v->line, key, "%s", message);
        return;
    }
    for (size_t i = 0; i < ARRAY_LEN(advice); i++) {
        if (strcmp(advice[i].key, key) == 0)
            message = advice[i].message;
    }
    conf_report_add(r, CONF_WARNING, v->file, v->line, key, "%s", message);
}

/* ---- missing guards ---- */

struct search {
    struct conf        *conf;
    struct conf_arena  *arena;
    struct conf_report *report;
};

static void add_guard(const struct search *s, enum conf_guard_scope scope, const void *owner, const char *key,
                      const char *message)
{
    struct conf *c = s->conf;
    size_t       count = c->missing_guard_count;

    if ((count & (count + 1)) == 0) { /* room for 1, 3, 7 ... is used up */
        struct conf_missing_guard *grown = conf_arena_alloc(s->arena, (count + 1) * 2 * sizeof(*grown));

        if (count > 0)
            memcpy(grown, c->missing_guards, count * sizeof(*grown));
        c->missing_guards = grown;
    }
    c->missing_guards[c->missing_guard_count++] =
        (struct conf_missing_guard){ scope, owner, conf_arena_text(s->arena, view_of(key)), message };
    if (scope != CONF_GUARD_NOTHING)
        conf_report_at(s->report, c, CONF_WARNING, key, "%s", message);
}

const struct conf_missing_guard *conf_missing_guard_find(const struct conf *c, enum conf_guard_scope scope,
                                                         const void *owner)
{
    for (size_t i = 0; i < c->missing_guard_count; i++) {
        if (c->missing_guards[i].scope == scope && c->missing_guards[i].owner == owner)
            return &c->missing_guards[i];
    }
    return NULL;
}

/* Keys of EMQX's authenticators and sources that can keep a client out, each with the value that does not. */
static bool restricts_access(const struct conf_schema *s, const char *key, const struct conf_value *v)
{
    static const struct {
        const char *key, *harmless;
    } keys[] = {
        { "acl_rule_attribute", "mqttAclRule" },
        { "acl_ttl_attribute", "mqttAclTtl" },
        { "publish_attribute", "mqttPublishTopic" },
        { "subscribe_attribute", "mqttSubscriptionTopic" },
        { "all_attribute", "mqttPubSubTopic" },
    };

    /* Only the source reads deny rules from LDAP. */
    if (s == conf_schema_authenticator() && has_word("acl_rule_attribute acl_ttl_attribute", key))
        return true;
    for (size_t i = 0; i < ARRAY_LEN(keys); i++) {
        if (strcmp(keys[i].key, key) == 0)
            return !conf_value_is_scalar(v) || strcmp(v->text, keys[i].harmless) != 0;
    }
    return false;
}

/* unknown.c warns of these keys. Here a misspelt one may be what should keep somebody out, so it also raises an alarm. */
static void find_unknown_access_keys(const struct search *s, const struct conf_schema *schema, const void *owner,
                                     const char *path, const struct conf_value *object)
{
    static const char tuning[] = "prepare_statement hostname_resolution allowed_hosts auto_reconnect "
                                 "acl_rule_attribute acl_ttl_attribute publish_attribute "
                                 "subscribe_attribute all_attribute";
    char              key[KEY_MAX + 100];

    for (uint32_t i = 0; object && object->type == CONF_V_OBJECT && i < object->count; i++) {
        if (conf_schema_find(schema, view_of(object->keys[i])))
            continue;
        (void)snprintf(key, sizeof(key), "%s.%.90s", path, object->keys[i]);
        if (owner && restricts_access(schema, object->keys[i], object->items[i]))
            add_guard(s, CONF_GUARD_BACKEND, owner, key,
                      "this restriction is not supported, so every client that reaches this entry is refused; remove "
                      "the key to run without it");
        else if (!has_word(tuning, object->keys[i]) && !asks_for_nothing(object->items[i]))
            add_guard(s, CONF_GUARD_NOTHING, NULL, key,
                      "unknown key in the access settings: if it is meant to keep clients out, it does not");
    }
}

static void find_backend_guards(const struct search *s, const struct conf_schema *schema, const void *owner,
                                const struct conf_tls_client *tls, const char *path, const struct conf_value *object)
{
    /* It keeps a client from choosing its client ID. */
    static const char *const nested[] = { "method.clientid_override_attribute" };
    const char              *unenforced =
        conf_tls_unenforced_key(tls, member_text(object, schema == conf_schema_authenticator() ? "backend" : "type"));
    char        key[KEY_MAX + 100];

    find_unknown_access_keys(s, schema, owner, path, object);
    for (size_t i = 0; i < ARRAY_LEN(nested); i++) {
        const struct conf_value *v = conf_value_at(object, nested[i]);

        if (!v || (conf_value_is_scalar(v) ? !v->text[0] : asks_for_nothing(v)))
            continue;
        (void)snprintf(key, sizeof(key), "%s.%s", path, nested[i]);
        add_guard(s, CONF_GUARD_BACKEND, owner, key,
                  "this is not supported, so every client that reaches this entry is refused; remove the key to run "
                  "without it");
    }
    if (tls->enable && conf_restricts_signatures(conf_value_at(object, "ssl.signature_algs")))
        unenforced = "signature_algs";
    if (!unenforced)
        return;
    (void)snprintf(key, sizeof(key), "%s.ssl.%s", path, unenforced);
    add_guard(s, CONF_GUARD_BACKEND, owner, key,
              "this TLS restriction cannot be enforced, so every client that reaches this entry is refused; remove the "
              "key to run without it");
}

/* The i-th element of the list that `object` has under `key`, or NULL. */
static const struct conf_value *element_of(const struct search *s, const struct conf_value *object, const char *key,
                                           size_t i)
{
    const struct conf_value *list = conf_value_as_array(s->arena, conf_value_get(object, view_of(key)));

    return list && list->type == CONF_V_ARRAY && i < list->count ? list->items[i] : NULL;
}

static void check_sign_on(const struct search *s)
{
    const struct conf_value *mfa = s->conf->dashboard.default_mfa, *sso = s->conf->dashboard.sso;
    bool                     wants_mfa =
        mfa && !(conf_value_is_scalar(mfa) ? has_word("none false off", mfa->text) : asks_for_nothing(mfa));

    if (wants_mfa && !MAINSPRING_WITH_SIGNON)
        add_guard(s, CONF_GUARD_LOGINS, NULL, "dashboard.default_mfa",
                  "TOTP is not in this build, so logins with a password are refused; API keys and "
                  "ctl still work. Set it to none to allow a password alone");
    else if (wants_mfa && strcmp(member_text(mfa, "mechanism"), "totp") != 0)
        conf_report_at(s->report, s->conf, CONF_INVALID, "dashboard.default_mfa",
                       "should be none or { mechanism = totp }; until then TOTP is demanded");
    if (sso && !asks_for_nothing(sso) && !MAINSPRING_WITH_SIGNON)
        conf_report_at(s->report, s->conf, CONF_WARNING, "dashboard.sso", "single sign-on is not in this build");
}

/* ---- keys of another kind of authenticator or source ---- */

static const struct {
    const char *keys;
    const char *kinds; /* a mechanism other than password_based, a back end, or the type of a source */
} key_users[] = {
    { "user_id_type bootstrap_file bootstrap_type max_rules", "built_in_database" },
    { "from use_jwks secret secret_base64_encoded public_key endpoint refresh_interval verify_claims acl_claim_name", "jwt" },
    { "checks", "cinfo" },
    { "iteration_count", "scram" },
    { "path rules", "file" },
    { "url body", "http" },
    { "query", "postgresql mysql" },
    { "cmd redis_type sentinel", "redis" },
    { "base_dn", "ldap" },
    { "limit skip", "mongodb" },
    { "filter", "ldap mongodb" },
};

static void warn_of_foreign_keys(const struct search *s, const char *kind, const char *other_kind, const char *path,
                                 const struct conf_value *object)
{
    char key[KEY_MAX + 100];

    for (uint32_t i = 0; object && object->type == CONF_V_OBJECT && i < object->count; i++) {
        for (size_t k = 0; k < ARRAY_LEN(key_users); k++) {
            const char *kinds = key_users[k].kinds;

            if (!has_word(key_users[k].keys, object->keys[i]) || has_word(kinds, kind) || has_word(kinds, other_kind))
                continue;
            (void)snprintf(key, sizeof(key), "%s.%.90s", path, object->keys[i]);
            conf_report_at(s->report, s->conf, CONF_WARNING, key, "has no effect here: %s is a key of %s",
                           object->keys[i], kinds);
        }
    }
}

void conf_warn_of_ignored_server_name(struct conf_report *r, const struct conf *c, const char *path, const char *type,
                                      const struct conf_tls_client *tls)
{
    char key[KEY_MAX + 100];

    if (!tls->enable || !tls->server_name_indication[0] ||
        !has_word("mysql doris ldap confluent_producer kafka_producer kafka_consumer azure_event_hub_producer "
                  "azure_event_hub_consumer",
                  type))
        return;
    (void)snprintf(key, sizeof(key), "%.400s.ssl.server_name_indication", path);
    conf_report_at(r, c, CONF_WARNING, key, "has no effect for %s: the server's host name is verified", type);
}

/* ---- all of it ---- */

static void report_direct_backend(const struct search *s, const char *path, const char *type)
{
    if (has_word("postgresql mysql redis mongodb ldap", type))
        proxy_report_direct(s->conf, path, type, s->report);
}

static void check_authenticators(const struct search *s, const char *prefix, const struct conf_value *holder,
                                 const struct conf_authenticator *rows, size_t count)
{
    char path[KEY_MAX];

    for (size_t i = 0; i < count; i++) {
        const struct conf_value *object = element_of(s, holder, "authentication", i);

        if (!rows[i].enable)
            continue;
        (void)snprintf(path, sizeof(path), "%.300s%sauthentication.%zu", prefix, *prefix ? "." : "", i + 1);
        find_backend_guards(s, conf_schema_authenticator(), &rows[i], &rows[i].ssl, path, object);
        conf_warn_of_ignored_server_name(s->report, s->conf, path, conf_authn_backend_word(rows[i].backend),
                                         &rows[i].ssl);
        report_direct_backend(s, path, conf_authn_backend_word(rows[i].backend));
        warn_of_foreign_keys(s, conf_authn_mechanism_word(rows[i].mechanism), conf_authn_backend_word(rows[i].backend),
                             path, object);
    }
}

/* The same alarm as find_unknown_access_keys() raises, for keys further down: in roles and their rules, `ssl`, `cache` and so on. */
static void find_nested_access_keys(const struct search *s)
{
    for (size_t i = 0; i < s->report->count; i++) {
        const struct conf_issue *n = &s->report->items[i];
        const char              *inside =
            view_starts_with(view_of(n->key), VIEW("authorization.")) ? n->key : strstr(n->key, "authentication.");
        unsigned    dots = 0, own_dots;

        if (!inside || !view_starts_with(view_of(n->message), VIEW("unknown key")))
            continue;
        if (strstr(inside, ".method.clientid_override_attribute"))
            continue;    /* find_backend_guards() closes their entry */
        own_dots = strstr(inside, "authorization.sources.") ? 3 : strstr(inside, "authentication.") ? 2 : 1;
        for (const char *p = inside; *p; p++)
            dots += *p == '.';
        if (dots > own_dots)
            add_guard(s, CONF_GUARD_NOTHING, NULL, n->key,
                      "unknown key in the access settings: if it is meant to keep clients out, it does not");
    }
}

static void check_authorization(const struct search *s)
{
    const struct conf_authorization *a = &s->conf->authorization;
    const struct conf_value         *holder = conf_value_get(s->conf->_tree, VIEW("authorization"));
    const struct conf_schema        *schema = conf_schema_find(conf_schema_root(), VIEW("authorization"))->sub();
    char                             path[KEY_MAX];

    find_unknown_access_keys(s, schema, NULL, "authorization", holder);
    for (size_t i = 0; i < a->sources_count; i++) {
        const struct conf_authz_source *source = &a->sources[i];
        const struct conf_value        *object = element_of(s, holder, "sources", i);

        if (!source->enable)
            continue;
        (void)snprintf(path, sizeof(path), "authorization.sources.%zu", i + 1);
        find_backend_guards(s, conf_schema_find(schema, VIEW("sources"))->sub(), source, &source->ssl, path, object);
        conf_warn_of_ignored_server_name(s->report, s->conf, path, source->type, &source->ssl);
        report_direct_backend(s, path, source->type);
        warn_of_foreign_keys(s, source->type, source->type, path, object);
    }
}

/* Values that are accepted, although the setting only does what another of its values says. */
static void check_otel_values(const struct search *s)
{
    static const struct {
        const char *key, *value, *message;
    } values[] = {
#if !MAINSPRING_WITH_GRPC
        { "opentelemetry.exporter.protocol", "grpc", "gRPC is not in this build: the exporter uses OTLP over HTTP with JSON" },
#endif
        { "opentelemetry.traces.filter.trace_mode", "e2e", "e2e is not supported and is treated as legacy" },
    };
    const struct conf_opentelemetry *otel = &s->conf->opentelemetry;
    bool exports = otel->metrics.enable || otel->logs.enable || otel->traces.enable;

    if (exports && strstr(otel->exporter.endpoint, ":4317") &&
        !(MAINSPRING_WITH_GRPC && otel->exporter.protocol == CONF_OTEL_GRPC))
        conf_report_at(
            s->report, s->conf, CONF_WARNING, "opentelemetry.exporter.endpoint",
            "4317 is the port of OTLP over gRPC, which is not in use: the exporter sends OTLP over HTTP to port "
            "4318 instead. Enable the collector's HTTP receiver, and write its port here");
    for (size_t i = 0; i < ARRAY_LEN(values); i++) {
        const struct conf_value *v = conf_value_at(s->conf->_tree, values[i].key);

        if (exports && conf_value_is_scalar(v) && strcmp(v->text, values[i].value) == 0)
            conf_report_at(s->report, s->conf, CONF_WARNING, values[i].key, "%s", values[i].message);
    }
}

void conf_check_ignored(struct conf *c, struct conf_arena *a, struct conf_report *r)
{
    const struct search      s = { c, a, r };
    const struct conf_value *listeners = conf_value_get(c->_tree, VIEW("listeners"));
    char                     prefix[KEY_MAX];

    conf_check_exhook(c, a, r);
    check_sign_on(&s);
    check_authenticators(&s, "", c->_tree, c->authentication, c->authentication_count);
    for (size_t i = 0; i < c->listeners_count; i++) {
        const struct conf_listener *l = &c->listeners[i];
        const struct conf_value    *of_type = conf_value_get(listeners, view_of(conf_listener_type_name(l->type)));

        conf_listener_key(l, prefix, sizeof(prefix));
        check_authenticators(&s, prefix, conf_value_get(of_type, view_of(l->name)), l->authentication,
                             l->authentication_count);
    }
    check_authorization(&s);
    find_nested_access_keys(&s);
    check_otel_values(&s);
}

/* ---- for guards.c ---- */

bool conf_value_asks_for_nothing(const struct conf_value *v)
{
    return asks_for_nothing(v);
}

void conf_guard_add(struct conf *c, struct conf_arena *a, struct conf_report *r, enum conf_guard_scope scope,
                    const void *owner, const char *key, const char *message)
{
    add_guard(&(struct search){ c, a, r }, scope, owner, key, message);
}
