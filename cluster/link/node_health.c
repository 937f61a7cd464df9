/*
 * node_health.c - see node_health.h.
 *
 *   report: flags1 faults1 reach2 digest8 system_us8 cluster_us8 count2 { site8 flags1 reach2 } ... unreached8
 *           room8 held8 level1 avoided8
 *
 * `reach` is the number of peers that a node reaches, and `digest` identifies that set. The list of those peers goes only
 * to a node with another digest, so it is empty in a healthy cluster. Numbers are little-endian. Later builds may append
 * to a report.
 */
#include "cluster/link/node_health.h"

#include <stdlib.h>

#include "broker/lib/base/clock.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/mem.h"
#include "cluster/link/cluster_time.h"

enum {
    REACH_MS = 1500,         /* a peer is reached if it has answered a ping of this age */
    RELAYED_MS = 1000,       /* what a peer says of a third node is believed so long */
    SLOW_WRITE_MS = 500,
    BARELY_SLOW_MS = 750,    /* below it, the ticks may find one disk slow and an equal one not */
    SLUGGISH_WRITES = 3,     /* in a row that a tick saw unfinished, as it does every write of over a tick */
    STALLED_MS = 4000,       /* of slow writes in a row */
    CUT_MS = 2500,           /* of not reaching a node that others reach */
    SERVING_MS = 1000,       /* without some lease, a node still counts as serving */
    BEHIND_MS = 5000,
    NO_MAJORITY_MS = 1000,   /* a withdrawn node returns when the others are too few for so long, */
    NEEDED_MS = 8000,        /* or when none of them has served for so long; */
    STAY_MS = 60000,         /* it then stays while the leaders move the votes */
    RETURN_MS = 2000,        /* without a fault; it doubles when the node withdraws again soon */
    RETURN_DOUBLINGS_MAX = 4,
    NEW_MS = 30000,
    FORGET_MS = 60000,
    FULL_MS = 1000,          /* at the reserve: equal volumes reach it at slightly different times */
    ROOM_KNOWN_MS = 5000,    /* a peer's last report of its space is believed so long */
    SHRINK_MS = 15000,       /* to catch up and to free the space */
    CLOCK_ERROR_MS = 30000,
    CLOCK_WRONG_MS = 2000,   /* longer than the cluster time takes to follow a step of all clocks */
};

enum report_flag {
    IS_MEMBER = 1,
    IS_REPLICANT = 2,
    IS_WITHDRAWN = 4,
    IS_NEW = 8,               /* it has started or returned within NEW_MS */
    IS_SERVING = 16,
    HAS_SLOW_DISK = 32,       /* half the way to HEALTH_DISK: disks that stall together cross that line at different ticks */
    HAS_CONFIRMED_TIME = 64,
    HAS_SLUGGISH_DISK = 128,  /* SLUGGISH_WRITES */
};

/* What decides which of two nodes yields. */
struct standing {
    uint64_t site;
    unsigned flags;
    unsigned reach;
};

struct known_node {
    struct standing      standing;       /* from its own report, or else from a peer's */
    unsigned             faults;
    uint64_t             unreached_site;
    uint64_t             digest;
    struct clock_reading clock;
    struct health_space  space;
    struct health_shuns  shuns;
    uint64_t             heard_ms;       /* its last pong arrived; 0: never, as the next three */
    uint64_t             answered_ms;    /* the ping of that pong left */
    uint64_t             relayed_ms;     /* a peer reported that it reaches this node */
    uint64_t             withdrawn_ms;   /* it last reported that it had withdrawn */
};

struct node_health {
    struct health_state state;
    struct standing     own;
    uint64_t            digest;
    struct health_input input;
    struct cluster_time time;
    int64_t             system_offset_us;
    struct known_node  *nodes;
    size_t              node_count;
    uint64_t            now_ms;
    uint64_t            ticked_ms;
    uint64_t            faultless_ms;    /* the last tick without a fault */

