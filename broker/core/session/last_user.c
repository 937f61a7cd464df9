/* last_user.c - see last_user.h. */
#include "broker/core/session/last_user.h"

#include <pthread.h>
#include <stdlib.h>

#include "auth/client_info.h"
#include "broker/core/protocol/connection.h"
#include "broker/core/session/session.h"
#include "broker/core/worker.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/table.h"
#include "conf/settings/conf.h"

struct last_user {
    struct table_item     item;    /* first */
    const struct session *session;
    uint64_t              login;
    size_t                name_len;
    char                  name[];
};

/* One table for all workers, because a session can move between them. */
static struct table    users;
static pthread_mutex_t users_lock = PTHREAD_MUTEX_INITIALIZER;
static atomic_size_t   user_count;

static uint64_t hash_of_session(const struct session *s)
{
    uintptr_t address = (uintptr_t)s;

    return hash_view((struct view){ (const char *)&address, sizeof(address) });
}

static bool is_of_session(const struct table_item *item, const void *session)
{
    return ((const struct last_user *)item)->session == session;
}

/* With the lock held. */
static struct last_user *find_user(const struct session *s)
{
    return (struct last_user *)table_find(&users, hash_of_session(s), is_of_session, s);
}

static struct view proved_name(const struct client_info *client)
{
    return client && client->has_username && !client_info_name_is_unproved(client) ? client->username : VIEW_NONE;
}

static uint64_t add_to_digest(uint64_t digest, struct view text)
{
    return hash_bytes_seeded(text.len > 0 ? text.p : "", text.len, digest);
}

uint64_t unproved_login_digest(const struct client_info *client)
{
    uint64_t digest;

    if (proved_name(client).len > 0 || client->is_partial || client_info_attrs(client) || client_info_acl(client))
        return 0;
    digest = hash_bytes_seeded(&client->peer_host, sizeof(client->peer_host), hash_seed + client->superuser);
    return add_to_digest(add_to_digest(digest, view_of(client->listener)), client->username) | 1;
}

void last_user_keep(const struct session *s, const struct client_info *client)
{
    struct view       name = proved_name(client);
    bool              is_checked = client && s->worker->conf->authorization.recheck_sessions;
    uint64_t          login = is_checked && !s->durable ? unproved_login_digest(client) : 0;
    struct last_user *user;

    if (s->durable || (name.len == 0 && login == 0))
        return;
    user = mem_alloc(sizeof(*user) + name.len);
    user->session = s;
    user->name_len = name.len;
    user->login = login;
    if (name.len > 0)
        memcpy(user->name, name.p, name.len);
    (void)pthread_mutex_lock(&users_lock);
    assert(!find_user(s));
    table_add(&users, &user->item, hash_of_session(s));
    atomic_store(&user_count, users.count);
    (void)pthread_mutex_unlock(&users_lock);
}

void last_user_forget(const struct session *s)
{
    bool              was_parked = s->detached_ms != 0;
    struct last_user *user;

    if (!was_parked || atomic_load(&user_count) == 0)
        return;
    (void)pthread_mutex_lock(&users_lock);
    user = find_user(s);
    if (user)
        table_remove(&users, &user->item);
    atomic_store(&user_count, users.count);
    (void)pthread_mutex_unlock(&users_lock);
    free(user);
}

struct view last_user_name(const struct session *s)
{
    const struct last_user *user;

    if (s->connection)
        return proved_name(s->connection->client);
    (void)pthread_mutex_lock(&users_lock);
    user = find_user(s);
    (void)pthread_mutex_unlock(&users_lock);
    return user ? (struct view){ user->name, user->name_len } : VIEW_NONE;
}

uint64_t last_user_login(const struct session *s)
{
    const struct last_user *user;

    if (s->connection)
        return unproved_login_digest(s->connection->client);
    (void)pthread_mutex_lock(&users_lock);
    user = find_user(s);
    (void)pthread_mutex_unlock(&users_lock);
    return user ? user->login : 0;
}
