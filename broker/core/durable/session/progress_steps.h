#pragma once
/*
 * progress_steps.h - spreads the progress commands (PROG) of a worker's sessions over the second.
 *
 * Each tick makes all changed sessions due. Committed at once, thousands of them would stop the worker and the log for tens of
 * milliseconds, and every client would wait. So they go in steps, shard by shard, which keeps the number of log entries low:
 *
 *      tick                                          tick
 *       ┃ 256 ┊ 256 ┊ 256 ┊ 100                       ┃ 256 ┊ ...
 *
 * The first step is immediate, so a few sessions share one write. Steps grow so that the last one ends before the next tick.
 * A session that changes again while it is due is committed once.
 *
 * Ownership  sessions are linked by durable_session.dirty, and leave by list_remove(). progress_steps_free() needs none to be left.
 * Threads    the owning worker.
 */
#include "broker/lib/base/base.h"

struct durable_session;
struct progress_steps;
struct worker;

struct progress_steps *progress_steps_new(struct worker *w, uint16_t shards);
void                   progress_steps_free(struct progress_steps *p);

/* The session is not in a list yet. */
void progress_steps_add(struct progress_steps *p, struct durable_session *ds);
/* Once a second. */
void progress_steps_tick(struct progress_steps *p);
/* Commits all sessions now. */
void progress_steps_flush(struct progress_steps *p);
