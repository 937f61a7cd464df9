/* store_files.c - see store_files.h. */
#include "storage/db/store_files.h"

#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <stdio.h>
#include <unistd.h>

#include "broker/lib/base/buffer.h"
#include "broker/lib/base/file.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/log.h"
#include "storage/db/crc32c.h"
#include "storage/db/damage.h"
#include "storage/db/node_file.h"

enum { CRC_BYTES = 4, FILE_BYTES_MAX = MIB, FIRST_FORMAT_WITH_SPARES = 3 };

const char *const store_file_names[STORE_FILE_COUNT] = { "node", "keyring", "cluster", "clock" };

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER; /* a repair must not undo a concurrent change */

static struct file_path spare_of(const char *path)
{
    struct file_path spare;

    if (snprintf(spare.text, sizeof(spare.text), "%s.spare", path) >= (int)sizeof(spare.text))
        spare.text[0] = '\0';
    return spare;
}

/* The result points into `room`. It is empty if the spare is missing or damaged. */
static struct view read_spare(const char *path, struct buffer *room)
{
    struct view content;

    if (file_read(spare_of(path).text, FILE_BYTES_MAX, room) != ST_OK || buffer_len(room) <= CRC_BYTES)
        return VIEW_NONE;
    content = (struct view){ buffer_view(room).p, buffer_len(room) - CRC_BYTES };
    if (crc32c(0, content.p, content.len) != le_get((const uint8_t *)content.p + content.len, CRC_BYTES))
        return VIEW_NONE;
    return content;
}

/* It needs no sync: the checksum exposes a torn spare, and the next start writes it again. */
static void write_spare(const char *path, struct view content)
{
    struct file_path spare = spare_of(path);
    uint8_t          trailer[CRC_BYTES];
    int              fd = open(spare.text, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);

    (void)le_put(trailer, crc32c(0, content.p, content.len), CRC_BYTES);
    if (fd < 0 || write(fd, content.p, content.len) != (ssize_t)content.len ||
        write(fd, trailer, CRC_BYTES) != CRC_BYTES)
        log_limited(LOG_WARN, NULL, "store_spare_not_written path=%s reason=\"%s\"", spare.text, strerror(errno));
    if (fd >= 0)
        (void)close(fd);
}

static enum status remove_synced(const char *path)
{
    char folder[FILE_PATH_MAX];

    file_parent(path, folder);
    if (!file_exists(path))
        return ST_OK;
    return file_remove_tree(path) == ST_OK ? file_sync_folder(folder) : ST_IO;
}

/* The spare goes first, so that no power cut leaves an old spare beside a new file. */
enum status store_file_replace(const char *path, struct view content)
{
    enum status st;

    (void)pthread_mutex_lock(&lock);
    st = remove_synced(spare_of(path).text);
    if (st == ST_OK)
        st = file_replace(path, content, 0600);
    if (st == ST_OK)
        write_spare(path, content);
    (void)pthread_mutex_unlock(&lock);
    return st;
}

enum status store_file_remove(const char *path)
{
    enum status st;

    (void)pthread_mutex_lock(&lock);
    st = remove_synced(spare_of(path).text);
    if (st == ST_OK)
        st = remove_synced(path);
    (void)pthread_mutex_unlock(&lock);
    return st;
}

void store_files_keep_spares(const char *folder)
{
    (void)pthread_mutex_lock(&lock);
    for (unsigned i = 0; i < STORE_FILE_COUNT; i++) {
        struct file_path path = file_join(folder, store_file_names[i]);
        struct buffer    room = { 0 }, content = { 0 };

        if (read_spare(path.text, &room).len == 0 && file_read(path.text, FILE_BYTES_MAX, &content) == ST_OK)
            write_spare(path.text, buffer_view(&content));
        buffer_fini(&room);
        buffer_fini(&content);
    }
    (void)pthread_mutex_unlock(&lock);
}

/* ---- repairing ---- */

/* A format only rises, so the higher of the two counts. */
unsigned store_files_format(const char *folder)
{
    struct file_path path = file_join(folder, "node");
    struct buffer    room = { 0 }, content = { 0 };
    unsigned         format = node_file_format(read_spare(path.text, &room));

    if (file_read(path.text, FILE_BYTES_MAX, &content) == ST_OK)
        format = max_u32(format, node_file_format(buffer_view(&content)));
    buffer_fini(&room);
    buffer_fini(&content);
    return format;
}

static enum status restore_file(const char *folder, const char *name, struct view good)
{
    struct file_path path = file_join(folder, name);

    if (file_replace(path.text, good, 0600) != ST_OK) {
        log_error(NULL, "store_file_not_restored path=%s reason=\"%s\"", path.text, strerror(errno));
        return ST_IO;
    }
    damage_note_restored(file_join(folder, "state").text, name, path.text);
    return ST_OK;
}

static enum status repair_file(const char *folder, const char *name)
{
    struct file_path path = file_join(folder, name);
    struct buffer    room = { 0 }, content = { 0 };
    struct view      good = read_spare(path.text, &room);
    enum status      st = good.len > 0 ? file_read(path.text, FILE_BYTES_MAX, &content) : ST_OK;

    if (st == ST_NOT_FOUND && strcmp(name, "clock") == 0) /* node_clock_give_up() tells the operator to delete it */
        st = remove_synced(spare_of(path.text).text);
    else if (good.len > 0 && (st != ST_OK || !view_eq(buffer_view(&content), good)))
        st = restore_file(folder, name, good);
    buffer_fini(&room);
    buffer_fini(&content);
    return st;
}

enum status store_files_repair(const char *folder)
{
    enum status st = ST_OK;
    unsigned    format;

    (void)pthread_mutex_lock(&lock);
    format = store_files_format(folder);
    for (unsigned i = 0; i < STORE_FILE_COUNT && st == ST_OK; i++) {
        if (format < FIRST_FORMAT_WITH_SPARES)
            st = remove_synced(spare_of(file_join(folder, store_file_names[i]).text).text);
        else if (format <= STORE_FORMAT) /* the store of a newer release is refused unchanged */
            st = repair_file(folder, store_file_names[i]);
    }
    (void)pthread_mutex_unlock(&lock);
    return st;
}
