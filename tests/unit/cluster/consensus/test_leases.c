/* test_leases.c - three sites with clocks of their own, a network that takes its time, and leaders that are not told. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include "broker/lib/base/list.h"
#include "broker/lib/base/mem.h"
#include "cluster/consensus/leases.h"

enum { SITES = 3, CLOCK_0 = 1000000 };

struct mail {
    struct node link;
    size_t      len;
    char        bytes[];
};

struct world;

struct site {
    struct world      *world;
    struct leases     *leases;
    struct lease_group group;
    unsigned           rate;    /* of its clock, in thousandths */
    struct list        in[SITES];
};

/* One group. What is committed is its newest index; a site's part of it is in site.group. */
struct world {
    struct site sites[SITES];
    uint64_t    now_ms;
    uint64_t    newest_term;
    uint64_t    committed;
    uint64_t    known;          /* somebody was told that everybody has it */
    unsigned    told;
    unsigned    held;           /* how often somebody held a lease when it was looked at */
    bool        mirrors;        /* the last site has a mirror and no replica */
};

static bool is_mirror(const struct world *w, unsigned site)
{
    return w->mirrors && site == SITES - 1;
}

static uint64_t clock_of(const struct site *s)
{
    return CLOCK_0 * (uint64_t)(s - s->world->sites + 1) + s->world->now_ms * s->rate / 1000;
}

/* ---- what leases ask of their site ---- */

static void op_look(void *context, uint16_t group, struct lease_group *out)
{
    const struct site *s = context;

    assert_int_equal(group, 0);
    *out = s->group;
}

static size_t op_members(void *context, uint16_t group, struct group_member *out, size_t room)
{
    const struct site *s = context;

    (void)group;
    for (unsigned i = 0; i < SITES && i < room; i++)
        out[i] = (struct group_member){ i + 1, is_mirror(s->world, i) ? GROUP_ROLE_SPARE : GROUP_ROLE_VOTER };
    return SITES;
}

static bool op_leaves(void *context, uint64_t site)
{
    (void)context, (void)site;
    return false;
}

static void op_send(void *context, uint64_t to, struct view message)
{
    struct site *s = context;
    struct mail *m = mem_alloc(sizeof(*m) + message.len);

    node_init(&m->link);
    m->len = message.len;
    memcpy(m->bytes, message.p, message.len);
    list_push_back(&s->world->sites[to - 1].in[s - s->world->sites], &m->link);
}

static void op_known(void *context, struct proposal *p)
{
    struct site *s = context;

    if (p->status == ST_OK) {
        s->world->known = max_u64(s->world->known, p->index);
        s->world->told++;
    }
    free(p);
}

static bool op_mirrors(void *context, uint16_t group, uint64_t site)
{
    const struct site *s = context;

    (void)group, (void)site;
    return s->group.entry != 0;
}

static const struct leases_ops ops = { op_look, op_members, op_leaves, op_send, op_known, op_mirrors, NULL };

/* ---- a world ---- */

static void world_begin(struct world *w)
{
    *w = (struct world){ .now_ms = 1, .newest_term = 1, .committed = 1 };
    for (unsigned i = 0; i < SITES; i++) {
        struct site *s = &w->sites[i];

        s->world = w;
        s->rate = 1000;
        s->group = (struct lease_group){ .term = 1, .leader = 1, .committed = 1, .applied = 1, .leads = i == 0 };
        for (unsigned k = 0; k < SITES; k++)
            list_init(&s->in[k]);
        s->leases = leases_new(&(struct leases_config){ .site = i + 1, .groups = 1, .ops = &ops, .context = s }, clock_of(s));
    }
}

static void lose_mail(struct list *l)
{
    while (!list_empty(l))
        free(NODE_OWNER(list_pop_front(l), struct mail, link));
}

static void world_end(struct world *w)
{
    for (unsigned i = 0; i < SITES; i++) {
        leases_drain(w->sites[i].leases);
        leases_free(w->sites[i].leases);
        for (unsigned k = 0; k < SITES; k++)
            lose_mail(&w->sites[i].in[k]);
    }
}

/* What must hold (I5): who has a lease has all that somebody waited for. */
static void check(struct world *w)
{
    for (unsigned i = 0; i < SITES; i++) {
        struct site *s = &w->sites[i];

        if (leases_lapsed_ms(s->leases, 0, clock_of(s)) > 0)
            continue;
        w->held++;
        assert_true(s->group.applied >= w->known);
    }
}

static void run(struct site *s)
{
    leases_run(s->leases, clock_of(s));
    check(s->world);
}

