/* keys.c - see keys.h. */
#include "bridge/devices/model/keys.h"

#include <math.h>
#include <stdarg.h>
#include <stdlib.h>
#include <strings.h>
#include <unistd.h>

#include "broker/lib/base/text/unicode.h"
#include "conf/settings/secrets/secret_file.h"
#include "conf/settings/section.h"

enum { PROBLEMS_REPORTED = 20, DURATION_MIN_MS = 10, DURATION_MAX_MS = 86400000 };

/* ---- the tables ---- */

#define KEY_ROW_LOOP(name)    KEY_ROW_AT(CHILD, name), .sub = loop_schema
#define KEY_ROW_SERIAL(name)  KEY_ROW_AT(CHILD, name), .sub = serial_schema
#define KEY_ROW_DRIVER(name)  .kind = CONF_KIND_CHOICE, .offset = KEY_HAS_NO_FIELD
#define KEY_ROW_TAGS(name)    .kind = CONF_KIND_MAP, .offset = KEY_HAS_NO_FIELD, .sub = tag_schema
#define KEY_ROW_RECORDS(name) .kind = CONF_KIND_MAP, .offset = KEY_HAS_NO_FIELD, .sub = record_schema

/* clang-format off */
static KEY_SCHEMA(loop, tag_loop, LOOP_ROWS)
static KEY_SCHEMA(serial, serial_settings, SERIAL_ROWS)
KEY_SCHEMA(tag, tag, TAG_ROWS)
KEY_SCHEMA(record, record_settings, RECORD_ROWS)
KEY_SCHEMA(device, device_settings, DEVICE_ROWS)
CONF_SECTION_NAMES(device)
CONF_RAW_FIELDS(root, devices, device)
CONF_RAW_FIELDS(any, device_templates, device)
    /* clang-format on */

/* ---- problems ---- */

void keys_report(struct key_reader *r, const struct conf_value *object, const char *key, const char *fmt, ...)
{
    const struct conf_value *at = conf_value_get(object, view_of(key));
    char                     path[700], message[700];
    va_list                  args;

    if (++r->problems > PROBLEMS_REPORTED + 1)
        return;
    va_start(args, fmt);
    (void)vsnprintf(message, sizeof(message), fmt, args);
    va_end(args);
    if (r->problems > PROBLEMS_REPORTED)
        (void)snprintf(message, sizeof(message), "this and further problems of the device are not listed");
    (void)snprintf(path, sizeof(path), "%s%s", r->prefix, key);
    if (!*key && *path)
        path[strlen(path) - 1] = '\0'; /* the prefix ends with a dot */
    unicode_repair(path);
    unicode_repair(message);
    at = at ? at : object;
    if (r->file_key)
        conf_report_add(r->report, r->severity, at->file, at->line, r->file_key, "%s%s%s", path, *path ? ": " : "",
                        message);
    else
        conf_report_add(r->report, r->severity, at->file, at->line, path, "%s", message);
}

/* ---- values; each returns false for a wrong one ---- */

static struct view word_at(const char *words, int position)
{
    for (; position > 0 && *words; position--) {
        words += strcspn(words, " ");
        words += *words == ' ';
    }
    return (struct view){ words, strcspn(words, " ") };
}

int words_position(const char *words, const char *word)
{
    size_t len = strlen(word);

    for (int i = 0; *words; i++) {
        size_t own = strcspn(words, " ");

        if (own == len && strncasecmp(words, word, len) == 0)
            return i;
        words += own + (words[own] == ' ');
    }
    return -1;
}

static bool read_number(const char *text, double *out)
{
    char *end;

    *out = strtod(text, &end);
    return end != text && !*end && isfinite(*out);
}

static bool read_integer(const struct conf_row *k, const char *text, int32_t *out)
{
    double n;

    if (!read_number(text, &n) || n < k->type.at_least || n > k->type.at_most || n != floor(n))
        return false;
    *out = (int32_t)n;
    return true;
}

