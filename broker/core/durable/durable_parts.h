#pragma once
/*
 * durable_parts.h - the files durable*.c, and what shared groups have in the log
 * (log_group.c, group_member.c, group_progress.c), to one another. Nobody else includes it.
 */
#include "broker/core/durable/durable.h"
#include "broker/core/durable/feed/log_channel.h"
#include "broker/core/durable/session/cursor_schedule.h"
#include "broker/core/durable/session/durable_cursor.h"
#include "broker/core/durable/session/durable_session.h"
#include "broker/core/durable/session/origins.h"
#include "broker/core/session/session.h"
#include "storage/shard/shard.h"

struct log_interest;
struct stream_worker;
struct told_filter;

/* durable_events.c */
extern const struct shard_events  durable_shard_events;
extern const struct client_events durable_client_events;
/* A filter came into a shard, here or on another node (interest_far.h): it is in the topic index on return. NULL: nobody asks
 * for it there. And it went. Thread: state. */
struct log_interest *durable_interest_added(struct durable *d, uint16_t shard, const struct told_filter *f);
void durable_interest_removed(struct durable *d, uint16_t shard, uint64_t fid, struct log_interest *interest);
/* The log has been replayed: from here on events are news. Waits until a majority has taken what is to be said first. ST_CLOSED: the
 * process was asked to end meanwhile, and the node's state has stopped. */
MUST_USE enum status durable_begin_running(struct durable *d);
/* Of a filter in a shard of this node. Thread: state. */
struct log_interest *durable_interest_here(const struct durable *d, uint16_t t, uint64_t fid);
uint32_t             durable_interest_readers(const struct durable *d, uint16_t t, struct filter_name name);
void                 durable_settle_interest(const struct durable *d, uint16_t t, uint64_t fid);

/* The node is about to lack a shard, whose sessions it will not see: every filter may have readers that are away. Thread: state. */
void durable_uncount_readers(struct durable *d);

/* This node has been in a minority for some seconds, as far as the shard is concerned. Thread: any. */
bool durable_is_cut_off(const struct durable *d, uint16_t shard);

/* Messages of a shared group that are done; not in the log yet. */
struct group_mark {
    uint16_t shard;
    bool     assigned;
    uint64_t fid;
    uint64_t first;
    uint64_t last;
};

/* What a worker keeps for the log. */
struct durable_worker {
    struct log_channel **channels;      /* [shards], made on first use */
    struct log_channels  all_channels;
    struct table         filters;       /* struct feed_filter */
    struct progress_steps *progress;    /* durable sessions with progress to commit */
    struct list          catching_up;   /* struct catch_up of durable_claim.c: claims that wait for what other nodes did */
    struct list          handovers;     /* struct look of durable_claim.c: claims that wait for another node to let go */
    struct list          finding_later; /* struct window_messages: a big message of theirs waits for room */
    struct list          uploads;       /* struct log_upload, in the order they came */
    struct list          ended;         /* ended_backlog.c: sessions that wait for their report, */
    unsigned             ended_reports; /* and how many reports are under way */
    unsigned             uploading;     /* how many of them are under way */
    struct list          reading_later; /* sessions whose reads wait for the next tick, by later */
    uint64_t             horizon;       /* arrival_order.h, as of the last pushes */
    bool                 awaits_horizon; /* a session of reading_later does */
    struct list          withheld;      /* durable_withheld.c: of cursors that wait until the time is known */
    size_t               fed_bytes;     /* pushed to cursors since their last PROG */
    struct letter       *retries;       /* requests that found no leader, newest first */
    struct table         groups;        /* struct group_place: indexes of shared groups this worker is fed from */
    struct group_mark   *marks;
    unsigned             mark_count;
    unsigned             mark_room;
    struct gdone        *gdones;        /* commands with marks that are under way */
    uint64_t             commits;       /* how often there were some, so far */
    struct progress_wait *progress_waits;
    struct buffer        served;        /* durable_note_served() */
    struct stream_worker *streams;
};