static void ask(struct site *s)
{
    leases_ask(s->leases, clock_of(s));
    run(s);
}

/* False: nothing was on its way. */
static bool deliver(struct world *w, unsigned from, unsigned to)
{
    struct site *s = &w->sites[to];
    struct mail *m;

    if (list_empty(&s->in[from]))
        return false;
    m = NODE_OWNER(list_pop_front(&s->in[from]), struct mail, link);
    leases_receive(s->leases, from + 1, (struct view){ m->bytes, m->len }, clock_of(s));
    free(m);
    run(s);
    return true;
}

static void deliver_all(struct world *w, unsigned cut_off)
{
    bool more = true;

    while (more) {
        more = false;
        for (unsigned i = 0; i < SITES * SITES; i++) {
            if (i / SITES != cut_off && i % SITES != cut_off)
                more |= deliver(w, i / SITES, i % SITES);
        }
    }
}

/* Everybody but one asks and is answered, every 200 ms. */
static void pass(struct world *w, unsigned ms, unsigned cut_off)
{
    for (unsigned gone = 0; gone < ms; gone += LEASE_ASK_MS) {
        w->now_ms += LEASE_ASK_MS;
        for (unsigned i = 0; i < SITES; i++)
            ask(&w->sites[i]);
        deliver_all(w, cut_off);
    }
}

static bool holds(const struct world *w, unsigned site)
{
    return leases_lapsed_ms(w->sites[site].leases, 0, clock_of(&w->sites[site])) == 0;
}

/* The site has what is committed. */
static void catch_up(struct world *w, unsigned site)
{
    struct lease_group *g = &w->sites[site].group;

    if (g->term < w->newest_term)
        g->leads = false;
    g->term = w->newest_term;
    g->committed = g->applied = w->committed;
    g->entry = g->leads ? w->committed : 0;
}

static void wait_at(struct world *w, unsigned site, uint64_t index)
{
    struct proposal *p = mem_zalloc(sizeof(*p));

    p->index = index;
    leases_wait(w->sites[site].leases, p);
    run(&w->sites[site]);
}

/* ---- schedules by hand ---- */

static void test_lease_cut_node_cannot_ack_after_suback_s(void **state)
{
    struct world w;

    (void)state;
    world_begin(&w);
    pass(&w, LEASE_ELECTED_MS + 200, SITES);
    assert_true(holds(&w, 0) && holds(&w, 1) && holds(&w, 2));
    w.committed = 2;    /* a filter; site 3 does not get it */
    catch_up(&w, 0);
    catch_up(&w, 1);
    wait_at(&w, 1, 2);
    deliver_all(&w, 2);
    assert_int_equal(w.told, 0);
    assert_true(holds(&w, 2));
    pass(&w, LEASE_OWED_MS + LEASE_ASK_MS, 2);
    assert_int_equal(w.told, 1);
    assert_false(holds(&w, 2));
    assert_true(holds(&w, 0) && holds(&w, 1));
    pass(&w, 1000, SITES);    /* back, and behind: no lease until it has the filter */
    assert_false(holds(&w, 2));
    catch_up(&w, 2);
    pass(&w, 400, SITES);
    assert_true(holds(&w, 2));
    world_end(&w);
}

static void test_a_suback_does_not_wait_when_all_are_there(void **state)
{
    struct world w;

    (void)state;
    world_begin(&w);
    pass(&w, 1000, SITES);
    w.committed = 2;
    catch_up(&w, 0);
    catch_up(&w, 1);
    wait_at(&w, 1, 2);
    deliver_all(&w, SITES);
    assert_int_equal(w.told, 0);
    catch_up(&w, 2);
    run(&w.sites[2]);    /* it was asked to say so */
    deliver_all(&w, SITES);
    assert_int_equal(w.told, 1);
    world_end(&w);
}

static void test_lease_old_leader_grants_during_election_s(void **state)
{
    struct world w;

    (void)state;
    world_begin(&w);
    pass(&w, 1000, SITES);
    w.newest_term = 2;    /* site 2 leads, and site 1 does not hear of it; nor does site 3, which still asks site 1 */
    catch_up(&w, 1);
    w.sites[1].group.leads = true;
    w.sites[1].group.leader = 2;
    w.committed = 2;
    catch_up(&w, 1);
    wait_at(&w, 1, 2);
    for (unsigned i = 0; i < 4; i++)
        pass(&w, 200, 1);
    assert_int_equal(w.told, 0);
    assert_true(holds(&w, 2));
    w.sites[2].group.term = 2;    /* ... but it gave site 2 its vote: with its next word site 1 has no majority */
    pass(&w, LEASE_FRESH_MS + LEASE_MS, 1);
    assert_false(holds(&w, 0) || holds(&w, 2));
    for (unsigned i = 0; i < 8; i++)
        pass(&w, 200, 0);
    assert_int_equal(w.told, 1);
    world_end(&w);
}

