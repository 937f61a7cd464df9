/* log_channel.c - batches of messages into a shard's log. */
#include "broker/core/durable/feed/log_channel.h"

#include <stdlib.h>

#include "broker/core/broker.h"
#include "broker/core/delayed/pending_delayed.h"
#include "broker/core/durable/durable.h"
#include "broker/core/durable/feed/log_channel_parts.h"
#include "broker/core/durable/feed/pending_qos0.h"
#include "broker/core/hook.h"
#include "broker/core/peers/retained_fence.h"
#include "broker/core/protocol/ack_queue.h"
#include "broker/core/protocol/connection.h"
#include "broker/core/receipts/id_request.h"
#include "broker/core/receipts/sync_pace.h"
#include "broker/core/routing/publish.h"
#include "broker/core/routing/router.h"
#include "broker/core/session/session.h"
#include "broker/core/worker.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/histogram.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/metrics.h"
#include "broker/lib/base/os/arrival_clock.h"
#include "broker/lib/base/os/disk_failure.h"
#include "broker/lib/base/text/log_refusals.h"
#include "broker/lib/mqtt/message.h"
#include "storage/log/sync_latency.h"
#include "storage/shard/command.h"

enum {
    BATCH_BYTES = 256 * KIB,    /* a batch that has so many is full */
    BATCH_ITEMS = 4096,
    PIPELINE_BATCHES = 32,
    PIPELINE_BYTES = 8 * KIB,       /* more under way is a sign of saturation, where smaller batches would lower the rate */
    PIPELINE_BYTES_SLOW_DISK = BATCH_BYTES,
    PRODUCER_KNOWN_MS = 60000,      /* far less than the hour after which a shard forgets a channel's number */
};

void log_channels_init(struct log_channels *all)
{
    *all = (struct log_channels){ 0 };
    list_init(&all->filled);
    list_init(&all->delayed);
    list_init(&all->held);
}

struct log_channel *log_channel_new(struct worker *w, struct log_channels *all, uint16_t shard)
{
    struct log_channel *ch = mem_zalloc(sizeof(*ch));

    ch->worker = w;
    ch->all = all;
    ch->shard = shard;
    node_init(&ch->filled);
    return ch;
}

static void deny_id(const struct batch_item *item)
{
    if (!item->id_request)
        return;
    item->id_request->id = (struct message_id){ 0 };
    item->id_request->told(item->id_request, false);
}

static void end_pending_delayed(const struct batch_item *item)
{
    if (item->delayed)
        pending_delayed_remove();
}

static void batch_free(struct batch *b)
{
    for (unsigned i = 0; i < b->count; i++) {
        deny_id(&b->items[i]);
        end_pending_delayed(&b->items[i]);
        message_unref(b->items[i].unrouted);
        message_unref(b->items[i].retained);
    }
    durable_request_fini(&b->request);
    free(b->items);
    free(b);
}

void batch_item_abandon(const struct batch_item *item)
{
    ack_abandon(item->ack);
    deny_id(item);
    end_pending_delayed(item);
    retained_fence_leave(item->fence_slot);
    if (item->retained)
        hook_retained_logged(item->retained, false);
    message_unref(item->unrouted);
    message_unref(item->retained);
}

static void abandon_batch(struct batch *b)
{
    for (unsigned i = 0; i < b->count; i++)
        ack_abandon(b->items[i].ack);
    batch_free(b);
}

/* The node stops: what was not proposed is nobody's, its publishers were not told anything. */
void log_channel_free(struct log_channel *ch)
{
    struct batch *next;

    if (!ch)
        return;
    list_remove(&ch->filled);
    log_channel_abandon_held(ch);
    for (struct batch *b = ch->under_way; b; b = next) {
        next = b->next;
        b->channel = NULL;
        if (b->is_answered)
            abandon_batch(b);
    }
    for (struct batch *b = ch->waiting; b; b = next) {
        next = b->next;
        abandon_batch(b);
    }
    free(ch);
}

uint16_t log_channel_shard(const struct log_channel *ch)
{
    return ch->shard;
}

/* ---- answers ---- */

static enum mqtt_reason reason_of(const struct batch_item *item, enum pub_result result)
{
    if (result == PUB_DUPLICATE && !item->again && item->ack && item->ack->connection &&
        item->ack->connection->version == MQTT_5_0)
        return RC_PACKET_IDENTIFIER_INUSE;
    return item->delayed || (result == PUB_NOBODY && !item->matched) ? RC_NO_MATCHING_SUBSCRIBERS : RC_SUCCESS;
}

