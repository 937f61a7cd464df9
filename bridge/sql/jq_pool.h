#pragma once
/*
 * jq_pool.h - programs of jq, run by processes of their own.
 *
 *   thread ── program, JSON, milliseconds ──► "mainspring-jq": jq_serve.c, libjq
 *      ▲                                          │
 *      └───────────── results as a list ◄─────────┘
 *
 * libjq can neither be told to stop nor how much memory it may take, and a program of one line can want all of both.
 * So it runs where the system ends it: after so much processor time, and at JQ_MEMORY. A process that ended so is
 * replaced at the next call; the others wait for work, one for each caller that there was at one time.
 *
 * Threads    any that may wait, so no worker (rule_slow.h).
 */
#include "broker/lib/base/buffer.h"
#include "broker/lib/base/status.h"

#define JQ_MEMORY (256 * MIB)

/* From now on programs can be run, by this program called by another name. Thread: main. */
void jq_pool_open(void);
/* Ends them all, also those that somebody waits for. */
void jq_pool_close(void);
/* Processor time for a program that asks for no other; compiling, once in each process, has a second of its own. */
void jq_pool_set_timeout(uint64_t ms);

/* `out` gets the results as a JSON list of at most max_bytes; timeout_ms 0: as set. ST_INVALID: `error` says what jq thinks
 * of it. ST_BUSY: it took too long, or too much. ST_CLOSED: server_wait_unless() had it end. */
MUST_USE enum status jq_run(struct view program, struct view json, uint64_t timeout_ms, size_t max_bytes,
                            struct buffer *out, char *error, size_t error_size);

/* The process itself: answers what comes on descriptor 0 until that ends. Returns the exit code. */
int jq_serve(void);
/* One program on one value, as the process runs it. False: *out is the reason. */
bool jq_answer(struct view program, struct view json, struct buffer *out);
/* Frees the programs that are kept for the next call. */
void jq_forget(void);
