/* What a peer can make the receiver hold. tests/sim/federation has the peers that keep to the protocol. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>

#include <cmocka.h>

#include "bridge/federation/protocol/link.h"

static struct {
    unsigned            receipts;
    struct lane_receipt newest;
} committed;

static void send_nothing(struct fed_link *l, struct view frame)
{
    (void)l, (void)frame;
}

static void ignore_frame(struct fed_link *l, const struct fed_frame *f)
{
    (void)l, (void)f;
}

static void ignore_start(struct fed_link *l, const struct lanes_inbound *before)
{
    (void)l, (void)before;
}

static void read_nothing(struct fed_link *l)
{
    (void)l;
}

static void count_receipts(struct fed_link *l, const struct lanes_progress *progress)
{
    (void)l;
    committed.receipts = 0;
    for (struct cursor c = cursor_of(progress->receipts); lane_receipt_next(&c, &committed.newest);)
        committed.receipts++;
}

static enum fed_delivery deliver(struct fed_link *l, enum lane lane, uint64_t seq, const struct lane_record *r,
                                 uint64_t left_ms)
{
    (void)l, (void)lane, (void)seq, (void)r, (void)left_ms;
    return FED_DELIVERED;
}

static bool store_nothing(struct fed_link *l, uint64_t slice)
{
    (void)l, (void)slice;
    return false;
}

static void receive(struct fed_link *l, struct fed_frame f)
{
    struct buffer bytes = { 0 };

    fed_frame_put(&bytes, &f);
    fed_link_input(l, buffer_view(&bytes));
    buffer_fini(&bytes);
}

static void test_a_commit_has_only_the_newest_receipts(void **state)
{
    enum { TIMELINES = 5000 };
    static const struct fed_link_ops ops = { .send = send_nothing,
                                             .received = ignore_frame,
                                             .started = ignore_start,
                                             .read_history = read_nothing,
                                             .commit = count_receipts,
                                             .deliver = deliver,
                                             .seal = store_nothing };
    const struct fed_hello hello = {
                  .broker_id = 1, .incarnation = 7, .heartbeat_ms = 1000, .capabilities = FED_CAN_NEGOTIATE | FED_CAN_TIMELINES
    };
    struct fed_codec codec = { NULL, NULL };
    struct buffer    record = { 0 };
    struct fed_link  l;

    (void)state;
    fed_link_init(&l, &ops, &codec, &(struct fed_link_settings){ .max_rate = FED_NEVER }, (struct fed_time){ 1, 1 });
    fed_link_open(&l, &(struct lanes_state){ .incarnation = 1, .owner = 1, .extension.is_used = true }, hello);
    receive(&l, (struct fed_frame){ .type = FED_HELLO, .hello = hello });
    lane_record_put(&record, &(struct lane_record){ .topic = VIEW("t"), .time_ms = 1 });
    for (uint64_t seq = 1; seq <= TIMELINES; seq++) {
        receive(&l, (struct fed_frame){ .type = FED_TIMELINE, .of_lane = { LANE_NORMAL, seq } });
        receive(&l, (struct fed_frame){ .type = FED_BATCH,
                                        .batch = { .lane = LANE_NORMAL,
                                                   .first = seq,
                                                   .raw_len = (uint32_t)buffer_len(&record),
                                                   .data = buffer_view(&record) } });
        assert_false(fed_link_deliver(&l, 1));
    }
    (void)fed_link_run(&l);
    assert_int_equal(l.phase, FED_LINK_RUNNING);
    assert_int_equal(committed.receipts, LANES * LANE_TIMELINES_MAX);
    assert_int_equal(committed.newest.timeline, TIMELINES - 1);
    assert_int_equal(committed.newest.last, TIMELINES - 1);
    buffer_fini(&record);
    fed_link_fini(&l);
    fed_codec_fini(&codec);
}

static void test_a_mark_is_the_same_for_a_peer_that_gets_no_default_expiry(UNUSED void **state)
{
    struct lane_record r = { .qos = 1, .time_ms = 1000, .deadline_ms = 2000, .topic = VIEW("t") }, plain, flagged;
    struct buffer      both = { 0 };
    struct cursor      c;

    lane_record_put(&both, &r);
    r.has_default_expiry = true;
    lane_record_put(&both, &r);
    c = cursor_of(buffer_view(&both));
    assert_true(lane_record_next(&c, &plain));
    assert_true(lane_record_next(&c, &flagged));
    assert_true(flagged.has_default_expiry && !plain.has_default_expiry);
    assert_int_equal(flagged.deadline_ms, 2000);
    assert_false(fed_mark_contradicts(fed_mark_check(&plain), &flagged));
    buffer_fini(&both);
}

int main(void)
{
    static const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_a_commit_has_only_the_newest_receipts),
        cmocka_unit_test(test_a_mark_is_the_same_for_a_peer_that_gets_no_default_expiry),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
