/* Jobs come home, in bounded number, and none is lost at the end. */
#include "broker/lib/base/thread_pool.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>

#include <cmocka.h>
#include <poll.h>
#include <semaphore.h>

#include "broker/lib/base/clock.h"

struct counted {
    struct job job;
    sem_t     *gate;       /* run() waits for it; NULL: it does not */
    bool       ran;
    unsigned  *home;       /* opened letters */
    unsigned  *expired;
};

static void run(struct job *j)
{
    struct counted *c = CONTAINER_OF(j, struct counted, job);

    if (c->gate)
        (void)sem_wait(c->gate);
    c->ran = true;
}

static void opened(struct letter *l, void *owner)
{
    struct counted *c = CONTAINER_OF(l, struct counted, job.letter);

    (void)owner;
    assert_int_equal(c->ran, !c->job.expired);
    (*c->home)++;
    *c->expired += c->job.expired;
}

static void wait_for(struct mailbox *m, const unsigned *home, unsigned wanted)
{
    for (unsigned i = 0; i < 30000 && *home < wanted; i++) {
        (void)mailbox_drain(m, NULL);
        (void)poll(NULL, 0, 1);
    }
    assert_int_equal(*home, wanted);
}

static void test_what_waits_is_bounded_and_all_comes_home(void **state)
{
    struct thread_pool *p = thread_pool_new(&(struct thread_pool_options){ "test", 2, 3, NULL });
    struct mailbox      m;
    struct counted      jobs[8];
    unsigned            home = 0, expired = 0, taken = 0;
    sem_t               gate;
    (void)state;

    assert_true(mailbox_init(&m));
    assert_int_equal(sem_init(&gate, 0, 0), 0);
    for (unsigned i = 0; i < 8; i++) {
        jobs[i] = (struct counted){ { .letter.open = opened, .home = &m, .run = run }, &gate, false, &home, &expired };
        taken += thread_pool_post(p, &jobs[i].job);
    }
    assert_in_range(taken, 3, 5);    /* three wait; two may have been taken by a thread already */
    for (unsigned i = 0; i < taken; i++)
        (void)sem_post(&gate);
    wait_for(&m, &home, taken);
    assert_int_equal(expired, 0);
    thread_pool_free(p);
    mailbox_fini(&m);
    (void)sem_destroy(&gate);
}

static void test_a_job_whose_time_is_over_is_not_begun(void **state)
{
    struct thread_pool *p = thread_pool_new(&(struct thread_pool_options){ "test", 1, 9, NULL });
    struct mailbox      m;
    unsigned            home = 0, expired = 0;
    struct counted      late = { { .letter.open = opened, .home = &m, .run = run, .deadline_ms = 1 }, NULL, false, &home, &expired };
    (void)state;

    assert_true(mailbox_init(&m));
    assert_true(clock_monotonic_ms() > 1);
    assert_true(thread_pool_post(p, &late.job));
    wait_for(&m, &home, 1);
    assert_int_equal(expired, 1);
    thread_pool_free(p);
    mailbox_fini(&m);
}

static void test_at_the_end_what_waits_comes_back_unbegun(void **state)
{
    struct thread_pool *p = thread_pool_new(&(struct thread_pool_options){ "test", 1, 9, NULL });
    struct mailbox      m;
    struct counted      jobs[4];
    unsigned            home = 0, expired = 0;
    sem_t               gate;
    (void)state;

    assert_true(mailbox_init(&m));
    assert_int_equal(sem_init(&gate, 0, 4), 0);
    for (unsigned i = 0; i < 4; i++) {
        jobs[i] = (struct counted){ { .letter.open = opened, .home = &m, .run = run }, &gate, false, &home, &expired };
        assert_true(thread_pool_post(p, &jobs[i].job));
    }
    thread_pool_free(p);
    (void)mailbox_drain(&m, NULL);
    assert_int_equal(home, 4);
    mailbox_fini(&m);
    (void)sem_destroy(&gate);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_what_waits_is_bounded_and_all_comes_home),
        cmocka_unit_test(test_a_job_whose_time_is_over_is_not_begun),
        cmocka_unit_test(test_at_the_end_what_waits_comes_back_unbegun),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
