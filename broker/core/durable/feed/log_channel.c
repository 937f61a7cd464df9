/* log_channel.c - batches of messages into a shard's log. */
#include "broker/core/durable/feed/log_channel.h"

#include <event2/event.h>
#include <stdlib.h>
#include <sys/timerfd.h>
#include <unistd.h>

#include "broker/core/broker.h"
#include "broker/core/durable/durable.h"
#include "broker/core/durable/feed/commit_rounds.h"
#include "broker/core/durable/feed/log_upload.h"
#include "broker/core/durable/session/durable_receipts.h"
#include "broker/core/durable/session/durable_session.h"
#include "broker/core/durable/session/durable_will.h"
#include "broker/core/durable/stored.h"
#include "broker/core/durable/stream/collection_append.h"
#include "broker/core/hook.h"
#include "broker/core/id_request.h"
#include "broker/core/node_state.h"
#include "broker/core/protocol/ack_queue.h"
#include "broker/core/protocol/connection.h"
#include "broker/core/result_receipt.h"
#include "broker/core/routing/publish.h"
#include "broker/core/routing/router.h"
#include "broker/core/session/session.h"
#include "broker/core/worker.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/histogram.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/metrics.h"
#include "broker/lib/base/os/disk_failure.h"
#include "broker/lib/mqtt/message.h"
#include "cluster/link/links.h"
#include "storage/log/sync_latency.h"
#include "storage/shard/command.h"
#include "storage/shard/lane/lane_record.h"

enum {
    BATCH_BYTES = 256 * KIB,    /* a batch that has so many is full */
    BATCH_ITEMS = 4096,
    PIPELINE_BATCHES = 8,
    PIPELINE_BYTES = 8 * KIB,       /* more under way is a sign of saturation, where smaller batches would lower the rate */
    PIPELINE_BYTES_SLOW_DISK = BATCH_BYTES,
    PIPELINE_AFTER_NS = 3000000,    /* a fast disk answers sooner, and larger batches cost less CPU */
    PRODUCER_KNOWN_MS = 60000,      /* far less than the hour after which a shard forgets a channel's number */
};

struct batch_item {
    struct pending_ack *ack;
    bool                matched;
    bool                delayed;    /* nobody has it yet */
    bool                again;      /* DUP was set */
    bool                in_parts;   /* its payload went ahead */
    uint32_t            len;        /* in the command */
    struct message     *unrouted;   /* one reference: to be routed when it is new; NULL: has been */
    bool                asks;       /* ... and the log says to which shared groups not: PUB_ASKS_GROUPS */
    bool                to_groups;  /* ... to them alone: the others have it */
    struct message     *retained;   /* one reference: hook_retained_logged() is told; or NULL */
    struct id_request  *id_request; /* NULL: there is none, or it was told */
};

struct batch {
    struct durable_request request;
    struct batch          *next;
    struct log_channel    *channel;
    struct batch_item     *items;
    uint64_t               number;
    unsigned               count;      /* 0: it only takes the number of one that was refused */
    unsigned               capacity;
    size_t                 bytes;      /* of its items */
    uint64_t               begun_ns;
    uint64_t               proposed_ns;
    bool                   is_answered;     /* and waits for the answers of earlier ones */
    bool                   is_pipelined;    /* an earlier one was under way when it was proposed */
    bool                   is_repeated;     /* it, or one before it, was refused */
};

/* An item that waits for the upload of its lane record's payload, or behind such an item. */
struct waiting_item {
    struct node         link;       /* log_channel.held */
    struct log_channel *channel;    /* NULL: it was freed during the upload */
    struct buffer       encoded;
    struct view         topic;      /* in `encoded` */
    uint64_t            stream;
    struct batch_item   entry;
    struct message     *uploading;  /* one reference; NULL: it waits for earlier items only */
    uint64_t            blob;
};

struct log_channel {
    struct worker       *worker;
    struct log_channels *all;
    struct node          filled;       /* log_channels.filled or .deferred */
    uint16_t             shard;
    uint64_t             number;       /* of the last batch that was begun */
    uint64_t             stored;       /* of the last that is on disk, */
    uint64_t             refused;      /* and of the last that the shard did not take */
    uint64_t             stored_ms;    /* when `stored` was answered; 0: never */
    struct batch        *under_way;    /* oldest first */
    struct batch        *waiting;      /* oldest first; the last is being filled */
    struct batch        *last;
    struct list          held;         /* struct waiting_item, oldest first */
};

