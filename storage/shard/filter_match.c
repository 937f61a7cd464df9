/* filter_match.c - the table, and the walk of a topic through it. */
#include "storage/shard/filter_match.h"

#include <stdlib.h>

#include "broker/lib/base/hash.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/mqtt/topic.h"
#include "broker/lib/mqtt/topic_path.h"
#include "storage/shard/collection/collection_command.h"
#include "storage/shard/filters.h"

enum { CAPACITY_MIN = 64, FILL_MOST = 85, SORT_BY_HAND = 16 };
enum { CACHE_SLOTS = 512, CACHED_FILTERS_MIN = 4, CACHED_FILTERS_MAX = 16, CACHED_TOPIC_MAX = 116 };

/* The low bits of a key; never 0: that is a free slot. */
enum key_kind { KEY_FILTER_LIST = 1, KEY_MULTI_LIST, KEY_QUEUE, KEY_PREFIX, KEY_FILTER, KEY_MULTI, KEY_EXACT_LIST };
#define KEY_KIND ((uint64_t)7)

#define PREFIX_LITERAL     ((uint64_t)1)
#define PREFIX_PLUS        ((uint64_t)1 << 32)
#define PREFIX_LITERALS(w) ((uint32_t)(w))
#define PREFIX_PLUSSES(w)  ((uint32_t)((w) >> 32))

struct match_slot {
    uint64_t key;
    uint64_t word;    /* struct filter *, struct filter_list *, or counts */
};

/* Owned by its slot, and never empty. */
struct filter_list {
    size_t         count;
    struct filter *filters[];
};

/* A path still to be visited, and the levels of the topic behind it. */
struct match_step {
    uint64_t    path;
    const char *rest;    /* NULL: none */
};

struct cached_answer {
    uint64_t       version;
    uint16_t       count; /* 0: the slot is free */
    uint16_t       topic_len;
    char           topic[CACHED_TOPIC_MAX];
    struct filter *filters[CACHED_FILTERS_MAX];
};

struct match_cache {
    uint64_t             version; /* rises with each change of the filters */
    struct cached_answer answers[CACHE_SLOTS];
};

/* ---- the cache ---- */

static void cache_invalidate(struct match_table *t)
{
    if (t->cache)
        t->cache->version++;
}

static const struct cached_answer *cache_find(const struct match_cache *cache, struct view topic)
{
    const struct cached_answer *a = &cache->answers[hash_view(topic) % CACHE_SLOTS];

    return a->count && a->version == cache->version && view_eq((struct view){ a->topic, a->topic_len }, topic) ? a : NULL;
}

/* An answer with few filters costs little more than a look into the cache. */
static void cache_store(struct match_table *t, struct view topic, size_t count)
{
    struct cached_answer *a;

    if (count < CACHED_FILTERS_MIN || count > CACHED_FILTERS_MAX || topic.len > CACHED_TOPIC_MAX)
        return;
    if (!t->cache)
        t->cache = mem_zalloc(sizeof(*t->cache));
    a = &t->cache->answers[hash_view(topic) % CACHE_SLOTS];
    a->version = t->cache->version;
    a->count = (uint16_t)count;
    a->topic_len = (uint16_t)topic.len;
    memcpy(a->topic, topic.p, topic.len);
    memcpy(a->filters, t->found, count * sizeof(struct filter *));
}

/* ---- the table ---- */

static uint64_t key_of(uint64_t hash, enum key_kind kind)
{
    return (hash & ~KEY_KIND) | kind;
}

static uint32_t home_of(const struct match_table *t, uint64_t key)
{
    return (uint32_t)((key >> 32) * t->capacity >> 32);
}

static uint32_t next_slot(const struct match_table *t, uint32_t i)
{
    return i + 1 == t->capacity ? 0 : i + 1;
}

static void put(struct match_table *t, struct match_slot slot)
{
    uint32_t i = home_of(t, slot.key);

    while (t->slots[i].key)
        i = next_slot(t, i);
    t->slots[i] = slot;
}

static void grow(struct match_table *t)
{
    struct match_slot *old = t->slots;
    uint32_t           old_capacity = t->capacity;

    t->capacity = old_capacity ? old_capacity + old_capacity / 8 : CAPACITY_MIN;    /* filters are many: room is dear */
    t->slots = mem_zalloc(t->capacity * sizeof(*t->slots));
    for (uint32_t i = 0; i < old_capacity; i++)
        if (old[i].key)
            put(t, old[i]);
    free(old);
}