struct durable_session {
    struct session *session;            /* NULL: it ended; requests are still under way */
    struct worker  *worker;
    uint64_t        sid;
    uint32_t        epoch;
    uint16_t        shard;
    bool            attached;           /* as the S row says */
    bool            let_go;             /* ... it says detached, and what we had to say is on disk */
    bool            moved;              /* another node has it, with what was asked for it */
    bool            is_replaced;        /* a CLAIM found it expired, and began a new session */
    bool            in_memory;          /* also while it is away: WANTS_PRESENCE */
    unsigned        retained;           /* subscriptions that are owed retained messages, as their rows say */
    bool            will_leaves;        /* its will is on its way into the log; the row has it until then */
    struct node     dirty;              /* durable_worker.progress */
    struct cursor_schedule schedule;
    struct list     changed;            /* subscriptions with something the log does not know yet */
    struct list     walks;              /* struct retained_walk */
    uint32_t        inline_rows;        /* W rows with a message in them that it made in this epoch */
    struct table    subs;
    size_t          settled;            /* buckets of subs that are where the session is: durable_subs_settle() */
    bool            settling;           /* a letter goes on with the others */
    struct origins  origins;
    struct buffer   window_changes;     /* progress items: W deletions not committed yet */
    struct buffer   last_attributes;    /* durable_last_attributes() */
    struct node     later;              /* durable_worker.reading_later */
    uint16_t        big_id;             /* identifier of the last big message it was sent */
    uint64_t        import;             /* NAME of durable_import.h; 0: none */
    unsigned        pending;            /* requests under way that name it */
    struct list     subscribe_jobs;     /* those of them that durable_subscribe() began */
    struct list     asked;              /* struct session_request: those of them whose answers must not come out of order */
    uint32_t        dropped[SESSION_DROPS];
    struct durable_queue *queue;        /* durable_queue.h; or NULL */
    struct claim   *leaving;            /* waits for them (takeover.c) */
    struct qos0_order *qos0;            /* qos0_order.h; NULL: no QoS 0 message came through the log */
    uint64_t        unrecorded_ms;      /* UTC: the cutoff of qos0_cutoff.h; 0: none */
    uint64_t        resumed_ms;         /* UTC, when its client last resumed it; 0: never */
    uint32_t        attached_s;         /* when its client last came, as worker.now_s */
    unsigned        cursor_count;       /* of all subscriptions */
    unsigned        catching_up;        /* how many of its cursors are */
    unsigned        unknown_heads;      /* how many of its cursors have awaits_head */
    bool            qos0_barrier;       /* qos0_order.c has one under way */
    bool            pumping;
    bool            heads_known;        /* since it was attached */
    bool            has_unnoted;        /* it has sent QoS 1 messages whose state the log may not have */
    bool            receipts_known;     /* likewise: the log has no receipt of an earlier epoch but `stored_receipts` */
    bool            has_resent;         /* likewise: its client has sent a PUBLISH with DUP */
    struct receipts *stored_receipts;   /* NULL: none */
};

/* A request that names a durable session: counted in `pending`. done() comes in the order in which they were sent, also when
 * another node has begun to lead meanwhile: PUBLISH and PUBREL follow from it [MQTT-4.6.0]. */
struct session_request {
    struct durable_request  request;
    struct node             asked;      /* durable_session.asked; not linked on a lone node, whose answers are in order */
    bool                    answered;   /* and waits for those before it */
    struct durable_session *ds;
    uint16_t                packet_id;
    void (*done)(struct session_request *r, struct worker *w);
};
struct session_request *session_request_new(struct durable_session *ds,
                                            void (*done)(struct session_request *r, struct worker *w));
void session_request_send(struct session_request *r);
struct session_ref durable_ref(const struct durable_session *ds);

/* What a session row says for the broker. Views into it. */
struct session_attributes {
    struct view zone;
    struct view mountpoint;
    struct view username;
    bool        clean_start;
    uint64_t    owner;            /* session_owner.h; 0: none */
    uint64_t    unrecorded_ms;    /* UTC: the cutoff of qos0_cutoff.h, as far as the claimant knew it. 0: none */
};
struct session_attributes session_attributes_get(struct view attributes);

/* durable_load.c: claim->session becomes the session `sid` `epoch` as its rows have it, detached; then(claim) follows on
 * claim->worker. */
struct load_from {
    uint32_t    expiry_s;
    uint8_t     version;
    struct view attributes;    /* of the row; none: the connection's */
};
void durable_load(struct claim *claim, const struct load_from *from, void (*then)(struct claim *claim));

/* durable_claim.c: once a second. */
void durable_claims_tick(struct worker *w);
/* The worker stops: claims that wait for another node fail. */
void durable_claims_stop(struct worker *w);

/* A subscription that takes longer from its IADD to the answer of its SUBC confirms its filters with another IADD. The audit may
 * therefore remove a filter that has had no reader for longer than this. */
enum { UNCONFIRMED_MS = 4000 };

/* durable_audit.c: once a second, on the first worker. Freed when the state thread has ended. */
struct audit *durable_audit_new(struct durable *d);
void durable_audit_free(struct audit *a);
void durable_audit_tick(struct audit *a, struct worker *w);

/* durable_away.c: once a second, on the first worker. */
void durable_away_tick(struct worker *w);
/* durable_nodes.c: the same, with other nodes. */
void durable_nodes_tick(struct worker *w);
void durable_nodes_free(struct durable *d);
/* durable_counts.c: the same; and so many more there are in client shard c. Thread: state. */
void durable_counts_tick(struct worker *w);
void durable_counted(struct durable *d, uint16_t c, long long sessions, long long subscriptions);
void durable_counted_delayed(struct durable *d, uint16_t t, long long by);
/* The rows of a client shard were replaced by another replica's: clients whose sessions are not ours any more have to come
 * again. Thread: state. */
