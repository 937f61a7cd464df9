/* rule_slow.c - see rule_slow.h. */
#include "bridge/rules/rule_slow.h"

#include <stdio.h>
#include <stdlib.h>

#include "bridge/queue/exactly_once.h"
#include "bridge/queue/markers.h"
#include "bridge/queue/shared_members.h"
#include "bridge/rules/action_command.h"
#include "bridge/rules/record_budget.h"
#include "bridge/rules/rule_parts.h"
#include "bridge/rules/rule_watch.h"
#include "bridge/rules/stateful/rule_input.h"
#include "bridge/sql/record.h"
#include "bridge/sql/schema/schema.h"
#include "bridge/sql/schema/sparkplug_birth.h"
#include "bridge/sql/sql_parts.h"
#include "broker/core/broker.h"
#include "broker/core/hook.h"
#include "broker/core/receipts/hold.h"
#include "broker/core/worker.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/metrics.h"
#include "broker/lib/base/table.h"
#include "broker/lib/base/thread_pool.h"
#include "broker/lib/mqtt/message.h"

#define RESULTS_MAX min_u64(64 * MIB, record_budget_bytes())   /* of one evaluation */

/* One evaluation. */
struct slow_run {
    struct job          job;
    struct slow_run    *next;        /* in its line */
    struct line        *line;        /* NULL: its worker has ended */
    struct worker      *worker;
    struct rule_set    *set;         /* one reference */
    const struct rule  *rule;
    struct hold        *hold;        /* joined; NULL: nobody waits for it */
    struct publication *publication; /* one reference; or NULL */
    struct rule_causes  causes;      /* copies, but for the last */
    bool                telling;     /* rule_watch.h */
    enum event_type     type;
    uint8_t             skip;        /* as in rule_event */
    struct result_identity identity;
    struct record_source source;
    struct rule_replay *replay;      /* a copy; or NULL */
    struct rule_event_retry retry;
    struct command_cause *cause;     /* or NULL */
    char               *key;
    struct buffer       event;       /* its columns, as record.h has them */
    size_t              bytes;
    bool                has_own_birth; /* as in rule_event */
    struct sparkplug_index *birth;   /* one reference */
    /* what comes of it */
    struct buffer       results;     /* { len4 record } */
    struct gathered_record rows;     /* of a rule with state, in place of results */
    enum sql_outcome    outcome;
    char                error[200];
};

/* Of one publisher; the first has been given to the pool. */
struct line {
    struct table_item item;
    struct slow_run  *first, **end;
    char             *key;
};

static struct thread_pool *pool;    /* main's; workers see what was there when they got the rules */
static atomic_uint         waiting;
static atomic_size_t       waiting_bytes;
static atomic_bool         full;

static _Thread_local struct table lines;    /* a worker's */

/* ---- how much there is ---- */

bool slow_rules_are_full(void)
{
    return atomic_load_explicit(&full, memory_order_relaxed);
}

static void weigh(void)
{
    bool is = atomic_load(&waiting) >= SLOW_FULL_RUNS || atomic_load(&waiting_bytes) >= SLOW_FULL_BYTES;

    atomic_store(&full, is);
}

static bool has_room(void)
{
    return atomic_load(&waiting) < 2 * SLOW_FULL_RUNS && atomic_load(&waiting_bytes) < 2 * (size_t)SLOW_FULL_BYTES;
}

static void enter(struct slow_run *r)
{
    r->bytes = sizeof(*r) + buffer_len(&r->event);
    (void)atomic_fetch_add(&waiting, 1);
    (void)atomic_fetch_add(&waiting_bytes, r->bytes);
    metric_inc(METRIC_RULES_SLOW);
    metric_inc(METRIC_RULES_SLOW_COUNT);
    weigh();
}

static void leave(const struct slow_run *r)
{
    (void)atomic_fetch_sub(&waiting, 1);
    (void)atomic_fetch_sub(&waiting_bytes, r->bytes);
    metric_dec(METRIC_RULES_SLOW_COUNT);
    weigh();
}

/* ---- on a thread of the pool ---- */

static void keep(void *arg, struct eval *e, const struct value *selected)
{
    struct slow_run *r = arg;
    size_t           before = buffer_len(&r->results);

    (void)e;
    if (before >= RESULTS_MAX)
        return;
    put_le(&r->results, 0, 4);
    if (record_put(&r->results, VIEW(""), selected))
        (void)le_put((uint8_t *)r->results.data + r->results.start + before, buffer_len(&r->results) - before - 4, 4);
    else
        r->results.end = r->results.start + before;
}

