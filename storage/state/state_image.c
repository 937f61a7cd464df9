/* state_image.c - the rows of `meta`. */
#include "storage/state/state_image.h"

#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/log.h"
#include "storage/state/state_keys.h"

enum { IMAGE_LEN = 17, GENERATION_LEN = 5 };

/* The value of a row of known length. */
static enum status get_row(struct state_db *db, const struct state_key *key, size_t len, struct buffer *room)
{
    enum status st = db->ops->get(db, FAMILY_META, state_key_view(key), room);

    if (st != ST_OK || (buffer_len(room) == len && buffer_view(room).p[0] == STATE_LAYOUT))
        return st;
    log_error(NULL, "state_meta_damaged row=%02x bytes=%zu", key->bytes[0], buffer_len(room));
    return ST_CORRUPT;
}

enum status state_image_get(struct state_db *db, uint16_t group, struct state_image *out)
{
    struct state_key key = key_meta_applied(group);
    struct buffer    room;
    enum status      st;

    buffer_init(&room);
    st = get_row(db, &key, IMAGE_LEN, &room);
    if (st == ST_OK) {
        const uint8_t *p = (const uint8_t *)buffer_view(&room).p;

        *out = (struct state_image){ le_get(p + 1, 8), le_get(p + 9, 6), (uint16_t)le_get(p + 15, 2) };
    } else if (st == ST_NOT_FOUND) {
        *out = (struct state_image){ 0 };
        st = ST_OK;
    }
    buffer_fini(&room);
    return st;
}

void state_image_put(struct state_db *db, struct state_batch *batch, uint16_t group, const struct state_image *image)
{
    struct state_key key = key_meta_applied(group);
    uint8_t          value[IMAGE_LEN];
    uint8_t         *p = le_put(value, STATE_LAYOUT, 1);

    p = le_put(p, image->index, 8);
    p = le_put(p, image->time_ms, 6);
    (void)le_put(p, image->feature_level, 2);
    db->ops->batch_put(batch, FAMILY_META, state_key_view(&key), (struct view){ (char *)value, sizeof(value) });
}

enum status state_generation_get(struct state_db *db, uint32_t *out)
{
    struct state_key key = key_meta(META_GENERATION);
    struct buffer    room;
    enum status      st;

    buffer_init(&room);
    st = get_row(db, &key, GENERATION_LEN, &room);
    if (st == ST_OK) {
        *out = (uint32_t)le_get((const uint8_t *)buffer_view(&room).p + 1, 4);
    } else if (st == ST_NOT_FOUND) {
        *out = 0;
        st = ST_OK;
    }
    buffer_fini(&room);
    return st;
}

void state_generation_put(struct state_db *db, struct state_batch *batch, uint32_t generation)
{
    struct state_key key = key_meta(META_GENERATION);
    uint8_t          value[GENERATION_LEN];

    (void)le_put(le_put(value, STATE_LAYOUT, 1), generation, 4);
    db->ops->batch_put(batch, FAMILY_META, state_key_view(&key), (struct view){ (char *)value, sizeof(value) });
}
