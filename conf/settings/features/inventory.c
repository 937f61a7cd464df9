/* inventory.c - see inventory.h. */
#include "conf/settings/features/inventory.h"

#include <openssl/err.h>
#include <openssl/pem.h>
#include <openssl/x509v3.h>
#include <stdlib.h>

#include "broker/lib/base/asn1_time.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/key_ring.h"
#include "broker/lib/base/pem.h"
#include "broker/lib/base/text/hex.h"
#include "broker/lib/base/text/rfc3339.h"
#include "broker/lib/expr/json_text.h"
#include "conf/settings/checks/unused_guards.h"
#include "conf/settings/features/bundles.h"
#include "conf/settings/features/fleet_settings.h"
#include "conf/settings/place.h"
#include "conf/settings/types/type.h"

/* A file with more CAs than OWN_AUTHORITIES_MAX may hold a public trust store, in which some have always expired. */
enum { PER_FILE_MAX = 200, OWN_AUTHORITIES_MAX = 20, KEY_MAX = 512, DAY_MS = 86400000 };

/* ---- certificates ---- */

static json_t *time_text(const ASN1_TIME *time)
{
    return json_string(rfc3339_format(max_u64(asn1_time_unix_ms(time), 1000) * 1000, 3, "+00:00").text);
}

static json_t *name_text(const X509_NAME *name)
{
    BIO    *bio = BIO_new(BIO_s_mem());
    char   *text = NULL;
    long    len = bio && X509_NAME_print_ex(bio, name, 0, XN_FLAG_RFC2253 & ~ASN1_STRFLGS_ESC_MSB) > 0
                      ? BIO_get_mem_data(bio, &text)
                      : 0;
    json_t *shown = json_text((struct view){ text, (size_t)len });

    BIO_free(bio);
    return shown;
}

static json_t *dns_names(const X509 *cert)
{
    GENERAL_NAMES *names = X509_get_ext_d2i(cert, NID_subject_alt_name, NULL, NULL);
    json_t        *list = json_array();

    for (int i = 0; i < sk_GENERAL_NAME_num(names); i++) {
        const GENERAL_NAME *n = sk_GENERAL_NAME_value(names, i);

        if (n->type == GEN_DNS)
            (void)json_array_append_new(list, json_text((struct view){ (const char *)ASN1_STRING_get0_data(n->d.dNSName), (size_t)ASN1_STRING_length(n->d.dNSName) }));
    }
    GENERAL_NAMES_free(names);
    return list;
}

static json_t *describe_certificate(const X509 *cert)
{
    unsigned char digest[EVP_MAX_MD_SIZE];
    unsigned      len = 0;
    char          fingerprint[2 * EVP_MAX_MD_SIZE + 1];

    (void)X509_digest(cert, EVP_sha256(), digest, &len);
    return json_pack("{s:o, s:o, s:o, s:s, s:o, s:o}", "subject", name_text(X509_get_subject_name(cert)), "issuer",
                     name_text(X509_get_issuer_name(cert)), "dns_names", dns_names(cert), "fingerprint",
                     hex_write(digest, len, fingerprint), "valid_from", time_text(X509_get0_notBefore(cert)),
                     "expires_at", time_text(X509_get0_notAfter(cert)));
}

/* The system's CAs, which its packages renew; NULL if there are none. */
static STACK_OF(X509) *load_public_authorities(void)
{
    const char *named = getenv(X509_get_default_cert_file_env());
    STACK_OF(X509) *all = pem_load_certificates(named ? named : X509_get_default_cert_file());

    return all ? all : pem_load_certificates("/etc/ssl/certs/ca-certificates.crt");
}

static bool is_among(const X509 *cert, const STACK_OF(X509) *all)
{
    for (int i = 0; i < sk_X509_num(all); i++) {
        if (X509_cmp(cert, sk_X509_value(all, i)) == 0)
            return true;
    }
    return false;
}

/* `use` may also be the key of a setting that names a bundle. */
static enum key_purpose purpose_of_use(const char *use)
{
    if (view_starts_with(view_of(use), VIEW("listeners.")) ||
        view_starts_with(view_of(use), VIEW("dashboard.listeners.")))
        return KEY_FOR_SERVER;
    if (strcmp(use, "cluster") == 0)
        return KEY_FOR_NODE;
    return use[strcspn(use, ":.")] == ':' ? KEY_FOR_SERVER : KEY_FOR_CLIENT;
}

