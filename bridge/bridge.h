#pragma once
/*
 * bridge.h - rules and what they feed, as the node's main() sees them.
 *
 *   message, event ──► hook ──► rules whose FROM matches ──► SQL ──► actions
 *
 * Rules run on the worker that publishes, before the message is routed; they
 * change nothing of it, and one that fails is counted and logged.
 *
 * Threads    main: start before the workers run, stop after they have ended.
 */
#include <jansson.h>

#include "broker/lib/base/buffer.h"
#include "broker/lib/base/status.h"

struct broker;

/* Features come first: rules see what they made of a topic. */
void bridge_start(struct broker *b);
void bridge_stop(struct broker *b);

/* The broker has started: connectors, actions and sources begin; and end, before it stops. */
void bridge_open(struct broker *b);
void bridge_close(struct broker *b);

/* What the program does when it is called "mainspring-jq": runs programs of jq for a node (jq_pool.h). */
int bridge_serve_jq(void);

/* ---- connectors, actions and sources; thread: main ---- */

enum bridge_part { BRIDGE_CONNECTORS, BRIDGE_ACTIONS, BRIDGE_SOURCES };
/* All, or the one of this id ("http:plant"): settings in force, type, name, status; as a list. */
MUST_USE json_t *bridge_parts(const struct broker *b, enum bridge_part part, struct view id);
/* Connects now, whatever the back-off says; false: there is none. */
bool bridge_start_part(enum bridge_part part, struct view id);
/* { received, matched } of a source since it started; NULL: there is none. `reset`: they begin at 0 again. */
MUST_USE json_t *bridge_source_metrics(struct view id, bool reset);
/* Tells what is wrong with the settings of a snapshot, by key: "actions.http.plant". */
struct conf;
typedef void bridge_wrong_fn(void *arg, const char *key, const char *why);
void bridge_check_parts(struct conf *conf, bridge_wrong_fn *wrong, void *arg);
/* Logs each key of a connector, action or source that is unknown or has no effect. */
void bridge_log_ignored_keys(struct conf *conf);
/* For `mainspring check`: everything that is wrong with connectors, actions, sources, rules, schemas and validations.
 * `is_offline`: the process has no network (offline.h), so connectors can be opened to validate their settings. */
struct conf_report;
void bridge_dry_run(struct conf *conf, bool is_offline, struct conf_report *report);
/* The part of that which finds CONF_INVALID values, and as CONF_ERROR the actions that do not exist. It adds warnings too. */
void bridge_find_invalid(struct conf *conf, struct conf_report *report);

/* ---- for the control surface; any thread ---- */

/* Connects once, as a snapshot says; ST_OK: the server is there. ST_IN_DOUBT: it has answered with an error. With both, `error`
 * says what was checked. Thread: any that may wait, but workers and main. */
MUST_USE enum status bridge_probe(struct conf *conf, const char *node, enum bridge_part part, const char *type,
                                  const char *name, char *error, size_t size);

/* The node stops: bridge_probe(), bridge_try_sql() and bridge_models() wait for nobody any more, be it a model that thinks for an
 * hour. */
void bridge_end_trials(void);

/* What an action's server refused, from number `from` on: { data, truncated? }. NULL: there is no such action. "rule:ID" in place of
 * an action stands for the inputs for which that rule has failed.
 * Thread: as bridge_probe(), and so the next. */
MUST_USE json_t *bridge_failed_records(struct view action, uint64_t from, unsigned limit);

/* Only the dead letters of a rule can fail at once, be skipped, or be refused. */
struct retry_outcome {
    uint64_t    count;      /* retried without a failure */
    uint64_t    failed;     /* are dead letters again */
    uint64_t    skipped;    /* stay, because the rule's FROM does not select them or they cannot be read */
    const char *refusal;    /* why the rule takes no more; or NULL */
};

