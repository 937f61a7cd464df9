/* consensus_leases.c - leases on the consensus thread: what they ask of groups and links, and who asks for them. */
#include "broker/lib/base/clock.h"
#include "cluster/consensus/consensus_parts.h"
#include "cluster/consensus/leases.h"
#include "cluster/link/links.h"

/* Without a replica here. Who has no mirror yet asks for nothing: the leader would wait for it with each SUBACK. */
static void look_far(const struct consensus *c, uint16_t group, struct lease_group *out)
{
    const struct whereabout at = whereabouts_of(c->whereabouts, group);

    out->applied = out->committed = atomic_load_explicit(&c->members[group].mirrored, memory_order_acquire);
    out->term = at.term;
    out->leader = out->applied ? at.leader : 0;
}

/* With nothing on its way to the state thread, all that is committed was applied: also barriers, which never go there. */
static void ls_look(void *context, uint16_t group, struct lease_group *out)
{
    const struct consensus *c = context;
    const struct member    *m = &c->members[group];

    if (!is_served(c, group)) {
        if (c->config.far)
            look_far(c, group, out);
        return;
    }
    out->term = group_term(m->group);
    out->leader = group_leader(m->group);
    out->leads = group_is_leader(m->group);
    out->committed = group_handed_index(m->group);
    out->applied = m->applied >= m->handed ? out->committed : m->applied;
    out->entry = m->handed_term == out->term ? m->handed : 0;
}

static bool ls_leaves(void *context, uint64_t site)
{
    return steward_lets_go(context, site);
}

static void ls_send(void *context, uint64_t to, struct view message)
{
    struct consensus     *c = context;
    const struct peer_up *peer = peers_find(c, to);

    if (peer)    /* else asked again soon */
        (void)links_send_over(c->config.links, to, peer->connection, LANE_CONSENSUS, LINK_LEASE, message);
}

static void ls_known(void *context, struct proposal *p)
{
    struct consensus *c = context;

    replies_add(&c->replies, p);
}

static bool ls_only_mirrors(void *context, uint16_t group, uint64_t site)
{
    const struct consensus *c = context;

    return holdings_of(c->holdings, site, group) == HOLDS_MUTE;
}

/* An idle group has no entry of this term to tell of: it gets one. */
static bool ls_mirrors(void *context, uint16_t group, uint64_t site)
{
    struct consensus          *c = context;
    const struct member       *m = &c->members[group];
    const struct cluster_site *s = voters_site(c->sites, c->site_count, site);

    enum holding               holds = holdings_of(c->holdings, site, group);

    if (!s || (!s->replicant && holds != HOLDS_NOT && holds != HOLDS_MUTE) || !group_members_are_settled(m->group))
        return false;
    if (m->handed_term == group_term(m->group))
        return true;
    if (c->config.idle)
        c->config.idle(c->config.context, group);
    return false;
}

static const struct leases_ops lease_ops = { ls_look, consensus_members, ls_leaves, ls_send, ls_known, ls_mirrors, ls_only_mirrors };

void consensus_start_leases(struct consensus *c)
{
    c->leases = leases_new(&(struct leases_config){ .site = c->config.site,
                                                    .groups = (uint16_t)(c->config.groups - c->config.own_groups),
                                                    .ops = &lease_ops,
                                                    .context = c },
                           clock_boottime_ms());
}

void consensus_receive_lease(struct consensus *c, uint64_t from, struct view message)
{
    EACH_GROUP(c, i)
        group_peer_is_alive(c->members[i].group, from);
    leases_receive(c->leases, from, message, clock_boottime_ms());
}

/* Without a replica there may be no lease because the filters are not mirrored yet. A leader is enough then. */
static void note_served(struct consensus *c, uint64_t now_ms)
{
    uint64_t lapsed_ms = 0;

    for (uint16_t i = 0; i < c->config.groups; i++) {
        if (!is_own_group(c, i) && c->members[i].is_used && (is_served(c, i) || consensus_leader(c, i) == 0))
            lapsed_ms = max_u64(lapsed_ms, leases_lapsed_ms(c->leases, i, now_ms));
    }
    atomic_store_explicit(&c->served_ms, now_ms - min_u64(lapsed_ms, now_ms), memory_order_relaxed);
}

void consensus_ask_leases(struct consensus *c, uint64_t now_ms)
{
    if (now_ms - c->leases_ms < LEASE_ASK_MS || c->stopping)
        return;
    c->leases_ms = now_ms;
    leases_ask(c->leases, clock_boottime_ms());
    note_served(c, clock_boottime_ms());
    if (c->config.beat)
        c->config.beat(c->config.context);
}

bool consensus_owes_lease(struct consensus *c, uint16_t group, uint64_t site)
{
    return leases_may_live(c->leases, group, site, clock_boottime_ms());
}

/* ---- any thread ---- */

void consensus_mirrored(struct consensus *c, uint16_t group, uint64_t index)
{
    atomic_ullong     *mirrored = &c->members[group].mirrored;
    unsigned long long now = atomic_load_explicit(mirrored, memory_order_relaxed);

    while (index > now) {
        if (atomic_compare_exchange_weak_explicit(mirrored, &now, index, memory_order_release, memory_order_relaxed)) {
            mailbox_wake(&c->mailbox);    /* a lease may be in force now, or a SUBACK wait for it */
            return;
        }
    }
}

uint64_t consensus_lease_lapsed_ms(const struct consensus *c, uint16_t group)
{
    return c->config.links ? leases_lapsed_ms(c->leases, group, clock_boottime_ms()) : 0;
}

uint64_t consensus_unserved_ms(const struct consensus *c)
{
    uint64_t served_ms = atomic_load_explicit(&c->served_ms, memory_order_relaxed);

    return served_ms ? clock_boottime_ms() - served_ms : UINT64_MAX;
}

static void open_wait(struct letter *l, void *owner)
{
    struct consensus *c = owner;
    struct proposal  *p = proposal_of(l);

    if (!c->stopping && c->leases && !atomic_load_explicit(&c->ended, memory_order_relaxed)) {
        leases_wait(c->leases, p);
        return;
    }
    answer_closed(p);
}

void consensus_wait_known(struct consensus *c, struct proposal *p)
{
    p->letter.open = open_wait;
    mailbox_post(&c->mailbox, &p->letter);
    if (atomic_load_explicit(&c->ended, memory_order_seq_cst))    /* as consensus_propose() */
        (void)mailbox_drain(&c->mailbox, c);
}
