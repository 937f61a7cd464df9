/* rule.c - compiling rules, and finding those an event is for. */
#include <ctype.h>
#include <stdlib.h>

#include "bridge/rules/action.h"
#include "bridge/rules/feeds/feed_markers.h"
#include "bridge/rules/feeds/feeds.h"
#include "bridge/rules/rule_index.h"
#include "bridge/rules/rule_loss.h"
#include "bridge/rules/rule_memo.h"
#include "bridge/rules/rule_parts.h"
#include "bridge/rules/rule_slow.h"
#include "bridge/rules/stateful/owners.h"
#include "bridge/rules/stateful/rule_input.h"
#include "bridge/sql/jq_pool.h"
#include "broker/core/routing/stamping.h"
#include "broker/core/worker.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/qsbr.h"
#include "broker/lib/mqtt/message.h"
#include "conf/settings/conf.h"

enum { SCANS_MAX = 4 };    /* searches that cost less than sorting */

static _Atomic(struct rule_set *) current;
static uint64_t                   sets_made;    /* thread: main */

/* ---- what a rule keeps through a reload ---- */

static int order_of_ids(const void *a, const void *b)
{
    return strcmp((*(const struct rule *const *)a)->id, (*(const struct rule *const *)b)->id);
}

/* The rules in force. After a change of one rule, the others keep their order, and need no search. */
struct previous {
    const struct rule_set *set;       /* NULL: there are none */
    size_t                 next;      /* behind the running rule that was found last */
    const struct rule    **sorted;    /* by identifier; NULL until a search needs them */
    unsigned               scans;
};

static const struct rule *scan_previous(const struct rule_set *set, const char *id)
{
    for (size_t i = 0; i < set->all_count; i++) {
        if (strcmp(set->rules[i].id, id) == 0)
            return &set->rules[i];
    }
    return NULL;
}

static const struct rule *search_previous(struct previous *p, const char *id)
{
    const struct rule        *key = &(struct rule){ .id = id };
    const struct rule *const *found;

    if (p->scans++ < SCANS_MAX)
        return scan_previous(p->set, id);
    if (!p->sorted) {
        p->sorted = mem_alloc((p->set->all_count + 1) * sizeof(*p->sorted));
        for (size_t i = 0; i < p->set->all_count; i++)
            p->sorted[i] = &p->set->rules[i];
        qsort(p->sorted, p->set->all_count, sizeof(*p->sorted), order_of_ids);
    }
    found = bsearch(&key, p->sorted, p->set->all_count, sizeof(*p->sorted), order_of_ids);
    return found ? *found : NULL;
}

static const struct rule *previous_find(struct previous *p, const char *id)
{
    const struct rule *found;

    if (!p->set)
        return NULL;
    found =
        p->next < p->set->count && p->set->rules[p->next].id == id ? &p->set->rules[p->next] : search_previous(p, id);
    if (found && found < p->set->rules + p->set->count)
        p->next = (size_t)(found - p->set->rules) + 1;
    return found;
}

/* With the same text, a rule keeps its compiled statement. `old` may be NULL. False: the statement is invalid, which is logged. */
static bool load_statement(struct rule *r, const struct rule *old, const struct conf_rule *c)
{
    char error[300];

    if (old && old->sql && (old->text == c->sql || strcmp(old->text, c->sql) == 0)) {
        r->sql = sql_ref(old->sql);
    } else if (sql_parse(view_of(c->sql), error, sizeof(error), &r->sql) != ST_OK) {
        log_error(NULL, "rule_invalid rule=%s reason=\"%s\"", c->id, error);
        return false;
    }
    r->text = c->sql;
    return true;
}

static void load_input(struct rule_set *set, struct rule *r, const struct rule *old)
{
    bool is_same = old && old->input && sql_shape(old->sql) == sql_shape(r->sql);

    r->input = is_same ? rule_input_ref(old->input) : rule_input_new(r->id);
    rule_input_set_limit(r->input, set->conf->rule_engine.max_input_backlog);
    set->stateful = mem_realloc(set->stateful, (set->stateful_count + 1) * sizeof(struct rule *));
    set->stateful[set->stateful_count++] = r;
    rule_owners_open();
}

/* ---- loading ---- */