    /* For how long each has been so. */
    uint64_t write_ms;             /* the unfinished write is under way */
    uint64_t slow_writes_ms;       /* finished writes have been slow */
    uint64_t last_write_ms;        /* write_ms of the last finished write */
    uint64_t outranked_ms;
    uint64_t behind_ms;
    uint64_t full_ms;
    uint64_t clock_wrong_ms;
    uint64_t no_majority_ms;
    uint64_t nobody_serves_ms;
    uint64_t recovered_ms;
    uint64_t present_ms;           /* this node is a connected member, and not withdrawn */

    uint64_t stay_ms;              /* left of STAY_MS */
    uint64_t shrink_ms;            /* left of SHRINK_MS */
    uint64_t
        peers_peak_bytes; /* the most that a peer has held since this node reached its reserve, or last tried to shrink */
    unsigned sluggish_writes;
    unsigned return_doublings;
    bool     has_withdrawn;
};

uint32_t health_rules_off;

static uint64_t patience_ms(uint64_t ms)
{
    return health_rule_holds(HEALTH_RULE_PATIENCE) ? FAILURE_TIMEOUT_MS(ms) : ms / 8;
}

static void count_time(uint64_t *duration_ms, bool goes_on, uint64_t elapsed_ms)
{
    *duration_ms = goes_on ? *duration_ms + elapsed_ms : 0;
}

/* ---- other nodes ---- */

static struct known_node *find_node(const struct node_health *h, uint64_t site)
{
    for (size_t i = 0; i < h->node_count; i++) {
        if (h->nodes[i].standing.site == site)
            return &h->nodes[i];
    }
    return NULL;
}

/* Valid until the next call. */
static struct known_node *find_or_add_node(struct node_health *h, uint64_t site)
{
    struct known_node *n = find_node(h, site);

    if (n)
        return n;
    h->nodes = mem_realloc(h->nodes, (h->node_count + 1) * sizeof(*h->nodes));
    n = &h->nodes[h->node_count++];
    *n = (struct known_node){ .standing.site = site };
    return n;
}

static bool is_recent(const struct node_health *h, uint64_t then_ms, uint64_t within_ms)
{
    return then_ms != 0 && h->now_ms <= then_ms + FAILURE_TIMEOUT_MS(within_ms);
}

static bool is_heard(const struct node_health *h, const struct known_node *n)
{
    return is_recent(h, n->heard_ms, REACH_MS);
}

static bool is_reached(const struct node_health *h, const struct known_node *n)
{
    return is_recent(h, n->answered_ms, REACH_MS);
}

static bool is_relayed(const struct node_health *h, const struct known_node *n)
{
    return is_recent(h, n->relayed_ms, RELAYED_MS);
}

static bool is_fit(const struct standing *s)
{
    return (s->flags & (IS_MEMBER | IS_WITHDRAWN | HAS_SLOW_DISK)) == IS_MEMBER;
}

static bool outranks(const struct standing *a, const struct standing *b)
{
    if ((a->flags ^ b->flags) & IS_MEMBER)
        return a->flags & IS_MEMBER;
    if ((a->flags ^ b->flags) & IS_REPLICANT)
        return b->flags & IS_REPLICANT;
    if (a->reach != b->reach)
        return a->reach > b->reach;
    if ((a->flags ^ b->flags) & IS_NEW)
        return b->flags & IS_NEW;
    return a->site < b->site;
}

static void forget_old_nodes(struct node_health *h)
{
    for (size_t i = h->node_count; i-- > 0;) {
        if (!is_recent(h, max_u64(h->nodes[i].heard_ms, h->nodes[i].relayed_ms), FORGET_MS))
            h->nodes[i] = h->nodes[--h->node_count];
    }
}

static uint64_t digest_of(uint64_t site)
{
    return hash_mix(site ^ 0x9e3779b97f4a7c15u, 0xe7037ed1a0b428dbu);
}

static void count_reached(struct node_health *h)
{
    h->own.reach = 0;
    h->digest = digest_of(h->own.site);
    for (size_t i = 0; i < h->node_count; i++) {
        if (is_reached(h, &h->nodes[i])) {
            h->own.reach++;
            h->digest += digest_of(h->nodes[i].standing.site);
        }
    }
}

