/* installer.c - see installer.h. */
#include "bridge/fleet/gateway/installer.h"

#include <unistd.h>

#include "bridge/fleet/gateway/closure.h"
#include "bridge/fleet/gateway/cluster_bundle.h"
#include "bridge/fleet/gateway/download.h"
#include "bridge/fleet/gateway/findings.h"
#include "bridge/fleet/gateway/guards.h"
#include "bridge/fleet/gateway/impact.h"
#include "bridge/fleet/gateway/spare.h"
#include "bridge/fleet/gateway/watch_list.h"
#include "broker/core/broker.h"
#include "broker/lib/base/alarm.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/log.h"
#include "broker/store/node_state.h"
#include "conf/settings/features/fleet_settings.h"
#include "conf/settings/features/managed.h"

static struct fleet_installer installers[FLEET_KINDS] = { [FLEET_BUNDLE].ops = &fleet_bundle_ops, [FLEET_UPDATE].ops = &fleet_update_ops };
static bool                   needs_pruning;
static bool                   has_news; /* the cloud's wishes, or what is in force, have changed */

static const char *kind_of(const struct fleet_installer *i)
{
    return fleet_kind_name(i->ops->kind);
}

bool fleet_is_cluster(void)
{
    return fed.broker->state->membership != NULL;
}

/* The next leader must know what has failed. It never goes on with a trial, so it needs no watch list. */
static bool is_replicated(const struct fleet_installer *i)
{
    return i->ops->kind == FLEET_BUNDLE && fleet_is_cluster();
}

static bool store_attempt(const struct fleet_installer *i)
{
    json_t *row;
    bool    is_stored;

    if (!is_replicated(i))
        return fleet_attempt_write(fed.broker->data_dir, i->ops->kind, i->attempt);
    row = json_copy(i->attempt);
    (void)json_object_del(row, "watch_list");
    is_stored = fleet_cluster_row_put("attempt", row);
    json_decref(row);
    return is_stored;
}

static bool attempt_is_of_offer(const struct fleet_installer *i)
{
    return i->change && fleet_text_is(i->attempt, "offer", i->release.digest.text);
}

static bool has_offer_failed(const struct fleet_installer *i)
{
    return attempt_is_of_offer(i) && fleet_attempt_has_failed(i->attempt);
}

/* By these the cloud tells which rollouts a state is about, and whether one was tried alone. */
static json_t *names_of_change(const struct fleet_installer *i)
{
    json_t     *names = json_array(), *consent;
    const char *name;

    if (json_object_get(i->change, "restores")) /* its failure must not halt the rollouts that the site has passed */
        (void)json_array_append_new(names, json_string("predecessor"));
    for (size_t k = i->restored_count; k < i->offer_count; k++)
        (void)json_array_append_new(names, json_string(i->offers[k].digest.text));
    json_object_foreach(json_object_get(i->change, "reverts"), name, consent) {
        (void)json_array_append_new(names, json_string(name));
    }
    if (json_object_get(i->change, "labels"))
        (void)json_array_append_new(names, json_string("labels"));
    return names;
}

static void begin_attempt(struct fleet_installer *i)
{
    if (attempt_is_of_offer(i))
        return;
    fleet_attempt_clear(i->attempt);
    fleet_set_text(i->attempt, "offer", i->release.digest.text);
    fleet_set_text(i->attempt, "version", i->release.version);
    fleet_set_text(i->attempt, "sha256", i->release.sha256.text);
    fleet_set_text(i->attempt, "closes", i->closes);
    (void)json_object_set_new(i->attempt, "offers", names_of_change(i));
}

static void pause_after_failure(struct fleet_installer *i, const struct conf *conf)
{
    i->phase = FLEET_IDLE;
    i->retry_ms = clock_monotonic_ms() + conf->federation.gateway.trial_period;
}

/* ---- outcomes ---- */

