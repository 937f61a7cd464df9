/*
 * auth.c - the section auth: passwords, access rules and the HTTP service.
 *
 * In NanoMQ a client must pass the password list and then the HTTP service, and an access must pass the HTTP service and
 * then the rules. deny_only expresses that in Mainspring's chains, where the first answer normally decides.
 */
#include <strings.h>

#include "conf/settings/features/anonymous_access.h"
#include "conf/settings/nanomq/reader.h"

/* ---- the HTTP service ---- */

static const char *with_placeholders(struct reader *r, struct conf_value *v, bool is_login)
{
    static const char *const names[][2] = {
        { "%u", "${username}" }, { "%c", "${clientid}" },         { "%a", "${peerhost}" },     { "%r", "MQTT" },
        { "%P", "${password}" }, { "%C", "${cert_common_name}" }, { "%d", "${cert_subject}" }, { "%p", "${sockport}" },
        { "%A", "${access}" },   { "%t", "${topic}" },            { "%m", "" },
    };

    if (!is_login && strcmp(v->text, "%P") == 0) {
        remark(r, v, CONF_WARNING, "is sent empty: a password is not kept after the login");
        return "";
    }
    for (size_t i = 0; i < ARRAY_LEN(names); i++) {
        if (strcmp(v->text, names[i][0]) == 0)
            return names[i][1];
    }
    return reader_replace(r, v->text, "$", "${$}");
}

static void put_request(struct reader *r, struct conf_value *http, struct conf_value *from, struct conf_value *to,
                        const char *by_status)
{
    struct conf_value *params = take_object(r, from, "params"), *body = put_object(r, to, "body", NULL, params);
    uint64_t           timeout_ms = take_duration_ms(r, http, "timeout", 0),
             connect_ms = take_duration_ms(r, http, "connect_timeout", 0);

    copy_scalar(r, from, "url", to, "url");
    put_text(r, to, "method", strcasecmp(take_text(r, from, "method", "post"), "get") == 0 ? "get" : "post");
    copy_pairs(r, from, "headers", to, "headers");
    if (!peek(from, "headers.content-type"))
        put_text(r, to, "headers.content-type", "application/x-www-form-urlencoded");
    for (size_t i = 0; i < count_of(params); i++) {
        struct conf_value *v = take_scalar(r, params->items[i], "");

        if (v)
            conf_value_put(
                r->arena, body, view_of(params->keys[i]),
                conf_value_string(r->arena, with_placeholders(r, v, peek(to, "backend") != NULL), v->file, v->line));
    }
    put_text(r, to, "by_status", by_status);
    put_word(r, to, "request_timeout", "%llums", (unsigned long long)(timeout_ms ? timeout_ms : 5000));
    put_word(r, to, "connect_timeout", "%llums", (unsigned long long)(connect_ms ? connect_ms : 5000));
    put_client_tls(r, take_object(r, from, peek(from, "tls") ? "tls" : "ssl"), to);
}

/* NULL: the service has no such request. */
static struct conf_value *take_request(struct reader *r, struct conf_value *http, const char *name)
{
    struct conf_value *request = take_object(r, http, name);

    if (!request || *take_text(r, request, "url", ""))
        return request;
    remark(r, request, CONF_ERROR, "needs a url");
    return NULL;
}

/* ---- passwords ---- */

static void add_user(struct reader *r, struct conf_value *users, const char *name, const struct conf_value *password)
{
    struct conf_value *user = append_object(r, users, password);

    put_text(r, user, "username", name);
    put_text(r, user, "password", password->text);
}

static void put_users(struct reader *r, struct conf_value *passwords, struct conf_value *logins,
                      struct conf_value *users)
{
    for (size_t i = 0; i < count_of(passwords); i++) {
        struct conf_value *v = passwords->items[i];

        if (v->type == CONF_V_OBJECT)
            remark(r, v, CONF_ERROR, "is not a password; put a user name with a dot in quotes");
        else if (!(v->type == CONF_V_BOOL && strcmp(passwords->keys[i], "enable") == 0) && take_scalar(r, v, ""))
            add_user(r, users, passwords->keys[i], v);
    }
    for (size_t i = 0; i < count_of(logins); i++) {    /* of the flat form */
        struct conf_value *login = take_item(r, logins, i), *password = take_scalar(r, login, "password");
        const char        *name = take_text(r, login, "login", "");

        if (password)
            add_user(r, users, name, password);
        else
            remark(r, login, CONF_WARNING, "is ignored: it has no password");
    }
}

