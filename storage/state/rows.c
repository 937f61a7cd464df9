/*
 * rows.c - three layers of rows.
 *
 * A layer has a map for each table, keyed by what follows table and shard, and
 * the prefixes deleted in it, which hide what lies below: the frozen layer and
 * the database for the dirty one, the database for the frozen one.
 */
#include "storage/state/rows.h"

#include <stdlib.h>

#include "broker/lib/base/mem.h"
#include "storage/state/disk_ends.h"
#include "storage/state/row_map.h"
#include "storage/state/state_db.h"

/* Up to here a deleted prefix becomes that many deletes: RocksDB reads slowly through many range tombstones. */
enum { FEW_ROWS = 64 };
/* From this much on, a checkpoint's retained messages are worth a table file of their own. It is about what a flush writes,
 * so level 0 does not get more files than it would otherwise. */
enum { MANY_RETAINED_BYTES = 2 * MIB };

struct layer {
    struct row_map tables[TABLES_END];
    struct row_map deleted_prefixes;    /* whole keys, no values */
    bool           deletes_messages;
};

struct rows {
    struct state_db *db;
    uint16_t         shard;
    struct layer    *dirty;
    struct layer    *frozen;            /* NULL: none */
    struct disk_ends ends;
    uint64_t         changes;           /* iterators look for their place again when it has moved */
    uint64_t         layer_changes;
};

struct rows_iter {
    struct rows          *rows;
    struct buffer         prefix;
    struct buffer         at;           /* key: the next row is at or above it, or above if it was given */
    bool                  given;
    bool                  unwritten;    /* without the database, and with deleted rows */
    uint64_t              seen_changes;
    uint64_t              seen_layer_changes;
    struct row_cursor     dirty;
    struct row_cursor     frozen;
    struct state_iter    *disk;
    bool                  disk_has;
    struct view           disk_key;
    struct view           disk_value;
    struct buffer         end;
    struct buffer         plain;
};

struct rows *rows_new(struct state_db *db, uint16_t shard)
{
    struct rows *r = mem_zalloc(sizeof(*r));

    r->db = db;
    r->shard = shard;
    r->dirty = mem_zalloc(sizeof(*r->dirty));
    return r;
}

static void layer_free(struct layer *l)
{
    if (!l)
        return;
    for (unsigned i = 0; i < TABLES_END; i++)
        row_map_fini(&l->tables[i]);
    row_map_fini(&l->deleted_prefixes);
    free(l);
}

void rows_reset(struct rows *r)
{
    assert(!r->frozen);
    layer_free(r->dirty);
    disk_ends_fini(&r->ends);
    *r = (struct rows){ .db = r->db, .shard = r->shard, .dirty = mem_zalloc(sizeof(*r->dirty)) };
}

void rows_free(struct rows *r)
{
    if (!r)
        return;
    layer_free(r->dirty);
    layer_free(r->frozen);
    disk_ends_fini(&r->ends);
    free(r);
}

/* ---- keys ----------------------------------------------------------------------------------------------------------- */

/* Tables that hold what a user wrote (sessions.md §3). */
static bool is_sealed(enum state_table table)
{
    return table == TABLE_T || table == TABLE_D || table == TABLE_S || table == TABLE_W || table == TABLE_M ||
           table == TABLE_VALUE || table == TABLE_O || table == TABLE_J || table == TABLE_LANE;
}

/* Checks that the key is one of these rows. */
static enum state_table table_of(const struct rows *r, struct view key)
{
    enum state_table table = key_table_of(key);

    assert(key.len >= STATE_PREFIX_LEN && table < TABLES_END && key_shard_of(key) == r->shard);
    (void)r;
    return table;
}

static struct view short_key(struct view key)
{
    return view_skip(key, STATE_PREFIX_LEN);
}

/* ---- changes -------------------------------------------------------------------------------------------------------- */

void rows_put(struct rows *r, struct view key, struct view value)
{
    row_map_put(&r->dirty->tables[table_of(r, key)], short_key(key), value);
    r->changes++;
}

