/* waves.c - see waves.h. */
#include "bridge/fleet/cloud/waves.h"

#include "bridge/fleet/cloud/installed.h"
#include "bridge/fleet/cloud/site_health.h"
#include "bridge/fleet/layers.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/expr/json_text.h"

static const json_t *step_of(const struct fleet_site *site, enum fleet_kind kind)
{
    return json_object_get(site->progress, fleet_kind_name(kind));
}

static bool is_listed(const struct fleet_rollout *r, const char *list, const struct fleet_site *site)
{
    return fleet_list_has(json_object_get(r->row, list), site->peer->name);
}

static void add_to_list(struct fleet_rollout *r, const char *list, const struct fleet_site *site)
{
    if (!json_object_get(r->row, list))
        (void)json_object_set_new(r->row, list, json_array());
    if (!is_listed(r, list, site))
        (void)json_array_append_new(json_object_get(r->row, list), json_string(site->peer->name));
}

static bool is_set(const struct fleet_rollout *r, const char *flag)
{
    return fleet_flag(r->row, flag);
}

/* `words` is " one two ". */
static bool is_one_of(const char *stage, const char *words)
{
    const char *at = *stage ? strstr(words, stage) : NULL;

    return at && at > words && at[-1] == ' ' && at[strlen(stage)] == ' ';
}

/* A second attempt counts as failed until it has succeeded. */
static bool has_failed(const char *stage)
{
    return is_one_of(stage, " refused rolled_back retrying ");
}

static bool is_settled(const char *stage)
{
    return is_one_of(stage, " done superseded due unavailable ");
}

/* It is told of an update at once, because it does nothing about it. */
static bool only_reports(const struct fleet_rollout *r, const struct fleet_site *site)
{
    return r->release.kind == FLEET_UPDATE && !json_is_true(json_object_get(step_of(site, FLEET_UPDATE), "installs"));
}

bool fleet_releases_compete(const struct fleet_release *a, const struct fleet_release *b)
{
    return a->kind == b->kind && strcmp(a->site, b->site) == 0 && strcmp(a->label, b->label) == 0 &&
           strcmp(a->architecture, b->architecture) == 0;
}

bool fleet_rollout_includes(const struct fleet_rollout *r, const struct fleet_site *site)
{
    const char *architecture = json_text_at(step_of(site, FLEET_UPDATE), "architecture");

    return fleet_release_is_for(&r->release, site->peer->name, json_object_get(site->record, "labels")) &&
           (r->release.kind == FLEET_BUNDLE || !*architecture || strcmp(architecture, r->release.architecture) == 0);
}

bool fleet_rollout_is_running(const struct fleet_rollout *r)
{
    return !is_set(r, "planned") && !is_set(r, "ended") && !is_set(r, "reverted");
}

bool fleet_rollout_is_reported(const struct fleet_rollout *r, const struct fleet_site *site)
{
    const json_t *step = step_of(site, r->release.kind), *offers = json_object_get(step, "offers");

    if (is_set(r, "reverted"))
        return fleet_list_has(offers,
                              fleet_release_name(fleet_release_target(&r->release).text, r->release.version).text);
    return fleet_text_is(step, "offer", r->release.digest.text) || fleet_list_has(offers, r->release.digest.text);
}

static const json_t *layer_of(const struct fleet_rollout *r, const struct fleet_site *site)
{
    return fleet_layers_find(site->layers, fleet_release_target(&r->release).text);
}

bool fleet_rollout_is_in_force(const struct fleet_rollout *r, const struct fleet_site *site)
{
    return fleet_text_is(r->release.kind == FLEET_UPDATE ? step_of(site, FLEET_UPDATE) : layer_of(r, site), "version",
                         r->release.version);
}

