/* progress.c - see progress.h. */
#include "bridge/federation/status/progress.h"

#include "bridge/federation/connection/session.h"
#include "bridge/queue/progress_history.h"
#include "bridge/queue/site_progress.h"
#include "broker/lib/base/clock.h"

enum {
    REPORT_MS = 1000,
    CLOCK_SKEW_MS = 3000,       /* between nodes */
    REPORT_MESSAGES = 2000,     /* a rule holds a backlog's messages in memory until the next report */
    HEARTBEAT_AGE_MS =
        2000, /* a site reads the size of its backlog once a second, and a reading waits 500 ms for its sync */
};

struct report {
    struct site_progress       site;
    struct buffer              rules;       /* the site's `up` */
    const struct fed_progress *progress;    /* NULL: unknown */
    enum lane                  only_lane;   /* LANES: all */
};

static bool site_sends(const struct site_progress *site, struct view filter, uint64_t *until_ms)
{
    const struct report *r = CONTAINER_OF(site, const struct report, site);
    struct cursor        c = cursor_of(buffer_view(&r->rules));
    struct fed_rule      rule;
    bool                 sends = false;

    for (const uint8_t *at = c.p; fed_rule_next(&c, &rule); at = c.p) {
        if ((r->only_lane != LANES && rule.lane != r->only_lane) ||
            !fed_rules_overlap((struct view){ (const char *)at, (size_t)(c.p - at) }, filter))
            continue;
        sends = true;
        *until_ms = min_u64(*until_ms, r->progress ? r->progress->lanes[rule.lane].until_ms : 0);
    }
    return sends;
}

/* The caller frees r->rules. */
static void report_init(struct report *r, struct fed_peer *p, const struct fed_progress *progress)
{
    *r = (struct report){ .site = { .id = p->id, .name = p->name, .sends = site_sends },
                          .progress = progress,
                          .only_lane = LANES };
    fed_lock();
    r->site.heartbeat_ms = (uint32_t)min_u64(p->report.heartbeat_ms, UINT32_MAX);
    r->site.last_seen_ms = p->report.last_seen_ms;
    buffer_append_view(&r->rules, buffer_view(&p->contract.inbound));
    fed_unlock();
}

static void each_site(site_progress_fn *fn, void *arg)
{
    FED_EACH_PEER(p)
    {
        struct report r;

        if (p->role != FED_SITE || !fed_site_is_accepted(view_of(p->name)))
            continue;
        report_init(&r, p, NULL);
        fn(arg, &r.site);
        buffer_fini(&r.rules);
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

void fed_progress_tick(void)
{
    FED_EACH_PEER(p)
    {
        if (p->role == FED_SITE)
            progress_history_note(PROGRESS_OF_SITE, p->name,
                                  fed_progress_unless_ahead(fed_peer_report(p).complete_until_ms));
    }
}

void fed_progress_note_message(struct fed_session *s, enum lane lane, uint64_t seq, const struct lane_record *r)
{
    s->progress.lanes[lane].latest = (struct fed_proof){ seq, r->time_ms };
    s->progress.unreported++;
}

void fed_progress_note_heartbeat(struct fed_session *s, const struct fed_heartbeat *h)
{
    uint64_t now_ms = clock_unix_ms(), time_ms = now_ms - min_u64(now_ms, HEARTBEAT_AGE_MS + s->link.rtt_ms);

    for (unsigned lane = 0; lane < LANES; lane++) {
        struct fed_proof *proof = &s->progress.lanes[lane].heartbeat;
        uint64_t          seq = s->link.progress.in.marks[lane].seq + min_u64(h->backlog[lane].messages, LANE_SEQ_MAX);

        if (proof->time_ms == 0 || seq <= proof->seq || h->backlog[lane].messages == 0)
            *proof = (struct fed_proof){ seq, time_ms };
    }
}

static bool is_watched(const struct fed_session *s)
{
    return s->peer->role == FED_SITE && site_exchange.progressed;
}

void fed_progress_note_incarnation(struct fed_session *s, const struct lanes_inbound *before)
{
    bool has_new_disk = before->incarnation ? before->incarnation != s->link.progress.in.incarnation
                                            : fed_link_peer_knows_another(&s->link);

    if (has_new_disk)
        known_gaps_add(&s->report.gaps, s->report.complete_until_ms, clock_unix_ms(), KNOWN_GAP_NEW_DISK);
}

/* The site announces its restore on every connection. Once it is complete beyond that time, the gap is already listed. */
void fed_progress_note_restore(struct fed_session *s, int64_t restored_ms)
{
    if (restored_ms > (int64_t)s->report.complete_until_ms)
        known_gaps_add(&s->report.gaps, s->report.complete_until_ms, (uint64_t)restored_ms, KNOWN_GAP_NEW_DISK);
}

/* For rules, messages that were refused here are no more missing than those of a local client. */
void fed_progress_report_gap(struct fed_session *s, enum lane lane, const struct lane_gap *gap)
{
    uint64_t      from_ms = gap->to_ms ? gap->from_ms : s->progress.lanes[lane].until_ms;
    uint64_t      to_ms = gap->to_ms ? gap->to_ms : clock_unix_ms();
    struct report r;

    known_gaps_add(&s->report.gaps, from_ms, to_ms, gap->reason);
    if (!is_watched(s) || gap->reason == GAP_NOT_AUTHORIZED || gap->reason == GAP_REFUSED)
        return;
    report_init(&r, s->peer, NULL);
    r.only_lane = lane;
    r.site.lost_from_ms = from_ms;
    r.site.lost_to_ms = to_ms;
    site_exchange.progressed(s->worker, &r.site);
    buffer_fini(&r.rules);
}

static void accept_proof(struct fed_session *s, unsigned lane, struct fed_proof *proof)
{
    uint64_t *until_ms = &s->progress.lanes[lane].until_ms;

    if (proof->time_ms == 0 || proof->seq > s->link.progress.in.marks[lane].seq)
        return;
    *until_ms = max_u64(fed_progress_unless_ahead(*until_ms), min_u64(proof->time_ms, clock_unix_ms()));
    *proof = (struct fed_proof){ 0, 0 };
    s->progress.has_advanced = true;
}

uint64_t fed_progress_until_ms(const struct fed_session *s)
{
    uint64_t until_ms = UINT64_MAX;

    for (unsigned lane = 0; lane < LANES; lane++)
        until_ms = min_u64(until_ms, s->progress.lanes[lane].until_ms);
    return until_ms;
}

void fed_progress_run(struct fed_session *s)
{
    struct fed_progress *p = &s->progress;
    struct report        r;

    if (!is_watched(s))
        return;
    for (unsigned lane = 0; lane < LANES; lane++) {
        accept_proof(s, lane, &p->lanes[lane].earlier);
        accept_proof(s, lane, &p->lanes[lane].latest);
        accept_proof(s, lane, &p->lanes[lane].heartbeat);
        if (p->lanes[lane].earlier.time_ms == 0)
            p->lanes[lane].earlier = p->lanes[lane].latest;
    }
    if (!p->has_advanced || (s->link.now.clock_ms < p->reported_ms + REPORT_MS && p->unreported < REPORT_MESSAGES))
        return;
    p->has_advanced = false;
    p->reported_ms = s->link.now.clock_ms;
    p->unreported = 0;
    report_init(&r, s->peer, p);
    site_exchange.progressed(s->worker, &r.site);
    buffer_fini(&r.rules);
}
