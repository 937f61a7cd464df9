/* entity_tag.c - see entity_tag.h. */
#include "broker/admin/routing/entity_tag.h"

#include <inttypes.h>
#include <openssl/hmac.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>

#include "broker/admin/access/token.h"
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
#include "conf/settings/hocon/edit.h"
#include "storage/shard/placement.h"

enum { CLAIM_MS = 30000 };

struct entity_tag {
    char text[20];
};

static pthread_mutex_t conditional_change = PTHREAD_MUTEX_INITIALIZER;

#define KEY_ROW VIEW("if-match-key")

/* The resources whose answers have a state or hide a secret. Their tags are made from the settings at `place`, in which each {} is
 * a parameter of the path. The answer of any other resource is all that is stored of it. */
static const struct source {
    const char *path, *place;
    const char *fields; /* of the answer, which are stored elsewhere */
} sources[] = {
    { "/actions/{id}", "actions {}", "" },
    { "/ai/providers/{name}", "ai providers {}", "" },
    { "/authentication/{id}", "authentication {}", "" },
    { "/authorization/sources/{type}", "authorization sources {}", "rules" },
    { "/cluster", "cluster description", "" },
    { "/configs", "", "" },
    { "/configs/{root}", "{}", "" },
    { "/connectors/{id}", "connectors {}", "" },
    { "/exhooks/{name}", "exhook servers {}", "" },
    { "/federation/sites/{name}", NULL, "labels terms" },
    { "/file_transfer", "file_transfer", "" },
    { "/listeners/{id}", "listeners {}", "" },
    { "/listeners/{listener_id}/authentication/{id}", "listeners {} authentication {}", "" },
    { "/opentelemetry", "opentelemetry", "" },
    { "/prometheus", "prometheus", "" },
    { "/rules/{id}", "rule_engine rules {}", "" },
    { "/schema_registry_external/registry/{name}", "schema_registry external {}", "" },
    { "/sources/{id}", "sources {}", "" },
    { "/sso/{backend}", "dashboard sso {}", "" },
};

static const struct source *find_source(const struct call *c)
{
    bool spans_roots = strcmp(c->route->path, "/configs/{root}") == 0 && view_eq_str(c->path[0], "global_zone");

    for (size_t i = 0; i < ARRAY_LEN(sources) && !spans_roots; i++) {
        if (strcmp(sources[i].path, c->route->path) == 0)
            return &sources[i];
    }
    return NULL;
}

static const char *text_at(const struct conf_value *v, const char *key, const char *otherwise)
{
    const struct conf_value *member = conf_value_get(v, view_of(key));

    return conf_value_is_scalar(member) ? member->text : otherwise;
}

/* An element of a list is named by its name, its type, or MECHANISM[:BACKEND]. */
static bool is_element(const struct conf_value *v, struct view id)
{
    size_t colon = view_find(id, ':');

    if (view_eq_str(id, text_at(v, "name", text_at(v, "type", ""))))
        return true;
    return view_eq_str((struct view){ id.p, colon }, text_at(v, "mechanism", "password_based")) &&
           (colon == id.len || view_eq_str(view_skip(id, colon + 1), text_at(v, "backend", "")));
}

/* In an object, TYPE:NAME is two levels. */
static const struct conf_value *find_entry(const struct conf_value *v, struct view id)
{
    size_t colon = view_find(id, ':');

    for (uint32_t i = 0; v && v->type == CONF_V_ARRAY && i < v->count; i++) {
        if (is_element(v->items[i], id))
            return v->items[i];
    }
    if (conf_value_get(v, id) || colon == id.len)
        return conf_value_get(v, id);
    return conf_value_get(conf_value_get(v, (struct view){ id.p, colon }), view_skip(id, colon + 1));
}

static const struct conf_value *settings_at(const struct call *c, const char *place)
{
    const struct conf_value *v = c->conf->_tree;
    unsigned                 parameter = 0;

    for (struct view rest = view_of(place); rest.len > 0;) {
        struct view name = { rest.p, view_find(rest, ' ') };

        v = view_eq_str(name, "{}") ? find_entry(v, c->path[parameter++]) : conf_value_get(v, name);
        rest = view_skip(rest, min_size(name.len + 1, rest.len));
    }
    return v;
}

void entity_tag_make_key(const struct broker *b)
{
    struct tables *t = b->state->tables;
    struct buffer  row = {};
    char           key[TOKEN_TEXT + 1];

    if (!tables_get(t, TABLES_FEATURES, KEY_ROW, &row)) {
        struct tables_request *r = tables_request_new();

        random_text(key, TOKEN_TEXT / 2);
        tables_request_put(r, TABLES_FEATURES, TABLES_IF_ABSENT, KEY_ROW, view_of(key));
        (void)!tables_commit_wait(t, r); /* the next change tries again */
    }
    buffer_fini(&row);
}

/* Takes the document over. With a key, the tag tells nothing about the text. */
static struct entity_tag digest_of(json_t *document, struct view key)
{
    char             *text = json_dumps(document, JSON_COMPACT | JSON_SORT_KEYS | JSON_ENCODE_ANY);
    struct view       digested = view_of(text ? text : "");
    unsigned char     mac[EVP_MAX_MD_SIZE] = {};
    struct entity_tag tag;

    if (key.len > 0) {
        (void)HMAC(EVP_sha256(), key.p, (int)key.len, (const unsigned char *)digested.p, digested.len, mac, NULL);
        digested = (struct view){ (const char *)mac, sizeof(mac) };
    }
    (void)snprintf(tag.text, sizeof(tag.text), "\"%016" PRIx64 "\"", stable_hash(digested));
    free(text);
    json_decref(document);
    return tag;
}

/* `stored` gets the settings. Without a key, no secret has been changed yet, and none may be part of a tag. */
static struct entity_tag tag_with_settings(const struct call *c, const struct conf_value *v, json_t *stored)
{
    json_t           *hidden = settings_json(v, true), *clear = settings_json(v, false);
    struct buffer     key = {};
    bool          is_keyed =
        v && !json_equal(hidden, clear) && tables_get(c->broker->state->tables, TABLES_FEATURES, KEY_ROW, &key);
    struct entity_tag tag;

    (void)json_object_set(stored, "", is_keyed ? clear : hidden);
    tag = digest_of(stored, buffer_view(&key));
    buffer_fini(&key);
    json_decref(clear);
    json_decref(hidden);
    return tag;
}

/* `body` is the answer to the GET of the call's path. */
static struct entity_tag tag_of(const struct call *c, struct view body)
{
    const struct source *source = find_source(c);
    json_t              *answer = json_text_read(body, JSON_DECODE_ANY, NULL), *value;
    json_t              *stored = source ? json_object() : settings_without_state(answer);
    const char          *field;

    json_object_foreach(answer, field, value) {
        if (source && conf_key_is_listed(source->fields, field))
            (void)json_object_set(stored, field, value);
    }
    json_decref(answer);
    return source && source->place ? tag_with_settings(c, settings_at(c, source->place), stored)
                                   : digest_of(stored, VIEW_NONE);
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

    *tag = tag_of(c, buffer_view(&body));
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

static void run_read(struct call *c, route_fn *handler)
{
    handler(c);
    if (c->response->status == 200 && !c->response->stream && can_be_replaced(c->route))
        http_response_header(c->response, "ETag", tag_of(c, buffer_view(&c->response->body)).text);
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
