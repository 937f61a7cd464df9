/* retained_search.c - memory first, then the disk. */
#include "broker/feature/retainer/retained_search.h"

#include <stdlib.h>

#include "broker/core/broker.h"
#include "broker/core/durable/feed/message_intern.h"
#include "broker/core/durable/feed/retained_reader.h"
#include "broker/feature/retainer/retained_cache.h"
#include "broker/feature/retainer/retained_topics.h"
#include "broker/feature/retainer/retainer.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/mqtt/message.h"
#include "broker/lib/mqtt/topic.h"

#define NODES_PER_LOCK 256u

/* Topics that memory had, and the disk may have by now: their hashes. */
struct seen {
    uint64_t *hashes;
    size_t    count;
    size_t    room;
    size_t    sorted;    /* of them: those of before memory was done with */
};

struct retained_search {
    struct retained_store *memory;
    struct retained_iter  *it;         /* NULL: memory is done with */
    struct retained_read  *read;       /* NULL: the disk has none, or memory has them all */
    struct seen            seen;
    uint64_t               era;
    unsigned               cache_drops; /* when it began */
    bool                   on_disk;    /* what memory had was taken: what is found now comes from disk */
    bool                   memory_had_all;    /* when it began */
    bool                   is_again;   /* retained_search_again() */
    size_t                 filter_len;
    char                   filter[];
};

/* ---- what was seen ---- */

static int by_value(const void *a, const void *b)
{
    uint64_t x = *(const uint64_t *)a, y = *(const uint64_t *)b;

    return (x > y) - (x < y);
}

static void seen_add(struct seen *s, uint64_t hash)
{
    if (s->count == s->room) {
        s->room = s->room ? s->room * 2 : 8;
        s->hashes = mem_realloc(s->hashes, s->room * sizeof(*s->hashes));
    }
    s->hashes[s->count++] = hash;
}

static void seen_sort(struct seen *s)
{
    if (s->sorted < s->count)
        qsort(s->hashes, s->count, sizeof(*s->hashes), by_value);
    s->sorted = s->count;
}

static bool seen_has(const struct seen *s, uint64_t hash)
{
    return s->sorted && bsearch(&hash, s->hashes, s->sorted, sizeof(hash), by_value);
}

/* ---- life ---- */

static struct view filter_of(const struct retained_search *s)
{
    return (struct view){ s->filter, s->filter_len };
}

static bool may_be_on_disk(struct retained_topics *on_disk, struct view filter)
{
    if (filter.len == 0 || topic_has_wildcard(filter))
        return retained_topics_count(on_disk) > 0;
    return retained_topics_has(on_disk, hash_view(filter));
}

static void begin(struct retained_search *s)
{
    struct retained_topics *on_disk;

    s->cache_drops = retained_cache_drops();
    on_disk = retainer_topics();
    s->memory_had_all = !on_disk;
    if (on_disk) {
        s->era = retained_topics_begin_era(on_disk);
        if (may_be_on_disk(on_disk, filter_of(s)))
            s->read = retainer_read(filter_of(s));
    }
    s->it = retained_iter_new(s->memory, filter_of(s));
}

static void end(struct retained_search *s)
{
    retained_iter_free(s->it);
    retained_read_free(s->read);
    free(s->seen.hashes);
    s->it = NULL;
    s->read = NULL;
    s->seen = (struct seen){ 0 };
    s->on_disk = s->is_again = false;
}

struct retained_search *retained_search_new(struct retained_store *memory, struct view filter)
{
    struct retained_search *s = mem_zalloc(sizeof(*s) + filter.len);

    s->memory = memory;
    s->filter_len = filter.len;
    if (filter.len)
        memcpy(s->filter, filter.p, filter.len);
    begin(s);
    return s;
}

void retained_search_free(struct retained_search *s)
{
    if (!s)
        return;
    end(s);
    free(s);
}

bool retained_search_restart(struct retained_search *s)
{
    if (s->read && retained_read_is_away(s->read))
        return false;
    end(s);
    begin(s);
    return true;
}

void retained_search_above(struct retained_search *s, uint64_t order)
{
    if (s->read)
        retained_read_between(s->read, order, UINT64_MAX);
}

void retained_search_below(struct retained_search *s, uint64_t order)
{
    if (s->read && !retained_read_is_away(s->read))
        retained_read_below(s->read, order);
}

void retained_search_skip_remote(struct retained_search *s)
{
    if (s->read)
        retained_read_skip_remote(s->read);
}

bool retained_search_began_in_cache(const struct retained_search *s)
{
    return s->memory_had_all;
}

/* A search that began with the disk stays with it when the cache comes back. */
static bool relies_on_cache(const struct retained_search *s)
{
    return s->memory_had_all && !retainer_topics() && s->cache_drops == retained_cache_drops();
}

