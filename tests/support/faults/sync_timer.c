/*
 * sync_timer.c - preloaded into a program: records how long its longest fsync() or fdatasync() has taken.
 *
 *   SYNC_TIMER_FILE=/some/file LD_PRELOAD=libsync_timer.so mainspring ...
 *
 * The file holds an int64 of nanoseconds in host order and must exist at the start. Several processes may share it. If this
 * library follows slow_sync.c in LD_PRELOAD, the time excludes that library's delay.
 *
 * Thread: any.
 */
#include <dlfcn.h>
#include <fcntl.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <time.h>
#include <unistd.h>

static _Atomic int64_t *longest_ns;

__attribute__((constructor)) static void map_record(void)
{
    const char *path = getenv("SYNC_TIMER_FILE");
    int         fd = path ? open(path, O_RDWR | O_CLOEXEC) : -1;
    void       *mapped;

    if (fd < 0)
        return;
    mapped = mmap(NULL, sizeof(*longest_ns), PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    (void)close(fd);
    if (mapped != MAP_FAILED)
        longest_ns = mapped;
}

static int64_t now_ns(void)
{
    struct timespec now;

    (void)clock_gettime(CLOCK_MONOTONIC, &now);
    return (int64_t)now.tv_sec * 1000000000 + now.tv_nsec;
}

static int timed_sync(const char *function, int fd)
{
    int64_t began_ns = now_ns();
    int     result = ((int (*)(int))dlsym(RTLD_NEXT, function))(fd);
    int64_t took_ns = now_ns() - began_ns;
    int64_t known_ns = 0;

    while (longest_ns && took_ns > known_ns && !atomic_compare_exchange_weak(longest_ns, &known_ns, took_ns)) {}
    return result;
}

int fsync(int fd)
{
    return timed_sync("fsync", fd);
}

int fdatasync(int fd)
{
    return timed_sync("fdatasync", fd);
}
