/* admin.c - sockets of the control surface, and errands to main. */
#include "broker/admin/admin.h"

#include <errno.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <unistd.h>

#include "auth/auth.h"
#include "auth/authn/users.h"
#include "broker/admin/access/audit.h"
#include "broker/admin/api/api.h"
#include "broker/admin/http/http_server.h"
#include "broker/admin/import/import.h"
#include "broker/admin/metrics/completeness_watch.h"
#include "broker/admin/metrics/monitor.h"
#include "broker/admin/metrics/part_history.h"
#include "broker/admin/metrics/push.h"
#include "broker/admin/probes.h"
#include "broker/admin/queries/elsewhere.h"
#include "broker/admin/routing/request_memory.h"
#include "broker/admin/settings/agreement.h"
#include "broker/admin/settings/auth_data.h"
#include "broker/admin/settings/digests.h"
#include "broker/admin/settings/file_faults.h"
#include "broker/admin/settings/invalid_settings.h"
#include "broker/admin/settings/peer_check.h"
#include "broker/admin/settings/shared_settings.h"
#include "broker/admin/settings/start_summary.h"
#include "broker/admin/signon/signon.h"
#include "broker/core/broker.h"
#include "broker/core/node/deletion_guard.h"
#include "broker/core/node/health.h"
#include "broker/core/transport/peer.h"
#include "broker/core/transport/tls_context.h"
#include "broker/core/transport/tls_watch.h"
#include "broker/inspect/inspect.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/store/data_dir.h"
#include "broker/store/node_state.h"
#include "conf/settings/features/bundles.h"

#define HTTPS_ID "https:dashboard"
#define PORTS_FILE "dashboard"

enum {
    LOCAL_CONNECTIONS = 32,
    PROBE_CONNECTIONS = 512,
    LOCAL_BODY_MAX = 64 * 1024 * 1024,
};

struct errand {
    struct errand *next;
    void (*fn)(void *arg);
    void *arg;
    bool  done;
    struct audit_author author;
};

struct admin {
    struct admin_config config;
    struct http_server *server;
    bool                serves_https;
    struct buffer       listening;   /* PORTS_FILE: a line for each open listener, such as "http 127.0.0.1:18083" */
    bool                listens;     /* main's, as the next two */
    bool                has_ports_file;
    bool                started;
    pthread_mutex_t     lock;
    pthread_cond_t      done;
    /* under lock */
    struct errand      *errands;     /* newest first; they lie on the stacks of who waits */
    bool                stopping;
};

struct broker *admin_broker(struct admin *a)
{
    return a->config.broker;
}

struct admin_node admin_node(struct admin *a)
{
    const struct broker *b = a->config.broker;

    return (struct admin_node){ b->node_name, b->data_dir, b->started_ms };
}

size_t admin_list_rows_max(struct admin *a)
{
    return (size_t)INSPECT_ROWS_MAX * a->config.broker->worker_count * inspect_sharing_nodes(a->config.broker);
}

void admin_command(struct admin *a, const json_t *words, struct http_response *r)
{
    struct ctl_reply reply = { 0 };
    struct buffer    request = { 0 };
    char             code[12];

    for (size_t i = 0; i < json_array_size(words); i++) {
        const char *word = json_string_value(json_array_get(words, i));

        if (word)
            buffer_append(&request, word, strlen(word) + 1);
    }
    a->config.command(a, buffer_view(&request), &reply);
    r->content_type = "text/plain";
    buffer_append_view(&r->body, buffer_view(&reply.text));
    (void)snprintf(code, sizeof(code), "%d", reply.exit_code);
    http_response_header(r, "X-Exit-Code", code);
    for (struct view rest = buffer_view(&reply.consequences); rest.len > 0;) {
        size_t len = view_find(rest, '\n');

        buffer_printf(&r->headers, "X-Consequence: %.*s\r\n", (int)len, rest.p);
        rest = view_skip(rest, len + 1);
    }
    buffer_fini(&reply.text);
    buffer_fini(&reply.consequences);
    buffer_fini(&request);
}

enum status admin_reload(struct admin *a)
{
    return a->config.reload(a->config.broker, false);
}

enum status admin_reload_checked(struct admin *a)
{
    return a->config.reload(a->config.broker, true);
}

/* ---- errands ---- */

