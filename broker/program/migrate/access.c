/* access.c - compares whom the two brokers admit. The bridge is a superuser, so the more permissive broker decides. */
#include <ctype.h>

#include "broker/program/migrate/steps.h"

#define BUILT_IN_RULES "/authorization/sources/built_in_database/rules/"

/* Secrets are missing, because both APIs hide them. */
static const char *const compared_fields[] = {
    "user_id_type",
    "password_hash_algorithm.name",
    "password_hash_algorithm.salt_position",
    "precondition",
    "url",
    "endpoint",
    "server",
    "database",
    "query",
    "cmd",
    "collection",
    "base_dn",
    "algorithm",
    "no_match",
    "enable_authn",
    "mountpoint",
    "access_rules",
    "ssl_options.verify",
    "ssl_options.fail_if_no_peer_cert",
    "ssl_options.enable_crl_check",
    "peer_cert_as_username",
    "peer_cert_as_clientid",
    "use_username_as_clientid",
    "clientid_override",
};

struct access {
    struct move *move;
    enum side    side;
    json_t      *entries; /* { name: text }; the other broker must have each */
    json_t      *fields;  /* { name: text }; compared if both have it, since an API may omit a default */
};

static void append_entry(struct access *a, const char *name, const char *text)
{
    const char *before = json_text_at(a->entries, name);

    (void)json_object_set_new(a->entries, name, json_sprintf("%s%s%s", before, *before ? ", " : "", text));
}

static void read_fields(struct access *a, const char *name, json_t *section)
{
    for (size_t i = 0; i < ARRAY_LEN(compared_fields); i++) {
        json_t *value = json_at(section, compared_fields[i]);

        if (value && !json_is_null(value))
            (void)json_object_set_new(a->fields, move_text(a->move, "%s.%s", name, compared_fields[i]),
                                      json_string(move_json_text(a->move, value)));
    }
}

static void read_authenticator(struct access *a, json_t *entry)
{
    struct move *m = a->move;
    const char  *id = json_text_at(entry, "id");
    json_t      *users = NULL, *user;
    size_t       i;

    append_entry(a, "authentication", id);
    read_fields(a, move_text(m, "authentication.%s", id), entry);
    if (strstr(id, "built_in_database"))
        users =
            move_list(m, a->side, move_text(m, "/authentication/%s/users", move_escape(m, id)), "user_id is_superuser");
    json_array_foreach(users, i, user)
        append_entry(a, move_text(m, "the login %s", json_text_at(user, "user_id")),
                     json_is_true(json_at(user, "is_superuser")) ? "superuser" : "user");
}

/* Empty for all levels. The APIs return a condition as it was written: in any order, or as one number or text. */
static const char *qos_condition(struct move *m, json_t *rule)
{
    const char *given = move_json_text(m, json_at(rule, "qos")), *levels = "";

    for (const char *level = "012"; *level; level++) {
        if (!*given || strchr(given, *level))
            levels = move_text(m, "%s %c", levels, *level);
    }
    return strcmp(levels, " 0 1 2") == 0 ? "" : move_text(m, " (QoS%s)", levels);
}

static const char *retain_condition(struct move *m, json_t *rule)
{
    const char *given = move_json_text(m, json_at(rule, "retain"));

    if (!*given || strcmp(given, "all") == 0 || strcmp(json_text_at(rule, "action"), "subscribe") == 0)
        return "";
    return strcmp(given, "true") == 0 || strcmp(given, "1") == 0 ? " (retained)" : " (not retained)";
}

static void read_rules(struct access *a, const char *whose, json_t *row)
{
    const char *name = move_text(a->move, "the access rules of %s%s%s", whose, json_text_at(row, "username"),
                                 json_text_at(row, "clientid"));
    json_t     *rule;
    size_t      i;

    json_array_foreach(json_at(row, "rules"), i, rule)
        append_entry(a, name,
                     move_text(a->move, "%s %s %s%s%s", json_text_at(rule, "permission"), json_text_at(rule, "action"),
                               json_text_at(rule, "topic"), qos_condition(a->move, rule),
                               retain_condition(a->move, rule)));
}

/* Without comments and white space. */
static void read_access_file(struct access *a, const char *text)
{
    char  *bare = arena_alloc(&a->move->arena, strlen(text) + 1);
    size_t len = 0;
    bool   is_quoted = false;

    for (const char *p = text; *p; p++) {
        is_quoted ^= *p == '"';
        if (!is_quoted && *p == '%')
            p += strcspn(p, "\r\n") - 1;
        else if (is_quoted || !isspace((unsigned char)*p))
            bare[len++] = *p;
    }
    bare[len] = '\0';
    append_entry(a, "acl.conf", bare);
}

