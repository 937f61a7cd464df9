/* relayed_progress.c - see relayed_progress.h. */
#include "bridge/federation/status/relayed_progress.h"

#include <stdlib.h>

#include "bridge/federation/connection/session.h"
#include "bridge/federation/status/standby_progress.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/mem.h"

#define REASON_BIT(reason) (UINT64_C(1) << (reason))

enum { CLOCK_SKEW_MS = 3000 };    /* between the relay's nodes */

/* A site as one connection of its relay knows it. */
struct fed_relayed {
    struct fed_relayed *next;
    struct fed_peer    *site;
    uint64_t            broker_ids[2];    /* its present and its former one; both 0 while it is withdrawn */
    struct buffer       up;
    bool                keeps_order, must_store_report;
    struct site_feed    feed;
    struct fed_claim    latest;
    struct fed_claim    reference;        /* an earlier one, whose sent_ms converts the site's times after it */
    uint64_t            advanced_ms;      /* arrived_ms of the claim that gave its "complete until" */
    struct relay_lane {
        unsigned         site_lanes;      /* a bit for each lane of the site that feeds it */
        struct fed_claim waiting, proven;
        uint64_t         floor_ms;        /* the site's next message in it is no older */
        struct lane_pair {
            struct fed_proof earlier, latest;
            uint64_t         until_ms;
        } pairs[LANES];                   /* by the site's lane */
    } lanes[LANES];
};

#define EACH_RELAYED(r, s) for (struct fed_relayed * (r) = (s)->progress.relayed; (r); (r) = (r)->next)

/* ---- claims ---- */

struct fed_claim fed_claim_of(const struct fed_session *s, uint64_t sent_ms, const struct fed_report *said)
{
    struct fed_claim claim = { .arrived_ms = s->link.now.clock_ms, .sent_ms = sent_ms, .rtt_ms = s->link.rtt_ms, .complete_until_ms = said->complete_until_ms };

    memcpy(claim.lanes, said->lanes, sizeof(claim.lanes));
    return claim;
}

uint64_t fed_claim_time_ms(const struct fed_claim *claim, uint64_t relay_ms)
{
    uint64_t arrived_ms = fed_progress_unix_ms_at(claim->arrived_ms),
             age_ms = claim->sent_ms - min_u64(claim->sent_ms, relay_ms);

    return relay_ms == 0 ? 0 : arrived_ms - min_u64(arrived_ms, age_ms);
}

/* Never later than the true time. A time that lies ahead of the relay's own clock proves nothing. */
static uint64_t earliest_time_ms(const struct fed_claim *claim, uint64_t relay_ms)
{
    uint64_t time_ms = relay_ms > claim->sent_ms + CLOCK_SKEW_MS ? 0 : fed_claim_time_ms(claim, relay_ms);

    return time_ms - min_u64(time_ms, claim->rtt_ms);
}

/* The relay's clock can fall behind between a site's time and the claim of it, as when its machine is paused. So the time is also
 * converted by a comparison of the clocks from before it, and the earlier result counts. */
static uint64_t site_time_ms(const struct fed_relayed *r, const struct fed_report *report,
                             const struct fed_claim *claim, uint64_t relay_ms)
{
    uint64_t time_ms = earliest_time_ms(claim, relay_ms);
    uint64_t before_here_ms = report->complete_until_ms, before_there_ms = report->relayed.complete_until_ms;

    if (r->reference.arrived_ms != 0 && r->reference.sent_ms <= relay_ms) {
        before_there_ms = r->reference.sent_ms;
        before_here_ms = earliest_time_ms(&r->reference, before_there_ms);
    }
    if (before_here_ms == 0)
        return time_ms;
    return min_u64(time_ms, before_here_ms + (relay_ms - min_u64(relay_ms, before_there_ms)));
}

/* What goes beyond the heartbeats is the time of a message, and no clock of the relay has changed that. The time of a heartbeat
 * counts only if it has risen since the claim before: that of an absent site may be from before a step of the relay's clock. */
