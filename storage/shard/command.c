/* command.c - the commands of a topic shard to bytes and back. */
#include "storage/shard/command.h"

#include "storage/shard/command_bytes.h"

enum {
    WANTS_ALL = WANTS_QOS12 | WANTS_QOS0,
    FILTER_KINDS = 3,
};

static bool read_ok(const struct cursor *c)
{
    return !cursor_failed(c);
}

/* ---- messages ---- */

static const uint32_t has_sender = (uint32_t)1 << 31;    /* beside the length of the properties */
static const uint32_t has_arrival = (uint32_t)1 << 30;
static const uint64_t default_expiry_bit = (uint64_t)1 << 47;

static inline uint8_t *copy_view(uint8_t *to, struct view v)
{
    if (v.len)
        memcpy(to, v.p, v.len);
    return to + v.len;
}

/* A copy of six bytes would go through the stack, and the load of eight would then wait for it. */
static inline uint64_t le_get48(const uint8_t *p)
{
    return le_get(p, 4) | le_get(p + 4, 2) << 32;
}

void stored_message_put(struct buffer *b, const struct stored_message *m)
{
    size_t   size = stored_size(m);
    uint8_t *p = (uint8_t *)buffer_reserve(b, size);

    assert(m->topic.len > 0 && m->topic.len <= UINT16_MAX);
    p = le_put(p, m->flags, 1);
    p = le_put(p, m->deadline_ms | (m->has_default_expiry ? default_expiry_bit : 0), 6);
    p = le_put(p, m->time_ms, 6);
    p = le_put(p, m->publisher, 8);
    p = le_put(p, m->topic.len, 2);
    p = le_put(p, m->props.len | (m->sender.len ? has_sender : 0) | (m->arrival ? has_arrival : 0), 4);
    p = le_put(p, m->payload.len, 4);
    p = copy_view(p, m->topic);
    p = copy_view(p, m->props);
    p = copy_view(p, m->payload);
    if (m->sender.len)
        p = copy_view(le_put(p, m->sender.len, 2), m->sender);
    if (m->arrival)
        (void)le_put(p, m->arrival, STORED_ARRIVAL_LEN);
    buffer_commit(b, size);
}

void stored_message_restamp(char *end, uint64_t arrival)
{
    assert(arrival > 0);
    (void)le_put((uint8_t *)end - STORED_ARRIVAL_LEN, arrival, STORED_ARRIVAL_LEN);
}

bool stored_message_get(struct cursor *c, struct stored_message *m)
{
    const uint8_t *head = c->p;
    size_t         topic_len;
    uint32_t       props_len;
    size_t         payload_len;

    if (!cursor_need(c, STORED_MESSAGE_HEAD)) {
        *m = (struct stored_message){ .topic = VIEW(""), .props = VIEW(""), .payload = VIEW("") };
        return false;
    }
    c->p += STORED_MESSAGE_HEAD;
    m->flags = head[0];
    m->deadline_ms = le_get48(head + 1);
    m->has_default_expiry = m->deadline_ms & default_expiry_bit;
    m->deadline_ms &= ~default_expiry_bit;
    m->time_ms = le_get48(head + 7);
    m->publisher = le_get(head + 13, 8);
    topic_len = (size_t)le_get(head + 21, 2);
    props_len = (uint32_t)le_get(head + 23, 4);
    payload_len = (size_t)le_get(head + 27, 4);
    m->topic = read_bytes(c, topic_len);
    m->props = read_bytes(c, props_len & ~(has_sender | has_arrival));
    m->payload = read_bytes(c, payload_len);
    m->sender = props_len & has_sender ? read_le_view(c, 2) : VIEW_NONE;
    m->arrival = props_len & has_arrival ? read_le(c, STORED_ARRIVAL_LEN) : 0;
    if ((m->flags & STORED_QOS) == STORED_QOS || (props_len & has_arrival && m->arrival == 0) ||
        (m->flags & STORED_QOS && m->flags & STORED_SERVED && !(m->flags & STORED_ONLY_RETAINED)) || topic_len == 0 ||
        ((m->flags & STORED_BLOB) && payload_len != BLOB_REF_LEN && payload_len != BLOB_REF_MAX))
        return command_refuse(c);
    return read_ok(c);
}

