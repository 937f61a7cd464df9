#pragma once
/*
 * cluster_bundle.h - the nodes of a cluster of gateways have the same bundle.conf (stack.h). These rows of the table FEATURES decide,
 * each after "bundle" and a NUL:
 *
 *   committed          { sha256, site } of the file that every node is to run
 *   file/SHA256/N      the parts of that file, and of the one on trial
 *   trial/ID           { id, sha256, site, step, change, desired, period_ms } while a file is on trial (cluster_trial.h)
 *   vote/NODE          { id, step, reason?, ... }: how far a node has come with that trial
 *   attempt            what bundle.state is on a single gateway (attempt.h)
 *
 * One request deletes the trial's row and replaces `committed`, so a trial that has ended is either committed or rolled back, for all.
 * A node starts no device while it is behind these rows. If it cannot use the file, it also gives its devices up and admits no client.
 * fleet.h has the function that follows the rows.
 *
 * Threads    any that may wait, unless a function says otherwise.
 */
#include "bridge/fleet/gateway/files.h"

/* nullptr: there is no such row. */
json_t       *fleet_cluster_row(const char *name);
MUST_USE bool fleet_cluster_row_put(const char *name, const json_t *value);
/* { rest of the name: row } of the rows whose names begin with `prefix`. */
json_t *fleet_cluster_rows(const char *prefix);
bool    fleet_cluster_has_committed(const char *sha256);

/* Replicates trial.conf, and then the row of its trial. */
MUST_USE bool fleet_cluster_trial_open(const json_t *trial);
/* These two do nothing to a trial that has ended. After a failure, the rows tell what has happened. */
void fleet_cluster_trial_update(const json_t *trial);
void fleet_cluster_trial_close(const json_t *trial, bool commits);
/* Commits this node's bundle.conf, which it has from its time as a single gateway, unless the cluster has one. */
void fleet_cluster_adopt_bundle(void);

/* Follows the rows, and writes the trial's file as trial.conf. False: the trial has ended, or the folder cannot be written. Thread: main. */
MUST_USE bool fleet_cluster_trial_fetch(const json_t *trial);
/* The same, and it puts the file in force until the trial ends. Thread: main. */
MUST_USE bool fleet_cluster_trial_apply(const json_t *trial);
