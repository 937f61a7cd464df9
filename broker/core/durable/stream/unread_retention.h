#pragma once
/*
 * unread_retention.h - the retention of streams with COLLECTION_KEEPS_UNREAD.
 *
 *   survey: the first message within the retention ─► each client shard: its lowest cursor ─► TRIM up to the lower of the two
 *
 * On a short disk the readers hold nothing beyond the retention, and what they lose is reported.
 *
 * Threads    the first worker.
 */

struct worker;

/* Once a second. */
void unread_retention_tick(struct worker *w);
