/* connector_influxdb.c - a batch of points in one request, to the write API of InfluxDB 1, 2 or 3. */
#include <stdio.h>
#include <stdlib.h>

#include "bridge/connectors/http_caller.h"
#include "bridge/connectors/http_status.h"
#include "bridge/connectors/influx_line.h"
#include "bridge/connectors/influx_link.h"
#include "bridge/delivery/connector.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/text/url.h"
#include "broker/lib/client/server.h"
#include "broker/lib/client/tls_files.h"

enum { ANSWER_MAX = 64 * 1024 };

#define SERVER(F)                                                                              \
    F(STRING,   server, "127.0.0.1:8086", NULL, "Server address, as HOST[:PORT].")             \
    F(RAW, parameters, NULL, NULL,                                                                                \
      "influxdb_type, and database, username, password (v1) or bucket, org, token (v2) or database, token (v3).") \
    F(DURATION, connect_timeout, "10s",   NULL, "Connection timeout.")                         \
    F(UINT,     pool_size, "8",           NULL, "No effect: each action sends in batches.")    \
    F(DURATION, max_inactive, "10s", NULL, "No effect.") \
    PROXY_ROW(F) \
    F(TLS,      ssl, NULL,                NULL, "TLS settings.")
CONF_SECTION(influxdb_server, SERVER)

#define PARAMETERS(F)                                                                          \
    F(STRING, influxdb_type, "influxdb_api_v2", IS(.one_of = "influxdb_api_v1 influxdb_api_v2 influxdb_api_v3"),    \
      "influxdb_api_v1, influxdb_api_v2 or influxdb_api_v3.")                                                       \
    F(STRING, database, "", IS(.when = "influxdb_type=influxdb_api_v1 influxdb_api_v3", .required = true),          \
      "v1, v3: name of the database.")                                                                              \
    F(STRING, username, "",               IS(.when = "influxdb_type=influxdb_api_v1"), "v1: user.")                                   \
    F(SECRET, password, "", IS(.when = "influxdb_type=influxdb_api_v1"),                                            \
      "v1: password; file://PATH reads it from a file.")                                                            \
    F(STRING, bucket, "",                 IS(.when = "influxdb_type=influxdb_api_v2", .required = true), "v2: name of the bucket.")                     \
    F(STRING, org, "",                    IS(.when = "influxdb_type=influxdb_api_v2"), "v2: name of the organization.")               \
    F(BOOL, ping_with_auth, "false", NULL, "Accepted; it does not change the health check.") \
    F(SECRET, token, "",                  NULL, "v2, v3: token; file://PATH reads it from a file.")
CONF_SECTION(influxdb_parameters, PARAMETERS)
CONF_RAW_FIELDS(influxdb_server, parameters, influxdb_parameters)

#define ACTION(F)                                                                              \
    F(STRING, write_syntax, "", IS(.required = true),                                  \
      "MEASUREMENT[,TAG=VALUE...] FIELD=VALUE[,...] [TIME], one line for each point.") \
    F(STRING, precision, "auto", IS(.one_of = "auto ns us ms s"),                      \
      "Of TIME; ${timestamp} is converted to it. auto: ms, and the broker's time gets nanoseconds that keep messages " \
      "apart.")
CONF_SECTION(influxdb_action, ACTION)

const struct conf_schema *influxdb_server_settings(void)
{
    return influxdb_server_schema();
}

const struct conf_schema *influxdb_action_settings(void)
{
    return influxdb_action_schema();
}

struct link_influx {
    const struct connector_place *place;
    struct http_caller            http;
    struct tls_files              tls;
    struct buffer                 url, ping_url;
    char                         *authorization;    /* a header */
    struct influx_syntax         *syntax;
};

void influx_link_close(void *link)
{
    struct link_influx *l = link;

    http_caller_close(&l->http);
    influx_syntax_free(l->syntax);
    tls_files_fini(&l->tls);
    buffer_fini(&l->url);
    buffer_fini(&l->ping_url);
    free(l->authorization);
    free(l);
}

/* ---- sending ---- */

static void ask(struct link_influx *l, const char *method, const char *url, struct view body, struct http_request *r)
{
    const char *headers[] = { "Content-Type: text/plain; charset=utf-8", l->authorization };

    *r = (struct http_request){ .method = method,
                                .url = url,
                                .headers = headers,
                                .header_count = l->authorization ? 2 : 1,
                                .body = body,
                                .timeout_ms = http_answer_timeout(l->place->timeout_ms),
                                .connect_timeout_ms = (uint32_t)min_u64(l->place->timeout_ms, 3600 * 1000),
                                .answer_max = ANSWER_MAX,
                                .tls = &l->tls.tls };
    http_caller_ask(&l->http, r);
    r->headers = NULL;
}

