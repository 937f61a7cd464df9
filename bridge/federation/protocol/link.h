#pragma once
/*
 * link.h - one end of one connection of the federation protocol. Both ends run the same code.
 *
 *      sender                                       receiver
 *      read a lane ── BATCH first..last ──────────► deliver each message with its sequence number
 *                                                   seal ‖ all its effects are on disk
 *      commit: trim ◄───────── ACK marks ────────── commit the marks ‖
 *
 * One batch has effects in several Raft groups, so no single entry can hold it. Each group therefore keeps its own high-water
 * mark of the stream, in the entry that has the effect, and ignores what is replayed. The marks that this link commits and
 * acknowledges say where a replay begins.
 *
 * The link has no clock, network or disk. Its owner sets `now`, reports what happened, and then calls fed_link_run(). No
 * operation may call back into the link.
 *
 * Ownership  embedded in its owner. After fed_link_close() it still commits what it has; it may be freed when it is idle.
 * Threads    one.
 */
#include "bridge/federation/protocol/frame.h"

struct fed_link;

enum fed_delivery {
    FED_DELIVERED,
    FED_DELIVERED_SLOWLY,    /* a later message could overtake it, so its lane waits until it is stored */
    FED_IGNORED,             /* the receiver has it by another route */
    FED_BUSY,                /* nothing was done: try again later */
    FED_NOT_AUTHORIZED,
    FED_REFUSED,
};

#define FED_NEVER UINT64_MAX

struct fed_link_ops {
    void (*send)(struct fed_link *l, struct view frame);
    /* HELLO, REFUSE, HEARTBEAT, INTEREST, CONTROL, LIST, LISTING and FILE are shown to the owner. */
    void (*received)(struct fed_link *l, const struct fed_frame *f);
    /* Both HELLOs are exchanged. `before` is what was known of the peer until now. */
    void (*started)(struct fed_link *l, const struct lanes_inbound *before);
    /* It is settled which records the peer has, and sending begins. May be NULL. */
    void (*resumed)(struct fed_link *l);
    /* Answered by fed_link_read_done(), fed_link_history_read() and fed_link_part_read(). One of the three at a time. */
    void (*read)(struct fed_link *l, enum lane lane, uint64_t from, uint32_t max_bytes);
    void (*read_history)(struct fed_link *l);
    void (*read_part)(struct fed_link *l, uint64_t blob, uint32_t index);
    /* Answered by fed_link_committed(). One at a time. */
    void (*commit)(struct fed_link *l, const struct lanes_progress *progress);
    /* `left_ms` of its Message Expiry, or FED_NEVER. */
    enum fed_delivery (*deliver)(struct fed_link *l, enum lane lane, uint64_t seq, const struct lane_record *r,
                                 uint64_t left_ms);
    void (*report_gap)(struct fed_link *l, enum lane lane, uint64_t first, const struct lane_gap *gap);
    /* A message that has arrived is not delivered: GAP_EXPIRED or GAP_TOO_LARGE. Its gap is reported too. May be NULL. */
    void (*dropped)(struct fed_link *l, enum lane lane, const struct lane_record *r, enum gap_reason reason);
    /* The peer has given messages to this cloud's partner instead. May be NULL. */
    void (*handed_over)(struct fed_link *l);
    /* A message or a gap goes onto the line. A message that is dropped just now is both: `gap` is set beside its fields. May be NULL. */
    void (*sent)(struct fed_link *l, enum lane lane, uint64_t seq, const struct lane_record *r);
    /* Ends a slice: what was delivered and reported since the last one. True: fed_link_stored() follows. False: nothing has
     * to be stored. */
    bool (*seal)(struct fed_link *l, uint64_t slice);
};

struct fed_link_settings {
    uint64_t max_rate;    /* bytes per second; FED_NEVER: no limit */
    double   high_share;
    bool     compress;
    uint32_t batch_max;   /* bytes */
};

struct fed_time {
    uint64_t clock_ms;    /* monotonic */
    uint64_t unix_ms;     /* the store time */
};

enum fed_link_phase { FED_LINK_GREETING, FED_LINK_RUNNING, FED_LINK_CLOSED };

