/* courier.c - lanes to the leaders, and what other nodes propose here. */
#include "cluster/consensus/courier.h"

#include <stdlib.h>

#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/metrics.h"
#include "cluster/consensus/group_set.h"

/*
 * LINK_PROPOSAL: records of     number8 group2 term8 count2 len4 commands
 * LINK_PROPOSED: records of     number8 group2 status1 index8 count2 | status1 value8 len4 more ...
 * Little-endian. count 0: a probe.
 */
enum { FRAME_BYTES = 1024 * 1024, ANSWERS_MAX = 4096 };
enum { STALLED_TICKS = 500 };    /* ten seconds */

/* While it is under way p->index is its number. */
struct lane {
    struct proposals waiting;
    struct proposals sent;           /* to `leader` in `term`, who takes them in their order or, from some on, none */
    struct proposals returned;       /* refused there or here: before those that wait, when nothing is under way any more */
    struct proposals committed;      /* answered; not applied here yet */
    struct proposals guests;         /* of other nodes */
    uint64_t     leader;
    uint64_t     term;
    uint64_t     handed;
    unsigned     stalled_ticks;  /* for so long something in `committed` has waited, and no entry was handed over */
    bool         held;           /* until the next tick */
};

/* Answers on their way to another node. */
struct outbox {
    uint64_t      site;
    struct buffer bytes;
};

struct courier {
    struct courier_config config;
    struct lane          *lanes;         /* [groups] */
    struct group_set      busy;          /* the lanes that have proposals, or are held */
    uint64_t              numbers;
    struct outbox        *outboxes;
    size_t                outbox_count;
    unsigned              guests;        /* of other nodes, not answered yet */
    bool                  draining;
};

/* What another node proposed. */
struct guest {
    struct proposal proposal;
    struct courier *courier;
    uint64_t        from;
    uint64_t        number;
    uint64_t        term;
    struct buffer  *more;        /* [count] */
    struct answer  *answers;     /* [count] */
    char            commands[];
};

/* ---- chains ---- */

static struct proposal *pop(struct proposals *c)
{
    struct proposal *p = c->first;

    if (!p)
        return NULL;
    c->first = p->next;
    if (!c->first)
        c->last = NULL;
    p->next = NULL;
    return p;
}

/* `c` comes before what is in `to`. */
static void put_before(struct proposals *to, struct proposals *c)
{
    if (!c->first)
        return;
    c->last->next = to->first;
    to->first = c->first;
    if (!to->last)
        to->last = c->last;
    *c = (struct proposals){ NULL, NULL };
}

static void refuse(struct courier *c, struct proposal *p, enum status why)
{
    p->status = why;
    c->config.answered(c->config.context, p);
}

static void refuse_all(struct courier *c, struct proposals *chain, enum status why)
{
    struct proposal *p;

    while ((p = pop(chain)) != NULL)
        refuse(c, p, why);
}

/* ---- answers to other nodes ---- */

static struct buffer *outbox_to(struct courier *c, uint64_t site)
{
    for (size_t i = 0; i < c->outbox_count; i++) {
        if (c->outboxes[i].site == site)
            return &c->outboxes[i].bytes;
    }
    c->outboxes = mem_realloc(c->outboxes, (c->outbox_count + 1) * sizeof(*c->outboxes));
    c->outboxes[c->outbox_count].site = site;
    buffer_init(&c->outboxes[c->outbox_count].bytes);
    return &c->outboxes[c->outbox_count++].bytes;
}

static void send_outbox(struct courier *c, struct outbox *o)
{
    if (buffer_len(&o->bytes) == 0)
        return;
    (void)links_send_owed(c->config.links, o->site, LANE_CONSENSUS, LINK_PROPOSED,
                          buffer_view(&o->bytes)); /* else in doubt */
    buffer_clear(&o->bytes);
    buffer_release_if_empty(&o->bytes);
}

static void send_outbox_to(struct courier *c, uint64_t site)
{
    for (size_t i = 0; i < c->outbox_count; i++) {
        if (c->outboxes[i].site == site)
            send_outbox(c, &c->outboxes[i]);
    }
}

