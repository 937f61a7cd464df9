/* static_users.c - password_based:static: users that the configuration lists, as NanoMQ's password file does. */
#include <openssl/crypto.h>
#include <openssl/sha.h>
#include <stdio.h>

#include "auth/authn/password_check.h"
#include "auth/client_info.h"

enum { BCRYPT_LENGTH = 60 };

static const struct conf_password_hash bcrypt = { .name = CONF_HASH_BCRYPT, .salt_rounds = 10 };

static const char *field_of(const struct conf_value *user, const char *name)
{
    const struct conf_value *v = conf_value_get(user, view_of(name));

    return conf_value_is_scalar(v) ? v->text : NULL;
}

static bool is_bcrypt(const char *password)
{
    return strlen(password) == BCRYPT_LENGTH && strncmp(password, "$2", 2) == 0 && password[3] == '$';
}

static enum status static_open(const struct authn_place *place, void **state, char *error, size_t error_size)
{
    const struct conf_value *users = place->self->users;
    const char              *wrong = users && users->type != CONF_V_ARRAY ? "users must be a list" : NULL;

    for (size_t i = 0; users && !wrong && i < users->count; i++) {
        const char *password = field_of(users->items[i], "password");

        if (!field_of(users->items[i], "username") || !password)
            wrong = "each user needs username and password";
        else if (place->self->deny_only && is_bcrypt(password))
            wrong = "bcrypt hashes cannot be combined with deny_only";
    }
    if (wrong) {
        (void)snprintf(error, error_size, "%s", wrong);
        return ST_INVALID;
    }
    *state = (void *)(uintptr_t)place->self;
    return ST_OK;
}

static void static_close(void *state)
{
    (void)state;
}

/* By their digests, so that the time tells nothing about the password or its length. */
static bool are_equal(struct view a, struct view b)
{
    unsigned char digests[2][SHA256_DIGEST_LENGTH];

    return SHA256((const unsigned char *)a.p, a.len, digests[0]) &&
           SHA256((const unsigned char *)b.p, b.len, digests[1]) &&
           CRYPTO_memcmp(digests[0], digests[1], SHA256_DIGEST_LENGTH) == 0;
}

static enum verdict static_check(void *state, struct auth_login *l)
{
    const struct conf_authenticator *self = state;
    const char                      *password = NULL;

    if (l->client->username.len == 0 || !l->has_password || l->password.len == 0)
        return login_refuse(l, REFUSED_PASSWORD_MISSING);
    for (size_t i = 0; self->users && !password && i < self->users->count; i++) {
        if (view_eq_str(l->client->username, field_of(self->users->items[i], "username")))
            password = field_of(self->users->items[i], "password");
    }
    if (self->users && !password)
        return self->deny_only ? login_refuse(l, REFUSED_UNKNOWN_USER) : login_ignore(l, REFUSED_UNKNOWN_USER);
    if (password && is_bcrypt(password))
        return password_check(l, &bcrypt, view_of(password), VIEW(""));
    if (password && !are_equal(l->password, view_of(password)))
        return login_refuse(l, REFUSED_BAD_PASSWORD);
    return self->deny_only ? login_ignore(l, REFUSED_UNKNOWN_USER) : VERDICT_ACCEPT;
}

const struct authn_ops authn_static = { .open = static_open, .check = static_check, .close = static_close };
