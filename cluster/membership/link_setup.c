/* link_setup.c - from cluster.link.* and node.cookie to running links. */
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "broker/lib/base/file.h"
#include "broker/lib/base/key_pair.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/pem.h"
#include "cluster/link/link_certificate.h"
#include "cluster/link/link_client_cas.h"
#include "cluster/link/link_tls.h"
#include "cluster/membership/discovery.h"
#include "cluster/membership/link_check.h"
#include "cluster/membership/membership_parts.h"
#include "conf/settings/features/bundles.h"

#define LISTENER_CA   "${EMQX_ETC_DIR}/certs/cacert.pem"
#define LISTENER_CERT "${EMQX_ETC_DIR}/certs/cert.pem"
#define LISTENER_KEY  "${EMQX_ETC_DIR}/certs/key.pem"
/* An empty file in the store: its node has started with the cookie, so it does not rely on the listeners' files. */
#define COOKIE_MARK "uses-cookie"
#define SHARED_CA_ADVICE                                                                                        \
    "give the nodes a CA of their own, or write `cluster.link.ssl_options.peer_name = NAME`, with a DNS name " \
    "that every node's certificate has and no client's"

constexpr size_t COOKIE_MIN_LENGTH = 16;

uint16_t link_setup_feature(const struct conf *conf)
{
    uint16_t level = (uint16_t)conf->cluster.link.feature_level;

    return level ? level : LINK_FEATURE;
}

static bool names_files(const struct conf *conf)
{
    const struct conf_cluster_ssl *ssl = &conf->cluster.link.ssl_options;

    return *ssl->cacertfile || *ssl->certfile || *ssl->keyfile;
}

static bool uses_cookie(const struct conf *conf)
{
    return conf->cluster.link.ssl_options.enable && !names_files(conf);
}

/* The text of one of EMQX's keys that have no row here, or "". */
static const char *emqx_setting(const struct conf *conf, const char *key)
{
    const struct conf_value *v = conf_value_at(conf->_tree, key);

    return conf_value_is_scalar(v) ? v->text : "";
}

static bool is_public_cookie(const char *cookie)
{
    return strcmp(cookie, "emqxsecretcookie") == 0 || strcmp(cookie, "emqx50elixir") == 0;
}

/* With these, EMQX lets in only nodes that have a certificate. */
static bool emqx_asks_for_tls(const struct conf *conf)
{
    return strstr(conf->cluster.proto_dist, "tls") || strcmp(emqx_setting(conf, "rpc.driver"), "ssl") == 0 ||
           strcmp(emqx_setting(conf, "rpc.protocol"), "ssl") == 0;
}

static const char *own_host(const struct conf *conf)
{
    const char *at = strchr(conf->node.name, '@');

    return at ? at + 1 : conf->node.name;
}

/* `address` is host, host:port, [IPv6]:port or an IPv6 address. */
static void add_host(void *names, const char *address, const char *name)
{
    struct view host = view_of(address);
    const char *colon = strchr(address, ':');

    (void)name;
    if (address[0] == '[')
        host = (struct view){ address + 1, strcspn(address + 1, "]") };
    else if (colon && !strchr(colon + 1, ':'))
        host.len = (size_t)(colon - address);
    buffer_append_view(names, host);
    buffer_append(names, "", 1);
}

/* Every name under which another node may expect this one. */
static void put_own_names(const struct conf *conf, struct buffer *names)
{
    const struct conf_cluster *c = &conf->cluster;
    char                       service[400];

    add_host(names, c->link.advertise, NULL);
    add_host(names, c->link.bind.host, NULL);
    add_host(names, own_host(conf), NULL);
    if (c->discovery_strategy == CONF_DISCOVERY_STATIC)
        discovery_each(c, add_host, names);
    if (c->discovery_strategy == CONF_DISCOVERY_DNS)
        add_host(names, c->dns.name, NULL);
    if (c->discovery_strategy == CONF_DISCOVERY_K8S) {
        discovery_service_name(&c->k8s, service, sizeof(service));
        add_host(names, service, NULL);
    }
}

/* ---- a CA that also signs clients' certificates ---- */

static bool trusts_clients_of(const struct conf *conf, const struct conf_ssl_options *listener, const char *link_ca)
{
    char *client_ca;
    bool  is_shared;

    if (listener->verify != CONF_VERIFY_PEER)
        return false;
    client_ca = conf_listener_tls_path(conf, listener, BUNDLE_CA);
    is_shared = link_certificate_trusts_ca(link_ca, client_ca);
    free(client_ca);
    return is_shared;
}

