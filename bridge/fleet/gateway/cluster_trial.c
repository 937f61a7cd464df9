/* cluster_trial.c - see cluster_trial.h. */
#include "bridge/fleet/gateway/cluster_trial.h"

#include <stdio.h>

#include "bridge/federation/connection/dialer.h"
#include "bridge/federation/routing/policy.h"
#include "bridge/fleet/gateway/cluster_bundle.h"
#include "bridge/fleet/gateway/findings.h"
#include "bridge/fleet/gateway/watch_list.h"
#include "broker/core/broker.h"
#include "broker/core/node/health.h"
#include "broker/lib/base/clock.h"
#include "broker/store/node_state.h"
#include "cluster/link/links.h"
#include "cluster/membership/membership.h"
#include "cluster/tables/tables.h"
#include "conf/settings/features/managed.h"

/* The numbers are in the rows. A vote has the last step that its node has passed. */
enum trial_step : uint8_t { STEP_NONE, STEP_CHECK, STEP_APPLY, STEP_WATCH };

constexpr uint64_t ANSWER_MS = 60000; /* for the steps before the trial period */

/* This node's part in a trial. */
static struct {
    json_t                *trial; /* its row; nullptr: there is none */
    struct fleet_installer installer;
    enum trial_step        passed;
    enum fleet_verdict     failure; /* FLEET_UNDECIDED: none */
    bool                   is_refusal; /* a change of the node's own files may end it */
} part;

/* The leader's. */
static struct fleet_hash led_id; /* of the trial that its installer waits for; or "" */
static bool              runs_installers;

bool fleet_cluster_takes_bundles(const struct conf *conf)
{
    return conf->federation.gateway.cluster_bundles && node_state_all_know(fed.broker->state, LINK_FEATURE_0_9);
}

static bool is_led_here(const json_t *trial)
{
    return fleet_text_is(trial, "id", led_id.text);
}

/* ---- every node ---- */

static void follow_rows(UNUSED void *arg)
{
    fleet_follow_cluster_bundle(fed.broker, fleet_host());
}

static void fetch_file(void *is_done)
{
    *(bool *)is_done = fleet_cluster_trial_fetch(part.trial);
}

static void apply_file(void *is_done)
{
    fleet_follow_cluster_bundle(fed.broker, fleet_host());
    fed_policies_keep(json_object_get(part.installer.attempt, "links"));
    *(bool *)is_done = fleet_cluster_trial_apply(part.trial);
}

static void stop_keeping_links(UNUSED void *arg)
{
    fleet_follow_cluster_bundle(fed.broker, fleet_host());
    fleet_bundle_stop_keeping_links();
}

static bool succeeds_on_main(void (*fn)(void *is_done), const char *problem)
{
    bool is_done = false;

    return (fleet_host()->on_main(fn, &is_done) && is_done) || fleet_fail(part.installer.reason, "%s", problem);
}

/* Takes over `attempt`. */
static void join_trial(json_t *trial, json_t *attempt, enum trial_step passed)
{
    assert(!part.trial);
    part = (typeof(part)){ .trial = json_incref(trial), .installer = { .ops = &fleet_bundle_ops, .attempt = attempt }, .passed = passed };
    fleet_installer_set_change(&part.installer, json_incref(json_object_get(trial, "change")));
}

void fleet_cluster_close(void)
{
    json_decref(part.trial);
    fleet_installer_fini(&part.installer);
    part.trial = nullptr;
}

static void leave_trial(void)
{
    if (part.passed >= STEP_CHECK && fleet_host()->on_main(stop_keeping_links, nullptr) &&
        !fleet_cluster_has_committed(json_text_at(part.trial, "sha256"))) {
        if (part.installer.phase == FLEET_ON_TRIAL)
            fleet_watch_list_disconnect(json_object_get(part.installer.attempt, "watch_list"));
        fleet_findings_note_rollback();
    }
    fleet_usage_unwatch();
    fleet_cluster_close();
}

static bool check_here(struct fleet_installer *i, const struct fleet_situation *own)
{
    const struct fleet_situation s = { .conf = own->conf, .desired = json_object_get(part.trial, "desired") };

    part.is_refusal = true;
    if (!s.conf->federation.gateway.cluster_bundles)
        return fleet_fail(i->reason, "federation.gateway.cluster_bundles is false");
    if (!succeeds_on_main(fetch_file, "the data folder cannot be written"))
        return false;
    i->ops->read_version(i);
    if (!fleet_bundle_check(i, &s))
        return false;
    part.is_refusal = false;
    return fleet_installer_assess(i, &s);
}

