/* test_command.c - commands to bytes and back, and bytes that are no commands. */
#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>

#include <cmocka.h>

#include "broker/lib/base/little_endian.h"
#include "storage/shard/command.h"

/* The body behind the kind. */
static struct cursor body_of(const struct buffer *b, enum command_kind kind)
{
    struct cursor c = cursor_of(buffer_view(b));

    assert_int_equal(read_u8(&c), kind);
    return c;
}

static struct stored_message sample(void)
{
    return (struct stored_message){
        .flags = 1 | STORED_RETAIN,
        .deadline_ms = 0x010203040506,
        .time_ms = 0xa1a2a3a4a5a6,
        .publisher = 0x1122334455667788,
        .topic = VIEW("a/b"),
        .props = VIEW("\x01\x01"),
        .payload = VIEW("hello"),
    };
}

static void assert_same_message(const struct stored_message *a, const struct stored_message *b)
{
    assert_int_equal(a->flags, b->flags);
    assert_true(a->deadline_ms == b->deadline_ms && a->time_ms == b->time_ms && a->publisher == b->publisher);
    assert_true(view_eq(a->topic, b->topic) && view_eq(a->props, b->props) && view_eq(a->payload, b->payload));
    assert_true(view_eq(a->sender, b->sender));
}

static void test_message_lies_as_drawn(void **state)
{
    static const uint8_t drawn[] = {
        0x05, 0x06, 0x05, 0x04, 0x03, 0x02, 0x01, 0xa6, 0xa5, 0xa4, 0xa3, 0xa2, 0xa1, 0x88,
        0x77, 0x66, 0x55, 0x44, 0x33, 0x22, 0x11, 0x03, 0x00, 0x02, 0x00, 0x00, 0x00, 0x05,
        0x00, 0x00, 0x00, 'a',  '/',  'b',  0x01, 0x01, 'h',  'e',  'l',  'l',  'o',
    };
    struct stored_message m = sample();
    struct stored_message back;
    struct buffer         b;
    struct cursor         c;
    (void)state;

    buffer_init(&b);
    stored_message_put(&b, &m);
    assert_int_equal(buffer_len(&b), sizeof(drawn));
    assert_memory_equal(buffer_view(&b).p, drawn, sizeof(drawn));
    assert_int_equal(sizeof(drawn), STORED_MESSAGE_HEAD + 3 + 2 + 5);
    c = cursor_of(buffer_view(&b));
    assert_true(stored_message_get(&c, &back));
    assert_same_message(&back, &m);
    buffer_fini(&b);
}

static void test_a_message_may_say_who_published_it(void **state)
{
    struct stored_message m = sample();
    struct stored_message back;
    struct buffer         b;
    struct cursor         c;
    (void)state;

    m.sender = VIEW("press\0ada");
    buffer_init(&b);
    stored_message_put(&b, &m);
    assert_int_equal(buffer_len(&b), stored_size(&m));
    c = cursor_of(buffer_view(&b));
    assert_true(stored_message_get(&c, &back));
    assert_same_message(&back, &m);
    assert_int_equal(cursor_left(&c), 0);
    buffer_fini(&b);
}

static void test_pub_carries_all_kinds_of_items(void **state)
{
    static const struct pub_item items[] = {
        { .flags = 0 },
        { .flags = PUB_RECEIPT, .sid = UINT64_MAX, .epoch = 7, .packet_id = 65535 },
        { .flags = PUB_RECEIPT | PUB_RECEIPT_ONLY, .sid = 1, .epoch = UINT32_MAX, .packet_id = 1 },
        { .flags = PUB_DUE, .due_ms = 0xffffffffffff },
        { .flags = PUB_RECEIPT | PUB_DUE, .sid = 5, .epoch = 6, .packet_id = 7, .due_ms = 8 },
        { .flags = PUB_ASKS_GROUPS },
    };
    struct producer who = { .site = 0x0102030405060708, .incarnation = 9, .lane = 10 };
    struct producer back_who;
    struct pub_item back;
    struct cursor   c;
    struct buffer   b;
    uint64_t        number;
    (void)state;

    buffer_init(&b);
    pub_begin(&b, who, 77);
    for (size_t i = 0; i < ARRAY_LEN(items); i++) {
        struct pub_item item = items[i];

        item.message = sample();
        pub_add(&b, &item);
    }
    c = body_of(&b, CMD_PUB);
    assert_true(pub_get(&c, &back_who, &number));
    assert_true(back_who.site == who.site && back_who.incarnation == 9 && back_who.lane == 10 && number == 77);
    for (size_t i = 0; i < ARRAY_LEN(items); i++) {
        struct stored_message m = sample();

        assert_true(pub_next(&c, &back));
        assert_int_equal(back.flags, items[i].flags);
        assert_true(back.sid == items[i].sid && back.epoch == items[i].epoch);
        assert_true(back.packet_id == items[i].packet_id && back.due_ms == items[i].due_ms);
        assert_same_message(&back.message, &m);
    }
    assert_false(pub_next(&c, &back));
    assert_false(cursor_failed(&c));    /* the end, not damage */
    buffer_fini(&b);
}

