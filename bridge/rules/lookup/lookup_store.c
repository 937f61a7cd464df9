/* lookup_store.c - see lookup_store.h. */
#include "bridge/rules/lookup/lookup_store.h"

#include "broker/core/broker.h"
#include "broker/lib/base/little_endian.h"
#include "broker/store/node_state.h"
#include "cluster/tables/tables.h"

enum { HEAD_LAYOUT = 1, HEAD_BYTES = 9 };

/* `generation` 0: none. The key begins anew. */
static struct view make_key(struct buffer *key, struct view name, char kind, uint64_t generation)
{
    buffer_clear(key);
    buffer_append_view(key, name);
    put_le(key, 0, 1);
    if (kind)
        buffer_append(key, &kind, 1);
    if (generation)
        put_le(key, generation, 8);
    return buffer_view(key);
}

static uint64_t generation_in(struct view head)
{
    return head.len >= HEAD_BYTES && head.p[0] == HEAD_LAYOUT ? le_get((const uint8_t *)head.p + 1, 8) : 0;
}

/* 0: there is no such table. */
static uint64_t current_generation(struct tables *t, struct view name)
{
    struct buffer key = { 0 }, head = { 0 };
    uint64_t      generation =
        tables_get(t, TABLES_LOOKUPS, make_key(&key, name, 'h', 0), &head) ? generation_in(buffer_view(&head)) : 0;

    buffer_fini(&key);
    buffer_fini(&head);
    return generation;
}

/* ---- from the rows to memory; thread: state ---- */

struct filling {
    struct lookup_table *table;
    size_t               prefix_len;
};

static bool fill_row(void *filling, struct view key, struct view value)
{
    const struct filling *f = filling;

    lookup_table_put(f->table, view_skip(key, f->prefix_len), value);
    return true;
}

static void install_table(struct tables *t, struct view name, struct view head)
{
    struct buffer  room = { 0 };
    struct view    prefix = make_key(&room, name, 'r', generation_in(head));
    struct filling f = { lookup_table_new(name, view_skip(head, HEAD_BYTES)), prefix.len };

    tables_each(t, TABLES_LOOKUPS, prefix, NULL, fill_row, &f);
    lookup_install(f.table);
    buffer_fini(&room);
}

static void on_row_changed(void *tables, struct view key, const struct view *value)
{
    struct view   name = { key.p, view_find(key, '\0') };
    struct cursor c = cursor_of(view_skip(key, min_size(key.len, name.len + 1)));
    uint8_t       kind = read_u8(&c);
    uint64_t      generation = read_le(&c, 8);

    if (kind == 'h' && value && generation_in(*value))
        install_table(tables, name, *value);
    else if (kind == 'h')
        lookup_remove(name);
    else if (kind == 'r' && generation != 0 && generation == current_generation(tables, name))
        lookup_put(name, read_bytes(&c, cursor_left(&c)), value ? *value : VIEW(""));
}

void lookup_store_attach(struct broker *b)
{
    tables_watch(b->state->tables, TABLES_LOOKUPS, on_row_changed, b->state->tables);
}

bool lookup_store_has(const struct broker *b, struct view name)
{
    return current_generation(b->state->tables, name) != 0;
}

bool lookup_store_types(const struct broker *b, struct view name, struct buffer *out)
{
    struct buffer key = { 0 };
    uint64_t      generation = current_generation(b->state->tables, name);
    bool          found = tables_get(b->state->tables, TABLES_LOOKUPS, make_key(&key, name, 't', generation), out);

    buffer_fini(&key);
    return found;
}

/* ---- writing ---- */

struct writing {
    struct tables         *tables;
    struct tables_request *request;
    struct buffer          key;
    size_t                 prefix_len;
    enum status            status;
};

static void flush_rows(struct writing *w)
{
    if (w->request && w->status == ST_OK)
        w->status = tables_commit_wait(w->tables, w->request);
    else if (w->request)
        tables_request_free(w->request);
    w->request = NULL;
}

static struct tables_request *request_with_room(struct writing *w, size_t key_len, size_t value_len)
{
    if (w->request && !tables_request_has_room(w->request, key_len, value_len))
        flush_rows(w);
    if (!w->request)
        w->request = tables_request_new();
    return w->request;
}

