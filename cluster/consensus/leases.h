#pragma once
/*
 * leases.h - who may decide alone that no durable session wants a message (sessions.md §4).
 *
 * Every site has the filters of all durable sessions, a moment after they were added: in its replica of the group, or, without
 * one, in a mirror of the filters that another site keeps up to date (cluster_mirrored()). A message that arrives in that
 * moment on another site would be acknowledged and not kept. So a site decides only while it holds a lease of the
 * group, and the leader lets a SUBACK go when every site that has one has the filter, too:
 *
 *   site ──── question: my term, what I have applied ────► leader      every 200 ms
 *        ◄─── answer: a lease of 1 s from your question, ─┘
 *             in force once you have applied what I had committed
 *
 *   site ──── question: is index i known everywhere? ────► leader ──── tell me when you have i ───► others
 *        ◄─── answer: known up to ... ───────────────────┘        ◄── question: I have applied ... ─┘
 *
 * A leader grants only if a majority said, less than a second ago, that its term is the newest it knows. That second
 * counts from the leader's own clock in an answer, which the next question brings back. A site that is cut off costs
 * a SUBACK the rest of its lease, and so does one that has nothing yet, or is far behind: it gets no new one. A new leader
 * reckons with the leases of the one before. tests/sim/models/lease.c has these rules, and what becomes of each being left
 * out.
 *
 * Time is CLOCK_BOOTTIME: clocks need not agree, but run alike within a quarter. All that is here was decided from
 * a clock read behind the message it is about.
 *
 * Ownership  who waits is the leases' until known(). The context outlives them.
 * Threads    leases_lapsed_ms(): any. The rest: consensus. No clock and no thread of its own: tests drive it.
 */
#include <stdatomic.h>

#include "cluster/raft/group.h"

struct leases;

enum {
    LEASE_ASK_MS = 200,
    LEASE_MS = 1000,             /* from the question */
    LEASE_FRESH_MS = 1000,       /* a confirmed term says something, from the leader's stamp */
    LEASE_OWED_MS = 1250,        /* what the leader reckons with, from the answer */
    LEASE_ELECTED_MS = 2500,     /* ... for those that one before may have granted: (FRESH + LEASE) and a quarter */
    LEASE_REPLICA_LATE_MS = 3000,    /* a replica that has not applied by then what somebody waits for gets no new one */
};

/* A group as this site has it. */
struct lease_group {
    uint64_t term;
    uint64_t leader;       /* 0: not known */
    uint64_t committed;    /* all up to here is on its way to the state's side */
    uint64_t applied;      /* ... and was applied; or is in the mirror */
    uint64_t entry;        /* the newest with commands of those committed, if it is of this term; else 0 */
    bool     leads;        /* this site does, and an entry of its term is committed */
};

/* All are called with leases_config.context first. */
struct leases_ops {
    void (*look)(void *context, uint16_t group, struct lease_group *out);
    size_t (*members)(void *context, uint16_t group, struct group_member *out, size_t room);
    bool (*leaves)(void *context, uint64_t site);                     /* it is to be taken out of its groups */
    void (*send)(void *context, uint64_t to, struct view message);    /* may be lost */
    void (*known)(void *context, struct proposal *p);    /* with its status */
    /* Of a spare of a group led here: it has a mirror, and that it is in the group is committed, so that the next leader will
     * reckon with its lease. Mirrors tell of entries with commands only: while lease_group.entry is 0, false. */
    bool (*mirrors)(void *context, uint16_t group, uint64_t site);
    /* Optional, of a member that has the log: its lease is that of a mirror nevertheless. */
    bool (*only_mirrors)(void *context, uint16_t group, uint64_t site);
};

struct leases_config {
    uint64_t                 site;
    uint16_t                 groups;    /* those with replicas elsewhere: 0 to groups - 1 */
    const struct leases_ops *ops;
    void                    *context;
};

MUST_USE struct leases *leases_new(const struct leases_config *config, uint64_t now_ms);
void leases_free(struct leases *l);    /* NULL does nothing */

/* 0: this site has one, and who looks up the filters after this may believe that there are no others. Else for how long it has
 * had none, at least 1. */
uint64_t leases_lapsed_ms(const struct leases *l, uint16_t group, uint64_t now_ms);

/* Of a proposal that was answered: until every site that might acknowledge without the log has applied p->index. ST_OK, or
 * ST_CLOSED: this node stops. */
void leases_wait(struct leases *l, struct proposal *p);
void leases_receive(struct leases *l, uint64_t from, struct view message, uint64_t now_ms);
/* What it said of this site's clock is worth nothing when it comes back. */
void leases_peer_lost(struct leases *l, uint64_t site);
/* Every LEASE_ASK_MS. */
void leases_ask(struct leases *l, uint64_t now_ms);
/* After all of these, and when something was applied: sends what there is to say. */
void leases_run(struct leases *l, uint64_t now_ms);
/* Everybody who waits is told ST_CLOSED. */
void leases_drain(struct leases *l);

/* The site may have a lease of a group led here: it must not be taken out of it yet. */
bool leases_may_live(struct leases *l, uint16_t group, uint64_t site, uint64_t now_ms);
