/* guards.c - see guards.h. */
#include "bridge/fleet/gateway/guards.h"

#include "bridge/fleet/layers.h"
#include "bridge/fleet/release.h"
#include "conf/settings/features/anonymous_access.h"
#include "conf/settings/features/managed.h"

enum { CERTIFICATE_REQUIRED = 2 }; /* the guard "verify_peer"; 1: it is verified if the client has one */

/* 0: none. 1: only a static authenticator without a list, which accepts any password. 2: a real one. */
static int authentication_of(const struct conf *conf, const struct conf_listener *l)
{
    const struct conf_authenticator *chain = l->authentication_count ? l->authentication : conf->authentication;
    size_t                           count = l->authentication_count ? l->authentication_count : conf->authentication_count;
    int strength = 0;

    for (size_t i = 0; i < count && strength < 2; i++) {
        if (chain[i].enable)
            strength = chain[i].backend == CONF_BACKEND_STATIC && !chain[i].users ? 1 : 2;
    }
    return l->enable_authn == CONF_AUTHN_OFF ? 0 : strength;
}

/* Those of other hosts. A listener without an authenticator may refuse them too. */
static bool refuses_anonymous(const struct conf *conf, const struct conf_listener *l)
{
    return authentication_of(conf, l) > 0 ||
           (l->enable_authn != CONF_AUTHN_OFF && conf_anonymous_access(conf, l) != CONF_ADMITS_ANYBODY);
}

static json_t *guards_of_listener(const struct conf *conf, const struct conf_listener *l)
{
    bool verifies = (l->type == CONF_SSL || l->type == CONF_WSS) && l->ssl_options.verify == CONF_VERIFY_PEER;

    return json_pack("{s:o, s:i, s:i, s:i}", "bind", json_sprintf("%s:%u", l->bind.host, l->bind.port), "authentication",
                     authentication_of(conf, l), "refuses_anonymous", refuses_anonymous(conf, l), "verify_peer",
                     verifies + (verifies && l->ssl_options.fail_if_no_peer_cert));
}

bool fleet_guards_take_effect(const json_t *overridden, const char *opens, char reason[static FLEET_REASON_SIZE])
{
    for (size_t i = 0; i < json_array_size(overridden) && !fleet_consent_names(opens, "overridden"); i++) {
        const char *key = json_text_at(json_array_get(overridden, i), "key");

        if (conf_guard_prefix(key) > 0)
            return fleet_fail(reason,
                              "its `%.80s` has no effect until that setting is removed from %.160s; if that is meant, "
                              "allow it with --opens overridden",
                              key, json_text_at(json_array_get(overridden, i), "where"));
    }
    return true;
}

json_t *fleet_guards_of(const struct conf *conf, const json_t *bundles)
{
    json_t *listeners = json_object();
    int     sources = 0;
    char    id[300];

    for (const struct conf_listener *l = conf->listeners; l < conf->listeners + conf->listeners_count; l++) {
        (void)snprintf(id, sizeof(id), "%s:%s", conf_listener_type_name(l->type), l->name);
        if (l->enable)
            (void)json_object_set_new(listeners, id, guards_of_listener(conf, l));
    }
    for (size_t i = 0; i < conf->authorization.sources_count; i++)
        sources += conf->authorization.sources[i].enable;
    return json_pack("{s:o, s:i, s:i, s:i}", "listeners", listeners, "denies_unmatched",
                     conf->authorization.no_match == CONF_NO_MATCH_DENY, "sources", sources, "bundle_sources",
                     json_array_size(fleet_setting_at(bundles, "authorization.sources")) > 0);
}

bool fleet_has_consent(const char *opens, const char *word, const char *what, const char *subject,
                       char reason[static FLEET_REASON_SIZE])
{
    return fleet_consent_names(opens, word) ||
           fleet_fail(reason, "it %s %.100s; if that is meant, allow it with --opens %.100s", what, subject, word);
}

static bool is_weaker(const json_t *before, const json_t *after, const char *guard)
{
    return fleet_number(after, guard) < fleet_number(before, guard);
}

/* A client that must show a certificate from now on is not anonymous, although it needs no login. */
static bool opens_to_anonymous(const json_t *was, const json_t *now)
{
    bool adds_certificate =
        is_weaker(now, was, "verify_peer") && fleet_number(now, "verify_peer") == CERTIFICATE_REQUIRED;

    return is_weaker(was, now, "authentication") || (is_weaker(was, now, "refuses_anonymous") && !adds_certificate);
}

bool fleet_guards_are_kept(const json_t *before, const json_t *after, const char *opens, bool may_listen,
                           char reason[static FLEET_REASON_SIZE])
{
    const char *id;
    json_t     *now;

    json_object_foreach(json_object_get(after, "listeners"), id, now) {
        const json_t *was = json_object_get(json_object_get(before, "listeners"), id);

        if ((!may_listen && !fleet_text_is(was, "bind", json_text_at(now, "bind")) &&
             !fleet_has_consent(opens, id, was ? "moves the listener" : "opens the listener", id, reason)) ||
            (opens_to_anonymous(was, now) &&
             !fleet_has_consent(opens, "authentication", "admits anonymous clients on", id, reason)) ||
            (is_weaker(was, now, "verify_peer") &&
             !fleet_has_consent(opens, "verify_peer", "admits clients without a certificate on", id, reason)))
            return false;
    }
    if (is_weaker(before, after, "denies_unmatched"))
        return fleet_has_consent(opens, "authorization", "allows", "what no access rule matches", reason);
    return !(is_weaker(before, after, "sources") || is_weaker(before, after, "bundle_sources")) ||
           fleet_has_consent(opens, "authorization", "removes", "a source of access rules", reason);
}
