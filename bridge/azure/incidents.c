/* incidents.c - see incidents.h. */
#include "bridge/azure/incidents.h"

#include <fnmatch.h>
#include <stdio.h>
#include <stdlib.h>

#include "broker/lib/base/mem.h"
#include "broker/lib/base/text_file.h"
#include "broker/lib/expr/json_text.h"
#include "broker/loss/message_loss.h"
#include "conf/settings/conf.h"

#define SITE_PREFIX "federation_site_alarms/"

/* Longer than the alarm of a cause needs to follow that of its consequence, and than most restarts of a node. */
enum { WAIT_MS = 45000 };
enum { DROPPING_MS = 5 * 60 * 1000 }; /* such an alarm stays at most so long after the last drop */
enum { ALARM_NAME_MAX = 700 };

/* Several nodes raise these alarms for one fault. */
static const char shared_kinds[] = "cluster_no_quorum cluster_node_down cluster_too_few_voters cluster_tables_stale "
                                   "disk_reserve messages_lost certificate_expiry connector action source "
                                   "action_stalled action_queue_full action_dropping disk_dropping";

static const struct consequence {
    const char *kinds, *causes;
    unsigned    precedes_ms, outlasts_ms; /* its cause, at most */
} consequences[] = {
    { "federation_site_down rule_stalled action_stalled action_queue_old", "cluster_no_quorum", 0, WAIT_MS },
    { "cluster_node_down", "cluster_no_quorum", WAIT_MS, WAIT_MS },
    { "cluster_too_few_voters cluster_leaders_uneven file_copies_missing",
      "cluster_no_quorum cluster_node_down disk_reserve", WAIT_MS, WAIT_MS },
    { "action_queue_full federation_queue_full file_transfer_full cluster_tables_stale",
      "cluster_no_quorum disk_reserve", WAIT_MS, WAIT_MS },
    { "action_dropping federation_dropping", "cluster_no_quorum disk_reserve", WAIT_MS, DROPPING_MS + WAIT_MS },
    { "disk_dropping", "disk_reserve", WAIT_MS, DROPPING_MS + WAIT_MS },
    { "action", "", WAIT_MS, WAIT_MS }, /* only has_dead_target() explains it */
};

/* federation_site_alarms/basel/action_stalled/http:x has the site "federation_site_alarms/basel/" and the subject "http:x". */
struct alarm_name {
    struct view site, kind;
    const char *subject;
};

static struct alarm_name split_name(const char *name)
{
    const char *own = name, *slash;
    size_t      len;

    while (view_starts_with(view_of(own), VIEW(SITE_PREFIX)) && (slash = strchr(own + strlen(SITE_PREFIX), '/')))
        own = slash + 1;
    len = strcspn(own, "/:");
    return (struct alarm_name){ { name, (size_t)(own - name) }, { own, len }, own[len] ? own + len + 1 : "" };
}

static bool is_listed(const char *kinds, struct view kind)
{
    for (struct view rest = view_of(kinds); rest.len > 0;) {
        size_t space = view_find(rest, ' ');

        if (view_eq((struct view){ rest.p, space }, kind))
            return true;
        rest = view_skip(rest, min_size(space + 1, rest.len));
    }
    return false;
}

/* `patterns` is a list, or one text with commas. */
static bool is_wanted(const struct conf_value *patterns, const char *name)
{
    bool found = false;

    for (uint32_t i = 0; patterns->type == CONF_V_ARRAY && i < patterns->count && !found; i++)
        found = is_wanted(patterns->items[i], name);
    for (struct view rest = view_of(conf_value_is_scalar(patterns) ? patterns->text : ""); rest.len > 0 && !found;) {
        size_t comma = view_find(rest, ',');
        char  *pattern = mem_strndup(text_trim((struct view){ rest.p, comma }));

        /* federation_site_alarms/SITE stands for all alarms of that site. */
        found = fnmatch(pattern, name, view_starts_with(view_of(name), VIEW(SITE_PREFIX)) ? FNM_LEADING_DIR : 0) == 0;
        free(pattern);
        rest = view_skip(rest, min_size(comma + 1, rest.len));
    }
    return found;
}

