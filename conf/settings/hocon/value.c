/* value.c - the tree a configuration file becomes, and how two of them merge. */
#include "broker/lib/base/text/json_escape.h"
#include "conf/settings/hocon/tree.h"

#include <stdio.h>
#include <stdlib.h>
#include <strings.h>

#include "broker/lib/base/hash.h"
#include "broker/lib/base/mem.h"
#include "conf/settings/place.h"

enum { CHUNK_SIZE = 16 * 1024, INDEX_FROM = 12 };

struct conf_arena_chunk {
    struct conf_arena_chunk *next;
    size_t                   used;
    size_t                   size;
    alignas(max_align_t) char data[];
};

/* ---- arena ---- */

void conf_arena_init(struct conf_arena *a)
{
    *a = (struct conf_arena){ 0 };
}

void conf_arena_fini(struct conf_arena *a)
{
    while (a->chunks) {
        struct conf_arena_chunk *c = a->chunks;

        a->chunks = c->next;
        free(c);
    }
    a->bytes = 0;
}

void *conf_arena_alloc(struct conf_arena *a, size_t size)
{
    size_t                   need = (size + alignof(max_align_t) - 1) / alignof(max_align_t) * alignof(max_align_t);
    struct conf_arena_chunk *c = a->chunks;
    void                    *p;

    if (!c || c->size - c->used < need) {
        size_t room = max_size(need, min_size(max_size(a->bytes, KIB), CHUNK_SIZE)); /* there are many small arenas */

        c = mem_zalloc(sizeof(*c) + room);
        c->size = room;
        c->next = a->chunks;
        a->chunks = c;
    }
    p = c->data + c->used;
    c->used += need;
    a->bytes += need;
    return p;
}

/* Texts are short and need no alignment, so they fill a chunk from its end. */
char *conf_arena_text(struct conf_arena *a, struct view v)
{
    struct conf_arena_chunk *c = a->chunks;
    char                    *s;

    if (c && c->size - c->used > v.len) {
        c->size -= v.len + 1;
        a->bytes += v.len + 1;
        s = c->data + c->size;
    } else {
        s = conf_arena_alloc(a, v.len + 1);
    }
    if (v.len)
        memcpy(s, v.p, v.len);
    return s;
}

/* ---- values ---- */

struct conf_value *conf_value_new(struct conf_arena *a, enum conf_value_type type, const char *file, uint32_t line)
{
    struct conf_value *v = conf_arena_alloc(a, sizeof(*v));

    v->type = type;
    v->file = file ? file : "";
    v->line = line;
    v->text = "";
    v->_weight = 1;
    v->_has_refs = type == CONF_V_REF || type == CONF_V_CONCAT;
    return v;
}

struct conf_value *conf_value_string(struct conf_arena *a, const char *text, const char *file, uint32_t line)
{
    struct conf_value *v = conf_value_new(a, CONF_V_STRING, file, line);

    v->text = text;
    return v;
}

bool conf_value_is_scalar(const struct conf_value *v)
{
    return v && v->type <= CONF_V_STRING;
}

static void grow(struct conf_arena *a, struct conf_value *v)
{
    uint32_t            capacity = v->_capacity ? v->_capacity * 2 : 4;
    struct conf_value **items = conf_arena_alloc(a, capacity * sizeof(struct conf_value *));

    if (v->count)
        memcpy(items, v->items, v->count * sizeof(struct conf_value *));
    v->items = items;
    if (v->type == CONF_V_OBJECT) {
        const char **keys = conf_arena_alloc(a, capacity * sizeof(char *));

        if (v->count)
            memcpy(keys, v->keys, v->count * sizeof(char *));
        v->keys = keys;
    }
    v->_capacity = capacity;
}

static void weigh(struct conf_value *parent, const struct conf_value *child)
{
    uint32_t sum = parent->_weight + child->_weight;

    parent->_weight = sum < parent->_weight ? UINT32_MAX : sum;
    parent->_has_refs |= child->_has_refs;
}

void conf_value_append(struct conf_arena *a, struct conf_value *list, struct conf_value *item)
{
    if (list->count == list->_capacity)
        grow(a, list);
    list->items[list->count++] = item;
    weigh(list, item);
}

/* ---- objects ---- */

/* Not keyed by hash_seed: a snapshot may be older than the seed. */
static uint32_t hash_key(struct view key)
{
    return (uint32_t)hash_bytes_seeded(key.p, key.len, 0);
}

