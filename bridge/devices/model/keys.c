/* keys.c - see keys.h. docs/connect/devices.md describes every key. */
#include "bridge/devices/model/keys.h"

#include <math.h>
#include <stdarg.h>
#include <stdlib.h>
#include <strings.h>
#include <unistd.h>

#include "broker/lib/base/text/unicode.h"
#include "conf/settings/schema.h"
#include "conf/settings/secrets/secret_file.h"

enum { PROBLEMS_REPORTED = 20, DURATION_MIN_MS = 10, DURATION_MAX_MS = 86400000 };

/* ---- the tables ---- */

#define KEY(type, field, kind_) .name = #field, .kind = KEY_##kind_, .offset = offsetof(struct type, field)
#define TABLE(rows, defaults)   { rows, ARRAY_LEN(rows), &(defaults), sizeof(defaults) }

/* clang-format off */
static const struct key loop_rows[] = {
    { KEY(tag_loop, raw_4ma, NUMBER), .is_required = true },
    { KEY(tag_loop, raw_20ma, NUMBER), .is_required = true },
    { KEY(tag_loop, low, NUMBER) },
    { KEY(tag_loop, high, NUMBER) },
};
static const struct tag_loop  loop_defaults = { .low = 4, .high = 20 };
static const struct key_table loop_keys = TABLE(loop_rows, loop_defaults);

static const struct key tag_rows[] = {
    { KEY(tag, address, TEXT), .is_required = true },
    { KEY(tag, type, TEXT) },
    { KEY(tag, table, CHOICE), .drivers = "modbus", .words = "holding input coil discrete" },
    { KEY(tag, byte_order, CHOICE), .drivers = "modbus", .words = "ABCD CDAB BADC DCBA" },
    { KEY(tag, bit, INTEGER), .drivers = "modbus", .most = 15 },
    { KEY(tag, write_function, CHOICE), .drivers = "modbus", .words = "6 16 5 15" },
    { KEY(tag, length, INTEGER), .drivers = "modbus s7", .least = 1, .most = 65535 },
    { KEY(tag, sub_device, TEXT), .drivers = "hart_ip" },
    { KEY(tag, unit, TEXT) },
    { KEY(tag, raw_unit, TEXT), .drivers = "opcua hart_ip hbm_stream" },
    { KEY(tag, scale, NUMBER) },
    { KEY(tag, offset, NUMBER) },
    { KEY(tag, loop, SECTION), .section = &loop_keys },
    { KEY(tag, deadband, NUMBER), .applies_in_place = true },
    { "period", KEY_DURATION, offsetof(struct tag, period_ms), .drivers = NULL },
    { "heartbeat", KEY_DURATION, offsetof(struct tag, heartbeat_ms), .applies_in_place = true },
    { "window", KEY_DURATION, offsetof(struct tag, window_ms), .drivers = "opcua hbm_stream" },
    { "blocks", KEY_DURATION, offsetof(struct tag, blocks_ms), .drivers = "opcua hbm_stream" },
    { KEY(tag, writable, BOOL), .applies_in_place = true },
    { KEY(tag, min, NUMBER), .applies_in_place = true },
    { KEY(tag, max, NUMBER), .applies_in_place = true },
    { KEY(tag, topic, TEXT) },
    { KEY(tag, local, BOOL), .applies_in_place = true },
    { KEY(tag, description, TEXT), .applies_in_place = true },
};
static const struct tag tag_defaults = { .bit = -1, .scale = 1, .min = -INFINITY, .max = INFINITY };
const struct key_table  tag_keys = TABLE(tag_rows, tag_defaults);

static const struct key record_rows[] = {
    { KEY(record_settings, trigger, TEXT), .is_required = true },
    { KEY(record_settings, tags, TEXTS), .is_required = true },
    { KEY(record_settings, acknowledge, TEXT) },
    { KEY(record_settings, key, TEXT) },
    { KEY(record_settings, edge, CHOICE), .words = "auto rising change" },
};
static const struct record_settings record_defaults = { .edge = EDGE_AUTO };
const struct key_table              record_keys = TABLE(record_rows, record_defaults);

static const struct key serial_rows[] = {
    { KEY(serial_settings, device, TEXT), .is_required = true },
    { KEY(serial_settings, baud, INTEGER), .least = 110, .most = 4000000 },
    { KEY(serial_settings, parity, CHOICE), .words = "even none odd" },
    { KEY(serial_settings, data_bits, INTEGER), .least = 7, .most = 8 },
    { KEY(serial_settings, stop_bits, INTEGER), .least = 1, .most = 2 },
};
static const struct serial_settings serial_defaults = { .baud = 19200, .data_bits = 8, .stop_bits = 1 };
static const struct key_table       serial_keys = TABLE(serial_rows, serial_defaults);

