/* row_map.c - a B+ tree of rows whose nodes never merge. */
#include "storage/state/row_map.h"

#include <stdlib.h>
#include <sys/mman.h>

#include "broker/lib/base/mem.h"

/* A leaf is 512 bytes; blocks are powers of two, all in all. */
enum { FANOUT = 31, BLOCK_MIN = 1024, BLOCK_MAX = 256 * 1024, ALONE_MIN = 16 * 1024 };

/* In a leaf heads[i] and rows[i] are row i. In an inner node they are the smallest of kids[i + 1]. */
struct row_node {
    uint32_t         count;
    bool             is_leaf;
    struct row_node *next;    /* leaf: the one to the right */
    uint64_t         heads[FANOUT];
    struct row      *rows[FANOUT];
    struct row_node *kids[];    /* inner: FANOUT + 1 */
};

struct row_block {
    struct row_block *older;
    uint32_t          used;
    uint32_t          size;
    alignas(8) char   bytes[];
};

void row_map_init(struct row_map *m)
{
    *m = (struct row_map){ 0 };
}

/* ---- memory --------------------------------------------------------------------------------------------------------- */

static struct row_block *block_new(struct row_map *m, size_t size)
{
    struct row_block *b = size >= BLOCK_MAX ? mem_pages_alloc(size) : mem_alloc(size);

    if (size >= BLOCK_MAX)    /* cheaper than a fault for each page, which remains the way if the kernel refuses */
        (void)madvise(b, size, MADV_POPULATE_WRITE);
    b->used = 0;
    b->size = (uint32_t)(size - sizeof(*b));
    m->bytes += size;
    return b;
}

static void block_free(struct row_block *b)
{
    size_t size = sizeof(*b) + b->size;

    if (size >= BLOCK_MAX)
        mem_pages_free(b, size);
    else
        free(b);
}

void row_map_fini(struct row_map *m)
{
    for (struct row_block *b = m->blocks, *older; b; b = older) {
        older = b->older;
        block_free(b);
    }
    row_map_init(m);
}

static void *block_alloc(struct row_map *m, size_t size, size_t align)
{
    struct row_block *b = m->blocks;
    size_t            need = (size + align - 1) / align * align;

    assert(need <= UINT32_MAX);
    if (b)
        b->used = min_u32((b->used + (uint32_t)align - 1) / (uint32_t)align * (uint32_t)align, b->size);
    if (need > ALONE_MIN && b) {    /* a big one stands alone, behind the block that still has room */
        struct row_block *alone = block_new(m, sizeof(*alone) + need);

        alone->used = (uint32_t)need;
        alone->older = b->older;
        b->older = alone;
        return alone->bytes;
    }
    if (!b || b->size - b->used < need) {
        size_t next = b ? min_size((sizeof(*b) + b->size) * 2, BLOCK_MAX) : BLOCK_MIN;

        b = block_new(m, max_size(next, sizeof(*b) + need));
        b->older = m->blocks;
        m->blocks = b;
    }
    b->used += (uint32_t)need;
    return b->bytes + b->used - need;
}

static struct row *row_new(struct row_map *m, struct view key, size_t room)
{
    struct row *r = block_alloc(m, sizeof(*r) + key.len + room, alignof(struct row));

    r->len = 0;
    r->room = (uint32_t)room;
    r->key_len = (uint32_t)key.len & (UINT32_MAX >> 2);
    r->is_new = 0;
    r->deleted = 1;
    memcpy(r->bytes, key.p, key.len);
    return r;
}

/* ---- order ---------------------------------------------------------------------------------------------------------- */

/* The first eight bytes as a number; shorter keys are filled with zeros, and equal heads are compared in full. */
static uint64_t head_of(struct view key)
{
    uint64_t head = 0;

    if (key.len > 0)
        memcpy(&head, key.p, min_size(key.len, sizeof(head)));
    return __builtin_bswap64(head);
}

/* How many rows of the node are at or below the key. */
static unsigned count_up_to(const struct row_node *n, uint64_t head, struct view key)
{
    unsigned low = 0;
    unsigned high = n->count;

    while (low < high) {
        unsigned mid = (low + high) / 2;
        bool     above = n->heads[mid] != head ? n->heads[mid] > head : key_compare(row_key(n->rows[mid]), key) > 0;

        if (above)
            high = mid;
        else
            low = mid + 1;
    }
    return low;
}

