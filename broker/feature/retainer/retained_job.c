/* retained_job.c - see retained_job.h. */
#include "broker/feature/retainer/retained_job.h"

#include <stdlib.h>

#include "broker/core/broker.h"
#include "broker/core/durable/durable_start.h"
#include "broker/core/hook.h"
#include "broker/core/limits/memory_budget.h"
#include "broker/core/protocol/connection.h"
#include "broker/core/session/session_restore.h"
#include "broker/core/session/suspension.h"
#include "broker/core/worker.h"
#include "broker/feature/banned.h"
#include "broker/feature/retainer/retained_order.h"
#include "broker/feature/retainer/retained_owed.h"
#include "broker/feature/retainer/retained_scheduler.h"
#include "broker/feature/retainer/retained_search.h"
#include "broker/feature/retainer/retained_topics.h"
#include "broker/feature/retainer/retainer.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/metrics.h"

#define NODES_PER_TURN 2000u    /* looked at before others have their turn */
#define FOUND_MAX      64u      /* messages a job holds */
#define GIVEN_PER_TURN 256u
#define QUEUE_ROOM     1000u    /* most a job puts into a queue without limit */
#define SENT_EARLY_MAX 16384u   /* messages that a job sends before its fence has passed */
#define SUBACK_WAIT_MS 60000u   /* after that, the subscription has failed or gets a new job */

/* [MQTT-3.3.1-8]: the flag says that it comes from the store. A deletion looks as it would have live. A correction supersedes
 * the message before it in the queue, as a live one does. */
static struct delivery delivery_of(const struct session *s, const struct sub_options *o, struct message *m,
                                   bool corrects)
{
    return (struct delivery){ .message = m,
                              .subscription_id = o->id,
                              .qos = s->zone->mqtt.upgrade_qos || m->qos > o->qos ? o->qos : m->qos,
                              .retain = m->payload_len > 0 || o->retain_as_published,
                              .from_store = !corrects };
}

/* Takes over the reference. */
static void give(struct session *s, const struct sub_options *o, struct message *m, bool corrects)
{
    if (banned_withholds_retained(m)) {
        message_unref(m);
        return;
    }
    if (o->no_local && durable_is_publisher(s, m)) {
        hook_delivery_dropped(s, m, "no_local");
        metric_inc(METRIC_DELIVERY_DROPPED);
        metric_inc(METRIC_DELIVERY_DROPPED_NO_LOCAL);
        message_unref(m);
        return;
    }
    session_deliver(s, delivery_of(s, o, m, corrects));
}

static bool has_room(const struct session *s)
{
    uint32_t limit;

    if (!s->connection || connection_congested(s->connection))
        return false;
    if (!s->mqueue)
        return true;
    limit = min_u32(s->mqueue->limit, QUEUE_ROOM);
    return s->mqueue->count < (limit + 1) / 2 && mqueue_bytes(s->mqueue) < memory_client_budget() / 8;
}

bool retained_send_at_once(struct session *s, const struct sub_options *o, struct message *m)
{
    if (!has_room(s) || !retainer_may_deliver(s->worker))
        return false;
    retained_hold_release_topic(s, m);
    give(s, o, m, false);
    return true;
}

bool retained_needs_late_shard(const struct worker *w, struct view filter)
{
    const struct broker *b = w->broker;

    return b->nodes && b->durable && w->conf->retainer.backend.storage_type == CONF_RETAINER_DISC &&
           durable_start_is_late_for(b->durable, filter);
}

/* ---- life ---- */

struct job *retained_job_new(struct session *s, const struct topic_filter *f)
{
    struct job *j = mem_zalloc(sizeof(*j));

    node_init(&j->link);
    node_init(&j->walk.link);
    j->session = s;
    j->times = 1;
    j->subscribed_ms = s->worker->now_ms;
    j->filter = mem_strndup(f->full);
    j->topics = mem_strndup(f->filter);
    retained_sent_init(&j->sent);
    return j;
}

