/* durable_store.c - opens and closes what lies in <data>/store. */
#include "broker/store/durable_store.h"

#include <semaphore.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#include "broker/lib/base/alarm.h"
#include "broker/lib/base/file.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/metrics.h"
#include "broker/store/store_salvage.h"
#include "storage/db/crypt.h"
#include "storage/db/damage.h"
#include "storage/db/reserve_size.h"
#include "storage/db/store_files.h"
#include "storage/log/backup.h"
#include "storage/log/log_store.h"
#include "storage/state/state_cipher.h"
#include "storage/state/state_store.h"

/* Heap, to be freed. */
static char *path_in(const struct durable_store *s, const char *name)
{
    char *path = NULL;

    if (asprintf(&path, "%s/%s", s->folder, name) < 0)
        abort();
    return path;
}

static bool exists_in(const struct durable_store *s, const char *name)
{
    char *path = path_in(s, name);
    bool  exists = access(path, F_OK) == 0;

    free(path);
    return exists;
}

/* ---- encryption ---- */

static enum status read_master(const char *file, const char *variable, struct master_key *out)
{
    return *file ? master_key_from_file(file, out) : master_key_from_environment(variable, out);
}

void durable_store_check_key(const struct conf_durable_encryption *conf)
{
    struct master_key master;

    if (conf->enable && read_master(conf->key_file, conf->key_env, &master) == ST_OK)
        explicit_bzero(&master, sizeof(master));
}

/* The keyring is still under the master key of before, if that is given: it goes under the new one. */
static enum status change_master(const char *keyring, const struct conf_durable_encryption *conf,
                                 const struct master_key *master, struct crypt **out)
{
    struct master_key previous;
    enum status       st;

    if (!*conf->previous_key_file && !*conf->previous_key_env)
        return ST_DENIED;
    st = read_master(conf->previous_key_file, conf->previous_key_env, &previous);
    if (st == ST_OK)
        st = crypt_open(keyring, &previous, out);
    if (st == ST_OK)
        st = crypt_rewrap(*out, master);
    return st == ST_OK ? crypt_rotate(*out) : st;
}

static enum status open_keyring(struct durable_store *s, const char *keyring,
                                const struct conf_durable_encryption *conf)
{
    struct master_key master;
    enum status       st = read_master(conf->key_file, conf->key_env, &master);

    if (st == ST_OK && !exists_in(s, "keyring"))
        st = crypt_create(keyring, &master);
    if (st != ST_OK)
        return st;
    st = crypt_open(keyring, &master, &s->crypt);
    return st == ST_DENIED ? change_master(keyring, conf, &master, &s->crypt) : st;
}

/* What is in the clear stays so, and what is sealed needs its key: neither is turned into the other here. */
static bool encryption_fits(const struct durable_store *s, bool wanted)
{
    bool sealed = exists_in(s, "keyring");

    if (wanted == sealed || (wanted && !exists_in(s, "log")))
        return true;
    log_error(NULL, "store_refused path=%s reason=\"%s\"", s->folder,
              wanted ? "durable.encryption.enable is true, but the store was made without encryption"
                     : "the store is encrypted, but durable.encryption.enable is false");
    return false;
}

static bool open_crypt(struct durable_store *s, const struct conf_durable_encryption *conf)
{
    char       *keyring;
    enum status st;

    if (!encryption_fits(s, conf->enable))
        return false;
    if (!conf->enable)
        return true;
    keyring = path_in(s, "keyring");
    st = open_keyring(s, keyring, conf);
    free(keyring);
    if (st != ST_OK)
        return false;
    s->cipher = state_cipher_new(s->crypt);
    log_info(NULL, "store_encrypted path=%s data_key=%u", s->folder, crypt_newest(s->crypt));
    return true;
}

enum status durable_store_rotate_key(struct durable_store *s, unsigned *newest)
{
    enum status st = s->crypt ? crypt_rotate(s->crypt) : ST_UNSUPPORTED;

    if (st == ST_OK)
        *newest = crypt_newest(s->crypt);
    return st;
}

