#pragma once
/*
 * client_shard.h - a group in its role of owner of client ids (sessions.md §2, §5.2).
 *
 * Sessions, their subscriptions with cursors, and what is in flight to them.
 * Everything is rows: an offline session takes no memory here.
 *
 *   S client id -> the session              sessions.c
 *   Z what is due of those that are away    timers.c
 *   Y sessions that are being removed       sweeps.c
 *   K nodes that are gone, with sessions    lost.c
 *   U subscription                          subscriptions.c
 *   V its cursors                           cursors.c
 *   W packet identifiers in flight          windows.c
 *   X what this shard wants of a filter     interest.c: the lowest cursor is what N's floor may rise to
 *   Y sessions being removed                sessions.c
 *
 * Threads: the state thread.
 */
#include "storage/shard/client/client_command.h"
#include "storage/state/state_machine.h"

struct client_shard;
struct rows;
struct session_row;

/* Upward calls, on the state thread; in a replay, too. They change nothing in the shard. */
struct client_events {
    /* A subscription more (by 1) or less (-1) reads that index of topic shard t. */
    void (*reads)(void *owner, uint16_t t, uint64_t fid, int by);
    /* Sessions that may outlive their connection, and their subscriptions; at open, all there are. */
    void (*counted)(void *owner, uint16_t c, long long sessions, long long subscriptions);
    /* client_take_due() has something to give then: UTC. */
    void (*waits)(void *owner, uint16_t c, uint64_t due_ms);
    /* Another site or process has claimed the client identifier, or its owner was taken for lost; `before` is the row it had. */
    void (*taken)(void *owner, struct view client_id, const struct session_row *before);
};

struct client_shard *client_shard_open(struct rows *rows, uint16_t shard);
/* events NULL: nobody listens. */
void client_listen(struct client_shard *cs, const struct client_events *events, void *owner);
void client_shard_close(struct client_shard *cs);

/* Another replica's rows take the place of these: events.reads says that nobody reads any more what these name, or
 * (there) that those who stand in the new ones do. */
void client_tell_readers(struct client_shard *cs, bool there);

/* One command; `body` stands behind its kind. */
void client_apply(struct client_shard *cs, const struct apply_context *at, enum command_kind kind, struct cursor *body,
                  struct answer *out);
/* An entry is about to be applied; the one before it had this time. */
void client_entry_begins(struct client_shard *cs, uint64_t previous_ms);
/* Over all rows of the role. */
uint64_t client_hash(struct client_shard *cs);

/* ---- what is there: for a node that starts, and for audits ---- */

/* LOST: away like DETACHED, but its owner did not let go in order: it may have sent what no W row names. */
enum session_state { SESSION_ROW_ATTACHED = 1, SESSION_ROW_DETACHED, SESSION_ROW_LOST };

struct session_row {
    uint8_t     state;              /* enum session_state */
    uint8_t     version;
    bool        in_memory;          /* also while it is away: WANTS_PRESENCE */
    uint32_t    epoch;
    uint64_t    sid;
    uint64_t    owner_site;
    uint32_t    owner_incarnation;
    uint32_t    expiry_s;
    uint64_t    detached_ms;        /* UTC; while it is away */
    uint64_t    created_ms;
    uint16_t    receive_max;
    uint32_t    subscriptions;
    uint32_t    will_delay_s;
    uint64_t    will_due_ms;        /* UTC; while it is away and has a will */
    uint64_t    cutoff_ms;          /* UTC, of the latest CLAIM with sets_cutoff whose predecessor had not detached; 0: none */
    struct view will;
    struct view attributes;
    struct view counters;           /* PROGRESS_COUNTERS; may be empty */
};

struct subscription_row {
    uint64_t    hash;
    uint8_t     collision;
    uint8_t     options;
    uint8_t     wants;
    uint32_t    subscription_id;
    uint64_t    retained_at;        /* WANTS_RETAINED: how far it has got, and */
    uint64_t    retained_since_ms;  /* since when it is owed them, UTC */
    struct view filter;
    struct view conditions;         /* WANTS_CONDITIONS */
    struct view skips;              /* skip_ranges.h */
    uint16_t    place_count;
    struct cursor places;           /* place_count x t2 fid8: place_get() */
    struct cursor cursors;          /* place_count x cursor_state_get() */
};

/* Views are good during the call. Rows must not be changed in it. */
void client_each_session(struct client_shard *cs,
                         void (*fn)(void *arg, struct view client_id, const struct session_row *row), void *arg);
void client_each_subscription(struct client_shard *cs, uint64_t sid,
                              void (*fn)(void *arg, struct subscription_row *row), void *arg);

/* The same in slices, for those who must not hold up the state thread: up to `max` from where *at stands, which moves
 * behind them. True: there may be more. Begin with *at all zero. */
struct session_mark {
    struct buffer client_id;        /* to be finished */
};
MUST_USE bool client_some_sessions(struct client_shard *cs, struct session_mark *at, unsigned max,
                                   void (*fn)(void *arg, struct view client_id, const struct session_row *row),
                                   void *arg);
