/* process.c - see process.h. */
#include "broker/edge/process.h"

#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <unistd.h>

#include "broker/ctl/ctl.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/log.h"

#define DEFAULT_FOLDER "/tmp/nanomq"

enum { STOP_MS = 60000, POLL_US = 10000 };

static struct {
    bool        wanted;
    const char *conf_file;
    const char *ready_line;
    int         fd;        /* of the locked pid file */
    int         parent;    /* the pipe on which the parent waits */
} own = { .fd = -1, .parent = -1 };

static const char *pid_file(void)
{
    const char *named = getenv("NANOMQ_PID_FILE");

    return named && *named ? named : DEFAULT_FOLDER "/nanomq.pid";
}

static const char *data_file(char *path, size_t size)
{
    (void)snprintf(path, size, "%s.data", pid_file());
    return path;
}

static const char *start_record(char *path, size_t size, const char *data_dir)
{
    (void)snprintf(path, size, "%s/started", data_dir);
    return path;
}

/* The default folder is in /tmp, where another user may have put a link or a file. */
static int open_own(const char *path)
{
    int         fd = open(path, O_RDWR | O_CREAT | O_NOFOLLOW | O_CLOEXEC, 0644);
    struct stat st;

    if (fd < 0 || (fstat(fd, &st) == 0 && st.st_uid == geteuid() && st.st_nlink == 1))
        return fd;
    (void)close(fd);
    errno = EPERM;
    return -1;
}

static int lock_holder(void)
{
    struct flock lock = { .l_type = F_WRLCK, .l_whence = SEEK_SET };
    int          fd = open(pid_file(), O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC);
    int          pid = fd >= 0 && fcntl(fd, F_GETLK, &lock) == 0 && lock.l_type != F_UNLCK ? lock.l_pid : 0;

    if (fd >= 0)
        (void)close(fd);
    return pid;
}

bool process_find(struct running_broker *out)
{
    char  path[4200];
    FILE *f = fopen(data_file(path, sizeof(path)), "re");

    *out = (struct running_broker){ .pid = lock_holder() };
    if (f) {
        if (fscanf(f, "%4095[^\n]\n%4095[^\n]", out->data_dir, out->file) < 1)
            out->data_dir[0] = '\0';
        (void)fclose(f);
    }
    out->has_pid_file = out->pid > 0;
    return out->pid > 0;
}

bool process_find_in(const char *data_dir, struct running_broker *out)
{
    char  path[4200], pid[16], recorded_pid[16], its_pid_file[4096];
    FILE *f = fopen(start_record(path, sizeof(path), data_dir), "re");
    bool  is_recorded;

    *out = (struct running_broker){ .pid = ctl_client_pid(data_dir) };
    (void)snprintf(out->data_dir, sizeof(out->data_dir), "%s", data_dir);
    (void)snprintf(pid, sizeof(pid), "%d", out->pid);
    is_recorded = f && fscanf(f, "%15[^\n]\n%4095[^\n]\n%4095[^\n]", recorded_pid, its_pid_file, out->file) >= 2 &&
                  strcmp(recorded_pid, pid) == 0;
    if (f)
        (void)fclose(f);
    if (!is_recorded)
        out->file[0] = '\0';
    return out->pid > 0 && (!is_recorded || strcmp(its_pid_file, pid_file()) == 0);
}

bool process_stop(const struct running_broker *running)
{
    uint64_t until_ms = clock_monotonic_ms() + STOP_MS;
    int      pid = running->pid;

    if (!running->has_pid_file)
        return ctl_client_stop(running->data_dir) == 0;
    if (kill(pid, SIGTERM) != 0) {
        (void)fprintf(stderr, "mainspring: cannot stop process %d: %s\n", pid, strerror(errno));
        return false;
    }
    while (lock_holder() == pid && clock_monotonic_ms() < until_ms)
        (void)usleep(POLL_US);
    if (lock_holder() == pid)
        (void)fprintf(stderr, "mainspring: process %d still runs after %d s\n", pid, STOP_MS / 1000);
    return lock_holder() != pid;
}

