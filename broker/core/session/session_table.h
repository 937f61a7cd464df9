#pragma once
/*
 * session_table.h - the sessions of one worker, each at a place it keeps: whoever looks at them in small portions
 * knows where to go on, and finds the n-th without looking at those before it.
 *
 *      chunks ─► [ 1024 sessions | how many ] [ ... ] [ NULL: empty ] [ ... ]
 *                       ▲
 *                 place = chunk * 1024 + slot
 *
 * A session that is there from the first portion to the last is met exactly once. Places of those that left are
 * given to new ones.
 *
 * Ownership  the worker's; sessions are not freed by it.
 * Threads    the worker.
 */
#include "broker/lib/base/list.h"

struct session;
struct session_chunk;

struct session_table {
    struct session_chunk **chunks;
    uint32_t               chunk_count;
    uint32_t               count;       /* sessions */
    struct list            roomy;       /* chunks with free slots */
};

void session_table_init(struct session_table *t);
void session_table_fini(struct session_table *t);
/* Returns its place. */
uint32_t session_table_add(struct session_table *t, struct session *s);
void     session_table_remove(struct session_table *t, uint32_t place);

/* The first one at *place or behind it; *place then lies behind that one. NULL: there is none. */
struct session *session_table_next(const struct session_table *t, uint32_t *place);
/* Passes over up to n sessions from *place on, and returns how many there were: in time that goes with the chunks. */
uint64_t session_table_skip(const struct session_table *t, uint32_t *place, uint64_t n);
