/* fuzz_certificate.c - anything as a client's certificate, as a revocation list, and as what a responder answers. */
#include <openssl/err.h>

#include "auth/x509/crl_read.h"
#include "auth/x509/ocsp.h"
#include "broker/core/transport/tls_cert.h"
#include "tests/fuzz/check.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

/* Names lie behind each other in the buffer, each ended by a NUL, and none has one inside. */
static void check_list(struct view list, const char *buf, size_t size)
{
    if (list.len == 0)
        return;
    CHECK(list.p >= buf && list.p + list.len <= buf + size);
    CHECK(list.p[0] != '\0' && list.p[list.len - 1] == '\0');
}

static void read_fields(X509 *cert, struct view der)
{
    char              text[256], digest[65], names[512];
    struct client_san san;

    if (tls_cert_common_name(cert, text, sizeof(text)))
        CHECK(strlen(text) > 0 && strlen(text) < sizeof(text));
    if (tls_cert_subject(cert, text, sizeof(text)) && tls_cert_issuer(cert, text, sizeof(text)))
        CHECK(strlen(text) < sizeof(text));
    if (tls_cert_serial(cert, text, sizeof(text)))
        CHECK(strspn(text, "-0123456789ABCDEF") == strlen(text));
    tls_cert_alternative_names(cert, names, sizeof(names), &san);
    check_list(san.dns, names, sizeof(names));
    check_list(san.ip, names, sizeof(names));
    check_list(san.email, names, sizeof(names));
    check_list(san.uri, names, sizeof(names));
    CHECK(tls_der_fingerprint(der, TLS_DIGEST_SHA256, digest) && strlen(digest) == 64);
    free(ocsp_responder_of(cert));
}

/* About a certificate that nobody could have signed an answer for. */
static void read_answer(struct view input)
{
    static X509        *issuer;
    static OCSP_CERTID *id;

    if (!issuer) {
        X509_NAME       *name = X509_NAME_new();
        ASN1_BIT_STRING *key = ASN1_BIT_STRING_new();
        ASN1_INTEGER    *serial = ASN1_INTEGER_new();

        issuer = X509_new();
        id = OCSP_cert_id_new(EVP_sha1(), name, key, serial);
        X509_NAME_free(name);
        ASN1_BIT_STRING_free(key);
        ASN1_INTEGER_free(serial);
    }
    CHECK(ocsp_read_reply(input, id, issuer).status == REVOCATION_UNKNOWN);
}

static void read_lists(struct view input)
{
    BIO      *pem = BIO_new_mem_buf(input.p, (int)input.len);
    X509_CRL *list;

    while ((list = crl_read_next(pem, &input)) != NULL) {
        CHECK(crl_is_understood(list) || X509_CRL_get_ext_count(list) > 0);
        X509_CRL_free(list);
    }
    BIO_free(pem);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    const unsigned char *p = data;
    struct view          input = { (const char *)data, size };
    X509                *cert = size ? d2i_X509(NULL, &p, (long)size) : NULL;

    if (cert)
        read_fields(cert, input);
    else
        read_answer(input);
    read_lists(input);
    X509_free(cert);
    ERR_clear_error();
    return 0;
}
