/* Tokens of every algorithm, made by OpenSSL here; and what must not pass for one. */
#include "auth/authn/jwt.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>

#include <cmocka.h>
#include <openssl/ecdsa.h>
#include <openssl/evp.h>
#include <openssl/hmac.h>
#include <openssl/pem.h>
#include <openssl/rsa.h>

#include "broker/lib/base/base64.h"
#include "broker/lib/base/mem.h"

static void append_url(struct view bytes, struct buffer *out)
{
    struct buffer text;
    struct view   v;

    buffer_init(&text);
    base64_write(bytes, &text);
    v = buffer_view(&text);
    while (v.len && v.p[v.len - 1] == '=')
        v.len--;
    for (size_t i = 0; i < v.len; i++)
        buffer_append(out, v.p[i] == '+' ? "-" : v.p[i] == '/' ? "_" : &v.p[i], 1);
    buffer_fini(&text);
}

/* r and s side by side, each as long as the curve's coordinates. */
static void append_ec(const unsigned char *der, long len, int coordinate, struct buffer *out)
{
    ECDSA_SIG    *sig = d2i_ECDSA_SIG(NULL, &der, len);
    unsigned char raw[132];

    assert_non_null(sig);
    assert_int_equal(BN_bn2binpad(ECDSA_SIG_get0_r(sig), raw, coordinate), coordinate);
    assert_int_equal(BN_bn2binpad(ECDSA_SIG_get0_s(sig), raw + coordinate, coordinate), coordinate);
    append_url((struct view){ (char *)raw, 2 * (size_t)coordinate }, out);
    ECDSA_SIG_free(sig);
}

static void sign(EVP_PKEY *key, const char *digest, bool pss, int coordinate, struct buffer *token)
{
    EVP_MD_CTX   *ctx = EVP_MD_CTX_new();
    EVP_PKEY_CTX *how;
    unsigned char signature[1024];
    size_t        len = sizeof(signature);
    struct view   text = buffer_view(token);

    assert_int_equal(EVP_DigestSignInit_ex(ctx, &how, digest, NULL, NULL, key, NULL), 1);
    if (pss) {
        assert_int_equal(EVP_PKEY_CTX_set_rsa_padding(how, RSA_PKCS1_PSS_PADDING), 1);
        assert_int_equal(EVP_PKEY_CTX_set_rsa_pss_saltlen(how, RSA_PSS_SALTLEN_DIGEST), 1);
    }
    assert_int_equal(EVP_DigestSign(ctx, signature, &len, (const unsigned char *)text.p, text.len), 1);
    EVP_MD_CTX_free(ctx);
    buffer_append(token, ".", 1);
    if (coordinate)
        append_ec(signature, (long)len, coordinate, token);
    else
        append_url((struct view){ (char *)signature, len }, token);
}

static void begin(const char *header, const char *claims, struct buffer *token)
{
    buffer_init(token);
    append_url(view_of(header), token);
    buffer_append(token, ".", 1);
    append_url(view_of(claims), token);
}

static struct jwt_keys *public_of(EVP_PKEY *key)
{
    BIO             *bio = BIO_new(BIO_s_mem());
    struct jwt_keys *keys = NULL;
    char            *pem;
    long             len;

    assert_int_equal(PEM_write_bio_PUBKEY(bio, key), 1);
    len = BIO_get_mem_data(bio, &pem);
    assert_int_equal(jwt_keys_of_pem((struct view){ pem, (size_t)len }, &keys), ST_OK);
    BIO_free(bio);
    return keys;
}

static enum jwt_result verify(const struct buffer *token, const struct jwt_keys *keys)
{
    json_t         *claims = NULL;
    enum jwt_result result = jwt_verify(buffer_view(token), keys, &claims);

    if (result == JWT_VERIFIED)
        assert_string_equal(json_string_value(json_object_get(claims, "sub")), "me");
    else
        assert_null(claims);
    json_decref(claims);
    return result;
}

