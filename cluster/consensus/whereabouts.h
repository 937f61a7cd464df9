#pragma once
/*
 * whereabouts.h - who leads the groups that have no replica on a node.
 *
 *   leader ── all that I lead, and in which term ──► every other node     when a link comes up, and when that changes
 *
 * Where there is a replica, raft says who leads. Elsewhere nobody but the leader
 * itself is believed: its term is in its own log, so of two words the one of the
 * higher term is the newer, and a node that was cut off cannot take over again
 * from whoever came after it. Who is not there leads nothing.
 *
 * A word that did not go over the link is followed by all of them: what a node
 * was told is whole, or it is told again.
 *
 * Ownership  the context outlives it.
 * Threads    one: consensus. No clock, no thread.
 */
#include "broker/lib/base/status.h"
#include "broker/lib/base/view.h"

struct whereabouts;

/* Where proposals for a group go. */
struct whereabout {
    uint64_t leader;    /* site; 0: not known */
    uint64_t term;      /* the newest heard of */
};

struct whereabouts_config {
    uint16_t groups;
    /* False: it did not leave. */
    bool (*send)(void *context, uint64_t to, struct view message);
    void *context;
};

MUST_USE struct whereabouts *whereabouts_new(const struct whereabouts_config *config);
void whereabouts_free(struct whereabouts *w);    /* NULL does nothing */

/* This node leads the group since `term`; 0: it does not. */
void whereabouts_lead(struct whereabouts *w, uint16_t group, uint64_t term);
/* A node that can read this has come, or goes. */
void whereabouts_peer(struct whereabouts *w, uint64_t site, bool up);
void whereabouts_receive(struct whereabouts *w, uint64_t from, struct view message);
struct whereabout whereabouts_of(const struct whereabouts *w, uint16_t group);
/* After all of these: tells the others what they have not heard. */
void whereabouts_run(struct whereabouts *w);
