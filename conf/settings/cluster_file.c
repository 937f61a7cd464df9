/* cluster_file.c - see cluster_file.h. */
#include "conf/settings/cluster_file.h"

#include <errno.h>
#include <fcntl.h>
#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "broker/lib/base/file.h"
#include "broker/lib/base/file_io.h"
#include "broker/lib/base/log.h"
#include "conf/settings/changes/applied_files.h"
#include "conf/settings/changes/entries.h"
#include "conf/settings/changes/stored_files.h"
#include "conf/settings/changes/write_back.h"
#include "conf/settings/checks/unknown.h"
#include "conf/settings/compat/old_forms.h"
#include "conf/settings/convert.h"
#include "conf/settings/features/loopback_exception.h"
#include "conf/settings/features/role_order.h"
#include "conf/settings/hocon/hocon.h"
#include "conf/settings/load.h"
#include "conf/settings/nanomq/nanomq.h"
#include "conf/settings/output/rule_lines.h"
#include "conf/settings/secrets/secret.h"
#include "conf/settings/walk.h"

struct put {
    const struct conf_cluster_file *file;
    const struct conf_change       *change;
    struct hocon                    wanted;    /* what is asked for, and what is made of it */
    struct hocon                    before;    /* what the file has */
    struct conf_report              report;
    struct conf                    *current;   /* loaded only if the request has a hidden secret */
    const struct conf              *candidate;
    const struct conf_value        *stored;    /* the tree of `before` */
    unsigned                        errors;
};

static void refuse(struct put *p, const char *key, const char *why)
{
    p->errors++;
    p->file->error(p->file->arg, key, why);
}

/* A syntax error has no key, and may be in a file that the request does not touch. */
static void refuse_issue(struct put *p, const struct conf_issue *issue)
{
    char why[600];

    if (*issue->key || !*issue->file || strcmp(issue->file, "request") == 0) {
        refuse(p, *issue->key ? issue->key : "text", issue->message);
        return;
    }
    (void)snprintf(why, sizeof(why), "%s:%u: %s", issue->file, issue->line, issue->message);
    refuse(p, "text", why);
}

static void refuse_all(struct put *p, const struct conf_report *report)
{
    for (size_t i = 0; i < report->count; i++) {
        if (report->items[i].severity == CONF_ERROR)
            refuse_issue(p, &report->items[i]);
    }
}

/* What cannot be changed here. */
static void refuse_or_pass(struct put *p, const char *key, const char *why)
{
    if (p->change->pass_over && p->file->passed_over)
        p->file->passed_over(p->file->arg, key, why);
    else if (p->change->pass_over && p->change->notes)
        buffer_printf(p->change->notes, "Note: %s: %s.\n", key, why);
    else if (p->change->pass_over)
        log_warn(NULL, "setting_passed_over key=%s reason=\"%s\"", key, why);
    else
        refuse(p, key, why);
}

/* ---- trees ---- */

static struct conf_value *new_object(struct put *p)
{
    return conf_value_new(&p->wanted.arena, CONF_V_OBJECT, "", 0);
}

/* Of the cluster, what people say about it may change. */
static bool is_read_only(const char *root, const struct conf_value *value)
{
    if (strcmp(root, "cluster") == 0)
        return value->type != CONF_V_OBJECT || value->count != 1 || strcmp(value->keys[0], "description") != 0;
    return strcmp(root, "node") == 0 || strcmp(root, "rpc") == 0;
}

static struct conf_value *without_read_only(struct put *p, const struct conf_value *all)
{
    struct conf_value *rest = new_object(p);

    for (uint32_t i = 0; i < all->count; i++) {
        if (is_read_only(all->keys[i], all->items[i]))
            refuse_or_pass(p, all->keys[i], "it cannot be changed here");
        else
            conf_value_put(&p->wanted.arena, rest, view_of(all->keys[i]), all->items[i]);
    }
    return rest;
}

