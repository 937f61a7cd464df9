/* api_auth_users.c - users of the databases that are built in, of any chain. */
#include <stdio.h>
#include <stdlib.h>

#include "auth/authn/users.h"
#include "broker/admin/api/api.h"
#include "broker/admin/api/chain_path.h"
#include "broker/admin/api/upload.h"
#include "broker/admin/routing/page_rows.h"
#include "broker/core/broker.h"
#include "broker/lib/base/arena.h"
#include "broker/lib/base/mem.h"

static json_t *user_json(struct view id, bool is_superuser)
{
    json_t *o = json_object();

    (void)json_object_set_new(o, "user_id", json_text(id));
    (void)json_object_set_new(o, "is_superuser", json_boolean(is_superuser));
    return o;
}

static void reply_failed(struct call *c, enum status st)
{
    if (st == ST_NOT_FOUND)
        reply_error(c, 404, "NOT_FOUND", "There is no such user, or no such authenticator with users");
    else if (st == ST_EXISTS)
        reply_error(c, 409, "ALREADY_EXISTS", "User already exists");
    else
        reply_status(c, st, "user");
}

struct listed_user {
    const char *id;
    bool        is_superuser;
};

/* Only the names are sorted; rows are made for the page alone. */
struct listing {
    const struct call *call;
    struct arena       names;
    struct buffer      users;    /* struct listed_user */
};

static void list_user(void *arg, struct view id, bool is_superuser)
{
    struct listing *l = arg;
    struct view     like = call_query(l->call, "like_user_id"), super = call_query(l->call, "is_superuser");

    if ((like.p && like.len && !memmem(id.p, id.len, like.p, like.len)) ||
        (super.p && view_eq_str(super, "true") != is_superuser))
        return;
    buffer_append(&l->users, &(struct listed_user){ arena_printf(&l->names, "%.*s%c", VIEW_ARG(id), '\0').p, is_superuser },
                  sizeof(struct listed_user));
}

static int by_id(const void *a, const void *b)
{
    return strcmp(((const struct listed_user *)a)->id, ((const struct listed_user *)b)->id);
}

static void reply_users(struct call *c, struct listed_user *users, size_t count)
{
    struct page      page = call_page(c);
    struct page_rows rows = { 0 };

    if (count > 0)
        qsort(users, count, sizeof(*users), by_id);
    for (uint64_t i = page.skip; i < min_u64(count, page.skip + page.limit) && !page_rows_are_full(&rows); i++)
        page_rows_add(&rows, user_json(view_of(users[i].id), users[i].is_superuser));
    page_reply_numbered(c, &page, &rows, count);
}

void api_auth_users(struct call *c)
{
    struct listing l = { .call = c };
    struct chain   ch;
    enum status    st;

    if (!chain_of(c, &ch))
        return;
    arena_init(&l.names);
    st = auth_users_each(ch.name, c->path[ch.next].p, list_user, &l);
    if (st == ST_OK)
        reply_users(c, (void *)l.users.data, buffer_len(&l.users) / sizeof(struct listed_user));
    else
        reply_failed(c, st);
    arena_fini(&l.names);
    buffer_fini(&l.users);
}

static void set_user(struct call *c, const struct chain *ch, struct view id, bool create)
{
    const char             *authenticator = c->path[ch->next].p;
    const json_t           *super = json_object_get(c->body, "is_superuser");
    bool                    is_superuser = json_is_true(super);
    struct auth_user_change change = { create, call_string(c, "password", NULL), super ? &is_superuser : NULL };
    enum status             st = auth_user_set(ch->name, authenticator, id, &change);

    if (st == ST_OK)
        st = auth_user_get(ch->name, authenticator, id, &is_superuser);
    if (st == ST_OK)
        reply_json(c, c->route->status, user_json(id, is_superuser));
    else
        reply_failed(c, st);
}

void api_auth_users_add(struct call *c)
{
    const char  *id = call_string(c, "user_id", "");
    struct chain ch;

    if (!chain_of(c, &ch))
        return;
    if (*id)
        set_user(c, &ch, view_of(id), true);
    else
        reply_error(c, 400, "BAD_REQUEST", "user_id is empty");
}

void api_auth_user_change(struct call *c)
{
    struct chain ch;

    if (chain_of(c, &ch))
        set_user(c, &ch, c->path[ch.next + 1], false);
}

void api_auth_user(struct call *c)
{
    struct chain ch;
    bool         is_superuser;
    enum status  st;

    if (!chain_of(c, &ch))
        return;
    st = auth_user_get(ch.name, c->path[ch.next].p, c->path[ch.next + 1], &is_superuser);
    if (st == ST_OK)
        reply_json(c, 200, user_json(c->path[ch.next + 1], is_superuser));
    else
        reply_failed(c, st);
}

void api_auth_user_delete(struct call *c)
{
    struct chain ch;
    enum status  st;

    if (chain_delete_unused(c, true) || !chain_of(c, &ch))
        return;
    st = auth_user_delete(ch.name, c->path[ch.next].p, c->path[ch.next + 1]);
    if (st == ST_OK)
        reply_nothing(c);
    else
        reply_failed(c, st);
}

/* ---- many at once ---- */

static json_t *import_json(const struct auth_import *n)
{
    json_t *o = json_pack("{s:I, s:I, s:I, s:i, s:I}", "total", (json_int_t)n->total, "success", (json_int_t)n->success,
                          "override", (json_int_t)n->override, "skipped", 0, "failed", (json_int_t)n->failed);

    if (json_array_size(n->errors) > 0)
        (void)json_object_set(o, "errors", n->errors);
    if (json_array_size(n->warnings) > 0)
        (void)json_object_set(o, "warnings", n->warnings);
    return o;
}

/* A file as curl -F sends it, or its JSON or CSV as the body. */
void api_auth_users_import(struct call *c)
{
    struct chain       ch;
    struct auth_import n;
    struct view        name = VIEW("request body"), content = c->request->body;
    char               error[400] = "";
    enum status        st;

    if (!chain_of(c, &ch))
        return;
    if (!http_has_media_type(&c->request->head, "application/json") &&
        !http_has_media_type(&c->request->head, "text/csv") && !upload_find(c->request, &name, &content)) {
        reply_error(c, 400, "BAD_REQUEST", "Missing required parameter: filename");
        return;
    }
    st = auth_users_import(ch.name, c->path[ch.next].p, content, !view_eq_str(call_query(c, "type"), "plain"), &n,
                           error, sizeof(error));
    if (st == ST_OK)
        reply_json(c, 200, import_json(&n));
    else if (st == ST_INVALID)
        reply_error(c, 400, "BAD_REQUEST", "%.*s: %s", VIEW_ARG(name), error);
    else
        reply_failed(c, st);
    json_decref(n.errors);
    json_decref(n.warnings);
}
