/* dry_run_profile.c - what the secure profile will refuse in a configuration that is otherwise valid. */
#include "broker/admin/admin.h"
#include "broker/admin/settings/dry_run.h"
#include "broker/admin/settings/obstacles.h"
#include "conf/settings/features/anonymous_access.h"

static void check_listeners(const struct conf *conf, struct conf_report *report)
{
    char key[400];

    for (size_t i = 0; i < conf->listeners_count; i++) {
        const struct conf_listener *l = &conf->listeners[i];
        bool                        by_certificate = conf_listener_requires_certificate(l);

        if (!obstacles_refuses_all(conf, l))
            continue;
        conf_listener_key(l, key, sizeof(key));
        conf_report_at(
            report, conf, CONF_WARNING, key,
            "the secure profile refuses every client of this listener, because there is no authenticator; %s",
            by_certificate ? "set enable_authn = false to rely on client certificates"
                           : "admit a client with `mainspring ctl admit NAME` once the broker runs, add one to "
                             "authentication, or bind to 127.0.0.1");
    }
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
    else if (obstacles_hides_dashboard(conf))
        conf_report_at(report, conf, CONF_NOTICE, "dashboard.listeners.http.bind",
                       "the dashboard and REST API cannot be reached from outside this container; set "
                       "dashboard.listeners.https, or bind = \"0.0.0.0:18083\" and behind_tls = true");
    else if (!conf_key_is_set(conf, "dashboard.listeners.http.bind") &&
             !admin_listener_is_on(d->https.enable, &d->https.bind))
        conf_report_at(report, conf, CONF_NOTICE, "dashboard.listeners.http.bind",
                       "the secure profile serves the dashboard and REST API only on 127.0.0.1; set "
                       "dashboard.listeners.https for other hosts");
}

void dry_run_profile(const struct conf *conf, struct conf_report *report)
{
    if (conf->profile != CONF_PROFILE_SECURE)
        return;
    check_listeners(conf, report);
    if (obstacles_lacks_rules(conf))
        conf_report_at(
            report, conf, CONF_WARNING, "authorization",
            "the secure profile denies every publish and subscribe, except to superusers and to clients whose "
            "login brings rules, because no rule allows anything; add rules to acl.conf, or authorization.sources");
    check_dashboard(conf, report);
}
