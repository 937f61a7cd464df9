/* test_queues_plan.c - the plan of a segment: who may store one, and how long it is open. */
#include "broker/lib/base/little_endian.h"
#include "storage/queue/queues.h"
#include "tests/unit/storage/state_fixture.h"

static enum status apply(struct queues *all, struct buffer *command)
{
    struct answer answer = { .status = ST_IO };

    queues_apply(all, &(struct apply_context){ .index = 1, .time_ms = 1000 }, buffer_view(command), &answer);
    buffer_fini(command);
    return answer.status;
}

static void append_record(struct queues *all, const struct queue *q)
{
    struct buffer command = { 0 };

    queue_put_append(&command, q, 1, VIEW("\1\0\0\0x"));
    assert_int_equal(apply(all, &command), ST_OK);
}

static void finish_below(struct queues *all, const struct queue *q, uint64_t end)
{
    struct buffer command = { 0 };

    queue_put_done(&command, q, end);
    assert_int_equal(apply(all, &command), ST_OK);
}

static enum status store_plan(struct queues *all, const struct queue *q, uint64_t serial, uint64_t end,
                              const char *text)
{
    struct queue_plan plan = { .serial = serial, .end = end };
    struct buffer     command = { 0 };

    buffer_append_view(&plan.text, view_of(text));
    queue_put_plan(&command, q, &plan);
    buffer_fini(&plan.text);
    return apply(all, &command);
}

static void ignore_answer(struct queue_read *r)
{
    (void)r;
}

static void assert_plan(struct queues *all, struct queue *q, uint64_t serial, const char *text, bool is_open)
{
    struct queue_plan plan = { 0 };
    struct queue_read r = { .queues = all, .queue = q, .max_bytes = 1000, .done = ignore_answer, .plan = &plan };

    queue_read_init(&r);
    r.letter.open(&r.letter, NULL);
    assert_int_equal(plan.serial, serial);
    assert_true(view_eq_str(buffer_view(&plan.text), text));
    assert_int_equal(atomic_load(&q->has_open_plan), is_open);
    buffer_fini(&plan.text);
    buffer_fini(&r.runs);
}

static void test_one_sender_plans_and_the_plan_is_open_until_its_records_leave(void **state)
{
    struct state_store *store = state_store_open_memory();
    struct queues      *all = queues_open(store, GROUP, NULL);
    struct queue       *q = queues_get(all, VIEW("azure_data_lake:a"));
    struct buffer       forget = { 0 };

    (void)state;
    for (unsigned i = 0; i < 3; i++)
        append_record(all, q);
    assert_plan(all, q, 0, "", false);
    assert_int_equal(store_plan(all, q, 1, 5, "beyond the queue"), ST_EXISTS);
    assert_int_equal(store_plan(all, q, 1, 3, "first"), ST_OK);
    assert_int_equal(store_plan(all, q, 1, 4, "of a former leader"), ST_EXISTS);
    finish_below(all, q, 2);
    assert_true(queues_load(all));
    assert_plan(all, q, 1, "first", true);
    finish_below(all, q, 3);
    assert_plan(all, q, 1, "first", false);
    assert_int_equal(store_plan(all, q, 2, 4, "second"), ST_OK);
    assert_plan(all, q, 2, "second", true);
    queue_put_forget(&forget, q);
    assert_int_equal(apply(all, &forget), ST_OK);
    assert_plan(all, q, 0, "", false);
    queues_close(all);
    state_store_close(store);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_one_sender_plans_and_the_plan_is_open_until_its_records_leave),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
