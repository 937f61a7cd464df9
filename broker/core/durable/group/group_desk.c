/* group_desk.c - desks of shared groups: begun, told who is there, and ended. */
#include "broker/core/durable/group/group_desk.h"

#include <pthread.h>
#include <stdlib.h>

#include "broker/core/broker.h"
#include "broker/core/durable/durable.h"
#include "broker/core/durable/group/group_far.h"
#include "broker/core/durable/group/group_leave.h"
#include "broker/core/durable/group/group_roll.h"
#include "broker/core/durable/group/group_word.h"
#include "broker/core/durable/group/log_group_parts.h"
#include "broker/core/peers/nodes.h"
#include "broker/core/worker.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/mqtt/topic.h"
#include "broker/store/node_state.h"
#include "cluster/consensus/cluster.h"
#include "storage/shard/client/client_command.h"
#include "storage/shard/placement.h"

enum {
    ANSWERS_MS = 2000,     /* then a desk begins without those who have not answered */
    EMPTY_MS = 5000,       /* without a member, and the log knows of none either: until it is looked at again, and goes */
    EMPTY_AGAIN_MS = 60000,    /* ... at most, where it knows of some, or where places are missing */
};

struct desk {
    struct table_item    item;        /* group_desks.desks */
    uint64_t             name;        /* shared_group.log_name */
    char                *text;        /* $share/group/filter */
    struct topic_filter  filter;      /* points into it */
    struct sub_place    *places;      /* fid 0: not there yet */
    unsigned             place_count;
    unsigned             missing;     /* places */
    struct shared_group *group;       /* its members; one reference. NULL: places are missing */
    struct group_roll    roll;        /* who has members, once there is a group */
    struct early_word   *early;       /* what was said of messages before the desk was open */
    unsigned             early_count;
    uint64_t             begun_ms;
    struct group_leave  *leave;       /* it has no member, and that was looked at; else NULL */
    uint64_t             looked_ms;   /* and when */
    uint64_t             empty_ms;    /* the first such look */
    bool                 open;        /* gives */
};

struct early_word {
    uint64_t          from;
    struct group_word word;
};

/* A group's filter in a shard that is not here. */
struct far_place {
    struct table_item item;    /* group_desks.elsewhere, by fid */
    uint64_t          fid;
    uint16_t          shard;
    size_t            len;
    char              text[];
};

struct group_desks {
    struct durable *durable;
    struct table    elsewhere;        /* the state thread's */
    pthread_mutex_t lock;             /* before that of a group */
    struct table    desks;
    atomic_bool     closed;           /* the first worker has ended */
    uint32_t       *known;            /* [shards], the first worker's: `changes` when it looked last */
    atomic_uint     changes[];        /* [shards]: how often this node began or ceased to lead */
};

static bool is_closed(const struct group_desks *ds)
{
    return atomic_load_explicit(&ds->closed, memory_order_acquire);
}

/* ---- finding ---- */

static bool has_name(const struct table_item *item, const void *name)
{
    return CONTAINER_OF(item, const struct desk, item)->name == *(const uint64_t *)name;
}

static struct desk *find_desk(struct group_desks *ds, uint64_t name)
{
    struct table_item *found = table_find(&ds->desks, name, has_name, &name);

    return found ? CONTAINER_OF(found, struct desk, item) : NULL;
}

static uint16_t shard_of(const struct group_desks *ds, uint64_t name)
{
    return (uint16_t)(name % ds->durable->placement.shards);
}

bool group_desks_has_connected_member(struct group_desks *ds, struct view text)
{
    struct shared_group *g = ds ? NULL : shared_group_named(stable_hash(text));
    bool                 is_found = false;

    if (ds) {
        struct desk *k;

        (void)pthread_mutex_lock(&ds->lock);
        k = is_closed(ds) ? NULL : find_desk(ds, stable_hash(text));
        g = k && k->group ? shared_group_ref(k->group) : NULL;
        (void)pthread_mutex_unlock(&ds->lock);
    }
    if (!g)
        return false;
    (void)pthread_mutex_lock(&g->lock);
    for (uint32_t i = 0; i < g->count && !is_found; i++)
        is_found = shared_is_here(g->members[i]);
    (void)pthread_mutex_unlock(&g->lock);
    shared_group_unref(g);
    return is_found;
}

