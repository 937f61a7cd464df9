/* priorities.c - see priorities.h. */
#include "bridge/federation/lanes/priorities.h"

#include <stdlib.h>

#include "bridge/federation/routing/routes.h"
#include "broker/core/broker.h"
#include "broker/core/durable/durable.h"
#include "broker/core/worker.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/os/store_clock.h"
#include "broker/store/node_state.h"
#include "cluster/tables/tables.h"

struct offer {
    struct durable_request request;
    struct fed_peer       *peer;
    fed_state_fn          *done;    /* may be NULL */
    void                  *arg;
};

static struct buffer layout_of_rules(struct view rules)
{
    struct buffer   layout = { 0 };
    struct fed_rule rule;

    for (struct cursor c = cursor_of(rules); fed_rule_next(&c, &rule);)
        lane_layout_add(&layout, rule.lane, rule.filter);
    return layout;
}

/* Release 0.2.0 has left no layout, only the contract of the last connection. */
static struct buffer layout_of_stored_contract(const struct fed_peer *p)
{
    struct buffer key = { 0 }, value = { 0 }, layout = { 0 };

    fed_peer_key(p, 'c', &key);
    if (tables_get(fed.broker->state->tables, TABLES_FEDERATION, buffer_view(&key), &value)) {
        struct cursor c = cursor_of(buffer_view(&value));

        (void)read_le(&c, 8);
        (void)read_le_view(&c, 4);
        layout = layout_of_rules(read_le_view(&c, 4));
    }
    buffer_fini(&key);
    buffer_fini(&value);
    return layout;
}

void fed_priorities_update(struct fed_peer *p)
{
    struct buffer wanted = layout_of_rules(buffer_view(&p->contract.outbound));

    if (!view_eq(buffer_view(&wanted), buffer_view(&p->priorities.wanted)))
        atomic_store(&p->has_new_layout, true);
    buffer_fini(&p->priorities.wanted);
    p->priorities.wanted = wanted;
    lane_layout_extend(&p->priorities.expected, buffer_view(&wanted));
}

static void learn_layout(struct fed_peer *p, struct view in_force)
{
    fed_lock();
    if (!view_eq(in_force, buffer_view(&p->priorities.expected))) {
        buffer_clear(&p->priorities.expected);
        buffer_append_view(&p->priorities.expected, in_force);
        fed_routes_rebuild();
    }
    fed_unlock();
}

static void on_offer_applied(struct durable_request *r, struct worker *w)
{
    struct offer      *offer = CONTAINER_OF(r, struct offer, request);
    struct cursor      c = cursor_of(buffer_view(&r->more));
    struct lanes_state state;
    bool               is_ok = r->proposal.status == ST_OK && r->answer.status == ST_OK && lanes_state_get(&c, &state);

    if (is_ok && !w->stopping)
        learn_layout(offer->peer, read_bytes(&c, cursor_left(&c)));
    if (offer->done)
        offer->done(offer->arg, is_ok ? &state : NULL);
    durable_request_fini(r);
    free(offer);
}

/* False: the peer gets no topics. */
static bool offer_layout(struct worker *w, struct fed_peer *p, fed_state_fn *done, void *arg)
{
    struct buffer earlier = layout_of_stored_contract(p);
    struct offer *offer = NULL;

    fed_lock();
    if (buffer_len(&p->priorities.wanted) > 0) {
        offer = mem_alloc(sizeof(*offer));
        *offer = (struct offer){ .peer = p, .done = done, .arg = arg };
        durable_request_init(&offer->request, fed_peer_shard(p), on_offer_applied);
        lanes_layout_put(durable_command(&offer->request), p->id, fed_store_timeline(),
                         buffer_view(&p->priorities.wanted), buffer_view(&earlier));
    }
    fed_unlock();
    buffer_fini(&earlier);
    if (!offer)
        return false;
    durable_propose(w, &offer->request);
    return true;
}

void fed_priorities_offer_change(struct worker *w, struct fed_peer *p)
{
    if (UNLIKELY(atomic_load_explicit(&p->has_new_layout, memory_order_relaxed)) &&
        atomic_exchange(&p->has_new_layout, false))
        (void)offer_layout(w, p, NULL, NULL);
}

bool fed_priorities_offer_if_needed(struct worker *w, struct fed_peer *p, const struct lanes_state *state,
                                    fed_state_fn *done, void *arg)
{
    struct view expected, wanted;
    bool        is_needed;

    fed_lock();
    expected = buffer_view(&p->priorities.expected);
    wanted = buffer_view(&p->priorities.wanted);
    is_needed = wanted.len > 0 && (state->extension.layout != lane_layout_id(expected) ||
                                   (!view_eq(expected, wanted) && lanes_may_switch_layout(state, store_clock_ms())));
    atomic_store(&p->has_new_layout, false);
    fed_unlock();
    return is_needed && offer_layout(w, p, done, arg);
}