static void read_access_source(struct access *a, json_t *source)
{
    const char *type = json_text_at(source, "type");
    json_t     *rows, *row;
    size_t      i;

    append_entry(a, "authorization.sources", type);
    read_fields(a, move_text(a->move, "authorization.sources.%s", type), source);
    if (strcmp(type, "file") == 0)
        read_access_file(a, json_text_at(source, "rules"));
    if (strcmp(type, "built_in_database") != 0)
        return;
    rows = move_list(a->move, a->side, BUILT_IN_RULES "users", "username rules");
    (void)json_array_extend(rows, move_list(a->move, a->side, BUILT_IN_RULES "clients", "clientid rules"));
    json_array_foreach(rows, i, row)
        read_rules(a, json_at(row, "username") ? "user " : "client ", row);
    read_rules(a, "all", move_get(a->move, a->side, BUILT_IN_RULES "all"));
}

static void read_enabled(struct access *a, json_t *list, void (*read_entry)(struct access *, json_t *))
{
    for (size_t i = 0; i < json_array_size(list); i++) {
        if (!json_is_false(json_at(json_array_get(list, i), "enable")))
            read_entry(a, json_array_get(list, i));
    }
}

static void read_ban(struct access *a, json_t *ban)
{
    append_entry(a, move_text(a->move, "the ban of %s %s", json_text_at(ban, "as"), json_text_at(ban, "who")),
                 "banned");
}

/* A zone can change a client's identity. EMQX's API hides the settings of zones, so only the name is compared. */
static void read_zone(struct access *a, const char *name, json_t *listener)
{
    const char *zone = json_text_at(listener, "zone");

    if (!*zone || strcmp(zone, "default") == 0)
        return;
    append_entry(a, name, move_text(a->move, "zone %s", zone));
    if (a->side == EMQX)
        move_print(a->move, "Not compared: zones.%s of %s, because EMQX does not show it. Compare it in the files.",
                   zone, name);
}

/* Access rules and mountpoints may use these attributes. */
static void read_client_attribute(struct access *a, json_t *entry)
{
    append_entry(a, move_text(a->move, "the client attribute %s", json_text_at(entry, "set_as_attr")),
                 json_text_at(entry, "expression"));
}

static void read_listener(struct access *a, const char *name, json_t *listener)
{
    size_t own_count = json_array_size(json_at(listener, "authentication"));

    if (json_is_false(json_at(listener, "enable")))
        return;
    read_fields(a, name, listener);
    read_zone(a, name, listener);
    if (strcmp(move_json_text(a->move, json_at(listener, "enable_authn")), "false") == 0)
        append_entry(a, name, "open without a login");
    if (own_count > 0)
        append_entry(a, name, move_text(a->move, "%zu authenticators of its own", own_count));
}

static struct access read_access(struct move *m, enum side side)
{
    struct access a = { m, side, move_own(m, json_object()), move_own(m, json_object()) };
    json_t       *settings = move_settings(m, side), *of_type, *listener;
    const char   *type, *name;

    read_enabled(&a, move_get(m, side, "/authentication"), read_authenticator);
    read_enabled(&a, json_at(move_get(m, side, "/authorization/sources"), "sources"), read_access_source);
    read_enabled(&a, move_list(m, side, "/banned", "as who"), read_ban);
    read_fields(&a, "authorization", json_at(settings, "authorization"));
    read_fields(&a, "mqtt", json_at(settings, "mqtt"));
    read_enabled(&a, json_at(settings, "mqtt.client_attrs_init"), read_client_attribute);
    json_object_foreach(json_at(settings, "listeners"), type, of_type) {
        json_object_foreach(of_type, name, listener)
            read_listener(&a, move_text(m, "listeners.%s.%s", type, name), listener);
    }
    return a;
}

/* A URL may contain a secret. */
static const char *shown_value(const json_t *values, const char *name)
{
    if (!json_object_get(values, name))
        return "none";
    return strstr(json_text_at(values, name), "://") ? "its own URL" : json_text_at(values, name);
}

unsigned move_compare_access(struct move *m, bool must_agree)
{
    struct access there = read_access(m, EMQX), here = read_access(m, MAINSPRING);
    json_t       *names, *value;
    const char   *name;
    unsigned      count = 0;

    json_object_foreach(there.fields, name, value) {
        if (json_object_set(here.entries, name, json_object_get(here.fields, name)) == 0)
            (void)json_object_set(there.entries, name, value);
    }
    names = move_own(m, json_copy(there.entries));
    (void)json_object_update(names, here.entries);
    json_object_foreach(names, name, value) {
        if (json_equal(json_object_get(there.entries, name), json_object_get(here.entries, name)))
            continue;
        count++;
        (must_agree ? move_obstacle : move_print)(m, "Access differs in %s. EMQX: %.800s. Mainspring: %.800s.", name,
                                                  shown_value(there.entries, name), shown_value(here.entries, name));
    }
    return count;
}
