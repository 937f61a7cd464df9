/* state_db_rocks.c - the state database on RocksDB. */
#include <fcntl.h>
#include <rocksdb/c.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "broker/lib/base/clock.h"
#include "broker/lib/base/file.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/os/disk_failure.h"
#include "storage/db/compaction_lag.h"
#include "storage/db/db.h"
#include "storage/db/db_salvage.h"
#include "storage/db/disk_reserve.h"
#include "storage/state/key_gaps.h"
#include "storage/state/state_db.h"
#include "storage/state/state_keys.h"

struct rocks_db {
    struct state_db                      base;
    struct db                           *db;
    char                                *incoming;         /* folder of files not ingested yet */
    uint64_t                             next_file;
    uint64_t                             logged_bytes;     /* since all families were told to flush */
    uint64_t                             logged_max;
    uint64_t                             spared_ms;        /* monotonic */
    rocksdb_envoptions_t                *env_options;
    rocksdb_ingestexternalfileoptions_t *ingest_options;
};

struct state_batch {
    struct rocks_db         *owner;
    rocksdb_writebatch_t    *rocks;
    rocksdb_sstfilewriter_t *staged;    /* takes the rows of staged_family; NULL: all are in `rocks` */
    enum state_family        staged_family;
    bool                     puts_retained;
};

struct state_iter {
    struct db_iterator at;
    bool               started;
};

struct state_file {
    rocksdb_sstfilewriter_t *writer;
    char                    *path;
    struct rocks_db         *owner;
    size_t                   unwritten_bytes;    /* put since the last write_behind() */
};

static struct rocks_db *rocks(struct state_db *db)
{
    return CONTAINER_OF(db, struct rocks_db, base);
}

/* For the writes of a checkpoint. One that never ends leaves its rows and messages readable in memory. */
static void must(enum status st, const char *doing)
{
    if (LIKELY(st == ST_OK))
        return;
    if (!disk_failure_record())
        state_db_fatal(doing, st);
    log_error(NULL, "checkpoint_failed doing=\"%s\" reason=\"%s\" effect=\"nothing more is stored\"", doing,
              status_text(st));
    disk_failure_park_thread();
}

static void must_rocks(const struct rocks_db *r, const char *doing, char *err)
{
    must(db_check(r->db, doing, err), doing);
}

/* ---- reading -------------------------------------------------------------------------------------------------------- */

static enum status rocks_get(struct state_db *db, enum state_family family, struct view key, struct buffer *room)
{
    return db_get(rocks(db)->db, family, key, room);
}

static struct state_iter *rocks_iter_open(struct state_db *db, enum state_family family, struct view from,
                                          struct view end)
{
    struct state_iter *it = mem_alloc(sizeof(*it));

    *it = (struct state_iter){ .at = db_iterator_open(rocks(db)->db, family, from, end) };
    return it;
}

static enum status rocks_iter_next(struct state_iter *it, struct view *key, struct view *value)
{
    enum status st;

    if (it->started && db_iterator_valid(&it->at))
        db_iterator_next(&it->at);
    it->started = true;
    if (!db_iterator_valid(&it->at)) {
        st = db_iterator_status(&it->at);
        return st == ST_OK ? ST_NOT_FOUND : st;
    }
    *key = db_iterator_key(&it->at);
    *value = db_iterator_value(&it->at);
    return ST_OK;
}

static void rocks_iter_seek(struct state_iter *it, struct view key)
{
    db_iterator_seek(&it->at, key);
    it->started = false;
}

static void rocks_iter_close(struct state_iter *it)
{
    db_iterator_free(&it->at);
    free(it);
}

static enum status rocks_last_key(struct state_db *db, enum state_family family, struct view from, struct view end,
                                  struct buffer *key)
{
    struct db_iterator it = db_iterator_open(rocks(db)->db, family, from, end);
    enum status        st;

    db_iterator_last(&it);
    st = db_iterator_status(&it);
    if (st == ST_OK && !db_iterator_valid(&it))
        st = ST_NOT_FOUND;
    if (st == ST_OK) {
        buffer_clear(key);
        buffer_append_view(key, db_iterator_key(&it));
    }
    db_iterator_free(&it);
    return st;
}

/* ---- batches -------------------------------------------------------------------------------------------------------- */

static struct state_batch *rocks_batch_new(struct state_db *db)
{
    struct state_batch *b = mem_alloc(sizeof(*b));

