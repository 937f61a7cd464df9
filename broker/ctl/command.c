/* command.c - the commands: their table, and one small function each. */
#include "broker/ctl/command.h"

#include <stdio.h>
#include <stdlib.h>
#include <time.h>

#include "broker/admin/access/node_path.h"
#include "broker/ctl/command_fleet.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/text/rfc3339.h"
#include "broker/lib/base/version.h"
#include "broker/lib/expr/json_text.h"

/* ---- answers ---- */

void ctl_fail(struct ctl_reply *reply, const char *text)
{
    buffer_printf(&reply->text, "%s\n", text);
    reply->exit_code = 1;
}

void ctl_refuse_word(struct ctl_reply *reply, const char *word)
{
    buffer_printf(&reply->text, "Error: this command does not take \"%.100s\"; nothing was changed.\n", word);
    reply->exit_code = 1;
}

bool ctl_path_is_usable(struct ctl_reply *reply, const char *path, bool to_create)
{
    struct buffer why = { 0 };
    bool          is_usable = node_path_is_usable(path, to_create, &why);

    if (!is_usable) {
        buffer_printf(&reply->text, "Error: %.*s\n", VIEW_ARG(buffer_view(&why)));
        reply->exit_code = 1;
    }
    buffer_fini(&why);
    return is_usable;
}

/* Names come from clients: what would break the line or steer the terminal is shown as '?'. */
static void print_text(struct buffer *out, const char *s, size_t len)
{
    size_t at = buffer_len(out);

    buffer_append(out, s, len);
    for (char *p = out->data + out->start + at; len > 0; p++, len--) {
        if ((unsigned char)*p < 0x20 || *p == 0x7f)
            *p = '?';
        if ((unsigned char)p[0] == 0xc2 && len > 1 && (unsigned char)p[1] < 0xa0)    /* U+0080 .. U+009F */
            p[0] = p[1] = '?';
    }
}

static void print_compact_json(struct buffer *out, const json_t *value)
{
    char *text = json_dumps(value, JSON_COMPACT | JSON_ENCODE_ANY);

    if (text)
        print_text(out, text, strlen(text));
    free(text);
}

void ctl_print_value(struct buffer *out, const json_t *value)
{
    if (json_is_string(value))
        print_text(out, json_string_value(value), json_string_length(value));
    else if (json_is_integer(value))
        buffer_printf(out, "%" JSON_INTEGER_FORMAT, json_integer_value(value));
    else if (json_is_array(value) || json_is_object(value) || json_is_real(value))
        print_compact_json(out, value);
    else
        buffer_printf(out, "%s", json_is_true(value) ? "true" : "false");
}

void ctl_print_json(struct ctl_reply *reply, json_t *document)
{
    char *text = json_dumps(document, JSON_INDENT(2));

    buffer_printf(&reply->text, "%s\n", text ? text : "{}");
    free(text);
    json_decref(document);
}

/* Prints a document of rows: as JSON, or one call of `line` per row. Takes it over. */
void ctl_print_rows(const struct ctl_request *r, struct ctl_reply *reply, json_t *document, const char *none,
                    void (*line)(struct buffer *out, json_t *row))
{
    const json_t *list = json_object_get(document, "data");
    json_int_t    left_off = json_integer_value(json_object_get(document, "left_off"));
    size_t        i;
    json_t       *row;

    if (!document)
        return;
    if (r->json) {
        ctl_print_json(reply, document);
        return;
    }
    json_array_foreach(list, i, row)
        line(&reply->text, row);
    if (json_array_size(list) == 0)
        buffer_printf(&reply->text, "%s\n", none);
    if (left_off > 0)
        buffer_printf(&reply->text, "... and %" JSON_INTEGER_FORMAT " more\n", left_off);
    json_array_foreach(json_object_get(document, "missing_nodes"), i, row)
        buffer_printf(&reply->text, "Without node %s: it does not answer\n", json_string_value(row));
    json_decref(document);
}

void ctl_remove_repeated_rows(json_t *document)
{
    json_t *seen = json_object(), *rows = json_array(), *row;
    size_t  i;

    json_array_foreach(json_object_get(document, "data"), i, row) {
        json_t *key = json_sprintf("%s\n%s\n%s\n%s", json_text_at(row, "clientid"), json_text_at(row, "topic"),
                                   json_text_at(row, "node"), json_text_at(row, "name"));

        if (!json_object_get(seen, json_string_value(key)))
            (void)json_array_append(rows, row);
        (void)json_object_set_new(seen, json_string_value(key), json_true());
        json_decref(key);
    }
    (void)json_object_set_new(document, "data", rows);
    json_decref(seen);
}

void ctl_print_node(struct buffer *out, const json_t *row)
{
    const json_t *node = json_object_get(row, "node");

    if (!node)
        return;
    buffer_printf(out, ", node=");
    ctl_print_value(out, node);
}

static int by_name(const void *a, const void *b)
{
    return strcmp(*(const char *const *)a, *(const char *const *)b);
}

