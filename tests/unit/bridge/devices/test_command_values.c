/* What a command's JSON becomes for a tag's type. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "bridge/devices/opcua/codec/encode.h"
#include "bridge/devices/s7/s7_value.h"
#include "broker/lib/expr/json_text.h"

static json_t *read_value(const char *text)
{
    return json_text_read(view_of(text), JSON_DECODE_ANY | JSON_TEXT_KEEP_NUMBERS, nullptr);
}

static void test_an_integer_tag_gets_every_digit_or_nothing(void **state UNUSED)
{
    static const struct {
        const char         *json;
        enum tag_type       type;
        enum command_result result;
    } cases[] = {
        { "9007199254740993", TAG_I64, COMMAND_OK },
        { "9007199254740991.0", TAG_I64, COMMAND_OK },
        { "9007199254740993.0", TAG_I64, COMMAND_INVALID },
        { "18446744073709551615", TAG_U64, COMMAND_OK },
        { "1.2345678901234567891e19", TAG_U64, COMMAND_INVALID },
        { "1e30", TAG_U64, COMMAND_OUT_OF_RANGE },
        { "9007199254740993", TAG_F32, COMMAND_OK },
    };

    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        json_t          *json = read_value(cases[i].json);
        struct tag_value v;

        assert_int_equal(tag_value_from_json(json, cases[i].type, nullptr, &v), cases[i].result);
        json_decref(json);
    }
}

static void test_a_number_beyond_64_bits_is_no_text(void **state UNUSED)
{
    json_t            *json = read_value("18446744073709551615");
    struct buffer      out = { 0 }, why = { 0 };
    struct s7_variable v;

    assert_null(s7_variable_parse(VIEW("DB1.DBX0.0"), VIEW("String"), &v));
    assert_int_equal(s7_value_write(&v, json, nullptr, &out), COMMAND_INVALID);
    assert_int_equal(opcua_encode(opcua_builtin_type(OPCUA_STRING), -1, json, nullptr, &out, &why), COMMAND_INVALID);
    assert_int_equal(opcua_encode(opcua_builtin_type(OPCUA_VARIANT), -1, json, nullptr, &out, &why), COMMAND_INVALID);
    buffer_fini(&out);
    buffer_fini(&why);
    json_decref(json);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_an_integer_tag_gets_every_digit_or_nothing),
        cmocka_unit_test(test_a_number_beyond_64_bits_is_no_text),
    };

    return cmocka_run_group_tests(tests, nullptr, nullptr);
}