static void test_public_keys(void **state)
{
    static const struct {
        const char *algorithm, *digest;
        bool        pss;
        int         coordinate;
        const char *key, *curve;
    } cases[] = {
        { "RS256", "SHA256", false, 0, "RSA", NULL },  { "RS512", "SHA512", false, 0, "RSA", NULL },
        { "PS256", "SHA256", true, 0, "RSA", NULL },   { "PS384", "SHA384", true, 0, "RSA", NULL },
        { "ES256", "SHA256", false, 32, "EC", "P-256" }, { "ES384", "SHA384", false, 48, "EC", "P-384" },
        { "ES512", "SHA512", false, 66, "EC", "P-521" }, { "EdDSA", NULL, false, 0, "ED25519", NULL },
    };
    struct jwt_keys *other = jwt_keys_of_secret(VIEW("secret"));
    (void)state;

    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        EVP_PKEY        *key = cases[i].curve                     ? EVP_PKEY_Q_keygen(NULL, NULL, "EC", cases[i].curve)
                               : strcmp(cases[i].key, "RSA") == 0 ? EVP_PKEY_Q_keygen(NULL, NULL, "RSA", (size_t)2048)
                                                                  : EVP_PKEY_Q_keygen(NULL, NULL, cases[i].key);
        struct jwt_keys *keys = public_of(key);
        char             header[64];
        struct buffer    token;

        (void)snprintf(header, sizeof(header), "{\"alg\":\"%s\"}", cases[i].algorithm);
        begin(header, "{\"sub\":\"me\"}", &token);
        sign(key, cases[i].digest, cases[i].pss, cases[i].coordinate, &token);
        if (verify(&token, keys) != JWT_VERIFIED)
            fail_msg("%s is not verified", cases[i].algorithm);
        assert_int_equal(verify(&token, other), JWT_UNKNOWN_KEY);
        token.data[token.end - 8] ^= 1;
        assert_int_not_equal(verify(&token, keys), JWT_VERIFIED);
        buffer_fini(&token);
        jwt_keys_unref(keys);
        EVP_PKEY_free(key);
    }
    jwt_keys_unref(other);
}

static void hmac_token(const char *header, const char *claims, struct view secret, struct buffer *token)
{
    unsigned char mac[EVP_MAX_MD_SIZE];
    unsigned      len = sizeof(mac);

    begin(header, claims, token);
    assert_non_null(HMAC(EVP_sha256(), secret.p, (int)secret.len, (const unsigned char *)buffer_view(token).p,
                         buffer_len(token), mac, &len));
    buffer_append(token, ".", 1);
    append_url((struct view){ (char *)mac, len }, token);
}

/* The classic: the public key, which everybody has, used as an HMAC secret. */
static void test_a_public_key_is_no_secret(void **state)
{
    EVP_PKEY        *key = EVP_PKEY_Q_keygen(NULL, NULL, "EC", "P-256");
    struct jwt_keys *keys = public_of(key);
    BIO             *bio = BIO_new(BIO_s_mem());
    struct buffer    token;
    char            *pem;
    long             len;
    (void)state;

    assert_int_equal(PEM_write_bio_PUBKEY(bio, key), 1);
    len = BIO_get_mem_data(bio, &pem);
    hmac_token("{\"alg\":\"HS256\"}", "{\"sub\":\"me\"}", (struct view){ pem, (size_t)len }, &token);
    assert_int_equal(verify(&token, keys), JWT_UNKNOWN_KEY);
    buffer_fini(&token);
    BIO_free(bio);
    jwt_keys_unref(keys);
    EVP_PKEY_free(key);
}

