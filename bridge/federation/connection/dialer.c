/* dialer.c - the thread of a link: back-off, certificate rotation, and the exchange with the worker. */
#include "bridge/federation/connection/dialer.h"

#include <openssl/pem.h>
#include <poll.h>
#include <stdlib.h>
#include <sys/eventfd.h>
#include <sys/stat.h>
#include <unistd.h>

#include "bridge/federation/connection/heartbeat.h"
#include "bridge/federation/connection/uplink.h"
#include "bridge/fleet/gateway/identity.h"
#include "broker/core/broker.h"
#include "broker/core/transport/tls_cert.h"
#include "broker/core/worker.h"
#include "broker/lib/base/asn1_time.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/base/key_ring.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/os/disk_failure.h"
#include "broker/lib/base/os/thread.h"
#include "broker/lib/base/pem.h"
#include "broker/lib/base/random.h"
#include "broker/lib/client/server.h"
#include "broker/lib/client/tls_as_pem.h"
#include "broker/lib/client/tls_files.h"
#include "broker/store/node_state.h"
#include "cluster/tables/tables.h"

enum { LOOK_MS = 200, CERTIFICATE_LOOK_MS = 1000 };

/* The settings of a link, with a reference to their snapshot. */
struct link_settings {
    struct conf                       *snapshot;
    const struct conf_federation_link *link; /* NULL: the snapshot does not have it */
};

struct dialer {
    struct dialer   *next;
    struct fed_peer *peer;
    struct worker   *worker;
    pthread_t        thread;
    bool             has_thread;
    int              wake_fd;
    uint64_t         created_ms;
    atomic_ullong    wanted_dial;      /* a connection of an earlier dial ends */

    /* under `lock`, from the worker and main to the thread */
    pthread_mutex_t      lock;
    struct link_settings newest;
    char                 client_id[40];    /* new in each process, so that a copy of the disk is another client */
    uint64_t             connection;   /* counts them; the rest is about the latest */
    struct buffer        output;
    bool                 is_closed;

    /* the worker's */
    struct fed_session *session;
    uint64_t            session_connection;

    /* the thread's */
    struct link_settings settings;
    struct tls_files     files;
    uint64_t             dial;
    uint64_t             files_stamp, files_due_ms, cert_expires_ms;
};

static _Atomic(struct dialer *) dialers;
static atomic_bool    is_stopping;

/* ---- on the worker ---- */

enum news_kind { NEWS_CONNECTED, NEWS_BYTES, NEWS_LOST };

struct news {
    struct letter  letter;
    struct dialer *dialer;
    enum news_kind kind;
    uint64_t       connection, dial, cert_expires_ms;
    struct buffer  bytes;    /* NEWS_CONNECTED: the server; NEWS_LOST: the reason, with its NUL */
};

static void wake_thread(const struct dialer *d)
{
    (void)eventfd_write(d->wake_fd, 1);
}

static void send_bytes(void *context, struct view bytes)
{
    struct dialer *d = context;

    (void)pthread_mutex_lock(&d->lock);
    if (d->connection == d->session_connection)
        buffer_append_view(&d->output, bytes);
    (void)pthread_mutex_unlock(&d->lock);
    wake_thread(d);
}

static void close_connection(void *context)
{
    struct dialer *d = context;

    d->session = NULL;
    (void)pthread_mutex_lock(&d->lock);
    d->is_closed |= d->connection == d->session_connection;
    (void)pthread_mutex_unlock(&d->lock);
    wake_thread(d);
}

static void open_news(struct letter *l, void *owner)
{
    struct news   *n = CONTAINER_OF(l, struct news, letter);
    struct dialer *d = n->dialer;

    if (n->kind == NEWS_CONNECTED) {
        char client_id[sizeof(d->client_id)];

        (void)pthread_mutex_lock(&d->lock);
        memcpy(client_id, d->client_id, sizeof(client_id));
        (void)pthread_mutex_unlock(&d->lock);
        d->session_connection = n->connection;
        d->session = fed_session_new(owner, d->peer, (struct fed_transport){ send_bytes, close_connection, d },
                                     &(struct fed_endpoint){ .process = view_of(client_id),
                                                             .address = buffer_view(&n->bytes),
                                                             .cert_expires_ms = n->cert_expires_ms,
                                                             .policy = fed_policy(d->peer),
                                                             .login.dial = n->dial });
    } else if (d->session && n->kind == NEWS_BYTES) {
        fed_session_input(d->session, buffer_view(&n->bytes));
    } else if (d->session) {
        fed_session_lost(d->session, buffer_view(&n->bytes).p);
        d->session = NULL;
    }
    buffer_fini(&n->bytes);
    free(n);
}

