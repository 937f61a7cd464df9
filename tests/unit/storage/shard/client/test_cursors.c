/* test_cursors.c - how far a session is in what it subscribed to, and which packet identifiers are in use: rules of
 * sessions.md §5.2. */
#include "tests/unit/storage/shard/client_fixture.h"

/* ---- cursors ---- */

static void acks_out_of_order_crash_resends_only_holes(void **state)
{
    struct bench      *b = bench_new(NULL, NULL);
    struct session_ref s = claim_session(b, "c");
    (void)state;

    subscribe(b, &s, "a", 5, 10, 1);
    assert_string_equal(look_cursor(b, &s, "a"), "10:");
    advance(b, &s, "a", 10, VIEW("\x0a"));
    assert_string_equal(look_cursor(b, &s, "a"), "10: 12 14");
    bench_checkpoint(b);
    advance(b, &s, "a", 10, VIEW("\x01"));    /* 11: the base goes over 12 */
    assert_string_equal(look_cursor(b, &s, "a"), "12: 14");
    bench_crash(b);
    assert_string_equal(look_cursor(b, &s, "a"), "12: 14");
    advance(b, &s, "a", 13, VIEW_NONE);
    assert_string_equal(look_cursor(b, &s, "a"), "14:");
    bench_free(b);
}

/* Reports may come late and twice (I1). */
static void test_cursors_only_grow(void **state)
{
    struct bench      *b = bench_new(NULL, NULL);
    struct session_ref s = claim_session(b, "c");
    (void)state;

    subscribe(b, &s, "a", 5, 0, 1);
    advance(b, &s, "a", 100, VIEW("\x12"));
    assert_string_equal(look_cursor(b, &s, "a"), "100: 102 105");
    advance(b, &s, "a", 50, VIEW("\x03"));
    advance(b, &s, "a", 100, VIEW_NONE);
    assert_string_equal(look_cursor(b, &s, "a"), "100: 102 105");
    advance(b, &s, "a", 99, VIEW("\x08\x01"));    /* 103, 108: of an older base */
    assert_string_equal(look_cursor(b, &s, "a"), "100: 102 103 105 108");
    advance(b, &s, "a", 101, VIEW("\x40"));       /* the base goes over 102, 103; 105 and 108 stay, as does 108 */
    assert_string_equal(look_cursor(b, &s, "a"), "103: 105 108");
    advance(b, &s, "a", 1000, VIEW_NONE);
    assert_string_equal(look_cursor(b, &s, "a"), "1000:");
    bench_free(b);
}

static void test_a_bitmap_is_1024_ordinals(void **state)
{
    char               bits[CURSOR_BITMAP_MAX] = { [CURSOR_BITMAP_MAX - 1] = (char)0x80 };
    struct bench      *b = bench_new(NULL, NULL);
    struct session_ref s = claim_session(b, "c");
    (void)state;

    subscribe(b, &s, "a", 5, 0, 1);
    advance(b, &s, "a", 0, (struct view){ bits, sizeof(bits) });
    assert_string_equal(look_cursor(b, &s, "a"), "0: 1024");
    memset(bits, 0xff, sizeof(bits));
    bits[0] = (char)0xfe;
    advance(b, &s, "a", 0, (struct view){ bits, sizeof(bits) });
    assert_int_equal(look(b, &s, "a").places[0].base, 0);
    advance(b, &s, "a", 1, VIEW_NONE);
    assert_string_equal(look_cursor(b, &s, "a"), "1024:");
    bench_free(b);
}

/* How often the options were replaced, as U has it. */
static uint32_t version_of(struct bench *b, const struct session_ref *s, const char *filter)
{
    struct seen      seen = look(b, s, filter);
    struct state_key key = key_subscription(TABLE_U, SHARD, s->sid, seen.hash, seen.collision);
    struct cursor    c;
    struct buffer    room;
    struct view      value;
    uint32_t         version;

    buffer_init(&room);
    assert_true(rows_get(b->shard->rows, state_key_view(&key), &room, &value));
    c = cursor_of(value);
    (void)read_bytes(&c, 1 + 1 + 1 + 4);
    version = (uint32_t)read_le(&c, 4);
    buffer_fini(&room);
    return version;
}

