/*
 * lease.c - the interest lease (cluster/consensus/leases.h): three sites, two terms, one durable subscription.
 *
 * Site 0 leads the first term. Site 1 may win the second, and site 0 need not hear of it. Messages of a lease are
 * delayed at will and lost; what is committed reaches the others whenever it likes. Time is a tick that all timers
 * share, so clocks run at the same rate here: the margins in leases.c are for those that do not.
 *
 * Site 2 has the filters from another site (interest_mirror.h): it `knows` when it was told. It may be a replicant, or a replica
 * that comes while the node runs: then it has the log, too, reads the mirror until it takes over (broker/core/durable/shard_moves.h), and
 * is not in the group from the beginning.
 *
 * What must hold (sessions.md, I5): once SUBACK was sent, no site that does not know the filter has a lease. It would
 * acknowledge a message for this subscription, and nobody would keep it.
 */
#include "search.h"

enum { SITES = 3, TERMS = 2, FRESH = 1, LEASE = 1 };    /* ticks: a stamp says something, a lease lasts */

enum rule {
    QUORUM,
    STAMPED,
    WAITS_ONCE_ELECTED,
    SETTLED,
    VERSION,
    FROM_QUESTION,
    WAITS_FOR_LEASES,
    MIRROR_KEEPS,
    SAYS_WHAT_IT_READS,
    TAKES_OVER_WHOLE,
    IN_THE_GROUP,
    RULES
};
static const char *const rules[RULES + 1] = {
    [QUORUM] = "a leader grants only while a majority has confirmed its term",
    [STAMPED] = "a confirmation counts from when the leader asked for it",
    [WAITS_ONCE_ELECTED] = "a new leader reckons with the leases of the one before",
    [SETTLED] = "a leader grants only what it can know: its term has a committed entry",
    [VERSION] = "a lease holds once its site has applied what the leader had committed",
    [FROM_QUESTION] = "a lease counts from the question, not from the answer",
    [WAITS_FOR_LEASES] = "SUBACK waits for sites that have a lease and have not got the filter",
    [MIRROR_KEEPS] = "a mirror that is told anew keeps what it has until it was told as much",
    [SAYS_WHAT_IT_READS] = "who has a replica and reads a mirror says what the mirror has",
    [TAKES_OVER_WHOLE] = "a replica takes the place of a mirror once it has as much",
    [IN_THE_GROUP] = "a site has a lease only if every leader to come will know that it is in the group",
};

enum place { OUTSIDE, ADDED, MEMBER };    /* of site 2; ADDED: in the log of site 0, and not committed */

enum kind { NOTHING, QUESTION, STAMP, GRANT };

/* On its way between a leader and a site. Timers are the ticks that are left. */
struct letter_on_way {
    uint8_t kind;
    uint8_t fresh;    /* of the leader's stamp in it */
    uint8_t lease;    /* that the question is worth */
    uint8_t term;     /* the site's */
    uint8_t knows;    /* question: the site has the filter; grant: it must, for the lease to hold */
};

struct lease_state {
    uint8_t              term[SITES];
    uint8_t              knows[SITES];     /* applied the filter */
    uint8_t              lease[SITES];
    uint8_t              added;            /* in which term the filter was committed; 0: not yet */
    uint8_t              elected;          /* site 1: 0 no, 1 yes, 2 and settled */
    uint8_t              subscribed;       /* SUBACK was sent */
    uint8_t              place;            /* of site 2 in the group, */
    uint8_t              replica;          /*   its replica has the filter, and it does not read it yet, */
    uint8_t              serves;           /*   and now it does */
    uint8_t              heard[TERMS][SITES];    /* by each leader: its term was confirmed */
    uint8_t              acked[TERMS][SITES];    /* ... the site has the filter */
    uint8_t              owed[TERMS][SITES];     /* ... the site may have a lease */
    uint8_t              stamp[TERMS][SITES];    /* by each site: of the leader's last stamp */
    struct letter_on_way way[TERMS][SITES];
};

