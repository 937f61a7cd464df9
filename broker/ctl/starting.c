/* starting.c - the commands that a node answers while it starts, when most routes cannot be used yet. */
#include "broker/core/peers/node_departure.h"
#include "broker/ctl/command.h"
#include "broker/inspect/inspect.h"
#include "broker/lib/base/version.h"

/* A cluster of an old feature level starts only when all its members are there. False: this start waits for something else. */
static bool force_leave_while_starting(const struct ctl_request *r, struct ctl_reply *reply)
{
    struct buffer why = { 0 };
    enum status   st;

    buffer_printf(&why, "Error: the node is not removed: ");
    st = departure_remove_node(admin_broker(r->admin), r->args[0], 0, false, &why);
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
    struct ctl_request r = { .admin = admin, .node = admin_node(admin) };
    bool               is_request = ctl_request_parse(&r, words.p, words.len);
    bool               asks_state = is_request && (ctl_words_matched(r.words, r.count, "status") ||
                                     ctl_words_matched(r.words, r.count, "cluster status"));

    if (asks_state && r.json) {
        ctl_print_json(reply, json_pack("{s:s, s:s, s:s, s:s%, s:[], s:[]}", "node", r.node.name, "version", broker_version,
                                         "status", "starting", "reason", why.p, why.len, "running_nodes", "stopped_nodes"));
    } else if (asks_state) {
        buffer_printf(&reply->text, "Node '%s' %s is starting: %.*s\n", r.node.name, broker_version, VIEW_ARG(why));
    } else if (!is_request || !run_while_starting(&r, reply)) {
        buffer_printf(&reply->text, "Error: the node is starting: %.*s\n", VIEW_ARG(why));
        reply->exit_code = ctl_words_matched(r.words, r.count, "cluster recover") ? CTL_EXIT_STARTING : 1;
    }
    if (r.json)
        ctl_make_json(reply);
}
