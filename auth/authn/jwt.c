/* jwt.c - tokens against keys. */
#include "auth/authn/jwt.h"

#include <openssl/crypto.h>
#include <openssl/ecdsa.h>
#include <openssl/err.h>
#include <openssl/evp.h>
#include <openssl/hmac.h>
#include <openssl/rsa.h>
#include <stdlib.h>

#include "auth/authn/jwt_keys.h"
#include "broker/lib/base/base64.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/expr/json_text.h"

enum { TOKEN_MAX = 65536 };    /* of CONNECT */

/* ---- algorithms ---- */

enum form { FORM_HMAC, FORM_RSA, FORM_PSS, FORM_EC, FORM_ED };

static const struct algorithm {
    const char *name;
    const char *digest;       /* NULL: the algorithm's own */
    enum form   form;
    const char *curve;        /* FORM_EC */
    size_t      coordinate;   /* bytes of r and of s */
} algorithms[] = {
    { "HS256", "SHA256", FORM_HMAC, NULL, 0 },          { "HS384", "SHA384", FORM_HMAC, NULL, 0 },
    { "HS512", "SHA512", FORM_HMAC, NULL, 0 },          { "RS256", "SHA256", FORM_RSA, NULL, 0 },
    { "RS384", "SHA384", FORM_RSA, NULL, 0 },           { "RS512", "SHA512", FORM_RSA, NULL, 0 },
    { "PS256", "SHA256", FORM_PSS, NULL, 0 },           { "PS384", "SHA384", FORM_PSS, NULL, 0 },
    { "PS512", "SHA512", FORM_PSS, NULL, 0 },           { "ES256", "SHA256", FORM_EC, "prime256v1", 32 },
    { "ES384", "SHA384", FORM_EC, "secp384r1", 48 },    { "ES512", "SHA512", FORM_EC, "secp521r1", 66 },
    { "EdDSA", NULL, FORM_ED, NULL, 0 },
};

static const struct algorithm *algorithm_of(const json_t *name)
{
    for (size_t i = 0; json_is_string(name) && i < ARRAY_LEN(algorithms); i++) {
        if (view_eq_str(json_string_view(name), algorithms[i].name))
            return &algorithms[i];
    }
    return NULL;
}

/* Is it a key this algorithm is used with? */
static bool fits(const struct jwt_key *k, const struct algorithm *a)
{
    char   curve[32];
    size_t len;

    if (a->form == FORM_HMAC)
        return !k->public;
    if (!k->public)
        return false;
    switch (a->form) {
    case FORM_HMAC: return false;
    case FORM_RSA:
    case FORM_PSS:  return EVP_PKEY_is_a(k->public, "RSA") || (a->form == FORM_PSS && EVP_PKEY_is_a(k->public, "RSA-PSS"));
    case FORM_EC:
        return EVP_PKEY_is_a(k->public, "EC") && EVP_PKEY_get_group_name(k->public, curve, sizeof(curve), &len) == 1 &&
               strcmp(curve, a->curve) == 0;
    case FORM_ED:   return EVP_PKEY_is_a(k->public, "ED25519") || EVP_PKEY_is_a(k->public, "ED448");
    }
    return false;
}

/* ---- signatures ---- */

static bool verify_hmac(const struct jwt_key *k, const struct algorithm *a, struct view text, struct view signature)
{
    unsigned char mac[EVP_MAX_MD_SIZE];
    unsigned      len = sizeof(mac);

    return HMAC(EVP_get_digestbyname(a->digest), k->secret, (int)k->secret_len, (const unsigned char *)text.p, text.len,
                mac, &len) &&
           signature.len == len && CRYPTO_memcmp(mac, signature.p, len) == 0;
}

/* Tokens have r and s side by side, OpenSSL wants them in DER. */
static bool ec_to_der(struct view signature, size_t coordinate, struct buffer *out)
{
    const unsigned char *bytes = (const unsigned char *)signature.p;
    ECDSA_SIG           *sig = ECDSA_SIG_new();
    BIGNUM              *r, *s;
    unsigned char       *der = NULL;
    int                  len = 0;

    if (sig && signature.len == 2 * coordinate) {
        r = BN_bin2bn(bytes, (int)coordinate, NULL);
        s = BN_bin2bn(bytes + coordinate, (int)coordinate, NULL);
        if (r && s && ECDSA_SIG_set0(sig, r, s) == 1) {
            len = i2d_ECDSA_SIG(sig, &der);
        } else {
            BN_free(r);
            BN_free(s);
        }
    }
    if (len > 0)
        buffer_append(out, der, (size_t)len);
    OPENSSL_free(der);
    ECDSA_SIG_free(sig);
    return len > 0;
}