void rows_insert(struct rows *r, struct view key, struct view value)
{
    row_map_insert(&r->dirty->tables[table_of(r, key)], short_key(key), value);
    r->changes++;
}

void rows_delete(struct rows *r, struct view key)
{
    row_map_delete(&r->dirty->tables[table_of(r, key)], short_key(key));
    r->dirty->deletes_messages |= state_family_of(key_table_of(key)) != FAMILY_SMALL;
    r->changes++;
}

void rows_delete_prefix(struct rows *r, struct view prefix)
{
    struct row_map   *m = &r->dirty->tables[table_of(r, prefix)];
    struct row_cursor c = row_map_seek(m, short_key(prefix));

    for (; row_cursor_row(&c) && view_starts_with(row_key(row_cursor_row(&c)), short_key(prefix)); row_cursor_next(&c))
        row_cursor_delete(&c);
    row_map_put(&r->dirty->deleted_prefixes, prefix, VIEW_NONE);
    r->dirty->deletes_messages |= state_family_of(key_table_of(prefix)) != FAMILY_SMALL;
    r->changes++;
}

/* ---- reading -------------------------------------------------------------------------------------------------------- */

static size_t common_length(struct view a, struct view b)
{
    size_t n = 0;

    while (n < a.len && n < b.len && a.p[n] == b.p[n])
        n++;
    return n;
}

/* Does a prefix deleted in this layer hide the key in those below? A prefix of the key that is not the nearest one
 * below it in order is also a prefix of that nearest one, so it is no longer than what both share. */
static bool layer_hides(const struct layer *l, struct view key)
{
    while (l && l->deleted_prefixes.count > 0) {
        const struct row *nearest = row_map_floor(&l->deleted_prefixes, key);
        size_t            shared;

        if (!nearest)
            return false;
        shared = common_length(row_key(nearest), key);
        if (shared == nearest->key_len)
            return true;
        key.len = shared;
    }
    return false;
}

static const struct row *layer_find(const struct layer *l, struct view key)
{
    return l ? row_map_find(&l->tables[key_table_of(key)], short_key(key)) : NULL;
}

static enum status disk_get_once(const struct rows *r, struct view key, struct buffer *room)
{
    enum state_table table = key_table_of(key);
    struct buffer    sealed;
    enum status      st;

    if (!is_sealed(table))
        return r->db->ops->get(r->db, state_family_of(table), key, room);
    buffer_init(&sealed);
    st = r->db->ops->get(r->db, state_family_of(table), key, &sealed);
    if (st == ST_OK)
        st = state_db_unseal(r->db, key, buffer_view(&sealed), room);
    buffer_fini(&sealed);
    return st;
}

static bool disk_get(const struct rows *r, struct view key, struct buffer *room, struct view *value)
{
    unsigned    tries = 0;
    enum status st;

    do
        st = disk_get_once(r, key, room);
    while (state_db_wait(st, &tries));
    if (st != ST_OK && st != ST_NOT_FOUND)
        state_db_fatal("read a row", st);
    if (st == ST_OK)
        *value = buffer_view(room);
    return st == ST_OK;
}

bool rows_get(struct rows *r, struct view key, struct buffer *room, struct view *value)
{
    const struct layer *layers[] = { r->dirty, r->frozen };

    (void)table_of(r, key);
    for (size_t i = 0; i < ARRAY_LEN(layers); i++) {
        const struct row *row = layer_find(layers[i], key);

        if (row && !row->deleted)
            *value = row_value(row);
        if (row)
            return !row->deleted;
        if (layer_hides(layers[i], key))
            return false;
    }
    return !disk_ends_before(&r->ends, r->db, key) && disk_get(r, key, room, value);
}

/* ---- iteration ------------------------------------------------------------------------------------------------------ */

static enum status disk_next(struct rows_iter *it)
{
    enum status st = it->rows->db->ops->iter_next(it->disk, &it->disk_key, &it->disk_value);

    it->disk_has = st == ST_OK;
    return st;
}

