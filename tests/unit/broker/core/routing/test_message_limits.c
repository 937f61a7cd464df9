/* test_message_limits.c - each limit of a zone on both sides of its threshold, and which one wins. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "broker/core/routing/message_limits.h"

static void test_the_first_exceeded_limit_decides(void **state)
{
    const struct conf_mqtt narrow = { .max_packet_size = 100, .max_topic_levels = 3, .max_qos_allowed = 1 };
    const struct conf_mqtt least = { .max_packet_size = 1, .max_topic_levels = 1 };
    const struct conf_mqtt wide = {
        .max_packet_size = 1000, .max_topic_levels = 128, .max_qos_allowed = 2, .retain_available = true
    };
    const struct {
        const struct conf_mqtt *zone;
        uint64_t                size_bytes;
        const char             *topic;
        uint8_t                 qos;
        bool                    retain;
        struct limit_verdict    verdict;
    } cases[] = {
        { &least, 0, "", 0, false, { RC_SUCCESS, DROPPED_UNSPECIFIED } },
        { &least, 0, "a", 0, false, { RC_SUCCESS, DROPPED_UNSPECIFIED } },
        { &least, 0, "/", 0, false, { RC_TOPIC_NAME_INVALID, DROPPED_TOO_MANY_LEVELS } },
        { &least, 0, "a", 1, false, { RC_QOS_NOT_SUPPORTED, DROPPED_QOS_NOT_SUPPORTED } },
        { &narrow, 100, "a/b/c", 1, false, { RC_SUCCESS, DROPPED_UNSPECIFIED } },
        { &narrow, 101, "a", 0, false, { RC_QUOTA_EXCEEDED, DROPPED_TOO_LARGE } },
        { &narrow, 0, "//", 0, false, { RC_SUCCESS, DROPPED_UNSPECIFIED } },
        { &narrow, 0, "///", 0, false, { RC_TOPIC_NAME_INVALID, DROPPED_TOO_MANY_LEVELS } },
        { &narrow, 0, "a", 2, false, { RC_QOS_NOT_SUPPORTED, DROPPED_QOS_NOT_SUPPORTED } },
        { &narrow, 0, "a", 0, true, { RC_RETAIN_NOT_SUPPORTED, DROPPED_RETAIN_NOT_SUPPORTED } },
        { &narrow, 101, "a/b/c/d", 2, true, { RC_QUOTA_EXCEEDED, DROPPED_TOO_LARGE } },
        { &narrow, 100, "a/b/c/d", 2, true, { RC_TOPIC_NAME_INVALID, DROPPED_TOO_MANY_LEVELS } },
        { &narrow, 100, "a/b/c", 2, true, { RC_QOS_NOT_SUPPORTED, DROPPED_QOS_NOT_SUPPORTED } },
        { &wide, 101, "a/b/c/d", 2, true, { RC_SUCCESS, DROPPED_UNSPECIFIED } },
    };
    (void)state;

    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        struct message_facts facts = { cases[i].size_bytes, view_of(cases[i].topic), cases[i].qos, cases[i].retain };
        struct limit_verdict verdict = message_limits_check(cases[i].zone, facts);

        if (verdict.code != cases[i].verdict.code || verdict.drop != cases[i].verdict.drop)
            fail_msg("case %zu: code 0x%02x, drop %d", i, (unsigned)verdict.code, (int)verdict.drop);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = { cmocka_unit_test(test_the_first_exceeded_limit_decides) };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
