/* report.c - what loading a configuration found, in the order found. */
#include "conf/report.h"

#include <stdarg.h>
#include <stdlib.h>

#include "broker/lib/base/mem.h"

enum { ISSUES_MAX = 1000 };    /* a broken generator should not fill memory with complaints */

void conf_report_init(struct conf_report *r)
{
    *r = (struct conf_report){ 0 };
}

void conf_report_fini(struct conf_report *r)
{
    for (size_t i = 0; i < r->count; i++) {
        free(r->items[i].file);
        free(r->items[i].key);
        free(r->items[i].message);
    }
    free(r->items);
    conf_report_init(r);
}

static bool is_known(const struct conf_report *r, const struct conf_issue *n)
{
    for (size_t i = 0; i < r->count; i++) {
        const struct conf_issue *o = &r->items[i];

        if (o->severity == n->severity && o->line == n->line && strcmp(o->file, n->file) == 0 &&
            strcmp(o->message, n->message) == 0 && (n->line || strcmp(o->key, n->key) == 0))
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
    if (known || r->count >= ISSUES_MAX) {
        free(issue.file);
        free(issue.key);
        free(issue.message);
        return;
    }
    if ((r->count & (r->count + 1)) == 0)    /* room for 1, 3, 7 ... is used up */
        r->items = mem_realloc(r->items, (r->count + 1) * 2 * sizeof(*r->items));
    r->items[r->count++] = issue;
}

void conf_report_print(const struct conf_report *r, FILE *to)
{
    static const char *const words[] = { "notice", "warning", "error" };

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
