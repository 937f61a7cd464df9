/* unused_guards.c - see unused_guards.h. */
#include "conf/settings/checks/unused_guards.h"

#include <stdio.h>
#include <stdlib.h>

#include "conf/settings/features/bundles.h"

#define CRL_IGNORED_TEXT "accepts certificates that crl_cache.files revokes; set ssl_options.check_crl_files = true"

enum { KEY_MAX = 500 };

typedef bool listener_test_fn(const struct conf_listener *l, const char *argument);

static bool any_listener(const struct conf *c, listener_test_fn *test, const char *argument)
{
    for (size_t i = 0; i < c->listeners_count; i++) {
        if (c->listeners[i].enable && test(&c->listeners[i], argument))
            return true;
    }
    return false;
}

static bool uses_tls(const struct conf_listener *l)
{
    return l->type == CONF_SSL || l->type == CONF_WSS;
}

static bool verifies_clients(const struct conf_listener *l)
{
    return uses_tls(l) && l->ssl_options.verify == CONF_VERIFY_PEER;
}

static bool checks_crl_files(const struct conf_ssl_options *o)
{
    return o->verify == CONF_VERIFY_PEER && (o->enable_crl_check || o->check_crl_files);
}

static bool listener_checks_crl_files(const struct conf_listener *l, const char *argument UNUSED)
{
    return uses_tls(l) && checks_crl_files(&l->ssl_options);
}

static bool uses_global_chain(const struct conf_listener *l, const char *argument UNUSED)
{
    return l->enable_authn != CONF_AUTHN_OFF && l->authentication_count == 0;
}

static bool learns_certificates(const struct conf_listener *l, const char *argument UNUSED)
{
    return verifies_clients(l) || l->proxy_protocol;
}

static bool has_id(const struct conf_listener *l, const char *id)
{
    enum conf_listener_type type;
    const char             *name;

    return conf_listener_parse(id, &type, &name) && l->type == type && strcmp(l->name, name) == 0;
}

static bool links_use_certificates(const struct conf *c)
{
    return c->cluster.link.ssl_options.enable && *c->cluster.link.ssl_options.certfile;
}

bool conf_links_check_crl_files(const struct conf *c)
{
    return c->cluster.link.ssl_options.check_crl_files && links_use_certificates(c);
}

static bool dashboard_checks_crl_files(const struct conf *c)
{
    return c->dashboard.listeners.https.enable && checks_crl_files(&c->dashboard.listeners.https.ssl_options);
}

bool conf_crl_files_are_unused(const struct conf *c)
{
    return c->crl_cache.files.count > 0 && !any_listener(c, listener_checks_crl_files, NULL) &&
           !dashboard_checks_crl_files(c) && !conf_links_check_crl_files(c);
}

void conf_each_ca_file_under_crls(const struct conf *c, void (*take)(void *arg, char *path), void *arg)
{
    for (size_t i = 0; i < c->listeners_count; i++) {
        if (c->listeners[i].enable && listener_checks_crl_files(&c->listeners[i], NULL))
            take(arg, conf_listener_tls_path(c, &c->listeners[i].ssl_options, BUNDLE_CA));
    }
    if (dashboard_checks_crl_files(c))
        take(arg, conf_listener_tls_path(c, &c->dashboard.listeners.https.ssl_options, BUNDLE_CA));
    if (conf_links_check_crl_files(c))
        take(arg, conf_expand_path(c, c->cluster.link.ssl_options.cacertfile));
}

static void check_listener(const struct conf *c, const struct conf_listener *l, struct conf_report *r)
{
    const struct conf_ssl_options *o = &l->ssl_options;
    char                           key[KEY_MAX];

    conf_listener_key(l, key, sizeof(key));
    if (l->authentication_count > 0 && l->enable_authn == CONF_AUTHN_OFF)
        conf_report_at(r, c, CONF_WARNING, key, "its authentication checks no client, because enable_authn is false");
    if (*o->verify_peer_ext_key_usage && !verifies_clients(l))
        conf_report_at(r, c, CONF_WARNING, key,
                       "ssl_options.verify_peer_ext_key_usage checks no client without verify = verify_peer");
    if (c->crl_cache.files.count > 0 && verifies_clients(l) && !checks_crl_files(o))
        conf_report_at(r, c, CONF_WARNING, key, CRL_IGNORED_TEXT);
}

/* NULL: the condition can be met, or is a pattern or a list. */
static const char *why_never_met(const struct conf *c, const char *condition, const struct conf_value *value)
{
    if (view_starts_with(view_of(condition), VIEW("cert_")) && !any_listener(c, learns_certificates, NULL))
        return "no listener has ssl_options.verify = verify_peer";
    if (!conf_value_is_scalar(value) || strchr(value->text, '*'))
        return NULL;
    if (strcmp(condition, "listener") == 0 && !any_listener(c, has_id, value->text))
        return "no enabled listener has this ID";
    if (strcmp(condition, "zone") == 0 && strcmp(conf_zone_find(c, value->text)->name, value->text) != 0)
        return "there is no such zone";
    return NULL;
}

static void check_role(const struct conf *c, const struct conf_role *role, struct conf_report *r)
{
    char key[KEY_MAX];

    for (uint32_t i = 0; role->match && role->match->type == CONF_V_OBJECT && i < role->match->count; i++) {
        const char *why = why_never_met(c, role->match->keys[i], role->match->items[i]);

        if (!why)
            continue;
        (void)snprintf(key, sizeof(key), "authorization.roles.%s.match.%s", role->name, role->match->keys[i]);
        conf_report_at(r, c, CONF_WARNING, key, "the role applies to no client: %s", why);
    }
}

void conf_check_unused_guards(const struct conf *c, struct conf_report *r)
{
    if (conf_crl_files_are_unused(c))
        conf_report_at(r, c, CONF_WARNING, "crl_cache.files", CONF_CRL_UNUSED_TEXT);
    if (c->crl_cache.files.count > 0 && links_use_certificates(c) && !conf_links_check_crl_files(c))
        conf_report_at(r, c, CONF_WARNING, "cluster.link", CRL_IGNORED_TEXT);
    if (c->authentication_count > 0 && !any_listener(c, uses_global_chain, NULL))
        conf_report_at(r, c, CONF_WARNING, "authentication",
                       "checks no client: every listener has enable_authn = false, or its own authentication");
    if (c->mqtt.peer_cert_as_username != CONF_CERT_DISABLED && !any_listener(c, learns_certificates, NULL))
        conf_report_at(r, c, CONF_NOTICE, "mqtt.peer_cert_as_username",
                       "applies to no client: no listener has ssl_options.verify = verify_peer");
    for (size_t i = 0; i < c->listeners_count; i++) {
        if (c->listeners[i].enable)
            check_listener(c, &c->listeners[i], r);
    }
    for (size_t i = 0; i < c->authorization.roles_count; i++)
        check_role(c, &c->authorization.roles[i], r);
}