/* ---- the incident of an alarm ---- */

/* The alarm says that a node is unhealthy or has withdrawn, and that node reports a full volume. */
static bool is_about_full_node(const json_t *alarms, struct alarm_name n)
{
    char          unhealthy[ALARM_NAME_MAX];
    const json_t *faults;

    if (n.site.len > 0 || !is_listed("cluster_node_down cluster_node_unhealthy", n.kind))
        return false;
    (void)snprintf(unhealthy, sizeof(unhealthy), "cluster_node_unhealthy/%s", n.subject);
    faults = json_object_get(json_object_get(json_object_get(alarms, unhealthy), "details"), "faults");
    for (size_t i = 0; i < json_array_size(faults); i++) {
        if (view_eq_str(VIEW("space"), json_string_value(json_array_get(faults, i))))
            return true;
    }
    return false;
}

static bool has_expired(struct alarm_name n, const json_t *record, uint64_t unix_s)
{
    const json_t *end = json_object_get(json_object_get(record, "details"), "expires_at");

    return view_eq_str(n.kind, "certificate_expiry") && end && json_integer_value(end) <= (json_int_t)unix_s;
}

/* Returns the record that triggers the alarm's incident. Its `name` is that of the incident. */
static json_t *new_trigger(const json_t *alarms, const char *name, bool wants_disk_reserve, uint64_t unix_s)
{
    struct alarm_name n = split_name(name);
    json_t           *record = json_copy(json_object_get(alarms, name));

    if (wants_disk_reserve && is_about_full_node(alarms, n)) {
        (void)json_object_set_new(record, "name", json_string("disk_reserve"));
    } else if (has_expired(n, record, unix_s)) { /* the reminder's incident would not page again */
        (void)json_object_set_new(record, "name", json_sprintf("%s/expired", name));
        (void)json_object_set_new(record, "incident_severity", json_string("critical"));
    }
    return record;
}

/* Adds messages_lost/RECEIVER for a record of that alarm, which may be NULL. */
static void add_receiver_names(const json_t *record, struct name_map *names)
{
    const json_t *losses = json_object_get(json_object_get(record, "details"), "losses");
    char          name[ALARM_NAME_MAX];

    for (size_t i = 0; i < json_array_size(losses); i++) {
        (void)snprintf(name, sizeof(name), MESSAGE_LOSS_ALARM "/%s",
                       json_text_at(json_array_get(losses, i), "receiver"));
        (void)name_map_put(names, view_of(name));
    }
}

bool incidents_is_further_loss(const json_t *record, const struct name_map *peer_names)
{
    bool            has_new_receiver = false;
    struct name_map names = { 0 };

    if (!name_map_find(peer_names, VIEW(MESSAGE_LOSS_ALARM)) ||
        json_object_get(json_object_get(record, "details"), "taken_over"))
        return false;
    add_receiver_names(record, &names);
    NAME_MAP_FOREACH(receiver, &names)
        has_new_receiver |= !name_map_find(peer_names, view_of(receiver->name));
    name_map_clear(&names);
    return has_new_receiver;
}

void incidents_add_names(json_t *alarms, uint64_t unix_s, struct name_map *names)
{
    json_t     *record;
    const char *name;

    add_receiver_names(json_object_get(alarms, MESSAGE_LOSS_ALARM), names);
    json_object_foreach(alarms, name, record) {
        json_t *trigger = new_trigger(alarms, name, true, unix_s);

        (void)name_map_put(names, view_of(name));
        (void)name_map_put(names, json_view_at(trigger, "name"));
        json_decref(trigger);
    }
}

/* ---- consequences ---- */

/* A cause counts only if it pages through this action. */
static bool has_cause(const struct incident_input *in, const struct name_map *names, struct view site,
                      const char *causes)
{
    NAME_MAP_FOREACH(e, names) {
        struct alarm_name n = split_name(e->name);

        if (is_listed(causes, n.kind) && view_eq(n.site, site) && is_wanted(in->patterns, e->name))
            return true;
    }
    return false;
}

