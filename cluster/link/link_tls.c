/* link_tls.c - see link_tls.h. */
#include "cluster/link/link_tls.h"

#include <arpa/inet.h>
#include <openssl/err.h>
#include <openssl/x509v3.h>
#include <stdlib.h>
#include <sys/stat.h>

#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "cluster/link/links.h"

enum { FILES = 3 };

struct link_tls {
    SSL_CTX        *ctx;
    char           *files[FILES];      /* authorities, certificate, key */
    char           *password;
    struct timespec changed[FILES];
};

static int give_password(char *buf, int size, int writing, void *password)
{
    size_t len = strlen(password);

    (void)writing;
    if (len == 0 || len > (size_t)size)
        return -1;
    memcpy(buf, password, len);
    return (int)len;
}

static bool configure(const struct link_tls *t, SSL_CTX *ctx)
{
    SSL_CTX_set_default_passwd_cb(ctx, give_password);
    SSL_CTX_set_default_passwd_cb_userdata(ctx, t->password);
    SSL_CTX_set_verify(ctx, SSL_VERIFY_PEER | SSL_VERIFY_FAIL_IF_NO_PEER_CERT, NULL);
    (void)SSL_CTX_set_mode(ctx, SSL_MODE_ENABLE_PARTIAL_WRITE | SSL_MODE_ACCEPT_MOVING_WRITE_BUFFER);
    (void)SSL_CTX_set_session_cache_mode(ctx, SSL_SESS_CACHE_OFF);
    (void)SSL_CTX_set_num_tickets(ctx, 0);
    return SSL_CTX_set_min_proto_version(ctx, TLS1_3_VERSION) == 1 && SSL_CTX_load_verify_file(ctx, t->files[0]) == 1 &&
           SSL_CTX_use_certificate_chain_file(ctx, t->files[1]) == 1 &&
           SSL_CTX_use_PrivateKey_file(ctx, t->files[2], SSL_FILETYPE_PEM) == 1 && SSL_CTX_check_private_key(ctx) == 1;
}

static SSL_CTX *read_files(const struct link_tls *t)
{
    SSL_CTX *ctx = SSL_CTX_new(TLS_method());
    char     reason[256];

    ERR_clear_error();
    if (ctx && configure(t, ctx))
        return ctx;
    ERR_error_string_n(ERR_peek_last_error(), reason, sizeof(reason));
    ERR_clear_error();
    log_error(NULL, "cluster_certificates_unusable cacertfile=%s certfile=%s keyfile=%s reason=\"%s\"", t->files[0],
              t->files[1], t->files[2], reason);
    SSL_CTX_free(ctx);
    return NULL;
}

/* Whether a file is another than last time. */
static bool look_at_files(struct link_tls *t)
{
    bool newer = false;

    for (unsigned i = 0; i < FILES; i++) {
        struct stat st;

        if (stat(t->files[i], &st) != 0)
            continue;
        newer |= st.st_mtim.tv_sec != t->changed[i].tv_sec || st.st_mtim.tv_nsec != t->changed[i].tv_nsec;
        t->changed[i] = st.st_mtim;
    }
    return newer;
}

enum status link_tls_new(const struct links_config *c, struct link_tls **out)
{
    struct link_tls *t = mem_zalloc(sizeof(*t));

    t->files[0] = mem_strdup(c->cacertfile ? c->cacertfile : "");
    t->files[1] = mem_strdup(c->certfile ? c->certfile : "");
    t->files[2] = mem_strdup(c->keyfile ? c->keyfile : "");
    t->password = mem_strdup(c->password ? c->password : "");
    (void)look_at_files(t);
    t->ctx = read_files(t);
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
    free(t);
}

void link_tls_refresh(struct link_tls *t)
{
    SSL_CTX *ctx = look_at_files(t) ? read_files(t) : NULL;

    if (!ctx)
        return;
    SSL_CTX_free(t->ctx);    /* connections have their own reference */
    t->ctx = ctx;
    log_info(NULL, "cluster_certificates_read certfile=%s", t->files[1]);
}

SSL *link_tls_ssl(struct link_tls *t, const char *host)
{
    SSL           *ssl = SSL_new(t->ctx);
    unsigned char  address[16];

    if (!ssl || !host)
        return ssl;
    if (inet_pton(AF_INET, host, address) == 1 || inet_pton(AF_INET6, host, address) == 1) {
        (void)X509_VERIFY_PARAM_set1_ip_asc(SSL_get0_param(ssl), host);
    } else {
        (void)SSL_set1_host(ssl, host);
        (void)SSL_set_tlsext_host_name(ssl, host);
    }
    return ssl;
}