static enum status disk_open_once(struct rows_iter *it)
{
    struct state_db *db = it->rows->db;

    if (it->disk)
        db->ops->iter_close(it->disk);
    it->disk = db->ops->iter_open(db, state_family_of(key_table_of(buffer_view(&it->prefix))), buffer_view(&it->at),
                                  buffer_view(&it->end));
    return disk_next(it);
}

/* To the first row at `at` or behind it. */
static void disk_seek(struct rows_iter *it)
{
    unsigned    tries = 0;
    enum status st;

    do
        st = disk_open_once(it);
    while (state_db_wait(st, &tries));
    if (st != ST_OK && st != ST_NOT_FOUND)
        state_db_fatal("read rows", st);
}

/* Where the row at `at` is, if it is in the database at all, or the next. */
static void disk_open(struct rows_iter *it)
{
    if (it->disk)
        it->rows->db->ops->iter_close(it->disk);
    it->disk = NULL;
    it->disk_has = false;
    if (!it->unwritten && !disk_ends_before(&it->rows->ends, it->rows->db, buffer_view(&it->at)))
        disk_seek(it);
}

/* From the row at `at` to the next. */
static void disk_step(struct rows_iter *it)
{
    unsigned    tries = 0;
    enum status st = disk_next(it);

    while (state_db_wait(st, &tries)) {    /* an iterator that failed is of no more use */
        disk_seek(it);
        if (!it->disk_has || !view_eq(it->disk_key, buffer_view(&it->at)))
            return;
        st = disk_next(it);
    }
    if (st != ST_OK && st != ST_NOT_FOUND)
        state_db_fatal("read rows", st);
}

static struct row_cursor layer_seek(const struct rows_iter *it, const struct layer *l)
{
    struct view key = buffer_view(&it->at);

    return l ? row_map_seek(&l->tables[key_table_of(key)], short_key(key)) : (struct row_cursor){ 0 };
}

/* After changes: the cursors of the layers stand at `at` or behind it again. */
static void find_place(struct rows_iter *it)
{
    const struct rows *r = it->rows;

    if (it->seen_changes == r->changes && it->seen_layer_changes == r->layer_changes)
        return;
    it->dirty = layer_seek(it, r->dirty);
    if (it->seen_layer_changes != r->layer_changes) {
        it->frozen = layer_seek(it, r->frozen);
        disk_open(it);
    }
    it->seen_changes = r->changes;
    it->seen_layer_changes = r->layer_changes;
}

static struct rows_iter *iter_open(struct rows *r, struct view prefix, bool unwritten)
{
    struct rows_iter *it = mem_zalloc(sizeof(*it));

    (void)table_of(r, prefix);
    it->rows = r;
    it->unwritten = unwritten;
    buffer_append_view(&it->prefix, prefix);
    (void)state_prefix_end(prefix, &it->end);
    rows_iter_seek(it, prefix);
    return it;
}

struct rows_iter *rows_iter_open(struct rows *r, struct view prefix)
{
    return iter_open(r, prefix, false);
}

struct rows_iter *rows_iter_open_unwritten(struct rows *r, struct view prefix)
{
    return iter_open(r, prefix, true);
}

void rows_iter_seek(struct rows_iter *it, struct view key)
{
    assert(view_starts_with(key, buffer_view(&it->prefix)));
    buffer_clear(&it->at);
    buffer_append_view(&it->at, key);
    it->given = false;
    it->seen_layer_changes = UINT64_MAX;    /* all three look for their place */
}

/* The row the cursor stands at, unless it is behind the prefix. */
static const struct row *row_in_prefix(const struct rows_iter *it, const struct row_cursor *c)
{
    const struct row *row = row_cursor_row(c);

    return row && view_starts_with(row_key(row), short_key(buffer_view(&it->prefix))) ? row : NULL;
}

/* What the three layers have next. */
struct candidates {
    const struct row *dirty;
    const struct row *frozen;
    struct view       key;       /* the smallest of the three, without table and shard */
    bool              any;
};

