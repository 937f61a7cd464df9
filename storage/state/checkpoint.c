/* checkpoint.c - the steps from a frozen layer to an image on disk. */
#include "storage/state/checkpoint.h"

#include "storage/state/rows.h"
#include "storage/state/state_db.h"
#include "storage/state/state_image.h"

static void write_bodies(struct checkpoint *c)
{
    struct body_writer *w;
    struct body_place   body;
    struct blob_place   part;
    struct view         bytes;

    if (c->generation == 0)
        return;
    w = body_writer_new(c->_db, rows_shard(c->rows), c->generation);
    while (c->next_body && c->next_body(c, &body, &bytes))
        body_writer_put(w, body, bytes);
    while (c->next_blob && c->next_blob(c, &part, &bytes))
        body_writer_put_blob(w, part, bytes);
    c->bodies_bytes = body_writer_finish(w);
}

static void write_batch(struct checkpoint *c)
{
    struct state_batch *batch = c->_db->ops->batch_new(c->_db);

    rows_write_frozen(c->rows, batch);
    state_image_put(c->_db, batch, rows_shard(c->rows), &c->image);
    if (c->generation > 0)
        state_generation_put(c->_db, batch, c->generation);
    c->_db->ops->write(c->_db, batch);
}

static void reclaim(struct checkpoint *c)
{
    for (size_t i = 0; i < c->dead_generation_count; i++)
        body_drop_generation(c->_db, c->dead_generations[i]);
    for (size_t i = 0; i < c->dead_blob_count; i++)
        body_drop_blob(c->_db, rows_shard(c->rows), c->dead_blobs[i]);
}

bool checkpoint_advance(struct checkpoint *c)
{
    switch (c->_step) {
    case CHECKPOINT_BODIES:
        write_bodies(c);
        break;
    case CHECKPOINT_BATCH:
        write_batch(c);
        break;
    case CHECKPOINT_RECLAIM:
        reclaim(c);
        break;
    case CHECKPOINT_DONE:
        return false;
    }
    c->_step++;
    return c->_step != CHECKPOINT_DONE;
}
