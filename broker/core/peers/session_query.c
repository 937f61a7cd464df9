/* session_query.c - see session_query.h. */
#include "broker/core/peers/session_query.h"

#include <stdlib.h>

#include "broker/core/broker.h"
#include "broker/core/durable/session/session_access.h"
#include "broker/core/node/node_state.h"
#include "broker/core/peers/nodes_parts.h"
#include "broker/core/protocol/connection.h"
#include "broker/core/protocol/handle.h"
#include "broker/core/session/last_user.h"
#include "broker/core/session/registry.h"
#include "broker/core/session/session.h"
#include "broker/core/session/subscription_review.h"
#include "broker/core/worker.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/mem.h"
#include "conf/settings/checks/access.h"

struct session_query {
    struct table_item item; /* its hash is the query's number */
    struct node       link;
    struct claim     *claim;
    void (*done)(struct claim *claim);
    struct session_summary local; /* when the query was sent */
    bool                   has_other_owner;
    bool                   is_superseded;
    bool is_incomplete; /* a node could not list its subscriptions */
    struct buffer subscriptions; /* of the sessions of other users */
    uint64_t               awaited;                /* a bit for each node that has not answered */
    uint64_t               connections[NODES_MAX]; /* over which they were asked */
};

struct session_answer {
    struct letter          letter;
    uint64_t               from;
    uint64_t               number;
    struct session_summary session;
    bool is_incomplete;
    size_t subscriptions_len;
    char subscriptions[];
};

/* An answer that the session's worker completes. */
struct pending_answer {
    struct buffer bytes;
    uint64_t to;
    uint64_t login; /* session_unproved_login_of() the claimant */
    bool has_proved_id; /* the claimant has proved its client ID */
    bool has_user; /* the session has one */
    bool has_other_user; /* false: neither the session nor the claimant has one */
    size_t client_id_len;
    char client_id[];
};

/* After a partition, two owners can each have a session with one ID. Each of them keeps access to its own. */
static bool owns_local_session(const struct session_query *q)
{
    return q->local.owner != 0 && session_owner_admits(q->local.owner, &q->claim->identity);
}

static void end_query(struct worker *w, struct session_query *q)
{
    struct claim   *claim = q->claim;
    struct session *s = claim->session;

    table_remove(&nodes_worker_of(w)->queries_by_number, &q->item);
    list_remove(&q->link);
    if (q->has_other_owner && !owns_local_session(q)) {
        connect_refuse_other_owner(claim);
    } else if (q->is_incomplete && claim->connection) {
        connect_refuse(claim->connection, RC_SERVER_UNAVAILABLE, "authorization_failed");
    } else if (q->is_superseded && s && !s->durable) {
        claim->session = NULL;
        session_end(s, SESSION_DISCARDED);
    }
    if (claim->connection && buffer_len(&q->subscriptions) > 0)
        session_access_check_remote(claim, buffer_view(&q->subscriptions), q->done);
    else
        q->done(claim);
    buffer_fini(&q->subscriptions);
    free(q);
}

/* Ages are whole seconds, so a difference of one proves nothing. */
static bool supersedes(struct session_summary remote, struct session_summary local)
{
    return (local.owner == 0 || local.owner == remote.owner) && local.age_s != SESSION_AGE_NONE &&
           (uint64_t)remote.age_s + 1 < local.age_s;
}

static bool has_number(const struct table_item *item, const void *number)
{
    return item->hash == *(const uint64_t *)number;
}

static void apply_answer(struct worker *w, struct session_query *q, const struct session_answer *a)
{
    q->has_other_owner |= !session_owner_admits(a->session.owner, &q->claim->identity);
    q->is_superseded |= supersedes(a->session, q->local);
    q->is_incomplete |= a->is_incomplete;
    buffer_append(&q->subscriptions, a->subscriptions, a->subscriptions_len);
    q->awaited &= ~(UINT64_C(1) << nodes_number_of(w->broker->nodes, a->from));
    if (!q->awaited)
        end_query(w, q);
}

static void open_answer(struct letter *l, void *worker)
{
    struct session_answer *a = CONTAINER_OF(l, struct session_answer, letter);
    struct table_item     *item =
        table_find(&nodes_worker_of(worker)->queries_by_number, a->number, has_number, &a->number);

    if (item)
        apply_answer(worker, CONTAINER_OF(item, struct session_query, item), a);
    free(a);
}

