/* changed_keys.c - see changed_keys.h. */
#include "broker/admin/settings/changed_keys.h"

#include <string.h>

#include "conf/settings/walk.h"

static void note_changed(void *arg, const char *key, const char *before, const char *after, enum conf_applies applies)
{
    json_t *text = after ? json_string(after) : NULL;

    (void)before;
    (void)applies;
    (void)json_object_set_new(arg, key, text ? text : json_null());
}

void changed_keys(const struct conf *before, const struct conf *after, json_t *changed)
{
    (void)conf_diff_brief(before, after, note_changed, changed);
}

bool key_is_at_or_below(const char *key, const char *path)
{
    size_t len = strlen(path);

    return strncmp(key, path, len) == 0 && (key[len] == '\0' || key[len] == '.');
}

bool changed_keys_touch(const json_t *changed, const char *path)
{
    const char *key;
    json_t     *text;

    json_object_foreach((json_t *)(uintptr_t)changed, key, text) {
        if (key_is_at_or_below(key, path) || key_is_at_or_below(path, key))
            return true;
    }
    return false;
}
