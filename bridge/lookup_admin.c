/* lookup_admin.c - see lookup_admin.h. */
#include "bridge/lookup_admin.h"

#include <ctype.h>
#include <stdio.h>
#include <stdlib.h>

#include "bridge/rules/lookup/lookup_store.h"
#include "bridge/sql/record.h"
#include "bridge/sql/sql_parts.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/random.h"
#include "broker/lib/expr/json_text.h"
#include "conf/settings/conf.h"

enum { NAME_MAX_BYTES = 100 };

#define ROW_FORM "A row is a JSON object of up to 256 KB, with a key of up to 1024 bytes."

static const struct conf_lookup_table *find_configured(const struct conf *conf, struct view name)
{
    for (size_t i = 0; i < conf->rule_engine.lookup_tables_count; i++) {
        if (view_eq_str(name, conf->rule_engine.lookup_tables[i].name))
            return &conf->rule_engine.lookup_tables[i];
    }
    return NULL;
}

static bool is_table_name(struct view name)
{
    for (size_t i = 0; i < name.len; i++) {
        if (!isalnum((unsigned char)name.p[i]) && name.p[i] != '_')
            return false;
    }
    return name.len > 0 && name.len <= NAME_MAX_BYTES && !isdigit((unsigned char)name.p[0]);
}

/* ---- reading ---- */

/* Returns whether they were stored. Otherwise the rows tell them, as in a table of 0.8.0. */
static bool load_types(const struct broker *b, struct view name, struct lookup_types *out)
{
    struct buffer stored = { 0 };
    bool          is_stored = lookup_store_types(b, name, &stored);

    if (is_stored)
        lookup_types_read(out, buffer_view(&stored));
    else
        lookup_types_infer(out, name, UINT64_MAX);
    buffer_fini(&stored);
    return is_stored;
}

/* `configured` is NULL for a table of the API. */
static json_t *columns_json(const struct broker *b, struct view name, const char *key_column,
                            const struct conf_lookup_table *configured)
{
    struct lookup_types types = { .key_column = view_of(key_column) };
    json_t             *columns = json_object();

    if (!configured) {
        (void)load_types(b, name, &types);
    } else if (configured->file[0]) {
        lookup_types_infer(&types, name, 1);    /* only a number can be null */
        for (size_t i = 0; i < configured->numbers.count; i++)
            lookup_types_declare(&types, view_of(configured->numbers.items[i]), LOOKUP_NUMBER);
    }
    for (const struct lookup_column *c = types.columns; c < types.columns + types.count; c++)
        (void)json_object_setn_new(columns, c->name.p, c->name.len, json_string(lookup_type_names[c->type]));
    lookup_types_fini(&types);
    return columns;
}

static void add_summary(json_t *list, const struct broker *b, struct view name,
                        const struct conf_lookup_table *configured)
{
    struct lookup_summary s = { .rows = 0 };
    const char           *source = !configured ? "api" : configured->file[0] ? "file" : "stream";

    (void)lookup_describe(name, &s);
    (void)json_array_append_new(list, json_pack("{s:s%, s:s, s:s, s:I, s:I, s:o}", "name", name.p, name.len, "key", s.key_column,
                                                "source", source, "rows", (json_int_t)s.rows, "bytes", (json_int_t)s.bytes,
                                                "columns", columns_json(b, name, s.key_column, configured)));
}

json_t *lookup_admin_list(const struct lookup_request *r)
{
    json_t       *list = json_array();
    struct buffer names = { 0 };

    for (size_t i = 0; i < r->conf->rule_engine.lookup_tables_count; i++) {
        const struct conf_lookup_table *c = &r->conf->rule_engine.lookup_tables[i];

        add_summary(list, r->broker, view_of(c->name), c);
    }
    lookup_list_names(&names);
    for (size_t at = 0; at < buffer_len(&names); at += strlen(names.data + at) + 1) {
        struct view name = view_of(names.data + at);

        if (!find_configured(r->conf, name) && lookup_store_has(r->broker, name))
            add_summary(list, r->broker, name, nullptr);
    }
    buffer_fini(&names);
    return list;
}

