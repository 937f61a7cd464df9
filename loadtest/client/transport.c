/* transport.c - sockets, TLS and WebSocket behind one read and one flush. */
#include "loadtest/client/transport.h"

#include <arpa/inet.h>
#include <errno.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <openssl/err.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "broker/lib/base/mem.h"

#define PER_SOURCE 4000u    /* connections of one source address: connect() slows down when its ports run out */

static char failure[200];

const char *transport_failure(void) { return failure; }

static enum transport_status failed(const char *reason)
{
    (void)snprintf(failure, sizeof(failure), "%s", reason);
    return TRANSPORT_FAILED;
}

/* Of OpenSSL's oldest error, which is the cause. */
static const char *tls_reason(void)
{
    unsigned long error = ERR_get_error();
    const char   *reason = ERR_SYSTEM_ERROR(error) ? strerror(ERR_GET_REASON(error)) : ERR_reason_error_string(error);

    ERR_clear_error();
    return reason ? reason : "the broker closed the connection";
}

/* ---- opening ---------------------------------------------------------------------------------------------------- */

/* `control` sets a list of OpenSSL's, which has colons where emqtt-bench has commas. */
static bool set_list(SSL_CTX *ctx, int control, const char *names)
{
    char *list = mem_strdup(names);
    bool  is_set;

    for (char *comma = list; (comma = strchr(comma, ','));)
        *comma = ':';
    is_set = SSL_CTX_ctrl(ctx, control, 0, list) == 1;
    free(list);
    return is_set;
}

/* OpenSSL has one list for TLS 1.3 and one for TLS 1.2, whose suites have WITH in their IANA names. A version without a
 * suite is not offered. */
static bool set_ciphers(SSL_CTX *ctx, const char *names)
{
    char         *list = mem_strdup(names);
    struct buffer v12 = { 0 }, v13 = { 0 };
    bool          ok = true;

    for (char *rest = list, *name; ok && (name = strsep(&rest, ","));) {
        struct buffer *suites = strstr(name, "_WITH_") ? &v12 : &v13;

        ok = strcmp(OPENSSL_cipher_name(name), "(NONE)") != 0;
        buffer_printf(suites, "%s%s", buffer_len(suites) ? ":" : "", OPENSSL_cipher_name(name));
    }
    if (buffer_len(&v12) == 0)
        (void)SSL_CTX_set_options(ctx, SSL_OP_NO_TLSv1 | SSL_OP_NO_TLSv1_1 | SSL_OP_NO_TLSv1_2);
    if (buffer_len(&v13) == 0)
        (void)SSL_CTX_set_options(ctx, SSL_OP_NO_TLSv1_3);
    buffer_append(&v12, "", 1);
    buffer_append(&v13, "", 1);
    ok = ok && SSL_CTX_set_ciphersuites(ctx, buffer_view(&v13).p) &&
         (buffer_len(&v12) == 1 || SSL_CTX_set_cipher_list(ctx, buffer_view(&v12).p));
    buffer_fini(&v12);
    buffer_fini(&v13);
    free(list);
    return ok;
}

static bool restrict_algorithms(SSL_CTX *ctx, const struct options *o)
{
    const char *wrong = NULL;

    if (o->tls_groups && !set_list(ctx, SSL_CTRL_SET_GROUPS_LIST, o->tls_groups))
        wrong = o->tls_groups;
    else if (o->tls_signatures && !set_list(ctx, SSL_CTRL_SET_SIGALGS_LIST, o->tls_signatures))
        wrong = o->tls_signatures;
    else if (o->tls_ciphers && !set_ciphers(ctx, o->tls_ciphers))
        wrong = o->tls_ciphers;
    if (wrong)
        (void)fprintf(stderr, "mainspring-bench: TLS: OpenSSL does not know every name in \"%s\"\n", wrong);
    return !wrong;
}

SSL_CTX *transport_context(const struct options *o)
{
    SSL_CTX *ctx = SSL_CTX_new(TLS_client_method());
    bool     ok = ctx != NULL;
    const char *what = "TLS";

    if (ok && o->tls_version) {
        int version = strcmp(o->tls_version, "tlsv1.2") == 0 ? TLS1_2_VERSION : TLS1_3_VERSION;

        ok = SSL_CTX_set_min_proto_version(ctx, version) && SSL_CTX_set_max_proto_version(ctx, version);
    }
    if (ok && !restrict_algorithms(ctx, o)) {
        SSL_CTX_free(ctx);
        return NULL;
    }
    if (ok && o->cafile) {
        SSL_CTX_set_verify(ctx, SSL_VERIFY_PEER, NULL);
        ok = SSL_CTX_load_verify_locations(ctx, what = o->cafile, NULL);
    }
    if (ok && o->certfile && !strchr(o->certfile, '%'))
        ok = SSL_CTX_use_certificate_chain_file(ctx, what = o->certfile) &&
             SSL_CTX_use_PrivateKey_file(ctx, what = o->keyfile, SSL_FILETYPE_PEM);
    if (!ok) {
        (void)fprintf(stderr, "mainspring-bench: %s: %s\n", what, tls_reason());
        SSL_CTX_free(ctx);
        return NULL;
    }
    SSL_CTX_set_session_cache_mode(ctx, SSL_SESS_CACHE_OFF);
    SSL_CTX_set_mode(ctx,
                     SSL_MODE_ENABLE_PARTIAL_WRITE | SSL_MODE_ACCEPT_MOVING_WRITE_BUFFER | SSL_MODE_RELEASE_BUFFERS);
    return ctx;
}

