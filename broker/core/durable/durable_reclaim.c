/* durable_reclaim.c - what nobody needs any more leaves the log: ended sessions, filters without readers, messages all have read. */
#include <stdlib.h>

#include "broker/core/broker.h"
#include "broker/core/durable/drops/ended_backlog.h"
#include "broker/core/durable/durable_limits.h"
#include "broker/core/durable/durable_parts.h"
#include "broker/core/durable/feed/big_message.h"
#include "broker/core/worker.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/metrics.h"
#include "broker/lib/base/os/store_clock.h"
#include "cluster/consensus/cluster.h"
#include "storage/shard/client/client_shard.h"
#include "storage/shard/limits.h"
#include "storage/shard/shard.h"

enum {
    FLOORS_MAX = 1000,    /* filters of a shard at a time, */
    TICK_ROWS = 500,      /* and in one FLOORTICK (I16) */
    SILENT_MS = 60000,    /* a group tells the time at least so often: sessions are away since then at the latest */
    IDLE_SILENT_MS = 1800000,
    FLOORS_PERIOD_MS = 10000,    /* between the rounds of a light, steady load */
    FLOORS_BURST = 6,            /* rounds that need not wait after a quiet minute */
    FLOORS_WORTH = 256 * KIB,    /* of messages stored since the last round */
};

/* ---- ended sessions, and what they read ---- */

/* A client that is just subscribing to the same filter may have added it before the reader that left did: the removal
 * would name the newer add, and take both. Then the filter is left to the audit, which looks again in a minute. */
void durable_free_interest(struct worker *w, uint16_t client_shard, struct view freed)
{
    struct cursor         c = cursor_of(freed);
    struct freed_interest x;

    if (w->broker->durable->membership ||    /* ... on another node, which this one does not see */
        atomic_load_explicit(&w->broker->durable->subscribing[client_shard], memory_order_acquire) > 0)
        return;
    while (freed_next(&c, &x)) {
        struct durable_request *r = durable_request_new(x.t, NULL);

        idel_put(durable_command(r), &(struct idel){ x.fid, client_shard, x.token });
        durable_propose(w, r);
    }
}

static void drop_receipts(struct worker *w, uint64_t sid)
{
    bool keeps_will = durable_hands_over(w->broker->durable);

    for (uint16_t t = 0; t < w->broker->durable->placement.shards; t++) {
        struct durable_request *r = durable_request_new(t, NULL);

        if (keeps_will)
            rdrop_but_will_put(durable_command(r), sid);
        else
            rdrop_put(durable_command(r), sid);
        durable_propose(w, r);
    }
}

static void swept(struct durable_request *r, struct worker *w)
{
    struct cursor c = cursor_of(buffer_view(&r->commands));
    uint64_t      sid;

    (void)read_le(&c, COMMAND_HEAD + 1);
    if (!sweep_get(&c, &sid))
        return;
    if (!durable_applied(r) || r->answer.value == 0)
        ended_backlog_sweep_ended(sid);
    if (!durable_applied(r))
        return;
    durable_free_interest(w, r->proposal.group, buffer_view(&r->more));
    if (r->answer.value)
        durable_sweep(w, r->proposal.group, sid);
    else
        drop_receipts(w, sid);
}

void durable_sweep(struct worker *w, uint16_t shard, uint64_t sid)
{
    struct durable_request *r = durable_request_new(shard, swept);

    sweep_put(durable_command(r), sid);
    durable_propose(w, r);
}

void durable_ended_done(struct durable_request *r, struct worker *w)
{
    struct cursor      c = cursor_of(buffer_view(&r->commands));
    struct session_ref ended;
    enum expire_mode   mode;

    if (!durable_applied(r) || r->answer.value == 0)
        return;
    (void)read_le(&c, COMMAND_HEAD + 1);
    ended_backlog_report(w, r->proposal.group, r->answer.value,
                         expire_get(&c, &ended, &mode) ? ended.client_id : VIEW_NONE);
}

/* ---- floors (sessions.md §6.3) ---- */

struct floor_round {
    struct letter   letter;
    struct durable *durable;
    struct worker  *worker;
    struct buffer  *moved;    /* [shards], commands */
    bool           *silent;   /* [shards] */
    uint64_t        silent_ms;
    bool            is_urgent;
};

/* A round costs two log entries for each pair of shards, however few messages it frees. Thread: state. */
static struct floor_pace {
    uint64_t paid_until_ms;    /* each round adds a period */
    uint64_t kept_bytes;       /* the least that this node's shards have kept since the last round */
    uint64_t heavy_until_ms;   /* a period after the last sign of a heavy load */
} pace;

static bool is_round_due(struct floor_pace *p, uint64_t kept_bytes, uint64_t now_ms)
{
    p->kept_bytes = min_u64(p->kept_bytes, kept_bytes);
    if (kept_bytes - p->kept_bytes >= FLOORS_WORTH)
        p->heavy_until_ms = now_ms + FLOORS_PERIOD_MS;
    return now_ms < p->heavy_until_ms || p->paid_until_ms < now_ms + (uint64_t)FLOORS_BURST * FLOORS_PERIOD_MS;
}

