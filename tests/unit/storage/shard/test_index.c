/* test_index.c - publishing: once per number, in order, read back from wherever it lies. */
#include "tests/unit/storage/shard/topic_fixture.h"

static const struct producer worker = { .site = 1, .incarnation = 1, .lane = 0 };

/* A leader that has lost a batch must not take the one after it: §5.1. */
static void pub_gap_refused_s(void **state)
{
    struct bench *b = bench_new(NULL, NULL);
    uint64_t      fid = add_interest(b, "a", 1, NULL);
    (void)state;

    assert_int_equal(publish(b, 7, "a", "first"), PUB_STORED);    /* without a row any number begins */
    assert_int_equal(publish(b, 9, "a", "gap"), 100 + PUB_GAP);
    assert_string_equal(list_filter(b, fid), "1:first");
    assert_int_equal(publish(b, 8, "a", "second"), PUB_STORED);
    assert_int_equal(publish(b, 8, "a", "second"), 100 + PUB_ALREADY);
    assert_int_equal(publish(b, 7, "a", "first"), 100 + PUB_ALREADY);
    assert_int_equal(publish(b, 9, "a", "third"), PUB_STORED);
    assert_string_equal(list_filter(b, fid), "1:first 2:second 3:third");
    bench_free(b);
}

static void test_numbers_are_known_after_a_crash(void **state)
{
    struct bench *b = bench_new(NULL, NULL);
    (void)state;

    (void)publish(b, 1, "a", "x");
    (void)publish(b, 2, "a", "x");
    bench_checkpoint(b);
    (void)publish(b, 3, "a", "x");
    bench_crash(b);
    assert_int_equal(publish(b, 3, "a", "x"), 100 + PUB_ALREADY);
    assert_int_equal(publish(b, 5, "a", "x"), 100 + PUB_GAP);
    bench_free(b);
}

static void test_producers_are_told_apart(void **state)
{
    static const struct producer others[] = { { 2, 1, 0 }, { 1, 2, 0 }, { 1, 1, 1 } };
    struct bench                *b = bench_new(NULL, NULL);
    (void)state;

    (void)publish(b, 5, "a", "x");
    for (size_t i = 0; i < ARRAY_LEN(others); i++)
        assert_int_equal(publish_item(b, others[i], 1, &(struct pub_item){ .message = text_message("a", "x") }),
                         PUB_NOBODY);
    bench_free(b);
}

/* H13: a batch of a link that lies in two shards has a mark in each. What a crash lost of one of them comes again, and is
 * news there alone. */
static void federation_batch_over_shards_marks_s(void **state)
{
    struct producer link = { .site = 9, .incarnation = 1, .lane = PRODUCER_LINK | 2 };
    struct pub_item item = { .message = text_message("a", "x") };
    struct bench   *both[] = { bench_new(NULL, NULL), bench_new(NULL, NULL) };
    uint64_t        fids[] = { add_interest(both[0], "a", 1, NULL), add_interest(both[1], "a", 1, NULL) };
    (void)state;

    assert_int_equal(publish_item(both[0], link, 1, &item), PUB_STORED);    /* the other half was not committed */
    for (size_t i = 0; i < ARRAY_LEN(both); i++)
        bench_crash(both[i]);
    assert_int_equal(publish_item(both[0], link, 1, &item), 100 + PUB_ALREADY);
    assert_int_equal(publish_item(both[1], link, 1, &item), PUB_STORED);
    for (size_t i = 0; i < ARRAY_LEN(both); i++) {
        assert_int_equal(publish_item(both[i], link, 2, &item), PUB_STORED);
        assert_string_equal(list_filter(both[i], fids[i]), "1:x 2:x");
        bench_free(both[i]);
    }
}

/* Rows of nodes go an hour after their last use, those of links stay. */
static void test_producers_of_nodes_are_forgotten_after_an_hour(void **state)
{
    struct producer link = { .site = 1, .incarnation = 1, .lane = PRODUCER_LINK | 5 };
    struct pub_item item = { .message = text_message("a", "x") };
    struct bench   *b = bench_new(NULL, NULL);
    (void)state;

    (void)publish_item(b, worker, 5, &item);
    (void)publish_item(b, link, 5, &item);
    b->time_ms += 59 * 60 * 1000;
    assert_int_equal(publish_item(b, worker, 9, &item), 100 + PUB_GAP);
    b->time_ms += 2 * 60 * 1000;
    assert_int_equal(publish_item(b, worker, 9, &item), PUB_NOBODY);    /* as if it were new */
    assert_int_equal(publish_item(b, link, 9, &item), 100 + PUB_GAP);
    bench_free(b);
}

