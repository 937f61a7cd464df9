/* log_channel_items.c - from a message or a lane record to an item of a batch. Large payloads are uploaded first. */
#include <stdlib.h>

#include "broker/core/broker.h"
#include "broker/core/delayed/pending_delayed.h"
#include "broker/core/durable/feed/log_channel_parts.h"
#include "broker/core/durable/feed/log_upload.h"
#include "broker/core/durable/feed/pending_qos0.h"
#include "broker/core/durable/session/durable_receipts.h"
#include "broker/core/durable/session/durable_session.h"
#include "broker/core/durable/session/durable_will.h"
#include "broker/core/durable/stored.h"
#include "broker/core/durable/stream/collection_append.h"
#include "broker/core/peers/forward_throttle.h"
#include "broker/core/receipts/id_request.h"
#include "broker/core/receipts/result_receipt.h"
#include "broker/core/receipts/sync_pace.h"
#include "broker/core/routing/router.h"
#include "broker/core/session/session.h"
#include "broker/core/worker.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/mqtt/message.h"
#include "cluster/consensus/log_pressure.h"
#include "storage/shard/command.h"
#include "storage/shard/lane/lane_record.h"

/* All but the payload. */
static size_t size_around(const struct message *m)
{
    enum { AROUND = 512 };    /* receipt, heads, and the row it may become in a window */

    return STORED_MESSAGE_HEAD + (size_t)m->topic_len + m->props_len + m->sender_len + AROUND + UINT16_MAX;
}

/* No entry of the log is large enough for its properties. */
static bool props_go_along(const struct message *m)
{
    return size_around(m) + BLOB_REF_MAX > PROPOSAL_MAX;
}

bool log_channel_splits(const struct message *m)
{
    return m->payload_len > BLOB_PART_MAX || size_around(m) + m->payload_len > PROPOSAL_MAX;
}

/* ---- items whose payload goes ahead in parts, and those behind them ---- */

/*
 * What an item must not overtake; 0 or empty: none. A topic keeps its order, which also keeps a QoS 2 receipt behind the lane record
 * that checks it. A stream does too, because of its high-water mark. A sender keeps its order across topics and shards, also if it
 * has no connection that could be paused. Everything else passes an upload.
 */
struct item_order {
    struct view topic;
    uint64_t    stream, sender;
};

struct waiting_item {
    struct node         link;       /* log_channels.held */
    struct log_channel *channel;    /* NULL: it was freed during the upload */
    uint64_t            number;     /* ascends in its channel */
    struct buffer       encoded;
    struct item_order   order;      /* its topic is in `encoded` */
    struct batch_item   entry;
    struct message     *uploading;  /* one reference; NULL: it waits for earlier items only */
    struct blob_ref     blob;       /* size 0: its payload is in `encoded` */
};

static void waiting_item_free(struct waiting_item *item)
{
    buffer_fini(&item->encoded);
    free(item);
}

static void abandon_item(struct waiting_item *item)
{
    struct log_channel *ch = item->channel;

    list_remove(&item->link);
    ch->all->bytes -= buffer_len(&item->encoded);
    ch->released = ch->number;
    if (item->entry.is_pending_qos0)
        pending_qos0_remove(ch->worker->broker->durable->pending_qos0, ch->worker->index, ch->shard);
    batch_item_abandon(&item->entry);
    item->channel = nullptr;
    if (!item->uploading)
        waiting_item_free(item);
}

static struct waiting_item *first_held_item(const struct log_channel *ch)
{
    LIST_FOREACH(n, &ch->all->held) {
        if (NODE_OWNER(n, struct waiting_item, link)->channel == ch)
            return NODE_OWNER(n, struct waiting_item, link);
    }
    return nullptr;
}

void log_channel_abandon_held(struct log_channel *ch)
{
    struct waiting_item *item;

    while ((item = first_held_item(ch)) != nullptr)
        abandon_item(item);
}

bool log_channel_holds_item(const struct log_channel *ch, uint64_t last)
{
    const struct waiting_item *item = first_held_item(ch);

    return item && item->number <= last;
}

