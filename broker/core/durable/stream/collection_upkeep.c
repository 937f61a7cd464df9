/* collection_upkeep.c - see collection_upkeep.h. */
#include "broker/core/durable/stream/collection_upkeep.h"

#include <stdlib.h>

#include "broker/core/broker.h"
#include "broker/core/durable/durable_limits.h"
#include "broker/core/durable/durable_parts.h"
#include "broker/core/durable/stream/collection_survey.h"
#include "broker/core/durable/stream/stream_worker.h"
#include "broker/core/worker.h"
#include "broker/lib/base/alarm.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/metrics.h"
#include "broker/lib/base/text/log_refusals.h"
#include "broker/loss/message_loss.h"
#include "broker/store/node_state.h"
#include "cluster/consensus/cluster.h"
#include "cluster/tables/tables.h"

enum { COMPARE_EVERY_S = 5, REPAIRS_MAX = 500 };

/* One for each shard. The state thread owns it, except from the first SUPERSEDE to the answer of the last. */
struct messenger {
    struct letter             letter;
    struct collection_upkeep *upkeep;
    struct buffer             command;
    unsigned                  waiting;
    uint16_t                  shard;
    bool                      has_failed;
    bool                      is_busy; /* only the state thread touches this one */
};

struct repair {
    struct collection *collection; /* its index is missing or outdated; NULL: `id` is not in the registry */
    uint64_t           id;
    uint16_t           shard;
};

struct collection_upkeep {
    struct durable   *durable;
    struct messenger *messengers;
    struct letter     letter;       /* of the round */
    bool              is_under_way; /* the first worker's, as the next two */
    bool              compares;
    uint64_t          version;
    uint64_t          alarm_ms; /* the state thread's */
    uint64_t          alarm_hash;
    unsigned          repair_count;
    struct repair     repairs[REPAIRS_MAX];
};

struct collection_upkeep *collection_upkeep_new(struct durable *d)
{
    struct collection_upkeep *u = mem_zalloc(sizeof(*u));

    u->durable = d;
    u->messengers = mem_zalloc(d->placement.shards * sizeof(*u->messengers));
    for (uint16_t t = 0; t < d->placement.shards; t++)
        u->messengers[t] = (struct messenger){ .upkeep = u, .shard = t };
    return u;
}

void collection_upkeep_free(struct collection_upkeep *u)
{
    if (!u)
        return;
    for (uint16_t t = 0; t < u->durable->placement.shards; t++)
        buffer_fini(&u->messengers[t].command);
    for (unsigned i = 0; i < u->repair_count; i++)
        collection_unref(u->repairs[i].collection);
    free(u->messengers);
    free(u);
}

static bool leads(const struct durable *d, uint16_t t)
{
    return atomic_load_explicit(&d->serving, memory_order_acquire) && durable_has(d, t) && cluster_leads(d->cluster, t);
}

/* ---- new keys ---- */

struct message_request {
    struct durable_request request;
    struct messenger      *messenger;
};

static void open_next_news(struct letter *l, void *owner);
static void tell_shard(struct messenger *m, struct worker *w, uint16_t shard);

static void on_told(struct durable_request *r, struct worker *w)
{
    struct messenger *m = CONTAINER_OF(r, struct message_request, request)->messenger;
    bool              was_own = r->proposal.group == m->shard;

    m->has_failed |= !durable_applied(r);
    durable_request_fini(r);
    free(CONTAINER_OF(r, struct message_request, request));
    if (--m->waiting > 0 || !stream_worker_of(w))
        return;
    if (!was_own && !m->has_failed) {
        tell_shard(m, w, m->shard);
        return;
    }
    m->letter.open = open_next_news;
    durable_post_state(m->upkeep->durable, &m->letter);
}

static void tell_shard(struct messenger *m, struct worker *w, uint16_t shard)
{
    struct message_request *r = mem_zalloc(sizeof(*r));

    r->messenger = m;
    m->waiting++;
    durable_request_init(&r->request, shard, on_told);
    buffer_append_view(durable_command(&r->request), buffer_view(&m->command));
    durable_propose(w, &r->request);
}

static void tell_other_shards(struct worker *w, void *messenger)
{
    struct messenger *m = messenger;

    for (uint16_t t = 0; stream_worker_of(w) && t < m->upkeep->durable->placement.shards; t++) {
        if (t != m->shard)
            tell_shard(m, w, t);
    }
}

