#pragma once
/*
 * keys.h - the keys of a device and of a tag, as tables. The reader of the section, the reader of mainspring-modbus's file and
 * the transfer to a driver process all walk them.
 *
 * Threads    any.
 */
#include "bridge/devices/settings.h"

enum key_kind {
    KEY_TEXT,     /* const char *; an empty text is NULL */
    KEY_SECRET,   /* the same, after file:// or azurekv:// */
    KEY_PATH,     /* the same, expanded */
    KEY_WORD,     /* the same: one of `words`, as it is spelled there */
    KEY_CHOICE,   /* int32_t: the position in `words` */
    KEY_INTEGER,  /* int32_t from `least` to `most` */
    KEY_DURATION, /* uint32_t */
    KEY_NUMBER,   /* double */
    KEY_BOOL,
    KEY_TEXTS,   /* struct conf_strings */
    KEY_SECTION, /* a pointer to the struct of `section`, or NULL */
    KEY_OTHER,   /* the caller reads it */
};

struct key {
    const char             *name;
    enum key_kind           kind;
    size_t                  offset;
    const char             *drivers; /* that have the key, separated by spaces; NULL: all */
    const char             *words;
    int32_t                 least, most;
    const struct key_table *section;
    bool                    is_required;
    bool                    applies_in_place; /* a reload changes it without starting its tag or device again */
};

struct key_table {
    const struct key *keys;
    size_t            count;
    const void       *defaults;
    size_t            size; /* of the struct */
};

extern const struct key_table device_keys, tag_keys, record_keys;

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

/* Lays the keys of `object` over *out. `allowed` narrows the table to these keys; NULL: all of the driver's. */
void keys_read(struct key_reader *r, const struct key_table *table, const struct conf_value *object,
               const char *allowed, void *out);
/* Reports a problem of `key`, at its line in `object` if it is set there. */
void keys_report(struct key_reader *r, const struct conf_value *object, const char *key, const char *fmt, ...)
    PRINTF_LIKE(4, 5);
/* The position of a word in a list with spaces, without regard to letter case; -1: it is not there. */
int words_position(const char *words, const char *word);
