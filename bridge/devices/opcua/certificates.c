/* certificates.c - the client's certificate, and the decision whether to trust a server's. */
#include "bridge/devices/opcua/certificates.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <openssl/err.h>
#include <openssl/pem.h>
#include <openssl/x509v3.h>
#include <pthread.h>
#include <stdlib.h>
#include <unistd.h>

#include "broker/lib/base/asn1_time.h"
#include "broker/lib/base/file.h"
#include "broker/lib/base/key_pair.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/pem.h"
#include "broker/lib/base/random.h"
#include "broker/lib/base/text/hex.h"
#include "broker/lib/base/text/rfc3339.h"
#include "broker/lib/base/text/unicode.h"

enum { KEY_BITS = 2048, VALID_DAYS = 3650 };
/* A controller that has lost its time believes in 2012, and a gateway without a clock in 1970. */
#define VALID_SINCE          "20000101000000Z"
#define EARLIEST_UNIX_TIME_S 1767225600

/* The devices of a process share the generated certificate. */
static pthread_mutex_t generating = PTHREAD_MUTEX_INITIALIZER;

/* ---- files ---- */

static char *path_in(const char *folder, const char *name, const char *suffix)
{
    size_t size = strlen(folder) + strlen(name) + strlen(suffix) + 2;
    char  *path = mem_alloc(size);

    (void)snprintf(path, size, "%s/%s%s", folder, name, suffix);
    return path;
}

static BIO *open_file(const char *path, struct buffer *why)
{
    BIO *file = BIO_new_file(path, "rbe");

    if (!file)
        buffer_printf(why, "%s cannot be read: %s", path, strerror(errno));
    return file;
}

/* The file has its old or its new content, also after a power cut. */
static bool replace_file(const char *folder, const char *name, const char *suffix, BIO *content, mode_t mode,
                         struct buffer *why)
{
    char       *path = path_in(folder, name, suffix);
    const char *bytes;
    long        len = BIO_get_mem_data(content, &bytes);
    bool        is_written = file_replace(path, (struct view){ bytes, (size_t)len }, mode) == ST_OK;

    if (!is_written)
        buffer_printf(why, "%s cannot be written: %s", path, strerror(errno));
    free(path);
    return is_written;
}

/* At least one certificate, or NULL. */
static STACK_OF(X509) *read_certificates(const char *path, struct buffer *why)
{
    BIO            *file = open_file(path, why);
    STACK_OF(X509) *all;

    if (!file)
        return NULL;
    BIO_free(file);
    all = pem_load_certificates(path);
    ERR_clear_error();
    if (all)
        return all;
    buffer_printf(why, "%s has no certificate in PEM or DER, or one that cannot be read", path);
    return NULL;
}

static void free_certificates(STACK_OF(X509) *all)
{
    sk_X509_pop_free(all, X509_free);
}

static EVP_PKEY *read_key(const char *path, const char *password, struct buffer *why)
{
    BIO      *file = open_file(path, why);
    EVP_PKEY *key;

    if (!file)
        return NULL;
    BIO_free(file);
    key = pem_load_key(path, password);
    ERR_clear_error();
    if (!key)
        buffer_printf(why, "%s has no private key in PEM or DER, or key_password is missing or wrong", path);
    return key;
}

/* A PFX file has its key, so `keyfile` may be NULL. */
static bool read_pair(const char *certfile, const char *keyfile, const char *password, struct key_pair *out,
                      struct buffer *why)
{
    enum status st = pem_load_pkcs12(certfile, password, &out->chain, &out->key);

    ERR_clear_error();
    if (st == ST_OK)
        return true;
    if (st != ST_NOT_FOUND) {
        buffer_printf(why, "%s: %s%s", certfile, key_pair_pkcs12_reason(st),
                      st == ST_DENIED ? "; set key_password" : "");
        return false;
    }
    out->chain = read_certificates(certfile, why);
    if (out->chain && keyfile)
        out->key = read_key(keyfile, password, why);
    else if (out->chain)
        buffer_printf(why, "certfile and keyfile are needed together, unless certfile is a PFX file");
    return out->key != NULL;
}

bool opcua_certificate_file_check(const char *path, struct buffer *why)
{
    STACK_OF(X509) *all = read_certificates(path, why);
    bool            is_valid = all != NULL;

    free_certificates(all);
    return is_valid;
}

/* ---- the client ---- */

static bool add_extension(X509 *certificate, int nid, const char *value)
{
    X509V3_CTX      context;
    X509_EXTENSION *extension;
    bool            is_added;

    X509V3_set_ctx(&context, certificate, certificate, NULL, NULL, 0);
    extension = X509V3_EXT_conf_nid(NULL, &context, nid, value);
    is_added = extension && X509_add_ext(certificate, extension, -1) == 1;
    X509_EXTENSION_free(extension);
    return is_added;
}