/* A copy without what stands at the place; objects that become empty go, too. NULL: nothing is left. */
static struct conf_value *without(struct put *p, struct conf_value *from, const struct view *place, unsigned depth)
{
    struct conf_value *rest = new_object(p);

    if (from->type != CONF_V_OBJECT)
        return from;
    for (uint32_t i = 0; i < from->count; i++) {
        struct conf_value *item = from->items[i];

        if (view_eq_str(place[0], from->keys[i]))
            item = depth == 1 ? NULL : without(p, item, place + 1, depth - 1);
        if (item)
            conf_value_put(&p->wanted.arena, rest, view_of(from->keys[i]), item);
    }
    return rest->count > 0 ? rest : NULL;
}

static struct conf_value *without_roots(struct put *p, const struct conf_value *from, const struct conf_value *roots)
{
    struct conf_value *rest = new_object(p);

    for (uint32_t i = 0; i < from->count; i++) {
        if (!conf_value_get(roots, view_of(from->keys[i])))
            conf_value_put(&p->wanted.arena, rest, view_of(from->keys[i]), from->items[i]);
    }
    return rest;
}

static bool member_is(const struct conf_value *object, const char *name, const char *text)
{
    const struct conf_value *v = conf_value_get(object, view_of(name));

    return v && conf_value_is_scalar(v) && strcmp(v->text, text) == 0;
}

/* Without check_crl_files = true beside it, a written enable_crl_check = false turns that check off too. */
static bool omission_ends_crl_check(const struct conf_value *whole, const struct conf_value *rest)
{
    return member_is(whole, "check_crl_files", "true") && !conf_value_get(rest, VIEW("check_crl_files")) &&
           member_is(rest, "enable_crl_check", "false");
}

static struct conf_value *without_omitted(struct put *p, const struct conf_value *from, const char *path)
{
    struct conf_value *rest = new_object(p);
    char               key[512];

    for (uint32_t i = 0; i < from->count; i++) {
        struct conf_value *item = from->items[i];

        (void)snprintf(key, sizeof(key), "%.300s%s%.200s", path, *path ? "." : "", from->keys[i]);
        if (item->type == CONF_V_OBJECT)
            item = without_omitted(p, item, key);
        else if (p->file->omits(p->file->arg, key, item))
            continue;
        if (item->count > 0 || from->items[i]->count == 0) /* a section goes with its last key */
            conf_value_put(&p->wanted.arena, rest, view_of(from->keys[i]), item);
    }
    if (omission_ends_crl_check(from, rest))
        rest = without(p, rest, (const struct view[]){ VIEW("enable_crl_check") }, 1);
    return rest ? rest : new_object(p);
}

static const struct conf_value *value_at(const struct conf_value *v, const struct view *place, unsigned depth)
{
    for (unsigned i = 0; i < depth; i++)
        v = conf_value_get(v, place[i]);
    return v;
}

/* ---- secrets ---- */

/* Settings are shown with their defaults, so an authenticator without a backend comes back with the backend "none". */
static const char *identifying_text(const struct conf_value *element, const char *key)
{
    const struct conf_value *v = conf_value_get(element, view_of(key));

    if (!v || !conf_value_is_scalar(v) || (strcmp(key, "backend") == 0 && strcmp(v->text, "none") == 0))
        return "";
    return v->text;
}

/* Elements of a list are the same when these are: their order may have changed. */
static bool is_same_element(const struct conf_value *a, const struct conf_value *b)
{
    static const char *const names[] = { "mechanism", "backend", "type", "name", "device_id", "module_id", "node" };

    for (size_t i = 0; i < ARRAY_LEN(names); i++) {
        if (strcmp(identifying_text(a, names[i]), identifying_text(b, names[i])) != 0)
            return false;
    }
    return true;
}

/* Elements that look alike are told apart by their position, but only while the list keeps its length. */
static struct conf_value *counterpart(const struct conf_value *in, uint32_t i, const struct conf_value *before)
{
    struct conf_value *found = NULL;

