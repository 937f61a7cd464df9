/* backup.c - copies of both databases, their manifest, and the way back. */
#include "storage/log/backup.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#include "broker/lib/base/buffer.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/file.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/version.h"
#include "storage/db/crc32c.h"
#include "storage/db/db.h"
#include "storage/db/disk_reserve.h"
#include "storage/db/node_file.h"
#include "storage/log/log_store.h"

enum { MANIFEST_MAX = 64 * MIB, COPY_BYTES = 1 * MIB };

#define MANIFEST    "manifest"
#define FIRST_WORDS "mainspring-backup "
#define UNFINISHED  "restore.part"

static enum status failed(const char *operation, const char *path)
{
    log_error(NULL, "backup_failed operation=%s path=%s reason=\"%s\"", operation, path, strerror(errno));
    return ST_IO;
}

/* Best effort: the reason of the failure before is what counts. */
static void clean_up(const char *folder)
{
    enum status st = file_remove_tree(folder);

    (void)st;    /* logged */
}

/* `folder`/`name`; false, logged, when that is no possible path. */
static bool join(char out[FILE_PATH_MAX], const char *folder, const char *name)
{
    if ((size_t)snprintf(out, FILE_PATH_MAX, "%s/%s", folder, name) < FILE_PATH_MAX)
        return true;
    errno = ENAMETOOLONG;
    (void)failed("open", folder);
    return false;
}

/* ---- files --------------------------------------------------------------------------------------------------------- */

struct file_facts {
    uint64_t size;
    uint32_t crc;
};

static enum status write_piece(int fd, const char *path, const char *p, size_t n)
{
    while (n > 0) {
        ssize_t written = write(fd, p, n);

        if (written < 0 && errno == EINTR)
            continue;
        if (written < 0)
            return failed("write", path);
        p += written;
        n -= (size_t)written;
    }
    return ST_OK;
}

/* Reads all of `in`, and writes it to `out` unless that is -1. */
static enum status pump(int in, const char *from, int out, const char *to, struct file_facts *facts)
{
    char       *room = mem_alloc(COPY_BYTES);
    enum status st = ST_OK;
    ssize_t     n;

    *facts = (struct file_facts){ 0 };
    while (st == ST_OK && (n = read(in, room, COPY_BYTES)) != 0) {
        if (n < 0 && errno == EINTR)
            continue;
        if (n < 0) {
            st = failed("read", from);
            break;
        }
        facts->size += (uint64_t)n;
        facts->crc = crc32c(facts->crc, room, (size_t)n);
        if (out >= 0)
            st = write_piece(out, to, room, (size_t)n);
    }
    free(room);
    return st;
}

/* Size and checksum of a file, which is on disk on return. */
static enum status file_facts(const char *path, struct file_facts *out)
{
    int         fd = open(path, O_RDONLY | O_CLOEXEC | O_NOFOLLOW);
    enum status st;

    if (fd < 0)
        return failed("open", path);
    st = pump(fd, path, -1, NULL, out);
    if (st == ST_OK && fsync(fd) != 0)
        st = failed("fsync", path);
    (void)close(fd);
    return st;
}

static enum status copy_open_file(int in, const char *from, const char *to, struct file_facts *facts)
{
    int         out = open(to, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    enum status st;

    if (out < 0)
        return failed("open", to);
    st = pump(in, from, out, to, facts);
    if (st == ST_OK && fsync(out) != 0)
        st = failed("fsync", to);
    if (close(out) != 0 && st == ST_OK)
        st = failed("close", to);
    return st;
}

static enum status copy_file(const char *from, const char *to, struct file_facts *facts)
{
    int         in = open(from, O_RDONLY | O_CLOEXEC | O_NOFOLLOW);
    enum status st;

    if (in < 0)
        return failed("open", from);
    st = copy_open_file(in, from, to, facts);
    (void)close(in);
    return st;
}

/* ---- manifest ------------------------------------------------------------------------------------------------------ */

struct listing {
    const char   *folder;
    struct buffer text;
};

static enum status list_file(void *arg, const char *name)
{
    struct listing   *l = arg;
    struct file_facts facts;
    char              path[FILE_PATH_MAX];
    enum status       st;

