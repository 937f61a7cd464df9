/* skip_ranges.c - see skip_ranges.h. */
#include "storage/shard/client/skip_ranges.h"

#define HAS_LIST (UINT32_C(1) << 31)

constexpr uint16_t MARK_SHARD = UINT16_MAX;

void skip_range_put(struct buffer *list, struct skip_range range)
{
    assert(range.first <= range.last);
    put_le(list, range.t, 2);
    put_le(list, range.first, 8);
    put_le(list, range.last, 8);
}

bool skip_range_next(struct view *rest, struct skip_range *out)
{
    struct cursor c;

    if (rest->len < SKIP_RANGE_BYTES)
        return false;
    c = cursor_of(*rest);
    out->t = (uint16_t)read_le(&c, 2);
    out->first = read_le(&c, 8);
    out->last = read_le(&c, 8);
    *rest = view_skip(*rest, SKIP_RANGE_BYTES);
    return true;
}

void skip_ranges_put_mark(struct buffer *list)
{
    skip_range_put(list, (struct skip_range){ .t = MARK_SHARD });
}

uint64_t skip_ranges_last_owed(struct view list, uint16_t t)
{
    struct skip_range range = { 0 };
    uint64_t          last = SKIP_OPEN;

    while (skip_range_next(&list, &range)) {
        if (range.t == t && range.last == SKIP_OPEN)
            last = range.first - 1;
    }
    return range.t == MARK_SHARD ? last : SKIP_OPEN;
}

bool skip_ranges_are_open(struct view list)
{
    struct skip_range range;

    while (skip_range_next(&list, &range)) {
        if (range.last == SKIP_OPEN)
            return true;
    }
    return false;
}

uint64_t skip_ranges_count(struct view list, uint16_t t, uint64_t from, uint64_t to)
{
    struct skip_range range;
    uint64_t          count = 0;

    while (skip_range_next(&list, &range)) {
        uint64_t first = max_u64(from, range.first), last = min_u64(to, range.last);

        count += range.t == t && first <= last ? last - first + 1 : 0;
    }
    return count;
}

void skip_ranges_put_with_id(struct buffer *b, uint32_t subscription_id, struct view list)
{
    put_le(b, subscription_id | (list.len > 0 ? HAS_LIST : 0), 4);
    if (list.len > 0)
        put_le_view(b, list, 2);
}

uint32_t skip_ranges_get_with_id(struct cursor *c, struct view *list)
{
    uint32_t id = (uint32_t)read_le(c, 4);

    *list = id & HAS_LIST ? read_le_view(c, 2) : VIEW_NONE;
    return id & ~HAS_LIST;
}