/* After a failure the next tick begins again. */
static void open_next_news(struct letter *l, void *owner)
{
    struct messenger *m = CONTAINER_OF(l, struct messenger, letter);
    struct durable   *d = m->upkeep->durable;

    (void)owner;
    buffer_clear(&m->command);
    m->is_busy = !m->has_failed && leads(d, m->shard) && shard_collection_news(d->shards[m->shard], &m->command);
    m->has_failed = false;
    if (m->is_busy)
        worker_call(d->broker->workers[0], tell_other_shards, m);
}

void collection_upkeep_news(struct collection_upkeep *u, uint16_t shard)
{
    struct messenger *m = &u->messengers[shard];

    if (m->is_busy || !leads(u->durable, shard))
        return;
    m->is_busy = true;
    m->letter.open = open_next_news;
    durable_post_state(u->durable, &m->letter);
}

/* ---- comparing a shard with the registry; on the state thread ---- */

struct comparison {
    struct collection_upkeep *upkeep;
    struct collection_list    all;  /* by ID */
    bool                     *seen; /* in this shard, as they should be */
    uint16_t                  shard;
};

static int by_id(const void *a, const void *b)
{
    uint64_t x = (*(struct collection *const *)a)->rules.id, y = (*(struct collection *const *)b)->rules.id;

    return (x > y) - (x < y);
}

static int has_id(const void *id, const void *item)
{
    uint64_t x = *(const uint64_t *)id, y = (*(struct collection *const *)item)->rules.id;

    return (x > y) - (x < y);
}

static void add_repair(struct comparison *k, struct collection *c, uint64_t id)
{
    struct collection_upkeep *u = k->upkeep;

    if (u->repair_count < REPAIRS_MAX)
        u->repairs[u->repair_count++] = (struct repair){ c ? collection_ref(c) : NULL, id, k->shard };
}

static bool is_current(const struct collection_rules *index, const struct collection_rules *row)
{
    if (index->revision != row->revision)
        return index->revision > row->revision;
    return index->flags == row->flags && index->max_count == row->max_count && index->max_bytes == row->max_bytes &&
           index->retention_ms == row->retention_ms;
}

static void compare_index(void *arg, const struct collection_rules *rules)
{
    struct comparison  *k = arg;
    struct collection **found = bsearch(&rules->id, k->all.items, k->all.count, sizeof(struct collection *), has_id);

    if (found)
        k->seen[found - k->all.items] = is_current(rules, &(*found)->rules);
    else
        add_repair(k, NULL, rules->id);
}

static void compare_shard(struct comparison *k)
{
    const struct durable *d = k->upkeep->durable;

    memset(k->seen, 0, k->all.count);
    shard_each_collection(d->shards[k->shard], compare_index, k);
    for (size_t i = 0; i < k->all.count; i++) {
        uint16_t only;

        if (!k->seen[i] && (!placement_filter(&d->placement, k->all.items[i]->filter, &only) || only == k->shard))
            add_repair(k, k->all.items[i], 0);
    }
}

static void compare_shards(struct collection_upkeep *u)
{
    struct comparison k = { .upkeep = u, .all = collections_list(u->durable->broker) };

    k.seen = mem_alloc(k.all.count + 1);
    qsort(k.all.items, k.all.count, sizeof(struct collection *), by_id);
    for (k.shard = 0; k.shard < u->durable->placement.shards; k.shard++) {
        if (leads(u->durable, k.shard))
            compare_shard(&k);
    }
    free(k.seen);
    collection_list_fini(&k.all);
}

/* ---- repairs; on the first worker ---- */

static void remove_indexes(struct worker *w, uint16_t shard, uint64_t id)
{
    struct durable_request *r = durable_request_new(shard, NULL);

    uncollect_put(durable_command(r), id);
    durable_propose(w, r);
}

/* An index is made only after its row was committed. So one without a row is a deleted one's, once this node has all rows. */
static void on_registry_current(void *upkeep, enum status st, void *owner)
{
    struct collection_upkeep *u = upkeep;
    struct worker            *w = owner;
    struct collection_list    all = collections_list(w->broker);

    qsort(all.items, all.count, sizeof(struct collection *), by_id);
    for (unsigned i = 0; i < u->repair_count; i++) {
        struct repair *r = &u->repairs[i];

        if (st == ST_OK && stream_worker_of(w) && !r->collection &&
            !bsearch(&r->id, all.items, all.count, sizeof(struct collection *), has_id))
            remove_indexes(w, r->shard, r->id);
        if (st == ST_OK && stream_worker_of(w) && r->collection &&
            !atomic_load_explicit(&r->collection->is_outdated, memory_order_relaxed)) {
            struct durable_request *request = durable_request_new(r->shard, NULL);

            collection_put_collect(durable_command(request), u->durable, r->collection);
            durable_propose(w, request);
        }
        collection_unref(r->collection);
    }
    collection_list_fini(&all);
    u->repair_count = 0;
    u->version = 0; /* the next tick looks at the result */
    u->is_under_way = false;
}

