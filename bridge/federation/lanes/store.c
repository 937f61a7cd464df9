/* store.c - requests to the shards, and the poll that keeps every node's view of the backlogs fresh. */
#include "bridge/federation/lanes/store.h"

#include <inttypes.h>
#include <stdlib.h>

#include "bridge/federation/lanes/priorities.h"
#include "bridge/federation/lanes/queue_size.h"
#include "bridge/federation/status/sent_events.h"
#include "broker/core/broker.h"
#include "broker/core/durable/durable.h"
#include "broker/core/durable/feed/big_message.h"
#include "broker/core/durable/shard_far.h"
#include "broker/core/hook.h"
#include "broker/core/node/deletion_guard.h"
#include "broker/core/node/health.h"
#include "broker/core/worker.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/metrics.h"
#include "broker/lib/base/os/store_clock.h"
#include "broker/lib/base/random.h"
#include "broker/lib/base/text/log_refusals.h"
#include "broker/loss/message_loss.h"
#include "broker/store/node_state.h"
#include "cluster/consensus/cluster.h"
#include "cluster/tables/tables.h"
#include "storage/shard/command.h"

_Static_assert((int)FED_STORED_PART_BYTES == (int)BLOB_PART_MAX,
               "the link asks for the parts of a blob by their index");

uint64_t fed_store_timeline(void)
{
    static atomic_ullong timeline;
    unsigned long long   id = atomic_load_explicit(&timeline, memory_order_relaxed);

    if (LIKELY(id))
        return id;
    (void)atomic_compare_exchange_strong(&timeline, &id, (random_u64() & LANE_TIMELINE_MASK) | 1);
    return atomic_load(&timeline);
}

/* ---- commands ---- */

struct command {
    struct durable_request request;
    struct fed_peer       *peer;
    fed_state_fn          *done;
    void                  *arg;
};

static void count_dropped(struct fed_peer *p, uint64_t count, enum gap_reason reason, enum metric counter)
{
    if (count == 0)
        return;
    (void)atomic_fetch_add(&p->dropped, count);
    log_loss(
        REFUSAL_AT(DELIVERY, counter, .count = count, .reason = gap_reason_name(reason), .client_id = view_of(p->name)),
        "federation_messages_dropped peer=%s reason=%s count=%" PRIu64, p->name, gap_reason_name(reason), count);
}

static void on_applied(struct durable_request *r, struct worker *w)
{
    struct command    *command = CONTAINER_OF(r, struct command, request);
    struct cursor      c = cursor_of(buffer_view(&r->more));
    struct lanes_state state;
    bool               is_ok = r->proposal.status == ST_OK && r->answer.status == ST_OK && lanes_state_get(&c, &state);

    if (is_ok && cursor_left(&c) > 0) {
        count_dropped(command->peer, read_le(&c, 8), GAP_QUEUE_FULL, METRIC_DELIVERY_DROPPED_QUEUE_FULL);
        count_dropped(command->peer, read_le(&c, 8), GAP_MAX_AGE, METRIC_DELIVERY_DROPPED_EXPIRED);
        fed_events_dropped_by_limits(w, command->peer, read_bytes(&c, cursor_left(&c)));
    }
    command->done(command->arg, is_ok ? &state : NULL);
    durable_request_fini(r);
    free(command);
}

static struct durable_request *command_new(struct fed_peer *p, fed_state_fn *done, void *arg)
{
    struct command *command = mem_alloc(sizeof(*command));

    durable_request_init(&command->request, fed_peer_shard(p), on_applied);
    command->peer = p;
    command->done = done;
    command->arg = arg;
    return &command->request;
}

/* `owner` 0: only the limits are applied. */
static void put_open_or_limit(struct buffer *b, const struct fed_peer *p, uint64_t owner,
                              const struct lane_limits limits[LANES])
{
    lanes_extended_put(b, p->id, owner, limits, fed_store_timeline(), hook_delivery_dropped_is_watched());
}

/* The age limit never lapses as a whole, because it also keeps outdated commands from a plant. */
static void keep_what_other_nodes_keep(const struct fed_peer *p, struct lane_limits limits[LANES])
{
    static const char *const names[LANES] = { [LANE_HIGH] = "federation.high.max_age",
                                              [LANE_NORMAL] = "federation.normal.max_age",
                                              [LANE_LOW] = "federation.low.max_age" };

    for (unsigned lane = 0; lane < LANES; lane++) {
        if (limits[lane].max_age_ms != UINT64_MAX)
            limits[lane].max_age_ms =
                deletion_limit(names[lane], p->role == FED_LINK ? p->name : NULL, limits[lane].max_age_ms);
        if (limits[lane].overflow != LANE_REJECT_NEW && !deletion_limits_apply(QUEUES_OF_FEDERATION))
            limits[lane].max_bytes = UINT64_MAX;
    }
}

