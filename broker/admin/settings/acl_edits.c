/* acl_edits.c - see acl_edits.h. */
#include "broker/admin/settings/acl_edits.h"

#include <stdlib.h>
#include <unistd.h>

#include "auth/authz/acl_file.h"
#include "broker/admin/settings/digests.h"
#include "broker/lib/base/file.h"
#include "broker/lib/base/file_io.h"
#include "conf/settings/conf.h"
#include "conf/settings/output/hidden.h"

#define SOURCES_KEY "authorization.sources"

/* A field of the first source of the type `file`, or NULL. */
static const struct conf_value *file_source_field(const struct conf_value *sources, const char *field)
{
    for (uint32_t i = 0; sources && !conf_value_is_scalar(sources) && i < sources->count; i++) {
        const struct conf_value *type = conf_value_get(sources->items[i], VIEW("type"));
        const struct conf_value *value = conf_value_get(sources->items[i], view_of(field));

        if (conf_value_is_scalar(type) && strcmp(type->text, "file") == 0)
            return conf_value_is_scalar(value) && *value->text ? value : NULL;
    }
    return NULL;
}

static void note_base_path(void *setting, const char *key, const struct conf_value *base,
                           UNUSED const struct conf_value *stored)
{
    const struct conf_value *path = strcmp(key, SOURCES_KEY) == 0 ? file_source_field(base, "path") : NULL;

    if (path)
        (void)snprintf(setting, FILE_PATH_MAX, "%s", path->text);
}

static bool has_other_rules(const char *path, const char *rules)
{
    struct buffer text = { 0 };
    bool          differs = file_read_quietly(path, ACL_FILE_MAX, &text) == ST_OK && !view_eq_str(buffer_view(&text), rules);

    buffer_fini(&text);
    return differs;
}

static bool is_edited_since_stored(const char *record, const char *path, const char *rules, bool updates_record)
{
    struct buffer seen = { 0 }, now = { 0 };
    bool          has_same_rules, has_changed, is_edited;

    buffer_printf(&now, "%016llx ", (unsigned long long)digest_with(0, view_of(rules)));
    has_same_rules =
        file_read_quietly(record, KIB, &seen) == ST_OK && view_starts_with(buffer_view(&seen), buffer_view(&now));
    buffer_printf(&now, "%016llx\n", (unsigned long long)digest_of_file(path));
    has_changed = !view_eq(buffer_view(&seen), buffer_view(&now));
    is_edited = has_same_rules && has_changed && has_other_rules(path, rules);
    if (updates_record && has_changed && !is_edited)
        (void)!file_replace(record, buffer_view(&now), 0600); /* a failure is logged */
    buffer_fini(&seen);
    buffer_fini(&now);
    return is_edited;
}

void acl_edits_find_hidden(const struct conf_source *source, const struct conf *conf, bool updates_record,
                           struct conf_report *report)
{
    const struct conf_value *rules = file_source_field(conf_value_at(conf->_tree, SOURCES_KEY), "rules");
    char                     record[FILE_PATH_MAX], setting[FILE_PATH_MAX] = "${EMQX_ETC_DIR}/acl.conf";
    char                    *path;

    (void)snprintf(record, sizeof(record), "%s/configs/acl.seen", conf->data_dir);
    if (!rules || !rules->file || !strstr(rules->file, "cluster.hocon")) {
        if (updates_record && file_exists(record))
            (void)unlink(record);
        return;
    }
    conf_each_base_value(source, note_base_path, setting);
    path = conf_expand_path(conf, setting);
    if (is_edited_since_stored(record, path, rules->text, updates_record))
        conf_report_at(
            report, conf, CONF_WARNING, SOURCES_KEY,
            "the edit of %s has no effect, because rules from the dashboard or the API have replaced that file; "
            "make the change there, or give the source its `path` again in place of `rules`",
            path);
    free(path);
}
