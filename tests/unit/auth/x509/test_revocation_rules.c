/* The scope of revocation lists (RFC 5280 6.3.3), and how old an OCSP answer may be (RFC 6960 3.2). */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "auth/x509/crl_scope.h"
#include "auth/x509/ocsp.h"

#define DAY_S 86400L

enum { NOT_LISTED = -1, SERIAL = 7 };

static const char sections[] = "[one]\nfullname=URI:http://ca.example/1\n"
                                    "[two]\nfullname=URI:http://ca.example/2\n"
                                    "[clients]\nonlyuser=TRUE\n"
                                    "[authorities]\nonlyCA=TRUE\n"
                                    "[attributes]\nonlyAA=TRUE\n"
                                    "[issuer]\nfullname=dirName:issuer_name\n"
                                    "[issuer_name]\nCN=plant\n"
                                    "[relative]\nrelativename=relative_name\n"
                                    "[relative_name]\nOU=part\n"
                                    "[full]\nfullname=dirName:full_name\n"
                                    "[full_name]\nCN=plant\nOU=part\n"
                                    "[compromise]\nonlysomereasons=keyCompromise,CACompromise,AACompromise\n"
                                    "[other_reasons]\nonlysomereasons=affiliationChanged,superseded,cessationOfOperation,"
                                    "certificateHold,privilegeWithdrawn\n"
                                    "[one_for_compromise]\nfullname=URI:http://ca.example/1\nreasons=keyCompromise\n";

static X509_EXTENSION *extension_new(int nid, const char *value)
{
    BIO            *text = BIO_new_mem_buf(sections, -1);
    CONF           *conf = NCONF_new(NULL);
    X509V3_CTX      ctx = { 0 };
    X509_EXTENSION *extension;

    assert_int_equal(NCONF_load_bio(conf, text, NULL), 1);
    X509V3_set_nconf(&ctx, conf);
    extension = X509V3_EXT_nconf_nid(conf, &ctx, nid, value);
    assert_non_null(extension);
    NCONF_free(conf);
    BIO_free(text);
    return extension;
}

/* Self-signed, so that it can also stand for its issuer. */
static X509 *certificate_new(EVP_PKEY *key, int nid, const char *value)
{
    X509           *cert = X509_new();
    X509_NAME      *name = X509_get_subject_name(cert);
    X509_EXTENSION *extension = value ? extension_new(nid, value) : NULL;

    assert_true(X509_NAME_add_entry_by_txt(name, "CN", MBSTRING_ASC, (const unsigned char *)"plant", -1, -1, 0));
    assert_true(X509_set_version(cert, X509_VERSION_3) && X509_set_issuer_name(cert, name) &&
                X509_set_pubkey(cert, key));
    assert_true(ASN1_INTEGER_set(X509_get_serialNumber(cert), SERIAL));
    assert_true(X509_gmtime_adj(X509_getm_notBefore(cert), -DAY_S) && X509_gmtime_adj(X509_getm_notAfter(cert), DAY_S));
    assert_true(!extension || X509_add_ext(cert, extension, -1));
    assert_true(X509_sign(cert, key, EVP_sha256()) > 0);
    X509_EXTENSION_free(extension);
    return cert;
}

struct list_row {
    long        number; /* 0: there is no such list */
    const char *scope;
    int         reason; /* of the certificate's entry */
    bool        is_delta;
    bool        has_ended;
};

static void add_entry(X509_CRL *list, X509 *cert, int reason)
{
    X509_REVOKED    *entry = X509_REVOKED_new();
    ASN1_ENUMERATED *code = ASN1_ENUMERATED_new();

    assert_true(X509_REVOKED_set_serialNumber(entry, X509_get_serialNumber(cert)));
    assert_true(X509_REVOKED_set_revocationDate(entry, X509_getm_notBefore(cert)));
    assert_true(ASN1_ENUMERATED_set(code, reason) && X509_REVOKED_add1_ext_i2d(entry, NID_crl_reason, code, 0, 0));
    assert_true(X509_CRL_add0_revoked(list, entry));
    ASN1_ENUMERATED_free(code);
}

