/* tls_context.c - see tls_context.h. */
#include "broker/core/transport/tls_context.h"

#include <limits.h>
#include <openssl/bio.h>
#include <openssl/core_names.h>
#include <openssl/err.h>
#include <openssl/evp.h>
#include <openssl/pem.h>
#include <openssl/rand.h>
#include <pthread.h>
#include <stdlib.h>

#include "auth/authn/psk.h"
#include "broker/core/transport/tls_names.h"
#include "broker/core/transport/tls_pem.h"
#include "broker/core/transport/tls_sites.h"
#include "broker/core/transport/tls_staple.h"
#include "broker/core/transport/tls_verify.h"
#include "broker/core/transport/tls_watch.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/pem.h"
#include "conf/settings/features/bundles.h"
#include "conf/settings/features/fleet_settings.h"

struct tls_context {
    atomic_uint refs;
    SSL_CTX    *ctx;
};

/* ---- what went wrong ---- */

static enum status refuse_because(const char *name, const char *option, const char *value, const char *reason)
{
    log_warn(NULL, "tls_option_invalid name=%s option=%s value=\"%.200s\" reason=\"%s\"", name, option, value, reason);
    tls_watch_note_cause(option, reason);
    ERR_clear_error();
    return ST_INVALID;
}

static enum status refuse(const char *name, const char *option, const char *value)
{
    return refuse_because(name, option, value, tls_pem_failure());
}

/* ---- certificates ---- */

static enum status set_certificates(SSL_CTX *ctx, const struct conf_ssl_options *o, const char *name)
{
    const struct key_pair_files files = { KEY_FOR_SERVER, o->certfile, o->keyfile, o->password, o->cacertfile, NULL };
    struct key_pair_error       error = tls_pem_use_pair(ctx, &files, false);

    if (error.reason)
        return refuse_because(name, error.setting,
                              tls_pem_shown(strcmp(error.setting, "keyfile") == 0 ? o->keyfile : o->certfile),
                              error.reason);
    /* Only who asks clients for certificates must have authorities: a default path that is not there is no fault. */
    if (!tls_pem_use_authorities(ctx, o->cacertfile) && o->verify == CONF_VERIFY_PEER)
        return refuse(name, "cacertfile", tls_pem_shown(o->cacertfile));
    ERR_clear_error();
    tls_pem_complete_chain(ctx);
    return ST_OK;
}

/* ---- verification of clients ---- */

static enum status set_verification(SSL_CTX *ctx, const struct conf_ssl_options *o, const char *name)
{
    if (o->verify == CONF_VERIFY_PEER && !tls_verify_attach(ctx, o, name))
        return refuse(name, "verify_peer_ext_key_usage", o->verify_peer_ext_key_usage);
    SSL_CTX_set_verify_depth(ctx, (int)o->depth);
    if (o->partial_chain[0] && strcmp(o->partial_chain, "false") != 0)
        (void)X509_VERIFY_PARAM_set_flags(SSL_CTX_get0_param(ctx), X509_V_FLAG_PARTIAL_CHAIN);
    return ST_OK;
}

/* ---- versions and ciphers ---- */

static enum status set_versions(SSL_CTX *ctx, const struct conf_ssl_options *o, const char *name)
{
    static const struct {
        const char *word;
        int         version;
        uint64_t    off;
    } versions[] = {
        { "tlsv1", TLS1_VERSION, SSL_OP_NO_TLSv1 },
        { "tlsv1.1", TLS1_1_VERSION, SSL_OP_NO_TLSv1_1 },
        { "tlsv1.2", TLS1_2_VERSION, SSL_OP_NO_TLSv1_2 },
        { "tlsv1.3", TLS1_3_VERSION, SSL_OP_NO_TLSv1_3 },
    };
    int lowest = INT_MAX, highest = 0;

    (void)SSL_CTX_set_options(ctx, SSL_OP_NO_SSL_MASK);
    for (size_t i = 0; i < o->versions.count; i++) {
        size_t k = 0;

        while (k < ARRAY_LEN(versions) && strcmp(o->versions.items[i], versions[k].word) != 0)
            k++;
        if (k == ARRAY_LEN(versions))
            return refuse(name, "versions", o->versions.items[i]);
        (void)SSL_CTX_clear_options(ctx, versions[k].off);
        lowest = versions[k].version < lowest ? versions[k].version : lowest;
        highest = versions[k].version > highest ? versions[k].version : highest;
    }
    if (highest == 0)
        return refuse(name, "versions", "");
    (void)SSL_CTX_set_min_proto_version(ctx, lowest);
    (void)SSL_CTX_set_max_proto_version(ctx, highest);
    return ST_OK;
}