bool admin_on_main(struct admin *a, void (*fn)(void *arg), void *arg)
{
    struct errand e = { .fn = fn, .arg = arg, .author = audit_author() };

    (void)pthread_mutex_lock(&a->lock);
    if (!a->stopping) {
        e.next = a->errands;
        a->errands = &e;
        (void)kill(getpid(), SIGUSR1);
    }
    while (!e.done && !a->stopping)
        (void)pthread_cond_wait(&a->done, &a->lock);
    (void)pthread_mutex_unlock(&a->lock);
    return e.done;
}

/* With the lock held: who waits cannot give up in the middle. */
void admin_on_signal(struct admin *a)
{
    if (!a)
        return;
    (void)pthread_mutex_lock(&a->lock);
    while (a->errands && !a->stopping) {
        struct errand **last = &a->errands;
        struct errand  *e;
        struct audit_author outer;

        while ((*last)->next)
            last = &(*last)->next;
        e = *last;
        *last = NULL;
        outer = audit_set_author(e->author);
        e->fn(e->arg);
        (void)audit_set_author(outer);
        e->done = true;
    }
    (void)pthread_cond_broadcast(&a->done);
    (void)pthread_mutex_unlock(&a->lock);
    shared_settings_follow();
    peer_check_serve(a->config.broker);
}

/* ---- sockets ---- */

/* Listening, or -1 with errno. */
static int open_socket(const struct conf_addr *bind_to, uint32_t backlog, struct sockaddr_storage *address)
{
    struct view host = *bind_to->host ? view_of(bind_to->host) : VIEW("::");
    int         on = 1;
    int         off = 0;
    socklen_t   len = sizeof(*address);
    int         error;
    int         fd;

    errno = EADDRNOTAVAIL;
    if (!peer_parse_host(host, bind_to->port, address))
        return -1;
    fd = socket(address->ss_family, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    if (fd < 0)
        return -1;
    (void)setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &on, sizeof(on));
    if (address->ss_family == AF_INET6)
        (void)setsockopt(fd, IPPROTO_IPV6, IPV6_V6ONLY, *bind_to->host ? &on : &off, sizeof(on));
    if (bind(fd, (struct sockaddr *)address, peer_length(address)) == 0 &&
        listen(fd, (int)min_u32(backlog, 65535)) == 0 && getsockname(fd, (struct sockaddr *)address, &len) == 0)
        return fd;
    error = errno;
    (void)close(fd);
    errno = error;
    return -1;
}

/* With all of `l` but its socket. */
static void listen_on(struct admin *a, const struct conf_addr *bind_to, uint32_t backlog, struct http_listen l,
                      struct buffer *ports)
{
    struct sockaddr_storage address;
    char                    text[PEER_TEXT_MAX];

    l.fd = open_socket(bind_to, backlog, &address);
    if (l.fd < 0 || !http_server_listen(a->server, &l)) {
        log_error(NULL, "dashboard_listener_failed name=%s bind=%s:%u reason=\"%s\"", l.name, bind_to->host,
                  bind_to->port, strerror(errno));
        return;
    }
    peer_to_text(&address, text, sizeof(text));
    buffer_printf(ports, "%s %s\n", l.name, text);
    log_info(NULL, "dashboard_listener_started name=%s bind=%s", l.name, text);
}

bool admin_listener_is_on(bool enable, const struct conf_addr *bind_to)
{
    return enable && (bind_to->port != 0 || *bind_to->host);    /* 0 alone is off, HOST:0 any port */
}

static bool is_local_only(const struct conf_addr *bind_to)
{
    struct sockaddr_storage address;

    return peer_parse_host(view_of(bind_to->host), bind_to->port, &address) && peer_is_loopback(&address);
}

/* Passwords and tokens pass here: in the secure profile not over a wire that others can read. */
bool admin_http_needs_tls(const struct conf *conf)
{
    const struct conf_dashboard_http *http = &conf->dashboard.listeners.http;

    return conf->profile == CONF_PROFILE_SECURE && !http->behind_tls && !is_local_only(&http->bind);
}

