/* token.c - the mechanism jwt: a token in place of the password, or of the user name. */
#include <openssl/crypto.h>
#include <stdio.h>
#include <stdlib.h>

#include "auth/authn/grants.h"
#include "auth/authn/jwks.h"
#include "auth/authn/jwt.h"
#include "broker/lib/base/base64.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/client/fields.h"

struct token_authn {
    const struct conf_authenticator *conf;
    struct jwt_keys                 *keys;      /* NULL: from jwks */
    struct jwks                     *jwks;
    struct fields                    claims;    /* what they must be */
};

/* ---- keys ---- */

static enum status read_secret(const struct conf_authenticator *conf, struct jwt_keys **out, char *error, size_t size)
{
    struct buffer secret;
    enum status   st = ST_OK;

    buffer_init(&secret);
    if (!conf->secret_base64_encoded)
        buffer_append_view(&secret, view_of(conf->secret));
    else if (!base64_read(view_of(conf->secret), &secret))
        st = ST_INVALID;
    if (st == ST_OK && buffer_len(&secret) > 0)
        *out = jwt_keys_of_secret(buffer_view(&secret));
    else
        st = ST_INVALID;
    if (st != ST_OK)
        (void)snprintf(error, size, "secret is empty or not Base64");
    if (secret.data)
        OPENSSL_cleanse(secret.data, secret.capacity);
    buffer_fini(&secret);
    return st;
}

static bool read_file(const char *path, struct buffer *out)
{
    FILE  *f = fopen(path, "re");
    size_t n;

    if (!f)
        return false;
    while ((n = fread(buffer_reserve(out, 4096), 1, 4096, f)) > 0 && buffer_len(out) < MIB)
        buffer_commit(out, n);
    (void)fclose(f);
    return true;
}

static enum status read_public_key(const struct authn_place *place, struct jwt_keys **out, char *error, size_t size)
{
    const char   *given = place->self->public_key;
    struct buffer pem;
    enum status   st = ST_INVALID;

    buffer_init(&pem);
    if (strstr(given, "-----BEGIN")) {
        buffer_append_view(&pem, view_of(given));
    } else {
        char *path = conf_expand_path(place->conf, given);

        if (!read_file(path, &pem))
            (void)snprintf(error, size, "public_key: %s cannot be read", path);
        free(path);
    }
    if (buffer_len(&pem) > 0) {
        st = jwt_keys_of_pem(buffer_view(&pem), out);
        if (st != ST_OK)
            (void)snprintf(error, size, "public_key is neither a key nor a certificate in PEM");
    }
    buffer_fini(&pem);
    return st;
}

static enum status read_keys(struct token_authn *t, const struct authn_place *place, char *error, size_t size)
{
    const struct conf_authenticator *conf = place->self;

    if (conf->use_jwks) {
        if (!conf->endpoint[0]) {
            (void)snprintf(error, size, "use_jwks wants an endpoint");
            return ST_INVALID;
        }
        t->jwks = jwks_open(conf, place->conf);
        return ST_OK;
    }
    if (strcmp(conf->algorithm, "public-key") == 0)
        return read_public_key(place, &t->keys, error, size);
    if (strcmp(conf->algorithm, "hmac-based") == 0)
        return read_secret(conf, &t->keys, error, size);
    (void)snprintf(error, size, "algorithm should be hmac-based or public-key");
    return ST_INVALID;
}

static void token_close(void *state)
{
    struct token_authn *t = state;

    if (t->jwks)
        jwks_close(t->jwks);
    jwt_keys_unref(t->keys);
    fields_fini(&t->claims);
    free(t);
}

static enum status token_open(const struct authn_place *place, void **state, char *error, size_t error_size)
{
    struct token_authn *t = mem_zalloc(sizeof(*t));
    enum status         st;

    t->conf = place->self;
    fields_read(t->conf->verify_claims, &t->claims);
    st = read_keys(t, place, error, error_size);
    if (st != ST_OK) {
        token_close(t);
        return st;
    }
    *state = t;
    return ST_OK;
}

/* ---- claims ---- */