static uint64_t claimed_until_ms(const struct fed_relayed *r, const struct fed_report *report,
                                 const struct fed_claim *claim, const struct fed_claim *before, unsigned site_lane)
{
    const struct fed_lane_times *times = &claim->lanes[site_lane];
    bool has_risen = before->arrived_ms != 0 && times->proven_ms > before->lanes[site_lane].proven_ms;

    if (times->until_ms > times->proven_ms)
        return min_u64(times->until_ms, clock_unix_ms());
    return has_risen ? site_time_ms(r, report, claim, times->proven_ms) : 0;
}

/* ---- sites ---- */

static void find_lanes(const struct fed_session *s, struct view up, struct relay_lane lanes[LANES])
{
    for (unsigned lane = 0; lane < LANES; lane++)
        lanes[lane].site_lanes = 0;
    for (unsigned site_lane = 0; site_lane < LANES; site_lane++) {
        unsigned relay_lanes = fed_rules_lanes_for(buffer_view(&s->progress.relay_up), up, (enum lane)site_lane);

        for (unsigned lane = 0; lane < LANES; lane++)
            lanes[lane].site_lanes |= (relay_lanes >> lane & 1) << site_lane;
    }
}

bool fed_relayed_is_granted(const struct fed_session *s, struct view up)
{
    return fed_rules_lanes_for(buffer_view(&s->policy->may_send), up, LANES) != 0 &&
           fed_rules_lanes_for(buffer_view(&s->progress.relay_up), up, LANES) != 0;
}

/* The revision is above those of the relay's earlier connections, whose rows may not have reached this node yet. */
void fed_relayed_set_report(struct fed_session *s, struct fed_relayed *r, struct fed_report *report)
{
    report->revision = max_u64(report->revision + 1, s->report.connects << 32);
    fed_peer_set_report(r->site, report);
    r->keeps_order = report->relayed.keeps_order;
    fed_lock();
    r->broker_ids[0] = report->relayed.is_withdrawn ? 0 : r->site->contract.broker_id;
    fed_unlock();
    r->broker_ids[1] = report->relayed.is_withdrawn ? 0 : report->relayed.former_broker_id;
}

static struct fed_relayed *add_relayed(struct fed_session *s, struct fed_peer *site, const struct fed_report *report,
                                       uint64_t delivered_ms)
{
    struct fed_relayed *r = mem_zalloc(sizeof(*r));

    r->site = site;
    r->feed = (struct site_feed){ .id = site->id,
                                  .filters = report->filters,
                                  .delivered_ms = delivered_ms,
                                  .until_ms = fed_progress_unless_ahead(report->complete_until_ms),
                                  .heartbeat_ms = s->link.heartbeat_ms };
    for (unsigned lane = 0; lane < LANES; lane++)
        r->lanes[lane].floor_ms = r->feed.until_ms;
    r->next = s->progress.relayed;
    s->progress.relayed = r;
    return r;
}

void fed_relayed_connect(struct fed_session *s)
{
    fed_lock();
    buffer_append_view(&s->progress.relay_up, buffer_view(&s->peer->contract.inbound));
    fed_unlock();
    for (struct fed_peer *site = atomic_load(&s->peer->relayed); site; site = site->next) {
        struct fed_report   report = fed_peer_report(site);
        struct fed_relayed *r = add_relayed(s, site, &report, s->progress.feed.delivered_ms);

        fed_lock();
        buffer_append_view(&r->up, buffer_view(&site->contract.inbound));
        fed_unlock();
        find_lanes(s, buffer_view(&r->up), r->lanes);
        report.relayed.is_withdrawn |= !fed_relayed_is_granted(s, buffer_view(&r->up));
        fed_relayed_set_report(s, r, &report);
        fed_peer_publish_report(site, s->worker);
    }
}

void fed_relayed_fini(struct fed_session *s)
{
    while (s->progress.relayed) {
        struct fed_relayed *r = s->progress.relayed;

        s->progress.relayed = r->next;
        buffer_fini(&r->up);
        free(r);
    }
    buffer_fini(&s->progress.relay_up);
}

