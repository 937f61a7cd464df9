/* test_record.c - the stored form of a rule's result. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "bridge/sql/record.h"
#include "bridge/sql/sql_parts.h"
#include "broker/lib/base/little_endian.h"

static void put_text(struct buffer *out, struct view text)
{
    put_le_varint(out, text.len);
    buffer_append_view(out, text);
}

static void check_member(struct member m, size_t room)
{
    struct value  map = { .type = VALUE_MAP, .members = &m, .count = 1 }, read;
    struct buffer record = { 0 }, expected = { 0 };
    struct view   key;
    struct eval   e;
    char          error[80];

    buffer_append_view(&expected, VIEW("\2\7\0\0\0\0\0\5\0\0\0\0\0\0\0\1\0k"));
    put_le(&expected, VALUE_MAP, 1);
    put_le_varint(&expected, 1);
    put_text(&expected, m.key);
    put_le(&expected, m.value.type, 1);
    if (m.value.type == VALUE_STRING)
        put_text(&expected, m.value.string);
    if (m.value.type == VALUE_INT)
        put_le(&expected, (uint64_t)m.value.number, 8);

    (void)buffer_reserve(&record, room);
    assert_true(record_put(&record, VIEW("k"), &map));
    record_identify(&record, 0, 7, 5);
    assert_true(view_eq(buffer_view(&record), buffer_view(&expected)));

    eval_begin(&e, error, sizeof(error));
    assert_true(record_get(&e, buffer_view(&record), &key, &read));
    assert_true(value_same(&read, &map));
    for (size_t len = 0; len < buffer_len(&record); len++)
        assert_false(record_get(&e, (struct view){ record.data, len }, &key, &read));
    eval_end(&e);
    buffer_fini(&record);
    buffer_fini(&expected);
}

static void test_members_of_every_length_have_the_documented_form_and_no_prefix_is_a_record(void **state)
{
    char bytes[300];

    (void)state;
    for (size_t i = 0; i < sizeof(bytes); i++)
        bytes[i] = (char)(i % 17); /* also looks like tags and lengths */
    for (size_t room = 1; room <= 1024; room *= 1024) {
        for (struct view text = { bytes, 0 }; text.len < sizeof(bytes); text.len++) {
            check_member((struct member){ VIEW("name"), value_string(text) }, room);
            check_member((struct member){ text, value_string(text) }, room);
            check_member((struct member){ text, value_int(-2) }, room);
            check_member((struct member){ text, { .type = VALUE_UNDEFINED } }, room);
            check_member((struct member){ text, { .type = VALUE_NULL } }, room);
        }
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_members_of_every_length_have_the_documented_form_and_no_prefix_is_a_record),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
