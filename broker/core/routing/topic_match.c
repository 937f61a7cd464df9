/*
 * topic_match.c - topic name -> entries: the reading side of the topic index.
 *
 * A miss of the cache costs one probe for the exact filter and one for each
 * prefix of a wildcard filter that the topic runs into. The hashes of all
 * literal prefixes are known before the first probe, so their slots are
 * fetched together; only paths through a '+' are followed one by one.
 *
 *      topic  a/b/c       ""  --literal-->  a  --literal-->  a/b  --literal--> a/b/c (FILTER?)
 *                          |                 |
 *                          '+'               '+'-->  a/+  --literal-->  a/+/c (FILTER?)
 *
 * At each prefix on the way the entries of <prefix>/# match. The walk goes
 * depth first with its own stack; it visits a prefix at most once, so it is
 * bounded by the prefixes there are.
 */
#include <stdlib.h>

#include "broker/core/routing/topic_table.h"
#include "broker/lib/base/mem.h"

#define CACHED_MAX_BYTES 4096u     /* longer routes and topics are matched each time */
#define TICKS_A_ROUND    32u       /* match_cache_tick() has seen every slot then */
#define ROUTE_KEEP       8192u     /* entries of scratch kept between matches */
#define LEVELS_KEEP      256u      /* levels of scratch kept between matches */
#define PREFETCH_LEVELS  16u

struct level {
    uint64_t hash;
    uint32_t begin;    /* in the topic */
    uint32_t plus;     /* the level of the i-th '+' on the way to where the walk is */
};

/* A prefix still to be visited. */
struct step {
    uint64_t path;
    uint32_t depth;     /* levels in it */
    uint32_t plusses;   /* of these, '+'; the upper bit: the last one is */
};
#define STEP_BY_PLUS ((uint32_t)1 << 31)

struct cached {
    uint64_t           epoch_all;
    uint64_t           epoch;
    uint16_t           cell;
    uint16_t           topic_len;
    uint16_t           size;     /* bytes allocated */
    bool               is_used;  /* since match_cache_tick() was here */
    struct topic_route route;    /* and behind its entries, the topic */
};

/* Of a topic's hash the upper half: the lower one is where its slot lies. */
struct cache_slot {
    uint32_t       half;      /* of the topic of `cached` */
    uint32_t       passed;    /* of the last topic that came and was not kept */
    struct cached *cached;
};

struct match_cache {
    uint64_t            serial;    /* of the index the routes are of */
    size_t              mask;
    size_t              at;        /* match_cache_tick() looks there next */
    struct cache_slot  *slots;     /* NULL: no caching */
    struct cache_slot   newest;    /* the last one that was not kept: a publish may ask for it twice */
    struct topic_route *route;     /* scratch, as the next three */
    uint32_t            route_room;
    uint32_t            level_room;
    struct level       *levels;
    struct step        *steps;
};

/* ---- the walk ---- */

/* One match under way. */
struct walk {
    struct match_cache *c;
    struct view         topic;
    uint32_t            levels;
    bool                dollar;
};

static void route_push(struct match_cache *c, struct filter_entry *e)
{
    if (c->route->count == c->route_room) {
        c->route_room *= 2;
        c->route = mem_realloc(c->route, sizeof(*c->route) + c->route_room * sizeof(c->route->entries[0]));
    }
    c->route->entries[c->route->count++] = e;
}

static void scratch_resize(struct match_cache *c, uint32_t room)
{
    c->level_room = room;
    c->levels = mem_realloc(c->levels, room * sizeof(c->levels[0]));
    c->steps = mem_realloc(c->steps, (room + 1) * sizeof(c->steps[0]));    /* one a level waits, at most, and one is new */
}

static void split_levels(struct walk *w)
{
    struct match_cache *c = w->c;
    const char         *p = w->topic.p;
    const char         *end = p + w->topic.len;
    uint32_t            n = 0;
    bool                more = true;

    while (more) {
        const char *stop;

        if (n + 1 == c->level_room)
            scratch_resize(c, c->level_room * 2);
        c->levels[n].begin = (uint32_t)(p - w->topic.p);
        c->levels[n++].hash = path_level(p, end, &stop);
        more = stop < end;
        p = stop + 1;
    }
    w->levels = n;
    c->levels[n].begin = (uint32_t)w->topic.len + 1;    /* as if another level followed */
}

static void prefetch_run(const struct topic_index *ix, uint64_t hash)
{
    struct run run = run_of(ix, hash);

    if (run.table)
        __builtin_prefetch(&run.table->slots[run.next]);
}

static void prefetch_literals(const struct topic_index *ix, const struct walk *w)
{
    uint64_t path = PATH_ROOT;

    for (uint32_t i = 0; i < w->levels && i < PREFETCH_LEVELS; i++) {
        path = path_step(path, w->c->levels[i].hash);
        prefetch_run(ix, path);
    }
}