/* The cache of interest may be wrong in one direction: the entry then matches nothing and indexes nothing. */
static void pub_false_positive_indexes_nothing_s(void **state)
{
    struct bench *b = bench_new(NULL, NULL);
    uint64_t      fid = add_interest(b, "a/b", 1, NULL);
    size_t        before;
    (void)state;

    assert_int_equal(publish(b, 1, "a/c", "x"), PUB_NOBODY);
    before = shard_dirty_bytes(b->shard);
    for (uint64_t i = 2; i <= 1000; i++)
        assert_int_equal(publish(b, i, "a/c", "x"), PUB_NOBODY);
    assert_int_equal(shard_dirty_bytes(b->shard), before);
    assert_string_equal(list_filter(b, fid), "");
    bench_free(b);
}

static void test_a_message_has_one_ordinal_in_each_filter_that_matches(void **state)
{
    struct bench *b = bench_new(NULL, NULL);
    uint64_t      wide = add_interest(b, "#", 1, NULL);
    uint64_t      plus = add_interest(b, "a/+", 1, NULL);
    uint64_t      exact = add_interest(b, "a/b", 1, NULL);
    (void)state;

    assert_int_equal(publish(b, 1, "a/b", "one"), PUB_STORED);
    assert_int_equal(publish(b, 2, "a/c", "two"), PUB_STORED);
    assert_int_equal(publish(b, 3, "a/b", "three"), PUB_STORED);
    assert_string_equal(list_filter(b, wide), "1:one 2:two 3:three");
    assert_string_equal(list_filter(b, plus), "1:one 2:two 3:three");
    assert_string_equal(list_filter(b, exact), "1:one 2:three");
    bench_free(b);
}

static void test_items_of_a_batch_are_answered_one_by_one(void **state)
{
    struct bench   *b = bench_new(NULL, NULL);
    struct pub_item items[] = {
        { .message = text_message("a", "1") },
        { .message = text_message("nobody", "2") },
        { .flags = PUB_RECEIPT, .sid = 9, .epoch = 1, .packet_id = 4, .message = text_message("a", "3") },
        { .flags = PUB_RECEIPT, .sid = 9, .epoch = 1, .packet_id = 4, .message = text_message("a", "3") },
        { .flags = PUB_DUE, .due_ms = 1, .message = text_message("a", "5") },
    };
    static const uint8_t expected[] = { PUB_STORED, PUB_NOBODY, PUB_STORED, PUB_DUPLICATE, PUB_STORED };
    uint64_t             fid = add_interest(b, "a", 1, NULL);
    (void)state;

    pub_begin(&b->command, worker, 1);
    for (size_t i = 0; i < ARRAY_LEN(items); i++)
        pub_add(&b->command, &items[i]);
    bench_apply(b);
    assert_int_equal(buffer_len(&b->more), sizeof(expected));
    assert_memory_equal(buffer_view(&b->more).p, expected, sizeof(expected));
    assert_string_equal(list_filter(b, fid), "1:1 2:3");
    bench_free(b);
}

/* What does not decode to its end changes nothing, not even the number of its producer. */
static void test_a_damaged_batch_changes_nothing(void **state)
{
    struct bench *b = bench_new(NULL, NULL);
    uint64_t      before;
    (void)state;

    (void)add_interest(b, "a", 1, NULL);
    before = bench_hash(b);
    pub_begin(&b->command, worker, 1);
    pub_add(&b->command, &(struct pub_item){ .message = text_message("a", "1") });
    put_le(&b->command, 0, 1);
    bench_apply(b);
    assert_int_equal(b->answer.status, ST_INVALID);
    assert_int_equal(bench_hash(b), before);
    assert_int_equal(publish(b, 1, "a", "1"), PUB_STORED);
    bench_free(b);
}

