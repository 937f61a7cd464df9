/* api_security.c - who may not connect, and the rules an operator makes for topics. */
#include <stdio.h>
#include <stdlib.h>

#include "auth/authn/stored_data.h"
#include "auth/authz/acl_builtin.h"
#include "broker/admin/api/api.h"
#include "broker/admin/api/consequences.h"
#include "broker/admin/api/defaults.h"
#include "broker/admin/api/rule_effects.h"
#include "broker/admin/routing/page_rows.h"
#include "broker/admin/settings/auth_data.h"
#include "broker/core/broker.h"
#include "broker/feature/banned.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/os/state_memory.h"
#include "cluster/tables/tables.h"

/* ---- banned ---- */

static bool contains(const json_t *row, const char *field, struct view part)
{
    const char *text = json_string_value(json_object_get(row, field));

    return !part.p || (text && memmem(text, strlen(text), part.p, part.len));
}

/* "clientid" and "like_clientid" name both the kind and the value. */
static bool ban_is_wanted(const struct call *c, const json_t *row)
{
    static const char *const kinds[] = { "clientid", "username", "peerhost" };
    const char              *as = json_string_value(json_object_get(row, "as"));
    const char              *who = json_string_value(json_object_get(row, "who"));
    char                     like[32];

    for (size_t i = 0; i < ARRAY_LEN(kinds); i++) {
        struct view exact = call_query(c, kinds[i]);
        struct view part;

        (void)snprintf(like, sizeof(like), "like_%s", kinds[i]);
        part = call_query(c, like);
        if ((exact.p || part.p) && strcmp(as, kinds[i]) != 0)
            return false;
        if ((exact.p && !view_eq_str(exact, who)) || !contains(row, "who", part))
            return false;
    }
    return !call_query(c, "like_peerhost_net").p ||
           (strcmp(as, "peerhost_net") == 0 && contains(row, "who", call_query(c, "like_peerhost_net")));
}

/* A walk through a whole table that keeps the rows of one page. */
struct page_walk {
    const struct call *call;
    struct page        page;
    uint64_t           count;
    struct page_rows   rows;
};

static struct page_walk page_walk_of(const struct call *c)
{
    return (struct page_walk){ .call = c, .page = call_page(c) };
}

/* Counts a row, and returns whether it is on the page. */
static bool page_walk_takes(struct page_walk *w)
{
    return w->count++ >= w->page.skip && w->rows.count < w->page.limit && !page_rows_are_full(&w->rows);
}

static void add_ban(void *walk, const struct ban *ban)
{
    struct page_walk *w = walk;
    json_t           *row = banned_json(ban);

    if (ban_is_wanted(w->call, row) && page_walk_takes(w))
        page_rows_add(&w->rows, json_incref(row));
    json_decref(row);
}

void api_banned(struct call *c)
{
    struct page_walk w = page_walk_of(c);

    banned_each(add_ban, &w);
    page_reply_numbered(c, &w.page, &w.rows, w.count);
}

static bool read_time(const json_t *v, uint64_t otherwise_s, uint64_t *out_s)
{
    const char *text = json_string_value(v);
    uint64_t    ms;

    *out_s = v ? (uint64_t)json_integer_value(v) : otherwise_s;    /* seconds, as EMQX takes them, too */
    if (!text)
        return true;
    if (strcmp(text, "infinity") == 0) {
        *out_s = BAN_FOR_EVER;
        return true;
    }
    if (!api_time_parse(text, &ms))
        return false;
    *out_s = strlen(text) <= 11 ? ms : ms / 1000;    /* a quoted number of seconds; a longer one is milliseconds */
    return true;
}

/* Without milliseconds, as in the list. */
static json_t *ban_time(uint64_t unix_s)
{
    json_t *full = json_time(unix_s * 1000), *shorter = json_sprintf("%.19s+00:00", json_string_value(full));

    json_decref(full);
    return shorter;
}

