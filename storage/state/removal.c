/* removal.c - see removal.h. */
#include "storage/state/removal.h"

#include "storage/state/body_store.h"
#include "storage/state/state_image.h"

/* Those of a shard in both of its roles, and of its queues. */
static const enum state_table tables[] = { TABLE_F, TABLE_N, TABLE_I, TABLE_G,    TABLE_A,   TABLE_P, TABLE_R,
                                           TABLE_T, TABLE_D, TABLE_B, TABLE_L,    TABLE_E,   TABLE_S, TABLE_U,
                                           TABLE_V, TABLE_W, TABLE_X, TABLE_Z,    TABLE_K,   TABLE_Y, TABLE_Q,
                                           TABLE_O, TABLE_J, TABLE_H, TABLE_PEER, TABLE_LANE };

static bool has_image(struct state_db *db, uint16_t group)
{
    struct state_image image;

    return state_image_get(db, group, &image) != ST_OK || image.index > 0 || image.feature_level == STATE_IMAGE_PARTIAL;
}

static void remove_rows(struct state_db *db, uint16_t group)
{
    struct state_batch *batch = db->ops->batch_new(db);
    struct state_key    image = key_meta_applied(group);
    struct buffer       end;

    buffer_init(&end);
    for (size_t i = 0; i < ARRAY_LEN(tables); i++) {
        struct state_key prefix = key_table(tables[i], group);

        db->ops->batch_delete_range(batch, state_family_of(tables[i]), state_key_view(&prefix),
                                    state_prefix_end(state_key_view(&prefix), &end));
    }
    db->ops->batch_delete(batch, FAMILY_META, state_key_view(&image));
    db->ops->write(db, batch);
    buffer_fini(&end);
}

struct dropping {
    struct state_db *db;
    uint16_t         group;
};

static void drop_if_its_own(void *arg, uint32_t generation, uint16_t t)
{
    const struct dropping *d = arg;

    if (t == d->group)
        body_drop_generation(d->db, generation);
}

void removal_run(struct removal *r, struct state_db *db)
{
    r->found = has_image(db, r->group);
    if (r->found)
        remove_rows(db, r->group);
    if (body_generations(db, drop_if_its_own, &(struct dropping){ db, r->group }) != ST_OK)    /* logged; the next start tries again */
        return;
    body_drop_blobs(db, r->group);
}
