/* data_dir.c - see data_dir.h. */
#include "broker/store/data_dir.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

#include "broker/lib/base/log.h"

bool data_dir_make(const char *dir)
{
    if (mkdir(dir, 0750) == 0 || errno == EEXIST)
        return true;
    if (errno == EACCES)
        log_error(NULL,
                  "data_dir_failed path=%s reason=\"%s\" hint=\"the broker runs as user %u; give it the folder, as "
                  "root: mkdir -p %s && chown -R %u %s\"",
                  dir, strerror(EACCES), (unsigned)geteuid(), dir, (unsigned)geteuid(), dir);
    else
        log_error(NULL, "data_dir_failed path=%s reason=\"%s\"", dir, strerror(errno));
    return false;
}

static char *path_of(const char *dir, const char *name)
{
    char *path = NULL;

    if (asprintf(&path, "%s/%s", dir, name) < 0)
        abort();
    return path;
}

bool data_dir_is_writable(const char *dir)
{
    static const char *const names[] = { ".", "lock", "store" };
    bool                     is_writable = true;

    for (size_t i = 0; i < ARRAY_LEN(names) && is_writable; i++) {
        char       *path = path_of(dir, names[i]);
        struct stat file;

        is_writable = faccessat(AT_FDCWD, path, W_OK, AT_EACCESS) == 0 || errno != EACCES || stat(path, &file) != 0;
        if (!is_writable)
            log_error(
                NULL,
                "data_dir_not_writable path=%s owner=%u user=%u hint=\"if another program such as EMQX uses this "
                "folder, "
                "change node.data_dir; otherwise run the node as the owner, or give it the folder: chown -R %u %s\"",
                i ? path : dir, (unsigned)file.st_uid, (unsigned)geteuid(), (unsigned)geteuid(), dir);
        free(path);
    }
    return is_writable;
}

/* Device numbers tell only for directories: on overlayfs, a file has the number of its layer. */
static bool is_other_volume(int folder, const char *name, const struct stat *file, const struct stat *data_dir)
{
    struct statx more;

    if (S_ISDIR(file->st_mode) && file->st_dev != data_dir->st_dev)
        return true;
    return statx(folder, name, AT_SYMLINK_NOFOLLOW, 0, &more) == 0 && (more.stx_attributes & STATX_ATTR_MOUNT_ROOT);
}

/* Gives root's files to the owner, also those in folders that the owner has already. Closes `folder`. It follows no
 * link, because the owner may have made one. */
static bool give_to(int folder, const struct stat *owner)
{
    DIR           *entries = folder >= 0 ? fdopendir(folder) : NULL;
    struct dirent *entry;
    struct stat    file;
    bool           ok = entries != NULL;

    while (ok && (entry = readdir(entries)) != NULL) {
        if (strcmp(entry->d_name, ".") == 0 || strcmp(entry->d_name, "..") == 0 ||
            fstatat(folder, entry->d_name, &file, AT_SYMLINK_NOFOLLOW) != 0 ||
            (file.st_uid != 0 && file.st_uid != owner->st_uid) || is_other_volume(folder, entry->d_name, &file, owner))
            continue;
        ok = (!S_ISDIR(file.st_mode) ||
              give_to(openat(folder, entry->d_name, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC), owner)) &&
             (file.st_uid != 0 ||
              fchownat(folder, entry->d_name, owner->st_uid, owner->st_gid, AT_SYMLINK_NOFOLLOW) == 0);
    }
    if (entries)
        (void)closedir(entries);
    return ok;
}

bool data_dir_keep_owner(const char *dir)
{
    struct stat owner;

    if (geteuid() != 0 || stat(dir, &owner) != 0 || owner.st_uid == 0 ||
        give_to(open(dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC), &owner))
        return true;
    log_error(NULL, "data_dir_failed path=%s reason=\"%s\" hint=\"give the restored files to the folder's owner\"", dir,
              strerror(errno));
    return false;
}

int data_dir_lock(const char *dir)
{
    char *path = path_of(dir, "lock");
    int   fd = open(path, O_RDWR | O_CREAT | O_CLOEXEC, 0640);

    if (fd < 0 || flock(fd, LOCK_EX | LOCK_NB) != 0) {
        log_error(NULL, "data_dir_in_use path=%s reason=\"%s\" hint=\"another broker runs on it, see %s/pid\"", dir,
                  strerror(errno), dir);
        if (fd >= 0)
            (void)close(fd);
        fd = -1;
    }
    free(path);
    return fd;
}

bool data_dir_write(const char *dir, const char *name, const struct buffer *text)
{
    char *path = path_of(dir, name);
    char *part = path_of(dir, ".part");
    FILE *f = fopen(part, "w");
    bool  ok = f && fwrite(buffer_view(text).p, 1, buffer_len(text), f) == buffer_len(text);

    if (f)
        ok &= fclose(f) == 0;
    ok = ok && rename(part, path) == 0;
    if (!ok)
        log_error(NULL, "data_file_failed path=%s reason=\"%s\"", path, strerror(errno));
    free(part);
    free(path);
    return ok;
}

void data_dir_remove(const char *dir, const char *name)
{
    char *path = path_of(dir, name);

    (void)unlink(path);
    free(path);
}