static bool joins_table(const char *statement, struct view name)
{
    struct sql *s;
    char        error[LOOKUP_ERROR_MAX];
    bool        joins = false;

    if (sql_parse(view_of(statement), error, sizeof(error), &s) != ST_OK)
        return false;
    for (size_t i = 0; sql_lookup_table(s, i).p; i++)
        joins |= view_eq(sql_lookup_table(s, i), name);
    sql_free(s);
    return joins;
}

json_t *lookup_admin_rules(const struct lookup_request *r)
{
    json_t *ids = json_array();

    for (size_t i = 0; i < r->conf->rule_engine.rules_count; i++) {
        const struct conf_rule *rule = &r->conf->rule_engine.rules[i];

        if (joins_table(rule->sql, r->name))
            (void)json_array_append_new(ids, json_string(rule->id));
    }
    return ids;
}

/* NULL: the record cannot be read. */
static json_t *row_json(struct view record)
{
    json_t      *json = NULL;
    struct value row;
    struct view  unused;
    struct eval  e;
    char         error[8];

    eval_begin(&e, error, sizeof(error));
    e.allowed += 32 * record.len;
    text_begin(&e);
    if (record_get(&e, record, &unused, &row) && text_add_json(&e, &row))
        json = json_text_read(buffer_view(&e.text), JSON_TEXT_KEEP_NUMBERS, NULL);
    eval_end(&e);
    return json;
}

struct record_copies {
    struct buffer bytes;
    size_t        max_bytes;
};

static void copy_record(void *copies, struct view key UNUSED, struct view record)
{
    struct record_copies *to = copies;

    if (buffer_len(&to->bytes) <= to->max_bytes)
        put_le_view(&to->bytes, record, 4);
}

enum status lookup_admin_rows(const struct lookup_request *r, struct lookup_range range,
                              bool (*add)(void *arg, json_t *row), void *arg, size_t *count)
{
    struct lookup_summary unused;
    struct record_copies  copies = { .max_bytes = range.max_bytes };
    bool                  fits;

    if (!lookup_describe(r->name, &unused))
        return ST_NOT_FOUND;
    *count = lookup_page(r->name, range.skip, range.limit, copy_record, &copies);
    fits = buffer_len(&copies.bytes) <= range.max_bytes;
    for (struct cursor c = cursor_of(buffer_view(&copies.bytes)); fits && cursor_left(&c) > 0;)
        fits = add(arg, row_json(read_le_view(&c, 4)));
    buffer_fini(&copies.bytes);
    return fits ? ST_OK : ST_LIMIT;
}

json_t *lookup_admin_row(const struct lookup_request *r, struct view key)
{
    struct lookup_summary unused;
    struct buffer         record = { 0 };
    json_t               *list = lookup_describe(r->name, &unused) ? json_array() : NULL;

    if (list && lookup_get(r->name, key, &record))
        (void)json_array_append_new(list, row_json(buffer_view(&record)));
    buffer_fini(&record);
    return list;
}

/* ---- changing ---- */

static enum status refuse(struct lookup_request *r, enum status st, const char *why)
{
    (void)snprintf(r->error, sizeof(r->error), "%s", why);
    return st;
}

static enum status check_changeable(struct lookup_request *r)
{
    r->error[0] = '\0';
    if (find_configured(r->conf, r->name))
        return refuse(r, ST_EXISTS,
                      "The table is filled as rule_engine.lookup_tables says. Change its file or stream.");
    return ST_OK;
}

static struct lookup_table *read_json_rows(struct lookup_request *r, struct lookup_types *types, struct view text)
{
    struct lookup_table *table = lookup_table_new(r->name, types->key_column);
    struct value         rows = { .count = 0 };
    struct eval          e;
    char                 why[300] = "";

    eval_begin(&e, why, sizeof(why));
    e.allowed += 64 * text.len;
    if (json_read(&e, text, &rows) != ST_OK || rows.type != VALUE_LIST)
        (void)refuse(r, ST_INVALID, "The rows are nested too deeply.");
    for (size_t i = 0; !r->error[0] && i < rows.count; i++) {
        struct value *row = &rows.items[i];

        if ((row->type == VALUE_MAP && !lookup_types_fit(types, &e, row)) ||
            !lookup_add_row(&e, table, types->key_column, row))
            (void)snprintf(r->error, sizeof(r->error), "row %zu: %s", i + 1, why);
    }
    eval_end(&e);
    if (!r->error[0])
        return table;
    lookup_table_free(table);
    return NULL;
}

