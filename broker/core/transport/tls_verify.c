/* tls_verify.c - see tls_verify.h. */
#include "broker/core/transport/tls_verify.h"

#include <openssl/err.h>
#include <openssl/x509v3.h>
#include <pthread.h>
#include <stdlib.h>

#include "auth/x509/revocation.h"
#include "broker/core/hook.h"
#include "broker/core/transport/peer.h"
#include "broker/core/transport/tls_cert.h"
#include "broker/core/transport/transport_tcp.h"
#include "broker/lib/base/asn1_time.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/metrics.h"
#include "broker/lib/base/pem.h"
#include "broker/lib/base/text/log_refusals.h"

/* What a listener wants; kept with its SSL_CTX. */
struct wanted {
    char *listener;
    char *usages;        /* "clientAuth", or several parted by commas, each of which must be in the certificate */
    bool  reads_lists;   /* of revoked certificates */
    bool  reads_files;
    bool  allows_weak;   /* SHA-1 signatures and 1024-bit keys */
};

/* ---- why not ---- */

static const struct refusal {
    int         error;    /* of X509_verify_cert() */
    enum metric metric;
    const char *reason;
} refusals[] = {
    { X509_V_ERR_CERT_HAS_EXPIRED, METRIC_CERTIFICATE_REFUSED_EXPIRED, "expired" },
    { X509_V_ERR_CERT_NOT_YET_VALID, METRIC_CERTIFICATE_REFUSED_NOT_YET_VALID, "not_yet_valid" },
    { X509_V_ERR_DEPTH_ZERO_SELF_SIGNED_CERT, METRIC_CERTIFICATE_REFUSED_UNKNOWN_AUTHORITY, "unknown_authority" },
    { X509_V_ERR_SELF_SIGNED_CERT_IN_CHAIN, METRIC_CERTIFICATE_REFUSED_UNKNOWN_AUTHORITY, "unknown_authority" },
    { X509_V_ERR_UNABLE_TO_GET_ISSUER_CERT, METRIC_CERTIFICATE_REFUSED_UNKNOWN_AUTHORITY, "unknown_authority" },
    { X509_V_ERR_UNABLE_TO_GET_ISSUER_CERT_LOCALLY, METRIC_CERTIFICATE_REFUSED_UNKNOWN_AUTHORITY, "unknown_authority" },
    { X509_V_ERR_UNABLE_TO_VERIFY_LEAF_SIGNATURE, METRIC_CERTIFICATE_REFUSED_UNKNOWN_AUTHORITY, "unknown_authority" },
    { X509_V_ERR_INVALID_PURPOSE, METRIC_CERTIFICATE_REFUSED_WRONG_USAGE, "wrong_usage" },
    { X509_V_ERR_CERT_REVOKED, METRIC_CERTIFICATE_REFUSED_REVOKED, "revoked" },
    { X509_V_ERR_CERT_CHAIN_TOO_LONG, METRIC_CERTIFICATE_REFUSED_CHAIN_TOO_LONG, "chain_too_long" },
};

/* Whether the only fault is one that old devices have: a SHA-1 signature, or a key as strong as 1024 bits of RSA. */
static bool is_weak_but_allowable(X509_STORE_CTX *store)
{
    X509 *cert = X509_STORE_CTX_get_current_cert(store);
    int   error = X509_STORE_CTX_get_error(store), digest = NID_undef;

    if (cert && error == X509_V_ERR_CA_MD_TOO_WEAK)
        return X509_get_signature_info(cert, &digest, NULL, NULL, NULL) == 1 && digest == NID_sha1;
    return cert && (error == X509_V_ERR_EE_KEY_TOO_SMALL || error == X509_V_ERR_CA_KEY_TOO_SMALL) &&
           X509_get0_pubkey(cert) && EVP_PKEY_get_security_bits(X509_get0_pubkey(cert)) >= 80;
}

/* OpenSSL checks a certificate's signature before its dates, so the name is one that the authority has issued. */
static void report_expired(const X509 *cert)
{
    char name[256];
    int  len = X509_NAME_get_text_by_NID(X509_get_subject_name(cert), NID_commonName, name, sizeof(name));

    if (len > 0)
        hook_certificate_expired((struct view){ name, (size_t)len }, asn1_time_unix_ms(X509_get0_notAfter(cert)));
}

static const char *refusal_hint(X509_STORE_CTX *store)
{
    if (X509_STORE_CTX_get_error(store) == X509_V_ERR_UNABLE_TO_GET_ISSUER_CERT)
        return " hint=\"" TLS_VERIFY_NO_ROOT "\"";
    return is_weak_but_allowable(store) ? " hint=\"for old devices, set ssl_options.allow_weak_certificates = true\""
                                        : "";
}

bool tls_verify_lacks_root(SSL_CTX *ctx)
{
    STACK_OF(X509) *all = X509_STORE_get1_all_certs(SSL_CTX_get_cert_store(ctx));
    bool            lacks_root =
        sk_X509_num(all) > 0 && !(X509_VERIFY_PARAM_get_flags(SSL_CTX_get0_param(ctx)) & X509_V_FLAG_PARTIAL_CHAIN);

    for (int i = 0; lacks_root && i < sk_X509_num(all); i++)
        lacks_root = X509_self_signed(sk_X509_value(all, i), 0) != 1;
    pem_free_certificates(all);
    return lacks_root;
}

