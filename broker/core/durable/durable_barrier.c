/* durable_barrier.c - the durable core's part of the test barrier (broker/admin/test_controls.h). */
#include <semaphore.h>

#include "broker/core/broker.h"
#include "broker/core/durable/durable_parts.h"
#include "broker/core/durable/feed/feed_reader.h"
#include "broker/core/durable/feed/log_feed.h"
#include "broker/core/durable/session/progress_steps.h"
#include "broker/core/worker.h"

#if MAINSPRING_TEST_CONTROLS

void durable_barrier_flush(struct worker *w)
{
    if (w->durable)
        progress_steps_flush(w->durable->progress);
}

/* A proposal is answered when it is applied here, and with it every entry that any node committed before. */
void durable_barrier_catch_up(struct worker *w)
{
    const struct durable *d = w->broker->durable;

    if (!d || !d->membership)
        return;
    for (uint16_t shard = 0; shard < d->placement.shards; shard++) {
        struct durable_request *r = durable_request_new(shard, NULL);

        clock_put(durable_command(r));
        durable_propose(w, r);
    }
}

struct marker {
    struct letter letter;
    sem_t         handled;
};

static void handle_marker(struct letter *l, void *owner)
{
    (void)owner;
    (void)sem_post(&CONTAINER_OF(l, struct marker, letter)->handled);
}

/* reader NULL: the state thread. */
static void pass_thread(struct durable *d, struct feed_reader *reader)
{
    struct marker m = { .letter.open = handle_marker };

    (void)sem_init(&m.handled, 0, 0);
    if (reader)
        feed_reader_post(reader, &m.letter);
    else
        durable_post_state(d, &m.letter);
    while (sem_wait(&m.handled) != 0)
        continue;
    (void)sem_destroy(&m.handled);
}

void durable_barrier_pass_readers(struct durable *d)
{
    pass_thread(d, NULL);
    pass_thread(d, log_feed_disk(d->feed));
    if (d->retained_reader)
        pass_thread(d, d->retained_reader);
    pass_thread(d, NULL);
}

#endif
