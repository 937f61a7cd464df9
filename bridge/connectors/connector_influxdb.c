/*
 * connector_influxdb.c - a line for each record, a batch in one request; should the server refuse some, each goes alone.
 *
 *   write_syntax:   machine,site=${site} temp=${payload.t},count=${n}i,note="${note}" ${timestamp}
 *                   measurement, tags     fields                                      time
 *
 * A tag or field whose value is not there is left out.
 */
#include <stdio.h>
#include <stdlib.h>

#include "bridge/delivery/connector.h"
#include "bridge/connectors/http_caller.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/client/server.h"
#include "broker/lib/client/tls_files.h"

enum { PAIRS_MAX = 256, ANSWER_MAX = 64 * 1024 };

#define SERVER(F)                                                                              \
    F(STRING,   server, "127.0.0.1:8086", NULL, "HOST[:PORT].")                                \
    F(RAW,      parameters, NULL,         NULL, "influxdb_type, and database, username, password (v1) or bucket, org, token (v2).") \
    F(DURATION, connect_timeout, "10s",   NULL, "How long connecting may take.")               \
    F(UINT,     pool_size, "8",           NULL, "No effect: each action sends in batches.")    \
    F(TLS,      ssl, NULL,                NULL, "TLS settings.")
CONF_SECTION(influxdb_server, SERVER)

#define PARAMETERS(F)                                                                          \
    F(STRING, influxdb_type, "influxdb_api_v2", NULL, "influxdb_api_v1 or influxdb_api_v2.")   \
    F(STRING, database, "",               NULL, "v1: name of the database.")                   \
    F(STRING, username, "",               NULL, "v1: user.")                                   \
    F(SECRET, password, "",               NULL, "v1: password; file://PATH reads it from a file.") \
    F(STRING, bucket, "",                 NULL, "v2: name of the bucket.")                     \
    F(STRING, org, "",                    NULL, "v2: name of the organization.")               \
    F(SECRET, token, "",                  NULL, "v2: token; file://PATH reads it from a file.")
CONF_SECTION(influxdb_parameters, PARAMETERS)

#define ACTION(F)                                                                              \
    F(STRING, write_syntax, "",           NULL, "MEASUREMENT[,TAG=VALUE...] FIELD=VALUE[,...] [TIME].") \
    F(STRING, precision, "ms",            NULL, "Of TIME: ns, us, ms or s.")
CONF_SECTION(influxdb_action, ACTION)

struct pair {
    char                 *name;
    struct text_template *value;
    char                  suffix;     /* of a field: 'i', 'u', or 0 */
    bool                  quoted;     /* of a field: always text */
    bool                  constant;   /* ... or as it stands */
};

struct link_influx {
    const struct connector_place *place;
    struct http_caller            http;
    struct tls_files              tls;
    struct buffer                 url;
    char                         *authorization;    /* a header */
    struct text_template         *measurement, *time;
    struct pair                   tags[PAIRS_MAX], fields[PAIRS_MAX];
    size_t                        tag_count, field_count;
};

static void free_pairs(struct pair *pairs, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        free(pairs[i].name);
        template_free(pairs[i].value);
    }
}

static void close_link(void *link)
{
    struct link_influx *l = link;

    http_caller_close(&l->http);
    free_pairs(l->tags, l->tag_count);
    free_pairs(l->fields, l->field_count);
    template_free(l->measurement);
    template_free(l->time);
    tls_files_fini(&l->tls);
    buffer_fini(&l->url);
    free(l->authorization);
    free(l);
}

/* ---- the syntax ---- */

/* Up to an `end` that is neither quoted, nor escaped, nor in a placeholder. */
static struct view take_part(struct view *rest, char end)
{
    struct view part = { rest->p, 0 };
    bool        quoted = false, named = false;

    for (; part.len < rest->len; part.len++) {
        char c = rest->p[part.len];

        if (c == '\\' && part.len + 1 < rest->len)
            part.len++;
        else if (c == '"')
            quoted = !quoted;
        else if (c == '{' || c == '}')
            named = c == '{';
        else if (c == end && !quoted && !named)
            break;
    }
    *rest = view_skip(*rest, min_size(part.len + 1, rest->len));
    return part;
}