struct survey {
    unsigned fit_cores;
    unsigned unfit_cores;
    unsigned slow_cores;
    unsigned sluggish_cores; /* among the fit ones */
    unsigned recent_cores;                    /* also those whose reports are late */
    unsigned cores_up_to[SPACE_CRITICAL + 1]; /* of these, the ones that take part, with that level or a better one */
    uint64_t most_held_bytes;                 /* by one that takes part */
    bool     has_critical_core;
    bool     has_full_core;
    uint64_t yields_to;    /* a node that this one does not reach and must make way for; 0: none */
    bool     somebody_serves;
};

/* A withdrawn node stays so whatever its rank: a swap would disconnect the other node's clients for nothing. */
static bool yields_to(const struct node_health *h, const struct known_node *n)
{
    if (is_reached(h, n) || !is_relayed(h, n))
        return false;
    if (!health_rule_holds(HEALTH_RULE_ONE_SIDE))
        return true;
    return is_fit(&n->standing) && (h->state.is_withdrawn || outranks(&n->standing, &h->own));
}

static void survey_space(struct survey *s, const struct known_node *core)
{
    s->has_full_core |= core->space.level >= SPACE_AT_RESERVE;
    s->has_critical_core |= core->space.level == SPACE_CRITICAL && !(core->standing.flags & IS_WITHDRAWN);
}

/* The load that fills a volume also delays reports and slows disks. Such a core still has its room. If it did not count, a full
 * node would think itself needed, and make all nodes refuse. A core that has just returned may need its room for what it has missed. */
static void survey_room(const struct node_health *h, struct survey *s, const struct known_node *core)
{
    unsigned role = core->standing.flags & (IS_MEMBER | IS_WITHDRAWN);
    bool     is_known = is_recent(h, core->heard_ms, ROOM_KNOWN_MS);
    unsigned best_level = is_recent(h, core->withdrawn_ms, SHRINK_MS) ? SPACE_AT_RESERVE : SPACE_FINE;

    s->recent_cores += role != 0 && (is_known || is_relayed(h, core));
    if (role != IS_MEMBER || !is_known)
        return;
    s->most_held_bytes = max_u64(s->most_held_bytes, core->space.held_bytes);
    for (unsigned level = max_u32(core->space.level, best_level); level <= SPACE_CRITICAL; level++)
        s->cores_up_to[level]++;
}

static struct survey survey_nodes(const struct node_health *h)
{
    struct survey s = { 0 };

    for (size_t i = 0; i < h->node_count; i++) {
        const struct known_node *n = &h->nodes[i];
        unsigned                 flags = n->standing.flags;

        if (!(flags & IS_REPLICANT))
            survey_room(h, &s, n);
        if (!is_heard(h, n) && !is_relayed(h, n))
            continue;
        if (!(flags & IS_REPLICANT)) {
            s.fit_cores += is_fit(&n->standing);
            s.unfit_cores += (flags & (IS_WITHDRAWN | HAS_SLOW_DISK)) != 0;
            s.slow_cores += (flags & (IS_WITHDRAWN | HAS_SLOW_DISK)) == HAS_SLOW_DISK;
            s.sluggish_cores += is_fit(&n->standing) && flags & HAS_SLUGGISH_DISK;
            if (is_heard(h, n))
                survey_space(&s, n);
        }
        if (yields_to(h, n))
            s.yields_to = n->standing.site;
        s.somebody_serves |= is_fit(&n->standing) && flags & IS_SERVING;
    }
    return s;
}

/* ---- disk and clock ---- */

/*
 * Measures the log's writes without timing them: each tick sees only how many have finished and whether one is under way.
 * A write is hung for as long as consecutive ticks find it unfinished. When it finishes, a slow write adds its time to
 * slow_writes_ms, and a fast one resets that sum.
 */