    if (!join(path, l->folder, name))
        return ST_IO;
    st = file_facts(path, &facts);
    if (st == ST_OK)
        buffer_printf(&l->text, "file %" PRIu64 " %08x %s\n", facts.size, facts.crc, name);
    return st;
}

static enum status write_manifest(const char *folder, unsigned format)
{
    struct listing l = { .folder = folder };
    char           path[FILE_PATH_MAX];
    enum status    st;

    if (!join(path, folder, MANIFEST))
        return ST_IO;
    buffer_init(&l.text);
    buffer_printf(&l.text, FIRST_WORDS "%u\nmade %" PRIu64 " by %s\n", format, clock_unix_ms(), broker_version);
    st = file_walk(folder, list_file, &l);
    buffer_printf(&l.text, "end %08x\n", crc32c_view(0, buffer_view(&l.text)));
    if (st == ST_OK)
        st = file_replace(path, buffer_view(&l.text), 0600);
    buffer_fini(&l.text);
    return st;
}

/* ---- backup -------------------------------------------------------------------------------------------------------- */

static uint64_t replaced(const struct backup_source *from)
{
    return from->replaced ? from->replaced(from->arg) : 0;
}

/* The state as of one moment, at which no group had only a part of its rows. */
static enum status copy_state(const struct backup_source *from, const char *path)
{
    uint64_t    before = replaced(from);
    enum status st = before % 2 ? ST_AGAIN : db_checkpoint(from->state, path);

    if (st == ST_OK && replaced(from) != before)
        st = ST_AGAIN;
    if (st == ST_AGAIN)
        log_warn(NULL, "backup_refused path=%s reason=\"rows of another node are being taken over\"", path);
    if (st == ST_OK && from->fits && !from->fits(from->arg))
        st = ST_BUSY;
    return st;
}

static enum status copy_databases(const struct backup_source *from, const char *folder)
{
    char        state[FILE_PATH_MAX];
    char        log[FILE_PATH_MAX];
    enum status st;

    if (!join(state, folder, "state") || !join(log, folder, "log"))
        return ST_IO;
    log_store_hold(from->log);
    st = copy_state(from, state);
    if (st == ST_OK)
        st = db_checkpoint(log_store_db(from->log), log);
    log_store_release(from->log);
    if (st == ST_OK)
        st = db_verify_copy(from->state, state);
    return st == ST_OK ? db_verify_copy(log_store_db(from->log), log) : st;
}

static enum status copy_small_files(const struct backup_source *from, const char *folder)
{
    enum status st = ST_OK;

    for (unsigned i = 0; st == ST_OK && i < from->file_count; i++) {
        struct file_facts facts;
        char              source[FILE_PATH_MAX];
        char              target[FILE_PATH_MAX];

        if (!join(source, from->data, from->files[i]) || !join(target, folder, from->files[i]))
            return ST_IO;
        if (file_exists(source))
            st = copy_file(source, target, &facts);
    }
    return st;
}

static enum status write_note(const struct backup_note *note, const char *folder)
{
    char path[FILE_PATH_MAX];

    return join(path, folder, note->name) ? file_replace(path, note->text, 0600) : ST_IO;
}

static enum status write_notes(const struct backup_source *from, const char *folder)
{
    enum status st = from->settings.name ? write_note(&from->settings, folder) : ST_OK;

    for (unsigned i = 0; st == ST_OK && i < from->note_count; i++)
        st = write_note(&from->notes[i], folder);
    return st;
}

static enum status sync_folders(const char *folder)
{
    static const char *const below[] = { "state", "log" };
    enum status              st = ST_OK;

    for (size_t i = 0; st == ST_OK && i < ARRAY_LEN(below); i++) {
        char path[FILE_PATH_MAX];

        st = join(path, folder, below[i]) ? file_sync_folder(path) : ST_IO;
    }
    return st == ST_OK ? file_sync_folder(folder) : st;
}

static enum status fill_backup(const struct backup_source *from, const char *folder)
{
    enum status st = copy_databases(from, folder);

