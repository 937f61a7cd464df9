/* group_member.c - messages of shared groups that are in the log, sent to one member. */
#include "broker/core/durable/group/group_member.h"

#include <stdlib.h>

#include "broker/core/broker.h"
#include "broker/core/durable/durable_parts.h"
#include "broker/core/durable/feed/log_channel.h"
#include "broker/core/durable/group/group_served.h"
#include "broker/core/durable/group/log_group.h"
#include "broker/core/durable/session/session_far.h"
#include "broker/core/durable/stored.h"
#include "broker/core/durable/stream/queue_group.h"
#include "broker/core/routing/member_turns.h"
#include "broker/core/routing/shared_sub.h"
#include "broker/core/session/mqueue.h"
#include "broker/core/session/restored_commands.h"
#include "broker/core/session/session.h"
#include "broker/core/session/suspension.h"
#include "broker/core/worker.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/metrics.h"
#include "broker/lib/mqtt/message.h"
#include "storage/shard/client/client_shard.h"
#include "storage/shard/shard.h"

/* ---- QoS 2: whose is it? ---- */

/* A message on its way to be this member's for good; its PUBLISH waits for the answer. */
struct assignment {
    struct durable_request  request;
    struct durable_session *ds;           /* NULL: the session is in memory only */
    struct shared_group    *group;        /* one reference */
    struct message         *message;      /* one reference */
    uint64_t                member;
    struct gassign          wish;
    uint16_t                shard;
    uint16_t                packet_id;
    struct far_question     question;     /* refused: does its owner still want it? */
    uint64_t                owner;        /* ... whose it is */
    bool                    caught_up;    /* who is asked has all its rows */
    bool                    wanted;
};

/* Sids of durable sessions begin with their client shard; FFFF is none. Serials are of a process, and others have them, too. */
static uint64_t transient_sid(const struct worker *w, uint64_t serial)
{
    const struct durable *d = w->broker->durable;

    return (uint64_t)CLIENT_SHARD_GROUP << 48 | hash_mix(hash_mix(d->site, d->incarnation | 1u), serial) >> 16;
}

static struct assignment *assignment_new(struct shared_group *g, const struct group_entry *e)
{
    struct assignment *a = mem_zalloc(sizeof(*a));

    a->group = shared_group_ref(g);
    a->message = message_ref(e->message);
    a->member = e->member;
    a->wish = (struct gassign){ .fid = e->fid, .n = e->n, .from = e->assigned };
    a->shard = e->shard;
    return a;
}

static void assignment_end(struct assignment *a, struct worker *w)
{
    struct durable_session *ds = a->ds;

    log_group_pump(w, a->group);
    shared_group_unref(a->group);
    message_unref(a->message);
    free(a);
    if (ds)
        durable_pending_done(ds);
}

/* The session that was to have it, if it is still here and waits for it. */
static struct session *waiting_session(const struct assignment *a, struct worker *w)
{
    struct session       *s = a->ds ? a->ds->session : NULL;
    struct inflight_slot *slot;

    if (!a->ds) {
        struct shared_member *member;

        (void)pthread_mutex_lock(&a->group->lock);
        member = shared_member_find(a->group, a->member);
        s = member && member->worker == w ? member->session : NULL;
        (void)pthread_mutex_unlock(&a->group->lock);
    }
    slot = s ? inflight_find(&s->inflight, a->packet_id) : NULL;
    return slot && slot->state == INFLIGHT_QOS2_PREPARED && slot->message == a->message ? s : NULL;
}

static void is_ours(struct assignment *a, struct worker *w, struct session *s)
{
    struct inflight_slot *slot = inflight_find(&s->inflight, a->packet_id);
    struct origin        *o = a->ds ? origins_find(&a->ds->origins, a->packet_id) : NULL;

    if (o)
        o->assigned = true;    /* until the client has completed it */
    else
        group_progress_add(w, a->shard, a->wish.fid, a->wish.n, true);    /* this session does not outlive the process */
    log_group_settled(w, a->group, a->message);
    shared_group_unref(slot->group);    /* nobody else gets it, whatever becomes of this session [MQTT-4.8.2-5] */
    slot->group = NULL;
    session_send_prepared(s, a->packet_id, false);
}

