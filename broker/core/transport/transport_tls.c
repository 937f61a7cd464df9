/*
 * transport_tls.c - see transport_tls.h.
 *
 * The handshake is the expensive part, so a connection never takes a step of it
 * from an event: it waits for its turn (worker.openings).
 * Until its first step a connection has no SSL: a storm costs descriptors, not memory.
 */
#include "broker/core/transport/transport_tls.h"

#include <netinet/in.h>
#include <netinet/tcp.h>
#include <openssl/err.h>
#include <pthread.h>

#include "auth/x509/revocation.h"
#include "broker/core/protocol/connection_extra.h"
#include "broker/core/transport/listener.h"
#include "broker/core/transport/peer.h"
#include "broker/core/transport/proxy_protocol.h"
#include "broker/core/transport/tls_cert.h"
#include "broker/core/transport/tls_context.h"
#include "broker/core/transport/tls_sites.h"
#include "broker/core/transport/tls_verify.h"
#include "broker/core/transport/transport_tcp.h"
#include "broker/core/worker.h"
#include "broker/lib/base/asn1_time.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/metrics.h"

#define TLS_RECORD_MAX 16384u
#define STALE_HELLO_MS 1000u

enum tls_flags {
    TLS_BROKEN = 1 << 0,    /* OpenSSL reported a fatal error: no close_notify */
};

/* ---- reading and writing ---- */

static ssize_t failed(struct transport *t, int result)
{
    switch (SSL_get_error(t->handle, result)) {
    case SSL_ERROR_WANT_READ:
    case SSL_ERROR_WANT_WRITE:
        return TRANSPORT_AGAIN;
    case SSL_ERROR_ZERO_RETURN:
        return TRANSPORT_CLOSED;
    case SSL_ERROR_SYSCALL:
    case SSL_ERROR_SSL:
    default:
        t->flags |= TLS_BROKEN;
        return TRANSPORT_ERROR;
    }
}

static ssize_t tls_read(struct transport *t, char *buf, size_t size)
{
    size_t n = 0;
    int    result;

    ERR_clear_error();    /* SSL_get_error() looks at the thread's queue, which others may have left full */
    result = SSL_read_ex(t->handle, buf, size, &n);
    return result == 1 ? (ssize_t)n : failed(t, result);
}

/* One record a time. When the socket is full OpenSSL keeps a sealed record; the caller keeps the bytes it did not see
 * taken and offers them again, which is all SSL_MODE_ACCEPT_MOVING_WRITE_BUFFER asks for. */
static ssize_t tls_write(struct transport *t, const char *buf, size_t size)
{
    size_t taken = 0;

    ERR_clear_error();
    while (taken < size) {
        size_t n = 0;
        int    result = SSL_write_ex(t->handle, buf + taken, min_size(size - taken, TLS_RECORD_MAX), &n);

        if (result != 1) {
            ssize_t why = failed(t, result);

            return taken > 0 && why == TRANSPORT_AGAIN ? (ssize_t)taken : why;
        }
        taken += n;
    }
    return (ssize_t)taken;
}

static bool tls_ready_to_write(struct transport *t)
{
    (void)t;
    return true;
}

/* ---- the peer ---- */

/* What describe() computes lives until the worker describes the next connection. */
struct described {
    char          common_name[256];
    char          subject[1024];
    char          issuer[1024];
    char          serial[64];
    char          alternative_names[2048];
    unsigned char der[8192];
};

static EVP_PKEY *nobodys;

/* Its type is set, and not told by a provider: with such a key X509_set_pubkey() takes a microsecond, and else as long as a tenth of
 * a handshake.
 *
 * OpenSSL 3.0 keeps a certificate's original encoding when its key is replaced. Later versions encode it again, so its signature
 * would fail when the listener's CAs change (tls_verify_trusts). With those, every certificate keeps its own key. */
static void make_nobodys_key(void)
{
    static const unsigned char bytes[32] = { 9 };
    EVP_PKEY                  *key = OpenSSL_version_num() < 0x30100000 ? EVP_PKEY_new() : NULL;

    if (key && EVP_PKEY_set_type(key, EVP_PKEY_X25519) == 1 &&
        EVP_PKEY_set1_encoded_public_key(key, bytes, sizeof(bytes)) == 1)
        nobodys = key;    /* as long as the process lives */
    else
        EVP_PKEY_free(key);
}

