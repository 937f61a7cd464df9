/* print.c - a field of a snapshot as the text one would write for it. */
#include "conf/settings/convert.h"
#include "conf/settings/place.h"
#include "conf/settings/secrets/secret.h"
#include "conf/settings/types/type.h"

struct unit {
    uint64_t    factor;
    const char *name;
};

static const struct unit time_units[] = {
    { 86400000, "d" }, { 3600000, "h" }, { 60000, "m" }, { 1000, "s" }, { 1, "ms" },
};

/* The units that divide n, largest first: 90000 is 1m30s. */
static void print_duration(uint64_t ms, struct buffer *out)
{
    if (ms == 0)
        buffer_printf(out, "0s");
    for (size_t i = 0; i < ARRAY_LEN(time_units); i++) {
        if (ms >= time_units[i].factor) {
            buffer_printf(out, "%llu%s", (unsigned long long)(ms / time_units[i].factor), time_units[i].name);
            ms %= time_units[i].factor;
        }
    }
}

static void print_bytes(uint64_t n, struct buffer *out)
{
    static const struct unit units[] = { { 1 << 30, "GB" }, { 1 << 20, "MB" }, { 1 << 10, "KB" }, { 1, "B" } };

    for (size_t i = 0; i < ARRAY_LEN(units); i++) {
        if (n % units[i].factor == 0 && (n || units[i].factor == 1)) {
            buffer_printf(out, "%llu%s", (unsigned long long)(n / units[i].factor), units[i].name);
            return;
        }
    }
}

static void print_rate(const struct conf_rate *r, struct buffer *out)
{
    if (r->amount == 0) {
        buffer_printf(out, "infinity");
        return;
    }
    for (size_t i = 0; i < ARRAY_LEN(time_units); i++) {
        if (r->period_ms % time_units[i].factor == 0) {
            buffer_printf(out, "%llu/", (unsigned long long)r->amount);
            if (r->period_ms != time_units[i].factor)
                buffer_printf(out, "%llu", (unsigned long long)(r->period_ms / time_units[i].factor));
            buffer_printf(out, "%s", time_units[i].name);
            return;
        }
    }
}

static void print_address(const struct conf_addr *a, struct buffer *out)
{
    if (!a->host[0])
        buffer_printf(out, "%u", a->port);
    else if (strchr(a->host, ':'))
        buffer_printf(out, "[%s]:%u", a->host, a->port);
    else
        buffer_printf(out, "%s:%u", a->host, a->port);
}

static void print_uint_map(const struct conf_uint_map *m, struct buffer *out)
{
    if (m->count == 0) {
        buffer_printf(out, "disabled");
        return;
    }
    for (size_t i = 0; i < m->count; i++)
        buffer_printf(out, "%s\"%s\" = %u", i ? ", " : "{", m->items[i].key, m->items[i].value);
    buffer_printf(out, "}");
}

static bool is_word(const char *bound)
{
    return bound && (bound[0] | 0x20) >= 'a' && (bound[0] | 0x20) <= 'z';
}

/* 0 where the row has a word for it, auto and infinity. */
static bool print_word(const struct conf_row *row, uint64_t n, uint64_t infinity, struct buffer *out)
{
    if (n == 0 && is_word(row->min))
        buffer_printf(out, "%s", row->min);
    else if (n == infinity - 1 && conf_row_is_auto_limit(row))
        buffer_printf(out, "auto");
    else if (n == infinity)
        buffer_printf(out, "infinity");
    else
        return false;
    return true;
}