/*
 * OpenSSL speaks TLS 1.0 and 1.1, and uses SHA-1 and 1024-bit keys in a handshake, only at security level 0. Clients'
 * certificates are still held to the level of before: tls_verify.c makes the exceptions of allow_weak_certificates.
 */
static enum status set_security_level(SSL_CTX *ctx, const struct conf_ssl_options *o, const char *name)
{
    (void)name;
    if (!o->allow_weak_certificates && SSL_CTX_get_min_proto_version(ctx) >= TLS1_2_VERSION)
        return ST_OK;
    X509_VERIFY_PARAM_set_auth_level(SSL_CTX_get0_param(ctx), SSL_CTX_get_security_level(ctx));
    SSL_CTX_set_security_level(ctx, 0);
    return ST_OK;
}

static void join(char *list, size_t size, const char *cipher)
{
    size_t len = strlen(list);

    (void)snprintf(list + len, size - len, "%s%s", len ? ":" : "", cipher);
}

/* TLS 1.3 suites and older ciphers are named in one list here and set by two calls there. */
static enum status set_ciphers(SSL_CTX *ctx, const struct conf_ssl_options *o, const char *name)
{
    char suites[512] = "";
    char older[4096] = "";

    for (size_t i = 0; i < o->ciphers.count; i++) {
        const char *cipher = o->ciphers.items[i];

        if (strncmp(cipher, "TLS_", 4) == 0)
            join(suites, sizeof(suites), cipher);
        else
            join(older, sizeof(older), cipher);
    }
    if (!suites[0])    /* AES-128 first: half the rounds of what OpenSSL prefers, and as safe */
        join(suites, sizeof(suites), "TLS_AES_128_GCM_SHA256:TLS_AES_256_GCM_SHA384:TLS_CHACHA20_POLY1305_SHA256");
    if (SSL_CTX_set_ciphersuites(ctx, suites) != 1)
        return refuse(name, "ciphers", suites);
    if (older[0] && SSL_CTX_set_cipher_list(ctx, older) != 1)
        return refuse(name, "ciphers", older);
    return ST_OK;
}

static enum status set_groups(SSL_CTX *ctx, const struct conf_ssl_options *o, const char *name)
{
    if (SSL_CTX_set1_groups_list(ctx, "X25519:P-256:P-384") != 1)
        return refuse(name, "groups", "X25519:P-256:P-384");
    if (!o->dhfile[0])
        return ST_OK;

    BIO      *bio = pem_open(o->dhfile);
    EVP_PKEY *params = bio ? PEM_read_bio_Parameters(bio, NULL) : NULL;
    bool      good = params && SSL_CTX_set0_tmp_dh_pkey(ctx, params) == 1;

    if (!good)
        EVP_PKEY_free(params);
    BIO_free(bio);
    return good ? ST_OK : refuse(name, "dhfile", tls_pem_shown(o->dhfile));
}

/* ---- session tickets ---- */

/*
 * Keys of the process: the newest seals, the one before still opens, so a ticket
 * lives between one and two periods. Shared by all workers and all listeners;
 * what binds a ticket to its listener is the session id context.
 */
#define TICKET_PERIOD_MS (6u * 3600u * 1000u)

struct ticket_key {
    unsigned char name[16];
    unsigned char cipher[32];
    unsigned char mac[32];
    uint64_t      made_ms;    /* 0: none */
};

static pthread_mutex_t   ticket_lock = PTHREAD_MUTEX_INITIALIZER;
static struct ticket_key ticket_keys[2];    /* newest first; under ticket_lock */

static bool ticket_key_make(struct ticket_key *k, uint64_t now_ms)
{
    if (RAND_bytes(k->name, sizeof(k->name)) != 1 || RAND_priv_bytes(k->cipher, sizeof(k->cipher)) != 1 ||
        RAND_priv_bytes(k->mac, sizeof(k->mac)) != 1)
        return false;
    k->made_ms = now_ms;
    return true;
}

