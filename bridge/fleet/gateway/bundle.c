/*
 * bundle.c - the check and the trial of a bundle (installer.h).
 *
 * The trial is a reload with trial.conf in the place of bundle.conf (conf/settings/features/managed.h). If a setting needs a restart, the trial
 * is one, because a bundle that has never started must not be what the next boot depends on. The commit renames the file.
 * A cluster has its own trial (cluster_trial.h), and never restarts for a bundle.
 */
#include <stdio.h>

#include "bridge/federation/connection/dialer.h"
#include "bridge/federation/routing/policy.h"
#include "bridge/fleet/gateway/closure.h"
#include "bridge/fleet/gateway/cluster_trial.h"
#include "bridge/fleet/gateway/findings.h"
#include "bridge/fleet/gateway/gateway.h"
#include "bridge/fleet/gateway/guards.h"
#include "bridge/fleet/gateway/impact.h"
#include "bridge/fleet/gateway/installer.h"
#include "bridge/fleet/gateway/launch.h"
#include "bridge/fleet/gateway/spare.h"
#include "bridge/fleet/gateway/stack.h"
#include "bridge/fleet/gateway/watch_list.h"
#include "bridge/fleet/layers.h"
#include "bridge/fleet/secrets.h"
#include "broker/core/broker.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/mqtt/topic.h"
#include "conf/settings/features/managed.h"

static void read_version(struct fleet_installer *i)
{
    json_t *settings = NULL;

    json_decref(i->state);
    i->state = fleet_stack_read(fed.broker->data_dir, &settings);
    fleet_stack_check_settings(i->state, settings);
    (void)json_object_set_new(i->state, "settings", settings);
    (void)snprintf(i->version, sizeof(i->version), "%s", json_text_at(i->state, "version"));
}

static json_t *select_change(const struct fleet_installer *i, const struct fleet_situation *s)
{
    const struct conf_strings *keys = &s->conf->federation.gateway.signing_keys;
    json_t                    *restoration = fleet_spare_change(i->state, s->desired, keys, i->amends);

    return restoration ? restoration : fleet_stack_change(i->state, s->desired, keys);
}

static bool accept_change(struct fleet_installer *i)
{
    json_t *next = fleet_stack_begin(i->state, i->change, i->reason);
    bool    is_accepted = next != NULL;
    const char *missing = json_text_at(json_object_get(i->change, "restores"), "missing");

    if (*missing)
        is_accepted = fleet_fail(i->reason,
                                 "the previous gateway ran the bundle %.104s, which this cloud does not have; "
                                 "start a rollout of it, or of a newer one",
                                 missing);
    for (const struct fleet_release *r = i->offers; is_accepted && r < i->offers + i->offer_count; r++)
        is_accepted = fleet_is_not_older(i, r->version, fleet_stack_floor(next, r));
    json_decref(next);
    return is_accepted;
}

/* ---- the settings ---- */

static bool put_layer(struct fleet_installer *i, json_t *state, const struct fleet_release *r, const char *secret)
{
    struct buffer content = { 0 };
    json_t       *layer = NULL;

    if (file_read(fleet_download_path(fed.broker->data_dir, FLEET_BUNDLE, r->sha256.text).text, FLEET_BUNDLE_MAX,
                  &content) == ST_OK)
        layer = fleet_layer_new(r, buffer_view(&content));
    buffer_fini(&content);
    if (!layer)
        return fleet_fail(i->reason, "its content is not JSON");
    if (!fleet_is_not_older(i, r->version, fleet_stack_floor(state, r)) ||
        (r->format == FLEET_PACKED && !fleet_unseal_all(layer, secret, i->reason))) {
        json_decref(layer);
        return false;
    }
    fleet_layers_put(json_object_get(state, "layers"), layer);
    if (r->format == FLEET_WHOLE)
        fleet_set_text(state, "whole", r->version);
    return true;
}