/* The checks name only the option of `sign`. */
static void explain_consent(struct fleet_installer *i)
{
    size_t len = strlen(i->reason);

    if (json_object_get(i->change, "restores") && strstr(i->reason, "--opens"))
        (void)snprintf(i->reason + len, sizeof(i->reason) - len,
                       " in a new bundle; otherwise give this spare the previous gateway's own file");
    else if (json_object_get(i->change, "consent") && strstr(i->reason, "; if that is meant"))
        (void)snprintf(i->reason + len, sizeof(i->reason) - len, "%s",
                       strstr(i->reason, "--opens") ? ", both in `ctl sites set` and in a bundle of the site"
                                                    : ", or give that option to `ctl sites set`");
}

void fleet_installer_refuse(struct fleet_installer *i, const struct conf *conf, bool may_retry)
{
    bool is_news;

    explain_consent(i);
    is_news = !attempt_is_of_offer(i) || !fleet_text_is(i->attempt, "reason", i->reason);
    pause_after_failure(i, conf);
    begin_attempt(i);
    fleet_set_text(i->attempt, "state", "refused");
    fleet_set_text(i->attempt, "reason", i->reason);
    (void)json_object_set_new(i->attempt, "may_retry", json_boolean(may_retry));
    if (!is_news)
        return;
    (void)!store_attempt(i);
    log_warn(NULL, "federation_release_refused kind=%s version=%s reason=\"%s\"", kind_of(i), i->release.version,
             i->reason);
}

static void end_refusal(struct fleet_installer *i)
{
    if (!fleet_text_is(i->attempt, "state", "refused"))
        return;
    (void)json_object_del(i->attempt, "state");
    (void)json_object_del(i->attempt, "reason");
    (void)!store_attempt(i);
}

static void log_rollback(const struct fleet_installer *i)
{
    log_warn(NULL, "federation_release_rolled_back kind=%s version=%s reason=\"%s\"", kind_of(i),
             json_text_at(i->attempt, "version"), json_text_at(i->attempt, "reason"));
}

void fleet_trial_failed(struct fleet_installer *i, const struct conf *conf, bool may_be_chance)
{
    pause_after_failure(i, conf);
    explain_consent(i);
    fleet_attempt_fail(i->attempt, i->reason, may_be_chance);
    (void)!store_attempt(i);
    log_rollback(i);
}

void fleet_trial_passed(struct fleet_installer *i)
{
    i->ops->read_version(i);
    has_news = true;
    fleet_usage_unwatch();
    log_info(NULL, "federation_release_committed kind=%s version=%s", kind_of(i), json_text_at(i->attempt, "version"));
    i->phase = FLEET_IDLE;
    if (i->ops->kind == FLEET_BUNDLE)
        fleet_findings_commit(i->attempt, json_object_get(i->state, "layers"));
    fleet_attempt_clear(i->attempt);
    (void)!store_attempt(i);
}

/* ---- the plant ---- */

void fleet_list_listeners(void *list)
{
    json_t     *guards = fleet_guards_of(fed.broker->conf, NULL), *listener;
    const char *id;

    json_object_foreach(json_object_get(guards, "listeners"), id, listener) {
        (void)json_object_set_new(list, id, json_false());
    }
    for (size_t k = 0; k < fed.broker->listener_count; k++)
        (void)json_object_set_new(list, listener_id(fed.broker->listeners[k]), json_true());
    json_decref(guards);
}

/* False: the node stops. */
static bool look_at_plant(json_t *plant)
{
    (void)json_object_update_new(plant, json_pack("{s:{}, s:o}", "listeners", "devices", fleet_host()->devices()));
    return fleet_host()->on_main(fleet_list_listeners, json_object_get(plant, "listeners"));
}

/* Writes i->reason unless the change is harmless. */
static enum fleet_impact assess_change(struct fleet_installer *i, struct conf *conf, json_t *plant)
{
    struct fleet_change change = { conf, conf, NULL, i->closes };
    enum fleet_impact   impact;

