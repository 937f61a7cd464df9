/*
 * errand.c - commands on their way to whoever leads, and answers on their way back.
 *
 * The links that broker nodes will have, as weak as links are: a command may
 * arrive after its sender is dead, an answer may be lost. What is in doubt is
 * sent again, as it was, and the next one of its lane waits for it.
 */
#include <stdlib.h>

#include "broker/lib/base/mem.h"
#include "tests/sim/client_parts.h"

#define MS 1000u

static void errand_free(struct errand *e)
{
    buffer_fini(&e->more);
    buffer_fini(&e->command);
    free(e);
}

static void dropped(struct event *event)
{
    errand_free(CONTAINER_OF(event, struct errand, event));
}

struct errand *errand_new(struct connection *c, unsigned group, errand_fn *then, struct packet about)
{
    struct errand *e = mem_zalloc(sizeof(*e));

    e->event.drop = dropped;
    e->from = c;
    e->group = (uint16_t)group;
    e->then = then;
    e->about = about;
    buffer_init(&e->command);
    buffer_init(&e->more);
    return e;
}

static void travel(struct errand *e, void (*fire)(struct event *event), uint64_t delay_us)
{
    e->event.fire = fire;
    timeline_add(&e->from->all->run->timeline, &e->event, delay_us);
}

static void end(struct errand *e)
{
    e->from->all->errands--;
    errand_free(e);
}

/* ---- the way back ---- */

static bool was_fenced(const struct errand *e)
{
    struct view more = buffer_view(&e->more);

    if (e->about.type == PACKET_PUBLISH)
        return e->value == PUB_APPLIED && more.len > 0 && more.p[0] == PUB_FENCED;
    return e->about.type == PACKET_PUBREL && e->status == ST_DENIED;
}

static void arrives(struct event *event);

static void next_of_lane(struct connection *c, unsigned group)
{
    struct lane *l = &c->lanes[group];
    struct node *n = list_pop_front(&l->waiting);

    l->busy = n != NULL;
    if (n) {
        c->all->errands++;
        travel(CONTAINER_OF(n, struct errand, link), arrives, dice_skewed(&c->all->dice, 1, 5 * MS));
    }
}

static void returns(struct event *event)
{
    struct errand     *e = CONTAINER_OF(event, struct errand, event);
    struct connection *c = e->from;
    struct clients    *all = c->all;
    uint64_t           sleeps_us = c->site ? life_sleeps(&c->site->life, now_us(all)) : 0;

    if (!connection_lives(c)) {
        if (e->fate == COMMAND_ACKNOWLEDGED && was_fenced(e))
            MET(all, q2in_late_copy_of_fenced_node_dropped_s);
        end(e);
        return;
    }
    if (sleeps_us) {
        travel(e, returns, sleeps_us);
        return;
    }
    if (e->fate != COMMAND_ACKNOWLEDGED) {
        e->doubted = e->doubted || e->fate == COMMAND_IN_DOUBT;
        travel(e, arrives, dice_skewed(&all->dice, 5 * MS, 200 * MS));
        return;
    }
    next_of_lane(c, e->group);
    e->then(c, e);
    end(e);
}

static void settled(void *arg, enum command_fate fate, uint64_t index, const struct answer *answer)
{
    struct errand  *e = arg;
    struct clients *all = e->from->all;

    e->fate = fate;
    buffer_clear(&e->more);
    if (fate == COMMAND_ACKNOWLEDGED && !all->ending && dice_chance(&all->dice, 20)) {
        e->fate = COMMAND_IN_DOUBT;    /* the answer is lost */
    } else if (fate == COMMAND_ACKNOWLEDGED) {
        e->status = answer->status;
        e->value = answer->value;
        e->index = index;
        buffer_append_view(&e->more, buffer_view(answer->more));
    }
    travel(e, returns, dice_skewed(&all->dice, 1, 20 * MS));
}

/* ---- the way there ---- */

static void arrives(struct event *event)
{
    struct errand  *e = CONTAINER_OF(event, struct errand, event);
    struct clients *all = e->from->all;
    struct site    *leader = site_leading(all->nodes, all->node_count, e->group);

    if (leader && !life_sleeps(&leader->life, now_us(all))) {
        e->leader = (uint8_t)leader->id;
        all->run->touched |= 1u << leader->id;
        site_submit(leader, e->group, buffer_view(&e->command), settled, e);
        site_run(leader);
    } else if (connection_lives(e->from) && !all->stopped) {
        travel(e, arrives, dice_skewed(&all->dice, 5 * MS, 100 * MS));
    } else {
        end(e);    /* nobody would send it again */
    }
}

void errand_send(struct errand *e)
{
    struct connection *c = e->from;
    struct lane       *l = &c->lanes[e->group];

    list_push_back(&l->waiting, &e->link);
    if (!l->busy)
        next_of_lane(c, e->group);
}

void lanes_free(struct connection *c)
{
    for (unsigned g = 0; g <= GROUPS_MAX; g++) {
        struct node *n;

        while ((n = list_pop_front(&c->lanes[g].waiting)) != NULL)
            errand_free(CONTAINER_OF(n, struct errand, link));
    }
}
