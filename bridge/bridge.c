/* bridge.c - from hooks to rules. */
#include "bridge/bridge.h"

#include <stdlib.h>
#include <unistd.h>

#include "auth/client_info.h"
#include "bridge/azure/alarm_feed.h"
#include "bridge/azure/log_feed.h"
#include "bridge/data_path_alarms.h"
#include "bridge/delivery/connector.h"
#include "bridge/edge_node/edge_node.h"
#include "bridge/integration.h"
#include "bridge/queue/exactly_once.h"
#include "bridge/queue/failed_inputs.h"
#include "bridge/queue/handover.h"
#include "bridge/queue/sink.h"
#include "bridge/rules/action.h"
#include "bridge/rules/feeds/direct_source.h"
#include "bridge/rules/feeds/feed_markers.h"
#include "bridge/rules/gate.h"
#include "bridge/rules/lookup/lookup_store.h"
#include "bridge/rules/record_budget.h"
#include "bridge/rules/rule.h"
#include "bridge/rules/rule_room.h"
#include "bridge/rules/rule_slow.h"
#include "bridge/rules/rule_watch.h"
#include "bridge/rules/stateful/owners.h"
#include "bridge/rules/stateful/rule_input.h"
#include "bridge/sparkplug.h"
#include "bridge/sql/completion.h"
#include "bridge/sql/jq_pool.h"
#include "bridge/sql/record.h"
#include "bridge/sql/schema/registry.h"
#include "bridge/sql/schema/schema.h"
#include "bridge/sql/value_store.h"
#include "broker/core/broker.h"
#include "broker/core/hook.h"
#include "broker/core/protocol/connection.h"
#include "broker/core/receipts/hold.h"
#include "broker/core/routing/publish.h"
#include "broker/core/worker.h"
#include "broker/lib/base/log.h"

static void on_turn_ended(struct worker *w)
{
    markers_end_turn(w);
    outbox_end_turn(w);
}

static void on_tick(struct worker *w)
{
    outbox_tick(w);
    if (w->index == 0) {
        sinks_sample();
        failed_inputs_tick(w);
        direct_source_tick(w);
        data_path_alarms_sample();
        log_feed_flush(w);
        rules_sample();
        gates_sample();
        lookup_streams_follow(w);
    }
    rule_owners_tick(w);
}

/* What rules republish belongs to the publication of its cause. A will that is published meanwhile does not.
 * Only QoS 2 has a publication; the checks here save the other messages two calls. */
static void run_rules_for_client(struct worker *w, struct publish_request *r, struct rule_event *event)
{
    struct publication *p = r->client_qos == 2 ? publication_new(w, r) : NULL;
    struct publication *outer = publication_switch(p);

    rules_run(w, event);
    (void)publication_switch(outer);
    if (p)
        publication_ask_for_id(p, r);
}

static bool on_published(struct worker *w, struct publish_request *r, struct message *m)
{
    bool is_direct, has_matched = false;

    if (r && (r->imported || r->without_rules))
        return true;
    is_direct = !(m->flags & MESSAGE_SYS) && !(r && r->origin == ORIGIN_LINK) && direct_source_begin(w);
    if (rules_want(EVENT_MESSAGE_PUBLISH)) {
        bool waits = r && (r->packet_id || r->will) && !w->holding;
        struct rule_event event = { .type = EVENT_MESSAGE_PUBLISH,
                                    .node = w->broker->node_name,
                                    .client = r ? r->client : NULL,
                                    .request = r,
                                    .outer = r && r->origin == ORIGIN_RULE ? action_publishing_event() : NULL,
                                    .dup = r && r->dup,
                                    .is_from_link = r && r->origin == ORIGIN_LINK,
                                    .skip = r ? r->skip : SKIP_NO_QUEUE,
                                    .packet_id = r ? r->packet_id : 0,
                                    .message = m };

        if (waits)
            hold_resume(w, r->hold);
        if (r && (r->session || (m->flags & MESSAGE_WILL)))
            run_rules_for_client(w, r, &event);
        else
            rules_run(w, &event);
        if (waits)
            r->hold = hold_close(w);
        has_matched = event.rule_id != NULL;
    }
    if (is_direct)
        direct_source_end(w, has_matched);
    return true;
}

/* The connection of the first copy ended before its records were stored. */
static void on_withheld(struct worker *w, struct publish_request *r, struct message *m)
{
    if (r && r->again)
        (void)on_published(w, r, m);
}

static void on_connected(struct connection *c)
{
    if (rules_want(EVENT_CLIENT_CONNECTED)) {
        struct rule_event event = { .type = EVENT_CLIENT_CONNECTED,
                                    .node = c->worker->broker->node_name,
                                    .client = c->client,
                                    .connection = c,
                                    .session = c->session };

        rules_run(c->worker, &event);
    }
}

