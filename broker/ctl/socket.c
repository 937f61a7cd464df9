/* socket.c - <data>/ctl.sock. The folder is opened first, since an address holds no more than 107 bytes of path. */
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <unistd.h>

#include "broker/ctl/command.h"
#include "broker/lib/base/log.h"

#define BACKLOG 16

static struct sockaddr_un address_in(int folder, const char *data_dir)
{
    struct sockaddr_un a = { .sun_family = AF_UNIX };

    /* The path itself where it fits: an empty root has no /proc. */
    if ((size_t)snprintf(a.sun_path, sizeof(a.sun_path), "%s/" CTL_SOCKET, data_dir) >= sizeof(a.sun_path))
        (void)snprintf(a.sun_path, sizeof(a.sun_path), "/proc/self/fd/%d/" CTL_SOCKET, folder);
    return a;
}

static int socket_in(int folder)
{
    return folder < 0 ? -1 : socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0);
}

/* Closes the folder and, unless ok, the socket, keeping errno. */
static int done(int folder, int fd, bool ok)
{
    int why = errno;

    if (folder >= 0)
        (void)close(folder);
    if (fd >= 0 && !ok) {
        (void)close(fd);
        fd = -1;
    }
    errno = why;
    return fd;
}

int ctl_socket_connect(const char *data_dir)
{
    int                folder = open(data_dir, O_PATH | O_DIRECTORY | O_CLOEXEC);
    int                fd = socket_in(folder);
    struct sockaddr_un a = address_in(folder, data_dir);

    return done(folder, fd, fd >= 0 && connect(fd, (struct sockaddr *)&a, sizeof(a)) == 0);
}

int ctl_socket_listen(const char *data_dir)
{
    int                folder = open(data_dir, O_PATH | O_DIRECTORY | O_CLOEXEC);
    int                fd = socket_in(folder);
    struct sockaddr_un a = address_in(folder, data_dir);

    /* The mode of an unbound socket becomes that of its file: nobody else can connect in between. */
    return done(folder, fd,
                fd >= 0 && fchmod(fd, 0600) == 0 && bind(fd, (struct sockaddr *)&a, sizeof(a)) == 0 &&
                    listen(fd, BACKLOG) == 0);
}

void ctl_socket_remove(const char *data_dir)
{
    int folder = open(data_dir, O_PATH | O_DIRECTORY | O_CLOEXEC);

    if (folder >= 0)
        (void)unlinkat(folder, CTL_SOCKET, 0);
    (void)done(folder, -1, true);
}

int ctl_socket_open(const char *data_dir)
{
    int fd = ctl_socket_connect(data_dir);

    if (fd >= 0) {
        (void)close(fd);
        log_error(NULL, "ctl_socket_in_use path=%s/" CTL_SOCKET, data_dir);
        return -1;
    }
    ctl_socket_remove(data_dir);
    fd = ctl_socket_listen(data_dir);
    if (fd < 0)
        log_error(NULL, "ctl_socket_failed path=%s/" CTL_SOCKET " reason=\"%s\"", data_dir, strerror(errno));
    return fd;
}
