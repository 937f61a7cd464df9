#pragma once
/*
 * qos0.h - where a filter has a length limit, its messages of QoS 0 go before others (sessions.md §10): those that
 * were stored with STORED_YIELDS.
 *
 *      floor                           gone                   head
 *        |  1   0   1   0   0   1   1   0   1   0   1   1   0  |       a bit: this one yields
 *               x       x   x           x       ^                       x dropped; ^ the next to go
 *
 * Ordinals stay dense (I3): what goes from between others is passed over by
 * readers, and leaves the index when the floor has come that far.
 *
 * A filter has marks only while there are messages of QoS 0 above its floor
 * that came under a limit. They are the end of its F row: replicas agree.
 *
 * Ownership  struct filters owns them.
 * Threads    the state thread.
 */
#include "broker/lib/base/buffer.h"
#include "broker/lib/base/cursor.h"
#include "storage/shard/filters.h"

/* The newest message is one of them. */
void qos0_mark_head(struct filters *fs, struct filter *f);
/* The ordinal of the next one to go; 0: none is left. */
uint64_t qos0_oldest(const struct filters *fs, const struct filter *f);
/* False: none is left. */
MUST_USE bool qos0_drop_oldest(struct filters *fs, struct filter *f);

/* How many were dropped and still have an ordinal above the floor, from `from` on. */
uint64_t qos0_dropped(const struct filters *fs, const struct filter *f, uint64_t from);
/* Messages of QoS 0 are passed over up to here; 0: none is. */
uint64_t qos0_gone_until(const struct filters *fs, const struct filter *f);
/* Where the floor comes to lie when the oldest `count` of those that are left go: before the next one that stays. */
uint64_t qos0_floor_behind(const struct filters *fs, const struct filter *f, uint64_t count);

/* The floor has risen from `old`. Returns how many of those below had been dropped before. */
uint64_t qos0_floor_rose(struct filters *fs, struct filter *f, uint64_t old);
void     qos0_forget(struct filters *fs, struct filter *f);
void     qos0_fini(struct filters *fs);

/* ---- the end of an F row: dropped8 len4 bits, from the floor on; nothing without marks ---- */

void qos0_put(const struct filters *fs, const struct filter *f, struct buffer *row);
/* False: it is damaged. */
MUST_USE bool qos0_get(struct filters *fs, struct filter *f, struct cursor *row);
