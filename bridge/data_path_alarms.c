/* data_path_alarms.c - see data_path_alarms.h. */
#include "bridge/data_path_alarms.h"

#include <stdio.h>
#include <stdlib.h>

#include "bridge/integration.h"
#include "bridge/queue/replication.h"
#include "bridge/rules/rule.h"
#include "broker/core/session/restored_commands.h"
#include "broker/lib/base/alarm.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/os/store_clock.h"

enum { DROPPING_MS = 5 * 60 * 1000 };    /* how long the alarm stays after the last drop */

/* ---- settings ---- */

static json_t *raised;    /* the names of the active alarms about settings, as keys; thread: main */

static void note_missing_action(json_t *names, const char *kind, const char *owner, const char *action)
{
    const struct sink *sink = sink_find(view_of(action));
    char               name[600];

    if (sink && atomic_load(&sink->is_known))
        return;
    (void)snprintf(name, sizeof(name), "action_missing/%s/%s", owner, action);
    (void)json_object_set_new(names, name, json_true());
    (void)alarm_activate(name, json_pack("{s:s, s:s}", kind, owner, "action", action),
                         "%s %s names the action %s, which does not exist", kind, owner, action);
}

static void note_running(void *running, const char *id, struct rule_counters *counters)
{
    (void)counters;
    buffer_append(running, &id, sizeof(id));
}

static void check_rule(json_t *names, const struct conf_rule *rule, bool runs)
{
    const struct conf_value *actions = rule->actions;
    char                     name[600];

    for (size_t i = 0; actions && actions->type == CONF_V_ARRAY && i < actions->count; i++)
        if (conf_value_is_scalar(actions->items[i]))
            note_missing_action(names, "rule", rule->id, actions->items[i]->text);
    if (runs)
        return;
    (void)snprintf(name, sizeof(name), "rule_invalid/%s", rule->id);
    (void)json_object_set_new(names, name, json_true());
    (void)alarm_activate(name, json_pack("{s:s}", "rule", rule->id),
                         "rule %s does not run because its SQL is invalid; the log event rule_invalid says why",
                         rule->id);
}

static void check_rules(json_t *names, const struct conf *conf)
{
    struct buffer running = { 0 }; /* IDs, in the order of the settings */
    size_t        next = 0;

    rules_each_running(note_running, &running);
    for (size_t i = 0; i < conf->rule_engine.rules_count; i++) {
        const struct conf_rule *rule = &conf->rule_engine.rules[i];
        const char *const      *ids = (const void *)running.data;
        bool runs = next < buffer_len(&running) / sizeof(*ids) && strcmp(ids[next], rule->id) == 0;

        next += runs;
        if (rule->enable)
            check_rule(names, rule, runs);
    }
    buffer_fini(&running);
}

static void check_fallbacks(json_t *names, const struct conduit *action)
{
    const struct conf_value *list = conduit_common(action)->fallback_actions;

    for (size_t i = 0; list && list->type == CONF_V_ARRAY && i < list->count; i++) {
        const struct conf_value *type = conf_value_get(list->items[i], VIEW("type"));
        const struct conf_value *name = conf_value_get(list->items[i], VIEW("name"));
        char                     id[300];

        if (!conf_value_is_scalar(type) || !conf_value_is_scalar(name))
            continue;
        (void)snprintf(id, sizeof(id), "%s:%s", type->text, name->text);
        note_missing_action(names, "fallback_of", action->id, id);
    }
}

static void check_entry(void *names, const struct integration_entry *e)
{
    char  id[300];
    char *name;

    if (e->link && e->role == CONDUIT_ACTION)
        check_fallbacks(names, e->link);
    if (!e->wrong)
        return;
    (void)snprintf(id, sizeof(id), "%s:%s", e->type, e->name);
    name = conduit_raise_alarm(e->role, id, e->wrong);
    (void)json_object_set_new(names, name, json_true());
    free(name);
}

void data_path_alarms_load(const struct conf *conf)
{
    json_t     *names = conf ? json_object() : NULL, *unused;
    const char *name;

    if (conf)
        check_rules(names, conf);
    for (unsigned role = 0; conf && role < CONDUIT_ROLES; role++)
        integration_each((enum conduit_role)role, check_entry, names);
    json_object_foreach(raised, name, unused) {
        if (!json_object_get(names, name))
            (void)alarm_deactivate(name);
    }
    json_decref(raised);
    raised = names;
}

/* ---- queues ---- */

enum queue_alarm { QUEUE_STALLED, QUEUE_OLD, QUEUE_FULL, QUEUE_DEAD_LETTERS, QUEUE_DROPPING, QUEUE_ORPHANED };

static bool has_only_withheld_commands(struct sink *s)
{
    return strcmp(s->id, RESTORED_COMMANDS_QUEUE) == 0 && sink_backlog(s).waiting == 0;
}

