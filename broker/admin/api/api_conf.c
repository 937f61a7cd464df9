/*
 * api_conf.c - settings, by root or all of them.
 *
 * What is put lies in <data>/configs/cluster.hocon, below the file of the configuration: what that file sets cannot be
 * changed here, and is refused rather than kept without effect.
 */
#include "broker/admin/api/api_conf.h"

#include <stdlib.h>

#include "broker/admin/api/api.h"
#include "broker/admin/queries/elsewhere.h"
#include "broker/admin/settings/change_effects.h"
#include "broker/admin/settings/settings.h"
#include "conf/settings/hocon/hocon.h"
#include "conf/settings/hocon/write.h"
#include "conf/settings/output/as_json.h"
#include "conf/settings/secrets/secret.h"

/* ---- reading ---- */

unsigned api_split_key(struct view key, struct view place[static KEY_DEPTH_MAX], unsigned depth)
{
    while (key.len > 0 && depth < KEY_DEPTH_MAX) {
        size_t len = depth + 1 < KEY_DEPTH_MAX ? view_find(key, '.') : key.len;

        place[depth++] = (struct view){ key.p, len };
        key = view_skip(key, len < key.len ? len + 1 : len);
    }
    return depth;
}

bool api_check_last_name(struct call *c, struct view key)
{
    if (key.len == 0 || key.p[key.len - 1] != '.')
        return true;
    reply_error(c, 400, "BAD_REQUEST", "the name after \"%.*s\" is empty; nothing was changed", VIEW_ARG(key));
    return false;
}

json_t *api_value_at(json_t *o, struct view path)
{
    while (o && path.len > 0) {
        size_t len = view_find(path, '.');

        o = json_object_getn(o, path.p, len);
        path = view_skip(path, len < path.len ? len + 1 : len);
    }
    return o;
}

/* The same for who asks; a new reference. NULL: there is no such setting. */
static json_t *shown_at(json_t *o, struct view path)
{
    json_t *v = api_value_at(o, path);

    return v ? json_incref(v) : conf_root_when_empty(path);
}

static void reply_no_such(struct call *c, struct view path)
{
    if (conf_root_is_later(path))
        reply_error(c, 501, "NOT_IMPLEMENTED", "%.*s is not built yet", VIEW_ARG(path));
    else
        reply_error(c, 404, "NOT_FOUND", "No such setting: %.*s", VIEW_ARG(path));
}

static bool accepts(const struct call *c, const char *type)
{
    struct view accept = http_header_get(&c->request->head, "accept");

    return accept.len > 0 && memmem(accept.p, accept.len, type, strlen(type));
}

void api_reply_hocon(struct call *c, const json_t *v)
{
    char              *text = json_dumps(v, JSON_INDENT(2) | JSON_ENCODE_ANY);
    struct conf_report report;
    struct hocon       h;
    struct conf_value *tree = NULL;

    conf_report_init(&report);
    hocon_init(&h, &report);
    if (json_is_object(v) && hocon_add_text(&h, "settings", view_of(text)) == ST_OK)
        tree = hocon_resolve(&h);
    reply_text(c, 200, "%s%s", tree ? "" : text, tree ? "" : "\n");
    if (tree)
        conf_value_write(tree, &c->response->body);
    hocon_fini(&h);
    conf_report_fini(&report);
    free(text);
}

/* Everything, one value, or a root with its name: that can be put back. */
static void reply_configs(struct call *c)
{
    struct view key = call_query(c, "key");
    bool        as_text = accepts(c, "*/*") || accepts(c, "text/plain") || !accepts(c, "/");
    json_t     *all = conf_as_json(c->conf), *v = shown_at(all, key);

    if (v && key.len > 0 && view_find(key, '.') == key.len && (json_is_object(v) || as_text))
        v = json_pack("{s:o}", key.p, v);
    if (!v)
        reply_no_such(c, key);
    else if (as_text)
        api_reply_hocon(c, v);
    else if (accepts(c, "application/json"))
        reply_json(c, 200, json_incref(v));
    else
        reply_error(c, 400, "INVALID_ACCEPT", "no_suitable_accept: expected text/plain or application/json");
    json_decref(v);
    json_decref(all);
}

void api_configs(struct call *c)
{
    if (!elsewhere_by_query(c))
        reply_configs(c);
    else if (c->response->status == 500)
        reply_error(c, 404, "NOT_FOUND", "Node is not running: %s", call_query(c, "node").p);
}

/* The settings of a zone, node-wide: zones.default. */
static const char *path_of(const char *root)
{
    return strcmp(root, "global_zone") == 0 ? "zones.default" : root;
}

static void reply_root(struct call *c, const char *root)
{
    json_t *all = conf_as_json(c->conf), *v = shown_at(all, view_of(path_of(root)));

    if (v)
        reply_json(c, 200, v);
    else
        reply_no_such(c, view_of(root));
    json_decref(all);
}