    if (i->ops->load_candidate && (!fleet_host()->on_main(i->ops->load_candidate, &change) || change.after == conf)) {
        (void)fleet_fail(i->reason, "the settings cannot be loaded with it");
        return FLEET_REFUSES_USES;
    }
    impact = fleet_impact_of(&change, plant, i->reason);
    auth_dry_rules_free(change.rules);
    conf_unref(change.after == conf ? NULL : change.after);
    return impact;
}

/* Readings count from half the settling time on, when those that the old settings had admitted are through. */
enum fleet_verdict fleet_trial_watch(struct fleet_installer *i, const struct conf *conf, bool is_connected,
                                     uint64_t period_ms)
{
    struct fed_peer   *link = fed_known_link(conf->federation.gateway.link);
    struct fed_report  report = link ? fed_peer_report(link) : (struct fed_report){ .connects = 0 };
    char               uses_problem[FLEET_REASON_SIZE] = "";
    enum fleet_uses_state uses =
        fleet_watch_list_check(json_object_get(i->attempt, "watch_list"), i->needs_restart ? 0 : i->trial_start_ms,
                               i->trial_start_ms + fleet_trial_settle_ms(period_ms) / 2, uses_problem);
    struct fleet_trial trial = { .before = i->attempt,
                                 .now = json_object(),
                                 .uses = uses,
                                 .uses_problem = uses_problem,
                                 .closes = json_text_at(i->attempt, "closes"),
                                 .link = is_connected                       ? FLEET_LINK_UP
                                         : fed_report_is_ungranted(&report) ? FLEET_LINK_REFUSED
                                                                            : FLEET_LINK_DOWN,
                                 .link_problem = fed_report_reason(&report),
                                 .elapsed_ms = clock_monotonic_ms() - i->trial_start_ms,
                                 .period_ms = period_ms };
    enum fleet_verdict verdict = look_at_plant(trial.now) ? fleet_trial_judge(&trial, i->reason) : FLEET_UNDECIDED;

    json_decref(trial.now);
    return verdict;
}

static void start_watching(struct fleet_installer *i)
{
    i->phase = FLEET_ON_TRIAL;
    i->trial_start_ms = clock_monotonic_ms();
    fleet_watch_list_start(json_object_get(i->attempt, "watch_list"));
}

/* ---- the phases ---- */

bool fleet_is_not_older(struct fleet_installer *i, const char *version, const char *in_force)
{
    return fleet_version_compare(version, in_force) >= 0 ||
           fleet_fail(i->reason, "it is older than version %s, which is in force", in_force);
}

/* The signature comes first: nothing else of a manifest means anything without it. */
static bool is_acceptable(struct fleet_installer *i, const struct fleet_situation *s)
{
    for (size_t k = 0; k < i->offer_count; k++) {
        const json_t        *offer = json_array_get(json_object_get(i->change, "offers"), k);
        struct fleet_release r;

        if (!fleet_release_is_signed(offer, &s->conf->federation.gateway.signing_keys))
            return fleet_fail(i->reason, "it is not signed by a key of federation.gateway.signing_keys");
        if (!fleet_release_parse(json_text_at(offer, "manifest"), &r, i->reason))
            return false;
        if (r.kind != i->ops->kind)
            return fleet_fail(i->reason, "it is no %s", kind_of(i));
        if (k < i->restored_count) /* the site may have left its label since */
            r.label[0] = '\0';
        if (!fleet_release_is_for(&r, s->site, json_object_get(s->desired, "labels")))
            return fleet_fail(i->reason, "it is meant for another site");
    }
    return i->ops->accept(i);
}

/* A spare goes from its predecessor's bundles to the amended ones at once, and back after a pause. */
static bool switch_restoration(struct fleet_installer *i)
{
    if (!json_object_get(i->change, "restores") || (i->amends && clock_monotonic_ms() < i->retry_ms))
        return false;
    i->amends = !i->amends;
    has_news = true;
    if (!i->amends)
        (void)json_object_del(i->attempt, "offer");
    return true;
}