struct subscription_mark {
    uint64_t hash;
    unsigned collision;
};
bool client_some_subscriptions(struct client_shard *cs, uint64_t sid, struct subscription_mark *at, unsigned max,
                               void (*fn)(void *arg, struct subscription_row *row), void *arg);
/* The same, until fn answers false: it wants no more than it has now. */
typedef bool client_subscription_fn(void *arg, struct subscription_row *row);
bool client_subscriptions_from(struct client_shard *cs, uint64_t sid, struct subscription_mark *at,
                                       client_subscription_fn *fn, void *arg);

/* The filters of all sessions, by ascending sid, in slices as above; a few may come twice. It reads no other rows. */
struct filter_mark {
    uint64_t sid, hash;
};
MUST_USE bool client_some_filters(struct client_shard *cs, struct filter_mark *at, unsigned max,
                                  void (*fn)(void *arg, uint64_t sid, struct view filter), void *arg);

/* One session; the row's views point into `room` or the rows, and are good until these change. False: there is none. */
MUST_USE bool client_session(struct client_shard *cs, struct view client_id, struct buffer *room,
                             struct session_row *row);
/* Has its time passed, although EXPIRE has not come by? */
bool client_session_is_over(struct client_shard *cs, const struct session_row *row, uint64_t now_ms);
/* For a row that says ATTACHED: since when its node counts as gone (UTC), or 0. */
uint64_t client_session_lost_ms(struct client_shard *cs, const struct session_row *row);
bool session_row_is_away(const struct session_row *row);

/* Calls fn for up to `max` things that are due, oldest first: EXPIRE, or a will to be published and WDONE, make them go.
 * Returns when to ask again: UTC, UINT64_MAX: nothing waits. */
enum client_due { DUE_WILL, DUE_END };
uint64_t client_take_due(struct client_shard *cs, uint64_t now_ms, unsigned max,
                         void (*fn)(void *arg, enum client_due what, struct view client_id,
                                    const struct session_row *row),
                         void *arg);
void client_each_window(struct client_shard *cs, uint64_t sid, void (*fn)(void *arg, const struct window_row *row),
                            void *arg);
/* From that packet identifier on, in their order, until fn answers false. */
typedef bool client_window_fn(void *arg, const struct window_row *row);
void client_windows_from(struct client_shard *cs, uint64_t sid, uint16_t packet_id, client_window_fn *fn, void *arg);
/* Sets part->bytes, which are valid until `room` or the rows change. False: there is no such part. */
MUST_USE bool client_window_part(struct client_shard *cs, uint64_t sid, struct window_part *part, struct buffer *room);
void place_get(struct cursor *c, uint16_t *t, uint64_t *fid);
/* Sessions whose removal is not finished: SWEEP them. */
void client_each_sweep(struct client_shard *cs, void (*fn)(void *arg, uint64_t sid), void *arg);
/* Those of them that have expired, `max` at most. The row has only sid, version, expiry_s and attributes. Returns their number. */
unsigned client_each_expired(struct client_shard *cs, unsigned max,
                             void (*fn)(void *arg, struct view client_id, const struct session_row *row), void *arg);
bool client_has_expired(struct client_shard *cs, uint64_t sid);

/* The numbers are on the wire. */
enum readers_state : uint8_t { READERS_NONE, READERS_SUBSCRIBED, READERS_LEFT /* all of them have unsubscribed */ };

/* What the subscriptions of a client shard are owed of one index: the ordinals up to `left_until` and those above `read_until`. With
 * more than 16 subscriptions, each bound may include up to 1,023 further ordinals. */
struct index_readers {
    enum readers_state state;
    bool               has_left;   /* at least one has unsubscribed */
    uint64_t           token;      /* of the newest IADD that a subscription has stored */
    uint64_t           reported;   /* the floor that a FLOORTICK has told of; of a stream, the lowest cursor */
    uint64_t           left_until; /* the last ordinal that waits for an unsubscribed reader; 0: none does */
    uint64_t           read_until; /* the lowest cursor of the subscribed readers; 0 without one */
};
struct index_readers client_readers(struct client_shard *cs, uint16_t t, uint64_t fid);
/* A subscription is known not to have completed ordinal `n` of this index. With more than 16 subscriptions, one that is less
 * than 1,024 ordinals behind may be missed. */
bool client_has_reader_below(struct client_shard *cs, uint16_t t, uint64_t fid, uint64_t n);
/* Takes up to `max` filters whose lowest cursor may have moved since they were taken last, for FLOORTICK. */
size_t client_take_moved(struct client_shard *cs, size_t max, void (*fn)(void *arg, uint16_t t, uint64_t fid),
                         void *arg);
/* Calls fn for every filter this shard wants, with the token its removal must carry, and how many subscriptions read it. */
typedef void client_interest_fn(void *arg, const struct freed_interest *x, uint32_t readers);
void client_each_interest(struct client_shard *cs, client_interest_fn *fn, void *arg);
/* Of the filters of one topic shard. */
void client_each_interest_in(struct client_shard *cs, uint16_t t, client_interest_fn *fn, void *arg);
