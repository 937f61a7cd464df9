#pragma once
/*
 * row_query.h - ASK_IS_THERE (session_far.h): the row of a client identifier, from a node that has its shard.
 *
 * Ownership  the views of an answer point into its bytes.
 * Threads    any.
 */
#include "storage/shard/client/client_shard.h"

struct row_answer {
    bool found;
    bool is_over;     /* the session has expired, and its row is still there */
    /* sid, epoch, state, owner_site, expiry_s, will, will_delay_s, will_due_ms, attributes and counters. A session whose
     * node counts as gone is LOST here. */
    struct session_row row;
    uint64_t           unrecorded_ms;    /* as in session_attributes, counting a connection that the row still has */
};

/* ends: the asker is about to end the session. */
void row_query_put(struct buffer *question, struct view client_id, bool ends);
/* False: there was no answer. */
MUST_USE bool row_query_read(struct view answer, struct row_answer *out);
