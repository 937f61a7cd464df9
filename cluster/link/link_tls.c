/* link_tls.c - see link_tls.h. */
#include "cluster/link/link_tls.h"

#include <arpa/inet.h>
#include <errno.h>
#include <openssl/err.h>
#include <openssl/x509v3.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "broker/lib/base/buffer.h"
#include "broker/lib/base/key_ring.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/text_file.h"
#include "cluster/link/link_client_cas.h"
#include "cluster/link/link_psk.h"
#include "cluster/link/link_revocation.h"
#include "cluster/link/links.h"

enum { FILES = 3 };

struct link_tls {
    SSL_CTX        *ctx;
    char           *files[FILES];      /* authorities, certificate, key */
    char           *password;
    char           *peer_name;         /* "": none */
    struct link_psk *psk;              /* NULL: certificates are used */
    char           *own_name;          /* that the other nodes expect */
    uint64_t        stamp;             /* of the files */
};

static void append_names(struct buffer *out, X509 *certificate)
{
    GENERAL_NAMES *names = X509_get_ext_d2i(certificate, NID_subject_alt_name, NULL, NULL);
    char           text[INET6_ADDRSTRLEN];

    for (int i = 0; i < sk_GENERAL_NAME_num(names); i++) {
        const GENERAL_NAME *name = sk_GENERAL_NAME_value(names, i);
        const char         *separator = buffer_len(out) ? "," : "";

        if (name->type == GEN_DNS)
            buffer_printf(out, "%s%.*s", separator, name->d.dNSName->length, (const char *)name->d.dNSName->data);
        else if (name->type == GEN_IPADD && (name->d.ip->length == 4 || name->d.ip->length == 16) &&
                 inet_ntop(name->d.ip->length == 4 ? AF_INET : AF_INET6, name->d.ip->data, text, sizeof(text)))
            buffer_printf(out, "%s%s", separator, text);
    }
    GENERAL_NAMES_free(names);
}

/* Changes no verdict. */
static int log_name_mismatch(int verified, X509_STORE_CTX *store)
{
    int                error = X509_STORE_CTX_get_error(store);
    X509_VERIFY_PARAM *wanted = X509_STORE_CTX_get0_param(store);
    struct buffer      names;
    char              *address;

    if (verified || (error != X509_V_ERR_HOSTNAME_MISMATCH && error != X509_V_ERR_IP_ADDRESS_MISMATCH))
        return verified;
    address = error == X509_V_ERR_IP_ADDRESS_MISMATCH ? X509_VERIFY_PARAM_get1_ip_asc(wanted) : NULL;
    buffer_init(&names);
    append_names(&names, X509_STORE_CTX_get0_cert(store));
    log_limited(LOG_WARN, NULL,
                "cluster_peer_name_mismatch expected=%s presented=\"%.*s\" "
                "hint=\"set cluster.link.ssl_options.peer_name to a name that all node certificates contain\"",
                address ? address : X509_VERIFY_PARAM_get0_host(wanted, 0), VIEW_ARG(buffer_view(&names)));
    buffer_fini(&names);
    OPENSSL_free(address);
    return verified;
}

static link_revocation_fn *revocation_check;

void link_revocation_set_check(link_revocation_fn *check)
{
    revocation_check = check;
}

static int revocation_error(const STACK_OF(X509) *chain)
{
    return revocation_check && chain ? revocation_check(chain) : X509_V_OK;
}

bool link_tls_peer_is_revoked(const SSL *ssl)
{
    return revocation_error(SSL_get0_verified_chain(ssl)) == X509_V_ERR_CERT_REVOKED;
}

