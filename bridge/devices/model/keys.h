#pragma once
/*
 * keys.h - the rows of rows.h as schemas, and their reader. It differs from conf_section_read() in that it refuses an unknown key or
 * one of another driver, and leaves a field alone whose key is not set, so that a tag inherits.
 *
 * Threads    any.
 */
#include "bridge/devices/settings.h"
#include "conf/settings/schema.h"

conf_schema_fn device_schema, tag_schema, record_schema;

/* The offset of a row that the caller of keys_read() reads. */
constexpr size_t KEY_HAS_NO_FIELD = SIZE_MAX;

struct key_reader {
    const struct conf  *conf;   /* NULL: paths and secrets are taken as they are written */
    struct conf_report *report;
    enum conf_severity  severity;
    struct conf_arena  *arena;
    const char         *driver;
    const char         *prefix;   /* "devices.press.", put before the key of a problem */
    const char
            *file_key; /* not NULL: the values are from a file that this key names, so it is the key of every problem */
    unsigned            problems; /* so far; only the first twenty are reported */
};

/* Sets the fields whose rows have a default. */
void keys_set_defaults(const struct conf_schema *table, void *out);
/* Lays the keys of `object` over *out. `allowed` narrows the table to these keys; NULL: all of the driver's. */
void keys_read(struct key_reader *r, const struct conf_schema *table, const struct conf_value *object,
               const char *allowed, void *out);
/* Reports a problem of `key`, at its line in `object` if it is set there. */
void keys_report(struct key_reader *r, const struct conf_value *object, const char *key, const char *fmt, ...)
    PRINTF_LIKE(4, 5);
/* The position of a word in a list with spaces, without regard to letter case; -1: it is not there. */
int words_position(const char *words, const char *word);

/* Defines TAG_schema() for the rows of `struct TYPE`. */
#define KEY_SCHEMA(tag, type, ROWS)                                                             \
    const struct conf_schema *tag##_schema(void)                                                \
    {                                                                                           \
        typedef struct type             self;                                                   \
        static const struct conf_row    rows[] = { ROWS(KEY_ROW) };                             \
        static const struct conf_schema schema = { #tag, rows, ARRAY_LEN(rows), sizeof(self) }; \
        return &schema;                                                                         \
    }
#define KEY_ROW(KIND, name_, dflt_, type_, text_) \
    { .name = #name_, KEY_ROW_##KIND(name_), .dflt = dflt_, .max = type_, .text = text_ },
#define KEY_ROW_AT(KIND, field) .kind = CONF_KIND_##KIND, .offset = offsetof(self, field)
#define KEY_ROW_STRING(name)    KEY_ROW_AT(STRING, name)
#define KEY_ROW_SECRET(name)    KEY_ROW_AT(SECRET, name)
#define KEY_ROW_CHOICE(name)    KEY_ROW_AT(CHOICE, name)
#define KEY_ROW_UINT(name)      KEY_ROW_AT(UINT, name)
#define KEY_ROW_DURATION(name)  KEY_ROW_AT(DURATION, name##_ms)
#define KEY_ROW_NUMBER(name)    KEY_ROW_AT(NUMBER, name)
#define KEY_ROW_BOOL(name)      KEY_ROW_AT(BOOL, name)
#define KEY_ROW_STRINGS(name)   KEY_ROW_AT(STRINGS, name)