/* Numbers by their names, sorted. Takes the document over. */
static void print_numbers(const struct ctl_request *r, struct ctl_reply *reply, json_t *numbers)
{
    const char **names = mem_alloc(json_object_size(numbers) * sizeof(*names));
    json_t      *sorted = json_object();
    size_t       n = 0;
    const char  *name;
    json_t      *value;

    json_object_foreach(numbers, name, value)
        names[n++] = name;
    qsort(names, n, sizeof(names[0]), by_name);
    for (size_t i = 0; i < n; i++) {
        value = json_object_get(numbers, names[i]);
        (void)json_object_set(sorted, names[i], value);
        if (!r->json)
            buffer_printf(&reply->text, "%-30s: %" JSON_INTEGER_FORMAT "\n", names[i], json_integer_value(value));
    }
    free(names);
    json_decref(numbers);
    if (r->json)
        ctl_print_json(reply, sorted);
    else
        json_decref(sorted);
}

/* ---- the node ---- */

/* The first line and the exit code say only that the node runs, as EMQX's do. */
static void run_status(const struct ctl_request *r, struct ctl_reply *reply)
{
    json_t *findings, *problem;

    (void)ctl_rest_get(r, false, &findings, "/ctl/doctor/cluster");
    problem = json_array_get(findings, 0);
    if (r->json) {
        ctl_print_json(reply, json_pack("{s:s, s:s, s:s, s:O*}", "node", r->node.name, "version", broker_version,
                                        "status", "started", "problem", json_object_get(problem, "found")));
    } else {
        buffer_printf(&reply->text, "Node '%s' %s is started\n", r->node.name, broker_version);
        if (problem)
            buffer_printf(&reply->text, "Warning: %s.\nNext: %s.\n",
                          json_string_value(json_object_get(problem, "found")),
                          json_string_value(json_object_get(problem, "advice")));
    }
    json_decref(findings);
}

static void print_uptime(struct buffer *out, uint64_t s)
{
    if (s >= 86400)
        buffer_printf(out, "%u days, ", (unsigned)(s / 86400));
    if (s >= 3600)
        buffer_printf(out, "%u hours, ", (unsigned)(s / 3600 % 24));
    if (s >= 60)
        buffer_printf(out, "%u minutes, ", (unsigned)(s / 60 % 60));
    buffer_printf(out, "%u seconds", (unsigned)(s % 60));
}

static void run_broker(const struct ctl_request *r, struct ctl_reply *reply)
{
    uint64_t       now_ms = clock_unix_ms();
    const uint64_t up_s = (clock_monotonic_ms() - r->node.started_ms) / 1000;
    struct time_text now = rfc3339_format(now_ms * 1000, 9, "+00:00");
    const char    *time = now.text;

    if (r->json) {
        ctl_print_json(reply, json_pack("{s:s, s:s, s:s, s:I}", "sysdescr", "Mainspring", "version", broker_version,
                                        "datetime", time, "uptime", (json_int_t)up_s));
        return;
    }
    buffer_printf(&reply->text, "%-10s: %s\n%-10s: %s\n%-10s: %s\n%-10s: ", "sysdescr", "Mainspring", "version",
                  broker_version, "datetime", time, "uptime");
    print_uptime(&reply->text, up_s);
    buffer_printf(&reply->text, "\n");
}

/* `kind` is "metrics" or "stats". */
static void print_node_numbers(const struct ctl_request *r, struct ctl_reply *reply, const char *kind)
{
    char   *node = ctl_escaped(r->node.name);
    json_t *numbers;

    if (ctl_rest(r, reply, &numbers, "GET", NULL, "/nodes/%s/%s", node, kind))
        print_numbers(r, reply, numbers);
    free(node);
}

static void run_broker_metrics(const struct ctl_request *r, struct ctl_reply *reply)
{
    print_node_numbers(r, reply, "metrics");
}

static void run_broker_stats(const struct ctl_request *r, struct ctl_reply *reply)
{
    print_node_numbers(r, reply, "stats");
}

/* ---- who may not connect ---- */

static void ban_line(struct buffer *out, json_t *row)
{
    const char *key;
    json_t     *value;

    buffer_printf(out, "Ban(");
    json_object_foreach(row, key, value) {
        buffer_printf(out, strcmp(key, "as") == 0 ? "%s=" : ", %s=", key);
        ctl_print_value(out, value);
    }
    buffer_printf(out, ")\n");
}

static void run_banned_list(const struct ctl_request *r, struct ctl_reply *reply)
{
    static const struct ctl_listing bans = { "/banned?", 10000, true, NULL };

    ctl_print_rows(r, reply, ctl_list(r, reply, &bans), "No bans.", ban_line);
}

static const char not_confirmed[] =
    "Error: no majority of nodes has confirmed the change. Check `ctl cluster nodes`, then `ctl banned list`.";