/* One, or all (0), goes to the queue again, or goes for good; how many did. */
struct retry_outcome bridge_retry_failed(const struct broker *b, struct view action, uint64_t n);
uint64_t             bridge_purge_failed(const struct broker *b, struct view action, uint64_t n);
/* Discards the records and dead letters of its queue, logs that, and adds their number to *count. */
MUST_USE enum status bridge_forget_action(const struct broker *b, struct view action, uint64_t *count);
/* Whether this node has settings for it. */
bool bridge_has_action(struct view action);
/* The queues that this node would send if their actions existed: [{ id, queuing, queuing_bytes, failed_records, backlog_age_ms }]. */
MUST_USE json_t *bridge_orphaned_queues(void);
/* The dead letters of rules on this node, also of deleted rules: [{ id, count, bytes }]. */
MUST_USE json_t *bridge_failed_inputs(void);
/* Moves a part of an orphaned queue to that of the existing action `to`, as queue_move() does. *left: what it still has. */
MUST_USE enum status bridge_move_queue(struct broker *b, struct view action, struct view to, uint64_t *moved,
                                       uint64_t *left);
/* Its counters begin at 0 again; false: there is no such action. */
bool bridge_reset_action(struct view action);

/* Backups at azblob://CONNECTOR/CONTAINER/PATH. After a failure `why` has the cause, or is empty if the status is that of
 * broker_backup() or broker_restore(). Thread: as bridge_probe(); restoring: main, of a node that does not run. */
bool                 bridge_is_blob_url(const char *path);
MUST_USE enum status bridge_backup_to_blob(struct broker *b, const char *url, struct buffer *why);
MUST_USE enum status bridge_restore_from_blob(struct conf *conf, const char *url, struct buffer *why);

/* The types there are, with their settings. */
MUST_USE json_t *bridge_part_types(enum bridge_part part);
/* { type: JSON Schema of its settings }, with the defaults of the snapshot's profile. */
MUST_USE json_t *bridge_part_schemas(enum bridge_part part, const struct conf *conf);
/* The names of the functions of rule SQL, as a list. */
MUST_USE json_t *bridge_rule_functions(void);
/* How long the oldest record in an action's queue has waited; 0 if none waits. */
uint64_t bridge_action_backlog_ms(struct view id);
/* When this node last delivered a record of the action, on the monotonic clock; 0: not since its start. */
uint64_t bridge_action_delivered_ms(struct view id);
/* Counters of an action by EMQX's names; NULL: there is none of that id. */
MUST_USE json_t *bridge_action_metrics(struct view id);

/* { id: { matched, passed, ... } } of the rules in force, by EMQX's names. */
MUST_USE json_t *bridge_rule_metrics(void);

/* The same with `errors`, `successes`, `failed_results`, and the fields of the latest failure. */
MUST_USE json_t *bridge_rule_outcomes(void);

/* { metrics, failures, drops } of one of them; all are empty if no such rule is in force. `failures` is
 * [{ reason, count, last_at, example }], the latest first. `drops` has the same form, for the readings that a rule with state has
 * dropped or adjusted. */
MUST_USE json_t *bridge_rule_report(const char *id);

/* Their counters begin at 0 again; false: no such rule is in force. */
bool bridge_rule_reset(const char *id);

/* Whether a rule of the configuration could run: its statement, where it selects from, its functions. An action
 * "TYPE:NAME" may be made later. ST_INVALID: `error` says why not. */
struct conf_rule;
struct conf_value;
MUST_USE enum status bridge_rule_check(const struct conf_rule *r, char *error, size_t size);

/* Why the statement may not work, and what replacing `earlier_text`, which may be NULL, does to the rule's state: [text]. */
MUST_USE json_t *bridge_rule_warnings(const char *earlier_text, const char *text);
/* The placeholders in a rule's `actions` that its statement cannot fill: [text]. */
MUST_USE json_t *bridge_unfilled_placeholders(const struct conf *conf, const char *text,
                                              const struct conf_value *actions);

/* Replay of a stream's past through one rule, whose actions join the worker's hold (broker/core/receipts/hold.h). Thread: one worker. */
struct bridge_replay;
struct message;
struct worker;
struct replay_times {
    int64_t from_ms, until_ms; /* Unix times; from 0: the stream's start */
    int64_t done_ms;           /* bridge_replay_done_ms() of an earlier attempt, or 0 */
};
/* After the last two, the caller repeats the call later. */
enum bridge_replayed { REPLAY_TAKEN, REPLAY_NOT_SELECTED, REPLAY_NO_ROOM, REPLAY_BUSY };

