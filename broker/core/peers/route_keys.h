#pragma once
/*
 * route_keys.h - which topics a node wants, in 4 bytes for each filter.
 *
 * A filter becomes a key: the hash of all of it, or, with a wildcard, of the
 * literal levels before the first. A topic is wanted when its own hash is there,
 * or that of any of its beginnings: a superset of what matches, since the node
 * that wants it matches exactly.
 *
 *   here                                   on every other node
 *   struct key_counts: key -> how many ──► struct key_set: keys, looked up by publishers without a lock
 *                      first and last
 *
 * Threads    key_counts: under the owner's lock. key_set: one writer; readers registered with qsbr.
 */
#include "broker/lib/base/view.h"

/* Of a filter without $share/ and the like. `durable`: only QoS 0 is wanted there, the log has the rest. *depth: literal
 * levels of a filter with a wildcard, else KEY_EXACT. */
enum { KEY_EXACT = 63 };
uint32_t route_key_of(struct view filter, bool durable, unsigned *depth);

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
    uint32_t                    used;      /* the writer's, as the next */
    uint32_t                    live;
};

/* Before the first key of a new depth. */
void key_set_look_at(struct key_set *s, uint64_t depths);
void key_set_add(struct key_set *s, uint32_t key);
void key_set_remove(struct key_set *s, uint32_t key);
void key_set_clear(struct key_set *s);

/* A topic's keys, made as they are asked for. */
struct topic_keys {
    struct view topic;
    bool        qos0;
    uint64_t    known;                     /* depths made */
    uint32_t    keys[2][KEY_EXACT + 1];    /* [durable][depth] */
};

/* Before that of several sets: what key_set_wants() will read is on its way from memory, for all of them at once. */
void key_set_fetch(const struct key_set *s, struct topic_keys *t);
bool key_set_wants(const struct key_set *s, struct topic_keys *t);
