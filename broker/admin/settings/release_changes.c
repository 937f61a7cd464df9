/* release_changes.c - see release_changes.h. */
#include "broker/admin/settings/release_changes.h"

#include <stdio.h>

#include "bridge/bridge.h"
#include "broker/core/node/edge_disk.h"
#include "broker/core/node/node_state.h"
#include "broker/lib/base/os/container.h"
#include "cluster/link/links.h"
#include "conf/settings/checks/access.h"
#include "conf/settings/checks/unused_guards.h"

enum { KEY_MAX = 600 };

struct review {
    const struct conf  *conf;
    struct conf_report *report;
};

static void note(void *arg, const char *key, const char *text)
{
    const struct review *r = arg;

    conf_report_at(r->report, r->conf, CONF_NOTICE, key, "%s", text);
}

static void note_change(struct review *r, const char *key, const char *change)
{
    conf_report_at(r->report, r->conf, CONF_NOTICE, key, "since release 0.5.0, %s", change);
}

static void note_changed_default(struct review *r, const char *key, const char *change)
{
    if (!conf_key_is_set(r->conf, key))
        note_change(r, key, change);
}

static void review_gateway(struct review *r)
{
    if (r->conf->durable_sessions.overflow == CONF_SESSIONS_AUTO)
        note_change(r, "durable_sessions.overflow",
                    "a gateway with a full disk drops the oldest messages of the largest offline backlog; "
                    "reject_new refuses the publishers instead");
    note_changed_default(r, "durable.sync_budget",
                         "a gateway syncs at once when a local client waits, which writes more to its flash; "
                         "`ctl doctor` says when to set a budget");
}

static void note_checked_crls(struct review *r, const char *section)
{
    char key[KEY_MAX];

    (void)snprintf(key, sizeof(key), "%.500s.ssl_options.check_crl_files", section);
    note_changed_default(r, key, "certificates that crl_cache.files revokes are refused here; false admits them");
}

static bool checks_only_crl_files(const struct conf_ssl_options *o)
{
    return o->verify == CONF_VERIFY_PEER && o->check_crl_files && !o->enable_crl_check;
}

static void review_crls(struct review *r)
{
    const struct conf *c = r->conf;
    char               key[KEY_MAX];

    for (size_t i = 0; i < c->listeners_count; i++) {
        conf_listener_key(&c->listeners[i], key, sizeof(key));
        if (c->listeners[i].enable && checks_only_crl_files(&c->listeners[i].ssl_options))
            note_checked_crls(r, key);
    }
    if (c->dashboard.listeners.https.enable && checks_only_crl_files(&c->dashboard.listeners.https.ssl_options))
        note_checked_crls(r, "dashboard.listeners.https");
    if (conf_links_check_crl_files(c))
        note_checked_crls(r, "cluster.link");
}

static void review_federation(struct review *r)
{
    const struct conf_federation *f = &r->conf->federation;

    if (f->fleet.signing_keys.count > 0) {
        note_change(r, "federation.fleet.signing_keys",
                    "a bundle that revokes a client, changes a password or removes a tag needs `sign bundle --closes`; "
                    "in sites' variables, a decimal needs a point, and a value outside quotes in SQL must be one "
                    "number or name");
        note_change(r, "federation.fleet", "a spare admits no client until it has the bundles of its predecessor");
        note(r, "federation.fleet",
             "since release 0.6.0, a site with an offline device or an overridden key is `unproven` instead of `done`, "
             "and a new gateway without a login stays closed until it has the access settings of its bundles");
    }
    if (f->accept.up.count > 0 && r->conf->actions) {
        note_change(r, "federation.accept.up",
                    "\"complete until\" of actions needs feature level 14, and a job that reads it must also compare "
                    "complete_from");
        note(r, "federation.accept.up",
             "since release 0.6.0, the lists of completeness also have the source $direct for the cloud's own "
             "publishers, and after a change of rules it needs a repair like a site");
    }
}

static void review_automatic_creation(struct review *r)
{
    if (r->conf->mq.enable == CONF_COLLECTIONS_ON)
        note_changed_default(r, "mq.auto_create", "a subscription can create a queue in the secure profile too");
    if (r->conf->streams.enable != CONF_COLLECTIONS_OFF)
        note_changed_default(r, "streams.auto_create", "a subscription can create a stream in the secure profile too");
}

