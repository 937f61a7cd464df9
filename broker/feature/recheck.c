/*
 * recheck.c - authorization.recheck_sessions: sessions lose what changed access rules and deleted users no longer grant.
 *
 *   a change (auth/changes.h) ─► each worker sweeps its sessions ─► connected: a job asks all sources
 *                          │                                    └─► offline: the node's own rules, by the stored login
 *                          └─► the housekeeping thread lists the sessions that are only on disk ─► the same
 *   a session is resumed ─► a job; nothing is delivered until it is done
 *
 * A job asks about the subscriptions, then about the topics of messages whose subscription is gone, then about the will.
 * Only a definite answer suspends a subscription or resumes it (suspension.h). A job that meets a failing source is repeated later.
 * A server announces no change, so denied subscriptions are also checked from time to time, and before they expire.
 * Their sessions stay in memory while offline, as far as there is room; the others wait on disk for a later listing.
 */
#include "broker/feature/recheck.h"

#include <pthread.h>
#include <stdlib.h>

#include "auth/changes.h"
#include "broker/core/broker.h"
#include "broker/core/durable/durable.h"
#include "broker/core/durable/session/durable_list.h"
#include "broker/core/durable/session/durable_session.h"
#include "broker/core/durable/session/last_connection.h"
#include "broker/core/durable/session/session_visit.h"
#include "broker/core/hook.h"
#include "broker/core/limits/memory_budget.h"
#include "broker/core/protocol/connection.h"
#include "broker/core/protocol/connection_extra.h"
#include "broker/core/protocol/pending_connect.h"
#include "broker/core/protocol/topic_prefix.h"
#include "broker/core/session/leftover.h"
#include "broker/core/session/orphaned_messages.h"
#include "broker/core/session/registry.h"
#include "broker/core/session/session.h"
#include "broker/core/session/subscription_review.h"
#include "broker/core/session/suspension.h"
#include "broker/core/session/will.h"
#include "broker/core/transport/listener.h"
#include "broker/core/worker.h"
#include "broker/feature/feature.h"
#include "broker/feature/suspension_alarm.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/metrics.h"
#include "broker/lib/base/os/store_clock.h"
#include "broker/lib/base/table.h"
#include "broker/lib/base/text/log_refusals.h"
#include "conf/settings/features/anonymous_access.h"

enum {
    STEPS_PER_TURN = 1000, /* sessions and subscriptions */
    ASKING_MAX = 32,       /* a sweep pauses while so many jobs of its worker wait for a source */
    RETRY_S = 10,
    POLL_MAX_S = 300,
    OFFLINE_MAX = 5000, /* sessions with a suspension that one worker keeps in memory */
    LISTED_AT_ONCE = 1000,
    RELISTING_MS = 3600 * 1000,
    LISTING_MS = 100, /* of each second */
};

/* The check of one connected client. */
struct job {
    struct table_item          item; /* in sweep.jobs, by connection */
    struct node                link; /* on sweep.ready or sweep.postponed, or on neither while a source is asked */
    struct connection         *connection;
    struct subscription_review review; /* while has_begun */
    struct orphaned_messages   orphans; /* while is_at_orphans; `review` then has their topics */
    struct auth_question      *question;
    uint32_t                   due_s;      /* while postponed */
    uint16_t                   held_quota; /* the session's send_quota while delivery is held; otherwise 0 */
    bool                       has_begun;
    bool                       is_resume;
    bool                       is_takeover; /* the resumed session had no owner */
    bool                       is_poll; /* it asks only about denied subscriptions */
    bool                       is_at_orphans;
    bool                       is_at_will;
    bool                       source_failed;
    bool                       is_stale; /* it is repeated when it is done */
};

static struct sweep {
    struct table jobs;
    struct list  ready, postponed;
    unsigned     asking;
    uint64_t     covered; /* the latest change that a whole sweep has seen */
    uint64_t     target;  /* the same of the sweep under way; equal to `covered` if there is none */
    uint32_t     place;
    uint32_t     offline; /* sessions with a suspension, as of the last tick and those since */
    atomic_bool  is_posted;
    _Atomic uint64_t reviewed; /* `covered`, once the jobs of that sweep are done */
} sweeps[TOPIC_WORKERS_MAX];

