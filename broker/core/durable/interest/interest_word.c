/* interest_word.c - see interest_word.h. */
#include "broker/core/durable/interest/interest_word.h"

#include "broker/lib/base/little_endian.h"

void interest_put_question(struct buffer *b, const struct interest_question *q)
{
    put_le(b, q->shard, 2);
    put_le(b, q->stream, 8);
    put_le(b, q->word, 1);
}

bool interest_next_question(struct cursor *c, struct interest_question *out)
{
    if (cursor_left(c) == 0)
        return false;
    out->shard = (uint16_t)read_le(c, 2);
    out->stream = read_le(c, 8);
    out->word = read_u8(c);
    return !cursor_failed(c);
}

void interest_put_part(struct buffer *b, const struct interest_part *p)
{
    put_le(b, p->shard, 2);
    put_le(b, p->stream, 8);
    put_le(b, p->number, 8);
    put_le(b, p->word, 1);
    put_le(b, p->index, 8);
    put_le_view(b, p->items, 4);
}

bool interest_next_part(struct cursor *c, struct interest_part *out)
{
    if (cursor_left(c) == 0)
        return false;
    out->shard = (uint16_t)read_le(c, 2);
    out->stream = read_le(c, 8);
    out->number = read_le(c, 8);
    out->word = read_u8(c);
    out->index = read_le(c, 8);
    out->items = read_le_view(c, 4);
    return !cursor_failed(c);
}

void interest_put_item(struct buffer *b, enum interest_item item, const struct told_filter *f)
{
    put_le(b, item, 1);
    put_le(b, f->fid, 8);
    if (item == ITEM_ADDED)
        put_le(b, f->kind, 1);
    if (item == ITEM_ADDED || item == ITEM_CHANGED)
        put_le(b, f->wants, 1);
    if (item == ITEM_ADDED || item == ITEM_READ)
        put_le(b, f->readers, 4);
    if (item == ITEM_ADDED)
        put_le_view(b, f->text, 2);
}

bool interest_next_item(struct cursor *c, enum interest_item *item, struct told_filter *out)
{
    if (cursor_left(c) == 0)
        return false;
    *item = (enum interest_item)read_u8(c);
    *out = (struct told_filter){ .fid = read_le(c, 8) };
    if (*item == ITEM_ADDED)
        out->kind = read_u8(c);
    if (*item == ITEM_ADDED || *item == ITEM_CHANGED)
        out->wants = read_u8(c);
    if (*item == ITEM_ADDED || *item == ITEM_READ)
        out->readers = (uint32_t)read_le(c, 4);
    if (*item == ITEM_ADDED)
        out->text = read_le_view(c, 2);
    c->failed |= *item < ITEM_ADDED || *item > ITEM_REMOVED;
    return !cursor_failed(c);
}