/* The log gave it to a session that has ended since: whoever gets it next names that one. */
static void give_on(struct assignment *a, struct worker *w)
{
    struct group_entry *e;

    (void)pthread_mutex_lock(&a->group->lock);
    e = log_group_entry(a->group, a->message);
    if (e)
        e->assigned = a->wish.sid;
    (void)pthread_mutex_unlock(&a->group->lock);
    (void)log_group_back(w, a->group, a->message, RETURN_UNSENT);
}

/* ---- refused: it is another member's ---- */

static void owner_known(struct assignment *a, struct worker *w)
{
    if (a->wanted)
        log_group_settled(w, a->group, a->message);
    else
        (void)log_group_done(w, a->group, a->message);
    assignment_end(a, w);
}

static void ask_owner(struct assignment *a, struct worker *w);

static void caught_up(struct durable_request *request, struct worker *w)
{
    struct assignment *a = CONTAINER_OF(request, struct assignment, request);

    a->wanted = request->proposal.status != ST_OK;    /* the node stops */
    a->caught_up = true;
    durable_request_fini(request);
    if (a->wanted)
        owner_known(a, w);
    else
        ask_owner(a, w);
}

/* An entry of its group, applied where its rows are read: so is all that was committed before. */
static void catch_up(struct assignment *a, struct worker *w)
{
    durable_request_init(&a->request, (uint16_t)(a->owner >> 48), caught_up);
    clock_put(durable_command(&a->request));
    durable_propose(w, &a->request);
}

/* With other nodes the owner's row may be committed, and not applied there. */
static void window_told(struct far_question *q, struct worker *w)
{
    struct assignment *a = CONTAINER_OF(q, struct assignment, question);
    struct cursor      c = cursor_of(far_answered(q));
    bool               stops = q->status != ST_OK;

    a->wanted = stops || read_le(&c, 1) != 0;
    buffer_fini(&q->bytes);
    if (!a->wanted && w->broker->durable->membership && !a->caught_up)
        catch_up(a, w);
    else
        owner_known(a, w);
}

static void owner_told(struct far_question *q, struct worker *w)
{
    struct assignment *a = CONTAINER_OF(q, struct assignment, question);
    struct cursor      c = cursor_of(far_answered(q));

    a->owner = read_le(&c, 8);
    a->wanted = q->status != ST_OK;
    buffer_fini(&q->bytes);
    if (a->owner == 0 || a->owner >> 48 >= w->broker->durable->placement.shards) {
        owner_known(a, w);
        return;
    }
    session_ask_begin(q, (uint16_t)(a->owner >> 48), ASK_WINDOW, window_told);
    put_le(&q->bytes, a->owner, 8);
    put_le(&q->bytes, a->shard, 2);
    put_le(&q->bytes, a->wish.fid, 8);
    put_le(&q->bytes, a->wish.n, 8);
    far_ask(w, q);
}

static void ask_owner(struct assignment *a, struct worker *w)
{
    session_ask_begin(&a->question, a->shard, ASK_OWNER, owner_told);
    put_le(&a->question.bytes, a->wish.fid, 8);
    put_le(&a->question.bytes, a->wish.n, 8);
    far_ask(w, &a->question);
}

/* On the state thread, as the next. */
void session_answer_owner(struct far_asked *a, struct cursor *c)
{
    uint64_t fid = read_le(c, 8);
    uint64_t n = read_le(c, 8);

    put_le(&a->answer, shard_assigned_to(a->durable->shards[a->shard], fid, n), 8);
}

struct sought_window {
    uint16_t t;
    uint64_t fid;
    uint64_t n;
    bool     found;
};

static void look_at_window(void *arg, const struct window_row *row)
{
    struct sought_window *s = arg;

    s->found |= row->cursor.fid == s->fid && row->cursor.t == s->t && row->n == s->n;
}

