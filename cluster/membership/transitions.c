/*
 * transitions.c - whether a node's start, stop or removal is complete, and whether a node may stop.
 *
 * Each answer compares the voters that the leaders report (cluster_roster()) with the placement that follows from the
 * table SITES (voters.h). Nothing here changes anything: the leaders do the work (steward.c).
 */
#include <stdlib.h>

#include "broker/lib/base/clock.h"
#include "broker/lib/base/mem.h"
#include "cluster/consensus/voters.h"
#include "cluster/membership/membership_parts.h"

enum {
    GROUPS_NAMED_MAX = 32,
    OTHERS_WAIT_MS = 60000, /* a starting node waits so long for votes that other nodes are taking up */
};

struct cluster_view {
    struct membership   *membership;
    struct cluster_site *sites;
    size_t               site_count;
    uint16_t             groups;  /* the shards, then the metadata group */
    struct voters       *placed;  /* [groups]; all empty while some node is too old for placement */
    uint64_t             subject; /* the site in question */
};

/* Whether a group that has a leader and a committed configuration is as it should be. */
typedef bool group_test_fn(const struct cluster_view *v, uint16_t group, const struct cluster_roster *roster);

struct findings {
    unsigned leaderless;
    unsigned failed;   /* have a leader, but fail the test or are changing */
    unsigned changing; /* of those */
};

static struct cluster_view view_take(struct membership *m, uint64_t subject)
{
    struct cluster_view v = { .membership = m, .groups = (uint16_t)(m->config.shards + 1), .subject = subject };

    v.sites = membership_cluster_sites(m, &v.site_count);
    v.placed = mem_zalloc(v.groups * sizeof(*v.placed));
    if (membership_level(m) != 0)
        voters_place_for_replicas(v.sites, v.site_count, v.groups, 1, m->config.conf->durable.replicas, v.placed);
    return v;
}

static void view_fini(struct cluster_view *v)
{
    free(v->sites);
    free(v->placed);
}

static bool is_connected(const struct cluster_view *v, uint64_t site)
{
    return site == v->membership->config.site || links_is_up(v->membership->links, site);
}

static bool has_voter(const struct cluster_roster *roster, uint64_t site)
{
    for (unsigned i = 0; i < roster->count; i++) {
        if (roster->voters[i] == site)
            return true;
    }
    return false;
}

/* The site's vote counts towards a commit now. */
static bool is_working_voter(const struct cluster_view *v, const struct cluster_roster *roster, uint64_t site)
{
    for (unsigned i = 0; i < roster->count; i++) {
        if (roster->voters[i] == site)
            return !(roster->behind >> i & 1) && is_connected(v, site);
    }
    return false;
}

/* ---- all groups ---- */

static void name_group(struct buffer *list, unsigned listed, const struct cluster_view *v, uint16_t group)
{
    const char *separator = listed ? ", " : "";

    if (listed == GROUPS_NAMED_MAX)
        buffer_printf(list, " and more");
    else if (listed < GROUPS_NAMED_MAX && group + 1 == v->groups)
        buffer_printf(list, "%smetadata", separator);
    else if (listed < GROUPS_NAMED_MAX)
        buffer_printf(list, "%sshard %u", separator, group);
}

/* `test` NULL: a leader is enough. `failure` is the text before the groups that fail it. `why` may be NULL. */
static struct findings examine_groups(const struct cluster_view *v, group_test_fn *test, const char *failure,
                                      struct buffer *why)
{
    struct findings found = { 0 };
    struct buffer   leaderless, failed;

    buffer_init(&leaderless);
    buffer_init(&failed);
    for (uint16_t g = 0; g < v->groups; g++) {
        struct cluster_roster roster;

        if (!cluster_roster(v->membership->config.cluster, g, &roster))
            continue;
        if (!roster.leader)
            name_group(&leaderless, found.leaderless++, v, g);
        else if (test && (roster.count == 0 || !test(v, g, &roster)))
            name_group(&failed, found.failed++, v, g);
        found.changing += test && roster.leader && roster.count == 0;
    }
    if (why && found.leaderless)
        buffer_printf(why, "no leader in %.*s%s", VIEW_ARG(buffer_view(&leaderless)), found.failed ? "; " : "");
    if (why && found.failed)
        buffer_printf(why, "%s %.*s", failure, VIEW_ARG(buffer_view(&failed)));
    buffer_fini(&leaderless);
    buffer_fini(&failed);
    return found;
}

static bool all_groups_pass(struct membership *m, uint64_t subject, group_test_fn *test, const char *failure,
                            struct buffer *why)
{
    struct cluster_view v = view_take(m, subject);
    struct findings     found = examine_groups(&v, test, failure, why);