void api_config_root(struct call *c)
{
    reply_root(c, c->path[0].p);
}

/* ---- all at once, as HOCON ---- */

/* `errors` with what EMQX has there: an object for each root, or the place of a syntax error. */
static json_t *detailed_errors(struct view text, json_t *errors)
{
    json_t            *details = json_copy(errors), *why;
    struct conf_report report;
    struct hocon       h;
    struct conf_value *tree;
    const char        *key;

    conf_report_init(&report);
    hocon_init(&h, &report);
    tree = hocon_add_text(&h, "request", text) == ST_OK ? hocon_resolve(&h) : NULL;
    if (!tree && report.count > 0)
        (void)json_object_update_new(details, json_pack("{s:s, s:i, s:o}", "type", "parse_error", "line", (int)report.items[0].line, "reason",
                                                        json_text(view_of(report.items[0].message))));
    json_object_foreach(tree ? errors : NULL, key, why) {
        json_t *value = json_pack("{s:o*}", key, settings_json(conf_value_at(tree, key), false));

        conf_secret_hide_json(CONF_SHOWN, value, true);
        (void)json_object_setn_new(details, key, strcspn(key, "."),
                                   json_pack("{s:s, s:s, s:O, s:O*}", "kind", "validation_error", "path", key, "reason", why, "value",
                                             conf_key_is_secret(key) ? NULL : json_object_get(value, key)));
        json_decref(value);
    }
    hocon_fini(&h);
    conf_report_fini(&report);
    return details;
}

static enum status check_change(struct call *c, const struct conf_change *change, json_t *errors)
{
    struct settings_preview preview;
    enum status             st = settings_preview(c->admin, change, &preview);

    if (st == ST_OK) {
        json_t *sentences = json_array();

        change_effects(c->conf, preview.conf, false, sentences);
        reply_json(c, 200, json_pack("{s:o}", "consequences", sentences));
    }
    (void)json_object_update(errors, preview.errors);
    settings_preview_fini(&preview);
    return st;
}

static void put_text(struct call *c)
{
    json_t            *errors = json_object();
    struct conf_change change = { .text = c->request->body,
                                  .by_root = view_eq_str(call_query(c, "mode"), "replace"),
                                  .is_document = true,
                                  .refuse_unknown = true,
                                  .pass_over = view_eq_str(call_query(c, "ignore_readonly"), "true") };
    bool               is_dry_run = call_query_has(c, "mode", VIEW("check")) || call_query_has(c, "dry_run", VIEW("true"));
    enum status        st = is_dry_run ? check_change(c, &change, errors) : settings_apply(c->admin, &change, errors);

    if (st == ST_INVALID)
        reply_json(c, 400, json_pack("{s:s, s:O, s:o}", "code", "BAD_REQUEST", "message", errors, "errors", detailed_errors(change.text, errors)));
    else if (st != ST_OK)
        reply_status(c, st, "settings");
    json_decref(errors);
}

void api_configs_put(struct call *c) { settings_change(c, put_text); }

/* ---- one root, as JSON ---- */

/* In place of all there was; what comes back as it was shown stays as it is. False: it was refused. */
static bool set_root(struct call *c, const char *root, const json_t *value)
{
    const struct view place = view_of(root);
    json_t           *all, *kept, *less;
    bool              done;

    if (!json_is_object(value))
        return settings_set(c, &place, 1, json_incref((json_t *)(uintptr_t)value));
    all = conf_as_json(c->conf);
    kept = settings_kept(c, &place, 1);
    less = settings_less_unchanged(value, json_object_get(all, root), kept);
    done = settings_set(c, &place, 1, less);
    json_decref(kept);
    json_decref(all);
    return done;
}

static void put_root(struct call *c, const char *root)
{
    json_t *all = conf_as_json(c->conf);

    if (!json_object_get(all, root) && conf_root_is_later(view_of(root)))
        reply_no_such(c, view_of(root));
    else if (set_root(c, root, c->body))
        reply_root(c, root);
    json_decref(all);
}

/* As one change, so that a refused root leaves the others as they were. */
static void put_global_zone(struct call *c)
{
    json_t     *all = conf_as_json(c->conf), *changed = json_object(), *value;
    const char *root;

    json_object_foreach(c->body, root, value) {
        const struct view place = view_of(root);
        json_t           *kept = settings_kept(c, &place, 1),
               *shown = json_object_get(api_value_at(all, VIEW("zones.default")), root);

        shown = shown ? shown : json_object_get(all, root);
        if (!json_equal(value, shown))
            (void)json_object_set_new(changed, root,
                                      json_is_object(value) ? settings_less_unchanged(value, shown, kept)
                                                            : json_incref(value));
        json_decref(kept);
    }
    json_decref(all);
    if (!json_is_object(c->body))
        reply_error(c, 400, "BAD_REQUEST", "expected an object");
    else if (json_object_size(changed) == 0 || settings_set(c, NULL, 0, json_incref(changed)))
        reply_root(c, "global_zone");
    json_decref(changed);
}

