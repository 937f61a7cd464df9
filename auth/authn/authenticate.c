/* authenticate.c - who may come in: what needs no authenticator, and the way through a chain. */
#include <arpa/inet.h>
#include <openssl/pem.h>
#include <pthread.h>
#include <stdlib.h>

#include "auth/authn/chain.h"
#include "auth/authn/password_check.h"
#include "auth/authn/password_hash.h"
#include "auth/authn/psk.h"
#include "auth/authn/user_file.h"
#include "auth/authn/user_store.h"
#include "auth/changes.h"
#include "auth/provider.h"
#include "auth/refusal.h"
#include "auth/services.h"
#include "auth/x509/revocation.h"
#include "broker/lib/base/alarm.h"
#include "broker/lib/base/alarm_names.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/metrics.h"
#include "broker/lib/base/text_file.h"
#include "conf/settings/features/bundles.h"
#include "conf/settings/walk.h"

/* ---- the chains in force ---- */

static pthread_mutex_t     lock = PTHREAD_MUTEX_INITIALIZER;
static struct auth_chains *in_force;    /* under lock; NULL: nobody is authenticated */

struct auth_chains *chains_in_force(void)
{
    struct auth_chains *c;

    (void)pthread_mutex_lock(&lock);
    c = in_force ? chains_ref(in_force) : NULL;
    (void)pthread_mutex_unlock(&lock);
    return c;
}

static void put_in_force(struct auth_chains *c)
{
    struct auth_chains *old;

    (void)pthread_mutex_lock(&lock);
    old = in_force;
    in_force = c;
    (void)pthread_mutex_unlock(&lock);
    chains_unref(old);
}

static bool has_authenticators(const struct conf *conf)
{
    size_t n = conf->authentication_count;

    for (size_t i = 0; i < conf->listeners_count; i++)
        n += conf->listeners[i].authentication_count;
    return n > 0;
}

static uint64_t stamp_of_chain(const struct conf *conf, const struct conf_authenticator *rows, size_t count,
                               uint64_t stamp)
{
    for (size_t i = 0; i < count; i++) {
        const char *setting = rows[i].backend == CONF_BACKEND_BUILT_IN ? rows[i].bootstrap_file : rows[i].public_key;
        char       *path = conf_expand_path(conf, setting);

        stamp = text_file_stamp(path, stamp) + conf_bundle_changes(rows[i].ssl.managed_certs);
        free(path);
    }
    return stamp;
}

/* Of the files with users and keys that the authenticators read. */
static uint64_t stamp_of_files(const struct conf *conf)
{
    uint64_t stamp = stamp_of_chain(conf, conf->authentication, conf->authentication_count, 0);

    for (size_t i = 0; i < conf->listeners_count; i++)
        stamp = stamp_of_chain(conf, conf->listeners[i].authentication, conf->listeners[i].authentication_count, stamp);
    return stamp;
}

static uint64_t files_stamp;    /* as they were read; main's */

void auth_start(struct conf *conf)
{
    files_stamp = stamp_of_files(conf);
    revocation_start(conf);
    psk_load(conf);
    (void)alarm_deactivate(CHAINS_ALARM);
    (void)alarm_deactivate(ALARM_USERS_FILE_MISSING);
    if (!has_authenticators(conf)) {
        put_in_force(NULL);
        return;
    }
    services_start(conf);
    put_in_force(chains_new(conf));
}

struct difference {
    bool in_chains, in_static_users;
};

static void look(void *arg, const char *key, const char *before, const char *after, enum conf_applies applies)
{
    struct difference *d = arg;

    (void)applies;
    if (strncmp(key, "authentication", 14) == 0 || strstr(key, ".authentication") ||
        (strncmp(key, "listeners.", 10) == 0 && (!before || !after)))
        d->in_chains = true;
    d->in_static_users |= strstr(key, "authentication.") && strstr(key, ".users");
}