static bool may_do_without_tls(const struct conf *conf)
{
    const struct conf_dashboard_http *http = &conf->dashboard.listeners.http;

    if (!admin_http_needs_tls(conf))
        return true;
    log_warn(NULL,
             "dashboard_needs_tls name=http bind=%s:%u consequence=\"only /livez, /readyz and /status are served\" "
             "hint=\"set dashboard.listeners.https.bind, or bind http to 127.0.0.1; behind a proxy that ends TLS: "
             "dashboard.listeners.http.behind_tls = true\"",
             http->bind.host, http->bind.port);
    return false;
}

static void listen_for_probes(struct admin *a, const struct conf_addr *bind_to, struct buffer *ports)
{
    listen_on(a, bind_to, PROBE_CONNECTIONS,
              (struct http_listen){ .name = "probes", .probes_only = true, .max_connections = PROBE_CONNECTIONS }, ports);
}

static void warn_if_kubelet_cannot_probe(const struct conf_dashboard_listeners *l)
{
    if (!getenv("KUBERNETES_SERVICE_HOST") || admin_listener_is_on(true, &l->probes.bind) ||
        admin_listener_is_on(l->https.enable, &l->https.bind) ||
        (admin_listener_is_on(l->http.enable, &l->http.bind) && !is_local_only(&l->http.bind)))
        return;
    log_warn(NULL, "probes_not_reachable hint=\"the kubelet cannot reach a loopback address: set "
                   "dashboard.listeners.probes.bind, or dashboard.listeners.http.bind = 0.0.0.0:18083\"");
}

static void listen_as_configured(struct admin *a, const struct conf *conf, struct buffer *ports)
{
    const struct conf_dashboard_http  *http = &conf->dashboard.listeners.http;
    const struct conf_dashboard_https *https = &conf->dashboard.listeners.https;
    struct tls_context                *tls;

    if (admin_listener_is_on(http->enable, &http->bind) && may_do_without_tls(conf))
        listen_on(a, &http->bind, http->backlog,
                  (struct http_listen){ .name = "http",
                                        .max_connections = http->max_connections,
                                        .max_body_of = route_max_body,
                                        .max_bodies = request_memory_for_bodies,
                                        .behind_proxy = http->behind_tls },
                  ports);
    else if (admin_listener_is_on(http->enable, &http->bind))
        listen_for_probes(a, &http->bind, ports);
    if (admin_listener_is_on(true, &conf->dashboard.listeners.probes.bind))
        listen_for_probes(a, &conf->dashboard.listeners.probes.bind, ports);
    warn_if_kubelet_cannot_probe(&conf->dashboard.listeners);
    if (!admin_listener_is_on(https->enable, &https->bind))
        return;
    if (conf_missing_guard_find(conf, CONF_GUARD_TLS, &https->ssl_options))    /* it has its alarm */
        return;
    tls_watch_record(HTTPS_ID, conf, &https->ssl_options);
    if (tls_context_new(conf, &https->ssl_options, HTTPS_ID, &tls) != ST_OK) {
        tls_watch_set_alarm(HTTPS_ID, TLS_WATCH_CLOSED);
        if (conf_bundle_count(https->ssl_options.managed_certs) == 0)
            return;
        tls = tls_context_without_certificate(); /* until the tables are there */
    } else {
        tls_watch_report_load(HTTPS_ID, NULL);
    }
    a->serves_https = true;
    listen_on(a, &https->bind, https->backlog,
              (struct http_listen){ .name = "https",
                                    .max_connections = https->max_connections,
                                    .max_body_of = route_max_body,
                                    .max_bodies = request_memory_for_bodies,
                                    .tls = tls },
              ports);
    tls_context_unref(tls);
}

static void poll_certificate(struct admin *a)
{
    const struct conf             *conf = a->config.broker->conf;
    const struct conf_ssl_options *o = &conf->dashboard.listeners.https.ssl_options;
    struct tls_context            *tls = NULL;

    if (!a->serves_https || !tls_watch_poll(HTTPS_ID, conf, o))
        return;
    if (tls_context_new(conf, o, HTTPS_ID, &tls) == ST_OK) {
        http_server_replace_tls(a->server, tls);
        log_info(NULL, "listener_certificates_reloaded name=" HTTPS_ID);
    }
    tls_watch_report_load(HTTPS_ID, tls ? NULL : TLS_WATCH_STALE);
}

