/* rebalance.c - clients sent to other nodes, in EMQX's words. */
#include <stdlib.h>

#include "broker/ctl/command.h"
#include "broker/lib/expr/json_text.h"

/* ---- options ---- */

enum option_kind { NUMBER, SECONDS_OR_RATE, TEXT, LIST };

static const struct option {
    const char      *word;
    const char      *key;
    enum option_kind kind;
} options[] = {
    { "--wait-health-check", "wait_health_check", SECONDS_OR_RATE },
    { "--redirect-to", "redirect_to", TEXT },
    { "--conn-evict-rate", "conn_evict_rate", SECONDS_OR_RATE },
    { "--conn-evict-rpc-timeout", "conn_evict_rpc_timeout", SECONDS_OR_RATE },
    { "--abs-conn-threshold", "abs_conn_threshold", SECONDS_OR_RATE },
    { "--rel-conn-threshold", "rel_conn_threshold", NUMBER },
    { "--migrate-to", "migrate_to", LIST },
    { "--nodes", "nodes", LIST },
    { "--wait-takeover", "wait_takeover", SECONDS_OR_RATE },
    { "--sess-evict-rate", "sess_evict_rate", SECONDS_OR_RATE },
    { "--sess-evict-rpc-timeout", "sess_evict_rpc_timeout", SECONDS_OR_RATE },
    { "--abs-sess-threshold", "abs_sess_threshold", SECONDS_OR_RATE },
    { "--rel-sess-threshold", "rel_sess_threshold", NUMBER },
    { "--timeout", "timeout", SECONDS_OR_RATE },
};

static const struct option *find_option(const char *word)
{
    for (size_t i = 0; i < ARRAY_LEN(options); i++) {
        if (strcmp(options[i].word, word) == 0)
            return &options[i];
    }
    return NULL;
}

/* Names by spaces. */
static json_t *list_of(struct view text)
{
    json_t *list = json_array();

    while (text.len > 0) {
        size_t len = view_find(text, ' ');

        if (len > 0)
            (void)json_array_append_new(list, json_stringn(text.p, len));
        text = view_skip(text, len < text.len ? len + 1 : len);
    }
    return list;
}

/* NULL: it is none. */
static json_t *value_of(enum option_kind kind, const char *text)
{
    char  *end;
    double number;

    if (kind == TEXT)
        return json_string(text);
    if (kind == LIST)
        return list_of(view_of(text));
    number = strtod(text, &end);
    if (end == text || *end || number < 0 || number > 1e9)
        return NULL;
    return kind == NUMBER ? json_real(number) : json_integer((json_int_t)number);
}

/* NULL after an answer. */
static json_t *read_options(const struct ctl_request *r, struct ctl_reply *reply, bool *evacuation)
{
    json_t *all = json_object();

    for (size_t i = 0; i < r->arg_count; i++) {
        const struct option *o = find_option(r->args[i]);
        json_t              *value;

        if (strcmp(r->args[i], "--evacuation") == 0) {
            *evacuation = true;
            continue;
        }
        value = o && i + 1 < r->arg_count ? value_of(o->kind, r->args[i + 1]) : NULL;
        if (!value) {
            buffer_printf(&reply->text, "Invalid argument: %s\n", r->args[i]);
            reply->exit_code = 1;
            json_decref(all);
            return NULL;
        }
        (void)json_object_set_new(all, o->key, value);
        i++;
    }
    return all;
}

/* ---- commands ---- */

/* `kind` is "" or "/evacuation". False after an answer. */
static bool start_on_node(const struct ctl_request *r, struct ctl_reply *reply, const char *node, const char *kind,
                          json_t *given)
{
    char       *escaped = ctl_escaped(node);
    json_t     *answer = NULL;
    bool        goes_on = !(*kind || r->is_dry_run) ||
                   ctl_preview(r, reply, "POST", json_incref(given), "/load_rebalance/%s%s/start", escaped, kind);
    const char *why;

    if (goes_on &&
        ctl_rest_status(r, &answer, "POST", json_incref(given), "/load_rebalance/%s%s/start", escaped, kind) != 200) {
        why = json_text_at(answer, "message");
        if (strcmp(why, "no_nodes_to_evacuate_to") == 0)
            why = "there is no other node; --redirect-to says where clients should go";
        buffer_printf(&reply->text, "Rebalance%s start error: %s\n", *kind ? "(evacuation)" : "", why);
        reply->exit_code = 1;
    }
    json_decref(answer);
    free(escaped);
    return goes_on && reply->exit_code == 0;
}

/* What nodes that are to be balanced do, each of them does by itself. */
static bool start_all(const struct ctl_request *r, struct ctl_reply *reply, json_t *given)
{
    json_t *nodes = ctl_nodes(r), *row;
    bool    is_started = true;
    size_t  i;

    json_array_foreach(json_object_get(nodes, "data"), i, row) {
        if (is_started && json_is_true(json_object_get(row, "running")))
            is_started = start_on_node(r, reply, json_text_at(row, "node"), "", given);
    }
    json_decref(nodes);
    return is_started;
}

void ctl_rebalance_start(const struct ctl_request *r, struct ctl_reply *reply)
{
    bool    evacuation = false;
    json_t *given = read_options(r, reply, &evacuation);

    if (!given)
        return;
    if (evacuation ? start_on_node(r, reply, r->node.name, "/evacuation", given) : start_all(r, reply, given))
        buffer_printf(&reply->text, "Rebalance%s started\n", evacuation ? "(evacuation)" : "");
    json_decref(given);
}

