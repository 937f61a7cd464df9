/* connector_http.c - each record is a request; records of one key go one after the other. A request without an answer after the
 * timeout stays under way while later batches are sent. */
#include <stdio.h>
#include <stdlib.h>
#include <strings.h>

#include "bridge/connectors/http_caller.h"
#include "bridge/connectors/http_status.h"
#include "bridge/connectors/oauth2.h"
#include "bridge/delivery/connector.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/list.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/text/url.h"
#include "broker/lib/client/fields.h"
#include "broker/lib/client/tls_files.h"

enum { OWN_HEADERS = 3 };    /* authorization, content-type, idempotency-key */
enum { HEADERS_MAX = 64 + OWN_HEADERS, ANSWER_MAX = 64 * 1024 };

#define SERVER(F)                                                                              \
    F(STRING, url, "", IS(.required = true, .syntax = CONF_URL),                                \
      "http(s)://HOST[:PORT][/PATH]; PATH may have placeholders.")                              \
    F(RAW, headers, NULL, IS(.secrecy = CONF_SECRET_HEADERS, .is_collection = true),            \
      "Headers of every request; values may have placeholders.")                                \
    F(DURATION, connect_timeout, "15s",       NULL, "Connection timeout.")                     \
    F(UINT,     pool_size, "8",               NULL, "Number of connections.")                  \
    F(UINT,     enable_pipelining, "100",     NULL, "No effect.")                              \
    F(DURATION, max_inactive, "10s",          NULL, "No effect.")                              \
    F(STRING, pool_type, "random", IS(.one_of = "random hash"),                                 \
      "No effect: records with the same key keep their order.")                                 \
    F(DURATION, retry_interval, "1s", NULL, "No effect.") \
    F(RAW, request, NULL, NULL, "No effect: the action's parameters describe the request.") \
    F(RAW,      oauth2, NULL,                 NULL, "OAuth 2.0: { endpoint_uri, client_id, client_secret, scope }.")                \
    PROXY_ROW(F) \
    F(TLS,      ssl, NULL,                    NULL, "TLS settings.")
CONF_SECTION(http_server, SERVER)

#define ACTION(F)                                                                              \
    F(STRING, path, "", IS(.secrecy = CONF_SHOWN_PATH),                                                       \
      "Goes behind url; may have placeholders, whose values are escaped except for slashes.")                 \
    F(STRING, method, "post",                 IS(.one_of = "post put patch get delete", .any_case = true), "Request method.")               \
    F(RAW, headers, NULL, IS(.secrecy = CONF_SECRET_HEADERS, .is_collection = true),                          \
      "Additional headers; values may have placeholders.")                                                    \
    F(STRING, body, "${.}",                   NULL, "Body template; ${.} is the whole result as JSON.")  \
    F(UINT,   max_retries, "2",               NULL, "No effect: a record is retried until accepted or refused.")
CONF_SECTION(http_action, ACTION)

struct link_http {
    const struct connector_place *place;
    const struct http_server     *server;
    struct tls_files              tls;
    struct http_caller            http;
    struct text_template         *url, *path, *body;
    char                         *check_url;  /* the part of the URL before any placeholder */
    struct fields                 headers[2];
    struct oauth2                 oauth2;
    const char                   *token;      /* its header, or NULL */
    bool                          token_refused;
    bool                          lost;       /* a connection of this batch failed */
    char                          method[8];
    struct list                   late;       /* flights that have outlived their batch */
    size_t                        late_count;
};

/* One record on its way. */
struct flight {
    struct http_request   request;
    struct delivery_item *item;       /* of the current batch */
    struct node           link;       /* in link_http.late */
    struct buffer         url, body;
    char                 *headers[HEADERS_MAX];
    bool                  has_nul;    /* in a header */
    enum { FLIGHT_WAITS, FLIGHT_ON_ITS_WAY, FLIGHT_OVER } state;
};

static void free_flight(struct link_http *l, struct flight *f)
{
    l->late_count -= node_linked(&f->link);
    list_remove(&f->link);
    for (size_t i = 0; i < f->request.header_count; i++)
        free(f->headers[i]);
    if (f->state != FLIGHT_WAITS)
        http_request_fini(&f->request);
    buffer_fini(&f->url);
    buffer_fini(&f->body);
    free(f);
}

static void close_link(void *link)
{
    struct link_http *l = link;

    http_caller_close(&l->http);
    LIST_FOREACH(n, &l->late)
        free_flight(l, NODE_OWNER(n, struct flight, link));
    free(l->check_url);
    template_free(l->url);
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
            http_escape((struct view){ &text.p[i], 1 }, out);
        else
            buffer_append(out, &text.p[i], 1);
    }
}