static void resub_changes_options_of_backlog_loses_nothing(void **state)
{
    struct bench         *b = bench_new(NULL, NULL);
    struct session_ref    s = claim_session(b, "c");
    struct freed_interest f;
    struct cursor         more;
    (void)state;

    subscribe(b, &s, "a", 5, 10, 1);
    advance(b, &s, "a", 12, VIEW("\x04"));
    subscribe_at(b, &s, "a", 2, &(struct sub_place){ 1, 5, 90, 7 }, 1);    /* 90: what came meanwhile is not skipped */
    assert_int_equal(b->answer.status, ST_OK);
    more = cursor_of(buffer_view(&b->more));
    assert_true(read_le(&more, 8) == name_of(b, &s, "a").hash && read_le(&more, 1) == 0);
    assert_int_equal(read_le(&more, 1), 0);    /* not new */
    assert_int_equal(read_le(&more, 8), 12);
    assert_int_equal(cursor_left(&more), 0);
    assert_string_equal(look_cursor(b, &s, "a"), "12: 15");
    assert_int_equal(look(b, &s, "a").options, 2);
    assert_int_equal(version_of(b, &s, "a"), 2);
    assert_int_equal(look_session(b, "c").row.subscriptions, 1);
    unsubscribe(b, &s, "a");
    assert_true(freed(b, &f) && f.token == 7);
    bench_free(b);
}

/* An index that is no longer read is let go; the others keep their place. */
static void test_a_replaced_subscription_lets_go_of_places(void **state)
{
    static const struct sub_place before[] = { { 1, 5, 10, 1 }, { 2, 6, 20, 2 }, { 3, 7, 30, 3 } };
    static const struct sub_place after[] = { { 0, 9, 1, 4 }, { 2, 6, 99, 5 }, { 3, 8, 2, 6 } };
    struct bench                 *b = bench_new(NULL, NULL);
    struct session_ref            s = claim_session(b, "c");
    struct freed_interest         f;
    struct cursor                 more;
    struct seen                   seen;
    (void)state;

    subscribe_at(b, &s, "#", 1, before, 3);
    subscribe_at(b, &s, "#", 1, after, 3);
    more = cursor_of(buffer_view(&b->more));
    (void)read_bytes(&more, 8 + 1 + 1 + 3 * 8);
    assert_true(freed_next(&more, &f) && f.t == 1 && f.fid == 5 && f.token == 1);
    assert_true(freed_next(&more, &f) && f.t == 3 && f.fid == 7 && f.token == 3);
    assert_false(freed_next(&more, &f));
    seen = look(b, &s, "#");
    assert_true(seen.places[0].fid == 9 && seen.places[0].base == 1 && seen.places[1].base == 20);
    assert_true(seen.places[2].fid == 8 && seen.places[2].base == 2);
    assert_int_equal(count_rows(b, TABLE_X, 0), 3);
    subscribe_at(b, &s, "#", 0, NULL, 0);    /* QoS 0: the log keeps nothing for it */
    assert_int_equal(count_rows(b, TABLE_X, 0), 0);
    subscribe_at(b, &s, "#", 1, before, 3);
    assert_int_equal(look(b, &s, "#").places[2].base, 30);
    bench_free(b);
}

/* What was proposed for a subscription that has gone must not count for the next one of that filter. */
static void test_progress_in_an_index_no_longer_read_is_ignored(void **state)
{
    struct bench        *b = bench_new(NULL, NULL);
    struct session_ref   s = claim_session(b, "c");
    struct progress_item late = { .kind = PROGRESS_CURSOR, .cursor = { .base = 1000 } };
    struct window_row    w;
    (void)state;

    subscribe(b, &s, "a", 5, 0, 1);
    late.name = name_of(b, &s, "a");
    w = window_of(b, &s, "a", WINDOW_QOS2_SENT, 1, 3);
    wput(b, &s, &w);
    unsubscribe(b, &s, "a");
    subscribe(b, &s, "a", 6, 0, 2);
    prog(b, &s, &late, 1);
    wrel(b, &s, 1);    /* of message 3 of the old index */
    assert_int_equal(b->answer.status, ST_OK);
    assert_string_equal(look_cursor(b, &s, "a"), "0:");
    late.name.fid = 6;
    late.name.place = 1;    /* it has one */
    prog(b, &s, &late, 1);
    assert_string_equal(look_cursor(b, &s, "a"), "0:");
    bench_free(b);
}