static void watch_disk(struct node_health *h, const struct health_input *in, uint64_t elapsed_ms)
{
    uint64_t done = in->writes_done - h->input.writes_done;
    uint64_t slow_ms = patience_ms(SLOW_WRITE_MS);

    if (done > 0) {
        /*
         * write_ms misses the write's time before the first tick and after the last one that saw it, which is up to two
         * ticks, so a tick and a half is added. A slow write can finish together with one other, because the Raft term
         * and the entries are written by two threads. More than two mean that the disk is fast again.
         */
        bool was_slow = h->write_ms > 0 && h->write_ms + 3 * HEALTH_TICK_MS / 2 > slow_ms && done <= 2 &&
                        health_rule_holds(HEALTH_RULE_SLOW_DISK);

        count_time(&h->slow_writes_ms, was_slow, h->write_ms + elapsed_ms);
        h->last_write_ms = h->write_ms;
        h->sluggish_writes = h->input.is_writing && done <= 2 ? min_u32(h->sluggish_writes + 1, SLUGGISH_WRITES) : 0;
    }
    count_time(&h->write_ms, done == 0 && in->is_writing && h->input.is_writing, elapsed_ms);
    h->state.disk_hung_ms = h->write_ms;
    h->state.disk_stalled_ms = h->slow_writes_ms + (h->write_ms >= slow_ms ? h->write_ms : 0);
}

static bool disk_hangs(const struct node_health *h)
{
    return h->write_ms >= patience_ms(STALLED_MS);
}

static bool disk_is_stalled(const struct node_health *h)
{
    if (h->slow_writes_ms == 0 && !health_rule_holds(HEALTH_RULE_HUNG_DISK))
        return false;
    return h->state.disk_stalled_ms >= patience_ms(STALLED_MS);
}

/* Disks that are all near the limit cross it by the chance of their ticks. The node that does so first is no worse than the others. */
static bool is_as_slow_as_most(const struct node_health *h, const struct survey *s)
{
    unsigned cores = s->fit_cores + s->unfit_cores + 1;

    return max_u64(h->write_ms, h->last_write_ms) < patience_ms(BARELY_SLOW_MS) && s->sluggish_cores > 0 &&
           2 * (s->sluggish_cores + s->slow_cores + 1) > cores;
}

static void update_time(struct node_health *h)
{
    struct clock_reading *clocks = mem_alloc((h->node_count + 1) * sizeof(*clocks));
    size_t                count = 0;

    clocks[count++] = (struct clock_reading){ .system_us = h->system_offset_us };
    for (size_t i = 0; i < h->node_count; i++) {
        if (is_heard(h, &h->nodes[i]))
            clocks[count++] = h->nodes[i].clock;
    }
    cluster_time_update(&h->time, clocks, count, (int64_t)(h->input.log_time_ms - h->now_ms) * 1000, h->input.is_alone);
    h->state.stamp_lead_us = cluster_time_stamp_lead(&h->time, clocks, count);
    free(clocks);
    h->state.time_is_known = h->time.is_known;
    h->state.time_has_majority = h->time.has_majority;
    h->state.time_offset_us = h->time.offset_us;
    h->state.clock_skew_ms = h->time.is_known ? (h->system_offset_us - h->time.offset_us) / 1000 : 0;
}

/* ---- space ---- */

static bool most_cores_have(const struct node_health *h, const struct survey *s, enum space_level level)
{
    unsigned cores = s->recent_cores + !h->input.is_replicant;

    return 2 * s->cores_up_to[level] > cores;
}

/* A node that has withdrawn stays out down to the reserve, and also when the others fill up: it could not store what it has missed. */
static bool is_too_full_to_take_part(const struct node_health *h, const struct survey *s)
{
    if (h->state.is_withdrawn && h->state.faults & HEALTH_SPACE)
        return h->input.space.level >= SPACE_AT_RESERVE;
    return h->input.space.level == SPACE_CRITICAL && most_cores_have(h, s, SPACE_AT_HEADROOM) &&
           health_rule_holds(HEALTH_RULE_FULL_WITHDRAWS);
}