static void insert(struct match_table *t, uint64_t key, uint64_t word)
{
    if ((uint64_t)t->used * 100 >= (uint64_t)t->capacity * FILL_MOST)
        grow(t);
    put(t, (struct match_slot){ key, word });
    t->used++;
}

/* The slot of this key and word; with word 0 of any word. NULL: none. */
static struct match_slot *find(const struct match_table *t, uint64_t key, uint64_t word)
{
    if (t->capacity == 0)
        return NULL;
    for (uint32_t i = home_of(t, key); t->slots[i].key; i = next_slot(t, i))
        if (t->slots[i].key == key && (!word || t->slots[i].word == word))
            return &t->slots[i];
    return NULL;
}

/* May what is at home in `home` and lies in `at` stay there when the slot `hole` before it is empty? */
static bool reachable(uint32_t home, uint32_t hole, uint32_t at)
{
    return hole <= at ? hole < home && home <= at : hole < home || home <= at;
}

static void erase(struct match_table *t, struct match_slot *slot)
{
    uint32_t hole = (uint32_t)(slot - t->slots);

    for (uint32_t i = next_slot(t, hole); t->slots[i].key; i = next_slot(t, i)) {
        if (reachable(home_of(t, t->slots[i].key), hole, i))
            continue;
        t->slots[hole] = t->slots[i];
        hole = i;
    }
    t->slots[hole].key = 0;
    t->used--;
}

/* ---- lists ---- */

static bool key_is_list(uint64_t key)
{
    uint64_t kind = key & KEY_KIND;

    return kind == KEY_FILTER_LIST || kind == KEY_MULTI_LIST || kind == KEY_EXACT_LIST;
}

/* NULL for NULL. */
static struct filter_list *list_in_slot(const struct match_slot *slot)
{
    return slot ? (struct filter_list *)(uintptr_t)slot->word : NULL;
}

static void add_listed(struct match_table *t, uint64_t key, struct filter *f)
{
    struct match_slot  *slot = find(t, key, 0);
    struct filter_list *list = list_in_slot(slot);
    size_t              count = list ? list->count : 0;

    list = mem_realloc(list, sizeof(*list) + (count + 1) * sizeof(struct filter *));
    list->filters[count] = f;
    list->count = count + 1;
    if (slot)
        slot->word = (uintptr_t)list;
    else
        insert(t, key, (uintptr_t)list);
    t->exact_listed += (key & KEY_KIND) == KEY_EXACT_LIST;
}

static void remove_listed(struct match_table *t, uint64_t key, const struct filter *f)
{
    struct match_slot  *slot = find(t, key, 0);
    struct filter_list *list = list_in_slot(slot);
    size_t              i = 0;

    assert(list);
    while (list->filters[i] != f)
        i++;
    assert(i < list->count);
    list->filters[i] = list->filters[--list->count];
    t->exact_listed -= (key & KEY_KIND) == KEY_EXACT_LIST;
    if (list->count > 0)
        return;
    free(list);
    erase(t, slot);
}

/* ---- filters ---- */

static uint64_t word_of(const struct filter *f)
{
    return (uint64_t)(uintptr_t)f;
}

static struct filter *filter_of(uint64_t word)
{
    return (struct filter *)(uintptr_t)word;
}

static bool is_exact(uint8_t kind, struct view pattern)
{
    return kind == KIND_PLAIN && !topic_has_wildcard(pattern);
}

static uint64_t exact_hash(const struct filter *f)
{
    return hash_view(filter_pattern(f));
}

/* Of those that are not in the table `exact`. */
static uint64_t filter_key(uint8_t kind, struct view pattern)
{
    struct path_cursor c = path_begin(pattern);

    if (kind == KIND_QUEUE)
        return key_of(hash_view(pattern), KEY_QUEUE);
    if (!topic_has_wildcard(pattern))
        return key_of(hash_view(pattern), KEY_EXACT_LIST);
    while (path_next(&c)) {}
    if (kind != KIND_PLAIN)
        return key_of(c.path, c.kind == '#' ? KEY_MULTI_LIST : KEY_FILTER_LIST);
    return key_of(c.path, c.kind == '#' ? KEY_MULTI : KEY_FILTER);
}

static bool key_is_wildcard(uint64_t key)
{
    return (key & KEY_KIND) != KEY_QUEUE && (key & KEY_KIND) != KEY_EXACT_LIST;
}