static void pass_warning_on(void *request, unsigned line, bool left_out, const char *reason)
{
    const struct lookup_request *r = request;
    char                         name[NAME_MAX_BYTES + 1];

    (void)snprintf(name, sizeof(name), "%.*s", VIEW_ARG(r->name));
    lookup_log_warning(name, line, left_out, reason);
    if (r->warn)
        r->warn(r->warn_arg, line, reason);
}

static bool declare_columns(struct lookup_request *r, struct lookup_types *types)
{
    const char *name;
    json_t     *word;

    json_object_foreach(r->columns, name, word) {
        enum lookup_type type = LOOKUP_ANY;

        while (type < LOOKUP_TYPES && !view_eq_str(view_of(json_string_value(word)), lookup_type_names[type]))
            type++;
        if (type == LOOKUP_TYPES) {
            (void)snprintf(r->error, sizeof(r->error),
                           "columns: the type of %.60s must be text, number, boolean, json or any", name);
            return false;
        }
        lookup_types_declare(types, view_of(name), type);
    }
    return true;
}

/* The columns of the old table keep their types. One that no new row has is forgotten only when there is no room for more. */
static enum status replace_rows(struct lookup_request *r, struct lookup_types *types, struct view rows,
                                const struct conf_strings *numbers)
{
    struct buffer        stored = { 0 };
    struct lookup_table *table;
    enum status          st;

    (void)load_types(r->broker, r->name, types);
    if (!declare_columns(r, types))
        return ST_INVALID;
    table = numbers ? lookup_read_csv(r->name, types->key_column, numbers, types, rows, pass_warning_on, r, r->error)
                    : read_json_rows(r, types, rows);
    if (!table)
        return ST_INVALID;
    lookup_types_write(types, types->count == LOOKUP_TYPED_MAX && lookup_table_bytes(table) > 0, &stored);
    st = r->is_dry_run ? ST_OK
                       : lookup_store_replace(r->broker, r->name, types->key_column, table, buffer_view(&stored),
                                              random_u64() | 1);
    buffer_fini(&stored);
    lookup_table_free(table);
    return st;
}

enum status lookup_admin_replace(struct lookup_request *r, struct view key_column, struct view rows,
                                 const struct conf_strings *numbers)
{
    enum status           st = check_changeable(r);
    struct lookup_types   types = { .count = 0 };
    struct lookup_summary old;

    if (st != ST_OK)
        return st;
    if (!is_table_name(r->name))
        return refuse(r, ST_INVALID,
                      "The name of a table has up to 100 letters, digits and underscores, and no digit first.");
    if (key_column.len == 0 && lookup_describe(r->name, &old))
        key_column = view_of(old.key_column);
    if (key_column.len == 0 || key_column.len > NAME_MAX_BYTES)
        return refuse(r, ST_INVALID, "Name the column that identifies a row (key_column), in up to 100 bytes.");
    types.key_column = key_column;
    st = replace_rows(r, &types, rows, numbers);
    lookup_types_fini(&types);
    return st;
}

/* The path decides the key, whatever the body has in that column. */
static bool encode_row(struct eval *e, struct lookup_types *types, struct view key, struct view json,
                       struct buffer *out)
{
    struct view  key_column = types->key_column;
    struct value row, text = value_string(key);

    if (json_read(e, json, &row) != ST_OK || row.type != VALUE_MAP)
        return eval_fail(e, ROW_FORM);
    if (!lookup_types_fit(types, e, &row))
        return false;
    for (size_t i = 0; i < row.count; i++) {
        if (lookup_is_same_column(row.members[i].key, key_column))
            key_column = row.members[i].key;
    }
    return (map_with(e, &row, key_column, &text, &row) && record_put(out, VIEW(""), &row) &&
            buffer_len(out) <= LOOKUP_ROW_MAX) ||
           eval_fail(e, ROW_FORM);
}

/* The row that is replaced makes room. */
static bool has_room(struct lookup_request *r, size_t table_bytes, struct view key, size_t record_bytes)
{
    struct buffer old = { 0 };
    size_t        freed = lookup_get(r->name, key, &old) ? key.len + buffer_len(&old) : 0;

    buffer_fini(&old);
    if (table_bytes + key.len + record_bytes <= LOOKUP_TABLE_BYTES_MAX + freed)
        return true;
    (void)snprintf(r->error, sizeof(r->error), "With this row, " LOOKUP_FULL_ERROR, LOOKUP_TABLE_BYTES_MAX >> 20);
    return false;
}

