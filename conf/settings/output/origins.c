/* origins.c - see origins.h. */
#include "conf/settings/output/origins.h"

#include <stdlib.h>

#include "conf/settings/hocon/hocon.h"
#include "conf/settings/layers.h"
#include "conf/settings/load.h"
#include "conf/settings/place.h"
#include "conf/settings/secrets/secret.h"

#define LAYERS (LAYER_ALL + 1)

struct origins {
    const struct conf       *started, *running;
    struct hocon             hocon[LAYERS];
    const struct conf_value *trees[LAYERS];    /* all that is said up to a layer */
    struct conf             *written;          /* what a reload would bring */
    json_t                  *rows;             /* by key */
    struct view              place[HOCON_DEPTH_MAX];
};

/* ---- rows ---- */

static json_t *value_in_force(const struct conf *c, const char *key, const char *otherwise)
{
    size_t  size = 64 * KIB;
    char   *text = malloc(size);
    json_t *v = NULL;

    if (text && conf_key_get(c, key, text, size) == ST_OK)
        v = json_string(text);
    free(text);
    return v ? v : json_string(otherwise);
}

static json_t *row_of(struct origins *o, const char *key, const char *value)
{
    json_t *row = json_object_get(o->rows, key);

    if (!row) {
        row = json_pack("{s:s, s:o, s:[]}", "key", key, "value", value_in_force(o->running, key, value), "places");
        (void)json_object_set_new(o->rows, key, row);
    }
    return row;
}

static json_t *where_json(const struct conf_value *v)
{
    if (!v || !*v->file)
        return json_string("built-in default");
    return v->line ? json_sprintf("%s:%u", v->file, v->line) : json_string(v->file);
}

static void add_place(json_t *row, const char *value, json_t *where, const char *state)
{
    (void)json_array_append_new(json_object_get(row, "places"), json_pack("{s:s, s:o, s:s}", "value", value, "where",
                                                                           where, "state", state));
}

/* ---- what a reload or a restart would change ---- */

static void note_unread(void *arg, const char *key, const char *before, const char *after, enum conf_applies applies)
{
    struct origins *o = arg;

    (void)applies;
    add_place(row_of(o, key, before ? before : ""), after ? after : "",
              where_json(conf_value_around(o->written->_tree, key)), "after a reload");
}

static void note_restart(void *arg, const char *key, const char *before, const char *after, enum conf_applies applies)
{
    struct origins *o = arg;
    json_t         *row;

    if (applies != AT_RESTART)
        return;
    row = row_of(o, key, "");
    (void)json_object_set_new(row, "value", json_string(before ? before : ""));
    add_place(row, after ? after : "", where_json(conf_value_around(o->running->_tree, key)), "after a restart");
}

/* ---- what places say ---- */

/* `key`: its secrets are hidden; NULL: they are not. */
static void print(const struct conf_value *v, const char *key, struct buffer *out)
{
    buffer_clear(out);
    if (conf_value_is_scalar(v) && key)
        conf_secret_hide(conf_place_of(key).secrecy, view_of(v->text), out);
    else if (conf_value_is_scalar(v))
        buffer_append_view(out, view_of(v->text));
    else if (key)
        conf_value_show(v, key, out);
    else
        conf_value_print(v, out, false);
    buffer_append(out, "", 1);
}

static const struct conf_value *said_at(const struct origins *o, unsigned layer, unsigned depth)
{
    const struct conf_value *v = o->trees[layer];

    for (unsigned i = 0; i < depth; i++)
        v = conf_value_get(v, o->place[i]);
    return v;
}

static bool is_same_place(const struct conf_value *a, const struct conf_value *b)
{
    return a && b && a->line == b->line && strcmp(a->file, b->file) == 0;
}

/* The words of all layers about one setting, each once. */
static unsigned gather(const struct origins *o, unsigned depth, const struct conf_value **said)
{
    struct buffer first, next;
    bool          differ = false;
    unsigned      n = 0;

    buffer_init(&first);
    buffer_init(&next);
    for (unsigned layer = 0; layer < LAYERS; layer++) {
        const struct conf_value *v = said_at(o, layer, depth);

        if (!v || (n > 0 && is_same_place(said[n - 1], v)))
            continue;
        print(v, NULL, n == 0 ? &first : &next);
        differ |= n > 0 && strcmp(buffer_view(&first).p, buffer_view(&next).p) != 0;
        said[n++] = v;
    }
    buffer_fini(&first);
    buffer_fini(&next);
    return differ ? n : 0;
}

static void look(struct origins *o, const char *key, unsigned depth)
{
    const struct conf_value *said[LAYERS];
    unsigned                 n = gather(o, depth, said);
    bool                     read = !json_object_get(o->rows, key);    /* else the last word waits for a reload or restart */
    struct buffer            text;

    buffer_init(&text);
    for (unsigned i = 0; i < n; i++) {
        const char *value;

        print(said[i], key, &text);
        value = buffer_view(&text).p;
        if (i + 1 < n || read)
            add_place(row_of(o, key, value), value, where_json(said[i]), i + 1 < n ? "shadowed" : "in force");
        if (i + 1 == n && read && !json_string_length(json_object_get(row_of(o, key, value), "value")))
            (void)json_object_set_new(row_of(o, key, value), "value", json_string(value));
    }
    buffer_fini(&text);
}

static void walk(struct origins *o, const struct conf_value *v, struct buffer *key, unsigned depth)
{
    size_t mark = buffer_len(key);

    if (v->type != CONF_V_OBJECT || depth == HOCON_DEPTH_MAX) {
        *buffer_reserve(key, 1) = '\0';
        look(o, buffer_view(key).p, depth);
        return;
    }
    for (uint32_t i = 0; i < v->count; i++) {
        o->place[depth] = view_of(v->keys[i]);
        buffer_printf(key, strchr(v->keys[i], '.') ? "%s\"%s\"" : "%s%s", mark ? "." : "", v->keys[i]);
        walk(o, v->items[i], key, depth + 1);
        key->end = key->start + mark;
    }
}

/* ---- all of it ---- */

static json_t *rows_as_list(json_t *rows)
{
    json_t     *list = json_array(), *row;
    const char *key;

    json_object_foreach(rows, key, row)
        (void)json_array_append(list, row);
    json_decref(rows);
    return list;
}

json_t *conf_origins(const struct conf_source *source, const struct conf *started, const struct conf *running)
{
    struct origins     o = { .started = started, .running = running, .rows = json_object() };
    char              *cluster_file = conf_find_cluster_file(source);
    struct conf_report report;
    struct buffer      key;
    bool               good = true;

    conf_report_init(&report);
    buffer_init(&key);
    for (unsigned i = 0; i < LAYERS; i++) {
        hocon_init(&o.hocon[i], &report);
        o.trees[i] = conf_layers_read(&o.hocon[i], source, cluster_file, (enum conf_layer)i);
        good &= o.trees[i] != NULL;
    }
    good = good && conf_load(source, &o.written, &report) == ST_OK;
    if (good) {
        (void)conf_diff(running, o.written, note_unread, &o);
        (void)conf_diff(started, running, note_restart, &o);
        walk(&o, o.trees[LAYER_ALL], &key, 0);
    }
    for (unsigned i = 0; i < LAYERS; i++)
        hocon_fini(&o.hocon[i]);
    conf_unref(o.written);
    buffer_fini(&key);
    conf_report_fini(&report);
    free(cluster_file);
    if (good)
        return rows_as_list(o.rows);
    json_decref(o.rows);
    return NULL;
}