static void test_a_suback_waits_for_a_mirror_no_longer_than_for_a_lease(void **state)
{
    struct world w;

    (void)state;
    world_begin(&w);
    w.mirrors = true;
    pass(&w, 1000, SITES);
    assert_true(holds(&w, 0) && holds(&w, 1));
    assert_false(holds(&w, 2));    /* there is no entry it could have heard of */
    catch_up(&w, 0);
    pass(&w, 1000, SITES);
    assert_true(holds(&w, 2));
    w.committed = 2;
    catch_up(&w, 0);
    catch_up(&w, 1);
    wait_at(&w, 1, 2);
    deliver_all(&w, SITES);
    assert_int_equal(w.told, 0);
    pass(&w, LEASE_MS + LEASE_OWED_MS + 2 * LEASE_ASK_MS, SITES);    /* it begins anew, and goes on asking */
    assert_int_equal(w.told, 1);
    assert_false(holds(&w, 2));
    catch_up(&w, 2);
    pass(&w, 600, SITES);
    assert_true(holds(&w, 2));
    world_end(&w);
}

/* It fetches all rows, and that may take minutes. */
static void test_a_suback_does_not_wait_for_a_replica_that_has_nothing(void **state)
{
    struct world w;

    (void)state;
    world_begin(&w);
    w.sites[2].group.committed = w.sites[2].group.applied = 0;
    pass(&w, LEASE_ELECTED_MS + LEASE_ASK_MS, SITES);
    assert_true(holds(&w, 0) && holds(&w, 1));
    assert_false(holds(&w, 2));
    w.committed = 2;
    catch_up(&w, 0);
    catch_up(&w, 1);
    wait_at(&w, 1, 2);
    deliver_all(&w, SITES);
    assert_int_equal(w.told, 1);
    catch_up(&w, 2);
    pass(&w, 600, SITES);
    assert_true(holds(&w, 2));
    world_end(&w);
}

static void test_a_suback_waits_for_a_replica_that_is_behind_only_so_long(void **state)
{
    struct world w;

    (void)state;
    world_begin(&w);
    pass(&w, LEASE_ELECTED_MS + LEASE_ASK_MS, SITES);
    assert_true(holds(&w, 2));
    w.committed = 2;
    catch_up(&w, 0);
    catch_up(&w, 1);
    wait_at(&w, 1, 2);
    pass(&w, LEASE_REPLICA_LATE_MS - LEASE_ASK_MS, SITES);    /* it asks all the while */
    assert_int_equal(w.told, 0);
    pass(&w, LEASE_OWED_MS + 3 * LEASE_ASK_MS, SITES);
    assert_int_equal(w.told, 1);
    assert_false(holds(&w, 2));
    pass(&w, 1000, SITES);    /* nobody waits, and it is behind as before */
    w.committed = 3;
    catch_up(&w, 0);
    catch_up(&w, 1);
    wait_at(&w, 1, 3);
    deliver_all(&w, SITES);
    assert_int_equal(w.told, 2);
    catch_up(&w, 2);
    pass(&w, 600, SITES);
    assert_true(holds(&w, 2));
    world_end(&w);
}

static void test_a_mirror_keeps_its_lease_while_one_subscribes_after_the_other(void **state)
{
    struct world w;

    (void)state;
    world_begin(&w);
    w.mirrors = true;
    catch_up(&w, 0);
    pass(&w, 1000, SITES);
    assert_true(holds(&w, 2));
    for (unsigned i = 0; i < 4 * LEASE_MS / LEASE_ASK_MS; i++) {
        catch_up(&w, 2);    /* with what the last one was about; the next is there before it can say so */
        w.committed++;
        catch_up(&w, 0);
        catch_up(&w, 1);
        wait_at(&w, 0, w.committed);
        pass(&w, LEASE_ASK_MS, SITES);
        assert_true(holds(&w, 2));
    }
    assert_true(w.told > 0);
    world_end(&w);
}

/* ---- schedules by chance ---- */

static uint32_t roll(uint64_t *dice, uint32_t sides)
{
    *dice = *dice * 6364136223846793005u + 1442695040888963407u;
    return (uint32_t)(*dice >> 33) % sides;
}

