/* reply_cache.c - a table, and a list in the order of age. */
#include "auth/reply_cache.h"

#include <openssl/crypto.h>
#include <openssl/evp.h>
#include <openssl/hmac.h>
#include <openssl/rand.h>
#include <pthread.h>
#include <stdlib.h>

#include "broker/lib/base/list.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/table.h"

enum { TOO_OLD_AT_ONCE = 8 };    /* of those that go when one comes: after a quiet hour a million may be too old */

struct reply {
    struct table_item item;
    struct node       link;    /* reply_cache.by_age */
    struct reply_key  key;
    uint64_t          made_ms;
    size_t            len;
    char              answer[];
};

struct reply_cache {
    pthread_mutex_t lock;
    struct table    replies;    /* all of these under lock */
    struct list     by_age;     /* the oldest first */
    size_t          bytes;
    uint64_t        ttl_ms;
    size_t          max_count, max_bytes;
    uint64_t        hits, misses, inserts;
    uint8_t         secret[32];
};

struct reply_cache *reply_cache_new(void)
{
    struct reply_cache *c = mem_zalloc(sizeof(*c));

    (void)pthread_mutex_init(&c->lock, NULL);
    list_init(&c->by_age);
    if (RAND_bytes(c->secret, sizeof(c->secret)) != 1)
        abort();    /* no random numbers, no TLS either */
    return c;
}

static void wipe(struct reply *r)
{
    OPENSSL_cleanse(r, sizeof(*r) + r->len);    /* a hash may be in it */
    free(r);
}

static void wipe_item(struct table_item *item)
{
    wipe(CONTAINER_OF(item, struct reply, item));
}

static void drop(struct reply_cache *c, struct reply *r)
{
    table_remove(&c->replies, &r->item);
    list_remove(&r->link);
    c->bytes -= sizeof(*r) + r->len;
    wipe(r);
}

static struct reply *oldest(struct reply_cache *c)
{
    return list_empty(&c->by_age) ? NULL : CONTAINER_OF(list_first(&c->by_age), struct reply, link);
}

static bool is_too_full(const struct reply_cache *c)
{
    return c->replies.count > c->max_count || c->bytes > c->max_bytes;
}

void reply_cache_free(struct reply_cache *c)
{
    if (!c)
        return;
    reply_cache_clear(c);
    (void)pthread_mutex_destroy(&c->lock);
    OPENSSL_cleanse(c->secret, sizeof(c->secret));
    free(c);
}

void reply_cache_limit(struct reply_cache *c, uint64_t ttl_ms, size_t max_count, size_t max_bytes)
{
    bool too_full;

    (void)pthread_mutex_lock(&c->lock);
    c->ttl_ms = ttl_ms;
    c->max_count = max_count;
    c->max_bytes = max_bytes;
    too_full = is_too_full(c);
    (void)pthread_mutex_unlock(&c->lock);
    if (too_full)
        reply_cache_clear(c);
}

struct reply_key reply_key_of(const struct reply_cache *c, const struct view *parts, size_t count)
{
    struct buffer    all;
    struct reply_key key;
    unsigned         len = sizeof(key.bytes);

    buffer_init(&all);
    for (size_t i = 0; i < count; i++) {
        uint64_t part_len = parts[i].len;

        buffer_append(&all, &part_len, sizeof(part_len));
        buffer_append_view(&all, parts[i]);
    }
    if (!HMAC(EVP_sha256(), c->secret, sizeof(c->secret), (const unsigned char *)buffer_view(&all).p, buffer_len(&all),
              key.bytes, &len))
        abort();    /* only without memory */
    OPENSSL_cleanse(all.data, all.capacity);
    buffer_fini(&all);
    return key;
}

static uint64_t hash_of(const struct reply_key *key)
{
    uint64_t hash;

    memcpy(&hash, key->bytes, sizeof(hash));    /* a digest is as good as any hash */
    return hash;
}

static bool has_key(const struct table_item *item, const void *key)
{
    return memcmp(&CONTAINER_OF(item, struct reply, item)->key, key, sizeof(struct reply_key)) == 0;
}

static struct reply *find(const struct reply_cache *c, const struct reply_key *key)
{
    struct table_item *item = table_find(&c->replies, hash_of(key), has_key, key);

    return item ? CONTAINER_OF(item, struct reply, item) : NULL;
}

bool reply_cache_get(struct reply_cache *c, const struct reply_key *key, uint64_t now_ms, struct buffer *out)
{
    struct reply *r;
    bool          found;

    (void)pthread_mutex_lock(&c->lock);
    r = find(c, key);
    found = r && now_ms < r->made_ms + c->ttl_ms;
    c->hits += found;
    c->misses += !found;
    if (found)
        buffer_append(out, r->answer, r->len);
    (void)pthread_mutex_unlock(&c->lock);
    return found;
}

void reply_cache_put(struct reply_cache *c, const struct reply_key *key, uint64_t now_ms, struct view answer)
{
    struct reply *r = mem_alloc(sizeof(*r) + answer.len);
    struct reply *old;

    r->key = *key;
    r->made_ms = now_ms;
    r->len = answer.len;
    if (answer.len)
        memcpy(r->answer, answer.p, answer.len);
    (void)pthread_mutex_lock(&c->lock);
    old = find(c, key);
    if (old)
        drop(c, old);
    table_add(&c->replies, &r->item, hash_of(key));
    list_push_back(&c->by_age, &r->link);
    c->bytes += sizeof(*r) + r->len;
    c->inserts++;
    for (unsigned i = 0; i < TOO_OLD_AT_ONCE && (old = oldest(c)) != NULL && now_ms >= old->made_ms + c->ttl_ms; i++)
        drop(c, old);
    while (is_too_full(c))
        drop(c, oldest(c));
    (void)pthread_mutex_unlock(&c->lock);
}

struct reply_cache_counts reply_cache_counts(struct reply_cache *c)
{
    struct reply_cache_counts n;

    (void)pthread_mutex_lock(&c->lock);
    n = (struct reply_cache_counts){ c->replies.count, c->bytes, c->hits, c->misses, c->inserts };
    (void)pthread_mutex_unlock(&c->lock);
    return n;
}

void reply_cache_clear(struct reply_cache *c)
{
    struct table gone;

    (void)pthread_mutex_lock(&c->lock);
    gone = c->replies;
    c->replies = (struct table){ 0 };
    list_init(&c->by_age);
    c->bytes = 0;
    (void)pthread_mutex_unlock(&c->lock);
    table_drain(&gone, wipe_item);    /* a million of them take a while */
}