void retained_job_begin(struct job *j, const struct sub_options *o, uint64_t fence)
{
    assert(j->phase == PHASE_SUBSCRIBING);
    j->options = *o;
    j->began_ms = clock_monotonic_ms();
    j->fence = fence;
    j->phase = fence ? PHASE_EARLY : PHASE_PLAIN;
    if (retained_needs_late_shard(j->session->worker, view_of(j->topics)))
        log_limited(LOG_WARN, NULL, "retained_delayed clientid=\"%.*s\" topic=\"%s\"",
                    VIEW_ARG(session_client_id(j->session)), j->topics);
}

static void drop_found(struct job *j)
{
    while (j->at < j->count)
        message_unref(j->found[j->at++]);
}

static void end_search(struct job *j)
{
    drop_found(j);
    retained_search_free(j->search);
    retained_order_free(j->order);
    free(j->found);
    j->search = NULL;
    j->order = NULL;
    j->found = NULL;
    retained_scheduler_resume(asked_end_reading(&j->asked));
}

void retained_job_detach(struct job *j)
{
    retained_hold_end(&j->holder);
    retained_gate_free(j->gate);
    j->gate = NULL;
    j->holds_cursors = false;
}

void retained_job_free(struct job *j)
{
    retained_job_detach(j);
    end_search(j);
    list_remove(&j->link);
    asked_remove(&j->asked);
    retained_sent_clear(&j->sent);
    durable_walk_leave(&j->walk);
    free(j->filter);
    free(j->topics);
    free(j);
}

void retained_job_ask_again(struct job *j)
{
    if (j->search && retained_search_again(j->search, j->at < j->count ? j->found[j->at] : NULL))
        drop_found(j);
}

/* Whoever asked for a topic again is to get what it has now. */
static void renew(struct job *j)
{
    if (!j->is_old || !retained_search_restart(j->search))
        return;
    j->is_old = false;
    drop_found(j);
}

/* ---- live messages ---- */

static void on_gate_ready(UNUSED struct worker *w, void *job)
{
    retained_scheduler_run(job);
}

static struct retained_gate *gate_of(struct job *j)
{
    if (!j->gate)
        j->gate = retained_gate_new(j->session, view_of(j->topics), on_gate_ready, j);
    return j->gate;
}

static enum gate_verdict ask_gate(struct job *j, struct message *m)
{
    return j->session->durable ? retained_gate_judge(gate_of(j), m, retained_settled_ns(j, m)) : GATE_SEND;
}

/* Live messages do not wait for other nodes, nor for corrections. */
void retained_job_update_hold(struct job *j)
{
    bool has_sent_all = j->phase == PHASE_WAITING || j->phase >= PHASE_CORRECTING;
    bool has_client = !j->is_asleep && j->session->connection && !connection_restores_session(j->session->connection);
    bool holds = !has_sent_all && has_client && !j->holder.has_given_up;

    if (holds)
        retained_hold_begin(&j->holder, j->session, view_of(j->topics));
    else
        retained_hold_end(&j->holder);
    if (j->session->durable && holds != j->holds_cursors) {
        j->holds_cursors = holds;
        retained_gate_set_closed(gate_of(j), holds);
    }
}

/* ---- searching and sending ---- */

static void on_read(UNUSED struct worker *w, void *job)
{
    struct job *j = job;

    j->read_ns = clock_monotonic_ns();
    retained_scheduler_run(j);
}

static enum step read_from_disk(struct worker *w, struct job *j)
{
    j->holder.awaits_disk = !retained_topics_are_elsewhere(retainer_topics());
    if (!asked_begin_reading(&j->asked))
        return STEP_PAUSED;
    if (j->is_ordered)
        retained_order_ask(j->order, w, on_read, j);
    else
        retained_search_ask(j->search, w, on_read, j);
    return STEP_PAUSED;
}

static bool is_correction(const struct job *j, const struct message *m)
{
    return !is_before_fence(j) && retained_sent_compare(&j->sent, m) != SENT_NOTHING;
}

