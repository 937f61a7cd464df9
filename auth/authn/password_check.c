/* password_check.c - at once, from memory, or on another thread. */
#include "auth/authn/password_check.h"

#include <openssl/crypto.h>
#include <stdlib.h>

#include "auth/authn/password_hash.h"
#include "auth/authn/user_hashes.h"
#include "auth/services.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/metrics.h"
#include "broker/lib/base/pack.h"

enum { HASH_WAIT_MS = 10000 };    /* a client that waited so long for a thread is told that we are busy */

struct slow_check {
    struct job                job;
    struct auth_login        *login;
    struct user_hashes        how;
    struct reply_key          key;
    bool                      remember;
    bool                      in_vain;
    bool                      matches;
    struct view               password, hash, salt;    /* into text */
    size_t                    len;
    char                      text[];
};

static void hash_in_vain(const struct slow_check *s)
{
    struct buffer hash, salt;
    enum status   st;

    buffer_init(&hash);
    buffer_init(&salt);
    st = password_hash_make(&s->how.items[0], s->password, &hash, &salt);
    (void)st;    /* what fails at once fails at once with a hash to compare as well */
    buffer_fini(&hash);
    buffer_fini(&salt);
}

static void run(struct job *j)
{
    struct slow_check *s = CONTAINER_OF(j, struct slow_check, job);

    if (s->in_vain)
        hash_in_vain(s);
    for (size_t i = 0; !s->in_vain && !s->matches && i < s->how.count; i++)
        s->matches = password_matches(&s->how.items[i], s->password, s->hash, s->salt);
}

static void slow_check_free(struct slow_check *s)
{
    OPENSSL_cleanse(s->text, s->len);
    free(s);
}

static void finished(struct letter *letter, void *worker)
{
    struct slow_check  *s = CONTAINER_OF(letter, struct slow_check, job.letter);
    struct auth_login  *l = s->login;
    struct reply_cache *cache = services_cache();
    bool                in_vain = s->in_vain;
    enum verdict        v = VERDICT_ACCEPT;

    (void)worker;
    metric_add(METRIC_AUTHENTICATION_SLOW_HASHES, !s->job.expired);
    if (s->job.expired)
        v = login_refuse(l, REFUSED_TOO_MANY_WAITING);
    else if (!s->matches && !in_vain)
        v = login_refuse(l, REFUSED_BAD_PASSWORD);
    else if (s->remember && cache)
        reply_cache_put(cache, &s->key, clock_monotonic_ms(), VIEW_NONE);
    slow_check_free(s);
    if (in_vain)
        login_end(l);
    else
        login_resume(l, v);
}

/* True: the same password was right a while ago. */
static bool is_remembered(const struct reply_key *key)
{
    struct buffer nothing;
    bool          found;

    buffer_init(&nothing);
    found = reply_cache_get(services_cache(), key, clock_monotonic_ms(), &nothing);
    buffer_fini(&nothing);
    return found;
}

static struct slow_check *slow_check_new(struct auth_login *l, const struct user_hashes *how, struct view hash,
                                         struct view salt)
{
    size_t             len = l->password.len + hash.len + salt.len;
    struct slow_check *s = mem_zalloc(sizeof(*s) + len);
    char              *at = s->text;

    s->job.home = l->home;
    s->job.run = run;
    s->job.letter.open = finished;
    s->job.deadline_ms = clock_monotonic_ms() + HASH_WAIT_MS;
    s->login = l;
    s->how = *how;
    s->len = len;
    s->password = pack_view(&at, l->password);
    s->hash = pack_view(&at, hash);
    s->salt = pack_view(&at, salt);
    return s;
}

static enum verdict post(struct slow_check *s)
{
    struct auth_login *l = s->login;

    if (services_hash(&s->job))
        return VERDICT_WAIT;
    slow_check_free(s);
    return login_refuse(l, REFUSED_TOO_MANY_WAITING);
}

static enum verdict check_elsewhere(struct auth_login *l, const struct user_hashes *how, struct view hash,
                                    struct view salt)
{
    struct slow_check *s = slow_check_new(l, how, hash, salt);

    if (services_cache()) {
        s->remember = true;
        s->key = reply_key_of(services_cache(), (struct view[]){ VIEW("hash"), s->password, s->hash, s->salt }, 4);
        if (is_remembered(&s->key)) {
            slow_check_free(s);
            return VERDICT_ACCEPT;
        }
    }
    l->refusal_hash = NULL;
    return post(s);
}

enum verdict password_hash_in_vain(struct auth_login *l)
{
    struct slow_check *s = slow_check_new(l, &(struct user_hashes){ { *l->refusal_hash }, 1 }, VIEW_NONE, VIEW_NONE);

    s->in_vain = true;
    return post(s);
}

enum verdict password_check(struct auth_login *l, const struct conf_password_hash *how, struct view hash,
                            struct view salt)
{
    return password_check_any(l, how, 1, hash, salt);
}

enum verdict password_check_any(struct auth_login *l, const struct conf_password_hash *how, size_t count,
                                struct view hash, struct view salt)
{
    struct user_hashes slow = { .count = 0 };

    assert(count <= USER_HASHES_MAX);
    if (hash.len == 0)
        return login_refuse(l, REFUSED_NO_HASH_STORED);
    for (size_t i = 0; i < count; i++) {
        if (password_hash_is_slow(&how[i]))
            slow.items[slow.count++] = how[i];
        else if (password_matches(&how[i], l->password, hash, salt))
            return VERDICT_ACCEPT;
    }
    return slow.count > 0 ? check_elsewhere(l, &slow, hash, salt) : login_refuse(l, REFUSED_BAD_PASSWORD);
}