/* most_moved: of one shard. */
static void note_round(struct floor_pace *p, size_t most_moved, uint64_t kept_bytes, uint64_t now_ms)
{
    if (most_moved == 0)
        return;
    if (most_moved == FLOORS_MAX)
        p->heavy_until_ms = now_ms + FLOORS_PERIOD_MS;
    p->kept_bytes = kept_bytes;
    p->paid_until_ms = min_u64(max_u64(p->paid_until_ms, now_ms), now_ms + (uint64_t)FLOORS_BURST * FLOORS_PERIOD_MS) +
                       FLOORS_PERIOD_MS;
}

static uint64_t kept_bytes_here(const struct durable *d)
{
    uint64_t bytes = 0;

    for (uint16_t t = 0; t < d->placement.shards; t++)
        bytes += durable_has(d, t) ? shard_kept_bytes(d->shards[t]) : 0;
    return bytes;
}

static void floors_ticked(struct durable_request *r, struct worker *w)
{
    struct durable          *d = w->broker->durable;
    struct cursor            c = cursor_of(buffer_view(&r->more));
    struct durable_request **out;

    if (!durable_applied(r) || cursor_left(&c) == 0)
        return;
    out = mem_zalloc(d->placement.shards * sizeof(struct durable_request *));
    while (cursor_left(&c) >= 18) {
        uint16_t          t = (uint16_t)read_le(&c, 2);
        struct floor_item f = { .client_shard = r->proposal.group };

        f.fid = read_le(&c, 8);
        f.n = read_le(&c, 8);
        if (t >= d->placement.shards)
            continue;
        if (!out[t]) {
            out[t] = durable_request_new(t, NULL);
            floors_begin(durable_command(out[t]));
        }
        floors_add(&out[t]->commands, &f);
    }
    for (unsigned t = 0; t < d->placement.shards; t++) {
        if (out[t])
            durable_propose(w, out[t]);
    }
    free(out);
}

static void tell_moved(struct worker *w, uint16_t shard, struct view moved)
{
    struct durable_request *r = NULL;
    struct cursor           c = cursor_of(moved);
    uint16_t                t;
    uint64_t                fid;

    for (unsigned i = 0; floortick_next(&c, &t, &fid); i++) {
        if (i % TICK_ROWS == 0) {
            if (r)
                durable_propose(w, r);
            r = durable_request_new(shard, floors_ticked);
            floortick_begin(durable_command(r));
        }
        floortick_add(&r->commands, t, fid);
    }
    if (r)
        durable_propose(w, r);
}

static void open_moved(struct letter *l, void *owner)
{
    struct floor_round *round = CONTAINER_OF(l, struct floor_round, letter);
    struct worker      *w = owner;
    struct durable     *d = round->durable;

    for (uint16_t c = 0; c < d->placement.shards; c++) {
        tell_moved(w, c, buffer_view(&round->moved[c]));
        buffer_fini(&round->moved[c]);
        if (round->silent[c]) {
            struct durable_request *r = durable_request_new(c, NULL);

            clock_put(durable_command(r));
            durable_propose(w, r);
        }
    }
    free(round->silent);
    free(round->moved);
    free(round);
}

static void put_moved(void *arg, uint16_t t, uint64_t fid)
{
    floortick_add(arg, t, fid);
}

/* On the state thread: which cursors moved. */
static void open_gather(struct letter *l, void *owner)
{
    struct floor_round *round = CONTAINER_OF(l, struct floor_round, letter);
    uint64_t            now_ms = store_clock_ms(), kept_bytes = kept_bytes_here(round->durable);
    bool                is_due = is_round_due(&pace, kept_bytes, clock_monotonic_ms()) || round->is_urgent;
    size_t              most_moved = 0;

    (void)owner;
    for (unsigned c = 0; c < round->durable->placement.shards; c++) {
        struct shard *s = round->durable->shards[c];

        if (!cluster_leads(round->durable->cluster, (uint16_t)c))
            continue;
        if (is_due)
            most_moved =
                max_size(most_moved, client_take_moved(shard_client(s), FLOORS_MAX, put_moved, &round->moved[c]));
        round->silent[c] = shard_time_ms(s) + round->silent_ms <= now_ms;
    }
    note_round(&pace, most_moved, kept_bytes, clock_monotonic_ms());
    big_messages_tidy(log_feed_big(round->durable->feed));
    round->letter.open = open_moved;
    mailbox_post(&round->worker->mailbox, &round->letter);
}

/* The time in the log tells since when a session was away after a crash. That matters only while one may be connected. */
static bool may_spare_flash(const struct worker *w)
{
    return w->conf->durable.small_footprint && !w->broker->durable->membership &&
           (metric_get(METRIC_DURABLE_SESSIONS_COUNT) == 0 || metric_get(METRIC_LIVE_CONNECTIONS_COUNT) == 0);
}

void durable_begin_floors(struct worker *w)
{
    struct durable     *d = w->broker->durable;
    struct floor_round *round = mem_zalloc(sizeof(*round));

    round->durable = d;
    round->silent_ms = may_spare_flash(w) ? IDLE_SILENT_MS : SILENT_MS;
    round->is_urgent = durable_limits_are_tight(w);
    round->worker = w;
    round->moved = mem_zalloc(d->placement.shards * sizeof(*round->moved));
    round->silent = mem_zalloc(d->placement.shards * sizeof(*round->silent));
    round->letter.open = open_gather;
    durable_post_state(d, &round->letter);
}
