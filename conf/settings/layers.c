/*
 * layers.c - what is said where, later over earlier:
 *
 *   EMQX_DEFAULT_LOG_HANDLER | base.hocon | cluster.hocon | main file     one set: references between files work
 *   EMQX_NODE_NAME | EMQX_A__B | MAINSPRING_A__B | command line          values laid over the result
 */
#include "conf/settings/layers.h"

#include <stdlib.h>

#include "broker/lib/base/mem.h"
#include "conf/settings/features/role_order.h"
#include "conf/settings/hocon/edit.h"
#include "conf/settings/nanomq/nanomq.h"
#include "conf/settings/schema.h"

struct variable {
    const char *name;      /* whole, for messages */
    const char *path;      /* without prefix */
    size_t      path_len;
    const char *value;
};

/* ---- environment: looking up ---- */

static const char *get_variable(const struct conf_source *src, const char *prefix, const char *name)
{
    size_t p = strlen(prefix), n = strlen(name);

    for (char *const *e = src->environment; e && *e; e++)
        if (strncmp(*e, prefix, p) == 0 && strncmp(*e + p, name, n) == 0 && (*e)[p + n] == '=')
            return *e + p + n + 1;
    return NULL;
}

const char *conf_layers_variable(const struct conf_source *src, const char *name)
{
    const char *v = get_variable(src, "MAINSPRING_", name);

    return v ? v : get_variable(src, "EMQX_", name);
}

/* ---- values given as text ---- */

/* A HOCON value where it is one; text that only happens to parse, such as `allow all`, stays as it is. */
static struct conf_value *value_of_text(struct hocon *h, const char *from, struct view text)
{
    struct conf_value *v = text.len ? hocon_parse_value(h, from, text) : NULL;

    if (v && v->type == CONF_V_STRING && text.p[0] != '"')
        v = NULL;
    if (v)
        v->line = 0;
    return v ? v
             : conf_value_string(&h->arena, conf_arena_text(&h->arena, text), conf_arena_text(&h->arena, view_of(from)),
                                 0);
}

static void put_at(struct hocon *h, struct conf_value *root, const char *path, struct conf_value *v)
{
    struct view names[HOCON_DEPTH_MAX];
    unsigned    count = 0;

    for (struct view left = view_of(path); left.len && count < ARRAY_LEN(names); count++) {
        size_t dot = view_find(left, '.');

        names[count] = (struct view){ left.p, dot };
        left = view_skip(left, dot < left.len ? dot + 1 : dot);
    }
    if (count)
        conf_value_put_path(&h->arena, root, names, count, v);
}

/* ---- variables that are no settings of their own ---- */

static void put_log_handler(struct hocon *h, const struct conf_source *src)
{
    const char *handler = conf_layers_variable(src, "DEFAULT_LOG_HANDLER");
    const char *from = "environment EMQX_DEFAULT_LOG_HANDLER";
    bool        console, file;

    if (!handler)
        return;
    console = strcmp(handler, "console") == 0 || strcmp(handler, "both") == 0;
    file = strcmp(handler, "file") == 0 || strcmp(handler, "both") == 0;
    if (!console && !file) {
        conf_report_add(h->report, CONF_WARNING, from, 0, "log", "\"%s\" is not file, console or both", handler);
        return;
    }
    put_at(h, h->root, "log.console.enable", conf_value_string(&h->arena, console ? "true" : "false", from, 0));
    put_at(h, h->root, "log.file.enable", conf_value_string(&h->arena, file ? "true" : "false", from, 0));
}

static void put_node_name(struct hocon *h, const struct conf_source *src, struct conf_value *root)
{
    const char   *name = conf_layers_variable(src, "NODE_NAME");
    const char   *host = conf_layers_variable(src, "HOST");
    struct buffer b;

    if (!name && !host)
        return;
    buffer_init(&b);
    if (name)
        buffer_append_view(&b, view_of(name));
    else
        buffer_printf(&b, "%s@%s", conf_layers_variable(src, "NAME") ? conf_layers_variable(src, "NAME") : "emqx",
                      host);
    put_at(h, root, "node.name",
           conf_value_string(&h->arena, conf_arena_text(&h->arena, buffer_view(&b)),
                             name ? "environment EMQX_NODE_NAME" : "environment EMQX_HOST", 0));
    buffer_fini(&b);
}

/* ---- EMQX_A__B=value ---- */

static bool is_root_key(struct view name)
{
    const struct conf_schema *s = conf_schema_root();

    for (size_t i = 0; i < s->count; i++)
        if ((conf_row_is_setting(&s->rows[i]) || s->rows[i].kind == CONF_KIND_LATER) &&
            view_eq_str(name, s->rows[i].name))
            return true;
    return false;
}

/* EMQX_LISTENERS__TCP__DEFAULT__BIND becomes listeners, tcp, default, bind. Without a known root it is not ours. */
static void put_variable(struct hocon *h, struct conf_value *root, const struct variable *v)
{
    char         *path = conf_arena_text(&h->arena, (struct view){ v->path, v->path_len });
    struct view   names[HOCON_DEPTH_MAX];
    unsigned      count = 0;
    struct buffer from;

    for (char *p = path; *p; p++)
        if (*p >= 'A' && *p <= 'Z')
            *p = (char)(*p | 0x20);
    for (char *p = path; p && count < ARRAY_LEN(names); count++) {
        char *end = strstr(p, "__");

        names[count] = end ? (struct view){ p, (size_t)(end - p) } : view_of(p);
        p = end ? end + 2 : NULL;
        if (names[count].len == 0)
            return;
    }
    if (!is_root_key(names[0]))
        return;
    buffer_init(&from);
    buffer_printf(&from, "environment %.*s", (int)strcspn(v->name, "="), v->name);
    *buffer_reserve(&from, 1) = '\0';
    conf_value_put_path(&h->arena, root, names, count, value_of_text(h, from.data + from.start, view_of(v->value)));
    buffer_fini(&from);
}