/* What the site has sent before it was listed has counted as the relay's own, and so have its gaps. */
static void begin_listing(const struct fed_session *s, uint64_t first_connected_ms, struct fed_report *report)
{
    uint64_t reasons = fed_gap_reasons_since(&s->report.gaps, first_connected_ms);

    report->relayed.relay_id = s->peer->id;
    report->first_connected_ms = first_connected_ms;
    report->returned_ms = s->report.returned_ms;
    report->relayed.listed_from_ms = s->report.unlisted_ms > first_connected_ms ? s->report.unlisted_ms : 0;
    known_gaps_insert(&report->gaps, (struct known_gap){ 0, clock_unix_ms(), reasons });
}

/* ---- gaps ---- */

/* As on a direct link, rules are not told of a refusal or a new disk. */
static void add_gap(struct fed_session *s, struct fed_relayed *r, struct fed_report *report, struct known_gap gap,
                    unsigned site_lanes)
{
    const uint64_t untold = REASON_BIT(GAP_NOT_AUTHORIZED) | REASON_BIT(GAP_REFUSED) | REASON_BIT(LOSS_NEW_DISK);

    known_gaps_insert(&report->gaps, gap);
    r->must_store_report = true;
    if (gap.reasons & ~untold)
        fed_progress_tell_loss(s->worker, r->site, site_lanes, gap.from_ms, gap.to_ms);
}

static bool has_gap(const struct known_gaps *gaps, const struct known_gap *gap)
{
    for (size_t i = 0; i < KNOWN_GAPS_MAX; i++) {
        if (memcmp(&gaps->items[i], gap, sizeof(*gap)) == 0)
            return true;
    }
    return false;
}

/* Each is converted once, so that it does not move with the delay of later frames or with the relay's clock. */
static void take_gaps(struct fed_session *s, struct fed_relayed *r, const struct fed_claim *claim,
                      const struct known_gaps *said, struct fed_report *report)
{
    const uint64_t of_links = (REASON_BIT(GAP_REASONS) - 1) | REASON_BIT(LOSS_NEW_DISK);

    for (const struct known_gap *gap = said->items; gap < said->items + KNOWN_GAPS_MAX; gap++) {
        struct known_gap here = { earliest_time_ms(claim, min_u64(gap->from_ms, gap->to_ms)), fed_claim_time_ms(claim, gap->to_ms), gap->reasons & of_links };

        if (here.reasons && !has_gap(&report->relayed.gaps, gap))
            add_gap(s, r, report, here, FED_ALL_LANES);
    }
    report->relayed.gaps = *said;
}

/* To be called before the sites' times rise. */
static void raise_floors(struct fed_session *s)
{
    EACH_RELAYED(r, s)
    {
        for (unsigned lane = 0; lane < LANES; lane++) {
            if (s->progress.passed_lanes >> lane & 1)
                r->lanes[lane].floor_ms = r->feed.until_ms;
        }
    }
    s->progress.passed_lanes = 0;
}

/* The times in a gap record are those of its first and last message. Those between may be of other sites, and older or newer. */
void fed_relayed_add_gap(struct fed_session *s, enum lane lane, struct known_gap gap)
{
    raise_floors(s);
    EACH_RELAYED(r, s)
    {
        struct fed_report report = fed_peer_report(r->site);
        uint64_t          floor_ms = lane == LANES ? r->feed.until_ms : r->lanes[lane].floor_ms;
        struct known_gap  own = { min_u64(gap.from_ms, min_u64(fed_progress_unless_ahead(floor_ms), gap.to_ms)), gap.to_ms, gap.reasons };
        unsigned          site_lanes = lane == LANES ? FED_ALL_LANES : r->lanes[lane].site_lanes;

        if (site_lanes == 0)
            continue;
        add_gap(s, r, &report, own, site_lanes);
        fed_relayed_set_report(s, r, &report);
        if (lane == LANES)    /* outside of a slice */
            fed_peer_publish_report(r->site, s->worker);
    }
}

void fed_relayed_note_return(struct fed_session *s)
{
    EACH_RELAYED(r, s)
    {
        struct fed_report report = fed_peer_report(r->site);

        report.returned_ms = s->report.returned_ms;
        r->must_store_report = true;
        fed_relayed_set_report(s, r, &report);
    }
}

/* ---- entries ---- */

