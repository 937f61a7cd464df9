/* data_dir.c - see data_dir.h. */
#include "broker/core/data_dir.h"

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
