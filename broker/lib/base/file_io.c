/* file_io.c - see file_io.h. */
#include "broker/lib/base/file_io.h"

#include <errno.h>
#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

enum { READ_BYTES = 64 * KIB };

enum status file_read_fd(int fd, size_t limit, struct buffer *out)
{
    struct stat about;

    if (fstat(fd, &about) == 0 && S_ISREG(about.st_mode) && (uint64_t)about.st_size <= min_size(limit, 16 * MIB))
        (void)buffer_reserve(out, (size_t)about.st_size + READ_BYTES); /* growing would copy it several times */
    while (buffer_len(out) <= limit) {
        ssize_t n = read(fd, buffer_reserve(out, READ_BYTES), READ_BYTES);

        if (n == 0)
            return ST_OK;
        if (n > 0)
            buffer_commit(out, (size_t)n);
        else if (errno != EINTR)
            return ST_IO;
    }
    errno = EFBIG;
    return ST_LIMIT;
}

enum status file_read_quietly(const char *path, size_t limit, struct buffer *out)
{
    int         fd = open(path, O_RDONLY | O_CLOEXEC), cause;
    enum status st;

    if (fd < 0)
        return errno == ENOENT ? ST_NOT_FOUND : ST_IO;
    st = file_read_fd(fd, limit, out);
    cause = errno;
    (void)close(fd);
    errno = cause;
    return st;
}

bool file_write_fd(int fd, struct view content)
{
    while (content.len > 0) {
        ssize_t n = write(fd, content.p, content.len);

        if (n >= 0)
            content = view_skip(content, (size_t)n);
        else if (errno != EINTR)
            return false;
    }
    return true;
}
