/* sender.c - see sender.h. */
#include "bridge/delivery/sender.h"

#include <stdio.h>
#include <stdlib.h>

#include "bridge/delivery/fallback.h"
#include "bridge/delivery/sender_parts.h"
#include "bridge/queue/sink_loss.h"
#include "broker/core/broker.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/text/unicode.h"
#include "cluster/consensus/cluster.h"

enum {
    REJECTED_REST_MS = 100,    /* after a batch that settled nothing */
    QUOTA_LOGIN_MS = 1000,     /* Event Grid allows one login a second */
    IDLE_MS = 200,             /* without a queue */
    SLEEP_MAX_MS = 15000,      /* with an empty queue */
    KEY_SHOWN_BYTES = 48,
};

/* ---- one record ---- */

void sender_refuse(struct sender *s, struct pending *p, const char *why)
{
    struct buffer room = { 0 };
    struct view   record = queue_record_join(&p->record, &room);
    bool          is_published, is_forwarded;

    free(p->why);
    p->why = mem_strdup(why);
    sink_report_refusal(s->sink, p->n, p->attempts, why);
    is_published = fallback_publish(s->fallback, record) && s->fallback_count == 0;
    is_forwarded = s->queue->replicated && fallback_forward(s->link, s->fallbacks, s->fallback_count, record);
    buffer_fini(&room);
    sender_settle(p, is_published || is_forwarded ? LOSS_FALLBACK : LOSS_DEAD_LETTER);
}

static void end_stall(struct sender *s)
{
    if (s->stalled)
        conduit_set_stalled(s->link, NULL);
    s->stalled = false;
    s->probe = (struct probe){ 0 };
}

static void accept_record(struct sender *s, struct pending *p, const struct delivery_item *item)
{
    sender_settle(p, LOSS_NONE);
    p->is_unconfirmed = item->is_unconfirmed && atomic_load_explicit(&s->has_markers, memory_order_relaxed);
    s->has_unconfirmed |= p->is_unconfirmed;
    atomic_store_explicit(&s->sink->delivered_ms, clock_monotonic_ms(), memory_order_relaxed);
    sink_count(&s->sink->success, 1);
    if (p->attempts > 1)
        sink_count(&s->sink->retried_success, 1);
    if (p->suspicion.rejections > 0 || p->suspected_ms)
        policy_note_recovered(&s->policy, &p->suspicion, clock_monotonic_ms());
    if (p->suspected_ms)
        sender_note_recovery(s, p);
    policy_note_accepted(&s->policy, p->n, p->key_hash);
    s->fell_back = false;
    s->partial.silent_since_ms = 0;
    s->partial.others_pass |= s->items[s->at].postponed.part != 0;
    end_stall(s);
}

static bool waits_behind(const struct sender *s, uint64_t n)
{
    for (size_t i = s->count; i > s->at && s->items[i - 1].n > n; i--)
        if (!is_settled(&s->items[i - 1]))
            return true;
    return sender_is_rereading(s);
}

/* A fallback takes the last record of the queue without evidence, since no other record can provide any. */
static bool falls_back(struct sender *s, const struct pending *p)
{
    if ((!s->fallback && s->fallback_count == 0) || s->fell_back || waits_behind(s, p->n))
        return false;
    return s->fell_back = true;
}

static void doubt_record(struct sender *s, struct pending *p, struct acceptance before, const char *why)
{
    const struct rejection r = { .n = p->n,
                                 .key_hash = p->key_hash,
                                 .before = before,
                                 .newer_waits = waits_behind(s, before.newest_n),
                                 .window_is_full = sender_window_is_full(s),
                                 .now_ms = clock_monotonic_ms() };
    enum policy_verdict    verdict = policy_judge(&s->policy, &p->suspicion, &r);

    if (verdict == POLICY_DEAD_LETTER || (verdict == POLICY_STALLED && falls_back(s, p))) {
        sender_refuse(s, p, why);
    } else if (verdict == POLICY_STALLED) {
        s->stalled = true;
        conduit_set_stalled(s->link, why);
    }
}