    if (in->type == CONF_V_OBJECT)
        return conf_value_get(before, view_of(in->keys[i]));
    for (uint32_t k = 0; before && before->type == CONF_V_ARRAY && k < before->count; k++) {
        if (!is_same_element(in->items[i], before->items[k]))
            continue;
        if (found)
            return in->count == before->count && is_same_element(in->items[i], before->items[i]) ? before->items[i]
                                                                                                 : NULL;
        found = before->items[k];
    }
    return found;
}

/* ****** instead of whatever it was, or in a text that is what was shown of it. */
static bool stands_for(const char *text, const struct conf_value *before)
{
    return before && (strcmp(text, CONF_HIDDEN) == 0 ||
                      (conf_value_is_scalar(before) && conf_text_stands_for(text, before->text)));
}

struct shown_search {
    const char *key, *text;
    bool        is_found;
};

static void compare_shown(void *arg, const char *key, const char *shown, const char *real)
{
    struct shown_search *s = arg;

    (void)real;
    s->is_found |= strcmp(key, s->key) == 0 && strcmp(s->text, CONF_HIDDEN) == 0 && conf_text_is_hidden(shown);
}

/* Whether the node shows a secret at this key, which may be a default. */
static bool has_secret(const struct conf *conf, const char *key, const char *text)
{
    struct shown_search search = { key, text, false };

    if (conf)
        conf_each_text(conf, compare_shown, &search);
    return search.is_found;
}

static bool has_hidden_text(const struct conf_value *v)
{
    for (uint32_t i = 0; (v->type == CONF_V_OBJECT || v->type == CONF_V_ARRAY) && i < v->count; i++) {
        if (has_hidden_text(v->items[i]))
            return true;
    }
    return v->type == CONF_V_STRING && conf_text_is_hidden(v->text);
}

struct secret_place {
    const char              *path;
    const struct conf_value *before;     /* in cluster.hocon */
    const struct conf_value *in_force;   /* in all files and the environment */
    bool                     is_in_list; /* a list replaces the one below it, so its elements need their secrets */
};

/* What was shown in place of a secret stays what it was. A secret from another file or a default is left to that source. */
static struct conf_value *keep_secrets(struct put *p, struct conf_value *wanted, struct secret_place at)
{
    struct conf_value *kept;
    char               below[256], number[16];

    if (!has_hidden_text(wanted))
        return wanted;
    kept = conf_value_new(&p->wanted.arena, wanted->type, wanted->file, wanted->line);
    at.is_in_list |= wanted->type == CONF_V_ARRAY;
    for (uint32_t i = 0; i < wanted->count; i++) {
        struct conf_value *item = wanted->items[i];
        struct conf_value *same = counterpart(wanted, i, at.before), *in_force = counterpart(wanted, i, at.in_force);

        (void)snprintf(number, sizeof(number), "%u", i + 1);
        (void)snprintf(below, sizeof(below), "%s%s%s", at.path, *at.path ? "." : "",
                       wanted->type == CONF_V_OBJECT ? wanted->keys[i] : number);
        if (item->type != CONF_V_STRING || !conf_text_is_hidden(item->text))
            item = keep_secrets(p, item, (struct secret_place){ below, same, in_force, at.is_in_list });
        else if (stands_for(item->text, same))
            item = same;
        else if (stands_for(item->text, in_force) && at.is_in_list)
            item = in_force;
        else if (!at.is_in_list && (stands_for(item->text, in_force) || has_secret(p->current, below, item->text)))
            continue;
        else
            refuse(p, below, CONF_HIDDEN " stands for a secret that was not set here");
        if (wanted->type == CONF_V_OBJECT)
            conf_value_put(&p->wanted.arena, kept, view_of(wanted->keys[i]), item);
        else
            conf_value_append(&p->wanted.arena, kept, item);
    }
    return kept;
}

static struct conf_value *keep_all_secrets(struct put *p, struct conf_value *asked, const struct conf_value *before)
{
    struct conf_report report;

