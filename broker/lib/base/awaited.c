/* awaited.c - see awaited.h. */
#include "broker/lib/base/awaited.h"

#include <time.h>

#include "broker/lib/base/clock.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/metrics.h"
#include "broker/lib/base/shutdown.h"

enum { PATIENCE_MS = 30000, LOOK_MS = 100 };    /* between two looks whether the process is to end */

void awaited_init(struct awaited *a, const char *what)
{
    a->what = what;
    (void)sem_init(&a->answered, 0, 0);
    atomic_init(&a->is_over, false);
}

static bool comes_soon(struct awaited *a)
{
    struct timespec until = clock_deadline(CLOCK_MONOTONIC, LOOK_MS);

    return sem_clockwait(&a->answered, CLOCK_MONOTONIC, &until) == 0;
}

bool awaited_in_time(struct awaited *a)
{
    for (unsigned waited_ms = 0; waited_ms < PATIENCE_MS && !shutdown_is_asked(); waited_ms += LOOK_MS) {
        if (comes_soon(a))
            return true;
    }
    if (!shutdown_is_asked()) {
        metric_inc(METRIC_ANSWERS_GIVEN_UP);
        log_limited(LOG_WARN, NULL, "answer_given_up what=\"%s\" waited_s=%d", a->what, PATIENCE_MS / 1000);
    }
    return false;
}

void awaited_wait(struct awaited *a)
{
    while (sem_wait(&a->answered) != 0) {}
}

bool awaited_leave(struct awaited *a)
{
    if (!atomic_exchange_explicit(&a->is_over, true, memory_order_acq_rel))
        return true;
    awaited_wait(a);    /* it is about to be posted */
    return false;
}

bool awaited_answer(struct awaited *a)
{
    if (atomic_exchange_explicit(&a->is_over, true, memory_order_acq_rel))
        return true;
    (void)sem_post(&a->answered);
    return false;
}
