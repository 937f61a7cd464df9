/* test_mailbox.c - letters from many threads: none lost, each sender's in order, nobody sleeps over one. */
#include <poll.h>
#include <pthread.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>

#include <cmocka.h>

#include "broker/lib/base/mailbox.h"
#include "broker/lib/base/mem.h"

enum { SENDERS = 3, LETTERS = 20000 };

struct note {
    struct letter letter;
    unsigned      sender;
    unsigned      number;
};

struct office {
    struct mailbox box;
    unsigned       next[SENDERS];
    size_t         total;
};

static struct office office;

static void open_note(struct letter *l, void *owner)
{
    struct note   *n = (struct note *)l;    /* the first member */
    struct office *o = owner;

    assert_int_equal(n->number, o->next[n->sender]);
    o->next[n->sender]++;
    o->total++;
    free(n);
}

static struct letter *note_new(unsigned sender, unsigned number)
{
    struct note *n = mem_zalloc(sizeof(*n));

    n->letter.open = open_note;
    n->sender = sender;
    n->number = number;
    return &n->letter;
}

static int setup(void **state)
{
    (void)state;
    memset(&office, 0, sizeof(office));
    return mailbox_init(&office.box) ? 0 : -1;
}

static int teardown(void **state)
{
    (void)state;
    mailbox_fini(&office.box);
    return 0;
}

static void test_letters_are_opened_oldest_first(void **state)
{
    struct letter *a = note_new(0, 2);
    struct letter *b = note_new(0, 3);

    (void)state;
    mailbox_post(&office.box, note_new(0, 0));
    mailbox_post(&office.box, note_new(0, 1));
    b->next = a;    /* a chain, newest first */
    mailbox_post_chain(&office.box, b, a);
    mailbox_post(&office.box, note_new(0, 4));
    assert_int_equal(mailbox_drain(&office.box, &office), 5);
    assert_int_equal(mailbox_drain(&office.box, &office), 0);
}

static bool readable(int fd, int timeout_ms)
{
    struct pollfd p = { .fd = fd, .events = POLLIN };

    return poll(&p, 1, timeout_ms) == 1;
}

static void test_only_a_sleeper_is_woken_and_only_once(void **state)
{
    (void)state;
    mailbox_post(&office.box, note_new(0, 0));
    assert_false(readable(office.box.event_fd, 0));
    assert_false(mailbox_may_sleep(&office.box));    /* a letter waits */
    assert_int_equal(mailbox_drain(&office.box, &office), 1);

    assert_true(mailbox_may_sleep(&office.box));
    mailbox_post(&office.box, note_new(0, 1));
    assert_true(readable(office.box.event_fd, 0));
    mailbox_clear_event(&office.box);
    mailbox_post(&office.box, note_new(0, 2));
    assert_false(readable(office.box.event_fd, 0));    /* the second rides along */
    mailbox_woken(&office.box);
    assert_int_equal(mailbox_drain(&office.box, &office), 2);
}

static void *send_all(void *arg)
{
    unsigned sender = *(unsigned *)arg;

    for (unsigned i = 0; i < LETTERS; i++)
        mailbox_post(&office.box, note_new(sender, i));
    return NULL;
}

/* The owner sleeps in poll() whenever it may: a lost wake-up shows as the time limit. */
static void test_no_letter_is_slept_over(void **state)
{
    pthread_t threads[SENDERS];
    unsigned  ids[SENDERS];

    (void)state;
    for (unsigned i = 0; i < SENDERS; i++) {
        ids[i] = i;
        assert_int_equal(pthread_create(&threads[i], NULL, send_all, &ids[i]), 0);
    }
    while (office.total < (size_t)SENDERS * LETTERS) {
        if (mailbox_may_sleep(&office.box)) {
            assert_true(readable(office.box.event_fd, 30000));
            mailbox_woken(&office.box);
            mailbox_clear_event(&office.box);
        }
        mailbox_drain(&office.box, &office);
    }
    for (unsigned i = 0; i < SENDERS; i++)
        assert_int_equal(pthread_join(threads[i], NULL), 0);
    assert_int_equal(mailbox_drain(&office.box, &office), 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_letters_are_opened_oldest_first, setup, teardown),
        cmocka_unit_test_setup_teardown(test_only_a_sleeper_is_woken_and_only_once, setup, teardown),
        cmocka_unit_test_setup_teardown(test_no_letter_is_slept_over, setup, teardown),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
