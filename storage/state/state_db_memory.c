/*
 * state_db_memory.c - a state database in memory, for the simulator and tests.
 *
 * Its disk never fails. What was written or ingested is durable at once, as in
 * RocksDB; a simulated crash drops all objects above the database and keeps it.
 */
#include <stdlib.h>

#include "broker/lib/base/mem.h"
#include "storage/state/row_map.h"
#include "storage/state/state_db.h"

enum { REBUILD_MIN = 256 };

struct memory_db {
    struct state_db base;
    struct row_map  families[STATE_FAMILIES];
    size_t          deleted[STATE_FAMILIES];    /* tombstones made since the last rebuild */
};

enum change_kind { CHANGE_PUT, CHANGE_DELETE, CHANGE_DELETE_RANGE };

/* In a batch or file: this, the key, the value or end. */
struct change {
    enum change_kind  kind;
    enum state_family family;
    size_t            key_len;
    size_t            value_len;
};

struct state_batch {
    struct buffer changes;
};

struct state_file {
    struct state_batch batch;
};

struct state_iter {
    const struct row_map *map;
    struct buffer         at;     /* the last key given, or the first one to give */
    bool                  started;
    struct buffer         value;
    struct buffer         end;
};

static struct memory_db *memory(struct state_db *db)
{
    return CONTAINER_OF(db, struct memory_db, base);
}

/* ---- reading -------------------------------------------------------------------------------------------------------- */

static enum status memory_get(struct state_db *db, enum state_family family, struct view key, struct buffer *room)
{
    const struct row *r = row_map_find(&memory(db)->families[family], key);

    if (!r || r->deleted)
        return ST_NOT_FOUND;
    buffer_clear(room);
    buffer_append_view(room, row_value(r));
    return ST_OK;
}

static struct state_iter *memory_iter_open(struct state_db *db, enum state_family family, struct view from,
                                           struct view end)
{
    struct state_iter *it = mem_zalloc(sizeof(*it));

    it->map = &memory(db)->families[family];
    buffer_append_view(&it->at, from);
    buffer_append_view(&it->end, end);
    return it;
}

/* Finds its place again each time, as the map may have changed; so it sees newer rows, unlike RocksDB's. */
static enum status memory_iter_next(struct state_iter *it, struct view *key, struct view *value)
{
    struct row_cursor c = row_map_seek(it->map, buffer_view(&it->at));
    const struct row *r = row_cursor_row(&c);

    while (r && (r->deleted || (it->started && view_eq(row_key(r), buffer_view(&it->at))))) {
        row_cursor_next(&c);
        r = row_cursor_row(&c);
    }
    if (!r || key_compare(row_key(r), buffer_view(&it->end)) >= 0)
        return ST_NOT_FOUND;
    it->started = true;
    buffer_clear(&it->at);
    buffer_append_view(&it->at, row_key(r));
    buffer_clear(&it->value);
    buffer_append_view(&it->value, row_value(r));
    *key = buffer_view(&it->at);
    *value = buffer_view(&it->value);
    return ST_OK;
}

/* Perhaps of a row that was deleted. */
static enum status memory_last_key(struct state_db *db, enum state_family family, struct view from, struct view end,
                                   struct buffer *key)
{
    const struct row *last = row_map_floor(&memory(db)->families[family], end);

    if (!last || key_compare(row_key(last), from) < 0)
        return ST_NOT_FOUND;
    buffer_clear(key);
    buffer_append_view(key, row_key(last));
    return ST_OK;
}

static void memory_iter_seek(struct state_iter *it, struct view key)
{
    buffer_clear(&it->at);
    buffer_append_view(&it->at, key);
    it->started = false;
}

static void memory_iter_close(struct state_iter *it)
{
    buffer_fini(&it->at);
    buffer_fini(&it->value);
    buffer_fini(&it->end);
    free(it);
}

/* ---- writing -------------------------------------------------------------------------------------------------------- */

static struct state_batch *memory_batch_new(struct state_db *db)
{
    (void)db;
    return mem_zalloc(sizeof(struct state_batch));
}

static void add_change(struct state_batch *b, struct change c, struct view key, struct view value)
{
    c.key_len = key.len;
    c.value_len = value.len;
    buffer_append(&b->changes, &c, sizeof(c));
    buffer_append_view(&b->changes, key);
    buffer_append_view(&b->changes, value);
}

static void memory_batch_put(struct state_batch *b, enum state_family family, struct view key, struct view value)
{
    add_change(b, (struct change){ .kind = CHANGE_PUT, .family = family }, key, value);
}

static void memory_batch_delete(struct state_batch *b, enum state_family family, struct view key)
{
    add_change(b, (struct change){ .kind = CHANGE_DELETE, .family = family }, key, VIEW_NONE);
}

static void memory_batch_delete_range(struct state_batch *b, enum state_family family, struct view from,
                                      struct view end)
{
    add_change(b, (struct change){ .kind = CHANGE_DELETE_RANGE, .family = family }, from, end);
}

