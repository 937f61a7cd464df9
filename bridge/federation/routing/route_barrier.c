/*
 * route_barrier.c - see route_barrier.h.
 *
 *   "q-" peer8 node8  →  hash8 of the peer's outbound rules
 */
#include "bridge/federation/routing/route_barrier.h"

#include "broker/core/broker.h"
#include "broker/core/durable/durable.h"
#include "broker/core/worker.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/log.h"
#include "broker/store/node_state.h"
#include "cluster/membership/membership.h"
#include "cluster/tables/tables.h"

enum { WAIT_MAX_MS = 5000, REPUBLISH_MS = 1000 };

/* Worker 0 while it runs. Under fed.lock. */
static struct worker *confirmer;

/* 0: there is nothing to confirm. The routes are rebuilt under the same lock. */
static uint64_t routed_filters(const struct fed_peer *p)
{
    uint64_t hash;

    if (p->role != FED_SITE || !fed.broker->state->membership)
        return 0;
    fed_lock();
    hash = buffer_len(&p->contract.outbound) ? stable_hash(buffer_view(&p->contract.outbound)) | 1 : 0;
    fed_unlock();
    return hash;
}

static void put_key(struct buffer *key, const struct fed_peer *p, uint64_t node)
{
    buffer_append_view(key, VIEW("q-"));
    put_le(key, p->id, 8);
    put_le(key, node, 8);
}

static uint64_t confirmed_filters(const struct fed_peer *p, uint64_t node)
{
    struct buffer key = { 0 }, value = { 0 };
    uint64_t      hash = 0;

    put_key(&key, p, node);
    if (tables_get(fed.broker->state->tables, TABLES_FEDERATION, buffer_view(&key), &value) && buffer_len(&value) == 8)
        hash = le_get((const uint8_t *)buffer_view(&value).p, 8);
    buffer_fini(&key);
    buffer_fini(&value);
    return hash;
}

static void confirm_filters(struct worker *w, void *peer)
{
    struct buffer key = { 0 }, value = { 0 };
    uint64_t      hash;

    if (w->stopping)
        return;
    hash = routed_filters(peer);
    if (hash == confirmed_filters(peer, fed.broker->durable->site))
        return;
    put_key(&key, peer, fed.broker->durable->site);
    put_le(&value, hash, 8);
    fed_row_put(w, buffer_view(&key), buffer_view(&value));
    buffer_fini(&key);
    buffer_fini(&value);
}

void fed_route_barrier_tick(struct worker *w)
{
    if (!fed.broker->state->membership || w->stopping)
        return;
    fed_lock();
    confirmer = w;
    fed_unlock();
    FED_EACH_PEER(p)
    {
        confirm_filters(w, p);
    }
}

void fed_route_barrier_contract_read(struct fed_peer *p)
{
    fed_lock();
    if (confirmer)
        worker_call(confirmer, confirm_filters, p);
    fed_unlock();
}

void fed_route_barrier_stop(void)
{
    fed_lock();
    confirmer = NULL;
    fed_unlock();
}

static void add_reachable_node(void *nodes, const struct member_node *node)
{
    if (node->up && !node->is_self)
        put_le(nodes, node->site, 8);
}

static unsigned count_unconfirmed_nodes(const struct fed_peer *p)
{
    struct buffer nodes = { 0 };
    uint64_t      hash = routed_filters(p);
    unsigned      count = 0;

    if (hash == 0)
        return 0;
    membership_each(fed.broker->state->membership, add_reachable_node, &nodes);
    for (struct cursor c = cursor_of(buffer_view(&nodes)); cursor_left(&c) > 0;)
        count += confirmed_filters(p, read_le(&c, 8)) != hash;
    buffer_fini(&nodes);
    return count;
}

bool fed_route_barrier_has_passed(struct fed_session *s)
{
    uint64_t now_ms = s->link.now.clock_ms;
    unsigned unconfirmed = count_unconfirmed_nodes(s->peer);

    if (unconfirmed == 0)
        return true;
    if (s->barrier.until_ms == 0)
        s->barrier.until_ms = now_ms + WAIT_MAX_MS;
    if (now_ms >= s->barrier.publish_due_ms) {
        s->barrier.publish_due_ms = now_ms + REPUBLISH_MS;
        fed_peer_publish_contract(s->peer, s->worker);
    }
    if (now_ms < s->barrier.until_ms)
        return false;
    log_limited(LOG_WARN, NULL, "federation_filters_unconfirmed site=%s nodes=%u", s->peer->name, unconfirmed);
    return true;
}
