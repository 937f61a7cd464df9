/* frame.c - frames to bytes and back. Everything that a peer sends is checked here. */
#include "bridge/federation/protocol/frame.h"

#include <zstd.h>

#include "broker/lib/base/little_endian.h"
#include "broker/lib/mqtt/topic.h"
#include "storage/shard/placement.h"

enum {
    LENGTH_BYTES = 4,
    RULE_ON_DEMAND = 0x80,
    HEARTBEAT_MIN_MS = 100,
    HEARTBEAT_MAX_MS = 10 * 60 * 1000,
    ZSTD_LEVEL = 3,    /* zstd's default; the static file has no higher level */
    ZSTD_NOISE_LEVEL = 1,
    NOISE_MIN_BYTES = 4 * KIB,    /* a smaller batch says too little about its kind */
};

uint64_t fed_frame_needs(enum fed_frame_type type)
{
    switch (type) {
    case FED_CONTROL: return FED_CAN_CONTROL;
    case FED_RECEIPTS:
    case FED_TIMELINE:
    case FED_RESTORED:
    case FED_LIST:
    case FED_LISTING: return FED_CAN_TIMELINES;
    case FED_PART:
    case FED_PART_ACK: return FED_CAN_PARTS;
    case FED_FILE: return FED_CAN_FILES;
    case FED_RELAY: return FED_CAN_RELAY;
    default: return 0;
    }
}

/* ---- rules ---- */

void fed_rule_put(struct buffer *rules, const struct fed_rule *rule)
{
    put_le(rules, rule->lane | (rule->on_demand ? RULE_ON_DEMAND : 0), 1);
    put_le_view(rules, rule->filter, 2);
}

bool fed_rule_next(struct cursor *rules, struct fed_rule *out)
{
    unsigned flags;

    if (cursor_left(rules) == 0)
        return false;
    flags = read_u8(rules);
    out->lane = (enum lane)(flags & ~(unsigned)RULE_ON_DEMAND);
    out->on_demand = flags & RULE_ON_DEMAND;
    out->filter = read_le_view(rules, 2);
    return !cursor_failed(rules);
}

bool fed_rules_are_valid(struct view rules)
{
    struct cursor   c = cursor_of(rules);
    struct fed_rule rule;

    for (unsigned count = 1; fed_rule_next(&c, &rule); count++) {
        if (count > FED_RULES_MAX || rule.lane >= LANES || rule.filter.len > FED_FILTER_MAX ||
            !topic_filter_valid(rule.filter))
            return false;
    }
    return !cursor_failed(&c);
}

bool fed_rules_find(struct view rules, struct view topic, struct fed_rule *out)
{
    for (struct cursor c = cursor_of(rules); fed_rule_next(&c, out);) {
        if (topic_matches(out->filter, topic))
            return true;
    }
    return false;
}

bool fed_rules_match(struct view rules, struct view topic)
{
    struct fed_rule rule;

    return fed_rules_find(rules, topic, &rule);
}

static bool may_add_filter(struct view rules, struct view filter)
{
    enum { EXTENDED_MAX_BYTES = 400 * KIB };
    struct fed_rule rule;
    unsigned        count = 0;

    for (struct cursor c = cursor_of(rules); fed_rule_next(&c, &rule); count++) {
        if (view_eq(rule.filter, filter))
            return false;
    }
    return count < 4 * FED_RULES_MAX && rules.len < EXTENDED_MAX_BYTES;
}

void fed_rules_extend(struct buffer *rules, struct view more)
{
    struct fed_rule rule;

    for (struct cursor c = cursor_of(more); fed_rule_next(&c, &rule);) {
        if (may_add_filter(buffer_view(rules), rule.filter))
            fed_rule_put(rules, &rule);
    }
}

bool fed_rules_overlap(struct view rules, struct view filter)
{
    struct cursor   c = cursor_of(rules);
    struct fed_rule rule;

    while (fed_rule_next(&c, &rule)) {
        if (topic_filters_overlap(rule.filter, filter))
            return true;
    }
    return false;
}

