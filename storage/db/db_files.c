/* db_files.c - the files of an open database: flushes, verification, spare copies and checkpoints. */
#include "storage/db/db_handle.h"

#include <dirent.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>

#include "broker/lib/base/mem.h"
#include "storage/db/damage.h"
#include "storage/db/slow_delete.h"
#include "storage/db/spares.h"
#include "storage/db/wal_check.h"
#include "storage/db/wal_padding.h"

static const char *table_name(const rocksdb_livefiles_t *files, int i)
{
    const char *name = rocksdb_livefiles_name(files, i);

    return name + (*name == '/');
}

static bool is_of_family(const rocksdb_livefiles_t *files, int i, const struct family *f)
{
    return strcmp(f->name, rocksdb_livefiles_column_family_name(files, i)) == 0;
}

bool db_find_live_table(const struct db *db, const char *name, struct db_table *out)
{
    const rocksdb_livefiles_t *files = rocksdb_livefiles(db->rocks);
    bool                       is_found = false;

    for (int i = 0; i < rocksdb_livefiles_count(files) && !is_found; i++) {
        for (unsigned f = 0; f < db->family_count && !is_found && strcmp(table_name(files, i), name) == 0; f++) {
            is_found = is_of_family(files, i, &db->families[f]);
            if (is_found)
                *out = (struct db_table){ (unsigned)rocksdb_livefiles_level(files, i),
                                          rocksdb_column_family_handle_get_id(db->families[f].handle),
                                          db->families[f].holds_messages };
        }
    }
    rocksdb_livefiles_destroy(files);
    return is_found;
}

enum status db_flush(struct db *db, bool wait)
{
    enum status st = ST_OK;

    for (unsigned i = 0; st == ST_OK && i < db->family_count; i++) {
        char *err = NULL;

        rocksdb_flush_cf(db->rocks, db->flush_options[wait], db->families[i].handle, &err);
        st = db_check(db, "flush", err);
    }
    return st;
}

static enum status read_family(struct db *db, unsigned family)
{
    struct db_iterator it = db_iterator_open(db, family, VIEW_NONE, VIEW_NONE);
    enum status        st;

    while (db_iterator_valid(&it))
        db_iterator_next(&it);
    st = db_iterator_status(&it);
    db_iterator_free(&it);
    return st;
}

enum status db_read_all(struct db *db)
{
    enum status st = ST_OK;

    for (unsigned i = 0; st == ST_OK && i < db->family_count; i++) {
        do
            st = read_family(db, i);
        while (st != ST_OK && damage_take_retry());
    }
    return st;
}

/* The copy has a cache and table readers of its own, so it reads every block from the disk. */
static enum status read_copy(const struct db *db, const char *path)
{
    struct db_family families[DB_FAMILIES_MAX];
    struct db       *copy;
    enum status      st = manifest_check(path, NULL);

    if (st != ST_OK)
        return st;
    for (unsigned i = 0; i < db->family_count; i++)
        families[i] = (struct db_family){ .name = db->families[i].name, .bloom = true };
    copy = db_new(&(struct db_options){ .name = db->name,
                                        .path = path,
                                        .profile = DB_EDGE,
                                        .families = families,
                                        .family_count = db->family_count,
                                        .format = &db->format });
    st = db_open_files(copy, OPEN_TO_READ);
    if (st == ST_OK)
        st = db_read_all(copy);
    db_close(copy);
    return st;
}

/* The copy has the names and the bytes of the database's own files, so its damage is theirs. */
enum status db_verify_copy(struct db *db, const char *path)
{
    uint64_t    found_before = damage_count();
    char        damage[DB_DAMAGE_TEXT_MAX];
    enum status st;

    db_forget_damage();
    st = read_copy(db, path);
    if (st != ST_CORRUPT)
        return st;
    (void)snprintf(damage, sizeof(damage), "%s", *db_last_damage() ? db_last_damage() : "the manifest is damaged");
    db_forget_blocks(db);
    if (db_read_all(db) == ST_OK && !(db->spares_logs && spares_restore_logs(db->path)) &&
        damage_count() == found_before)
        (void)db_handle_damage(db, "verify", damage, NULL); /* in a part that RocksDB keeps in memory */
    return ST_CORRUPT;
}