static void set_alarm(struct sink *s, enum queue_alarm which, bool active)
{
    static const struct {
        const char *name, *text;
    } alarms[] = {
        [QUEUE_STALLED] = { "action_stalled", "delivers none of its waiting records" },
        [QUEUE_OLD] = { "action_queue_old", "has records that have waited longer than resource_opts.age_alarm_after" },
        [QUEUE_FULL] = { "action_queue_full", "has a full queue; resource_opts.overflow decides what happens to new records" },
        [QUEUE_DEAD_LETTERS] = { "action_dead_letters", "has dead letters; repair the cause" },
        [QUEUE_DROPPING] = { "action_dropping",
                             "has dropped records in the last 5 minutes; its dropped.* metrics say why" },
        [QUEUE_ORPHANED] = { "action_queue_orphaned", "does not exist, but its queue has records or dead letters; "
                                                      "create it again, or see `ctl actions orphans`" },
    };
    bool is_rule = queue_is_of_failed_inputs(view_of(s->id));
    char name[600];

    if (active == ((s->watch.alarms >> which & 1) != 0))
        return;
    s->watch.alarms ^= 1u << which;
    (void)snprintf(name, sizeof(name), "%s/%s", alarms[which].name, s->id);
    if (active && which == QUEUE_DEAD_LETTERS && has_only_withheld_commands(s))
        (void)alarm_activate(name, json_pack("{s:s}", "action", s->id),
                             "commands were withheld after a restore; see `ctl actions dead-letters %s`, send again "
                             "those that have not run, then use `ctl actions purge %s`",
                             s->id, s->id);
    else if (active && which == QUEUE_DEAD_LETTERS)
        (void)alarm_activate(name, is_rule ? json_pack("{s:s}", "action", s->id)
                                           : json_pack("{s:s, s:I}", "action", s->id, "queuing", (json_int_t)sink_backlog(s).waiting),
                             "%s%s %s, then use `ctl actions retry %s`, or `ctl actions delete-dead-letters %s`",
                             is_rule ? "" : "action ", s->id,
                             is_rule ? "has failed for messages, which it keeps as dead letters; correct the rule" : alarms[which].text,
                             s->id, s->id);
    else if (active && is_rule)
        (void)alarm_activate(name, json_pack("{s:s}", "action", s->id),
                             "%s has dropped dead letters in the last 5 minutes, for lack of room", s->id);
    else if (active)
        (void)alarm_activate(name, json_pack("{s:s, s:I}", "action", s->id, "queuing", (json_int_t)sink_backlog(s).waiting),
                             "action %s %s", s->id, alarms[which].text);
    else
        (void)alarm_deactivate(name);
}

/* Two samples in a row, because the queue of a deleted action is discarded a moment after its settings have gone. */
static void sample_orphan(struct sink *s, struct sink_backlog backlog)
{
    bool is_orphaned = sink_is_orphaned(s) && !has_only_withheld_commands(s);
    bool is_active = is_orphaned && s->watch.was_orphaned;

    s->watch.was_orphaned = is_orphaned;
    if (is_active && !(s->watch.alarms >> QUEUE_ORPHANED & 1))
        log_warn(
            NULL,
            "queue_without_action action=%s waiting=%llu failed=%llu hint=\"they are sent when the action is back\"",
            s->id, (unsigned long long)backlog.waiting, (unsigned long long)backlog.failed);
    set_alarm(s, QUEUE_ORPHANED, is_active);
}

/* A disk at its reserve stops an empty queue too, but has its own alarm. */
static bool has_full_queue(struct sink *s, struct sink_backlog backlog)
{
    return atomic_load(&s->full) &&
           (backlog.waiting + backlog.failed > 0 || !(sinks_disk_is_full() || sink_replicas_lack_disk(s)));
}

static void sample_queue(void *arg, struct sink *s)
{
    struct sink_watch *w = &s->watch;
    uint64_t           now_ms = clock_monotonic_ms(), unix_ms = store_clock_ms();
    struct sink_backlog backlog = sink_backlog(s);
    uint64_t           oldest_ms = backlog.oldest_ms, dropped = atomic_load(&s->dropped);
    uint64_t           left = atomic_load(&s->success) + atomic_load(&s->failed) + atomic_load(&s->handed_over);
    bool               waits = backlog.waiting > 0;

    (void)arg;
    if (!waits || left != w->left || w->moved_ms == 0)
        w->moved_ms = now_ms;
    if (dropped > w->dropped)
        w->dropping_until_ms = now_ms + DROPPING_MS;
    w->left = left;
    w->dropped = dropped;
    set_alarm(s, QUEUE_STALLED, waits && now_ms - w->moved_ms > atomic_load(&s->stall_alarm_ms));
    set_alarm(s, QUEUE_OLD,
              waits && oldest_ms > 0 && unix_ms - min_u64(unix_ms, oldest_ms) > atomic_load(&s->age_alarm_ms));
    set_alarm(s, QUEUE_FULL, has_full_queue(s, backlog));
    set_alarm(s, QUEUE_DEAD_LETTERS, backlog.failed > 0);
    set_alarm(s, QUEUE_DROPPING, dropped > 0 && now_ms < w->dropping_until_ms);
    sample_orphan(s, backlog);
}

void data_path_alarms_sample(void)
{
    sinks_each(sample_queue, NULL);
}
