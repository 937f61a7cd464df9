#pragma once
/*
 * command.h - the commands of both roles of a shard, as bytes in an entry
 * (sessions.md §5). The apply rules stand in the files of their tables.
 *
 * All integers little endian. A command is at most COMMAND_MAX bytes and begins
 * with its kind; whatever may touch more than 500 rows is sliced by its maker.
 *
 * Ownership  encoding appends to a buffer; decoding starts behind the kind and yields views into the command.
 * Threads    any.
 */
#include "broker/lib/base/buffer.h"
#include "broker/lib/base/cursor.h"

enum { COMMAND_MAX = 1024 * 1024 };

enum command_kind {
    /* topic shard */
    CMD_PUB = 1,      /* messages of one producer */
    CMD_IADD,         /* a client shard wants a filter */
    CMD_IDEL,
    CMD_FLOORS,       /* what client shards no longer need */
    CMD_TRIM,         /* retention and quota */
    CMD_RREL,         /* PUBREL: a receipt goes */
    CMD_RDROP,        /* all receipts of a session go */
    CMD_BLOB,         /* a part of a big payload */
    CMD_FIRE,         /* delayed messages that are due */
    CMD_GDONE,        /* what members of a shared group have completed */
    CMD_GASSIGN,      /* a QoS 2 message of a shared group is one member's for good */
    CMD_CLOCK,        /* nothing but the time */
    CMD_DDROP,        /* a delayed message is not wanted any more */
    CMD_TEND,         /* retained messages whose life may be over */
    CMD_RLIST,        /* which receipts a session has; from cluster level 12 on */
    CMD_COLLECT = 16, /* this and the next three: collection/collection_command.h; from cluster level 12 on */
    CMD_UNCOLLECT,
    CMD_QFAIL,
    CMD_SUPERSEDE,
    CMD_RELIMIT = 30, /* relimit.h; from cluster level 15 on */
    CMD_ILEAVE,       /* all subscriptions of a client shard have unsubscribed; this and the next from feature level 18 on */
    CMD_COPYOUT,      /* copies.h */
    CMD_LANES = 40,   /* the queues and marks of a federation peer (lane/lanes.h); from cluster level 11 on */
    CMD_PAD,          /* after a hole in the log; from cluster level 13 on */
    CMD_QUEUE = 62,   /* a command of storage/queue/queues.h, which writes this byte itself */
    /* client shard */
    CMD_CLAIM = 64,   /* a connection takes or makes a session */
    CMD_DETACH,
    CMD_SUBC,         /* subscriptions whose filters are in place */
    CMD_UNSUB,
    CMD_PROG,         /* cursors move, packet identifiers come and go */
    CMD_WPUT,         /* before a QoS 2 PUBLISH */
    CMD_WREL,         /* before its PUBREL */
    CMD_FLOORTICK,    /* what may be told to topic shards */
    CMD_EXPIRE,
    CMD_SWEEP,        /* a slice of the removal of a session */
    CMD_LOST,         /* incarnations of a node are gone */
    CMD_WSET,         /* the will of a transient client */
    CMD_WDONE,        /* a will has been sent */
};

/* The commands of an entry: those that say what clients have read, want or were promised mean nothing from now on; those of publishers
 * stay. For a restored backup: broker/backup/node_backup.h. */
void commands_forget_readers(char *commands, size_t len);

/* ---- messages ------------------------------------------------------------------------------------------------------ */

enum stored_flags {
    STORED_QOS = 3,
    STORED_RETAIN = 1 << 2,
    STORED_WILL = 1 << 3,
    STORED_UNRETAINED = 1 << 4,  /* RETAIN is for its subscribers alone: the retained store did not take it */
    STORED_BLOB = 1 << 5,        /* the payload is a struct blob_ref: the message's own lies in a blob */
    STORED_KEPT = 1 << 6,        /* QoS 0, and durable sessions get it from the log alone: each filter that matches has it */
    STORED_YIELDS = 1 << 7,      /* QoS 0, and a full queue gives it up before others: once every replica's build does so */
    /* The bit of STORED_KEPT at QoS 1 and 2, from cluster level 13 on: the message is in the log only to be retained, and filters
     * that are read at QoS 0 got it from memory. */
    STORED_ONLY_RETAINED = STORED_KEPT,
    /* The bit of STORED_YIELDS beside STORED_ONLY_RETAINED, from cluster level 14 on: all plain filters got it from memory, also one
     * that has begun to want QoS 1 and 2 since the message was routed. */
    STORED_SERVED = STORED_YIELDS,
};