static bool add_pair(struct pair *pairs, size_t *count, struct view text, bool is_field)
{
    struct view  name = take_part(&text, '=');
    struct pair *p = &pairs[*count];

    if (*count == PAIRS_MAX || name.len == 0 || text.len == 0)
        return false;
    if (is_field && text.len >= 2 && text.p[0] == '"' && text.p[text.len - 1] == '"') {
        p->quoted = true;
        text = (struct view){ text.p + 1, text.len - 2 };
    } else if (is_field && text.p[0] != '$') {
        p->constant = true;
    } else if (is_field && (text.p[text.len - 1] == 'i' || text.p[text.len - 1] == 'u')) {
        p->suffix = text.p[--text.len];
    }
    p->name = mem_strndup(name);
    p->value = template_new(text);
    ++*count;
    return true;
}

static bool read_syntax(struct link_influx *l, const char *syntax)
{
    struct view rest = view_of(syntax), head = take_part(&rest, ' '), fields = take_part(&rest, ' ');
    bool        ok = fields.len > 0;

    l->measurement = template_new(take_part(&head, ','));
    while (ok && head.len > 0)
        ok = add_pair(l->tags, &l->tag_count, take_part(&head, ','), false);
    while (ok && fields.len > 0)
        ok = add_pair(l->fields, &l->field_count, take_part(&fields, ','), true);
    l->time = rest.len ? template_new(rest) : NULL;
    return ok && template_text(l->measurement).len > 0;
}

/* ---- a line ---- */

static void put_escaped(struct buffer *out, struct view text, const char *special)
{
    for (size_t i = 0; i < text.len; i++) {
        char c = text.p[i] == '\n' ? ' ' : text.p[i];

        if (c && strchr(special, c))
            buffer_append(out, "\\", 1);
        buffer_append(out, &c, 1);
    }
}

/* A template of one name has its value's type; false: it is not there. */
static bool value_of(struct batch *d, const struct delivery_item *item, const struct text_template *t,
                     struct value *out)
{
    struct view text = template_text(t);
    struct buffer rendered;
    bool        ok;

    if (template_name_count(t) == 1 && view_starts_with(text, VIEW("${")) && view_find(text, '}') == text.len - 1)
        return delivery_value(d, item, t, 0, out) && out->type != VALUE_NULL;
    buffer_init(&rendered);
    delivery_text(d, item, t, &rendered);
    text_begin(d->eval);
    ok = text_add(d->eval, buffer_view(&rendered)) && text_keep(d->eval, out);
    buffer_fini(&rendered);
    return ok;
}

static void put_tag(struct batch *d, const struct delivery_item *item, const struct pair *p, struct buffer *out)
{
    struct value v;

    if (!value_of(d, item, p->value, &v))
        return;
    text_begin(d->eval);
    if (!text_add_value(d->eval, &v) || buffer_len(&d->eval->text) == 0)
        return;
    buffer_printf(out, ",%s=", p->name);
    put_escaped(out, buffer_view(&d->eval->text), ",= ");
}

/* False: it has no value, or none of its kind. */
static bool put_field(struct batch *d, const struct delivery_item *item, const struct pair *p, char before,
                      struct buffer *out)
{
    struct value v;
    double       number;
    bool         is_number;

    if (p->constant) {
        buffer_printf(out, "%c%s=%.*s", before, p->name, VIEW_ARG(template_text(p->value)));
        return true;
    }
    if (!value_of(d, item, p->value, &v))
        return false;
    is_number = v.type == VALUE_INT || v.type == VALUE_FLOAT ||
                (p->suffix && v.type == VALUE_STRING && text_is_number(v.string, &number));
    if (p->suffix && !is_number)
        return false;
    text_begin(d->eval);
    if (!text_add_value(d->eval, &v))
        return false;
    buffer_printf(out, "%c%s=", before, p->name);
    if (!p->quoted && (is_number || v.type == VALUE_BOOL)) {
        buffer_append_view(out, buffer_view(&d->eval->text));
        buffer_append(out, &p->suffix, p->suffix != '\0');
    } else {
        buffer_append_view(out, VIEW("\""));
        put_escaped(out, buffer_view(&d->eval->text), "\"\\");
        buffer_append_view(out, VIEW("\""));
    }
    return true;
}

