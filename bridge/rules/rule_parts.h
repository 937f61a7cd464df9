#pragma once
/*
 * rule_parts.h - compiled rules, for the rule*.c; nobody else includes it.
 *
 *   rule.c        reads them, and finds those an event is for
 *   rule_run.c    evaluates them on the worker, and gives what they select to their actions
 *   rule_slow.c   evaluates those that wait for others on threads of its own
 *   stateful/     runs those with a window, a join or history
 */
#include "bridge/rules/rule.h"
#include "broker/lib/base/qsbr.h"

#define RULE_DEPTH 8      /* rules that cause one another by what they publish */
#define RULE_FOUND 256    /* rules for one event */

struct rule {
    const char           *id;         /* in the configuration */
    const char           *text;       /* of the statement, in the configuration */
    struct sql           *sql;
    struct action       **actions;
    size_t                action_count;
    bool                  may_repeat_message; /* in each of its records: record_budget.h */
    bool                  commands;   /* one of its actions does: action_command.h */
    uint64_t              command_expiry_ms; /* the longest of those */
    struct rule_counters *counters;
    struct rule_input    *input;      /* with a window, a join or history (stateful/); or NULL */
};

struct rule_set {
    struct qsbr_item   gone;
    atomic_uint        refs;          /* one while it is in force, one for each evaluation of rule_slow.c */
    uint64_t           number;        /* no other set has had it */
    struct conf       *conf;          /* one reference: identifiers lie there */
    struct rule       *rules;
    size_t             count;         /* those that run */
    size_t             all_count;     /* behind them stand the disabled and invalid ones, with only `id` and `counters` */
    struct rule      **stateful;      /* those that have an input */
    size_t             stateful_count;
    bool               sees_sys;
    bool               may_repeat_message; /* one of its rules may */
    bool               wants[EVENT_TYPES];
    struct rule_index *topics;
    struct feeds *_Atomic feeds;      /* feeds_of() */
};

/* Good until the thread is next quiescent, or as long as it has a reference. NULL: there are none. */
const struct rule_set *rules_in_force(void);
struct rule_set       *rule_set_ref(const struct rule_set *set);
void                   rule_set_unref(struct rule_set *set);

/* Each rule once, however many of its filters match. */
struct rules_found {
    struct rule *rules[RULE_FOUND];
    size_t       count;
    bool         left_off;
    bool         are_to_run;    /* a rule that is left off then counts a failure */
};

void rules_find(const struct rule_set *set, const struct rule_event *event, struct rules_found *f);
/* The same for a message, into an `f` whose count is 0. */
void rules_find_for_message(const struct rule_set *set, const struct message *m, struct rules_found *f);

/* Raises and clears the alarms of rules that fail or drop input (rule_alarms.c). `set` may be NULL. Thread: worker 0. */
void rule_alarms_sample(const struct rule_set *set);
/* Names the device in the log, the metrics and the alarm. Thread: any. */
struct engine_drop;
void rule_report_drop(const struct rule *r, const struct engine_drop *drop);
/* Thread: main, when the workers have ended. */
void rule_alarms_end(void);

/* ---- rule_run.c; thread: the worker ---- */

/* A rule, and what it runs for. */
struct rule_pass {
    struct worker     *worker;
    const struct rule *rule;
    struct rule_event *event;
};

/* Whose order counts: the publisher, else the topic or the source. */
struct view rule_event_key(const struct rule_event *event);
/* Gives the rule's results to `fn` in place of its actions. False: only the real run can tell them. */
bool rule_preview(const struct rule *r, struct rule_event *event, sql_result_fn *fn, void *arg);
/* For a rule with state: whether the values that it has to keep of the event exceed the limit of an evaluation. */
bool rule_preview_has_too_many_rows(const struct rule *r, struct rule_event *event);
/* The size of the payload, or of the record of a source. */
size_t rule_event_input_bytes(const struct rule_event *event);
/* Whether the rule would have a result for the event, without any effect. True where only the real run can tell. */
bool rule_may_select(const struct rule *r, struct rule_event *event);
/* What was selected goes to the rule's actions: sql_result_fn, of a struct rule_pass. */
void rule_act(void *pass, struct eval *e, const struct value *selected);
/* Counts what came of it, and tells who traces it; `why`: of a failure. */
void rule_settle(const struct rule_pass *p, enum sql_outcome outcome, const char *why);

/* Rules that are at work, each because of what the one before it published. */
struct rule_causes {
    const char *ids[RULE_DEPTH];
    unsigned    count;
};

/* Goes on behind them, with an evaluation of so many bytes; ends with rule_rest(). */
struct eval *rule_resume(const struct rule_causes *causes, size_t allowed);
void         rule_rest(void);
/* What is published from now on follows so many rules that have ended, besides those at work. */
void rule_inherit_depth(unsigned depth);

/* rule_run.c: as rules_run(), for one rule without state, outside any other rule. */
void rules_run_one(const struct rule_set *set, const struct rule_pass *p);
/* NULL: there is none, or it is disabled or invalid. `set` may be NULL. */
const struct rule *rule_find_running(const struct rule_set *set, const char *id);
/* Whether its actions can take results of the past now. `is_chosen` has a flag for each, or is NULL for all. */
bool rule_has_room(struct worker *w, const struct rule *r, const bool *is_chosen);
