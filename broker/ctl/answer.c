/* answer.c - the node's side: one command, from words to text. HTTP around it is broker/admin's. */
#include "broker/ctl/command.h"
#include "broker/ctl/overrides.h"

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
    struct ctl_request        r = { .admin = admin, .node = admin_node(admin) };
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
