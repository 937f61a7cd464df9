/* test_client_command.c - commands of a client shard to bytes and back, and bytes that are no commands. */
#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>

#include <cmocka.h>

#include "broker/lib/base/little_endian.h"
#include "tests/unit/model.h"
#include "tests/unit/storage/shard/client_forms.h"

static const struct session_ref session = { VIEW("oven-7"), 0x0003000000000009, 0x01020304 };
static const struct cursor_name name = { 0x1122334455667788, 2, 3, 4, 0x99 };
static const uint8_t            bits[CURSOR_BITMAP_MAX] = { 0x81, [127] = 0x80 };

static struct progress_item cursor_item(uint64_t base, size_t len)
{
    struct progress_item item = { .kind = PROGRESS_CURSOR, .name = name };

    item.cursor = (struct cursor_state){ base, { (const char *)bits, len } };
    return item;
}

static struct progress_item window_item(uint8_t kind, struct window_row w)
{
    return (struct progress_item){ .kind = kind, .window = w };
}

static const struct window_row indexed = { .packet_id = 65535,
                                           .kind = WINDOW_QOS2_SENT,
                                           .qos = 2,
                                           .n = UINT64_MAX,
                                           .cursor = { 0x1122334455667788, 2, 3, 4, 0x99 } };
static const struct window_row with_message = { .packet_id = 1,
                                                .kind = WINDOW_QOS1,
                                                .qos = 1,
                                                .is_inline = true,
                                                .subscription_id = 268435455,
                                                .message = VIEW("a message") };

static void add_items(struct buffer *b)
{
    struct progress_item items[] = {
        cursor_item(0, 0),
        cursor_item(UINT64_MAX, CURSOR_BITMAP_MAX),
        window_item(PROGRESS_WINDOW_PUT, indexed),
        window_item(PROGRESS_WINDOW_PUT, with_message),
        window_item(PROGRESS_WINDOW_DELETE, (struct window_row){ .packet_id = 7, .n = 8, .cursor.fid = 9 }),
    };

    for (size_t i = 0; i < ARRAY_LEN(items); i++)
        progress_add(b, &items[i]);
}

/* ---- one of each ---- */

static void make_claim(struct buffer *b)
{
    claim_put(b, &(struct claim_command){ .client_id = VIEW("oven-7"),
                                          .site = 0x0102030405060708,
                                          .incarnation = 9,
                                          .clean = true,
                                          .version = 5,
                                          .expiry_s = UINT32_MAX,
                                          .receive_max = 65535,
                                          .will_delay_s = 30,
                                          .will = VIEW("gone"),
                                          .attributes = VIEW("zone") });
}

static void make_detach(struct buffer *b)
{
    detach_begin(b, &session, 3600, true);
    add_items(b);
}

static void make_subc(struct buffer *b)
{
    static const struct sub_place places[] = { { 0, 1, 2, 3 }, { 65535, UINT64_MAX, UINT64_MAX, UINT64_MAX } };

    subc_begin(b, &session);
    subc_add(b, &(struct subc_item){ .options = 0xff, .filter = VIEW("$share/g/#") });
    subc_add(b, &(struct subc_item){ .wants = WANTS_QOS12,
                                     .subscription_id = 268435455,
                                     .filter = VIEW("a/+"),
                                     .place_count = 2,
                                     .places = places });
}

static void make_unsub(struct buffer *b)
{
    unsub_begin(b, &session, VIEW("a/+"));
    add_items(b);
}

static void make_prog(struct buffer *b)
{
    prog_begin(b, &session);
    add_items(b);
}

static void make_wput(struct buffer *b)
{
    wput_put(b, &session, &indexed);
    add_items(b);
}

static void make_wrel(struct buffer *b)
{
    wrel_put(b, &session, 12);
    add_items(b);
}

static void make_expire(struct buffer *b)
{
    expire_put(b, &session, true);
}

static void make_sweep(struct buffer *b)
{
    sweep_put(b, session.sid);
}

static void make_floortick(struct buffer *b)
{
    floortick_begin(b);
    floortick_add(b, 0, 1);
    floortick_add(b, 65535, UINT64_MAX);
}

static void make_wdone(struct buffer *b)
{
    wdone_put(b, &session);
}

static void (*const makers[])(struct buffer *b) = {
    make_claim, make_detach, make_subc,  make_unsub,     make_prog,  make_wput,
    make_wrel,  make_expire, make_sweep, make_floortick, make_wdone,
};

/* ---- there and back ---- */

/* The body behind the kind. */
static struct cursor body_of(const struct buffer *b, enum command_kind kind)
{
    struct cursor c = cursor_of(buffer_view(b));