static void test_commands_nobody_knows_are_refused(void **state)
{
    static const uint8_t kinds[] = { 0, CMD_SUPERSEDE + 1, CMD_CLAIM - 1, UINT8_MAX };
    struct bench        *b = bench_new(NULL, NULL);
    (void)state;

    for (size_t i = 0; i < ARRAY_LEN(kinds); i++) {
        put_le(&b->command, kinds[i], 1);
        bench_apply(b);
        assert_int_equal(b->answer.status, ST_UNSUPPORTED);
    }
    for (size_t i = 0; i < 2; i++) {    /* an unknown operation of federation queues, and of action queues */
        put_le(&b->command, i ? CMD_QUEUE : CMD_LANES, 1);
        put_le(&b->command, 127, 1);
        put_le(&b->command, 0, 8);
        bench_apply(b);
        assert_int_equal(b->answer.status, ST_UNSUPPORTED);
    }
    bench_apply(b);    /* not even a kind */
    assert_int_equal(b->answer.status, ST_UNSUPPORTED);
    bench_free(b);
}

/* [MQTT-3.3.2-5]: by the entry's time, the same on all replicas. */
static void test_a_message_past_its_deadline_is_not_stored(void **state)
{
    struct bench   *b = bench_new(NULL, NULL);
    uint64_t        fid = add_interest(b, "a", 1, NULL);
    struct pub_item item = { .message = text_message("a", "late") };
    (void)state;

    item.message.flags |= STORED_RETAIN;
    item.message.deadline_ms = b->time_ms;
    assert_int_equal(publish_item(b, worker, 1, &item), PUB_NOBODY);
    item.message.deadline_ms++;
    item.message.payload = VIEW("early");
    assert_int_equal(publish_item(b, worker, 2, &item), PUB_STORED);
    assert_string_equal(list_filter(b, fid), "1:early");
    bench_free(b);
}

/* ---- reading ---- */

static void fill(struct bench *b, uint64_t from, uint64_t to)
{
    char payload[24];

    for (uint64_t i = from; i <= to; i++) {
        (void)snprintf(payload, sizeof(payload), "%llu", (unsigned long long)i);
        assert_int_equal(publish(b, i, "a", payload), PUB_STORED);
    }
}

static void test_reading_goes_on_over_runs_frozen_tail_and_tail(void **state)
{
    struct bench  *b = bench_new(NULL, NULL);
    uint64_t       fid = add_interest(b, "a", 1, NULL);
    struct listing l = { .left = UINT32_MAX };
    (void)state;

    fill(b, 1, 2);
    bench_checkpoint(b);
    fill(b, 3, 4);
    bench_checkpoint(b);
    set_floor(b, fid, 1, 1);
    fill(b, 5, 6);
    bench_checkpoint_start(b);
    fill(b, 7, 8);
    assert_string_equal(list_filter(b, fid), "2:2 3:3 4:4 5:5 6:6 7:7 8:8");
    assert_true(state_store_step(b->store));    /* bodies are on disk, nothing names them */
    assert_string_equal(list_filter(b, fid), "2:2 3:3 4:4 5:5 6:6 7:7 8:8");
    while (state_store_step(b->store)) {}
    assert_string_equal(list_filter(b, fid), "2:2 3:3 4:4 5:5 6:6 7:7 8:8");
    for (uint64_t from = 0; from <= 9; from++) {    /* from anywhere */
        l = (struct listing){ .left = UINT32_MAX };
        assert_int_equal(shard_read(b->shard, fid, from, SIZE_MAX, list_one, &l), 9);
        assert_int_equal(strlen(l.text), from < 2 ? 27 : from > 8 ? 0 : (9 - from) * 4 - 1);
    }
    bench_free(b);
}

static void test_reading_stops_where_it_is_told(void **state)
{
    struct bench  *b = bench_new(NULL, NULL);
    uint64_t       fid = add_interest(b, "a", 1, NULL);
    struct listing l = { .left = 2 };
    uint64_t       next;
    (void)state;

    fill(b, 1, 3);
    bench_checkpoint(b);
    fill(b, 4, 6);
    next = shard_read(b->shard, fid, 1, SIZE_MAX, list_one, &l);    /* among bodies */
    assert_int_equal(next, 3);
    l.left = 2;
    next = shard_read(b->shard, fid, next, SIZE_MAX, list_one, &l);
    assert_int_equal(next, 5);
    l.left = UINT32_MAX;
    next = shard_read(b->shard, fid, next, 1, list_one, &l);    /* one is always given */
    assert_int_equal(next, 6);
    next = shard_read(b->shard, fid, next, SIZE_MAX, list_one, &l);
    assert_int_equal(next, 7);
    assert_string_equal(l.text, "1:1 2:2 3:3 4:4 5:5 6:6");
    next = shard_read(b->shard, fid, next, SIZE_MAX, list_one, &l);
    assert_int_equal(next, 7);
    assert_int_equal(shard_read(b->shard, fid + 1, 3, SIZE_MAX, list_one, &l), 3);    /* no such filter */
    bench_free(b);
}