/*
 * A message in the log and in the state:
 *
 *   flags1  deadline6  time6  publisher8  tlen2  plen4  len4 | topic | v5 properties | payload [| slen2 sender] [| arrival8]
 *
 * The highest bit of plen says that there is a sender: only while a rule or a plugin asks who publishes. The next bit says
 * that there is an arrival stamp, from cluster level 16 on.
 *
 * An arrival stamp is a store time in nanoseconds, raised as far as necessary to exceed that of the shard's previous message. It gives
 * the messages of different indexes and shards one order.
 */
struct stored_message {
    uint8_t     flags;           /* enum stored_flags */
    bool        has_default_expiry; /* mqtt/message.h; the highest bit of the deadline, from cluster level 15 on */
    uint64_t    deadline_ms;     /* UTC; 0: never expires */
    uint64_t    time_ms;         /* UTC, of its arrival */
    uint64_t    arrival;         /* its arrival stamp; 0: it has none */
    uint64_t    publisher;       /* stable_hash() of the publisher's client id; 0: the broker */
    struct view topic;
    struct view props;           /* forwardable ones, encoded, without length (mqtt/message.h) */
    struct view payload;
    struct view sender;          /* "clientid\0username" (mqtt/message.h), or empty */
};
enum { STORED_MESSAGE_HEAD = 31, STORED_ARRIVAL_LEN = 8 };
#define STAMPS_PER_MS UINT64_C(1000000)

static inline size_t stored_size(const struct stored_message *m)
{
    return STORED_MESSAGE_HEAD + m->topic.len + m->props.len + m->payload.len +
           (m->sender.len ? 2 + m->sender.len : 0) + (m->arrival ? STORED_ARRIVAL_LEN : 0);
}

void stored_message_put(struct buffer *b, const struct stored_message *m);
/* Replaces the arrival stamp of the encoded message that ends at `end`, and has one. */
void stored_message_restamp(char *end, uint64_t arrival);
/* False: not a message; the cursor has failed. */
MUST_USE bool stored_message_get(struct cursor *c, struct stored_message *m);

/* A payload too large for an entry: in parts that were applied before the message that names it (sessions.md §7.12). */
struct blob_ref {
    uint64_t blob;               /* where its first part stands in the log */
    uint32_t size;               /* bytes in it */
    uint32_t props_len;          /* ... of which the last are the message's properties; 0: they stand in the message */
};
enum { BLOB_REF_LEN = 12, BLOB_REF_MAX = BLOB_REF_LEN + 4 };

/* In place of a payload: blob8 size4, and props_len4 unless it is 0. `room` holds BLOB_REF_MAX bytes; the view points into
 * it. */
struct view     blob_ref_put(struct blob_ref r, char *room);
struct blob_ref blob_ref_of(struct view payload);
/* A retained one without payload deletes [MQTT-3.3.1-6]. */
MUST_USE bool stored_has_payload(const struct stored_message *m);

/* ---- topic shard ---------------------------------------------------------------------------------------------------- */

/* Who numbers batches: a worker of a node's incarnation, or a federation link's lane. */
struct producer {
    uint64_t site;
    uint32_t incarnation;
    uint32_t lane;               /* PRODUCER_LINK set: a link's */
};
#define PRODUCER_LINK ((uint32_t)1 << 31)

enum pub_flags {
    PUB_RECEIPT = 1 << 0,        /* QoS 2 of a durable session: sid, epoch, packet_id are meant */
    PUB_RECEIPT_ONLY = 1 << 1,   /* it goes to transient subscribers only: the receipt without the message */
    PUB_DUE = 1 << 2,            /* delayed until due_ms */
    PUB_GROUPS = 1 << 3,         /* some shared groups have it already */
    PUB_ASKS_GROUPS = 1 << 4,    /* it is routed after the answer: which shared groups get it from the log? */
    PUB_REPLACES = 1 << 5,       /* the retained store is full: it may only take the place of its topic's */
    PUB_ONLY_GROUPS =
        1 << 6, /* with PUB_GROUPS: it is for those groups and for nobody else; from cluster level 11 on */
    PUB_FEDERATED = 1 << 7,      /* only in the encoding: `stream` or `lanes` is set; from cluster level 11 on */
};

