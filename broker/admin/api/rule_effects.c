/* rule_effects.c - see rule_effects.h. Only main replaces the policy, so it can read it without delaying a worker. */
#include "broker/admin/api/rule_effects.h"

#include <stdio.h>
#include <stdlib.h>

#include "auth/authn/users.h"
#include "auth/dry_run.h"
#include "broker/admin/admin.h"
#include "broker/admin/api/api.h"
#include "broker/admin/api/role_origin.h"
#include "broker/core/broker.h"
#include "broker/inspect/explain.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/text_file.h"
#include "broker/lib/expr/json_text.h"
#include "conf/settings/hocon/edit.h"

#define DATABASE_ID "password_based:built_in_database"
#define OTHER_HOST  "192.0.2.1" /* reserved for examples; it only describes the client */

constexpr size_t LOGINS_MAX = 10000;
constexpr size_t WARNINGS_MAX = 5;

/* ---- logins ---- */

struct login {
    char       *name;
    const char *listener; /* NULL: the default one */
    bool        by_certificate;
};

struct logins {
    struct login *items;
    size_t        count;
};

/* It borrows from its arguments. NULL: there can be no such client. */
static struct client_info *describe_client(struct conf *conf, const struct login *login,
                                           const struct role_origin *origin)
{
    const char *const options[][2] = {
        { login->by_certificate ? "--cn" : "--username", login->name },
        { "--client", origin->client_id ? origin->client_id : login->name },
        { "--ip", origin->network ? origin->example_address : OTHER_HOST },
        { "--listener", origin->listener ? origin->example_listener : login->listener },
        { "--zone", origin->example_zone },
    };
    const char         *words[2 * ARRAY_LEN(options)];
    size_t              count = 0;
    struct client_info *client;
    bool                is_superuser = false;

    for (size_t i = 0; i < ARRAY_LEN(options); i++) {
        words[count] = options[i][0];
        words[count + 1] = options[i][1];
        count += options[i][1] ? 2 : 0;
    }
    client = explain_client(conf, words, count);
    if (client && !login->by_certificate &&
        auth_user_get("mqtt:global", DATABASE_ID, view_of(login->name), &is_superuser) == ST_OK)
        client->superuser = is_superuser;
    return client;
}

static void add_login(struct logins *all, struct view name, bool by_certificate, const char *listener)
{
    if (!all->items)
        all->items = mem_alloc(LOGINS_MAX * sizeof(all->items[0]));
    if (name.len > 0 && all->count < LOGINS_MAX)
        all->items[all->count++] = (struct login){ mem_strndup(name), listener, by_certificate };
}

static void add_user(void *all, struct view name, UNUSED bool is_superuser)
{
    add_login(all, name, false, nullptr);
}

/* NULL unless the role asks for exactly one value. */
static const char *literal_condition(const struct conf_role *role, const char *key)
{
    const char *text = conf_member_text(role->match, key);

    return text && !strchr(text, '*') ? text : nullptr;
}

static struct logins known_logins(const struct conf *conf)
{
    struct logins all = {};

    for (size_t i = 0; i < conf->authorization.roles_count; i++) {
        const struct conf_role *role = &conf->authorization.roles[i];
        const char *user = literal_condition(role, "username"), *subject = literal_condition(role, "cert_common_name");

        if (user || subject)
            add_login(&all, view_of(user ? user : subject), !user, literal_condition(role, "listener"));
    }
    for (size_t i = 0; i < conf->authentication_count; i++) {
        const struct conf_value *users = conf->authentication[i].users;

        for (uint32_t k = 0; users && users->type == CONF_V_ARRAY && k < users->count; k++)
            add_user(&all, view_of(conf_member_text(users->items[k], "username")), false);
    }
    (void)!auth_users_each("mqtt:global", DATABASE_ID, add_user, &all);
    return all;
}

static void logins_fini(struct logins *all)
{
    for (size_t i = 0; i < all->count; i++)
        free(all->items[i].name);
    free(all->items);
}

