/* session_query.c - see session_query.h. */
#include "broker/core/peers/session_query.h"

#include <stdlib.h>

#include "broker/core/broker.h"
#include "broker/core/peers/nodes_parts.h"
#include "broker/core/protocol/connection.h"
#include "broker/core/protocol/handle.h"
#include "broker/core/session/last_user.h"
#include "broker/core/session/registry.h"
#include "broker/core/session/session.h"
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
    uint64_t               awaited;                /* a bit for each node that has not answered */
    uint64_t               connections[NODES_MAX]; /* over which they were asked */
};

struct session_answer {
    struct letter          letter;
    uint64_t               from;
    uint64_t               number;
    struct session_summary session;
    size_t                 mountpoint_len;
    char                   mountpoint[];
};

/* An answer that the session's worker completes. */
struct pending_answer {
    struct buffer bytes;
    uint64_t to;
    struct session_summary session;
    size_t client_id_len;
    char client_id[];
};

/* After a partition, two owners can each have a session with one ID. Each of them keeps access to its own. */
static bool owns_local_session(const struct session_query *q)
{
    return q->local.owner != 0 && q->claim->connection &&
           session_owner_admits(q->local.owner, client_info_mountpoint(q->claim->connection->client),
                                &q->claim->identity);
}

static void end_query(struct worker *w, struct session_query *q)
{
    struct claim   *claim = q->claim;
    struct session *s = claim->session;

    table_remove(&nodes_worker_of(w)->queries_by_number, &q->item);
    list_remove(&q->link);
    if (q->has_other_owner && !owns_local_session(q)) {
        connect_refuse_other_owner(claim);
    } else if (q->is_superseded && s && !s->durable) {
        claim->session = NULL;
        session_end(s, SESSION_DISCARDED);
    }
    q->done(claim);
    free(q);
}

/* Both admit the claimant. Ages are whole seconds, so a difference of one proves nothing. */
static bool supersedes(struct session_summary remote, struct session_summary local)
{
    return (local.owner == 0 || remote.owner != 0) && local.age_s != SESSION_AGE_NONE &&
           (uint64_t)remote.age_s + 1 < local.age_s;
}

static bool has_number(const struct table_item *item, const void *number)
{
    return item->hash == *(const uint64_t *)number;
}

static void apply_answer(struct worker *w, struct session_query *q, const struct session_answer *a)
{
    bool is_admitted = session_owner_admits(a->session.owner, (struct view){ a->mountpoint, a->mountpoint_len }, &q->claim->identity);

    q->has_other_owner |= !is_admitted;
    q->is_superseded |= is_admitted && supersedes(a->session, q->local);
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

    for (size_t i = 0; claim->identity.checked && i < conf->zones_count; i++) {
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

    if (!w->broker->nodes || !may_meet_session_without_row(claim) || (!claim->identity.checked && !claim->session))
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

static void send_answer(struct nodes *n, uint64_t to, struct buffer *bytes, struct session_summary session,
                        struct view mountpoint)
{
    put_le(bytes, session.owner, 8);
    put_le(bytes, session.age_s, 4);
    buffer_append_view(bytes, mountpoint);
    (void)links_send_owed(n->links, to, LANE_CONSENSUS, LINK_SESSION_ANSWER, buffer_view(bytes));
}

static void answer_from_session(struct worker *w, void *arg)
{
    struct pending_answer *p = arg;
    struct nodes          *n = w->broker->nodes;

    if (atomic_load_explicit(&n->serving, memory_order_acquire)) {
        struct session *s = registry_session_on(w->broker->registry, (struct view){ p->client_id, p->client_id_len }, w);

        if (s) /* else it is being claimed */
            p->session.owner = session_is_expired(s) ? 0 : last_user_owner(s);
        send_answer(n, p->to, &p->bytes, p->session, s ? session_mountpoint(s) : VIEW(""));
    }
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

    if (cursor_failed(&c))
        return;
    session = registry_summary(n->broker->registry, client_id);
    buffer_append_view(&answer, worker_and_number);
    if (session.owner != 0 && atomic_load_explicit(&n->serving, memory_order_acquire)) {
        struct pending_answer *p = mem_alloc(sizeof(*p) + client_id.len);

        *p = (struct pending_answer){ .bytes = answer, .to = from, .session = session, .client_id_len = client_id.len };
        memcpy(p->client_id, client_id.p, client_id.len);
        worker_call(n->broker->workers[session.worker], answer_from_session, p);
        return;
    }
    send_answer(n, from, &answer, session, VIEW(""));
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
        a->mountpoint_len = cursor_left(&c);
        memcpy(a->mountpoint, c.p, a->mountpoint_len);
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
