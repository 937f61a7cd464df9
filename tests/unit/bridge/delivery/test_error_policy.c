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
    assert_int_equal(rejections_until_dead(&p, &s[0], 1, false), 24);
    assert_int_equal(rejections_until_dead(&p, &s[1], 2, true), 1);
    assert_int_equal(rejections_until_dead(&p, &s[2], 11, true), 0);
    policy_note_accepted(&p, 3, ODD);
    assert_int_equal(rejections_until_dead(&p, &s[3], 4, false), 24);
}

static void test_acceptances_of_other_records_shorten_the_retries(void **state)
{
    struct error_policy p = { 0 };
    struct suspicion    s = { 0 };
    unsigned            rejections = 1;
    (void)state;

    for (uint64_t n = 2; reject(&p, &s, 1, true) != POLICY_DEAD_LETTER; rejections++)
        for (unsigned i = 0; i < 10; i++)
            policy_note_accepted(&p, n++, GOOD);
    assert_int_equal(rejections, 8);
}

/* Fifty keys send in turn to a server that fails `percent` of all requests. Every record of the key `bad_key` fails. Returns
 * the number of dead letters, all of which must be of that key. */
static unsigned send_to_unreliable_server(struct error_policy *p, unsigned percent, unsigned bad_key,
                                          struct suspicion *s)
{
    enum { KEYS = 50, ROUNDS = 4000 };
    uint64_t random = percent, n = KEYS, numbers[KEYS];
    unsigned dead_letters = 0;

    for (unsigned key = 0; key < KEYS; key++)
        numbers[key] = key;
    for (uint64_t now_ms = 0; now_ms < 100 * ROUNDS; now_ms += 100) {
        struct acceptance before = p->accepted;

        for (unsigned key = 0; key < KEYS; key++) {
            struct rejection r = { .n = numbers[key], .key_hash = key + 1, .before = before, .newer_waits = true, .now_ms = now_ms };

            random = random * 6364136223846793005u + 1442695040888963407u;
            if (key != bad_key && (random >> 33) % 100 >= percent) {
                if (s[key].rejections > 0)
                    policy_note_recovered(p, &s[key], now_ms);
                policy_note_accepted(p, r.n, r.key_hash);
            } else if (policy_judge(p, &s[key], &r) == POLICY_DEAD_LETTER) {
                assert_int_equal(key, bad_key);
                dead_letters++;
            } else {
                continue;
            }
            s[key] = (struct suspicion){ 0 };
            numbers[key] = n++;
        }
    }
    return dead_letters;
}

static void test_a_server_that_fails_at_random_costs_only_bad_records(void **state)
{
    static const unsigned percents[] = { 1, 10, 50, 75, 90 };
    (void)state;

    for (size_t i = 0; i < ARRAY_LEN(percents); i++) {
        struct error_policy p = { 0 };
        struct suspicion    s[50] = { 0 };

        assert_true(send_to_unreliable_server(&p, percents[i], 7, s) > 0);
    }
}

static void test_an_unreliable_server_that_fails_completely_stalls_the_action(void **state)
{
    struct error_policy p = { 0 };
    struct suspicion    s[50] = { 0 };
    struct rejection    r = { .n = 1, .key_hash = 1, .now_ms = 400000 };
    enum policy_verdict verdict = POLICY_RETRY;
    (void)state;

    assert_int_equal(send_to_unreliable_server(&p, 50, UINT32_MAX, s), 0);
    r.before = p.accepted;
    for (unsigned i = 0; i < 10000; i++, r.now_ms += 2000) {
        verdict = policy_judge(&p, &s[0], &r);
        assert_int_not_equal(verdict, POLICY_DEAD_LETTER);
    }
    assert_int_equal(verdict, POLICY_STALLED);

    r.window_is_full = true;    /* nothing else can be tried any more */
    for (unsigned i = 0; i < 10000 && verdict != POLICY_DEAD_LETTER; i++)
        verdict = policy_judge(&p, &s[0], &r);
    assert_int_equal(verdict, POLICY_DEAD_LETTER);
}

/* The record's own key waits behind it, so the server accepts another record only when the action stalls and probes. */
static void test_an_unreliable_server_delays_a_dead_letter_by_seconds_and_one_more_acceptance(void **state)
{
    static const uint32_t longest_runs[] = { 0, 4, 100 };
    (void)state;

    for (size_t i = 0; i < ARRAY_LEN(longest_runs); i++) {
        struct error_policy p = { 0 };
        struct suspicion    s = { 0 }, recovered = { .rejections = longest_runs[i], ._strikes = longest_runs[i] };
        struct rejection    r = { .n = 1, .key_hash = ODD, .newer_waits = true };
        enum policy_verdict verdict;

        policy_note_recovered(&p, &recovered, 0);
        while ((verdict = policy_judge(&p, &s, &r)) != POLICY_DEAD_LETTER) {
            if (verdict == POLICY_STALLED)
                policy_note_accepted(&p, 2 + p.accepted.count, ODD);
            else
                r.now_ms = s.due_ms;
            r.before = p.accepted;
        }
        assert_int_equal(p.accepted.count, 2);
        assert_in_range(r.now_ms, 0, longest_runs[i] <= 4 ? 7500 : 10000);
    }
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
        cmocka_unit_test(test_acceptances_of_other_records_shorten_the_retries),
        cmocka_unit_test(test_a_server_that_fails_at_random_costs_only_bad_records),
        cmocka_unit_test(test_an_unreliable_server_that_fails_completely_stalls_the_action),
        cmocka_unit_test(test_an_unreliable_server_delays_a_dead_letter_by_seconds_and_one_more_acceptance),
        cmocka_unit_test(test_halving_judges_only_what_fails_alone),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