/* Whether the rule runs an action with this function, in which the key `required` is set. */
static bool runs_action(const struct conf_rule *rule, const char *function, const char *required)
{
    for (uint32_t i = 0; rule->enable && rule->actions && i < rule->actions->count; i++) {
        const struct conf_value *action = rule->actions->items[i], *name = conf_value_at(action, "function");

        if (conf_value_is_scalar(name) && strcmp(name->text, function) == 0 && conf_value_at(action, required))
            return true;
    }
    return false;
}

static void review_republishing(struct review *r)
{
    const struct conf_rule *rules = r->conf->rule_engine.rules;
    size_t                  count = r->conf->rule_engine.rules_count;
    bool                    has_two_way_bridge = false;
    char                    key[KEY_MAX];

    for (size_t i = 0; i < count; i++)
        has_two_way_bridge |= runs_action(&rules[i], "relay", "args.origin");
    for (size_t i = 0; has_two_way_bridge && i < count; i++) {
        const char *quote = strchr(rules[i].id, '.') ? "\"" : "";

        (void)snprintf(key, sizeof(key), "rule_engine.rules.%s%.400s%s", quote, rules[i].id, quote);
        if (runs_action(&rules[i], "republish", "args"))
            note(r, key,
                 "since release 0.6.0, what this rule republishes from a two-way bridge can go back over it; "
                 "check that it forms no loop with the other broker's rules, because a slow loop is not stopped");
    }
}

static void review_default_expiry(struct review *r)
{
    bool has_expiry = false;

    for (size_t i = 0; i < r->conf->zones_count; i++)
        has_expiry |= r->conf->zones[i].mqtt.message_expiry_interval != CONF_INFINITY;
    if (has_expiry)
        note(
            r, "mqtt.message_expiry_interval",
            "since release 0.6.0, a stored message that this default drops raises the alarm messages_lost, which stays "
            "until an operator clears it");
}

static void review_http_servers(struct review *r)
{
    const struct conf_authorization *a = &r->conf->authorization;
    bool                             has_source = false;

    if (conf_authenticates_with(r->conf, CONF_BACKEND_HTTP))
        note(r, "authentication",
             "since release 0.6.0, HTTP 408 and 429 count as a failure of the server, not as its answer");
    for (size_t i = 0; i < a->sources_count; i++)
        has_source |= a->sources[i].enable && strcmp(a->sources[i].type, "http") == 0;
    if (has_source)
        note(r, "authorization.sources",
             "since release 0.6.0, HTTP 408 and 429 count as a failure of the server, not as its answer; except in the "
             "legacy profile, a SUBSCRIBE without an answer closes the connection");
}

static void review_sessions(struct review *r)
{
    if (r->conf->authorization.recheck_sessions)
        note(r, "authorization.recheck_sessions",
             "since release 0.6.0, a denied subscription is suspended instead of deleted, and in the secure profile "
             "another user takes a persistent session only if it may read all of its subscriptions");
}

static void review_defaults(struct review *r)
{
    if (r->conf->memory_guard.limit == 0 && container_read("").memory_limit_bytes == 0)
        note_change(r, "memory_guard.limit",
                    "the default outside a container is 75% of the machine's memory; raise it if the broker normally "
                    "uses more than half");
    if (r->conf->profile == CONF_PROFILE_SECURE)
        note_changed_default(r, "authorization.no_match",
                             "saving `deny` without loopback_exception also denies loopback clients");
}

void release_changes_report(const struct conf *conf, struct conf_report *report)
{
    struct review r = { conf, report };
    uint16_t      stored_level = node_state_stored_level(conf->data_dir);
    bool          is_single = !node_state_expects_peers(conf->data_dir, conf);

    if (is_single && stored_level > 0 && stored_level < LINK_FEATURE && conf->cluster.link.feature_level == 0)
        conf_report_at(report, conf, CONF_NOTICE, "cluster.link.feature_level",
                       "the next start raises the format of the store; to keep a rollback open, set %u", stored_level);
    if (stored_level > 0 && stored_level < LINK_FEATURE_0_5)
        review_defaults(&r);
    if (stored_level > 0 && stored_level < LINK_FEATURE_0_6)
        review_sessions(&r);
    if (is_single && edge_disk_has_gateway_settings(conf))
        review_gateway(&r);
    if (conf->crl_cache.files.count > 0)
        review_crls(&r);
    if (conf->profile == CONF_PROFILE_SECURE)
        review_automatic_creation(&r);
    review_federation(&r);
    review_republishing(&r);
    review_default_expiry(&r);
    review_http_servers(&r);
    bridge_each_change(conf, note, &r);
}
