/* integration_admin.c - what operators do with connectors, actions and sources: try, start, look at what failed. */
#include <stdio.h>
#include <stdlib.h>

#include "bridge/bridge.h"
#include "bridge/integration.h"
#include "bridge/queue/dead_letters.h"
#include "bridge/queue/errand.h"
#include "bridge/queue/queue_move.h"
#include "bridge/queue/replication.h"
#include "bridge/rules/rule_retry.h"
#include "bridge/rules/trial.h"
#include "bridge/sql/record.h"
#include "broker/core/broker.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/text/unicode.h"
#include "broker/lib/expr/json_text.h"

/* ---- settings ---- */

void bridge_check_parts(struct conf *conf, bridge_wrong_fn *wrong, void *arg)
{
    integration_check(conf, wrong, arg);
}

enum status bridge_probe(struct conf *conf, const char *node, enum bridge_part part, const char *type, const char *name,
                         char *error, size_t size)
{
    const struct conf_value *const roots[] = { conf->connectors, conf->actions, conf->sources };
    struct buffer                  why;
    struct conduit                *l;
    enum status                    st = ST_INVALID;

    buffer_init(&why);
    l = conduit_new((enum conduit_role)part, type, name,
                    conf_value_get(conf_value_get(roots[part], view_of(type)), view_of(name)), conf, node, &why);
    if (l)
        st = conduit_probe(l, &trials_have_ended, error, size);
    else
        (void)snprintf(error, size, "%.*s", VIEW_ARG(buffer_view(&why)));
    conduit_free(l);
    buffer_fini(&why);
    return st;
}

bool bridge_start_part(enum bridge_part part, struct view id)
{
    const struct integration_entry *e = integration_find((enum conduit_role)part, id);

    if (e && e->link)
        conduit_hurry(e->link);
    return e != NULL;
}

/* ---- records that failed ---- */

enum { LISTED_BYTES = 4 * MIB };

static json_t *record_json(struct eval *eval, struct view record)
{
    struct value v;
    struct view  key;
    json_t      *j = NULL;

    eval_again(eval);
    text_begin(eval);
    if (record_get(eval, record, &key, &v) && text_add_json(eval, &v))
        j = json_text_read(buffer_view(&eval->text), JSON_DECODE_ANY | JSON_TEXT_KEEP_NUMBERS, NULL);
    return j ? j : json_null();
}

static json_t *failure_json(struct eval *eval, const struct queue_failure *f)
{
    char   *reason = mem_strndup(f->reason);
    json_t *row;

    unicode_repair(reason);
    row = json_pack("{s:I, s:I, s:I, s:i, s:o, s:o}", "id", (json_int_t)f->n, "first_at", (json_int_t)f->first_ms,
                    "last_at", (json_int_t)f->last_ms, "attempts", (int)f->attempts, "reason", json_string(reason),
                    "record", record_json(eval, f->record));
    free(reason);
    return row;
}

json_t *bridge_failed_records(struct view action, uint64_t from, unsigned limit)
{
    struct dead_letter_page page = { .max_count = limit, .max_bytes = LISTED_BYTES };
    struct sink            *s = sink_find(action);
    struct queue           *led;
    struct queue_failure    f;
    struct eval             eval;
    char                    error[100];
    json_t                 *rows;

    if (!s || !s->queue)    /* a rule may have failed only on other nodes */
        return queue_is_of_failed_inputs(action) ? json_pack("{s:[]}", "data") : NULL;
    dead_letters_read(s->queue, from, &page);
    if ((led = sink_led_queue(s)) != NULL)
        dead_letters_read(led, from, &page);
    rows = json_array();
    eval_begin(&eval, error, sizeof(error));
    eval.allowed = 64 * MIB;
    for (struct cursor c = cursor_of(buffer_view(&page.rows)); dead_letters_next(&c, &f);)
        (void)json_array_append_new(rows, failure_json(&eval, &f));
    eval_end(&eval);
    buffer_fini(&page.rows);
    return json_pack("{s:o, s:o*}", "data", rows, "truncated", page.is_truncated ? json_true() : NULL);
}

/* Returns the answer's value; 0 without a queue or an answer. */
static uint64_t run_command(const struct broker *b, errand_fn *put, const struct queue *q, uint64_t n)
{
    uint64_t value = 0;

    return q && errand_run(b, put, q, n, &value) == ST_OK ? value : 0;
}

/* An empty one gets no commands: during a rolling upgrade, other replicas would not understand them. */
static const struct queue *used_replica(struct sink *s)
{
    const struct queue *q = sink_led_queue(s);

    return q && atomic_load(&q->waiting) + atomic_load(&q->failed) > 0 ? q : NULL;
}

/* For a command that any node may propose; NULL: this one must not. */
static const struct queue *replicated_queue(struct sink *s)
{
    return atomic_load(&s->replicates) ? &s->address : used_replica(s);
}