/*
 * Is the entry's filter the path the walk took: the topic's first `depth`
 * levels, with '+' in place of those it took so, and then `tail`?
 * Comparing with the path, not only with the topic, an entry found by way of
 * another path with the same hash is not counted twice.
 */
static bool spells_path(const struct walk *w, const struct filter_entry *e, uint32_t depth, uint32_t plusses,
                        struct view tail)
{
    const struct level *levels = w->c->levels;
    struct view         f = entry_filter(e);
    size_t              at = 0;    /* in the topic */
    size_t              run;

    for (uint32_t i = 0; i < plusses; i++) {
        uint32_t plus = levels[i].plus;

        run = levels[plus].begin - at;
        if (f.len < run + 1 || memcmp(f.p, w->topic.p + at, run) != 0 || f.p[run] != '+')
            return false;
        f = view_skip(f, run + 1);
        at = levels[plus + 1].begin - 1;
    }
    run = (depth ? levels[depth].begin - 1 : 0) - at;
    return f.len == run + tail.len && memcmp(f.p, w->topic.p + at, run) == 0 &&
           memcmp(f.p + run, tail.p, tail.len) == 0;
}

/* Takes the entries found at one prefix, and returns its counts. */
static uint64_t visit(const struct topic_index *ix, const struct walk *w, uint64_t path, uint32_t depth,
                      uint32_t plusses)
{
    struct run    run = run_of(ix, path);
    bool          end = depth == w->levels;
    bool          multi = !(depth == 0 && w->dollar);    /* [MQTT-4.7.2-1] */
    uint64_t      prefix = 0;
    enum key_kind kind;
    uint64_t      word;

    while (run_next(&run, &kind, &word)) {
        if (kind == KEY_PREFIX)
            prefix = word;
        else if (kind == KEY_FILTER && end && spells_path(w, word_entry(word), depth, plusses, VIEW("")))
            route_push(w->c, word_entry(word));
        else if (kind == KEY_MULTI && multi &&
                 spells_path(w, word_entry(word), depth, plusses, depth ? VIEW("/#") : VIEW("#")))
            route_push(w->c, word_entry(word));
    }
    return prefix;
}

static void walk_wildcards(const struct topic_index *ix, struct walk *w)
{
    struct step  *steps = w->c->steps;
    struct level *levels = w->c->levels;
    uint32_t      n = 0;

    steps[n++] = (struct step){ PATH_ROOT, 0, 0 };
    while (n > 0) {
        struct step s = steps[--n];
        uint32_t    plusses = s.plusses & ~STEP_BY_PLUS;
        uint64_t    prefix;

        if (s.plusses & STEP_BY_PLUS)    /* what stands below in `plus` is still of this path: depth first */
            levels[plusses - 1].plus = s.depth - 1;
        prefix = visit(ix, w, s.path, s.depth, plusses);
        if (s.depth == w->levels)
            continue;
        if (PREFIX_PLUSSES(prefix) && !(s.depth == 0 && w->dollar)) {    /* [MQTT-4.7.2-1] */
            uint64_t path = path_step(s.path, PATH_PLUS);

            prefetch_run(ix, path);
            steps[n++] = (struct step){ path, s.depth + 1, (plusses + 1) | STEP_BY_PLUS };
        }
        if (PREFIX_LITERALS(prefix))
            steps[n++] = (struct step){ path_step(s.path, levels[s.depth].hash), s.depth + 1, plusses };
    }
}

static void take_exact(const struct topic_index *ix, struct match_cache *c, struct view topic, uint64_t hash)
{
    struct run    run = run_of(ix, hash);
    enum key_kind kind;
    uint64_t      word;

    while (run_next(&run, &kind, &word))
        if (kind == KEY_EXACT && view_eq(entry_filter(word_entry(word)), topic))
            route_push(c, word_entry(word));
}

static bool has_wildcards(const struct topic_index *ix)
{
    struct run    run = run_of(ix, PATH_ROOT);
    enum key_kind kind;
    uint64_t      word;

    while (run_next(&run, &kind, &word))
        if (kind == KEY_PREFIX || kind == KEY_MULTI)
            return true;
    return false;
}

/* Leaves the entries in c->route. */
static void match(const struct topic_index *ix, struct match_cache *c, struct view topic, uint64_t hash)
{
    struct walk w = { .c = c, .topic = topic, .dollar = topic.len && topic.p[0] == '$' };

    if (c->route_room > ROUTE_KEEP) {
        c->route_room = 16;
        c->route = mem_realloc(c->route, sizeof(*c->route) + c->route_room * sizeof(c->route->entries[0]));
    }
    c->route->count = 0;
    prefetch_run(ix, hash);
    if (has_wildcards(ix)) {
        split_levels(&w);
        prefetch_literals(ix, &w);
        walk_wildcards(ix, &w);
        if (c->level_room > LEVELS_KEEP)
            scratch_resize(c, LEVELS_KEEP);
    }
    take_exact(ix, c, topic, hash);
}

