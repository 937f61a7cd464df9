/* leases.c - questions and answers about leases; no clock, no thread. */
#include "cluster/consensus/leases.h"

#include <stdlib.h>

#include "broker/lib/base/clock.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "cluster/raft/member_list.h"

/*
 * question: 1 asked8 stamp8 | group2 term8 applied8 wanted8 ...       stamp: of the leader's last answer, or 0
 * answer:   2 stamp8        | group2 granted1 asked8 committed8 known8 call8 ...
 * Little-endian. call: the leader wants to hear when that is applied; 0: it does not.
 */
enum { QUESTION = 1, ANSWER = 2 };

/* A site, as the leader of a group sees it. */
struct holder {
    uint64_t site;
    uint64_t heard_until;    /* its word counts that this term is the newest */
    uint64_t owed_until;     /* it may have a lease */
    uint64_t applied;
    uint64_t wanted;         /* it asks whether that is known; 0: no more */
    uint64_t called;         /* it was asked to say when it has that */
    uint64_t asked;          /* its clock, in a question not answered yet; or 0 */
    uint64_t late_since;     /* somebody waits for `late_for`, which it has not; 0: nobody does */
    uint64_t late_for;
};

struct lease {
    atomic_ullong      until;            /* the lease of this site */
    uint64_t           offered_until;    /* another, in force once `offered_index` is applied; 0: none */
    uint64_t           offered_index;
    uint64_t           known;            /* on every site that matters */
    uint64_t           called;           /* the leader is to be told when that is applied; or 0 */
    bool               ask;              /* in this turn */
    struct proposal   *waits;
    uint64_t           lowest;           /* index of those: thousands may wait for a site that has died, */
    uint64_t           highest;          /*   and are not to be looked at in each turn */
    uint64_t           led_term;         /* this site leads since; 0: it does not */
    struct holder     *holders;          /* while it does */
    unsigned           holder_count;
};

/* What goes to another site at the end of the turn. */
struct lease_peer {
    uint64_t      site;
    uint64_t      stamp;    /* of its last answer */
    struct buffer question;
    struct buffer answer;
};

struct leases {
    struct leases_config config;
    struct lease        *groups;
    struct lease_peer   *peers;
    unsigned             peer_count;
    struct member_list   members;   /* of the group that was looked at last */
    bool                 busy;      /* something may be said or known that was not */
};

static struct lease_group look(const struct leases *l, uint16_t group)
{
    struct lease_group g = { 0 };

    l->config.ops->look(l->config.context, group, &g);
    return g;
}

/* Good until the next call. */
static const struct member_list *members_of(struct leases *l, uint16_t group)
{
    member_list_read(&l->members, l->config.ops->members, l->config.context, group);
    return &l->members;
}

static struct lease_peer *peer_of(struct leases *l, uint64_t site)
{
    for (unsigned i = 0; i < l->peer_count; i++) {
        if (l->peers[i].site == site)
            return &l->peers[i];
    }
    l->peers = mem_realloc(l->peers, (l->peer_count + 1) * sizeof(*l->peers));
    l->peers[l->peer_count] = (struct lease_peer){ .site = site };
    buffer_init(&l->peers[l->peer_count].question);
    buffer_init(&l->peers[l->peer_count].answer);
    return &l->peers[l->peer_count++];
}

/* ---- the lease of this site ---- */

uint64_t leases_lapsed_ms(const struct leases *l, uint16_t group, uint64_t now_ms)
{
    /* Pairs with take_offer(): what was applied by then is seen. */
    uint64_t until = atomic_load_explicit(&l->groups[group].until, memory_order_acquire);

    return now_ms < until ? 0 : now_ms - until + 1;
}

static void take_offer(struct lease *x, const struct lease_group *g)
{
    if (!x->offered_until || g->applied < x->offered_index)
        return;
    if (x->offered_until > atomic_load_explicit(&x->until, memory_order_relaxed))
        atomic_store_explicit(&x->until, x->offered_until, memory_order_release);
    x->offered_until = 0;
}

/* An older offer that is still good goes first: under a stream of changes the newest would always come too early. */
static void offer(struct lease *x, const struct lease_group *g, uint64_t until, uint64_t index, uint64_t now_ms)
{
    take_offer(x, g);
    if (x->offered_until > now_ms + FAILURE_TIMEOUT_MS(LEASE_MS) / 2)
        return;
    x->offered_until = until;
    x->offered_index = index;
    take_offer(x, g);
}

/* ---- leading ---- */

static struct holder *holder_of(struct lease *x, uint64_t site)
{
    for (unsigned i = 0; i < x->holder_count; i++) {
        if (x->holders[i].site == site)
            return &x->holders[i];
    }
    x->holders = mem_realloc(x->holders, (x->holder_count + 1) * sizeof(*x->holders));
    x->holders[x->holder_count] = (struct holder){ .site = site };
    return &x->holders[x->holder_count++];
}