static const struct key device_rows[] = {
    { .name = "driver", .kind = KEY_OTHER },
    { .name = "tags", .kind = KEY_OTHER },
    { .name = "records", .kind = KEY_OTHER, .drivers = "modbus opcua s7" },
    { KEY(device_settings, topic, TEXT), .is_required = true },
    { KEY(device_settings, tags_file, PATH), .applies_in_place = true },
    { KEY(device_settings, endpoint, TEXT), .drivers = "modbus opcua s7 hart_ip hbm_stream" },
    { "timeout", KEY_DURATION, offsetof(struct device_settings, timeout_ms), .drivers = NULL },
    { "period", KEY_DURATION, offsetof(struct device_settings, period_ms), .drivers = NULL },
    { "heartbeat", KEY_DURATION, offsetof(struct device_settings, heartbeat_ms), .applies_in_place = true },
    { "window", KEY_DURATION, offsetof(struct device_settings, window_ms), .drivers = "hbm_stream" },
    { "blocks", KEY_DURATION, offsetof(struct device_settings, blocks_ms), .drivers = "hbm_stream" },
    { KEY(device_settings, qos, INTEGER), .most = 2, .applies_in_place = true },
    { KEY(device_settings, retain, BOOL), .applies_in_place = true },
    { KEY(device_settings, batch, BOOL) },
    { KEY(device_settings, local, BOOL), .applies_in_place = true },
    { KEY(device_settings, writers, TEXTS), .applies_in_place = true },
    { KEY(device_settings, nodes, TEXTS), .drivers = "modbus opcua s7 hart_ip hbm_stream", .applies_in_place = true },
    { KEY(device_settings, queue_size, INTEGER), .least = 1, .most = 1000000 },

    { KEY(device_settings, security_policy, WORD), .drivers = "opcua", .words = "Basic256Sha256 Aes128_Sha256_RsaOaep Aes256_Sha256_RsaPss Basic256 None" },
    { KEY(device_settings, security_mode, WORD), .drivers = "opcua", .words = "sign_and_encrypt sign none" },
    { KEY(device_settings, certfile, PATH), .drivers = "opcua" },
    { KEY(device_settings, keyfile, PATH), .drivers = "opcua" },
    { KEY(device_settings, key_password, SECRET), .drivers = "opcua" },
    { KEY(device_settings, server_certfile, PATH), .drivers = "opcua" },
    { KEY(device_settings, cacertfile, PATH), .drivers = "opcua" },
    { KEY(device_settings, username, TEXT), .drivers = "opcua" },
    { KEY(device_settings, password, SECRET), .drivers = "opcua" },
    { KEY(device_settings, alarms, BOOL), .drivers = "opcua" },

    { KEY(device_settings, rack, INTEGER), .drivers = "s7", .most = 7 },
    { KEY(device_settings, slot, INTEGER), .drivers = "s7", .most = 31 },
    { KEY(device_settings, time_zone, TEXT), .drivers = "s7 opcua" },

    { KEY(device_settings, sub_device, TEXT), .drivers = "hart_ip" },
    { KEY(device_settings, poll_address, INTEGER), .drivers = "hart_ip", .most = 63 },
    { KEY(device_settings, psk_identity, TEXT), .drivers = "hart_ip" },
    { KEY(device_settings, psk, SECRET), .drivers = "hart_ip" },

    { KEY(device_settings, tcp, TEXT), .drivers = "modbus" },
    { KEY(device_settings, rtu, SECTION), .drivers = "modbus", .section = &serial_keys },
    { KEY(device_settings, unit_id, INTEGER), .drivers = "modbus", .most = 255 },
    { KEY(device_settings, framing, CHOICE), .drivers = "modbus", .words = "tcp rtu" },
    { KEY(device_settings, write_function, CHOICE), .drivers = "modbus", .words = "6 16 5 15" },
    { KEY(device_settings, max_hole, INTEGER), .drivers = "modbus", .most = 123 },
    { "pause", KEY_DURATION, offsetof(struct device_settings, pause_ms), .drivers = "modbus" },

    { KEY(device_settings, source_topic, TEXT), .drivers = "thingspro" },
};
static const struct device_settings device_defaults = {
    .timeout_ms = 5000, .period_ms = 1000, .heartbeat_ms = 60000, .qos = 1, .queue_size = 100,
    .security_policy = "Basic256Sha256", .security_mode = "sign_and_encrypt", .slot = 1, .unit_id = 1, .max_hole = 8,
};
const struct key_table device_keys = TABLE(device_rows, device_defaults);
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