/* What another thread was told to read may go before it does: then the shard has to be asked. */
static void test_reading_apart_ends_where_something_was_dropped(void **state)
{
    struct bench        *b = bench_new(NULL, NULL);
    uint64_t             fid = add_interest(b, "a", 1, NULL);
    struct listing       l = { .left = UINT32_MAX };
    struct shard_reading r;
    (void)state;

    fill(b, 1, 3);
    assert_false(shard_reading_begin(b->shard, fid, 1, &r));    /* in memory */
    bench_checkpoint(b);
    fill(b, 4, 5);
    bench_checkpoint(b);
    fill(b, 6, 6);
    assert_true(shard_reading_begin(b->shard, fid, 2, &r));
    assert_int_equal(shard_reading_go(&r, SIZE_MAX, list_one, &l), 6);
    assert_string_equal(l.text, "2:2 3:3 4:4 5:5");
    set_floor(b, fid, 1, 3);
    bench_checkpoint(b);
    bench_checkpoint(b);    /* drops the generation whose rows went with the one before */
    l = (struct listing){ .left = UINT32_MAX };
    assert_int_equal(shard_reading_go(&r, SIZE_MAX, list_one, &l), 2);
    assert_string_equal(l.text, "");
    assert_int_equal(shard_read(b->shard, fid, 2, SIZE_MAX, list_one, &l), 7);
    assert_string_equal(l.text, "4:4 5:5 6:6");
    assert_false(shard_reading_begin(b->shard, fid, 7, &r));
    assert_false(shard_reading_begin(b->shard, fid + 1, 1, &r));
    bench_free(b);
}

/* A generation that was merged goes file by file: its messages lie elsewhere, so a reader must not pass the hole. */
static void test_reading_apart_ends_at_a_hole(void **state)
{
    struct bench        *b = bench_new(NULL, NULL);
    struct state_db     *db = state_store_db(b->store);
    uint64_t             fid = add_interest(b, "a", 1, NULL);
    struct listing       l = { .left = UINT32_MAX };
    struct state_key     from = key_body(1, SHARD, fid, 3);
    struct state_key     end = key_body(1, SHARD, fid, 5);
    struct shard_reading r;
    (void)state;

    fill(b, 1, 6);
    bench_checkpoint(b);
    assert_true(shard_reading_begin(b->shard, fid, 1, &r));
    db->ops->drop_bodies(db, state_key_view(&from), state_key_view(&end));
    assert_int_equal(shard_reading_go(&r, SIZE_MAX, list_one, &l), 3);
    assert_string_equal(l.text, "1:1 2:2");
    assert_true(shard_reading_begin(b->shard, fid, 3, &r));
    assert_int_equal(shard_reading_go(&r, SIZE_MAX, list_one, &l), 3);    /* nothing: the shard is asked */
    assert_int_equal(shard_read(b->shard, fid, 3, SIZE_MAX, list_one, &l), 7);
    assert_string_equal(l.text, "1:1 2:2 5:5 6:6");
    bench_free(b);
}

/* Else whoever reads stays there for ever. */
static void test_damage_at_the_end_of_the_disk_is_passed(void **state)
{
    struct bench    *b = bench_new(NULL, NULL);
    struct state_db *db = state_store_db(b->store);
    uint64_t         fid = add_interest(b, "a", 1, NULL);
    struct listing   l = { .left = UINT32_MAX };
    struct state_key from = key_body(1, SHARD, fid, 3);
    struct state_key end = key_body(1, SHARD, fid, 4);
    (void)state;

    fill(b, 1, 3);
    bench_checkpoint(b);
    fill(b, 4, 4);
    db->ops->drop_bodies(db, state_key_view(&from), state_key_view(&end));
    assert_int_equal(shard_read(b->shard, fid, 1, SIZE_MAX, list_one, &l), 5);
    assert_string_equal(l.text, "1:1 2:2 4:4");
    bench_free(b);
}

static bool look_at_message(void *arg, uint64_t n, struct message *m, uint64_t deadline_ms)
{
    (void)arg, (void)n;
    assert_int_equal(deadline_ms, 0x7ffffffffffe);
    assert_true(m->has_default_expiry);
    assert_int_equal(m->qos, 2);
    assert_int_equal(m->flags, MESSAGE_RETAIN | MESSAGE_WILL | MESSAGE_EXPIRES);
    assert_int_equal(m->publisher, 0x1234567890abcdef);
    assert_true(view_eq_str(message_topic(m), "a/b"));
    assert_true(view_eq_str(message_payload(m), "payload"));
    assert_true(view_eq_str(message_props(m), "\x01\x01"));
    return true;
}

