/* test_blobs.c - payloads in parts: there while somebody names them (sessions.md §7.12). */
#include "tests/unit/storage/shard/topic_fixture.h"

static const struct producer worker = { .site = 1, .incarnation = 1, .lane = 0 };
static const char            text[] = "abcdefghij";

/* The status; *blob becomes the number of a new one. */
static enum status send_part(struct bench *b, uint64_t *blob, uint32_t part)
{
    blob_part_put(&b->command, &(struct blob_part){ *blob, part, { text + part, 3 } });
    bench_apply(b);
    if (b->answer.status == ST_OK)
        *blob = b->answer.value;
    return b->answer.status;
}

static uint64_t send_parts(struct bench *b, uint32_t count)
{
    uint64_t blob = 0;

    for (uint32_t i = 0; i < count; i++)
        assert_int_equal(send_part(b, &blob, i), ST_OK);
    return blob;
}

static struct pub_item naming(uint64_t blob, uint32_t size, char *room)
{
    struct pub_item item = { .message = text_message("a", "") };

    item.message.payload = blob_ref_put((struct blob_ref){ .blob = blob, .size = size }, room);
    item.message.flags |= STORED_BLOB;
    return item;
}

static int publish_blob(struct bench *b, uint64_t number, uint64_t blob, uint32_t size, uint8_t flags)
{
    char            room[BLOB_REF_MAX];
    struct pub_item item = naming(blob, size, room);

    item.message.flags |= flags;
    return publish_item(b, worker, number, &item);
}

static bool has_part(struct bench *b, uint64_t blob, uint32_t part)
{
    struct buffer room;
    enum status   st;

    buffer_init(&room);
    st = shard_read_part(b->shard, blob, part, &room);
    if (st == ST_OK)
        assert_true(view_eq(buffer_view(&room), (struct view){ text + part, 3 }));
    else
        assert_int_equal(st, ST_NOT_FOUND);
    buffer_fini(&room);
    return st == ST_OK;
}

/* As the state thread sees it, which leaves the disk to others. */
static enum status begin_part(struct bench *b, uint64_t blob, enum status *from_disk)
{
    struct shard_part p;
    struct buffer     room;
    enum status       st;

    buffer_init(&room);
    st = shard_part_begin(b->shard, blob, 0, &room, &p);
    *from_disk = shard_part_go(&p, &room);
    buffer_fini(&room);
    return st;
}

/* The rows are gone at once; what was written goes with the next checkpoint. */
static void assert_gone(struct bench *b, uint64_t blob)
{
    assert_int_equal(send_part(b, &blob, 0), ST_NOT_FOUND);
    bench_checkpoint(b);
    assert_false(has_part(b, blob, 0));
}

static void test_a_blob_lives_as_long_as_a_message_that_names_it(void **state)
{
    struct bench *b = bench_new(NULL, NULL);
    uint64_t      one = add_interest(b, "a", 1, NULL);
    uint64_t      other = add_interest(b, "+", 1, NULL);
    uint64_t      blob = send_parts(b, 3);
    (void)state;

    assert_int_equal(publish_blob(b, 1, blob, 9, 0), PUB_STORED);
    bench_checkpoint(b);
    for (uint32_t i = 0; i < 3; i++)
        assert_true(has_part(b, blob, i));
    set_floor(b, one, 1, 1);
    bench_checkpoint(b);
    assert_true(has_part(b, blob, 2));
    bench_crash(b);
    assert_true(has_part(b, blob, 2));
    set_floor(b, other, 1, 1);
    assert_gone(b, blob);
    bench_free(b);
}

static void test_a_part_is_in_memory_until_a_checkpoint_has_written_it(void **state)
{
    struct bench *b = bench_new(NULL, NULL);
    uint64_t      blob = send_parts(b, 1);
    enum status   from_disk;
    (void)state;

    assert_int_equal(begin_part(b, blob, &from_disk), ST_OK);
    assert_int_equal(from_disk, ST_NOT_FOUND);
    bench_checkpoint(b);
    assert_int_equal(begin_part(b, blob, &from_disk), ST_AGAIN);
    assert_int_equal(from_disk, ST_OK);
    bench_free(b);
}