/* A site has several lanes, and its messages are those of many senders. */
static uint64_t sender_of_message(const struct message *m, const struct log_publish *p)
{
    struct view name = message_sender_bytes(m);

    if (m->publisher && !p->publisher)
        return m->publisher;
    return name.len > 0 ? hash_view(name) + p->publisher : 0;
}

/* `sender` is that of a message. A lane record names its own, and has no order across the shards of its peers. */
static struct item_order order_of_item(const struct log_channel *ch, const struct pub_item *item, uint64_t sender)
{
    struct cursor      c = cursor_of(item->lane_record);
    struct lane_record r;

    if (item->lanes.len == 0)
        return (struct item_order){ item->message.topic, item->stream, sender };
    if (!lane_record_next(&c, &r))
        return (struct item_order){ .stream = item->stream };
    return (struct item_order){ r.topic, item->stream, r.sender.len > 0 ? hash_view(r.sender) + 1 + ch->shard : 0 };
}

static struct pub_item decode_waiting(const struct waiting_item *waiting)
{
    struct cursor   c = cursor_of(buffer_view(&waiting->encoded));
    struct pub_item item;

    if (!pub_next(&c, &item))
        abort();    /* hold_item() has encoded it */
    return item;
}

static struct waiting_item *hold_item(struct log_channel *ch, const struct pub_item *item, uint64_t sender,
                                      struct batch_item entry)
{
    struct waiting_item *waiting = mem_alloc(sizeof(*waiting));
    struct pub_item      copy;

    *waiting = (struct waiting_item){ .channel = ch, .number = ++ch->last_held, .entry = entry };
    pub_add(&waiting->encoded, item);
    copy = decode_waiting(waiting);
    waiting->order = order_of_item(ch, &copy, sender);
    ch->all->bytes += buffer_len(&waiting->encoded);
    list_push_back(&ch->all->held, &waiting->link);
    return waiting;
}

/* Looks at the held items before `end`. */
static bool follows_held_item(const struct log_channel *ch, struct item_order order, const struct node *end)
{
    for (struct node *n = ch->all->held.head.next; n != end; n = n->next) {
        const struct waiting_item *earlier = NODE_OWNER(n, struct waiting_item, link);

        if (order.sender && order.sender == earlier->order.sender)
            return true;
        if (earlier->channel == ch && ((order.stream && order.stream == earlier->order.stream) ||
                                       (order.topic.len > 0 && view_eq(order.topic, earlier->order.topic))))
            return true;
    }
    return false;
}

static void add_item(struct log_channel *ch, const struct pub_item *item, uint64_t sender, struct batch_item entry)
{
    struct list *held = &ch->all->held;

    if (UNLIKELY(!list_empty(held)) && follows_held_item(ch, order_of_item(ch, item, sender), &held->head))
        (void)hold_item(ch, item, sender, entry);
    else
        log_channel_append(ch, item, entry);
}

static void release_item(struct waiting_item *waiting)
{
    struct log_channel *ch = waiting->channel;
    struct pub_item     item = decode_waiting(waiting);
    struct cursor       c = cursor_of(item.lane_record);
    struct buffer       with_blob = { 0 };
    struct lane_record  r;
    char                reference[BLOB_REF_MAX];

    if (waiting->blob.size > 0 && item.lanes.len == 0) {
        item.message.payload = blob_ref_put(waiting->blob, reference);
        item.message.flags |= STORED_BLOB;
    } else if (waiting->blob.size > 0 && lane_record_next(&c, &r)) {
        r.blob = waiting->blob.blob;
        lane_record_put(&with_blob, &r);
        item.lane_record = buffer_view(&with_blob);
    }
    list_remove(&waiting->link);
    ch->all->bytes -= buffer_len(&waiting->encoded);
    log_channel_append(ch, &item, waiting->entry);
    ch->released = ch->number;
    buffer_fini(&with_blob);
    waiting_item_free(waiting);
}

static void release_ready_items(struct list *held)
{
    for (struct node *n = held->head.next, *next; n != &held->head; n = next) {
        struct waiting_item *waiting = NODE_OWNER(n, struct waiting_item, link);

        next = n->next;
        if (!waiting->uploading && !follows_held_item(waiting->channel, waiting->order, n))
            release_item(waiting);
    }
}

