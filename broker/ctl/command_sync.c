/* command_sync.c - `ctl conf cluster_sync ...`: whether all nodes have the same settings, and where they do not. */
#include "broker/ctl/command.h"
#include "broker/lib/expr/json_text.h"

static bool all_have_it(const json_t *nodes, const char *field, const char *text)
{
    size_t  i;
    json_t *node;

    json_array_foreach((json_t *)(uintptr_t)nodes, i, node) {
        if (json_object_get(node, field) && strcmp(json_text_at(node, field), text) != 0)
            return false;
    }
    return true;
}

static void print_nodes(struct buffer *out, const json_t *nodes)
{
    size_t  i;
    json_t *node;

    json_array_foreach((json_t *)(uintptr_t)nodes, i, node) {
        buffer_printf(out, "%-30s %-8s ", json_text_at(node, "node"), json_text_at(node, "status"));
        if (json_object_get(node, "tnx_id")) /* only a node that answers tells these */
            buffer_printf(out, "tnx_id=%lld version=%s build=%s ", json_integer_value(json_object_get(node, "tnx_id")),
                          json_text_at(node, "version"), json_text_at(node, "build"));
        buffer_printf(out, "feature_level=%lld role=%s\n", json_integer_value(json_object_get(node, "feature_level")),
                      json_text_at(node, "role"));
    }
}

static void print_differences(struct buffer *out, const json_t *rows)
{
    size_t      i;
    const char *node;
    json_t     *row, *value;

    if (json_array_size(rows) > 0)
        buffer_printf(out, "Inconsistent keys, by the files, environment or command line of each node:\n");
    json_array_foreach((json_t *)(uintptr_t)rows, i, row) {
        buffer_printf(out, "%s\n", json_text_at(row, "key"));
        json_object_foreach(json_object_get(row, "values"), node, value)
            buffer_printf(out, "  %-28s: %s\n", node, json_is_string(value) ? json_string_value(value) : "(none)");
    }
}

void ctl_conf_sync_status(const struct ctl_request *r, struct ctl_reply *reply)
{
    json_t       *answer = NULL;
    const json_t *nodes, *first, *drift;

    if (!ctl_rest(r, reply, &answer, "GET", NULL, "/cluster/settings"))
        return;
    if (r->json) {
        ctl_print_json(reply, answer);
        return;
    }
    nodes = json_object_get(answer, "nodes");
    first = json_array_get(nodes, 0);
    print_nodes(&reply->text, nodes);
    drift = json_object_get(answer, "drift");
    for (size_t i = 0; i < json_array_size(drift); i++)
        buffer_printf(&reply->text, "Warning: %s\n", json_text_at(json_array_get(drift, i), "message"));
    if (all_have_it(nodes, "status", "in_sync") && json_array_size(drift) == 0)
        buffer_printf(&reply->text, "All configuration synchronized(tnx_id=%lld) successfully\n",
                      json_integer_value(json_object_get(answer, "tnx_id")));
    else if (!all_have_it(nodes, "status", "in_sync"))
        buffer_printf(
            &reply->text,
            "Not all nodes have tnx_id=%lld: one that runs takes it over by itself, or its log says why not.\n",
            json_integer_value(json_object_get(answer, "tnx_id")));
    if (!all_have_it(nodes, "version", json_text_at(first, "version")) ||
        !all_have_it(nodes, "build", json_text_at(first, "build")))
        buffer_printf(&reply->text, "Not all nodes run the same build.\n");
    print_differences(&reply->text, json_object_get(answer, "differences"));
    json_decref(answer);
}

void ctl_conf_sync_inspect(const struct ctl_request *r, struct ctl_reply *reply)
{
    json_t *answer = NULL;
    char   *escaped = ctl_escaped(r->args[0]);

    if (ctl_rest(r, reply, &answer, "GET", NULL, "/cluster/settings/%s", escaped))
        ctl_print_json(reply, answer);
    free(escaped);
}
