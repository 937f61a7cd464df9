/* test_hbm_codec.c - blocks, times and the subscription of the DAQ Stream Protocol. */
#include <math.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>

#include <cmocka.h>

#include "bridge/devices/big_endian.h"
#include "bridge/devices/hbm/hbm_decoder.h"
#include "bridge/devices/hbm/hbm_rpc.h"

#define NOW_NS INT64_C(1700000000000000000)
#define RATE_4 "{'method':'signalRate','params':{'samples':4,'delta':{'type':'ntp','seconds':1}}}"
#define TIME(seconds, more) "{'method':'time','params':{'stamp':{'type':'ntp','seconds':" seconds "}" more "}}"

struct fixture {
    struct hbm_signal  signal;
    struct hbm_decoder decoder;
    struct buffer      in;
    struct samples     last;
    double             first_value;
    const char        *failure;
};

static void take_samples(void *arg, struct hbm_signal *s UNUSED, const struct samples *samples)
{
    ((struct fixture *)arg)->last = *samples;
    ((struct fixture *)arg)->first_value = samples->values[0];
}

static void take_failure(void *arg, struct hbm_signal *s UNUSED, const char *reason)
{
    ((struct fixture *)arg)->failure = reason;
}

/* Byte by byte; returns the status after the last. */
static enum status feed_block(struct fixture *f, unsigned type, unsigned number, struct view head, struct view bytes)
{
    struct buffer block = { 0 };
    enum status   st = ST_OK;

    put_be(&block, type << 28 | number, 4);
    put_be(&block, head.len + bytes.len, 4);
    buffer_append_view(&block, head);
    for (size_t i = 0; i < bytes.len; i++)
        put_be(&block, type == 2 && bytes.p[i] == '\'' ? '"' : (uint8_t)bytes.p[i], 1);
    for (size_t i = 0; i < buffer_len(&block) && st == ST_OK; i++) {
        buffer_append(&f->in, block.data + i, 1);
        st = hbm_decode(&f->decoder, &f->in, NOW_NS);
    }
    buffer_fini(&block);
    return st;
}

static void feed_meta(struct fixture *f, unsigned number, const char *json)
{
    assert_int_equal(feed_block(f, 2, number, VIEW("\0\0\0\1"), view_of(json)), ST_OK);
}

static void feed_two_samples(struct fixture *f)
{
    assert_int_equal(feed_block(f, 1, 5, VIEW(""), VIEW("\xFF\xFF\xFF\xFE\0\0\0\1")), ST_OK);
    assert_true(f->first_value == -2 && f->last.count == 2 && f->last.rate == 4);
}

static void subscribe(struct fixture *f)
{
    feed_meta(f, 5, "{'method':'subscribe','params':['a']}");
    feed_meta(f, 5, "{'method':'data','params':{'pattern':'V','endian':'big','valueType':'s32'}}");
    feed_meta(f, 5, RATE_4);
}

static void open_fixture(struct fixture *f)
{
    static const struct hbm_listener listener = { take_samples, take_failure };

    *f = (struct fixture){ .signal.id = "a" };
    hbm_decoder_init(&f->decoder, &f->signal, 1, &listener, f);
}

static void close_fixture(struct fixture *f)
{
    hbm_decoder_fini(&f->decoder);
    buffer_fini(&f->in);
}

static void test_the_metadata_gives_epoch_and_time_scale(void **state UNUSED)
{
    static const struct {
        const char *of_stream, *of_signal;
        int64_t     unix_s;
    } cases[] = {
        { NULL, TIME("100", ",'epoch':'2000-01-01T00:00:00.0'"), 946684900 },
        { NULL, TIME("100", ",'epoch':'1970-01-01','scale':'TAI'"), 63 },
        { NULL, TIME("2208988900", ""), 100 },
        { NULL, TIME("100,'era':1", ""), 2085978596 },
        { TIME("0", ",'epoch':'2000-01-01T01:00:00+01:00'"), TIME("100", ""), 946684900 },
        { NULL, TIME("100", ""), NOW_NS / 1000000000 }, /* since the device was switched on */
    };

    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        struct fixture f;

        open_fixture(&f);
        if (cases[i].of_stream)
            feed_meta(&f, 0, cases[i].of_stream);
        subscribe(&f);
        feed_meta(&f, 5, cases[i].of_signal);
        feed_two_samples(&f);
        feed_two_samples(&f);
        assert_int_equal(f.last.unix_ns, cases[i].unix_s * 1000000000 + 500000000);
        close_fixture(&f);
    }
}

static void test_the_index_jumps_where_the_time_does(void **state UNUSED)
{
    static const struct {
        const char *time;
        bool        subscribes;
        uint64_t    index;
    } steps[] = { { TIME("3000000000", ""), true, 0 },   { TIME("3000000001", ""), false, 4 }, { TIME("3000000004", ""), false, 16 },
                  { TIME("3000000002", ""), false, 21 }, { TIME("3000000003", ""), true, 26 } };
    struct fixture f;

    open_fixture(&f);
    for (size_t i = 0; i < ARRAY_LEN(steps); i++) {
        if (steps[i].subscribes)
            subscribe(&f);
        feed_meta(&f, 5, steps[i].time);
        feed_two_samples(&f);
        assert_int_equal(f.last.index, steps[i].index);
        feed_two_samples(&f);
    }
    close_fixture(&f);
}