static void consider_offer(struct fleet_installer *i, const struct fleet_situation *s)
{
    bool has_failed = has_offer_failed(i);

    if (has_failed && switch_restoration(i))
        return;
    if (i->is_due || (has_failed && (!fleet_flag(i->attempt, "may_retry") || clock_monotonic_ms() < i->retry_ms)))
        return;
    if (!is_acceptable(i, s)) {
        fleet_installer_refuse(i, s->conf, true);
    } else if (i->ops->kind == FLEET_UPDATE && !fleet_updates_are_installed(s->conf)) {
        i->is_due = true;
        end_refusal(i);
    } else {
        i->phase = FLEET_FETCHING;
        i->fetched_count = 0;
    }
}

static void fetch(struct fleet_installer *i, const struct fleet_situation *s)
{
    enum fleet_download state = FLEET_DOWNLOADED;

    while (state == FLEET_DOWNLOADED && i->fetched_count < i->offer_count) {
        state = fleet_download_run(&i->offers[i->fetched_count], s->connection, i->reason);
        i->fetched_count += state == FLEET_DOWNLOADED;
    }
    if (state == FLEET_DOWNLOAD_FAILED || (state == FLEET_DOWNLOADED && !i->ops->prepare(i, s))) {
        if (!atomic_load(fleet_is_stopping()))
            fleet_installer_refuse(i, s->conf, true);
        return;
    }
    if (state == FLEET_DOWNLOADED)
        i->phase = FLEET_WAITING;
    if (state == FLEET_DOWNLOADED || i->ops->kind == FLEET_UPDATE)
        end_refusal(i);
}

static void log_trial(const struct fleet_installer *i)
{
    log_info(NULL, "federation_release_on_trial kind=%s version=%s restarts=%s", kind_of(i), i->release.version,
             i->needs_restart ? "true" : "false");
}

/* The change is not tried again, or it would pass as soon as the clients that it harms are switched off. */
static void fail_unapplied(struct fleet_installer *i, const struct conf *conf, enum fleet_impact impact)
{
    if (impact == FLEET_CUTS_LINK_TOPICS) {
        fleet_installer_refuse(i, conf, false);
        return;
    }
    i->needs_restart = false;
    begin_attempt(i);
    log_trial(i);
    fleet_trial_failed(i, conf, false);
}

static bool may_begin_trial(const struct fleet_installer *i, const struct conf *conf)
{
    return fleet_is_closed() || (clock_monotonic_ms() >= i->earliest_trial_ms &&
                                 (!i->needs_restart || conf_maintenance_window_is_open(conf, clock_unix_ms())));
}

bool fleet_installer_assess(struct fleet_installer *i, const struct fleet_situation *s)
{
    fleet_set_text(i->attempt, "closes", i->closes);
    fleet_set_number(i->attempt, "period_ms", s->conf->federation.gateway.trial_period);
    if (!look_at_plant(i->attempt) || assess_change(i, s->conf, i->attempt) != FLEET_HARMLESS)
        return false;
    i->ops->plan_trial(i, s);
    return true;
}

