/*
 * backend_ldap.c - by libldap: entries below base_dn that match the filter.
 *
 * A row has the attributes of an entry, and its name as "dn"; an attribute with several values is an array. With a
 * bind_password a single entry is also bound as: "bound" is then "1" or "0".
 *
 * Of several servers, all connections use the same one, until a bind or a search fails there.
 */
#include <ldap.h>
#include <openssl/err.h>
#include <openssl/pem.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/socket.h>
#include <unistd.h>

#include "auth/backend/backend_driver.h"
#include "auth/backend/ldap_entries.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/client/tls_as_pem.h"

struct search {
    /* The question's three parts; backend.c puts them together, so that their placeholders have one order. */
    struct text_template *base, *filter, *bind_password;
    char                **urls; /* of the servers */
    size_t                url_count;
    atomic_size_t         current_url;
};

struct connection {
    struct ldap_reader reader;       /* its ld is NULL after a failed change of server */
    size_t             url;
    bool               has_answered; /* a search */
};

/* ---- the question ---- */

static void unprepare(struct backend *b)
{
    struct search *s = b->prepared;

    if (!s)
        return;
    template_free(s->base);
    template_free(s->filter);
    template_free(s->bind_password);
    for (size_t i = 0; i < s->url_count; i++)
        free(s->urls[i]);
    free(s->urls);
    free(s);
}

/* `list` is HOST[:PORT], or several with commas. */
static bool add_servers(struct search *s, const struct backend *b, const char *list)
{
    char    *copy = mem_strdup(list), *host;
    uint16_t port;
    bool     ok = true;

    for (char *rest = copy, *address; ok && (address = strsep(&rest, ", ")) != NULL;) {
        if (!*address || !(ok = server_split_address(address, b->driver->port, &host, &port)))
            continue;
        s->urls = mem_realloc(s->urls, (s->url_count + 1) * sizeof(*s->urls));
        if (asprintf(&s->urls[s->url_count++], strchr(host, ':') ? "%s://[%s]:%u" : "%s://%s:%u",
                     b->o.ssl->enable ? "ldaps" : "ldap", host, port) < 0)
            abort();
        free(host);
    }
    free(copy);
    return ok;
}

static enum status prepare(struct backend *b, char *error, size_t error_size)
{
    struct search *s = mem_zalloc(sizeof(*s));
    bool           has_servers = add_servers(s, b, b->o.server);

    for (size_t i = 0; i < b->o.servers.count; i++)
        has_servers &= add_servers(s, b, b->o.servers.items[i]);
    has_servers &= s->url_count > 0;
    b->prepared = s;
    s->base = template_new(view_of(b->o.base_dn));
    s->filter = template_new(view_of(b->o.question));
    s->bind_password = template_new(view_of(b->o.bind_password));
    if (has_servers && b->o.base_dn[0])
        return ST_OK;
    (void)snprintf(error, error_size, "%s",
                   has_servers ? "base_dn is missing" : "server should be HOST[:PORT], or several with commas");
    return ST_INVALID;
}

/* RFC 4515: in a filter. */
static bool filter_value(void *values, struct view name, struct buffer *out)
{
    struct buffer value;
    struct view   v;

    buffer_init(&value);
    (void)backend_next_value(values, name, &value);
    v = buffer_view(&value);
    for (size_t i = 0; i < v.len; i++) {
        if (v.p[i] == '\0' || strchr("*()\\", v.p[i]))
            buffer_printf(out, "\\%02x", (unsigned char)v.p[i]);
        else
            buffer_append(out, &v.p[i], 1);
    }
    buffer_fini(&value);
    return true;
}

/* RFC 4514: in a name. More is escaped than must be. */
static bool name_value(void *values, struct view name, struct buffer *out)
{
    struct buffer value;
    struct view   v;

    buffer_init(&value);
    (void)backend_next_value(values, name, &value);
    v = buffer_view(&value);
    for (size_t i = 0; i < v.len; i++) {
        if ((unsigned char)v.p[i] < 0x21 || strchr("\"+,;<>=#\\", v.p[i]))
            buffer_printf(out, "\\%02x", (unsigned char)v.p[i]);
        else
            buffer_append(out, &v.p[i], 1);
    }
    buffer_fini(&value);
    return true;
}

