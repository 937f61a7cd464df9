/* command_fleet.c - see command_fleet.h. Each command is a request to the REST API. */
#include "broker/ctl/command_fleet.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>

#include "broker/lib/base/base64.h"
#include "broker/lib/base/csv.h"
#include "broker/lib/base/text/rfc3339.h"
#include "broker/lib/base/text/spreadsheet.h"
#include "broker/lib/expr/json_text.h"
#include "broker/lib/mqtt/topic.h"

enum { PART_BYTES = 256 * KIB, HEAD_MAX = 8 * KIB };

static bool has_argument(const struct ctl_request *r, const char *start)
{
    for (size_t i = 0; i < r->arg_count; i++) {
        if (view_starts_with(view_of(r->args[i]), view_of(start)))
            return true;
    }
    return false;
}

/* Nothing for an empty text or list. */
static void print_field(struct buffer *out, const char *name, const json_t *value)
{
    if (json_is_string(value)  ? json_string_length(value) == 0
        : json_is_array(value) ? json_array_size(value) == 0
                               : !value)
        return;
    buffer_printf(out, ", %s=", name);
    for (size_t i = 0; i < json_array_size(value); i++) {
        buffer_printf(out, "%s", i ? " " : "");
        ctl_print_value(out, json_array_get(value, i));
    }
    if (!json_is_array(value))
        ctl_print_value(out, value);
}

static void print_fields(struct buffer *out, const json_t *object, const char *const *keys)
{
    for (; *keys; keys++)
        print_field(out, *keys, json_object_get(object, *keys));
}

static void list_rows(const struct ctl_request *r, struct ctl_reply *reply, json_t *rows, const char *none,
                      void (*line)(struct buffer *out, json_t *row))
{
    ctl_print_rows(r, reply, json_pack("{s:o}", "data", rows), none, line);
}

/* ---- sites ---- */

static void site_line(struct buffer *out, json_t *site)
{
    buffer_printf(out, "Site(");
    ctl_print_value(out, json_object_get(site, "name"));
    print_fields(out, site, (const char *const[]){ "status", "state", "labels", "version", NULL });
    if (json_array_size(json_object_get(site, "functions")) > 0) {
        print_field(out, "bundle", json_object_get(json_object_get(site, "bundle"), "version"));
        print_fields(out, json_object_get(site, "health"), (const char *const[]){ "clients", "alarm_count", NULL });
    } else if (json_integer_value(json_object_get(site, "connects")) > 0 &&
               strcmp(json_text_at(site, "status"), "active") == 0 &&
               !json_is_true(json_object_get(site, "enrolled"))) {
        buffer_printf(out, ", management=unavailable");
    }
    buffer_printf(out, ")\n");
}

void ctl_sites_list(const struct ctl_request *r, struct ctl_reply *reply)
{
    json_t *sites = NULL;

    if (ctl_rest(r, reply, &sites, "GET", NULL, "/federation/sites"))
        list_rows(r, reply, sites, "No sites.", site_line);
}

/* A request about the site that is the first argument. Takes over `body`. */
static bool ask_about_site(const struct ctl_request *r, struct ctl_reply *reply, json_t **answer, const char *method,
                           json_t *body, const char *below)
{
    char *name = ctl_escaped(r->args[0]);
    bool  is_answered =
        ctl_rest(r, reply, answer, method, body, "/federation/sites/%s%s%s", name, *below ? "/" : "", below);

    if (!is_answered && view_eq_str(buffer_view(&reply->text), "Not Found.\n"))
        buffer_printf(&reply->text, "There is no site named %s. `sites list` shows the names.\n", name);
    free(name);
    return is_answered;
}

void ctl_sites_show(const struct ctl_request *r, struct ctl_reply *reply)
{
    json_t *site = NULL;

    if (ask_about_site(r, reply, &site, "GET", NULL, ""))
        ctl_print_json(reply, site);
}

/* NULL: it is no size. */
static json_t *size_of(const char *text)
{
    static const char *const units[] = { "", "KB", "MB", "GB", "TB" };
    char                    *end;
    unsigned long long       n = strtoull(text, &end, 10);

    for (unsigned i = 0; *text >= '0' && *text <= '9' && i < ARRAY_LEN(units); i++) {
        if (strcmp(end, units[i]) == 0 && n <= (unsigned long long)INT64_MAX >> 10 * i)
            return json_integer((json_int_t)(n << 10 * i));
    }
    return NULL;
}

