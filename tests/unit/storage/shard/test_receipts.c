/* test_receipts.c - QoS 2 from publishers with durable sessions: once between PUBLISH and PUBCOMP. */
#include "tests/unit/storage/shard/topic_fixture.h"

static const struct producer node_a = { .site = 1, .incarnation = 1, .lane = 0 };
static const struct producer node_b = { .site = 2, .incarnation = 1, .lane = 0 };

static const uint64_t sid = (uint64_t)5 << 48 | 1234;

static struct pub_item qos2(uint32_t epoch, uint16_t packet_id, const char *payload)
{
    struct pub_item item = { .flags = PUB_RECEIPT, .sid = sid, .epoch = epoch, .packet_id = packet_id };

    item.message = text_message("a", payload);
    item.message.flags = 2;
    return item;
}

static int take(struct bench *b, struct producer p, uint64_t number, uint32_t epoch, uint16_t packet_id,
                const char *payload)
{
    struct pub_item item = qos2(epoch, packet_id, payload);

    return publish_item(b, p, number, &item);
}

static void release(struct bench *b, uint32_t epoch, uint16_t packet_id, enum status status, uint64_t found)
{
    rrel_put(&b->command, &(struct rrel){ sid, epoch, packet_id });
    bench_apply(b);
    assert_int_equal(b->answer.status, status);
    assert_int_equal(b->answer.value, found);
}

/* H4: the session has moved to node B and has completed the exchange there, when node A's copy arrives at last. */
static void q2in_late_copy_of_fenced_node_dropped_s(void **state)
{
    struct bench *b = bench_new(NULL, NULL);
    uint64_t      fid = add_interest(b, "a", 1, NULL);
    (void)state;

    assert_int_equal(take(b, node_b, 1, 2, 7, "once"), PUB_STORED);
    assert_int_equal(take(b, node_a, 1, 1, 7, "once"), PUB_FENCED);
    release(b, 2, 7, ST_OK, 1);
    assert_int_equal(take(b, node_a, 2, 1, 7, "once"), PUB_FENCED);    /* also when its receipt has gone */
    release(b, 1, 7, ST_DENIED, 0);
    bench_checkpoint(b);
    bench_crash(b);
    assert_int_equal(take(b, node_a, 3, 1, 8, "twice"), PUB_FENCED);
    assert_string_equal(list_filter(b, fid), "1:once");
    bench_free(b);
}

static int take_qos1(struct bench *b, struct producer p, uint64_t number, uint32_t epoch, enum pub_fence fence,
                     const char *payload)
{
    struct pub_item item = { .fence = (uint8_t)fence, .sid = sid, .epoch = epoch, .message = text_message("a", payload) };

    return publish_item(b, p, number, &item);
}

static void test_a_late_qos1_copy_is_dropped_once_the_new_owner_has_raised_the_fence(void **state)
{
    struct bench *b = bench_new(NULL, NULL);
    uint64_t      fid = add_interest(b, "a", 1, NULL);
    (void)state;

    assert_int_equal(take_qos1(b, node_b, 1, 2, FENCE_CHECK, "new"), PUB_STORED);
    assert_int_equal(take_qos1(b, node_a, 1, 1, FENCE_CHECK, "unfenced"), PUB_STORED);
    assert_int_equal(take_qos1(b, node_b, 2, 2, FENCE_RAISE, "resent"), PUB_STORED);
    bench_checkpoint(b);
    bench_crash(b);
    assert_int_equal(take_qos1(b, node_a, 2, 1, FENCE_RAISE, "late"), PUB_FENCED);
    (void)take_qos1(b, node_a, 2, 1, FENCE_RAISE, "late");    /* the batch is repeated */
    assert_int_equal(b->answer.value, PUB_ALREADY);
    assert_int_equal(buffer_view(b->answer.more).p[0], PUB_FENCED);
    assert_int_equal(take_qos1(b, node_a, 3, 3, FENCE_CHECK, "next"), PUB_STORED);
    assert_string_equal(list_filter(b, fid), "1:new 2:unfenced 3:resent 4:next");
    bench_free(b);
}