void session_answer_window(struct far_asked *a, struct cursor *c)
{
    uint64_t             sid = read_le(c, 8);
    struct sought_window s = { .t = (uint16_t)read_le(c, 2) };

    s.fid = read_le(c, 8);
    s.n = read_le(c, 8);
    client_each_window(shard_client(a->durable->shards[a->shard]), sid, look_at_window, &s);
    put_le(&a->answer, s.found, 1);
}

/* What lies in the index alone must stay there until its owner has had it; everything else its window has. */
static void leave_to_owner(struct assignment *a, struct worker *w)
{
    if (!log_channel_splits(a->message)) {
        (void)log_group_done(w, a->group, a->message);
        assignment_end(a, w);
        return;
    }
    ask_owner(a, w);
}

/* The session has ended, or is another node's: the message is for another member. */
static void not_taken(struct assignment *a, struct worker *w)
{
    struct session *s = waiting_session(a, w);

    (void)log_group_back(w, a->group, a->message, RETURN_NO_ROOM);
    if (s)
        session_unsend(s, a->packet_id);
    assignment_end(a, w);
}

static void gassign_answered(struct durable_request *request, struct worker *w)
{
    struct assignment *a = CONTAINER_OF(request, struct assignment, request);
    struct session    *s = waiting_session(a, w);
    bool               answered = request->proposal.status == ST_OK && request->answer.status == ST_OK;
    bool               ours = answered && request->answer.value;
    bool               ended = request->proposal.status == ST_OK && request->answer.status == ST_DENIED;

    durable_request_fini(request);
    if (ended) {
        not_taken(a, w);
        return;
    }
    if (ours && s) {
        is_ours(a, w, s);
    } else if (ours && a->ds && a->ds->moved) {    /* with the message in its rows: group_member_ask_again() */
        log_group_settled(w, a->group, a->message);
    } else if (ours) {
        give_on(a, w);
    } else if (answered) {
        if (s)
            session_unsend(s, a->packet_id);
        leave_to_owner(a, w);
        return;
    }
    assignment_end(a, w);
}

static void propose_gassign(struct worker *w, struct assignment *a,
                            void (*done)(struct durable_request *r, struct worker *w))
{
    durable_request_init(&a->request, a->shard, done);
    gassign_put(durable_command(&a->request), &a->wish);
    durable_propose(w, &a->request);
}

static void wput_answered(struct durable_request *request, struct worker *w)
{
    struct assignment *a = CONTAINER_OF(request, struct assignment, request);
    bool               ok = durable_has_identifier(request, w);

    durable_request_fini(request);
    if (ok)
        propose_gassign(w, a, gassign_answered);
    else
        not_taken(a, w);
}

/* With the message, if a row has room for it: the group's index need not keep it for a client that stays away. */
static void propose_wput(struct worker *w, struct assignment *a, uint32_t subscription_id)
{
    struct session_ref    ref = durable_ref(a->ds);
    struct stored_message stored = stored_of(w, a->message);
    struct window_row     row = { .packet_id = a->packet_id,
                                  .kind = WINDOW_QOS2_SENT,
                                  .qos = 2,
                                  .is_inline = !a->wish.stays,
                                  .n = a->wish.n,
                                  .subscription_id = subscription_id };
    struct buffer         b;

    buffer_init(&b);
    if (row.is_inline)
        stored_message_put(&b, &stored);
    row.cursor.t = a->shard;
    row.cursor.fid = a->wish.fid;
    row.message = buffer_view(&b);
    durable_request_init(&a->request, a->ds->shard, wput_answered);
    wput_put(durable_command(&a->request), &ref, &row);
    buffer_fini(&b);
    durable_propose(w, &a->request);
}

