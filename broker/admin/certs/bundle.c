/* bundle.c - see bundle.h. */
#include "broker/admin/certs/bundle.h"

#include <ctype.h>
#include <openssl/err.h>
#include <openssl/pem.h>
#include <openssl/rand.h>
#include <pthread.h>
#include <stdlib.h>

#include "broker/admin/access/row_update.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/pem.h"
#include "broker/lib/expr/json_text.h"
#include "conf/settings/conf.h"

/* The rounds are part of the layout. */
enum { LAYOUT = 1, ROUNDS = 20000, KEY_BYTES = 32, NONCE_BYTES = 12, TAG_BYTES = 16, CONFIGURED_SECRETS = 3 };
enum { GENERATED_SECRET = CONFIGURED_SECRETS, SECRETS };

#define TOO_LARGE "a bundle may have 512 KiB"

const struct bundle_kind bundle_kinds[] = {
    { "chain", "chain.pem" }, { "key", "key.pem" }, { "ca", "ca.pem" }, { "key_password", "key-password" }, { NULL, NULL },
};

bool bundle_name_is_valid(const char *name)
{
    size_t len = strspn(name, "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_");

    return isalnum((unsigned char)name[0]) && name[len] == '\0' && len <= BUNDLE_NAME_MAX;
}

bool bundle_is_kind(const char *field)
{
    const struct bundle_kind *k = bundle_kinds;

    while (k->field && strcmp(k->field, field) != 0)
        k++;
    return k->field != NULL;
}

/* ---- encryption ---- */

/* The first encrypts, or else the generated one. All decrypt. A key is derived when it is first needed. */
static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static struct secret {
    char         *text;
    bool          has_key;
    unsigned char key[KEY_BYTES];
} secrets[SECRETS];

bool bundle_use_secrets(const struct conf *conf)
{
    const struct conf_node *n = &conf->node;
    const char *const texts[CONFIGURED_SECRETS] = { *n->managed_certs_secret ? n->managed_certs_secret : n->cookie,
                                                    n->managed_certs_previous_secret, n->cookie };
    bool              differs = false;

    (void)pthread_mutex_lock(&lock);
    for (size_t i = 0; i < CONFIGURED_SECRETS; i++) {
        if (secrets[i].text && strcmp(secrets[i].text, texts[i]) == 0)
            continue;
        free(secrets[i].text);
        secrets[i] = (struct secret){ .text = mem_strdup(texts[i]) };
        differs = true;
    }
    (void)pthread_mutex_unlock(&lock);
    return differs;
}

void bundle_use_generated_secret(struct view text)
{
    (void)pthread_mutex_lock(&lock);
    free(secrets[GENERATED_SECRET].text);
    secrets[GENERATED_SECRET] = (struct secret){ .text = mem_strndup(text) };
    (void)pthread_mutex_unlock(&lock);
}

void bundle_forget_secrets(void)
{
    for (size_t i = 0; i < SECRETS; i++)
        free(secrets[i].text);
    OPENSSL_cleanse(secrets, sizeof(secrets));
}

/* False: this secret is not set. */
static bool get_key(size_t i, unsigned char out[static KEY_BYTES])
{
    static const unsigned char salt[] = "mainspring managed certificates";
    struct secret             *s = &secrets[i];
    bool                       has_key;

    (void)pthread_mutex_lock(&lock);
    if (!s->has_key && s->text && *s->text)
        s->has_key =
            PKCS5_PBKDF2_HMAC(s->text, -1, salt, sizeof(salt) - 1, ROUNDS, EVP_sha256(), KEY_BYTES, s->key) == 1;
    memcpy(out, s->key, KEY_BYTES);
    has_key = s->has_key;
    (void)pthread_mutex_unlock(&lock);
    return has_key;
}

/* Appends the result. Encrypting writes the tag, and decrypting checks it. */
static bool run_cipher(bool encrypts, size_t secret, const char *name, const unsigned char *nonce, struct view in,
                       unsigned char *tag, struct buffer *out)
{
    EVP_CIPHER_CTX *c = EVP_CIPHER_CTX_new();
    unsigned char   key[KEY_BYTES], *to = (unsigned char *)buffer_reserve(out, in.len + TAG_BYTES);
    int             len = 0;
    bool            ok = c && get_key(secret, key) && EVP_CipherInit_ex(c, EVP_aes_256_gcm(), NULL, key, nonce, encrypts) == 1 &&
              EVP_CipherUpdate(c, NULL, &len, (const unsigned char *)name, (int)strlen(name)) == 1 &&
              EVP_CipherUpdate(c, to, &len, (const unsigned char *)in.p, (int)in.len) == 1 &&
              (encrypts || EVP_CIPHER_CTX_ctrl(c, EVP_CTRL_GCM_SET_TAG, TAG_BYTES, tag) == 1) &&
              EVP_CipherFinal_ex(c, to + in.len, &len) == 1 &&
              (!encrypts || EVP_CIPHER_CTX_ctrl(c, EVP_CTRL_GCM_GET_TAG, TAG_BYTES, tag) == 1);

    if (ok)
        buffer_commit(out, in.len);
    OPENSSL_cleanse(key, sizeof(key));
    EVP_CIPHER_CTX_free(c);
    return ok;
}

