/*
 * api_gates.c - schema validations and message transformations: shown, changed, and their counters.
 *
 * The two are alike: a function serves the same path below /schema_validations and /message_transformations. Both are lists
 * whose order means something, and whose elements have names.
 */
#include "bridge/bridge.h"
#include "broker/admin/api/api.h"
#include "broker/admin/api/ordered.h"
#include "broker/admin/queries/elsewhere.h"
#include "broker/admin/queries/together.h"
#include "broker/admin/settings/settings.h"
#include "broker/core/broker.h"

static const struct side {
    const char *path, *root, *list, *word;
    bool        transforms;
} sides[] = {
    { "/schema_validations", "schema_validation", "validations", "Validation", false },
    { "/message_transformations", "message_transformation", "transformations", "Transformation", true },
};

static const struct side *side_of(const struct call *c)
{
    return &sides[view_starts_with(view_of(c->route->path), view_of(sides[1].path))];
}

/* With all defaults; to be freed. */
static json_t *read_list(const struct call *c)
{
    const struct view place[] = { view_of(side_of(c)->root), view_of(side_of(c)->list) };
    json_t           *list = settings_shown(c, place, ARRAY_LEN(place));

    return list ? list : json_array();
}

/* Takes the list over; false after an answer. */
static bool write_list(struct call *c, json_t *list)
{
    const struct view place[] = { view_of(side_of(c)->root), view_of(side_of(c)->list) };

    return settings_set(c, place, ARRAY_LEN(place), list);
}

/* Its place in the list; -1 after an answer. */
static long find(struct call *c, const json_t *list, struct view name)
{
    long at = ordered_find(list, "name", name);

    if (at < 0)
        reply_error(c, 404, "NOT_FOUND", "%s not found", side_of(c)->word);
    return at;
}

static void reply_one(struct call *c, struct view name)
{
    json_t *list = read_list(c);
    long    at = find(c, list, name);

    if (at >= 0)
        reply_json(c, c->route->status, json_incref(json_array_get(list, (size_t)at)));
    json_decref(list);
}

void api_gates(struct call *c) { reply_json(c, 200, read_list(c)); }
void api_gate(struct call *c) { reply_one(c, c->path[0]); }

/* ---- changing; on main ---- */

static void add(struct call *c)
{
    struct view name = view_of(call_string(c, "name", ""));
    json_t     *list = read_list(c);

    if (name.len == 0) {
        reply_error(c, 400, "BAD_REQUEST", "It needs a name");
    } else if (ordered_find(list, "name", name) >= 0) {
        reply_error(c, 400, "ALREADY_EXISTS", "%s already exists", side_of(c)->word);
    } else {
        (void)json_array_append(list, c->body);
        if (write_list(c, json_incref(list)))
            reply_one(c, name);
    }
    json_decref(list);
}

static void show_named(struct call *c)
{
    reply_one(c, view_of(call_string(c, "name", "")));
}

static void change(struct call *c)
{
    struct view name = view_of(call_string(c, "name", ""));
    json_t     *list = read_list(c);
    long        at = find(c, list, name);

    if (at >= 0) {
        (void)json_array_set(list, (size_t)at, c->body);
        if (write_list(c, json_incref(list)))
            reply_one(c, name);
    }
    json_decref(list);
}

static void remove_one(struct call *c)
{
    json_t *list = read_list(c);
    long    at = find(c, list, c->path[0]);

    if (at >= 0) {
        (void)json_array_remove(list, (size_t)at);
        if (write_list(c, json_incref(list)))
            reply_nothing(c);
    }
    json_decref(list);
}

static void enable(struct call *c)
{
    json_t *list = read_list(c);
    long    at = find(c, list, c->path[0]);

    if (at >= 0) {
        (void)json_object_set_new(json_array_get(list, (size_t)at), "enable",
                                  json_boolean(view_eq(c->path[1], VIEW("true"))));
        if (write_list(c, json_incref(list)))
            reply_nothing(c);
    }
    json_decref(list);
}

/* { order: [names] } */
static void arrange(struct call *c)
{
    json_t       *list = read_list(c), *names = json_array(), *name, *ordered;
    struct buffer why;
    size_t        i;

    json_array_foreach(json_object_get(c->body, "order"), i, name) {
        (void)json_array_append_new(names, json_pack("{s:O}", "name", name));
    }
    buffer_init(&why);
    ordered = ordered_arrange(list, "name", names, side_of(c)->word, &why);
    if (!ordered)
        reply_error(c, 400, "BAD_REQUEST", "%.*s", (int)buffer_len(&why), buffer_view(&why).p);
    else if (write_list(c, ordered))
        reply_nothing(c);
    buffer_fini(&why);
    json_decref(names);
    json_decref(list);
}

void api_gates_add(struct call *c) { settings_change(c, add); }
void api_gates_change(struct call *c) { settings_update(c, show_named, change); }
void api_gates_order(struct call *c) { settings_change(c, arrange); }
void api_gate_delete(struct call *c) { settings_change(c, remove_one); }
void api_gate_enable(struct call *c) { settings_change(c, enable); }

/* ---- counters ---- */

void api_gate_metrics(struct call *c)
{
    json_t *list = read_list(c), *all, *metrics;

    if (find(c, list, c->path[0]) >= 0) {
        all = bridge_gate_metrics(side_of(c)->transforms);
        metrics = json_object_get(all, c->path[0].p);    /* none: it is off */
        metrics = metrics ? json_incref(metrics) : json_object();
        reply_json(c, 200, json_pack("{s:O, s:[{s:s, s:o}]}", "metrics", metrics, "node_metrics", "node", c->broker->node_name, "metrics", metrics));
        together_parts(c);
        json_decref(all);
    }
    json_decref(list);
}

void api_gate_metrics_reset(struct call *c)
{
    json_t *list = read_list(c);

    if (find(c, list, c->path[0]) >= 0) {
        bridge_reset_gate(side_of(c)->transforms, c->path[0].p);
        elsewhere_too(c);
        reply_nothing(c);
    }
    json_decref(list);
}