static void guest_free(struct guest *g)
{
    for (unsigned i = 0; i < g->proposal.count; i++)
        buffer_fini(&g->more[i]);
    free(g->more);
    free(g->answers);
    free(g);
}

static void open_guest_answered(struct letter *l, void *owner)
{
    struct guest    *g = CONTAINER_OF(proposal_of(l), struct guest, proposal);
    struct proposal *p = &g->proposal;
    struct buffer   *out = outbox_to(g->courier, g->from);
    unsigned         count = p->status == ST_OK ? p->count : 0;

    (void)owner;
    put_le(out, g->number, 8);
    put_le(out, p->group, 2);
    put_le(out, p->status, 1);
    put_le(out, p->index, 8);
    put_le(out, count, 2);
    for (unsigned i = 0; i < count; i++) {
        put_le(out, g->answers[i].status, 1);
        put_le(out, g->answers[i].value, 8);
        put_le_view(out, buffer_view(&g->more[i]), 4);
    }
    g->courier->guests--;
    if (buffer_len(out) >= FRAME_BYTES)
        send_outbox_to(g->courier, g->from);
    guest_free(g);
}

static bool is_guest(const struct proposal *p)
{
    return p->answered == open_guest_answered;
}

static bool read_guest(struct courier *c, uint64_t from, struct cursor *in)
{
    uint64_t      number = read_le(in, 8);
    uint16_t      group = (uint16_t)read_le(in, 2);
    uint64_t      term = read_le(in, 8);
    uint16_t      count = (uint16_t)read_le(in, 2);
    struct view   commands = read_le_view(in, 4);
    struct guest *g;

    if (cursor_failed(in) || group >= c->config.groups || count > ANSWERS_MAX || commands.len > PROPOSAL_MAX)
        return false;
    g = mem_zalloc(sizeof(*g) + commands.len);
    g->courier = c;
    g->from = from;
    g->number = number;
    g->term = term;
    g->answers = mem_zalloc((count + 1u) * sizeof(*g->answers));
    g->more = mem_zalloc((count + 1u) * sizeof(*g->more));
    for (unsigned i = 0; i < count; i++) {
        buffer_init(&g->more[i]);
        g->answers[i].more = &g->more[i];
    }
    if (commands.len)
        memcpy(g->commands, commands.p, commands.len);
    g->proposal = (struct proposal){ .group = group,
                                     .count = count,
                                     .commands = { g->commands, commands.len },
                                     .answers = g->answers,
                                     .reply_to = c->config.home,
                                     .answered = open_guest_answered };
    c->guests++;
    group_set_add(&c->busy, group);
    if (c->draining || !c->config.group[group])
        refuse(c, &g->proposal, ST_AGAIN);
    else
        proposals_push(&c->lanes[group].guests, &g->proposal);
    return true;
}

/* ---- answers from a leader ---- */

static struct proposal *take_sent(struct lane *l, uint64_t number)
{
    struct proposals     rest = { NULL, NULL };
    struct proposal *found = NULL, *p;

    if (l->sent.first && l->sent.first->index == number)    /* as a rule */
        return pop(&l->sent);
    while ((p = pop(&l->sent)) != NULL) {
        if (p->index == number)
            found = p;
        else
            proposals_push(&rest, p);
    }
    l->sent = rest;
    return found;
}

/* By their numbers: a leader that steps down refuses what waits before it answers what it has committed. */
static void push_in_order(struct proposals *c, struct proposal *p)
{
    struct proposal **at = &c->first;

    if (!c->last || c->last->index < p->index) {
        proposals_push(c, p);
        return;
    }
    while ((*at)->index < p->index)
        at = &(*at)->next;
    p->next = *at;
    *at = p;
}

/* A leader said no, or nobody knows. `sent`: it has a number. */
static void give_back(struct courier *c, struct lane *l, struct proposal *p, enum status why, bool sent)
{
    if (p->again && why != ST_LIMIT && !c->draining) {
        if (sent)
            push_in_order(&l->returned, p);
        else
            proposals_push(&l->returned, p);
        l->held = true;
        group_set_add(&c->busy, (uint16_t)(l - c->lanes));
    } else {
        refuse(c, p, why);
    }
}

