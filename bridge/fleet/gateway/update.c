/* update.c - the check of an update in the old program, and its trial in the new one (installer.h). launch.c stands between them. */
#include "bridge/fleet/gateway/installer.h"
#include "bridge/fleet/gateway/launch.h"
#include "broker/core/broker.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/log.h"
#include "broker/lib/expr/json_text.h"
#include "broker/store/durable_store.h"
#include "broker/store/kept_format.h"
#include "broker/store/node_state.h"
#include "cluster/link/links.h"
#include "conf/settings/features/fleet_settings.h"

enum { SETTLE_MAX_MS = 30000, SETTLE_PARTS = 10, PROGRAM_MAX = 512 * MIB };

bool fleet_updates_are_installed(const struct conf *conf)
{
    static enum { UNKNOWN, UNMANAGED, MANAGED } program;

    if (fleet_is_cluster()) /* its operator updates one node after the other */
        return false;
    if (conf->federation.gateway.updates != CONF_UPDATES_AUTO)
        return conf->federation.gateway.updates == CONF_UPDATES_INSTALL;
    if (program == UNKNOWN)
        program = fleet_program_is_unmanaged() ? UNMANAGED : MANAGED;
    return program == UNMANAGED;
}

/* A program on trial is not in force yet. */
static void read_version(struct fleet_installer *i)
{
    (void)snprintf(i->version, sizeof(i->version), "%s",
                   fleet_is_update_trial() ? json_text_at(i->attempt, "replaces") : fleet_running_version());
}

static json_t *select_change(const struct fleet_installer *i, const struct fleet_situation *s)
{
    struct fleet_label   name = fleet_release_name("update", i->version);
    json_t              *offer = json_object_get(s->desired, "update");
    struct fleet_release r;
    char                 reason[FLEET_REASON_SIZE];

    if (json_object_get(json_object_get(s->desired, "reverts"), name.text))
        return json_pack("{s:[], s:{s:{}}}", "offers", "reverts", name.text);
    if (!offer || (fleet_release_parse(json_text_at(offer, "manifest"), &r, reason) &&
                   fleet_version_compare(r.version, i->version) == 0))
        return NULL;
    return json_pack("{s:[O]}", "offers", offer);
}

/* A revert is the trial of the previous slot. */
static bool accept_change(struct fleet_installer *i)
{
    const json_t         *active = json_object_get(i->attempt, "active"), *previous = json_object_get(active, "previous");
    struct fleet_release *r = &i->release;

    if (i->offer_count > 0)
        return fleet_is_not_older(i, r->version, i->version) &&
               (strcmp(r->architecture, fleet_architecture()) == 0 ||
                fleet_fail(i->reason, "it is for %s, and this gateway is %s", r->architecture, fleet_architecture()));
    if (!previous || !fleet_text_is(active, "version", i->version))
        return fleet_fail(i->reason, "the gateway does not have the program from before version %s", i->version);
    (void)snprintf(r->version, sizeof(r->version), "%s", json_text_at(previous, "version"));
    (void)snprintf(r->sha256.text, sizeof(r->sha256.text), "%s", json_text_at(previous, "sha256"));
    return true;
}

/* A program's `check` refuses a feature level that it does not know. */
static bool can_read_store(struct fleet_installer *i, const char *program)
{
    unsigned level = fed.broker->state->level_limit;
    char     variable[80];

    (void)snprintf(variable, sizeof(variable), FLEET_LEVEL_VARIABLE "=%u", level);
    return fleet_run_check(program, variable, i->reason) ||
           fleet_fail(i->reason,
                      "version %s cannot read the store, which is at feature level %u; only a backup from before the "
                      "update leads back",
                      i->release.version, level);
}

static bool prepare(struct fleet_installer *i, const struct fleet_situation *s)
{
    struct fleet_path program = fleet_download_path(fed.broker->data_dir, FLEET_UPDATE, i->release.sha256.text);

    (void)s;
    i->needs_restart = true;
    return fleet_run_check(program.text, NULL, i->reason) && (i->offer_count > 0 || can_read_store(i, program.text));
}

