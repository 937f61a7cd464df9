#pragma once
/*
 * waves.h - which sites get a release when. These functions only read a snapshot and change a row.
 *
 *   id, manifest, signature, created_ms
 *   wave_size     0: no waves
 *   released      the sites of the waves so far; the first wave is one site
 *   skipped       sites whose failure, findings or silence an operator has passed over
 *   open          the waves are over, and every site gets it when it connects
 *   proven        a site has committed it
 *   has_guard             its bundle controls access, so a new, closed gateway gets it outside the waves
 *   halted_by, reason     the site that has refused it or rolled it back, or one of a wave in which all have findings; only
 *                 new sites begin meanwhile
 *   rolled_back   the sites that have rolled it back; it is not offered to them again
 *   planned       it is stored for a preview, and has not started
 *   ended         it was for one site, which has failed and has taken something else since
 *   deleted       it has `ended` too, and operators no longer see it; it stays while a spare would need its bundle
 *   deleted_ms    sites that join from then on can inherit its bundle; 0 if it was reverted
 *   watched       { site: { devices, since_ms } }: the devices that a gateway without findings had before its wave
 *   finished      the sites that ran this update when it was finished; they are to raise the format of their stores
 *   reverted, opens       the sites that have it are to return to what they had before, with this consent
 *
 * Threads    any.
 */
#include "bridge/fleet/cloud/snapshot.h"

/* Whether the release is meant for the site. */
bool fleet_rollout_includes(const struct fleet_rollout *r, const struct fleet_site *site);
/* It is neither planned, ended nor reverted. */
bool fleet_rollout_is_running(const struct fleet_rollout *r);
/* Whether the site's state and reason are about this rollout, or about its revert. */
bool fleet_rollout_is_reported(const struct fleet_rollout *r, const struct fleet_site *site);
/* Whether the release is in force at the site. */
bool fleet_rollout_is_in_force(const struct fleet_rollout *r, const struct fleet_site *site);
/* Why the site takes no release of this kind, so that its stage is `unavailable`, as the rest of a sentence. NULL: it takes them. */
const char *fleet_site_exclusion(const struct fleet_site *site, enum fleet_kind kind);
/* The site's own state, or pending, done, superseded, unavailable or reverted. */
const char *fleet_rollout_stage(const struct fleet_rollout *r, const struct fleet_site *site);
/* Whether the bundle is in force at the site with a finding (gateway/findings.h) that it can have caused. Writes the first. */
bool fleet_rollout_is_unproven(const struct fleet_rollout *r, const struct fleet_site *site, bool with_devices,
                               char reason[static FLEET_REASON_SIZE]);
/* When the site first connected, or got the rollout's label. */
uint64_t fleet_rollout_joined_ms(const struct fleet_rollout *r, const struct fleet_site *site);
/* Whether the site has joined since the rollout was deleted, or is still closed, and lacks its bundle, which is the
 * most used one for its target. */
bool fleet_rollout_is_inherited(const struct fleet_snapshot *s, const struct fleet_rollout *r,
                                const struct fleet_site *site);
/* The releases of this kind that the site is to have and lacks: the newest of each target. Returns their number. */
size_t fleet_rollouts_offered(const struct fleet_snapshot *s, const struct fleet_site *site, enum fleet_kind kind,
                              const struct fleet_rollout *out[static FLEET_OFFERS_MAX]);
/* Whether a site runs its bundle, is about to, or could return to it. */
bool fleet_rollout_is_needed_by_spares(const struct fleet_snapshot *s, const struct fleet_rollout *r);
/* Whether the rollout is of no more use, neither to a site nor to a revert. */
bool fleet_rollout_is_obsolete(const struct fleet_snapshot *s, const struct fleet_rollout *r);
/* Halts r->row, lets it go on, or releases the next wave. False: it stays as it is. */
bool fleet_rollout_advance(const struct fleet_snapshot *s, struct fleet_rollout *r);
/* Starts a planned or ended rollout, or passes over the sites that hold a running one up, except those that are trying it. False: there is none. */
bool fleet_rollout_skip_stragglers(const struct fleet_snapshot *s, struct fleet_rollout *r);
/* Both are of one kind, for the same sites. */
bool fleet_releases_compete(const struct fleet_release *a, const struct fleet_release *b);
