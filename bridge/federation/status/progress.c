/* progress.c - see progress.h. */
#include "bridge/federation/status/progress.h"

#include "bridge/federation/connection/session.h"
#include "bridge/federation/status/filter_revision.h"
#include "bridge/federation/status/relayed_progress.h"
#include "bridge/federation/status/standby_progress.h"
#include "bridge/queue/markers.h"
#include "bridge/queue/site_progress.h"
#include "broker/core/broker.h"
#include "broker/core/receipts/hold.h"
#include "broker/core/worker.h"
#include "broker/lib/base/clock.h"
#include "broker/store/node_state.h"
#include "cluster/tables/tables.h"

enum {
    REPORT_MS = 1000,
    OUTAGE_MS = 60000,
    CLOCK_SKEW_MS = 3000,       /* between nodes */
    REPORT_MESSAGES = 2000,     /* a rule holds a backlog's messages in memory until the next report */
    HEARTBEAT_AGE_MS =
        2000, /* a site reads the size of its backlog once a second, and a reading waits 500 ms for its sync */
};

struct report {
    struct site_progress       site;
    struct buffer              rules;       /* the site's `up` */
    struct buffer              relay_up;    /* this and the next: only of a site behind a relay */
    const struct buffer       *relay_grant;
    const struct fed_lane_times *times;     /* NULL: unknown */
    unsigned                   lanes;       /* a bit for each that counts */
};

static bool site_sends(const struct site_progress *site, struct view filter, uint64_t *until_ms)
{
    const struct report *r = CONTAINER_OF(site, const struct report, site);
    struct cursor        c = cursor_of(buffer_view(&r->rules));
    struct fed_rule      rule;
    bool                 sends = false;

    if (r->relay_grant && (!fed_rules_overlap(buffer_view(r->relay_grant), filter) ||
                           !fed_rules_overlap(buffer_view(&r->relay_up), filter)))
        return false;
    for (const uint8_t *at = c.p; fed_rule_next(&c, &rule); at = c.p) {
        if (!(r->lanes >> rule.lane & 1) ||
            !fed_rules_overlap((struct view){ (const char *)at, (size_t)(c.p - at) }, filter))
            continue;
        sends = true;
        *until_ms = min_u64(*until_ms, r->times ? min_u64(r->times[rule.lane].until_ms, clock_unix_ms()) : 0);
    }
    return sends;
}

/* A standby has no rules, so no window waits for it. */
static void report_init(struct report *r, struct fed_peer *p, const struct fed_lane_times *times)
{
    *r = (struct report){ .site = { .id = p->id, .name = p->role == FED_SITE ? p->name : fed_standby_source_name(p), .sends = site_sends },
                          .relay_grant = p->via ? &fed_policy(p->via)->may_send : NULL,
                          .times = times,
                          .lanes = FED_ALL_LANES };
    fed_lock();
    r->site.heartbeat_ms = (uint32_t)min_u64(p->report.heartbeat_ms, UINT32_MAX);
    r->site.last_seen_ms = p->report.last_seen_ms;
    r->site.first_connected_ms = p->report.first_connected_ms;
    if (p->role == FED_SITE)
        buffer_append_view(&r->rules, buffer_view(&p->contract.inbound));
    if (p->via)
        buffer_append_view(&r->relay_up, buffer_view(&p->via->contract.inbound));
    fed_unlock();
    r->site.delay_ms = p->via ? r->site.heartbeat_ms : 0;
}

static void report_fini(struct report *r)
{
    buffer_fini(&r->rules);
    buffer_fini(&r->relay_up);
}

void fed_progress_tell_times(struct worker *w, struct fed_peer *p, const struct fed_lane_times *times)
{
    struct report r;

    report_init(&r, p, times);
    site_exchange.progressed(w, &r.site);
    report_fini(&r);
}

void fed_progress_tell_loss(struct worker *w, struct fed_peer *p, unsigned lanes, uint64_t from_ms, uint64_t to_ms)
{
    struct report r;

    if (!site_exchange.progressed || to_ms == 0)
        return;
    report_init(&r, p, NULL);
    r.lanes = lanes;
    r.site.lost_from_ms = from_ms;
    r.site.lost_to_ms = to_ms;
    site_exchange.progressed(w, &r.site);
    report_fini(&r);
}

