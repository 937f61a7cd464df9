/* rollout.c - see rollout.h, and operator.h for what operators do. */
#include "bridge/fleet/cloud/rollout.h"

#include <inttypes.h>

#include "bridge/fleet/cloud/installed.h"
#include "bridge/fleet/cloud/operator.h"
#include "bridge/fleet/cloud/preview.h"
#include "bridge/fleet/cloud/release_files.h"
#include "bridge/fleet/cloud/rows.h"
#include "bridge/fleet/cloud/site_health.h"
#include "bridge/fleet/cloud/waves.h"
#include "broker/core/broker.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/log.h"
#include "broker/lib/expr/json_text.h"


enum { ROLLOUTS_MAX = 1000, START_TRIES = 5 };

struct row_name {
    char text[24];
};

/* The keys sort by ID. */
static struct row_name row_name_of(uint64_t id)
{
    struct row_name name;

    (void)snprintf(name.text, sizeof(name.text), "%012" PRIu64, id);
    return name;
}

static uint64_t id_of(const struct fleet_rollout *r)
{
    return fleet_number(r->row, "id");
}

static bool is_deleted(const json_t *row)
{
    return json_object_size(row) == 0 || fleet_flag(row, "deleted");
}

/* A row that release 0.5.0 deleted may have been reverted. It stays without deleted_ms, which reads as 0. */
static bool mark_deleted(UNUSED void *arg, json_t *row)
{
    if (is_deleted(row))
        return false;
    fleet_set_number(row, "deleted_ms", fleet_flag(row, "reverted") ? 0 : clock_unix_ms());
    return json_object_update_new(row, json_pack("{s:b, s:b, s:b, s:b, s:s}", "deleted", true, "ended", true,
                                                 "planned", false, "reverted", false, "halted_by", "")) == 0;
}

static enum status delete_rollout(const struct fleet_snapshot *s, const struct fleet_rollout *r)
{
    if (fleet_rollout_is_needed_by_spares(s, r))
        return fleet_row_change(ROW_ROLLOUT, row_name_of(id_of(r)).text, mark_deleted, NULL);
    return fleet_row_delete(ROW_ROLLOUT, row_name_of(id_of(r)).text);
}

/* ---- steps ---- */

struct step {
    const struct fleet_snapshot *snapshot;
    const struct fleet_rollout  *rollout;
    bool (*take)(const struct fleet_snapshot *s, struct fleet_rollout *r);
};

static bool take_step(void *arg, json_t *row)
{
    const struct step   *step = arg;
    struct fleet_rollout r = { row, step->rollout->release };

    return !is_deleted(row) && fleet_text_is(row, "manifest", json_text_at(step->rollout->row, "manifest")) &&
           step->take(step->snapshot, &r);
}

void fleet_rollouts_advance(const struct fleet_snapshot *s)
{
    for (const struct fleet_rollout *r = s->rollouts; r < s->rollouts + s->rollout_count; r++) {
        struct step step = { s, r, fleet_rollout_advance };
        json_t     *copy = json_deep_copy(r->row);

        if (fleet_rollout_is_obsolete(s, r))
            (void)delete_rollout(s, r);
        else if (take_step(&step, copy))
            (void)!fleet_row_change(ROW_ROLLOUT, row_name_of(id_of(r)).text, take_step, &step);
        json_decref(copy);
    }
}

/* ---- starting ---- */

static bool suits_its_site(const struct fleet_release *release, char reason[static FLEET_REASON_SIZE])
{
    struct fleet_site site = { .progress = release->site[0] ? fleet_row_get(ROW_PROGRESS, release->site) : NULL };
    const char       *exclusion = fleet_site_exclusion(&site, release->kind);

    json_decref(site.progress);
    return !exclusion || fleet_fail(reason, "site %s %s", release->site, exclusion);
}