/* The certificate as it came, once: then its key, 2 KB as OpenSSL keeps it, gives way to a reference of one that all share,
 * which is also how one sees later that it did. */
static struct view take_der(X509 *cert, unsigned char *buf, size_t size)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    EVP_PKEY             *key = pthread_once(&once, make_nobodys_key) == 0 ? nobodys : NULL;
    int                   len = i2d_X509(cert, NULL);

    if ((key && X509_get0_pubkey(cert) == key) || len <= 0 || (size_t)len > size)
        return VIEW_NONE;
    len = i2d_X509(cert, &(unsigned char *){ buf });
    if (key)
        (void)X509_set_pubkey(cert, key);
    return len > 0 ? (struct view){ (const char *)buf, (size_t)len } : VIEW_NONE;
}

static void describe_certificate(SSL *ssl, struct transport_peer *out)
{
    static _Thread_local struct described d;
    X509                                 *cert = SSL_get0_peer_certificate(ssl);

    if (!cert || tls_is_site_handshake(ssl))
        return;
    if (tls_cert_common_name(cert, d.common_name, sizeof(d.common_name)))
        out->cert_common_name = view_of(d.common_name);
    if (tls_cert_subject(cert, d.subject, sizeof(d.subject)))
        out->cert_subject = view_of(d.subject);
    if (tls_cert_issuer(cert, d.issuer, sizeof(d.issuer)))
        out->cert_issuer = view_of(d.issuer);
    if (tls_cert_serial(cert, d.serial, sizeof(d.serial)))
        out->cert_serial = view_of(d.serial);
    tls_cert_alternative_names(cert, d.alternative_names, sizeof(d.alternative_names), &out->cert_san);
    out->cert_der = take_der(cert, d.der, sizeof(d.der));
    out->cert_end_unix_ms = asn1_time_unix_ms(X509_get0_notAfter(cert));
}

void transport_tls_describe(SSL *ssl, struct transport_peer *out)
{
    out->tls_version = view_of(SSL_get_version(ssl));
    out->tls_cipher = view_of(SSL_get_cipher_name(ssl));
    out->sni = view_of(SSL_get_servername(ssl, TLSEXT_NAMETYPE_host_name));
    describe_certificate(ssl, out);
}

static struct proxied *proxied_of(struct transport *t)
{
    const struct connection *c = CONTAINER_OF(t, struct connection, transport);

    return c->extra ? c->extra->transport_data : NULL;
}

static void tls_describe(struct transport *t, struct transport_peer *out)
{
    SSL *ssl = t->handle;

    transport_socket_describe(t->fd, out);
    if (ssl)
        transport_tls_describe(ssl, out);
    proxied_describe(proxied_of(t), out);
}

static SSL *tls_ssl(struct transport *t)
{
    return t->handle;
}

/* ---- closing ---- */

static void tls_close(struct transport *t)
{
    struct connection *c = CONTAINER_OF(t, struct connection, transport);
    SSL               *ssl = t->handle;

    proxied_free(proxied_of(t));
    if (c->extra)
        c->extra->transport_data = NULL;
    if (ssl) {
        if (!(t->flags & TLS_BROKEN) && SSL_is_init_finished(ssl)) {
            ERR_clear_error();
            (void)SSL_shutdown(ssl);    /* close_notify; nobody waits for the answer */
        }
        SSL_free(ssl);
        t->handle = NULL;
    }
    transport_socket_close(t->fd);
    t->fd = -1;
}

static const struct transport_ops tls_ops = {
    .name = "ssl",
    .read = tls_read,
    .write = tls_write,
    .ready_to_write = tls_ready_to_write,
    .describe = tls_describe,
    .tls = tls_ssl,
    .close = tls_close,
};

/* ---- the handshake ---- */

static void handshake_failed(struct connection *c, int error)
{
    struct transport_peer peer = { .address.ss_family = AF_UNSPEC };
    char                  text[PEER_TEXT_MAX];

    if (error == SSL_ERROR_SSL || error == SSL_ERROR_SYSCALL)
        c->transport.flags |= TLS_BROKEN;
    if (c->transport.handle && BIO_number_read(SSL_get_rbio(c->transport.handle)) == 0) {    /* a health check */
        ERR_clear_error();
        connection_lost(c, "tls_handshake_failed");
        return;
    }
    proxied_describe(proxied_of(&c->transport), &peer);
    peer_to_text(&peer.address, text, sizeof(text));
    tls_verify_report_failure(listener_id(c->listener), text[0] ? text : c->extra->opening->from);
    ERR_clear_error();
    connection_lost(c, "tls_handshake_failed");
}