/* A suspended site, and one that is invited again, go on acknowledging messages and send their backlog later. */
bool fed_progress_is_live_site(struct fed_peer *p)
{
    const struct fed_policy *policy = fed_policy(p);

    if (p->via) {
        struct fed_report report = fed_peer_report(p);

        return report.connects > 0 && !report.relayed.is_withdrawn && fed_progress_is_live_site(p->via);
    }
    if (p->role != FED_SITE || policy->standing >= FED_RETIRED || !fed_site_is_accepted(view_of(p->name)))
        return false;
    return policy->standing != FED_INVITED || fed_peer_report(p).connects > 0;
}

static bool is_source(const struct fed_peer *p)
{
    return p->role == FED_SITE || fed_is_standby(p);
}

static void each_site(site_progress_fn *fn, void *arg)
{
    FED_EACH_KNOWN(p)
    {
        struct report r;

        if (fed_is_standby(p) ? fed_peer_report(p).connects == 0 : !fed_progress_is_live_site(p))
            continue;
        report_init(&r, p, NULL);
        fn(arg, &r.site);
        report_fini(&r);
    }
}

void fed_progress_start(void)
{
    site_exchange.each_site = each_site;
}

uint64_t fed_progress_unless_ahead(uint64_t until_ms)
{
    return until_ms > clock_unix_ms() + CLOCK_SKEW_MS ? 0 : until_ms;
}

static bool is_ahead(uint64_t until_ms)
{
    return fed_progress_unless_ahead(until_ms) != until_ms;
}

static uint64_t hash_filters(struct fed_peer *p)
{
    uint64_t hash;

    fed_lock();
    hash = fed_filters_hash(buffer_view(&p->contract.inbound));
    fed_unlock();
    return hash;
}

/* A standby that has sent nothing is complete whatever the rules were. What it sent before it had a time is left out, or a job would
 * reject every day before the upgrade. */
static uint64_t delivered_ms_of(struct fed_peer *p, const struct fed_report *report)
{
    bool has_sent_nothing;

    fed_lock();
    has_sent_nothing = p->stored.incarnation != 0 && p->stored.in.totals.messages == 0;
    fed_unlock();
    return p->role == FED_LINK && (has_sent_nothing || report->complete_until_ms == 0)
               ? 0
               : fed_progress_last_arrival_ms(report);
}

/* A queue takes an opening marker that is far ahead of its last one for lost markers, so that one gets the old time. */
void fed_progress_advance_feed(struct worker *w, struct site_feed *feed, uint64_t until_ms)
{
    if (feed->until_ms > 0 && until_ms > feed->until_ms + OUTAGE_MS)
        site_exchange.advance_feeds(w, feed);
    feed->until_ms = until_ms;
    site_exchange.advance_feeds(w, feed);
}

/* On the node that dials the standby. */
static void advance_unreachable_standby(struct worker *w, struct fed_peer *p)
{
    static uint64_t   announced;
    struct fed_report report = fed_peer_report(p);
    struct site_feed  feed = { .id = p->id, .until_ms = report.complete_until_ms };

    if (fed_report_is_live(&report) || atomic_load(&p->worker) || !tables_are_led_here(fed.broker->state->tables)) {
        announced = 0;
        return;
    }
    report.complete_until_ms = fed_standby_unused_until_ms(feed.until_ms);
    if (report.complete_until_ms <= feed.until_ms || !site_exchange.progressed)
        return;
    feed.filters = hash_filters(p);
    feed.delivered_ms = feed.until_ms > 0 ? delivered_ms_of(p, &report) : 0;
    feed.announced = feed.until_ms > 0 ? announced : 0;
    fed_progress_advance_feed(w, &feed, report.complete_until_ms);
    announced = feed.announced;
    report.revision++;
    fed_peer_set_report(p, &report);
    fed_peer_publish_report(p, w);
}