static void index_add(struct conf_value *object, uint32_t position)
{
    uint32_t mask = object->_index_size - 1;
    uint32_t slot = hash_key(view_of(object->keys[position])) & mask;

    while (object->_index[slot])
        slot = (slot + 1) & mask;
    object->_index[slot] = position + 1;
}

static void index_grow(struct conf_arena *a, struct conf_value *object)
{
    object->_index_size = object->_index_size ? object->_index_size * 4 : 64;
    object->_index = conf_arena_alloc(a, object->_index_size * sizeof(uint32_t));
    for (uint32_t i = 0; i < object->count; i++)
        index_add(object, i);
}

/* Position of a key, or count. */
static uint32_t find_key(const struct conf_value *object, struct view key)
{
    if (object->_index_size) {
        uint32_t mask = object->_index_size - 1;

        for (uint32_t slot = hash_key(key) & mask; object->_index[slot]; slot = (slot + 1) & mask)
            if (view_eq_str(key, object->keys[object->_index[slot] - 1]))
                return object->_index[slot] - 1;
        return object->count;
    }
    for (uint32_t i = 0; i < object->count; i++)
        if (view_eq_str(key, object->keys[i]))
            return i;
    return object->count;
}

static void add_field(struct conf_arena *a, struct conf_value *object, const char *key, struct conf_value *v)
{
    if (object->count == object->_capacity)
        grow(a, object);
    object->keys[object->count] = key;
    object->items[object->count++] = v;
    weigh(object, v);
    if (object->_index_size && object->count * 2 < object->_index_size)
        index_add(object, object->count - 1);
    else if (object->count >= INDEX_FROM)
        index_grow(a, object);
}

/* Zeroes follow the `size` bytes, up to `room`. */
static void *copy_bytes(struct conf_arena *a, const void *from, size_t size, size_t room)
{
    void *to = conf_arena_alloc(a, room);

    return size > 0 ? memcpy(to, from, size) : to;
}

struct conf_value *conf_value_with_last(struct conf_arena *a, const struct conf_value *object, const char *key,
                                        struct conf_value *v)
{
    struct conf_value *copy = conf_value_new(a, CONF_V_OBJECT, object->file, object->line);
    uint32_t           removed = key ? find_key(object, view_of(key)) : object->count;
    size_t             size = object->count * sizeof(void *), index_size = object->_index_size * sizeof(uint32_t);

    assert(object->type == CONF_V_OBJECT);
    copy->_capacity = object->count + 1;
    copy->items = copy_bytes(a, object->items, size, size + sizeof(void *));
    copy->keys = copy_bytes(a, object->keys, size, size + sizeof(void *));
    if (removed == object->count) { /* every position stays, so no key is hashed again */
        copy->count = object->count;
        copy->_weight = object->_weight;
        copy->_index_size = object->_index_size;
        copy->_index = copy_bytes(a, object->_index, index_size, index_size);
    }
    for (uint32_t i = 0; removed < object->count && i < object->count; i++) {
        if (i != removed)
            add_field(a, copy, object->keys[i], object->items[i]);
    }
    if (v)
        add_field(a, copy, key, v);
    return copy;
}

struct conf_value *conf_value_get(const struct conf_value *v, struct view key)
{
    uint32_t i;

    if (!v || v->type != CONF_V_OBJECT)
        return NULL;
    i = find_key(v, key);
    return i < v->count ? v->items[i] : NULL;
}

struct conf_value *conf_value_at(const struct conf_value *v, const char *path)
{
    struct view               left = view_of(path);
    const struct conf_value  *at = v;
    struct conf_value        *found = NULL;

    while (left.len > 0) {
        size_t dot = view_find(left, '.');

        found = conf_value_get(at, (struct view){ left.p, dot });
        if (!found)
            return NULL;
        at = found;
        left = view_skip(left, dot < left.len ? dot + 1 : dot);
    }
    return found;
}

const struct conf_value *conf_value_around(const struct conf_value *v, const char *path)
{
    const struct conf_value *found = NULL;
    char                     at[256];

    (void)snprintf(at, sizeof(at), "%s", path);
    for (char *dot = at; !found && dot;) {
        found = conf_value_at(v, at);
        dot = strrchr(at, '.');
        if (dot)
            *dot = '\0';
    }
    return found;
}

/* ---- arrays given by index ---- */

/* 1-based position a key stands for; 0 when it is no number. */
static uint32_t index_of_key(const char *key)
{
    uint32_t n = 0;

    if (*key < '1' || *key > '9')
        return 0;
    for (; *key; key++) {
        if (*key < '0' || *key > '9' || n > 1000000)
            return 0;
        n = n * 10 + (uint32_t)(*key - '0');
    }
    return n;
}

