/* test_qsbr.c - nothing is freed while somebody may read it, and everything is freed in the end. */
#include <pthread.h>
#include <sched.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>

#include <cmocka.h>

#include "broker/lib/base/mem.h"
#include "broker/lib/base/qsbr.h"

#define ALIVE 0x600dda7au
#define DEAD  0xdeadbeefu

struct thing {
    struct qsbr_item item;
    unsigned         state;
    struct thing    *defer_too;
};

static atomic_uint freed;

static void thing_free(struct qsbr_item *item)
{
    struct thing *t = CONTAINER_OF(item, struct thing, item);

    if (t->defer_too)
        qsbr_defer(&t->defer_too->item, thing_free);
    t->state = DEAD;
    free(t);
    atomic_fetch_add_explicit(&freed, 1, memory_order_relaxed);
}

static struct thing *thing_new(void)
{
    struct thing *t = mem_zalloc(sizeof(*t));

    t->state = ALIVE;
    return t;
}

static void test_a_single_thread_frees_at_its_quiescent_state(void **state)
{
    (void)state;
    atomic_store(&freed, 0);
    qsbr_register();
    qsbr_defer(&thing_new()->item, thing_free);
    qsbr_defer(&thing_new()->item, thing_free);
    assert_int_equal(atomic_load(&freed), 0);
    qsbr_quiescent();
    assert_int_equal(atomic_load(&freed), 2);
    qsbr_defer(&thing_new()->item, thing_free);
    qsbr_offline();
    assert_int_equal(atomic_load(&freed), 3);
    qsbr_unregister();
}

/* A reader that can be told to hold, pass a quiescent state, sleep or leave. */
struct puppet {
    pthread_t   thread;
    atomic_uint order;
    atomic_uint done;
};

enum order { ORDER_NONE, ORDER_QUIESCENT, ORDER_OFFLINE, ORDER_ONLINE, ORDER_DEFER, ORDER_LEAVE };

static void *puppet_run(void *arg)
{
    struct puppet *p = arg;
    unsigned       order;

    qsbr_register();
    atomic_store(&p->done, 1);
    do {
        while ((order = atomic_exchange(&p->order, ORDER_NONE)) == ORDER_NONE)
            sched_yield();
        switch (order) {
        case ORDER_QUIESCENT: qsbr_quiescent(); break;
        case ORDER_OFFLINE: qsbr_offline(); break;
        case ORDER_ONLINE: qsbr_online(); break;
        case ORDER_DEFER: qsbr_defer(&thing_new()->item, thing_free); break;
        case ORDER_LEAVE: qsbr_unregister(); break;
        default: break;
        }
        atomic_fetch_add(&p->done, 1);
    } while (order != ORDER_LEAVE);
    return NULL;
}

static void puppet_wait(struct puppet *p, unsigned n)
{
    while (atomic_load(&p->done) < n)
        sched_yield();
    atomic_store(&p->done, 0);
}

static void puppet_start(struct puppet *p)
{
    atomic_init(&p->order, ORDER_NONE);
    atomic_init(&p->done, 0);
    assert_int_equal(pthread_create(&p->thread, NULL, puppet_run, p), 0);
    puppet_wait(p, 1);
}

static void puppet_do(struct puppet *p, enum order order)
{
    atomic_store(&p->order, order);
    puppet_wait(p, 1);
}

static void test_an_online_reader_holds_up_the_free_and_a_sleeping_one_does_not(void **state)
{
    struct puppet p;

    (void)state;
    atomic_store(&freed, 0);
    qsbr_register();
    puppet_start(&p);

    qsbr_defer(&thing_new()->item, thing_free);
    for (int i = 0; i < 10; i++)
        qsbr_quiescent();
    assert_int_equal(atomic_load(&freed), 0);
    puppet_do(&p, ORDER_QUIESCENT);
    qsbr_quiescent();
    assert_int_equal(atomic_load(&freed), 1);

    puppet_do(&p, ORDER_OFFLINE);
    qsbr_defer(&thing_new()->item, thing_free);
    qsbr_quiescent();
    assert_int_equal(atomic_load(&freed), 2);

    puppet_do(&p, ORDER_ONLINE);
    qsbr_defer(&thing_new()->item, thing_free);
    qsbr_quiescent();
    assert_int_equal(atomic_load(&freed), 2);
    puppet_do(&p, ORDER_LEAVE);
    assert_int_equal(pthread_join(p.thread, NULL), 0);
    qsbr_quiescent();
    assert_int_equal(atomic_load(&freed), 3);
    qsbr_unregister();
}

