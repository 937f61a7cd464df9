/*
 * api_completeness.c - up to which time everything that a site has acknowledged has reached the target of each action.
 *
 * A site's messages are stored here, with their records, up to its complete_until_ms (status/progress.h). An action has sent the
 * records that came before its oldest one, so it is complete as far as the site, and each of its rules with state, was at that
 * moment (progress_history.h). Every node tells of its queues and of the rules that it runs.
 */
#include "bridge/bridge.h"
#include "bridge/federation/status/federation_status.h"
#include "bridge/queue/progress_history.h"
#include "broker/admin/api/api.h"
#include "broker/admin/api/rule_gaps.h"
#include "broker/admin/queries/elsewhere.h"
#include "broker/admin/settings/settings.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/expr/json_text.h"
#include "storage/queue/queues.h"

enum { MARGIN_MS = 5000 }; /* a record's time may be ahead of the clock, and a new leader may not have applied the last records */

/* An action on all nodes. */
struct backlog {
    const char *unknown; /* why it has no time, or NULL */
    uint64_t    age_ms;  /* it has sent what was queued so long ago */
    uint64_t    rules_until_ms;
    json_int_t  dropped, dead_letters, rule_failures;
};

static json_int_t number_at(const json_t *object, const char *key)
{
    return json_integer_value(json_object_get(object, key));
}

/* The caller's; NULL without an answer. */
static json_t *read_route(struct call *c, const char *path)
{
    struct buffer text = { 0 };
    json_t       *answer =
        admin_request(c->admin, "GET", path, NULL, &text) == 200 ? json_text_read(buffer_view(&text), 0, NULL) : NULL;

    buffer_fini(&text);
    return answer;
}

/* ---- one node ---- */

/* { actions: { ID: queue }, rules: { ID of a rule with state: its history }, failures: { ID of a rule: count } } */
static json_t *describe_node(const struct broker *b)
{
    json_t     *parts = bridge_parts(b, BRIDGE_ACTIONS, VIEW_NONE), *all_rules = bridge_rule_metrics();
    json_t     *actions = json_object(), *rules = json_object(), *failures = json_object(), *one;
    const char *rule;
    size_t      i;

    json_array_foreach(parts, i, one) {
        json_t *id = json_sprintf("%s:%s", json_text_at(one, "type"), json_text_at(one, "name"));
        json_t *queue = bridge_action_metrics(json_string_view(id));

        (void)json_object_set_new(queue, "age_ms",
                                  json_integer((json_int_t)bridge_action_backlog_ms(json_string_view(id))));
        (void)json_object_set_new(queue, "is_sender", json_boolean(bridge_action_is_sent_here(json_string_value(id))));
        (void)json_object_set_new(actions, json_string_value(id), queue);
        json_decref(id);
    }
    json_object_foreach(all_rules, rule, one) {
        json_t *input = json_sprintf(QUEUE_OF_RULE "%s", rule), *queue = bridge_action_metrics(json_string_view(input));

        if (queue)
            (void)json_object_set_new(rules, rule, progress_history_json(PROGRESS_OF_RULE, rule));
        (void)json_object_set(failures, rule, json_object_get(one, "failed.exception"));
        json_decref(queue);
        json_decref(input);
    }
    json_decref(all_rules);
    json_decref(parts);
    return json_pack("{s:o, s:o, s:o}", "actions", actions, "rules", rules, "failures", failures);
}

/* ---- the cluster ---- */

/* The answers of describe_node(). A null stands for the missing ones. */
static json_t *ask_nodes(struct call *c)
{
    json_t *members = read_route(c, "/nodes"), *nodes = json_pack("[o]", describe_node(c->broker)), *one;
    json_t *others = elsewhere_is_some(c) ? elsewhere_documents(c, NULL, NULL) : NULL;
    size_t  i;

    json_array_foreach(others, i, one)
        (void)json_array_append(nodes, json_object_get(one, "document"));
    if (!members || json_array_size(nodes) < json_array_size(members))
        (void)json_array_append_new(nodes, json_null());
    json_decref(others);
    json_decref(members);
    return nodes;
}

