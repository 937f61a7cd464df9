/* test_list.c - intrusive lists: order, removal while walking, splicing. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>

#include <cmocka.h>

#include "broker/lib/base/list.h"

struct item {
    int         number;
    struct node link;
};

static struct item items[6];

static void fill(struct list *l, size_t from, size_t n)
{
    list_init(l);
    for (size_t i = from; i < from + n; i++) {
        items[i].number = (int)i;
        list_push_back(l, &items[i].link);
    }
}

static void expect(struct list *l, const char *numbers)
{
    LIST_FOREACH(n, l) {
        assert_true(*numbers != '\0');
        assert_int_equal(NODE_OWNER(n, struct item, link)->number, *numbers - '0');
        numbers++;
    }
    assert_true(*numbers == '\0');
}

static void test_order(void **state)
{
    struct list l;

    (void)state;
    fill(&l, 0, 3);
    expect(&l, "012");
    items[4].number = 4;
    list_push_front(&l, &items[4].link);
    expect(&l, "4012");
    assert_ptr_equal(list_pop_front(&l), &items[4].link);
    assert_false(node_linked(&items[4].link));
    list_remove(&items[1].link);
    list_remove(&items[1].link);    /* on no list: nothing happens */
    expect(&l, "02");
    items[5].number = 5;
    node_insert_before(&items[5].link, &items[2].link);
    expect(&l, "052");
}

static void test_the_current_one_may_be_removed_while_walking(void **state)
{
    struct list l;

    (void)state;
    fill(&l, 0, 5);
    LIST_FOREACH(n, &l) {
        if (NODE_OWNER(n, struct item, link)->number % 2 == 0)
            list_remove(n);
    }
    expect(&l, "13");
}

static void test_splicing_moves_all(void **state)
{
    struct list a;
    struct list b;

    (void)state;
    fill(&a, 0, 2);
    fill(&b, 2, 3);
    list_splice_back(&a, &b);
    expect(&a, "01234");
    assert_true(list_empty(&b));
    list_splice_back(&a, &b);
    expect(&a, "01234");
    list_splice_back(&b, &a);
    expect(&b, "01234");
    assert_true(list_empty(&a));
}

static void test_an_empty_list_gives_nothing(void **state)
{
    struct list l;

    (void)state;
    list_init(&l);
    assert_true(list_empty(&l));
    assert_null(list_first(&l));
    assert_null(list_pop_front(&l));
    expect(&l, "");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_order),
        cmocka_unit_test(test_the_current_one_may_be_removed_while_walking),
        cmocka_unit_test(test_splicing_moves_all),
        cmocka_unit_test(test_an_empty_list_gives_nothing),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
