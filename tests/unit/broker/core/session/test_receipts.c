/* test_receipts.c - the set of unreleased identifiers against an array with a place for each. */
#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include "broker/core/protocol/ack_queue.h"
#include "broker/core/session/first_copy.h"
#include "broker/core/session/receipts.h"
#include "tests/unit/model.h"

#define IDS 65536u

static void assert_same(const struct receipts *r, const uint32_t *since)
{
    uint32_t count = 0;

    for (uint32_t id = 0; id < IDS; id++) {
        assert_int_equal(receipts_has(r, (uint16_t)id), since[id] != 0);
        assert_int_equal(receipts_state(r, (uint16_t)id), since[id] ? RECEIPT_HELD : RECEIPT_NONE);
        count += since[id] != 0;
    }
    assert_int_equal(r->count, count);
}

static void test_random_traffic_agrees_with_the_model(void **state)
{
    uint32_t *since = malloc(IDS * sizeof(*since));

    (void)state;
    for (uint32_t seed = 1; seed <= 40; seed++) {
        struct receipts *r = receipts_new();
        uint32_t         spread = seed % 4 == 0 ? 65535 : 20 + seed * 13;    /* few identifiers: long runs */
        uint32_t         now = 1;

        rnd_state = seed;
        memset(since, 0, IDS * sizeof(*since));
        for (int step = 0; step < 4000; step++) {
            uint16_t id = (uint16_t)(65535 - rnd(spread));

            now += rnd(8) == 0;
            if (rnd(400) == 0) {
                uint32_t before = now - min_u32(rnd(60), now - 1);
                uint32_t gone = 0;

                for (uint32_t i = 0; i < IDS; i++) {
                    if (since[i] && since[i] < before) {
                        since[i] = 0;
                        gone++;
                    }
                }
                assert_int_equal(receipts_expire(r, before), gone);
            } else if (since[id] && rnd(3)) {
                assert_true(receipts_remove(r, id));
                since[id] = 0;
            } else if (!since[id] && rnd(3)) {
                receipts_add(r, id, now);
                since[id] = now;
            } else {
                assert_int_equal(receipts_has(r, id), since[id] != 0);
                if (!since[id])
                    assert_false(receipts_remove(r, id));
            }
        }
        assert_same(r, since);
        receipts_free(r);
    }
    free(since);
}

static void test_all_identifiers_fit_and_leave(void **state)
{
    struct receipts *r = receipts_new();

    (void)state;
    for (uint32_t id = 1; id < IDS; id++)
        receipts_add(r, (uint16_t)id, id % 2);
    assert_int_equal(r->count, 65535);
    assert_int_equal(receipts_expire(r, 1), 32767);
    for (uint32_t id = 1; id < IDS; id++)
        assert_int_equal(receipts_remove(r, (uint16_t)id), id % 2);
    assert_int_equal(r->count, 0);
    receipts_free(r);
}

static void test_zero_is_no_identifier(void **state)
{
    struct receipts *r = receipts_new();

    (void)state;
    assert_false(receipts_has(r, 0));
    assert_false(receipts_remove(r, 0));
    assert_false(receipts_has(NULL, 1));
    assert_false(receipts_remove(NULL, 1));
    receipts_free(r);
    receipts_free(NULL);
}

static struct pending_ack *test_ack(uint16_t packet_id, struct pending_ack *next)
{
    struct pending_ack *a = mem_alloc(sizeof(*a));

    *a = (struct pending_ack){ .next = next, .packet_id = packet_id, .type = PACKET_PUBREC };
    return a;
}

/* Its client goes before it hears of them: the receipt learns later whether the message was stored. */
static void test_an_unanswered_receipt_learns_the_outcome(void **state)
{
    struct pending_ack *acks[5] = { 0 };
    struct ack_queue    q;
    struct receipts    *r = receipts_new();

    (void)state;
    for (uint16_t id = 4; id >= 1; id--) {
        acks[id] = test_ack(id, id < 4 ? acks[id + 1] : NULL);
        receipts_add(r, id, 1);
    }
    acks[2]->type = PACKET_PUBACK;
    acks[3]->done = true;
    q = (struct ack_queue){ .head = acks[1], .tail = acks[4], .count = 4 };
    ack_queue_doubt_receipts(&q, NULL, false);
    ack_queue_doubt_receipts(&q, r, false);
    ack_queue_abandon(&q);
    assert_int_equal(receipts_state(r, 1), RECEIPT_FORGOTTEN);
    assert_int_equal(receipts_state(r, 2), RECEIPT_HELD);
    assert_int_equal(receipts_state(r, 3), RECEIPT_HELD);
    assert_int_equal(first_copy_outcome(receipts_find(r, 1)->first_copy), FIRST_COPY_PENDING);
    ack_answer(acks[1], RC_SUCCESS);
    ack_answer(acks[2], RC_SUCCESS);
    ack_abandon(acks[4]);
    assert_int_equal(first_copy_outcome(receipts_find(r, 1)->first_copy), FIRST_COPY_STORED);
    assert_int_equal(receipts_state(r, 4), RECEIPT_FORGOTTEN);
    assert_int_equal(first_copy_outcome(receipts_find(r, 4)->first_copy), FIRST_COPY_FAILED);
    receipts_free(r);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_random_traffic_agrees_with_the_model),
        cmocka_unit_test(test_all_identifiers_fit_and_leave),
        cmocka_unit_test(test_zero_is_no_identifier),
        cmocka_unit_test(test_an_unanswered_receipt_learns_the_outcome),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