static void watch_here(struct fleet_installer *i, const struct fleet_situation *s)
{
    struct fed_peer   *link = is_led_here(part.trial) ? fed_known_link(s->conf->federation.gateway.link) : nullptr;
    enum fleet_verdict verdict;

    if (i->phase != FLEET_ON_TRIAL) {
        i->phase = FLEET_ON_TRIAL;
        i->trial_start_ms = clock_monotonic_ms();
        fleet_watch_list_disconnect(json_object_get(i->attempt, "watch_list"));
        i->trial_dial = link ? fed_dialer_reconnect(link) : 0;
    }
    verdict = fleet_trial_watch(i, s->conf, !link || (s->connection && s->connection->login.dial >= i->trial_dial),
                                fleet_number(part.trial, "period_ms"));
    part.passed = verdict == FLEET_PASSED && !fleet_findings_are_pending(i) ? STEP_WATCH : STEP_APPLY;
    part.failure = verdict == FLEET_PASSED ? FLEET_UNDECIDED : verdict;
}

/* A node that has come late takes the steps one after the other. */
static void take_step(uint64_t asked, const struct fleet_situation *s)
{
    struct fleet_installer *i = &part.installer;
    bool                    has_passed = true;

    if (part.passed == STEP_NONE) {
        has_passed = check_here(i, s);
        part.passed = has_passed ? STEP_CHECK : STEP_NONE;
    } else if (part.passed == STEP_CHECK && asked >= STEP_APPLY) {
        fleet_watch_list_start(json_object_get(i->attempt, "watch_list"));
        has_passed = succeeds_on_main(apply_file, "the settings cannot be loaded with it");
        part.passed = has_passed ? STEP_APPLY : STEP_CHECK;
    } else if (asked == STEP_WATCH) {
        watch_here(i, s);
    }
    if (!has_passed)
        part.failure = FLEET_FAILED;
}

static void send_vote(void)
{
    json_t *vote = json_pack("{s:s, s:i}", "id", json_text_at(part.trial, "id"), "step", (int)part.passed), *sent;
    char    name[300];

    if (part.failure != FLEET_UNDECIDED)
        (void)json_object_update_new(vote, json_pack("{s:o, s:b, s:b}", "reason",
                                                     fleet_string(view_of(part.installer.reason), SIZE_MAX),
                                                     "is_refusal", part.is_refusal, "may_be_chance",
                                                     part.failure == FLEET_FAILED_MAYBE_BY_CHANCE));
    (void)snprintf(name, sizeof(name), "vote/%s", fed.broker->node_name);
    sent = fleet_cluster_row(name);
    if (!json_equal(vote, sent) && !atomic_load(fleet_is_stopping()))
        (void)!fleet_cluster_row_put(name, vote); /* or at the next tick */
    json_decref(sent);
    json_decref(vote);
}

static void take_part(const struct fleet_situation *s)
{
    json_t *trials = fleet_cluster_rows("trial/");

    if (part.trial && !json_object_get(trials, json_text_at(part.trial, "id")))
        leave_trial();
    if (!part.trial && json_object_size(trials) == 1)
        join_trial(json_object_iter_value(json_object_iter(trials)), json_object(), STEP_NONE);
    if (part.trial && part.failure == FLEET_UNDECIDED)
        take_step(fleet_number(json_object_get(trials, json_text_at(part.trial, "id")), "step"), s);
    if (part.trial)
        send_vote();
    json_decref(trials);
}

/* ---- the leader ---- */

/* The leader has made its own check. Its part shares the watch list with its installer, which takes the findings from it. */
void fleet_cluster_begin_trial(struct fleet_installer *i, const struct fleet_situation *s)
{
    json_t *trial;

    led_id = pki_random_secret();
    trial = json_pack("{s:s, s:s, s:s, s:i, s:O, s:{s:O*, s:O*}, s:O}", "id", led_id.text, "sha256", json_text_at(i->attempt, "file"),
                      "site", s->site, "step", STEP_CHECK, "change", i->change, "desired", "consent", json_object_get(s->desired, "consent"),
                      "grants", json_object_get(s->desired, "grants"), "period_ms", json_object_get(i->attempt, "period_ms"));
    if (fleet_cluster_trial_open(trial)) {
        join_trial(trial, json_copy(i->attempt), STEP_CHECK);
    } else {
        (void)fleet_fail(i->reason, "the cluster has not stored it");
        fleet_trial_failed(i, s->conf, true);
    }
    json_decref(trial);
}