/* ---- on the thread ---- */

/* Takes over the bytes. */
static void post_news(struct dialer *d, enum news_kind kind, struct buffer bytes)
{
    struct news *n = mem_alloc(sizeof(*n));

    *n = (struct news){ .letter.open = open_news,
                        .dialer = d,
                        .kind = kind,
                        .connection = d->connection,
                        .dial = d->dial,
                        .cert_expires_ms = d->cert_expires_ms,
                        .bytes = bytes };
    mailbox_post(&d->worker->mailbox, &n->letter);
}

static bool may_connect(const struct dialer *d)
{
    return d->settings.link && !atomic_load(&is_stopping) && !disk_has_failed() && fed_is_ready() &&
           tables_are_led_here(fed.broker->state->tables);
}

/* `fd` -1: only for the worker or the time. */
static void wait_for_work(const struct dialer *d, int fd, uint64_t ms)
{
    struct pollfd fds[] = { { .fd = d->wake_fd, .events = POLLIN }, { .fd = fd, .events = POLLIN } };
    eventfd_t     count;

    if (poll(fds, ARRAY_LEN(fds), (int)min_u64(ms, LOOK_MS)) > 0 && fds[0].revents)
        (void)eventfd_read(d->wake_fd, &count);
}

static uint64_t stamp_files(const struct dialer *d)
{
    const char *paths[] = { d->files.tls.ca_file, d->files.tls.cert_file, d->files.tls.key_file };
    uint64_t    stamp = key_ring_late_renewals();

    if (d->settings.link->enrolled)
        return fleet_identity_stamp();
    for (size_t i = 0; i < ARRAY_LEN(paths); i++) {
        struct stat st;

        if (stat(paths[i], &st) == 0)
            stamp = hash_mix(stamp ^ (uint64_t)st.st_ino ^ ((uint64_t)st.st_size << 32),
                             (uint64_t)st.st_ctim.tv_sec * 1000000000u + (uint64_t)st.st_ctim.tv_nsec);
    }
    return stamp;
}

/* The common name, or else the first alternative DNS name. */
static void read_site_name(const X509 *cert, char name[static FED_NAME_MAX + 1])
{
    struct client_san san;
    char              names[1024];

    if (X509_NAME_get_text_by_NID(X509_get_subject_name(cert), NID_commonName, name, FED_NAME_MAX + 1) > 0)
        return;
    tls_cert_alternative_names(cert, names, sizeof(names), &san);
    (void)snprintf(name, FED_NAME_MAX + 1, "%.*s", FED_NAME_MAX, san.dns.len > 0 ? san.dns.p : "");
}

static void read_name_and_expiry(struct dialer *d)
{
    struct fleet_path enrolled = fleet_path_of(fed.broker->data_dir, FLEET_IDENTITY_FILE);
    X509             *cert = pem_take_first(
                    pem_load_certificates(d->settings.link->enrolled ? enrolled.text : tls_as_pem(&d->files.tls).cert_file));
    char              name[FED_NAME_MAX + 1] = "";

    d->cert_expires_ms = cert ? asn1_time_unix_ms(X509_get0_notAfter(cert)) : 0;
    if (cert)
        read_site_name(cert, name);
    X509_free(cert);
    fed_link_set_site_name(d->peer, name);
    fed_lock();
    if (!d->peer->report.is_connected)
        d->peer->report.cert_expires_ms = d->cert_expires_ms;
    fed_unlock();
}

/* A relative path that the working directory does not have is looked for beside the configuration file. */
static char *locate_file(const char *setting)
{
    struct buffer path = { 0 };
    bool          is_relative = setting[0] && !strchr("/$-", setting[0]) && !strchr(setting, '\n');
    char         *text;

    buffer_printf(&path, "%s%s", is_relative && access(setting, F_OK) != 0 ? "${EMQX_ETC_DIR}/" : "", setting);
    text = mem_strndup(buffer_view(&path));
    buffer_fini(&path);
    return text;
}