static void assign(struct session *s, struct shared_group *g, const struct group_entry *e, uint16_t packet_id,
                   uint32_t subscription_id)
{
    struct assignment *a = assignment_new(g, e);
    struct origin     *o;

    a->ds = s->durable;
    a->wish.sid = s->durable ? durable_sid(s) : transient_sid(s->worker, s->serial);
    a->packet_id = packet_id;
    a->wish.packet_id = packet_id;
    a->wish.stays = a->ds && log_channel_splits(e->message);
    if (!a->ds) {
        propose_gassign(s->worker, a, gassign_answered);
        return;
    }
    o = origins_add(&a->ds->origins, packet_id);
    o->noted = true;
    o->shard = e->shard;
    o->fid = e->fid;
    o->n = e->n;
    a->ds->pending++;
    propose_wput(s->worker, a, subscription_id);
}

/* ---- a session that comes from its rows, with a message that may be another's ---- */

static void asked_again(struct session_request *r, struct worker *w)
{
    struct session *s = r->ds->session;
    struct origin  *o = s ? origins_find(&r->ds->origins, r->packet_id) : NULL;
    (void)w;

    if (!o || r->request.proposal.status != ST_OK)
        return;
    if (r->request.answer.status == ST_OK && r->request.answer.value) {
        o->assigned = true;
        session_send_prepared(s, r->packet_id, r->request.answer.value == GASSIGN_AGAIN);
    } else {
        session_unsend(s, r->packet_id);
    }
}

void group_member_ask_again(struct session *s, uint16_t packet_id, bool stays)
{
    const struct origin    *o = origins_find(&s->durable->origins, packet_id);
    struct session_request *r = session_request_new(s->durable, asked_again);

    r->packet_id = packet_id;
    r->request.proposal.group = o->shard;
    gassign_put(
        durable_command(&r->request),
        &(struct gassign){ .fid = o->fid, .n = o->n, .sid = durable_sid(s), .packet_id = packet_id, .stays = stays });
    session_request_send(r);
}

/* ---- taking ---- */

/* The member's session, if its client is here; *e is what the dispatcher knows of the message. */
static struct session *find_taker(struct worker *w, struct shared_group *g, uint64_t member_id, const struct message *m,
                                  struct group_entry *e, struct sub_options *o)
{
    struct session       *s = NULL;
    struct shared_member *member;
    struct group_entry   *found;
    bool                  would_overtake;

    (void)pthread_mutex_lock(&g->lock);
    found = log_group_entry(g, m);
    member = found && found->member == member_id ? shared_member_find(g, member_id) : NULL;
    would_overtake = member && member->must_return && found->state == ENTRY_IN_TRANSIT;
    if (member && member->worker == w && member->session->connection && member->options.state == SUBSCRIPTION_ACTIVE &&
        !would_overtake) {
        if (found->state == ENTRY_IN_TRANSIT)
            member->in_transit--;
        s = member->session;
        *o = member->options;
        found->state = m->qos == 2 && !g->is_queue ? ENTRY_ASSIGNING : ENTRY_GIVEN;
        *e = *found;
    }
    (void)pthread_mutex_unlock(&g->lock);
    return s;
}

/* Since before a restart, or another node's end, which the dispatcher does not know: its window sends it again, under its old
 * identifier. On a lone node what has room in a row is done then, and never comes here. */
static bool has_it(const struct session *s, const struct message *m, const struct group_entry *e)
{
    const struct origins *o = s->durable ? &s->durable->origins : NULL;

    if (m->qos < 2 || !(log_channel_splits(m) || s->worker->broker->durable->membership))
        return false;
    for (uint32_t i = 0; o && i < o->capacity; i++) {
        if (o->slots[i].packet_id && o->slots[i].fid == e->fid && o->slots[i].shard == e->shard &&
            o->slots[i].n == e->n)
            return true;
    }
    return false;
}

/* Its unacknowledged jobs of this queue; the count stops at `most`. */
static uint64_t count_jobs(struct session *s, const struct shared_group *g, uint64_t most)
{
    uint16_t packet_id;
    uint64_t count = 0;

    for (uint32_t i = 0; i < s->inflight.span && count < most; i++)
        count += inflight_at(&s->inflight, i, &packet_id)->group == g;
    return count;
}

