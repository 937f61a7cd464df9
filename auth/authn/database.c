/* database.c - password_based with a database: a row has the hash of the password, and perhaps more. */
#include <stdio.h>
#include <stdlib.h>

#include "auth/authn/directory.h"
#include "auth/authn/grants.h"
#include "auth/authn/password_check.h"
#include "auth/authn/password_hash.h"
#include "auth/backend/backend.h"
#include "broker/lib/base/log.h"
#include "broker/lib/expr/json_text.h"

struct database {
    const struct conf_authenticator *conf;
    struct backend                  *backend;
};

/* One login on its way to the database. */
struct question {
    struct backend_request request;
    struct database       *of;
    struct auth_login     *login;
};

/* ---- the row ---- */

static void take_attrs(struct auth_login *l, struct view text)
{
    json_t *attrs = text.len ? json_text_read(text, 0, NULL) : NULL;

    grants_take_attrs(l->client, attrs);
    json_decref(attrs);
}

/* Redis answers with a row whose values are all null when there is no such key. */
static bool is_empty(const json_t *row)
{
    const char *column;
    json_t     *value;

    json_object_foreach((json_t *)(uintptr_t)row, column, value) {
        if (!json_is_null(value))
            return false;
    }
    return true;
}

/* The settings name the fields. As in EMQX, a document without a hash counts as a failure of the back end. */
static enum verdict judge_document(const struct conf_authenticator *conf, struct auth_login *l, const json_t *document)
{
    if (!json_object_get(document, conf->password_hash_field))
        return login_backend_failed(l, REFUSED_NO_HASH_STORED);
    l->client->superuser = grants_is_true(json_view_at(document, conf->is_superuser_field));
    grants_take_override(l->client, json_view_at(document, conf->clientid_override_field), VIEW_NONE);
    return password_check(l, &conf->password_hash_algorithm, json_view_at(document, conf->password_hash_field),
                          json_view_at(document, conf->salt_field));
}

static enum verdict judge(const struct database *d, struct auth_login *l, const json_t *rows)
{
    const json_t *row = json_array_get(rows, 0);
    struct view   hash = json_view_at(row, "password_hash");

    l->refusal_hash = &d->conf->password_hash_algorithm;
    if (d->conf->backend == CONF_BACKEND_LDAP)
        return directory_judge(d->conf, l, rows);
    if (!row || is_empty(row))
        return login_ignore(l, REFUSED_UNKNOWN_USER);
    if (d->conf->backend == CONF_BACKEND_MONGODB)
        return judge_document(d->conf, l, row);
    if (hash.len == 0)
        hash = json_view_at(row, "password");
    l->client->superuser = grants_is_true(json_view_at(row, "is_superuser"));
    take_attrs(l, json_view_at(row, "client_attrs"));
    grants_take_override(l->client, json_view_at(row, "clientid_override"), VIEW_NONE);
    return password_check(l, &d->conf->password_hash_algorithm, hash, json_view_at(row, "salt"));
}

/* ---- one login ---- */

static void answered(struct letter *letter, void *worker)
{
    struct question   *q = CONTAINER_OF(letter, struct question, request.letter);
    struct auth_login *l = q->login;
    enum verdict       v = VERDICT_IGNORE;

    (void)worker;
    if (login_is_cancelled(l)) {
        /* nobody wants to know */
    } else if (q->request.st != ST_OK) {
        log_limited(LOG_WARN, NULL, "auth_backend_failed backend=\"%s\" reason=\"%s\"", backend_name(q->of->backend),
                    q->request.error);
        v = login_backend_failed(l, q->request.st == ST_AGAIN ? REFUSED_BACKEND_TIMEOUT : REFUSED_BACKEND_FAILED);
    } else {
        v = judge(q->of, l, q->request.rows);
    }
    backend_request_fini(&q->request);
    free(q);
    if (v != VERDICT_WAIT)
        login_resume(l, v);
}

static enum verdict database_check(void *state, struct auth_login *l)
{
    struct database *d = state;
    struct question *q;
    enum verdict     v = VERDICT_WAIT;

    if (!l->has_password)
        return login_refuse(l, REFUSED_PASSWORD_MISSING);
    q = mem_zalloc(sizeof(*q));
    q->of = d;
    q->login = l;
    q->request.home = l->home;
    q->request.letter.open = answered;
    q->request.remember = true;
    switch (backend_ask(d->backend, &q->request, login_placeholder, l)) {
    case BACKEND_ASKED: return VERDICT_WAIT;
    case BACKEND_ANSWERED:
        v = judge(d, l, q->request.rows);
        backend_request_fini(&q->request);
        break;
    case BACKEND_BUSY: v = login_refuse(l, REFUSED_TOO_MANY_WAITING); break;
    }
    free(q);
    return v;
}

/* ---- life ---- */

static void database_close(void *state)
{
    struct database *d = state;

    backend_close(d->backend);
    free(d);
}

static enum status database_open(const struct authn_place *place, void **state, char *error, size_t error_size)
{
    const struct conf_authenticator *conf = place->self;
    struct backend_options           o = BACKEND_OPTIONS(conf, conf->backend);
    struct database                 *d = mem_zalloc(sizeof(*d));
    enum status                      st = ST_UNSUPPORTED;

    d->conf = conf;
    if (conf->backend == CONF_BACKEND_LDAP) {
        o.bind_password = directory_bind_password(conf);
        o.wants_groups = true;
    }
    if (password_hash_is_available(&conf->password_hash_algorithm))
        st = backend_open(&o, place->conf, &d->backend, error, error_size);
    else
        (void)snprintf(error, error_size, "this OpenSSL does not have the digest of password_hash_algorithm");
    if (st != ST_OK) {
        database_close(d);
        return st;
    }
    *state = d;
    return ST_OK;
}

static bool database_is_healthy(void *state)
{
    return backend_is_healthy(((struct database *)state)->backend);
}

static void database_tick(void *state)
{
    backend_tick(((struct database *)state)->backend);
}

const struct authn_ops authn_database = { .open = database_open,
                                          .check = database_check,
                                          .close = database_close,
                                          .is_healthy = database_is_healthy,
                                          .tick = database_tick };