static void tell_refusal(X509_STORE_CTX *store, const SSL *ssl, const struct wanted *w)
{
    const struct refusal  other = { 0, METRIC_CERTIFICATE_REFUSED_INVALID, "invalid" };
    const struct refusal *r = &other;
    int                   error = X509_STORE_CTX_get_error(store);
    const X509           *cert = X509_STORE_CTX_get_current_cert(store);
    char                  subject[1024], name[256];
    const X509           *leaf = X509_STORE_CTX_get0_cert(store);
    char                  text[PEER_TEXT_MAX];
    struct transport_peer peer;

    for (size_t i = 0; i < ARRAY_LEN(refusals); i++) {
        if (refusals[i].error == error)
            r = &refusals[i];
    }
    if (cert && error == X509_V_ERR_CERT_HAS_EXPIRED && X509_STORE_CTX_get_error_depth(store) == 0)
        report_expired(cert);
    if (!cert || !tls_cert_subject(cert, subject, sizeof(subject)))
        subject[0] = '\0';
    if (!leaf || !tls_cert_common_name(leaf, name, sizeof(name)))
        name[0] = '\0';
    transport_socket_describe(SSL_get_fd(ssl), &peer);
    peer_to_text(&peer.address, text, sizeof(text));
    log_refusal(REFUSAL_AT(LOGIN, r->metric, .reason = r->reason, .client_id = view_of(name), .peer = view_of(text)),
                "certificate_refused reason=%s listener=%s peer=%s subject=\"%s\" depth=%d detail=\"%s\"%s", r->reason,
                w->listener, text, subject, X509_STORE_CTX_get_error_depth(store), X509_verify_cert_error_string(error),
                refusal_hint(store));
}

void tls_verify_report_failure(const char *listener, const char *peer)
{
    unsigned long code = ERR_peek_last_error();
    const char   *text = code ? ERR_reason_error_string(code) : NULL;
    const char   *reason = text ? text : "the peer closed the connection";
    bool          lacks_certificate = ERR_GET_REASON(code) == SSL_R_PEER_DID_NOT_RETURN_A_CERTIFICATE;

    metric_inc(METRIC_CONNECTIONS_TLS_FAILED);
    log_refusal(REFUSAL_AT(LOGIN, lacks_certificate ? METRIC_CERTIFICATE_REFUSED_MISSING : NO_COUNTER, .reason = reason,
                           .peer = view_of(peer)),
                "tls_handshake_failed listener=%s peer=%s reason=\"%s\"%s", listener, peer, reason,
                ERR_GET_REASON(code) == SSL_R_UNSUPPORTED_PROTOCOL
                    ? " hint=\"ssl_options.versions lacks the client's TLS version; tlsv1.1 and tlsv1 may be added\""
                    : "");
}

/* ---- extended key usages ---- */

static bool has_usage(const EXTENDED_KEY_USAGE *usages, const char *wanted)
{
    ASN1_OBJECT *object = OBJ_txt2obj(strncmp(wanted, "OID:", 4) == 0 ? wanted + 4 : wanted, 0);
    bool         found = false;

    for (int i = 0; object && !found && i < sk_ASN1_OBJECT_num(usages); i++)
        found = OBJ_cmp(sk_ASN1_OBJECT_value(usages, i), object) == 0;
    ASN1_OBJECT_free(object);
    return found;
}

static bool has_all_usages(const X509 *cert, const char *wanted)
{
    EXTENDED_KEY_USAGE *usages = X509_get_ext_d2i(cert, NID_ext_key_usage, NULL, NULL);
    char                text[256];
    char               *rest = text;
    char               *one;
    bool                good = true;

    (void)snprintf(text, sizeof(text), "%s", wanted);
    while (good && (one = strsep(&rest, ", ")) != NULL)
        good = *one == '\0' || has_usage(usages, one);
    sk_ASN1_OBJECT_pop_free(usages, ASN1_OBJECT_free);
    return good;
}

/* ---- revocation ---- */

/* On a list we have. One that has to be fetched is waited for when the client says CONNECT, not here. */
static bool is_known_to_be_revoked(X509_STORE_CTX *store, const struct wanted *w)
{
    const struct conf_ssl_options lists_only = { .enable_crl_check = w->reads_lists, .check_crl_files = w->reads_files };

    if (!revocation_is_wanted(&lists_only))
        return false;
    revocation_learn(X509_STORE_CTX_get0_chain(store));
    return revocation_check(X509_STORE_CTX_get_current_cert(store), &lists_only, NULL, NULL) == REVOCATION_REVOKED;
}

/* ---- authorities that are no longer trusted ---- */