/* The leaf the key belongs to, and how many of its rows are at or below it. NULL: the map is empty. */
static struct row_node *leaf_of(const struct row_map *m, struct view key, unsigned *up_to)
{
    uint64_t         head = head_of(key);
    struct row_node *n = m->root;

    while (n && !n->is_leaf)
        n = n->kids[count_up_to(n, head, key)];
    if (n)
        *up_to = count_up_to(n, head, key);
    return n;
}

const struct row *row_map_floor(const struct row_map *m, struct view key)
{
    unsigned               up_to = 0;
    const struct row_node *leaf = leaf_of(m, key, &up_to);

    /* Every separator is the first row of its leaf, so nothing below the key can lie one leaf to the left. */
    return up_to > 0 ? leaf->rows[up_to - 1] : NULL;
}

const struct row *row_map_last(const struct row_map *m)
{
    const struct row_node *n = m->root;

    while (n && !n->is_leaf)
        n = n->kids[n->count];
    return n ? n->rows[n->count - 1] : NULL;
}

const struct row *row_map_find(const struct row_map *m, struct view key)
{
    const struct row *r = row_map_floor(m, key);

    return r && view_eq(row_key(r), key) ? r : NULL;
}

/* ---- growth --------------------------------------------------------------------------------------------------------- */

static struct row_node *node_new(struct row_map *m, bool is_leaf)
{
    size_t           size = sizeof(struct row_node) + (is_leaf ? 0 : (FANOUT + 1) * sizeof(struct row_node *));
    struct row_node *n = block_alloc(m, size, alignof(struct row_node));

    n->count = 0;
    n->is_leaf = is_leaf;
    n->next = NULL;
    return n;
}

static void node_insert(struct row_node *n, unsigned at, uint64_t head, struct row *r)
{
    memmove(n->heads + at + 1, n->heads + at, (n->count - at) * sizeof(*n->heads));
    memmove(n->rows + at + 1, n->rows + at, (n->count - at) * sizeof(*n->rows));
    n->heads[at] = head;
    n->rows[at] = r;
    n->count++;
}

static void leaf_remove(struct row_node *n, unsigned at)
{
    assert(n->is_leaf && at > 0 && at < n->count);
    n->count--;
    memmove(n->heads + at, n->heads + at + 1, (n->count - at) * sizeof(*n->heads));
    memmove(n->rows + at, n->rows + at + 1, (n->count - at) * sizeof(*n->rows));
}

/* Moves the rows from `at` on to the end of an empty node. */
static void node_move_tail(struct row_node *to, struct row_node *from, unsigned at)
{
    to->count = from->count - at;
    memcpy(to->heads, from->heads + at, to->count * sizeof(*to->heads));
    memcpy(to->rows, from->rows + at, to->count * sizeof(*to->rows));
    from->count = at;
}

/* Cuts the full kid number `i` in two. Where keys come in ascending order (`append`) the left part stays nearly full. */
static void split_kid(struct row_map *m, struct row_node *parent, unsigned i, bool append)
{
    struct row_node *left = parent->kids[i];
    struct row_node *right = node_new(m, left->is_leaf);
    unsigned         at = append ? FANOUT - 2 : FANOUT / 2;
    uint64_t         head = left->heads[at];
    struct row      *separator = left->rows[at];

    if (left->is_leaf) {
        node_move_tail(right, left, at);
        right->next = left->next;
        left->next = right;
    } else {    /* the separator goes up */
        memcpy(right->kids, left->kids + at + 1, (left->count - at) * sizeof(*right->kids));
        node_move_tail(right, left, at + 1);
        left->count = at;
    }
    memmove(parent->kids + i + 2, parent->kids + i + 1, (parent->count - i) * sizeof(*parent->kids));
    parent->kids[i + 1] = right;
    node_insert(parent, i, head, separator);
}