/* Adds `problems` to the row. Of several uses of one file, a use with a problem decides which chain is shown. */
static STACK_OF(X509) *load_chain_in_use(const char *source, json_t *row)
{
    STACK_OF(X509) *shown = NULL;
    json_t         *problems = json_object(), *use;
    const json_t   *first_use = json_array_get(json_object_get(row, "uses"), 0);
    bool            is_bundle = first_use && strcmp(json_text_at(row, "source"), "bundle") == 0; /* it has one use */
    size_t          i;

    json_array_foreach(json_object_get(row, is_bundle ? "used_by" : "uses"), i, use) {
        struct key_ring_status status = key_ring_status(source, purpose_of_use(json_string_value(use)));

        if (!status.chain) /* the certificate of an `entra` block */
            status = key_ring_status(source, KEY_FOR_SIGNING);
        if (*status.problem)
            (void)json_object_set_new(problems, json_string_value(is_bundle ? first_use : use),
                                      json_string(status.problem));
        if (!shown || *status.problem) {
            pem_free_certificates(shown);
            shown = status.chain;
        } else {
            pem_free_certificates(status.chain);
        }
    }
    if (json_object_size(problems) > 0)
        (void)json_object_set(row, "problems", problems);
    json_decref(problems);
    return shown;
}

static STACK_OF(X509) *load_for_row(const char *source, const char *password, json_t *row)
{
    STACK_OF(X509) *in_use = strcmp(json_text_at(row, "kind"), "chain") == 0 ? load_chain_in_use(source, row) : NULL;
    EVP_PKEY       *key = NULL;

    if (!in_use && password && pem_load_pkcs12(source, password, &in_use, &key) == ST_OK)
        EVP_PKEY_free(key);
    return in_use ? in_use : pem_load_certificates(source);
}

/* Adds a row for each certificate of a file or PEM text. `common` has the fields that they share, and is taken over.
 * Beyond PER_FILE_MAX, only a certificate that ends before all earlier ones gets a row. `password` NULL: it is no PFX file. */
static void add_certificates(json_t *rows, const char *source, const char *password, json_t *common, const char *error)
{
    STACK_OF(X509) *all = source ? load_for_row(source, password, common) : NULL;
    STACK_OF(X509) *unwatched = sk_X509_num(all) > OWN_AUTHORITIES_MAX ? load_public_authorities() : NULL;
    uint64_t        first_end_ms = UINT64_MAX;

    for (int i = 0; i < sk_X509_num(all); i++) {
        const X509 *cert = sk_X509_value(all, i);
        bool        is_watched = !is_among(cert, unwatched);
        uint64_t    end_ms = is_watched ? asn1_time_unix_ms(X509_get0_notAfter(cert)) : UINT64_MAX;
        json_t     *row;

        if (i >= PER_FILE_MAX && end_ms >= first_end_ms)
            continue;
        first_end_ms = min_u64(first_end_ms, end_ms);
        row = json_copy(common);
        if (!is_watched)
            (void)json_object_set_new(row, "uses", json_array());
        (void)json_object_update_new(row, describe_certificate(cert));
        (void)json_array_append_new(rows, row);
    }
    if (!all) {
        (void)json_object_set_new(common, "error", json_string(error));
        (void)json_array_append(rows, common);
    }
    json_decref(common);
    pem_free_certificates(all);
    pem_free_certificates(unwatched);
    ERR_clear_error();
}

/* ---- users ---- */

static void add_once(json_t *list, json_t *text)
{
    if (!json_equal(text, json_array_get(list, json_array_size(list) - 1)))
        (void)json_array_append(list, text);
    json_decref(text);
}

/* users: { source: { used_by, uses } } */
static json_t *users_of(json_t *users, const char *source)
{
    if (!json_object_get(users, source))
        (void)json_object_set_new_nocheck(users, source, json_pack("{s:[], s:[]}", "used_by", "uses"));
    return json_object_get(users, source);
}

