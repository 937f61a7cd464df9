/* test_owed.c - an index lets go of what nobody is owed, and of nothing else. */
#include "storage/shard/client/client_shard.h"
#include "storage/shard/client/skip_ranges.h"
#include "storage/shard/copies.h"
#include "storage/shard/invariants.h"
#include "storage/shard/limits.h"
#include "storage/shard/owed.h"
#include "tests/unit/model.h"
#include "tests/unit/storage/shard/topic_fixture.h"

constexpr uint64_t MESSAGES_MAX = 4000;

static uint64_t add_group(struct bench *b)
{
    iadd_put(&b->command, &(struct iadd){ .kind = KIND_SHARED, .wants = WANTS_QOS12, .client_shard = CLIENT_SHARD_GROUP, .filter = VIEW("$share/g/a") });
    bench_apply(b);
    return b->answer.value;
}

/* Each payload is its ordinal, filled up to `bytes`. */
static void publish_up_to(struct bench *b, uint64_t *head, uint64_t last, int bytes)
{
    static char payload[2001];

    while (*head < last) {
        (void)snprintf(payload, sizeof(payload), "%-*u", bytes, (unsigned)++*head);
        assert_int_equal(publish(b, *head, "a", payload), PUB_STORED);
    }
}

static void complete(struct bench *b, uint64_t fid, uint64_t first, uint64_t last, bool is_straggler)
{
    gdone_begin(&b->command);
    gdone_add(&b->command, &(struct gdone_item){ .fid = fid, .first = first, .last = last, .is_straggler = is_straggler });
    bench_apply(b);
    assert_int_equal(b->answer.status, ST_OK);
}

static struct client_shard *own_clients(void *bench, uint16_t c)
{
    return c == SHARD ? shard_client(((struct bench *)bench)->shard) : nullptr;
}

/* As the leader does it. Returns the number of commands. */
static unsigned copy_out(struct bench *b, uint64_t fid)
{
    for (unsigned count = 0;; count++) {
        struct owed owed = owed_in_index(b->shard, fid, own_clients, b);

        if (!owed.is_worth_copying || !owed_put_copyout(b->shard, fid, &owed, UINT64_MAX, &b->command))
            return count;
        bench_apply(b);
        assert_int_equal(b->answer.value, 1);
    }
}

struct held {
    bool     has[MESSAGES_MAX + 1];
    uint64_t count, last;
};

static bool note_held(void *arg, uint64_t n, struct message *m, uint64_t)
{
    struct held *held = arg;
    char         digits[8] = "";

    memcpy(digits, message_payload(m).p, sizeof(digits) - 1);
    assert_int_equal(strtoul(digits, nullptr, 10), n);
    assert_true(n > held->last);
    held->has[held->last = n] = true;
    held->count++;
    return true;
}

/* In small reads, as readers do it. */
static struct held read_held(struct bench *b, uint64_t fid)
{
    struct held held = { 0 };
    uint64_t    floor, head, broken;

    assert_null(shard_broken(b->shard, &broken));
    assert_true(shard_bounds(b->shard, fid, &floor, &head));
    for (uint64_t n = 1; n <= head;)
        n = shard_read(b->shard, fid, n, 3000, note_held, &held);
    return held;
}

static void test_an_open_message_holds_only_itself(UNUSED void **state)
{
    struct bench *b = bench_new(nullptr, nullptr);
    uint64_t      fid = add_group(b), head = 0;

    publish_up_to(b, &head, 500, 2000);
    bench_checkpoint(b);
    publish_up_to(b, &head, 1000, 2000);
    complete(b, fid, 2, 999, false);
    assert_true(owed_in_index(b->shard, fid, own_clients, b).is_overtaken);
    assert_int_equal(copy_out(b, fid), 1);
    assert_true(shard_dead_bytes(b->shard) > 500 * 2000);
    bench_checkpoint(b);
    bench_crash(b);
    assert_int_equal(read_held(b, fid).count, 2);
    assert_in_range(shard_kept_bytes(b->shard), 4000, 4200);
    complete(b, fid, 1, 1, false);
    complete(b, fid, 1000, 1000, false);
    assert_int_equal(shard_kept_bytes(b->shard), 0);
    assert_int_equal(read_held(b, fid).count, 0);
    bench_free(b);
}

static void test_copying_never_writes_more_than_it_frees(UNUSED void **state)
{
    struct bench *b = bench_new(nullptr, nullptr);
    uint64_t      fid = add_group(b), head = 0;

    publish_up_to(b, &head, 1400, 2000);
    complete(b, fid, 601, 1199, false);
    assert_int_equal(copy_out(b, fid), 0);
    complete(b, fid, 1200, 1400, false);
    assert_true(copy_out(b, fid) > 1);
    assert_int_equal(read_held(b, fid).count, 600);
    bench_free(b);
}