/* Tells a QoS 2 message from all others, also from those with its packet identifier. Its receipt keeps the first that is proposed. */
struct message_id {
    uint64_t time_ms;    /* UTC; 0: there is none */
    uint64_t nonce;
};

/* For a QoS 1 message of a durable session, which has no receipt. From cluster level 12 on. */
enum pub_fence {
    FENCE_NONE,
    FENCE_CHECK,    /* sid and epoch are meant: the item is PUB_FENCED if the shard knows a later epoch */
    FENCE_RAISE,    /* the same, and the shard records the epoch */
};

struct pub_item {
    uint8_t               flags;
    uint8_t               fence;       /* enum pub_fence; never with PUB_RECEIPT */
    uint64_t              sid;
    uint32_t              epoch;
    uint16_t              packet_id;
    struct message_id     id;          /* optional with PUB_RECEIPT; from cluster level 12 on */
    uint64_t              due_ms;      /* UTC */
    struct view           groups;      /* those its origin served from memory: stable_hash() of their texts, 8 bytes each */
    uint64_t              stream;      /* not 0: a federation link may replay it, and it is applied only if */
    uint64_t              position;    /*   this is above the stream's high-water mark */
    struct view           lanes;       /* not empty: in place of `message`, lane_record is appended to these (lane/lanes.h); */
    struct view           lane_record; /*   with PUB_RECEIPT_ONLY the receipt is checked, and left for the next item to take */
    struct stored_message message;
};

/* In pub_item.position of a result: its cause may have come before. */
#define RESULT_REPEATED (UINT64_C(1) << 63)

/* A rule has made the item of the message that the receipt names (broker/core/receipts/result_receipt.h). `stream` and `position` are then
 * its series and number, and the receipt keeps the highest number of each series. From cluster level 12 on. */
static inline bool pub_is_result(const struct pub_item *item)
{
    return item->stream && item->flags & PUB_RECEIPT && item->packet_id;
}

/* answer.value: PUB_APPLIED, PUB_ALREADY or PUB_GAP; answer.more: one enum pub_result per item, unless there is a gap, then
 * what was asked: (item4 group8) ... PUB_ALREADY does not know what became of them: PUB_STORED. */
enum { PUB_APPLIED, PUB_ALREADY, PUB_GAP };
enum pub_result {
    PUB_STORED,          /* some filter, the retained store or a delay has it */
    PUB_NOBODY,          /* no filter matched: 0x10 unless somebody transient took it */
    PUB_DUPLICATE,       /* the receipt was there */
    PUB_FENCED,          /* of an owner that is no longer, or its blob is not there */
    PUB_UNRETAINED = 1 << 4,    /* a bit beside them: it was PUB_REPLACES, and there was none */
};

/* kind1 site8 inc4 lane4 number8 | items: [FF time6 nonce8 | FE fence1 sid8 epoch4] flags1 [sid8 epoch4 pid2] [due6]
 *                                          [len2 groups] [stream8 position8 len2 lanes] (message | len4 record) ... */
void pub_begin(struct buffer *b, struct producer p, uint64_t number);
void pub_add(struct buffer *b, const struct pub_item *item);
MUST_USE bool pub_get(struct cursor *c, struct producer *p, uint64_t *number);
/* The next item; false at the end, or when the cursor has failed. */
MUST_USE bool pub_next(struct cursor *c, struct pub_item *item);
/* Is it one of those, as in struct pub_item? */
bool pub_groups_have(struct view groups, uint64_t group);
/* Out of answer.more of so many items: the groups that get this one from the log, in the same form, into b. */
void pub_groups_told(struct view more, unsigned items, unsigned item, struct buffer *b);
/* In answer.more among the groups, for an item whose receipt has another ID than the item: that ID, or none if it is not known. */
void pub_id_put(struct buffer *more, unsigned item, struct message_id id);
/* Leaves *id alone if the answer has nothing for the item. */
void pub_id_told(struct view more, unsigned items, unsigned item, struct message_id *id);
/* The answer ends with the shard's newest arrival stamp. 0: it has none. */
void     pub_arrival_put(struct buffer *more, uint64_t stamp);
uint64_t pub_arrival_told(struct view more, unsigned items);

