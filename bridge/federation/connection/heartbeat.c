/* heartbeat.c - heartbeats out and in, and the session's report. */
#include "bridge/federation/connection/heartbeat.h"

#include <inttypes.h>

#include "bridge/federation/lanes/queue_size.h"
#include "bridge/federation/lanes/store.h"
#include "bridge/fleet/cloud/history.h"
#include "broker/core/broker.h"
#include "broker/core/durable/durable.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/os/store_clock.h"
#include "broker/lib/base/text/log_refusals.h"
#include "broker/loss/message_loss.h"
#include "broker/store/node_state.h"
#include "storage/db/disk_reserve.h"

enum { READ_MAX_MS = 1000, RETRY_MS = 50 };

/* The free disk is rounded up, because the peer writes each change of a backlog to its log. */
static uint64_t reported_limit(struct fed_peer *p, enum lane lane)
{
    const uint64_t step = (uint64_t)16 * MIB;
    uint64_t       capacity = fed_lane_capacity(p, lane);

    if (!fed_policy(p)->uses_free_disk[lane] || capacity > UINT64_MAX - step)
        return fed_lane_max_bytes(p, lane);
    return max_u64((capacity + step - 1) / step, 1) * step;
}

static struct fed_heartbeat describe_lanes(struct fed_peer *p, const struct lanes_state *state)
{
    struct fed_heartbeat h = { .rejected = atomic_load(&p->rejected) };
    struct disk_space    space;

    if (disk_space_of(fed.broker->data_dir, &space)) {
        h.disk_free_bytes = space.free_bytes;
        h.disk_total_bytes = space.total_bytes;
    }
    fed_lock();
    for (unsigned lane = 0; lane < LANES; lane++) {
        const struct lane_backlog *out = &state->out[lane];
        int64_t                    oldest_unix_ms = (int64_t)out->oldest_ms + store_clock_offset_ms();

        h.backlog[lane] = (struct fed_backlog){ out->messages, out->bytes, 0, reported_limit(p, (enum lane)lane) };
        if (out->oldest_ms) /* readers take its distance from the present as the age */
            h.backlog[lane].oldest_ms = oldest_unix_ms > 0 ? (uint64_t)oldest_unix_ms : 1;
    }
    h.received = state->in.totals;
    fed_unlock();
    return h;
}

struct fed_heartbeat fed_heartbeat_of(struct fed_peer *p)
{
    return describe_lanes(p, &p->stored);
}

static uint64_t sample_rate(struct fed_rate *last, uint64_t messages, uint64_t now_ms)
{
    struct fed_rate before = *last;

    *last = (struct fed_rate){ messages, now_ms };
    if (before.at_ms == 0 || now_ms <= before.at_ms || messages < before.messages)
        return 0;
    return (messages - before.messages) * 1000 / (now_ms - before.at_ms);
}

static void publish_report(struct fed_session *s)
{
    const struct fed_link *l = &s->link;

    s->report.revision++;
    s->report.last_seen_ms = clock_unix_ms() - (clock_monotonic_ms() - l->heard_ms);
    s->report.rtt_ms = l->rtt_ms;
    s->report.sent = l->sent;
    s->report.received = l->received;
    fed_peer_set_report(s->peer, &s->report);
    fed_peer_publish(s->peer, s->worker);
}

void fed_heartbeat_start(struct fed_session *s)
{
    struct fed_report before = fed_peer_report(s->peer);

    s->report.connects = before.connects + 1;
    s->report.capabilities = s->link.capabilities;
    s->report.remote = before.remote;
    fed_progress_connect(s, &before);
    s->report.is_connected = true;
    s->report.since_ms = clock_unix_ms();
    s->report.heartbeat_ms = s->link.heartbeat_ms;
    fed_copy_text(s->report.node, sizeof(s->report.node), view_of(fed.broker->node_name));
    publish_report(s);
    if (s->peer->role == FED_SITE)
        fleet_history_note_outage(s->peer, &before);
    else /* see fed_heartbeat_resumed() */
        s->heartbeat_due_ms = s->link.now.clock_ms + s->link.heartbeat_ms;
}

/* The cloud takes a heartbeat as proof that nothing is missing but its backlog. A site knows that only when it has compared its queue
 * with the cloud's receipts: a restored queue reconnects as a new incarnation instead, and the gap must begin before this connection. */
void fed_heartbeat_resumed(struct fed_session *s)
{
    if (s->has_sent_heartbeat)
        return;
    s->heartbeat_due_ms = 0;
    (void)fed_heartbeat_run(s);
}

static void send_heartbeat(struct fed_session *s, const struct lanes_state *state)
{
    struct fed_link *l = &s->link;
    struct fed_frame f = { .type = FED_HEARTBEAT };

    s->heartbeat_due_ms = l->now.clock_ms + l->heartbeat_ms;
    f.heartbeat = describe_lanes(s->peer, state);
    f.heartbeat.received = l->stored.in.totals;
    fed_link_send(l, &f);
    s->report.receive_rate = sample_rate(&s->received, l->stored.in.totals.messages, l->now.clock_ms);
    if (s->has_sent_heartbeat)    /* also while the peer's heartbeats wait behind a backlog */
        publish_report(s);
    s->has_sent_heartbeat = true;
    s->has_reported_backlog = false;
}