static pthread_mutex_t workers_lock = PTHREAD_MUTEX_INITIALIZER;
static struct worker  *workers[TOPIC_WORKERS_MAX]; /* under workers_lock: those that run */

static atomic_bool has_left_on_disk; /* a session with a denied subscription, since the last listing began */

static _Atomic uint64_t listed_change; /* the latest change that a whole listing has seen */
static atomic_uint      pending_checks; /* portions of a listing, and the visits that they have caused */

static void take_turn(struct worker *w, void *arg);

static void request_turn(struct worker *w)
{
    if (!atomic_exchange(&sweeps[w->index].is_posted, true))
        worker_call(w, take_turn, NULL);
}

/* ---- jobs ---- */

static struct sweep *sweep_of(const struct connection *c)
{
    return &sweeps[c->worker->index];
}

static uint64_t hash_of(const struct connection *c)
{
    return hash_mix((uintptr_t)c, 0x9e3779b97f4a7c15u);
}

static bool is_job_of(const struct table_item *item, const void *c)
{
    return CONTAINER_OF(item, struct job, item)->connection == c;
}

static struct job *find_job(const struct connection *c)
{
    struct table_item *item = table_find(&sweep_of(c)->jobs, hash_of(c), is_job_of, c);

    return item ? CONTAINER_OF(item, struct job, item) : NULL;
}

static struct job *job_new(struct connection *c)
{
    struct job *j = mem_zalloc(sizeof(*j));

    j->connection = c;
    node_init(&j->link);
    table_add(&sweep_of(c)->jobs, &j->item, hash_of(c));
    return j;
}

static void job_free(struct job *j)
{
    list_remove(&j->link);
    table_remove(&sweep_of(j->connection)->jobs, &j->item);
    free(j);
}

static void postpone(struct job *j, uint32_t delay_s)
{
    j->due_s = j->connection->worker->now_s + delay_s;
    list_push_back(&sweep_of(j->connection)->postponed, &j->link);
}

static void on_answer(void *arg, enum auth_review answer);

static void apply_to_orphans(struct job *j, enum auth_review answer)
{
    bool is_unanswered = answer == REVIEW_UNKNOWN || answer == REVIEW_SOURCE_FAILED;

    if (answer == REVIEW_DENIED || (is_unanswered && j->is_takeover))
        orphaned_messages_deny(&j->orphans, j->review.mounted.filter);
}

static void apply_answer(struct job *j, enum auth_review answer)
{
    struct session    *s = j->connection->session;
    struct log_context ctx = connection_log(j->connection);

    j->source_failed |= answer == REVIEW_SOURCE_FAILED;
    if (!j->is_at_will)
        answer = subscription_review_weigh(&j->review, s->worker, j->connection->client, answer);
    if (j->is_at_orphans)
        apply_to_orphans(j, answer);
    else if (!j->is_at_will)
        subscription_review_apply(&j->review, s, answer);
    if (!j->is_at_will || answer != REVIEW_DENIED)
        return;
    log_refusal(REFUSAL_AT(ACCESS, NO_COUNTER, .ctx = &ctx, .reason = "not_authorized", .topic = s->will->topic),
                "will_refused reason=not_authorized topic=\"%.*s\"", VIEW_ARG(s->will->topic));
    s->will->topic.len = 0; /* like a placeholder, it publishes nothing and leaves its row at the disconnect */
    s->will->delay_s = 0;
}

/* After one failure no further request waits for a timeout. */
static void ask_about(struct job *j, const struct auth_access *a)
{
    struct client_info *ci = j->connection->client;
    enum auth_review    answer =
        j->source_failed ? auth_review_locally(ci, a) : auth_review(ci, a, on_answer, j, &j->question);

    if (answer == REVIEW_ASKING)
        sweep_of(j->connection)->asking++;
    else
        apply_answer(j, answer);
}

static void ask_about_subscription(struct job *j)
{
    enum auth_review answer;

    if (j->is_poll && j->review.state == SUBSCRIPTION_ACTIVE)
        return;
    answer = subscription_review_screen(&j->review, j->connection->worker, j->connection->client);
    if (answer == REVIEW_ASKING)
        ask_about(j, &j->review.access);
    else
        apply_answer(j, answer);
}

