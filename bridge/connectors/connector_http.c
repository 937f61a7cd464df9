/* connector_http.c - each record is a request; records of one key go one after the other. */
#include <stdio.h>
#include <stdlib.h>
#include <strings.h>

#include "bridge/delivery/connector.h"
#include "bridge/connectors/http_caller.h"
#include "bridge/connectors/oauth2.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/client/fields.h"
#include "broker/lib/client/tls_files.h"

enum { HEADERS_MAX = 64, ANSWER_MAX = 64 * 1024 };

#define SERVER(F)                                                                              \
    F(STRING,   url, "",                      NULL, "http(s)://HOST[:PORT][/PATH].")           \
    F(RAW,      headers, NULL,                NULL, "Headers of every request; values may have placeholders.") \
    F(DURATION, connect_timeout, "15s",       NULL, "Connection timeout.")                     \
    F(UINT,     pool_size, "8",               NULL, "Number of connections.")                  \
    F(UINT,     enable_pipelining, "100",     NULL, "No effect.")                              \
    F(DURATION, max_inactive, "10s",          NULL, "No effect.")                              \
    F(RAW,      oauth2, NULL,                 NULL, "OAuth 2.0: { endpoint_uri, client_id, client_secret, scope }.")                \
    F(TLS,      ssl, NULL,                    NULL, "TLS settings.")
CONF_SECTION(http_server, SERVER)

#define ACTION(F)                                                                              \
    F(STRING, path, "",                       NULL, "Goes behind url; may have placeholders, whose values are escaped.") \
    F(STRING, method, "post",                 NULL, "post, put, get or delete.")               \
    F(RAW,    headers, NULL,                  NULL, "Additional headers; values may have placeholders.") \
    F(STRING, body, "${.}",                   NULL, "Body template; ${.} is the whole result as JSON.")  \
    F(UINT,   max_retries, "2",               NULL, "No effect: a record is retried until accepted or refused.")
CONF_SECTION(http_action, ACTION)

struct link_http {
    const struct connector_place *place;
    const struct http_server     *server;
    struct tls_files              tls;
    struct http_caller            http;
    struct text_template         *path, *body;
    struct fields                 headers[2];
    struct oauth2                 oauth2;
    const char                   *token;      /* its header, or NULL */
    bool                          token_refused;
    char                          method[8];
};

/* One record on its way. */
struct flight {
    struct http_request   request;
    struct delivery_item *item;
    struct buffer         url, body;
    char                 *headers[HEADERS_MAX];
    enum { FLIGHT_WAITS, FLIGHT_ON_ITS_WAY, FLIGHT_OVER } state;
};

static void close_link(void *link)
{
    struct link_http *l = link;

    http_caller_close(&l->http);
    template_free(l->path);
    template_free(l->body);
    fields_fini(&l->headers[0]);
    fields_fini(&l->headers[1]);
    oauth2_fini(&l->oauth2);
    tls_files_fini(&l->tls);
    free(l);
}

/* ---- one request ---- */

/* What an operator wrote into a path as it reads: "?q=a b". */
static void put_url(struct buffer *out, struct view text)
{
    for (size_t i = 0; i < text.len; i++) {
        unsigned char c = (unsigned char)text.p[i];

        if (c <= ' ' || c >= 0x7f || c == '"' || c == '<' || c == '>')
            buffer_printf(out, "%%%02X", c);
        else
            buffer_append(out, &text.p[i], 1);
    }
}

/* Behind a host a path begins with a slash, or it could name another: http://10.0.0.7:80 and @elsewhere. False: a value
 * of the record leads to another resource. */
static bool write_url(struct link_http *l, struct batch *d, struct flight *f)
{
    const char   *url = l->server->url;
    const char   *host = strstr(url, "://");
    struct view   path = template_text(l->path);
    struct buffer whole;
    bool          ok;

    buffer_init(&whole);
    buffer_append_view(&whole, view_of(url));
    if (path.len > 0 && path.p[0] != '/' && path.p[0] != '?' && host && !strpbrk(host + 3, "/?#"))
        buffer_append(&whole, "/", 1);
    ok = delivery_url(d, f->item, l->path, &whole);
    put_url(&f->url, buffer_view(&whole));
    buffer_append(&f->url, "", 1);
    buffer_fini(&whole);
    return ok;
}

