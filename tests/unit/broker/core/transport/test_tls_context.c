/* test_tls_context.c - what a listener's ssl_options make of a handshake; certificates are made here, in memory. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>

#include <cmocka.h>
#include <openssl/err.h>
#include <openssl/pem.h>
#include <openssl/x509v3.h>

#include "broker/core/transport/tls_cert.h"
#include "broker/core/transport/tls_context.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"

struct identity {
    EVP_PKEY *key;
    X509     *cert;
    char     *key_pem;
    char     *cert_pem;
};

static struct identity authority;
static struct identity server;
static struct identity client;      /* extended key usage clientAuth */
static struct identity stranger;    /* signed by itself */

static char *text_of(BIO *bio)
{
    char *data;
    long  len = BIO_get_mem_data(bio, &data);
    char *text = mem_strndup((struct view){ data, (size_t)len });

    BIO_free(bio);
    return text;
}

static void write_pems(struct identity *id, const char *password)
{
    BIO *bio = BIO_new(BIO_s_mem());

    free(id->key_pem);
    free(id->cert_pem);
    assert_int_equal(PEM_write_bio_PrivateKey(bio, id->key, password ? EVP_aes_128_cbc() : NULL, NULL, 0, NULL,
                                              (void *)(uintptr_t)password),
                     1);
    id->key_pem = text_of(bio);
    bio = BIO_new(BIO_s_mem());
    assert_int_equal(PEM_write_bio_X509(bio, id->cert), 1);
    id->cert_pem = text_of(bio);
}

static void add_extension(X509 *cert, int nid, const char *value)
{
    X509_EXTENSION *ext = X509V3_EXT_conf_nid(NULL, NULL, nid, value);

    assert_int_equal(X509_add_ext(cert, ext, -1), 1);
    X509_EXTENSION_free(ext);
}

static void make_identity(struct identity *id, const char *common_name, const struct identity *by, const char *usage)
{
    X509_NAME *name;

    id->key = EVP_EC_gen("P-256");
    id->cert = X509_new();
    (void)X509_set_version(id->cert, X509_VERSION_3);
    (void)ASN1_INTEGER_set(X509_get_serialNumber(id->cert), (long)strlen(common_name));
    (void)X509_gmtime_adj(X509_getm_notBefore(id->cert), -60);
    (void)X509_gmtime_adj(X509_getm_notAfter(id->cert), 3600);
    name = X509_get_subject_name(id->cert);
    (void)X509_NAME_add_entry_by_txt(name, "O", MBSTRING_UTF8, (const unsigned char *)"Example", -1, -1, 0);
    (void)X509_NAME_add_entry_by_txt(name, "CN", MBSTRING_UTF8, (const unsigned char *)common_name, -1, -1, 0);
    (void)X509_set_issuer_name(id->cert, by ? X509_get_subject_name(by->cert) : name);
    (void)X509_set_pubkey(id->cert, id->key);
    add_extension(id->cert, NID_basic_constraints, by ? "critical,CA:FALSE" : "critical,CA:TRUE");
    if (usage)
        add_extension(id->cert, NID_ext_key_usage, usage);
    assert_true(X509_sign(id->cert, by ? by->key : id->key, EVP_sha256()) > 0);
    write_pems(id, NULL);
}

static void free_identity(struct identity *id)
{
    EVP_PKEY_free(id->key);
    X509_free(id->cert);
    free(id->key_pem);
    free(id->cert_pem);
}

static int setup(void **state)
{
    (void)state;
    log_threshold = LOG_OFF;
    make_identity(&authority, "authority", NULL, NULL);
    make_identity(&server, "localhost", &authority, NULL);
    make_identity(&client, "device-7", &authority, "clientAuth");
    make_identity(&stranger, "stranger", NULL, NULL);
    return 0;
}

static int teardown(void **state)
{
    (void)state;
    free_identity(&authority);
    free_identity(&server);
    free_identity(&client);
    free_identity(&stranger);
    return 0;
}