/* A time that lies in the future has to be withdrawn before the clock reaches it. A connection does that itself. */
void fed_progress_tick(struct worker *w)
{
    FED_EACH_KNOWN(p)
    {
        struct fed_report report = fed_peer_report(p);

        if (!is_source(p) || report.connects == 0)
            continue;
        atomic_store(&site_exchange.has_sites, true);
        if (p->role == FED_LINK)
            advance_unreachable_standby(w, p);
        if (!is_ahead(report.complete_until_ms) || atomic_load(p->via ? &p->via->worker : &p->worker) ||
            !tables_are_led_here(fed.broker->state->tables))
            continue;
        report.complete_until_ms = 0;
        report.revision++;
        fed_peer_set_report(p, &report);
        fed_peer_publish_report(p, w);
    }
}

static bool is_watched(const struct fed_session *s)
{
    return is_source(s->peer) && site_exchange.progressed;
}

void fed_progress_connect(struct fed_session *s, const struct fed_report *before)
{
    struct fed_progress *p = &s->progress;
    bool                 is_new = s->is_first && before->connects == 0;

    s->report.complete_until_ms = fed_progress_unless_ahead(before->complete_until_ms);
    s->report.gaps = before->gaps;
    s->report.returned_ms = before->returned_ms;
    s->report.filters = before->filters;
    s->report.unlisted_ms =
        before->connects > 0 && !(before->capabilities & FED_CAN_RELAY) ? clock_unix_ms() : before->unlisted_ms;
    s->report.first_connected_ms = is_new ? clock_unix_ms() : before->first_connected_ms;
    p->feed = (struct site_feed){ .id = s->peer->id,
                                  .filters = hash_filters(s->peer),
                                  .delivered_ms = is_new ? 0 : delivered_ms_of(s->peer, before),
                                  .until_ms = s->report.complete_until_ms,
                                  .heartbeat_ms = s->link.heartbeat_ms };
    p->must_store_report = true;    /* the next connection must know that this one has delivered messages */
    for (unsigned lane = 0; lane < LANES; lane++)
        p->lanes[lane].floor_ms = p->feed.until_ms;
    if (s->peer->role == FED_SITE)
        fed_relayed_connect(s);
}

void fed_progress_fini(struct fed_session *s)
{
    fed_relayed_fini(s);
}

uint64_t fed_progress_last_arrival_ms(const struct fed_report *report)
{
    bool     has_ended = report->connects > 0 && !report->is_connected;
    uint64_t ended_ms = max_u64(report->since_ms, report->restarted_ms);

    return min_u64(has_ended ? ended_ms : UINT64_MAX, clock_unix_ms()) + 1;
}

/* ---- messages ---- */

static void raise_floor(struct fed_session *s, unsigned lane)
{
    s->progress.lanes[lane].floor_ms = s->report.complete_until_ms;
    s->progress.passed_lanes |= 1u << lane;
}

void fed_progress_begin_message(struct fed_session *s, const struct lane_record *record)
{
    struct site_feed *relayed = fed_relayed_begin_message(s, record), *feed = relayed ? relayed : &s->progress.feed;

    s->progress.origin_id = feed->id;
    if (is_watched(s) && site_exchange.open_feeds(s->worker, feed))
        current_source.id = feed->id;
}

void fed_progress_end_message(struct fed_session *s, enum lane lane, uint64_t seq, const struct lane_record *delivered)
{
    struct fed_lane_progress *l = &s->progress.lanes[lane];

    current_source.id = s->progress.origin_id = 0;
    if (!delivered)
        return;
    if (s->progress.origin)
        fed_relayed_end_message(s, lane, seq, delivered);
    if (is_source(s->peer))
        s->progress.feed.delivered_ms = clock_unix_ms() + 1;
    s->progress.unreported++;
    l->latest = (struct fed_proof){ seq, delivered->time_ms };
    raise_floor(s, lane);
    if (l->heartbeat.left > 0 && --l->heartbeat.left == 0)
        l->heartbeat.seq = fed_link_last_received(&s->link, lane);    /* gaps may follow the last message */
}

static void on_report_stored(void *hold, enum status st, UNUSED void *owner)
{
    hold_leave(hold, st == ST_OK);
}

