/* collection.c - the registry: this node's view of the rows of streams and queues. */
#include "broker/core/durable/stream/collection.h"

#include <pthread.h>
#include <stdlib.h>

#include "broker/core/broker.h"
#include "broker/core/durable/stream/collection_slots.h"
#include "broker/core/durable/stream/collection_spec.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/store/node_state.h"
#include "cluster/link/links.h"
#include "cluster/tables/tables.h"
#include "conf/settings/conf.h"

enum { ROW_LAYOUT = 1 };

static const char key_letters[COLLECTION_KINDS] = { [COLLECTION_STREAM] = 's', [COLLECTION_QUEUE] = 'q' };

struct collections {
    pthread_mutex_t        lock; /* nothing else is locked under it */
    struct collection_list sorted;
    atomic_size_t          counts[COLLECTION_KINDS];
    atomic_ullong          version;
    bool                   keeps_all; /* collection_from_stored_json() */
};

/* ---- under the lock ---- */

static int compare(const struct collection *c, enum collection_kind kind, struct view name)
{
    int order = c->kind != kind ? (int)c->kind - (int)kind : memcmp(c->name.p, name.p, min_size(c->name.len, name.len));

    return order ? order : (c->name.len > name.len) - (c->name.len < name.len);
}

/* Where it is, or belongs. */
static size_t position_of(const struct collection_list *list, enum collection_kind kind, struct view name, bool *found)
{
    size_t low = 0, high = list->count;

    while (low < high) {
        size_t middle = (low + high) / 2;

        if (compare(list->items[middle], kind, name) < 0)
            low = middle + 1;
        else
            high = middle;
    }
    *found = low < list->count && compare(list->items[low], kind, name) == 0;
    return low;
}

/* c NULL: the row has gone. Returns what was there. */
static struct collection *replace(struct collections *all, enum collection_kind kind, struct view name,
                                  struct collection *c)
{
    struct collection_list *list = &all->sorted;
    bool                    found;
    size_t                  at = position_of(list, kind, name, &found);
    struct collection      *old = found ? list->items[at] : NULL;
    uint64_t                version = atomic_load_explicit(&all->version, memory_order_relaxed) + 1;

    if (old) {
        memmove(&list->items[at], &list->items[at + 1], (--list->count - at) * sizeof(struct collection *));
        atomic_store_explicit(&old->is_outdated, true, memory_order_relaxed);
    }
    if (c) {
        c->serial = old && old->rules.id == c->rules.id ? old->serial : version;
        list->items = mem_realloc(list->items, (list->count + 1) * sizeof(struct collection *));
        memmove(&list->items[at + 1], &list->items[at], (list->count++ - at) * sizeof(struct collection *));
        list->items[at] = c;
    }
    if (!view_eq_str(name, PARTS_STREAM))
        atomic_fetch_add_explicit(&all->counts[kind], (size_t)(c != NULL) - (size_t)(old != NULL),
                                  memory_order_relaxed);
    atomic_store_explicit(&all->version, version, memory_order_release);
    return old;
}

/* ---- rows ---- */

static struct collection *read_row(enum collection_kind kind, struct view name, struct view value, bool keeps_all)
{
    struct cursor      in = cursor_of(value);
    uint8_t            layout = read_u8(&in);
    uint64_t           id = read_le(&in, 8);
    uint32_t           revision = (uint32_t)read_le(&in, 4);
    struct view        text = read_bytes(&in, cursor_left(&in));
    json_t            *fields = layout == ROW_LAYOUT && text.len ? json_loadb(text.p, text.len, 0, NULL) : NULL;
    struct buffer      why = { 0 };
    struct collection *c = collection_from_stored_json(kind, fields, keeps_all, &why);

    if (c) {
        c->rules.id = id;
        c->rules.revision = revision;
    } else {
        log_error(NULL, "collection_unreadable kind=%s name=\"%.*s\" reason=\"%.*s\"", collection_kind_name(kind),
                  VIEW_ARG(name), VIEW_ARG(buffer_view(&why)));
    }
    buffer_fini(&why);
    json_decref(fields);
    return c;
}

static void on_row_changed(void *arg, struct view key, const struct view *value)
{
    struct collections  *all = arg;
    const char          *letter = key.len > 1 ? memchr(key_letters, key.p[0], sizeof(key_letters)) : NULL;
    enum collection_kind kind;
    struct collection   *c, *old;

    if (!letter)
        return;
    kind = (enum collection_kind)(letter - key_letters);
    c = value ? read_row(kind, view_skip(key, 1), *value, all->keeps_all) : NULL;
    (void)pthread_mutex_lock(&all->lock);
    old = replace(all, kind, view_skip(key, 1), c);
    (void)pthread_mutex_unlock(&all->lock);
    collection_unref(old);
}

char collection_key_letter(enum collection_kind kind)
{
    return key_letters[kind];
}

static void put_key(struct buffer *key, const struct collection *c)
{
    buffer_append(key, &key_letters[c->kind], 1);
    buffer_append_view(key, c->name);
}

void collection_fit_to_level(const struct broker *b, struct collection *c)
{
    if (!c || node_state_all_know(b->state, LINK_FEATURE_0_9))
        return;
    c->gives_way = false;
    c->rules.flags &= (uint8_t)~COLLECTION_KEEPS_UNREAD;
}

struct tables_request *collection_put_request(const struct collection *c, bool is_new)
{
    struct tables_request *r = tables_request_new();
    struct buffer          key = { 0 }, value = { 0 };
    json_t                *fields = collection_to_stored_json(c);
    char                  *text = json_dumps(fields, JSON_COMPACT);

