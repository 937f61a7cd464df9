#pragma once
/*
 * group_word.h - what nodes say to one another about the shared groups that are in the log.
 *
 *   desk (group_desk.h)                       the node of a member (group_served.h)
 *        ── ASK ───────────────────────────►
 *        ◄─ MEMBER ... HOLDS ... TOLD ──────   each of its workers
 *        ── GIVE, with the message ────────►
 *        ◄─ DONE, or BACK ──────────────────
 *        ◄─ MEMBER, LEFT ───────────────────   when that changes
 *
 * A desk speaks to its own node in the same way. Words of one worker reach the same
 * worker in their order, unless they come with a message of megabytes; while the link
 * is up none is lost, and with it all are that were under way.
 *
 * Threads    a worker's. May be said with locks of groups held: nothing is heard before the next turn.
 */
#include "broker/lib/base/view.h"

struct message;
struct worker;

/* On the wire: never give one a second meaning. */
enum group_word_kind {
    WORD_ASK = 1,    /* who are your members, and what do they have? */
    WORD_GIVE = 2,
    WORD_MEMBER = 3,
    WORD_LEFT = 4,
    WORD_HOLDS = 5,
    WORD_TOLD = 6,
    WORD_DONE = 7,
    WORD_BACK = 8,
};

struct group_word {
    uint8_t  kind;        /* enum group_word_kind */
    bool     flag;        /* MEMBER: its client is connected; BACK: it has no room; DONE: the log is to be told */
    uint16_t
        room; /* MEMBER: what it may have at once; TOLD: so many workers answer; GIVE: 1 + shared_publisher(), or 0 */
    uint16_t shard;       /* of the message */
    uint64_t group;       /* shared_group.log_name */
    uint64_t member;      /* shared_member.id there */
    uint64_t fid;         /* MEMBER: shared_member.client_hash */
    uint64_t n;           /* ASK and its answers: the question's number, or 0 */
    uint64_t assigned;    /* group_entry.assigned; ASK: the term in which the desk's node leads the group's shard;
                           * MEMBER: shared_member.publishers, so that a new desk keeps the picks of a sticky group */
};

/* Takes no reference of m, which may be NULL. */
void group_tell(struct worker *w, uint64_t site, const struct group_word *word, struct message *m);
/* One that came over a link; false: malformed. */
MUST_USE bool group_heard(struct worker *w, uint64_t from, struct view word, struct message *m);