static void test_a_filter_that_goes_takes_its_blobs_along(void **state)
{
    struct bench *b = bench_new(NULL, NULL);
    uint64_t      token;
    uint64_t      fid = add_interest(b, "a", 1, &token);
    uint64_t      blob = send_parts(b, 1);
    (void)state;

    assert_int_equal(publish_blob(b, 1, blob, 3, 0), PUB_STORED);
    drop_interest(b, fid, 1, token);
    assert_gone(b, blob);
    bench_free(b);
}

static void test_an_orphan_goes_after_ten_minutes_without_a_part(void **state)
{
    struct bench *b = bench_new(NULL, NULL);
    uint64_t      blob = send_parts(b, 1);
    (void)state;

    b->time_ms += 599 * 1000;
    assert_int_equal(send_part(b, &blob, 1), ST_OK);
    bench_checkpoint(b);
    bench_crash(b);
    b->time_ms += 599 * 1000;
    clock_put(&b->command);
    bench_apply(b);
    assert_true(has_part(b, blob, 1));
    b->time_ms += 61 * 1000;
    clock_put(&b->command);
    bench_apply(b);
    assert_gone(b, blob);
    bench_free(b);
}

static void test_parts_come_in_order_and_count_once(void **state)
{
    struct bench *b = bench_new(NULL, NULL);
    uint64_t      blob = send_parts(b, 2);
    uint64_t      hash = bench_hash(b);
    uint64_t      nowhere = 77 << 16;
    (void)state;

    assert_int_equal(send_part(b, &blob, 3), ST_INVALID);
    assert_int_equal(send_part(b, &blob, 1), ST_OK);
    assert_int_equal(send_part(b, &nowhere, 1), ST_NOT_FOUND);
    assert_int_equal(bench_hash(b), hash);
    (void)add_interest(b, "a", 1, NULL);
    assert_int_equal(publish_blob(b, 1, blob, 9, 0), PUB_FENCED);    /* not whole */
    assert_int_equal(publish_blob(b, 2, nowhere, 6, 0), PUB_FENCED);
    assert_int_equal(publish_blob(b, 3, blob, 6, 0), PUB_STORED);
    assert_int_equal(send_part(b, &blob, 2), ST_INVALID);            /* it has a message: nothing is added any more */
    bench_free(b);
}

static void test_what_nobody_wants_or_was_there_before_leaves_no_blob(void **state)
{
    struct bench   *b = bench_new(NULL, NULL);
    uint64_t        blob = send_parts(b, 1);
    char            room[BLOB_REF_MAX];
    struct pub_item item;
    (void)state;

    assert_int_equal(publish_blob(b, 1, blob, 3, 0), PUB_NOBODY);
    assert_gone(b, blob);
    (void)add_interest(b, "a", 1, NULL);
    for (unsigned i = 0; i < 2; i++) {
        blob = send_parts(b, 1);
        item = naming(blob, 3, room);
        item.flags = PUB_RECEIPT;
        item.sid = 5;
        item.packet_id = 9;
        assert_int_equal(publish_item(b, worker, 2 + i, &item), i ? PUB_DUPLICATE : PUB_STORED);
    }
    assert_gone(b, blob);
    bench_free(b);
}

static void test_retained_and_delayed_messages_keep_theirs(void **state)
{
    struct bench   *b = bench_new(NULL, NULL);
    uint64_t        retained = send_parts(b, 1);
    uint64_t        delayed = send_parts(b, 2);
    char            room[BLOB_REF_MAX];
    struct pub_item item = naming(delayed, 6, room);
    (void)state;

    assert_int_equal(publish_blob(b, 1, retained, 3, STORED_RETAIN), PUB_STORED);
    item.flags = PUB_DUE;
    item.due_ms = b->time_ms + 5000;
    assert_int_equal(publish_item(b, worker, 2, &item), PUB_STORED);
    bench_checkpoint(b);
    bench_crash(b);
    assert_true(has_part(b, retained, 0) && has_part(b, delayed, 1));
    b->time_ms += 5000;
    fire_put(&b->command, b->time_ms);
    bench_apply(b);    /* nobody subscribed */
    assert_gone(b, delayed);
    assert_true(has_part(b, retained, 0));
    item = (struct pub_item){ .message = text_message("a", "small") };
    item.message.flags |= STORED_RETAIN;
    assert_int_equal(publish_item(b, worker, 3, &item), PUB_STORED);
    assert_gone(b, retained);
    bench_free(b);
}