static enum status check_release(const json_t *request, struct fleet_release *release,
                                 char reason[static FLEET_REASON_SIZE])
{
    struct conf *conf = broker_conf(fed.broker);
    bool         is_valid = fleet_release_parse(json_text_at(request, "manifest"), release, reason);

    if (is_valid && !fleet_release_is_signed(request, &conf->federation.fleet.signing_keys))
        is_valid = fleet_fail(reason, "it is not signed by a key of federation.fleet.signing_keys");
    conf_unref(conf);
    if (is_valid && fleet_explain_write(tables_barrier_wait(fleet_tables()), reason) != ST_OK)
        return ST_AGAIN;
    is_valid = is_valid && suits_its_site(release, reason);
    if (is_valid && !fleet_file_is_complete(release))
        is_valid = fleet_fail(reason, "its content has not been uploaded, or is not the one that was signed");
    return is_valid ? ST_OK : ST_INVALID;
}

/* 0: there is none. */
static uint64_t find_planned(const struct fleet_release *release)
{
    struct fleet_snapshot s = fleet_snapshot_take();
    uint64_t              id = 0;

    for (const struct fleet_rollout *r = s.rollouts; r < s.rollouts + s.rollout_count; r++) {
        if (fleet_flag(r->row, "planned") && strcmp(r->release.digest.text, release->digest.text) == 0)
            id = id_of(r);
    }
    fleet_snapshot_fini(&s);
    return id;
}

/* Returns the ID for it; 0 if it cannot be added. */
static uint64_t find_free_id(const struct fleet_release *release, char reason[static FLEET_REASON_SIZE])
{
    struct fleet_snapshot s = fleet_snapshot_take();
    uint64_t              id = s.rollout_count ? id_of(&s.rollouts[s.rollout_count - 1]) + 1 : 1;
    size_t                count = 0;

    for (size_t i = 0; i < s.rollout_count; i++)
        count += !is_deleted(s.rollouts[i].row);
    if (count >= ROLLOUTS_MAX)
        id = fleet_fail(reason, "there are %d rollouts; delete some", ROLLOUTS_MAX);
    for (const struct fleet_rollout *r = s.rollouts; r < s.rollouts + s.rollout_count; r++) {
        if (!is_deleted(r->row) && fleet_releases_compete(&r->release, release) &&
            fleet_version_compare(r->release.version, release->version) >= 0)
            id = fleet_fail(reason,
                            "rollout %" PRIu64 " has version %s for the same sites; sign it with a higher --version",
                            id_of(r), r->release.version);
    }
    fleet_snapshot_fini(&s);
    return id;
}

static bool create_row(void *fields, json_t *row)
{
    bool is_its_plan = fleet_flag(row, "planned") && fleet_text_is(row, "manifest", json_text_at(fields, "manifest"));

    return (json_object_size(row) == 0 || is_its_plan) && json_object_update(row, fields) == 0;
}

static enum status add_rollout(const json_t *request, const struct fleet_release *release, uint64_t id)
{
    uint64_t    wave_size = fleet_number(request, "wave_size");
    json_t     *fields = json_pack("{s:I, s:s, s:s, s:I, s:I, s:[], s:[], s:b, s:b, s:s, s:s, s:b}", "id", (json_int_t)id, "manifest",
                                   json_text_at(request, "manifest"), "signature", json_text_at(request, "signature"), "created_ms",
                                   (json_int_t)clock_unix_ms(), "wave_size", (json_int_t)wave_size, "released", "skipped", "open",
                                   wave_size == 0, "proven", false, "halted_by", "", "reason", "", "planned", fleet_flag(request, "plan"));
    enum status st;

    if (release->kind == FLEET_BUNDLE && fleet_rollout_has_guard(&(struct fleet_rollout){ .release = *release }))
        (void)json_object_set_new(fields, "has_guard", json_true());
    st = fleet_row_change(ROW_ROLLOUT, row_name_of(id).text, create_row, fields);
    json_decref(fields);
    return st;
}