static X509_CRL *list_new(const struct list_row *row, X509 *cert, EVP_PKEY *key)
{
    X509_CRL       *list = X509_CRL_new(), *decoded;
    ASN1_INTEGER   *number = ASN1_INTEGER_new();
    X509_EXTENSION *scope = row->scope ? extension_new(NID_issuing_distribution_point, row->scope) : NULL;

    assert_true(X509_CRL_set_version(list, X509_CRL_VERSION_2) &&
                X509_CRL_set_issuer_name(list, X509_get_issuer_name(cert)));
    assert_true(X509_CRL_set1_lastUpdate(list, X509_get0_notBefore(cert)));
    assert_true(ASN1_INTEGER_set(number, row->number) && X509_CRL_add1_ext_i2d(list, NID_crl_number, number, 0, 0));
    assert_true(ASN1_INTEGER_set(number, 1) &&
                (!row->is_delta || X509_CRL_add1_ext_i2d(list, NID_delta_crl, number, 1, 0)));
    assert_true(!scope || X509_CRL_add_ext(list, scope, -1));
    if (row->reason != NOT_LISTED)
        add_entry(list, cert, row->reason);
    assert_true(X509_CRL_sign(list, key, EVP_sha256()) > 0);
    decoded = X509_CRL_dup(list); /* OpenSSL reads the reasons of entries only when it decodes a list */
    X509_EXTENSION_free(scope);
    ASN1_INTEGER_free(number);
    X509_CRL_free(list);
    return decoded;
}

#define POINT(name)         NID_crl_distribution_points, (name)
#define AUTHORITY           NID_basic_constraints, "CA:true"
#define PLAIN               0, NULL
#define SCOPE(name)         { 1, "@" name, NOT_LISTED, false, false }
#define COMPLETE(n, reason) { (n), NULL, (reason), false, false }
#define DELTA(n, reason)    { (n), NULL, (reason), true, false }

static void test_only_lists_that_cover_a_certificate_make_it_good(void **state)
{
    enum { HOLD = CRL_REASON_CERTIFICATE_HOLD, RELEASE = CRL_REASON_REMOVE_FROM_CRL, STOLEN = CRL_REASON_KEY_COMPROMISE };
    static const struct {
        enum revocation expected;
        int             nid;
        const char     *value;
        struct list_row lists[2];
    } cases[] = {
        { REVOCATION_GOOD, POINT("one"), { COMPLETE(1, NOT_LISTED) } },
        { REVOCATION_GOOD, POINT("one"), { SCOPE("one") } },
        { REVOCATION_UNKNOWN, POINT("two"), { SCOPE("one") } },
        { REVOCATION_UNKNOWN, PLAIN, { SCOPE("one") } },
        { REVOCATION_GOOD, PLAIN, { SCOPE("issuer") } },
        { REVOCATION_GOOD, POINT("relative"), { SCOPE("full") } },
        { REVOCATION_GOOD, POINT("full"), { SCOPE("relative") } },
        { REVOCATION_UNKNOWN, POINT("one"), { SCOPE("relative") } },
        { REVOCATION_UNKNOWN, POINT("one_for_compromise"), { SCOPE("one") } },
        { REVOCATION_GOOD, PLAIN, { SCOPE("clients") } },
        { REVOCATION_UNKNOWN, AUTHORITY, { SCOPE("clients") } },
        { REVOCATION_GOOD, AUTHORITY, { SCOPE("authorities") } },
        { REVOCATION_UNKNOWN, PLAIN, { SCOPE("authorities") } },
        { REVOCATION_UNKNOWN, PLAIN, { SCOPE("attributes") } },
        { REVOCATION_UNKNOWN, PLAIN, { SCOPE("compromise") } },
        { REVOCATION_GOOD, PLAIN, { SCOPE("compromise"), SCOPE("other_reasons") } },
        { REVOCATION_UNKNOWN, PLAIN, { { 1, NULL, NOT_LISTED, false, true } } },
        { REVOCATION_REVOKED, PLAIN, { { 1, NULL, STOLEN, false, true } } },
        { REVOCATION_UNKNOWN, PLAIN, { DELTA(2, NOT_LISTED) } },
        { REVOCATION_REVOKED, PLAIN, { COMPLETE(1, NOT_LISTED), DELTA(2, STOLEN) } },
        { REVOCATION_REVOKED, PLAIN, { COMPLETE(1, NOT_LISTED), DELTA(2, HOLD) } },
        { REVOCATION_REVOKED, PLAIN, { COMPLETE(1, HOLD), DELTA(2, NOT_LISTED) } },
        { REVOCATION_GOOD, PLAIN, { COMPLETE(1, HOLD), DELTA(2, RELEASE) } },
        { REVOCATION_REVOKED, PLAIN, { COMPLETE(3, HOLD), DELTA(2, RELEASE) } },
        { REVOCATION_REVOKED, PLAIN, { COMPLETE(1, STOLEN), DELTA(2, RELEASE) } },
        { REVOCATION_GOOD, PLAIN, { COMPLETE(3, NOT_LISTED), DELTA(2, HOLD) } },
    };
    EVP_PKEY *key = EVP_EC_gen("P-256");
    (void)state;

    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        X509               *cert = certificate_new(key, cases[i].nid, cases[i].value);
        struct crl_evidence evidence;

        crl_evidence_init(&evidence, cert);
        for (size_t k = 0; k < ARRAY_LEN(cases[i].lists) && cases[i].lists[k].number; k++) {
            X509_CRL *list = list_new(&cases[i].lists[k], cert, key);

            (void)crl_evidence_add(&evidence, list, !cases[i].lists[k].has_ended);
            X509_CRL_free(list);
        }
        if (crl_evidence_status(&evidence) != cases[i].expected)
            fail_msg("case %zu", i);
        crl_evidence_fini(&evidence);
        X509_free(cert);
    }
    EVP_PKEY_free(key);
}