/* `use` and `suffix` together are the name of the use; `use` is empty if the user is disabled. */
static void add_user(json_t *users, const char *source, struct view key, struct view use, const char *suffix)
{
    json_t *entry = users_of(users, source);

    add_once(json_object_get(entry, "used_by"), json_text(key));
    if (use.len > 0)
        add_once(json_object_get(entry, "uses"), json_sprintf("%.*s%s", VIEW_ARG(use), suffix));
}

static struct view without_last_names(const char *key, unsigned count)
{
    size_t len = strlen(key);

    for (const char *dot; count > 0 && (dot = memrchr(key, '.', len)) != NULL; count--)
        len = (size_t)(dot - key);
    return (struct view){ key, len };
}

static json_t *common_fields(const char *source, const char *name, const char *kind, const json_t *users)
{
    json_t *row = json_pack("{s:s, s:o, s:s}", "source", source, "name", json_text(view_of(name)), "kind", kind);

    (void)json_object_update_new(row, json_deep_copy(users));
    return row;
}

/* ---- bundles ---- */

static void add_bundle_user(void *users, const struct bundle_use *use)
{
    add_user(users, use->name, without_last_names(use->key, 2), use->is_enabled ? VIEW("bundle:") : VIEW_NONE,
             use->name);
}

static void add_bundle(json_t *rows, const char *name, const json_t *users, bool is_stored)
{
    bool  exists = conf_bundle_exists(name);
    char *chain = exists ? conf_bundle_path(name, BUNDLE_CHAIN) : NULL;
    char *ca = exists ? conf_bundle_path(name, BUNDLE_CA) : NULL;

    if (chain || !ca)
        add_certificates(rows, chain, NULL, common_fields("bundle", name, "chain", users),
                         exists      ? "the bundle has no certificate"
                         : is_stored ? "this node cannot decrypt the bundle"
                                     : "the bundle does not exist");
    if (ca)
        add_certificates(rows, ca, NULL, common_fields("bundle", name, "ca", users), "it cannot be read");
    free(chain);
    free(ca);
}

static void add_bundles(json_t *rows, const struct conf *conf, const json_t *stored)
{
    json_t     *users = json_object(), *entry;
    const char *name;
    size_t      at = 0;

    for (size_t i = 0; i < json_array_size(stored); i++)
        (void)users_of(users, json_string_value(json_array_get(stored, i)));
    conf_each_bundle_use(conf->_tree, add_bundle_user, users);
    json_object_foreach(users, name, entry) {
        add_bundle(rows, name, entry, at++ < json_array_size(stored));
    }
    json_decref(users);
}

/* ---- files and PEM texts in the settings ---- */

struct files {
    json_t *chains, *authorities; /* as `users` above */
    json_t *passwords;            /* { certfile: password } */
};

static void note_password(const struct files *f, const char *certfile, const char *password)
{
    (void)json_object_set_new_nocheck(f->passwords, certfile, json_string_nocheck(password ? password : ""));
}

static void add_listener_files(const struct files *f, const struct conf_ssl_options *o, const char *key, const char *id)
{
    char suffix[48];

    if (conf_bundle_count(o->managed_certs) == 0) {
        add_user(f->chains, o->certfile, view_of(key), view_of(id), "");
        note_password(f, o->certfile, o->password);
        if (o->verify == CONF_VERIFY_PEER)
            add_user(f->authorities, o->cacertfile, view_of(key), view_of(id), "/ca");
    }
    for (size_t i = 0; i < o->sni_certs_count; i++) {
        (void)snprintf(suffix, sizeof(suffix), "/sni_certs.%zu", i + 1);
        add_user(f->chains, o->sni_certs[i].certfile, view_of(key), view_of(id), suffix);
        note_password(f, o->sni_certs[i].certfile, o->sni_certs[i].password);
    }
}

static void add_file(const struct files *f, struct view user, enum conf_file kind, const char *source)
{
    struct view use = view_eq_str(user, "cluster.link") ? VIEW("cluster") : user;

    if (kind == CONF_FILE_CHAIN)
        add_user(f->chains, source, user, use, "");
    else if (kind == CONF_FILE_CA)
        add_user(f->authorities, source, user, use, "/ca");
}