static json_t *ban_json(const struct ban *b)
{
    return json_pack("{s:s, s:o, s:o, s:o, s:o, s:o}", "as", ban_as_name(b->as), "who", json_text(b->who), "by",
                     json_text(b->by), "reason", json_text(b->reason), "at", ban_time(b->at_s), "until",
                     b->until_s == BAN_FOR_EVER ? json_string("infinity") : ban_time(b->until_s));
}

struct ban_search {
    const struct ban *wanted;
    json_t           *found;
};

static void compare_ban(void *arg, const struct ban *ban)
{
    struct ban_search *s = arg;

    if (!s->found && ban->as == s->wanted->as && view_eq(ban->who, s->wanted->who))
        s->found = ban_json(ban);
}

/* True after an answer that has the ban in force, as text. */
static bool refuse_existing_ban(struct call *c, const struct ban *ban)
{
    struct ban_search search = { .wanted = ban };
    char             *text;

    banned_each(compare_ban, &search);
    if (!search.found)
        return false;
    text = json_dumps(search.found, JSON_COMPACT);
    reply_json(c, 400, json_pack("{s:s, s:s}", "code", "ALREADY_EXISTS", "message", text));
    free(text);
    json_decref(search.found);
    return true;
}

void api_banned_add(struct call *c)
{
    struct ban  b = { .who = view_of(call_string(c, "who", "")),
                      .by = view_of(call_string(c, "by", "mgmt_api")),
                      .reason = view_of(call_string(c, "reason", "")) };
    enum status st;

    if (!ban_as_parse(view_of(call_string(c, "as", "")), &b.as) ||
        !read_time(json_object_get(c->body, "at"), clock_unix_ms() / 1000, &b.at_s) ||
        !read_time(json_object_get(c->body, "until"), BAN_FOR_EVER, &b.until_s)) {
        reply_error(c, 400, "BAD_REQUEST", "as, at or until cannot be read");
        return;
    }
    if (b.until_s <= clock_unix_ms() / 1000) {
        reply_error(c, 400, "BAD_REQUEST", "Cannot create expired banned: until is in the past");
        return;
    }
    if (!c->request->command && refuse_existing_ban(c, &b))    /* `ctl banned add` replaces it */
        return;
    if (ban_is_valid(&b) && consequences_stop(c))
        return;
    st = banned_put(c->broker, &b);
    if (st == ST_OK)
        reply_json(c, 200, ban_json(&b));
    else if (st == ST_INVALID)
        reply_error(c, 400, "BAD_REQUEST", "who: not a value of that kind");
    else
        reply_status(c, st, "ban");
}

void api_banned_delete(struct call *c)
{
    enum ban_as as;
    enum status st = ban_as_parse(c->path[0], &as) ? banned_remove(c->broker, as, c->path[1]) : ST_NOT_FOUND;

    if (st == ST_OK)
        reply_nothing(c);
    else if (st == ST_NOT_FOUND)
        reply_error(c, 404, "NOT_FOUND", "NOT_FOUND");
    else
        reply_status(c, st, "ban");
}

void api_banned_clear(struct call *c)
{
    enum status st = banned_remove_all(c->broker);

    if (st == ST_OK)
        reply_nothing(c);
    else
        reply_status(c, st, "ban");
}

/* ---- rules of the built-in database ---- */

/* Nobody reads them otherwise, neither clients nor we. */
static bool has_no_source(struct call *c)
{
    const struct conf_authorization *a = &c->conf->authorization;

    for (size_t i = 0; i < a->sources_count; i++) {
        if (strcmp(a->sources[i].type, "built_in_database") == 0)
            return false;
    }
    reply_error(c, 404, "NOT_FOUND", "authorization.sources has no built_in_database");
    return true;
}

/* DELETE also reaches the rules of a source that has left the settings. True after an answer. */
static bool has_nothing_to_delete(struct call *c)
{
    return auth_data_count_unused(c->broker, c->conf, AUTH_RULES_OWNER) == 0 && has_no_source(c);
}

struct rules_walk {
    const char *name;    /* of the field that says whose they are */
    struct view like;
    struct page_walk list;
};