/* Judges the translated listeners that have no login of their own. */
static bool listens_beyond_loopback(struct reader *r)
{
    struct conf_value *types = peek(r->out, "listeners");

    for (size_t i = 0; i < count_of(types); i++) {
        for (size_t k = 0; k < count_of(types->items[i]); k++) {
            struct conf_value *listener = types->items[i]->items[k];
            struct view        bind = view_of(peek(listener, "bind")->text);

            if (!peek(listener, "authentication") && strcmp(peek(listener, "enable")->text, "true") == 0 &&
                !view_starts_with(bind, VIEW("127.")) && !view_starts_with(bind, VIEW("[::1]")))
                return true;
        }
    }
    return false;
}

/* NanoMQ ignores passwords unless allow_anonymous is false. Here other hosts skip them only if it is written as true.
 * Returns whether a client needs no password. */
static bool translate_allow_anonymous(struct reader *r, struct conf_value *auth, bool relies_on_passwords)
{
    const struct conf_value *written = peek(auth, "allow_anonymous");
    bool                     allows = take_bool(r, auth, "allow_anonymous", true);
    bool                     is_implied = !written || written->type != CONF_V_BOOL;

    if (allows && !is_implied)
        put_bool(r, r->out, "edge.allow_anonymous", true);
    else if (!relies_on_passwords)
        put_text(r, r->out, "edge.allow_anonymous", "auto");
    if (!is_implied || !relies_on_passwords || !listens_beyond_loopback(r))
        return allows;
    conf_report_add(r->report, CONF_INVALID, auth->file, auth->line, "auth.allow_anonymous",
                    CONF_ALLOW_ANONYMOUS_ADVICE
                    ". Otherwise every client needs one of the passwords; if that is meant, "
                    "write `auth.allow_anonymous = false`");
    return false;
}

static struct conf_value *put_http_login(struct reader *r, struct conf_value *http, struct conf_value *request,
                                         struct conf_value *chain)
{
    struct conf_value *to = append_object(r, chain, request);

    put_text(r, to, "mechanism", "password_based");
    put_text(r, to, "backend", "http");
    put_request(r, http, request, to, "decide");
    return to;
}

/* peer_cert_as_username: the certificate replaces the passwords, and the HTTP service is still asked, without a password.
 * A certificate that lacks the field is refused, because the client's own user name would stay. */
static void put_certificate_login(struct reader *r, struct conf_value *http, struct conf_value *request,
                                  struct conf_value *listener)
{
    bool               is_cn = strcmp(peek(listener, "zone")->text, "cert_cn") == 0;
    struct conf_value *chain = put_array(r, listener, "authentication"), *first = append_object(r, chain, nullptr);
    struct conf_value *checks = put_array(r, first, "checks"), *check = append_object(r, checks, nullptr), *body;

    put_text(r, first, "mechanism", "cinfo");
    put_text(r, check, "is_match", is_cn ? "is_empty_val(cert_common_name)" : "is_empty_val(cert_subject)");
    put_text(r, check, "result", "deny");
    if (!request) {
        check = append_object(r, checks, nullptr);
        put_text(r, check, "is_match", "not(is_empty_val(username))");
        put_text(r, check, "result", "allow");
        return;
    }
    body = peek(put_http_login(r, http, request, chain), "body");
    for (size_t i = 0; i < body->count; i++) {
        if (strcmp(body->items[i]->text, "${password}") == 0)
            body->items[i]->text = "";
    }
}

static void translate_certificate_logins(struct reader *r, struct conf_value *http, struct conf_value *request)
{
    struct conf_value *types = peek(r->out, "listeners");

    for (size_t i = 0; i < count_of(types); i++) {
        for (size_t k = 0; k < count_of(types->items[i]); k++) {
            if (peek(types->items[i]->items[k], "zone"))
                put_certificate_login(r, http, request, types->items[i]->items[k]);
        }
    }
}