void log_channels_init(struct log_channels *all)
{
    *all = (struct log_channels){ 0 };
    list_init(&all->filled);
    list_init(&all->deferred);
}

struct log_channel *log_channel_new(struct worker *w, struct log_channels *all, uint16_t shard)
{
    struct log_channel *ch = mem_zalloc(sizeof(*ch));

    ch->worker = w;
    ch->all = all;
    ch->shard = shard;
    node_init(&ch->filled);
    list_init(&ch->held);
    return ch;
}

static void deny_id(const struct batch_item *item)
{
    if (!item->id_request)
        return;
    item->id_request->id = (struct message_id){ 0 };
    item->id_request->told(item->id_request, false);
}

static void batch_free(struct batch *b)
{
    for (unsigned i = 0; i < b->count; i++) {
        deny_id(&b->items[i]);
        message_unref(b->items[i].unrouted);
        message_unref(b->items[i].retained);
    }
    durable_request_fini(&b->request);
    free(b->items);
    free(b);
}

static void abandon_item(const struct batch_item *item)
{
    ack_abandon(item->ack);
    deny_id(item);
    if (item->retained)
        hook_retained_logged(item->retained, false);
    message_unref(item->unrouted);
    message_unref(item->retained);
}

static void waiting_item_free(struct waiting_item *item)
{
    buffer_fini(&item->encoded);
    free(item);
}

static void abandon_held_items(struct log_channel *ch)
{
    while (!list_empty(&ch->held)) {
        struct waiting_item *item = NODE_OWNER(list_pop_front(&ch->held), struct waiting_item, link);

        ch->all->bytes -= buffer_len(&item->encoded);
        abandon_item(&item->entry);
        item->channel = NULL;
        if (!item->uploading)
            waiting_item_free(item);
    }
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
    abandon_held_items(ch);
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
    item->matched |= (item->asks ? route_logged(b, i) : router_publish(b->channel->worker, item->unrouted)) > 0;
    (void)durable_take_served(b->channel->worker);    /* too late to say */
    if (!item->matched && !item->to_groups)
        drop_message(b->channel->worker, NULL, item->unrouted, DROPPED_NO_SUBSCRIBERS);
}

static void tell_retained(const struct batch_item *item, bool is_kept)
{
    if (item->retained)
        hook_retained_logged(item->retained, is_kept);
}

static enum pub_result result_of(const struct batch *b, unsigned i)
{
    struct view results = buffer_view(&b->request.more);
    uint8_t     said = i < results.len ? (uint8_t)results.p[i] : PUB_STORED;

    if (UNLIKELY(said & PUB_UNRETAINED)) {
        if (b->channel && b->items[i].retained)
            drop_message(b->channel->worker, NULL, b->items[i].retained, NOT_RETAINED_TABLE_FULL);
        else
            drop_count(NOT_RETAINED_TABLE_FULL);
        log_limited(LOG_WARN, NULL, "retained_not_stored reason=max_retained_messages shard=%u",
                    b->request.proposal.group);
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

        tell_retained(&b->items[i], result == PUB_STORED || result == PUB_NOBODY);
        tell_id(b, i, result);
        route_new(b, i, result);
        if (result == PUB_FENCED || is_unstored(&b->items[i], result))
            ack_abandon(b->items[i].ack);    /* fenced: another connection has the session, and sends again */
        else
            ack_answer(b->items[i].ack, reason_of(&b->items[i], result));
    }
}

static void set_under_way(struct log_channel *ch, struct batch *b, uint64_t now_ns)
{
    struct batch **end = &ch->under_way;

    b->is_pipelined = ch->under_way != NULL;
    b->proposed_ns = now_ns;
    while (*end)
        end = &(*end)->next;
    *end = b;
    ch->all->under_way++;
}

static void remove_oldest_under_way(struct log_channel *ch)
{
    ch->under_way = ch->under_way->next;
    ch->all->under_way--;
}

static void mark_filled(struct log_channel *ch)
{
    if (!node_linked(&ch->filled))
        list_push_back(&ch->all->filled, &ch->filled);
}

static struct batch *take_next_batch(struct log_channel *ch)
{
    struct batch *b = ch->waiting;