/* The dispatcher does not count the jobs that it has taken from a consumer that hangs. */
static bool has_all_its_jobs(struct session *s, struct shared_group *g)
{
    uint64_t most = g->is_queue ? queue_group_max_inflight(s->worker, g) : UINT64_MAX;

    return s->inflight.count >= most && count_jobs(s, g, most) == most;
}

/* The dispatcher has taken the message from this member, whose client still has not acknowledged it. */
static bool is_still_in_window(struct session *s, const struct shared_group *g, const struct group_entry *e)
{
    for (uint32_t i = 0; e->failed_at && i < s->inflight.span; i++) {
        uint16_t                    packet_id;
        const struct inflight_slot *slot = inflight_at(&s->inflight, i, &packet_id);

        if (slot->group == g && slot->message == e->message && slot->state == INFLIGHT_QOS1_SENT)
            return true;
    }
    return false;
}

/* ---- a QoS 2 message for a member with QoS 0: at most once (MQTT 5.0, 3.8.4) ---- */

/* A recorded message waits in the session's queue, for example for the delivery rate. The group's backlog must not follow it. */
static bool keeps_up_with_qos0(const struct session *s)
{
    return session_socket_has_room(s) && !mqueue_holds(s->mqueue, 0);
}

static void send_once(struct assignment *a, struct worker *w)
{
    struct group_entry e;
    struct sub_options o;
    struct session    *s = find_taker(w, a->group, a->member, a->message, &e, &o);

    if (!s || shared_delivery(s, &o, a->message).qos > 0) {
        give_on(a, w);
        return;
    }
    group_progress_add(w, a->shard, a->wish.fid, a->wish.n, true);
    log_group_settled(w, a->group, a->message);
    session_deliver(s, shared_delivery(s, &o, message_ref(a->message)));
}

static void on_assigned_once(struct durable_request *request, struct worker *w)
{
    struct assignment *a = CONTAINER_OF(request, struct assignment, request);
    bool               is_answered = request->proposal.status == ST_OK && request->answer.status == ST_OK;
    bool               is_given = is_answered && request->answer.value;

    durable_request_fini(request);
    if (is_answered && !is_given) {
        leave_to_owner(a, w);
        return;
    }
    if (is_given)
        send_once(a, w);
    assignment_end(a, w);
}

/* No packet identifier tells a repetition, so each attempt names an owner of its own. */
static void assign_once(struct session *s, struct shared_group *g, const struct group_entry *e)
{
    static atomic_uint_fast64_t attempts;
    struct assignment          *a = assignment_new(g, e);

    a->wish.sid = transient_sid(s->worker, ~atomic_fetch_add_explicit(&attempts, 1, memory_order_relaxed));
    propose_gassign(s->worker, a, on_assigned_once);
}

static void take_now(struct worker *w, struct shared_group *g, uint64_t member_id, struct message *m)
{
    struct group_entry e;
    struct sub_options o;
    struct session    *s = find_taker(w, g, member_id, m, &e, &o);
    struct delivery    d;
    uint16_t           packet_id = 0;
    enum log_send sent = LOG_NO_ROOM;
    uint32_t left_s;
    bool is_alive = message_remaining(m, w->now_ms, &left_s);

    if (s && has_it(s, m, &e)) {
        log_group_settled(w, g, m);
        message_unref(m);
        return;
    }
    if (s && !has_all_its_jobs(s, g)) {
        if (is_still_in_window(s, g, &e) && session_window_is_open(s)) { /* it gets no second slot */
            message_unref(m);
            return;
        }
        d = shared_delivery(s, &o, m);
        if (g->is_queue) /* however it was published, but not above what was granted [MQTT-3.8.4-8] */
            d.qos = o.qos > 0;
        if (d.qos == 2 && restored_commands_withhold(s, m, 0)) {
            (void)log_group_done(w, g, m);
            message_unref(m);
            return;
        }
        if (d.qos > 0 || e.state != ENTRY_ASSIGNING) {
            sent = session_send_logged(s, &d, false, &packet_id);
        } else if (keeps_up_with_qos0(s)) {
            assign_once(s, g, &e);
            message_unref(m);
            return;
        }
    }
    if (sent == LOG_NO_ROOM) {
        if (s)
            member_turns_wait(s, g, !has_all_its_jobs(s, g));
        if (!s || !group_served_hold(w, g, m, true))
            (void)log_group_back(w, g, m, s ? RETURN_NO_ROOM : RETURN_UNSENT);
        message_unref(m);
    } else if (sent == LOG_DROPPED && g->is_queue &&
               is_alive) { /* too large for this consumer; its entry still has it */
        queue_delivery_failed(w, g, m, true);
    } else if (sent == LOG_DROPPED || d.qos == 0) {
        (void)log_group_done(w, g, m);
    } else {
        inflight_find(&s->inflight, packet_id)->group = shared_group_ref(g);
        metric_add(METRIC_MQ_DELIVERED, g->is_queue);
        if (d.qos == 2)
            assign(s, g, &e, packet_id, o.id);
    }
}

