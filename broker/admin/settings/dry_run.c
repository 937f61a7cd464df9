/* dry_run.c - see dry_run.h. */
#include "broker/admin/settings/dry_run.h"

#include <errno.h>
#include <stdlib.h>
#include <strings.h>
#include <sys/stat.h>
#include <unistd.h>

#include "auth/auth.h"
#include "auth/auth_tables.h"
#include "auth/authn/psk.h"
#include "auth/dry_run.h"
#include "auth/x509/revocation.h"
#include "bridge/bridge.h"
#include "bridge/connector_files.h"
#include "bridge/devices/service/devices.h"
#include "bridge/lookup_admin.h"
#include "broker/admin/access/api_key_file.h"
#include "broker/admin/admin.h"
#include "broker/admin/settings/changed_keys.h"
#include "broker/admin/settings/emqx_data.h"
#include "broker/admin/signon/signon.h"
#include "broker/core/durable/stream/collection.h"
#include "broker/core/placeholder.h"
#include "broker/core/transport/peer.h"
#include "broker/core/transport/tls_context.h"
#include "broker/core/transport/tls_verify.h"
#include "broker/feature/banned.h"
#include "broker/feature/feature.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/log_divert.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/text/url.h"
#include "broker/lib/client/offline.h"
#include "broker/lib/client/tls_check.h"
#include "broker/store/durable_store.h"
#include "broker/store/node_state.h"
#include "cluster/membership/link_check.h"
#include "conf/settings/checks/access.h"
#include "conf/settings/checks/report.h"
#include "conf/settings/features/bundles.h"
#include "conf/settings/features/inventory.h"
#include "conf/settings/secrets/secret_reference.h"
#include "conf/settings/walk.h"

enum { KEY_MAX = 400, ERROR_MAX = 768 };

/* ---- from log lines to issues ---- */

/* Only the thread of the dry run has one. What client libraries log on theirs is about the missing network. */
static _Thread_local struct {
    struct conf        *conf;
    struct conf_report *report;
    const char         *key;        /* being checked; NULL: lines are dropped */
    enum conf_severity  of_warning; /* what a logged warning counts as */
    const json_t       *only;       /* changed_keys(); NULL: all keys are checked */
} step;

static bool is_wanted(const char *key)
{
    return !step.only || changed_keys_touch(step.only, key);
}

static void begin_step(const char *key, enum conf_severity of_warning)
{
    step.key = key;
    step.of_warning = of_warning;
}

/* False: the key is not to be checked. */
static bool begin_wanted_step(const char *key)
{
    begin_step(key, CONF_WARNING);
    return is_wanted(key);
}

/* A line such as `ban_ignored file=F line=N reason="R"` is reported at that line of that file. */
static bool report_file_row(char *text, enum conf_severity severity)
{
    char *file = strstr(text, " file=");
    char *line = file ? strstr(file, " line=") : NULL;
    char *reason = line ? strstr(line, " reason=\"") : NULL;

    if (!reason)
        return false;
    *line = '\0';
    reason += strlen(" reason=\"");
    conf_report_add(step.report, severity, file + strlen(" file="),
                    (uint32_t)strtoul(line + strlen(" line="), NULL, 10), step.key, "%s%.*s",
                    severity == CONF_ERROR ? "left out: " : "", (int)strlen(reason) - 1, reason);
    return true;
}

static void report_log_line(const struct log_line *line)
{
    enum conf_severity severity = line->level == LOG_ERROR ? CONF_ERROR : step.of_warning;
    char              *text;

    if (!step.key || line->level < LOG_WARN)
        return;
    text = mem_strndup(line->message);
    if (!report_file_row(text, severity))
        conf_report_at(step.report, step.conf, severity, step.key, "%s", text);
    free(text);
}

/* ---- access ---- */