    if (!has_hidden_text(asked))
        return asked;
    conf_report_init(&report);
    if (conf_load_trial(p->file->source, access(p->file->path, F_OK) == 0 ? p->file->path : NULL, NULL, &p->current,
                        &report) != ST_OK)
        p->current = NULL; /* the trial of the change reports why */
    conf_report_fini(&report);
    return keep_secrets(p, asked, (struct secret_place){ "", before, p->current ? p->current->_tree : NULL, false });
}

/* ---- whether it has an effect ---- */

/* An object that several files add to has the name of the first. The file being written lies below the one that wins. */
static bool is_from_trial_file(const struct put *p, const struct conf_value *v)
{
    return view_starts_with(view_of(v->file), view_of(p->file->path));
}

static void say_who_wins(struct put *p, const char *key, const struct conf_value *setter)
{
    char        why[600];
    const char *file = p->file->source->file;
    const char *nanomq_path = p->file->source->nanomq ? nanomq_file(p->file->source->nanomq) : NULL;

    if (!setter || is_from_trial_file(p, setter) || (file && strcmp(setter->file, file) == 0))
        (void)snprintf(
            why, sizeof(why),
            "the configuration file sets it, and wins; edit it there and reload, or remove it there to change it here");
    else if (!*setter->file)
        (void)snprintf(why, sizeof(why), "a default of the gateway sets it, and wins; write it into a nanomq.conf");
    else if (nanomq_path && strcmp(setter->file, nanomq_path) == 0 &&
             view_starts_with(view_of(key), VIEW("authentication.")))
        (void)snprintf(why, sizeof(why),
                       "%s decides who may log in; add the user to auth.password there, with auth.allow_anonymous = "
                       "false, and reload",
                       nanomq_path);
    else
        (void)snprintf(why, sizeof(why), "%s sets it, and wins", setter->file);
    refuse_or_pass(p, key, why);
}

static void note_difference(void *arg, const char *key, const char *before, const char *after,
                            enum conf_applies applies)
{
    struct put *p = arg;

    (void)before;
    (void)after;
    (void)applies;
    say_who_wins(p, key, conf_value_around(p->candidate->_tree, key));
}

/* Of what was to go. */
static void find_left(struct put *p, const struct conf_value *asked)
{
    const struct conf_change *c = p->change;
    const struct conf_value  *left = value_at(p->candidate->_tree, c->place, c->depth);
    struct buffer             key;

    if (c->depth == 0 || !left || value_at(asked, c->place, c->depth))
        return;
    buffer_init(&key);
    for (unsigned i = 0; i < c->depth; i++)
        buffer_printf(&key, "%s%.*s", i ? "." : "", VIEW_ARG(c->place[i]));
    buffer_append(&key, "", 1);
    say_who_wins(p, buffer_view(&key).p, left);
    buffer_fini(&key);
}

/* Whether laying `part` over `tree` would change nothing. */
static bool is_contained(const struct conf_value *part, const struct conf_value *tree)
{
    if (part->type != CONF_V_OBJECT || !tree || tree->type != CONF_V_OBJECT)
        return conf_value_is_same(part, tree);
    for (uint32_t i = 0; i < part->count; i++)
        if (!is_contained(part->items[i], conf_value_get(tree, view_of(part->keys[i]))))
            return false;
    return true;
}

/* What was asked for, laid over everything, must be no other configuration than this one. */
static void find_shadowed(struct put *p, const char *part, struct conf_value *asked)
{
    struct conf_report report;
    struct conf       *wish = NULL;

    find_left(p, asked);
    if (is_contained(asked, p->candidate->_tree))
        return;
    conf_report_init(&report);
    if (conf_load_trial(p->file->source, part, asked, &wish, &report) == ST_OK)
        (void)conf_diff(p->candidate, wish, note_difference, p);
    else
        refuse_all(p, &report);
    conf_report_fini(&report);
    conf_unref(wish);
}

/* ---- the file ---- */

