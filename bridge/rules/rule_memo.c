/* rule_memo.c - see rule_memo.h. A table without chains: a topic takes the place of the one before it there. */
#include "bridge/rules/rule_memo.h"

#include <stdlib.h>

#include "broker/lib/base/mem.h"

enum { PLACES = 1024, TOPIC_MAX = 79 };

/* Two cache lines. */
struct remembered {
    uint64_t     set;    /* 0: nothing is here */
    struct rule *rules[MEMO_RULES];
    uint8_t      count, topic_len;
    char         topic[TOPIC_MAX];
};

static _Thread_local struct remembered *memo;

int rule_memo_find(uint64_t set, struct view topic, uint64_t topic_hash, struct rule **rules)
{
    const struct remembered *r;

    if (UNLIKELY(!memo) || topic.len > TOPIC_MAX)
        return -1;
    r = &memo[topic_hash % PLACES];
    if (r->set != set || !view_eq(topic, (struct view){ r->topic, r->topic_len }))
        return -1;
    for (int i = 0; i < r->count; i++)
        rules[i] = r->rules[i];
    return r->count;
}

void rule_memo_keep(uint64_t set, struct view topic, uint64_t topic_hash, struct rule *const *rules, size_t count)
{
    struct remembered *r;

    if (count > MEMO_RULES || topic.len == 0 || topic.len > TOPIC_MAX)
        return;
    if (!memo)
        memo = mem_zalloc(PLACES * sizeof(*memo));
    r = &memo[topic_hash % PLACES];
    r->set = set;
    r->count = (uint8_t)count;
    r->topic_len = (uint8_t)topic.len;
    memcpy(r->topic, topic.p, topic.len);
    for (size_t i = 0; i < count; i++)
        r->rules[i] = rules[i];
}

void rule_memo_end(void)
{
    free(memo);
    memo = NULL;
}
