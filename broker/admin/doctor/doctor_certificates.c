/* doctor_certificates.c - can the node read its certificates, do the keys fit, and for how long are they good? */
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "broker/admin/doctor/doctor.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/key_pair.h"
#include "broker/lib/base/pem.h"
#include "conf/settings/checks/unused_guards.h"
#include "conf/settings/features/bundles.h"
#include "conf/settings/features/fleet_settings.h"
#include "conf/settings/features/inventory.h"
#include "conf/settings/secrets/secret_reference.h"

enum { SOON_DAYS = 30, VERY_SOON_DAYS = 7 };
#define DAY_MS UINT64_C(86400000)

static const char renew[] = "renew it; the node loads changed files by itself";

static void check_pair(json_t *findings, const struct conf *conf, const char *who, const char *certfile,
                             const char *keyfile, const char *password)
{
    static const char advice[] = "ssl_options.certfile and keyfile must be one pair that the node's user can read; "
                                     "no listener opens without it";
    char                 *chain, *key;
    struct key_pair       pair;
    struct key_pair_error error;

    if (conf_is_unresolved_secret(certfile) || conf_is_unresolved_secret(keyfile) ||
        conf_is_unresolved_secret(password))
        return;
    chain = conf_expand_path(conf, certfile);
    key = conf_expand_path(conf, keyfile);
    error = key_pair_load(&(struct key_pair_files){ .certfile = chain, .keyfile = key, .password = password }, &pair);
    if (error.reason && strcmp(error.setting, "keyfile") == 0) {
        doctor_say(findings, HEALTH_ERROR, "certificates", advice, "%s: %s (private key %s)", who, error.reason,
                   pem_is_text(key) ? "as PEM text" : key);
    } else if (error.reason) {
        bool is_absent = !pem_is_text(chain) && access(chain, R_OK) != 0;

        doctor_say(findings, is_absent ? HEALTH_WARNING : HEALTH_ERROR, "certificates", advice, "%s: %s: %s", who,
                   pem_is_text(chain) ? "(PEM text)" : chain, error.reason);
    }
    key_pair_fini(&pair);
    free(chain);
    free(key);
}

static void say_dates(void *findings, const struct inventory_use *use)
{
    bool        is_crl = view_starts_with(view_of(use->name), VIEW("crl:"));
    bool        is_urgent = !is_crl && use->until_ms < clock_unix_ms() + VERY_SOON_DAYS * DAY_MS;
    enum health health = use->validity == VALIDITY_ENDS_SOON && !is_urgent ? HEALTH_WARNING : HEALTH_ERROR;

    if (use->problem)
        doctor_say(findings, HEALTH_WARNING, "certificates", renew, "%s: %s", use->name, use->problem);
    if (use->validity == VALIDITY_GOOD)
        doctor_say(findings, HEALTH_OK, "certificates", "", "%s: %s", use->name, use->text);
    else if (use->validity == VALIDITY_UNUSED)
        doctor_say(findings, HEALTH_WARNING, "certificates",
                   "name the right CRL; if it is an intermediate CA's, add that CA to cacertfile", "%s: %s", use->name,
                   use->text);
    else
        doctor_say(findings, health, "certificates",
                   use->validity == VALIDITY_NOT_YET ? "look at the clock, or wait" : renew, "%s: %s", use->name,
                   use->text);
}

static void check_options(json_t *findings, const struct conf *conf, const char *who, const struct conf_ssl_options *o)
{
    char name[320];

    if (conf_bundle_count(o->managed_certs) == 0) /* a running node checks its bundles, and raises alarms */
        check_pair(findings, conf, who, o->certfile, o->keyfile, o->password);
    for (size_t i = 0; i < o->sni_certs_count; i++) {
        const struct conf_sni_cert *c = &o->sni_certs[i];

        (void)snprintf(name, sizeof(name), "%s sni_certs.%zu", who, i + 1);
        check_pair(findings, conf, name, c->certfile, c->keyfile, c->password);
    }
}

void doctor_certificates(json_t *findings, const struct conf *conf)
{
    const struct conf_cluster_ssl *link = &conf->cluster.link.ssl_options;
    json_t                        *rows = inventory_of_certificates(conf, NULL);
    char                           name[256];

    if (conf_crl_files_are_unused(conf))
        doctor_say(findings, HEALTH_ERROR, "certificates", "see \"Revocation\" in docs/secure/certificates.md",
                   "crl_cache.files: " CONF_CRL_UNUSED_TEXT);
    else
        inventory_add_crls(conf, rows);
    inventory_each_use(rows, clock_unix_ms(), SOON_DAYS * DAY_MS, say_dates, findings);
    json_decref(rows);
    for (size_t i = 0; i < conf->listeners_count; i++) {
        const struct conf_listener *l = &conf->listeners[i];

        if (!l->enable || (l->type != CONF_SSL && l->type != CONF_WSS))
            continue;
        (void)snprintf(name, sizeof(name), "%s:%s", conf_listener_type_name(l->type), l->name);
        if (!conf_listener_serves_only_sites(conf, name))
            check_options(findings, conf, name, &l->ssl_options);
    }
    if (conf->dashboard.listeners.https.enable && conf->dashboard.listeners.https.bind.port)
        check_options(findings, conf, "https:dashboard", &conf->dashboard.listeners.https.ssl_options);
    if (link->enable && conf_key_is_set(conf, "cluster.link.ssl_options.certfile"))
        check_pair(findings, conf, "cluster.link", link->certfile, link->keyfile, link->password);
}