static int by_name(const void *a, const void *b)
{
    return strcmp(((const struct variable *)a)->name, ((const struct variable *)b)->name);
}

static void put_variables(struct hocon *h, const struct conf_source *src, const char *prefix, struct conf_value *root)
{
    struct variable *list;
    size_t           count = 0, skip = strlen(prefix);

    for (char *const *e = src->environment; e && *e; e++)
        count++;
    list = mem_alloc(count * sizeof(*list));
    count = 0;
    for (char *const *e = src->environment; e && *e; e++) {
        const char *equals = strchr(*e, '=');

        if (equals && strncmp(*e, prefix, skip) == 0)
            list[count++] = (struct variable){ *e, *e + skip, (size_t)(equals - *e) - skip, equals + 1 };
    }
    qsort(list, count, sizeof(*list), by_name);
    for (size_t i = 0; i < count; i++)
        put_variable(h, root, &list[i]);
    free(list);
}

/* ---- command line ---- */

static void put_override(struct hocon *h, struct conf_value *root, const char *text)
{
    const char *equals = strchr(text, '=');
    char       *path;

    if (!equals || equals == text) {
        conf_report_add(h->report, CONF_ERROR, "command line", 0, NULL, "\"%s\" is not KEY=VALUE", text);
        return;
    }
    path = conf_arena_text(&h->arena, (struct view){ text, (size_t)(equals - text) });
    put_at(h, root, path, value_of_text(h, "command line", view_of(equals + 1)));
}

/* ---- files ---- */

static enum status add_base_file(struct hocon *h, const char *main_file)
{
    const char   *slash = strrchr(main_file, '/');
    struct buffer path;
    enum status   st;

    buffer_init(&path);
    if (slash)
        buffer_append(&path, main_file, (size_t)(slash - main_file) + 1);
    buffer_append(&path, "base.hocon", sizeof("base.hocon"));
    st = hocon_add_file(h, path.data + path.start, false);
    buffer_fini(&path);
    return st == ST_NOT_FOUND ? ST_OK : st;
}

static enum status add_files(struct hocon *h, const struct conf_source *src, const char *cluster_file,
                             enum conf_layer last)
{
    enum status st = src->file ? add_base_file(h, src->file) : ST_OK;

    if (st == ST_OK && cluster_file && last >= LAYER_CLUSTER)
        st = hocon_add_file(h, cluster_file, false);
    if (st == ST_NOT_FOUND)
        st = ST_OK;
    if (st == ST_OK && src->file && last >= LAYER_FILE)
        st = hocon_add_file(h, src->file, true);
    return st;
}

static bool sets_enable_authn(const struct conf_value *listeners)
{
    for (uint32_t i = 0; conf_is_object(listeners) && i < listeners->count; i++) {
        if (strcmp(listeners->keys[i], "enable_authn") == 0 || sets_enable_authn(listeners->items[i]))
            return true;
    }
    return false;
}

/* A nanomq.conf without access rules implies no_match = allow, on no line. If its logins come from `ctl admit`, that would give
 * each of them all topics, so it is dropped. It stays for a file with a listener whose clients need not log in. */
static struct conf_value *add_nanomq_file(struct hocon *h, struct conf_value *stored, struct conf_value *file)
{
    const struct conf_value *logins = conf_value_at(stored, "authentication");
    const struct conf_value *no_match = conf_value_at(file, "authorization.no_match");
    bool has_stored_logins = logins && logins->count > 0 && !conf_value_at(file, "authentication");

    if (has_stored_logins && no_match && no_match->line == 0 && !sets_enable_authn(conf_value_at(file, "listeners")))
        file = conf_with(&h->arena, file, "authorization",
                         conf_with(&h->arena, conf_value_at(file, "authorization"), "no_match", NULL));
    return conf_value_merge(&h->arena, stored, file);
}

struct conf_value *conf_layers_read(struct hocon *h, const struct conf_source *src, const char *cluster_file,
                                    enum conf_layer last)
{
    struct conf_value *over = conf_value_new(&h->arena, CONF_V_OBJECT, "", 0);
    struct conf_value *root;
    size_t             errors = h->report->errors;

    put_log_handler(h, src);
    if (add_files(h, src, cluster_file, last) != ST_OK)
        return NULL;
    root = hocon_resolve(h);
    if (root && src->nanomq && last >= LAYER_FILE)
        root = add_nanomq_file(h, root, nanomq_read(src->nanomq, h));
    if (last >= LAYER_ENVIRONMENT) {
        put_node_name(h, src, over);
        put_variables(h, src, "EMQX_", over);
        put_variables(h, src, "MAINSPRING_", over);
    }
    for (size_t i = 0; i < src->override_count && last == LAYER_ALL; i++)
        put_override(h, over, src->overrides[i]);
    if (!root || h->report->errors != errors)
        return NULL;
    return role_order_apply(&h->arena, conf_value_merge(&h->arena, root, over), root, cluster_file);
}