void group_member_take(struct worker *w, struct shared_group *g, uint64_t member_id, struct message *m)
{
    if (group_served_hold(w, g, m, false))
        message_unref(m);
    else
        take_now(w, g, member_id, m);
}

/* ---- room ---- */

static void offer_room(struct session *s, struct shared_member *member, bool is_new)
{
    struct shared_group *g = member->group;
    bool                 was_full;

    (void)pthread_mutex_lock(&g->lock);
    was_full = member->full;
    member->room = g->is_queue && shared_log(g) ? member->room : s->send_quota;
    member->full = false;
    (void)pthread_mutex_unlock(&g->lock);
    if (!shared_log(g))
        return;
    if (g->is_queue)
        (void)queue_group_set_room(s->worker, g, member->id);
    if (is_new || was_full)
        log_group_member_changed(s->worker, g, member);
    else
        log_group_pump(s->worker, g);
}

void group_member_attached(struct session *s)
{
    s->group_waits = false;
    for (struct shared_member *member = s->shared; member; member = member->next)
        offer_room(s, member, true);
}

void group_member_changed(struct session *s, struct shared_member *member)
{
    offer_room(s, member, true);
}

static void offer_room_again(struct session *s, struct shared_member *member)
{
    offer_room(s, member, false);
}

void group_member_has_room(struct session *s)
{
    member_turns_run(s, offer_room_again);
}

/* ---- going ---- */

/* Calls fn for each message in flight that came through a group in the log; fn may free the slot. */
static void each_given(struct session *s, void (*fn)(struct session *s, struct inflight_slot *slot, uint16_t packet_id))
{
    uint16_t *ids = inflight_copy_ids(&s->inflight);

    for (const uint16_t *id = ids; *id; id++) {
        struct inflight_slot *slot = inflight_find(&s->inflight, *id);

        if (slot && slot->group && shared_log(slot->group))
            fn(s, slot, *id);
    }
    free(ids);
}

/* It was not sent yet, and this session is not on disk: the log's answer finds nobody, and gives it on. */
static void drop_prepared(struct session *s, struct inflight_slot *slot, uint16_t packet_id)
{
    if (slot->state == INFLIGHT_QOS2_PREPARED && !s->durable)
        session_unsend(s, packet_id);
}

void group_member_unsubscribes(struct session *s, struct view text)
{
    struct durable_session *ds = s->durable;
    struct session_request *r = nullptr;
    uint16_t               *ids = inflight_copy_ids(&s->inflight);

    for (const uint16_t *id = ids; *id; id++) {
        const struct inflight_slot *slot = inflight_find(&s->inflight, *id);
        struct progress_item        item = { .kind = PROGRESS_WINDOW_PUT };
        struct buffer               room = { 0 };
        struct origin              *o;

        if (!slot->group || slot->group->is_queue || slot->group->log_name != stable_hash(text) ||
            slot->state != INFLIGHT_QOS1_SENT || origins_find(&ds->origins, *id))
            continue;
        o = origins_add(&ds->origins, *id);
        o->noted = durable_inline_row(ds, o, &item.window, &room);
        if (o->noted) {
            r = r ? durable_progress_next(r) : durable_progress_begin(ds);
            progress_add(&r->request.commands, &item);
        }
        buffer_fini(&room);
    }
    if (r)
        session_request_send(r);
    free(ids);
}

