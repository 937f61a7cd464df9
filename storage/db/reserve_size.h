#pragma once
/* reserve_size.h - the size of the disk reserve, for the store that keeps it and for `ctl doctor` that reports it. */
#include "broker/lib/base/base.h"

#define RESERVE_DEFAULT_BYTES ((uint64_t)1024 * MIB)

/* The larger of `bytes` and `percent` of the volume. The default of 1 GiB scales down to a quarter of a small volume. */
static inline uint64_t reserve_size(uint64_t bytes, unsigned percent, uint64_t volume_bytes)
{
    if (bytes == RESERVE_DEFAULT_BYTES)
        bytes = min_u64(bytes, volume_bytes / 4);
    return max_u64(volume_bytes / 100 * percent, bytes);
}