/* ---- the reserve ---- */

static void on_reserve(void *arg, bool low, struct disk_space space)
{
    struct durable_store *s = arg;

    metric_add(METRIC_DURABLE_DISK_FULL, low ? 1 : -1);    /* logged by whoever calls */
    if (low)
        (void)alarm_activate("disk_reserve", json_pack("{s:s, s:I, s:I}", "path", s->folder, "free_bytes",
                                                       (json_int_t)space.free_bytes, "total_bytes", (json_int_t)space.total_bytes),
                             "durable messages are refused: %llu MB are free", (unsigned long long)(space.free_bytes / MIB));
    else
        (void)alarm_deactivate("disk_reserve");
}

static void watch_volume(struct durable_store *s, const struct conf_durable *conf)
{
    struct disk_space space = { 0 };

    /* Checkpoints and compactions go on below the reserve, so the log that they work off must be small next to it. */
    (void)!disk_space_of(s->folder, &space);
    s->log_memory = (size_t)reserve_file_size(space.total_bytes);
    s->log_trailing = (size_t)min_u64(reserve_size(RESERVE_DEFAULT_BYTES, 5, space.total_bytes) / 4, SIZE_MAX);
    s->log_ahead = s->log_memory;
    if (conf->small_footprint) { /* memory under load is several times this */
        s->log_memory = s->log_memory ? min_size(s->log_memory, 2 * MIB) : 2 * MIB;
        s->log_ahead = s->log_memory;
    }
    disk_reserve_init(&s->reserve, &(struct disk_reserve_options){ .path = s->folder, .changed = on_reserve, .arg = s });
    durable_store_reload(s, conf);
    disk_reserve_check(&s->reserve);    /* known before the first client comes */
}

void durable_store_reload(struct durable_store *s, const struct conf_durable *conf)
{
    disk_reserve_set(&s->reserve, conf->disk_reserve, conf->disk_reserve_percent);
}

/* ---- format ---- */

enum status durable_store_raise_format(struct durable_store *s, unsigned format)
{
    struct node_file raised;
    enum status      st = ST_OK;

    (void)pthread_mutex_lock(&s->format_lock);
    raised = s->node;
    raised.format = (uint8_t)format;
    if (format > s->format) {
        st = node_file_write(s->folder, &raised);
        if (st == ST_OK) {
            s->format = format;
            log_info(NULL, "store_format_raised path=%s format=%u", s->folder, format);
        } else {
            log_error(NULL, "store_format_not_raised path=%s format=%u reason=\"%s\"", s->folder, format,
                      status_text(st));
        }
    }
    (void)pthread_mutex_unlock(&s->format_lock);
    return st;
}

/* The format comes first, because a release that does not know the placement must refuse the store. */
enum status durable_store_set_spread(struct durable_store *s, bool is_spread)
{
    enum status st = is_spread ? durable_store_raise_format(s, STORE_FORMAT_SPREAD) : ST_OK;

    (void)pthread_mutex_lock(&s->format_lock);
    if (st == ST_OK && s->node.is_spread != is_spread) {
        struct node_file changed = s->node;

        changed.format = (uint8_t)s->format;
        changed.is_spread = s->node.is_spread = is_spread;
        st = node_file_write(s->folder, &changed);
    }
    (void)pthread_mutex_unlock(&s->format_lock);
    return st;
}

static char *folder_in(const char *data_dir)
{
    char *folder = NULL;

    if (asprintf(&folder, "%s/store", data_dir) < 0)
        abort();
    return folder;
}

static bool opens_keyring(const char *keyring, const char *file, const char *variable)
{
    struct master_key master;
    struct crypt     *crypt = nullptr;
    bool              opens =
        read_master(file, variable, &master) == ST_OK && (!keyring || crypt_open(keyring, &master, &crypt) == ST_OK);

    explicit_bzero(&master, sizeof(master));
    crypt_close(crypt);
    return opens;
}

