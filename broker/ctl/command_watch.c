/* command_watch.c - the commands about what happens on the node: alarms, traces, the log. */
#include <stdlib.h>
#include <unistd.h>

#include "broker/ctl/command.h"
#include "broker/ctl/descriptor.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/log.h"
#include "broker/lib/expr/json_text.h"
#include "conf/settings/hocon/edit.h"

static void put_field(struct buffer *out, const json_t *row, const char *key)
{
    ctl_print_value(out, json_object_get(row, key));
}

/* ---- alarms ---- */

/* With its times in milliseconds since 1970, and its node last. */
static json_t *alarm_row(const json_t *alarm)
{
    json_t *row = json_deep_copy(alarm);

    (void)json_object_set_new(row, "activate_at", json_integer(ctl_time_at(alarm, "activate_at")));
    if (json_object_get(alarm, "deactivate_at"))
        (void)json_object_set_new(row, "deactivate_at", json_integer(ctl_time_at(alarm, "deactivate_at")));
    (void)json_object_del(row, "duration");
    (void)json_object_del(row, "node");
    (void)json_object_set(row, "node", json_object_get(alarm, "node"));
    return row;
}

static void line_alarm(struct buffer *out, json_t *row)
{
    json_int_t end_ms = json_integer_value(json_object_get(row, "deactivate_at"));
    json_int_t start_ms = json_integer_value(json_object_get(row, "activate_at"));

    buffer_printf(out, "Alarm(");
    put_field(out, row, "name");
    buffer_printf(out, ", message=\"");
    put_field(out, row, "message");
    buffer_printf(out, "\"");
    ctl_print_node(out, row);
    buffer_printf(out, ", %s %lld s)\n", end_ms ? "lasted" : "since",
                  (long long)((end_ms ? end_ms : (json_int_t)clock_unix_ms()) - start_ms) / 1000);
}

void ctl_alarms_list(const struct ctl_request *r, struct ctl_reply *reply)
{
    static const struct ctl_listing active = { "/alarms?", 10000, true, alarm_row };

    ctl_print_rows(r, reply, ctl_list(r, reply, &active), "No alarm is active.", line_alarm);
}

void ctl_alarms_history(const struct ctl_request *r, struct ctl_reply *reply)
{
    static const struct ctl_listing cleared = { "/alarms?activated=false&", 10000, true, alarm_row };

    ctl_print_rows(r, reply, ctl_list(r, reply, &cleared), "There was none.", line_alarm);
}

void ctl_alarms_deactivate(const struct ctl_request *r, struct ctl_reply *reply)
{
    if (ctl_rest(r, reply, NULL, "POST", json_pack("{s:s}", "name", r->args[0]), "/alarms/force_deactivate"))
        buffer_printf(&reply->text, "ok\n");
}

/* ---- traces ---- */

static void line_trace(struct buffer *out, json_t *row)
{
    const char *type = json_string_value(json_object_get(row, "type"));

    buffer_printf(out, "Trace(%s=", type);
    put_field(out, row, type);
    buffer_printf(out, ", level=debug, destination=\"");
    put_field(out, row, "path");
    buffer_printf(out, "\"");
    ctl_print_node(out, row);
    buffer_printf(out, ")\n");
}

static void line_named_trace(struct buffer *out, json_t *row)
{
    const char *type = json_string_value(json_object_get(row, "type"));

    buffer_printf(out, "Trace(");
    put_field(out, row, "name");
    buffer_printf(out, ": %s=", type);
    put_field(out, row, type);
    buffer_printf(out, ", ");
    put_field(out, row, "status");
    buffer_printf(out, ", LogSize:");
    put_field(out, row, "size");
    buffer_printf(out, ")\n");
}

void ctl_trace_list(const struct ctl_request *r, struct ctl_reply *reply)
{
    ctl_print_rows(r, reply, ctl_list_by_node(r, reply, "/ctl/traces"), "Trace is empty", line_trace);
}

void ctl_traces_list(const struct ctl_request *r, struct ctl_reply *reply)
{
    json_t *document = ctl_list_by_node(r, reply, "/ctl/traces"), *row;
    size_t  i;

    json_array_foreach(json_object_get(document, "data"), i, row)
        (void)json_object_del(row, "node");
    ctl_remove_repeated_rows(document);
    ctl_print_rows(r, reply, document, "Trace is empty", line_named_trace);
}

/* "trace topic a/#", as the answers of the commands begin. */
static void name_trace(const struct ctl_request *r, struct buffer *out)
{
    bool is_named = strcmp(r->words[0], "traces") == 0;

    buffer_printf(out, "%s %s %s", strcmp(r->words[1], "stop") == 0 ? "stop tracing" : "trace", r->args[is_named],
                  r->args[is_named + 1]);
}

static void explain_trace_failure(const struct ctl_request *r, const json_t *error, struct buffer *out)
{
    if (strcmp(json_text_at(error, "code"), "FORBIDDEN") == 0) {
        ctl_explain_error(r, error, out);
        return;
    }
    buffer_printf(out, "[error] ");
    name_trace(r, out);
    buffer_printf(out, ": %s\n", json_text_at(error, "message"));
}

/* Takes over `body`. A file that ctl has opened reaches only this node. */
static void change_trace(const struct ctl_request *r, struct ctl_reply *reply, const char *method, json_t *body)
{
    struct ctl_change change = { method, "/ctl/traces", body, explain_trace_failure, json_object_get(body, "descriptor") };

    name_trace(r, &reply->text);
    buffer_printf(&reply->text, " successfully\n");
    if (ctl_change(r, reply, &change) == status_http(ST_INVALID))
        reply->exit_code = status_exit_code(ST_INVALID);
}