/* A NUL follows the text in `out`; the result is the text without it. */
static struct view render(const struct text_template *t, placeholder_fn *lookup, struct backend_values *values,
                          struct buffer *out)
{
    buffer_init(out);
    if (!template_render(t, lookup, values, TEMPLATE_EMPTY, out))
        assert(false && "a value is always found");
    buffer_append(out, "", 1);
    return (struct view){ buffer_view(out).p, buffer_len(out) - 1 };
}

/* ---- connections ---- */

/* libldap takes no password for a key. Returns a file in memory with the decrypted key, or -1. */
static int open_decrypted_key(const struct http_tls *tls)
{
    BIO      *in = BIO_new_file(tls->key_file, "r");
    EVP_PKEY *key = in ? PEM_read_bio_PrivateKey(in, NULL, NULL, (void *)(uintptr_t)tls->key_password) : NULL;
    int       fd = key ? memfd_create("ldap-key", MFD_CLOEXEC) : -1;
    BIO      *out = fd >= 0 ? BIO_new_fd(fd, BIO_NOCLOSE) : NULL;

    if (fd >= 0 && (!out || PEM_write_bio_PrivateKey(out, key, NULL, NULL, 0, NULL, NULL) != 1)) {
        (void)close(fd);
        fd = -1;
    }
    BIO_free(out);
    EVP_PKEY_free(key);
    BIO_free(in);
    ERR_clear_error();
    return fd;
}

/* False: a certificate or the key cannot be used. */
static bool set_tls(LDAP *ld, const struct http_tls *tls)
{
    struct http_tls pem = tls_as_pem(tls);
    int demand = tls->verify ? LDAP_OPT_X_TLS_HARD : LDAP_OPT_X_TLS_NEVER, client = 0;
    int  key_fd = pem.cert_file[0] && tls->key_password[0] ? open_decrypted_key(&pem) : -1;
    char key_path[40];
    bool usable;

    (void)ldap_set_option(ld, LDAP_OPT_X_TLS_REQUIRE_CERT, &demand);
    (void)ldap_set_option(ld, LDAP_OPT_X_TLS_CACERTFILE,
                          pem.ca_file[0] ? pem.ca_file : "/etc/ssl/certs/ca-certificates.crt");
    if (pem.cert_file[0]) {
        (void)ldap_set_option(ld, LDAP_OPT_X_TLS_CERTFILE, pem.cert_file);
        (void)snprintf(key_path, sizeof(key_path), "/proc/self/fd/%d", key_fd);
        (void)ldap_set_option(ld, LDAP_OPT_X_TLS_KEYFILE, key_fd >= 0 ? key_path : pem.key_file);
    }
    usable = ldap_set_option(ld, LDAP_OPT_X_TLS_NEWCTX, &client) == LDAP_OPT_SUCCESS; /* reads the files */
    if (key_fd >= 0)
        (void)close(key_fd);
    return usable;
}

static int bind_as(LDAP *ld, const char *dn, struct view password)
{
    struct berval secret = { .bv_val = (char *)(uintptr_t)password.p, .bv_len = password.len };

    return ldap_sasl_bind_s(ld, dn, LDAP_SASL_SIMPLE, &secret, NULL, NULL, NULL);
}

static struct timeval span(uint64_t ms)
{
    return (struct timeval){ (time_t)(ms / 1000), (suseconds_t)(ms % 1000 * 1000) };
}

/*
 * Runs between the TCP connect and the TLS handshake. libldap 2.5 applies its network timeout to the handshake only in
 * asynchronous mode, and otherwise spins until the server answers. That mode is set only now, because an asynchronous connect
 * does not try the host's other addresses. The socket's own timeouts end a read or write that blocks.
 */
static int limit_handshake(LDAP *ld, Sockbuf *socket, LDAPURLDesc *url, struct sockaddr *address,
                           struct ldap_conncb *self)
{
    struct timeval *timeout = NULL;
    ber_socket_t    fd = -1;
    bool            ok;

    (void)url;
    (void)address;
    (void)self;
    (void)ber_sockbuf_ctrl(socket, LBER_SB_OPT_GET_FD, &fd);
    (void)ldap_get_option(ld, LDAP_OPT_NETWORK_TIMEOUT, &timeout);
    ok = timeout && setsockopt(fd, SOL_SOCKET, SO_RCVTIMEO, timeout, sizeof(*timeout)) == 0 &&
         setsockopt(fd, SOL_SOCKET, SO_SNDTIMEO, timeout, sizeof(*timeout)) == 0 &&
         ldap_set_option(ld, LDAP_OPT_CONNECT_ASYNC, LDAP_OPT_ON) == LDAP_OPT_SUCCESS;
    ldap_memfree(timeout);
    return ok ? 0 : -1;
}