/* NAME=VALUE, or NAME= to remove it. */
static bool read_variable(struct view name, struct view value, json_t *terms)
{
    if (!json_object_get(terms, "variables"))
        (void)json_object_set_new(terms, "variables", json_object());
    if (value.len == 0)
        (void)json_object_deln(json_object_get(terms, "variables"), name.p, name.len);
    return value.len == 0 || json_object_setn_new(json_object_get(terms, "variables"), name.p, name.len,
                                                  json_stringn(value.p, value.len)) == 0;
}

/* An option that is given several times makes a list. `default` removes the term, and `none` is an empty list. */
static bool read_term(const char *option, const char *value, json_t *terms, json_t *lists)
{
    static const char *const options[][2] = { { "--label", "labels" },
                                              { "--up", "up" },
                                              { "--down", "down" },
                                              { "--max-bytes", "max_bytes" },
                                              { "--max-rate", "max_rate" } };
    const char *key = NULL, *equals = strchr(value, '=');

    if (strcmp(option, "--var") == 0)
        return equals && read_variable((struct view){ value, (size_t)(equals - value) }, view_of(equals + 1), terms);
    for (size_t i = 0; i < ARRAY_LEN(options); i++)
        key = strcmp(option, options[i][0]) == 0 ? options[i][1] : key;
    if (!key || strcmp(value, "default") == 0) {
        (void)json_object_del(terms, key);
        return key != NULL;
    }
    if (strncmp(key, "max_", 4) == 0)
        return json_object_set_new(terms, key, size_of(value)) == 0;
    if (!json_object_get(lists, key))
        (void)json_object_set_new(lists, key, json_array());
    if (strcmp(value, "none") != 0)
        (void)json_array_append_new(json_object_get(lists, key), json_string(value));
    return json_object_set(terms, key, json_object_get(lists, key)) == 0;
}

/* Takes over `terms`, and returns them changed. NULL after an answer. */
static json_t *with_options(const struct ctl_request *r, struct ctl_reply *reply, json_t *terms)
{
    json_t *lists = json_object();
    bool    is_valid = true, is_invitation = json_object_get(terms, "name") != NULL;

    for (size_t i = 1; is_valid && i < r->arg_count; i++) {
        if (is_invitation && strcmp(r->args[i], "--replace") == 0)
            (void)json_object_set_new(terms, "replace", json_true());
        else if (strcmp(r->words[1], "admit") == 0 && strcmp(r->args[i], "--key") == 0 && i + 1 < r->arg_count)
            (void)json_object_set_new(terms, "key", json_string(r->args[++i]));
        else if (strcmp(r->words[1], "set") == 0 && i + 1 < r->arg_count &&
                 (strcmp(r->args[i], "--opens") == 0 || strcmp(r->args[i], "--closes") == 0)) {
            (void)json_object_set_new(terms, r->args[i] + 2, json_string(r->args[i + 1]));
            i++;
        } else
            is_valid = ++i < r->arg_count && read_term(r->args[i - 1], r->args[i], terms, lists);
    }
    json_decref(lists);
    if (is_valid)
        return terms;
    ctl_fail(reply, "Error: the options are --label LABEL, --var NAME=VALUE, --up FILTER, --down FILTER, --max-bytes "
                    "SIZE and --max-rate "
                    "SIZE, such as 64KB.");
    json_decref(terms);
    return NULL;
}

void ctl_sites_invite(const struct ctl_request *r, struct ctl_reply *reply)
{
    json_t *body = with_options(r, reply, json_pack("{s:s}", "name", r->args[0])), *invitation = NULL;

    if (!body || !ctl_rest(r, reply, &invitation, "POST", body, "/federation/sites"))
        return;
    if (r->json)
        ctl_print_json(reply, json_incref(invitation));
    else
        buffer_printf(&reply->text, "%s\n", json_text_at(invitation, "token"));
    json_decref(invitation);
}

/* A site of federation.accept.sites is not among `sites` until it has connected or been changed. */
static json_t *terms_of(const json_t *sites, const char *name)
{
    for (size_t i = 0; i < json_array_size(sites); i++) {
        if (strcmp(json_text_at(json_array_get(sites, i), "name"), name) == 0)
            return json_incref(json_object_get(json_array_get(sites, i), "terms"));
    }
    return json_object();
}