static void put_named_root(struct call *c)
{
    if (strcmp(c->path[0].p, "global_zone") == 0)
        put_global_zone(c);
    else
        put_root(c, c->path[0].p);
}

void api_config_root_put(struct call *c) { settings_update(c, api_config_root, put_named_root); }

/* ---- back to the default ---- */

static void reset(struct call *c)
{
    struct view place[KEY_DEPTH_MAX] = { c->path[0] };
    unsigned    depth = api_split_key(call_query(c, "conf_path"), place, 1);
    json_t     *kept = settings_kept(c, place, depth);

    if (kept ? settings_set(c, place, depth, NULL) : true)    /* nothing was changed: it has its default */
        c->response->status = 200;
    json_decref(kept);
}

void api_config_reset(struct call *c)
{
    json_t *all;

    if (!api_check_last_name(c, call_query(c, "conf_path")))
        return;
    all = conf_as_json(c->conf);
    if (api_value_at(json_object_get(all, c->path[0].p), call_query(c, "conf_path")))
        settings_change(c, reset);
    else
        reply_error(c, 400, "NO_DEFAULT_VALUE", "No such setting");
    json_decref(all);
}

/* ---- features with a row of their own ---- */

static void put_retainer(struct call *c) { put_root(c, "retainer"); }
static void put_delayed(struct call *c) { put_root(c, "delayed"); }
static void put_slow_subs(struct call *c) { put_root(c, "slow_subs"); }

void api_retainer_conf(struct call *c) { reply_root(c, "retainer"); }
void api_retainer_conf_put(struct call *c) { settings_change(c, put_retainer); }
void api_delayed_conf(struct call *c) { reply_root(c, "delayed"); }
void api_delayed_conf_put(struct call *c) { settings_change(c, put_delayed); }
void api_slow_subs_conf(struct call *c) { reply_root(c, "slow_subs"); }
void api_slow_subs_conf_put(struct call *c) { settings_change(c, put_slow_subs); }

static void put_opentelemetry(struct call *c) { put_root(c, "opentelemetry"); }
static void put_prometheus(struct call *c) { put_root(c, "prometheus"); }
static void put_tracing(struct call *c) { put_root(c, "trace"); }
static void put_file_transfer(struct call *c) { put_root(c, "file_transfer"); }

void api_opentelemetry_conf(struct call *c) { reply_root(c, "opentelemetry"); }
void api_opentelemetry_conf_put(struct call *c) { settings_change(c, put_opentelemetry); }
void api_prometheus_conf(struct call *c) { reply_root(c, "prometheus"); }
void api_prometheus_conf_put(struct call *c) { settings_change(c, put_prometheus); }
void api_tracing_conf(struct call *c) { reply_root(c, "trace"); }
void api_tracing_conf_put(struct call *c) { settings_change(c, put_tracing); }
void api_file_transfer_conf(struct call *c) { reply_root(c, "file_transfer"); }
void api_file_transfer_conf_put(struct call *c) { settings_change(c, put_file_transfer); }

/* Lists that may be empty: then there is no such setting. */
static void reply_list(struct call *c, const char *path)
{
    json_t *all = conf_as_json(c->conf);
    json_t *list = api_value_at(all, view_of(path));

    reply_json(c, 200, list ? json_incref(list) : json_array());
    json_decref(all);
}

static void put_rewrite(struct call *c)
{
    size_t  i;
    json_t *rule;

    json_array_foreach(c->body, i, rule) {
        if (strcmp(json_string_value(json_object_get(rule, "action")), "subscribe") != 0 &&
            strpbrk(json_string_value(json_object_get(rule, "dest_topic")), "+#")) {
            reply_error(c, 400, "BAD_REQUEST", "dest_topic of rule %zu: cannot publish to a topic with a wildcard",
                        i + 1);
            return;
        }
    }
    if (set_root(c, "rewrite", c->body))
        reply_list(c, "rewrite");
}

void api_rewrite_conf(struct call *c) { reply_list(c, "rewrite"); }
void api_rewrite_conf_put(struct call *c) { settings_update(c, api_rewrite_conf, put_rewrite); }
void api_auto_subscribe_conf(struct call *c) { reply_list(c, "auto_subscribe.topics"); }

static void put_auto_subscribe(struct call *c)
{
    const struct view place[] = { VIEW("auto_subscribe"), VIEW("topics") };

    if (settings_set(c, place, ARRAY_LEN(place), json_incref(c->body)))
        reply_list(c, "auto_subscribe.topics");
}

void api_auto_subscribe_conf_put(struct call *c) { settings_update(c, api_auto_subscribe_conf, put_auto_subscribe); }