static void grow_root(struct row_map *m)
{
    struct row_node *root;

    if (!m->root) {
        m->root = node_new(m, true);
        return;
    }
    if (m->root->count < FANOUT)
        return;
    root = node_new(m, false);
    root->kids[0] = m->root;
    m->root = root;
}

/* The place of the key in a leaf, which has room for one more: full nodes on the way are split before they are entered. */
static struct row_node *leaf_with_room(struct row_map *m, uint64_t head, struct view key, unsigned *up_to)
{
    struct row_node *n;
    bool             last = true;    /* only the rightmost nodes are above us */

    grow_root(m);
    n = m->root;
    while (!n->is_leaf) {
        unsigned         i = count_up_to(n, head, key);
        struct row_node *kid = n->kids[i];

        last = last && i == n->count;
        if (kid->count == FANOUT) {
            split_kid(m, n, i, last && count_up_to(kid, head, key) == FANOUT);
            i = count_up_to(n, head, key);
        }
        n = n->kids[i];
    }
    *up_to = count_up_to(n, head, key);
    return n;
}

/* The row of the key, new or old, with room for the value; `len` and `deleted` are for the caller to set. */
static struct row *row_with_room(struct row_map *m, struct view key, size_t len)
{
    uint64_t         head = head_of(key);
    unsigned         up_to = 0;
    struct row_node *leaf = leaf_with_room(m, head, key, &up_to);
    struct row      *old = up_to > 0 ? leaf->rows[up_to - 1] : NULL;
    struct row      *r;

    if (!old || !view_eq(row_key(old), key)) {
        r = row_new(m, key, len);
        node_insert(leaf, up_to, head, r);
        m->count++;
        return r;
    }
    if (len <= old->room)
        return old;
    /* It grows: half as much again, so that what grows step by step leaves little behind. Separators above may still
     * name the old row; its key is the same. */
    r = row_new(m, key, len + len / 2);
    r->is_new = old->is_new;
    leaf->rows[up_to - 1] = r;
    return r;
}

static struct row *put_row(struct row_map *m, struct view key, struct view value)
{
    struct row *r = row_with_room(m, key, value.len);

    if (value.len)
        memcpy(r->bytes + r->key_len, value.p, value.len);
    r->len = (uint32_t)value.len;
    r->deleted = 0;
    return r;
}

void row_map_put(struct row_map *m, struct view key, struct view value)
{
    (void)put_row(m, key, value);
}

void row_map_insert(struct row_map *m, struct view key, struct view value)
{
    size_t      count_before = m->count;
    struct row *r = put_row(m, key, value);

    if (m->count > count_before) /* or it has replaced a tombstone */
        r->is_new = 1;
}

static void remove_unless_separator(struct row_map *m, struct view key)
{
    unsigned         up_to = 0;
    struct row_node *leaf = leaf_of(m, key, &up_to);

    if (up_to <= 1)
        return;
    leaf_remove(leaf, up_to - 1);
    m->count--;
}

void row_map_delete(struct row_map *m, struct view key)
{
    struct row *r = row_with_room(m, key, 0);

    r->len = 0;
    r->deleted = 1;
    if (r->is_new)
        remove_unless_separator(m, key);
}

/* ---- walking -------------------------------------------------------------------------------------------------------- */

static void skip_to_next_leaf(struct row_cursor *c)
{
    if (c->leaf && c->at == c->leaf->count)
        *c = (struct row_cursor){ c->leaf->next, 0 };
}

struct row_cursor row_map_seek(const struct row_map *m, struct view key)
{
    struct row_cursor c = { 0 };

    c.leaf = leaf_of(m, key, &c.at);
    if (c.at > 0 && view_eq(row_key(c.leaf->rows[c.at - 1]), key))
        c.at--;
    skip_to_next_leaf(&c);
    return c;
}

const struct row *row_cursor_row(const struct row_cursor *c)
{
    return c->leaf ? c->leaf->rows[c->at] : NULL;
}

void row_cursor_next(struct row_cursor *c)
{
    c->at++;
    skip_to_next_leaf(c);
}

void row_cursor_delete(const struct row_cursor *c)
{
    struct row *r = c->leaf->rows[c->at];

    r->len = 0;
    r->deleted = 1;
}