/* What an earlier owner of the rule has noted still holds. UINT64_MAX: the rule has no state. */
static uint64_t recall_rule(const json_t *nodes, const char *rule, uint64_t age_ms)
{
    uint64_t until_ms = 0;
    bool     has_state = false;

    for (size_t n = 0; n < json_array_size(nodes); n++) {
        const json_t *history = json_object_get(json_object_get(json_array_get(nodes, n), "rules"), rule);

        has_state |= history != NULL;
        for (size_t i = 0; i < json_array_size(history); i++) {
            const json_t *sample = json_array_get(history, i);

            if ((uint64_t)json_integer_value(json_array_get(sample, 0)) >= age_ms)
                until_ms = max_u64(until_ms, (uint64_t)json_integer_value(json_array_get(sample, 1)));
        }
    }
    return has_state ? until_ms : UINT64_MAX;
}

/* `asked_ms`: when the nodes were asked. Their answers may be so much apart. */
static struct backlog backlog_of(const json_t *action, const char *id, const json_t *nodes, uint64_t asked_ms)
{
    struct backlog b = { .rules_until_ms = UINT64_MAX };
    const json_t  *rules = json_object_get(action, "rules");
    bool           is_reported = true, has_sender = false, needs_margin = json_array_size(nodes) > 1;

    for (size_t i = 0; i < json_array_size(nodes); i++) {
        const json_t *queue = json_object_get(json_object_get(json_array_get(nodes, i), "actions"), id);

        is_reported &= queue != NULL;
        has_sender |= json_is_true(json_object_get(queue, "is_sender"));
        needs_margin |= number_at(queue, "queuing") > 0;
        b.age_ms = max_u64(b.age_ms, (uint64_t)number_at(queue, "age_ms"));
        b.dropped += number_at(queue, "dropped");
        b.dead_letters += number_at(queue, "failed_records");
        for (size_t r = 0; r < json_array_size(rules); r++)
            b.rule_failures += number_at(json_object_get(json_array_get(nodes, i), "failures"),
                                         json_string_value(json_array_get(rules, r)));
    }
    b.age_ms += (needs_margin ? MARGIN_MS : 0) + clock_monotonic_ms() - asked_ms + 1;
    for (size_t i = 0; i < json_array_size(rules); i++)
        b.rules_until_ms =
            min_u64(b.rules_until_ms, recall_rule(nodes, json_string_value(json_array_get(rules, i)), b.age_ms));
    b.unknown = !json_is_true(json_object_get(action, "enable")) ? "the action is disabled"
                : !is_reported                                   ? "a node does not report its queue"
                : !has_sender                                    ? "its queue has no leader"
                : b.rules_until_ms == 0 ? "no progress of one of its rules is known from before its oldest record"
                                        : NULL;
    return b;
}

static void put_complete_until(json_t *object, uint64_t until_ms)
{
    if (until_ms == 0)
        return;
    (void)json_object_set_new(object, "complete_until", json_time(until_ms));
    (void)json_object_set_new(object, "complete_until_ms", json_integer((json_int_t)until_ms));
}

/* Adds `from` and `to` to each gap, and returns the list. */
static json_t *with_times(json_t *gaps)
{
    json_t *gap;
    size_t  i;

    json_array_foreach(gaps, i, gap) {
        (void)json_object_set_new(gap, "from", json_time((uint64_t)number_at(gap, "from_ms")));
        (void)json_object_set_new(gap, "to", json_time((uint64_t)number_at(gap, "to_ms")));
    }
    return gaps;
}

/* What the settings say about the rules of an action. The caller owns both members. */
struct rule_facts {
    json_t *disabled; /* a text that names a disabled rule, or NULL */
    json_t *metadata; /* a list with that of each rule */
};

static struct rule_facts rule_facts_of(const struct conf *conf, const json_t *action)
{
    struct rule_facts facts = { .metadata = json_array() };
    const json_t     *name;
    size_t            i;

    json_array_foreach(json_object_get(action, "rules"), i, name) {
        for (size_t r = 0; r < conf->rule_engine.rules_count; r++) {
            const struct conf_rule *rule = &conf->rule_engine.rules[r];

            if (!view_eq_str(json_string_view(name), rule->id))
                continue;
            if (!rule->enable && !facts.disabled)
                facts.disabled = json_sprintf("its rule %s is disabled", rule->id);
            (void)json_array_append_new(facts.metadata, settings_json(rule->metadata, true));
        }
    }
    return facts;
}