static unsigned of_term(const struct world *w, uint64_t term)
{
    unsigned count = 0;

    for (unsigned i = 0; i < SITES; i++)
        count += w->sites[i].group.term == term && !is_mirror(w, i);
    return count;
}

static void elect(struct world *w, unsigned leader, unsigned voter)
{
    struct lease_group *g = &w->sites[leader].group;

    if (is_mirror(w, leader) || is_mirror(w, voter))
        return;
    w->newest_term++;
    w->sites[voter].group.term = w->newest_term;
    w->sites[voter].group.leader = leader + 1;
    w->sites[voter].group.leads = false;
    catch_up(w, leader);    /* it settles at once */
    g->leads = true;
    g->leader = leader + 1;
}

static void commit(struct world *w, unsigned site)
{
    struct lease_group *g = &w->sites[site].group;

    if (!g->leads || of_term(w, g->term) <= SITES / 2 || g->term != w->newest_term)
        return;
    g->entry = g->committed = g->applied = ++w->committed;
}

static void cut(struct world *w, unsigned a, unsigned b)
{
    lose_mail(&w->sites[a].in[b]);
    lose_mail(&w->sites[b].in[a]);
    leases_peer_lost(w->sites[a].leases, b + 1);
    leases_peer_lost(w->sites[b].leases, a + 1);
}

static void step(struct world *w, uint64_t *dice)
{
    unsigned a = roll(dice, SITES), b = (a + 1 + roll(dice, SITES - 1)) % SITES;

    switch (roll(dice, 20)) {
    case 0:  elect(w, a, b); break;
    case 1:  commit(w, a); break;
    case 2:  cut(w, a, b); break;
    case 3:  wait_at(w, a, w->sites[a].group.applied); break;
    case 4:
        catch_up(w, a);
        for (unsigned i = 0; i < SITES; i++)
            w->sites[a].group.leader =
                w->sites[i].group.leads && w->sites[i].group.term == w->newest_term ? i + 1 : w->sites[a].group.leader;
        run(&w->sites[a]);
        break;
    case 5:
    case 6:  w->now_ms += roll(dice, 300); break;
    case 7:
    case 8:
    case 9:  ask(&w->sites[a]); break;
    default: (void)deliver(w, a, b);
    }
    check(w);
}

static void test_a_site_with_a_lease_has_what_others_were_told(void **state)
{
    unsigned told = 0, held = 0;

    (void)state;
    for (uint64_t seed = 1; seed <= 300; seed++) {
        struct world w;
        uint64_t     dice = seed;

        world_begin(&w);
        w.mirrors = seed % 2;
        for (unsigned i = 0; i < SITES; i++)
            w.sites[i].rate = 1000 + roll(&dice, 200);
        for (unsigned i = 0; i < 2000; i++)
            step(&w, &dice);
        told += w.told;
        held += w.held;
        world_end(&w);
    }
    assert_true(told > 1000 && held > 1000);    /* else nothing was shown */
}

static void test_what_is_malformed_does_no_harm(void **state)
{
    struct world w;
    uint64_t     dice = 7;

    (void)state;
    world_begin(&w);
    for (unsigned i = 0; i < 2000; i++) {
        char   bytes[64];
        size_t len = roll(&dice, sizeof(bytes));

        for (size_t k = 0; k < len; k++)
            bytes[k] = (char)(k < 30 ? roll(&dice, 3) : roll(&dice, 256));
        leases_receive(w.sites[0].leases, 2 + i % 2, (struct view){ bytes, len }, clock_of(&w.sites[0]));
        leases_run(w.sites[0].leases, clock_of(&w.sites[0]));
    }
    world_end(&w);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_lease_cut_node_cannot_ack_after_suback_s),
        cmocka_unit_test(test_a_suback_does_not_wait_when_all_are_there),
        cmocka_unit_test(test_lease_old_leader_grants_during_election_s),
        cmocka_unit_test(test_a_suback_waits_for_a_mirror_no_longer_than_for_a_lease),
        cmocka_unit_test(test_a_suback_does_not_wait_for_a_replica_that_has_nothing),
        cmocka_unit_test(test_a_suback_waits_for_a_replica_that_is_behind_only_so_long),
        cmocka_unit_test(test_a_mirror_keeps_its_lease_while_one_subscribes_after_the_other),
        cmocka_unit_test(test_a_site_with_a_lease_has_what_others_were_told),
        cmocka_unit_test(test_what_is_malformed_does_no_harm),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