static bool any_filter(const json_t *filters, bool (*holds)(struct view each, struct view other), const char *other)
{
    for (size_t i = 0; i < json_array_size(filters); i++) {
        if (holds(view_of(json_string_value(json_array_get(filters, i))), view_of(other)))
            return true;
    }
    return false;
}

static void print_note(struct buffer *out, const json_t *filter, const char *before, const char *after,
                       const char *direction)
{
    buffer_printf(out, "Note: %s ", before);
    ctl_print_value(out, filter);
    buffer_printf(out, "%s A bundle or the gateway's file can change `%s` of the link.\n", after, direction);
}

/* The gateway chooses the filters of its link, so that the cloud alone cannot widen them. */
static void compare_with_link(struct buffer *out, const json_t *site, const char *direction)
{
    const json_t *grants = json_object_get(json_object_get(site, "grants"), direction);
    const json_t *filters = json_object_get(json_object_get(site, "filters"), direction), *each;
    size_t        i;

    json_array_foreach(filters, i, each) {
        if (!any_filter(grants, topic_filters_overlap, json_string_value(each)))
            print_note(out, each, "the site is now refused, because nothing of its filter", " is granted.", direction);
    }
    json_array_foreach(grants, i, each) {
        if (!any_filter(filters, topic_filter_covers, json_string_value(each)))
            print_note(out, each, "the site's link does not carry all of", " yet.", direction);
    }
}

static void print_unmatched_grants(const struct ctl_request *r, struct ctl_reply *reply)
{
    static const char *const options[] = { "--up", "--down" };
    struct ctl_reply         unused = { .exit_code = 0 };
    json_t                  *site = NULL;

    if (ask_about_site(r, &unused, &site, "GET", NULL, "") &&
        json_integer_value(json_object_get(site, "connects")) > 0) {
        for (size_t k = 0; k < ARRAY_LEN(options); k++) {
            if (has_argument(r, options[k]))
                compare_with_link(&reply->text, site, options[k] + 2);
        }
    }
    buffer_fini(&unused.text);
    json_decref(site);
}

void ctl_sites_set(const struct ctl_request *r, struct ctl_reply *reply)
{
    json_t *sites = NULL, *terms;

    if (!ctl_rest(r, reply, &sites, "GET", NULL, "/federation/sites"))
        return;
    terms = with_options(r, reply, terms_of(sites, r->args[0]));
    json_decref(sites);
    if (!terms || !ask_about_site(r, reply, NULL, "PUT", terms, ""))
        return;
    buffer_printf(&reply->text, "ok\n");
    print_unmatched_grants(r, reply);
}

/* The table of `sites variables`: the column `site`, and one for each variable. */
struct variables_table {
    struct text_file file;
    const char      *path;
    struct buffer   *warnings;
    const json_t    *sites;
    json_t          *names;   /* by column; empty for `site` and for a column without a heading */
    json_t          *changed; /* { site: terms } */
    unsigned         wrong_line;
    char             wrong[200]; /* the first row that cannot be used */
};

static void note_table_problem(void *table, unsigned line, bool left_out, const char *reason)
{
    struct variables_table *t = table;

    if (!left_out) {
        buffer_printf(t->warnings, "Warning: %s:%u: %s\n", t->path, line, reason);
    } else if (!t->wrong[0]) {
        t->wrong_line = line;
        (void)snprintf(t->wrong, sizeof(t->wrong), "%.*s", (int)sizeof(t->wrong) - 1, reason);
    }
}

/* A column has no type, so 1,2 may be a number or a list. Such a cell is refused, and never rewritten. */
static void check_number(struct variables_table *t, const struct csv *row, const char *name, struct view cell)
{
    char number[SPREADSHEET_NUMBER_MAX], problem[sizeof(t->wrong)];
    bool is_number = !spreadsheet_spell_number(cell, csv_decimal_mark(row), number);
    bool has_decimal_comma = view_find(cell, ',') < cell.len && spreadsheet_proven_mark(cell) == ',';

    if (!is_number && spreadsheet_is_ambiguous(cell))
        (void)snprintf(problem, sizeof(problem),
                       "%.32s is \"%.*s\", which is ambiguous; write it without a thousands separator, or with a point "
                       "and another number of decimals",
                       name, VIEW_ARG(cell));
    else if (is_number && has_decimal_comma)
        (void)snprintf(
            problem, sizeof(problem),
            "%.32s is \"%.*s\", which is ambiguous; write the number as %.32s, or set a text with `sites set --var`",
            name, (int)min_size(cell.len, 32), cell.p, number);
    else
        return;
    note_table_problem(t, t->file.line, true, problem);
}