void admin_poll(struct admin *a)
{
    poll_certificate(a);
    identity_poll(a->config.broker->conf);
    shared_settings_poll();
    digests_poll(a->config.broker);
}

/* ---- life ---- */

enum { PERIODIC_JOBS = 6 };

static struct job *periodic_job_due(struct admin *a, unsigned index)
{
    switch (index) {
    case 0: return import_resumption_due(a);
    case 1: return part_history_due(a);
    case 2: return auth_data_due(admin_broker(a));
    case 3: return signon_due();
    case 4: return completeness_watch_due(a);
    default: return push_due(a);
    }
}

/* Each second. */
static struct job *what_is_due(void *arg)
{
    static unsigned ticks, turn;
    struct job     *job;

    if (health_is_starting(NULL))
        return NULL;
    auth_counts_sample();
    authorization_counts_sample();
    job = ticks++ % 2 == 0 ? agreement_due(admin_broker(arg)) : NULL; /* it may be due each second, as may others */
    for (unsigned i = 0; !job && i < PERIODIC_JOBS; i++) /* in turn, so that none starves */
        job = periodic_job_due(arg, turn++ % PERIODIC_JOBS);
    return job ? job : agreement_due(admin_broker(arg));
}

struct admin *admin_new(const struct admin_config *config)
{
    struct admin *a = mem_zalloc(sizeof(*a));

    a->config = *config;
    (void)pthread_mutex_init(&a->lock, NULL);
    (void)pthread_cond_init(&a->done, NULL);
    buffer_init(&a->listening);
    return a;
}

void admin_listen(struct admin *a)
{
    struct conf *conf;
    int          local_fd;

    a->server = http_server_new(probes_answer, a);
    if (!a->server)
        return;
    http_server_lanes(a->server, probes_lane);
    http_server_every_second(a->server, what_is_due);
    local_fd = a->config.open_local_socket(a->config.broker->data_dir);
    if (local_fd >= 0 && !http_server_listen(a->server, &(struct http_listen){ .name = "ctl.sock",
                                                                               .fd = local_fd,
                                                                               .local = true,
                                                                               .max_connections = LOCAL_CONNECTIONS,
                                                                               .max_body = LOCAL_BODY_MAX }))
        log_error(NULL, "ctl_socket_failed reason=\"%s\"", strerror(errno));
    conf = broker_conf(a->config.broker);
    listen_as_configured(a, conf, &a->listening);
    conf_unref(conf);
    a->listens = http_server_start(a->server);
    if (!a->listens)
        log_error(NULL, "admin_thread_failed");
}

void admin_start(struct admin *a)
{
    struct broker *b = a->config.broker;
    struct conf   *conf = broker_conf(b);

    identity_start(b->state, conf, b->data_dir);
    monitor_start(conf->durable.small_footprint ? NULL : b->data_dir,
                  (unsigned)(conf->dashboard.sample_interval / 1000));
    conf_unref(conf);
    digests_start(b); /* first, so that the audit record of a change has its files */
    audit_start();
    invalid_settings_start(b);
    file_faults_start(b);
    signon_start(b);
    elsewhere_start(a);
    a->started = true;
    health_set_started();    /* requests are served from here on, so every service must be running */
    if (!a->server)
        admin_listen(a);
    a->has_ports_file = a->listens && data_dir_write(b->data_dir, PORTS_FILE, &a->listening);
    start_summary_print(b, buffer_view(&a->listening));
}

static void stop_services(struct admin *a)
{
    push_stop();
    elsewhere_stop();
    digests_stop();
    deletion_guard_stop();
    monitor_stop();
    part_history_stop();
    if (a->has_ports_file)
        data_dir_remove(a->config.broker->data_dir, PORTS_FILE);
    shared_settings_stop();
    signon_stop();
    identity_stop();
    audit_stop();
}

void admin_stop(struct admin *a)
{
    if (!a)
        return;
    (void)pthread_mutex_lock(&a->lock);
    a->stopping = true;
    (void)pthread_cond_broadcast(&a->done);
    (void)pthread_mutex_unlock(&a->lock);
    peer_check_stop();
    http_server_stop(a->server);
    if (a->started)
        stop_services(a);
    buffer_fini(&a->listening);
    (void)pthread_cond_destroy(&a->done);
    (void)pthread_mutex_destroy(&a->lock);
    free(a);
}
