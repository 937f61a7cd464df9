/* setting_changes.c - see setting_changes.h. */
#include "broker/admin/settings/setting_changes.h"

#include <stdio.h>
#include <stdlib.h>

#include "broker/admin/settings/digests.h"
#include "broker/admin/settings/settings.h"
#include "broker/lib/expr/json_text.h"
#include "conf/settings/changes/entries.h"
#include "conf/settings/hocon/edit.h"
#include "conf/settings/place.h"
#include "conf/settings/walk.h"

struct comparison {
    const struct conf *before, *after;
    json_t            *changes;
};

/* A place in the trees of both snapshots. */
struct place {
    char                     key[CONF_PATH_BYTES];
    const struct conf_value *before, *after;
    struct conf_place        setting;
};

static json_t *shown_value(const struct conf_value *v, const struct conf_place *setting)
{
    struct buffer text = { 0 };
    json_t       *shown;

    if (!v)
        return json_null();
    if (conf_value_is_scalar(v)) {
        conf_secret_hide(setting->secrecy, view_of(v->text), &text);
    } else {
        json_t *tree = settings_json(v, false);
        char   *written;

        conf_place_hide_json(setting, tree);
        written = json_text_write(tree, JSON_COMPACT);
        buffer_printf(&text, "%s", written ? written : "...");
        free(written);
        json_decref(tree);
    }
    shown = json_text(buffer_view(&text));
    buffer_fini(&text);
    return shown;
}

static void add_change(json_t *changes, const char *key, json_t *from, json_t *to)
{
    (void)json_array_append_new(changes,
                                json_pack("{s:o, s:o, s:o}", "key", json_text(view_of(key)), "from", from, "to", to));
}

static bool is_compared_by_member(const struct place *at)
{
    const struct conf_value *only = at->before ? at->before : at->after;

    if (at->before && at->after)
        return conf_is_object(at->before) && conf_is_object(at->after);
    return conf_is_object(only) && only->count > 0 && !conf_path_is_entry(at->key) &&
           !conf_value_is_scalar(only->items[0]);
}

static void compare_values(json_t *changes, const struct place *at)
{
    uint32_t old_count = conf_is_object(at->before) ? at->before->count : 0;

    if (conf_value_is_same(at->before, at->after))
        return;
    if (!is_compared_by_member(at)) {
        add_change(changes, at->key, shown_value(at->before, &at->setting), shown_value(at->after, &at->setting));
        return;
    }
    for (uint32_t i = 0; i < old_count + (at->after ? at->after->count : 0); i++) {
        const char  *name = i < old_count ? at->before->keys[i] : at->after->keys[i - old_count];
        struct place below = { .before = conf_member(at->before, name),
                               .after = conf_member(at->after, name),
                               .setting = conf_place_below(&at->setting, view_of(name)) };

        (void)snprintf(below.key, sizeof(below.key), "%.380s.%.200s", at->key, name);
        if (i < old_count || !below.before)
            compare_values(changes, &below);
    }
}

static json_t *text_or_null(const char *text)
{
    return text ? json_text(view_of(text)) : json_null();
}

/* As conf_value_at(), but "authentication.2" is the second element of that list. */
static const struct conf_value *value_at(const struct conf_value *tree, const char *key)
{
    const char              *last = strrchr(key, '.');
    const struct conf_value *list = conf_value_around(tree, key);
    unsigned long            number = last ? strtoul(last + 1, NULL, 10) : 0;

    if (list && list->type == CONF_V_ARRAY && number >= 1 && number <= list->count)
        return list->items[number - 1];
    return conf_value_at(tree, key);
}

/* conf_diff() does not look into an entry that comes or goes, nor into a free-form setting such as `connectors`. */
static void note_difference(void *arg, const char *key, const char *before, const char *after,
                            enum conf_applies applies UNUSED)
{
    const struct comparison *c = arg;
    struct place             at = { .before = before ? value_at(c->before->_tree, key) : NULL,
                                    .after = after ? value_at(c->after->_tree, key) : NULL,
                                    .setting = conf_place_of(key) };
    bool                     is_object = (before && *before == '{') || (after && *after == '{');

    (void)snprintf(at.key, sizeof(at.key), "%s", key);
    if (is_object && !conf_value_is_same(at.before, at.after))
        compare_values(c->changes, &at);
    else
        add_change(c->changes, key, text_or_null(before), text_or_null(after));
}

void setting_changes(const struct conf *before, const struct conf *after, json_t *changes)
{
    (void)conf_diff_brief(before, after, note_difference, &(struct comparison){ before, after, changes });
    digests_add_file_changes(before, after, changes);
}