static void on_disconnected(struct connection *c, struct session *s, const char *reason)
{
    if (c->client)
        value_store_delete(STORE_CLIENT, c->client->client_id);
    if (rules_want(EVENT_CLIENT_DISCONNECTED)) {
        struct rule_event event = { .type = EVENT_CLIENT_DISCONNECTED,
                                    .node = c->worker->broker->node_name,
                                    .client = c->client,
                                    .connection = c,
                                    .session = s,
                                    .reason = reason };

        rules_run(c->worker, &event);
    }
}

static void run_subscription(struct session *s, enum event_type type, struct view topic, uint8_t qos)
{
    struct rule_event event = { .type = type,
                                .node = s->worker->broker->node_name,
                                .client = s->connection ? s->connection->client : NULL,
                                .session = s,
                                .topic = topic,
                                .qos = qos };

    rules_run(s->worker, &event);
}

static void on_subscribed(struct session *s, const struct topic_filter *filter, const struct sub_options *o,
                          bool is_new)
{
    (void)is_new;
    if (rules_want(EVENT_SESSION_SUBSCRIBED))
        run_subscription(s, EVENT_SESSION_SUBSCRIBED, filter->full, o->qos);
}

static void on_unsubscribed(struct session *s, struct view filter)
{
    if (rules_want(EVENT_SESSION_UNSUBSCRIBED))
        run_subscription(s, EVENT_SESSION_UNSUBSCRIBED, filter, s->worker->hooked.qos);
}

static void on_conf_changed(struct broker *b, const struct conf *before, const struct conf *after)
{
    (void)before;
    sql_set_standard(strcmp(after->rule_engine.sql_dialect, "standard") == 0);
    schemas_load(after);
    registries_load(after);
    completions_load(after);
    gates_load(after);
    bridge_log_ignored_keys((struct conf *)(uintptr_t)after);
    integration_load(b, (struct conf *)(uintptr_t)after);
    log_feed_load(after);
    lookup_files_load(after);
    rules_load(after);
    rule_owners_follow(b);
    data_path_alarms_load(after);
    rule_watch_follow();
}

static void on_worker_started(struct worker *w)
{
    if (w->index == 0)
        lookup_streams_follow(w);
}

static void on_worker_stopped(struct worker *w)
{
    if (w->index == 0)
        lookup_streams_stop();
    markers_stop(w);
    outbox_stop(w);
    rules_worker_stopped();
    rule_watch_worker_stopped();
    gates_worker_stopped();
}

static void on_workers_ended(struct broker *b)
{
    (void)b;
    jq_pool_close();
    registries_end();
    completions_end();
    slow_rules_close();
    rule_owners_close();
}

static json_t *metrics_of_rule(const char *id, const struct rule_counters *c)
{
    const struct sink *s = failed_inputs_of(id);
    json_t            *metrics = rule_counters_json(c);

    (void)json_object_update_new(
        metrics, json_pack("{s:I, s:I}", "dead_letters", (json_int_t)(s ? atomic_load(&s->queue->failed) : 0),
                           "dead_letters.dropped", (json_int_t)(s ? atomic_load(&s->dropped) : 0)));
    return metrics;
}

static void add_metrics(void *arg, const char *id, struct rule_counters *c)
{
    (void)json_object_set_new(arg, id, metrics_of_rule(id, c));
}

json_t *bridge_rule_metrics(void)
{
    json_t *all = json_object();

    rules_each(add_metrics, all);
    return all;
}

/* A message that WHERE rejects says nothing about the results of a rule with state. */
static void add_outcomes(void *all, const char *id, struct rule_counters *c)
{
    json_t  *metrics = rule_counters_json(c), *failures = rule_failures_json(&c->failures);
    uint64_t errors = rule_counters_total(c, RULE_FAILED_EXCEPTION) + rule_counters_total(c, RULE_ACTIONS_FAILED) +
                      rule_counters_total(c, RULE_ACTIONS_NO_ROOM);
    uint64_t evaluated = rule_counters_total(c, RULE_PASSED) + rule_counters_total(c, RULE_FAILED_NO_RESULT);
    uint64_t successes = atomic_load(&c->state_max_bytes) > 0 ? atomic_load(&c->computed_results) : evaluated;

    (void)json_object_set_new(metrics, "errors", json_integer((json_int_t)errors));
    (void)json_object_set_new(metrics, "successes", json_integer((json_int_t)successes));
    (void)json_object_set_new(metrics, "failed_results", json_integer((json_int_t)atomic_load(&c->failed_results)));
    (void)json_object_update(metrics, json_array_get(failures, 0));
    (void)json_object_set_new(all, id, metrics);
    json_decref(failures);
}

json_t *bridge_rule_outcomes(void)
{
    json_t *all = json_object();

    rules_each(add_outcomes, all);
    return all;
}

struct rule_report {
    const char *id;
    json_t     *json;
};

static void fill_report(void *arg, const char *id, struct rule_counters *c)
{
    struct rule_report *r = arg;

    if (!r->json && strcmp(id, r->id) == 0)
        r->json = json_pack("{s:o, s:o, s:o, s:o}", "metrics", metrics_of_rule(id, c), "failures",
                            rule_failures_json(&c->failures), "drops", rule_failures_json(&c->drops), "mismatches",
                            rule_failures_json(&c->mismatches));
}