    put_key(&key, c);
    put_le(&value, ROW_LAYOUT, 1);
    put_le(&value, c->rules.id, 8);
    put_le(&value, c->rules.revision, 4);
    buffer_append_view(&value, view_of(text));
    tables_request_put(r, TABLES_COLLECTIONS, is_new ? TABLES_IF_ABSENT : TABLES_IF_PRESENT, buffer_view(&key),
                       buffer_view(&value));
    free(text);
    json_decref(fields);
    buffer_fini(&key);
    buffer_fini(&value);
    return r;
}

struct tables_request *collection_delete_request(const struct collection *c)
{
    struct tables_request *r = tables_request_new();
    struct buffer          key = { 0 };

    put_key(&key, c);
    tables_request_delete(r, TABLES_COLLECTIONS, TABLES_IF_PRESENT, buffer_view(&key));
    buffer_fini(&key);
    return r;
}

/* ---- life ---- */

struct collections *collections_new(struct broker *b)
{
    struct collections *all = mem_zalloc(sizeof(*all));

    (void)pthread_mutex_init(&all->lock, NULL);
    all->keeps_all = b->conf->profile == CONF_PROFILE_SECURE;
    tables_watch(b->state->tables, TABLES_COLLECTIONS, on_row_changed, all);
    return all;
}

void collections_free(struct collections *all)
{
    if (!all)
        return;
    collection_list_fini(&all->sorted);
    (void)pthread_mutex_destroy(&all->lock);
    free(all);
}

/* ---- looking ---- */

struct collection *collection_find(const struct broker *b, enum collection_kind kind, struct view name)
{
    struct collections *all = b->collections;
    struct collection  *c = NULL;
    bool                found;
    size_t              at;

    if (!all || name.len == 0)
        return NULL;
    (void)pthread_mutex_lock(&all->lock);
    at = position_of(&all->sorted, kind, name, &found);
    if (found)
        c = collection_ref(all->sorted.items[at]);
    (void)pthread_mutex_unlock(&all->lock);
    return c;
}

struct collection *collection_find_text(const struct broker *b, struct view text)
{
    bool               is_queue = view_starts_with(text, VIEW(QUEUE_INDEX_PREFIX));
    struct view        rest = view_skip(text, min_size(text.len, strlen(is_queue ? QUEUE_INDEX_PREFIX : STREAM_PREFIX)));
    size_t             slash = view_find(rest, '/');
    struct collection *c = collection_find(b, is_queue ? COLLECTION_QUEUE : COLLECTION_STREAM, slash ? (struct view){ rest.p, slash } : rest);

    if (c && view_eq(c->text, text))
        return c;
    collection_unref(c);
    return NULL;
}

struct collection_list collections_list(const struct broker *b)
{
    struct collections    *all = b->collections;
    struct collection_list list;

    (void)pthread_mutex_lock(&all->lock);
    list.count = all->sorted.count;
    list.items = mem_alloc((list.count + 1) * sizeof(struct collection *));
    for (size_t i = 0; i < list.count; i++)
        list.items[i] = collection_ref(all->sorted.items[i]);
    (void)pthread_mutex_unlock(&all->lock);
    return list;
}

void collection_list_fini(struct collection_list *list)
{
    for (size_t i = 0; i < list->count; i++)
        collection_unref(list->items[i]);
    free(list->items);
    *list = (struct collection_list){ 0 };
}

size_t collections_count(const struct broker *b, enum collection_kind kind)
{
    return b->collections ? atomic_load_explicit(&b->collections->counts[kind], memory_order_relaxed) : 0;
}

uint64_t collections_version(const struct broker *b)
{
    return b->collections ? atomic_load_explicit(&b->collections->version, memory_order_acquire) : 0;
}

/* ---- settings ---- */

static enum conf_collections setting_of(const struct conf *conf, enum collection_kind kind)
{
    return kind == COLLECTION_STREAM ? conf->streams.enable : conf->mq.enable;
}

bool collections_are_off(const struct conf *conf, enum collection_kind kind)
{
    return setting_of(conf, kind) == CONF_COLLECTIONS_OFF;
}

bool collections_are_on(const struct broker *b, const struct conf *conf, enum collection_kind kind)
{
    return setting_of(conf, kind) == CONF_COLLECTIONS_ON || collections_count(b, kind) > 0;
}

const char *collections_unavailable(const struct broker *b, const struct conf *conf, enum collection_kind kind)
{
    bool is_stream = kind == COLLECTION_STREAM;

    if (collections_are_off(conf, kind) && collections_count(b, kind) == 0)
        return is_stream ? "Not enabled: set streams.enable = true" : "Not enabled: set mq.enable = true or auto";
    if (!b->durable)
        return is_stream ? "This node started without a message store: set streams.enable = true and restart it"
                         : "This node started without a message store: set mq.enable = true and restart it";
    return NULL;
}

static size_t limit_of(const struct conf *conf, enum collection_kind kind)
{
    return kind == COLLECTION_STREAM ? conf->streams.max_stream_count : conf->mq.max_queue_count;
}

bool collections_are_full(const struct broker *b, const struct conf *conf, enum collection_kind kind)
{
    return collections_count(b, kind) >= limit_of(conf, kind);
}

size_t collections_share_of_clients(const struct conf *conf, enum collection_kind kind)
{
    size_t limit = limit_of(conf, kind);

    return limit < 2 ? limit : limit - max_size(limit / 10, 1);
}

size_t collections_room_for_clients(const struct broker *b, const struct conf *conf, enum collection_kind kind)
{
    size_t share = collections_share_of_clients(conf, kind);

    return share - min_size(share, collections_count(b, kind));
}