static void make_blobs(struct bench *b, uint64_t fid, uint64_t *kept, uint64_t *gone)
{
    *gone = send_parts(b, 2);
    assert_int_equal(publish_blob(b, 1, *gone, 6, 0), PUB_STORED);
    bench_checkpoint(b);
    *kept = send_parts(b, 3);
    assert_int_equal(publish_blob(b, 2, *kept, 9, 0), PUB_STORED);
    set_floor(b, fid, 1, 1);
    (void)send_parts(b, 1);
}

/* Between any two steps of a checkpoint the power goes. */
static void test_crashes_leave_what_is_named_and_nothing_else(void **state)
{
    (void)state;
    for (unsigned steps = 0; steps < 5; steps++) {
        struct bench *b = bench_new(NULL, NULL);
        uint64_t      fid = add_interest(b, "a", 1, NULL);
        uint64_t      kept, gone, hash;

        make_blobs(b, fid, &kept, &gone);
        hash = bench_hash(b);
        bench_checkpoint_start(b);
        for (unsigned i = 0; i < steps; i++)
            (void)state_store_step(b->store);
        bench_crash(b);
        assert_int_equal(bench_hash(b), hash);
        for (uint32_t i = 0; i < 3; i++)
            assert_true(has_part(b, kept, i));
        bench_checkpoint(b);
        assert_false(has_part(b, gone, 0));
        assert_true(has_part(b, kept, 2));
        bench_free(b);
    }
}

static void test_another_replica_has_the_same_blobs(void **state)
{
    struct bench *from = bench_new(NULL, NULL);
    struct bench *to = bench_new(NULL, NULL);
    uint64_t      fid = add_interest(from, "a", 1, NULL);
    uint64_t      kept, gone, own;
    (void)state;

    make_blobs(from, fid, &kept, &gone);
    own = send_parts(to, 2);
    bench_checkpoint(to);
    bench_take_over(to, from);
    assert_int_equal(bench_hash(to), bench_hash(from));
    assert_true(has_part(to, kept, 2));
    bench_checkpoint(to);
    bench_checkpoint(to);
    bench_forget_log(to, UINT64_MAX);
    bench_crash(to);
    assert_int_equal(bench_hash(to), bench_hash(from));
    assert_true(has_part(to, kept, 2));
    assert_true(own == gone || own == kept || !has_part(to, own, 0));
    bench_free(from);
    bench_free(to);
}

/* Nobody names them any more, but the image does. */
static void test_the_copy_of_an_image_has_the_blobs_it_names(void **state)
{
    struct bench         *b = bench_new(NULL, NULL);
    struct state_machine *sm = shard_machine(b->shard);
    uint64_t              fid = add_interest(b, "a", 1, NULL);
    uint64_t              kept, gone;
    struct buffer         then = { 0 }, image = { 0 };
    (void)state;

    make_blobs(b, fid, &kept, &gone);
    bench_checkpoint(b);
    sm->ops->save(sm, &then, NULL);
    set_floor(b, fid, 1, 2);
    assert_int_equal(send_part(b, &kept, 0), ST_NOT_FOUND);
    sm->ops->save_image(sm, &image, NULL);
    assert_true(view_eq(buffer_view(&image), buffer_view(&then)));
    buffer_fini(&then);
    buffer_fini(&image);
    bench_free(b);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_a_blob_lives_as_long_as_a_message_that_names_it),
        cmocka_unit_test(test_a_part_is_in_memory_until_a_checkpoint_has_written_it),
        cmocka_unit_test(test_a_filter_that_goes_takes_its_blobs_along),
        cmocka_unit_test(test_an_orphan_goes_after_ten_minutes_without_a_part),
        cmocka_unit_test(test_parts_come_in_order_and_count_once),
        cmocka_unit_test(test_what_nobody_wants_or_was_there_before_leaves_no_blob),
        cmocka_unit_test(test_retained_and_delayed_messages_keep_theirs),
        cmocka_unit_test(test_crashes_leave_what_is_named_and_nothing_else),
        cmocka_unit_test(test_another_replica_has_the_same_blobs),
        cmocka_unit_test(test_the_copy_of_an_image_has_the_blobs_it_names),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
