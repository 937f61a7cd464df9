/* copies.c - see copies.h. */
#include "storage/shard/copies.h"

#include <stdlib.h>

#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/mem.h"
#include "storage/shard/collection/last_values.h"
#include "storage/shard/groups.h"
#include "storage/shard/shard_state.h"

struct copies_item {
    struct table_item item; /* filters.copies */
    uint64_t          fid;
    struct copies     copies;
};

/* ---- in memory ---- */

static bool has_fid(const struct table_item *item, const void *fid)
{
    return CONTAINER_OF(item, const struct copies_item, item)->fid == *(const uint64_t *)fid;
}

static struct copies_item *item_of(const struct filters *fs, const struct filter *f)
{
    assert(f->has_copies);
    return CONTAINER_OF(table_find(&fs->copies, filter_key_hash(0, f->fid), has_fid, &f->fid), struct copies_item,
                        item);
}

static struct copies *find_or_add_copies(struct filters *fs, struct filter *f)
{
    if (!f->has_copies) {
        struct copies_item *added = mem_alloc(sizeof(*added));

        *added = (struct copies_item){ .fid = f->fid, .copies.last = f->floor };
        table_add(&fs->copies, &added->item, filter_key_hash(0, f->fid));
        f->has_copies = true;
    }
    return &item_of(fs, f)->copies;
}

struct copies copies_of(const struct filters *fs, const struct filter *f)
{
    return f->has_copies ? item_of(fs, f)->copies : (struct copies){ .last = f->floor };
}

uint64_t filter_held_count(const struct filters *fs, const struct filter *f)
{
    struct copies copies = copies_of(fs, f);

    return copies.count + f->head - copies.last;
}

static void free_item(struct table_item *item)
{
    free(CONTAINER_OF(item, struct copies_item, item));
}

void copies_forget(struct filters *fs, struct filter *f)
{
    struct copies_item *gone = item_of(fs, f);

    table_remove(&fs->copies, &gone->item);
    free(gone);
    f->has_copies = false;
}

void copies_fini(struct filters *fs)
{
    table_drain(&fs->copies, free_item);
}

/* ---- rows ---- */

void copies_put(const struct filters *fs, const struct filter *f, struct buffer *row)
{
    struct copies copies = copies_of(fs, f);

    put_le(row, copies.last, 8);
    put_le(row, copies.count, 8);
    put_le(row, copies.bytes, 8);
}

bool copies_get(struct filters *fs, struct filter *f, struct cursor *row)
{
    struct copies *copies = find_or_add_copies(fs, f);

    copies->last = read_le(row, 8);
    copies->count = read_le(row, 8);
    copies->bytes = read_le(row, 8);
    return !cursor_failed(row) && copies->last > f->floor && copies->last <= f->head && copies->bytes <= f->kept_bytes;
}

struct removal {
    struct shard  *shard;
    struct filter *filter;
    uint64_t       last;
};

static bool remove_copy(void *removal, uint64_t n, struct stored *m)
{
    const struct removal *r = removal;
    struct shard         *s = r->shard;
    struct copies        *copies = &item_of(&s->filters, r->filter)->copies;
    struct state_key      key = key_ordinal(TABLE_VALUE, s->t, r->filter->fid, n);

    if (n > r->last)
        return false;
    rows_delete(s->rows, state_key_view(&key));
    blobs_unlink_one(s, r->filter, n);
    copies->count--;
    copies->bytes -= stored_weight(m);
    r->filter->kept_bytes -= stored_weight(m);
    s->filters.kept_bytes -= stored_weight(m);
    filters_touch(&s->filters, r->filter);
    return n < r->last;
}

void copies_remove(struct shard *s, struct filter *f, uint64_t first, uint64_t last)
{
    struct copies copies = copies_of(&s->filters, f);

    if (copies.count > 0 && first <= copies.last && last > f->floor)
        (void)last_values_read(s, f, first, SIZE_MAX, remove_copy, &(struct removal){ s, f, last });
}

/* ---- COPYOUT ---- */

void copyout_begin(struct buffer *command, uint64_t fid, uint64_t after, uint64_t last)
{
    put_le(command, CMD_COPYOUT, 1);
    put_le(command, fid, 8);
    put_le(command, after, 8);
    put_le(command, last, 8);
}

void copyout_add(struct buffer *command, uint64_t n, const struct stored *m)
{
    struct stored_message form = stored_form(m);

    put_le(command, n, 8);
    put_le(command, m->seq, 8);
    stored_message_put(command, &form);
}

struct copyout_item {
    uint64_t              n, seq;
    struct stored_message message;
};

static bool copyout_next(struct cursor *body, struct copyout_item *item)
{
    if (cursor_left(body) == 0)
        return false;
    item->n = read_le(body, 8);
    item->seq = read_le(body, 8);
    return stored_message_get(body, &item->message);
}

static bool items_ascend(struct cursor body, uint64_t after, uint64_t last)
{
    for (struct copyout_item item; copyout_next(&body, &item); after = item.n) {
        if (item.n <= after || item.n > last)
            return false;
    }
    return !cursor_failed(&body);
}

static void add_copy(struct shard *s, struct filter *f, struct copies *copies, const struct copyout_item *item)
{
    struct stored *m = stored_new(&item->message, item->seq);

    last_values_put_row(s, f, item->n, (struct key_digest){ 0 }, m);
    copies->count++;
    copies->bytes += stored_weight(m);
    f->kept_bytes += stored_weight(m);
    s->filters.kept_bytes += stored_weight(m);
    (void)stored_unref(m);
}

void copies_copyout(struct shard *s, UNUSED const struct apply_context *at, struct cursor *body, struct answer *out)
{
    struct filter *f = filters_find(&s->filters, read_le(body, 8));
    uint64_t       after = read_le(body, 8), last = read_le(body, 8), passed;
    struct copies *copies;

    if (!items_ascend(*body, after, last)) {
        out->status = ST_INVALID;
        return;
    }
    if (!f || f->kind == KIND_STREAM || filter_is_last_value(f))
        return;
    passed = filter_dense_floor(&s->filters, f);
    if (after > passed || last <= passed || last > f->head) /* it is late, or an earlier one was lost */
        return;
    filter_uncharge(s, f, last);
    copies = find_or_add_copies(&s->filters, f);
    copies->last = last;
    for (struct copyout_item item; copyout_next(body, &item);) {
        if (item.n <= passed || (f->kind == KIND_SHARED && group_is_done(s, f, item.n)))
            continue;
        blobs_unlink_range(s, f, passed + 1, item.n - 1);
        add_copy(s, f, copies, &item);
        passed = item.n;
    }
    blobs_unlink_range(s, f, passed + 1, last);
    filters_touch(&s->filters, f);
    index_reclaim(s, f);
    out->value = 1;
}