/* Such a cell may be meant as text, so it is stored as it is. */
static void warn_of_formatting(struct variables_table *t, const struct csv *row, const char *name, struct view cell)
{
    char number[SPREADSHEET_NUMBER_MAX], problem[sizeof(t->wrong)];
    bool is_error = view_eq_str(cell, "#N/A") || view_eq_str(cell, "#NV") ||
                    (cell.len > 2 && cell.p[0] == '#' && strchr("!?", cell.p[cell.len - 1]));
    bool is_dotted = spreadsheet_proven_mark(cell) == ','; /* an IP address, or refused by check_number() */
    bool is_formatted = !is_dotted && !spreadsheet_spell_number(cell, csv_decimal_mark(row), number) &&
                        cell.p[0] != '+' && !view_eq_str(cell, number);

    if (!is_error && !is_formatted)
        return;
    (void)snprintf(problem, sizeof(problem), "%.32s is \"%.*s\", which looks like %s; it is stored as text", name,
                   (int)min_size(cell.len, SPREADSHEET_NUMBER_MAX), cell.p,
                   is_error ? "a spreadsheet's error" : "a formatted number");
    note_table_problem(t, t->file.line, false, problem);
}

/* These two return NULL, or what is wrong. */
static const char *read_variables_row(struct variables_table *t, const struct csv *row, struct view site_name)
{
    json_t *site = NULL, *terms;

    for (size_t i = 0; i < json_array_size(t->sites) && !site; i++) {
        if (view_eq_str(site_name, json_text_at(json_array_get(t->sites, i), "name")))
            site = json_array_get(t->sites, i);
    }
    if (!site || json_object_get(t->changed, json_text_at(site, "name")))
        return site ? "the site is in the table twice" : "there is no site of this name; invite it first";
    terms = json_object_get(site, "terms");
    for (size_t k = 0; k < json_array_size(t->names); k++) {
        const char *name = json_string_value(json_array_get(t->names, k));

        if (!*name)
            continue;
        if (!read_variable(view_of(name), row->fields[k], terms))
            return "a value is not UTF-8";
        check_number(t, row, name, text_trim(row->fields[k]));
        warn_of_formatting(t, row, name, text_trim(row->fields[k]));
    }
    (void)json_object_set(t->changed, json_text_at(site, "name"), terms);
    return NULL;
}

/* A heading in another letter case means the variable that sites have, which would otherwise keep its old value. */
static struct view variable_of_heading(struct variables_table *t, struct view heading)
{
    const json_t *sites = t->sites;
    const char   *found = NULL, *similar = NULL;

    for (size_t i = 0; i < json_array_size(sites); i++) {
        json_t     *variables = json_object_get(json_object_get(json_array_get(sites, i), "terms"), "variables"), *value;
        const char *name;

        json_object_foreach(variables, name, value) {
            if (view_eq_str(heading, name))
                return heading;
            if (text_is_word(heading, name))
                found = name;
            else if (csv_is_same_name(heading, view_of(name)))
                similar = name;
        }
    }
    if (similar && !found)
        buffer_printf(t->warnings, "Warning: %s:%u: %.*s is a new variable, and %s keeps its value\n", t->path,
                      t->file.line, VIEW_ARG(heading), similar);
    return found ? view_of(found) : heading;
}

static const char *read_variable_names(struct variables_table *t, const struct csv *header)
{
    if (header->field_count < 2 || !csv_has_column(header, 0))
        return "the header must have `site` and the names of the variables";
    for (size_t k = 0; k < header->field_count; k++) {
        struct view name = (int)k == csv_column_of(header, 0) ? VIEW("") : text_trim(header->fields[k]);

        name = variable_of_heading(t, name);
        for (size_t before = 0; before < k && name.len > 0; before++) {
            if (view_eq_str(name, json_string_value(json_array_get(t->names, before))))
                return "the header has a variable twice";
        }
        if (json_array_append_new(t->names, json_stringn(name.len ? name.p : "", name.len)) != 0)
            return "a name is not UTF-8";
    }
    return NULL;
}