static void prefix_more(struct match_table *t, uint64_t key, uint64_t step)
{
    struct match_slot *slot = find(t, key, 0);

    if (slot)
        slot->word += step;
    else
        insert(t, key, step);
}

static void prefix_less(struct match_table *t, uint64_t key, uint64_t step)
{
    struct match_slot *slot = find(t, key, 0);

    slot->word -= step;
    if (slot->word == 0)
        erase(t, slot);
}

static void count_prefixes(struct match_table *t, struct view pattern,
                           void (*count)(struct match_table *t, uint64_t key, uint64_t step))
{
    struct path_cursor c = path_begin(pattern);

    while (path_next(&c) && c.kind != '#')
        count(t, key_of(c.from, KEY_PREFIX), c.kind ? PREFIX_PLUS : PREFIX_LITERAL);
}

void match_add(struct match_table *t, struct filter *f)
{
    uint64_t key;

    cache_invalidate(t);
    if (is_exact(f->kind, filter_pattern(f))) {
        filter_table_add(&t->exact, exact_hash, f);
        return;
    }
    key = filter_key(f->kind, filter_pattern(f));
    if (key_is_list(key))
        add_listed(t, key, f);
    else
        insert(t, key, word_of(f));
    if (key_is_wildcard(key)) {
        count_prefixes(t, filter_pattern(f), prefix_more);
        t->wildcards++;
    }
}

void match_remove(struct match_table *t, struct filter *f)
{
    uint64_t key;

    cache_invalidate(t);
    if (is_exact(f->kind, filter_pattern(f))) {
        filter_table_remove(&t->exact, exact_hash, f);
        return;
    }
    key = filter_key(f->kind, filter_pattern(f));
    if (key_is_list(key))
        remove_listed(t, key, f);
    else
        erase(t, find(t, key, word_of(f)));
    if (key_is_wildcard(key)) {
        count_prefixes(t, filter_pattern(f), prefix_less);
        t->wildcards--;
    }
}

static struct view pattern_of(uint8_t kind, struct view text)
{
    struct topic_filter parsed;

    if (kind == KIND_STREAM)
        return collection_text_filter(text);
    return kind == KIND_SHARED && topic_filter_parse(text, &parsed) ? parsed.filter : text;
}

static bool is_named(const struct filter *f, uint8_t kind, struct view text)
{
    return f->kind == kind && view_eq(filter_text(f), text);
}

static struct filter *find_exact(const struct match_table *t, uint8_t kind, struct view text)
{
    struct filter_search s = filter_table_search(&t->exact, hash_view(pattern_of(kind, text)));
    struct filter       *f;

    do
        f = filter_search_next(&s);
    while (f && !is_named(f, kind, text));
    return f;
}

static struct filter *find_listed(const struct filter_list *list, uint8_t kind, struct view text)
{
    for (size_t i = 0; list && i < list->count; i++)
        if (is_named(list->filters[i], kind, text))
            return list->filters[i];
    return NULL;
}

struct filter *match_find(const struct match_table *t, uint8_t kind, struct view text)
{
    uint64_t key;

    if (is_exact(kind, pattern_of(kind, text)))
        return find_exact(t, kind, text);
    if (t->capacity == 0)
        return NULL;
    key = filter_key(kind, pattern_of(kind, text));
    if (key_is_list(key))
        return find_listed(list_in_slot(find(t, key, 0)), kind, text);
    for (uint32_t i = home_of(t, key); t->slots[i].key; i = next_slot(t, i))
        if (t->slots[i].key == key && is_named(filter_of(t->slots[i].word), kind, text))
            return filter_of(t->slots[i].word);
    return NULL;
}

void match_fini(struct match_table *t)
{
    filter_table_fini(&t->exact);
    for (uint32_t i = 0; i < t->capacity; i++)
        if (key_is_list(t->slots[i].key))
            free(list_in_slot(&t->slots[i]));
    free(t->slots);
    free(t->found);
    free(t->steps);
    free(t->cache);
    *t = (struct match_table){ 0 };
}

/* ---- the walk ---- */

/* One match under way. */
struct walk {
    struct match_table *t;
    struct view         topic;
    size_t              found;
    size_t              steps;
};

static void take(struct walk *w, struct filter *f)
{
    struct match_table *t = w->t;

    if (!topic_matches(filter_pattern(f), w->topic))    /* an accident of hashes; and [MQTT-4.7.2-1] */
        return;
    if (w->found == t->found_room) {
        t->found_room = t->found_room ? t->found_room * 2 : 16;
        t->found = mem_realloc(t->found, t->found_room * sizeof(struct filter *));
    }
    t->found[w->found++] = f;
}

