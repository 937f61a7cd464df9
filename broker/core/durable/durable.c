/* durable.c - the shards of the node, and what its workers keep for them. */
#include "broker/core/durable/durable.h"

#include <stdlib.h>

#include "broker/core/broker.h"
#include "broker/core/delayed/delayed_fire.h"
#include "broker/core/durable/backlogs.h"
#include "broker/core/durable/copy_out.h"
#include "broker/core/durable/drops/ended_backlog.h"
#include "broker/core/durable/drops/offline_drops.h"
#include "broker/core/durable/drops/trimmed.h"
#include "broker/core/durable/durable_limits.h"
#include "broker/core/durable/durable_parts.h"
#include "broker/core/durable/durable_start.h"
#include "broker/core/durable/feed/arrival_order.h"
#include "broker/core/durable/feed/commit_rounds.h"
#include "broker/core/durable/feed/feed_reader.h"
#include "broker/core/durable/feed/log_upload.h"
#include "broker/core/durable/feed/pending_qos0.h"
#include "broker/core/durable/group/group_desk.h"
#include "broker/core/durable/group/log_group.h"
#include "broker/core/durable/interest/interest_far.h"
#include "broker/core/durable/session/cursor_repair.h"
#include "broker/core/durable/session/progress_steps.h"
#include "broker/core/durable/session/qos0_cutoff.h"
#include "broker/core/durable/session/qos0_late.h"
#include "broker/core/durable/session/session_far.h"
#include "broker/core/durable/session/will_order.h"
#include "broker/core/durable/session/window_messages.h"
#include "broker/core/durable/shard_far.h"
#include "broker/core/durable/shard_moves.h"
#include "broker/core/durable/stream/collection_upkeep.h"
#include "broker/core/durable/stream/stream_worker.h"
#include "broker/core/protocol/connection.h"
#include "broker/core/worker.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/os/container.h"
#include "broker/lib/base/os/store_clock.h"
#include "broker/store/durable_store.h"
#include "broker/store/node_state.h"
#include "cluster/consensus/cluster.h"
#include "cluster/membership/membership.h"
#include "storage/queue/queues.h"
#include "storage/shard/retained.h"
#include "storage/shard/shard.h"

enum {
    PROGRESS_BYTES = 4 * MIB,    /* delivered by a worker, and its sessions' progress is committed before its time */
    CUT_OFF_MS = 3000,           /* without a lease: it is no election */
};

void durable_post_state(struct durable *d, struct letter *l)
{
    cluster_post_state(d->cluster, l);
}

bool durable_hands_over(const struct durable *d)
{
    return d && d->membership;
}

struct queues *durable_queues(const struct durable *d, uint16_t shard)
{
    const struct shard *s = __atomic_load_n(&d->shards[shard], __ATOMIC_ACQUIRE);

    return s ? shard_queues(s) : NULL;
}

/* ---- workers ---- */

void durable_worker_start(struct worker *w)
{
    if (!w->broker->durable)
        return;
    w->durable = mem_zalloc(sizeof(*w->durable));
    w->durable->channels = mem_zalloc(w->broker->durable->placement.shards * sizeof(struct log_channel *));
    log_channels_init(&w->durable->all_channels);
    if (w->broker->durable->rounds)
        log_channels_join_rounds(&w->durable->all_channels, w);
    w->durable->progress = progress_steps_new(w, w->broker->durable->placement.shards);
    list_init(&w->durable->catching_up);
    list_init(&w->durable->handovers);
    list_init(&w->durable->finding_later);
    list_init(&w->durable->uploads);
    list_init(&w->durable->ended);
    list_init(&w->durable->reading_later);
    list_init(&w->durable->withheld);
    w->durable->horizon = NO_HORIZON;
    w->durable->streams = stream_worker_new(w);
}

static void forget_place(struct table_item *item)
{
    (void)item;    /* the group's */
}

static void free_filter(struct table_item *item)
{
    free(CONTAINER_OF(item, struct feed_filter, item));
}

