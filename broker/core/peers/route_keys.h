#pragma once
/*
 * route_keys.h - which topics a node wants, in 4 bytes for each filter.
 *
 * A filter becomes a key: the hash of all of it, or, with a wildcard, of the
 * literal levels before the first. A topic is wanted when its own hash is there,
 * or that of any of its beginnings: a superset of what matches, since the node
 * that wants it matches exactly.
 *
 * That says too little about a filter that begins with +, or has literal levels
 * after one. Such a filter has a shape: which levels are literal, and whether it
 * ends with #. Its key is the hash of those levels, and a topic is also looked up
 * once for each shape that the node has.
 *
 *   here                                   on every other node
 *   struct key_counts: key -> how many ──► struct key_set: keys, looked up by publishers without a lock
 *                      first and last
 *
 * Threads    key_counts: under the owner's lock. key_set: one writer; readers registered with qsbr.
 */
#include "broker/lib/base/view.h"

/* Of a filter without $share/ and the like. `durable`: only what arrives at QoS 0 is wanted there. *depth: literal
 * levels of a filter with a wildcard, else KEY_EXACT. */
enum { KEY_EXACT = 63 };
uint32_t route_key_of(struct view filter, bool durable, unsigned *depth);

/* A bit for each literal level among the first SHAPE_LEVELS; the highest bit: it does not end with #. 0: it needs no shape. */
enum { SHAPE_LEVELS = 31, SHAPES_MAX = 64 };
uint32_t route_shape_of(struct view filter);
uint32_t route_shaped_key_of(struct view filter, uint32_t shape, bool durable);

/* Shapes stay for as long as their node runs. One writer; any thread may read. */
struct shape_list {
    _Atomic uint32_t count;
    _Atomic uint32_t shapes[SHAPES_MAX];
};

/* False: it is new, and the list is full. */
bool shape_list_add(struct shape_list *l, uint32_t shape);

/* ---- the node's own ---- */

struct key_count {
    uint32_t key;      /* 0: free */
    uint32_t count;    /* 0: it was there */
};

struct key_counts {
    struct key_count *slots;
    uint32_t          capacity;
    uint32_t          used;
};

/* True: the first one. */
bool key_counts_add(struct key_counts *c, uint32_t key);
/* True: the last one. */
bool key_counts_remove(struct key_counts *c, uint32_t key);
void key_counts_free(struct key_counts *c);

/* ---- another node's ---- */

struct key_table;
struct key_set {
    _Atomic(struct key_table *) table;     /* NULL: empty */
    _Atomic uint64_t            depths;    /* a bit for each depth some key has, or had: where to look */
    struct shape_list           shapes;    /* likewise */
    uint32_t                    used;      /* the writer's, as the next */
    uint32_t                    live;
};

/* Before the first key of a new depth. */
void key_set_look_at(struct key_set *s, uint64_t depths);
void key_set_add(struct key_set *s, uint32_t key);
void key_set_remove(struct key_set *s, uint32_t key);
void key_set_clear(struct key_set *s);

struct level_hashes {
    unsigned count;    /* of all levels; 0: not made yet */
    uint64_t hashes[SHAPE_LEVELS];
};

/* A topic's keys, made as they are asked for. `known` and `levels.count` begin as 0. */
struct topic_keys {
    struct view topic;
    bool        qos0;                      /* durable sessions get the message at QoS 0 */
    uint64_t    known;                     /* depths made */
    uint32_t    keys[2][KEY_EXACT + 1];    /* [durable][depth] */
    struct level_hashes levels;
};

/* Before that of several sets: what key_set_wants() will read is on its way from memory, for all of them at once. */
void key_set_fetch(const struct key_set *s, struct topic_keys *t);
bool key_set_wants(const struct key_set *s, struct topic_keys *t);
/* Whether a durable session there may have a matching filter. */
bool key_set_has_durable(const struct key_set *s, struct topic_keys *t);
