#pragma once
/*
 * replies.h - proposals on their way back: gathered by mailbox, one chain and
 * at most one wake-up for each.
 *
 * Threads    one: whoever gathers.
 */
#include "cluster/raft/proposal.h"

enum { REPLY_BOXES = 32 };

struct reply_chain {
    struct mailbox     *to;
    struct letter_chain letters;
};

struct replies {
    struct reply_chain chains[REPLY_BOXES];
    unsigned           count;
};

/* p->status is set. The proposer may have it any time from now on. */
void replies_add(struct replies *r, struct proposal *p);
/* Posts what was gathered. */
void replies_flush(struct replies *r);