/* ---- opening ---- */

static void open_if_known(struct worker *w, struct desk *k)
{
    if (k->open || (!group_roll_is_complete(&k->roll) && w->now_ms < k->begun_ms + ANSWERS_MS))
        return;
    k->open = true;
    log_group_dispatch(w, k->group, k->places, k->place_count);
    for (unsigned i = 0; i < k->early_count; i++)
        group_far_hear(w, k->group, k->early[i].from, &k->early[i].word);
    free(k->early);
    k->early = NULL;
    k->early_count = 0;
}

/* Somebody may be in it: whether anybody is is looked at anew. */
static void stay(struct desk *k)
{
    group_leave_free(k->leave);
    k->leave = NULL;
}

static void begin(struct worker *w, struct desk *k)
{
    k->group = shared_group_apart(&k->filter);
    k->begun_ms = w->now_ms;
    stay(k);
    log_debug(NULL, "shared_group_dispatched_here group=\"%s\"", k->text);
    group_roll_begin(&k->roll, k->group, k->filter.filter);
    group_roll_call(&k->roll, w);
}

/* ---- closing ---- */

static void end(struct desk *k)
{
    if (!k->group)
        return;
    log_group_close(k->group, false);
    shared_group_unref(k->group);
    group_roll_end(&k->roll);
    free(k->early);
    k->group = NULL;
    k->early = NULL;
    k->early_count = 0;
    k->open = false;
}

static void desk_free(struct desk *k)
{
    end(k);
    group_leave_free(k->leave);
    free(k->places);
    free(k->text);
    free(k);
}

static void remove_desk(struct group_desks *ds, struct desk *k)
{
    table_remove(&ds->desks, &k->item);
    desk_free(k);
}

static void free_desk(struct table_item *item)
{
    desk_free(CONTAINER_OF(item, struct desk, item));
}

/* ---- places: which filters are groups' ---- */

/* On its way from the state thread. */
struct place_news {
    struct place_news  *next;
    struct group_desks *desks;
    uint64_t            name;
    uint64_t            fid;
    uint16_t            shard;
    size_t              len;       /* 0: the filter has gone */
    char                text[];
};

static struct place_news *news_new(struct group_desks *ds, uint16_t shard, uint64_t fid, struct view text)
{
    struct place_news *news = mem_zalloc(sizeof(*news) + text.len);

    news->desks = ds;
    news->shard = shard;
    news->fid = fid;
    news->len = text.len;
    if (text.len) {
        memcpy(news->text, text.p, text.len);
        news->name = stable_hash(text);
    }
    return news;
}

static struct desk *new_desk(struct group_desks *ds, const struct place_news *news)
{
    struct desk *k = mem_zalloc(sizeof(*k));
    uint16_t     shard;

    k->name = news->name;
    k->text = mem_strndup((struct view){ news->text, news->len });
    if (!topic_filter_parse((struct view){ k->text, news->len }, &k->filter)) {    /* the shard has looked */
        free(k->text);
        free(k);
        return NULL;
    }
    k->place_count = k->missing =
        placement_filter(&ds->durable->placement, k->filter.filter, &shard) ? 1 : ds->durable->placement.shards;
    k->places = mem_zalloc(k->place_count * sizeof(*k->places));
    table_add(&ds->desks, &k->item, k->name);
    return k;
}

static struct sub_place *place_in(const struct desk *k, uint16_t shard)
{
    return &k->places[k->place_count == 1 ? 0 : shard];
}

