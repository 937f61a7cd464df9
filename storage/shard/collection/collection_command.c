/* collection_command.c - the commands of streams and queues, to bytes and back. */
#include "storage/shard/collection/collection_command.h"

#include "broker/lib/base/fnv.h"
#include "storage/shard/command_bytes.h"
#include "storage/shard/placement.h"

static struct view skip_level(struct view text)
{
    return view_skip(text, min_size(view_find(text, '/') + 1, text.len));
}

struct view collection_text_filter(struct view text)
{
    return skip_level(skip_level(text));
}

struct view collection_text_name(struct view text)
{
    struct view filter = collection_text_filter(text), name = skip_level(text);

    name.len = min_size(view_find(name, '/'), name.len);
    if (view_starts_with(name, VIEW(QUEUE_GROUP_PREFIX)))
        name = view_skip(name, strlen(QUEUE_GROUP_PREFIX));
    return name.len > 0 ? name : (struct view){ filter.p - 1, filter.len + 1 };
}

void collection_dead_text(struct buffer *out, struct view queue_text)
{
    buffer_append_view(out, VIEW(STREAM_PREFIX));
    buffer_append_view(out, skip_level(queue_text));
}

void collection_rules_put(struct buffer *b, const struct collection_rules *r)
{
    put_le(b, r->id, 8);
    put_le(b, r->revision, 4);
    put_le(b, r->flags, 1);
    put_le(b, r->max_count, 8);
    put_le(b, r->max_bytes, 8);
    put_le(b, r->retention_ms, 8);
}

bool collection_rules_get(struct cursor *c, struct collection_rules *r)
{
    r->id = read_le(c, 8);
    r->revision = (uint32_t)read_le(c, 4);
    r->flags = read_u8(c);
    r->max_count = read_le(c, 8);
    r->max_bytes = read_le(c, 8);
    r->retention_ms = read_le(c, 8);
    if (r->id == 0 || r->max_count == 0 || r->flags >= COLLECTION_PARTS << 1)
        return command_refuse(c);
    return !cursor_failed(c);
}

void collect_put(struct buffer *b, const struct collect *k)
{
    command_put_kind(b, CMD_COLLECT);
    collection_rules_put(b, &k->rules);
    put_le(b, k->wide, 1);
    put_le_view(b, k->text, 2);
}

bool collect_get(struct cursor *c, struct collect *k)
{
    if (!collection_rules_get(c, &k->rules) || k->rules.flags & COLLECTION_DEAD_LETTERS)
        return command_refuse(c);
    k->wide = read_u8(c) != 0;
    k->text = read_le_view(c, 2);
    return command_read_whole(c);
}

void uncollect_put(struct buffer *b, uint64_t id)
{
    command_put_kind(b, CMD_UNCOLLECT);
    put_le(b, id, 8);
}

bool uncollect_get(struct cursor *c, uint64_t *id)
{
    *id = read_le(c, 8);
    return command_read_whole(c);
}

void qfail_put(struct buffer *b, const struct qfail *q)
{
    command_put_kind(b, CMD_QFAIL);
    put_le(b, q->fid, 8);
    put_le(b, q->n, 8);
    put_le(b, q->nonce, 8);
}

bool qfail_get(struct cursor *c, struct qfail *q)
{
    q->fid = read_le(c, 8);
    q->n = read_le(c, 8);
    q->nonce = read_le(c, 8);
    return command_read_whole(c);
}

struct key_digest key_digest_of(struct view key)
{
    return (struct key_digest){ stable_hash(key), fnv_add(FNV_BASIS, key) | 1 };
}

void supersede_begin(struct buffer *b, uint64_t id, uint16_t from)
{
    command_put_kind(b, CMD_SUPERSEDE);
    put_le(b, id, 8);
    put_le(b, from, 2);
}

void supersede_add(struct buffer *b, const struct key_news *k)
{
    put_le(b, k->key.high, 8);
    put_le(b, k->key.low, 8);
    put_le(b, k->origin_us, 8);
}

bool supersede_get(struct cursor *c, uint64_t *id, uint16_t *from)
{
    enum { ITEM_LEN = 24 };

    *id = read_le(c, 8);
    *from = (uint16_t)read_le(c, 2);
    if (cursor_left(c) % ITEM_LEN != 0 || cursor_left(c) / ITEM_LEN > SUPERSEDE_KEYS_MAX)
        return command_refuse(c);
    return !cursor_failed(c);
}

bool supersede_next(struct cursor *c, struct key_news *k)
{
    if (!command_more_items(c))
        return false;
    k->key.high = read_le(c, 8);
    k->key.low = read_le(c, 8);
    k->origin_us = read_le(c, 8);
    return !cursor_failed(c);
}