static bool read_duration(const char *text, uint32_t *out)
{
    static const double factors[] = { 1, 1000, 60000, 3600000, 86400000 };
    char               *unit;
    double              n = strtod(text, &unit);
    int                 k = words_position("ms s m h d", unit);

    if (k < 0 || !(n * factors[k] >= DURATION_MIN_MS && n * factors[k] <= DURATION_MAX_MS))
        return false;
    *out = (uint32_t)round(n * factors[k]);
    return true;
}

/* A relative path is looked for beside the configuration file first. */
static const char *read_path(const struct key_reader *r, const char *text)
{
    char         *path = conf_expand_path(r->conf, text);
    struct buffer beside = { 0 };
    const char   *kept;

    buffer_printf(&beside, "%s/%s%c", r->conf->etc_dir, path, '\0');
    kept = *path != '/' && access(buffer_view(&beside).p, F_OK) == 0 ? buffer_view(&beside).p : path;
    kept = conf_arena_text(r->arena, view_of(kept));
    buffer_fini(&beside);
    free(path);
    return kept;
}

static void read_text(struct key_reader *r, const struct conf_row *k, const struct conf_value *object, const char *text,
                      const char **out)
{
    struct buffer why = { 0 };
    char         *copy;

    if (!*text) {
        *out = NULL;
        return;
    }
    if (k->type.file != CONF_NO_FILE && r->conf) {
        *out = read_path(r, text);
        return;
    }
    copy = conf_arena_text(r->arena, view_of(text));
    if (k->kind == CONF_KIND_SECRET && r->conf && !conf_secret_read(r->conf, r->arena, k, &copy, &why))
        keys_report(r, object, k->name, "%.*s", VIEW_ARG(buffer_view(&why)));
    buffer_fini(&why);
    *out = copy;
}

static bool is_text(const struct conf_row *k)
{
    return k->kind == CONF_KIND_STRING || k->kind == CONF_KIND_SECRET;
}

/* For the kinds that are no texts. */
static bool read_plain(const struct conf_row *k, const char *text, void *field)
{
    int position;

    if (k->kind == CONF_KIND_UINT)
        return read_integer(k, text, field);
    if (k->kind == CONF_KIND_NUMBER)
        return read_number(text, field);
    if (k->kind == CONF_KIND_DURATION)
        return read_duration(text, field);
    position = words_position(k->kind == CONF_KIND_BOOL ? "false true off on 0 1" : k->type.one_of, text);
    if (position >= 0 && k->kind == CONF_KIND_BOOL)
        *(bool *)field = position % 2 == 1;
    else if (position >= 0)
        *(int32_t *)field = position;
    return position >= 0;
}

static void report_wrong_value(struct key_reader *r, const struct conf_row *k, const struct conf_value *object)
{
    if (k->kind == CONF_KIND_UINT)
        keys_report(r, object, k->name, "must be a whole number from %u to %u", k->type.at_least, k->type.at_most);
    else if (k->kind == CONF_KIND_NUMBER)
        keys_report(r, object, k->name, "must be a number, with a point for decimals");
    else if (k->kind == CONF_KIND_DURATION)
        keys_report(r, object, k->name, "must be a duration from 10ms to 24h, with its unit");
    else
        keys_report(r, object, k->name, "must be one of: %s", k->type.one_of ? k->type.one_of : "true false");
}

static void read_scalar(struct key_reader *r, const struct conf_row *k, const struct conf_value *object,
                        const char *text, void *field)
{
    int32_t position = 0;

    if (is_text(k) && !k->type.one_of)
        read_text(r, k, object, text, field);
    else if (!read_plain(k, text, is_text(k) ? &position : field))
        report_wrong_value(r, k, object);
    else if (is_text(k))
        *(const char **)field = conf_arena_text(r->arena, word_at(k->type.one_of, position));
}

void keys_set_defaults(const struct conf_schema *table, void *out)
{
    for (const struct conf_row *k = table->rows; k < table->rows + table->count; k++) {
        if (!k->dflt || !*k->dflt)
            continue;
        if (is_text(k))
            *(const char **)(void *)((char *)out + k->offset) = k->dflt;
        else if (!read_plain(k, k->dflt, (char *)out + k->offset))
            abort(); /* the row's own default is wrong */
    }
}