static void check_chain(const char *chain, const char *prefix, const struct conf_authenticator *rows, size_t count)
{
    char key[KEY_MAX + 40], error[ERROR_MAX];

    for (size_t i = 0; i < count; i++) {
        if (!rows[i].enable)
            continue;
        (void)snprintf(key, sizeof(key), "%s%sauthentication.%zu", prefix, *prefix ? "." : "", i + 1);
        begin_step(key, CONF_WARNING);
        if (auth_check(step.conf, chain, &rows[i], error, sizeof(error)) != ST_OK)
            conf_report_at(step.report, step.conf, CONF_ERROR, key,
                           "%s; clients that reach this authenticator are refused", error);
        tls_check_client_files(step.conf, &rows[i].ssl, key, step.report);
    }
    begin_step(NULL, CONF_WARNING);
}

/* The replicated tables are empty in a dry run. */
static void watch_no_rows(void *tables, enum auth_table table, auth_row_fn *changed, void *arg)
{
    (void)tables;
    (void)table;
    (void)changed;
    (void)arg;
}

static void check_source_tls(const struct conf *conf)
{
    char key[KEY_MAX];

    for (size_t i = 0; i < conf->authorization.sources_count; i++) {
        (void)snprintf(key, sizeof(key), "authorization.sources.%zu", i + 1);
        if (conf->authorization.sources[i].enable && is_wanted(key))
            tls_check_client_files(conf, &conf->authorization.sources[i].ssl, key, step.report);
    }
}

static void check_authorization(struct conf *conf)
{
    static const struct auth_tables_ops no_tables = { .watch = watch_no_rows };

    auth_tables_set(&no_tables, NULL);
    begin_step(conf->authorization.sources_count ? "authorization.sources" : "authorization", CONF_WARNING);
    (void)!authorization_check(conf, NULL); /* it logs each source that cannot be used */
    check_source_tls(conf);
}

static void check_access_files(struct conf *conf)
{
    if (begin_wanted_step("banned.bootstrap_file"))
        (void)!banned_file_check(conf); /* it logs why */
    if (begin_wanted_step("api_key.bootstrap_file"))
        json_decref(api_key_file_load(conf, NULL));
    if (begin_wanted_step("psk_authentication.init_file"))
        psk_check(conf);
}

/* The loader has warned of these. Here they fail the check, because the node would refuse everybody. */
static void check_missing_guards(const struct conf *conf)
{
    static const char *const refused[] = {
        [CONF_GUARD_CLIENTS] = "every MQTT client",
        [CONF_GUARD_LOGINS] = "every login with a password",
        [CONF_GUARD_TENANTS] = "every client with a namespace",
        [CONF_GUARD_TLS] = "every client of this listener",
        [CONF_GUARD_CONNECTORS] = "to start any connector",
    };

    for (size_t i = 0; i < conf->missing_guard_count; i++) {
        const struct conf_missing_guard *g = &conf->missing_guards[i];

        if (g->scope == CONF_GUARD_NOTHING)
            conf_report_at(step.report, conf, CONF_NOTICE, g->key, "raises an alarm: %s", g->message);
        else if (g->scope != CONF_GUARD_BACKEND)
            conf_report_at(step.report, conf, CONF_ERROR, g->key, "the node starts with an alarm and refuses %s",
                           refused[g->scope]);
    }
}

/* ---- the cluster ---- */

static void check_first_start(const struct conf *conf)
{
    const struct conf_cluster *c = &conf->cluster;
    unsigned                   expected = link_check_expected_nodes(conf);
    bool                       by_seeds = c->discovery_strategy == CONF_DISCOVERY_STATIC;
    bool                       is_guess = c->bootstrap_expect == 0 && !by_seeds;

    /* A silent seed may already hold a cluster, unless the bootstrap takes a majority of the seeds. */
    if (by_seeds && expected > 0 && 2 * (size_t)expected <= c->static_nodes.seeds.count &&
        c->bootstrap_wait == CONF_INFINITY)
        conf_report_at(
            step.report, conf, CONF_WARNING, "cluster.bootstrap_expect",
            "%u is no majority of the %zu seeds, so the first start waits without limit for seeds that do not "
            "answer; set cluster.bootstrap_wait, for example to 10s, to let the first seed start without them",
            expected, c->static_nodes.seeds.count);
    if (expected > 1)
        conf_report_at(step.report, conf, is_guess ? CONF_WARNING : CONF_NOTICE, "cluster.discovery_strategy",
                       "the first start waits for %u nodes%s before it opens a listener; cluster.bootstrap_expect sets "
                       "this number",
                       expected, is_guess ? " (outside a StatefulSet)" : "");
}

