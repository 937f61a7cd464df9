#pragma once
/*
 * crc32c.h - CRC-32C (Castagnoli), the check of stored rows and of RocksDB's write-ahead log.
 *
 * By the processor's own instruction where it has one. Thread: any.
 */
#include "broker/lib/base/view.h"

/* Continues `crc`, which is 0 for the first bytes. */
uint32_t crc32c(uint32_t crc, const void *p, size_t len);
/* The same where the processor has no such instruction; a name of its own so that a test compares the two. */
uint32_t crc32c_by_tables(uint32_t crc, const void *p, size_t len);

static inline uint32_t crc32c_view(uint32_t crc, struct view v)
{
    return crc32c(crc, v.p, v.len);
}
