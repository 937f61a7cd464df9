/* rules.c - the last stages of a topic in this broker: its rules and their actions. */
#include <stdlib.h>
#include <string.h>

#include "broker/admin/diagnosis/diagnosis.h"
#include "broker/lib/base/mem.h"

/* ---- rules ---- */

/* The example is JSON that may be cut off, so it is searched as text. Valid until the diagnosis ends. */
static const char *topic_of_failure(struct diagnosis *d, const json_t *failure)
{
    const char *at = strstr(json_text_at(failure, "example"), "\"topic\":");
    json_t     *topic = at ? json_loads(at + strlen("\"topic\":"), JSON_DECODE_ANY | JSON_DISABLE_EOF_CHECK, NULL) : NULL;

    (void)json_array_append_new(d->answers, topic);
    return json_is_string(topic) ? json_string_value(topic) : "an unknown topic";
}

/* A recent one, and best one of this topic. */
static const json_t *find_failure(struct diagnosis *d, const json_t *nodes)
{
    const json_t *found = NULL;

    for (size_t i = 0; i < json_array_size(nodes); i++) {
        json_t *failure;
        size_t  k;

        json_array_foreach(json_object_get(json_array_get(nodes, i), "failures"), k, failure) {
            if (diagnosis_is_recent(d, (uint64_t)diagnosis_number(failure, "last_at")) &&
                (!found || strcmp(topic_of_failure(d, failure), d->topic) == 0))
                found = failure;
        }
    }
    return found;
}

enum trial { NO_EVIDENCE, GIVES_RESULT, GIVES_NO_RESULT };

struct rule_facts {
    const json_t *rule, *failure;
    long long     matched, passed;
    enum trial    trial; /* for the messages of this topic */
};

/* A statement that asks an AI provider is not run: the request would cost money. */
static enum trial try_latest_message(struct diagnosis *d, const char *sql)
{
    struct buffer answer = { 0 };
    json_t       *question;
    int           status;
    bool          is_empty;

    if (!d->payload || strcasestr(sql, "ai_completion"))
        return NO_EVIDENCE;
    question = json_pack("{s:s, s:{s:s, s:s, s:s, s:O}}", "sql", sql, "context", "event_type", "message_publish", "topic", d->topic,
                         "clientid", d->publisher, "payload", d->payload);
    status = question ? admin_request(d->call->admin, "POST", "/rule_test", question, &answer) : 400;
    is_empty = view_starts_with(buffer_view(&answer), VIEW("[]"));
    json_decref(question);
    buffer_fini(&answer);
    return status == 200 && !is_empty ? GIVES_RESULT : status == 200 || status == 412 ? GIVES_NO_RESULT : NO_EVIDENCE;
}

/* A rule counts for all its topics together, so its counters say nothing about this one once it has discarded a message. */
static struct rule_facts facts_of(struct diagnosis *d, const json_t *rule)
{
    const json_t     *answer = diagnosis_get(d, "/rules/%s/metrics", diagnosis_escaped(d, json_text_at(rule, "id")));
    const json_t     *metrics = json_object_get(answer, "metrics");
    struct rule_facts f = { .rule = rule,
                            .failure = find_failure(d, json_object_get(answer, "node_metrics")),
                            .matched = diagnosis_number(metrics, "matched"),
                            .passed = diagnosis_number(metrics, "passed") };

    if (!json_is_true(json_object_get(rule, "enable")))
        return f;
    if (diagnosis_number(metrics, "failed.no_result") > 0)
        f.trial = try_latest_message(d, json_text_at(rule, "sql"));
    else if (f.passed > 0)
        f.trial = GIVES_RESULT;
    return f;
}

/* False: the rule leaves this topic's messages to another one. */
static bool judge_rule(struct diagnosis *d, const struct rule_facts *f, bool has_any_result)
{
    const char *id = json_text_at(f->rule, "id"), *page = diagnosis_page(d, "rules/", id);
    uint64_t    failed_ms = (uint64_t)diagnosis_number(f->failure, "last_at");
    bool        is_involved = f->failure || f->trial != GIVES_NO_RESULT || !has_any_result;

    if (!json_is_true(json_object_get(f->rule, "enable")))
        diagnosis_say(d, STOPS, page, 0, "The rule %s is disabled.", id);
    else if (f->failure && (f->passed == 0 || strcmp(topic_of_failure(d, f->failure), d->topic) == 0))
        diagnosis_say(d, STOPS, page, failed_ms, "The rule %s fails: %s", id, json_text_at(f->failure, "reason"));
    else if (f->failure)
        diagnosis_say(d, DOUBTFUL, page, failed_ms, "The rule %s fails for some messages, such as one on %s: %s", id,
                      topic_of_failure(d, f->failure), json_text_at(f->failure, "reason"));
    else if (f->matched == 0)
        diagnosis_say(d, UNKNOWN, page, 0, "The rule %s selects this topic, but has seen no message.", id);
    else if (f->passed == 0 && is_involved)
        diagnosis_say(d, STOPS, page, 0, "The rule %s has seen %lld messages, and its conditions let none pass.", id,
                      f->matched);
    else if (f->trial == GIVES_NO_RESULT)
        diagnosis_say(d, is_involved ? DOUBTFUL : NOT_INVOLVED, page, 0,
                      "The rule %s gives no result for the topic, client ID and payload of the latest message. Check "
                      "its conditions.",
                      id);
    else
        diagnosis_say(d, d->seen_ms && f->trial == GIVES_RESULT ? PASSES : UNKNOWN, page, d->seen_ms,
                      "The rule %s has passed %lld of %lld messages, of all its topics.", id, f->passed, f->matched);
    return is_involved;
}

