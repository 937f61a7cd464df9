/*
 * steward.c - a thread that looks after what takes time: once a second, while the workers run, it calls hook node_tick.
 *
 * What runs there may read and write small files and /proc. It must not wait for a worker: worker 0 waits for the end of
 * a round before it ends, so that nothing is posted to workers that are gone.
 */
#include <pthread.h>
#include <time.h>

#include "broker/core/hook.h"
#include "broker/core/worker.h"
#include "broker/feature/feature.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/log.h"

static struct {
    pthread_mutex_t lock;
    pthread_cond_t  wake;
    pthread_t       thread;
    struct broker  *broker;
    bool            started;    /* there is a thread */
    bool            up;         /* the workers run */
    bool            ending;
} steward = { .lock = PTHREAD_MUTEX_INITIALIZER };

static void *serve(void *arg)
{
    struct timespec next;

    (void)arg;
    next = clock_deadline(CLOCK_MONOTONIC, 0);
    (void)pthread_mutex_lock(&steward.lock);
    while (!steward.ending) {
        next.tv_sec++;
        while (!steward.ending && pthread_cond_timedwait(&steward.wake, &steward.lock, &next) == 0)
            continue;
        if (steward.up && !steward.ending)
            hook_node_tick(steward.broker);
        if (clock_deadline(CLOCK_MONOTONIC, 0).tv_sec > next.tv_sec)
            next = clock_deadline(CLOCK_MONOTONIC, 0);    /* it took longer: no second is made up for */
    }
    (void)pthread_mutex_unlock(&steward.lock);
    return NULL;
}

#if MAINSPRING_TEST_CONTROLS
void steward_tick(void)
{
    (void)pthread_mutex_lock(&steward.lock);
    if (steward.up && !steward.ending)
        hook_node_tick(steward.broker);
    (void)pthread_mutex_unlock(&steward.lock);
}
#endif

static void set_up(const struct worker *w, bool up)
{
    if (w->index != 0)
        return;
    (void)pthread_mutex_lock(&steward.lock);
    steward.up = up;
    (void)pthread_mutex_unlock(&steward.lock);
}

static void on_worker_started(struct worker *w)
{
    set_up(w, true);
}

static void on_worker_stopped(struct worker *w)
{
    set_up(w, false);
}

void steward_start(struct broker *b)
{
    pthread_condattr_t attr;

    steward.broker = b;
    steward.ending = false;
    (void)pthread_condattr_init(&attr);
    (void)pthread_condattr_setclock(&attr, CLOCK_MONOTONIC);
    (void)pthread_cond_init(&steward.wake, &attr);
    (void)pthread_condattr_destroy(&attr);
    hook_add_worker_started(on_worker_started);
    hook_add_worker_stopped(on_worker_stopped);
    steward.started = pthread_create(&steward.thread, NULL, serve, NULL) == 0;
    if (steward.started)
        (void)pthread_setname_np(steward.thread, "housekeeping");
    else
        log_error(NULL, "steward_thread_failed hint=\"alarms, traces and statistics are not looked after\"");
}

void steward_stop(struct broker *b)
{
    (void)b;
    (void)pthread_mutex_lock(&steward.lock);
    steward.ending = true;
    (void)pthread_cond_signal(&steward.wake);
    (void)pthread_mutex_unlock(&steward.lock);
    if (steward.started)
        (void)pthread_join(steward.thread, NULL);
    steward.started = false;
    (void)pthread_cond_destroy(&steward.wake);
}