static void ignore_close(LDAP *ld, Sockbuf *socket, struct ldap_conncb *self)
{
    (void)ld;
    (void)socket;
    (void)self;
}

static const struct ldap_conncb tls_callbacks = { .lc_add = limit_handshake, .lc_del = ignore_close };

/* A connection that is nobody yet. */
static LDAP *reach(struct backend *b, const char *url)
{
    struct timeval connect = span(b->o.connect_timeout_ms), answer = span(b->o.query_timeout_ms);
    int            version = LDAP_VERSION3;
    LDAP          *ld = NULL;

    if (ldap_initialize(&ld, url) != LDAP_SUCCESS)
        return NULL;
    (void)ldap_set_option(ld, LDAP_OPT_PROTOCOL_VERSION, &version);
    (void)ldap_set_option(ld, LDAP_OPT_NETWORK_TIMEOUT, &connect);
    (void)ldap_set_option(ld, LDAP_OPT_TIMEOUT, &answer);
    (void)ldap_set_option(ld, LDAP_OPT_REFERRALS, LDAP_OPT_OFF);
    if (b->o.ssl->enable)
        (void)ldap_set_option(ld, LDAP_OPT_CONNECT_CB, &tls_callbacks);
    if (!b->o.ssl->enable || set_tls(ld, &b->tls.tls))
        return ld;
    (void)ldap_unbind_ext_s(ld, NULL, NULL);
    return NULL;
}

static void unbind(LDAP *ld)
{
    if (ld)
        (void)ldap_unbind_ext_s(ld, NULL, NULL);
}

static void disconnect(void *connection)
{
    struct connection *c = connection;

    unbind(c->reader.ld);
    free(c);
}

/* Does nothing if another connection has given that server up already. */
static void give_up_server(struct search *s, size_t url)
{
    (void)atomic_compare_exchange_strong(&s->current_url, &url, (url + 1) % s->url_count);
}

/* Binds at the first server that is in service, and returns the result of the last bind. Its ld is the caller's, or NULL. */
static int open_as(struct backend *b, const char *dn, struct view password, struct connection *c)
{
    struct search *s = b->prepared;
    size_t         first = atomic_load(&s->current_url);

    for (size_t tried = 1;; tried++) {
        size_t i = (first + tried - 1) % s->url_count;
        int    result;

        *c = (struct connection){ .reader.ld = reach(b, s->urls[i]), .url = i };
        result = c->reader.ld ? bind_as(c->reader.ld, dn, password) : LDAP_PARAM_ERROR;
        if (ldap_is_out_of_service(result))
            give_up_server(s, i);
        if (!ldap_is_out_of_service(result) || tried == s->url_count)
            return result;
        unbind(c->reader.ld);
    }
}

/* Replaces what `c` has with a connection of the service account. False: it has none, and `error` says why. */
static bool reconnect(struct backend *b, struct connection *c, char *error, size_t error_size)
{
    char *more = NULL;
    int   result;

    unbind(c->reader.ld);
    result = open_as(b, b->o.username, view_of(b->o.password), c);
    if (result == LDAP_SUCCESS)
        return true;
    if (!c->reader.ld) {
        (void)snprintf(error, error_size, "server, ssl.cacertfile, ssl.certfile, ssl.keyfile or ssl.password is wrong");
        return false;
    }
    (void)ldap_get_option(c->reader.ld, LDAP_OPT_DIAGNOSTIC_MESSAGE, &more);    /* of TLS, for instance */
    (void)snprintf(error, error_size, "%s%s%s", ldap_err2string(result), more && *more ? ": " : "", more ? more : "");
    ldap_memfree(more);
    unbind(c->reader.ld);
    c->reader.ld = nullptr;
    return false;
}

static void *connect_ldap(struct backend *b, char *error, size_t error_size)
{
    struct connection *c = mem_zalloc(sizeof(*c));

    if (reconnect(b, c, error, error_size))
        return c;
    disconnect(c);
    return nullptr;
}

/* Binds as the entry and sets its "bound". Only invalidCredentials says that the password is wrong (RFC 4511 4.1.9);
 * any other result is a failure of the directory. */