static void run_banned_add(const struct ctl_request *r, struct ctl_reply *reply)
{
    const char *seconds = r->arg_count > 2 ? r->args[2] : "0";
    char       *end;
    uint64_t    for_s = min_u64(strtoull(seconds, &end, 10), INT64_MAX / 2);
    json_t     *ban = json_pack("{s:s, s:s, s:s}", "as", r->args[0], "who", r->args[1], "by", "ctl"), *answer = NULL;
    json_int_t  now_s;
    int         status = 400;

    if (!ctl_preview(r, reply, "POST", json_incref(ban), "/banned")) {
        json_decref(ban);
        return;
    }
    now_s = (json_int_t)(clock_unix_ms() / 1000);
    if (for_s > 0)
        (void)json_object_update_new(ban, json_pack("{s:I, s:I}", "at", now_s, "until", now_s + (json_int_t)for_s));
    if (!*end && end != seconds && !strchr(seconds, '-'))
        status = ctl_rest_status(r, &answer, "POST", json_incref(ban), "/banned");
    if (status == 200)
        buffer_printf(&reply->text, "ok\n");
    else if (status == 400)
        ctl_fail(reply, "Error: wants clientid|username|peerhost|clientid_re|username_re|peerhost_net, "
                        "a value of that kind, and seconds.");
    else
        ctl_fail(reply, status == status_http(ST_LIMIT) ? "Error: there are too many bans." : not_confirmed);
    json_decref(answer);
    json_decref(ban);
}

static void run_banned_delete(const struct ctl_request *r, struct ctl_reply *reply)
{
    char   *as = ctl_escaped(r->args[0]), *who = ctl_escaped(r->args[1]);
    json_t *answer = NULL;
    int     status = *as && *who ? ctl_rest_status(r, &answer, "DELETE", NULL, "/banned/%s/%s", as, who) : 404;

    if (status < 400)
        buffer_printf(&reply->text, "ok\n");
    else
        ctl_fail(reply, status == 404 || status == 400 ? "Not Found." : not_confirmed);
    json_decref(answer);
    free(who);
    free(as);
}

/* ---- the table ---- */

