#pragma once
/*
 * shared_members.h - what the results of one FOREACH have in common, so that their records do not each store the payload.
 *
 *      { id, clientid, payload, topic, ..., t: 1 }       the first record is whole
 *      { id, clientid, payload, topic, ..., t: 2 }       the later ones store only t
 *        └───────────── shared ──────────┘
 *
 * The shared members are the largest stretch that a result has in common with the first one. They serve until a result differs
 * there, for instance in its `timestamp`. Each run of the queue has them once (storage/queue/queue_record.h).
 *
 * Ownership  shared members are counted. A series borrows its first result, which must last until result_series_fini().
 * Threads    a worker's.
 */
#include "bridge/sql/record.h"

/* In one run. Their numbers or marks must fit into one proposal. */
enum { SHARING_RECORDS_MAX = 16384 };

struct shared_members {
    unsigned           refs;
    struct member_span span;
    struct buffer      bytes; /* record_put_members() */
};

/* Both take NULL. */
struct shared_members *shared_members_ref(struct shared_members *m);
void                   shared_members_unref(struct shared_members *m);

struct result_series {
    struct value           first; /* undefined before it */
    struct shared_members *shared;
};

void result_series_init(struct result_series *s);
void result_series_fini(struct result_series *s);
/* Call it for each result, in order. Returns what the record need not store, which the series owns; or NULL. */
struct shared_members *result_series_add(struct result_series *s, const struct value *result);