static bool checks_access(const struct claim *claim)
{
    return claim->identity.checked && claim->worker->conf->authorization.recheck_sessions;
}

/* A disabled listener counts, because its sessions remain. An HTTP authenticator can name any zone in `zone_override`. */
static bool may_have_clients(const struct conf *conf, const struct conf_zone *zone)
{
    for (size_t i = 0; i < conf->listeners_count; i++) {
        if (conf_zone_find(conf, conf->listeners[i].zone) == zone)
            return true;
    }
    return conf_authenticates_with(conf, CONF_BACKEND_HTTP);
}

/* A client ID is the same in all zones, so a client of a durable zone would also end a session that has no row. */
static bool may_meet_session_without_row(const struct claim *claim)
{
    const struct conf *conf = claim->worker->conf;

    for (size_t i = 0; checks_access(claim) && i < conf->zones_count; i++) {
        if (!conf->zones[i].durable_sessions.enable && may_have_clients(conf, &conf->zones[i]))
            return true;
    }
    return !claim->connection->zone->durable_sessions.enable;
}

static void send_query(struct worker *w, struct session_query *q, uint64_t number)
{
    struct nodes *n = w->broker->nodes;
    struct buffer bytes = { 0 };

    put_le(&bytes, w->index, 1);
    put_le(&bytes, number, 8);
    put_le_view(&bytes, registry_client_id(q->claim->entry), 2);
    if (checks_access(q->claim))
        put_le(&bytes, q->claim->identity.username, 8);
    if (checks_access(q->claim) && node_state_all_know(w->broker->state, LINK_FEATURE_0_7)) {
        put_le(&bytes, session_unproved_login_of(q->claim->connection->client), 8);
        put_le(&bytes, q->claim->connection->client->proved.client_id != PROOF_NONE, 1);
    }
    for (uint64_t left = atomic_load_explicit(&n->up, memory_order_acquire); left; left &= left - 1) {
        unsigned i = (unsigned)__builtin_ctzll(left);
        uint64_t site = atomic_load_explicit(&n->remotes[i].site, memory_order_relaxed);

        q->connections[i] = atomic_load_explicit(&n->remotes[i].connection, memory_order_acquire);
        if (q->connections[i] &&
            links_send_owed(n->links, site, LANE_CONSENSUS, LINK_SESSION_QUERY, buffer_view(&bytes)))
            q->awaited |= UINT64_C(1) << i;
    }
    buffer_fini(&bytes);
}

bool session_query_start(struct claim *claim, void (*done)(struct claim *claim))
{
    struct worker        *w = claim->worker;
    struct nodes_worker  *own;
    struct session_query *q;

    if (!w->broker->nodes || !may_meet_session_without_row(claim) || (!claim->identity.checked && !claim->session) ||
        !node_state_all_know(w->broker->state, LINK_FEATURE_SESSION_QUERIES))
        return false;
    own = nodes_worker_of(w);
    q = mem_alloc(sizeof(*q));
    *q = (struct session_query){ .claim = claim,
                                 .done = done,
                                 .local = registry_summary(w->broker->registry, registry_client_id(claim->entry)) };
    send_query(w, q, ++own->last_query);
    if (!q->awaited) {
        free(q);
        return false;
    }
    table_add(&own->queries_by_number, &q->item, own->last_query);
    list_push_back(&own->queries, &q->link);
    return true;
}

void session_queries_tick(struct worker *w)
{
    const struct nodes *n = w->broker->nodes;

    LIST_FOREACH(link, &nodes_worker_of(w)->queries) {
        struct session_query *q = NODE_OWNER(link, struct session_query, link);

        for (uint64_t left = q->awaited; left; left &= left - 1) {
            unsigned i = (unsigned)__builtin_ctzll(left);

            if (atomic_load_explicit(&n->remotes[i].connection, memory_order_acquire) != q->connections[i])
                q->awaited &= ~(UINT64_C(1) << i);
        }
        if (!q->awaited || !q->claim->connection)
            end_query(w, q);
    }
}

/* The session is the claimant's own, or that of a user who cannot return. */
static bool is_rightful(const struct pending_answer *p, const struct session *s)
{
    bool is_same_login = p->login != 0 && p->login == last_user_login(s);

    return p->has_user ? last_user_was_deleted(s) : p->has_proved_id || is_same_login;
}

