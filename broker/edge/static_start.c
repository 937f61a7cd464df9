/*
 * static_start.c - keeps the static file independent of the host's libraries. Linked into mainspring-edge only.
 *
 * A static program that loads a shared library also loads a second C library, and usually crashes.
 */
#include <malloc.h>
#include <nss.h>
#include <openssl/crypto.h>
#include <stdlib.h>
#include <unistd.h>

#include "broker/lib/base/base.h"

/* OpenSSL's providers and engines (the linker's --wrap). */
void *__wrap_dlopen(const char *file, int flags);    /* NOLINT(bugprone-reserved-identifier,cert-dcl*) */
void *__wrap_dlopen(UNUSED const char *file, UNUSED int flags)    /* NOLINT(bugprone-reserved-identifier,cert-dcl*) */
{
    return NULL;
}

/* Debian's OpenSSL looks in /usr/lib/ssl, which other distributions and an image from scratch do not have. */
static void find_ca_bundle(void)
{
    static const char *const bundles[] = { "/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt",
                                           "/etc/ssl/ca-bundle.pem", "/etc/ssl/cert.pem" };

    for (size_t i = 0; i < ARRAY_LEN(bundles); i++) {
        if (access(bundles[i], R_OK) == 0)
            (void)setenv("SSL_CERT_FILE", bundles[i], 0);
    }
}

__attribute__((constructor)) static void prepare_static_program(void)
{
    (void)__nss_configure_lookup("hosts", "files dns");
    (void)__nss_configure_lookup("passwd", "files");
    (void)__nss_configure_lookup("group", "files");
    (void)__nss_configure_lookup("services", "files");
    (void)mallopt(M_ARENA_MAX, 2);
    (void)mallopt(M_MMAP_THRESHOLD, 512 * KIB); /* else it grows, and large freed blocks stay in the heap */
    find_ca_bundle();
    (void)OPENSSL_init_crypto(OPENSSL_INIT_NO_LOAD_CONFIG, NULL);
}