static struct rule_event event_of(const struct slow_run *r)
{
    return (struct rule_event){ .type = r->type,
                                .node = r->worker->broker->node_name,
                                .source = view_of(r->key),
                                .record = buffer_len(&r->event) ? buffer_view(&r->event) : VIEW_NONE,
                                .has_own_birth = r->has_own_birth,
                                .birth = r->birth,
                                .replay = r->replay,
                                .retry = r->retry,
                                .cause = r->cause,
                                .identity = r->identity,
                                .rule_id = r->rule->id };
}

static void evaluate(struct job *j)
{
    struct slow_run  *r = CONTAINER_OF(j, struct slow_run, job);
    struct rule_event event = event_of(r);
    struct sql_input  in = { rule_event_column, rule_event_all, &event };
    struct eval       e;

    qsbr_register();
    schemas_hold();
    eval_begin(&e, r->error, sizeof(r->error));
    e.allowed = EVAL_BYTES + 16 * buffer_len(&r->event);
    if (r->rule->input)
        r->outcome = sql_gather(r->rule->sql, &e, &in, &r->rows.gathered);
    else
        r->outcome = sql_run(r->rule->sql, &e, &in, keep, r);
    if (buffer_len(&r->results) >= RESULTS_MAX) {
        r->outcome = SQL_FAILED;
        buffer_clear(&r->results);
        (void)snprintf(r->error, sizeof(r->error), "its results have more than %llu MB",
                       (unsigned long long)(RESULTS_MAX / MIB));
    }
    eval_end(&e);
    schemas_release();
    qsbr_unregister();
}

/* ---- back on the worker ---- */

static void run_free(struct slow_run *r)
{
    leave(r);
    for (unsigned i = 0; i + 1 < r->causes.count; i++)
        free((char *)(uintptr_t)r->causes.ids[i]);
    buffer_fini(&r->event);
    buffer_fini(&r->rows.bytes);
    buffer_fini(&r->results);
    sparkplug_index_unref(r->birth);
    publication_unref(r->publication);
    rule_set_unref(r->set);
    free(r->replay);
    free(r->cause);
    free(r->key);
    free(r);
}

/* What was selected, to the actions, as if it had just been. */
static void act(struct slow_run *r)
{
    struct rule_event event = event_of(r);
    struct rule_pass  p = { r->worker, r->rule, &event };
    struct cursor     c = cursor_of(buffer_view(&r->results));
    size_t            allowed = EVAL_BYTES + 16 * buffer_len(&r->event);
    struct eval      *e = rule_resume(&r->causes, allowed);
    struct value      selected;
    struct view       unused;
    struct result_series series;
    struct eval       first; /* has the result that the series borrows */
    char              no_error[8];

    event.skip = r->skip;
    result_series_init(&series);
    event.series = &series;
    eval_begin(&first, no_error, sizeof(no_error));
    first.allowed = allowed;
    while (cursor_left(&c) > 0) {
        eval_again(e);
        if (event.results == 0)
            eval_again(&first);
        sql_apply_dialect(e);
        if (record_get(event.results == 0 ? &first : e, read_le_view(&c, 4), &unused, &selected))
            rule_act(&p, e, &selected);
        else
            rule_settle(&p, SQL_FAILED, "a result is too large");
    }
    event.series = NULL;
    result_series_fini(&series);
    eval_end(&first);
    if (r->rule->input)
        rule_input_end(&p, &r->rows, r->outcome, r->error);
    else
        rule_settle(&p, r->outcome, r->error);
    rule_rest();
}

static void post_first(struct line *l);

static void finish(struct letter *letter, void *owner)
{
    struct slow_run *r = CONTAINER_OF(CONTAINER_OF(letter, struct job, letter), struct slow_run, job);
    struct worker   *w = owner;
    struct line     *l = r->line;

    if (!l) {
        run_free(r);
        return;
    }
    l->first = r->next;
    post_first(l);
    if (r->hold)
        hold_resume(w, r->hold);
    rule_watch_set_telling(r->telling);
    (void)publication_switch(r->publication);
    current_source = r->source;
    act(r);
    current_source = (struct record_source){ .id = 0 };
    (void)publication_switch(NULL);
    rule_watch_set_telling(false);
    if (r->hold) {
        (void)hold_close(w);
        hold_leave(r->hold, true);
    }
    run_free(r);
}

/* ---- lines ---- */

static void line_free(struct line *l)
{
    free(l->key);
    free(l);
}

