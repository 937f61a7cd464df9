#pragma once
/*
 * holdings.h - which groups run on which node.
 *
 *   every node ── the groups that run here ──► every other node     when a link comes up, and when that changes
 *
 * The leader of a group gives its log, and votes, to nodes that run it; one that does not is a spare there, which may have a lease
 * for its mirror (leases.h).
 *
 * A group that is added while the node runs is mute until it has all that the node has heard of it from others: it has the log, but
 * what the node reads it still reads elsewhere. So it is to get no vote yet, nor to lead, and its lease is that of a mirror.
 *
 * What a node has is not known before it has said so, nor after it is gone: then nothing is done about it.
 *
 * Ownership  the context outlives it.
 * Threads    one: consensus. No clock, no thread.
 */
#include "broker/lib/base/status.h"
#include "broker/lib/base/view.h"

struct holdings;

enum holding { HOLDS, HOLDS_MUTE, HOLDS_NOT, HOLDS_UNKNOWN };

struct holdings_config {
    uint16_t groups;
    /* False: it did not leave. */
    bool (*send)(void *context, uint64_t to, struct view message);
    void *context;
};

MUST_USE struct holdings *holdings_new(const struct holdings_config *config);
void holdings_free(struct holdings *h);    /* NULL does nothing */

/* This node runs the group. Again, without mute: it serves it now. */
void holdings_add(struct holdings *h, uint16_t group, bool mute);
void holdings_remove(struct holdings *h, uint16_t group);
void holdings_peer_up(struct holdings *h, uint64_t site);
void holdings_peer_down(struct holdings *h, uint64_t site);
void holdings_receive(struct holdings *h, uint64_t from, struct view message);
enum holding holdings_of(const struct holdings *h, uint64_t site, uint16_t group);
/* After all of these: tells those who have not heard. */
void holdings_run(struct holdings *h);