static const struct ctl_command commands[] = {
    /* words                 params         help                              args  function */
    { "status",             "",            "Show the node's name, version and state",  0, 0, run_status },
    { "broker",             "",            "Show version, time and uptime",         0, 0, run_broker },
    { "broker metrics",     "",            "Show counters since start-up",         0, 0, run_broker_metrics },
    { "broker stats",       "",            "Show current and peak counts",     0, 0, run_broker_stats },
    { "metrics",            "",            "Alias of broker metrics",       0, 0, run_broker_metrics },
    { "vm",                 "[<what>]",    "Show resource usage: load, memory, process, io or ports", 0, 1, ctl_vm },
    { "doctor",             "[--azure]",   "Check limits, ports, disk, certificates, clock and settings; --azure: each Azure service, too", 0, 1, ctl_doctor },
    { "diagnose",           "[--client <name>] [--topic <topic>] [--device <name>] [--wait <s>]", "Show where their messages stop; exits with 0 only if one was seen and nothing stops it", 2, 8, ctl_diagnose },
    { "health",             "[<kind>]",    "Show the state of each rule, action, connector, source, listener, device, site and link", 0, 1, ctl_health },
    { "refusals",           "[<clientid>]", "List refused connections and dropped messages, by client and cause", 0, 1, ctl_refusals },
    { "clients list",       "",            "List connected and offline sessions",       0, 0, ctl_clients_list },
    { "clients show",       "<clientid>",  "Show one session",                      1, 1, ctl_clients_show },
    { "clients kick",       "<clientid> [--dry-run]",  "Disconnect a client and delete its session",   1, 1, ctl_clients_kick },
    { "subscriptions list", "",            "List the subscriptions of all sessions",    0, 0, ctl_subscriptions_list },
    { "subscriptions show", "<clientid>",  "List the subscriptions of one session",     1, 1, ctl_subscriptions_show },
    { "subscriptions add",  "<clientid> <topic> <qos>","Subscribe on behalf of a client",  3, 3, ctl_subscriptions_add },
    { "subscriptions del",  "<clientid> <topic> [--dry-run]","Unsubscribe on behalf of a client",        2, 2, ctl_subscriptions_delete },
    { "subscriptions end-suspended", "[--topic <filter>] [--client <clientid>]", "End the suspended subscriptions of a filter or a client, and delete their messages", 2, 4, ctl_subscriptions_end_suspended },
    { "topics list",        "",            "List topic filters that have subscribers",  0, 0, ctl_topics_list },
    { "topics show",        "<topic>",     "List the nodes that have subscribers to a filter",               1, 1, ctl_topics_show },
    { "exclusive list",     "",            "List exclusive topics and their holders", 0, 0, ctl_exclusive_list },
    { "exclusive delete",   "<topic>",     "Release an exclusive topic for other clients",  1, 1, ctl_exclusive_delete },
    { "listeners",          "",            "List listeners and their connection counts",   0, 0, ctl_listeners },
    { "listeners start",    "<type:name>", "Start accepting connections",            1, 1, ctl_listeners_start },
    { "listeners stop",     "<type:name>", "Stop accepting connections; clients stay connected", 1, 1, ctl_listeners_stop },
    { "listeners restart",  "<type:name>", "Reopen a listener and disconnect its clients", 1, 1, ctl_listeners_restart },
    { "listeners enable",   "<type:name> true|false", "Start or stop a listener, persistently", 2, 2, ctl_listeners_enable },
    { "conf show",          "[<key>]",     "Show a setting or section, or all changed settings", 0, 1, ctl_conf_show },
    { "conf show_keys",     "",            "List the top-level sections",            0, 0, ctl_conf_show_keys },
    { "conf diff",          "",            "Show settings defined in several places, and which wins", 0, 0, ctl_conf_diff },
    { "conf cluster_sync status", "",      "Check that all nodes have the same settings and build", 0, 0, ctl_conf_sync_status },
    { "conf cluster_sync inspect", "<tnx_id>", "Show one configuration change", 1, 1, ctl_conf_sync_inspect },
    { "conf load",          "[--merge|--replace] <file>", "Merge a file into the settings, or replace its sections", 1, 2, ctl_conf_load },
    { "conf plan",          "[--prune] <file>", "Show what `conf apply` would add, change and remove", 1, 2, ctl_conf_plan },
    { "conf apply",         "[--prune] <file>", "Apply a file as one change; --prune removes what it omits", 1, 2, ctl_conf_apply },
    { "conf remove",        "<key>",       "Remove the run-time override of a setting",    1, 1, ctl_conf_remove },
    { "conf reload",        "[--merge|--replace]",            "Reload the configuration files, like SIGHUP",  0, 1, ctl_conf_reload },
    { "pem_cache clean",    "all",         "Reload certificates, as conf reload does", 1, 2, ctl_certificates_reload },
    { "cluster status",     "",            "List running and stopped nodes",  0, 0, ctl_cluster_status },
    { "cluster nodes",      "",            "Show each node's led groups, clients, lag, clock offset and version", 0, 0, ctl_cluster_nodes },
    { "cluster can-stop",   "[<node>] [--wait] [--timeout <s>]", "Exit with 0 if every group keeps its majority without the node", 0, 4, ctl_cluster_can_stop },
    { "cluster raise-level", "",           "Finish an upgrade: turn on the new features, and give up the rollback", 0, 0, ctl_cluster_raise_level },
    { "cluster join",       "<node>",      "Join the cluster of NODE with an empty store; the old one is kept as store.before-join", 1, 1, ctl_cluster_join },
    { "cluster recover",    "[--yes --lose-what-others-have] [--although-others-answer]", "Continue as a single node after losing the quorum permanently", 0, 3, ctl_cluster_recover },
    { "cluster leave",      "[--wait] [--timeout <s>]", "Hand over this node's votes and leave; --wait: its action queues, too", 0, 3, ctl_cluster_leave },
    { "cluster force-leave", "<node> [--timeout <s>]", "Remove a permanently lost node", 1, 3, ctl_cluster_force_leave },
    { "drain",              "[--timeout <s>] [--conn-evict-rate <n>] [--wait-health-check <s>] [--redirect-to <host:port>] [--dry-run]", "Hand over clients, votes and queues before a stop; returns when done", 0, 8, ctl_drain },
    { "rebalance start",    "[--evacuation] ... [--dry-run]",
      "Move excess clients, or all clients, to other nodes; options: --wait-health-check, --conn-evict-rate, "
      "--sess-evict-rate, --wait-takeover; --redirect-to and --migrate-to for an evacuation; --nodes, "
      "--abs-conn-threshold, --rel-conn-threshold, --abs-sess-threshold and --rel-sess-threshold otherwise",
      0, 24, ctl_rebalance_start },
    { "rebalance stop",     "",            "Stop moving clients and accept connections again",               0, 0, ctl_rebalance_stop },
    { "rebalance status",   "",            "List nodes that are moving clients",     0, 0, ctl_rebalance_status },
    { "rebalance node-status", "[<node>]", "Show the rebalance progress of one node",           0, 1, ctl_rebalance_node_status },
    { "eviction status",    "",            "Show whether this node is evicting clients", 0, 0, ctl_eviction_status },
    { "admins list",        "",            "List dashboard users",  0, 0, ctl_admins_list },
    { "admins add",         "<user> <password> [<description>] [<role>]","Add a dashboard user: administrator or viewer", 2, 4, ctl_admins_add },
    { "admins passwd",      "<user> <password>","Set a dashboard user's password",                 2, 2, ctl_admins_password },
    { "admins del",         "<user> [<backend>]", "Delete a dashboard user; the backend is local or oidc", 1, 2, ctl_admins_delete },
    { "admins mfa",         "<user> enable|disable [totp|<backend>]", "Make a user set up a new second factor, or exempt the user", 2, 3, ctl_admins_mfa },
    { "api_keys list",      "",            "List API keys",                  0, 0, ctl_keys_list },
    { "api_keys show",      "[--name] <name>", "Show one API key",                      1, 2, ctl_keys_show },
    { "api_keys add",       "--name <name> ...","Create an API key (--role, --scopes, --desc, --valid-days); the secret is shown once", 2, 10, ctl_keys_add },
    { "api_keys enable",    "[--name] <name>", "Enable an API key",             1, 2, ctl_keys_enable },
    { "api_keys disable",   "[--name] <name>", "Disable an API key",                        1, 2, ctl_keys_disable },
    { "api_keys del",       "[--name] <name>", "Delete an API key",                        1, 2, ctl_keys_delete },
    { "admit", "<name> [--topic <filter>]... [--access all|publish|subscribe] ...",
      "Let a client in with a new password, with --password TEXT, or --by certificate; the first certificate needs "
      "--client-ca FILE, and the "
      "broker's --cert FILE and --key FILE unless it serves TLS already; --port sets the listener's port",
      1, 29, ctl_admit },
    { "admitted list",      "",            "List admitted clients with their rights", 0, 0, ctl_admitted_list },
    { "admitted set",       "<name> [--topic <filter>]... [--access all|publish|subscribe] [--password <text> | --new-password]", "Replace a client's topics, access or password", 2, 29, ctl_admitted_set },
    { "admitted remove",    "<name>",      "Remove a client's login and role", 1, 1, ctl_admitted_remove },
    { "authn list",         "",            "List authenticators in chain order",   0, 0, ctl_authn_list },
    { "authn status",       "<id>",        "Show an authenticator's status and counters", 1, 1, ctl_authn_status },
    { "authn users",        "<id>",        "List the users of a built-in database",     1, 1, ctl_authn_users },
    { "authn add-user",     "<id> <user> <password>","Add an MQTT user",                          3, 3, ctl_authn_add_user },
    { "authn delete-user",  "<id> <user>", "Delete an MQTT user",                       2, 2, ctl_authn_delete_user },
    { "authn delete-unused", "<id>", "Delete the stored users of a built-in database that authentication no longer has", 1, 1, ctl_authn_delete_unused },
    { "authz list",         "",            "List authorization sources in order", 0, 0, ctl_authz_list },
    { "authz status",       "<type>",      "Show a source's allow, deny and no-match counters", 1, 1, ctl_authz_status },
    { "authz roles",        "",            "List the roles in the order in which they decide", 0, 0, ctl_authz_roles },
    { "authz move-role",    "<role> <position>", "Move a role: front, rear, before:ROLE or after:ROLE", 2, 2, ctl_authz_move_role },
    { "authz cache-clean", "all|<clientid>", "Clear cached authorization decisions", 1, 2, ctl_authz_forget },
    { "acl explain", "<what> <topic> ...",
      "Show whether a client may publish or subscribe, and which rule decides; describe it with --client, --username, "
      "--ip (default 127.0.0.1), --cert FILE, --cn, --subject, --listener, --zone",
      2, 24, ctl_acl_explain },
    { "banned list",        "",            "List bans",              0, 0, run_banned_list },
    { "banned add",         "<as> <who> [<s>] [--dry-run]", "Add a ban, e.g. clientid plc7 600; permanent without seconds", 2, 3, run_banned_add },
    { "banned delete",      "<as> <who>",  "Delete a ban",             2, 2, run_banned_delete },
    { "retainer info",      "",            "Show the number of retained messages",   0, 0, ctl_retainer_info },
    { "retainer topics",    "[<start> <limit>]","List the topics of retained messages",                     0, 2, ctl_retainer_topics },
    { "retainer clean",     "[<topic filter>]","Delete retained messages",                      0, 1, ctl_retainer_clean },
    { "streams list", "", "List streams", 0, 0, ctl_collections_list },
    { "streams show", "<name>", "Show a stream, and the number and age of its messages", 1, 1, ctl_collections_show },
    { "streams create", "<name> <topic filter> [<JSON fields>]", "Create a stream; regular unless the fields say otherwise", 2, 3, ctl_collections_create },
    { "streams delete", "<name> [--dry-run]", "Delete a stream with its messages", 1, 1, ctl_collections_delete },
    { "streams read", "<name> [--topic <filter>] [--key <key>] [--start <time>] [--end <time>] [--limit <n>] [--cursor <cursor>]", "List the messages of a stream by topic, key and time range", 1, 13, ctl_streams_read },
    { "streams replay", "<name> <rule> <from> [<until> [<action>]] [--by-published]", "Run a rule over the past of a stream", 3, 6, ctl_streams_replay },
    { "streams replays", "", "List replays with their progress", 0, 0, ctl_streams_replays },
    { "streams cancel", "<id>", "Cancel a replay", 1, 1, ctl_streams_cancel },
    { "mq list", "", "List message queues", 0, 0, ctl_collections_list },
    { "mq show", "<name>", "Show a queue, and the number and age of its messages", 1, 1, ctl_collections_show },
    { "mq create", "<name> <topic filter> [<JSON fields>]", "Create a queue; regular unless the fields say otherwise", 2, 3, ctl_collections_create },
    { "mq delete", "<name> [--dry-run]", "Delete a queue with its messages", 1, 1, ctl_collections_delete },
    { "mq dead-letters", "<name>", "List the dead letters of a queue", 1, 1, ctl_queue_dead_letters },
    { "mq retry", "<name>", "Put the dead letters of a queue back into it", 1, 1, ctl_queue_retry },
    { "mq purge", "<name>", "Delete the dead letters of a queue", 1, 1, ctl_queue_purge },
    { "rules list",         "",            "List rules",                            0, 0, ctl_rules_list },
    { "rules show",         "<id>",        "Show one rule",                         1, 1, ctl_rules_show },
    { "rules tables",       "",            "List lookup tables, with the types of their columns", 0, 0, ctl_rules_tables },
    { "connectors list",    "",            "List connectors and their status",     0, 0, ctl_parts_list },
    { "actions list",       "",            "List actions and their status",        0, 0, ctl_parts_list },
    { "actions dead-letters", "<id> [<after>]", "Show 100 dead letters of an action or of rule:ID, after the one with this ID", 1, 2, ctl_action_dead_letters },
    { "actions retry",      "<id>",        "Retry all dead letters of an action or of rule:ID", 1, 1, ctl_action_dead_letters },
    { "actions delete-dead-letters", "<id>", "Delete all dead letters of an action or of rule:ID", 1, 1, ctl_action_dead_letters },
    { "actions orphans",    "",            "List queues that have records and no action", 0, 0, ctl_orphans_list },
    { "actions move",       "<id> <to>",   "Move an orphaned queue to the action <to>, which sends it", 2, 2, ctl_orphans_move },
    { "actions purge",      "<id>",        "Discard an orphaned queue with its dead letters", 1, 1, ctl_orphans_purge },
    { "sources list",       "",            "List sources and their status",        0, 0, ctl_parts_list },
    { "devices list",       "[<device>]",  "List the devices, or one with its tags", 0, 1, ctl_devices_list },
    { "devices browse",     "<device> [<address>]", "Print the variables of a device as the CSV of tags_file", 1, 2, ctl_devices_browse },
    { "devices read",       "<device> [<tag>|<address>]... [--type <type>] [--table <table>]", "Read from a device now; without a tag, show the last readings", 1, 28, ctl_devices_read },
    { "devices write",      "<device> <tag>=<value>...", "Write tags in this order, as the writer ctl:local; a value is JSON or text", 2, 28, ctl_devices_write },
    { "devices trust",      "<device> [<fingerprint>]", "Pin the certificate that a device has offered", 1, 2, ctl_devices_trust },
    { "devices import",     CTL_IMPORT_PARAMS, "Convert tag lists of TIA Portal, Kepware or Neuron to the CSV of tags_file", 1, 28, ctl_devices_import },
    { "federation",         "",            "List federation sites and links, with state and backlog", 0, 0, ctl_federation },
    { "federation site",    "<name>",      "Show one site that connects to this cluster", 1, 1, ctl_federation_show },
    { "federation link",    "<name>",      "Show one link that this broker opens", 1, 1, ctl_federation_show },
    { "federation repair", "<site> <action> <from> [<until>]", "Send a site's past messages through an action's rules again", 3, 4, ctl_federation_repair },
    { "federation accept-gaps", "<site> <action> <from> <until> <note>", "Record that an action's gaps within a span will not be repaired", 5, 5, ctl_federation_accept_gaps },
    { "federation discard site", "<name>", "Drop what waits in a site's backlog because it is no longer granted", 1, 1, ctl_federation_discard },
    { "federation discard link", "<name>", "Drop what waits at a link's server because `down` no longer has it", 1, 1, ctl_federation_discard },
    { "sites list",         "", "List sites, with status, labels, version and bundle", 0, 0, ctl_sites_list },
    { "sites show",         "<name>", "Show one site, with its health and alarms", 1, 1, ctl_sites_show },
    { "sites invite",
      "<name> [--label <l>] [--var <name>=<value>] [--up <filter>] [--down <filter>] [--max-bytes <n>] [--max-rate "
      "<n>] [--replace]",
      "Print the token for a gateway's `join`; --replace ends the key of the site's present gateway", 1, 29,
      ctl_sites_invite },
    { "sites set",
      "<name> [--label <l>] [--var <name>=<value>] [--up <filter>] [--down <filter>] [--max-bytes <n>] [--max-rate "
      "<n>] [--opens <what>] [--closes <what>]",
      "Change labels, variables, grants and limits; the value `default` removes one", 3, 29, ctl_sites_set },
    { "sites variables", "<file>", "Set the variables of many sites from a CSV table whose first column is `site`", 1,
      1, ctl_sites_variables },
    { "sites refused", "", "List the refused gateways that have a certificate of the authority", 0, 0,
      ctl_sites_refused },
    { "sites admit", "<name> [--key <hash>] [--label <l>] [--var <name>=<value>]",
      "Admit such a gateway, as after a restore; it replaces the site's present one", 1, 29, ctl_sites_admit },
    { "sites suspend",      "<name>", "Close and refuse the link of a site; its messages wait", 1, 1, ctl_sites_act },
    { "sites resume",       "<name>", "Accept a suspended site again", 1, 1, ctl_sites_act },
    { "sites renew",        "<name>", "Have a site replace its key now", 1, 1, ctl_sites_act },
    { "sites retire",       "<name>", "End the key of a site, and discard what waits for it", 1, 1, ctl_sites_act },
    { "sites log",          "<name>", "Show the latest warnings of a site", 1, 1, ctl_sites_log },
    { "sites ctl",          "<name> <command>", "Run a command at a site; also as `--site <name> <command>`", 2, 30, ctl_sites_run },
    { "sites authority",    "", "Show the certificate authority for sites", 0, 0, ctl_sites_authority },
    { "sites authority rotate", "", "Replace it, once every site has the new one", 0, 0, ctl_sites_authority },
    { "rollouts list",      "", "List the rollouts of bundles and updates", 0, 0, ctl_rollouts_list },
    { "rollouts show",      "<id>", "Show how far each site is, what it runs, and what does not work there", 1, 1, ctl_rollouts_show },
    { "rollouts plan",      "<file> [--wave-size <n>]", "Show what a signed bundle would change and remove at each site, and send nothing", 1, 3, ctl_rollouts_start },
    { "rollouts start",     "<file> [--wave-size <n>]", "Roll out a file of `mainspring sign`: to one site, then in waves of 10", 1, 3, ctl_rollouts_start },
    { "rollouts resume",    "<id>", "Start a planned rollout, or go on past the sites that hold one up", 1, 1, ctl_rollouts_act },
    { "rollouts revert",    "<id> [--opens <what>]", "Return its sites to the bundle or release that they had before", 1, 3, ctl_rollouts_revert },
    { "rollouts finish",    "<id>", "Finish an update: its gateways restart, turn on the new features, and give up the revert", 1, 1, ctl_rollouts_act },
    { "rollouts delete",    "<id>", "Stop a rollout; sites keep what they have", 1, 1, ctl_rollouts_act },
    { "alarms list",        "",            "List active alarms",                0, 0, ctl_alarms_list },
    { "alarms history",     "",            "List cleared alarms",                         0, 0, ctl_alarms_history },
    { "alarms deactivate",  "<name>",      "Clear an alarm",                     1, 1, ctl_alarms_deactivate },
    { "trace list",         "",            "List traces and their files",        0, 0, ctl_trace_list },
    { "trace start",        "<type> <value> <path> ...", "Trace a client, topic, ip_address or ruleid to a file, as text or json", 3, 6, ctl_trace_start },
    { "trace stop",         "<type> <value>", "Stop a trace and keep its file",        2, 2, ctl_trace_stop },
    { "traces list",        "",            "List named traces, as in the REST API", 0, 0, ctl_traces_list },
    { "traces start",       "<name> <type> <value> ...", "Start a named trace for N seconds (default 1800), as text or json", 3, 5, ctl_traces_start },
    { "traces stop",        "<name>",      "Stop a trace and keep its file",           1, 1, ctl_traces_stop },
    { "traces delete",      "<name>",      "Delete a trace and its file",           1, 1, ctl_traces_delete },
    { "log set-level",      "<level>",     "Set the log level until the next configuration reload", 1, 1, ctl_log_set_level },
    { "log primary-level",  "[<level>]", "Show or set the level of all components",                         0, 1, ctl_log_set_level },
    { "log handlers list",  "",            "List log outputs",                   0, 0, ctl_log_outputs },
    { "log outputs list",   "",            "Alias of log handlers list",                         0, 0, ctl_log_outputs },
    { "log handlers set-level", "<id> <level>", "Set the level of one log output",              2, 2, ctl_log_output_level },
    { "log outputs set-level", "<id> <level>", "Alias of log handlers set-level",                     2, 2, ctl_log_output_level },
    { "log components",     "[<name> <level>]", "Show or set log levels per component", 0, 2, ctl_log_components },
    { "exhook list", "", "List ExHook servers with their status on each node", 0, 0, ctl_exhook_list },
    { "exhook show", "<name>", "Show the hooks of a server, with their counters", 1, 1, ctl_exhook_show },
    { "exhook enable", "<name>", "Enable a server", 1, 1, ctl_exhook_switch },
    { "exhook disable", "<name>", "Disable a server; it then refuses nothing", 1, 1, ctl_exhook_switch },
    { "gateway list",       "",            "List gateways: always empty",      0, 0, ctl_gateway_list },
    { "plugins list",       "",            "List plugins: always empty",       0, 0, ctl_plugins_list },
    { "data backup",        "<path>",      "Back up the store of the running node",     1, 1, ctl_data_backup },
    { "data export",        "[<path> | --dir <folder> | [--root-keys a,b] [--table-sets a,b]]",      "Export sessions, retained messages and tables as text", 0, 4, ctl_data_export },
    { "data import",        "[--dry-run] [--overwrite] [--tables-only] [--leave-out <name>,...] <path>", "Import an export of Mainspring or EMQX, or EMQX's lists of sessions", 1, 15, ctl_data_import },
    { "data backlogs",      "",            "List what holds this node's disk, largest first, and what frees it", 0, 0, ctl_data_backlogs },
    { "data rotate_key",    "",            "Encrypt later writes with a new data key", 0, 0, ctl_data_rotate_key },
    { "backup",             "<path>",      "Alias of data backup",          1, 1, ctl_data_backup },
};