enum status fleet_rollout_start(const json_t *request, uint64_t *id, char reason[static FLEET_REASON_SIZE])
{
    struct fleet_release release;
    enum status          st = check_release(request, &release, reason);

    if (st != ST_OK)
        return st;
    for (unsigned tries = 0; tries == 0 || (st == ST_DENIED && tries < START_TRIES); tries++) {
        *id = find_planned(&release);
        *id = *id ? *id : find_free_id(&release, reason);
        if (*id == 0)
            return ST_EXISTS;
        st = add_rollout(request, &release, *id);
    }
    if (st == ST_OK && !fleet_flag(request, "plan"))
        log_info(NULL, "federation_rollout_started id=%" PRIu64 " kind=%s version=%s", *id,
                 fleet_kind_name(release.kind), release.version);
    return fleet_explain_write(st == ST_DENIED ? ST_BUSY : st, reason);
}

/* ---- other changes ---- */

static enum status fail_unknown(char reason[static FLEET_REASON_SIZE])
{
    (void)fleet_fail(reason, "there is no rollout with this ID");
    return ST_NOT_FOUND;
}

enum status fleet_rollout_resume(uint64_t id, char reason[static FLEET_REASON_SIZE])
{
    struct fleet_snapshot s = fleet_snapshot_take();
    enum status           st = fail_unknown(reason);

    for (const struct fleet_rollout *r = s.rollouts; r < s.rollouts + s.rollout_count; r++) {
        if (id_of(r) == id && !is_deleted(r->row))
            st = fleet_explain_write(fleet_row_change(ROW_ROLLOUT, row_name_of(id).text, take_step,
                                                      &(struct step){ &s, r, fleet_rollout_skip_stragglers }), reason);
    }
    fleet_snapshot_fini(&s);
    if (st == ST_DENIED)
        (void)fleet_fail(reason,
                         "no site holds this rollout up; one that is connected and is trying it is not passed over");
    return st == ST_DENIED ? ST_EXISTS : st;
}

/* A site that has got the update since it was finished still has its way back. */
static bool is_finished_everywhere(uint64_t id)
{
    struct fleet_snapshot s = fleet_snapshot_take();
    bool                  is_finished = false;

    for (const struct fleet_rollout *r = s.rollouts; r < s.rollouts + s.rollout_count; r++) {
        json_t *finished = json_object_get(r->row, "finished");

        if (id_of(r) != id || is_deleted(r->row))
            continue;
        is_finished = json_array_size(finished) > 0;
        for (const struct fleet_site *site = s.sites; is_finished && site < s.sites + s.site_count; site++)
            is_finished = !fleet_rollout_includes(r, site) || !fleet_rollout_is_in_force(r, site) ||
                          fleet_list_has(finished, site->peer->name);
    }
    fleet_snapshot_fini(&s);
    return is_finished;
}

static bool mark_reverted(void *opens, json_t *row)
{
    if (is_deleted(row))
        return false;
    fleet_set_text(row, "halted_by", "");
    (void)json_object_del(row, "planned");
    return json_object_set_new(row, "reverted", json_true()) == 0 && json_object_set(row, "opens", opens) == 0;
}

enum status fleet_rollout_revert(uint64_t id, const char *opens, char reason[static FLEET_REASON_SIZE])
{
    json_t     *consent;
    enum status st;

    if (is_finished_everywhere(id)) {
        (void)fleet_fail(reason, "this update is finished, so its gateways cannot return to their previous release; "
                                 "start a corrected update");
        return ST_INVALID;
    }
    consent = fleet_string(view_of(opens), sizeof(((struct fleet_release *)NULL)->opens) - 1);
    st = fleet_explain_write(fleet_row_change(ROW_ROLLOUT, row_name_of(id).text, mark_reverted, consent), reason);
    json_decref(consent);
    if (st == ST_OK)
        log_info(NULL, "federation_rollout_reverted id=%" PRIu64, id);
    return st == ST_DENIED ? fail_unknown(reason) : st;
}

