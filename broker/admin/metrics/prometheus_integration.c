/* prometheus_integration.c - figures of rules, actions and connectors: a family for each figure, a line for each id. */
#include <stdio.h>

#include "bridge/bridge.h"
#include "broker/admin/api/api.h"
#include "broker/admin/metrics/figures.h"
#include "broker/admin/queries/together.h"
#include "broker/admin/settings/settings.h"
#include "broker/core/broker.h"

static bool is_gauge(const char *name)
{
    static const char *const gauges[] = {
        "enable",        "status",          "inflight",         "queuing",
        "queuing_bytes", "failed_records",  "dead_letters",     "queuing_unreplicated",
        "state_bytes",   "state_max_bytes", "state_clock_bytes"
    };

    for (size_t i = 0; i < ARRAY_LEN(gauges); i++)
        if (strcmp(name, gauges[i]) == 0)
            return true;
    return strstr(name, "rate") != NULL;
}

/* { id: { figure: number } }, all with the same figures. Takes it over. */
static void put_by_id(struct figures *f, const char *what, json_t *all)
{
    json_t     *first = json_object_iter_value(json_object_iter(all)), *values, *unused;
    const char *figure, *id;

    json_object_foreach(first, figure, unused) {
        char name[64], full[96], label[800];

        figures_underscores(figure, name, sizeof(name));
        (void)snprintf(full, sizeof(full), "%s_%s", what, name);
        figures_family(f, full, is_gauge(name) ? "gauge" : "counter", "By id.");
        json_object_foreach(all, id, values)
            figures_sample(f, figures_label(label, sizeof(label), "id", id),
                           json_number_value(json_object_get(values, figure)));
    }
    json_decref(all);
}

static json_t *figures_of(const struct broker *b, enum bridge_part part)
{
    json_t *parts = bridge_parts(b, part, VIEW_NONE), *all = json_object(), *one;
    size_t  i;

    json_array_foreach(parts, i, one) {
        const char *status = json_string_value(json_object_get(one, "status"));
        json_t     *figures = NULL;
        char        id[600];

        (void)snprintf(id, sizeof(id), "%s:%s", json_string_value(json_object_get(one, "type")),
                       json_string_value(json_object_get(one, "name")));
        if (part == BRIDGE_ACTIONS)
            figures = bridge_action_metrics(view_of(id));
        figures = figures ? figures : json_object();
        (void)json_object_set_new(figures, "enable", json_integer(json_is_true(json_object_get(one, "enable"))));
        (void)json_object_set_new(figures, "status", json_integer(strcmp(status, "connected") == 0));
        (void)json_object_set_new(all, id, figures);
    }
    json_decref(parts);
    return all;
}

/* Also of rules that are off, which have no counters. */
static void put_rules_enabled(struct figures *f, const struct conf_rule_engine *engine)
{
    char label[800];

    figures_family(f, "rule_enable", "gauge", "1: the rule is enabled.");
    for (size_t i = 0; i < engine->rules_count; i++)
        figures_sample(f, figures_label(label, sizeof(label), "id", engine->rules[i].id), engine->rules[i].enable);
}

static void put_integration(struct call *c)
{
    struct figures f = figures_begin(c);
    json_t        *actions = figures_of(c->broker, BRIDGE_ACTIONS), *connectors = figures_of(c->broker, BRIDGE_CONNECTORS);

    figures_one(&f, "rules_count", "gauge", "Rules.", (long long)c->conf->rule_engine.rules_count);
    figures_one(&f, "schema_registrys_count", "gauge", "Schemas.",
                (long long)c->conf->schema_registry.schemas_count); /* so spelt */
    figures_one(&f, "actions_count", "gauge", "Actions.", (long long)json_object_size(actions));
    figures_one(&f, "connectors_count", "gauge", "Connectors.", (long long)json_object_size(connectors));
    put_rules_enabled(&f, &c->conf->rule_engine);
    put_by_id(&f, "rule", bridge_rule_metrics());
    put_by_id(&f, "action", actions);
    put_by_id(&f, "connector", connectors);
}

void api_prometheus_integration(struct call *c)
{
    settings_change(c, put_integration);
    together_figures(c);
    figures_as_json_if_asked(c);
}

/* ---- validations and transformations: EMQX labels both with validation_name ---- */

void api_prometheus_gates(struct call *c)
{
    static const char *const names[] = { "matched", "succeeded", "failed" };
    bool                     transforms = strstr(c->route->path, "transformation") != NULL;
    const char              *what = transforms ? "message_transformation" : "schema_validation", *name;
    struct figures           f = figures_begin(c);
    json_t                  *all = bridge_gate_metrics(transforms), *one;

    for (size_t i = 0; i < ARRAY_LEN(names); i++) {
        char family[64], label[800];

        (void)snprintf(family, sizeof(family), "%s_%s", what, names[i]);
        figures_family(&f, family, "counter", "Messages, by name.");
        json_object_foreach(all, name, one)
            figures_sample(&f, figures_label(label, sizeof(label), "validation_name", name),
                           json_number_value(json_object_get(one, names[i])));
    }
    json_decref(all);
    together_figures(c);
    figures_as_json_if_asked(c);
}
