/*
 * consensus_removals.c - groups that this node gives up while it runs: the reverse of consensus_additions.c.
 *
 *   the disk says that it goes ──► CLUSTER_UNWANTED ──► cluster_mute() ──► CLUSTER_MUTED ──► cluster_drop() ──► CLUSTER_CLOSED
 *   (keeping.h)                    repeated             no vote, no lead   the owner moves   no more messages   the log and the
 *                                                                          its reads away                       rows may go
 *
 * A muted replica still gets the log, and answers still wait until it has applied them. It also records them in cluster_seen(),
 * so a read is correct both here and on another node, and the owner can switch at any moment.
 *
 * From cluster_mute() on there is no way back. A group that is placed here again in the meantime is added anew afterwards.
 */
#include <stdlib.h>

#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "cluster/consensus/consensus_parts.h"

struct removal_order {
    struct letter letter;
    uint16_t      group;
};

static void post_order(struct consensus *c, uint16_t group, void (*open)(struct letter *l, void *owner))
{
    struct removal_order *order = mem_alloc(sizeof(*order));

    *order = (struct removal_order){ .letter.open = open, .group = group };
    mailbox_post(&c->mailbox, &order->letter);
}

/* Frees the letter. False: the node stops, and the next start removes the group. */
static bool take_order(const struct consensus *c, struct letter *l, uint16_t *group)
{
    struct removal_order *order = CONTAINER_OF(l, struct removal_order, letter);

    *group = order->group;
    free(order);
    return !c->stopping && c->courier && !atomic_load_explicit(&c->ended, memory_order_relaxed);
}

/* Another node leads the group, so a majority without this replica has it. */
static bool is_unwanted(const struct consensus *c, uint16_t group)
{
    const struct member *m = &c->members[group];

    return is_served(c, group) && keeping_state(&m->keeping) == KEEPING_RELEASED && !m->is_led &&
           !group_is_voter(m->group) && atomic_load_explicit(&m->leader, memory_order_relaxed) != 0;
}

static void open_mute(struct letter *l, void *owner)
{
    struct consensus *c = owner;
    struct member    *m;
    uint16_t          group;

    if (!take_order(c, l, &group) || !is_unwanted(c, group))
        return;
    m = &c->members[group];
    m->mute = m->is_leaving = true;
    group_set_add(&c->awake, group);
    if (m->handed > atomic_load_explicit(&m->seen, memory_order_relaxed))
        atomic_store_explicit(&m->seen, m->handed, memory_order_release);
    holdings_add(c->holdings, group, true);
    c->config.departs(c->config.context, group, CLUSTER_MUTED);
}

void consensus_mute(struct consensus *c, uint16_t group)
{
    post_order(c, group, open_mute);
}

static void open_drop(struct letter *l, void *owner)
{
    struct consensus *c = owner;
    uint16_t          group;

    if (!take_order(c, l, &group))
        return;
    assert(c->members[group].is_leaving);
    c->groups[group] = NULL;
    holdings_remove(c->holdings, group);
}

void consensus_drop(struct consensus *c, uint16_t group)
{
    post_order(c, group, open_drop);
}

/* No log write, entry, checkpoint, snapshot or restore of the group is under way. */
static bool is_idle(const struct member *m)
{
    return group_quiet(m->group) && !m->saving && !m->copying && !m->fetched;
}

static void close_replica(struct consensus *c, uint16_t group)
{
    struct member *m = &c->members[group];

    group_close(m->group);
    m->group = NULL;
    c->here--;
    m->mute = m->is_leaving = m->wanted = m->checkpoint_wanted = m->is_asked = false;
    m->handed = m->handed_term = m->applied = 0;
    m->memory = 0;
    m->saved_blocks = 0;
    for (unsigned i = 0; c->voters && i < VOTERS_NOW_MAX; i++)
        atomic_store_explicit(&m->voters[i], i < VOTERS_MANY ? c->voters[group].sites[i] : 0, memory_order_relaxed);
    log_info(NULL, "cluster_replica_dropped group=%u", group);
    c->config.departs(c->config.context, group, CLUSTER_CLOSED);
}

void removals_look(struct consensus *c)
{
    if (!c->config.departs || !c->config.far || c->stopping)
        return;
    EACH_GROUP(c, i) {
        if (is_unwanted(c, i))
            c->config.departs(c->config.context, i, CLUSTER_UNWANTED);
        else if (is_dropped(c, i) && is_idle(&c->members[i]))
            close_replica(c, i);
    }
}
