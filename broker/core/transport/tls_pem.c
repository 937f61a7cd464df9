/* tls_pem.c - see tls_pem.h. */
#include "broker/core/transport/tls_pem.h"

#include <openssl/bio.h>
#include <openssl/err.h>
#include <openssl/evp.h>
#include <openssl/pem.h>
#include <openssl/x509.h>
#include <string.h>

static bool is_pem_text(const char *s)
{
    return strstr(s, "-----BEGIN ") != NULL;
}

BIO *tls_pem_open(const char *path_or_text)
{
    return is_pem_text(path_or_text) ? BIO_new_mem_buf(path_or_text, -1) : BIO_new_file(path_or_text, "re");
}

const char *tls_pem_shown(const char *path_or_text)
{
    return is_pem_text(path_or_text) ? "(PEM text)" : path_or_text;
}

static int give_password(char *buf, int size, int writing, void *password)
{
    size_t len = password ? strlen(password) : 0;

    (void)writing;
    if (len == 0 || len > (size_t)size)
        return -1;
    memcpy(buf, password, len);
    return (int)len;
}

/* Reading past the last PEM block ends with this error, which is none. */
static bool at_end_of_pem(void)
{
    unsigned long code = ERR_peek_last_error();
    bool          end = ERR_GET_LIB(code) == ERR_LIB_PEM && ERR_GET_REASON(code) == PEM_R_NO_START_LINE;

    if (end)
        ERR_clear_error();
    return end;
}

bool tls_pem_use_chain(SSL_CTX *ctx, const char *source)
{
    BIO  *bio = tls_pem_open(source);
    X509 *cert = bio ? PEM_read_bio_X509_AUX(bio, NULL, NULL, NULL) : NULL;
    bool  good = cert && SSL_CTX_use_certificate(ctx, cert) == 1;

    X509_free(cert);
    if (good)
        good = SSL_CTX_clear_chain_certs(ctx) == 1;
    while (good && (cert = PEM_read_bio_X509(bio, NULL, NULL, NULL)) != NULL) {
        if (SSL_CTX_add0_chain_cert(ctx, cert) != 1) {
            X509_free(cert);
            good = false;
        }
    }
    good = good && at_end_of_pem();
    BIO_free(bio);
    return good;
}

bool tls_pem_use_key(SSL_CTX *ctx, const char *source, const char *password)
{
    BIO      *bio = tls_pem_open(source);
    EVP_PKEY *key = bio ? PEM_read_bio_PrivateKey(bio, NULL, give_password, (void *)(uintptr_t)password) : NULL;
    bool      good = key && SSL_CTX_use_PrivateKey(ctx, key) == 1 && SSL_CTX_check_private_key(ctx) == 1;

    EVP_PKEY_free(key);
    BIO_free(bio);
    return good;
}

bool tls_pem_use_authorities(SSL_CTX *ctx, const char *source)
{
    X509_STORE *store = SSL_CTX_get_cert_store(ctx);
    BIO        *bio = tls_pem_open(source);
    X509       *cert;
    unsigned    count = 0;
    bool        good = bio != NULL;

    while (good && (cert = PEM_read_bio_X509(bio, NULL, NULL, NULL)) != NULL) {
        good = X509_STORE_add_cert(store, cert) == 1 && SSL_CTX_add_client_CA(ctx, cert) == 1;
        count++;
        X509_free(cert);
    }
    good = good && count > 0 && at_end_of_pem();
    BIO_free(bio);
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
    return reason ? reason : "not usable";
}
