/* guard_inbox.c - messages of other nodes: what must wait, what is changed, and what libraft may not see. */
#include <stdlib.h>
#include <string.h>

#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "cluster/raft/guard_parts.h"
#include "cluster/raft/wire.h"

/* A network would have lost messages long before; raft copes. */
enum { HELD_MAX_BYTES = 64 * 1024 * 1024 };
/* Unfinished appends of a follower. Further messages are held, so that HELD_MAX_BYTES bounds what a hung disk costs. */
enum { FOLLOWER_APPENDS_MAX = 64 };

struct held {
    struct node         link;
    size_t              bytes;
    struct raft_message message;
    char                address[];
};

/* ---- may it be delivered? ---- */

static size_t message_bytes(const struct raft_message *m)
{
    size_t bytes = sizeof(struct held);

    if (m->type == RAFT_IO_APPEND_ENTRIES) {
        for (unsigned i = 0; i < m->append_entries.n_entries; i++)
            bytes += m->append_entries.entries[i].buf.len;
    }
    return bytes;
}

static raft_term term_of(const struct raft_message *m)
{
    switch (m->type) {
    case RAFT_IO_APPEND_ENTRIES:        return m->append_entries.term;
    case RAFT_IO_APPEND_ENTRIES_RESULT: return m->append_entries_result.term;
    case RAFT_IO_REQUEST_VOTE:          return m->request_vote.term;
    case RAFT_IO_REQUEST_VOTE_RESULT:   return m->request_vote_result.term;
    case RAFT_IO_INSTALL_SNAPSHOT:      return m->install_snapshot.term;
    default:                            return m->timeout_now.term;
    }
}

/* A leader counts results while its own write is under way, or nothing would ever overlap. */
static bool is_result_for_leader(const struct guard *g, const struct raft_message *m)
{
    return m->type == RAFT_IO_APPEND_ENTRIES_RESULT && leading(g) && term_of(m) <= g->raft->current_term &&
           (guard_barrier_is_stored(g) || !row_holds(1));
}

/* Does the log have the entry the message stands on? */
static bool follows_on(const struct raft *r, const struct raft_append_entries *a)
{
    const struct raft_entry *prev = guard_entry_at(r, a->prev_log_index);

    if (prev)
        return prev->term == a->prev_log_term;
    return a->prev_log_index == 0 ||
           (a->prev_log_index == r->log.snapshot.last_index && a->prev_log_term == r->log.snapshot.last_term);
}

/* The last message came from this follower's current leader, and the log ends where that message did. */
static bool ends_with_last_request(const struct guard *g)
{
    const struct raft *r = g->raft;

    return r->state == RAFT_FOLLOWER && g->_request.term == r->current_term &&
           g->_request.from == r->follower_state.current_leader.id && g->_request.reach == raft_last_index(g->raft);
}

/* The same leader continues right behind the follower's unfinished appends. Such a message changes neither term nor role and
 * truncates nothing, so rows 5 to 7 do not apply to it, and its entries can share the next sync. */
static bool extends_appends(const struct guard *g, const struct raft_message *m)
{
    const struct raft_append_entries *a = &m->append_entries;

    return m->type == RAFT_IO_APPEND_ENTRIES && g->_appends > 0 && g->_appends < FOLLOWER_APPENDS_MAX &&
           ends_with_last_request(g) && m->server_id == g->_request.from && a->term == g->_request.term &&
           a->prev_log_index == g->_request.reach && follows_on(g->raft, a);
}

static bool must_wait(const struct guard *g, const struct raft_message *m)
{
    if (g->_installing && row_holds(8))
        return true;    /* row 8: neither voter nor candidate nor follower while a snapshot is installed */
    if (m->type == RAFT_IO_INSTALL_SNAPSHOT && (g->hold_snapshots || g->raft->snapshot.put.data))
        return true;    /* row 8: libraft answers "busy" in a way that leaks */
    if (is_result_for_leader(g, m) || extends_appends(g, m))
        return false;
    return g->_appends > 0 && row_holds(6);    /* rows 6 and 7: nothing is decided on entries that are not on disk */
}

/* ---- what libraft would get wrong ---- */

