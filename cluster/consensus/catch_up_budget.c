/* catch_up_budget.c - see catch_up_budget.h. */
#include "cluster/consensus/catch_up_budget.h"

#include <stdatomic.h>

#include "broker/lib/base/os/container.h"

enum { STORE_BYTES_MIN = 64 * MIB, STORE_PARTS = 4, MEMORY_PARTS = 16, BYTES_MAX = 32 * MIB };

static atomic_size_t budget;

void catch_up_budget_note_store(uint64_t bytes)
{
    uint64_t in_memory = container_memory_share(MEMORY_PARTS, BYTES_MAX);

    atomic_store(&budget, bytes < STORE_BYTES_MIN ? 0 : (size_t)min_u64(bytes / STORE_PARTS, in_memory));
}

size_t catch_up_budget_bytes(void)
{
    return atomic_load(&budget);
}