/* ---- one batch ---- */

/* What came of a batch. */
struct batch_result {
    size_t      tried, settled, postponed;    /* `tried` is without the postponed ones */
    const char *server_fault;    /* why a record has to wait for the server; NULL: none has to */
    const char *part_fault;      /* the same for a part of it that has answered with an error */
    const struct delivery_item *rejected; /* the first that may be at fault itself, and is tried again; or NULL */
    bool        has_dropped_flight;    /* the link still sends a record that the queue's limits have dropped */
};

static void count_attempt(struct sender *s, struct pending *p)
{
    if (p->attempts++ == 0)
        p->first_ms = clock_unix_ms();
    else
        sink_count(&s->sink->retried, 1);
}

static struct batch_result judge_batch(struct sender *s, struct acceptance before, bool alive, bool probing)
{
    struct batch       *d = &s->delivery;
    struct batch_result result = { 0 };

    for (size_t i = 0; i < d->count; i++) {
        struct delivery_item *item = &d->items[i];
        struct pending       *p = s->sent[i];
        const char           *why = item->why ? item->why : d->error;

        if (is_settled(p)) {    /* it was dropped while the link waited */
            result.has_dropped_flight |= item->flight != NULL;
            continue;
        }
        if (item->outcome == DELIVERY_SUSPECTED)
            item->outcome = sender_weigh_suspicion(s, p, probing);
        p->postponed.flight = item->flight;
        if (alive && item->outcome == DELIVERY_AGAIN && !item->why)
            continue;    /* an earlier record held it back */
        if (item->outcome != DELIVERY_POSTPONED || item->why)
            count_attempt(s, p);
        if (item->outcome == DELIVERY_POSTPONED) {
            sender_postpone(s, p, item);
            result.postponed++;
            result.rejected = result.rejected || !p->suspected_ms ? result.rejected : item;
            result.part_fault = result.part_fault ? result.part_fault : item->why;
            continue;
        }
        p->postponed = (struct postponement){ 0 };
        if (item->outcome == DELIVERY_DONE)
            accept_record(s, p, item);
        else if (item->outcome == DELIVERY_REFUSED)
            sender_refuse(s, p, why);
        else if (item->outcome == DELIVERY_AGAIN && !result.server_fault)
            result.server_fault = why;
        else if (item->outcome == DELIVERY_DOUBTED && !probing)
            doubt_record(s, p, before, why);
        if (item->outcome == DELIVERY_DOUBTED && !probing && !is_settled(p) && !result.rejected)
            result.rejected = item;
        result.tried++;
        result.settled += is_settled(p);
    }
    return result;
}

static void wait_for_server(struct sender *s, bool lost, const char *why)
{
    sender_end_probe(s);
    conduit_failed(s->link, lost, s->delivery.wait_ms, why);
}

static bool server_answers(struct sender *s)
{
    char error[200] = "";

    if (s->link->type->check(s->link->handle, error, sizeof(error)))
        return true;
    wait_for_server(s, true, error);
    return false;
}

/* A record may be what ends the connection, so the next batch is half as large. */
static void shrink_batch(struct sender *s, bool was_alone)
{
    s->most = max_size(s->delivery.count / 2, 1);
    s->broke = true;
    sender_end_probe(s);
    conduit_failed(s->link, true, was_alone ? 0 : REJECTED_REST_MS, s->delivery.error);
}

/* Later records are no older than the batch's newest, so none waits longer than pack_time, and a backlog does not wait. */
static uint64_t time_to_collect(const struct sender *s)
{
    const struct batch *d = &s->delivery;
    uint64_t            pack_ms = s->link->type->pack_time ? s->link->type->pack_time(&s->link->place) : 0;
    uint64_t            now_ms, newest_ms = d->items[d->count - 1].time_ms;

    if (pack_ms == 0)
        return 0;
    now_ms = clock_unix_ms();
    return pack_ms - min_u64(pack_ms, now_ms - min_u64(now_ms, newest_ms));
}