static void on_backlog_read(void *arg, const struct lanes_state *state, UNUSED const struct lane_reading *reading)
{
    struct fed_session *s = arg;

    fed_session_touch(s);
    s->pending--;
    if (state && !s->is_stopped && s->link.phase == FED_LINK_RUNNING &&
        s->link.now.clock_ms - s->backlog_asked_ms <= READ_MAX_MS)
        send_heartbeat(s, state);
    s->backlog_asked_ms = 0;
}

/* The other side takes the backlog for at most 2 s old (progress.c). A node that is cut off, or has stood still, knows nothing of what
 * the others have acknowledged since. With a lease, its replica is at most 1 s behind. Without a replica, it asks the leader. */
static void read_backlog_for_heartbeat(struct fed_session *s)
{
    struct durable *d = fed.broker->durable;
    uint16_t        shard = fed_peer_shard(s->peer);
    bool            may_be_behind = durable_has(d, shard) && cluster_lease_lapsed_ms(d->cluster, shard) > 0;

    s->heartbeat_due_ms = s->link.now.clock_ms + RETRY_MS;
    if (s->backlog_asked_ms || may_be_behind)
        return;
    s->backlog_asked_ms = s->link.now.clock_ms;
    s->pending++;
    fed_store_read(s->worker, s->peer, LANE_HIGH, 0, 0, on_backlog_read, s);
}

uint64_t fed_heartbeat_run(struct fed_session *s)
{
    bool proves_progress = s->peer->role == FED_LINK || s->policy->shares_fleet;

    if (s->link.now.clock_ms < s->heartbeat_due_ms)
        return s->heartbeat_due_ms;
    if (proves_progress && fed.broker->state->membership)
        read_backlog_for_heartbeat(s);
    else
        send_heartbeat(s, &s->peer->stored);
    return s->heartbeat_due_ms;
}

/* Only the receiver makes these gaps, so the sender's log would not show them otherwise. */
static void warn_of_refusals(const struct fed_session *s, const struct lane_totals *now)
{
    static const enum gap_reason reasons[] = { GAP_NOT_AUTHORIZED, GAP_REFUSED };

    for (size_t i = 0; i < ARRAY_LEN(reasons); i++) {
        uint64_t before = s->report.remote.received.dropped[reasons[i]];

        if (now->dropped[reasons[i]] > before)
            log_loss(REFUSAL_AT(DELIVERY, NO_COUNTER, .count = now->dropped[reasons[i]] - before,
                                .reason = gap_reason_name(reasons[i]), .client_id = view_of(s->peer->name)),
                     "federation_refused_by_peer peer=%s reason=%s count=%" PRIu64, s->peer->name,
                     gap_reason_name(reasons[i]), now->dropped[reasons[i]] - before);
    }
}

void fed_heartbeat_received(struct fed_session *s, const struct fed_heartbeat *h)
{
    bool is_first = s->sent.at_ms == 0;
    /* A changed backlog is reported at once, or it would be up to two heartbeats old. Each report is a write to the log. */
    bool is_news = !s->has_reported_backlog && memcmp(s->report.remote.backlog, h->backlog, sizeof(h->backlog)) != 0;

    if (!is_first || s->report.connects > 1) /* else the totals may be those of a replaced broker */
        warn_of_refusals(s, &h->received);
    s->report.remote = *h;
    s->report.send_rate = sample_rate(&s->sent, h->received.messages, max_u64(h->clock_ms, 1));
    s->has_reported_backlog |= is_news && !is_first;
    if (is_first || is_news)
        publish_report(s);
}

void fed_report_failure(struct fed_peer *p, const char *reason)
{
    fed_lock();
    if (!p->report.is_connected)
        fed_copy_text(p->report.reason, sizeof(p->report.reason), view_of(reason));
    fed_unlock();
}

/* A live connection keeps its report. */
void fed_report_refusal(struct fed_peer *p, struct worker *w, const char *reason)
{
    struct fed_report report = fed_peer_report(p);

    if (fed_report_is_live(&report) || atomic_load(&p->worker) || strcmp(report.reason, reason) == 0 || !fed_is_ready())
        return;
    report.revision++;
    fed_copy_text(report.reason, sizeof(report.reason), view_of(reason));
    fed_peer_set_report(p, &report);
    fed_peer_publish_report(p, w);
}

void fed_heartbeat_end(struct fed_session *s)
{
    if (!s->has_run) {
        fed_report_failure(s->peer, s->link.reason);
        return;
    }
    s->report.is_connected = false;
    s->report.since_ms = clock_unix_ms();
    s->report.send_rate = s->report.receive_rate = 0;
    fed_copy_text(s->report.reason, sizeof(s->report.reason), view_of(s->link.reason));
    publish_report(s);
}
