#pragma once
/*
 * feed_reader.h - the thread that reads backlogs from disk.
 *
 * So that the state thread, for whose turn every acknowledgement waits, never
 * waits for a cold block: it says where bodies lie (shard_reading_begin), and
 * they are read here.
 *
 * Ownership  the node's feed (log_feed.h).
 * Threads    new, free: main. post: any; letters are opened on the reader's thread, owner is NULL.
 */
#include "broker/lib/base/mailbox.h"

struct feed_reader;

/* NULL: no thread; logged. */
struct feed_reader *feed_reader_new(void);
/* With r NULL the caller opens the letter: a node that stops ends its readers before it has opened its last letters. */
void                feed_reader_post(struct feed_reader *r, struct letter *l);
/* Opens what was posted, and ends. NULL does nothing. */
void                feed_reader_free(struct feed_reader *r);