bool tls_verify_drops_authority(const SSL_CTX *before, const SSL_CTX *after)
{
    STACK_OF(X509) *old = X509_STORE_get1_all_certs(SSL_CTX_get_cert_store(before));
    STACK_OF(X509) *new = X509_STORE_get1_all_certs(SSL_CTX_get_cert_store(after));
    bool            is_kept = true;

    for (int i = 0; is_kept && i < sk_X509_num(old); i++) {
        is_kept = false;
        for (int k = 0; !is_kept && k < sk_X509_num(new); k++)
            is_kept = X509_cmp(sk_X509_value(old, i), sk_X509_value(new, k)) == 0;
    }
    pem_free_certificates(old);
    pem_free_certificates(new);
    return !is_kept;
}

/* Dates and strength were judged at the handshake. */
static int ignore_all_but_trust(int ok, X509_STORE_CTX *store)
{
    int error = X509_STORE_CTX_get_error(store);

    for (size_t i = 0; !ok && i < ARRAY_LEN(refusals); i++) {
        if (refusals[i].error == error && refusals[i].metric == METRIC_CERTIFICATE_REFUSED_UNKNOWN_AUTHORITY)
            return 0;
    }
    return ok || error != X509_V_ERR_CERT_SIGNATURE_FAILURE;
}

bool tls_verify_trusts(SSL_CTX *ctx, X509 *cert)
{
    X509_STORE_CTX *store = X509_STORE_CTX_new();
    STACK_OF(X509) *issuers = revocation_issuers_of(cert);
    bool            is_trusted = store && X509_STORE_CTX_init(store, SSL_CTX_get_cert_store(ctx), cert, issuers) == 1;

    if (is_trusted) {
        X509_STORE_CTX_set_flags(store, X509_VERIFY_PARAM_get_flags(SSL_CTX_get0_param(ctx)));
        X509_STORE_CTX_set_verify_cb(store, ignore_all_but_trust);
        is_trusted = X509_verify_cert(store) == 1;
    }
    X509_STORE_CTX_free(store);
    pem_free_certificates(issuers);
    ERR_clear_error();
    return is_trusted;
}

/* ---- the SSL_CTX's ---- */

static int            wanted_index = -1;
static pthread_once_t wanted_index_once = PTHREAD_ONCE_INIT;

static void free_wanted(void *parent, void *ptr, CRYPTO_EX_DATA *ad, int index, long argl, void *argp)
{
    struct wanted *w = ptr;

    (void)parent;
    (void)ad;
    (void)index;
    (void)argl;
    (void)argp;
    if (!w)
        return;
    free(w->listener);
    free(w->usages);
    free(w);
}

static void make_index(void)
{
    wanted_index = SSL_CTX_get_ex_new_index(0, NULL, NULL, NULL, free_wanted);
}

/* What is wrong with the client's own certificate, of a chain that is good. */
static int find_fault(X509_STORE_CTX *store, const struct wanted *w)
{
    if (w->usages[0] && !has_all_usages(X509_STORE_CTX_get_current_cert(store), w->usages))
        return X509_V_ERR_INVALID_PURPOSE;
    return is_known_to_be_revoked(store, w) ? X509_V_ERR_CERT_REVOKED : X509_V_OK;
}

/* For each certificate of the chain, the client's own last, and for each error; 0 ends the handshake. */
static int on_verify(int ok, X509_STORE_CTX *store)
{
    const SSL           *ssl = X509_STORE_CTX_get_ex_data(store, SSL_get_ex_data_X509_STORE_CTX_idx());
    const struct wanted *w = SSL_CTX_get_ex_data(SSL_get_SSL_CTX(ssl), wanted_index);
    int                  fault = ok && X509_STORE_CTX_get_error_depth(store) == 0 ? find_fault(store, w) : X509_V_OK;

    if (!ok && w->allows_weak && is_weak_but_allowable(store)) {
        X509_STORE_CTX_set_error(store, X509_V_OK);    /* verification goes on */
        return 1;
    }
    if (fault != X509_V_OK) {
        X509_STORE_CTX_set_error(store, fault);
        ok = 0;
    }
    if (!ok)
        tell_refusal(store, ssl, w);
    return ok;
}

bool tls_verify_attach(SSL_CTX *ctx, const struct conf_ssl_options *o, const char *listener)
{
    struct wanted *w;

    (void)pthread_once(&wanted_index_once, make_index);
    if (wanted_index < 0)
        return false;
    w = mem_zalloc(sizeof(*w));
    w->listener = mem_strdup(listener);
    w->usages = mem_strdup(o->verify_peer_ext_key_usage);
    w->reads_lists = o->enable_crl_check;
    w->reads_files = o->check_crl_files;
    w->allows_weak = o->allow_weak_certificates;
    if (SSL_CTX_set_ex_data(ctx, wanted_index, w) != 1) {
        free_wanted(NULL, w, NULL, 0, 0, NULL);
        return false;
    }
    SSL_CTX_set_verify(ctx, SSL_VERIFY_PEER | (o->fail_if_no_peer_cert ? SSL_VERIFY_FAIL_IF_NO_PEER_CERT : 0),
                       on_verify);
    return true;
}