/* Every site that can have a lease of the leader before is in the group: it was granted none before that was committed, and
 * is not taken out of it while it has one. */
static void follow_leadership(struct leases *l, uint16_t group, const struct lease_group *g, uint64_t now_ms)
{
    struct lease             *x = &l->groups[group];
    const struct member_list *members;

    if (x->led_term == (g->leads ? g->term : 0))
        return;
    x->led_term = g->leads ? g->term : 0;
    x->holder_count = 0;
    if (!g->leads)
        return;
    members = members_of(l, group);
    for (size_t i = 0; i < members->count; i++) {
        if (members->items[i].site != l->config.site)
            holder_of(x, members->items[i].site)->owed_until = now_ms + FAILURE_TIMEOUT_MS(LEASE_ELECTED_MS);
    }
}

/* A majority said lately that this term is the newest it knows. */
static bool majority_confirms(struct lease *x, const struct member_list *members, uint64_t self, uint64_t now_ms)
{
    unsigned voters = 0, confirmed = 0;

    for (size_t i = 0; i < members->count; i++) {
        const struct group_member *m = &members->items[i];

        if (m->role != GROUP_ROLE_VOTER)
            continue;
        voters++;
        confirmed += m->site == self || now_ms < holder_of(x, m->site)->heard_until;
    }
    return confirmed > voters / 2;
}

static const struct group_member *member_of(const struct member_list *members, uint64_t site)
{
    for (size_t i = 0; i < members->count; i++) {
        if (members->items[i].site == site)
            return &members->items[i];
    }
    return NULL;
}

static bool is_mirror(const struct leases *l, uint16_t group, const struct group_member *m)
{
    return m && (m->role == GROUP_ROLE_SPARE ||
                 (l->config.ops->only_mirrors && l->config.ops->only_mirrors(l->config.context, group, m->site)));
}

static bool may_have_one(const struct leases *l, uint16_t group, const struct group_member *m)
{
    return m && !l->config.ops->leaves(l->config.context, m->site) &&
           (!is_mirror(l, group, m) || l->config.ops->mirrors(l->config.context, group, m->site));
}

static uint64_t known_to_all(const struct lease *x, const struct lease_group *g, uint64_t now_ms)
{
    uint64_t known = g->applied;

    for (unsigned i = 0; i < x->holder_count; i++) {
        if (now_ms < x->holders[i].owed_until)
            known = min_u64(known, x->holders[i].applied);
    }
    return known;
}

/* `index`: what it must have for a lease to be in force. */
static void put_answer(struct leases *l, uint16_t group, uint64_t index, struct holder *h, bool grant, uint64_t call)
{
    struct buffer *out = &peer_of(l, h->site)->answer;

    put_le(out, group, 2);
    put_le(out, grant, 1);
    put_le(out, h->asked, 8);
    put_le(out, index, 8);
    put_le(out, l->groups[group].known, 8);
    put_le(out, call, 8);
    h->asked = 0;
    h->called = max_u64(h->called, call);
    if (h->wanted <= l->groups[group].known)
        h->wanted = 0;
}

static uint64_t newest_wanted(const struct lease *x)
{
    uint64_t wanted = x->waits ? x->highest : 0;

    for (unsigned i = 0; i < x->holder_count; i++)
        wanted = max_u64(wanted, x->holders[i].wanted);
    return wanted;
}

/* A mirror may have to begin anew, with another site, and a replica may have to fetch all rows: that takes as long as it takes,
 * and SUBACKs do not wait for it. A replica with all but the newest entries gets them soon, and its publishers need the lease.
 * Where one SUBSCRIBE follows the other, everybody always lacks the newest, and nobody is late. Who is late stays so until it has
 * what it was late for: else the next SUBACK would wait for it as long again. */
static bool keeps_up(struct holder *h, bool mirror, uint64_t wanted, uint64_t now_ms)
{
    uint64_t patience_ms = mirror ? FAILURE_TIMEOUT_MS(LEASE_MS) : FAILURE_TIMEOUT_MS(LEASE_REPLICA_LATE_MS);
    bool     is_late = h->late_since && now_ms - h->late_since >= patience_ms;

    if (h->applied >= (is_late ? h->late_for : min_u64(h->late_for, wanted))) {
        h->late_since = h->applied < wanted ? now_ms : 0;
        h->late_for = wanted;
        is_late = false;
    }
    return h->applied > 0 && !is_late;
}