static void test_what_a_leaving_thread_deferred_is_freed_by_another(void **state)
{
    struct puppet p;

    (void)state;
    atomic_store(&freed, 0);
    qsbr_register();
    puppet_start(&p);
    puppet_do(&p, ORDER_DEFER);
    puppet_do(&p, ORDER_LEAVE);    /* this thread is online, so it could not run */
    assert_int_equal(pthread_join(p.thread, NULL), 0);
    assert_int_equal(atomic_load(&freed), 0);
    qsbr_quiescent();
    assert_int_equal(atomic_load(&freed), 1);
    qsbr_unregister();
}

static void test_a_thread_without_a_slot_may_defer(void **state)
{
    (void)state;
    atomic_store(&freed, 0);
    qsbr_defer(&thing_new()->item, thing_free);
    assert_int_equal(atomic_load(&freed), 0);
    qsbr_register();
    qsbr_quiescent();
    assert_int_equal(atomic_load(&freed), 1);
    qsbr_unregister();
}

static void test_the_barrier_runs_all_that_is_left_also_of_sleeping_threads(void **state)
{
    struct puppet p;
    struct thing *chain = thing_new();

    (void)state;
    atomic_store(&freed, 0);
    qsbr_register();
    puppet_start(&p);
    puppet_do(&p, ORDER_DEFER);
    puppet_do(&p, ORDER_OFFLINE);    /* its object waits for this thread */
    assert_int_equal(atomic_load(&freed), 0);
    chain->defer_too = thing_new();
    qsbr_defer(&chain->item, thing_free);
    qsbr_barrier();
    assert_int_equal(atomic_load(&freed), 3);
    puppet_do(&p, ORDER_LEAVE);
    assert_int_equal(pthread_join(p.thread, NULL), 0);
    qsbr_unregister();
    qsbr_barrier();    /* also without being registered */
}

/* ---- stress: writers swap shared pointers, readers look at what is behind them ---- */

#define STRESS_CELLS 8
#define STRESS_TURNS 20000

static _Atomic(struct thing *) cells[STRESS_CELLS];
static atomic_uint             bad_reads;
static atomic_uint             made;

static void *stress_run(void *arg)
{
    unsigned seed = (unsigned)(uintptr_t)arg;
    bool     writes = seed % 2 == 0;
    unsigned bad = 0;

    qsbr_register();
    for (int turn = 0; turn < STRESS_TURNS; turn++) {
        for (int i = 0; i < 4; i++) {
            unsigned n = (unsigned)rand_r(&seed) % STRESS_CELLS;

            if (writes && i == 0) {
                struct thing *old = atomic_exchange_explicit(&cells[n], thing_new(), memory_order_acq_rel);

                atomic_fetch_add_explicit(&made, 1, memory_order_relaxed);
                qsbr_defer(&old->item, thing_free);
            }
            bad += atomic_load_explicit(&cells[n], memory_order_acquire)->state != ALIVE;
        }
        if (turn % 64 == 63) {
            qsbr_offline();
            sched_yield();
            qsbr_online();
        } else if (turn % 1000 == 999) {
            qsbr_unregister();
            qsbr_register();
        } else {
            qsbr_quiescent();
        }
    }
    qsbr_unregister();
    atomic_fetch_add(&bad_reads, bad);
    return NULL;
}

static void test_no_reader_sees_freed_memory_under_stress(void **state)
{
    pthread_t threads[4];

    (void)state;
    atomic_store(&freed, 0);
    atomic_store(&made, STRESS_CELLS);
    atomic_store(&bad_reads, 0);
    for (int i = 0; i < STRESS_CELLS; i++)
        atomic_store(&cells[i], thing_new());
    for (size_t i = 0; i < ARRAY_LEN(threads); i++)
        assert_int_equal(pthread_create(&threads[i], NULL, stress_run, (void *)(uintptr_t)(i + 2)), 0);
    for (size_t i = 0; i < ARRAY_LEN(threads); i++)
        assert_int_equal(pthread_join(threads[i], NULL), 0);
    qsbr_barrier();
    assert_int_equal(atomic_load(&bad_reads), 0);
    assert_int_equal(atomic_load(&freed), atomic_load(&made) - STRESS_CELLS);
    for (int i = 0; i < STRESS_CELLS; i++)
        free(atomic_load(&cells[i]));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_a_single_thread_frees_at_its_quiescent_state),
        cmocka_unit_test(test_an_online_reader_holds_up_the_free_and_a_sleeping_one_does_not),
        cmocka_unit_test(test_what_a_leaving_thread_deferred_is_freed_by_another),
        cmocka_unit_test(test_a_thread_without_a_slot_may_defer),
        cmocka_unit_test(test_the_barrier_runs_all_that_is_left_also_of_sleeping_threads),
        cmocka_unit_test(test_no_reader_sees_freed_memory_under_stress),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
