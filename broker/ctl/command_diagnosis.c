/* command_diagnosis.c - `ctl diagnose`, `ctl health`, `ctl refusals` and `ctl acl explain`: where messages stop. */
#include <stdlib.h>

#include "broker/ctl/command.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/text/log_fields.h"
#include "broker/lib/base/text/url.h"
#include "broker/lib/expr/json_text.h"

static void print_step(struct buffer *out, const char *title, const json_t *step)
{
    const char *seen = json_text_at(step, "last_seen");

    buffer_printf(out, "%-18s %-12s ", title, json_text_at(step, "state"));
    ctl_print_value(out, json_object_get(step, "text"));
    buffer_printf(out, "%s%s\n", *seen ? " Last seen: " : "", seen);
}

static void print_diagnosis(struct buffer *out, const json_t *answer)
{
    json_t *stage, *one;
    size_t  i, k;

    buffer_printf(out, "%s\n", json_text_at(answer, "headline"));
    json_array_foreach(json_object_get(answer, "stages"), i, stage) {
        json_array_foreach(json_object_get(stage, "steps"), k, one)
            print_step(out, k == 0 ? json_text_at(stage, "title") : "", one);
    }
    json_array_foreach(json_object_get(answer, "missing"), i, one)
        buffer_printf(out, "Not checked: %s\n", json_string_value(one));
}

/* False: an option is unknown or has no value. */
static bool put_query(const struct ctl_request *r, struct buffer *query)
{
    static const char *const options[][2] = {
        { "--client", "clientid" }, { "--topic", "topic" }, { "--device", "device" }, { "--wait", "wait" }
    };

    for (size_t i = 0; i < r->arg_count; i += 2) {
        size_t found = 0;

        while (found < ARRAY_LEN(options) && strcmp(options[found][0], r->args[i]) != 0)
            found++;
        if (found == ARRAY_LEN(options) || i + 1 == r->arg_count)
            return false;
        buffer_printf(query, "%c%s=", i == 0 ? '?' : '&', options[found][1]);
        http_escape(view_of(r->args[i + 1]), query);
    }
    return true;
}

void ctl_diagnose(const struct ctl_request *r, struct ctl_reply *reply)
{
    struct buffer query = { 0 };
    json_t       *answer = NULL;

    if (!put_query(r, &query))
        ctl_fail(reply, "Error: the options are --client, --topic, --device and --wait, each with a value.");
    else if (ctl_rest(r, reply, &answer, "GET", NULL, "/diagnosis%.*s", VIEW_ARG(buffer_view(&query))))
        reply->exit_code = strcmp(json_text_at(answer, "verdict"), "passes") != 0;
    if (answer && r->json)
        ctl_print_json(reply, json_incref(answer));
    else if (answer)
        print_diagnosis(&reply->text, answer);
    json_decref(answer);
    buffer_fini(&query);
}

static void print_health(struct buffer *out, json_t *row)
{
    static const char *const fields[][2] = { { "name", " " }, { "state", ": " }, { "node", " on " }, { "reason", ": " } };

    buffer_printf(out, "%-8s %s", json_text_at(row, "health"), json_text_at(row, "kind"));
    for (size_t i = 0; i < ARRAY_LEN(fields); i++) {
        if (json_object_get(row, fields[i][0])) {
            buffer_printf(out, "%s", fields[i][1]);
            ctl_print_value(out, json_object_get(row, fields[i][0]));
        }
    }
    buffer_printf(out, "\n");
}

void ctl_health(const struct ctl_request *r, struct ctl_reply *reply)
{
    char       *asked = ctl_escaped(r->arg_count > 0 ? r->args[0] : "");
    json_t     *answer = nullptr, *list = json_array(), *rows, *row;
    const char *kind, *name;

    if (ctl_rest(r, reply, &answer, "GET", nullptr, "/health%s%s", *asked ? "?kind=" : "", asked)) {
        json_object_foreach(answer, kind, rows) {
            json_object_foreach(rows, name, row) {
                (void)json_object_update_new(row, json_pack("{s:s, s:s}", "kind", kind, "name", name));
                (void)json_array_append(list, row);
            }
        }
        ctl_print_rows(r, reply, json_pack("{s:O}", "data", list), "None.", print_health);
    }
    json_decref(list);
    json_decref(answer);
    free(asked);
}

static void print_field(struct buffer *out, const char *key, const json_t *value)
{
    bool    needs_quotes = json_is_string(value) && strpbrk(json_string_value(value), " \"\\");
    char   *quoted = needs_quotes ? json_dumps(value, JSON_ENCODE_ANY) : NULL;
    json_t *shown = json_string(quoted);

    buffer_printf(out, " %s=", key);
    ctl_print_value(out, shown ? shown : value);
    json_decref(shown);
    free(quoted);
}

/* Leaves out the latest event's own client ID and count: the row has them for all its events. */
static void print_details(struct buffer *out, struct view rest)
{
    char       *room = mem_alloc(rest.len + 1);
    struct view key, value;

    while (log_fields_next(&rest, room, &key, &value)) {
        json_t *field = json_stringn_nocheck(key.p, (size_t)(rest.p - key.p) - (rest.p[-1] == ' '));

        if (!view_eq_str(key, "clientid") && !view_eq_str(key, "count")) {
            buffer_printf(out, " ");
            ctl_print_value(out, field);
        }
        json_decref(field);
    }
    free(room);
}

static void print_refusal(struct buffer *out, json_t *row)
{
    static const char *const fields[] = { "clientid", "username", "peername", "count", "first_time" };

    buffer_printf(out, "%s %s", json_text_at(row, "time"), json_text_at(row, "event"));
    print_details(out, json_view_at(row, "details"));
    for (size_t i = 0; i < ARRAY_LEN(fields); i++) {
        const json_t *value = json_object_get(row, fields[i]);

        if (!json_is_string(value) || json_string_length(value) > 0)
            print_field(out, fields[i], value);
    }
    buffer_printf(out, "\n");
}

void ctl_refusals(const struct ctl_request *r, struct ctl_reply *reply)
{
    char   *client_id = ctl_escaped(r->arg_count > 0 ? r->args[0] : "");
    json_t *answer;

    if (ctl_rest(r, reply, &answer, "GET", NULL, "/refusals?limit=10000&clientid=%s", client_id))
        ctl_print_rows(r, reply, answer, "Nothing has been refused.", print_refusal);
    free(client_id);
}

void ctl_acl_explain(const struct ctl_request *r, struct ctl_reply *reply)
{
    json_t     *words, *answer;
    struct view text;

    for (size_t i = 1; i < r->arg_count; i++) {
        bool is_file = strcmp(r->args[i - 1], "--cert") == 0 || strcmp(r->args[i - 1], "--file") == 0;

        if (is_file && r->args[i][0] == '/' && !ctl_path_is_usable(reply, r->args[i], false))
            return;
    }
    words = json_array();
    for (size_t i = 0; i < r->arg_count; i++)
        (void)json_array_append_new(words, json_string(r->args[i]));
    reply->exit_code = ctl_rest_nodes(r, &reply->text, &answer, "POST", words, "/ctl/access_explanation") != 200;
    text = json_view_at(answer, "text");
    if (text.len > 0)
        buffer_printf(&reply->text, "%s%s", text.p, text.p[text.len - 1] == '\n' ? "" : "\n");
    else
        ctl_explain_error(r, answer, &reply->text);
    json_decref(answer);
}
