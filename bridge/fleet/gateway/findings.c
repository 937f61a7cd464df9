/* findings.c - see findings.h. */
#include "bridge/fleet/gateway/findings.h"

#include "bridge/fleet/cloud/site_health.h"
#include "bridge/fleet/gateway/watch_list.h"
#include "bridge/fleet/layers.h"
#include "broker/lib/base/clock.h"

enum { FIRST_READINGS_MS = 3000 }; /* the list of devices is renewed every second */
enum { IN_PROGRESS_MS = 1000 };    /* for the messages that a rule is processing when it is replaced */

static uint64_t observed_since_ms; /* the latest commit, or the start */
static uint64_t restored_unix_ms;  /* when the latest rollback had taken effect */

static json_t *watched_subjects(const json_t *attempt, const char *kind)
{
    return json_object_get(json_object_get(attempt, "watch_list"), kind);
}

static json_t *kept_subjects(const json_t *attempt, const char *kind)
{
    return json_object_get(json_object_get(attempt, "active"), kind);
}

/* Returns { name: device } for those of `names` that are not online, or have bad tags. */
static json_t *failing_devices(const json_t *names)
{
    json_t *devices = json_object_size(names) > 0 ? fleet_host()->devices() : NULL, *failing = json_object(), *device;
    size_t  k;

    json_array_foreach(devices, k, device) {
        bool works = fleet_text_is(device, "reason", "disabled") ||
                     (fleet_text_is(device, "state", "online") && fleet_number(device, "bad_tags") == 0);

        if (!works && json_object_get(names, json_text_at(device, "name")))
            (void)json_object_set(failing, json_text_at(device, "name"), device);
    }
    json_decref(devices);
    return failing;
}

bool fleet_findings_are_pending(const struct fleet_installer *i)
{
    uint64_t    elapsed_ms = clock_monotonic_ms() - i->trial_start_ms;
    json_t     *changed = watched_subjects(i->attempt, "changed_devices");
    json_t     *failing = failing_devices(changed), *device, *rule;
    bool        is_pending = json_object_size(changed) > 0 && elapsed_ms < FIRST_READINGS_MS;
    const char *name;

    json_object_foreach(failing, name, device) {
        is_pending |= fleet_text_is(device, "state", "connecting");
    }
    json_decref(failing);
    json_object_foreach(watched_subjects(i->attempt, "rules"), name, rule) {
        if (fleet_flag(rule, "is_undecided"))
            return elapsed_ms < fleet_number(i->attempt, "period_ms");
    }
    return is_pending && elapsed_ms < fleet_trial_settle_ms(fleet_number(i->attempt, "period_ms"));
}

/* The version of the highest layer that has the rule, or "". */
static const char *version_of_rule(const json_t *layers, const char *id)
{
    for (size_t k = json_array_size(layers); k-- > 0;) {
        if (json_object_get(fleet_setting_at(json_array_get(layers, k), "settings.rule_engine.rules"), id))
            return json_text_at(json_array_get(layers, k), "version");
    }
    return "";
}

void fleet_findings_note_rollback(void)
{
    restored_unix_ms = clock_unix_ms() + IN_PROGRESS_MS;
}

bool fleet_rule_has_failed_since(const json_t *metrics, uint64_t unix_ms)
{
    return fleet_number(metrics, "last_at") >= max_u64(unix_ms, restored_unix_ms);
}

/* Keeps only the first error, because the cloud stores each change of a finding. */
static void update_rule(json_t *rule, const json_t *metrics)
{
    if (fleet_rule_has_result(rule, observed_since_ms))
        (void)json_object_del(rule, "is_silent");
    if (!fleet_flag(rule, "is_edited") || fleet_rule_count(rule, metrics, "errors") == 0 ||
        !fleet_rule_has_failed_since(metrics, 0))
        return;
    if (!*json_text_at(rule, "error"))
        fleet_set_text(rule, "error", json_text_at(metrics, "reason"));
    fleet_set_number(rule, "quiet_since_ms", clock_unix_ms());
    fleet_set_number(json_object_get(rule, "base"), "errors", fleet_number(metrics, "errors"));
    fleet_set_number(json_object_get(rule, "base"), "successes", fleet_number(metrics, "successes"));
}

