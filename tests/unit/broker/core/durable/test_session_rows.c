/* test_session_rows.c - a session's rows, as they come to a node without them. */
#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>

#include <cmocka.h>

#include "broker/core/durable/session/session_rows.h"
#include "broker/core/durable/shard_far.h"
#include "tests/unit/storage/shard/client_fixture.h"

enum { MANY = 2300, BIG = 400 * 1024 };

/* What came of it, in the order of its rows. */
enum { PARTS = 7 };

struct made {
    struct buffer text;          /* "filter@t:fid:base ...", then "packet id:kind=n ..." */
    unsigned      subscriptions;
    unsigned      windows;
    unsigned      parts;
    unsigned      portions;
    size_t        largest;
};

static void note_subscription(struct made *made, struct subscription_row *row)
{
    made->subscriptions++;
    buffer_printf(&made->text, "%.*s", VIEW_ARG(row->filter));
    for (unsigned i = 0; i < row->place_count; i++) {
        struct cursor_state c = { 0 };
        uint16_t            t;
        uint64_t            fid;

        place_get(&row->places, &t, &fid);
        assert_true(cursor_state_get(&row->cursors, &c));
        buffer_printf(&made->text, "@%u:%llu:%llu", t, (unsigned long long)fid, (unsigned long long)c.base);
        for (size_t k = 0; k < c.bitmap.len; k++)
            buffer_printf(&made->text, "+%02x", (uint8_t)c.bitmap.p[k]);
    }
    buffer_printf(&made->text, " ");
}

static void note_window(struct made *made, const struct window_row *row)
{
    made->windows++;
    buffer_printf(&made->text, "%u:%u=%llu/%zu ", row->packet_id, row->kind, (unsigned long long)row->n,
                  row->message.len);
}

/* One portion, there and back. False: it was the last. */
static bool take_portion(struct bench *b, uint64_t sid, struct session_place *at, struct made *made)
{
    struct buffer            question = { 0 }, answer = { 0 };
    struct cursor            asked, c;
    struct session_place     from;
    struct session_rows_item item;
    uint64_t                 asked_sid;
    bool                     more = false;
    bool                     over = false;

    session_rows_ask(&question, sid, at);
    asked = cursor_of(buffer_view(&question));
    assert_true(session_rows_asked(&asked, &asked_sid, &from));
    session_rows_read(shard_client(b->shard), asked_sid, from, &answer);
    c = cursor_of(buffer_view(&answer));
    while (session_rows_next(&c, &item)) {
        assert_false(over);
        if (item.kind == SESSION_HAS_SUBSCRIPTION)
            note_subscription(made, &item.subscription);
        else if (item.kind == SESSION_HAS_WINDOW)
            note_window(made, &item.window);
        else if (item.kind == SESSION_HAS_PART)
            assert_int_equal(item.part.number, made->parts++ % PARTS);
        else
            over = true;
        if (item.kind == SESSION_GOES_ON)
            *at = item.next;
        more = item.kind == SESSION_GOES_ON;
    }
    assert_true(over && !cursor_failed(&c));
    made->portions++;
    made->largest = max_size(made->largest, buffer_len(&answer));
    buffer_fini(&question);
    buffer_fini(&answer);
    return more;
}

static struct made take_all(struct bench *b, uint64_t sid)
{
    struct session_place at = { 0 };
    struct made          made = { 0 };

    while (take_portion(b, sid, &at, &made)) {}
    assert_true(made.largest <= FAR_ANSWER_MAX);
    return made;
}

static void test_a_session_comes_with_cursors_and_what_is_in_flight(void **state)
{
    struct bench      *b = bench_new(NULL, NULL);
    struct session_ref s = claim_session(b, "c"), other = claim_session(b, "d");
    struct window_row  w;
    struct made        made;

    (void)state;
    subscribe(b, &s, "a/#", 5, 10, 1);
    subscribe(b, &other, "b", 6, 0, 2);
    advance(b, &s, "a/#", 12, VIEW("\x06"));
    w = window_of(b, &s, "a/#", WINDOW_QOS2_SENT, 7, 13);
    wput(b, &s, &w);
    w = (struct window_row){ .packet_id = 9, .kind = WINDOW_QOS2_SENT, .qos = 2, .is_inline = true, .n = 77, .message = VIEW("what") };
    wput(b, &s, &w);
    made = take_all(b, s.sid);
    buffer_append(&made.text, "", 1);
    assert_string_equal(buffer_view(&made.text).p, "a/#@1:5:12+06 7:2=13/0 9:2=77/4 ");
    buffer_fini(&made.text);
    bench_free(b);
}