static void test_a_receipt_drops_the_same_identifier_until_it_is_released(void **state)
{
    struct bench *b = bench_new(NULL, NULL);
    uint64_t      fid = add_interest(b, "a", 1, NULL);
    (void)state;

    assert_int_equal(take(b, node_a, 1, 1, 7, "one"), PUB_STORED);
    assert_int_equal(take(b, node_a, 2, 1, 7, "one"), PUB_DUPLICATE);
    assert_int_equal(take(b, node_b, 1, 2, 7, "one"), PUB_DUPLICATE);    /* after a takeover, too */
    assert_int_equal(take(b, node_a, 3, 1, 9, "x"), PUB_FENCED);         /* and that copy has fenced the old owner */
    release(b, 2, 7, ST_OK, 1);
    release(b, 2, 7, ST_OK, 0);                                          /* a PUBREL sent again */
    assert_int_equal(take(b, node_b, 2, 2, 7, "two"), PUB_STORED);       /* the identifier in use again */
    assert_string_equal(list_filter(b, fid), "1:one 2:two");
    bench_free(b);
}

static void test_a_release_raises_the_epoch(void **state)
{
    struct bench *b = bench_new(NULL, NULL);
    (void)state;

    (void)add_interest(b, "a", 1, NULL);
    assert_int_equal(take(b, node_a, 1, 1, 7, "one"), PUB_STORED);
    release(b, 3, 8, ST_OK, 0);
    assert_int_equal(take(b, node_a, 2, 2, 9, "x"), PUB_FENCED);
    release(b, 3, 7, ST_OK, 1);
    bench_free(b);
}

/* T was decided: the receipt is kept, the message goes to transient subscribers alone. */
static void q2in_transient_match_receipt_kept_b(void **state)
{
    struct bench   *b = bench_new(NULL, NULL);
    uint64_t        fid = add_interest(b, "a", 1, NULL);
    struct pub_item item = qos2(1, 7, "x");
    (void)state;

    item.flags |= PUB_RECEIPT_ONLY;
    assert_int_equal(publish_item(b, node_a, 1, &item), PUB_NOBODY);
    assert_int_equal(publish_item(b, node_a, 2, &item), PUB_DUPLICATE);
    assert_string_equal(list_filter(b, fid), "");
    release(b, 1, 7, ST_OK, 1);
    bench_free(b);
}

static void test_many_identifiers_are_kept_apart(void **state)
{
    static bool   there[300];
    struct bench *b = bench_new(NULL, NULL);
    uint32_t      random = 1;
    uint64_t      number = 0;
    (void)state;

    (void)add_interest(b, "a", 1, NULL);
    for (int step = 0; step < 3000; step++) {
        uint16_t id;

        random = random * 1664525u + 1013904223u;
        id = (uint16_t)(random >> 16) % ARRAY_LEN(there);
        if (random >> 10 & 1) {
            assert_int_equal(take(b, node_a, ++number, 1, id, "x"), there[id] ? PUB_DUPLICATE : PUB_STORED);
            there[id] = true;
        } else {
            release(b, 1, id, ST_OK, there[id]);
            there[id] = false;
        }
    }
    bench_free(b);
}

static void test_rdrop_forgets_a_session(void **state)
{
    struct bench *b = bench_new(NULL, NULL);
    (void)state;

    (void)add_interest(b, "a", 1, NULL);
    assert_int_equal(take(b, node_a, 1, 2, 7, "one"), PUB_STORED);
    rdrop_put(&b->command, sid);
    bench_apply(b);
    release(b, 2, 7, ST_OK, 0);
    assert_int_equal(take(b, node_a, 2, 1, 7, "two"), PUB_STORED);
    bench_free(b);
}

/* A node that was cut off publishes the will after the others have done so and ended the session. */
static void test_the_receipt_of_a_will_outlives_its_session(void **state)
{
    struct bench *b = bench_new(NULL, NULL);
    (void)state;

    (void)add_interest(b, "a", 1, NULL);
    assert_int_equal(take(b, node_b, 1, 2, 7, "one"), PUB_STORED);
    assert_int_equal(take(b, node_b, 2, 2, 0, "will"), PUB_STORED);
    rdrop_but_will_put(&b->command, sid);
    bench_apply(b);
    release(b, 2, 7, ST_OK, 0);
    assert_int_equal(take(b, node_a, 1, 2, 0, "will"), PUB_DUPLICATE);
    bench_free(b);
}

static void tick(struct bench *b, uint64_t minutes)
{
    b->time_ms += minutes * 60 * 1000;
    clock_put(&b->command);
    bench_apply(b);
}