static void put_place(struct group_desks *ds, struct worker *w, const struct place_news *news)
{
    struct desk      *k = find_desk(ds, news->name);
    struct sub_place *p;

    if (!k)
        k = new_desk(ds, news);
    if (!k)
        return;
    p = place_in(k, news->shard);
    if (p->fid == news->fid)
        return;
    end(k);    /* the filter went, and came again */
    k->missing -= p->fid == 0;
    *p = (struct sub_place){ .t = news->shard, .fid = news->fid };
    if (k->missing == 0)
        begin(w, k);
}

static void drop_place(struct group_desks *ds, const struct place_news *news)
{
    struct desk      *k = find_desk(ds, news->name);
    struct sub_place *p = k ? place_in(k, news->shard) : NULL;

    if (!p || p->fid != news->fid)
        return;
    end(k);
    p->fid = 0;
    if (++k->missing == k->place_count)
        remove_desk(ds, k);
}

/* In their order; to be freed. */
static void take_news(struct worker *w, void *arg)
{
    struct place_news  *news = arg, *next;
    struct group_desks *ds = news->desks;

    (void)pthread_mutex_lock(&ds->lock);
    for (; news; news = next) {
        next = news->next;
        if (is_closed(ds))
            ;
        else if (news->len == 0)
            drop_place(ds, news);
        else if (cluster_leads(ds->durable->cluster, shard_of(ds, news->name)))
            put_place(ds, w, news);
        free(news);
    }
    (void)pthread_mutex_unlock(&ds->lock);
}

static bool is_serving(const struct group_desks *ds)
{
    return atomic_load_explicit(&ds->durable->serving, memory_order_acquire) && !is_closed(ds);
}

static bool is_place(const struct table_item *item, const void *at)
{
    const struct far_place *p = CONTAINER_OF(item, const struct far_place, item), *sought = at;

    return p->fid == sought->fid && p->shard == sought->shard;
}

/* Those of the shards here are found in their rows. */
static void remember(struct group_desks *ds, uint16_t shard, uint64_t fid, struct view text)
{
    struct far_place *p = mem_zalloc(sizeof(*p) + text.len);

    p->fid = fid;
    p->shard = shard;
    p->len = text.len;
    memcpy(p->text, text.p, text.len);
    table_add(&ds->elsewhere, &p->item, hash_mix(fid, shard + 1u));
}

static void forget(struct group_desks *ds, uint16_t shard, uint64_t fid)
{
    const struct far_place sought = { .fid = fid, .shard = shard };
    struct table_item     *found = table_find(&ds->elsewhere, hash_mix(fid, shard + 1u), is_place, &sought);

    if (!found)
        return;
    table_remove(&ds->elsewhere, found);
    free(CONTAINER_OF(found, struct far_place, item));
}

void group_desks_added(struct group_desks *ds, uint16_t shard, uint64_t fid, struct view text)
{
    if (!durable_has(ds->durable, shard) && !ds->durable->broker->state->replicant)    /* which leads nothing */
        remember(ds, shard, fid, text);
    if (is_serving(ds))    /* else it is found when this node leads */
        worker_call(ds->durable->broker->workers[0], take_news, news_new(ds, shard, fid, text));
}

void group_desks_released(struct group_desks *ds, uint16_t shard, uint64_t fid, struct view text)
{
    forget(ds, shard, fid);    /* from before the shard came here */
    remember(ds, shard, fid, text);
}

void group_desks_removed(struct group_desks *ds, uint16_t shard, uint64_t fid, uint64_t name)
{
    struct place_news *news;

    forget(ds, shard, fid);
    if (!is_serving(ds))
        return;
    news = news_new(ds, shard, fid, VIEW_NONE);
    news->name = name;
    worker_call(ds->durable->broker->workers[0], take_news, news);
}

/* ---- beginning to lead ---- */

