/* upgrade_notices.c - see upgrade_notices.h. */
#include "bridge/upgrade_notices.h"

#include <stdio.h>

#include "bridge/rules/gate_parts.h"
#include "bridge/sql/sql_calls.h"
#include "broker/lib/expr/template.h"
#include "conf/settings/conf.h"

#define ESCAPED "text in a JSON template is escaped, and quoted if it is not JSON"

struct notices {
    const struct conf  *conf;
    struct conf_report *report;
    struct buffer       changes; /* of one setting */
};

static void add_change(struct notices *n, const char *text)
{
    buffer_printf(&n->changes, "%s%s", buffer_len(&n->changes) > 0 ? "; " : "", text);
}

/* Takes the statement, which is NULL if it cannot be read. */
static void add_statement(struct notices *n, struct sql *sql)
{
    if (sql)
        sql_describe_upgrade(sql, &n->changes);
    sql_free(sql);
}

static void report_changes(struct notices *n, const char *section, const char *name)
{
    char key[600];

    (void)snprintf(key, sizeof(key), strchr(name, '.') ? "%s.\"%.400s\"" : "%s.%.400s", section, name);
    if (buffer_len(&n->changes) > 0)
        conf_report_at(n->report, n->conf, CONF_NOTICE, key, "after the upgrade, its results may change: %.*s",
                       VIEW_ARG(buffer_view(&n->changes)));
    buffer_clear(&n->changes);
}

/* ---- templates ---- */

static bool any_text(const struct conf_value *v, bool (*fits)(const char *text))
{
    if (conf_value_is_scalar(v))
        return fits(v->text);
    for (size_t i = 0; v && i < v->count; i++) {
        if (any_text(v->items[i], fits))
            return true;
    }
    return false;
}

static bool is_json_template(const char *text)
{
    struct text_template *t = template_new(view_of(text));
    bool                  is_json = template_is_json(t);

    template_free(t);
    return is_json;
}

static bool is_form_type(const char *text)
{
    return strcasestr(text, "x-www-form-urlencoded") != nullptr;
}

static bool is_form_with_values(const char *text)
{
    return strchr(text, '=') && strstr(text, "${");
}

static bool sends_form(const struct conf *conf, const struct conf_value *action)
{
    const struct conf_value *name = conf_value_get(action, VIEW("connector"));
    const struct conf_value *parameters = conf_value_get(action, VIEW("parameters"));
    const struct conf_value *connector =
        conf_value_is_scalar(name) ? conf_value_get(conf_value_get(conf->connectors, VIEW("http")), view_of(name->text))
                                   : nullptr;

    return any_text(conf_value_get(parameters, VIEW("body")), is_form_with_values) &&
           (any_text(parameters, is_form_type) || any_text(connector, is_form_type));
}

/* MongoDB's documents were escaped before. */
static void report_actions(struct notices *n, const char *type, const struct conf_value *actions)
{
    char section[200];

    (void)snprintf(section, sizeof(section), "actions.%s", type);
    for (size_t i = 0; actions->type == CONF_V_OBJECT && i < actions->count; i++) {
        const struct conf_value *action = actions->items[i];

        if (any_text(strcmp(type, "mongodb") == 0 ? conf_value_get(action, VIEW("fallback_actions")) : action,
                     is_json_template))
            add_change(n, ESCAPED);
        else if (strcmp(type, "http") == 0 && sends_form(n->conf, action))
            add_change(n, "a value in a form body is percent-encoded");
        report_changes(n, section, actions->keys[i]);
    }
}

/* ---- statements ---- */

static void report_rule(struct notices *n, const struct conf_rule *r)
{
    struct sql *sql = nullptr;
    char        unused[8];

    (void)!sql_parse(view_of(r->sql), unused, sizeof(unused), &sql);
    add_statement(n, sql);
    if (any_text(r->actions, is_json_template))
        add_change(n, ESCAPED);
    report_changes(n, "rule_engine.rules", r->id);
}

static void report_gates(struct notices *n)
{
    char section[80], number[24], unused[8];

    for (size_t i = 0; i < n->conf->schema_validation.validations_count; i++) {
        const struct conf_validation *v = &n->conf->schema_validation.validations[i];

        (void)snprintf(section, sizeof(section), "schema_validation.validations.%zu.checks", i + 1);
        for (size_t k = 0; k < v->checks_count; k++) {
            struct sql *sql = nullptr;

            if (v->checks[k].type == CONF_CHECK_SQL)
                (void)!sql_parse_check(view_of(v->checks[k].sql), unused, sizeof(unused), &sql);
            add_statement(n, sql);
            (void)snprintf(number, sizeof(number), "%zu", k + 1);
            report_changes(n, section, number);
        }
    }
    for (size_t i = 0; i < n->conf->message_transformation.transformations_count; i++) {
        add_statement(
            n, transformation_parse(&n->conf->message_transformation.transformations[i], unused, sizeof(unused)));
        (void)snprintf(number, sizeof(number), "%zu", i + 1);
        report_changes(n, "message_transformation.transformations", number);
    }
}

void upgrade_notices_report(const struct conf *conf, struct conf_report *report)
{
    struct notices n = { .conf = conf, .report = report };

    if (strcmp(conf->rule_engine.sql_dialect, "standard") != 0)
        return;
    for (size_t i = 0; i < conf->rule_engine.rules_count; i++)
        report_rule(&n, &conf->rule_engine.rules[i]);
    report_gates(&n);
    for (size_t i = 0; conf->actions && conf->actions->type == CONF_V_OBJECT && i < conf->actions->count; i++)
        report_actions(&n, conf->actions->keys[i], conf->actions->items[i]);
    buffer_fini(&n.changes);
}
