/* command_listeners.c - the commands about listeners. */
#include <stdlib.h>

#include "broker/admin/settings/settings.h"
#include "broker/ctl/command.h"
#include "broker/lib/expr/json_text.h"
#include "conf/settings/cluster_file.h"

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
    const char             *name;
    json_t                 *all, *errors, *why;
    char                   *text;
    const char             *key;
    enum status             st;

    if (!conf_listener_parse(r->args[0], &type, &name) ||
        (strcmp(r->args[1], "true") != 0 && strcmp(r->args[1], "false") != 0)) {
        ctl_fail(reply, "Usage: listeners enable <type:name> true|false");
        return;
    }
    all = json_pack("{s:{s:{s:{s:b}}}}", "listeners", conf_listener_type_name(type), name, "enable", r->args[1][0] == 't');
    text = json_dumps(all, JSON_COMPACT);
    errors = json_object();
    st = settings_apply(r->admin, &(struct conf_change){ .text = view_of(text) }, errors);
    json_object_foreach(errors, key, why)
        buffer_printf(&reply->text, "%s: %s\n", key, json_string_value(why));
    if (st == ST_OK)
        buffer_printf(&reply->text, "Updated 'enable' to: '%s' successfully.\n", r->args[1]);
    else
        ctl_fail(reply, "Error: nothing was changed.");
    /* The setting was false already if `listeners start` has opened the listener. */
    if (st == ST_OK && r->args[1][0] == 'f' && broker_listener_stop(r->broker, type, name) == ST_OK)
        buffer_printf(&reply->text,
                      "Warning: it was started with `listeners start`. Its clients stay connected, and other nodes "
                      "need `listeners stop %s --here`.\n",
                      r->args[0]);
    json_decref(errors);
    free(text);
    json_decref(all);
}
