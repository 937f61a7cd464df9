#pragma once
/*
 * group_roll.h - the nodes that have members of a desk's group: asked who these are and what they have, and asked again when
 * something that was said may have been lost.
 *
 * Ownership  of its desk, from group_roll_begin() to group_roll_end().
 * Threads    a worker's, one at a time.
 */
#include "broker/lib/base/view.h"

struct group_word;
struct shared_group;
struct worker;

struct group_roll {
    struct shared_group *group;       /* borrowed */
    struct view          filter;      /* borrowed */
    struct roll_site    *sites;
    unsigned             count;
    uint64_t             asked_ms;
    uint64_t             done;        /* group_far_is_full(), */
    uint64_t             done_ms;     /* and since when it is that although all are full */
};

/* The text of the filter stays as long as the roll. */
void group_roll_begin(struct group_roll *r, struct shared_group *g, struct view filter);
void group_roll_end(struct group_roll *r);

/* Asks the nodes that have come; others get what those had that are gone. */
void group_roll_call(struct group_roll *r, struct worker *w);
/* Once a second: a member that takes nothing may have said that it does, and was not heard. */
void group_roll_repeat(struct group_roll *r, struct worker *w);
/* False: it was not asked yet, and is now. It has just got its first member. */
bool group_roll_knows(struct group_roll *r, struct worker *w, uint64_t site);
/* TOLD, of a worker of a node that group_roll_knows(). */
void group_roll_answered(struct group_roll *r, uint64_t site, const struct group_word *word);
/* The question that was asked last, by any desk. */
uint64_t group_roll_newest(void);
/* All have answered what they were asked last. */
bool group_roll_is_complete(const struct group_roll *r);
