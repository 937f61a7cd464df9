/* sink.c - sinks by name, and whether they are full. */
#include "bridge/queue/sink.h"

#include <pthread.h>
#include <stdlib.h>

#include "bridge/queue/disk_share.h"
#include "bridge/queue/replication.h"
#include "bridge/queue/sink_loss.h"
#include "broker/core/broker.h"
#include "broker/core/node/edge_disk.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/name_map.h"
#include "broker/store/durable_store.h"
#include "broker/store/node_state.h"
#include "cluster/consensus/cluster.h"
#include "cluster/membership/membership.h"

static struct {
    pthread_mutex_t lock;
    struct sink    *first;      /* GUARDED_BY(lock) */
    struct name_map by_id;      /* GUARDED_BY(lock); their addresses */
    struct broker  *broker;
    struct queues  *queues;
    struct cluster *cluster;
    atomic_uint     holding;    /* sinks that are full */
    atomic_bool     auto_isolates;
    struct durable_store *disk;
} all = { .lock = PTHREAD_MUTEX_INITIALIZER };

static struct sink *first(void)
{
    struct sink *s;

    (void)pthread_mutex_lock(&all.lock);
    s = all.first;
    (void)pthread_mutex_unlock(&all.lock);
    return s;    /* they stay, and new ones come first */
}

struct sink *sink_find(struct view id)
{
    struct sink *s;

    (void)pthread_mutex_lock(&all.lock);
    s = (struct sink *)(uintptr_t)name_map_get(&all.by_id, id);
    (void)pthread_mutex_unlock(&all.lock);
    return s && !s->is_rule_input ? s : NULL;
}

void sink_note_target(struct view id, bool is_reachable)
{
    struct sink *s = sink_find(id);

    if (s)
        atomic_store(&s->is_unreachable, !is_reachable);
}

static struct sender_sample sample_sender(struct sink *s)
{
    return (struct sender_sample){
        .has_backlog = cluster_leads(all.cluster, s->address.group) && sink_backlog(s).waiting > 0,
        .is_unreachable = atomic_load(&s->is_unreachable),
        .settled = atomic_load(&s->success) + atomic_load(&s->failed),
        .retried = atomic_load(&s->retried) + atomic_load(&s->aggregated_upload_failure),
    };
}

/* The leader of a shard sends its queues. */
static void avoid_failing_shards(void)
{
    struct membership  *membership = sinks_broker() ? sinks_broker()->state->membership : NULL;
    struct health_shuns shuns = { 0 };

    for (struct sink *s = first(); membership && s; s = s->next) {
        enum sender_verdict verdict;

        if (s->is_rule_input || !atomic_load(&s->in_service) || !atomic_load(&s->replicates))
            continue;
        verdict = sender_fitness_judge(&s->fitness, sample_sender(s), clock_monotonic_ms());
        if (verdict != SENDER_FIT)
            shuns.avoided |= health_group_bit(s->address.group);
        if (verdict == SENDER_HANDS_OVER)
            shuns.to_give_up |= health_group_bit(s->address.group);
    }
    if (membership)
        membership_set_shuns(membership, shuns);
}

static uint64_t bytes_on_disk(const struct queue *q)
{
    return atomic_load(&q->bytes) + atomic_load(&q->failed) * atomic_load(&q->failed_size);
}

/* What the queue has on this node's disk beyond the limit to which it goes back. */
static uint64_t excess_bytes(struct sink *s)
{
    uint64_t            limit = atomic_load(&s->short_disk_bytes);
    const struct queue *q = limit > 0 && s->queue ? sink_filling_queue(s) : NULL;
    uint64_t            bytes = q && q != &s->address ? atomic_load(&q->bytes) : 0;

    return bytes - min_u64(bytes, limit);
}

void sinks_sample(void)
{
    uint64_t excess = 0;

    disk_share_sample(sinks_broker() ? sinks_broker()->state->membership : NULL);
    avoid_failing_shards();
    replication_find_queues();
    for (struct sink *s = first(); s; s = s->next) {
        replication_sample(s);
        if (s->queue && !queue_is_of_failed_inputs(view_of(s->id)))
            disk_share_note_queue(bytes_on_disk(sink_filling_queue(s)));
        pace_sample(&s->pace, atomic_load_explicit(&s->matched, memory_order_relaxed));
        sink_weigh(s);    /* also one that nobody empties any more */
        excess += excess_bytes(s);
    }
    if (all.disk)
        disk_reserve_note_excess(&all.disk->reserve, ELASTIC_EDGE_NODE, excess);
}

/* IoT Hub allows one connection per identity, and actions share identities, so one node has to send for all of them. */
uint16_t sinks_shard_of(const char *id)
{
    struct queue address;

    queue_init_address(&address, view_starts_with(view_of(id), VIEW("azure_iot_hub:")) ? "azure_iot_hub" : id,
                       all.disk->node.shards);
    return address.group;
}

