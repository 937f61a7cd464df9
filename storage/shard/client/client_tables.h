#pragma once
/*
 * client_tables.h - the tables of a client shard to one another. Internal to
 * client_shard.c, sessions.c, sweeps.c, timers.c, lost.c, subscriptions.c, cursors.c,
 * windows.c and interest.c.
 *
 * A command is read whole before its first row changes: a damaged one changes
 * nothing. Its maker sees to it that it touches at most 500 rows (I16); SWEEP
 * sees to it itself.
 */
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/table.h"
#include "storage/shard/client/client_shard.h"
#include "storage/state/rows.h"
#include "storage/state/state_db.h"

enum { SWEEPS = 16 };

struct client_shard {
    struct rows  *rows;
    uint16_t      shard;
    struct table  moved;      /* struct moved_interest: interest.c */
    const struct client_events *events;    /* never NULL */
    void         *owner;
    struct state_key swept[SWEEPS];    /* by sid: U rows of a session being removed are gone up to here; only saves time */
    uint64_t      first_due_ms;   /* no Z row is due earlier; a search from here passes no old tombstones */
    uint64_t      expired_max;    /* at most so many Y rows are of expired sessions; 0 saves a search through tombstones */
    uint64_t      previous_ms;    /* time of the entry before this one */
};

/* Appends a value's first byte. */
static inline void row_begin(struct buffer *b)
{
    put_le(b, STATE_LAYOUT, 1);
}

/* Ends the process when the row could not be read to where the cursor stands: a rule must not guess. */
static inline void row_check(const struct cursor *c)
{
    if (cursor_failed(c))
        state_db_fatal("read a damaged row", ST_CORRUPT);
}

/* A cursor behind the layout byte. */
static inline struct cursor row_open(struct view value)
{
    struct cursor c = cursor_of(value);

    if (read_le(&c, 1) != STATE_LAYOUT)
        state_db_fatal("read a row of an unknown layout", ST_CORRUPT);
    return c;
}

static inline void row_put(struct client_shard *cs, const struct state_key *key, const struct buffer *value)
{
    rows_put(cs->rows, state_key_view(key), buffer_view(value));
}

/* ---- sessions.c ---- */

/* Is the session what the command means? Otherwise its owner is fenced, and *out says so (I12). */
bool session_admits(struct client_shard *cs, const struct session_ref *s, struct answer *out);
/* The session is there. */
void session_count_subscriptions(struct client_shard *cs, const struct session_ref *s, int by);
/* It stays in memory from now on, wherever its client is. */
void session_keep_in_memory(struct client_shard *cs, const struct session_ref *s);
void session_set_counters(struct client_shard *cs, const struct session_ref *s, struct view counters);
/* Of the table as a whole; listeners are told. */
void sessions_count(struct client_shard *cs, long long sessions, long long subscriptions);
void sessions_tell_count(struct client_shard *cs);
void sessions_tell_gone(struct client_shard *cs);
/* The sid that the next new session gets. */
uint64_t sessions_peek_sid(struct client_shard *cs);

void apply_claim(struct client_shard *cs, const struct apply_context *at, struct cursor *body, struct answer *out);
void apply_detach(struct client_shard *cs, const struct apply_context *at, struct cursor *body, struct answer *out);
void apply_expire(struct client_shard *cs, const struct apply_context *at, struct cursor *body, struct answer *out);
void apply_wdone(struct client_shard *cs, struct cursor *body, struct answer *out);

/* ---- sweeps.c ---- */

#define EXPIRED_UNKNOWN (UINT64_MAX / 2)

/* Call it before the session's row changes. */
void sweep_begin(struct client_shard *cs, struct view client_id, const struct session_row *row, bool has_expired);
/* Tells the listener that work is due, if an expired session waits. */
void sweeps_tell_expired(struct client_shard *cs);
void apply_sweep(struct client_shard *cs, struct cursor *body, struct answer *out);

/* ---- timers.c: only numbers of the rows are read ---- */

/* The session's row was *before, and is *now; NULL: there was none, or is none. */
void timers_change(struct client_shard *cs, struct view client_id, const struct session_row *before,
                   const struct session_row *now);
