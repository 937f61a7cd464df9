/* test_timer.c - the wheel: never early, never forgotten, whatever handlers do. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include "broker/lib/base/timer.h"

enum { KIND_NOTE, KIND_AGAIN, KIND_STOP_OTHER };

struct clockwork {
    struct wheel wheel;
    struct timer timers[1000];
    uint32_t     fired_at[1000];
    unsigned     fired;
    uint32_t     again_s;
};

static struct clockwork cw;

static size_t index_of(const struct timer *t)
{
    return (size_t)(t - cw.timers);
}

static void note(struct timer *t, void *owner)
{
    assert_ptr_equal(owner, &cw);
    assert_false(timer_running(t));
    cw.fired_at[index_of(t)] = cw.wheel.now_s;
    cw.fired++;
}

static void again(struct timer *t, void *owner)
{
    note(t, owner);
    timer_start(&cw.wheel, t, cw.wheel.now_s + cw.again_s);
}

/* Stops the timer after itself and the one before, which may be due in the same turn. */
static void stop_others(struct timer *t, void *owner)
{
    note(t, owner);
    timer_stop(&cw.wheel, t + 1);
    timer_stop(&cw.wheel, t - 1);
}

static int setup(void **state)
{
    (void)state;
    memset(&cw, 0, sizeof(cw));
    wheel_init(&cw.wheel, 1000);
    wheel_handle(&cw.wheel, KIND_NOTE, note);
    wheel_handle(&cw.wheel, KIND_AGAIN, again);
    wheel_handle(&cw.wheel, KIND_STOP_OTHER, stop_others);
    for (size_t i = 0; i < ARRAY_LEN(cw.timers); i++)
        timer_init(&cw.timers[i], KIND_NOTE);
    return 0;
}

static void test_a_timer_fires_in_its_second_near_or_far(void **state)
{
    static const uint32_t after[] = { 1, 2, 511, 512, 513, 1024, 5000, 100000 };

    (void)state;
    for (size_t i = 0; i < ARRAY_LEN(after); i++)
        timer_start(&cw.wheel, &cw.timers[i], 1000 + after[i]);
    assert_int_equal(cw.wheel.started, ARRAY_LEN(after));
    for (uint32_t now = 1001; now <= 101000; now++)
        wheel_advance(&cw.wheel, now, &cw);
    for (size_t i = 0; i < ARRAY_LEN(after); i++)
        assert_int_equal(cw.fired_at[i], 1000 + after[i]);
    assert_int_equal(cw.wheel.started, 0);
}

static void test_a_deadline_in_the_past_fires_in_the_next_second(void **state)
{
    (void)state;
    timer_start(&cw.wheel, &cw.timers[0], 10);
    timer_start(&cw.wheel, &cw.timers[1], 1000);
    wheel_advance(&cw.wheel, 1000, &cw);
    assert_int_equal(cw.fired, 0);
    wheel_advance(&cw.wheel, 1001, &cw);
    assert_int_equal(cw.fired, 2);
}

static void test_a_moved_timer_fires_once_at_its_new_time(void **state)
{
    (void)state;
    timer_start(&cw.wheel, &cw.timers[0], 1005);
    timer_start(&cw.wheel, &cw.timers[0], 1010);
    assert_int_equal(cw.wheel.started, 1);
    wheel_advance(&cw.wheel, 1009, &cw);
    assert_int_equal(cw.fired, 0);
    wheel_advance(&cw.wheel, 1010, &cw);
    assert_int_equal(cw.fired, 1);
    timer_start(&cw.wheel, &cw.timers[0], 1020);
    timer_start(&cw.wheel, &cw.timers[0], 1012);    /* earlier, too */
    wheel_advance(&cw.wheel, 1012, &cw);
    assert_int_equal(cw.fired, 2);
}

static void test_a_stopped_timer_never_fires(void **state)
{
    (void)state;
    timer_start(&cw.wheel, &cw.timers[0], 1005);
    timer_stop(&cw.wheel, &cw.timers[0]);
    timer_stop(&cw.wheel, &cw.timers[0]);
    wheel_advance(&cw.wheel, 2000, &cw);
    assert_int_equal(cw.fired, 0);
    assert_int_equal(cw.wheel.started, 0);
}