/* sender_review_postponed() ends this status when the record has left the queue. */
static void show_rejected(struct sender *s, const struct delivery_item *item)
{
    char text[300];

    (void)snprintf(text, sizeof(text), "record %llu with the key \"%.*s\" is retried: %s", (unsigned long long)item->n,
                   VIEW_ARG(unicode_cut(item->key, KEY_SHOWN_BYTES)), item->why ? item->why : s->delivery.error);
    s->partial.end_n = max_u64(s->partial.end_n, item->n + 1);
    conduit_set_partial_failure(s->link, text);
}

static uint64_t rest_after_rejection_ms(const struct sender *s)
{
    const struct suspicion *first = &s->sent[0]->suspicion;
    bool is_quick = first->rejections > 0 && first->due_ms <= clock_monotonic_ms() + POLICY_QUICK_RETRY_MS;

    return max_u64(is_quick ? POLICY_QUICK_RETRY_MS : REJECTED_REST_MS, s->delivery.wait_ms);
}

/* After a batch that left the link open. */
static void pace(struct sender *s, const struct batch_result *r, bool probing)
{
    const struct batch *d = &s->delivery;
    const char         *part_fault = r->part_fault ? r->part_fault : d->error;

    if (r->rejected)
        show_rejected(s, r->rejected);
    else if (r->postponed > 0 && *part_fault)
        conduit_set_partial_failure(s->link, part_fault);
    if (r->tried + r->postponed == 0 || r->server_fault)
        wait_for_server(s, false, r->server_fault ? r->server_fault : d->error);
    else if (r->tried == 0)
        sender_wait_for_part(s, r->part_fault != NULL, part_fault);
    else if (r->settled > 0)
        conduit_pause(s->link, time_to_collect(s));
    else
        conduit_pause(s->link, probing ? 0 : rest_after_rejection_ms(s));
}

/* A quota under which records still get through is no outage. */
static void obey_quota(struct sender *s, bool alive, const char *why)
{
    uint64_t now_ms = clock_monotonic_ms();

    if (!quota_is_throttled(&s->link->quota, now_ms))
        log_warn(NULL, "action_throttled action=%s reason=\"%s\"", s->link->id, why);
    quota_note_exceeded(&s->link->quota, !alive, now_ms);
    sender_end_probe(s);
    if (!quota_admits_some(&s->link->quota, now_ms))
        conduit_failed(s->link, !alive,
                       alive ? 0 : max_u64(QUOTA_LOGIN_MS, conduit_options(s->link)->max_reconnect_interval / 2), why);
    else if (alive)
        conduit_pause(s->link, REJECTED_REST_MS);
    else
        conduit_reconnect(s->link, QUOTA_LOGIN_MS);
}

