/* priority.c - a low weight, so that others have more of the processor, and a long slice, so that they have it at once. */
#include "broker/lib/base/priority.h"

#include <sched.h>
#include <stdint.h>
#include <sys/resource.h>
#include <sys/syscall.h>
#include <unistd.h>

/* struct sched_attr of the kernel, whose header cannot be had beside this libc's sched.h. */
struct attributes {
    uint32_t size;
    uint32_t policy;
    uint64_t flags;
    int32_t  nice;
    uint32_t priority;
    uint64_t runtime_ns;    /* of a thread without deadline: its slice, from Linux 6.12 */
    uint64_t deadline_ns;
    uint64_t period_ns;
};

static void set_priority(uint32_t policy, int niceness, uint64_t slice_ms)
{
    const struct attributes a = { sizeof(a), policy, .nice = niceness, .runtime_ns = slice_ms * 1000000 };

    if (syscall(SYS_sched_setattr, 0, &a, 0) != 0)         /* a container may forbid it */
        (void)setpriority(PRIO_PROCESS, 0, niceness);      /* Linux: of this thread alone */
}

void thread_give_way(void) { set_priority(SCHED_BATCH, 10, 100); }

/* Who has a long slice also waits long for it: little more than others have is enough. */
void thread_stand_back(void) { set_priority(SCHED_OTHER, 5, 6); }
