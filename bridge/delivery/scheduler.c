/* scheduler.c - see scheduler.h. */
#include "bridge/delivery/scheduler.h"

#include <pthread.h>
#include <sys/epoll.h>
#include <unistd.h>

#include "broker/lib/base/clock.h"
#include "broker/lib/base/mailbox.h"
#include "broker/lib/base/min_heap.h"
#include "broker/lib/base/os/thread_cache.h"

enum { WAIT_MAX_MS = 1000 };    /* most tasks wait for so long, and then need not wake the leader */

static struct {
    pthread_mutex_t lock;
    int             epoll_fd;     /* -1: there is no leader */
    struct mailbox  wake;         /* only its eventfd is used */
    struct min_heap waiting;      /* tasks, by their times */
    uint64_t        sleeps_to_ms; /* of the leader; 0: it is awake */
    bool            took_timer;   /* last time; timers and descriptors take turns */
    bool            is_ending;
} scheduler = { .lock = PTHREAD_MUTEX_INITIALIZER, .epoll_fd = -1 };

static bool watch_descriptor(int fd, struct task *t)
{
    return epoll_ctl(scheduler.epoll_fd, EPOLL_CTL_ADD, fd, &(struct epoll_event){ EPOLLIN, { t } }) == 0;
}

static void add_waiting(struct task *t, uint64_t until_ms)
{
    (void)pthread_mutex_lock(&scheduler.lock);
    (void)watch_descriptor(t->fd, t);    /* after a failure, the timer still runs it */
    min_heap_set(&scheduler.waiting, &t->_place, until_ms);
    if (until_ms < scheduler.sleeps_to_ms)
        mailbox_wake(&scheduler.wake);
    (void)pthread_mutex_unlock(&scheduler.lock);
}

/* Under the lock, which it releases while it waits. NULL: no task is due yet. */
static struct task *await_task(void)
{
    uint64_t           now_ms = clock_monotonic_ms();
    uint64_t           until_ms = min_u64(max_u64(min_heap_key(&scheduler.waiting, 1), now_ms), now_ms + WAIT_MAX_MS);
    struct epoll_event event = { 0 };

    scheduler.took_timer = until_ms == now_ms && !scheduler.took_timer;
    if (scheduler.took_timer)
        return CONTAINER_OF(scheduler.waiting.slots[0].place, struct task, _place);
    scheduler.sleeps_to_ms = until_ms;
    (void)pthread_mutex_unlock(&scheduler.lock);
    if (epoll_wait(scheduler.epoll_fd, &event, 1, (int)(until_ms - now_ms)) == 1 && !event.data.ptr)
        mailbox_clear_event(&scheduler.wake);
    (void)pthread_mutex_lock(&scheduler.lock);
    scheduler.sleeps_to_ms = 0;
    return event.data.ptr;
}

static void close_descriptors(void)
{
    (void)close(scheduler.epoll_fd);
    scheduler.epoll_fd = -1;
    mailbox_fini(&scheduler.wake);
}

/* NULL: the scheduler has ended. */
static struct task *take_task(void)
{
    struct task *t = NULL;

    (void)pthread_mutex_lock(&scheduler.lock);
    while (!t && !scheduler.is_ending)
        t = await_task();
    if (t) {
        min_heap_remove(&scheduler.waiting, &t->_place);
        (void)epoll_ctl(scheduler.epoll_fd, EPOLL_CTL_DEL, t->fd, NULL);
    } else {
        min_heap_fini(&scheduler.waiting);
        close_descriptors();
    }
    (void)pthread_mutex_unlock(&scheduler.lock);
    return t;
}

static void lead(UNUSED void *arg)
{
    struct task *t = take_task();
    uint64_t     until_ms;

    if (!t)
        return;
    while (!thread_cache_run("connectors", lead, NULL))
        (void)sleep(1);
    until_ms = t->run(t);
    if (until_ms != TASK_ENDED)
        add_waiting(t, until_ms);
}

static bool start_leader(void)
{
    scheduler.epoll_fd = epoll_create1(EPOLL_CLOEXEC);
    if (mailbox_init(&scheduler.wake) && watch_descriptor(scheduler.wake.event_fd, NULL) &&
        thread_cache_run("connectors", lead, NULL))
        return true;
    close_descriptors();
    return false;
}

bool scheduler_add(struct task *t)
{
    assert(!scheduler.is_ending);
    if (scheduler.epoll_fd < 0 && !start_leader())
        return false;
    add_waiting(t, 0);
    return true;
}

void scheduler_end(void)
{
    (void)pthread_mutex_lock(&scheduler.lock);
    assert(scheduler.waiting.count == 0);
    scheduler.is_ending = true;
    if (scheduler.epoll_fd >= 0)
        mailbox_wake(&scheduler.wake);
    (void)pthread_mutex_unlock(&scheduler.lock);
}
