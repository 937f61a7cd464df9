/* api_lookup_tables.c - the tables that rules read with JOIN. */
#include <stdio.h>
#include <stdlib.h>

#include "bridge/lookup_admin.h"
#include "broker/admin/api/api.h"
#include "broker/admin/api/consequences.h"
#include "broker/admin/api/upload.h"
#include "broker/admin/routing/page_rows.h"
#include "broker/lib/base/mem.h"
#include "conf/settings/conf.h"

enum { NUMBER_COLUMNS_MAX = 256, WARNING_BYTES_MAX = 2000 /* proxies limit a head */ };

static struct lookup_request request_of(const struct call *c)
{
    return (struct lookup_request){ .broker = c->broker, .conf = c->conf, .name = c->path[0], .is_dry_run = consequences_are_asked_for(c) };
}

static void reply_changed(struct call *c, const struct lookup_request *r, enum status st)
{
    if (st == ST_OK)
        reply_nothing(c);
    else if (st == ST_INVALID)
        reply_error(c, 400, "BAD_REQUEST", "%s", r->error);
    else if (st == ST_EXISTS)
        reply_error(c, 409, "ALREADY_EXISTS", "%s", r->error);
    else
        reply_status(c, st, "lookup table");
}

void api_lookup_tables(struct call *c)
{
    struct lookup_request r = request_of(c);

    reply_json(c, 200, lookup_admin_list(&r));
}

static bool add_to_page(void *rows, json_t *row)
{
    page_rows_add(rows, row);
    return !page_rows_are_full(rows);
}

void api_lookup_rows(struct call *c)
{
    struct lookup_request r = request_of(c);
    struct page           page = call_page(c);
    struct page_rows      rows = { 0 };
    struct lookup_range   range = { page.skip, page.limit, page_max_bytes() };
    size_t                count = 0;
    enum status           st = lookup_admin_rows(&r, range, add_to_page, &rows, &count);

    if (st == ST_OK)
        page_reply_numbered(c, &page, &rows, count);
    else if (st == ST_LIMIT)
        page_reply_too_large(c);
    else
        reply_status(c, st, "lookup table");
    page_rows_fini(&rows);
}

void api_lookup_row(struct call *c)
{
    struct lookup_request r = request_of(c);
    json_t               *rows = lookup_admin_row(&r, c->path[1]);

    if (json_array_size(rows) > 0)
        reply_json(c, 200, json_incref(json_array_get(rows, 0)));
    else
        reply_status(c, ST_NOT_FOUND, rows ? "row" : "lookup table");
    json_decref(rows);
}

void api_lookup_table_put(struct call *c)
{
    struct lookup_request r = request_of(c);
    char                 *rows = json_dumps(json_object_get(c->body, "rows"), JSON_COMPACT);

    r.columns = json_object_get(c->body, "columns");
    reply_changed(c, &r,
                  lookup_admin_replace(&r, view_of(call_string(c, "key", "")), view_of(rows ? rows : "[]"), NULL));
    free(rows);
}

/* The answer has no body, so a warning is a header, which is ASCII. */
static void add_warning(void *response, unsigned line, const char *reason)
{
    struct http_response *r = response;
    char                  text[400];

    if (line > 0)
        (void)snprintf(text, sizeof(text), "line %u: %s", line, reason);
    else
        (void)snprintf(text, sizeof(text), "%s", reason);
    for (char *p = text; *p; p++) {
        if ((unsigned char)*p < ' ' || (unsigned char)*p > '~')
            *p = '?';
    }
    if (buffer_len(&r->headers) < WARNING_BYTES_MAX)
        http_response_header(r, "X-Import-Warning", text);
}

/* "line:text,max:number" as an object. An item without a type is refused later, by its name. */
static json_t *declared_columns(struct view list)
{
    json_t *columns = json_object();

    while (list.len > 0) {
        struct view item = { list.p, view_find(list, ',') };
        const char *colon = memrchr(item.p, ':', item.len);
        size_t      name_len = colon ? (size_t)(colon - item.p) : item.len;
        struct view type = view_skip(item, min_size(name_len + 1, item.len));

        (void)json_object_setn_new(columns, item.p, name_len, json_stringn(type.p, type.len));
        list = view_skip(list, min_size(item.len + 1, list.len));
    }
    return columns;
}

void api_lookup_table_import(struct call *c)
{
    struct lookup_request r = request_of(c);
    char                 *columns[NUMBER_COLUMNS_MAX];
    struct conf_strings   numbers = { .items = columns };
    char                 *list = mem_strndup(call_query(c, "numbers").p ? call_query(c, "numbers") : VIEW("")), *rest = NULL;
    struct view           name, content;

    for (char *column = strtok_r(list, ",", &rest); column && numbers.count < NUMBER_COLUMNS_MAX;
         column = strtok_r(NULL, ",", &rest))
        columns[numbers.count++] = column;
    if (!upload_find(c->request, &name, &content))
        content = c->request->body;
    r.columns = declared_columns(call_query(c, "columns"));
    r.warn = add_warning;
    r.warn_arg = c->response;
    reply_changed(c, &r, lookup_admin_replace(&r, call_query(c, "key_column"), content, &numbers));
    json_decref(r.columns);
    free(list);
}

void api_lookup_table_delete(struct call *c)
{
    struct lookup_request r = request_of(c);

    reply_changed(c, &r, lookup_admin_delete(&r));
}

void api_lookup_row_put(struct call *c)
{
    struct lookup_request r = request_of(c);
    char                 *row = json_dumps(c->body, JSON_COMPACT);

    r.warn = add_warning;
    r.warn_arg = c->response;
    reply_changed(c, &r, lookup_admin_put(&r, c->path[1], view_of(row ? row : "null")));
    free(row);
}

void api_lookup_row_delete(struct call *c)
{
    struct lookup_request r = request_of(c);

    reply_changed(c, &r, lookup_admin_put(&r, c->path[1], VIEW("")));
}
