#pragma once
/*
 * placement.h - which node is to own each unit of owner_rows.h.
 *
 * A unit without an owner goes to the candidate with the best rank, and of those to the one with the fewest units. That depends
 * only on the table, so all nodes agree. An owner gives a unit up to a better rank, or to even out the numbers.
 *
 * Threads    any; it has no state and no clock.
 */
#include "bridge/devices/service/owner_rows.h"

/* A node with a lease, as this node has observed it. */
struct lease_holder {
    uint64_t session, number;
    uint64_t first_seen_ms, renewed_ms; /* when this node first saw the lease, and its present number */
    bool     is_steady;                 /* it has had its lease for long enough to be given working devices */
    unsigned _units;
};

/* Sets is_chosen in one candidate's row of each unit. May clear is_steady. */
void placement_choose(struct owner_rows *rows, struct lease_holder *nodes, size_t node_count);