/* The attempt is on disk before anything changes, so that a start can tell that a trial was cut off. */
static void begin_trial(struct fleet_installer *i, const struct fleet_situation *s)
{
    json_t           *plant = json_object();
    bool              is_seen = may_begin_trial(i, s->conf) && look_at_plant(plant);
    enum fleet_impact impact = is_seen ? assess_change(i, s->conf, plant) : FLEET_HARMLESS;
    bool              is_possible = is_seen && !atomic_load(fleet_is_stopping());

    if (is_possible && impact != FLEET_HARMLESS)
        fail_unapplied(i, s->conf, impact);
    if (!is_possible || impact != FLEET_HARMLESS) {
        json_decref(plant);
        return;
    }
    begin_attempt(i);
    fleet_set_text(i->attempt, "state", "trial");
    fleet_set_number(i->attempt, "count", fleet_number(i->attempt, "count") + 1);
    fleet_set_number(i->attempt, "period_ms", s->conf->federation.gateway.trial_period);
    (void)json_object_update_new(i->attempt, plant);
    if (i->needs_restart)
        fleet_set_number(i->attempt, "pid", (uint64_t)getpid());
    i->ops->plan_trial(i, s);
    if (!store_attempt(i)) {
        (void)fleet_fail(i->reason, "the data folder cannot be written");
        fleet_installer_refuse(i, s->conf, true);
        return;
    }
    log_trial(i);
    start_watching(i);
    if (i->needs_restart)
        broker_restart();
    else
        i->ops->begin_trial(i, s);
}

/* Labels and variables have no signature, and a signature does not know of them. So it takes both the operator and a bundle of the
 * site to let them open something. */
static void narrow_to_operator(struct fleet_installer *i, const char *opens)
{
    const json_t *layers = json_object_get(i->state, "layers");
    char          signed_opens[sizeof(i->opens)], word[sizeof(i->opens)];

    for (size_t k = 0; k < json_array_size(layers); k++)
        fleet_consent_add(i->opens, sizeof(i->opens), json_text_at(json_array_get(layers, k), "opens"));
    if (fleet_consent_names(opens, "*"))
        return;
    memcpy(signed_opens, i->opens, sizeof(signed_opens));
    i->opens[0] = '\0';
    for (size_t len; *opens; opens += len + (opens[len] == ',')) {
        len = strcspn(opens, ",");
        (void)snprintf(word, sizeof(word), "%.*s", (int)len, opens);
        if (fleet_consent_names(signed_opens, word))
            fleet_consent_add(i->opens, sizeof(i->opens), word);
    }
}

/* After the consent of the offers. A revert may end what its layer has brought. It may also open what its operator names, because it
 * leads to settings that the gateway has had. */
static void read_unsigned_consent(struct fleet_installer *i)
{
    json_t *reverts = json_object_get(i->change, "reverts"), *of_terms = json_object_get(i->change, "consent"),
           *consent;
    const char *name;

    if (of_terms)
        narrow_to_operator(i, json_text_at(of_terms, "opens"));
    fleet_consent_add(i->closes, sizeof(i->closes),
                      json_object_size(reverts) > 0 ? "*" : json_text_at(of_terms, "closes"));
    json_object_foreach(of_terms ? NULL : reverts, name, consent) {
        fleet_consent_add(i->opens, sizeof(i->opens), json_text_at(consent, "opens"));
    }
}

/* A single release keeps the digest of its manifest, which is how release 0.3.0 names it. */
void fleet_installer_set_change(struct fleet_installer *i, json_t *change)
{
    const json_t *offers = json_object_get(change, "offers");
    struct buffer text = { 0 };

    json_decref(i->change);
    i->change = change;
    i->offer_count = json_array_size(offers);
    i->restored_count = (size_t)fleet_number(json_object_get(change, "restores"), "count");
    i->release = (struct fleet_release){ .size = 0 };
    i->closes[0] = i->opens[0] = '\0';
    for (struct fleet_release *r = i->offers; r < i->offers + i->offer_count; r++) {
        if (!fleet_release_parse(json_text_at(json_array_get(offers, (size_t)(r - i->offers)), "manifest"), r,
                                 i->reason))
            *r = (struct fleet_release){ .digest = r->digest };
        if (fleet_version_compare(r->version, i->release.version) >= 0)
            i->release = *r;
        if (r < i->offers + i->restored_count)
            continue;
        fleet_consent_add(i->closes, sizeof(i->closes), r->closes);
        fleet_consent_add(i->opens, sizeof(i->opens), r->opens);
    }
    read_unsigned_consent(i);
    if (json_object_get(i->state, "closed")) /* it serves nobody yet */
        (void)snprintf(i->closes, sizeof(i->closes), "*");
    if (i->offer_count == 1 && !json_object_get(change, "restores") &&
        json_object_size(json_object_get(change, "reverts")) == 0 && !json_object_get(change, "labels") &&
        !json_object_get(change, "variables"))
        return;
    if (i->offer_count == 0)
        memcpy(i->release.version, i->version, sizeof(i->version));
    fleet_print(&text, change);
    i->release.digest = pki_hash(buffer_view(&text));
    buffer_fini(&text);
}

