/* rule_differences.c - see rule_differences.h. docs/reference/sql-functions.md lists the same differences. */
#include "broker/admin/migrate/rule_differences.h"

#include <stdio.h>

#include "bridge/sql/sql_calls.h"
#include "broker/lib/expr/template.h"
#include "conf/settings/conf.h"
#include "conf/settings/hocon/edit.h"

#define EXACT_FLOATS                                                                                               \
    "writes a float exactly (21.700000000000003, 5e-05), where EMQX rounds to ten decimals (21.7, 0.00005); " \
    "float2str(x, 10) gives EMQX's text"
#define NEEDS_DIALECT "needs rule_engine.sql_dialect = emqx, which is the default only with profile = legacy"
#define JSON_TERMS "writes lists and maps as JSON, where EMQX writes Erlang terms"

/* Placeholders that are not floats: the columns of a message, and the whole result, which is JSON. */
#define NEVER_FLOATS                                                                                          \
    "payload topic clientid username id qos retain flags flags.retain node peerhost peername event timestamp " \
    "publish_received_at pub_props client_attrs user_properties"

static const struct {
    const char *name, *difference;
} functions[] = {
    { "concat", EXACT_FLOATS },
    { "join_to_string", EXACT_FLOATS },
    { "sprintf", JSON_TERMS },
    { "sprintf_s", JSON_TERMS },
    { "join_to_sql_values_string",
      "writes a quote as '' (EMQX: \\'), true, false and NULL without quotes, and floats exactly" },
    { "map_to_redis_hset_args",
      "keeps nulls, lists and maps, which EMQX leaves out, writes floats exactly (EMQX: six decimals), and fails "
      "without a map" },
};

struct inspection {
    const struct conf_value *tree, *rule;
    char                     key[440];
    struct conf_report      *report;
};

static void add_notice(const struct inspection *in, const char *subject, const char *difference)
{
    conf_report_add(in->report, CONF_NOTICE, in->rule->file ? in->rule->file : "", in->rule->line, in->key, "%s %s",
                    subject, difference);
}

static bool has_republish_default(const struct inspection *in, const char *key, const char *placeholder)
{
    const struct conf_value *actions = conf_member(in->rule, "actions");

    for (uint32_t i = 0; actions && actions->type == CONF_V_ARRAY && i < actions->count; i++) {
        const char *function = conf_member_text(actions->items[i], "function");
        const char *written = conf_member_text(conf_member(actions->items[i], "args"), key);

        if (function && strcmp(function, "republish") == 0 && (!written || strcmp(written, placeholder) == 0))
            return true;
    }
    return false;
}

static void inspect_dialect(const struct inspection *in, const struct sql *sql)
{
    const char *dependency = sql_emqx_dependency(sql);

    if (dependency)
        add_notice(in, dependency, NEEDS_DIALECT);
    if (has_republish_default(in, "qos", "${qos}") && !sql_may_select(sql, VIEW("qos"), NULL))
        add_notice(in, "republish at QoS 0 for a result without qos", NEEDS_DIALECT);
}

/* A statement that does not parse is reported by the dry run. */
static void inspect_statement(const struct inspection *in)
{
    const char *text = conf_member_text(in->rule, "sql");
    struct sql *sql = NULL;
    char        error[200], call[64];

    if (!text || sql_parse(view_of(text), error, sizeof(error), &sql) != ST_OK)
        return;
    for (size_t i = 0; i < ARRAY_LEN(functions); i++) {
        (void)snprintf(call, sizeof(call), "%s()", functions[i].name);
        if (sql_calls(sql, functions[i].name))
            add_notice(in, call, functions[i].difference);
    }
    inspect_dialect(in, sql);
    sql_free(sql);
}

static bool template_may_have_float(const char *text)
{
    struct text_template *t = template_new(view_of(text));
    bool                  may = false;

    for (size_t i = 0; !may && i < template_name_count(t); i++) {
        struct view name = template_name(t, i);
        char        word[64];

        name = view_skip(name, view_starts_with(name, VIEW(".")));
        (void)snprintf(word, sizeof(word), "%.*s", VIEW_ARG(name));
        may = name.len > 0 && !view_starts_with(name, VIEW("pub_props.")) && !conf_key_is_listed(NEVER_FLOATS, word);
    }
    template_free(t);
    return may;
}

/* Looks at all texts below `v`. The parser bounds the depth. */
static bool any_template(const struct conf_value *v, bool (*matches)(const char *text))
{
    if (conf_value_is_scalar(v))
        return matches(v->text);
    for (uint32_t i = 0; v && i < v->count; i++) {
        if (any_template(v->items[i], matches))
            return true;
    }
    return false;
}

/* An action is a function with arguments, or TYPE:NAME. NULL: there is no such action. */
static const struct conf_value *templates_of(const struct conf_value *tree, const struct conf_value *action)
{
    struct view              id;
    size_t                   colon;
    const struct conf_value *of_type;

    if (!conf_value_is_scalar(action))
        return conf_member(action, "args");
    id = view_of(action->text);
    colon = view_find(id, ':');
    of_type = conf_value_get(conf_member(tree, "actions"), (struct view){ id.p, colon });
    return conf_member(conf_value_get(of_type, view_skip(id, min_size(colon + 1, id.len))), "parameters");
}