static void consider(struct candidates *c, struct view key)
{
    if (!c->any || key_compare(key, c->key) < 0)
        c->key = key;
    c->any = true;
}

static struct candidates look_ahead(const struct rows_iter *it)
{
    struct candidates c = { .dirty = row_in_prefix(it, &it->dirty), .frozen = row_in_prefix(it, &it->frozen) };

    if (c.dirty)
        consider(&c, row_key(c.dirty));
    if (c.frozen)
        consider(&c, row_key(c.frozen));
    if (it->disk_has)
        consider(&c, short_key(it->disk_key));
    return c;
}

/* Every layer that stands at the current key goes on; those that stood there once before, too. */
static void go_on(struct rows_iter *it)
{
    struct candidates c = look_ahead(it);
    struct view       at = short_key(buffer_view(&it->at));

    if (c.dirty && view_eq(row_key(c.dirty), at))
        row_cursor_next(&it->dirty);
    if (c.frozen && view_eq(row_key(c.frozen), at))
        row_cursor_next(&it->frozen);
    if (it->disk_has && view_eq(short_key(it->disk_key), at))
        disk_step(it);
}

static struct view disk_plain(struct rows_iter *it)
{
    enum status st;

    if (!is_sealed(key_table_of(it->disk_key)))
        return it->disk_value;
    st = state_db_unseal(it->rows->db, it->disk_key, it->disk_value, &it->plain);
    if (st != ST_OK)
        state_db_fatal("read rows", st);
    return buffer_view(&it->plain);
}

/* The value of the row all layers together have at `at`. False: it is deleted. */
static bool merged_value(struct rows_iter *it, const struct candidates *c, struct view *value)
{
    const struct rows *r = it->rows;
    struct view        key = buffer_view(&it->at);

    if (c->dirty && view_eq(row_key(c->dirty), short_key(key))) {
        *value = row_value(c->dirty);
        return !c->dirty->deleted;
    }
    if (layer_hides(r->dirty, key))
        return false;
    if (c->frozen && view_eq(row_key(c->frozen), short_key(key))) {
        *value = row_value(c->frozen);
        return !c->frozen->deleted;
    }
    if (layer_hides(r->frozen, key))
        return false;
    *value = disk_plain(it);
    return true;
}

bool rows_iter_next(struct rows_iter *it, struct view *key, struct view *value)
{
    struct candidates c;

    find_place(it);
    for (;;) {
        if (it->given)
            go_on(it);
        c = look_ahead(it);
        if (!c.any)
            return false;
        it->at.end = it->at.start + STATE_PREFIX_LEN;    /* table and shard stay */
        buffer_append_view(&it->at, c.key);
        it->given = true;
        if (merged_value(it, &c, value))
            break;
        if (it->unwritten) {
            *value = VIEW_NONE;
            break;
        }
    }
    *key = buffer_view(&it->at);
    return true;
}

void rows_iter_close(struct rows_iter *it)
{
    if (!it)
        return;
    if (it->disk)
        it->rows->db->ops->iter_close(it->disk);
    buffer_fini(&it->prefix);
    buffer_fini(&it->at);
    buffer_fini(&it->end);
    buffer_fini(&it->plain);
    free(it);
}

bool rows_hide_written(const struct rows *r, struct view prefix)
{
    return layer_hides(r->dirty, prefix) || layer_hides(r->frozen, prefix);
}

/* ---- checkpoint ----------------------------------------------------------------------------------------------------- */

static size_t layer_bytes(const struct layer *l)
{
    size_t bytes = sizeof(*l) + l->deleted_prefixes.bytes;

    for (unsigned i = 0; i < TABLES_END; i++)
        bytes += l->tables[i].bytes;
    return bytes;
}

size_t rows_dirty_bytes(const struct rows *r)
{
    return layer_bytes(r->dirty);
}

bool rows_delete_messages(const struct rows *r)
{
    return r->dirty->deletes_messages;
}

size_t rows_frozen_bytes(const struct rows *r)
{
    return r->frozen ? layer_bytes(r->frozen) : 0;
}