static void follow_contract(struct fed_session *s, struct fed_relayed *r, const struct fed_hello *contract,
                            struct fed_report *report)
{
    if (r->broker_ids[0] != 0 &&
        r->broker_ids[0] != contract->broker_id) /* the relay may still have messages of its old disk */
        report->relayed.former_broker_id = r->broker_ids[0];
    fed_peer_greeted(r->site, contract);
    if (view_eq(buffer_view(&r->up), contract->sends))
        return;
    buffer_clear(&r->up);
    buffer_append_view(&r->up, contract->sends);
    find_lanes(s, contract->sends, r->lanes);
}

struct fed_relayed *fed_relayed_note_entry(struct fed_session *s, struct fed_peer *site,
                                           const struct fed_hello *contract, const struct fed_claim *claim,
                                           const struct fed_report *said, struct fed_report *report)
{
    struct fed_relayed *r = s->progress.relayed;
    uint64_t            filters = said->filters ? said->filters + s->progress.feed.filters : report->filters;

    while (r && r->site != site)
        r = r->next;
    if (!r && report->connects == 0)
        begin_listing(s, earliest_time_ms(claim, said->first_connected_ms), report);
    if (!r) {
        r = add_relayed(s, site, report, report->connects == 0 ? report->relayed.listed_from_ms : clock_unix_ms() + 1);
        r->must_store_report = true;
    }
    follow_contract(s, r, contract, report);
    if (filters != r->feed.filters)
        r->feed.announced = r->feed.stored = 0;
    r->feed.filters = report->filters = filters;
    take_gaps(s, r, claim, &said->gaps, report);
    report->relayed.named_ms = clock_unix_ms();
    r->latest = *claim;
    for (struct relay_lane *l = r->lanes; l < r->lanes + LANES; l++) {
        if (l->waiting.arrived_ms == 0)
            l->waiting = *claim;
    }
    return r;
}

/* ---- messages ---- */

static struct fed_relayed *find_origin(const struct fed_session *s, struct view path)
{
    for (struct cursor c = cursor_of(path); cursor_left(&c) > 0;) {
        uint64_t id = read_le(&c, 8);

        EACH_RELAYED(r, s)
        {
            if (id != 0 && (r->broker_ids[0] == id || r->broker_ids[1] == id))
                return r;
        }
    }
    return NULL;
}

struct site_feed *fed_relayed_begin_message(struct fed_session *s, const struct lane_record *record)
{
    struct fed_relayed *r = s->progress.origin = find_origin(s, record->visited);

    if (!r && record->visited.len > 0)
        s->report.unlisted_ms = clock_unix_ms() + 1;
    return r ? &r->feed : NULL;
}

void fed_relayed_end_message(struct fed_session *s, enum lane lane, uint64_t seq, const struct lane_record *record)
{
    struct fed_relayed *r = s->progress.origin;
    struct fed_rule     rule;

    r->feed.delivered_ms = clock_unix_ms() + 1;
    if (r->keeps_order && fed_rules_find(buffer_view(&r->up), record->topic, &rule))
        r->lanes[lane].pairs[rule.lane].latest = (struct fed_proof){ seq, record->time_ms };
}

void fed_relayed_seal(struct fed_session *s)
{
    EACH_RELAYED(r, s)
    {
        struct fed_report report;

        if (LIKELY(!r->must_store_report))
            continue;
        report = fed_peer_report(r->site);
        fed_progress_store_report(s->worker, r->site, &report);
        r->must_store_report = false;
    }
}

/* ---- time ---- */

