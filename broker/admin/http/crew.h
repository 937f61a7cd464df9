#pragma once
/*
 * crew.h - a few threads for work that waits. They are made when they are first needed, and stay. Where cores are short,
 * clients come before who asks about them.
 *
 * Ownership  a job is the crew's until run() begins, then run()'s.
 * Threads    crew_add: any. The rest: main.
 */
#include "broker/lib/base/base.h"

struct crew;

struct crew_job {
    struct crew_job *next;
    void (*run)(struct crew_job *j);
};

struct crew *crew_new(unsigned threads_max, const char *name);
void         crew_add(struct crew *c, struct crew_job *j);
/* Does what was added, ends the threads, frees. NULL does nothing. */
void crew_stop(struct crew *c);