static void begin(void *state)
{
    struct lease_state *at = state;

    for (unsigned s = 0; s < SITES; s++)
        at->term[s] = 1;
}

static const char *broken(const void *state)
{
    const struct lease_state *at = state;

    for (unsigned s = 0; s < SITES; s++) {
        if (at->subscribed && at->lease[s] && !at->knows[s])
            return "a site acknowledges what the new subscription was to get";
    }
    return NULL;
}

/* Leader 0 leads as long as it has not heard of the next term. */
static bool leads(const struct lease_state *at, unsigned l)
{
    return l == 0 ? at->term[0] == 1 : at->elected == 2;
}

static bool votes(const struct lease_state *at, unsigned site)
{
    return site != 2 || at->place == MEMBER;
}

/* What it says to a leader: that it has the filter. */
static bool says(const struct lease_state *at, const struct search *s, unsigned site)
{
    return at->knows[site] || (site == 2 && at->replica && !rule_holds(s, SAYS_WHAT_IT_READS));
}

static bool has_quorum(const struct lease_state *at, unsigned l, const struct search *s)
{
    bool confirmed = false;

    for (unsigned i = 0; i < SITES; i++)
        confirmed |= i != l && votes(at, i) && at->heard[l][i];
    return confirmed || !rule_holds(s, QUORUM);
}

static void raise_to(uint8_t *timer, uint8_t ticks)
{
    if (*timer < ticks)
        *timer = ticks;
}

/* ---- what can make no difference any more is forgotten, so that equal states look equal ---- */

static void forget_letter(const struct lease_state *at, unsigned l, unsigned site, struct letter_on_way *way)
{
    bool deaf = l == 0 && at->term[0] == 2;    /* the leader is none any more */

    if (deaf)
        way->fresh = 0;
    if (at->knows[site])
        way->lease = 0;
    if ((way->kind == QUESTION && deaf) || (way->kind == STAMP && !way->fresh) ||
        (way->kind == GRANT && !way->fresh && at->knows[site]))
        *way = (struct letter_on_way){ 0 };
}

static void forget(struct lease_state *at, const struct search *s)
{
    for (unsigned l = 0; l < TERMS; l++) {
        for (unsigned i = 0; i < SITES; i++) {
            forget_letter(at, l, i, &at->way[l][i]);
            if (l == 0 && at->term[0] == 2)
                at->heard[l][i] = at->stamp[l][i] = at->owed[l][i] = at->acked[l][i] = 0;
            if (at->subscribed || at->acked[l][i])
                at->owed[l][i] = 0;
            if (at->subscribed)
                at->acked[l][i] = 0;
        }
    }
    if (!rule_holds(s, MIRROR_KEEPS) || !rule_holds(s, TAKES_OVER_WHOLE))
        return;
    for (unsigned i = 0; i < SITES; i++)    /* who knows it does so for good, wherever it reads */
        at->lease[i] = at->knows[i] ? 0 : at->lease[i];
    if (at->knows[2])
        at->replica = at->serves = 0;
}

static void reach(struct search *s, const char *how, struct lease_state next)
{
    forget(&next, s);
    search_reach(s, how, &next);
}

/* ---- time, elections, the log ---- */

static void run_down(uint8_t *timers, size_t count)
{
    for (size_t i = 0; i < count; i++)
        timers[i] = (uint8_t)(timers[i] - (timers[i] > 0));
}

static void tick(struct lease_state next, struct search *s)
{
    run_down(next.lease, SITES);
    for (unsigned l = 0; l < TERMS; l++) {
        run_down(next.heard[l], SITES);
        run_down(next.owed[l], SITES);
        run_down(next.stamp[l], SITES);
        for (unsigned i = 0; i < SITES; i++) {
            run_down(&next.way[l][i].fresh, 1);
            run_down(&next.way[l][i].lease, 1);
        }
    }
    reach(s, "time passes", next);
}