/* They are looked for last, because the client may unsubscribe while a source is asked about a subscription. */
static void begin_orphans(struct job *j)
{
    struct subscription_review topics = { .suspended = j->review.suspended, .is_takeover = j->is_takeover };

    subscription_review_fini(&j->review);
    j->review = topics;
    j->is_at_orphans = true;
    if (!j->is_poll)
        orphaned_messages_find(&j->orphans, j->connection->session, &j->review);
}

static void end_orphans(struct job *j)
{
    orphaned_messages_remove_denied(&j->orphans, j->connection->session);
    orphaned_messages_fini(&j->orphans);
    j->is_at_orphans = false;
}

static void ask_about_will(struct job *j)
{
    struct worker     *w = j->connection->worker;
    const struct will *will = j->connection->session->will;

    j->is_at_will = true;
    if (j->is_resume || !will || will->topic.len == 0) /* CONNECT has just had it authorized */
        return;
    if (j->is_poll || !w->conf->authorization.recheck_sessions) /* the job only lifts suspensions */
        return;
    ask_about(j, &(struct auth_access){ AUTH_PUBLISH,
                                        w->conf->delayed.enable ? delayed_real_topic(will->topic) : will->topic,
                                        will->qos, will->retain, w->now_ms, &w->mailbox });
}

static void release_delivery(struct job *j, struct session *s)
{
    if (j->held_quota == 0)
        return;
    s->send_quota = j->held_quota;
    j->held_quota = 0;
    session_resume_delivery(s);
}

static void note_review(struct session *s)
{
    if (UNLIKELY(s->has_suspension))
        suspension_of(s)->checked_s = s->worker->now_s;
}

static void finish_job(struct job *j)
{
    struct connection *c = j->connection;
    bool               disconnects =
        j->review.suspended > 0 && !j->is_resume && c->worker->conf->authorization.deny_action == CONF_DENY_DISCONNECT;

    subscription_review_fini(&j->review);
    release_delivery(j, c->session);
    if (j->is_stale || j->source_failed)
        postpone(j, j->source_failed ? RETRY_S : 0);
    j->is_poll &= !j->is_stale;
    j->has_begun = j->is_resume = j->is_takeover = j->is_at_will = j->source_failed = j->is_stale = false;
    if (!node_linked(&j->link))
        job_free(j);
    if (disconnects)
        connection_close(c, RC_NOT_AUTHORIZED, "not_authorized");
    else
        note_review(c->session);
}

/* False: the job waits for a source or for its next turn. True: it is done, and may have been freed. */
static bool run_job(struct job *j, unsigned *steps)
{
    struct connection *c = j->connection;

    if (!j->has_begun) {
        subscription_review_init(&j->review, c->session);
        j->review.is_takeover = j->is_takeover;
        j->has_begun = true;
    }
    while (!j->question && !j->is_at_will && *steps > 0) {
        (*steps)--;
        if (subscription_review_step(&j->review)) {
            ask_about_subscription(j);
        } else if (!j->is_at_orphans) {
            begin_orphans(j);
        } else {
            end_orphans(j);
            ask_about_will(j);
        }
    }
    if (j->question)
        return false;
    if (j->is_at_will) {
        finish_job(j);
        return true;
    }
    list_push_back(&sweep_of(c)->ready, &j->link);
    request_turn(c->worker);
    return false;
}

static void on_answer(void *arg, enum auth_review answer)
{
    struct job    *j = arg;
    struct worker *w = j->connection->worker;
    unsigned       steps = STEPS_PER_TURN;

    j->question = NULL;
    sweeps[w->index].asking--;
    apply_answer(j, answer);
    (void)run_job(j, &steps);
    arena_reset(&w->arena);
    if (sweeps[w->index].target != sweeps[w->index].covered)
        request_turn(w);
}

/* ---- connected clients ---- */

static bool is_about_to_be_closed(const struct connection *c)
{
    return client_info_expires(c->client) != 0 && client_info_expires(c->client) <= clock_unix_ms();
}

static bool is_subject_to_rules(const struct connection *c)
{
    if (c->client->is_site || c->client->is_partial)
        return false;
    return c->session->has_suspension ||
           (c->worker->conf->authorization.recheck_sessions &&
            (!auth_allows_everything(c->client) || client_info_mountpoint(c->client).len > 0));
}

static bool requires_login(const struct conf *conf, const struct conf_listener *listener)
{
    const struct conf_listener *l = conf_listener_find(conf, listener->type, listener->name);

    return l && l->enable_authn != CONF_AUTHN_OFF && conf_anonymous_access(conf, l) == CONF_ADMITS_NOBODY;
}

