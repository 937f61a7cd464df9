/* acl_role.c - conditions become a tree of struct acl_who. */
#include "auth/authz/acl_role.h"

#include <stdio.h>
#include <stdlib.h>

#include "auth/authz/acl_file.h"
#include "auth/authz/acl_raw.h"
#include "auth/client_acl.h"
#include "auth/directory_name.h"
#include "broker/lib/expr/regex.h"

struct reading {
    struct acl_builder *builder;
    char               *error;
    size_t              error_size;
};

static struct acl_who *who_new(struct reading *r, enum acl_who_kind kind)
{
    struct acl_who *who = arena_alloc(acl_builder_arena(r->builder), sizeof(*who));

    *who = (struct acl_who){ .kind = kind };
    return who;
}

static struct acl_who *complain(struct reading *r, const char *key, const char *what)
{
    (void)snprintf(r->error, r->error_size, "match: %s %s", key, what);
    return NULL;
}

/* ---- patterns ---- */

/* Text as part of a regular expression; '*' is anything. */
static void append_pattern(struct buffer *out, const char *text)
{
    for (; *text; text++) {
        if (*text == '*')
            buffer_append(out, ".*", 2);
        else
            buffer_printf(out, strchr("\\^$.|?+()[]{}", *text) ? "\\%c" : "%c", *text);
    }
}

/* OU=press somewhere in a subject such as CN=d1,OU=press,O=Renata (RFC 2253): behind a comma that is not part of a name. */
static void append_unit(struct buffer *out, const char *unit)
{
    struct buffer escaped;

    buffer_init(&escaped);
    for (; *unit; unit++)
        buffer_printf(&escaped, strchr(",+\"\\<>;", *unit) ? "\\%c" : "%c", *unit);
    buffer_append(&escaped, "", 1);
    buffer_printf(out, "(?:^|(?<!\\\\)[,+])OU=");
    for (const char *p = buffer_view(&escaped).p; *p; p++) {
        if (*p == '*')
            buffer_printf(out, "(?:[^,+\\\\]|\\\\.)*");
        else
            buffer_printf(out, strchr("\\^$.|?+()[]{}", *p) ? "\\%c" : "%c", *p);
    }
    buffer_printf(out, "(?:$|[,+])");
    buffer_fini(&escaped);
}

static struct acl_who *read_pattern(struct reading *r, const char *key, const char *text)
{
    struct acl_who *who = who_new(r, ACL_WHO_REGEX);
    struct buffer   pattern;
    bool            unit = strcmp(key, "cert_ou") == 0;
    char            error[120];
    enum status     st;

    who->field = view_of(unit ? "cert_subject" : strcmp(key, "group") == 0 ? "client_attrs.group" : key);
    who->field = arena_copy(acl_builder_arena(r->builder), who->field);
    if (!unit && !strchr(text, '*')) {
        who->kind = ACL_WHO_TEXT;
        who->text = arena_copy(acl_builder_arena(r->builder), view_of(text));
        return who;
    }
    buffer_init(&pattern);
    if (unit) {
        append_unit(&pattern, text);
    } else {
        buffer_printf(&pattern, "(?s)\\A");
        append_pattern(&pattern, text);
        buffer_printf(&pattern, "\\z");
    }
    st = acl_builder_regex(r->builder, buffer_view(&pattern), &who->regex, error, sizeof(error));
    buffer_fini(&pattern);
    return st == ST_OK ? who : complain(r, key, error);
}

/* ---- conditions ---- */

static bool is_condition(const char *key)
{
    static const char *const names[] = {
        "clientid",     "username",    "zone",         "listener",     "group",       "cert_common_name", "cert_ou",
        "cert_subject", "cert_issuer", "cert_san.dns", "cert_san.uri", "cert_san.ip", "cert_san.email",
    };

    for (size_t i = 0; i < ARRAY_LEN(names); i++)
        if (strcmp(key, names[i]) == 0)
            return true;
    return strncmp(key, "client_attrs.", sizeof("client_attrs.") - 1) == 0;
}

/* Any kind of alternative name. */
static struct acl_who *read_any_san(struct reading *r, const char *text)
{
    static const char *const kinds[] = { "cert_san.uri", "cert_san.dns", "cert_san.ip", "cert_san.email" };
    struct acl_who          *any = who_new(r, ACL_WHO_OR);

    for (size_t i = 0; i < ARRAY_LEN(kinds); i++) {
        struct acl_who *one = read_pattern(r, kinds[i], text);

        if (!one)
            return NULL;
        one->next = any->parts;
        any->parts = one;
    }
    return any;
}

/* A distinguished name also selects the members of that LDAP group, whatever its letter case and its spaces behind commas. */
static struct acl_who *read_directory_group(struct reading *r, const char *text)
{
    struct acl_who *any = who_new(r, ACL_WHO_OR), *member = who_new(r, ACL_WHO_REGEX);
    struct buffer   pattern = { 0 };
    char           *copy = mem_strdup(text), error[120];
    enum status     st;

