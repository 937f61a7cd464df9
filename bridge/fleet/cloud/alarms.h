#pragma once
/*
 * alarms.h - the cloud's alarms about its fleet. They follow from replicated rows, so every node has the same ones.
 *
 *   federation_site_alarms/SITE/ALARM     the site has last reported this alarm; it stays while the site is away
 *   federation_duplicate_device/SITE/DEVICE     another site reports a device with its topic, and both links carry that topic
 *   federation_rollout_halted/ID
 *   federation_rollout_unproven/ID        a site has a finding about a setting or a rule; devices have their own alarms
 *   federation_bundle_missing/SITE        a new site lacks the bundle of a deleted rollout
 *   federation_spare_unavailable/SITE     installed.h
 *   federation_site_refused/SITE          refused.h
 *
 * Threads    the fleet thread.
 */
#include "bridge/fleet/cloud/snapshot.h"

/* Once a second. */
void fleet_alarms_follow_sites(void);
void fleet_alarms_follow_rollouts(const struct fleet_snapshot *s, const struct conf *conf);
void fleet_alarms_close(void);