struct view blob_ref_put(struct blob_ref r, char *room)
{
    for (unsigned i = 0; i < 8; i++)
        room[i] = (char)(r.blob >> (8 * i));
    for (unsigned i = 0; i < 4; i++)
        room[8 + i] = (char)(r.size >> (8 * i));
    for (unsigned i = 0; i < 4; i++)
        room[BLOB_REF_LEN + i] = (char)(r.props_len >> (8 * i));
    return (struct view){ room, r.props_len ? BLOB_REF_MAX : BLOB_REF_LEN };
}

struct blob_ref blob_ref_of(struct view payload)
{
    struct cursor   c = cursor_of(payload);
    struct blob_ref r = { .blob = read_le(&c, 8) };

    r.size = (uint32_t)read_le(&c, 4);
    r.props_len = cursor_left(&c) ? (uint32_t)read_le(&c, 4) : 0;
    return r;
}

bool stored_has_payload(const struct stored_message *m)
{
    struct blob_ref ref;

    if (!(m->flags & STORED_BLOB))
        return m->payload.len > 0;
    ref = blob_ref_of(m->payload);
    return ref.size > ref.props_len;
}

/* ---- PUB ---- */

void pub_begin(struct buffer *b, struct producer p, uint64_t number)
{
    command_put_kind(b, CMD_PUB);
    put_le(b, p.site, 8);
    put_le(b, p.incarnation, 4);
    put_le(b, p.lane, 4);
    put_le(b, number, 8);
}

enum { ID_FOLLOWS = 0xFF, FENCE_FOLLOWS = 0xFE };    /* no item has these flags */
enum { TOLD_ID_TIME = 1 << 30, TOLD_ID_NONCE = 1 << 29, TOLD_ARRIVAL = 1 << 28 };    /* beside the number of an item */

void pub_add(struct buffer *b, const struct pub_item *item)
{
    bool is_federated = item->stream || item->lanes.len;

    if (item->id.time_ms) {
        put_le(b, ID_FOLLOWS, 1);
        put_le(b, item->id.time_ms, 6);
        put_le(b, item->id.nonce, 8);
    } else if (item->fence) {
        put_le(b, FENCE_FOLLOWS, 1);
        put_le(b, item->fence, 1);
        put_le(b, item->sid, 8);
        put_le(b, item->epoch, 4);
    }
    put_le(b, item->flags | (is_federated ? PUB_FEDERATED : 0), 1);
    if (item->flags & PUB_RECEIPT) {
        put_le(b, item->sid, 8);
        put_le(b, item->epoch, 4);
        put_le(b, item->packet_id, 2);
    }
    if (item->flags & PUB_DUE)
        put_le(b, item->due_ms, 6);
    if (item->flags & PUB_GROUPS)
        put_le_view(b, item->groups, 2);
    if (is_federated) {
        put_le(b, item->stream, 8);
        put_le(b, item->position, 8);
        put_le_view(b, item->lanes.len ? item->lanes : VIEW(""), 2);
    }
    if (item->lanes.len)
        put_le_view(b, item->lane_record, 4);
    else
        stored_message_put(b, &item->message);
}

bool pub_get(struct cursor *c, struct producer *p, uint64_t *number)
{
    p->site = read_le(c, 8);
    p->incarnation = (uint32_t)read_le(c, 4);
    p->lane = (uint32_t)read_le(c, 4);
    *number = read_le(c, 8);
    return read_ok(c);
}

bool pub_next(struct cursor *c, struct pub_item *item)
{
    if (!command_more_items(c))
        return false;
    *item = (struct pub_item){ .flags = read_u8(c) };
    if (item->flags == ID_FOLLOWS) {
        item->id.time_ms = read_le(c, 6);
        item->id.nonce = read_le(c, 8);
        item->flags = read_u8(c);
        if (item->id.time_ms == 0 || !(item->flags & PUB_RECEIPT))
            return command_refuse(c);
    } else if (item->flags == FENCE_FOLLOWS) {
        item->fence = read_u8(c);
        item->sid = read_le(c, 8);
        item->epoch = (uint32_t)read_le(c, 4);
        item->flags = read_u8(c);
        if ((item->fence != FENCE_CHECK && item->fence != FENCE_RAISE) || item->flags & PUB_RECEIPT)
            return command_refuse(c);
    }
    if ((item->flags & PUB_RECEIPT_ONLY) && !(item->flags & PUB_RECEIPT))
        return command_refuse(c);
    if (item->flags & PUB_RECEIPT) {
        item->sid = read_le(c, 8);
        item->epoch = (uint32_t)read_le(c, 4);
        item->packet_id = (uint16_t)read_le(c, 2);
    }
    if (item->flags & PUB_DUE)
        item->due_ms = read_le(c, 6);
    if (item->flags & PUB_GROUPS)
        item->groups = read_le_view(c, 2);
    if (item->groups.len % 8)
        return command_refuse(c);
    if (item->flags & PUB_FEDERATED) {
        item->flags &= (uint8_t)~PUB_FEDERATED;
        item->stream = read_le(c, 8);
        item->position = read_le(c, 8);
        item->lanes = read_le_view(c, 2);
        if (!item->stream && !item->lanes.len)
            return command_refuse(c);
    }
    if (item->lanes.len == 0)
        return stored_message_get(c, &item->message);
    item->lane_record = read_le_view(c, 4);
    return item->flags & ~(PUB_RECEIPT | PUB_RECEIPT_ONLY) ? command_refuse(c) : read_ok(c);
}