static const struct conf folders = { .etc_dir = "/etc/nowhere", .log_dir = "", .data_dir = "", .federation.fleet.server = "" };

static char *both_versions[] = { "tlsv1.3", "tlsv1.2" };
static char *only_12[] = { "tlsv1.2" };

/* As a configuration file without any option but the certificates would give. */
static struct conf_ssl_options plain_options(void)
{
    return (struct conf_ssl_options){
        .cacertfile = authority.cert_pem,
        .certfile = server.cert_pem,
        .keyfile = server.key_pem,
        .depth = 10,
        .versions = { both_versions, 2 },
        .password = "",
        .honor_cipher_order = true,
        .dhfile = "",
        .partial_chain = "false",
        .verify_peer_ext_key_usage = "",
        .verify = CONF_VERIFY_NONE,
        .session_tickets = CONF_TICKETS_DISABLED,
    };
}

struct handshake {
    bool         done;       /* both sides */
    char         version[16];
    char         cipher[64];
    bool         resumed;
    SSL_SESSION *session;    /* the client's, at the end */
};

/* Both ends in this thread, over a pair of memory BIOs. */
static struct handshake shake(struct tls_context *tls, SSL_CTX *with, SSL_SESSION *resume)
{
    struct handshake h = { .done = false };
    SSL             *s = SSL_new(tls_context_ssl(tls));
    SSL             *c = SSL_new(with);
    BIO             *s_bio;
    BIO             *c_bio;
    char             byte;

    assert_int_equal(BIO_new_bio_pair(&s_bio, 0, &c_bio, 0), 1);
    SSL_set_bio(s, s_bio, s_bio);
    SSL_set_bio(c, c_bio, c_bio);
    SSL_set_accept_state(s);
    SSL_set_connect_state(c);
    if (resume)
        (void)SSL_set_session(c, resume);
    for (int i = 0; i < 8; i++) {
        (void)SSL_do_handshake(c);
        (void)SSL_do_handshake(s);
    }
    (void)SSL_read(c, &byte, 1);    /* takes in a ticket, or the refusal of a certificate */
    h.done = SSL_is_init_finished(s) && SSL_is_init_finished(c);
    if (h.done) {
        (void)snprintf(h.version, sizeof(h.version), "%s", SSL_get_version(s));
        (void)snprintf(h.cipher, sizeof(h.cipher), "%s", SSL_get_cipher_name(s));
        h.resumed = SSL_session_reused(s);
        h.session = SSL_get1_session(c);
        (void)SSL_shutdown(s);    /* without it OpenSSL will not offer the session again */
        (void)SSL_shutdown(c);
    }
    SSL_free(s);
    SSL_free(c);
    ERR_clear_error();
    return h;
}

static SSL_CTX *client_ctx(const struct identity *id)
{
    SSL_CTX *ctx = SSL_CTX_new(TLS_client_method());

    if (id) {
        (void)SSL_CTX_use_certificate(ctx, id->cert);
        (void)SSL_CTX_use_PrivateKey(ctx, id->key);
    }
    return ctx;
}

static bool shakes(const struct conf_ssl_options *o, const struct identity *with)
{
    struct tls_context *tls;
    SSL_CTX            *ctx = client_ctx(with);
    struct handshake    h;

    assert_int_equal(tls_context_new(&folders, o, "ssl:test", &tls), ST_OK);
    h = shake(tls, ctx, NULL);
    SSL_SESSION_free(h.session);
    SSL_CTX_free(ctx);
    tls_context_unref(tls);
    return h.done;
}

static void test_tls_13_with_aes_128_is_preferred(void **state)
{
    struct conf_ssl_options o = plain_options();
    struct tls_context     *tls;
    SSL_CTX                *ctx = client_ctx(NULL);
    struct handshake        h;

    (void)state;
    assert_int_equal(tls_context_new(&folders, &o, "ssl:test", &tls), ST_OK);
    h = shake(tls, ctx, NULL);
    assert_true(h.done);
    assert_string_equal(h.version, "TLSv1.3");
    assert_string_equal(h.cipher, "TLS_AES_128_GCM_SHA256");
    SSL_SESSION_free(h.session);
    SSL_CTX_free(ctx);
    tls_context_unref(tls);
}