/* Passwords may be in it: nobody else reads it. */
static enum status write_text(const char *path, struct view text)
{
    int   fd = open(path, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
    FILE *f = fd >= 0 ? fdopen(fd, "w") : NULL;
    bool  ok = f && fwrite(text.p, 1, text.len, f) == text.len;

    ok = ok && fflush(f) == 0 && fsync(fd) == 0;
    if (f)
        ok &= fclose(f) == 0;
    if (!ok)
        log_error(NULL, "settings_not_written path=%s reason=\"%s\"", path, strerror(errno));
    return ok ? ST_OK : ST_IO;
}

static enum status write_with_files(const char *path, struct view text)
{
    enum status st = stored_files_unpack(stored_files_folder(path).text, text);

    return st == ST_OK ? write_text(path, text) : st;
}

static enum status write_values(struct put *p, const char *path, struct conf_value *values)
{
    struct buffer settings = {}, previous = {}, text = {};
    enum status   st = ST_INVALID;

    conf_rule_lines_write(&p->wanted.arena, values, &settings);
    (void)!file_read_quietly(p->file->path, SIZE_MAX, &previous);
    if (stored_files_pack(stored_files_folder(path).text, buffer_view(&settings), buffer_view(&previous), &text) ==
        ST_OK)
        st = write_with_files(path, buffer_view(&text));
    else
        refuse(p, "files",
               "the stored tag lists and access rules exceed 750 kB after compression; name a large one in the "
               "configuration file of each node instead");
    buffer_fini(&text);
    buffer_fini(&previous);
    buffer_fini(&settings);
    return st;
}

static bool is_access_key(const char *key)
{
    struct view root = { key, strcspn(key, ".") };

    return view_eq_str(root, "listeners") || view_eq_str(root, "authentication") || view_eq_str(root, "authorization");
}

/* At a start an unknown key is a warning; here the caller can be told. A change also puts the files in force as they are now,
 * so it must not bring in a misspelt guard for which a reload is refused. */
static void find_unknown(struct put *p, const struct conf_report *report, const struct conf_value *asked)
{
    const struct conf *running = p->file->running;

    for (size_t i = 0; i < report->count; i++) {
        const struct conf_issue *issue = &report->items[i];
        const struct conf_value *value = conf_value_at(asked, issue->key);
        bool is_asked = p->change->refuse_unknown && view_starts_with(view_of(issue->message), VIEW("unknown key")) &&
                        value && !conf_value_is_same(value, conf_value_at(p->stored, issue->key));
        bool is_guarded = running && !p->change->is_import && (p->change->refuse_unknown || is_access_key(issue->key));

        if (is_asked || (is_guarded && conf_issue_is_new_key(issue, running->_tree, p->candidate->_tree)))
            refuse_or_pass(p, issue->key, issue->message);
    }
}

static void note_missing_units(const struct put *p, const struct conf_report *report, const struct conf_value *asked)
{
    for (size_t i = 0; p->change->notes && i < report->count; i++) {
        const struct conf_issue *issue = &report->items[i];

        if (view_starts_with(view_of(issue->message), VIEW(CONF_NO_UNIT)) && conf_value_get(asked, (struct view){ issue->key, strcspn(issue->key, ".") }))
            buffer_printf(p->change->notes, "Warning: %s: %s.\n", issue->key, issue->message);
    }
}

static bool is_good(struct put *p, const char *part, struct conf_value *asked)
{
    struct conf_report report;
    struct conf       *candidate = NULL;

    conf_report_init(&report);
    if (conf_load_trial(p->file->source, part, NULL, &candidate, &report) == ST_OK) {
        p->candidate = candidate;
        find_unknown(p, &report, asked);
        note_missing_units(p, &report, asked);
        find_shadowed(p, part, asked);
        if (p->errors == 0 && p->file->check && !p->file->check(p->file->arg, candidate))
            p->errors++;
    } else {
        refuse_all(p, &report);
    }
    conf_report_fini(&report);
    conf_unref(candidate);
    return p->errors == 0;
}

/* So that the new name is there after a power cut. */
static void sync_folder(const char *file)
{
    char folder[FILE_PATH_MAX];

    file_parent(file, folder);
    if (file_sync_folder(folder) != ST_OK)
        log_warn(NULL, "settings_not_synced path=%s reason=\"%s\"", file, strerror(errno));
}

static char *part_of(const char *path)
{
    char *part = NULL;

    if (asprintf(&part, "%s.part", path) < 0)
        abort();
    return part;
}

/* What was written beside the file takes its place, if all went well. Frees `part`. */
static enum status finish(const char *path, char *part, enum status st)
{
    if (st == ST_OK && rename(part, path) != 0) {
        log_error(NULL, "settings_not_written path=%s reason=\"%s\"", path, strerror(errno));
        st = ST_IO;
    }
    if (st == ST_OK)
        sync_folder(path);
    else
        (void)unlink(part);
    free(part);
    return st;
}

/* The same after a change that may have replaced stored files. */
static enum status finish_and_sweep(const char *path, char *part, enum status st)
{
    struct buffer previous = {}, text = {};
    bool          are_read =
        st == ST_OK && file_read(path, SIZE_MAX, &previous) == ST_OK && file_read(part, SIZE_MAX, &text) == ST_OK;