bool durable_store_check_encryption(const struct conf *conf)
{
    const struct conf_durable_encryption *e = &conf->durable.encryption;
    struct durable_store                  s = { .folder = folder_in(conf->data_dir) };
    char *keyring = exists_in(&s, "keyring") ? path_in(&s, "keyring") : nullptr;
    bool  has_previous = *e->previous_key_file || *e->previous_key_env;
    bool  is_usable = encryption_fits(&s, e->enable);

    if (is_usable && e->enable)
        is_usable = opens_keyring(nullptr, e->key_file, e->key_env) &&
                    (opens_keyring(keyring, e->key_file, e->key_env) ||
                     (has_previous && opens_keyring(keyring, e->previous_key_file, e->previous_key_env)));
    free(keyring);
    free(s.folder);
    return is_usable;
}

static bool is_whole(const char *folder)
{
    if (!restore_is_unfinished(folder))
        return true;
    log_error(NULL, "store_refused path=%s reason=\"a restore did not end; remove the folder and restore again\"",
              folder);
    return false;
}

/* ---- databases ---- */

/* A checkpoint is always durable, and a group cannot resume from a log that ends before it. */
static void sync_relaxed_log(void *store)
{
    const struct durable_store *s = store;

    if (s->log) /* a salvage opens the state first */
        log_store_sync(s->log);
}

static enum status open_databases(struct durable_store *s, const struct conf_durable *conf, struct mailbox *done,
                                  bool is_only_copy)
{
    bool                       relaxed = conf->durability == CONF_DURABILITY_RELAXED;
    struct file_path           log_path = file_join(s->folder, "log"), state_path = file_join(s->folder, "state");
    struct log_store_options   log = { .path = log_path.text,
                                       .profile = conf->small_footprint ? DB_EDGE : DB_CLOUD,
                                       .write_buffer_bytes = conf->small_footprint ? 0 : 4 * (uint64_t)s->log_memory,
                                       .sync_every_ms = relaxed ? (unsigned)conf->sync_interval : 0,
                                       .done = done,
                                       .crypt = s->crypt,
                                       .reserve = &s->reserve,
                                       .is_only_copy = is_only_copy };
    struct state_store_options state = { .db = { .path = state_path.text,
                                                 .edge = conf->small_footprint,
                                                 .reserve = &s->reserve,
                                                 .is_only_copy = is_only_copy },
                                         .yields = conf->background_priority == CONF_BACKGROUND_LOW,
                                         .before_checkpoint = relaxed ? sync_relaxed_log : NULL,
                                         .arg = s };
    enum status st;

    if (s->cipher)
        state.db.cipher = state_cipher_hooks(s->cipher);
    if (is_only_copy)
        return store_salvage_open(s, &state, &log);
    st = log_store_open(&log, &s->log);
    return st == ST_OK ? state_store_open(&state, &s->state) : st;
}

struct durable_store *durable_store_open(const char *data_dir, const struct conf_durable *conf, struct mailbox *done,
                                         bool is_only_copy, bool *is_damaged)
{
    struct durable_store *s = mem_zalloc(sizeof(*s));
    enum status           st;

    s->node = (struct node_file){ .shards = (uint16_t)conf->shards, .levels = (uint8_t)conf->shard_levels };
    s->folder = folder_in(data_dir);
    (void)pthread_mutex_init(&s->format_lock, NULL);
    if (!is_whole(s->folder) || node_file_open(s->folder, &s->node) != ST_OK || !open_crypt(s, &conf->encryption))
        goto failed;
    s->format = s->node.format;
    watch_volume(s, conf);
    st = open_databases(s, conf, done, is_only_copy);
    *is_damaged = st == ST_CORRUPT;
    if (st != ST_OK)
        goto failed;
    return s;
failed:
    durable_store_close(s);
    return NULL;
}

void durable_store_close(struct durable_store *s)
{
    if (!s)
        return;
    state_store_close(s->state);
    if (s->log)
        log_store_close(s->log);
    state_cipher_free(s->cipher);
    crypt_close(s->crypt);
    (void)pthread_mutex_destroy(&s->format_lock);
    free(s->folder);
    free(s);
}

/* ---- shards that went ---- */