/* A site that gets the update later keeps its revert until the next call. */
static bool mark_finished(void *status, json_t *row)
{
    struct fleet_snapshot s = fleet_snapshot_take();
    struct fleet_rollout  r = { .row = row };
    json_t               *sites = json_array();
    char                  reason[FLEET_REASON_SIZE];
    bool                  is_running_update = fleet_release_parse(json_text_at(row, "manifest"), &r.release, reason) &&
                             r.release.kind == FLEET_UPDATE && fleet_rollout_is_running(&r);

    *(enum status *)status = is_deleted(row) ? ST_NOT_FOUND : ST_INVALID;
    for (size_t i = 0; is_running_update && i < s.site_count; i++) {
        if (fleet_rollout_includes(&r, &s.sites[i]) && fleet_rollout_is_in_force(&r, &s.sites[i]))
            (void)json_array_append_new(sites, json_string(s.sites[i].peer->name));
    }
    fleet_snapshot_fini(&s);
    return json_object_set_new(row, "finished", sites) == 0 && json_array_size(sites) > 0;
}

enum status fleet_rollout_finish(uint64_t id, char reason[static FLEET_REASON_SIZE])
{
    enum status refusal = ST_INVALID, st;

    st = fleet_explain_write(fleet_row_change(ROW_ROLLOUT, row_name_of(id).text, mark_finished, &refusal), reason);
    if (st != ST_DENIED)
        return st;
    (void)fleet_fail(reason, "only an update that a site runs, and that is not reverted, can be finished");
    return refusal == ST_NOT_FOUND ? fail_unknown(reason) : refusal;
}

enum status fleet_rollout_changes(uint64_t id, json_t **out, char reason[static FLEET_REASON_SIZE])
{
    struct fleet_snapshot s = fleet_snapshot_take();
    enum status           st = fail_unknown(reason);

    for (const struct fleet_rollout *r = s.rollouts; r < s.rollouts + s.rollout_count; r++) {
        if (id_of(r) == id && !is_deleted(r->row)) {
            *out = fleet_preview(&s, r);
            st = ST_OK;
        }
    }
    fleet_snapshot_fini(&s);
    return st;
}

enum status fleet_rollout_delete(uint64_t id, char reason[static FLEET_REASON_SIZE])
{
    enum status           st = tables_barrier_wait(fleet_tables());
    struct fleet_snapshot s;

    if (st != ST_OK)
        return fleet_explain_write(st, reason);
    s = fleet_snapshot_take();
    st = ST_NOT_FOUND;
    for (const struct fleet_rollout *r = s.rollouts; r < s.rollouts + s.rollout_count; r++) {
        if (id_of(r) == id && !is_deleted(r->row))
            st = delete_rollout(&s, r);
    }
    fleet_snapshot_fini(&s);
    return st == ST_NOT_FOUND || st == ST_DENIED ? fail_unknown(reason) : fleet_explain_write(st, reason);
}

/* ---- as JSON ---- */

/* What the site has last reported to run, whatever the rollout asks for. */
static json_t *describe_running(const struct fleet_site *site)
{
    struct fed_report report = fed_peer_report(site->peer);
    json_t *bundles = json_array(), *layer;
    size_t  i;

    json_array_foreach(site->layers, i, layer) {
        (void)json_array_append_new(
            bundles,
            json_string(fleet_release_name(json_text_at(layer, "target"), json_text_at(layer, "version")).text));
    }
    return json_pack("{s:s, s:o, s:o, s:b, s:b}", "version", report.software,
                     "bundles", bundles, "findings", fleet_progress_findings(site->progress), "reports_devices",
                     json_object_get(site->progress, "findings") && fleet_list_has(json_object_get(site->progress, "functions"), "findings"),
                     "awaits_finish", fleet_flag(site->progress, "awaits_finish"));
}

