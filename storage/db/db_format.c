/* db_format.c - asks a database for its version, and takes an older one up step by step. */
#include "storage/db/db_format.h"

#include <rocksdb/c.h>

#include "broker/lib/base/buffer.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/log.h"
#include "storage/db/db.h"

#define FORMAT_KEY ((struct view){ "\0", 1 })

enum { ROW_LAYOUT = 1, ROW_LEN = 3, UNFINISHED_VERSION = UINT16_MAX, UNFINISHED_LEN = ROW_LEN + 3 };

enum status db_format_record(struct db *db, const struct db_format *format, uint16_t version)
{
    const char row[ROW_LEN] = { ROW_LAYOUT, (char)(version & 0xff), (char)(version >> 8) };

    return db_put(db, format->family, FORMAT_KEY, (struct view){ row, sizeof(row) }, true);
}

void db_format_put_unfinished(struct db *db, const struct db_format *format, struct db_unfinished write,
                              rocksdb_writebatch_t *batch)
{
    uint8_t row[UNFINISHED_LEN] = { ROW_LAYOUT };

    (void)le_put(le_put(le_put(row + 1, UNFINISHED_VERSION, 2), write.version, 2), write.family, 1);
    rocksdb_writebatch_put_cf(batch, db_family(db, format->family), FORMAT_KEY.p, FORMAT_KEY.len, (const char *)row,
                              sizeof(row));
}

enum status db_format_get_unfinished(struct db *db, const struct db_format *format, struct db_unfinished *out)
{
    struct buffer  value;
    const uint8_t *row;
    enum status    st;

    buffer_init(&value);
    st = db_get(db, format->family, FORMAT_KEY, &value);
    row = (const uint8_t *)buffer_view(&value).p;
    if (st == ST_OK && (buffer_len(&value) != UNFINISHED_LEN || le_get(row + 1, 2) != UNFINISHED_VERSION))
        st = ST_NOT_FOUND;
    if (st == ST_OK)
        *out = (struct db_unfinished){ .version = (uint16_t)le_get(row + ROW_LEN, 2), .family = row[ROW_LEN + 2] };
    buffer_fini(&value);
    return st;
}

static enum status decode_version(const struct db *db, struct view row, uint16_t *out)
{
    if (row.len < ROW_LEN || row.p[0] < ROW_LAYOUT) {
        log_error(NULL, "db_format_damaged database=%s path=%s bytes=%zu", db_name(db), db_path(db), row.len);
        return ST_CORRUPT;
    }
    /* A later layout of this row keeps its version where it is, or it could not be refused by name. */
    *out = (uint16_t)((uint8_t)row.p[1] | (uint8_t)row.p[2] << 8);
    return ST_OK;
}

static enum status refuse_newer(const struct db *db, const struct db_format *format, uint16_t found)
{
    log_error(NULL,
              "db_newer_format database=%s path=%s found_version=%u known_version=%u "
              "reason=\"a newer Mainspring wrote it; run that one, or restore a backup of this one\"",
              db_name(db), db_path(db), found, format->version);
    return ST_UNSUPPORTED;
}

static const struct db_format_step *step_from(const struct db_format *format, uint16_t version)
{
    for (unsigned i = 0; i < format->step_count; i++) {
        if (format->steps[i].from == version)
            return &format->steps[i];
    }
    return NULL;
}

static enum status migrate(struct db *db, const struct db_format *format, uint16_t version)
{
    while (version < format->version) {
        const struct db_format_step *step = step_from(format, version);
        enum status                  st;

        if (!step) {
            log_error(NULL, "db_format_too_old database=%s path=%s found_version=%u known_version=%u", db_name(db),
                      db_path(db), version, format->version);
            return ST_UNSUPPORTED;
        }
        log_info(NULL, "db_migrating database=%s path=%s from=%u to=%u", db_name(db), db_path(db), version,
                 version + 1);
        st = step->run(db);
        if (st == ST_OK)
            st = db_format_record(db, format, ++version);
        if (st != ST_OK)
            return st;
    }
    return ST_OK;
}

static enum status no_version(struct db *db, const struct db_format *format)
{
    bool        empty;
    enum status st = db_is_empty(db, &empty);

    if (st != ST_OK)
        return st;
    if (empty)
        return db_format_record(db, format, format->version);
    log_error(NULL,
              "db_without_format database=%s path=%s known_version=%u "
              "reason=\"it holds rows but does not say their version\"",
              db_name(db), db_path(db), format->version);
    return ST_CORRUPT;
}

enum status db_format_check(struct db *db, const struct db_format *format)
{
    struct buffer row;
    uint16_t      found = 0;
    enum status   st;

    buffer_init(&row);
    st = db_get(db, format->family, FORMAT_KEY, &row);
    if (st == ST_OK)
        st = decode_version(db, buffer_view(&row), &found);
    else if (st == ST_NOT_FOUND) {
        st = no_version(db, format);
        found = format->version;
    }
    buffer_fini(&row);
    if (st != ST_OK)
        return st;
    return found > format->version ? refuse_newer(db, format, found) : migrate(db, format, found);
}