/* Answers those who asked, tells those who wait, calls those who hold them up. True: somebody waits. */
static bool lead(struct leases *l, uint16_t group, const struct lease_group *g, uint64_t now_ms)
{
    struct lease             *x = &l->groups[group];
    const struct member_list *members = members_of(l, group);
    bool                      confirmed = majority_confirms(x, members, l->config.site, now_ms);
    uint64_t                  wanted = newest_wanted(x);

    x->known = max_u64(x->known, known_to_all(x, g, now_ms));
    for (unsigned i = 0; i < x->holder_count; i++) {
        struct holder             *h = &x->holders[i];
        const struct group_member *m = member_of(members, h->site);
        bool                       mirror = is_mirror(l, group, m);
        bool                       timely = keeps_up(h, mirror, wanted, now_ms);
        bool                       grant = h->asked && confirmed && timely && may_have_one(l, group, m);
        uint64_t                   call = wanted > x->known && h->applied < wanted && h->called < wanted ? wanted : 0;

        if (!h->asked && !call && (h->wanted == 0 || h->wanted > x->known))
            continue;
        if (grant)
            h->owed_until = max_u64(h->owed_until, now_ms + FAILURE_TIMEOUT_MS(LEASE_OWED_MS));
        put_answer(l, group, mirror ? g->entry : g->committed, h, grant, call);
    }
    return wanted > x->known;
}

static void grant_own(struct leases *l, uint16_t group, const struct lease_group *g, uint64_t now_ms)
{
    struct lease *x = &l->groups[group];

    if (majority_confirms(x, members_of(l, group), l->config.site, now_ms))
        offer(x, g, now_ms + FAILURE_TIMEOUT_MS(LEASE_MS), g->committed, now_ms);
}

bool leases_may_live(struct leases *l, uint16_t group, uint64_t site, uint64_t now_ms)
{
    struct lease_group g;

    if (group >= l->config.groups)
        return false;
    g = look(l, group);
    follow_leadership(l, group, &g, now_ms);
    return g.leads && now_ms < holder_of(&l->groups[group], site)->owed_until;
}

/* ---- messages ---- */

static void read_question(struct leases *l, uint64_t from, struct cursor *in, uint64_t now_ms)
{
    uint64_t asked = read_le(in, 8);
    uint64_t stamp = read_le(in, 8);

    while (cursor_left(in) > 0) {
        uint16_t           group = (uint16_t)read_le(in, 2);
        uint64_t           term = read_le(in, 8);
        uint64_t           applied = read_le(in, 8);
        uint64_t           wanted = read_le(in, 8);
        struct lease_group g;
        struct holder     *h;

        if (cursor_failed(in) || group >= l->config.groups)
            return;
        g = look(l, group);
        follow_leadership(l, group, &g, now_ms);
        if (!g.leads)
            continue;    /* it will ask another */
        h = holder_of(&l->groups[group], from);
        h->applied = applied;
        h->wanted = wanted;
        h->asked = asked;
        if (h->called <= applied)
            h->called = 0;
        if (term == g.term && stamp && stamp <= now_ms)
            h->heard_until = max_u64(h->heard_until, stamp + FAILURE_TIMEOUT_MS(LEASE_FRESH_MS));
    }
}

static void read_answers(struct leases *l, uint64_t from, struct cursor *in, uint64_t now_ms)
{
    peer_of(l, from)->stamp = read_le(in, 8);
    while (cursor_left(in) > 0) {
        uint16_t           group = (uint16_t)read_le(in, 2);
        bool               granted = read_le(in, 1) != 0;
        uint64_t           asked = read_le(in, 8);
        uint64_t           committed = read_le(in, 8);
        uint64_t           known = read_le(in, 8);
        uint64_t           call = read_le(in, 8);
        struct lease_group g;
        struct lease      *x;

        if (cursor_failed(in) || group >= l->config.groups)
            return;
        x = &l->groups[group];
        x->known = max_u64(x->known, known);    /* whoever leads now: what is known stays so */
        x->called = max_u64(x->called, call);
        g = look(l, group);
        if (granted && asked <= now_ms)
            offer(x, &g, asked + FAILURE_TIMEOUT_MS(LEASE_MS), committed, now_ms);
    }
}

void leases_receive(struct leases *l, uint64_t from, struct view message, uint64_t now_ms)
{
    struct cursor in = cursor_of(message);
    uint8_t       kind = (uint8_t)read_le(&in, 1);

    if (kind == QUESTION)
        read_question(l, from, &in, now_ms);
    else if (kind == ANSWER)
        read_answers(l, from, &in, now_ms);
    if (cursor_failed(&in) || cursor_left(&in) > 0 || (kind != QUESTION && kind != ANSWER))
        log_limited(LOG_ERROR, NULL, "lease_message_malformed from=%016llx bytes=%zu", (unsigned long long)from,
                    message.len);
    l->busy = true;
}

void leases_peer_lost(struct leases *l, uint64_t site)
{
    peer_of(l, site)->stamp = 0;
}

