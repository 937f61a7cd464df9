/* durable_limits.c - retention and quota of the log. */
#include "broker/core/durable/durable_limits.h"

#include <stdlib.h>

#include "broker/core/broker.h"
#include "broker/core/durable/backlogs.h"
#include "broker/core/durable/drops/unread_trims.h"
#include "broker/core/durable/durable_parts.h"
#include "broker/core/durable/session/session_far.h"
#include "broker/core/durable/stream/collection.h"
#include "broker/core/node/deletion_guard.h"
#include "broker/core/node/edge_disk.h"
#include "broker/core/node/health.h"
#include "broker/core/worker.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/metrics.h"
#include "broker/lib/base/os/store_clock.h"
#include "broker/lib/base/text/log_refusals.h"
#include "broker/store/durable_store.h"
#include "broker/store/node_state.h"
#include "cluster/consensus/cluster.h"
#include "storage/shard/collection/collection_reading.h"
#include "storage/shard/limits.h"
#include "storage/shard/relimit.h"
#include "storage/shard/shard.h"

enum {
    WARN_AT = 70,             /* percent of the quota */
    TRIM_BYTES = 256 * KIB,   /* of one command; the rest comes a second later */
    CLOCK_EVERY_S = 60,
    VOLUMES_ASKED = 32,       /* remote shards, each second */
    RETURN_MS = 3600000,
};

/* ---- configuration ---- */

uint32_t durable_max_queue_len(const struct conf_zone *zone)
{
    uint32_t own = zone->durable_sessions.max_queue_len;
    uint64_t largest;

    if (LIKELY(own == CONF_INFINITY_U32) || own == 0)
        return 0;
    largest = deletion_limit("durable_sessions.max_queue_len", zone->name, own);
    return largest > UINT32_MAX ? 0 : (uint32_t)largest;
}

uint32_t durable_enforced_queue_len(const struct session *s)
{
    static _Thread_local struct cached_limit {
        const struct conf_zone *zone;
        uint32_t                own, at_s, limit;
    } cached;
    uint32_t own = s->zone->durable_sessions.max_queue_len, now_s = s->worker->now_s;

    if (LIKELY(own == CONF_INFINITY_U32))
        return 0;
    if (cached.zone != s->zone || cached.own != own || cached.at_s != now_s)
        cached = (struct cached_limit){ s->zone, own, now_s, deletion_limits_are_known() ? durable_max_queue_len(s->zone) : 0 };
    return cached.limit;
}

/* Of all zones; 0: none has a limit. */
static uint32_t shortest_queue_len(const struct conf *conf)
{
    uint32_t shortest = 0;

    for (size_t i = 0; i < conf->zones_count; i++) {
        uint32_t len = durable_max_queue_len(&conf->zones[i]);

        if (len > 0 && (shortest == 0 || len < shortest))
            shortest = len;
    }
    return shortest;
}

const struct conf_zone *durable_stored_zone(const struct conf *conf, struct view attributes)
{
    char                   *name = mem_strndup(session_attributes_get(attributes).zone);
    const struct conf_zone *zone = conf_zone_find(conf, name);

    free(name);
    return zone;
}

uint32_t durable_stored_queue_limit(const struct conf *conf, struct view attributes)
{
    return durable_max_queue_len(durable_stored_zone(conf, attributes));
}

enum session_drop durable_drop_of_trim(enum trim_reason why)
{
    return why == TRIM_RETENTION ? DROP_RETENTION : why == TRIM_QUOTA ? DROP_QUOTA : DROP_QUEUE_FULL;
}

/* An index is shared by sessions of all zones. */
static uint64_t longest_period_ms(const struct conf *conf, uint64_t auto_ms)
{
    uint64_t longest_ms = 0;

    for (size_t i = 0; i < conf->zones_count; i++) {
        uint64_t period_ms = conf->zones[i].durable_sessions.message_retention_period;

        longest_ms = max_u64(longest_ms, period_ms == CONF_AUTO_LIMIT ? auto_ms : period_ms);
    }
    return longest_ms;
}

uint64_t durable_retention_ms(const struct conf *conf)
{
    return longest_period_ms(conf, UINT64_MAX);
}

uint64_t durable_protected_age_ms(const struct conf *conf)
{
    enum { DAY_MS = 86400000 };

    return conf->durable_sessions.overflow == CONF_SESSIONS_REJECT_NEW ? UINT64_MAX : longest_period_ms(conf, DAY_MS);
}

static uint64_t retention_ms_of(const struct conf *conf)
{
    return deletion_limit("durable_sessions.message_retention_period", NULL, durable_retention_ms(conf));
}