void auth_reload(struct conf *before, struct conf *after)
{
    struct difference d = { .in_chains = stamp_of_files(after) != files_stamp };

    (void)conf_diff_brief(before, after, look, &d);
    if (!d.in_chains) {    /* their files may say something else */
        revocation_start(after);
        psk_load(after);
    }
    if (d.in_chains) {    /* else connections to databases and what is remembered stay */
        auth_start(after);
        auth_cache_forget();
    }
    if (d.in_static_users)    /* the clients of a removed user are disconnected */
        auth_changes_note(VIEW(""));
}

void auth_tick(void)
{
    struct auth_chains *chains = chains_in_force();

    revocation_tick();
    authorization_tick();
    if (chains)
        chains_tick(chains);
    chains_unref(chains);
}

void auth_stop(void)
{
    put_in_force(NULL);
    services_stop();
    revocation_stop();
    user_stores_free();
}

/* ---- one login ---- */

static const struct {
    const char      *word;
    enum mqtt_reason reason;
    enum metric      metric;
} refusals[] = {
#define REFUSAL(name, word, reason) [REFUSED_##name] = { word, reason, METRIC_AUTHENTICATION_REFUSED_##name },
#include "auth/refusal.def"
#undef REFUSAL
};

enum metric auth_refusal_counter(const char *word)
{
    size_t why = ARRAY_LEN(refusals) - 1;

    while (why > REFUSED_NOT && strcmp(refusals[why].word, word) != 0)
        why--;
    assert(why != REFUSED_NOT);
    return refusals[why].metric;
}

enum mqtt_reason refusal_describe(enum auth_refusal why, const char **word)
{
    assert(why != REFUSED_NOT);
    *word = refusals[why].word;
    return refusals[why].reason;
}

static void login_free(struct auth_login *l)
{
    chains_unref(l->_chains);
    free(l);
}

/* Tells whoever asked. */
static void finish(struct auth_login *l, bool accepted)
{
    const char      *why = "";
    enum mqtt_reason reason = accepted ? RC_SUCCESS : refusal_describe(l->refusal, &why);

    metric_add(accepted ? METRIC_AUTHENTICATION_SUCCESS : METRIC_AUTHENTICATION_FAILURE, !l->_is_dry_run);
    if (l->refusal_hash && reason == RC_NOT_AUTHORIZED)
        reason = RC_BAD_USERNAME_OR_PASSWORD;
    l->_finished = true;
    l->_done(l->_arg, reason, why);
    if (!l->_starting)
        login_free(l);
}

/* A name that nobody knows is refused as a wrong password is, and no sooner: who tries names does not learn which there are.
 * EMQX has another reason code for it, and so has its profile. */
static enum verdict disguise(struct auth_login *l)
{
    if (l->refusal_hash && chains_are_legacy(l->_chains))
        l->refusal_hash = NULL;
    return l->refusal_hash && password_hash_is_slow(l->refusal_hash) ? password_hash_in_vain(l) : VERDICT_REFUSE;
}

static void conclude(struct auth_login *l, enum verdict v)
{
    if (v == VERDICT_REFUSE)
        v = disguise(l);
    if (v != VERDICT_WAIT)
        finish(l, v == VERDICT_ACCEPT);
}

static enum verdict accept_anonymously(const struct auth_login *l)
{
    if (l->_is_dry_run)
        return VERDICT_ACCEPT;
    metric_inc(METRIC_AUTHENTICATION_SUCCESS_ANONYMOUS);
    metric_inc(METRIC_CLIENT_AUTH_ANONYMOUS);
    return VERDICT_ACCEPT;
}

static bool may_be_anonymous(const struct auth_login *l)
{
    return !l->_chain && l->client->anonymous_ok;
}

/* For a login about which nobody has an opinion. */
static enum verdict verdict_by_default(struct auth_login *l)
{
    if (l->_chain)
        return VERDICT_REFUSE;
    return may_be_anonymous(l) ? accept_anonymously(l) : login_refuse(l, REFUSED_NO_CREDENTIALS);
}

