/*
 * api_cluster_settings.c - where the nodes of a cluster are not alike.
 *
 *   GET /cluster/settings ──► each node tells its revision, build and settings ──► differences.c
 *
 * A secret goes to the node that asks as a digest, salted for this one question, and is shown to nobody.
 */
#include <openssl/evp.h>
#include <stdio.h>
#include <stdlib.h>

#include "broker/admin/access/token.h"
#include "broker/admin/api/api.h"
#include "broker/admin/api/differences.h"
#include "broker/admin/queries/elsewhere.h"
#include "broker/admin/settings/drift.h"
#include "broker/admin/settings/shared_settings.h"
#include "broker/core/broker.h"
#include "broker/inspect/inspect.h"
#include "broker/lib/base/build_id.h"
#include "broker/lib/base/text/hex.h"
#include "broker/lib/base/version.h"
#include "broker/lib/expr/json_text.h"
#include "conf/settings/place.h"
#include "conf/settings/secrets/secret.h"
#include "conf/settings/walk.h"

enum { SALT_BYTES = 16 };

/* ---- what one node tells ---- */

struct telling {
    struct view salt;
    json_t     *settings;
    json_t     *secrets;
};

static json_t *digest(struct view salt, const char *key, const char *secret)
{
    unsigned char hash[EVP_MAX_MD_SIZE];
    char          text[2 * sizeof(hash) + 1] = "";
    unsigned      len = 0;
    struct buffer all;

    buffer_init(&all);
    buffer_append_view(&all, salt);
    buffer_append(&all, key, strlen(key) + 1);
    buffer_append_view(&all, view_of(secret));
    if (EVP_Digest(buffer_view(&all).p, buffer_len(&all), hash, &len, EVP_sha256(), NULL) != 1)
        abort();
    buffer_fini(&all);
    (void)hex_write(hash, len, text);
    return json_string(text);
}

static void tell_setting(void *arg, const char *key, const char *shown, const char *real)
{
    const struct telling *t = arg;
    json_t               *text = json_string(shown);

    if (!text || strcmp(shown, real) != 0)
        (void)json_object_set_new(t->secrets, key, digest(t->salt, key, real));
    (void)json_object_set_new(t->settings, key, text ? text : json_string("not UTF-8"));
}

static json_t *tell(const struct call *c, struct view salt)
{
    struct telling               t = { salt, json_object(), json_object() };
    struct shared_settings_state state;
    char                         build[BUILD_ID_TEXT + 1];

    build_id(build);
    shared_settings_state(&state);
    conf_each_text(c->conf, tell_setting, &t);
    return json_pack("{s:s, s:s, s:I, s:I, s:b, s:o, s:o}", "version", broker_version, "build", build, "tnx_id",
                     (json_int_t)state.revision, "newest", (json_int_t)state.newest, "unusable", (int)state.unusable,
                     "settings", t.settings, "secrets", t.secrets);
}

/* { node: what it told }, in the order of their names. */
static json_t *told_by_all(struct call *c, const json_t *nodes)
{
    char    salt[2 * SALT_BYTES + 1], more[sizeof(salt) + 8];
    json_t *others, *all = json_object(), *answer;
    size_t  i, k;
    json_t *row;

    random_text(salt, SALT_BYTES);
    (void)snprintf(more, sizeof(more), "&salt=%s", salt);
    others = elsewhere_documents(c, NULL, more);
    json_array_foreach((json_t *)(uintptr_t)nodes, i, row) {
        const json_t *name = json_object_get(row, "node");

        if (json_is_true(json_object_get(row, "self")))
            (void)json_object_set_new(all, json_string_value(name), tell(c, view_of(salt)));
        json_array_foreach(others, k, answer) {
            if (json_equal(json_object_get(answer, "node"), name))
                (void)json_object_set(all, json_string_value(name), json_object_get(answer, "document"));
        }
    }
    json_decref(others);
    return all;
}

/* ---- all of them ---- */