    st = finish(path, part, st);
    if (st == ST_OK && are_read)
        stored_files_sweep(stored_files_folder(path).text, buffer_view(&text), buffer_view(&previous));
    buffer_fini(&text);
    buffer_fini(&previous);
    return st;
}

static enum status replace_file(struct put *p, struct conf_value *after, struct conf_value *asked)
{
    char       *part = part_of(p->file->path);
    enum status st = write_values(p, part, p->file->omits ? without_omitted(p, after, "") : after);

    if (st == ST_OK && !is_good(p, part, asked))
        st = ST_INVALID;
    if (st == ST_OK && p->file->agree)
        st = p->file->agree(p->file->arg, part);
    return finish_and_sweep(p->file->path, part, st);
}

/* ---- one rule or action ---- */

/* NULL: all files must be loaded to get the snapshot for this text. */
static struct conf *follow_one_entry(const struct conf_cluster_file *f, struct view text)
{
    if (!f->in_force || !f->in_force->conf)
        return NULL;
    return conf_rule_lines_follow(f->in_force->conf, f->source, f->path, buffer_view(&f->in_force->text), text);
}

/* Takes over `next`, the snapshot for `text`. */
static enum status replace_known(const struct conf_cluster_file *f, struct view text, struct conf *next,
                                 bool must_agree)
{
    char       *part = part_of(f->path);
    enum status st = write_text(part, text);

    if (st == ST_OK && must_agree && f->agree)
        st = f->agree(f->arg, part);
    st = finish(f->path, part, st);
    if (st == ST_OK)
        f->in_force->next = next;
    else
        conf_unref(next);
    return st;
}

/* The request sets or removes one whole rule or action, and nothing else. */
static bool is_of_one_entry(const struct conf_change *c, const struct conf_value *asked)
{
    bool is_rule = c->depth == 3 && view_eq_str(c->place[0], "rule_engine") && view_eq_str(c->place[1], "rules");
    bool is_action = c->depth == 3 && view_eq_str(c->place[0], "actions");

    if (!(is_rule || is_action) || has_hidden_text(asked))
        return false;
    if (asked->count == 0)
        return true;
    for (unsigned i = 0; i < c->depth && asked; i++)
        asked = asked->count == 1 ? conf_value_get(asked, c->place[i]) : NULL;
    return asked != NULL;
}

/* False: nothing has happened, and the change has to go the way of all others. */
static bool change_one_entry(struct put *p, struct conf_value *asked, enum status *st)
{
    const struct conf_cluster_file *f = p->file;
    const struct conf_change       *c = p->change;
    struct buffer                   text = { 0 };
    struct conf                    *next = NULL;
    const struct conf_value        *entry;

    if (!f->in_force || !is_of_one_entry(c, asked) || (f->omits && view_eq_str(c->place[0], "actions")))
        return false;
    entry = value_at(conf_upgrade(&p->wanted.arena, asked), c->place, c->depth);
    if (!entry && asked->count > 0)    /* an old name of its type */
        return false;
    if (conf_rule_lines_edit(buffer_view(&f->in_force->text), c->place, entry, &text))
        next = follow_one_entry(f, buffer_view(&text));
    if (next && f->check && !f->check(f->arg, next)) {
        *st = ST_INVALID;
        conf_unref(next);
    } else if (next) {
        *st = replace_known(f, buffer_view(&text), next, true);
    }
    buffer_fini(&text);
    return next != NULL;
}

/* ---- public ---- */

/* Of a file that may be missing. NULL after an error. */
static struct conf_value *read_file(struct hocon *h, const char *path)
{
    enum status st = hocon_add_file(h, path, false);