/* ---- listeners ---- */

static void check_address(const char *key, const struct conf_addr *bind)
{
    struct sockaddr_storage address;

    if (bind->host[0] && !peer_parse_host(view_of(bind->host), bind->port, &address))
        conf_report_at(step.report, step.conf, CONF_ERROR, key, "bind: %s is not a numeric address", bind->host);
}

static void check_server_tls(const char *key, const char *id, const struct conf_ssl_options *o, bool is_named)
{
    struct tls_context *tls = NULL;

    if (conf_is_unresolved_secret(o->certfile) || conf_is_unresolved_secret(o->keyfile) ||
        conf_is_unresolved_secret(o->cacertfile) || conf_is_unresolved_secret(o->password)) {
        conf_report_at(step.report, step.conf, CONF_NOTICE, key, "TLS is not checked, because it needs Key Vault");
        return;
    }
    if (conf_bundle_count(o->managed_certs) > 0 && !conf_bundles_are_known()) {
        conf_report_at(step.report, step.conf, CONF_NOTICE, key,
                       "TLS is not checked, because it needs a managed certificate");
        return;
    }
    begin_step(is_named ? key : NULL, CONF_ERROR);
    if (tls_context_new(step.conf, o, id, &tls) != ST_OK && !is_named)
        conf_report_at(
            step.report, step.conf, conf_key_is_set(step.conf, key) ? CONF_WARNING : CONF_NOTICE, key,
            "stays closed: there is no usable certificate in %s/certs; set ssl_options.certfile and keyfile, "
            "or enable = false",
            step.conf->etc_dir);
    if (tls && o->verify == CONF_VERIFY_PEER && tls_verify_lacks_root(tls_context_ssl(tls)))
        conf_report_at(step.report, step.conf, CONF_WARNING, key, TLS_VERIFY_NO_ROOT);
    tls_context_unref(tls);
    begin_step(NULL, CONF_WARNING);
}

static void check_listener(const struct conf_listener *l)
{
    char key[KEY_MAX], id[KEY_MAX];

    conf_listener_key(l, key, sizeof(key));
    (void)snprintf(id, sizeof(id), "%s:%.300s", conf_listener_type_name(l->type), l->name);
    check_address(key, &l->bind);
    check_chain(id, key, l->authentication, l->authentication_count);
    if (l->type == CONF_SSL || l->type == CONF_WSS)
        check_server_tls(key, id, &l->ssl_options, conf_listener_names_certificate(step.conf, l));
}

static void check_dashboard(const struct conf_dashboard_listeners *d)
{
    if (admin_listener_is_on(d->http.enable, &d->http.bind))
        check_address("dashboard.listeners.http", &d->http.bind);
    if (!admin_listener_is_on(d->https.enable, &d->https.bind))
        return;
    check_address("dashboard.listeners.https", &d->https.bind);
    check_server_tls("dashboard.listeners.https", "https:dashboard", &d->https.ssl_options, true);
}

static void check_sign_on(struct conf *conf)
{
    struct buffer why = { 0 };

    if (!signon_check_settings(conf, &why))
        conf_report_at(step.report, conf, CONF_ERROR, "dashboard.sso.oidc", "%.*s; nobody can sign on",
                       VIEW_ARG(buffer_view(&why)));
    buffer_fini(&why);
}

/* ---- other files ---- */

/* The `ssl` blocks that belong to no authenticator, source or ExHook server, which may be disabled. */
static bool check_other_client_tls(void *conf, const char *key, const struct conf_row *row, const void *field)
{
    char block[KEY_MAX];

    if (row != conf_schema_find(conf_schema_authenticator(), VIEW("ssl"))->sub()->rows ||
        strstr(key, "authentication.") || strstr(key, "authorization.") || strstr(key, "exhook.servers."))
        return true;
    (void)snprintf(block, sizeof(block), "%.*s", (int)(strrchr(key, '.') - key), key);
    if (is_wanted(block))
        tls_check_client_files(conf, (const void *)((const char *)field - row->offset), block, step.report);
    return true;
}