/* Whole bundles compete whatever their targets are. A layer that is being reverted supersedes nothing. */
static bool is_superseded(const struct fleet_rollout *r, const struct fleet_site *site)
{
    const json_t *step = step_of(site, r->release.kind), *layer = layer_of(r, site);
    const char   *whole = json_text_at(step, "whole");

    if (r->release.kind == FLEET_UPDATE)
        return fleet_version_compare(json_text_at(step, "version"), r->release.version) >= 0;
    return (!fleet_flag(layer, "reverted") &&
            fleet_version_compare(json_text_at(layer, "version"), r->release.version) >= 0) ||
           (r->release.format == FLEET_WHOLE && fleet_version_compare(whole, r->release.version) >= 0);
}

static const char *reported_stage(const struct fleet_rollout *r, const struct fleet_site *site)
{
    const char *state = json_text_at(step_of(site, r->release.kind), "state");

    return fleet_rollout_is_reported(r, site) &&
                   is_one_of(state, " downloading waiting trial retrying rolled_back refused due ")
               ? state
               : "pending";
}

static bool is_on_trial(const struct fleet_rollout *r, const struct fleet_site *site)
{
    const json_t *step = step_of(site, r->release.kind);

    return is_one_of(json_text_at(step, "state"), " trial retrying ") &&
           fleet_list_has(json_object_get(step, "offers"), r->release.digest.text);
}

const char *fleet_site_exclusion(const struct fleet_site *site, enum fleet_kind kind)
{
    const json_t *functions = json_object_get(site->progress, "functions");

    if (!fleet_list_has(functions, "cluster") || (kind == FLEET_BUNDLE && fleet_list_has(functions, "bundles")))
        return NULL;
    return kind == FLEET_BUNDLE
               ? "is a cluster that takes no bundles; set federation.gateway.cluster_bundles = true there"
               : "is a cluster, which takes no updates; update its nodes one after the other";
}

const char *fleet_rollout_stage(const struct fleet_rollout *r, const struct fleet_site *site)
{
    if (fleet_site_exclusion(site, r->release.kind) && !is_set(r, "reverted"))
        return "unavailable";
    if (!site->progress)
        return fed_peer_report(site->peer).connects > 0 && !fed_policy(site->peer)->enrolment ? "unavailable"
                                                                                              : "pending";
    if (is_set(r, "reverted") && !fleet_rollout_is_in_force(r, site))
        return is_on_trial(r, site) ? "trial" : "reverted";
    if (is_set(r, "reverted"))
        return reported_stage(r, site);
    if (fleet_rollout_is_in_force(r, site))
        return "done";
    return is_superseded(r, site) ? "superseded" : reported_stage(r, site);
}

static bool concerns_bundle(const json_t *finding, const struct fleet_release *bundle)
{
    if (fleet_text_is(finding, "kind", "setting") && fleet_consent_names(bundle->opens, "overridden"))
        return false;
    return fleet_text_is(finding, "target", "") || fleet_text_is(finding, "target", fleet_release_target(bundle).text);
}

bool fleet_rollout_is_unproven(const struct fleet_rollout *r, const struct fleet_site *site, bool with_devices,
                               char reason[static FLEET_REASON_SIZE])
{
    bool    is_kept = r->release.kind == FLEET_BUNDLE && !is_set(r, "reverted") && fleet_rollout_is_in_force(r, site);
    json_t *findings = is_kept ? fleet_progress_findings(site->progress) : NULL;
    bool    is_proven = true;

    for (size_t i = 0; is_proven && i < json_array_size(findings); i++) {
        const json_t *f = json_array_get(findings, i);

        if (concerns_bundle(f, &r->release) && (with_devices || !fleet_text_is(f, "kind", "device")))
            is_proven = fleet_fail(reason, "it is in force, but the %s %s %s", json_text_at(f, "kind"),
                                   json_text_at(f, "name"), json_text_at(f, "detail"));
    }
    json_decref(findings);
    return !is_proven;
}

/* ---- offers ---- */

