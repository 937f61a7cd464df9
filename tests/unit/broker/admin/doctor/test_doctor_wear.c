/* test_doctor_wear.c - the doctor advises durable.sync_budget on a gateway whose flash memory wears out. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "broker/admin/doctor/doctor.c" /* NOLINT(bugprone-suspicious-include): static functions */

static uint64_t gb_a_day;

bool __wrap_device_writes_get(const char *path, struct device_writes *out);
bool __wrap_device_writes_get(UNUSED const char *path, struct device_writes *out)
{
    *out = (struct device_writes){ .bytes = gb_a_day * 1000000000, .period_ms = 86400000, .size_bytes = 16000000000 };
    return true;
}

static void test_the_budget_is_advised_only_where_it_helps(UNUSED void **state)
{
    static const struct {
        bool        is_gateway;
        unsigned    gb_a_day, budget;
        const char *status;
        bool        is_advised;
    } cases[] = {
        { true, 40, 0, "warning", true }, { true, 40, 100, "warning", true }, { true, 40, 10, "warning", false },
        { true, 6, 0, "ok", false },      { false, 40, 0, "ok", false },
    };

    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        struct conf conf = { .durable = { .small_footprint = cases[i].is_gateway, .sync_budget = cases[i].budget } };
        json_t     *findings = json_array();
        const char *advice;

        gb_a_day = cases[i].gb_a_day;
        check_wear(findings, &conf);
        advice = json_string_value(json_object_get(json_array_get(findings, 0), "advice"));
        assert_string_equal(json_string_value(json_object_get(json_array_get(findings, 0), "status")), cases[i].status);
        assert_int_equal(advice && strstr(advice, "durable.sync_budget"), cases[i].is_advised);
        json_decref(findings);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = { cmocka_unit_test(test_the_budget_is_advised_only_where_it_helps) };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