/* `same`: the rule in force, if both snapshots share its settings; else NULL. */
static void load_actions(struct rule *r, const struct conf_value *list, const struct rule *same)
{
    char error[200];

    r->action_count = list && list->type == CONF_V_ARRAY ? list->count : 0;
    r->actions = mem_zalloc(max_size(r->action_count, 1) * sizeof(*r->actions));
    for (size_t i = 0; i < r->action_count; i++) {
        if (same) {
            r->actions[i] = action_ref(same->actions[i]);
            continue;
        }
        r->actions[i] = action_new(list->items[i], error, sizeof(error));
        if (error[0])
            log_error(NULL, "rule_action_out_of_service rule=%s line=%u reason=\"%s\"", r->id, list->items[i]->line,
                      error);
    }
}

static void find_commands(struct rule *r)
{
    for (size_t i = 0; i < r->action_count; i++) {
        uint64_t expiry_ms = 0;

        r->commands |= action_commands(r->actions[i], &expiry_ms);
        r->command_expiry_ms = max_u64(r->command_expiry_ms, expiry_ms);
    }
}

/* Where a rule looks: topics into the index, events into a flag. */
static void select_from(struct rule_set *set, struct rule *r)
{
    for (size_t i = 0; i < sql_from_count(r->sql); i++) {
        struct view from = sql_from(r->sql, i);
        bool        known = false;

        if (rule_from_is_topic(from)) {
            if (topic_filter_valid(from))
                rule_index_add(set->topics, from, r);
            else
                log_error(NULL, "rule_topic_invalid rule=%s topic=\"%.*s\"", r->id, VIEW_ARG(from));
            set->wants[EVENT_MESSAGE_PUBLISH] = true;
            continue;
        }
        for (int type = EVENT_MESSAGE_PUBLISH + 1; type < EVENT_TYPES; type++) {
            if (rule_event_is_selected((enum event_type)type, VIEW_NONE, from))
                known = set->wants[type] = true;
        }
        if (!known)
            log_error(NULL, "rule_event_unknown rule=%s event=\"%.*s\"", r->id, VIEW_ARG(from));
    }
}

static bool has_word(const char *text, const char *word)
{
    for (const char *at = text; (at = strstr(at, word)) != NULL; at++) {
        bool continues_name = at > text && (isalnum((unsigned char)at[-1]) || at[-1] == '_' || at[-1] == '.');

        if (!continues_name && !isalnum((unsigned char)at[strlen(word)]))
            return true;
    }
    return false;
}

/* By the text alone, so it may say yes too often. FOREACH without DO passes on all columns. */
static bool may_read_ids(const struct rule_set *set)
{
    for (size_t i = 0; i < set->count; i++) {
        const char *text = set->rules[i].text;

        if (strchr(text, '*') || has_word(text, "id") || strcasestr(text, "msgid") || strcasestr(text, "foreach"))
            return true;
    }
    return false;
}

static void set_free(struct rule_set *set)
{
    for (size_t i = 0; i < set->all_count; i++) {
        struct rule *r = &set->rules[i];

        for (size_t k = 0; k < r->action_count; k++)
            action_free(r->actions[k]);
        free(r->actions);
        rule_input_unref(r->input);
        sql_free(r->sql);
        rule_counters_unref(r->counters);
    }
    feeds_free(atomic_load(&set->feeds));
    rule_index_free(set->topics);
    conf_unref(set->conf);
    free(set->stateful);
    free(set->rules);
    free(set);
}

struct rule_set *rule_set_ref(const struct rule_set *set)
{
    struct rule_set *s = (struct rule_set *)(uintptr_t)set;

    (void)atomic_fetch_add_explicit(&s->refs, 1, memory_order_relaxed);
    return s;
}

void rule_set_unref(struct rule_set *set)
{
    if (atomic_fetch_sub_explicit(&set->refs, 1, memory_order_acq_rel) == 1)
        set_free(set);
}

const struct rule_set *rules_in_force(void)
{
    return atomic_load_explicit(&current, memory_order_acquire);
}

static void free_gone(struct qsbr_item *item)
{
    rule_set_unref(CONTAINER_OF(item, struct rule_set, gone));
}

static void publish_set(struct rule_set *set)
{
    set = atomic_exchange_explicit(&current, set, memory_order_acq_rel);
    if (set)
        qsbr_defer(&set->gone, free_gone);
}

