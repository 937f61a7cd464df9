/* invalid_settings.c - see invalid_settings.h. */
#include "broker/admin/settings/invalid_settings.h"

#include <ctype.h>

#include "auth/authorize.h"
#include "bridge/bridge.h"
#include "bridge/devices/service/devices.h"
#include "broker/admin/settings/acl_edits.h"
#include "broker/admin/settings/base_edits.h"
#include "broker/core/broker.h"
#include "broker/core/durable/stream/collection.h"
#include "broker/core/hook.h"
#include "broker/lib/base/alarm.h"
#include "broker/store/node_state.h"
#include "cluster/membership/link_check.h"
#include "conf/settings/changes/stored_files.h"
#include "conf/settings/checks/unused_guards.h"
#include "conf/settings/load.h"
#include "conf/settings/output/hidden.h"
#include "conf/settings/walk.h"

#define INVALID_PREFIX "invalid_setting/"
#define HIDDEN_PREFIX  "hidden_setting/"

static invalid_settings_fn *upper_check;

/* The issues of the running settings. They are kept, because the files that those name may have changed since. */
static struct conf_report in_force;

void invalid_settings_set_check(invalid_settings_fn *check)
{
    upper_check = check;
}

static void find_unusable_packet_sizes(const struct conf *conf, struct conf_report *report)
{
    enum { SMALLEST_CONNECT_BYTES = 12 }; /* the Remaining Length in MQTT 3.1.1, with an empty client ID */

    for (size_t i = 0; i < conf->zones_count; i++) {
        char key[300] = "mqtt.max_packet_size";

        if (conf->zones[i].mqtt.max_packet_size >= SMALLEST_CONNECT_BYTES)
            continue;
        if (i > 0)
            (void)snprintf(key, sizeof(key), "zones.%s.mqtt.max_packet_size", conf->zones[i].name);
        conf_report_add(report, CONF_INVALID, NULL, 0, key,
                        "no CONNECT fits, so every client is refused; give a larger size, such as 1MB");
    }
}

/* The report is initialised here, and may have issues of other severities too. */
static void find_invalid(struct conf *conf, struct conf_report *report)
{
    conf_report_init(report);
    conf_find_invalid(conf, report);
    find_unusable_packet_sizes(conf, report);
    authorization_find_invalid(conf, report);
    bridge_find_invalid(conf, report);
    collections_find_invalid(conf, report);
    devices_find_invalid(conf, report);
    if (node_state_expects_peers(conf->data_dir, conf))
        link_check_find_invalid(conf, report);
    if (upper_check)
        upper_check(conf, report);
}

/* ---- changes ---- */

static const char *skip_index(const char *key)
{
    while (key[0] == '.' && isdigit((unsigned char)key[1]) && strchr(".", key[1 + strspn(key + 1, "0123456789")]))
        key += 1 + strspn(key + 1, "0123456789");
    return key;
}

/* Positions in lists do not count, because a change may move the element. */
static bool is_same_issue(const struct conf_issue *a, const struct conf_issue *b)
{
    const char *x = skip_index(a->key), *y = skip_index(b->key);

    while (*x && *x == *y) {
        x = skip_index(x + 1);
        y = skip_index(y + 1);
    }
    return *x == *y && a->severity == b->severity && strcmp(a->message, b->message) == 0;
}

static size_t count_same(const struct conf_issue *items, size_t count, const struct conf_issue *issue)
{
    size_t same = 0;

    for (size_t i = 0; i < count; i++)
        same += is_same_issue(&items[i], issue);
    return same;
}

void invalid_settings_find_new(struct conf *candidate, conf_error_fn *error, void *arg)
{
    struct conf_report after;

    find_invalid(candidate, &after);
    for (size_t i = 0; i < after.count; i++) {
        const struct conf_issue *issue = &after.items[i];

        if ((issue->severity == CONF_INVALID || issue->severity == CONF_ERROR) &&
            count_same(after.items, i + 1, issue) > count_same(in_force.items, in_force.count, issue))
            error(arg, issue->key, issue->message);
    }
    conf_report_fini(&after);
}

/* ---- alarms ---- */

/* Adds { name: message } with the first issue of each key. */
static void want_alarms(json_t *wanted, const struct conf_report *report, enum conf_severity severity,
                        const char *prefix)
{
    char name[600], message[1600];

    for (size_t i = report->count; i-- > 0;) {
        const struct conf_issue *issue = &report->items[i];

        (void)snprintf(name, sizeof(name), "%s%s", prefix, issue->key);
        (void)snprintf(message, sizeof(message), "%s: %s", issue->key, issue->message);
        if (issue->severity == severity)
            (void)json_object_set_new_nocheck(wanted, name, json_string_nocheck(message));
    }
}

static json_t *wanted_invalid(const struct broker *b)
{
    json_t *wanted = json_object();

    conf_report_fini(&in_force);
    find_invalid(b->conf, &in_force);
    link_check_follow_listeners(b->conf);
    want_alarms(wanted, &in_force, CONF_INVALID, INVALID_PREFIX);
    return wanted;
}

static json_t *wanted_hidden(const struct broker *b)
{
    json_t            *wanted = json_object();
    struct conf_report report;

    conf_report_init(&report);
    conf_find_hidden(&b->source, b->conf, &report);
    acl_edits_find_hidden(&b->source, b->conf, true, &report);
    stored_files_find_edits(b->conf, &report);
    base_edits_find_hidden(b, &report);
    want_alarms(wanted, &report, CONF_WARNING, HIDDEN_PREFIX);
    conf_report_fini(&report);
    return wanted;
}

static void note_active(const struct alarm *a, void *active)
{
    (void)json_object_set_new_nocheck(active, a->name, json_string_nocheck(a->message));
}

/* Takes over `wanted`, whose names have the prefix. */
static void update_alarms(const char *prefix, json_t *wanted)
{
    json_t     *active = json_object(), *message;
    const char *name;

    alarms_each(true, note_active, active);
    json_object_foreach(active, name, message) {
        const char *now = json_string_value(json_object_get(wanted, name));

        if (!view_starts_with(view_of(name), view_of(prefix)))
            continue;
        if (!now || !view_starts_with(view_of(now), view_of(json_string_value(message)))) /* an alarm's text is cut */
            (void)alarm_deactivate(name);
    }
    json_object_foreach(wanted, name, message)
        (void)alarm_activate(name, json_pack("{s:s}", "key", strchr(name, '/') + 1), "%s", json_string_value(message));
    json_decref(active);
    json_decref(wanted);
}

static void on_conf_changed(struct broker *b, const struct conf *before, const struct conf *after)
{
    update_alarms(INVALID_PREFIX, wanted_invalid(b));
    if (conf_crl_files_are_unused(b->conf))
        (void)alarm_activate("crl_unused", json_object(), "crl_cache.files: " CONF_CRL_UNUSED_TEXT);
    else
        (void)alarm_deactivate("crl_unused");
    if (before == after || !conf_is_same_load(before, after))    /* else cluster.hocon would be read for each new rule */
        update_alarms(HIDDEN_PREFIX, wanted_hidden(b));
}

void invalid_settings_start(struct broker *b)
{
    on_conf_changed(b, b->conf, b->conf);
    hook_add_conf_changed(on_conf_changed);
}