/* A copy of the key to seal with (wanted NULL) or of the one with that name. Rotates when it is time. */
static bool ticket_key_get(const unsigned char *wanted, struct ticket_key *out, bool *newest)
{
    uint64_t now_ms = clock_monotonic_ms();
    bool     found = false;

    pthread_mutex_lock(&ticket_lock);
    if (ticket_keys[0].made_ms == 0 || now_ms - ticket_keys[0].made_ms >= TICKET_PERIOD_MS) {
        struct ticket_key fresh;

        if (ticket_key_make(&fresh, now_ms)) {
            ticket_keys[1] = ticket_keys[0];
            ticket_keys[0] = fresh;
        }
    }
    for (size_t i = 0; i < ARRAY_LEN(ticket_keys) && !found; i++) {
        const struct ticket_key *k = &ticket_keys[i];

        if (k->made_ms == 0 || now_ms - k->made_ms >= 2 * TICKET_PERIOD_MS)
            continue;
        if (!wanted || memcmp(k->name, wanted, sizeof(k->name)) == 0) {
            *out = *k;
            *newest = i == 0;
            found = true;
        }
    }
    pthread_mutex_unlock(&ticket_lock);
    return found;
}

/* 1: go on; 2: go on and give the client a new ticket; 0: do a full handshake; -1: fail. */
static int on_ticket(SSL *ssl, unsigned char *name, unsigned char *iv, EVP_CIPHER_CTX *cipher, EVP_MAC_CTX *mac,
                     int sealing)
{
    struct ticket_key k;
    bool              newest = false;
    bool              good;
    OSSL_PARAM        params[3];

    (void)ssl;
    if (!ticket_key_get(sealing ? NULL : name, &k, &newest))
        return sealing ? -1 : 0;
    params[0] = OSSL_PARAM_construct_octet_string(OSSL_MAC_PARAM_KEY, k.mac, sizeof(k.mac));
    params[1] = OSSL_PARAM_construct_utf8_string(OSSL_MAC_PARAM_DIGEST, (char[]){ "SHA256" }, 0);
    params[2] = OSSL_PARAM_construct_end();
    if (sealing) {
        memcpy(name, k.name, sizeof(k.name));
        good = RAND_bytes(iv, 16) == 1 && EVP_EncryptInit_ex(cipher, EVP_aes_256_cbc(), NULL, k.cipher, iv) == 1;
    } else {
        good = EVP_DecryptInit_ex(cipher, EVP_aes_256_cbc(), NULL, k.cipher, iv) == 1;
    }
    good = good && EVP_MAC_CTX_set_params(mac, params) == 1;
    OPENSSL_cleanse(&k, sizeof(k));
    if (!good)
        return -1;
    return sealing || newest ? 1 : 2;
}

static enum status set_sessions(SSL_CTX *ctx, const struct conf_ssl_options *o, const char *name)
{
    bool tickets = o->session_tickets != CONF_TICKETS_DISABLED || o->reuse_sessions;
    char context[SSL_MAX_SSL_SESSION_ID_LENGTH + 1];

    /* No cache: it would be a lock between workers and memory per client. A ticket carries its own state. */
    (void)SSL_CTX_set_session_cache_mode(ctx, SSL_SESS_CACHE_OFF);
    (void)SSL_CTX_set_num_tickets(ctx, o->session_tickets != CONF_TICKETS_DISABLED ? 1 : 0);
    if (!tickets) {
        (void)SSL_CTX_set_options(ctx, SSL_OP_NO_TICKET);
        return ST_OK;
    }
    /* A client verified by one listener is not thereby verified by another. */
    (void)snprintf(context, sizeof(context), "%s", name);
    (void)SSL_CTX_set_session_id_context(ctx, (const unsigned char *)context, (unsigned)strlen(context));
    if (SSL_CTX_set_tlsext_ticket_key_evp_cb(ctx, on_ticket) != 1)
        return refuse(name, "session_tickets", "");
    return ST_OK;
}

/* ---- together ---- */

static void set_behaviour(SSL_CTX *ctx, const struct conf_ssl_options *o)
{
    (void)SSL_CTX_set_mode(ctx, SSL_MODE_RELEASE_BUFFERS | SSL_MODE_ENABLE_PARTIAL_WRITE |
                                    SSL_MODE_ACCEPT_MOVING_WRITE_BUFFER | SSL_MODE_NO_AUTO_CHAIN);
    (void)SSL_CTX_set_options(ctx, SSL_OP_NO_RENEGOTIATION | SSL_OP_NO_COMPRESSION);
    if (o->honor_cipher_order)
        (void)SSL_CTX_set_options(ctx, SSL_OP_CIPHER_SERVER_PREFERENCE);
    else
        (void)SSL_CTX_clear_options(ctx, SSL_OP_CIPHER_SERVER_PREFERENCE);
}

/* Every path with its folder; what is expanded is freed by forget_paths(). */
static struct conf_ssl_options with_paths(const struct conf *conf, const struct conf_ssl_options *o)
{
    struct conf_ssl_options out = *o;

