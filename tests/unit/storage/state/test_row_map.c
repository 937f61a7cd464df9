/* test_row_map.c - rows in memory: as a plain sorted array would have them; what a million of them cost. */
#include "storage/state/row_map.h"

#include "tests/unit/storage/row_model.h"

static struct row_map map;

static int setup(void **state)
{
    (void)state;
    row_map_init(&map);
    model_init();
    return 0;
}

static int teardown(void **state)
{
    (void)state;
    row_map_fini(&map);
    return 0;
}

static void assert_same_rows(void)
{
    struct row_cursor c = row_map_seek(&map, VIEW(""));

    for (size_t i = 0; i < model.count; i++) {
        while (row_cursor_row(&c) && row_cursor_row(&c)->deleted)
            row_cursor_next(&c);
        assert_non_null(row_cursor_row(&c));
        assert_true(view_eq(row_key(row_cursor_row(&c)), model_key(i)));
        assert_true(view_eq(row_value(row_cursor_row(&c)), model_value(i)));
        row_cursor_next(&c);
    }
    while (row_cursor_row(&c) && row_cursor_row(&c)->deleted)
        row_cursor_next(&c);
    assert_null(row_cursor_row(&c));
}

static void assert_same_answers(struct view key)
{
    const struct row *found = row_map_find(&map, key);
    const struct row *floor = row_map_floor(&map, key);
    struct row_cursor c = row_map_seek(&map, key);
    const struct row *next = row_cursor_row(&c);
    size_t            i = model_lower_bound(key);
    bool              exists = i < model.count && view_eq(model_key(i), key);

    assert_int_equal(exists, found && !found->deleted);
    if (exists)
        assert_true(view_eq(row_value(found), model_value(i)));
    assert_true(!floor || key_compare(row_key(floor), key) <= 0);
    assert_true(!next || key_compare(row_key(next), key) >= 0);
    if (found)
        assert_ptr_equal(floor, next);
    else if (floor && next)
        assert_true(key_compare(row_key(floor), row_key(next)) < 0);
}

static void test_random_changes_leave_what_a_sorted_array_has(void **state)
{
    (void)state;
    for (unsigned round = 0; round < 20000; round++) {
        struct view key = model_random_key();
        struct view value = model_random_value();

        if (model_random(4) > 0) {
            row_map_put(&map, key, value);
            model_put(key, value);
        } else {
            row_map_delete(&map, key);
            model_delete(key);
        }
        assert_same_answers(model_random_key());
        if (round % 1000 == 0)
            assert_same_rows();
    }
    assert_same_rows();
}

static void test_keys_in_ascending_and_descending_order(void **state)
{
    char key[12];

    (void)state;
    for (int i = 0; i < 3000; i++) {
        int number = i % 2 ? 100000 - i : i;

        (void)snprintf(key, sizeof(key), "%06d", number);
        row_map_put(&map, view_of(key), view_of(key));
        model_put(view_of(key), view_of(key));
    }
    assert_same_rows();
}

static void test_zero_bytes_and_prefixes_have_their_place(void **state)
{
    static const struct view keys[] = { { "", 0 },  { "\0", 1 },   { "\0\0", 2 },         { "a", 1 },
                                        { "a\0", 2 }, { "a\0b", 3 }, { "abcdefgh", 8 }, { "abcdefgh\0", 9 },
                                        { "abcdefghi", 9 }, { "\xff", 1 } };
    struct row_cursor        c;

    (void)state;
    for (size_t i = ARRAY_LEN(keys); i-- > 0;)
        row_map_put(&map, keys[i], keys[i]);
    c = row_map_seek(&map, VIEW(""));
    for (size_t i = 0; i < ARRAY_LEN(keys); i++) {
        assert_non_null(row_cursor_row(&c));
        assert_true(view_eq(row_key(row_cursor_row(&c)), keys[i]));
        row_cursor_next(&c);
    }
    assert_null(row_cursor_row(&c));
}

/* What grows step by step must not leave all its earlier sizes behind. */
static void test_a_growing_value_costs_a_few_times_its_size(void **state)
{
    static char value[20000];

    (void)state;
    for (size_t len = 1; len <= sizeof(value); len++)
        row_map_put(&map, VIEW("key"), (struct view){ value, len });
    assert_int_equal(map.count, 1);
    assert_true(map.bytes < 8 * sizeof(value));
}

static void test_a_million_rows(void **state)
{
    enum { ROWS = 1000000, KEY = 10, VALUE = 40 };
    static char value[VALUE];
    char        key[KEY + 1];

    (void)state;
    for (unsigned i = 0; i < ROWS; i++) {
        (void)snprintf(key, sizeof(key), "%010u", (unsigned)((uint64_t)i * 7919 % ROWS));
        row_map_put(&map, view_of(key), (struct view){ value, VALUE });
    }
    assert_int_equal(map.count, ROWS);
    print_message("1,000,000 rows in no order: %zu bytes a row beyond key and value\n", map.bytes / ROWS - KEY - VALUE);
    assert_true(map.bytes / ROWS < KEY + VALUE + 48);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_random_changes_leave_what_a_sorted_array_has, setup, teardown),
        cmocka_unit_test_setup_teardown(test_keys_in_ascending_and_descending_order, setup, teardown),
        cmocka_unit_test_setup_teardown(test_zero_bytes_and_prefixes_have_their_place, setup, teardown),
        cmocka_unit_test_setup_teardown(test_a_growing_value_costs_a_few_times_its_size, setup, teardown),
        cmocka_unit_test_setup_teardown(test_a_million_rows, setup, teardown),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
