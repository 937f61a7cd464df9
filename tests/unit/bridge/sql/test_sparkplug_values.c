/* Numbers keep their digits and their sign in spb_decode() and spb_encode(), or the rule fails. */
#include "bridge/sql/schema/schema.h"
#include "bridge/sql/schema/sparkplug_integer.h"
#include "broker/lib/base/qsbr.h"
#include "conf/settings/conf.h"
#include "tests/unit/bridge/one_message.h"

enum { INT8 = 1, INT16, INT32, INT64, UINT8, UINT16, UINT32, UINT64, FLOAT, DOUBLE };

static void test_only_the_bits_of_a_type_or_their_sign_extension_fit(void **state UNUSED)
{
    static const struct {
        int                datatype;
        unsigned           field_bits;
        uint64_t           wire;
        enum sparkplug_fit fit;
        int64_t            number;
    } cases[] = {
        { INT16, 32, 32767, SPARKPLUG_FITS, 32767 },
        { INT16, 32, 0x8000, SPARKPLUG_FITS, -32768 },
        { INT16, 32, 0xFFFF8000, SPARKPLUG_FITS, -32768 },
        { INT16, 64, UINT64_MAX, SPARKPLUG_FITS, -1 },
        { INT16, 32, 70000, SPARKPLUG_OUT_OF_RANGE, 70000 },
        { INT16, 32, 0xFFFF7FFF, SPARKPLUG_OUT_OF_RANGE, -32769 },
        { INT8, 32, 256, SPARKPLUG_OUT_OF_RANGE, 256 },
        { INT32, 32, 0x80000000, SPARKPLUG_FITS, INT32_MIN },
        { INT32, 64, 0x100000005, SPARKPLUG_OUT_OF_RANGE, 0x100000005 },
        { INT64, 64, UINT64_C(1) << 63, SPARKPLUG_FITS, INT64_MIN },
        { INT64, 32, 0xFFFFFFFB, SPARKPLUG_SIGN_UNKNOWN, 0xFFFFFFFB },
        { UINT8, 32, 255, SPARKPLUG_FITS, 255 },
        { UINT16, 32, 0xFFFFFFFB, SPARKPLUG_OUT_OF_RANGE, 0xFFFFFFFB },
        { UINT32, 64, 0x100000000, SPARKPLUG_OUT_OF_RANGE, 0x100000000 },
        { 0, 32, INT32_MAX, SPARKPLUG_FITS, INT32_MAX },
        { DOUBLE, 32, 0xFFFFFFFB, SPARKPLUG_SIGN_UNKNOWN, 0xFFFFFFFB },
    };

    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        struct sparkplug_integer n = sparkplug_integer_read(cases[i].datatype, cases[i].field_bits, cases[i].wire);

        assert_int_equal(n.fit, cases[i].fit);
        assert_int_equal(n.bits, cases[i].number);
        assert_int_equal(n.is_negative, cases[i].number < 0);
    }
}

/* A metric that has the type and the member somewhere in it, and the path to that place. */
static const struct place {
    const char *before_type, *before_member, *rest, *path;
} places[] = {
    { "'datatype':", ",", "", "" },
    { "'template_value':{'metrics':[{'template_value':{'metrics':[{'datatype':", ",", "}]}}]}",
      ".value.metrics[1].template_value.metrics[1]" },
    { "'template_value':{'parameters':[{'type':", ",", "}]}", ".value.parameters[1]" },
    { "'dataset_value':{'types':[12,", "],'rows':[{'elements':[{'string_value':'a'},{", "}]}]}", ".value.rows[1].elements[2]" },
    { "'properties':{'values':[{'propertyset_value':{'values':[{'type':", ",", "}]}}]}",
      ".properties.values[1].propertyset_value.values[1]" },
};

/* `expected` NULL: the rule fails, and names the metric. */
static void check_at(const struct place *p, const char *encoder, int datatype, const char *field, const char *number,
                     const char *expected)
{
    struct buffer sql = { 0 }, json = { 0 }, out = { 0 }, wanted = { 0 };

    buffer_printf(&json, "{'metrics':[{'name':'m',%s%d%s'%s':%s%s}]}", p->before_type, datatype, p->before_member, field,
                  number, p->rest);
    for (size_t i = 0; i < buffer_len(&json); i++)
        json.data[i] = json.data[i] == '\'' ? '"' : json.data[i];
    buffer_printf(&sql, "FOREACH [spb_decode(%s(payload))] AS d DO d.metrics[1]%s.value AS v FROM t%c", encoder,
                  p->path, 0);
    run(sql.data, buffer_view(&json), &out);
    buffer_append(&out, "", 1);
    if (expected)
        buffer_printf(&wanted, "{\"v\":%s}%c", expected, 0);
    else
        buffer_printf(&wanted, "does not fit the Sparkplug data type %d, in the metric \"m\"%c", datatype, 0);
    if (!strstr(buffer_view(&out).p, wanted.data))
        fail_msg("%.*s gave %s", VIEW_ARG(buffer_view(&json)), buffer_view(&out).p);
    buffer_fini(&sql);
    buffer_fini(&json);
    buffer_fini(&out);
    buffer_fini(&wanted);
}

