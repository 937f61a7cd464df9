/* cluster.c - the commands about nodes. */
#include <stdlib.h>

#include "broker/ctl/command.h"
#include "broker/lib/expr/json_text.h"

enum { REMOVAL_S = 30, REMOVAL_WITH_WAIT_S = 600, TIMEOUT_MAX_S = 1000000 };

json_t *ctl_nodes(const struct ctl_request *r)
{
    json_t *nodes;

    (void)ctl_rest_get(r, false, &nodes, "/ctl/nodes");
    return nodes;
}

/* [a,b] of those that run, or do not, in Erlang's way or JSON's. */
static json_t *names(const json_t *nodes, bool running)
{
    json_t       *out = json_array();
    size_t        i;
    const json_t *row;

    json_array_foreach(json_object_get(nodes, "data"), i, row) {
        if (json_is_true(json_object_get(row, "running")) == running)
            (void)json_array_append(out, json_object_get(row, "node"));
    }
    return out;
}

static void print_names(struct buffer *out, const char *key, json_t *list)
{
    size_t        i;
    const json_t *name;

    buffer_printf(out, "%s => [", key);
    json_array_foreach(list, i, name)
        buffer_printf(out, "%s'%s'", i ? "," : "", json_string_value(name));
    buffer_printf(out, "]");
    json_decref(list);
}

void ctl_cluster_status(const struct ctl_request *r, struct ctl_reply *reply)
{
    json_t *nodes = ctl_nodes(r);

    if (r->json) {
        ctl_print_json(reply, json_pack("{s:o, s:o}", "running_nodes", names(nodes, true), "stopped_nodes", names(nodes, false)));
    } else {
        buffer_printf(&reply->text, "Cluster status: #{");
        print_names(&reply->text, "running_nodes", names(nodes, true));
        buffer_printf(&reply->text, ",");
        print_names(&reply->text, "stopped_nodes", names(nodes, false));
        buffer_printf(&reply->text, "}\n");
    }
    json_decref(nodes);
}

static void print_node(struct buffer *out, json_t *row)
{
    static const char *const numbers[] = { "leads", "votes", "clients", "round_trip_us", "clock_ms" };

    buffer_printf(out, "%-30s %-8s role=%s address=%s", json_string_value(json_object_get(row, "node")),
                  json_is_true(json_object_get(row, "running")) ? "running" : "stopped",
                  json_string_value(json_object_get(row, "role")), json_string_value(json_object_get(row, "address")));
    for (size_t i = 0; i < ARRAY_LEN(numbers); i++)
        buffer_printf(out, " %s=%lld", numbers[i], json_integer_value(json_object_get(row, numbers[i])));
    if (json_object_get(row, "version") && json_object_get(row, "commit"))
        buffer_printf(out, " version=%s commit=%s", json_string_value(json_object_get(row, "version")),
                      json_string_value(json_object_get(row, "commit")));
    if (json_object_get(row, "fault_reason"))
        buffer_printf(out, " %s=\"%s\"", json_is_true(json_object_get(row, "withdrawn")) ? "withdrawn" : "unhealthy",
                      json_string_value(json_object_get(row, "fault_reason")));
    buffer_printf(out, "%s\n", json_is_true(json_object_get(row, "leaves")) ? " removed=true" : "");
}

/* Appends `before` and the names of the members, or only of those that do not run. Nothing if there are none. */
static void print_members(struct buffer *out, const json_t *nodes, bool only_stopped, const char *before)
{
    size_t        i;
    const json_t *row;

    json_array_foreach(json_object_get(nodes, "data"), i, row) {
        if (json_is_true(json_object_get(row, "leaves")) ||
            (only_stopped && json_is_true(json_object_get(row, "running"))))
            continue;
        buffer_printf(out, "%s%s", before, json_string_value(json_object_get(row, "node")));
        before = ", ";
    }
}

void ctl_print_nodes(const struct ctl_request *r, struct ctl_reply *reply, json_t *nodes)
{
    json_t *problem = json_incref(json_object_get(nodes, "problem"));

    ctl_print_rows(r, reply, nodes, "No nodes.", print_node);
    if (problem && !r->json)
        buffer_printf(&reply->text, "Warning: %s.\n", json_string_value(problem));
    json_decref(problem);
}

void ctl_cluster_nodes(const struct ctl_request *r, struct ctl_reply *reply)
{
    ctl_print_nodes(r, reply, ctl_nodes(r));
}

void ctl_cluster_join(const struct ctl_request *r, struct ctl_reply *reply)
{
    json_t *answer;

    reply->exit_code = ctl_rest_status(r, &answer, "POST", json_pack("{s:s}", "node", r->args[0]), "/ctl/join") >= 400;
    if (reply->exit_code == 0)
        buffer_printf(&reply->text,
                      "This node restarts now, with an empty store, and joins the cluster of %s; what it had is kept "
                      "in %s/store.before-join.\n"
                      "`ctl cluster status` says when it is there.\n",
                      r->args[0], r->node.data_dir);
    else
        buffer_printf(&reply->text, "Failed to join the cluster: %s\n", json_text_at(answer, "message"));
    json_decref(answer);
}

