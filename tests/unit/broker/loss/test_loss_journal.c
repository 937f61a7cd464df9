/* test_loss_journal.c - what the next start finds after a stop, a crash or a failed write. */
#include "broker/loss/loss_journal.h"

#include <sys/stat.h>

#include "broker/lib/base/alarm.h"
#include "broker/lib/base/file.h"
#include "broker/loss/loss_alarm.h"
#include "broker/loss/message_loss.h"
#include "tests/unit/storage/fixture.h"

static const struct loss_list *shown(void)
{
    return loss_alarm_list(LOSS_CRITICAL);
}

static void show_loss(const char *receiver, uint64_t count)
{
    struct loss_list latest = { .count = 0 };

    loss_list_add(&latest, loss_of(view_of(receiver), "retention", count));
    loss_alarm_add(LOSS_CRITICAL, &latest);
}

static void crash_and_start(void)
{
    loss_journal_close();
    alarms_fini();
    loss_alarm_restore(LOSS_CRITICAL, &(struct loss_list){ .count = 0 }, 0);
    loss_journal_open(folder);
}

static int setup(void **state)
{
    if (folder_setup(state) != 0)
        return -1;
    crash_and_start();
    return 0;
}

/* An active alarm of alarms.json. */
static bool adopt(const char *name, const char *details_text)
{
    json_t *details = json_loads(details_text, 0, NULL);
    bool    is_adopted = loss_journal_adopt(&(struct alarm){ .name = name, .details = details, .activated_us = 7 });

    json_decref(details);
    return is_adopted;
}

static void test_a_line_that_is_appended_during_a_rewrite_stays(UNUSED void **state)
{
    struct loss first = loss_of(VIEW("first"), "retention", 3), late = loss_of(VIEW("la\"te"), "quota", 1);
    uint64_t    activated_us;

    loss_journal_append(LOSS_CRITICAL, &first, VIEW(""));
    show_loss("first", 3);
    activated_us = loss_alarm_activated_us(LOSS_CRITICAL);
    loss_journal_append(LOSS_CRITICAL, &late, VIEW(""));
    loss_journal_save(1, false);
    crash_and_start();
    assert_int_equal(loss_journal_length(), 1);
    assert_int_equal(loss_alarm_activated_us(LOSS_CRITICAL), activated_us);
    message_loss_stop();
    assert_int_equal(shown()->count, 2);
    assert_int_equal(shown()->listed[0].count, 3);
    assert_string_equal(shown()->listed[1].receiver, "la\"te");
}

static void test_alarms_json_is_read_only_until_the_journal_has_lists(UNUSED void **state)
{
    static const char old[] = "{\"losses\":[{\"receiver\":\"a\",\"reason\":\"quota\",\"messages\":2}],\"last_loss_at\":9}";

    assert_false(adopt(ABSENT_LOSS_ALARM, "{\"sessions\":1}"));
    assert_true(adopt(MESSAGE_LOSS_ALARM, old));
    loss_journal_save(0, false);
    crash_and_start();
    assert_int_equal(shown()->listed[0].count, 2);

    assert_true(alarm_deactivate(MESSAGE_LOSS_ALARM));
    loss_journal_save(0, false);
    crash_and_start();
    assert_true(adopt(MESSAGE_LOSS_ALARM, old));
    assert_int_equal(shown()->count, 0);
    assert_int_equal(shown()->version_ms, 9);
}

static void test_the_journal_of_an_older_level_is_read_once(UNUSED void **state)
{
    show_loss("a", 5);
    loss_journal_save(0, false);
    assert_int_equal(rename(file_join(folder, "losses.jsonl").text, file_join(folder, "unsaved_losses.jsonl").text), 0);
    crash_and_start();
    assert_int_equal(shown()->listed[0].count, 5);
    loss_journal_save(0, false);
    assert_false(file_exists(in_folder("unsaved_losses.jsonl")));
    crash_and_start();
    assert_int_equal(shown()->listed[0].count, 5);
}

static void test_a_failed_rewrite_is_repeated(UNUSED void **state)
{
    assert_int_equal(mkdir(in_folder("losses.jsonl.new"), 0700), 0);
    show_loss("a", 5);
    loss_journal_save(0, false);
    assert_true(logged("alarms_not_saved"));
    assert_int_equal(rmdir(in_folder("losses.jsonl.new")), 0);
    for (unsigned second = 0; second < 60; second++)
        loss_journal_save(0, false);
    crash_and_start();
    assert_int_equal(shown()->listed[0].count, 5);
}

#define CASE(test) cmocka_unit_test_setup_teardown(test, setup, folder_teardown)

int main(void)
{
    static const struct CMUnitTest tests[] = {
        CASE(test_a_line_that_is_appended_during_a_rewrite_stays),
        CASE(test_alarms_json_is_read_only_until_the_journal_has_lists),
        CASE(test_the_journal_of_an_older_level_is_read_once),
        CASE(test_a_failed_rewrite_is_repeated),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