/* The client's last flight gets no answer from us (no tickets), and its CONNECT may be waiting for the acknowledgement
 * (Nagle), which the kernel would delay by 40 ms. */
static void acknowledge(int fd)
{
    int now = 1;

    (void)setsockopt(fd, IPPROTO_TCP, TCP_QUICKACK, &now, sizeof(now));
}

static void empty(STACK_OF(X509) *certs)
{
    X509 *cert;

    while (certs && (cert = sk_X509_pop(certs)) != NULL)
        X509_free(cert);
}

/* Once the client is verified only its own certificate is of interest; most clients send their authority's along, which
 * OpenSSL would keep as long as the connection lives: 5 KB each. */
static void forget_chain(SSL *ssl)
{
    empty(SSL_get0_verified_chain(ssl));
    empty(SSL_get_peer_cert_chain(ssl));
}

void transport_tls_established(SSL *ssl)
{
    metric_inc(METRIC_CONNECTIONS_TLS_HANDSHAKES);
    acknowledge(SSL_get_fd(ssl));
    if (SSL_get0_verified_chain(ssl))
        revocation_learn(SSL_get0_verified_chain(ssl));
    forget_chain(ssl);
}

/* False: there is no memory for it, which OpenSSL alone survives. */
static bool make_ssl(struct connection *c)
{
    SSL *ssl = SSL_new(tls_context_ssl(listener_tls(c->listener)));

    c->transport.handle = ssl;
    if (!ssl || SSL_set_fd(ssl, c->transport.fd) != 1)
        return false;
    SSL_set_accept_state(ssl);
    return true;
}

void transport_tls_give_time(struct connection *c, uint64_t ms)
{
    timer_start(&c->worker->wheel, &c->timer, c->worker->now_s + 1 + (uint32_t)min_u64((ms + 999) / 1000, 86400));
}

/* In a storm, clients time out in the accept queue. A key exchange and a signature for each of them would make those
 * behind them time out too. A probe that half-closes right after its ClientHello still gets an answer. */
static bool is_hello_abandoned(int fd)
{
    struct tcp_info info = { 0 };
    socklen_t       len = sizeof(info);
    unsigned char   record_type;

    if (getsockopt(fd, IPPROTO_TCP, TCP_INFO, &info, &len) != 0 || info.tcpi_last_data_recv < STALE_HELLO_MS)
        return false;
    return (info.tcpi_state == TCP_CLOSE_WAIT || info.tcpi_state == TCP_CLOSE) &&
           recv(fd, &record_type, 1, MSG_PEEK) == 1 && record_type == SSL3_RT_HANDSHAKE;
}

static void handshake_step(struct connection *c)
{
    int result;
    int error;

    ERR_clear_error();
    if (!c->transport.handle && (is_hello_abandoned(c->transport.fd) || !make_ssl(c))) {
        handshake_failed(c, SSL_ERROR_SSL);
        return;
    }
    result = SSL_do_handshake(c->transport.handle);
    if (result == 1) {
        transport_tls_established(c->transport.handle);
        transport_tls_give_time(c, conf_idle_timeout_ms(c->zone));
        connection_opened(c);
        return;
    }
    error = SSL_get_error(c->transport.handle, result);
    if (error != SSL_ERROR_WANT_READ && error != SSL_ERROR_WANT_WRITE)
        handshake_failed(c, error);
}

static void on_handshake(struct connection *c, short events)
{
    if (events)
        connection_try_again(c);
    else
        handshake_step(c);
}

void transport_tls_start(struct connection *c, int fd, struct proxied *proxied)
{
    c->transport = (struct transport){ .ops = &tls_ops, .fd = fd };
    if (proxied)
        connection_extra(c)->transport_data = proxied;
    transport_tls_give_time(c, listener_conf(c->listener)->ssl_options.handshake_timeout);
    connection_set_opening(c, on_handshake);
    connection_watch(c);
}