static void test_a_message_comes_back_whole_from_tail_and_disk(void **state)
{
    struct bench   *b = bench_new(NULL, NULL);
    uint64_t        fid = add_interest(b, "a/+", 1, NULL);
    struct pub_item item = { .message = { .flags = 2 | STORED_RETAIN | STORED_WILL,
                                          .deadline_ms = 0x7ffffffffffe,
                                          .has_default_expiry = true,
                                          .time_ms = 77,
                                          .publisher = 0x1234567890abcdef,
                                          .topic = VIEW("a/b"),
                                          .props = VIEW("\x01\x01"),
                                          .payload = VIEW("payload") } };
    (void)state;

    assert_int_equal(publish_item(b, worker, 1, &item), PUB_STORED);
    assert_int_equal(shard_read(b->shard, fid, 1, SIZE_MAX, look_at_message, NULL), 2);
    bench_checkpoint(b);
    assert_int_equal(shard_read(b->shard, fid, 1, SIZE_MAX, look_at_message, NULL), 2);
    bench_crash(b);
    assert_int_equal(shard_read(b->shard, fid, 1, SIZE_MAX, look_at_message, NULL), 2);
    bench_free(b);
}

/* ---- watching ---- */

static void told_appended(void *owner, struct shard *s, uint64_t fid, uint64_t n, struct message *m,
                          uint64_t deadline_ms)
{
    (void)s, (void)fid;
    (void)list_one(owner, n, m, deadline_ms);
}

static void test_watched_filters_tell_of_what_comes(void **state)
{
    static const struct shard_events events = { .appended = told_appended };
    struct listing                   l = { .left = UINT32_MAX };
    struct bench                    *b = bench_new(&events, &l);
    uint64_t                         fid = add_interest(b, "a", 1, NULL);
    (void)state;

    fill(b, 1, 1);
    shard_watch(b->shard, fid, true);
    shard_watch(b->shard, fid, true);
    fill(b, 2, 2);
    shard_watch(b->shard, fid, false);
    fill(b, 3, 3);
    shard_watch(b->shard, fid, false);
    fill(b, 4, 4);
    shard_watch(b->shard, fid + 1, true);    /* it may have gone meanwhile */
    assert_string_equal(l.text, "2:2 3:3");
    bench_free(b);
}

/* ---- memory ---- */

static void test_what_is_acknowledged_leaves_memory_at_once(void **state)
{
    struct bench *b = bench_new(NULL, NULL);
    size_t        fresh = shard_dirty_bytes(b->shard);
    uint64_t      fid = add_interest(b, "a", 1, NULL);
    size_t        empty;
    (void)state;

    fill(b, 1, 1);
    set_floor(b, fid, 1, 1);
    empty = shard_dirty_bytes(b->shard);
    fill(b, 2, 101);
    assert_true(shard_dirty_bytes(b->shard) > empty + 100 * 40);
    set_floor(b, fid, 1, 101);
    assert_int_equal(shard_dirty_bytes(b->shard), empty);
    fill(b, 102, 201);
    bench_checkpoint(b);
    assert_int_equal(shard_dirty_bytes(b->shard), fresh);
    bench_free(b);
}

static size_t count_bodies(struct bench *b)
{
    struct state_db   *db = state_store_db(b->store);
    struct state_iter *it = db->ops->iter_open(db, FAMILY_BODY, VIEW(""), VIEW("\xff\xff\xff\xff"));
    struct view        key;
    struct view        value;
    size_t             n = 0;

    while (db->ops->iter_next(it, &key, &value) == ST_OK)
        n++;
    db->ops->iter_close(it);
    return n;
}

/* §6.1, §6.2: what was acknowledged before the checkpoint is never written; a generation goes when its last run has. */
static void test_only_what_is_above_the_floor_is_written_and_it_goes_with_its_generation(void **state)
{
    struct bench *b = bench_new(NULL, NULL);
    uint64_t      fid = add_interest(b, "a", 1, NULL);
    uint64_t      other = add_interest(b, "b", 1, NULL);
    (void)state;

    fill(b, 1, 10);
    set_floor(b, fid, 1, 7);
    assert_int_equal(publish(b, 11, "b", "x"), PUB_STORED);
    bench_checkpoint(b);
    assert_int_equal(count_bodies(b), 4);
    set_floor(b, fid, 1, 10);
    bench_checkpoint(b);
    assert_int_equal(count_bodies(b), 4);    /* the other filter's run is alive */
    set_floor(b, other, 1, 1);
    bench_checkpoint(b);                     /* makes the removal of the last row durable, and then drops */
    assert_int_equal(count_bodies(b), 0);
    bench_free(b);
}

