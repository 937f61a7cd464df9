/* error_policy.c - see error_policy.h. */
#include "bridge/delivery/error_policy.h"

enum {
    EARLY_ATTEMPTS = 4,    /* these may be a short fault of the server, so nothing counts as evidence yet */
    STRIKES_MAX = 4,
    STALLED_AFTER = EARLY_ATTEMPTS + STRIKES_MAX,
    RETRY_MS = 100,        /* doubles three times */
    STALLED_RETRY_MS = 2000,
};

static bool is_stalled(const struct suspicion *s)
{
    return s->rejections >= STALLED_AFTER && s->_strikes == 0;
}

static bool has_evidence(const struct suspicion *s, const struct rejection *r)
{
    bool accepted_meanwhile = r->before.count > s->_accepted_before;
    bool overtaken = r->n < r->before.newest_n;

    return s->rejections > EARLY_ATTEMPTS && (s->_strikes > 0 || accepted_meanwhile || (overtaken && !r->newer_waits));
}

void policy_note_accepted(struct error_policy *p, uint64_t n, uint64_t key_hash)
{
    uint64_t *suspect = &p->_suspect_keys[key_hash % POLICY_SUSPECT_KEYS];

    p->accepted.count++;
    p->accepted.newest_n = max_u64(p->accepted.newest_n, n);
    if (*suspect == key_hash)
        *suspect = 0;
}

enum policy_verdict policy_judge(struct error_policy *p, struct suspicion *s, const struct rejection *r)
{
    uint64_t *suspect = &p->_suspect_keys[r->key_hash % POLICY_SUSPECT_KEYS];

    s->rejections++;
    s->_strikes += has_evidence(s, r);
    s->_accepted_before = r->before.count;
    if (s->_strikes >= STRIKES_MAX || (*suspect == r->key_hash && r->n < r->before.newest_n)) {
        *suspect = r->key_hash;
        return POLICY_DEAD_LETTER;
    }
    if (is_stalled(s)) {
        s->due_ms = r->now_ms + STALLED_RETRY_MS;
        return POLICY_STALLED;
    }
    s->due_ms = r->now_ms + ((uint64_t)RETRY_MS << min_u32(s->_strikes ? s->_strikes : s->rejections - 1, 3));
    return POLICY_RETRY;
}

bool policy_is_due(const struct error_policy *p, const struct suspicion *s, uint64_t now_ms)
{
    return now_ms >= s->due_ms || (is_stalled(s) && p->accepted.count > s->_accepted_before);
}