    return st == ST_OK || st == ST_NOT_FOUND ? hocon_resolve(h) : NULL;
}

/* Returns what the request means, and takes what it replaces out of *before. */
static struct conf_value *interpret_request(struct put *p, struct conf_value *asked, struct conf_value **before)
{
    const struct conf_change *c = p->change;
    const struct conf        *running = p->file->running;
    struct conf_arena        *arena = &p->wanted.arena;

    if (c->notes)
        buffer_clear(c->notes);
    p->stored = *before;
    if (running && c->is_document)
        asked = conf_without_written_back(&p->wanted, asked, c->by_root || c->by_entry ? *before : NULL, running);
    if (running)
        conf_take_loopback_exception(arena, p->file->source, running, &asked, before);
    asked = keep_all_secrets(p, asked, *before);
    if (c->depth)
        *before = without(p, *before, c->place, c->depth);
    else if (c->by_root)
        *before = without_roots(p, *before, asked);
    else if (c->prunes)
        *before = NULL;
    else if (c->by_entry)
        *before = conf_replace_entries(arena, *before, asked);
    if (running && c->is_document && !c->depth && !c->by_root && !c->prunes)
        asked = conf_merge_chains(arena, asked, *before, running, c->notes);
    return asked;
}

/* The members of a JSON object have no order, and many libraries sort them. */
static bool has_ordered_keys(const struct conf_change *c)
{
    json_t *json = c->file ? NULL : json_loadb(c->text.p, c->text.len, JSON_DECODE_INT_AS_REAL, NULL);

    json_decref(json);
    return json == NULL;
}

/* The next cluster.hocon. `sent` is the request as it came, and `asked` what it means. */
static struct conf_value *merge_request(struct put *p, const struct conf_value *sent, struct conf_value *before,
                                        struct conf_value *asked)
{
    struct conf_arena       *arena = &p->wanted.arena;
    struct conf_value       *after = conf_value_merge(arena, before ? before : new_object(p), asked);
    const struct conf_value *list = conf_value_at(sent, "authorization." CONF_ROLE_ORDER);
    bool is_move = list && !conf_value_is_same(list, conf_value_at(p->stored, "authorization." CONF_ROLE_ORDER));
    struct role_order_change order = { .source = p->file->source,
                                       .stored = p->stored,
                                       .given = role_order_of(arena, sent),
                                       .is_import = p->change->is_import,
                                       .keeps_places = !p->change->by_entry,
                                       .may_store_list = !p->file->omits };

    if (order.given && !is_move && !has_ordered_keys(p->change))
        order.given = NULL;
    if (!role_order_keep(arena, &order, &after) && is_move && !order.is_import)
        refuse(
            p, "authorization.roles",
            order.may_store_list
                ? "the roles of the configuration files keep the order that they have there; edit it there"
                : "stored roles stay between those of base.hocon and the main file until the feature level is raised");
    return after;
}

enum status conf_cluster_file_change(const struct conf_cluster_file *f, const struct conf_change *c)
{
    struct put         p = { .file = f, .change = c };
    struct conf_value *asked = NULL, *before = NULL, *after = NULL;
    enum status        st = ST_INVALID;