static void test_the_limits_of_each_type_hold_at_every_depth(void **state UNUSED)
{
    static const struct {
        int         datatype;
        const char *limits[2], *beyond[2];
    } cases[] = {
        { INT8, { "-128", "127" }, { "-129", "128" } },
        { INT16, { "-32768", "32767" }, { "-32769", "70000.0" } },
        { INT32, { "-2147483648", "2147483647" }, { "-2147483649", "2147483648" } },
        { INT64, { "-9223372036854775808", "9223372036854775807" }, { "9007199254740993.0", "9223372036854775808" } },
        { UINT8, { "0", "255" }, { "-1", "256" } },
        { UINT16, { "0", "65535" }, { "-1", "65536" } },
        { UINT32, { "0", "4294967295" }, { "-1", "4294967296" } },
        { UINT64, { "0", "18446744073709551615" }, { "-1", "18446744073709551616" } },
        { FLOAT, { "-1.5", "0.25" }, { "-1e39", "1e39" } },
    };

    for (const struct place *p = places; p < places + ARRAY_LEN(places); p++) {
        for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
            for (size_t k = 0; k < 2; k++) {
                check_at(p, "spb_encode", cases[i].datatype, "value", cases[i].limits[k], cases[i].limits[k]);
                check_at(p, "spb_encode", cases[i].datatype, "value", cases[i].beyond[k], nullptr);
            }
        }
        check_at(p, "sparkplug_encode", INT16, "int_value", "65529", "-7");
        check_at(p, "spb_encode", INT16, "int_value", "65529", "-7");
        check_at(p, "sparkplug_encode", INT16, "int_value", "70000", nullptr);
    }
}

static void test_the_dialect_of_emqx_passes_on_what_does_not_fit(void **state UNUSED)
{
    sql_set_standard(false);
    check_at(places, "spb_encode", INT16, "int_value", "70000", "70000");
    sql_set_standard(true);
}

static void test_an_int_value_of_more_than_32_bits_is_not_cut(void **state UNUSED)
{
    static const struct {
        bool        is_standard;
        const char *bytes, *expected;
    } cases[] = {
        { true, "\x12\x08\x20\3\x50\x85\x80\x80\x80\x10", "\"int_value\" has a number of more than 32 bits" }, /* 2^32 + 5 */
        { true, "\x12\x0D\x20\3\x50\xFF\xFF\xFF\xFF\xF7\xFF\xFF\xFF\xFF\1", "more than 32 bits" }, /* -2^31 - 1 */
        { true, "\x12\x0D\x20\3\x50\x80\x80\x80\x80\xF8\xFF\xFF\xFF\xFF\1", "{\"v\":-2147483648}" },
        { false, "\x12\x08\x20\3\x50\x85\x80\x80\x80\x10", "{\"v\":5}" },
    };

    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        struct buffer out = { 0 };

        sql_set_standard(cases[i].is_standard);
        run("FOREACH [spb_decode(payload)] AS d DO d.metrics[1].value AS v FROM t", view_of(cases[i].bytes), &out);
        buffer_append(&out, "", 1);
        if (!strstr(buffer_view(&out).p, cases[i].expected))
            fail_msg("case %zu gave %s", i, buffer_view(&out).p);
        buffer_fini(&out);
    }
    sql_set_standard(true);
}

static void test_a_data_set_of_12000_cells_fits_the_memory_limit(void **state UNUSED)
{
    struct buffer bytes = { 0 }, out = { 0 };

    buffer_append_view(&bytes, VIEW("\x12\x8C\xF7\2"
                                    "\x8A\1\x87\xF7\2"
                                    "\x18\2"
                                    "\x22\x81\xF7\2")); /* one row */
    for (int i = 0; i < 11999; i++)
        buffer_append_view(&bytes, VIEW("\x0A\2\x08\7"));
    buffer_append_view(&bytes, VIEW("\x0A\3\x08\x80\1"));
    run("FOREACH [spb_decode(payload)] AS d DO d.metrics[1].value.rows[1].elements[12000].value AS v FROM t",
        buffer_view(&bytes), &out);
    buffer_append(&out, "", 1);
    assert_string_equal(buffer_view(&out).p, "{\"v\":128}");
    buffer_fini(&bytes);
    buffer_fini(&out);
}

int main(void)
{
    static const struct conf conf = { 0 };
    const struct CMUnitTest  tests[] = {
        cmocka_unit_test(test_only_the_bits_of_a_type_or_their_sign_extension_fit),
        cmocka_unit_test(test_the_limits_of_each_type_hold_at_every_depth),
        cmocka_unit_test(test_an_int_value_of_more_than_32_bits_is_not_cut),
        cmocka_unit_test(test_a_data_set_of_12000_cells_fits_the_memory_limit),
        cmocka_unit_test(test_the_dialect_of_emqx_passes_on_what_does_not_fit),
    };
    int failed;

    sql_set_standard(true);
    qsbr_register();
    schemas_load(&conf);
    failed = cmocka_run_group_tests(tests, nullptr, nullptr);
    schemas_unload();
    qsbr_unregister();
    return failed;
}
