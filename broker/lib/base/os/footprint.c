/* footprint.c - see footprint.h. */
#include "broker/lib/base/os/footprint.h"

#include <link.h>
#include <sys/mman.h>
#include <unistd.h>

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
