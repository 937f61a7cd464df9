#pragma once
/*
 * cursor_schedule.h - which of a session's cursors sends or reads next, within the client's budget of bytes.
 *
 * A cursor with waiting messages is on the list of what it waits for, so a push, a read or an acknowledgement visits only the
 * cursors that it lets go on.
 *
 *   IDLE ──push──► DUE ──no room──► FOR_WINDOW, FOR_SOCKET ──all sent──► IDLE or FOR_READ
 *     │             ▲
 *     └─► FOR_READ ─┴─ STALLED (its read is under way, or it is too far ahead of its acknowledgements)
 *                         └─► FOR_BIG_ACK, FOR_TICK (the read stopped at a big message)
 *
 * Half of memory_client_budget() is for the inflight window. Cursors read ahead while they and the queue hold less than a quarter,
 * and a read that arrives when they hold half is discarded. Whatever a cursor does not hold is still in the log.
 * The window's half does not count its largest straggler (cursor_stragglers.h), so one open message of any size leaves it open.
 *
 * Ownership  embedded in struct durable_session.
 * Threads    the session's worker.
 */
#include "broker/lib/base/list.h"

struct durable_cursor;
struct durable_session;

enum cursor_wait {
    CURSOR_DUE,
    CURSOR_FOR_WINDOW,
    CURSOR_FOR_SOCKET,
    CURSOR_FOR_READ,
    CURSOR_FOR_BIG_ACK,
    CURSOR_FOR_TICK,
    CURSOR_STALLED,
    CURSOR_IDLE, /* on no list */
};

/* Why the session cannot go on without the next message of one cursor. */
enum cursor_need { NEEDED_TO_SEND, NEEDED_TO_DROP, CURSOR_NEEDS };

struct cursor_schedule {
    struct list            waiting[CURSOR_IDLE]; /* by enum cursor_wait */
    struct durable_cursor *needed[CURSOR_NEEDS]; /* these keep their messages beyond the budget; or NULL */
    size_t                 held_bytes;
    size_t                 window_bytes;
    uint32_t               read_bytes;    /* what a read is expected to bring */
    uint32_t               read_active_s; /* when a read last began or ended, as worker.now_s */
    uint16_t               reads;         /* under way, of this generation */
    uint16_t               read_generation;
    uint16_t               uncounted_id;  /* packet identifier of the straggler that the window's budget leaves out; or 0 */
};

void cursor_schedule_init(struct cursor_schedule *schedule);
/* Puts the cursor on the right list. Call it after any change of its position, its messages or its read. */
void cursor_reschedule(struct durable_cursor *c);
/* Calls fn, which must not reschedule, for each cursor with waiting messages. */
void cursors_each_waiting(const struct durable_session *ds, void (*fn)(struct durable_cursor *c, void *arg), void *arg);

/* Sends what the cursors hold, as far as the client has room. */
void cursors_send(struct durable_session *ds);
/* Starts as many reads as the budget allows. */
void cursors_read_ahead(struct durable_session *ds);
/* At the tick after ds->later was linked: reads that found no room or no disk may be repeated. */
void cursors_retry_reads(struct durable_session *ds);
/* Sends and reads for this cursor alone. */
void cursor_pump(struct durable_cursor *c);
/* Reads for a cursor that holds nothing, whatever the others hold. */
void cursor_read_needed(struct durable_cursor *c, enum cursor_need why);

/* Whether the budget has room for more messages that cannot be sent yet. */
bool cursors_may_hold_more(const struct durable_session *ds);
/* Whether another read may begin beside those under way. If not, the session is pumped again. */
bool cursors_may_start_read(struct durable_session *ds);
/* Counts a read. Returns the generation to pass when it ends. */
uint16_t cursors_read_began(struct durable_session *ds);
void     cursors_read_ended(struct durable_session *ds, uint16_t generation, size_t bytes);
/* Releases the cursor's messages if the other cursors have used up the budget. */
void cursor_keep_budget(struct durable_cursor *c);
