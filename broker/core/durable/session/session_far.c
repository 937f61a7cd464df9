/* session_far.c - see session_far.h. */
#include "broker/core/durable/session/session_far.h"

#include "broker/core/broker.h"
#include "broker/core/durable/durable.h"
#include "broker/core/session/takeover.h"
#include "broker/lib/base/little_endian.h"
#include "broker/store/node_state.h"
#include "cluster/consensus/cluster.h"
#include "cluster/link/links.h"
#include "cluster/membership/membership.h"
#include "storage/shard/client/client_shard.h"

static session_answer_fn *const answers[SESSION_ASKS] = {
    [ASK_IS_THERE] = session_answer_is_there, [ASK_ROWS] = session_answer_rows,
    [ASK_OWNERS] = session_answer_owners,     [ASK_FOUND] = session_answer_found,
    [ASK_OWNER] = session_answer_owner,       [ASK_WINDOW] = session_answer_window,
    [ASK_COUNTS] = session_answer_counts,     [ASK_COPIES] = session_answer_copies,
    [ASK_READERS] = session_answer_readers,   [ASK_ASSIGNED_AS] = session_answer_assigned_as,
    [ASK_VOLUME] = session_answer_volume,     [ASK_UNRELEASED] = session_answer_unreleased,
    [ASK_RETAINED] = session_answer_retained, [ASK_DELAYED_PAGE] = session_answer_delayed_page,
};

void session_ask_begin(struct far_question *q, uint16_t shard, enum session_ask what,
                       void (*done)(struct far_question *q, struct worker *w))
{
    q->shard = shard;
    q->kind = FAR_SESSION;
    q->done = done;
    buffer_init(&q->bytes);
    put_le(&q->bytes, what, 1);
}

void session_far_serve(struct far_asked *a)
{
    struct cursor c = cursor_of(a->question);
    uint64_t      what = read_le(&c, 1);

    if (what == ASK_LIST) {
        session_answer_list(a, &c);
        return;
    }
    if (what < SESSION_ASKS && answers[what])
        answers[what](a, &c);
    far_answer(a);
}

/* ---- told without being asked ---- */

/* sid8 epoch4 | client id. On the state thread. */
static void hear(struct durable *d, struct view message,
                 void (*act)(struct broker *b, struct view client_id, uint64_t sid, uint32_t epoch))
{
    struct cursor c = cursor_of(message);
    uint64_t      sid = read_le(&c, 8);
    uint32_t      epoch = (uint32_t)read_le(&c, 4);

    if (!cursor_failed(&c) && atomic_load_explicit(&d->serving, memory_order_acquire))
        act(d->broker, view_skip(message, 12), sid, epoch);
}

static void hear_taken(struct durable *d, uint64_t from, struct view message)
{
    (void)from;
    hear(d, message, takeover_elsewhere);
}

static void hear_release(struct durable *d, uint64_t from, struct view message)
{
    (void)from;
    hear(d, message, takeover_release);
}

void session_far_listen(struct durable *d)
{
    far_hear(d->far, LINK_SESSION_TAKEN, hear_taken);
    far_hear(d->far, LINK_SESSION_RELEASE, hear_release);
}

void session_far_peer(struct durable *d)
{
    atomic_store_explicit(&d->peer_came, true, memory_order_relaxed);
}

static void tell_owner(struct durable *d, enum link_kind kind, struct view client_id, const struct session_row *row)
{
    struct buffer b;

    buffer_init(&b);
    put_le(&b, row->sid, 8);
    put_le(&b, row->epoch, 4);
    buffer_append_view(&b, client_id);
    (void)links_send_owed(membership_links(d->membership), row->owner_site, LANE_FORWARD, kind,
                          buffer_view(&b));    /* as long as the link is up nobody compares */
    buffer_fini(&b);
}

void session_far_taken(struct durable *d, struct view client_id, const struct session_row *before)
{
    if (cluster_leads(d->cluster, placement_client(&d->placement, client_id)) &&
        node_state_all_know(d->broker->state, LINK_REPLICA_LEVEL)) /* else no node serves clients yet */
        tell_owner(d, LINK_SESSION_TAKEN, client_id, before);
}

void session_far_release(struct durable *d, struct view client_id, const struct session_row *row)
{
    tell_owner(d, LINK_SESSION_RELEASE, client_id, row);
}
