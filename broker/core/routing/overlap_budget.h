#pragma once
/*
 * overlap_budget.h - bounds the work for messages that match very many filters.
 *
 * Reads and mailboxes are limited by bytes and by messages, but a message costs one delivery for each filter that it matches. This
 * budget counts the matches of such messages: those of the worker's current turn, and those that wait in any worker's mailbox.
 *
 *   half of the budget   for one second, the clients with those filters give up their surplus copies (overlap_copies.h)
 *   all of it            the source of the messages pauses: a client or a link is not read, and the batches of another node wait
 *
 * While most copies are surplus, the number of these messages has a budget too, whose pauses are short. The clients give up
 * their surplus copies for as long as these pauses recur.
 *
 * Threads    any worker.
 * Units      monotonic milliseconds.
 */
#include "broker/lib/base/base.h"

enum { OVERLAP_MIN_FILTERS = 32 }; /* a message that matches fewer is not counted */

/* This worker has routed the message. */
void overlap_budget_spend(unsigned matches, uint64_t now_ms);
/* The message goes to another worker, which then calls overlap_budget_delivered(). */
void overlap_budget_posted(unsigned matches);
void overlap_budget_delivered(unsigned matches);

/* Whether surplus copies are to be dropped. */
MUST_USE bool overlap_budget_is_tight(uint64_t now_ms);
/* So many of a message's copies on one worker were surplus. */
void overlap_budget_note_surplus(unsigned surplus, unsigned copies, uint64_t now_ms);
/* How long the source of a counted message must pause; 0: it may go on. */
unsigned overlap_budget_pause_ms(uint64_t now_ms);
void     overlap_budget_turn_end(void);