static void take_listed(struct walk *w, const struct filter_list *list)
{
    for (size_t i = 0; list && i < list->count; i++)
        take(w, list->filters[i]);
}

static void push_step(struct walk *w, uint64_t path, const char *rest)
{
    struct match_table *t = w->t;

    if (w->steps == t->step_room) {
        t->step_room = t->step_room ? t->step_room * 2 : 16;
        t->steps = mem_realloc(t->steps, t->step_room * sizeof(struct match_step));
    }
    t->steps[w->steps++] = (struct match_step){ path, rest };
}

/* Takes the filters found at one path, and returns its counts. */
static uint64_t visit(struct walk *w, uint64_t path, bool end)
{
    const struct match_table *t = w->t;
    uint64_t                  base = path & ~KEY_KIND;
    uint64_t                  prefix = 0;

    for (uint32_t i = home_of(t, base); t->slots[i].key; i = next_slot(t, i)) {
        uint64_t      word = t->slots[i].word;
        enum key_kind kind = (enum key_kind)(t->slots[i].key & KEY_KIND);

        if ((t->slots[i].key & ~KEY_KIND) != base)
            continue;
        if (kind == KEY_PREFIX)
            prefix = word;
        else if (kind == KEY_MULTI || (kind == KEY_FILTER && end))
            take(w, filter_of(word));
        else if (kind == KEY_MULTI_LIST || (kind == KEY_FILTER_LIST && end))
            take_listed(w, list_in_slot(&t->slots[i]));
    }
    return prefix;
}

static void walk_wildcards(struct walk *w)
{
    const char *end = w->topic.p + w->topic.len;

    push_step(w, PATH_ROOT, w->topic.p);
    while (w->steps > 0) {
        struct match_step s = w->t->steps[--w->steps];
        uint64_t          prefix = visit(w, s.path, !s.rest);
        uint64_t          level;
        const char       *stop;

        if (!s.rest || !prefix)
            continue;
        level = path_level(s.rest, end, &stop);
        stop = stop < end ? stop + 1 : NULL;
        if (PREFIX_PLUSSES(prefix))
            push_step(w, path_step(s.path, PATH_PLUS), stop);
        if (PREFIX_LITERALS(prefix))
            push_step(w, path_step(s.path, level), stop);
    }
}

static void take_exact(struct walk *w)
{
    struct filter_search s = filter_table_search(&w->t->exact, hash_view(w->topic));
    struct filter       *f;

    while ((f = filter_search_next(&s)))
        take(w, f);
}

static int by_fid(const void *a, const void *b)
{
    uint64_t x = (*(struct filter *const *)a)->fid;
    uint64_t y = (*(struct filter *const *)b)->fid;

    return (x > y) - (x < y);
}

static void sort_by_fid(struct filter **found, size_t count)
{
    if (count > SORT_BY_HAND) {
        qsort(found, count, sizeof(struct filter *), by_fid);
        return;
    }
    for (size_t i = 1; i < count; i++) {
        struct filter *f = found[i];
        size_t         at = i;

        for (; at > 0 && found[at - 1]->fid > f->fid; at--)
            found[at] = found[at - 1];
        found[at] = f;
    }
}

/* Two paths of one topic with one hash lead to the same filter twice. */
static size_t drop_repeated(struct filter **found, size_t count)
{
    size_t kept = 0;

    for (size_t i = 0; i < count; i++)
        if (kept == 0 || found[kept - 1] != found[i])
            found[kept++] = found[i];
    return kept;
}

size_t match_topic(struct match_table *t, struct view topic, struct filter *const **out)
{
    const struct cached_answer *cached = t->cache ? cache_find(t->cache, topic) : NULL;
    struct walk                 w = { .t = t, .topic = topic };

    if (cached) {
        *out = cached->filters;
        return cached->count;
    }
    if (t->exact.count > 0)
        take_exact(&w);
    if (t->exact_listed > 0)
        take_listed(&w, list_in_slot(find(t, key_of(hash_view(topic), KEY_EXACT_LIST), 0)));
    if (t->wildcards)
        walk_wildcards(&w);
    sort_by_fid(t->found, w.found);
    w.found = drop_repeated(t->found, w.found);
    cache_store(t, topic, w.found);
    *out = t->found;
    return w.found;
}
