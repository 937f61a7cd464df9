/* record.c - see record.h, and operator.h for the changes that operators make. */
#include "bridge/fleet/cloud/record.h"

#include "bridge/federation/routing/policy.h"
#include "bridge/federation/status/relay.h"
#include "bridge/fleet/cloud/authority.h"
#include "bridge/fleet/cloud/installed.h"
#include "bridge/fleet/cloud/operator.h"
#include "bridge/fleet/cloud/rows.h"
#include "bridge/fleet/layers.h"
#include "bridge/fleet/token.h"
#include "broker/core/broker.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/log.h"
#include "broker/lib/expr/json_text.h"
#include "broker/lib/mqtt/topic.h"
#include "storage/shard/placement.h"

enum { LABELS_MAX = 16, CONSENT_MAX = 255, RATE_MIN = 1 * KIB };

static const char *const term_names[] = { "labels", "variables", "up", "down", "max_bytes", "max_rate" };

/* ---- reading ---- */

json_t *fleet_record_get(const char *name)
{
    return fleet_row_get(ROW_RECORD, name);
}

bool fleet_record_exists(struct view name)
{
    char    text[FED_NAME_MAX + 1];
    json_t *record;

    (void)snprintf(text, sizeof(text), "%.*s", VIEW_ARG(name));
    record = fleet_record_get(text);
    json_decref(record);
    return record != NULL;
}

enum fed_standing fleet_record_standing(const json_t *record)
{
    for (enum fed_standing standing = FED_ACTIVE; standing < FED_REMOVED; standing++) {
        if (fleet_text_is(record, "status", fed_standing_name(standing)))
            return standing;
    }
    return FED_SUSPENDED;
}

uint64_t fleet_record_enrolment(const json_t *record)
{
    struct fleet_hash hash = pki_hash(view_of(json_text_at(record, "secret")));

    return *json_text_at(record, "secret") ? stable_hash(view_of(hash.text)) | 1 : 0;
}

/* ---- keys ---- */

static void set_standing(json_t *record, enum fed_standing standing)
{
    fleet_set_text(record, "status", fed_standing_name(standing));
}

void fleet_record_set_key(json_t *record, const struct fleet_login *login)
{
    if (fleet_record_standing(record) == FED_INVITED)
        set_standing(record, FED_ACTIVE);
    fleet_set_text(record, "key", login->key.text);
    fleet_set_number(record, "generation", login->generation);
    fleet_set_number(record, "issued_ms", clock_unix_ms());
    fleet_set_number(record, "expires_ms", login->expires_ms);
    fleet_set_text(record, "issuer", login->issuer);
    (void)json_object_del(record, "renew");
    (void)json_object_del(record, "admitted");
}

static bool set_newer_key(void *arg, json_t *record)
{
    const struct fleet_login *login = arg;

    if (fleet_record_enrolment(record) != login->enrolment || fleet_number(record, "generation") >= login->generation)
        return false;
    fleet_record_set_key(record, login);
    return true;
}

void fleet_record_store_key(const char *name, const struct fleet_login *login)
{
    struct fleet_login copy = *login;

    if (fleet_row_change(ROW_RECORD, name, set_newer_key, &copy) == ST_OK)
        log_info(NULL, "federation_site_key_changed site=%s key=%.16s", name, login->key.text);
}

/* No key or token of an earlier secret is accepted again. */
static void end_enrolment(json_t *record)
{
    static const char *const fields[] = { "token", "token_expires_ms", "key", "generation", "issued_ms", "expires_ms", "issuer", "renew", "admitted" };

    for (size_t i = 0; i < ARRAY_LEN(fields); i++)
        (void)json_object_del(record, fields[i]);
    fleet_set_text(record, "secret", pki_random_secret().text);
}

/* ---- terms ---- */

