/* tls_names.c - see tls_names.h. */
#include "broker/core/transport/tls_names.h"

#include <openssl/err.h>
#include <pthread.h>
#include <stdlib.h>
#include <strings.h>

#include "broker/core/transport/tls_cert.h"
#include "broker/core/transport/tls_pem.h"
#include "broker/core/transport/tls_sites.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "conf/settings/features/bundles.h"

#define NAMES_BYTES 4096    /* of names a certificate brings itself */

struct named {
    SSL_CTX    *holder;    /* of certificate, key and chain; nobody shakes hands with it */
    struct view names;     /* each ended by a NUL; owned */
};

struct names {
    size_t       count;
    struct named certs[];
};

/* ---- choosing ---- */

/* "*.plant.example" stands for one label, as in a certificate (RFC 6125, 6.4.3). */
static bool is_in_domain(const char *host, const char *pattern)
{
    const char *dot = strchr(host, '.');

    return strncmp(pattern, "*.", 2) == 0 && dot && dot > host && strcasecmp(dot, pattern + 1) == 0;
}

static bool bears_name(const struct named *n, const char *host, bool (*matches)(const char *host, const char *name))
{
    for (struct view rest = n->names; rest.len > 0; rest = view_skip(rest, strlen(rest.p) + 1)) {
        if (matches(host, rest.p))
            return true;
    }
    return false;
}

static bool is_same(const char *host, const char *name)
{
    return strcasecmp(host, name) == 0;
}

static const struct named *find(const struct names *names, const char *host)
{
    for (size_t i = 0; i < names->count; i++) {
        if (bears_name(&names->certs[i], host, is_same))
            return &names->certs[i];
    }
    for (size_t i = 0; i < names->count; i++) {
        if (bears_name(&names->certs[i], host, is_in_domain))
            return &names->certs[i];
    }
    return NULL;
}

static int on_server_name(SSL *ssl, int *alert, void *arg)
{
    const char         *host = SSL_get_servername(ssl, TLSEXT_NAMETYPE_host_name);
    const struct named *n = host ? find(arg, host) : NULL;
    STACK_OF(X509)     *chain = NULL;
    X509               *cert;

    if (!n || tls_is_site_handshake(ssl))
        return SSL_TLSEXT_ERR_NOACK;
    cert = SSL_CTX_get0_certificate(n->holder);
    (void)SSL_CTX_get0_chain_certs(n->holder, &chain);
    SSL_certs_clear(ssl);    /* or a key of another type than this one's would stay beside it */
    if (SSL_use_cert_and_key(ssl, cert, SSL_CTX_get0_privatekey(n->holder), chain, 1) == 1)
        return SSL_TLSEXT_ERR_OK;
    *alert = SSL_AD_INTERNAL_ERROR;
    return SSL_TLSEXT_ERR_ALERT_FATAL;
}

/* ---- reading ---- */

static struct view configured_names(const struct conf_strings *list)
{
    size_t len = 0;
    char  *all;
    char  *at;

    for (size_t i = 0; i < list->count; i++)
        len += strlen(list->items[i]) + 1;
    at = all = mem_alloc(len);
    for (size_t i = 0; i < list->count; i++) {
        size_t size = strlen(list->items[i]) + 1;

        memcpy(at, list->items[i], size);
        at += size;
    }
    return (struct view){ all, len };
}

static struct view own_names(const X509 *cert)
{
    char              buf[NAMES_BYTES];
    struct client_san san;
    char             *copy;

    tls_cert_alternative_names(cert, buf, sizeof(buf), &san);
    copy = mem_alloc(max_size(san.dns.len, 1));
    if (san.dns.len)
        memcpy(copy, san.dns.p, san.dns.len);
    return (struct view){ copy, san.dns.len };
}

static void leave_out(const char *name, size_t number, const char *option, const char *value, const char *reason)
{
    log_warn(NULL, "tls_sni_certificate_left_out name=%s number=%zu option=%s value=\"%.200s\" reason=\"%s\"", name,
             number, option, value, reason);
    ERR_clear_error();
}

