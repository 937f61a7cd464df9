/* test_s7_codec.c - addresses, frames, the planning of requests, and values. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>

#include <cmocka.h>

#include "bridge/devices/big_endian.h"
#include "bridge/devices/s7/s7_scan.h"
#include "bridge/devices/s7/s7_value.h"
#include "broker/lib/base/mem.h"

static struct s7_variable variable_of(const char *address, const char *type)
{
    struct s7_variable v;

    assert_null(s7_variable_parse(view_of(address), view_of(type), &v));
    return v;
}

static void test_addresses_are_those_of_tia_portal(void **state UNUSED)
{
    static const struct {
        const char *address, *type, *canonical;
        uint32_t    size;
    } cases[] = {
        { "DB10.DBD4", "Real", "DB10.DBD4 f32", 4 },
        { " %db65535.dbx 7.7", NULL, "DB65535.DBX7.7 bool", 1 },
        { "M0.1", NULL, "M0.1 bool", 1 },
        { "EW2", NULL, "IW2 u16", 2 },
        { "AB1", "SInt", "QB1 i8", 1 },
        { "MD8", "Time", "MD8 i32", 4 },
        { "%M10.0", "LReal", "M10.0 f64", 8 },
        { "P#DB1.DBX2.0", "String", "DB1.DBX2.0 string[254]", 256 },
        { "DB1.DBB2", "ARRAY [-1 .. 1] OF String[3]", "DB1.DBX2.0 array[0..2] of string[3]", 17 },
        { "DB1.DBX0.6", "Array[1..3] of Bool", "DB1.DBX0.6 array[0..2] of bool", 2 },
    };

    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        struct s7_variable v = variable_of(cases[i].address, cases[i].type);
        char               address[40], type[64], both[128];

        s7_address_format(&v, address, sizeof(address));
        s7_type_format(&v, type, sizeof(type));
        (void)snprintf(both, sizeof(both), "%s %s", address, type);
        assert_string_equal(both, cases[i].canonical);
        assert_int_equal(s7_variable_size(&v), cases[i].size);
    }
}

static void test_a_wrong_address_or_type_is_explained(void **state UNUSED)
{
    static const char *const cases[][3] = {
        { "DB0.DBW0", "", "not of a form" },   { "DB1.DBW0.1", "", "not of a form" },
        { "M0", "", "not of a form" },         { "M0.8", "", "0 to 7" },
        { "%T1", "Timer", "S5 timers" },       { "%IW64:P", "Int", "peripheral" },
        { "MW0", "Real", "another size" },     { "MB0", "Bool", "address of a bit" },
        { "M0.1", "Int", "only a Bool" },      { "MB0", "String[255]", "1 to 254" },
        { "MB0", "Int[2]", "type is unknown" }, { "MB0", "Array[0..1,0..1] of Int", "one dimension" },
        { "MW2097151", "Int", "beyond byte" }, { "MB0", "Array[0..9999] of LReal", "65,536 bytes" },
    };

    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        struct s7_variable v;
        const char        *wrong = s7_variable_parse(view_of(cases[i][0]), view_of(cases[i][1]), &v);

        assert_non_null(wrong);
        assert_non_null(strstr(wrong, cases[i][2]));
    }
}

static void test_a_pdu_is_put_together_from_fragments_that_arrive_bytewise(void **state UNUSED)
{
    const struct view packets = VIEW("\3\0\0\7\2\xF0\0"
                                     "\3\0\0\x0B\2\xF0\0\x32\2\0\0"
                                     "\3\0\0\x0F\2\xF0\x80\0\x09\0\0\0\0\x81\4");
    struct buffer     in = { 0 }, pdu = { 0 };
    struct s7_answer  answer;

    for (size_t i = 0; i < packets.len; i++) {
        buffer_append(&in, packets.p + i, 1);
        assert_int_equal(s7_take_pdu(&in, &pdu), i + 1 < packets.len ? ST_AGAIN : ST_OK);
    }
    assert_true(s7_parse_answer(buffer_view(&pdu), &answer));
    assert_int_equal(answer.reference, 9);
    assert_int_equal(answer.error, S7_ERROR_PUT_GET);
    buffer_append_view(&in, VIEW("HTTP/1.1"));
    assert_int_equal(s7_take_pdu(&in, &pdu), ST_CORRUPT);
    buffer_fini(&in);
    buffer_fini(&pdu);
}

static void test_a_small_transport_unit_limits_the_pdu(void **state UNUSED)
{
    struct buffer in = { 0 };
    uint16_t      limit;

    buffer_append_view(&in, VIEW("\3\0\0\x0E\x09\xD0\0\1\0\1\0\xC0\1\x09"));
    assert_int_equal(s7_take_confirm(&in, &limit), ST_OK);
    assert_int_equal(limit, 480);
    buffer_fini(&in);
}

/* ---- scans, against a CPU whose blocks 1 and 2 have BLOCK_SIZE bytes ---- */

enum { BLOCK_SIZE = 3000, READS = 60 };

static char byte_at(unsigned block, uint32_t offset)
{
    return (char)(offset * 7 + offset / 256 + block);
}

