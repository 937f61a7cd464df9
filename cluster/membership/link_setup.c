/* link_setup.c - from cluster.link.* and node.cookie to running links. */
#include <stdlib.h>

#include "broker/lib/base/log.h"
#include "cluster/link/link_tls.h"
#include "cluster/membership/link_check.h"
#include "cluster/membership/membership_parts.h"
#include "storage/db/file.h"

uint16_t link_setup_feature(const struct conf *conf)
{
    uint16_t level = (uint16_t)conf->cluster.link.feature_level;

    return level ? level : LINK_FEATURE;
}

static bool is_unset(const char *setting, const char *default_path)
{
    return !*setting || strcmp(setting, default_path) == 0;
}

/* A file that the operator named must exist: falling back to the cookie would hide the mistake. */
static bool uses_certificates(const struct conf_cluster_ssl *ssl, const struct links_config *paths)
{
    if (!is_unset(ssl->cacertfile, "${EMQX_ETC_DIR}/certs/cacert.pem") ||
        !is_unset(ssl->certfile, "${EMQX_ETC_DIR}/certs/cert.pem") ||
        !is_unset(ssl->keyfile, "${EMQX_ETC_DIR}/certs/key.pem"))
        return true;
    return file_exists(paths->cacertfile) && file_exists(paths->certfile) && file_exists(paths->keyfile);
}

static bool cookie_is_usable(const struct conf *conf, const char *certfile)
{
    const char *cookie = conf->node.cookie;
    bool        is_public = strcmp(cookie, "emqxsecretcookie") == 0 || strcmp(cookie, "emqx50elixir") == 0;

    if (!*cookie || (is_public && conf->profile == CONF_PROFILE_SECURE)) {
        log_error(
            NULL,
            "cluster_link_credentials_missing certfile=%s reason=\"there are no link certificates, and node.cookie "
            "is %s\" hint=\"set node.cookie to the same long random secret on all nodes, or set cacertfile, "
            "certfile and keyfile in cluster.link.ssl_options\"",
            certfile, is_public ? "EMQX's default, which the secure profile refuses" : "not set");
        return false;
    }
    if (is_public)
        log_warn(NULL, "cluster_cookie_is_default hint=\"anybody who can reach cluster.link.bind can join the cluster: "
                       "set node.cookie\"");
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

    if (!config.plain && !uses_certificates(&l->ssl_options, &config))
        config.cookie = conf->node.cookie;
    if (!config.cookie || cookie_is_usable(conf, cert))
        st = links ? links_start(links, &config) : load_credentials_only(&config);
    free(ca);
    free(cert);
    free(key);
    return st;
}

void link_setup_check(const struct conf *conf)
{
    (void)!link_setup_start(NULL, conf, 0, 0, 0);
}
