/* rows_checkpoint.c - see rows_checkpoint.h. */
#include "storage/state/rows_checkpoint.h"

#include "storage/state/rows.h"
#include "storage/state/state_store.h"

static void finish(struct checkpoint *job)
{
    struct rows_checkpoint *c = CONTAINER_OF(job, struct rows_checkpoint, _job);

    rows_drop_frozen(job->rows);
    c->index = job->image.index;
    c->running = false;
    c->_done(c->_arg);
}

void rows_checkpoint_start(struct rows_checkpoint *c, struct state_store *store, struct rows *rows,
                           const struct state_image *image, struct mailbox *reply, void (*done)(void *arg), void *arg)
{
    assert(!c->running);
    rows_freeze(rows);
    c->running = true;
    c->_done = done;
    c->_arg = arg;
    c->_job = (struct checkpoint){ .rows = rows, .image = *image, .reply = reply, .done = finish };
    state_store_checkpoint(store, &c->_job);
}