    if (st == ST_OK && from->add_segments && !from->add_segments(folder))
        st = ST_IO;
    if (st == ST_OK)
        st = copy_small_files(from, folder);
    if (st == ST_OK)
        st = write_notes(from, folder);
    if (st == ST_OK)
        st = sync_folders(folder);
    return st == ST_OK ? write_manifest(folder, from->format ? *from->format : STORE_FORMAT_FIRST) : st;
}

/* Two mounts of one volume allow no hard link between them. */
static bool can_link(const struct backup_source *from, const char *folder)
{
    struct file_path probe = file_join(folder, "probe");

    return link(file_join(db_path(from->state), "CURRENT").text, probe.text) == 0 && unlink(probe.text) == 0;
}

/* Links take next to no space, and an operator may want a backup before deleting a backlog. */
static enum status fill_if_there_is_room(const struct backup_source *from, const char *folder)
{
    enum status          st = file_make_folder(folder);
    struct disk_reserve *account = disk_reserve_for(from->reserve, folder);
    uint64_t             bytes = account && !can_link(from, folder) ? from->bytes : 0;

    if (st != ST_OK)
        return st;
    if (account && (disk_reserve_account(account).level == DISK_CRITICAL ||
                    (bytes > 0 && !(disk_reserve_await_room(account, bytes) &&
                                    disk_reserve_claim(account, DISK_COPY_OPTIONAL, bytes))))) {
        log_error(NULL, "backup_refused path=%s reason=\"it would use up the disk reserve; choose another volume\"",
                  folder);
        return ST_IO;
    }
    st = fill_backup(from, folder);
    disk_reserve_release(account, bytes);
    return st;
}

/* From `from` to `to`, and known to the disk. */
static enum status move(const char *from, const char *to)
{
    char parent[FILE_PATH_MAX];

    if (rename(from, to) != 0)
        return failed("rename", to);
    file_parent(to, parent);
    return file_sync_folder(parent);
}

enum status backup_write(const struct backup_source *from, const char *path)
{
    char        part[FILE_PATH_MAX];
    enum status st;

    if ((size_t)snprintf(part, sizeof(part), "%s.part", path) >= sizeof(part))
        return ST_INVALID;
    if (file_exists(path)) {
        log_error(NULL, "backup_refused path=%s reason=\"it exists\"", path);
        return ST_EXISTS;
    }
    st = file_remove_tree(part);
    if (st == ST_OK)
        st = fill_if_there_is_room(from, part);
    if (st == ST_OK)
        st = move(part, path);
    if (st != ST_OK) {
        clean_up(part);
        return st;
    }
    log_info(NULL, "backup_written path=%s", path);
    return ST_OK;
}

/* ---- restore ------------------------------------------------------------------------------------------------------- */

static enum status damaged(const char *path, const char *name, const char *reason)
{
    log_error(NULL, "backup_damaged path=%s file=%s reason=\"%s\"", path, name, reason);
    return ST_CORRUPT;
}

/* The text up to the line `end`, whose checksum is right; NUL-terminated in place. */
static enum status check_manifest(const char *path, struct buffer *text)
{
    char    *p;
    char    *end;
    unsigned version = 0;
    unsigned crc = 0;

    buffer_append(text, "", 1);
    p = (char *)(uintptr_t)buffer_view(text).p;
    if (sscanf(p, FIRST_WORDS "%u\n", &version) != 1)
        return damaged(path, MANIFEST, "not a manifest");
    if (version > STORE_FORMAT) {
        log_error(NULL, "backup_newer_format path=%s found_version=%u known_version=%d", path, version, STORE_FORMAT);
        return ST_UNSUPPORTED;
    }
    end = strstr(p, "\nend ");
    if (!end || sscanf(end, "\nend %8x\n", &crc) != 1 || crc != crc32c(0, p, (size_t)(end + 1 - p)))
        return damaged(path, MANIFEST, "its checksum is not that of its lines");
    end[1] = '\0';
    return ST_OK;
}

static enum status read_manifest(const char *path, struct buffer *text)
{
    char        manifest[FILE_PATH_MAX];
    enum status st;

    if (!join(manifest, path, MANIFEST))
        return ST_IO;
    st = file_read(manifest, MANIFEST_MAX, text);
    if (st == ST_NOT_FOUND)
        log_error(NULL, "backup_refused path=%s reason=\"no manifest: not a backup, or not a whole one\"", path);
    return st == ST_OK ? check_manifest(path, text) : st;
}

/* A manifest's name leads below the backup and nowhere else. */
static bool is_safe_name(const char *name)
{
    return name[0] != '\0' && name[0] != '/' && !strstr(name, "..");
}

static enum status restore_file(const char *path, const char *part, const char *name, const struct file_facts *expected)
{
    struct file_facts facts;
    char              from[FILE_PATH_MAX];
    char              to[FILE_PATH_MAX];
    char              parent[FILE_PATH_MAX];
    enum status       st;

