/* grants.c - see grants.h. */
#include "auth/authn/grants.h"

#include <stdlib.h>
#include <strings.h>

#include "auth/client_acl.h"
#include "broker/lib/base/log.h"
#include "broker/lib/expr/json_text.h"

static bool is_name(const char *s)
{
    return *s && strspn(s, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_-") == strlen(s);
}

void grants_take_attrs(struct client_info *ci, json_t *attrs)
{
    const char *name;
    json_t     *value;

    json_object_foreach(attrs, name, value) {
        if (is_name(name) && json_string_length(value) > 0 &&
            strlen(json_string_value(value)) == json_string_length(value))
            client_info_set_attr(ci, view_of(name),
                                 (struct view){ json_string_value(value), json_string_length(value) });
    }
}

void grants_take_override(struct client_info *ci, struct view client_id, struct view zone)
{
    if (client_id.len || zone.len)
        client_info_set_override(ci, client_id, zone);
}

bool grants_is_true(struct view text)
{
    size_t digits = 0;
    bool   above_zero = false;

    if (view_eq_str(text, "t") || view_eq_str(text, "\1")) /* PostgreSQL's boolean, MySQL's BIT(1) */
        return true;
    if (text.len == 4 && strncasecmp(text.p, "true", 4) == 0)
        return true;
    for (; digits < text.len && text.p[digits] >= '0' && text.p[digits] <= '9'; digits++)
        above_zero = above_zero || text.p[digits] != '0';
    return above_zero && digits == text.len;
}

static bool is_true(const json_t *v)
{
    return json_is_string(v) ? grants_is_true(json_string_view(v)) : json_is_true(v) || json_integer_value(v) > 0;
}

/* EMQX also takes a number that is written as a string. */
static bool read_seconds(const json_t *v, double *out)
{
    struct view text = json_string_view(v);
    char       *end = NULL;

    *out = json_number_value(v);
    if (text.len == 0 || strspn(text.p, "+-.0123456789eE") != text.len)
        return json_is_number(v);
    *out = strtod(text.p, &end);
    return end == text.p + text.len;
}

bool grants_time(const json_t *seconds, uint64_t *unix_ms)
{
    static const double last_s = 1e13;
    double              s;

    if (!read_seconds(seconds, &s))
        return false;
    *unix_ms = s < 0.001 ? 1 : (uint64_t)((s < last_s ? s : last_s) * 1000); /* 0 would mean "never" */
    return true;
}

enum verdict grants_take(struct auth_login *l, const json_t *from, const json_t *acl, uint64_t expires_unix_ms)
{
    struct client_info *ci = l->client;
    struct client_acl  *rules = NULL;
    char                error[160];

    if (acl) {
        if (client_acl_read(acl, ci, expires_unix_ms, &rules, error, sizeof(error)) != ST_OK) {
            log_limited(LOG_WARN, client_info_log(ci), "login_acl_unreadable reason=\"%s\"", error);
            return login_refuse(l, REFUSED_BAD_ACL);
        }
        client_info_set_acl(ci, rules);
    }
    ci->superuser = is_true(json_object_get(from, "is_superuser"));
    grants_take_attrs(ci, json_object_get(from, "client_attrs"));
    client_info_set_expires(ci, expires_unix_ms);
    return VERDICT_ACCEPT;
}