static void elect(struct lease_state next, struct search *s, unsigned voter)
{
    if (next.elected || !votes(&next, voter))
        return;
    next.place = next.place == MEMBER ? MEMBER : OUTSIDE;
    next.term[1] = next.term[voter] = 2;
    next.elected = rule_holds(s, SETTLED) ? 1 : 2;
    for (unsigned i = 0; i < SITES && rule_holds(s, WAITS_ONCE_ELECTED); i++)
        next.owed[1][i] = i == 1 || !votes(&next, i) ? 0 : FRESH + LEASE;
    reach(s, voter ? "site 2 votes for site 1" : "site 0 votes for site 1", next);
}

/* Its own entry is committed, and with it all that was before. */
static void settle(struct lease_state next, struct search *s)
{
    if (next.elected != 1)
        return;
    next.elected = 2;
    next.knows[1] |= next.added != 0;
    reach(s, "site 1 commits the first entry of its term", next);
}

static void hear_of_term(struct lease_state next, struct search *s, unsigned site)
{
    if (!next.elected || next.term[site] == 2)
        return;
    next.term[site] = 2;
    reach(s, site ? "site 2 hears of the second term" : "site 0 hears of the second term", next);
}

/* A majority must be of the leader's term. */
static void add_filter(struct lease_state next, struct search *s, unsigned l)
{
    unsigned of_term = 0;

    for (unsigned i = 0; i < SITES; i++)
        of_term += votes(&next, i) && next.term[i] == l + 1;
    if (next.added || !leads(&next, l) || of_term < 2)
        return;
    next.added = (uint8_t)(l + 1);
    next.knows[l] = 1;
    reach(s, l ? "site 1 commits the filter" : "site 0 commits the filter", next);
}

static void apply(struct lease_state next, struct search *s, unsigned site)
{
    static const char *const how[] = { "site 0 gets the filter", "site 1 gets the filter", "site 2 gets the filter" };

    if (!next.added || next.knows[site])
        return;
    next.knows[site] = 1;
    raise_to(&next.term[site], next.added);    /* whose leader sent it */
    reach(s, how[site], next);
}

/* Who leads takes site 2 into the group. */
static void enter(struct lease_state next, struct search *s)
{
    bool is_new = next.elected == 2;

    if (next.place == MEMBER || next.elected == 1 || (is_new && next.term[0] != 2))
        return;
    next.place = is_new || next.place == ADDED ? MEMBER : ADDED;
    reach(s, next.place == ADDED ? "site 0 adds site 2" : "site 2 is in the group", next);
}

/* Its replica has the filter; and it reads that in place of the mirror. */
static void replicate(struct lease_state next, struct search *s)
{
    if (!next.added || next.place != MEMBER || next.replica || next.serves)
        return;
    next.replica = 1;
    raise_to(&next.term[2], next.added);
    reach(s, "the replica of site 2 gets the filter", next);
}

static void take_over(struct lease_state next, struct search *s)
{
    if (next.place != MEMBER || next.serves || (next.knows[2] && !next.replica && rule_holds(s, TAKES_OVER_WHOLE)))
        return;
    next.serves = 1;
    next.knows[2] = next.replica;
    next.replica = 0;
    reach(s, "site 2 reads its replica", next);
}

/* Site 2 begins anew with a site that has not got the filter. */
static void tell_anew(struct lease_state next, struct search *s)
{
    if (!next.knows[2] || next.serves || (next.knows[0] && next.knows[1]) || rule_holds(s, MIRROR_KEEPS))
        return;
    next.knows[2] = 0;
    reach(s, "site 2 is told anew, without the filter", next);
}

static void subscribe(struct lease_state next, struct search *s, unsigned l)
{
    bool known = next.added && leads(&next, l) && next.knows[l] && !next.subscribed;

    for (unsigned i = 0; i < SITES; i++)
        known = known && (i == l || next.acked[l][i] || !next.owed[l][i] || !rule_holds(s, WAITS_FOR_LEASES));
    if (!known)
        return;
    next.subscribed = 1;
    reach(s, l ? "site 1 lets the SUBACK go" : "site 0 lets the SUBACK go", next);
}

