/* test_awaited.c - answers that come, come late or never. The test is the clock. */
#include <errno.h>
#include <semaphore.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <time.h>

#include <cmocka.h>

#include "broker/lib/base/awaited.h"
#include "broker/lib/base/metrics.h"
#include "broker/lib/base/shutdown.h"

static unsigned looks;
static bool     is_to_end;

/* In place of these (tests/CMakeLists.txt). */
int  __wrap_sem_clockwait(sem_t *s, clockid_t clock, const struct timespec *until);
bool __wrap_shutdown_is_asked(void);

/* Time passes at once. */
int __wrap_sem_clockwait(sem_t *s, clockid_t clock, const struct timespec *until)
{
    (void)clock, (void)until;
    looks++;
    if (sem_trywait(s) == 0)
        return 0;
    errno = ETIMEDOUT;
    return -1;
}

bool __wrap_shutdown_is_asked(void)
{
    return is_to_end;
}

static void test_an_answer_is_waited_for(void **state)
{
    struct awaited a;

    (void)state;
    is_to_end = false;
    awaited_init(&a, "answer");
    assert_false(awaited_answer(&a));
    assert_true(awaited_in_time(&a));
}

static void test_who_waits_too_long_leaves_the_answer_to_itself(void **state)
{
    struct awaited a;
    long long      given_up = metric_get(METRIC_ANSWERS_GIVEN_UP);

    (void)state;
    is_to_end = false;
    looks = 0;
    awaited_init(&a, "answer");
    assert_false(awaited_in_time(&a));
    assert_true(looks >= 30);
    assert_int_equal(metric_get(METRIC_ANSWERS_GIVEN_UP), given_up + 1);
    assert_true(awaited_leave(&a));
    assert_true(awaited_answer(&a));
}

static void test_an_answer_that_comes_while_one_leaves_is_had(void **state)
{
    struct awaited a;

    (void)state;
    is_to_end = false;
    awaited_init(&a, "answer");
    assert_false(awaited_in_time(&a));
    assert_false(awaited_answer(&a));
    assert_false(awaited_leave(&a));
}

static void test_nobody_waits_when_the_process_is_to_end(void **state)
{
    struct awaited a;

    (void)state;
    is_to_end = true;
    looks = 0;
    awaited_init(&a, "answer");
    assert_false(awaited_in_time(&a));
    assert_int_equal(looks, 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_an_answer_is_waited_for),
        cmocka_unit_test(test_who_waits_too_long_leaves_the_answer_to_itself),
        cmocka_unit_test(test_an_answer_that_comes_while_one_leaves_is_had),
        cmocka_unit_test(test_nobody_waits_when_the_process_is_to_end),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
