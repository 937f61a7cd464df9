/* client_acl.c - rules as JSON become rows; those about somebody else are left out. */
#include "auth/client_acl.h"

#include <arpa/inet.h>
#include <stdio.h>
#include <stdlib.h>

#include "auth/acl_topic_check.h"
#include "auth/client_info.h"
#include "broker/lib/base/text/netmask.h"
#include "broker/lib/expr/json_text.h"
#include "broker/lib/expr/regex.h"

enum { QOS_ALL = 1 | 2 | 4 };

/* Gathers rules and their text; both move into one block at the end. */
struct reading {
    const struct client_info *client;
    struct client_acl        *acl;
    unsigned                  rules_max;
    struct buffer             text;    /* topics, one behind the other */
    char                     *error;
    size_t                    error_size;
};

static bool complain(struct reading *r, const char *what, const char *key)
{
    (void)snprintf(r->error, r->error_size, "acl: %s%s%s", key, *key ? " " : "", what);
    return false;
}

/* For rules that a server sent about one client. Those for anybody are checked when they are compiled. */
static bool is_wrong_topic(const struct reading *r, struct view topic)
{
    struct buffer why = { 0 };
    bool          is_wrong = r->client && !acl_topic_check(topic, &why);

    if (is_wrong)
        log_limited(LOG_WARN, client_info_log(r->client), "acl_topic_invalid topic=\"%.*s\"",
                    (int)min_size(topic.len, 200), topic.p);
    buffer_fini(&why);
    return is_wrong;
}

static bool add(struct reading *r, const json_t *topic, struct client_acl_rule rule)
{
    struct view v = { json_string_value(topic), json_string_length(topic) };
    size_t      start = buffer_len(&r->text);

    if (!json_is_string(topic) || v.len == 0 || v.len > UINT16_MAX)
        return complain(r, "is not a topic", "topic");
    if (r->acl->count == r->rules_max) {
        (void)snprintf(r->error, r->error_size, "acl: has more than %u rules; each topic counts as one", r->rules_max);
        return false;
    }
    rule.exact = view_starts_with(v, VIEW("eq "));
    if (rule.exact)
        v = view_skip(v, 3);
    if (rule.exact || !is_wrong_topic(r, v))
        buffer_append_view(&r->text, v);
    else if (rule.allow)
        return true;
    else
        acl_topic_widen(v, &r->text);
    rule.topic.len = buffer_len(&r->text) - start;
    r->acl = mem_realloc(r->acl, sizeof(*r->acl) + (r->acl->count + 1) * sizeof(rule));
    r->acl->rules[r->acl->count++] = rule;
    return true;
}

static bool add_topics(struct reading *r, const json_t *topics, struct client_acl_rule rule)
{
    size_t  i;
    json_t *topic;

    if (!json_is_array(topics))
        return add(r, topics, rule);
    json_array_foreach(topics, i, topic) {
        if (!add(r, topic, rule))
            return false;
    }
    return true;
}

/* ---- the old form ---- */

static bool read_old(struct reading *r, const json_t *acl)
{
    static const struct {
        const char *key;
        bool        publish, subscribe;
    } lists[] = { { "pub", true, false }, { "sub", false, true }, { "all", true, true } };

    r->acl->closed = true;
    for (size_t i = 0; i < ARRAY_LEN(lists); i++) {
        const json_t           *topics = json_object_get(acl, lists[i].key);
        struct client_acl_rule rule = { .allow = true, .qos = QOS_ALL, .retained = true, .unretained = true };

        rule.publish = lists[i].publish;
        rule.subscribe = lists[i].subscribe;
        if (topics && !add_topics(r, topics, rule))
            return false;
    }
    return true;
}

/* ---- the new form ---- */

static bool read_permission(struct reading *r, const json_t *o, struct client_acl_rule *rule)
{
    struct view permission = json_view_at(o, "permission"), action = json_view_at(o, "action");
    bool        all = view_eq_str(action, "all");

    rule->allow = view_eq_str(permission, "allow");
    rule->publish = all || view_eq_str(action, "publish") || view_eq_str(action, "pub");
    rule->subscribe = all || view_eq_str(action, "subscribe") || view_eq_str(action, "sub");
    if (!rule->allow && !view_eq_str(permission, "deny"))
        return complain(r, "is neither allow nor deny", "permission");
    if (!rule->publish && !rule->subscribe)
        return complain(r, "is none of publish, subscribe, all", "action");
    return true;
}

