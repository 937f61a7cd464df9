#pragma once
/*
 * installer.h - a gateway takes the bundles and the update that the cloud offers. Only one of them is on trial at a time.
 *
 *   IDLE ── signed, newer, for this site ──► FETCHING ───── checked ──► WAITING ── may restart ──► TRIAL ──► commit, or roll back
 *     └────────────── refused, and looked at again after a trial period ◄──┴───────────┘
 *
 * Threads    the fleet thread.
 */
#include "bridge/fleet/gateway/attempt.h"
#include "bridge/fleet/gateway/trial.h"
#include "bridge/fleet/service.h"

enum fleet_phase { FLEET_IDLE, FLEET_FETCHING, FLEET_WAITING, FLEET_ON_TRIAL };

struct fleet_installer {
    const struct fleet_installer_ops *ops;
    enum fleet_phase                  phase;
    json_t                           *attempt;
    json_t                           *change;  /* { offers, reverts, ... } that the cloud asks for; NULL: none */
    struct fleet_release
           offers[FLEET_CHANGE_OFFERS_MAX]; /* of the change; without a version if the manifest cannot be read */
    size_t                            offer_count, fetched_count;
    size_t                            restored_count; /* so many of the offers are of a predecessor (spare.h) */
    bool                              amends;         /* a spare tries the amended bundles next */
    struct fleet_release              release; /* the change as a whole: its digest, and its highest version */
    char                              closes[1024], opens[1024]; /* the consent that comes with it */
    char                              version[FLEET_VERSION_SIZE]; /* in force */
    json_t                           *state;   /* of the bundles in force (stack.h), with their merged `settings` */
    bool                              needs_restart, is_due;
    uint64_t                          retry_ms, trial_start_ms, trial_dial;
    uint64_t                          earliest_trial_ms;
    char                              reason[FLEET_REASON_SIZE];
};

/* What the gateway knows at a tick. */
struct fleet_situation {
    struct conf                   *conf;
    const struct fleet_connection *connection; /* NULL: there is none */
    uint64_t                       connected_ms;
    const json_t                  *desired;    /* NULL: the cloud has not said it on this connection */
    const char                    *site;
};

/* A function that returns false writes i->reason. */
struct fleet_installer_ops {
    enum fleet_kind kind;
    void (*read_version)(struct fleet_installer *i);
    /* What s->desired asks for; NULL: nothing. */
    json_t *(*select_change)(const struct fleet_installer *i, const struct fleet_situation *s);
    /* Whether the change may be made, once its offers are known to be signed and for this site. */
    bool (*accept)(struct fleet_installer *i);
    /* Whether this process has been started for a trial. */
    bool (*is_trial_process)(void);
    /* Checks the download, and sets i->needs_restart. */
    bool (*prepare)(struct fleet_installer *i, const struct fleet_situation *s);
    /* On main: sets `after` and `rules` of a fleet_change anew, because the check may be hours old. NULL: the settings stay. */
    void (*load_candidate)(void *change);
    /* Adds to the attempt, which is then stored. */
    void (*plan_trial)(struct fleet_installer *i, const struct fleet_situation *s);
    /* Begins a trial that needs no restart. NULL: all do. */
    void (*begin_trial)(struct fleet_installer *i, const struct fleet_situation *s);
    void (*watch_trial)(struct fleet_installer *i, const struct fleet_situation *s);
};
extern const struct fleet_installer_ops fleet_bundle_ops, fleet_update_ops;

/* ---- for gateway.c ---- */

void fleet_installers_tick(const struct fleet_situation *s);
/* The settings have been reloaded, which may end a refusal. */
void fleet_installers_reconsider(void);
/* So may new wishes of the cloud. */
void fleet_installers_retry_refused(void);
/* A STEP of cloud/site_health.h. Its layers have their secrets until fleet_progress_clean(). */
json_t *fleet_installer_describe(enum fleet_kind kind, const struct conf *conf);
/* Adds `awaits_bundles`, `installed` (cloud/installed.h), `findings` and `awaits_finish` to a progress. `overridden` is as in guards.h. */
void fleet_installers_add_installed(json_t *progress, const struct conf *conf, const json_t *overridden,
                                    json_t *digests);
bool    fleet_installers_have_trial(void);
/* A later tick begins anew, from what is stored. */
void    fleet_installers_close(void);

/* ---- for a cluster (cluster_trial.h) ---- */

bool fleet_is_cluster(void);
/* Takes over `change`. */
void fleet_installer_set_change(struct fleet_installer *i, json_t *change);
/* Whether the change spares what is in use on this node. If so, the attempt has what its trial watches; if not, see i->reason. */
MUST_USE bool fleet_installer_assess(struct fleet_installer *i, const struct fleet_situation *s);
/* With i->reason. */
void fleet_installer_refuse(struct fleet_installer *i, const struct conf *conf, bool may_retry);
void fleet_installer_fini(struct fleet_installer *i);
/* Checks trial.conf, and sets i->needs_restart. False: see i->reason. */
MUST_USE bool fleet_bundle_check(struct fleet_installer *i, const struct fleet_situation *s);
/* trial.conf is in force, and becomes bundle.conf; or the settings return to bundle.conf. Thread of these three: main. */
MUST_USE bool fleet_bundle_commit(const char *dir);
void          fleet_bundle_roll_back(struct broker *b, const struct fleet_host *host);
void          fleet_bundle_stop_keeping_links(void);

/* ---- for the two kinds ---- */

/* Adds the enabled listeners to a JSON object, as in trial.h. Thread: main. */
void fleet_list_listeners(void *list);
void fleet_trial_passed(struct fleet_installer *i);
/* With i->reason. */
void fleet_trial_failed(struct fleet_installer *i, const struct conf *conf, bool may_be_chance);
/* Judges the trial by the plant as it is now. Writes i->reason if it has failed. */
enum fleet_verdict fleet_trial_watch(struct fleet_installer *i, const struct conf *conf, bool is_connected,
                                     uint64_t period_ms);
/* False, with i->reason, if `version` is below the one in force. */
MUST_USE bool fleet_is_not_older(struct fleet_installer *i, const char *version, const char *in_force);
bool          fleet_updates_are_installed(const struct conf *conf);
/* Whether the store is kept in an older format, for a revert of the update that runs. */
bool fleet_update_awaits_finish(void);
/* Ends that with a restart in the maintenance window, once an operator has finished the rollout. */
void fleet_update_finish_if_asked(struct fleet_installer *i, const struct fleet_situation *s);