static bool is_released(const struct fleet_rollout *r)
{
    return is_set(r, "open") && is_set(r, "proven") && fleet_rollout_is_running(r);
}

/* A new site must not go without passwords because another one halts a bundle. It gets the one whose waves are over. If there is
 * none, it gets one that some site runs. */
static bool is_due_to_new_site(const struct fleet_snapshot *s, const struct fleet_rollout *r,
                               const struct fleet_site *site)
{
    if (r->release.kind != FLEET_BUNDLE || !is_set(r, "proven") || layer_of(r, site))
        return false;
    if (is_released(r) && json_array_size(site->layers) == 0)
        return true;
    for (size_t i = 0; !is_released(r) && i < s->rollout_count; i++) {
        if (fleet_releases_compete(&r->release, &s->rollouts[i].release) && is_released(&s->rollouts[i]))
            return false;
    }
    return fed_peer_report(site->peer).first_connected_ms > fleet_number(r->row, "created_ms");
}

/* Its gateway would open if it were offered nothing, or committed the other layers (gateway/closure.h). */
static bool is_new_and_closed(const struct fleet_site *site)
{
    return fleet_flag(site->progress, "awaits_bundles") &&
           !*json_text_at(json_object_get(site->progress, "installed"), "guards") &&
           !fleet_installed_layers(site->record);
}

/* Such a gateway serves no plant yet, so it need not wait for its wave. If the fleet runs a proven bundle, it gets that one. */
static bool is_due_to_closed_site(const struct fleet_snapshot *s, const struct fleet_rollout *r,
                                  const struct fleet_site *site)
{
    if (!is_set(r, "has_guard") || !is_new_and_closed(site))
        return false;
    for (const struct fleet_rollout *other = s->rollouts; other < s->rollouts + s->rollout_count; other++) {
        bool is_due = fleet_rollout_is_running(other) ? is_due_to_new_site(s, other, site)
                                                      : fleet_rollout_is_inherited(s, other, site);

        if (other != r && fleet_releases_compete(&r->release, &other->release) && is_due)
            return false;
    }
    return true;
}

static size_t count_sites_running(const struct fleet_snapshot *s, const struct fleet_rollout *r)
{
    size_t count = 0;

    for (size_t i = 0; i < s->site_count; i++)
        count += fleet_rollout_is_in_force(r, &s->sites[i]);
    return count;
}

uint64_t fleet_rollout_joined_ms(const struct fleet_rollout *r, const struct fleet_site *site)
{
    return max_u64(fed_peer_report(site->peer).first_connected_ms,
                   fleet_number(json_object_get(site->record, "labelled_ms"), r->release.label));
}

bool fleet_rollout_is_inherited(const struct fleet_snapshot *s, const struct fleet_rollout *r,
                                const struct fleet_site *site)
{
    uint64_t deleted_ms = fleet_number(r->row, "deleted_ms");
    size_t   count;

    if (deleted_ms == 0 || layer_of(r, site) || is_settled(fleet_rollout_stage(r, site)) ||
        (fleet_rollout_joined_ms(r, site) < deleted_ms && !is_new_and_closed(site)))
        return false;
    count = count_sites_running(s, r);
    for (const struct fleet_rollout *other = s->rollouts; other < s->rollouts + s->rollout_count; other++) {
        if (other != r && fleet_releases_compete(&r->release, &other->release) && !is_set(other, "reverted") &&
            count_sites_running(s, other) >= count)
            return false;
    }
    return count > 0;
}