static void write_row(void *writing, struct view key, struct view record)
{
    struct writing *w = writing;

    w->key.end = w->key.start + w->prefix_len;
    buffer_append_view(&w->key, key);
    tables_request_put(request_with_room(w, buffer_len(&w->key), record.len), TABLES_LOOKUPS, TABLES_ALWAYS,
                       buffer_view(&w->key), record);
}

static bool collect_key(void *keys, struct view key, struct view value)
{
    (void)value;
    put_le_view(keys, key, 2);
    return true;
}

static enum status delete_rows(struct tables *t, struct view prefix)
{
    struct writing w = { .tables = t, .status = ST_OK };
    struct buffer  keys = { 0 };

    tables_each(t, TABLES_LOOKUPS, prefix, NULL, collect_key, &keys);
    for (struct cursor c = cursor_of(buffer_view(&keys)); cursor_left(&c) > 0;) {
        struct view key = read_le_view(&c, 2);

        tables_request_delete(request_with_room(&w, key.len, 0), TABLES_LOOKUPS, TABLES_ALWAYS, key);
    }
    flush_rows(&w);
    buffer_fini(&keys);
    return w.status;
}

/* What stays after a failure is never read. */
static void delete_generation(struct tables *t, struct view name, uint64_t generation)
{
    struct buffer prefix = { 0 };

    (void)delete_rows(t, make_key(&prefix, name, 'r', generation));
    (void)delete_rows(t, make_key(&prefix, name, 't', generation));
    buffer_fini(&prefix);
}

static void write_types(struct writing *w, struct view name, uint64_t generation, struct view types)
{
    struct view key = make_key(&w->key, name, 't', generation);

    if (types.len > 0)
        tables_request_put(request_with_room(w, key.len, types.len), TABLES_LOOKUPS, TABLES_ALWAYS, key, types);
}

enum status lookup_store_replace(const struct broker *b, struct view name, struct view key_column,
                                 const struct lookup_table *rows, struct view types, uint64_t generation)
{
    struct writing w = { .tables = b->state->tables, .status = ST_OK };
    struct buffer  head = { 0 };
    uint64_t       before;

    write_types(&w, name, generation, types);
    w.prefix_len = make_key(&w.key, name, 'r', generation).len;
    lookup_table_each(rows, write_row, &w);
    flush_rows(&w);
    before = current_generation(w.tables, name);
    put_le(&head, HEAD_LAYOUT, 1);
    put_le(&head, generation, 8);
    buffer_append_view(&head, key_column);
    if (w.status == ST_OK)
        w.status = tables_put_wait(w.tables, TABLES_LOOKUPS, make_key(&w.key, name, 'h', 0), buffer_view(&head));
    if (w.status == ST_OK && before != 0 && before != generation)
        delete_generation(w.tables, name, before);
    if (w.status == ST_LIMIT && before != generation)
        delete_generation(w.tables, name, generation);
    buffer_fini(&w.key);
    buffer_fini(&head);
    return w.status;
}

enum status lookup_store_put(const struct broker *b, struct view name, struct view key, struct view record,
                             struct view types)
{
    struct writing w = { .tables = b->state->tables, .status = ST_OK };
    uint64_t       generation = current_generation(w.tables, name);
    struct tables_request *request;

    if (generation == 0)
        return ST_NOT_FOUND;
    write_types(&w, name, generation, types);
    (void)make_key(&w.key, name, 'r', generation);
    buffer_append_view(&w.key, key);
    request = request_with_room(&w, buffer_len(&w.key), record.len);
    if (record.len > 0)
        tables_request_put(request, TABLES_LOOKUPS, TABLES_ALWAYS, buffer_view(&w.key), record);
    else
        tables_request_delete(request, TABLES_LOOKUPS, TABLES_ALWAYS, buffer_view(&w.key));
    flush_rows(&w);
    buffer_fini(&w.key);
    return w.status;
}

enum status lookup_store_delete(const struct broker *b, struct view name)
{
    struct buffer prefix = { 0 };
    enum status   st =
        lookup_store_has(b, name) ? delete_rows(b->state->tables, make_key(&prefix, name, 0, 0)) : ST_NOT_FOUND;

    buffer_fini(&prefix);
    return st;
}
