/* footprint.c - see footprint.h. */
#include "broker/lib/base/os/footprint.h"

#include <link.h>
#include <sys/mman.h>
#include <unistd.h>

#ifdef HAVE_JEMALLOC
#include <jemalloc/jemalloc.h>
#endif

#include "broker/lib/base/mem.h"

/* The loader touches much of each library, also of those that a gateway never calls. What is needed again comes back from the
 * page cache. */
static int release_file_pages(struct dl_phdr_info *info, UNUSED size_t size, UNUSED void *arg)
{
    uintptr_t page = (uintptr_t)sysconf(_SC_PAGESIZE);
    bool      is_file = !info->dlpi_name[0] || info->dlpi_name[0] == '/'; /* the program or a library; not the vDSO */

    for (unsigned i = 0; is_file && i < info->dlpi_phnum; i++) {
        uintptr_t begin = (info->dlpi_addr + info->dlpi_phdr[i].p_vaddr + page - 1) / page * page;
        uintptr_t end = (info->dlpi_addr + info->dlpi_phdr[i].p_vaddr + info->dlpi_phdr[i].p_filesz) / page * page;

        if (info->dlpi_phdr[i].p_type == PT_LOAD && !(info->dlpi_phdr[i].p_flags & PF_W) && begin < end)
            (void)madvise((void *)begin, end - begin, MADV_DONTNEED);    /* NOLINT(performance-no-int-to-ptr) */
    }
    return 0;
}

void footprint_shrink(void)
{
    mem_give_back();
    (void)dl_iterate_phdr(release_file_pages, NULL);
}

/* jemalloc trims a thread's cache only while that thread allocates. */
void footprint_thread_tick(void)
{
#ifdef HAVE_JEMALLOC
    enum { QUIET_BYTES = 64 * KIB, BURST_BYTES = 256 * KIB };
    static _Thread_local uint64_t at_last_tick, at_last_flush;
    uint64_t                      allocated = 0;
    size_t                        size = sizeof(allocated);

    if (mallctl("thread.allocated", &allocated, &size, NULL, 0) != 0)
        return;
    if (allocated - at_last_tick < QUIET_BYTES && allocated - at_last_flush >= BURST_BYTES) {
        (void)mallctl("thread.tcache.flush", NULL, NULL, NULL, 0);
        at_last_flush = allocated;
    }
    at_last_tick = allocated;
#endif
}