void durable_check_owners(struct durable *d, uint16_t shard);

struct durable_session *durable_session_new(struct session *s, uint64_t sid, uint32_t epoch, uint16_t shard);
void durable_pending_done(struct durable_session *ds);
/* Perhaps nothing is under way any more: whoever waits for that goes on. ds may be gone after it. */
void durable_session_idle(struct durable_session *ds);
void durable_mark_dirty(struct durable_session *ds);
/* PROG of the first `most` sessions, which leave the list, and then the floors. */
void durable_commit_progress(struct worker *w, struct list *dirty, size_t most);
/* A PROG being written: items are appended to its commands, and after each durable_progress_next() sends it and begins
 * another when it is long. */
enum { PROGRESS_SLICE = 256 * KIB };
struct session_request *durable_progress_begin(struct durable_session *ds);
struct session_request *durable_progress_next(struct session_request *r);
/* Where the cursor stands, as an item of progress. */
void durable_put_cursor(struct buffer *command, const struct durable_cursor *c);

/* ---- durable_subs.c ---- */

/* Cursors are fed from now on when the client is here, or not fed any more, or freed when the session has gone: some at
 * once, the rest in later turns. */
void durable_subs_settle(struct durable_session *ds);
/* A cursor has moved, or retained messages went: the next PROG tells. */
void durable_sub_changed(struct durable_sub *sub);
struct durable_sub *durable_sub_find(struct durable_session *ds, struct view filter);
struct durable_sub *durable_sub_named(struct durable_session *ds, const struct cursor_name *name);
struct durable_sub *durable_sub_new(struct durable_session *ds, struct view filter, unsigned cursors);
/* stored_suspension.c: adds a SUBC for the subscription as it is. `places` are its own indexes, so their cursors stay. */
void durable_put_subscription(struct durable_request *r, const struct durable_sub *sub, const struct sub_place *places);
/* durable_retained.c: whether it is owed retained messages, as its row says; and with progress, how far it has got. */
void durable_owe_retained(struct durable_sub *sub, uint8_t wants);
struct session_request *durable_put_retained(struct durable_session *ds, struct session_request *r);
bool durable_retained_untold(const struct durable_sub *sub);
/* durable_pump() for a new message. That makes no room, so the walks are not asked to go on. */
void durable_pump_cursors(struct session *s);
/* Commits the progress of all its cursors, and a W row for each open message that has none. */
void durable_note_window(struct durable_session *ds);
/* The walks end: the session goes, or loses its connection; or the subscription goes. */
void durable_stop_walks(struct durable_session *ds);
void durable_stop_walk_of(const struct durable_sub *sub);
/* `done` of a WPUT: the message may be sent. */
void durable_identifier_stored(struct session_request *r, struct worker *w);
/* Whether the answer to a WPUT says that its row is there. With several nodes it may have been told twice: when a leader was
 * lost with the first answer. */
bool durable_has_identifier(const struct durable_request *wput, const struct worker *w);
/* The message of an inline row; NULL: it is damaged. With MESSAGE_IN_PARTS it only names a retained one. */
struct message *durable_row_message(const struct window_row *row);
/* The one it names; NULL: its topic has none or another one here. Thread: the state thread of a node that has its shard. */
struct message *durable_retained_named(const struct message *stub);
bool durable_is_named(const struct message *stub, const struct message *m);
/* What `at` stands for, with its message in the row. False: no row has room for it; for a retained one there always is. */
MUST_USE bool durable_inline_row(struct durable_session *ds, struct origin *at, struct window_row *row,
                                 struct buffer *room);
void durable_sub_free(struct durable_sub *sub);    /* takes it out of the session */

/* ---- durable_request.c ---- */

static inline bool durable_applied(const struct durable_request *r)
{
    return r->proposal.status == ST_OK && r->answer.status == ST_OK;
}

/* Once a second: what found no leader goes again, in the order in which it came back. */
void durable_requests_retry(struct worker *w);
/* The node stops: those are answered with ST_CLOSED. */
void durable_requests_stop(struct worker *w);
/* One that nobody waits for; freed when it was answered, after `then` if that is given. */
struct durable_request *durable_request_new(uint16_t group, void (*then)(struct durable_request *r, struct worker *w));

/* ---- durable_reclaim.c ---- */

/* What all sessions have read may go (sessions.md §6.3). */
void durable_begin_floors(struct worker *w);
/* `then` of an EXPIRE: reports the backlog of what ended, and sweeps it. */
void durable_ended_done(struct durable_request *r, struct worker *w);
/* IDEL for what a client shard has no subscriber for any more. */
void durable_free_interest(struct worker *w, uint16_t client_shard, struct view freed);
/* SWEEP until nothing is left of an ended session; then its receipts. */
void durable_sweep(struct worker *w, uint16_t shard, uint64_t sid);
