#pragma once
/*
 * checkpoint.h - one group's way from memory to an image on disk.
 *
 *   state thread                          checkpoint thread (one for the node)
 *   next generation, I rows, rows_freeze
 *   state_store_checkpoint() ───────────► bodies: sorted files, ingested
 *                                         batch:  frozen rows, applied index, newest generation
 *                                         reclaim: dead generations and blobs
 *   done(): rows_drop_frozen ◄──────────  letter
 *
 * A crash before the batch leaves the older image (and an orphaned generation),
 * after it the new one. What is dead is dropped last, when no image names it.
 *
 * Ownership  the job and all it points to belong to the store from
 *            state_store_checkpoint() until done(), and do not change meanwhile.
 * Threads    next_body, next_blob: the checkpoint thread. done: the reader of `reply`.
 */
#include "broker/lib/base/list.h"
#include "broker/lib/base/mailbox.h"
#include "storage/state/body_store.h"
#include "storage/state/state_image.h"

struct rows;

enum checkpoint_step { CHECKPOINT_BODIES, CHECKPOINT_BATCH, CHECKPOINT_RECLAIM, CHECKPOINT_DONE };

struct checkpoint {
    struct rows       *rows;           /* frozen; its shard number is the group */
    struct state_image image;
    uint32_t           generation;     /* of its bodies; 0: no bodies and no blobs */

    /* Give the next one in ascending order, false at the end; the view is good until the next call. NULL: none. */
    bool (*next_body)(struct checkpoint *c, struct body_place *place, struct view *body);
    bool (*next_blob)(struct checkpoint *c, struct blob_place *place, struct view *bytes);

    const uint32_t *dead_generations;
    size_t          dead_generation_count;
    const uint64_t *dead_blobs;
    size_t          dead_blob_count;

    struct mailbox *reply;             /* NULL: done() is called by the thread that did the last step */
    void (*done)(struct checkpoint *c);

    uint64_t bodies_bytes;             /* what was written, for done() to read */

    struct node          _link;
    struct letter        _letter;
    enum checkpoint_step _step;
    struct state_db     *_db;
};

/* Does one step; false when it was the last. Thread: checkpoint. */
bool checkpoint_advance(struct checkpoint *c);
