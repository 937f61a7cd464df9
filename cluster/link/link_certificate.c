/* link_certificate.c - see link_certificate.h. */
#include "cluster/link/link_certificate.h"

#include <openssl/err.h>
#include <openssl/x509v3.h>
#include <stdio.h>

#include "broker/lib/base/pem.h"

static bool subject_has(X509 *certificate, int nid, const char *wanted)
{
    char text[80];

    return X509_NAME_get_text_by_NID(X509_get_subject_name(certificate), nid, text, sizeof(text)) > 0 &&
           strcmp(text, wanted) == 0;
}

/* EMQX's releases have different sample keys under this one name. */
static bool is_sample_ca(X509 *ca)
{
    return subject_has(ca, NID_organizationName, "EMQ") && subject_has(ca, NID_commonName, "RootCA");
}

static bool has_name(X509 *certificate, const char *name)
{
    char below[512];

    (void)snprintf(below, sizeof(below), ".%s", name);
    return X509_check_ip_asc(certificate, name, 0) == 1 || X509_check_host(certificate, name, 0, 0, NULL) == 1 ||
           X509_check_host(certificate, below, 0, 0, NULL) == 1;
}

static enum link_certificate_fit fit_of(X509 *ca, X509 *certificate, struct view names)
{
    if (is_sample_ca(ca))
        return LINK_CERTIFICATE_SAMPLE;
    if (X509_check_purpose(certificate, X509_PURPOSE_SSL_CLIENT, 0) != 1 ||
        X509_check_purpose(certificate, X509_PURPOSE_SSL_SERVER, 0) != 1)
        return LINK_CERTIFICATE_ONE_PURPOSE;
    for (; names.len > 0; names = view_skip(names, strlen(names.p) + 1)) {
        if (names.p[0] && has_name(certificate, names.p))
            return LINK_CERTIFICATE_FITS;
    }
    return LINK_CERTIFICATE_OTHER_NAME;
}

bool link_certificate_names_other_node(const char *cacertfile, const char *certfile, struct view names)
{
    STACK_OF(X509) *chain = pem_load_certificates(certfile);
    X509           *ca = pem_take_first(pem_load_certificates(cacertfile));
    bool            is_other;

    (void)pem_sort_chain(chain, NULL);
    is_other = ca && chain && fit_of(ca, sk_X509_value(chain, 0), names) == LINK_CERTIFICATE_OTHER_NAME;
    X509_free(ca);
    pem_free_certificates(chain);
    ERR_clear_error();
    return is_other;
}

enum link_certificate_fit link_certificate_fit(const char *cacertfile, const char *certfile, struct view names)
{
    X509 *ca = pem_take_first(pem_load_certificates(cacertfile)),
         *certificate = pem_take_first(pem_load_certificates(certfile));
    enum link_certificate_fit fit = ca && certificate ? fit_of(ca, certificate, names) : LINK_CERTIFICATE_FITS;

    X509_free(ca);
    X509_free(certificate);
    ERR_clear_error();
    return fit;
}

static bool is_or_has_issued(X509 *ca, X509 *other)
{
    EVP_PKEY *key = X509_get0_pubkey(ca);

    return key && (EVP_PKEY_eq(key, X509_get0_pubkey(other)) == 1 ||
                   (X509_check_issued(ca, other) == X509_V_OK && X509_verify(other, key) == 1));
}

bool link_certificate_trusts_ca(const char *cacertfile, const char *other)
{
    STACK_OF(X509) *trusted = pem_load_certificates(cacertfile), *others = pem_load_certificates(other);
    bool            is_trusted = false;

    for (int i = 0; i < sk_X509_num(trusted); i++) {
        for (int k = 0; !is_trusted && k < sk_X509_num(others); k++)
            is_trusted = is_or_has_issued(sk_X509_value(trusted, i), sk_X509_value(others, k));
    }
    pem_free_certificates(trusted);
    pem_free_certificates(others);
    ERR_clear_error();
    return is_trusted;
}

void link_certificate_dns_names(const char *certfile, struct buffer *out)
{
    STACK_OF(X509) *chain = pem_load_certificates(certfile);
    GENERAL_NAMES  *names = nullptr;

    (void)pem_sort_chain(chain, nullptr);
    if (chain)
        names = X509_get_ext_d2i(sk_X509_value(chain, 0), NID_subject_alt_name, nullptr, nullptr);
    for (int i = 0; i < sk_GENERAL_NAME_num(names); i++) {
        const GENERAL_NAME *name = sk_GENERAL_NAME_value(names, i);

        if (name->type == GEN_DNS)
            buffer_printf(out, "%s%.*s", buffer_len(out) ? "," : "", ASN1_STRING_length(name->d.dNSName),
                          (const char *)ASN1_STRING_get0_data(name->d.dNSName));
    }
    GENERAL_NAMES_free(names);
    pem_free_certificates(chain);
    ERR_clear_error();
}