static void delete_row(struct memory_db *db, enum state_family family, const struct row_cursor *c)
{
    if (row_cursor_row(c)->deleted)
        return;
    row_cursor_delete(c);
    db->deleted[family]++;
}

static void delete_range(struct memory_db *db, enum state_family family, struct view from, struct view end)
{
    for (struct row_cursor c = row_map_seek(&db->families[family], from);
         row_cursor_row(&c) && key_compare(row_key(row_cursor_row(&c)), end) < 0; row_cursor_next(&c))
        delete_row(db, family, &c);
}

static void delete_one(struct memory_db *db, enum state_family family, struct view key)
{
    struct row_cursor c = row_map_seek(&db->families[family], key);

    if (row_cursor_row(&c) && view_eq(row_key(row_cursor_row(&c)), key))
        delete_row(db, family, &c);
}

/* A copy without tombstones and values left behind. */
static void rebuild(struct memory_db *db, enum state_family family)
{
    struct row_map *old = &db->families[family];
    struct row_map  fresh;

    row_map_init(&fresh);
    for (struct row_cursor c = row_map_seek(old, VIEW("")); row_cursor_row(&c); row_cursor_next(&c)) {
        const struct row *r = row_cursor_row(&c);

        if (!r->deleted)
            row_map_put(&fresh, row_key(r), row_value(r));
    }
    row_map_fini(old);
    *old = fresh;
    db->deleted[family] = 0;
}

static void apply_changes(struct memory_db *db, struct buffer *changes)
{
    struct change c;

    while (buffer_len(changes) > 0) {
        struct view key;
        struct view value;

        memcpy(&c, buffer_view(changes).p, sizeof(c));
        buffer_consume(changes, sizeof(c));
        key = (struct view){ buffer_view(changes).p, c.key_len };
        value = (struct view){ key.p + c.key_len, c.value_len };
        switch (c.kind) {
        case CHANGE_PUT:
            row_map_put(&db->families[c.family], key, value);
            break;
        case CHANGE_DELETE:
            delete_one(db, c.family, key);
            break;
        case CHANGE_DELETE_RANGE:
            delete_range(db, c.family, key, value);
            break;
        }
        buffer_consume(changes, c.key_len + c.value_len);
        if (db->deleted[c.family] > REBUILD_MIN && db->deleted[c.family] > db->families[c.family].count / 2)
            rebuild(db, c.family);
    }
}

static void memory_write(struct state_db *db, struct state_batch *b)
{
    apply_changes(memory(db), &b->changes);
    buffer_fini(&b->changes);
    free(b);
}

/* ---- bodies --------------------------------------------------------------------------------------------------------- */

static struct state_file *memory_file_new(struct state_db *db)
{
    (void)db;
    return mem_zalloc(sizeof(struct state_file));
}

static void memory_file_put(struct state_file *f, struct view key, struct view value)
{
    memory_batch_put(&f->batch, FAMILY_BODY, key, value);
}

static void memory_ingest(struct state_db *db, struct state_file **files, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        apply_changes(memory(db), &files[i]->batch.changes);
        buffer_fini(&files[i]->batch.changes);
        free(files[i]);
    }
}

static void memory_drop_bodies(struct state_db *db, struct view from, struct view end)
{
    delete_range(memory(db), FAMILY_BODY, from, end);
}

/* As one file, of which what was dropped is still a part. */
static void memory_each_body_file(struct state_db *db, void (*fn)(void *arg, struct view first, struct view last),
                                  void            *arg)
{
    const struct row_map *bodies = &memory(db)->families[FAMILY_BODY];
    struct row_cursor     first = row_map_seek(bodies, VIEW(""));

    if (row_cursor_row(&first))
        fn(arg, row_key(row_cursor_row(&first)), row_key(row_map_last(bodies)));
}

/* ---- the whole ------------------------------------------------------------------------------------------------------ */

static void memory_close(struct state_db *db)
{
    struct memory_db *m = memory(db);

    for (unsigned i = 0; i < STATE_FAMILIES; i++)
        row_map_fini(&m->families[i]);
    free(m);
}

struct state_db *state_db_open_memory(struct value_cipher cipher)
{
    static const struct state_db_ops ops = {
        .close = memory_close,
        .get = memory_get,
        .iter_open = memory_iter_open,
        .iter_next = memory_iter_next,
        .iter_seek = memory_iter_seek,
        .iter_close = memory_iter_close,
        .last_key = memory_last_key,
        .batch_new = memory_batch_new,
        .batch_put = memory_batch_put,
        .batch_delete = memory_batch_delete,
        .batch_delete_range = memory_batch_delete_range,
        .write = memory_write,
        .file_new = memory_file_new,
        .file_put = memory_file_put,
        .ingest = memory_ingest,
        .each_body_file = memory_each_body_file,
        .drop_bodies = memory_drop_bodies,
    };
    struct memory_db *m = mem_zalloc(sizeof(*m));

    m->base.ops = &ops;
    m->base.cipher = cipher;
    return &m->base;
}
