/* file_faults.c - see file_faults.h. */
#include "broker/admin/settings/file_faults.h"

#include <ctype.h>

#include "broker/admin/settings/changed_keys.h"
#include "broker/admin/settings/dry_run.h"
#include "broker/core/broker.h"
#include "broker/core/hook.h"
#include "conf/settings/load.h"
#include "conf/settings/nanomq/nanomq.h"
#include "conf/settings/nanomq/unread_keys.h"
#include "conf/settings/walk.h"

static struct conf_report known;

static bool is_fault(const struct conf_issue *issue)
{
    return issue->severity == CONF_ERROR || nanomq_issue_is_unread_key(issue);
}

static void copy_issue(struct conf_report *to, const struct conf_issue *issue, enum conf_severity severity)
{
    conf_report_add(to, severity, issue->file, issue->line, issue->key, "%s", issue->message);
}

static void copy_unread_keys(struct conf_report *to, const struct conf_report *from)
{
    for (size_t i = 0; i < from->count; i++) {
        if (nanomq_issue_is_unread_key(&from->items[i]))
            copy_issue(to, &from->items[i], CONF_WARNING);
    }
}

static void find_unread_keys(const struct broker *b, struct conf_report *found)
{
    struct conf_report all;
    struct buffer      unused = { 0 };

    conf_report_init(&all);
    if (b->source.nanomq && nanomq_convert(b->source.nanomq, &all, &unused))
        copy_unread_keys(found, &all);
    buffer_fini(&unused);
    conf_report_fini(&all);
}

/* ---- comparing ---- */

/* Appends the text without its numbers, because an edit moves lines and the elements of lists. */
static void append_without_numbers(struct buffer *out, const char *text)
{
    for (; *text; text++) {
        if (!isdigit((unsigned char)*text))
            buffer_append(out, text, 1);
    }
}

/* `counts` has a number for each kind of fault. Adds `step` to that of this one, and returns it. */
static json_int_t count_fault(json_t *counts, const struct conf_issue *issue, int step)
{
    struct buffer kind = { 0 };
    json_int_t    count;

    append_without_numbers(&kind, issue->key);
    append_without_numbers(&kind, issue->message);
    count = json_integer_value(json_object_getn(counts, buffer_view(&kind).p, buffer_len(&kind))) + step;
    (void)json_object_setn_new_nocheck(counts, buffer_view(&kind).p, buffer_len(&kind), json_integer(count));
    buffer_fini(&kind);
    return count;
}

/* A connector or backend refuses a faulty renewal of its own certificate by itself, as a listener does. */
static bool is_renewal(const struct conf_issue *issue, const json_t *changed)
{
    struct view message = view_of(issue->message);

    return (view_starts_with(message, VIEW("certfile ")) || view_starts_with(message, VIEW("keyfile "))) &&
           !changed_keys_touch(changed, issue->key);
}

static void report_new_faults(const struct conf_report *found, const json_t *changed, struct conf_report *report)
{
    json_t *counts = json_object();

    for (size_t i = 0; i < known.count; i++)
        (void)count_fault(counts, &known.items[i], 1);
    for (size_t i = 0; i < found->count; i++) {
        const struct conf_issue *issue = &found->items[i];

        if (!is_fault(issue) || is_renewal(issue, changed) || count_fault(counts, issue, -1) >= 0)
            continue;
        if (issue->severity == CONF_ERROR)
            copy_issue(report, issue, CONF_ERROR);
        else if (strcmp(issue->file, NANOMQ_REST_SOURCE) != 0) /* NanoMQ's clients send keys that it ignores too */
            conf_report_add(report, CONF_ERROR, issue->file, issue->line, issue->key,
                            "unknown key, or a value of the wrong type; correct or remove it");
    }
    json_decref(counts);
}

void file_faults_check_reload(struct conf *candidate, const json_t *changed, struct conf_report *report)
{
    struct conf_report found;

    conf_report_init(&found);
    copy_unread_keys(&found, report);
    if (report->errors == 0) /* else an error might be named twice */
        dry_run_files(candidate, NULL, &found);
    report_new_faults(&found, changed, report);
    if (report->errors > 0) {
        conf_report_fini(&found);
        return;
    }
    conf_report_fini(&known);
    known = found;
}

void file_faults_check_change(const struct broker *b, conf_error_fn *error, void *arg)
{
    struct conf_report found, added;

    conf_report_init(&found);
    conf_report_init(&added);
    find_unread_keys(b, &found);
    report_new_faults(&found, NULL, &added);
    for (size_t i = 0; i < added.count; i++)
        error(arg, added.items[i].key, added.items[i].message);
    conf_report_fini(&added);
    conf_report_fini(&found);
}

/* ---- the node's own ---- */

/* The node has taken the files of the changed keys as they are. */
static void on_conf_changed(struct broker *b, const struct conf *before, const struct conf *after)
{
    json_t            *changed;
    struct conf_report now;

    if (conf_is_same_load(before, after)) /* only a rule or action has changed */
        return;
    changed = json_object();
    changed_keys(before, after, changed);
    conf_report_init(&now);
    for (size_t i = 0; i < known.count; i++) {
        const struct conf_issue *issue = &known.items[i];

        if (nanomq_issue_is_unread_key(issue) || !changed_keys_touch(changed, issue->key))
            copy_issue(&now, issue, issue->severity);
    }
    dry_run_files(b->conf, changed, &now);
    conf_report_fini(&known);
    known = now;
    json_decref(changed);
}

void file_faults_start(struct broker *b)
{
    find_unread_keys(b, &known);
    dry_run_files(b->conf, NULL, &known);
    hook_add_conf_changed(on_conf_changed);
}
