#pragma once
/*
 * direct_source.h - the progress markers of all messages that reach this broker without a federation link.
 *
 * A publisher is acknowledged only when its records are stored. So a marker with the present time stands behind the records of all
 * acknowledged messages, whichever node sends it, and the leader of the tables sends one every few seconds.
 *
 * Nodes can run different rules for a while. A node with direct messages therefore takes a lease: it tells every queue which feed
 * they pass during the next DIRECT_LEASE_MS. When a queue sees another feed, its period begins at the end of the last lease.
 *
 * Only a broker that accepts sites or keeps messages for repairs records this. The source is listed once a rule has matched one of
 * its messages; TABLES_FEDERATION then has the row "d:".
 *
 * Threads    a worker.
 */
#include "broker/lib/base/base.h"

struct broker;
struct worker;

/* Before the rules get a message. True: it has set current_source, and direct_source_end() has to follow them. */
MUST_USE bool direct_source_begin(struct worker *w);
void          direct_source_end(struct worker *w, bool has_matched);

/* Thread: main, when the store is ready. */
void direct_source_start(struct broker *b);
/* Thread: worker 0, once a second. */
void direct_source_tick(struct worker *w);
