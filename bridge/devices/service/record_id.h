#pragma once
/*
 * record_id.h - the ID of a record's latest part, kept so that a repeat has the same ID after a crash or a failover.
 *
 * Each ID is a hash of the one before it and of what identifies the part. So the next ID can be published while it is being saved: if
 * the save is lost, the same ID is computed again. The first one is random, and so is the one between two parts of a rising trigger,
 * which a copy of the disk would otherwise repeat for ever. These must be on disk before the next one is published.
 *
 *   key      device | NUL | NUL | record          in command_log.h, where no command's id has a NUL
 *   text     id:16 | trigger:8 | values:8 | cleared_by:1 | saved:8 | count:8 | sent_count:8
 *            little-endian; the time in ms since 1970; the counts are optional
 *
 * Threads    the service's worker.
 */
#include "broker/lib/base/buffer.h"
#include "broker/lib/base/status.h"

/* Who has been seen to clear the acknowledgement of a rising trigger, or to end the wait of a counter that has no record. The PLC counts for good. */
enum cleared_by { CLEARED_BY_NOBODY, CLEARED_BY_BROKER, CLEARED_BY_PLC };

struct record_id {
    uint8_t         bytes[16];
    uint64_t        trigger; /* a hash of the trigger's value; 0: a rising trigger has no open part */
    uint64_t        values;  /* a hash of the key's value, or else of all values; 0: it stands for no part */
    int64_t         count;   /* a counter trigger's value in the last record that is known to be stored */
    int64_t         sent_count; /* the same in the last record that was published */
    bool            has_count;
    enum cleared_by cleared_by;
    bool            is_unsaved;
};

struct record_id record_id_random(void);
/* A random one if there is none, or it is from before a restore. */
struct record_id record_id_load(const char *device, const char *record);
/* `values` is 0 if the trigger alone identifies the part. */
void record_id_advance(struct record_id *id, uint64_t trigger, uint64_t values);
/* done() as for command_log_put(). */
void record_id_save(const struct record_id *id, const char *device, const char *record,
                    void (*done)(void *arg, enum status st, void *worker), void *arg);
