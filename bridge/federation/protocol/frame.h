#pragma once
/*
 * frame.h - the frames of a federation link. They form a byte stream, which MQTT carries in the payloads of PUBLISH packets.
 *
 *   frame      length4 type1 body        little-endian; the length counts type and body
 *   HELLO      version1 broker8 incarnation8 known8 heartbeat4 clock6 marks | software, sends, wants [capabilities8 ...]
 *   REFUSE     text
 *   BATCH      lane1 compressed1 first6 clock6 unix6 raw_length4 | records (storage/shard/lane/lane_record.h)
 *   ACK        a sequence number for each lane, 6 bytes each
 *   HEARTBEAT  struct fed_heartbeat; further bytes are ignored
 *   INTEREST   topic rules
 *   CONTROL    a message of fleet management (bridge/fleet/message.h)
 *   RECEIPTS   how far the other's timelines have arrived (storage/shard/lane/lanes.h); once, before any batch
 *   TIMELINE   lane1 timeline6           of the lane's batches from here on
 *   PART       lane1 compressed1 seq6 check8 total4 offset4 raw_length4 | bytes of the payload of the lane's next message
 *   PART_ACK   lane1 have4               answers each PART; the sender goes on at `have` if that is further
 *   LIST       flags1                    asks for the next LISTING (bridge/federation/retained/retained_compare.h)
 *   LISTING    flags1 | retained topics
 *   FILE       compressed1 raw_length4 | a message of file transfer (bridge/federation/connection/file_channel.h)
 *   RELAY      compressed1 raw_length4 | a site of the sender (bridge/federation/status/relay.h)
 *   RESTORED   restored6 unix6           before any batch: the first start after the sender's restore, and its clock
 *
 * Fields of a capability follow in the order of its bit, if the sender has that bit. What follows the known fields is ignored.
 *
 * Ownership  decoding yields views into the input.
 * Threads    any. A codec belongs to one thread.
 */
#include "storage/shard/lane/lanes.h"

enum {
    FED_VERSION = 1,
    FED_FRAME_MAX = 2 * MIB,    /* of a frame, and of a batch after decompression */
    FED_RULES_MAX = 256,
    FED_FILTER_MAX = 1024,
    FED_HISTORY_BYTES = 16 * KIB,
};

/* A function that both ends must have. A bit is never given another meaning. */
enum fed_capability {
    FED_CAN_NEGOTIATE = 1 << 0, /* the HELLO has capabilities */
    FED_CAN_CONTROL = 1 << 1,
    FED_CAN_TIMELINES = 1 << 2, /* and the comparison of retained messages */
    FED_CAN_PARTS = 1 << 3,
    FED_CAN_FILES = 1 << 4,
    FED_CAN_FAIL_OVER = 1 << 5, /* a site always offers it, a cloud if it has a standby or is one */
    FED_CAN_DEFAULT_EXPIRY = 1 << 6, /* records keep has_default_expiry */
    FED_CAN_RELAY = 1 << 7,
    FED_CAN_MARK_PARTS = 1 << 8, /* records keep is_part */
};

enum fed_frame_type {
    FED_HELLO = 1,
    FED_REFUSE,
    FED_BATCH,
    FED_ACK,
    FED_HEARTBEAT,
    FED_INTEREST,
    FED_CONTROL,
    FED_RECEIPTS,
    FED_TIMELINE,
    FED_PART,
    FED_PART_ACK,
    FED_LIST,
    FED_LISTING,
    FED_FILE,
    FED_RESTORED,
    FED_RELAY,
};

/* The capabilities without which a frame of this type is neither sent nor accepted. */
uint64_t fed_frame_needs(enum fed_frame_type type);

struct fed_rule {
    struct view filter;
    enum lane   lane;
    bool        on_demand;
};

void          fed_rule_put(struct buffer *rules, const struct fed_rule *rule);
MUST_USE bool fed_rule_next(struct cursor *rules, struct fed_rule *out);
/* Whether a filter of the encoded rules matches the topic. */
MUST_USE bool fed_rules_match(struct view rules, struct view topic);
/* The first of them that does. */
MUST_USE bool fed_rules_find(struct view rules, struct view topic, struct fed_rule *out);
/* Appends those of `more` whose filters `rules` lacks, up to four times FED_RULES_MAX in all. */
void fed_rules_extend(struct buffer *rules, struct view more);
/* Whether one of them and `filter` have a topic in common. */
MUST_USE bool fed_rules_overlap(struct view rules, struct view filter);
/* A bit for each lane into which `rules` may put a topic of `of`. With a `lane` other than LANES, only for that lane of `of`. */
MUST_USE unsigned fed_rules_lanes_for(struct view rules, struct view of, enum lane lane);
MUST_USE bool     fed_rules_have_one_lane(struct view rules);
MUST_USE bool     fed_rules_are_valid(struct view rules);