static bool peers_hold_less_than(const struct survey *s, uint64_t bytes)
{
    return s->cores_up_to[SPACE_CRITICAL] > 0 && s->most_held_bytes + max_u64(bytes / 4, MIB) <= bytes;
}

/* A withdrawn node does not learn that a backlog has been deleted, but it sees that the others hold less. */
static void watch_space(struct node_health *h, const struct survey *s, uint64_t elapsed_ms)
{
    const struct health_space *own = &h->input.space;

    count_time(&h->full_ms, own->level >= SPACE_AT_RESERVE && most_cores_have(h, s, SPACE_FINE), elapsed_ms);
    if (!h->state.is_withdrawn)
        h->shrink_ms -= min_u64(h->shrink_ms, elapsed_ms);
    if (own->level < SPACE_AT_RESERVE) {
        h->shrink_ms = 0;
        h->peers_peak_bytes = s->most_held_bytes;
    } else if (peers_hold_less_than(s, min_u64(own->held_bytes, h->peers_peak_bytes)) &&
               health_rule_holds(HEALTH_RULE_RETURN_TO_SHRINK)) {
        h->shrink_ms = FAILURE_TIMEOUT_MS(SHRINK_MS);
        h->peers_peak_bytes = s->most_held_bytes;
    } else if (s->cores_up_to[SPACE_CRITICAL] > 0) {
        h->peers_peak_bytes = max_u64(h->peers_peak_bytes, s->most_held_bytes);
    }
}

/* ---- the verdict ---- */

static unsigned find_faults(struct node_health *h, const struct survey *s, uint64_t elapsed_ms)
{
    bool     is_unserved = h->input.is_member && h->input.unserved_ms >= FAILURE_TIMEOUT_MS(BEHIND_MS);
    unsigned faults = 0;

    count_time(&h->outranked_ms, s->yields_to && health_rule_holds(HEALTH_RULE_CUT_LINK), elapsed_ms);
    count_time(&h->behind_ms, is_unserved && s->somebody_serves, elapsed_ms);
    count_time(&h->clock_wrong_ms, llabs(h->state.clock_skew_ms) > CLOCK_ERROR_MS, elapsed_ms);
    if (disk_is_stalled(h) && !is_as_slow_as_most(h, s))
        faults |= HEALTH_DISK;
    if (h->clock_wrong_ms >= CLOCK_WRONG_MS)
        faults |= HEALTH_CLOCK;
    if (h->outranked_ms >= patience_ms(CUT_MS) || (h->state.is_withdrawn && s->yields_to))
        faults |= HEALTH_LINK;
    /* When a quorum returns, one node is the first to serve; that does not make the others behind. */
    if (h->behind_ms >= FAILURE_TIMEOUT_MS(SERVING_MS) && !h->state.is_withdrawn)
        faults |= HEALTH_BEHIND;
    if (h->full_ms >= FAILURE_TIMEOUT_MS(FULL_MS) || is_too_full_to_take_part(h, s))
        faults |= HEALTH_SPACE;
    if (h->input.has_closed_listener)
        faults |= HEALTH_LISTENER;
    return faults;
}

/* A fault may strike all nodes at once, so only a report from well after its beginning counts. */
static bool has_healthy_peer(const struct node_health *h)
{
    uint64_t since_ms = h->state.faults ? h->faultless_ms + UINT64_C(3) * HEALTH_TICK_MS : 0;

    for (size_t i = 0; i < h->node_count; i++) {
        const struct known_node *n = &h->nodes[i];

        if (is_heard(h, n) && n->answered_ms >= since_ms && is_fit(&n->standing) && n->faults == 0)
            return true;
    }
    return false;
}

static bool others_suffice(const struct node_health *h, const struct survey *s)
{
    if (!health_rule_holds(HEALTH_RULE_FIT_MAJORITY))
        return true;
    if (is_too_full_to_take_part(h, s) && most_cores_have(h, s, SPACE_AT_HEADROOM))
        return true;
    if (h->input.is_replicant)
        return s->fit_cores > s->unfit_cores;
    return s->fit_cores > s->unfit_cores + 1;
}