static void test_versions_and_ciphers_are_what_the_options_say(void **state)
{
    static char            *ciphers[] = { "TLS_CHACHA20_POLY1305_SHA256", "ECDHE-ECDSA-AES256-GCM-SHA384" };
    struct conf_ssl_options o = plain_options();

    (void)state;
    o.ciphers = (struct conf_strings){ ciphers, 2 };
    for (int i = 0; i < 2; i++) {
        struct tls_context *tls;
        SSL_CTX            *ctx = client_ctx(NULL);
        struct handshake    h;

        if (i == 1)
            o.versions = (struct conf_strings){ only_12, 1 };
        assert_int_equal(tls_context_new(&folders, &o, "ssl:test", &tls), ST_OK);
        h = shake(tls, ctx, NULL);
        assert_true(h.done);
        assert_string_equal(h.version, i ? "TLSv1.2" : "TLSv1.3");
        assert_string_equal(h.cipher, ciphers[i]);
        SSL_SESSION_free(h.session);
        SSL_CTX_free(ctx);
        tls_context_unref(tls);
    }
}

static void test_who_may_come_in_by_certificate(void **state)
{
    static const struct {
        enum conf_tls_verify   verify;
        bool                   required;
        const char            *usage;
        const struct identity *with;
        bool                   in;
    } cases[] = {
        { CONF_VERIFY_NONE, false, "", NULL, true },
        { CONF_VERIFY_NONE, false, "", &stranger, true },    /* not even asked for it */
        { CONF_VERIFY_PEER, false, "", NULL, true },
        { CONF_VERIFY_PEER, false, "", &client, true },
        { CONF_VERIFY_PEER, false, "", &stranger, false },
        { CONF_VERIFY_PEER, true, "", NULL, false },
        { CONF_VERIFY_PEER, true, "", &client, true },
        { CONF_VERIFY_PEER, true, "clientAuth", &client, true },
        { CONF_VERIFY_PEER, true, "OID:1.3.6.1.5.5.7.3.2", &client, true },
        { CONF_VERIFY_PEER, true, "clientAuth, codeSigning", &client, false },
        { CONF_VERIFY_PEER, true, "clientAuth", &server, false },    /* says nothing of its use */
    };
    (void)state;

    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        struct conf_ssl_options o = plain_options();

        o.verify = cases[i].verify;
        o.fail_if_no_peer_cert = cases[i].required;
        o.verify_peer_ext_key_usage = (char *)(uintptr_t)cases[i].usage;
        if (shakes(&o, cases[i].with) != cases[i].in)
            fail_msg("row %zu", i);
    }
}

static void test_options_that_cannot_work_are_refused(void **state)
{
    static char            *unknown[] = { "ssl3.1" };
    static char            *nonsense[] = { "TLS_NO_SUCH_SUITE" };
    struct conf_ssl_options good = plain_options();
    struct conf_ssl_options rows[8];
    (void)state;

    for (size_t i = 0; i < ARRAY_LEN(rows); i++)
        rows[i] = good;
    rows[0].certfile = "/no/such/file.pem";
    rows[1].certfile = "-----BEGIN CERTIFICATE-----\nbroken\n-----END CERTIFICATE-----\n";
    rows[2].keyfile = client.key_pem;    /* of another certificate */
    rows[3].keyfile = "";
    rows[4].verify = CONF_VERIFY_PEER;
    rows[4].cacertfile = "/no/such/file.pem";
    rows[5].versions = (struct conf_strings){ unknown, 1 };
    rows[6].ciphers = (struct conf_strings){ nonsense, 1 };
    rows[7].versions = (struct conf_strings){ NULL, 0 };
    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        struct tls_context *tls = NULL;

        if (tls_context_new(&folders, &rows[i], "ssl:test", &tls) != ST_INVALID || tls)
            fail_msg("row %zu", i);
    }
    good.cacertfile = "/no/such/file.pem";    /* nobody is verified: nobody misses it */
    assert_true(shakes(&good, NULL));
}