/* The installed file gets a slot of its own, because a package may replace it. NULL: there is no room. */
static json_t *copy_running_program(const char *version)
{
    struct buffer     program = { 0 };
    enum status       st = file_read("/proc/self/exe", PROGRAM_MAX, &program);
    struct fleet_hash hash = pki_hash(buffer_view(&program));
    struct fleet_path path = fleet_download_path(fed.broker->data_dir, FLEET_UPDATE, hash.text), folder;
    bool              is_copied;

    file_parent(path.text, folder.text);
    is_copied = st == ST_OK && (file_exists(path.text) ||
                                (buffer_len(&program) <= disk_reserve_backlog_room(&fed.broker->state->disk->reserve) &&
                                 file_make_folder(folder.text) == ST_OK &&
                                 file_replace(path.text, buffer_view(&program), 0700) == ST_OK));
    buffer_fini(&program);
    if (!is_copied)
        log_warn(NULL, "federation_program_not_kept version=%s", version);
    return is_copied ? json_pack("{s:s, s:s}", "sha256", hash.text, "version", version) : NULL;
}

static void plan_trial(struct fleet_installer *i, const struct fleet_situation *s)
{
    const json_t *active = json_object_get(i->attempt, "active");

    (void)s;
    fleet_set_number(i->attempt, "feature_level", fed.broker->state->level_limit);
    fleet_set_text(i->attempt, "replaces", i->version);
    fleet_set_text(i->attempt, "version", i->release.version);
    fleet_set_text(i->attempt, "sha256", i->release.sha256.text);
    if (i->offer_count > 0)
        (void)json_object_set_new(
            i->attempt, "previous",
            fleet_text_is(active, "version", i->version)
                ? json_pack("{s:s, s:s}", "sha256", json_text_at(active, "sha256"), "version", i->version)
                : copy_running_program(i->version));
}

/* The connection has to last for a while, so that a program that fails at its first messages does not pass. The parent keeps the
 * deadline, so the plant is judged a little before it. */
static void watch_trial(struct fleet_installer *i, const struct fleet_situation *s)
{
    uint64_t           period_ms = fleet_number(i->attempt, "period_ms");
    uint64_t           settle_ms = min_u64(period_ms / SETTLE_PARTS, SETTLE_MAX_MS);
    bool               is_connected = s->connection && clock_monotonic_ms() >= s->connected_ms + settle_ms;
    enum fleet_verdict verdict = fleet_trial_watch(i, s->conf, is_connected, period_ms - 2 * settle_ms);

    if (verdict == FLEET_PASSED)
        fleet_pass_update_trial();
    else if (verdict == FLEET_FAILED)
        fleet_fail_update_trial(i->attempt, i->reason);
}

bool fleet_update_awaits_finish(void)
{
    return kept_format_is_requested() && !fed.conf->cluster.link.feature_level &&
           !node_state_all_know(fed.broker->state, LINK_FEATURE);
}

void fleet_update_finish_if_asked(struct fleet_installer *i, const struct fleet_situation *s)
{
    if (!fleet_update_awaits_finish() || !fleet_text_is(s->desired, "finishes", i->version) || i->phase != FLEET_IDLE ||
        !conf_maintenance_window_is_open(s->conf, clock_unix_ms()))
        return;
    (void)json_object_set_new(json_object_get(i->attempt, "active"), "finished", json_true());
    if (fleet_attempt_write(fed.broker->data_dir, FLEET_UPDATE, i->attempt))
        broker_restart();
}

const struct fleet_installer_ops fleet_update_ops = {
    .kind = FLEET_UPDATE,
    .read_version = read_version,
    .select_change = select_change,
    .accept = accept_change,
    .is_trial_process = fleet_is_update_trial,
    .prepare = prepare,
    .plan_trial = plan_trial,
    .watch_trial = watch_trial,
};
