#pragma once
/*
 * identity.h - who asks: dashboard users with a password and a token, scripts with an API key.
 *
 * Users and keys are rows of the replicated tables; what is kept of a password is PBKDF2, of a secret, which is random,
 * SHA-256, both salted. logins.h has the tokens; a user's tokens end when the password or the role changes, or a second factor
 * is set up.
 *
 * A local user's key is the user name. A user of single sign-on has the key "oidc:NAME" and no password, so it is never the
 * local user of the same name.
 *
 * Five wrong passwords in five minutes lock a name for ten, for the address they came from; it does not matter whether
 * there is such a user. Passwords are slow to hash: http_server.h bounds how many are at once.
 *
 * Threads    any that may wait.
 */
#include <jansson.h>

#include "broker/admin/access/logins.h"
#include "broker/admin/access/scopes.h"
#include "broker/admin/http/http.h"
#include "broker/lib/base/status.h"
#include "conf/settings/conf.h"

struct node_state;

#define IDENTITY_SSO_PREFIX "oidc:"
enum { IDENTITY_NAME_MAX = LOGIN_USERNAME_MAX };

/* Of PBKDF2; each row stores its own. Under a sanitizer the full number would be a fifth of every test broker's start. */
enum { IDENTITY_ROUNDS = MAINSPRING_TEST_CONTROLS ? 200 : 20000 };

enum role { ROLE_ADMINISTRATOR, ROLE_VIEWER, ROLE_PUBLISHER, ROLES };
const char *role_name(enum role r);
bool role_parse(const char *name, enum role *out);

enum identity_kind { IDENTITY_NONE, IDENTITY_LOCAL, IDENTITY_USER, IDENTITY_KEY };

struct identity {
    enum identity_kind kind;
    enum role          role;
    struct scopes      scopes;
    bool               is_sso;                         /* a user of single sign-on */
    char               name[IDENTITY_NAME_MAX + 1];    /* the user's key, or the name of the API key */
};

enum scope_holder identity_scope_holder(enum identity_kind kind, enum role role);
/* `backend` is "local" or "oidc". False: it is neither, or the name is too long. */
MUST_USE bool identity_user_key(const char *backend, const char *username, char out[static IDENTITY_NAME_MAX + 1]);
/* The name in a user's key. */
const char *identity_username(const char *user, bool is_sso);

/* Makes the first administrator, reads api_key.bootstrap_file. Thread: main, once the tables are ready. */
void identity_start(struct node_state *state, const struct conf *conf, const char *data_dir);
void identity_stop(void);
/* After each reload: reads that file again if it has changed. Thread: main. */
void identity_reload(const struct conf *conf);
/* Once a second: stores the keys of that file that have waited for the cluster's feature level. Thread: main. */
void identity_poll(const struct conf *conf);

/* Who sent the request. NULL: *out is set (IDENTITY_NONE where nothing was shown); else the code of the error. */
const char *identity_of(const struct http_request *q, struct conf *conf, struct identity *out);

/* ---- login ---- */

/* A user who has passed the first factor. */
struct login_proof {
    struct login_record record;
    enum role           role;
    bool                is_sso;
};

/* False: wrong name or password; the caller counts that (notices.h). */
MUST_USE bool identity_check_password(const char *username, const char *password, struct login_proof *out);
/* For a user whom the provider has confirmed. False: there is no such SSO user. */
MUST_USE bool identity_of_sso_user(const char *user, struct login_proof *out);
/* `mfa_generation` is that of the second factor as it was checked (access/mfa_state.h). */
void identity_issue_token(const struct login_proof *proof, const char *mfa_generation,
                          char token[static LOGIN_TOKEN_TEXT + 1]);
/* Ends the token that the request shows. Errors are those of tables.h. */
MUST_USE enum status identity_logout(const struct http_request *q);

/* ---- users and keys, as JSON that the API shows ---- */

json_t *users_list(void);
/* NULL: there is none. */
json_t *users_get(const char *name);

/* What is NULL stays as it is. */
struct user_change {
    const char          *name;
    const char          *password;
    const char          *description;
    const enum role     *role;
    const struct scopes *scopes;
};
/* With `add` the user must not exist (ST_EXISTS), and needs a password and a role; otherwise it must (ST_NOT_FOUND). */
MUST_USE enum status users_put(const struct user_change *u, bool add);
/* Creates an SSO user, or updates its role. Without `role`, a new user is a viewer. ST_DENIED: a local user has this key. */
MUST_USE enum status users_sign_on(const char *user, const enum role *role);
MUST_USE enum status users_delete(const char *name);    /* ST_DENIED: the last local administrator */
MUST_USE bool users_password_is(const char *name, const char *password);
/* 8 to 64 characters, two kinds of letters, digits and others. */
MUST_USE bool password_is_good(const char *password);

struct api_key {
    const char *name;
    const char *description;
    const char *creator;       /* a user's key, for keys_add(); NULL: unknown */
    bool        enable;
    json_int_t  expires_s;     /* since 1970; 0: never */
    enum role   role;
    struct scopes scopes;
};
json_t *keys_list(void);
json_t *keys_get(const char *name);
/* Makes key and secret, which are written to the rooms of 65 bytes. ST_EXISTS. */
MUST_USE enum status keys_add(const struct api_key *k, char *key, char *secret);
MUST_USE enum status keys_change(const struct api_key *k);    /* ST_NOT_FOUND */
MUST_USE enum status keys_delete(const char *name);