/* As OPC 10000-6, 6.2.2 asks of a certificate that signs itself. */
static bool fill_in_certificate(X509 *certificate, EVP_PKEY *key)
{
    X509_NAME *subject = X509_get_subject_name(certificate);
    time_t     now = time(NULL), from = now > EARLIEST_UNIX_TIME_S ? now : EARLIEST_UNIX_TIME_S;
    char       host[HOST_NAME_MAX + 1] = "", name[64], names[256];

    (void)gethostname(host, sizeof(host) - 1);
    host[strspn(host, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789.-")] = '\0';
    if (!*host)
        (void)snprintf(host, sizeof(host), "localhost");
    (void)snprintf(name, sizeof(name), "Mainspring@%.52s", host);
    (void)snprintf(names, sizeof(names), "URI:urn:%s:mainspring:%08x,DNS:%s", host, (unsigned)random_u64(), host);
    return X509_set_version(certificate, X509_VERSION_3) &&
           ASN1_INTEGER_set_uint64(X509_get_serialNumber(certificate), random_u64() >> 1 | 1) &&
           X509_NAME_add_entry_by_txt(subject, "O", MBSTRING_ASC, (const unsigned char *)"Mainspring", -1, -1, 0) &&
           X509_NAME_add_entry_by_txt(subject, "CN", MBSTRING_ASC, (const unsigned char *)name, -1, -1, 0) &&
           X509_set_issuer_name(certificate, subject) &&
           ASN1_TIME_set_string_X509(X509_getm_notBefore(certificate), VALID_SINCE) &&
           X509_time_adj_ex(X509_getm_notAfter(certificate), VALID_DAYS, 0, &from) &&
           X509_set_pubkey(certificate, key) &&
           add_extension(certificate, NID_basic_constraints, "critical,CA:FALSE") &&
           add_extension(certificate, NID_key_usage,
                         "critical,digitalSignature,nonRepudiation,keyEncipherment,dataEncipherment,keyCertSign") &&
           add_extension(certificate, NID_ext_key_usage, "clientAuth,serverAuth") &&
           add_extension(certificate, NID_subject_alt_name, names) &&
           add_extension(certificate, NID_subject_key_identifier, "hash") &&
           add_extension(certificate, NID_authority_key_identifier, "keyid:always") &&
           X509_sign(certificate, key, EVP_sha256());
}

/* The certificate is written last, so one that exists has its key. It is DER, because TIA Portal and most servers import that. */
static bool generate_identity(const char *folder, struct buffer *why)
{
    EVP_PKEY *key = EVP_RSA_gen(KEY_BITS);
    X509     *certificate = X509_new();
    BIO      *key_text = BIO_new(BIO_s_secmem()), *der = BIO_new(BIO_s_mem());
    bool      is_made = key && fill_in_certificate(certificate, key) &&
                   PEM_write_bio_PrivateKey(key_text, key, NULL, NULL, 0, NULL, NULL) && i2d_X509_bio(der, certificate);

    if (!is_made)
        buffer_printf(why, "OpenSSL could not generate a certificate");
    is_made = is_made && replace_file(folder, "client-key", ".pem", key_text, 0600, why) &&
              replace_file(folder, "client", ".der", der, 0644, why);
    BIO_free(der);
    BIO_free(key_text);
    X509_free(certificate);
    EVP_PKEY_free(key);
    return is_made;
}

static char *application_uri_of(X509 *certificate)
{
    GENERAL_NAMES *names = X509_get_ext_d2i(certificate, NID_subject_alt_name, NULL, NULL);
    char          *uri = NULL;

    for (int i = 0; !uri && i < sk_GENERAL_NAME_num(names); i++) {
        const GENERAL_NAME *name = sk_GENERAL_NAME_value(names, i);

        if (name->type == GEN_URI)
            uri = mem_strndup((struct view){ (const char *)ASN1_STRING_get0_data(name->d.ia5), (size_t)ASN1_STRING_length(name->d.ia5) });
    }
    GENERAL_NAMES_free(names);
    return uri;
}

/* Takes over what an i2d function of OpenSSL has allocated. */
static void append_der(struct buffer *out, unsigned char *der, int len)
{
    if (len > 0) {
        buffer_append(out, der, (size_t)len);
        OPENSSL_clear_free(der, (size_t)len);
    }
}

static bool take_identity(struct opcua_identity *id, X509 *certificate, EVP_PKEY *key, struct buffer *why)
{
    unsigned char *certificate_der = NULL, *key_der = NULL;
    int            len;

    id->uri = application_uri_of(certificate);
    if (!id->uri || X509_check_private_key(certificate, key) != 1 || !EVP_PKEY_is_a(key, "RSA") ||
        EVP_PKEY_get_bits(key) < KEY_BITS) {
        buffer_printf(why, "the certificate %s %s", id->path,
                      X509_check_private_key(certificate, key) != 1 ? "does not belong to the private key"
                      : !id->uri ? "has no URI in its subject alternative names, which OPC UA requires"
                                 : "needs an RSA key of at least 2048 bits");
        ERR_clear_error();
        return false;
    }
    len = i2d_X509(certificate, &certificate_der);
    append_der(&id->certificate, certificate_der, len);
    len = i2d_PrivateKey(key, &key_der);
    append_der(&id->key, key_der, len);
    id->end_ms = (int64_t)asn1_time_unix_ms(X509_get0_notAfter(certificate));
    return true;
}

bool opcua_identity_load(struct opcua_identity *id, const struct device_settings *s, const char *folder,
                         struct buffer *why)
{
    char           *generated_key = s->certfile ? NULL : path_in(folder, "client-key", ".pem");
    struct key_pair pair = { 0 };
    bool            is_loaded = true;

    *id = (struct opcua_identity){ .path = s->certfile ? mem_strdup(s->certfile) : path_in(folder, "client", ".der") };
    if (!s->certfile) {
        (void)pthread_mutex_lock(&generating);
        if (access(id->path, F_OK) != 0 && errno == ENOENT)
            is_loaded = generate_identity(folder, why);
        (void)pthread_mutex_unlock(&generating);
    }
    is_loaded = is_loaded && read_pair(id->path, s->certfile ? s->keyfile : generated_key, s->key_password, &pair, why);
    (void)pem_sort_chain(pair.chain, pair.key);
    is_loaded = is_loaded && take_identity(id, sk_X509_value(pair.chain, 0), pair.key, why);
    key_pair_fini(&pair);
    free(generated_key);
    return is_loaded;
}

void opcua_identity_fini(struct opcua_identity *id)
{
    if (id->key.data)
        OPENSSL_cleanse(id->key.data, id->key.capacity);
    buffer_fini(&id->key);
    buffer_fini(&id->certificate);
    free(id->uri);
    free(id->path);
    *id = (struct opcua_identity){ 0 };
}

/* ---- the server ---- */

static X509 *take_certificate(struct view *chain)
{
    const unsigned char *p = (const unsigned char *)chain->p;
    X509                *certificate = chain->len ? d2i_X509(NULL, &p, (long)chain->len) : NULL;

    if (certificate)
        *chain = view_skip(*chain, (size_t)((const char *)p - chain->p));
    ERR_clear_error();
    return certificate;
}

/* OpenSSL also takes BER. open62541 reads whatever does not begin like DER as PEM, and could then use another certificate
 * of the chain than the one that was checked. */
static X509 *take_server_certificate(struct view *chain)
{
    return view_starts_with(*chain, VIEW("\x30\x82")) ? take_certificate(chain) : NULL;
}

struct view opcua_certificate_leaf(struct view chain)
{
    struct view rest = chain;

    X509_free(take_certificate(&rest));
    return (struct view){ chain.p, chain.len - rest.len };
}

static void print_fingerprint(struct buffer *out, const X509 *certificate)
{
    unsigned char digest[EVP_MAX_MD_SIZE];
    unsigned      len = 0;

    (void)X509_digest(certificate, EVP_sha256(), digest, &len);
    hex_append(out, digest, len);
}

static json_t *name_as_json(const X509_NAME *name)
{
    BIO    *text = BIO_new(BIO_s_mem());
    char    line[256] = "";

    (void)X509_NAME_print_ex(text, name, 0, XN_FLAG_RFC2253 & ~ASN1_STRFLGS_ESC_MSB);
    (void)BIO_read(text, line, sizeof(line) - 1);
    BIO_free(text);
    unicode_repair(line);
    return json_string(line);
}

json_t *opcua_certificate_describe(struct view chain, int64_t *end_ms)
{
    X509         *certificate = take_server_certificate(&chain);
    struct buffer fingerprint = { 0 };
    uint64_t      not_after_ms;
    json_t       *description;

    if (!certificate)
        return NULL;
    not_after_ms = asn1_time_unix_ms(X509_get0_notAfter(certificate));
    if (end_ms)
        *end_ms = (int64_t)not_after_ms;
    print_fingerprint(&fingerprint, certificate);
    description = json_pack("{s:s%,s:o,s:o,s:s}", "fingerprint", buffer_view(&fingerprint).p, buffer_len(&fingerprint), "subject",
                            name_as_json(X509_get_subject_name(certificate)), "issuer", name_as_json(X509_get_issuer_name(certificate)),
                            "not_after", rfc3339_format(not_after_ms * 1000, 0, "Z").text);
    buffer_fini(&fingerprint);
    X509_free(certificate);
    return description;
}

static char *pin_path(const struct device_settings *s, const char *folder)
{
    return path_in(folder, s->name, ".server.der");
}

bool opcua_trust_is_empty(const struct device_settings *s, const char *folder)
{
    char *pin = pin_path(s, folder);
    bool  is_empty = !s->server_certfile && !s->cacertfile && access(pin, F_OK) != 0 && errno == ENOENT;

    free(pin);
    return is_empty;
}

/* Such a certificate stays trusted after its end, of which an alarm warns: the key is what was pinned. */
static bool is_listed_in(const char *path, const X509 *certificate, struct buffer *why)
{
    STACK_OF(X509) *listed = read_certificates(path, why);
    bool            is_listed = false;

    for (int i = 0; i < sk_X509_num(listed); i++)
        is_listed |= X509_cmp(sk_X509_value(listed, i), certificate) == 0;
    if (listed && !is_listed)
        buffer_printf(why, "it is not the one in %s", path);
    free_certificates(listed);
    return is_listed;
}

static bool is_issued_by(const char *cacertfile, X509 *certificate, struct view rest_of_chain, const char *host,
                         struct buffer *why)
{
    STACK_OF(X509) *authorities = read_certificates(cacertfile, why), *sent;
    X509_STORE_CTX *check;
    X509           *one;
    bool            is_issued;

    if (!authorities)
        return false;
    sent = sk_X509_new_null();
    while ((one = take_certificate(&rest_of_chain)))
        (void)sk_X509_push(sent, one);
    check = X509_STORE_CTX_new();
    is_issued = X509_STORE_CTX_init(check, NULL, certificate, sent) == 1;
    if (is_issued) {
        X509_VERIFY_PARAM *how = X509_STORE_CTX_get0_param(check);

        X509_STORE_CTX_set0_trusted_stack(check, authorities);
        (void)X509_VERIFY_PARAM_set_flags(how, X509_V_FLAG_PARTIAL_CHAIN);
        is_issued = (X509_VERIFY_PARAM_set1_ip_asc(how, host) == 1 || X509_VERIFY_PARAM_set1_host(how, host, 0) == 1) &&
                    X509_verify_cert(check) == 1;
    }
    if (!is_issued)
        buffer_printf(why, "checked against %s for %s: %s", cacertfile, host,
                      X509_verify_cert_error_string(X509_STORE_CTX_get_error(check)));
    X509_STORE_CTX_free(check);
    free_certificates(sent);
    free_certificates(authorities);
    ERR_clear_error();
    return is_issued;
}

static bool is_pinned(const struct device_settings *s, const char *folder, const X509 *certificate, struct buffer *why)
{
    char *pin = pin_path(s, folder);
    bool  is_listed = false;

    if (opcua_trust_is_empty(s, folder))
        buffer_printf(why, "none is pinned");
    else
        is_listed = is_listed_in(pin, certificate, why);
    if (!is_listed)
        buffer_printf(why, "; compare the fingerprint, then run `ctl devices trust %s`", s->name);
    free(pin);
    return is_listed;
}

bool opcua_trust_check(const struct device_settings *s, const char *folder, const char *host, struct view chain,
                       struct buffer *why)
{
    X509 *certificate = take_server_certificate(&chain);
    bool  is_trusted;

    if (!certificate) {
        buffer_printf(why, "the server offers no valid certificate");
        return false;
    }
    buffer_printf(why, "the server's certificate with the SHA-256 fingerprint ");
    print_fingerprint(why, certificate);
    buffer_printf(why, " is not trusted: ");
    if (!s->server_certfile && !s->cacertfile) {
        is_trusted = is_pinned(s, folder, certificate, why);
    } else {
        is_trusted = s->server_certfile && is_listed_in(s->server_certfile, certificate, why);
        if (!is_trusted && s->cacertfile) {
            buffer_printf(why, "%s", s->server_certfile ? "; " : "");
            is_trusted = is_issued_by(s->cacertfile, certificate, chain, host, why);
        }
    }
    X509_free(certificate);
    return is_trusted;
}

bool opcua_trust_pin(const struct device_settings *s, const char *folder, struct view chain, struct buffer *why)
{
    struct view leaf = opcua_certificate_leaf(chain);
    BIO        *content = BIO_new_mem_buf(leaf.p, (int)leaf.len);
    bool        is_written = replace_file(folder, s->name, ".server.der", content, 0644, why);

    BIO_free(content);
    return is_written;
}