static void test_nothing_is_forgotten_in_a_long_sleep(void **state)
{
    (void)state;
    for (uint32_t i = 0; i < ARRAY_LEN(cw.timers); i++)
        timer_start(&cw.wheel, &cw.timers[i], 1001 + i * 7);
    wheel_advance(&cw.wheel, 4500, &cw);    /* at one go */
    for (uint32_t i = 0; i < ARRAY_LEN(cw.timers); i++)
        assert_int_equal(cw.fired_at[i] != 0, 1001 + i * 7 <= 4500);
    wheel_advance(&cw.wheel, 9000, &cw);
    assert_int_equal(cw.fired, ARRAY_LEN(cw.timers));
    assert_int_equal(cw.wheel.started, 0);
}

static void test_a_handler_may_start_its_timer_again(void **state)
{
    (void)state;
    cw.again_s = 512;    /* into the slot being visited */
    timer_init(&cw.timers[0], KIND_AGAIN);
    timer_start(&cw.wheel, &cw.timers[0], 1001);
    for (uint32_t now = 1001; now <= 1001 + 5 * 512; now++)
        wheel_advance(&cw.wheel, now, &cw);
    assert_int_equal(cw.fired, 6);

    cw.again_s = 0;    /* "at once" means the next second, not for ever in this one */
    cw.fired = 0;
    timer_start(&cw.wheel, &cw.timers[0], cw.wheel.now_s + 1);
    wheel_advance(&cw.wheel, cw.wheel.now_s + 3, &cw);
    assert_int_equal(cw.fired, 3);
}

static void test_a_handler_may_stop_timers_due_in_the_same_second(void **state)
{
    (void)state;
    timer_init(&cw.timers[1], KIND_STOP_OTHER);
    timer_start(&cw.wheel, &cw.timers[1], 1001);
    timer_start(&cw.wheel, &cw.timers[0], 1001);
    timer_start(&cw.wheel, &cw.timers[2], 1001);
    wheel_advance(&cw.wheel, 1001, &cw);
    assert_int_equal(cw.fired, 1);
    assert_int_equal(cw.wheel.started, 0);
}

static void test_random_starts_and_stops_agree_with_a_table(void **state)
{
    uint32_t deadline[ARRAY_LEN(cw.timers)] = { 0 };    /* 0: not running */
    unsigned seed = 9;

    (void)state;
    for (uint32_t now = 1001; now < 6000; now++) {
        for (unsigned k = 0; k < 5; k++) {
            size_t i = (size_t)rand_r(&seed) % ARRAY_LEN(cw.timers);

            if (rand_r(&seed) % 4) {
                deadline[i] = now + (uint32_t)rand_r(&seed) % 1500;
                timer_start(&cw.wheel, &cw.timers[i], deadline[i]);
            } else {
                deadline[i] = 0;
                timer_stop(&cw.wheel, &cw.timers[i]);
            }
        }
        wheel_advance(&cw.wheel, now, &cw);
        for (size_t i = 0; i < ARRAY_LEN(cw.timers); i++) {
            bool due = deadline[i] && deadline[i] <= now;

            if (due) {
                assert_int_equal(cw.fired_at[i], now);
                deadline[i] = 0;
            }
            assert_int_equal(timer_running(&cw.timers[i]), deadline[i] != 0);
        }
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup(test_a_timer_fires_in_its_second_near_or_far, setup),
        cmocka_unit_test_setup(test_a_deadline_in_the_past_fires_in_the_next_second, setup),
        cmocka_unit_test_setup(test_a_moved_timer_fires_once_at_its_new_time, setup),
        cmocka_unit_test_setup(test_a_stopped_timer_never_fires, setup),
        cmocka_unit_test_setup(test_nothing_is_forgotten_in_a_long_sleep, setup),
        cmocka_unit_test_setup(test_a_handler_may_start_its_timer_again, setup),
        cmocka_unit_test_setup(test_a_handler_may_stop_timers_due_in_the_same_second, setup),
        cmocka_unit_test_setup(test_random_starts_and_stops_agree_with_a_table, setup),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