enum {
    FED_STORED_PART_BYTES = 512 * KIB,    /* of a blob */
    FED_PARTS_AHEAD_BYTES =
        2 * MIB, /* a lane begins no payload in parts while more of such payloads are unacknowledged */
};

/* A payload that is being sent in parts. */
struct fed_outgoing_parts {
    uint64_t      seq;    /* 0: there is none */
    uint64_t      check, blob;
    uint32_t      total, sent;
    struct buffer bytes;    /* what has been read, from `bytes_at` on */
    uint32_t      bytes_at;
};

/* A payload that is arriving in parts. The owner may keep it for the peer's next connection, which then goes on with it. */
struct fed_incoming_parts {
    uint64_t seq;    /* 0: there is none */
    uint64_t check;
    uint32_t total, have;
    char    *bytes;    /* owned; NULL: it is too large */
};

/* What is on the line and not acknowledged. */
struct fed_flight {
    uint64_t first, last, sent_ms;
    uint32_t wire_bytes, raw_bytes;
    uint32_t parts_bytes;    /* of a batch: the payload that went ahead of it */
    uint64_t promised;       /* messages of QoS 1 and 2 */
    uint64_t newest_ms;
};

enum fed_sender_stage { FED_AWAITING_HISTORY, FED_VERIFYING, FED_SENDING };

/* link_resume.c, link_send.c, link_parts.c */
struct fed_sender {
    struct fed_out_lane {
        uint64_t                  next;
        struct lane_mark          unverified;    /* the peer's mark, until it has been compared with our record */
        struct lane_gap           lost;          /* to be sent first: the peer has acknowledged it, and lacks it */
        uint64_t                  lost_timeline;
        uint64_t                  handed_over;   /* the end of that gap if the peer's partner has its messages; else 0 */
        uint64_t                  timeline;      /* that the peer was told of last */
        bool                      may_have_more;
        uint64_t                  linger_until_ms;
        struct buffer             flights, part_flights;    /* struct fed_flight, oldest first */
        struct fed_outgoing_parts parts;
        uint64_t                  unacked_parts_bytes;
        struct buffer             timelines;     /* until the sender has resumed */
    } lanes[LANES];
    enum fed_sender_stage stage;
    bool                  has_history, has_receipts;
    struct buffer         receipts;               /* the peer's, until the sender has resumed */
    bool                  is_reading;
    enum lane             read_lane;
    unsigned              turn;
    uint64_t              window, wire_in_flight, raw_in_flight;
    uint64_t              min_delay_ms;
    double                ratio;                  /* of compression, smoothed */
    double                tokens, high_tokens;    /* bytes; negative: a debt */
    uint64_t              refilled_ms;
    struct buffer         history;
};

/* link_receive.c, link_parts.c */
struct fed_receiver {
    struct fed_in_lane {
        uint64_t      expected;       /* the first sequence number of the next batch */
        uint64_t      timeline;       /* of the next batch */
        struct buffer batches;        /* struct waiting_batch, oldest first */
        uint64_t      parts_bytes;    /* of their payloads that came in parts */
        uint64_t      retry_ms;
        uint64_t      resume_slice;   /* it waits until all slices before this one are stored */
    } lanes[LANES];
    size_t        waiting_bytes;
    struct buffer slices;          /* struct slice, oldest first */
    uint64_t      first_slice;     /* the number of the oldest */
    bool          has_failed;      /* a slice was not stored: the marks stay where they are */
    int64_t       min_offset_ms;   /* our clock minus the peer's, of the fastest frame */
    uint64_t      offset_aged_ms;
    struct buffer history;
    struct buffer first_receipts;  /* for the marks that the connection began with */
    struct buffer new_receipts;    /* not committed yet */
};

struct fed_traffic {
    uint64_t raw_bytes, wire_bytes;
};

