/* answer.c - the node's side: one command, from words to text. HTTP around it is broker/admin's. */
#include "broker/core/peers/node_departure.h"
#include "broker/ctl/command.h"
#include "broker/ctl/overrides.h"
#include "broker/inspect/inspect.h"
#include "broker/lib/base/version.h"

void ctl_make_json(struct ctl_reply *reply)
{
    struct view text = buffer_view(&reply->text);
    json_t     *document;

    if (text.len > 0 && (text.p[0] == '{' || text.p[0] == '[') && !view_starts_with(text, VIEW("[error]")))
        return;
    while (text.len > 0 && text.p[text.len - 1] == '\n')
        text.len--;
    document = json_pack("{s:b, s:s%}", "ok", (int)(reply->exit_code == 0), "text", text.p, text.len);
    buffer_clear(&reply->text);
    ctl_print_json(reply, document);
}

/* What follows a command that has succeeded on this node. */
static void conclude(const struct ctl_command *command, const struct ctl_request *r, struct ctl_reply *reply)
{
    if (r->is_dry_run)
        buffer_printf(&reply->text, "%.*sNothing was changed.\n", VIEW_ARG(buffer_view(&reply->consequences)));
    else if (command->run == ctl_conf_load || (command->run == ctl_conf_apply && !r->json))
        ctl_warn_of_overrides(r, reply);
}

void ctl_answer(struct admin *admin, struct view words, struct ctl_reply *reply)
{
    struct ctl_request        r = { .admin = admin, .broker = admin_broker(admin) };
    const struct ctl_command *command;

    if (!ctl_request_parse(&r, words.p, words.len)) {
        ctl_fail(reply, "Error: not a request.");
        return;
    }
    command = ctl_command_find(&r, reply);
    if (command)
        command->run(&r, reply);
    if (command && reply->exit_code == 0)
        conclude(command, &r, reply);
    if (r.is_dry_run || reply->exit_code != 0)
        buffer_clear(&reply->consequences);
    if (r.json)
        ctl_make_json(reply);
}

/* A cluster of an old feature level starts only when all its members are there. False: this start waits for something else. */
static bool force_leave_while_starting(const struct ctl_request *r, struct ctl_reply *reply)
{
    struct buffer why = { 0 };
    enum status   st;

    buffer_printf(&why, "Error: the node is not removed: ");
    st = departure_remove_node(r->broker, r->args[0], 0, false, &why);
    buffer_append(&why, "", 1);
    if (st == ST_OK)
        buffer_printf(&reply->text, "Remove the node from cluster successfully.\n");
    else if (st == ST_NOT_FOUND)
        ctl_fail(reply, "Error: there is no such node in a cluster of this one");
    else if (st != ST_CLOSED)
        ctl_fail(reply, buffer_view(&why).p);
    buffer_fini(&why);
    return st != ST_CLOSED;
}

/* Those that need nothing of the store. They act on this node alone. False: it is none of them. */
static bool run_while_starting(struct ctl_request *r, struct ctl_reply *reply)
{
    const struct ctl_command *command = ctl_command_find(r, reply);

    if (command && command->run == ctl_cluster_nodes) {
        ctl_print_nodes(r, reply, inspect_starting_nodes());
        return true;
    }
    if (command && command->run == ctl_cluster_force_leave)
        return force_leave_while_starting(r, reply);
    if (command && (command->run == ctl_log_set_level || command->run == ctl_log_components)) {
        r->here = true;
        command->run(r, reply);
        return true;
    }
    buffer_clear(&reply->text);
    return false;
}

void ctl_answer_starting(struct admin *admin, struct view words, struct view why, struct ctl_reply *reply)
{
    struct ctl_request r = { .admin = admin, .broker = admin_broker(admin) };
    bool               is_request = ctl_request_parse(&r, words.p, words.len);
    bool               asks_state = is_request && (ctl_words_matched(r.words, r.count, "status") ||
                                     ctl_words_matched(r.words, r.count, "cluster status"));

    if (asks_state && r.json) {
        ctl_print_json(reply, json_pack("{s:s, s:s, s:s, s:s%, s:[], s:[]}", "node", r.broker->node_name, "version", broker_version,
                                         "status", "starting", "reason", why.p, why.len, "running_nodes", "stopped_nodes"));
    } else if (asks_state) {
        buffer_printf(&reply->text, "Node '%s' %s is starting: %.*s\n", r.broker->node_name, broker_version,
                      VIEW_ARG(why));
    } else if (!is_request || !run_while_starting(&r, reply)) {
        buffer_printf(&reply->text, "Error: the node is starting: %.*s\n", VIEW_ARG(why));
        reply->exit_code = ctl_words_matched(r.words, r.count, "cluster recover") ? CTL_EXIT_STARTING : 1;
    }
    if (r.json)
        ctl_make_json(reply);
}