bool pub_groups_have(struct view groups, uint64_t group)
{
    struct cursor c = cursor_of(groups);

    while (cursor_left(&c) > 0) {
        if (read_le(&c, 8) == group)
            return true;
    }
    return false;
}

void pub_groups_told(struct view more, unsigned items, unsigned item, struct buffer *b)
{
    struct cursor c = cursor_of(view_skip(more, min_size(items, more.len)));

    while (cursor_left(&c) > 0) {
        uint64_t of = read_le(&c, 4);
        uint64_t group = read_le(&c, 8);

        if (of == item)
            put_le(b, group, 8);
    }
}

void pub_id_put(struct buffer *more, unsigned item, struct message_id id)
{
    put_le(more, item | TOLD_ID_TIME, 4);
    put_le(more, id.time_ms, 8);
    put_le(more, item | TOLD_ID_NONCE, 4);
    put_le(more, id.nonce, 8);
}

void pub_id_told(struct view more, unsigned items, unsigned item, struct message_id *id)
{
    struct cursor c = cursor_of(view_skip(more, min_size(items, more.len)));

    while (cursor_left(&c) > 0) {
        uint64_t of = read_le(&c, 4);
        uint64_t value = read_le(&c, 8);

        if (of == (item | TOLD_ID_TIME))
            id->time_ms = value;
        else if (of == (item | TOLD_ID_NONCE))
            id->nonce = value;
    }
}

void pub_arrival_put(struct buffer *more, uint64_t stamp)
{
    put_le(more, TOLD_ARRIVAL, 4);
    put_le(more, stamp, 8);
}

uint64_t pub_arrival_told(struct view more, unsigned items)
{
    struct cursor c = cursor_of(view_skip(more, min_size(items, more.len)));

    while (cursor_left(&c) > 0) {
        uint64_t of = read_le(&c, 4);
        uint64_t value = read_le(&c, 8);

        if (of == TOLD_ARRIVAL)
            return value;
    }
    return 0;
}

/* ---- interest ---- */

void iadd_put(struct buffer *b, const struct iadd *a)
{
    command_put_kind(b, CMD_IADD);
    put_le(b, a->kind, 1);
    put_le(b, a->wants, 1);
    put_le(b, a->wide, 1);
    put_le(b, a->client_shard, 2);
    put_le(b, a->max_len, 4);
    put_le_view(b, a->filter, 2);
}

bool iadd_get(struct cursor *c, struct iadd *a)
{
    uint8_t wide;

    a->kind = read_u8(c);
    a->wants = read_u8(c);
    wide = read_u8(c);
    a->wide = wide;
    a->client_shard = (uint16_t)read_le(c, 2);
    a->max_len = (uint32_t)read_le(c, 4);
    a->filter = read_le_view(c, 2);
    if (a->kind >= FILTER_KINDS || a->wants > WANTS_ALL || wide > 1 || a->filter.len == 0)
        return command_refuse(c);
    return command_read_whole(c);
}

void idel_put(struct buffer *b, const struct idel *d)
{
    command_put_kind(b, CMD_IDEL);
    put_le(b, d->fid, 8);
    put_le(b, d->client_shard, 2);
    put_le(b, d->token, 8);
}

bool idel_get(struct cursor *c, struct idel *d)
{
    d->fid = read_le(c, 8);
    d->client_shard = (uint16_t)read_le(c, 2);
    d->token = read_le(c, 8);
    return command_read_whole(c);
}

