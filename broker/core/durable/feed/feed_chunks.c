/* feed_chunks.c - a few chunks, the oldest replaced first. */
#include "broker/core/durable/feed/feed_chunks.h"

#include <stdlib.h>

#include "broker/lib/base/mem.h"
#include "broker/lib/mqtt/message.h"

enum { CHUNKS = 16 };

struct chunk {
    uint64_t             fid;
    uint64_t             first;        /* the oldest that is kept from here on is messages[0] */
    uint64_t             qos0_gone;    /* a limit has taken QoS 0 up to here: once it takes more, this is out of date */
    struct feed_message *messages;
    unsigned             count;        /* 0: none */
    uint16_t             shard;
};

struct feed_chunks {
    struct chunk chunks[CHUNKS];
    unsigned     oldest;
};

struct feed_chunks *feed_chunks_new(void)
{
    return mem_zalloc(sizeof(struct feed_chunks));
}

static void chunk_clear(struct chunk *k)
{
    for (unsigned i = 0; i < k->count; i++)
        message_unref(k->messages[i].message);
    free(k->messages);
    *k = (struct chunk){ 0 };
}

void feed_chunks_free(struct feed_chunks *c)
{
    if (!c)
        return;
    for (unsigned i = 0; i < CHUNKS; i++)
        chunk_clear(&c->chunks[i]);
    free(c);
}

void feed_chunks_keep(struct feed_chunks *c, const struct feed_read *r)
{
    struct chunk *k = &c->chunks[c->oldest];

    if (r->count == 0)
        return;
    c->oldest = (c->oldest + 1) % CHUNKS;
    chunk_clear(k);
    *k = (struct chunk){ .fid = r->fid,
                         .first = r->first,
                         .qos0_gone = r->_on_disk.qos0_gone,
                         .messages = mem_alloc(r->count * sizeof(*k->messages)),
                         .count = r->count,
                         .shard = r->shard };
    for (unsigned i = 0; i < r->count; i++) {
        k->messages[i] = r->messages[i];
        (void)message_ref(k->messages[i].message);
    }
}

static bool has(const struct chunk *k, const struct feed_read *r)
{
    return k->count && k->fid == r->fid && k->shard == r->shard && k->qos0_gone == r->_on_disk.qos0_gone &&
           k->first <= r->first && r->first <= k->messages[k->count - 1].n;
}

uint64_t feed_chunks_go(const struct feed_chunks *c, const struct feed_read *r, shard_read_fn *fn, void *arg)
{
    const struct chunk *k = c->chunks;
    uint64_t            next = r->first;

    while (k < c->chunks + CHUNKS && !has(k, r))
        k++;
    if (k == c->chunks + CHUNKS)
        return next;
    for (unsigned i = 0; i < k->count; i++) {
        const struct feed_message *m = &k->messages[i];

        if (m->n < r->first)
            continue;
        next = m->n + 1;
        if (!fn(arg, m->n, m->message, m->time_ms))
            break;
    }
    return next;
}
