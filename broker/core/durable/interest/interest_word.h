#pragma once
/*
 * interest_word.h - what interest_teller.h and interest_mirror.h say to each other, as bytes. Little-endian.
 *
 *   asked   any number of   shard2 stream8 word1
 *   told    any number of   shard2 stream8 number8 word1 index8 len4 | items
 *   item    ADDED    fid8 kind1 wants1 readers4 len2 text
 *           CHANGED  fid8 wants1
 *           READ     fid8 readers4
 *           REMOVED  fid8
 *
 * The mirror names a stream when it begins one; what belongs to another is old. Its parts are numbered from 1, without gaps.
 */
#include "broker/lib/base/buffer.h"
#include "broker/lib/base/cursor.h"

/* On the wire, as all below: never give one a second meaning. */
enum interest_ask {
    INTEREST_FROM_START = 1,
    INTEREST_NEXT = 2,       /* some more of those there were at the start */
    INTEREST_WHERE = 3,      /* a part, whatever is in it */
};

enum interest_told {
    TOLD_UNKNOWN = 1,   /* no such stream: begin one. Without a number */
    TOLD_CHANGES = 2,   /* those there were at the start are not all told, */
    TOLD_SOME = 3,      /*   but some more: ask for the next */
    TOLD_ALL = 4,       /* with this part they are */
};

enum interest_item { ITEM_ADDED = 1, ITEM_CHANGED = 2, ITEM_READ = 3, ITEM_REMOVED = 4 };

struct interest_question {
    uint16_t shard;
    uint64_t stream;
    uint8_t  word;    /* enum interest_ask */
};
void interest_put_question(struct buffer *b, const struct interest_question *q);
/* False: no more, or it cannot be read (cursor_failed()). */
MUST_USE bool interest_next_question(struct cursor *c, struct interest_question *out);

struct interest_part {
    uint16_t    shard;
    uint64_t    stream;
    uint64_t    number;
    uint8_t     word;     /* enum interest_told */
    uint64_t    index;    /* of the last entry that was applied when it was told */
    struct view items;
};
void interest_put_part(struct buffer *b, const struct interest_part *p);
MUST_USE bool interest_next_part(struct cursor *c, struct interest_part *out);

/* A filter of a shard, and who reads it. */
struct told_filter {
    uint64_t    fid;
    uint32_t    readers;    /* subscriptions of durable sessions (log_interest.h) */
    uint8_t     kind;       /* enum filter_row_kind */
    uint8_t     wants;      /* enum filter_wants */
    struct view text;
};
/* ADDED has all of it, the others what is drawn above. */
void interest_put_item(struct buffer *b, enum interest_item item, const struct told_filter *f);
MUST_USE bool interest_next_item(struct cursor *c, enum interest_item *item, struct told_filter *out);