    ch->waiting = b->next;
    if (!ch->waiting)
        ch->last = NULL;
    b->next = NULL;
    return b;
}

/*
 * The newest batch under way, if another may follow it; else NULL.
 *
 * The courier keeps the order of batches (courier.h), and the shard refuses a gap in their numbers (I6). The shard can see a gap
 * only while it knows the channel, so a batch follows another only after a recent answer.
 */
static const struct batch *batch_to_follow(const struct log_channel *ch, uint64_t now_ns)
{
    const struct batch *newest = NULL;
    unsigned            count = 0;
    size_t              bytes = 0;
    size_t              max_bytes = sync_latency_is_high() ? PIPELINE_BYTES_SLOW_DISK : PIPELINE_BYTES;

    if (!ch->worker->broker->durable->membership || ch->stored_ms == 0 ||
        now_ns / 1000000 - ch->stored_ms > PRODUCER_KNOWN_MS)
        return NULL;
    for (const struct batch *b = ch->under_way; b; b = b->next) {
        if (b->is_repeated)    /* all that follows it would meet the same gap */
            return NULL;
        newest = b;
        count++;
        bytes += b->bytes;
    }
    return count < PIPELINE_BATCHES && bytes < max_bytes ? newest : NULL;
}

/* No timer is needed for a deferred batch: at the latest, the answer to the one before it starts a turn. */
static void flush(struct log_channel *ch)
{
    const struct batch *before;
    struct batch       *b;
    uint64_t            now_ns;

    if (!ch->waiting)
        return;
    now_ns = clock_monotonic_ns();
    before = batch_to_follow(ch, now_ns);
    if (ch->under_way && !before)
        return;
    if (before && now_ns - before->proposed_ns < PIPELINE_AFTER_NS) {
        if (!node_linked(&ch->filled))
            list_push_back(&ch->all->deferred, &ch->filled);
        return;
    }
    b = take_next_batch(ch);
    set_under_way(ch, b, now_ns);
    durable_propose(ch->worker, &b->request);
}

static bool is_stored(const struct durable_request *r)
{
    return r->proposal.status == ST_OK && r->answer.status == ST_OK && r->answer.value != PUB_GAP;
}

/* ---- a batch that the shard refuses: only a bug makes one ---- */

