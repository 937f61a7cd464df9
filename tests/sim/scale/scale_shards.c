/* scale_shards.c - who votes in which shard and who leads it, and what moves when a node or a zone goes. */
#include <stdio.h>
#include <stdlib.h>

#include "broker/lib/base/clock.h"
#include "broker/lib/base/mem.h"
#include "cluster/consensus/voters.h"
#include "tests/sim/dice.h"
#include "tests/sim/scale/scale.h"

struct plan {
    struct cluster_site *sites;
    size_t               site_count;
    struct voters       *voters;    /* [groups] */
    uint16_t             groups;
};

struct spread {
    unsigned least;
    unsigned most;
    double   mean;
};

static void place(struct plan *p)
{
    voters_place(p->sites, p->site_count, p->groups, 1, p->voters);
}

static struct spread votes_by_site(const struct plan *p)
{
    struct spread s = { .least = UINT32_MAX };

    for (size_t i = 0; i < p->site_count; i++) {
        unsigned n = 0;

        for (unsigned g = 0; g < p->groups; g++)
            n += voters_have(&p->voters[g], p->sites[i].site);
        s.least = min_u32(s.least, n);
        s.most = max_u32(s.most, n);
        s.mean += n / (double)p->site_count;
    }
    return s;
}

static struct spread leads_by_site(const struct plan *p)
{
    struct spread s = { .least = UINT32_MAX };

    for (size_t i = 0; i < p->site_count; i++) {
        unsigned n = 0;

        for (unsigned g = 0; g < p->groups; g++)
            n += p->voters[g].leader == p->sites[i].site;
        s.least = min_u32(s.least, n);
        s.most = max_u32(s.most, n);
        s.mean += n / (double)p->site_count;
    }
    return s;
}

/* Shards that have no majority when all sites of a zone are gone, for the worst zone. */
static unsigned lost_with_a_zone(const struct plan *p, unsigned zones)
{
    unsigned worst = 0;

    for (unsigned zone = 1; zone <= zones; zone++) {
        unsigned lost = 0;

        for (unsigned g = 0; g < p->groups; g++) {
            unsigned gone = 0;

            for (size_t i = 0; i < p->site_count; i++)
                gone += p->sites[i].zone == zone && voters_have(&p->voters[g], p->sites[i].site);
            lost += gone > (p->voters[g].count - 1) / 2;
        }
        worst = max_u32(worst, lost);
    }
    return worst;
}

/* Votes, and leaders, that another site has after the last site went. */
static void take_away_the_last(struct plan *p, unsigned *votes, unsigned *leaders)
{
    struct voters *before = mem_alloc(p->groups * sizeof(*before));

    memcpy(before, p->voters, p->groups * sizeof(*before));
    p->site_count--;
    place(p);
    *votes = *leaders = 0;
    for (unsigned g = 0; g < p->groups; g++) {
        for (unsigned i = 0; i < p->voters[g].count; i++)
            *votes += !voters_have(&before[g], p->voters[g].sites[i]);
        *leaders += before[g].leader != p->voters[g].leader;
    }
    p->site_count++;
    place(p);
    free(before);
}

/* ---- from the three nodes that founded the cluster to all of them ---- */

static bool all_are_up(const void *context, uint64_t site)
{
    (void)context, (void)site;
    return true;
}

static void carry_out(struct group_member *members, size_t *count, enum group_step step, uint64_t site)
{
    struct group_member *m = members;

    while (m < members + *count && m->site != site)
        m++;
    if (step == GROUP_ADD)
        members[(*count)++] = (struct group_member){ site, GROUP_ROLE_SPARE };
    else
        m->role = step == GROUP_STANDBY ? GROUP_ROLE_STANDBY : GROUP_ROLE_VOTER;
}

/* How many steps until the group's votes are where they are to be, if there were three voters at least all the time; else 0. */
static unsigned steps_of(const struct plan *p, const struct voters *placed)
{
    const struct voters_view view = { .sites = p->sites, .site_count = p->site_count, .placed = placed, .self = placed->leader, .is_up = all_are_up };
    struct group_member     *members = mem_zalloc(p->site_count * sizeof(*members));
    size_t                   count = VOTERS_FEW;
    unsigned                 steps = 0, fewest = VOTERS_FEW;
    enum group_step          step;
    uint64_t                 site;

    for (unsigned i = 0; i < VOTERS_FEW; i++)
        members[i] = (struct group_member){ p->sites[i].site, GROUP_ROLE_VOTER };
    for (; voters_next(&view, members, count, &step, &site) && steps < 10 * p->site_count; steps++) {
        unsigned voters = 0;

        carry_out(members, &count, step, site);
        for (size_t i = 0; i < count; i++)
            voters += members[i].role == GROUP_ROLE_VOTER;
        fewest = min_u32(fewest, voters);
    }
    for (unsigned i = 0; i < placed->count; i++)
        fewest = voters_member(members, count, placed->sites[i])->role == GROUP_ROLE_VOTER ? fewest : 0;
    free(members);
    return fewest < VOTERS_FEW ? 0 : steps;
}

bool scale_shards(const struct scale *s)
{
    struct plan   p = { .site_count = s->nodes, .groups = (uint16_t)(s->shards + 1) };    /* and the tables */
    struct dice   dice = dice_new(s->seed, 1);
    struct spread votes, leads;
    unsigned      moved, handed, lost, most_steps = 0, fewest_steps = UINT32_MAX;
    uint64_t      started;
    bool          good;

    p.sites = mem_zalloc(s->nodes * sizeof(*p.sites));
    p.voters = mem_zalloc(p.groups * sizeof(*p.voters));
    for (unsigned i = 0; i < s->nodes; i++)
        p.sites[i] = (struct cluster_site){ .site = dice_u64(&dice) >> 1, .zone = s->zones ? i % s->zones + 1 : 0 };
    started = clock_monotonic_ns();
    place(&p);
    started = clock_monotonic_ns() - started;
    votes = votes_by_site(&p);
    leads = leads_by_site(&p);
    lost = lost_with_a_zone(&p, s->zones);
    take_away_the_last(&p, &moved, &handed);
    for (unsigned g = 0; g < p.groups; g++) {
        unsigned steps = steps_of(&p, &p.voters[g]);

        most_steps = max_u32(most_steps, steps);
        fewest_steps = min_u32(fewest_steps, steps);
    }

    printf("shards\n"
           "  votes of a node: %u to %u, %.1f on average; leads %u to %u, %.1f on average\n"
           "  without a zone: %u shards have no majority\n"
           "  a node goes, or comes: %u votes move, %u shards get another leader\n"
           "  from the first three nodes to all: %u to %u steps for each shard, one at a time\n"
           "  to find all that: %.2f ms\n",
           votes.least, votes.most, votes.mean, leads.least, leads.most, leads.mean, lost, moved, handed, fewest_steps,
           most_steps, (double)started / 1e6);
    good = scale_holds(votes.most <= 1.25 * votes.mean + 2 || s->nodes < 3 * s->zones,
                       "no node votes in many more shards than others");
    good = scale_holds(leads.most <= 1.25 * leads.mean + 2, "no node leads many more shards than others") && good;
    good = scale_holds(s->zones < 3 || lost == 0, "a zone may be lost") && good;
    good = scale_holds(moved <= 3 * votes.mean, "most votes stay where they are") && good;
    good = scale_holds(fewest_steps > 0, "votes arrive, and are never fewer than three") && good;
    free(p.sites);
    free(p.voters);
    return good;
}
