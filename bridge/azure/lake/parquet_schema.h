#pragma once
/*
 * parquet_schema.h - a Parquet schema made from an Avro record, and records split into its columns.
 *
 * The nodes are in the depth-first order of the file's footer. Arrays and maps have Parquet's standard three levels:
 *
 *      tags (LIST) ── list (REPEATED) ── element          attributes (MAP) ── key_value (REPEATED) ── key, value
 *
 * Ownership  embedded; parquet_schema_fini() also after an init that failed. The Avro schema outlives it.
 * Threads    its owner.
 */
#include "bridge/azure/lake/file_format.h"

enum { PARQUET_NODES_MAX = 1024, PARQUET_DEPTH_MAX = 32 };

enum parquet_kind {
    PARQUET_BOOLEAN,
    PARQUET_INT,
    PARQUET_DATE,
    PARQUET_LONG,
    PARQUET_TIMESTAMP_MILLIS,
    PARQUET_TIMESTAMP_MICROS,
    PARQUET_FLOAT,
    PARQUET_DOUBLE,
    PARQUET_STRING,
    PARQUET_BYTES,
    /* groups */
    PARQUET_RECORD,
    PARQUET_LIST,
    PARQUET_MAP,
};

enum parquet_repetition { PARQUET_REQUIRED, PARQUET_OPTIONAL, PARQUET_REPEATED };    /* as in the file */

struct parquet_node {
    enum parquet_kind       kind;
    enum parquet_repetition repetition;
    struct view             name;
    struct view             field;            /* the nearest Avro field's name, for messages */
    uint16_t                parent;
    uint16_t                child_count;
    uint16_t                end;              /* the node behind its last descendant */
    uint8_t                 definition_level; /* when it is present */
    uint8_t                 repetition_level;
    const json_t           *symbols;          /* of an Avro enum, or NULL */
    size_t                  fixed_size;       /* of an Avro fixed, or 0 */
    struct value            fallback;         /* the Avro field's default, or undefined */
};

struct parquet_schema {
    struct parquet_node *nodes;    /* [0] is the root */
    size_t               count;
};

static inline bool parquet_is_column(const struct parquet_node *n)
{
    return n->kind < PARQUET_RECORD;
}

MUST_USE bool parquet_schema_init(struct parquet_schema *s, const json_t *avro, struct buffer *why);
void          parquet_schema_fini(struct parquet_schema *s);

/* One entry of a column. It is null if its definition level is below its node's. */
struct parquet_cell {
    uint16_t node;
    uint8_t  definition_level, repetition_level;
    union {
        int64_t     number;    /* also booleans */
        double      real;
        struct view bytes;     /* in the record or the evaluation */
    };
};

struct parquet_row {
    struct parquet_cell *cells;    /* free() it */
    size_t               count, capacity;
};

/* Replaces the cells of `row`. False: the record does not fit, and the evaluation's error says why. */
MUST_USE bool parquet_shred(const struct parquet_schema *s, struct eval *e, const struct value *record,
                            struct parquet_row *row);