static void add_rules(void *arg, struct view who, const json_t *rules)
{
    struct rules_walk *w = arg;

    if ((!w->like.p || memmem(who.p, who.len, w->like.p, w->like.len)) && page_walk_takes(&w->list))
        page_rows_add(&w->list.rows, json_pack("{s:o, s:o}", w->name, json_text(who), "rules", defaults_of_access_rules(json_deep_copy(rules))));
}

static void list_rules(struct call *c, enum acl_for whom, const char *name, const char *like)
{
    struct rules_walk w = { name, call_query(c, like), page_walk_of(c) };

    if (has_no_source(c))
        return;
    acl_builtin_each(whom, add_rules, &w);
    page_reply_numbered(c, &w.list.page, &w.list.rows, w.list.count);
}

/* acl_builtin_check(), and whether the list fits into a row. */
static enum status check_rules(const json_t *rules, char *error, size_t size)
{
    enum status st = acl_builtin_check(rules, error, size);

    if (st != ST_OK)
        return st;
    if (json_dumpb(rules, NULL, 0, JSON_COMPACT) > TABLES_VALUE_MAX) {
        (void)snprintf(error, size, "the rules take more than %d bytes as JSON", TABLES_VALUE_MAX);
        return ST_LIMIT;
    }
    return ST_OK;
}

static bool put_rules(struct call *c, enum acl_for whom, struct view who, const json_t *rules)
{
    char        error[256] = "";
    enum status st = check_rules(rules, error, sizeof(error));

    if (st == ST_OK)
        st = acl_builtin_put(whom, who, rules, error, sizeof(error));
    if (st == ST_OK)
        return true;
    if (st == ST_INVALID || st == ST_LIMIT)
        reply_error(c, 400, "BAD_REQUEST", "%s", error);
    else
        reply_status(c, st, "rules");
    return false;
}

/* What put_rules() would refuse. False after an answer. */
static bool are_valid_rules(struct call *c, const json_t *rules, size_t row_number)
{
    const struct conf_authorization *a = &c->conf->authorization;
    char                             error[256];

    for (size_t i = 0; i < a->sources_count; i++) {
        if (strcmp(a->sources[i].type, "built_in_database") == 0 && json_array_size(rules) > a->sources[i].max_rules) {
            reply_error(c, 400, "BAD_REQUEST", "more than %u rules (max_rules), in row %zu", a->sources[i].max_rules,
                        row_number);
            return false;
        }
    }
    if (check_rules(rules, error, sizeof(error)) != ST_OK) {
        reply_error(c, 400, "BAD_REQUEST", "%s, in row %zu", error, row_number);
        return false;
    }
    return true;
}

/* Takes over the list of client IDs or user names. */
static void reply_rules_saved(struct call *c, enum acl_for whom, json_t *owners)
{
    static const char *const kinds[] = { [ACL_FOR_CLIENTID] = "clientid", [ACL_FOR_USERNAME] = "username", [ACL_FOR_ALL] = "all" };

    rule_effects_reply_saved(c, (struct saved_source){ "built_in_database", kinds[whom], owners });
}

static json_t *owners_of(const json_t *rows, const char *name)
{
    json_t *owners = json_array();

    for (size_t i = 0; i < json_array_size(rows); i++)
        (void)json_array_append(owners, json_object_get(json_array_get(rows, i), name));
    return owners;
}

/* [{ username, rules }]: none of them may be there. */
static void add_all_rules(struct call *c, enum acl_for whom, const char *name)
{
    size_t  i, stored;
    json_t *row;
    enum status st;

    if (has_no_source(c))
        return;
    json_array_foreach(c->body, i, row) {
        json_t *there = acl_builtin_get(whom, view_of(json_string_value(json_object_get(row, name))));

        json_decref(there);
        if (there) {
            reply_error(c, 409, "ALREADY_EXISTS", "%s has rules already",
                        json_string_value(json_object_get(row, name)));
            return;
        }
        if (!are_valid_rules(c, json_object_get(row, "rules"), i + 1))
            return;
    }
    st = acl_builtin_put_many(whom, c->body, name, &stored);
    if (st == ST_OK)
        reply_rules_saved(c, whom, owners_of(c->body, name));
    else if (st == ST_LIMIT && stored > 0)
        reply_error(c, 400, "BAD_REQUEST", "%s. The first %zu rows are stored", state_memory_explain(st), stored);
    else if (st == ST_LIMIT)
        reply_error(c, 400, "BAD_REQUEST", "%s", state_memory_explain(st));
    else
        reply_status(c, st, "rules");
}