struct replay_choice {
    const char   *replay_id, *rule_id;
    const json_t *actions;    /* their names ("TYPE:NAME", "republish") or positions from 1; NULL: all */
};
/* NULL: the rule can be replayed; otherwise why not. */
const char           *bridge_rule_replay_refusal(const char *id, const json_t *actions);
struct bridge_replay *bridge_replay_new(struct worker *w, const struct replay_choice *choice, struct replay_times times,
                                        const char **refusal);
void                  bridge_replay_free(struct bridge_replay *p); /* NULL does nothing */
/* Before each batch. NULL, or why the replay cannot go on with the rule as it is now. */
const char          *bridge_replay_follow_rule(struct bridge_replay *p);
enum bridge_replayed bridge_replay_message(struct bridge_replay *p, const struct message *m, int64_t stored_ms);
/* Whether the replay must first see the stream's messages before its position, for the Sparkplug births among them. */
bool bridge_replay_needs_earlier(const struct bridge_replay *p);
void bridge_replay_note_earlier(struct bridge_replay *p, const struct message *m);
/* Messages before the next one have been removed from the stream. */
void bridge_replay_note_gap(struct bridge_replay *p);
/* After the last message, until the replay is complete: gives the results of what is still open. */
enum bridge_replayed bridge_replay_end(struct bridge_replay *p);
bool                 bridge_replay_is_complete(const struct bridge_replay *p);
/* Its state is in memory, so another attempt needs all messages again. It leaves out the results before the event time `done_ms`. */
bool    bridge_replay_has_state(const struct bridge_replay *p);
int64_t bridge_replay_done_ms(const struct bridge_replay *p);

/* Whether a schema can be read; as above. */
struct conf_registered_schema;
MUST_USE enum status bridge_schema_check(const struct conf_registered_schema *s, char *error, size_t size);

/* Validations and transformations that could not do their work, by key: "schema_validation.validations.1". */
void bridge_check_gates(const struct conf *conf, bridge_wrong_fn *wrong, void *arg);
/* { name: { matched, succeeded, failed, rate, ... } } of those in force; and back to 0. */
MUST_USE json_t *bridge_gate_metrics(bool transformations);
void bridge_reset_gate(bool transformations, const char *name);

/* What stands behind FROM, as a list; NULL: the statement cannot be read. */
MUST_USE json_t *bridge_sql_topics(struct view sql);

bool             bridge_sql_is_foreach(struct view sql);

/* Runs a statement over an event described as a JSON object, or a list of such, without any effect. PASSED: *result has what was selected, as a
 * JSON list. INVALID: `error` says why. Thread: any that may wait, and is not known to qsbr.h. */
enum bridge_trial { TRIAL_PASSED, TRIAL_NO_RESULT, TRIAL_INVALID };
enum bridge_trial bridge_try_sql(struct view sql, struct view context, struct buffer *result, char *error, size_t size);
/* Names of the models that a provider of `ai` has, as a list. NULL: `error` says why not. Thread: as bridge_try_sql(). */
MUST_USE json_t *bridge_models(struct view provider, char *error, size_t size);
/* What came of trying the statement of a rule is told to whoever traces it, and goes to its actions if that is wanted.
 * Thread: a worker. */
struct worker;
void bridge_follow_trial(struct worker *w, const struct conf_rule *r, enum bridge_trial outcome, struct view result,
                         const char *error, bool with_actions);
/* What the first transformation of a snapshot makes of a message, which nobody gets: a reference to another one, or NULL:
 * `error` says why not. Thread: a worker. */
struct client_info;
struct message;
MUST_USE struct message *bridge_try_transformation(struct worker *w, const struct conf *conf,
                                                   const struct client_info *client, const struct message *m,
                                                   char *error, size_t size);
/* What statements may select from, as a list for people and forms. */
MUST_USE json_t *bridge_rule_events(void);
