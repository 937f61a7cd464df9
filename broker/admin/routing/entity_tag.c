/* entity_tag.c - see entity_tag.h. */
#include "broker/admin/routing/entity_tag.h"

#include <inttypes.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>

#include "broker/admin/admin.h"
#include "broker/admin/settings/settings.h"
#include "broker/core/broker.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/cursor.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/expr/json_text.h"
#include "broker/store/node_state.h"
#include "cluster/tables/tables.h"
#include "storage/shard/placement.h"

enum { CLAIM_MS = 30000 };

struct entity_tag {
    char text[20];
};

static pthread_mutex_t conditional_change = PTHREAD_MUTEX_INITIALIZER;

static struct entity_tag tag_of(struct view body)
{
    json_t           *document = json_text_read(body, JSON_DECODE_ANY, NULL), *settings = settings_without_state(document);
    char             *text = json_dumps(settings, JSON_COMPACT | JSON_SORT_KEYS | JSON_ENCODE_ANY);
    struct entity_tag tag;

    (void)snprintf(tag.text, sizeof(tag.text), "\"%016" PRIx64 "\"", stable_hash(text ? view_of(text) : body));
    free(text);
    json_decref(settings);
    json_decref(document);
    return tag;
}

/* As in EMQX, the rules for everybody are replaced with POST. */
static bool can_be_replaced(const struct route *r)
{
    for (size_t i = 0; i < route_count; i++) {
        if (strcmp(routes[i].path, r->path) == 0 && (routes[i].method == HTTP_PUT || strstr(r->path, "/rules/all")))
            return true;
    }
    return false;
}

static void refuse(struct call *c)
{
    reply_error(c, 412, "PRECONDITION_FAILED",
                "This was changed or deleted after you read it, so nothing was saved. Read it again.");
}

/* A condition takes a lock and writes to the log, which a caller without a login must not cause. */
bool entity_tag_is_required(const struct call *c)
{
    return c->route->access != ANYONE && http_header_get(&c->request->head, "if-match").p != NULL;
}

/* Of the request's path, without its query and headers. False: there is no such resource. */
static bool read_current_tag(struct call *c, struct entity_tag *tag)
{
    char         *path = mem_strndup(view_skip(c->request->head.path, strlen("/api/v5")));
    struct buffer body = { 0 };
    bool          exists = admin_request(c->admin, "GET", path, NULL, &body) == 200;

    *tag = tag_of(buffer_view(&body));
    buffer_fini(&body);
    free(path);
    return exists;
}

/* A proxy that compresses puts W/ before the tag, so the header only has to contain it. */
bool entity_tag_check(struct call *c)
{
    struct view       if_match = http_header_get(&c->request->head, "if-match");
    struct entity_tag tag;
    bool              exists = read_current_tag(c, &tag);

    if (exists && (view_eq_str(if_match, "*") || memmem(if_match.p, if_match.len, tag.text, strlen(tag.text))))
        return true;
    refuse(c);
    return false;
}

/* ST_EXISTS: another node is changing the path. The row holds the time of the claim, because its node may die. */
static enum status claim_path(struct tables *t, struct view key)
{
    struct tables_request *r = tables_request_new();
    struct buffer          row = { 0 };
    bool                   is_abandoned = false;

    if (tables_get(t, TABLES_FEATURES, key, &row)) {
        struct cursor in = cursor_of(buffer_view(&row));

        is_abandoned = llabs((long long)(clock_unix_ms() - read_le(&in, 8))) > CLAIM_MS;
    }
    buffer_clear(&row);
    put_le(&row, clock_unix_ms(), 8);
    tables_request_put(r, TABLES_FEATURES, is_abandoned ? TABLES_IF_PRESENT : TABLES_IF_ABSENT, key, buffer_view(&row));
    buffer_fini(&row);
    return tables_commit_wait(t, r);
}

/* Once the claim is committed, this node has applied the changes of all earlier claims. A claim that fails for lack of space does not
 * stop the change, which may be the one that frees some. */
static void run_conditional_change(struct call *c, route_fn *handler)
{
    struct tables *t = c->broker->state->tables;
    struct buffer  key = { 0 };
    enum status    st;

    buffer_printf(&key, "if-match%c%.*s", '\0', VIEW_ARG(c->request->head.path));
    (void)pthread_mutex_lock(&conditional_change);
    st = c->broker->asks ? claim_path(t, buffer_view(&key)) : ST_UNSUPPORTED;
    if (st == ST_EXISTS)
        refuse(c);
    else if (entity_tag_check(c))
        handler(c);
    if (st == ST_OK)
        (void)!tables_delete_wait(t, TABLES_FEATURES, buffer_view(&key));
    (void)pthread_mutex_unlock(&conditional_change);
    buffer_fini(&key);
}

/* /configs shows one section, or JSON, on request. Its tag is still that of the whole, and is read first so that it is not newer
 * than the answer. */
static void run_read(struct call *c, route_fn *handler)
{
    struct entity_tag of_whole;
    bool              has_views = strcmp(c->route->path, "/configs") == 0 && read_current_tag(c, &of_whole);

    handler(c);
    if (c->response->status == 200 && !c->response->stream && can_be_replaced(c->route))
        http_response_header(c->response, "ETag",
                             (has_views ? of_whole : tag_of(buffer_view(&c->response->body))).text);
}

void entity_tag_run(struct call *c, route_fn *handler)
{
    bool is_read = c->route->method == HTTP_GET;

    if (c->request->inner || c->request->relayed || (!is_read && !entity_tag_is_required(c)))
        handler(c);
    else if (is_read)
        run_read(c, handler);
    else
        run_conditional_change(c, handler);
}
