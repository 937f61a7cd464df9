#pragma once
/*
 * rows_checkpoint.h - the checkpoint of a group that has rows and no bodies.
 *
 * Ownership  embedded in the group's machine, zero at first; it stays where it is until done().
 * Threads    the state thread.
 */
#include "storage/state/checkpoint.h"

struct state_store;

struct rows_checkpoint {
    struct checkpoint _job;
    bool              running;
    uint64_t          index;         /* of the newest image on disk: its maker sets it at the start */
    void (*_done)(void *arg);
    void *_arg;
};

/* Freezes the rows and writes them as the image of `index`; then done(arg), where `reply` is drained. One at a time. */
void rows_checkpoint_start(struct rows_checkpoint *c, struct state_store *store, struct rows *rows,
                           const struct state_image *image, struct mailbox *reply, void (*done)(void *arg), void *arg);