static bool write_trial_file(struct fleet_installer *i, const struct fleet_situation *s)
{
    const char *own_secret = s->conf->federation.gateway.bundle_secret;
    json_t     *next = fleet_stack_begin(i->state, i->change, i->reason), *layers = json_object_get(next, "layers"),
           *settings = NULL;
    bool        is_put = next != NULL;

    for (size_t k = 0; is_put && k < i->offer_count; k++)
        is_put =
            put_layer(i, next, &i->offers[k], *own_secret ? own_secret : json_text_at(s->desired, "bundle_secret"));
    fleet_spare_copy_history(next, i->change);
    if (is_put)
        settings = fleet_layers_compose(layers, s->site, json_object_get(next, "variables"), i->reason);
    fleet_set_text(next, "version", fleet_layers_version(layers));
    fleet_set_text(next, "site", s->site);
    is_put = settings && (fleet_stack_write(fed.broker->data_dir, CONF_TRIAL_FILE, next, settings) ||
                          fleet_fail(i->reason, "the data folder cannot be written"));
    json_decref(settings);
    json_decref(next);
    return is_put;
}

/* ---- the check ---- */

struct step {
    struct fleet_installer *installer;
    const json_t           *desired, *settings; /* for the check */
    bool                    is_done;
};

static bool on_main(void (*fn)(void *step), struct step step)
{
    (void)fleet_fail(step.installer->reason, FLEET_CUT_OFF);
    return fleet_host()->on_main(fn, &step) && step.is_done;
}

/* The consent to a listener came with the bundle that first opened it, which a new gateway has never had.
 * The `sign` of release 0.3.0 had no --opens, so its bundles may open listeners. */
static bool may_listen(const struct step *step)
{
    const struct fleet_installer *i = step->installer;
    bool                          is_proven =
        fleet_flag(json_object_get(step->desired, "consent"), "proven") && !json_object_get(i->change, "consent");
    bool has_old_signer =
        i->offer_count == 1 && i->release.format == FLEET_WHOLE && !json_object_get(i->change, "variables");

    return has_old_signer || json_object_get(i->change, "restores") || json_object_get(i->state, "closed") ||
           (fleet_spare_awaits_bundles(i->state) && is_proven);
}

/* The listeners of the dashboard and the REST API need consent like those for clients. */
static void note_change(void *arg, const char *key, const char *before, const char *after, enum conf_applies applies)
{
    struct step            *step = arg;
    struct fleet_installer *i = step->installer;
    const char             *last = strrchr(key, '.');

    (void)before;
    i->needs_restart |= applies == AT_RESTART;
    if (step->is_done && applies == AT_RESTART && fleet_is_cluster())
        step->is_done = fleet_fail(
            i->reason, "%.200s needs a restart; set it in the nodes' own files, and restart them in turn", key);
    if (step->is_done && after && last && strcmp(last, ".bind") == 0 &&
        !view_starts_with(view_of(key), VIEW("listeners.")) && !may_listen(step))
        step->is_done = fleet_has_consent(i->opens, key, "changes", key, i->reason);
}

/* In a local file an unknown key is a warning, which nobody would see here. */
static bool knows_all_keys(const struct conf_report *report, char reason[static FLEET_REASON_SIZE])
{
    const struct conf_issue *issue = conf_trial_unknown_key(report);

    return !issue || fleet_fail(reason, "%.150s: %.200s", issue->key, issue->message);
}

/* A listener that the settings remove would disconnect the plant's clients, so that is not tried. */
static bool keeps_listeners(struct fleet_installer *i, const json_t *guards)
{
    json_t *before = json_object();
    bool    are_kept;

    fleet_list_listeners(before);
    are_kept = fleet_listeners_are_kept(before, json_object_get(guards, "listeners"), i->closes, i->reason);
    json_decref(before);
    return are_kept;
}

/* An overridden guard is only reported, unless the change also opens something. */
static bool keeps_guards(const struct step *step, const struct conf *candidate, const json_t *overridden)
{
    struct fleet_installer *i = step->installer;
    const json_t           *restores = json_object_get(i->change, "restores");
    const json_t           *in_force = json_object_get(i->state, "settings");
    json_t *after = fleet_guards_of(candidate, step->settings);
    json_t *before = fleet_guards_of(fed.broker->conf, in_force);
    bool    are_kept = keeps_listeners(i, after) &&
                    (restores || fleet_guards_are_kept(before, after, i->opens, may_listen(step), i->reason));

    if (are_kept && restores)
        are_kept = fleet_spare_keeps_guards(restores, candidate, step->settings, overridden, i->opens, i->reason);
    else if (are_kept && !fleet_guards_are_kept(before, after, "", false, i->reason))
        are_kept = fleet_guards_take_effect(overridden, i->opens, i->reason);
    json_decref(before);
    json_decref(after);
    return are_kept;
}