static json_t *describe_site(const struct fleet_rollout *r, const struct fleet_site *site)
{
    const json_t *step = json_object_get(site->progress, fleet_kind_name(r->release.kind));
    bool          is_about_it = fleet_rollout_is_reported(r, site);
    const char   *stage = fleet_rollout_stage(r, site), *reason = is_about_it ? json_text_at(step, "reason") : "";
    char          finding[FLEET_REASON_SIZE];
    json_t       *row;

    if (fleet_rollout_is_unproven(r, site, true, finding))
        stage = "unproven";
    if (fleet_site_exclusion(site, r->release.kind)) {
        (void)snprintf(finding, sizeof(finding), "the site %s", fleet_site_exclusion(site, r->release.kind));
        reason = finding;
    }
    row = json_pack("{s:s, s:s, s:s, s:I, s:b, s:b}", "name", site->peer->name, "stage", stage, "reason", reason,
                    "percent", (json_int_t)(is_about_it ? fleet_number(step, "percent") : 0), "connected",
                    site->is_live, "skipped", fleet_list_has(json_object_get(r->row, "skipped"), site->peer->name));
    (void)json_object_update_new(row, describe_running(site));
    return row;
}

static json_t *describe_sites(const struct fleet_snapshot *s, const struct fleet_rollout *r)
{
    json_t *sites = json_array();

    for (size_t i = 0; i < s->site_count; i++) {
        size_t at = 0;

        if (!fleet_rollout_includes(r, &s->sites[i]))
            continue;
        while (at < json_array_size(sites) &&
               strcmp(json_text_at(json_array_get(sites, at), "name"), s->sites[i].peer->name) < 0)
            at++;
        (void)json_array_insert_new(sites, at, describe_site(r, &s->sites[i]));
    }
    return sites;
}

static const char *state_of(const struct fleet_snapshot *s, const struct fleet_rollout *r)
{
    static const char *const flags[] = { "reverted", "planned", "ended" };

    for (const struct fleet_site *site = s->sites; fleet_flag(r->row, "reverted") && site < s->sites + s->site_count;
         site++) {
        if (site->progress && fleet_rollout_includes(r, site) && strcmp(fleet_rollout_stage(r, site), "reverted") != 0)
            return "reverting";
    }
    for (size_t i = 0; i < ARRAY_LEN(flags); i++) {
        if (fleet_flag(r->row, flags[i]))
            return flags[i];
    }
    return *json_text_at(r->row, "halted_by") ? "halted" : fleet_flag(r->row, "open") ? "released" : "in_waves";
}

static json_t *describe_rollout(const struct fleet_snapshot *s, const struct fleet_rollout *r)
{
    const struct fleet_release *release = &r->release;
    const char                 *halted_by = json_text_at(r->row, "halted_by");

    return json_pack("{s:I, s:s, s:s, s:s, s:s, s:s, s:I, s:I, s:I, s:s, s:s, s:s, s:b, s:o}", "id", (json_int_t)id_of(r), "kind",
                     fleet_kind_name(release->kind), "version", release->version, "site", release->site, "label", release->label,
                     "architecture", release->architecture, "size", (json_int_t)release->size, "created_ms",
                     (json_int_t)fleet_number(r->row, "created_ms"), "wave_size", (json_int_t)fleet_number(r->row, "wave_size"),
                     "state", state_of(s, r), "halted_by", halted_by, "reason",
                     json_text_at(r->row, "reason"), "finished", json_object_get(r->row, "finished") != NULL, "sites", describe_sites(s, r));
}

json_t *fleet_rollouts_describe(void)
{
    struct fleet_snapshot s = fleet_snapshot_take();
    json_t               *list = json_array();

    for (size_t i = s.rollout_count; i-- > 0;) {
        if (!is_deleted(s.rollouts[i].row))
            (void)json_array_append_new(list, describe_rollout(&s, &s.rollouts[i]));
    }
    fleet_snapshot_fini(&s);
    return list;
}