    view_fini(&v);
    return found.leaderless + found.failed == 0;
}

bool membership_all_groups_are_led(struct membership *m, struct buffer *why)
{
    return all_groups_pass(m, 0, NULL, "", why);
}

/* ---- start ---- */

/* The subject votes where it should, and no removed node that is gone, such as its own predecessor, counts for a quorum. */
static bool has_taken_its_place(const struct cluster_view *v, uint16_t group, const struct cluster_roster *roster)
{
    const struct cluster_site *own = voters_site(v->sites, v->site_count, v->subject);

    if (!own || own->absent)
        return false;
    for (unsigned i = 0; i < roster->count; i++) {
        const struct cluster_site *s = voters_site(v->sites, v->site_count, roster->voters[i]);

        if (s && s->leaves && !is_connected(v, s->site))
            return false;
    }
    return !voters_have(&v->placed[group], v->subject) || is_working_voter(v, roster, v->subject);
}

/* The same of every node that is there. A rolling update goes on when this node is ready, and should find no copy under way. */
static bool all_have_taken_their_place(const struct cluster_view *v, uint16_t group,
                                       const struct cluster_roster *roster)
{
    const struct voters *placed = &v->placed[group];

    for (unsigned i = 0; i < placed->count; i++) {
        const struct cluster_site *s = voters_site(v->sites, v->site_count, placed->sites[i]);

        if (s && !s->absent && is_connected(v, s->site) && !is_working_voter(v, roster, s->site))
            return false;
    }
    return has_taken_its_place(v, group, roster);
}

static bool is_member(struct membership *m)
{
    const struct site_row *own;
    bool                   is;

    (void)pthread_mutex_lock(&m->lock);
    own = membership_site(m, m->config.site);
    is = own && !own->leaves;
    (void)pthread_mutex_unlock(&m->lock);
    return is;
}

bool membership_is_settled(struct membership *m)
{
    return all_groups_pass(m, m->config.site, has_taken_its_place, "", NULL);
}

/* A shard that stays without a leader has no majority. That must not keep clients of the other shards away. */
static bool has_settled_now(struct membership *m, struct buffer *why)
{
    uint64_t            now_ms = clock_monotonic_ms();
    bool                is_new = now_ms - atomic_load(&m->running_since_ms) < OTHERS_WAIT_MS;
    struct cluster_view v = view_take(m, m->config.site);
    struct findings     found = examine_groups(&v, is_new ? all_have_taken_their_place : has_taken_its_place,
                                               "voters are still changing or catching up in", why);

    view_fini(&v);
    if (found.leaderless == 0 || !cluster_leader(m->config.cluster, m->config.shards)) {
        atomic_store(&m->all_led_ms, now_ms);
        return found.leaderless + found.failed == 0;
    }
    return found.failed == 0 && now_ms >= atomic_load(&m->all_led_ms) + FAILURE_TIMEOUT_MS(MEMBER_ELECTION_MS);
}

void transitions_note_settled(struct membership *m)
{
    if (!is_member(m) || atomic_load(&m->withdraws))
        atomic_store(&m->has_settled, false);
    else if (!atomic_load(&m->has_settled) && has_settled_now(m, NULL))
        atomic_store(&m->has_settled, true);
}

bool membership_is_ready(struct membership *m, struct buffer *why)
{
    if (!is_member(m)) {
        buffer_printf(why, "this node is not a member of the cluster");
        return false;
    }
    if (!atomic_load(&m->has_settled) && !has_settled_now(m, why))
        return false;
    atomic_store(&m->has_settled, true);
    return true;
}

/* ---- stop ---- */

static bool stays(const struct cluster_view *v, uint64_t site)
{
    const struct cluster_site *s = voters_site(v->sites, v->site_count, site);

    return s && site != v->subject && !s->absent && !s->leaves && !s->replicant && is_connected(v, site);
}

static bool has_majority_without_subject(const struct cluster_view *v, uint16_t group,
                                         const struct cluster_roster *roster)
{
    unsigned staying = 0;

    (void)group;
    for (unsigned i = 0; i < roster->count; i++)
        staying += stays(v, roster->voters[i]);
    return staying > roster->count / 2;
}

