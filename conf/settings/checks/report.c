/* report.c - what loading a configuration found, in the order found. */
#include "conf/settings/checks/report.h"

#include <stdarg.h>
#include <stdlib.h>

#include "broker/lib/base/mem.h"
#include "conf/settings/hocon/tree.h"

enum { ISSUES_MAX = 1000 };    /* a broken generator should not fill memory with complaints */

void conf_report_init(struct conf_report *r)
{
    *r = (struct conf_report){ 0 };
}

static void issue_fini(struct conf_issue *issue)
{
    free(issue->file);
    free(issue->key);
    free(issue->message);
}

void conf_report_fini(struct conf_report *r)
{
    for (size_t i = 0; i < r->count; i++)
        issue_fini(&r->items[i]);
    free(r->items);
    conf_report_init(r);
}

/* A setting that zones inherit is one issue under all its keys. Two settings on one line are two issues. */
static const char *last_name(const char *key)
{
    const char *dot = strrchr(key, '.');

    return dot ? dot + 1 : key;
}

static bool is_known(const struct conf_report *r, const struct conf_issue *n)
{
    for (size_t i = 0; i < r->count; i++) {
        const struct conf_issue *o = &r->items[i];

        if (o->severity == n->severity && o->line == n->line && strcmp(o->file, n->file) == 0 &&
            strcmp(o->message, n->message) == 0 && (n->line || strcmp(o->key, n->key) == 0) &&
            strcmp(last_name(o->key), last_name(n->key)) == 0)
            return true;
    }
    return false;
}

void conf_report_add(struct conf_report *r, enum conf_severity severity, const char *file, uint32_t line,
                     const char *key, const char *fmt, ...)
{
    struct conf_issue issue = { severity, mem_strdup(file ? file : ""), line, mem_strdup(key ? key : ""), NULL };
    char              message[1024];
    va_list           args;
    bool              known;

    va_start(args, fmt);
    (void)vsnprintf(message, sizeof(message), fmt, args);
    va_end(args);
    issue.message = mem_strdup(message);
    known = is_known(r, &issue);
    r->errors += severity == CONF_ERROR && !known;
    r->warnings += severity == CONF_WARNING && !known;
    r->invalid += severity == CONF_INVALID && !known;
    if (known || (severity == CONF_INVALID ? r->invalid > ISSUES_MAX : r->count >= ISSUES_MAX)) {
        issue_fini(&issue);
        return;
    }
    if ((r->count & (r->count + 1)) == 0)    /* room for 1, 3, 7 ... is used up */
        r->items = mem_realloc(r->items, (r->count + 1) * 2 * sizeof(*r->items));
    r->items[r->count++] = issue;
}

void conf_report_move_invalid(struct conf_report *r, struct conf *c, struct conf_arena *arena)
{
    size_t kept = 0;

    c->_invalid = conf_arena_alloc(arena, (min_size(r->invalid, r->count) + 1) * sizeof(*c->_invalid));
    for (size_t i = 0; i < r->count; i++) {
        struct conf_issue *n = &r->items[i];

        if (n->severity != CONF_INVALID) {
            r->items[kept++] = *n;
            continue;
        }
        c->_invalid[c->_invalid_count++] =
            (struct conf_issue){ CONF_INVALID, conf_arena_text(arena, view_of(n->file)), n->line,
                                 conf_arena_text(arena, view_of(n->key)), conf_arena_text(arena, view_of(n->message)) };
        issue_fini(n);
    }
    r->count = kept;
    r->invalid = 0;
}

void conf_find_invalid(const struct conf *c, struct conf_report *r)
{
    for (const struct conf_issue *n = c->_invalid; n < c->_invalid + c->_invalid_count; n++)
        conf_report_add(r, CONF_INVALID, n->file, n->line, n->key, "%s", n->message);
}

void conf_report_make_strict(struct conf_report *r)
{
    for (size_t i = 0; i < r->count; i++) {
        if (r->items[i].severity == CONF_INVALID)
            r->items[i].severity = CONF_ERROR;
    }
    r->errors += r->invalid;
    r->invalid = 0;
}

/* Takes one name off a dotted key. A name in quotes may contain dots. */
static struct view take_key_name(struct view *key)
{
    bool        quoted = key->p[0] == '"';
    struct view name = view_skip(*key, quoted);

    name.len = view_find(name, quoted ? '"' : '.');
    *key = view_skip(*key, min_size(name.len + (quoted ? 3 : 1), key->len));
    return name;
}

/* The value of a key, or of the nearest section or list element around it; NULL where the tree has none of them. */
static const struct conf_value *nearest_value(const struct conf_value *root, const char *key)
{
    const struct conf_value *found = NULL, *at = root;

    for (struct view left = view_of(key); at && left.len > 0;) {
        struct view   name = take_key_name(&left);
        unsigned long index = strtoul(name.p, NULL, 10);

        if (at->type == CONF_V_ARRAY)
            at = index >= 1 && index <= at->count ? at->items[index - 1] : NULL;
        else
            at = conf_value_get(at, name);
        found = at ? at : found;
    }
    return found;
}

/* The key of an unknown guard is that of a nanomq.conf, and its entry has its line. */
static const struct conf_value *value_for_report(const struct conf *c, const char *key)
{
    const struct conf_value *guards = conf_value_at(c->_tree, "edge.unknown_guards");

    for (size_t i = 0; guards && i < min_size(guards->count, c->edge.unknown_guards_count); i++) {
        if (strcmp(c->edge.unknown_guards[i].key, key) == 0)
            return guards->items[i];
    }
    return nearest_value(c->_tree, key);
}

void conf_report_at(struct conf_report *r, const struct conf *c, enum conf_severity severity, const char *key,
                    const char *fmt, ...)
{
    const struct conf_value *v = value_for_report(c, key);
    char                     message[1024];
    va_list                  args;

    va_start(args, fmt);
    (void)vsnprintf(message, sizeof(message), fmt, args);
    va_end(args);
    conf_report_add(r, severity, v ? v->file : NULL, v ? v->line : 0, key, "%s", message);
}

void conf_report_print(const struct conf_report *r, FILE *to)
{
    static const char *const words[] = { "notice", "warning", "error", "error" };

    for (size_t i = 0; i < r->count; i++) {
        const struct conf_issue *n = &r->items[i];

        (void)fprintf(to, "%s", words[n->severity]);
        if (*n->file)
            (void)fprintf(to, " %s", n->file);
        if (n->line)
            (void)fprintf(to, ":%u", n->line);
        if (*n->key)
            (void)fprintf(to, " %s", n->key);
        (void)fprintf(to, ": %s\n", n->message);
    }
}