const struct ctl_command *ctl_commands(size_t *count)
{
    *count = ARRAY_LEN(commands);
    return commands;
}

/* ---- finding a row ---- */

bool ctl_request_parse(struct ctl_request *r, const char *bytes, size_t len)
{
    struct view rest = { bytes, len };

    if (len == 0 || bytes[len - 1] != '\0')
        return false;
    if (strcmp(bytes, "--site") == 0) {
        r->words[r->count++] = "sites";
        r->words[r->count++] = "ctl";
        rest = view_skip(rest, sizeof("--site"));
    }
    while (rest.len > 0) {
        if (r->count == CTL_WORDS_MAX)
            return false;
        r->words[r->count++] = rest.p;
        rest = view_skip(rest, view_find(rest, '\0') + 1);
    }
    for (; r->count > 1; r->count--) {
        if (strcmp(r->words[r->count - 1], "--json") == 0)
            r->json = true;
        else if (strcmp(r->words[r->count - 1], "--here") == 0)
            r->here = true;
        else
            break;
    }
    return true;
}

size_t ctl_words_matched(const char *const *words, size_t count, const char *row)
{
    struct view rest = view_of(row);
    size_t      n = 0;

    while (rest.len > 0) {
        size_t len = view_find(rest, ' ');

        if (n == count || !view_eq_str((struct view){ rest.p, len }, words[n]))
            return 0;
        n++;
        rest = view_skip(rest, len < rest.len ? len + 1 : len);
    }
    return n;
}

