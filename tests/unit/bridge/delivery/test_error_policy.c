/* When an ambiguous rejection becomes a dead letter, and what halving a batch makes of it. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdio.h>

#include <cmocka.h>

#include "bridge/delivery/bisect.h"
#include "bridge/delivery/error_policy.h"

enum { ODD = 11, GOOD = 12 };    /* hashes of keys */

static enum policy_verdict reject(struct error_policy *p, struct suspicion *s, uint64_t n, bool newer_waits)
{
    return policy_judge(p, s, &(struct rejection){ .n = n, .key_hash = ODD, .before = p->accepted, .newer_waits = newer_waits });
}

/* The number of rejections until the dead letter; 0: there is none. */
static unsigned rejections_until_dead(struct error_policy *p, struct suspicion *s, uint64_t n, bool newer_waits)
{
    for (unsigned count = 1; count <= 1000; count++)
        if (reject(p, s, n, newer_waits) == POLICY_DEAD_LETTER)
            return count;
    return 0;
}

static void test_nothing_is_given_up_while_the_server_accepts_nothing(void **state)
{
    struct error_policy p = { 0 };
    struct suspicion    s = { 0 };
    (void)state;

    policy_note_accepted(&p, 1, GOOD);
    assert_int_equal(rejections_until_dead(&p, &s, 2, true), 0);
    assert_int_equal(reject(&p, &s, 2, true), POLICY_STALLED);
    assert_false(policy_is_due(&p, &s, 0));

    policy_note_accepted(&p, 3, GOOD);
    assert_true(policy_is_due(&p, &s, 0));
    assert_int_equal(rejections_until_dead(&p, &s, 2, true), 4);
}

static void test_an_outage_that_begins_within_a_batch_is_no_evidence(void **state)
{
    struct error_policy p = { 0 };
    struct suspicion    s = { 0 };
    (void)state;

    assert_int_equal(reject(&p, &s, 1, true), POLICY_RETRY);
    policy_note_accepted(&p, 2, GOOD);
    assert_int_equal(rejections_until_dead(&p, &s, 1, true), 0);
}

static void test_a_bad_key_is_drained_up_to_the_last_accepted_record(void **state)
{
    struct error_policy p = { 0 };
    struct suspicion    s[4] = { 0 };
    (void)state;

    policy_note_accepted(&p, 10, GOOD);
    assert_int_equal(rejections_until_dead(&p, &s[0], 1, false), 8);
    assert_int_equal(rejections_until_dead(&p, &s[1], 2, true), 1);
    assert_int_equal(rejections_until_dead(&p, &s[2], 11, true), 0);
    policy_note_accepted(&p, 3, ODD);
    assert_int_equal(rejections_until_dead(&p, &s[3], 4, false), 8);
}

/* A server that takes two records at a time. `link` is a letter for each: ! is refused, ? doubted, and at - it goes away. */
static enum request_result two_at_a_time(void *link, struct batch *d, struct delivery_item *const *items, size_t count)
{
    (void)snprintf(d->error, sizeof(d->error), "no");
    if (count > 2)
        return REQUEST_REFUSED;
    for (size_t i = 0; i < count; i++) {
        char kind = ((const char *)link)[items[i]->n];

        if (kind != '.')
            return kind == '!' ? REQUEST_REFUSED : kind == '?' ? REQUEST_DOUBTED : REQUEST_UNAVAILABLE;
    }
    return REQUEST_ACCEPTED;
}

static void test_halving_judges_only_what_fails_alone(void **state)
{
    /* Outcomes: + done, ! refused, ? doubted, - again, and a space where the record was not tried. */
    static const struct {
        const char *records, *keys, *outcomes;
    } cases[] = {
        { "........", "aaaaaaaa", "++++++++" },
        { ".!!....!", "aaaaaaaa", "+!!++++!" },
        { ".?......", "abababab", "+?+ + + " },
        { "..-.....", "abcdefgh", "++--    " },
    };
    (void)state;

    for (size_t c = 0; c < ARRAY_LEN(cases); c++) {
        struct delivery_item items[8];
        struct eval          e;
        struct batch         d = { .eval = &e, .items = items, .count = ARRAY_LEN(items) };
        char                 error[8], outcomes[9] = "";

        eval_begin(&e, error, sizeof(error));
        for (size_t i = 0; i < d.count; i++)
            items[i] = (struct delivery_item){ .n = i, .key = { &cases[c].keys[i], 1 } };
        assert_true(bisect_send((void *)cases[c].records, &d, two_at_a_time));
        for (size_t i = 0; i < d.count; i++)
            outcomes[i] = " -+?!"[items[i].outcome == DELIVERY_AGAIN && !items[i].why ? 0 : 1 + items[i].outcome];
        assert_string_equal(outcomes, cases[c].outcomes);
        eval_end(&e);
    }
}

int main(void)
{
    static const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_nothing_is_given_up_while_the_server_accepts_nothing),
        cmocka_unit_test(test_an_outage_that_begins_within_a_batch_is_no_evidence),
        cmocka_unit_test(test_a_bad_key_is_drained_up_to_the_last_accepted_record),
        cmocka_unit_test(test_halving_judges_only_what_fails_alone),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