bool durable_limits_are_tight(const struct worker *w)
{
    enum { SHORT_RETENTION_MS = 60000, SMALL_QUOTA = 64 * MIB };
    const struct conf *conf = w->conf;

    return shortest_queue_len(conf) > 0 || retention_ms_of(conf) < SHORT_RETENTION_MS ||
           (conf->durable.storage_quota > 0 && conf->durable.storage_quota < SMALL_QUOTA) ||
           collections_count(w->broker, COLLECTION_QUEUE) > 0 ||
           disk_reserve_is_short(&w->broker->durable->disk->reserve);
}

/* ---- the volumes of nodes that hold the shards this node lacks ---- */

struct volume_question {
    struct far_question question;
    struct durable     *durable;
};

void session_answer_volume(struct far_asked *a, struct cursor *c)
{
    (void)c;
    put_le(&a->answer, durable_store_is_full(a->durable->disk), 1);
}

static void set_remote_full(struct durable *d, uint16_t shard, bool full)
{
    if (atomic_exchange_explicit(&d->counts[shard].volume_full, full, memory_order_relaxed) != full)
        atomic_fetch_add_explicit(&d->full_shards, full ? 1u : -1u, memory_order_relaxed);
}

static void on_volume_answer(struct far_question *question, struct worker *w)
{
    struct volume_question *q = CONTAINER_OF(question, struct volume_question, question);
    struct cursor           c = cursor_of(far_answered(question));

    (void)w;
    set_remote_full(q->durable, question->shard, read_le(&c, 1) != 0);
    atomic_store_explicit(&q->durable->counts[question->shard].volume_asked, false, memory_order_release);
    buffer_fini(&question->bytes);
    free(q);
}

/* The volume of a node without a shard never fills with that shard's messages, so its own reserve protects nothing. */
static void ask_remote_volumes(struct durable *d, uint32_t now_s)
{
    unsigned every_s = (d->placement.shards + VOLUMES_ASKED - 1u) / VOLUMES_ASKED;

    for (uint16_t t = 0; t < d->placement.shards; t++) {
        struct volume_question *q;

        if (durable_has(d, t)) {
            set_remote_full(d, t, false);
            continue;
        }
        if ((now_s + t) % every_s != 0 ||
            atomic_exchange_explicit(&d->counts[t].volume_asked, true, memory_order_acq_rel))
            continue;
        q = mem_zalloc(sizeof(*q));
        q->durable = d;
        session_ask_begin(&q->question, t, ASK_VOLUME, on_volume_answer);
        far_ask_from_state(d, &q->question);
    }
}

/* ---- a round ---- */

struct shard_round {
    struct buffer trims;         /* items of TRIM */
    struct buffer short_filters; /* items of RELIMIT */
    bool          waits;         /* for entry time to go on */
    bool          needs_entry;   /* a replica makes a checkpoint only when it applies an entry */
};

struct limits_round {
    struct letter       letter;
    struct durable     *durable;
    struct worker      *worker;
    uint64_t retention_ms;
    uint64_t protected_ms; /* older messages of offline sessions yield to a short disk; UINT64_MAX: none do */
    uint32_t queue_len;
    struct retention_caps caps;
    uint64_t quota;
    bool makes_room;
    bool is_gateway;
    bool has_queues;
    uint64_t            kept;    /* bytes, of all shards */
    struct shard_round  shards[];
};

static void put_trim(void *arg, const struct trim_item *item)
{
    struct buffer *b = arg;

    if (buffer_len(b) < TRIM_BYTES)
        trim_add(b, item);
}

static void put_trim_in_shard(void *round, uint16_t shard, const struct trim_item *item)
{
    put_trim(&((struct limits_round *)round)->shards[shard].trims, item);
}

static void look_at_volume(struct limits_round *r)
{
    const struct durable *d = r->durable;

    if (disk_has_failed()) /* a read that fails would end the process */
        return;
    backlogs_survey(d->backlogs, r->retention_ms, r->protected_ms);
    backlogs_guard_gateway(d->backlogs, r->makes_room && r->is_gateway, r->has_queues);
    if (!disk_reserve_wants_space_back(&d->disk->reserve))
        return;
    backlogs_make_room(d->backlogs, r->makes_room, put_trim_in_shard, r);
    for (uint16_t t = 0; t < d->placement.shards; t++)
        r->shards[t].needs_entry = durable_has(d, t) && (!d->membership || cluster_leader(d->cluster, t) != 0) &&
                                   shard_has_garbage(d->shards[t]);
}

/* Each filter is charged for itself, and may have the same messages as others: as much less is kept as files are smaller than
 * what was written for all. */
static uint64_t once(const struct durable *d, uint64_t charged)
{
    struct sharing s = { .taken = durable_store_message_bytes(d->disk) };

    for (uint16_t t = 0; t < d->placement.shards; t++) {
        if (durable_has(d, t))
            shard_add_sharing(d->shards[t], &s);
    }
    return s.taken < s.charged ? (uint64_t)((double)charged * (double)s.taken / (double)s.charged) : charged;
}

