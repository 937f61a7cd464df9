/*
 * founding.c - from nodes that know of no cluster to one, exactly.
 *
 *   lowest site: ASK, to all it wants ──► YES, on disk: to nobody else ──► all said so: member, on disk ──► FOUNDED
 *   promised:    STILL? to the founder ──► FOUNDED, or RELEASED when it has not founded and does not ask any more
 *   waiting:     STILL? to all that are there ──► FOUNDED, if one of them has
 *   late:        JOIN to any member ──► a row in the table SITES ──► WELCOME
 *   replicant:   WITHOUT_ME, to all that wait, and then as one that is late (cluster.h)
 *   starting:    REJOIN, laid out as JOIN, to all that are there; the metadata leader readmits the node if it was removed
 *   damaged:     IS_HEALTHY to all that are there ──► HEALTHY yes1 (repair.c)
 *   without a leader: IS_LED to all that are there ──► LED, or not (second_opinion.c)
 *
 * Words: word1 ..., little-endian.
 *   ASK cluster8 shards2 levels1 replicas1    YES cluster8 may_spread1    NO reason    STILL    RELEASED
 *   FOUNDED, WELCOME cluster8 count1 voter8 ...     JOIN shards2 levels1 nlen2 name alen2 address feature2 zlen2 zone replicant1
 *   replicas1 may_spread1;    WELCOME ... site8 zone8 votes1 ...: who is there, for the shards that the new node is to have
 *   IS_LED    LED yes1    WITHOUT_ME
 *
 * A cluster with durable.replicas gets the spread placement (placement.h) if all of its founders can take it. It then says
 * FOUNDED_SPREAD and WELCOME_SPREAD, which older builds ignore. A node with an empty store records what it is told.
 *
 * The first builds end JOIN with the address. Who joins may take long to catch up, and only then writes its row itself. Without
 * feature and zone nodes that start meanwhile would take it for an old build, and leaders would place it in a zone of its own.
 */
#include <inttypes.h>
#include <stdlib.h>

#include "broker/lib/base/clock.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/random.h"
#include "cluster/consensus/voters.h"
#include "cluster/membership/discovery.h"
#include "cluster/membership/membership_parts.h"

enum {
    PODS_AT_ONCE = 3,     /* so many empty pods are evidence of a new StatefulSet */
    PODS_WAIT_MS = 20000, /* with fewer, others get this long to appear in the DNS */
    SPREAD_LEVELS = 2,    /* the leading levels of the spread placement */
};

uint64_t founding_draw_id(void)
{
    uint64_t id;

    do
        id = random_u64() >> 1;
    while (id == 0);
    return id;
}

/* The store has the spread placement, or is empty and may get it. */
static bool may_spread(const struct membership *m)
{
    const struct conf *conf = m->config.conf;

    if (m->file.state == CLUSTER_MEMBER)
        return m->config.is_spread;
    return !conf_key_is_set(conf, "durable.shard_levels") && m->config.levels == SPREAD_LEVELS;
}

/* ---- saying ---- */

static void say(struct membership *m, uint64_t to, struct buffer *b)
{
    (void)links_send(m->links, to, LANE_CONSENSUS, LINK_MEMBERSHIP, buffer_view(b));    /* asked again */
    buffer_fini(b);
}

static struct buffer word(enum founding_word w)
{
    struct buffer b;

    buffer_init(&b);
    put_le(&b, w, 1);
    return b;
}

static void say_only(struct membership *m, uint64_t to, enum founding_word w)
{
    struct buffer b = word(w);

    say(m, to, &b);
}

static void say_no(struct membership *m, uint64_t to, const char *reason)
{
    struct buffer b = word(NO);

    buffer_append(&b, reason, strlen(reason));
    say(m, to, &b);
}

static void put_sites(struct membership *m, struct buffer *b)
{
    membership_read_sites(m);
    for (size_t i = 0; i < m->site_count; i++) {
        put_le(b, m->sites[i].site, 8);
        put_le(b, site_row_zone(&m->sites[i]), 8);
        put_le(b, !m->sites[i].leaves && !m->sites[i].replicant, 1);
    }
}