void conf_print(const struct conf_row *row, const void *field, struct buffer *out)
{
    switch (row->kind) {
    case CONF_KIND_BOOL: buffer_printf(out, "%s", *(const bool *)field ? "true" : "false"); break;
    case CONF_KIND_UINT: {
        uint32_t n = *(const uint32_t *)field;

        if (!print_word(row, n, CONF_INFINITY_U32, out))
            buffer_printf(out, "%u", n);
        break;
    }
    case CONF_KIND_DURATION:
    case CONF_KIND_DURATION_S:
    case CONF_KIND_BYTES: {
        uint64_t n = *(const uint64_t *)field;

        if (print_word(row, n, CONF_INFINITY, out))
            break;
        if (row->kind == CONF_KIND_BYTES)
            print_bytes(n, out);
        else
            print_duration(n, out);
        break;
    }
    case CONF_KIND_PERCENT: buffer_printf(out, "%g%%", *(const double *)field * 100); break;
    case CONF_KIND_NUMBER: buffer_printf(out, "%g", *(const double *)field); break;
    case CONF_KIND_STRING: conf_secret_hide(row->type.secrecy, view_of(*(char *const *)field), out); break;
    case CONF_KIND_SECRET: buffer_printf(out, "%s", **(char *const *)field ? CONF_HIDDEN : ""); break;
    case CONF_KIND_RATE: print_rate(field, out); break;
    case CONF_KIND_IP_PORT: print_address(field, out); break;
    case CONF_KIND_STRINGS: {
        const struct conf_strings *s = field;

        for (size_t i = 0; i < s->count; i++)
            buffer_printf(out, "%s%s", i ? ", " : "", s->items[i]);
        break;
    }
    case CONF_KIND_UINT_MAP: print_uint_map(field, out); break;
    case CONF_KIND_RAW: {
        const struct conf_value *v = *(const struct conf_value *const *)field;
        struct conf_place        at = conf_place_of_row(row);

        if (v)
            conf_place_show(&at, v, out);
        break;
    }
    case CONF_KIND_CHOICE: buffer_printf(out, "%s", conf_word_of(row->words, *(const unsigned *)field)); break;
    default: break;
    }
}

/* ---- what may be written ---- */

static void describe_range(const struct conf_row *row, struct buffer *out)
{
    bool has_min = row->min && !is_word(row->min);
    bool has_max = row->max && !is_word(row->max);

    if (has_min && has_max)
        buffer_printf(out, " from %s to %s", row->min, row->max);
    else if (has_min && strcmp(row->min, "0") != 0 && strcmp(row->min, "0s") != 0 && strcmp(row->min, "0B") != 0)
        buffer_printf(out, " from %s", row->min);
    else if (has_max)
        buffer_printf(out, " up to %s", row->max);
    if (is_word(row->min))
        buffer_printf(out, ", or %s", row->min);
    if (conf_row_is_auto_limit(row))
        buffer_printf(out, ", or auto");
    if (is_word(row->max))
        buffer_printf(out, ", or %s", row->max);
}

void conf_describe_type(const struct conf_row *row, struct buffer *out)
{
    if (row->type.one_of && row->kind == CONF_KIND_STRING) {
        conf_type_describe(&row->type, out);
        return;
    }
    switch (row->kind) {
    case CONF_KIND_BOOL: buffer_printf(out, "true or false"); break;
    case CONF_KIND_UINT:
        buffer_printf(out, "a whole number");
        describe_range(row, out);
        break;
    case CONF_KIND_DURATION:
    case CONF_KIND_DURATION_S:
        buffer_printf(out, "a duration (500ms, 15s, 1h30m, 7d)");
        describe_range(row, out);
        break;
    case CONF_KIND_BYTES:
        buffer_printf(out, "a size (100, 64KB, 1MB, 2GB)");
        describe_range(row, out);
        break;
    case CONF_KIND_PERCENT:
        buffer_printf(out, "a share (80%% or 0.8)");
        describe_range(row, out);
        break;
    case CONF_KIND_NUMBER:
        buffer_printf(out, "a number");
        describe_range(row, out);
        break;
    case CONF_KIND_STRING:
    case CONF_KIND_SECRET: buffer_printf(out, "text"); break;
    case CONF_KIND_RATE: buffer_printf(out, "a rate (100/s, 1MB/10s), or infinity"); break;
    case CONF_KIND_IP_PORT: buffer_printf(out, "a port or address (1883, \"127.0.0.1:1883\", \"[::1]:1883\")"); break;
    case CONF_KIND_STRINGS: buffer_printf(out, "an array of texts, or one text with commas"); break;
    case CONF_KIND_UINT_MAP: buffer_printf(out, "an object {\"name\" = NUMBER}, or disabled"); break;
    case CONF_KIND_CHOICE:
        buffer_printf(out, "one of");
        for (const struct conf_word *w = row->words; w->word; w++)
            buffer_printf(out, "%s %s", w == row->words ? "" : ",", w->word);
        break;
    case CONF_KIND_RAW: buffer_printf(out, "an object or array"); break;
    case CONF_KIND_CHILD:
    case CONF_KIND_MAP:
    case CONF_KIND_LISTENERS: buffer_printf(out, "an object"); break;
    case CONF_KIND_LIST: buffer_printf(out, "an array of objects"); break;
    default: break;
    }
}