json_t *bundle_decrypt(const char *name, struct view row)
{
    struct buffer plain = { 0 };
    json_t       *bundle = NULL;
    unsigned char tag[TAG_BYTES];

    if (row.len <= 1 + NONCE_BYTES + TAG_BYTES || row.p[0] != LAYOUT)
        return NULL;
    memcpy(tag, row.p + row.len - TAG_BYTES, TAG_BYTES);
    for (size_t i = 0; i < SECRETS && !bundle; i++) {
        if (run_cipher(false, i, name, (const unsigned char *)row.p + 1,
                       (struct view){ row.p + 1 + NONCE_BYTES, row.len - 1 - NONCE_BYTES - TAG_BYTES }, tag, &plain))
            bundle = json_text_read(buffer_view(&plain), 0, NULL);
    }
    ERR_clear_error();
    buffer_fini(&plain);
    return bundle;
}

static bool encrypt_bundle(const char *name, const json_t *bundle, struct buffer *row)
{
    unsigned char head[1 + NONCE_BYTES] = { LAYOUT }, tag[TAG_BYTES] = { 0 };
    char         *text = json_dumps(bundle, JSON_COMPACT);
    bool          ok = RAND_bytes(head + 1, NONCE_BYTES) == 1;

    buffer_append(row, head, sizeof(head));
    ok = ok && (run_cipher(true, 0, name, head + 1, view_of(text), tag, row) ||
                run_cipher(true, GENERATED_SECRET, name, head + 1, view_of(text), tag, row));
    buffer_append(row, tag, sizeof(tag));
    free(text);
    return ok;
}

/* ---- checks ---- */

/* Rewrites the field as plain PEM, which every TLS library reads. False: it is there, and is no list of certificates. */
static bool tidy_certificates(json_t *bundle, const char *field, X509 **first)
{
    const json_t   *given = json_object_get(bundle, field);
    STACK_OF(X509) *all = given ? pem_parse_certificates(json_string_view(given)) : NULL;
    struct buffer   text = { 0 };

    if (strcmp(field, "chain") == 0)
        (void)pem_sort_chain(all, NULL);
    pem_write_certificates(all, &text);
    if (all)
        (void)json_object_set_new(bundle, field, json_stringn(buffer_view(&text).p, buffer_len(&text)));
    buffer_fini(&text);
    *first = pem_take_first(all);
    return !given || *first;
}

/* A password file usually ends with a line break. */
char *bundle_password(const json_t *bundle)
{
    const char *given = json_text_at(bundle, "key_password");

    return mem_strndup((struct view){ given, strcspn(given, "\r\n") });
}

static EVP_PKEY *read_key(const json_t *bundle)
{
    char     *password = bundle_password(bundle);
    EVP_PKEY *key = pem_parse_key(view_of(json_text_at(bundle, "key")), password);

    free(password);
    return key;
}

void bundle_set_key(json_t *bundle, const char *field, EVP_PKEY *key)
{
    BIO  *bio = key ? BIO_new(BIO_s_mem()) : NULL;
    char *text = NULL;

    (void)json_object_del(bundle, field);
    if (bio && PEM_write_bio_PrivateKey(bio, key, NULL, NULL, 0, NULL, NULL) == 1) {
        long len = BIO_get_mem_data(bio, &text);

        (void)json_object_set_new(bundle, field, json_stringn(text, (size_t)len));
    }
    BIO_free(bio);
}

#define WRONG_KEY "the key does not belong to the first certificate of the chain"