static void say_cluster(struct membership *m, uint64_t to, enum founding_word w)
{
    struct buffer b = word(!m->config.is_spread ? w : w == WELCOME ? WELCOME_SPREAD : FOUNDED_SPREAD);

    put_le(&b, m->file.cluster, 8);
    put_le(&b, m->file.voter_count, 1);
    for (size_t i = 0; i < m->file.voter_count; i++)
        put_le(&b, m->file.voters[i], 8);
    if (w == WELCOME)
        put_sites(m, &b);
    say(m, to, &b);
}

static void say_layout(struct membership *m, uint64_t to, enum founding_word w)
{
    struct buffer b = word(w);

    if (w == ASK)
        put_le(&b, m->id, 8);
    put_le(&b, m->config.shards, 2);
    put_le(&b, m->config.levels, 1);
    if (w == ASK)
        put_le(&b, m->config.conf->durable.replicas, 1);
    if (w == JOIN || w == REJOIN) {
        struct site_row own = membership_own_row(m);

        put_le_view(&b, view_of(own.name), 2);
        put_le_view(&b, view_of(own.address), 2);
        put_le(&b, own.feature, 2);
        put_le_view(&b, view_of(own.zone), 2);
        put_le(&b, own.replicant, 1);
        put_le(&b, m->config.conf->durable.replicas, 1);
        put_le(&b, may_spread(m), 1);
    }
    say(m, to, &b);
}

static void say_led(struct membership *m, uint64_t to)
{
    struct buffer b = word(LED);

    put_le(&b, opinion_own(m), 1);
    say(m, to, &b);
}

static void say_healthy(struct membership *m, uint64_t to)
{
    struct buffer b = word(HEALTHY);

    put_le(&b, atomic_load_explicit(&m->running, memory_order_acquire) && transitions_can_lose(m, to), 1);
    say(m, to, &b);
}

void founding_ask_opinion(struct membership *m, uint64_t site)
{
    say_only(m, site, IS_LED);
}

/* ---- who is there ---- */

struct crowd {
    const struct membership *membership;
    uint64_t sites[EXPECTED_MAX];    /* that belong to no cluster, ascending, with us; the lowest of them */
    unsigned count;
    unsigned heard;                  /* all that are there, with us and replicants */
    uint64_t member;
};

static void add_site(struct crowd *c, uint64_t site)
{
    unsigned i = c->count;

    if (i == EXPECTED_MAX && c->sites[i - 1] < site)
        return;
    if (i == EXPECTED_MAX)
        i--;
    else
        c->count++;
    for (; i > 0 && c->sites[i - 1] > site; i--)
        c->sites[i] = c->sites[i - 1];
    c->sites[i] = site;
}

static bool is_bystander(const struct membership *m, uint64_t site)
{
    for (unsigned i = 0; i < m->bystander_count; i++) {
        if (m->bystanders[i] == site)
            return true;
    }
    return false;
}

static void look_at_peer(void *context, const struct link_peer *peer)
{
    struct crowd *c = context;

    if (peer->cluster)
        c->member = peer->site;
    else if (!is_bystander(c->membership, peer->site))
        add_site(c, peer->site);
}

/* ---- founding ---- */

static void become_member(struct membership *m, uint64_t cluster, const uint64_t *voters, size_t count, bool is_spread)
{
    if (is_spread != m->config.is_spread)
        m->config.set_spread(m->config.context, is_spread);
    m->config.is_spread = is_spread;
    m->file.state = CLUSTER_MEMBER;
    m->file.cluster = cluster;
    m->refusal[0] = '\0';
    m->file.founder = 0;
    m->file.voter_count = count;
    for (size_t i = 0; i < count; i++)
        m->file.voters[i] = voters[i];
    membership_keep(m);
    membership_formed(m);
}

