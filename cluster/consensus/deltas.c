/* deltas.c - see deltas.h. */
#include "cluster/consensus/deltas.h"

#include <openssl/evp.h>
#include <stdlib.h>

#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/table.h"

#define FACTOR UINT64_C(0x9e3779b97f4a7c15)    /* of the rolling sum; odd */

enum {
    PARTS_MAX = 65536,
    STRONG = 16,                /* bytes of SHA-256 */
    DIGEST = 8 + STRONG,        /* sum8 strong16 */
    HINT_BITS = 21,
};

/* One of theirs. */
struct part {
    struct table_item item;             /* only the first of those that are equal is in the table */
    uint8_t           strong[STRONG];
    uint64_t          place;            /* of the first: where it lies here */
    uint32_t          first;
};

#define NOWHERE UINT64_MAX

struct deltas {
    uint64_t             id;
    uint32_t             blocks;
    uint32_t             part;          /* bytes */
    uint32_t             digested;      /* blocks */
    uint32_t             part_count;    /* with a digest */
    struct part         *parts;
    struct table         table;         /* by sum */
    uint64_t            *hints;         /* a bit for each upper end of a sum that is in it */
    uint64_t             leaving;       /* what the first byte of a part adds to its sum, times FACTOR */
    struct spool *const *here;
    uint32_t             next;          /* block here to look through */
    struct buffer        window;        /* not looked through yet, */
    uint64_t             window_at;     /*   and its place */
    struct buffer        room;
    struct buffer        last;          /* block here that was read last: what is found lies in order, mostly */
    uint32_t             last_block;
};

/* ---- digests ---- */

static uint64_t sum_of(const uint8_t *p, size_t len)
{
    uint64_t sum = 0;

    for (size_t i = 0; i < len; i++)
        sum = sum * FACTOR + p[i];
    return sum;
}

static bool strong_of(uint64_t id, const uint8_t *p, size_t len, uint8_t strong[static STRONG])
{
    uint8_t     digest[EVP_MAX_MD_SIZE];
    EVP_MD_CTX *ctx = EVP_MD_CTX_new();
    bool good = ctx && EVP_DigestInit_ex(ctx, EVP_sha256(), NULL) == 1 && EVP_DigestUpdate(ctx, &id, sizeof(id)) == 1 &&
                EVP_DigestUpdate(ctx, p, len) == 1 && EVP_DigestFinal_ex(ctx, digest, NULL) == 1;

    EVP_MD_CTX_free(ctx);
    if (good)
        memcpy(strong, digest, STRONG);
    return good;
}

bool deltas_digest(uint64_t id, struct view block, uint32_t part, struct buffer *out)
{
    const uint8_t *p = (const uint8_t *)block.p;

    if (part < DELTAS_SLICE || part > SPOOL_BLOCK || (part & (part - 1)) != 0)
        return false;
    for (size_t at = 0; at + part <= block.len; at += part) {
        uint8_t strong[STRONG];

        if (!strong_of(id, p + at, part, strong))
            return false;
        put_le(out, sum_of(p + at, part), 8);
        buffer_append(out, strong, STRONG);
    }
    return true;
}

void deltas_pick(struct view block, uint64_t slices, struct buffer *out)
{
    for (size_t at = 0; at < block.len; at += DELTAS_SLICE, slices >>= 1) {
        if (slices & 1)
            buffer_append(out, block.p + at, min_size(block.len - at, DELTAS_SLICE));
    }
}

/* ---- what is looked for ---- */

static uint32_t parts_of_block(const struct deltas *d)
{
    return SPOOL_BLOCK / d->part;
}

struct deltas *deltas_new(uint64_t id, uint32_t blocks, struct spool *const here[static DELTAS_SOURCES])
{
    struct deltas *d = mem_zalloc(sizeof(*d));