/* The kernel chooses the port when it connects, so that ports are shared between targets. */
static bool bind_source(int fd, const struct plan *p, uint32_t ordinal)
{
    static const int   on = 1;
    struct sockaddr_in from = { .sin_family = AF_INET };

    if (p->spread) {
        uint32_t source = ordinal / PER_SOURCE;

        from.sin_addr.s_addr = htonl(127u << 24 | 1u << 16 | (source / 250) << 8 | (source % 250 + 1));
    } else if (p->source_count > 0) {
        from.sin_addr = p->sources[ordinal % p->source_count];
    } else {
        return true;
    }
    (void)setsockopt(fd, IPPROTO_IP, IP_BIND_ADDRESS_NO_PORT, &on, sizeof(on));
    return bind(fd, (const struct sockaddr *)&from, sizeof(from)) == 0;
}

static bool start_connect(int fd, const struct target *target, uint16_t port)
{
    struct sockaddr_storage to = target->address;

    if (to.ss_family == AF_INET6)
        ((struct sockaddr_in6 *)(void *)&to)->sin6_port = htons(port);
    else
        ((struct sockaddr_in *)(void *)&to)->sin_port = htons(port);
    return connect(fd, (const struct sockaddr *)&to, target->address_len) == 0 || errno == EINPROGRESS;
}

static bool is_address(const char *host)
{
    struct in6_addr address;

    return inet_pton(AF_INET, host, &address) == 1 || inet_pton(AF_INET6, host, &address) == 1;
}

bool transport_open(struct transport *t, const struct plan *p, const struct target *to, SSL_CTX *context, uint16_t port,
                    uint32_t ordinal)
{
    static const int on = 1;
    int              fd = socket(to->address.ss_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);

    if (fd < 0) {
        (void)failed(strerror(errno));
        return false;
    }
    (void)setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof(on));
    if (!bind_source(fd, p, ordinal) || !start_connect(fd, to, port)) {
        (void)failed(strerror(errno));
        (void)close(fd);
        return false;
    }
    *t = (struct transport){ .fd = fd };
    if (context) {
        t->ssl = SSL_new(context);
        (void)SSL_set_fd(t->ssl, fd);
        SSL_set_connect_state(t->ssl);
        if (!is_address(to->host))
            (void)SSL_set_tlsext_host_name(t->ssl, to->host);
    }
    if (p->o->ws) {
        t->ws = mem_zalloc(sizeof(*t->ws));
        ws_make_key(t->ws->key);
        ws_request(&t->ws->wire, to->host, port, p->o->ws_path, t->ws->key);
    }
    return true;
}

/* Clients often share a key, and OpenSSL takes as long to read one as for a handshake. The last key is kept. */
static bool use_private_key(SSL *ssl, const char *path)
{
    static char     *last_path;
    static EVP_PKEY *last_key;

    if (last_path && strcmp(path, last_path) == 0)
        return SSL_use_PrivateKey(ssl, last_key) == 1;
    if (SSL_use_PrivateKey_file(ssl, path, SSL_FILETYPE_PEM) != 1 || EVP_PKEY_up_ref(SSL_get_privatekey(ssl)) != 1)
        return false;
    free(last_path);
    EVP_PKEY_free(last_key);
    last_path = mem_strdup(path);
    last_key = SSL_get_privatekey(ssl);
    return true;
}

bool transport_use_certificate(struct transport *t, const char *certfile, const char *keyfile)
{
    const char *path = certfile;

    if (SSL_use_certificate_chain_file(t->ssl, path) == 1 && use_private_key(t->ssl, path = keyfile))
        return true;
    (void)snprintf(failure, sizeof(failure), "%s: %s", path, tls_reason());
    return false;
}

void transport_close(struct transport *t)
{
    if (t->fd < 0)
        return;
    SSL_free(t->ssl);
    if (t->ws)
        buffer_fini(&t->ws->wire);
    free(t->ws);
    buffer_fini(&t->out);
    (void)close(t->fd);
    *t = (struct transport){ .fd = -1 };
}

/* ---- raw bytes -------------------------------------------------------------------------------------------------- */

static enum transport_status ssl_status(struct transport *t, int rc)
{
    int error = SSL_get_error(t->ssl, rc);