/* The log has it already: what it gives to shared groups is not theirs from memory as well, whether this node knows their
 * filters or has just begun. */
static unsigned route_logged(struct batch *b, unsigned i)
{
    struct worker           *w = b->channel->worker;
    const struct batch_item *item = &b->items[i];
    struct buffer            groups;
    unsigned                 matched = 0;

    buffer_init(&groups);
    pub_groups_told(buffer_view(&b->request.more), b->count, i, &groups);
    if (item->to_groups)
        router_publish_to_groups(w, item->unrouted, buffer_view(&groups));
    else
        matched = router_publish_logged(w, item->unrouted, buffer_view(&groups));
    buffer_fini(&groups);
    return matched;
}

static void route_new(struct batch *b, unsigned i, enum pub_result result)
{
    struct batch_item *item = &b->items[i];

    if (!item->unrouted || !b->channel || (result != PUB_STORED && result != PUB_NOBODY))
        return;
    item->matched |= route_logged(b, i) > 0;
    (void)durable_take_served(b->channel->worker);    /* too late to say */
    if (!item->matched && !item->to_groups)
        drop_message(b->channel->worker, NULL, item->unrouted, DROPPED_NO_SUBSCRIBERS);
}

static void tell_retained(const struct batch_item *item, bool is_kept)
{
    retained_fence_leave(item->fence_slot);
    if (item->retained)
        hook_retained_logged(item->retained, is_kept);
}

/* Without a channel the node stops, and no session waits. */
static void end_pending(const struct log_channel *ch, const struct batch_item *item)
{
    if (item->is_pending_qos0 && ch)
        pending_qos0_remove(ch->worker->broker->durable->pending_qos0, ch->worker->index, ch->shard);
}

static enum pub_result result_of(const struct batch *b, unsigned i)
{
    struct view results = buffer_view(&b->request.more);
    uint8_t     said = i < results.len ? (uint8_t)results.p[i] : PUB_STORED;

    if (UNLIKELY(said & PUB_UNRETAINED)) {
        struct message         *m = b->items[i].retained;
        const struct drop_note *note =
            drop_note("max_retained_messages", m ? message_topic(m) : VIEW_NONE,
                      "retained_not_stored reason=max_retained_messages shard=%u", b->request.proposal.group);

        if (b->channel && m)
            drop_message_noted(b->channel->worker, NULL, m, NOT_RETAINED_TABLE_FULL, note);
        else
            drop_without_event(NOT_RETAINED_TABLE_FULL, note);
    }
    return (enum pub_result)(said & ~PUB_UNRETAINED);
}

static void tell_id(struct batch *b, unsigned i, enum pub_result result)
{
    struct id_request *r = b->items[i].id_request;

    if (LIKELY(!r) || result == PUB_FENCED)
        return;
    b->items[i].id_request = NULL;
    pub_id_told(buffer_view(&b->request.more), b->count, i, &r->id);
    r->told(r, result == PUB_DUPLICATE);
}

/* The entry was applied, but may exist in memory only. A receipt alone promises no message to anybody. */
static bool is_unstored(const struct batch_item *item, enum pub_result result)
{
    return disk_has_failed() && item->ack && !item->ack->told && (result != PUB_NOBODY || item->retained);
}

static void answer_items(struct batch *b)
{
    for (unsigned i = 0; i < b->count; i++) {
        enum pub_result result = result_of(b, i);

        if (b->items[i].fence_slot && b->channel)
            retained_fence_note_logged(b->channel->worker, b->channel->shard);
        tell_retained(&b->items[i], result == PUB_STORED || result == PUB_NOBODY);
        end_pending(b->channel, &b->items[i]);
        tell_id(b, i, result);
        route_new(b, i, result);
        if (result == PUB_FENCED || is_unstored(&b->items[i], result))
            ack_abandon(b->items[i].ack);    /* fenced: another connection has the session, and sends again */
        else
            ack_answer(b->items[i].ack, reason_of(&b->items[i], result));
    }
}

void log_channel_set_under_way(struct log_channel *ch, struct batch *b, uint64_t now_ns)
{
    struct batch **end = &ch->under_way;

    b->is_pipelined = ch->under_way != NULL;
    b->proposed_ns = now_ns;
    while (*end)
        end = &(*end)->next;
    *end = b;
    ch->all->under_way++;
}

void log_channel_take_back(struct log_channel *ch)
{
    struct batch **newest = &ch->under_way;

    while ((*newest)->next)
        newest = &(*newest)->next;
    (*newest)->next = ch->waiting;
    ch->waiting = *newest;
    *newest = NULL;
    if (!ch->last)
        ch->last = ch->waiting;
    ch->all->under_way--;
    log_channel_mark_filled(ch);
}

