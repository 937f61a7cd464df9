#pragma once
/*
 * filter_match.h - topic name -> the filters of a shard that want it.
 *
 * Those without wildcards, which most are, lie under the hash of their bytes in
 * a table of eight bytes each (filter_table.h). The others have an open table,
 * keyed by 61 bits of a path hash (mqtt/topic_path.h) and three of what stands
 * there; equal keys may stand side by side:
 *
 *      FILTER   a wildcard filter that ends at this path
 *      MULTI    <this path>/#
 *      PREFIX   how many wildcard filters go on from here, by a literal level (low half), by '+' (high half)
 *      QUEUE    kind 2: found by name, matched by nothing
 *      _LIST    all shared groups and streams with one pattern, even an exact one. With a slot each, they would form
 *               a long probe sequence that other topics must pass
 *
 * A topic is walked along the prefixes there are, so the cost does not depend on
 * the number of filters. Hashes are seeded by process and only find candidates:
 * each is compared with the topic, and answers come by ascending fid, so that
 * all replicas index alike. Answers with several filters are cached by topic
 * until a filter is added or removed.
 *
 * Ownership  filters are the caller's; all zero is an empty table.
 * Threads    the state thread.
 */
#include "broker/lib/base/view.h"
#include "storage/shard/filter_table.h"

struct filter;
struct match_cache;
struct match_slot;
struct match_step;

struct match_table {
    struct filter_table exact;
    struct match_slot  *slots;
    uint32_t            capacity;
    uint32_t            used;
    uint32_t            wildcards;    /* filters that have some */
    uint32_t            exact_listed; /* groups and streams that have none */
    uint32_t            found_room;
    uint32_t            step_room;
    struct filter     **found;        /* the last answer */
    struct match_step  *steps;
    struct match_cache *cache;        /* NULL: no answer has had several filters */
};

void match_fini(struct match_table *t);

/* Its text is not there yet / is there. */
void match_add(struct match_table *t, struct filter *f);
void match_remove(struct match_table *t, struct filter *f);

/* The filter of exactly this kind and text, or NULL. */
struct filter *match_find(const struct match_table *t, uint8_t kind, struct view text);
/* All filters that match [MQTT-4.7.1-1..3], [MQTT-4.7.2-1], by ascending fid; good until the next call. */
size_t match_topic(struct match_table *t, struct view topic, struct filter *const **out);