void rules_load(const struct conf *conf)
{
    struct rule_set *set = mem_zalloc(sizeof(*set));
    struct previous  previous = { .set = atomic_load_explicit(&current, memory_order_relaxed) };

    atomic_init(&set->refs, 1);
    set->number = ++sets_made;
    set->conf = conf_ref((struct conf *)conf);
    set->topics = rule_index_new();
    jq_pool_set_timeout(conf->rule_engine.jq_function_default_timeout);
    set->sees_sys = !conf->rule_engine.ignore_sys_message;
    set->rules = mem_zalloc(max_size(conf->rule_engine.rules_count, 1) * sizeof(*set->rules));
    set->all_count = conf->rule_engine.rules_count;
    for (size_t i = 0, idle = set->all_count; i < set->all_count; i++) {
        const struct conf_rule *c = &conf->rule_engine.rules[i];
        const struct rule      *old = previous_find(&previous, c->id);
        struct rule            *r = &set->rules[set->count];
        bool                    runs = c->enable && load_statement(r, old, c);

        if (!runs)
            r = &set->rules[--idle];
        r->id = c->id;
        r->counters = old ? rule_counters_ref(old->counters) : rule_counters_new();
        if (!runs)
            continue;
        if (!old || old->sql != r->sql)
            rule_counters_observe(r->counters, r->sql);
        if (sql_is_slow(r->sql))
            slow_rules_open();
        if (sql_is_stateful(r->sql))
            load_input(set, r, old);
        load_actions(r, c->actions, old && old->id == c->id && old->actions ? old : NULL);
        find_commands(r);
        r->may_repeat_message = r->action_count > 0 && sql_may_repeat_message(r->sql);
        set->may_repeat_message |= r->may_repeat_message;
        select_from(set, r);
        set->count++;
    }
    free(previous.sorted);
    atomic_store(&stamps_are_wanted, may_read_ids(set));
    publish_set(set);
}

void rules_unload(void)
{
    rule_owners_free();
    publish_set(NULL);
    rule_alarms_end();
}

void rules_sample(void)
{
    const struct rule_set *set = atomic_load_explicit(&current, memory_order_acquire);

    for (size_t i = 0; set && i < set->all_count; i++)
        rule_counters_sample(set->rules[i].counters);
    rule_alarms_sample(set);
}

static void visit_rules(bool with_idle, rule_visit_fn *fn, void *arg)
{
    const struct rule_set *set;

    qsbr_register();    /* holds the set */
    set = atomic_load_explicit(&current, memory_order_acquire);
    for (size_t i = 0; set && i < (with_idle ? set->all_count : set->count); i++)
        fn(arg, set->rules[i].id, set->rules[i].counters);
    qsbr_unregister();
}

void rules_each(rule_visit_fn *fn, void *arg)
{
    visit_rules(true, fn, arg);
}

void rules_each_running(rule_visit_fn *fn, void *arg)
{
    visit_rules(false, fn, arg);
}

/* ---- finding ---- */

static void note(void *arg, struct rule *r)
{
    struct rules_found *f = arg;

    for (size_t i = 0; i < f->count; i++)
        if (f->rules[i] == r)
            return;
    if (f->count < RULE_FOUND) {
        f->rules[f->count++] = r;
        return;
    }
    f->left_off = true;
    if (!f->are_to_run)
        return;
    rule_report_skipped(r, VIEW_NONE, "too many rules select the same message or event");
    feeds_note_failure(this_worker, r->id);
}

static void find_for_event(const struct rule_set *set, const struct rule_event *event, struct rules_found *f)
{
    for (size_t i = 0; i < set->count; i++) {
        struct rule *r = &set->rules[i];

        for (size_t k = 0; k < sql_from_count(r->sql); k++)
            if (rule_event_is_selected(event->type, event->source, sql_from(r->sql, k)))
                note(f, r);
    }
}

extern inline void rules_find_for_message(const struct rule_set *set, const struct message *m, struct rules_found *f)
{
    struct view topic = message_topic(m);
    int         known = rule_memo_find(set->number, topic, m->topic_hash, f->rules);

    if (known >= 0) {
        f->count = (size_t)known;
        return;
    }
    rule_index_match(set->topics, topic, note, f);
    rule_memo_keep(set->number, topic, m->topic_hash, f->rules, f->count);
}

void rules_find(const struct rule_set *set, const struct rule_event *event, struct rules_found *f)
{
    f->count = 0;    /* the rest stays as it is: it is 2 kB */
    f->left_off = false;
    f->are_to_run = true;
    if (event->type != EVENT_MESSAGE_PUBLISH)
        find_for_event(set, event, f);
    else if (!(event->message->flags & MESSAGE_SYS) || set->sees_sys)
        rules_find_for_message(set, event->message, f);
    if (f->left_off)
        log_limited(LOG_ERROR, NULL, "rules_left_off reason=\"more than %d rules for one event\"", RULE_FOUND);
}

bool rules_want(enum event_type type)
{
    const struct rule_set *set = atomic_load_explicit(&current, memory_order_acquire);

    return set && set->wants[type];
}