void log_channel_mark_filled(struct log_channel *ch)
{
    list_remove(&ch->filled);
    list_push_back(&ch->all->filled, &ch->filled);
}

struct batch *log_channel_take_next(struct log_channel *ch)
{
    struct batch *b = ch->waiting;

    ch->waiting = b->next;
    if (!ch->waiting)
        ch->last = NULL;
    b->next = NULL;
    return b;
}

/*
 * Whether a batch may follow those under way. The leader of the shard decides how many batches share an entry (group.c).
 *
 * The courier keeps the order of batches (courier.h), and the shard refuses a gap in their numbers (I6). The shard can see a gap
 * only while it knows the channel, so a batch follows another only after a recent answer.
 */
static bool may_pipeline(const struct log_channel *ch, uint64_t now_ns)
{
    unsigned count = 0;
    size_t   bytes = 0;
    size_t   max_bytes = sync_latency_is_high() ? PIPELINE_BYTES_SLOW_DISK : PIPELINE_BYTES;

    if (!ch->worker->broker->durable->membership || ch->stored_ms == 0 ||
        now_ns / 1000000 - ch->stored_ms > PRODUCER_KNOWN_MS)
        return false;
    for (const struct batch *b = ch->under_way; b; b = b->next) {
        if (b->is_repeated)    /* all that follows it would meet the same gap */
            return false;
        count++;
        bytes += b->bytes;
    }
    return count < PIPELINE_BATCHES && bytes < max_bytes;
}

static void flush(struct log_channel *ch)
{
    struct batch *b;
    uint64_t      now_ns;

    if (!ch->waiting)
        return;
    now_ns = clock_monotonic_ns();
    if (ch->under_way && !may_pipeline(ch, now_ns))
        return;
    b = log_channel_take_next(ch);
    log_channel_set_under_way(ch, b, now_ns);
    durable_propose(ch->worker, &b->request);
}

static bool is_stored(const struct durable_request *r)
{
    return r->proposal.status == ST_OK && r->answer.status == ST_OK && r->answer.value != PUB_GAP;
}

/* ---- a batch that the shard refuses: only a bug makes one ---- */

/* The diagnosis finds a drop by its topic, so the batch is decoded as far as that is possible. */
static void report_refused_messages(const struct durable_request *r, unsigned count)
{
    struct cursor   c = cursor_of(view_skip(buffer_view(&r->commands), COMMAND_HEAD + 1));
    struct producer producer;
    uint64_t        number;
    bool            is_readable = pub_get(&c, &producer, &number);

    metric_add(METRIC_MESSAGES_DROPPED, count);
    for (unsigned i = 0; i < count; i++) {
        struct pub_item item = { 0 };
        struct view     topic;

        is_readable = is_readable && pub_next(&c, &item);
        topic = is_readable && item.message.topic.len > 0 ? item.message.topic : VIEW("");
        log_refusal(REFUSAL_AT(POLICY, METRIC_MESSAGES_DROPPED_LOG_REFUSED, .reason = "log_refused", .topic = topic),
                    "publish_refused reason=log_refused topic=\"%.*s\"", VIEW_ARG(topic));
    }
}

static void tell_refused(const struct durable_request *r, unsigned count)
{
    report_refused_messages(r, count);
    log_limited(LOG_ERROR, NULL, "publishes_refused_by_log shard=%u messages=%u bytes=%zu reason=\"%s\"",
                r->proposal.group, count, buffer_len(&r->commands),
                r->proposal.status != ST_OK ? status_text(r->proposal.status)
                : r->answer.status != ST_OK ? status_text(r->answer.status)
                                            : "one before it is missing");
}

static void begin_command(struct batch *b)
{
    const struct worker  *w = b->channel->worker;
    const struct durable *d = w->broker->durable;

    pub_begin(durable_command(&b->request),
              (struct producer){ .site = d->site, .incarnation = d->incarnation, .lane = w->index }, b->number);
}

static bool is_refused(const struct durable_request *r)
{
    return !is_stored(r) && (r->proposal.status == ST_OK || r->proposal.status == ST_LIMIT);
}

/* It stays the oldest under way. */
static void propose_again(struct log_channel *ch, struct batch *b)
{
    b->is_answered = b->is_pipelined = false;
    b->is_repeated = true;
    durable_propose(ch->worker, &b->request);
}