/* True: a rule is forgotten, or is no longer silent. */
static bool update_rules(json_t *rules, uint64_t trial_period_ms)
{
    json_t     *all_metrics = json_object_size(rules) > 0 ? fleet_host()->rule_metrics() : NULL, *rule;
    bool        has_changed = false;
    const char *id;
    void       *next;

    json_object_foreach_safe(rules, next, id, rule)
    {
        const json_t *metrics = json_object_get(all_metrics, id);
        bool          was_silent = fleet_flag(rule, "is_silent"), works;

        update_rule(rule, metrics);
        has_changed |= was_silent != fleet_flag(rule, "is_silent");
        works = fleet_rule_count(rule, metrics, "successes") > 0 && !fleet_flag(rule, "is_silent");
        if (!metrics || (works && clock_unix_ms() >= fleet_number(rule, "quiet_since_ms") + trial_period_ms))
            has_changed |= json_object_del(rules, id) == 0;
    }
    json_decref(all_metrics);
    return has_changed;
}

void fleet_findings_commit(json_t *attempt, const json_t *layers)
{
    json_t     *active = fleet_member(attempt, "active", json_object);
    json_t     *devices = fleet_member(active, "devices", json_object);
    json_t     *rules = fleet_member(active, "rules", json_object), *rule;
    const char *id;

    (void)json_object_update(devices, watched_subjects(attempt, "changed_devices"));
    json_object_foreach(rules, id, rule) {
        if (!*json_text_at(rule, "version") || !fleet_text_is(rule, "version", version_of_rule(layers, id)))
            (void)json_object_del(rule, "is_silent");
    }
    json_object_foreach(watched_subjects(attempt, "rules"), id, rule) {
        fleet_set_text(rule, "version", version_of_rule(layers, id));
        fleet_set_number(rule, "quiet_since_ms", clock_unix_ms());
        if (fleet_flag(rule, "is_edited") || fleet_flag(rule, "is_silent"))
            (void)json_object_set(rules, id, rule);
    }
    observed_since_ms = clock_monotonic_ms();
    (void)update_rules(rules, fleet_number(attempt, "period_ms"));
}

bool fleet_findings_forget_resolved(json_t *attempt, uint64_t trial_period_ms)
{
    json_t     *devices = kept_subjects(attempt, "devices"), *failing = failing_devices(devices), *subject;
    bool        has_changed = false;
    const char *name;
    void       *next;

    if (observed_since_ms == 0)
        observed_since_ms = clock_monotonic_ms();
    json_object_foreach_safe(devices, next, name, subject)
    {
        if (!json_object_get(failing, name) && clock_monotonic_ms() - observed_since_ms >= trial_period_ms)
            has_changed |= json_object_del(devices, name) == 0;
    }
    json_decref(failing);
    return update_rules(kept_subjects(attempt, "rules"), trial_period_ms) || has_changed;
}

/* A layer that has only files may replace those which another layer names. */
static const char *target_of_key(const json_t *layers, const char *section, const char *key)
{
    const char *target = "";
    size_t      count = 0;

    for (size_t k = 0; k < json_array_size(layers); k++) {
        const json_t *layer = json_array_get(layers, k);
        const json_t *settings = fleet_setting_at(json_object_get(layer, "settings"), section);

        if (settings ? fleet_setting_at(settings, key) != NULL
                     : json_object_size(json_object_get(layer, "files")) > 0) {
            target = json_text_at(layer, "target");
            count++;
        }
    }
    return count == 1 ? target : "";
}

static json_t *describe_failure(const json_t *device)
{
    const char *reason = json_text_at(device, "reason");

    if (!fleet_text_is(device, "state", "online"))
        return json_sprintf("is %s%s%s", json_text_at(device, "state"), *reason ? ": " : "", reason);
    return json_sprintf("has bad tags: %u of %u", (unsigned)fleet_number(device, "bad_tags"),
                        (unsigned)fleet_number(device, "tags"));
}

json_t *fleet_findings_list(const struct fleet_installer *i, const json_t *overridden)
{
    const json_t *layers = json_object_get(i->state, "layers");
    json_t       *list = json_array(), *failing = failing_devices(kept_subjects(i->attempt, "devices")), *subject;
    const char   *name;
    size_t        k;

    json_object_foreach(failing, name, subject) {
        fleet_finding_add(list, "device", name, describe_failure(subject), target_of_key(layers, "devices", name));
    }
    json_object_foreach(kept_subjects(i->attempt, "rules"), name, subject) {
        const char *target = target_of_key(layers, "rule_engine.rules", name), *error = json_text_at(subject, "error");
        const char *result = fleet_item(json_object_get(subject, "results"), 0);

        if (fleet_flag(subject, "is_silent"))
            fleet_finding_add(list, "rule", name, json_sprintf("no longer publishes %s", result), target);
        if (*error)
            fleet_finding_add(list, "rule", name, json_sprintf("has failed: %s", error), target);
    }
    json_array_foreach(overridden, k, subject) {
        fleet_finding_add_overridden(list, subject, target_of_key(layers, "", json_text_at(subject, "key")));
    }
    json_decref(failing);
    return list;
}