static void fill_answers(struct proposal *p, struct cursor answers, unsigned count)
{
    for (unsigned i = 0; i < count; i++) {
        uint8_t     status = (uint8_t)read_le(&answers, 1);
        uint64_t    value = read_le(&answers, 8);
        struct view more = read_le_view(&answers, 4);

        if (!p->answers || i >= p->count)
            continue;
        p->answers[i].status = (enum status)status;
        p->answers[i].value = value;
        if (p->answers[i].more)
            buffer_append_view(p->answers[i].more, more);
    }
}

static bool read_answer(struct courier *c, struct cursor *in)
{
    uint64_t         number = read_le(in, 8);
    uint16_t         group = (uint16_t)read_le(in, 2);
    enum status      status = (enum status)read_le(in, 1);
    uint64_t         index = read_le(in, 8);
    uint16_t         count = (uint16_t)read_le(in, 2);
    struct cursor    answers = *in;
    struct proposal *p;

    for (unsigned i = 0; i < count; i++) {
        (void)read_bytes(in, 9);
        (void)read_le_view(in, 4);
    }
    if (cursor_failed(in) || group >= c->config.groups)
        return false;
    p = take_sent(&c->lanes[group], number);
    if (!p)
        return true;    /* given up when the link was lost */
    if (status != ST_OK) {
        give_back(c, &c->lanes[group], p, status == ST_CLOSED ? ST_AGAIN : status, true);
        return true;
    }
    fill_answers(p, answers, count);
    p->status = ST_OK;
    p->index = index;
    proposals_push(&c->lanes[group].committed, p);
    return true;
}

void courier_receive(struct courier *c, enum link_kind kind, uint64_t from, struct view message)
{
    struct cursor in = cursor_of(message);
    bool          good = true;

    while (good && cursor_left(&in) > 0)
        good = kind == LINK_PROPOSAL ? read_guest(c, from, &in) : read_answer(c, &in);
    if (!good)
        log_limited(LOG_ERROR, NULL, "cluster_proposals_malformed from=%016llx kind=%d bytes=%zu",
                    (unsigned long long)from, kind, message.len);
}

/* No answers will come. */
static void doubt_sent(struct courier *c, struct lane *l)
{
    struct proposal *p;

    while ((p = pop(&l->sent)) != NULL)
        give_back(c, l, p, ST_IN_DOUBT, true);
}

void courier_peer_lost(struct courier *c, uint64_t site)
{
    for (unsigned g = 0; g < c->config.groups; g++) {
        if (c->lanes[g].leader == site)
            doubt_sent(c, &c->lanes[g]);
    }
}

/* ---- moving on ---- */

static void answer_probe(struct courier *c, struct lane *l, struct proposal *p)
{
    p->status = ST_OK;
    p->index = l->handed;
    if (is_guest(p))
        c->config.answered(c->config.context, p);    /* nothing to wait for */
    else
        proposals_push(&l->committed, p);
}

/* Led here, and settled. Whether the group has something to do. */
static bool propose_here(struct courier *c, struct lane *l, struct proposals *from, struct group *group)
{
    bool             proposed = false;
    struct proposal *p;

    while ((p = pop(from)) != NULL) {
        if (is_guest(p) && CONTAINER_OF(p, struct guest, proposal)->term != group_term(group)) {
            refuse(c, p, ST_AGAIN);
        } else if (p->count == 0) {
            answer_probe(c, l, p);
        } else {
            group_propose(group, p);
            proposed = true;
        }
    }
    return proposed;
}

/* Over the connection that had what was sent before, and not over one that lacks it. False: all that was sent is back. */
static bool send_frame(struct courier *c, struct lane *l, struct buffer *frame)
{
    bool sent = buffer_len(frame) == 0 ||
                links_send_over(c->config.links, l->leader, c->config.connection(c->config.context, l->leader),
                                LANE_CONSENSUS, LINK_PROPOSAL, buffer_view(frame));

    if (!sent)
        doubt_sent(c, l);
    buffer_clear(frame);
    return sent;
}

