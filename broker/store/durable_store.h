#pragma once
/*
 * durable_store.h - the store of this node on disk: opened, sealed, watched.
 *
 *   <data>/store/node       whose it is and how it is divided (node_file.h)
 *                keyring    only where it is encrypted (crypt.h)
 *                clock      only on a single node (node_clock.h)
 *                log/       state/
 *
 * Ownership  durable_store_open() returns it, durable_store_close() frees it, when nobody proposes any more.
 * Threads    open, close, reload: main. is_full: any.
 */
#include <pthread.h>
#include <stdatomic.h>

#include "conf/settings/conf.h"
#include "storage/db/disk_reserve.h"
#include "storage/db/node_file.h"
#include "storage/state/removal.h"

struct crypt;
struct log_store;
struct mailbox;
struct state_cipher;
struct state_store;

struct durable_store {
    char                *folder;
    struct node_file     node;       /* its format is that of the start */
    atomic_uint          format;     /* of the store now; it rises under format_lock */
    pthread_mutex_t      format_lock;
    struct crypt        *crypt;      /* NULL: values lie there as they are */
    struct state_cipher *cipher;
    struct disk_reserve  reserve;
    size_t               log_memory;    /* bytes of log between checkpoints on a small volume; 0: the default */
    size_t               log_ahead;     /* cluster.h */
    size_t               log_trailing;  /* bytes of log that may stay for lagging nodes; 0: no limit */
    struct log_store    *log;
    struct state_store  *state;
    bool                 was_damaged;   /* a single broker has set something aside, at this start or an earlier one */
};

/* `done`: the consensus thread's. NULL with the reason logged: damaged, newer than we are, no key, not ours. *is_damaged
 * is set when a database is corrupt. With `is_only_copy`, what is damaged is salvaged (store_salvage.h). */
struct durable_store *durable_store_open(const char *data_dir, const struct conf_durable *conf, struct mailbox *done,
                                         bool is_only_copy, bool *is_damaged);
void                  durable_store_close(struct durable_store *s);    /* NULL does nothing */

/* Records that the store has at least this format; earlier releases refuse it from then on. ST_IO, logged. Thread: any that may
 * wait for the disk. */
MUST_USE enum status durable_store_raise_format(struct durable_store *s, unsigned format);

/* Sets the placement of a store that has no data yet. ST_IO, logged. Thread: any that may wait for the disk, before the groups run. */
MUST_USE enum status durable_store_set_spread(struct durable_store *s, bool is_spread);

/* What applies while it runs: the reserve. */
void durable_store_reload(struct durable_store *s, const struct conf_durable *conf);

/* A new data key; *newest is its number. ST_UNSUPPORTED: the store is not encrypted; ST_LIMIT. One at a time, any thread
 * that may wait for the disk. */
MUST_USE enum status durable_store_rotate_key(struct durable_store *s, unsigned *newest);

/* What is left of a shard that this node does not run goes, rows first and then its log; a second time finds the rest. done(), on the
 * checkpoint thread, says whether there was anything. */
struct shard_removal {
    struct removal        removal;    /* .group */
    struct durable_store *disk;
    void (*done)(struct shard_removal *r, bool found);
};
void durable_store_remove(struct durable_store *s, struct shard_removal *r);
/* Rows and log of a shard are there, and go together: it could run from them. Before anything runs. */
bool durable_store_has(struct durable_store *s, uint16_t shard);
/* durable_store_remove(); returns when it is done. */
void durable_store_remove_now(struct durable_store *s, uint16_t shard);

/* Bytes of files with messages, those that are dead and not removed yet included. Any thread. */
uint64_t durable_store_message_bytes(const struct durable_store *s);
/* The same with all rows: queues, retained messages, sessions. */
uint64_t durable_store_state_bytes(const struct durable_store *s);
/* The part of that which has the retained messages. */
uint64_t durable_store_retained_bytes(const struct durable_store *s);
/* Of the segments of transferred files. It lists their folder. */
uint64_t durable_store_file_bytes(const struct durable_store *s);
/* Checksum errors since the start. Any thread. */
uint64_t durable_store_damage_count(void);
/* Bytes its databases hold in memory: what is not in files yet, and caches. Any thread. */
uint64_t durable_store_memory(const struct durable_store *s);

/* Durable work is refused: the volume is nearly full or has failed, or that of another core node is about to. */
static inline bool durable_store_is_full(const struct durable_store *s)
{
    return disk_reserve_refuses(&s->reserve) || disk_has_failed();
}

/* Logs why the master key cannot be read, if encryption is on. */
void durable_store_check_key(const struct conf_durable_encryption *conf);
/* Whether a start could open the store with durable.encryption; it changes nothing. Logs why not, and also a key that fails
 * before the previous one succeeds. */
MUST_USE bool durable_store_check_encryption(const struct conf *conf);