    *d = (struct deltas){ .id = id, .blocks = blocks, .part = DELTAS_SLICE, .here = here, .last_block = UINT32_MAX };
    while (d->part < SPOOL_BLOCK && (uint64_t)blocks * parts_of_block(d) > PARTS_MAX)
        d->part *= 2;
    d->leaving = 1;
    for (uint32_t i = 0; i < d->part; i++)
        d->leaving *= FACTOR;
    d->parts = mem_alloc((size_t)blocks * parts_of_block(d) * sizeof(d->parts[0]));
    d->hints = mem_zalloc((1u << HINT_BITS) / 8);
    buffer_init(&d->window);
    buffer_init(&d->room);
    buffer_init(&d->last);
    return d;
}

static void leave_table(struct table_item *item) { (void)item; }

void deltas_free(struct deltas *d)
{
    if (!d)
        return;
    table_drain(&d->table, leave_table);
    free(d->parts);
    free(d->hints);
    buffer_fini(&d->window);
    buffer_fini(&d->room);
    buffer_fini(&d->last);
    free(d);
}

uint32_t deltas_part(const struct deltas *d) { return d->part; }
uint32_t deltas_digested(const struct deltas *d) { return d->digested; }

/* Buckets go by the lower bits, which depend on the lower bits of the bytes alone. */
static uint64_t hash_of(uint64_t sum) { return sum ^ sum >> 32; }

static uint64_t *hint_of(const struct deltas *d, uint64_t sum, uint64_t *bit)
{
    uint64_t number = sum >> (64 - HINT_BITS);

    *bit = UINT64_C(1) << number % 64;
    return &d->hints[number / 64];
}

static bool is_strong(const struct table_item *item, const void *strong)
{
    return memcmp(CONTAINER_OF(item, const struct part, item)->strong, strong, STRONG) == 0;
}

static void look_for(struct deltas *d, uint64_t sum, const void *strong)
{
    struct part       *p = &d->parts[d->part_count];
    struct table_item *equal = table_find(&d->table, hash_of(sum), is_strong, strong);
    uint64_t           bit;

    *p = (struct part){ .place = NOWHERE, .first = d->part_count++ };
    if (equal) {
        p->first = CONTAINER_OF(equal, struct part, item)->first;
        return;
    }
    memcpy(p->strong, strong, STRONG);
    table_add(&d->table, &p->item, hash_of(sum));
    *hint_of(d, sum, &bit) |= bit;
}

bool deltas_learn(struct deltas *d, uint32_t blocks, struct view digests)
{
    uint64_t      most = (uint64_t)blocks * parts_of_block(d);
    uint64_t      count = digests.len / DIGEST;
    bool          last = d->digested + blocks == d->blocks;
    struct cursor c = cursor_of(digests);

    if (blocks > d->blocks - d->digested || digests.len % DIGEST != 0 || count > most ||
        count < (last ? most - parts_of_block(d) : most))
        return false;
    while (cursor_left(&c) > 0) {
        uint64_t sum = read_le(&c, 8);

        look_for(d, sum, read_bytes(&c, STRONG).p);
    }
    d->digested += blocks;
    return true;
}

/* ---- what lies here ---- */

/* All sources are one: block after block, the place of a byte is SPOOL_BLOCK times its block and what is before it there. */
static bool read_here(struct deltas *d, uint32_t block, struct buffer *out)
{
    for (unsigned i = 0; i < DELTAS_SOURCES; i++) {
        uint32_t count = d->here[i] ? spool_blocks(d->here[i]) : 0;

        if (block < count)
            return spool_read(d->here[i], block, out) == ST_OK;
        block -= count;
    }
    return false;
}

static uint32_t blocks_here(const struct deltas *d)
{
    uint32_t count = 0;

    for (unsigned i = 0; i < DELTAS_SOURCES; i++)
        count += d->here[i] ? spool_blocks(d->here[i]) : 0;
    return count;
}

/* Bytes here whose sum is a part's. */
struct candidate {
    const struct deltas *deltas;
    const uint8_t       *bytes;
};

static bool is_part(const struct table_item *item, const void *key)
{
    const struct candidate *c = key;
    uint8_t                 strong[STRONG];

    return strong_of(c->deltas->id, c->bytes, c->deltas->part, strong) && is_strong(item, strong);
}

static struct part *part_at(const struct deltas *d, uint64_t sum, const uint8_t *p)
{
    uint64_t           bit;
    struct table_item *found;