/* Without its number all that follows would be refused, too, for the gap. */
static void propose_empty(struct log_channel *ch, struct batch *b)
{
    for (unsigned i = 0; i < b->count; i++) {
        if (b->items[i].again && b->items[i].ack && b->items[i].ack->type == PACKET_PUBREC)
            ack_abandon(b->items[i].ack);    /* an earlier copy may have been taken */
        else
            ack_refuse(b->items[i].ack);
        message_unref(b->items[i].unrouted);
        deny_id(&b->items[i]);
        end_pending(ch, &b->items[i]);
        end_pending_delayed(&b->items[i]);
        tell_retained(&b->items[i], false);
        message_unref(b->items[i].retained);
    }
    ch->all->bytes -= b->bytes;
    b->count = 0;
    b->bytes = 0;
    ch->refused = b->number;
    buffer_clear(&b->request.commands);
    begin_command(b);
    propose_again(ch, b);
}

/* Of the oldest batch under way; whether it is under way again. A pipelined one may only have met the gap that another left. */
static bool recover_refused(struct log_channel *ch, struct batch *b)
{
    if (b->is_pipelined) {
        propose_again(ch, b);
        return true;
    }
    tell_refused(&b->request, b->count);
    if (b->count == 0)
        return false;
    propose_empty(ch, b);
    return true;
}

/* ---- a batch is done ---- */

static void count_stored(const struct batch *b)
{
    uint64_t now_ns = clock_monotonic_ns();

    histogram_add(HISTOGRAM_DURABLE_COMMIT, now_ns - b->proposed_ns);
    histogram_add(HISTOGRAM_DURABLE_APPEND, now_ns - b->begun_ns);
    if (!b->channel)
        return;
    b->channel->stored = b->number;
    b->channel->stored_ms = now_ns / 1000000;
}

static void end_batch(struct batch *b)
{
    if (!is_stored(&b->request)) {    /* the node stops: nobody is told, so nobody believes it was stored */
        abandon_batch(b);
        return;
    }
    count_stored(b);
    if (b->channel && !b->channel->all->in_rounds)
        arrival_clock_observe(pub_arrival_told(buffer_view(&b->request.more), b->count));
    answer_items(b);
    batch_free(b);
}

/* Answers can overtake each other when the leader changes. They are handled in the order of the batches, because messages that
 * are routed only now must keep theirs. */
static void end_answered_batches(struct log_channel *ch)
{
    struct batch *b;

    while ((b = ch->under_way) != NULL && b->is_answered) {
        if (UNLIKELY(is_refused(&b->request)) && recover_refused(ch, b))
            return;
        ch->under_way = b->next;
        ch->all->under_way--;
        ch->all->bytes -= b->bytes;
        end_batch(b);
    }
}

static void batch_done(struct durable_request *r, struct worker *w)
{
    struct batch       *b = CONTAINER_OF(r, struct batch, request);
    struct log_channel *ch = b->channel;

    (void)w;
    if (!ch) {
        if (UNLIKELY(is_refused(r)))
            tell_refused(r, b->count);
        end_batch(b);
        return;
    }
    b->is_answered = true;
    end_answered_batches(ch);
    if (ch->all->in_rounds)
        log_channel_mark_filled(ch);
    else
        flush(ch);
}

/* Which of them the log has it for is not known yet: some may get it again. */
static void give_to_groups(struct batch *b, struct batch_item *item)
{
    if (!item->to_groups || !item->unrouted)
        return;
    router_publish_to_groups(b->channel->worker, item->unrouted, VIEW_NONE);
    (void)durable_take_served(b->channel->worker);
    message_unref(item->unrouted);
    item->unrouted = NULL;
}

/* Publishers that wait are told that all is well; the messages go on to the log. */
static void accept_batch(struct batch *b)
{
    for (unsigned i = 0; i < b->count; i++) {
        struct batch_item  *item = &b->items[i];
        struct pending_ack *ack = item->ack;

        give_to_groups(b, item);
        if (!ack || ack->told)    /* it is no acknowledgement */
            continue;
        item->ack = NULL;
        ack_answer(ack, RC_SUCCESS);
    }
}

void log_channel_accept(struct log_channel *ch)
{
    for (struct batch *b = ch->under_way; b; b = b->next)
        accept_batch(b);
    for (struct batch *b = ch->waiting; b; b = b->next)
        accept_batch(b);
}

/* ---- too much waits ---- */

static bool may_go(const struct batch_item *item)
{
    return item->ack && item->ack->comes_again && !item->in_parts && !item->retained;
}

