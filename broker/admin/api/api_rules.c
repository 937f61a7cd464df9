/* api_rules.c - rules: shown, made and changed, their counters, and trying a statement. */
#include <stdio.h>
#include <stdlib.h>

#include "bridge/bridge.h"
#include "broker/admin/api/api.h"
#include "broker/admin/api/consequences.h"
#include "broker/admin/api/defaults.h"
#include "broker/admin/queries/ask.h"
#include "broker/admin/queries/elsewhere.h"
#include "broker/admin/queries/notices.h"
#include "broker/admin/queries/together.h"
#include "broker/admin/settings/settings.h"
#include "broker/core/broker.h"
#include "broker/core/worker.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/random.h"
#include "broker/lib/expr/json_text.h"
#include "broker/lib/mqtt/topic.h"
#include "conf/settings/hocon/hocon.h"

/* ---- showing ---- */

/* Kept beside the rule, as EMQX does; one of the configuration file is as old as the node. */
static json_t *time_of(const struct call *c, const json_t *metadata, const char *key)
{
    json_int_t ms = json_integer_value(json_object_get(metadata, key));

    return json_time(ms > 0 ? (uint64_t)ms : c->broker->started_unix_ms);
}

/* Of "http:plant" and the like: how it is. */
static json_t *action_details(const struct call *c, const json_t *actions)
{
    json_t *details = json_array(), *item;
    size_t  i;

    json_array_foreach(actions, i, item) {
        struct view id = view_of(json_is_string(item) ? json_string_value(item) : "");
        size_t      colon = view_find(id, ':');
        json_t     *parts, *status;

        if (colon == id.len)
            continue;
        parts = bridge_parts(c->broker, BRIDGE_ACTIONS, id);
        status = json_object_get(json_array_get(parts, 0), "status");
        (void)json_array_append_new(details, json_pack("{s:s#, s:s, s:o}", "type", id.p, (int)colon, "name", id.p + colon + 1,
                                                       "status", status ? json_incref(status) : json_string("not_found")));
        json_decref(parts);
    }
    return details;
}

/* Thread: main. */
static json_t *rule_row(const struct call *c, const struct conf_rule *r)
{
    json_t *actions = settings_json(r->actions, true), *topics = bridge_sql_topics(view_of(r->sql));
    json_t *metadata = settings_json(r->metadata, true);
    json_t *row = json_pack("{s:s, s:s, s:s, s:o, s:o, s:b, s:s, s:o, s:o}", "id", r->id, "name", r->name, "sql", r->sql,
                            "from", topics ? topics : json_array(), "actions", actions ? defaults_of_rule_actions(actions) : json_array(), "enable",
                            r->enable, "description", r->description, "created_at", time_of(c, metadata, "created_at"),
                            "last_modified_at",
                            time_of(c, metadata, json_object_get(metadata, "last_modified_at") ? "last_modified_at" : "created_at"));

    (void)json_object_set_new(row, "action_details", action_details(c, json_object_get(row, "actions")));
    (void)json_object_set_new(row, "metadata", metadata ? metadata : json_object());
    return row;
}

static const struct conf_rule *rule_find(struct call *c)
{
    for (size_t i = 0; i < c->conf->rule_engine.rules_count; i++)
        if (view_eq_str(c->path[0], c->conf->rule_engine.rules[i].id))
            return &c->conf->rule_engine.rules[i];
    reply_error(c, 404, "NOT_FOUND", "Rule Id Not Found");
    return NULL;
}

static bool has_part(const struct call *c, const char *parameter, const char *text)
{
    struct view part = call_query(c, parameter);

    return !part.p || strstr(text, part.p);
}

static bool has_item(const struct call *c, const char *parameter, const json_t *list)
{
    struct view wanted = call_query(c, parameter);
    size_t      i;
    json_t     *item;

    json_array_foreach(list, i, item) {
        if (json_is_string(item) && call_query_has(c, parameter, view_of(json_string_value(item))))
            return true;
    }
    return !wanted.p;
}

/* "$bridges/mqtt:plant" is the source "mqtt:plant". */
static bool is_wanted_source(const struct call *c, const char *from)
{
    const char *slash = strchr(from, '/');

    return from[0] == '$' && slash && call_query_has(c, "source", view_of(slash + 1));
}

/* What stands behind FROM: a part of one of them, a filter that one matches, a source. */
static bool selects_from(const struct call *c, const json_t *from)
{
    struct view like = call_query(c, "like_from"), filter = call_query(c, "match_from"),
                source = call_query(c, "source");
    bool        is_like = !like.p, matches = !filter.p, has_source = !source.p;
    size_t      i;
    json_t     *item;

    json_array_foreach(from, i, item) {
        struct view topic = view_of(json_string_value(item));

        is_like |= like.p && strstr(topic.p, like.p);
        matches |= filter.p && topic_matches(filter, topic);
        has_source |= is_wanted_source(c, topic.p);
    }
    return is_like && matches && has_source;
}

