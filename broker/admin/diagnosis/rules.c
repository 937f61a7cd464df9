/* rules.c - follows a message through the rules that select it, to their actions and to the topics that they republish. */
#include <stdlib.h>

#include "bridge/bridge.h"
#include "broker/admin/diagnosis/diagnosis.h"
#include "broker/lib/expr/template.h"
#include "broker/lib/mqtt/topic.h"

/* A dry run. Returns the list of results; NULL: unknown. A statement is not run if that would cost money or change stored values. */
static json_t *results_of(struct diagnosis *d, const json_t *rule, const struct traced_message *m)
{
    const char *sql = json_text_at(rule, "sql");
    json_t     *answer;

    if (!m->payload || strcasestr(sql, "ai_completion") || strcasestr(sql, "kv_store_"))
        return NULL;
    if (diagnosis_request(d, "POST", "/rule_test", json_pack("{s:s, s:{s:s, s:s, s:s, s:O}}", "sql", sql, "context", "event_type", "message_publish",
                                 "topic", m->topic, "clientid", m->publisher, "payload", m->payload), &answer) == 412)
        return diagnosis_keep(d, json_array());
    return json_is_object(answer) ? diagnosis_keep(d, json_pack("[O]", answer)) : answer;
}

/* Text on the way is read as JSON, as an action does. */
static bool append_field(void *value, struct view path, struct buffer *out)
{
    size_t  dot = view_find(path, '.');
    json_t *at = value, *object;
    bool    is_found;

    if (at && dot == 0) {
        char *dumped = json_is_string(at) ? NULL : json_dumps(at, JSON_ENCODE_ANY);

        buffer_append_view(out, dumped ? view_of(dumped) : json_string_view(at));
        free(dumped);
    }
    if (!at || dot == 0)
        return at != NULL;
    object = json_is_string(at) ? json_text_read(json_string_view(at), 0, NULL) : json_incref(at);
    is_found = append_field(json_object_getn(object, path.p, dot), view_skip(path, min_size(dot + 1, path.len)), out);
    json_decref(object);
    return is_found;
}

/* NULL: the result, which may be NULL, does not fill the template. */
static json_t *filled_template(struct diagnosis *d, const char *text, json_t *result)
{
    struct text_template *t = template_new(view_of(*text ? text : "${.}"));
    struct buffer         out = { 0 };
    json_t               *filled =
        template_render(t, append_field, result, TEMPLATE_FAIL, &out) ? json_text(buffer_view(&out)) : NULL;

    buffer_fini(&out);
    template_free(t);
    return diagnosis_keep(d, filled);
}

/* A topic may have a part of the payload, which only an administrator may see. */
static void follow_republish(struct diagnosis *d, struct traced_message m, const json_t *args, const json_t *results)
{
    for (size_t i = 0; i < max_size(json_array_size(results), 1); i++) {
        json_t *result = json_array_get(results, i);

        m.topic = json_string_value(
            filled_template(d, json_text_at(args, "topic"), d->call->who.role == ROLE_ADMINISTRATOR ? result : NULL));
        m.payload = filled_template(d, json_text_at(args, "payload"), result);
        d->stage = AT_RULES;
        if (m.topic && topic_name_valid(view_of(m.topic)))
            diagnosis_follow_topic(d, &m);
        else if (!m.is_filtered)
            diagnosis_say(d, UNKNOWN, NULL, 0, "The rule %s republishes to %s. Repeat the diagnosis for such a topic.",
                          m.publisher, json_text_at(args, "topic"));
    }
}

static void say_unfilled(struct diagnosis *d, const char *id, const char *page)
{
    const struct conf *conf = d->call->conf;

    for (size_t i = 0; i < conf->rule_engine.rules_count; i++) {
        const struct conf_rule *r = &conf->rule_engine.rules[i];
        json_t *texts = strcmp(r->id, id) == 0 ? bridge_unfilled_placeholders(conf, r->sql, r->actions) : NULL;

        if (json_array_size(diagnosis_keep(d, texts)) > 0)
            diagnosis_say(d, DOUBTFUL, page, 0, "In the rule %s, %s.", id, diagnosis_listed(d, texts, NULL));
    }
}

