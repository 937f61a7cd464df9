#pragma once
/*
 * parquet_column.h - one column of the row group that is being written: its open page, its finished pages, its statistics.
 *
 * Pages are version 1 data pages with run-length encoded levels and PLAIN values, which every reader supports.
 *
 * Ownership  embedded; starts as all zero with `node` set.
 * Threads    its owner.
 */
#include "bridge/azure/lake/parquet_schema.h"
#include "bridge/azure/lake/thrift.h"

enum parquet_codec { PARQUET_UNCOMPRESSED = 0, PARQUET_SNAPPY = 1, PARQUET_ZSTD = 6 };    /* as in the file */
enum parquet_encoding { PARQUET_PLAIN = 0, PARQUET_RLE = 3 };
enum { PARQUET_BOUND_MAX = 128 };    /* a chunk with a longer string has no minimum and maximum */

struct parquet_levels {
    struct buffer runs;
    uint8_t       level;    /* of the open run */
    uint32_t      length;
};

struct parquet_bound {
    union {
        int64_t number;
        double  real;
        size_t  len;
    };
    char bytes[PARQUET_BOUND_MAX];
};

struct parquet_column {
    const struct parquet_node *node;
    struct buffer              pages;                 /* finished, with their headers */
    uint64_t                   uncompressed_bytes;    /* of `pages` */
    uint64_t                   cell_count, null_count;
    /* the open page */
    struct parquet_levels _repetitions, _definitions;
    struct buffer         _values;
    uint32_t              _page_cells, _page_values;
    /* statistics */
    enum { PARQUET_BOUNDS_EMPTY, PARQUET_BOUNDS_KNOWN, PARQUET_BOUNDS_UNKNOWN } _bounds;
    struct parquet_bound _min, _max;
};

/* Buffers that all columns of a file use in turn. */
struct parquet_compressor {
    enum parquet_codec codec;
    struct buffer      plain, packed;
};

/* Returns about how many bytes the cell takes. */
size_t parquet_column_add(struct parquet_column *c, const struct parquet_cell *cell);
/* Only between rows. */
void parquet_column_end_page(struct parquet_column *c, struct parquet_compressor *compressor);
/* Writes the fields of a Statistics struct. */
void parquet_column_put_statistics(const struct parquet_column *c, struct thrift *t);
/* Frees its memory. It is then ready for the next row group. */
void parquet_column_reset(struct parquet_column *c);
