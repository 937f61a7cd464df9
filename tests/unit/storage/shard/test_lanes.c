/* test_lanes.c - the queues of a federation peer: appending, limits, gaps, ownership, and copies of the shard. */
#include "storage/shard/lane/lane_rows.h"
#include "storage/shard/lane/lanes.h"
#include "tests/unit/storage/shard/topic_fixture.h"

enum { PEER = 77, OWNER = 5, MESSAGES_MAX = 3000, TOPICS = 40 };

struct sent {
    unsigned topic;
    bool     retain;
};

struct fixture {
    struct bench      *bench;
    struct lane_limits limits[LANES];
    uint64_t           batch;
    uint64_t           random;
    struct sent        sent[MESSAGES_MAX + 1];    /* by sequence number */
    uint64_t           count;
    struct lanes_state state;
    bool               is_kept[MESSAGES_MAX + 1];
    uint64_t           gap_records;
};

/* OP_OPEN, or OP_LIMIT without an owner. The log of a killed node of release 0.2.0 has them. */
static void put_old_command(struct fixture *f, uint64_t owner)
{
    enum { HEAD_BYTES = 10, EXTENSION_BYTES = 7 };
    struct buffer extended = { 0 };

    lanes_extended_put(&extended, PEER, owner, f->limits, 0, false);
    lanes_begin_command(&f->bench->command, owner ? OP_OPEN : OP_LIMIT, PEER);
    buffer_append(&f->bench->command, buffer_view(&extended).p + HEAD_BYTES,
                  buffer_len(&extended) - HEAD_BYTES - EXTENSION_BYTES);
    buffer_fini(&extended);
}

static struct fixture *fixture_new(struct lane_limits limits)
{
    struct fixture *f = mem_zalloc(sizeof(*f));

    f->bench = bench_new(NULL, NULL);
    f->limits[LANE_HIGH] = f->limits[LANE_NORMAL] = f->limits[LANE_LOW] = limits;
    put_old_command(f, OWNER);
    bench_apply(f->bench);
    return f;
}

static void fixture_free(struct fixture *f)
{
    bench_free(f->bench);
    free(f);
}

static unsigned below(struct fixture *f, unsigned n)
{
    f->random = f->random * 6364136223846793005u + 1442695040888963407u;
    return (unsigned)(f->random >> 33) % n;
}

static void add_record(struct fixture *f, const struct lane_record *r, struct pub_item item, uint64_t unless_since)
{
    struct buffer record = { 0 }, target = { 0 };

    lane_record_put(&record, r);
    lane_target_put(&target, &(struct lane_target){ .peer = PEER,
                                                    .lane = LANE_NORMAL,
                                                    .tracks_topics = f->limits[0].overflow == LANE_LATEST_PER_TOPIC,
                                                    .unless_since[LANE_NORMAL] = unless_since });
    item.lanes = buffer_view(&target);
    item.lane_record = buffer_view(&record);
    pub_add(&f->bench->command, &item);
    buffer_fini(&record);
    buffer_fini(&target);
}

static void begin_batch(struct fixture *f)
{
    pub_begin(&f->bench->command, (struct producer){ 1, 1, 0 }, ++f->batch);
}

/* The payload begins with the sequence number that the message must get. */
static void append(struct fixture *f, unsigned count)
{
    begin_batch(f);
    for (; count > 0 && f->count < MESSAGES_MAX; count--) {
        struct sent s = { below(f, 1 + below(f, TOPICS)), below(f, 20) == 0 };
        char        topic = (char)('0' + s.topic), payload[2000] = { 0 };

        f->sent[++f->count] = s;
        memcpy(payload, &f->count, sizeof(f->count));
        add_record(f,
                   &(struct lane_record){ .qos = 1,
                                          .retain = s.retain,
                                          .time_ms = f->bench->time_ms,
                                          .topic = { &topic, 1 },
                                          .payload = { payload, 8 + below(f, 1000) } },
                   (struct pub_item){ .flags = 0 }, 0);
    }
    bench_apply(f->bench);
}