static size_t list_spared(const struct family *f, const rocksdb_livefiles_t *files, const char **names)
{
    uint64_t bytes = 0;
    size_t   count = 0;

    for (int i = 0; f->spared_bytes > 0 && i < rocksdb_livefiles_count(files); i++) {
        if (is_of_family(files, i, f)) {
            bytes += rocksdb_livefiles_size(files, i);
            names[count++] = table_name(files, i);
        }
    }
    return bytes <= f->spared_bytes ? count : 0;
}

void db_keep_spares(struct db *db)
{
    const rocksdb_livefiles_t *files;
    const char               **names;
    size_t                     count = 0;

    if (!db->keeps_spares || !db->is_open)
        return;
    files = rocksdb_livefiles(db->rocks);
    names = mem_alloc(((size_t)rocksdb_livefiles_count(files) + 1) * sizeof(*names));
    for (unsigned i = 0; i < db->family_count; i++)
        count += list_spared(&db->families[i], files, names + count);
    spares_keep_tables(db->path, names, count);
    if (db->spares_logs)
        spares_keep_logs(db->path);
    free(names);
    rocksdb_livefiles_destroy(files);
}

/* RocksDB allocates the blocks of a table before it writes them. 0: the file is gone. */
static uint64_t claimed_bytes(DIR *folder, const char *name)
{
    enum { STAT_BLOCK_BYTES = 512 };
    struct stat facts;

    if (fstatat(dirfd(folder), name, &facts, 0) != 0)
        return 0;
    return max_u64((uint64_t)facts.st_size, (uint64_t)facts.st_blocks * STAT_BLOCK_BYTES);
}

static uint64_t live_table_bytes(struct db *db, DIR *folder)
{
    const rocksdb_livefiles_t *files = rocksdb_livefiles(db->rocks);
    uint64_t                   bytes = 0;

    for (int i = 0; i < rocksdb_livefiles_count(files); i++)
        bytes += claimed_bytes(folder, table_name(files, i));
    rocksdb_livefiles_destroy(files);
    return bytes;
}

static uint64_t all_table_bytes(DIR *folder)
{
    struct dirent *entry;
    uint64_t       bytes = 0;

    while ((entry = readdir(folder)) != NULL) {
        const char *extension = strrchr(entry->d_name, '.');

        if (extension && strcmp(extension, ".sst") == 0)
            bytes += claimed_bytes(folder, entry->d_name);
    }
    return bytes;
}

/* A file is live, then named, then being deleted. The sums are taken in that order, so a file that moves on is not missed. */
uint64_t db_scratch_bytes(struct db *db)
{
    DIR     *folder = opendir(db->path);
    uint64_t live_bytes, all_bytes;

    if (!folder)
        return 0;
    live_bytes = live_table_bytes(db, folder);
    all_bytes = all_table_bytes(folder);
    (void)closedir(folder);
    all_bytes += slow_delete_pending_bytes(db->deletes);
    return all_bytes - min_u64(all_bytes, live_bytes);
}

void db_forget_blocks(struct db *db)
{
    rocksdb_cache_set_capacity(db->cache, 0);
    rocksdb_cache_set_capacity(db->cache, db->cache_bytes);
}

enum status db_checkpoint(struct db *db, const char *path)
{
    char                 *err = NULL;
    rocksdb_checkpoint_t *checkpoint = rocksdb_checkpoint_object_create(db->rocks, &err);
    enum status           st = db_check(db, "checkpoint", err);

    if (st != ST_OK)
        return st;
    (void)pthread_mutex_lock(&db->staging);
    wal_padding_begin_copy(db->padding);
    rocksdb_checkpoint_create(checkpoint, path, 0, &err);    /* 0: always flushes first */
    wal_padding_end(db->padding);
    (void)pthread_mutex_unlock(&db->staging);
    rocksdb_checkpoint_object_destroy(checkpoint);
    return db_check(db, "checkpoint", err);
}
