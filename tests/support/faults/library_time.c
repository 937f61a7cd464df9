/*
 * library_time.c - preloaded into a broker: time() follows the test's clock advance, so OpenSSL sees certificates and CRLs age.
 *
 * CLOCK_ADVANCE_FILE is the file that clock_advance.c describes.
 *
 * Thread: any.
 */
#include <fcntl.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <time.h>
#include <unistd.h>

static const _Atomic int64_t *offset_ns;

__attribute__((constructor)) static void map_offset(void)
{
    const char *path = getenv("CLOCK_ADVANCE_FILE");
    int         fd = path ? open(path, O_RDONLY | O_CLOEXEC) : -1;
    void       *mapped = fd >= 0 ? mmap(NULL, sizeof(*offset_ns), PROT_READ, MAP_SHARED, fd, 0) : MAP_FAILED;

    if (mapped == MAP_FAILED)
        abort();
    offset_ns = mapped;
    (void)close(fd);
}

time_t time(time_t *out)
{
    struct timespec now;

    (void)clock_gettime(CLOCK_REALTIME, &now);
    if (offset_ns)
        now.tv_sec += (time_t)((now.tv_nsec + atomic_load_explicit(offset_ns, memory_order_relaxed)) / 1000000000);
    if (out)
        *out = now.tv_sec;
    return now.tv_sec;
}