/* The URL decides whether a server uses TLS, not ssl.enable. */
static void check_exhook_tls(const struct conf *conf)
{
    char key[KEY_MAX];

    for (size_t i = 0; i < conf->exhook.servers_count; i++) {
        const struct conf_exhook_server *server = &conf->exhook.servers[i];
        struct conf_tls_client           tls = server->ssl;

        tls.enable = server->enable && url_is_https(server->url);
        (void)snprintf(key, sizeof(key), "exhook.servers.%zu.ssl", i + 1);
        if (is_wanted(key))
            tls_check_client_files(conf, &tls, key, step.report);
    }
}

/* Returns 0 if `path` can be written, or can be created below its nearest existing folder; otherwise an errno. */
static int why_not_writable(char *path, bool is_folder)
{
    struct stat st;

    while (stat(*path ? path : "/", &st) != 0) {
        char *slash = strrchr(path, '/');

        if (errno != ENOENT)
            return errno;
        if (!slash)
            return access(".", W_OK) == 0 ? 0 : errno;
        *slash = '\0';
        is_folder = true;
    }
    if (is_folder != S_ISDIR(st.st_mode))
        return is_folder ? ENOTDIR : EISDIR;
    return access(*path ? path : "/", W_OK) == 0 ? 0 : errno;
}

/* `check` often runs as another user than the node, so a missing permission is only a warning. */
static void check_writable(const char *key, const char *setting, bool is_folder)
{
    char *path = conf_expand_path(step.conf, setting), *scratch = mem_strdup(path);
    int   error = why_not_writable(scratch, is_folder);

    if (error)
        conf_report_at(step.report, step.conf, error == EACCES || error == EROFS ? CONF_WARNING : CONF_ERROR, key,
                       "user %u cannot write %s: %s", (unsigned)geteuid(), path, strerror(error));
    free(scratch);
    free(path);
}

static void check_output_files(const struct conf *conf)
{
    char key[KEY_MAX];

    check_writable("node.data_dir", conf->data_dir, true);
    for (size_t i = 0; i < conf->log.file_count; i++) {
        (void)snprintf(key, sizeof(key), "log.file.%.300s.path", conf->log.file[i].name);
        if (conf->log.file[i].enable)
            check_writable(key, conf->log.file[i].path, false);
    }
    if (conf->log.audit.enable && conf_key_is_set(conf, "log.audit"))
        check_writable("log.audit.path", conf->log.audit.path, false);
}

/* The first attempt is silent, because a new master key fails before the previous one is tried. */
static void check_encryption(const struct conf *conf)
{
    begin_step(NULL, CONF_WARNING);
    if (durable_store_check_encryption(conf))
        return;
    begin_step("durable.encryption", CONF_WARNING);
    (void)!durable_store_check_encryption(conf);
}

/* ---- in the order of the start ---- */

static void run_steps(struct conf *conf, bool is_offline)
{
    conf_find_invalid(conf, step.report);
    authorization_find_invalid(conf, step.report);
    collections_find_invalid(conf, step.report);
    devices_find_invalid(conf, step.report);
    check_output_files(conf);
    begin_step("node.data_dir", CONF_WARNING);
    (void)!emqx_data_check(conf); /* it logs why */
    check_encryption(conf);
    begin_step("cluster.link", CONF_WARNING);
    if (node_state_expects_peers(conf->data_dir, conf))
        link_setup_check(conf, step.report);
    check_first_start(conf);
    check_chain("mqtt:global", "", conf->authentication, conf->authentication_count);
    check_access_files(conf);
    begin_step("crl_cache.files", CONF_WARNING);
    if (conf->crl_cache.files.count > 0)
        revocation_start(conf); /* the inventory needs the lists */
    check_authorization(conf);
    check_missing_guards(conf);
    begin_step("rewrite", CONF_WARNING);
    rewrite_check(conf);
    begin_step("mqtt", CONF_WARNING);
    placeholder_check(conf);
    begin_step(NULL, CONF_WARNING);
    bridge_dry_run(conf, is_offline, step.report);
    conf_walk(conf, check_other_client_tls, conf);
    check_exhook_tls(conf);
    for (size_t i = 0; i < conf->listeners_count; i++) {
        if (conf->listeners[i].enable)
            check_listener(&conf->listeners[i]);
    }
    check_dashboard(&conf->dashboard.listeners);
    check_sign_on(conf);
    dry_run_profile(conf, step.report);
}