static bool has_variable_property(const struct conf_value *args)
{
    static const char *const names[] = { "Content-Type", "Response-Topic", "Correlation-Data" };

    for (size_t i = 0; i < ARRAY_LEN(names); i++) {
        const char *text = conf_member_text(conf_member(args, "mqtt_properties"), names[i]);

        if (text && view_starts_with(view_of(text), VIEW("${")))
            return true;
    }
    return false;
}

static void inspect_actions(const struct inspection *in)
{
    const struct conf_value *actions = conf_member(in->rule, "actions");
    bool                     has_floats = false, has_properties = false;

    for (uint32_t i = 0; actions && actions->type == CONF_V_ARRAY && i < actions->count; i++) {
        const struct conf_value *templates = templates_of(in->tree, actions->items[i]);

        has_floats |= any_template(templates, template_may_have_float);
        has_properties |= has_variable_property(templates);
    }
    if (has_floats)
        add_notice(in, "an action's template", EXACT_FLOATS);
    if (has_properties)
        add_notice(in, "republish", "leaves out a property without a value, where EMQX sends the text undefined");
}

static void inspect_results(const struct inspection *in)
{
    inspect_statement(in);
    inspect_actions(in);
}

static void inspect_source(const struct inspection *in)
{
    const struct conf_value *parameters = conf_member(in->rule, "parameters");
    const char              *topic = conf_member_text(parameters, "topic");

    if (topic && *topic && !view_starts_with(view_of(topic), VIEW("$share/")) &&
        !view_starts_with(view_of(topic), VIEW("$queue/")))
        add_notice(in, topic,
                   "is subscribed by every node, so three nodes get each message three times; use a $share/ filter");
}

/* Inspects each entry of the object or list at `path`. */
static void inspect_each(const struct conf_value *tree, const char *path, void (*inspect)(const struct inspection *),
                         struct conf_report *report)
{
    const struct conf_value *entries = conf_value_at(tree, path);

    for (uint32_t i = 0; entries && !conf_value_is_scalar(entries) && i < entries->count; i++) {
        struct inspection in = { .tree = tree, .rule = entries->items[i], .report = report };

        if (conf_is_object(entries))
            (void)snprintf(in.key, sizeof(in.key), "%.30s.%.400s", path, entries->keys[i]);
        else
            (void)snprintf(in.key, sizeof(in.key), "%.30s.%u", path, i + 1);
        inspect(&in);
    }
}

void migrate_find_rule_differences(const struct conf_value *tree, struct conf_report *report)
{
    inspect_each(tree, "rule_engine.rules", inspect_results, report);
    inspect_each(tree, "sources.mqtt", inspect_source, report);
}

/* ---- across the bridge ---- */

static const char *const publisher_columns[] = { "clientid", "username", "peerhost", "peername", "client_attrs" };

static bool has_placeholder(const char *text)
{
    return strstr(text, "${") != NULL;
}

static bool template_shows_publisher(const char *text)
{
    for (const char *p = strstr(text, "${"); p; p = strstr(p + 2, "${")) {
        struct view name = view_of(p + 2 + (p[2] == '.'));

        for (size_t i = 0; i < ARRAY_LEN(publisher_columns); i++) {
            if (name.p[0] == '}' || view_starts_with(name, view_of(publisher_columns[i])))
                return true;
        }
    }
    return false;
}

static bool uses_publisher(const struct inspection *in, const struct sql *sql)
{
    const struct conf_value *actions = conf_member(in->rule, "actions");
    bool                     is_named = false, is_sent = false;

    for (size_t i = 0; i < ARRAY_LEN(publisher_columns); i++)
        is_named |= sql_names_column(sql, publisher_columns[i]);
    for (uint32_t i = 0; actions && actions->type == CONF_V_ARRAY && i < actions->count; i++) {
        const struct conf_value *templates = templates_of(in->tree, actions->items[i]);
        bool sends_all = conf_value_is_scalar(actions->items[i]) && !any_template(templates, has_placeholder);

        is_sent |= sends_all || any_template(templates, template_shows_publisher);
    }
    return is_named || (is_sent && sql_may_select(sql, VIEW("clientid"), NULL));
}

static void inspect_inputs(const struct inspection *in)
{
    const char *text = conf_member_text(in->rule, "sql");
    struct sql *sql = NULL;
    bool        has_topics = false, has_events = false;
    char        error[200];

    if (!text || sql_parse(view_of(text), error, sizeof(error), &sql) != ST_OK)
        return;
    for (size_t i = 0; i < sql_from_count(sql); i++) {
        struct view from = sql_from(sql, i);

        if (!view_starts_with(from, VIEW("$")))
            has_topics = true;
        else if (!view_starts_with(from, VIEW("$bridges/")) && !view_starts_with(from, VIEW("$sources/")))
            has_events = true;
    }
    if (has_events)
        add_notice(in, "during the move,", "the rule sees no events or $ topics of the other broker");
    if (has_topics && uses_publisher(in, sql))
        add_notice(in, "during the move,", "the rule sees the bridge as the publisher of the other broker's messages");
    sql_free(sql);
}

static void inspect_rewrite(const struct inspection *in)
{
    add_notice(in, "during the move,", "both brokers apply the rewrite, so its pattern must not match its own result");
}

void migrate_find_bridge_differences(const struct conf_value *tree, struct conf_report *report)
{
    inspect_each(tree, "rule_engine.rules", inspect_inputs, report);
    inspect_each(tree, "rewrite", inspect_rewrite, report);
}