    *b = (struct state_batch){ .owner = rocks(db), .rocks = rocksdb_writebatch_create() };
    return b;
}

static void rocks_batch_expect_sorted(struct state_batch *b, enum state_family family)
{
    struct rocks_db *r = b->owner;
    char             path[FILE_PATH_MAX];
    char            *err = NULL;

    assert(!b->staged);
    db_staged_path(r->db, path);
    b->staged = rocksdb_sstfilewriter_create(r->env_options, db_family_options(r->db, family));
    b->staged_family = family;
    rocksdb_sstfilewriter_open(b->staged, path, &err);
    must_rocks(r, "file_open", err);
}

static bool is_staged(const struct state_batch *b, enum state_family family)
{
    return b->staged && b->staged_family == family;
}

static void rocks_batch_put(struct state_batch *b, enum state_family family, struct view key, struct view value)
{
    char *err = NULL;

    b->puts_retained |= family == FAMILY_RETAINED;
    if (is_staged(b, family))
        rocksdb_sstfilewriter_put(b->staged, key.p, key.len, value.p, value.len, &err);
    else
        rocksdb_writebatch_put_cf(b->rocks, db_family(b->owner->db, family), key.p, key.len, value.p, value.len);
    must_rocks(b->owner, "file_put", err);
}

static void rocks_batch_delete(struct state_batch *b, enum state_family family, struct view key)
{
    char *err = NULL;

    if (is_staged(b, family))
        rocksdb_sstfilewriter_delete(b->staged, key.p, key.len, &err);
    else
        rocksdb_writebatch_delete_cf(b->rocks, db_family(b->owner->db, family), key.p, key.len);
    must_rocks(b->owner, "file_put", err);
}

static void rocks_batch_delete_range(struct state_batch *b, enum state_family family, struct view from, struct view end)
{
    assert(!is_staged(b, family));
    rocksdb_writebatch_delete_range_cf(b->rocks, db_family(b->owner->db, family), from.p, from.len, end.p, end.len);
}

/* The write-ahead log is replayed after a crash, and lives until every family has flushed what is in it, also those
 * that rarely change: so all are told to when it has grown. */
static void bound_write_ahead_log(struct rocks_db *r, size_t bytes)
{
    r->logged_bytes += bytes;
    if (r->logged_bytes < r->logged_max)
        return;
    r->logged_bytes = 0;
    compaction_lag_wait(r->db, r->base.reserve);
    must(db_flush(r->db, false), "flush");
}

/* Near the reserve the space is needed for messages. */
static void keep_spares(struct rocks_db *r)
{
    r->spared_ms = clock_monotonic_ms();
    if (!r->base.reserve || !disk_reserve_is_half_used(r->base.reserve))
        db_keep_spares(r->db);
}

static void rocks_rest(struct state_db *db)
{
    enum { WORTH_A_FILE = 256 * KIB };
    struct rocks_db *r = rocks(db);

    db_forget_blocks(r->db);
    if (r->logged_bytes >= WORTH_A_FILE) {
        r->logged_bytes = 0;
        must(db_flush(r->db, true), "flush");
    }
    keep_spares(r);
}

/* finish() syncs the file. */
static void write_with_staged_file(struct rocks_db *r, struct state_batch *b)
{
    char *err = NULL;

    rocksdb_sstfilewriter_finish(b->staged, &err);
    must_rocks(r, "file_finish", err);
    rocksdb_sstfilewriter_destroy(b->staged);
    compaction_lag_wait(r->db, r->base.reserve);
    must(db_write_staged(r->db, b->rocks, b->staged_family), "write");
}

static void rocks_write(struct state_db *db, struct state_batch *b)
{
    enum { SPARES_EVERY_MS = 2000 };
    struct rocks_db *r = rocks(db);
    size_t           bytes = 0;

    (void)rocksdb_writebatch_data(b->rocks, &bytes);
    if (b->staged)
        write_with_staged_file(r, b);
    else
        must(db_write(r->db, b->rocks, true), "write");
    if (b->puts_retained)
        key_gaps_reset(db);
    rocksdb_writebatch_destroy(b->rocks);
    free(b);
    bound_write_ahead_log(r, bytes);
    if (clock_monotonic_ms() - r->spared_ms >= SPARES_EVERY_MS)
        keep_spares(r);
}

/* ---- bodies --------------------------------------------------------------------------------------------------------- */

