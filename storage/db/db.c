/* db.c - reads and writes of an open database. */
#include "storage/db/db_handle.h"

#include <stdlib.h>

#include "broker/lib/base/buffer.h"
#include "broker/lib/base/mem.h"
#include "storage/db/damage.h"
#include "storage/db/db_staged.h"
#include "storage/db/spares.h"
#include "storage/db/wal_padding.h"

enum { PERF_DISABLED = 1 }; /* of RocksDB's C++ headers, unnamed in C */

/* ---- what it is ---------------------------------------------------------------------------------------------------- */

const char *db_name(const struct db *db)
{
    return db->name;
}

const char *db_path(const struct db *db)
{
    return db->path;
}

rocksdb_t *db_rocks(struct db *db)
{
    return db->rocks;
}

rocksdb_column_family_handle_t *db_family(struct db *db, unsigned family)
{
    assert(family < db->family_count);
    return db->families[family].handle;
}

const rocksdb_options_t *db_family_options(const struct db *db, unsigned family)
{
    assert(family < db->family_count);
    return db->families[family].options;
}

uint64_t db_property(struct db *db, unsigned family, const char *name)
{
    uint64_t value = 0;

    return rocksdb_property_int_cf(db->rocks, db_family(db, family), name, &value) == 0 ? value : 0;
}

/* ---- rows ---------------------------------------------------------------------------------------------------------- */

enum status db_write(struct db *db, rocksdb_writebatch_t *batch, bool synced)
{
    char       *err = NULL;
    size_t      bytes = 0;
    enum status st;

    (void)rocksdb_writebatch_data(batch, &bytes);
    st = wal_padding_begin_write(db->padding, bytes);
    if (st != ST_OK)
        return st;
    rocksdb_set_perf_level(PERF_DISABLED);    /* of this thread; otherwise RocksDB counts each comparison of keys */
    rocksdb_write(db->rocks, synced ? db->synced_options : db->write_options, batch, &err);
    wal_padding_end(db->padding);
    if (db->spares_logs && db->is_open && !err)
        spares_keep_logs(db->path);
    return db_check(db, "write", err);
}

enum status db_write_staged(struct db *db, rocksdb_writebatch_t *batch, unsigned family)
{
    enum status st;

    (void)pthread_mutex_lock(&db->staging);
    st = db_staged_commit(db, &db->format, batch, family);
    (void)pthread_mutex_unlock(&db->staging);
    return st;
}

enum status db_put(struct db *db, unsigned family, struct view key, struct view value, bool synced)
{
    rocksdb_writebatch_t *batch = rocksdb_writebatch_create();
    enum status           st;

    rocksdb_writebatch_put_cf(batch, db_family(db, family), key.p, key.len, value.p, value.len);
    st = db_write(db, batch, synced);
    rocksdb_writebatch_destroy(batch);
    return st;
}

enum status db_get(struct db *db, unsigned family, struct view key, struct buffer *out)
{
    char                    *err = NULL;
    rocksdb_pinnableslice_t *slice;
    const char              *p;
    size_t                   len = 0;
    enum status              st;

    rocksdb_set_perf_level(PERF_DISABLED);
    do {
        err = NULL;
        slice = rocksdb_get_pinned_cf(db->rocks, db->read_options, db_family(db, family), key.p, key.len, &err);
        st = db_check(db, "get", err);
    } while (st == ST_IO && damage_take_retry());
    if (st != ST_OK)
        return st;
    if (!slice)
        return ST_NOT_FOUND;
    p = rocksdb_pinnableslice_value(slice, &len);
    buffer_clear(out);
    buffer_append(out, p, len);
    rocksdb_pinnableslice_destroy(slice);
    return ST_OK;
}

static enum status family_is_empty(struct db *db, const struct family *f, bool *out)
{
    rocksdb_iterator_t *it = rocksdb_create_iterator_cf(db->rocks, db->read_options, f->handle);
    char               *err = NULL;

    rocksdb_iter_seek_to_first(it);
    *out = !rocksdb_iter_valid(it);
    rocksdb_iter_get_error(it, &err);
    rocksdb_iter_destroy(it);
    return db_check(db, "iterate", err);
}

enum status db_is_empty(struct db *db, bool *out)
{
    bool        empty = true;
    enum status st = ST_OK;

    for (unsigned i = 0; st == ST_OK && empty && i < db->family_total; i++) {
        if (db->families[i].handle)
            st = family_is_empty(db, &db->families[i], &empty);
    }
    if (st == ST_OK)
        *out = empty;
    return st;
}

/* ---- ranges -------------------------------------------------------------------------------------------------------- */

struct db_iterator db_iterator_open(struct db *db, unsigned family, struct view lower, struct view upper)
{
    rocksdb_readoptions_t *options = rocksdb_readoptions_create();
    struct db_iterator     it = { ._db = db, ._read_options = options };

    rocksdb_set_perf_level(PERF_DISABLED);
    rocksdb_readoptions_set_fill_cache(options, 0);    /* whole tables at a start, and backlogs: read once */

    it._bounds = mem_alloc(lower.len + upper.len + 1);
    if (lower.len) {
        memcpy(it._bounds, lower.p, lower.len);
        rocksdb_readoptions_set_iterate_lower_bound(options, it._bounds, lower.len);
    }
    if (upper.len) {
        memcpy(it._bounds + lower.len, upper.p, upper.len);
        rocksdb_readoptions_set_iterate_upper_bound(options, it._bounds + lower.len, upper.len);
    }
    it.rocks = rocksdb_create_iterator_cf(db->rocks, options, db_family(db, family));
    rocksdb_iter_seek_to_first(it.rocks);
    return it;
}

bool db_iterator_valid(const struct db_iterator *it)
{
    return rocksdb_iter_valid(it->rocks);
}

void db_iterator_seek(struct db_iterator *it, struct view key)
{
    rocksdb_iter_seek(it->rocks, key.p, key.len);
}

void db_iterator_next(struct db_iterator *it)
{
    rocksdb_iter_next(it->rocks);
}

void db_iterator_last(struct db_iterator *it)
{
    rocksdb_iter_seek_to_last(it->rocks);
}

struct view db_iterator_key(const struct db_iterator *it)
{
    struct view key;

    key.p = rocksdb_iter_key(it->rocks, &key.len);
    return key;
}

struct view db_iterator_value(const struct db_iterator *it)
{
    struct view value;

    value.p = rocksdb_iter_value(it->rocks, &value.len);
    return value;
}

enum status db_iterator_status(const struct db_iterator *it)
{
    char *err = NULL;

    rocksdb_iter_get_error(it->rocks, &err);
    return db_check(it->_db, "iterate", err);
}

void db_iterator_free(struct db_iterator *it)
{
    rocksdb_iter_destroy(it->rocks);
    rocksdb_readoptions_destroy(it->_read_options);
    free(it->_bounds);
    *it = (struct db_iterator){ 0 };
}