static void on_uploaded(void *arg, UNUSED struct worker *w, struct blob_ref blob)
{
    struct waiting_item *waiting = arg;
    struct log_channel  *ch = waiting->channel;

    blob.props_len = waiting->blob.props_len;
    waiting->blob = blob;
    message_unref(waiting->uploading);
    waiting->uploading = nullptr;
    if (!ch) {
        waiting_item_free(waiting);
        return;
    }
    if (blob.size == 0 &&
        decode_waiting(waiting).lanes.len > 0) /* the node stops, and no receipt may outlive its record */
        log_channel_abandon_held(ch);
    else if (blob.size == 0)
        abandon_item(waiting);
    release_ready_items(&ch->all->held);
}

static void upload(struct log_channel *ch, struct message *m, const struct log_publish *p, struct pub_item item,
                   struct batch_item entry)
{
    uint64_t             stream = item.stream;
    uint32_t             props_len = props_go_along(m) ? m->props_len : 0; /* they lie behind the payload */
    struct waiting_item *waiting;

    if (stream) {    /* what follows is stored even if this upload fails, so it has a high-water mark of its own */
        item.stream = hash_mix(stream, 0x9e3779b97f4a7c15u + (uint16_t)item.position) | 1;
        ch->worker->replay.is_uploading = true;
    }
    item.message.payload = VIEW_NONE;
    if (props_len > 0)
        item.message.props = VIEW_NONE;
    entry.in_parts = true;
    waiting = hold_item(ch, &item, sender_of_message(m, p), entry);
    waiting->order.stream = stream;
    waiting->uploading = message_ref(m);
    waiting->blob.props_len = props_len;
    log_upload_start(ch->worker,
                     &(struct upload_options){ .shard = ch->shard,
                                               .sent_again = p->ack != NULL,
                                               .payload = { message_payload(m).p, m->payload_len + props_len },
                                               .publisher = p->session ? p->session->connection : NULL,
                                               .done = on_uploaded,
                                               .arg = waiting });
}

/* ---- a message ---- */

static void annotate(struct log_channel *ch, const struct message *m, const struct log_publish *p,
                     struct stored_message *stored)
{
    struct view sender = collection_annotate(ch->worker, m, p->session, ch->shard);

    if (sender.p)
        stored->sender = sender;
}

/* A node without a lease may have overlooked a filter, whose readers then need the log's copy. */
static uint8_t only_retained_flags(const struct log_channel *ch)
{
    const struct broker *b = ch->worker->broker;
    bool                 knows_filters = !b->durable->membership || durable_certainty(ch->worker, ch->shard) == CERTAIN;

    if (knows_filters)
        return STORED_ONLY_RETAINED | STORED_SERVED;
    return STORED_ONLY_RETAINED;
}

/* A connected subscriber that reads the log waits for the write. At QoS 0 not even the budget may delay it, or a live message
 * could pass it (qos0_order.h). */
static enum sync_pace pace_for_readers(struct worker *w, const struct message *m)
{
    if (!(m->flags & MESSAGE_STORED) || sync_pace_due_ms(w) == 0 || !router_has_connected_log_reader(w, m))
        return sync_pace_current;
    return m->qos == 0 ? SYNC_NOW : SYNC_BUDGETED;
}