/* Whether the links would accept the certificate of a client. `key` then names its listener. */
static bool admits_clients(const struct conf *conf, const char *link_ca, char *key, size_t key_size)
{
    const struct conf_dashboard_https *https = &conf->dashboard.listeners.https;

    if (*conf->cluster.link.ssl_options.peer_name)
        return false;
    for (const struct conf_listener *l = conf->listeners; l < conf->listeners + conf->listeners_count; l++) {
        conf_listener_key(l, key, key_size);
        if (l->enable && trusts_clients_of(conf, &l->ssl_options, link_ca))
            return true;
    }
    (void)snprintf(key, key_size, "dashboard.listeners.https");
    return https->enable && trusts_clients_of(conf, &https->ssl_options, link_ca);
}

/* False, and logged: a client's certificate would pass as a node's. */
static bool check_clients_are_kept_out(const struct conf *conf, const char *cacertfile, const char *certfile)
{
    struct buffer names = {};
    char          listener[400];

    if (!admits_clients(conf, cacertfile, listener, sizeof(listener)))
        return true;
    link_certificate_dns_names(certfile, &names);
    log_error(nullptr,
              "cluster_ca_is_shared listener=%s names_of_this_node=\"%.*s\" reason=\"a client's certificate would pass "
              "as a node's\" hint=\"" SHARED_CA_ADVICE "\"",
              listener, VIEW_ARG(buffer_view(&names)));
    buffer_fini(&names);
    return false;
}

void link_check_find_invalid(const struct conf *conf, struct conf_report *report)
{
    const struct conf_cluster_ssl *ssl = &conf->cluster.link.ssl_options;
    char                          *ca = conf_expand_path(conf, ssl->cacertfile);
    char                           listener[400];

    if (ssl->enable && *ca && admits_clients(conf, ca, listener, sizeof(listener)))
        conf_report_add(report, CONF_INVALID, nullptr, 0, listener,
                        "the links between nodes trust its CA, so a client's certificate would pass as a node's; "
                        "first " SHARED_CA_ADVICE);
    free(ca);
}

static void add_client_cas(const struct conf *conf, const struct conf_ssl_options *listener, STACK_OF(X509) *all)
{
    STACK_OF(X509) *cas;
    char           *path;

    if (listener->verify != CONF_VERIFY_PEER)
        return;
    path = conf_listener_tls_path(conf, listener, BUNDLE_CA);
    cas = pem_load_certificates(path);
    (void)X509_add_certs(all, cas, X509_ADD_FLAG_UP_REF);
    pem_free_certificates(cas);
    free(path);
}

void link_check_follow_listeners(const struct conf *conf)
{
    const struct conf_dashboard_https *https = &conf->dashboard.listeners.https;
    STACK_OF(X509)                    *all;

    if (!names_files(conf) || *conf->cluster.link.ssl_options.peer_name)
        return;
    all = sk_X509_new_null();
    for (const struct conf_listener *l = conf->listeners; l < conf->listeners + conf->listeners_count; l++) {
        if (l->enable)
            add_client_cas(conf, &l->ssl_options, all);
    }
    if (https->enable)
        add_client_cas(conf, &https->ssl_options, all);
    link_client_cas_set(all);
}

/* ---- the listeners' default files, which the links of release 0.8.0 used where no others were written ---- */

static bool exists_at(const struct conf *conf, const char *setting)
{
    char *path = conf_expand_path(conf, setting);
    bool  exists = file_exists(path);

    free(path);
    return exists;
}

static bool certfile_has_key(const struct conf *conf)
{
    const struct conf_cluster_ssl *ssl = &conf->cluster.link.ssl_options;
    char                          *path = conf_expand_path(conf, ssl->certfile);
    const struct key_pair_files    files = { .purpose = KEY_FOR_NODE, .certfile = path, .password = ssl->password };
    struct key_pair                pair;
    bool                           has_key = !key_pair_load(&files, &pair).reason;

    key_pair_fini(&pair);
    free(path);
    return has_key;
}

/* Whether 0.8.0 preferred them to the cookie. */
static bool listener_files_fit(const struct conf *conf)
{
    char                     *ca = conf_expand_path(conf, LISTENER_CA), *cert = conf_expand_path(conf, LISTENER_CERT);
    struct buffer             names = {};
    enum link_certificate_fit fit;

    put_own_names(conf, &names);
    fit = link_certificate_fit(ca, cert, buffer_view(&names));
    buffer_fini(&names);
    free(ca);
    free(cert);
    return exists_at(conf, LISTENER_CA) && exists_at(conf, LISTENER_CERT) && exists_at(conf, LISTENER_KEY) &&
           (fit == LINK_CERTIFICATE_FITS ||
            (fit != LINK_CERTIFICATE_SAMPLE && *conf->cluster.link.ssl_options.peer_name));
}

