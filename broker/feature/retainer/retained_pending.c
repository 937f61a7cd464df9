/* retained_pending.c - tables by topic, of those with an answer to come: mostly small. */
#include "broker/feature/retainer/retained_pending.h"

#include <pthread.h>
#include <stdlib.h>

#include "broker/core/hook.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/table.h"
#include "broker/lib/mqtt/message.h"

struct pending_topic {
    struct table_item item;
    unsigned          count;         /* not answered */
    bool              is_deletion;   /* the last that has changed the memory */
    bool              is_watched;    /* a lone node's log tells what it applies: one of them may not be the last */
    bool              is_told;       /* it did, or another node's did: */
    struct message   *applied;       /* the last; NULL: a deletion */
};

/* Topics lie in several places, so that workers seldom wait for one another. */
enum { PLACES = 32, TIMES = 128 };
static struct place {
    pthread_mutex_t lock;
    struct table    topics GUARDED_BY(lock);
    uint64_t        settled_ns[TIMES] GUARDED_BY(lock); /* the last change of any topic with these bits in its hash */
} places[PLACES] = { [0 ... PLACES - 1] = { .lock = PTHREAD_MUTEX_INITIALIZER } };

static struct place *place_of(uint64_t topic_hash)
{
    return &places[topic_hash >> 32 & (PLACES - 1)];    /* the table takes the lower bits */
}

static bool any(const struct table_item *item, const void *unused)
{
    (void)item;
    (void)unused;
    return true;
}

/* NULL: nothing of it is under way. Under the lock, as all below. */
static struct pending_topic *find(const struct place *p, uint64_t topic_hash)
{
    struct table_item *item = table_find(&p->topics, topic_hash, any, NULL);

    return item ? CONTAINER_OF(item, struct pending_topic, item) : NULL;
}

static struct pending_topic *find_or_add(struct place *p, uint64_t topic_hash)
{
    struct pending_topic *t = find(p, topic_hash);

    if (!t) {
        t = mem_zalloc(sizeof(*t));
        table_add(&p->topics, &t->item, topic_hash);
    }
    return t;
}

static void watch(struct pending_topic *t)
{
    if (!t->is_watched)
        hook_watch_retained_applied(true);
    t->is_watched = true;
}

static void free_topic(struct table_item *item)
{
    struct pending_topic *t = CONTAINER_OF(item, struct pending_topic, item);

    if (t->is_watched)
        hook_watch_retained_applied(false);
    message_unref(t->applied);
    free(t);
}

bool retained_pending_begin(const struct message *m, bool may_be_known)
{
    struct place         *p = place_of(m->topic_hash);
    struct pending_topic *t;
    bool                  others;

    (void)pthread_mutex_lock(&p->lock);
    t = find_or_add(p, m->topic_hash);
    others = t->count++ > 0;
    if (!may_be_known)
        t->is_deletion = m->payload_len == 0;
    if (others || may_be_known)
        watch(t);
    (void)pthread_mutex_unlock(&p->lock);
    return others;
}

void retained_pending_applied(struct view topic, struct message *m, retained_change_fn *change)
{
    uint64_t              topic_hash = hash_view(topic);
    struct place         *p = place_of(topic_hash);
    struct pending_topic *t;

    (void)pthread_mutex_lock(&p->lock);
    t = find(p, topic_hash);
    if (t) {
        watch(t);    /* from here on none may be missed */
        t->is_told = true;
        message_unref(t->applied);
        t->applied = m ? message_ref(m) : NULL;
    } else {
        p->settled_ns[topic_hash % TIMES] = clock_monotonic_ns();
        change(topic, m);
    }
    (void)pthread_mutex_unlock(&p->lock);
}

void retained_pending_end(const struct message *m, retained_change_fn *change)
{
    struct place         *p = place_of(m->topic_hash);
    struct pending_topic *t;

    (void)pthread_mutex_lock(&p->lock);
    t = find(p, m->topic_hash);
    if (t && --t->count == 0) {
        p->settled_ns[m->topic_hash % TIMES] = clock_monotonic_ns();
        if (t->is_told)
            change(message_topic(m), t->applied);
        table_remove(&p->topics, &t->item);
        free_topic(&t->item);
    }
    (void)pthread_mutex_unlock(&p->lock);
}

bool retained_pending_if_settled(struct message *m, retained_change_fn *change)
{
    struct place *p = place_of(m->topic_hash);
    bool          is_settled;

    (void)pthread_mutex_lock(&p->lock);
    is_settled = !find(p, m->topic_hash);
    if (is_settled)
        change(message_topic(m), m);
    (void)pthread_mutex_unlock(&p->lock);
    return is_settled;
}

void retained_pending_unless_deleted(struct message *m, retained_change_fn *change)
{
    struct place               *p = place_of(m->topic_hash);
    const struct pending_topic *t;

    (void)pthread_mutex_lock(&p->lock);
    t = find(p, m->topic_hash);
    if (!t || !t->is_deletion)
        change(message_topic(m), m);
    (void)pthread_mutex_unlock(&p->lock);
}

uint64_t retained_pending_settled_ns(uint64_t topic_hash)
{
    struct place *p = place_of(topic_hash);
    uint64_t      settled_ns;

    (void)pthread_mutex_lock(&p->lock);
    settled_ns = find(p, topic_hash) ? UINT64_MAX : p->settled_ns[topic_hash % TIMES];
    (void)pthread_mutex_unlock(&p->lock);
    return settled_ns;
}

bool retained_pending_is_deletion(struct view topic)
{
    uint64_t                    topic_hash = hash_view(topic);
    struct place               *p = place_of(topic_hash);
    const struct pending_topic *t;
    bool                        is_deletion;

    (void)pthread_mutex_lock(&p->lock);
    t = find(p, topic_hash);
    is_deletion = t && t->is_deletion;
    (void)pthread_mutex_unlock(&p->lock);
    return is_deletion;
}

void retained_pending_forget(void)
{
    for (struct place *p = places; p < places + PLACES; p++) {
        (void)pthread_mutex_lock(&p->lock);
        table_drain(&p->topics, free_topic);
        (void)pthread_mutex_unlock(&p->lock);
    }
}