/* The oldest backlog of the largest filter, in the shard that keeps most. */
static void look_at_quota(struct limits_round *r)
{
    const struct durable *d = r->durable;
    uint64_t              charged = 0, most = 0;
    uint16_t              largest = 0;

    for (uint16_t t = 0; t < d->placement.shards; t++) {
        uint64_t bytes = durable_has(d, t) ? shard_kept_bytes(d->shards[t]) : 0;

        charged += bytes;
        if (bytes > most && cluster_leads(d->cluster, t)) {
            most = bytes;
            largest = t;
        }
    }
    r->kept = once(d, charged);
    if (r->kept > r->quota && most > 0)
        limits_find_largest(d->shards[largest], r->kept - r->quota, put_trim, &r->shards[largest].trims);
}

static void propose_trims(struct worker *w, struct limits_round *r, uint16_t t)
{
    struct durable_request *request;

    if (buffer_len(&r->shards[t].trims) == 0)
        return;
    request = durable_request_new(t, NULL);
    trim_begin(durable_command(request));
    buffer_append_view(&request->commands, buffer_view(&r->shards[t].trims));
    durable_propose(w, request);
}

static void propose_relimit(struct worker *w, struct limits_round *r, uint16_t t)
{
    struct durable_request *request;

    if (buffer_len(&r->shards[t].short_filters) == 0)
        return;
    request = durable_request_new(t, NULL);
    relimit_put(durable_command(request), r->queue_len, buffer_view(&r->shards[t].short_filters));
    durable_propose(w, request);
}

static void propose_clock(struct worker *w, uint16_t t)
{
    struct durable_request *request = durable_request_new(t, NULL);

    clock_put(durable_command(request));
    durable_propose(w, request);
}

static void warn_of_quota(const struct limits_round *r)
{
    unsigned percent = (unsigned)(r->kept / (r->quota / 100 + 1));

    if (percent >= WARN_AT && r->durable->quota_percent < WARN_AT)
        log_warn(NULL,
                 "storage_quota_near kept_bytes=%llu quota_bytes=%llu effect=\"at 100 %% the oldest are dropped\"",
                 (unsigned long long)r->kept, (unsigned long long)r->quota);
    r->durable->quota_percent = percent;
}

static void open_found(struct letter *l, void *owner)
{
    struct limits_round *r = CONTAINER_OF(l, struct limits_round, letter);
    struct worker       *w = owner;

    for (uint16_t t = 0; t < r->durable->placement.shards; t++) {
        propose_trims(w, r, t);
        propose_relimit(w, r, t);
        if (r->shards[t].needs_entry || (r->shards[t].waits && w->now_s % CLOCK_EVERY_S == 0))
            propose_clock(w, t);
        buffer_fini(&r->shards[t].trims);
        buffer_fini(&r->shards[t].short_filters);
    }
    metric_add(METRIC_DURABLE_KEPT_BYTES, (long long)r->kept - metric_get(METRIC_DURABLE_KEPT_BYTES));
    warn_of_quota(r);
    free(r);
}

/* The time before this start in which no shard had an entry. The first call measures it. Thread: state. */
static uint64_t downtime_ms(const struct durable *d)
{
    static uint64_t pause_ms = UINT64_MAX;
    static bool     is_measured;

    for (uint16_t t = 0; !is_measured && t < d->placement.shards; t++) {
        if (durable_has(d, t) && shard_kept_bytes(d->shards[t]) > 0)
            pause_ms = min_u64(pause_ms, limits_longest_pause_ms(d->shards[t], store_clock_ms()));
    }
    is_measured = true;
    return pause_ms >= DOWNTIME_MIN_MS && pause_ms != UINT64_MAX ? pause_ms : 0;
}

/* No consumer could read during the downtime, so it is left out of all ages for `lasts_ms` after the start. */
static uint64_t now_without_downtime_ms(const struct durable *d, uint64_t lasts_ms)
{
    uint64_t now_ms = store_clock_ms(), down_ms = downtime_ms(d);
    bool     is_over = clock_monotonic_ms() - d->broker->started_ms >= lasts_ms || disk_reserve_is_short(&d->disk->reserve);

    return is_over ? now_ms : now_ms - min_u64(now_ms, down_ms);
}

/* Store time; 0: nothing is too old. A second restart forgets the downtime, so consumers get a little time after every start. */
static uint64_t oldest_kept_ms(const struct durable *d, uint64_t retention_ms)
{
    uint64_t now_ms = now_without_downtime_ms(d, retention_ms);
    bool     has_just_started = clock_monotonic_ms() - d->broker->started_ms < min_u64(retention_ms / 24, RETURN_MS);

    return has_just_started && !disk_reserve_is_short(&d->disk->reserve) ? 0 : now_ms - min_u64(now_ms, retention_ms);
}

