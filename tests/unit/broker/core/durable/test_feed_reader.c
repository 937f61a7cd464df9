/* test_feed_reader.c - which thread opens a letter for the reader. */
#include <pthread.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "broker/core/durable/feed/feed_reader.h"

struct read {
    struct letter letter;
    unsigned      opened;
    pthread_t     thread;
};

static void open_read(struct letter *l, void *owner)
{
    struct read *r = CONTAINER_OF(l, struct read, letter);

    (void)owner;
    r->opened++;
    r->thread = pthread_self();
}

static void test_the_reader_opens_its_letters_before_it_ends(void **state)
{
    struct feed_reader *reader = feed_reader_new();
    struct read         r = { .letter.open = open_read };

    (void)state;
    assert_non_null(reader);
    feed_reader_post(reader, &r.letter);
    feed_reader_free(reader);
    assert_int_equal(r.opened, 1);
    assert_false(pthread_equal(r.thread, pthread_self()));
}

/* For example the next part of a large message, whose shard has come to the node meanwhile. */
static void test_a_read_after_the_reader_has_ended_is_done_by_the_caller(void **state)
{
    struct read r = { .letter.open = open_read };

    (void)state;
    feed_reader_post(NULL, &r.letter);
    assert_int_equal(r.opened, 1);
    assert_true(pthread_equal(r.thread, pthread_self()));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_the_reader_opens_its_letters_before_it_ends),
        cmocka_unit_test(test_a_read_after_the_reader_has_ended_is_done_by_the_caller),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