/* ---- the cache ---- */

struct match_cache *match_cache_new(unsigned log2_slots)
{
    struct match_cache *c = mem_zalloc(sizeof(*c));

    if (log2_slots) {
        c->mask = ((size_t)1 << log2_slots) - 1;
        c->slots = mem_zalloc((c->mask + 1) * sizeof(c->slots[0]));
    }
    c->route_room = 16;
    c->route = mem_alloc(sizeof(*c->route) + c->route_room * sizeof(c->route->entries[0]));
    scratch_resize(c, 32);
    return c;
}

static void slot_clear(struct cache_slot *s)
{
    free(s->cached);
    *s = (struct cache_slot){ 0 };
}

static void cache_flush(struct match_cache *c)
{
    for (size_t i = 0; c->slots && i <= c->mask; i++)
        slot_clear(&c->slots[i]);
    slot_clear(&c->newest);
}

void match_cache_free(struct match_cache *c)
{
    if (!c)
        return;
    cache_flush(c);
    free(c->slots);
    free(c->route);
    free(c->levels);
    free(c->steps);
    free(c);
}

void match_cache_tick(struct match_cache *c)
{
    for (size_t n = c->slots ? (c->mask + TICKS_A_ROUND) / TICKS_A_ROUND : 0; n > 0; n--) {
        struct cache_slot *s = &c->slots[c->at];

        c->at = (c->at + 1) & c->mask;
        if (s->cached && !s->cached->is_used)
            slot_clear(s);
        else if (s->cached)
            s->cached->is_used = false;
    }
}

static char *cached_topic(struct cached *e)
{
    return (char *)&e->route.entries[e->route.count];
}

/*
 * An entry in a cached route may be freed memory, unless the epochs stand as
 * they did before that route was made: an entry that goes moves its epoch
 * before it is deferred, so who still reads the old epoch has passed no
 * quiescent state since and holds up the free.
 */
static inline bool slot_holds(const struct topic_index *ix, const struct cache_slot *s, uint32_t half,
                              struct view topic)
{
    struct cached *e = s->cached;

    return e && s->half == half && e->topic_len == topic.len && memcmp(cached_topic(e), topic.p, topic.len) == 0 &&
           atomic_load_explicit(&ix->epochs[e->cell], memory_order_acquire) == e->epoch &&
           atomic_load_explicit(&ix->epoch_all, memory_order_acquire) == e->epoch_all;
}

static void cache_fill(struct cache_slot *s, uint32_t half, const struct cached *head, const struct topic_route *route,
                       struct view topic)
{
    size_t entries = route->count * sizeof(route->entries[0]);
    size_t size = (sizeof(struct cached) + entries + topic.len + 31) & ~(size_t)31;

    if (size > CACHED_MAX_BYTES)
        return;
    if (!s->cached || s->cached->size < size) {
        free(s->cached);
        s->cached = mem_alloc(size);
        s->cached->size = (uint16_t)size;
    }
    s->half = half;
    s->cached->epoch_all = head->epoch_all;
    s->cached->epoch = head->epoch;
    s->cached->cell = head->cell;
    s->cached->topic_len = (uint16_t)topic.len;
    s->cached->is_used = true;
    s->cached->route.count = route->count;
    memcpy(s->cached->route.entries, route->entries, entries);
    memcpy(cached_topic(s->cached), topic.p, topic.len);
}

/* Where the route of a topic goes that is in no slot. One that comes for the first time may well be the only one of its kind: it
 * takes no place from others, and no memory. */
static struct cache_slot *slot_for(struct match_cache *c, struct cache_slot *s, uint32_t half)
{
    if (s->half == half || s->passed == half)
        return s;
    s->passed = half;
    return &c->newest;
}

const struct topic_route *topic_match(struct topic_index *ix, struct match_cache *c, struct view topic, uint64_t hash)
{
    uint32_t           half = (uint32_t)(hash >> 32);
    struct cache_slot *s;
    struct cached      head;

    if (!c->slots) {
        match(ix, c, topic, hash);
        return c->route;
    }
    if (UNLIKELY(c->serial != ix->serial)) {
        cache_flush(c);
        c->serial = ix->serial;
    }
    s = &c->slots[hash & c->mask];
    if (LIKELY(slot_holds(ix, s, half, topic))) {
        s->cached->is_used = true;
        return &s->cached->route;
    }
    if (slot_holds(ix, &c->newest, half, topic))
        return &c->newest.cached->route;

    head.cell = (uint16_t)epoch_cell(path_head(topic));
    head.epoch = atomic_load_explicit(&ix->epochs[head.cell], memory_order_acquire);
    head.epoch_all = atomic_load_explicit(&ix->epoch_all, memory_order_acquire);
    match(ix, c, topic, hash);    /* after the epochs were read: what comes meanwhile makes the route stale */
    cache_fill(slot_for(c, s, half), half, &head, c->route, topic);
    return c->route;
}