static void test_an_encrypted_key_needs_its_password(void **state)
{
    struct conf_ssl_options o;
    struct tls_context     *tls = NULL;

    (void)state;
    write_pems(&server, "secret");
    o = plain_options();
    assert_int_equal(tls_context_new(&folders, &o, "ssl:test", &tls), ST_INVALID);
    o.password = "wrong";
    assert_int_equal(tls_context_new(&folders, &o, "ssl:test", &tls), ST_INVALID);
    o.password = "secret";
    assert_true(shakes(&o, NULL));
    write_pems(&server, NULL);
}

/* Workers share a context, and after a reload there is a new one: a ticket is good for all of them. */
static void test_a_ticket_outlives_a_reload_but_not_its_listener(void **state)
{
    static const struct {
        enum conf_tls_tickets tickets;
        const char           *name;
        bool                  only_12;
        bool                  resumed;
    } cases[] = {
        { CONF_TICKETS_STATELESS, "ssl:test", false, true },
        { CONF_TICKETS_STATELESS, "ssl:test", true, true },
        { CONF_TICKETS_STATELESS, "ssl:other", false, false },
        { CONF_TICKETS_DISABLED, "ssl:test", false, false },
        { CONF_TICKETS_DISABLED, "ssl:test", true, false },
    };
    (void)state;

    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        struct conf_ssl_options o = plain_options();
        struct tls_context     *before;
        struct tls_context     *after;
        SSL_CTX                *ctx = client_ctx(&client);
        struct handshake        first;
        struct handshake        second;

        o.session_tickets = cases[i].tickets;
        o.verify = CONF_VERIFY_PEER;
        o.fail_if_no_peer_cert = true;
        if (cases[i].only_12)
            o.versions = (struct conf_strings){ only_12, 1 };
        assert_int_equal(tls_context_new(&folders, &o, "ssl:test", &before), ST_OK);
        assert_int_equal(tls_context_new(&folders, &o, cases[i].name, &after), ST_OK);
        first = shake(before, ctx, NULL);
        assert_true(first.done);
        assert_false(first.resumed);
        second = shake(after, ctx, first.session);
        if (second.done && second.resumed != cases[i].resumed)
            fail_msg("row %zu", i);
        assert_true(second.done || !cases[i].resumed);
        SSL_SESSION_free(first.session);
        SSL_SESSION_free(second.session);
        SSL_CTX_free(ctx);
        tls_context_unref(before);
        tls_context_unref(after);
    }
}

static void test_a_certificate_is_described(void **state)
{
    char           text[256];
    char           tiny[4];
    unsigned char *bytes = NULL;
    int            len = i2d_X509(client.cert, &bytes);
    struct view    der = { (const char *)bytes, (size_t)len };
    char           digest[65];
    char           expected[65];
    unsigned char  md[32];

    (void)state;
    assert_true(tls_cert_common_name(client.cert, text, sizeof(text)));
    assert_string_equal(text, "device-7");
    assert_true(tls_cert_subject(client.cert, text, sizeof(text)));
    assert_string_equal(text, "CN=device-7,O=Example");
    assert_false(tls_cert_common_name(client.cert, tiny, sizeof(tiny)));
    assert_false(tls_cert_subject(client.cert, tiny, sizeof(tiny)));

    assert_true(tls_der_fingerprint(der, TLS_DIGEST_SHA256, digest));
    assert_int_equal(X509_digest(client.cert, EVP_sha256(), md, NULL), 1);
    for (size_t i = 0; i < sizeof(md); i++)
        (void)snprintf(expected + 2 * i, 3, "%02x", md[i]);
    assert_string_equal(digest, expected);
    assert_true(tls_der_fingerprint(der, TLS_DIGEST_MD5, digest));
    assert_int_equal(strlen(digest), 32);
    assert_false(tls_der_fingerprint(VIEW_NONE, TLS_DIGEST_MD5, digest));
    OPENSSL_free(bytes);
    ERR_clear_error();
}

