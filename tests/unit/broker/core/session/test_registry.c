/*
 * test_registry.c - who has which client id, and the line in front of it. The
 * workers do not run: what they are asked to do lies in their mailboxes.
 */
#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

#include <cmocka.h>

#include "broker/core/broker.h"
#include "broker/core/session/registry.h"
#include "broker/core/worker.h"
#include "broker/lib/base/mem.h"

static struct worker   *workers[2];
static struct broker    broker = { .workers = workers, .worker_count = 2 };
static struct registry *registry;

static int setup(void **state)
{
    (void)state;
    for (unsigned i = 0; i < broker.worker_count; i++) {
        workers[i] = mem_zalloc(sizeof(*workers[i]));
        workers[i]->broker = &broker;
        workers[i]->index = i;
        if (!mailbox_init(&workers[i]->mailbox))
            return -1;
    }
    registry = registry_new();
    return 0;
}

static int teardown(void **state)
{
    (void)state;
    registry_free(registry);
    for (unsigned i = 0; i < broker.worker_count; i++) {
        mailbox_fini(&workers[i]->mailbox);
        free(workers[i]);
    }
    return 0;
}

static struct claim *claim_for(struct view client_id, unsigned worker)
{
    struct claim *c = mem_zalloc(sizeof(*c));

    c->worker = workers[worker];
    registry_claim(registry, client_id, c);
    return c;
}

/* The claim this worker was asked to let go for, taken out of its mailbox; NULL: it was asked nothing. */
static struct claim *asked(unsigned worker)
{
    struct letter *l = atomic_exchange(&workers[worker]->mailbox.top, NULL);

    if (!l)
        return NULL;
    assert_null(l->next);
    return CONTAINER_OF(l, struct claim, letter);
}

/* The registry does not look into a session. */
static struct session *some_session(void)
{
    static char place[2];

    return (struct session *)(void *)place;
}

static void test_a_new_client_id_is_asked_of_its_claimant(void **state)
{
    struct claim *c = claim_for(VIEW("a"), 1);

    (void)state;
    assert_ptr_equal(asked(1), c);
    assert_null(asked(0));
    assert_int_equal(registry_count(registry), 1);
    assert_int_equal(registry_pending(registry), 1);
    registry_settle(registry, c, NULL);
    assert_int_equal(registry_count(registry), 0);
    assert_int_equal(registry_pending(registry), 0);
}

static void test_who_has_the_session_is_asked_next_time(void **state)
{
    struct registry_entry *e;
    struct claim          *c = claim_for(VIEW("a"), 1);

    (void)state;
    (void)asked(1);
    registry_settle(registry, c, some_session());
    c = claim_for(VIEW("a"), 0);
    assert_ptr_equal(asked(1), c);
    assert_null(asked(0));
    e = c->entry;
    assert_ptr_equal(e->session, some_session());
    registry_settle(registry, c, some_session());    /* it moved to worker 0 */
    c = claim_for(VIEW("a"), 1);
    assert_ptr_equal(asked(0), c);
    registry_settle(registry, c, some_session());
    registry_drop(registry, e);
    assert_int_equal(registry_count(registry), 0);
}

static void test_a_session_that_ends_while_it_is_claimed_leaves_the_entry_to_the_claim(void **state)
{
    struct claim *c = claim_for(VIEW("a"), 0);

    (void)state;
    (void)asked(0);
    registry_settle(registry, c, some_session());
    c = claim_for(VIEW("a"), 0);
    (void)asked(0);
    registry_drop(registry, c->entry);
    assert_null(c->entry->session);
    assert_int_equal(registry_count(registry), 1);
    registry_settle(registry, c, NULL);
    assert_int_equal(registry_count(registry), 0);
}

static void test_a_kick_claims_only_who_is_there(void **state)
{
    struct claim *kick = mem_zalloc(sizeof(*kick));
    struct claim *c;

    (void)state;
    kick->worker = workers[0];
    kick->kick_id = (struct view){ mem_strndup(VIEW("a")), 1 };
    assert_false(registry_claim_existing(registry, kick->kick_id, kick));
    assert_int_equal(registry_count(registry), 0);
    assert_int_equal(registry_pending(registry), 0);
    c = claim_for(VIEW("a"), 1);
    assert_true(registry_claim_existing(registry, kick->kick_id, kick));
    assert_ptr_equal(asked(1), c);
    registry_settle(registry, c, some_session());
    assert_ptr_equal(asked(1), kick);
    registry_settle(registry, kick, NULL);
    assert_int_equal(registry_count(registry), 0);
}