static enum status check_password(struct backend *b, json_t *row, struct view password, char *error, size_t error_size)
{
    int result = LDAP_INVALID_CREDENTIALS; /* an empty password would succeed, as an anonymous bind (RFC 4513 5.1.2) */

    if (password.len > 0) {
        struct connection c;

        result = open_as(b, json_string_value(json_object_get(row, "dn")), password, &c);
        unbind(c.reader.ld);
    }
    backend_set(row, "bound", result == LDAP_SUCCESS ? VIEW("1") : VIEW("0"));
    if (result == LDAP_SUCCESS || result == LDAP_INVALID_CREDENTIALS)
        return ST_OK;
    (void)snprintf(error, error_size, "bind as the user: %s", ldap_err2string(result));
    return result == LDAP_TIMEOUT ? ST_AGAIN : ST_INVALID;
}

/* ---- answers ---- */

static enum status status_of(int result)
{
    switch (result) {
    case LDAP_SUCCESS:            return ST_OK;
    case LDAP_TIMEOUT:
    case LDAP_TIMELIMIT_EXCEEDED: return ST_AGAIN;
    case LDAP_SERVER_DOWN:
    case LDAP_UNAVAILABLE:        return ST_CLOSED;
    default:                      return ST_INVALID;
    }
}

/* *rows is written only with LDAP_SUCCESS. */
static int search_once(const struct backend *b, struct connection *c, const char *base, const char *filter,
                       uint64_t deadline_ms, json_t **rows)
{
    json_t *found = json_array();
    int     result;

    c->reader.deadline_ms = deadline_ms;
    result = ldap_entries_search(&c->reader, base, filter, found);
    if (result == LDAP_SUCCESS && b->o.wants_groups && json_array_size(found) == 1)
        result = ldap_entries_add_nested_groups(&c->reader, json_array_get(found, 0));
    if (result != LDAP_SUCCESS) {
        json_decref(found);
        return result;
    }
    c->has_answered = true;
    *rows = found;
    return result;
}

/* A server may close a connection that has been idle, which is no failure of that server. */
static bool has_server_failed(const struct connection *c, int result)
{
    bool refuses = result == LDAP_UNWILLING_TO_PERFORM || result == LDAP_OPERATIONS_ERROR || result == LDAP_OTHER;

    return (refuses || ldap_is_out_of_service(result)) && !(result == LDAP_SERVER_DOWN && c->has_answered);
}

/* If the server fails and there is another, the search is repeated there, with a timeout of its own. */
static enum status search_with_failover(struct backend *b, struct connection *c, const char *base, const char *filter,
                                        uint64_t deadline_ms, json_t **rows, char *error, size_t error_size)
{
    struct search *s = b->prepared;
    int            result;

    for (bool is_repeat = false;; is_repeat = true) {
        if (is_repeat || c->url != atomic_load(&s->current_url)) {
            if (!reconnect(b, c, error, error_size))
                return ST_IO;
            deadline_ms = clock_monotonic_ms() + b->o.query_timeout_ms;
        }
        result = search_once(b, c, base, filter, deadline_ms, rows);
        if (s->url_count == 1 || !has_server_failed(c, result))
            break;
        give_up_server(s, c->url);
        if (is_repeat)
            break;
    }
    if (result != LDAP_SUCCESS)
        (void)snprintf(error, error_size, "%s", ldap_err2string(result));
    return status_of(result);
}

static enum status ask(struct backend *b, void *connection, const struct backend_request *r, uint64_t deadline_ms,
                       json_t **rows, char *error, size_t error_size)
{
    const struct search  *s = b->prepared;
    struct backend_values values = { r, 0 };
    struct buffer         texts[3];
    const char           *base = render(s->base, name_value, &values, &texts[0]).p;
    const char           *filter = render(s->filter, filter_value, &values, &texts[1]).p;
    struct view           password = render(s->bind_password, backend_next_value, &values, &texts[2]);
    enum status           st = search_with_failover(b, connection, base, filter, deadline_ms, rows, error, error_size);

    if (st == ST_OK && b->o.bind_password[0] && json_array_size(*rows) == 1)
        st = check_password(b, json_array_get(*rows, 0), password, error, error_size);
    OPENSSL_cleanse(texts[2].data, texts[2].capacity);
    for (size_t i = 0; i < ARRAY_LEN(texts); i++)
        buffer_fini(&texts[i]);
    return st;
}

const struct backend_driver backend_ldap = { 389, prepare, unprepare, connect_ldap, ask, disconnect };
