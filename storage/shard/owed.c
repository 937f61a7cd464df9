/* owed.c - see owed.h. */
#include "storage/shard/owed.h"

#include "storage/shard/client/client_shard.h"
#include "storage/shard/collection/collections.h"
#include "storage/shard/copies.h"
#include "storage/shard/groups.h"
#include "storage/shard/shard_state.h"

constexpr uint64_t WORTH_BYTES = 256 * KIB;
constexpr size_t   SLOTS_AT_ONCE = 4096;
constexpr size_t   CANDIDATES_AT_ONCE = 64;
constexpr size_t   COPIES_MAX = 500;             /* in one command (I16) */
constexpr size_t   COPIES_BYTES_MAX = 256 * KIB; /* likewise, unless its only copy is larger */
constexpr uint64_t READ_OVER_MAX = 16; /* messages between two owed ones that are cheaper to read than a seek */

static bool is_candidate(struct filter *f)
{
    if (f->kind == KIND_SHARED)
        return f->head > f->floor && !filter_is_last_value(f);
    return f->kind == KIND_PLAIN && f->kept_bytes >= WORTH_BYTES;
}

void owed_some_candidates(struct shard *s, size_t *at, void (*fn)(void *arg, uint16_t t, uint64_t fid), void *arg)
{
    const struct filter_table *all = &s->filters.by_fid;
    size_t                     end, found = 0;

    *at = *at < all->capacity ? *at : 0;
    end = s->filters.kept_bytes > 0 ? min_size(*at + SLOTS_AT_ONCE, all->capacity) : 0;
    for (; *at < end && found < CANDIDATES_AT_ONCE; ++*at) {
        struct filter *f = filter_table_at(all, *at);

        if (f && is_candidate(f)) {
            fn(arg, s->t, f->fid);
            found++;
        }
    }
}

/* ---- who is owed ---- */

uint64_t owed_message_count(struct shard *s, struct filter *f)
{
    if (filter_is_last_value(f))
        return collection_index_of(f)->values;
    return f->kind == KIND_SHARED ? f->head - f->floor - group_done_above_floor(s, f)
                                  : filter_held_count(&s->filters, f);
}

/* The next two return how many messages between the dense floor and owed->last are owed to nobody. */
static uint64_t owed_by_group(struct shard *s, struct filter *f, struct owed *owed)
{
    uint64_t done = group_done_above_floor(s, f), gone = f->head - f->floor - filter_held_count(&s->filters, f);

    owed->is_overtaken = done > 0;
    owed->last = group_newest_passed(s, f);
    return done - min_u64(done, gone);
}

/* A replica of the client shard that lacks the row's last IADD may not know all that has waited at an UNSUBSCRIBE. */
static uint64_t owed_by_sessions(struct shard *s, struct filter *f, owed_clients_fn *clients, void *arg,
                                 struct owed *owed)
{
    bool has_left = false;

    owed->last = f->head;
    for (const struct want *w = filter_wants_of(f); w < filter_wants_of(f) + f->want_count; w++) {
        struct client_shard *cs = clients(arg, w->client_shard);
        struct index_readers readers = cs ? client_readers(cs, s->t, f->fid) : (struct index_readers){ 0 };

        has_left |= readers.has_left;
        owed->left_until = max_u64(owed->left_until, readers.left_until);
        if (!(w->wants & WANTS_LEFT) || readers.state != READERS_LEFT || readers.token < w->token)
            owed->last = min_u64(owed->last, max_u64(w->floor, readers.read_until));
    }
    if (!has_left) /* FLOORS will do */
        return 0;
    return owed->last - min_u64(owed->last, max_u64(owed->left_until, filter_dense_floor(&s->filters, f)));
}

struct owed owed_in_index(struct shard *s, uint64_t fid, owed_clients_fn *clients, void *arg)
{
    struct filter *f = filters_find(&s->filters, fid);
    struct owed    owed = { 0 };
    struct copies  copies;
    uint64_t       unowed;

    if (!f || !is_candidate(f))
        return owed;
    owed.floor = f->floor;
    copies = copies_of(&s->filters, f);
    unowed = f->kind == KIND_SHARED ? owed_by_group(s, f, &owed) : owed_by_sessions(s, f, clients, arg, &owed);
    if (unowed == 0 || owed.last <= copies.last)
        owed.last = 0;
    else
        owed.is_worth_copying = 2 * unowed >= owed.last - copies.last &&
                                (f->kept_bytes - copies.bytes) / (f->head - copies.last) * unowed >= WORTH_BYTES;
    return owed;
}

/* ---- the command ---- */

struct copying {
    uint64_t      ordinals[COPIES_MAX]; /* that are owed, ascending */
    size_t        count, copied;
    bool          is_full;
    struct buffer items;
};

static void list_owed(struct shard *s, const struct filter *f, const struct owed *owed, uint64_t first, uint64_t last,
                      struct copying *c)
{
    if (f->kind == KIND_SHARED)
        c->count = group_list_open(s, f, first, last, c->ordinals, COPIES_MAX);
    for (uint64_t n = first; n <= min_u64(last, owed->left_until) && c->count < COPIES_MAX; n++)
        c->ordinals[c->count++] = n;
}

static bool copy_if_owed(void *copying, uint64_t n, struct stored *m)
{
    struct copying *c = copying;

    if (n != c->ordinals[c->copied])
        return n < c->ordinals[c->copied];
    c->is_full = c->copied > 0 && buffer_len(&c->items) + m->size > COPIES_BYTES_MAX;
    if (c->is_full)
        return false;
    copyout_add(&c->items, n, m);
    return ++c->copied < c->count && c->ordinals[c->copied] - n <= READ_OVER_MAX;
}

/* It stops before a message that cannot be read here, because another replica may still have it. */
static void read_owed(struct shard *s, struct filter *f, struct copying *c)
{
    for (size_t before = SIZE_MAX; c->copied < c->count && c->copied != before && !c->is_full;) {
        before = c->copied;
        (void)index_read(s, f, c->ordinals[c->copied], SIZE_MAX, copy_if_owed, c);
    }
}

bool owed_put_copyout(struct shard *s, uint64_t fid, const struct owed *owed, uint64_t last, struct buffer *command)
{
    struct filter *f = filters_find(&s->filters, fid);
    struct copying c = { 0 };
    uint64_t       after;

    assert(f && owed->is_worth_copying);
    after = filter_dense_floor(&s->filters, f);
    last = min_u64(last, owed->last);
    list_owed(s, f, owed, after + 1, last, &c);
    read_owed(s, f, &c);
    if (c.copied < c.count)
        last = c.ordinals[c.copied] - 1;
    else if (c.count == COPIES_MAX)
        last = c.ordinals[COPIES_MAX - 1];
    if (last > after) {
        copyout_begin(command, fid, after, last);
        buffer_append_view(command, buffer_view(&c.items));
    }
    buffer_fini(&c.items);
    return last > after;
}
