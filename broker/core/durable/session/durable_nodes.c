/*
 * durable_nodes.c - sessions of nodes that are gone (sessions.md §7.7).
 *
 * A session that was attached to a node whose process died is away, although
 * nobody said so: the leader of its shard says LOST for the whole node, one row,
 * when the node has been silent for a while, and then DETACH for each of its
 * sessions: from then on expiry and wills run as for any other.
 * A node that was only cut off hears of it when it is back, and closes those
 * connections: their clients come again. One that was cut off for so long that
 * it gets a snapshot hears of nothing, and compares. Each leader reads the rows
 * of the running nodes once a second and takes LOST back, whichever leader wrote it.
 */
#include <stdlib.h>

#include "broker/core/broker.h"
#include "broker/core/durable/drops/ended_backlog.h"
#include "broker/core/durable/durable_parts.h"
#include "broker/core/durable/session/session_far.h"
#include "broker/core/session/takeover.h"
#include "broker/core/session/will.h"
#include "broker/core/worker.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/mem.h"
#include "cluster/consensus/cluster.h"
#include "cluster/membership/membership.h"
#include "storage/shard/client/client_command.h"
#include "storage/shard/client/client_shard.h"
#include "storage/shard/shard.h"

enum { WALK_AT_ONCE = 1000, ASKED_BYTES = 512 * 1024 };

struct lost_node {
    uint64_t site;
    uint32_t incarnation;    /* when it was up last */
    uint64_t gone_ms;        /* monotonic; 0: it is up */
    uint64_t *said_term;     /* [shards]: the term in which this node wrote LOST for its current absence; 0: none */
};

static struct lost_node *node_of(struct durable *d, uint64_t site)
{
    for (size_t i = 0; i < d->lost_node_count; i++) {
        if (d->lost_nodes[i].site == site)
            return &d->lost_nodes[i];
    }
    d->lost_nodes = mem_realloc(d->lost_nodes, (d->lost_node_count + 1) * sizeof(*d->lost_nodes));
    d->lost_nodes[d->lost_node_count] = (struct lost_node){ .site = site };
    d->lost_nodes[d->lost_node_count].said_term = mem_zalloc(d->placement.shards * sizeof(uint64_t));
    return &d->lost_nodes[d->lost_node_count++];
}

/* lives 0: no process of the node does. */
static void say_lost(struct worker *w, uint16_t shard, const struct lost_node *n, uint32_t lives)
{
    struct durable_request *r = durable_request_new(shard, NULL);

    lost_put(durable_command(r), n->site, lives);
    durable_propose(w, r);
}

/* ---- its sessions, one by one ---- */

struct lost_session {
    struct lost_session *next;
    uint64_t             sid;
    uint32_t             epoch;
    uint32_t             expiry_s;
    uint16_t             shard;    /* where sessions of several are on one list */
    size_t               client_id_len;
    char                 client_id[];
};

static struct lost_session *lost_session_new(struct view client_id, uint64_t sid, uint32_t epoch, uint32_t expiry_s)
{
    struct lost_session *s = mem_zalloc(sizeof(*s) + client_id.len);

    s->sid = sid;
    s->epoch = epoch;
    s->expiry_s = expiry_s;
    s->client_id_len = client_id.len;
    memcpy(s->client_id, client_id.p, client_id.len);
    return s;
}

struct lost_walk {
    struct letter        letter;
    struct worker       *worker;
    uint64_t             site;
    uint16_t             shard;
    struct session_mark  at;
    struct lost_session *found;
    bool                 more;
};

static void look_at_session(void *arg, struct view client_id, const struct session_row *row)
{
    struct lost_walk    *walk = arg;
    struct lost_session *s;

    if (row->state != SESSION_ROW_ATTACHED || row->owner_site != walk->site)
        return;
    s = lost_session_new(client_id, row->sid, row->epoch, row->expiry_s);
    s->next = walk->found;
    walk->found = s;
}

/* One that has ended, and perhaps the node went that was removing its rows. */
static void sweep_found(void *arg, uint64_t sid)
{
    struct lost_walk    *walk = arg;
    struct lost_session *s;

    if (client_has_expired(shard_client(walk->worker->broker->durable->shards[walk->shard]), sid))
        return;
    s = lost_session_new(VIEW(""), sid, 0, 0);
    s->next = walk->found;
    walk->found = s;
}