static void init_files(struct dialer *d)
{
    struct conf_tls_client ssl = d->settings.link->ssl;

    ssl.cacertfile = locate_file(ssl.cacertfile);
    ssl.certfile = locate_file(ssl.certfile);
    ssl.keyfile = locate_file(ssl.keyfile);
    tls_files_init(&d->files, &ssl, d->settings.snapshot);
    free(ssl.cacertfile);
    free(ssl.certfile);
    free(ssl.keyfile);
}

static void drop_settings(struct dialer *d)
{
    if (d->settings.link)
        tls_files_fini(&d->files);
    conf_unref(d->settings.snapshot);
}

/* Between two connections. True: the next one is asked for, and need not wait. */
static bool take_settings(struct dialer *d)
{
    uint64_t             dial = atomic_load(&d->wanted_dial);
    bool                 is_asked = dial != d->dial;
    struct link_settings newest;

    (void)pthread_mutex_lock(&d->lock);
    newest = (struct link_settings){ conf_ref(d->newest.snapshot), d->newest.link };
    (void)pthread_mutex_unlock(&d->lock);
    d->dial = dial;
    if (newest.snapshot == d->settings.snapshot) {
        conf_unref(newest.snapshot);
        return is_asked;
    }
    drop_settings(d);
    d->settings = newest;
    if (d->settings.link) {
        init_files(d);
        read_name_and_expiry(d);
    }
    return is_asked;
}

static bool open_uplink(struct dialer *d, struct fed_uplink *u)
{
    const struct conf_federation_link *link = d->settings.link;
    struct fed_dial dial = { .server = link->server, .proxy = link->proxy, .client_id = d->client_id, .timeout_ms = 3 * link->heartbeat };

    if (link->enrolled)
        return fleet_identity_connect(u, dial, &d->files_stamp);
    dial.tls = &d->files.tls;
    d->files_stamp = stamp_files(d);
    return fed_uplink_open(u, &dial);
}

static bool connect_uplink(struct dialer *d, struct fed_uplink *u)
{
    char error[sizeof(u->error)], expiry[100] = "", reason[sizeof(error) + sizeof(expiry) + 4];
    bool is_open = open_uplink(d, u);

    read_name_and_expiry(d);
    if (is_open)
        return true;
    if (!d->settings.link->enrolled && d->cert_expires_ms && d->cert_expires_ms < clock_unix_ms())
        fed_describe_expiry(expiry, sizeof(expiry), d->cert_expires_ms);
    fed_copy_text(error, sizeof(error), view_of(u->error));
    (void)snprintf(reason, sizeof(reason), *expiry ? "%s (%s)" : "%s%s", expiry, error);
    if (!atomic_load(&is_stopping))
        log_limited(LOG_WARN, NULL, "federation_connect_failed link=%s server=%s reason=\"%s\"", d->peer->name,
                    d->settings.link->server, reason);
    fed_report_failure(d->peer, reason);
    fed_uplink_close(u);
    return false;
}

/* With new certificate files the old connection stays until the server has accepted a new one. */
static bool rotate_certificates(struct dialer *d, struct fed_uplink *next)
{
    if (clock_monotonic_ms() < d->files_due_ms)
        return false;
    d->files_due_ms = clock_monotonic_ms() + CERTIFICATE_LOOK_MS;
    return stamp_files(d) != d->files_stamp && connect_uplink(d, next);
}