static uint64_t publish_blob(struct bench *b, uint64_t number)
{
    struct pub_item item = { .message = text_message("a", "") };
    char            room[BLOB_REF_MAX];
    uint64_t        blob;

    blob_part_put(&b->command, &(struct blob_part){ .bytes = VIEW("abc") });
    bench_apply(b);
    blob = b->answer.value;
    item.message.payload = blob_ref_put((struct blob_ref){ .blob = blob, .size = 3 }, room);
    item.message.flags |= STORED_BLOB;
    assert_int_equal(publish_item(b, (struct producer){ 1, 1, 0 }, number, &item), PUB_STORED);
    return blob;
}

static bool has_blob(struct bench *b, uint64_t blob)
{
    struct buffer room = { 0 };
    enum status   st;

    bench_checkpoint(b);
    st = shard_read_part(b->shard, blob, 0, &room);
    buffer_fini(&room);
    return st == ST_OK;
}

static void test_a_large_payload_stays_as_long_as_it_is_owed(UNUSED void **state)
{
    struct bench *b = bench_new(nullptr, nullptr);
    uint64_t      fid = add_group(b), blobs[4], head = ARRAY_LEN(blobs);

    for (unsigned i = 0; i < ARRAY_LEN(blobs); i++)
        blobs[i] = publish_blob(b, i + 1);
    publish_up_to(b, &head, 300, 2000);
    complete(b, fid, 2, 2, false);
    complete(b, fid, 4, 300, false);
    assert_int_equal(copy_out(b, fid), 1);
    assert_true(has_blob(b, blobs[0]) && !has_blob(b, blobs[1]) && has_blob(b, blobs[2]) && !has_blob(b, blobs[3]));
    complete(b, fid, 3, 3, false);
    assert_true(has_blob(b, blobs[0]) && !has_blob(b, blobs[2]));
    bench_free(b);
}

static void change_at_random(struct bench *b, uint64_t fid, uint64_t *head, bool *is_done)
{
    uint64_t first = 1 + rnd((unsigned)*head), last = min_u64(first + rnd(60), *head);

    if (rnd(40) == 0) {
        trim_begin(&b->command);
        trim_add(&b->command, &(struct trim_item){ fid, first / 2, TRIM_QUOTA });
        bench_apply(b);
        memset(is_done, true, first / 2 + 1);
    } else if (rnd(4) == 0) {
        complete(b, fid, first, first, true);
    } else if (first > 1) { /* the first stays open until a limit drops it */
        complete(b, fid, first, last, false);
        memset(is_done + first, true, last + 1 - first);
    }
    publish_up_to(b, head, min_u64(*head + rnd(20), MESSAGES_MAX), 8);
}

static void test_what_is_open_survives_late_commands_crashes_and_snapshots(UNUSED void **state)
{
    static bool   is_done[MESSAGES_MAX + 1];
    struct bench *b = bench_new(nullptr, nullptr), *other = bench_new(nullptr, nullptr);
    uint64_t      fid = add_group(b), head = 0, copyouts = 0;

    publish_up_to(b, &head, 10, 8);
    for (unsigned step = 0; step < 150; step++) {
        struct owed   owed = owed_in_index(b->shard, fid, own_clients, b);
        struct buffer late = { 0 };
        struct held   held;

        owed.is_worth_copying = true;
        (void)!owed_put_copyout(b->shard, fid, &owed, rnd((unsigned)head), &late);
        change_at_random(b, fid, &head, is_done);
        if (rnd(3) == 0)
            bench_checkpoint(b);
        for (unsigned times = rnd(3); times > 0 && buffer_len(&late) > 0; times--) {
            buffer_append_view(&b->command, buffer_view(&late));
            bench_apply(b);
            copyouts += b->answer.value;
        }
        buffer_fini(&late);
        if (rnd(10) == 0)
            bench_crash(b);
        bench_take_over(other, b);
        assert_int_equal(bench_hash(other), bench_hash(b));
        held = read_held(step % 2 ? b : other, fid);
        for (uint64_t n = 1; n <= head; n++)
            assert_true(is_done[n] || held.has[n]);
    }
    assert_true(copyouts > 10);
    complete(b, fid, 1, head, false);
    assert_int_equal(shard_kept_bytes(b->shard), 0);
    bench_free(other);
    bench_free(b);
}

/* ---- UNSUBSCRIBE ---- */

static struct session_ref new_session(struct bench *b, const char *client_id)
{
    struct claim_answer answer;
    struct cursor       more;

    claim_put(&b->command, &(struct claim_command){ .client_id = view_of(client_id), .site = 1, .incarnation = 1, .version = 5, .expiry_s = 60 });
    bench_apply(b);
    more = cursor_of(buffer_view(&b->more));
    assert_true(claim_answer_get(&more, &answer));
    return (struct session_ref){ view_of(client_id), b->answer.value, answer.epoch };
}

