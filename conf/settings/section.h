#pragma once
/*
 * section.h - settings that conf/ cannot know: whoever reads a RAW part of the configuration declares its rows.
 *
 *      #define ROWS(F)                                                              \
 *          F(STRING, server, "127.0.0.1:5432", NULL, "HOST[:PORT].")                \
 *          F(TLS,    ssl,    NULL,             NULL, "TLS towards the server.")
 *      CONF_SECTION(pgsql, ROWS)           struct pgsql { char *server; struct conf_tls_client ssl; }, and its schema
 *
 *      st = conf_section_read(&pgsql_schema, snapshot, value, &section, &why);      ((struct pgsql *)section.settings)->server
 *
 * A SECRET may be "file://PATH": what the file has, without trailing white space; or "azurekv://..." (secret_reference.h).
 *
 * Ownership  conf_section_free(). RAW fields point into the snapshot.
 * Threads    any.
 */
#include <jansson.h>

#include "conf/settings/schema.h"

struct conf_arena;

struct conf_section {
    void              *settings;    /* the section's struct */
    struct conf_arena *_arena;
};

/* Defaults where v (NULL: all of it) says nothing. ST_INVALID: `why` has a sentence for each setting that is wrong. What no
 * row knows is passed over: conf_section_inspect() warns of it. */
MUST_USE enum status conf_section_read(const struct conf_schema *s, const struct conf *snapshot,
                                       const struct conf_value *v, struct conf_section *out, struct buffer *why);
void conf_section_free(struct conf_section *s);    /* all zero is fine */
/* Adds a CONF_INVALID for each value of `v` that does not fit its row's type, also inside RAW rows. If `is_enabled`, it adds those
 * that are required and missing, and a warning for each key that none of the schemas knows or that has no effect. `path` is the key
 * of `v`. What conf_section_read() refuses is left to it. */
void conf_section_inspect(const struct conf_schema *const *schemas, size_t count, const struct conf *snapshot,
                          const struct conf_value *v, const char *path, bool is_enabled, struct conf_report *report);
/* Adds a warning if the client library of `type` ("mysql") cannot follow the server_name_indication of the entry at `path`. */
void conf_warn_of_ignored_server_name(struct conf_report *r, const struct conf *c, const char *path, const char *type,
                                      const struct conf_tls_client *tls);
/* All settings with what is in force, secrets as ******. */
json_t *conf_section_as_json(const struct conf_schema *s, const struct conf_section *section);

conf_schema_fn conf_schema_tls_client;
conf_schema_fn conf_republish_schema; /* `args` of the built-in action */

/* ---- declaring; F(TYPE, name, default, max, text), max "infinity" where that may be written, or IS(...) ---- */

#define CONF_C_TLS    struct conf_tls_client
#define CONF_KIND_TLS CONF_KIND_CHILD

#define CONF_SECTION_FIELD(TYPE, name, dflt_, max_, text_) CONF_C_##TYPE name;
#define CONF_SECTION_ROW(TYPE, name_, dflt_, max_, text_)                                                            \
    { .name = #name_,                                                             \
      .kind = CONF_KIND_##TYPE,                                                   \
      .offset = offsetof(self, name_),                                            \
      .dflt = dflt_,                                                              \
      .max = max_,                                                                \
      .sub = CONF_KIND_##TYPE == CONF_KIND_CHILD ? conf_schema_tls_client : NULL, \
      .text = text_ },

#define CONF_SECTION_BODY(tag, ROWS)                                                            \
    {                                                                                           \
        typedef struct tag           self;                                                      \
        static const struct conf_row rows[] = { ROWS(CONF_SECTION_ROW) };                       \
        static const struct conf_schema schema = { #tag, rows, ARRAY_LEN(rows), sizeof(self) }; \
        return &schema;                                                                         \
    }
/* Makes the secrets and files known to conf_row_named() of place.h. Before main(). */
void conf_add_named_rows(const struct conf_schema *s);
#define CONF_SECTION_NAMES(tag)                                         \
    __attribute__((constructor)) static void add_names_of_##tag(void)   \
    {                                                                   \
        conf_add_named_rows(tag##_schema());                            \
    }
#define CONF_SECTION(tag, ROWS)                            \
    struct tag {                                           \
        ROWS(CONF_SECTION_FIELD)                           \
    };                                                     \
    static const struct conf_schema *tag##_schema(void) CONF_SECTION_BODY(tag, ROWS) CONF_SECTION_NAMES(tag)
/* The schema alone, of a struct that a header has. */
#define CONF_SECTION_SCHEMA(tag, ROWS)           \
    const struct conf_schema *tag##_schema(void) CONF_SECTION_BODY(tag, ROWS) CONF_SECTION_NAMES(tag)

/* Says that the RAW row `row` of the section `owner` has the fields of the section `tag`, for checks and the JSON Schema.
 * The owner `any` stands for every section, and `row[]` for the items of a list. */
struct conf_raw_fields {
    struct conf_raw_fields *next;
    const char             *owner, *row;
    conf_schema_fn         *schema;
};
void conf_add_raw_fields(struct conf_raw_fields *fields);    /* before main() */
#define CONF_RAW_FIELDS(owner, row, tag)                                             \
    __attribute__((constructor)) static void add_##tag##_to_##owner(void)            \
    {                                                                                \
        static struct conf_raw_fields fields = { NULL, #owner, #row, tag##_schema }; \
        conf_add_raw_fields(&fields);                                                \
    }