static void translate_logins(struct reader *r, struct conf_value *auth, struct conf_value *http)
{
    struct conf_value *passwords = take_object(r, auth, "password"), *logins = take_array(r, auth, "logins");
    struct conf_value *request = take_request(r, http, "auth_req"), *chain, *to;
    bool listed =
        (passwords || logins) && take_bool(r, passwords, "enable", take_bool(r, r->in, "switch.password", true));

    translate_certificate_logins(r, http, request);
    if (!passwords && !logins && !request && !peek(auth, "allow_anonymous")) {
        put_text(r, r->out, "edge.allow_anonymous", "auto");
        return; /* the file says nothing of logins, so `ctl admit` may */
    }
    chain = put_array(r, r->out, "authentication");
    if (translate_allow_anonymous(r, auth, listed && !request && count_of(passwords) + count_of(logins) > 0)) {
        remark(r, passwords ? passwords : logins, CONF_WARNING,
               "PROTECTS NOTHING, as in NanoMQ, while auth.allow_anonymous is true");
    } else {
        to = append_object(r, chain, passwords ? passwords : auth);
        put_text(r, to, "mechanism", "password_based");
        put_text(r, to, "backend", "static");
        put_bool(r, to, "deny_only", request != NULL);
        if (listed)
            put_users(r, passwords, logins, put_array(r, to, "users"));
        else
            remark(r, passwords ? passwords : logins, CONF_WARNING, "is disabled, and PROTECTS NOTHING");
        if (listed && conf_value_at(to, "users")->count == 0)
            remark(r, passwords, CONF_WARNING, "lists no user: every client is refused");
        if (!listed && !request)
            remark(r, peek(auth, "allow_anonymous"), CONF_WARNING,
                   "PROTECTS LITTLE without auth.password: as in NanoMQ, any user name and password are accepted");
    }
    if (request)
        (void)put_http_login(r, http, request, chain);
}

/* ---- access rules, as the Erlang terms of acl.conf ---- */

static void write_string(struct reader *r, const char *text, struct buffer *out)
{
    buffer_printf(out, "\"%s\"", reader_replace(r, reader_replace(r, text, "\\", "\\\\"), "\"", "\\\""));
}

static bool write_condition(struct reader *r, const char *key, struct conf_value *v, struct buffer *out)
{
    if (!conf_value_is_scalar(v))
        return false;
    if (strcmp(v->text, "#") == 0) {
        buffer_printf(out, "all");
        return true;
    }
    buffer_printf(out, "{%s, ", key);
    write_string(r, v->text, out);
    buffer_printf(out, "}");
    return true;
}

static bool write_who(struct reader *r, struct conf_value *rule, bool may_be_empty, struct buffer *out)
{
    static const char *const simple[] = { "clientid", "username", "ipaddr" }, *const lists[] = { "ipaddrs", "and", "or" };
    bool                     ok = true;

    for (size_t i = 0; i < ARRAY_LEN(simple); i++) {
        if (peek(rule, simple[i]))
            return write_condition(r, simple[i], take_any(rule, simple[i]), out);
    }
    for (size_t i = 0; i < ARRAY_LEN(lists); i++) {
        struct conf_value *list = take_any(rule, lists[i]);

        if (!list)
            continue;
        buffer_printf(out, "{'%s', [", i == 1 ? "and" : "or");
        for (size_t k = 0; k < list->count && ok; k++) {
            buffer_printf(out, "%s", k ? ", " : "");
            ok = i == 0 ? write_condition(r, "ipaddr", list->items[k], out) : write_who(r, list->items[k], false, out);
        }
        buffer_printf(out, "]}");
        return ok && list->type == CONF_V_ARRAY && list->count > 0;
    }
    buffer_printf(out, "all");
    return may_be_empty;
}

static bool write_topics(struct reader *r, const struct conf_value *topics, struct buffer *out)
{
    for (size_t i = 0; i < topics->count; i++) {
        const char *topic = topics->items[i]->text;

        if (!conf_value_is_scalar(topics->items[i]))
            return false;
        buffer_printf(out, "%s%s", i ? ", " : "", *topic == '@' ? "{eq, " : "");
        write_string(r, topic + (*topic == '@'), out);
        buffer_printf(out, "%s", *topic == '@' ? "}" : strcmp(topic, "#") == 0 ? ", \"$SYS/#\"" : "");
    }
    return topics->type == CONF_V_ARRAY;
}

/* A key that is mistyped would widen the rule to everybody or everything. */
static bool has_only_known_keys(const struct conf_value *rule)
{
    static const char *const known[] = { "permit", "action", "topics", "clientid", "username", "ipaddr", "ipaddrs", "and", "or" };
    size_t                   found = 0;

    for (size_t i = 0; i < rule->count; i++)
        for (size_t k = 0; k < ARRAY_LEN(known); k++)
            found += strcasecmp(rule->keys[i], known[k]) == 0;
    return found == rule->count;
}

