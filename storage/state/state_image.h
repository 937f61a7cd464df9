#pragma once
/*
 * state_image.h - the rows of `meta`: up to where each group's image goes, and the newest generation of bodies.
 *
 *      01 group2   01 index8 time6 feature2         02   01 generation4
 *
 * Threads    as state_db.h.
 */
#include "storage/state/state_db.h"

/* Rows of another replica are being put in place of all there were (logical.h): nothing reads them before that is done. */
enum { STATE_IMAGE_PARTIAL = 0xffff };

struct state_image {
    uint64_t index;            /* of the last entry applied; 0: no image yet */
    uint64_t time_ms;          /* that entry's */
    uint16_t feature_level;    /* or STATE_IMAGE_PARTIAL */
};

/* All zeros where there is no row. ST_CORRUPT, ST_IO: logged. */
MUST_USE enum status state_image_get(struct state_db *db, uint16_t group, struct state_image *out);
void state_image_put(struct state_db *db, struct state_batch *batch, uint16_t group, const struct state_image *image);

/* The same: 0 where there is no row. */
MUST_USE enum status state_generation_get(struct state_db *db, uint32_t *out);
void state_generation_put(struct state_db *db, struct state_batch *batch, uint32_t generation);