static bool add_qos(struct client_acl_rule *rule, const json_t *v)
{
    json_int_t qos = json_is_string(v) ? strtoll(json_string_value(v), NULL, 10) : json_integer_value(v);

    if ((!json_is_integer(v) && !json_is_string(v)) || qos < 0 || qos > 2)
        return false;
    rule->qos |= (uint8_t)(1 << qos);
    return true;
}

static bool read_qos(struct reading *r, const json_t *v, struct client_acl_rule *rule)
{
    size_t  i;
    json_t *item;

    rule->qos = v ? 0 : QOS_ALL;
    if (!v)
        return true;
    if (!json_is_array(v))
        return add_qos(rule, v) || complain(r, "is not 0, 1 or 2", "qos");
    json_array_foreach(v, i, item) {
        if (!add_qos(rule, item))
            return complain(r, "is not 0, 1 or 2", "qos");
    }
    return true;
}

static bool read_retain(struct reading *r, const json_t *v, struct client_acl_rule *rule)
{
    bool all = !v || (json_is_string(v) && strcmp(json_string_value(v), "all") == 0);
    bool yes = json_is_true(v) || (json_is_string(v) && strcmp(json_string_value(v), "true") == 0) ||
               (json_is_integer(v) && json_integer_value(v) == 1);
    bool no = json_is_false(v) || (json_is_string(v) && strcmp(json_string_value(v), "false") == 0) ||
              (json_is_integer(v) && json_integer_value(v) == 0);

    rule->retained = all || yes;
    rule->unretained = all || no;
    return all || yes || no || complain(r, "is none of true, false, all", "retain");
}

enum concern { CONCERNED, NOT_CONCERNED, NOT_READABLE };

static enum concern check_regex(const json_t *pattern, struct view subject)
{
    struct regex     *re;
    char              error[80];
    enum regex_result result;

    if (!json_is_string(pattern) ||
        regex_compile(view_of(json_string_value(pattern)), error, sizeof(error), &re) != ST_OK)
        return NOT_READABLE;
    result = regex_search(re, subject, 0, NULL);
    regex_free(re);
    return result == REGEX_MATCH ? CONCERNED : NOT_CONCERNED;
}

static enum concern check_network(const json_t *network, const struct client_info *client)
{
    struct netmask mask;

    if (!json_is_string(network) || !netmask_parse(view_of(json_string_value(network)), &mask))
        return NOT_READABLE;
    return netmask_contains(&mask, &client->peer_host) ? CONCERNED : NOT_CONCERNED;
}

static enum concern check_equal(const json_t *wanted, struct view value)
{
    if (!json_is_string(wanted))
        return NOT_READABLE;
    return view_eq(value, (struct view){ json_string_value(wanted), json_string_length(wanted) }) ? CONCERNED
                                                                                                  : NOT_CONCERNED;
}

static bool checks_next_condition(enum concern so_far, bool skips_unreadable)
{
    return so_far == CONCERNED || (so_far == NOT_READABLE && skips_unreadable);
}

/* Is the rule about this client? */
static enum concern check_who(const struct client_info *ci, const json_t *o, bool skips_unreadable)
{
    const struct {
        const char *key;
        struct view value;
    } patterns[] = { { "username_re", ci->username },
                     { "clientid_re", ci->client_id },
                     { "zone_re", view_of(ci->zone) },
                     { "listener_re", view_of(ci->listener) } },
      texts[] = { { "zone", view_of(ci->zone) }, { "listener", view_of(ci->listener) } };
    enum concern  answer = CONCERNED;
    const json_t *v = json_object_get(o, "ipaddr");

    if (v)
        answer = check_network(v, ci);
    for (size_t i = 0; checks_next_condition(answer, skips_unreadable) && i < ARRAY_LEN(patterns); i++) {
        v = json_object_get(o, patterns[i].key);
        if (v)
            answer = check_regex(v, patterns[i].value);
    }
    for (size_t i = 0; checks_next_condition(answer, skips_unreadable) && i < ARRAY_LEN(texts); i++) {
        v = json_object_get(o, texts[i].key);
        if (v)
            answer = check_equal(v, texts[i].value);
    }
    return answer;
}

/* Rules for whoever comes cannot have conditions on who it is. */
static enum concern check_unconditional(const json_t *o)
{
    static const char *const conditions[] = { "ipaddr",      "username_re", "clientid_re", "zone_re",
                                              "listener_re", "zone",        "listener" };

    for (size_t i = 0; i < ARRAY_LEN(conditions); i++)
        if (json_object_get(o, conditions[i]))
            return NOT_READABLE;
    return CONCERNED;
}