static void send_elsewhere(struct courier *c, struct lane *l, uint16_t group, struct whereabout to)
{
    struct buffer    frame;
    struct proposal *p;
    bool             goes = true;

    buffer_init(&frame);
    l->leader = to.leader;
    l->term = to.term;
    while (goes && (p = pop(&l->waiting)) != NULL) {
        p->index = ++c->numbers;
        put_le(&frame, p->index, 8);
        put_le(&frame, group, 2);
        put_le(&frame, l->term, 8);
        put_le(&frame, p->count, 2);
        put_le_view(&frame, p->commands, 4);
        proposals_push(&l->sent, p);
        if (buffer_len(&frame) >= FRAME_BYTES)
            goes = send_frame(c, l, &frame);
    }
    if (goes)
        (void)send_frame(c, l, &frame);
    buffer_fini(&frame);
}

/* Ends those that cannot wait without a limit. */
static void refuse_unrepeatable(struct courier *c, struct proposals *chain, enum status why)
{
    struct proposals     rest = { NULL, NULL };
    struct proposal *p;

    while ((p = pop(chain)) != NULL) {
        if (p->again)
            proposals_push(&rest, p);
        else
            refuse(c, p, why);
    }
    *chain = rest;
}

static bool all_may_repeat(const struct proposals *c)
{
    for (const struct proposal *p = c->first; p; p = p->next) {
        if (!p->again)
            return false;
    }
    return true;
}

/*
 * What was proposed first is first in the log: sessions count on it. Of what was sent to a leader whose term is over, no more
 * is committed than the next leader has in its log already, so it can go again at once; what may not is waited for.
 */
static bool is_blocked(struct courier *c, struct lane *l, uint64_t term)
{
    if (l->sent.first && l->term != term && all_may_repeat(&l->sent))
        doubt_sent(c, l);
    if (!l->sent.first)
        put_before(&l->waiting, &l->returned);
    return l->held || (l->sent.first && (l->returned.first || l->term != term));
}

static void move_on(struct courier *c, struct lane *l, uint16_t g, struct whereabout to)
{
    if (to.leader == 0 || to.leader == c->config.site || !c->config.connection(c->config.context, to.leader))
        refuse_unrepeatable(c, &l->waiting, ST_AGAIN);
    else
        send_elsewhere(c, l, g, to);
}

/* Without a replica here. */
static void move_far(struct courier *c, uint16_t g)
{
    struct lane            *l = &c->lanes[g];
    const struct whereabout to = c->config.where(c->config.context, g);

    if (!is_blocked(c, l, to.term) && l->waiting.first)
        move_on(c, l, g, to);
}

static bool has_proposals_to_move(const struct lane *l)
{
    return l->waiting.first || l->sent.first || l->returned.first || l->guests.first;
}

static bool move(struct courier *c, uint16_t g)
{
    struct lane  *l = &c->lanes[g];
    struct group *group = c->config.group[g];
    uint64_t      leader;
    bool          blocked, proposed = false;

    group_return_waiting(group);
    if (!has_proposals_to_move(l))
        return false;
    leader = group_leader(group);
    blocked = is_blocked(c, l, group_term(group));
    if (group_is_leader(group)) {
        proposed = propose_here(c, l, &l->guests, group);
        return (!blocked && propose_here(c, l, &l->waiting, group)) || proposed;
    }
    if (leader != c->config.site)    /* else they wait for us to settle */
        refuse_all(c, &l->guests, ST_AGAIN);
    if (!blocked && l->waiting.first)
        move_on(c, l, g, (struct whereabout){ leader, group_term(group) });
    return false;
}

/*
 * A leader that has restarted or installed a snapshot answers a probe with the index of its checkpoint. That entry may be a
 * membership change or a barrier, which courier_handed() never reports, so the group is asked as well.
 */