static void test_a_large_session_comes_in_portions_each_row_once(void **state)
{
    struct bench      *b = bench_new(NULL, NULL);
    struct session_ref s = claim_session(b, "c");
    char              *big = mem_zalloc(BIG);
    struct made        made;

    (void)state;
    for (unsigned i = 0; i < MANY; i++) {
        char filter[16];

        (void)snprintf(filter, sizeof(filter), "f/%u", i);
        subscribe(b, &s, filter, i + 1, 0, i + 1);
    }
    for (uint16_t i = 1; i <= 9; i++)
        wput(b, &s, &(struct window_row){ .packet_id = i, .kind = WINDOW_QOS2_SENT, .qos = 2, .is_inline = true, .n = i, .message = { big, BIG } });
    made = take_all(b, s.sid);
    assert_int_equal(made.subscriptions, MANY);
    assert_int_equal(made.windows, 9);
    assert_true(made.portions >= 5);
    buffer_fini(&made.text);
    free(big);
    bench_free(b);
}

static void test_parts_come_once_and_end_with_their_row(UNUSED void **state)
{
    struct bench      *b = bench_new(NULL, NULL);
    struct session_ref s = claim_session(b, "c");
    struct window_row  w = { .kind = WINDOW_QOS2_SENT, .qos = 2, .is_inline = true, .n = 1, .message = VIEW("m") };
    char              *bytes = mem_zalloc(BLOB_PART_MAX);
    struct made        made;

    for (w.packet_id = 1; w.packet_id <= 3; w.packet_id++) {
        if (w.packet_id != 3) /* parts without a row are ignored */
            wput(b, &s, &w);
        for (unsigned i = 0; i < PARTS + 2; i++) { /* a second attempt repeats some */
            struct window_part part = { w.packet_id, (uint16_t)(i % PARTS), { bytes, BLOB_PART_MAX } };

            prog(b, &s, &(struct progress_item){ .kind = PROGRESS_WINDOW_PART, .part = part }, 1);
        }
    }
    bench_checkpoint(b);
    bench_crash(b);
    made = take_all(b, s.sid);
    assert_true(made.windows == 2 && made.parts == 2 * PARTS);
    wrel(b, &s, 1);
    assert_int_equal(count_rows(b, TABLE_W, s.sid), 2 + PARTS);
    w.packet_id = 2;
    prog(b, &s, &(struct progress_item){ .kind = PROGRESS_WINDOW_DELETE, .window = w }, 1);
    assert_int_equal(count_rows(b, TABLE_W, s.sid), 1);
    buffer_fini(&made.text);
    free(bytes);
    bench_free(b);
}

static void test_rows_that_were_cut_short_are_an_end(void **state)
{
    struct bench            *b = bench_new(NULL, NULL);
    struct session_ref       s = claim_session(b, "c");
    struct buffer            rows = { 0 };
    struct session_rows_item item;

    (void)state;
    subscribe(b, &s, "a", 5, 10, 1);
    wput(b, &s, &(struct window_row){ .packet_id = 9, .kind = WINDOW_QOS2_SENT, .qos = 2, .is_inline = true, .n = 1, .message = VIEW("m") });
    session_rows_read(shard_client(b->shard), s.sid, (struct session_place){ 0 }, &rows);
    for (size_t len = 0; len < buffer_len(&rows); len++) {
        char         *cut = mem_strndup((struct view){ buffer_view(&rows).p, len });    /* so that a sanitizer sees its end */
        struct cursor c = cursor_of((struct view){ cut, len });
        unsigned      items = 0;

        while (session_rows_next(&c, &item))
            items++;
        assert_true(items < 3 && item.kind != SESSION_ENDS);
        free(cut);
    }
    buffer_fini(&rows);
    bench_free(b);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_a_session_comes_with_cursors_and_what_is_in_flight),
        cmocka_unit_test(test_a_large_session_comes_in_portions_each_row_once),
        cmocka_unit_test(test_parts_come_once_and_end_with_their_row),
        cmocka_unit_test(test_rows_that_were_cut_short_are_an_end),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