    conf_report_init(&p.report);
    hocon_init(&p.wanted, &p.report);
    hocon_init(&p.before, &p.report);
    if ((c->file ? hocon_add_file(&p.wanted, c->file, true) : hocon_add_text(&p.wanted, "request", c->text)) == ST_OK)
        asked = hocon_resolve(&p.wanted);
    if (asked && c->file && !(asked = applied_files_store(&p.wanted.arena, f, c, asked)))
        goto out;
    if (asked && change_one_entry(&p, asked, &st))
        goto out;
    if (asked)
        before = read_file(&p.before, f->path);
    if (before) {
        struct conf_value *sent = conf_upgrade(&p.wanted.arena, without_read_only(&p, asked));

        before = conf_upgrade(&p.wanted.arena, before);
        asked = role_order_put(&p.wanted.arena, interpret_request(&p, sent, &before), NULL);
        after = merge_request(&p, sent, before, asked);
    } else {
        refuse_all(&p, &p.report);
    }
    if (p.errors == 0)
        st = replace_file(&p, after, asked);
out:
    conf_unref(p.current);
    hocon_fini(&p.before);
    hocon_fini(&p.wanted);
    conf_report_fini(&p.report);
    return st;
}

/* Written to `part`, and read as it would be. */
static enum status try_text(const struct conf_cluster_file *f, const char *part, struct view text)
{
    struct put   p = { .file = f };
    struct conf *conf = NULL;
    enum status  st = write_with_files(part, text);

    conf_report_init(&p.report);
    if (st == ST_OK && conf_load_trial(f->source, part, NULL, &conf, &p.report) != ST_OK) {
        refuse_all(&p, &p.report);
        st = ST_INVALID;
    }
    if (st == ST_OK && f->check && !f->check(f->arg, conf))
        st = ST_INVALID;
    conf_unref(conf);
    conf_report_fini(&p.report);
    return st;
}

enum status conf_cluster_file_take(const struct conf_cluster_file *f, struct view text)
{
    struct conf *next = follow_one_entry(f, text);
    char        *part;

    if (next)
        return replace_known(f, text, next, false);
    part = part_of(f->path);
    return finish_and_sweep(f->path, part, try_text(f, part, text));
}

enum status conf_cluster_file_try(const struct conf_cluster_file *f, struct view text)
{
    struct conf *next = follow_one_entry(f, text);
    char        *trial = NULL;
    enum status  st;

    if (next) {
        st = !f->check || f->check(f->arg, next) ? ST_OK : ST_INVALID;
        conf_unref(next);
        return st;
    }
    if (asprintf(&trial, "%s.trial", f->path) < 0)    /* ".part" is of who changes it meanwhile */
        abort();
    st = try_text(f, trial, text);
    (void)unlink(trial);
    free(trial);
    return st;
}

bool conf_cluster_file_get(const char *path, const struct view *place, unsigned depth, struct buffer *out)
{
    struct conf_report       report;
    struct hocon             h;
    const struct conf_value *v;

    conf_report_init(&report);
    hocon_init(&h, &report);
    v = value_at(read_file(&h, path), place, depth);
    if (v)
        conf_value_print(v, out, false);
    hocon_fini(&h);
    conf_report_fini(&report);
    return v != NULL;
}

bool conf_cluster_texts_differ(struct view a, struct view b, const char *const *keys, size_t count)
{
    const struct view        texts[] = { a, b };
    const struct conf_value *trees[2];
    struct hocon             h[2];
    struct conf_report       report;
    bool                     differ;

    conf_report_init(&report);
    for (size_t i = 0; i < 2; i++) {
        hocon_init(&h[i], &report);
        trees[i] = hocon_add_text(&h[i], "cluster.hocon", texts[i]) == ST_OK ? hocon_resolve(&h[i]) : NULL;
    }
    differ = !trees[0] || !trees[1];
    for (size_t i = 0; i < count && !differ; i++)
        differ = !conf_value_is_same(conf_value_at(trees[0], keys[i]), conf_value_at(trees[1], keys[i]));
    hocon_fini(&h[0]);
    hocon_fini(&h[1]);
    conf_report_fini(&report);
    return differ;
}