static void put_time(struct link_influx *l, struct batch *d, const struct delivery_item *item, struct buffer *out)
{
    const char   *precision = ((const struct influxdb_action *)l->place->parameters)->precision;
    struct buffer time;
    double        number;

    buffer_init(&time);
    if (l->time)
        delivery_text(d, item, l->time, &time);
    if (text_is_number(buffer_view(&time), &number))
        buffer_printf(out, " %.*s\n", VIEW_ARG(buffer_view(&time)));
    else
        buffer_printf(out, " %llu%s\n", (unsigned long long)(*precision == 's' ? item->time_ms / 1000 : item->time_ms),
                      *precision == 'n'   ? "000000"
                      : *precision == 'u' ? "000"
                                          : "");
    buffer_fini(&time);
}

static void put_line(struct link_influx *l, struct batch *d, struct delivery_item *item, struct buffer *out)
{
    size_t        before = buffer_len(out);
    struct buffer measurement;
    bool          any = false;

    buffer_init(&measurement);
    delivery_text(d, item, l->measurement, &measurement);
    put_escaped(out, buffer_view(&measurement), ", ");
    buffer_fini(&measurement);
    for (size_t i = 0; i < l->tag_count; i++)
        put_tag(d, item, &l->tags[i], out);
    for (size_t i = 0; i < l->field_count; i++)
        any |= put_field(d, item, &l->fields[i], any ? ',' : ' ', out);
    if (any) {
        put_time(l, d, item, out);
        return;
    }
    out->end = out->start + before;
    delivery_judge(d, item, DELIVERY_REFUSED, "no field has a value");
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
                                .timeout_ms = (uint32_t)min_u64(l->place->timeout_ms, 3600 * 1000),
                                .connect_timeout_ms = (uint32_t)min_u64(l->place->timeout_ms, 3600 * 1000),
                                .answer_max = ANSWER_MAX,
                                .tls = &l->tls.tls };
    http_caller_ask(&l->http, r);
    r->headers = NULL;
}

/* [from, to) in one request. False: the server does not take all of it. */
static bool send_together(struct link_influx *l, struct batch *d, size_t from, size_t to)
{
    struct http_request r;
    struct buffer       lines;
    struct view         said;
    bool                taken;

    buffer_init(&lines);
    for (size_t i = from; i < to; i++)
        if (d->items[i].outcome == DELIVERY_AGAIN)
            put_line(l, d, &d->items[i], &lines);
    ask(l, "POST", buffer_view(&l->url).p, buffer_view(&lines), &r);
    taken = r.st == ST_OK && r.code < 300;
    said = r.st == ST_OK ? buffer_view(&r.answer) : view_of(r.error);
    d->wait_ms = max_u64(d->wait_ms, r.retry_after_ms);
    if (!taken)
        (void)snprintf(d->error, sizeof(d->error), "HTTP %u %.*s", r.code, (int)min_size(said.len, 160), said.p);
    for (size_t i = from; i < to; i++) {
        if (d->items[i].outcome != DELIVERY_AGAIN)
            continue;
        if (taken)
            d->items[i].outcome = DELIVERY_DONE;
        else if (to - from == 1)
            delivery_judge(d, &d->items[i],
                           r.code == 400 || r.code == 413 || r.code == 422 ? DELIVERY_REFUSED : DELIVERY_AGAIN, "%s",
                           d->error);
    }
    taken |= r.st != ST_OK || (r.code != 400 && r.code != 413 && r.code != 422);    /* not the lines' fault */
    http_request_fini(&r);
    buffer_fini(&lines);
    return taken;
}