/* ---- hidden denials ---- */

struct search {
    struct conf        *conf;
    const struct login *login;
    struct role_origin  origin;
    json_t             *warnings;
};

/* NULL for a source. */
static const char *role_of(const char *step)
{
    return view_starts_with(view_of(step), VIEW("role ")) ? step + strlen("role ") : nullptr;
}

/* A role that denies everybody everything ends the list on purpose. */
static bool is_closing_denial(const struct conf *conf, const struct auth_hidden_denial *h)
{
    const char *name = role_of(h->denial_step);

    for (size_t i = 0; name && h->denies_every_topic && i < conf->authorization.roles_count; i++) {
        if (strcmp(conf->authorization.roles[i].name, name) == 0)
            return role_is_for_everybody(&conf->authorization.roles[i]);
    }
    return false;
}

static void append_remedy(struct buffer *out, const struct auth_hidden_denial *h)
{
    if (strcmp(h->allow_step, h->denial_step) == 0)
        buffer_printf(out, "Put the denial %sabove that rule", h->is_same_list ? "" : "into that list, ");
    else if (role_of(h->denial_step))
        buffer_printf(out, "Move the role with `ctl authz move-role %s before:%s`", role_of(h->denial_step),
                      role_of(h->allow_step));
    else if (role_of(h->allow_step))
        buffer_printf(out,
                      "Roles decide before sources, so put the denial into a role, and move that with "
                      "`ctl authz move-role ROLE before:%s`",
                      role_of(h->allow_step));
    else
        buffer_printf(out, "Move the source with POST /authorization/sources/%s/move and the position before:%s",
                      h->denial_step, h->allow_step);
}

static void add_warning(void *arg, const struct auth_hidden_denial *h)
{
    const struct search *s = arg;
    struct buffer        text = {};
    bool                 is_new = json_array_size(s->warnings) < WARNINGS_MAX;

    if (is_closing_denial(s->conf, h))
        return;
    buffer_printf(&text, "The denial %.*s of %s is hidden from %s", VIEW_ARG(h->denial), h->denial_step,
                  s->login->name);
    role_origin_describe(&s->origin, &text);
    buffer_printf(&text, ", which may still %s to %.*s by %.*s. ",
                  h->access.action == AUTH_PUBLISH ? "publish" : "subscribe", VIEW_ARG(h->access.topic),
                  VIEW_ARG(h->allow));
    append_remedy(&text, h);
    for (size_t i = 0; i < json_array_size(s->warnings); i++)
        is_new &= !view_eq(json_string_view(json_array_get(s->warnings, i)), buffer_view(&text));
    if (is_new)
        (void)json_array_append_new(s->warnings, json_text(buffer_view(&text)));
    buffer_fini(&text);
}

static void try_logins(struct search s, const struct logins *all, const struct auth_saved_rules *saved)
{
    for (size_t i = 0; i < all->count && json_array_size(s.warnings) < WARNINGS_MAX; i++) {
        struct client_info *client = describe_client(s.conf, &all->items[i], &s.origin);

        if (!client)
            continue;
        s.login = &all->items[i];
        auth_dry_find_hidden_denials(client, saved, add_warning, &s);
        client_info_free(client);
    }
}

/* A change of very many roles or lists is searched only in part. */
static size_t most_searches(const struct logins *all)
{
    return LOGINS_MAX / max_size(all->count, 1);
}

static void try_role(struct conf *conf, const struct conf_role *role, const struct logins *all, json_t *warnings)
{
    struct buffer       step = {};
    struct role_origins origins = role_origins_of(conf, role);

    buffer_printf(&step, "role %s%c", role->name, '\0');
    for (size_t i = 0; i < origins.count; i++)
        try_logins((struct search){ .conf = conf, .origin = origins.items[i], .warnings = warnings }, all,
                   &(struct auth_saved_rules){ .step = buffer_view(&step).p, .with_allows = true });
    buffer_fini(&step);
}