static void read_variables_table(struct variables_table *t)
{
    static const char *const columns[] = { "site" };
    struct csv               csv;
    struct view              site_name;
    const char              *wrong;

    t->file.problem = note_table_problem;
    t->file.problem_arg = t;
    csv_init(&csv, &t->file, ',');
    csv.takes_all_columns = true;
    wrong = csv_read_header(&csv, columns, 1, 1) == ST_OK ? read_variable_names(t, &csv) : t->file.error;
    while (!wrong && !t->wrong[0] && csv_next_row(&csv, &site_name))
        wrong = read_variables_row(t, &csv, site_name);
    if (wrong)
        note_table_problem(t, t->file.line, true, wrong);
    csv_fini(&csv);
}

static void store_variables(const struct ctl_request *r, struct ctl_reply *reply, json_t *changed)
{
    const char *site;
    json_t     *terms;

    json_object_foreach(changed, site, terms) {
        char *name = ctl_escaped(site);
        bool  is_stored = ctl_rest(r, reply, NULL, "PUT", json_incref(terms), "/federation/sites/%s", name);

        free(name);
        if (!is_stored) {
            buffer_printf(&reply->text, "That is about site %s. The rows above it are stored.\n", site);
            return;
        }
    }
    buffer_printf(&reply->text, "ok\n");
}

void ctl_sites_variables(const struct ctl_request *r, struct ctl_reply *reply)
{
    struct variables_table t = { .path = r->args[0], .warnings = &reply->text };
    json_t                *sites = NULL;

    if (!ctl_path_is_usable(reply, t.path, false) || !ctl_rest(r, reply, &sites, "GET", NULL, "/federation/sites"))
        return;
    t.sites = sites;
    t.names = json_array();
    t.changed = json_object();
    if (text_file_open(&t.file, t.path) == ST_OK)
        read_variables_table(&t);
    else
        note_table_problem(&t, 0, true, t.file.error);
    if (t.wrong[0]) {
        buffer_printf(&reply->text, "Error: %s:%u: %s. Nothing is changed.\n", t.path, t.wrong_line, t.wrong);
        reply->exit_code = 1;
    } else {
        store_variables(r, reply, t.changed);
    }
    text_file_close(&t.file);
    json_decref(t.names);
    json_decref(t.changed);
    json_decref(sites);
}

static void refused_line(struct buffer *out, json_t *gateway)
{
    buffer_printf(out, "Refused(");
    ctl_print_value(out, json_object_get(gateway, "site"));
    print_fields(out, gateway, (const char *const[]){ "status", "is_newer", "address", "issued_ms", "key", NULL });
    buffer_printf(out, ")\n");
}

void ctl_sites_refused(const struct ctl_request *r, struct ctl_reply *reply)
{
    json_t *gateways = NULL;

    if (ctl_rest(r, reply, &gateways, "GET", NULL, "/federation/refused"))
        list_rows(r, reply, gateways, "No gateway is refused.", refused_line);
}

void ctl_sites_admit(const struct ctl_request *r, struct ctl_reply *reply)
{
    json_t *body = with_options(r, reply, json_object());

    if (body && ask_about_site(r, reply, NULL, "POST", body, "admit"))
        buffer_printf(&reply->text, "ok\n");
}

void ctl_sites_act(const struct ctl_request *r, struct ctl_reply *reply)
{
    bool retires = strcmp(r->words[1], "retire") == 0;

    if (ask_about_site(r, reply, NULL, retires ? "DELETE" : "POST", NULL, retires ? "" : r->words[1]))
        buffer_printf(&reply->text, "ok\n");
}

static void log_line(struct buffer *out, json_t *line)
{
    uint64_t time_ms = (uint64_t)json_integer_value(json_object_get(line, "time_ms"));

    buffer_printf(out, "%s [", rfc3339_format(time_ms * 1000, 0, "Z").text);
    ctl_print_value(out, json_object_get(line, "level"));
    buffer_printf(out, "] ");
    ctl_print_value(out, json_object_get(line, "text"));
    buffer_printf(out, "\n");
}

