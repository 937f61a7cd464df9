/* test_steward.c - who leaves a group is not kept for ever by one that does not come: the test is the group. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <string.h>

#include <cmocka.h>

#include "cluster/consensus/consensus_parts.h"
#include "cluster/link/links.h"

enum { SELF = 1, STAYS, LEAVES, SLOW, MANY = 300, MINUTE_MS = 60 * 1000 };

static struct group_member members[MANY];
static size_t              member_count;
static bool                changes;    /* something was begun in this look */
static unsigned            names_sought;

/* ---- in place of those of group.h, consensus_parts.h and links.h (tests/CMakeLists.txt) ---- */

size_t __wrap_group_members(const struct group *g, struct group_member *out, size_t room);
size_t __wrap_group_members(const struct group *g, struct group_member *out, size_t room)
{
    (void)g;
    if (member_count <= room)
        memcpy(out, members, member_count * sizeof(members[0]));
    return member_count;
}

bool __wrap_group_is_leader(const struct group *g);
bool __wrap_group_is_leader(const struct group *g)
{
    (void)g;
    return true;
}

/* Whoever is slow never gets to vote. */
enum status __wrap_group_change(struct group *g, enum group_step step, uint64_t site);
enum status __wrap_group_change(struct group *g, enum group_step step, uint64_t site)
{
    (void)g;
    if (changes)
        return ST_AGAIN;
    changes = true;
    if (step == GROUP_VOTER) {
        assert_int_equal(site, SLOW);
        return ST_OK;
    }
    assert_int_equal(step, GROUP_REMOVE);
    assert_int_equal(site, LEAVES);
    members[LEAVES - 1] = members[--member_count];
    return ST_OK;
}

bool __wrap_peers_is_up(const struct consensus *c, uint64_t site);
bool __wrap_peers_is_up(const struct consensus *c, uint64_t site)
{
    (void)c;
    (void)site;
    return true;
}

bool __wrap_consensus_owes_lease(struct consensus *c, uint16_t group, uint64_t site);
bool __wrap_consensus_owes_lease(struct consensus *c, uint16_t group, uint64_t site)
{
    (void)c;
    (void)group;
    (void)site;
    return false;
}

struct peer_health __wrap_links_health_of(struct links *l, uint64_t site);
struct peer_health __wrap_links_health_of(struct links *l, uint64_t site)
{
    (void)l;
    (void)site;
    return (struct peer_health){ 0 };
}

unsigned __wrap_links_each_up(struct links *l, void (*fn)(void *context, const struct link_peer *peer), void *context);
unsigned __wrap_links_each_up(struct links *l, void (*fn)(void *context, const struct link_peer *peer), void *context)
{
    (void)l;
    names_sought++;
    fn(context, &(struct link_peer){ .site = SLOW, .name = "slow@host" });
    return 1;
}

/* ---- */

static void look_for(struct consensus *c, unsigned minutes)
{
    for (unsigned i = 0; i < minutes; i++) {
        c->steward_ms += MINUTE_MS;
        changes = false;
        steward_look(c);
    }
}

/* The site says that it runs group 0, and that the group is not mute there. */
static void connect_holder(struct consensus *c, uint64_t site)
{
    holdings_peer_up(c->holdings, site);
    holdings_receive(c->holdings, site, VIEW("\1\0"));
}

static void test_one_that_does_not_catch_up_keeps_nobody_here_for_ever(void **state)
{
    struct cluster_site sites[] = { { .site = SELF }, { .site = STAYS }, { .site = LEAVES, .leaves = true }, { .site = SLOW } };
    struct member       member = { .group = (struct group *)(void *)sites };    /* nobody looks into it */
    struct consensus    c = { .config = { .site = SELF, .groups = 1 }, .members = &member, .sites = sites, .site_count = 4 };
    (void)state;

    c.holdings = holdings_new(&(struct holdings_config){ .groups = 1 });
    for (size_t i = 1; i < 4; i++)
        connect_holder(&c, sites[i].site);
    c.steward_ms = 100 * MINUTE_MS;    /* the node has been up for a while */
    for (size_t i = 0; i < 4; i++)
        members[i] = (struct group_member){ sites[i].site, i < 3 ? GROUP_ROLE_VOTER : GROUP_ROLE_STANDBY };
    member_count = 4;
    look_for(&c, 9);
    assert_int_equal(member_count, 4);
    look_for(&c, 3);
    assert_int_equal(member_count, 3);
    assert_int_equal(members[LEAVES - 1].site, SLOW);
    assert_int_equal(names_sought, 1);
    look_for(&c, 30);    /* and it is still asked to vote */
    assert_true(changes);
    assert_int_equal(names_sought, 1);
    holdings_free(c.holdings);
    member_list_fini(&c.group_members);
}

static void test_hundreds_of_members_are_seen_to_like_a_few(void **state)
{
    static struct cluster_site sites[MANY];
    struct member              member = { .group = (struct group *)(void *)sites };
    struct consensus c = { .config = { .site = SELF, .groups = 1 }, .members = &member, .sites = sites, .site_count = MANY };
    (void)state;

    c.holdings = holdings_new(&(struct holdings_config){ .groups = 1 });
    c.steward_ms = 100 * MINUTE_MS;
    for (unsigned i = 0; i < MANY; i++) {
        sites[i] = (struct cluster_site){ .site = i + 1, .leaves = i + 1 == LEAVES };
        members[i] = (struct group_member){ i + 1, i < 4 ? GROUP_ROLE_VOTER : GROUP_ROLE_STANDBY };
        connect_holder(&c, i + 1);
    }
    member_count = MANY;
    look_for(&c, 1);
    assert_int_equal(member_count, MANY - 1);
    assert_int_equal(members[LEAVES - 1].site, MANY);
    holdings_free(c.holdings);
    member_list_fini(&c.group_members);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_one_that_does_not_catch_up_keeps_nobody_here_for_ever),
        cmocka_unit_test(test_hundreds_of_members_are_seen_to_like_a_few),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