static bool are_granted(const struct conf_federation_topic *topics, size_t count, const json_t *grants,
                        const char *direction, char reason[static FLEET_REASON_SIZE])
{
    const json_t *filters = json_object_get(grants, direction);

    for (size_t i = 0; filters && i < count; i++) {
        size_t k = 0;

        while (k < json_array_size(filters) &&
               !topic_filters_overlap(view_of(fleet_item(filters, k)), view_of(topics[i].topic)))
            k++;
        if (k == json_array_size(filters))
            return fleet_fail(reason, "the site's `%s` grant has nothing of %.200s; see `ctl sites show`", direction,
                              topics[i].topic);
    }
    return true;
}

/* What is certain to fail is not tried. Another server may grant other topics. */
static bool keeps_link(struct fleet_installer *i, const struct conf *candidate, const json_t *grants)
{
    const struct conf_federation_link *link = fleet_managed_link(candidate),
                                      *present = fleet_managed_link(fed.broker->conf);

    return !link || !present || strcmp(link->server, present->server) != 0 ||
           (are_granted(link->up, link->up_count, grants, "up", i->reason) &&
            are_granted(link->down, link->down_count, grants, "down", i->reason));
}

static void examine_settings(void *arg)
{
    struct step            *step = arg;
    struct fleet_installer *i = step->installer;
    struct conf_report      report;
    struct conf            *candidate = NULL;
    json_t                 *overridden;

    conf_report_init(&report);
    conf_managed_use_trial(true);
    step->is_done = conf_load(&fed.broker->source, &candidate, &report) == ST_OK ||
                    fleet_fail(i->reason, "the settings cannot be loaded with it");
    overridden = conf_managed_overridden(&fed.broker->source);
    conf_managed_use_trial(false);
    step->is_done = step->is_done && knows_all_keys(&report, i->reason) && keeps_guards(step, candidate, overridden) &&
                    keeps_link(i, candidate, json_object_get(step->desired, "grants"));
    i->needs_restart = false;
    if (step->is_done)
        (void)conf_diff(fed.broker->conf, candidate, note_change, step);
    conf_report_fini(&report);
    conf_unref(candidate);
    json_decref(overridden);
}

bool fleet_bundle_check(struct fleet_installer *i, const struct fleet_situation *s)
{
    struct buffer file = { 0 };
    struct view   text = fleet_read_file(fed.broker->data_dir, CONF_TRIAL_FILE, &file) ? buffer_view(&file) : VIEW("");
    json_t       *settings = fleet_parse(view_skip(text, view_find(text, '\n')));
    bool          is_good = (settings || fleet_fail(i->reason, "the data folder cannot be read")) &&
                            fleet_run_check("/proc/self/exe", CONF_TRIAL_VARIABLE, i->reason) &&
                            on_main(examine_settings, (struct step){ i, s->desired, settings, false });

    json_decref(settings);
    buffer_fini(&file);
    return is_good;
}

static bool prepare(struct fleet_installer *i, const struct fleet_situation *s)
{
    return write_trial_file(i, s) && fleet_bundle_check(i, s);
}

/* ---- the trial ---- */

static void load_candidate(void *arg)
{
    struct fleet_change *change = arg;
    struct conf_report   report;

    conf_report_init(&report);
    conf_managed_use_trial(true);
    if (conf_load(&fed.broker->source, &change->after, &report) == ST_OK)
        change->rules = auth_dry_rules_new(change->after);
    conf_managed_use_trial(false);
    conf_report_fini(&report);
}

static void plan_trial(struct fleet_installer *i, const struct fleet_situation *s)
{
    json_t *watch_list = json_object_get(i->attempt, "watch_list");

    if (fleet_spare_awaits_bundles(i->state))
        (void)json_object_set(watch_list, "is_proven",
                              json_object_get(json_object_get(s->desired, "consent"), "proven"));
    (void)json_object_set_new(i->attempt, "links", fed_policies_save());
    if (fleet_is_cluster())
        fleet_set_text(i->attempt, "file",
                       pki_hash_file(fleet_path_of(fed.broker->data_dir, CONF_TRIAL_FILE).text).text);
}

static void reload_with_trial(void *arg)
{
    struct step *step = arg;

    conf_managed_use_trial(true);
    fed_policies_keep(json_object_get(step->installer->attempt, "links"));
    step->is_done = fleet_host()->reload(fed.broker) == ST_OK ||
                    fleet_fail(step->installer->reason, "the settings cannot be loaded with it");
}