static bool verify_public(const struct jwt_key *k, const struct algorithm *a, struct view text, struct view signature)
{
    EVP_MD_CTX   *ctx = EVP_MD_CTX_new();
    EVP_PKEY_CTX *how = NULL;
    struct buffer der;
    bool          ok;

    buffer_init(&der);
    ok = ctx && EVP_DigestVerifyInit_ex(ctx, &how, a->digest, NULL, NULL, k->public, NULL) == 1;
    if (ok && a->form == FORM_PSS)
        ok = EVP_PKEY_CTX_set_rsa_padding(how, RSA_PKCS1_PSS_PADDING) == 1 &&
             EVP_PKEY_CTX_set_rsa_pss_saltlen(how, RSA_PSS_SALTLEN_DIGEST) == 1;
    if (ok && a->form == FORM_EC) {
        ok = ec_to_der(signature, a->coordinate, &der);
        signature = buffer_view(&der);
    }
    ok = ok && EVP_DigestVerify(ctx, (const unsigned char *)signature.p, signature.len, (const unsigned char *)text.p,
                                text.len) == 1;
    EVP_MD_CTX_free(ctx);
    buffer_fini(&der);
    return ok;
}

/* With the key it names; with each that fits when it names none. */
static enum jwt_result check_signature(const struct jwt_keys *keys, const struct algorithm *a, const json_t *kid,
                                       struct view text, struct view signature)
{
    enum jwt_result result = JWT_UNKNOWN_KEY;

    for (size_t i = 0; i < keys->count; i++) {
        const struct jwt_key *k = &keys->keys[i];

        if (!fits(k, a) || (kid && k->kid && !view_eq_str(json_string_view(kid), k->kid)))
            continue;
        if (a->form == FORM_HMAC ? verify_hmac(k, a, text, signature) : verify_public(k, a, text, signature))
            return JWT_VERIFIED;
        result = JWT_BAD_SIGNATURE;
    }
    return result;
}

/* ---- the token: header.claims.signature ---- */

static json_t *read_part(struct view part)
{
    struct buffer text;
    json_t       *o = NULL;

    buffer_init(&text);
    if (base64_read(part, &text))
        o = json_text_read(buffer_view(&text), JSON_REJECT_DUPLICATES, NULL);
    buffer_fini(&text);
    if (!json_is_object(o)) {
        json_decref(o);
        return NULL;
    }
    return o;
}

static bool split(struct view token, struct view parts[3])
{
    for (unsigned i = 0; i < 3; i++) {
        size_t dot = view_find(token, '.');

        parts[i] = (struct view){ token.p, dot };
        if ((dot < token.len) != (i < 2))
            return false;
        token = view_skip(token, min_size(dot + 1, token.len));
    }
    return parts[0].len > 0 && parts[1].len > 0 && parts[2].len > 0;
}

enum jwt_result jwt_verify(struct view token, const struct jwt_keys *keys, json_t **claims)
{
    struct view             parts[3];
    struct buffer           signature;
    json_t                 *header, *kid;
    const struct algorithm *a;
    enum jwt_result         result = JWT_MALFORMED;

    if (token.len > TOKEN_MAX || !split(token, parts))
        return JWT_MALFORMED;
    header = read_part(parts[0]);
    a = algorithm_of(json_object_get(header, "alg"));
    kid = json_object_get(header, "kid");
    buffer_init(&signature);
    /* "crit" names what one must understand, and we know of nothing there [RFC 7515 4.1.11]. */
    if (a && !json_object_get(header, "crit") && (!kid || json_is_string(kid)) && base64_read(parts[2], &signature)) {
        struct view text = { token.p, parts[0].len + 1 + parts[1].len };

        result = check_signature(keys, a, kid, text, buffer_view(&signature));
    }
    if (result == JWT_VERIFIED) {
        *claims = read_part(parts[1]);
        if (!*claims)
            result = JWT_MALFORMED;
    }
    ERR_clear_error();    /* the queue is the thread's, and TLS reads it */
    buffer_fini(&signature);
    json_decref(header);
    return result;
}
