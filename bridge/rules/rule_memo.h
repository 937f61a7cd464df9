#pragma once
/*
 * rule_memo.h - the rules of the topics that a worker saw last: machines publish to the same ones again and again, and for those
 * the index (rule_index.h) is asked once.
 *
 * Ownership  rules are borrowed. They are good for the set of this number only, and nothing is found for another one.
 * Threads    each has a memo of its own, and calls rule_memo_end() in the end.
 */
#include "broker/lib/base/view.h"

struct rule;

enum { MEMO_RULES = 4 };    /* a topic with more of them is not remembered */

/* How many rules the topic has, copied to `rules`, which has room for MEMO_RULES. -1: nobody knows. topic_hash: the message's. */
int  rule_memo_find(uint64_t set, struct view topic, uint64_t topic_hash, struct rule **rules);
void rule_memo_keep(uint64_t set, struct view topic, uint64_t topic_hash, struct rule *const *rules, size_t count);
void rule_memo_end(void);
