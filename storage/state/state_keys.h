#pragma once
/*
 * state_keys.h - the keys of the applied state, byte by byte (database `state`).
 *
 * Integers in keys are big endian, so that the order of bytes is the order of
 * numbers; in values they are little endian. A value's first byte is the
 * version of its layout, 1. The number after a name is its width in bytes.
 * Every key but those of `body` and `meta` starts with table and shard:
 *
 *   table     family    key                                  value (after the version byte)
 *   topic shard t
 *   F filter  small     01 t2 fid8                           kind1 flags1 head8 bytes8 floor8 less8 flen2 filter          kept: bytes less `less`, which is 0 now
 *                                                        [dropped8 len4 bits]         storage/shard/qos0.h
 *   N wants   small     02 t2 fid8 c2                        token8 floor8 maxlen4 wants1            c FFFF: the group or queue itself
 *   I run     small     03 t2 fid8 n8                        gen4 n_last8 bytes4 flags1 newest6 total4           n: its first ordinal; total: KiB of the generation
 *   G group   small     04 t2 fid8                           base8 blen2 bitmap [stragglers8 oldest8 newest8]
 *                       04 t2 fid8 n8                        nothing: n is a straggler
 *   A given   small     05 t2 fid8 n8                        sid8
 *   P sender  small     06 t2 site8 inc4 lane4               last8 time6
 *   R receipt small     07 t2 sid8                           epoch4 used6 count2 pid2... { pid2 time6 nonce8 }...
 *   T kept    retained  08 t2 topic                          seq8 time6 deadline6 message
 *   D delayed delayed   09 t2 due_ms6 seq8                   message
 *   B blob    small     0A t2 blob8                          parts4 bytes8 time6 refs4
 *   L names   small     0B t2 fid8 n8                        blob8               a filter's message n; fid 0, n = blob: blob8 topic
 *   E ended   small     0C t2 blob8                          whose parts may be deleted; like I, this replica's own
 *   VALUE     delayed   0D t2 fid8 n8                        key16 weight8 seq8 message    of a last-value stream or queue
 *   KEY       small     0E t2 fid8 key16                     n8 origin8 weight8
 *   FAILURE   small     0F t2 fid8 n8                        count8 nonce8       failed deliveries of a queue's message
 *   NEWS      small     10 t2 fid8 key16                     origin8             other shards have not been told of the key
 *   PEER      small     18 t2 peer8                          struct lanes_state                storage/shard/lane/lanes.h
 *   LANE      delayed   19 t2 peer8 lane1 00 last8           first6 last6 messages4 oldest6 records
 *                       19 t2 peer8 lane1 01 topic_hash8     seq6 of the topic's newest message
 *                       19 t2 peer8 lane1 02|03 zero8        the lane's timelines | receipts for the peer's
 *                       19 t2 peer8 00 04 zero8              the layout in force
 *   client shard c
 *   S session small     20 c2 client_id                      as drawn in storage/shard/
 *   U filter  small     21 c2 sid8 h8 k1                     opts1 subid4 version4 since6 cnt2 flen2 filter, cnt x { t2 fid8 } [owed6 at8]
 *   V cursor  small     22 c2 sid8 h8 k1                     cnt x { base varint  blen1 bitmap }
 *   W inflight small    23 c2 sid8 pid2                      kind1 flags1 t2 fid8 n8 [message] [parts2]
 *                       23 c2 sid8 pid2 part2                a part of a straggler's payload
 *   X sum     small     24 c2 t2 fid8                        nsubs4 token8 reported8 maxlen4 wants1 mode1 ...
 *   Z timer   small     25 c2 due_ms6 sid8 w1                epoch4 client_id
 *   K lost    small     26 c2 site8                          lives4 lost6
 *   Y sweep   small     27 c2 sid8                           (sid 0: numbers of the whole table S)
 *   metadata group m
 *   M row     small     30 m2 table1 key                     value                 cluster/tables/tables.h
 *   queues: q is this node's own group, or a shard                                 storage/queue/queues.h
 *   Q queue   small     31 q2 qid8                           head8 next8 first8 bytes8 dead8 next_dead8 nlen2 name
 *   O owed    delayed   32 q2 qid8 n8                        time6 count4, count x { len4 record }
 *                            n with its top bit set    a part of a record
 *                       32 q2 ~qid8 n8                       the state of a rule      storage/queue/queue_checkpoint.c
 *   J failed  delayed   33 q2 qid8 n8                        first6 last6 attempts4 rlen2 reason record
 *   H highest small     34 q2 qid8 producer8                 number8 time6
 *                       34 q2 ~qid8 publisher8               time6 { series8 count4 }...      storage/queue/queues_marks.c
 *
 *   bodies    body      gen4 t2 fid8 n8                      seq8 qos1 message     or a reference to fid 0, n = seq: storage/shard/bodies.h
 *   blobs     body      FFFFFFFF t2 blob8 part4              <= 1 MiB of payload, no version byte
 *
 *   format    meta      00                                   layout of the whole database, version2 (db_format.h)
 *   applied   meta      01 group2                            index8 time6 feature2
 *   newest    meta      02                                   newest generation whose batch is written, u32
 *
 * T and D carry the table byte like all others although their family says it
 * too: one key form in memory and on disk.
 *
 * Keys are built in a struct state_key on the stack; those that end in a
 * client id or a topic name have room for the longest one.
 */