static void follow_desired(struct fleet_installer *i, const struct fleet_situation *s)
{
    json_t *change = i->phase == FLEET_ON_TRIAL ? json_incref(i->change) : i->ops->select_change(i, s);

    if (change ? json_equal(change, i->change) : !i->change) {
        json_decref(change);
        return;
    }
    fleet_installer_set_change(i, change);
    i->phase = FLEET_IDLE;
    i->is_due = false;
    needs_pruning |= change != NULL || i->ops->kind == FLEET_UPDATE;
}

static void open_if_nothing_is_due(struct fleet_installer *i, const struct fleet_situation *s)
{
    if (!i->change && fleet_closure_awaits_offers(i->state) && fleet_text_is(i->state, "site", s->site) &&
        fleet_host()->on_main(fleet_closure_without_offers, NULL))
        i->ops->read_version(i);
}

/* The failure of a rollout stays, because the cloud halts by it. That of labels or variables ends when they are set back,
 * and that of a spare when its own file is corrected. */
static void forget_withdrawn_change(struct fleet_installer *i)
{
    const json_t *names = json_object_get(i->attempt, "offers");

    if (i->change || !names || !fleet_attempt_has_failed(i->attempt) ||
        json_array_size(names) > (size_t)fleet_list_has(names, "labels") + fleet_list_has(names, "predecessor"))
        return;
    fleet_attempt_clear(i->attempt);
    (void)!store_attempt(i);
}

static void advance(struct fleet_installer *i, const struct fleet_situation *s)
{
    open_if_nothing_is_due(i, s);
    forget_withdrawn_change(i);
    if (i->ops->kind == FLEET_UPDATE)
        fleet_update_finish_if_asked(i, s);
    else if (fleet_findings_forget_resolved(i->attempt, s->conf->federation.gateway.trial_period))
        (void)!store_attempt(i);
    if (i->phase == FLEET_IDLE && i->change)
        consider_offer(i, s);
    if (i->phase == FLEET_FETCHING &&
        (i->ops->kind == FLEET_BUNDLE || installers[FLEET_BUNDLE].phase != FLEET_FETCHING))
        fetch(i, s);
    if (i->phase == FLEET_WAITING)
        begin_trial(i, s);
}

/* ---- all of it ---- */

/* A power cut can come between a commit and the end of its attempt. */
static bool is_committed(const struct fleet_installer *i)
{
    if (is_replicated(i))
        return fleet_cluster_has_committed(json_text_at(i->attempt, "file"));
    if (i->ops->kind == FLEET_BUNDLE)
        return !fleet_has_file(fed.broker->data_dir, CONF_TRIAL_FILE);
    return fleet_text_is(i->attempt, "version", i->version);
}

static void load(struct fleet_installer *i, const struct conf *conf)
{
    i->attempt = is_replicated(i) ? fleet_cluster_row("attempt") : NULL;
    i->attempt = i->attempt ? i->attempt : fleet_attempt_read(fed.broker->data_dir, i->ops->kind);
    has_news = true;
    pause_after_failure(i, conf);
    needs_pruning = true;
    i->ops->read_version(i);
    if (i->state && !fleet_spare_awaits_bundles(i->state)) /* the plant's clients must be back, to be compared */
        i->earliest_trial_ms = clock_monotonic_ms() + fleet_trial_settle_ms(conf->federation.gateway.trial_period);
    if (i->ops->is_trial_process()) {
        start_watching(i);
        i->needs_restart = true;
    } else if (fleet_text_is(i->attempt, "state", "trial") && is_committed(i)) {
        fleet_trial_passed(i);
    } else if (fleet_text_is(i->attempt, "state", "trial")) {
        (void)fleet_fail(i->reason, FLEET_CUT_OFF);
        fleet_trial_failed(i, conf, true);
    } else if (fleet_text_is(i->attempt, "state", "rolled_back")) {
        log_rollback(i);
    }
}