static bool pages(const struct incident_input *in, const char *name)
{
    return json_object_get(in->alarms, name) && (!in->patterns || is_wanted(in->patterns, name));
}

/* The alarm is about an action whose connector is down, or about the records of an action that is down. */
static bool has_dead_target(const struct incident_input *in, struct alarm_name n)
{
    struct view              id = view_of(n.subject), type = { id.p, view_find(id, ':') };
    const struct conf_value *action, *connector;
    char                     cause[ALARM_NAME_MAX];

    if (n.site.len > 0 || type.len == id.len || !is_listed("action action_stalled action_queue_old", n.kind))
        return false;
    (void)snprintf(cause, sizeof(cause), "action:%s", n.subject);
    if (!view_eq_str(n.kind, "action") && pages(in, cause))
        return true;
    action = conf_value_get(conf_value_get(in->actions, type), view_skip(id, type.len + 1));
    connector = conf_value_get(action, VIEW("connector"));
    if (!conf_value_is_scalar(connector))
        return false;
    (void)snprintf(cause, sizeof(cause), "connector:%.*s:%s", VIEW_ARG(type), connector->text);
    return pages(in, cause);
}

bool incidents_follows_dead_target(json_t *alarms, const struct conf_value *actions, const char *name)
{
    return has_dead_target(&(struct incident_input){ .alarms = alarms, .actions = actions }, split_name(name));
}

static const struct consequence *find_consequence(struct view kind)
{
    for (size_t i = 0; i < ARRAY_LEN(consequences); i++) {
        if (is_listed(consequences[i].kinds, kind))
            return &consequences[i];
    }
    return NULL;
}

/* `waits` has, by "ACTION ALARM", the time until which each consequence opens no incident. */
static bool has_to_wait(const struct incident_input *in, const struct name_map *own_names, const char *name,
                        struct name_map *waits)
{
    struct alarm_name         n = split_name(name);
    const struct consequence *c = find_consequence(n.kind);
    char                      key[2 * ALARM_NAME_MAX];

    if (!c)
        return false;
    (void)snprintf(key, sizeof(key), "%s %s", in->action, name);
    if (has_cause(in, own_names, n.site, c->causes) || has_cause(in, in->peer_names, n.site, c->causes) ||
        has_dead_target(in, n))
        name_map_put(waits, view_of(key))->value = in->now_ms + c->outlasts_ms;
    else if (!name_map_find(waits, view_of(key)))
        name_map_put(waits, view_of(key))->value = in->now_ms + c->precedes_ms;
    return in->now_ms < name_map_get(waits, view_of(key));
}

json_t *incidents_wanted(const struct incident_input *in, struct name_map *waits)
{
    json_t         *wanted = json_object(), *value;
    struct name_map own_names = { 0 };
    bool            wants_disk_reserve = in->is_shared && is_wanted(in->patterns, "disk_reserve");
    const char     *name;

    incidents_add_names(in->alarms, in->unix_s, &own_names);
    NAME_MAP_FOREACH(wait, waits) {
        if (!json_object_get(in->alarms, strchr(wait->name, ' ') + 1))
            name_map_remove(waits, wait);
    }
    json_object_foreach(in->alarms, name, value) {
        json_t           *trigger = new_trigger(in->alarms, name, wants_disk_reserve, in->unix_s);
        const char       *incident = json_text_at(trigger, "name");
        struct alarm_name n = split_name(incident);
        bool              is_shared = in->is_shared && n.site.len == 0 && is_listed(shared_kinds, n.kind);
        bool              is_renamed = strcmp(incident, name) != 0;
        json_t           *id = json_sprintf("%s%s", is_shared ? "/" : "", incident);

        /* The node whose disk is full has the better message. */
        if (is_wanted(in->patterns, name) && !(is_renamed && json_object_get(in->alarms, incident)))
            (void)json_object_set(wanted, json_string_value(id),
                                  !is_renamed && has_to_wait(in, &own_names, name, waits) ? json_null() : trigger);
        json_decref(id);
        json_decref(trigger);
    }
    name_map_clear(&own_names);
    return wanted;
}
