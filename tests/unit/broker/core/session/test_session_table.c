/* test_session_table.c - places of sessions against a plain array of them. */
#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>

#include <cmocka.h>

#include "broker/core/session/session_table.h"
#include "tests/unit/model.h"

enum { SESSIONS = 5000, STEPS = 60000 };

/* Only told apart by their addresses. */
static char           beings[SESSIONS];
static int64_t        places[SESSIONS];    /* -1: not in the table */

static struct session *session(uint32_t i) { return (struct session *)(void *)&beings[i]; }

static uint32_t index_of(const struct session *s) { return (uint32_t)((const char *)s - beings); }

static void walk(const struct session_table *t, unsigned expected)
{
    static bool     seen[SESSIONS];
    struct session *s;
    uint32_t        at = 0;
    unsigned        n = 0;

    memset(seen, 0, sizeof(seen));
    while ((s = session_table_next(t, &at)) != NULL) {
        assert_false(seen[index_of(s)]);
        assert_int_equal(places[index_of(s)], at - 1);
        seen[index_of(s)] = true;
        n++;
    }
    assert_int_equal(n, expected);
    assert_int_equal(t->count, expected);
}

static void test_a_session_keeps_its_place_and_is_met_once(void **state)
{
    struct session_table t;
    unsigned             count = 0;

    (void)state;
    rnd_state = 7;
    session_table_init(&t);
    for (unsigned i = 0; i < SESSIONS; i++)
        places[i] = -1;
    for (unsigned step = 0; step < STEPS; step++) {
        uint32_t i = rnd(SESSIONS);
        bool     filling = step / 20000 != 1;    /* grows, shrinks, grows */

        if (places[i] < 0 && (filling || rnd(4) == 0)) {
            places[i] = session_table_add(&t, session(i));
            count++;
        } else if (places[i] >= 0 && (!filling || rnd(4) == 0)) {
            session_table_remove(&t, (uint32_t)places[i]);
            places[i] = -1;
            count--;
        }
        if (step % 10000 == 0)
            walk(&t, count);
    }
    walk(&t, count);
    for (unsigned i = 0; i < SESSIONS; i++) {
        if (places[i] >= 0)
            session_table_remove(&t, (uint32_t)places[i]);
        places[i] = -1;
    }
    walk(&t, 0);
    session_table_fini(&t);
}

static void test_skipping_is_as_good_as_walking(void **state)
{
    struct session_table t;

    (void)state;
    rnd_state = 11;
    session_table_init(&t);
    for (uint32_t i = 0; i < SESSIONS; i++)
        places[i] = session_table_add(&t, session(i));
    for (uint32_t i = 0; i < SESSIONS; i++) {
        if (rnd(3) == 0 || (i >= 1024 && i < 2048))    /* a whole chunk goes */
            session_table_remove(&t, (uint32_t)places[i]);
    }
    for (uint32_t n = 0; n < t.count + 2; n += 97) {
        uint32_t walked = 0;
        uint32_t skipped = 0;
        uint32_t k = 0;

        while (k < n && session_table_next(&t, &walked))
            k++;
        assert_int_equal(session_table_skip(&t, &skipped, n), k);
        assert_ptr_equal(session_table_next(&t, &skipped), session_table_next(&t, &walked));
    }
    session_table_fini(&t);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_a_session_keeps_its_place_and_is_met_once),
        cmocka_unit_test(test_skipping_is_as_good_as_walking),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