/* InfluxDB stores the good lines of a request that it rejects. Sending them again is harmless: a point has its time. */
static enum request_result write_points(void *link, struct batch *d, struct delivery_item *const *items, size_t count)
{
    struct link_influx *l = link;
    struct http_request r;
    struct buffer       lines;
    enum request_result result = REQUEST_JUDGED;

    buffer_init(&lines);
    for (size_t i = 0; i < count; i++)
        influx_put_lines(l->syntax, d, items[i], &lines);
    if (buffer_len(&lines) > 0) {
        ask(l, "POST", buffer_view(&l->url).p, buffer_view(&lines), &r);
        result = http_batch_result(d, &r);
        if (result == REQUEST_ACCEPTED && strcasestr(r.content_type, "text/html") && buffer_len(&r.answer) > 0) {
            (void)snprintf(d->error, sizeof(d->error),
                           "HTTP %u with a web page: check server, and whether a proxy shows a login page", r.code);
            result = REQUEST_UNAVAILABLE;
        }
        http_request_fini(&r);
    }
    buffer_fini(&lines);
    return result;
}

bool influx_link_send(void *link, struct batch *d)
{
    return bisect_send(link, d, write_points);
}

/* ---- life ---- */

static void put_origin(const struct influx_target *t, struct buffer *out)
{
    const char *host = strstr(t->server, "://") ? strstr(t->server, "://") + 3 : t->server;
    const char *tail = strrchr(host, ']') ? strrchr(host, ']') : host;

    buffer_printf(out, "%s://%s", t->ssl->enable || url_is_https(t->server) ? "https" : "http", host);
    if (t->default_port && !strchr(tail, ':'))
        buffer_printf(out, ":%u", t->default_port);
}

/* 1, 2 or 3; 0: there is no such API. */
static unsigned api_version(const struct influxdb_parameters *p)
{
    static const char *const types[] = { "influxdb_api_v1", "influxdb_api_v2", "influxdb_api_v3" };

    for (unsigned i = 0; i < ARRAY_LEN(types); i++)
        if (strcmp(p->influxdb_type, types[i]) == 0)
            return i + 1;
    return 0;
}

static const char *precision_word(const char *precision, unsigned version)
{
    static const char *const words[][4] = {
        /* setting, v1, v2, v3 */
        { "auto", "n", "ns", "nanosecond" },
        { "ns", "n", "ns", "nanosecond" },
        { "us", "u", "us", "microsecond" },
        { "ms", "ms", "ms", "millisecond" },
        { "s", "s", "s", "second" },
    };
    size_t i = 0;

    while (i + 1 < ARRAY_LEN(words) && strcmp(words[i][0], precision) != 0)
        i++;
    return words[i][version];
}

static void put_parameter(struct buffer *url, const char *name, const char *value)
{
    buffer_printf(url, "%s=", name);
    http_escape(view_of(value), url);
}

static void make_urls(struct link_influx *l, const struct influx_target *p)
{
    const struct influxdb_action *a = l->place->parameters;
    unsigned                      version = p->version;

    put_origin(p, &l->ping_url);
    buffer_append(&l->ping_url, "/ping", sizeof("/ping"));
    put_origin(p, &l->url);
    if (version == 1) {
        put_parameter(&l->url, "/write?db", p->database);
        put_parameter(&l->url, "&u", p->username);
        put_parameter(&l->url, "&p", p->password);
    } else if (version == 2) {
        put_parameter(&l->url, "/api/v2/write?bucket", p->bucket);
        put_parameter(&l->url, "&org", p->org);
    } else {
        put_parameter(&l->url, "/api/v3/write_lp?db", p->database);
    }
    if (version != 1 || !a ||
        strcmp(a->precision, "auto") != 0) /* servers of API 1 spell its default, ns, in two ways */
        put_parameter(&l->url, "&precision", precision_word(a ? a->precision : "ms", version));
    buffer_append(&l->url, "", 1);
    if (*p->token &&
        asprintf(&l->authorization, "Authorization: %s %s", version == 3 ? "Bearer" : "Token", p->token) < 0)
        abort();
}

bool influx_link_validate_action(const struct connector_place *p, struct buffer *why)
{
    const struct influxdb_action *a = p->parameters;
    struct influx_syntax         *syntax = a ? influx_syntax_new(a->write_syntax, a->precision, why) : NULL;
    bool                          ok = !a || syntax;

    influx_syntax_free(syntax);
    return ok;
}