json_t *bridge_rule_report(const char *id)
{
    struct rule_report r = { .id = id };

    rules_each(fill_report, &r);
    return r.json ? r.json : json_pack("{s:{}, s:[], s:[], s:[]}", "metrics", "failures", "drops", "mismatches");
}

struct reset {
    const char *id;
    bool        done;
};

static void reset_one(void *arg, const char *id, struct rule_counters *c)
{
    struct reset *r = arg;

    if (strcmp(id, r->id) != 0)
        return;
    rule_counters_reset(c);
    r->done = true;
}

bool bridge_rule_reset(const char *id)
{
    struct reset       r = { .id = id };
    const struct sink *letters = failed_inputs_of(id);

    rules_each(reset_one, &r);
    if (letters)
        (void)bridge_reset_action(view_of(letters->id));
    return r.done;
}

void bridge_start(struct broker *b)
{
    jq_pool_open();
    sql_set_standard(strcmp(b->conf->rule_engine.sql_dialect, "standard") == 0);
    schemas_load(b->conf);
    registries_load(b->conf);
    completions_load(b->conf);
    gates_load(b->conf);
    bridge_log_ignored_keys(b->conf);
    integration_load(b, b->conf);
    log_feed_load(b->conf);
    alarm_feed_start(b);
    lookup_files_load(b->conf);
    rules_load(b->conf);
    rule_watch_start();
    hook_add_message_judged(gates_pass);
    hook_add_message_judged(record_budget_admit);
    sparkplug_start(b);
    edge_node_start();
    hook_add_message_published(on_published);
    hook_add_message_withheld(on_withheld);
    hook_add_client_connected(on_connected);
    hook_add_client_disconnected(on_disconnected);
    hook_add_session_subscribed(on_subscribed);
    hook_add_session_unsubscribed(on_unsubscribed);
    hook_add_conf_changed(on_conf_changed);
    hook_add_store_ready(lookup_streams_start);
    hook_add_worker_started(on_worker_started);
    hook_add_worker_stopped(on_worker_stopped);
    hook_add_workers_ended(on_workers_ended);
    rule_room_start();
    site_exchange.progressed = rule_inputs_follow_site;
    site_exchange.open_feeds = feeds_open_for_site;
    site_exchange.advance_feeds = feeds_advance_site;
    hook_add_worker_turn_ended(on_turn_ended);
    hook_add_worker_tick(on_tick);
    hook_add_store_ready(sinks_attach);
    hook_add_store_ready(lookup_store_attach);
    hook_add_store_ready(direct_source_start);
    hook_add_node_tick(lookup_files_tick);
}

/* ---- validations and transformations ---- */

static void add_gate_metrics(void *arg, const char *name, struct rule_counters *c)
{
    json_t *all = rule_counters_json(c), *o = json_object();

    (void)json_object_set(o, "matched", json_object_get(all, "matched"));
    (void)json_object_set(o, "succeeded", json_object_get(all, "passed"));
    (void)json_object_set(o, "failed", json_object_get(all, "failed"));
    (void)json_object_set(o, "rate", json_object_get(all, "matched.rate"));
    (void)json_object_set(o, "rate_max", json_object_get(all, "matched.rate.max"));
    (void)json_object_set(o, "rate_last5m", json_object_get(all, "matched.rate.last5m"));
    (void)json_object_set_new(arg, name, o);
    json_decref(all);
}

json_t *bridge_gate_metrics(bool transformations)
{
    json_t *all = json_object();

    gates_each(transformations ? GATE_TRANSFORMATION : GATE_VALIDATION, add_gate_metrics, all);
    return all;
}

void bridge_reset_gate(bool transformations, const char *name)
{
    gates_each(transformations ? GATE_TRANSFORMATION : GATE_VALIDATION, reset_one, &(struct reset){ .id = name });
}

int bridge_serve_jq(void)
{
#if MAINSPRING_WITH_JQ
    return jq_serve();
#else
    return 1;    /* never started: the SQL parser refuses jq() */
#endif
}

static bool somebody_hangs;    /* bridge_close() could not wait for it */

void bridge_open(struct broker *b)
{
    integration_start(b);
    data_path_alarms_load(b->conf);
    handover_start(b);
    rule_owners_follow(b);
}

void bridge_close(struct broker *b)
{
    (void)b;
    handover_stop();
    somebody_hangs = !integration_stop();
}

void bridge_stop(struct broker *b)
{
    (void)b;
    if (somebody_hangs) {    /* all that was promised is on disk; that thread must not see what is freed now */
        log_close();
        _exit(EXIT_SUCCESS);
    }
    (void)!integration_stop();    /* of a node that did not start */
    data_path_alarms_load(NULL);
    log_feed_load(NULL);
    alarm_feed_stop();
    rules_unload();
    lookup_files_end();
    gates_unload();
    schemas_unload();
    sparkplug_stop();
    jq_pool_close();
    slow_rules_close();    /* of a node that did not start */
    registries_close();
    completions_close();
    value_store_clear();
    conduits_end();
    sinks_free();
}
