/* walk.c - a snapshot as a list of keys; from it, one value by its key, and the difference of two. */
#include "conf/settings/walk.h"

#include <stdlib.h>

#include "broker/lib/base/mem.h"
#include "conf/settings/convert.h"

/* ---- the walk ---- */

struct walk {
    conf_walk_fn *fn;
    void         *arg;
    struct buffer key;
    int           listener;
    bool          stopped;

    const struct conf_rule *rules;    /* of these, only [first_rule, end_rule) are visited; may be NULL */
    size_t                  first_rule, end_rule;
    bool                    only_entries;    /* of the root, only the sections of rules and actions are visited */
};

static void walk_section(struct walk *w, const struct conf_schema *s, const char *base);

size_t conf_key_append(struct buffer *key, const char *name)
{
    size_t      mark = buffer_len(key);
    struct view text = view_of(name);
    bool        is_quoted = view_find(text, '.') < text.len;

    if (mark)
        buffer_append(key, ".", 1);
    if (is_quoted)
        buffer_append(key, "\"", 1);
    buffer_append_view(key, text);
    if (is_quoted)
        buffer_append(key, "\"", 1);
    return mark;
}

static size_t enter(struct walk *w, const char *name)
{
    return conf_key_append(&w->key, name);
}

static void leave(struct walk *w, size_t mark)
{
    w->key.end = w->key.start + mark;
}

static void visit(struct walk *w, const struct conf_row *row, const void *field)
{
    *buffer_reserve(&w->key, 1) = '\0';
    w->stopped = w->stopped || !w->fn(w->arg, w->key.data + w->key.start, row, field);
}

static const char *name_of(const struct conf_schema *s, const char *element)
{
    for (size_t i = 0; i < s->count; i++)
        if (s->rows[i].kind == CONF_KIND_KEY)
            return *(char *const *)(const void *)(element + s->rows[i].offset);
    return NULL;
}

static void walk_elements(struct walk *w, const struct conf_row *row, const char *base)
{
    const char *elements;
    size_t      count;

    memcpy(&elements, base + row->offset, sizeof(elements));
    memcpy(&count, base + row->count_offset, sizeof(count));
    for (size_t i = 0; i < count && !w->stopped; i++) {
        const char *element = elements + i * row->sub()->size;
        size_t      mark = buffer_len(&w->key);
        char        number[24];

        if (elements == (const char *)w->rules && (i < w->first_rule || i >= w->end_rule))
            continue;
        (void)snprintf(number, sizeof(number), "%zu", i + 1);
        if (row->kind == CONF_KIND_LISTENERS) {
            w->listener = (int)((const struct conf_listener *)(const void *)element)->type;
            (void)enter(w, conf_listener_type_name((enum conf_listener_type)w->listener));
        }
        (void)enter(w, row->kind == CONF_KIND_LIST ? number : name_of(row->sub(), element));
        visit(w, row, NULL);
        walk_section(w, row->sub(), element);
        leave(w, mark);
        if (row->kind == CONF_KIND_LISTENERS)
            w->listener = -1;
    }
}

static bool is_left_out(const struct walk *w, const struct conf_row *row)
{
    if (w->only_entries && buffer_len(&w->key) == 0)
        return strcmp(row->name, "rule_engine") != 0 && strcmp(row->name, "actions") != 0;
    return w->listener >= 0 && !conf_listener_has_row((enum conf_listener_type)w->listener, row);
}

static void walk_section(struct walk *w, const struct conf_schema *s, const char *base)
{
    for (size_t i = 0; i < s->count && !w->stopped; i++) {
        const struct conf_row *row = &s->rows[i];
        size_t                 mark;

        if (!conf_row_is_setting(row) || is_left_out(w, row))
            continue;
        mark = enter(w, row->name);
        switch (row->kind) {
        case CONF_KIND_CHILD: walk_section(w, row->sub(), base + row->offset); break;
        case CONF_KIND_LIST:
        case CONF_KIND_MAP:
        case CONF_KIND_LISTENERS: walk_elements(w, row, base); break;
        default: visit(w, row, base + row->offset); break;
        }
        leave(w, mark);
    }
}

static void walk_root(struct walk *w, const struct conf *c)
{
    buffer_init(&w->key);
    walk_section(w, conf_schema_root(), (const char *)c);
    buffer_fini(&w->key);
}

void conf_walk(const struct conf *c, conf_walk_fn *fn, void *arg)
{
    walk_root(&(struct walk){ .fn = fn, .arg = arg, .listener = -1 }, c);
}