    buffer_printf(&pattern, "(*UTF)(?im)^");
    for (char *rest = copy, *part; (part = strsep(&rest, ",")) != NULL;) {
        append_pattern(&pattern, part + strspn(part, " "));
        buffer_printf(&pattern, rest ? ", *" : "$");
    }
    st = acl_builder_regex(r->builder, buffer_view(&pattern), &member->regex, error, sizeof(error));
    buffer_fini(&pattern);
    free(copy);
    if (st != ST_OK)
        return complain(r, "group", error);
    member->field = VIEW("client_attrs." DIRECTORY_GROUPS_ATTR);
    member->next = read_pattern(r, "group", text);
    any->parts = member;
    return member->next ? any : NULL;
}

static struct acl_who *read_one(struct reading *r, const char *key, const struct conf_value *v)
{
    struct acl_who *who;

    if (!conf_value_is_scalar(v))
        return complain(r, key, "is neither a text nor a list of texts");
    if (strcmp(key, "ipaddr") == 0) {
        who = who_new(r, ACL_WHO_NETWORK);
        return netmask_parse(view_of(v->text), &who->network) ? who : complain(r, key, "is no address or network");
    }
    if (strcmp(key, "cert_san") == 0)
        return read_any_san(r, v->text);
    if (strcmp(key, "group") == 0 && strchr(v->text, '='))
        return read_directory_group(r, v->text);
    return is_condition(key) ? read_pattern(r, key, v->text) : complain(r, key, "is no condition known here");
}

/* A value, or any of a list. */
static struct acl_who *read_condition(struct reading *r, const char *key, const struct conf_value *v)
{
    struct acl_who *any;

    if (v->type != CONF_V_ARRAY)
        return read_one(r, key, v);
    any = who_new(r, ACL_WHO_OR);
    for (uint32_t i = 0; i < v->count; i++) {
        struct acl_who *one = read_one(r, key, v->items[i]);

        if (!one)
            return NULL;
        one->next = any->parts;
        any->parts = one;
    }
    return any;
}

/* {a = 1, client_attrs { site = west }}: all of them. */
static bool read_object(struct reading *r, const char *prefix, const struct conf_value *object, struct acl_who *all)
{
    char key[256];

    for (uint32_t i = 0; i < object->count; i++) {
        struct acl_who *one;

        (void)snprintf(key, sizeof(key), "%s%s%s", prefix, *prefix ? "." : "", object->keys[i]);
        if (object->items[i]->type == CONF_V_OBJECT) {
            if (!read_object(r, key, object->items[i], all))
                return false;
            continue;
        }
        one = read_condition(r, key, object->items[i]);
        if (!one)
            return false;
        one->next = all->parts;
        all->parts = one;
    }
    return true;
}

enum status acl_role_match(struct acl_builder *b, const struct conf_value *match, struct acl_who **who, char *error,
                           size_t error_size)
{
    struct reading  r = { b, error, error_size };
    struct acl_who *any = who_new(&r, ACL_WHO_OR);
    bool            list = match && match->type == CONF_V_ARRAY;
    uint32_t        count = list ? match->count : 1;

    if (!match || (!list && match->type != CONF_V_OBJECT)) {
        (void)snprintf(error, error_size, "wants match { ... }: a role without conditions is nobody's");
        return ST_INVALID;
    }
    for (uint32_t i = 0; i < count; i++) {
        const struct conf_value *object = list ? match->items[i] : match;
        struct acl_who          *all = who_new(&r, ACL_WHO_AND);

        if (object->type != CONF_V_OBJECT || object->count == 0) {
            (void)snprintf(error, error_size, "match: wants at least one condition");
            return ST_INVALID;
        }
        if (!read_object(&r, "", object, all))
            return ST_INVALID;
        all->next = any->parts;
        any->parts = all;
    }
    *who = any;
    return ST_OK;
}

/* ---- rules ---- */

enum status acl_role_rules(const char *name, const struct conf_value *rules, bool legacy, struct acl_rules **out,
                           char *error, size_t error_size)
{
    struct acl_error bad;
    struct buffer    text;
    json_t          *json;
    enum status      st;

    if (!rules) {
        (void)snprintf(error, error_size, "wants rules");
        return ST_INVALID;
    }
    if (conf_value_is_scalar(rules)) {
        st = acl_text_parse(view_of(rules->text), name, legacy, out, &bad);
        if (st != ST_OK)
            (void)snprintf(error, error_size, "rules, line %u: %s", bad.line, bad.text);
        return st;
    }
    buffer_init(&text);
    conf_value_print(rules, &text, false);
    json = json_loadb(buffer_view(&text).p, buffer_len(&text), 0, NULL);
    st = acl_raw_read(json, name, CLIENT_ACL_RULES_MAX, out, error, error_size);
    json_decref(json);
    buffer_fini(&text);
    return st;
}