/* The search is done with the topic of `m`. */
static void note_topic(struct job *j, const struct message *m, bool is_sent)
{
    if (!is_before_fence(j))
        retained_sent_remove(&j->sent, m);
    else if (is_sent)
        retained_sent_add(&j->sent, m);
}

/* Of what it found: the next one. */
static void give_next(struct job *j)
{
    struct message *m = j->found[j->at];
    bool            corrects = is_correction(j, m);

    if (j->times > 1) {
        j->times--;
        (void)message_ref(m);
    } else {
        j->times = 0;
        j->at++;
        note_topic(j, m, true);
    }
    give(j->session, &j->options, m, corrects);
}

static bool must_wait(const struct worker *w, const struct job *j)
{
    bool is_at_limit = j->phase == PHASE_EARLY && retained_sent_count(&j->sent) >= SENT_EARLY_MAX;

    if (suspension_state(j->session, &(struct topic_filter){ .filter = view_of(j->topics) }) != SUBSCRIPTION_ACTIVE)
        return true;
    return j->phase == PHASE_WAITING || is_at_limit || retained_needs_late_shard(w, view_of(j->topics));
}

/* Replaces the next message by what its topic has now. */
static enum gate_verdict refresh_next(struct job *j)
{
    struct message *m = retained_owed_now(j, j->search, j->found[j->at]);

    if (!m)
        return GATE_SKIP;
    message_unref(j->found[j->at]);
    j->found[j->at] = m;
    return retained_is_known_outdated(j, m) ? GATE_SKIP : ask_gate(j, m);
}

static enum step step_unordered(struct worker *w, struct job *j)
{
    unsigned nodes = NODES_PER_TURN;
    unsigned given = 0;

    if (!j->search) {
        j->search = retained_search_new(retainer_store(), view_of(j->topics));
        j->found = mem_alloc(FOUND_MAX * sizeof(struct message *));
    }
    renew(j);
    for (;;) {
        while (j->at < j->count) {
            enum gate_verdict verdict = refresh_next(j);

            if (verdict == GATE_WAIT)
                return STEP_PAUSED;
            if (verdict == GATE_SKIP) {
                note_topic(j, j->found[j->at], false);
                message_unref(j->found[j->at++]);
                continue;
            }
            if (given++ == GIVEN_PER_TURN)
                return STEP_AGAIN;
            if (!has_room(j->session) || !retainer_may_deliver(w))    /* this one last: it is counted */
                return STEP_PAUSED;
            give_next(j);
        }
        j->at = j->count = 0;
        if (nodes == 0)
            return STEP_AGAIN;
        switch (retained_search_next(j->search, &nodes, j->found, FOUND_MAX, &j->count)) {
        case SEARCH_ON:   break;
        case SEARCH_DISK: return read_from_disk(w, j);
        case SEARCH_END:  return STEP_OVER;
        }
    }
}

/* The store may have another message under that topic by now. NULL: nothing is to be sent. */
static struct message *still_owed(const struct job *j, struct message *picked)
{
    struct message *m = retained_owed_now(j, retained_order_search(j->order), picked);

    if (m && !(j->options.no_local && durable_is_publisher(j->session, m)) && !banned_withholds_retained(m))
        return m;
    message_unref(m);
    return NULL;
}

/* Borrows the message. False: no room. */
static bool send_in_order(struct job *j, struct message *m)
{
    struct delivery d = delivery_of(j->session, &j->options, message_ref(m), is_correction(j, m));

    if (durable_walk_send(&j->walk, &d))
        return true;
    message_unref(m);
    return false;
}