/* Row 9: rolling back an uncommitted configuration crashes or is skipped. True if m replaces one. *index is where. */
static bool replaces_configuration(const struct guard *g, const struct raft_message *m, raft_index *index)
{
    const struct raft_append_entries *a = &m->append_entries;
    const struct raft                *r = g->raft;
    const struct raft_entry          *own;

    *index = 0;
    for (unsigned i = 0; i < a->n_entries && *index == 0; i++) {
        own = guard_entry_at(r, a->prev_log_index + 1 + i);
        if (own && own->term != a->entries[i].term)
            *index = a->prev_log_index + 1 + i;
    }
    if (!row_holds(9) || *index == 0 || *index <= r->commit_index || a->term < r->current_term || !follows_on(r, a))
        return false;
    for (raft_index i = *index; (own = guard_entry_at(r, i)) != NULL; i++) {
        if (own->type == RAFT_CHANGE)
            return true;
    }
    return false;
}

/* Row 14: to libraft a compacted entry looks like a missing one, so entries from behind the snapshot on are appended
 * once more at the end. What the snapshot covers is committed and the leader's, too: the message is cut to the rest. */
static void cut_to_snapshot(struct guard *g, struct raft_message *m)
{
    const struct raft_log      *log = &g->raft->log;
    struct raft_append_entries *a = &m->append_entries;
    raft_index                  covered = log->snapshot.last_index;
    raft_index                  skip;

    if (a->prev_log_index >= covered || !row_holds(14))
        return;
    skip = covered - a->prev_log_index;
    a->prev_log_index = covered;
    a->prev_log_term = log->snapshot.last_term;
    if (skip < a->n_entries) {
        a->n_entries -= (unsigned)skip;
        memmove(a->entries, a->entries + skip, a->n_entries * sizeof(a->entries[0]));
    } else if (a->n_entries > 0) {
        wire_message_free(m);
        a->n_entries = 0;
    }
}

/* Row 18: libraft skips a snapshot if the local entry at its last index has a higher term. A snapshot holds only committed
 * entries, so that local entry can never be committed. */
static bool stale_entry_blocks_snapshot(const struct guard *g, const struct raft_install_snapshot *s)
{
    const struct raft       *r = g->raft;
    const struct raft_entry *own = guard_entry_at(r, s->last_index);

    return own && own->term > s->last_term && s->last_index > r->commit_index && s->term >= r->current_term &&
           row_holds(18);
}

static void note_request(struct guard *g, struct raft_message *m)
{
    if (m->type == RAFT_IO_APPEND_ENTRIES) {
        struct raft_append_entries *a = &m->append_entries;

        g->_request =
            (struct guard_request){ .from = m->server_id, .term = a->term, .reach = a->prev_log_index + a->n_entries };
        if (a->leader_commit > g->_request.reach && row_holds(12))    /* row 12: what is behind it was not compared */
            a->leader_commit = g->_request.reach;
        g->_request.commit = a->leader_commit;
    } else if (m->type == RAFT_IO_INSTALL_SNAPSHOT) {
        const struct raft_install_snapshot *s = &m->install_snapshot;

        g->_request = (struct guard_request){ .from = m->server_id, .term = s->term, .reach = s->last_index };
    }
}

/* Row 15: libraft never votes where it is no voter, and a candidate may need it all the same: who made this node a voter
 * lost its leadership before the node heard of it, or the node removed itself and nobody else knows. Term and log decide,
 * nothing else [Raft, 4.1]; a vote does not look beyond this server in the configuration. Nor does such a node ever
 * forget a leader. */
static void recv_vote_request(struct guard *g, struct raft_message *m)
{
    struct raft                    *r = g->raft;
    const struct raft_server       *own = guard_own_server(r);
    const struct raft_configuration configuration = r->configuration;
    struct raft_server              voter = { r->id, r->address, RAFT_VOTER };

    if (r->state != RAFT_FOLLOWER || (own && own->role == RAFT_VOTER) || !row_holds(15)) {
        g->_recv(&g->io, m);
        return;
    }
    if (guard_timer_is_over(g))
        r->follower_state.current_leader.id = 0;
    r->configuration = (struct raft_configuration){ &voter, 1 };
    g->_recv(&g->io, m);
    r->configuration = configuration;
}

/* Row 16: a candidate whose pre-vote is refused for its term never hears of the higher one, and asks in vain for ever when
 * it alone has the log to win. So the refusal names it, and the candidate takes it. */
