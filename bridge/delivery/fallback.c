/* fallback.c - see fallback.h. */
#include "bridge/delivery/fallback.h"

#include <stdlib.h>

#include "bridge/delivery/conduit.h"
#include "bridge/queue/sink.h"
#include "bridge/rules/action.h"
#include "bridge/sql/record.h"
#include "broker/core/broker.h"
#include "broker/core/hold.h"
#include "broker/core/worker.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"

enum { ACTIONS_MAX = 8 };

struct fallback {
    struct letter   letter;     /* there and back */
    struct conduit *link;
    struct worker  *worker;
    struct action  *actions[ACTIONS_MAX];
    size_t          count;
    struct view     record;
    struct eval     eval;
    char            error[200];
    bool            away;
    bool            published, stored;
};

struct fallback *fallback_new(struct conduit *l)
{
    const struct conf_value *list = conduit_common(l)->fallback_actions;
    const struct broker     *b = sinks_broker();
    struct fallback         *f = mem_zalloc(sizeof(*f));
    char                     error[200];

    for (size_t i = 0; list && list->type == CONF_V_ARRAY && i < list->count && f->count < ACTIONS_MAX; i++) {
        const struct conf_value *kind = conf_value_get(list->items[i], VIEW("kind"));

        if (!conf_value_is_scalar(kind) || strcmp(kind->text, "republish") != 0)
            continue;
        f->actions[f->count++] = action_new(list->items[i], error, sizeof(error));
        if (error[0])
            log_error(NULL, "fallback_action_wrong action=%s reason=\"%s\"", l->id, error);
    }
    if (f->count == 0) {
        free(f);
        return NULL;
    }
    f->link = l;
    f->worker = b->workers[hash_view(view_of(l->id)) % b->worker_count];
    eval_begin(&f->eval, f->error, sizeof(f->error));
    return f;
}

void fallback_free(struct fallback *f)
{
    if (!f)
        return;
    for (size_t i = 0; i < f->count; i++)
        action_free(f->actions[i]);
    eval_end(&f->eval);
    free(f);
}

/* ---- on the worker ---- */

static void open_back(struct letter *l, void *owner)
{
    (void)owner;
    CONTAINER_OF(l, struct fallback, letter)->away = false;
}

static void on_held(void *arg, bool stored)
{
    struct fallback *f = arg;

    f->stored = stored;
    f->letter.open = open_back;
    mailbox_post(f->link->mailbox, &f->letter);
}

static void publish(struct fallback *f, struct worker *w)
{
    struct value       selected;
    struct action_call call = { .worker = w, .eval = &f->eval, .selected = &selected, .rule_id = f->link->id };

    eval_again(&f->eval);
    if (!record_get(&f->eval, f->record, &call.key, &selected))
        return;
    for (size_t i = 0; i < f->count; i++) {
        if (action_run(f->actions[i], &call) == ACTION_DONE)
            f->published = true;
        else
            log_limited(LOG_WARN, NULL, "fallback_failed action=%s reason=\"%s\"", f->link->id, f->error);
        (void)eval_recover(&f->eval);
    }
}

static void open_on_worker(struct letter *l, void *owner)
{
    struct fallback *f = CONTAINER_OF(l, struct fallback, letter);
    struct worker   *w = owner;
    struct hold     *h;

    hold_open(w);
    publish(f, w);
    h = hold_close(w);
    if (h)
        hold_then(h, on_held, f);
    else
        on_held(f, true);
}

/* ---- on the link's thread ---- */

bool fallback_publish(struct fallback *f, struct view record)
{
    if (!f)
        return false;
    f->record = record;
    f->published = f->stored = false;
    f->away = true;
    f->letter.open = open_on_worker;
    mailbox_post(&f->worker->mailbox, &f->letter);
    while (f->away)
        conduit_wait(f->link, clock_monotonic_ms() + 1000);
    return f->published && f->stored;
}
