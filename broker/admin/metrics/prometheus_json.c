/* prometheus_json.c - a page of metrics as EMQX gives it for `Accept: application/json`, made from the text format. */
#include <stdlib.h>

#include "broker/admin/metrics/figures.h"

/* The first row whose prefix a metric has decides where it goes. */
static const struct section {
    const char *page, *prefix, *name;
    bool        is_list; /* of one object for each set of labels; else one object, unless the metrics have labels */
} sections[] = {
    { "stats", "emqx_vm_", "metrics", false },
    { "stats", "emqx_bytes_", "packets", false },
    { "stats", "emqx_packets_", "packets", false },
    { "stats", "emqx_messages_", "messages", false },
    { "stats", "emqx_delivery_", "delivery", false },
    { "stats", "emqx_client_", "client", false },
    { "stats", "emqx_session_", "session", false },
    { "stats", "emqx_cluster_nodes_", "cluster", false },
    { "stats", "emqx_overload_", "olp", false },
    { "stats", "emqx_authorization_", "acl", false },
    { "stats", "emqx_authentication_", "authn", false },
    { "stats", "emqx_cert_", "certs", true },
    { "stats", "emqx_conf_sync_", "cluster_rpc", false },
    { "stats", "", "stats", false },
    { "auth", "emqx_authn_", "emqx_authn", true },
    { "auth", "emqx_authz_", "emqx_authz", true },
    { "auth", "", "emqx_banned", false },
    { "data_integration", "emqx_rule_", "rules", true },
    { "data_integration", "emqx_action_", "actions", true },
    { "data_integration", "emqx_connector_", "connectors", true },
    { "data_integration", "", "data_integration_overview", false },
    { "schema_validation", "", "schema_validations", true },
    { "message_transformation", "", "message_transformations", true },
};

/* a="x",b="y" */
static json_t *parse_labels(struct view text)
{
    json_t       *labels = json_object();
    struct buffer value;

    buffer_init(&value);
    while (view_find(text, '=') + 2 < text.len) {
        struct view name = { text.p, view_find(text, '=') };
        size_t      at = name.len + 2;

        buffer_clear(&value);
        for (; at < text.len && text.p[at] != '"'; at++) {
            at += text.p[at] == '\\' && at + 1 < text.len;
            buffer_append(&value, &text.p[at], 1);
        }
        (void)json_object_setn_new(labels, name.p, name.len, json_text(buffer_view(&value)));
        text = view_skip(text, min_size(at + 2, text.len));
    }
    buffer_fini(&value);
    return labels;
}

/* `points` has an object for each set of labels. In a section that is no list, only `node` makes a new one. */
static void add_sample(json_t *points, bool is_list, struct view name, json_t *labels, json_t *value)
{
    json_t *node = json_object_get(labels, "node"), *point;
    json_t *identity = is_list ? json_incref(labels) : json_pack("{s:O*}", "node", node);
    char   *key = json_dumps(identity, JSON_COMPACT | JSON_SORT_KEYS);

    if (!json_object_get(points, key))
        (void)json_object_set_new(points, key, json_copy(identity));
    point = json_object_get(points, key);
    if (json_equal(identity, labels)) {
        (void)json_object_setn(point, name.p, name.len, value);
    } else {
        if (!json_object_getn(point, name.p, name.len))
            (void)json_object_setn_new(point, name.p, name.len, json_array());
        (void)json_object_setn(labels, name.p, name.len, value);
        (void)json_array_append(json_object_getn(point, name.p, name.len), labels);
    }
    free(key);
    json_decref(identity);
    json_decref(labels);
    json_decref(value);
}

/* name{labels} value, followed by a line break */
static void add_line(json_t *document, const char *page, struct view line)
{
    const char *space = memrchr(line.p, ' ', line.len);
    struct view series = { line.p, space ? (size_t)(space - line.p) : 0 };
    struct view name = { line.p, view_find(series, '{') };
    double      n = space ? strtod(space, NULL) : 0;

    for (size_t i = 0; space && line.p[0] != '#' && i < ARRAY_LEN(sections); i++) {
        if (strcmp(sections[i].page, page) != 0 || !view_starts_with(name, view_of(sections[i].prefix)))
            continue;
        add_sample(json_object_get(document, sections[i].name), sections[i].is_list, name,
                   parse_labels(view_skip(series, min_size(name.len + 1, series.len))),
                   n > -1e18 && n < 1e18 && n == (double)(json_int_t)n ? json_integer((json_int_t)n) : json_real(n));
        return;
    }
}

/* Metrics of the whole cluster have no node: each node's object gets them. */
static json_t *section_of(json_t *points, bool is_list)
{
    json_t     *list = json_array(), *common = is_list ? NULL : json_object_get(points, "{}"), *point;
    const char *key;

    json_object_foreach(points, key, point) {
        if (point != common) {
            (void)json_object_update(point, common);
            (void)json_array_append(list, point);
        }
    }
    if (is_list || json_array_size(list) > 0)
        return list;
    json_decref(list);
    return common ? json_incref(common) : json_object();
}

void figures_as_json_if_asked(struct call *c)
{
    const char *page = strrchr(c->route->path, '/') + 1;
    struct view rest = buffer_view(&c->response->body);
    json_t     *document;

    if (c->response->status != 200 || c->request->relayed ||
        !view_starts_with(http_header_get(&c->request->head, "accept"), VIEW("application/json")))
        return;
    document = json_object();
    for (size_t i = 0; i < ARRAY_LEN(sections); i++)
        if (strcmp(sections[i].page, page) == 0)
            (void)json_object_set_new(document, sections[i].name, json_object());
    for (size_t len; (len = view_find(rest, '\n')) < rest.len; rest = view_skip(rest, len + 1))
        add_line(document, page, (struct view){ rest.p, len });
    for (size_t i = 0; i < ARRAY_LEN(sections); i++) {
        bool is_repeated = i > 0 && strcmp(sections[i].name, sections[i - 1].name) == 0;

        if (strcmp(sections[i].page, page) == 0 && !is_repeated)
            (void)json_object_set_new(document, sections[i].name,
                                      section_of(json_object_get(document, sections[i].name), sections[i].is_list));
    }
    buffer_clear(&c->response->body);
    c->response->content_type = "application/json";
    reply_json(c, 200, document);
}