/* ---- in a running node ---- */

/* An authenticator with a server is not opened, because it would connect. */
static void check_chain_files(const char *chain, const char *prefix, const struct conf_authenticator *rows,
                              size_t count)
{
    char key[KEY_MAX + 40], error[ERROR_MAX];

    for (size_t i = 0; i < count; i++) {
        const struct conf_authenticator *a = &rows[i];
        bool reads_file = a->backend == CONF_BACKEND_BUILT_IN || (a->public_key[0] && !a->use_jwks);

        (void)snprintf(key, sizeof(key), "%s%sauthentication.%zu", prefix, *prefix ? "." : "", i + 1);
        if (!a->enable || !begin_wanted_step(key))
            continue;
        if (reads_file && auth_check(step.conf, chain, a, error, sizeof(error)) != ST_OK)
            conf_report_at(step.report, step.conf, CONF_ERROR, key, "%s", error);
        tls_check_client_files(step.conf, &a->ssl, key, step.report);
    }
    begin_step(NULL, CONF_WARNING);
}

void dry_run_files(struct conf *conf, const json_t *only, struct conf_report *report)
{
    char key[KEY_MAX], id[KEY_MAX];

    step.conf = conf;
    step.report = report;
    step.only = only;
    log_divert(report_log_line);
    check_access_files(conf);
    if (begin_wanted_step("crl_cache.files"))
        revocation_check_files(conf);
    if (begin_wanted_step("durable.encryption"))
        durable_store_check_key(&conf->durable.encryption);
    check_chain_files("mqtt:global", "", conf->authentication, conf->authentication_count);
    for (const struct conf_listener *l = conf->listeners; l < conf->listeners + conf->listeners_count; l++) {
        conf_listener_key(l, key, sizeof(key));
        (void)snprintf(id, sizeof(id), "%s:%.300s", conf_listener_type_name(l->type), l->name);
        if (l->enable)
            check_chain_files(id, key, l->authentication, l->authentication_count);
    }
    check_source_tls(conf);
    conf_walk(conf, check_other_client_tls, conf);
    check_exhook_tls(conf);
    connector_files_check(conf, is_wanted, report);
    if (is_wanted("rule_engine.lookup_tables"))
        lookup_admin_check(conf, report);
    log_divert(NULL);
    step.only = NULL;
}

bool dry_run_find_allow_all(const struct conf *conf, struct buffer *out)
{
    return auth_dry_find_allow_all(conf, out);
}

static void check_no_match(const struct conf *conf, struct conf_report *report)
{
    struct buffer text = { 0 };

    if (auth_dry_find_allow_all(conf, &text))
        conf_report_at(report, conf, CONF_WARNING, "authorization.no_match", "%.*s", VIEW_ARG(buffer_view(&text)));
    buffer_fini(&text);
}

void dry_run(struct conf *conf, struct conf_report *report)
{
    bool   is_offline = offline_begin();
    size_t failed;

    step.conf = conf;
    step.report = report;
    hash_seed_init();
    (void)!log_configure(NULL, 0, &failed); /* no sink, so none can fail */
    log_set_copy(LOG_WARN, report_log_line);
    if (!is_offline && conf->connectors)
        conf_report_at(report, conf, CONF_NOTICE, "connectors",
                       "only keys and types are checked, because this kernel cannot take the network from a process");
    conf_check_access(conf, report);
    run_steps(conf, is_offline);
    inventory_check(conf, report); /* of the certificates that the steps have loaded */
    conf_report_make_strict(report);
    log_set_copy(LOG_OFF, NULL);
    check_no_match(conf, report); /* it reads files again, whose faults have been reported */
    auth_stop();
}