static void attach_queues(struct sink *s)
{
    s->queue = queues_get(all.queues, view_of(s->id));
    queue_init_address(&s->address, s->id, all.disk->node.shards);
    s->address.group = sinks_shard_of(s->id);
}

struct sink *sink_of(struct view id)
{
    struct sink *s;

    (void)pthread_mutex_lock(&all.lock);
    s = (struct sink *)(uintptr_t)name_map_get(&all.by_id, id);
    if (!s) {
        s = mem_zalloc(sizeof(*s));
        s->id = mem_strndup(id);
        s->is_rule_input = queue_is_of_rule(id);
        if (all.queues)
            attach_queues(s);
        atomic_init(&s->max_records, UINT64_MAX);
        atomic_init(&s->max_bytes, UINT64_MAX);
        atomic_init(&s->stall_alarm_ms, SINK_STALL_ALARM_MS);
        atomic_init(&s->age_alarm_ms, SINK_AGE_ALARM_MS);
        s->next = all.first;
        all.first = s;
        name_map_put(&all.by_id, id)->value = (uintptr_t)s;
    }
    (void)pthread_mutex_unlock(&all.lock);
    return s;
}

void sinks_follow_conf(const struct conf *conf)
{
    if (all.broker)
        atomic_store(&all.auto_isolates, edge_disk_isolates_queues(all.broker, conf));
}

void sinks_attach(struct broker *b)
{
    all.broker = b;
    sinks_follow_conf(b->conf);
    all.queues = b->state->queues;
    all.cluster = b->state->cluster;
    all.disk = b->state->disk;
    for (struct sink *s = all.first; s; s = s->next)
        attach_queues(s);
}

struct broker *sinks_broker(void)
{
    return all.broker;
}

struct cluster *sinks_cluster(void)
{
    return all.cluster;
}

struct queues *sinks_queues(void)
{
    return all.queues;
}

static void visit_sinks(bool of_rules, void (*fn)(void *arg, struct sink *s), void *arg)
{
    for (struct sink *s = first(); s; s = s->next) {
        if (s->is_rule_input == of_rules)
            fn(arg, s);
    }
}

void sinks_each(void (*fn)(void *arg, struct sink *s), void *arg)
{
    visit_sinks(false, fn, arg);
}

void sinks_each_rule_input(void (*fn)(void *arg, struct sink *s), void *arg)
{
    visit_sinks(true, fn, arg);
}

void sinks_free(void)
{
    while (all.first) {
        struct sink *s = all.first;

        all.first = s->next;
        free((char *)(uintptr_t)s->id);
        free(s);
    }
    name_map_clear(&all.by_id);
    all.broker = NULL;
    all.queues = NULL;
    all.cluster = NULL;
    all.disk = NULL;
}

/* ---- room ---- */

static bool is_near(uint64_t n, uint64_t limit, unsigned percent)
{
    return limit != UINT64_MAX && n >= limit - limit / 100 * (100 - percent);
}

uint64_t sink_byte_limit(const struct sink *s)
{
    uint64_t ring_bytes = atomic_load_explicit(&s->ring_bytes, memory_order_relaxed);
    uint64_t short_disk_bytes = atomic_load_explicit(&s->short_disk_bytes, memory_order_relaxed);
    uint64_t max_bytes = atomic_load_explicit(&s->max_bytes, memory_order_relaxed);

    if (short_disk_bytes > 0 && all.disk && disk_share_limits_elastic(&all.disk->reserve))
        max_bytes = min_u64(max_bytes, short_disk_bytes);
    return min_u64(max_bytes, ring_bytes ? ring_bytes : UINT64_MAX);
}

static uint64_t size_with_incoming(const atomic_ullong *queued, struct sink_incoming *incoming)
{
    uint64_t amount = atomic_load(&incoming->amount), size = atomic_load(queued); /* in the order that misses none */

    return max_u64(size, min_u64(size + amount, atomic_load(&incoming->ceiling)));
}

static bool is_above(struct sink *s, unsigned percent)
{
    const struct queue *q = sink_filling_queue(s);

    return is_near(size_with_incoming(&q->waiting, &s->incoming_records),
                   atomic_load_explicit(&s->max_records, memory_order_relaxed), percent) ||
           is_near(size_with_incoming(&q->bytes, &s->incoming_bytes), sink_byte_limit(s), percent);
}

static void add_incoming(const atomic_ullong *queued, struct sink_incoming *incoming, uint64_t amount)
{
    static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER; /* no worker may overwrite what another has added */

    (void)pthread_mutex_lock(&lock);
    atomic_store(&incoming->ceiling, size_with_incoming(queued, incoming) + amount);
    (void)atomic_fetch_add(&incoming->amount, amount);
    (void)pthread_mutex_unlock(&lock);
}

bool sink_add_incoming(struct sink *s, size_t bytes)
{
    if (LIKELY(atomic_load(&s->max_records) == UINT64_MAX && atomic_load(&s->max_bytes) == UINT64_MAX))
        return false;
    add_incoming(&sink_filling_queue(s)->waiting, &s->incoming_records, 1);
    add_incoming(&sink_filling_queue(s)->bytes, &s->incoming_bytes, bytes);
    if (!atomic_load(&s->full) && is_above(s, 100))
        sink_weigh(s);
    return true;
}

