/* arrival_order.c - see arrival_order.h. */
#include "broker/core/durable/feed/arrival_order.h"

#include <pthread.h>
#include <stdlib.h>

#include "broker/core/durable/feed/log_channel_parts.h"
#include "broker/lib/base/mem.h"
#include "storage/shard/command.h"

struct unapplied_batch {
    uint64_t lowest;    /* of the stamps of its worker in its round */
    uint64_t newest;    /* of its own stamps */
    uint16_t shard;
};

struct arrival_order {
    pthread_mutex_t lock;         /* guards all below */
    uint64_t        newest;       /* stamp */
    struct buffer   unapplied;    /* struct unapplied_batch, by `lowest` */
};

struct arrival_order *arrival_order_new(void)
{
    struct arrival_order *o = mem_zalloc(sizeof(*o));

    (void)pthread_mutex_init(&o->lock, NULL);
    return o;
}

void arrival_order_free(struct arrival_order *o)
{
    if (!o)
        return;
    (void)pthread_mutex_destroy(&o->lock);
    buffer_fini(&o->unapplied);
    free(o);
}

/* Returns the newest stamp of the batch; 0: it has none. */
static uint64_t stamp_batch(struct batch *b, uint64_t base)
{
    char    *end = b->request.commands.data + b->request.commands.end - b->bytes;
    uint64_t stamp = 0;

    for (unsigned i = 0; i < b->count; i++) {
        end += b->items[i].len;
        if (b->items[i].number == 0)
            continue;
        assert(base + b->items[i].number > stamp);
        stamp = base + b->items[i].number;
        stored_message_restamp(end, stamp);
    }
    return stamp;
}

void arrival_order_stamp(struct arrival_order *o, struct proposal *round, uint64_t now_ns)
{
    const struct mailbox *worker = NULL;
    uint64_t              base = 0;

    (void)pthread_mutex_lock(&o->lock);
    for (struct proposal *p = round; p; p = p->next) {
        struct unapplied_batch entry = { .shard = p->group };

        if (p->reply_to != worker)
            base = max_u64(o->newest, now_ns);
        worker = p->reply_to;
        entry.lowest = base + 1;
        entry.newest = stamp_batch(CONTAINER_OF(p, struct batch, request.proposal), base);
        o->newest = max_u64(o->newest, entry.newest);
        if (entry.newest > 0)
            buffer_append(&o->unapplied, &entry, sizeof(entry));
    }
    (void)pthread_mutex_unlock(&o->lock);
}

uint64_t arrival_order_horizon(struct arrival_order *o, applied_stamp_fn *applied, const void *arg, uint64_t now_ns)
{
    uint64_t horizon = NO_HORIZON;

    (void)pthread_mutex_lock(&o->lock);
    while (horizon == NO_HORIZON && buffer_len(&o->unapplied) > 0) {
        struct unapplied_batch oldest;
        bool                   is_overdue;

        memcpy(&oldest, buffer_view(&o->unapplied).p, sizeof(oldest));
        is_overdue = now_ns >= oldest.lowest + ARRIVAL_WAIT_MS * STAMPS_PER_MS;
        if (is_overdue || applied(arg, oldest.shard) >= oldest.newest)
            buffer_consume(&o->unapplied, sizeof(oldest));
        else
            horizon = oldest.lowest;
    }
    (void)pthread_mutex_unlock(&o->lock);
    return horizon;
}