/* Everything but the `ssl_options` of listeners, which have defaults. `name` is the last part of `key`. */
static void add_other_files(const struct files *f, const struct conf_value *v, const struct conf_place *at,
                            const char *key, const char *name)
{
    const struct conf_value *enable = conf_value_get(v, VIEW("enable"));
    const struct conf_value *key_password =
        conf_value_get(v, VIEW("key_password")); /* a device's `password` is its login */
    const struct conf_value *password = key_password ? key_password : conf_value_get(v, VIEW("password"));
    bool                     is_tls = strcmp(name, "ssl") == 0 || strcmp(name, "ssl_options") == 0;

    if ((conf_value_is_scalar(enable) && conf_words_include("false off", view_of(enable->text))) ||
        (strcmp(name, "ssl_options") == 0 && strstr(key, "listeners.")) ||
        strcmp(key, "rule_engine.rules") == 0)    /* they come in thousands, and name no files */
        return;
    for (uint32_t i = 0; v && i < v->count; i++) {
        const struct conf_value *item = v->items[i];
        const char              *inner = v->type == CONF_V_OBJECT ? v->keys[i] : "";
        const struct conf_place  place = *inner ? conf_place_below(at, view_of(inner)) : *at;
        char                     inner_key[KEY_MAX];

        if (conf_value_is_scalar(item)) {
            if (*item->text)
                add_file(f, without_last_names(key, is_tls), conf_place_file(&place), item->text);
            if (conf_place_file(&place) == CONF_FILE_CHAIN)
                note_password(f, item->text, conf_value_is_scalar(password) ? password->text : "");
            continue;
        }
        if (*inner)
            (void)snprintf(inner_key, sizeof(inner_key), "%.300s%s%.200s", key, *key ? "." : "", inner);
        else
            (void)snprintf(inner_key, sizeof(inner_key), "%.300s.%u", key, i + 1);
        add_other_files(f, item, &place, inner_key, inner);
    }
}

static void add_file_rows(json_t *rows, const struct conf *conf, json_t *users, const json_t *passwords,
                          const char *kind)
{
    const char *setting;
    json_t     *entry;

    json_object_foreach(users, setting, entry) {
        char *source = conf_expand_path(conf, setting);

        add_certificates(rows, source, json_string_value(json_object_get(passwords, setting)),
                         pem_is_text(setting)
                             ? common_fields("setting", "", kind, entry)
                             : common_fields("file", strstr(setting, "://") ? setting : source, kind, entry),
                         "no certificate can be read from it");
        free(source);
    }
    json_decref(users);
}

static bool has_file(const struct conf *conf, const char *setting)
{
    char *path = conf_expand_path(conf, setting);
    BIO  *bio = pem_open(path);
    bool  exists = bio != NULL;

    BIO_free(bio);
    free(path);
    ERR_clear_error();
    return exists;
}

json_t *inventory_of_certificates(const struct conf *conf, const json_t *stored_bundles)
{
    const struct conf_dashboard_https *https = &conf->dashboard.listeners.https;
    const struct files                 f = { json_object(), json_object(), json_object() };
    const struct conf_place            root = conf_place_of("");
    json_t                            *rows = json_array();
    char                               key[KEY_MAX], id[KEY_MAX];

    add_bundles(rows, conf, stored_bundles);
    for (size_t i = 0; i < conf->listeners_count; i++) {
        const struct conf_listener *l = &conf->listeners[i];

        conf_listener_key(l, key, sizeof(key));
        (void)snprintf(id, sizeof(id), "%s:%s", conf_listener_type_name(l->type), l->name);
        if (l->enable && (l->type == CONF_SSL || l->type == CONF_WSS) && !conf_listener_serves_only_sites(conf, id) &&
            (conf_listener_names_certificate(conf, l) || has_file(conf, l->ssl_options.certfile)))
            add_listener_files(&f, &l->ssl_options, key, id);
    }
    if (https->enable && (https->bind.port != 0 || https->bind.host[0]))
        add_listener_files(&f, &https->ssl_options, "dashboard.listeners.https", "https:dashboard");
    add_other_files(&f, conf->_tree, &root, "", "");
    add_file_rows(rows, conf, f.chains, f.passwords, "chain");
    add_file_rows(rows, conf, f.authorities, NULL, "ca");
    json_decref(f.passwords);
    return rows;
}

/* ---- CRLs ---- */