static void test_other_commands_come_back(void **state)
{
    struct iadd       iadd = { .kind = 1,
                               .wants = WANTS_QOS12,
                               .wide = true,
                               .client_shard = 0xfffe,
                               .max_len = 1000,
                               .filter = VIEW("$share/g/a/#") };
    struct idel       idel = { .fid = 1ull << 40, .client_shard = 3, .token = 99 };
    struct floor_item floors[2] = { { 1, 2, 3 }, { UINT64_MAX, UINT16_MAX, UINT64_MAX } };
    struct trim_item  trims[2] = { { 1, 2, TRIM_RETENTION }, { 3, 4, TRIM_QUEUE_FULL } };
    struct rrel       rrel = { .sid = 5, .epoch = 6, .packet_id = 7 };
    struct iadd       iadd2;
    struct idel       idel2;
    struct floor_item floor;
    struct trim_item  trim;
    struct rrel       rrel2;
    struct cursor     c;
    struct buffer     b;
    uint64_t          number;
    (void)state;

    buffer_init(&b);
    iadd_put(&b, &iadd);
    c = body_of(&b, CMD_IADD);
    assert_true(iadd_get(&c, &iadd2));
    assert_true(iadd2.kind == 1 && iadd2.wants == WANTS_QOS12 && iadd2.wide && iadd2.client_shard == 0xfffe);
    assert_true(iadd2.max_len == 1000 && view_eq(iadd2.filter, iadd.filter));

    buffer_clear(&b);
    idel_put(&b, &idel);
    c = body_of(&b, CMD_IDEL);
    assert_true(idel_get(&c, &idel2));
    assert_true(idel2.fid == idel.fid && idel2.client_shard == 3 && idel2.token == 99);

    buffer_clear(&b);
    floors_begin(&b);
    for (int i = 0; i < 2; i++)
        floors_add(&b, &floors[i]);
    c = body_of(&b, CMD_FLOORS);
    for (int i = 0; i < 2; i++) {
        assert_true(floors_next(&c, &floor));
        assert_true(floor.fid == floors[i].fid && floor.client_shard == floors[i].client_shard &&
                    floor.n == floors[i].n);
    }
    assert_false(floors_next(&c, &floor));
    assert_false(cursor_failed(&c));

    buffer_clear(&b);
    trim_begin(&b);
    for (int i = 0; i < 2; i++)
        trim_add(&b, &trims[i]);
    c = body_of(&b, CMD_TRIM);
    for (int i = 0; i < 2; i++) {
        assert_true(trim_next(&c, &trim));
        assert_true(trim.fid == trims[i].fid && trim.n == trims[i].n && trim.reason == trims[i].reason);
    }
    assert_false(trim_next(&c, &trim));
    assert_false(cursor_failed(&c));

    buffer_clear(&b);
    rrel_put(&b, &rrel);
    c = body_of(&b, CMD_RREL);
    assert_true(rrel_get(&c, &rrel2));
    assert_true(rrel2.sid == 5 && rrel2.epoch == 6 && rrel2.packet_id == 7);

    buffer_clear(&b);
    rdrop_put(&b, 12);
    c = body_of(&b, CMD_RDROP);
    assert_true(rdrop_get(&c, &number) && number == 12);

    buffer_clear(&b);
    fire_put(&b, 13);
    c = body_of(&b, CMD_FIRE);
    assert_true(fire_get(&c, &number) && number == 13);

    struct ddrop drop;

    buffer_clear(&b);
    ddrop_put(&b, &(struct ddrop){ 14, 15 });
    c = body_of(&b, CMD_DDROP);
    assert_true(ddrop_get(&c, &drop) && drop.due_ms == 14 && drop.seq == 15);

    struct retained_life life;
    struct view          topic;

    buffer_clear(&b);
    tend_begin(&b, &(struct retained_life){ 16, true });
    tend_add(&b, VIEW("a"));
    tend_add(&b, VIEW("b/c"));
    c = body_of(&b, CMD_TEND);
    assert_true(tend_get(&c, &life) && life.ms == 16 && life.overrides);
    assert_true(tend_next(&c, &topic) && view_eq(topic, VIEW("a")));
    assert_true(tend_next(&c, &topic) && view_eq(topic, VIEW("b/c")));
    assert_false(tend_next(&c, &topic));
    assert_false(cursor_failed(&c));
    buffer_fini(&b);
}