/* The first rule that matches a topic decides, so none counts behind one that covers the whole filter. */
unsigned fed_rules_lanes_for(struct view rules, struct view of, enum lane lane)
{
    struct fed_rule sent, rule;
    unsigned        lanes = 0;

    for (struct cursor each = cursor_of(of); fed_rule_next(&each, &sent);) {
        bool is_done = lane != LANES && sent.lane != lane;

        for (struct cursor c = cursor_of(rules); !is_done && fed_rule_next(&c, &rule);) {
            lanes |= (unsigned)topic_filters_overlap(rule.filter, sent.filter) << rule.lane;
            is_done = topic_filter_covers(rule.filter, sent.filter);
        }
    }
    return lanes;
}

bool fed_rules_have_one_lane(struct view rules)
{
    return __builtin_popcount(fed_rules_lanes_for(rules, rules, LANES)) == 1;
}

/* ---- encoding ---- */

static void put_text(struct buffer *out, struct view text, unsigned width)
{
    put_le_view(out, text.len ? text : VIEW(""), width);
}

static void put_hello(struct buffer *out, const struct fed_hello *h)
{
    put_le(out, FED_VERSION, 1);
    put_le(out, h->broker_id, 8);
    put_le(out, h->incarnation, 8);
    put_le(out, h->known_incarnation, 8);
    put_le(out, h->heartbeat_ms, 4);
    put_le(out, h->clock_ms, 6);
    for (unsigned lane = 0; lane < LANES; lane++) {
        put_le(out, h->marks[lane].seq, 6);
        put_le(out, h->marks[lane].check, 8);
    }
    put_text(out, h->software, 1);
    put_text(out, h->sends, 4);
    put_text(out, h->wants, 4);
    if (h->capabilities)
        put_le(out, h->capabilities, 8);
}

static void put_batch(struct buffer *out, const struct fed_batch *b)
{
    put_le(out, b->lane, 1);
    put_le(out, b->is_compressed, 1);
    put_le(out, b->first, 6);
    put_le(out, b->clock_ms, 6);
    put_le(out, b->unix_ms, 6);
    put_le(out, b->raw_len, 4);
    buffer_append_view(out, b->data);
}

static void put_part(struct buffer *out, const struct fed_part *p)
{
    put_le(out, p->bytes.lane, 1);
    put_le(out, p->bytes.is_compressed, 1);
    put_le(out, p->bytes.first, 6);
    put_le(out, p->check, 8);
    put_le(out, p->total, 4);
    put_le(out, p->offset, 4);
    put_le(out, p->bytes.raw_len, 4);
    buffer_append_view(out, p->bytes.data);
}

static unsigned number_width(enum fed_frame_type type)
{
    return type == FED_TIMELINE ? 6 : 4;
}

void fed_frame_put(struct buffer *out, const struct fed_frame *f)
{
    size_t start = buffer_len(out);

    put_le(out, 0, LENGTH_BYTES);
    put_le(out, f->type, 1);
    switch (f->type) {
    case FED_HELLO: put_hello(out, &f->hello); break;
    case FED_BATCH: put_batch(out, &f->batch); break;
    case FED_HEARTBEAT: buffer_append(out, &f->heartbeat, sizeof(f->heartbeat)); break;
    case FED_PART: put_part(out, &f->part); break;
    case FED_TIMELINE:
    case FED_PART_ACK:
        put_le(out, f->of_lane.lane, 1);
        put_le(out, f->of_lane.number, number_width(f->type));
        break;
    case FED_RECEIPTS:
    case FED_RESTORED:
    case FED_LIST:
    case FED_LISTING:
    case FED_FILE:
    case FED_RELAY:
    case FED_REFUSE:
    case FED_CONTROL:
    case FED_INTEREST: buffer_append_view(out, f->bytes.len ? f->bytes : VIEW("")); break;
    case FED_ACK:
        for (unsigned lane = 0; lane < LANES; lane++)
            put_le(out, f->acked[lane], 6);
        break;
    }
    (void)le_put((uint8_t *)out->data + out->start + start, buffer_len(out) - start - LENGTH_BYTES, LENGTH_BYTES);
}