static void note_site(void *sites, const struct link_peer *peer)
{
    put_le(sites, peer->site, 8);
}

static void tell_founded(struct membership *m)
{
    struct buffer sites;
    struct cursor in;

    buffer_init(&sites);
    (void)links_each_up(m->links, note_site, &sites);
    in = cursor_of(buffer_view(&sites));
    while (cursor_left(&in) > 0)
        say_cluster(m, read_le(&in, 8), FOUNDED);
    buffer_fini(&sites);
}

void founding_ask_readmission(struct membership *m)
{
    struct buffer sites;

    buffer_init(&sites);
    (void)links_each_up(m->links, note_site, &sites);
    for (struct cursor in = cursor_of(buffer_view(&sites)); cursor_left(&in) > 0;)
        say_layout(m, read_le(&in, 8), REJOIN);
    buffer_fini(&sites);
}

static void found(struct membership *m)
{
    struct crowd all = { .count = 0 };
    bool         is_spread = m->config.conf->durable.replicas != 0 && may_spread(m);

    add_site(&all, m->config.site);
    for (unsigned i = 0; i < m->asked_count; i++) {
        add_site(&all, m->asked[i]);
        is_spread &= m->may_spread[i];
    }
    log_info(NULL, "cluster_founded cluster=%016" PRIx64 " nodes=%u", m->id, all.count);
    become_member(m, m->id, all.sites, min_size(all.count, FIRST_VOTERS_MAX), is_spread);
    tell_founded(m);
}

static bool all_promised(const struct membership *m)
{
    for (unsigned i = 0; i < m->asked_count; i++) {
        if (!m->promised[i])
            return false;
    }
    return true;
}

/* The lowest of those that are there wants the lowest that are expected. */
static void ask(struct membership *m, const struct crowd *c, unsigned expected)
{
    bool same = m->id && m->asked_count == expected - 1;

    for (unsigned i = 1; i < expected; i++)
        same = same && m->asked[i - 1] == c->sites[i];
    if (!same) {    /* others than before: promises were for another cluster */
        m->id = founding_draw_id();
        m->asked_count = expected - 1;
        for (unsigned i = 1; i < expected; i++) {
            m->asked[i - 1] = c->sites[i];
            m->promised[i - 1] = false;
        }
    }
    for (unsigned i = 0; i < m->asked_count; i++) {
        if (!m->promised[i])
            say_layout(m, m->asked[i], ASK);
    }
    if (all_promised(m))    /* nobody else is expected */
        found(m);
}

static void ask_nobody(struct membership *m)
{
    m->asked_count = 0;
    m->id = 0;
}

static bool expects_by_ordinal(const struct membership *m)
{
    return m->in_statefulset && m->config.conf->cluster.bootstrap_expect == 0;
}

unsigned founding_expects(const struct membership *m)
{
    return expects_by_ordinal(m) ? 1 : min_u32(max_u32(discovery_expects(&m->config.conf->cluster), 1), EXPECTED_MAX);
}

/* A pod that is not running may be missing from the DNS. So only the first pods of a StatefulSet bootstrap, never those that a
 * scale-up adds. */
static bool only_joins(const struct membership *m)
{
    return m->file.replicant || (m->in_statefulset && m->ordinal >= founding_expects(m));
}

struct seed_search {
    struct view silent;    /* addresses, each ended by a NUL */
    unsigned    count;     /* of them */
    bool        found;
};

static void look_for_seed(void *context, const char *address, const char *name)
{
    struct seed_search *s = context;

    (void)name;
    for (struct view rest = s->silent; rest.len > 0; rest = view_skip(rest, strlen(rest.p) + 1)) {
        s->found |= strcmp(rest.p, address) == 0;
        s->count++;
    }
}

