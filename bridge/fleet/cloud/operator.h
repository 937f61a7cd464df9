#pragma once
/*
 * operator.h - what operators do with the fleet, for the REST API. schemas.def describes the JSON.
 *
 * Errors     `reason` says what is wrong. ST_NOT_FOUND; ST_INVALID: the request; ST_EXISTS: it conflicts with the present state;
 *            ST_AGAIN, ST_BUSY, ST_IN_DOUBT: the cluster or the site does not answer.
 * Ownership  the caller owns *out, which is written on success.
 * Threads    one that may wait. All but fleet_check_available() need that check to have passed.
 */
#include "bridge/fleet/message.h"
#include "broker/lib/base/status.h"

enum { FLEET_PART_BYTES = 256 * KIB };

/* This broker accepts sites, and all nodes have the feature level. */
MUST_USE enum status fleet_check_available(char reason[static FLEET_REASON_SIZE]);

/* ---- record.c ---- */

enum fleet_action { FLEET_SUSPEND, FLEET_RESUME, FLEET_RENEW, FLEET_RETIRE };

/* `terms` is { labels, variables, up, down, max_bytes, max_rate }. An invitation changes those that it names, and needs `replace` there if the
 * site has a gateway. With `out` NULL it is only checked. */
MUST_USE enum status fleet_site_invite(const char *name, const json_t *terms, json_t **out,
                                       char reason[static FLEET_REASON_SIZE]);
MUST_USE enum status fleet_site_set_terms(const char *name, const json_t *terms, char reason[static FLEET_REASON_SIZE]);
MUST_USE enum status fleet_site_act(const char *name, enum fleet_action action, char reason[static FLEET_REASON_SIZE]);

/* ---- refused.c ---- */

json_t *fleet_refused_describe(void);
/* `request` has terms, and `key`: the beginning of a key's hash. Without it, the site must have one refused gateway that is newer
 * than its record. */
MUST_USE enum status fleet_site_admit(const char *name, const json_t *request, char reason[static FLEET_REASON_SIZE]);

/* ---- what sites report; each needs a site that federation_sites() lists ---- */

json_t *fleet_site_devices(const char *name);
json_t *fleet_site_history(const char *name);
json_t *fleet_site_log(const char *name);
json_t *fleet_site_refusals(const char *name);

/* ---- remote_command.c ---- */

enum { FLEET_COMMAND_MS = 15000 };

/* *out is { exit_code, text }. ST_CLOSED: the site's link is not on this node. */
MUST_USE enum status fleet_site_run(const char *name, const json_t *words, const char *user, json_t **out,
                                    char reason[static FLEET_REASON_SIZE]);

/* ---- authority.c ---- */

json_t              *fleet_authority_describe(void);
MUST_USE enum status fleet_authority_rotate(char reason[static FLEET_REASON_SIZE]);

/* ---- release_files.c, rollout.c ---- */

/* Each part but the last has FLEET_PART_BYTES. */
MUST_USE enum status fleet_file_put(const char *sha256, uint64_t number, struct view bytes,
                                    char reason[static FLEET_REASON_SIZE]);
/* `request` is { manifest, signature, wave_size, plan }. */
MUST_USE enum status fleet_rollout_start(const json_t *request, uint64_t *id, char reason[static FLEET_REASON_SIZE]);
MUST_USE enum status fleet_rollout_resume(uint64_t id, char reason[static FLEET_REASON_SIZE]);
/* `opens`: the consent, as for `sign bundle --opens`. */
MUST_USE enum status fleet_rollout_revert(uint64_t id, const char *opens, char reason[static FLEET_REASON_SIZE]);
/* Lets the sites that have this update raise the format of their stores, which ends the way back. */
MUST_USE enum status fleet_rollout_finish(uint64_t id, char reason[static FLEET_REASON_SIZE]);
/* *out is described in preview.h. */
MUST_USE enum status fleet_rollout_changes(uint64_t id, json_t **out, char reason[static FLEET_REASON_SIZE]);
MUST_USE enum status fleet_rollout_delete(uint64_t id, char reason[static FLEET_REASON_SIZE]);
/* The newest first. */
json_t *fleet_rollouts_describe(void);
