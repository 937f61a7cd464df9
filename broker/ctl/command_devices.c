/* command_devices.c - `ctl devices`. */
#include <stdlib.h>

#include "bridge/devices/model/tags_file.h"
#include "bridge/devices/model/wire.h"
#include "bridge/devices/tag_name.h"
#include "broker/ctl/command.h"
#include "broker/lib/expr/json_text.h"

enum { BROWSE_DEPTH_MAX = 24, BROWSE_NODES_MAX = 200000 };

static void print_fields(struct buffer *out, const json_t *object, const char *const *keys)
{
    for (; *keys; keys++) {
        if (!json_object_get(object, *keys))
            continue;
        buffer_printf(out, ", %s=", strcmp(*keys, "text") == 0 ? "value" : *keys);
        ctl_print_value(out, json_object_get(object, *keys));
    }
}

static void print_device(struct buffer *out, const json_t *device)
{
    static const char *const keys[] = { "driver", "state",     "reason",   "node", "endpoint",
                                        "topic",  "tag_count", "bad_tags", "gaps", "missed_periods",
                                        "detail", "problem",   NULL };

    buffer_printf(out, "Device(");
    ctl_print_value(out, json_object_get(device, "name"));
    print_fields(out, device, keys);
    buffer_printf(out, ")\n");
}

static void print_facts(struct buffer *out, json_t *facts)
{
    const char *name;
    json_t     *fact;

    json_object_foreach(facts, name, fact) {
        char *text = json_dumps(fact, JSON_COMPACT | JSON_ENCODE_ANY);

        buffer_printf(out, "Fact(%s=", name);
        if (view_starts_with(view_of(name), VIEW(FACT_CERTIFICATE_END)))
            json_put_date(out, json_integer_value(fact) / 1000, 0);
        else
            buffer_printf(out, "%s", text ? text : "");
        buffer_printf(out, ")\n");
        free(text);
    }
}

static void print_tags(struct buffer *out, const json_t *tags)
{
    static const char *const keys[] = { "text", "unit", "quality", "reason", "ts", "address", "revised_period_ms", NULL };

    for (size_t i = 0; i < json_array_size(tags); i++) {
        buffer_printf(out, "Tag(");
        ctl_print_value(out, json_object_get(json_array_get(tags, i), "name"));
        print_fields(out, json_array_get(tags, i), keys);
        buffer_printf(out, ")\n");
    }
}

/* NULL after an answer. `more` follows the device's name in the path. */
static json_t *ask_device(const struct ctl_request *r, struct ctl_reply *reply, const char *method, json_t *body,
                          const char *more)
{
    char   *name = ctl_escaped(r->args[0]);
    json_t *answer = NULL;
    bool    ok = ctl_rest(r, reply, &answer, method, body, "/devices/%s%s", name, more);

    free(name);
    return ok ? answer : NULL;
}

void ctl_devices_list(const struct ctl_request *r, struct ctl_reply *reply)
{
    json_t *answer = NULL;

    if (r->arg_count > 0)
        answer = ask_device(r, reply, "GET", NULL, "");
    else if (!ctl_rest(r, reply, &answer, "GET", NULL, "/devices"))
        return;
    if (answer && r->json)
        ctl_print_json(reply, json_incref(answer));
    else if (json_is_array(answer) && json_array_size(answer) == 0)
        buffer_printf(&reply->text, "No device is configured.\n");
    for (size_t i = 0; i < json_array_size(answer) && !r->json; i++)
        print_device(&reply->text, json_array_get(answer, i));
    if (json_is_object(answer) && !r->json) {
        print_device(&reply->text, answer);
        print_facts(&reply->text, json_object_get(answer, "facts"));
        print_tags(&reply->text, json_object_get(answer, "tags"));
    }
    json_decref(answer);
}

static void add_parameter(struct buffer *query, const char *name, const char *value)
{
    char *escaped_name = ctl_escaped(name), *escaped = ctl_escaped(value);

    buffer_printf(query, "%c%s=%s", memchr(buffer_view(query).p, '?', buffer_len(query)) ? '&' : '?', escaped_name,
                  escaped);
    free(escaped_name);
    free(escaped);
}

/* Without a tag, it shows the last readings of all. */
void ctl_devices_read(const struct ctl_request *r, struct ctl_reply *reply)
{
    struct buffer more = { 0 };
    json_t       *answer, *tags;

    buffer_printf(&more, "%s", r->arg_count > 1 ? "/read" : "");
    for (size_t i = 1; i < r->arg_count; i++) {
        bool is_option = strncmp(r->args[i], "--", 2) == 0 && i + 1 < r->arg_count;

        add_parameter(&more, is_option ? r->args[i] + 2 : "address", r->args[i + is_option]);
        i += is_option;
    }
    buffer_append(&more, "", 1);
    answer = ask_device(r, reply, "GET", NULL, buffer_view(&more).p);
    tags = json_is_object(answer) ? json_object_get(answer, "tags") : answer;
    if (tags && r->json)
        ctl_print_json(reply, json_incref(tags));
    else
        print_tags(&reply->text, tags);
    json_decref(answer);
    buffer_fini(&more);
}

/* TAG=VALUE; a value that is not JSON is a text. nullptr: it has another form. */
static json_t *parse_write(const char *word)
{
    const char *equals = strchr(word, '=');
    json_t     *value;

    if (!equals)
        return nullptr;
    value = json_text_read(view_of(equals + 1), JSON_DECODE_ANY | JSON_TEXT_KEEP_NUMBERS, nullptr);
    return json_pack("{s:s%, s:o}", "tag", word, (size_t)(equals - word), "value", value ? value : json_string(equals + 1));
}

