/* acl_raw.c - the rows client_acl.c reads, compiled. */
#include "auth/authz/acl_raw.h"

#include <stdlib.h>

#include "auth/client_acl.h"

static void add(struct acl_builder *b, const struct client_acl_rule *from)
{
    struct acl_topic *topic = acl_builder_topic(b, from->topic);
    struct acl_rule   rule = {
          .allow = from->allow,
          .actions = (uint8_t)(from->publish << AUTH_PUBLISH | from->subscribe << AUTH_SUBSCRIBE),
          .qos = from->qos,
          .retain = (uint8_t)((from->unretained ? ACL_RETAIN_NO : 0) | (from->retained ? ACL_RETAIN_YES : 0)),
          .topics = topic,
    };

    topic->exact |= from->exact;
    /* No topic filter covers all $ topics [MQTT-4.7.2-1]. Releases before 0.7.0 read this as a topic name. */
    if (!from->allow && !topic->exact && view_eq_str(from->topic, "$*")) {
        rule.any_dollar_topic = true;
        rule.topics = NULL;
    }
    rule.written = arena_printf(acl_builder_arena(b), "%s %s %s%.*s", from->allow ? "allow" : "deny",
                                from->publish && from->subscribe ? "all"
                                : from->publish                  ? "publish"
                                                                 : "subscribe",
                                from->exact ? "eq " : "", VIEW_ARG(from->topic));
    acl_builder_add(b, &rule);
}

enum status acl_raw_read(const json_t *rules, const char *name, unsigned rules_max, struct acl_rules **out, char *error,
                         size_t error_size)
{
    struct client_acl  *rows;
    struct acl_builder *b;
    enum status         st = client_acl_read_up_to(rules, rules_max, &rows, error, error_size);

    if (st != ST_OK)
        return st;
    b = acl_builder_new(name);
    for (unsigned i = 0; i < rows->count; i++)
        add(b, &rows->rules[i]);
    client_acl_free(rows);
    *out = acl_builder_finish(b);
    return ST_OK;
}