/* The words behind the first three are a format, a level or a number of seconds. False: the reply names another one. */
static bool check_trace_words(const struct ctl_request *r, struct ctl_reply *reply)
{
    static const char known[] = "text json all debug info notice warning error critical alert emergency";

    for (size_t i = 3; i < r->arg_count; i++) {
        const char *word = r->args[i];
        bool        is_number = word[strspn(word, "0123456789")] == '\0';

        if (!is_number && !conf_key_is_listed(known, word) &&
            !view_starts_with(view_of(word), VIEW(CTL_DESCRIPTOR_OPTION))) {
            ctl_refuse_word(reply, word);
            return false;
        }
    }
    return true;
}

/* trace start client <value> <file> [CTL_DESCRIPTOR_OPTION] [all|debug...] [text|json] */
void ctl_trace_start(const struct ctl_request *r, struct ctl_reply *reply)
{
    bool json = r->arg_count > 3 && strcmp(r->args[r->arg_count - 1], "json") == 0;
    int  fd = r->arg_count > 3 ? ctl_descriptor_fetch(r->node.data_dir, r->args[3]) : -1;

    if (check_trace_words(r, reply))
        change_trace(r, reply, "POST", json_pack("{s:s, s:s, s:s, s:b, s:o*}", "type", r->args[0], "value", r->args[1], "path",
                                                 r->args[2], "json", json, "descriptor", fd >= 0 ? json_integer(fd) : NULL));
    if (fd >= 0)
        (void)close(fd);
}

void ctl_trace_stop(const struct ctl_request *r, struct ctl_reply *reply)
{
    change_trace(r, reply, "DELETE", json_pack("{s:s, s:s}", "type", r->args[0], "value", r->args[1]));
}

/* traces start <name> <type> <value> [seconds] [text|json] */
void ctl_traces_start(const struct ctl_request *r, struct ctl_reply *reply)
{
    bool     json = r->arg_count > 3 && strcmp(r->args[r->arg_count - 1], "json") == 0;
    uint64_t for_s = r->arg_count > 3 ? strtoull(r->args[3], NULL, 10) : 0;

    if (check_trace_words(r, reply))
        change_trace(r, reply, "POST", json_pack("{s:s, s:s, s:s, s:b, s:I}", "name", r->args[0], "type", r->args[1], "value",
                                                 r->args[2], "json", json, "seconds", (json_int_t)(for_s ? min_u64(for_s, UINT32_MAX) : 1800)));
}

static void change_named_trace(const struct ctl_request *r, struct ctl_reply *reply, const char *method,
                               const char *verb)
{
    if (!*r->args[0]) {
        ctl_fail(reply, "Not Found.");
        return;
    }
    buffer_printf(&reply->text, "ok\n");
    ctl_change_named(r, reply, method, "/trace", verb, NULL);
}

void ctl_traces_stop(const struct ctl_request *r, struct ctl_reply *reply)
{
    change_named_trace(r, reply, "PUT", "stop");
}

void ctl_traces_delete(const struct ctl_request *r, struct ctl_reply *reply)
{
    change_named_trace(r, reply, "DELETE", "");
}

/* ---- the log ---- */

/* Takes over `body`. Prints the level by its usual name: "critical" is "error". */
static void change_level(const struct ctl_request *r, struct ctl_reply *reply, const char *path, json_t *body)
{
    const char    *word = json_text_at(body, "level");
    enum log_level level;

    buffer_printf(&reply->text, "%s\n", log_level_parse(view_of(word), &level) ? log_level_name(level) : word);
    (void)ctl_change(r, reply, &(struct ctl_change){ .method = "PUT", .path = path, .body = body });
}

void ctl_log_set_level(const struct ctl_request *r, struct ctl_reply *reply)
{
    json_t *answer = NULL;

    if (r->arg_count > 0)
        change_level(r, reply, "/ctl/log_level", json_pack("{s:s}", "level", r->args[0]));
    else if (ctl_rest(r, reply, &answer, "GET", NULL, "/ctl/log_level"))
        buffer_printf(&reply->text, "%s\n", json_text_at(answer, "level"));
    json_decref(answer);
}

static void line_output(struct buffer *out, json_t *row)
{
    buffer_printf(out, "LogHandler(id=");
    put_field(out, row, "id");
    buffer_printf(out, ", level=");
    put_field(out, row, "level");
    buffer_printf(out, ", destination=");
    put_field(out, row, "destination");
    buffer_printf(out, ", status=started");
    ctl_print_node(out, row);
    buffer_printf(out, ")\n");
}

void ctl_log_outputs(const struct ctl_request *r, struct ctl_reply *reply)
{
    ctl_print_rows(r, reply, ctl_list_by_node(r, reply, "/ctl/log_outputs"), "The log goes nowhere.", line_output);
}

void ctl_log_output_level(const struct ctl_request *r, struct ctl_reply *reply)
{
    change_level(r, reply, "/ctl/log_outputs", json_pack("{s:s, s:s}", "id", r->args[0], "level", r->args[1]));
}

static void line_component(struct buffer *out, json_t *row)
{
    put_field(out, row, "component");
    buffer_printf(out, " ");
    put_field(out, row, "level");
    ctl_print_node(out, row);
    buffer_printf(out, "\n");
}

/* log components [<name> <level>|default] */
void ctl_log_components(const struct ctl_request *r, struct ctl_reply *reply)
{
    if (r->arg_count == 0)
        ctl_print_rows(r, reply, ctl_list_by_node(r, reply, "/ctl/log_components"), "", line_component);
    else
        change_level(r, reply, "/ctl/log_components",
                     json_pack("{s:s, s:s*}", "component", r->args[0], "level", r->arg_count > 1 ? r->args[1] : NULL));
}