static struct state_file *rocks_file_new(struct state_db *db)
{
    struct rocks_db   *r = rocks(db);
    struct state_file *f = mem_zalloc(sizeof(*f));
    char               path[FILE_PATH_MAX];
    char              *err = NULL;

    (void)snprintf(path, sizeof(path), "%s/%llu.sst", r->incoming, (unsigned long long)r->next_file++);
    f->owner = r;
    f->path = mem_strdup(path);
    f->writer = rocksdb_sstfilewriter_create(r->env_options, db_family_options(r->db, FAMILY_BODY));
    rocksdb_sstfilewriter_open(f->writer, path, &err);
    must_rocks(r, "file_open", err);
    return f;
}

/* RocksDB's bytes_per_sync does not apply to these files, so the log's next sync would wait behind a whole one. This gives the disk
 * one piece at a time. An error also reaches RocksDB's own descriptor, whose sync reports it. */
static void write_behind(struct state_file *f)
{
    enum { SLOW_PIECE_MS = 10, PAUSE_MAX_MS = 20 };
    int      fd = open(f->path, O_RDONLY | O_CLOEXEC);
    uint64_t began_ms = clock_monotonic_ms();
    uint64_t waited_ms;

    f->unwritten_bytes = 0;
    if (fd < 0)
        return;
    (void)sync_file_range(fd, 0, 0, SYNC_FILE_RANGE_WAIT_BEFORE);
    waited_ms = clock_monotonic_ms() - began_ms;
    if (waited_ms >= SLOW_PIECE_MS)    /* the log catches up, so that no message waits behind two pieces */
        (void)usleep((useconds_t)min_u64(waited_ms / 2, PAUSE_MAX_MS) * 1000);
    (void)sync_file_range(fd, 0, 0, SYNC_FILE_RANGE_WRITE);
    (void)close(fd);
}

static void rocks_file_put(struct state_file *f, struct view key, struct view value)
{
    enum { PIECE_BYTES = 512 * KIB };
    char *err = NULL;

    rocksdb_sstfilewriter_put(f->writer, key.p, key.len, value.p, value.len, &err);
    must_rocks(f->owner, "file_put", err);
    f->unwritten_bytes += key.len + value.len;
    if (f->unwritten_bytes >= PIECE_BYTES)
        write_behind(f);
}

static void file_free(struct state_file *f)
{
    rocksdb_sstfilewriter_destroy(f->writer);
    free(f->path);
    free(f);
}

/* finish() syncs the file; RocksDB moves it and syncs its folder and the list of files. */
static void rocks_ingest(struct state_db *db, struct state_file **files, size_t count)
{
    struct rocks_db *r = rocks(db);
    const char     **paths = mem_alloc(count * sizeof(*paths));
    char            *err = NULL;

    for (size_t i = 0; i < count; i++) {
        write_behind(files[i]);
        write_behind(files[i]);    /* waits for the piece that the first call began */
        rocksdb_sstfilewriter_finish(files[i]->writer, &err);
        must_rocks(r, "file_finish", err);
        paths[i] = files[i]->path;
    }
    rocksdb_ingest_external_file_cf(db_rocks(r->db), db_family(r->db, FAMILY_BODY), paths, count, r->ingest_options,
                                    &err);
    must_rocks(r, "ingest", err);
    for (size_t i = 0; i < count; i++)
        file_free(files[i]);
    free(paths);
}

static void rocks_each_body_file(struct state_db *db, void (*fn)(void *arg, struct view first, struct view last),
                                 void            *arg)
{
    const rocksdb_livefiles_t *files = rocksdb_livefiles(db_rocks(rocks(db)->db));

    for (int i = 0; i < rocksdb_livefiles_count(files); i++) {
        struct view first, last;

        if (strcmp(rocksdb_livefiles_column_family_name(files, i), "body") != 0)
            continue;
        first.p = rocksdb_livefiles_smallestkey(files, i, &first.len);
        last.p = rocksdb_livefiles_largestkey(files, i, &last.len);
        fn(arg, first, last);
    }
    rocksdb_livefiles_destroy(files);
}

static bool has_bodies(struct state_db *db, struct view from, struct view end)
{
    struct state_iter *it = rocks_iter_open(db, FAMILY_BODY, from, end);
    struct view        key;
    struct view        value;
    enum status        st = rocks_iter_next(it, &key, &value);

    rocks_iter_close(it);
    return st != ST_NOT_FOUND;
}

