#pragma once
/*
 * sender.h - what empties a sink: the steps of its link.
 *
 *   queue ── read ──► [ window: done . done . again . again . new ... ] ── send ──► server
 *                       └── the done ones at its front leave the queue ──► on disk
 *
 * A crash repeats the last two batches (one of a replicated queue), and what was delivered behind a record that is being retried.
 * Records of equal keys keep their order. A rejected record holds back its own key only: error_policy.h.
 *
 * Nothing is dropped but by a limit that somebody wrote down; what the server refuses
 * for good lies aside with the reason, or goes to the action's fallback.
 *
 * Threads    the link's.
 */
#include <stdint.h>

struct conduit;

/* For conduit_start(); owner is the struct sink. */
uint64_t sender_step(struct conduit *l);
