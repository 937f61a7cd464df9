/* test_thread_cache.c - functions that block run side by side, and at the priority of the process. */
#include "broker/lib/base/os/thread_cache.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>
#include <semaphore.h>
#include <sys/resource.h>

#include "broker/lib/base/os/thread.h"
#include "broker/lib/base/priority.h"

enum { AT_ONCE = 20 };

static sem_t      has_begun, may_end;
static atomic_int worst_niceness = -20;

static void block(UNUSED void *arg)
{
    int niceness = getpriority(PRIO_PROCESS, 0), worst = atomic_load(&worst_niceness);

    while (niceness > worst && !atomic_compare_exchange_weak(&worst_niceness, &worst, niceness)) {}
    (void)sem_post(&has_begun);
    (void)sem_wait(&may_end);
}

static void run_side_by_side(void)
{
    for (unsigned i = 0; i < AT_ONCE; i++) {
        assert_true(thread_cache_run("test", block, NULL));
        assert_int_equal(sem_wait(&has_begun), 0);
    }
    for (unsigned i = 0; i < AT_ONCE; i++)
        (void)sem_post(&may_end);
}

static void *run_in_background(UNUSED void *arg)
{
    thread_stand_back();
    run_side_by_side();
    return NULL;
}

static void test_threads_that_a_background_thread_started_serve_nobody_else(UNUSED void **state)
{
    pthread_t background;

    (void)sem_init(&has_begun, 0, 0);
    (void)sem_init(&may_end, 0, 0);
    assert_true(thread_start(&background, "background", run_in_background, NULL));
    assert_int_equal(pthread_join(background, NULL), 0);
    atomic_store(&worst_niceness, -20);
    for (unsigned round = 0; round < 10; round++)
        run_side_by_side();
    assert_int_equal(atomic_load(&worst_niceness), getpriority(PRIO_PROCESS, 0));
    thread_cache_end();
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_threads_that_a_background_thread_started_serve_nobody_else),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