/* Also while the links have not listed all `silent_count` addresses yet. */
static bool first_seed_is_silent(struct membership *m, unsigned silent_count)
{
    const struct conf_cluster *k = &m->config.conf->cluster;
    struct seed_search         search = { .found = false };
    struct buffer              silent;

    if (k->discovery_strategy != CONF_DISCOVERY_STATIC || k->static_nodes.seeds.count == 0)
        return false;
    buffer_init(&silent);
    links_silent_addresses(m->links, &silent);
    search.silent = buffer_view(&silent);
    discovery_seed(k, k->static_nodes.seeds.items[0], look_for_seed, &search);
    buffer_fini(&silent);
    return search.found || search.count < silent_count;
}

/* Empty nodes are no evidence that a silent one has no cluster, unless a bootstrap takes a majority of all that are named: the
 * silent ones are then too few to have made one. */
static bool suspects_cluster(struct membership *m, const struct crowd *c, unsigned expected)
{
    uint64_t wait_ms = m->config.conf->cluster.bootstrap_wait;
    uint64_t waited_ms = clock_monotonic_ms() - m->began_ms;
    unsigned silent = links_silent(m->links);    /* after links_each_up() */

    if (m->named > 0 && silent == 0)
        return expects_by_ordinal(m) && c->heard < PODS_AT_ONCE && waited_ms < min_u64(wait_ms, PODS_WAIT_MS);
    if (m->named > 0 && 2 * expected > c->count + silent)
        return false;
    if (wait_ms == CONF_INFINITY || waited_ms < wait_ms || first_seed_is_silent(m, silent))
        return true;
    log_limited(
        LOG_WARN, NULL,
        "cluster_founded_unheard silent=%u waited_ms=%" PRIu64
        " hint=\"if they are a cluster, stop this node and empty its data folder: it joins them when it starts\"",
        silent, wait_ms);
    return false;
}

/* Cores that the first start has. Seeds may name replicants: who is what is known when all of them are here. */
static unsigned cores_expected(const struct membership *m, const struct crowd *c)
{
    const struct conf_cluster *k = &m->config.conf->cluster;
    unsigned                   expected = founding_expects(m);
    bool                       by_seeds = k->bootstrap_expect == 0 && k->discovery_strategy == CONF_DISCOVERY_STATIC;

    if (by_seeds && c->heard >= expected && links_silent(m->links) == 0)
        return min_u32(expected, c->count);
    return expected;
}

/* It founds nothing. */
static void stand_by(struct membership *m, const struct crowd *c)
{
    for (unsigned i = 0; i < c->count; i++) {
        if (c->sites[i] != m->config.site)
            say_only(m, c->sites[i], WITHOUT_ME);
    }
}

/* What a link said when it came up may be older than its node's cluster, which that told to those whose links were up. */
static void look_for_cluster(struct membership *m, const struct crowd *c)
{
    for (unsigned i = 0; i < c->count; i++) {
        if (c->sites[i] != m->config.site)
            say_only(m, c->sites[i], STILL);
    }
}

void founding_step(struct membership *m)
{
    unsigned     expected;
    struct crowd c = { .membership = m };

    if (atomic_load_explicit(&m->refuses_bootstrap, memory_order_relaxed))
        return;
    if (!m->began_ms)
        m->began_ms = clock_monotonic_ms();
    m->suspects = false;
    add_site(&c, m->config.site);
    c.heard = links_each_up(m->links, look_at_peer, &c) + 1;
    expected = cores_expected(m, &c);
    if (m->file.state == CLUSTER_WAITING && !c.member && !m->member)
        look_for_cluster(m, &c);
    if (only_joins(m))
        stand_by(m, &c);
    if (m->member && !links_is_up(m->links, m->member))
        m->member = 0;    /* when it is back, its hello says that it belongs to a cluster */
    if (m->file.state == CLUSTER_PROMISED) {
        say_only(m, m->file.founder, STILL);
    } else if (c.member || m->member) {
        ask_nobody(m);
        say_layout(m, c.member ? c.member : m->member,
                   JOIN); /* until it is heard: a cluster just founded is not ready */
    } else if (!only_joins(m) && m->file.peer_count == 0 && c.count >= expected &&
               c.sites[0] == m->config.site) { /* else it was told whom to join */
        m->suspects = suspects_cluster(m, &c, expected);
        if (m->suspects)
            ask_nobody(m);
        else if (link_setup_allows_bootstrap(m->config.conf))
            ask(m, &c, expected);
        else
            atomic_store_explicit(&m->refuses_bootstrap, true, memory_order_release);
    } else {
        ask_nobody(m);
    }
}