static void deliver(struct sender *s)
{
    struct batch       *d = &s->delivery;
    struct pending     *first = s->sent[0];
    struct acceptance   before = s->policy.accepted;
    bool                probing = s->probe.left > 0;
    bool                on_trial = d->count == 1 && (s->broke || first->ends_connection || probing);
    struct batch_result result;
    uint64_t            began_ms, elapsed_ms;
    bool                alive;

    if (on_trial && !server_answers(s))
        return;
    began_ms = clock_monotonic_ms();
    atomic_store(&s->sink->inflight, (unsigned)d->count);
    d->is_throttled = d->is_moving = false;
    sender_begin_watch(s, false);
    alive = sender_send_in_order(s);
    server_watch_end();
    elapsed_ms = clock_monotonic_ms() - began_ms;
    atomic_store(&s->sink->inflight, 0);
    unicode_repair(d->error);
    result = judge_batch(s, before, alive, probing);
    s->others_first = result.settled == 0 && !s->others_first;
    if (result.has_dropped_flight)
        conduit_reconnect(s->link, 0);
    if (is_stopping(s) || result.has_dropped_flight)
        return;
    if (alive && result.settled > 0)
        conduit_note_progress(s->link);
    if (alive)
        s->most = min_size(2 * s->most, s->link->place.inflight);
    if (d->is_throttled) {
        obey_quota(s, alive, result.server_fault ? result.server_fault : d->error);
    } else if (alive) {
        s->broke = false;
        pace(s, &result, probing);
        if (result.settled == 0 && (result.tried > 0 || result.part_fault) && d->wait_ms == 0)
            conduit_note_rejection(s->link, sender_has_flights(s, UINT64_MAX));
    } else if (!result.server_fault && result.postponed == 0) {    /* the connector has judged every record */
        conduit_reconnect(s->link, REJECTED_REST_MS);
    } else if (d->reconnect || !result.server_fault) {
        wait_for_server(s, true, d->error);
    } else if (on_trial && !is_settled(first) && elapsed_ms < s->link->place.timeout_ms) {    /* else it may be slowness */
        first->ends_connection = true;
        if (!probing)
            doubt_record(s, first, before, d->error);
        conduit_reconnect(s->link, REJECTED_REST_MS);
    } else {
        shrink_batch(s, on_trial);
    }
}

static void send_next(struct sender *s)
{
    if (sender_is_deposed(s) || is_stopping(s))    /* while it waited for these records, or for a confirmation */
        return;
    if (sender_choose_batch(s))
        deliver(s);
    else
        (void)sender_read_ahead(s, s->due_ms);
    if (s->has_unconfirmed &&
        (!s->link->handle || s->count == 0 || is_settled(&s->items[s->count - 1]))) /* one round trip for a window */
        sender_confirm(s);
    sender_commit(s);
    if (s->queue->replicated)    /* so that a takeover repeats one batch at most */
        sender_await_commit(s);
}

/* ---- life ---- */

static void find_fallbacks(struct sender *s)
{
    const struct conf_value *list = conduit_common(s->link)->fallback_actions;

    for (size_t i = 0; list && list->type == CONF_V_ARRAY && i < list->count && s->fallback_count < FALLBACKS_MAX;
         i++) {
        const struct conf_value *kind = conf_value_get(list->items[i], VIEW("kind"));
        const struct conf_value *type = conf_value_get(list->items[i], VIEW("type"));
        const struct conf_value *name = conf_value_get(list->items[i], VIEW("name"));
        char                    *id = NULL;

        if (conf_value_is_scalar(kind) && strcmp(kind->text, "republish") == 0)
            continue;    /* fallback.h */
        if (!conf_value_is_scalar(type) || !conf_value_is_scalar(name)) {
            log_error(
                NULL,
                "fallback_action_unknown action=%s reason=\"it has neither a type and a name nor kind = republish\"",
                s->sink->id);
            continue;
        }
        if (asprintf(&id, "%s:%s", type->text, name->text) < 0)
            abort();
        s->fallbacks[s->fallback_count++] = sink_of(view_of(id))->queue;
        free(id);
    }
}

static void open_woken(struct letter *l, void *owner)
{
    (void)owner;
    CONTAINER_OF(l, struct sender, wake)->waking = false;
}

static void open_wake(struct letter *l, void *owner)
{
    struct sender *s = CONTAINER_OF(l, struct sender, wake);

    (void)owner;
    queue_wake(s->queue);
    l->open = open_woken;
    mailbox_post(s->link->mailbox, l);
}

void sender_drop_window(struct sender *s)
{
    if (s->reading) {
        s->waking = true;
        s->wake.open = open_wake;
        cluster_post_state(sinks_cluster(), &s->wake);
    }
    while (s->reading || s->waking)
        conduit_wait(s->link, clock_monotonic_ms() + 1000);
    sender_forget_reasons(s, 0, s->count);
    s->has_read = s->lingered = false;
    s->count = s->at = 0;
    s->next = 0;
    sender_release_runs(s, UINT64_MAX);
}

