#pragma once
/*
 * schema.h - the rows of conf/schema as data: what parser, printer, diff and
 * documentation walk. Private to conf/, and for those who declare rows of their own (section.h).
 */
#include "conf/settings/conf.h"
#include "conf/settings/secrets/secret.h"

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

enum conf_syntax {
    CONF_ANY_TEXT,
    CONF_TOPIC_NAME,
    CONF_TOPIC_FILTER,
    CONF_LDAP_FILTER,
    CONF_NETWORK,      /* ADDRESS[/BITS] */
    CONF_CLIENT_FIELD, /* one of CONF_CLIENT_PLACEHOLDERS, without ${} */
    CONF_URL,          /* http or https */
    CONF_REGEX,
    CONF_EXPRESSION, /* variform.h */
};

/* What is in the file that a setting names. */
enum conf_file : uint8_t {
    CONF_NO_FILE,
    /* These three may also be PEM text, or a secret in a vault. */
    CONF_FILE_CHAIN,
    CONF_FILE_KEY,
    CONF_FILE_CA,
    CONF_FILE_PUBLIC, /* CRLs or a public key. As with a CA file, naming it needs no scope `system`. */
    CONF_FILE_TAGS,
    CONF_FILE_ACCESS_RULES,
    CONF_FILE_OTHER, /* also a folder, or a file that the node writes */
};

/* Whether the nodes of a cluster must agree on a value. For a file it is about the content, since any path is a node's own. */
enum conf_scope : uint8_t { CONF_AS_SECTION, CONF_PER_NODE, CONF_ALL_NODES };

/* Narrows what a row's kind accepts; a value that does not fit is CONF_INVALID. All zero accepts everything. It applies to each
 * item of STRINGS and to each text inside RAW. Lists of words are separated by spaces. */
struct conf_type {
    const char      *one_of;       /* an enumeration; the field stays a text */
    const char      *means;        /* "all=all_isr": wrong words whose meaning is evident, and is taken */
    const char      *placeholders; /* a template: the names that it may use */
    const char      *when;         /* "method=bind": the row belongs to these values of the union's selector */
    const char      *alternative;  /* rows with the same name here exclude each other */
    const char      *keys;         /* RAW: the keys that the object may have */
    enum conf_syntax syntax;
    uint32_t         at_least;        /* UINT of a device */
    uint32_t         at_most;         /* UINT; 0: no limit */
    bool             any_case;        /* of one_of */
    bool             or_placeholder;  /* in place of one_of */
    bool             keeps_unknown;   /* of placeholders: another name is text, and gets a warning */
    bool             required;        /* while the section is enabled, and `when` holds */
    bool             is_collection;   /* RAW: an object or an array, whatever is in it */
    bool             has_other_forms; /* RAW: what has not the shape of its CONF_RAW_FIELDS is left to the reader */
    bool             is_guard;        /* a wrong value closes the entry: conf_closing_key() */
    bool             is_by_name;      /* RAW: sections of its CONF_RAW_FIELDS by name, which its reader checks */
    bool             is_by_type;      /* RAW: entries by type and name, with the rows of conf_set_entry_rows() */

    /* What the setting is. place.h finds this for a path. */
    enum conf_file    file;
    enum conf_scope   scope;
    enum conf_secrecy secrecy;          /* where the kind does not say it: conf_row_secrecy() */
    bool              is_watched;       /* the node reads the file again when it changes */
    bool              is_fixed;         /* it cannot change on an existing store */
    bool              applies_in_place; /* of a device: a reload changes it without starting its tag or device again */
};

/* In a row, in place of `max`: IS(.one_of = "none gzip"). CHILD and CHOICE take the members behind their text. */
#define IS(...)            NULL, .type = { __VA_ARGS__ }
#define IS_UP_TO(max, ...) max, .type = { __VA_ARGS__ }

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
    struct conf_type          type;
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
enum conf_secrecy conf_row_secrecy(const struct conf_row *row);
/* Whether the row takes "auto" besides 0: CONF_AUTO_LIMIT. */
bool conf_row_is_auto_limit(const struct conf_row *row);
/* Whether a listener of this type has the row. */
bool conf_listener_has_row(enum conf_listener_type type, const struct conf_row *row);
/* NULL for CONF_ANY_TEXT. */
const char *conf_syntax_name(enum conf_syntax syntax);
const char *conf_word_of(const struct conf_word *words, unsigned value);