static bool check_grants(const char *site, const char *direction, const json_t *filters,
                         char reason[static FLEET_REASON_SIZE])
{
    if (json_array_size(filters) > FED_RULES_MAX)
        return fleet_fail(reason, "%s has more than %d topic filters", direction, FED_RULES_MAX);
    for (size_t i = 0; i < json_array_size(filters); i++) {
        const char   *pattern = json_string_value(json_array_get(filters, i));
        struct buffer filter = { 0 };
        bool          is_valid;

        fleet_put_for_site(&filter, view_of(pattern), site);
        is_valid = topic_filter_valid(buffer_view(&filter)) && buffer_len(&filter) <= FED_FILTER_MAX &&
                   !memmem(buffer_view(&filter).p, buffer_len(&filter), "${", 2);
        buffer_fini(&filter);
        if (!is_valid)
            return fleet_fail(reason, "entry %zu of %s is not a topic filter of at most %d bytes; the only placeholder is ${site}",
                              i + 1, direction, FED_FILTER_MAX);
    }
    return true;
}

static bool check_terms(const char *site, const json_t *terms, char reason[static FLEET_REASON_SIZE])
{
    const json_t *labels = json_object_get(terms, "labels");

    if (json_array_size(labels) > LABELS_MAX)
        return fleet_fail(reason, "a site has at most %d labels", LABELS_MAX);
    for (size_t i = 0; i < json_array_size(labels); i++) {
        if (!fleet_name_is_plain(json_string_value(json_array_get(labels, i))))
            return fleet_fail(
                reason, "a label has up to 64 letters, digits, '.', '_' and '-', and begins with neither '.' nor '-'");
    }
    if (strlen(json_text_at(terms, "opens")) > CONSENT_MAX || strlen(json_text_at(terms, "closes")) > CONSENT_MAX)
        return fleet_fail(reason, "opens and closes have at most %d bytes each", CONSENT_MAX);
    if (json_object_get(terms, "max_bytes") && fleet_number(terms, "max_bytes") == 0)
        return fleet_fail(reason, "max_bytes must be above 0");
    if (json_object_get(terms, "max_rate") && fleet_number(terms, "max_rate") < RATE_MIN)
        return fleet_fail(reason, "max_rate must be at least %d bytes per second", RATE_MIN);
    return fleet_variables_check(json_object_get(terms, "variables"), reason) &&
           check_grants(site, "up", json_object_get(terms, "up"), reason) &&
           check_grants(site, "down", json_object_get(terms, "down"), reason);
}

static void copy_terms(json_t *record, const json_t *terms, bool resets_others)
{
    for (size_t i = 0; i < ARRAY_LEN(term_names); i++) {
        const json_t *term = json_object_get(terms, term_names[i]);

        if (term)
            (void)json_object_set_new(record, term_names[i], json_deep_copy(term));
        else if (resets_others && strcmp(term_names[i], "variables") != 0) /* they stay unless they are given */
            (void)json_object_del(record, term_names[i]);
    }
    if (json_object_get(terms, "labels"))
        (void)json_object_del(record, "keeps");
}

/* ---- what operators do ---- */

struct change {
    const struct conf *conf;
    const json_t      *terms;
    enum fleet_action  action;
    struct fleet_token token;
    uint64_t           token_expires_ms;
    bool               has_connected;
    json_t            *installed; /* as the gateway that is replaced has reported it; may be NULL */
    char              *reason;
    const struct fleet_login *login;
    fleet_change_fn   *apply;
};

enum status fleet_check_available(char reason[static FLEET_REASON_SIZE])
{
    if (fed_accepts_sites())
        return ST_OK;
    (void)fleet_fail(reason, "this broker accepts no sites; set federation.fleet.server and federation.accept");
    return ST_INVALID;
}

static bool apply_decision(void *arg, json_t *record)
{
    struct change *c = arg;

    if (!c->apply(c, record))
        return false;
    fleet_set_number(record, "decided_ms", max_u64(clock_unix_ms(), fleet_number(record, "decided_ms") + 1));
    return true;
}

static enum status change_record(const char *name, fleet_change_fn *apply, struct change *c)
{
    enum status st;