/* To the pool; a line without anybody goes. */
static void post_first(struct line *l)
{
    bool taken;

    if (!l->first) {
        table_remove(&lines, &l->item);
        line_free(l);
        return;
    }
    taken = thread_pool_post(pool, &l->first->job);
    assert(taken);    /* it ends after the workers, and has room for all that may wait */
    (void)taken;
}

static bool is_line_of(const struct table_item *item, const void *key)
{
    return strcmp(CONTAINER_OF(item, const struct line, item)->key, key) == 0;
}

static void stand_in_line(struct slow_run *r)
{
    uint64_t           hash = hash_view(view_of(r->key));
    struct table_item *item = table_find(&lines, hash, is_line_of, r->key);
    struct line       *l = item ? CONTAINER_OF(item, struct line, item) : mem_zalloc(sizeof(*l));

    r->line = l;
    if (item) {
        *l->end = r;
        l->end = &r->next;
        return;
    }
    l->key = mem_strdup(r->key);
    l->first = r;
    l->end = &r->next;
    table_add(&lines, &l->item, hash);
    post_first(l);
}

/* The first is with the pool, which gives it back to nobody. */
static void abandon(struct table_item *item)
{
    struct line *l = CONTAINER_OF(item, struct line, item);

    for (struct slow_run *r = l->first, *next; r; r = next) {
        next = r->next;
        r->line = NULL;
        metric_inc(METRIC_RULES_SLOW_DROPPED);
        if (r->hold)
            hold_leave(r->hold, false);
        if (r != l->first)
            run_free(r);
    }
    line_free(l);
}

void slow_rules_worker_stopped(void)
{
    table_drain(&lines, abandon);
}

/* ---- from the worker ---- */

static struct slow_run *run_new(const struct rule_set *set, const struct rule_pass *p, const struct rule_causes *causes)
{
    struct slow_run *r = mem_zalloc(sizeof(*r));

    r->job = (struct job){ .letter.open = finish, .home = &p->worker->mailbox, .run = evaluate };
    r->worker = p->worker;
    r->set = rule_set_ref(set);
    r->rule = p->rule;
    r->type = p->event->type;
    r->skip = p->event->skip;
    r->identity = p->event->identity;
    r->source = current_source;
    r->key = mem_strndup(rule_event_key(p->event));
    if (p->event->replay)
        r->replay = memcpy(mem_alloc(p->event->replay->size), p->event->replay, p->event->replay->size);
    r->telling = rule_watch_is_telling();
    r->causes = *causes;
    for (unsigned i = 0; i + 1 < causes->count; i++)    /* of another set, perhaps */
        r->causes.ids[i] = mem_strdup(causes->ids[i]);
    r->has_own_birth = p->event->message || p->event->has_own_birth;
    r->birth = rule_event_birth(p->event);    /* the next one may arrive before the evaluation begins */
    r->retry = p->event->retry;
    if (p->rule->commands && !p->rule->input) {
        r->cause = mem_alloc(sizeof(*r->cause));
        *r->cause = command_cause_of(p->event);
    }
    buffer_init(&r->event);
    buffer_init(&r->results);
    return r;
}

static void begin(struct slow_run *r, const struct rule_pass *p, const char *problem)
{
    bool room = r->skip == SKIP_FULL_QUEUES ? !slow_rules_are_full() : has_room();

    enter(r);
    if (room && !problem) {
        r->hold = hold_join(p->worker);
        r->publication = publication_ref_current();
        stand_in_line(r);
        return;
    }
    metric_inc(METRIC_RULES_SLOW_DROPPED);
    rule_settle(p, SQL_FAILED, problem ? problem : "too many evaluations wait");
    run_free(r);
}

void rule_run_aside(const struct rule_set *set, const struct rule_pass *p, struct eval *e,
                    const struct rule_causes *causes, const struct gathered_record *begun)
{
    struct slow_run *r = run_new(set, p, causes);
    bool             kept = rule_event_keep(e, p->event, view_of(r->key), &r->event);

    if (begun) {
        buffer_append_view(&r->rows.bytes, buffer_view(&begun->bytes));
        r->rows.gathered = begun->gathered;
        r->rows.gathered.rows = &r->rows.bytes;
    }
    begin(r, p, kept ? NULL : e->error);
}

/* ---- life ---- */

void slow_rules_open(void)
{
    const struct thread_pool_options options = { "slow-rules", SLOW_THREADS, 3 * SLOW_FULL_RUNS, NULL };    /* workers may pass has_room() together */

    if (!pool)
        pool = thread_pool_new(&options);
}

void slow_rules_close(void)
{
    thread_pool_free(pool);
    pool = NULL;
}