#include "broker/lib/base/view.h"

enum {
    STATE_FORMAT = 1,            /* of the whole database, in meta */
    STATE_LAYOUT = 1,            /* first byte of every value */
    STATE_PREFIX_LEN = 3,        /* table and shard */
    STATE_KEY_MAX = STATE_PREFIX_LEN + 65535,
};

enum state_table {
    TABLE_F = 0x01,
    TABLE_N = 0x02,
    TABLE_I = 0x03,
    TABLE_G = 0x04,
    TABLE_A = 0x05,
    TABLE_P = 0x06,
    TABLE_R = 0x07,
    TABLE_T = 0x08,
    TABLE_D = 0x09,
    TABLE_B = 0x0A,
    TABLE_L = 0x0B,
    TABLE_E = 0x0C,
    TABLE_VALUE = 0x0D,
    TABLE_KEY = 0x0E,
    TABLE_FAILURE = 0x0F,
    TABLE_NEWS = 0x10,
    TABLE_PEER = 0x18,
    TABLE_LANE = 0x19,
    TABLE_S = 0x20,
    TABLE_U = 0x21,
    TABLE_V = 0x22,
    TABLE_W = 0x23,
    TABLE_X = 0x24,
    TABLE_Z = 0x25,
    TABLE_K = 0x26,
    TABLE_Y = 0x27,
    TABLE_M = 0x30,
    TABLE_Q = 0x31,
    TABLE_O = 0x32,
    TABLE_J = 0x33,
    TABLE_H = 0x34,
    TABLES_END = 0x35,
};

enum { META_FORMAT = 0x00, META_APPLIED = 0x01, META_GENERATION = 0x02 };

#define BODY_BLOB_GENERATION 0xFFFFFFFFu      /* generations end below it */

/* ---- building ----------------------------------------------------------------------------------------------------- */

/* A key of fixed width. The views returned below point into it. */
struct state_key {
    uint8_t len;
    uint8_t bytes[31];
};

static inline struct view state_key_view(const struct state_key *k)
{
    return (struct view){ (const char *)k->bytes, k->len };
}

/* Appends the low `width` bytes of v, highest first. */
static inline void state_key_add(struct state_key *k, uint64_t v, unsigned width)
{
    assert(k->len + width <= sizeof(k->bytes));
    for (unsigned i = width; i-- > 0;)
        k->bytes[k->len++] = (uint8_t)(v >> (8 * i));
}

/* Table and shard: the prefix of a whole table, and the start of all its keys. */
static inline struct state_key key_table(enum state_table table, uint16_t shard)
{
    struct state_key k = { 0 };

    state_key_add(&k, table, 1);
    state_key_add(&k, shard, 2);
    return k;
}

static inline struct state_key key_table_u64(enum state_table table, uint16_t shard, uint64_t id)
{
    struct state_key k = key_table(table, shard);

    state_key_add(&k, id, 8);
    return k;
}

/* F, G, and the prefixes of all N, I, A and L rows of a filter (`table` says which). */
static inline struct state_key key_filter(enum state_table table, uint16_t t, uint64_t fid)
{
    assert(table == TABLE_F || table == TABLE_G || table == TABLE_N || table == TABLE_I || table == TABLE_A ||
           table == TABLE_L);
    return key_table_u64(table, t, fid);
}

static inline struct state_key key_n(uint16_t t, uint64_t fid, uint16_t c)
{
    struct state_key k = key_table_u64(TABLE_N, t, fid);

    state_key_add(&k, c, 2);
    return k;
}

static inline struct state_key key_i(uint16_t t, uint64_t fid, uint64_t n_first)
{
    struct state_key k = key_table_u64(TABLE_I, t, fid);

    state_key_add(&k, n_first, 8);
    return k;
}