struct fed_link {
    const struct fed_link_ops *ops;
    struct fed_codec          *codec;
    struct fed_link_settings   settings;
    struct fed_time            now;         /* the owner's to set */
    uint64_t                   timeline;    /* the owner's to set: of this process */
    uint64_t                   payload_max; /* the owner's to set: a larger payload in parts is refused unseen */
    bool                       peer_has_partner;    /* the owner's to set in `started`: a primary and its standby take turns */
    uint64_t                   first_batch_unix_ms; /* the peer's clock; 0: no batch has come */
    struct fed_incoming_parts  incoming[LANES];
    enum fed_link_phase        phase;
    const char                *reason;      /* why it is closed */
    bool                       is_fault;    /* the peer broke the protocol */
    uint64_t                   capabilities; /* of both ends, once the link runs: fed_link_can() */
    uint32_t                   heartbeat_ms;
    uint64_t                   heard_ms;
    uint64_t                   rtt_ms;
    struct fed_traffic         sent, received;
    struct lanes_state         stored;      /* as of the last read or commit */
    struct lanes_progress      progress;    /* what the next commit writes */
    struct fed_hello           _peer;       /* without its views; incarnation 0: not yet */
    uint64_t                   _brokers;    /* a number for the two broker IDs */
    bool                       _is_open;
    bool                       _is_committing;
    uint64_t                   _commit_due_ms;
    uint64_t                   _echo_ms, _echo_heard_ms;
    struct buffer              _input;
    struct fed_sender          _out;
    struct fed_receiver        _in;
};

void fed_link_init(struct fed_link *l, const struct fed_link_ops *ops, struct fed_codec *codec,
                   const struct fed_link_settings *settings, struct fed_time now);
void fed_link_fini(struct fed_link *l);

/* The lanes were opened for this connection. Sends `hello`, completed from `state`. The connecting side does this first; the
 * accepting side when it has admitted the other's HELLO. hello.capabilities is what this side offers, and is left out if the
 * other's HELLO had none. */
void fed_link_open(struct fed_link *l, const struct lanes_state *state, struct fed_hello hello);
/* `reason` must outlive the link. A second call does nothing. */
void fed_link_close(struct fed_link *l, const char *reason);
/* Whether both ends have offered the capability. Valid from the operation `started` on. */
static inline bool fed_link_can(const struct fed_link *l, uint64_t capability)
{
    return (l->capabilities & capability) == capability;
}
/* It is closed, and waits for no answer. */
MUST_USE bool fed_link_is_idle(const struct fed_link *l);

void fed_link_input(struct fed_link *l, struct view bytes);
/* A lane may have new records. */
void fed_link_wake(struct fed_link *l);
/* `state` NULL: the read or the commit failed. */
void fed_link_read_done(struct fed_link *l, const struct lanes_state *state, const struct lane_reading *reading);
void fed_link_history_read(struct fed_link *l, const struct lanes_state *state, const struct lanes_history *history);
/* `bytes` NULL: the read failed. Empty: the blob is gone. */
void fed_link_part_read(struct fed_link *l, const struct view *bytes);
void fed_link_committed(struct fed_link *l, const struct lanes_state *state);
void fed_link_stored(struct fed_link *l, uint64_t slice, bool is_stored);
/* The owner has changed l->progress. */
void fed_link_save(struct fed_link *l);

/* Sends a frame of the owner's. A HEARTBEAT gets its clocks here. */
void fed_link_send(struct fed_link *l, struct fed_frame *f);

/* Whether the line can take a frame that may wait: the rate allows it, and no backlog fills the window. */
MUST_USE bool fed_link_has_spare_capacity(const struct fed_link *l);