bool process_detach(void)
{
    int   ends[2];
    pid_t child = pipe2(ends, O_CLOEXEC) == 0 ? fork() : -1;
    char  ready;

    if (child < 0) {
        (void)fprintf(stderr, "mainspring: cannot run in the background: %s\n", strerror(errno));
        return false;
    }
    (void)close(ends[child > 0]);
    if (child > 0)
        _exit(read(ends[0], &ready, 1) == 1 ? 0 : 1);
    own.parent = ends[1];
    (void)setsid();
    return true;
}

void process_want_pid_file(const char *conf_file)
{
    own.wanted = true;
    own.conf_file = conf_file;
}

static bool write_data_file(const char *data_dir)
{
    char  path[4200];
    char *dir = realpath(data_dir, NULL), *file = own.conf_file ? realpath(own.conf_file, NULL) : NULL;
    int   fd = open_own(data_file(path, sizeof(path)));
    bool  ok = fd >= 0 && ftruncate(fd, 0) == 0 && dprintf(fd, "%s\n%s\n", dir ? dir : data_dir, file ? file : "") > 0;

    if (fd >= 0)
        (void)close(fd);
    free(dir);
    free(file);
    return ok;
}

/* Without the record, commands still find the broker, so a full disk is no error. */
static void write_start_record(const char *data_dir)
{
    char  path[4200];
    char *file = own.conf_file ? realpath(own.conf_file, NULL) : NULL;
    int   fd;

    (void)unlink(start_record(path, sizeof(path), data_dir));
    fd = open(path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0644);
    if (fd >= 0) {
        (void)dprintf(fd, "%d\n%s\n%s\n", (int)getpid(), pid_file(), file ? file : "");
        (void)close(fd);
    }
    free(file);
}

static void write_pid_file(const char *data_dir)
{
    struct flock lock = { .l_type = F_WRLCK, .l_whence = SEEK_SET };
    int          fd;

    if (!getenv("NANOMQ_PID_FILE"))
        (void)mkdir(DEFAULT_FOLDER, 0755);
    fd = open_own(pid_file());
    if (fd >= 0 && fcntl(fd, F_SETLK, &lock) == 0 && write_data_file(data_dir) && ftruncate(fd, 0) == 0 &&
        dprintf(fd, "%d", (int)getpid()) > 0) {
        own.fd = fd;
        return;
    }
    log_warn(NULL,
             "pid_file_not_written path=%s reason=\"%s\" hint=\"set NANOMQ_PID_FILE, or use --data with stop and ctl\"",
             pid_file(), errno == EAGAIN ? "another broker has it" : strerror(errno));
    if (fd >= 0)
        (void)close(fd);
}

static void release_parent(void)
{
    int null = open("/dev/null", O_RDWR | O_CLOEXEC);

    for (int fd = 0; fd <= STDERR_FILENO && null >= 0; fd++)
        (void)dup2(null, fd);
    if (null >= 0)
        (void)close(null);
    (void)!write(own.parent, "", 1);
    (void)close(own.parent);
    own.parent = -1;
}

void process_want_ready_line(const char *line)
{
    own.ready_line = line;
}

void process_ready(const char *data_dir)
{
    if (own.ready_line) {
        (void)puts(own.ready_line);
        (void)fflush(stdout);
    }
    if (own.wanted) {
        write_start_record(data_dir);
        write_pid_file(data_dir);
    }
    if (own.parent >= 0)
        release_parent();
    process_notify("READY=1");
}

void process_remove_pid_file(void)
{
    char path[4200];

    if (own.fd < 0)
        return;
    (void)unlink(data_file(path, sizeof(path)));
    (void)unlink(pid_file());
    (void)close(own.fd);
    own.fd = -1;
}

void process_notify(const char *state)
{
    const char        *path = getenv("NOTIFY_SOCKET");
    struct sockaddr_un to = { .sun_family = AF_UNIX };
    int                fd;

    if (!path || !*path || strlen(path) >= sizeof(to.sun_path))
        return;
    memcpy(to.sun_path, path, strlen(path) + 1);
    if (*path == '@')
        to.sun_path[0] = '\0';
    fd = socket(AF_UNIX, SOCK_DGRAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    if (fd < 0)
        return;
    (void)sendto(fd, state, strlen(state), MSG_NOSIGNAL, (struct sockaddr *)&to,
                 (socklen_t)(offsetof(struct sockaddr_un, sun_path) + strlen(path)));
    (void)close(fd);
}
