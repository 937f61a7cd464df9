/* sender.c - see sender.h. */
#include "bridge/delivery/sender.h"

#include <stdio.h>
#include <stdlib.h>

#include "bridge/delivery/fallback.h"
#include "bridge/queue/handover.h"
#include "bridge/sql/record.h"
#include "bridge/delivery/sender_parts.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "cluster/consensus/cluster.h"

enum {
    DOUBTED_MAX = 8,                       /* attempts at one that the server does not want */
    DOUBTED_REST_MS = 100,                 /* before the second; then twice as long each time, up to eight times */
    BREAKS_MAX = 5,                        /* connections that one record may end by itself */
    EVAL_MAX = 256 * 1024 * 1024,
};

/* ---- one batch ---- */

static void refuse(struct sender *s, struct pending *p, const char *why)
{
    p->outcome = DELIVERY_REFUSED;
    free(p->why);
    p->why = mem_strdup(why);
    sink_count(&s->sink->failed, 1);
    log_limited(LOG_WARN, NULL, "action_record_refused action=%s record=%llu attempts=%u reason=\"%s\"", s->sink->id,
                (unsigned long long)p->n, p->attempts, why);
    if (fallback_publish(s->fallback, p->record) && s->fallback_count == 0)
        p->outcome = DELIVERY_DONE;    /* somebody has it */
}

static void gather(struct sender *s)
{
    struct batch *d = &s->delivery;
    uint64_t      room = conduit_options(s->link)->batch_bytes;

    eval_again(&s->eval);
    d->count = 0;
    d->error[0] = '\0';
    d->wait_ms = 0;
    for (size_t i = s->at; i < s->count && d->count < s->most; i++) {
        struct pending       *p = &s->items[i];
        struct delivery_item *item = &d->items[d->count];

        if (is_settled(p))
            continue;
        if (d->count > 0 && p->record.len > room)
            break;
        room -= min_u64(room, p->record.len);
        *item = (struct delivery_item){ .n = p->n, .time_ms = p->time_ms };
        if (record_get(&s->eval, p->record, &item->key, &item->selected))
            s->sent[d->count++] = p;
        else
            refuse(s, p, "the record cannot be read");
        (void)eval_recover(&s->eval);
    }
}

/* The server answers, but does not want this one. Two of these without one that arrives between them are the server's
 * problem: then the second waits. */
static bool is_hopeless(struct sender *s, const struct pending *p)
{
    uint64_t successes = atomic_load(&s->sink->success);

    if ((p->attempts < DOUBTED_MAX && p->breaks < BREAKS_MAX) || (s->gave_one_up && successes == s->successes))
        return false;
    s->gave_one_up = true;
    s->successes = successes;
    return true;
}

/* Whether it is settled. */
static bool judge(struct sender *s, const struct delivery_item *item, struct pending *p)
{
    bool again = p->attempts++ > 0;

    if (!again)
        p->first_ms = clock_unix_ms();
    else
        sink_count(&s->sink->retried, 1);
    if (item->outcome == DELIVERY_DONE) {
        p->outcome = DELIVERY_DONE;
        sink_count(&s->sink->success, 1);
        if (again)
            sink_count(&s->sink->retried_success, 1);
    } else if (item->outcome == DELIVERY_REFUSED || (item->outcome == DELIVERY_DOUBTED && is_hopeless(s, p))) {
        refuse(s, p, item->why ? item->why : s->delivery.error);
        if (again)
            sink_count(&s->sink->retried_failed, 1);
    }
    return is_settled(p);
}

/* A connection that ends may be the fault of a record. Half as many go the next time, so that those beside it arrive and do
 * not come again and again; one that ends it alone, time after time, although the server has just answered, is given up. */
static void find_the_breaker(struct sender *s, uint64_t took_ms)
{
    struct batch   *d = &s->delivery;
    struct pending *p = s->sent[0];
    bool            alone = s->most == 1 && s->broke;
    bool            ended = took_ms < s->link->place.timeout_ms;    /* else it may be slowness */
    uint64_t        rest_ms = alone ? 0 : DOUBTED_REST_MS;          /* 0: as the back-off says */

    s->most = max_size(d->count / 2, 1);
    s->broke = true;
    if (alone && ended && !is_settled(p)) {
        rest_ms = (uint64_t)DOUBTED_REST_MS << min_u32(p->breaks, 3);
        if (++p->breaks >= BREAKS_MAX && is_hopeless(s, p))
            refuse(s, p, d->error);
    }
    conduit_failed(s->link, true, rest_ms, d->error);
}