/* Two texts of one hash; a gap in their numbers hides none of them. */
static void test_filters_of_one_hash_are_two_subscriptions(void **state)
{
    static const char one[] = "8yn0iYCKYHlIj4-BwPqk", other[] = "GReLUrM4wMqfg9yzV3KQ";
    struct bench     *b = bench_new(NULL, NULL);
    struct session_ref s = claim_session(b, "c");
    (void)state;

    assert_true(stable_hash(view_of(one)) == stable_hash(view_of(other)));
    subscribe(b, &s, one, 5, 50, 1);
    subscribe(b, &s, other, 6, 60, 2);
    assert_true(look(b, &s, one).collision == 0 && look(b, &s, other).collision == 1);
    advance(b, &s, other, 61, VIEW_NONE);
    assert_string_equal(look_cursor(b, &s, one), "50:");
    assert_string_equal(look_cursor(b, &s, other), "61:");
    unsubscribe(b, &s, one);
    assert_int_equal(b->answer.value, 1);
    unsubscribe(b, &s, one);
    assert_int_equal(b->answer.value, 0);
    subscribe(b, &s, other, 6, 99, 3);    /* replaced, not a second one */
    assert_string_equal(look_cursor(b, &s, other), "61:");
    assert_int_equal(look_session(b, "c").row.subscriptions, 1);
    subscribe(b, &s, one, 5, 70, 4);
    assert_true(look(b, &s, one).collision == 0 && look(b, &s, other).collision == 1);
    unsubscribe(b, &s, other);
    assert_int_equal(b->answer.value, 1);
    assert_string_equal(look_cursor(b, &s, one), "70:");
    bench_free(b);
}

static void test_a_subscription_without_an_index_is_kept(void **state)
{
    struct bench         *b = bench_new(NULL, NULL);
    struct session_ref    s = claim_session(b, "c");
    struct freed_interest f;
    (void)state;

    subscribe_at(b, &s, "$share/g/a", 2, NULL, 0);
    bench_checkpoint(b);
    bench_crash(b);
    assert_true(look(b, &s, "$share/g/a").found && look(b, &s, "$share/g/a").options == 2);
    unsubscribe(b, &s, "$share/g/a");
    assert_int_equal(b->answer.value, 1);
    assert_false(freed(b, &f));
    assert_int_equal(look_session(b, "c").row.subscriptions, 0);
    bench_free(b);
}

static void see_wants(void *arg, struct subscription_row *row)
{
    *(uint8_t *)arg = row->wants;
}

static void test_a_subscription_is_owed_retained_messages_until_it_had_them(void **state)
{
    struct bench        *b = bench_new(NULL, NULL);
    struct session_ref   s = claim_session(b, "c");
    struct progress_item had = { .kind = PROGRESS_RETAINED, .name = { .hash = stable_hash(VIEW("a")) } };
    uint8_t              wants = 0;
    (void)state;

    subc_begin(&b->command, &s);
    subc_add(&b->command, &(struct subc_item){ .wants = WANTS_QOS12 | WANTS_RETAINED, .filter = VIEW("a") });
    bench_apply(b);
    client_each_subscription(shard_client(b->shard), s.sid, see_wants, &wants);
    assert_int_equal(wants, WANTS_QOS12 | WANTS_RETAINED);
    for (unsigned i = 0; i < 2; i++) {    /* told twice is told once */
        prog_begin(&b->command, &s);
        progress_add(&b->command, &had);
        bench_apply(b);
        assert_int_equal(b->answer.status, ST_OK);
        client_each_subscription(shard_client(b->shard), s.sid, see_wants, &wants);
        assert_int_equal(wants, WANTS_QOS12);
    }
    bench_free(b);
}

struct owed {
    uint64_t at;
    uint64_t since_ms;
};

static void see_owed(void *arg, struct subscription_row *row)
{
    *(struct owed *)arg = (struct owed){ row->retained_at, row->retained_since_ms };
}

