/* test_reason_code.c - names of reason codes, and what a 3.x client is told instead. */
#include "tests/unit/broker/lib/mqtt/wire.h"

#include "broker/lib/mqtt/reason_code.h"

static void test_codes_have_the_names_of_emqx(void **state)
{
    (void)state;
    assert_string_equal(reason_name(0x00), "success");
    assert_string_equal(reason_name(0x95), "packet_too_large");
    assert_string_equal(reason_name(0xa2), "wildcard_subscriptions_not_supported");
    assert_string_equal(reason_name(0x01), "unknown_reason");
    assert_string_equal(reason_name(0x7f), "unknown_reason");
    assert_string_equal(reason_name(0xff), "unknown_reason");
}

static void test_a_3_x_client_gets_one_of_six_return_codes(void **state)
{
    static const struct { enum mqtt_reason reason; uint8_t v3; } cases[] = {
        { RC_SUCCESS, 0 },
        { RC_UNSPECIFIED_ERROR, 1 },
        { RC_UNSUPPORTED_PROTOCOL_VERSION, 1 },
        { RC_CLIENT_IDENTIFIER_NOT_VALID, 2 },
        { RC_BAD_USERNAME_OR_PASSWORD, 4 },
        { RC_NOT_AUTHORIZED, 5 },
        { RC_BANNED, 5 },
        { RC_BAD_AUTHENTICATION_METHOD, 5 },
        { RC_SERVER_UNAVAILABLE, 3 },
        { RC_SERVER_BUSY, 3 },
        { RC_TOPIC_NAME_INVALID, 3 },
        { RC_QUOTA_EXCEEDED, 3 },
    };

    (void)state;
    for (size_t i = 0; i < ARRAY_LEN(cases); i++)
        assert_int_equal(reason_v3_connack(cases[i].reason), cases[i].v3);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_codes_have_the_names_of_emqx),
        cmocka_unit_test(test_a_3_x_client_gets_one_of_six_return_codes),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
