/* acl_step.c - see acl_step.h. */
#include "auth/authz/acl_step.h"

#include "auth/authz/acl_builtin.h"
#include "auth/client_acl.h"
#include "auth/directory_name.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/expr/variform.h"

struct auth_access acl_mounted_access(const struct acl_policy *p, const struct client_info *client,
                                      const struct auth_access *a, struct buffer *text)
{
    struct auth_access seen = *a;

    buffer_init(text);
    if (p->settings.include_mountpoint && client_info_mountpoint(client).len > 0) {
        buffer_append_view(text, client_info_mountpoint(client));
        buffer_append_view(text, a->topic);
        seen.topic = buffer_view(text);
    }
    return seen;
}

/* ---- one step ---- */

static enum variform_kind variable(void *arg, struct view name, struct buffer *out)
{
    const struct client_info *client = arg;
    char                      number[64];
    struct view               value;

    if (client_info_lookup(client, name, number, sizeof(number), &value)) {
        buffer_append_view(out, value);
        return VARIFORM_TEXT;
    }
    if (client_info_lookup_list(client, name, &value)) {
        buffer_append_view(out, value);
        return VARIFORM_LIST;
    }
    return VARIFORM_UNDEFINED;
}

static enum variform_kind proved_variable(void *client, struct view name, struct buffer *out)
{
    return client_info_name_is_unproved(client) && client_info_is_claim(client, name) ? VARIFORM_UNDEFINED
                                                                                      : variable(client, name, out);
}

static enum variform_kind directory_variable(void *client, struct view name, struct buffer *out)
{
    return variable(client, view_eq_str(name, "username") ? VIEW("client_attrs." DIRECTORY_NAME_ATTR) : name, out);
}

static bool precondition_holds(const struct acl_step *s, const struct client_info *client, variform_lookup_fn *lookup)
{
    struct buffer out;
    char          error[160];
    bool          holds;

    if (!s->precondition)
        return true;
    buffer_init(&out);
    holds = variform_eval(s->precondition, lookup, (void *)(uintptr_t)client, &out, error, sizeof(error)) == ST_OK &&
            view_eq_str(buffer_view(&out), "true");
    buffer_fini(&out);
    return holds;
}

enum standing acl_standing_in(const struct acl_step *s, const struct client_info *client)
{
    if (acl_who_matches(s->who, client, false) && precondition_holds(s, client, proved_variable))
        return STANDING_FULL;

    bool is_directory_user = directory_user_of(client).len > 0;
    bool has_other_name = directory_name_of(client).len > 0;

    if (!(is_directory_user || client_info_name_is_unproved(client)) || !acl_who_matches(s->who, client, true))
        return STANDING_NONE;
    if (has_other_name && precondition_holds(s, client, directory_variable))
        return STANDING_CLAIMED;
    return precondition_holds(s, client, variable) ? STANDING_CLAIMED : STANDING_NONE;
}

bool acl_step_asks_server(const struct acl_step *s, const struct client_info *client)
{
    return s->ops && s->ops != &acl_builtin_source && acl_standing_in(s, client) != STANDING_NONE;
}

void acl_explain_rule(struct buffer *why, const char *where, const struct acl_rule *rule)
{
    if (!why)
        return;
    if (rule->line)
        buffer_printf(why, "%s:%u: %.*s\n", where, rule->line, VIEW_ARG(rule->written));
    else
        buffer_printf(why, "%s: %.*s\n", where, VIEW_ARG(rule->written));
}

enum acl_answer acl_ask_step(const struct acl_step *s, struct acl_question *q, struct auth_question *inquiry,
                             struct buffer *why)
{
    const struct acl_rule *rule;
    enum standing          standing = acl_standing_in(s, q->client);
    bool                   is_claimed = standing == STANDING_CLAIMED;

    if (standing == STANDING_NONE)
        return ACL_IGNORE;
    if (s->ops) {
        enum acl_answer answer = s->ops->ask(s->state, q, inquiry, why);

        return is_claimed && answer == ACL_ALLOW ? ACL_IGNORE : answer;
    }
    rule = s->rules ? acl_rules_match(s->rules, q) : NULL;    /* NULL: the node stops, its source is closed */
    if (!rule || (is_claimed && rule->allow))
        return ACL_IGNORE;
    acl_explain_rule(why, acl_rules_name(s->rules), rule);
    return rule->allow ? ACL_ALLOW : ACL_DENY;
}

/* ---- the rules a login brought ---- */

static bool login_rule_matches(const struct client_acl_rule *r, const struct acl_question *q)
{
    const struct auth_access *a = q->access;

    return (a->action == AUTH_PUBLISH ? r->publish && (a->retain ? r->retained : r->unretained) : r->subscribe) &&
           (r->qos & 1u << a->qos) && !(r->allow && r->is_by_name && client_info_name_is_unproved(q->client)) &&
           acl_topic_matches(q, r->topic, r->exact, view_find(r->topic, '$') < r->topic.len, r->allow);
}

enum acl_answer acl_ask_login(const struct client_acl *acl, const struct acl_question *q, struct buffer *why)
{
    if (!acl)
        return ACL_IGNORE;
    if (acl->expires_unix_ms && clock_unix_ms() >= acl->expires_unix_ms) {
        if (why)
            buffer_printf(why, "client_info: the rules of the login have expired\n");
        return ACL_DENY;
    }
    for (unsigned i = 0; i < acl->count; i++) {
        const struct client_acl_rule *r = &acl->rules[i];

        if (!login_rule_matches(r, q))
            continue;
        if (why)
            buffer_printf(why, "client_info: rule %u: %s %s%.*s\n", i + 1, r->allow ? "allow" : "deny",
                          r->exact ? "eq " : "", VIEW_ARG(r->topic));
        return r->allow ? ACL_ALLOW : ACL_DENY;
    }
    if (acl->closed && why)
        buffer_printf(why, "client_info: the login allows nothing else\n");
    return acl->closed && !q->name.p ? ACL_DENY : ACL_IGNORE;
}

enum acl_answer acl_judge_rows(const struct client_acl *rows, const struct acl_question *q)
{
    return acl_ask_login(rows, q, NULL);
}

/* ---- the node's own rules ---- */

bool acl_own_rules_deny(const struct acl_policy *p, struct acl_question *q, struct buffer *why)
{
    enum acl_answer answer = acl_ask_login(client_info_acl(q->client), q, why);

    for (unsigned i = 0; answer == ACL_IGNORE && i < p->step_count; i++) {
        if (!p->steps[i].ops || p->steps[i].ops == &acl_builtin_source)
            answer = acl_ask_step(&p->steps[i], q, NULL, why);
    }
    return answer == ACL_DENY;
}