void ileave_put(struct buffer *b, const struct idel *row, bool has_left)
{
    command_put_kind(b, CMD_ILEAVE);
    put_le(b, has_left, 1);
    put_le(b, row->fid, 8);
    put_le(b, row->client_shard, 2);
    put_le(b, row->token, 8);
}

bool ileave_get(struct cursor *c, struct idel *row, bool *has_left)
{
    *has_left = read_u8(c) != 0;
    return idel_get(c, row);
}

void floors_begin(struct buffer *b)
{
    command_put_kind(b, CMD_FLOORS);
}

void floors_add(struct buffer *b, const struct floor_item *f)
{
    put_le(b, f->fid, 8);
    put_le(b, f->client_shard, 2);
    put_le(b, f->n, 8);
}

bool floors_next(struct cursor *c, struct floor_item *f)
{
    if (!command_more_items(c))
        return false;
    f->fid = read_le(c, 8);
    f->client_shard = (uint16_t)read_le(c, 2);
    f->n = read_le(c, 8);
    return read_ok(c);
}

void trim_begin(struct buffer *b)
{
    command_put_kind(b, CMD_TRIM);
}

void trim_add(struct buffer *b, const struct trim_item *t)
{
    put_le(b, t->fid, 8);
    put_le(b, t->n, 8);
    put_le(b, t->reason, 1);
}

bool trim_next(struct cursor *c, struct trim_item *t)
{
    if (!command_more_items(c))
        return false;
    t->fid = read_le(c, 8);
    t->n = read_le(c, 8);
    t->reason = read_u8(c);
    return t->reason < TRIM_REASONS ? read_ok(c) : command_refuse(c);
}

/* ---- receipts, time ---- */

void rrel_put(struct buffer *b, const struct rrel *r)
{
    command_put_kind(b, CMD_RREL);
    put_le(b, r->sid, 8);
    put_le(b, r->epoch, 4);
    put_le(b, r->packet_id, 2);
}

bool rrel_get(struct cursor *c, struct rrel *r)
{
    r->sid = read_le(c, 8);
    r->epoch = (uint32_t)read_le(c, 4);
    r->packet_id = (uint16_t)read_le(c, 2);
    return command_read_whole(c);
}

void rlist_put(struct buffer *b, uint64_t sid, uint32_t epoch)
{
    command_put_kind(b, CMD_RLIST);
    put_le(b, sid, 8);
    put_le(b, epoch, 4);
}

bool rlist_get(struct cursor *c, uint64_t *sid, uint32_t *epoch)
{
    *sid = read_le(c, 8);
    *epoch = (uint32_t)read_le(c, 4);
    return command_read_whole(c);
}

void rdrop_put(struct buffer *b, uint64_t sid)
{
    command_put_kind(b, CMD_RDROP);
    put_le(b, sid, 8);
}

bool rdrop_get(struct cursor *c, uint64_t *sid)
{
    *sid = read_le(c, 8);
    return command_read_whole(c);
}

void rdrop_but_will_put(struct buffer *b, uint64_t sid)
{
    rdrop_put(b, sid);
    put_le(b, 1, 1);
}

bool rdrop_but_will_get(struct cursor *c, uint64_t *sid)
{
    *sid = read_le(c, 8);
    return read_le(c, 1) == 1 && command_read_whole(c);
}

void blob_part_put(struct buffer *b, const struct blob_part *p)
{
    command_put_kind(b, CMD_BLOB);
    put_le(b, p->blob, 8);
    put_le(b, p->part, 4);
    buffer_append_view(b, p->bytes);
}

bool blob_part_get(struct cursor *c, struct blob_part *p)
{
    p->blob = read_le(c, 8);
    p->part = (uint32_t)read_le(c, 4);
    p->bytes = read_bytes(c, cursor_left(c));
    if (p->bytes.len == 0 || p->bytes.len > BLOB_PART_MAX || (p->blob == 0 && p->part > 0))
        return command_refuse(c);
    return read_ok(c);
}

void fire_put(struct buffer *b, uint64_t due_ms)
{
    command_put_kind(b, CMD_FIRE);
    put_le(b, due_ms, 6);
}

bool fire_get(struct cursor *c, uint64_t *due_ms)
{
    *due_ms = read_le(c, 6);
    return command_read_whole(c);
}

void ddrop_put(struct buffer *b, const struct ddrop *d)
{
    command_put_kind(b, CMD_DDROP);
    put_le(b, d->due_ms, 6);
    put_le(b, d->seq, 8);
}