void fed_store_open(struct worker *w, struct fed_peer *p, fed_state_fn *done, void *arg)
{
    struct durable_request *r = command_new(p, done, arg);
    struct lane_limits limits[LANES];

    for (unsigned lane = 0; lane < LANES; lane++) {
        limits[lane] = fed_policy(p)->limits[lane];
        limits[lane].max_bytes = fed_lane_max_bytes(p, (enum lane)lane);
    }
    keep_what_other_nodes_keep(p, limits);
    put_open_or_limit(durable_command(r), p, random_u64() | 1, limits);
    durable_propose(w, r);
}

void fed_store_commit(struct worker *w, struct fed_peer *p, const struct lanes_progress *progress, fed_state_fn *done,
                      void *arg)
{
    struct durable_request *r = command_new(p, done, arg);

    lanes_commit_put(durable_command(r), p->id, progress);
    durable_propose(w, r);
}

/* ---- questions ---- */

struct question {
    struct far_question far;
    fed_records_fn     *records_done;    /* one of the three is set */
    fed_history_fn     *history_done;
    fed_part_fn        *part_done;
    void               *arg;
};

static void answer_with_state(const struct question *q, struct cursor *c)
{
    struct lanes_state state = { .incarnation = 0 };
    bool               is_ok = q->far.status == ST_OK && lanes_state_get(c, &state);

    if (q->history_done) {
        struct lanes_history history = lanes_history_get(c);

        q->history_done(q->arg, is_ok && !cursor_failed(c) ? &state : NULL, &history);
    } else {
        struct lane_reading reading = lane_reading_get(c, &state);

        q->records_done(q->arg, is_ok ? &state : NULL, &reading);
    }
}

static void answer_with_part(const struct question *q, struct cursor *c)
{
    unsigned    found = q->far.status == ST_OK ? read_u8(c) : BIG_PART_UNREADABLE;
    struct view bytes = read_bytes(c, cursor_left(c));

    q->part_done(q->arg, found == BIG_PART || found == BIG_PART_GONE ? &bytes : NULL);
}

static void on_answered(struct far_question *far, struct worker *w)
{
    struct question *q = CONTAINER_OF(far, struct question, far);
    struct cursor    c = cursor_of(buffer_view(&far->bytes));

    (void)w;
    if (q->part_done)
        answer_with_part(q, &c);
    else
        answer_with_state(q, &c);
    buffer_fini(&far->bytes);
    free(q);
}

static struct question *question_new(const struct worker *w, uint64_t peer_id, enum far_kind kind, void *arg)
{
    struct question *q = mem_alloc(sizeof(*q));
    uint16_t         shard = (uint16_t)(peer_id % w->broker->durable->placement.shards);

    *q = (struct question){ .far = { .shard = shard, .kind = (uint8_t)kind, .done = on_answered }, .arg = arg };
    return q;
}

static void read_lane(struct worker *w, uint64_t peer_id, enum lane lane, uint64_t from, uint32_t max_bytes,
                      fed_records_fn *done, void *arg)
{
    struct question *q = question_new(w, peer_id, FAR_LANES, arg);

    q->records_done = done;
    lanes_question_put(&q->far.bytes, peer_id, lane, from, max_bytes);
    far_ask(w, &q->far);
}

void fed_store_read_history(struct worker *w, struct fed_peer *p, fed_history_fn *done, void *arg)
{
    struct question *q = question_new(w, p->id, FAR_LANES, arg);

    q->history_done = done;
    lanes_history_question_put(&q->far.bytes, p->id);
    far_ask(w, &q->far);
}

void fed_store_read_part(struct worker *w, struct fed_peer *p, uint64_t blob, uint32_t index, fed_part_fn *done,
                         void *arg)
{
    struct question *q = question_new(w, p->id, FAR_BIG_PART, arg);

    q->part_done = done;
    put_le(&q->far.bytes, blob, 8);
    put_le(&q->far.bytes, index, 4);
    far_ask(w, &q->far);
}

void fed_store_read(struct worker *w, struct fed_peer *p, enum lane lane, uint64_t from, uint32_t max_bytes,
                    fed_records_fn *done, void *arg)
{
    read_lane(w, p->id, lane, from, max_bytes, done, arg);
}

/* ---- backlogs of peers that are no longer configured ---- */

struct orphan {
    enum fed_role role;
    char          name[FED_NAME_MAX + 1];
};

static void on_orphan_read(void *arg, const struct lanes_state *state, const struct lane_reading *reading)
{
    struct orphan *o = arg;
    uint64_t       messages = 0, bytes = 0;

    (void)reading;
    for (unsigned lane = 0; state && lane < LANES; lane++) {
        messages += state->out[lane].messages;
        bytes += state->out[lane].bytes;
    }
    if (messages > 0)
        log_warn(NULL, "federation_backlog_orphaned peer=%s kind=%s messages=%" PRIu64 " bytes=%" PRIu64, o->name,
                 o->role == FED_SITE ? "site" : "link", messages, bytes);
    free(o);
}