void durable_worker_stop(struct worker *w)
{
    if (!w->durable)
        return;
    if (w->index == 0 && w->broker->durable->desks)
        group_desks_close(w->broker->durable->desks);
    stream_worker_stop(w);
    durable_requests_stop(w);
    durable_claims_stop(w);
    window_messages_stop(w);
    log_uploads_stop(w);
    ended_backlog_stop(w);
    qos0_late_worker_stop(w);
    while (list_pop_front(&w->durable->catching_up))    /* their answers are still to come */
        ;
    log_channels_leave_rounds(&w->durable->all_channels);
    for (unsigned i = 0; i < w->broker->durable->placement.shards; i++)
        log_channel_free(w->durable->channels[i]);
    free(w->durable->channels);
    table_drain(&w->durable->filters, free_filter);
    table_drain(&w->durable->groups, forget_place);
    group_progress_stop(w);
    buffer_fini(&w->durable->served);
    stream_worker_free(w->durable->streams);
    progress_steps_free(w->durable->progress);
    free(w->durable);
    w->durable = NULL;
}

/* A record has two bytes for their length. Who subscribes thousands of groups to one topic may see a message twice there,
 * in the moment in which a group comes into the log. */
void durable_note_served(struct worker *w, uint64_t group)
{
    if (w->durable && buffer_len(&w->durable->served) + 8 <= UINT16_MAX)
        put_le(&w->durable->served, group, 8);
}

struct view durable_take_served(struct worker *w)
{
    struct view served = w->durable ? buffer_view(&w->durable->served) : VIEW_NONE;

    if (served.len)
        buffer_clear(&w->durable->served);
    return served;
}

struct log_channel *durable_channel(struct worker *w, struct view topic)
{
    return durable_shard_channel(w, placement_topic(&w->broker->durable->placement, topic));
}

struct log_channel *durable_shard_channel(struct worker *w, uint16_t shard)
{
    if (!w->durable->channels[shard])
        w->durable->channels[shard] = log_channel_new(w, &w->durable->all_channels, shard);
    return w->durable->channels[shard];
}

/* Without a replica there may be no lease because the filters are not mirrored yet: then somebody leads, and takes proposals. */
bool durable_is_cut_off(const struct durable *d, uint16_t shard)
{
    return cluster_lease_lapsed_ms(d->cluster, shard) > FAILURE_TIMEOUT_MS(CUT_OFF_MS) &&
           (durable_has(d, shard) || cluster_leader(d->cluster, shard) == 0);
}

enum certainty durable_certainty(const struct worker *w, uint16_t shard)
{
    const struct durable *d = w->broker->durable;

    if (cluster_lease_lapsed_ms(d->cluster, shard) == 0)
        return CERTAIN;
    return w->conf->durable_sessions.unsure == CONF_UNSURE_ACCEPT && durable_is_cut_off(d, shard) ? UNSURE_ACCEPTED
                                                                                                  : UNSURE;
}

/* Who published before the node knew that it is cut off is not told later than the others. */
static void accept_unsure(struct worker *w)
{
    for (uint16_t i = 0; i < w->broker->durable->placement.shards; i++) {
        if (w->durable->channels[i] && durable_certainty(w, i) == UNSURE_ACCEPTED)
            log_channel_accept(w->durable->channels[i]);
    }
}

void durable_turn_end(struct worker *w)
{
    struct durable_worker *dw = w->durable;

    if (!dw)
        return;
    if (dw->fed_bytes >= PROGRESS_BYTES)    /* what is acknowledged leaves memory before a checkpoint writes it */
        progress_steps_flush(dw->progress);
    log_channels_flush(&dw->all_channels);
}

bool durable_has_unproposed(const struct worker *w)
{
    return w->durable && !list_empty(&w->durable->all_channels.filled);
}

enum { PARKED_BYTES_MIN = 2 * MIB, PARKED_PARTS_OF_ROOM = 8 };

/* What the workers have taken must still be written when a volume has reached its reserve, so they take less the nearer it is. */
static atomic_size_t parked_bytes_max = DURABLE_PARKED_MAX;

static void note_room(void *least_bytes, const struct member_node *node)
{
    if (node->up && !node->is_self && !node->replicant)
        *(uint64_t *)least_bytes = min_u64(*(uint64_t *)least_bytes, node->health.space.room_bytes);
}

static void fit_parked_bytes_to_room(const struct durable *d)
{
    uint64_t room_bytes = disk_reserve_account(&d->disk->reserve).room_bytes, share;

    if (d->membership)
        membership_each(d->membership, note_room, &room_bytes);
    share = room_bytes / PARKED_PARTS_OF_ROOM / d->broker->worker_count;
    atomic_store(&parked_bytes_max, (size_t)max_u64(PARKED_BYTES_MIN, min_u64(DURABLE_PARKED_MAX, share)));
}