    assert_int_equal(read_u8(&c), kind);
    return c;
}

static void assert_session(const struct session_ref *s)
{
    assert_true(view_eq(s->client_id, session.client_id) && s->sid == session.sid && s->epoch == session.epoch);
}

static void assert_window(const struct window_row *a, const struct window_row *b)
{
    assert_true(a->packet_id == b->packet_id && a->kind == b->kind && a->qos == b->qos && a->n == b->n);
    assert_true(a->is_inline == b->is_inline && a->subscription_id == b->subscription_id);
    assert_true(view_eq(a->message, b->message) && a->cursor.fid == b->cursor.fid && a->cursor.t == b->cursor.t);
    assert_true(a->cursor.hash == b->cursor.hash && a->cursor.collision == b->cursor.collision &&
                a->cursor.place == b->cursor.place);
}

/* As add_items() made them, and nothing behind. */
static void assert_items(struct cursor *c)
{
    struct progress_item item;

    assert_true(progress_next(c, &item) && item.kind == PROGRESS_CURSOR && item.cursor.base == 0);
    assert_int_equal(item.cursor.bitmap.len, 0);
    assert_true(item.name.hash == name.hash && item.name.collision == 2 && item.name.place == 3 && item.name.t == 4 &&
                item.name.fid == 0x99);
    assert_true(progress_next(c, &item) && item.cursor.base == UINT64_MAX);
    assert_int_equal(item.cursor.bitmap.len, CURSOR_BITMAP_MAX);
    assert_memory_equal(item.cursor.bitmap.p, bits, CURSOR_BITMAP_MAX);
    assert_true(progress_next(c, &item) && item.kind == PROGRESS_WINDOW_PUT);
    assert_window(&item.window, &indexed);
    assert_true(progress_next(c, &item) && item.kind == PROGRESS_WINDOW_PUT);
    assert_window(&item.window, &with_message);
    assert_true(progress_next(c, &item) && item.kind == PROGRESS_WINDOW_DELETE);
    assert_true(item.window.packet_id == 7 && item.window.n == 8 && item.window.cursor.fid == 9);
    assert_false(progress_next(c, &item));
    assert_false(cursor_failed(c));    /* the end, not damage */
}

static void test_a_claim_and_its_answer_come_back(void **state)
{
    struct claim_answer  answer = { .epoch = 7, .present = true, .created_ms = 0xa1a2a3a4a5a6, .ended_sid = 5 };
    struct claim_answer  answer2;
    struct claim_command claim;
    struct buffer        b;
    struct cursor        c;
    (void)state;

    buffer_init(&b);
    make_claim(&b);
    c = body_of(&b, CMD_CLAIM);
    assert_true(claim_get(&c, &claim));
    assert_true(view_eq_str(claim.client_id, "oven-7") && claim.site == 0x0102030405060708 && claim.incarnation == 9);
    assert_true(claim.clean && claim.version == 5 && claim.expiry_s == UINT32_MAX && claim.receive_max == 65535);
    assert_true(claim.will_delay_s == 30 && view_eq_str(claim.will, "gone") && view_eq_str(claim.attributes, "zone"));
    buffer_clear(&b);
    claim_answer_put(&b, &answer);
    c = cursor_of(buffer_view(&b));
    assert_true(claim_answer_get(&c, &answer2));
    assert_true(answer2.epoch == 7 && answer2.present && answer2.created_ms == 0xa1a2a3a4a5a6 &&
                answer2.ended_sid == 5);
    buffer_fini(&b);
}

static void test_subscriptions_come_back(void **state)
{
    struct session_ref s;
    struct subc_item   item;
    struct sub_place   p;
    struct buffer      b;
    struct cursor      c;
    struct view        filter;
    (void)state;

    buffer_init(&b);
    make_subc(&b);
    c = body_of(&b, CMD_SUBC);
    assert_true(subc_get(&c, &s));
    assert_session(&s);
    assert_true(subc_next(&c, &item));
    assert_true(item.options == 0xff && item.wants == 0 && item.subscription_id == 0 && item.place_count == 0);
    assert_true(view_eq_str(item.filter, "$share/g/#"));
    assert_true(subc_next(&c, &item) && item.subscription_id == 268435455 && item.wants == WANTS_QOS12);
    assert_true(view_eq_str(item.filter, "a/+") && item.place_count == 2);
    assert_true(sub_place_get(&c, &p) && p.t == 0 && p.fid == 1 && p.start == 2 && p.token == 3);
    assert_true(sub_place_get(&c, &p) && p.t == 65535 && p.fid == UINT64_MAX && p.start == UINT64_MAX);
    assert_false(subc_next(&c, &item));
    assert_false(cursor_failed(&c));
    buffer_clear(&b);
    make_unsub(&b);
    c = body_of(&b, CMD_UNSUB);
    assert_true(unsub_get(&c, &s, &filter) && view_eq_str(filter, "a/+"));
    assert_session(&s);
    assert_items(&c);
    buffer_fini(&b);
}