/* A copy of the store has both of the shard, or neither. */
static void removal_begins(struct removal *removal)
{
    log_store_bar(CONTAINER_OF(removal, struct shard_removal, removal)->disk->log);
}

static void rows_removed(struct removal *removal)
{
    struct shard_removal *r = CONTAINER_OF(removal, struct shard_removal, removal);
    bool                  had_log = log_store_forget(r->disk->log, removal->group);

    log_store_unbar(r->disk->log);
    r->done(r, removal->found || had_log);
}

void durable_store_remove(struct durable_store *s, struct shard_removal *r)
{
    r->disk = s;
    r->removal.begin = removal_begins;
    r->removal.done = rows_removed;
    state_store_remove(s->state, &r->removal);
}

/* A removal that was cut off leaves a log that begins behind the rows there are: none. */
bool durable_store_has(struct durable_store *s, uint16_t shard)
{
    struct state_image rows;
    struct log_image   log;
    bool               has;

    if (state_store_image(s->state, shard, &rows) != ST_OK || log_load(log_store_log(s->log), shard, &log) != ST_OK)
        return false;
    has = rows.index >= log.snapshot.index && (rows.index > 0 || log.count > 0);
    log_image_free(&log);
    return has;
}

struct awaited_removal {
    struct shard_removal removal;
    sem_t                done;
};

static void removal_awaited(struct shard_removal *r, bool found)
{
    (void)found;
    (void)sem_post(&CONTAINER_OF(r, struct awaited_removal, removal)->done);
}

void durable_store_remove_now(struct durable_store *s, uint16_t shard)
{
    struct awaited_removal r = { .removal = { .removal.group = shard, .done = removal_awaited } };

    (void)sem_init(&r.done, 0, 0);
    durable_store_remove(s, &r.removal);
    while (sem_wait(&r.done) != 0) {}
    (void)sem_destroy(&r.done);
}

static uint64_t memory_of(struct db *db, unsigned families)
{
    uint64_t bytes = db_property(db, 0, "rocksdb.block-cache-usage");    /* all families share it */

    for (unsigned i = 0; i < families; i++)
        bytes += db_property(db, i, "rocksdb.cur-size-all-mem-tables") +
                 db_property(db, i, "rocksdb.estimate-table-readers-mem");
    return bytes;
}

uint64_t durable_store_message_bytes(const struct durable_store *s)
{
    return db_property(state_db_rocks(state_store_db(s->state)), FAMILY_BODY, "rocksdb.live-sst-files-size");
}

uint64_t durable_store_state_bytes(const struct durable_store *s)
{
    uint64_t bytes = 0;

    for (unsigned i = 0; i < STATE_FAMILIES; i++)
        bytes += db_property(state_db_rocks(state_store_db(s->state)), i, "rocksdb.live-sst-files-size");
    return bytes;
}

uint64_t durable_store_retained_bytes(const struct durable_store *s)
{
    return db_property(state_db_rocks(state_store_db(s->state)), FAMILY_RETAINED, "rocksdb.live-sst-files-size");
}

struct folder_size {
    struct file_path folder;
    uint64_t         bytes;
};

static enum status add_file_size(void *size, const char *name)
{
    struct folder_size *s = size;
    struct stat         facts;

    if (stat(file_join(s->folder.text, name).text, &facts) == 0)
        s->bytes += (uint64_t)facts.st_size;
    return ST_OK;
}

uint64_t durable_store_file_bytes(const struct durable_store *s)
{
    struct folder_size size = { file_join(s->folder, BACKUP_SEGMENTS_FOLDER), 0 };

    if (file_exists(size.folder.text))
        (void)!file_walk(size.folder.text, add_file_size, &size);
    return size.bytes;
}

uint64_t durable_store_damage_count(void)
{
    return damage_count();
}

uint64_t durable_store_memory(const struct durable_store *s)
{
    struct db *state = s->state ? state_db_rocks(state_store_db(s->state)) : NULL;

    return (s->log ? memory_of(log_store_db(s->log), 1) : 0) + (state ? memory_of(state, STATE_FAMILIES) : 0);
}
