#pragma once
/*
 * orders.h - what an operator wants done with a store while nobody uses it: files in it, carried out at the next start.
 *
 *   <store>/recover    the other nodes are lost for good: this one goes on alone, as a new cluster, with what it has
 *   <store>/join       a line with an address: another cluster is joined, with an empty store; the old one is kept as
 *                      <store>.before-join
 *   <store>/damaged    written by the node itself, with the reason: the store must not vote again (repair.c)
 *
 * Who writes the first has asked whether the others are really lost: broker_hears_majority(). A recovered node has a new
 * cluster identifier, so that the lost ones, should they come back, are refused: together they could still be a majority of
 * what was.
 *
 * Threads    carry_out: main, before the store is opened. The rest: any.
 */
#include "broker/lib/base/status.h"

/* ST_IO, ST_CORRUPT: logged; nothing was lost. A replicant has nothing to recover, and goes on as it is. */
MUST_USE enum status orders_carry_out(const char *folder);
/* Whether there is one that needs a start. */
bool orders_wait(const char *folder);

#define DAMAGE_LOST_ENTRIES "the log lacks entries that this node has confirmed"

struct cluster_file;
/* Moves the store to <folder><suffix>, in place of what is there, and puts an empty one with the file `f` in its place. ST_IO:
 * logged. */
MUST_USE enum status orders_replace_store(const char *folder, const char *suffix, const struct cluster_file *f);
