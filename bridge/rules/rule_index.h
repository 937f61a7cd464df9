#pragma once
/*
 * rule_index.h - which rules want a topic: a trie of the filters behind FROM.
 *
 * All branches lie in one hash table, by parent and level, so a topic that no
 * rule wants costs one look-up for each of its first levels that are there.
 * Built once for a set of rules, then read-only.
 *
 * Ownership  rule_index_new() returns it; rules are borrowed.
 * Threads    any, once built.
 */
#include "broker/lib/base/view.h"

struct rule;
struct rule_index;

struct rule_index *rule_index_new(void);
void rule_index_free(struct rule_index *x);
/* The filter must outlive the index. */
void rule_index_add(struct rule_index *x, struct view filter, struct rule *r);

/* Called once for each filter that matches: twice for a rule with two of them. */
typedef void rule_found_fn(void *arg, struct rule *r);
void rule_index_match(const struct rule_index *x, struct view topic, rule_found_fn *found, void *arg);
