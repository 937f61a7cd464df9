/* acl_allow_all.c - finds access rules that allow everybody everything, or nobody anything. */
#include <stdlib.h>
#include <unistd.h>

#include "auth/authz/acl_builtin.h"
#include "auth/authz/acl_file.h"
#include "auth/authz/acl_raw.h"
#include "auth/dry_run.h"
#include "conf/settings/conf.h"

/* NULL: they cannot be read, which is reported elsewhere. */
static struct acl_rules *read_file_rules(const struct conf *conf, const char *setting, const char *text)
{
    bool              is_legacy = conf->profile == CONF_PROFILE_LEGACY;
    char             *path = conf_expand_path(conf, setting);
    struct acl_rules *rules = NULL;
    struct acl_error  error;

    if (*text)
        (void)!acl_text_parse(view_of(text), "rules", is_legacy, &rules, &error);
    else if (access(path, R_OK) == 0)
        (void)!acl_file_read(path, is_legacy, &rules, &error);
    free(path);
    return rules;
}

static struct acl_rules *read_stored_rules_for_all(void)
{
    json_t           *rows = acl_builtin_get(ACL_FOR_ALL, VIEW(""));
    struct acl_rules *rules = NULL;
    char              error[200];

    if (rows)
        (void)!acl_raw_read(rows, "built_in_database", ACL_BUILTIN_RULES_MAX, &rules, error, sizeof(error));
    json_decref(rows);
    return rules;
}

/* Takes over `rules`, which may be NULL. */
static bool describe_allow_all(struct acl_rules *rules, struct buffer *out)
{
    const struct acl_rule *rule = rules ? acl_rules_find_allow_all(rules) : NULL;
    bool                   is_found = rule != NULL;

    if (rule) {
        buffer_printf(out, "deny never applies, because a rule allows everybody everything: %s", acl_rules_name(rules));
        if (rule->line)
            buffer_printf(out, ":%u", rule->line);
        buffer_printf(out, ": %.*s", VIEW_ARG(rule->written));
    }
    acl_rules_free(rules);
    return is_found;
}

bool auth_dry_find_allow_all(const struct conf *conf, struct buffer *out)
{
    const struct conf_authorization *a = &conf->authorization;
    bool                             is_found = false;

    if (a->no_match != CONF_NO_MATCH_DENY)
        return false;
    for (size_t i = 0; i < a->sources_count && !is_found; i++) {
        const struct conf_authz_source *s = &a->sources[i];

        if (!s->enable || *s->precondition)
            continue;
        if (strcmp(s->type, "file") == 0)
            is_found = describe_allow_all(read_file_rules(conf, s->path, s->rules), out);
        else if (strcmp(s->type, "built_in_database") == 0)
            is_found = describe_allow_all(read_stored_rules_for_all(), out);
    }
    if (is_found || conf_key_is_set(conf, "authorization.sources"))
        return is_found;
    return describe_allow_all(read_file_rules(conf, ACL_DEFAULT_FILE, ""), out);
}

/* Takes over `rules`, which may be NULL. */
static bool may_allow(struct acl_rules *rules)
{
    bool may = rules && acl_rules_may_allow_other_hosts(rules);

    acl_rules_free(rules);
    return may;
}

bool auth_dry_may_allow_other_hosts(const struct conf *conf)
{
    const struct conf_authorization *a = &conf->authorization;
    bool                             may = a->roles_count > 0;

    for (size_t i = 0; i < a->sources_count && !may; i++) {
        const struct conf_authz_source *s = &a->sources[i];

        may = s->enable && (strcmp(s->type, "file") != 0 || may_allow(read_file_rules(conf, s->path, s->rules)));
    }
    if (may || conf_key_is_set(conf, "authorization.sources"))
        return may;
    return may_allow(read_file_rules(conf, ACL_DEFAULT_FILE, ""));
}