static void withdraw(struct node_health *h)
{
    bool is_again = h->has_withdrawn && h->present_ms < FAILURE_TIMEOUT_MS(STAY_MS);

    h->return_doublings = is_again ? min_u32(h->return_doublings + 1, RETURN_DOUBLINGS_MAX) : 0;
    h->has_withdrawn = h->state.is_withdrawn = true;
}

/* A disk that hangs is of no use to a quorum. A slow one is, and so is a node with one broken link. */
static void decide_withdrawal(struct node_health *h, const struct survey *s, uint64_t elapsed_ms)
{
    bool was_withdrawn = h->state.is_withdrawn;
    bool has_cause =
        h->state.faults & (HEALTH_DISK | HEALTH_LINK) || (is_too_full_to_take_part(h, s) && h->shrink_ms == 0);

    h->stay_ms -= min_u64(h->stay_ms, elapsed_ms);
    count_time(&h->no_majority_ms, was_withdrawn && !others_suffice(h, s), elapsed_ms);
    count_time(&h->nobody_serves_ms, was_withdrawn && !s->somebody_serves && !disk_hangs(h), elapsed_ms);
    count_time(&h->recovered_ms, was_withdrawn && !has_cause, elapsed_ms);
    if (!was_withdrawn) {
        if (has_cause && h->input.may_withdraw && others_suffice(h, s) && (h->stay_ms == 0 || disk_hangs(h)))
            withdraw(h);
    } else if (h->nobody_serves_ms >= FAILURE_TIMEOUT_MS(NEEDED_MS) &&
               health_rule_holds(HEALTH_RULE_RETURN_IF_NEEDED)) {
        h->stay_ms = FAILURE_TIMEOUT_MS(STAY_MS);
        h->state.is_withdrawn = false;
    } else if (!h->input.may_withdraw || h->no_majority_ms >= FAILURE_TIMEOUT_MS(NO_MAJORITY_MS) ||
               h->recovered_ms >= (uint64_t)RETURN_MS << h->return_doublings) {
        h->state.is_withdrawn = false;
    }
}

static unsigned own_flags(const struct node_health *h)
{
    return (h->input.is_member ? IS_MEMBER : 0u) | (h->input.is_replicant ? IS_REPLICANT : 0u) |
           (h->state.is_withdrawn ? IS_WITHDRAWN : 0u) | (h->present_ms < NEW_MS ? IS_NEW : 0u) |
           (h->input.unserved_ms < FAILURE_TIMEOUT_MS(SERVING_MS) ? IS_SERVING : 0u) |
           (h->state.disk_stalled_ms >= patience_ms(STALLED_MS) / 2 ? HAS_SLOW_DISK : 0u) |
           (h->sluggish_writes == SLUGGISH_WRITES ? HAS_SLUGGISH_DISK : 0u) |
           (h->time.is_confirmed ? HAS_CONFIRMED_TIME : 0u);
}