static bool has_dry_run(const struct ctl_command *command)
{
    const char *found = strstr(command->params, CTL_DRY_RUN_PARAM);

    return found && strcmp(found, CTL_DRY_RUN_PARAM) == 0;
}

/* Of the options that the command reads itself. */
static bool names_option(const struct ctl_command *command, const char *option)
{
    const char *found = strstr(command->params, option);

    if (strcmp(option, "--dry-run") == 0 && has_dry_run(command))
        return false;
    return found && strchr(" ]|", found[strlen(option)]);
}

/* Returns a word that looks like an option, and that the command would take for a name or a value; NULL: there is none. A command
 * that has options of its own refuses the others itself. A required value, such as a password, may begin with dashes. */
static const char *find_foreign_option(const struct ctl_command *command, const struct ctl_request *r)
{
    const char *first_option = strstr(command->params, "--");
    bool        reads_options = (first_option && strcmp(first_option, "--dry-run]") != 0) || strstr(command->params, "...");

    for (size_t i = 0; command->run != ctl_sites_run && i < r->arg_count; i++) {
        const char *word = r->args[i];
        bool        is_optional_value = !reads_options && i >= command->min_args;
        bool        is_suspect = strcmp(word, "--dry-run") == 0 || (is_optional_value && strncmp(word, "--", 2) == 0);

        if (is_suspect && !names_option(command, word))
            return word;
    }
    return NULL;
}