static bool send_batch(void *link, struct batch *d)
{
    struct link_influx *l = link;

    if (!send_together(l, d, 0, d->count) && d->count > 1)
        for (size_t i = 0; i < d->count && l->http.client; i++)
            if (d->items[i].outcome == DELIVERY_AGAIN)
                (void)send_together(l, d, i, i + 1);
    return l->http.client != NULL;
}

/* ---- life ---- */

static void put_origin(const struct link_influx *l, struct buffer *out)
{
    const struct influxdb_server *s = l->place->server;

    buffer_printf(out, "%s://%s", s->ssl.enable ? "https" : "http", s->server);
}

static bool make_url(struct link_influx *l, char *error, size_t error_size)
{
    const struct influxdb_server *s = l->place->server;
    const struct influxdb_action *a = l->place->parameters;
    struct conf_section           section = { 0 };
    struct buffer                 why;
    bool                          ok;

    buffer_init(&why);
    ok = conf_section_read(influxdb_parameters_schema(), l->place->conf, s->parameters, &section, &why) == ST_OK;
    if (ok) {
        const struct influxdb_parameters *p = section.settings;
        bool                              v1 = strcmp(p->influxdb_type, "influxdb_api_v1") == 0;

        put_origin(l, &l->url);
        buffer_printf(&l->url, v1 ? "/write?db=" : "/api/v2/write?bucket=");
        http_escape(view_of(v1 ? p->database : p->bucket), &l->url);
        buffer_printf(&l->url, v1 ? "&u=" : "&org=");
        http_escape(view_of(v1 ? p->username : p->org), &l->url);
        if (v1) {
            buffer_printf(&l->url, "&p=");
            http_escape(view_of(p->password), &l->url);
        }
        buffer_printf(&l->url, "&precision=%s", a ? a->precision : "ms");
        buffer_append(&l->url, "", 1);
        if (*p->token && asprintf(&l->authorization, "Authorization: Token %s", p->token) < 0)
            abort();
    } else {
        (void)snprintf(error, error_size, "%.*s", VIEW_ARG(buffer_view(&why)));
    }
    conf_section_free(&section);
    buffer_fini(&why);
    return ok;
}

static bool check(void *link, char *error, size_t error_size)
{
    struct link_influx *l = link;
    struct http_request r;
    struct buffer       url;

    buffer_init(&url);
    put_origin(l, &url);
    buffer_append(&url, "/ping", 6);
    ask(l, "GET", buffer_view(&url).p, VIEW_NONE, &r);
    (void)snprintf(error, error_size, "%s", r.error);
    http_request_fini(&r);
    buffer_fini(&url);
    return r.st == ST_OK;
}

static enum status open_link(const struct connector_place *p, void **out, char *error, size_t error_size)
{
    const struct influxdb_server *s = p->server;
    const struct influxdb_action *a = p->parameters;
    struct link_influx           *l = mem_zalloc(sizeof(*l));
    enum status                   st = ST_INVALID;

    l->place = p;
    buffer_init(&l->url);
    tls_files_init(&l->tls, &s->ssl, (struct conf *)(uintptr_t)p->conf);
    if (!http_caller_open(&l->http, 1, 2, p->stopping)) {
        (void)snprintf(error, error_size, "no thread, or no descriptor");
        st = ST_IO;
    } else if (a && !read_syntax(l, a->write_syntax)) {
        (void)snprintf(error, error_size, "write_syntax should be MEASUREMENT[,TAG=VALUE...] FIELD=VALUE[,...] [TIME]");
    } else if (make_url(l, error, error_size)) {
        st = check(l, error, error_size) ? ST_OK : ST_IO;
    }
    if (st == ST_OK)
        *out = l;
    else
        close_link(l);
    return st;
}

const struct connector_type connector_influxdb = {
    .name = "influxdb",
    .title = "InfluxDB",
    .server = influxdb_server_schema,
    .action = influxdb_action_schema,
    .inflight = 1000,
    .open = open_link,
    .close = close_link,
    .check = check,
    .send = send_batch,
};