/* Every command cut short anywhere is refused; the copy is exact, so that a read beyond it is seen. */
static void test_what_is_cut_short_is_refused(void **state)
{
    struct pub_item item = { .flags = PUB_RECEIPT | PUB_DUE, .message = sample() };
    struct iadd     iadd = { .filter = VIEW("a") };
    struct buffer   b;
    (void)state;

    buffer_init(&b);
    pub_begin(&b, (struct producer){ 1, 2, 3 }, 4);
    pub_add(&b, &item);
    for (size_t n = 1; n < buffer_len(&b); n++) {
        char           *exact = malloc(n);
        struct cursor   c;
        struct producer p;
        struct pub_item got;
        uint64_t        number;

        memcpy(exact, buffer_view(&b).p, n);
        c = cursor_of((struct view){ exact + 1, n - 1 });
        if (pub_get(&c, &p, &number))
            assert_false(pub_next(&c, &got));
        assert_true(cursor_failed(&c) || n == 1 + 8 + 4 + 4 + 8);    /* without items it is a whole, empty batch */
        free(exact);
    }
    buffer_clear(&b);
    iadd_put(&b, &iadd);
    for (size_t n = 1; n < buffer_len(&b); n++) {
        struct cursor c = cursor_of((struct view){ buffer_view(&b).p + 1, n - 1 });

        assert_false(iadd_get(&c, &iadd));
        assert_true(cursor_failed(&c));
    }
    buffer_fini(&b);
}

static void test_values_no_maker_writes_are_refused(void **state)
{
    static const struct { size_t at; uint8_t value; } cases[] = {
        { 25, 0x08 },            /* an unknown flag of the item */
        { 25, 0x02 },            /* only the receipt, and no receipt */
        { 26, 0x03 },            /* QoS 3 */
        { 26, 0x81 },            /* of QoS 1, and it yields to others */
        { 26 + 21, 0x00 },       /* no topic */
    };
    struct pub_item item = { .message = sample() };
    struct producer p;
    struct pub_item got;
    struct buffer   b;
    uint64_t        number;
    (void)state;

    buffer_init(&b);
    pub_begin(&b, (struct producer){ 1, 2, 3 }, 4);
    pub_add(&b, &item);
    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        char          right = b.data[cases[i].at];
        struct cursor c;

        b.data[cases[i].at] = (char)cases[i].value;
        c = body_of(&b, CMD_PUB);
        assert_true(pub_get(&c, &p, &number));
        assert_false(pub_next(&c, &got));
        assert_true(cursor_failed(&c));
        b.data[cases[i].at] = right;
    }
    buffer_fini(&b);
}

/* What an entry has, by the first letter: the kind of each command. */
static void test_a_cut_leaves_what_publishers_did(void **state)
{
    static const struct { uint8_t kind; bool stays; } cases[] = {
        { CMD_PUB, true },    { CMD_IADD, true },    { CMD_RREL, true },   { CMD_BLOB, true },    { CMD_FIRE, true },
        { CMD_IDEL, false },  { CMD_FLOORS, false }, { CMD_GDONE, false }, { CMD_GASSIGN, false },
        { CMD_CLAIM, false }, { CMD_SUBC, false },   { CMD_PROG, false },  { CMD_WDONE, false },
    };
    struct buffer entry;
    const char   *p;
    (void)state;

    buffer_init(&entry);
    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        put_le(&entry, 1 + i, 4);
        put_le(&entry, cases[i].kind, 1);
        for (size_t k = 0; k < i; k++)
            put_le(&entry, CMD_PROG, 1);    /* no kind: a body */
    }
    commands_forget_readers((char *)(uintptr_t)buffer_view(&entry).p, buffer_len(&entry));
    p = buffer_view(&entry).p;
    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        assert_int_equal(p[4], cases[i].stays ? cases[i].kind : CMD_CLOCK);
        assert_true(i == 0 || p[5] == CMD_PROG);
        p += 5 + i;
    }
    buffer_fini(&entry);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_a_cut_leaves_what_publishers_did),
        cmocka_unit_test(test_message_lies_as_drawn),
        cmocka_unit_test(test_a_message_may_say_who_published_it),
        cmocka_unit_test(test_pub_carries_all_kinds_of_items),
        cmocka_unit_test(test_other_commands_come_back),
        cmocka_unit_test(test_what_is_cut_short_is_refused),
        cmocka_unit_test(test_values_no_maker_writes_are_refused),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