/* Returns whether the rule has failed for this message. */
static bool say_failures(struct diagnosis *d, const char *id, const char *page, const struct traced_message *m)
{
    json_t *rows = diagnosis_refusals(d, "rule", "clientid", id), *row;
    bool    has_failed = false;
    size_t  i;

    json_array_foreach(rows, i, row) {
        const char *topic = json_text_at(row, "topic");
        const char *what = DIAGNOSIS_TEXT(d, "The rule %s loses messages%s%s", id, *topic ? " on " : "", topic);
        uint64_t    failed_ms = diagnosis_time_ms(row, "time");
        bool        is_this = strcmp(topic, m->topic) == 0 && failed_ms + DIAGNOSIS_SLACK_MS >= m->seen_ms;

        has_failed |= is_this;
        diagnosis_say_refusal(d, is_this ? STOPS : DOUBTFUL, page, what, row);
    }
    return has_failed;
}

/* Returns the message as the rule's actions get it. A rule counts for all its topics together, so its counters say nothing
 * about this one once it has discarded a message, or if it was saved later. */
static struct traced_message judge_rule(struct diagnosis *d, const json_t *rule, struct traced_message m)
{
    const char   *id = json_text_at(rule, "id"), *page = diagnosis_page(d, "rules/", id);
    const json_t *sums = json_object_get(diagnosis_get(d, "/%s/metrics", page), "metrics");
    long long     passed = json_integer_at(sums, "passed");
    bool          discards = json_integer_at(sums, "failed.no_result") > 0;
    const json_t *results = discards && passed > 0 ? results_of(d, rule, &m) : NULL;
    bool          is_enabled = json_is_true(json_object_get(rule, "enable"));
    bool          is_newer = diagnosis_time_ms(rule, "last_modified_at") > m.latest_ms;

    d->stage = AT_RULES;
    m.is_filtered |= !is_enabled || (discards && passed == 0) || (results && json_array_size(results) == 0);
    if (say_failures(d, id, page, &m) || passed == 0 || is_newer || (discards && !results))
        m.seen_ms = 0;
    if (!is_enabled)
        diagnosis_say(d, STOPS, page, 0, "The rule %s is disabled.", id);
    else if (m.is_filtered)
        diagnosis_say(d, NOT_INVOLVED, page, 0, "The rule %s gives no result for the latest message.", id);
    else
        diagnosis_say(d, m.seen_ms ? PASSES : UNKNOWN, page, m.seen_ms, "The rule %s has passed %lld of %lld messages.",
                      id, passed, json_integer_at(sums, "matched"));
    say_unfilled(d, id, page);
    m.publisher = id;
    m.via = diagnosis_keep(d, m.via ? json_copy(m.via) : json_array());
    (void)json_array_append_new(m.via, json_string(id));
    return m;
}

unsigned diagnosis_follow_rules(struct diagnosis *d, const struct traced_message *m)
{
    unsigned count = 0;
    json_t  *rule, *action;
    size_t   i, k;

    json_array_foreach(d->rules, i, rule) {
        bool                  is_own_result = m->via && diagnosis_has(rule, "id", m->publisher); /* it is not republished again */
        struct traced_message result;

        if (!diagnosis_covers(json_object_get(rule, "from"), m->topic))
            continue;
        count++;
        result = judge_rule(d, rule, *m);
        json_array_foreach(json_object_get(rule, "actions"), k, action) {
            if (json_is_string(action))
                diagnosis_follow_action(d, &result, json_string_value(action));
            else if (diagnosis_has(action, "function", "republish") && !is_own_result)
                follow_republish(d, result, json_object_get(action, "args"), results_of(d, rule, m));
        }
    }
    return count;
}