static bool is_index_map(const struct conf_value *v)
{
    if (v->type != CONF_V_OBJECT || v->count == 0)
        return false;
    for (uint32_t i = 0; i < v->count; i++)
        if (!index_of_key(v->keys[i]))
            return false;
    return true;
}

struct index_entry {
    uint32_t           index;
    struct conf_value *value;
};

static int by_index(const void *a, const void *b)
{
    const struct index_entry *x = a, *y = b;

    return x->index < y->index ? -1 : x->index > y->index;
}

static struct index_entry *sorted_entries(struct conf_arena *a, const struct conf_value *map)
{
    struct index_entry *entries = conf_arena_alloc(a, map->count * sizeof(*entries));

    for (uint32_t i = 0; i < map->count; i++)
        entries[i] = (struct index_entry){ index_of_key(map->keys[i]), map->items[i] };
    qsort(entries, map->count, sizeof(*entries), by_index);
    return entries;
}

struct conf_value *conf_value_as_array(struct conf_arena *a, struct conf_value *v)
{
    struct index_entry *entries;
    struct conf_value  *array;

    if (!v || !is_index_map(v))
        return v;
    entries = sorted_entries(a, v);
    array = conf_value_new(a, CONF_V_ARRAY, v->file, v->line);
    for (uint32_t i = 0; i < v->count; i++)
        conf_value_append(a, array, entries[i].value);
    return array;
}

/* ---- merging while a file is read: changes `object` in place ---- */

/* Only what may ask for its past, or merge with it, keeps it. */
static void link_previous(struct conf_value *v, struct conf_value *old)
{
    bool merges = v->type == CONF_V_OBJECT && (old->_has_refs || old->type == CONF_V_OBJECT);

    if (!v->_has_refs && !merges)
        return;
    while (v->_previous)
        v = v->_previous;
    if (v != old)
        v->_previous = old;
}

static void merge_into(struct conf_arena *a, struct conf_value *object, const struct conf_value *over)
{
    for (uint32_t i = 0; i < over->count; i++)
        conf_value_put(a, object, view_of(over->keys[i]), over->items[i]);
}

static void merge_index_map_into(struct conf_arena *a, struct conf_value *array, const struct conf_value *map)
{
    struct index_entry *entries = sorted_entries(a, map);

    for (uint32_t i = 0; i < map->count; i++) {
        uint32_t           at = entries[i].index - 1;
        struct conf_value *v = entries[i].value;

        if (at >= array->count)
            conf_value_append(a, array, v);
        else if (array->items[at]->type == CONF_V_OBJECT && v->type == CONF_V_OBJECT)
            merge_into(a, array->items[at], v);
        else
            array->items[at] = v;
        array->_has_refs |= v->_has_refs;
    }
}

void conf_value_put(struct conf_arena *a, struct conf_value *object, struct view key, struct conf_value *v)
{
    uint32_t           i = find_key(object, key);
    struct conf_value *old;

    object->_has_refs |= v->_has_refs;
    if (i == object->count) {
        add_field(a, object, conf_arena_text(a, key), v);
        return;
    }
    old = object->items[i];
    if (old->type == CONF_V_OBJECT && v->type == CONF_V_OBJECT && !v->_previous) {
        merge_into(a, old, v);
        old->_has_refs |= v->_has_refs;
    } else if (old->type == CONF_V_ARRAY && is_index_map(v) && !v->_previous) {
        merge_index_map_into(a, old, v);
    } else {
        link_previous(v, old);
        object->_has_refs |= v->_previous != NULL;
        v->_has_refs |= v->_previous != NULL;
        object->items[i] = v;
    }
}

void conf_value_put_path(struct conf_arena *a, struct conf_value *object, const struct view *names, unsigned count,
                         struct conf_value *v)
{
    struct conf_value *child;

    object->_has_refs |= v->_has_refs;
    if (count == 1) {
        conf_value_put(a, object, names[0], v);
        return;
    }
    child = conf_value_get(object, names[0]);
    if (child && child->type == CONF_V_OBJECT) {
        conf_value_put_path(a, child, names + 1, count - 1, v);
        return;
    }
    child = conf_value_new(a, CONF_V_OBJECT, v->file, v->line);
    conf_value_put_path(a, child, names + 1, count - 1, v);
    conf_value_put(a, object, names[0], child);
}

/* ---- merging resolved trees: makes new ones ---- */