/* n: a dead letter of this node or of the replicated queue. 0: all that this node lists. */
static uint64_t run_on_queues(const struct broker *b, errand_fn *put, struct view action, uint64_t n)
{
    struct sink *s = sink_find(action);

    if (!s || !s->queue)
        return 0;
    if (n >= QUEUE_FIRST_REPLICATED_FAILURE)
        return run_command(b, put, replicated_queue(s), n);
    if (n > 0)
        return run_command(b, put, s->queue, n);
    return run_command(b, put, s->queue, 0) + run_command(b, put, used_replica(s), 0);
}

struct retry_outcome bridge_retry_failed(const struct broker *b, struct view action, uint64_t n)
{
    struct sink  *s = sink_find(action);
    struct queue *led;

    if (queue_is_of_failed_inputs(action))    /* a part of a path ends with a NUL */
        return rule_retry(b, action.p + strlen(QUEUE_OF_FAILED_INPUTS), n);
    if (n > 0 || !s || !s->queue)
        return (struct retry_outcome){ .count = run_on_queues(b, queue_put_retry, action, n) };
    led = sink_led_queue(s);
    return (struct retry_outcome){ .count = dead_letters_retry_all(b, s->queue) + (led ? dead_letters_retry_all(b, led) : 0) };
}

uint64_t bridge_purge_failed(const struct broker *b, struct view action, uint64_t n)
{
    return run_on_queues(b, queue_put_purge, action, n);
}

/* ---- whole queues ---- */

static void put_forget(struct buffer *out, const struct queue *q, uint64_t n)
{
    (void)n;
    queue_put_forget(out, q);
}

enum status bridge_forget_action(const struct broker *b, struct view action, uint64_t *count)
{
    struct sink        *s = sink_find(action);
    const struct queue *replicated;
    uint64_t            local_count = 0, replicated_count = 0;
    enum status         st;

    if (!s || !s->queue)
        return ST_OK;
    st = errand_run(b, put_forget, s->queue, 0, &local_count);
    replicated = replicated_queue(s);
    if (st == ST_OK && replicated)
        st = errand_run(b, put_forget, replicated, 0, &replicated_count);
    *count += local_count + replicated_count;
    if (local_count + replicated_count > 0)
        log_warn(NULL, "action_queue_discarded action=%s count=%llu", s->id,
                 (unsigned long long)local_count + replicated_count);
    return st;
}

bool bridge_has_action(struct view action)
{
    const struct sink *s = sink_find(action);

    return s && atomic_load(&s->is_known);
}

static void add_if_orphaned(void *rows, struct sink *s)
{
    struct sink_backlog b;

    if (!sink_is_orphaned(s))
        return;
    b = sink_backlog(s);
    (void)json_array_append_new(rows, json_pack("{s:s, s:I, s:I, s:I, s:I}", "id", s->id, "queuing", (json_int_t)b.waiting,
                                                "queuing_bytes", (json_int_t)b.bytes, "failed_records", (json_int_t)b.failed,
                                                "backlog_age_ms", (json_int_t)bridge_action_backlog_ms(view_of(s->id))));
}

json_t *bridge_orphaned_queues(void)
{
    json_t *rows = json_array();

    replication_find_queues();    /* this node may have begun to lead them just now */
    sinks_each(add_if_orphaned, rows);
    return rows;
}

static void add_if_failed_inputs(void *rows, struct sink *s)
{
    if (s->queue && queue_is_of_failed_inputs(view_of(s->id)))
        (void)json_array_append_new(rows, json_pack("{s:s, s:I, s:I}", "id", s->id, "count", (json_int_t)s->queue->failed,
                                                    "bytes", (json_int_t)s->queue->failed_bytes));
}

json_t *bridge_failed_inputs(void)
{
    json_t *rows = json_array();

    sinks_each(add_if_failed_inputs, rows);
    return rows;
}

enum status bridge_move_queue(struct broker *b, struct view action, struct view to, uint64_t *moved, uint64_t *left)
{
    struct sink        *from = sink_find(action);
    struct sink_backlog rest;
    enum status         st;

    *moved = *left = 0;
    if (!from || !sink_is_orphaned(from))
        return ST_OK;
    st = bridge_has_action(to) ? queue_move(b, from, sink_find(to), moved) : ST_NOT_FOUND;
    rest = sink_backlog(from);
    *left = rest.waiting + rest.failed;
    if (*moved > 0)
        log_info(NULL, "action_queue_moved action=%s to=%.*s count=%llu", from->id, VIEW_ARG(to),
                 (unsigned long long)*moved);
    return st;
}

bool bridge_reset_action(struct view action)
{
    struct sink *s = sink_find(action);

    if (!s)
        return false;
#define COUNTER(name) atomic_store(&s->name, 0);
    SINK_COUNTERS(COUNTER)
#undef COUNTER
    pace_reset(&s->pace);
    return true;
}