/* A claim that is there must hold; one that is not says nothing. */
static enum auth_refusal check_times(const json_t *claims, uint64_t *expires_unix_ms)
{
    static const char *const begins[] = { "nbf", "iat" };
    uint64_t                 now_ms = clock_unix_ms(), t;
    const json_t            *exp = json_object_get(claims, "exp");

    if (exp) {
        if (!grants_time(exp, expires_unix_ms) || *expires_unix_ms <= now_ms)
            return REFUSED_TOKEN_EXPIRED;
    }
    for (size_t i = 0; i < ARRAY_LEN(begins); i++) {
        const json_t *begin = json_object_get(claims, begins[i]);

        if (begin && (!grants_time(begin, &t) || t > now_ms))
            return REFUSED_TOKEN_NOT_YET;
    }
    return REFUSED_NOT;
}

static bool claim_is(const json_t *claim, struct view wanted)
{
    char number[32];

    if (json_is_string(claim))
        return view_eq((struct view){ json_string_value(claim), json_string_length(claim) }, wanted);
    if (!json_is_integer(claim))
        return json_is_boolean(claim) && view_eq_str(wanted, json_is_true(claim) ? "true" : "false");
    (void)snprintf(number, sizeof(number), "%lld", (long long)json_integer_value(claim));
    return view_eq_str(wanted, number);
}

static bool check_claims(const struct token_authn *t, struct auth_login *l, const json_t *claims)
{
    for (size_t i = 0; i < t->claims.count; i++) {
        struct buffer wanted;
        bool          same;

        buffer_init(&wanted);
        same = template_render(t->claims.items[i].value, login_placeholder, l, TEMPLATE_FAIL, &wanted) &&
               claim_is(json_object_get(claims, t->claims.items[i].name), buffer_view(&wanted));
        buffer_fini(&wanted);
        if (!same)
            return false;
    }
    return true;
}

static enum verdict check_verified(const struct token_authn *t, struct auth_login *l, const json_t *claims)
{
    uint64_t          expires_unix_ms = 0;
    enum auth_refusal refusal = check_times(claims, &expires_unix_ms);
    const json_t     *acl = t->conf->acl_claim_name[0] ? json_object_get(claims, t->conf->acl_claim_name) : NULL;
    enum verdict      v;

    if (refusal != REFUSED_NOT)
        return login_refuse(l, refusal);
    if (!check_claims(t, l, claims))
        return login_refuse(l, REFUSED_TOKEN_CLAIM);
    v = grants_take(l, claims, acl, expires_unix_ms);
    if (v == VERDICT_ACCEPT && !t->conf->disconnect_after_expire)
        client_info_set_expires(l->client, 0);    /* the rules end all the same */
    return v;
}

/* ---- one login ---- */

static enum verdict token_check(void *state, struct auth_login *l)
{
    const struct token_authn *t = state;
    struct view      token = t->conf->from == CONF_JWT_FROM_USERNAME ? l->client->username : l->password;
    struct jwt_keys *keys;
    json_t          *claims = NULL;
    enum verdict     v = VERDICT_IGNORE;

    if (token.len == 0)
        return login_ignore(l, REFUSED_TOKEN_MISSING);
    keys = t->keys ? jwt_keys_ref(t->keys) : jwks_keys(t->jwks, false);
    if (!keys)
        return login_backend_failed(l, REFUSED_BACKEND_FAILED);
    /* As in EMQX, what is no token of ours may be a password for the next in the chain. */
    switch (jwt_verify(token, keys, &claims)) {
    case JWT_VERIFIED:      v = check_verified(t, l, claims); break;
    case JWT_MALFORMED:     v = login_ignore(l, REFUSED_TOKEN_MALFORMED); break;
    case JWT_BAD_SIGNATURE: v = login_ignore(l, REFUSED_TOKEN_SIGNATURE); break;
    case JWT_UNKNOWN_KEY:
        v = login_ignore(l, REFUSED_TOKEN_SIGNATURE);
        if (t->jwks)
            jwt_keys_unref(jwks_keys(t->jwks, true));    /* so that the next attempt may find it */
        break;
    }
    json_decref(claims);
    jwt_keys_unref(keys);
    return v;
}

const struct authn_ops authn_token = { .open = token_open, .check = token_check, .close = token_close };
