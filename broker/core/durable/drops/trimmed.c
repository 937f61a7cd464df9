/* trimmed.c - see trimmed.h. */
#include "broker/core/durable/drops/trimmed.h"

#include <pthread.h>
#include <stdlib.h>

#include "broker/lib/base/clock.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/mqtt/message.h"
#include "storage/shard/placement.h"
#include "storage/shard/shard.h"

enum { SLOTS = 4096, BYTES_MAX = 16 * MIB, KEEP_MS = 60000, READ_MESSAGES = 256, READ_BYTES_MAX = 64 * KIB };

struct slot {
    struct message *message; /* NULL: free */
    uint64_t        fid, n, until_ms;
    uint16_t        shard;
};

struct trimmed {
    pthread_mutex_t    lock;
    struct slot *slots GUARDED_BY(lock); /* [SLOTS]; NULL while the cache is empty */
    size_t bytes       GUARDED_BY(lock);
};

static size_t place_of(uint16_t shard, uint64_t fid, uint64_t n)
{
    return (size_t)((filter_key_hash(shard, fid) + n) % SLOTS);
}

static size_t size_of(const struct message *m)
{
    return m ? sizeof(*m) + m->topic_len + m->props_len + m->payload_len : 0;
}

static struct message *stand_in(struct view topic, uint8_t qos)
{
    return message_new(
        &(struct message_parts){ .topic = topic, .payload = VIEW(""), .qos = qos, .now_ms = clock_monotonic_ms() });
}

struct message *message_for_event(struct message *m)
{
    return m->flags & MESSAGE_IN_PARTS ? stand_in(message_topic(m), m->qos) : message_ref(m);
}

struct trimmed *trimmed_new(void)
{
    struct trimmed *t = mem_zalloc(sizeof(*t));

    (void)pthread_mutex_init(&t->lock, NULL);
    return t;
}

static void forget_until(struct trimmed *t, uint64_t now_ms)
{
    (void)pthread_mutex_lock(&t->lock);
    for (size_t i = 0; t->slots && i < SLOTS; i++) {
        struct slot *slot = &t->slots[i];

        if (slot->until_ms > now_ms)
            continue;
        t->bytes -= size_of(slot->message);
        message_unref(slot->message);
        slot->message = NULL;
    }
    if (t->bytes == 0) {
        free(t->slots);
        t->slots = NULL;
    }
    (void)pthread_mutex_unlock(&t->lock);
}

void trimmed_tick(struct trimmed *t)
{
    forget_until(t, clock_monotonic_ms());
}

void trimmed_free(struct trimmed *t)
{
    if (!t)
        return;
    forget_until(t, UINT64_MAX);
    (void)pthread_mutex_destroy(&t->lock);
    free(t);
}

struct reading {
    struct trimmed *cache;
    uint64_t        fid, last;
    uint16_t        shard;
};

static bool keep_message(void *arg, uint64_t n, struct message *m, uint64_t deadline_ms)
{
    const struct reading *r = arg;
    struct trimmed       *t = r->cache;
    struct slot          *slot;

    (void)deadline_ms;
    if (n > r->last)
        return false;
    m = message_for_event(m);
    (void)pthread_mutex_lock(&t->lock);
    if (!t->slots)
        t->slots = mem_zalloc(SLOTS * sizeof(*t->slots));
    slot = &t->slots[place_of(r->shard, r->fid, n)];
    if (t->bytes - size_of(slot->message) + size_of(m) <= BYTES_MAX) {
        struct message *replaced = slot->message;

        t->bytes = t->bytes - size_of(replaced) + size_of(m);
        *slot = (struct slot){ m, r->fid, n, clock_monotonic_ms() + KEEP_MS, r->shard };
        m = replaced;
    }
    (void)pthread_mutex_unlock(&t->lock);
    message_unref(m);
    return n < r->last;
}

void trimmed_keep(struct trimmed *t, struct shard *s, uint64_t fid, uint64_t from, uint64_t to)
{
    struct reading r = { t, fid, min_u64(to, from + READ_MESSAGES - 1), shard_group(s) };

    (void)shard_read(s, fid, from, READ_BYTES_MAX, keep_message, &r);
}

struct message *trimmed_message(struct trimmed *t, uint16_t shard, uint64_t fid, uint64_t n, struct view filter)
{
    struct message *m = NULL;

    (void)pthread_mutex_lock(&t->lock);
    if (t->slots) {
        const struct slot *slot = &t->slots[place_of(shard, fid, n)];

        if (slot->message && slot->shard == shard && slot->fid == fid && slot->n == n)
            m = message_ref(slot->message);
    }
    (void)pthread_mutex_unlock(&t->lock);
    return m ? m : stand_in(filter, 1);
}