/* Why the client's login does not hold any more; NULL if it does. */
static const char *why_login_ended(const struct connection *c, bool *is_superuser)
{
    const struct conf *conf = c->worker->conf;

    if (!conf->authorization.recheck_sessions)
        return NULL;
    if (c->client->anonymous_ok && !c->client->is_site && c->listener &&
        requires_login(conf, listener_conf(c->listener)))
        return "login_required";
    return auth_connected_user_is_gone(c->client, is_superuser) ? "user_deleted" : NULL;
}

/* False: the client was disconnected. */
static bool follow_user(struct connection *c)
{
    struct log_context ctx = connection_log(c);
    bool               is_superuser = true;
    const char        *reason = why_login_ended(c, &is_superuser);

    if (!reason) {
        c->client->superuser &= is_superuser;
        return true;
    }
    log_refusal(REFUSAL_AT(LOGIN, NO_COUNTER, .ctx = &ctx, .reason = reason), "client_disconnected reason=%s", reason);
    leftover_drop_will(c);
    connection_close(c, RC_NOT_AUTHORIZED, "not_authorized");
    return false;
}

static void check_connected(struct connection *c, bool is_poll, unsigned *steps)
{
    struct job *j;

    if (c->state != CONN_CONNECTED || !follow_user(c) || !is_subject_to_rules(c) || is_about_to_be_closed(c))
        return;
    if (c->worker->conf->authorization.recheck_sessions && auth_must_log_in_again(c->client)) {
        struct log_context ctx = connection_log(c);

        log_refusal(REFUSAL_AT(LOGIN, METRIC_AUTHENTICATION_EXPIRED, .ctx = &ctx, .reason = "login_expired"),
                    "client_disconnected reason=login_expired");
        connection_close(c, RC_NOT_AUTHORIZED, "login_expired");
        return;
    }
    j = find_job(c);
    if (j && j->has_begun) {
        j->is_stale = true;
        return;
    }
    j = j ? j : job_new(c);
    list_remove(&j->link);
    j->is_poll = is_poll;
    /* A SUBSCRIBE under way may have been authorized by the previous rules. */
    j->is_stale = c->extra && c->extra->waits && c->extra->waits->subscribing;
    (void)run_job(j, steps);
}

static void on_connected(struct connection *c)
{
    struct session *s = c->session;
    unsigned        steps = STEPS_PER_TURN;
    uint16_t        quota = s->send_quota;
    struct job     *j;

    if (LIKELY(!session_may_have_orphans(s) && session_subscription_count(s) == 0) || !is_subject_to_rules(c))
        return;
    j = job_new(c);
    j->is_resume = true;
    j->is_takeover = c->extra->connect->has_new_owner;
    s->send_quota = 0;
    if (run_job(j, &steps))
        s->send_quota = quota;
    else
        j->held_quota = quota;
}

static void on_disconnected(struct connection *c, struct session *s, const char *reason)
{
    struct job *j = sweep_of(c)->jobs.count > 0 ? find_job(c) : NULL;

    (void)reason;
    if (LIKELY(!j))
        return;
    if (j->question) {
        auth_question_cancel(j->question);
        sweep_of(c)->asking--;
    }
    if (j->held_quota)
        s->send_quota = j->held_quota;
    if (j->has_begun)
        subscription_review_fini(&j->review);
    orphaned_messages_fini(&j->orphans);
    job_free(j);
}

/* ---- offline sessions ---- */

static enum auth_review judge_locally(struct subscription_review *r, struct worker *w, const struct client_info *ci)
{
    enum auth_review answer = subscription_review_screen(r, w, ci);

    return subscription_review_weigh(r, w, ci, answer == REVIEW_ASKING ? auth_review_locally(ci, &r->access) : answer);
}

static void check_offline(struct session *s, const struct client_info *ci)
{
    struct subscription_review r;

    subscription_review_init(&r, s);
    while (subscription_review_step(&r))
        subscription_review_apply(&r, s, judge_locally(&r, s->worker, ci));
    subscription_review_fini(&r);
    note_review(s);
}

