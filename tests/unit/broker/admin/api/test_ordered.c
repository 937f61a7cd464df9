/* Lists whose order means something: moved and arranged. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "broker/admin/api/ordered.h"

static json_t *list_of(const char *names)
{
    json_t *list = json_array();

    for (; *names; names++)
        (void)json_array_append_new(list, json_pack("{s:s%}", "id", names, (size_t)1));
    return list;
}

static void assert_list(const json_t *list, const char *names)
{
    assert_int_equal(json_array_size(list), strlen(names));
    for (size_t i = 0; names[i]; i++)
        assert_int_equal(json_string_value(json_object_get(json_array_get(list, i), "id"))[0], names[i]);
}

static void test_an_element_moves(void **state)
{
    static const struct {
        size_t      from;
        const char *to;
        enum status st;
        const char *after;
    } cases[] = {
        { 2, "front", ST_OK, "cabd" },         { 1, "rear", ST_OK, "acdb" },          { 0, "before:d", ST_OK, "bcad" },
        { 3, "before:a", ST_OK, "dabc" },      { 0, "after:b", ST_OK, "bacd" },       { 3, "after:a", ST_OK, "adbc" },
        { 1, "before:b", ST_OK, "abcd" },      { 1, "after:b", ST_OK, "abcd" },       { 1, "after:x", ST_NOT_FOUND, "abcd" },
        { 1, "before:", ST_INVALID, "abcd" },  { 1, "", ST_INVALID, "abcd" },         { 1, "middle", ST_INVALID, "abcd" },
    };
    (void)state;

    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        json_t *list = list_of("abcd");

        assert_int_equal(ordered_move(list, "id", cases[i].from, view_of(cases[i].to)), cases[i].st);
        assert_list(list, cases[i].after);
        json_decref(list);
    }
}

static void test_an_order_names_all(void **state)
{
    static const struct {
        const char *order, *why;    /* "": it is good */
    } cases[] = {
        { "cab", "" },
        { "cabc", "" },
        { "ca", "No position is specified for x: b" },
        { "cabz", "x: z is not found" },
        { "", "No position is specified for x: a, No position is specified for x: b, No position is specified for x: c" },
    };
    (void)state;

    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        json_t       *list = list_of("abc"), *order = list_of(cases[i].order), *made;
        struct buffer why;

        buffer_init(&why);
        made = ordered_arrange(list, "id", order, "x", &why);
        if (*cases[i].why)
            assert_null(made);
        else
            assert_list(made, "cab");
        assert_true(view_eq_str(buffer_view(&why), cases[i].why));
        buffer_fini(&why);
        json_decref(made);
        json_decref(order);
        json_decref(list);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_an_element_moves),
        cmocka_unit_test(test_an_order_names_all),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