struct tally {
    const json_t *trial, *votes;
    const json_t *objection;    /* a vote with a reason; or nullptr */
    char          objector[100], lost[100], awaited[100]; /* names of nodes; or "" */
};

static void count_vote(void *arg, const struct member_node *n)
{
    struct tally *t = arg;
    const json_t *vote = json_object_get(t->votes, n->name);
    bool          has_voted = fleet_text_is(vote, "id", json_text_at(t->trial, "id")), runs = n->is_self || n->up;

    if (has_voted && json_object_get(vote, "reason")) {
        t->objection = vote;
        (void)snprintf(t->objector, sizeof(t->objector), "%s", n->name);
    } else if (has_voted && !runs) { /* the bundle may be the cause */
        (void)snprintf(t->lost, sizeof(t->lost), "%s", n->name);
    } else if (runs && (!has_voted || fleet_number(vote, "step") < fleet_number(t->trial, "step"))) {
        (void)snprintf(t->awaited, sizeof(t->awaited), "%s", n->name);
    }
}

static void decide(struct fleet_installer *i, const struct conf *conf, json_t *trial, const struct tally *t)
{
    bool is_overdue = clock_monotonic_ms() > i->trial_start_ms + fleet_number(trial, "period_ms") + ANSWER_MS;

    if (t->objection) {
        (void)fleet_fail(i->reason, "at %s: %s", t->objector, json_text_at(t->objection, "reason"));
        if (fleet_flag(t->objection, "is_refusal"))
            fleet_installer_refuse(i, conf, true);
        else
            fleet_trial_failed(i, conf, fleet_flag(t->objection, "may_be_chance"));
    } else if (*t->lost || (*t->awaited && is_overdue)) {
        (void)fleet_fail(i->reason, "the node %s has %s during its trial", *t->lost ? t->lost : t->awaited,
                         *t->lost ? "stopped" : "not answered");
        fleet_trial_failed(i, conf, true);
    } else if (!*t->awaited && fleet_number(trial, "step") == STEP_WATCH) {
        fleet_cluster_trial_close(trial, true);
    } else if (!*t->awaited) {
        fleet_set_number(trial, "step", fleet_number(trial, "step") + 1);
        fleet_cluster_trial_update(trial);
    }
}

void fleet_cluster_watch_trial(struct fleet_installer *i, const struct fleet_situation *s)
{
    json_t      *trials = fleet_cluster_rows("trial/"), *trial = json_object_get(trials, led_id.text);
    json_t      *votes = fleet_cluster_rows("vote/");
    struct tally t = { .trial = trial, .votes = votes };

    if (trial) {
        membership_each(fed.broker->state->membership, count_vote, &t);
        decide(i, s->conf, trial, &t);
    } else if (!fleet_cluster_has_committed(json_text_at(i->attempt, "file"))) {
        (void)fleet_fail(i->reason, FLEET_CUT_OFF);
        fleet_trial_failed(i, s->conf, true);
    } else if (fleet_host()->on_main(follow_rows, nullptr)) {
        fleet_trial_passed(i);
    }
    json_decref(votes);
    json_decref(trials);
}

/* Those that have failed, and those of an earlier leader. True: there was none. */
static bool close_abandoned_trials(void)
{
    json_t     *trials = fleet_cluster_rows("trial/"), *trial;
    const char *id;
    bool        has_none = true;

    if (!runs_installers || !fleet_installers_have_trial())
        led_id.text[0] = '\0';
    json_object_foreach(trials, id, trial) {
        if (is_led_here(trial))
            continue;
        fleet_cluster_trial_close(trial, false);
        has_none = false;
    }
    json_decref(trials);
    return has_none;
}

bool fleet_cluster_tick(const struct fleet_situation *s)
{
    struct tables *tables = fed.broker->state->tables;
    bool           leads = tables_are_led_here(tables), takes = fleet_cluster_takes_bundles(s->conf);
    bool           may_install;

    if (runs_installers && !(leads && takes)) {
        fleet_installers_close();
        runs_installers = false;
    }
    if (takes)
        fleet_cluster_adopt_bundle();
    if (leads && takes && !runs_installers) /* it must know all that the previous leader has done */
        leads = tables_barrier_wait(tables) == ST_OK && fleet_host()->on_main(follow_rows, nullptr);
    may_install = leads && close_abandoned_trials() && takes;
    take_part(s);
    may_install &= !health_bundle_is_due() && !health_bundle_is_unusable() && (!part.trial || is_led_here(part.trial));
    if (may_install) {
        runs_installers = true;
        fleet_installers_tick(s);
    }
    return runs_installers;
}