/* The statement is read only for who asks about it. */
static bool statement_fits(const struct call *c, const struct conf_rule *r)
{
    static const char *const about[] = { "from", "like_from", "match_from", "source" };
    bool                     is_asked = false, fits;
    json_t                  *from;

    for (size_t i = 0; i < ARRAY_LEN(about); i++)
        is_asked |= call_query(c, about[i]).p != NULL;
    if (!is_asked)
        return true;
    from = bridge_sql_topics(view_of(r->sql));
    fits = has_item(c, "from", from) && selects_from(c, from);
    json_decref(from);
    return fits;
}

static bool actions_fit(const struct call *c, const struct conf_rule *r)
{
    json_t *actions = call_query(c, "action").p ? settings_json(r->actions, true) : NULL;
    bool    fit = has_item(c, "action", actions);

    json_decref(actions);
    return fit;
}

static bool is_wanted(const struct call *c, const struct conf_rule *r)
{
    struct view enable = call_query(c, "enable");

    return (!enable.p || view_eq(enable, VIEW("true")) == r->enable) && has_part(c, "like_id", r->id) &&
           has_part(c, "like_description", r->description) && statement_fits(c, r) && actions_fit(c, r);
}

/* Main waits for it: rows are made for the page only. */
static void list_rules(struct call *c)
{
    struct page p = call_page(c);
    json_t     *rows = json_array();
    uint64_t    count = 0;

    for (size_t i = 0; i < c->conf->rule_engine.rules_count; i++) {
        const struct conf_rule *r = &c->conf->rule_engine.rules[i];

        if (!is_wanted(c, r))
            continue;
        if (count >= p.skip && count - p.skip < p.limit)
            (void)json_array_append_new(rows, rule_row(c, r));
        count++;
    }
    reply_page(c, &p, rows, count);
}

static void show_rule(struct call *c)
{
    const struct conf_rule *r = rule_find(c);

    if (r)
        reply_json(c, 200, rule_row(c, r));
}

void api_rules(struct call *c) { settings_change(c, list_rules); }
void api_rule(struct call *c) { settings_change(c, show_rule); }

void api_rule_metrics(struct call *c)
{
    const struct conf_rule *r = rule_find(c);
    json_t                 *own;

    if (!r)
        return;
    own = json_pack("{s:s}", "node", c->broker->node_name);
    (void)json_object_update_new(own, bridge_rule_report(r->id));
    reply_json(c, 200, json_pack("{s:s, s:O, s:[o]}", "id", r->id, "metrics", json_object_get(own, "metrics"), "node_metrics", own));
    together_parts(c);
}

void api_rule_metrics_reset(struct call *c)
{
    const struct conf_rule *r = rule_find(c);

    if (!r)
        return;
    (void)bridge_rule_reset(r->id);    /* one that is off has none */
    elsewhere_too(c);
    reply_nothing(c);
}

/* ---- making and changing; on main ---- */

static const struct conf_rule *rule_of(const struct conf *conf, const char *id)
{
    for (size_t i = 0; i < conf->rule_engine.rules_count; i++) {
        if (strcmp(conf->rule_engine.rules[i].id, id) == 0)
            return &conf->rule_engine.rules[i];
    }
    return NULL;
}

/* What somebody sends, without what only an answer has. */
static json_t *sent_rule(const struct call *c, const char *time, json_t *metadata)
{
    static const char *const shown[] = { "id",      "from",        "created_at", "last_modified_at", "action_details",
                                         "status",  "node_status", "metrics",    "node_metrics",     "node",
                                         "metadata", "warnings" };
    json_t                  *rule = json_copy(c->body);

    for (size_t i = 0; i < ARRAY_LEN(shown); i++)
        (void)json_object_del(rule, shown[i]);
    (void)json_object_set_new(metadata, time, json_integer((json_int_t)clock_unix_ms()));
    (void)json_object_set_new(rule, "metadata", metadata);
    return rule;
}

static json_t *sent_metadata(const struct call *c)
{
    const json_t *sent = json_object_get(c->body, "metadata");

    return json_is_object(sent) ? json_copy((json_t *)(uintptr_t)sent) : json_object();
}