void node_health_tick(struct node_health *h, const struct health_input *in, uint64_t now_us)
{
    uint64_t      elapsed_ms;
    struct survey s;

    h->now_ms = now_us / 1000;
    elapsed_ms = h->ticked_ms ? min_u64(h->now_ms - h->ticked_ms, UINT64_C(2) * HEALTH_TICK_MS) : 0;
    h->ticked_ms = h->now_ms;
    watch_disk(h, in, elapsed_ms);
    h->input = *in;
    h->system_offset_us = (int64_t)(in->system_us - now_us);
    forget_old_nodes(h);
    count_reached(h);
    update_time(h);
    s = survey_nodes(h);
    watch_space(h, &s, elapsed_ms);
    h->state.faults = find_faults(h, &s, elapsed_ms);
    h->state.unreached_site = h->state.faults & HEALTH_LINK ? s.yields_to : 0;
    if (h->state.faults == 0)
        h->faultless_ms = h->now_ms;
    h->state.has_healthy_peer = has_healthy_peer(h);
    decide_withdrawal(h, &s, elapsed_ms);
    count_time(&h->present_ms, in->is_member && h->own.reach > 0 && !h->state.is_withdrawn, elapsed_ms);
    h->own.flags = own_flags(h);
    h->state.space = in->space;
    h->state.shuns = in->shuns;
    h->state.has_critical_peer = s.has_critical_core && health_rule_holds(HEALTH_RULE_FULL_PEER_REFUSES);
    h->state.has_full_peer = s.has_full_core;
    h->state.withdraws_if_full =
        in->may_withdraw && most_cores_have(h, &s, SPACE_AT_HEADROOM) && h->stay_ms == 0 && h->shrink_ms == 0;
    h->state.is_shrinking = in->space.level >= SPACE_AT_RESERVE && peers_hold_less_than(&s, in->space.held_bytes);
    h->state.has_slow_majority = s.slow_cores > 0 && s.slow_cores + !!(h->own.flags & HAS_SLOW_DISK) >
                                                         s.fit_cores + !(h->own.flags & HAS_SLOW_DISK);
}

/* ---- reports ---- */

static void put_reached(const struct node_health *h, bool is_wanted, struct buffer *out)
{
    size_t count = 0;

    for (size_t i = 0; is_wanted && i < h->node_count; i++)
        count += is_reached(h, &h->nodes[i]);
    put_le(out, count, 2);
    for (size_t i = 0; is_wanted && i < h->node_count; i++) {
        const struct standing *s = &h->nodes[i].standing;

        if (!is_reached(h, &h->nodes[i]))
            continue;
        put_le(out, s->site, 8);
        put_le(out, s->flags, 1);
        put_le(out, s->reach, 2);
    }
}

void node_health_report(const struct node_health *h, uint64_t to, uint64_t system_us, uint64_t now_us,
                        struct buffer *out)
{
    const struct known_node *peer = find_node(h, to);

    put_le(out, (h->own.flags & ~(unsigned)HAS_CONFIRMED_TIME) | (h->time.is_confirmed ? HAS_CONFIRMED_TIME : 0u), 1);
    put_le(out, h->state.faults, 1);
    put_le(out, h->own.reach, 2);
    put_le(out, h->digest, 8);
    put_le(out, system_us, 8);
    put_le(out, now_us + (uint64_t)h->time.offset_us, 8);
    put_reached(h, peer && peer->digest != h->digest, out);
    put_le(out, h->state.unreached_site, 8);
    put_le(out, h->state.space.room_bytes, 8);
    put_le(out, h->state.space.held_bytes, 8);
    put_le(out, h->state.space.level, 1);
    put_le(out, h->state.shuns.avoided, 8);
}

static void read_reached(struct node_health *h, struct cursor *in)
{
    for (uint64_t count = read_le(in, 2); count > 0; count--) {
        struct standing    s = { .site = read_le(in, 8) };
        struct known_node *n;

        s.flags = (unsigned)read_le(in, 1);
        s.reach = (unsigned)read_le(in, 2);
        if (cursor_failed(in))
            return;
        if (s.site == h->own.site)
            continue;
        n = find_or_add_node(h, s.site);
        n->relayed_ms = h->now_ms;
        if (!is_reached(h, n))
            n->standing = s;
    }
}