static void put_question(struct leases *l, uint16_t group, const struct lease_group *g, uint64_t now_ms)
{
    struct lease_peer *p = peer_of(l, g->leader);
    struct buffer     *out = &p->question;

    if (buffer_len(out) == 0) {
        put_le(out, QUESTION, 1);
        put_le(out, now_ms, 8);
        put_le(out, p->stamp, 8);
    }
    put_le(out, group, 2);
    put_le(out, g->term, 8);
    put_le(out, g->applied, 8);
    put_le(out, newest_wanted(&l->groups[group]), 8);
}

static void send_all(struct leases *l, uint64_t now_ms)
{
    for (unsigned i = 0; i < l->peer_count; i++) {
        struct lease_peer *p = &l->peers[i];

        if (buffer_len(&p->question) > 0)
            l->config.ops->send(l->config.context, p->site, buffer_view(&p->question));
        buffer_clear(&p->question);
        if (buffer_len(&p->answer) > 0) {
            struct buffer whole;

            buffer_init(&whole);
            put_le(&whole, ANSWER, 1);
            put_le(&whole, now_ms, 8);
            buffer_append_view(&whole, buffer_view(&p->answer));
            l->config.ops->send(l->config.context, p->site, buffer_view(&whole));
            buffer_fini(&whole);
        }
        buffer_clear(&p->answer);
    }
}

/* ---- who waits ---- */

void leases_wait(struct leases *l, struct proposal *p)
{
    struct lease *x = &l->groups[p->group];

    x->lowest = x->waits ? min_u64(x->lowest, p->index) : p->index;
    x->highest = x->waits ? max_u64(x->highest, p->index) : p->index;
    p->next = x->waits;
    x->waits = p;
    x->ask = true;
    l->busy = true;
}

static void tell(struct leases *l, struct lease *x, uint64_t known, enum status status)
{
    struct proposal **at = &x->waits;
    uint64_t          lowest = UINT64_MAX;

    if (known < x->lowest)
        return;
    while (*at) {
        struct proposal *p = *at;

        if (p->index > known) {
            lowest = min_u64(lowest, p->index);
            at = &p->next;
            continue;
        }
        *at = p->next;
        p->status = status;
        l->config.ops->known(l->config.context, p);
    }
    x->lowest = lowest;
}

void leases_drain(struct leases *l)
{
    for (unsigned i = 0; i < l->config.groups; i++)
        tell(l, &l->groups[i], UINT64_MAX, ST_CLOSED);
}

/* ---- turns ---- */

void leases_ask(struct leases *l, uint64_t now_ms)
{
    for (uint16_t i = 0; i < l->config.groups; i++) {
        struct lease_group g = look(l, i);

        follow_leadership(l, i, &g, now_ms);
        l->groups[i].ask = true;
        if (g.leads)
            grant_own(l, i, &g, now_ms);
        for (unsigned k = 0; k < l->groups[i].holder_count; k++)
            l->groups[i].holders[k].called = 0;    /* a call may have been lost */
    }
    l->busy = true;
}

/* True: there is something to look after, although nobody says anything. */
static bool run_group(struct leases *l, uint16_t group, uint64_t now_ms)
{
    struct lease      *x = &l->groups[group];
    struct lease_group g = look(l, group);
    bool               waits = false;

    follow_leadership(l, group, &g, now_ms);
    take_offer(x, &g);
    if (g.leads)
        waits = lead(l, group, &g, now_ms);
    tell(l, x, x->known, ST_OK);
    if (x->called && x->called <= g.applied) {
        x->called = 0;
        x->ask = true;
    }
    if (x->ask && !g.leads && g.leader && g.leader != l->config.site)
        put_question(l, group, &g, now_ms);
    x->ask = false;
    return waits || x->called || x->offered_until > now_ms;
}

void leases_run(struct leases *l, uint64_t now_ms)
{
    bool busy = false;

    if (!l->busy)
        return;
    for (uint16_t i = 0; i < l->config.groups; i++)
        busy |= run_group(l, i, now_ms);
    l->busy = busy;
    send_all(l, now_ms);
}

/* ---- life ---- */

struct leases *leases_new(const struct leases_config *config, uint64_t now_ms)
{
    struct leases *l = mem_zalloc(sizeof(*l));

    l->config = *config;
    l->groups = mem_zalloc((config->groups + 1u) * sizeof(*l->groups));
    for (unsigned i = 0; i < config->groups; i++)
        atomic_init(&l->groups[i].until, now_ms);
    return l;
}

void leases_free(struct leases *l)
{
    if (!l)
        return;
    for (unsigned i = 0; i < l->config.groups; i++)
        free(l->groups[i].holders);
    for (unsigned i = 0; i < l->peer_count; i++) {
        buffer_fini(&l->peers[i].question);
        buffer_fini(&l->peers[i].answer);
    }
    member_list_fini(&l->members);
    free(l->groups);
    free(l->peers);
    free(l);
}