static bool write_rule(struct call *c, const char *id, json_t *rule)
{
    const struct view place[] = { VIEW("rule_engine"), VIEW("rules"), view_of(id) };
    size_t            i;
    json_t           *action;

    json_array_foreach(json_object_get(rule, "actions"), i, action) {
        if (json_is_string(action) && !strchr(json_string_value(action), ':')) {
            reply_error(c, 400, "BAD_REQUEST", "actions: expected TYPE:NAME, got \"%s\"", json_string_value(action));
            json_decref(rule);
            return false;
        }
    }
    return settings_set(c, place, ARRAY_LEN(place), rule);
}

/* `earlier_sql` may be NULL. */
static void reply_written(struct call *c, int status, const char *id, const char *earlier_sql)
{
    const struct conf_rule *r = rule_of(c->conf, id);
    json_t                 *row = rule_row(c, r), *warnings = bridge_rule_warnings(earlier_sql, r->sql);
    json_t                 *unfilled = bridge_unfilled_placeholders(c->conf, r->sql, r->actions);

    (void)json_array_extend(warnings, unfilled);
    json_decref(unfilled);
    if (json_array_size(warnings) > 0)
        (void)json_object_set(row, "warnings", warnings);
    json_decref(warnings);
    reply_json(c, status, row);
}

static void create(struct call *c)
{
    const char *sent = call_string(c, "id", NULL);
    char        made[32];

    (void)snprintf(made, sizeof(made), "rule_%08x", (unsigned)random_u64());
    if (sent && !*sent)
        reply_error(c, 400, "BAD_REQUEST", "empty rule id is not allowed");
    else if (sent && rule_of(c->conf, sent))
        reply_error(c, 400, "BAD_REQUEST", "rule id already exists");
    else if (write_rule(c, sent ? sent : made, sent_rule(c, "created_at", sent_metadata(c))))
        reply_written(c, 201, sent ? sent : made, NULL);
}

/* What is not named stays, and a rule that does not exist is created, as in EMQX. */
static void change(struct call *c)
{
    const struct view       place[] = { VIEW("rule_engine"), VIEW("rules"), c->path[0] };
    const struct conf_rule *r = rule_of(c->conf, c->path[0].p);
    json_t                 *rule, *shown, *kept, *metadata;

    if (!r) {
        if (!json_object_get(c->body, "sql"))
            reply_error(c, 400, "BAD_REQUEST", "sql: expected a value: it is required for a new rule");
        else if (write_rule(c, c->path[0].p, sent_rule(c, "created_at", sent_metadata(c))))
            reply_written(c, 200, c->path[0].p, NULL);
        return;
    }
    shown = rule_row(c, r);
    kept = settings_kept(c, place, ARRAY_LEN(place));
    metadata = json_copy(json_object_get(shown, "metadata"));
    (void)json_object_update_new(metadata, sent_metadata(c));
    rule = sent_rule(c, "last_modified_at", metadata);
    if (kept)
        (void)json_object_update_missing(rule, kept);
    if (write_rule(c, c->path[0].p, rule))
        reply_written(c, 200, c->path[0].p, json_string_value(json_object_get(shown, "sql")));
    json_decref(kept);
    json_decref(shown);
}

static void remove_one(struct call *c)
{
    if (rule_find(c) && write_rule(c, c->path[0].p, NULL))
        reply_nothing(c);
}

void api_rules_add(struct call *c) { settings_change(c, create); }
void api_rule_change(struct call *c) { settings_update(c, show_rule, change); }

void api_rule_delete(struct call *c)
{
    if (!consequences_are_asked_for(c))
        notices_rule_deletion(c, c->path[0]);
    settings_change(c, remove_one);
}

/* ---- the engine ---- */

/* All but the rules, which have rows of their own. */
void api_rule_engine(struct call *c)
{
    json_t *o = settings_shown(c, &VIEW("rule_engine"), 1);

    (void)json_object_del(o, "rules");
    reply_json(c, 200, o);
}

static void change_engine(struct call *c)
{
    const struct view place[] = { VIEW("rule_engine") };
    json_t           *sent = json_copy(c->body);

    (void)json_object_del(sent, "rules");
    if (settings_merge(c, place, 1, sent))
        api_rule_engine(c);
}

void api_rule_engine_put(struct call *c) { settings_update(c, api_rule_engine, change_engine); }

/* ---- trying ---- */

static json_t *warnings_of_sent_actions(const struct call *c, const char *sql)
{
    char              *text = json_text_write(json_object_get(c->body, "actions"), JSON_COMPACT);
    struct conf_report report;
    struct hocon       h;
    json_t            *warnings;

    conf_report_init(&report);
    hocon_init(&h, &report);
    warnings = bridge_unfilled_placeholders(c->conf, sql, hocon_parse_value(&h, "actions", view_of(text)));
    hocon_fini(&h);
    conf_report_fini(&report);
    free(text);
    return warnings;
}