    if (LIKELY(!(*hint_of(d, sum, &bit) & bit)))
        return NULL;
    found = table_find(&d->table, hash_of(sum), is_part, &(struct candidate){ d, p });
    return found ? CONTAINER_OF(found, struct part, item) : NULL;
}

/* The next of their parts in these bytes, or NULL; *at is where it begins, or where to go on when there are more. */
static struct part *next_part(const struct deltas *d, const uint8_t *p, size_t len, size_t *at)
{
    size_t       i = *at;
    uint64_t     sum = sum_of(p + i, d->part);
    struct part *found;

    while (!(found = part_at(d, sum, p + i)) && i + d->part < len) {
        sum = sum * FACTOR + p[i + d->part] - p[i] * d->leaving;
        i++;
    }
    *at = found ? i : i + 1;
    return found;
}

static void look_through_window(struct deltas *d)
{
    const uint8_t *p = (const uint8_t *)buffer_view(&d->window).p;
    size_t         len = buffer_len(&d->window);
    size_t         at = 0;

    while (len - at >= d->part) {
        struct part *found = next_part(d, p, len, &at);

        if (!found)
            break;
        if (found->place == NOWHERE)
            found->place = d->window_at + at;
        at += d->part;
    }
    buffer_consume(&d->window, at);
    d->window_at += at;
}

/* Nothing is found over the end of a block that is shorter than others, or is lost. */
bool deltas_search(struct deltas *d)
{
    if (d->next == blocks_here(d))
        return false;
    if (!read_here(d, d->next, &d->room))
        buffer_clear(&d->room);
    buffer_append_view(&d->window, buffer_view(&d->room));
    look_through_window(d);
    d->next++;
    if (buffer_len(&d->room) < SPOOL_BLOCK) {
        buffer_clear(&d->window);
        d->window_at = (uint64_t)d->next * SPOOL_BLOCK;
    }
    return true;
}

/* ---- putting together ---- */

static uint64_t place_of(const struct deltas *d, uint32_t block, unsigned slice)
{
    uint64_t at = (uint64_t)block * SPOOL_BLOCK + slice * DELTAS_SLICE;
    uint64_t place;

    if (at / d->part >= d->part_count)
        return NOWHERE;
    place = d->parts[d->parts[at / d->part].first].place;
    return place == NOWHERE ? NOWHERE : place + at % d->part;
}

uint64_t deltas_lacking(const struct deltas *d, uint32_t block)
{
    uint64_t slices = 0;

    for (unsigned i = 0; i < DELTAS_SLICES; i++)
        slices |= (uint64_t)(place_of(d, block, i) == NOWHERE) << i;
    return slices;
}

static bool append_here(struct deltas *d, uint64_t place, size_t len, struct buffer *out)
{
    while (len > 0) {
        uint32_t    block = (uint32_t)(place / SPOOL_BLOCK);
        struct view found;

        if (block != d->last_block && !read_here(d, block, &d->last))
            buffer_clear(&d->last);
        d->last_block = block;
        found = view_skip(buffer_view(&d->last), min_size(place % SPOOL_BLOCK, buffer_len(&d->last)));
        found.len = min_size(found.len, len);
        if (found.len == 0)
            return false;
        buffer_append_view(out, found);
        place += found.len;
        len -= found.len;
    }
    return true;
}

bool deltas_join(struct deltas *d, uint32_t block, struct view lacking, struct buffer *out)
{
    buffer_clear(out);
    for (unsigned i = 0; i < DELTAS_SLICES; i++) {
        uint64_t    place = place_of(d, block, i);
        struct view slice = { lacking.p, min_size(lacking.len, DELTAS_SLICE) };

        if (place != NOWHERE) {
            if (!append_here(d, place, DELTAS_SLICE, out))
                return false;
            continue;
        }
        buffer_append_view(out, slice);
        lacking = view_skip(lacking, slice.len);
    }
    return lacking.len == 0 && (buffer_len(out) == SPOOL_BLOCK || (block + 1 == d->blocks && buffer_len(out) > 0));
}
