#pragma once
/*
 * keeping.h - whether this node has a group after its next start: as it should be, and as its disk says (<store>/cluster).
 *
 *      KEPT ◄──── wished ────► LEAVES
 *       ▲                         │
 *       │ keeping_written()       │ keeping_take(): the disk is about to say that it has not
 *       │                         ▼
 *     COMES ◄──── wished ────► GONE
 *       ▲                         │ keeping_released(): the disk says so, and the replica may be removed (consensus_removals.c)
 *       └──────── wished ──── RELEASED
 *
 * What a voter has stored, and whom it voted for, counts for a majority: it must not be forgotten in a crash. A start removes the log
 * of a group that is GONE. So a replica speaks as a voter only where it is KEPT (steward_may_say()).
 *
 * Threads    keeping_wish(): consensus; keeping_take(), keeping_written(), keeping_released(): membership; keeping_state(): any.
 */
#include <stdatomic.h>
#include <stdbool.h>

enum keeping_state { KEEPING_KEPT, KEEPING_LEAVES, KEEPING_GONE, KEEPING_COMES, KEEPING_RELEASED };

struct keeping {
    atomic_int _state;    /* enum keeping_state */
};

/* As the disk has it when the process begins. */
void keeping_init(struct keeping *k, bool is_here);
void keeping_wish(struct keeping *k, bool is_wished);
enum keeping_state keeping_state(const struct keeping *k);

/* What the disk is to say now. */
bool keeping_take(struct keeping *k);
/* It says that the group stays. */
void keeping_written(struct keeping *k);
/* It says that the group goes. */
void keeping_released(struct keeping *k);
