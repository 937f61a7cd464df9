/* error_policy.c - see error_policy.h. */
#include "bridge/delivery/error_policy.h"

#include "broker/lib/base/backoff.h"

enum {
    EARLY_ATTEMPTS = 4,    /* these may be a short fault of the server, so nothing counts as evidence yet */
    STRIKES_MAX = 4,
    STALLED_AFTER = EARLY_ATTEMPTS + STRIKES_MAX,
    /* Rejections of the record and acceptances of others. A server that fails half of all requests gives so many once in 2^24. */
    OBSERVATIONS_MIN = 24,
    UNRELIABLE_FACTOR = 12,    /* strikes for each rejection that a good record has had */
    EXTRA_STRIKES_MAX = 200,   /* a server that fails 90 % of all requests gives so many once in 10^9 */
    UNRELIABLE_MS = 10 * 60 * 1000,
    RETRY_MS = 100,            /* doubles three times */
    STALLED_RETRY_MS = 2000,
};

static bool is_stalled(const struct suspicion *s)
{
    return s->_without_evidence >= STALLED_AFTER;
}

/* An unreliable server may fail completely next, so one acceptance supports only half of the strikes. */
static bool has_evidence(struct suspicion *s, const struct rejection *r)
{
    bool accepted_meanwhile = r->before.count > s->_accepted_before;
    bool overtaken = r->n < r->before.newest_n && !r->newer_waits;

    if (s->rejections <= EARLY_ATTEMPTS)
        return false;
    if (s->_extra_strikes == 0)
        return s->_strikes > 0 || accepted_meanwhile || overtaken;
    if (accepted_meanwhile || (overtaken && r->window_is_full))
        s->_supported_strikes = s->_strikes + (STRIKES_MAX + s->_extra_strikes + 1) / 2;
    return s->_strikes < s->_supported_strikes;
}

void policy_note_accepted(struct error_policy *p, uint64_t n, uint64_t key_hash)
{
    uint64_t *suspect = &p->_suspect_keys[key_hash % POLICY_SUSPECT_KEYS];

    p->accepted.count++;
    p->accepted.newest_n = max_u64(p->accepted.newest_n, n);
    if (*suspect == key_hash)
        *suspect = 0;
}

void policy_note_recovered(struct error_policy *p, const struct suspicion *s, uint64_t now_ms)
{
    if (is_stalled(s))    /* the end of an outage */
        return;
    if (now_ms >= p->_unreliable_until_ms)
        p->_longest_run = 0;
    p->_longest_run = max_u32(p->_longest_run, min_u32(s->rejections, EARLY_ATTEMPTS + s->_strikes));
    p->_unreliable_until_ms = now_ms + UNRELIABLE_MS;
}

static bool is_proven_bad(const struct suspicion *s, const struct rejection *r)
{
    return s->_strikes >= STRIKES_MAX + s->_extra_strikes &&
           s->rejections + (r->before.count - s->_accepted_at_first) >= OBSERVATIONS_MIN;
}

enum policy_verdict policy_judge(struct error_policy *p, struct suspicion *s, const struct rejection *r)
{
    uint64_t *suspect = &p->_suspect_keys[r->key_hash % POLICY_SUSPECT_KEYS];

    if (s->rejections++ == 0)
        s->_accepted_at_first = r->before.count;
    if (r->now_ms < p->_unreliable_until_ms)
        s->_extra_strikes = min_u32(OBSERVATIONS_MIN + UNRELIABLE_FACTOR * p->_longest_run, EXTRA_STRIKES_MAX);
    else if (r->before.count > s->_accepted_before)
        s->_extra_strikes = 0;
    if (has_evidence(s, r)) {
        s->_strikes++;
        s->_without_evidence = 0;
    } else {
        s->_without_evidence++;
    }
    s->_accepted_before = r->before.count;
    if (is_proven_bad(s, r) || (*suspect == r->key_hash && r->n < r->before.newest_n && s->_extra_strikes == 0)) {
        *suspect = r->key_hash;
        return POLICY_DEAD_LETTER;
    }
    if (is_stalled(s)) {
        s->due_ms = r->now_ms + STALLED_RETRY_MS;
        return POLICY_STALLED;
    }
    if (s->_strikes >= STRIKES_MAX)
        s->due_ms = r->now_ms + POLICY_QUICK_RETRY_MS;
    else
        s->due_ms =
            r->now_ms + backoff_ms(s->_strikes ? s->_strikes : s->rejections - 1, RETRY_MS, UINT64_C(8) * RETRY_MS);
    return POLICY_RETRY;
}

bool policy_suspects_key(const struct error_policy *p, uint64_t key_hash)
{
    return p->_suspect_keys[key_hash % POLICY_SUSPECT_KEYS] == key_hash;
}

bool policy_is_due(const struct error_policy *p, const struct suspicion *s, uint64_t now_ms)
{
    return now_ms >= s->due_ms || (is_stalled(s) && p->accepted.count > s->_accepted_before);
}