static void tell_refused(const struct durable_request *r, unsigned count)
{
    metric_add(METRIC_MESSAGES_DROPPED, count);
    metric_add(METRIC_MESSAGES_DROPPED_LOG_REFUSED, count);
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
        remove_oldest_under_way(ch);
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
        mark_filled(ch);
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

/* ---- commit rounds ---- */

/* Batches that no round has taken go back to their channels, and can be filled further. */
static void withdraw_offer(struct log_channels *all)
{
    struct worker *w = all->in_rounds;

    if (!all->has_offered)
        return;
    all->has_offered = false;
    for (struct proposal *p = commit_rounds_withdraw(w->broker->durable->rounds, w->index); p; p = p->next) {
        struct batch       *b = CONTAINER_OF(p, struct batch, request.proposal);
        struct log_channel *ch = b->channel;

        remove_oldest_under_way(ch);
        b->next = ch->waiting;
        ch->waiting = b;
        if (!ch->last)
            ch->last = b;
        mark_filled(ch);
    }
}

static struct round_offer make_offer(struct log_channels *all)
{
    uint64_t           now_ns = clock_monotonic_ns();
    struct round_offer offer = { .is_unanswered = all->under_way > 0, .made_ns = now_ns };
    struct node       *n;

    while ((n = list_pop_front(&all->filled)) != NULL) {
        struct log_channel *ch = NODE_OWNER(n, struct log_channel, filled);
        struct batch       *b;

        if (ch->under_way || !ch->waiting)
            continue;
        b = take_next_batch(ch);
        set_under_way(ch, b, now_ns);
        durable_prepare(ch->worker, &b->request);
        b->request.proposal.next = offer.proposals;
        offer.proposals = &b->request.proposal;
        offer.bytes += b->bytes;
        offer.messages += b->count;
    }
    return offer;
}

/* So that durable_drained() is false while a batch waits for a round. */
static void count_as_outstanding(struct log_channels *all, bool is_counted)
{
    atomic_ullong *outstanding = &all->in_rounds->broker->durable->outstanding;

    if (is_counted && !all->is_counted)
        atomic_fetch_add_explicit(outstanding, 1, memory_order_relaxed);
    else if (!is_counted && all->is_counted)
        atomic_fetch_sub_explicit(outstanding, 1, memory_order_relaxed);
    all->is_counted = is_counted;
}

/* Without the timer, the delay lasts until the round is overdue, and then counts as a wait in vain. */
static void start_delay_timer(const struct log_channels *all, uint64_t delay_ns)
{
    struct itimerspec after = { .it_value.tv_nsec = (long)delay_ns };

    if (all->delay_timer)
        (void)timerfd_settime(event_get_fd(all->delay_timer), 0, &after, NULL);
}

static void offer_batches(struct log_channels *all)
{
    struct worker     *w = all->in_rounds;
    struct round_offer offer;
    struct round_start round;

    if (list_empty(&all->filled) && !all->has_offered && !all->delay_is_over)
        return;
    all->delay_is_over = false;
    withdraw_offer(all);
    offer = make_offer(all);
    count_as_outstanding(all, all->under_way > 0);
    round = commit_rounds_offer(w->broker->durable->rounds, w->index, offer, w->now_ms);
    all->has_offered = offer.proposals && !round.proposals;
    if (round.proposals)
        durable_propose_prepared(w->broker->durable, round.proposals);
    if (round.delay_ns)
        start_delay_timer(all, round.delay_ns);
    if (all->has_offered && !evtimer_pending(all->overdue, NULL))
        (void)evtimer_add(all->overdue, &((struct timeval){ .tv_usec = (suseconds_t)ROUND_OVERDUE_MS * 1000 }));
}

/* The end of this turn makes the offer again. */
static void on_overdue(evutil_socket_t fd, short events, void *worker)
{
    (void)fd;
    (void)events;
    worker_awake(worker);
}

static void on_delay_over(evutil_socket_t fd, short events, void *arg)
{
    struct log_channels *all = arg;

    (void)fd;
    (void)events;
    worker_awake(all->in_rounds);
    all->delay_is_over = true;
}

/* libevent's own timers are too coarse. The event is edge-triggered, so the descriptor is never read. */
static struct event *delay_timer_new(struct log_channels *all)
{
    int           fd = timerfd_create(CLOCK_MONOTONIC, TFD_NONBLOCK | TFD_CLOEXEC);
    struct event *timer;

    if (fd < 0)
        return NULL;
    timer = event_new(all->in_rounds->base, fd, EV_READ | EV_ET | EV_PERSIST, on_delay_over, all);
    if (!timer)
        abort();    /* out of memory */
    (void)event_add(timer, NULL);
    return timer;
}

static void delay_timer_free(struct event *timer)
{
    int fd;

    if (!timer)
        return;
    fd = event_get_fd(timer);
    event_free(timer);
    (void)close(fd);
}

void log_channels_join_rounds(struct log_channels *all, struct worker *w)
{
    all->in_rounds = w;
    all->delay_timer = delay_timer_new(all);
    all->overdue = evtimer_new(w->base, on_overdue, w);
    if (!all->overdue)
        abort();    /* out of memory */
}

void log_channels_leave_rounds(struct log_channels *all)
{
    if (!all->in_rounds)
        return;
    withdraw_offer(all);
    count_as_outstanding(all, false);
    event_free(all->overdue);
    delay_timer_free(all->delay_timer);
    all->in_rounds = NULL;
}

/* ---- filling ---- */

static void batch_begin(struct log_channel *ch)
{
    struct batch *b = mem_zalloc(sizeof(*b));

    b->channel = ch;
    b->number = ++ch->number;    /* in the order of batches, and none is dropped once begun */
    b->begun_ns = clock_monotonic_ns();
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

    withdraw_offer(ch->all);
    b = ch->last;
    if (!b || b->count == BATCH_ITEMS || (b->count > 0 && buffer_len(&b->request.commands) + bytes > BATCH_BYTES))
        batch_begin(ch);
    return ch->last;
}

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

static void add_to_batch(struct log_channel *ch, const struct pub_item *item, struct batch_item entry)
{
    size_t        bytes = stored_size(&item->message) + item->lanes.len + item->lane_record.len;
    struct batch *b = batch_with_room(ch, bytes);
    size_t        before = buffer_len(&b->request.commands);

    pub_add(&b->request.commands, item);
    entry.len = (uint32_t)(buffer_len(&b->request.commands) - before);
    b->bytes += entry.len;
    ch->all->bytes += entry.len;
    if (b->count == b->capacity) {
        b->capacity = b->capacity ? b->capacity * 2 : 4;
        b->items = mem_realloc(b->items, b->capacity * sizeof(*b->items));
    }
    b->items[b->count++] = entry;
    mark_filled(ch);
}

/* ---- lane records whose payload goes ahead in parts ---- */

static struct view topic_of_item(const struct pub_item *item)
{
    struct cursor      c = cursor_of(item->lane_record);
    struct lane_record r;

    if (item->lanes.len == 0)
        return item->message.topic;
    return lane_record_next(&c, &r) ? r.topic : VIEW_NONE;
}

static struct pub_item decode_waiting(const struct waiting_item *waiting)
{
    struct cursor   c = cursor_of(buffer_view(&waiting->encoded));
    struct pub_item item;

    if (!pub_next(&c, &item))
        abort();    /* hold_item() has encoded it */
    return item;
}

static struct waiting_item *hold_item(struct log_channel *ch, const struct pub_item *item, struct batch_item entry)
{
    struct waiting_item *waiting = mem_alloc(sizeof(*waiting));
    struct pub_item      copy;

    *waiting = (struct waiting_item){ .channel = ch, .stream = item->stream, .entry = entry };
    pub_add(&waiting->encoded, item);
    copy = decode_waiting(waiting);
    waiting->topic = topic_of_item(&copy);
    ch->all->bytes += buffer_len(&waiting->encoded);
    list_push_back(&ch->held, &waiting->link);
    return waiting;
}

/* A topic keeps its order, which also keeps a QoS 2 receipt behind the lane record that checks it. A stream does too, because of
 * its high-water mark. Everything else passes the upload. */
static bool follows_held_item(struct log_channel *ch, const struct pub_item *item)
{
    struct view topic = topic_of_item(item);

    LIST_FOREACH(n, &ch->held) {
        const struct waiting_item *waiting = NODE_OWNER(n, struct waiting_item, link);

        if ((item->stream && item->stream == waiting->stream) || (topic.len > 0 && view_eq(topic, waiting->topic)))
            return true;
    }
    return false;
}

static void add_item(struct log_channel *ch, const struct pub_item *item, struct batch_item entry)
{
    if (UNLIKELY(!list_empty(&ch->held)) && follows_held_item(ch, item))
        (void)hold_item(ch, item, entry);
    else
        add_to_batch(ch, item, entry);
}

static void release_item(struct log_channel *ch, struct waiting_item *waiting)
{
    struct pub_item    item = decode_waiting(waiting);
    struct cursor      c = cursor_of(item.lane_record);
    struct buffer      with_blob = { 0 };
    struct lane_record r;

    if (waiting->blob && lane_record_next(&c, &r)) {
        r.blob = waiting->blob;
        lane_record_put(&with_blob, &r);
        item.lane_record = buffer_view(&with_blob);
    }
    ch->all->bytes -= buffer_len(&waiting->encoded);
    add_to_batch(ch, &item, waiting->entry);
    buffer_fini(&with_blob);
    waiting_item_free(waiting);
}

static void on_lane_payload_uploaded(void *arg, struct worker *w, struct blob_ref blob)
{
    struct waiting_item *waiting = arg;
    struct log_channel  *ch = waiting->channel;

    (void)w;
    message_unref(waiting->uploading);
    waiting->uploading = NULL;
    waiting->blob = blob.blob;
    if (!ch)
        waiting_item_free(waiting);
    else if (blob.size == 0)    /* the node stops */
        abandon_held_items(ch);
    while (ch && !list_empty(&ch->held) && !NODE_OWNER(ch->held.head.next, struct waiting_item, link)->uploading)
        release_item(ch, NODE_OWNER(list_pop_front(&ch->held), struct waiting_item, link));
}

/* ---- payloads that go ahead in parts ---- */

struct split_message {
    struct log_channel *channel;
    struct message     *message;
    struct pub_item     item;       /* points into it, */
    struct view         groups;     /* and here; owned */
    char *sender; /* and here */
    uint32_t            props_len;  /* of properties among the parts */
    struct batch_item   entry;
};

static void add_uploaded(void *arg, struct worker *w, struct blob_ref blob)
{
    struct split_message *split = arg;
    char                  room[BLOB_REF_MAX];
    (void)w;

    if (blob.size > 0) {
        blob.props_len = split->props_len;
        split->item.message.payload = blob_ref_put(blob, room);
        split->item.message.flags |= STORED_BLOB;
        split->entry.in_parts = true;
        add_item(split->channel, &split->item, split->entry);
    } else {
        abandon_item(&split->entry);
    }
    message_unref(split->message);
    free((char *)(uintptr_t)split->groups.p);
    free(split->sender);
    free(split);
}

static void upload(struct log_channel *ch, struct message *m, const struct log_publish *p, const struct pub_item *item,
                   struct batch_item entry)
{
    struct split_message *split = mem_alloc(sizeof(*split));
    struct view           bytes = message_payload(m);

    *split = (struct split_message){ .channel = ch,
                                     .message = message_ref(m),
                                     .item = *item,
                                     .groups = { mem_strndup(item->groups), item->groups.len },
                                     .entry = entry };
    split->item.groups = split->groups;
    split->sender = mem_strndup(item->message.sender);
    split->item.message.sender.p = split->sender;
    if (item->stream) {    /* what follows overtakes it, so it has a high-water mark of its own */
        split->item.stream = hash_mix(item->stream, 0x9e3779b97f4a7c15u + (uint16_t)item->position) | 1;
        ch->worker->replay.is_uploading = true;
    }
    if (props_go_along(m)) {    /* they lie behind the payload */
        split->props_len = m->props_len;
        split->item.message.props = VIEW_NONE;
        bytes.len += m->props_len;
    }
    log_upload_start(ch->worker, &(struct upload_options){ .shard = ch->shard,
                                                           .sent_again = p->ack != NULL,
                                                           .payload = bytes,
                                                           .publisher = p->session ? p->session->connection : NULL,
                                                           .done = add_uploaded,
                                                           .arg = split });
}

/* ---- a message ---- */

static void annotate(struct log_channel *ch, const struct message *m, const struct log_publish *p,
                     struct stored_message *stored)
{
    struct view sender = collection_annotate(ch->worker, m, p->session, ch->shard);

    if (sender.p)
        stored->sender = sender;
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

    if (p->only_groups)
        item.flags |= PUB_ONLY_GROUPS;
    if (p->unretained && node_state_all_know(ch->worker->broker->state, LINK_FEATURE_UNRETAINED))
        item.message.flags |= STORED_UNRETAINED;
    if (p->replaces && node_state_all_know(ch->worker->broker->state, LINK_FEATURE_UNRETAINED))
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
        entry.asks = node_state_all_know(ch->worker->broker->state, LINK_FEATURE_TELLS_GROUPS);
        item.flags |= entry.asks ? PUB_ASKS_GROUPS : 0;
    }
    if (p->retained)
        entry.retained = message_ref(p->retained);
    if (UNLIKELY(!p->receipt_only && log_channel_splits(m)))
        upload(ch, m, p, &item, entry);
    else
        add_item(ch, &item, entry);
}

