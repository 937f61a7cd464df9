#pragma once
/*
 * skip_ranges.h - the messages in a subscription's indexes that were published while its client had unsubscribed.
 *
 * UNSUBSCRIBE opens a range in each index, and the next SUBSCRIBE closes it. The list is a view of
 *
 *   t2 first8 last8        a topic shard and ordinals in it; last = SKIP_OPEN while the range is open
 *
 * Ranges do not overlap. Rows and commands have the list from feature level 17 on, and only if it is not empty. From level 18 on, open
 * ranges are followed by a mark, which makes table X count the subscription as unsubscribed.
 *
 * Threads    any.
 */
#include "broker/lib/base/buffer.h"
#include "broker/lib/base/little_endian.h"

#define SKIP_OPEN UINT64_MAX

enum { SKIP_RANGE_BYTES = 18 };

struct skip_range {
    uint16_t t;
    uint64_t first, last;
};

void skip_range_put(struct buffer *list, struct skip_range range);
/* Takes the first range off `rest`. False: there is none. */
MUST_USE bool skip_range_next(struct view *rest, struct skip_range *out);

void skip_ranges_put_mark(struct buffer *list);

bool skip_ranges_are_open(struct view list);
/* The last ordinal of shard `t` that the subscription is owed. SKIP_OPEN: the list has no mark. */
uint64_t skip_ranges_last_owed(struct view list, uint16_t t);
/* How many of the ordinals from ... to of shard `t` are skipped. */
uint64_t skip_ranges_count(struct view list, uint16_t t, uint64_t from, uint64_t to);

static inline bool skip_ranges_cover(struct view list, uint16_t t, uint64_t n)
{
    return UNLIKELY(list.len > 0) && skip_ranges_count(list, t, n, n) > 0;
}

/* id4, whose top bit says that len2 and the list follow. */
void     skip_ranges_put_with_id(struct buffer *b, uint32_t subscription_id, struct view list);
uint32_t skip_ranges_get_with_id(struct cursor *c, struct view *list);
