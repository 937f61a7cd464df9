#pragma once
/*
 * doctor.h - `mainspring ctl doctor`: is this machine, and this configuration, fit for the node?
 *
 * It looks at what operators forget: descriptors, kernel limits, ports, disk, certificates, the clock, settings that
 * have no effect. Each finding says what to change. Nothing is changed by it but a file in the data folder, written and
 * removed to see how fast the disk syncs.
 *
 * Threads    any that may wait a few seconds.
 */
#include <jansson.h>

#include "broker/lib/base/base.h"
#include "conf/settings/conf.h"

struct doctor_patient {
    const struct conf        *conf;         /* in force, or to be */
    json_t                   *settings;     /* doctor_settings() */
    const json_t             *listeners;    /* of a node that runs, as inspect_listeners() has them; NULL: it does not */
};

/* What the configuration says in vain. origins: of conf/settings/output/origins.h. Thread: main. */
json_t *doctor_settings(const struct conf_source *source, const json_t *origins);

/* [{ "check": "descriptors", "status": "ok|warning|error", "found": "...", "advice": "..." }, ...] */
json_t *doctor_examine(const struct doctor_patient *p);
/* All findings for a node that does not run. `diagnose` returns further ones, and may be NULL. `try_start` comes last. */
json_t *doctor_examine_stopped(const struct conf_source *source, struct conf *conf,
                               void (*try_start)(struct conf *conf, struct conf_report *report),
                               json_t *(*diagnose)(struct conf *conf));

/* ---- between the files of the doctor ---- */

enum health { HEALTH_OK, HEALTH_WARNING, HEALTH_ERROR };
/* advice "": nothing needs to be done. */
void doctor_say(json_t *findings, enum health h, const char *check, const char *advice, const char *found, ...)
    PRINTF_LIKE(5, 6);

/* Adds nothing unless admitted clients get more through 127.0.0.1 than from other hosts. Thread: main, of a running node. */
struct broker;
void doctor_admitted_clients(json_t *findings, struct broker *b);
void doctor_certificates(json_t *findings, const struct conf *conf);
