/* overrides.c - see overrides.h. */
#include "broker/ctl/overrides.h"

#include <poll.h>
#include <stdio.h>
#include <stdlib.h>

#include "broker/lib/base/clock.h"
#include "broker/lib/expr/json_text.h"

enum { CATCH_UP_MS = 1000, LOOK_MS = 50 };

/* NULL: the request failed. */
static json_t *get_document(const struct ctl_request *r, const char *path)
{
    json_t *answer = NULL;

    if (ctl_rest_get(r, false, &answer, "%s", path) == 200)
        return answer;
    json_decref(answer);
    return NULL;
}

static bool a_node_is_behind(const json_t *comparison)
{
    json_t *node;
    size_t  i;

    json_array_foreach(json_object_get(comparison, "nodes"), i, node) {
        if (strcmp(json_text_at(node, "status"), "behind") == 0)
            return true;
    }
    return false;
}

static json_t *compare_when_applied(const struct ctl_request *r)
{
    uint64_t until_ms = clock_monotonic_ms() + FAILURE_TIMEOUT_MS(CATCH_UP_MS);

    for (;;) {
        json_t *comparison = get_document(r, "/cluster/settings");

        if (!a_node_is_behind(comparison) || clock_monotonic_ms() >= until_ms)
            return comparison;
        json_decref(comparison);
        (void)poll(NULL, 0, LOOK_MS);
    }
}

static void warn_of_key(const char *own_name, const json_t *nodes, const json_t *difference, struct buffer *out)
{
    const json_t *values = json_object_get(difference, "values");
    json_t       *node;
    size_t        i;

    json_array_foreach(nodes, i, node) {
        const char *name = json_text_at(node, "node"), *value = json_text_at(values, name);

        if (strcmp(json_text_at(node, "status"), "in_sync") == 0 && strcmp(value, json_text_at(values, own_name)) != 0)
            buffer_printf(out, "Warning: node %s keeps %s = %s, from its own files, environment or command line.\n",
                          name, json_text_at(difference, "key"), value);
    }
}

/* Whether this load names the key's section, and the key or its list is stored. The load need not have changed it here. */
static bool is_loaded(const struct ctl_request *r, const char *key, struct view reply)
{
    char    line[128], *escaped;
    json_t *answer;
    bool    is_stored;

    (void)snprintf(line, sizeof(line), "load %.*s on cluster ok", (int)strcspn(key, "."), key);
    if (reply.len == 0 || !memmem(reply.p, reply.len, line, strlen(line)))
        return false;
    escaped = ctl_escaped(key);
    (void)ctl_rest_get(r, true, &answer, "/ctl/settings/stored?key=%s", escaped);
    is_stored = json_is_true(json_object_get(answer, "stored"));
    json_decref(answer);
    free(escaped);
    return is_stored;
}

static void warn_of_unconfirmed(const json_t *nodes, struct buffer *out)
{
    json_t *node;
    size_t  i;

    json_array_foreach(nodes, i, node) {
        const char *status = json_text_at(node, "status");

        if (strcmp(status, "in_sync") != 0 && strcmp(status, "stopped") != 0)
            buffer_printf(out, "Note: node %s has not confirmed the change (%s); see `ctl conf cluster_sync status`.\n",
                          json_text_at(node, "node"), status);
    }
}

void ctl_warn_of_overrides(const struct ctl_request *r, struct ctl_reply *reply)
{
    json_t *comparison = compare_when_applied(r);
    json_t *differences = json_object_get(comparison, "differences"), *change, *difference;
    char    path[64];
    size_t  i;

    (void)snprintf(path, sizeof(path), "/cluster/settings/%lld",
                   json_integer_value(json_object_get(comparison, "tnx_id")));
    change = json_array_size(differences) > 0 ? get_document(r, path) : NULL;
    json_array_foreach(differences, i, difference) {
        const char *key = json_text_at(difference, "key");

        if (json_object_get(json_object_get(change, "changed"), key) || is_loaded(r, key, buffer_view(&reply->text)))
            warn_of_key(r->node.name, json_object_get(comparison, "nodes"), difference, &reply->text);
    }
    warn_of_unconfirmed(json_object_get(comparison, "nodes"), &reply->text);
    json_decref(change);
    json_decref(comparison);
}
