#pragma once
/*
 * arrival_order.h - gives the messages of a single node one order across all its shards.
 *
 * A session merges its cursors by the arrival stamps of their messages (storage/shard/command.h). That keeps a publisher's order only
 * if the stamps rise both in each shard and for each worker. Clock readings would not, because a shard gets the batch of one worker
 * before that of the next. So a worker only numbers its messages, and they are stamped when their commit round begins:
 *
 *                  shard a      shard b
 *      worker 0    1      3       2            numbers in the offers
 *      worker 1       2         1
 *      stamps      101 103 105  102 104        101 is above the clock, and above all earlier stamps
 *
 * The shards usually apply a round together, but one may be late. The *horizon* is the stamp below which nothing is missing. Sessions
 * with several cursors send only what lies below it. A shard that is late for ARRIVAL_WAIT_MS is not waited for any longer.
 *
 * Units      stamps are nanoseconds of store time.
 * Threads    stamp: the worker that begins a round, one at a time. horizon: the state thread.
 */
#include "broker/lib/base/base.h"

struct arrival_order;
struct proposal;

enum { ARRIVAL_WAIT_MS = 1000 };
#define NO_HORIZON UINT64_MAX

struct arrival_order *arrival_order_new(void);
/* NULL does nothing. */
void arrival_order_free(struct arrival_order *o);

/* Turns the numbers of a round into stamps. `round` lists proposals of struct batch, those of each worker together. */
void arrival_order_stamp(struct arrival_order *o, struct proposal *round, uint64_t now_ns);

/* Returns the newest stamp that the shard has applied. */
typedef uint64_t applied_stamp_fn(const void *arg, uint16_t shard);
/* NO_HORIZON: all rounds are applied. */
uint64_t arrival_order_horizon(struct arrival_order *o, applied_stamp_fn *applied, const void *arg, uint64_t now_ns);