struct crl_inventory {
    const struct conf *conf;
    json_t            *rows;
    STACK_OF(X509)    *authorities; /* NULL until a list needs them */
    bool               lacks_authorities; /* some cannot be read, as the managed ones in `check` */
};

static void (*crl_source)(struct crl_inventory *all);

void inventory_set_crl_source(void (*add_all)(struct crl_inventory *all))
{
    crl_source = add_all;
}

json_t *inventory_add_crl(struct crl_inventory *all, const char *name, bool is_file, const X509_CRL *list)
{
    json_t *users = json_pack("{s:[s], s:[o*]}", "used_by", "crl_cache", "uses", json_sprintf("crl:%s", name));
    json_t *row = common_fields(is_file ? "file" : "url", name, "crl", users);

    if (list) {
        (void)json_object_set_new(row, "issuer", name_text(X509_CRL_get_issuer(list)));
        (void)json_object_set_new(row, "valid_from", time_text(X509_CRL_get0_lastUpdate(list)));
    } else {
        (void)json_object_set_new(row, "error", json_string("no CRL can be read from it"));
    }
    if (list && X509_CRL_get0_nextUpdate(list))
        (void)json_object_set_new(row, "expires_at", time_text(X509_CRL_get0_nextUpdate(list)));
    (void)json_array_append_new(all->rows, row);
    json_decref(users);
    return row;
}

static void load_authorities(void *inventory, char *path)
{
    struct crl_inventory *all = inventory;
    STACK_OF(X509)       *found = path ? pem_load_certificates(path) : NULL;

    all->lacks_authorities |= !found || !X509_add_certs(all->authorities, found, X509_ADD_FLAG_UP_REF);
    pem_free_certificates(found);
    free(path);
}

void inventory_check_crl_signer(struct crl_inventory *all, json_t *row, X509_CRL *list)
{
    bool has_signer = false;

    if (!all->authorities) {
        all->authorities = sk_X509_new_null();
        conf_each_ca_file_under_crls(all->conf, load_authorities, all);
    }
    for (int i = 0; i < sk_X509_num(all->authorities) && !has_signer; i++) {
        X509 *ca = sk_X509_value(all->authorities, i);

        has_signer = X509_NAME_cmp(X509_CRL_get_issuer(list), X509_get_subject_name(ca)) == 0 &&
                     (X509_get_key_usage(ca) & X509v3_KU_CRL_SIGN) && X509_CRL_verify(list, X509_get0_pubkey(ca)) == 1;
    }
    ERR_clear_error();
    /* Without any CA, conf_crl_files_are_unused() reports all files at once. */
    if (!has_signer && !all->lacks_authorities && sk_X509_num(all->authorities) > 0)
        (void)json_object_set_new(row, "unused", json_true());
}

static void add_crl_file(struct crl_inventory *all, const char *path)
{
    BIO      *in = BIO_new_file(path, "re");
    X509_CRL *list = in ? PEM_read_bio_X509_CRL(in, NULL, NULL, NULL) : NULL;

    if (in && !list && BIO_reset(in) == 0)
        list = d2i_X509_CRL_bio(in, NULL);
    if (!list)
        (void)inventory_add_crl(all, path, true, NULL);
    for (; list; list = PEM_read_bio_X509_CRL(in, NULL, NULL, NULL)) {
        inventory_check_crl_signer(all, inventory_add_crl(all, path, true, list), list);
        X509_CRL_free(list);
    }
    BIO_free(in);
    ERR_clear_error();
}

void inventory_add_crls(const struct conf *conf, json_t *rows)
{
    struct crl_inventory all = { .conf = conf, .rows = rows };

    if (crl_source)
        crl_source(&all);
    for (size_t i = 0; !crl_source && i < conf->crl_cache.files.count; i++) {
        char *path = conf_expand_path(conf, conf->crl_cache.files.items[i]);

        add_crl_file(&all, path);
        free(path);
    }
    pem_free_certificates(all.authorities);
}

/* ---- uses ---- */

static uint64_t time_at(const json_t *row, const char *field)
{
    uint64_t ms;

    return rfc3339_parse(json_text_at(row, field), RFC3339_COMPLETE, &ms) ? ms : 0;
}

static bool is_crl(const json_t *row)
{
    return strcmp(json_text_at(row, "kind"), "crl") == 0;
}