static bool is_handed_over(const struct cluster_view *v, uint16_t group, const struct cluster_roster *roster)
{
    const struct voters *placed = &v->placed[group];
    bool                 has_successor = true;

    if (roster->leader == v->subject)
        return false;
    for (unsigned i = 0; i < placed->count; i++)
        has_successor = has_successor && (stays(v, placed->sites[i]) ||
                                          (placed->sites[i] != v->subject && has_voter(roster, placed->sites[i])));
    return !has_voter(roster, v->subject) || (!has_successor && has_majority_without_subject(v, group, roster));
}

/*
 * The view includes this node's own absence, and the table has one order. Of several nodes that stop together, the later
 * ones therefore see the earlier ones as absent, and stay until the groups can do without all of them.
 */
enum membership_handover membership_handover(struct membership *m, struct buffer *why)
{
    struct cluster_view        v = view_take(m, m->config.site);
    const struct cluster_site *own = voters_site(v.sites, v.site_count, v.subject);
    struct findings            found = { 0 };
    unsigned                   staying = 0;

    for (size_t i = 0; i < v.site_count; i++)
        staying += stays(&v, v.sites[i].site);
    if (!own || staying < 2) {
        /* One core is no majority of three voters. */
    } else if (!own->absent && !own->leaves) {
        buffer_printf(why, "the metadata group has not recorded that this node stops");
        found.leaderless = 1;
    } else if (!own->replicant) {
        found = examine_groups(&v, is_handed_over, "this node is still needed in", why);
    }
    view_fini(&v);
    return found.failed ? HANDOVER_MOVING : found.leaderless ? HANDOVER_STALLED : HANDOVER_DONE;
}

bool transitions_can_lose(struct membership *m, uint64_t site)
{
    return all_groups_pass(m, site, has_majority_without_subject, "", NULL);
}

/* The roster is empty while a stopping leader hands over, so this goes by the node's own replica. */
bool membership_stop_ends_majority(struct membership *m)
{
    struct cluster_view    v = view_take(m, m->config.site);
    struct cluster_replica own;
    unsigned               count = cluster_replica(m->config.cluster, m->config.shards, &own) ? own.count : 0;
    unsigned               staying = 0;

    for (unsigned i = 0; i < count; i++)
        staying += stays(&v, own.voters[i]);
    view_fini(&v);
    return count > 0 && staying <= count / 2 && !membership_is_replicant(m);
}

/* ---- may it stop? ---- */

static bool can_do_without_subject(const struct cluster_view *v, uint16_t group, const struct cluster_roster *roster)
{
    unsigned working = 0;

    (void)group;
    for (unsigned i = 0; i < roster->count; i++)
        working += stays(v, roster->voters[i]) && is_working_voter(v, roster, roster->voters[i]);
    return !has_voter(roster, v->subject) || working > roster->count / 2;
}

/* A member of that name rather than its removed predecessor. 0: there is none. */
static uint64_t site_named(struct membership *m, struct view name)
{
    uint64_t site = 0;

    (void)pthread_mutex_lock(&m->lock);
    for (size_t i = 0; i < m->site_count; i++) {
        if (view_eq_str(name, m->sites[i].name) && (!site || !m->sites[i].leaves))
            site = m->sites[i].site;
    }
    (void)pthread_mutex_unlock(&m->lock);
    return site;
}

/* The placement after cluster.replace_after without the subject. The caller frees it. */
static struct voters *place_without_subject(const struct cluster_view *v)
{
    struct cluster_site *sites = mem_alloc(v->site_count * sizeof(*sites));
    struct voters       *placed = mem_zalloc(v->groups * sizeof(*placed));

    for (size_t i = 0; i < v->site_count; i++) {
        sites[i] = v->sites[i];
        if (sites[i].site == v->subject)
            sites[i].absent = sites[i].replaced = true;
    }
    voters_place_for_replicas(sites, v->site_count, v->groups, 1, v->membership->config.conf->durable.replicas, placed);
    free(sites);
    return placed;
}

static void describe_missing_room(struct membership *m, uint64_t site, uint64_t needed_bytes, uint64_t room_bytes,
                                  struct buffer *why)
{
    const struct site_row *row;

    (void)pthread_mutex_lock(&m->lock);
    row = membership_site(m, site);
    buffer_printf(
        why, "the other nodes have no room for its shards: %s needs about %llu MB, and has %llu MB above its reserve",
        row ? row->name : "one", (unsigned long long)(needed_bytes / MIB), (unsigned long long)(room_bytes / MIB));
    (void)pthread_mutex_unlock(&m->lock);
}

