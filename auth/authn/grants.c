/* grants.c - see grants.h. */
#include "auth/authn/grants.h"

#include "auth/client_acl.h"
#include "broker/lib/base/log.h"

static bool is_name(const char *s)
{
    return *s && strspn(s, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_-") == strlen(s);
}

void grants_take_attrs(struct client_info *ci, json_t *attrs)
{
    const char *name;
    json_t     *value;

    json_object_foreach(attrs, name, value) {
        if (is_name(name) && json_string_length(value) > 0)
            client_info_set_attr(ci, view_of(name), (struct view){ json_string_value(value), json_string_length(value) });
    }
}

void grants_take_override(struct client_info *ci, struct view client_id, struct view zone)
{
    if (client_id.len || zone.len)
        client_info_set_override(ci, client_id, zone);
}

bool grants_is_true(struct view text)
{
    static const char *const no[] = { "0", "false", "f", "FALSE", "False" };

    for (size_t i = 0; i < ARRAY_LEN(no); i++) {
        if (view_eq_str(text, no[i]))
            return false;
    }
    return text.len > 0;
}

static bool is_true(const json_t *v)
{
    if (json_is_string(v))
        return grants_is_true((struct view){ json_string_value(v), json_string_length(v) });
    return json_is_true(v) || json_integer_value(v) != 0;
}

bool grants_time(const json_t *seconds, uint64_t *unix_ms)
{
    double s = json_number_value(seconds);

    if (!json_is_number(seconds) || !(s >= 0 && s < 1e13))
        return false;
    *unix_ms = (uint64_t)(s * 1000);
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