/* False: not now. */
static bool give_in_order(struct worker *w, struct job *j, struct message *picked)
{
    struct message   *m = still_owed(j, picked);
    enum gate_verdict verdict = m ? ask_gate(j, m) : GATE_SKIP;

    if (!m && retained_order_is_outdated(j->order))
        return false;
    if (verdict == GATE_SKIP) {
        note_topic(j, picked, false);
        message_unref(m);
        return true;
    }
    if (verdict == GATE_WAIT || (!j->paid && !retainer_may_deliver(w))) {
        message_unref(m);
        return false;
    }
    j->paid = !send_in_order(j, m);
    if (!j->paid)
        note_topic(j, m, true);
    message_unref(m);
    return !j->paid;
}

static enum step step_in_order(struct worker *w, struct job *j)
{
    unsigned nodes = NODES_PER_TURN;

    if (!j->order)
        j->order = retained_order_new(retainer_store(), view_of(j->topics), j->walk.after);
    for (unsigned given = 0; durable_walk_goes_on(&j->walk); given++) {
        struct message *next;

        switch (retained_order_look(j->order, &nodes, &next)) {
        case ORDER_LATER: return STEP_AGAIN;
        case ORDER_DISK:  return read_from_disk(w, j);
        case ORDER_END:   return STEP_OVER;
        case ORDER_FOUND: break;
        }
        if (given == GIVEN_PER_TURN)
            return STEP_AGAIN;
        if (retained_is_known_outdated(j, next) ||
            !give_in_order(w, j, next)) /* the stored place must not skip a topic */
            return STEP_PAUSED;
        retained_order_take(j->order);
    }
    return STEP_OVER;
}

/* Borrows the message. False: no room. */
static bool give_deletion(struct job *j, struct message *deletion)
{
    if (j->is_ordered)
        return send_in_order(j, deletion);
    if (!has_room(j->session))
        return false;
    session_deliver(j->session, delivery_of(j->session, &j->options, message_ref(deletion), true));
    return true;
}

static enum step step_deletions(const struct worker *w, struct job *j)
{
    struct message *deletion;
    bool            is_done = true;

    while (is_done && (deletion = retained_sent_next_deletion(&j->sent, w->now_ms)) != NULL) {
        is_done = !retained_owes_deletion(j, deletion) || give_deletion(j, deletion);
        if (is_done)
            retained_sent_remove(&j->sent, deletion);
        message_unref(deletion);
    }
    return is_done ? STEP_OVER : STEP_PAUSED;
}

static bool has_lost_walk(const struct job *j)
{
    return j->is_ordered && !durable_walk_goes_on(&j->walk);
}

static enum step step_search(struct worker *w, struct job *j)
{
    enum step step = j->is_ordered ? step_in_order(w, j) : step_unordered(w, j);

    if (step != STEP_OVER || j->phase == PHASE_PLAIN || has_lost_walk(j))
        return step;
    if (j->phase == PHASE_EARLY) {
        end_search(j);
        j->phase = PHASE_WAITING;
        return STEP_PAUSED;
    }
    if (j->is_ordered ? retained_order_is_incomplete(j->order) : retained_search_is_incomplete(j->search))
        return STEP_OVER;
    j->phase = PHASE_DELETING;
    return step_deletions(w, j);
}

enum step retained_job_step(struct job *j, uint64_t passed)
{
    struct worker *w = j->session->worker;
    enum step      step;

    j->holder.awaits_disk = false;
    if (j->is_asleep)
        return STEP_PAUSED;
    if (j->phase == PHASE_SUBSCRIBING)
        return w->now_ms > j->subscribed_ms + SUBACK_WAIT_MS ? STEP_OVER : STEP_PAUSED;
    if (has_lost_walk(j))
        return STEP_OVER;
    if (is_before_fence(j) && j->fence <= passed) {
        end_search(j);
        j->phase = j->phase == PHASE_WAITING ? PHASE_CORRECTING : PHASE_REPEATING;
    }
    if (must_wait(w, j))
        return STEP_PAUSED;
    step = j->phase == PHASE_DELETING ? step_deletions(w, j) : step_search(w, j);
    if (step == STEP_OVER && durable_walk_goes_on(&j->walk))
        durable_walk_over(&j->walk);
    return step;
}