void ctl_sites_log(const struct ctl_request *r, struct ctl_reply *reply)
{
    json_t *lines = NULL;

    if (ask_about_site(r, reply, &lines, "GET", NULL, "log"))
        list_rows(r, reply, lines, "No warnings.", log_line);
}

void ctl_sites_run(const struct ctl_request *r, struct ctl_reply *reply)
{
    json_t *words = json_array(), *output = NULL;

    for (size_t i = 1; i < r->arg_count; i++)
        (void)json_array_append_new(words, json_string(r->args[i]));
    if (r->json)
        (void)json_array_append_new(words, json_string("--json"));
    if (!ask_about_site(r, reply, &output, "POST", words, "ctl"))
        return;
    buffer_printf(&reply->text, "%s", json_text_at(output, "text"));
    reply->exit_code = (int)json_integer_value(json_object_get(output, "exit_code"));
    json_decref(output);
}

void ctl_sites_authority(const struct ctl_request *r, struct ctl_reply *reply)
{
    bool    rotates = r->count > 2;
    json_t *authority = NULL;

    if (ctl_rest(r, reply, &authority, rotates ? "POST" : "GET", NULL, "/federation/authority%s",
                 rotates ? "/rotate" : ""))
        ctl_print_json(reply, authority);
}

bool ctl_only_reads(struct view words, struct buffer *usage)
{
    static const char *const readers[] = {
        "status",
        "broker",
        "broker metrics",
        "broker stats",
        "metrics",
        "vm",
        "doctor",
        "diagnose",
        "refusals",
        "admitted list",
        "clients list",
        "clients show",
        "subscriptions list",
        "subscriptions show",
        "topics list",
        "topics show",
        "exclusive list",
        "listeners",
        "conf show",
        "conf show_keys",
        "conf diff",
        "cluster status",
        "authn list",
        "authn status",
        "authz list",
        "authz status",
        "banned list",
        "retainer info",
        "retainer topics",
        "rules list",
        "rules show",
        "connectors list",
        "actions list",
        "actions orphans",
        "sources list",
        "federation",
        "federation link",
        "alarms list",
        "alarms history",
        "trace list",
        "traces list",
        "log handlers list",
        "log outputs list",
        "devices list",
        "streams list",
        "streams show",
        "sites list",
        "sites show",
        "sites log",
    };
    struct ctl_request        r = { .count = 0 };
    struct ctl_reply          unknown = { .exit_code = 0 };
    const struct ctl_command *command =
        ctl_request_parse(&r, words.p, words.len) ? ctl_command_find(&r, &unknown) : NULL;

    buffer_append_view(usage, buffer_view(&unknown.text));
    buffer_fini(&unknown.text);
    if (command && strcmp(command->words, "sites ctl") == 0)
        return ctl_only_reads(view_skip(words, (size_t)(r.args[1] - words.p)), usage);
    if (command && strcmp(command->words, "acl explain") == 0)    /* two of its options read files */
        return !has_argument(&r, "--file") && !has_argument(&r, "--cert");
    for (size_t i = 0; command && i < ARRAY_LEN(readers); i++) {
        if (strcmp(command->words, readers[i]) == 0)
            return true;
    }
    return false;
}

/* ---- rollouts ---- */

static void rollout_line(struct buffer *out, json_t *rollout)
{
    const json_t *sites = json_object_get(rollout, "sites");
    size_t        done = 0, superseded = 0, unproven = 0, unfinished = 0;

    for (size_t i = 0; i < json_array_size(sites); i++) {
        done += strcmp(json_text_at(json_array_get(sites, i), "stage"), "done") == 0;
        superseded += strcmp(json_text_at(json_array_get(sites, i), "stage"), "superseded") == 0;
        unproven += strcmp(json_text_at(json_array_get(sites, i), "stage"), "unproven") == 0;
        unfinished += json_is_true(json_object_get(json_array_get(sites, i), "awaits_finish"));
    }
    buffer_printf(out, "Rollout(");
    ctl_print_value(out, json_object_get(rollout, "id"));
    print_fields(out, rollout, (const char *const[]){ "kind", "version", "site", "label", "architecture", "state", NULL });
    buffer_printf(out, ", done=%zu/%zu", done, json_array_size(sites));
    if (superseded > 0)
        buffer_printf(out, ", have_a_newer_one=%zu", superseded);
    if (unproven > 0)
        buffer_printf(out, ", unproven=%zu", unproven);
    if (unfinished > 0 && strcmp(json_text_at(rollout, "kind"), "update") == 0)
        buffer_printf(out, ", await_finish=%zu", unfinished);
    print_fields(out, rollout, (const char *const[]){ "halted_by", "reason", NULL });
    buffer_printf(out, ")\n");
}