/* OpenSSL reports depth 0 last, when it has verified the whole chain. */
static int verify_peer(int verified, X509_STORE_CTX *store)
{
    bool is_whole = verified && X509_STORE_CTX_get_error_depth(store) == 0;
    int  error = is_whole ? revocation_error(X509_STORE_CTX_get0_chain(store)) : X509_V_OK;

    if (is_whole && link_client_cas_are_in(X509_STORE_CTX_get0_chain(store))) {
        log_limited(LOG_WARN, nullptr,
                    "cluster_peer_has_client_certificate reason=\"a listener trusts its CA for clients\" "
                    "hint=\"if it is a node, give the nodes a CA of their own, or set "
                    "cluster.link.ssl_options.peer_name\"");
        error = X509_V_ERR_CERT_REJECTED;
    }
    if (error != X509_V_OK) {
        X509_STORE_CTX_set_error(store, error);
        return 0;
    }
    return log_name_mismatch(verified, store);
}

static bool configure_protocol(SSL_CTX *ctx)
{
    SSL_CTX_set_verify(ctx, SSL_VERIFY_PEER | SSL_VERIFY_FAIL_IF_NO_PEER_CERT, verify_peer);
    (void)SSL_CTX_set_mode(ctx, SSL_MODE_ENABLE_PARTIAL_WRITE | SSL_MODE_ACCEPT_MOVING_WRITE_BUFFER);
    (void)SSL_CTX_set_session_cache_mode(ctx, SSL_SESS_CACHE_OFF);
    (void)SSL_CTX_set_num_tickets(ctx, 0);
    return SSL_CTX_set_min_proto_version(ctx, TLS1_3_VERSION) == 1;
}

static struct key_pair_error configure(const struct link_tls *t, SSL_CTX *ctx)
{
    const struct key_pair_files files = { KEY_FOR_NODE, t->files[1], t->files[2], t->password, t->files[0], t->own_name };
    struct key_pair             pair;
    struct key_pair_error       error;

    /* The CA may be an intermediate one. Its root, which signs other things too, then need not be trusted. */
    (void)X509_STORE_set_flags(SSL_CTX_get_cert_store(ctx), X509_V_FLAG_PARTIAL_CHAIN);
    if (!key_pair_trust(SSL_CTX_get_cert_store(ctx), t->files[0]))
        return (struct key_pair_error){ "cacertfile", access(t->files[0], R_OK) != 0 ? strerror(errno) : "expected PEM, DER or P7B" };
    error = key_ring_load(&files, &pair);
    if (!error.reason && !key_pair_use(&pair, ctx))
        error = (struct key_pair_error){ "certfile", "the certificate has a weak signature or key" };
    key_pair_fini(&pair);
    return error;
}

/* Verifies this node's certificate as its peers will, assuming that they have the same CA file and peer_name. */
static void check_own_certificate(const struct link_tls *t, SSL_CTX *ctx)
{
    X509_STORE_CTX *store = X509_STORE_CTX_new();
    STACK_OF(X509) *chain = NULL;

    (void)SSL_CTX_get0_chain_certs(ctx, &chain);
    if (store && X509_STORE_CTX_init(store, SSL_CTX_get_cert_store(ctx), SSL_CTX_get0_certificate(ctx), chain) == 1) {
        if (t->peer_name[0])
            (void)X509_VERIFY_PARAM_set1_host(X509_STORE_CTX_get0_param(store), t->peer_name, 0);
        if (X509_verify_cert(store) != 1)
            log_warn(NULL, "cluster_own_certificate_invalid certfile=%s reason=\"%s\"", t->files[1],
                     X509_verify_cert_error_string(X509_STORE_CTX_get_error(store)));
    }
    X509_STORE_CTX_free(store);
    ERR_clear_error();
}

static SSL_CTX *read_files(const struct link_tls *t)
{
    SSL_CTX *ctx = SSL_CTX_new(TLS_method());
    struct key_pair_error error = { "enable", "OpenSSL lacks TLS 1.3" };

    if (ctx && configure_protocol(ctx))
        error = configure(t, ctx);
    ERR_clear_error();
    if (!error.reason) {
        check_own_certificate(t, ctx);
        return ctx;
    }
    log_error(
        NULL,
        "cluster_certificates_unusable cacertfile=%s certfile=%s keyfile=%s reason=\"cluster.link.ssl_options.%s: %s\" "
        "hint=\"correct the files in cluster.link.ssl_options\"",
        t->files[0], t->files[1], t->files[2], error.setting, error.reason);
    SSL_CTX_free(ctx);
    return NULL;
}