enum filter_wants {
    WANTS_QOS12 = 1 << 0,
    WANTS_QOS0 = 1 << 1,
    WANTS_PRESENCE = 1 << 2,     /* of a subscription: its session stays in memory while its client is away */
    WANTS_RETAINED = 1 << 3,     /* ... and is still owed retained messages */
    WANTS_CONDITIONS = 1 << 5,   /* ... and takes only messages whose User Properties pass */
    WANTS_STREAM = 1 << 6, /* of a subscription: it reads a stream, whose floor its cursors do not hold back */
    WANTS_SUSPENDED = 1 << 7, /* of a subscription: the access rules deny it. Earlier releases ignore the bit */
    WANTS_LEFT =
        1 << 4, /* of a group's own row: it has no dispatcher, and goes with its last member. Of a plain row: ILEAVE */
    WANTS_UNREAD = WANTS_QOS0, /* beside WANTS_STREAM: table X has its cursors. From feature level 18 on */
};

/* answer.value: fid; answer.more: token8 head8. Both numbers are the command's place: raft index << 16 | position. */
enum filter_row_kind { KIND_PLAIN, KIND_SHARED, KIND_QUEUE, KIND_STREAM /* made by COLLECT alone */ };
enum { CLIENT_SHARD_GROUP = 0xFFFF };    /* in place of a client shard: the shared group or queue itself */

struct iadd {
    uint8_t     kind;            /* enum filter_row_kind */
    uint8_t     wants;           /* enum filter_wants */
    bool        wide;
    uint16_t    client_shard;
    uint32_t    max_len;         /* 0: no limit */
    struct view filter;          /* of a shared group: $share/group/filter */
};
void iadd_put(struct buffer *b, const struct iadd *a);
MUST_USE bool iadd_get(struct cursor *c, struct iadd *a);

struct idel {
    uint64_t fid;
    uint16_t client_shard;
    uint64_t token;
};
void idel_put(struct buffer *b, const struct idel *d);
MUST_USE bool idel_get(struct cursor *c, struct idel *d);

/* The client shard's subscriptions to a plain filter only read what has waited for them. When that holds for all client shards, the
 * filter takes no new message. The next IADD undoes it, and so does `has_left` = false. The token is checked as by IDEL. */
void          ileave_put(struct buffer *b, const struct idel *row, bool has_left);
MUST_USE bool ileave_get(struct cursor *c, struct idel *row, bool *has_left);

struct floor_item {
    uint64_t fid;
    uint16_t client_shard;
    uint64_t n;
};
void floors_begin(struct buffer *b);
void floors_add(struct buffer *b, const struct floor_item *f);
MUST_USE bool floors_next(struct cursor *c, struct floor_item *f);

enum trim_reason { TRIM_RETENTION, TRIM_QUOTA, TRIM_QUEUE_FULL, TRIM_REASONS };
struct trim_item {
    uint64_t fid;
    uint64_t n;
    uint8_t  reason;
};
void trim_begin(struct buffer *b);
void trim_add(struct buffer *b, const struct trim_item *t);
MUST_USE bool trim_next(struct cursor *c, struct trim_item *t);

/* answer.value: 1 it was there, 0 not. */
struct rrel {
    uint64_t sid;
    uint32_t epoch;
    uint16_t packet_id;
};
void rrel_put(struct buffer *b, const struct rrel *r);
MUST_USE bool rrel_get(struct cursor *c, struct rrel *r);

/* Fences earlier epochs, so that the list stays complete. answer.more: pid2 ...; ST_DENIED: a later epoch was here. */
void rlist_put(struct buffer *b, uint64_t sid, uint32_t epoch);
MUST_USE bool rlist_get(struct cursor *c, uint64_t *sid, uint32_t *epoch);

