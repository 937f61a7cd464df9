#pragma once
/*
 * drop_count.h - what limits have dropped, so that an export can say what it has missed.
 *
 * Threads    any.
 */
#include <stdint.h>

/* On this node so far: from sessions, groups, streams, queues and the queues of actions. A reset of the metrics lowers it. */
uint64_t drop_count_total(void);