/* Whether a file is another than last time. */
static bool look_at_files(struct link_tls *t)
{
    uint64_t before = t->stamp;

    t->stamp = key_ring_late_renewals();
    for (unsigned i = 0; i < FILES; i++)
        t->stamp = text_file_stamp(t->files[i], t->stamp);
    return t->stamp != before;
}

static char *expected_name(const struct links_config *c)
{
    const char *at = c->name ? strchr(c->name, '@') : NULL;

    if (c->peer_name && *c->peer_name)
        return mem_strdup(c->peer_name);
    if (c->advertise && *c->advertise)
        return mem_strndup((struct view){ c->advertise, strcspn(c->advertise, ":") });
    if (c->host && *c->host && strcmp(c->host, "0.0.0.0") != 0 && strcmp(c->host, "::") != 0)
        return mem_strdup(c->host);
    return mem_strdup(at ? at + 1 : "");
}

/* The context trusts no CA and has no certificate, so a handshake without the key fails on both sides. */
static SSL_CTX *use_cookie(struct link_tls *t, const struct links_config *c)
{
    SSL_CTX *ctx = SSL_CTX_new(TLS_method());

    if (ctx && configure_protocol(ctx))
        t->psk = link_psk_new(ctx, c->cookie, c->cluster_name ? c->cluster_name : "");
    if (t->psk)
        return ctx;
    SSL_CTX_free(ctx);
    return NULL;
}

enum status link_tls_new(const struct links_config *c, struct link_tls **out)
{
    struct link_tls *t = mem_zalloc(sizeof(*t));

    t->files[0] = mem_strdup(c->cacertfile ? c->cacertfile : "");
    t->files[1] = mem_strdup(c->certfile ? c->certfile : "");
    t->files[2] = mem_strdup(c->keyfile ? c->keyfile : "");
    t->password = mem_strdup(c->password ? c->password : "");
    (void)look_at_files(t);
    t->peer_name = mem_strdup(c->peer_name ? c->peer_name : "");
    t->own_name = expected_name(c);
    t->ctx = c->cookie ? use_cookie(t, c) : read_files(t);
    if (!t->ctx) {
        link_tls_free(t);
        return ST_INVALID;
    }
    *out = t;
    return ST_OK;
}

void link_tls_free(struct link_tls *t)
{
    if (!t)
        return;
    SSL_CTX_free(t->ctx);
    for (unsigned i = 0; i < FILES; i++)
        free(t->files[i]);
    free(t->password);
    free(t->peer_name);
    free(t->own_name);
    link_psk_free(t->psk);
    free(t);
}

void link_tls_refresh(struct link_tls *t)
{
    SSL_CTX *ctx = !t->psk && look_at_files(t) ? read_files(t) : NULL;

    if (!ctx)
        return;
    SSL_CTX_free(t->ctx);    /* connections have their own reference */
    t->ctx = ctx;
    log_info(NULL, "cluster_certificates_read certfile=%s", t->files[1]);
}

SSL *link_tls_ssl(struct link_tls *t, const char *host, bool or_below)
{
    SSL          *ssl = SSL_new(t->ctx);
    unsigned char address[16];
    char          below[512];

    if (ssl && t->psk && !host)    /* OpenSSL accepts no key where it is to ask for a certificate */
        SSL_set_verify(ssl, SSL_VERIFY_NONE, NULL);
    if (*t->peer_name) {
        host = t->peer_name;
        or_below = false;
    }
    if (!ssl || !host || t->psk)
        return ssl;
    if (inet_pton(AF_INET, host, address) == 1 || inet_pton(AF_INET6, host, address) == 1) {
        (void)X509_VERIFY_PARAM_set1_ip_asc(SSL_get0_param(ssl), host);
    } else {
        (void)SSL_set1_host(ssl, host);
        (void)SSL_set_tlsext_host_name(ssl, host);
        if (or_below && snprintf(below, sizeof(below), ".%s", host) < (int)sizeof(below))
            (void)SSL_add1_host(ssl, below);
    }
    return ssl;
}
