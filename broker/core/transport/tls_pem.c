/* tls_pem.c - see tls_pem.h. */
#include "broker/core/transport/tls_pem.h"

#include <openssl/err.h>
#include <openssl/evp.h>
#include <openssl/x509.h>
#include <string.h>

#include "broker/lib/base/key_ring.h"
#include "broker/lib/base/pem.h"

const char *tls_pem_shown(const char *path_or_text)
{
    return pem_is_text(path_or_text) ? "(PEM text)" : path_or_text;
}

struct key_pair_error tls_pem_use_pair(SSL_CTX *ctx, const struct key_pair_files *files, bool may_keep_previous)
{
    struct key_pair       pair;
    struct key_pair_error error = key_ring_load(files, &pair);

    if (pair.key && (!error.reason || may_keep_previous))
        error = (struct key_pair_error){ "certfile", key_pair_use(&pair, ctx) ? NULL : tls_pem_failure() };
    key_pair_fini(&pair);
    return error;
}

bool tls_pem_use_authorities(SSL_CTX *ctx, const char *source)
{
    STACK_OF(X509) *all = pem_load_certificates(source);
    bool            good = all != NULL;

    for (int i = 0; good && i < sk_X509_num(all); i++) {
        X509 *cert = sk_X509_value(all, i);

        good = X509_STORE_add_cert(SSL_CTX_get_cert_store(ctx), cert) == 1 && SSL_CTX_add_client_CA(ctx, cert) == 1;
    }
    pem_free_certificates(all);
    return good;
}

void tls_pem_complete_chain(SSL_CTX *ctx)
{
    STACK_OF(X509) *chain = NULL;

    if (SSL_CTX_get0_chain_certs(ctx, &chain) == 1 && sk_X509_num(chain) > 0)
        return;
    (void)SSL_CTX_build_cert_chain(ctx, SSL_BUILD_CHAIN_FLAG_NO_ROOT | SSL_BUILD_CHAIN_FLAG_IGNORE_ERROR |
                                            SSL_BUILD_CHAIN_FLAG_CLEAR_ERROR);
}

const char *tls_pem_failure(void)
{
    unsigned long first = ERR_peek_error(), last = ERR_peek_last_error();
    const char   *reason = last ? ERR_reason_error_string(last) : NULL;
    int           code = ERR_GET_LIB(last) == ERR_LIB_SSL ? ERR_GET_REASON(last) : 0;

    if (ERR_SYSTEM_ERROR(first))
        return strerror(ERR_GET_REASON(first));
    if (code == SSL_R_CA_MD_TOO_WEAK || code == SSL_R_EE_KEY_TOO_SMALL || code == SSL_R_CA_KEY_TOO_SMALL)
        return "the certificate has a weak signature or key; renew it, or set ssl_options.allow_weak_certificates";
    if (ERR_GET_LIB(last) == ERR_LIB_ASN1)
        return "expected PEM, or certificates as DER or P7B; only certfile may be PFX";
    return reason ? reason : "not usable";
}
