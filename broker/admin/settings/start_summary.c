/* start_summary.c - see start_summary.h. */
#include "broker/admin/settings/start_summary.h"

#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "broker/admin/admin.h"
#include "broker/admin/settings/obstacles.h"
#include "broker/core/broker.h"
#include "broker/core/transport/listener.h"
#include "broker/lib/base/buffer.h"
#include "broker/lib/base/text/log_recall.h"

/* Each of `lines` is "NAME ADDRESS", where NAME is http, https or probes. Returns whether one serves the dashboard. */
static bool add_http_listeners(struct buffer *out, struct view lines)
{
    bool has_dashboard = false;

    while (lines.len > 0) {
        struct view line = { lines.p, view_find(lines, '\n') };
        struct view name = { line.p, view_find(line, ' ') };
        struct view address = view_skip(line, min_size(name.len + 1, line.len));

        if (view_eq_str(name, "probes")) {
            buffer_printf(out, "Probes: http://%.*s serves only /livez, /readyz and /status.\n", VIEW_ARG(address));
        } else {
            buffer_printf(out, "Dashboard: %.*s://%.*s\n", VIEW_ARG(name), VIEW_ARG(address));
            has_dashboard = true;
        }
        lines = view_skip(lines, min_size(line.len + 1, lines.len));
    }
    return has_dashboard;
}

static void add_initial_password(struct buffer *out, const struct broker *b)
{
    struct buffer path = { 0 };

    buffer_printf(&path, "%s/initial_admin_password%c", b->data_dir, 0);
    if (access(buffer_view(&path).p, F_OK) == 0)
        buffer_printf(out, "  Log in as admin. The password is in %s\n", buffer_view(&path).p);
    buffer_fini(&path);
}

static bool dashboard_lacks_tls(const struct conf *conf)
{
    const struct conf_dashboard_http *http = &conf->dashboard.listeners.http;

    return admin_listener_is_on(http->enable, &http->bind) && admin_http_needs_tls(conf);
}

static void add_closed_listeners(struct buffer *out, const struct conf *conf)
{
    for (const struct conf_listener *l = conf->listeners; l < conf->listeners + conf->listeners_count; l++) {
        if (obstacles_blocks_listener(conf, l))
            buffer_printf(out, "Listener %s:%s refuses every client, because it has no authenticator.\n",
                          conf_listener_type_name(l->type), l->name);
    }
}

static void add_obstacles(struct buffer *out, const struct broker *b, const struct conf *conf)
{
    if (obstacles_hides_dashboard(conf))
        buffer_printf(out, "The dashboard and the REST API cannot be reached from outside this container.\n"
                           "  Set dashboard.listeners.https, or see docs/start/docker.md.\n");
    if (obstacles_admits_nobody(conf))
        buffer_printf(out,
                      "No client can log in yet. Admit the first one with:\n  mainspring ctl --data %s admit NAME\n",
                      b->data_dir);
    else
        add_closed_listeners(out, conf);
    if (obstacles_lacks_rules(conf))
        buffer_printf(out,
                      "No rule allows anything. Only superusers, and clients whose login brings rules, can publish "
                      "and subscribe.\n  Add rules to acl.conf, or admit clients with `mainspring ctl admit`.\n");
    if (obstacles_is_local_for_lack_of_file(conf))
        buffer_printf(out, "Only this machine can connect. To admit other hosts, write this /etc/nanomq.conf:\n"
                           "  auth { allow_anonymous = false, password { USER = \"PASSWORD\" } }\n"
                           "  To admit anybody, start with --url nmq-tcp://0.0.0.0:1883.\n");
    if (conf->edge.unknown_guards_count > 0)
        buffer_printf(out,
                      "Listeners refuse every client, because of unknown keys or wrong values such as %s.\n"
                      "  Correct or remove those that the warnings name.\n",
                      conf->edge.unknown_guards[0].key);
    obstacles_note_missing_shell("", out);
    if (obstacles_offer_command(conf, &b->source, "\n  ", out))
        buffer_printf(out, "\n");
}

void start_summary_print(struct broker *b, struct view dashboards)
{
    struct conf  *conf = broker_conf(b);
    struct buffer out = { 0 };

    for (size_t i = 0; i < b->listener_count; i++) {
        char address[128];

        listener_address(b->listeners[i], address, sizeof(address));
        buffer_printf(&out, "Listener %s on %s started.\n", listener_id(b->listeners[i]), address);
    }
    if (add_http_listeners(&out, dashboards))
        add_initial_password(&out, b);
    else if (dashboard_lacks_tls(conf))
        buffer_printf(&out, "The dashboard is off, because other machines could reach it without TLS.\n"
                            "  Set dashboard.listeners.https, or bind dashboard.listeners.http to 127.0.0.1.\n"
                            "  Behind a proxy that terminates TLS, set dashboard.listeners.http.behind_tls = true.\n");
    add_obstacles(&out, b, conf);
    (void)fprintf(stderr, "%.*s", VIEW_ARG(buffer_view(&out)));
    buffer_fini(&out);
    conf_unref(conf);
}

void start_summary_print_failure(enum status st)
{
    char cause[LOG_RECALL_BYTES];

    (void)fprintf(stderr, "mainspring: cannot start: %s\n", log_recall_last_error(cause) ? cause : status_text(st));
}