/* The fence outlives every possible late copy; identifiers wait for their PUBREL however long. */
static void test_an_empty_row_goes_when_an_hour_has_passed(void **state)
{
    struct bench *b = bench_new(NULL, NULL);
    (void)state;

    (void)add_interest(b, "a", 1, NULL);
    assert_int_equal(take(b, node_b, 1, 2, 7, "one"), PUB_STORED);
    for (int i = 0; i < 200; i++)
        tick(b, 1);
    assert_int_equal(take(b, node_b, 2, 2, 7, "one"), PUB_DUPLICATE);
    release(b, 2, 7, ST_OK, 1);
    for (int i = 0; i < 59; i++)
        tick(b, 1);
    assert_int_equal(take(b, node_a, 1, 1, 7, "old"), PUB_FENCED);
    for (int i = 0; i < 62; i++)
        tick(b, 1);
    assert_int_equal(take(b, node_a, 1, 1, 7, "new"), PUB_STORED);    /* nothing is left of it */
    release(b, 1, 7, ST_OK, 1);
    tick(b, 600);    /* also when the clock leaps over its minute */
    assert_int_equal(take(b, node_a, 1, 0, 7, "newer"), PUB_STORED);
    bench_free(b);
}

/* The nonce of the ID that the publisher's node is told; 0: none. */
static uint64_t identify(struct bench *b, struct producer p, uint64_t number, uint32_t epoch, uint16_t packet_id,
                         uint64_t nonce)
{
    struct pub_item item = qos2(epoch, packet_id, "same");

    item.id = (struct message_id){ 1000 + nonce, nonce };
    pub_begin(&b->command, p, number);
    pub_add(&b->command, &item);
    bench_apply(b);
    pub_id_told(buffer_view(b->answer.more), 1, 0, &item.id);
    assert_int_equal(item.id.time_ms, item.id.nonce ? 1000 + item.id.nonce : 0);
    return item.id.nonce;
}

static void test_a_receipt_keeps_the_first_message_id_until_it_is_released(void **state)
{
    struct bench *b = bench_new(NULL, NULL);
    (void)state;

    assert_int_equal(identify(b, node_a, 1, 1, 7, 1), 1);
    assert_int_equal(identify(b, node_a, 2, 1, 3, 2), 2);
    bench_checkpoint(b);
    bench_crash(b);
    assert_int_equal(identify(b, node_b, 1, 2, 7, 3), 1);
    assert_int_equal(identify(b, node_b, 1, 2, 7, 3), 1);    /* a repeated batch */
    release(b, 2, 7, ST_OK, 1);
    assert_int_equal(identify(b, node_b, 2, 2, 7, 4), 4);
    assert_int_equal(identify(b, node_a, 1, 1, 7, 1), 0);    /* never the ID of the later message */
    assert_int_equal(identify(b, node_b, 3, 2, 3, 5), 2);
    assert_int_equal(take(b, node_b, 4, 2, 9, "same"), PUB_NOBODY);    /* a receipt without an ID takes the next */
    assert_int_equal(identify(b, node_b, 5, 2, 9, 6), 6);
    assert_int_equal(identify(b, node_b, 6, 2, 9, 7), 6);
    bench_free(b);
}

static void test_a_list_of_receipts_fences_copies_that_are_on_their_way(void **state)
{
    struct bench *b = bench_new(NULL, NULL);
    (void)state;

    rlist_put(&b->command, sid, 2);
    bench_apply(b);
    assert_int_equal(buffer_len(b->answer.more), 0);
    assert_int_equal(take(b, node_a, 1, 1, 7, "late"), PUB_FENCED);
    assert_int_equal(take(b, node_b, 1, 2, 7, "new"), PUB_NOBODY);
    rlist_put(&b->command, sid, 3);
    bench_apply(b);
    assert_true(view_eq(buffer_view(b->answer.more), (struct view){ "\7", 2 }));
    rlist_put(&b->command, sid, 2);
    bench_apply(b);
    assert_int_equal(b->answer.status, ST_DENIED);
    bench_free(b);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(q2in_late_copy_of_fenced_node_dropped_s),
        cmocka_unit_test(test_a_late_qos1_copy_is_dropped_once_the_new_owner_has_raised_the_fence),
        cmocka_unit_test(test_a_receipt_drops_the_same_identifier_until_it_is_released),
        cmocka_unit_test(test_a_receipt_keeps_the_first_message_id_until_it_is_released),
        cmocka_unit_test(test_a_list_of_receipts_fences_copies_that_are_on_their_way),
        cmocka_unit_test(test_a_release_raises_the_epoch),
        cmocka_unit_test(q2in_transient_match_receipt_kept_b),
        cmocka_unit_test(test_many_identifiers_are_kept_apart),
        cmocka_unit_test(test_rdrop_forgets_a_session),
        cmocka_unit_test(test_the_receipt_of_a_will_outlives_its_session),
        cmocka_unit_test(test_an_empty_row_goes_when_an_hour_has_passed),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