static inline struct state_key key_a(uint16_t t, uint64_t fid, uint64_t n)
{
    struct state_key k = key_table_u64(TABLE_A, t, fid);

    state_key_add(&k, n, 8);
    return k;
}

static inline struct state_key key_b(uint16_t t, uint64_t blob)
{
    return key_table_u64(TABLE_B, t, blob);
}

static inline struct state_key key_e(uint16_t t, uint64_t blob)
{
    return key_table_u64(TABLE_E, t, blob);
}

/* A message that names a blob: the filter's ordinal n; or, under fid 0, the blob itself when a retained message does. */
static inline struct state_key key_l(uint16_t t, uint64_t fid, uint64_t n)
{
    struct state_key k = key_table_u64(TABLE_L, t, fid);

    state_key_add(&k, n, 8);
    return k;
}

static inline struct state_key key_p(uint16_t t, uint64_t site, uint32_t incarnation, uint32_t lane)
{
    struct state_key k = key_table_u64(TABLE_P, t, site);

    state_key_add(&k, incarnation, 4);
    state_key_add(&k, lane, 4);
    return k;
}

static inline struct state_key key_r(uint16_t t, uint64_t sid)
{
    return key_table_u64(TABLE_R, t, sid);
}

static inline struct state_key key_d(uint16_t t, uint64_t due_ms, uint64_t seq)
{
    struct state_key k = key_table(TABLE_D, t);

    state_key_add(&k, due_ms, 6);
    state_key_add(&k, seq, 8);
    return k;
}

/* The prefix of all U, V and W rows of a session, and the whole key of Y. */
static inline struct state_key key_session(enum state_table table, uint16_t c, uint64_t sid)
{
    assert(table == TABLE_U || table == TABLE_V || table == TABLE_W || table == TABLE_Y);
    return key_table_u64(table, c, sid);
}

/* U and V of one subscription; `collision` counts filters of this session with the same hash. */
static inline struct state_key key_subscription(enum state_table table, uint16_t c, uint64_t sid, uint64_t filter_hash,
                                                uint8_t collision)
{
    struct state_key k = key_table_u64(table, c, sid);

    assert(table == TABLE_U || table == TABLE_V);
    state_key_add(&k, filter_hash, 8);
    state_key_add(&k, collision, 1);
    return k;
}

static inline struct state_key key_w(uint16_t c, uint64_t sid, uint16_t packet_id)
{
    struct state_key k = key_table_u64(TABLE_W, c, sid);

    state_key_add(&k, packet_id, 2);
    return k;
}

/* What client shard c wants of topic shard t. */
static inline struct state_key key_x_all(uint16_t c, uint16_t t)
{
    struct state_key k = key_table(TABLE_X, c);

    state_key_add(&k, t, 2);
    return k;
}

static inline struct state_key key_x(uint16_t c, uint16_t t, uint64_t fid)
{
    struct state_key k = key_x_all(c, t);

    state_key_add(&k, fid, 8);
    return k;
}

static inline struct state_key key_z(uint16_t c, uint64_t due_ms, uint64_t sid, uint8_t what)
{
    struct state_key k = key_table(TABLE_Z, c);

    state_key_add(&k, due_ms, 6);
    state_key_add(&k, sid, 8);
    state_key_add(&k, what, 1);
    return k;
}

/* O and J: record n of a queue. H: its producer n. */
static inline struct state_key key_queued(enum state_table table, uint16_t q, uint64_t qid, uint64_t n)
{
    struct state_key k = key_table_u64(table, q, qid);

    assert(table == TABLE_O || table == TABLE_J || table == TABLE_H);
    state_key_add(&k, n, 8);
    return k;
}

static inline struct state_key key_k(uint16_t c, uint64_t site)
{
    return key_table_u64(TABLE_K, c, site);
}

/* A key of variable width: S, T and M. `room` holds STATE_PREFIX_LEN + name.len bytes; the view points into it. */
static inline struct view key_named(enum state_table table, uint16_t shard, struct view name, char *room)
{
    struct state_key k = key_table(table, shard);

    assert(table == TABLE_S || table == TABLE_T || table == TABLE_M);
    assert(name.len <= 65535);
    memcpy(room, k.bytes, k.len);
    if (name.len)
        memcpy(room + k.len, name.p, name.len);
    return (struct view){ room, k.len + name.len };
}

static inline struct state_key key_body(uint32_t generation, uint16_t t, uint64_t fid, uint64_t n)
{
    struct state_key k = { 0 };

    state_key_add(&k, generation, 4);
    state_key_add(&k, t, 2);
    state_key_add(&k, fid, 8);
    state_key_add(&k, n, 8);
    return k;
}