static void answer_request(struct s7_scan *scan, unsigned pdu_size)
{
    struct buffer request = { 0 }, data = { 0 };
    char          parameters[] = { 4, (char)scan->item_count };

    s7_put_read(&request, 1, scan->items, scan->item_count);
    assert_in_range(buffer_len(&request) - 7, 0, pdu_size);
    for (const struct s7_item *item = scan->items; item < scan->items + scan->item_count; item++) {
        unsigned code = item->block > 2                          ? S7_MISSING_BLOCK
                        : item->offset + item->size > BLOCK_SIZE ? S7_WRONG_ADDRESS
                                                                 : S7_SUCCESS;

        if (buffer_len(&data) % 2)
            put_be(&data, 0, 1);
        put_be(&data, code << 8 | 4, 2);
        put_be(&data, code == S7_SUCCESS ? item->size * 8u : 4, 2);
        for (uint32_t i = 0; code == S7_SUCCESS && i < item->size; i++)
            put_be(&data, (uint8_t)byte_at(item->block, item->offset + i), 1);
    }
    assert_in_range(S7_READ_ANSWER_HEAD + buffer_len(&data), 0, pdu_size);
    assert_true(s7_scan_take_answer(scan, &(struct s7_answer){ .parameters = { parameters, 2 }, .data = buffer_view(&data) }));
    buffer_fini(&request);
    buffer_fini(&data);
}

static int compare_reads(const void *a, const void *b)
{
    return s7_variable_compare(&((const struct s7_read *)a)->variable, &((const struct s7_read *)b)->variable);
}

/* Returns the number of requests. */
static unsigned scan_and_check(struct s7_read *reads, size_t count, uint16_t pdu_size)
{
    struct s7_read *order[READS];
    struct s7_scan  scan;
    unsigned        requests = 0;

    qsort(reads, count, sizeof(*reads), compare_reads);
    for (size_t i = 0; i < count; i++) {
        order[i] = &reads[i];
        reads[i].bytes = mem_zalloc(s7_variable_size(&reads[i].variable));
    }
    for (s7_scan_begin(&scan, order, count, pdu_size); s7_scan_plan_request(&scan); requests++)
        answer_request(&scan, pdu_size);
    for (const struct s7_read *r = reads; r < reads + count; r++) {
        uint32_t size = s7_variable_size(&r->variable);

        assert_int_equal(r->code, r->variable.block > 2                    ? S7_MISSING_BLOCK
                                  : r->variable.offset + size > BLOCK_SIZE ? S7_WRONG_ADDRESS
                                                                           : S7_SUCCESS);
        for (uint32_t i = 0; r->code == S7_SUCCESS && i < size; i++)
            assert_int_equal(r->bytes[i], byte_at(r->variable.block, r->variable.offset + i));
        free(r->bytes);
    }
    return requests;
}

static void test_neighbours_are_merged_and_a_wrong_address_is_set_apart(void **state UNUSED)
{
    struct s7_read reads[READS];

    for (uint32_t i = 0; i < READS; i++) {
        reads[i] = (struct s7_read){ .variable = variable_of("DB1.DBW0", "Int") };
        reads[i].variable.offset = BLOCK_SIZE - 2 * i;
    }
    assert_int_equal(scan_and_check(reads, READS, S7_PDU_MIN), 1 + 4); /* merged, and then 19 at a time */
    assert_int_equal(scan_and_check(reads, READS, S7_PDU_MIN), 1);
}

static void test_any_set_of_variables_fits_the_pdu_and_is_read_right(void **state UNUSED)
{
    static const char *const types[] = { "Byte",
                                         "Int",
                                         "DTL",
                                         "String[3]",
                                         "String",
                                         "Array[0..220] of Byte",
                                         "Array[0..299] of Real",
                                         "Array[0..3] of String[253]",
                                         "Real",
                                         "Real",
                                         "Char",
                                         "LReal" };
    unsigned                 seed = 1;

    for (unsigned round = 0; round < 150; round++) {
        struct s7_read reads[READS];
        size_t         count = 1 + (size_t)rand_r(&seed) % READS;

        for (size_t i = 0; i < count; i++) {
            reads[i] = (struct s7_read){ .variable = variable_of("DB1.DBX0.0", types[(size_t)rand_r(&seed) % ARRAY_LEN(types)]) };
            reads[i].variable.block = (uint16_t)(1 + rand_r(&seed) % 3);
            reads[i].variable.offset = BLOCK_SIZE + 10 - (uint32_t)rand_r(&seed) % (round % 2 ? 200 : BLOCK_SIZE);
        }
        for (unsigned again = 0; again < 2; again++)
            (void)scan_and_check(reads, count, (uint16_t)(S7_PDU_MIN << round % 3));
    }
}

/* ---- values ---- */

