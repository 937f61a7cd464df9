/* test_retained_asked.c - what sessions asked for, beside a plain array. */
#include "broker/feature/retainer/retained_asked.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

#include <cmocka.h>

#include "tests/unit/model.h"

enum { SESSIONS = 5, FILTERS = 7 };

static struct asked all[SESSIONS][FILTERS];
static char         filters[FILTERS][8];

static const struct session *session_at(unsigned s)
{
    return (const struct session *)(const void *)&all[s];    /* only its address is looked at */
}

static void count(struct asked *a, void *counted)
{
    assert_non_null(a->asker);
    ++*(unsigned *)counted;
}

static void check(const struct table *askers)
{
    for (unsigned s = 0; s < SESSIONS; s++) {
        unsigned there = 0, counted = 0;

        for (unsigned f = 0; f < FILTERS; f++) {
            assert_ptr_equal(asked_find(askers, session_at(s), view_of(filters[f])),
                             all[s][f].asker ? &all[s][f] : NULL);
            there += all[s][f].asker != NULL;
        }
        asked_each(askers, session_at(s), count, &counted);
        assert_int_equal(counted, there);
        assert_int_equal(asked_first(askers, session_at(s)) != NULL, there > 0);
    }
}

static void test_each_session_has_what_it_asked_for(void **state)
{
    struct table askers = { 0 };
    (void)state;

    for (unsigned f = 0; f < FILTERS; f++)
        (void)snprintf(filters[f], sizeof(filters[f]), "f/%u", f);
    rnd_state = 3;
    for (unsigned turn = 0; turn < 2000; turn++) {
        unsigned      s = rnd(SESSIONS), f = rnd(FILTERS);
        struct asked *a = &all[s][f];

        if (a->asker)
            asked_remove(a);
        else
            asked_add(&askers, a, session_at(s), view_of(filters[f]));
        check(&askers);
    }
    for (unsigned i = 0; i < SESSIONS * FILTERS; i++)
        asked_remove(&all[i / FILTERS][i % FILTERS]);    /* some have gone */
    assert_int_equal(askers.count, 0);
}

static void leave(struct asked *a, void *arg)
{
    (void)arg;
    asked_remove(a);
}

static void test_all_of_a_session_may_go_at_once(void **state)
{
    struct table askers = { 0 };
    struct asked some[3] = { 0 };
    (void)state;

    for (size_t i = 0; i < ARRAY_LEN(some); i++)
        asked_add(&askers, &some[i], session_at(0), VIEW("a"));
    asked_each(&askers, session_at(0), leave, NULL);
    assert_null(asked_first(&askers, session_at(0)));
    assert_int_equal(askers.count, 0);    /* and nothing is owned */
    asked_remove(&some[0]);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_each_session_has_what_it_asked_for),
        cmocka_unit_test(test_all_of_a_session_may_go_at_once),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