void ctl_rollouts_list(const struct ctl_request *r, struct ctl_reply *reply)
{
    json_t *rollouts = NULL;

    if (ctl_rest(r, reply, &rollouts, "GET", NULL, "/federation/rollouts"))
        list_rows(r, reply, rollouts, "No rollouts.", rollout_line);
}

static void print_site_of_rollout(struct buffer *out, const json_t *site)
{
    const json_t *finding;
    size_t        i;

    buffer_printf(out, "  Site(");
    ctl_print_value(out, json_object_get(site, "name"));
    print_fields(out, site, (const char *const[]){ "stage", "connected", "reason", "version", "bundles", NULL });
    buffer_printf(out, "%s%s)\n", json_is_true(json_object_get(site, "reports_devices")) ? "" : ", devices=unknown",
                  json_is_true(json_object_get(site, "awaits_finish")) ? ", awaits_finish=true" : "");
    json_array_foreach(json_object_get(site, "findings"), i, finding) {
        buffer_printf(out, "    ");
        ctl_print_value(out, json_object_get(finding, "kind"));
        buffer_printf(out, " ");
        ctl_print_value(out, json_object_get(finding, "name"));
        buffer_printf(out, " ");
        ctl_print_value(out, json_object_get(finding, "detail"));
        buffer_printf(out, "\n");
    }
}

/* Takes over `rollout`. */
static void print_rollout(const struct ctl_request *r, struct ctl_reply *reply, json_t *rollout)
{
    const json_t *sites = json_object_get(rollout, "sites");

    if (r->json) {
        ctl_print_json(reply, rollout);
        return;
    }
    rollout_line(&reply->text, rollout);
    for (size_t i = 0; i < json_array_size(sites); i++)
        print_site_of_rollout(&reply->text, json_array_get(sites, i));
    json_decref(rollout);
}

static void print_changes_of_site(struct buffer *out, const json_t *site)
{
    const json_t *changes = json_object_get(site, "changes"), *change;
    size_t        i;

    buffer_printf(out, "  Site(");
    ctl_print_value(out, json_object_get(site, "name"));
    print_fields(out, site, (const char *const[]){ "needs", "problem", NULL });
    buffer_printf(out, ")%s\n", json_array_size(changes) > 0 ? "" : " no change");
    json_array_foreach(changes, i, change) {
        const json_t *before = json_object_get(change, "before"), *after = json_object_get(change, "after");

        buffer_printf(out, "    %s ", !before ? "adds" : after ? "changes" : "removes");
        ctl_print_value(out, json_object_get(change, "key"));
        buffer_printf(out, " = ");
        ctl_print_value(out, before ? before : after);
        if (before && after) {
            buffer_printf(out, " to ");
            ctl_print_value(out, after);
        }
        buffer_printf(out, "\n");
    }
}

/* Takes over `rollout`. */
static void print_plan(const struct ctl_request *r, struct ctl_reply *reply, json_t *rollout)
{
    json_int_t id = json_integer_value(json_object_get(rollout, "id"));
    json_t    *sites = NULL;

    if (ctl_rest(r, reply, &sites, "GET", NULL, "/federation/rollouts/%" JSON_INTEGER_FORMAT "/changes", id) &&
        r->json) {
        ctl_print_json(reply, json_pack("{s:O, s:O}", "rollout", rollout, "sites", sites));
    } else if (sites) {
        rollout_line(&reply->text, rollout);
        for (size_t i = 0; i < json_array_size(sites); i++)
            print_changes_of_site(&reply->text, json_array_get(sites, i));
        buffer_printf(&reply->text,
                      "Nothing is sent yet. `rollouts resume %" JSON_INTEGER_FORMAT
                      "` starts it, and `rollouts delete` discards it.\n",
                      id);
    }
    json_decref(sites);
    json_decref(rollout);
}

