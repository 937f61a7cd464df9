/* scram_seek.c - see scram_parts.h. */
#include <openssl/crypto.h>
#include <stdlib.h>

#include "auth/authn/scram_parts.h"
#include "auth/services.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/log.h"

enum { KEYS_WAIT_MS = 10000 };

static void found(struct scram_exchange *x, enum auth_refusal refusal)
{
    x->search = NULL;
    x->refusal = refusal;
    x->state = SCRAM_FOUND;
    x->waiter.again(x->waiter.arg);
}

/* ---- keys out of a password: as many rounds of a digest as iteration_count says ---- */

struct making {
    struct scram_search search;
    struct job          job;
    const EVP_MD       *md;
    struct scram_user   user;
    size_t              len;
    char                password[];
};

/* Thread: one for hashes. */
static void make_keys(struct job *j)
{
    struct making *m = CONTAINER_OF(j, struct making, job);

    m->user.is_known = scram_keys_make(m->md, (struct view){ m->password, m->len },
                                       (struct view){ (char *)m->user.salt, m->user.salt_len }, m->user.iterations,
                                       &m->user.keys);
}

static void making_free(struct making *m)
{
    OPENSSL_cleanse(m, sizeof(*m) + m->len);
    free(m);
}

static void keys_made(struct letter *l, void *worker)
{
    struct making         *m = CONTAINER_OF(l, struct making, job.letter);
    struct scram_exchange *x = m->search.exchange;
    bool                   expired = m->job.expired;

    (void)worker;
    if (x && !expired) {
        x->user = m->user;
        if (x->user.is_known)
            scram_keep_keys(x->of, buffer_view(&x->name), &x->user);
    }
    making_free(m);
    if (x)
        found(x, expired ? REFUSED_TOO_MANY_WAITING : REFUSED_NOT);
}

bool scram_seek_password(struct scram_exchange *x, struct view password)
{
    struct making *m = mem_zalloc(sizeof(*m) + password.len);

    m->search.exchange = x;
    m->md = x->of->md;
    m->user = x->user;
    m->len = password.len;
    if (password.len)
        memcpy(m->password, password.p, password.len);
    m->job.home = x->waiter.home;
    m->job.run = make_keys;
    m->job.letter.open = keys_made;
    m->job.deadline_ms = clock_monotonic_ms() + KEYS_WAIT_MS;
    if (!services_hash(&m->job)) {
        making_free(m);
        return false;
    }
    x->search = &m->search;
    return true;
}

/* ---- keys from a server: {"stored_key": HEX, "server_key": HEX, "salt": HEX, ...}, as EMQX has it ---- */

struct asking {
    struct scram_search  search;
    struct http_question http;
};

static struct view text_of(const json_t *answer, const char *key)
{
    const json_t *v = json_object_get(answer, key);

    return (struct view){ json_string_value(v), json_string_length(v) };
}

/* False: these are no keys. */
static bool read_keys(const struct scram *s, const json_t *answer, struct scram_user *u)
{
    size_t      len = (size_t)EVP_MD_get_size(s->md);
    struct view salt = text_of(answer, "salt");

    if (salt.len == 0 || salt.len / 2 > sizeof(u->salt) || !scram_from_hex(salt, u->salt, salt.len / 2) ||
        !scram_from_hex(text_of(answer, "stored_key"), u->keys.stored, len) ||
        !scram_from_hex(text_of(answer, "server_key"), u->keys.server, len))
        return false;
    u->salt_len = salt.len / 2;
    return true;
}

static enum auth_refusal judge(struct scram_exchange *x, const struct http_request *r)
{
    json_t *answer;

    if (r->st != ST_OK || http_status_is_failure(r->code)) {
        log_limited(LOG_WARN, NULL, "auth_http_failed server=%s reason=\"%s\"", http_service_origin(x->of->server),
                    r->st != ST_OK ? r->error : "it answers with an error of its own");
        return r->st == ST_AGAIN ? REFUSED_BACKEND_TIMEOUT : REFUSED_BACKEND_FAILED;
    }
    if (r->code != 200)
        return REFUSED_NOT;    /* unknown, and asked for a proof like everybody else */
    answer = http_answer_read(view_of(r->content_type), buffer_view(&r->answer));
    if (answer && read_keys(x->of, answer, &x->user)) {
        x->user.is_known = true;
        x->user.answer = answer;
        return REFUSED_NOT;
    }
    json_decref(answer);
    log_limited(LOG_WARN, NULL, "auth_http_answer_unreadable content_type=\"%s\" reason=\"no SCRAM keys in it\"",
                r->content_type);
    return REFUSED_BACKEND_FAILED;
}

static void answered(struct letter *l, void *worker)
{
    struct asking         *a = CONTAINER_OF(l, struct asking, http.request.letter);
    struct scram_exchange *x = a->search.exchange;
    enum auth_refusal      refusal = x ? judge(x, &a->http.request) : REFUSED_NOT;

    (void)worker;
    if (x && a->http.request.st != ST_CLOSED)
        http_service_note_result(x->of->server, &a->http.request);
    http_question_fini(&a->http);
    free(a);
    if (x)
        found(x, refusal);
}

/* The user name is the one that will be proved. */
static bool placeholder(void *arg, struct view name, struct buffer *out)
{
    const struct scram_exchange *x = arg;
    char                         buf[64];
    struct view                  v = buffer_view(&x->name);

    if (!view_eq_str(name, "username") && !client_info_lookup(x->client, name, buf, sizeof(buf), &v))
        return false;
    buffer_append_view(out, v);
    return true;
}

bool scram_seek_server(struct scram_exchange *x)
{
    struct asking *a = mem_zalloc(sizeof(*a));
    bool           sendable = http_question_init(&a->http, x->of->server, placeholder, x, x->waiter.home) == ST_OK;

    a->search.exchange = x;
    a->http.request.letter.open = answered;
    if (!sendable) { /* answered like a user whom the server does not know */
        a->http.request.code = 404;
        mailbox_post(x->waiter.home, &a->http.request.letter);
    } else if (!http_question_send(x->of->server, &a->http)) {
        http_question_fini(&a->http);
        free(a);
        return false;
    }
    x->search = &a->search;
    return true;
}