/* Reads the lane in small pieces. Every number from the head on is its message or lies in a gap. */
static void read_all(struct fixture *f)
{
    uint64_t from = 1;

    memset(f->is_kept, 0, sizeof(f->is_kept));
    f->gap_records = 0;
    for (bool has_more = true; has_more;) {
        struct buffer      question = { 0 }, answer = { 0 };
        struct cursor      c;
        struct lane_record r;
        uint64_t           seq;

        lanes_question_put(&question, PEER, LANE_NORMAL, from, 20000);
        lanes_answer(f->bench->shard, buffer_view(&question), &answer);
        c = cursor_of(buffer_view(&answer));
        assert_true(lanes_state_get(&c, &f->state));
        from = max_u64(from, f->state.out[LANE_NORMAL].head);
        has_more = cursor_left(&c) > 0;
        for (seq = has_more ? read_le(&c, 8) : from; lane_record_next(&c, &r); from = seq) {
            assert_true(seq == from || (r.gap.count && seq < from));
            assert_true(r.gap.count || r.payload.len == 0 || le_get((const uint8_t *)r.payload.p, 8) == seq);
            f->is_kept[seq] = !r.gap.count;
            f->gap_records += r.gap.count > 0;
            seq += lane_record_span(&r);
        }
        assert_false(cursor_failed(&c));
        buffer_fini(&question);
        buffer_fini(&answer);
    }
    assert_int_equal(from, f->state.out[LANE_NORMAL].next);
}

static void commit(struct fixture *f, uint64_t owner, uint64_t acked)
{
    lanes_commit_put(&f->bench->command, PEER, &(struct lanes_progress){ .owner = owner, .incarnation = OWNER, .acked = { 0, acked, 0 } });
    bench_apply(f->bench);
}

static void apply_limits(struct fixture *f)
{
    for (unsigned round = 0; round < 3; round++) {
        put_old_command(f, 0);
        bench_apply(f->bench);
    }
    read_all(f);
    assert_false(lane_exceeds(&f->state.out[LANE_NORMAL], &f->limits[0], f->bench->time_ms));
}

static void assert_newest_are_kept(const struct fixture *f, bool also_unretained)
{
    bool is_seen[TOPICS][2] = { { false } };

    for (uint64_t seq = f->count; seq >= f->state.out[LANE_NORMAL].head; seq--) {
        struct sent s = f->sent[seq];

        if (!is_seen[s.topic][s.retain] && (s.retain || also_unretained))
            assert_true(f->is_kept[seq]);
        is_seen[s.topic][s.retain] = true;
    }
}

static void run_random(struct lane_limits limits, uint64_t seed)
{
    struct fixture *f = fixture_new(limits);
    struct bench   *copy = bench_new(NULL, NULL);
    uint64_t        gap_records = 0;

    f->random = seed;
    while (f->count < MESSAGES_MAX) {
        uint64_t head = f->state.out[LANE_NORMAL].head;

        f->bench->time_ms += below(f, 1000);
        append(f, 1 + below(f, below(f, 4) ? 10 : 300));
        if (below(f, 10) == 0)
            commit(f, OWNER, min_u64(head + below(f, 300), f->count));
        if (below(f, 10) == 0)
            bench_checkpoint(f->bench);
        if (below(f, 10) == 0)
            bench_crash(f->bench);
        apply_limits(f);
        assert_int_equal(f->state.out[LANE_NORMAL].next, f->count + 1);
        assert_newest_are_kept(f, limits.overflow == LANE_LATEST_PER_TOPIC);
        gap_records = max_u64(gap_records, f->gap_records);
    }
    assert_in_range(gap_records, 1, 300);
    bench_take_over(copy, f->bench);
    assert_int_equal(bench_hash(copy), bench_hash(f->bench));
    commit(f, OWNER, f->count);
    read_all(f);
    assert_int_equal(f->state.out[LANE_NORMAL].bytes + f->state.out[LANE_NORMAL].messages, 0);
    assert_int_equal(f->state.out[LANE_NORMAL].oldest_ms, 0);
    bench_free(copy);
    fixture_free(f);
}

static void test_limits_hold_and_every_number_is_a_message_or_a_gap(void **state)
{
    static const struct lane_limits cases[] = {
        { 150000, UINT64_MAX, LANE_DROP_OLDEST },
        { 150000, UINT64_MAX, LANE_LATEST_PER_TOPIC },
        { UINT64_MAX, 5000, LANE_REJECT_NEW },
        { 150000, 5000, LANE_LATEST_PER_TOPIC },
    };
    (void)state;

    for (size_t i = 0; i < 2 * ARRAY_LEN(cases); i++)
        run_random(cases[i / 2], i);
}

