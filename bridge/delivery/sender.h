#pragma once
/*
 * sender.h - what empties a sink: a loop on the thread of its link.
 *
 *   queue ── read ──► [ window: done . done . again . again . new ... ] ── send ──► server
 *                       └── the done ones at its front leave the queue ──► on disk
 *
 * Sent again after a crash is at most what was on its way in the last two batches.
 * Records of equal keys keep their order: one that waits holds back those behind it.
 *
 * Nothing is dropped but by a limit that somebody wrote down; what the server refuses
 * for good lies aside with the reason, or goes to the action's fallback.
 *
 * Threads    the link's.
 */
struct conduit;

/* For conduit_start(); owner is the struct sink. */
void sender_run(struct conduit *l);
