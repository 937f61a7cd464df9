#pragma once
/*
 * durable_cursor.h - one subscription's way through one filter index of the log.
 *
 * See the picture in durable_session.h. A worker has one struct feed_filter for
 * each filter that some cursor of it reads: it watches while there are any.
 *
 * Ownership  cursors lie in their durable_sub; feed filters belong to the worker.
 * Threads    the session's worker.
 */
#include "broker/core/durable/feed/log_feed.h"
#include "broker/core/durable/session/origins.h"
#include "broker/lib/base/list.h"
#include "broker/lib/base/table.h"
#include "storage/shard/client/client_command.h"

struct cursor_summary;
struct durable_session;
struct durable_sub;
struct durable_worker;
struct session;
struct subscription;
struct withheld;

enum {
    HELD_MAX = 64,                 /* pushed messages that wait for room, per cursor */
    READ_COUNT = 128,
    READ_BYTES = 32 * KIB,
    LOOK_AHEAD = CURSOR_BITMAP_MAX * 8,    /* sent beyond the oldest that is not acknowledged */
};

struct durable_cursor {
    struct node           of_filter;     /* feed_filter.cursors */
    struct node           scheduled;     /* cursor_schedule.waiting[wait] */
    struct durable_sub   *sub;
    struct feed_filter   *filter;        /* NULL while it is not fed */
    uint64_t              fid;
    uint64_t              base;          /* all up to here are done */
    uint64_t              next;          /* to be sent next */
    uint64_t              head;          /* newest that is known of */
    uint64_t              gaps;          /* of next ... head, those that a limit took from between others; of the last read */
    uint64_t              backlog_until; /* up to here, messages go before retained ones: retained_gate.h */
    uint64_t              noted_until;   /* up to here identifiers of before a restart may stand for it */
    uint64_t              away_until;    /* came before its client did; UINT64_MAX: not known yet */
    uint64_t              again_until;   /* may have been sent before the process ended: DUP */
    uint64_t              qos0_until;    /* live QoS 0 messages wait until this one is sent: qos0_order.h */
    uint8_t              *done;          /* CURSOR_BITMAP_MAX bytes: base + 1 + i; NULL while none */
    struct withheld      *withheld;      /* durable_withheld.c; NULL while it has passed over no message */
    struct cursor_summary *summary;      /* durable_queue.h; or NULL */
    struct feed_message  *held;          /* next, next + 1 ... in order */
    size_t                passing_bytes; /* sent while `done` was set, since the base last rose */
    uint32_t              held_first;
    uint32_t              held_count;
    uint32_t              held_capacity;
    uint32_t              heap_place;    /* in cursor_schedule.by_age[room] */
    uint16_t              shard;
    uint16_t              place;
    uint8_t               wait;          /* enum cursor_wait */
    uint8_t               room;          /* enum cursor_room */
    uint8_t               block;         /* enum cursor_block */
    bool                  is_released : 1; /* it has given its messages back, and keeps its rank */
    bool                  is_passed : 1;   /* it has blocked for too long, and cannot send yet */
    bool                  awaits_head;   /* it is fed, and its filter's newest ordinal has not been told */
    bool                  reading;
    uint8_t               trimmed_by;    /* enum trim_reason, of the last read */
    bool                  is_outdated;   /* of the last read: what is missing was delivered by the session's next owner */
    bool                  is_untrimmed;  /* of the last read: no limit had removed anything from its range */
    uint8_t               big;           /* enum feed_big: a big message is next, and waits */
    bool                  catching_up;   /* its client still counts as away, so that QoS 0 queues behind its backlog */
    bool                  dirty;         /* has moved since its last PROG */
};

/* Subscription and cursors, one per shard the filter lies in. */
struct durable_sub {
    struct table_item       item;        /* durable_session.subs, by filter */
    struct node             changed;     /* durable_session.changed */
    struct durable_session *owner;
    struct subscription    *sub;         /* options; NULL while the session is between workers */
    struct cursor_name      name;        /* hash and collision */
    bool                    is_import;   /* durable_import.h */
    bool is_stream; /* its cursors are not fed: stream/stream_subscription.h sends through them */
    bool                    has_drain_job : 1; /* draining.c */
    bool                    is_paused : 1;     /* draining_pause() */
    bool                    retained;    /* its row says that it is owed retained messages: */
    bool                    retained_over;    /* they have all been sent; the row does not know yet */
    uint64_t                retained_at;      /* they have been sent up to here, durable_retained_order() */
    uint64_t                retained_told;    /* ... as the row says */
    uint64_t                retained_since_ms;    /* monotonic; what was retained later comes from the log */
    uint64_t                subscribed_ns;        /* monotonic; before its last SUBSCRIBE reached the log. 0: it was loaded */
    struct retained_walk   *walk;        /* on its way through them; NULL: nobody is */
    struct sub_place       *group_places; /* owned; the indexes that the row of a shared subscription names */
    struct buffer           skips;        /* skip_ranges.h */
    uint16_t                group_place_count;
    uint8_t                 wants; /* of its row */
    unsigned                cursor_count;
    struct durable_cursor  *cursors;
    size_t                  filter_len;
    char                    filter[];
};

