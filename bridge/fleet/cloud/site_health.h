#pragma once
/*
 * site_health.h - what a gateway says of itself. The cloud keeps only known fields, each with its type and a bounded size.
 *
 *   health     { clients, clock_offset_s, alarm_count, alarms: [{ name, message }], device_count, devices_offline,
 *                devices: [{ name, driver, state, reason, tags, bad_tags, topic }] }
 *   refusals   { rows }, the newest first, as GET /refusals has them
 *   progress   { functions, authorities, bundle: STEP, update: STEP, findings, awaits_finish }, which decides how rollouts go on.
 *              For the last two, see gateway/findings.h.
 *   STEP       { version, offer, offered_version, state, percent, reason, architecture, installs, overridden: [{ key, where }],
 *                offers, layers: [{ target, version }], whole }
 *              `version` and `layers` are in force. `offer` and `offers` name what `state` is about (gateway/attempt.h).
 *
 * Ownership  the caller owns what is returned.
 * Threads    any.
 */
#include "bridge/fleet/message.h"

struct worker;

enum { FLEET_ALARMS_MAX = 32, FLEET_DEVICES_MAX = 128, FLEET_OVERRIDDEN_MAX = 32, FLEET_LINE_MAX = 1000 };
enum { FLEET_REFUSALS_MAX = 32, FLEET_FINDINGS_MAX = 64 };

/* Each has all its fields, also if `said` is NULL. */
json_t *fleet_health_clean(const json_t *said);
json_t *fleet_progress_clean(const json_t *said);
json_t *fleet_log_clean(const json_t *said);
json_t *fleet_refusals_clean(const json_t *said);

/* For a relay (federation/status/relay.h): the text of a site's health, and storing such a text. Thread of the latter: w. */
void fleet_health_read(const char *site, struct buffer *out);
void fleet_health_store(struct worker *w, const char *site, struct view said);
/* Updates fed_peer.health from the site's rows. */
void fleet_health_refresh(struct view site);
/* Removes the fields of a progress that are only for the site's record (installed.h). */
void fleet_progress_drop_installed(json_t *progress);
void fleet_progress_drop_findings(json_t *progress);

/* Takes over `detail`. The last entry of a full list says that there are more. */
void fleet_finding_add(json_t *list, const char *kind, const char *name, json_t *detail, const char *target);
/* `setting` is { key, where }. */
void fleet_finding_add_overridden(json_t *list, const json_t *setting, const char *target);
/* The findings of a progress. Of an older gateway, only the overridden settings are known. */
json_t *fleet_progress_findings(const json_t *progress);