/* Parts may arrive one by one, so an encrypted key may still lack its password. Returns NULL, or what is wrong. */
static const char *complete_bundle(json_t *bundle, const json_t *changes)
{
    const char *key_text = json_string_value(json_object_get(bundle, "key")), *wrong = NULL;
    EVP_PKEY   *key = read_key(bundle);
    X509       *own = NULL, *authority = NULL;
    bool        has_sent_both = json_object_get(changes, "chain") && json_object_get(changes, "key");

    if (!tidy_certificates(bundle, "chain", &own))
        wrong = "chain: expected PEM certificates, each of them whole";
    else if (!tidy_certificates(bundle, "ca", &authority))
        wrong = "ca: expected PEM certificates, each of them whole";
    else if (key_text && !key && (json_object_get(bundle, "key_password") || !strstr(key_text, "ENCRYPTED")))
        wrong = "key: expected a PEM private key, and the right key_password if it is encrypted";
    else if (own && key && X509_check_private_key(own, key) != 1)
        wrong = has_sent_both ? WRONG_KEY "; choose that certificate's key, and put the CA certificates last"
                              : WRONG_KEY "; to replace both, send them in one request";
    bundle_set_key(bundle, "plain_key", key);
    EVP_PKEY_free(key);
    X509_free(own);
    X509_free(authority);
    ERR_clear_error();
    return wrong;
}

/* ---- rows ---- */

struct change {
    const char    *name;
    json_t        *changes;
    size_t         bundles;
    struct buffer *why;
    bool           needs_secret;
};

static const char *apply_change(const struct change *c, json_t *bundle, struct buffer *row)
{
    const char *field, *wrong;
    json_t     *value;
    size_t      bytes = 0;

    json_object_foreach(c->changes, field, value) {
        if (json_is_null(value))
            (void)json_object_del(bundle, field);
        else
            (void)json_object_set(bundle, field, value);
    }
    json_object_foreach(bundle, field, value) {
        bytes += json_string_length(value);
    }
    wrong = bytes > TABLES_VALUE_MAX ? TOO_LARGE : complete_bundle(bundle, c->changes); /* which is slow */
    if (!wrong && !encrypt_bundle(c->name, bundle, row) && c->needs_secret)
        wrong = "there is no secret to encrypt it with; set node.managed_certs_secret or node.cookie, the same on all "
                "nodes";
    return wrong || buffer_len(row) <= TABLES_VALUE_MAX ? wrong : TOO_LARGE;
}

static enum status edit_row(void *arg, struct view before, struct buffer *after)
{
    const struct change *c = arg;
    json_t              *bundle = before.p ? bundle_decrypt(c->name, before) : json_object();
    const char          *wrong;

    if (!bundle)
        wrong =
            "no secret of this node decrypts the bundle; set node.managed_certs_previous_secret, or delete the bundle";
    else if (!before.p && c->bundles >= BUNDLES_MAX)
        wrong = "there may be 256 bundles";
    else
        wrong = apply_change(c, bundle, after);
    if (wrong)
        buffer_printf(c->why, "%s", wrong);
    json_decref(bundle);
    return wrong ? ST_INVALID : ST_OK;
}

enum status bundle_change(struct tables *t, const char *name, json_t *changes, struct buffer *why)
{
    json_t       *names = bundle_names(t);
    struct change c = { name, changes, json_array_size(names), why, true };

    json_decref(names);
    return row_update(t, TABLES_CERTS, view_of(name), edit_row, &c);
}

enum status bundle_check_change(struct tables *t, const char *name, json_t *changes, bool needs_secret,
                                struct buffer *why)
{
    json_t       *names = bundle_names(t);
    struct change c = { name, changes, json_array_size(names), why, needs_secret };
    struct buffer before = {}, after = {};
    enum status   st =
        edit_row(&c, tables_get(t, TABLES_CERTS, view_of(name), &before) ? buffer_view(&before) : VIEW_NONE, &after);

    buffer_fini(&after);
    buffer_fini(&before);
    json_decref(names);
    return st;
}

enum status bundle_delete(struct tables *t, const char *name)
{
    enum status            st = tables_barrier_wait(t);
    struct tables_request *r;

    if (st != ST_OK || !bundle_is_stored(t, name))
        return st;
    r = tables_request_new();
    row_update_delete(r, t, TABLES_CERTS, view_of(name));
    return tables_commit_wait(t, r);
}

bool bundle_is_stored(struct tables *t, const char *name)
{
    struct buffer row = { 0 };
    bool          exists = tables_get(t, TABLES_CERTS, view_of(name), &row);

    buffer_fini(&row);
    return exists;
}

static bool add_name(void *names, struct view key, struct view value)
{
    (void)value;
    if (!row_update_is_version(key))
        (void)json_array_append_new(names, json_stringn(key.p, key.len));
    return true;
}

json_t *bundle_names(struct tables *t)
{
    json_t *names = json_array();

    tables_each(t, TABLES_CERTS, VIEW(""), NULL, add_name, names);
    return names;
}
