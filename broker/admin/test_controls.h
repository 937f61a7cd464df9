#pragma once
/*
 * test_controls.h - commands on ctl.sock that let a test wait for the broker instead of for time to pass.
 *
 *   test barrier            returns when every worker has handled its input and flushed session progress, and all that
 *                           this node proposed is applied
 *   test catch-up           the same, and this node has applied what any node committed before
 *   test advance-clock MS   moves the clocks of clock.h forward and runs the timers that are due
 *   test jump-clock MS      only moves the clocks; for a broker that is stuck, where no barrier returns
 *   test is-settled         prints 1 if this node has all the votes that the current members place with it, or else 0
 *   test timeout-scale      prints the factor of the failure detectors (clock.h)
 *
 * Only builds with MAINSPRING_TEST_CONTROLS have these commands; `ctl help` does not list them.
 *
 * Threads    a handler of the admin server: it may wait.
 */
#include "broker/lib/base/buffer.h"

struct broker;

/* Each of `words` ends with a NUL. Returns false, and writes nothing, if they are not a test command. */
MUST_USE bool test_controls_answer(struct broker *b, struct view words, struct buffer *text, int *exit_code);