/* A generation is files of its own, so deleting those is usually all; the bounds are inclusive, and no key is `end`. */
static void rocks_drop_bodies(struct state_db *db, struct view from, struct view end)
{
    struct rocks_db *r = rocks(db);
    char            *err = NULL;

    rocksdb_delete_file_in_range_cf(db_rocks(r->db), db_family(r->db, FAMILY_BODY), from.p, from.len, end.p, end.len,
                                    &err);
    must_rocks(r, "drop_bodies", err);
    if (has_bodies(db, from, end)) {
        struct state_batch *b = rocks_batch_new(db);

        rocks_batch_delete_range(b, FAMILY_BODY, from, end);
        rocks_write(db, b);
    }
}

/* ---- files of deleted rows ---- */

/* Queues lose their rows from the front, so the last key settles it for most files. */
static bool has_live_row(struct rocks_db *r, enum state_family family, struct view first, struct view end)
{
    struct buffer      value = { 0 };
    struct db_iterator it;
    bool               has = db_get(r->db, family, (struct view){ end.p, end.len - 1 }, &value) != ST_NOT_FOUND;

    buffer_fini(&value);
    if (has)
        return true;
    it = db_iterator_open(r->db, family, first, end);
    has = db_iterator_valid(&it) || db_iterator_status(&it) != ST_OK;
    db_iterator_free(&it);
    return has;
}

/* The file may hold the deletions of rows in other files, so a deletion of its whole range takes their place first. */
static void drop_if_dead(struct rocks_db *r, enum state_family family, struct view first, struct view last)
{
    struct buffer end = { 0 };
    char         *err = NULL;

    buffer_append_view(&end, last);
    buffer_append(&end, "", 1);
    if (!has_live_row(r, family, first, buffer_view(&end))) {
        struct state_batch *b = rocks_batch_new(&r->base);

        rocks_batch_delete_range(b, family, first, buffer_view(&end));
        rocks_write(&r->base, b);
        rocksdb_delete_file_in_range_cf(db_rocks(r->db), db_family(r->db, family), first.p, first.len, last.p, last.len,
                                        &err);
        must_rocks(r, "drop_rows", err);
    }
    buffer_fini(&end);
}

/* A compaction would come only with new writes, and needs space of its own. RocksDB deletes no file of level 0 by range. */
static void rocks_reclaim(struct state_db *db)
{
    enum { WORTH_BYTES = 256 * KIB };
    const rocksdb_livefiles_t *files = rocksdb_livefiles(db_rocks(rocks(db)->db));

    for (int i = 0; i < rocksdb_livefiles_count(files) && !disk_has_failed(); i++) {
        const char *name = rocksdb_livefiles_column_family_name(files, i);
        bool        is_retained = strcmp(name, "retained") == 0;
        struct view first, last;

        if ((!is_retained && strcmp(name, "delayed") != 0) || rocksdb_livefiles_level(files, i) == 0 ||
            rocksdb_livefiles_size(files, i) < WORTH_BYTES)
            continue;
        first.p = rocksdb_livefiles_smallestkey(files, i, &first.len);
        last.p = rocksdb_livefiles_largestkey(files, i, &last.len);
        drop_if_dead(rocks(db), is_retained ? FAMILY_RETAINED : FAMILY_DELAYED, first, last);
    }
    rocksdb_livefiles_destroy(files);
}

/* ---- open and close ------------------------------------------------------------------------------------------------- */

static void rocks_close(struct state_db *db)
{
    struct rocks_db *r = rocks(db);

    if (db->reserve)
        disk_reserve_set_scratch(db->reserve, NULL, NULL);
    if (r->db && db_flush(r->db, true) != ST_OK)    /* so that the next start has nothing to replay */
        log_warn(NULL, "state_close_unflushed");
    key_gaps_reset(NULL);
    db_close(r->db);
    rocksdb_ingestexternalfileoptions_destroy(r->ingest_options);
    rocksdb_envoptions_destroy(r->env_options);
    free(r->incoming);
    free(r);
}