void fleet_bundle_stop_keeping_links(void)
{
    fed_policies_keep(NULL);
    fed_peers_configure(fed.broker->conf);
}

void fleet_bundle_roll_back(struct broker *b, const struct fleet_host *host)
{
    conf_managed_use_trial(false);
    (void)host->restore(b);
}

static void reload_without_trial(UNUSED void *arg)
{
    fleet_bundle_roll_back(fed.broker, fleet_host());
    fleet_bundle_stop_keeping_links();
}

bool fleet_bundle_commit(const char *dir)
{
    json_t *state;

    if (rename(fleet_path_of(dir, CONF_TRIAL_FILE).text, fleet_path_of(dir, CONF_BUNDLE_FILE).text) != 0)
        return false;
    (void)!file_sync_folder(fleet_path_of(dir, ".").text);
    fleet_closure_end();
    fleet_renew_copy(dir, CONF_BUNDLE_FILE);
    conf_managed_use_trial(false);
    state = fleet_read_first_line(dir, CONF_BUNDLE_FILE);
    if (state)
        fleet_stack_prune_files(dir, state);
    json_decref(state);
    return true;
}

static void commit(void *arg)
{
    struct step *step = arg;

    step->is_done = fleet_bundle_commit(fed.broker->data_dir) ||
                    fleet_fail(step->installer->reason, "the data folder cannot be written");
    if (step->is_done)
        fleet_bundle_stop_keeping_links();
}

/* A client that has connected under the failed settings may lack a subscription, or have a wrong mountpoint. */
static void roll_back(struct fleet_installer *i, const struct conf *conf, bool may_be_chance)
{
    json_t *watch_list;

    if (atomic_load(fleet_is_stopping())) /* the next start finds the trial cut off */
        return;
    watch_list = json_incref(json_object_get(i->attempt, "watch_list"));
    fleet_trial_failed(i, conf, may_be_chance);
    if (i->needs_restart)
        broker_restart();
    else if (fleet_host()->on_main(reload_without_trial, NULL))
        fleet_watch_list_disconnect(watch_list);
    fleet_findings_note_rollback();
    fleet_usage_unwatch();
    json_decref(watch_list);
}

static void begin_trial_alone(struct fleet_installer *i, const struct fleet_situation *s)
{
    if (!on_main(reload_with_trial, (struct step){ .installer = i })) {
        roll_back(i, s->conf, false);
        return;
    }
    i->trial_start_ms = clock_monotonic_ms();
    fleet_watch_list_disconnect(json_object_get(i->attempt, "watch_list"));
    i->trial_dial = fed_dialer_reconnect(s->connection->peer);
}

static void watch_trial_alone(struct fleet_installer *i, const struct fleet_situation *s)
{
    bool               is_connected = s->connection && s->connection->login.dial >= i->trial_dial;
    enum fleet_verdict verdict = fleet_trial_watch(i, s->conf, is_connected, fleet_number(i->attempt, "period_ms"));

    if (verdict == FLEET_PASSED && !fleet_is_closed() && fleet_findings_are_pending(i))
        return;
    if (verdict == FLEET_PASSED && on_main(commit, (struct step){ .installer = i }))
        fleet_trial_passed(i);
    else if (verdict != FLEET_UNDECIDED)
        roll_back(i, s->conf, verdict == FLEET_FAILED_MAYBE_BY_CHANCE);
}

static void begin_trial(struct fleet_installer *i, const struct fleet_situation *s)
{
    (fleet_is_cluster() ? fleet_cluster_begin_trial : begin_trial_alone)(i, s);
}

static void watch_trial(struct fleet_installer *i, const struct fleet_situation *s)
{
    (fleet_is_cluster() ? fleet_cluster_watch_trial : watch_trial_alone)(i, s);
}

const struct fleet_installer_ops fleet_bundle_ops = {
    .kind = FLEET_BUNDLE,
    .read_version = read_version,
    .select_change = select_change,
    .accept = accept_change,
    .is_trial_process = fleet_is_bundle_trial,
    .prepare = prepare,
    .load_candidate = load_candidate,
    .plan_trial = plan_trial,
    .begin_trial = begin_trial,
    .watch_trial = watch_trial,
};