/* Moves bytes until the connection ends, and returns why. `next` is connected if the certificates have changed. */
static const char *exchange(struct dialer *d, struct fed_uplink *u, struct fed_uplink *next, struct buffer *output)
{
    for (;;) {
        struct buffer input = { 0 };
        bool          is_alive = fed_uplink_read(u, &input), has_input = buffer_len(&input) > 0, is_closed;

        if (has_input)
            post_news(d, NEWS_BYTES, input);
        else
            buffer_fini(&input);
        (void)pthread_mutex_lock(&d->lock);
        buffer_append_view(output, buffer_view(&d->output));
        buffer_clear(&d->output);
        is_closed = d->is_closed;
        (void)pthread_mutex_unlock(&d->lock);
        if (!is_alive || is_closed || !fed_uplink_write(u, output))
            return u->error;
        if (buffer_len(output) > FED_UNSENT_MAX)
            return FED_UNSENT_REASON;
        if (d->dial != atomic_load(&d->wanted_dial))
            return "reconnecting with new settings";
        if (atomic_load(&is_stopping))
            return "the node stops";
        if (!may_connect(d))
            return disk_has_failed() ? "the disk has failed" : "this node no longer leads a majority of its cluster";
        if (rotate_certificates(d, next))
            return "reconnecting with new certificate files";
        if (!has_input && buffer_len(output) == 0)
            wait_for_work(d, stream_fd(u->stream), LOOK_MS);
    }
}

/* Leaves `u` closed, or replaced by the connection that has the new certificates. */
static void run_connection(struct dialer *d, struct fed_uplink *u)
{
    struct fed_uplink next = { .stream = NULL };
    struct buffer     output = { 0 }, server = { 0 }, reason = { 0 };

    (void)pthread_mutex_lock(&d->lock);
    d->connection++;
    d->is_closed = false;
    buffer_clear(&d->output);
    (void)pthread_mutex_unlock(&d->lock);
    buffer_append_view(&server, view_of(d->settings.link->server));
    post_news(d, NEWS_CONNECTED, server);
    buffer_printf(&reason, "%s%c", exchange(d, u, &next, &output), '\0');
    post_news(d, NEWS_LOST, reason);
    buffer_fini(&output);
    fed_uplink_close(u);
    *u = next;
}

static uint64_t random_between(uint64_t low, uint64_t high)
{
    return low + random_u64() % (high - low + 1);
}

/* After a `join` or a renewal, the link need not wait out the pause that its old key has earned. */
static bool has_new_identity(const struct dialer *d)
{
    return d->settings.link && d->settings.link->enrolled && stamp_files(d) != d->files_stamp;
}

/* With the client ID of the node that had the link, this one takes its connection over, and need not wait until that has timed out. A
 * copy of the cluster's disks has only reports from before its start. */
static void inherit_client_id(struct dialer *d)
{
    struct fed_report report = fed_peer_report(d->peer);

    if (!fed.broker->state->membership || report.last_seen_ms <= d->created_ms)
        return;
    (void)pthread_mutex_lock(&d->lock);
    fed_copy_text(d->client_id, sizeof(d->client_id), view_of(report.process));
    (void)pthread_mutex_unlock(&d->lock);
}

/* Decorrelated jitter, so that sites do not return all at once. A link that has worked for a while returns at once. */
static void *run_dialer(void *arg)
{
    struct dialer *d = arg;
    uint64_t       pause_ms = 0, due_ms = 0;

    server_wait_unless(&is_stopping);
    while (!atomic_load(&is_stopping)) {
        uint64_t                           now_ms = clock_monotonic_ms(), connects = fed_peer_report(d->peer).connects;
        const struct conf_federation_link *conf;
        struct fed_uplink                  u;

        if (take_settings(d) || has_new_identity(d))
            pause_ms = due_ms = 0;
        if (now_ms < due_ms || !may_connect(d)) {
            wait_for_work(d, -1, now_ms < due_ms ? due_ms - now_ms : d->settings.link ? LOOK_MS / 4 : LOOK_MS);
            continue;
        }
        inherit_client_id(d);
        conf = d->settings.link;
        pause_ms = max_u64(pause_ms, conf->reconnect_min);
        for (bool is_connected = connect_uplink(d, &u); is_connected; is_connected = u.stream != NULL)
            run_connection(d, &u);
        if (fed_peer_report(d->peer).connects > connects) {
            pause_ms = conf->reconnect_min;
            due_ms = max_u64(clock_monotonic_ms() + random_between(0, pause_ms), now_ms + pause_ms);
        } else {
            pause_ms = random_between(conf->reconnect_min, min_u64(3 * pause_ms, conf->reconnect_max));
            due_ms = clock_monotonic_ms() + pause_ms;
        }
    }
    return NULL;
}