/* ---- one value ---- */

struct lookup {
    const char            *key;
    const struct conf_row *row;
    const void            *field;
};

static bool lookup_visit(void *arg, const char *key, const struct conf_row *row, const void *field)
{
    struct lookup *l = arg;

    if (!field || strcmp(key, l->key) != 0)
        return true;
    l->row = row;
    l->field = field;
    return false;
}

enum status conf_key_get(const struct conf *c, const char *key, char *buf, size_t size)
{
    struct lookup l = { .key = key };
    struct buffer text;
    struct view   v;
    enum status   st = ST_LIMIT;

    conf_walk(c, lookup_visit, &l);
    if (!l.row)
        return ST_NOT_FOUND;
    buffer_init(&text);
    conf_print(l.row, l.field, &text);
    v = buffer_view(&text);
    if (v.len < size) {
        if (v.len)
            memcpy(buf, v.p, v.len);
        buf[v.len] = '\0';
        st = ST_OK;
    }
    buffer_fini(&text);
    return st;
}

/* ---- as texts ---- */

/* NUL-terminated: as it is shown, and as it is compared, which is with secrets in clear. */
static void print_both(const struct conf_row *row, const void *field, struct buffer *shown, struct buffer *real)
{
    buffer_init(shown);
    buffer_init(real);
    if (field)
        conf_print(row, field, shown);
    else
        buffer_printf(shown, "{...}");
    if (field && (row->kind == CONF_KIND_SECRET || row->kind == CONF_KIND_STRING))
        buffer_append_view(real, view_of(*(char *const *)field));
    else if (field && row->kind == CONF_KIND_RAW && *(const struct conf_value *const *)field)
        conf_value_print(*(const struct conf_value *const *)field, real, false);
    else
        buffer_append_view(real, buffer_view(shown));
    buffer_append(shown, "", 1);
    buffer_append(real, "", 1);
}

struct text_walk {
    conf_text_fn *fn;
    void         *arg;
};

static bool tell_text(void *arg, const char *key, const struct conf_row *row, const void *field)
{
    const struct text_walk *w = arg;
    struct buffer           shown, real;

    print_both(row, field, &shown, &real);
    w->fn(w->arg, key, buffer_view(&shown).p, buffer_view(&real).p);
    buffer_fini(&shown);
    buffer_fini(&real);
    return true;
}

void conf_each_text(const struct conf *c, conf_text_fn *fn, void *arg)
{
    struct text_walk w = { fn, arg };

    conf_walk(c, tell_text, &w);
}

/* ---- difference ---- */

enum { LARGE_VALUES = 200 };    /* in a free-form setting, which is then printed only if that is needed */

struct entry {
    char                  *key;
    char                  *shown;    /* this and the next are "{...}" if it is large */
    char                  *real;
    const struct conf_value *tree;   /* of a free-form setting; else NULL */
    bool                   is_large;
    const struct conf_row *row;
    bool                   is_element;
    size_t                 order;
};

struct entries {
    struct entry *items;
    size_t        count, capacity;
};

static bool collect(void *arg, const char *key, const struct conf_row *row, const void *field)
{
    struct entries *e = arg;
    struct buffer   shown, real;
    const struct conf_value *tree =
        field && row->kind == CONF_KIND_RAW ? *(const struct conf_value *const *)field : NULL;
    bool            is_large = tree && tree->type == CONF_V_OBJECT && tree->_weight > LARGE_VALUES;

    if (e->count == e->capacity) {
        e->capacity = e->capacity ? e->capacity * 2 : 256;
        e->items = mem_realloc(e->items, e->capacity * sizeof(*e->items));
    }
    print_both(row, is_large ? NULL : field, &shown, &real);
    e->items[e->count] = (struct entry){
        .key = mem_strdup(key),
        .shown = mem_strdup(buffer_view(&shown).p),
        .real = mem_strdup(buffer_view(&real).p),
        .tree = tree,
        .is_large = is_large,
        .row = row,
        .is_element = !field,
        .order = e->count,
    };
    e->count++;
    buffer_fini(&shown);
    buffer_fini(&real);
    return true;
}

static bool is_same_value(const struct entry *a, const struct entry *b)
{
    return a->is_large || b->is_large ? conf_value_is_same(a->tree, b->tree) : strcmp(a->real, b->real) == 0;
}

static int by_key(const void *a, const void *b)
{
    return strcmp(((const struct entry *)a)->key, ((const struct entry *)b)->key);
}

