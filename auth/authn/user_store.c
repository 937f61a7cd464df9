/* user_store.c - tables of users, one per chain and mechanism. */
#include "auth/authn/user_store.h"

#include <openssl/crypto.h>
#include <pthread.h>
#include <stdlib.h>

#include "broker/lib/base/hash.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/table.h"

struct row {
    struct table_item item;
    struct user       user;    /* views into text */
    size_t            len;
    char              text[];
};

struct user_store {
    struct user_store *next;
    char              *name;
    pthread_rwlock_t   lock;
    struct table       rows;    /* under lock */
};

static struct user_store *stores;    /* under stores_lock; they never go before the end */
static pthread_mutex_t    stores_lock = PTHREAD_MUTEX_INITIALIZER;

struct user_store *user_store_get(const char *name)
{
    struct user_store *s;

    (void)pthread_mutex_lock(&stores_lock);
    for (s = stores; s && strcmp(s->name, name) != 0; s = s->next)
        ;
    if (!s) {
        s = mem_zalloc(sizeof(*s));
        s->name = mem_strdup(name);
        (void)pthread_rwlock_init(&s->lock, NULL);
        s->next = stores;
        stores = s;
    }
    (void)pthread_mutex_unlock(&stores_lock);
    return s;
}

static void row_free(struct table_item *item)
{
    struct row *r = CONTAINER_OF(item, struct row, item);

    OPENSSL_cleanse(r->text, r->len);
    free(r);
}

void user_stores_free(void)
{
    while (stores) {
        struct user_store *s = stores;

        stores = s->next;
        table_drain(&s->rows, row_free);
        (void)pthread_rwlock_destroy(&s->lock);
        free(s->name);
        free(s);
    }
}

static bool has_id(const struct table_item *item, const void *id)
{
    return view_eq(CONTAINER_OF(item, struct row, item)->user.id, *(const struct view *)id);
}

static struct row *find(const struct user_store *s, struct view id)
{
    struct table_item *item = table_find(&s->rows, hash_view(id), has_id, &id);

    return item ? CONTAINER_OF(item, struct row, item) : NULL;
}

/* The same user with its strings at `to`, which has room for them. */
static struct user copy(const struct user *u, char *to)
{
    struct user  made = *u;
    struct view *strings[] = { &made.id, &made.hash, &made.salt };

    for (size_t i = 0; i < ARRAY_LEN(strings); i++) {
        if (strings[i]->len)
            memcpy(to, strings[i]->p, strings[i]->len);
        strings[i]->p = to;
        to += strings[i]->len;
    }
    return made;
}

static size_t text_len(const struct user *u)
{
    return u->id.len + u->hash.len + u->salt.len;
}

bool user_store_find(struct user_store *s, struct view id, struct buffer *text, struct user *out)
{
    const struct row *r;

    (void)pthread_rwlock_rdlock(&s->lock);
    r = find(s, id);
    if (r)
        *out = copy(&r->user, buffer_reserve(text, r->len));
    (void)pthread_rwlock_unlock(&s->lock);
    return r != NULL;
}

enum status user_store_put(struct user_store *s, const struct user *u, bool replace)
{
    struct row *r = mem_alloc(sizeof(*r) + text_len(u));
    struct row *old;

    r->len = text_len(u);
    r->user = copy(u, r->text);
    (void)pthread_rwlock_wrlock(&s->lock);
    old = find(s, u->id);
    if (old && replace)
        table_remove(&s->rows, &old->item);
    if (!old || replace)
        table_add(&s->rows, &r->item, hash_view(r->user.id));
    (void)pthread_rwlock_unlock(&s->lock);
    if (old)
        row_free(replace ? &old->item : &r->item);
    return old && !replace ? ST_EXISTS : ST_OK;
}

enum status user_store_remove(struct user_store *s, struct view id)
{
    struct row *r;

    (void)pthread_rwlock_wrlock(&s->lock);
    r = find(s, id);
    if (r)
        table_remove(&s->rows, &r->item);
    (void)pthread_rwlock_unlock(&s->lock);
    if (!r)
        return ST_NOT_FOUND;
    row_free(&r->item);
    return ST_OK;
}

void user_store_replace(struct user_store *s, struct user_store *from)
{
    struct table rows, old;

    (void)pthread_rwlock_wrlock(&from->lock);
    rows = from->rows;
    from->rows = (struct table){ 0 };
    (void)pthread_rwlock_unlock(&from->lock);
    (void)pthread_rwlock_wrlock(&s->lock);
    old = s->rows;
    s->rows = rows;
    (void)pthread_rwlock_unlock(&s->lock);
    table_drain(&old, row_free);
}

void user_store_each(struct user_store *s, void (*fn)(void *arg, struct view id, bool is_superuser), void *arg)
{
    (void)pthread_rwlock_rdlock(&s->lock);
    for (size_t i = 0; i < s->rows.bucket_count; i++) {
        for (struct table_item *item = s->rows.buckets[i]; item; item = item->next) {
            const struct row *r = CONTAINER_OF(item, struct row, item);

            fn(arg, r->user.id, r->user.is_superuser);
        }
    }
    (void)pthread_rwlock_unlock(&s->lock);
}

size_t user_store_count(struct user_store *s)
{
    size_t count;

    (void)pthread_rwlock_rdlock(&s->lock);
    count = s->rows.count;
    (void)pthread_rwlock_unlock(&s->lock);
    return count;
}
