/* setting_levels.c - see setting_levels.h. */
#include "broker/admin/settings/setting_levels.h"

#include <fnmatch.h>
#include <limits.h>
#include <stdlib.h>

#include "bridge/sql/sql_calls.h"
#include "bridge/upgrade_notices.h"
#include "broker/lib/base/file.h"
#include "broker/store/node_state.h"
#include "cluster/link/links.h"
#include "conf/settings/conf.h"
#include "conf/settings/features/managed.h"
#include "conf/settings/walk.h"

enum row_kind { ROW_SETTING, ROW_KEYWORD, ROW_DEFAULT, ROW_FUNCTION };

static const struct level_row {
    enum row_kind kind;
    uint16_t      level;
    const char   *name, *text;
} rows[] = {
#define SETTING(level, key, dflt) { ROW_SETTING, level, key, dflt },
#define KEYWORD(level, key, word) { ROW_KEYWORD, level, key, word },
#define DEFAULT(level, key, word) { ROW_DEFAULT, level, key, word },
#define FUNCTION(level, name)     { ROW_FUNCTION, level, "rule_engine.rules.*.sql", name },
#include "broker/admin/settings/levels.def"
    { .name = NULL },
};

struct search {
    const struct node_state *state;
    enum conf_profile        profile;
    const struct level_row  *row;
    struct buffer            key;
    conf_error_fn           *error;
    void                    *arg;
};

static void require_level(struct search *s, uint16_t level, const char *what)
{
    char why[300];

    if (node_state_all_know(s->state, level))
        return;
    (void)snprintf(why, sizeof(why), "%s needs feature level %u: %s", what, level,
                   s->state->membership ? "upgrade all nodes, and run `ctl cluster raise-level`"
                                        : "remove cluster.link.feature_level, and restart");
    s->error(s->arg, buffer_view(&s->key).p, why);
}

static bool is_default(const struct search *s, const struct conf_value *v)
{
    struct view text = view_of(s->row->text);
    size_t      bar = view_find(text, '|');

    if (bar < text.len && s->profile == CONF_PROFILE_SECURE)
        text = view_skip(text, bar + 1);
    else
        text.len = bar;
    return conf_value_is_scalar(v) ? view_eq_str(text, v->text) : v->count == 0;
}

static bool statement_calls(const char *statement, const char *function)
{
    struct sql *sql = NULL;
    char        unused[8];
    bool        calls = sql_parse(view_of(statement), unused, sizeof(unused), &sql) == ST_OK && sql_calls(sql, function);

    sql_free(sql);
    return calls;
}

static void check_value(struct search *s, const struct conf_value *v)
{
    bool is_scalar = conf_value_is_scalar(v);
    bool is_keyword = s->row->kind == ROW_KEYWORD || s->row->kind == ROW_DEFAULT;

    *buffer_reserve(&s->key, 1) = '\0';
    if (is_keyword && is_scalar && strcmp(v->text, s->row->text) == 0) {
        require_level(s, s->row->level, s->row->text);
    } else if (s->row->kind == ROW_FUNCTION && is_scalar && statement_calls(v->text, s->row->text)) {
        require_level(s, s->row->level, s->row->text);
    } else if (s->row->kind == ROW_SETTING && !is_default(s, v)) {
        require_level(s, s->row->level, "this setting");
    }
}

static const struct conf_value *counterpart_in(const struct conf_value *before, const struct conf_value *after,
                                               uint32_t i)
{
    if (after->type == CONF_V_OBJECT)
        return conf_value_get(before, view_of(after->keys[i]));
    return before && before->type == CONF_V_ARRAY && i < before->count ? before->items[i] : NULL;
}

/* `pattern` is the rest of the row's key. `before` may be NULL. */
static void check_matches(struct search *s, struct view pattern, const struct conf_value *before,
                          const struct conf_value *after)
{
    struct view name = { pattern.p, view_find(pattern, '.') };

    if (pattern.len == 0) {
        if (!conf_value_is_same(before, after))
            check_value(s, after);
        return;
    }
    for (uint32_t i = 0; i < after->count; i++) {
        char        position[16];
        const char *member = after->type == CONF_V_OBJECT ? after->keys[i] : position;
        size_t      mark;

        (void)snprintf(position, sizeof(position), "%u", i + 1);
        if (!view_eq_str(name, "*") && !view_eq_str(name, member))
            continue;
        mark = conf_key_append(&s->key, member);
        check_matches(s, view_skip(pattern, min_size(name.len + 1, pattern.len)), counterpart_in(before, after, i),
                      after->items[i]);
        s->key.end = s->key.start + mark;
    }
}

/* A gateway keeps the program of a fleet update in its data folder, and tries it at the level that it has. */
static bool is_fleet_update(const char *data_dir)
{
    char program[PATH_MAX], folder[PATH_MAX];

    return realpath("/proc/self/exe", program) && realpath(file_join(data_dir, CONF_FLEET_FOLDER).text, folder) &&
           view_starts_with(view_of(program), view_of(folder));
}

void setting_levels_report(const struct conf *conf, struct conf_report *report)
{
    const char *key = "cluster.link.feature_level";
    uint64_t    limit = conf->cluster.link.feature_level;
    uint16_t    stored_level = node_state_stored_level(conf->data_dir);
    bool        is_old = stored_level != 0 && stored_level < LINK_FEATURE_OLDEST;
    bool        is_single = !node_state_expects_peers(conf->data_dir, conf);

    if (stored_level != 0 && stored_level < LINK_FEATURE_0_9)
        upgrade_notices_report(conf, report);
    if (limit != 0 && limit < LINK_FEATURE_OLDEST)
        conf_report_at(report, conf, CONF_ERROR, key, "this release needs at least %d; remove the setting%s",
                       LINK_FEATURE_OLDEST, is_single ? "" : " from all nodes, and restart them before the upgrade");
    else if (is_old && is_fleet_update(conf->data_dir))
        conf_report_at(report, conf, CONF_ERROR, key,
                       "update this gateway to release 0.8.0 and finish that update first");
    else if (is_old && !is_single)
        conf_report_at(
            report, conf, CONF_NOTICE, key,
            "the cluster is below level %d, so this node serves clients only when all nodes are connected "
            "and run release 0.8.0 or later; it then raises the level, which ends a rollback to older releases",
            LINK_FEATURE_OLDEST);
    else if (stored_level != 0 && stored_level < LINK_FEATURE && is_single && limit == 0)
        conf_report_at(
            report, conf, CONF_NOTICE, key,
            "the next start raises the format of the store; to keep a rollback to release 0.8.0 open, set %d",
            LINK_FEATURE_OLDEST);
}

void setting_levels_check(const struct node_state *state, const struct conf *running, const struct conf *candidate,
                          conf_error_fn *error, void *arg)
{
    struct search s = { .state = state, .profile = candidate->profile, .error = error, .arg = arg };

    for (s.row = rows; s.row->name; s.row++) {
        if (!node_state_all_know(state, s.row->level))
            check_matches(&s, view_of(s.row->name), running->_tree, candidate->_tree);
    }
    buffer_fini(&s.key);
}

bool setting_levels_is_new_default(const struct node_state *state, const struct conf *running, const char *key,
                                   const struct conf_value *value)
{
    struct search s = { .profile = running->profile };

    for (s.row = rows; s.row->name; s.row++) {
        bool has_default = s.row->kind == ROW_SETTING || s.row->kind == ROW_DEFAULT;

        if (has_default && !node_state_all_know(state, s.row->level) && is_default(&s, value) &&
            fnmatch(s.row->name, key, 0) == 0)
            return true;
    }
    return false;
}
