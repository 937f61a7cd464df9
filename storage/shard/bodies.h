#pragma once
/*
 * bodies.h - messages as they lie in a generation (sessions.md §6.2).
 *
 *      gen4 t2 fid8 n8      01 seq8 qos1 message       one filter wants it
 *      gen4 t2 fid8 n8      01 seq8 qos1|80 ───┐       several do: each has a reference,
 *      gen4 t2 0    seq8    01 seq8 qos1 message       and there is one copy, under filter 0
 *
 * A small one that exactly two want is there twice: a reference costs nearly as
 * much. References ascend with seq, as ordinals do, so whoever reads a filter
 * goes forward through the shared ones, too.
 *
 * Threads    any, one for each reading.
 */
#include "storage/state/body_store.h"

struct body_span;
struct state_db;
struct stored;

/* The place of shared ones: filter 0, their seq in place of an ordinal. */
enum { SHARED_FID = 0 };

/* ---- writing: of frozen messages alone, whose references no longer change ---- */

MUST_USE bool body_is_shared(const struct stored *m);
void          body_put(struct buffer *b, const struct stored *m);
void          body_put_reference(struct buffer *b, const struct stored *m);

/* ---- reading ---- */

/* The seq a reference names; 0: the body is there itself. */
uint64_t body_refers_to(struct view body);

/* Finds shared bodies, quickly in ascending order. All zero but for db and t, which are borrowed. */
struct shared_finder {
    struct state_db    *db;
    uint16_t            t;
    uint32_t            generation;    /* where `reader` is */
    uint64_t            next;          /* it has passed what is below */
    struct body_reader *reader;
};
/* Good until the next one. ST_NOT_FOUND, ST_CORRUPT, ST_DENIED, ST_IO. */
MUST_USE enum status shared_find(struct shared_finder *f, uint32_t generation, uint64_t seq, struct view *body);
void                 shared_finder_close(struct shared_finder *f);

/* Calls fn for the span's messages of a filter until it answers false; they live as long as the call. What is damaged is
 * logged and left out. `settled`: nobody drops the generation meanwhile; otherwise what cannot be found ends the reading.
 * False: it stopped before the end, by fn, by an error that may pass, or because the generation went. */
typedef bool bodies_read_fn(void *arg, uint64_t n, struct stored *m);
bool bodies_read(struct state_db *db, uint16_t t, uint64_t fid, const struct body_span *span, bool settled,
                         bodies_read_fn *fn, void *arg);