/* ---- hearing ---- */

static const char *layout_differs(const struct membership *m, struct cursor *in)
{
    uint16_t shards = (uint16_t)read_le(in, 2);
    uint8_t  levels = (uint8_t)read_le(in, 1);

    return shards != m->config.shards   ? "durable.shards differs"
           : levels != m->config.levels ? "durable.shard_levels differs"
                                        : NULL;
}

/* Builds that do not say it have all shards on all nodes. */
static const char *replicas_differ(const struct membership *m, struct cursor *in)
{
    uint64_t replicas = cursor_left(in) ? read_le(in, 1) : 0;

    return replicas != m->config.conf->durable.replicas ? "durable.replicas differs" : NULL;
}

/* Builds that do not say it do not know the spread placement. */
static bool read_may_spread(struct cursor *in)
{
    return cursor_left(in) && read_le(in, 1) != 0;
}

static void hear_ask(struct membership *m, uint64_t from, struct cursor *in)
{
    uint64_t      cluster = read_le(in, 8);
    const char   *differs = layout_differs(m, in);
    struct buffer yes;

    differs = differs ? differs : replicas_differ(m, in);
    if (m->file.state == CLUSTER_MEMBER) {
        say_cluster(m, from, FOUNDED);
        return;
    }
    if (only_joins(m)) {
        say_only(m, from, WITHOUT_ME);
        return;
    }
    if (differs || (m->file.state == CLUSTER_PROMISED && m->file.founder != from)) {
        say_no(m, from, differs ? differs : "promised to another founder");
        return;
    }
    if (from > m->config.site && m->asked_count)    /* we ask ourselves, and come first */
        return;
    ask_nobody(m);
    m->file.state = CLUSTER_PROMISED;
    m->file.founder = from;
    membership_keep(m);
    yes = word(YES);
    put_le(&yes, cluster, 8);
    put_le(&yes, may_spread(m), 1);
    say(m, from, &yes);
}

static void hear_yes(struct membership *m, uint64_t from, struct cursor *in)
{
    if (m->file.state != CLUSTER_WAITING || !m->id || read_le(in, 8) != m->id)
        return;
    for (unsigned i = 0; i < m->asked_count; i++) {
        if (m->asked[i] != from)
            continue;
        m->promised[i] = true;
        m->may_spread[i] = read_may_spread(in);
    }
    if (all_promised(m))
        found(m);
}

static void hear_still(struct membership *m, uint64_t from)
{
    if (m->file.state == CLUSTER_MEMBER) {
        say_cluster(m, from, FOUNDED);
        return;
    }
    for (unsigned i = 0; i < m->asked_count; i++) {
        if (m->asked[i] == from)
            return;
    }
    say_only(m, from, RELEASED);
}

static void hear_released(struct membership *m, uint64_t from)
{
    if (m->file.state != CLUSTER_PROMISED || m->file.founder != from)
        return;
    m->file.state = CLUSTER_WAITING;
    m->file.founder = 0;
    membership_keep(m);
}

static void hear_bystander(struct membership *m, uint64_t from)
{
    if (is_bystander(m, from))
        return;
    m->bystanders = mem_realloc(m->bystanders, (m->bystander_count + 1) * sizeof(m->bystanders[0]));
    m->bystanders[m->bystander_count++] = from;
}

/* A node that joins has nothing yet: it begins with the shards that it is placed with now. It does not know the
 * cluster's feature level yet. If that is below its own, the stewards correct the difference. */