static void end_round(struct worker *w, void *upkeep)
{
    struct collection_upkeep *u = upkeep;

    if (u->repair_count == 0 || !stream_worker_of(w))
        u->is_under_way = false;
    else /* no row has this key: the request is only a barrier */
        tables_delete(w->broker->state->tables, TABLES_COLLECTIONS, VIEW("-"), &w->mailbox, on_registry_current, u);
}

static void open_round(struct letter *l, void *owner)
{
    struct collection_upkeep *u = CONTAINER_OF(l, struct collection_upkeep, letter);

    (void)owner;
    if (u->compares)
        compare_shards(u);
    for (uint16_t t = 0; t < u->durable->placement.shards; t++)
        collection_upkeep_news(u, t);
    worker_call(u->durable->broker->workers[0], end_round, u);
}

void collection_upkeep_tick(struct collection_upkeep *u, struct worker *w)
{
    uint64_t version = collections_version(w->broker);
    bool     is_due = w->now_s % COMPARE_EVERY_S == 0;

    if (u->is_under_way || (version == 0 && !is_due))
        return;
    u->compares = is_due || version != u->version;
    u->version = version;
    u->is_under_way = true;
    u->letter.open = open_round;
    durable_post_state(u->durable, &u->letter);
}

/* ---- drops ---- */

static void count_loss(struct view name, bool is_queue, enum trim_reason why, uint64_t count)
{
    char receiver[128];

    (void)snprintf(receiver, sizeof(receiver), "%s/%.*s", is_queue ? "$queue" : "$stream", (int)min_size(name.len, 100),
                   name.p);
    message_loss_count(REFUSAL_AT(DELIVERY, NO_COUNTER, .count = count,
                                  .reason = session_drop_name(durable_drop_of_trim(why)), .topic = view_of(receiver)));
}

static void raise_drop_alarm(struct view name, bool is_queue, const char *reason)
{
    char alarm[320], message[480];

    (void)snprintf(alarm, sizeof(alarm), "%s%.*s", is_queue ? QUEUE_DROPS_ALARM : STREAM_DROPS_ALARM, VIEW_ARG(name));
    (void)snprintf(message, sizeof(message), "%s %.*s loses messages to %s", is_queue ? "Queue" : "Stream",
                   (int)min_size(name.len, 300), name.p, reason);
    alarm_update(alarm, json_pack("{s:s, s:I}", "reason", reason, "last_drop_at", (json_int_t)clock_unix_ms()),
                 message);
}

void collection_upkeep_dropped(struct collection_upkeep *u, uint16_t shard, bool is_loss, struct view text,
                               bool is_queue, enum trim_reason why, uint64_t count)
{
    static const char *const reasons[TRIM_REASONS] = {
        [TRIM_RETENTION] = "its retention period",
        [TRIM_QUOTA] = "durable.storage_quota or a short disk",
        [TRIM_QUEUE_FULL] = "its limits",
    };
    uint64_t now_ms = clock_monotonic_ms(), hash = hash_view(text);
    bool     is_repeat =
        hash == u->alarm_hash && now_ms - u->alarm_ms < 1000; /* a full queue drops one with each message */

    if (!atomic_load_explicit(&u->durable->running,
                              memory_order_acquire)) /* the log is replayed: it was counted before */
        return;
    if (is_loss && cluster_leads(u->durable->cluster, shard))
        count_loss(collection_text_name(text), is_queue, why, count);
    metric_add(is_queue ? METRIC_MQ_DROPPED : METRIC_STREAMS_DROPPED_QUOTA, (long long)count);
    log_refusal(REFUSAL_AT(DELIVERY, NO_COUNTER, .count = count, .reason = reasons[why], .client_id = text,
                           .is_quiet = is_repeat),
                "collection_messages_dropped index=\"%.*s\" reason=\"%s\" count=%llu", VIEW_ARG(text), reasons[why],
                (unsigned long long)count);
    if (is_repeat)
        return;
    u->alarm_hash = hash;
    u->alarm_ms = now_ms;
    raise_drop_alarm(collection_text_name(text), is_queue, reasons[why]);
}
