/* test_retained_pending.c - memory gets what the log applied last, once none of a topic is under way. */
#include "broker/feature/retainer/retained_pending.h"

#include <pthread.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include <cmocka.h>

#include "broker/core/hook.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/mqtt/message.h"

/* What memory was last told to have: the letter in the message, '-' for a deletion; 0: it was told nothing. */
static char changed;

static void change(struct view topic, struct message *m)
{
    assert_true(view_eq_str(topic, "t"));
    changed = m ? message_payload(m).p[0] : '-';
}

static struct message *message(const char *payload)
{
    return message_new(&(struct message_parts){ .topic = VIEW("t"), .payload = view_of(payload) });
}

static struct message *begin(const char *payload, bool may_be_known, bool others)
{
    struct message *m = message(payload);

    assert_int_equal(retained_pending_begin(m, may_be_known), others);
    changed = 0;
    return m;
}

/* The log's copy is another than ours. */
static void apply(const char *payload)
{
    struct message *m = payload ? message(payload) : NULL;

    changed = 0;
    retained_pending_applied(VIEW("t"), m, change);
    message_unref(m);
}

static void answer(struct message *m)
{
    changed = 0;
    retained_pending_end(m, change);
    message_unref(m);
}

static void test_the_last_answer_brings_what_was_applied_last(void **state)
{
    struct message *a = begin("a", false, false), *b = begin("b", false, true);
    (void)state;

    assert_true(hook_retained_applied_is_watched());
    apply("b");
    apply("a");
    assert_int_equal(changed, 0);
    answer(b);
    assert_int_equal(changed, 0);
    answer(a);
    assert_int_equal(changed, 'a');
    assert_false(hook_retained_applied_is_watched());
    apply("c");    /* another node's, when none of ours is under way */
    assert_int_equal(changed, 'c');
}

static void test_a_deletion_may_be_the_last(void **state)
{
    struct message *a = begin("a", false, false), *none = begin("", false, true);
    (void)state;

    apply("a");
    apply(NULL);
    answer(none);
    answer(a);
    assert_int_equal(changed, '-');
}

static void test_one_alone_is_in_memory_already(void **state)
{
    struct message *a = begin("a", false, false);
    (void)state;

    assert_false(hook_retained_applied_is_watched());
    answer(a);
    assert_int_equal(changed, 0);
}

/* QoS 2 that is sent again, or a will: memory was not changed when it was published. */
static void test_what_the_log_had_before_changes_nothing(void **state)
{
    struct message *known = begin("a", true, false), *is_new;
    (void)state;

    assert_true(hook_retained_applied_is_watched());
    answer(known);
    assert_int_equal(changed, 0);
    is_new = begin("b", true, false);
    apply("b");
    answer(is_new);
    assert_int_equal(changed, 'b');
}

/* ---- who publishes while memory changes ---- */

static pthread_t       other;
static struct message *late;
static atomic_int      thread;    /* 0: it has not begun */
static atomic_bool     done;

static void *begin_late(void *unused)
{
    (void)unused;
    atomic_store(&thread, gettid());
    (void)retained_pending_begin(late, false);
    atomic_store(&done, true);
    return NULL;
}

/* It waits for something, and so does nothing by itself. */
static bool is_asleep(int tid)
{
    char  path[64], state = 0;
    FILE *f;

    (void)snprintf(path, sizeof(path), "/proc/self/task/%d/stat", tid);
    f = fopen(path, "re");
    if (f && fscanf(f, "%*d (%*[^)]) %c", &state) != 1)
        state = 0;
    if (f)
        (void)fclose(f);
    return state == 'S';
}

static void change_slowly(struct view topic, struct message *m)
{
    assert_int_equal(pthread_create(&other, NULL, begin_late, NULL), 0);
    while (!atomic_load(&thread) || !(is_asleep(atomic_load(&thread)) || atomic_load(&done)))
        (void)usleep(100);
    assert_false(atomic_load(&done));
    change(topic, m);
}

static void test_what_is_newer_waits_until_memory_has_it(void **state)
{
    struct message *m = message("a");
    (void)state;

    late = message("b");
    retained_pending_applied(VIEW("t"), m, change_slowly);
    assert_int_equal(pthread_join(other, NULL), 0);
    message_unref(m);
    answer(late);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_the_last_answer_brings_what_was_applied_last),
        cmocka_unit_test(test_a_deletion_may_be_the_last),
        cmocka_unit_test(test_one_alone_is_in_memory_already),
        cmocka_unit_test(test_what_the_log_had_before_changes_nothing),
        cmocka_unit_test(test_what_is_newer_waits_until_memory_has_it),
    };

    hash_seed_init();
    return cmocka_run_group_tests(tests, NULL, NULL);
}