static void take_shards(struct membership *m, struct cursor *in)
{
    enum { SITE_BYTES = 8 + 8 + 1 };
    struct cluster_site *sites =
        mem_zalloc((cursor_left(in) / SITE_BYTES + 2) * sizeof(*sites)); /* with us, and a part of one */
    uint16_t             groups = (uint16_t)(m->config.shards + 1);    /* and the tables */
    struct voters       *placed = mem_zalloc(groups * sizeof(*placed));
    struct site_row      own = membership_own_row(m);
    size_t               count = 1;

    sites[0] = (struct cluster_site){ .site = m->config.site, .zone = site_row_zone(&own) };
    while (cursor_left(in)) {
        struct cluster_site s = { .site = read_le(in, 8) };

        s.zone = read_le(in, 8);
        s.leaves = read_le(in, 1) == 0;
        if (s.site != m->config.site)
            sites[count++] = s;
    }
    voters_place_for_replicas(sites, count, groups, 1, m->config.conf->durable.replicas, placed);
    for (uint16_t i = 0; i < m->config.shards; i++)
        (void)cluster_file_set_lacks(&m->file, i, !voters_have(&placed[i], m->config.site));
    free(sites);
    free(placed);
}

/* FOUNDED is for its first voters; the others hear that there is a cluster, and join it. */
static void hear_cluster(struct membership *m, uint64_t from, struct cursor *in, enum founding_word w)
{
    bool     welcome = w == WELCOME || w == WELCOME_SPREAD;
    uint64_t cluster = read_le(in, 8);
    size_t   count = (size_t)read_le(in, 1);
    uint64_t voters[FIRST_VOTERS_MAX];
    bool     is_voter = false;

    if (m->file.state == CLUSTER_MEMBER || count == 0 || count > FIRST_VOTERS_MAX)
        return;
    for (size_t i = 0; i < count; i++) {
        voters[i] = read_le(in, 8);
        is_voter |= voters[i] == m->config.site;
    }
    if (cursor_failed(in) || !cluster)
        return;
    if (welcome && !is_voter && !m->file.replicant && m->config.conf->durable.replicas)
        take_shards(m, in);
    if (is_voter || welcome)
        become_member(m, cluster, voters, count, w == FOUNDED_SPREAD || w == WELCOME_SPREAD);
    else if (m->file.state == CLUSTER_PROMISED && m->file.founder == from)
        hear_released(m, from);
    m->member = from;
}

/* A node whose disk was lost comes as another site: the old one goes. */
enum status founding_admit(struct membership *m, const struct site_row *row)
{
    for (size_t i = 0; i < m->site_count; i++) {
        struct site_row old = m->sites[i];
        enum status     st;

        if (old.leaves || strcmp(old.name, row->name) != 0)
            continue;
        if (old.site == m->config.site || links_is_up(m->links, old.site))
            return ST_EXISTS;
        old.leaves = true;
        st = membership_put_site(m, &old);
        if (st != ST_OK)
            return st;
        log_warn(NULL, "cluster_node_replaced name=%s old_site=%016" PRIx64 " site=%016" PRIx64, old.name, old.site,
                 row->site);
    }
    return membership_put_site(m, row);
}

/* False: malformed. *differs: why the node does not fit this cluster; NULL: it does. */
static bool read_join(const struct membership *m, struct cursor *in, struct site_row *row, const char **differs)
{
    const char *layout = layout_differs(m, in);
    struct view name = read_le_view(in, 2), address = read_le_view(in, 2), zone;

    row->feature = cursor_left(in) ? (uint16_t)read_le(in, 2) : 1;
    zone = cursor_left(in) ? read_le_view(in, 2) : VIEW_NONE;
    row->replicant = cursor_left(in) && read_le(in, 1) != 0;
    *differs = layout ? layout : replicas_differ(m, in);
    if (!*differs && m->config.is_spread && !read_may_spread(in))
        *differs = "durable.shard_levels differs: this cluster needs it unset";
    if (cursor_failed(in) || name.len > LINK_NAME_MAX || address.len > LINK_ADDRESS_MAX || zone.len > LINK_NAME_MAX)
        return false;
    memcpy(row->name, name.p, name.len);
    memcpy(row->address, address.p, address.len);
    if (zone.len)
        memcpy(row->zone, zone.p, zone.len);
    return true;
}

