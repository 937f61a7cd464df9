/* applied_files.c - see applied_files.h. */
#include "conf/settings/changes/applied_files.h"

#include <errno.h>
#include <stdlib.h>
#include <sys/stat.h>

#include "broker/lib/base/file.h"
#include "broker/lib/base/file_io.h"
#include "conf/settings/changes/stored_files.h"
#include "conf/settings/features/managed.h"
#include "conf/settings/hocon/edit.h"
#include "conf/settings/place.h"
#include "conf/settings/walk.h"

struct storing {
    struct conf_arena              *arena;
    const struct conf_cluster_file *file;
    const struct conf_change       *change;
    enum conf_stores                stores;
    struct buffer                   key;
    bool                            has_failed;
};

static enum conf_stores (*choose_stores)(void);

void applied_files_set_choice(enum conf_stores (*choose)(void))
{
    choose_stores = choose;
}

/* `path` in the folder if it is relative and exists there; else `fallback`. */
static struct file_path find_in(const char *folder, const char *path, struct file_path fallback)
{
    struct file_path inside = file_join(folder, path);

    return *path != '/' && file_exists(inside.text) ? inside : fallback;
}

static bool is_same_file(const char *a, const char *b)
{
    struct stat first, second;

    return stat(a, &first) == 0 && stat(b, &second) == 0 && first.st_dev == second.st_dev &&
           first.st_ino == second.st_ino;
}

static void refuse_file(struct storing *s, const char *path, const char *cause)
{
    char why[FILE_PATH_MAX + 200];

    (void)snprintf(why, sizeof(why), "%s: %s", path, cause);
    s->file->error(s->file->arg, buffer_view(&s->key).p, why);
    s->has_failed = true;
}

static struct conf_value *store_file(struct storing *s, struct conf_value *v, const char *path, bool is_origin)
{
    struct buffer content = {}, setting = {};
    const char   *slash = strrchr(path, '/');
    enum status   st = file_read_quietly(path, STORED_FILE_MAX, &content);

    if (st == ST_LIMIT)
        refuse_file(s, path, "it is larger than 16 MiB; name it in the configuration file of each node instead");
    else if (st == ST_IO)
        refuse_file(s, path, strerror(errno));
    else if (st == ST_OK && stored_files_add(stored_files_folder(s->file->path).text, slash ? slash + 1 : path,
                                             buffer_view(&content), is_origin ? path : nullptr, &setting) != ST_OK)
        refuse_file(s, path, "its copy cannot be written; the log says why");
    else if (st == ST_OK)
        v = conf_value_string(s->arena, conf_arena_text(s->arena, view_of(buffer_view(&setting).p)), v->file, v->line);
    buffer_fini(&setting);
    buffer_fini(&content);
    return v;
}

struct file_path conf_named_file_path(const struct conf *conf, enum conf_file kind, const char *value)
{
    char            *expanded = conf_expand_path(conf, value);
    struct file_path path;

    (void)snprintf(path.text, sizeof(path.text), "%s", expanded);
    if (kind == CONF_FILE_TAGS)
        path = find_in(conf->etc_dir, expanded, path);
    free(expanded);
    return path;
}

static struct conf_value *store_named_file(struct storing *s, struct conf_value *v, enum conf_file kind)
{
    struct file_path own = conf_named_file_path(s->file->running, kind, v->text);
    struct file_path applied = find_in(stored_files_folder(s->change->file).text, v->text, own);
    bool             is_own = is_same_file(own.text, applied.text);

    return is_own && s->stores == CONF_STORES_OTHER_FILES ? v : store_file(s, v, applied.text, is_own);
}

/* The main file or the environment has the same path and wins, so a stored file would be refused as having no effect. */
static bool is_also_set_above(const struct conf_value *v, const struct conf_value *in_force)
{
    static const char *const lower_layers[] = { "cluster.hocon", "base.hocon", CONF_BUNDLE_FILE, CONF_TRIAL_FILE };
    const char              *slash;

    if (!conf_value_is_same(v, in_force))
        return false;
    slash = strrchr(in_force->file, '/');
    for (size_t i = 0; i < ARRAY_LEN(lower_layers); i++) {
        if (strcmp(slash ? slash + 1 : in_force->file, lower_layers[i]) == 0)
            return false;
    }
    return true;
}

/* Every source has the key `path`, but only some read it. */
static bool reads_rule_file(const struct conf_value *source)
{
    const char *type = conf_member_text(source, "type"), *rules = conf_member_text(source, "rules");

    return type && strcmp(type, "file") == 0 && !(rules && *rules);
}

/* `in_force` is the running value at the same place, or NULL. */
static struct conf_value *store_below(struct storing *s, const struct conf_value *parent, struct conf_value *v,
                                      const struct conf_value *in_force)
{
    struct conf_value *result;

    if (conf_value_is_scalar(v)) {
        struct conf_place place;
        enum conf_file    kind;

        *buffer_reserve(&s->key, 1) = '\0';
        place = conf_place_of(buffer_view(&s->key).p);
        kind = conf_place_file(&place);
        if (kind != CONF_FILE_TAGS && !(kind == CONF_FILE_ACCESS_RULES && reads_rule_file(parent)))
            return v;
        return !*v->text || stored_files_is_value(v->text) || is_also_set_above(v, in_force)
                   ? v
                   : store_named_file(s, v, kind);
    }
    result = v->count > 0 ? conf_value_new(s->arena, v->type, v->file, v->line) : v;
    for (uint32_t i = 0; i < v->count; i++) {
        char   position[16];
        size_t mark;

        (void)snprintf(position, sizeof(position), "%u", i + 1);
        mark = conf_key_append(&s->key, conf_is_object(v) ? v->keys[i] : position);
        if (conf_is_object(v))
            conf_value_put(s->arena, result, view_of(v->keys[i]),
                           store_below(s, v, v->items[i], conf_member(in_force, v->keys[i])));
        else
            conf_value_append(
                s->arena, result,
                store_below(s, v, v->items[i], in_force && i < in_force->count ? in_force->items[i] : nullptr));
        s->key.end = s->key.start + mark;
    }
    return result;
}

struct conf_value *applied_files_store(struct conf_arena *arena, const struct conf_cluster_file *file,
                                       const struct conf_change *change, struct conf_value *request)
{
    struct storing s = { .arena = arena, .file = file, .change = change, .stores = choose_stores ? choose_stores() : CONF_STORES_NO_FILES };

    if (s.stores == CONF_STORES_NO_FILES)
        return request;
    assert(change->file && file->running);
    request = store_below(&s, nullptr, request, file->running->_tree);
    buffer_fini(&s.key);
    return s.has_failed ? nullptr : request;
}