/* A rule is made from its own object alone, so equal objects give equal rules. */
static bool is_same_rule(const struct conf *a, size_t i, const struct conf *b, size_t k)
{
    const char              *id = a->rule_engine.rules[i].id;
    const struct conf_value *source;

    if (id == b->rule_engine.rules[k].id)    /* the snapshots share this rule */
        return true;
    source = conf_value_get(conf_value_at(a->_tree, "rule_engine.rules"), view_of(id));
    return source && strcmp(id, b->rule_engine.rules[k].id) == 0 &&
           conf_value_is_same(source, conf_value_get(conf_value_at(b->_tree, "rule_engine.rules"), view_of(id)));
}

/* Rules come in thousands and change one at a time. Those at the start and the end that are the same in both snapshots are
 * not printed and sorted for a comparison. */
struct same_rules {
    size_t at_start, at_end;
};

static struct same_rules count_same_rules(const struct conf *a, const struct conf *b)
{
    size_t            a_count = a->rule_engine.rules_count, b_count = b->rule_engine.rules_count;
    size_t            most = min_size(a_count, b_count);
    struct same_rules same = { 0 };

    while (same.at_start < most && is_same_rule(a, same.at_start, b, same.at_start))
        same.at_start++;
    while (same.at_start + same.at_end < most &&
           is_same_rule(a, a_count - 1 - same.at_end, b, b_count - 1 - same.at_end))
        same.at_end++;
    return same;
}

static void walk_except(const struct conf *c, struct same_rules same, bool only_entries, conf_walk_fn *fn, void *arg)
{
    struct walk w = { .fn = fn,
                      .arg = arg,
                      .listener = -1,
                      .rules = c->rule_engine.rules,
                      .first_rule = same.at_start,
                      .end_rule = c->rule_engine.rules_count - same.at_end,
                      .only_entries = only_entries };

    walk_root(&w, c);
}

void conf_walk_unshared(const struct conf *c, const struct conf *other, conf_walk_fn *fn, void *arg)
{
    walk_except(c, count_same_rules(c, other), conf_is_same_load(c, other), fn, arg);
}

static void entries_of(const struct conf *c, struct same_rules same, bool only_entries, struct entries *e)
{
    *e = (struct entries){ 0 };
    walk_except(c, same, only_entries, collect, e);
    qsort(e->items, e->count, sizeof(*e->items), by_key);
}

static void entries_fini(struct entries *e)
{
    for (size_t i = 0; i < e->count; i++) {
        free(e->items[i].key);
        free(e->items[i].shown);
        free(e->items[i].real);
    }
    free(e->items);
}

static const struct entry *entry_find(const struct entries *e, const char *key)
{
    const struct entry wanted = { .key = (char *)(uintptr_t)key };

    return bsearch(&wanted, e->items, e->count, sizeof(*e->items), by_key);
}

struct change {
    const struct entry *before;    /* one of the two may be NULL */
    const struct entry *after;
    size_t              order;
};

static int by_order(const void *a, const void *b)
{
    const struct change *x = a, *y = b;

    return x->order < y->order ? -1 : x->order > y->order;
}

static size_t collect_changes(const struct entries *before, const struct entries *after, struct change *out)
{
    size_t n = 0, b = 0, a = 0;

    while (b < before->count || a < after->count) {
        const struct entry *x = b < before->count ? &before->items[b] : NULL;
        const struct entry *y = a < after->count ? &after->items[a] : NULL;
        int                 order = !x ? 1 : !y ? -1 : strcmp(x->key, y->key);

        if (order == 0 && !is_same_value(x, y))
            out[n++] = (struct change){ x, y, y->order * 2 + 1 };
        else if (order < 0)
            out[n++] = (struct change){ x, NULL, x->order * 2 };
        else if (order > 0)
            out[n++] = (struct change){ NULL, y, y->order * 2 + 1 };
        b += order <= 0;
        a += order >= 0;
    }
    qsort(out, n, sizeof(*out), by_order);
    return n;
}

/* An element that is new or gone because the one around it is; a setting that is only on one side always is in such. */
static bool is_inside_another(const struct change *ch, const struct entries *before, const struct entries *after)
{
    const struct entry *e = ch->before ? ch->before : ch->after;
    char               *key;
    bool                inside = false;

    if (ch->before && ch->after)
        return false;
    if (!e->is_element)
        return true;
    key = mem_strdup(e->key);
    for (char *dot = strrchr(key, '.'); dot && !inside; dot = strrchr(key, '.')) {
        *dot = '\0';
        inside = !entry_find(before, key) != !entry_find(after, key);
    }
    free(key);
    return inside;
}

