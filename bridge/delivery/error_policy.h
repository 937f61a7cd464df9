#pragma once
/*
 * error_policy.h - decides whether a rejection is the fault of the record or of the server.
 *
 * HTTP 404 or 500, or a connection that ends, may mean either (DELIVERY_DOUBTED). Such a record is retried, and only its
 * own key waits for it. It becomes a dead letter when it keeps failing and there is evidence that the server works:
 *
 *   - the server accepted another record between two late attempts at this one; or
 *   - the server accepted a record that was queued later, and no record behind that one is waiting.
 *
 * After a dead letter, a rejected record of the same key needs no further attempts if a later record was accepted, so a
 * device that sends only bad records cannot fill the queue. Without evidence the action is stalled and nothing is given up.
 *
 * A record that succeeds on a retry shows that the server fails good records too. For the next ten minutes a dead letter
 * needs many times the rejections that such a record had, and a second acceptance halfway. No key is given up early.
 *
 * Ownership  both structs are embedded and start as all zero.
 * Threads    the sender's.
 */
#include "broker/lib/base/base.h"

enum {
    POLICY_SUSPECT_KEYS = 256,
    POLICY_QUICK_RETRY_MS = 20, /* once there is evidence, and only the number of attempts is missing */
};

/* What the server has accepted so far. */
struct acceptance {
    uint64_t count;
    uint64_t newest_n;    /* the highest record number */
};

struct error_policy {
    struct acceptance accepted;
    uint64_t          _suspect_keys[POLICY_SUSPECT_KEYS];    /* hashes of keys whose last record became a dead letter */
    uint64_t          _unreliable_until_ms;
    uint32_t          _longest_run;    /* rejections of a record that was then accepted */
};

/* The history of one record. */
struct suspicion {
    uint32_t rejections;
    uint32_t _strikes;            /* rejections since there is evidence */
    uint32_t _extra_strikes;      /* needed because the server is unreliable */
    uint32_t _supported_strikes;  /* how many the last acceptance of an unreliable server allows */
    uint32_t _without_evidence;   /* rejections in a row that were no strike */
    uint64_t _accepted_at_first;  /* acceptance.count before the first rejection */
    uint64_t _accepted_before;    /* acceptance.count before the last attempt */
    uint64_t due_ms;              /* monotonic: the next attempt */
};

struct rejection {
    uint64_t          n, key_hash;
    struct acceptance before;        /* before the attempt: a server may fail or recover in the middle of a batch */
    bool              newer_waits;   /* a record behind before.newest_n is not settled */
    bool              window_is_full;    /* no further record can be sent before this one is settled */
    uint64_t          now_ms;
};

enum policy_verdict { POLICY_RETRY, POLICY_STALLED, POLICY_DEAD_LETTER };

void                policy_note_accepted(struct error_policy *p, uint64_t n, uint64_t key_hash);
/* The server accepted a record that it had rejected. */
void                policy_note_recovered(struct error_policy *p, const struct suspicion *s, uint64_t now_ms);
enum policy_verdict policy_judge(struct error_policy *p, struct suspicion *s, const struct rejection *r);
/* Whether the last record of this key became a dead letter. */
bool policy_suspects_key(const struct error_policy *p, uint64_t key_hash);
/* Whether the record is to be tried again now. */
bool policy_is_due(const struct error_policy *p, const struct suspicion *s, uint64_t now_ms);