static const struct state_db_ops rocks_ops = {
    .close = rocks_close,
    .get = rocks_get,
    .iter_open = rocks_iter_open,
    .iter_next = rocks_iter_next,
    .iter_seek = rocks_iter_seek,
    .iter_close = rocks_iter_close,
    .last_key = rocks_last_key,
    .batch_new = rocks_batch_new,
    .batch_put = rocks_batch_put,
    .batch_delete = rocks_batch_delete,
    .batch_delete_range = rocks_batch_delete_range,
    .batch_expect_sorted = rocks_batch_expect_sorted,
    .write = rocks_write,
    .rest = rocks_rest,
    .reclaim = rocks_reclaim,
    .file_new = rocks_file_new,
    .file_put = rocks_file_put,
    .ingest = rocks_ingest,
    .each_body_file = rocks_each_body_file,
    .drop_bodies = rocks_drop_bodies,
};

static struct rocks_db *rocks_new(const struct state_db_options *o)
{
    struct rocks_db *r = mem_zalloc(sizeof(*r));
    char             path[FILE_PATH_MAX];

    (void)snprintf(path, sizeof(path), "%s/incoming", o->path);
    r->base = (struct state_db){ &rocks_ops, o->cipher, o->reserve };
    key_gaps_reset(&r->base);
    r->incoming = mem_strdup(path);
    r->logged_max = o->edge ? 2 * MIB : 4 * MIB;    /* replaying costs some 60 ms of CPU for each MB of small rows */
    r->env_options = rocksdb_envoptions_create();
    r->ingest_options = rocksdb_ingestexternalfileoptions_create();
    rocksdb_ingestexternalfileoptions_set_move_files(r->ingest_options, 1);
    return r;
}

static struct db_options describe_database(const struct state_db_options *o,
                                           struct db_family               families[static STATE_FAMILIES])
{
    enum { RETAINED_SPARED_BYTES = 64 * MIB };
    static const struct db_format format = { .version = STATE_FORMAT, .family = FAMILY_META };
    bool                          compress = o->edge && !o->cipher.seal;

    families[FAMILY_SMALL] = (struct db_family){ .name = "small", .bloom = true, .spared_bytes = UINT64_MAX };
    families[FAMILY_BODY] = (struct db_family){ .name = "body", .write_buffer_bytes = 1 * MIB, .lz4 = compress, .holds_messages = true };
    families[FAMILY_RETAINED] = (struct db_family){ .name = "retained", .bloom = true, .lz4 = compress, .holds_messages = o->is_only_copy,
                                                    .spared_bytes = RETAINED_SPARED_BYTES };
    families[FAMILY_DELAYED] = (struct db_family){ .name = "delayed", .lz4 = compress, .holds_messages = true };
    families[FAMILY_META] = (struct db_family){ .name = "meta", .write_buffer_bytes = 1 * MIB, .spared_bytes = UINT64_MAX };
    return (struct db_options){
        .name = "state",
        .path = o->path,
        .profile = o->edge ? DB_EDGE : DB_CLOUD,
        .families = families,
        .family_count = STATE_FAMILIES,
        .format = &format,
        .wal_ahead_bytes = o->edge ? 3 * MIB : 16 * MIB,    /* it seldom has more than logged_max */
        .always_synced = true,
        .spreads_stalls = true,
        .keeps_spares = o->is_only_copy,
        .spares_logs = o->is_only_copy,
    };
}

static enum status open_database(const struct state_db_options *o, struct db **out)
{
    struct db_family        families[STATE_FAMILIES];
    const struct db_options options = describe_database(o, families);

    return db_open(&options, out);
}

enum status state_db_salvage(const struct state_db_options *o)
{
    struct db_family        families[STATE_FAMILIES];
    const struct db_options options = describe_database(o, families);

    return db_salvage(&options);
}

/* What lies there was never ingested. */
static enum status empty_incoming(const struct rocks_db *r)
{
    enum status st = file_remove_tree(r->incoming);

    return st == ST_OK ? file_make_folder(r->incoming) : st;
}

static uint64_t measure_scratch(void *db)
{
    return db_scratch_bytes(db);
}

enum status state_db_open(const struct state_db_options *o, struct state_db **out)
{
    struct rocks_db *r = rocks_new(o);
    enum status      st = open_database(o, &r->db);

    if (st == ST_OK)
        st = empty_incoming(r);
    if (st != ST_OK) {
        rocks_close(&r->base);
        return st;
    }
    if (o->reserve)
        disk_reserve_set_scratch(o->reserve, measure_scratch, r->db);
    *out = &r->base;
    return ST_OK;
}

struct db *state_db_rocks(struct state_db *db)
{
    return db->ops == &rocks_ops ? rocks(db)->db : NULL;
}
