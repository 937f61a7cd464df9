#pragma once
/*
 * lanes.h - what a shard stores for one federation peer: a queue per priority, and the high-water marks of what came from it.
 *
 *      acknowledged ◄──┤ head                              next ├── PUB items with `lanes`
 *                      [ 41 42 43 | gap 44..90, 91 | 92 93 ]        each run is a row of table LANE
 *
 * Appends are items of a PUB (command.h), so they share its batching, its order and its deduplication. Everything else is
 * CMD_LANES, whose answer is the peer's struct lanes_state. A limit never removes a sequence number: it replaces messages
 * with a gap record, which travels to the peer like a message.
 *
 * From feature level 12 on, the state has an extension with two more mechanisms:
 *
 *   timelines  The first record that a process appends to a lane begins a timeline with that process's random ID. A restored
 *              store uses sequence numbers a second time, but in another timeline. The receiver remembers how far it has got in
 *              each one, so the sender can tell which of its records have arrived.
 *   layouts    A layout says which topic has which priority. The shard stores the one that is in force. A new layout only adds its
 *              new topics until the backlog is gone. The shard then switches to it and sets a fence: what follows the fence is
 *              sent only when all that precedes it is acknowledged.
 *
 * Threads    commands are written on any thread; the functions that take a shard run on the state thread.
 */
#include "storage/shard/lane/lane_record.h"
#include "storage/state/state_machine.h"

struct pub_item;
struct shard;

/* The structs down to lanes_state are stored as they are: little-endian numbers without padding. */
struct lane_backlog {
    uint64_t head, next;       /* sequence numbers, from 1 */
    uint64_t messages, bytes;  /* of whole runs */
    uint64_t oldest_ms;        /* first receipt of the oldest message, UTC; 0: none */
    uint64_t swept;            /* dropping the oldest goes on here; what lies before is exempt */
    uint64_t unswept_ms;       /* as oldest_ms, from `swept` on */
    uint64_t compacted;        /* dropping superseded messages goes on here, */
    uint64_t compacted_bytes;  /*   and has freed so much since it last began at the head */
    uint64_t topic_writes;     /* since the lane's topic rows were last deleted */
};

struct lane_mark {
    uint64_t seq;      /* everything up to here is committed */
    uint64_t check;    /* identifies the message `seq`; 0: unknown */
};

struct lane_totals {
    uint64_t messages, gaps;
    uint64_t dropped[GAP_REASONS];
};

struct lanes_inbound {
    uint64_t           incarnation;    /* of the peer's lanes, which the marks refer to; 0: it has never connected */
    uint64_t           incarnation_changes;
    uint64_t           synced;         /* for which incarnation and rules our retained messages were queued; 0: under way */
    struct lane_mark   marks[LANES];
    struct lane_totals totals;
};

/* What the link records beside its marks. Times are those of messages, UTC; 0: unknown. */
struct lanes_notes {
    uint64_t passed[LANES];         /* acknowledged before the peer knew our incarnation, so it does not miss them */
    uint64_t acked_ms[LANES];       /* the newest that the peer has acknowledged */
    uint64_t received_ms[LANES];    /* the last that has come from the peer */
    uint64_t timelines[LANES];      /* the peer's timelines that the marks are in; 0: unknown */
    uint64_t brokers;               /* identifies the two brokers between which `passed` counts; 0: unknown */
    uint32_t restored;              /* enum lanes_restored, until our retained messages were compared with the peer's */
    uint32_t two_way_rules;         /* hash of the rules whose retained messages have all been queued; 0: unknown */
};

enum lanes_restored { LANES_RESTORED_HERE = 1 << 0, LANES_RESTORED_THERE = 1 << 1 };

struct lanes_extension {
    uint64_t           is_used;            /* else all is zero, and is not stored */
    uint64_t           newest[LANES];      /* timelines */
    uint64_t           layout;             /* the ID of the one in force; 0: none was offered */
    uint64_t           fence[LANES];       /* the first sequence numbers of that layout */
    uint64_t           trimmed_ms;
    struct lanes_notes notes;
};

struct lanes_state {
    uint64_t               incarnation;    /* of these lanes; 0: never opened */
    uint64_t               owner;          /* the connection that opened them last; others cannot commit */
    struct lane_backlog    out[LANES];
    struct lanes_inbound   in;
    struct lanes_extension extension;
};

void          lanes_state_put(struct buffer *b, const struct lanes_state *state);
MUST_USE bool lanes_state_get(struct cursor *c, struct lanes_state *out);

/* ---- timelines ---- */

enum { LANE_TIMELINES_MAX = 128 };    /* of a lane, and as many receipts */
#define LANE_TIMELINE_MASK (((uint64_t)1 << 48) - 1)

/* It ends where the next one of its lane begins. */
struct lane_timeline {
    uint64_t id, first;
    uint64_t began_ms;    /* store time */
};

/* How far one of the peer's timelines has arrived. */
struct lane_receipt {
    enum lane lane;
    uint64_t  timeline, incarnation, last;
};

void          lane_timeline_put(struct buffer *b, const struct lane_timeline *t);
MUST_USE bool lane_timeline_next(struct cursor *c, struct lane_timeline *out);
void          lane_receipt_put(struct buffer *b, const struct lane_receipt *r);
MUST_USE bool lane_receipt_next(struct cursor *c, struct lane_receipt *out);