/* `last_owed` is SKIP_OPEN for a SUBSCRIBE. */
static void store_subscription(struct bench *b, struct session_ref s, struct sub_place place, uint64_t last_owed)
{
    struct buffer skips = { 0 };

    if (last_owed != SKIP_OPEN) {
        skip_range_put(&skips, (struct skip_range){ SHARD, last_owed + 1, SKIP_OPEN });
        skip_ranges_put_mark(&skips);
    }
    subc_begin(&b->command, &s);
    subc_add(&b->command, &(struct subc_item){ .wants = WANTS_QOS12, .filter = VIEW("a"), .skips = buffer_view(&skips), .place_count = 1, .places = &place });
    bench_apply(b);
    assert_int_equal(b->answer.status, ST_OK);
    buffer_fini(&skips);
}

static void read_up_to(struct bench *b, struct session_ref s, uint64_t fid, uint64_t n)
{
    prog_begin(&b->command, &s);
    progress_add(&b->command, &(struct progress_item){ .kind = PROGRESS_CURSOR, .name = { .hash = stable_hash(VIEW("a")), .t = SHARD, .fid = fid }, .cursor.base = n });
    bench_apply(b);
}

static void mark_left(struct bench *b, struct sub_place place)
{
    ileave_put(&b->command, &(struct idel){ place.fid, SHARD, place.token }, true);
    bench_apply(b);
}

static void test_an_unsubscribed_reader_is_owed_only_what_had_waited(UNUSED void **state)
{
    struct bench      *b = bench_new(nullptr, nullptr);
    struct session_ref gone = new_session(b, "gone"), healthy = new_session(b, "healthy");
    struct sub_place   place = { .t = SHARD };
    uint64_t           head = 0;

    place.fid = add_interest(b, "a", SHARD, &place.token);
    store_subscription(b, gone, place, SKIP_OPEN);
    store_subscription(b, healthy, place, SKIP_OPEN);
    publish_up_to(b, &head, 1000, 2000);
    read_up_to(b, healthy, place.fid, 900);
    assert_int_equal(copy_out(b, place.fid), 0);
    store_subscription(b, gone, place, 20);
    assert_int_equal(copy_out(b, place.fid), 1);
    assert_int_equal(read_held(b, place.fid).count, 20 + 100);
    store_subscription(b, gone, place, SKIP_OPEN);
    assert_false(client_readers(shard_client(b->shard), SHARD, place.fid).has_left);
    bench_free(b);
}

static void test_a_lagging_client_shard_frees_nothing_that_it_does_not_know(UNUSED void **state)
{
    struct bench      *b = bench_new(nullptr, nullptr);
    struct session_ref gone = new_session(b, "gone");
    struct sub_place   place = { .t = SHARD }, later = place;
    uint64_t           head = 0;

    place.fid = add_interest(b, "a", SHARD, &place.token);
    store_subscription(b, gone, place, 20);
    publish_up_to(b, &head, 1000, 2000);
    later.fid = add_interest(b, "a", SHARD, &later.token);
    mark_left(b, later);
    assert_int_equal(copy_out(b, place.fid), 0);
    store_subscription(b, gone, later, 20);
    assert_int_equal(copy_out(b, place.fid), 1);
    assert_int_equal(read_held(b, place.fid).count, 20);
    bench_free(b);
}

static void test_a_filter_takes_nothing_from_ileave_until_the_next_iadd(UNUSED void **state)
{
    struct bench    *b = bench_new(nullptr, nullptr);
    struct sub_place place = { .t = SHARD };

    place.fid = add_interest(b, "a", SHARD, &place.token);
    assert_int_equal(publish(b, 1, "a", "before"), PUB_STORED);
    mark_left(b, place);
    bench_checkpoint(b);
    bench_crash(b);
    assert_int_equal(publish(b, 2, "a", "meanwhile"), PUB_NOBODY);
    (void)add_interest(b, "a", SHARD, nullptr);
    mark_left(b, place); /* with the older token */
    assert_int_equal(publish(b, 3, "a", "after"), PUB_STORED);
    assert_string_equal(list_filter(b, place.fid), "1:before 2:after");
    bench_free(b);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_an_open_message_holds_only_itself),
        cmocka_unit_test(test_copying_never_writes_more_than_it_frees),
        cmocka_unit_test(test_a_large_payload_stays_as_long_as_it_is_owed),
        cmocka_unit_test(test_what_is_open_survives_late_commands_crashes_and_snapshots),
        cmocka_unit_test(test_an_unsubscribed_reader_is_owed_only_what_had_waited),
        cmocka_unit_test(test_a_lagging_client_shard_frees_nothing_that_it_does_not_know),
        cmocka_unit_test(test_a_filter_takes_nothing_from_ileave_until_the_next_iadd),
    };

    return cmocka_run_group_tests(tests, nullptr, nullptr);
}