void sink_remove_incoming(struct sink *s, size_t records, size_t bytes)
{
    if (LIKELY(records == 0))
        return;
    (void)atomic_fetch_sub(&s->incoming_records.amount, records);
    (void)atomic_fetch_sub(&s->incoming_bytes.amount, bytes);
}

bool sinks_disk_is_full(void)
{
    return all.disk && durable_store_is_full(all.disk);
}

static struct disk_share disk_of(const struct sink *s)
{
    return all.disk ? disk_share_of(&all.disk->reserve, atomic_load(&s->replicates)) : (struct disk_share){ 0 };
}

uint64_t sink_assured_bytes(const struct sink *s)
{
    struct disk_share disk = disk_of(s);

    return disk_share_is_tight(disk) ? disk.small_bytes : UINT64_MAX;
}

static void update_ring(struct sink *s)
{
    uint64_t before = atomic_load(&s->ring_bytes), ring_bytes = 0;

    if (all.disk && atomic_load(&s->overflow) == SINK_DROP_OLDEST && !sinks_disk_is_full())
        ring_bytes = disk_share_ring_bytes(disk_of(s), atomic_load(&sink_filling_queue(s)->bytes), before);
    if (ring_bytes != before)
        atomic_store(&s->ring_bytes, ring_bytes);
}

static bool is_out_of_disk(struct sink *s)
{
    if (sinks_disk_is_full() || sink_replicas_lack_disk(s))
        return true;
    return disk_share_stops(disk_of(s), bytes_on_disk(sink_filling_queue(s)), atomic_load(&s->lacks_space));
}

bool sink_local_queue_lacks_disk(struct sink *s)
{
    return sinks_disk_is_full() ||
           (all.disk && disk_share_stops(disk_share_of(&all.disk->reserve, false), bytes_on_disk(s->queue), false));
}

bool sink_is_blocked(struct sink *s)
{
    return is_out_of_disk(s) || sink_replicas_are_blocked(s);
}

bool sink_drops_events(struct sink *s)
{
    if (LIKELY(!atomic_load_explicit(&s->full, memory_order_relaxed)) ||
        !(disk_reserve_is_half_used(&all.disk->reserve) || sink_replicas_are_blocked(s)))
        return false;
    sink_count(&s->matched, 1);
    sink_report_loss(s, SINK_LOSS_EVENT, 1);
    return true;
}

static void update_fullness(struct sink *s)
{
    bool was = atomic_load(&s->full);
    bool in_service = atomic_load(&s->in_service);
    bool lacks_space = in_service && (is_out_of_disk(s) ||
                                      is_above(s, atomic_load(&s->lacks_space) ? 90 : 100)); /* it does not flap */
    bool is = lacks_space || (in_service && sink_replicas_are_blocked(s));

    if (lacks_space != atomic_load(&s->lacks_space))
        atomic_store(&s->lacks_space, lacks_space);
    if (was != is && atomic_compare_exchange_strong(&s->full, &was, is))
        (void)atomic_fetch_add(&all.holding, is ? 1u : -1u);
}

void sink_weigh(struct sink *s)
{
    update_ring(s);
    update_fullness(s);
}

bool sinks_hold_back(void)
{
    return atomic_load_explicit(&all.holding, memory_order_relaxed) > 0;
}

static enum sink_overflow overflow_of(const struct sink *s)
{
    enum sink_overflow overflow = atomic_load_explicit(&s->overflow, memory_order_relaxed);

    if (overflow != SINK_AUTO)
        return overflow;
    return atomic_load(&all.auto_isolates) ? SINK_ISOLATE : SINK_BACKPRESSURE;
}

/* An election ends soon, and costs no record: publishers wait for it. */
enum sink_room sink_room(struct sink *s)
{
    if (!atomic_load_explicit(&s->in_service, memory_order_relaxed))
        return SINK_TAKES_NOTHING;
    if (atomic_load_explicit(&s->lacks_space, memory_order_relaxed))
        sink_weigh(s);    /* publishers that have waited for the disk come back as soon as it has room */
    if (!atomic_load_explicit(&s->full, memory_order_relaxed))
        return SINK_HAS_ROOM;
    switch (overflow_of(s)) {
    case SINK_DROP_NEW:    return SINK_TAKES_NOTHING;
    case SINK_DROP_OLDEST: return sink_is_blocked(s) ? SINK_TAKES_NOTHING : SINK_HAS_ROOM;
    case SINK_ISOLATE:     return atomic_load(&s->lacks_space) ? SINK_IS_ISOLATED : SINK_REFUSES;
    default:               return SINK_REFUSES;
    }
}

bool sink_holds_back(struct sink *s)
{
    if (sink_room(s) < SINK_IS_ISOLATED)
        return false;
    sink_count(&s->held_back, 1);
    return true;
}
