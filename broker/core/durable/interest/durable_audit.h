#pragma once
/*
 * durable_audit.h - ends the storing for a filter whose readers have all unsubscribed (sessions.md §7.5).
 *
 * Threads    a worker.
 */
#include "broker/lib/base/view.h"

struct sub_place;
struct worker;

/* A subscription that is stored as unsubscribed had this place, with the token of its last IADD. If the client shard has no subscribed
 * reader of the index, ILEAVE follows. Where a SUBSCRIBE may be under way, and always in a cluster, that takes five seconds.
 * True: it happens at once, and done() follows in a later turn. */
MUST_USE bool durable_audit_unsubscribed(struct worker *w, uint16_t client_shard, const struct sub_place *place,
                                         void (*done)(void *arg), void *arg);
/* `freed`: the filters whose last reader in the client shard has gone. Those that have none five seconds later are removed. */
void durable_audit_readers_gone(struct worker *w, uint16_t client_shard, struct view freed);