void rdrop_put(struct buffer *b, uint64_t sid);
MUST_USE bool rdrop_get(struct cursor *c, uint64_t *sid);
/* RDROP that keeps the epoch and the receipt of the will for another hour: a node that was cut off may still publish the
 * will. From cluster level 11 on. */
void rdrop_but_will_put(struct buffer *b, uint64_t sid);
MUST_USE bool rdrop_but_will_get(struct cursor *c, uint64_t *sid);

/* blob 0, part 0: a new one begins. answer.value: its number. Parts come in order; one that was there before changes
 * nothing. ST_NOT_FOUND: it waited too long for the next, and is gone. ST_INVALID: one between is missing. */
enum { BLOB_PART_MAX = 512 * 1024 };
struct blob_part {
    uint64_t    blob;
    uint32_t    part;
    struct view bytes;           /* 1 .. BLOB_PART_MAX */
};
void blob_part_put(struct buffer *b, const struct blob_part *p);
MUST_USE bool blob_part_get(struct cursor *c, struct blob_part *p);

/* Up to due_ms or the entry's time, whichever is earlier. answer.value: how many; 500: there may be more. */
void fire_put(struct buffer *b, uint64_t due_ms);
MUST_USE bool fire_get(struct cursor *c, uint64_t *due_ms);

/* The message that waits there. answer.value: 1 it was there, 0 not. */
struct ddrop {
    uint64_t due_ms;
    uint64_t seq;
};
void ddrop_put(struct buffer *b, const struct ddrop *d);
MUST_USE bool ddrop_get(struct cursor *c, struct ddrop *d);

/* How long retained messages live, as configured where the command was made. */
struct retained_life {
    uint64_t ms;                 /* of one that has no deadline; 0: it stays */
    bool     overrides;          /* ... and of those that have one */
};
/* Of these topics, at most RETAINED_END_MAX: whose life is over by the entry's time go. answer.value: how many. */
enum { RETAINED_END_MAX = 500 };
void tend_begin(struct buffer *b, const struct retained_life *life);
void tend_add(struct buffer *b, struct view topic);
MUST_USE bool tend_get(struct cursor *c, struct retained_life *life);
MUST_USE bool tend_next(struct cursor *c, struct view *topic);

void clock_put(struct buffer *b);

/* Appends up to PAD_MAX expired messages to a filter, until its head is `n`. They stand for lost ones that a reader has had already.
 * ST_INVALID: it is not the first command of its entry. */
enum { PAD_MAX = 500 };
void pad_put(struct buffer *b, uint64_t fid, uint64_t n);

/* ---- shared groups (groups.h, assignments.h) ---- */

enum {
    GROUP_AHEAD = 64 * 1024,       /* a group's members may complete so many beyond the oldest that is open */
    GDONE_ASSIGNED_MAX = 400,      /* in one command (I16) */
};

struct gdone_item {
    bool     assigned;             /* QoS 2: what GASSIGN noted of them goes, too */
    uint64_t fid;
    uint64_t first;
    uint64_t last;
    bool     is_straggler;         /* `first` is not done, and becomes a straggler. From feature level 15 on. */
};
/* ST_AGAIN: some lie more than GROUP_AHEAD beyond the oldest that is open; the others are done. */
void gdone_begin(struct buffer *b);
void gdone_add(struct buffer *b, const struct gdone_item *d);
MUST_USE bool gdone_next(struct cursor *c, struct gdone_item *d);

/* answer.value */
enum {
    GASSIGN_REFUSED,    /* another one has it, or has had it, or sid has under another identifier */
    GASSIGN_GIVEN,      /* it is sid's from now on */
    GASSIGN_AGAIN,      /* it was already: a client may have it. Older nodes say GIVEN. */
};
struct gassign {
    uint64_t fid;
    uint64_t n;
    uint64_t sid;
    uint64_t from;                 /* whose it was, if it never got it; or 0 */
    uint16_t packet_id;            /* of its PUBLISH; 0: unsaid, as by older nodes */
    bool     stays;                /* in the index until GDONE: the member's window has no room for it */
};
void gassign_put(struct buffer *b, const struct gassign *a);
MUST_USE bool gassign_get(struct cursor *c, struct gassign *a);