static inline struct state_key key_blob(uint16_t t, uint64_t blob, uint32_t part)
{
    struct state_key k = { 0 };

    state_key_add(&k, BODY_BLOB_GENERATION, 4);
    state_key_add(&k, t, 2);
    state_key_add(&k, blob, 8);
    state_key_add(&k, part, 4);
    return k;
}

static inline struct state_key key_meta(uint8_t kind)
{
    struct state_key k = { 0 };

    state_key_add(&k, kind, 1);
    return k;
}

static inline struct state_key key_meta_applied(uint16_t group)
{
    struct state_key k = key_meta(META_APPLIED);

    state_key_add(&k, group, 2);
    return k;
}

/* ---- taking apart --------------------------------------------------------------------------------------------------- */

/* The `width` bytes at `at` as a number; zero where the key is shorter. Offsets are those of the drawing. */
static inline uint64_t state_key_get(struct view key, size_t at, unsigned width)
{
    uint64_t v = 0;

    if (at + width > key.len)
        return 0;
    for (unsigned i = 0; i < width; i++)
        v = v << 8 | (uint8_t)key.p[at + i];
    return v;
}

static inline enum state_table key_table_of(struct view key) { return (enum state_table)state_key_get(key, 0, 1); }
static inline uint16_t         key_shard_of(struct view key) { return (uint16_t)state_key_get(key, 1, 2); }
/* fid of F, N, I, G, A, L; blob of B and E; sid of R, U, V, W, Y; site of P and K; qid of Q, O, J. */
static inline uint64_t         key_id_of(struct view key) { return state_key_get(key, 3, 8); }

static inline uint16_t key_n_client_shard(struct view key) { return (uint16_t)state_key_get(key, 11, 2); }
static inline uint64_t key_i_n(struct view key) { return state_key_get(key, 11, 8); }
static inline uint64_t key_a_n(struct view key) { return state_key_get(key, 11, 8); }
static inline uint64_t key_l_n(struct view key) { return state_key_get(key, 11, 8); }
static inline uint64_t key_queued_n(struct view key) { return state_key_get(key, 11, 8); }
static inline uint32_t key_p_incarnation(struct view key) { return (uint32_t)state_key_get(key, 11, 4); }
static inline uint32_t key_p_lane(struct view key) { return (uint32_t)state_key_get(key, 15, 4); }
static inline uint64_t key_due_ms(struct view key) { return state_key_get(key, 3, 6); }    /* D and Z */
static inline uint64_t key_d_seq(struct view key) { return state_key_get(key, 9, 8); }
static inline uint64_t key_subscription_hash(struct view key) { return state_key_get(key, 11, 8); }
static inline uint8_t  key_subscription_collision(struct view key) { return (uint8_t)state_key_get(key, 19, 1); }
static inline uint16_t key_w_packet_id(struct view key) { return (uint16_t)state_key_get(key, 11, 2); }
static inline uint16_t key_x_topic_shard(struct view key) { return (uint16_t)state_key_get(key, 3, 2); }
static inline uint64_t key_x_fid(struct view key) { return state_key_get(key, 5, 8); }
static inline uint64_t key_z_sid(struct view key) { return state_key_get(key, 9, 8); }
static inline uint8_t  key_z_what(struct view key) { return (uint8_t)state_key_get(key, 17, 1); }

/* Client id of S, topic name of T, table and key of M. */
static inline struct view key_name_of(struct view key)
{
    return view_skip(key, STATE_PREFIX_LEN);
}

static inline uint32_t key_body_generation(struct view key) { return (uint32_t)state_key_get(key, 0, 4); }
static inline uint16_t key_body_shard(struct view key) { return (uint16_t)state_key_get(key, 4, 2); }
static inline uint64_t key_body_fid(struct view key) { return state_key_get(key, 6, 8); }
static inline uint64_t key_body_n(struct view key) { return state_key_get(key, 14, 8); }
static inline uint64_t key_blob_id(struct view key) { return state_key_get(key, 6, 8); }
static inline uint32_t key_blob_part(struct view key) { return (uint32_t)state_key_get(key, 14, 4); }

/* VALUE and FAILURE, and the beginning of KEY and NEWS. */
static inline struct state_key key_ordinal(enum state_table table, uint16_t t, uint64_t fid, uint64_t n)
{
    struct state_key k = key_table_u64(table, t, fid);

    state_key_add(&k, n, 8);
    return k;
}

static inline uint64_t key_ordinal_of(struct view key)
{
    return state_key_get(key, STATE_PREFIX_LEN + 8, 8);
}