static struct inventory_use judge_row(const json_t *row, uint64_t now_ms, uint64_t warning_ms)
{
    struct inventory_use use = { .row = row, .until_ms = time_at(row, "expires_at") };
    uint64_t             from_ms = time_at(row, "valid_from");
    unsigned long long   days = (max_u64(use.until_ms, now_ms) - min_u64(use.until_ms, now_ms)) / DAY_MS;

    if (is_crl(row))
        warning_ms = min_u64(warning_ms, (use.until_ms - min_u64(from_ms, use.until_ms)) / 4);
    if (json_object_get(row, "error")) {
        use.validity = VALIDITY_UNREADABLE;
        (void)snprintf(use.text, sizeof(use.text), "cannot be read");
    } else if (use.until_ms <= now_ms) {
        use.validity = VALIDITY_EXPIRED;
        (void)snprintf(use.text, sizeof(use.text), "expired %llu days ago", days);
    } else if (from_ms > now_ms && !is_crl(row)) {
        use.validity = VALIDITY_NOT_YET;
        (void)snprintf(use.text, sizeof(use.text), "is not valid yet");
    } else if (json_object_get(row, "unused") && use.until_ms - now_ms > warning_ms) {
        use.validity = VALIDITY_UNUSED;
        (void)snprintf(use.text, sizeof(use.text),
                       "is not signed by the CA of any listener or cluster link that checks it");
    } else {
        use.validity = use.until_ms - now_ms <= warning_ms ? VALIDITY_ENDS_SOON : VALIDITY_GOOD;
        (void)snprintf(use.text, sizeof(use.text), "expires in %llu days", days);
    }
    return use;
}

static bool is_worse(const struct inventory_use *a, const struct inventory_use *b)
{
    return a->validity != b->validity ? a->validity > b->validity : a->until_ms < b->until_ms;
}

void inventory_each_use(const json_t *rows, uint64_t now_ms, uint64_t warning_ms,
                        void (*fn)(void *arg, const struct inventory_use *use), void *arg)
{
    json_t     *worst = json_object(), *row, *name; /* the row of each use */
    const char *key;
    size_t      i, k;

    json_array_foreach(rows, i, row) {
        struct inventory_use use = judge_row(row, now_ms, warning_ms);

        if (!json_object_get(row, "expires_at") && !(is_crl(row) && json_object_get(row, "error")))
            continue;
        json_array_foreach(json_object_get(row, "uses"), k, name) {
            const json_t        *before = json_object_get(worst, json_string_value(name));
            struct inventory_use other = judge_row(before, now_ms, warning_ms);

            if (!before || is_worse(&use, &other))
                (void)json_object_set(worst, json_string_value(name), row);
        }
    }
    json_object_foreach(worst, key, row) {
        struct inventory_use use = judge_row(row, now_ms, warning_ms);

        use.name = key;
        use.problem = json_string_value(json_object_get(json_object_get(row, "problems"), key));
        fn(arg, &use);
    }
    json_decref(worst);
}

struct checking {
    const struct conf  *conf;
    struct conf_report *report;
};

static void report_use(void *arg, const struct inventory_use *use)
{
    const struct checking *c = arg;

    if (use->problem)
        conf_report_at(c->report, c->conf, CONF_WARNING,
                       json_string_value(json_array_get(json_object_get(use->row, "used_by"), 0)), "%s: %s", use->name,
                       use->problem);
    if (use->validity != VALIDITY_GOOD)
        conf_report_at(c->report, c->conf, use->validity == VALIDITY_ENDS_SOON ? CONF_NOTICE : CONF_WARNING,
                       json_string_value(json_array_get(json_object_get(use->row, "used_by"), 0)), "the %s %s %s",
                       is_crl(use->row) ? "CRL" : "certificate of", use->name + (is_crl(use->row) ? strlen("crl:") : 0),
                       use->text);
}

void inventory_check(const struct conf *conf, struct conf_report *report)
{
    json_t *rows = inventory_of_certificates(conf, NULL);

    inventory_add_crls(conf, rows);
    inventory_each_use(rows, clock_unix_ms(), conf->sysmon.certificate_warning, report_use,
                       &(struct checking){ conf, report });
    json_decref(rows);
}