static bool read_parameters(const struct connector_place *p, struct conf_section *section, struct buffer *why)
{
    const struct influxdb_server *s = p->server;

    if (conf_section_read(influxdb_parameters_schema(), p->conf, s->parameters, section, why) != ST_OK)
        return false;
    if (api_version(section->settings) == 0)
        buffer_printf(why, "influxdb_type should be influxdb_api_v1, influxdb_api_v2 or influxdb_api_v3");
    return api_version(section->settings) != 0;
}

bool influxdb_validate(const struct connector_place *p, struct buffer *why)
{
    struct conf_section section = { 0 };
    bool                ok = influx_link_validate_action(p, why) && read_parameters(p, &section, why);

    conf_section_free(&section);
    return ok;
}

bool influx_link_check(void *link, char *error, size_t error_size)
{
    struct link_influx *l = link;
    struct http_request r;

    ask(l, "GET", buffer_view(&l->ping_url).p, VIEW_NONE, &r);
    (void)snprintf(error, error_size, "%s", r.error);
    http_request_fini(&r);
    return r.st == ST_OK;
}

/* Writes no points. /ping needs no login and knows no database. */
static bool check_database(struct link_influx *l, char *error, size_t error_size)
{
    struct http_request r;
    char                answer[200];
    bool                ok;

    ask(l, "POST", buffer_view(&l->url).p, VIEW(""), &r);
    ok = r.st != ST_OK || (r.code != 401 && r.code != 403 && r.code != 404);
    http_describe_answer(&r, answer, sizeof(answer));
    if (!ok)
        (void)snprintf(error, error_size, "%s: %.130s",
                       r.code == 404 ? "correct the database or bucket, or create it"
                                     : "the login needs the right to write",
                       answer);
    http_request_fini(&r);
    return ok;
}

enum status influx_link_open(const struct connector_place *p, const struct influx_target *t, void **out, char *error,
                             size_t error_size)
{
    const struct influxdb_action *a = p->parameters;
    struct link_influx           *l = mem_zalloc(sizeof(*l));
    enum status                   st = ST_INVALID;
    struct buffer                 why;

    buffer_init(&why);
    l->place = p;
    l->syntax = a ? influx_syntax_new(a->write_syntax, a->precision, &why) : NULL;
    make_urls(l, t);
    tls_files_init(&l->tls, t->ssl, (struct conf *)(uintptr_t)p->conf);
    l->http.ack_timeout_ms = (uint32_t)p->timeout_ms;
    l->http.proxy = &p->proxy;
    if (!http_caller_open(&l->http, 1, 2, p->stopping)) {
        (void)snprintf(error, error_size, "no thread, or no descriptor");
        st = ST_IO;
    } else if (!a || l->syntax) {
        st = influx_link_check(l, error, error_size) && check_database(l, error, error_size) ? ST_OK : ST_IO;
    } else {
        (void)snprintf(error, error_size, "%.*s", VIEW_ARG(buffer_view(&why)));
    }
    buffer_fini(&why);
    if (st == ST_OK)
        *out = l;
    else
        influx_link_close(l);
    return st;
}

enum status influxdb_open(const struct connector_place *p, void **out, char *error, size_t error_size)
{
    const struct influxdb_server *s = p->server;
    struct conf_section           section = { 0 };
    struct buffer                 why = { 0 };
    enum status                   st = ST_INVALID;

    if (read_parameters(p, &section, &why)) {
        const struct influxdb_parameters *v = section.settings;
        const struct influx_target        t = { .server = s->server,
                                                .ssl = &s->ssl,
                                                .version = api_version(v),
                                                .database = v->database,
                                                .username = v->username,
                                                .password = v->password,
                                                .bucket = v->bucket,
                                                .org = v->org,
                                                .token = v->token };

        st = influx_link_open(p, &t, out, error, error_size);
    } else {
        (void)snprintf(error, error_size, "%.*s", VIEW_ARG(buffer_view(&why)));
    }
    conf_section_free(&section);
    buffer_fini(&why);
    return st;
}

const struct connector_type connector_influxdb = {
    .name = "influxdb",
    .title = "InfluxDB",
    .server = influxdb_server_schema,
    .action = influxdb_action_schema,
    .inflight = 1000,
    .stores_points = true,
    .validate = influxdb_validate,
    .open = influxdb_open,
    .close = influx_link_close,
    .check = influx_link_check,
    .send = influx_link_send,
};
