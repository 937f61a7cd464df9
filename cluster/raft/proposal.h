#pragma once
/*
 * proposal.h - commands on their way through consensus and back.
 *
 *   proposer ──letter──► consensus thread ──in an entry──► state thread ──letter──► proposer
 *              └── refused or in doubt: straight back from the consensus thread ───────┘
 *
 * A proposal is one or more commands for one group that stand together: they
 * get consecutive positions of one entry, or none of them is taken.
 *
 * Ownership  the proposer's again when `answered` is opened; until then nobody
 *            may touch it or what it points to. Commands are copied when the
 *            entry is packed; answers are written before the letter is posted.
 * Threads    consensus_propose() from any; `answered` runs where reply_to is drained.
 */
#include "broker/lib/base/mailbox.h"
#include "storage/state/state_machine.h"

enum {
    ENTRY_HEAD = 7,                               /* version u8, time u48 */
    COMMAND_HEAD = 4,                             /* length u32 */
    ENTRY_MAX = 1024 * 1024,                      /* bytes of one entry, its head included */
    PROPOSAL_MAX = ENTRY_MAX - ENTRY_HEAD,        /* bytes of one proposal's commands, their heads included */
    ENTRY_COMMANDS_MAX = UINT16_MAX,
};

struct proposal {
    struct letter    letter;
    struct proposal *next;         /* of the same entry, in its order; the group's until answered */
    uint16_t         group;
    uint16_t         count;        /* commands, at least 1 */
    struct view      commands;     /* as state_machine.h draws them, one behind the other; <= PROPOSAL_MAX */
    struct answer   *answers;      /* [count], the proposer's memory; NULL: it does not want them */
    bool             again;        /* it may be applied twice: between nodes it is offered to each new leader, and ends with
                                    * ST_OK, ST_LIMIT or, when this node stops, ST_CLOSED or ST_IN_DOUBT */

    /* How it ended:
     *   ST_OK        applied; index is that of its entry, answers are filled
     *   ST_AGAIN     certainly not taken: no leader here, or not yet; propose to who leads
     *   ST_IN_DOUBT  leadership was lost while it was under way: it may or may not be applied later
     *   ST_CLOSED    certainly not taken: this node stops
     *   ST_LIMIT     certainly not taken: larger than an entry */
    enum status      status;
    uint64_t         index;

    struct mailbox  *reply_to;
    void (*answered)(struct letter *l, void *owner);    /* l is &letter */
};

static inline struct proposal *proposal_of(struct letter *l)
{
    return CONTAINER_OF(l, struct proposal, letter);
}

/* Some in their order, by `next`. */
struct proposals {
    struct proposal *first;
    struct proposal *last;
};

static inline void proposals_push(struct proposals *c, struct proposal *p)
{
    p->next = NULL;
    if (c->last)
        c->last->next = p;
    else
        c->first = p;
    c->last = p;
}