void timers_tell_next(struct client_shard *cs);
/* When the session ends; UINT64_MAX: never. */
uint64_t session_end_ms(const struct session_row *row);

/* ---- lost.c ---- */

/* Since when its owner is known to be gone, although the row says ATTACHED; 0: it is not. */
uint64_t lost_since(struct client_shard *cs, const struct session_row *row);
void apply_lost(struct client_shard *cs, const struct apply_context *at, struct cursor *body, struct answer *out);

/* ---- subscriptions.c ---- */

void apply_subc(struct client_shard *cs, const struct apply_context *at, struct cursor *body, struct answer *out);
void apply_unsub(struct client_shard *cs, struct cursor *body, struct answer *out);
/* Removes subscriptions of a session, but no more than a command may. True: there are more. */
bool subscriptions_remove_some(struct client_shard *cs, uint64_t sid, struct answer *out);
/* It has had its retained messages; or those up to `at`. */
void subscription_retained_done(struct client_shard *cs, uint64_t sid, const struct cursor_name *name);
void subscription_retained_at(struct client_shard *cs, uint64_t sid, const struct cursor_name *name, uint64_t at);
void subscription_set_suspended(struct client_shard *cs, uint64_t sid, const struct cursor_name *name, bool is_set);
/* Does the subscription still read that index at that place? *reader lacks the base. */
struct index_reader;
bool subscription_reads(struct client_shard *cs, uint64_t sid, const struct cursor_name *name,
                        struct index_reader *reader);

/* ---- cursors.c ---- */

/* A struct cursor_state with room of its own. */
struct loaded_cursor {
    uint64_t base;
    uint8_t  len;
    uint8_t  bitmap[CURSOR_BITMAP_MAX];
};
struct loaded_cursor cursor_read(struct cursor *value);
void                 cursor_write(struct buffer *value, const struct loaded_cursor *c);

/* Cursors that are named and are not there, or read another index now, stay as they are. */
void cursor_advance(struct client_shard *cs, uint64_t sid, const struct cursor_name *name,
                    const struct cursor_state *state);
/* False: n lies beyond the bitmap; nothing has changed. */
MUST_USE bool cursor_done(struct client_shard *cs, uint64_t sid, const struct cursor_name *name, uint64_t n);

/* ---- windows.c ---- */

void apply_prog(struct client_shard *cs, struct cursor *body, struct answer *out);
void apply_wput(struct client_shard *cs, struct cursor *body, struct answer *out);
void apply_wrel(struct client_shard *cs, struct cursor *body, struct answer *out);
/* The items of PROG, DETACH, UNSUB and WREL. */
MUST_USE bool progress_is_whole(struct cursor items);
void          progress_apply(struct client_shard *cs, uint64_t sid, struct cursor *items);
/* The counters among them; empty: there are none. */
struct view   progress_counters(struct cursor items);

/* ---- interest.c ---- */

/* A subscription in one index. */
struct index_reader {
    uint16_t t;
    uint64_t fid;
    uint64_t sid;
    uint64_t base;
    uint64_t last_owed; /* SKIP_OPEN while it is subscribed */
    uint8_t  wants;
};
/* Table X lacks the readers of streams that have subscribed below feature level 18. The next four ignore those. */
static inline bool interest_counts(const struct index_reader *r)
{
    return !(r->wants & WANTS_STREAM) || r->wants & WANTS_UNREAD;
}
/* One reader more. Returns the base it starts from: no lower than what has been reported. */
uint64_t interest_add(struct client_shard *cs, const struct index_reader *r, uint64_t token);
/* A reader is there again, with a newer token. */
void interest_renew(struct client_shard *cs, const struct index_reader *r, uint64_t token);
void interest_move(struct client_shard *cs, const struct index_reader *r, uint64_t new_base);
/* One less; the last frees the filter: appended to `freed` unless that is NULL. */
void interest_remove(struct client_shard *cs, const struct index_reader *r, struct buffer *freed);
void interest_close(struct client_shard *cs);
void apply_floortick(struct client_shard *cs, struct cursor *body, struct answer *out);