    c->apply = apply;
    st = fleet_explain_write(fleet_row_change(ROW_RECORD, name, apply_decision, c), c->reason);
    return st == ST_DENIED ? ST_EXISTS : st;
}

/* Best effort: what is left describes a gateway that is gone, until the next one reports. */
static void forget_reports(const char *name, bool with_history)
{
    struct tables_request *r = tables_request_new();
    struct fleet_key       keys[] = { fleet_key_of(ROW_HEALTH, name), fleet_key_of(ROW_PROGRESS, name),
                                      fleet_key_of(ROW_REFUSALS, name), fleet_key_of(ROW_OUTAGES, name) };

    for (size_t i = 0; i < ARRAY_LEN(keys) - !with_history; i++)
        tables_request_delete(r, TABLES_FLEET, TABLES_ALWAYS, fleet_key_view(&keys[i]));
    if (with_history)
        fleet_request_delete_all(r, fleet_key_prefix(ROW_LOG, name));
    (void)!tables_commit_wait(fleet_tables(), r);
}

static size_t count_grants(const json_t *own, const struct conf_strings *defaults)
{
    return own ? json_array_size(own) : defaults->count;
}

static bool has_gateway(const json_t *record, bool has_connected)
{
    if (fleet_record_enrolment(record))
        return *json_text_at(record, "key");
    return has_connected && !fleet_text_is(record, "status", fed_standing_name(FED_RETIRED));
}

static bool apply_invitation(void *arg, json_t *record)
{
    struct change                       *c = arg;
    const struct conf_federation_accept *accept = &c->conf->federation.accept;

    if (has_gateway(record, c->has_connected) && !json_is_true(json_object_get(c->terms, "replace")))
        return fleet_fail(
            c->reason, "the site has a gateway, which a new invitation locks out at once; confirm that with --replace");
    copy_terms(record, c->terms, false);
    if (count_grants(json_object_get(record, "up"), &accept->up) +
            count_grants(json_object_get(record, "down"), &accept->down) ==
        0)
        return fleet_fail(
            c->reason, "the site would be granted no topic; give it `up` or `down`, or set them in federation.accept");
    (void)json_object_set(record, "installed", c->installed);
    (void)json_object_set_new(record, "vacant", json_true());
    end_enrolment(record);
    set_standing(record, FED_INVITED);
    fleet_set_text(record, "token", pki_hash(view_of(c->token.secret.text)).text);
    fleet_set_number(record, "token_expires_ms", c->token_expires_ms);
    return true;
}

/* The record lacks it if the gateway was last connected to an older cloud. */
static json_t *last_installed(const struct fed_peer *p)
{
    struct fleet_snapshot    s = fleet_snapshot_take();
    const struct fleet_site *site = fleet_snapshot_site(&s, p);
    bool                     is_recorded = site && fleet_installed_layers(site->record) && !site->is_live;
    json_t                  *installed = site && !is_recorded ? fleet_installed_of_report(site) : NULL;

    fleet_snapshot_fini(&s);
    return installed;
}

static enum status try_invitation(const char *name, struct change *c)
{
    struct fed_peer *known = fed_known_site(view_of(name));
    json_t          *stored = fleet_record_get(name), *record = stored ? json_deep_copy(stored) : json_object();
    bool             is_valid;

    c->has_connected = known && fed_peer_report(known).connects > 0;
    is_valid = apply_invitation(c, record);
    json_decref(record);
    json_decref(stored);
    return is_valid ? ST_OK : ST_EXISTS;
}

static enum status invite(const char *name, struct change *c, json_t **out)
{
    struct fed_peer *known = fed_known_site(view_of(name));
    struct buffer    text = { 0 };
    enum status      st = fleet_explain_write(fleet_authority_ensure(&c->token.authority), c->reason);