static enum revocation read_answer(X509 *cert, EVP_PKEY *key, int status, long age_s, bool has_end)
{
    OCSP_CERTID    *id = OCSP_cert_to_id(NULL, cert, cert);
    OCSP_BASICRESP *basic = OCSP_BASICRESP_new();
    ASN1_TIME      *made = X509_gmtime_adj(NULL, -age_s);
    OCSP_RESPONSE  *response;
    unsigned char  *der = NULL;
    enum revocation result;
    int             len;

    assert_non_null(OCSP_basic_add1_status(basic, id, status, OCSP_REVOKED_STATUS_KEYCOMPROMISE, made, made,
                                           has_end ? X509_getm_notAfter(cert) : NULL));
    assert_true(OCSP_basic_sign(basic, cert, key, EVP_sha256(), NULL, 0));
    response = OCSP_response_create(OCSP_RESPONSE_STATUS_SUCCESSFUL, basic);
    len = i2d_OCSP_RESPONSE(response, &der);
    assert_true(len > 0);
    result = ocsp_read_reply((struct view){ (const char *)der, (size_t)len }, id, cert).status;
    OPENSSL_free(der);
    OCSP_RESPONSE_free(response);
    ASN1_TIME_free(made);
    OCSP_BASICRESP_free(basic);
    OCSP_CERTID_free(id);
    return result;
}

static void test_a_good_answer_without_an_end_counts_for_a_day(void **state)
{
    EVP_PKEY *key = EVP_EC_gen("P-256");
    X509     *cert = certificate_new(key, AUTHORITY);
    (void)state;

    assert_int_equal(read_answer(cert, key, V_OCSP_CERTSTATUS_GOOD, DAY_S / 2, false), REVOCATION_GOOD);
    assert_int_equal(read_answer(cert, key, V_OCSP_CERTSTATUS_GOOD, 2 * DAY_S, false), REVOCATION_UNKNOWN);
    assert_int_equal(read_answer(cert, key, V_OCSP_CERTSTATUS_GOOD, 5 * DAY_S, true), REVOCATION_GOOD);
    assert_int_equal(read_answer(cert, key, V_OCSP_CERTSTATUS_REVOKED, 800 * DAY_S, false), REVOCATION_REVOKED);
    X509_free(cert);
    EVP_PKEY_free(key);
}

int main(void)
{
    const struct CMUnitTest tests[] = { cmocka_unit_test(test_only_lists_that_cover_a_certificate_make_it_good),
                                        cmocka_unit_test(test_a_good_answer_without_an_end_counts_for_a_day) };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