bool durable_is_behind(const struct worker *w)
{
    size_t bytes_max = atomic_load_explicit(&parked_bytes_max, memory_order_relaxed);

    return w->parked_bytes > bytes_max || (w->durable && w->durable->all_channels.bytes > bytes_max);
}

/* Before too much waits, and nobody is read: a node that is cut off goes on to serve QoS 0. */
static void shed(struct worker *w)
{
    if (LIKELY(!w->sent_away) || w->durable->all_channels.bytes <= atomic_load(&parked_bytes_max) / 2)
        return;
    w->sent_away = false;
    for (uint16_t i = 0; i < w->broker->durable->placement.shards; i++) {
        if (w->durable->channels[i])
            log_channel_shed(w->durable->channels[i]);
    }
}

/* ---- a volume that is nearly full ---- */

bool durable_is_full(struct worker *w)
{
    const struct durable *d = w->broker->durable;

    return w->durable &&
           UNLIKELY(durable_store_is_full(d->disk) || atomic_load_explicit(&d->full_shards, memory_order_relaxed) != 0);
}

/* Sessions that wait for room for a big message, for overdue reads, or for the horizon. */
static void read_later(struct worker *w)
{
    struct list sessions;

    list_init(&sessions);
    list_splice_back(&sessions, &w->durable->reading_later);
    while (!list_empty(&sessions)) {
        struct durable_session *ds = NODE_OWNER(list_pop_front(&sessions), struct durable_session, later);

        cursors_retry_reads(ds);
        durable_pump(ds->session);
    }
}

void durable_set_horizon(struct worker *w, uint64_t horizon)
{
    struct durable_worker *dw = w->durable;

    dw->horizon = horizon;
    if (!dw->awaits_horizon)
        return;
    dw->awaits_horizon = false;
    read_later(w);
}

void durable_tick(struct worker *w)
{
    if (!w->durable)
        return;
    durable_requests_retry(w);
    progress_steps_tick(w->durable->progress);
    shed(w);
    read_later(w);
    if (w->durable->awaits_horizon)    /* the state thread gives up on a late shard when it has a turn */
        log_feed_tick(w->broker->durable->feed);
    cursors_withheld_tick(w);
    if (w->broker->durable->membership) {
        durable_claims_tick(w);
        accept_unsure(w);
    }
    log_groups_tick(w);
    group_progress_tick(w);
    stream_worker_tick(w);
    if (w->index != 0)
        return;
    fit_parked_bytes_to_room(w->broker->durable);
    durable_begin_floors(w);
    delayed_fire_tick(w);
    durable_limits_tick(w);
    copy_out_tick(w);
    offline_drops_tick(w->broker->durable->offline_drops, w);
    trimmed_tick(w->broker->durable->trimmed);
    durable_away_tick(w);
    durable_audit_tick(w->broker->durable->audit, w);
    if (w->broker->durable->membership) {
        far_tick(w->broker->durable->far);
        log_feed_tick(w->broker->durable->feed);
        durable_nodes_tick(w);
        qos0_cutoff_tick(w);
        will_order_tick(w->broker->durable);
        durable_counts_tick(w);
        shard_moves_tick(w->broker->durable->moves);
        group_desks_tick(w->broker->durable->desks, w);
    }
}

static void on_leading(void *context, uint16_t group, bool leads)
{
    struct durable *d = context;
    (void)leads;

    if (d->desks && group < d->placement.shards)
        group_desks_leading(d->desks, group);
}

static void propose_clock(struct worker *w, void *shard)
{
    struct durable_request *r = durable_request_new((uint16_t)(uintptr_t)shard, NULL);

    clock_put(durable_command(r));
    durable_propose(w, r);
}

static void on_idle(void *context, uint16_t group)
{
    struct durable *d = context;

    if (atomic_load_explicit(&d->serving, memory_order_acquire) && group < d->placement.shards)
        worker_call(d->broker->workers[0], propose_clock, (void *)(uintptr_t)group);    /* asked again, if need be */
}

static void on_wanted(void *context, uint16_t group)
{
    struct durable *d = context;

    if (d->moves && group < d->placement.shards)
        shard_moves_wanted(d->moves, group);
}

