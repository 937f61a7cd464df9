#pragma once
/*
 * incidents.h - decides which PagerDuty incidents an action should have open, so that one fault pages once.
 *
 * An incident's ID is the name of its alarm. If all nodes of a cluster share the incident, a slash stands before that name.
 * An alarm that can be the consequence of another one opens no incident while that cause pages, or may be about to.
 * conf/deploy/prometheus/alertmanager.yml does the same for Prometheus.
 *
 * Threads    any; the functions have no state of their own.
 */
#include <jansson.h>

#include "broker/lib/base/name_map.h"

struct conf_value;

struct incident_input {
    json_t                  *alarms;        /* { name: record } of this node's active alarms */
    const struct name_map   *peer_names;    /* incidents_add_names() of the other nodes */
    const char              *action;        /* its ID */
    const struct conf_value *patterns;      /* the action's setting `alarms`; NULL: all */
    const struct conf_value *actions;       /* the settings of all actions */
    bool                     is_shared;     /* the nodes of this cluster can share incidents */
    uint64_t                 now_ms;        /* monotonic */
    uint64_t                 unix_s;
};

/* Returns { ID: record that triggers it }. The record of a consequence that has to wait is JSON's null.
 * `waits` is a map that the caller keeps for all actions from one call to the next. */
MUST_USE json_t *incidents_wanted(const struct incident_input *in, struct name_map *waits);
/* Adds the names of these alarms, of the incidents that they can open, and messages_lost/RECEIVER. */
void incidents_add_names(json_t *alarms, uint64_t unix_s, struct name_map *names);
/* `record` is this node's new messages_lost. True: other nodes have that alarm too, but not for all of its receivers. */
bool incidents_is_further_loss(const json_t *record, const struct name_map *peer_names);
/* The alarm `name` is about an action, and another of the `alarms` says that its target is down. */
bool incidents_follows_dead_target(json_t *alarms, const struct conf_value *actions, const char *name);

static inline bool incident_is_shared(const char *id)
{
    return id[0] == '/';
}

static inline const char *incident_name(const char *id)
{
    return incident_is_shared(id) ? id + 1 : id;
}