static void show_rules(struct call *c, enum acl_for whom, const char *name)
{
    json_t *rules;

    if (has_no_source(c))
        return;
    rules = acl_builtin_get(whom, c->path[0]);
    if (rules)
        reply_json(c, 200, json_pack("{s:o, s:o}", name, json_text(c->path[0]), "rules", defaults_of_access_rules(rules)));
    else
        reply_error(c, 404, "NOT_FOUND", "Not Found");
}

static void change_rules(struct call *c, enum acl_for whom, struct view who)
{
    if (!has_no_source(c) && put_rules(c, whom, who, json_object_get(c->body, "rules")))
        reply_rules_saved(c, whom, json_pack("[o]", json_text(who)));
}

static void remove_rules(struct call *c, enum acl_for whom, struct view who)
{
    enum status st;

    if (has_nothing_to_delete(c))
        return;
    st = acl_builtin_remove(whom, who);
    if (st == ST_OK || (st == ST_NOT_FOUND && whom == ACL_FOR_ALL))
        reply_nothing(c);
    else if (st == ST_NOT_FOUND)
        reply_error(c, 404, "NOT_FOUND", "Not Found");
    else
        reply_status(c, st, "rules");
}

/* All rules of the database, which must not be in use. */
void api_rules_purge(struct call *c)
{
    const struct conf_authorization *a = &c->conf->authorization;
    enum status                      st;

    for (size_t i = 0; i < a->sources_count; i++) {
        if (strcmp(a->sources[i].type, "built_in_database") != 0 || !a->sources[i].enable)
            continue;
        reply_error(c, 400, "BAD_REQUEST", "'built_in_database' type source must be disabled before purge.");
        return;
    }
    if (has_nothing_to_delete(c))
        return;
    st = acl_builtin_remove_all();
    if (st == ST_OK)
        reply_nothing(c);
    else
        reply_status(c, st, "rules");
}

void api_rules_users(struct call *c) { list_rules(c, ACL_FOR_USERNAME, "username", "like_username"); }
void api_rules_users_add(struct call *c) { add_all_rules(c, ACL_FOR_USERNAME, "username"); }
void api_rules_user(struct call *c) { show_rules(c, ACL_FOR_USERNAME, "username"); }
void api_rules_user_put(struct call *c) { change_rules(c, ACL_FOR_USERNAME, c->path[0]); }
void api_rules_user_delete(struct call *c) { remove_rules(c, ACL_FOR_USERNAME, c->path[0]); }

void api_rules_clients(struct call *c) { list_rules(c, ACL_FOR_CLIENTID, "clientid", "like_clientid"); }
void api_rules_clients_add(struct call *c) { add_all_rules(c, ACL_FOR_CLIENTID, "clientid"); }
void api_rules_client(struct call *c) { show_rules(c, ACL_FOR_CLIENTID, "clientid"); }
void api_rules_client_put(struct call *c) { change_rules(c, ACL_FOR_CLIENTID, c->path[0]); }
void api_rules_client_delete(struct call *c) { remove_rules(c, ACL_FOR_CLIENTID, c->path[0]); }

void api_rules_all(struct call *c)
{
    json_t *rules;

    if (has_no_source(c))
        return;
    rules = acl_builtin_get(ACL_FOR_ALL, VIEW(""));
    reply_json(c, 200, json_pack("{s:o}", "rules", rules ? defaults_of_access_rules(rules) : json_array()));
}

void api_rules_all_put(struct call *c) { change_rules(c, ACL_FOR_ALL, VIEW("")); }
void api_rules_all_delete(struct call *c) { remove_rules(c, ACL_FOR_ALL, VIEW("")); }
