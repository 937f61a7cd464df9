/* key_gaps.c - see key_gaps.h. */
#include "storage/state/key_gaps.h"

#include <pthread.h>
#include <stdlib.h>

#include "broker/lib/base/hash.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/table.h"

enum { CACHE_MAX_BYTES = MIB };

struct gap {
    struct table_item item;
    struct gap       *older;
    size_t            key_len, next_len;
    char              keys[];
};

static pthread_mutex_t        lock = PTHREAD_MUTEX_INITIALIZER;
static const struct state_db *owner GUARDED_BY(lock);
static uint64_t               current_version GUARDED_BY(lock) = 1;
static struct table           by_key GUARDED_BY(lock);
static struct gap            *newest GUARDED_BY(lock);
static size_t                 used_bytes GUARDED_BY(lock);

static bool starts_at(const struct table_item *item, const void *key)
{
    const struct gap *gap = CONTAINER_OF(item, const struct gap, item);

    return view_eq((struct view){ gap->keys, gap->key_len }, *(const struct view *)key);
}

void key_gaps_reset(const struct state_db *db)
{
    (void)pthread_mutex_lock(&lock);
    while (newest) {
        struct gap *gap = newest;

        newest = gap->older;
        table_remove(&by_key, &gap->item);
        free(gap);
    }
    used_bytes = 0;
    owner = db;
    current_version++;
    (void)pthread_mutex_unlock(&lock);
}

uint64_t key_gaps_version(const struct state_db *db)
{
    uint64_t version;

    (void)pthread_mutex_lock(&lock);
    version = db == owner ? current_version : 0;
    (void)pthread_mutex_unlock(&lock);
    return version;
}

void key_gaps_add(uint64_t version, struct view key, struct view next)
{
    size_t bytes = sizeof(struct gap) + key.len + next.len;

    (void)pthread_mutex_lock(&lock);
    if (version == current_version && used_bytes + bytes <= CACHE_MAX_BYTES &&
        !table_find(&by_key, hash_view(key), starts_at, &key)) {
        struct gap *gap = mem_alloc(bytes);

        *gap = (struct gap){ .older = newest, .key_len = key.len, .next_len = next.len };
        memcpy(gap->keys, key.p, key.len);
        memcpy(gap->keys + key.len, next.p, next.len);
        table_add(&by_key, &gap->item, hash_view(key));
        newest = gap;
        used_bytes += bytes;
    }
    (void)pthread_mutex_unlock(&lock);
}

bool key_gaps_advance(uint64_t version, struct buffer *key)
{
    struct view              from = buffer_view(key);
    const struct table_item *found;

    (void)pthread_mutex_lock(&lock);
    found = version == current_version ? table_find(&by_key, hash_view(from), starts_at, &from) : NULL;
    if (found) {
        const struct gap *gap = CONTAINER_OF(found, const struct gap, item);

        buffer_clear(key);
        buffer_append(key, gap->keys + gap->key_len, gap->next_len);
    }
    (void)pthread_mutex_unlock(&lock);
    return found != NULL;
}
