#pragma once
/*
 * shard_far_wait.h - a question about a shard (shard_far.h) from a thread that waits for the answer.
 *
 * Threads    neither a worker nor the state thread.
 */
#include "broker/core/durable/shard_far.h"
#include "broker/lib/base/awaited.h"

struct awaited_question {
    struct far_question question;
    struct awaited      awaited;
};

/* Runs `ask` on the state thread, and waits for that. What it asks of that thread takes one turn, and wakes it only once. */
void far_ask_together(struct durable *d, void (*ask)(struct durable *d, void *arg), void *arg);

/* For several questions at a time. `question` has its shard, kind and bytes; far_await() must follow. */
void far_ask_ahead(struct durable *d, struct awaited_question *a);
/* Then `question` has its status, and with ST_OK the answer. */
void far_await(struct durable *d, struct awaited_question *a);

/* Replaces the question in `bytes` with the answer. ST_CLOSED: none came in time (awaited.h), and `bytes` is empty. */
enum status far_ask_and_wait(struct durable *d, uint16_t shard, enum far_kind kind, struct buffer *bytes);