static bool read_one(SSL_CTX *ctx, const struct conf_sni_cert *conf, const char *cacertfile, const char *name,
                     size_t number, struct named *out)
{
    const struct conf_strings *wanted = &conf->server_names;
    SSL_CTX                   *holder = SSL_CTX_new(TLS_server_method());
    struct view                names;
    const struct key_pair_files files = { KEY_FOR_SERVER, conf->certfile, conf->keyfile, conf->password, cacertfile, NULL };
    struct key_pair_error       error = { "certfile", "not usable" };

    if (holder) {
        SSL_CTX_set_security_level(holder, SSL_CTX_get_security_level(ctx));
        error = tls_pem_use_pair(holder, &files, true);
    }
    if (error.reason) {
        leave_out(name, number, error.setting,
                  tls_pem_shown(strcmp(error.setting, "keyfile") == 0 ? conf->keyfile : conf->certfile), error.reason);
        goto failed;
    }
    names = wanted->count ? configured_names(wanted) : own_names(SSL_CTX_get0_certificate(holder));
    if (names.len == 0) {
        free((char *)(uintptr_t)names.p);
        leave_out(name, number, "server_names", "", "the certificate has no DNS name");
        goto failed;
    }
    SSL_CTX_set1_cert_store(holder, SSL_CTX_get_cert_store(ctx));
    tls_pem_complete_chain(holder);
    *out = (struct named){ holder, names };
    return true;
failed:
    SSL_CTX_free(holder);
    return false;
}

static bool read_bundle(SSL_CTX *ctx, const struct conf_ssl_options *o, const char *name, size_t i, struct named *out)
{
    const struct conf_value *managed = o->managed_certs;
    char                *sni = mem_strdup(conf_bundle_sni(managed, i));
    struct conf_sni_cert files = { .server_names = { .items = &sni, .count = *sni ? 1 : 0 },
                                       .certfile = conf_bundle_path(conf_bundle_name(managed, i), BUNDLE_CHAIN),
                                       .keyfile = conf_bundle_path(conf_bundle_name(managed, i), BUNDLE_KEY),
                                       .password = (char[]){ "" } };
    bool                 ok = files.certfile && files.keyfile && read_one(ctx, &files, o->cacertfile, name, i + 1, out);

    free(files.certfile);
    free(files.keyfile);
    free(sni);
    return ok;
}

/* ---- the SSL_CTX's ---- */

static int            names_index = -1;
static pthread_once_t names_index_once = PTHREAD_ONCE_INIT;

static void names_free(struct names *names)
{
    for (size_t i = 0; names && i < names->count; i++) {
        SSL_CTX_free(names->certs[i].holder);
        free((char *)(uintptr_t)names->certs[i].names.p);
    }
    free(names);
}

static void free_with_context(void *parent, void *ptr, CRYPTO_EX_DATA *ad, int index, long argl, void *argp)
{
    (void)parent;
    (void)ad;
    (void)index;
    (void)argl;
    (void)argp;
    names_free(ptr);
}

static void make_index(void)
{
    names_index = SSL_CTX_get_ex_new_index(0, NULL, NULL, NULL, free_with_context);
}

void tls_names_attach(SSL_CTX *ctx, const struct conf_ssl_options *o, const char *name)
{
    size_t        bundles = conf_bundle_count(o->managed_certs);
    struct names *names;

    (void)SSL_CTX_set_tlsext_servername_callback(ctx, NULL);    /* libwebsockets has put one of its own here */
    if (o->sni_certs_count == 0 && bundles < 2)
        return;
    (void)pthread_once(&names_index_once, make_index);
    ERR_clear_error();
    names = mem_zalloc(sizeof(*names) + (bundles + o->sni_certs_count) * sizeof(names->certs[0]));
    for (size_t i = 0; i < bundles; i++) {
        if ((i > 0 || *conf_bundle_sni(o->managed_certs, 0)) &&
            read_bundle(ctx, o, name, i, &names->certs[names->count]))
            names->count++;
    }
    for (size_t i = 0; i < o->sni_certs_count; i++) {
        if (read_one(ctx, &o->sni_certs[i], o->cacertfile, name, i + 1, &names->certs[names->count]))
            names->count++;
    }
    if (names_index < 0 || SSL_CTX_set_ex_data(ctx, names_index, names) != 1) {
        names_free(names);
        return;
    }
    (void)SSL_CTX_set_tlsext_servername_callback(ctx, on_server_name);
    (void)SSL_CTX_set_tlsext_servername_arg(ctx, names);
}

SSL_CTX *tls_names_holder(const SSL_CTX *ctx, size_t i)
{
    const struct names *names = names_index < 0 ? NULL : SSL_CTX_get_ex_data(ctx, names_index);

    return names && i < names->count ? names->certs[i].holder : NULL;
}