static void add_header(struct flight *f, const char *name, struct view value)
{
    if (f->request.header_count == HEADERS_MAX)
        return;
    if (asprintf(&f->headers[f->request.header_count], "%s: %.*s", name, VIEW_ARG(value)) < 0)
        abort();
    f->request.header_count++;
}

static void put_headers(struct link_http *l, struct batch *d, struct flight *f)
{
    char identity[300];

    if (l->token)
        f->headers[f->request.header_count++] = mem_strdup(l->token);
    for (size_t k = 0; k < ARRAY_LEN(l->headers); k++) {
        for (size_t i = 0; i < l->headers[k].count; i++) {
            const struct field *h = &l->headers[k].items[i];
            struct buffer       value;

            if (k == 0 && fields_find(&l->headers[1], h->name))
                continue;    /* the action's own counts */
            buffer_init(&value);
            delivery_text(d, f->item, h->value, &value);
            add_header(f, h->name, buffer_view(&value));
            buffer_fini(&value);
        }
    }
    if (!fields_find(&l->headers[0], "content-type") && !fields_find(&l->headers[1], "content-type"))
        add_header(f, "content-type", VIEW("application/json"));
    delivery_identity(l->place, f->item, identity, sizeof(identity));
    add_header(f, "idempotency-key", view_of(identity));
}

static void open_answered(struct letter *letter, void *owner)
{
    struct flight *f = CONTAINER_OF(letter, struct flight, request.letter);

    (void)owner;
    f->state = FLIGHT_OVER;
}

static bool take_off(struct link_http *l, struct batch *d, struct flight *f)
{
    if (strcmp(l->method, "GET") != 0)
        delivery_text(d, f->item, l->body, &f->body);
    put_headers(l, d, f);
    f->request.letter.open = open_answered;
    f->request.method = l->method;
    f->request.url = buffer_view(&f->url).p;
    f->request.headers = (const char *const *)f->headers;
    f->request.body = buffer_view(&f->body);
    f->request.timeout_ms = (uint32_t)min_u64(l->place->timeout_ms, 3600 * 1000);
    f->request.connect_timeout_ms = (uint32_t)min_u64(l->server->connect_timeout, 3600 * 1000);
    f->request.answer_max = ANSWER_MAX;
    f->request.status_suffices = true;
    f->request.tls = &l->tls.tls;
    f->state = FLIGHT_ON_ITS_WAY;
    return http_caller_send(&l->http, &f->request);
}

static void land(struct flight *f)
{
    for (size_t i = 0; i < f->request.header_count; i++)
        free(f->headers[i]);
    if (f->state != FLIGHT_WAITS)
        http_request_fini(&f->request);
    buffer_fini(&f->url);
    buffer_fini(&f->body);
}

/* What is not listed is tried again. */
static enum delivery_outcome outcome_of(unsigned code)
{
    static const unsigned refused[] = { 400, 413, 414, 415, 422, 431 };
    static const unsigned later[] = { 408, 425, 429, 502, 503, 504 };

    if (code >= 200 && code < 300)
        return DELIVERY_DONE;
    for (size_t i = 0; i < ARRAY_LEN(refused); i++)
        if (code == refused[i])
            return DELIVERY_REFUSED;
    for (size_t i = 0; i < ARRAY_LEN(later); i++)
        if (code == later[i])
            return DELIVERY_AGAIN;
    return DELIVERY_DOUBTED;
}

static void judge(struct link_http *l, struct batch *d, struct flight *f)
{
    const struct http_request *r = &f->request;
    struct view                said = buffer_view(&f->request.answer);
    bool                       is_token = l->token && r->code == 401;
    enum delivery_outcome      outcome = is_token ? DELIVERY_AGAIN : outcome_of(r->code);

    if (r->st != ST_OK) {
        delivery_judge(d, f->item, r->st == ST_INVALID ? DELIVERY_REFUSED : DELIVERY_AGAIN, "%s", r->error);
        return;
    }
    d->wait_ms = max_u64(d->wait_ms, r->retry_after_ms);
    l->token_refused |= is_token;
    if (outcome == DELIVERY_DONE)
        f->item->outcome = DELIVERY_DONE;
    else
        delivery_judge(d, f->item, outcome, "HTTP %u %.*s", r->code, (int)min_size(said.len, 120), said.p);
}

/* ---- a batch ---- */