static void print_drained(const json_t *answer, struct buffer *out)
{
    if (json_object_get(answer, "needed_because"))
        buffer_printf(out, "The node is drained, but the cluster needs it: %s.",
                      json_text_at(answer, "needed_because"));
    else
        buffer_printf(out, "The node is drained and can be stopped.");
    buffer_printf(out, " `ctl rebalance stop` ends the drain.\n");
}

/* A drain has the consequences of an evacuation, except the last one: it ends with the process. It needs no other
 * node, and neither does an evacuation that redirects. */
static bool preview_drain(const struct ctl_request *r, struct ctl_reply *reply)
{
    char         *node = ctl_escaped(r->node.name);
    bool          goes_on = ctl_preview(r, reply, "POST", json_pack("{s:s}", "redirect_to", "any"), "/load_rebalance/%s/evacuation/start", node);
    struct buffer all = reply->consequences;
    struct view   text = buffer_view(&all);
    const char   *end = text.len > 0 ? memrchr(text.p, '\n', text.len - 1) : NULL;

    buffer_init(&reply->consequences);
    if (end)
        buffer_append(&reply->consequences, text.p, (size_t)(end + 1 - text.p));
    buffer_fini(&all);
    free(node);
    return goes_on;
}

void ctl_drain(const struct ctl_request *r, struct ctl_reply *reply)
{
    bool    ignored;
    json_t *given = read_options(r, reply, &ignored), *answer;

    if (!given || !preview_drain(r, reply)) {
        json_decref(given);
        return;
    }
    reply->exit_code = ctl_rest_status(r, &answer, "POST", given, "/ctl/drain") != 200;
    if (reply->exit_code == 0)
        print_drained(answer, &reply->text);
    else
        buffer_printf(&reply->text, "Error: the drain is not complete: %s\n", json_text_at(answer, "message"));
    json_decref(answer);
}

static bool is_at_it(const json_t *status)
{
    return strcmp(json_string_value(json_object_get(status, "status")), "enabled") == 0;
}

void ctl_rebalance_stop(const struct ctl_request *r, struct ctl_reply *reply)
{
    char   *node = ctl_escaped(r->node.name);
    json_t *status = NULL;

    if (ctl_rest(r, reply, &status, "GET", NULL, "/load_rebalance/status") && !is_at_it(status))
        buffer_printf(&reply->text, "Rebalance is already disabled\n");
    else if (status && ctl_rest(r, reply, NULL, "POST", NULL, "/load_rebalance/%s/stop", node))
        buffer_printf(&reply->text, "Rebalance%s stopped\n",
                      strcmp(json_text_at(status, "process"), "evacuation") == 0 ? "(evacuation)" : "");
    json_decref(status);
    free(node);
}

static void print_status(struct buffer *out, const json_t *status)
{
    const json_t *stats = json_object_get(status, "stats");

    if (json_object_get(status, "failed_invitations"))
        buffer_printf(out, "Invitations that could not be stored: %lld\n",
                      json_integer_value(json_object_get(status, "failed_invitations")));
    if (!is_at_it(status)) {
        buffer_printf(out, "Rebalance disabled\n");
        return;
    }
    buffer_printf(out, "Rebalance type: %s\nRebalance state: %s\nCoordinator node: %s\n",
                  json_text_at(status, "process"), json_text_at(status, "state"),
                  json_text_at(status, "coordinator_node"));
    buffer_printf(out, "Connection eviction rate: %lld connections/second\nConnection goal: %lld\n",
                  json_integer_value(json_object_get(status, "connection_eviction_rate")),
                  json_integer_value(json_object_get(status, "connection_goal")));
    buffer_printf(out, "Channel statistics:\n  current_connected: %lld\n  initial_connected: %lld\n",
                  json_integer_value(json_object_get(stats, "current_connected")),
                  json_integer_value(json_object_get(stats, "initial_connected")));
    if (json_object_get(stats, "queued_records"))
        buffer_printf(out, "Records of actions that other nodes are still to get: %lld\n",
                      json_integer_value(json_object_get(stats, "queued_records")));
}

void ctl_rebalance_node_status(const struct ctl_request *r, struct ctl_reply *reply)
{
    char   *node = ctl_escaped(r->arg_count ? r->args[0] : "");
    json_t *status = NULL;

    if (ctl_rest(r, reply, &status, "GET", NULL, "/load_rebalance/status?node=%s", node) && r->json)
        ctl_print_json(reply, json_incref(status));
    else if (status)
        print_status(&reply->text, status);
    json_decref(status);
    free(node);
}

void ctl_rebalance_status(const struct ctl_request *r, struct ctl_reply *reply)
{
    static const char *const lists[] = { "evacuations", "rebalances" };
    json_t                  *all;
    size_t                   i;
    const json_t            *status;

    if (!ctl_rest(r, reply, &all, "GET", NULL, "/load_rebalance/global_status"))
        return;
    for (size_t k = 0; !r->json && k < ARRAY_LEN(lists); k++) {
        json_array_foreach(json_object_get(all, lists[k]), i, status) {
            buffer_printf(&reply->text, "----------------------------------------\nNode '%s':\n",
                          json_text_at(status, "node"));
            print_status(&reply->text, status);
        }
    }
    if (r->json)
        ctl_print_json(reply, json_incref(all));
    json_decref(all);
}

void ctl_eviction_status(const struct ctl_request *r, struct ctl_reply *reply)
{
    json_t *status = NULL;

    if (ctl_rest(r, reply, &status, "GET", NULL, "/node_eviction/status"))
        buffer_printf(&reply->text, "Eviction status: %s\n", json_text_at(status, "status"));
    json_decref(status);
}