/* URL and path are joined with one slash, as in EMQX. The slash also keeps a path from naming another host:
 * http://10.0.0.7:80 and @elsewhere. False: a value of the record leads to another resource. */
static bool write_url(struct link_http *l, struct batch *d, struct flight *f)
{
    struct view   path = template_text(l->path);
    struct buffer whole;
    bool          ok;

    buffer_init(&whole);
    ok = delivery_url(d, f->item, l->url, &whole);
    if (path.len > 0 && path.p[0] != '?') {
        size_t slash;

        if (buffer_view(&whole).p[buffer_len(&whole) - 1] != '/')
            buffer_append(&whole, "/", 1);
        slash = buffer_len(&whole);
        ok &= delivery_url(d, f->item, l->path, &whole);
        put_url(&f->url, (struct view){ buffer_view(&whole).p, slash });
        buffer_consume(&whole, slash);
        if (view_starts_with(buffer_view(&whole), VIEW("/")))
            buffer_consume(&whole, 1);
    } else {
        ok &= delivery_url(d, f->item, l->path, &whole);
    }
    put_url(&f->url, buffer_view(&whole));
    buffer_append(&f->url, "", 1);
    buffer_fini(&whole);
    return ok;
}

/* libcurl leaves out "Name:" without a value, and sends it for "Name;". */
static void add_header(struct flight *f, const char *name, struct view value)
{
    size_t blanks = 0;

    assert(f->request.header_count < HEADERS_MAX);
    while (blanks < value.len && (value.p[blanks] == ' ' || value.p[blanks] == '\t'))
        blanks++;
    f->has_nul |= view_find(value, '\0') < value.len;
    if (asprintf(&f->headers[f->request.header_count], "%s%s%.*s", name, blanks == value.len ? ";" : ": ",
                 VIEW_ARG(view_skip(value, blanks))) < 0)
        abort();
    f->request.header_count++;
}

/* Without a batch, those with placeholders are left out. */
static void put_configured_headers(struct link_http *l, struct batch *d, struct flight *f)
{
    if (l->token)
        f->headers[f->request.header_count++] = mem_strdup(l->token);
    for (size_t k = 0; k < ARRAY_LEN(l->headers); k++) {
        for (size_t i = 0; i < l->headers[k].count; i++) {
            const struct field *h = &l->headers[k].items[i];
            struct buffer       value = { 0 };

            if (k == 0 && fields_find(&l->headers[1], h->name))
                continue;    /* the action's own counts */
            if (d)
                delivery_text(d, f->item, h->value, &value);
            else if (template_name_count(h->value) > 0 || !template_render(h->value, NULL, NULL, TEMPLATE_FAIL, &value))
                continue;
            add_header(f, h->name, buffer_view(&value));
            buffer_fini(&value);
        }
    }
}