static void detach_lost(struct worker *w, uint16_t shard, const struct lost_session *s)
{
    struct session_ref      ref = { { s->client_id, s->client_id_len }, s->sid, s->epoch };
    struct durable_request *r = durable_request_new(shard, NULL);

    detach_begin(durable_command(r), &ref, s->expiry_s, true);
    durable_propose(w, r);
}

static void open_walk(struct letter *l, void *owner);

static void open_found(struct letter *l, void *owner)
{
    struct lost_walk *walk = CONTAINER_OF(l, struct lost_walk, letter);
    struct worker    *w = owner;

    while (walk->found) {
        struct lost_session *s = walk->found;

        walk->found = s->next;
        if (s->epoch)
            detach_lost(w, walk->shard, s);
        else
            ended_backlog_report(w, walk->shard, s->sid, VIEW_NONE);
        free(s);
    }
    if (walk->more && !w->stopping) {
        walk->letter.open = open_walk;
        durable_post_state(w->broker->durable, &walk->letter);
        return;
    }
    buffer_fini(&walk->at.client_id);
    free(walk);
}

static void open_walk(struct letter *l, void *owner)
{
    struct lost_walk *walk = CONTAINER_OF(l, struct lost_walk, letter);
    struct shard     *s = walk->worker->broker->durable->shards[walk->shard];

    (void)owner;
    if (s && buffer_len(&walk->at.client_id) == 0)    /* NULL: given up meanwhile; its new leader walks it */
        client_each_sweep(shard_client(s), sweep_found, walk);
    walk->more = s && client_some_sessions(shard_client(s), &walk->at, WALK_AT_ONCE, look_at_session, walk);
    walk->letter.open = open_found;
    mailbox_post(&walk->worker->mailbox, &walk->letter);
}

/* Behind LOST, in the same worker's order. */
static void detach_sessions(struct worker *w, uint16_t shard, uint64_t site)
{
    struct lost_walk *walk = mem_zalloc(sizeof(*walk));

    walk->letter.open = open_walk;
    walk->worker = w;
    walk->site = site;
    walk->shard = shard;
    durable_post_state(w->broker->durable, &walk->letter);
}

/* ---- clients that are connected here, and whose sessions were given to others ---- */

/* Those of a worker against the rows, some at a time, so that neither thread keeps others waiting. */
struct owner_check {
    struct letter        letter;
    struct far_question  question;
    struct worker       *worker;
    struct lost_session *attached;    /* of this slice, still to be asked about */
    struct lost_session *asked;       /* ... and those of one shard that are */
    uint32_t             place;       /* in its sessions: those before have been looked at */
    bool                 more;
    bool                 shards[];    /* which are compared */
};

static bool is_of(struct client_shard *cs, struct view client_id, uint64_t sid, uint64_t site, uint32_t incarnation)
{
    struct session_row row;
    struct buffer      room;
    bool               is;

    buffer_init(&room);
    is = client_session(cs, client_id, &room, &row) && row.sid == sid && !session_row_is_away(&row) &&
         row.owner_site == site && row.owner_incarnation == incarnation;
    buffer_fini(&room);
    return is;
}

/* On the state thread: 1 for each that is another's by now. */
void session_answer_owners(struct far_asked *a, struct cursor *c)
{
    struct client_shard *cs = shard_client(a->durable->shards[a->shard]);
    uint64_t             site = read_le(c, 8);
    uint32_t             incarnation = (uint32_t)read_le(c, 4);

    while (cursor_left(c)) {
        uint64_t    sid = read_le(c, 8);
        struct view client_id = read_le_view(c, 2);

        put_le(&a->answer, !is_of(cs, client_id, sid, site, incarnation), 1);
    }
}

static void owner_check_free(struct owner_check *check)
{
    while (check->attached) {
        struct lost_session *s = check->attached;

        check->attached = s->next;
        free(s);
    }
    free(check);
}

static void open_list_attached(struct letter *l, void *owner);
static void ask_owners(struct owner_check *check);

static void owners_told(struct far_question *q, struct worker *w)
{
    struct owner_check *check = CONTAINER_OF(q, struct owner_check, question);
    struct cursor       c = cursor_of(far_answered(q));

    while (check->asked) {
        struct lost_session *s = check->asked;

        check->asked = s->next;
        if (read_le(&c, 1))
            takeover_elsewhere(w->broker, (struct view){ s->client_id, s->client_id_len }, s->sid, s->epoch);
        free(s);
    }
    buffer_fini(&q->bytes);
    if (w->stopping)
        owner_check_free(check);
    else if (check->attached)
        ask_owners(check);
    else if (check->more)
        open_list_attached(&check->letter, w);
    else
        free(check);
}

