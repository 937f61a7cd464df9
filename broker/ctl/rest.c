/* rest.c - the requests of the commands to the node's REST API. They need no listener and no login. */
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

#include "broker/ctl/command.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/text/rfc3339.h"
#include "broker/lib/client/http_client.h"
#include "broker/lib/expr/json_text.h"

char *ctl_escaped(const char *word)
{
    struct buffer out;
    char         *text;

    buffer_init(&out);
    http_escape(view_of(word), &out);
    text = mem_strndup(buffer_view(&out));
    buffer_fini(&out);
    return text;
}

/* `key` may be NULL. */
static void print_error(struct buffer *out, const char *key, const json_t *message)
{
    char *text = json_is_string(message) ? NULL : json_dumps(message, JSON_COMPACT | JSON_ENCODE_ANY);

    buffer_printf(out, "Error: %s%s", key ? key : "", key ? ": " : "");
    if (json_is_string(message))
        ctl_print_value(out, message);
    else
        buffer_printf(out, "%s", text ? text : "no answer");
    buffer_printf(out, "\n");
    free(text);
}

/* A refused change of settings has a message for each key. */
void ctl_rest_fail(struct ctl_reply *reply, int status, const json_t *answer)
{
    json_t     *message = json_object_get(answer, "message"), *value;
    const char *key;

    if (status == 404) {
        ctl_fail(reply, "Not Found.");
        return;
    }
    if (json_object_size(message) == 0)
        print_error(&reply->text, NULL, message);
    json_object_foreach(message, key, value)
        print_error(&reply->text, key, value);
    reply->exit_code = 1;
}

struct request {
    const char *method;
    json_t     *body;   /* taken over */
    const char *query;  /* follows the path; may be NULL */
    bool        here;
    json_t     *silent; /* as in struct command_request */
    struct buffer *text; /* gets the body of a success; may be NULL */
};

PRINTF_LIKE(4, 0)
static int send_request(const struct ctl_request *r, struct request q, json_t **answer, const char *format,
                        va_list args)
{
    struct buffer path = { 0 }, text = { 0 };
    json_t       *words = json_array();
    char         *formatted;
    int           status;

    for (size_t i = 0; i < r->count; i++)
        (void)json_array_append_new(words, json_string(r->words[i]));
    if (vasprintf(&formatted, format, args) < 0)
        abort();
    buffer_printf(&path, "%s%s%c", formatted, q.query ? q.query : "", '\0');
    free(formatted);
    status = admin_command_request(
        r->admin, &(struct command_request){ words, q.method, buffer_view(&path).p, q.body, q.here, q.silent }, &text);
    *answer = json_text_read(buffer_view(&text), JSON_DECODE_ANY, NULL);
    if (q.text && status < 400)
        buffer_append_view(q.text, buffer_view(&text));
    json_decref(words);
    json_decref(q.body);
    buffer_fini(&text);
    buffer_fini(&path);
    return status;
}

int ctl_rest_status(const struct ctl_request *r, json_t **answer, const char *method, json_t *body, const char *path,
                    ...)
{
    va_list args;
    int     status;

    va_start(args, path);
    status = send_request(r, (struct request){ .method = method, .body = body }, answer, path, args);
    va_end(args);
    return status;
}

int ctl_rest_get(const struct ctl_request *r, bool here, json_t **answer, const char *path, ...)
{
    va_list args;
    int     status;

    va_start(args, path);
    status = send_request(r, (struct request){ .method = "GET", .here = here }, answer, path, args);
    va_end(args);
    return status;
}

int ctl_rest_text(const struct ctl_request *r, struct buffer *text, json_t **refusal, const char *path, ...)
{
    va_list args;
    int     status;

    va_start(args, path);
    status = send_request(r, (struct request){ .method = "GET", .text = text }, refusal, path, args);
    va_end(args);
    return status;
}

bool ctl_rest(const struct ctl_request *r, struct ctl_reply *reply, json_t **answer, const char *method, json_t *body,
              const char *path, ...)
{
    json_t *got;
    va_list args;
    int     status;

    va_start(args, path);
    status = send_request(r, (struct request){ .method = method, .body = body }, &got, path, args);
    va_end(args);
    if (status >= 400)
        ctl_rest_fail(reply, status, got);
    else if (answer)
        *answer = json_incref(got);
    json_decref(got);
    return status < 400;
}

/* A route without a dry run refuses one. A refusal does not stop the real request, which then has its own. */
bool ctl_preview(const struct ctl_request *r, struct ctl_reply *reply, const char *method, json_t *body,
                 const char *path, ...)
{
    json_t *answer, *sentence;
    va_list args;
    int     status;
    size_t  i;

    va_start(args, path);
    status = send_request(r, (struct request){ .method = method, .body = body, .query = "?dry_run=true" }, &answer, path, args);
    va_end(args);
    if (status >= 400 && r->is_dry_run)
        ctl_rest_fail(reply, status, answer);
    json_array_foreach(json_object_get(answer, "consequences"), i, sentence) {
        ctl_print_value(&reply->consequences, sentence);
        buffer_printf(&reply->consequences, "\n");
    }
    json_decref(answer);
    return !r->is_dry_run;
}

/* ---- what each node does for itself ---- */