static void test_how_far_retained_messages_have_got_only_grows(void **state)
{
    struct bench        *b = bench_new(NULL, NULL);
    struct session_ref   s = claim_session(b, "c");
    struct progress_item got = { .kind = PROGRESS_RETAINED_AT, .name = { .hash = stable_hash(VIEW("a")) } };
    struct window_row    row = { .packet_id = 2, .kind = WINDOW_QOS2_SENT, .qos = 2, .is_inline = true, .message = VIEW("m") };
    struct owed          owed = { 0 };
    (void)state;

    subc_begin(&b->command, &s);
    subc_add(&b->command, &(struct subc_item){ .wants = WANTS_QOS12 | WANTS_RETAINED, .filter = VIEW("a") });
    bench_apply(b);
    wput_put(&b->command, &s, &row);    /* with an identifier for the next, in one command */
    got.at = 7;
    progress_add(&b->command, &got);
    bench_apply(b);
    prog_begin(&b->command, &s);
    got.at = 5;
    progress_add(&b->command, &got);
    bench_apply(b);
    client_each_subscription(shard_client(b->shard), s.sid, see_owed, &owed);
    assert_int_equal(owed.at, 7);
    assert_true(owed.since_ms > 0);
    bench_free(b);
}

/* ---- windows ---- */

/* I7: released, and done in V, in one command. */
static void test_a_released_message_is_done(void **state)
{
    struct bench        *b = bench_new(NULL, NULL);
    struct session_ref   s = claim_session(b, "c");
    struct progress_item end = { .kind = PROGRESS_WINDOW_DELETE };
    (void)state;

    subscribe(b, &s, "a", 5, 0, 1);
    end.window = window_of(b, &s, "a", WINDOW_QOS2_SENT, 4, 2);
    wput(b, &s, &end.window);
    assert_int_equal(b->answer.status, ST_OK);
    assert_string_equal(look_windows(b, &s), "4:sent=2");
    assert_string_equal(look_cursor(b, &s, "a"), "0:");
    wput(b, &s, &end.window);    /* the identifier is in use */
    assert_int_equal(b->answer.status, ST_EXISTS);
    wrel(b, &s, 4);
    assert_int_equal(b->answer.status, ST_OK);
    assert_string_equal(look_windows(b, &s), "4:released=2");
    assert_string_equal(look_cursor(b, &s, "a"), "0: 2");
    wrel(b, &s, 4);    /* told twice */
    assert_int_equal(b->answer.status, ST_OK);
    prog(b, &s, &end, 1);
    assert_string_equal(look_windows(b, &s), "");
    wrel(b, &s, 4);
    assert_int_equal(b->answer.status, ST_NOT_FOUND);
    assert_string_equal(look_cursor(b, &s, "a"), "0: 2");
    bench_free(b);
}

/* PUBREC with an error: done without PUBREL. */
static void test_a_sent_message_that_goes_is_done(void **state)
{
    struct bench        *b = bench_new(NULL, NULL);
    struct session_ref   s = claim_session(b, "c");
    struct progress_item end = { .kind = PROGRESS_WINDOW_DELETE };
    (void)state;

    subscribe(b, &s, "a", 5, 0, 1);
    end.window = window_of(b, &s, "a", WINDOW_QOS2_SENT, 4, 1);
    wput(b, &s, &end.window);
    prog(b, &s, &end, 1);
    assert_string_equal(look_windows(b, &s), "");
    assert_string_equal(look_cursor(b, &s, "a"), "1:");
    bench_free(b);
}

