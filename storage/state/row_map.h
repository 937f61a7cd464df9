#pragma once
/*
 * row_map.h - rows in memory, ordered by key: one layer of one table.
 *
 *      inner  [ separators ]           leaf  [ first 8 bytes of each key | rows ] ──► next leaf
 *              │    │    │
 *            leaf  leaf  leaf          row   lengths, key, value
 *
 * A B+ tree whose nodes never merge. A deleted row stays as a tombstone if it may
 * hide a row of the layer below, or if it is the first of its leaf. That makes every
 * separator a row that exists. Comparisons look at the eight bytes in the node
 * and go to the row only where those are equal. Rows and nodes lie in blocks that
 * are freed with the map; a value is overwritten in place where it fits. Large
 * blocks are pages of their own: what a checkpoint frees goes back to the system.
 *
 * Ownership  keys and values are copied. Rows live until row_map_fini(), but a
 *            value moves or changes with the next put of its key.
 * Threads    one; any number of readers while nobody writes.
 */
#include "broker/lib/base/view.h"

struct row_node;
struct row_block;

struct row {
    uint32_t len;         /* of the value */
    uint32_t room;        /* of the place it lies in */
    uint32_t key_len : 30;
    uint32_t is_new : 1; /* the layers below have no row with this key */
    uint32_t deleted : 1;
    char     bytes[];     /* key, value */
};

struct row_map {
    struct row_node  *root;
    struct row_block *blocks;    /* newest first */
    size_t            bytes;     /* all memory */
    size_t            count;     /* rows, tombstones too */
};

/* Where in the order; the next insertion or row_map_delete() makes it invalid. */
struct row_cursor {
    const struct row_node *leaf;
    unsigned               at;
};

void row_map_init(struct row_map *m);
void row_map_fini(struct row_map *m);

void row_map_put(struct row_map *m, struct view key, struct view value);
/* The same for a key that has no row in this layer or, unless a tombstone here hides it, in those below. */
void row_map_insert(struct row_map *m, struct view key, struct view value);
void row_map_delete(struct row_map *m, struct view key);

/* NULL: neither a row nor a tombstone. */
const struct row *row_map_find(const struct row_map *m, struct view key);
/* The last one at or below `key`, or NULL. */
const struct row *row_map_floor(const struct row_map *m, struct view key);

/* The last one of all, or NULL. */
const struct row *row_map_last(const struct row_map *m);

/* At the first one at or above `key`. */
struct row_cursor row_map_seek(const struct row_map *m, struct view key);
/* NULL: behind the last. */
const struct row *row_cursor_row(const struct row_cursor *c);
void              row_cursor_next(struct row_cursor *c);
/* Makes the row there a tombstone; the cursor stays valid. */
void row_cursor_delete(const struct row_cursor *c);

static inline struct view row_key(const struct row *r)
{
    return (struct view){ r->bytes, r->key_len };
}

static inline struct view row_value(const struct row *r)
{
    return (struct view){ r->bytes + r->key_len, r->len };
}

/* The order of keys: bytes as numbers, then length. */
static inline int key_compare(struct view a, struct view b)
{
    size_t n = min_size(a.len, b.len);
    int    c = n ? memcmp(a.p, b.p, n) : 0;

    return c ? c : (a.len > b.len) - (a.len < b.len);
}