static void take_term_of_refusal(struct guard *g, const struct raft_message *m)
{
    struct raft                           *r = g->raft;
    const struct raft_request_vote_result *result = &m->request_vote_result;

    if (r->state != RAFT_CANDIDATE || !r->candidate_state.in_pre_vote || result->vote_granted ||
        result->term <= r->current_term + 1 || !row_holds(16))
        return;
    guard_need_disk(g, g->io.set_term(&g->io, result->term), "term");
    r->current_term = result->term;
    r->voted_for = 0;
}

/* A node without a vote may have given up its replica and begun again with an empty log. libraft takes a rejection below what
 * was once confirmed for a late message, and would never send the beginning. */
static void forget_lost_progress(struct guard *g, const struct raft_message *m)
{
    struct raft                             *r = g->raft;
    const struct raft_append_entries_result *result = &m->append_entries_result;

    if (r->state != RAFT_LEADER || result->term != r->current_term || result->rejected == 0)
        return;
    for (unsigned i = 0; i < r->configuration.n; i++) {
        if (r->configuration.servers[i].id == m->server_id && r->configuration.servers[i].role != RAFT_VOTER &&
            result->last_log_index < r->leader_state.progress[i].match_index)
            r->leader_state.progress[i].match_index = 0;
    }
}

/* ---- delivery ---- */

static void pass_to_libraft(struct guard *g, struct raft_message *m)
{
    note_request(g, m);
    g->_delivering = true;
    enter(g);
    if (m->type == RAFT_IO_REQUEST_VOTE)
        recv_vote_request(g, m);
    else
        g->_recv(&g->io, m);
    g->_depth--;
    g->_delivering = false;
}

/* The leader reports the commit of entries that this follower has confirmed to it, and continues right behind them. */
static bool commits_confirmed_entries(const struct guard *g, const struct raft_message *m)
{
    const struct raft                *r = g->raft;
    const struct raft_append_entries *a = &m->append_entries;

    return m->type == RAFT_IO_APPEND_ENTRIES && r->state == RAFT_FOLLOWER && a->term == r->current_term &&
           g->_confirmed.term == a->term && g->_confirmed.from == m->server_id &&
           g->_confirmed.reach == a->prev_log_index && min_u64(a->leader_commit, a->prev_log_index) > r->commit_index;
}

/* libraft takes the commit index of a message only when its entries are on disk, so a client would wait for the sync of the next
 * entry. The commit index therefore goes first, as a heartbeat. The leader has the result of that already, or gets one when an
 * unfinished append ends. A repeated result is left out only once, in case the first was lost. */
static void deliver_commit_index(struct guard *g, const struct raft_message *m)
{
    struct raft_message heartbeat = *m;

    heartbeat.append_entries.entries = NULL;
    heartbeat.append_entries.n_entries = 0;
    g->_confirmed.term = 0;
    g->_repeats = true;
    pass_to_libraft(g, &heartbeat);
    g->_repeats = false;
}

/* libraft limits a commit index to what is stored at that moment, and would learn the rest only from the next heartbeat. */
void guard_deliver_late_commit(struct guard *g)
{
    const struct raft       *r = g->raft;
    const struct raft_entry *last = guard_entry_at(r, g->_request.reach);

    if (g->_closing || g->_restart || !last || !ends_with_last_request(g) ||
        min_u64(g->_request.commit, r->last_stored) <= r->commit_index)
        return;
    deliver_commit_index(g, &(struct raft_message){ .type = RAFT_IO_APPEND_ENTRIES,
                                                    .server_id = g->_request.from,
                                                    .server_address = r->follower_state.current_leader.address,
                                                    .append_entries = { .term = g->_request.term,
                                                                        .prev_log_index = g->_request.reach,
                                                                        .prev_log_term = last->term,
                                                                        .leader_commit = g->_request.commit } });
}

/* Drops the message, which the leader sends again. */
static void truncate_and_restart(struct guard *g, struct raft_message *m, raft_index from, const char *reason)
{
    guard_need_disk(g, g->below->truncate(g->below, from), "truncate");
    guard_want_restart(g, reason);
    wire_message_free(m);
}

