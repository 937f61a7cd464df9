#pragma once
/*
 * command_log.h - the ids of commands and their results, in the table DEVICE_COMMANDS.
 *
 *   key      device | NUL | id
 *   value    layout:1 (1) | result:1 | exp:8 | recorded:8 | text          little-endian; times in ms since 1970
 *
 * The result is an enum command_result, or 255 from before the write until its result is known. The text is then the
 * command's audit record, and afterwards its output (command_writes.h).
 *
 * A row stays for a day, and at least until its command has expired. If the table is nearly full, the second is enough.
 *
 * In a cluster, an old and a new owner may work on the same id. Conditions on the rows decide between them: the first to record an
 * id may write, and the first result stays. For the latter, a pending id also has the row "p" | key in DEVICE_INBOX.
 *
 * Threads    the service's worker.
 */
#include "bridge/devices/value.h"
#include "broker/lib/base/status.h"

struct command_row {
    bool                is_pending;
    enum command_result result; /* COMMAND_UNKNOWN while it is pending */
    int64_t             exp_ms;
    struct view         text;
};

/* NULL, or why no new id can be recorded now. */
const char *command_log_problem(void);
/* The row's text lies in `storage`. */
MUST_USE bool command_log_find(struct view key, struct buffer *storage, struct command_row *out);
/* done() follows on this worker; ST_OK: the row is on disk. */
void command_log_put(struct view key, const struct command_row                   *row,
                     void (*done)(void *arg, enum status st, void *worker), void *arg);
/* As that, for the first row of an id, and for the result of a pending one. ST_EXISTS, ST_NOT_FOUND: another node was first, or
 * an election has repeated this request. */
void command_log_begin(struct view key, const struct command_row *row,
                       void (*done)(void *arg, enum status st, void *worker), void *arg);
void command_log_settle(struct view key, const struct command_row *row,
                        void (*done)(void *arg, enum status st, void *worker), void *arg);
/* A node of the cluster has recorded the id, and none has recorded its result. */
bool command_log_is_unsettled(struct view key);
/* The first start after the last restore, in ms since 1970; 0: there was none. */
int64_t command_log_restored_ms(void);
/* A list of the keys of the pending rows, as JSON strings. */
json_t *command_log_pending(void);
/* Once a second: deletes the rows that are no longer needed. */
void command_log_tick(void);