void log_channel_add(struct log_channel *ch, struct message *m, const struct log_publish *p)
{
    struct pub_item item = {
        .message = stored_of(ch->worker, m),
        .due_ms = p->due_ms,
        .flags = (uint8_t)((p->packet_id || p->will ? PUB_RECEIPT : 0) | (p->receipt_only ? PUB_RECEIPT_ONLY : 0) |
                           (p->due_ms ? PUB_DUE : 0) | (p->served.len ? PUB_GROUPS : 0)),
        .groups = p->served,
        .stream = ch->worker->replay.stream,
        .position = ch->worker->replay.position,
    };
    struct batch_item entry = { .ack = p->ack, .matched = p->matched, .delayed = p->due_ms != 0, .again = p->again };
    enum sync_pace    pace = sync_pace_current;
    unsigned          pause_ms = log_pressure_pause_ms(p->receipt_only ? 0 : message_size(m), ch->worker->now_ms);

    if (UNLIKELY(pause_ms > 0))
        forward_throttle_mark(m->publisher, ch->worker->now_ms + pause_ms, SLOWED_BY_CHECKPOINT);
    if (m->flags & MESSAGE_STORED || p->due_ms)
        item.message.arrival = ARRIVAL_TO_BE_STAMPED;
    if (p->only_groups)
        item.flags |= PUB_ONLY_GROUPS;
    if (p->unretained)
        item.message.flags |= STORED_UNRETAINED;
    if (m->qos > 0 && (m->flags & (MESSAGE_STORED | MESSAGE_RETAINED)) == MESSAGE_RETAINED)
        item.message.flags |= only_retained_flags(ch);
    if (p->replaces)
        item.flags |= PUB_REPLACES;
    item.message.publisher = p->session ? stable_hash(session_client_id(p->session)) : p->publisher;
    if (p->due_ms > item.message.time_ms && item.message.deadline_ms)
        item.message.deadline_ms += p->due_ms - item.message.time_ms;    /* its life begins when it is published */
    if (p->receipt_only)
        item.message.props = item.message.payload = item.message.sender = VIEW_NONE;
    else if (!p->only_groups)
        annotate(ch, m, p, &item.message);
    if (p->will) {
        item.message.publisher = p->will->publisher;
        item.sid = p->will->sid;
        item.epoch = p->will->epoch;
    } else if (p->packet_id) {
        item.sid = durable_sid(p->session);
        item.epoch = durable_epoch(p->session);
        item.packet_id = p->packet_id;
        item.id = p->id_request ? p->id_request->id : item.id;
        entry.id_request = p->id_request;
    } else if (p->wants_fence) {
        durable_fence_item(p->session, &item);
    }
    if (UNLIKELY(item.stream))
        result_mark(&item, ch->shard);
    if (p->route_after || p->groups_after) {
        entry.unrouted = message_ref(m);
        entry.to_groups = p->groups_after;
        item.flags |= PUB_ASKS_GROUPS;
    }
    if (entry.delayed)
        pending_delayed_add();
    entry.fence_slot = p->fence_slot;
    entry.is_pending_qos0 = p->is_pending_qos0;
    if (p->retained)
        entry.retained = message_ref(p->retained);
    (void)sync_pace_set(pace_for_readers(ch->worker, m));
    if (UNLIKELY(!p->receipt_only && log_channel_splits(m)))
        upload(ch, m, p, item, entry);
    else
        add_item(ch, &item, LIKELY(list_empty(&ch->all->held)) ? 0 : sender_of_message(m, p), entry);
    (void)sync_pace_set(pace);
}

void log_channel_add_to_lanes(struct log_channel *ch, const struct pub_item *item, struct pending_ack *ack)
{
    struct pub_item marked = *item;

    assert(item->lanes.len > 0);
    if (UNLIKELY(item->stream))
        result_mark(&marked, ch->shard);
    add_item(ch, &marked, 0, (struct batch_item){ .ack = ack });
}

void log_channel_upload_to_lanes(struct log_channel *ch, const struct pub_item *item, struct pending_ack *ack,
                                 struct message *m, struct connection *publisher)
{
    struct pub_item      marked = *item;
    struct waiting_item *waiting;

    assert(item->lanes.len > 0);
    if (UNLIKELY(item->stream)) {
        result_mark(&marked, ch->shard);
        ch->worker->replay.is_uploading = true;
    }
    waiting = hold_item(ch, &marked, 0, (struct batch_item){ .ack = ack, .in_parts = true });
    waiting->uploading = message_ref(m);
    log_upload_start(ch->worker, &(struct upload_options){ .shard = ch->shard,
                                                           .payload = message_payload(m),
                                                           .publisher = publisher,
                                                           .done = on_uploaded,
                                                           .arg = waiting });
}