static void put_headers(struct link_http *l, struct batch *d, struct flight *f)
{
    char identity[300];

    put_configured_headers(l, d, f);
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

static bool sends_form(const struct link_http *l)
{
    const struct field *type = fields_find(&l->headers[1], "content-type");
    const struct view   form = VIEW("application/x-www-form-urlencoded");

    type = type ? type : fields_find(&l->headers[0], "content-type");
    return type && template_text(type->value).len >= form.len &&
           strncasecmp(template_text(type->value).p, form.p, form.len) == 0;
}

/* False: the item was judged. */
static bool take_off(struct link_http *l, struct batch *d, struct flight *f)
{
    if (!write_url(l, d, f)) {
        delivery_judge(d, f->item, DELIVERY_REFUSED, "a value in the path is . or ..");
        return false;
    }
    if (strcmp(l->method, "GET") != 0)
        (sends_form(l) ? delivery_form : delivery_text)(d, f->item, l->body, &f->body);
    put_headers(l, d, f);
    if (!delivery_is_rendered(d, f->item))
        return false;
    if (f->has_nul) {
        delivery_judge(d, f->item, DELIVERY_REFUSED, "a header contains NUL");
        return false;
    }
    f->request.letter.open = open_answered;
    f->request.method = l->method;
    f->request.url = buffer_view(&f->url).p;
    f->request.headers = (const char *const *)f->headers;
    f->request.body = buffer_view(&f->body);
    f->request.timeout_ms = http_answer_timeout(l->place->timeout_ms);
    f->request.connect_timeout_ms = (uint32_t)min_u64(l->server->connect_timeout, 3600 * 1000);
    f->request.answer_max = ANSWER_MAX;
    f->request.status_suffices = true;
    f->request.tls = &l->tls.tls;
    if (!http_caller_send(&l->http, &f->request)) {
        delivery_judge(d, f->item, DELIVERY_AGAIN, "too many requests wait");
        return false;
    }
    f->state = FLIGHT_ON_ITS_WAY;
    return true;
}

static bool has_many_endpoints(const struct link_http *l)
{
    return template_name_count(l->url) + template_name_count(l->path) > 0;
}

static void judge(struct link_http *l, struct batch *d, struct flight *f)
{
    const struct http_request *r = &f->request;
    enum delivery_outcome      outcome = http_status_outcome(r->code);
    char                       why[sizeof(d->error)];

    if (r->st == ST_AGAIN && node_linked(&f->link))    /* the other keys have gone on meanwhile */
        outcome = DELIVERY_POSTPONED;
    else if (r->st != ST_OK)
        outcome = r->st == ST_INVALID ? DELIVERY_REFUSED : DELIVERY_AGAIN;
    else if (r->code == 500)
        outcome = r->retry_after_ms ? DELIVERY_AGAIN : DELIVERY_SUSPECTED;
    else if (r->code >= 502 && r->code <= 504 && !r->retry_after_ms && has_many_endpoints(l))
        outcome = DELIVERY_POSTPONED;
    if (outcome == DELIVERY_DONE) {
        f->item->outcome = DELIVERY_DONE;
        return;
    }
    http_describe_answer(r, why, sizeof(why));
    delivery_judge(d, f->item, outcome, "%s", why);
    if (outcome == DELIVERY_AGAIN)
        d->wait_ms = max_u64(d->wait_ms, r->retry_after_ms);
    l->token_refused |= l->token && r->code == 401;
    if (r->st == ST_IO) {    /* a server may close the connection because of one record */
        l->lost = true;
        (void)snprintf(d->error, sizeof(d->error), "%s", why);
    }
}

/* ---- a batch ---- */

/* No record of the same key before it is under way, or has not arrived. */
static bool may_go(const struct batch *d, size_t i)
{
    for (size_t k = 0; k < i; k++)
        if (view_eq(d->items[k].key, d->items[i].key) && d->items[k].outcome != DELIVERY_DONE &&
            d->items[k].outcome != DELIVERY_REFUSED)
            return false;
    return true;
}

static struct flight *flight_of(struct delivery_item *item)
{
    struct flight *f = item->flight;

    if (!f) {
        f = mem_zalloc(sizeof(*f));
        node_init(&f->link);
    }
    f->item = item;
    return f;
}

/* Returns how many of the answers are to requests of this batch. */
static size_t judge_answers(struct link_http *l, struct batch *d, struct flight **flights)
{
    size_t count = 0;

    for (size_t i = 0; i < d->count; i++) {
        if (!flights[i] || flights[i]->state != FLIGHT_OVER)
            continue;
        judge(l, d, flights[i]);
        count += !node_linked(&flights[i]->link);
        free_flight(l, flights[i]);
        flights[i] = d->items[i].flight = NULL;
    }
    return count;
}

/* Returns when all requests are answered, or when the remaining ones are slow and leave a connection for other records. */
static void exchange(struct link_http *l, struct batch *d, struct flight **flights)
{
    size_t   under_way = 0;
    uint64_t slow_ms = 0;

    http_caller_collect(&l->http);
    (void)judge_answers(l, d, flights);
    for (;;) {
        for (size_t i = 0; i < d->count && !atomic_load(l->place->stopping); i++) {
            if (!flights[i] || flights[i]->state != FLIGHT_WAITS || d->items[i].why || !may_go(d, i))
                continue;
            under_way += take_off(l, d, flights[i]);
            slow_ms = clock_monotonic_ms() + l->place->timeout_ms;
        }
        slow_ms = max_u64(slow_ms, http_client_moved_ms(l->http.client) + l->place->timeout_ms);
        if (under_way == 0 || (clock_monotonic_ms() >= slow_ms && l->late_count + under_way < l->server->pool_size))
            return;
        http_caller_await(&l->http);
        under_way -= judge_answers(l, d, flights);
    }
}

static void leave_under_way(struct link_http *l, struct batch *d, struct flight *f)
{
    if (!node_linked(&f->link)) {
        list_push_back(&l->late, &f->link);
        l->late_count++;
    }
    f->item->flight = f;
    f->item->outcome = DELIVERY_POSTPONED;
    if (!d->error[0])
        (void)snprintf(d->error, sizeof(d->error), DELIVERY_SLOW_ANSWER);
}

static bool send_batch(void *link, struct batch *d)
{
    struct link_http *l = link;
    struct flight   **flights;

    if (!oauth2_header(&l->oauth2, &l->http, &l->token, d->error, sizeof(d->error)))
        return true;    /* nothing was tried */
    flights = mem_alloc(d->count * sizeof(struct flight *));
    for (size_t i = 0; i < d->count; i++)
        flights[i] = flight_of(&d->items[i]);
    exchange(l, d, flights);
    for (size_t i = 0; i < d->count; i++) {
        if (flights[i] && flights[i]->state == FLIGHT_WAITS)
            free_flight(l, flights[i]);
        else if (flights[i])
            leave_under_way(l, d, flights[i]);
    }
    free(flights);
    if (l->token_refused)
        oauth2_forget(&l->oauth2);
    l->token_refused = false;
    return l->http.client != NULL && !l->lost;
}

static struct http_request head_request(struct link_http *l)
{
    return (struct http_request){ .method = "HEAD",
                                  .url = l->check_url,
                                  .timeout_ms = (uint32_t)min_u64(l->place->timeout_ms, 3600 * 1000),
                                  .connect_timeout_ms = (uint32_t)min_u64(l->server->connect_timeout, 3600 * 1000),
                                  .answer_max = ANSWER_MAX,
                                  .status_suffices = true,
                                  .tls = &l->tls.tls };
}

/* Any answer will do: the server is there. */
static bool check(void *link, char *error, size_t error_size)
{
    struct link_http   *l = link;
    struct http_request r = head_request(l);

    http_caller_ask(&l->http, &r);
    (void)snprintf(error, error_size, "%s", r.error);
    http_request_fini(&r);
    return r.st == ST_OK;
}

static const char *advice_for(unsigned status)
{
    if (status == 401 || status == 403 || status == 407)
        return " Check the credentials.";
    if (status == 404 || status == 405 || status == 501)
        return " That is usual for a server that takes only POST, or only the action's path.";
    return status >= 300 ? " Check the URL and the server." : "";
}

/* The same request with the login and the headers of a record. */
static enum status test_link(void *link, char *text, size_t text_size)
{
    struct link_http *l = link;
    struct flight    *f;
    enum status       st = ST_IO;

    if (!oauth2_header(&l->oauth2, &l->http, &l->token, text, text_size))
        return ST_IN_DOUBT;
    f = flight_of(&(struct delivery_item){ 0 });
    f->state = FLIGHT_OVER;
    f->request = head_request(l);
    f->request.headers = (const char *const *)f->headers;
    put_configured_headers(l, NULL, f);
    http_caller_ask(&l->http, &f->request);
    if (f->request.st == ST_OK) {
        (void)snprintf(
            text, text_size,
            "The server answered HEAD with HTTP %u.%s No record was sent, so the action's method, path and body, and "
            "headers with placeholders, are not checked.",
            f->request.code, advice_for(f->request.code));
        st = f->request.code < 300 ? ST_OK : ST_IN_DOUBT;
    } else {
        (void)snprintf(text, text_size, "%s", f->request.error);
    }
    free_flight(l, f);
    return st;
}

/* ---- life ---- */

static uint32_t header_count(const struct conf_value *headers)
{
    return headers && !conf_value_is_scalar(headers) ? headers->count : 0;
}

static bool validate(const struct connector_place *p, struct buffer *why)
{
    const struct http_server *s = p->server;
    const struct http_action *a = p->parameters;
    struct url                url;

    if (!url_parse(view_of(s->url), &url) || !url.is_http)
        buffer_printf(why, "url should be http(s)://HOST[:PORT][/PATH]");
    else if (url.has_placeholder)
        buffer_printf(why, "url may have placeholders in its path and query only");
    else if (header_count(s->headers) + header_count(a ? a->headers : NULL) > HEADERS_MAX - OWN_HEADERS)
        buffer_printf(why, "there are more than %d headers", HEADERS_MAX - OWN_HEADERS);
    else
        return true;
    return false;
}

static enum status open_link(const struct connector_place *p, void **out, char *error, size_t error_size)
{
    const struct http_action *a = p->parameters;
    struct link_http         *l;
    char                     *placeholder;

    l = mem_zalloc(sizeof(*l));
    l->place = p;
    l->server = p->server;
    l->http.ack_timeout_ms = (uint32_t)p->timeout_ms;
    l->http.proxy = &p->proxy;
    list_init(&l->late);
    l->url = template_new(view_of(l->server->url));
    l->check_url = mem_strdup(l->server->url);
    if ((placeholder = strstr(l->check_url, "${")))
        *placeholder = '\0';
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
    .validate = validate,
    .open = open_link,
    .close = close_link,
    .check = check,
    .test = test_link,
    .send = send_batch,
};