/* NanoMQ skips a rule that it cannot read. A skipped deny rule opens access, so here it is an error. */
static void write_rule(struct reader *r, struct conf_value *rule, struct buffer *out)
{
    const char        *permit = take_text(r, rule, "permit", ""), *action = take_text(r, rule, "action", "pubsub");
    struct conf_value *topics = take_any(rule, "topics");
    bool               both = strcmp(action, "pubsub") == 0, ok;

    buffer_printf(out, "{%s, ", permit);
    ok = (strcmp(permit, "allow") == 0 || strcmp(permit, "deny") == 0) && has_only_known_keys(rule) &&
         (both || strcmp(action, "publish") == 0 || strcmp(action, "subscribe") == 0) && write_who(r, rule, true, out);
    if (topics && topics->type == CONF_V_ARRAY && topics->count == 0)
        topics = NULL;
    if (ok && (topics || !both)) {
        buffer_printf(out, ", %s, [%s", both ? "all" : action, topics ? "" : "\"#\", \"$SYS/#\"");
        ok = !topics || write_topics(r, topics, out);
        buffer_printf(out, "]");
    }
    buffer_printf(out, "}.\n");
    if (!ok)
        remark(r, rule, CONF_ERROR,
               "is not a rule: it needs permit (allow, deny), and may have action (publish, subscribe, "
               "pubsub), a list of topics, and one of clientid, username, ipaddr, ipaddrs, and, or");
}

static void put_rules(struct reader *r, struct conf_value *acl, struct conf_value *sources)
{
    struct conf_value *rules = take_array(r, acl, "rules"), *to;
    struct buffer      text;

    if (!rules)
        remark(r, peek(acl, "rules"), CONF_ERROR, "must be a list in [ ]");
    buffer_init(&text);
    for (size_t i = 0; rules && i < rules->count; i++)
        write_rule(r, rules->items[i], &text);
    if (buffer_len(&text) > 0) {
        to = append_object(r, sources, rules);
        put_text(r, to, "type", "file");
        put_text(r, to, "rules", conf_arena_text(r->arena, buffer_view(&text)));
    }
    buffer_fini(&text);
}

static void put_http_source(struct reader *r, struct conf_value *http, struct conf_value *request,
                            struct conf_value *sources, const char *by_status)
{
    struct conf_value *to = append_object(r, sources, request);

    put_text(r, to, "type", "http");
    put_request(r, http, request, to, by_status);
}

static void translate_access(struct reader *r, struct conf_value *auth, struct conf_value *http)
{
    struct conf_value *acl = take_object(r, auth, "acl"), *to = put_object(r, r->out, "authorization", NULL, auth);
    struct conf_value *sources = put_array(r, to, "sources");
    struct conf_value *super = take_request(r, http, "super_req"), *request = take_request(r, http, "acl_req");
    const char        *no_match = take_text(r, auth, "no_match", "allow");
    uint64_t           cache_ms = take_duration_ms(r, http, "cache_ttl", 0);
    bool               has_rules = acl && take_bool(r, acl, "enable", true);

    if (super && request && has_rules)
        put_http_source(r, http, super, sources, "skip_next");
    else if (super)
        put_http_source(r, http, super, sources, request ? "allow_only" : has_rules ? "deny_only" : "decide");
    if (request)
        put_http_source(r, http, request, sources, has_rules ? "deny_only" : "decide");
    if (has_rules)
        put_rules(r, acl, sources);
    else
        remark(r, acl, CONF_NOTICE, "is disabled");
    if (!has_rules && !request && !super && strcmp(no_match, "allow") != 0)
        remark(r, peek(auth, "no_match"), CONF_WARNING, "PROTECTS NOTHING, as in NanoMQ, without auth.acl");
    put_text(r, to, "no_match", has_rules ? no_match : "allow");
    if (sources->count == 0) /* the file says nothing of access, so a bundle may (conf/settings/features/managed.h) */
        sources->line = conf_value_at(to, "no_match")->line = 0;
    else /* NanoMQ's rules believe every user name */
        put_bool(r, to, "require_proved_username", false);
    copy_scalar(r, auth, "deny_action", to, "deny_action");
    if (request || super)
        put_bool(r, to, "cache.enable", cache_ms > 0);
    if (cache_ms > 0)
        put_word(r, to, "cache.ttl", "%llums", (unsigned long long)cache_ms);
}

void translate_auth(struct reader *r)
{
    struct conf_value *auth = take_object(r, r->in, "auth"), *http = take_object(r, auth, "http_auth");

    if (http && !take_bool(r, http, "enable", true)) {
        remark(r, http, CONF_NOTICE, "is disabled");
        http = NULL;
    }
    remark_no_effect(r, http, "pool_size", "NanoMQ does not use it either");
    translate_logins(r, auth, http);
    translate_access(r, auth, http);
}