/* False if no more sessions with a suspension fit into this worker's memory. */
static bool has_offline_room(const struct worker *w)
{
    bool has_room = sweeps[w->index].offline < OFFLINE_MAX && memory_pressure() == MEMORY_PLENTIFUL;

    if (!has_room)
        atomic_store(&has_left_on_disk, true);
    return has_room;
}

static bool on_rests(struct session *s)
{
    if (LIKELY(!s->has_suspension))
        return true;
    if (!suspension_of(s)->stays_in_memory && has_offline_room(s->worker)) {
        suspension_of(s)->stays_in_memory = true;
        sweeps[s->worker->index].offline++;
    }
    return !suspension_of(s)->stays_in_memory && !suspension_holds_messages(s);
}

static void check_session(struct session *s, bool is_polled, unsigned *steps)
{
    const struct client_info *ci = s->connection ? s->connection->client : NULL;
    struct client_info       *stored = NULL;

    if (s->dead)
        return;
    if (!ci && durable_last_attributes(s).len > 0 && /* a session that is being claimed is checked when it resumes */
        registry_session_on(s->worker->broker->registry, session_client_id(s), s->worker) == s)
        ci = stored = last_connection_client(session_client_id(s), durable_last_attributes(s));
    if (ci && (is_polled || auth_changes_concern(ci->client_id, ci->username, sweeps[s->worker->index].covered))) {
        if (stored)
            check_offline(s, stored);
        else
            check_connected(s->connection, is_polled, steps);
    }
    client_info_free(stored);
}

static void on_visit(struct session *s, void *ci)
{
    if (s)
        check_offline(s, ci);
    client_info_free(ci);
    atomic_fetch_sub(&pending_checks, 1);
}

/* A subscription is denied, or is stored as denied: access may have returned while the node was down. */
static bool needs_visit(struct worker *w, const struct listed_session *l, const struct client_info *ci)
{
    struct subscription_review r = { 0 };
    bool                       is_denied = false;

    for (const struct listed_subscription *sub = l->subs; sub; sub = sub->next) {
        struct sub_options  o = sub_options_unpack(sub->options);
        struct topic_filter f;

        o.origin = FILTER_ORIGIN_CLIENT; /* a listing lacks it, and the visit finds out */
        is_denied |= sub->is_suspended;
        if (topic_filter_parse((struct view){ sub->filter, sub->filter_len }, &f))
            subscription_review_add(&r, &f, &o);
    }
    while (!is_denied && subscription_review_step(&r))
        is_denied = judge_locally(&r, w, ci) == REVIEW_DENIED;
    subscription_review_fini(&r);
    return is_denied;
}

/* Each node looks after the sessions that were last connected to it. */
static void check_listed(struct worker *w, void *arg)
{
    struct session_list *list = arg;

    for (const struct listed_session *l = list->first; l && !w->stopping; l = l->next) {
        struct client_info *ci =
            l->rests_here ? last_connection_client((struct view){ l->text, l->client_id_len }, l->attributes) : NULL;

        if (ci && needs_visit(w, l, ci) && has_offline_room(w)) {
            atomic_fetch_add(&pending_checks, 1);
            session_visit(w->broker, l, on_visit, ci);
        } else {
            client_info_free(ci);
        }
        arena_reset(&w->arena);
    }
    session_list_free(list);
    atomic_fetch_sub(&pending_checks, 1);
}

/* Of the housekeeping thread. */
static struct {
    uint64_t      covered, target; /* as in struct sweep */
    uint64_t      began_ms;
    struct buffer from;
} listing;

/* False: there was no answer, or that was the last portion. */
static bool list_some(struct broker *b)
{
    const struct session_wish wish = { .subscriptions = true, .max = LISTED_AT_ONCE, .from = buffer_view(&listing.from) };
    struct session_list *list = durable_list(b->durable, &wish, 1);

    if (!list)
        return false;
    buffer_clear(&listing.from);
    buffer_append_view(&listing.from, buffer_view(&list->next));
    if (!list->more)
        listing.covered = listing.target;
    atomic_fetch_add(&pending_checks, 1);
    worker_call(b->workers[0], check_listed, list);
    return listing.covered != listing.target;
}