static void deliver(struct guard *g, struct raft_message *m)
{
    raft_index conflict;

    if (m->type == RAFT_IO_APPEND_ENTRIES)
        cut_to_snapshot(g, m);
    if (m->type == RAFT_IO_APPEND_ENTRIES && replaces_configuration(g, m, &conflict)) {
        truncate_and_restart(g, m, conflict, "an uncommitted configuration is replaced");
        return;
    }
    if (m->type == RAFT_IO_INSTALL_SNAPSHOT && stale_entry_blocks_snapshot(g, &m->install_snapshot)) {
        truncate_and_restart(g, m, m->install_snapshot.last_index, "an uncommitted entry conflicts with a snapshot");
        return;
    }
    if (commits_confirmed_entries(g, m) || extends_appends(g, m)) {
        deliver_commit_index(g, m);
        if (m->append_entries.n_entries == 0) {
            wire_message_free(m);
            return;
        }
    }
    if (m->type == RAFT_IO_REQUEST_VOTE_RESULT)
        take_term_of_refusal(g, m);
    if (m->type == RAFT_IO_APPEND_ENTRIES_RESULT)
        forget_lost_progress(g, m);
    pass_to_libraft(g, m);
}

static void hold(struct guard *g, const struct raft_message *m)
{
    size_t       address = strlen(m->server_address) + 1;
    struct held *h;

    if (g->_held_bytes > HELD_MAX_BYTES) {
        struct raft_message lost = *m;

        g->_lost++;
        log_limited(LOG_WARN, NULL, "raft_message_dropped held_bytes=%zu total=%llu", g->_held_bytes,
                    (unsigned long long)g->_lost);
        wire_message_free(&lost);
        return;
    }
    h = mem_alloc(sizeof(*h) + address);
    h->message = *m;
    h->bytes = message_bytes(m);
    memcpy(h->address, m->server_address, address);
    h->message.server_address = h->address;
    g->_held_bytes += h->bytes;
    list_push_back(&g->_held, &h->link);
}

/* The first message that need not wait; only results to a leader overtake. */
static struct held *next_deliverable(struct guard *g)
{
    struct node *first = list_first(&g->_held);

    if (first && !must_wait(g, &NODE_OWNER(first, struct held, link)->message))
        return NODE_OWNER(first, struct held, link);
    LIST_FOREACH(n, &g->_held) {
        struct held *h = NODE_OWNER(n, struct held, link);

        if (is_result_for_leader(g, &h->message) && !must_wait(g, &h->message))
            return h;
    }
    return NULL;
}

bool guard_deliver_held(struct guard *g)
{
    bool         any = false;
    struct held *h;

    while (!g->_restart && (h = next_deliverable(g)) != NULL) {
        list_remove(&h->link);
        g->_held_bytes -= h->bytes;
        deliver(g, &h->message);
        free(h);
        any = true;
    }
    return any;
}

/* A new server takes the place of the one that has been silent for longest. */
static void note_heard(struct guard *g, raft_id id)
{
    struct guard_heard *place = &g->_heard[0];

    for (size_t i = 1; i < GUARD_HEARD_MAX && place->id != id; i++) {
        if (g->_heard[i].id == id || g->_heard[i].at_ms < place->at_ms)
            place = &g->_heard[i];
    }
    *place = (struct guard_heard){ id, g->below->time(g->below) };
}

void guard_on_recv(struct raft_io *below, struct raft_message *m)
{
    struct guard *g = guard_above(below);

    if (g->_restart || g->_closing || !g->_started) {
        wire_message_free(m);
        return;
    }
    note_heard(g, m->server_id);
    if (list_empty(&g->_held) && g->_depth == 0 && !must_wait(g, m))
        deliver(g, m);
    else
        hold(g, m);
    (void)guard_run(g);
}

void guard_drop_held(struct guard *g)
{
    struct node *n;

    while ((n = list_pop_front(&g->_held)) != NULL) {
        struct held *h = NODE_OWNER(n, struct held, link);

        wire_message_free(&h->message);
        free(h);
    }
    g->_held_bytes = 0;
}

bool guard_holds_messages(const struct guard *g)
{
    return !list_empty(&g->_held);
}

bool guard_holds_snapshot(const struct guard *g)
{
    LIST_FOREACH(n, &g->_held) {
        if (NODE_OWNER(n, struct held, link)->message.type == RAFT_IO_INSTALL_SNAPSHOT)
            return true;
    }
    return false;
}