struct feed_filter {
    struct table_item item;              /* durable_worker.filters */
    struct list       cursors;
    uint64_t          fid;
    uint64_t          head;
    uint16_t          shard;
    bool              known;            /* the newest ordinal has been told */
};

/* It reads again from the oldest message that is not done. */
void cursor_rewind(struct durable_cursor *c);
/* True: the cursor passes over the message without marking it, and is rewound later. */
MUST_USE bool cursor_withholds(struct durable_cursor *c, const struct message *m);
/* Rewinds it now, if it has withheld a message. */
void cursor_end_withholding(struct durable_cursor *c);
void cursors_withheld_tick(struct worker *w);

void cursor_init(struct durable_cursor *c, struct durable_sub *sub, uint16_t place, uint16_t shard, uint64_t fid,
                 uint64_t base);
/* Bits as in a V row. */
void cursor_set_done(struct durable_cursor *c, const uint8_t *bitmap, size_t len);
/* Stops feeding and gives back what it holds. */
void cursor_fini(struct durable_cursor *c);

/* Again: what came meanwhile is known of. */
void cursor_feed(struct durable_cursor *c);
/* The same when the client has come back, and may have a backlog. */
void cursor_resume(struct durable_cursor *c);
/* Ends `catching_up` if the backlog has been sent. */
void cursor_check_caught_up(struct durable_cursor *c);
void cursor_unfeed(struct durable_cursor *c);

/* Ordinal n is done with: acknowledged, or dropped on purpose. */
void cursor_mark(struct durable_cursor *c, uint64_t n);
/* Of a stream: everything up to n has been sent or is missing, so the base rises to the oldest message in flight. */
void cursor_pass_unsent(struct durable_cursor *c, uint64_t n);
/* For PROG and DETACH. The view lives as long as the cursor does not change. */
struct cursor_state cursor_state_of(const struct durable_cursor *c);

/* A read was answered. */
void cursor_read_done(struct durable_cursor *c, struct feed_read *r);

/* ---- between durable_cursor.c, cursor_schedule.c and durable_queue.c ---- */

/* May n be sent, so far ahead of what is not acknowledged? */
bool cursor_in_reach(const struct durable_cursor *c, uint64_t n);
bool cursor_is_done(const struct durable_cursor *c, uint64_t n);
/* It was sent before a restart, and the window sends it again. */
bool cursor_is_in_window(const struct durable_cursor *c, uint64_t n);
/* Ordinals before n that are not here were dropped by a limit: counts them. */
void cursor_skip_to(struct durable_cursor *c, uint64_t n);
uint8_t cursor_qos(const struct session *s, const struct message *m, uint8_t granted);
/* The W row that names ordinal n. */
struct window_row cursor_window_row(const struct durable_cursor *c, uint16_t packet_id, uint8_t kind, uint8_t qos,
                                    uint64_t n);
/* False: no room now. */
MUST_USE bool cursor_send(struct durable_cursor *c, const struct feed_message *fm);
/* These three leave cursor_reschedule() to the caller. False: no room now. `until` is the highest cursor_rank() to
 * send, and `at` counts from the first held message. */
MUST_USE bool cursor_send_held(struct durable_cursor *c, uint64_t until);
MUST_USE bool cursor_send_at(struct durable_cursor *c, uint32_t at);
void          cursor_discard_at(struct durable_cursor *c, uint32_t at);
/* The cursor will read its held messages again. */
void     cursor_release_held(struct durable_cursor *c);
size_t   cursor_held_bytes(const struct durable_cursor *c);
uint64_t cursor_stored_ms(const struct feed_message *fm);
MUST_USE bool cursor_may_read(const struct durable_cursor *c);
void cursor_read_more(struct durable_cursor *c);