struct fed_hello {
    uint64_t         broker_id;            /* of the broker or cluster, for loop detection */
    uint64_t         incarnation;          /* of the sender's lanes */
    uint64_t         known_incarnation;    /* of the receiver's lanes, which `marks` refer to */
    uint32_t         heartbeat_ms;
    uint64_t         clock_ms;             /* the sender's monotonic clock */
    struct lane_mark marks[LANES];
    struct view      software;
    struct view      sends, wants;         /* encoded rules: a site's `up` and `down` */
    uint64_t         capabilities;         /* enum fed_capability */
};

struct fed_batch {
    enum lane   lane;
    bool        is_compressed;
    uint64_t    first;
    uint64_t    clock_ms, unix_ms;    /* the sender's clocks */
    uint32_t    raw_len;
    struct view data;
};

struct fed_part {
    struct fed_batch bytes;    /* without clocks; `first` is the message's sequence number */
    uint64_t         check;    /* tells the message from others with that number */
    uint32_t         total, offset;
};

/* TIMELINE and PART_ACK. */
struct fed_lane_number {
    enum lane lane;
    uint64_t  number;
};

/* Sent as it is: little-endian 64-bit numbers without padding. */
struct fed_heartbeat {
    uint64_t clock_ms;
    uint64_t echo_ms;    /* the last clock_ms that was received, plus the time since; 0: none */
    uint64_t disk_free_bytes, disk_total_bytes;
    uint64_t rejected;
    struct fed_backlog {
        uint64_t messages, bytes, oldest_ms, max_bytes;
    } backlog[LANES];
    struct lane_totals received;
};

struct fed_frame {
    enum fed_frame_type type;
    union {
        struct fed_hello     hello;
        struct fed_batch     batch;
        uint64_t             acked[LANES];
        struct fed_heartbeat heartbeat;
        struct fed_part      part;
        struct fed_lane_number of_lane;
        struct view          bytes;    /* all others */
    };
};

void fed_frame_put(struct buffer *out, const struct fed_frame *f);

/* Decodes the frame at the front of `in`, and returns its size. 0: *error says what is wrong, or is NULL if more bytes are
 * needed. An oversized frame is refused by its length alone. */
MUST_USE size_t fed_frame_get(struct view in, struct fed_frame *out, const char **error);

/* The `check` of a mark that is at the end of this record. */
uint64_t fed_mark_check(const struct lane_record *r);
/* Whether a mark with this check cannot be at the record, of which the receiver may have seen only a gap. */
MUST_USE bool fed_mark_contradicts(uint64_t check, const struct lane_record *r);

/* ---- the records of a batch ---- */

/* zstd's working memory, shared by the links of a thread. All zero is a new one. */
struct fed_codec {
    struct ZSTD_CCtx_s *compressor;
    struct ZSTD_DCtx_s *decompressor;
};
void fed_codec_fini(struct fed_codec *codec);

/* `history` holds the last records of this connection and direction. It is zstd's dictionary, so that small batches compress
 * well. Both functions update it. */

/* Sets data, raw_len and is_compressed. data points into `room` or `records`. */
void fed_batch_pack(struct fed_codec *codec, struct buffer *history, bool compress, struct view records,
                    struct buffer *room, struct fed_batch *batch);
/* Writes raw_len bytes. Returns NULL, or what is wrong. */
MUST_USE const char *fed_batch_expand(struct fed_codec *codec, struct buffer *history, const struct fed_batch *batch,
                                      char *to);
/* The body of a FILE or RELAY frame. Both return the size of the message in it, and 0 if it is malformed or larger than `max`. */
size_t          fed_body_pack(struct fed_codec *codec, struct buffer *history, bool compress, struct view message,
                              struct buffer *body);
MUST_USE size_t fed_body_unpack(struct fed_codec *codec, struct buffer *history, struct view body, size_t max,
                                struct buffer *message);
/* Appends the records, all checked, and sets *span to the sequence numbers they take. Returns NULL, or what is wrong. */
MUST_USE const char *fed_batch_unpack(struct fed_codec *codec, struct buffer *history, const struct fed_batch *batch,
                                      struct buffer *records, uint64_t *span);