    c->has_connected = known && fed_peer_report(known).connects > 0;
    c->token.secret = pki_random_secret();
    (void)snprintf(c->token.site, sizeof(c->token.site), "%s", name);
    (void)snprintf(c->token.server, sizeof(c->token.server), "%s", c->conf->federation.fleet.server);
    c->token_expires_ms = clock_unix_ms() + c->conf->federation.fleet.token_lifetime;
    c->installed = last_installed(known);
    if (st == ST_OK)
        st = change_record(name, apply_invitation, c);
    json_decref(c->installed);
    if (st != ST_OK)
        return st;
    forget_reports(name, false);
    log_info(NULL, "federation_site_invited site=%s", name);
    fleet_token_write(&c->token, &text);
    *out = json_pack("{s:s, s:s%, s:I}", "name", name, "token", buffer_view(&text).p, buffer_len(&text), "expires_ms",
                     (json_int_t)c->token_expires_ms);
    buffer_fini(&text);
    return ST_OK;
}

enum status fleet_site_invite(const char *name, const json_t *terms, json_t **out,
                              char reason[static FLEET_REASON_SIZE])
{
    struct conf *conf = broker_conf(fed.broker);
    enum status  st = ST_INVALID;

    if (!conf->federation.fleet.server[0]) {
        st = ST_EXISTS;
        (void)fleet_fail(reason, "set federation.fleet.server to the address at which gateways reach this cluster");
    } else if (!fleet_name_is_plain(name)) {
        (void)fleet_fail(
            reason,
            "a site's name has up to 64 letters, digits, '.', '_' and '-', and begins with neither '.' nor '-'");
    } else if (check_terms(name, terms, reason)) {
        struct change c = { .conf = conf, .terms = terms, .reason = reason };

        st = out ? invite(name, &c, out) : try_invitation(name, &c);
    }
    conf_unref(conf);
    return st;
}

/* The gateway's proof is of a secret that the cloud has lost, so it renews at once, which brings it a new one. */
static bool apply_admission(void *arg, json_t *record)
{
    struct change *c = arg;

    if (json_object_size(record) == 0)
        (void)json_object_set_new(record, "keeps", json_true());
    copy_terms(record, c->terms, false);
    end_enrolment(record);
    set_standing(record, FED_ACTIVE);
    fleet_record_set_key(record, c->login);
    fleet_set_text(record, "admitted", c->login->key.text);
    return json_object_set_new(record, "renew", json_true()) == 0;
}

enum status fleet_record_admit(const char *name, const struct fleet_login *login, const json_t *terms,
                               char reason[static FLEET_REASON_SIZE])
{
    enum status st =
        check_terms(name, terms, reason)
            ? change_record(name, apply_admission, &(struct change){ .terms = terms, .login = login, .reason = reason })
            : ST_INVALID;

    if (st == ST_OK) {
        forget_reports(name, false);
        log_info(NULL, "federation_site_changed site=%s action=admit", name);
    }
    return st;
}

static enum status fail_unknown(char reason[static FLEET_REASON_SIZE])
{
    (void)fleet_fail(reason, "there is no site of this name");
    return ST_NOT_FOUND;
}

static void note_new_labels(json_t *record, const json_t *before)
{
    const json_t *labels = json_object_get(record, "labels");
    json_t       *times = json_object();

    for (size_t i = 0; i < json_array_size(labels) && fleet_record_standing(record) != FED_INVITED; i++) {
        const char *label = fleet_item(labels, i);
        uint64_t    at_ms = fleet_list_has(json_object_get(before, "labels"), label) || fleet_flag(before, "keeps")
                                ? fleet_number(json_object_get(before, "labelled_ms"), label)
                                : clock_unix_ms();

        if (at_ms)
            fleet_set_number(times, label, at_ms);
    }
    (void)json_object_set_new(record, "labelled_ms", times);
}

static bool has_changed(const json_t *record, const json_t *before, const char *term)
{
    return json_object_get(record, term) != json_object_get(before, term) &&
           !json_equal(json_object_get(record, term), json_object_get(before, term));
}

