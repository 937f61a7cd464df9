/* tls_cert.c - see tls_cert.h. */
#include "broker/core/transport/tls_cert.h"

#include <arpa/inet.h>
#include <ctype.h>
#include <openssl/bio.h>
#include <openssl/evp.h>
#include <openssl/pem.h>
#include <openssl/x509v3.h>

#include "broker/lib/base/mem.h"
#include "broker/lib/base/text/hex.h"

/* ---- names ---- */

/* Several Common Names are joined by commas, in the certificate's order, as EMQX joins them. */
bool tls_cert_common_name(const X509 *cert, char *out, size_t size)
{
    const X509_NAME *subject = X509_get_subject_name(cert);
    size_t           used = 0;

    for (int at = -1; (at = X509_NAME_get_index_by_NID(subject, NID_commonName, at)) >= 0;) {
        unsigned char *utf8 = NULL;
        int            len = ASN1_STRING_to_UTF8(&utf8, X509_NAME_ENTRY_get_data(X509_NAME_get_entry(subject, at)));
        /* A NUL inside would let "admin\0.example" pass for "admin". */
        bool fits = len > 0 && used + (size_t)len < size && !memchr(utf8, '\0', (size_t)len);

        if (fits) {
            memcpy(out + used, utf8, (size_t)len);
            used += (size_t)len;
            out[used++] = ',';
        }
        OPENSSL_free(utf8);
        if (!fits)
            return false;
    }
    if (used > 0)
        out[used - 1] = '\0';
    return used > 0;
}

/* Copies an RFC 2253 name with its attribute types as EMQX spells them: in capitals, and GIVENNAME for OpenSSL's GN. */
static bool copy_with_emqx_types(struct view name, char *out, size_t size)
{
    size_t used = 0;
    bool   in_type = true, escaped = false;

    for (; name.len > 0; name = view_skip(name, 1)) {
        char c = name.p[0];
        bool is_given_name =
            in_type && view_starts_with(name, VIEW("GN=")) && (used == 0 || strchr(",+", out[used - 1]));

        if (used + (is_given_name ? sizeof("GIVENNAME") : 2) > size)
            return false;
        if (is_given_name) {
            used += (size_t)snprintf(out + used, size - used, "GIVENNAME");
            name = view_skip(name, 1);
            continue;
        }
        out[used++] = (char)(in_type ? toupper((unsigned char)c) : c);
        in_type = in_type ? c != '=' : !escaped && (c == ',' || c == '+');
        escaped = !escaped && c == '\\';
    }
    out[used] = '\0';
    return true;
}

static bool print_name(const X509_NAME *name, char *out, size_t size)
{
    BIO  *bio = BIO_new(BIO_s_mem());
    char *text = NULL;
    long  len = 0;
    bool  fits;

    if (bio && X509_NAME_print_ex(bio, name, 0, XN_FLAG_RFC2253 & ~ASN1_STRFLGS_ESC_MSB) >= 0)
        len = BIO_get_mem_data(bio, &text);
    fits = len > 0 && copy_with_emqx_types((struct view){ text, (size_t)len }, out, size);
    BIO_free(bio);
    return fits;
}

bool tls_cert_subject(const X509 *cert, char *out, size_t size)
{
    return print_name(X509_get_subject_name(cert), out, size);
}

bool tls_cert_issuer(const X509 *cert, char *out, size_t size)
{
    return print_name(X509_get_issuer_name(cert), out, size);
}

bool tls_name_equals(const X509_NAME *name, struct view text)
{
    char *printed = mem_alloc(text.len + 1);
    bool  equals = print_name(name, printed, text.len + 1) && view_eq_str(text, printed);

    free(printed);
    return equals;
}

bool tls_cert_serial(const X509 *cert, char *out, size_t size)
{
    BIGNUM *number = ASN1_INTEGER_to_BN(X509_get0_serialNumber(cert), NULL);
    char   *text = number ? BN_bn2hex(number) : NULL;
    bool    fits = text && strlen(text) < size;

    if (fits)
        (void)snprintf(out, size, "%s", text);
    OPENSSL_free(text);
    BN_free(number);
    return fits;
}

/* ---- alternative names ---- */

/* Of the text of one name; 0 when it has none, or one no name may have. */
static size_t alternative_name(const GENERAL_NAME *name, char *out, size_t size)
{
    const ASN1_STRING   *s;
    const unsigned char *p;
    size_t               len;

    if (name->type == GEN_IPADD)
        s = name->d.iPAddress;
    else if (name->type == GEN_DNS || name->type == GEN_EMAIL || name->type == GEN_URI)
        s = name->d.ia5;
    else
        return 0;
    p = ASN1_STRING_get0_data(s);
    len = (size_t)ASN1_STRING_length(s);
    if (name->type == GEN_IPADD) {
        if ((len != 4 && len != 16) || !inet_ntop(len == 4 ? AF_INET : AF_INET6, p, out, (socklen_t)size))
            return 0;
        return strlen(out);
    }
    /* A NUL inside would make two names of it. */
    if (len >= size || memchr(p, '\0', len))
        return 0;
    memcpy(out, p, len);
    return len;
}

static struct view names_of_type(const GENERAL_NAMES *names, int type, char **at, const char *end)
{
    struct view list = { *at, 0 };

    for (int i = 0; i < sk_GENERAL_NAME_num(names); i++) {
        const GENERAL_NAME *name = sk_GENERAL_NAME_value(names, i);
        size_t              room = (size_t)(end - *at);
        size_t              len = name->type == type && room > 1 ? alternative_name(name, *at, room - 1) : 0;

        if (len == 0)
            continue;
        (*at)[len] = '\0';
        *at += len + 1;
    }
    list.len = (size_t)(*at - list.p);
    return list;
}

void tls_cert_alternative_names(const X509 *cert, char *buf, size_t size, struct client_san *out)
{
    GENERAL_NAMES *names = X509_get_ext_d2i(cert, NID_subject_alt_name, NULL, NULL);
    char          *at = buf;

    *out = (struct client_san){ .dns = VIEW_NONE };
    if (!names)
        return;
    out->dns = names_of_type(names, GEN_DNS, &at, buf + size);
    out->ip = names_of_type(names, GEN_IPADD, &at, buf + size);
    out->email = names_of_type(names, GEN_EMAIL, &at, buf + size);
    out->uri = names_of_type(names, GEN_URI, &at, buf + size);
    GENERAL_NAMES_free(names);
}

/* ---- as bytes ---- */

bool tls_der_fingerprint(struct view der, enum tls_digest digest, char *out)
{
    const EVP_MD *md = digest == TLS_DIGEST_MD5 ? EVP_md5() : EVP_sha256();
    unsigned char bytes[EVP_MAX_MD_SIZE];
    unsigned      len = 0;

    if (der.len == 0 || EVP_Digest(der.p, der.len, bytes, &len, md, NULL) != 1)
        return false;
    (void)hex_write(bytes, len, out);
    return true;
}