static void answer_with_subscriptions(struct worker *w, void *arg)
{
    struct pending_answer *p = arg;
    struct nodes *n = w->broker->nodes;
    struct view client_id = { p->client_id, p->client_id_len };
    struct subscription_review review = { 0 };

    if (atomic_load_explicit(&n->serving, memory_order_acquire)) {
        struct session *s = registry_session_on(w->broker->registry, client_id, w);
        bool is_incomplete = !s && registry_knows(w->broker->registry, client_id); /* it is being claimed */

        if (s && !s->durable && session_is_persistent(s) && !session_is_expired(s) && !is_rightful(p, s))
            subscription_review_init(&review, s);
        subscription_review_keep_guards(&review, p->has_other_user,
                                        node_state_all_know(w->broker->state, LINK_FEATURE_0_7));
        is_incomplete |= buffer_len(&p->bytes) + review.rest.len >= LINK_MESSAGE_MAX;
        put_le(&p->bytes, is_incomplete, 1);
        if (!is_incomplete)
            buffer_append_view(&p->bytes, review.rest);
        (void)links_send_owed(n->links, p->to, LANE_CONSENSUS, LINK_SESSION_ANSWER, buffer_view(&p->bytes));
    }
    subscription_review_fini(&review);
    buffer_fini(&p->bytes);
    free(p);
}

/* ---- on the links thread ---- */

static void on_query(void *nodes, uint64_t from, struct view message)
{
    struct nodes          *n = nodes;
    struct cursor          c = cursor_of(message);
    struct view            worker_and_number = read_bytes(&c, 1 + 8);
    struct view            client_id = read_le_view(&c, 2);
    struct buffer          answer = { 0 };
    struct session_summary session;
    uint64_t user;
    bool needs_check;

    if (cursor_failed(&c))
        return;
    session = registry_summary(n->broker->registry, client_id);
    buffer_append_view(&answer, worker_and_number);
    put_le(&answer, session.owner, 8);
    put_le(&answer, session.age_s, 4);
    user = read_le(&c, 8); /* missing if the claimant's node checks no access */
    needs_check = !cursor_failed(&c) && session.age_s != SESSION_AGE_NONE && session.owner == 0 &&
                  (user == 0 || user != session.user);
    if (needs_check && atomic_load_explicit(&n->serving, memory_order_acquire)) {
        struct pending_answer *p = mem_alloc(sizeof(*p) + client_id.len);

        *p = (struct pending_answer){ .bytes = answer, .to = from, .has_other_user = user != session.user, .client_id_len = client_id.len };
        p->has_user = session.user != 0;
        p->login = read_le(&c, 8); /* this and the next are 0 below feature level 16 */
        p->has_proved_id = read_le(&c, 1) != 0;
        memcpy(p->client_id, client_id.p, client_id.len);
        worker_call(n->broker->workers[session.worker], answer_with_subscriptions, p);
        return;
    }
    (void)links_send_owed(n->links, from, LANE_CONSENSUS, LINK_SESSION_ANSWER, buffer_view(&answer));
    buffer_fini(&answer);
}

static void on_answer(void *nodes, uint64_t from, struct view message)
{
    struct nodes          *n = nodes;
    struct cursor          c = cursor_of(message);
    uint64_t               worker = read_le(&c, 1);
    struct session_answer *a = mem_alloc(sizeof(*a) + message.len);

    *a = (struct session_answer){ .letter.open = open_answer, .from = from, .number = read_le(&c, 8) };
    a->session.owner = read_le(&c, 8);
    a->session.age_s = (uint32_t)read_le(&c, 4);
    if (!cursor_failed(&c) && cursor_left(&c) > 0) {
        a->is_incomplete = read_le(&c, 1) != 0;
        a->subscriptions_len = cursor_left(&c);
        memcpy(a->subscriptions, c.p, a->subscriptions_len);
    }
    if (!cursor_failed(&c) && atomic_load_explicit(&n->serving, memory_order_acquire) &&
        worker < n->broker->worker_count)
        mailbox_post(&n->broker->workers[worker]->mailbox, &a->letter);
    else
        free(a);
}

void session_queries_init(struct nodes *n)
{
    links_on(n->links, LINK_SESSION_QUERY, on_query, n);
    links_on(n->links, LINK_SESSION_ANSWER, on_answer, n);
}