static void on_caught_up(void *context, uint16_t group)
{
    struct durable *d = context;

    shard_moves_caught_up(d->moves, group);
}

static void on_departs(void *context, uint16_t group, enum cluster_departure step)
{
    struct durable *d = context;

    if (d->moves && group < d->placement.shards)
        shard_moves_departs(d->moves, group, step);
}

static void on_applied(void *context)
{
    struct durable *d = context;

    far_turn_end(d->far);
    log_feed_turn_end(d->feed);
    interest_far_turn_end(d->interest);
}

static void on_beat(void *context)
{
    struct durable *d = context;

    interest_far_beat(d->interest);
}

static void on_stopping(void *context)
{
    struct durable *d = context;

    far_stop(d->far);
}

/* ---- start ---- */

/* The time of day less the monotonic clock, when the shards were opened. */
static int64_t opened_offset_ms;

static int64_t unix_offset_ms(void)
{
    return (int64_t)(store_clock_ms() - clock_monotonic_ms());
}

struct retained_reload {
    struct letter   letter;
    struct durable *durable;
};

static void open_retained_reload(struct letter *l, void *owner)
{
    struct retained_reload *r = CONTAINER_OF(l, struct retained_reload, letter);

    (void)owner;
    for (uint16_t i = 0; i < r->durable->placement.shards; i++) {
        if (durable_has(r->durable, i))
            (void)!retained_tell_all(r->durable->shards[i]);    /* a damaged row is logged */
    }
    free(r);
}

/* Retained messages were loaded before this node could compare its clock with others. If it was wrong, so is their expiry. */
static void reload_retained_if_clock_was_wrong(struct durable *d)
{
    enum { TOLERANCE_MS = 1000 };
    struct retained_reload *r;

    if (llabs(unix_offset_ms() - opened_offset_ms) <= TOLERANCE_MS)
        return;
    r = mem_alloc(sizeof(*r));
    *r = (struct retained_reload){ .letter.open = open_retained_reload, .durable = d };
    durable_post_state(d, &r->letter);
}

static bool open_shards(struct durable *d)
{
    opened_offset_ms = unix_offset_ms();
    d->shards = mem_zalloc(d->placement.shards * sizeof(struct shard *));
    d->compared_with = mem_zalloc(d->placement.shards * sizeof(*d->compared_with));
    d->counts = mem_zalloc(d->placement.shards * sizeof(*d->counts));
    d->subscribing = mem_zalloc(d->placement.shards * sizeof(*d->subscribing));
    d->next_due_ms = mem_alloc(d->placement.shards * sizeof(*d->next_due_ms));
    d->next_round_s = mem_zalloc(d->placement.shards * sizeof(*d->next_round_s));
    d->next_session_ms = mem_alloc(d->placement.shards * sizeof(*d->next_session_ms));
    for (uint16_t i = 0; i < d->placement.shards; i++) {
        atomic_init(&d->next_due_ms[i], UINT64_MAX);
        atomic_init(&d->next_session_ms[i], UINT64_MAX);
    }
    for (uint16_t i = 0; i < d->placement.shards; i++) {
        struct shard_options o = { .group = i,
                                   .placement = d->placement,
                                   .events = &durable_shard_events,
                                   .client_events = &durable_client_events,
                                   .owner = d,
                                   .reply = cluster_state_mailbox(d->cluster),
                                   .restore_memory = container_memory_share(32, 32 * MIB) };

        if (!node_state_has_shard(d->broker->state, i))
            continue;
        d->shards[i] = shard_open(d->disk->state, &o);
        if (!d->shards[i])
            return false;
    }
    return true;
}

/* Retained messages may outgrow memory at any time, and are then found on disk: a thread may wait for it. */
static bool start_retained_reader(struct durable *d)
{
    const struct conf_retainer_backend *conf = &d->broker->conf->retainer.backend;

    if (conf->storage_type == CONF_RETAINER_RAM)
        return true;
    d->retained_reader = feed_reader_new();
    return d->retained_reader != NULL;
}