/* ---- decoding; each returns NULL, or what is wrong ---- */

static const char *get_hello(struct cursor *c, struct fed_hello *h)
{
    if (read_u8(c) != FED_VERSION)
        return "unsupported protocol version";
    h->broker_id = read_le(c, 8);
    h->incarnation = read_le(c, 8);
    h->known_incarnation = read_le(c, 8);
    h->heartbeat_ms = (uint32_t)read_le(c, 4);
    h->clock_ms = read_le(c, 6);
    for (unsigned lane = 0; lane < LANES; lane++) {
        h->marks[lane].seq = read_le(c, 6);
        h->marks[lane].check = read_le(c, 8);
    }
    h->software = read_le_view(c, 1);
    h->sends = read_le_view(c, 4);
    h->wants = read_le_view(c, 4);
    h->capabilities = cursor_left(c) > 0 ? read_le(c, 8) | FED_CAN_NEGOTIATE : 0;
    (void)read_bytes(c, cursor_left(c)); /* the fields of later releases */
    if (!h->broker_id || !h->incarnation || h->heartbeat_ms < HEARTBEAT_MIN_MS || h->heartbeat_ms > HEARTBEAT_MAX_MS)
        return "malformed HELLO";
    return fed_rules_are_valid(h->sends) && fed_rules_are_valid(h->wants) ? NULL : "invalid topic filters";
}

/* The rest of a BATCH or PART, from its raw length on. */
static const char *get_data(struct cursor *c, struct fed_batch *b, unsigned compressed)
{
    b->is_compressed = compressed != 0;
    b->raw_len = (uint32_t)read_le(c, 4);
    b->data = read_bytes(c, cursor_left(c));
    if (b->raw_len > FED_FRAME_MAX)
        return "batch decompresses past its limit";
    if (b->lane >= LANES || compressed > 1 || b->first == 0 || b->raw_len == 0 ||
        (!b->is_compressed && b->raw_len != b->data.len))
        return "malformed batch";
    return NULL;
}

static const char *get_batch(struct cursor *c, struct fed_batch *b)
{
    unsigned compressed;

    b->lane = (enum lane)read_u8(c);
    compressed = read_u8(c);
    b->first = read_le(c, 6);
    b->clock_ms = read_le(c, 6);
    b->unix_ms = read_le(c, 6);
    return get_data(c, b, compressed);
}

static const char *get_part(struct cursor *c, struct fed_part *p)
{
    unsigned    compressed;
    const char *error;

    p->bytes = (struct fed_batch){ .lane = (enum lane)read_u8(c) };
    compressed = read_u8(c);
    p->bytes.first = read_le(c, 6);
    p->check = read_le(c, 8);
    p->total = (uint32_t)read_le(c, 4);
    p->offset = (uint32_t)read_le(c, 4);
    error = get_data(c, &p->bytes, compressed);
    return !error && (uint64_t)p->offset + p->bytes.raw_len > p->total ? "part beyond its message" : error;
}

static const char *get_receipts(struct cursor *c, struct view *receipts)
{
    struct cursor       entries;
    struct lane_receipt r;
    unsigned            count = 0;

    *receipts = read_bytes(c, cursor_left(c));
    for (entries = cursor_of(*receipts); lane_receipt_next(&entries, &r);)
        count++;
    return cursor_failed(&entries) || count > LANES * (LANE_TIMELINES_MAX + 1) ? "malformed receipts" : NULL;
}

