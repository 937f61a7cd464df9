/* api_trace.c - traces of clients, topics, addresses and rules: made, read, fetched. */
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>

#include "broker/admin/api/api.h"
#include "broker/admin/api/zip.h"
#include "broker/admin/queries/elsewhere.h"
#include "broker/admin/queries/together.h"
#include "broker/core/broker.h"
#include "broker/feature/monitoring/trace.h"

enum { PIECE = 1024 * 1024 };

static json_t *time_of(const json_t *row, const char *key)
{
    json_int_t ms = json_integer_value(json_object_get(row, key));

    return ms == INT64_MAX ? json_string("infinity") : json_time((uint64_t)ms);
}

/* As EMQX shows a trace. */
static json_t *trace_json(const struct call *c, const json_t *row)
{
    json_t     *o = json_deep_copy(row);
    json_t     *sizes = json_object();
    const char *type = json_string_value(json_object_get(row, "type"));

    (void)json_object_set(sizes, c->broker->node_name, json_object_get(row, "size"));
    (void)json_object_set_new(o, "log_size", sizes);
    (void)json_object_set_new(o, "start_at", time_of(row, "start_at"));
    (void)json_object_set_new(o, "end_at", time_of(row, "end_at"));
    (void)json_object_set(o, type, json_object_get(row, type));
    (void)json_object_del(o, "size");
    (void)json_object_del(o, "path");
    return o;
}

/* Every node writes a file of its own: one of the same name is the same trace. */
static void add_traces(json_t *list, const json_t *others)
{
    size_t  i, k;
    json_t *theirs, *own;

    json_array_foreach((json_t *)(uintptr_t)others, i, theirs) {
        bool known = false;

        json_array_foreach(list, k, own) {
            if (!json_equal(json_object_get(own, "name"), json_object_get(theirs, "name")))
                continue;
            known = true;
            (void)json_object_update(json_object_get(own, "log_size"), json_object_get(theirs, "log_size"));
        }
        if (!known)
            (void)json_array_append(list, theirs);
    }
}

void api_traces(struct call *c)
{
    json_t *rows = trace_list(NULL);
    json_t *list = json_array();
    json_t *others = elsewhere_documents(c, NULL, NULL);
    size_t  i;
    json_t *one;

    for (i = json_array_size(rows); i-- > 0;)    /* the newest first */
        (void)json_array_append_new(list, trace_json(c, json_array_get(rows, i)));
    json_array_foreach(others, i, one)
        add_traces(list, json_object_get(one, "document"));
    json_decref(others);
    json_decref(rows);
    reply_json(c, 200, list);
}

/* ---- making ---- */

/* Seconds since 1970, as EMQX takes them, or RFC 3339. False after an answer. */
static bool read_time(struct call *c, const char *field, uint64_t *unix_ms)
{
    const json_t *v = json_object_get(c->body, field);

    if (json_is_integer(v) && json_integer_value(v) >= 0) {
        *unix_ms = (uint64_t)json_integer_value(v) * (json_integer_value(v) < 100000000000 ? 1000u : 1u);
        return true;
    }
    if (!v || (json_is_string(v) && (!*json_string_value(v) || api_time_parse(json_string_value(v), unix_ms))))
        return true;
    reply_error(c, 400, "BAD_REQUEST", "%s: not a time: RFC 3339 or seconds since 1970", field);
    return false;
}

static enum conf_payload_encode encode_of(const char *word)
{
    return strcmp(word, "hex") == 0      ? CONF_PAYLOAD_HEX
           : strcmp(word, "hidden") == 0 ? CONF_PAYLOAD_HIDDEN
                                         : CONF_PAYLOAD_TEXT;
}

static void reply_refusal(struct call *c, enum status st, const struct trace_spec *s)
{
    json_t *same;

    switch (st) {
    case ST_EXISTS:
        same = trace_list(s->name);
        if (json_array_size(same) > 0)
            reply_error(c, 409, "ALREADY_EXISTS", "Trace already exists: %s", s->name);
        else
            reply_error(c, 409, "DUPLICATE_CONDITION", "There is a trace of this already: %s=%s",
                        trace_type_name(s->type), s->value);
        json_decref(same);
        return;
    case ST_LIMIT:
        reply_error(c, 400, "EXCEED_LIMIT", "There are trace.max_traces already");
        return;
    case ST_INVALID:
        if (trace_name_is_valid(s->name))
            reply_error(c, 400, "INVALID_PARAMS", "expected a valid %s, and an end_at in the future",
                        trace_type_name(s->type));
        else
            reply_error(c, 400, "BAD_REQUEST",
                        "name: expected a letter, then letters, digits, - and _, at most 200 in all");
        return;
    default:
        reply_status(c, st, "trace");
    }
}

void api_trace_add(struct call *c)
{
    const json_t     *limit = json_object_get(c->body, "payload_limit");
    struct trace_spec s = {
        .name = call_string(c, "name", ""),
        .form = { .json = strcmp(call_string(c, "formatter", "text"), "json") == 0,
                  .payload = encode_of(call_string(c, "payload_encode", "text")),
                  .payload_limit = limit ? (uint32_t)min_u64((uint64_t)json_integer_value(limit), UINT32_MAX)
                                         : TRACE_PAYLOAD_LIMIT },
    };
    enum status st;
    json_t     *made;

    if (!trace_type_parse(call_string(c, "type", ""), &s.type) || !read_time(c, "start_at", &s.start_ms) ||
        !read_time(c, "end_at", &s.end_ms))
        return;
    s.value = call_string(c, trace_type_name(s.type), "");
    st = trace_add(&s);
    if (st != ST_OK) {
        reply_refusal(c, st, &s);
        return;
    }
    if (!elsewhere_change(c, "trace", s.name))    /* wherever its client is, or will be */
        return;
    made = trace_list(s.name);
    reply_json(c, 200, trace_json(c, json_array_get(made, 0)));
    json_decref(made);
}