/* A node that is new in its cluster hears only now which shards it has, and how topics are placed. The shards are empty. */
static void on_formed(void *context)
{
    struct durable    *d = context;
    struct node_state *n = d->broker->state;

    d->placement.is_spread = d->disk->node.is_spread;
    for (uint16_t i = 0; i < d->placement.shards; i++) {
        if (!durable_has(d, i) || node_state_has_shard(n, i))
            continue;
        shard_close(d->shards[i]);
        d->shards[i] = NULL;
        n->machines[i] = NULL;
        interest_far_want(d->interest, i);
    }
    if (!n->membership || !n->replicas || n->replicant)
        return;
    interest_far_prepare(d->interest);
    d->moves = shard_moves_new(d);
}

struct durable *durable_open(struct broker *b)
{
    struct node_state *n = b->state;
    struct durable    *d = mem_zalloc(sizeof(*d));

    d->broker = b;
    d->audit = durable_audit_new(d);
    d->offline_drops = offline_drops_new(d);
    d->trimmed = trimmed_new();
    d->wills = will_order_new();
    d->incarnation = n->incarnation;
    d->membership = n->membership;
    d->rounds = d->membership ? NULL : commit_rounds_new(TOPIC_WORKERS_MAX);
    d->arrivals = d->membership ? NULL : arrival_order_new();
    d->cluster = n->cluster;
    d->disk = n->disk;
    d->site = d->disk->node.site;
    d->retains = b->conf->retainer.backend.storage_type == CONF_RETAINER_DISC;
    d->placement = (struct placement){ .shards = d->disk->node.shards,
                                       .levels = d->disk->node.levels,
                                       .is_spread = d->disk->node.is_spread };
    d->pending_qos0 = pending_qos0_new(b->worker_count, d->placement.shards);
    d->upkeep = collection_upkeep_new(d);
    d->backlogs = backlogs_new(d);
    d->far = far_asks_new(d, d->membership ? membership_links(d->membership) : NULL);
    d->feed = log_feed_new(d);
    if (d->membership) {
        d->desks = group_desks_new(d);
        session_far_listen(d);
    }
    if (!d->feed || !start_retained_reader(d) || !open_shards(d)) {
        durable_close(d);
        return NULL;
    }
    if (d->membership)
        d->interest = interest_far_new(d, membership_links(d->membership));
    for (unsigned i = 0; i < d->placement.shards; i++)
        n->machines[i] = durable_has(d, (uint16_t)i) ? shard_machine(d->shards[i]) : NULL;
    n->applied = on_applied;
    n->leading = on_leading;
    n->idle = on_idle;
    n->stopping = on_stopping;
    n->beat = on_beat;
    n->formed = on_formed;
    n->wanted = on_wanted;
    n->caught_up = on_caught_up;
    n->departs = on_departs;
    n->context = d;
    return d;
}

enum status durable_ready(struct durable *d)
{
    reload_retained_if_clock_was_wrong(d);
    if (!d->membership && d->disk->was_damaged)
        cursor_repair_run(d);
    return durable_begin_running(d);
}

/* ---- stop ---- */

bool durable_drained(const struct durable *d)
{
    return atomic_load_explicit(&d->outstanding, memory_order_relaxed) == 0;
}

void durable_stop(struct durable *d)
{
    if (!d)
        return;
    feed_reader_free(d->retained_reader);
    d->retained_reader = NULL;
    log_feed_stop(d->feed);
}

void durable_close(struct durable *d)
{
    if (!d)
        return;
    durable_start_free(d);
    shard_moves_free(d->moves);
    for (unsigned i = 0; d->shards && i < d->placement.shards; i++) {
        if (!d->shards[i])
            continue;
        if (MEM_FREED_AT_EXIT)
            shard_forget_filters(d->shards[i]);
        shard_close(d->shards[i]);
    }
    free(d->shards);
    free(d->next_due_ms);
    free(d->next_round_s);
    free(d->subscribing);
    free(d->counts);
    free(d->next_session_ms);
    durable_nodes_free(d);
    durable_audit_free(d->audit);
    backlogs_free(d->backlogs);
    collection_upkeep_free(d->upkeep);
    offline_drops_free(d->offline_drops);
    trimmed_free(d->trimmed);
    will_order_free(d->wills);
    commit_rounds_free(d->rounds);
    arrival_order_free(d->arrivals);
    pending_qos0_free(d->pending_qos0);
    feed_reader_free(d->retained_reader);
    interest_far_free(d->interest);    /* tells the desks of groups that go with it */
    group_desks_free(d->desks);
    log_feed_free(d->feed);
    far_asks_free(d->far);
    free(d);
}