const struct ctl_command *ctl_command_find(struct ctl_request *r, struct ctl_reply *reply)
{
    for (size_t i = 0; i < ARRAY_LEN(commands); i++) {
        size_t n = ctl_words_matched(r->words, r->count, commands[i].words);
        bool   is_dry_run = r->count - n > commands[i].min_args && has_dry_run(&commands[i]) &&
                          strcmp(r->words[r->count - 1], "--dry-run") == 0;
        size_t args = r->count - n - is_dry_run;
        const char *foreign;

        if (n == 0 || args < commands[i].min_args || args > commands[i].max_args)
            continue;
        r->args = r->words + n;
        r->arg_count = args;
        r->is_dry_run = is_dry_run;
        foreign = find_foreign_option(&commands[i], r);
        if (foreign)
            ctl_refuse_word(reply, foreign);
        return foreign ? NULL : &commands[i];
    }
    reply->exit_code = 1;
    if (!ctl_stand_in(r->words, r->count, &reply->text))
        ctl_explain_unknown(r->words, r->count, &reply->text);
    return NULL;
}

static bool starts_with_words(const char *text, const char *words)
{
    size_t len = strlen(words);

    return strncmp(text, words, len) == 0 && (text[len] == '\0' || text[len] == ' ');
}

/* `words` may stop before the end of the command's name, or go on with its arguments. */
static bool begins_a_command(const char *words)
{
    for (size_t i = 0; i < ARRAY_LEN(commands); i++) {
        if (starts_with_words(commands[i].words, words) ||
            (commands[i].max_args > 0 && starts_with_words(words, commands[i].words)))
            return true;
    }
    return false;
}

void ctl_find_invalid(const struct conf *conf, struct conf_report *report)
{
    const struct conf_strings *allowed = &conf->federation.gateway.allow_commands;

    for (size_t i = 0; i < allowed->count; i++) {
        if (!begins_a_command(allowed->items[i]))
            conf_report_at(report, conf, CONF_INVALID, "federation.gateway.allow_commands",
                           "no ctl command begins with \"%s\"", allowed->items[i]);
    }
}