/* Rows may differ in their columns, so a new name is allowed, although it may be misspelt. */
static void warn_of_new_columns(const struct lookup_request *r, const struct lookup_types *types, size_t known_count)
{
    char reason[160];

    for (size_t i = known_count; r->warn && known_count > 0 && i < types->count; i++) {
        struct view name = types->columns[i].name;

        (void)snprintf(reason, sizeof(reason),
                       "the row adds the column %.*s to the table; the columns that it lacks are null",
                       (int)min_size(name.len, 60), name.p);
        r->warn(r->warn_arg, 0, reason);
    }
}

static enum status put_row(struct lookup_request *r, const struct lookup_summary *table, struct view key,
                           struct view row)
{
    struct lookup_types types = { .key_column = view_of(table->key_column) };
    bool                is_stored = load_types(r->broker, r->name, &types);
    size_t              count_before = types.count;
    struct buffer       record = { 0 }, new_types = { 0 };
    enum status         st = ST_INVALID;
    struct eval         e;
    char                why[300] = "";

    eval_begin(&e, why, sizeof(why));
    e.allowed += 64 * row.len;
    if (row.len > 0 && !encode_row(&e, &types, key, row, &record)) {
        (void)snprintf(r->error, sizeof(r->error), "row \"%.*s\": %s", (int)min_size(key.len, 60), key.p, why);
    } else if (row.len == 0 || has_room(r, table->bytes, key, buffer_len(&record))) {
        if (!is_stored || types.count > count_before)
            lookup_types_write(&types, false, &new_types);
        st = lookup_store_put(r->broker, r->name, key, buffer_view(&record), buffer_view(&new_types));
    }
    if (st == ST_OK)
        warn_of_new_columns(r, &types, count_before);
    eval_end(&e);
    buffer_fini(&record);
    buffer_fini(&new_types);
    lookup_types_fini(&types);
    return st;
}

enum status lookup_admin_put(struct lookup_request *r, struct view key, struct view row)
{
    enum status           st = check_changeable(r);
    struct lookup_summary table;

    if (st != ST_OK || !lookup_describe(r->name, &table))
        return st != ST_OK ? st : ST_NOT_FOUND;
    return key.len > LOOKUP_KEY_MAX ? refuse(r, ST_INVALID, ROW_FORM) : put_row(r, &table, key, row);
}

enum status lookup_admin_delete(struct lookup_request *r)
{
    enum status st = check_changeable(r);

    if (st == ST_OK && r->is_dry_run)
        return lookup_store_has(r->broker, r->name) ? ST_OK : ST_NOT_FOUND;
    return st == ST_OK ? lookup_store_delete(r->broker, r->name) : st;
}

/* ---- check ---- */

struct checked_file {
    struct conf_report *report;
    const char         *path, *key;
};

static void report_warning(void *checked, unsigned line, bool left_out UNUSED, const char *reason)
{
    const struct checked_file *f = checked;

    conf_report_add(f->report, CONF_WARNING, f->path, line, f->key, "%s", reason);
}

void lookup_admin_check(const struct conf *conf, struct conf_report *report)
{
    for (size_t i = 0; i < conf->rule_engine.lookup_tables_count; i++) {
        const struct conf_lookup_table *c = &conf->rule_engine.lookup_tables[i];
        char                            key[300], error[LOOKUP_ERROR_MAX] = "";
        uint64_t                        hash;

        (void)snprintf(key, sizeof(key), "rule_engine.lookup_tables.%.200s", c->name);
        if (!is_table_name(view_of(c->name)))
            (void)snprintf(error, sizeof(error), "SQL can name only a table of letters, digits and underscores");
        else if (!c->file[0] == !c->stream[0])
            (void)snprintf(error, sizeof(error), "set either file or stream");
        else if (c->file[0])
            lookup_table_free(lookup_read_file(c, &hash, report_warning, &(struct checked_file){ report, c->file, key }, error));
        if (error[0])
            conf_report_at(report, conf, CONF_ERROR, key, "%s", error);
    }
}