static const char *get_body(struct cursor *c, struct fed_frame *f)
{
    switch (f->type) {
    case FED_HELLO: return get_hello(c, &f->hello);
    case FED_BATCH: return get_batch(c, &f->batch);
    case FED_PART: return get_part(c, &f->part);
    case FED_RECEIPTS: return get_receipts(c, &f->bytes);
    case FED_TIMELINE:
    case FED_PART_ACK:
        f->of_lane.lane = (enum lane)read_u8(c);
        f->of_lane.number = read_le(c, number_width(f->type));
        return f->of_lane.lane < LANES ? NULL : "no such priority";
    case FED_RESTORED:
    case FED_LIST:
    case FED_LISTING:
    case FED_FILE:
    case FED_RELAY:
        f->bytes = read_bytes(c, cursor_left(c));
        return f->bytes.len > 0 ? NULL : "frame has the wrong length";
    case FED_ACK:
        for (unsigned lane = 0; lane < LANES; lane++)
            f->acked[lane] = read_le(c, 6);
        return NULL;
    case FED_HEARTBEAT:
        if (cursor_need(c, sizeof(f->heartbeat)))
            memcpy(&f->heartbeat, read_bytes(c, cursor_left(c)).p, sizeof(f->heartbeat));
        return NULL;
    case FED_REFUSE:
    case FED_CONTROL:
    case FED_INTEREST:
        f->bytes = read_bytes(c, cursor_left(c));
        return f->type != FED_INTEREST || fed_rules_are_valid(f->bytes) ? NULL : "invalid topic filters";
    }
    return "unknown frame type";
}

size_t fed_frame_get(struct view in, struct fed_frame *out, const char **error)
{
    struct cursor c = cursor_of(in);
    size_t        len = (size_t)read_le(&c, LENGTH_BYTES);

    *error = len > FED_FRAME_MAX ? "oversized frame" : NULL;
    if (*error || cursor_failed(&c) || cursor_left(&c) < len)
        return 0;
    c = cursor_of(read_bytes(&c, len));
    out->type = (enum fed_frame_type)read_u8(&c);
    *error = get_body(&c, out);
    if (!*error && (cursor_failed(&c) || cursor_left(&c) > 0))
        *error = "frame has the wrong length";
    return *error ? 0 : LENGTH_BYTES + len;
}

/* ---- marks: the hash of a message, or the time of one in parts or of the last that a gap replaces ---- */

static const uint64_t check_is_time = (uint64_t)1 << 63;

/* It leaves out has_default_expiry and is_part, which an older peer does not get. */
static uint64_t hash_of_message(const struct lane_record *r)
{
    struct lane_record plain = *r;
    struct buffer      encoded = { 0 };
    uint64_t           hash;

    if (LIKELY(!r->has_default_expiry && !r->is_part))
        return stable_hash(r->encoded);
    plain.has_default_expiry = plain.is_part = false;
    lane_record_put(&encoded, &plain);
    hash = stable_hash(buffer_view(&encoded));
    buffer_fini(&encoded);
    return hash;
}

uint64_t fed_mark_check(const struct lane_record *r)
{
    if (r->gap.count)
        return r->gap.to_ms ? r->gap.to_ms | check_is_time : 0;
    return r->parts_bytes ? r->time_ms | check_is_time : hash_of_message(r) & ~check_is_time;
}

bool fed_mark_contradicts(uint64_t check, const struct lane_record *r)
{
    if (check == 0 || r->gap.count)
        return false;
    return check != (check & check_is_time ? r->time_ms | check_is_time : fed_mark_check(r));
}

/* ---- compression ---- */

void fed_codec_fini(struct fed_codec *codec)
{
    (void)ZSTD_freeCCtx(codec->compressor);
    (void)ZSTD_freeDCtx(codec->decompressor);
    *codec = (struct fed_codec){ NULL, NULL };
}

static void extend_history(struct buffer *history, struct view records)
{
    buffer_append_view(history, view_skip(records, records.len - min_size(records.len, FED_HISTORY_BYTES)));
    buffer_consume(history, buffer_len(history) - min_size(buffer_len(history), FED_HISTORY_BYTES));
}

/* Waveforms and compressed files have hardly any repetitions, so after such a batch the faster search does as well. */
static int next_level(size_t raw_len, size_t result)
{
    bool is_noise = raw_len >= NOISE_MIN_BYTES && (ZSTD_isError(result) || result > raw_len / 4 * 3);

    return is_noise ? ZSTD_NOISE_LEVEL : ZSTD_LEVEL;
}