static json_int_t newest_of(const json_t *told)
{
    json_int_t  newest = 0;
    const char *node;
    json_t     *one;

    json_object_foreach((json_t *)(uintptr_t)told, node, one) {
        json_int_t known = json_integer_value(json_object_get(one, "newest"));

        newest = known > newest ? known : newest;
    }
    return newest;
}

static const char *status_of(const json_t *row, const json_t *one, json_int_t newest)
{
    if (!one)    /* it may be a build that does not know the question */
        return json_is_true(json_object_get(row, "running")) ? "unknown" : "stopped";
    if (json_is_true(json_object_get(one, "unusable")))
        return "refused";
    return json_integer_value(json_object_get(one, "tnx_id")) < newest ? "behind" : "in_sync";
}

static json_t *node_rows(const json_t *nodes, const json_t *told, json_int_t newest)
{
    static const char *const fields[] = { "tnx_id", "version", "build" };
    json_t                  *rows = json_array();
    size_t                   i;
    json_t                  *node;

    json_array_foreach((json_t *)(uintptr_t)nodes, i, node) {
        const json_t *one = json_object_get(told, json_string_value(json_object_get(node, "node")));
        json_t       *row = json_pack("{s:O, s:s, s:O, s:O}", "node", json_object_get(node, "node"), "status",
                                      status_of(node, one, newest), "role", json_object_get(node, "role"), "feature_level",
                                      json_object_get(node, "feature"));

        for (size_t k = 0; one && k < ARRAY_LEN(fields); k++)
            (void)json_object_set(row, fields[k], json_object_get(one, fields[k]));
        (void)json_array_append_new(rows, row);
    }
    return rows;
}

void api_cluster_settings(struct call *c)
{
    json_t    *document, *nodes, *told;
    json_int_t newest;

    if (c->request->relayed) {
        reply_json(c, 200, tell(c, call_query(c, "salt")));
        return;
    }
    document = inspect_nodes(c->broker);
    nodes = json_object_get(document, "data");
    told = told_by_all(c, nodes);
    newest = newest_of(told);
    reply_json(c, 200, json_pack("{s:I, s:o, s:o, s:o}", "tnx_id", newest, "nodes", node_rows(nodes, told, newest), "differences",
                                 differences_of(told), "drift", drift_find(c->broker)));
    json_decref(told);
    json_decref(document);
}

/* ---- one change ---- */

/* An earlier release may have stored the note. A free-form setting is in it as JSON text. */
static void hide_secrets(json_t *changed)
{
    const char *key;
    json_t     *text;

    json_object_foreach(changed, key, text) {
        struct conf_place at = conf_place_of(key);
        json_t           *tree = json_text_read(json_string_view(text), 0, NULL);
        char             *shown;

        conf_place_hide_json(&at, tree);
        shown = json_dumps(tree, JSON_COMPACT);
        if (shown) {
            (void)json_string_set(text, shown);
        } else if (json_is_string(text)) {
            struct buffer plain = { 0 };

            conf_text_show(json_string_view(text), &plain);
            buffer_append(&plain, "", 1);
            (void)json_string_set(text, buffer_view(&plain).p);
            buffer_fini(&plain);
        }
        free(shown);
        json_decref(tree);
    }
}

void api_cluster_settings_change(struct call *c)
{
    unsigned long long revision = strtoull(c->path[0].p, NULL, 10);
    struct buffer      text;
    json_t            *note = NULL;

    buffer_init(&text);
    if (shared_settings_note(c->broker, revision, &text))
        note = json_loadb(buffer_view(&text).p, buffer_len(&text), 0, NULL);
    buffer_fini(&text);
    if (!note) {
        reply_error(c, 404, "NOT_FOUND", "Nothing is noted of change %s", c->path[0].p);
        return;
    }
    hide_secrets(json_object_get(note, "changed"));
    (void)json_object_set_new(note, "tnx_id", json_integer((json_int_t)revision));
    reply_json(c, 200, note);
}
