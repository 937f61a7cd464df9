#pragma once
/*
 * cluster_trial.h - the trial of a bundle in a cluster of gateways.
 *
 * The leader of the tables has the link, and runs the installer (installer.h). It checks the signatures, composes trial.conf, and
 * leads all running nodes through three steps. Each node judges by its own files and clients, and votes (cluster_bundle.h).
 *
 *   CHECK ── all agree ──► APPLY ── all run it ──► WATCH ── all pass ──► the leader commits
 *     └──── a node objects or stops, or the leader changes: the trial's row goes, and all roll back
 *
 * Clients are disconnected only in WATCH, so that they meet the new settings on whichever node they return to.
 *
 * Threads    the fleet thread.
 */
#include "bridge/fleet/gateway/installer.h"

/* These take the place of the bundle's operations of the same names. */
void fleet_cluster_begin_trial(struct fleet_installer *i, const struct fleet_situation *s);
void fleet_cluster_watch_trial(struct fleet_installer *i, const struct fleet_situation *s);

/* Whether federation.gateway.cluster_bundles is set, and all nodes know these rows. */
bool fleet_cluster_takes_bundles(const struct conf *conf);
/* In place of fleet_installers_tick(), on every node. False: the installers do not run here, so they describe nothing. */
bool fleet_cluster_tick(const struct fleet_situation *s);
void fleet_cluster_close(void);
