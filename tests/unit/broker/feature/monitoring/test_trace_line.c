/* test_trace_line.c - an event of a trace is one line, whatever clients put into it. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>
#include <jansson.h>

#include "broker/feature/monitoring/trace_line.h"

static struct trace_event event_with(struct view payload)
{
    return (struct trace_event){ .tag = "MQTT",
                                 .what = "mqtt_packet_received",
                                 .client_id = VIEW("a\nb"),
                                 .peer = VIEW("10.0.0.7:1"),
                                 .fields = { { "packet", VIEW("PUBLISH qos=1") }, { "reason", VIEW_NONE } },
                                 .payload = payload };
}

static void test_text(void **state)
{
    static const struct {
        struct trace_form form;
        struct view       payload;
        const char       *line;    /* behind the time */
    } cases[] = {
        { { .payload = CONF_PAYLOAD_TEXT }, VIEW("21\n\"5\""), ", payload: 21\\x0a\"5\"\n" },
        { { .payload = CONF_PAYLOAD_TEXT }, VIEW("\xff"), ", payload: \\xff\n" },
        { { .payload = CONF_PAYLOAD_TEXT, .payload_limit = 2 }, VIEW("a\xc3\xa4z"), ", payload: a... (3 bytes more)\n" },
        { { .payload = CONF_PAYLOAD_HEX }, VIEW("\x01z"), ", payload: 017a\n" },
        { { .payload = CONF_PAYLOAD_HIDDEN }, VIEW("secret"), ", payload: ******\n" },
        { { .payload = CONF_PAYLOAD_TEXT }, VIEW_NONE, "\n" },
    };
    struct buffer out;
    char          wanted[200];

    (void)state;
    buffer_init(&out);
    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        struct trace_event e = event_with(cases[i].payload);

        buffer_clear(&out);
        trace_line(&out, &cases[i].form, &e);
        buffer_append(&out, "", 1);
        (void)snprintf(wanted, sizeof(wanted),
                       "Z [MQTT] a\\x0ab@10.0.0.7:1 msg: mqtt_packet_received, packet: PUBLISH qos=1%s", cases[i].line);
        assert_string_equal(strchr(buffer_view(&out).p, 'Z'), wanted);
    }
    buffer_fini(&out);
}

static void test_json(void **state)
{
    struct trace_form  form = { .json = true };
    struct trace_event e = event_with(VIEW("\xff\n"));
    struct buffer      out;
    json_t            *o;

    (void)state;
    buffer_init(&out);
    trace_line(&out, &form, &e);
    assert_int_equal(view_find(buffer_view(&out), '\n'), buffer_len(&out) - 1);
    o = json_loadb(buffer_view(&out).p, buffer_len(&out), 0, NULL);
    assert_non_null(o);
    assert_string_equal(json_string_value(json_object_get(json_object_get(o, "meta"), "clientid")), "a\nb");
    assert_string_equal(json_string_value(json_object_get(o, "payload")), "\\xff\\x0a");
    assert_string_equal(json_string_value(json_object_get(o, "packet")), "PUBLISH qos=1");
    assert_null(json_object_get(o, "reason"));
    json_decref(o);
    buffer_fini(&out);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_text),
        cmocka_unit_test(test_json),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