static void test_a_rate_is_whole_if_its_binary_fraction_allows_that(void **state UNUSED)
{
    static const struct {
        int    fraction;
        double least, most;
    } cases[] = { { 223696, 19200, 19200 }, { 223700, 19199.6, 19199.7 }, { 0, 0, 0 } };

    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        json_t *params = json_pack("{s:{s:s, s:i}}", "delta", "type", "ntp", "fraction", cases[i].fraction);

        assert_true(hbm_rate_read(params) >= cases[i].least && hbm_rate_read(params) <= cases[i].most);
        json_decref(params);
    }
}

static void test_an_unusable_signal_fails_alone_and_a_broken_block_ends_the_stream(void **state UNUSED)
{
    struct fixture f;

    open_fixture(&f);
    subscribe(&f);
    feed_meta(&f, 5, "{'method':'data','params':{'pattern':'TV','endian':'big','valueType':'canRaw'}}");
    assert_int_equal(feed_block(&f, 1, 5, VIEW(""), VIEW("abc")), ST_OK);
    assert_string_equal(f.failure, "unsupported_signal");
    feed_meta(&f, 0, "{'method':'unavailable','params':['a']}");
    assert_string_equal(f.failure, "signal_unavailable");
    subscribe(&f);
    assert_int_equal(feed_block(&f, 1, 5, VIEW(""), VIEW("abc")), ST_CORRUPT);
    assert_int_equal(f.last.count, 0);
    close_fixture(&f);
}

static void test_a_signal_is_followed_to_another_number(void **state UNUSED)
{
    struct fixture f;

    open_fixture(&f);
    subscribe(&f);
    feed_meta(&f, 5, "{'method':'subscribe','params':['b']}");
    assert_int_equal(feed_block(&f, 1, 5, VIEW(""), VIEW("\0\0\0\1")), ST_OK);
    assert_int_equal(f.last.count, 0);
    feed_meta(&f, 6, "{'method':'subscribe','params':['a']}");
    feed_meta(&f, 6, "{'method':'data','params':{'pattern':'V','endian':'big','valueType':'s32'}}");
    feed_meta(&f, 6, RATE_4);
    assert_int_equal(feed_block(&f, 1, 6, VIEW(""), VIEW("\0\0\0\7")), ST_OK);
    assert_true(f.last.count == 1 && f.first_value == 7);
    close_fixture(&f);
}

static void test_the_device_chooses_port_and_path_but_no_header(void **state UNUSED)
{
    static const struct {
        const char *port, *path;
        uint16_t    result;
    } cases[] = { { "http", "/rpc", 80 }, { "8080", "rpc", 8080 }, { "70000", "/", 0 }, { "80", "/ HTTP/1.0\r\nX: y", 0 } };

    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        json_t        *init = json_pack("{s:s, s:{s:{s:s, s:s}}}", "streamId", "s", "commandInterfaces", "jsonrpc-http", "port",
                                        cases[i].port, "httpPath", cases[i].path);
        struct hbm_rpc rpc;

        assert_int_equal(hbm_rpc_read(init, &rpc) ? rpc.port : 0, cases[i].result);
        json_decref(init);
    }
}

static void test_a_response_names_the_refused_signals(void **state UNUSED)
{
    const struct view response = VIEW("HTTP/1.0 200 OK\r\n\r\n{\"error\":{\"code\":-32602,\"data\":[\"b\"]}}");
    json_t           *refused = NULL;
    char              error[100];

    for (size_t len = 0; len <= response.len; len++)
        assert_int_equal(hbm_rpc_parse_response((struct view){ response.p, len }, &refused, error, sizeof(error)),
                         len < response.len ? ST_AGAIN : ST_OK);
    assert_string_equal(json_string_value(json_array_get(refused, 0)), "b");
    json_decref(refused);
    assert_int_equal(hbm_rpc_parse_response(VIEW("HTTP/1.1 404 Not Found\r\n\r\n"), &refused, error, sizeof(error)),
                     ST_DENIED);
    assert_non_null(strstr(error, "404"));
}

static void test_an_impossible_magnitude_is_no_number(void **state UNUSED)
{
    struct fixture f;

    open_fixture(&f);
    subscribe(&f);
    feed_meta(&f, 5, "{'method':'data','params':{'pattern':'V','endian':'little','valueType':'real32'}}");
    assert_int_equal(feed_block(&f, 1, 5, VIEW(""), VIEW("\xEC\x78\x2D\x61")), ST_OK); /* 2e20 */
    assert_true(isnan(f.first_value));
    assert_int_equal(feed_block(&f, 1, 5, VIEW(""), VIEW("\0\0\x80\x53")), ST_OK);
    assert_true(f.first_value == 0x1p40);
    feed_meta(&f, 5, "{'method':'data','params':{'pattern':'V','endian':'big','valueType':'real32'}}");
    assert_int_equal(feed_block(&f, 1, 5, VIEW(""), VIEW("\xE1\x2D\x78\xEC")), ST_OK); /* -2e20 */
    assert_true(isnan(f.first_value));
    close_fixture(&f);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_the_metadata_gives_epoch_and_time_scale),
        cmocka_unit_test(test_the_index_jumps_where_the_time_does),
        cmocka_unit_test(test_a_rate_is_whole_if_its_binary_fraction_allows_that),
        cmocka_unit_test(test_an_unusable_signal_fails_alone_and_a_broken_block_ends_the_stream),
        cmocka_unit_test(test_a_signal_is_followed_to_another_number),
        cmocka_unit_test(test_an_impossible_magnitude_is_no_number),
        cmocka_unit_test(test_the_device_chooses_port_and_path_but_no_header),
        cmocka_unit_test(test_a_response_names_the_refused_signals),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