void fed_progress_store_report(struct worker *w, struct fed_peer *p, struct fed_report *report)
{
    struct buffer key = { 0 };

    assert(w->holding);
    report->revision++;
    fed_peer_set_report(p, report);
    fed_peer_key(p, 'r', &key);
    tables_put(fed.broker->state->tables, TABLES_FEDERATION, buffer_view(&key), fed_report_row(p, report), &w->mailbox,
               on_report_stored, hold_join(w));
    buffer_fini(&key);
}

void fed_progress_seal(struct fed_session *s)
{
    if (!is_watched(s))
        return;
    (void)site_exchange.open_feeds(s->worker, &s->progress.feed);
    s->report.filters = s->progress.feed.filters;
    if (s->progress.must_store_report)
        fed_progress_store_report(s->worker, s->peer, &s->report);
    s->progress.must_store_report = false;
    fed_relayed_seal(s);
}

/* The backlog is counted in messages, because gaps take sequence numbers too. A lane that has only gaps proves nothing yet. */
void fed_progress_note_heartbeat(struct fed_session *s, const struct fed_heartbeat *h)
{
    uint64_t now_ms = s->link.now.clock_ms, sent_ms = now_ms - min_u64(now_ms, HEARTBEAT_AGE_MS + s->link.rtt_ms);

    for (unsigned lane = 0; lane < LANES; lane++) {
        struct fed_lane_progress *l = &s->progress.lanes[lane];
        const struct fed_backlog *backlog = &h->backlog[lane];
        bool                      has_only_gaps = backlog->messages == 0 && backlog->bytes > 0;

        if (backlog->bytes == 0)
            raise_floor(s, lane);
        if (!has_only_gaps && (l->heartbeat.sent_ms == 0 || backlog->messages <= l->heartbeat.left))
            l->heartbeat = (struct fed_heartbeat_proof){ sent_ms, backlog->messages, fed_link_last_received(&s->link, (enum lane)lane) };
    }
}

/* ---- gaps ---- */

static void add_lost_disk(struct fed_session *s, uint64_t to_ms)
{
    known_gaps_add(&s->report.gaps, s->report.complete_until_ms, to_ms, LOSS_NEW_DISK);
    fed_relayed_add_gap(s, LANES, (struct known_gap){ UINT64_MAX, to_ms, UINT64_C(1) << LOSS_NEW_DISK });
}

void fed_progress_note_incarnation(struct fed_session *s, const struct lanes_inbound *before)
{
    bool has_new_disk = before->incarnation ? before->incarnation != s->link.progress.in.incarnation
                                            : fed_link_peer_knows_another(&s->link);

    if (has_new_disk)
        add_lost_disk(s, clock_unix_ms());
}

/* The site announces its restore on every connection. Once it is complete beyond that time, the gap is already listed. */
void fed_progress_note_restore(struct fed_session *s, int64_t restored_ms)
{
    if (is_source(s->peer) && restored_ms > (int64_t)s->report.complete_until_ms)
        add_lost_disk(s, (uint64_t)restored_ms);
}

void fed_progress_note_return(struct fed_session *s)
{
    if (!fed_standby())
        return;
    s->report.returned_ms = clock_unix_ms();
    s->progress.must_store_report = true;
    fed_relayed_note_return(s);
}

/* Messages that this broker has lost again may be older than what it has proven. */
static void list_gap(struct fed_session *s, enum lane lane, const struct lane_gap *gap)
{
    uint64_t from_ms = min_u64(s->progress.lanes[lane].floor_ms, s->report.complete_until_ms);
    uint64_t lost_from_ms = gap->reason == GAP_LOST && gap->to_ms != 0 ? gap->from_ms : UINT64_MAX;

    known_gaps_add(&s->report.gaps, min_u64(from_ms, lost_from_ms), clock_unix_ms() + 1, gap->reason);
    fed_relayed_add_gap(s, lane, (struct known_gap){ lost_from_ms, clock_unix_ms() + 1, UINT64_C(1) << gap->reason });
    s->progress.must_store_report = true;
}

/* For rules, messages that were refused here are no more missing than those of a local client. */
void fed_progress_report_gap(struct fed_session *s, enum lane lane, const struct lane_gap *gap)
{
    uint64_t      from_ms = gap->to_ms ? gap->from_ms : s->report.lanes[lane].until_ms;
    uint64_t      to_ms = gap->to_ms ? gap->to_ms : clock_unix_ms();

    list_gap(s, lane, gap);
    if (is_watched(s) && gap->reason != GAP_NOT_AUTHORIZED && gap->reason != GAP_REFUSED)
        fed_progress_tell_loss(s->worker, s->peer, 1u << lane, from_ms, to_ms);
}

