/* hash.c - multiply-and-fold hash over 16-byte steps. */
#include "broker/lib/base/hash.h"

#include <sys/random.h>

#include "broker/lib/base/random.h"

#define K0 0xa0761d6478bd642fu
#define K1 0xe7037ed1a0b428dbu

uint64_t hash_seed = 0x8ebc6af09c88c6e3u;

void hash_seed_init(void)
{
    /* Straight from the kernel: from a number that random_u64() gave away, later ones can be computed. */
    if (getrandom(&hash_seed, sizeof(hash_seed), 0) != (ssize_t)sizeof(hash_seed))
        hash_seed = random_u64();
    hash_seed |= 1u;
}

static inline uint64_t load64(const uint8_t *p)
{
    uint64_t v;

    memcpy(&v, p, sizeof(v));
    return v;
}

static inline uint64_t load32(const uint8_t *p)
{
    uint32_t v;

    memcpy(&v, p, sizeof(v));
    return v;
}

/* 1 to 7 bytes, the first one lowest. Two loads that overlap, or three bytes of which some are the same, and no loop: how long
 * short keys are is what a processor cannot guess. */
static inline uint64_t load_tail(const uint8_t *p, size_t n)
{
    if (n >= 4)
        return load32(p) | load32(p + n - 4) << (8 * (n - 4));
    return p[0] | (uint64_t)p[n / 2] << (8 * (n / 2)) | (uint64_t)p[n - 1] << (8 * (n - 1));
}

uint64_t hash_bytes_seeded(const void *data, size_t len, uint64_t seed)
{
    const uint8_t *p = data;
    const uint64_t k1 = K1 ^ seed;    /* both factors know the seed, or bytes equal to K1 would make a product zero */
    uint64_t       h = seed ^ hash_mix(len ^ K0, K1);
    size_t         left = len;

    while (left >= 16) {
        h = hash_mix(load64(p) ^ K0 ^ h, load64(p + 8) ^ k1);
        p += 16;
        left -= 16;
    }
    if (left >= 8) {
        h = hash_mix(load64(p) ^ k1, h ^ K0);
        p += 8;
        left -= 8;
    }
    if (left)
        h = hash_mix(load_tail(p, left) ^ k1, h ^ K0);
    return hash_mix(h ^ K1, K0);
}