void ctl_devices_write(const struct ctl_request *r, struct ctl_reply *reply)
{
    static const char *const keys[] = { "result", "written", "tag", "value", "reason", "id", nullptr };
    json_t                  *writes = json_array(), *answer = nullptr;

    for (size_t i = 1; i < r->arg_count; i++)
        (void)json_array_append_new(writes, parse_write(r->args[i]));
    if (json_array_size(writes) != r->arg_count - 1)
        ctl_fail(reply, "Give each value as TAG=VALUE. Nothing was written.");
    else
        answer = ask_device(r, reply, "POST", json_pack("{s:O}", "writes", writes), "/commands");
    if (answer && r->json) {
        ctl_print_json(reply, json_incref(answer));
    } else if (answer) {
        buffer_printf(&reply->text, "Command(%s", r->args[0]);
        print_fields(&reply->text, answer, keys);
        buffer_printf(&reply->text, ")\n");
    }
    if (answer && strcmp(json_text_at(answer, "result"), "ok") != 0)
        reply->exit_code = 1;
    json_decref(answer);
    json_decref(writes);
}

void ctl_devices_trust(const struct ctl_request *r, struct ctl_reply *reply)
{
    static const char *const keys[] = { "subject", "fingerprint", NULL };
    json_t *answer = ask_device(r, reply, "POST", json_pack("{s:s}", "fingerprint", r->arg_count > 1 ? r->args[1] : ""), "/trust");

    if (answer && r->json) {
        ctl_print_json(reply, answer);
    } else if (answer) {
        buffer_printf(&reply->text, "Trusted(%s", r->args[0]);
        print_fields(&reply->text, answer, keys);
        buffer_printf(&reply->text, ")\n");
        json_decref(answer);
    }
}

/* ---- browse ---- */

struct walk {
    const struct ctl_request *request;
    struct ctl_reply         *reply;
    json_t                   *rows, *names, *visited;
    struct buffer             path; /* of the node, with dots */
};

static void add_row(struct walk *w, const json_t *node)
{
    static const char *const keys[] = { "address", "type", "unit", "description", "sub_device" };
    char                    *name = tag_name_make(buffer_view(&w->path), w->names);
    json_t                  *row = json_pack("{s:s}", "name", name);

    for (size_t i = 0; i < ARRAY_LEN(keys); i++) {
        if (json_object_get(node, keys[i]))
            (void)json_object_set(row, keys[i], json_object_get(node, keys[i]));
    }
    (void)json_array_append_new(w->rows, row);
    free(name);
}

/* Several paths may lead to one node. */
static bool is_first_visit(struct walk *w, const json_t *node)
{
    struct buffer key = { 0 };
    bool          is_first;

    buffer_printf(&key, "%.*s\n%.*s", VIEW_ARG(json_string_view(json_object_get(node, "address"))),
                  VIEW_ARG(json_string_view(json_object_get(node, "sub_device"))));
    is_first = !json_object_getn(w->visited, key.data, buffer_len(&key));
    (void)json_object_setn_new(w->visited, key.data, buffer_len(&key), json_true());
    buffer_fini(&key);
    return is_first;
}

/* An array or a structure is one tag, so the walk does not enter a variable. False after an answer. */
static bool walk_children(struct walk *w, const char *address, unsigned depth)
{
    struct buffer more = { 0 };
    size_t        parent_len = buffer_len(&w->path);
    json_t       *nodes;
    bool          ok;

    if (depth > BROWSE_DEPTH_MAX || json_object_size(w->visited) > BROWSE_NODES_MAX) {
        ctl_fail(w->reply, "Error: the device has too many nodes or levels; name the address of a part of it.");
        return false;
    }
    buffer_printf(&more, "/browse");
    if (*address)
        add_parameter(&more, "address", address);
    buffer_append(&more, "", 1);
    nodes = ask_device(w->request, w->reply, "GET", NULL, buffer_view(&more).p);
    ok = nodes != NULL;
    if (!ok && depth > 0)
        buffer_printf(&w->reply->text,
                      "The node %.*s cannot be browsed; name the address of another part of the device.\n",
                      VIEW_ARG(buffer_view(&w->path)));
    for (size_t i = 0; ok && i < json_array_size(nodes); i++) {
        const json_t *node = json_array_get(nodes, i);
        const char   *own = json_string_value(json_object_get(node, "address"));
        struct view   kind = json_string_view(json_object_get(node, "kind"));

        if (!own || !is_first_visit(w, node))
            continue;
        buffer_printf(&w->path, "%s%.*s", parent_len ? "." : "",
                      VIEW_ARG(json_string_view(json_object_get(node, "name"))));
        if (view_eq_str(kind, "variable"))
            add_row(w, node);
        else if (view_eq_str(kind, "folder") && json_is_true(json_object_get(node, "has_children")))
            ok = walk_children(w, own, depth + 1);
        w->path.end = w->path.start + parent_len;
    }
    json_decref(nodes);
    buffer_fini(&more);
    return ok;
}

void ctl_devices_browse(const struct ctl_request *r, struct ctl_reply *reply)
{
    struct walk w = { r, reply, json_array(), json_object(), json_object(), { 0 } };
    bool        ok = walk_children(&w, r->arg_count > 1 ? r->args[1] : "", 0);

    if (ok && r->json)
        ctl_print_json(reply, json_incref(w.rows));
    else if (ok)
        tags_file_write(w.rows, &reply->text);
    json_decref(w.rows);
    json_decref(w.names);
    json_decref(w.visited);
    buffer_fini(&w.path);
}