static bool check_known_peer(void *worker, struct view key, struct view value)
{
    enum fed_role  role = (enum fed_role)key.p[1];
    struct view    name = view_skip(key, 2);
    uint64_t       id = fed_peer_id(role, name);
    struct orphan *o;

    (void)value;
    FED_EACH_PEER(p)
    {
        if (p->id == id && fed_policy(p)->standing != FED_REMOVED)
            return true;
    }
    o = mem_alloc(sizeof(*o));
    o->role = role;
    fed_copy_text(o->name, sizeof(o->name), name);
    read_lane(worker, id, LANE_HIGH, 0, 0, on_orphan_read, o);
    return true;
}

void fed_store_report_orphans(struct worker *w, void *arg)
{
    struct tables *tables = w->broker->state->tables;

    (void)arg;
    tables_each(tables, TABLES_FEDERATION, VIEW("kl"), NULL, check_known_peer, w);
    tables_each(tables, TABLES_FEDERATION, VIEW("cs"), NULL, check_known_peer, w);
}

/* ---- the poll ---- */

struct poll {
    struct worker      *worker;
    struct fed_peer    *peer;
    uint64_t            estimates[LANES];    /* peer->bytes, as far as the answer accounts for them */
    struct lane_limits  limits[LANES];
    struct lane_backlog before[LANES];       /* the last command; all zero before the first */
    bool                has_offered;         /* the layout */
};

static bool needs_limits(struct poll *poll, const struct lanes_state *state)
{
    bool exceeds = false;
    bool may_be_sending = poll->peer->down_since_ms == 0 && !health_is_starting(NULL);

    if (!deletion_limits_are_known() && !may_be_sending)
        return false;
    keep_what_other_nodes_keep(poll->peer, poll->limits);
    for (unsigned lane = 0; lane < LANES; lane++)
        exceeds |= lane_exceeds(&state->out[lane], &poll->limits[lane], store_clock_ms());
    return exceeds && !poll->worker->stopping && poll->worker->durable &&
           cluster_leads(fed.broker->durable->cluster, fed_peer_shard(poll->peer));
}

/* A lane that cannot shrink, such as one of retained messages only, is not tried again before the next poll. */
static bool has_shrunk(const struct poll *poll, const struct lanes_state *state)
{
    bool has_shrunk = poll->before[0].next == 0;

    for (unsigned lane = 0; lane < LANES; lane++)
        has_shrunk |= state->out[lane].bytes < poll->before[lane].bytes;
    return has_shrunk;
}

static void on_state(void *arg, const struct lanes_state *state)
{
    struct poll     *poll = arg;
    struct fed_peer *p = poll->peer;

    if (state && has_shrunk(poll, state) && needs_limits(poll, state)) {
        struct durable_request *r = command_new(p, on_state, poll);

        memcpy(poll->before, state->out, sizeof(poll->before));
        put_open_or_limit(durable_command(r), p, 0, poll->limits);
        durable_propose(poll->worker, r);
        return;
    }
    if (state && !poll->has_offered && !poll->worker->stopping && poll->worker->durable) {
        poll->has_offered = true;
        if (fed_priorities_offer_if_needed(poll->worker, p, state, on_state, poll))
            return;
    }
    if (state) {
        fed_lock();
        p->stored = *state;
        fed_unlock();
        for (unsigned lane = 0; lane < LANES; lane++) {
            (void)atomic_fetch_add(&p->bytes[lane], state->out[lane].bytes - poll->estimates[lane]);
            if (state->out[lane].bytes >= fed_policy(p)->limits[lane].max_bytes)
                atomic_store(&fed.may_be_full, true);
        }
    }
    p->is_polling = false;
    free(poll);
}

static void on_polled(void *arg, const struct lanes_state *state, const struct lane_reading *reading)
{
    struct poll *poll = arg;

    (void)reading;
    if (state)
        fed_lane_limits(poll->peer, state, poll->limits);
    on_state(poll, state);
}

void fed_store_tick(struct worker *w)
{
    bool may_be_full = false;

    fed_lanes_note_excess();
    FED_EACH_PEER(p)
    {
        struct poll *poll;

        for (unsigned lane = 0; lane < LANES; lane++)
            may_be_full |= atomic_load(&p->bytes[lane]) >= fed_policy(p)->limits[lane].max_bytes;
        if (p->is_polling)
            continue;
        poll = mem_zalloc(sizeof(*poll));
        poll->worker = w;
        poll->peer = p;
        for (unsigned lane = 0; lane < LANES; lane++)
            poll->estimates[lane] = atomic_load(&p->bytes[lane]);
        p->is_polling = true;
        fed_store_read(w, p, LANE_HIGH, 0, 0, on_polled, poll);
    }
    atomic_store(&fed.may_be_full, may_be_full);
}