static void test_progress_comes_back(void **state)
{
    struct session_ref s;
    struct buffer      b;
    struct cursor      c;
    uint32_t           expiry_s;
    uint16_t           packet_id;
    bool               will_stays;
    (void)state;

    buffer_init(&b);
    make_prog(&b);
    c = body_of(&b, CMD_PROG);
    assert_true(prog_get(&c, &s));
    assert_session(&s);
    assert_items(&c);
    buffer_clear(&b);
    make_detach(&b);
    c = body_of(&b, CMD_DETACH);
    assert_true(detach_get(&c, &s, &expiry_s, &will_stays) && expiry_s == 3600 && will_stays);
    assert_session(&s);
    assert_items(&c);
    buffer_clear(&b);
    make_wrel(&b);
    c = body_of(&b, CMD_WREL);
    assert_true(wrel_get(&c, &s, &packet_id) && packet_id == 12);
    assert_session(&s);
    assert_items(&c);
    buffer_fini(&b);
}

static void test_the_rest_comes_back(void **state)
{
    struct freed_interest freed = { 65535, UINT64_MAX, 3 };
    struct freed_interest freed2;
    struct session_ref    s;
    struct window_row     w;
    struct buffer         b;
    struct cursor         c;
    uint64_t              number;
    uint16_t              t;
    enum expire_mode      mode;
    (void)state;

    buffer_init(&b);
    make_wput(&b);
    c = body_of(&b, CMD_WPUT);
    assert_true(wput_get(&c, &s, &w));
    assert_session(&s);
    assert_window(&w, &indexed);
    buffer_clear(&b);
    make_expire(&b);
    c = body_of(&b, CMD_EXPIRE);
    assert_true(expire_get(&c, &s, &mode) && mode == EXPIRE_FORCE);
    buffer_clear(&b);
    make_sweep(&b);
    c = body_of(&b, CMD_SWEEP);
    assert_true(sweep_get(&c, &number) && number == session.sid);
    buffer_clear(&b);
    make_floortick(&b);
    c = body_of(&b, CMD_FLOORTICK);
    assert_true(floortick_next(&c, &t, &number) && t == 0 && number == 1);
    assert_true(floortick_next(&c, &t, &number) && t == 65535 && number == UINT64_MAX);
    assert_false(floortick_next(&c, &t, &number));
    buffer_clear(&b);
    make_wdone(&b);
    c = body_of(&b, CMD_WDONE);
    assert_true(wdone_get(&c, &s));
    assert_session(&s);
    buffer_clear(&b);
    freed_put(&b, &freed);
    c = cursor_of(buffer_view(&b));
    assert_true(freed_next(&c, &freed2) && freed2.t == 65535 && freed2.fid == UINT64_MAX && freed2.token == 3);
    assert_false(freed_next(&c, &freed2));
    buffer_fini(&b);
}

/* ---- damage ---- */

/* A copy of exactly this size, so that reading past its end is seen. True: it was taken for a command. */
static bool decodes_to_itself(const char *p, size_t n)
{
    char         *exact = mem_strndup((struct view){ p, n });
    struct cursor c;
    struct buffer b;
    bool          good;

    exact = mem_realloc(exact, n);
    c = cursor_of((struct view){ exact, n });
    buffer_init(&b);
    good = client_again(read_u8(&c), &c, &b);
    if (good)
        assert_true(view_eq(buffer_view(&b), (struct view){ exact, n }));
    else
        assert_true(cursor_left(&c) == 0 || !cursor_failed(&c));    /* a cursor that failed reads no further */
    buffer_fini(&b);
    free(exact);
    return good;
}

/* Those with items are whole behind each of them. */
static void test_what_is_cut_short_is_refused(void **state)
{
    static const unsigned whole[] = { 1, 6, 3, 6, 6, 6, 6, 1, 1, 3, 1 };
    (void)state;

    for (size_t i = 0; i < ARRAY_LEN(makers); i++) {
        struct buffer b;
        unsigned      good = 0;

        buffer_init(&b);
        makers[i](&b);
        for (size_t n = 1; n <= buffer_len(&b); n++)
            good += decodes_to_itself(buffer_view(&b).p, n);
        assert_int_equal(good, whole[i]);
        assert_true(decodes_to_itself(buffer_view(&b).p, buffer_len(&b)));
        buffer_fini(&b);
    }
}