/* Encoded, oldest first. */
struct lanes_history {
    struct view timelines[LANES];
    struct view receipts;
};

/* ---- layouts: lists of topic filters with their lanes, of which the first that matches decides ---- */

/* Both skip the filters that `layout` has, so the topics that it knows keep their lanes. */
void      lane_layout_add(struct buffer *layout, enum lane lane, struct view filter);
void      lane_layout_extend(struct buffer *layout, struct view more);
enum lane lane_layout_find(struct view layout, struct view topic, enum lane otherwise);
/* 48 bits, and never 0. */
uint64_t      lane_layout_id(struct view layout);
MUST_USE bool lanes_may_switch_layout(const struct lanes_state *state, uint64_t now_ms);

/* ---- commands ---- */

enum lane_overflow { LANE_REJECT_NEW, LANE_DROP_OLDEST, LANE_LATEST_PER_TOPIC };

struct lane_limits {
    uint64_t           max_bytes, max_age_ms;    /* UINT64_MAX: no limit */
    enum lane_overflow overflow;
};

struct lanes_progress {
    uint64_t             owner;
    uint64_t             incarnation;     /* another than the stored one replaces it */
    uint64_t             acked[LANES];    /* the peer has committed everything up to here */
    struct lanes_inbound in;
    bool                 has_notes;       /* the state has its extension; else the rest is not stored */
    struct lanes_notes   notes;
    struct view          receipts;        /* to be added to the history */
};

/* Answers ST_EXISTS if another connection owns the lanes. */
void lanes_commit_put(struct buffer *b, uint64_t peer, const struct lanes_progress *progress);
/* Applies the limits, and makes `owner` the owner unless it is 0. Lanes without an incarnation take `owner` as theirs. It does a
 * bounded amount of work: repeat it while lane_exceeds() and the state changes. A state without an extension gets one, and its
 * records become part of `timeline`.
 * In the answer, the state is followed by the messages that the limits have dropped: for their size, and for their age, 8 bytes
 * each. With `lists_drops`, the answer ends with the first dropped messages: reason1 record. */
void lanes_extended_put(struct buffer *b, uint64_t peer, uint64_t owner, const struct lane_limits limits[LANES],
                        uint64_t timeline, bool lists_drops);
/* Offers a layout. If the lanes have none, their records were queued by `earlier`. In the answer, the state is
 * followed by the layout that is in force. */
void lanes_layout_put(struct buffer *b, uint64_t peer, uint64_t timeline, struct view wanted, struct view earlier);
/* Whether the limits have something to drop. */
MUST_USE bool lane_exceeds(const struct lane_backlog *lane, const struct lane_limits *limits, uint64_t now_ms);

/* An entry of pub_item.lanes. */
struct lane_target {
    uint64_t  peer;
    enum lane lane;
    bool      tracks_topics;    /* for LANE_LATEST_PER_TOPIC; retained messages are always tracked */
    uint64_t  timeline;         /* of the appending process; 0: only in commands of release 0.2.0 */
    uint64_t
        layout; /* the ID of the layout that gave `lane`; if another is in force, that one decides. 0: `lane` is final */
    /* Not 0: skip the record if its topic has a retained message at or after this number. Without `layout`, only in `lane`. */
    uint64_t unless_since[LANES];
};
void          lane_target_put(struct buffer *b, const struct lane_target *t);
MUST_USE bool lane_target_next(struct cursor *c, struct lane_target *out);
/* A hash of the targets' peers, which is the same in every process. */
uint64_t lane_targets_hash(struct view targets);

/* ---- reading ---- */

/* `max_bytes` 0 reads only the state. One record is returned however large it is. */
void lanes_question_put(struct buffer *b, uint64_t peer, enum lane lane, uint64_t from, uint32_t max_bytes);
void lanes_history_question_put(struct buffer *b, uint64_t peer);
/* The answer is the state, and then what one of the next two functions reads. */
void lanes_answer(struct shard *s, struct view question, struct buffer *answer);

/* The first record is the one that covers `from`, or the head. The records end with their timeline, and at the fence. */
struct lane_reading {
    uint64_t    first;
    uint64_t    timeline;    /* 0: unknown */
    struct view records;
};
struct lane_reading  lane_reading_get(struct cursor *c, const struct lanes_state *state);
struct lanes_history lanes_history_get(struct cursor *c);

/* ---- applying ---- */

enum { LANE_OPEN_RUNS = 6 };

/* The runs that one PUB is filling. All zero is empty. */
struct lane_appends {
    struct lane_open_run {
        uint64_t           peer;
        enum lane          lane;
        uint64_t           first;
        uint64_t           layout;    /* of the peer's lanes */
        uint64_t           topic_writes, parts_bytes;
        struct lane_writer writer;
    } runs[LANE_OPEN_RUNS];
    unsigned count;
};

void lanes_append(struct shard *s, struct lane_appends *appends, const struct pub_item *item);
/* Writes the open runs. */
void lanes_appends_finish(struct shard *s, struct lane_appends *appends);
/* CMD_LANES. */
void lanes_apply(struct shard *s, const struct apply_context *at, struct cursor *body, struct answer *out);