static void on_node_tick(struct broker *b)
{
    uint64_t     until_ms = clock_monotonic_ms() + LISTING_MS;
    struct conf *conf;

    if (listing.covered == listing.target && until_ms - listing.began_ms > RELISTING_MS &&
        atomic_exchange(&has_left_on_disk, false))
        listing.covered = listing.target = UINT64_MAX;
    if (!b->durable || LIKELY(listing.covered == auth_changes_latest()))
        return;
    if (listing.covered == listing.target) {
        listing.target = auth_changes_latest();
        listing.began_ms = until_ms;
    }
    conf = broker_conf(b);
    if (!conf->authorization.recheck_sessions) {
        listing.covered = listing.target;
        buffer_clear(&listing.from);
    }
    conf_unref(conf);
    while (listing.covered != listing.target && list_some(b) && clock_monotonic_ms() < until_ms)
        continue;
    if (listing.covered == listing.target)
        atomic_store(&listed_change, listing.covered);
}

/* ---- the sweep of a worker ---- */

static bool has_unfinished_review(const struct sweep *sweep)
{
    for (size_t i = 0; i < sweep->jobs.bucket_count; i++) {
        for (const struct table_item *item = sweep->jobs.buckets[i]; item; item = item->next) {
            const struct job *j = CONTAINER_OF(item, struct job, item);

            if (j->is_stale || !(j->is_poll || j->is_resume))
                return true;
        }
    }
    return false;
}

static void note_progress(struct sweep *sweep)
{
    if (atomic_load(&sweep->reviewed) != sweep->covered && !has_unfinished_review(sweep))
        atomic_store(&sweep->reviewed, sweep->covered);
}

bool recheck_has_reviewed(const struct broker *b, uint64_t change)
{
    for (size_t i = 0; i < b->worker_count; i++) {
        if (atomic_load(&sweeps[i].reviewed) < change)
            return false;
    }
    return !b->durable || (atomic_load(&listed_change) >= change && atomic_load(&pending_checks) == 0);
}

static void sweep_some(struct worker *w, unsigned *steps)
{
    struct sweep *sweep = &sweeps[w->index];

    if (sweep->covered == sweep->target) {
        sweep->target = auth_changes_latest();
        sweep->place = 0;
    }
    while (sweep->covered != sweep->target && *steps > 0 && sweep->asking < ASKING_MAX) {
        struct session *s = session_table_next(&w->sessions, &sweep->place);

        (*steps)--;
        if (s && w->conf->authorization.recheck_sessions)
            check_session(s, false, steps);
        else
            sweep->covered = sweep->target;
    }
    if (sweep->covered != auth_changes_latest() && sweep->asking < ASKING_MAX)
        request_turn(w);
}

static void take_turn(struct worker *w, void *arg)
{
    struct sweep *sweep = &sweeps[w->index];
    unsigned      steps = STEPS_PER_TURN;

    (void)arg;
    atomic_store(&sweep->is_posted, false);
    if (w->stopping)
        return;
    while (steps > 0 && !list_empty(&sweep->ready))
        (void)run_job(NODE_OWNER(list_pop_front(&sweep->ready), struct job, link), &steps);
    if (!list_empty(&sweep->ready))
        request_turn(w);
    sweep_some(w, &steps);
    note_progress(sweep);
    arena_reset(&w->arena);
}

static bool needs_poll(const struct suspension *x)
{
    const struct session *s = x->session;
    uint64_t              age_s = (max_u64(store_clock_ms(), x->since_ms) - x->since_ms) / 1000;
    uint64_t              interval_s = min_u64(max_u64(age_s / 10, RETRY_S), POLL_MAX_S);

    if (s->connection && (find_job(s->connection) || sweep_of(s->connection)->asking >= ASKING_MAX))
        return false;
    return s->worker->now_s - x->checked_s >= interval_s || !s->worker->conf->authorization.recheck_sessions;
}

/* A session that has been polled goes to the end, so that all get a turn. */
static void poll_suspensions(struct worker *w)
{
    struct list *all = suspensions_of(w);
    struct list  polled;
    unsigned     steps = STEPS_PER_TURN, count = 0;

    list_init(&polled);
    sweeps[w->index].offline = 0;
    LIST_FOREACH(n, all) {
        struct suspension *x = NODE_OWNER(n, struct suspension, link);

        if (x->session->dead || x->session->transit || !suspension_tick(x))
            continue;
        sweeps[w->index].offline += x->stays_in_memory;
        if (count == STEPS_PER_TURN || !needs_poll(x))
            continue;
        count++;
        list_remove(n);
        list_push_back(&polled, n);
    }
    while (!list_empty(&polled)) {
        struct suspension *x = NODE_OWNER(list_pop_front(&polled), struct suspension, link);

        list_push_back(all, &x->link);
        if (x->session->durable && !x->session->connection)
            session_visit_verify(x->session);
        x->checked_s = w->now_s;
        check_session(x->session, true, &steps);
        arena_reset(&w->arena);
    }
    suspension_alarm_count(w);
}

