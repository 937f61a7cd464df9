#pragma once
/*
 * handover.h - a node that is evacuated, or leaves the cluster, gives its local queues to another one.
 *
 *   queue ── read ──► handover.c ═══ LINK_RECORDS ═══► intake.c ──► the queue of that name there
 *     ▲── done with ◄─────────────── LINK_RECORDED ◄────────────────────┘ on disk
 *
 * Its senders stand aside as long as somebody takes the records; else they go on. A
 * batch goes when the one before it is on disk there, so records keep their order. One that is not answered, as the
 * link was lost or the node hangs, goes again, to another node if there is one: up to BATCH_BYTES of records, or one that is
 * larger, come twice then. Those that lie aside go, too.
 *
 * Threads    start, stop: main, while the workers run. The rest: any.
 */
#include "broker/core/peers/node_ask.h"
#include "cluster/raft/proposal.h"

struct broker;

/* A larger dead letter does not fit into one command with its reason, and moves as a waiting record. */
enum { DEAD_LETTER_MOVE_MAX = PROPOSAL_MAX - 128 * 1024 };

/* Gives and takes from now on. On a lone node there is nothing to do. */
void handover_start(struct broker *b);
void handover_stop(void);
/* Another node gets what is in the queues: who sends from them is to stop, and says so in sink.sending. */
bool handover_is_on(void);

/* ---- intake.c: the other end ---- */

/*
 * question: what1, then of RECORDS   queue2 name, { len4 record } ...
 *                          ASIDE     queue2 name, a failure as queue_put_aside() has it
 *                          HELLO     nothing: is there somebody?
 *                          READ      a request of queue_export.c, which has its own answer
 *                          COUNT     nothing; local_records.h has the answer
 *                          ALARMS    nothing; bridge/azure/alarm_feed.c answers with JSON
 *                          SPARKPLUG a question of bridge/edge_node/reporter.c, which has its own answer
 * answer:   a byte, enum intake_answer; an empty one: nobody yet, or no longer
 */
enum intake_question { INTAKE_HELLO = 1, INTAKE_RECORDS, INTAKE_ASIDE, INTAKE_READ, INTAKE_COUNT, INTAKE_ALARMS, INTAKE_SPARKPLUG, INTAKE_QUESTIONS };
enum intake_answer { INTAKE_NOBODY, INTAKE_TAKEN, INTAKE_FULL };

/* `serve` answers that question; its context is the broker. Thread: main, before intake_start(). */
void intake_set_server(enum intake_question what, node_serve_fn *serve);
void intake_start(struct broker *b);
void intake_stop(struct broker *b);