/* As retainer_with_life(); if that makes a copy, subscribers share it. */
static struct message *with_shared_life(struct message *m)
{
    struct message *kept = retainer_with_life(message_ref(m));
    bool            is_copy = kept != m;

    message_unref(m);
    return is_copy ? message_intern(kept) : kept;
}

/* ---- memory ---- */

/* Takes over the reference, and returns one, or NULL. On its way to the log: when the disk is looked at, it may be there. */
static struct message *note_seen(struct retained_search *s, struct message *m)
{
    if (s->is_again && (m->flags & MESSAGE_SYS || m->has_store_time)) {
        message_unref(m); /* it was given the first time, or comes from disk */
        return NULL;
    }
    if (m->flags & MESSAGE_SYS)
        return m;
    seen_add(&s->seen, m->topic_hash);
    return with_shared_life(m);
}

static size_t note_all_seen(struct retained_search *s, struct message **found, size_t count)
{
    size_t kept = 0;

    for (size_t i = 0; i < count; i++) {
        struct message *m = note_seen(s, found[i]);

        if (m)
            found[kept++] = m;
    }
    return kept;
}

static size_t look_in_memory(struct retained_search *s, unsigned *nodes, struct message **out, size_t room)
{
    size_t count = 0;
    bool   done = false;

    while (count == 0 && *nodes > 0 && !done) {
        unsigned step = min_u32(*nodes, NODES_PER_LOCK);

        count = retained_iter_next(s->it, step, out, room, &done);
        *nodes -= step;
    }
    if (done) {
        retained_iter_free(s->it);
        s->it = NULL;
    }
    if (relies_on_cache(s))
        return count;
    count = note_all_seen(s, out, count);
    if (done)
        seen_sort(&s->seen);
    return count;
}

/* ---- disk ---- */

static size_t take_from_disk(struct retained_search *s, struct message **out, size_t room)
{
    struct retained_topics *on_disk = retainer_logged_topics();
    size_t                  count = 0;
    struct message         *m;

    while (count < room && (m = retained_read_take(s->read)) != NULL) {
        if (!retained_topics_has(on_disk, m->topic_hash) ||    /* its deletion is on its way */
            seen_has(&s->seen, m->topic_hash))
            message_unref(m);
        else if ((m = with_shared_life(m)) != NULL)
            out[count++] = m;
    }
    return count;
}

/* ---- both ---- */

enum search_step retained_search_next(struct retained_search *s, unsigned *nodes, struct message **out, size_t room,
                                      size_t *count)
{
    *count = 0;
    if (s->it)
        *count = look_in_memory(s, nodes, out, room);
    if (*count > 0 || s->it)
        return SEARCH_ON;
    /* Some were evicted meanwhile (retained_eviction.h). */
    if (s->memory_had_all && !relies_on_cache(s) && retained_search_restart(s))
        return SEARCH_ON;
    if (!s->read)
        return SEARCH_END;
    s->on_disk = true;
    *count = take_from_disk(s, out, room);
    if (*count > 0)
        return SEARCH_ON;
    return retained_read_has_ended(s->read) ? SEARCH_END : SEARCH_DISK;
}

void retained_search_ask(struct retained_search *s, struct worker *w, void (*done)(struct worker *w, void *arg),
                         void *arg)
{
    if (!retained_read_is_away(s->read))
        retained_read_ask(s->read, w, done, arg);
}

bool retained_search_wait(struct retained_search *s)
{
    return retained_read_wait(s->read);
}

bool retained_search_is_incomplete(const struct retained_search *s)
{
    return s->read && retained_read_has_failed(s->read);
}

bool retained_search_again(struct retained_search *s, const struct message *next)
{
    if (!s->on_disk)
        return false;
    s->on_disk = false;
    s->is_again = true;
    s->era = retained_topics_begin_era(retainer_logged_topics());
    s->read = retained_read_again(s->read, next ? message_topic(next) : VIEW_NONE);
    s->it = retained_iter_new(s->memory, filter_of(s));    /* what came meanwhile may still be on its way to the log */
    return true;
}

struct message *retained_search_current(const struct retained_search *s, struct message *found, uint64_t now_ms)
{
    struct message         *m = retained_get(s->memory, message_topic(found));
    struct retained_topics *on_disk = retainer_logged_topics();
    uint32_t                left_s;

    if (relies_on_cache(s) || found->flags & MESSAGE_SYS) { /* after the look-up, which an eviction may have preceded */
        if (m && !retainer_drop_expired(m, now_ms))
            return m;
        message_unref(m);
        return NULL;
    }
    message_unref(m);
    if (message_remaining(found, now_ms, &left_s))
        return retained_topics_has_old(on_disk, found->topic_hash, s->era) ? message_ref(found) : NULL;
    retainer_forget(found);
    return NULL;
}