/* False: the message stays with the session. `keeps_copy`: the session keeps what group_member_unsubscribes() has stored. */
static bool give_back(struct session *s, struct inflight_slot *slot, uint16_t packet_id, bool keeps_copy)
{
    if (slot->group->is_queue)
        queue_group_suspect(s->worker, slot->group, slot->message);
    else if (slot->state != INFLIGHT_QOS1_SENT ||
             !log_group_back(s->worker, slot->group, slot->message, RETURN_UNACKNOWLEDGED))
        return false;
    if (keeps_copy && s->durable && !slot->group->is_queue && origins_find(&s->durable->origins, packet_id)) {
        shared_group_unref(slot->group);
        slot->group = nullptr;
    } else {
        session_unsend(s, packet_id);
    }
    return true;
}

/* Returns the chosen messages in flight to their groups; `is_chosen` NULL: all. The groups dispatch only after the last one, because
 * newer messages that wait there would overtake the rest. */
void group_member_return_chosen(struct session *s, slot_choice_fn *is_chosen, void *arg)
{
    uint16_t             *ids = inflight_copy_ids(&s->inflight);
    struct shared_group **groups = mem_alloc((s->inflight.count + 1) * sizeof(struct shared_group *));
    size_t                count = 0;

    for (const uint16_t *id = ids; *id; id++) {
        struct inflight_slot *slot = inflight_find(&s->inflight, *id);
        struct shared_group  *g = slot ? slot->group : NULL;

        if (!g || !shared_log(g) || (is_chosen && !is_chosen(s, slot, arg)))
            continue;
        (void)shared_group_ref(g);
        if (give_back(s, slot, *id, !is_chosen))
            groups[count++] = g;
        else
            shared_group_unref(g);
    }
    for (size_t i = 0; i < count; i++) {
        log_group_pump(s->worker, groups[i]);
        shared_group_unref(groups[i]);
    }
    free(groups);
    free(ids);
}

static bool is_denied(struct session *s, const struct inflight_slot *slot, UNUSED void *arg)
{
    return (slot->withheld || slot->resend || !s->connection) && suspension_denies(s, slot->message, slot->group);
}

void group_member_return_denied(struct session *s)
{
    group_member_return_chosen(s, is_denied, NULL);
}

/* Only a job that its consumer had alone can be blamed. */
static void fail_single_job(struct session *s, struct inflight_slot *slot, uint16_t packet_id)
{
    if (!slot->group->is_queue || count_jobs(s, slot->group, 2) > 1)
        return;
    queue_delivery_failed(s->worker, slot->group, slot->message, false);
    session_unsend(s, packet_id);
}

static bool is_job(UNUSED struct session *s, const struct inflight_slot *slot, UNUSED void *arg)
{
    return slot->group->is_queue;
}

/* With several nodes its client may come back to any of them. What is QoS 1 does not wait for that. */
static void give_all_back(struct session *s)
{
    group_member_return_chosen(s, NULL, NULL);
    for (struct shared_member *member = s->shared; member; member = member->next) {
        if (shared_log(member->group))
            log_group_member_changed(s->worker, member->group, member);
    }
}

void group_member_detached(struct session *s)
{
    each_given(s, drop_prepared);
    if (!s->worker->durable)    /* the node stops */
        return;
    each_given(s, fail_single_job);
    if (s->worker->broker->durable->membership)
        give_all_back(s);
    else
        group_member_return_chosen(s, is_job, NULL);
    if (s->shared)
        group_progress_commit(s->worker);    /* the node may stop, or others begin where this one ends */
}

void group_member_ended(struct session *s)
{
    each_given(s, fail_single_job);
    group_member_return_chosen(s, NULL, NULL);
}