static void on_worker_tick(struct worker *w)
{
    struct sweep *sweep = &sweeps[w->index];
    unsigned      started = 0;

    LIST_FOREACH(n, &sweep->postponed) {
        struct job              *j = NODE_OWNER(n, struct job, link);
        const struct connection *c = j->connection;

        if (j->due_s > w->now_s || (c->extra && c->extra->waits && c->extra->waits->subscribing))
            continue;
        if (sweep->asking >= ASKING_MAX || started++ == STEPS_PER_TURN)
            break;
        list_remove(n);
        if (w->conf->authorization.recheck_sessions)
            list_push_back(&sweep->ready, n);
        else
            job_free(j);
    }
    poll_suspensions(w);
    note_progress(sweep);
    if (!list_empty(&sweep->ready) || sweep->covered != auth_changes_latest())
        request_turn(w);
}

/* A worker opens its mailbox before it reads, so the sweep begins before any packet that follows the change. */
static void on_change(void)
{
    (void)pthread_mutex_lock(&workers_lock);
    for (size_t i = 0; i < ARRAY_LEN(workers); i++) {
        if (workers[i])
            request_turn(workers[i]);
    }
    (void)pthread_mutex_unlock(&workers_lock);
}

/* A subscription may rest on the answer of an ExHook server that is gone or has moved. A new server notes its own arrival. */
static void on_conf_changed(UNUSED struct broker *b, const struct conf *before, const struct conf *after)
{
    for (size_t i = 0; i < before->exhook.servers_count; i++) {
        const struct conf_exhook_server *old = &before->exhook.servers[i];
        const struct conf_exhook_server *now = i < after->exhook.servers_count ? &after->exhook.servers[i] : NULL;

        if (old->enable && (!now || !now->enable || strcmp(old->url, now->url) != 0))
            auth_changes_note(VIEW(""));
    }
    for (size_t i = 0; i < before->listeners_count; i++) {
        if (requires_login(after, &before->listeners[i]) && !requires_login(before, &before->listeners[i]))
            auth_changes_note(VIEW("")); /* its anonymous clients are disconnected */
    }
}

static bool on_sender(const struct conf *conf, const struct client_info *ci)
{
    bool is_superuser;

    return !conf->authorization.recheck_sessions || !auth_user_was_deleted(ci, &is_superuser);
}

/* ---- life ---- */

static void set_worker(unsigned index, struct worker *w)
{
    (void)pthread_mutex_lock(&workers_lock);
    workers[index] = w;
    (void)pthread_mutex_unlock(&workers_lock);
}

static void on_worker_started(struct worker *w)
{
    struct sweep *sweep = &sweeps[w->index];

    list_init(&sweep->ready);
    list_init(&sweep->postponed);
    sweep->covered = sweep->target = auth_changes_latest();
    note_progress(sweep);
    set_worker(w->index, w);
}

static void on_worker_stopped(struct worker *w)
{
    set_worker(w->index, NULL);
}

/* The first listing finds the offline sessions with a suspension. */
static void on_store_ready(struct broker *b)
{
    (void)b;
    listing.covered = listing.target = UINT64_MAX;
    auth_changes_watch(on_change);
}

void recheck_start(struct broker *b)
{
    (void)b;
    hook_add_store_ready(on_store_ready);
    hook_add_worker_started(on_worker_started);
    hook_add_worker_stopped(on_worker_stopped);
    hook_add_worker_tick(on_worker_tick);
    hook_add_conf_changed(on_conf_changed);
    hook_add_node_tick(on_node_tick);
    hook_add_node_tick(suspension_alarm_tick);
    hook_add_session_rests(on_rests);
    hook_add_client_connected(on_connected);
    hook_add_client_disconnected(on_disconnected);
    hook_add_sender_has_access(on_sender);
}

void recheck_stop(struct broker *b)
{
    (void)b;
    auth_changes_watch(NULL);
    buffer_fini(&listing.from);
}