static bool read_rule(struct reading *r, const json_t *o)
{
    struct client_acl_rule rule = { 0 };
    const json_t          *topics = json_object_get(o, "topic");

    if (!json_is_object(o))
        return complain(r, "is not an object", "rule");
    if (!read_permission(r, o, &rule) || !read_qos(r, json_object_get(o, "qos"), &rule) ||
        !read_retain(r, json_object_get(o, "retain"), &rule))
        return false;
    switch (r->client ? check_who(r->client, o, false) : check_unconditional(o)) {
    case NOT_READABLE:  return complain(r, "has a condition that cannot be read", "rule");
    case NOT_CONCERNED: return true;
    case CONCERNED:     break;
    }
    rule.is_by_name = json_object_get(o, "username_re") != NULL;
    return add_topics(r, topics ? topics : json_object_get(o, "topics"), rule);
}

static bool read_new(struct reading *r, const json_t *acl)
{
    size_t  i;
    json_t *rule;

    json_array_foreach(acl, i, rule) {
        if (!read_rule(r, rule))
            return false;
    }
    return true;
}

/* ---- both ---- */

/* Rules and their text in one block. */
static struct client_acl *pack(const struct reading *r)
{
    size_t             rules = sizeof(*r->acl) + r->acl->count * sizeof(r->acl->rules[0]);
    struct view        text = buffer_view(&r->text);
    struct client_acl *acl = mem_alloc(rules + text.len);
    const char        *at = (char *)acl + rules;

    memcpy(acl, r->acl, rules);
    if (text.len)
        memcpy((char *)acl + rules, text.p, text.len);
    for (unsigned i = 0; i < acl->count; i++) {
        acl->rules[i].topic.p = at;
        at += acl->rules[i].topic.len;
    }
    return acl;
}

static enum status read_acl(const json_t *acl, struct reading r, uint64_t expires_unix_ms, struct client_acl **out)
{
    bool ok;

    r.acl = mem_zalloc(sizeof(*r.acl));
    r.acl->expires_unix_ms = expires_unix_ms;
    buffer_init(&r.text);
    if (json_is_array(acl))
        ok = read_new(&r, acl);
    else if (json_is_object(acl))
        ok = read_old(&r, acl);
    else
        ok = complain(&r, "is neither a list nor an object", "");
    if (ok)
        *out = pack(&r);
    buffer_fini(&r.text);
    free(r.acl);
    return ok ? ST_OK : ST_INVALID;
}

enum status client_acl_read(const json_t *acl, const struct client_info *client, uint64_t expires_unix_ms,
                            struct client_acl **out, char *error, size_t error_size)
{
    struct reading r = { .client = client, .rules_max = CLIENT_ACL_RULES_MAX, .error = error, .error_size = error_size };

    return read_acl(acl, r, expires_unix_ms, out);
}

enum status client_acl_read_up_to(const json_t *acl, unsigned rules_max, struct client_acl **out, char *error,
                                  size_t error_size)
{
    return read_acl(acl, (struct reading){ .rules_max = rules_max, .error = error, .error_size = error_size }, 0, out);
}

struct client_acl *client_acl_read_as_denial(const json_t *rule, const struct client_info *client)
{
    struct reading         r = { .client = client, .acl = mem_zalloc(sizeof(*r.acl)), .rules_max = CLIENT_ACL_RULES_MAX };
    struct client_acl_rule denial = { 0 };
    const json_t          *topics = json_object_get(rule, "topic");
    json_t                *all_topics = json_string("#");
    struct client_acl     *acl;

    (void)read_permission(&r, rule, &denial);
    denial.allow = false;
    if (!denial.publish && !denial.subscribe)
        denial.publish = denial.subscribe = true;
    if (!read_qos(&r, json_object_get(rule, "qos"), &denial))
        denial.qos = QOS_ALL;
    if (!read_retain(&r, json_object_get(rule, "retain"), &denial))
        denial.retained = denial.unretained = true;
    if (check_who(client, rule, true) != NOT_CONCERNED &&
        !add_topics(&r, topics ? topics : json_object_get(rule, "topics"), denial)) {
        r.acl->count = 0;
        buffer_clear(&r.text);
        (void)add(&r, all_topics, denial);
    }
    acl = pack(&r);
    json_decref(all_topics);
    buffer_fini(&r.text);
    free(r.acl);
    return acl;
}

void client_acl_free(struct client_acl *acl)
{
    free(acl);
}