/* One at a time, in order; so many that walking the line for each would never end. */
static void test_claims_are_served_in_the_order_in_which_they_came(void **state)
{
    enum { COUNT = 200000 };
    struct claim **claims = mem_alloc(COUNT * sizeof(*claims));

    (void)state;
    for (int i = 0; i < COUNT; i++)
        claims[i] = claim_for(VIEW("popular"), i % 2);
    assert_int_equal(registry_pending(registry), COUNT);
    assert_ptr_equal(asked(0), claims[0]);
    for (int i = 0; i + 1 < COUNT; i++) {
        assert_null(asked(1 - i % 2));
        registry_settle(registry, claims[i], some_session());
        assert_ptr_equal(asked(i % 2), claims[i + 1]);    /* it has the session now */
    }
    registry_settle(registry, claims[COUNT - 1], NULL);
    assert_int_equal(registry_count(registry), 0);
    free(claims);
}

static void test_a_line_may_grow_again_after_it_was_empty(void **state)
{
    struct claim *first = claim_for(VIEW("a"), 0);
    struct claim *second = claim_for(VIEW("a"), 0);
    struct claim *third;

    (void)state;
    assert_ptr_equal(asked(0), first);
    registry_settle(registry, first, some_session());
    assert_ptr_equal(asked(0), second);
    third = claim_for(VIEW("a"), 0);
    assert_null(asked(0));
    registry_settle(registry, second, some_session());
    assert_ptr_equal(asked(0), third);
    registry_settle(registry, third, NULL);
    assert_int_equal(registry_count(registry), 0);
}

/* While the log has no quorum nobody is served, and each client tries again every few seconds. */
static void test_who_goes_leaves_the_line(void **state)
{
    struct claim *served = claim_for(VIEW("a"), 0);
    struct claim *waiting[5];

    (void)state;
    assert_ptr_equal(asked(0), served);
    for (size_t i = 0; i < ARRAY_LEN(waiting); i++)
        waiting[i] = claim_for(VIEW("a"), 0);
    assert_false(registry_withdraw(registry, served));
    assert_true(registry_withdraw(registry, waiting[2]));
    assert_true(registry_withdraw(registry, waiting[0]));
    assert_true(registry_withdraw(registry, waiting[4]));
    assert_int_equal(registry_pending(registry), 3);
    registry_settle(registry, served, some_session());
    assert_ptr_equal(asked(0), waiting[1]);
    assert_false(registry_withdraw(registry, waiting[1]));
    assert_true(registry_withdraw(registry, waiting[3]));
    waiting[0] = claim_for(VIEW("a"), 0);
    registry_settle(registry, waiting[1], some_session());
    assert_ptr_equal(asked(0), waiting[0]);
    registry_settle(registry, waiting[0], NULL);
    assert_int_equal(registry_count(registry), 0);
    assert_int_equal(registry_pending(registry), 0);
}

static void test_many_client_ids_are_told_apart(void **state)
{
    enum { COUNT = 20000 };
    struct claim **claims = mem_alloc(COUNT * sizeof(*claims));
    char           id[16];

    (void)state;
    for (int i = 0; i < COUNT; i++) {
        struct view client_id = { id, (size_t)snprintf(id, sizeof(id), "c%d", i) };

        claims[i] = claim_for(client_id, i % 2);
        assert_ptr_equal(asked(i % 2), claims[i]);    /* nobody was there before it */
        assert_true(view_eq(registry_client_id(claims[i]->entry), client_id));
    }
    assert_int_equal(registry_count(registry), COUNT);
    for (int i = 0; i < COUNT; i++)
        registry_settle(registry, claims[i], NULL);
    assert_int_equal(registry_count(registry), 0);
    free(claims);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_a_new_client_id_is_asked_of_its_claimant, setup, teardown),
        cmocka_unit_test_setup_teardown(test_who_has_the_session_is_asked_next_time, setup, teardown),
        cmocka_unit_test_setup_teardown(test_a_session_that_ends_while_it_is_claimed_leaves_the_entry_to_the_claim,
                                        setup, teardown),
        cmocka_unit_test_setup_teardown(test_a_kick_claims_only_who_is_there, setup, teardown),
        cmocka_unit_test_setup_teardown(test_claims_are_served_in_the_order_in_which_they_came, setup, teardown),
        cmocka_unit_test_setup_teardown(test_a_line_may_grow_again_after_it_was_empty, setup, teardown),
        cmocka_unit_test_setup_teardown(test_who_goes_leaves_the_line, setup, teardown),
        cmocka_unit_test_setup_teardown(test_many_client_ids_are_told_apart, setup, teardown),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