/* On the state thread: the groups of the shards that this node leads since a moment ago. */
struct walk {
    struct letter       letter;
    struct group_desks *desks;
    uint16_t            shard;       /* being looked through */
    struct place_news  *found;
    bool                is_new[];    /* [shards] */
};

static void group_found(void *arg, uint64_t fid, struct view text)
{
    struct walk       *walk = arg;
    struct place_news *news;

    if (!walk->is_new[shard_of(walk->desks, stable_hash(text))])
        return;
    news = news_new(walk->desks, walk->shard, fid, text);
    news->next = walk->found;
    walk->found = news;
}

static void find_elsewhere(struct walk *walk)
{
    const struct table *t = &walk->desks->elsewhere;

    for (size_t i = 0; i < t->bucket_count; i++) {
        for (const struct table_item *it = t->buckets[i]; it; it = it->next) {
            const struct far_place *p = CONTAINER_OF(it, const struct far_place, item);

            walk->shard = p->shard;
            group_found(walk, p->fid, (struct view){ p->text, p->len });
        }
    }
}

static void open_walk(struct letter *l, void *owner)
{
    struct walk    *walk = CONTAINER_OF(l, struct walk, letter);
    struct durable *d = walk->desks->durable;

    (void)owner;
    for (walk->shard = 0; walk->shard < d->placement.shards; walk->shard++) {
        if (durable_has(d, walk->shard))
            shard_each_group(d->shards[walk->shard], group_found, walk);
    }
    find_elsewhere(walk);
    if (walk->found)
        worker_call(d->broker->workers[0], take_news, walk->found);
    free(walk);
}

static void end_desks_of(struct group_desks *ds, uint16_t shard)
{
    for (size_t i = 0; i < ds->desks.bucket_count; i++) {
        for (struct table_item *it = ds->desks.buckets[i], *next; it; it = next) {
            struct desk *k = CONTAINER_OF(it, struct desk, item);

            next = it->next;
            if (shard_of(ds, k->name) == shard)
                remove_desk(ds, k);
        }
    }
}

/* Who ceased to lead and leads again begins anew: another node's desk may have been there meanwhile. */
static void look_who_leads(struct group_desks *ds)
{
    struct durable *d = ds->durable;
    struct walk    *walk = mem_zalloc(sizeof(*walk) + d->placement.shards);
    bool            some = false;

    walk->desks = ds;
    walk->letter.open = open_walk;
    for (uint16_t i = 0; i < d->placement.shards; i++) {
        unsigned changes = atomic_load_explicit(&ds->changes[i], memory_order_acquire);

        if (changes == ds->known[i])
            continue;
        ds->known[i] = changes;
        end_desks_of(ds, i);
        walk->is_new[i] = cluster_leads(d->cluster, i);
        some |= walk->is_new[i];
    }
    if (some)
        durable_post_state(d, &walk->letter);
    else
        free(walk);
}

static void look_soon(struct worker *w, void *desks)
{
    struct group_desks *ds = desks;
    (void)w;

    (void)pthread_mutex_lock(&ds->lock);
    if (!is_closed(ds))
        look_who_leads(ds);
    (void)pthread_mutex_unlock(&ds->lock);
}

void group_desks_leading(struct group_desks *ds, uint16_t shard)
{
    atomic_fetch_add_explicit(&ds->changes[shard], 1, memory_order_release);
    if (is_serving(ds))
        worker_call(ds->durable->broker->workers[0], look_soon, ds);
}

/* ---- once a second ---- */

/* The log learns of a member's UNSUBSCRIBE some seconds later, so the pauses begin short, and double. */
static uint64_t pause_ms(const struct desk *k)
{
    if (!k->group)
        return EMPTY_AGAIN_MS;
    if (group_leave_found_nobody(k->leave))
        return EMPTY_MS;
    return min_u64(max_u64(k->looked_ms - k->empty_ms, EMPTY_MS), EMPTY_AGAIN_MS);
}