static void test_latest_per_topic_drops_the_oldest_when_all_are_newest(void **state)
{
    struct fixture *f = fixture_new((struct lane_limits){ 2000, UINT64_MAX, LANE_LATEST_PER_TOPIC });
    (void)state;

    begin_batch(f);
    for (unsigned i = 0; i < 200; i++)
        add_record(f, &(struct lane_record){ .time_ms = 1, .topic = { (const char *)&i, sizeof(i) } }, (struct pub_item){ .flags = 0 }, 0);
    bench_apply(f->bench);
    apply_limits(f);
    assert_true(!f->is_kept[1] && f->is_kept[200]);
    fixture_free(f);
}

static void test_gaps_of_a_full_lane_merge(void **state)
{
    struct fixture *f = fixture_new((struct lane_limits){ UINT64_MAX, UINT64_MAX, LANE_REJECT_NEW });
    (void)state;

    append(f, 1);
    for (unsigned i = 0; i < 100; i++) {
        begin_batch(f);
        add_record(f, &(struct lane_record){ .gap = { GAP_QUEUE_FULL, 1, 10, 1, 1 } }, (struct pub_item){ .flags = 0 }, 0);
        bench_apply(f->bench);
    }
    read_all(f);
    assert_int_equal(f->gap_records, 1);
    assert_int_equal(f->state.out[LANE_NORMAL].next, 102);
    fixture_free(f);
}

static void test_replays_and_outdated_scans_are_not_appended(void **state)
{
    static const struct {
        uint64_t position, unless_since, next;
    } steps[] = { { 10, 0, 2 }, { 10, 0, 2 }, { 9, 0, 2 }, { 11, 0, 3 }, { 12, 2, 3 }, { 13, 3, 4 } };
    struct fixture *f = fixture_new((struct lane_limits){ UINT64_MAX, UINT64_MAX, LANE_REJECT_NEW });
    (void)state;

    for (size_t i = 0; i < ARRAY_LEN(steps); i++) {
        begin_batch(f);
        add_record(f, &(struct lane_record){ .retain = true, .time_ms = 1, .topic = VIEW("t") },
                   (struct pub_item){ .stream = 8, .position = steps[i].position }, steps[i].unless_since);
        bench_apply(f->bench);
        read_all(f);
        assert_int_equal(f->state.out[LANE_NORMAL].next, steps[i].next);
    }
    fixture_free(f);
}

/* A stalled node wakes after its client has completed the QoS 2 exchange on another node. */
static void test_a_former_owner_of_the_session_cannot_append(void **state)
{
    static const uint8_t flags[] = { PUB_RECEIPT, PUB_RECEIPT | PUB_RECEIPT_ONLY };
    struct fixture      *f = fixture_new((struct lane_limits){ UINT64_MAX, UINT64_MAX, LANE_REJECT_NEW });
    struct lane_record   record = { .retain = true, .time_ms = 1, .topic = VIEW("t") };
    (void)state;

    begin_batch(f);
    add_record(f, &record, (struct pub_item){ .flags = PUB_RECEIPT, .sid = 9, .epoch = 2, .packet_id = 1 }, 0);
    bench_apply(f->bench);
    rrel_put(&f->bench->command, &(struct rrel){ 9, 2, 1 });
    bench_apply(f->bench);
    for (size_t i = 0; i < ARRAY_LEN(flags); i++) {
        begin_batch(f);
        add_record(f, &record, (struct pub_item){ .flags = flags[i], .sid = 9, .epoch = 1, .packet_id = 1 }, 0);
        bench_apply(f->bench);
        read_all(f);
        assert_int_equal(f->state.out[LANE_NORMAL].next, 2);
    }
    fixture_free(f);
}

static void test_only_the_last_connection_commits(void **state)
{
    struct fixture *f = fixture_new((struct lane_limits){ UINT64_MAX, UINT64_MAX, LANE_REJECT_NEW });
    (void)state;

    append(f, 3);
    put_old_command(f, OWNER + 1);
    bench_apply(f->bench);
    commit(f, OWNER, 3);
    assert_int_equal(f->bench->answer.status, ST_EXISTS);
    read_all(f);
    assert_int_equal(f->state.incarnation, OWNER);
    assert_int_equal(f->state.out[LANE_NORMAL].messages, 3);
    fixture_free(f);
}

/* ---- feature level 12 ---- */

static void append_for(struct fixture *f, struct lane_target target, struct lane_record r)
{
    struct buffer record = { 0 }, targets = { 0 };

    target.peer = PEER;
    r.time_ms = f->bench->time_ms;
    r.topic = r.topic.len ? r.topic : VIEW("t");
    lane_record_put(&record, &r);
    lane_target_put(&targets, &target);
    begin_batch(f);
    pub_add(&f->bench->command, &(struct pub_item){ .lanes = buffer_view(&targets), .lane_record = buffer_view(&record) });
    bench_apply(f->bench);
    buffer_fini(&record);
    buffer_fini(&targets);
}