int ctl_rest_nodes(const struct ctl_request *r, struct buffer *out, json_t **answer, const char *method, json_t *body,
                   const char *path, ...)
{
    struct request q = { .method = method, .body = body, .here = r->here, .silent = json_array() };
    va_list        args;
    int            status;

    va_start(args, path);
    status = send_request(r, q, answer, path, args);
    va_end(args);
    for (size_t i = 0; i < json_array_size(q.silent); i++)
        buffer_printf(out, "Not on node %s: it does not answer\n", json_string_value(json_array_get(q.silent, i)));
    json_decref(q.silent);
    return status;
}

void ctl_explain_error(UNUSED const struct ctl_request *r, const json_t *error, struct buffer *out)
{
    if (strcmp(json_text_at(error, "code"), "NOT_FOUND") == 0)
        buffer_printf(out, "Not Found.\n");
    else
        buffer_printf(out, "Error: %s\n", json_text_at(error, "message"));
}

static void print_refusals(const struct ctl_request *r, ctl_explain_fn *explain, const json_t *refusals,
                           struct buffer *out)
{
    json_t *one;
    size_t  i;

    json_array_foreach(refusals, i, one) {
        buffer_printf(out, "On node %s: ", json_text_at(one, "node"));
        explain(r, json_object_get(one, "error"), out);
    }
}

int ctl_change(const struct ctl_request *r, struct ctl_reply *reply, const struct ctl_change *change)
{
    ctl_explain_fn *explain = change->explain ? change->explain : ctl_explain_error;
    size_t          done_len = buffer_len(&reply->text);
    json_t         *answer;
    int             status = ctl_rest_nodes(r, &reply->text, &answer, change->method, change->body, "%s", change->path);

    if (status >= 400 && !json_object_get(answer, "refusals")) {
        buffer_clear(&reply->text);
        explain(r, answer, &reply->text);
        reply->exit_code = 1;
    } else {
        status = 200;
        print_refusals(r, explain, json_object_get(answer, "refusals"), &reply->text);
        if (buffer_len(&reply->text) > done_len && !change->others_may_fail)
            ctl_fail(reply, CTL_PARTIAL_CHANGE);
    }
    json_decref(answer);
    return status;
}

void ctl_change_named(const struct ctl_request *r, struct ctl_reply *reply, const char *method, const char *folder,
                      const char *verb, ctl_explain_fn *explain)
{
    char         *name = ctl_escaped(r->args[0]);
    struct buffer path = { 0 };

    assert(*name);
    buffer_printf(&path, "%s/%s%s%s%c", folder, name, *verb ? "/" : "", verb, '\0');
    (void)ctl_change(r, reply, &(struct ctl_change){ method, buffer_view(&path).p, .explain = explain });
    buffer_fini(&path);
    free(name);
}

json_t *ctl_list_by_node(const struct ctl_request *r, struct ctl_reply *reply, const char *path)
{
    json_t *document, *row;
    int     status = ctl_rest_get(r, r->here, &document, "%s", path);
    size_t  i;

    if (status != 200) {
        ctl_rest_fail(reply, status, document);
        json_decref(document);
        return NULL;
    }
    json_array_foreach(json_object_get(document, "data"), i, row) {
        if (!r->json && strcmp(json_text_at(row, "node"), r->node.name) == 0)
            (void)json_object_del(row, "node");
    }
    return document;
}

/* ---- lists in pages ---- */

json_int_t ctl_time_at(const json_t *row, const char *field)
{
    uint64_t unix_ms;

    return rfc3339_parse(json_text_at(row, field), RFC3339_COMPLETE, &unix_ms) ? (json_int_t)unix_ms : 0;
}

/* Returns whether another page may follow. */
static bool add_page(json_t *document, const struct ctl_listing *listing, const json_t *page, size_t max_rows)
{
    json_t    *rows = json_object_get(document, "data"), *meta = json_object_get(page, "meta"), *row;
    json_t    *page_rows = json_object_get(page, "data");
    bool       is_last = json_array_size(page_rows) < listing->page_rows;
    json_int_t rest;
    size_t     i;

    json_array_foreach(page_rows, i, row)
        (void)json_array_append_new(rows, listing->convert ? listing->convert(row) : json_incref(row));
    rest = json_integer_value(json_object_get(meta, "count")) - (json_int_t)json_array_size(rows);
    if (!listing->is_bounded)
        (void)json_object_set_new(document, "left_off", json_integer(is_last || rest < 0 ? 0 : rest));
    if (json_object_get(meta, "missing_nodes"))
        (void)json_object_set(document, "missing_nodes", json_object_get(meta, "missing_nodes"));
    return !is_last && (listing->is_bounded || json_array_size(rows) < max_rows);
}

json_t *ctl_list(const struct ctl_request *r, struct ctl_reply *reply, const struct ctl_listing *listing)
{
    size_t  max_rows = admin_list_rows_max(r->admin);
    json_t *document = json_pack("{s:[]}", "data"), *page;
    bool    has_more = true;

    for (unsigned number = 1; has_more; number++) {
        int status = ctl_rest_get(r, r->here, &page, "%slimit=%u&page=%u", listing->path, listing->page_rows, number);

        if (status != 200) {
            ctl_rest_fail(reply, status, page);
            json_decref(document);
            document = NULL;
        }
        has_more = document && add_page(document, listing, page, max_rows);
        json_decref(page);
    }
    return document;
}
