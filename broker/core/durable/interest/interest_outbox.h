#pragma once
/*
 * interest_outbox.h - what goes to other nodes at the end of a turn: a buffer for each. All zero is empty.
 *
 * Ownership  embedded; a buffer is good until the next site comes.
 * Threads    one.
 */
#include "broker/lib/base/buffer.h"

struct outgoing {
    uint64_t      site;
    struct buffer bytes;
};

struct interest_outbox {
    struct outgoing *all;    /* one for each site that was ever written to */
    unsigned         count;
};

struct buffer *interest_outbox_to(struct interest_outbox *o, uint64_t site);
void           interest_outbox_fini(struct interest_outbox *o);