const char *conf_key_in_zone(const char *key)
{
    const char *name_end;

    if (strncmp(key, "zones.", 6) != 0)
        return NULL;
    key += 6;
    name_end = *key == '"' ? strchr(key + 1, '"') : key;
    name_end = name_end ? strchr(name_end, '.') : NULL;
    return name_end ? name_end + 1 : NULL;
}

/* zones.NAME.key that changed only because the node-wide key did. */
static bool is_inherited(const struct change *ch, const struct entries *before, const struct entries *after)
{
    const char         *key = ch->before && ch->after ? conf_key_in_zone(ch->before->key) : NULL;
    const struct entry *x = key ? entry_find(before, key) : NULL;
    const struct entry *y = key ? entry_find(after, key) : NULL;

    return x && y && is_same_value(x, ch->before) && is_same_value(y, ch->after);
}

/* `e` may be NULL. */
static const char *shown_text(const struct entry *e, bool is_brief, struct buffer *room)
{
    if (!e || !e->is_large || is_brief)
        return e ? e->shown : NULL;
    conf_print(e->row, &e->tree, room);
    buffer_append(room, "", 1);
    return buffer_view(room).p;
}

/* Whether the order differs other than by roles that have gone, or have been added at the end. */
static bool has_moved_role(const struct conf *before, const struct conf *after)
{
    const struct conf_value *now = conf_value_at(after->_tree, "authorization.roles");
    size_t                   next = 0;

    for (size_t i = 0; i < before->authorization.roles_count; i++) {
        const char *name = before->authorization.roles[i].name;

        if (conf_value_get(now, view_of(name)) && strcmp(name, after->authorization.roles[next++].name) != 0)
            return true;
    }
    return false;
}

static const char *role_names(const struct conf *c, struct buffer *out)
{
    for (size_t i = 0; i < c->authorization.roles_count; i++)
        buffer_printf(out, "%s%s", i ? ", " : "[", c->authorization.roles[i].name);
    buffer_printf(out, "]%c", '\0');
    return buffer_view(out).p;
}

/* Roles are the only settings by name whose order has a meaning. */
static bool report_role_order(const struct conf *before, const struct conf *after, conf_change_fn *fn, void *arg)
{
    struct buffer was = { 0 }, is = { 0 };
    bool          has_moved = has_moved_role(before, after);

    if (has_moved && fn)
        fn(arg, "authorization.roles", role_names(before, &was), role_names(after, &is), AT_ONCE);
    buffer_fini(&was);
    buffer_fini(&is);
    return has_moved;
}

static size_t report_changes(const struct conf *before, const struct conf *after, struct same_rules same, bool is_brief,
                             conf_change_fn *fn, void *arg)
{
    struct entries    old, new;
    struct change    *changes;
    size_t            count, reported = 0;
    bool              only_entries = conf_is_same_load(before, after);

    entries_of(before, same, only_entries, &old);
    entries_of(after, same, only_entries, &new);
    changes = mem_alloc((old.count + new.count) * sizeof(*changes));
    count = collect_changes(&old, &new, changes);
    for (size_t i = 0; i < count; i++) {
        const struct change *ch = &changes[i];
        const struct entry  *e = ch->after ? ch->after : ch->before;
        struct buffer        was = { 0 }, is = { 0 };

        if (is_inside_another(ch, &old, &new) || is_inherited(ch, &old, &new))
            continue;
        reported++;
        if (fn)
            fn(arg, e->key, shown_text(ch->before, is_brief, &was), shown_text(ch->after, is_brief, &is),
               e->row->applies);
        buffer_fini(&was);
        buffer_fini(&is);
    }
    free(changes);
    entries_fini(&old);
    entries_fini(&new);
    return reported + report_role_order(before, after, fn, arg);
}

size_t conf_diff(const struct conf *before, const struct conf *after, conf_change_fn *fn, void *arg)
{
    return report_changes(before, after, count_same_rules(before, after), false, fn, arg);
}

size_t conf_diff_brief(const struct conf *before, const struct conf *after, conf_change_fn *fn, void *arg)
{
    return report_changes(before, after, count_same_rules(before, after), true, fn, arg);
}

void conf_diff_but_rules(const struct conf *before, const struct conf *after, conf_change_fn *fn, void *arg)
{
    (void)report_changes(before, after, (struct same_rules){ .at_start = SIZE_MAX }, true, fn, arg);
}