/* Also sets f->state. Returns the sequence numbers that the answer covers. */
static uint64_t read_from(struct fixture *f, uint64_t from, uint64_t *timeline)
{
    struct buffer       question = { 0 }, answer = { 0 };
    struct cursor       c;
    struct lane_reading reading;
    struct lane_record  r;
    uint64_t            end;

    lanes_question_put(&question, PEER, LANE_NORMAL, from, 20000);
    lanes_answer(f->bench->shard, buffer_view(&question), &answer);
    c = cursor_of(buffer_view(&answer));
    assert_true(lanes_state_get(&c, &f->state));
    reading = lane_reading_get(&c, &f->state);
    *timeline = reading.timeline;
    end = max_u64(reading.first, reading.records.len ? 0 : from);
    for (c = cursor_of(reading.records); lane_record_next(&c, &r);)
        end += lane_record_span(&r);
    buffer_fini(&question);
    buffer_fini(&answer);
    return end - from;
}

static const struct lane_limits no_limits = { UINT64_MAX, UINT64_MAX, LANE_REJECT_NEW };

static void test_a_reading_ends_with_its_timeline_also_within_a_gap(void **state)
{
    static const uint64_t    appenders[] = { 11, 11, 22, 11, 22, 33 };
    const struct lane_record gap = { .gap = { GAP_QUEUE_FULL, 1, 10, 1, 1 } };
    struct fixture          *f = fixture_new(no_limits);
    uint64_t                 timeline;
    (void)state;

    append(f, 1);    /* by release 0.2.0 */
    for (size_t i = 0; i < ARRAY_LEN(appenders); i++)
        append_for(f, (struct lane_target){ .lane = LANE_NORMAL, .timeline = appenders[i] }, gap);
    bench_checkpoint(f->bench);
    bench_crash(f->bench);
    assert_int_equal(read_from(f, 1, &timeline), 3);
    assert_int_equal(timeline, 11);
    assert_int_equal(read_from(f, 4, &timeline), 3);
    assert_int_equal(timeline, 22);
    for (uint64_t id = 100; id < 100 + 2 * LANE_TIMELINES_MAX; id++)
        append_for(f, (struct lane_target){ .lane = LANE_NORMAL, .timeline = id }, gap);
    for (uint64_t seq = 7; seq < 8 + 2 * LANE_TIMELINES_MAX;
         seq++) { /* a full list never gives a record an older one */
        assert_true(read_from(f, seq, &timeline) > 0);
        assert_true(timeline >= (seq == 7 ? 33 : 92 + seq));
    }
    fixture_free(f);
}

/* The layout of one filter. */
static struct buffer layout_of(const char *filter, enum lane lane)
{
    struct buffer layout = { 0 };

    if (filter)
        lane_layout_add(&layout, lane, view_of(filter));
    return layout;
}

/* `earlier`: the filter of records that were queued in the normal lane without a layout, or NULL. */
static void offer_layout(struct fixture *f, const char *filter, enum lane lane, const char *earlier)
{
    struct buffer wanted = layout_of(filter, lane), before = layout_of(earlier, LANE_NORMAL);

    lanes_layout_put(&f->bench->command, PEER, 1, buffer_view(&wanted), buffer_view(&before));
    bench_apply(f->bench);
    buffer_fini(&wanted);
    buffer_fini(&before);
}

/* Appends as a node that takes the topic's layout to be `believed`. Returns the lane that has got the record. */
static enum lane lane_taken(struct fixture *f, const char *topic, enum lane believed)
{
    struct buffer      layout = layout_of(topic, believed);
    struct lanes_state before;
    uint64_t           timeline;
    unsigned           lane = 0;

    (void)read_from(f, 1, &timeline);
    before = f->state;
    append_for(f, (struct lane_target){ .lane = believed, .timeline = 1, .layout = lane_layout_id(buffer_view(&layout)) },
               (struct lane_record){ .qos = 1, .topic = view_of(topic) });
    buffer_fini(&layout);
    (void)read_from(f, 1, &timeline);
    while (lane < LANES && f->state.out[lane].next == before.out[lane].next)
        lane++;
    return (enum lane)lane;
}