/* Consent lasts until the next change of the labels or variables. */
static void note_consent(json_t *record, const json_t *before, const json_t *terms)
{
    static const char *const kinds[] = { "opens", "closes" };

    for (size_t i = 0; i < ARRAY_LEN(kinds); i++) {
        if (json_object_get(terms, kinds[i]))
            fleet_set_text(record, kinds[i], json_text_at(terms, kinds[i]));
        else if (has_changed(record, before, "labels") || has_changed(record, before, "variables"))
            (void)json_object_del(record, kinds[i]);
    }
}

/* A site with a certificate of its own gets its record when it is first changed. */
static bool apply_terms(void *arg, json_t *record)
{
    const json_t *terms = ((struct change *)arg)->terms;
    json_t       *before = json_copy(record);

    if (json_object_size(record) == 0)
        set_standing(record, FED_ACTIVE);
    copy_terms(record, terms, true);
    note_new_labels(record, before);
    note_consent(record, before, terms);
    json_decref(before);
    return true;
}

static enum status fail_relayed(const struct fed_peer *site, char reason[static FLEET_REASON_SIZE])
{
    (void)fleet_fail(reason, "the site is behind %s; change it there", site->via->name);
    return ST_EXISTS;
}

enum status fleet_site_set_terms(const char *name, const json_t *terms, char reason[static FLEET_REASON_SIZE])
{
    const struct fed_peer *site = fed_known_site(view_of(name));

    if (site && site->via)
        return fail_relayed(site, reason);
    if (!site || !fed_site_is_accepted(view_of(name)))
        return fail_unknown(reason);
    if (!check_terms(name, terms, reason))
        return ST_INVALID;
    return change_record(name, apply_terms, &(struct change){ .terms = terms, .reason = reason });
}

static bool apply_action(void *arg, json_t *record)
{
    struct change *c = arg;
    bool           is_enrolled = fleet_record_enrolment(record) != 0, has_key = *json_text_at(record, "key");

    if (json_object_size(record) == 0 && c->action == FLEET_RESUME)
        return fleet_fail(c->reason, "the site is not suspended");
    if (is_enrolled && fleet_record_standing(record) == FED_RETIRED && c->action != FLEET_RETIRE)
        return fleet_fail(c->reason, "the site is retired; invite it again");
    switch (c->action) {
    case FLEET_SUSPEND: set_standing(record, FED_SUSPENDED); break;
    case FLEET_RESUME: set_standing(record, is_enrolled && !has_key ? FED_INVITED : FED_ACTIVE); break;
    case FLEET_RENEW:
        if (!has_key)
            return fleet_fail(c->reason,
                              "the site has not joined with a token, so the cluster does not issue its certificate");
        (void)json_object_set_new(record, "renew", json_true());
        break;
    case FLEET_RETIRE:
        if (is_enrolled)
            end_enrolment(record);
        (void)json_object_del(record, "installed");
        set_standing(record, FED_RETIRED);
        break;
    }
    return true;
}

enum status fleet_site_act(const char *name, enum fleet_action action, char reason[static FLEET_REASON_SIZE])
{
    static const char *const names[] = { [FLEET_SUSPEND] = "suspend", [FLEET_RESUME] = "resume", [FLEET_RENEW] = "renew", [FLEET_RETIRE] = "retire" };
    struct fed_peer         *site = fed_known_site(view_of(name));
    enum status              st;

    if (!site)
        return fail_unknown(reason);
    if (site->via && (action != FLEET_RETIRE || !fed_relay_has_forgotten(site)))
        return fail_relayed(site, reason);
    st = site->via ? fleet_explain_write(fed_relay_retire(site), reason)
                   : change_record(name, apply_action, &(struct change){ .action = action, .reason = reason });
    if (st == ST_OK && action == FLEET_RETIRE)
        forget_reports(name, true);
    if (st == ST_OK)
        log_info(NULL, "federation_site_changed site=%s action=%s", name, names[action]);
    return st;
}