static void pass_on(struct courier *c, struct lane *l, const struct group *group)
{
    while (l->committed.first && l->committed.first->index <= max_u64(l->handed, group_handed_index(group))) {
        l->stalled_ticks = 0;
        c->config.applied(c->config.context, pop(&l->committed));
    }
}

static bool run_lane(struct courier *c, uint16_t g)
{
    struct lane     *l = &c->lanes[g];
    struct proposal *p;
    bool             proposed;

    if (c->config.group[g]) {
        proposed = move(c, g);
        pass_on(c, l, c->config.group[g]);
        return proposed;
    }
    refuse_all(c, &l->guests, ST_AGAIN);    /* the replica has just been given up */
    move_far(c, g);
    while ((p = pop(&l->committed)) != NULL)
        c->config.answered(c->config.context, p);
    return false;
}

bool courier_run(struct courier *c)
{
    bool proposed = false;

    GROUP_SET_FOREACH(&c->busy, g) {
        const struct lane *l = &c->lanes[g];

        proposed = run_lane(c, g) || proposed;
        if (!has_proposals_to_move(l) && !l->committed.first && !l->held)
            group_set_remove(&c->busy, g);
    }
    for (size_t i = 0; i < c->outbox_count; i++)
        send_outbox(c, &c->outboxes[i]);
    return proposed;
}

/* A replica that was removed or cut off may never get an entry that the leader has confirmed. Its proposer can be a thread that
 * blocks, and that the node needs in order to stop. */
void courier_tick(struct courier *c)
{
    for (struct lane *l = c->lanes; l < c->lanes + c->config.groups; l++) {
        l->held = false;
        l->stalled_ticks = l->committed.first ? l->stalled_ticks + 1 : 0;
        if (l->stalled_ticks >= STALLED_TICKS)
            refuse_unrepeatable(c, &l->committed, ST_IN_DOUBT);
    }
}

bool courier_is_calm(const struct courier *c)
{
    GROUP_SET_FOREACH(&c->busy, g) {
        if (c->lanes[g].held || c->lanes[g].stalled_ticks > 1)
            return false;
    }
    return true;
}

/* ---- from the consensus ---- */

void courier_propose(struct courier *c, struct proposal *p)
{
    group_set_add(&c->busy, p->group);
    if (c->draining)
        refuse(c, p, ST_CLOSED);
    else
        proposals_push(&c->lanes[p->group].waiting, p);
}

void courier_refused(struct courier *c, struct proposal *chain, enum status why)
{
    struct proposal *next;

    for (; chain; chain = next) {
        next = chain->next;
        give_back(c, &c->lanes[chain->group], chain, why, false);
    }
}

void courier_handed(struct courier *c, uint16_t group, uint64_t index)
{
    c->lanes[group].handed = max_u64(c->lanes[group].handed, index);
    c->lanes[group].stalled_ticks = 0;
}

/* ---- life ---- */

struct courier *courier_new(const struct courier_config *config)
{
    struct courier *c = mem_zalloc(sizeof(*c));

    c->config = *config;
    c->lanes = mem_zalloc(config->groups * sizeof(c->lanes[0]));
    c->busy = group_set_new(config->groups);
    return c;
}

void courier_drain(struct courier *c)
{
    c->draining = true;
    for (unsigned g = 0; g < c->config.groups; g++) {
        struct lane     *l = &c->lanes[g];
        struct proposal *p;

        refuse_all(c, &l->returned, ST_IN_DOUBT);
        refuse_all(c, &l->waiting, ST_CLOSED);
        refuse_all(c, &l->guests, ST_AGAIN);
        refuse_all(c, &l->sent, ST_IN_DOUBT);
        while ((p = pop(&l->committed)) != NULL)
            c->config.applied(c->config.context, p);    /* it is committed, whatever this replica has of it */
    }
}

void courier_free(struct courier *c)
{
    if (!c)
        return;
    for (size_t i = 0; i < c->outbox_count; i++)
        buffer_fini(&c->outboxes[i].bytes);
    free(c->outboxes);
    free(c->lanes);
    group_set_fini(&c->busy);
    free(c);
}
