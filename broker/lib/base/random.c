/* random.c - per-thread splitmix64, seeded by getrandom(). */
#include "broker/lib/base/random.h"

#include <sys/random.h>

#include "broker/lib/base/clock.h"

static _Thread_local uint64_t random_state;

uint64_t random_u64(void)
{
    uint64_t z;

    if (UNLIKELY(random_state == 0 &&
                 getrandom(&random_state, sizeof(random_state), GRND_NONBLOCK) != (ssize_t)sizeof(random_state)))
        random_state = clock_monotonic_ns() ^ (uint64_t)(uintptr_t)&random_state;
    random_state += 0x9e3779b97f4a7c15u;
    z = random_state;
    z = (z ^ (z >> 30)) * 0xbf58476d1ce4e5b9u;
    z = (z ^ (z >> 27)) * 0x94d049bb133111ebu;
    return z ^ (z >> 31);
}

uint32_t random_below(uint32_t n)
{
    assert(n > 0);
    return (uint32_t)(((random_u64() >> 32) * n) >> 32);
}
