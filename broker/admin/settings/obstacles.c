/* obstacles.c - see obstacles.h. */
#include "broker/admin/settings/obstacles.h"

#include <errno.h>
#include <stdlib.h>
#include <unistd.h>

#include "auth/dry_run.h"
#include "broker/admin/admin.h"
#include "conf/settings/features/anonymous_access.h"
#include "conf/settings/nanomq/nanomq.h"

const char *obstacle_name(enum obstacle obstacle)
{
    static const char *const names[OBSTACLE_COUNT] = { "anonymous", "certificates", "topics", "api", "unknown-keys" };

    assert(obstacle < OBSTACLE_COUNT);
    return names[obstacle];
}

bool obstacles_are_names(const char *list)
{
    struct view name = { list, strcspn(list, ",") };

    for (enum obstacle o = 0; o < OBSTACLE_COUNT; o++) {
        if (view_eq_str(name, obstacle_name(o)))
            return !list[name.len] || obstacles_are_names(list + name.len + 1);
    }
    return false;
}

bool obstacles_runs_in_image(void)
{
    return getenv("MAINSPRING_IMAGE") != nullptr;
}

void obstacles_note_missing_shell(const char *indent, struct buffer *out)
{
    if (obstacles_runs_in_image() && access("/bin/sh", X_OK) != 0)
        buffer_printf(out,
                      "%sThe image has no shell. Use `mainspring-edge ping` as its health check, or build it with "
                      "--build-arg BASE=busybox.\n",
                      indent);
}

/* ---- logins ---- */

/* It may decide about logins and access. */
static bool has_exhook_server(const struct conf *conf)
{
    for (size_t i = 0; i < conf->exhook.servers_count; i++) {
        if (conf->exhook.servers[i].enable)
            return true;
    }
    return false;
}

bool obstacles_has_login(const struct conf *conf, const struct conf_listener *l)
{
    const struct conf_authenticator *chain = l->authentication_count ? l->authentication : conf->authentication;
    size_t                           count = l->authentication_count ? l->authentication_count : conf->authentication_count;

    for (size_t i = 0; i < count; i++) {
        if (chain[i].enable)
            return true;
    }
    return has_exhook_server(conf);
}

bool obstacles_lacks_certificate(const struct conf *conf, const struct conf_listener *l)
{
    char *certificate = conf_expand_path(conf, l->ssl_options.certfile);
    bool  lacks_certificate = (l->type == CONF_SSL || l->type == CONF_WSS) &&
                              !conf_listener_names_certificate(conf, l) && access(certificate, F_OK) != 0;

    free(certificate);
    return lacks_certificate;
}

static bool serves_other_hosts(const struct conf *conf, const struct conf_listener *l)
{
    return l->enable && !obstacles_lacks_certificate(conf, l) && !conf_listener_is_on_loopback(l);
}

static bool admits_somebody(const struct conf *conf, const struct conf_listener *l)
{
    return l->enable_authn == CONF_AUTHN_OFF || obstacles_has_login(conf, l) ||
           conf_anonymous_access(conf, l) != CONF_ADMITS_NOBODY;
}

bool obstacles_refuses_all(const struct conf *conf, const struct conf_listener *l)
{
    return serves_other_hosts(conf, l) && !admits_somebody(conf, l);
}

static bool has_usable_listener(const struct conf *conf)
{
    for (const struct conf_listener *l = conf->listeners; l < conf->listeners + conf->listeners_count; l++) {
        if (l->enable && (admits_somebody(conf, l) || conf_listener_requires_certificate(l)))
            return true;
    }
    return false;
}

bool obstacles_blocks_listener(const struct conf *conf, const struct conf_listener *l)
{
    char key[400];

    conf_listener_key(l, key, sizeof(key));
    return obstacles_refuses_all(conf, l) && (conf_key_is_set(conf, key) || !has_usable_listener(conf));
}

static bool blocks_a_listener(const struct conf *conf, bool with_certificate)
{
    for (const struct conf_listener *l = conf->listeners; l < conf->listeners + conf->listeners_count; l++) {
        if (conf_listener_requires_certificate(l) == with_certificate && obstacles_blocks_listener(conf, l))
            return true;
    }
    return false;
}

bool obstacles_lacks_logins(const struct conf *conf)
{
    size_t authenticators = conf->authentication_count;

    for (size_t i = 0; i < conf->listeners_count; i++)
        authenticators += conf->listeners[i].authentication_count;
    return authenticators == 0 && !has_usable_listener(conf);
}

bool obstacles_admits_nobody(const struct conf *conf)
{
    bool serves = false;

    for (const struct conf_listener *l = conf->listeners; l < conf->listeners + conf->listeners_count; l++) {
        if (l->enable && admits_somebody(conf, l))
            return false;
        serves |= l->enable;
    }
    return serves;
}

/* ---- access rules ---- */

bool obstacles_lacks_rules(const struct conf *conf)
{
    bool is_written = conf_key_is_set(conf, "authorization.no_match"), needs_rules = false;

    if (conf->authorization.no_match != CONF_NO_MATCH_DENY || obstacles_lacks_logins(conf))
        return false;
    for (const struct conf_listener *l = conf->listeners; l < conf->listeners + conf->listeners_count; l++) {
        bool is_exempt = !is_written && conf_anonymous_access(conf, l) == CONF_ADMITS_ANYBODY;

        needs_rules |= !is_exempt && serves_other_hosts(conf, l) &&
                       (admits_somebody(conf, l) || obstacles_blocks_listener(conf, l));
    }
    return needs_rules && !has_exhook_server(conf) && !auth_dry_may_allow_other_hosts(conf);
}