/* False: the node was told why not, and asks again. */
static bool admit_or_refuse(struct membership *m, const struct site_row *row)
{
    struct site_row admitted = *row;
    enum status     st;

    if (membership_level(m) != 0) /* else replacing every node would raise the level */
        admitted.feature = (uint16_t)min_u32(row->feature, membership_level(m));
    st = founding_admit(m, &admitted);
    if (st == ST_EXISTS)
        say_no(m, row->site, "there is a node of that name: node.name must differ");
    else if (st != ST_OK)
        say_no(m, row->site, "the cluster has no majority, so it cannot admit nodes");
    return st == ST_OK;
}

static void hear_join(struct membership *m, uint64_t from, struct cursor *in)
{
    struct site_row        row = { .site = from };
    const char            *differs;
    const struct site_row *known = membership_site(m, from);

    if (m->file.state != CLUSTER_MEMBER || !read_join(m, in, &row, &differs))
        return;
    if (differs) {
        say_no(m, from, differs);
        return;
    }
    for (size_t i = 0; i < m->file.voter_count; i++) {
        if (m->file.voters[i] == from) {    /* it was away when it was told */
            say_cluster(m, from, FOUNDED);
            return;
        }
    }
    if (!atomic_load_explicit(&m->running, memory_order_acquire))
        return;    /* it asks again */
    if ((known && !known->leaves) || admit_or_refuse(m, &row))
        say_cluster(m, from, WELCOME);
}

/* Its store is intact, so to the groups it is a replica that is behind: it keeps its identifier, and its action queues. */
static void hear_rejoin(struct membership *m, uint64_t from, struct cursor *in)
{
    struct site_row        row = { .site = from };
    const char            *differs;
    const struct site_row *known = membership_site(m, from);

    if (!known || !known->leaves || from == m->config.site || !tables_are_led_here(m->tables) ||
        !read_join(m, in, &row, &differs))
        return;
    if (differs)
        say_no(m, from, differs);
    else if (admit_or_refuse(m, &row))
        log_info(NULL, "cluster_node_readmitted name=%s site=%016" PRIx64, row.name, from);
}

void founding_take(struct membership *m, uint64_t from, struct view message)
{
    struct cursor      in = cursor_of(message);
    enum founding_word w = (enum founding_word)read_le(&in, 1);

    switch (w) {
    case ASK:      hear_ask(m, from, &in); break;
    case YES:      hear_yes(m, from, &in); break;
    case STILL:    hear_still(m, from); break;
    case RELEASED: hear_released(m, from); break;
    case FOUNDED:
    case FOUNDED_SPREAD:
    case WELCOME:
    case WELCOME_SPREAD: hear_cluster(m, from, &in, w); break;
    case JOIN:     hear_join(m, from, &in); break;
    case REJOIN:   hear_rejoin(m, from, &in); break;
    case IS_HEALTHY: say_healthy(m, from); break;
    case HEALTHY:  break;    /* an answer to repair.c that came late */
    case IS_LED:   say_led(m, from); break;
    case LED:      opinion_heard(m, from, read_le(&in, 1) == 1); break;
    case WITHOUT_ME: hear_bystander(m, from); break;
    case NO:
        (void)snprintf(m->refusal, sizeof(m->refusal), "%.*s", (int)cursor_left(&in), (const char *)in.p);
        log_limited(LOG_ERROR, NULL, "cluster_refuses_this_node site=%016" PRIx64 " reason=\"%.*s\"", from,
                    (int)cursor_left(&in), (const char *)in.p);
        break;
    }
}