static bool read_integer(const struct key *k, const char *text, int32_t *out)
{
    double n;

    if (!read_number(text, &n) || n < k->least || n > k->most || n != floor(n))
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

static void read_text(struct key_reader *r, const struct key *k, const struct conf_value *object, const char *text,
                      const char **out)
{
    const struct conf_row row = { .name = k->name, .kind = CONF_KIND_SECRET };
    struct buffer         why = { 0 };
    char                 *copy;

    if (!*text) {
        *out = NULL;
        return;
    }
    if (k->kind == KEY_PATH && r->conf) {
        *out = read_path(r, text);
        return;
    }
    copy = conf_arena_text(r->arena, view_of(text));
    if (k->kind == KEY_SECRET && r->conf && !conf_secret_read(r->conf, r->arena, &row, &copy, &why))
        keys_report(r, object, k->name, "%.*s", VIEW_ARG(buffer_view(&why)));
    buffer_fini(&why);
    *out = copy;
}

static void read_scalar(struct key_reader *r, const struct key *k, const struct conf_value *object, const char *text,
                        void *field)
{
    int position = words_position(k->kind == KEY_BOOL ? "false true off on 0 1" : k->words ? k->words : "", text);

    if (k->kind == KEY_INTEGER && !read_integer(k, text, field))
        keys_report(r, object, k->name, "must be a whole number from %d to %d", k->least, k->most);
    else if (k->kind == KEY_NUMBER && !read_number(text, field))
        keys_report(r, object, k->name, "must be a number, with a point for decimals");
    else if (k->kind == KEY_DURATION && !read_duration(text, field))
        keys_report(r, object, k->name, "must be a duration from 10ms to 24h, with its unit");
    else if ((k->words || k->kind == KEY_BOOL) && position < 0)
        keys_report(r, object, k->name, "must be one of: %s", k->words ? k->words : "true false");
    else if (k->kind == KEY_BOOL)
        *(bool *)field = position % 2 == 1;
    else if (k->kind == KEY_CHOICE)
        *(int32_t *)field = position;
    else if (k->kind == KEY_WORD)
        *(const char **)field = conf_arena_text(r->arena, word_at(k->words, position));
    else if (k->kind <= KEY_PATH)
        read_text(r, k, object, text, field);
}

static void read_texts(struct key_reader *r, const struct key *k, const struct conf_value *object,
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

static void read_section(struct key_reader *r, const struct key *k, const struct conf_value *v, const void **out)
{
    const char *outer = r->prefix;
    void       *section = conf_arena_alloc(r->arena, k->section->size);
    char        prefix[700];

    memcpy(section, k->section->defaults, k->section->size);
    (void)snprintf(prefix, sizeof(prefix), "%s%s.", outer, k->name);
    r->prefix = prefix;
    keys_read(r, k->section, v, NULL, section);
    r->prefix = outer;
    *out = section;
}

/* ---- objects ---- */

static bool is_offered(const struct key_reader *r, const struct key *k, const char *allowed)
{
    if (allowed)
        return words_position(allowed, k->name) >= 0;
    return !k->drivers || words_position(k->drivers, r->driver) >= 0;
}

static void report_unknown(struct key_reader *r, const struct key_table *table, const struct conf_value *object,
                           const char *allowed, const char *name)
{
    struct buffer known = { 0 };

    for (size_t i = 0; i < table->count; i++) {
        if (is_offered(r, &table->keys[i], allowed))
            buffer_printf(&known, " %s", table->keys[i].name);
    }
    keys_report(r, object, name, "unknown key; the keys are:%.*s", VIEW_ARG(buffer_view(&known)));
    buffer_fini(&known);
}

static void read_key(struct key_reader *r, const struct key *k, const struct conf_value *object,
                     const struct conf_value *v, void *field)
{
    if (k->kind == KEY_TEXTS)
        read_texts(r, k, object, v, field);
    else if (k->kind == KEY_SECTION)
        read_section(r, k, v, field);
    else if (!conf_value_is_scalar(v))
        keys_report(r, object, k->name, "must be a single value");
    else
        read_scalar(r, k, object, v->text, field);
}

void keys_read(struct key_reader *r, const struct key_table *table, const struct conf_value *object,
               const char *allowed, void *out)
{
    const struct key *end = table->keys + table->count;

    if (object->type != CONF_V_OBJECT) {
        keys_report(r, object, "", "must be a section in { }");
        return;
    }
    for (uint32_t i = 0; i < object->count; i++) {
        const struct key *k = table->keys;

        while (k < end && strcmp(k->name, object->keys[i]) != 0)
            k++;
        if (k == end || !is_offered(r, k, allowed))
            report_unknown(r, table, object, allowed, object->keys[i]);
        else if (k->kind != KEY_OTHER)
            read_key(r, k, object, object->items[i], (char *)out + k->offset);
    }
    for (const struct key *k = table->keys; k < end; k++) {
        const struct conf_value *v = k->is_required ? conf_value_get(object, view_of(k->name)) : NULL;

        if (k->is_required && is_offered(r, k, allowed) && (!v || (conf_value_is_scalar(v) && !*v->text)))
            keys_report(r, object, k->name, "is required");
    }
}