size_t rows_dirty_count(const struct rows *r)
{
    size_t count = r->dirty->deleted_prefixes.count;

    for (unsigned i = 0; i < TABLES_END; i++)
        count += r->dirty->tables[i].count;
    return count;
}

uint16_t rows_shard(const struct rows *r)
{
    return r->shard;
}

void rows_freeze(struct rows *r)
{
    assert(!r->frozen);
    r->frozen = r->dirty;
    r->dirty = mem_zalloc(sizeof(*r->dirty));
    r->layer_changes++;
}

bool rows_is_frozen(const struct rows *r)
{
    return r->frozen != NULL;
}

void rows_drop_frozen(struct rows *r)
{
    assert(r->frozen);
    for (unsigned i = 0; i < TABLES_END; i++) {
        const struct row *last = row_map_last(&r->frozen->tables[i]);

        if (last)
            disk_ends_wrote(&r->ends, (enum state_table)i, row_key(last));
    }
    layer_free(r->frozen);
    r->frozen = NULL;
    r->layer_changes++;
}

/* Deletes what the database has below the prefix: row by row where there are few, else as a range. */
static void write_deleted_prefix(struct state_db *db, struct state_batch *batch, struct view prefix)
{
    enum state_family  family = state_family_of(key_table_of(prefix));
    struct buffer      end;
    struct state_iter *it;
    struct view        key;
    struct view        value;
    enum status        st = ST_NOT_FOUND;

    buffer_init(&end);
    (void)state_prefix_end(prefix, &end);
    it = db->ops->iter_open(db, family, prefix, buffer_view(&end));
    for (unsigned i = 0; i < FEW_ROWS; i++) {
        st = db->ops->iter_next(it, &key, &value);
        if (st != ST_OK)
            break;
        db->ops->batch_delete(batch, family, key);
    }
    db->ops->iter_close(it);
    if (st != ST_NOT_FOUND) /* there are more, or they cannot be read */
        db->ops->batch_delete_range(batch, family, prefix, buffer_view(&end));
    buffer_fini(&end);
}

static void write_row(struct state_db *db, struct state_batch *batch, enum state_table table, struct view key,
                      const struct row *row, struct buffer *room)
{
    struct view value = row_value(row);

    if (row->deleted) {
        if (!row->is_new)
            db->ops->batch_delete(batch, state_family_of(table), key);
        return;
    }
    if (is_sealed(table))
        value = state_db_seal(db, key, value, room);
    db->ops->batch_put(batch, state_family_of(table), key, value);
}

static void write_table(const struct rows *r, struct state_batch *batch, enum state_table table)
{
    struct state_key  prefix = key_table(table, r->shard);
    struct row_cursor c = row_map_seek(&r->frozen->tables[table], VIEW(""));
    struct buffer     key;
    struct buffer     room;

    buffer_init(&key);
    buffer_init(&room);
    for (; row_cursor_row(&c); row_cursor_next(&c)) {
        buffer_clear(&key);
        buffer_append_view(&key, state_key_view(&prefix));
        buffer_append_view(&key, row_key(row_cursor_row(&c)));
        write_row(r->db, batch, table, buffer_view(&key), row_cursor_row(&c), &room);
    }
    buffer_fini(&key);
    buffer_fini(&room);
}

void rows_write_frozen(const struct rows *r, struct state_batch *batch)
{
    struct row_cursor c = row_map_seek(&r->frozen->deleted_prefixes, VIEW(""));

    for (; row_cursor_row(&c); row_cursor_next(&c))    /* before the rows that were put behind them */
        write_deleted_prefix(r->db, batch, row_key(row_cursor_row(&c)));
    if (r->frozen->tables[TABLE_T].bytes >= MANY_RETAINED_BYTES && r->db->ops->batch_expect_sorted)
        r->db->ops->batch_expect_sorted(batch, FAMILY_RETAINED);    /* T is the family's only table */
    for (unsigned table = 0; table < TABLES_END; table++)
        write_table(r, batch, (enum state_table)table);
}