static void read_texts(struct key_reader *r, const struct conf_row *k, const struct conf_value *object,
                       const struct conf_value *v, struct conf_strings *out)
{
    *out = (struct conf_strings){ conf_arena_alloc(r->arena, (v->count + 1) * sizeof(char *)), 0 };
    for (uint32_t i = 0; v->type == CONF_V_ARRAY && i < v->count; i++) {
        if (conf_value_is_scalar(v->items[i]) && *v->items[i]->text)
            out->items[out->count++] = conf_arena_text(r->arena, view_of(v->items[i]->text));
    }
    if (v->type != CONF_V_ARRAY || out->count < v->count)
        keys_report(r, object, k->name, "must be a list of names, such as [first, \"second:name\"]");
}

static void read_section(struct key_reader *r, const struct conf_row *k, const struct conf_value *v, const void **out)
{
    const char *outer = r->prefix;
    void       *section = conf_arena_alloc(r->arena, k->sub()->size);
    char        prefix[700];

    keys_set_defaults(k->sub(), section);
    (void)snprintf(prefix, sizeof(prefix), "%s%s.", outer, k->name);
    r->prefix = prefix;
    keys_read(r, k->sub(), v, NULL, section);
    r->prefix = outer;
    *out = section;
}

/* ---- objects ---- */

static bool is_offered(const struct key_reader *r, const struct conf_row *k, const char *allowed)
{
    if (allowed)
        return words_position(allowed, k->name) >= 0;
    return !k->type.when || words_position(k->type.when + strlen("driver="), r->driver) >= 0;
}

static void report_unknown(struct key_reader *r, const struct conf_schema *table, const struct conf_value *object,
                           const char *allowed, const char *name)
{
    struct buffer known = { 0 };

    for (size_t i = 0; i < table->count; i++) {
        if (is_offered(r, &table->rows[i], allowed))
            buffer_printf(&known, " %s", table->rows[i].name);
    }
    keys_report(r, object, name, "unknown key; the keys are:%.*s", VIEW_ARG(buffer_view(&known)));
    buffer_fini(&known);
}

static void read_key(struct key_reader *r, const struct conf_row *k, const struct conf_value *object,
                     const struct conf_value *v, void *field)
{
    if (k->kind == CONF_KIND_STRINGS)
        read_texts(r, k, object, v, field);
    else if (k->kind == CONF_KIND_CHILD)
        read_section(r, k, v, field);
    else if (!conf_value_is_scalar(v))
        keys_report(r, object, k->name, "must be a single value");
    else
        read_scalar(r, k, object, v->text, field);
}

void keys_read(struct key_reader *r, const struct conf_schema *table, const struct conf_value *object,
               const char *allowed, void *out)
{
    const struct conf_row *end = table->rows + table->count;

    if (object->type != CONF_V_OBJECT) {
        keys_report(r, object, "", "must be a section in { }");
        return;
    }
    for (uint32_t i = 0; i < object->count; i++) {
        const struct conf_row *k = table->rows;

        while (k < end && strcmp(k->name, object->keys[i]) != 0)
            k++;
        if (k == end || !is_offered(r, k, allowed))
            report_unknown(r, table, object, allowed, object->keys[i]);
        else if (k->offset != KEY_HAS_NO_FIELD)
            read_key(r, k, object, object->items[i], (char *)out + k->offset);
    }
    for (const struct conf_row *k = table->rows; k < end; k++) {
        bool                     is_required = k->type.required && k->offset != KEY_HAS_NO_FIELD;
        const struct conf_value *v = is_required ? conf_value_get(object, view_of(k->name)) : NULL;

        if (is_required && is_offered(r, k, allowed) && (!v || (conf_value_is_scalar(v) && !*v->text)))
            keys_report(r, object, k->name, "is required");
    }
}