static void test_the_layout_switches_behind_a_fence_when_the_backlog_is_young(void **state)
{
    struct fixture *f = fixture_new(no_limits);
    uint64_t        timeline;
    (void)state;

    append(f, 1);
    f->bench->time_ms += 60000;
    offer_layout(f, "t", LANE_HIGH, "t");
    assert_int_equal(lane_taken(f, "t", LANE_HIGH), LANE_NORMAL);
    assert_int_equal(read_from(f, 1, &timeline), 2);
    commit(f, OWNER, 1);
    offer_layout(f, "t", LANE_HIGH, "t");
    assert_int_equal(lane_taken(f, "t", LANE_HIGH), LANE_HIGH);
    append_for(f, (struct lane_target){ .lane = LANE_NORMAL, .timeline = 1 }, (struct lane_record){ .qos = 1 });
    assert_int_equal(read_from(f, 2, &timeline), 1);
    assert_int_equal(f->state.extension.fence[LANE_HIGH], 1);
    assert_int_equal(f->state.extension.fence[LANE_NORMAL], 3);
    fixture_free(f);
}

static void test_the_layout_in_force_decides_whatever_the_appender_believes(void **state)
{
    struct fixture *f = fixture_new(no_limits);
    (void)state;

    offer_layout(f, "t", LANE_HIGH, NULL);
    offer_layout(f, "t", LANE_LOW, NULL);
    assert_int_equal(lane_taken(f, "t", LANE_HIGH), LANE_LOW);    /* it was on its way during the switch */
    f->bench->time_ms += 60000;
    offer_layout(f, "new", LANE_NORMAL, NULL);
    assert_int_equal(lane_taken(f, "new", LANE_NORMAL), LANE_NORMAL);
    bench_checkpoint(f->bench);
    bench_crash(f->bench);
    offer_layout(f, "#", LANE_HIGH, NULL);
    assert_int_equal(lane_taken(f, "t", LANE_HIGH), LANE_LOW);
    assert_int_equal(lane_taken(f, "new", LANE_HIGH), LANE_NORMAL);
    assert_int_equal(lane_taken(f, "other", LANE_HIGH), LANE_HIGH);
    fixture_free(f);
}

static void test_a_payload_in_parts_counts_and_goes_with_its_record(void **state)
{
    static const char bytes[5000];
    struct fixture   *f = fixture_new((struct lane_limits){ 8000, UINT64_MAX, LANE_DROP_OLDEST });
    struct buffer     part = { 0 };
    uint64_t          blobs[2], timeline;
    (void)state;

    for (unsigned i = 0; i < 2; i++) {
        blob_part_put(&f->bench->command, &(struct blob_part){ .bytes = { bytes, sizeof(bytes) } });
        bench_apply(f->bench);
        blobs[i] = f->bench->answer.value;
        append_for(f, (struct lane_target){ .lane = LANE_NORMAL, .timeline = 1 },
                   (struct lane_record){ .parts_bytes = sizeof(bytes), .blob = blobs[i] });
    }
    put_old_command(f, 0);
    bench_apply(f->bench);
    assert_int_equal(shard_read_part(f->bench->shard, blobs[0], 0, &part), ST_NOT_FOUND);
    assert_int_equal(shard_read_part(f->bench->shard, blobs[1], 0, &part), ST_OK);
    assert_int_equal(read_from(f, 1, &timeline), 2);
    assert_in_range(f->state.out[LANE_NORMAL].bytes, 5000, 5100);
    commit(f, OWNER, 2);
    assert_int_equal(shard_read_part(f->bench->shard, blobs[1], 0, &part), ST_NOT_FOUND);
    assert_int_equal(read_from(f, 3, &timeline), 0);
    assert_int_equal(f->state.out[LANE_NORMAL].bytes, 0);
    buffer_fini(&part);
    fixture_free(f);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_limits_hold_and_every_number_is_a_message_or_a_gap),
        cmocka_unit_test(test_latest_per_topic_drops_the_oldest_when_all_are_newest),
        cmocka_unit_test(test_gaps_of_a_full_lane_merge),
        cmocka_unit_test(test_replays_and_outdated_scans_are_not_appended),
        cmocka_unit_test(test_a_former_owner_of_the_session_cannot_append),
        cmocka_unit_test(test_only_the_last_connection_commits),
        cmocka_unit_test(test_a_reading_ends_with_its_timeline_also_within_a_gap),
        cmocka_unit_test(test_the_layout_switches_behind_a_fence_when_the_backlog_is_young),
        cmocka_unit_test(test_the_layout_in_force_decides_whatever_the_appender_believes),
        cmocka_unit_test(test_a_payload_in_parts_counts_and_goes_with_its_record),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
