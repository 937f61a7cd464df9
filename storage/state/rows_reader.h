#pragma once
/*
 * rows_reader.h - saved rows of another replica, item by item, however large they are together.
 *
 *   source ── some bytes more ──► buffer ── read(): one item ──► who restores
 *
 *      struct rows_reader r;
 *
 *      rows_reader_begin(&r, source);
 *      while (rows_reader_next(&r, read_row, &row))
 *          ...
 *      good = rows_reader_is_done(&r);
 *      rows_reader_end(&r);
 *
 * Ownership  the source outlives the reader.
 * Threads    one at a time.
 */
#include "broker/lib/base/buffer.h"
#include "broker/lib/base/cursor.h"

/* Bytes in order. Embedded in what has them. */
struct rows_source {
    /* Appends what follows; false: that was all, or it cannot be read (logged there). */
    bool (*more)(struct rows_source *s, struct buffer *rows);
    void (*rewind)(struct rows_source *s);
};

struct rows_reader {
    struct rows_source *source;
    struct buffer       bytes;     /* not read yet, behind */
    size_t              taken;     /* the last item */
    bool                failed;
};

/* At the first row. */
void rows_reader_begin(struct rows_reader *r, struct rows_source *source);
void rows_reader_end(struct rows_reader *r);

/* `read` takes one item off the cursor, whose views are good until the next call here, and answers whether it was one: an
 * end mark is none. It is called again when the item was not there whole. False also where the rows end within an item. */
typedef bool   rows_read_fn(struct cursor *c, void *item);
MUST_USE bool  rows_reader_next(struct rows_reader *r, rows_read_fn *read, void *item);
/* All was read, and all of it whole. */
MUST_USE bool  rows_reader_is_done(struct rows_reader *r);

/* Rows that are in memory: `room` is the source. */
struct rows_in_memory {
    struct rows_source source;
    struct view        all;
    size_t             given;
};
struct rows_source *rows_in_memory(struct rows_in_memory *room, struct view all);
/* For the enclosing block. */
#define ROWS_IN_MEMORY(...) rows_in_memory(&(struct rows_in_memory){ 0 }, __VA_ARGS__)
