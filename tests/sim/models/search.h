#pragma once
/*
 * search.h - every state a small model can reach, breadth first.
 *
 * A model is a few bytes of state, the steps that lead on from each, and what must
 * hold in all of them. Its rules are those of the protocol: with all in force no
 * state may be broken, and with any one taken away some state must be, or the rule
 * is not needed and the model shows nothing.
 *
 *     static void steps(const void *at, struct search *s)
 *     {
 *         struct traffic_light next = *(const struct traffic_light *)at;
 *         ...
 *         search_reach(s, "turns green", &next);
 *     }
 *
 * States are compared as bytes: no padding, no pointers.
 * Threads    one.
 */
#include "broker/lib/base/base.h"

struct search;

struct model {
    const char        *name;
    size_t             size;                          /* of a state; it starts as zeroes */
    const char *const *rules;                         /* in the order of the model's enum; NULL ends them */
    void (*begin)(void *state);
    void (*steps)(const void *at, struct search *s);
    const char *(*broken)(const void *state);         /* what does not hold; NULL: all does */
};

/* From the state that steps() was called for. `how` is a literal. */
void search_reach(struct search *s, const char *how, const void *next);
/* False for the one that was taken away. */
bool rule_holds(const struct search *s, unsigned rule);

/* True when all is as it must be: clean with every rule, broken without any of them. Prints what it finds. */
MUST_USE bool model_check(const struct model *m);

extern const struct model lease_model;
extern const struct model group_model;
extern const struct model takeover_model;
