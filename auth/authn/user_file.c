/* user_file.c - CSV rows and JSON objects become the same columns, which one function then validates. */
#include "auth/authn/user_file.h"

#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>

#include "auth/authn/authenticator.h"
#include "auth/authn/user_file_history.h"
#include "auth/authn/user_store.h"
#include "broker/lib/base/alarm.h"
#include "broker/lib/base/alarm_names.h"
#include "broker/lib/base/csv.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/text/spreadsheet.h"
#include "broker/lib/mqtt/utf8.h"

/* EMQX's default for bootstrap_file. It is read where it exists, and only for password_based. */
#define DEFAULT_FILE "${EMQX_ETC_DIR}/auth-built-in-db-bootstrap.csv"

enum { USER_ID, PASSWORD, PASSWORD_HASH, SALT, IS_SUPERUSER, NAMESPACE, COLUMNS };

static const char *const columns[COLUMNS] = { "user_id", "password",     "password_hash",
                                              "salt",    "is_superuser", "namespace" };

struct reading {
    struct text_file               *file;
    const struct user_file_options *options;
    json_t                         *line_of_user; /* { user_id: line } */
};

/* ---- one row ---- */

static size_t secret_column(const struct reading *r)
{
    return r->options->hashed ? PASSWORD_HASH : PASSWORD;
}

static size_t other_secret_column(const struct reading *r)
{
    return r->options->hashed ? PASSWORD : PASSWORD_HASH;
}

static enum status fail_with_other_type(const struct reading *r)
{
    const struct user_file_options *o = r->options;

    if (!o->type_setting)
        return text_file_fail(r->file, "the file has password_hash, but SCRAM needs plain passwords in the column "
                                       "password, whatever bootstrap_type says");
    return text_file_fail(r->file, "the file has %s and no %s; set %s = %s", columns[other_secret_column(r)],
                          columns[secret_column(r)], o->type_setting, o->hashed ? "plain" : "hash");
}

static bool values_are_usable(const struct reading *r, const struct view *values)
{
    for (size_t i = 0; i < COLUMNS; i++) {
        struct view v = values[i];
        const char *wrong = NULL;

        if (v.len == 0 && (i == USER_ID || i == secret_column(r)))
            wrong = "is missing or empty";
        else if (v.len > UINT16_MAX)
            wrong = "is longer than the 65535 bytes that MQTT allows";
        else if (!utf8_valid(v, false))
            wrong = "is not a text that MQTT allows";
        else if (view_find(v, '\n') < v.len || view_find(v, '\r') < v.len)
            wrong = "contains a line break";
        else if (i == NAMESPACE && v.len > 0)
            wrong = "is set, but namespaces are not supported";
        if (wrong) {
            text_file_leave_out(r->file, "%s %s", columns[i], wrong);
            return false;
        }
    }
    return true;
}

/* False ends the reading. */
static bool pass_row_on(const struct reading *r, const struct view *v)
{
    struct user_file_row row = { v[USER_ID], v[PASSWORD], v[PASSWORD_HASH], v[SALT], false };
    const json_t        *earlier;

    if (!values_are_usable(r, v))
        return true;
    if (text_trim(v[IS_SUPERUSER]).len > 0 && !spreadsheet_read_flag(text_trim(v[IS_SUPERUSER]), &row.is_superuser)) {
        text_file_leave_out(r->file, "is_superuser is neither true nor false");
        return true;
    }
    earlier = json_object_getn(r->line_of_user, row.user_id.p, row.user_id.len);
    if (earlier) {
        text_file_leave_out(r->file, "line %lld has the same user_id", json_integer_value(earlier));
        return true;
    }
    (void)json_object_setn_new_nocheck(r->line_of_user, row.user_id.p, row.user_id.len, json_integer(r->file->line));
    return r->options->row(r->options->arg, &row);
}

/* ---- CSV ---- */

static enum status read_csv(const struct reading *r)
{
    struct csv  csv;
    struct view values[COLUMNS];
    enum status st;

    csv_init(&csv, r->file, ',');
    st = csv_read_header(&csv, columns, COLUMNS, 1);
    /* A header without rows is fine with either type: EMQX installs such a file. */
    if (st == ST_OK && !csv_has_column(&csv, secret_column(r)) && text_trim(r->file->rest).len > 0) {
        st = csv_has_column(&csv, other_secret_column(r))
                 ? fail_with_other_type(r)
                 : text_file_fail(r->file, "line %u: the header has no column %s", r->file->line,
                                  columns[secret_column(r)]);
    }
    while (st == ST_OK && csv_next_row(&csv, values) && pass_row_on(r, values)) {}
    csv_fini(&csv);
    return st;
}

/* ---- JSON ---- */