static void prune(void)
{
    const json_t *active = json_object_get(installers[FLEET_UPDATE].attempt, "active");
    struct buffer keep = { 0 };

    for (const struct fleet_installer *i = installers; i < installers + FLEET_KINDS; i++) {
        for (size_t k = 0; k < i->offer_count; k++)
            buffer_printf(&keep, "%s ", i->offers[k].sha256.text);
    }
    buffer_printf(&keep, "%s %s%c", json_text_at(active, "sha256"),
                  json_text_at(json_object_get(active, "previous"), "sha256"), '\0');
    fleet_downloads_prune(buffer_view(&keep).p);
    buffer_fini(&keep);
    needs_pruning = false;
}

static void set_alarm(const char *name, const struct fleet_installer *i, bool is_active, const char *what)
{
    const char *version = i->offer_count > 0 ? i->release.version : i->version;
    char message[FLEET_REASON_SIZE + 100];

    if (!is_active) {
        (void)alarm_deactivate(name);
        return;
    }
    (void)snprintf(message, sizeof(message), "%s %s %s%s", kind_of(i), version, what,
                   i->is_due ? "" : json_text_at(i->attempt, "reason"));
    if (!*version && i->offer_count == 0 && fleet_is_closed())
        (void)snprintf(message, sizeof(message), "this gateway stays closed: %s", json_text_at(i->attempt, "reason"));
    alarm_update(name, json_pack("{s:s}", "version", version), message);
}

static void set_alarms(void)
{
    const struct fleet_installer *bundle = &installers[FLEET_BUNDLE], *update = &installers[FLEET_UPDATE];

    set_alarm("federation_bundle_failed", bundle, has_offer_failed(bundle),
              bundle->offer_count > 0 ? "is not in force: "
                                      : "stays in force, without the revert or the change of the site's record: ");
    set_alarm("federation_update_failed", update, has_offer_failed(update),
              update->offer_count > 0 ? "is not installed: " : "keeps running, because its revert has failed: ");
    set_alarm("federation_update_due", update, update->is_due,
              "is due; install it with the package manager, or as a new image");
}

static struct fleet_installer *find_trial(void)
{
    for (unsigned kind = 0; kind < FLEET_KINDS; kind++) {
        if (installers[kind].phase == FLEET_ON_TRIAL)
            return &installers[kind];
    }
    return NULL;
}

bool fleet_installers_have_trial(void)
{
    return find_trial() != NULL;
}

void fleet_installers_tick(const struct fleet_situation *s)
{
    for (unsigned kind = 0; kind < FLEET_KINDS; kind++) {
        if (!installers[kind].attempt)
            load(&installers[kind], s->conf);
    }
    if (broker_is_to_restart())
        return;
    if (find_trial()) {
        find_trial()->ops->watch_trial(find_trial(), s);
        if (fleet_is_cluster()) { /* all nodes leave this trial before the next is prepared */
            set_alarms();
            return;
        }
    }
    for (unsigned kind = 0; s->desired && has_news && kind < FLEET_KINDS; kind++)
        follow_desired(&installers[kind], s);
    has_news = has_news && (!s->desired || find_trial());
    if (s->desired && needs_pruning && !find_trial())
        prune();
    for (unsigned kind = 0; s->desired && kind < FLEET_KINDS && !find_trial() && !broker_is_to_restart(); kind++)
        advance(&installers[kind], s);
    set_alarms();
}