static void test_what_is_no_token(void **state)
{
    static const struct {
        const char     *header, *claims;
        enum jwt_result result;
    } cases[] = {
        { "{\"alg\":\"HS256\"}", "{\"sub\":\"me\"}", JWT_VERIFIED },
        { "{\"alg\":\"HS256\",\"typ\":\"JWT\",\"kid\":\"any\"}", "{\"sub\":\"me\"}", JWT_VERIFIED },
        { "{\"alg\":\"HS384\"}", "{\"sub\":\"me\"}", JWT_BAD_SIGNATURE },
        { "{\"alg\":\"none\"}", "{\"sub\":\"me\"}", JWT_MALFORMED },
        { "{\"alg\":\"HS256\",\"crit\":[\"exp\"]}", "{\"sub\":\"me\"}", JWT_MALFORMED },
        { "{\"alg\":\"HS256\",\"kid\":1}", "{\"sub\":\"me\"}", JWT_MALFORMED },
        { "{}", "{}", JWT_MALFORMED },
        { "[]", "{}", JWT_MALFORMED },
        { "{\"alg\":\"HS256\"}", "[]", JWT_MALFORMED },
        { "{\"alg\":\"HS256\"}", "{\"a\":1,\"a\":2}", JWT_MALFORMED },
    };
    static const char *const texts[] = { "", ".", "..", "...", "a.b", "a.b.c", "a.b.c.d", "eyJhbGciOiJIUzI1NiJ9.e30.", "secret" };
    struct jwt_keys         *keys = jwt_keys_of_secret(VIEW("secret"));
    struct buffer            token;
    json_t                  *claims;
    (void)state;

    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        hmac_token(cases[i].header, cases[i].claims, VIEW("secret"), &token);
        assert_int_equal(verify(&token, keys), cases[i].result);
        buffer_fini(&token);
    }
    for (size_t i = 0; i < ARRAY_LEN(texts); i++)
        assert_int_equal(jwt_verify(view_of(texts[i]), keys, &claims), JWT_MALFORMED);
    jwt_keys_unref(keys);
}

/* The examples of RFC 7515 A.3 (ES256) and RFC 8037 A.4 (EdDSA) with their keys as JWKS. */
static void test_keys_of_a_jwks(void **state)
{
    static const char jwks[] =
        "{\"keys\":[{\"kty\":\"EC\",\"kid\":\"a\",\"crv\":\"P-256\",\"x\":"
        "\"f83OJ3D2xF1Bg8vub9tLe1gHMzV76e8Tus9uPHvRVEU\","
        "\"y\":\"x_FEzRu9m36HLN_tue659LNpXW6pCyStikYjKIWI5a0\"},{\"kty\":\"OKP\",\"kid\":\"b\",\"crv\":\"Ed25519\","
        "\"x\":\"11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo\"},{\"kty\":\"RSA\",\"use\":\"enc\",\"n\":\"AQAB\",\"e\":"
        "\"AQAB\"},"
        "{\"kty\":\"new\"},{\"kty\":\"EC\",\"crv\":\"P-256\",\"x\":\"AQ\",\"y\":\"AQ\"}]}";
    static const char es256[] =
        "eyJhbGciOiJFUzI1NiJ9."
        "eyJpc3MiOiJqb2UiLA0KICJleHAiOjEzMDA4MTkzODAsDQogImh0dHA6Ly9leGFtcGxlLmNvbS9pc19yb290Ijp0cnVlfQ."
        "DtEhU3ljbEg8L38VWAfUAqOyKAM6-Xx-F4GawxaepmXFCgfTjDxw5djxLa8ISlSApmWQxfKTUJqPP3-Kg6NU1Q";
    json_t          *json = json_loads(jwks, 0, NULL), *claims = NULL;
    struct jwt_keys *keys;
    (void)state;

    assert_int_equal(jwt_keys_of_jwks(json, &keys), ST_OK);
    assert_int_equal(jwt_verify(view_of(es256), keys, &claims), JWT_VERIFIED);
    assert_string_equal(json_string_value(json_object_get(claims, "iss")), "joe");
    json_decref(claims);
    jwt_keys_unref(keys);
    json_decref(json);
    json = json_loads("{\"keys\":[{\"kty\":\"new\"}]}", 0, NULL);
    assert_int_equal(jwt_keys_of_jwks(json, &keys), ST_OK);
    assert_int_equal(jwt_verify(VIEW("eyJhbGciOiJIUzI1NiJ9.e30.AAAA"), keys, &claims), JWT_UNKNOWN_KEY);
    jwt_keys_unref(keys);
    assert_int_equal(jwt_keys_of_jwks(NULL, &keys), ST_INVALID);
    json_decref(json);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_public_keys),
        cmocka_unit_test(test_a_public_key_is_no_secret),
        cmocka_unit_test(test_what_is_no_token),
        cmocka_unit_test(test_keys_of_a_jwks),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
