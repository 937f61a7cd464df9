#pragma once
/*
 * lookup_types.h - the types of a lookup table's columns.
 *
 * A column that has no type yet gets that of its cells, or "any" if they differ. Null fits every type. Text fits another type if it
 * spells such a value, and is converted. The key column has no type, because keys are compared as text. Neither have the columns
 * beyond the first LOOKUP_TYPED_MAX.
 *
 *   stored: layout1 { type1 len2 name } ...
 *
 * Threads    any; a struct belongs to one.
 */
#include "broker/lib/base/csv.h"
#include "broker/lib/expr/expression.h"

/* The numbers are on disk. */
enum lookup_type : uint8_t { LOOKUP_ANY, LOOKUP_TEXT, LOOKUP_NUMBER, LOOKUP_BOOLEAN, LOOKUP_JSON, LOOKUP_TYPES };

constexpr size_t LOOKUP_TYPED_MAX = CSV_FIELDS_MAX;

struct lookup_column {
    struct view      name;
    enum lookup_type type;
    bool             is_fixed; /* stored or declared; otherwise its cells still decide */
    bool             is_used;  /* declared, or part of a row that was fitted */
};

/* Begins as zeroes, with `key_column` set and borrowed. */
struct lookup_types {
    struct view          key_column;
    struct lookup_column columns[LOOKUP_TYPED_MAX];
    size_t               count;
    struct arena         names;
};

extern const char *const lookup_type_names[LOOKUP_TYPES];

void lookup_types_fini(struct lookup_types *t);
/* LOOKUP_ANY for a column without a type. */
enum lookup_type lookup_types_of(const struct lookup_types *t, struct view column);
void             lookup_types_declare(struct lookup_types *t, struct view column, enum lookup_type type);
/* Converts the cells of a row, which is a map. False: the evaluation names the one that does not fit. */
MUST_USE bool lookup_types_fit(struct lookup_types *t, struct eval *e, struct value *row);
/* Learns the types from up to `max_rows` rows of an installed table, and fixes them. */
void lookup_types_infer(struct lookup_types *t, struct view table, uint64_t max_rows);

void lookup_types_read(struct lookup_types *t, struct view stored);
void lookup_types_write(const struct lookup_types *t, bool only_used, struct buffer *out);

/* A number as spreadsheet.h reads it. False: the evaluation says how to write it. */
MUST_USE bool lookup_read_number(struct eval *e, struct view column, struct view text, char decimal_mark,
                                 struct value *out);