/* No record of the same key before it is under way, or has not arrived. */
static bool may_go(const struct flight *flights, size_t i)
{
    for (size_t k = 0; k < i; k++)
        if (view_eq(flights[k].item->key, flights[i].item->key) && flights[k].item->outcome != DELIVERY_DONE &&
            flights[k].item->outcome != DELIVERY_REFUSED)
            return false;
    return true;
}

static bool send_batch(void *link, struct batch *d)
{
    struct link_http *l = link;
    struct flight    *flights;
    size_t            under_way = 0;

    if (!oauth2_header(&l->oauth2, &l->http, &l->token, d->error, sizeof(d->error)))
        return true;    /* nothing was tried */
    flights = mem_zalloc(d->count * sizeof(*flights));
    for (size_t i = 0; i < d->count; i++)
        flights[i].item = &d->items[i];
    do {
        for (size_t i = 0; i < d->count && !atomic_load(l->place->stopping); i++) {
            if (flights[i].state != FLIGHT_WAITS || flights[i].item->why || !may_go(flights, i))
                continue;
            if (!write_url(l, d, &flights[i])) {
                delivery_judge(d, flights[i].item, DELIVERY_REFUSED, "a value in the path is . or ..");
            } else if (take_off(l, d, &flights[i])) {
                under_way++;
            } else {
                flights[i].state = FLIGHT_WAITS;
                delivery_judge(d, flights[i].item, DELIVERY_AGAIN, "too many requests wait");
            }
        }
        if (under_way == 0)
            break;
        http_caller_await(&l->http);
        for (size_t i = 0; i < d->count; i++) {
            if (flights[i].state != FLIGHT_OVER || flights[i].item->why || flights[i].item->outcome == DELIVERY_DONE)
                continue;
            judge(l, d, &flights[i]);
            under_way--;
        }
    } while (true);
    for (size_t i = 0; i < d->count; i++)
        land(&flights[i]);
    free(flights);
    if (l->token_refused)
        oauth2_forget(&l->oauth2);
    l->token_refused = false;
    return l->http.client != NULL;
}

/* Any answer will do: the server is there. */
static bool check(void *link, char *error, size_t error_size)
{
    struct link_http   *l = link;
    struct http_request r = { .method = "HEAD",
                              .url = l->server->url,
                              .timeout_ms = (uint32_t)min_u64(l->place->timeout_ms, 3600 * 1000),
                              .connect_timeout_ms = (uint32_t)min_u64(l->server->connect_timeout, 3600 * 1000),
                              .answer_max = ANSWER_MAX,
                              .status_suffices = true,
                              .tls = &l->tls.tls };

    http_caller_ask(&l->http, &r);
    (void)snprintf(error, error_size, "%s", r.error);
    http_request_fini(&r);
    return r.st == ST_OK;
}

/* ---- life ---- */

static enum status open_link(const struct connector_place *p, void **out, char *error, size_t error_size)
{
    const struct http_action *a = p->parameters;
    struct link_http         *l;

    if (strncmp(((const struct http_server *)p->server)->url, "http", 4) != 0) {
        (void)snprintf(error, error_size, "url should be http(s)://HOST[:PORT][/PATH]");
        return ST_INVALID;
    }
    l = mem_zalloc(sizeof(*l));
    l->place = p;
    l->server = p->server;
    tls_files_init(&l->tls, &l->server->ssl, (struct conf *)(uintptr_t)p->conf);
    fields_read(l->server->headers, &l->headers[0]);
    if (a) {
        fields_read(a->headers, &l->headers[1]);
        l->path = template_new(view_of(a->path));
        l->body = template_new(view_of(*a->body ? a->body : "${.}"));
        for (size_t i = 0; i < sizeof(l->method) - 1 && a->method[i]; i++)
            l->method[i] = (char)(a->method[i] & ~0x20);
    }
    if (!oauth2_init(&l->oauth2, p->conf, l->server->oauth2, &l->tls.tls, error, error_size)) {
        close_link(l);
        return ST_INVALID;
    }
    if (!http_caller_open(&l->http, l->server->pool_size, p->inflight + 1, p->stopping))
        (void)snprintf(error, error_size, "no thread, or no descriptor");
    else if (check(l, error, error_size)) {
        *out = l;
        return ST_OK;
    }
    close_link(l);
    return ST_IO;
}

const struct connector_type connector_http = {
    .name = "http",
    .title = "HTTP server",
    .server = http_server_schema,
    .action = http_action_schema,
    .inflight = 100,
    .open = open_link,
    .close = close_link,
    .check = check,
    .send = send_batch,
};
