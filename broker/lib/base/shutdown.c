/* shutdown.c - see shutdown.h. */
#include "broker/lib/base/shutdown.h"

#include <signal.h>
#include <stdatomic.h>

static atomic_bool has_begun;

void shutdown_begin(void)
{
    atomic_store_explicit(&has_begun, true, memory_order_relaxed);
}

bool shutdown_is_asked(void)
{
    sigset_t pending;

    return atomic_load_explicit(&has_begun, memory_order_relaxed) ||
           (sigpending(&pending) == 0 && (sigismember(&pending, SIGTERM) == 1 || sigismember(&pending, SIGINT) == 1));
}