    if (error == SSL_ERROR_WANT_READ || error == SSL_ERROR_WANT_WRITE)
        return TRANSPORT_WAIT;
    if (error == SSL_ERROR_SYSCALL && errno && !ERR_peek_error())
        return failed(strerror(errno));
    if (SSL_get_verify_mode(t->ssl) != SSL_VERIFY_NONE && SSL_get_verify_result(t->ssl) != X509_V_OK)
        (void)snprintf(failure, sizeof(failure), "the broker's certificate: %s",
                       X509_verify_cert_error_string(SSL_get_verify_result(t->ssl)));
    else
        (void)snprintf(failure, sizeof(failure), "TLS: %s", tls_reason());
    ERR_clear_error();
    return TRANSPORT_FAILED;
}

static enum transport_status raw_read(struct transport *t, char *p, size_t n, size_t *got, bool *more)
{
    ssize_t rc;

    *got = 0;
    *more = false;
    if (t->ssl) {
        if (SSL_read_ex(t->ssl, p, n, got) <= 0)
            return ssl_status(t, 0);
        *more = true;
        return TRANSPORT_OK;
    }
    rc = recv(t->fd, p, n, 0);
    if (rc < 0)
        return errno == EAGAIN || errno == EINTR ? TRANSPORT_WAIT : failed(strerror(errno));
    if (rc == 0)
        return failed("the broker closed the connection");
    *got = (size_t)rc;
    *more = *got == n;    /* a short read emptied the socket */
    return TRANSPORT_OK;
}

static enum transport_status raw_write(struct transport *t, struct buffer *b, uint64_t *written)
{
    while (buffer_len(b) > 0) {
        struct view v = buffer_view(b);
        size_t      n = 0;

        if (t->ssl) {
            if (SSL_write_ex(t->ssl, v.p, v.len, &n) <= 0)
                return ssl_status(t, 0);
        } else {
            ssize_t rc = send(t->fd, v.p, v.len, MSG_NOSIGNAL);

            if (rc < 0)
                return errno == EAGAIN || errno == EINTR ? TRANSPORT_WAIT : failed(strerror(errno));
            n = (size_t)rc;
        }
        buffer_consume(b, n);
        *written += n;
    }
    return TRANSPORT_OK;
}

/* ---- handshake -------------------------------------------------------------------------------------------------- */

/* Nothing may follow the answer's blank line: no frame comes before our CONNECT. */
static enum transport_status upgrade(struct transport *t)
{
    struct buffer        *wire = &t->ws->wire;
    enum transport_status st;
    uint64_t              written = 0;
    bool                  more;
    size_t                got;
    char                  head[2048];

    if (t->ws->frames == 0) {
        st = raw_write(t, wire, &written);
        if (st != TRANSPORT_OK)
            return st;
        t->ws->frames = 1;
    }
    do {
        st = raw_read(t, head, sizeof(head), &got, &more);
        if (st == TRANSPORT_FAILED)
            return st;
        buffer_append(wire, head, got);
    } while (st == TRANSPORT_OK && more);
    int end = ws_response_check(buffer_view(wire), t->ws->key);

    if (end == 0)
        return TRANSPORT_WAIT;
    if (end < 0 || (size_t)end != buffer_len(wire))
        return failed("the broker refused the WebSocket upgrade; check --ws-path and -S");
    buffer_fini(wire);
    t->ws->upgraded = true;
    return TRANSPORT_OK;
}

enum transport_status transport_handshake(struct transport *t)
{
    if (!t->connected) {
        int       error = 0;
        socklen_t len = sizeof(error);

        if (getsockopt(t->fd, SOL_SOCKET, SO_ERROR, &error, &len) < 0 || error != 0)
            return failed(strerror(error ? error : errno));
        t->connected = true;
    }
    if (t->ssl && !SSL_is_init_finished(t->ssl)) {
        int rc = SSL_do_handshake(t->ssl);

        if (rc <= 0)
            return ssl_status(t, rc);
    }
    return t->ws && !t->ws->upgraded ? upgrade(t) : TRANSPORT_OK;
}

/* ---- MQTT bytes ------------------------------------------------------------------------------------------------- */

enum transport_status transport_read(struct transport *t, char *p, size_t n, size_t *got, bool *more)
{
    enum transport_status st = raw_read(t, p, n, got, more);

    if (st != TRANSPORT_OK || !t->ws)
        return st;
    if (ws_strip(&t->ws->stream, p, *got, got, &t->ws->wire) != WS_OK)
        return failed("the broker closed the WebSocket, or sent a malformed frame");
    return TRANSPORT_OK;
}

enum transport_status transport_flush(struct transport *t, uint64_t *written)
{
    if (!t->ws)
        return raw_write(t, &t->out, written);
    if (buffer_len(&t->out) > 0) {
        ws_append_frame(&t->ws->wire, WS_BINARY, buffer_view(&t->out), t->ws->frames++);
        buffer_clear(&t->out);
    }
    return raw_write(t, &t->ws->wire, written);
}