void sender_leave_queue(struct sender *s)
{
    sender_cancel_flights(s, UINT64_MAX);
    sender_confirm(s);
    sender_commit(s);
    (void)sender_remove_settled(s);
    sender_await_commit(s);
    sender_drop_window(s);
    sender_forget_parking(s);
    s->abandoned = false;
    buffer_fini(&s->losses);
    s->done = 0;
    s->policy = (struct error_policy){ 0 };    /* it compares record numbers */
    sender_review_postponed(s);
    end_stall(s);
}

static struct sender *sender_new(struct conduit *l)
{
    struct sender *s = mem_zalloc(sizeof(*s));

    s->link = l;
    s->sink = l->owner;
    buffer_init(&s->read.runs);
    buffer_init(&s->commands);
    eval_begin(&s->eval, s->eval_error, sizeof(s->eval_error));
    s->eval.allowed = SIZE_MAX / 2;    /* batch_bytes bounds it, and a record must not fail because of its neighbours */
    s->delivery.eval = &s->eval;
    s->delivery.rule_id = l->id;
    s->delivery.quota = &l->quota;
    s->delivery.items = mem_zalloc(l->place.inflight * sizeof(*s->delivery.items));
    s->sent = mem_zalloc(l->place.inflight * sizeof(struct pending *));
    s->most = l->place.inflight;
    find_fallbacks(s);
    s->fallback = fallback_new(l);
    return s;
}

static void sender_free(struct sender *s)
{
    if (s->queue)
        sender_leave_queue(s);
    atomic_store(&s->sink->sending, false);
    fallback_free(s->fallback);
    key_map_fini(&s->waiting);
    key_map_fini(&s->due_parts);
    key_map_fini(&s->throttled_keys);
    free(s->held);
    free(s->items);
    free(s->sent);
    free(s->delivery.items);
    eval_end(&s->eval);
    buffer_fini(&s->commands);
    buffer_fini(&s->read.runs);
    free(s);
}

/* When a sender that waits for records runs again, unless one arrives. In a cluster it polls, because nothing wakes it when it
 * becomes the leader of a queue or has to hand one over. */
static uint64_t next_poll_ms(const struct sender *s)
{
    uint64_t now_ms = clock_monotonic_ms(), poll_ms = s->link->type->poll_ms ? s->link->type->poll_ms : 1000;

    if (sinks_broker()->record_asks || s->committing || atomic_load(&s->queue->waiting) > 0)
        return now_ms + poll_ms;
    return max_u64(now_ms + poll_ms, min_u64(conduit_check_due_ms(s->link), now_ms + SLEEP_MAX_MS));
}

/* As sender_step(), while the link is up. */
static uint64_t send_some(struct sender *s)
{
    uint64_t until_ms;
    bool     is_idle = s->reading;    /* the last step's read has brought nothing */

    if (sender_send_segment(s, &until_ms))
        return until_ms;
    if (s->at < s->count || sender_fill(s)) {
        send_next(s);
        return 0;
    }
    if (is_idle)
        conduit_check(s->link);
    return s->reading && s->link->handle ? next_poll_ms(s) : 0;
}

uint64_t sender_step(struct conduit *l)
{
    struct sender *s = l->sender = l->sender ? l->sender : sender_new(l);

    if (is_stopping(s)) {
        sender_free(s);
        l->sender = NULL;
        return TASK_ENDED;
    }
    if (!sender_choose_queue(s))
        return clock_monotonic_ms() + IDLE_MS;
    sender_commit_again(s);
    sender_obey_limits(s);
    sender_review_postponed(s);
    sender_review_window(s);
    if (s->at == s->count)
        end_stall(s);
    return conduit_up(l) ? send_some(s) : conduit_retry_ms(l);
}