/* ---- life ---- */

static struct dialer *find_dialer(const struct fed_peer *p)
{
    struct dialer *d = atomic_load(&dialers);

    while (d && d->peer != p)
        d = d->next;
    return d;
}

static struct dialer *add_dialer(struct fed_peer *p)
{
    struct dialer *d = mem_zalloc(sizeof(*d));

    d->peer = p;
    d->created_ms = clock_unix_ms();
    d->wake_fd = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
    fed_client_id_make(d->client_id);
    (void)pthread_mutex_init(&d->lock, NULL);
    d->next = atomic_load(&dialers);
    atomic_store(&dialers, d);
    return d;
}

uint64_t fed_dialer_reconnect(const struct fed_peer *p)
{
    struct dialer *d = find_dialer(p);
    uint64_t       dial = d ? atomic_fetch_add(&d->wanted_dial, 1) + 1 : 0;

    if (d)
        wake_thread(d);
    return dial;
}

/* Topics and limits are in the peer's policy, whose change ends the session. */
static bool dials_alike(const struct conf_federation_link *a, const struct conf_federation_link *b)
{
    if (!a || !b)
        return a == b;
    return strcmp(a->server, b->server) == 0 && strcmp(a->proxy, b->proxy) == 0 && a->enrolled == b->enrolled &&
           strcmp(a->ssl.cacertfile, b->ssl.cacertfile) == 0 && strcmp(a->ssl.certfile, b->ssl.certfile) == 0 &&
           strcmp(a->ssl.keyfile, b->ssl.keyfile) == 0 && a->ssl.verify == b->ssl.verify &&
           strcmp(a->ssl.server_name_indication, b->ssl.server_name_indication) == 0 &&
           a->reconnect_max == b->reconnect_max;
}

static void configure_dialer(struct dialer *d, struct conf *conf)
{
    struct link_settings before, after = { conf_ref(conf), NULL };

    for (size_t i = 0; i < conf->federation.links_count; i++) {
        if (strcmp(conf->federation.links[i].name, d->peer->name) == 0)
            after.link = &conf->federation.links[i];
    }
    (void)pthread_mutex_lock(&d->lock);
    before = d->newest;
    d->newest = after;
    (void)pthread_mutex_unlock(&d->lock);
    if (!dials_alike(before.link, after.link))
        (void)fed_dialer_reconnect(d->peer);
    conf_unref(before.snapshot);
}

void fed_dialers_configure(struct conf *conf)
{
    FED_EACH_PEER(p)
    {
        if (p->role == FED_LINK)
            configure_dialer(find_dialer(p) ? find_dialer(p) : add_dialer(p), conf);
    }
}

static void start_dialer(struct dialer *d)
{
    struct fed_peer *p = d->peer;

    d->worker = fed.broker->workers[p->id % fed.broker->worker_count];
    (void)take_settings(d);
    d->has_thread = d->wake_fd >= 0 && thread_start(&d->thread, "federation", run_dialer, d);
    if (!d->has_thread)
        log_warn(NULL, "federation_connect_failed link=%s server=%s reason=\"no thread\"", p->name,
                 d->settings.link ? d->settings.link->server : "");
}

void fed_dialers_start(void)
{
    for (struct dialer *d = atomic_load(&dialers); d; d = d->next) {
        if (!d->has_thread)
            start_dialer(d);
    }
    (void)atomic_compare_exchange_strong(&fed.identity, &(int){ FED_NAMES_UNREAD }, FED_NAMES_READ);
}

void fed_dialers_stop(void)
{
    atomic_store(&is_stopping, true);
    for (struct dialer *d = atomic_load(&dialers); d; d = d->next) {
        wake_thread(d);
        if (d->has_thread)
            (void)pthread_join(d->thread, NULL);
    }
}

void fed_dialers_free(void)
{
    struct dialer *next = atomic_exchange(&dialers, NULL);

    while (next) {
        struct dialer *d = next;

        next = d->next;
        if (d->wake_fd >= 0)
            (void)close(d->wake_fd);
        drop_settings(d);
        conf_unref(d->newest.snapshot);
        buffer_fini(&d->output);
        (void)pthread_mutex_destroy(&d->lock);
        free(d);
    }
}
