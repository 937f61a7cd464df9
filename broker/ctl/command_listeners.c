/* command_listeners.c - the commands about listeners. */
#include <stdlib.h>

#include "broker/ctl/command.h"
#include "broker/lib/expr/json_text.h"

static void listener_lines(struct buffer *out, json_t *row)
{
    const json_t *id = json_object_get(row, "id");
    const char   *key;
    json_t       *value;

    ctl_print_value(out, id);
    buffer_printf(out, "\n");
    json_object_foreach(row, key, value) {
        if (value == id)
            continue;
        buffer_printf(out, "  %-16s: ", key);
        ctl_print_value(out, value);
        buffer_printf(out, "\n");
    }
}

void ctl_listeners(const struct ctl_request *r, struct ctl_reply *reply)
{
    ctl_print_rows(r, reply, ctl_list_by_node(r, reply, "/ctl/listeners"), "No listeners.", listener_lines);
}

static void explain_failure(const struct ctl_request *r, const json_t *error, struct buffer *out)
{
    const char *id = r->args[0], *code = json_text_at(error, "code"), *why = json_text_at(error, "message");
    bool        is_checked = strcmp(code, "PRECONDITION_FAILED") == 0;

    if (strcmp(code, "ALREADY_EXISTS") == 0)
        why = "already running";
    else if (strcmp(code, "NOT_FOUND") == 0 || strcmp(code, "BAD_LISTENER_ID") == 0)
        why = "not found, or not running";
    else if (strcmp(code, "BAD_REQUEST") == 0 && view_starts_with(view_of(why), view_of(id)))
        why += strlen(id) + strspn(why + strlen(id), ": ");
    buffer_printf(out, "Failed to %s %s listener: %s\n%s", r->words[1], id, why,
                  is_checked ? "Error: nothing was changed.\n" : "");
}

static void change_listener(const struct ctl_request *r, struct ctl_reply *reply, const char *done)
{
    enum conf_listener_type type;
    const char             *name;

    if (!conf_listener_parse(r->args[0], &type, &name)) {
        buffer_printf(&reply->text, "Invalid listener: %s\n", r->args[0]);
        reply->exit_code = 1;
        return;
    }
    buffer_printf(&reply->text, "%s %s listener successfully.\n", done, r->args[0]);
    ctl_change_named(r, reply, "POST", "/listeners", r->words[1], explain_failure);
}

void ctl_listeners_start(const struct ctl_request *r, struct ctl_reply *reply)
{
    change_listener(r, reply, "Started");
}

void ctl_listeners_stop(const struct ctl_request *r, struct ctl_reply *reply)
{
    change_listener(r, reply, "Stop");
}

void ctl_listeners_restart(const struct ctl_request *r, struct ctl_reply *reply)
{
    change_listener(r, reply, "Restarted");
}

/* Kept, as EMQX does; `start` and `stop` hold until the node ends. */
void ctl_listeners_enable(const struct ctl_request *r, struct ctl_reply *reply)
{
    enum conf_listener_type type;
    const char             *name, *key;
    json_t                 *answer, *why;
    char                   *id;
    int                     status;

    if (!conf_listener_parse(r->args[0], &type, &name) ||
        (strcmp(r->args[1], "true") != 0 && strcmp(r->args[1], "false") != 0)) {
        ctl_fail(reply, "Usage: listeners enable <type:name> true|false");
        return;
    }
    id = ctl_escaped(r->args[0]);
    status = ctl_rest_status(r, &answer, "PUT", json_pack("{s:b}", "enable", r->args[1][0] == 't'), "/ctl/listeners/%s", id);
    json_object_foreach(json_object_get(answer, "message"), key, why)
        buffer_printf(&reply->text, "%s: %s\n", key, json_string_value(why));
    if (status == 200)
        buffer_printf(&reply->text, "Updated 'enable' to: '%s' successfully.\n", r->args[1]);
    else
        ctl_fail(reply, "Error: nothing was changed.");
    if (json_is_true(json_object_get(answer, "was_started")))
        buffer_printf(&reply->text,
                      "Warning: it was started with `listeners start`. Its clients stay connected, and other nodes "
                      "need `listeners stop %s --here`.\n",
                      r->args[0]);
    json_decref(answer);
    free(id);
}