/* The size of the result; 0 if that would not be smaller. */
static size_t compress_records(struct fed_codec *codec, struct view history, struct view records, char *to)
{
    size_t len;

    if (!codec->compressor)
        codec->compressor = ZSTD_createCCtx();
    if (!codec->compressor)
        return 0;
    (void)ZSTD_CCtx_refPrefix(codec->compressor, history.p, history.len);
    len = ZSTD_compress2(codec->compressor, to, records.len, records.p, records.len);
    (void)ZSTD_CCtx_reset(codec->compressor, ZSTD_reset_session_only);
    (void)ZSTD_CCtx_setParameter(codec->compressor, ZSTD_c_compressionLevel, next_level(records.len, len));
    return ZSTD_isError(len) || len >= records.len ? 0 : len;
}

void fed_batch_pack(struct fed_codec *codec, struct buffer *history, bool compress, struct view records,
                    struct buffer *room, struct fed_batch *batch)
{
    char  *to = compress ? buffer_reserve(room, records.len) : NULL;
    size_t len = compress ? compress_records(codec, buffer_view(history), records, to) : 0;

    batch->raw_len = (uint32_t)records.len;
    batch->is_compressed = len > 0;
    batch->data = len > 0 ? (struct view){ to, len } : records;
    extend_history(history, records);
}

static bool decompress_records(struct fed_codec *codec, struct view history, const struct fed_batch *batch, char *to)
{
    if (!codec->decompressor)
        codec->decompressor = ZSTD_createDCtx();
    if (!codec->decompressor)
        return false;
    (void)ZSTD_DCtx_reset(codec->decompressor, ZSTD_reset_session_only);
    (void)ZSTD_DCtx_refPrefix(codec->decompressor, history.p, history.len);
    return ZSTD_decompressDCtx(codec->decompressor, to, batch->raw_len, batch->data.p, batch->data.len) ==
           batch->raw_len;
}

const char *fed_batch_expand(struct fed_codec *codec, struct buffer *history, const struct fed_batch *batch, char *to)
{
    if (!batch->is_compressed)
        memcpy(to, batch->data.p, batch->raw_len);
    else if (!decompress_records(codec, buffer_view(history), batch, to))
        return "batch does not decompress to its stated size";
    extend_history(history, (struct view){ to, batch->raw_len });
    return NULL;
}

size_t fed_body_pack(struct fed_codec *codec, struct buffer *history, bool compress, struct view message,
                     struct buffer *body)
{
    struct buffer    room = { 0 };
    struct fed_batch packed = { .raw_len = 0 };

    fed_batch_pack(codec, history, compress, message, &room, &packed);
    put_le(body, packed.is_compressed, 1);
    put_le(body, packed.raw_len, 4);
    buffer_append_view(body, packed.data);
    buffer_fini(&room);
    return packed.data.len;
}

size_t fed_body_unpack(struct fed_codec *codec, struct buffer *history, struct view body, size_t max,
                       struct buffer *message)
{
    struct cursor    c = cursor_of(body);
    struct fed_batch packed = { .is_compressed = read_u8(&c) != 0 };

    packed.raw_len = (uint32_t)read_le(&c, 4);
    packed.data = read_bytes(&c, cursor_left(&c));
    if (packed.raw_len == 0 || packed.raw_len > max || (!packed.is_compressed && packed.raw_len != packed.data.len) ||
        fed_batch_expand(codec, history, &packed, buffer_reserve(message, packed.raw_len)))
        return 0;
    buffer_commit(message, packed.raw_len);
    return packed.data.len;
}

const char *fed_batch_unpack(struct fed_codec *codec, struct buffer *history, const struct fed_batch *batch,
                             struct buffer *records, uint64_t *span)
{
    char              *to = buffer_reserve(records, batch->raw_len);
    struct cursor      c = cursor_of((struct view){ to, batch->raw_len });
    const char        *error = fed_batch_expand(codec, history, batch, to);
    struct lane_record r;

    if (error)
        return error;
    for (*span = 0; lane_record_next(&c, &r);)
        *span += lane_record_span(&r);
    if (cursor_failed(&c) || batch->first + *span >= LANE_SEQ_MAX)
        return "malformed record";
    buffer_commit(records, batch->raw_len);
    return NULL;
}