    out.cacertfile = conf_listener_tls_path(conf, o, BUNDLE_CA);
    out.certfile = conf_listener_tls_path(conf, o, BUNDLE_CHAIN);
    out.keyfile = conf_listener_tls_path(conf, o, BUNDLE_KEY);
    out.dhfile = conf_expand_path(conf, o->dhfile);
    out.ocsp.issuer_pem = conf_expand_path(conf, o->ocsp.issuer_pem);
    out.sni_certs = mem_zalloc(max_size(o->sni_certs_count, 1) * sizeof(*out.sni_certs));
    for (size_t i = 0; i < o->sni_certs_count; i++) {
        out.sni_certs[i] = o->sni_certs[i];
        out.sni_certs[i].certfile = conf_expand_path(conf, o->sni_certs[i].certfile);
        out.sni_certs[i].keyfile = conf_expand_path(conf, o->sni_certs[i].keyfile);
    }
    return out;
}

static void forget_paths(struct conf_ssl_options *o)
{
    for (size_t i = 0; i < o->sni_certs_count; i++) {
        free(o->sni_certs[i].certfile);
        free(o->sni_certs[i].keyfile);
    }
    free(o->sni_certs);
    free(o->cacertfile);
    free(o->certfile);
    free(o->keyfile);
    free(o->dhfile);
    free(o->ocsp.issuer_pem);
}

static unsigned on_psk(SSL *ssl, const char *identity, unsigned char *key, unsigned size)
{
    (void)ssl;
    return (unsigned)psk_find(view_of(identity), key, size);    /* 0: nobody of that name */
}

enum status tls_context_configure(SSL_CTX *ctx, const struct conf *conf, const struct conf_ssl_options *options,
                                  const char *name)
{
    static enum status (*const steps[])(SSL_CTX *, const struct conf_ssl_options *, const char *) = {
        set_versions, set_ciphers, set_security_level, set_groups, set_certificates, set_verification, set_sessions,
    };
    struct conf_ssl_options o = with_paths(conf, options);
    enum status             st = ST_OK;

    ERR_clear_error();
    set_behaviour(ctx, &o);
    for (size_t i = 0; i < ARRAY_LEN(steps) && st == ST_OK; i++) {
        if (steps[i] != set_certificates || !conf_listener_serves_only_sites(conf, name))
            st = steps[i](ctx, &o, name);
    }
    if (st == ST_OK && !tls_sites_attach(ctx, name))
        st = ST_INVALID;
    if (st == ST_OK)
        tls_names_attach(ctx, &o, name);
    if (st == ST_OK && o.ocsp.enable_ocsp_stapling)
        st = tls_staple_attach(ctx, &o) ? ST_OK : refuse(name, "ocsp.issuer_pem", tls_pem_shown(o.ocsp.issuer_pem));
    if (st == ST_OK && conf->psk_authentication.enable)
        SSL_CTX_set_psk_server_callback(ctx, on_psk);    /* of TLS 1.3, too */
    forget_paths(&o);
    return st;
}

struct tls_context *tls_context_without_certificate(void)
{
    struct tls_context *t = mem_zalloc(sizeof(*t));

    atomic_init(&t->refs, 1);
    t->ctx = SSL_CTX_new(TLS_server_method());
    if (!t->ctx)
        abort();
    return t;
}

enum status tls_context_new(const struct conf *conf, const struct conf_ssl_options *o, const char *name,
                            struct tls_context **out)
{
    struct tls_context *t = mem_zalloc(sizeof(*t));
    enum status         st = ST_INVALID;

    atomic_init(&t->refs, 1);
    t->ctx = SSL_CTX_new(TLS_server_method());
    if (t->ctx)
        st = tls_context_configure(t->ctx, conf, o, name);
    if (st != ST_OK) {
        tls_context_unref(t);
        return st;
    }
    if (o->verify == CONF_VERIFY_PEER && tls_verify_lacks_root(t->ctx))
        tls_watch_note_cause("clients with certificates are refused", TLS_VERIFY_NO_ROOT);
    else
        tls_watch_forget_cause();
    *out = t;
    return ST_OK;
}

struct tls_context *tls_context_ref(struct tls_context *t)
{
    atomic_fetch_add_explicit(&t->refs, 1, memory_order_relaxed);
    return t;
}

void tls_context_unref(struct tls_context *t)
{
    if (!t || atomic_fetch_sub_explicit(&t->refs, 1, memory_order_acq_rel) > 1)
        return;
    SSL_CTX_free(t->ctx);
    free(t);
}

SSL_CTX *tls_context_ssl(const struct tls_context *t)
{
    return t->ctx;
}