/* Takes those of the first one's shard. In their order, which is that of the answer. */
static void ask_owners(struct owner_check *check)
{
    const struct durable *d = check->worker->broker->durable;
    struct buffer        *b = &check->question.bytes;
    uint16_t              shard = check->attached->shard;
    struct lost_session **asked_end = &check->asked;

    session_ask_begin(&check->question, shard, ASK_OWNERS, owners_told);
    put_le(b, d->site, 8);
    put_le(b, d->incarnation, 4);
    for (struct lost_session **at = &check->attached, *s; (s = *at) != NULL;) {
        if (s->shard != shard) {
            at = &s->next;
            continue;
        }
        *at = s->next;
        s->next = NULL;
        *asked_end = s;
        asked_end = &s->next;
        put_le(b, s->sid, 8);
        put_le_view(b, (struct view){ s->client_id, s->client_id_len }, 2);
    }
    far_ask(check->worker, &check->question);
}

/* The row that says that the client is connected here: its session's, or one that is there for its will. Sid 0: none. */
static struct session_ref attached_row(const struct session *s)
{
    if (s->connection && s->durable && s->durable->attached)
        return durable_ref(s->durable);
    if (s->connection && s->will && s->will->alone)
        return (struct session_ref){ session_client_id(s), s->will->sid, s->will->epoch };
    return (struct session_ref){ 0 };
}

static void open_list_attached(struct letter *l, void *owner)
{
    struct owner_check   *check = CONTAINER_OF(l, struct owner_check, letter);
    struct worker        *w = owner;
    const struct session *s = NULL;
    size_t                bytes = 0;

    if (w->stopping) {
        free(check);
        return;
    }
    for (unsigned i = 0;
         i < WALK_AT_ONCE && bytes < ASKED_BYTES && (s = session_table_next(&w->sessions, &check->place)) != NULL;
         i++) {
        struct session_ref   row = attached_row(s);
        uint16_t             shard = (uint16_t)(row.sid >> 48);
        struct lost_session *attached;

        if (row.sid == 0 || !check->shards[shard])
            continue;
        attached = lost_session_new(row.client_id, row.sid, row.epoch, s->expiry_s);
        attached->shard = shard;
        attached->next = check->attached;
        check->attached = attached;
        bytes += attached->client_id_len;
    }
    check->more = s != NULL;
    if (check->attached)
        ask_owners(check);
    else if (check->more)
        mailbox_post(&w->mailbox, l);
    else
        free(check);
}

/* shards: [shards], those that are compared. Each worker looks through its sessions once, however many they are. */
static void check_owners(struct durable *d, const bool *shards)
{
    size_t size = d->placement.shards * sizeof(*shards);

    for (unsigned i = 0; i < d->broker->worker_count; i++) {
        struct owner_check *check = mem_zalloc(sizeof(*check) + size);

        check->worker = d->broker->workers[i];
        check->letter.open = open_list_attached;
        memcpy(check->shards, shards, size);
        mailbox_post(&check->worker->mailbox, &check->letter);
    }
}

void durable_check_owners(struct durable *d, uint16_t shard)
{
    bool *shards = mem_zalloc(d->placement.shards * sizeof(*shards));

    shards[shard] = true;
    check_owners(d, shards);
    free(shards);
}

bool durable_session_is_gone(const struct durable *d, struct view client_id, uint64_t sid)
{
    uint16_t           shard = placement_client(&d->placement, client_id);
    struct session_row row;
    struct buffer      room;
    bool               there;

    if (!cluster_leads(d->cluster, shard))
        return false;
    buffer_init(&room);
    there = client_session(shard_client(d->shards[shard]), client_id, &room, &row) && row.sid == sid;
    buffer_fini(&room);
    return !there;
}

/* ---- nodes ---- */

/* Finds the shards that still count a running process as lost. There its sessions would expire although they are connected. */
struct return_check {
    struct letter  letter;
    struct worker *worker;
    uint64_t       site;
    uint32_t       incarnation;
    bool           is_lost[];    /* [shards] */
};

