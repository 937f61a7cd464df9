/* producers.c - each number once. */
#include "storage/shard/producers.h"

#include "broker/lib/base/little_endian.h"
#include "storage/shard/shard_state.h"
#include "storage/state/state_db.h"

enum { UNUSED_MS = 3600 * 1000, ARRIVAL_LEAD_MS = 1000 };

struct producer_row {
    uint64_t last;
    uint64_t used_ms;
};

static struct producer_row parse(struct cursor *c)
{
    struct producer_row row;

    row.last = read_le(c, 8);
    row.used_ms = read_le(c, 6);
    return row;
}

unsigned producers_take(struct shard *s, const struct apply_context *at, const struct producer *p, uint64_t number)
{
    struct state_key key = key_p(s->t, p->site, p->incarnation, p->lane);
    struct cursor    value;
    struct buffer   *v;

    if (shard_get(s, state_key_view(&key), &value)) {
        struct producer_row row = parse(&value);

        if (cursor_failed(&value))
            state_db_fatal("read the number of a producer", ST_CORRUPT);
        if (number <= row.last)
            return PUB_ALREADY;
        if (number > row.last + 1)
            return PUB_GAP;
    }
    v = shard_value(s);
    put_le(v, number, 8);
    put_le(v, at->time_ms, 6);
    shard_put(s, state_key_view(&key));
    return PUB_APPLIED;
}

bool producers_is_replay(struct shard *s, uint64_t stream, uint64_t position)
{
    struct state_key key = key_p(s->t, stream, 0, PRODUCER_LINK);
    struct cursor    value;
    struct buffer   *v;

    if (shard_get(s, state_key_view(&key), &value) && position <= parse(&value).last)
        return true;
    v = shard_value(s);
    put_le(v, position, 8);
    put_le(v, s->time_ms, 6);
    shard_put(s, state_key_view(&key));
    return false;
}

void producers_forget_unused(struct shard *s, uint64_t time_ms)
{
    struct state_key  prefix = key_table(TABLE_P, s->t);
    struct rows_iter *it = rows_iter_open(s->rows, state_key_view(&prefix));
    struct view       row;
    struct view       value;

    while (rows_iter_next(it, &row, &value)) {
        struct cursor    c = cursor_of(view_skip(value, 1));
        uint64_t         used_ms = parse(&c).used_ms;
        uint32_t         lane = key_p_lane(row);
        struct state_key key = key_p(s->t, key_id_of(row), key_p_incarnation(row), lane);

        if (!(lane & PRODUCER_LINK) && used_ms + UNUSED_MS <= time_ms)
            rows_delete(s->rows, state_key_view(&key));
    }
    rows_iter_close(it);
}

/* A wrong clock must not leave the stamps of one shard ahead of the others for good. */
uint64_t producers_take_arrival(struct shard *s, const struct apply_context *at, uint64_t proposed)
{
    uint64_t latest = (at->time_ms + ARRIVAL_LEAD_MS) * STAMPS_PER_MS;
    bool     time_was_set_back = s->arrival > latest + ARRIVAL_LEAD_MS * STAMPS_PER_MS;

    assert(proposed > 0);
    s->arrival = max_u64(min_u64(proposed, latest), time_was_set_back ? 0 : s->arrival + 1);
    return s->arrival;
}

void producers_save_arrival(struct shard *s)
{
    struct state_key key = key_p(s->t, 0, 0, PRODUCER_LINK);
    struct buffer   *v = shard_value(s);

    put_le(v, s->arrival, 8);
    put_le(v, s->time_ms, 6);
    shard_put(s, state_key_view(&key));
}

void producers_load_arrival(struct shard *s)
{
    struct state_key key = key_p(s->t, 0, 0, PRODUCER_LINK);
    struct cursor    value;

    s->arrival = shard_get(s, state_key_view(&key), &value) ? parse(&value).last : 0;
}
