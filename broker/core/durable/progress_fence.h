#pragma once
/*
 * progress_fence.h - keeps the progress of a worker's sessions and shared groups out of the log until something else is on disk.
 *
 * Writes to different Raft groups have no order. Without the fence, a crash could leave a session past a message whose copy in
 * another group was never stored. Publishes do not wait. durable_request.c has the functions.
 *
 * Threads    the worker.
 */
#include "broker/lib/base/base.h"

struct hold;
struct worker;

/* The hold that was open before. */
struct progress_fence {
    struct hold *_hold;
    bool         _was_holding;
};

/* Progress that is proposed afterwards waits for all that joins the hold (hold.h) between these two calls. */
MUST_USE struct progress_fence progress_fence_open(struct worker *w);
void                           progress_fence_close(struct worker *w, struct progress_fence fence);
