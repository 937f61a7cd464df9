/* rule_alarms.c - alarms for rules that lose acknowledged messages: the publisher is never told of a rule's failure. */
#include <stdio.h>

#include "bridge/rules/rule_parts.h"
#include "bridge/rules/rule_review.h"
#include "bridge/sql/stateful/engine.h"
#include "broker/lib/base/alarm.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/base/log.h"

enum {
    QUIET_MS = 5 * 60 * 1000,    /* an alarm stays at least so long after the last loss, unless the rule is edited */
    COLUMNS_MS = 60000,
};

static json_t *active;    /* { alarm: activity_of() its rule at the last loss } */

static uint64_t count_losses(const struct rule_counters *c, enum rule_alarm which)
{
    if (which == RULE_ALARM_FAILING)
        return rule_counters_total(c, RULE_FAILED_EXCEPTION) + rule_counters_total(c, RULE_ACTIONS_FAILED);
    return rule_counters_total(c, RULE_WINDOWS_LATE) + rule_counters_total(c, RULE_WINDOWS_FULL);
}

/* An active alarm gets the latest reason. */
static void raise_alarm(const struct rule *r, const char *name, const char *what, const char *reason)
{
    char message[512];

    (void)snprintf(message, sizeof(message), "rule %s %s %s", r->id, what, reason);
    alarm_update(name, json_pack("{s:s, s:s}", "rule", r->id, "reason", reason), message);
}

static void raise_failing(const struct rule *r, const char *name)
{
    json_t     *failures = rule_failures_json(&r->counters->failures);
    const char *reason = json_string_value(json_object_get(json_array_get(failures, 0), "reason"));

    reason = reason ? reason : "see the log event rule_failed";
    raise_alarm(r, name, "has failed, so messages did not reach its actions:", reason);
    json_decref(failures);
}

void rule_report_drop(const struct rule *r, const struct engine_drop *drop)
{
    char reason[FAILURE_REASON], example[48];

    (void)snprintf(reason, sizeof(reason), "%s: %.*s", lack_name(drop->lack), VIEW_ARG(drop->topic));
    if (!rule_failures_count(&r->counters->drops, reason))
        return;
    (void)snprintf(example, sizeof(example), "{\"offset_ms\":%lld}", (long long)drop->offset_ms);
    rule_failures_show(&r->counters->drops, reason, view_of(example));
    log_limited(LOG_WARN, NULL, "rule_reading_affected rule=%s reason=%s topic=\"%.*s\" offset_ms=%lld", r->id,
                lack_name(drop->lack), VIEW_ARG(drop->topic), (long long)drop->offset_ms);
}

static void raise_dropping(const struct rule *r, const char *name)
{
    json_t     *drops = rule_failures_json(&r->counters->drops);
    char        all[FAILURES_KEPT * (FAILURE_REASON + 2)];
    const char *reason = json_array_size(drops) > 0 ? all : "its windows.dropped.* metrics say why";
    size_t      len = 0;

    for (size_t i = 0; i < json_array_size(drops) && len < sizeof(all); i++)
        len += (size_t)snprintf(all + len, sizeof(all) - len, "%s%s", i > 0 ? ", " : "",
                                json_string_value(json_object_get(json_array_get(drops, i), "reason")));
    raise_alarm(r, name, "has left messages out of its windows, join or history;", reason);
    json_decref(drops);
}

/* Changes when the rule gets a message or is edited. The owner of a window also gets the messages of other nodes. */
static json_int_t activity_of(const struct rule *r)
{
    uint64_t handled = rule_counters_total(r->counters, RULE_MATCHED) + atomic_load(&r->counters->advances);

    return (json_int_t)handled + (uint32_t)hash_view(view_of(r->text));
}

/* Silence does not show that a rule works again, so its alarm also waits for activity without a loss. */
static void sample_alarm(const struct rule *r, enum rule_alarm which, uint64_t now_ms, json_t *names)
{
    struct rule_alarm_watch *watch = &r->counters->alarms[which];
    uint64_t                 losses = count_losses(r->counters, which);
    char                     name[600];
    json_t                  *at_loss;

    if (watch->until_ms > 0 && watch->text_hash != hash_view(view_of(r->text)))
        watch->until_ms = now_ms; /* the statement that has failed is gone */
    if (losses > watch->losses)
        watch->until_ms = now_ms + QUIET_MS;
    watch->losses = losses;
    if (watch->until_ms == 0)
        return;
    watch->text_hash = hash_view(view_of(r->text));
    if (which == RULE_ALARM_FAILING)
        (void)snprintf(name, sizeof(name), "rule_failing/%s", r->id);
    else
        (void)snprintf(name, sizeof(name), "rule_dropping/%s", r->id);
    at_loss = json_object_get(active, name);
    if (watch->until_ms == now_ms + QUIET_MS || (!at_loss && now_ms < watch->until_ms)) {
        (void)json_object_set_new(names, name, json_integer(activity_of(r)));
        (which == RULE_ALARM_FAILING ? raise_failing : raise_dropping)(r, name);
    } else if (at_loss && (now_ms < watch->until_ms || json_integer_value(at_loss) == activity_of(r))) {
        (void)json_object_set(names, name, at_loss);
    }
}

/* A column that no row has is null, so the rule neither fails nor fires. It is looked for only while the rule gets messages. */
static void sample_columns(const struct rule *r, uint64_t now_ms)
{
    struct rule_alarm_watch *watch = &r->counters->columns;
    uint64_t                 matched = rule_counters_total(r->counters, RULE_MATCHED);
    char                     why[FAILURE_REASON];

    if (!sql_lookup_table(r->sql, 0).p || now_ms < watch->until_ms || matched == watch->losses)
        return;
    *watch = (struct rule_alarm_watch){ .losses = matched, .until_ms = now_ms + COLUMNS_MS };
    if (rule_review_columns(r->sql, why, sizeof(why)))
        return;
    (void)rule_failures_count(&r->counters->failures, why);
    r->counters->alarms[RULE_ALARM_FAILING].until_ms = now_ms + QUIET_MS;
    r->counters->alarms[RULE_ALARM_FAILING].text_hash = hash_view(view_of(r->text));
}

void rule_alarms_sample(const struct rule_set *set)
{
    json_t     *names = json_object(), *unused;
    const char *name;
    uint64_t    now_ms = clock_monotonic_ms();

    for (size_t i = 0; set && i < set->count; i++) {
        sample_columns(&set->rules[i], now_ms);
        for (unsigned which = 0; which < RULE_ALARMS; which++)
            sample_alarm(&set->rules[i], (enum rule_alarm)which, now_ms, names);
    }
    json_object_foreach(active, name, unused) {
        if (!json_object_get(names, name))
            (void)alarm_deactivate(name);
    }
    json_decref(active);
    active = names;
}

void rule_alarms_end(void)
{
    json_decref(active);
    active = NULL;
}