/* jansson keeps no positions, so this walks the valid text beside it: to the first byte of the array's next element. */
static void advance_to_element(struct text_file *f, unsigned *depth)
{
    bool in_string = false, element_follows = false;

    for (; f->rest.len > 0; f->rest = view_skip(f->rest, 1)) {
        char c = f->rest.p[0];

        if (c == '\n' || (c == '\r' && !view_starts_with(f->rest, VIEW("\r\n"))))
            f->line++;
        if (in_string && c == '\\')
            f->rest = view_skip(f->rest, 1);
        else if (element_follows && !strchr(" \t\r\n", c))
            return;
        else if (c == '"')
            in_string = !in_string;
        else if (!in_string && (c == '[' || c == '{'))
            element_follows = ++*depth == 1;
        else if (!in_string && (c == ']' || c == '}'))
            --*depth;
        else if (!in_string && c == ',')
            element_follows = *depth == 1;
    }
}

/* An integer stands for its digits, which are written to `digits`. */
static bool json_to_text(const json_t *v, char digits[static 24], struct view *out)
{
    if (json_is_string(v)) {
        *out = (struct view){ json_string_value(v), json_string_length(v) };
    } else if (json_is_integer(v)) {
        (void)snprintf(digits, 24, "%lld", json_integer_value(v));
        *out = view_of(digits);
    } else {
        *out = VIEW("");
    }
    return json_is_string(v) || json_is_integer(v) || json_is_null(v);
}

static bool read_element(const struct reading *r, json_t *element)
{
    struct view values[COLUMNS] = { 0 };
    char        digits[COLUMNS][24];
    const char *key;
    json_t     *v;

    if (!json_is_object(element)) {
        text_file_leave_out(r->file, "expected an object with user_id and %s", columns[secret_column(r)]);
        return true;
    }
    json_object_foreach(element, key, v) {
        int column = csv_find_name(columns, COLUMNS, view_of(key));

        if (column < 0) {
            text_file_warn(r->file, "the key '%.60s' is unknown and ignored", key);
        } else if (values[column].p) {
            text_file_leave_out(r->file, "%s is given twice", columns[column]);
            return true;
        } else if (column == IS_SUPERUSER && json_is_boolean(v)) {
            values[column] = view_of(json_is_true(v) ? "true" : "false");
        } else if (!json_to_text(v, digits[column], &values[column])) {
            text_file_leave_out(r->file, "%s is not a string; put it in quotes", columns[column]);
            return true;
        }
    }
    (void)csv_warn_of_separate_accent(r->file, columns[0], values[0]);
    return pass_row_on(r, values);
}

static bool some_element_has(json_t *array, size_t column)
{
    for (size_t i = 0; i < json_array_size(array); i++) {
        const char *key;
        json_t     *v;

        json_object_foreach(json_array_get(array, i), key, v) {
            if (csv_find_name(columns, COLUMNS, view_of(key)) == (int)column)
                return true;
        }
    }
    return false;
}

/* Puts the element's number before each reason, because a whole array may stand on one line. */
struct element_problems {
    text_problem_fn *fn;
    void            *arg;
    size_t           number;
};

static void report_element(void *arg, unsigned line, bool left_out, const char *reason)
{
    const struct element_problems *e = arg;
    char                           text[400];

    (void)snprintf(text, sizeof(text), "element %zu: %s", e->number, reason);
    if (e->fn)
        e->fn(e->arg, line, left_out, text);
}

static void read_elements(const struct reading *r, json_t *array)
{
    struct text_file       *f = r->file;
    struct element_problems problems = { f->problem, f->problem_arg, 0 };
    unsigned                depth = 0;

    f->problem = report_element;
    f->problem_arg = &problems;
    f->line = 1;
    while (problems.number < json_array_size(array)) {
        advance_to_element(f, &depth);
        if (!read_element(r, json_array_get(array, problems.number++)))
            break;
    }
    f->problem = problems.fn;
    f->problem_arg = problems.arg;
}

static enum status read_json(const struct reading *r)
{
    json_error_t why;
    json_t      *all = json_loadb(r->file->rest.p, r->file->rest.len, JSON_REJECT_DUPLICATES, &why);
    enum status  st = ST_OK;

    if (!all) {
        const char *excerpt = strstr(why.text, " near "); /* it may be a password */

        st = text_file_fail(r->file, "line %d, column %d: invalid JSON: %.*s", why.line, why.column,
                            (int)(excerpt ? (size_t)(excerpt - why.text) : strlen(why.text)), why.text);
    } else if (!json_is_array(all)) {
        st = text_file_fail(r->file, "expected a JSON array of users, found an object");
    } else if (!some_element_has(all, secret_column(r)) && some_element_has(all, other_secret_column(r))) {
        st = fail_with_other_type(r);
    } else {
        read_elements(r, all);
    }
    json_decref(all);
    return st;
}

/* ---- files ---- */