struct removal_options {
    bool     waits;
    uint64_t timeout_s;
};

/* From r->args[first] on. False after an answer. */
static bool read_removal_options(const struct ctl_request *r, size_t first, struct ctl_reply *reply,
                                 struct removal_options *out)
{
    *out = (struct removal_options){ .waits = false };
    for (size_t i = first; i < r->arg_count; i++) {
        char *end = NULL;

        if (strcmp(r->args[i], "--wait") == 0) {
            out->waits = true;
            continue;
        }
        if (strcmp(r->args[i], "--timeout") == 0 && ++i < r->arg_count)
            out->timeout_s = strtoull(r->args[i], &end, 10);
        if (!end || *end || out->timeout_s == 0 || out->timeout_s > TIMEOUT_MAX_S) {
            ctl_fail(reply, "Error: expected --wait, or --timeout and a number of seconds from 1 to 1000000.");
            return false;
        }
    }
    if (out->timeout_s == 0)
        out->timeout_s = out->waits ? REMOVAL_WITH_WAIT_S : REMOVAL_S;
    return true;
}

static void fail_unknown_node(const struct ctl_request *r, struct ctl_reply *reply)
{
    json_t *nodes = ctl_nodes(r);

    buffer_printf(&reply->text, "Error: there is no such node in the cluster");
    print_members(&reply->text, nodes, false, ". Its nodes are ");
    ctl_fail(reply, ".");
    json_decref(nodes);
}

static void print_stop_refusal(const struct ctl_request *r, struct buffer *out, const char *name, const char *why)
{
    json_t *nodes = ctl_nodes(r);

    buffer_printf(out, "Node %s cannot stop safely: %s", name, why);
    print_members(out, nodes, true, ".\nFirst start or reconnect ");
    buffer_printf(out, ".\n");
    json_decref(nodes);
}

static void remove_node(const struct ctl_request *r, struct ctl_reply *reply, const char *name, size_t first_option,
                        const char *done)
{
    bool                   is_self = strcmp(name, r->node.name) == 0;
    struct removal_options o;
    json_t                *answer;
    char                  *node;
    int                    status;

    if (!read_removal_options(r, first_option, reply, &o))
        return;
    node = ctl_escaped(name);
    status = ctl_rest_status(r, &answer, "DELETE", NULL, "/cluster/%s/force_leave?wait_ms=%llu&queues=%s", node,
                             (unsigned long long)o.timeout_s * 1000, o.waits && is_self ? "true" : "false");
    if (status == 200) {
        buffer_printf(&reply->text, "%s\n", done);
        if (*json_text_at(answer, "warning"))
            buffer_printf(&reply->text, "Warning: %s.\n", json_text_at(answer, "warning"));
        ctl_cluster_status(r, reply);
        if (!r->json && is_self)
            buffer_printf(&reply->text, "This node serves no clients any more. %s\n",
                          o.waits ? "Stop it now."
                                  : "Repeat the command with --wait for its action queues, then stop it.");
    } else if (status == 404) {
        ctl_fail(reply, "Error: there is no such node in a cluster of this one");
    } else {
        buffer_printf(&reply->text, "Error: %s", json_text_at(answer, "message"));
        ctl_fail(reply, ".");
    }
    json_decref(answer);
    free(node);
}

void ctl_cluster_leave(const struct ctl_request *r, struct ctl_reply *reply)
{
    remove_node(r, reply, r->node.name, 0, "Leave the cluster successfully.");
}

void ctl_cluster_force_leave(const struct ctl_request *r, struct ctl_reply *reply)
{
    remove_node(r, reply, r->args[0], 1, "Remove the node from cluster successfully.");
}

void ctl_cluster_can_stop(const struct ctl_request *r, struct ctl_reply *reply)
{
    bool                   is_named = r->arg_count > 0 && r->args[0][0] != '-';
    const char            *name = is_named ? r->args[0] : r->node.name, *why;
    struct removal_options o;
    json_t                *answer;
    char                  *node;
    int                    status;

    if (!read_removal_options(r, is_named, reply, &o))
        return;
    node = ctl_escaped(name);
    status = ctl_rest_get(r, false, &answer, "/cluster/%s/can_stop?wait_ms=%llu", node,
                          (unsigned long long)(r->arg_count > is_named ? o.timeout_s * 1000 : 0));
    why = json_text_at(answer, "reason");
    reply->exit_code = !json_is_true(json_object_get(answer, "can_stop"));
    if (status != 200)
        fail_unknown_node(r, reply);
    else if (r->json)
        ctl_print_json(reply, json_incref(answer));
    else if (reply->exit_code != 0)
        print_stop_refusal(r, &reply->text, name, why);
    else if (*why)
        buffer_printf(&reply->text, "Node %s can stop.\nWarning: %s.\n", name, why);
    else
        buffer_printf(&reply->text, "Node %s can stop.\n", name);
    json_decref(answer);
    free(node);
}