/* A mark that cannot be made must not be lost: it would be a second copy after a crash. */
static void test_a_release_beyond_the_bitmap_waits_for_progress(void **state)
{
    struct bench        *b = bench_new(NULL, NULL);
    struct session_ref   s = claim_session(b, "c");
    struct progress_item progress = { .kind = PROGRESS_CURSOR, .cursor = { .base = 11 } };
    struct progress_item end = { .kind = PROGRESS_WINDOW_DELETE };
    uint64_t             hash;
    (void)state;

    subscribe(b, &s, "a", 5, 10, 1);
    progress.name = name_of(b, &s, "a");
    end.window = window_of(b, &s, "a", WINDOW_QOS2_SENT, 4, 10 + CURSOR_BITMAP_MAX * 8 + 1);
    wput(b, &s, &end.window);
    hash = bench_hash(b);
    wrel(b, &s, 4);
    assert_int_equal(b->answer.status, ST_AGAIN);
    prog(b, &s, &end, 1);
    assert_string_equal(look_windows(b, &s), "4:sent=1035");
    assert_true(bench_hash(b) == hash);
    wrel_put(&b->command, &s, 4);
    progress_add(&b->command, &progress);
    bench_apply(b);
    assert_int_equal(b->answer.status, ST_OK);
    assert_string_equal(look_windows(b, &s), "4:released=1035");
    assert_string_equal(look_cursor(b, &s, "a"), "11: 1035");
    bench_free(b);
}

static void q2out_pid_reused_after_pubcomp_before_progress_s(void **state)
{
    struct bench        *b = bench_new(NULL, NULL);
    struct session_ref   s = claim_session(b, "c");
    struct progress_item late = { .kind = PROGRESS_WINDOW_DELETE };
    struct window_row    next;
    (void)state;

    subscribe(b, &s, "a", 5, 0, 1);
    subscribe(b, &s, "b", 6, 0, 2);
    late.window = window_of(b, &s, "a", WINDOW_QOS2_SENT, 4, 1);
    wput(b, &s, &late.window);
    wrel(b, &s, 4);
    next = window_of(b, &s, "a", WINDOW_QOS2_SENT, 4, 2);    /* PUBCOMP came: the identifier is free */
    wput(b, &s, &next);
    assert_int_equal(b->answer.status, ST_OK);
    prog(b, &s, &late, 1);
    assert_string_equal(look_windows(b, &s), "4:sent=2");
    wrel(b, &s, 4);
    late.window = next;
    next = window_of(b, &s, "b", WINDOW_QOS2_SENT, 4, 2);    /* the same ordinal of another index */
    wput(b, &s, &next);
    prog(b, &s, &late, 1);
    assert_string_equal(look_windows(b, &s), "4:sent=2");
    assert_string_equal(look_cursor(b, &s, "b"), "0:");
    late.window = next;
    late.window.cursor.t++;    /* the same ordinal and fid of another shard */
    prog(b, &s, &late, 1);
    assert_string_equal(look_windows(b, &s), "4:sent=2");
    bench_free(b);
}

/* Progress was collected before it is proposed: it may be older than WPUT and WREL. */
static void test_progress_does_not_undo_an_exchange(void **state)
{
    struct bench        *b = bench_new(NULL, NULL);
    struct session_ref   s = claim_session(b, "c");
    struct progress_item note = { .kind = PROGRESS_WINDOW_PUT }, moved = note, rel = note;
    struct window_row    w;
    (void)state;

    subscribe(b, &s, "a", 5, 0, 1);
    w = window_of(b, &s, "a", WINDOW_QOS2_SENT, 4, 2);
    note.window = window_of(b, &s, "a", WINDOW_QOS1, 4, 1);
    moved.window = (struct window_row){ .packet_id = 4, .kind = WINDOW_QOS2_SENT, .qos = 2, .is_inline = true };
    rel.window = w;
    rel.window.kind = WINDOW_QOS2_RELEASED;
    prog(b, &s, &note, 1);
    assert_string_equal(look_windows(b, &s), "4:qos1=1");
    wput(b, &s, &w);
    prog(b, &s, &note, 1);
    assert_string_equal(look_windows(b, &s), "4:sent=2");
    wrel(b, &s, 4);
    prog(b, &s, &moved, 1);
    assert_string_equal(look_windows(b, &s), "4:released=2");
    prog(b, &s, &note, 1);    /* the identifier's next message is of QoS 1 */
    assert_string_equal(look_windows(b, &s), "4:qos1=1");
    w.n = rel.window.n = 5;
    wput(b, &s, &w);
    prog(b, &s, &rel, 1);
    assert_string_equal(look_windows(b, &s), "4:released=5");
    assert_string_equal(look_cursor(b, &s, "a"), "0: 2 5");
    bench_free(b);
}

