#pragma once
/*
 * delayed_fire.h - publishes the delayed messages of the log that are due (sessions.md §7.11).
 *
 * FIRE has the same effect on every replica, so it cannot ask about bans. The leader first reviews the messages that
 * are due (delayed_review.h), removes those whose sender has lost its access, and names the allowed ones in FIRE. Below
 * feature level 12, FIRE names none and stops before the first postponed message. A shard has one such round at a time.
 *
 * Threads    worker 0, once a second.
 */
struct worker;

void delayed_fire_tick(struct worker *w);
