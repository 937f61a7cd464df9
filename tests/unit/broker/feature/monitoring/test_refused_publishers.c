/* test_refused_publishers.c - which clients the alarm publishers_refused names, and for how long. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdio.h>

#include <cmocka.h>

#include "broker/feature/monitoring/refused_publishers.c" /* NOLINT(bugprone-suspicious-include): static functions */

constexpr uint64_t MINUTE_MS = 60000;

static struct refused_publishers table;

static void refuse_client(struct client_info ci, uint64_t now_ms)
{
    struct fatal_publish *refused = mem_zalloc(sizeof(*refused) + 1);

    refused->reason = "not_authorized";
    record_refusal(&table, &ci, refused, now_ms);
    free(refused);
}

static json_int_t count_reported(uint64_t now_ms)
{
    struct buffer message = {};
    json_t       *details;
    json_int_t    count;

    expire_publishers(&table, now_ms);
    details = describe_publishers(&table, &message);
    count = json_integer_at(details, "count");
    assert_int_equal(json_array_size(json_object_get(details, "clients")), min_size((size_t)count, LISTED_MAX));
    json_decref(details);
    buffer_fini(&message);
    return count;
}

static int empty_table(UNUSED void **state)
{
    expire_publishers(&table, UINT64_MAX);
    return (int)table.count;
}

/* r: closed for a refusal. o: another end. m, h, d: four minutes, an hour or a day pass. */
static void test_a_client_is_reported_from_its_third_refusal_in_a_row(void **state)
{
    static const struct {
        const char *steps;
        bool        is_reported;
    } cases[] = {
        { "rr", false },    { "rrr", true },      { "rrorr", false },   { "rrorrr", true },  { "rrrm", true },
        { "rrrmm", false }, { "rrrmrm", true },   { "rrro", true },     { "rrromrm", true }, { "rrrommr", false },
        { "rhrhr", true },  { "rrrhr", true },    { "rrrhor", false },  { "rrdr", false },
    };
    const struct client_info plc = { .client_id = VIEW("plc") };

    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        uint64_t now_ms = 0;

        for (const char *step = cases[i].steps; *step; step++) {
            if (*step == 'r')
                refuse_client(plc, now_ms);
            else if (*step == 'o')
                record_other_end(&table, &plc);
            else
                now_ms += (*step == 'm' ? 4 : *step == 'h' ? 60 : 24 * 60) * MINUTE_MS;
            expire_publishers(&table, now_ms);
        }
        if (count_reported(now_ms) != cases[i].is_reported)
            fail_msg("%s", cases[i].steps);
        assert_int_equal(empty_table(state), 0);
    }
}

static void test_assigned_ids_count_by_user_name_and_address(UNUSED void **state)
{
    struct client_info ci = { .username = VIEW("plc"), .proved.client_id = PROOF_BROKER };
    const char *const  hosts[] = { "127.0.0.1", "127.0.0.2", "127.0.0.1", "127.0.0.1" };
    const char *const  ids[] = { "a", "b", "c", "d" };

    for (size_t i = 0; i < ARRAY_LEN(ids); i++) {
        assert_int_equal(count_reported(0), 0);
        ci.client_id = view_of(ids[i]);
        client_info_set_peer_host(&ci, view_of(hosts[i]));
        refuse_client(ci, 0);
    }
    assert_int_equal(count_reported(0), 1);
}

static void refuse_in_turn(const char *prefix, size_t clients, uint64_t now_ms)
{
    for (size_t i = 0; i < clients * CLOSES_IN_A_ROW; i++) {
        char id[32];

        (void)snprintf(id, sizeof(id), "%s%zu", prefix, i % clients);
        refuse_client((struct client_info){ .client_id = view_of(id) }, now_ms);
    }
}

static void test_more_clients_than_rows_are_reported_and_later_make_room(UNUSED void **state)
{
    refuse_in_turn("first", 2 * PUBLISHERS_MAX, 0);
    assert_int_equal(count_reported(0), PUBLISHERS_MAX);
    refuse_in_turn("later", 100, REPORTED_MS);
    assert_int_equal(count_reported(REPORTED_MS), 100);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_teardown(test_a_client_is_reported_from_its_third_refusal_in_a_row, empty_table),
        cmocka_unit_test_teardown(test_assigned_ids_count_by_user_name_and_address, empty_table),
        cmocka_unit_test_teardown(test_more_clients_than_rows_are_reported_and_later_make_room, empty_table),
    };

    return cmocka_run_group_tests(tests, nullptr, nullptr);
}