/* Those of the site, and then the periods in which a rule was disabled. */
static json_t *gaps_of_action(const json_t *row, const struct rule_facts *rules)
{
    struct known_gaps periods = { 0 };
    json_t           *gaps = json_deep_copy(json_object_get(row, "known_gaps")), *of_rules;

    for (size_t i = 0; i < json_array_size(rules->metadata); i++)
        rule_gaps_add(&periods, json_array_get(rules->metadata, i), json_text_at(row, "site"));
    of_rules = with_times(known_gaps_json(&periods));
    (void)json_array_extend(gaps, of_rules);
    json_decref(of_rules);
    return gaps;
}

static void add_action(const struct call *c, json_t *rows, const json_t *action, const json_t *nodes, uint64_t asked_ms)
{
    json_t           *id = json_sprintf("%s:%s", json_text_at(action, "type"), json_text_at(action, "name")), *row;
    struct rule_facts rules = rule_facts_of(c->conf, action);
    struct backlog    b = backlog_of(action, json_string_value(id), nodes, asked_ms);
    size_t            i;

    if (rules.disabled)
        b.unknown = json_string_value(rules.disabled);
    json_array_foreach(rows, i, row) {
        uint64_t site_ms = min_u64(progress_history_recall(PROGRESS_OF_SITE, json_text_at(row, "site"), b.age_ms),
                                      (uint64_t)number_at(row, "complete_until_ms"));
        const char *reason =
            b.unknown || site_ms > 0 ? b.unknown : "no progress of the site is known from before its oldest record";
        json_t     *entry = json_pack("{s:O, s:s*, s:I, s:I, s:I}", "id", id, "reason", reason, "dropped", b.dropped,
                                  "dead_letters", b.dead_letters, "rule_failures", b.rule_failures);

        (void)json_object_set_new(entry, "known_gaps", gaps_of_action(row, &rules));
        put_complete_until(entry, reason ? 0 : min_u64(site_ms, b.rules_until_ms));
        (void)json_array_append_new(json_object_get(row, "actions"), entry);
    }
    json_decref(rules.disabled);
    json_decref(rules.metadata);
    json_decref(id);
}

static json_t *row_of(const json_t *site)
{
    const json_t *up = json_object_get(site, "up");
    json_t       *row = json_pack("{s:s, s:I, s:o, s:O, s:[]}", "site", json_text_at(site, "name"), "gaps", number_at(up, "gaps"),
                                  "known_gaps", with_times(federation_site_gaps(json_text_at(site, "name"))), "dropped",
                                  json_object_get(up, "dropped"), "actions");

    put_complete_until(row, (uint64_t)number_at(site, "complete_until_ms"));
    if (!json_object_get(row, "complete_until"))
        (void)json_object_set_new(row, "reason",
                                  json_string("no heartbeat of the site has confirmed its progress yet"));
    return row;
}

static json_t *describe_cluster(struct call *c)
{
    json_t  *sites = federation_sites(), *rows = json_array(), *actions = NULL, *nodes = NULL, *one;
    uint64_t asked_ms;
    size_t   i;

    json_array_foreach(sites, i, one)
        (void)json_array_append_new(rows, row_of(one));
    if (json_array_size(sites) > 0 && scopes_allow_route(c->who.scopes, "/actions", false))
        actions = read_route(c, "/actions");
    asked_ms = clock_monotonic_ms();
    nodes = json_array_size(actions) > 0 ? ask_nodes(c) : NULL;
    json_array_foreach(actions, i, one) {
        if (json_array_size(json_object_get(one, "rules")) > 0)
            add_action(c, rows, one, nodes, asked_ms);
    }
    json_decref(nodes);
    json_decref(actions);
    json_decref(sites);
    return rows;
}

void api_completeness(struct call *c)
{
    reply_json(c, 200, c->request->relayed ? describe_node(c->broker) : describe_cluster(c));
}