static struct conf_value *merge_array(struct conf_arena *a, struct conf_value *base, struct conf_value *map)
{
    struct conf_value  *out = conf_value_new(a, CONF_V_ARRAY, map->file, map->line);
    struct index_entry *entries = sorted_entries(a, map);
    uint32_t            e = 0;

    for (uint32_t i = 0; i < base->count; i++) {
        struct conf_value *item = base->items[i];

        while (e < map->count && entries[e].index == i + 1)
            item = conf_value_merge(a, item, entries[e++].value);
        conf_value_append(a, out, item);
    }
    for (; e < map->count; e++)
        conf_value_append(a, out, entries[e].value);
    return out;
}

struct conf_value *conf_value_merge(struct conf_arena *a, struct conf_value *base, struct conf_value *over)
{
    struct conf_value *out;

    if (!over || !base)
        return over ? over : base;
    if (base->type == CONF_V_ARRAY && is_index_map(over))
        return merge_array(a, base, over);
    if (base->type != CONF_V_OBJECT || over->type != CONF_V_OBJECT)
        return over;
    out = conf_value_new(a, CONF_V_OBJECT, over->file, over->line);
    for (uint32_t i = 0; i < base->count; i++) {
        struct conf_value *o = conf_value_get(over, view_of(base->keys[i]));

        add_field(a, out, base->keys[i], conf_value_merge(a, base->items[i], o));
    }
    for (uint32_t i = 0; i < over->count; i++)
        if (!conf_value_get(base, view_of(over->keys[i])))
            add_field(a, out, over->keys[i], over->items[i]);
    return out;
}

/* ---- printing ---- */

static void print_string(const char *s, struct buffer *out)
{
    buffer_append(out, "\"", 1);
    json_escape(view_of(s), false, out);
    buffer_append(out, "\"", 1);
}

static void print_scalar(const struct conf_value *v, const char *text, struct buffer *out)
{
    if (v->type == CONF_V_STRING || v->type == CONF_V_REF || strcmp(text, v->text) != 0)
        print_string(text, out);
    else
        buffer_append_view(out, view_of(text));
}

static void print_shown(const struct conf_value *v, enum conf_secrecy secrecy, struct buffer *out)
{
    struct buffer shown = { 0 };

    conf_secret_hide(secrecy, view_of(v->text), &shown);
    buffer_append(&shown, "", 1);
    print_scalar(v, buffer_view(&shown).p, out);
    buffer_fini(&shown);
}

/* `at` NULL: secrets are not hidden. */
static void print_value(const struct conf_value *v, const struct conf_place *at, struct buffer *out)
{
    bool is_object = v->type == CONF_V_OBJECT;

    if (!is_object && v->type != CONF_V_ARRAY && v->type != CONF_V_CONCAT) {
        if (at && v->type != CONF_V_NULL)
            print_shown(v, at->secrecy, out);
        else
            print_scalar(v, v->text, out);
        return;
    }
    buffer_append(out, is_object ? "{" : "[", 1);
    for (uint32_t i = 0; i < v->count; i++) {
        if (i)
            buffer_append(out, ",", 1);
        if (is_object) {
            print_string(v->keys[i], out);
            buffer_append(out, ":", 1);
        }
        if (is_object && at) {
            struct conf_place member = conf_place_below(at, view_of(v->keys[i]));

            print_value(v->items[i], &member, out);
        } else {
            print_value(v->items[i], at, out);
        }
    }
    buffer_append(out, is_object ? "}" : "]", 1);
}

void conf_value_print(const struct conf_value *v, struct buffer *out, bool hide_secrets)
{
    print_value(v, hide_secrets ? &(struct conf_place){} : NULL, out);
}

void conf_value_show(const struct conf_value *v, const char *key, struct buffer *out)
{
    struct conf_place at = conf_place_of(key);

    print_value(v, &at, out);
}

void conf_place_show(const struct conf_place *at, const struct conf_value *v, struct buffer *out)
{
    print_value(v, at, out);
}

bool conf_value_is_same(const struct conf_value *a, const struct conf_value *b)
{
    if (a == b || !a || !b || a->type != b->type)
        return a == b;
    if (a->type != CONF_V_OBJECT && a->type != CONF_V_ARRAY)
        return a->type == CONF_V_NULL || (conf_value_is_scalar(a) && strcmp(a->text, b->text) == 0);
    if (a->count != b->count)
        return false;
    for (uint32_t i = 0; i < a->count; i++)
        if ((a->type == CONF_V_OBJECT && strcmp(a->keys[i], b->keys[i]) != 0) ||
            !conf_value_is_same(a->items[i], b->items[i]))
            return false;
    return true;
}
