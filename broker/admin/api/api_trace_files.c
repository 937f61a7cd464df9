/* api_trace_files.c - traces as `ctl` has them: with the path of their file, and known by what they trace. */
#include <stdio.h>

#include "broker/admin/access/node_path.h"
#include "broker/admin/api/api.h"
#include "broker/admin/api/error_code.h"
#include "broker/admin/queries/elsewhere.h"
#include "broker/admin/queries/together.h"
#include "broker/feature/monitoring/trace.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/expr/json_text.h"

void api_trace_files(struct call *c)
{
    together_reply_by_node(c, json_pack("{s:o}", "data", trace_list(NULL)));
}

static const char *type_name(const struct call *c)
{
    const char *word = call_string(c, "type", "");

    return strcmp(word, "client") == 0 ? trace_type_name(TRACE_CLIENTID) : word;
}

static void reply_refusal(struct call *c, enum status st)
{
    const char *why = status_text(st);

    if (st == ST_EXISTS)
        why = "there is such a trace already";
    else if (st == ST_INVALID)
        why = "wants client|topic|ip_address|ruleid, a value of that kind, and a name of letters and digits";
    reply_error(c, status_http(st), error_code_of_status(st), "%s", why);
}

/* False after an answer. */
static bool check_path(struct call *c, const char *path)
{
    struct buffer why = { 0 };
    bool          can_append = node_path_can_append(path, &why);

    if (!can_append)
        reply_json(c, 403, json_pack("{s:s, s:o}", "code", "FORBIDDEN", "message", json_text(buffer_view(&why))));
    buffer_fini(&why);
    return can_append;
}

void api_trace_file_add(struct call *c)
{
    const json_t     *descriptor = json_object_get(c->body, "descriptor");
    int               fd = (int)json_integer_value(descriptor);
    uint64_t          for_s = (uint64_t)json_integer_value(json_object_get(c->body, "seconds"));
    const char       *name = call_string(c, "name", NULL);
    char              own_name[64];
    struct trace_spec s = {
        .name = name ? name : own_name,
        .value = call_string(c, "value", ""),
        .path = call_string(c, "path", NULL),
        .fd = descriptor && c->request->inner ? &fd : NULL,    /* it means nothing in another process */
        .end_ms = for_s ? clock_unix_ms() + for_s * 1000 : UINT64_MAX,
        .form = { .json = json_is_true(json_object_get(c->body, "json")), .payload_limit = TRACE_PAYLOAD_LIMIT },
    };
    const char *kind = name ? "trace" : "trace_of";
    enum status st;

    if (s.path && !s.fd && !check_path(c, s.path))
        return;
    (void)snprintf(own_name, sizeof(own_name), "cli_%s_%llu", type_name(c), (unsigned long long)clock_unix_us());
    st = trace_type_parse(type_name(c), &s.type) ? trace_add(&s) : ST_INVALID;
    if (st != ST_OK)
        reply_refusal(c, st);
    else if (elsewhere_change(c, s.fd ? NULL : kind, name ? name : s.value))
        reply_nothing(c);
}

void api_trace_file_delete(struct call *c)
{
    const char *type = type_name(c), *value = call_string(c, "value", "");
    json_t     *list = trace_list(NULL), *row;
    enum status st = ST_NOT_FOUND;
    size_t      i;

    json_array_foreach(list, i, row) {
        if (strcmp(json_text_at(row, "type"), type) == 0 && strcmp(json_text_at(row, type), value) == 0)
            st = trace_delete(json_text_at(row, "name"));
    }
    json_decref(list);
    if (st != ST_OK)
        reply_refusal(c, st);
    else if (elsewhere_change(c, "trace_of", value))
        reply_nothing(c);
}
