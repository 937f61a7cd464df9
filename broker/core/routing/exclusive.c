/* exclusive.c - who holds which exclusive topic on this node. */
#include "broker/core/routing/exclusive.h"

#include <pthread.h>
#include <stdlib.h>

#include "broker/core/durable/session/durable_session.h"
#include "broker/core/routing/exclusive_rows.h"
#include "broker/core/session/session.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/table.h"

struct holding {
    struct table_item item;
    uint64_t          serial;    /* of the holding session */
    uint64_t          sid;       /* the same on disk; 0: it is in memory only */
    uint64_t          token;     /* of its row, which other nodes know; 0: there is none, or not yet */
    size_t            client_id_len;
    size_t            filter_len;
    char              text[];    /* client id, filter */
};

static struct {
    pthread_mutex_t lock;
    struct table    holdings;    /* by filter */
} held = { .lock = PTHREAD_MUTEX_INITIALIZER };

static struct view holding_client(const struct holding *h)
{
    return (struct view){ h->text, h->client_id_len };
}

static struct view holding_filter(const struct holding *h)
{
    return (struct view){ h->text + h->client_id_len, h->filter_len };
}

static bool is_of_filter(const struct table_item *item, const void *filter)
{
    return view_eq(holding_filter(CONTAINER_OF(item, const struct holding, item)), *(const struct view *)filter);
}

static struct holding *find(struct view filter, uint64_t hash)
{
    struct table_item *item = table_find(&held.holdings, hash, is_of_filter, &filter);

    return item ? CONTAINER_OF(item, struct holding, item) : NULL;
}

static void add(const struct session *s, struct view filter, uint64_t hash)
{
    struct view     client_id = session_client_id(s);
    struct holding *h = mem_alloc(sizeof(*h) + client_id.len + filter.len);

    h->serial = s->serial;
    h->sid = durable_sid(s);
    h->token = 0;
    h->client_id_len = client_id.len;
    h->filter_len = filter.len;
    memcpy(h->text, client_id.p, client_id.len);
    memcpy(h->text + client_id.len, filter.p, filter.len);
    table_add(&held.holdings, &h->item, hash);
}

bool exclusive_acquire(const struct session *s, struct view filter)
{
    uint64_t hash = hash_view(filter);
    bool     ok = true;

    (void)pthread_mutex_lock(&held.lock);
    struct holding *h = find(filter, hash);

    if (!h) {
        add(s, filter, hash);
    } else if (view_eq(holding_client(h), session_client_id(s))) {
        h->serial = s->serial;    /* the client's next session, before its last one is cleared away */
        h->sid = durable_sid(s);
        h->token = 0;
    } else {
        ok = false;
    }
    (void)pthread_mutex_unlock(&held.lock);
    return ok;
}

static void give_up(struct holding *h)
{
    table_remove(&held.holdings, &h->item);
    free(h);
}

bool exclusive_release_then(const struct session *s, struct view filter, exclusive_released_fn *done, void *arg)
{
    uint64_t token = 0;

    (void)pthread_mutex_lock(&held.lock);
    struct holding *h = find(filter, hash_view(filter));

    if (h && h->serial == s->serial) {
        token = h->sid && s->dead ? 0 : h->token;    /* one on disk may live on, on another node: its row goes with it */
        give_up(h);
    }
    (void)pthread_mutex_unlock(&held.lock);
    if (token)
        exclusive_row_leave(s->worker, filter, token, done, arg);
    return token != 0;
}

void exclusive_release(const struct session *s, struct view filter)
{
    (void)exclusive_release_then(s, filter, NULL, NULL);
}

/* ---- with other nodes ---- */

bool exclusive_note_token(struct view filter, uint64_t serial, uint64_t token)
{
    bool holds;

    (void)pthread_mutex_lock(&held.lock);
    struct holding *h = find(filter, hash_view(filter));

    holds = h && h->serial == serial;
    if (holds)
        h->token = token;
    (void)pthread_mutex_unlock(&held.lock);
    return holds;
}

static struct holding *copy_of(const struct holding *h)
{
    size_t size = sizeof(*h) + h->client_id_len + h->filter_len;

    return memcpy(mem_alloc(size), h, size);
}

void exclusive_row_changed(struct view filter, struct view client_id)
{
    struct holding *copy = NULL;

    (void)pthread_mutex_lock(&held.lock);
    struct holding *h = find(filter, hash_view(filter));

    if (h && h->token && !view_eq(holding_client(h), client_id)) {
        h->token = 0;
        copy = copy_of(h);
    }
    (void)pthread_mutex_unlock(&held.lock);
    if (copy)
        exclusive_row_renew(filter, &(struct exclusive_holder){ holding_client(copy), copy->serial, copy->sid });
    free(copy);
}

/* ---- for an operator ---- */

/* Copies, in a chain, of those whose hash ends in `ending`, one of `endings`: the same ones whatever the table's size is by now. */
static struct table_item *copy_some(size_t endings, size_t ending)
{
    const struct table *t = &held.holdings;
    struct table_item  *copies = NULL;

    for (size_t i = ending & (t->bucket_count - 1); i < t->bucket_count; i += endings) {
        for (const struct table_item *item = t->buckets[i]; item; item = item->next) {
            struct holding *copy;

            if ((item->hash & (endings - 1)) != ending)
                continue;
            copy = copy_of(CONTAINER_OF(item, const struct holding, item));
            copy->item.next = copies;
            copies = &copy->item;
        }
    }
    return copies;
}

void exclusive_each(void (*fn)(void *arg, struct view filter, struct view client_id), void *arg)
{
    size_t endings;

    (void)pthread_mutex_lock(&held.lock);
    endings = held.holdings.bucket_count;
    (void)pthread_mutex_unlock(&held.lock);
    for (size_t ending = 0; ending < endings; ending++) {
        struct table_item *copies;

        (void)pthread_mutex_lock(&held.lock);
        copies = copy_some(endings, ending);
        (void)pthread_mutex_unlock(&held.lock);
        while (copies) {
            struct holding *h = CONTAINER_OF(copies, struct holding, item);

            copies = copies->next;
            fn(arg, holding_filter(h), holding_client(h));
            free(h);
        }
    }
}

bool exclusive_forget(struct view filter)
{
    (void)pthread_mutex_lock(&held.lock);
    struct holding *h = find(filter, hash_view(filter));

    if (h)
        give_up(h);
    (void)pthread_mutex_unlock(&held.lock);
    return exclusive_row_forget(filter) || h != NULL;
}