static void open_take_back(struct letter *l, void *owner)
{
    struct return_check    *check = CONTAINER_OF(l, struct return_check, letter);
    struct worker          *w = owner;
    struct durable         *d = w->broker->durable;
    const struct lost_node *n = node_of(d, check->site);

    for (uint16_t c = 0; c < d->placement.shards; c++) {
        if (check->is_lost[c] && !w->stopping && !n->gone_ms && n->incarnation == check->incarnation)
            say_lost(w, c, n, n->incarnation);
    }
    free(check);
}

static void open_return_check(struct letter *l, void *owner)
{
    struct return_check     *check = CONTAINER_OF(l, struct return_check, letter);
    const struct durable    *d = check->worker->broker->durable;
    const struct session_row attached = { .state = SESSION_ROW_ATTACHED,
                                          .owner_site = check->site,
                                          .owner_incarnation = check->incarnation };
    bool                     is_lost_anywhere = false;

    (void)owner;
    for (uint16_t c = 0; c < d->placement.shards; c++) {
        check->is_lost[c] = d->shards[c] && cluster_leads(d->cluster, c) &&
                            client_session_lost_ms(shard_client(d->shards[c]), &attached) != 0;
        is_lost_anywhere |= check->is_lost[c];
    }
    if (!is_lost_anywhere) {
        free(check);
        return;
    }
    l->open = open_take_back;
    mailbox_post(&check->worker->mailbox, l);
}

static void look_at_running_node(struct worker *w, struct lost_node *n, uint32_t incarnation)
{
    struct durable      *d = w->broker->durable;
    struct return_check *check = mem_zalloc(sizeof(*check) + d->placement.shards * sizeof(bool));

    n->gone_ms = 0;
    n->incarnation = incarnation;
    memset(n->said_term, 0, d->placement.shards * sizeof(*n->said_term));
    check->letter.open = open_return_check;
    check->worker = w;
    check->site = n->site;
    check->incarnation = incarnation;
    durable_post_state(d, &check->letter);
}

/* Once in each term, because another leader may have taken LOST back, or have left its sessions attached. */
static void look_at_absent_node(struct worker *w, struct lost_node *n)
{
    struct durable *d = w->broker->durable;

    if (!n->gone_ms)
        n->gone_ms = w->now_ms;
    if (w->now_ms - n->gone_ms < FAILURE_TIMEOUT_MS(MEMBER_GONE_MS))
        return;
    for (uint16_t c = 0; c < d->placement.shards; c++) {
        uint64_t term = cluster_led_term(d->cluster, c);

        if (term == 0 || term == n->said_term[c])
            continue;
        n->said_term[c] = term;
        say_lost(w, c, n, 0);
        detach_sessions(w, c, n->site);
    }
}

static void on_node(void *context, const struct member_node *node)
{
    struct worker    *w = context;
    struct lost_node *n = node_of(w->broker->durable, node->site);

    if (node->is_self)
        look_at_running_node(w, n, w->broker->durable->incarnation);
    else if (node->up)
        look_at_running_node(w, n, node->incarnation);
    else
        look_at_absent_node(w, n);
}

/*
 * Shards that others have: who leads them tells of each session that leaves us (session_far.h). What was told while he had no
 * link to us, or after his end by nobody, is found by comparing when there is a leader again.
 */
static void compare_with_leaders(struct durable *d)
{
    bool  all = atomic_exchange_explicit(&d->peer_came, false, memory_order_relaxed);
    bool *changed = NULL;

    for (uint16_t c = 0; c < d->placement.shards; c++) {
        uint64_t leader = durable_has(d, c) ? 0 : cluster_leader(d->cluster, c);

        if (all)
            d->compared_with[c] = 0;
        if (leader == 0 || leader == d->compared_with[c])
            continue;
        d->compared_with[c] = leader;
        if (!changed)
            changed = mem_zalloc(d->placement.shards * sizeof(*changed));
        changed[c] = true;
    }
    if (changed)
        check_owners(d, changed);
    free(changed);
}

void durable_nodes_tick(struct worker *w)
{
    compare_with_leaders(w->broker->durable);
    membership_each(w->broker->durable->membership, on_node, w);
}

void durable_nodes_free(struct durable *d)
{
    for (size_t i = 0; i < d->lost_node_count; i++)
        free(d->lost_nodes[i].said_term);
    free(d->lost_nodes);
    free(d->compared_with);
}