void rule_effects_warn_of_role(struct conf *conf, const char *role, json_t *warnings)
{
    struct logins all = known_logins(conf);

    for (size_t i = 0; i < conf->authorization.roles_count; i++) {
        if (strcmp(conf->authorization.roles[i].name, role) == 0)
            try_role(conf, &conf->authorization.roles[i], &all, warnings);
    }
    logins_fini(&all);
}

/* A role that follows another one than before may have moved. */
static bool is_unchanged(const struct conf_value *was, const struct conf_value *is, uint32_t i)
{
    uint32_t at = 0;

    while (conf_is_object(was) && at < was->count && strcmp(was->keys[at], is->keys[i]) != 0)
        at++;
    if (!conf_is_object(was) || at == was->count || !conf_value_is_same(was->items[at], is->items[i]))
        return false;
    return at == 0 || i == 0 ? at == i : strcmp(was->keys[at - 1], is->keys[i - 1]) == 0;
}

void rule_effects_warn_of_change(const struct conf *before, struct conf *after, json_t *warnings)
{
    const struct conf_value *was = conf_value_at(before->_tree, "authorization");
    const struct conf_value *is = conf_value_at(after->_tree, "authorization");
    struct logins            all = conf_value_is_same(was, is) ? (struct logins){} : known_logins(after);
    size_t                   left = most_searches(&all);

    for (uint32_t i = 0; all.count > 0 && left > 0 && i < after->authorization.roles_count; i++) {
        if (is_unchanged(conf_member(was, "roles"), conf_member(is, "roles"), i))
            continue;
        try_role(after, &after->authorization.roles[i], &all, warnings);
        left--;
    }
    if (!conf_value_is_same(conf_member(was, "sources"), conf_member(is, "sources")))
        try_logins((struct search){ .conf = after, .warnings = warnings }, &all, &(struct auth_saved_rules){ .step = "file" });
    logins_fini(&all);
}

/* ---- for handlers ---- */

struct request {
    struct broker      *broker;
    struct saved_source saved;
    const char         *role;
    json_t             *result;
};

static void try_source(void *arg)
{
    const struct request   *r = arg;
    struct view             kind = view_of(r->saved.owner_kind);
    char                    list[80];
    struct auth_saved_rules saved = { .step = r->saved.type, .list = kind.len ? list : nullptr };
    struct search           s = { .conf = r->broker->conf, .warnings = r->result };
    struct logins           all = view_eq_str(kind, "username") ? (struct logins){} : known_logins(s.conf);

    (void)snprintf(list, sizeof(list), "%s %.*s", r->saved.type, VIEW_ARG(kind));
    for (size_t i = 0; i < json_array_size(r->saved.owners); i++) {
        const json_t *owner = json_array_get(r->saved.owners, i);

        s.origin.client_id = view_eq_str(kind, "clientid") ? json_string_value(owner) : nullptr;
        if (!s.origin.client_id)
            add_user(&all, json_string_view(owner), false);
        else if (i < most_searches(&all))
            try_logins(s, &all, &saved);
    }
    if (!s.origin.client_id)
        try_logins(s, &all, &saved);
    logins_fini(&all);
}

/* Scripts for EMQX, which has no roles, expect 204. */
void rule_effects_reply_saved(struct call *c, struct saved_source saved)
{
    struct request r = { .broker = c->broker, .saved = saved, .result = json_array() };

    if (c->conf->profile != CONF_PROFILE_LEGACY || c->conf->authorization.roles_count > 0)
        (void)!admin_on_main(c->admin, try_source, &r); /* the rules are saved, also if the node is stopping */
    if (json_array_size(r.result) > 0)
        reply_json(c, 200, json_pack("{s:O}", "warnings", r.result));
    else
        reply_nothing(c);
    json_decref(r.result);
    json_decref(saved.owners);
}

static void warn_of_role(void *arg)
{
    const struct request *r = arg;

    rule_effects_warn_of_role(r->broker->conf, r->role, r->result);
}