void node_health_heard(struct node_health *h, uint64_t from, struct view report, uint64_t system_us,
                       uint64_t round_trip_us, uint64_t now_us)
{
    struct cursor      in = cursor_of(report);
    struct known_node *n = find_or_add_node(h, from);
    uint64_t           cluster_us;

    h->now_ms = now_us / 1000;
    if (n->heard_ms == 0)
        n->clock.system_us = n->clock.cluster_us = h->system_offset_us;
    n->heard_ms = h->now_ms;
    n->answered_ms = max_u64(n->answered_ms, h->now_ms - min_u64(h->now_ms, round_trip_us / 1000));
    n->standing.flags = (unsigned)read_le(&in, 1);    /* an empty report reads as zeros: no member to rely on */
    if (n->standing.flags & IS_WITHDRAWN)
        n->withdrawn_ms = h->now_ms;
    n->faults = (unsigned)read_le(&in, 1);
    n->standing.reach = (unsigned)read_le(&in, 2);
    n->digest = read_le(&in, 8);
    if (report.len > 0)
        system_us = read_le(&in, 8);
    cluster_us = read_le(&in, 8);
    n->clock.system_us = clock_offset_refine(n->clock.system_us, system_us, now_us, round_trip_us);
    n->clock.is_confirmed = n->standing.flags & HAS_CONFIRMED_TIME;
    if (n->clock.is_confirmed)
        n->clock.cluster_us = clock_offset_refine(n->clock.cluster_us, cluster_us, now_us, round_trip_us);
    read_reached(h, &in);
    n = find_or_add_node(h, from);    /* read_reached() may have moved it */
    n->unreached_site = read_le(&in, 8);
    n->space.room_bytes = read_le(&in, 8);
    n->space.held_bytes = read_le(&in, 8);
    n->space.level = (enum space_level)min_u64(read_le(&in, 1), SPACE_CRITICAL);
    n->shuns.avoided = read_le(&in, 8);
    if (!h->time.is_confirmed)    /* before the first Raft message of this peer can make this node a leader */
        update_time(h);
}

/* ---- questions ---- */

const struct health_state *node_health_state(const struct node_health *h)
{
    return &h->state;
}

bool node_health_of_peer(const struct node_health *h, uint64_t site, struct peer_health *out)
{
    const struct known_node *n = find_node(h, site);

    if (!n || !is_heard(h, n))
        return false;
    *out = (struct peer_health){
        .faults = n->faults,
        .is_withdrawn = n->standing.flags & IS_WITHDRAWN,
        .clock_skew_ms = h->time.is_known ? (n->clock.system_us - h->time.offset_us) / 1000 : 0,
        .unreached_site = n->unreached_site,
        .space = n->space,
        .shuns = n->shuns,
    };
    return true;
}

static const struct {
    unsigned    fault;
    const char *name;
    const char *text;
} texts[] = {
    { HEALTH_DISK, "disk", "its disk hangs or is very slow" },
    { HEALTH_CLOCK, "clock", "its clock disagrees with the other nodes" },
    { HEALTH_LINK, "link", "it does not reach a node that the others reach" },
    { HEALTH_BEHIND, "behind", "it cannot serve shards that other nodes serve" },
    { HEALTH_LISTENER, "listener", "a listener could not be opened" },
    { HEALTH_SPACE, "space", "its disk is nearly full" },
};

const char *health_fault_name(unsigned fault)
{
    for (size_t i = 0; i < ARRAY_LEN(texts); i++) {
        if (texts[i].fault == fault)
            return texts[i].name;
    }
    return NULL;
}

void health_faults_describe(unsigned faults, struct view unreached, struct buffer *out)
{
    const char *separator = "";

    for (size_t i = 0; i < ARRAY_LEN(texts); i++) {
        if (!(faults & texts[i].fault))
            continue;
        if (texts[i].fault == HEALTH_LINK && unreached.len > 0)
            buffer_printf(out, "%sit does not reach node %.*s, which the others reach", separator, VIEW_ARG(unreached));
        else
            buffer_printf(out, "%s%s", separator, texts[i].text);
        separator = "; ";
    }
    if (!*separator)
        buffer_printf(out, "it is recovering from a fault");
}

/* ---- life ---- */

struct node_health *node_health_new(uint64_t site)
{
    struct node_health *h = mem_zalloc(sizeof(*h));

    h->own.site = site;
    h->peers_peak_bytes = UINT64_MAX; /* the others may have deleted a backlog while this node was down */
    return h;
}

void node_health_free(struct node_health *h)
{
    if (!h)
        return;
    free(h->nodes);
    free(h);
}
