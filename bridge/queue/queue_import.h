#pragma once
/*
 * queue_import.h - appends exported records and dead letters to the queues of their actions.
 *
 * Items are numbered, so a queue ignores those that it has taken from the same source before (queue_put_numbers()). The limits of
 * a queue do not stop an import.
 *
 * Ownership  the caller's; it copies what it is given.
 * Threads    one that may wait.
 */
#include "bridge/queue/queue_export.h"

struct queue_import;

/* `source` identifies the archive. */
struct queue_import *queue_import_new(struct broker *b, uint64_t source);
void                 queue_import_free(struct queue_import *import);    /* drops what was not flushed; NULL does nothing */

/*
 * `number` ascends from item to item, and is below 2^44. Both functions answer ST_LIMIT if a disk is full or the queue has no
 * leader, and ST_IN_DOUBT if items were not confirmed in time.
 */
MUST_USE enum status queue_import_add(struct queue_import *import, uint64_t number, const struct queue_item *item);
/* Returns when all items are stored. */
MUST_USE enum status queue_import_flush(struct queue_import *import);