/* Placement does not look at free space, so each core needs room for the shards that fall to it, however much the others have. */
static bool others_have_room(const struct cluster_view *v, unsigned cores, struct buffer *why)
{
    enum { WORTH_BYTES = 16 * MIB };
    struct links  *links = v->membership->links;
    unsigned       replicas = v->membership->config.conf->durable.replicas;
    uint64_t       held_bytes = links_health_of(links, v->subject).space.held_bytes;
    struct voters *after;
    bool           fits = true;

    if (replicas == 0 || cores <= replicas || held_bytes < WORTH_BYTES)
        return true;
    after = place_without_subject(v);
    for (size_t i = 0; fits && i < v->site_count; i++) {
        uint64_t site = v->sites[i].site, room_bytes = links_health_of(links, site).space.room_bytes;
        uint64_t needed_bytes =
            voters_bytes_to_take_over(v->placed, after, v->membership->config.shards, v->subject, held_bytes, site);

        fits = needed_bytes <= room_bytes;
        if (!fits)
            describe_missing_room(v->membership, site, needed_bytes, room_bytes, why);
    }
    free(after);
    return fits;
}

static enum membership_stop judge_stop(const struct cluster_view *v, struct buffer *why)
{
    const struct cluster_site *subject = voters_site(v->sites, v->site_count, v->subject);
    struct findings            found;
    unsigned                   cores = 0;

    if (!subject)
        return STOP_UNKNOWN_NODE;
    if (subject->replicant)
        return STOP_SAFE;
    for (size_t i = 0; i < v->site_count; i++)
        cores += !v->sites[i].replicant && !v->sites[i].leaves;
    if (cores < VOTERS_FEW && !subject->leaves) {
        buffer_printf(why, "a cluster with fewer than three core nodes needs each of them");
        return STOP_NEVER_SAFE;
    }
    found = examine_groups(v, can_do_without_subject, "no majority of up-to-date voters would remain in", why);
    return found.leaderless + found.failed == 0 && others_have_room(v, cores, why) ? STOP_SAFE : STOP_NOT_NOW;
}

/* A frozen node stays connected for some seconds, and an idle leader does not miss it. */
static struct site_list find_silent_cores(const struct cluster_view *v)
{
    struct site_list cores = { .count = 0 };

    for (size_t i = 0; i < v->site_count && cores.count < EXPECTED_MAX; i++) {
        if (v->sites[i].site != v->membership->config.site && stays(v, v->sites[i].site))
            cores.sites[cores.count++] = v->sites[i].site;
    }
    opinion_find_silent(v->membership, &cores);
    return cores;
}

/* Judges again by a new view, in which the cores that do not reply count as absent. */
static enum membership_stop confirm_stop(const struct cluster_view *before, struct buffer *why)
{
    const struct site_list silent = find_silent_cores(before);
    struct cluster_view    v = view_take(before->membership, before->subject);
    enum membership_stop   answer;

    for (size_t i = 0; i < v.site_count; i++) {
        for (unsigned k = 0; k < silent.count; k++)
            v.sites[i].absent |= v.sites[i].site == silent.sites[k];
    }
    answer = judge_stop(&v, why);
    for (unsigned k = 0; answer == STOP_NOT_NOW && k < silent.count; k++) {
        buffer_printf(why, "%s", k == 0 ? "; no reply from " : ", ");
        membership_name_node(v.membership, silent.sites[k], why);
    }
    view_fini(&v);
    return answer;
}

enum membership_stop membership_can_stop(struct membership *m, struct view name, struct buffer *why)
{
    struct cluster_view  v = view_take(m, site_named(m, name));
    enum membership_stop answer = judge_stop(&v, why);

    if (answer == STOP_SAFE)
        answer = confirm_stop(&v, why);
    view_fini(&v);
    return answer;
}

static bool has_enough_voters(const struct cluster_view *v, uint16_t group, const struct cluster_roster *roster)
{
    unsigned working = 0;

    for (unsigned i = 0; i < roster->count; i++)
        working += is_working_voter(v, roster, roster->voters[i]);
    return working >= (v->placed[group].count ? v->placed[group].count : roster->count);
}

unsigned membership_groups_short_of_voters(struct membership *m, struct buffer *why)
{
    struct cluster_view v = view_take(m, 0);
    struct findings     found = examine_groups(&v, has_enough_voters, "too few up-to-date voters in", why);

    view_fini(&v);
    return found.leaderless + found.failed - found.changing;
}

/* ---- removal ---- */

static bool has_no_vote(const struct cluster_view *v, uint16_t group, const struct cluster_roster *roster)
{
    (void)group;
    return !has_voter(roster, v->subject);
}

bool membership_has_no_votes(struct membership *m, uint64_t site, struct buffer *why)
{
    return all_groups_pass(m, site, has_no_vote, "the node still votes in", why);
}
