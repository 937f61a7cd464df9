/* dry_run_profile.c - what the secure profile will refuse in a configuration that is otherwise valid. */
#include <stdlib.h>
#include <unistd.h>

#include "broker/admin/admin.h"
#include "broker/admin/settings/dry_run.h"
#include "conf/settings/features/anonymous_access.h"

/* It may decide about logins and access. */
static bool has_exhook_server(const struct conf *conf)
{
    for (size_t i = 0; i < conf->exhook.servers_count; i++) {
        if (conf->exhook.servers[i].enable)
            return true;
    }
    return false;
}

static bool has_authenticator(const struct conf *conf, const struct conf_listener *l)
{
    const struct conf_authenticator *chain = l->authentication_count ? l->authentication : conf->authentication;
    size_t                           count = l->authentication_count ? l->authentication_count : conf->authentication_count;

    for (size_t i = 0; i < count; i++) {
        if (chain[i].enable)
            return true;
    }
    return has_exhook_server(conf);
}

static bool file_exists(const struct conf *conf, const char *setting)
{
    char *path = conf_expand_path(conf, setting);
    bool  exists = access(path, F_OK) == 0;

    free(path);
    return exists;
}

static bool has_access_rules(const struct conf *conf)
{
    const struct conf_authorization *a = &conf->authorization;

    for (size_t i = 0; i < a->sources_count; i++) {
        if (a->sources[i].enable)
            return true;
    }
    return a->roles_count > 0 || has_exhook_server(conf) ||
           (!conf_key_is_set(conf, "authorization.sources") && file_exists(conf, "${EMQX_ETC_DIR}/acl.conf"));
}

static bool serves_other_hosts(const struct conf *conf, const struct conf_listener *l)
{
    bool lacks_certificate = (l->type == CONF_SSL || l->type == CONF_WSS) &&
                             !conf_listener_names_certificate(conf, l) && !file_exists(conf, l->ssl_options.certfile);

    return l->enable && !lacks_certificate && !conf_listener_is_on_loopback(l);
}

static bool admits_somebody(const struct conf *conf, const struct conf_listener *l)
{
    return l->enable_authn == CONF_AUTHN_OFF || has_authenticator(conf, l) ||
           conf_anonymous_access(conf, l) != CONF_ADMITS_NOBODY;
}

/* Returns whether some listener lets clients of other hosts in. */
static bool check_listeners(const struct conf *conf, struct conf_report *report)
{
    bool admits = false;
    char key[400];

    for (size_t i = 0; i < conf->listeners_count; i++) {
        const struct conf_listener *l = &conf->listeners[i];
        bool                        by_certificate = conf_listener_requires_certificate(l);

        if (!serves_other_hosts(conf, l))
            continue;
        if (admits_somebody(conf, l)) {
            admits = true;
            continue;
        }
        conf_listener_key(l, key, sizeof(key));
        conf_report_at(
            report, conf, CONF_WARNING, key,
            "the secure profile refuses every client of this listener, because there is no authenticator; %s",
            by_certificate ? "set enable_authn = false to rely on client certificates"
                           : "admit a client with `mainspring ctl admit NAME` once the broker runs, add one to "
                             "authentication, bind to 127.0.0.1, or set profile = legacy");
    }
    return admits;
}

static void check_dashboard(const struct conf *conf, struct conf_report *report)
{
    const struct conf_dashboard_listeners *d = &conf->dashboard.listeners;

    if (!admin_listener_is_on(d->http.enable, &d->http.bind))
        return;
    if (admin_http_needs_tls(conf))
        conf_report_at(
            report, conf, CONF_WARNING, "dashboard.listeners.http.bind",
            "the secure profile does not serve the dashboard and REST API to other hosts without TLS, so this "
            "listener serves only probes; set dashboard.listeners.https, bind to 127.0.0.1, or set behind_tls = true "
            "behind a proxy that ends TLS");
    else if (!conf_key_is_set(conf, "dashboard.listeners.http.bind") &&
             !admin_listener_is_on(d->https.enable, &d->https.bind))
        conf_report_at(report, conf, CONF_NOTICE, "dashboard.listeners.http.bind",
                       "the secure profile serves the dashboard and REST API only on 127.0.0.1; set "
                       "dashboard.listeners.https for other hosts");
}

bool dry_run_refuses_all_clients(const struct conf *conf)
{
    bool serves = false;

    for (size_t i = 0; i < conf->listeners_count; i++) {
        const struct conf_listener *l = &conf->listeners[i];

        if (l->enable && admits_somebody(conf, l))
            return false;
        serves |= l->enable;
    }
    return serves;
}

bool dry_run_is_local_for_lack_of_file(const struct conf *conf)
{
    const struct conf_value    *bind = conf_value_at(conf->_tree, "listeners.tcp.default.bind");
    const struct conf_listener *l = conf_listener_find(conf, CONF_TCP, "default");

    return bind && !*bind->file && l && l->enable;
}

void dry_run_profile(const struct conf *conf, struct conf_report *report)
{
    if (conf->profile != CONF_PROFILE_SECURE)
        return;
    if (check_listeners(conf, report) && conf->authorization.no_match == CONF_NO_MATCH_DENY && !has_access_rules(conf))
        conf_report_at(
            report, conf, CONF_WARNING, "authorization",
            "the secure profile denies every publish and subscribe, except to superusers and to clients whose "
            "login brings rules, because there are no access rules; add acl.conf or authorization.sources");
    check_dashboard(conf, report);
}