void rule_effects_ask_of_role(struct call *c, const char *role, json_t *warnings)
{
    (void)!admin_on_main(c->admin, warn_of_role, &(struct request){ .broker = c->broker, .role = role, .result = warnings });
}

static void add_right(void *rights, const struct auth_right *r)
{
    (void)json_array_append_new(rights, json_pack("{s:s, s:s, s:o, s:o, s:o*}", "permission", r->permission, "action", r->action,
                                                  "topic", json_text(r->filter), "from", json_text(view_of(r->from)), "only",
                                                  r->only.len ? json_text(r->only) : nullptr));
}

static json_t *rights_of(struct conf *conf, const struct login *login, const struct role_origin *origin)
{
    struct client_info *client = describe_client(conf, login, origin);
    json_t             *rights = json_array();

    if (client) {
        auth_dry_list_rights(client, add_right, rights);
        client_info_free(client);
    }
    return rights;
}

/* The size of the list if it lacks the right. */
static size_t position_of_right(const json_t *rights, const json_t *right)
{
    size_t i = 0;

    while (i < json_array_size(rights) && !json_equal(json_array_get(rights, i), right))
        i++;
    return i;
}

/* Inserts the rights that the role gives only from this origin, each before the rules that it decides before. */
static void insert_conditional_rights(json_t *rights, json_t *there, const struct conf_role *role,
                                      const struct role_origin *origin)
{
    size_t at = json_array_size(rights);

    for (size_t i = json_array_size(there); i-- > 0;) {
        json_t       *right = json_array_get(there, i);
        const char   *from = role_of(json_text_at(right, "from"));
        size_t        known = position_of_right(rights, right);
        struct buffer only = {};

        if (known < json_array_size(rights)) {
            at = known;
        } else if (from && strcmp(from, role->name) == 0) {
            buffer_printf(&only, "%s", json_text_at(right, "only"));
            role_origin_describe(origin, &only);
            (void)json_object_set_new(right, "only", json_text(text_trim(buffer_view(&only))));
            (void)json_array_insert(rights, at, right);
            buffer_fini(&only);
        }
    }
}

static bool is_for_another_login(const struct conf_role *role, const struct login *login)
{
    const char *name = literal_condition(role, login->by_certificate ? "cert_common_name" : "username");

    return name ? strcmp(name, login->name) != 0
                : !login->by_certificate && literal_condition(role, "cert_common_name");
}

static json_t *all_rights_of(struct conf *conf, const struct login *login)
{
    json_t *rights = rights_of(conf, login, &(struct role_origin){});

    for (const struct conf_role *role = conf->authorization.roles;
         role < conf->authorization.roles + conf->authorization.roles_count; role++) {
        struct role_origins origins =
            is_for_another_login(role, login) ? (struct role_origins){} : role_origins_of(conf, role);

        for (size_t i = 0; i < origins.count; i++) {
            json_t *there = role_origin_is_any(&origins.items[i]) ? nullptr : rights_of(conf, login, &origins.items[i]);

            insert_conditional_rights(rights, there, role, &origins.items[i]);
            json_decref(there);
        }
    }
    return rights;
}

static void add_rights(void *arg)
{
    const struct request *r = arg;

    for (size_t i = 0; i < json_array_size(r->result); i++) {
        json_t      *row = json_array_get(r->result, i);
        struct login login = { mem_strdup(json_text_at(row, "name")),
                               json_string_value(json_object_get(row, "listener")),
                               strcmp(json_text_at(row, "by"), "certificate") == 0 };

        (void)json_object_set_new(row, "rights", all_rights_of(r->broker->conf, &login));
        free(login.name);
    }
}

bool rule_effects_add_rights(struct call *c, json_t *clients)
{
    if (admin_on_main(c->admin, add_rights, &(struct request){ .broker = c->broker, .result = clients }))
        return true;
    reply_error(c, 503, "SERVICE_UNAVAILABLE", "The node is stopping");
    return false;
}