/* ---- leases ---- */

static void own_lease(struct lease_state next, struct search *s, unsigned l)
{
    if (!leads(&next, l) || !has_quorum(&next, l, s) || next.lease[l] == LEASE)
        return;
    next.lease[l] = LEASE;
    reach(s, l ? "site 1 has its own lease" : "site 0 has its own lease", next);
}

static bool may_have_one(const struct lease_state *at, const struct search *s, unsigned site)
{
    return votes(at, site) || (at->place == ADDED && !rule_holds(s, IN_THE_GROUP));
}

static void ask(struct lease_state next, struct search *s, unsigned l, unsigned site)
{
    static const char *const how[TERMS][SITES] = { { "", "site 1 asks site 0", "site 2 asks site 0" },
                                                   { "site 0 asks site 1", "", "site 2 asks site 1" } };

    if ((l == 1 && !next.elected) || !may_have_one(&next, s, site))
        return;
    next.way[l][site] = (struct letter_on_way){ .kind = QUESTION,
                                                .fresh = next.stamp[l][site],
                                                .lease = LEASE,
                                                .term = next.term[site],
                                                .knows = says(&next, s, site) };
    reach(s, how[l][site], next);
}

static void answer(struct lease_state next, struct search *s, unsigned l, unsigned site)
{
    struct letter_on_way *way = &next.way[l][site];

    if (way->kind != QUESTION || !leads(&next, l))
        return;
    next.acked[l][site] = way->knows;
    if (way->term == l + 1 && (way->fresh || !rule_holds(s, STAMPED)))
        raise_to(&next.heard[l][site], rule_holds(s, STAMPED) ? way->fresh : FRESH);
    way->kind = has_quorum(&next, l, s) && may_have_one(&next, s, site) ? GRANT : STAMP;
    if (way->kind == GRANT)
        raise_to(&next.owed[l][site], LEASE);
    way->fresh = FRESH;
    way->knows = next.knows[l];
    way->term = 0;
    reach(s, l ? "site 1 answers" : "site 0 answers", next);
}

static void receive(struct lease_state next, struct search *s, unsigned l, unsigned site)
{
    struct letter_on_way way = next.way[l][site];

    if (way.kind != GRANT && way.kind != STAMP)
        return;
    next.way[l][site] = (struct letter_on_way){ 0 };
    raise_to(&next.stamp[l][site], way.fresh);
    if (way.kind == GRANT && (says(&next, s, site) || !way.knows || !rule_holds(s, VERSION)))
        raise_to(&next.lease[site], rule_holds(s, FROM_QUESTION) ? way.lease : LEASE);
    reach(s, site == 2 ? "site 2 has an answer" : "the other has an answer", next);
}

static void steps(const void *state, struct search *s)
{
    struct lease_state at = *(const struct lease_state *)state;

    if (at.knows[0] && at.knows[1] && at.knows[2] && (at.serves || at.replica || rule_holds(s, TAKES_OVER_WHOLE)))
        return;    /* nothing can go wrong any more */
    tick(at, s);
    elect(at, s, 0);
    elect(at, s, 2);
    settle(at, s);
    enter(at, s);
    replicate(at, s);
    take_over(at, s);
    tell_anew(at, s);
    hear_of_term(at, s, 0);
    hear_of_term(at, s, 2);
    for (unsigned l = 0; l < TERMS; l++) {
        add_filter(at, s, l);
        subscribe(at, s, l);
        own_lease(at, s, l);
        for (unsigned i = 0; i < SITES; i++) {
            if (i == l)
                continue;
            ask(at, s, l, i);
            answer(at, s, l, i);
            receive(at, s, l, i);
        }
    }
    for (unsigned i = 0; i < SITES; i++)
        apply(at, s, i);
}

const struct model lease_model = { .name = "lease",
                                   .size = sizeof(struct lease_state),
                                   .rules = rules,
                                   .begin = begin,
                                   .steps = steps,
                                   .broken = broken };
