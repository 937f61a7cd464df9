/* cursors.c - table V: how far each subscription has read in each of its indexes. */
#include "storage/shard/client/client_tables.h"

/*
 * V  22 c2 sid8 hash8 collision1    layout1 | places x { base varint  blen1 bitmap }     same order as in U
 *
 *      base     bitmap
 *   ───────┤ 0 1 1 0 1        done: everything up to base, base + 2, base + 3, base + 5
 */

struct loaded_cursor cursor_read(struct cursor *value)
{
    struct cursor_state  s = { 0 };
    struct loaded_cursor c = { 0 };

    if (!cursor_state_get(value, &s))
        state_db_fatal("read a damaged row", ST_CORRUPT);
    c.base = s.base;
    c.len = (uint8_t)s.bitmap.len;
    if (c.len)
        memcpy(c.bitmap, s.bitmap.p, c.len);
    return c;
}

void cursor_write(struct buffer *value, const struct loaded_cursor *c)
{
    cursor_state_put(value, &(struct cursor_state){ c->base, { (const char *)c->bitmap, c->len } });
}

/* ---- what is done ---- */

static bool bit_at(const struct loaded_cursor *c, unsigned i)
{
    return i / 8 < c->len && (c->bitmap[i / 8] >> i % 8 & 1);
}

/* False: beyond what the bitmap can hold. */
static bool mark(struct loaded_cursor *c, uint64_t n)
{
    uint64_t i = n - c->base - 1;

    if (n <= c->base)
        return true;
    if (i >= CURSOR_BITMAP_MAX * 8u)
        return false;
    c->len = (uint8_t)max_u64(c->len, i / 8 + 1);    /* zero behind its old end */
    c->bitmap[i / 8] |= (uint8_t)(1u << i % 8);
    return true;
}

/* The base rises to `base`; what was done above it stays done. */
static void raise_base(struct loaded_cursor *c, uint64_t base)
{
    struct loaded_cursor old = *c;

    *c = (struct loaded_cursor){ .base = base };
    for (unsigned i = 0; i < old.len * 8u; i++) {
        if (bit_at(&old, i))
            (void)mark(c, old.base + 1 + i);    /* nearer than it was */
    }
}

/* The base goes over what is done; the bitmap keeps no zero byte at its end. */
static void settle(struct loaded_cursor *c)
{
    unsigned done = 0;

    while (bit_at(c, done))
        done++;
    if (done)
        raise_base(c, c->base + done);
    while (c->len && c->bitmap[c->len - 1] == 0)
        c->len--;
}

/* ---- changes: rows and interest only grow (I1) ---- */

/* False: the cursor cannot take it. */
typedef bool change_fn(struct loaded_cursor *c, const void *arg);

static bool change_one(struct buffer *out, struct cursor in, unsigned place, change_fn *fn, const void *arg,
                        uint64_t *from, uint64_t *to)
{
    row_begin(out);
    for (unsigned i = 0; cursor_left(&in) > 0; i++) {
        struct loaded_cursor c = cursor_read(&in);

        if (i == place) {
            *from = c.base;
            if (!fn(&c, arg))
                return false;
            settle(&c);
            *to = c.base;
        }
        cursor_write(out, &c);
    }
    return true;
}

static bool change_cursor(struct client_shard *cs, uint64_t sid, const struct cursor_name *name, change_fn *fn,
                          const void *arg)
{
    struct state_key key = key_subscription(TABLE_V, cs->shard, sid, name->hash, name->collision);
    struct buffer    room, changed;
    struct view      value;
    struct index_reader reader;
    uint64_t         to = 0;
    bool             ok = true;

    if (!subscription_reads(cs, sid, name, &reader))
        return true;
    buffer_init(&room);
    buffer_init(&changed);
    if (rows_get(cs->rows, state_key_view(&key), &room, &value)) {
        ok = change_one(&changed, row_open(value), name->place, fn, arg, &reader.base, &to);
        if (ok)
            row_put(cs, &key, &changed);
    }
    if (ok && to != reader.base)
        interest_move(cs, &reader, to);
    buffer_fini(&changed);
    buffer_fini(&room);
    return ok;
}

static bool merge(struct loaded_cursor *c, const void *arg)
{
    const struct cursor_state *s = arg;

    if (s->base > c->base)
        raise_base(c, s->base);
    for (unsigned i = 0; i < s->bitmap.len * 8u; i++) {
        if ((uint8_t)s->bitmap.p[i / 8] >> i % 8 & 1)
            (void)mark(c, s->base + 1 + i);    /* fits: the base is no lower than s->base */
    }
    return true;
}

void cursor_advance(struct client_shard *cs, uint64_t sid, const struct cursor_name *name,
                    const struct cursor_state *state)
{
    (void)change_cursor(cs, sid, name, merge, state);
}

static bool mark_n(struct loaded_cursor *c, const void *arg)
{
    return mark(c, *(const uint64_t *)arg);
}

bool cursor_done(struct client_shard *cs, uint64_t sid, const struct cursor_name *name, uint64_t n)
{
    return change_cursor(cs, sid, name, mark_n, &n);
}