/* Durable members that are away are none here, but the log knows them. Where places are missing there is no group to have any: somebody
 * is subscribing, or a crash cut that off, or its end, and nobody else removes what it left. */
static void leave_if_empty(struct worker *w, struct desk *k)
{
    if (!k->leave) {
        k->leave = group_leave_new(k->place_count);
        k->empty_ms = w->now_ms;
    } else if (w->now_ms - k->looked_ms < pause_ms(k)) {
        return;
    }
    k->looked_ms = w->now_ms;
    group_leave_look(k->leave, w, k->places);
}

static void look_after(struct worker *w, struct desk *k)
{
    if (k->group) {
        group_roll_call(&k->roll, w);
        open_if_known(w, k);
        group_roll_repeat(&k->roll, w);
    }
    if (k->group && group_far_has_members(k->group))
        stay(k);
    else if (k->open || !k->group)
        leave_if_empty(w, k);
}

void group_desks_tick(struct group_desks *ds, struct worker *w)
{
    if (!is_serving(ds))
        return;
    (void)pthread_mutex_lock(&ds->lock);
    look_who_leads(ds);
    for (size_t i = 0; i < ds->desks.bucket_count; i++) {
        for (struct table_item *it = ds->desks.buckets[i]; it; it = it->next)
            look_after(w, CONTAINER_OF(it, struct desk, item));
    }
    (void)pthread_mutex_unlock(&ds->lock);
}

/* ---- words ---- */

static void note_early(struct desk *k, uint64_t from, const struct group_word *word)
{
    k->early = mem_realloc(k->early, (k->early_count + 1) * sizeof(*k->early));
    k->early[k->early_count++] = (struct early_word){ from, *word };
}

/* The group of an open desk, with a reference: what is said of messages needs nothing else of it. */
static struct shared_group *hear(struct group_desks *ds, struct worker *w, uint64_t from, const struct group_word *word)
{
    struct desk *k = find_desk(ds, word->group);

    if (!k || !k->group || !group_roll_knows(&k->roll, w, from))
        return NULL;
    if (word->kind == WORD_TOLD) {
        group_roll_answered(&k->roll, from, word);
        open_if_known(w, k);
        return NULL;
    }
    if (k->open || word->kind == WORD_MEMBER || word->kind == WORD_LEFT)
        return shared_group_ref(k->group);
    note_early(k, from, word);
    return NULL;
}

void group_desks_hear(struct worker *w, uint64_t from, const struct group_word *word)
{
    struct group_desks  *ds = w->broker->durable->desks;
    struct shared_group *g;

    (void)pthread_mutex_lock(&ds->lock);
    g = hear(ds, w, from, word);
    (void)pthread_mutex_unlock(&ds->lock);
    if (!g)
        return;
    group_far_hear(w, g, from, word);
    shared_group_unref(g);
}

/* ---- life ---- */

struct group_desks *group_desks_new(struct durable *d)
{
    struct group_desks *ds = mem_zalloc(sizeof(*ds) + d->placement.shards * sizeof(ds->changes[0]));

    ds->durable = d;
    (void)pthread_mutex_init(&ds->lock, NULL);
    ds->known = mem_zalloc(d->placement.shards * sizeof(*ds->known));
    return ds;
}

void group_desks_close(struct group_desks *ds)
{
    (void)pthread_mutex_lock(&ds->lock);
    atomic_store_explicit(&ds->closed, true, memory_order_release);
    table_drain(&ds->desks, free_desk);
    (void)pthread_mutex_unlock(&ds->lock);
}

static void free_far_place(struct table_item *item)
{
    free(CONTAINER_OF(item, struct far_place, item));
}

void group_desks_free(struct group_desks *ds)
{
    if (!ds)
        return;
    table_drain(&ds->elsewhere, free_far_place);
    (void)pthread_mutex_destroy(&ds->lock);
    free(ds->known);
    free(ds);
}