static void on_provider_answer(void *login, enum provider_answer answer)
{
    struct auth_login *l = login;

    if (login_is_cancelled(l)) {
        login_free(l);
    } else if (answer == PROVIDER_IGNORE || answer == PROVIDER_SKIPPED) {
        conclude(l, verdict_by_default(l));
    } else if (answer == PROVIDER_ALLOW) {
        l->client->anonymous_ok = false;    /* it has logged in, so its address gives it no right */
        conclude(l, VERDICT_ACCEPT);
    } else {
        conclude(l, login_refuse(l, answer == PROVIDER_DENY ? REFUSED_SERVER_DENIED : REFUSED_BACKEND_FAILED));
    }
}

static void take_verdict(struct auth_login *l, enum verdict v)
{
    assert(v != VERDICT_IGNORE);
    if (!l->_is_undecided)
        conclude(l, v);
    else if (auth_provider_wants_logins())
        auth_provider.ops->authenticate(l->client, l->password, may_be_anonymous(l), on_provider_answer, l);
    else
        conclude(l, verdict_by_default(l));
}

void login_resume(struct auth_login *l, enum verdict v)
{
    if (login_is_cancelled(l))
        login_free(l);
    else
        take_verdict(l, chain_go_on(l, v));
}

void login_end(struct auth_login *l)
{
    if (login_is_cancelled(l))
        login_free(l);
    else
        finish(l, false);
}

enum verdict login_backend_failed(struct auth_login *l, enum auth_refusal why)
{
    return chains_ignore_failures(l->_chains) ? login_ignore(l, why) : login_refuse(l, why);
}

/* False: there is none. */
static bool write_pem(struct view der, struct buffer *out)
{
    BIO  *bio = der.len ? BIO_new(BIO_s_mem()) : NULL;
    char *text = NULL;
    bool  good = bio && PEM_write_bio(bio, PEM_STRING_X509, "", (const unsigned char *)der.p, (long)der.len) > 0;
    long  len = good ? BIO_get_mem_data(bio, &text) : 0;

    buffer_append(out, text, (size_t)len);
    BIO_free(bio);
    return good;
}

bool login_placeholder(void *login, struct view name, struct buffer *out)
{
    const struct auth_login *l = login;
    char                     buf[INET6_ADDRSTRLEN + 8];
    struct view              v;

    if (view_eq_str(name, "password")) {
        if (l->has_password)
            buffer_append_view(out, l->password);
        return l->has_password;
    }
    if (view_eq_str(name, "cert_pem"))
        return write_pem(l->certificate, out);
    if (!client_info_lookup(l->client, name, buf, sizeof(buf), &v))
        return false;
    buffer_append_view(out, v);
    return true;
}

/* What is decided before any authenticator is asked. */
static enum verdict decide_without(struct auth_login *l, enum conf_listener_authn listener_authn)
{
    if (listener_authn == CONF_AUTHN_OFF)
        return accept_anonymously(l);
    if (listener_authn == CONF_AUTHN_QUICK_DENY_ANONYMOUS && !l->client->has_username)
        return login_refuse(l, REFUSED_NO_CREDENTIALS);
    l->_is_undecided = !l->_chain;
    return l->_chain ? VERDICT_IGNORE : VERDICT_REFUSE;
}

struct auth_login *auth_authenticate(const struct auth_request *r, auth_done_fn *done, void *arg)
{
    struct auth_login *l = mem_zalloc(sizeof(*l));
    enum verdict       v;

    metric_add(METRIC_CLIENT_AUTHENTICATE, !r->is_dry_run);
    l->_is_dry_run = r->is_dry_run;
    l->client = r->client;
    l->password = r->password;
    l->has_password = r->has_password;
    l->certificate = r->certificate;
    l->home = r->home;
    l->_chains = chains_in_force();
    l->_chain = l->_chains ? chains_find(l->_chains, r->client->listener) : NULL;
    l->_done = done;
    l->_arg = arg;
    l->_starting = true;
    v = decide_without(l, r->listener_authn);
    take_verdict(l, v == VERDICT_IGNORE ? chain_ask(l) : v);
    l->_starting = false;
    if (!l->_finished)
        return l;
    login_free(l);
    return NULL;
}

void auth_cancel(struct auth_login *l)
{
    if (l)
        l->client = NULL;    /* freed when what it waits for is back */
}