enum status user_file_read(struct text_file *f, const struct user_file_options *o)
{
    struct reading r = { f, o, json_object() };
    struct view    text;
    enum status    st;

    text = text_trim(f->rest);
    st = text.len > 0 && (text.p[0] == '[' || text.p[0] == '{') ? read_json(&r) : read_csv(&r);
    json_decref(r.line_of_user);
    return st;
}

/* ---- bootstrap_file ---- */

struct bootstrap {
    const struct conf_authenticator *conf;
    user_file_add_fn                *add;
    char                            *path;
    struct user_store               *read;
    size_t                           count;
    bool                             is_incomplete, hash_failed;
};

static void log_problem(void *arg, unsigned line, bool left_out, const char *reason)
{
    struct bootstrap *b = arg;

    b->is_incomplete |= left_out;
    if (left_out)
        log_error(NULL, "user_row_ignored file=%s line=%u reason=\"%s\"", b->path, line, reason);
    else
        log_warn(NULL, "user_file_warning file=%s line=%u reason=\"%s\"", b->path, line, reason);
}

static bool add_row(void *arg, const struct user_file_row *row)
{
    struct bootstrap *b = arg;

    b->hash_failed = !b->add(b->conf, row, b->read);
    b->count++;
    return !b->hash_failed;
}

static enum status read_bootstrap_file(struct bootstrap *b, char *error, size_t error_size)
{
    bool                     is_scram = b->conf->mechanism == CONF_MECHANISM_SCRAM;
    struct user_file_options options = { .hashed = !is_scram && b->conf->bootstrap_type != CONF_BOOTSTRAP_PLAIN,
                                         .type_setting = is_scram ? NULL : "bootstrap_type",
                                         .row = add_row,
                                         .arg = b };
    struct text_file         f;
    enum status              st = text_file_open(&f, b->path);

    f.problem = log_problem;
    f.problem_arg = b;
    if (st == ST_OK)
        st = user_file_read(&f, &options);
    if (b->hash_failed)
        st = text_file_fail(&f, "a password cannot be hashed");
    if (st != ST_OK)
        (void)snprintf(error, error_size, "bootstrap_file %s: %s", b->path, f.error);
    text_file_close(&f);
    return st;
}

static void report_file_is_gone(const struct authn_place *place, const char *path)
{
    log_error(nullptr,
              "users_file_missing path=%s reason=\"users were read from this file before, and are not stored\" "
              "hint=\"restore it; or import its users, and set bootstrap_file to the empty string\"",
              path);
    if (!place->is_trial)
        (void)alarm_activate(ALARM_USERS_FILE_MISSING, json_pack("{s:s}", "chain", place->group),
                             "%s is gone, and its users are not stored", path);
}

enum status user_file_bootstrap(const struct authn_place *place, struct user_store *users, user_file_add_fn *add,
                                char *error, size_t error_size)
{
    const struct conf_authenticator *a = place->self;
    struct bootstrap                 b = { .conf = a,
                                           .add = add,
                                           .path = conf_expand_path(place->conf, a->bootstrap_file),
                                           .read = user_store_begin_file(users) };
    const char                      *in_force = user_store_file_path(users);
    bool                             is_default = strcmp(a->bootstrap_file, DEFAULT_FILE) == 0;
    bool        has_file = a->bootstrap_file[0] && !(is_default && a->mechanism == CONF_MECHANISM_SCRAM);
    enum status st = has_file ? read_bootstrap_file(&b, error, error_size) : ST_OK;
    bool        keeps_users = st != ST_OK && in_force && strcmp(in_force, b.path) == 0;
    bool        is_gone = st == ST_NOT_FOUND && user_file_history_has(place->conf->data_dir, b.path);

    if (is_gone && !(keeps_users && place->is_trial))
        report_file_is_gone(place, b.path);
    if (keeps_users && !place->is_trial) {
        log_warn(NULL, "users_not_loaded reason=\"%s\" in_force=\"the users of before\"", error);
        st = ST_OK;
    } else if (st == ST_NOT_FOUND && !keeps_users && is_default) {
        b.is_incomplete = is_gone;
        st = ST_OK;
    } else if (st == ST_NOT_FOUND && !(in_force && place->is_trial)) {
        log_warn(NULL, "users_not_loaded reason=\"%s\"", error);
        b.is_incomplete = true;
        st = ST_OK;
    } else if (st == ST_OK && b.count > 0) {
        log_info(NULL, "users_loaded chain=%s file=%s added=%zu", place->group, a->bootstrap_file, b.count);
        if (!place->is_trial)
            user_file_history_add(place->conf->data_dir, b.path);
    }
    user_store_end_file(users, b.read, st == ST_OK && !keeps_users && !place->is_trial ? b.path : NULL,
                        b.is_incomplete);
    free(b.path);
    return st;
}