/* Before one that may be the breaker goes alone: does the server answer at all? */
static bool answers(struct sender *s)
{
    char error[200] = "";

    if (s->most > 1 || !s->broke || s->link->type->check(s->link->handle, error, sizeof(error)))
        return true;
    conduit_failed(s->link, true, 0, error);
    return false;
}

static void deliver(struct sender *s)
{
    struct batch            *d = &s->delivery;
    const struct delivery_item *waits = NULL;
    uint32_t                    doubted = UINT32_MAX;    /* fewest attempts at one, if the server has spoken of all */
    size_t                      untried = 0;
    uint64_t                    began_ms = clock_monotonic_ms();
    bool                        alive;

    if (!answers(s))
        return;
    gather(s);
    if (d->count == 0)
        return;
    atomic_store(&s->sink->inflight, (unsigned)d->count);
    alive = s->link->type->send(s->link->handle, d);
    atomic_store(&s->sink->inflight, 0);
    for (size_t i = 0; i < d->count; i++) {
        if (alive && d->items[i].outcome == DELIVERY_AGAIN && !d->items[i].why) {
            untried++;    /* one before it waits, and keeps it back */
            continue;
        }
        if (judge(s, &d->items[i], s->sent[i]))
            continue;
        waits = waits ? waits : &d->items[i];
        doubted = d->items[i].outcome == DELIVERY_DOUBTED ? min_u32(doubted, s->sent[i]->attempts) : 0;
    }
    if (is_stopping(s))
        return;
    if (!alive) {
        find_the_breaker(s, clock_monotonic_ms() - began_ms);
        return;
    }
    s->most = min_size(2 * s->most, s->link->place.inflight);
    s->broke = false;
    if (untried == d->count)
        conduit_failed(s->link, false, d->wait_ms, d->error);
    else if (!waits)
        conduit_worked(s->link);
    else if (doubted > 0)
        conduit_pause(s->link, (uint64_t)DOUBTED_REST_MS << min_u32(doubted, 3));
    else
        conduit_failed(s->link, false, d->wait_ms, waits->why ? waits->why : d->error);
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

static void open_wake(struct letter *l, void *owner)
{
    (void)owner;
    queue_wake(CONTAINER_OF(l, struct sender, wake)->sink->queue);
}

/* Nothing of ours is left with others. What was not settled is read again. */
static void finish(struct sender *s)
{
    sender_commit(s);
    sender_await_commit(s);
    if (s->reading) {
        s->wake.open = open_wake;
        cluster_post_state(sinks_cluster(), &s->wake);
    }
    while (s->reading)
        conduit_wait(s->link, clock_monotonic_ms() + 1000);
    sender_forget_reasons(s, 0, s->count);
    s->has_read = s->lingered = false;
    s->count = s->at = 0;
    s->next = 0;
}

/* Another node gets what waits. */
static void stand_aside(struct sender *s)
{
    finish(s);
    atomic_store(&s->sink->sending, false);
    while (handover_is_on() && !is_stopping(s))
        conduit_wait(s->link, clock_monotonic_ms() + 1000);
    atomic_store(&s->sink->sending, true);    /* before the next look whether it is on */
}

void sender_run(struct conduit *l)
{
    struct sender *s = mem_zalloc(sizeof(*s));

    s->link = l;
    s->sink = l->owner;
    buffer_init(&s->read.runs);
    buffer_init(&s->commands);
    eval_begin(&s->eval, s->eval_error, sizeof(s->eval_error));
    s->eval.allowed = EVAL_MAX;
    s->eval.says_undefined = true;
    s->delivery.eval = &s->eval;
    s->delivery.rule_id = l->id;
    s->delivery.items = mem_zalloc(l->place.inflight * sizeof(*s->delivery.items));
    s->sent = mem_zalloc(l->place.inflight * sizeof(struct pending *));
    s->most = l->place.inflight;
    find_fallbacks(s);
    s->fallback = fallback_new(l);
    atomic_store(&s->sink->sending, true);
    while (!is_stopping(s)) {
        if (handover_is_on()) {
            stand_aside(s);
            continue;
        }
        sender_commit_again(s);
        sender_obey_limits(s);
        if (!conduit_up(l)) {
            conduit_rest(l);
        } else if (s->at < s->count || sender_fill(s)) {
            deliver(s);
            sender_commit(s);
        } else {
            conduit_check(l);
        }
    }
    finish(s);
    atomic_store(&s->sink->sending, false);
    fallback_free(s->fallback);
    free(s->items);
    free(s->sent);
    free(s->delivery.items);
    eval_end(&s->eval);
    buffer_fini(&s->commands);
    buffer_fini(&s->read.runs);
    free(s);
}