static bool is_offered(const struct fleet_snapshot *s, const struct fleet_rollout *r, const struct fleet_site *site)
{
    const char *stage;

    if (!site->progress || !fleet_rollout_includes(r, site))
        return false;
    if (fleet_rollout_is_inherited(s, r, site))
        return true;
    if (!fleet_rollout_is_running(r))
        return false;
    stage = fleet_rollout_stage(r, site);
    if (is_settled(stage) && strcmp(stage, "due") != 0)
        return false;
    if (has_failed(stage) || strcmp(stage, "trial") == 0)
        return true;
    if (strcmp(stage, "pending") == 0 && is_listed(r, "rolled_back", site))
        return false;
    if (is_due_to_new_site(s, r, site) || is_due_to_closed_site(s, r, site))
        return true;
    return (!*json_text_at(r->row, "halted_by") ||
            (strcmp(stage, "pending") != 0 && fleet_text_is(r->row, "halted_by", site->peer->name))) &&
           (is_set(r, "open") || is_listed(r, "released", site) || only_reports(r, site));
}

/* A site gets only one of them. */
static bool are_rivals(const struct fleet_release *a, const struct fleet_release *b)
{
    return a->kind == b->kind && (a->kind == FLEET_UPDATE || (a->format == FLEET_WHOLE && b->format == FLEET_WHOLE) ||
                                  fleet_releases_compete(a, b));
}

/* A site that is offered something newer will never take this one. */
static bool is_outbid(const struct fleet_snapshot *s, const struct fleet_rollout *r, const struct fleet_site *site)
{
    for (const struct fleet_rollout *other = s->rollouts; other < s->rollouts + s->rollout_count; other++) {
        int order = are_rivals(&r->release, &other->release)
                        ? fleet_version_compare(other->release.version, r->release.version)
                        : -1;

        if ((order > 0 || (order == 0 && fleet_number(other->row, "id") > fleet_number(r->row, "id"))) &&
            is_offered(s, other, site))
            return true;
    }
    return false;
}

/* It has one that is reverted, or of a label that it has left. */
static bool is_to_lose_a_layer(const struct fleet_site *site)
{
    json_t *kept = json_copy(site->layers);
    bool    loses = fleet_layers_drop(kept, json_object_get(site->record, "labels"), false) > 0;

    for (size_t i = 0; i < json_array_size(kept); i++)
        loses |= fleet_flag(json_array_get(kept, i), "reverted");
    json_decref(kept);
    return loses && !fleet_flag(site->record, "keeps");
}

/* Layers are tried together, because one may need another. One that has failed alone must neither fail another change, nor pass
 * with that change's consent. */
size_t fleet_rollouts_offered(const struct fleet_snapshot *s, const struct fleet_site *site, enum fleet_kind kind,
                              const struct fleet_rollout *out[static FLEET_OFFERS_MAX])
{
    bool                        was_alone = json_array_size(json_object_get(step_of(site, kind), "offers")) <= 1;
    const struct fleet_rollout *failed = NULL;
    size_t                      count = 0;

    for (const struct fleet_rollout *r = s->rollouts; r < s->rollouts + s->rollout_count && count < FLEET_OFFERS_MAX;
         r++) {
        if (r->release.kind != kind || !is_offered(s, r, site) || is_outbid(s, r, site))
            continue;
        if (was_alone && has_failed(fleet_rollout_stage(r, site)) && !is_new_and_closed(site))
            failed = r;
        else
            out[count++] = r;
    }
    if (count == 0 && failed && (kind == FLEET_UPDATE || !is_to_lose_a_layer(site)))
        out[count++] = failed;
    return count;
}

bool fleet_rollout_is_needed_by_spares(const struct fleet_snapshot *s, const struct fleet_rollout *r)
{
    for (const struct fleet_site *site = s->sites; r->release.kind == FLEET_BUNDLE && site < s->sites + s->site_count;
         site++) {
        if (fleet_rollout_is_in_force(r, site) || is_one_of(reported_stage(r, site), " downloading trial retrying ") ||
            fleet_layers_include(fleet_installed_layers(site->record), r, true))
            return true;
    }
    return false;
}

