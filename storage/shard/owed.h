#pragma once
/*
 * owed.h - which messages above the floor of an index somebody is still owed.
 *
 *   a shared group or queue     those that no member has completed
 *   a subscription              those behind its cursor
 *   one that has unsubscribed   those that waited at its UNSUBSCRIBE
 *
 * One owed message holds the floor. When at least as many later ones are owed to nobody, a COPYOUT lets them go (copies.h). So an index
 * holds at most about twice what is owed, and copying writes no more than it frees.
 *
 * Threads    the state thread of the shard's leader.
 */
#include "storage/shard/shard.h"

struct filter;

/* The client shard `c` on this node, which may lag. NULL: the node lacks it, and its readers count as owed everything. */
typedef struct client_shard *owed_clients_fn(void *arg, uint16_t c);

struct owed {
    uint64_t floor;
    uint64_t last;         /* the newest message that is owed to nobody; 0: the index has none */
    uint64_t left_until;   /* of a plain filter: all up to here are owed, and none from there up to `last` */
    bool     is_overtaken; /* a group has completed later messages than its oldest */
    bool     is_worth_copying;
};

/* How many of the index's messages a reader could still get. */
uint64_t owed_message_count(struct shard *s, struct filter *f);
/* Calls fn for a few filters that may hold what nobody is owed. *at is where the last call has stopped; 0 at first. */
void owed_some_candidates(struct shard *s, size_t *at, void (*fn)(void *arg, uint16_t t, uint64_t fid), void *arg);
/* All zero if there is no such filter. */
struct owed owed_in_index(struct shard *s, uint64_t fid, owed_clients_fn *clients, void *arg);
/* Appends a COPYOUT that passes messages up to `last` at most. False: none can be passed, and nothing is appended. */
MUST_USE bool owed_put_copyout(struct shard *s, uint64_t fid, const struct owed *owed, uint64_t last,
                               struct buffer *command);
