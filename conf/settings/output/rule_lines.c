/* rule_lines.c - see rule_lines.h. */
#include "conf/settings/output/rule_lines.h"

#include <stdlib.h>

#include "broker/lib/base/mem.h"
#include "broker/lib/base/text/json_escape.h"
#include "conf/settings/compat/old_forms.h"
#include "conf/settings/features/managed.h"
#include "conf/settings/hocon/edit.h"
#include "conf/settings/hocon/write.h"
#include "conf/settings/layers.h"
#include "conf/settings/load.h"

#define HEADER                                                                                       \
    "# Settings changed while the node ran, by REST, dashboard and `ctl conf load`. They lie below the\n" \
    "# configuration file. Written by the node, with one line for each rule at the end.\n"
#define RULE_START   "rule_engine.rules.\""
#define ACTION_START "actions.\""

/* ---- writing ---- */

static void write_name(struct view name, struct buffer *out)
{
    buffer_append_view(out, VIEW(".\""));
    json_escape(name, false, out);
    buffer_append_view(out, VIEW("\""));
}

static void write_key(const struct view place[static 3], struct buffer *out)
{
    buffer_append_view(out, place[0]);
    if (view_eq_str(place[0], "actions"))
        write_name(place[1], out);
    else
        buffer_append_view(out, VIEW(".rules"));
    write_name(place[2], out);
    buffer_append_view(out, VIEW(" = "));
}

static void write_line(const struct view place[static 3], const struct conf_value *entry, struct buffer *out)
{
    write_key(place, out);
    conf_value_print(entry, out, false);
    buffer_append_view(out, VIEW("\n"));
}

static void write_lines(const char *root, const char *key, const struct conf_value *entries, struct buffer *out)
{
    for (uint32_t i = 0; conf_is_object(entries) && i < entries->count; i++)
        write_line((struct view[]){ view_of(root), view_of(key), view_of(entries->keys[i]) }, entries->items[i], out);
}

static struct conf_value *emptied(struct conf_arena *a, struct conf_value *v)
{
    return conf_is_object(v) ? conf_only(a, v, "") : v;
}

void conf_rule_lines_write(struct conf_arena *a, struct conf_value *settings, struct buffer *out)
{
    struct conf_value       *engine = conf_member(settings, "rule_engine");
    const struct conf_value *rules = conf_member(engine, "rules"), *types = conf_member(settings, "actions");

    if (conf_is_object(rules) && rules->count > 0)
        settings =
            conf_with(a, settings, "rule_engine", engine->count > 1 ? conf_with(a, engine, "rules", NULL) : NULL);
    if (conf_is_object(types))    /* the empty types keep their order, whichever lines come and go */
        settings = conf_edit_at(a, settings, "actions.*", emptied);
    buffer_append_view(out, VIEW(HEADER));
    conf_value_write(settings, out);
    for (uint32_t i = 0; conf_is_object(types) && i < types->count; i++)
        write_lines("actions", types->keys[i], types->items[i], out);
    write_lines("rule_engine", "rules", rules, out);
}

/* ---- editing ---- */

/* With its line break. */
static struct view first_line(struct view text)
{
    return (struct view){ text.p, min_size(view_find(text, '\n') + 1, text.len) };
}

/* The lines of the entries. Only the last lines count, because a text in three quotes further up can look like one of them. */
static struct view rule_lines_of(struct view text)
{
    size_t start = text.len;

    while (start > 0) {
        const char *previous = memrchr(text.p, '\n', start - 1);
        size_t      line = previous ? (size_t)(previous - text.p) + 1 : 0;
        bool        is_entry = view_starts_with(view_skip(text, line), VIEW(RULE_START)) ||
                        view_starts_with(view_skip(text, line), VIEW(ACTION_START));

        if (!is_entry || text.p[start - 2] != '}')
            break;
        start = line;
    }
    return view_skip(text, start);
}

static bool is_written_by_node(struct view text)
{
    return view_starts_with(text, VIEW(HEADER)) && text.p[text.len - 1] == '\n';
}

bool conf_rule_lines_edit(struct view text, const struct view place[static 3], const struct conf_value *entry,
                          struct buffer *out)
{
    struct buffer key = { 0 };
    struct view   rest, old = VIEW_NONE;

    if (!is_written_by_node(text))
        return false;
    write_key(place, &key);
    for (rest = rule_lines_of(text); rest.len > 0 && old.len == 0; rest = view_skip(rest, first_line(rest).len)) {
        if (view_starts_with(rest, buffer_view(&key)))
            old = first_line(rest);
    }
    buffer_append(out, text.p, text.len - rest.len - old.len);
    buffer_append_view(out, rest);
    if (entry)
        write_line(place, entry, out);
    buffer_fini(&key);
    return true;
}

/* ---- following an edit ---- */

