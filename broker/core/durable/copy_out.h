#pragma once
/*
 * copy_out.h - frees what nobody is owed behind an open message (storage/shard/owed.h), and raises the alarm message_unacknowledged.
 *
 * A shard's leader watches the indexes that hold such messages. It passes only those that it saw three seconds earlier, because the
 * acknowledgements of healthy readers reach the log up to a second apart.
 *
 * Threads    the first worker.
 */

struct worker;

/* Once a second. */
void copy_out_tick(struct worker *w);
