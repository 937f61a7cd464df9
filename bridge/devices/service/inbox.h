#pragma once
/*
 * inbox.h - the commands of a cluster on their way to the device's owner, in the table DEVICE_INBOX.
 *
 *   any node: inbox_put() ──► row ──► the owner: commands_receive() ──► the answer is stored ──► inbox_finish()
 *
 *   key      "c" | device | NUL | log index, number and node of its arrival, as text
 *   value    layout:1 (1) | due:8 | published:8 | retained:1 | is_link:1 | is_resent:1 | the texts of struct intake, each with length:4
 *
 * A row stays until its answer is stored, so the next owner takes what the last one has left. It may thus be taken twice, and
 * only command_log.h prevents a second write. If the device has no owner when a command is due, the leader of the tables takes it,
 * and answers that it has expired. The table's other keys belong to command_log.c.
 *
 * A writer of writers.h waits on the node that took its command. The owner tells it the answer with the row "a" | key, which one
 * commit puts and deletes, so that only the table's watchers see it.
 *
 * Threads    the service's worker; inbox_watch(): main.
 */
#include "bridge/devices/service/intake.h"
#include "cluster/tables/tables.h"

/* For the hook store_ready. */
void inbox_watch(struct broker *b);
/* NULL, or why no command can be put now. */
const char *inbox_problem(void);
/* For a command with a proved sender. It outlasts elections. done() follows on this worker. Takes over in->receiver. */
void inbox_put(struct intake *in, int64_t due_unix_ms, tables_done_fn *done, void *arg);
/* The name of the node that has put the row. */
struct view inbox_sender_node(const struct inbox_row *row);
/* For the receiver that inbox_put() has kept. */
void inbox_send_answer(const struct inbox_row *row, const json_t *answer);
/* Ends a row that was taken. Without an answer, it stays in the table, and is taken again. */
void inbox_finish(struct inbox_row *row, bool is_answered);
/* Whether this node works on a command of the device; NULL: of any. */
bool inbox_has_taken(const char *device);
/* Once a second. */
void inbox_tick(void);
/* The receivers that still wait get `unknown`. */
void inbox_stop(void);