bool ddrop_get(struct cursor *c, struct ddrop *d)
{
    d->due_ms = read_le(c, 6);
    d->seq = read_le(c, 8);
    return command_read_whole(c);
}

void tend_begin(struct buffer *b, const struct retained_life *life)
{
    command_put_kind(b, CMD_TEND);
    put_le(b, life->ms, 6);
    put_le(b, life->overrides, 1);
}

void tend_add(struct buffer *b, struct view topic)
{
    put_le_view(b, topic, 2);
}

bool tend_get(struct cursor *c, struct retained_life *life)
{
    uint8_t overrides;

    life->ms = read_le(c, 6);
    overrides = read_u8(c);
    life->overrides = overrides;
    return overrides <= 1 ? read_ok(c) : command_refuse(c);
}

bool tend_next(struct cursor *c, struct view *topic)
{
    if (!command_more_items(c))
        return false;
    *topic = read_le_view(c, 2);
    return read_ok(c);
}

void clock_put(struct buffer *b)
{
    command_put_kind(b, CMD_CLOCK);
}

/* ---- shared groups ---- */

enum { GDONE_ASSIGNED = 1, GDONE_STRAGGLER = 2 };

void gdone_begin(struct buffer *b)
{
    command_put_kind(b, CMD_GDONE);
}

void gdone_add(struct buffer *b, const struct gdone_item *d)
{
    put_le(b, d->is_straggler ? GDONE_STRAGGLER : d->assigned, 1);
    put_le(b, d->fid, 8);
    put_le(b, d->first, 8);
    put_le(b, d->last - d->first, 4);
}

bool gdone_next(struct cursor *c, struct gdone_item *d)
{
    uint8_t kind;

    if (!command_more_items(c))
        return false;
    kind = read_u8(c);
    d->assigned = kind == GDONE_ASSIGNED;
    d->is_straggler = kind == GDONE_STRAGGLER;
    d->fid = read_le(c, 8);
    d->first = read_le(c, 8);
    d->last = d->first + read_le(c, 4);
    if (kind > GDONE_STRAGGLER || d->first == 0 || d->last < d->first)
        return command_refuse(c);
    return read_ok(c);
}

enum { GASSIGN_STAYS = 1, GASSIGN_PACKET_ID = 2 };

void gassign_put(struct buffer *b, const struct gassign *a)
{
    command_put_kind(b, CMD_GASSIGN);
    put_le(b, a->fid, 8);
    put_le(b, a->n, 8);
    put_le(b, a->sid, 8);
    put_le(b, a->from, 8);
    put_le(b, (a->stays ? GASSIGN_STAYS : 0u) | (a->packet_id ? GASSIGN_PACKET_ID : 0u), 1);
    if (a->packet_id)
        put_le(b, a->packet_id, 2);
}

bool gassign_get(struct cursor *c, struct gassign *a)
{
    uint8_t flags;

    a->fid = read_le(c, 8);
    a->n = read_le(c, 8);
    a->sid = read_le(c, 8);
    a->from = read_le(c, 8);
    flags = read_u8(c);
    a->stays = flags & GASSIGN_STAYS;
    a->packet_id = flags & GASSIGN_PACKET_ID ? (uint16_t)read_le(c, 2) : 0;
    if (a->n == 0 || a->sid == 0 || flags > (GASSIGN_STAYS | GASSIGN_PACKET_ID))
        return command_refuse(c);
    return command_read_whole(c);
}

/* ---- a cut ---- */

/* A filter that went would take along what a session still wants, and a floor what it has not read yet. */
static bool is_of_readers(uint8_t kind)
{
    switch (kind) {
    case CMD_IDEL:
    case CMD_ILEAVE:
    case CMD_COPYOUT:
    case CMD_FLOORS:
    case CMD_GDONE:
    case CMD_QFAIL:
    case CMD_GASSIGN: return true;
    default: return kind >= CMD_CLAIM;
    }
}

void commands_forget_readers(char *commands, size_t len)
{
    enum { HEAD = 4 };    /* length: storage/state/state_machine.h */
    size_t at = 0;

    while (at + HEAD < len) {
        size_t body = (size_t)le_get((const uint8_t *)commands + at, HEAD);

        if (is_of_readers((uint8_t)commands[at + HEAD]))
            commands[at + HEAD] = CMD_CLOCK;
        at += HEAD + body;
    }
}
