#pragma once
/*
 * scheduler.h - tasks that have a thread only while they run. Such a task may block: it delays no other.
 *
 * One thread, the leader, waits for the descriptors and timers of all tasks. When a task is due, it makes another thread the
 * leader, and runs that task (the leader/followers pattern).
 *
 * Ownership  a task is embedded in its owner, who may free it as soon as run() is about to return TASK_ENDED.
 * Threads    scheduler_add, scheduler_end: main. run(): one at a time, each time maybe another.
 */
#include "broker/lib/base/base.h"

#define TASK_ENDED UINT64_MAX

struct task {
    int fd;    /* the task runs while this is readable */
    /* Returns when it is to run again at the latest (monotonic ms), or TASK_ENDED. */
    uint64_t (*run)(struct task *t);
    uint32_t _place;
};

/* The task is due at once. False: there is no thread or no descriptor. */
MUST_USE bool scheduler_add(struct task *t);
/* All tasks have ended. */
void scheduler_end(void);