/* ---- the REST API ---- */

static bool has_only_http_dashboard(const struct conf *conf)
{
    const struct conf_dashboard_listeners *d = &conf->dashboard.listeners;

    return admin_listener_is_on(d->http.enable, &d->http.bind) &&
           !admin_listener_is_on(d->https.enable, &d->https.bind);
}

bool obstacles_has_local_dashboard(const struct conf *conf)
{
    return conf->profile == CONF_PROFILE_SECURE && has_only_http_dashboard(conf) &&
           !conf_key_is_set(conf, "dashboard.listeners.http.bind");
}

bool obstacles_hides_dashboard(const struct conf *conf)
{
    return obstacles_runs_in_image() && obstacles_has_local_dashboard(conf);
}

/* ---- gateways ---- */

bool obstacles_is_local_for_lack_of_file(const struct conf *conf)
{
    const struct conf_value    *bind = conf_value_at(conf->_tree, "listeners.tcp.default.bind");
    const struct conf_listener *l = conf_listener_find(conf, CONF_TCP, "default");

    return bind && !*bind->file && l && l->enable && conf_listener_is_on_loopback(l);
}

static bool needs_written_allow_anonymous(const struct conf *conf)
{
    for (size_t i = 0; i < conf->_invalid_count; i++) {
        if (strcmp(conf->_invalid[i].key, "auth.allow_anonymous") == 0)
            return true;
    }
    return false;
}

/* It may be a misspelt allow_anonymous = false, so no command opens the listeners: the owner has to read the key. */
static bool has_unknown_key_in_auth(const struct conf *conf)
{
    for (size_t i = 0; i < conf->edge.unknown_guards_count; i++) {
        if (view_starts_with(view_of(conf->edge.unknown_guards[i].key), VIEW("auth.")))
            return true;
    }
    return false;
}

static bool is_present_for_nanomq(enum obstacle obstacle, const struct conf *conf, const struct nanomq *nanomq)
{
    if (has_unknown_key_in_auth(conf) && obstacle != OBSTACLE_API)
        return false;
    if (obstacle == OBSTACLE_ANONYMOUS)
        return (obstacles_is_local_for_lack_of_file(conf) && conf->authentication_count == 0) ||
               needs_written_allow_anonymous(conf);
    if (obstacle == OBSTACLE_API)
        return obstacles_runs_in_image() && !nanomq_file(nanomq) && conf->edge.rest.enable &&
               strcmp(conf->edge.rest.bind.host, "127.0.0.1") == 0;
    return obstacle == OBSTACLE_UNKNOWN_KEYS && conf->edge.unknown_guards_count > 0;
}

/* ---- the command ---- */

bool obstacle_is_present(enum obstacle obstacle, const struct conf *conf, const struct conf_source *source)
{
    if (source->nanomq)
        return is_present_for_nanomq(obstacle, conf, source->nanomq);
    if (conf_key_is_set(conf, "profile")) /* EMQX has no such key, so the owner has chosen these defaults */
        return false;
    switch (obstacle) {
    case OBSTACLE_ANONYMOUS:    return blocks_a_listener(conf, false);
    case OBSTACLE_CERTIFICATES: return blocks_a_listener(conf, true);
    case OBSTACLE_TOPICS:       return !conf_key_is_set(conf, "authorization.no_match") && obstacles_lacks_rules(conf);
    case OBSTACLE_API:          return obstacles_hides_dashboard(conf) || (has_only_http_dashboard(conf) && admin_http_needs_tls(conf));
    default:                    return false;
    }
}

static void write_command(const struct conf_source *source, struct buffer *out)
{
    if (source->nanomq)
        buffer_printf(out, "%s migrate --from nanomq", program_invocation_short_name);
    else
        buffer_printf(out, "mainspring migrate --from emqx");
    if (source->nanomq && nanomq_file(source->nanomq))
        buffer_printf(out, " --%s %s", nanomq_is_flat(source->nanomq) ? "old_conf" : "conf",
                      nanomq_file(source->nanomq));
    if (source->file && strcmp(source->file, "/etc/mainspring/mainspring.conf") != 0)
        buffer_printf(out, " -c %s", source->file);
    if (source->data_dir)
        buffer_printf(out, " --data %s", source->data_dir);
}

bool obstacles_offer_command(const struct conf *conf, const struct conf_source *source, const char *separator,
                             struct buffer *out)
{
    bool has_any = false;

    for (enum obstacle o = 0; o < OBSTACLE_COUNT; o++) {
        if (!obstacle_is_present(o, conf, source))
            continue;
        if (!has_any) {
            buffer_printf(out, "To open what %s leaves open with these settings, run:%s",
                          source->nanomq ? "NanoMQ" : "EMQX", separator);
            write_command(source, out);
        }
        buffer_printf(out, "%s%s", has_any ? "," : " --open ", obstacle_name(o));
        has_any = true;
    }
    return has_any;
}