void log_channel_add_to_lanes(struct log_channel *ch, const struct pub_item *item, struct pending_ack *ack)
{
    struct pub_item marked = *item;

    assert(item->lanes.len > 0);
    if (UNLIKELY(item->stream))
        result_mark(&marked, ch->shard);
    add_item(ch, &marked, (struct batch_item){ .ack = ack });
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
    waiting = hold_item(ch, &marked, (struct batch_item){ .ack = ack, .in_parts = true });
    waiting->uploading = message_ref(m);
    log_upload_start(ch->worker, &(struct upload_options){ .shard = ch->shard,
                                                           .payload = message_payload(m),
                                                           .publisher = publisher,
                                                           .done = on_lane_payload_uploaded,
                                                           .arg = waiting });
}

void log_channels_flush(struct log_channels *all)
{
    struct node *n;

    if (all->in_rounds) {
        offer_batches(all);
        return;
    }
    list_splice_back(&all->filled, &all->deferred);
    while ((n = list_pop_front(&all->filled)) != NULL)
        flush(NODE_OWNER(n, struct log_channel, filled));
}

uint64_t log_channel_newest(const struct log_channel *ch)
{
    return ch->number;
}

bool log_channel_is_stored(const struct log_channel *ch, uint64_t number)
{
    return ch->stored >= number && ch->refused != number;
}
