/* route.c - from a request to the function of its row. */
#include "broker/admin/routing/route.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>

#include "broker/admin/access/audit.h"
#include "broker/admin/access/current_tables.h"
#include "broker/admin/access/node_files.h"
#include "broker/admin/api/api.h"
#include "broker/admin/api/consequences.h"
#include "broker/admin/api/error_code.h"
#include "broker/admin/assets/assets.h"
#include "broker/admin/assets/gzip.h"
#include "broker/admin/assets/manual.h"
#include "broker/admin/http/cross_site.h"
#include "broker/admin/http/dry_run_request.h"
#include "broker/admin/queries/notices.h"
#include "broker/admin/routing/entity_tag.h"
#include "broker/admin/routing/page_rows.h"
#include "broker/admin/routing/request_memory.h"
#include "broker/admin/routing/schema.h"
#include "broker/admin/settings/shared_settings.h"
#include "broker/core/broker.h"
#include "broker/core/node/health.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/os/state_memory.h"
#include "broker/lib/base/text/rfc3339.h"
#include "broker/lib/expr/json_text.h"

#define BASE       "/api/v5"
#define LAST_TOPIC "{topic}"

#define ROUTE(method, path, access, query, body, result, status, answer, tag, text) \
    { HTTP_##method, path, access, query, body, result, status, answer, tag, text },
#define LATER(path, feature)
const struct route routes[] = {
#include "broker/admin/routing/routes.def"
};
#undef ROUTE
#undef LATER
const size_t route_count = ARRAY_LEN(routes);

/* Not built: whatever lies at these paths or below them, by any method. */
#define ROUTE(method, path, access, query, body, result, status, answer, tag, text)
#define LATER(path, feature) { HTTP_GET, path, ROLE, "", "", "", 501, NULL, feature, "Not built yet." },
static const struct route later[] = {
#include "broker/admin/routing/routes.def"
};
#undef ROUTE
#undef LATER

/* ---- answers ---- */

void reply_json(struct call *c, int status, json_t *document)
{
    char *text = json_text_write(document, JSON_COMPACT | JSON_ENCODE_ANY);

    c->response->status = status;
    buffer_append_view(&c->response->body, view_of(text ? text : "null"));
    free(text);
    json_decref(document);
}

void reply_text(struct call *c, int status, const char *fmt, ...)
{
    va_list args;
    char   *text = NULL;
    int     len;

    va_start(args, fmt);
    len = vasprintf(&text, fmt, args);
    va_end(args);
    if (len < 0)
        abort();
    c->response->status = status;
    c->response->content_type = "text/plain";
    buffer_append(&c->response->body, text, (size_t)len);
    free(text);
}

void reply_nothing(struct call *c)
{
    c->response->status = 204;
}

void reply_error(struct call *c, int status, const char *code, const char *fmt, ...)
{
    char    text[512];
    va_list args;
    json_t *message;

    va_start(args, fmt);
    (void)vsnprintf(text, sizeof(text), fmt, args);
    va_end(args);
    message = json_string(text);
    buffer_clear(&c->response->body);
    reply_json(c, status, json_pack("{s:s, s:o}", "code", code, "message", message ? message : json_string("not UTF-8")));
}

const char *error_code_of_status(enum status st)
{
    static const char *const codes[ST_COUNT] = {
        [ST_NOT_FOUND] = "NOT_FOUND",     [ST_EXISTS] = "ALREADY_EXISTS",   [ST_INVALID] = "BAD_REQUEST",
        [ST_LIMIT] = "EXCEED_LIMIT",      [ST_DENIED] = "FORBIDDEN",        [ST_UNSUPPORTED] = "NOT_IMPLEMENTED",
        [ST_BUSY] = "SERVICE_UNAVAILABLE", [ST_AGAIN] = "SERVICE_UNAVAILABLE", [ST_CLOSED] = "SERVICE_UNAVAILABLE",
    };

    return codes[st] ? codes[st] : "INTERNAL_ERROR";
}

void reply_status(struct call *c, enum status st, const char *what)
{
    reply_error(c, status_http(st), error_code_of_status(st), "%s: %s", what, state_memory_explain(st));
}

void reply_cause(struct call *c, enum status st, struct view message)
{
    json_t *text = json_stringn(message.p, message.len);

    reply_json(c, status_http(st), json_pack("{s:s, s:o}", "code", error_code_of_status(st), "message",
                                             text ? text : json_string(status_text(st))));
}

json_t *json_time(uint64_t unix_ms)
{
    return json_string(rfc3339_format(unix_ms * 1000, 3, "+00:00").text);
}

bool api_time_parse(const char *text, uint64_t *unix_ms)
{
    if (*text && text[strspn(text, "0123456789")] == '\0' && strlen(text) <= 15) {
        *unix_ms = strtoull(text, NULL, 10);
        return true;
    }
    return rfc3339_parse(text, RFC3339_COMPLETE, unix_ms);
}

/* ---- pages ---- */

struct page call_page(const struct call *c)
{
    struct page p = { .number = call_query_number(c, "page", 1), .limit = call_query_number(c, "limit", 100) };

    p.skip = (p.number - 1) * p.limit;
    return p;
}

void reply_page(struct call *c, const struct page *p, json_t *rows, uint64_t count)
{
    struct page_rows page = { 0 };

    for (size_t i = 0; i < json_array_size(rows) && !page_rows_are_full(&page); i++)
        page_rows_add(&page, json_incref(json_array_get(rows, i)));
    json_decref(rows);
    page_reply_numbered(c, p, &page, count);
}

void reply_page_of(struct call *c, json_t *all)
{
    struct page p = call_page(c);
    json_t     *rows = json_array();

    for (size_t i = clamp_to_size(p.skip); i < json_array_size(all) && i - p.skip < p.limit; i++)
        (void)json_array_append(rows, json_array_get(all, i));
    reply_page(c, &p, rows, json_array_size(all));
    json_decref(all);
}

/* ---- the row ---- */

static struct view skip_slashes(struct view path)
{
    while (path.len > 0 && path.p[0] == '/')
        path = view_skip(path, 1);
    return path;
}

/* Empty segments do not count, as in EMQX. */
static struct view take_segment(struct view *rest)
{
    struct view s = skip_slashes(*rest);
    size_t      len = view_find(s, '/');

    *rest = skip_slashes(view_skip(s, len));
    return (struct view){ s.p, len };
}

/* Segments are compared as they are written; those in braces take any. *path is left with what is behind them.
 * A last {topic} takes the rest of the path with its empty levels, because some proxies decode %2F. */
static bool path_begins(const char *pattern, struct view *path, struct view *params)
{
    struct view p = view_of(pattern);
    const char *end = path->p + path->len;
    const char *next_level = path->p;
    unsigned    n = 0;

    while (p.len > 0 && path->len > 0) {
        struct view want = take_segment(&p);
        struct view is = take_segment(path);

        if (p.len == 0 && view_eq_str(want, LAST_TOPIC)) {
            params[n] = (struct view){ next_level, (size_t)(end - next_level) };
            *path = view_skip(*path, path->len);
        } else if (want.len > 0 && want.p[0] == '{') {
            params[n++] = is;
        } else if (!view_eq(want, is)) {
            return false;
        }
        if (path->len > 0)
            next_level = is.p + is.len + 1;
    }
    return p.len == 0;
}

static bool path_matches(const char *pattern, struct view path, struct view *params)
{
    return path_begins(pattern, &path, params) && path.len == 0;
}

/* A topic can stand for any number of segments, so it counts more than all other parameters. */
static unsigned wildcards(const char *pattern)
{
    unsigned n = strstr(pattern, LAST_TOPIC) ? PATH_PARAMS_MAX : 0;

    for (; *pattern; pattern++)
        n += *pattern == '{';
    return n;
}

/* Of rows that match, the one with the fewest parameters: /clients/kickout/bulk is no client. */
static const struct route *find_route(struct view path, enum http_method m, struct view *params, bool *other_method)
{
    const struct route *best = NULL;

    *other_method = false;
    if (m == HTTP_HEAD)
        m = HTTP_GET;
    for (size_t i = 0; i < route_count; i++) {
        struct view found[PATH_PARAMS_MAX] = { 0 };

        if (!path_matches(routes[i].path, path, found))
            continue;
        *other_method |= routes[i].method != m;
        if (routes[i].method == m && (!best || wildcards(routes[i].path) < wildcards(best->path))) {
            best = &routes[i];
            memcpy(params, found, sizeof(found));
        }
    }
    for (size_t i = 0; i < ARRAY_LEN(later) && !best; i++) {
        struct view rest = path;

        if (path_begins(later[i].path, &rest, params))
            best = &later[i];
    }
    return best;
}

/* ---- parameters ---- */

/* Decodes into the call's text, which has room already: views stay good. */
static bool decode(struct call *c, struct view *v, bool query)
{
    size_t at = buffer_len(&c->_text);

    if (!http_decode(*v, query, &c->_text))
        return false;
    *v = (struct view){ c->_text.data + c->_text.start + at, buffer_len(&c->_text) - at };
    buffer_append(&c->_text, "", 1);
    return true;
}

static const struct {
    const char *name;
    const char *type;
    const char *text;
} params[] = {
#define PARAM(name, type, text) { #name, #type, text },
#include "broker/admin/routing/params.def"
#undef PARAM
};

/* One word of a route's query: "name", "name*" or "name:type". */
struct route_param {
    struct view name;
    bool        repeats;
    char        type[96]; /* empty: that of params.def */
};

static struct route_param take_param(struct view *rest)
{
    struct view        word = { rest->p, view_find(*rest, ' ') };
    struct route_param p = { .name = { word.p, view_find(word, ':') } };

    if (p.name.len < word.len)
        (void)snprintf(p.type, sizeof(p.type), "%.*s", VIEW_ARG(view_skip(word, p.name.len + 1)));
    p.repeats = p.name.len > 0 && p.name.p[p.name.len - 1] == '*';
    p.name.len -= p.repeats;
    *rest = view_skip(*rest, word.len < rest->len ? word.len + 1 : word.len);
    return p;
}

json_t *route_describe_query(const struct route *r)
{
    json_t *list = json_array();

    for (struct view rest = view_of(r->query); rest.len > 0;) {
        struct route_param p = take_param(&rest);

        for (size_t i = 0; i < ARRAY_LEN(params); i++) {
            const char *type = *p.type ? p.type : strcmp(params[i].type, "time") == 0 ? "string" : params[i].type;
            json_t     *schema;

            if (!view_eq_str(p.name, params[i].name))
                continue;
            schema = schema_describe(type);
            if (p.repeats)
                schema = json_pack("{s:s, s:o}", "type", "array", "items", schema);
            (void)json_array_append_new(list, json_pack("{s:s, s:s, s:b, s:s, s:o}", "name", params[i].name, "in", "query",
                                                        "required", 0, "description", params[i].text, "schema", schema));
        }
    }
    return list;
}

static bool is_number(struct view v)
{
    for (size_t i = 0; i < v.len; i++) {
        if (v.p[i] < '0' || v.p[i] > '9')
            return false;
    }
    return v.len > 0 && v.len <= 18;
}

static bool value_fits(const char *type, struct view value)
{
    if (strcmp(type, "int") == 0)
        return is_number(value);
    if (strcmp(type, "time") == 0)
        return api_time_parse(value.p, &(uint64_t){ 0 });
    return schema_accepts_text(type, value);
}

/* False after an answer. */
static bool check_parameter(struct call *c, struct view name, struct view value)
{
    struct route_param own = { .repeats = false };
    const char        *type = "any";

    for (size_t i = 0; i < ARRAY_LEN(params); i++) {
        if (view_eq_str(name, params[i].name))
            type = params[i].type;
    }
    for (struct view rest = view_of(c->route->query); rest.len > 0 && !view_eq(own.name, name);)
        own = take_param(&rest);
    if (view_eq(own.name, name) && *own.type)
        type = own.type;
    if (value_fits(type, value))
        return true;
    reply_error(c, 400, "BAD_REQUEST", "%.*s: invalid value of this query parameter; expected %s", VIEW_ARG(name),
                type);
    return false;
}

/* If it were ignored, a request for one of EMQX's namespaces would read or change the global resources. */
static bool check_no_namespace(struct call *c)
{
    bool is_backup = view_starts_with(view_of(c->route->path), VIEW("/data/"));

    if (call_query(c, "ns").len == 0 && !(is_backup && call_query(c, "namespace").len > 0) &&
        json_string_length(json_object_get(c->body, "namespace")) == 0)
        return true;
    reply_error(c, 400, "BAD_REQUEST", "Managed namespace not found: Mainspring has no namespaces");
    return false;
}

/* A change must not be made by a route that would pass over the request for a dry run. */
static bool check_dry_run(struct call *c)
{
    struct view asked = dry_run_asked_for(c->request, c->body);
    bool        is_honoured = (view_eq_str(asked, "dry_run=true") && strstr(c->route->query, "dry_run")) ||
                       (view_eq_str(asked, "mode=check") && strstr(c->route->query, "|check"));

    if (asked.len == 0 || is_honoured)
        return true;
    reply_error(c, 400, "BAD_REQUEST", "%.*s: this route has no such dry run; nothing was changed", VIEW_ARG(asked));
    return false;
}

/* Whether the path is that of another deletion once its empty segments are names: DELETE /trace/ is no DELETE /trace. */
static bool has_empty_name(const struct call *c)
{
    struct view         path = view_skip(c->request->head.path, strlen(BASE)), ignored[PATH_PARAMS_MAX];
    struct buffer       filled = {};
    const struct route *meant;

    for (size_t i = 0; i < path.len; i++)
        buffer_printf(&filled, path.p[i] == '/' && (i + 1 == path.len || path.p[i + 1] == '/') ? "%c-" : "%c",
                      path.p[i]);
    meant = find_route(buffer_view(&filled), HTTP_DELETE, ignored, &(bool){ false });
    buffer_fini(&filled);
    return meant && meant != c->route && !strstr(meant->path, LAST_TOPIC) &&
           !strstr(c->route->path, LAST_TOPIC); /* a topic may have empty levels */
}

static bool takes_param(const struct route *r, struct view name)
{
    for (struct view rest = view_of(r->query); rest.len > 0;) {
        if (view_eq(take_param(&rest).name, name))
            return true;
    }
    return false;
}

/* The deletion of a whole list must not ignore a filter of that list, as in DELETE /banned?clientid=a. */
static bool check_no_list_filter(struct call *c)
{
    const char         *path = c->route->path;
    struct view         ignored[PATH_PARAMS_MAX];
    const struct route *list;

    if (c->route->method != HTTP_DELETE || *c->route->query || path[strlen(path) - 1] == '}')
        return true;
    if (strcmp(path, "/alarms") == 0 && view_eq_str(call_query(c, "activated"), "false")) /* just what it deletes */
        return true;
    list = find_route(view_of(path), HTTP_GET, ignored, &(bool){ false });
    for (unsigned i = 0; list && i < c->query_count; i++) {
        if (takes_param(list, c->query[i].name)) {
            reply_error(c, 400, "BAD_REQUEST", "%.*s: this deletion has no such filter; nothing was changed",
                        VIEW_ARG(c->query[i].name));
            return false;
        }
    }
    return true;
}

/* An unset variable of a script must not widen a deletion to everything. */
static bool check_selection(struct call *c)
{
    bool        is_deletion = c->route->method == HTTP_DELETE;
    struct view empty = is_deletion && has_empty_name(c) ? VIEW("a name in the path") : VIEW_NONE;

    if (!is_deletion && c->route->answer != api_config_reset)
        return true;
    for (unsigned i = 0; i < c->query_count && !empty.p; i++) {
        if (c->query[i].value.len == 0 && takes_param(c->route, c->query[i].name))
            empty = c->query[i].name;
    }
    if (empty.p)
        reply_error(c, 400, "BAD_REQUEST", "%.*s is empty; nothing was changed", VIEW_ARG(empty));
    return !empty.p && check_no_list_filter(c);
}

/* False after an answer. */
static bool check_count(struct call *c, const char *name, unsigned max)
{
    uint64_t value = call_query_number(c, name, 1);

    if (value >= 1 && value <= max)
        return true;
    reply_error(c, 400, "BAD_REQUEST", "%s: must be 1 to %u", name, max);
    return false;
}

/* Unknown names are passed over, as EMQX does; wrong values are not. */
static bool read_query(struct call *c)
{
    struct view rest = c->request->head.query;

    while (rest.len > 0) {
        size_t      len = view_find(rest, '&');
        struct view pair = { rest.p, len };
        size_t      equals = view_find(pair, '=');
        struct view name = { pair.p, equals };
        struct view value = equals < pair.len ? view_skip(pair, equals + 1) : VIEW("");

        rest = view_skip(rest, len < rest.len ? len + 1 : len);
        if (name.len == 0)
            continue;
        if (c->query_count == QUERY_MAX) {
            reply_error(c, 400, "BAD_REQUEST", "a query may have %d parameters", QUERY_MAX);
            return false;
        }
        if (!decode(c, &name, true) || !decode(c, &value, true)) {
            reply_error(c, 400, "BAD_REQUEST", "%.*s: invalid value of this query parameter", VIEW_ARG(name));
            return false;
        }
        if (!check_parameter(c, name, value))
            return false;
        c->query[c->query_count].name = name;
        c->query[c->query_count++].value = value;
    }
    return check_count(c, "page", 1000000000) && check_count(c, "limit", 10000);
}

struct view call_query(const struct call *c, const char *name)
{
    for (unsigned i = 0; i < c->query_count; i++) {
        if (view_eq_str(c->query[i].name, name))
            return c->query[i].value;
    }
    return VIEW_NONE;
}

bool call_query_has(const struct call *c, const char *name, struct view value)
{
    for (unsigned i = 0; i < c->query_count; i++) {
        if (view_eq_str(c->query[i].name, name) && view_eq(c->query[i].value, value))
            return true;
    }
    return false;
}

uint64_t call_query_number(const struct call *c, const char *name, uint64_t otherwise)
{
    struct view v = call_query(c, name);

    return v.p ? strtoull(v.p, NULL, 10) : otherwise;    /* ends with a NUL */
}

const char *call_string(const struct call *c, const char *field, const char *otherwise)
{
    const char *s = json_string_value(json_object_get(c->body, field));

    return s ? s : otherwise;
}

/* Names, passwords and settings are used as C strings, which a NUL would cut short. Only message content may have one. */
static bool check_no_nul(json_t *value, const char *field, bool has_message, struct buffer *why)
{
    const char *key;
    json_t     *item;
    size_t      i;

    if (json_is_string(value) && strlen(json_string_value(value)) != json_string_length(value)) {
        buffer_printf(why, "%s: a NUL character is allowed only in the payload of a message", field);
        return false;
    }
    json_array_foreach(value, i, item) {
        if (!check_no_nul(item, field, has_message, why))
            return false;
    }
    json_object_foreach(value, key, item) {
        bool is_content =
            strcmp(key, "payload") == 0 || strcmp(key, "correlation_data") == 0 || strcmp(key, "context") == 0;

        if (!(has_message && is_content) && !check_no_nul(item, key, has_message, why))
            return false;
    }
    return true;
}

static bool read_body(struct call *c)
{
    const struct http_request *q = c->request;
    struct view                type = http_header_get(&q->head, "content-type");
    bool                       is_rule_test = strstr(c->route->body, "context:") != NULL;
    bool has_message = is_rule_test || strncmp(c->route->path, "/publish", 8) == 0 || strstr(c->route->path, "/dryrun");
    json_error_t               error;
    struct buffer              why;
    bool                       good;

    if (!*c->route->body || strcmp(c->route->body, "text") == 0)
        return true;
    if (q->body.len == 0 && strcmp(c->route->body, "@export") == 0) { /* the one body that is optional */
        c->body = json_object();
        return true;
    }
    if (type.len && !http_has_media_type(&q->head, "application/json") && !q->local) {
        reply_error(c, 415, "UNSUPPORTED_MEDIA_TYPE", "content-type:application/json Required");
        return false;
    }
    c->body = json_text_read(
        q->body, JSON_REJECT_DUPLICATES | JSON_DECODE_ANY | (is_rule_test ? JSON_TEXT_KEEP_NUMBERS : 0), &error);
    if (!c->body) {
        reply_error(c, 400, "BAD_REQUEST", "Invalid json message received: %s, line %d", error.text, error.line);
        return false;
    }
    buffer_init(&why);
    schema_coerce(c->route->body, c->body);
    good = check_no_nul(c->body, "the body", has_message, &why) && schema_check(c->route->body, c->body, &why);
    if (!good)
        reply_error(c, 400, "BAD_REQUEST", "%.*s", (int)buffer_len(&why), buffer_view(&why).p);
    buffer_fini(&why);
    return good;
}

/* ---- may he? ---- */

/* A challenge for a refused token would open the browser's own password prompt over the dashboard. */
static bool refuse_stranger(struct call *c, const char *code)
{
    if (strcmp(code, "BAD_TOKEN") != 0)
        http_response_header(c->response, "WWW-Authenticate", "Basic Realm=\"emqx-dashboard\"");
    reply_error(c, 401, code, "%s",
                strcmp(code, "API_KEY_NOT_ALLOW") == 0 ? "This API Key don't have permission to access this resource"
                                                       : "Check username/password, token or api_key/api_secret");
    return false;
}

static bool role_allows(const struct call *c)
{
    enum http_method m = c->request->head.method;

    if (c->who.role == ROLE_ADMINISTRATOR)
        return true;
    if (c->who.role == ROLE_PUBLISHER)
        return c->route->access == PUBLISH;
    if (c->route->access == OWNER)
        return false;
    if (strcmp(c->route->path, "/users/{username}/change_pwd") == 0 || strcmp(c->route->path, "/users/{username}/mfa") == 0)
        return true;    /* their handlers limit a viewer to the own account */
    return m == HTTP_GET || m == HTTP_HEAD || strcmp(c->route->path, "/logout") == 0;
}

/* Tokens no browser sends by itself; a key it does. */
static bool is_lured(const struct call *c)
{
    const struct http_head *h = &c->request->head;

    return c->who.kind == IDENTITY_KEY && h->method != HTTP_GET && h->method != HTTP_HEAD && request_is_cross_site(h) &&
           !(c->conf->dashboard.cors && request_was_asked_for(h));
}

/* What shows an operator why the node is cut off, and no data of clients. */
static bool is_for_diagnosis(const struct route *r)
{
    return r->method == HTTP_GET && (r->access == ANYONE || r->access == SCRAPE || strcmp(r->path, "/alarms") == 0 ||
                                     strcmp(r->path, "/cluster") == 0 || strcmp(r->path, "/nodes") == 0);
}

static bool is_public(const struct call *c)
{
    return c->route->access == ANYONE || (c->route->access == SCRAPE && !c->conf->prometheus.enable_basic_auth);
}

/* Whether this node checks credentials for the request. The public routes with POST are logins. */
static bool checks_credentials(const struct call *c)
{
    const struct http_request *q = c->request;

    return !q->local && !q->inner && !q->relayed && !(is_public(c) && c->route->method == HTTP_GET);
}

/* The token, the user or the key may have been deleted since this node last heard from a majority. */
static bool refuse_with_stale_tables(struct call *c, enum current_tables tables)
{
    if (!checks_credentials(c) || is_for_diagnosis(c->route))
        return false;
    if (health_tables_are_stale(c->broker, c->conf))
        reply_error(c, 503, "SERVICE_UNAVAILABLE",
                    "No majority has confirmed this node's users and API keys within cluster.max_tables_age");
    else if (tables == CURRENT_TABLES_BEHIND)
        reply_error(c, 503, "SERVICE_UNAVAILABLE",
                    "This node has not caught up with the cluster's users and API keys; use another node");
    else
        return false;
    return true;
}

static bool is_allowed(struct call *c)
{
    enum access access = c->route->access;
    const char *error;

    if (is_public(c))
        return true;
    error = identity_of(c->request, c->conf, &c->who);
    if (error || c->who.kind == IDENTITY_NONE)
        return refuse_stranger(c, error ? error : "AUTHORIZATION_HEADER_ERROR");
    if (is_lured(c)) {
        reply_error(c, 403, "FORBIDDEN", "The page of another site sends this request");
        return false;
    }
    if (access == PERSON && c->who.kind == IDENTITY_KEY)
        return refuse_stranger(c, "API_KEY_NOT_ALLOW");
    if (access == LOCAL ? c->who.kind != IDENTITY_LOCAL : !role_allows(c))
        reply_error(c, 403, "UNAUTHORIZED_ROLE", "You don't have permission to access this resource");
    else if (!scopes_allow_route(c->who.scopes, c->route->path, c->route->method != HTTP_GET))
        reply_error(c, 403, "UNAUTHORIZED_ROLE", "Your scopes do not include this resource");
    else
        return true;
    return false;
}

static bool check_no_node_files(struct call *c)
{
    const char *field =
        scopes_have(c->who.scopes, SCOPE_SYSTEM) ? NULL : node_files_named_in(c->conf, c->route->path, c->body);

    if (field)
        reply_error(c, 403, "UNAUTHORIZED_ROLE",
                    "%s: naming a file of the node or a secret of a vault needs the scope system", field);
    return !field;
}

/* ---- all of it ---- */

/* What changes something is told to the log, with who did it. */
static void note(const struct call *c)
{
    const struct http_head *h = &c->request->head;
    const char             *peer = c->request->relayed ? "cluster" : c->request->local ? "local" : c->request->peer;

    if (h->method == HTTP_GET || h->method == HTTP_HEAD || c->route->access == PUBLISH)
        return;
    log_info(NULL, "api_changed who=%s peer=%s method=%s path=%.*s status=%d", c->who.name, peer,
             http_method_name(h->method), VIEW_ARG(h->path), c->response->status);
}

/* The outer request shares the changes of an inner one. A relayed ctl command only collects a node's part of the output. */
static void run_handler(struct call *c)
{
    if (c->route->method == HTTP_GET || c->request->inner || (c->request->relayed && c->route->access == LOCAL))
        c->route->answer(c);
    else
        notices_run_change(c);
}

/* The tables may bring new settings. */
static enum current_tables catch_up(struct call *c)
{
    enum current_tables tables = checks_credentials(c) ? current_tables_wait(c->broker) : CURRENT_TABLES_YES;

    if (!c->request->inner)    /* main may make such a request, and would wait for itself */
        shared_settings_wait_in_force();
    conf_unref(c->conf);
    c->conf = broker_conf(c->broker);
    return tables;
}

static void answer_route(struct call *c)
{
    if (refuse_with_stale_tables(c, catch_up(c)) || !is_allowed(c))
        return;
    if (c->who.kind != IDENTITY_NONE || c->route->access == SCRAPE)
        http_response_header(c->response, "X-Node", c->broker->node_name);
    for (unsigned i = 0; i < PATH_PARAMS_MAX && c->path[i].p; i++) {
        if (view_eq_str(c->path[i], "=.") || view_eq_str(c->path[i], "=.."))    /* a browser would resolve the dots */
            c->path[i] = view_skip(c->path[i], 1);
        if (!decode(c, &c->path[i], false)) {
            reply_error(c, 400, "BAD_REQUEST", "the path is not well-formed");
            return;
        }
    }
    if (!request_memory_reserve(c, &c->_reserved_bytes))
        return;
    if (!c->route->answer) {
        reply_error(c, 501, "NOT_IMPLEMENTED", "%s: not built yet", c->route->tag);
        return;
    }
    if (!read_query(c) || !read_body(c) || !check_dry_run(c) || !check_selection(c) || !check_no_namespace(c) ||
        !check_no_node_files(c))
        return;
    if (consequences_are_asked_for(c)) {
        consequences_answer(c);
        return;
    }
    c->response->status = c->route->status;
    entity_tag_run(c, run_handler);
    note(c);
}

/* Whatever the answer looks like, it says whose part is not in it. */
static void name_missing_nodes(struct call *c)
{
    struct buffer names;
    size_t        i;
    json_t       *name;

    if (!c->missing_nodes)
        return;
    buffer_init(&names);
    json_array_foreach(c->missing_nodes, i, name)
        buffer_printf(&names, i ? ", %s" : "%s", json_string_value(name));
    buffer_append(&names, "", 1);
    http_response_header(c->response, "X-Missing-Nodes", buffer_view(&names).p);
    buffer_fini(&names);
}

static void allow_origins(struct call *c)
{
    if (!c->conf->dashboard.cors)
        return;
    http_response_header(c->response, "Access-Control-Allow-Origin", "*");
    http_response_header(c->response, "Access-Control-Allow-Headers", "Authorization, Content-Type, If-Match");
    http_response_header(c->response, "Access-Control-Expose-Headers", "ETag");
    http_response_header(c->response, "Access-Control-Allow-Methods", "GET, POST, PUT, DELETE, OPTIONS");
}

/* /status, /api-docs and /api-spec stand beside the base path. */
static struct view below_base(struct view path)
{
    if (path.len > sizeof(BASE) && view_starts_with(path, VIEW(BASE "/")))
        return view_skip(path, sizeof(BASE) - 1);    /* a last slash may belong to a topic */
    if (path.len > 1 && path.p[path.len - 1] == '/')
        path.len--;
    if (view_eq_str(path, "/status") || view_starts_with(path, VIEW("/api-")))
        return path;
    return VIEW("");
}

static void read_manual(struct call *c, struct view name)
{
    c->response->content_type = manual_read(name, &c->response->body);
    if (!c->response->content_type)
        reply_text(c, 404,
                   "This installation has no such page of the manual. The package and the image have the manual; in a "
                   "checkout, ./dev docs builds it.");
}

/* A page of the dashboard or of the manual: nothing but itself may run in it. */
static bool answer_asset(struct call *c)
{
    struct view  path = c->request->head.path;
    struct asset a;

    if (c->request->head.method != HTTP_GET)
        return false;
    if (view_starts_with(path, VIEW(MANUAL_PATH))) {
        read_manual(c, view_skip(path, strlen(MANUAL_PATH)));
    } else if (view_eq_str(path, "/manual")) {
        http_response_header(c->response, "Location", "manual/"); /* relative, for a proxy with a path prefix */
        reply_text(c, 302, "The manual is at " MANUAL_PATH);
    } else if (asset_find(path, &a)) {
        c->response->content_type = a.type;
        asset_append(&a, &c->response->body);
    } else {
        return false;
    }
    http_response_header(c->response, "Cache-Control", "no-cache");
    http_response_header(c->response, "X-Content-Type-Options", "nosniff");
    http_response_header(c->response, "Content-Security-Policy",
                         "default-src 'self'; connect-src 'self' ws: wss:; frame-ancestors 'none'; base-uri 'none'");
    gzip_response(&c->request->head, c->response);
    return true;
}

/* JSON, unless somebody reads it himself. */
static void reply_no_path(struct call *c)
{
    struct view accept = http_header_get(&c->request->head, "accept");
    bool        is_page = view_starts_with(accept, VIEW("text/html"));

    if (!is_page && !view_starts_with(accept, VIEW("text/plain"))) {
        reply_error(c, 404, "NOT_FOUND", "Request Path Not Found");
        return;
    }
    reply_text(c, 404, is_page ? "<!doctype html><title>404</title><h1>404 - NOT FOUND</h1>" : "404 - NOT FOUND");
    if (is_page)
        c->response->content_type = "text/html";
}

enum http_lane route_lane(const struct http_head *h)
{
    struct view         path = below_base(h->path);
    struct view         ignored[PATH_PARAMS_MAX];
    bool                other_method;
    const struct route *r = path.len ? find_route(path, h->method, ignored, &other_method) : NULL;

    if (r && r->access == SCRAPE)
        return LANE_FIGURES;    /* may wait for other nodes */
    if (r && (strcmp(r->path, "/sso/login/{backend}") == 0 || strcmp(r->path, "/sso/oidc/callback") == 0))
        return LANE_PROVIDER;
    if (!r || r->method == HTTP_GET)
        return LANE_ORDINARY;
    return r->access == ANYONE && r->method == HTTP_POST ? LANE_LOGIN : LANE_CHANGES;
}

size_t route_max_body(void *admin, const struct http_head *h)
{
    static const char *const uploads[] = { "/lookup_tables/{name}", "/lookup_tables/{name}/import", "/devices_import", "/data/files" };
    struct view              path = below_base(h->path);
    struct view              ignored[PATH_PARAMS_MAX];
    bool                     other_method;
    const struct route      *r = path.len ? find_route(path, h->method, ignored, &other_method) : NULL;
    uint64_t                 bytes = ROUTE_BODY_MAX;

    if (!r || !*r->body)
        return ROUTE_BODY_MAX;
    for (size_t i = 0; i < ARRAY_LEN(uploads); i++) {
        if (strcmp(r->path, uploads[i]) == 0)
            return ROUTE_UPLOAD_MAX;
    }
    if (strstr(r->path, "/import_users"))
        return ROUTE_UPLOAD_MAX;
    if (r->access == PUBLISH) {    /* the largest message fits, also in Base64 */
        struct conf *conf = broker_conf(admin_broker(admin));

        bytes = max_u64(bytes, 2 * conf->mqtt.max_packet_size);
        conf_unref(conf);
    }
    return (size_t)min_u64(bytes, ROUTE_UPLOAD_MAX);
}

/* Of a relayed or an inner request, whoever was asked notes it. A preview would read like the deletion that it describes. */
static void answer_and_audit(struct call *c, uint64_t began_ms)
{
    bool                is_own = !c->request->relayed && !c->request->inner;
    json_t             *changes = is_own ? json_array() : NULL;
    struct audit_author outer = audit_set_author(is_own ? (struct audit_author){ .changes = changes } : audit_author());

    answer_route(c);
    name_missing_nodes(c);
    if (is_own && !(c->response->status == 200 && consequences_are_asked_for(c)))
        audit_note(c, began_ms);
    (void)audit_set_author(outer);
    json_decref(changes);
}

void route_answer(void *admin, struct http_request *q, struct http_response *r)
{
    struct call c = { .admin = admin, .broker = admin_broker(admin), .request = q, .response = r };
    struct view path = below_base(q->head.path);
    uint64_t    began_ms = clock_monotonic_ms();
    bool        other_method = false;

    c.conf = broker_conf(c.broker);
    buffer_init(&c._text);
    (void)buffer_reserve(&c._text, q->head.path.len + q->head.query.len * 2 + PATH_PARAMS_MAX + 2 * QUERY_MAX);
    c.route = path.len ? find_route(path, q->head.method, c.path, &other_method) : NULL;
    allow_origins(&c);
    if (c.route) {
        answer_and_audit(&c, began_ms);
    } else if (q->head.method == HTTP_OPTIONS && c.conf->dashboard.cors) {
        reply_nothing(&c);
    } else if (other_method) {
        reply_error(&c, 405, "METHOD_NOT_ALLOWED", "Method Not Allowed");
    } else if (!answer_asset(&c)) {
        reply_no_path(&c);
    }
    json_decref(c.body);
    request_memory_release(c._reserved_bytes);
    json_decref(c.missing_nodes);
    buffer_fini(&c._text);
    conf_unref(c.conf);
}