/* ---- time ---- */

bool fed_progress_accept(const struct fed_session *s, unsigned lane, struct fed_proof *proof, uint64_t *until_ms)
{
    if (proof->time_ms == 0 || proof->seq > s->link.progress.in.marks[lane].seq)
        return false;
    *until_ms = max_u64(fed_progress_unless_ahead(*until_ms), min_u64(proof->time_ms, clock_unix_ms()));
    *proof = (struct fed_proof){ 0, 0 };
    return true;
}

static void accept_proof(struct fed_session *s, unsigned lane, struct fed_proof *proof)
{
    s->progress.has_advanced |= fed_progress_accept(s, lane, proof, &s->report.lanes[lane].until_ms);
}

uint64_t fed_progress_unix_ms_at(uint64_t monotonic_ms)
{
    uint64_t now_ms = clock_unix_ms();    /* first, so that a stall makes the result earlier */

    return now_ms - min_u64(now_ms, clock_monotonic_ms() - monotonic_ms);
}

static void accept_heartbeat(struct fed_session *s, unsigned lane)
{
    struct fed_lane_progress *l = &s->progress.lanes[lane];

    if (l->heartbeat.sent_ms == 0 || l->heartbeat.left > 0 || l->heartbeat.seq > s->link.progress.in.marks[lane].seq)
        return;
    l->proven_ms = l->heartbeat.sent_ms;
    l->heartbeat.sent_ms = 0;
    s->report.lanes[lane].proven_ms = fed_progress_unix_ms_at(l->proven_ms);
    accept_proof(s, lane, &(struct fed_proof){ 0, s->report.lanes[lane].proven_ms });
}

static void advance_complete_until(struct fed_session *s)
{
    struct fed_progress *p = &s->progress;
    uint64_t             proven_ms = UINT64_MAX;
    bool                 clock_went_back = is_ahead(s->report.complete_until_ms);

    for (unsigned lane = 0; lane < LANES; lane++)
        proven_ms = min_u64(proven_ms, p->lanes[lane].proven_ms);
    if ((proven_ms <= p->proven_ms && !clock_went_back) || fed_standby_holds_site(&s->report))
        return;
    if (clock_went_back) {
        s->report.complete_until_ms = p->feed.announced = 0;
        p->feed.delivered_ms = min_u64(p->feed.delivered_ms, clock_unix_ms() + 1);
        fed_relayed_clock_went_back(s);
    }
    s->report.filters = p->feed.filters;
    p->proven_ms = proven_ms;
    if (proven_ms > 0)
        s->report.complete_until_ms = max_u64(s->report.complete_until_ms, fed_progress_unix_ms_at(proven_ms));
    fed_progress_advance_feed(s->worker, &p->feed, s->report.complete_until_ms);
}

void fed_progress_run(struct fed_session *s)
{
    struct fed_progress *p = &s->progress;

    if (!is_watched(s))
        return;
    for (unsigned lane = 0; lane < LANES; lane++) {
        accept_proof(s, lane, &p->lanes[lane].earlier);
        accept_proof(s, lane, &p->lanes[lane].latest);
        accept_heartbeat(s, lane);
        if (p->lanes[lane].earlier.time_ms == 0)
            p->lanes[lane].earlier = p->lanes[lane].latest;
    }
    advance_complete_until(s);
    if (!p->has_advanced || (s->link.now.clock_ms < p->reported_ms + REPORT_MS && p->unreported < REPORT_MESSAGES))
        return;
    p->has_advanced = false;
    p->reported_ms = s->link.now.clock_ms;
    p->unreported = 0;
    fed_progress_tell_times(s->worker, s->peer, s->report.lanes);
    fed_relayed_run(s);
    fed_lock();    /* for a relay, which need not wait for the next report */
    memcpy(s->peer->report.lanes, s->report.lanes, sizeof(s->report.lanes));
    fed_unlock();
}