static void test_runs_go_one_by_one_as_the_floor_passes_them(void **state)
{
    struct bench *b = bench_new(NULL, NULL);
    uint64_t      fid = add_interest(b, "a", 1, NULL);
    (void)state;

    for (uint64_t i = 1; i <= 5; i += 2) {
        fill(b, i, i + 1);
        bench_checkpoint(b);
    }
    for (uint64_t n = 1; n <= 6; n++) {
        set_floor(b, fid, 1, n);
        bench_checkpoint(b);
        assert_int_equal(count_bodies(b), 6 - n / 2 * 2);
    }
    bench_free(b);
}

/* The batch took the last row of a generation out of the image, and power went before its bodies were dropped. */
static void test_a_generation_that_a_crash_left_without_rows_is_dropped(void **state)
{
    struct bench *b = bench_new(NULL, NULL);
    uint64_t      fid = add_interest(b, "a", 1, NULL);
    (void)state;

    fill(b, 1, 2);
    bench_checkpoint(b);
    set_floor(b, fid, 1, 2);
    bench_checkpoint_start(b);
    for (int step = CHECKPOINT_BODIES; step < CHECKPOINT_RECLAIM; step++)
        assert_true(state_store_step(b->store));
    bench_crash(b);
    assert_int_equal(count_bodies(b), 2);
    bench_checkpoint(b);
    assert_int_equal(count_bodies(b), 0);
    bench_free(b);
}

static void test_bodies_of_a_filter_that_goes_are_dropped(void **state)
{
    struct bench *b = bench_new(NULL, NULL);
    uint64_t      token;
    uint64_t      fid = add_interest(b, "a", 1, &token);
    (void)state;

    fill(b, 1, 3);
    bench_checkpoint(b);
    fill(b, 4, 6);
    bench_checkpoint_start(b);
    drop_interest(b, fid, 1, token);    /* while its newest bodies are being written */
    while (state_store_step(b->store)) {}
    bench_checkpoint(b);
    assert_int_equal(count_bodies(b), 0);
    bench_crash(b);
    assert_string_equal(list_filter(b, fid), "");
    bench_free(b);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(pub_gap_refused_s),
        cmocka_unit_test(test_numbers_are_known_after_a_crash),
        cmocka_unit_test(test_producers_are_told_apart),
        cmocka_unit_test(federation_batch_over_shards_marks_s),
        cmocka_unit_test(test_producers_of_nodes_are_forgotten_after_an_hour),
        cmocka_unit_test(pub_false_positive_indexes_nothing_s),
        cmocka_unit_test(test_a_message_has_one_ordinal_in_each_filter_that_matches),
        cmocka_unit_test(test_items_of_a_batch_are_answered_one_by_one),
        cmocka_unit_test(test_a_damaged_batch_changes_nothing),
        cmocka_unit_test(test_commands_nobody_knows_are_refused),
        cmocka_unit_test(test_a_message_past_its_deadline_is_not_stored),
        cmocka_unit_test(test_reading_goes_on_over_runs_frozen_tail_and_tail),
        cmocka_unit_test(test_reading_stops_where_it_is_told),
        cmocka_unit_test(test_reading_apart_ends_where_something_was_dropped),
        cmocka_unit_test(test_reading_apart_ends_at_a_hole),
        cmocka_unit_test(test_damage_at_the_end_of_the_disk_is_passed),
        cmocka_unit_test(test_a_message_comes_back_whole_from_tail_and_disk),
        cmocka_unit_test(test_watched_filters_tell_of_what_comes),
        cmocka_unit_test(test_what_is_acknowledged_leaves_memory_at_once),
        cmocka_unit_test(test_only_what_is_above_the_floor_is_written_and_it_goes_with_its_generation),
        cmocka_unit_test(test_runs_go_one_by_one_as_the_floor_passes_them),
        cmocka_unit_test(test_a_generation_that_a_crash_left_without_rows_is_dropped),
        cmocka_unit_test(test_bodies_of_a_filter_that_goes_are_dropped),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
