/*
 * consensus_additions.c - groups that this node is placed with while it runs.
 *
 *   wanted() ──► cluster_add(): the log, or a snapshot, comes ──► as far as its leader: caught_up(); answers wait for this replica
 *            ──► cluster_serve(): it may vote, and lead
 *
 * The disk says before caught_up() that the group is here after a crash, too (keeping.h): what a voter forgot would be lost.
 *
 * Until the last step the group is mute (holdings.h): what this node reads of it it still reads elsewhere.
 */
#include <stdlib.h>

#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "cluster/consensus/consensus_parts.h"
#include "cluster/consensus/courier.h"

/* From the state thread. */
struct addition {
    struct letter letter;
    uint16_t      group;
};

static bool is_over(const struct consensus *c)
{
    return c->stopping || !c->courier || atomic_load_explicit(&c->ended, memory_order_relaxed);
}

static void post(struct consensus *c, uint16_t group, void (*open)(struct letter *l, void *owner))
{
    struct addition *a = mem_alloc(sizeof(*a));

    *a = (struct addition){ .letter.open = open, .group = group };
    mailbox_post(&c->mailbox, &a->letter);
}

static uint16_t take(struct letter *l)
{
    struct addition *a = CONTAINER_OF(l, struct addition, letter);
    uint16_t         group = a->group;

    free(a);
    return group;
}

static void open_addition(struct letter *l, void *owner)
{
    struct consensus *c = owner;
    uint16_t          group = take(l);
    struct member    *m = &c->members[group];

    if (is_over(c))
        return;
    m->mute = true;
    consensus_make_group(c, group, true);
    if (group_start(m->group) != ST_OK) {    /* logged; the next start says it again */
        group_close(m->group);
        m->group = NULL;
        return;
    }
    holdings_add(c->holdings, group, true);
    keeping_wish(&m->keeping, true);
    log_info(NULL, "cluster_replica_added group=%u", group);
}

void consensus_add(struct consensus *c, uint16_t group)
{
    post(c, group, open_addition);
}

/* All that other nodes have told of it so far, but for the last moment. */
static bool has_caught_up(const struct consensus *c, uint16_t group)
{
    const struct member *m = &c->members[group];
    uint64_t             told = max_u64(atomic_load_explicit(&m->seen, memory_order_relaxed),
                                        atomic_load_explicit(&m->mirrored, memory_order_relaxed));

    return group_is_leader(m->group) || (group_leader(m->group) && told > 0 && group_handed_index(m->group) >= told);
}

void additions_tick(struct consensus *c)
{
    for (uint16_t i = 0; i < c->config.groups && c->config.caught_up; i++) {
        struct member *m = &c->members[i];

        if (!m->mute || m->is_leaving || !m->group || c->groups[i] || keeping_state(&m->keeping) == KEEPING_COMES ||
            !has_caught_up(c, i))
            continue;
        courier_handed(c->courier, i, m->handed);
        c->groups[i] = m->group;    /* from here on answers wait until this replica has applied what they are about */
        c->config.caught_up(c->config.context, i);
    }
}

static void open_service(struct letter *l, void *owner)
{
    struct consensus *c = owner;
    uint16_t          group = take(l);
    struct member    *m = &c->members[group];

    if (is_over(c) || !m->group)
        return;
    m->mute = false;
    holdings_add(c->holdings, group, false);
    log_info(NULL, "cluster_replica_serves group=%u", group);
    if (m->is_led)
        op_leading(c, group, true);
}

void consensus_serve(struct consensus *c, uint16_t group)
{
    post(c, group, open_service);
}