static void accept_proofs(struct fed_session *s, struct fed_relayed *r, unsigned lane, const struct fed_report *report)
{
    struct relay_lane *l = &r->lanes[lane];
    uint64_t           proven_ms = s->progress.lanes[lane].proven_ms;
    bool               has_new_claim = l->waiting.arrived_ms != 0 && l->waiting.arrived_ms <= proven_ms;
    struct fed_claim   before = l->proven;

    if (has_new_claim) {
        l->proven = r->latest.arrived_ms <= proven_ms ? r->latest : l->waiting;
        l->waiting = r->latest.arrived_ms <= proven_ms ? (struct fed_claim){ .arrived_ms = 0 } : r->latest;
    }
    for (unsigned site_lane = 0; site_lane < LANES; site_lane++) {
        struct lane_pair *pair = &l->pairs[site_lane];

        (void)fed_progress_accept(s, lane, &pair->earlier, &pair->until_ms);
        (void)fed_progress_accept(s, lane, &pair->latest, &pair->until_ms);
        if (pair->earlier.time_ms == 0)
            pair->earlier = pair->latest;
        if (has_new_claim)
            pair->until_ms = max_u64(fed_progress_unless_ahead(pair->until_ms),
                                     claimed_until_ms(r, report, &l->proven, &before, site_lane));
    }
}

/* Returns whether a time has changed. */
static bool collect_lane_times(const struct fed_relayed *r, struct fed_report *report)
{
    struct fed_lane_times *times = report->lanes;
    bool                   has_changed = false;

    for (unsigned site_lane = 0; site_lane < LANES; site_lane++) {
        uint64_t until_ms = UINT64_MAX;

        for (const struct relay_lane *l = r->lanes; l < r->lanes + LANES; l++) {
            if (l->site_lanes >> site_lane & 1)
                until_ms = min_u64(until_ms, l->pairs[site_lane].until_ms);
        }
        until_ms = max_u64(until_ms, report->complete_until_ms);
        has_changed |= until_ms != times[site_lane].until_ms;
        times[site_lane] = (struct fed_lane_times){ until_ms, until_ms };
    }
    return has_changed;
}

/* A reference is kept until the site's time has passed it, or until the relay's clock goes back. */
static void renew_reference(struct fed_relayed *r, const struct fed_claim *claim)
{
    if (claim->complete_until_ms >= r->reference.sent_ms || claim->sent_ms < r->reference.sent_ms)
        r->reference = *claim;
}

static void advance_complete_until(struct fed_session *s, struct fed_relayed *r, struct fed_report *report)
{
    const struct fed_claim *oldest = &r->lanes[0].proven;

    for (const struct relay_lane *l = r->lanes; l < r->lanes + LANES; l++)
        oldest = l->proven.arrived_ms < oldest->arrived_ms ? &l->proven : oldest;
    report->complete_until_ms = fed_progress_unless_ahead(report->complete_until_ms);
    if (oldest->arrived_ms == r->advanced_ms || fed_standby_holds_site(report))
        return;
    r->advanced_ms = oldest->arrived_ms;
    /* A time that the relay repeats or withdraws proves nothing new, whatever its clock says by now. */
    if (oldest->complete_until_ms != 0 && oldest->complete_until_ms != report->relayed.complete_until_ms) {
        report->complete_until_ms =
            max_u64(report->complete_until_ms, site_time_ms(r, report, oldest, oldest->complete_until_ms));
        report->relayed.complete_until_ms = oldest->complete_until_ms;
    }
    renew_reference(r, oldest);
    if (report->complete_until_ms > 0)
        fed_progress_advance_feed(s->worker, &r->feed, report->complete_until_ms);
}

void fed_relayed_clock_went_back(struct fed_session *s)
{
    EACH_RELAYED(r, s)
    {
        struct fed_report report = fed_peer_report(r->site);

        report.complete_until_ms = fed_progress_unless_ahead(report.complete_until_ms);
        r->feed.until_ms = r->feed.announced = 0;
        r->feed.delivered_ms = min_u64(r->feed.delivered_ms, clock_unix_ms() + 1);
        fed_relayed_set_report(s, r, &report);
    }
}

void fed_relayed_run(struct fed_session *s)
{
    raise_floors(s);
    EACH_RELAYED(r, s)
    {
        struct fed_report report = fed_peer_report(r->site);

        if (report.relayed.is_withdrawn)
            continue;
        for (unsigned lane = 0; lane < LANES; lane++)
            accept_proofs(s, r, lane, &report);
        advance_complete_until(s, r, &report);
        if (collect_lane_times(r, &report))
            fed_progress_tell_times(s->worker, r->site, report.lanes);
        fed_relayed_set_report(s, r, &report);
    }
}