/* A NUL inside a name would let "admin\0.example" pass for "admin". */
static void test_a_name_with_a_nul_is_no_name(void **state)
{
    X509 *cert = X509_new();
    char  text[64];

    (void)state;
    (void)X509_NAME_add_entry_by_txt(X509_get_subject_name(cert), "CN", MBSTRING_UTF8,
                                     (const unsigned char *)"admin\0x", 7, -1, 0);
    assert_false(tls_cert_common_name(cert, text, sizeof(text)));
    X509_free(cert);
}

static bool is_list(struct view list, const char *expected, size_t size)
{
    return view_eq(list, (struct view){ expected, size - 1 });
}

#define IS_LIST(list, text) assert_true(is_list(list, text, sizeof(text)))

static void test_alternative_names_are_told_by_kind(void **state)
{
    X509             *cert = X509_new();
    char              buf[256];
    char              tiny[12];
    struct client_san san;

    (void)state;
    tls_cert_alternative_names(cert, buf, sizeof(buf), &san);
    assert_int_equal(san.dns.len + san.ip.len + san.email.len + san.uri.len, 0);
    add_extension(cert, NID_subject_alt_name,
                  "DNS:a.example,IP:10.0.0.7,DNS:b.example,URI:urn:device:7,IP:fd00::7,email:seven@example");
    tls_cert_alternative_names(cert, buf, sizeof(buf), &san);
    IS_LIST(san.dns, "a.example\0b.example\0");
    IS_LIST(san.ip, "10.0.0.7\0fd00::7\0");
    IS_LIST(san.email, "seven@example\0");
    IS_LIST(san.uri, "urn:device:7\0");
    tls_cert_alternative_names(cert, tiny, sizeof(tiny), &san);
    IS_LIST(san.dns, "a.example\0");
    assert_int_equal(san.ip.len, 0);
    X509_free(cert);
    ERR_clear_error();
}

static void test_an_alternative_name_with_a_nul_is_left_out(void **state)
{
    X509             *cert = X509_new();
    GENERAL_NAMES    *names = sk_GENERAL_NAME_new_null();
    char              buf[256];
    struct client_san san;

    (void)state;
    for (int i = 0; i < 2; i++) {
        GENERAL_NAME *name = GENERAL_NAME_new();
        ASN1_STRING  *text = ASN1_IA5STRING_new();

        assert_int_equal(ASN1_STRING_set(text, i ? "b.example" : "a.example\0.b.example", i ? 9 : 20), 1);
        GENERAL_NAME_set0_value(name, GEN_DNS, text);
        assert_true(sk_GENERAL_NAME_push(names, name) > 0);
    }
    assert_int_equal(X509_add1_ext_i2d(cert, NID_subject_alt_name, names, 0, X509V3_ADD_DEFAULT), 1);
    tls_cert_alternative_names(cert, buf, sizeof(buf), &san);
    IS_LIST(san.dns, "b.example\0");
    GENERAL_NAMES_free(names);
    X509_free(cert);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_tls_13_with_aes_128_is_preferred),
        cmocka_unit_test(test_versions_and_ciphers_are_what_the_options_say),
        cmocka_unit_test(test_who_may_come_in_by_certificate),
        cmocka_unit_test(test_options_that_cannot_work_are_refused),
        cmocka_unit_test(test_an_encrypted_key_needs_its_password),
        cmocka_unit_test(test_a_ticket_outlives_a_reload_but_not_its_listener),
        cmocka_unit_test(test_a_certificate_is_described),
        cmocka_unit_test(test_a_name_with_a_nul_is_no_name),
        cmocka_unit_test(test_alternative_names_are_told_by_kind),
        cmocka_unit_test(test_an_alternative_name_with_a_nul_is_left_out),
    };

    return cmocka_run_group_tests(tests, setup, teardown);
}
