/* client_assertion.c - see client_assertion.h. Entra takes RSA keys only, with PS256. */
#include "bridge/azure/client_assertion.h"

#include <jansson.h>
#include <openssl/err.h>
#include <openssl/pem.h>
#include <openssl/rsa.h>
#include <stdlib.h>

#include "broker/lib/base/base64.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/key_ring.h"
#include "broker/lib/base/random.h"

enum { LIFETIME_S = 600, SIGNATURE_MAX = 2048 };

static void append_base64url(struct view bytes, struct buffer *out)
{
    struct buffer plain;

    buffer_init(&plain);
    base64_write(bytes, &plain);
    for (size_t i = 0; i < buffer_len(&plain); i++) {
        char c = buffer_view(&plain).p[i];

        if (c != '=')
            buffer_append(out, c == '+' ? "-" : c == '/' ? "_" : &c, 1);
    }
    buffer_fini(&plain);
}

/* Takes over `object`. */
static void append_part(json_t *object, struct buffer *out)
{
    char *text = json_dumps(object, JSON_COMPACT);

    append_base64url(view_of(text), out);
    free(text);
    json_decref(object);
}

static void append_header(const X509 *certificate, struct buffer *out)
{
    unsigned char digest[EVP_MAX_MD_SIZE];
    unsigned      len = 0;
    struct buffer thumbprint;

    (void)X509_digest(certificate, EVP_sha256(), digest, &len);
    buffer_init(&thumbprint);
    append_base64url((struct view){ (const char *)digest, len }, &thumbprint);
    append_part(json_pack("{s:s, s:s, s:s%}", "alg", "PS256", "typ", "JWT", "x5t#S256", buffer_view(&thumbprint).p,
                          buffer_len(&thumbprint)),
                out);
    buffer_fini(&thumbprint);
}

static void append_claims(const char *client_id, const char *token_endpoint, struct buffer *out)
{
    json_int_t now_s = (json_int_t)(clock_unix_ms() / 1000);
    char       id[40];

    (void)snprintf(id, sizeof(id), "%016llx%016llx", (unsigned long long)random_u64(),
                   (unsigned long long)random_u64());
    append_part(json_pack("{s:s, s:s, s:s, s:s, s:I, s:I, s:I}", "aud", token_endpoint, "iss", client_id, "sub",
                          client_id, "jti", id, "nbf", now_s, "iat", now_s, "exp", now_s + LIFETIME_S),
                out);
}

/* Signs all of `jwt`. */
static bool append_signature(EVP_PKEY *key, struct buffer *jwt)
{
    EVP_MD_CTX   *context = EVP_MD_CTX_new();
    EVP_PKEY_CTX *options = NULL;
    unsigned char signature[SIGNATURE_MAX];
    size_t        len = sizeof(signature);
    bool          ok = context && EVP_DigestSignInit(context, &options, EVP_sha256(), NULL, key) == 1 &&
              EVP_PKEY_CTX_set_rsa_padding(options, RSA_PKCS1_PSS_PADDING) > 0 &&
              EVP_PKEY_CTX_set_rsa_pss_saltlen(options, RSA_PSS_SALTLEN_DIGEST) > 0 &&
              EVP_DigestSign(context, signature, &len, (const unsigned char *)buffer_view(jwt).p, buffer_len(jwt)) == 1;

    EVP_MD_CTX_free(context);
    if (ok) {
        buffer_append_view(jwt, VIEW("."));
        append_base64url((struct view){ (const char *)signature, len }, jwt);
    }
    return ok;
}

const char *client_assertion_write(const struct http_tls *files, const char *client_id, const char *token_endpoint,
                                   struct buffer *out)
{
    const struct key_pair_files source = { KEY_FOR_SIGNING, files->cert_file, files->key_file, files->key_password, NULL, NULL };
    struct key_pair       pair;
    struct key_pair_error error = key_ring_load(&source, &pair);
    const char   *problem = NULL;
    struct buffer jwt;

    buffer_init(&jwt);
    if (!pair.key && strcmp(error.setting, "certfile") == 0) {
        problem = "certfile cannot be read as PEM, DER, P7B, or PFX with AES and the right password";
    } else if (!pair.key) {
        problem = "keyfile cannot be read, is not the key of certfile, or its password is wrong";
    } else if (!EVP_PKEY_is_a(pair.key, "RSA")) {
        problem = "the key is not an RSA key";
    } else {
        append_header(sk_X509_value(pair.chain, 0), &jwt);
        buffer_append_view(&jwt, VIEW("."));
        append_claims(client_id, token_endpoint, &jwt);
        problem = append_signature(pair.key, &jwt) ? NULL : "the key cannot sign with PS256";
    }
    if (!problem)
        buffer_append_view(out, buffer_view(&jwt));
    buffer_fini(&jwt);
    key_pair_fini(&pair);
    ERR_clear_error();
    return problem;
}