/* The last good bundle stays for the sites that join after a revert, and one that is in force stays for previews. */
bool fleet_rollout_is_obsolete(const struct fleet_snapshot *s, const struct fleet_rollout *r)
{
    size_t successors = 0;

    if (is_set(r, "deleted"))
        return !fleet_rollout_is_needed_by_spares(s, r);
    for (const struct fleet_rollout *newer = r + 1; newer < s->rollouts + s->rollout_count; newer++)
        successors += fleet_releases_compete(&r->release, &newer->release) && is_released(newer);
    if (successors == 0 || r->release.kind == FLEET_UPDATE || *json_text_at(r->row, "halted_by"))
        return successors > 0;
    return count_sites_running(s, r) == 0 && (successors > 1 || !is_set(r, "proven") || !fleet_rollout_is_running(r));
}

/* ---- waves ---- */

static bool takes_part(const struct fleet_snapshot *s, const struct fleet_rollout *r, const struct fleet_site *site)
{
    return fed_policy(site->peer)->standing == FED_ACTIVE && fleet_rollout_includes(r, site) &&
           !is_listed(r, "skipped", site) && !is_outbid(s, r, site);
}

static bool holds_up(const struct fleet_rollout *r, const struct fleet_site *site)
{
    const char *stage = fleet_rollout_stage(r, site);

    if (has_failed(stage))
        return is_set(r, "open") || is_listed(r, "released", site);
    return !is_set(r, "open") && is_listed(r, "released", site) && !is_settled(stage);
}

static bool is_in_last_wave(const struct fleet_rollout *r, const struct fleet_site *site)
{
    const json_t *released = json_object_get(r->row, "released");
    size_t        count = json_array_size(released), size = (size_t)max_u64(fleet_number(r->row, "wave_size"), 1);

    for (size_t i = count > 1 ? 1 + (count - 2) / size * size : 0; i < count; i++) {
        if (strcmp(fleet_item(released, i), site->peer->name) == 0)
            return true;
    }
    return false;
}

/* Returns a site of the last wave that has a finding, and writes that; NULL if another one has the bundle without. */
static const struct fleet_site *find_wave_without_proof(const struct fleet_snapshot *s, const struct fleet_rollout *r,
                                                        char reason[static FLEET_REASON_SIZE])
{
    const struct fleet_site *unproven = NULL;

    for (const struct fleet_site *site = s->sites; site < s->sites + s->site_count; site++) {
        if (!is_in_last_wave(r, site) || !takes_part(s, r, site) || !fleet_rollout_is_in_force(r, site))
            continue;
        if (!fleet_rollout_is_unproven(r, site, true, reason))
            return NULL;
        unproven = site;
    }
    return unproven;
}

/* Sites that are away are left out, and get the release when the waves are over. */
static void release_wave(const struct fleet_snapshot *s, struct fleet_rollout *r)
{
    uint64_t size = is_set(r, "proven") ? fleet_number(r->row, "wave_size") : 1, count = 0;

    for (size_t i = s->site_count; i-- > 0 && count < size;) {
        const struct fleet_site *site = &s->sites[i];

        if (site->is_live && site->progress && takes_part(s, r, site) && !only_reports(r, site) &&
            !is_listed(r, "released", site) && !is_settled(fleet_rollout_stage(r, site))) {
            add_to_list(r, "released", site);
            count++;
        }
    }
    if (count == 0 && is_set(r, "proven"))
        (void)json_object_set_new(r->row, "open", json_true());
}

/* A site that has failed has not proved the release good by taking another one, or by leaving. NULL: there is no such site. */
static const struct fleet_site *failed_and_gone(const struct fleet_snapshot *s, const struct fleet_rollout *r)
{
    for (const struct fleet_site *site = s->sites; site < s->sites + s->site_count; site++) {
        if (fleet_text_is(r->row, "halted_by", site->peer->name) && !is_listed(r, "skipped", site) &&
            (!takes_part(s, r, site) || is_one_of(fleet_rollout_stage(r, site), " superseded pending ")))
            return site;
    }
    return NULL;
}