/* The settings that name those of them for which no other file is written, each after a comma. */
static void put_unwritten_files(const struct conf *conf, struct buffer *out)
{
    const struct conf_cluster_ssl *ssl = &conf->cluster.link.ssl_options;

    if (!*ssl->cacertfile && exists_at(conf, LISTENER_CA))
        buffer_append_view(out, VIEW(", cacertfile = \"" LISTENER_CA "\""));
    if (!*ssl->certfile && exists_at(conf, LISTENER_CERT))
        buffer_append_view(out, VIEW(", certfile = \"" LISTENER_CERT "\""));
    if (!*ssl->keyfile && exists_at(conf, LISTENER_KEY) && !certfile_has_key(conf))
        buffer_append_view(out, VIEW(", keyfile = \"" LISTENER_KEY "\""));
}

/* Whether the node would lose its cluster with the cookie, or be protected by no secret. Warns a new node that has the choice. */
static bool is_cookie_a_mistake(const struct conf *conf, const char *folder, bool is_member)
{
    if (conf_key_is_set(conf, "cluster.link.ssl_options.certfile") ||
        file_exists(file_join(folder, COOKIE_MARK).text) || !listener_files_fit(conf))
        return false;
    if (is_member || !*conf->node.cookie || is_public_cookie(conf->node.cookie))
        return true;
    log_warn(nullptr, "cluster_default_certificates_unused hint=\"links use node.cookie; to use the files in certs/, "
                      "name them in cluster.link.ssl_options\"");
    return false;
}

/* `settings` gets what must be written, as from put_unwritten_files(). */
static bool relies_on_listener_files(const struct conf *conf, const char *folder, bool is_member,
                                     struct buffer *settings)
{
    if (conf->cluster.link.ssl_options.enable && (names_files(conf) || is_cookie_a_mistake(conf, folder, is_member)))
        put_unwritten_files(conf, settings);
    return buffer_len(settings) > 0;
}

/* With the line for peer_name, if these files will need it. */
static void report_unwritten_files(const struct conf *conf, struct view settings, struct conf_report *report)
{
    const struct conf_cluster_ssl *ssl = &conf->cluster.link.ssl_options;
    char                          *ca = conf_expand_path(conf, *ssl->cacertfile ? ssl->cacertfile : LISTENER_CA);
    char                          *cert = conf_expand_path(conf, *ssl->certfile ? ssl->certfile : LISTENER_CERT);

    conf_report_at(report, conf, CONF_ERROR, "cluster.link",
                   "links use the listeners' default files only if they are written. To use them, write "
                   "`cluster.link.ssl_options {%.*s }`%s",
                   VIEW_ARG(view_skip(settings, 1)),
                   names_files(conf) ? "" : ". If all nodes use node.cookie, set certfile = \"\" there instead");
    (void)check_clients_are_kept_out(conf, ca, cert);
    free(ca);
    free(cert);
}

/* ---- the start ---- */

/* Without peer_name, the other nodes expect the name or address that they dial. */
static void check_own_name(const struct conf *conf, const struct links_config *paths)
{
    struct buffer names;

    buffer_init(&names);
    put_own_names(conf, &names);
    if (link_certificate_names_other_node(paths->cacertfile, paths->certfile, buffer_view(&names)))
        log_error(
            NULL,
            "cluster_certificate_names_other_node certfile=%s hint=\"issue a certificate for this node's host name "
            "or address, or set cluster.link.ssl_options.peer_name to a name that all node certificates contain\"",
            paths->certfile);
    buffer_fini(&names);
}

/* EMQX's keys for the address of its node links hold while cluster.link.bind is not set. */
static void follow_emqx_bind(const struct conf *conf, struct links_config *config)
{
    const char *host =
        *conf->node.dist_bind_address ? conf->node.dist_bind_address : emqx_setting(conf, "rpc.listen_address");

    if (!*host || conf_key_is_set(conf, "cluster.link.bind"))
        return;
    config->host = host;
    if (!*config->advertise)
        config->advertise = own_host(conf);
}

static bool has_short_cookie(const struct conf *conf)
{
    return uses_cookie(conf) && *conf->node.cookie && strlen(conf->node.cookie) < COOKIE_MIN_LENGTH;
}

bool link_setup_allows_bootstrap(const struct conf *conf)
{
    if (!has_short_cookie(conf))
        return true;
    log_error(
        nullptr,
        "cluster_cookie_too_short reason=\"a new cluster needs a node.cookie of at least %zu characters\" "
        "hint=\"create one with `openssl rand -hex 32`; a node can still join an existing cluster with this one\"",
        COOKIE_MIN_LENGTH);
    return false;
}