static void test_random_damage_is_refused_or_another_command(void **state)
{
    (void)state;

    rnd_state = 11;
    for (size_t i = 0; i < ARRAY_LEN(makers); i++) {
        struct buffer b;

        buffer_init(&b);
        for (unsigned k = 0; k < 2000; k++) {
            buffer_clear(&b);
            makers[i](&b);
            for (unsigned edits = 1 + rnd(3); edits > 0; edits--)
                b.data[b.start + 1 + rnd((uint32_t)buffer_len(&b) - 1)] = (char)(rnd(2) ? rnd(256) : rnd(3));
            (void)decodes_to_itself(buffer_view(&b).p, buffer_len(&b));
        }
        buffer_fini(&b);
    }
}

static void test_random_bytes_are_no_harm(void **state)
{
    char bytes[64];
    (void)state;

    rnd_state = 12;
    for (unsigned i = 0; i < 50000; i++) {
        size_t n = 1 + rnd(sizeof(bytes));

        for (size_t k = 0; k < n; k++)
            bytes[k] = (char)(rnd(3) ? rnd(4) : rnd(256));
        bytes[0] = (char)(CMD_CLAIM + rnd(CMD_WDONE - CMD_CLAIM + 1));
        (void)decodes_to_itself(bytes, n);
    }
}

/* The last byte of each command that has one form for it. */
static void test_values_no_maker_writes_are_refused(void **state)
{
    struct buffer b;
    (void)state;

    buffer_init(&b);
    make_expire(&b);
    b.data[b.end - 1] = EXPIRE_TIMED_OUT + 1;
    assert_false(decodes_to_itself(buffer_view(&b).p, buffer_len(&b)));
    for (size_t i = 0; i < ARRAY_LEN(makers); i++) {
        buffer_clear(&b);
        makers[i](&b);
        put_le(&b, 0, 1);    /* neither an item nor the end */
        assert_false(decodes_to_itself(buffer_view(&b).p, buffer_len(&b)));
    }
    buffer_clear(&b);
    wput_put(&b, &session, &with_message);    /* of QoS 1 */
    assert_false(decodes_to_itself(buffer_view(&b).p, buffer_len(&b)));
    buffer_clear(&b);
    prog_begin(&b, &session);
    progress_add(&b, &(struct progress_item){ .kind = PROGRESS_WINDOW_PUT });    /* of no kind */
    assert_false(decodes_to_itself(buffer_view(&b).p, buffer_len(&b)));
    buffer_fini(&b);
}

static bool varint_is_refused(const char *bytes, size_t n)
{
    struct cursor c = cursor_of((struct view){ bytes, n });

    (void)read_le_varint(&c);
    return cursor_failed(&c) && cursor_left(&c) == 0;
}

static void test_a_base_has_one_form(void **state)
{
    static const uint64_t values[] = { 0, 1, 127, 128, 16383, 16384, UINT64_MAX >> 1, UINT64_MAX };
    struct buffer         b;
    (void)state;

    buffer_init(&b);
    for (size_t i = 0; i < ARRAY_LEN(values); i++) {
        struct cursor c;

        buffer_clear(&b);
        put_le_varint(&b, values[i]);
        c = cursor_of(buffer_view(&b));
        assert_true(read_le_varint(&c) == values[i] && !cursor_failed(&c) && cursor_left(&c) == 0);
    }
    assert_true(varint_is_refused("\x80\x00", 2));                                    /* a shorter form exists */
    assert_true(varint_is_refused("\xff\xff\xff\xff\xff\xff\xff\xff\xff\x02", 10));    /* 65 bits */
    assert_true(varint_is_refused("\xff\xff\xff\xff\xff\xff\xff\xff\xff\x81\x00", 11));
    assert_true(varint_is_refused("\x80", 1));
    buffer_fini(&b);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_a_claim_and_its_answer_come_back),
        cmocka_unit_test(test_subscriptions_come_back),
        cmocka_unit_test(test_progress_comes_back),
        cmocka_unit_test(test_the_rest_comes_back),
        cmocka_unit_test(test_what_is_cut_short_is_refused),
        cmocka_unit_test(test_random_damage_is_refused_or_another_command),
        cmocka_unit_test(test_random_bytes_are_no_harm),
        cmocka_unit_test(test_values_no_maker_writes_are_refused),
        cmocka_unit_test(test_a_base_has_one_form),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
