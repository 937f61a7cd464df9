#pragma once
/*
 * schema.h - the rows of conf/schema as data: what parser, printer, diff and
 * documentation walk. Private to conf/, and for those who declare rows of their own (section.h).
 */
#include "conf/conf.h"

enum conf_kind {
    CONF_KIND_BOOL,
    CONF_KIND_UINT,
    CONF_KIND_DURATION,
    CONF_KIND_DURATION_S,
    CONF_KIND_BYTES,
    CONF_KIND_PERCENT,
    CONF_KIND_NUMBER,
    CONF_KIND_STRING,
    CONF_KIND_SECRET,
    CONF_KIND_RATE,
    CONF_KIND_IP_PORT,
    CONF_KIND_STRINGS,
    CONF_KIND_UINT_MAP,
    CONF_KIND_RAW,
    CONF_KIND_CHOICE,
    /* containers */
    CONF_KIND_CHILD,
    CONF_KIND_LIST,
    CONF_KIND_MAP,
    CONF_KIND_LISTENERS,
    /* filled in from where the element stands */
    CONF_KIND_KEY,
    CONF_KIND_TYPE_KEY,
    /* about other rows */
    CONF_KIND_ALIAS,     /* name is the old key, dflt the row it now is */
    CONF_KIND_COMPAT,    /* default with compat = "5.8" */
    CONF_KIND_LEGACY,    /* default with profile = legacy */
    CONF_KIND_LATER,     /* a root key that is accepted and not used yet */
};

struct conf_word {
    const char *word;    /* NULL ends the table */
    unsigned    value;
};

struct conf_schema;
typedef const struct conf_schema *conf_schema_fn(void);

struct conf_row {
    const char               *name;
    enum conf_kind            kind;
    size_t                    offset;
    size_t                    count_offset;    /* LIST, MAP, LISTENERS: where the number of elements is */
    const char               *dflt;            /* NULL: nothing */
    const char               *min, *max;       /* NULL: no bound; a word such as "infinity" there is allowed as value */
    enum conf_applies         applies;
    const struct conf_word   *words;           /* CHOICE */
    conf_schema_fn           *sub;             /* containers */
    const char               *text;
};

struct conf_schema {
    const char            *name;
    const struct conf_row *rows;
    size_t                 count;
    size_t                 size;    /* of the struct */
};

conf_schema_fn conf_schema_root, conf_schema_zone, conf_schema_listener, conf_schema_authenticator;

const struct conf_row *conf_schema_find(const struct conf_schema *s, struct view name);
/* Whether the row is a setting, and not something said about one. */
bool conf_row_is_setting(const struct conf_row *row);
/* Whether the setting is only accepted for compatibility: its text begins with "No effect". */
bool conf_row_has_no_effect(const struct conf_row *row);
/* Whether a listener of this type has the row. */
bool conf_listener_has_row(enum conf_listener_type type, const struct conf_row *row);
const char *conf_word_of(const struct conf_word *words, unsigned value);
