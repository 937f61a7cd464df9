#pragma once
/*
 * awaited.h - an answer that a thread waits for: half a minute at most, and not beyond the end of the process (shutdown.h).
 *
 *   who asks                                               who answers
 *   awaited_init() ─────────────── asks ─────────────────► ...
 *   awaited_in_time() ◄── true ─────────────────────────── awaited_answer(): false
 *        └─ false ──► awaited_leave() ── true ───────────► awaited_answer(): true, nobody waits any more
 *                          └─ false: it has come meanwhile
 *
 * Ownership  what it is embedded in belongs to who asks; after awaited_leave() said true, to who answers. So it lies on the heap, unless
 *            whoever asks sees to it that an answer comes, and then waits for it.
 * Threads    as drawn. Who asks is no worker, nor the state thread.
 */
#include <semaphore.h>

#include "broker/lib/base/base.h"

struct awaited {
    sem_t       answered;
    atomic_bool is_over;    /* for one of the two */
    const char *what;
};

/* what: for the log, if no answer comes in time; borrowed. */
void awaited_init(struct awaited *a, const char *what);
/* False: there was no answer in time, which is logged and counted, or the process is to end. */
MUST_USE bool awaited_in_time(struct awaited *a);
/* Until it is there, however long that takes. */
void awaited_wait(struct awaited *a);
MUST_USE bool awaited_leave(struct awaited *a);
bool          awaited_answer(struct awaited *a);
