#pragma once
/*
 * random.h - random numbers from the kernel's generator (seeded once per
 * thread) for choices, ids and hash keys. Not for cryptographic keys.
 */
#include "broker/lib/base/base.h"

uint64_t random_u64(void);
/* 0 <= result < n; n > 0. */
uint32_t random_below(uint32_t n);