    if (!is_safe_name(name))
        return damaged(path, name, "an impossible name");
    if (!join(from, path, name) || !join(to, part, name))
        return ST_IO;
    if (!file_exists(from))
        return damaged(path, name, "missing");
    file_parent(to, parent);
    st = file_make_folder(parent);
    if (st == ST_OK)
        st = copy_file(from, to, &facts);
    if (st == ST_OK && (facts.size != expected->size || facts.crc != expected->crc))
        return damaged(path, name, "not as it was when the backup was made");
    return st;
}

static enum status restore_files(const char *path, const char *part, char *lines)
{
    enum status st = ST_OK;
    char       *rest = NULL;

    for (char *line = strtok_r(lines, "\n", &rest); st == ST_OK && line; line = strtok_r(NULL, "\n", &rest)) {
        struct file_facts facts;
        int               name_at = 0;

        if (sscanf(line, "file %" SCNu64 " %8x %n", &facts.size, &facts.crc, &name_at) == 2 && name_at > 0)
            st = restore_file(path, part, line + name_at, &facts);
    }
    return st;
}

/* What is whole in `part` goes to its place; the databases last, the log after the state. */
static enum status put_in_place(const char *part, const char *data, const char *name)
{
    char from[FILE_PATH_MAX];
    char to[FILE_PATH_MAX];

    if (!join(from, part, name) || !join(to, data, name))
        return ST_IO;
    return file_exists(from) ? move(from, to) : ST_OK;
}

struct top_files {
    const char *part;
    const char *data;
};

static enum status put_small_file(void *arg, const char *name)
{
    const struct top_files *t = arg;

    return strchr(name, '/') ? ST_OK : put_in_place(t->part, t->data, name);
}

static enum status put_all_in_place(const char *part, const char *data)
{
    struct top_files t = { part, data };
    enum status      st = sync_folders(part);

    if (st == ST_OK)
        st = file_walk(part, put_small_file, &t);
    if (st == ST_OK)
        st = put_in_place(part, data, BACKUP_SEGMENTS_FOLDER);
    if (st == ST_OK)
        st = put_in_place(part, data, "state");
    if (st == ST_OK)
        st = put_in_place(part, data, "log");
    return st == ST_OK ? file_remove_tree(part) : st;
}

static enum status refuse_used_folder(const char *data)
{
    static const char *const used[] = { "log", "state", BACKUP_SEGMENTS_FOLDER, UNFINISHED };

    for (size_t i = 0; i < ARRAY_LEN(used); i++) {
        char path[FILE_PATH_MAX];

        if (!join(path, data, used[i]))
            return ST_IO;
        if (!file_exists(path))
            continue;
        log_error(NULL, "restore_refused data=%s reason=\"%s exists; move it away first\"", data, path);
        return ST_EXISTS;
    }
    return ST_OK;
}

static enum status restore(const char *path, const char *data, struct buffer *manifest)
{
    char        part[FILE_PATH_MAX];
    enum status st;

    if (!join(part, data, UNFINISHED))
        return ST_IO;
    st = file_make_folder(part);
    if (st == ST_OK)
        st = restore_files(path, part, (char *)(uintptr_t)buffer_view(manifest).p);
    if (st != ST_OK) {
        clean_up(part);
        return st;
    }
    return put_all_in_place(part, data);
}

enum status backup_restore(const char *path, const char *data)
{
    struct buffer manifest;
    enum status   st;

    buffer_init(&manifest);
    st = refuse_used_folder(data);
    if (st == ST_OK)
        st = read_manifest(path, &manifest);
    if (st == ST_OK)
        st = restore(path, data, &manifest);
    if (st == ST_OK)
        log_info(NULL, "backup_restored path=%s data=%s", path, data);
    buffer_fini(&manifest);
    return st;
}

bool restore_is_unfinished(const char *data)
{
    char path[FILE_PATH_MAX];

    return join(path, data, UNFINISHED) && file_exists(path);
}