/* ---- ending ---- */

static void no_such_trace(struct call *c)
{
    reply_error(c, 404, "NOT_FOUND", "Trace not found: %s", c->path[0].p);
}

void api_trace_stop(struct call *c)
{
    if (trace_end(c->path[0].p) == ST_OK) {
        if (elsewhere_change(c, "trace", c->path[0].p))
            reply_json(c, 200, json_pack("{s:s, s:b}", "name", c->path[0].p, "enable", 0));
    } else if (!elsewhere_has(c)) {
        no_such_trace(c);
    }
}

void api_trace_delete(struct call *c)
{
    if (trace_delete(c->path[0].p) == ST_OK) {
        if (elsewhere_change(c, "trace", c->path[0].p))
            reply_nothing(c);
    } else if (!elsewhere_has(c)) {
        no_such_trace(c);
    }
}

void api_traces_clear(struct call *c)
{
    (void)!trace_delete(NULL);
    if (elsewhere_change(c, "trace", ""))
        reply_nothing(c);
}

/* ---- reading ---- */

/* A piece of UTF-8 that may begin and end in the middle of a character: without those. */
static struct view whole_characters(struct view v)
{
    size_t        first = v.len;    /* byte of the last character */
    unsigned char c;

    while (first > 0 && ((unsigned char)v.p[--first] & 0xc0) == 0x80)
        continue;
    if (v.len > 0) {
        c = (unsigned char)v.p[first];
        if (v.len - first < (c >= 0xf0 ? 4u : c >= 0xe0 ? 3u : c >= 0xc0 ? 2u : 1u))
            v.len = first;
    }
    while (v.len > 0 && ((unsigned char)*v.p & 0xc0) == 0x80)
        v = view_skip(v, 1);
    return v;
}

void api_trace_log(struct call *c)
{
    struct view   from = call_query(c, "position");
    uint64_t      position = from.p ? strtoull(from.p, NULL, 10) : 0;
    uint64_t      bytes = min_u64(call_query_number(c, "bytes", 1000), PIECE);
    struct buffer text;
    struct view   shown;
    json_t       *meta;
    enum status   st;

    if (elsewhere_by_query(c))
        return;
    buffer_init(&text);
    st = trace_read(c->path[0].p, position, clamp_to_size(bytes), &text);
    shown = whole_characters(buffer_view(&text));
    if (st == ST_NOT_FOUND) {
        no_such_trace(c);
    } else if (st != ST_OK) {
        reply_status(c, st, "trace");
    } else {
        position += shown.len ? (uint64_t)(shown.p + shown.len - buffer_view(&text).p) : 0;
        meta = json_pack("{s:I, s:I}", "position", (json_int_t)position, "bytes", (json_int_t)bytes);
        if (buffer_len(&text) == 0)
            (void)json_object_set_new(meta, "hint", json_string("eof"));
        reply_json(c, 200, json_pack("{s:o, s:o}", "items", json_text(shown), "meta", meta));
    }
    buffer_fini(&text);
}

void api_trace_log_detail(struct call *c)
{
    json_t       *rows = trace_list(c->path[0].p);
    const json_t *row = json_array_get(rows, 0);
    struct stat   st = { .st_size = 0 };
    json_t       *files = json_array();

    if (row) {
        (void)stat(json_string_value(json_object_get(row, "path")), &st);    /* nothing written: the start of time */
        (void)json_array_append_new(files, json_pack("{s:s, s:O, s:I}", "node", c->broker->node_name, "size",
                                                     json_object_get(row, "size"), "mtime", (json_int_t)st.st_mtime));
    }
    json_decref(rows);
    files = together_rows(c, files);
    if (json_array_size(files) > 0) {
        reply_json(c, 200, files);
        return;
    }
    json_decref(files);
    no_such_trace(c);
}

void api_trace_download(struct call *c)
{
    const char   *name = c->path[0].p;
    struct buffer piece;
    uint64_t      position = 0;
    char          inside[600];
    char          disposition[300];
    struct zip    z;
    enum status   st;

    if (elsewhere_by_query(c))
        return;
    buffer_init(&piece);
    st = trace_read(name, 0, PIECE, &piece);
    (void)snprintf(inside, sizeof(inside), "%s/%s.log", c->broker->node_name, name);
    if (st != ST_OK || !zip_begin(&z, &c->response->body, inside)) {
        no_such_trace(c);
        buffer_fini(&piece);
        return;
    }
    while (st == ST_OK && buffer_len(&piece) > 0) {
        zip_add(&z, buffer_view(&piece));
        position += buffer_len(&piece);
        buffer_clear(&piece);
        st = trace_read(name, position, PIECE, &piece);
    }
    zip_end(&z);
    buffer_fini(&piece);
    (void)snprintf(disposition, sizeof(disposition), "attachment; filename=%s.zip", name);
    http_response_header(c->response, "Content-Disposition", disposition);
    c->response->content_type = "application/zip";
    c->response->status = 200;
}
