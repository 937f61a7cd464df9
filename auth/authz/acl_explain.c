/* acl_explain.c - says which rule decides a request. It asks no server. */
#include "auth/authorize.h"
#include "auth/authz/acl_births.h"
#include "auth/authz/acl_file.h"
#include "auth/authz/acl_in_force.h"
#include "auth/provider.h"

enum auth_verdict auth_explain(const struct client_info *client, const struct auth_access *a, struct buffer *out)
{
    struct acl_policy  *p = acl_policy_in_force();
    struct acl_question q;
    enum acl_answer     answer;
    struct buffer       text;
    struct auth_access  seen;

    if (client->superuser) {
        buffer_printf(out, "superuser: everything is allowed\n");
        return AUTH_ALLOWED;
    }
    if (client->has_username && client_info_name_is_unproved(client))
        buffer_printf(out, "nothing has proved the user name, so no rule allows anything by it\n");
    seen = acl_mounted_access(p, client, a, &text);
    acl_question_init(&q, client, &seen, &p->settings);
    answer = acl_ask_first(p, &q, out);
    if (answer != ACL_DENY && acl_needs_births_inquiry(p, &q))
        buffer_printf(out, "servers would first be asked about the births of these certificates, and may deny them\n");
    for (unsigned i = 0; answer == ACL_IGNORE && i < p->step_count; i++)
        answer = acl_ask_step(&p->steps[i], &q, NULL, out);
    buffer_fini(&text);
    if (answer != ACL_IGNORE)
        return answer == ACL_ALLOW ? AUTH_ALLOWED : AUTH_DENIED;
    if (auth_provider_wants_access())
        buffer_printf(out, "exhook: its servers would be asked, and may decide otherwise\n");
    if (acl_no_match_allows(p, client) && !p->no_match_allows)
        buffer_printf(out, "no rule matches: allowed on a loopback listener, as authorization.no_match is not set\n");
    else
        buffer_printf(out, "no rule matches: authorization.no_match = %s\n", p->no_match_allows ? "allow" : "deny");
    return acl_no_match_allows(p, client) ? AUTH_ALLOWED : AUTH_DENIED;
}

enum status auth_explain_file(const struct conf *conf, const char *path, const struct client_info *client,
                              const struct auth_access *a, struct buffer *out)
{
    struct acl_policy  *p = acl_policy_in_force();
    struct acl_rules   *rules;
    struct acl_error    error;
    struct acl_question q;
    enum status         st = acl_file_read(path, conf->profile == CONF_PROFILE_LEGACY, &rules, &error);

    if (st != ST_OK) {
        buffer_printf(out, "%s:%u: %s\n", path, error.line, error.text);
        return st;
    }
    acl_question_init(&q, client, a, &p->settings);

    const struct acl_rule *rule = acl_rules_match(rules, &q);

    if (rule)
        acl_explain_rule(out, path, rule);
    buffer_printf(out, "%s\n", rule ? rule->allow ? "allow" : "deny" : "no rule matches");
    acl_rules_free(rules);
    return ST_OK;
}