static void unsub_drops_backlog_completes_inflight_across_crash(void **state)
{
    struct bench        *b = bench_new(NULL, NULL);
    struct session_ref   s = claim_session(b, "c");
    struct progress_item item = { .kind = PROGRESS_WINDOW_PUT };
    struct window_row    w;
    (void)state;

    subscribe(b, &s, "a", 5, 0, 1);
    w = window_of(b, &s, "a", WINDOW_QOS2_SENT, 4, 2);
    wput(b, &s, &w);
    item.window = (struct window_row){
        .packet_id = 4, .kind = WINDOW_QOS2_SENT, .qos = 2, .is_inline = true, .message = VIEW("message")
    };
    unsub_begin(&b->command, &s, VIEW("a"));
    progress_add(&b->command, &item);
    item.window.packet_id = 3;
    item.window.kind = WINDOW_QOS1;
    progress_add(&b->command, &item);
    bench_apply(b);
    assert_int_equal(b->answer.value, 1);
    bench_checkpoint(b);
    bench_crash(b);
    assert_false(look(b, &s, "a").found);
    assert_int_equal(count_rows(b, TABLE_V, s.sid), 0);
    assert_string_equal(look_windows(b, &s), "3:qos1+ 4:sent+");
    wrel(b, &s, 4);
    assert_int_equal(b->answer.status, ST_OK);
    assert_string_equal(look_windows(b, &s), "3:qos1+ 4:released");
    wrel(b, &s, 3);    /* not of QoS 2 */
    assert_int_equal(b->answer.status, ST_NOT_FOUND);
    bench_free(b);
}

static void see_window(void *arg, const struct window_row *row)
{
    *(uint64_t *)arg = row->n;
}

/* Rows with their message name no index: their numbers are the session's own, and none is used twice. */
static void test_a_late_deletion_leaves_the_next_row_of_that_identifier_alone(void **state)
{
    struct bench        *b = bench_new(NULL, NULL);
    struct session_ref   s = claim_session(b, "c");
    struct progress_item put = { .kind = PROGRESS_WINDOW_PUT };
    uint64_t             found = 0;
    (void)state;

    put.window = (struct window_row){ .packet_id = 2, .kind = WINDOW_QOS1, .qos = 1, .is_inline = true, .message = VIEW("m") };
    prog_begin(&b->command, &s);
    for (put.window.n = 1; put.window.n <= 2; put.window.n++)
        progress_add(&b->command, &put);
    put.kind = PROGRESS_WINDOW_DELETE;
    put.window.n = 1;
    progress_add(&b->command, &put);
    bench_apply(b);
    client_each_window(shard_client(b->shard), s.sid, see_window, &found);
    assert_int_equal(found, 2);
    bench_free(b);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(acks_out_of_order_crash_resends_only_holes),
        cmocka_unit_test(test_cursors_only_grow),
        cmocka_unit_test(test_a_bitmap_is_1024_ordinals),
        cmocka_unit_test(resub_changes_options_of_backlog_loses_nothing),
        cmocka_unit_test(test_a_replaced_subscription_lets_go_of_places),
        cmocka_unit_test(test_progress_in_an_index_no_longer_read_is_ignored),
        cmocka_unit_test(test_filters_of_one_hash_are_two_subscriptions),
        cmocka_unit_test(test_a_subscription_without_an_index_is_kept),
        cmocka_unit_test(test_a_released_message_is_done),
        cmocka_unit_test(test_a_sent_message_that_goes_is_done),
        cmocka_unit_test(test_a_release_beyond_the_bitmap_waits_for_progress),
        cmocka_unit_test(q2out_pid_reused_after_pubcomp_before_progress_s),
        cmocka_unit_test(test_progress_does_not_undo_an_exchange),
        cmocka_unit_test(unsub_drops_backlog_completes_inflight_across_crash),
        cmocka_unit_test(test_a_subscription_is_owed_retained_messages_until_it_had_them),
        cmocka_unit_test(test_how_far_retained_messages_have_got_only_grows),
        cmocka_unit_test(test_a_late_deletion_leaves_the_next_row_of_that_identifier_alone),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