static void drop_item(struct log_channel *ch, struct batch *b, const struct batch_item *item)
{
    b->bytes -= item->len;
    ch->all->bytes -= item->len;
    deny_id(item);
    end_pending(ch, item);
    end_pending_delayed(item);
    tell_retained(item, false);
    message_unref(item->retained);
    message_unref(item->unrouted);
    ack_abandon(item->ack);
}

/* The batch keeps its number, even when nothing is left in it. */
static void shed_batch(struct log_channel *ch, struct batch *b)
{
    struct buffer all = b->request.commands;
    struct view   rest = view_skip(buffer_view(&all), buffer_len(&all) - b->bytes);
    unsigned      kept = 0;

    buffer_init(&b->request.commands);
    begin_command(b);
    for (unsigned i = 0; i < b->count; i++) {
        struct batch_item item = b->items[i];

        if (may_go(&item)) {
            drop_item(ch, b, &item);
        } else {
            buffer_append(&b->request.commands, rest.p, item.len);
            b->items[kept++] = item;
        }
        rest = view_skip(rest, item.len);
    }
    b->count = kept;
    buffer_fini(&all);
}

void log_channel_shed(struct log_channel *ch)
{
    for (struct batch *b = ch->waiting; b; b = b->next)
        shed_batch(ch, b);
}

/* ---- filling ---- */

static void batch_begin(struct log_channel *ch)
{
    struct batch *b = mem_zalloc(sizeof(*b));

    b->channel = ch;
    b->number = ++ch->number;    /* in the order of batches, and none is dropped once begun */
    b->begun_ns = clock_monotonic_ns();
    b->due_ms = UINT64_MAX;
    durable_request_init(&b->request, ch->shard, batch_done);
    begin_command(b);
    if (ch->last)
        ch->last->next = b;
    else
        ch->waiting = b;
    ch->last = b;
}

static struct batch *batch_with_room(struct log_channel *ch, size_t bytes)
{
    struct batch *b;

    log_channels_withdraw_offer(ch->all);
    b = ch->last;
    if (!b || b->count == BATCH_ITEMS || (b->count > 0 && buffer_len(&b->request.commands) + bytes > BATCH_BYTES))
        batch_begin(ch);
    return ch->last;
}

/* For the item that was encoded last. */
static void stamp_arrival(struct log_channels *all, struct buffer *commands, struct batch_item *entry)
{
    if (all->in_rounds) {
        entry->number = (uint32_t)++all->last_arrival;
        return;
    }
    all->last_arrival = arrival_clock_next(all->last_arrival);
    stored_message_restamp(commands->data + commands->end, all->last_arrival);
}

void log_channel_append(struct log_channel *ch, const struct pub_item *item, struct batch_item entry)
{
    size_t        bytes = stored_size(&item->message) + item->lanes.len + item->lane_record.len;
    struct batch *b = batch_with_room(ch, bytes);
    size_t        before = buffer_len(&b->request.commands);

    pub_add(&b->request.commands, item);
    if (item->message.arrival && item->lanes.len == 0)
        stamp_arrival(ch->all, &b->request.commands, &entry);
    entry.len = (uint32_t)(buffer_len(&b->request.commands) - before);
    b->bytes += entry.len;
    ch->all->bytes += entry.len;
    if (b->count == b->capacity) {
        b->capacity = b->capacity ? b->capacity * 2 : 4;
        b->items = mem_realloc(b->items, b->capacity * sizeof(*b->items));
    }
    b->items[b->count++] = entry;
    if (b->due_ms > 0)
        b->due_ms = min_u64(b->due_ms, sync_pace_due_ms(ch->worker));
    log_channel_mark_filled(ch);
}

void log_channels_flush(struct log_channels *all)
{
    struct node *n;

    if (all->in_rounds) {
        log_channels_offer(all);
        return;
    }
    while ((n = list_pop_front(&all->filled)) != NULL)
        flush(NODE_OWNER(n, struct log_channel, filled));
}

/* An item that waits for an upload has no batch yet, so its own number stands in, with this bit. */
constexpr uint64_t HELD_ITEM = UINT64_C(1) << 63;

uint64_t log_channel_newest(const struct log_channel *ch)
{
    return log_channel_holds_item(ch, ch->last_held) ? HELD_ITEM | ch->last_held : ch->number;
}

bool log_channel_is_stored(const struct log_channel *ch, uint64_t number)
{
    if (number & HELD_ITEM && log_channel_holds_item(ch, number & ~HELD_ITEM))
        return false;
    if (number & HELD_ITEM)
        number = ch->released;
    return ch->stored >= number && ch->refused != number;
}