struct edit {
    struct view removed, added;    /* lines; either may be empty */
    uint32_t    line;              /* the number of the added one */
};

static uint32_t count_lines(struct view text)
{
    uint32_t count = 0;

    for (; text.len > 0; text = view_skip(text, first_line(text).len))
        count++;
    return count;
}

static bool find_edit(struct view before, struct view after, struct edit *out)
{
    struct view old = rule_lines_of(before), now = rule_lines_of(after);

    if (!view_eq((struct view){ before.p, before.len - old.len }, (struct view){ after.p, after.len - now.len }))
        return false;
    while (old.len > 0 && view_starts_with(now, first_line(old))) {
        now = view_skip(now, first_line(old).len);
        old = view_skip(old, first_line(old).len);
    }
    out->removed = first_line(old);
    old = view_skip(old, out->removed.len);
    if (!view_starts_with(now, old))
        return false;
    out->added = view_skip(now, old.len);
    out->line = count_lines(after);
    return first_line(out->added).len == out->added.len;
}

/* Takes a name and its closing quote. Empty for one that needs escapes, and for those that the loader makes itself, which have a colon. */
static struct view take_name(struct view *line)
{
    struct view name = { line->p, view_find(*line, '"') };

    *line = view_skip(*line, min_size(name.len + 1, line->len));
    return view_find(name, '\\') < name.len || view_find(name, ':') < name.len ? VIEW_NONE : name;
}

struct entry_key {
    struct view type;    /* empty for a rule */
    struct view name;    /* empty: the line is not understood */
};

static struct entry_key key_of(struct view line)
{
    struct entry_key key = { 0 };

    if (view_starts_with(line, VIEW(ACTION_START))) {
        line = view_skip(line, sizeof(ACTION_START) - 1);
        key.type = take_name(&line);
        if (key.type.len == 0 || !view_starts_with(line, VIEW(".\"")))
            return key;
    }
    line = view_skip(line, min_size(key.type.len > 0 ? 2 : sizeof(RULE_START) - 1, line.len));
    key.name = take_name(&line);
    return key;
}

static const struct conf_value *siblings_in(const struct conf_value *tree, struct entry_key key)
{
    return key.type.len > 0 ? conf_value_get(conf_member(tree, "actions"), key.type)
                            : conf_value_at(tree, "rule_engine.rules");
}

/* For an action, also if they set another of its type: the order of those matters. True too when the other files cannot be read. */
static bool is_set_elsewhere(const struct conf_source *src, struct entry_key key)
{
    struct conf_report report;
    struct hocon       h;
    struct conf_value *others;
    bool               is_set = true;

    conf_report_init(&report);
    hocon_init(&h, &report);
    others = conf_layers_read(&h, src, NULL, LAYER_ALL);
    if (others && key.type.len == 0)
        is_set = conf_value_get(siblings_in(others, key), key.name) != NULL;
    else if (others && (others = conf_managed_add(&h, src, others)) != NULL)
        is_set = siblings_in(conf_upgrade(&h.arena, others), key) != NULL;
    hocon_fini(&h);
    conf_report_fini(&report);
    return is_set;
}

/* The first and the last action of a type change more than a line, and so does one whose local topic has become a rule. */
static bool action_stands_alone(const struct conf *conf, struct entry_key key)
{
    const struct conf_value *siblings = siblings_in(conf->_tree, key), *old = conf_value_get(siblings, key.name);

    return conf_is_object(siblings) && siblings->count > (old ? 1 : 0) && !conf_member(old, "local_topic") &&
           !conf_value_at(old, "parameters.local");
}

struct conf *conf_rule_lines_follow(struct conf *conf, const struct conf_source *src, const char *path,
                                    struct view before, struct view after)
{
    struct edit      edit;
    struct entry_key key, removed;
    struct conf     *next;
    char            *type, *name;
    bool             exists;

    if (!is_written_by_node(before) || !is_written_by_node(after) || !find_edit(before, after, &edit))
        return NULL;
    removed = key_of(edit.removed);
    key = edit.added.len > 0 ? key_of(edit.added) : removed;
    if (key.name.len == 0 ||
        (edit.removed.len > 0 && !(view_eq(key.name, removed.name) && view_eq(key.type, removed.type))))
        return NULL;
    exists = conf_value_get(siblings_in(conf->_tree, key), key.name) != NULL;
    if (exists != (edit.removed.len > 0) || (key.type.len > 0 && !action_stands_alone(conf, key)) ||
        is_set_elsewhere(src, key))
        return NULL;
    type = key.type.len > 0 ? mem_strndup(key.type) : NULL;
    name = mem_strndup(key.name);
    next = conf_with_entry_text(conf, src, &(struct conf_entry_text){ type, name, edit.added, path, edit.line });
    free(type);
    free(name);
    return next;
}