/* Reads, commits and times out as is due. Returns when it must be called again at the latest. */
uint64_t fed_link_run(struct fed_link *l);
/* Whether fed_link_deliver() has work. The owner decides when, so that links share a thread fairly. */
MUST_USE bool fed_link_can_deliver(const struct fed_link *l);
/* The lane that it would deliver from; LANES: none. */
MUST_USE enum lane fed_link_next_lane(const struct fed_link *l);
/* What answered FED_BUSY on this lane need not wait any longer. */
void fed_link_retry_now(struct fed_link *l, enum lane lane);
/* Delivers one slice of at most `max` records. True: the rest of its batch is left. */
bool fed_link_deliver(struct fed_link *l, unsigned max);
/* The first sequence number of the lane that has not been sent. Valid from the operation `resumed` on. */
static inline uint64_t fed_link_next_to_send(const struct fed_link *l, enum lane lane)
{
    return l->_out.lanes[lane].next;
}
/* The last sequence number of the lane that has arrived on this connection, or 0. */
static inline uint64_t fed_link_last_received(const struct fed_link *l, enum lane lane)
{
    return max_u64(l->_in.lanes[lane].expected, 1) - 1;
}
/* Whether the peer's last connection was with these lanes. Valid from the operation `started` on. */
static inline bool fed_link_peer_knows_us(const struct fed_link *l)
{
    return l->_peer.known_incarnation == l->stored.incarnation;
}
/* Whether the peer's last connection was with other lanes, such as those of a lost disk. Valid from `started` on. */
static inline bool fed_link_peer_knows_another(const struct fed_link *l)
{
    return l->_peer.known_incarnation != 0 && !fed_link_peer_knows_us(l);
}
/* Whether the sender is fetching records that it may send now. */
static inline bool fed_link_is_preparing_batch(const struct fed_link *l)
{
    return l->_out.is_reading;
}
/* Whether the rate limit has room for a frame of the owner's. */
static inline bool fed_link_is_within_rate(const struct fed_link *l)
{
    return l->settings.max_rate == FED_NEVER || l->_out.tokens > -(double)l->settings.max_rate;
}
void fed_incoming_parts_fini(struct fed_incoming_parts *parts);

/* ---- between the files of this folder ---- */

/* Closes the link because of the peer's fault. */
void fed_link_fail(struct fed_link *l, const char *reason);
/* Commits l->progress within so many milliseconds. */
void fed_link_commit_in(struct fed_link *l, uint64_t ms);

void fed_resume_start(struct fed_link *l);
void fed_resume_receipts(struct fed_link *l, struct view receipts);
/* False: the peer has yet to acknowledge what its partner has received, and nothing else may be sent. */
bool fed_resume_is_handed_over(const struct fed_link *l);
/* After an acknowledgement. */
void fed_resume_note_brokers(struct fed_link *l);
void fed_resume_verify(struct fed_link *l, enum lane lane, const struct lane_reading *reading);

void     fed_sender_start(struct fed_link *l);
void     fed_sender_acked(struct fed_link *l, const uint64_t acked[LANES]);
uint64_t fed_sender_run(struct fed_link *l);
void     fed_sender_fini(struct fed_sender *s);
/* The peer has everything up to `seq`, and nothing newer than `newest_ms`. */
void fed_sender_trim(struct fed_link *l, enum lane lane, uint64_t seq, uint64_t newest_ms);
void fed_sender_send_batch(struct fed_link *l, enum lane lane, const struct lane_reading *reading,
                           uint64_t downtime_ms);
/* Counts a BATCH or PART that was sent, and later its acknowledgement, in the window. */
void fed_sender_take_off(struct fed_link *l, enum lane lane, struct buffer *flights, struct fed_flight flight);
void fed_sender_land(struct fed_link *l, const struct fed_flight *flight);
/* Gives the record the times of day that it has on the link. False: it is the same as the stored one. */
bool fed_record_restate(struct lane_record *r, uint64_t (*to_unix_ms)(uint64_t stored_ms), struct buffer *room);

/* Shortens the reading to what goes into the next batch. Nothing is left if a payload has to go ahead in parts first. */
void fed_parts_cut(struct fed_link *l, enum lane lane, struct lane_reading *reading, uint32_t batch_bytes,
                   uint64_t now_ms);
/* Sends one part, or starts to read one. */
void fed_parts_send(struct fed_link *l, enum lane lane, uint32_t max_bytes);
void fed_parts_acked(struct fed_link *l, struct fed_lane_number ack);
void fed_parts_receive(struct fed_link *l, const struct fed_part *part);

/* Before the marks are reset for a new incarnation. */
void     fed_receiver_start(struct fed_link *l);
void     fed_receiver_batch(struct fed_link *l, const struct fed_batch *batch);
uint64_t fed_receiver_due_ms(const struct fed_link *l);
/* A frame that the peer sent at this time on its monotonic clock has arrived. */
void fed_receiver_note_clock(struct fed_link *l, uint64_t peer_clock_ms);
void fed_receiver_fini(struct fed_receiver *r);