/* A rollout for one site has no other sites to protect. */
static bool end_if_for_one_site(const struct fleet_snapshot *s, struct fleet_rollout *r, const struct fleet_site *gone)
{
    const json_t *step = step_of(gone, r->release.kind);

    if (!r->release.site[0] || (takes_part(s, r, gone) && *json_text_at(step, "state")))
        return false;
    (void)json_object_set_new(r->row, "ended", json_true());
    fleet_set_text(r->row, "halted_by", "");
    return true;
}

bool fleet_rollout_advance(const struct fleet_snapshot *s, struct fleet_rollout *r)
{
    json_t                  *before;
    const struct fleet_site *failed = NULL, *gone = failed_and_gone(s, r);
    bool                     is_held_up = false, has_changed;
    char                     reason[FLEET_REASON_SIZE] = "";

    if (!fleet_rollout_is_running(r))
        return false;
    if (gone)
        return end_if_for_one_site(s, r, gone);
    before = json_deep_copy(r->row);
    for (size_t i = 0; i < s->site_count; i++) {
        const struct fleet_site *site = &s->sites[i];
        const char              *stage = fleet_rollout_stage(r, site);

        if (!takes_part(s, r, site))
            continue;
        if (strcmp(stage, "done") == 0 && (is_set(r, "open") || is_listed(r, "released", site)))
            (void)json_object_set_new(r->row, "proven", json_true());
        if (strcmp(stage, "rolled_back") == 0)
            add_to_list(r, "rolled_back", site);
        is_held_up |= holds_up(r, site);
        if (holds_up(r, site) && has_failed(stage))
            failed = site;
    }
    if (failed)
        (void)fleet_fail(reason, "%s", json_text_at(step_of(failed, r->release.kind), "reason"));
    else if (!is_held_up && !is_set(r, "open"))
        failed = find_wave_without_proof(s, r, reason);
    fleet_set_text(r->row, "halted_by", failed ? failed->peer->name : "");
    fleet_set_text(r->row, "reason", failed ? reason : "");
    if (!failed && !is_held_up && !is_set(r, "open"))
        release_wave(s, r);
    has_changed = !json_equal(before, r->row);
    json_decref(before);
    return has_changed;
}

/* Its verdict will come by itself. To pass over it would give the next site a release that nobody has tried. */
static bool is_about_to_decide(const struct fleet_rollout *r, const struct fleet_site *site)
{
    const char *stage = fleet_rollout_stage(r, site);

    return site->is_live && !is_listed(r, "rolled_back", site) &&
           is_one_of(stage, r->release.kind == FLEET_BUNDLE ? " pending downloading trial " : " pending trial ");
}

bool fleet_rollout_skip_stragglers(const struct fleet_snapshot *s, struct fleet_rollout *r)
{
    const struct fleet_site *gone = failed_and_gone(s, r);
    bool                     has_skipped = gone != NULL;
    char                     reason[FLEET_REASON_SIZE];

    if (is_set(r, "reverted"))
        return false;
    if (!fleet_rollout_is_running(r)) {
        (void)json_object_del(r->row, "planned");
        (void)json_object_del(r->row, "ended");
        (void)json_object_del(r->row, "rolled_back");
        return true;
    }
    if (gone)
        add_to_list(r, "skipped", gone);
    for (const struct fleet_site *site = s->sites; site < s->sites + s->site_count; site++) {
        bool is_unproven = fleet_rollout_is_unproven(r, site, true, reason);

        if (is_unproven) /* it has committed the bundle, and no longer counts once it is skipped */
            (void)json_object_set_new(r->row, "proven", json_true());
        if (takes_part(s, r, site) && (is_unproven || (holds_up(r, site) && !is_about_to_decide(r, site)))) {
            add_to_list(r, "skipped", site);
            has_skipped = true;
        }
    }
    if (has_skipped)
        (void)fleet_rollout_advance(s, r);
    return has_skipped;
}