static void open_look(struct letter *l, void *owner)
{
    struct limits_round  *r = CONTAINER_OF(l, struct limits_round, letter);
    const struct durable *d = r->durable;
    uint64_t before_ms = oldest_kept_ms(d, r->retention_ms), now_ms = now_without_downtime_ms(d, RETURN_MS);

    (void)owner;
    unread_trims_tick(d);
    for (uint16_t t = 0; t < d->placement.shards; t++) {
        if (!cluster_leads(d->cluster, t))
            continue;
        limits_find_short(d->shards[t], r->queue_len, &r->shards[t].short_filters);
        limits_find_old(d->shards[t], before_ms, put_trim, &r->shards[t].trims);
        shard_collections_find_old(d->shards[t], now_ms, &r->caps, put_trim, &r->shards[t].trims);
        r->shards[t].waits = shard_waits_for_time(d->shards[t]);
    }
    look_at_quota(r);
    look_at_volume(r);
    r->letter.open = open_found;
    mailbox_post(&r->worker->mailbox, &r->letter);
}

static void set_limits(struct limits_round *r, const struct conf *conf)
{
    bool isolates = conf->durable_sessions.overflow == CONF_SESSIONS_ISOLATE ||
                    (conf->durable_sessions.overflow == CONF_SESSIONS_AUTO && r->is_gateway);

    r->retention_ms = retention_ms_of(conf);
    r->caps = (struct retention_caps){
        deletion_limit("streams.regular_stream_retention_period", NULL, conf->streams.regular_stream_retention_period),
        deletion_limit("mq.regular_queue_retention_period", NULL, conf->mq.regular_queue_retention_period),
    };
    if (conf->durable.storage_quota > 0)
        r->quota = deletion_limit("durable.storage_quota", NULL, conf->durable.storage_quota);
    r->makes_room = isolates && deletion_limit("durable_sessions.overflow", NULL, 0) == 0;
    r->protected_ms = deletion_limit("durable_sessions.protected_age", NULL, durable_protected_age_ms(conf));
    if (r->makes_room || r->protected_ms >= min_u64(r->retention_ms, INT64_MAX))
        r->protected_ms = UINT64_MAX;
    r->queue_len = shortest_queue_len(conf);
}

void durable_limits_tick(struct worker *w)
{
    struct durable      *d = w->broker->durable;
    struct limits_round *r = mem_zalloc(sizeof(*r) + d->placement.shards * sizeof(r->shards[0]));

    r->durable = d;
    r->worker = w;
    r->is_gateway = edge_disk_is_gateway(w->broker, w->conf);
    r->has_queues = conf_federates(w->conf) || w->conf->rule_engine.rules_count > 0 || w->conf->file_transfer.enable;
    r->retention_ms = r->protected_ms = r->quota = UINT64_MAX;
    r->caps = (struct retention_caps){ UINT64_MAX, UINT64_MAX };
    if (deletion_limits_are_known() &&
        !health_is_starting(NULL)) /* the stored settings come into force during the start */
        set_limits(r, w->conf);
    r->letter.open = open_look;
    durable_post_state(d, &r->letter);
    if (durable_hands_over(d))
        ask_remote_volumes(d, w->now_s);
}

void durable_limits_trimmed(const struct durable *d, enum trim_reason why, uint64_t count)
{
    static const enum metric metrics[TRIM_REASONS] = {
        [TRIM_RETENTION] = METRIC_DURABLE_TRIMMED_RETENTION,
        [TRIM_QUOTA] = METRIC_DURABLE_TRIMMED_QUOTA,
        [TRIM_QUEUE_FULL] = METRIC_DURABLE_TRIMMED_QUEUE_FULL,
    };

    if (!atomic_load_explicit(&d->running, memory_order_acquire))    /* replayed: it was counted when it happened */
        return;
    metric_add(metrics[why], (long long)count);
    if (why == TRIM_QUOTA && backlogs_have_made_room(d->backlogs))
        metric_add(METRIC_DELIVERY_DROPPED_DISK_RESERVE, (long long)count);
    if (why == TRIM_RETENTION)    /* its own rate limit, so that it does not hide the others */
        log_refusal(REFUSAL_AT(DELIVERY, NO_COUNTER, .count = count, .reason = "retention"),
                    "messages_dropped reason=retention count=%llu", (unsigned long long)count);
    else
        log_refusal(REFUSAL_AT(DELIVERY, NO_COUNTER, .count = count,
                               .reason = why == TRIM_QUOTA ? "storage_quota" : "queue_full"),
                    "messages_dropped reason=%s count=%llu", why == TRIM_QUOTA ? "storage_quota" : "queue_full",
                    (unsigned long long)count);
}