void fleet_installers_retry_refused(void)
{
    has_news = true;
    for (unsigned kind = 0; kind < FLEET_KINDS; kind++) {
        if (fleet_text_is(installers[kind].attempt, "state", "refused"))
            installers[kind].retry_ms = 0;
    }
}

void fleet_installers_reconsider(void)
{
    fleet_installers_retry_refused();
    for (unsigned kind = 0; kind < FLEET_KINDS; kind++) {
        struct fleet_installer *i = &installers[kind];

        if (!i->attempt || i->phase == FLEET_ON_TRIAL)
            continue;
        i->phase = FLEET_IDLE;
        i->is_due = false;
        i->ops->read_version(i);
    }
}

json_t *fleet_installer_describe(enum fleet_kind kind, const struct conf *conf)
{
    const struct fleet_installer *i = &installers[kind];
    bool                          shows_attempt =
        i->phase == FLEET_ON_TRIAL || ((!i->change || attempt_is_of_offer(i)) && fleet_attempt_has_failed(i->attempt));
    const char *state = i->is_due                    ? "due"
                        : i->phase == FLEET_FETCHING ? "downloading"
                        : i->phase == FLEET_WAITING  ? "waiting"
                                                     : "";
    json_t                       *step = json_pack("{s:s}", "version", i->version);

    if (shows_attempt) {
        state = i->phase != FLEET_ON_TRIAL              ? json_text_at(i->attempt, "state")
                : fleet_number(i->attempt, "count") > 1 ? "retrying"
                                                        : "trial";
        fleet_set_text(step, "reason", json_text_at(i->attempt, "reason"));
    } else if (i->phase == FLEET_FETCHING && i->release.size > 0) {
        fleet_set_number(step, "percent", fleet_download_bytes(&i->release) * 10 / i->release.size * 10);
    }
    if (*state) {
        fleet_set_text(step, "state", state);
        fleet_set_text(step, "offer", shows_attempt ? json_text_at(i->attempt, "offer") : i->release.digest.text);
        fleet_set_text(step, "offered_version",
                       shows_attempt ? json_text_at(i->attempt, "version") : i->release.version);
        (void)json_object_set_new(
            step, "offers", shows_attempt ? json_deep_copy(json_object_get(i->attempt, "offers")) : names_of_change(i));
    }
    fleet_set_text(step, "whole", json_text_at(i->state, "whole"));
    if (!fleet_flag(json_array_get(json_object_get(i->state, "layers"), 0), "guessed")) /* the cloud finds its target */
        (void)json_object_set(step, "layers", json_object_get(i->state, "layers"));
    if (kind == FLEET_UPDATE) {
        fleet_set_text(step, "architecture", fleet_architecture());
        (void)json_object_set_new(step, "installs", json_boolean(fleet_updates_are_installed(conf)));
    }
    return step;
}

void fleet_installers_add_installed(json_t *progress, const struct conf *conf, const json_t *overridden,
                                    json_t *digests)
{
    const json_t *state = installers[FLEET_BUNDLE].state;

    (void)json_object_set_new(progress, "awaits_bundles", json_boolean(fleet_spare_awaits_bundles(state)));
    (void)json_object_set_new(progress, "installed", fleet_spare_describe(state, conf, overridden, digests));
    (void)json_object_set_new(progress, "findings", fleet_findings_list(&installers[FLEET_BUNDLE], overridden));
    (void)json_object_set_new(progress, "awaits_finish", json_boolean(fleet_update_awaits_finish()));
}

void fleet_installer_fini(struct fleet_installer *i)
{
    json_decref(i->attempt);
    json_decref(i->change);
    json_decref(i->state);
    *i = (struct fleet_installer){ .ops = i->ops };
}

void fleet_installers_close(void)
{
    for (unsigned kind = 0; kind < FLEET_KINDS; kind++)
        fleet_installer_fini(&installers[kind]);
    if (!atomic_load(fleet_is_stopping()))
        set_alarms();
}