static bool cookie_is_usable(const struct conf *conf)
{
    const char *cookie = conf->node.cookie;
    bool        is_public = is_public_cookie(cookie);

    if (!*cookie || (is_public && (conf->profile == CONF_PROFILE_SECURE || emqx_asks_for_tls(conf)))) {
        log_error(NULL,
                  "cluster_link_credentials_missing reason=\"there are no link certificates, and node.cookie "
                  "is %s\" hint=\"set node.cookie to the same long random secret on all nodes, or set cacertfile, "
                  "certfile and keyfile in cluster.link.ssl_options\"",
                  !is_public ? "not set"
                  : conf->profile == CONF_PROFILE_SECURE
                      ? "EMQX's default, which the secure profile refuses"
                      : "EMQX's default, although cluster.proto_dist or rpc.driver asks for TLS");
        return false;
    }
    if (is_public)
        log_warn(NULL, "cluster_cookie_is_default hint=\"anybody who can reach cluster.link.bind can join the cluster: "
                       "set node.cookie\"");
    else if (has_short_cookie(conf))
        log_warn(nullptr,
                 "cluster_cookie_is_weak hint=\"it can be guessed from a recorded handshake, and starts no new "
                 "cluster: set node.cookie to a long random secret\"");
    return true;
}

static enum status load_credentials_only(const struct links_config *config)
{
    struct link_tls *tls = NULL;
    enum status      st = config->plain ? ST_OK : link_tls_new(config, &tls);

    link_tls_free(tls);
    return st;
}

/* `links` is NULL in a dry run. */
enum status link_setup_start(struct links *links, const struct conf *conf, uint64_t site, uint64_t cluster,
                             uint32_t incarnation)
{
    const struct conf_cluster_link *l = &conf->cluster.link;
    char                           *ca = conf_expand_path(conf, l->ssl_options.cacertfile);
    char                           *cert = conf_expand_path(conf, l->ssl_options.certfile);
    char                           *key = conf_expand_path(conf, l->ssl_options.keyfile);
    enum status                     st = ST_INVALID;
    struct links_config             config = { .site = site,
                                               .cluster = cluster,
                                               .incarnation = incarnation,
                                               .cluster_name = conf->cluster.name,
                                               .name = conf->node.name,
                                               .host = l->bind.host,
                                               .port = l->bind.port,
                                               .advertise = l->advertise,
                                               .feature = link_setup_feature(conf),
                                               .plain = !l->ssl_options.enable,
                                               .cacertfile = ca,
                                               .certfile = cert,
                                               .keyfile = key,
                                               .password = l->ssl_options.password,
                                               .peer_name = l->ssl_options.peer_name };

    follow_emqx_bind(conf, &config);
    if (links)
        link_check_follow_listeners(conf);
    if (uses_cookie(conf))
        config.cookie = conf->node.cookie;
    else if (!config.plain && !*config.peer_name)
        check_own_name(conf, &config);
    if (config.plain || (config.cookie ? cookie_is_usable(conf) : check_clients_are_kept_out(conf, ca, cert)))
        st = links ? links_start(links, &config) : load_credentials_only(&config);
    free(ca);
    free(cert);
    free(key);
    return st;
}

enum status link_setup_prepare(const struct conf *conf, const char *folder, bool is_member)
{
    struct file_path mark = file_join(folder, COOKIE_MARK);
    struct buffer    unwritten = {};
    bool             is_refused = relies_on_listener_files(conf, folder, is_member, &unwritten);

    buffer_fini(&unwritten);
    if (is_refused) {
        log_error(nullptr,
                  "cluster_link_files_not_written reason=\"links use the listeners' default files only if they "
                  "are written\" hint=\"`mainspring check` prints the lines to write\"");
        return ST_INVALID;
    }
    return uses_cookie(conf) && !file_exists(mark.text) ? file_replace(mark.text, VIEW(""), 0600) : ST_OK;
}

void link_setup_check(const struct conf *conf, struct conf_report *report)
{
    struct file_path    folder = file_join(conf->data_dir, "store");
    struct buffer       unwritten = {};
    struct cluster_file file;
    bool is_member = access(folder.text, X_OK) == 0 && cluster_file_read(folder.text, &file) == ST_OK &&
                                    file.state == CLUSTER_MEMBER;

    if (relies_on_listener_files(conf, folder.text, is_member, &unwritten))
        report_unwritten_files(conf, buffer_view(&unwritten), report);
    else if (link_setup_start(nullptr, conf, 0, 0, 0) == ST_OK && !is_member)
        (void)!link_setup_allows_bootstrap(conf);
    buffer_fini(&unwritten);
}

unsigned link_check_expected_nodes(const struct conf *conf)
{
    unsigned ordinal;

    if (!discovery_is_wanted(&conf->cluster))
        return 0;
    return conf->cluster.bootstrap_expect == 0 && discovery_ordinal(conf, &ordinal) ? 1
                                                                                    : discovery_expects(&conf->cluster);
}
