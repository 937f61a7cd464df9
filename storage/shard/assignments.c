/* assignments.c - who has it for good. */
#include "storage/shard/assignments.h"

#include "broker/lib/base/little_endian.h"
#include "storage/shard/groups.h"
#include "storage/shard/shard_state.h"

struct assigned {
    uint64_t sid;          /* 0: nobody's */
    uint16_t packet_id;    /* 0: not known */
};

static struct assigned assigned_to(struct shard *s, uint64_t fid, uint64_t n)
{
    struct state_key key = key_a(s->t, fid, n);
    struct assigned  a = { 0 };
    struct cursor    c;

    if (!shard_get(s, state_key_view(&key), &c))
        return a;
    a.sid = read_le(&c, 8);
    if (cursor_left(&c) > 0)
        a.packet_id = (uint16_t)read_le(&c, 2);
    return a;
}

static uint64_t owner_of(struct shard *s, uint64_t fid, uint64_t n)
{
    return assigned_to(s, fid, n).sid;
}

static void give_to(struct shard *s, const struct gassign *a)
{
    struct state_key key = key_a(s->t, a->fid, a->n);

    struct buffer   *v = shard_value(s);

    put_le(v, a->sid, 8);
    if (a->packet_id)
        put_le(v, a->packet_id, 2);
    shard_put(s, state_key_view(&key));
}

/* The same question again. Under another identifier it is a dispatcher that did not know: the session has had the message, and
 * what it completed is not in the log yet. */
static bool is_asked_again(const struct assigned *owner, const struct gassign *a)
{
    return owner->sid == a->sid && (!owner->packet_id || !a->packet_id || owner->packet_id == a->packet_id);
}

/* ---- sessions that have ended: A rows of filter 0, which is none ---- */

enum { REMEMBERED_MS = 3600 * 1000, TURNS = 60 };

void assignments_session_ended(struct shard *s, uint64_t sid, uint64_t time_ms)
{
    struct state_key key = key_a(s->t, 0, sid);

    if (s->filters.shared_count == 0)
        return;
    put_le(shard_value(s), time_ms, 8);
    shard_put(s, state_key_view(&key));
}

/* As receipts_forget_unused(): the sessions of a client shard have their minute of the hour. */
void assignments_forget_ended(struct shard *s, uint64_t minute, uint64_t time_ms)
{
    for (unsigned c = (unsigned)(minute % TURNS); c < s->placement.shards; c += TURNS) {
        struct state_key  prefix = key_filter(TABLE_A, s->t, 0);
        struct rows_iter *it;
        struct view       key, value;

        state_key_add(&prefix, c, 2);
        it = rows_iter_open(s->rows, state_key_view(&prefix));
        while (rows_iter_next(it, &key, &value)) {
            struct cursor    since = cursor_of(view_skip(value, 1));
            struct state_key own = key_a(s->t, 0, key_a_n(key));

            if (read_le(&since, 8) + REMEMBERED_MS <= time_ms)
                rows_delete(s->rows, state_key_view(&own));
        }
        rows_iter_close(it);
    }
}

/* ---- whose a message is ---- */

void assignments_gassign(struct shard *s, const struct apply_context *at, struct cursor *body, struct answer *out)
{
    struct gassign  a;
    struct filter  *f;
    struct assigned owner;
    (void)at;

    if (!gassign_get(body, &a)) {
        out->status = ST_INVALID;
        return;
    }
    f = filters_find(&s->filters, a.fid);
    if (!f || f->kind != KIND_SHARED || a.n > f->head)
        return;
    if (owner_of(s, 0, a.sid)) {
        out->status = ST_DENIED;
        return;
    }
    owner = assigned_to(s, a.fid, a.n);
    if (is_asked_again(&owner, &a)) {
        out->value = GASSIGN_AGAIN;
        return;
    }
    if (owner.sid ? owner.sid != a.from : group_is_done(s, f, a.n))
        return;
    out->value = GASSIGN_GIVEN;
    give_to(s, &a);
    if (!owner.sid && !a.stays)
        group_mark_done(s, f, a.n);
}

void assignments_forget(struct shard *s, const struct filter *f, uint64_t first, uint64_t last)
{
    for (uint64_t n = first; n <= last; n++) {
        struct state_key key = key_a(s->t, f->fid, n);

        rows_delete(s->rows, state_key_view(&key));
    }
}

uint64_t shard_assigned_to(struct shard *s, uint64_t fid, uint64_t n)
{
    return owner_of(s, fid, n);
}

bool shard_is_assigned(struct shard *s, uint64_t fid, uint64_t n, uint64_t sid, uint16_t packet_id)
{
    struct assigned owner;

    if (!filters_find(&s->filters, fid))
        return true;
    owner = assigned_to(s, fid, n);
    return is_asked_again(&owner, &(struct gassign){ .sid = sid, .packet_id = packet_id });
}