void ctl_rollouts_revert(const struct ctl_request *r, struct ctl_reply *reply)
{
    char *id = ctl_escaped(r->args[0]);

    if (r->arg_count > 1 && (r->arg_count != 3 || strcmp(r->args[1], "--opens") != 0))
        ctl_fail(reply, "Error: the only option is --opens WHAT, behind the ID.");
    else if (ctl_rest(r, reply, NULL, "POST", json_pack("{s:s}", "opens", r->arg_count == 3 ? r->args[2] : ""), "/federation/rollouts/%s/revert", id))
        buffer_printf(&reply->text, "ok\n");
    free(id);
}

void ctl_rollouts_show(const struct ctl_request *r, struct ctl_reply *reply)
{
    char   *id = ctl_escaped(r->args[0]);
    json_t *rollout = NULL;

    if (ctl_rest(r, reply, &rollout, "GET", NULL, "/federation/rollouts/%s", id))
        print_rollout(r, reply, rollout);
    free(id);
}

void ctl_rollouts_act(const struct ctl_request *r, struct ctl_reply *reply)
{
    char *id = ctl_escaped(r->args[0]);
    bool  deletes = strcmp(r->words[1], "delete") == 0;

    if (ctl_rest(r, reply, NULL, deletes ? "DELETE" : "POST", NULL, "/federation/rollouts/%s%s%s", id,
                 deletes ? "" : "/", deletes ? "" : r->words[1]))
        buffer_printf(&reply->text, "ok\n");
    free(id);
}

static bool upload_content(const struct ctl_request *r, struct ctl_reply *reply, FILE *file, const char *sha256)
{
    struct buffer part = { 0 }, text = { 0 };
    char         *name = ctl_escaped(sha256), *bytes = buffer_reserve(&part, PART_BYTES);
    bool          is_sent = true;

    for (size_t number = 0; is_sent && !feof(file) && !ferror(file); number++) {
        size_t len = fread(bytes, 1, PART_BYTES, file);

        buffer_clear(&text);
        base64_write((struct view){ bytes, len }, &text);
        is_sent = len == 0 || ctl_rest(r, reply, NULL, "PUT", json_pack("{s:s%}", "content", buffer_view(&text).p, buffer_len(&text)),
                                       "/federation/files/%s/%zu", name, number);
    }
    free(name);
    buffer_fini(&part);
    buffer_fini(&text);
    return is_sent;
}

static void start_from_file(const struct ctl_request *r, struct ctl_reply *reply, FILE *file, const json_t *wave_size)
{
    char    line[HEAD_MAX];
    json_t *offer = fgets(line, sizeof(line), file) ? json_loads(line, 0, NULL) : NULL;
    json_t *manifest = json_loads(json_text_at(offer, "manifest"), 0, NULL), *rollout = NULL;
    bool    plans = strcmp(r->words[1], "plan") == 0;

    if (plans)
        (void)json_object_set_new(offer, "plan", json_true());
    if (wave_size)
        (void)json_object_set_new(offer, "wave_size", json_integer(json_integer_value(wave_size)));
    if (!*json_text_at(manifest, "sha256") || !*json_text_at(offer, "signature"))
        ctl_fail(reply, "Error: the file is not signed; `mainspring sign` makes the file for a rollout.");
    else if (upload_content(r, reply, file, json_text_at(manifest, "sha256")) &&
             ctl_rest(r, reply, &rollout, "POST", json_incref(offer), "/federation/rollouts"))
        (plans ? print_plan : print_rollout)(r, reply, rollout);
    json_decref(manifest);
    json_decref(offer);
}

void ctl_rollouts_start(const struct ctl_request *r, struct ctl_reply *reply)
{
    if (!ctl_path_is_usable(reply, r->args[0], false))
        return;

    json_t *wave_size = r->arg_count == 3 && strcmp(r->args[1], "--wave-size") == 0 ? size_of(r->args[2]) : NULL;
    FILE   *file = fopen(r->args[0], "re");

    if (!file) {
        buffer_printf(&reply->text, "Error: the node cannot read %s: %s\n", r->args[0], strerror(errno));
        reply->exit_code = 1;
    } else if (r->arg_count > 1 && !wave_size) {
        ctl_fail(reply, "Error: the only option is --wave-size N, behind the file; 0 means no waves.");
    } else {
        start_from_file(r, reply, file, wave_size);
    }
    if (file)
        (void)fclose(file);
    json_decref(wave_size);
}
