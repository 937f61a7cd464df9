/* tls_name.c - see tls_name.h. */
#include "broker/lib/client/tls_name.h"

#include <openssl/err.h>
#include <openssl/x509_vfy.h>

bool tls_name_is_set(const struct http_tls *tls)
{
    return tls->server_name && tls->server_name[0];
}

bool tls_name_is_disabled(const struct http_tls *tls)
{
    return tls->server_name && strcmp(tls->server_name, "disable") == 0;
}

/* libcurl sets the URL's host after it has shown us the SSL_CTX, so the name is replaced as the handshake begins. */
static void send_name(const SSL *ssl, int where, int result)
{
    const struct http_tls *tls = SSL_CTX_get_app_data(SSL_get_SSL_CTX(ssl));

    (void)result;
    if ((where & SSL_CB_HANDSHAKE_START) && SSL_in_before(ssl))
        (void)SSL_set_tlsext_host_name((SSL *)(uintptr_t)ssl,
                                       tls_name_is_disabled(tls) ? NULL : (char *)(uintptr_t)tls->server_name);
}

bool tls_name_apply(SSL_CTX *ctx, const struct http_tls *tls)
{
    X509_VERIFY_PARAM *param = SSL_CTX_get0_param(ctx);

    if (SSL_CTX_set_app_data(ctx, (void *)(uintptr_t)tls) != 1)
        return false;
    SSL_CTX_set_info_callback(ctx, send_name);
    if (tls_name_is_disabled(tls) || X509_VERIFY_PARAM_set1_ip_asc(param, tls->server_name) == 1)
        return true;
    ERR_clear_error();
    return X509_VERIFY_PARAM_set1_host(param, tls->server_name, 0) == 1;
}
