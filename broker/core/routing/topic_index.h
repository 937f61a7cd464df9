#pragma once
/*
 * topic_index.h - topic filter -> who subscribed, shared by all workers.
 *
 *   publisher's worker                        any worker w
 *   topic_match(topic) -> route               topic_match(topic) -> route
 *     for each entry: filter_entry_slots()      for each entry: filter_entry_members(e, w)
 *     -> which workers must see it              -> its own subscriptions, delivered to
 *
 * One entry per distinct filter. Under it one member list per slot: slots
 * 0 .. workers-1 are the workers' own lists, read by that worker alone and
 * without a lock; slot TOPIC_SLOT_GLOBAL is a list everybody may read (shared
 * groups, later rules and durable interest): copy-on-write, freed by qsbr.
 *
 * The table is keyed by 64-bit hashes of paths: h(child) = mix(h(parent),
 * hash(level)), with a constant for '+', so all probes of a topic are known
 * before the first is made. A filter without wildcards is one entry under the
 * hash of the whole string; a wildcard filter has entries for its prefixes,
 * too. Hashes only find candidates: the stored filter is compared.
 *
 * In front of it each reader thread has a direct-mapped cache of routes, valid
 * while the epochs of the topic's first two levels have not moved. An entry
 * that exists gets and loses members without moving an epoch.
 *
 * Ownership  members embed a struct topic_member; it must be removed before its
 *            memory goes, and memory of a slot-GLOBAL member must go by qsbr_defer().
 * Threads    add, remove: the thread that owns the slot (GLOBAL: any), which
 *            takes the lock of a shard. match and the entry readers: any thread
 *            registered with qsbr; results are good until its next quiescent
 *            state. The match cache belongs to one thread.
 */
#include "broker/lib/base/view.h"

#define TOPIC_WORKERS_MAX 62u
#define TOPIC_SLOT_GLOBAL 63u
#define TOPIC_SLOT_COMMON 64u    /* in GLOBAL, under any number of filters: topic_index_exchange() */

struct filter_entry;
struct topic_index;
struct match_cache;

/* 16 bytes, embedded at any place of a subscription. */
struct topic_member {
    struct filter_entry *entry;       /* NULL: not in the index */
    uint32_t             _position;   /* in its slot's list */
    uint8_t              _slot;
    uint8_t              spare[3];    /* the embedder's, e.g. subscription options */
};

struct topic_index *topic_index_new(unsigned workers);
void topic_index_free(struct topic_index *ix);    /* no members left; no reader */

/* Adds the member under the filter (no $share/ or $exclusive/ prefix; checked
 * by topic_filter_parse). Adding the same member twice is a bug. After the
 * return every publish that starts matching sees it. Returns true when this
 * filter had no member before. */
bool topic_index_add(struct topic_index *ix, struct view filter, unsigned slot, struct topic_member *m);
/* Returns true when the filter has no member any more (its entry is gone). */
bool topic_index_remove(struct topic_index *ix, struct topic_member *m);

/*
 * For whoever knows a member of slot GLOBAL by what it is and not by its address. fn is given each that the filter has, under
 * a lock, until it answers something else than NULL: the member that is in that place from then on. `alone`: the filter has
 * no other member; its entry then takes as little room as if there had never been one.
 *
 * Where a member is alone, one that many filters have in common may take its place (its _slot is TOPIC_SLOT_COMMON). It is
 * never removed: an own one takes its place before.
 */
typedef struct topic_member *topic_exchange_fn(struct topic_member *m, bool alone, void *arg);
void topic_index_exchange(struct topic_index *ix, struct view filter, topic_exchange_fn *fn, void *arg);

/* How many entries have gone, ever. An entry found by a match made after this was
 * read may be handed to another worker together with the number: while the number
 * there, read within a turn, is the same, the entry is good until the end of that turn. */
uint64_t topic_index_removals(const struct topic_index *ix);

/* The entry of exactly this filter, or NULL. Good until the next quiescent state. */
struct filter_entry *topic_index_find(struct topic_index *ix, struct view filter);

size_t topic_index_filters(const struct topic_index *ix);    /* distinct filters with members */

/* Calls fn for each filter that has members, in no order; filters added or removed meanwhile may or may not be seen. */
void topic_index_each(struct topic_index *ix, bool (*fn)(const struct filter_entry *e, void *arg), void *arg);

/* The same in portions: up to `max` from *at on (begin with all zero). fn returns false for the first one it does not
 * take, and *at stands there. False: there are no more. A filter that is there all the time is seen once, or twice if
 * its neighbours came or went meanwhile. */
struct index_place {
    uint32_t shard;
    uint32_t slot;
    uint32_t capacity;    /* of the table the slot is of */
};
bool topic_index_some(struct topic_index *ix, struct index_place *at, size_t max,
                      bool (*fn)(const struct filter_entry *e, void *arg), void *arg);
/* Passes over n filters, most of them without a look; returns how many there were. */
uint64_t topic_index_skip(struct topic_index *ix, struct index_place *at, uint64_t n);

/* ---- matching ---- */

struct topic_route {
    uint32_t             count;
    struct filter_entry *entries[];
};

/* log2_slots: 0 disables caching (each match is made anew). */
struct match_cache *match_cache_new(unsigned log2_slots);
void match_cache_free(struct match_cache *c);
/* Once a second: routes that nobody has asked for in the last half a minute go. Those got before are no longer good. */
void match_cache_tick(struct match_cache *c);

/* All entries whose filter matches the topic name [MQTT-4.7.1-1..3, 4.7.2-1]. hash is hash_view(topic).
 * Never NULL; count 0 when nobody subscribed. Good until the caller's next
 * quiescent state or its next match, whichever comes first. */
const struct topic_route *topic_match(struct topic_index *ix, struct match_cache *c, struct view topic, uint64_t hash);

/* ---- entries ---- */

struct view filter_entry_filter(const struct filter_entry *e);
/* Bit per slot that has members. */
uint64_t filter_entry_slots(const struct filter_entry *e);
/* The members of one slot; *count is 0 when there are none. Own slot: good
 * until this thread changes it. GLOBAL: until the next quiescent state. */
struct topic_member *const *filter_entry_members(struct filter_entry *e, unsigned slot, uint32_t *count);
