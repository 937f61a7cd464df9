/* crc32c.c - CRC-32C: one instruction for eight bytes, or eight tables. */
#include "storage/db/crc32c.h"

#include <pthread.h>

#define POLYNOMIAL 0x82f63b78u    /* 0x1edc6f41, bits reversed */

static uint32_t tables[8][256];

static void fill_tables(void)
{
    for (uint32_t byte = 0; byte < 256; byte++) {
        uint32_t crc = byte;

        for (unsigned bit = 0; bit < 8; bit++)
            crc = crc & 1 ? crc >> 1 ^ POLYNOMIAL : crc >> 1;
        tables[0][byte] = crc;
    }
    for (uint32_t byte = 0; byte < 256; byte++) {
        for (unsigned t = 1; t < 8; t++)
            tables[t][byte] = tables[t - 1][byte] >> 8 ^ tables[0][tables[t - 1][byte] & 0xff];
    }
}

/* Little-endian machines only, as all that Debian builds this for. */
static uint64_t load64(const uint8_t *p)
{
    uint64_t v;

    memcpy(&v, p, sizeof(v));
    return v;
}

static uint32_t crc_by_tables(uint32_t crc, const uint8_t *p, size_t len)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;

    (void)pthread_once(&once, fill_tables);
    for (; len >= 8; len -= 8, p += 8) {
        uint64_t v = load64(p) ^ crc;

        crc = 0;
        for (unsigned i = 0; i < 8; i++)
            crc ^= tables[7 - i][v >> (8 * i) & 0xff];
    }
    for (; len > 0; len--, p++)
        crc = crc >> 8 ^ tables[0][(crc ^ *p) & 0xff];
    return crc;
}

#if defined(__x86_64__)
__attribute__((target("sse4.2"))) static uint32_t crc_by_instruction(uint32_t crc, const uint8_t *p, size_t len)
{
    uint64_t wide = crc;

    for (; len >= 8; len -= 8, p += 8)
        wide = __builtin_ia32_crc32di(wide, load64(p));
    for (; len > 0; len--, p++)
        wide = __builtin_ia32_crc32qi((uint32_t)wide, *p);
    return (uint32_t)wide;
}

static bool has_instruction(void)
{
    return __builtin_cpu_supports("sse4.2") != 0;
}
#else
static uint32_t crc_by_instruction(uint32_t crc, const uint8_t *p, size_t len)
{
    return crc_by_tables(crc, p, len);
}

static bool has_instruction(void)
{
    return false;
}
#endif

uint32_t crc32c(uint32_t crc, const void *p, size_t len)
{
    return has_instruction() ? ~crc_by_instruction(~crc, p, len) : ~crc_by_tables(~crc, p, len);
}

uint32_t crc32c_by_tables(uint32_t crc, const void *p, size_t len)
{
    return ~crc_by_tables(~crc, p, len);
}