void diagnose_rules(struct diagnosis *d)
{
    size_t             count = json_array_size(d->rules);
    struct rule_facts *facts = mem_zalloc((count + 1) * sizeof(*facts));
    bool               has_any_result = false;

    for (size_t i = 0; i < count; i++) {
        facts[i] = facts_of(d, json_array_get(d->rules, i));
        has_any_result |= facts[i].trial == GIVES_RESULT;
    }
    for (size_t i = 0, kept = 0; i < count; i++) {
        if (judge_rule(d, &facts[i], has_any_result))
            kept++;
        else
            (void)json_array_remove(d->rules, kept);
    }
    if (count == 0)
        diagnosis_say(d, NOT_INVOLVED, NULL, 0, "No rule selects it.");
    free(facts);
}

/* ---- actions ---- */

static void judge_action(struct diagnosis *d, const char *id)
{
    const char   *page = diagnosis_page(d, "connectors/actions/", id);
    const json_t *action = diagnosis_get(d, "/actions/%s", diagnosis_escaped(d, id));
    const json_t *metrics =
        json_object_get(diagnosis_get(d, "/actions/%s/metrics", diagnosis_escaped(d, id)), "metrics");
    long long     waiting = diagnosis_number(metrics, "queuing"), dead = diagnosis_number(metrics, "failed_records");
    long long     dropped = diagnosis_number(metrics, "dropped"), sent = diagnosis_number(metrics, "success");

    if (!action)
        diagnosis_say(d, json_object_size(d->missing) > 0 ? UNKNOWN : STOPS, "connectors", 0,
                      "The action %s was not found.", id);
    else if (!json_is_true(json_object_get(action, "enable")))
        diagnosis_say(d, STOPS, page, 0, "The action %s is disabled.", id);
    else if (strcmp(json_text_at(action, "status"), "inconsistent") == 0)
        diagnosis_say(d, STOPS, page, 0, "The action %s is not connected on every node (%s). Waiting records: %lld.",
                      id, json_text_at(action, "status_reason"), waiting);
    else if (strcmp(json_text_at(action, "status"), "connected") != 0)
        diagnosis_say(d, STOPS, page, 0, "The action %s is %s (%s). Waiting records: %lld.", id,
                      json_text_at(action, "status"), json_text_at(action, "status_reason"), waiting);
    else if (*json_text_at(action, "status_reason"))
        diagnosis_say(d, DOUBTFUL, page, 0, "The action %s is connected, but %s. Waiting records: %lld.", id,
                      json_text_at(action, "status_reason"), waiting);
    else if (dead > 0 || dropped > 0)
        diagnosis_say(d, DOUBTFUL, page, 0,
                      "The action %s has not sent every record. Dead letters: %lld. Dropped: %lld. `ctl actions "
                      "dead-letters %s` has the reasons.",
                      id, dead, dropped, id);
    else
        diagnosis_say(d, d->seen_ms && sent + waiting > 0 ? PASSES : UNKNOWN, page, 0,
                      "The action %s has sent %lld records, of all its rules, and %lld wait.", id, sent, waiting);
}

void diagnose_actions(struct diagnosis *d)
{
    json_t *judged = json_object(), *rule, *action;
    size_t  i, k;

    json_array_foreach(d->rules, i, rule) {
        json_array_foreach(json_object_get(rule, "actions"), k, action) {
            const char *id = json_string_value(action);

            if (id && !json_object_get(judged, id) && json_object_set_new(judged, id, json_true()) == 0)
                judge_action(d, id);
        }
    }
    if (json_object_size(judged) == 0)
        diagnosis_say(d, NOT_INVOLVED, NULL, 0, "No action gets it.");
    json_decref(judged);
}