static void test_values_are_read_and_written_back(void **state UNUSED)
{
    const struct {
        const char *type, *json;
        struct view bytes;
    } cases[] = {
        { "Real", "-1.5", VIEW("\xBF\xC0\0\0") },
        { "LInt", "-9223372036854775807", VIEW("\x80\0\0\0\0\0\0\1") },
        { "Char", "\"é\"", VIEW("\xE9") },
        { "WString[2]", "\"😀\"", VIEW("\0\2\0\2\xD8\x3D\xDE\0") },
        { "LTOD", "\"00:00:01.000000001\"", VIEW("\0\0\0\0\x3B\x9A\xCA\1") },
        { "LDT", "\"1970-01-01T00:00:01Z\"", VIEW("\0\0\0\0\x3B\x9A\xCA\0") },
        { "Array[0..1] of S5Time", "[10,9990000]", VIEW("\0\1\x39\x99") },
        { "Array[0..7] of Bool", "[false,true,false,false,false,false,false,true]", VIEW("\x82") },
    };
    struct buffer scratch = { 0 }, out = { 0 };

    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        struct s7_variable v = variable_of("M0.0", cases[i].type);
        struct reading     r = s7_value_read(&v, cases[i].bytes.p, &scratch);
        json_t            *json = json_loads(cases[i].json, JSON_DECODE_ANY, NULL);

        assert_int_equal(r.quality, QUALITY_GOOD);
        json_put_value(&out, &r.value);
        assert_true(view_eq_str(buffer_view(&out), cases[i].json));
        buffer_clear(&out);
        assert_int_equal(s7_value_write(&v, json, NULL, &out), COMMAND_OK);
        assert_true(view_eq(buffer_view(&out), cases[i].bytes));
        buffer_clear(&out);
        json_decref(json);
    }
    buffer_fini(&scratch);
    buffer_fini(&out);
}

static void test_bytes_that_are_no_value_are_bad(void **state UNUSED)
{
    static const char *const cases[][3] = { { "String[2]", "\2\3ab", "wrong_length" },
                                            { "String[2]", "\x09\3ab", "wrong_length" },
                                            { "S5Time", "\1\x0A", "invalid_time" },
                                            { "DT", "\x23\2\x30\1\1\1\1\1", "invalid_time" } };
    struct buffer            scratch = { 0 };

    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        struct s7_variable v = variable_of("M0.0", cases[i][0]);
        struct reading     r = s7_value_read(&v, cases[i][1], &scratch);

        assert_int_equal(r.quality, QUALITY_BAD);
        assert_string_equal(r.reason, cases[i][2]);
    }
    buffer_fini(&scratch);
}

static void test_a_time_is_in_the_zone_of_its_cpu(void **state UNUSED)
{
    const struct {
        const char *type, *json; /* json NULL: the clocks skip this time */
        const char *bytes;       /* NULL: it would be read back an hour earlier */
    } cases[] = {
        { "DTL", "\"2027-01-15T07:00:00Z\"", "\x07\xEB\1\x0F\6\x08\0\0\0\0\0\0" },
        { "DT", "\"2027-07-15T06:00:00Z\"", "\x27\x07\x15\x08\0\0\0\5" },
        { "LDT", "\"1969-12-31T23:00:01Z\"", "\0\0\0\0\x3B\x9A\xCA\0" },
        { "DT", "\"2027-10-31T00:30:00Z\"", "\x27\x10\x31\x02\x30\0\0\1" },
        { "DT", "\"2027-10-31T01:30:00Z\"", nullptr },
        { "DT", nullptr, "\x27\x03\x28\x02\x30\0\0\1" },
    };
    struct buffer scratch = { 0 }, out = { 0 };

    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        struct s7_variable v = variable_of("M0.0", cases[i].type);
        json_t            *json = cases[i].json ? json_loads(cases[i].json, JSON_DECODE_ANY, nullptr) : nullptr;

        v.zone = "Europe/Berlin";
        assert_int_equal(s7_value_type(&v), TAG_TIME);
        buffer_clear(&out);
        assert_int_equal(s7_value_write(&v, json, nullptr, &out),
                         json && cases[i].bytes ? COMMAND_OK : COMMAND_INVALID);
        if (json && cases[i].bytes) {
            assert_memory_equal(buffer_view(&out).p, cases[i].bytes, v.type->size);
            assert_true(view_eq_str(s7_value_read(&v, cases[i].bytes, &scratch).value.text, cases[i].json));
        } else if (cases[i].bytes) {
            assert_string_equal(s7_value_read(&v, cases[i].bytes, &scratch).reason, "invalid_time");
        }
        json_decref(json);
    }
    buffer_fini(&scratch);
    buffer_fini(&out);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_addresses_are_those_of_tia_portal),
        cmocka_unit_test(test_a_wrong_address_or_type_is_explained),
        cmocka_unit_test(test_a_pdu_is_put_together_from_fragments_that_arrive_bytewise),
        cmocka_unit_test(test_a_small_transport_unit_limits_the_pdu),
        cmocka_unit_test(test_neighbours_are_merged_and_a_wrong_address_is_set_apart),
        cmocka_unit_test(test_any_set_of_variables_fits_the_pdu_and_is_read_right),
        cmocka_unit_test(test_values_are_read_and_written_back),
        cmocka_unit_test(test_bytes_that_are_no_value_are_bad),
        cmocka_unit_test(test_a_time_is_in_the_zone_of_its_cpu),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