/* The body is the rule's result, as in EMQX, and has no place for them. */
static void add_warning_headers(struct call *c, const struct conf_rule *r)
{
    enum { HEADERS_MAX = 10 };
    json_t *warnings = bridge_unfilled_placeholders(c->conf, r->sql, r->actions);

    for (size_t i = 0; i < min_size(json_array_size(warnings), HEADERS_MAX); i++) {
        char *quoted = json_dumps(json_array_get(warnings, i), JSON_ENCODE_ANY | JSON_ENSURE_ASCII), value[500];

        (void)snprintf(value, sizeof(value), "199 - %s", quoted);
        http_response_header(c->response, "Warning", value);
        free(quoted);
    }
    json_decref(warnings);
}

/* The result of SELECT stands alone; those of FOREACH are a list. */
static void answer_trial(struct call *c, const char *sql, enum bridge_trial outcome, const struct buffer *result,
                         const char *error)
{
    bool    is_one;
    json_t *list, *answer;

    if (outcome == TRIAL_INVALID) {
        reply_error(c, 400, "BAD_REQUEST", "%s", error);
        return;
    }
    if (outcome == TRIAL_NO_RESULT) {
        reply_error(c, 412, "NOT_MATCH", "SQL Not Match%s%s", error[0] ? ": " : "", error);
        return;
    }
    list = json_text_read(buffer_view(result), JSON_TEXT_KEEP_NUMBERS, NULL);
    is_one =
        json_array_size(list) == 1 && !bridge_sql_is_foreach(view_of(sql)) && !json_object_get(c->body, "contexts");
    answer = json_incref(is_one ? json_array_get(list, 0) : list);
    if (json_is_array(json_object_get(c->body, "actions")))
        answer = json_pack("{s:o?, s:o}", "result", answer, "warnings", warnings_of_sent_actions(c, sql));
    reply_json(c, 200, answer);
    json_decref(list);
}

static enum bridge_trial try_sql(struct call *c, const char *sql, struct buffer *result, char *error, size_t size)
{
    const json_t     *given = json_object_get(c->body, json_object_get(c->body, "contexts") ? "contexts" : "context");
    char             *context = given ? json_text_write(given, JSON_COMPACT) : NULL;
    enum bridge_trial outcome = bridge_try_sql(view_of(sql), view_of(context ? context : "{}"), result, error, size);

    free(context);
    return outcome;
}

void api_rule_test(struct call *c)
{
    struct buffer     result;
    char              error[300];
    enum bridge_trial outcome;

    buffer_init(&result);
    outcome = try_sql(c, call_string(c, "sql", ""), &result, error, sizeof(error));
    answer_trial(c, call_string(c, "sql", ""), outcome, &result, error);
    buffer_fini(&result);
}

/* What came of it goes to a worker, where actions run and the trace is written. */
struct rule_trial {
    struct question   question;
    char             *id;
    bool              with_actions;
    enum bridge_trial outcome;
    struct buffer     result;
    char              error[300];
};

static void follow_on_worker(struct worker *w, struct question *q)
{
    const struct rule_trial *t = (struct rule_trial *)q;
    const struct conf_rule  *r = rule_of(w->conf, t->id);

    if (r)
        bridge_follow_trial(w, r, t->outcome, buffer_view(&t->result), t->error, t->with_actions);
}

static void trial_free(struct question *q)
{
    struct rule_trial *t = (struct rule_trial *)q;

    buffer_fini(&t->result);
    free(t->id);
    free(t);
}

void api_rule_apply(struct call *c)
{
    const struct conf_rule *r = rule_of(c->conf, c->path[0].p);
    const json_t           *stops = json_object_get(c->body, "stop_action_after_template_rendering");
    struct rule_trial      *t;

    if (!r) {
        reply_error(c, 404, "RULE_NOT_FOUND", "The rule could not be found");
        return;
    }
    add_warning_headers(c, r);
    t = mem_zalloc(sizeof(*t));
    question_init(&t->question, follow_on_worker, trial_free);
    buffer_init(&t->result);
    t->id = mem_strdup(r->id);
    t->with_actions = json_is_false(stops);
    t->outcome = try_sql(c, r->sql, &t->result, t->error, sizeof(t->error));
    if (question_ask(&t->question, c->broker, 0))
        answer_trial(c, r->sql, t->outcome, &t->result, t->error);
    else
        api_no_answer(c);
    question_unref(&t->question);
}

void api_rule_events(struct call *c) { reply_json(c, 200, bridge_rule_events()); }
