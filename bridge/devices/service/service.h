#pragma once
/*
 * service.h - what the files of this folder share.
 *
 * Threads    the service's worker, unless a function says otherwise.
 */
#include "bridge/devices/model/model.h"
#include "bridge/devices/service/candidacy.h"
#include "bridge/devices/service/devices.h"
#include "bridge/devices/service/life_bit.h"
#include "broker/core/worker.h"
#include "broker/lib/base/table.h"

struct message;
struct process;
struct publish_request;
struct gateway;
struct record;

/* Of a device's settings and the files that they name. */
struct digests {
    uint64_t all;
    uint64_t identity; /* without the tags, and the keys that apply in place */
};

/* See ownership.h. */
enum device_role { ROLE_OWNER, ROLE_LEAVING, ROLE_STOPPED, ROLE_STANDBY };

struct live_device {
    struct table_item       item; /* of service.by_id */
    uint32_t                id;
    enum device_role        role;
    uint64_t                role_ms; /* since when, in clock_boottime_ms() */
    uint64_t                epoch;   /* of this node's ownership */
    struct candidacy        candidacy;
    uint32_t                unstored; /* in a cluster: its cycles and ticks whose messages wait for the log */
    struct life_bit         life_bit;
    struct digests          digests;
    struct device_settings *settings;
    struct model           *model;
    struct process         *process;     /* NULL for ThingsPro */
    struct gateway         *gateway;     /* only for ThingsPro */
    struct record          *records;     /* records.h */
    json_t                 *tag_indexes; /* by name; made at the first use */
    bool                    is_outdated; /* its new settings are wrong, so it goes on with these, but takes no commands */
    char                   *forwarding_problem; /* of forwarding.h; or NULL */
    struct {
        unsigned active; /* a bit for each alarm */
        uint32_t bad_tags;
        uint64_t missed_periods, missed_ms;
    } alarms;
    struct {
        uint64_t version; /* of what the observer has described in full */
        bool     is_online;
    } reported;
};

/* Another protocol that presents the devices: bridge/edge_node. It is set before the workers run. */
struct device_observer {
    /* As in struct model_output. */
    void (*reading_sent)(const struct model *m, uint32_t tag, const struct scaled *s, bool is_heartbeat);
    void (*pass_ended)(const struct model *m);
    void (*devices_changed)(void);
    /* On the owner: a new reference to what a command that it has carried means for this tag. NULL: its `value`. */
    json_t *(*command_value)(const struct model *m, uint32_t tag, const json_t *command);
    /* A publish_interceptor for its commands. */
    bool (*intercept)(struct worker *w, struct publish_request *r, struct message *m);
};

struct service {
    struct broker       *broker;
    devices_audit_fn    *audit;
    struct device_observer observer;
    struct live_device **devices; /* in the order of the section */
    size_t               count;
    struct table         by_id;
    json_t              *problems; /* name: the first wrong setting; also of devices that were not started. NULL: none */
    unsigned             unstored_changes; /* of the settings, whose messages wait for the log */
    bool                 is_closing, is_stopped;
};
extern struct service service;

/* Thread: any, once the workers exist. */
struct worker      *service_worker(void);
struct live_device *service_find(const char *name);
struct live_device *service_find_by_id(uint32_t id);
/* False: the device has no such tag. */
MUST_USE bool live_device_find_tag(struct live_device *d, struct view name, uint32_t *index);
/* Thread: any. */
bool service_is_clustered(void);

/* This node publishes for the device. */
static inline bool service_reads(const struct live_device *d)
{
    return d->role == ROLE_OWNER || d->role == ROLE_LEAVING;
}

/* The effects of the roles OWNER, STOPPED and STANDBY. processes_settle() is to follow. A standby has a new model and id. */
void service_start_reading(struct live_device *d);
void service_stop_reading(struct live_device *d);
void service_stand_by(struct live_device *d);
/* As model_set_offline(); it counts in d->unstored. */
void service_set_offline(struct live_device *d, const char *reason, const char *detail);
/* Ends what d->unstored has counted. The device may be gone by now. */
void service_note_commit(uint32_t id, bool stored);
/* What the device with this id has published was not stored. It may be gone by now. */
void service_note_loss(uint32_t id);
/* Once a full disk has room again, the devices repeat their state and latest values, with a gap. */
void service_repeat_unstored(void);
/* By the ordinary publish path; it joins the open hold. False: it was refused. */
bool service_publish(const struct device_message *m, struct view props);

/* ---- device_alarms.c ---- */

/* Also on a standby, which clears its alarms. */
void device_alarms_update(struct live_device *d, uint64_t now_ms);
void device_alarms_clear(struct live_device *d);
