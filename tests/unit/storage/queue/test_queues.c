/* test_queues.c - records in order, from any run on, over checkpoints and restarts; and those that failed. */
#include "storage/queue/queues.h"

#include "broker/lib/base/little_endian.h"
#include "tests/unit/storage/state_fixture.h"

static uint64_t now_index;

static uint64_t apply(struct queues *all, struct buffer *command)
{
    struct answer        answer = { .status = ST_IO };
    struct apply_context at = { .index = now_index + 1, .time_ms = 1000 + now_index + 1 };
    struct state_machine *sm = queues_machine(all);

    now_index++;
    sm->ops->apply(sm, &at, buffer_view(command), &answer);
    assert_int_equal(answer.status, ST_OK);
    buffer_clear(command);
    return answer.value;
}

/* "a b c": a run of three records. */
static void append(struct queues *all, const struct queue *q, const char *words)
{
    struct buffer records, command;
    unsigned      count = 0;
    struct view   left = view_of(words);

    buffer_init(&records);
    buffer_init(&command);
    while (left.len) {
        struct view word = { left.p, view_find(left, ' ') };

        put_le_view(&records, word, 4);
        left = view_skip(left, min_size(word.len + 1, left.len));
        count++;
    }
    queue_put_append(&command, q, count, buffer_view(&records));
    (void)apply(all, &command);
    buffer_fini(&records);
    buffer_fini(&command);
}

/* failed 0: none; to NULL: it lies aside. */
static void done(struct queues *all, const struct queue *q, uint64_t upto, uint64_t failed, struct queue *to)
{
    struct queue_failure f = { .n = failed, .first_ms = 5, .last_ms = 6, .attempts = 7, .reason = VIEW("why") };
    struct buffer        command;

    buffer_init(&command);
    queue_put_done(&command, q, upto);
    if (failed)
        queue_add_failure(&command, &f, &to, to ? 1 : 0);
    (void)apply(all, &command);
    buffer_fini(&command);
}

static uint64_t command_on_failed(struct queues *all, const struct queue *q, bool purge, uint64_t n)
{
    struct buffer command;
    uint64_t      count;

    buffer_init(&command);
    if (purge)
        queue_put_purge(&command, q, n);
    else
        queue_put_retry(&command, q, n);
    count = apply(all, &command);
    buffer_fini(&command);
    return count;
}

/* ---- reading ---- */

static bool answered;

static void note_answer(struct queue_read *r)
{
    (void)r;
    answered = true;
}

/* "3a 4b": number and text of all that is read from `from` on and not done with; *next is where to go on. */
static const char *contents(struct queues *all, struct queue *q, uint64_t from, size_t max_bytes, uint64_t *next)
{
    static char         text[200];
    struct queue_read   r = { .queues = all, .queue = q, .from = from, .max_bytes = max_bytes, .done = note_answer };
    struct queue_cursor c;
    struct buffer       room = { 0 };

    text[0] = '\0';
    buffer_init(&r.runs);
    queue_read_init(&r);
    r.letter.open(&r.letter, NULL);
    c = (struct queue_cursor){ .runs = cursor_of(buffer_view(&r.runs)) };
    while (queue_next(&c)) {
        struct view record = queue_record_join(&c.record, &room);

        if (c.n >= r.head)
            (void)snprintf(text + strlen(text), sizeof(text) - strlen(text), "%s%u%.*s", text[0] ? " " : "",
                           (unsigned)c.n, VIEW_ARG(record));
    }
    buffer_fini(&room);
    if (next)
        *next = r.next;
    buffer_fini(&r.runs);
    return text;
}

#define assert_contents(all, q, expected) assert_string_equal(contents(all, q, 0, 1000, NULL), expected)

static void test_records_are_read_in_order_until_they_are_done_with(void **state)
{
    struct state_store *store = state_store_open_memory();
    struct queues      *all = queues_open(store, GROUP, NULL);
    struct queue       *q = queues_get(all, VIEW("http:a")), *other = queues_get(all, VIEW("http:b"));
    uint64_t            next;

    (void)state;
    assert_ptr_equal(queues_get(all, VIEW("http:a")), q);
    assert_contents(all, q, "");
    append(all, q, "a b c");
    append(all, other, "x");
    append(all, q, "d");
    assert_contents(all, q, "1a 2b 3c 4d");
    assert_string_equal(contents(all, q, 0, 1, &next), "1a 2b 3c");    /* a run at least */
    assert_string_equal(contents(all, q, next, 1, &next), "4d");
    done(all, q, 3, 0, NULL);
    assert_contents(all, q, "3c 4d");
    assert_int_equal(atomic_load(&q->waiting), 2);
    assert_int_equal(atomic_load(&q->oldest_ms), 1000 + now_index - 3);
    done(all, q, 1, 0, NULL);    /* what is done stays done */
    assert_contents(all, q, "3c 4d");
    done(all, q, 100, 0, NULL);    /* and no more is than there was */
    append(all, q, "e");
    assert_contents(all, q, "5e");
    assert_contents(all, other, "1x");
    queues_close(all);
    state_store_close(store);
}

static void append_marked(struct queues *all, const struct queue *q, const char *record, struct queue_mark mark)
{
    struct buffer records = { 0 }, marks = { 0 }, command = { 0 };

    put_le_view(&records, VIEW("-"), 4);    /* one without a mark comes first */
    put_le_view(&records, view_of(record), 4);
    queue_add_mark(&marks, 1, &mark);
    queue_put_marks(&command, q, buffer_view(&marks));
    queue_put_append(&command, q, 2, buffer_view(&records));
    (void)apply(all, &command);
    buffer_fini(&records);
    buffer_fini(&marks);
    buffer_fini(&command);
}

static void test_a_marked_record_is_taken_once_while_its_series_is_remembered(void **state)
{
    static const struct {
        struct queue_mark mark;
        bool              is_taken;
    } steps[] = {
        { { 1, 10, 0, 2 }, true },  { { 1, 10, 0, 2 }, false },
        { { 2, 10, 0, 2 }, true },    /* another publisher */
        { { 1, 11, 0, 2 }, true },  { { 1, 10, 1, 2 }, true },    /* the rest of a series whose beginning was stored */
        { { 1, 10, 1, 2 }, false }, { { 1, 12, 0, 2 }, true },  { { 1, 13, 0, 0 }, true },
        { { 1, 11, 0, 0 }, false },   /* nothing was forgotten during the resend */
        { { 1, 14, 0, 2 }, true },  { { 1, 13, 0, 2 }, false }, { { 1, 10, 0, 2 }, true },
        { { 1, 15, 0, 2 }, true },  { { 1, 16, 0, 2 }, true },  { { 1, 17, 0, 2 }, true },
        { { 1, 13, 0, 2 }, false },   /* the first copy of a resent message comes late, from a node that was cut off */
        { { 1, 11, 0, 0 }, false },   /* so does one of several resent copies */
        { { 1, 13, 1, 2 }, true },  { { 1, 13, 1, 0 }, false }, { { 2, 13, 0, 2 }, true },
    };
    struct state_store *store = state_store_open_memory();
    struct queues      *all = queues_open(store, GROUP, NULL);
    struct queue       *q = queues_get(all, VIEW("q"));

    (void)state;
    for (size_t i = 0; i < ARRAY_LEN(steps); i++) {
        uint64_t before = atomic_load(&q->waiting);

        append_marked(all, q, "x", steps[i].mark);
        assert_int_equal(atomic_load(&q->waiting) - before, 1 + steps[i].is_taken);
    }
    queues_close(all);
    state_store_close(store);
}

static void test_who_waits_is_answered_by_the_next_append(void **state)
{
    struct state_store *store = state_store_open_memory();
    struct queues      *all = queues_open(store, GROUP, NULL);
    struct queue       *q = queues_get(all, VIEW("q"));
    struct queue_read   r = { .queues = all, .queue = q, .max_bytes = 1, .wait = true, .done = note_answer };

    (void)state;
    buffer_init(&r.runs);
    for (unsigned woken = 0; woken < 2; woken++) {
        queue_read_init(&r);
        answered = false;
        r.letter.open(&r.letter, NULL);
        assert_false(answered);
        if (woken)
            queue_wake(q);
        else
            append(all, q, "a");
        assert_true(answered);
        assert_int_equal(buffer_len(&r.runs) > 0, !woken);
        r.from = r.next;
    }
    buffer_fini(&r.runs);
    queues_close(all);
    state_store_close(store);
}

static void test_limits_say_what_has_to_go(void **state)
{
    struct state_store *store = state_store_open_memory();
    struct queues      *all = queues_open(store, GROUP, NULL);
    struct queue       *q = queues_get(all, VIEW("q"));
    uint64_t            first_ms;

    (void)state;
    append(all, q, "aaaa bbbb");
    first_ms = 1000 + now_index;
    append(all, q, "cccc");
    append(all, q, "dddd");
    assert_int_equal(queue_excess(all, q, &(struct queue_limits){ 0 }), 1);
    assert_int_equal(queue_excess(all, q, &(struct queue_limits){ .records = 4 }), 1);
    assert_int_equal(queue_excess(all, q, &(struct queue_limits){ .records = 1 }), 4);
    assert_int_equal(queue_excess(all, q, &(struct queue_limits){ .since_ms = first_ms }), 1);
    assert_int_equal(queue_excess(all, q, &(struct queue_limits){ .since_ms = first_ms + 1 }), 3);
    assert_int_equal(queue_excess(all, q, &(struct queue_limits){ .bytes = atomic_load(&q->bytes) - 1 }), 3);
    queues_close(all);
    state_store_close(store);
}

static bool count_failure(void *arg, uint64_t n, const struct queue_failure *f)
{
    assert_int_equal(f->attempts, 7);
    assert_true(view_eq(f->reason, VIEW("why")));
    assert_true(n > 0);
    ++*(unsigned *)arg;
    return true;
}

static unsigned failures(struct queues *all, struct queue *q)
{
    unsigned count = 0;

    queue_each_failure(all, q, 0, count_failure, &count);
    assert_int_equal(atomic_load(&q->failed), count);
    return count;
}

static void test_what_failed_lies_aside_until_it_is_tried_again_or_dropped(void **state)
{
    struct state_store *store = state_store_open_memory();
    struct queues      *all = queues_open(store, GROUP, NULL);
    struct queue       *q = queues_get(all, VIEW("q"));

    (void)state;
    append(all, q, "a b c");
    done(all, q, 2, 1, NULL);
    done(all, q, 2, 1, NULL);    /* said twice */
    done(all, q, 3, 2, NULL);
    done(all, q, 4, 3, NULL);
    assert_int_equal(failures(all, q), 3);
    assert_contents(all, q, "");
    assert_int_equal(command_on_failed(all, q, false, 2), 1);
    assert_contents(all, q, "4b");
    assert_int_equal(command_on_failed(all, q, true, 2), 0);    /* it is gone */
    assert_int_equal(command_on_failed(all, q, true, 1), 1);
    assert_int_equal(failures(all, q), 1);
    assert_int_equal(command_on_failed(all, q, false, 0), 1);
    assert_contents(all, q, "4b 5c");
    done(all, q, 6, 5, NULL);
    assert_int_equal(command_on_failed(all, q, true, 0), 1);
    assert_int_equal(failures(all, q), 0);
    queues_close(all);
    state_store_close(store);
}

static void test_what_failed_on_another_node_lies_aside_here(void **state)
{
    struct state_store  *store = state_store_open_memory();
    struct queues       *all = queues_open(store, GROUP, NULL);
    struct queue        *q = queues_get(all, VIEW("q"));
    struct queue_failure f = { .first_ms = 5, .last_ms = 6, .attempts = 7, .reason = VIEW("why"), .record = VIEW("r") };
    struct buffer        command;

    (void)state;
    append(all, q, "a");
    buffer_init(&command);
    queue_put_aside(&command, q, &f);
    (void)apply(all, &command);
    buffer_fini(&command);
    assert_int_equal(failures(all, q), 1);
    assert_contents(all, q, "1a");
    assert_int_equal(command_on_failed(all, q, false, 1), 1);
    assert_contents(all, q, "1a 2r");
    queues_close(all);
    state_store_close(store);
}

static uint64_t purge_oldest(struct queues *all, const struct queue *q, uint64_t bytes)
{
    struct buffer command = { 0 };
    uint64_t      count;

    queue_put_purge_oldest(&command, q, bytes);
    count = apply(all, &command);
    buffer_fini(&command);
    return count;
}

static void test_the_oldest_failed_inputs_go_by_their_size(void **state)
{
    struct state_store *store = state_store_open_memory();
    struct queues      *all = queues_open(store, GROUP, NULL);
    struct queue       *q = queues_get(all, VIEW(QUEUE_OF_FAILED_INPUTS "r"));
    uint64_t            each;

    (void)state;
    for (unsigned i = 0; i < 250; i++) {
        struct buffer command = { 0 };

        queue_put_aside(&command, q, &(struct queue_failure){ .reason = VIEW("why"), .record = VIEW("r") });
        (void)apply(all, &command);
        buffer_fini(&command);
    }
    each = q->failed_bytes / 250;
    assert_int_equal(purge_oldest(all, q, 1), 1);
    assert_int_equal(purge_oldest(all, q, 199 * each), 199);
    assert_int_equal(command_on_failed(all, q, true, 200), 0);
    assert_int_equal(command_on_failed(all, q, true, 201), 1);
    assert_int_equal(q->failed_bytes, 49 * each);
    assert_int_equal(purge_oldest(all, q, UINT64_MAX), 49);
    assert_int_equal(q->failed + q->failed_bytes, 0);
    queues_close(all);
    state_store_close(store);
}

static void test_what_failed_goes_to_another_queue(void **state)
{
    struct state_store *store = state_store_open_memory();
    struct queues      *all = queues_open(store, GROUP, NULL);
    struct queue       *q = queues_get(all, VIEW("q")), *to = queues_get(all, VIEW("to"));

    (void)state;
    append(all, q, "a b c");
    append(all, q, "d e");
    done(all, q, 5, 4, to);
    assert_contents(all, to, "1d");
    assert_contents(all, q, "5e");
    assert_int_equal(failures(all, q), 0);
    queues_close(all);
    state_store_close(store);
}

static enum status apply_parts(struct queues *all, const struct queue *q, uint64_t upload, const char *first,
                               const char *second)
{
    struct state_machine *sm = queues_machine(all);
    struct apply_context  at = { .index = ++now_index, .time_ms = 10 * 3600 * 1000 };
    struct answer         answer = { .status = ST_OK };
    struct buffer         command;
    const char           *parts[] = { first, second };

    buffer_init(&command);
    for (uint16_t i = 0; i < 2 && parts[i]; i++) {
        queue_put_part(&command, q, upload, i, view_of(parts[i]));
        sm->ops->apply(sm, &at, buffer_view(&command), &answer);
        buffer_clear(&command);
    }
    queue_put_parted(&command, q, upload, 2);
    sm->ops->apply(sm, &at, buffer_view(&command), &answer);
    buffer_fini(&command);
    return answer.status;
}

static void test_a_record_in_parts_is_one_record(void **state)
{
    struct state_store *store = state_store_open_memory();
    struct queues      *all = queues_open(store, GROUP, NULL);
    struct queue       *q = queues_get(all, VIEW("q"));

    (void)state;
    append(all, q, "a");
    assert_int_equal(apply_parts(all, q, QUEUE_UPLOAD(10 * 3600 * 1000, 1), "on", "ly"), ST_OK);
    assert_int_equal(apply_parts(all, q, QUEUE_UPLOAD(10 * 3600 * 1000, 2), "half", NULL), ST_NOT_FOUND);
    append(all, q, "b");
    assert_contents(all, q, "1a 2only 3b");
    done(all, q, 4, 2, NULL);
    assert_int_equal(command_on_failed(all, q, false, 0), 1);
    assert_contents(all, q, "4only");
    queues_close(all);
    state_store_close(store);
}

static void note_written(void *arg)
{
    *(bool *)arg = true;
}

static void write_image(struct queues *all, struct state_store *store)
{
    struct state_machine *sm = queues_machine(all);
    bool                  written = false;

    sm->ops->checkpoint(sm, now_index, note_written, &written);
    step_to_the_end(store);
    assert_true(written);
    assert_int_equal(sm->ops->image_index(sm), now_index);
}

static void test_a_restart_finds_what_the_image_has(void **state)
{
    struct state_store *store = open_store(toy_cipher, true);
    struct queues      *all = queues_open(store, GROUP, NULL);
    struct queue       *q = queues_get(all, VIEW("q"));

    (void)state;
    append(all, q, "a b c");
    append(all, q, "d");
    done(all, q, 2, 1, NULL);
    write_image(all, store);
    append(all, q, "lost");    /* the log has it */
    queues_close(all);
    state_store_close(store);

    store = open_store(toy_cipher, true);
    all = queues_open(store, GROUP, NULL);
    q = queues_get(all, VIEW("q"));
    assert_contents(all, q, "2b 3c 4d");
    assert_int_equal(atomic_load(&q->waiting), 3);
    assert_int_not_equal(atomic_load(&q->oldest_ms), 0);
    assert_int_equal(failures(all, q), 1);
    done(all, q, 4, 0, NULL);
    write_image(all, store);
    assert_contents(all, q, "4d");
    queues_close(all);
    state_store_close(store);
}

/* `failed` becomes a dead letter. All records are of runs that begin at `run_n` or later. */
static void remove_pair(struct queues *all, const struct queue *q, uint64_t run_n, uint64_t n, uint64_t failed)
{
    struct buffer places = { 0 }, command = { 0 };

    queue_add_place(&places, run_n, n);
    queue_add_place(&places, run_n, failed);
    queue_put_remove(&command, q, buffer_view(&places));
    queue_add_place(&command, run_n, failed);
    queue_add_failure(&command, &(struct queue_failure){ .n = failed, .reason = VIEW("why") }, NULL, 0);
    (void)apply(all, &command);
    buffer_fini(&places);
    buffer_fini(&command);
}

static void test_records_leave_ahead_of_earlier_ones(void **state)
{
    struct state_store *store = state_store_open_memory();
    struct queues      *all = queues_open(store, GROUP, NULL);
    struct queue       *q = queues_get(all, VIEW("http:a"));
    uint64_t            next;

    (void)state;
    append(all, q, "a b c d e");
    append(all, q, "f g h");
    done(all, q, 2, 0, NULL);
    for (int repeat = 0; repeat < 2; repeat++) {
        remove_pair(all, q, 1, 3, 8);
        assert_string_equal(contents(all, q, 0, 1000, &next), "2b 4d 5e 6f 7g");
        assert_int_equal(next, 9);
        assert_int_equal(atomic_load(&q->waiting), 5);
        assert_int_equal(atomic_load(&q->failed), 1);
        assert_int_equal(atomic_load(&q->bytes), 3 * 10 + 5 * 5);
    }
    assert_int_equal(queue_count_below(all, q, 5), 2);
    assert_int_equal(queue_excess(all, q, &(struct queue_limits){ .records = 3 }), 5);
    remove_pair(all, q, 1, 2, 5);
    append(all, q, "i");
    assert_contents(all, q, "4d 6f 7g 9i");
    done(all, q, 8, 0, NULL);
    assert_contents(all, q, "9i");
    assert_int_equal(atomic_load(&q->waiting), 1);
    queues_close(all);
    state_store_close(store);
}

/* Record `number` has that number from one producer, and is "<", the shared part, and one letter. */
static void append_sharing(struct queues *all, const struct queue *q, unsigned first_number, unsigned count,
                           const char *shared)
{
    struct buffer records = { 0 }, numbers = { 0 }, command = { 0 };
    struct view   latest = VIEW_NONE;

    for (unsigned number = first_number; number < first_number + count; number++) {
        const char own[] = { '<', (char)('a' + number - 1) };

        run_add_record(&records, &latest, &(struct queue_record){ { own, sizeof(own) }, view_of(shared), 1 });
        put_le(&numbers, number, 8);
    }
    assert_int_equal(buffer_len(&records), 14 * count + strlen(shared));
    queue_put_numbers(&command, q, 7, buffer_view(&numbers));
    queue_put_append(&command, q, count, buffer_view(&records));
    (void)apply(all, &command);
    buffer_fini(&records);
    buffer_fini(&numbers);
    buffer_fini(&command);
}

static void test_a_shared_part_outlasts_the_record_that_brought_it(void **state)
{
    struct state_store *store = state_store_open_memory();
    struct queues      *all = queues_open(store, GROUP, NULL);
    struct queue       *q = queues_get(all, VIEW("q"));

    (void)state;
    append_sharing(all, q, 1, 1, "X");
    append_sharing(all, q, 1, 6, "X"); /* the first record is a repetition */
    assert_contents(all, q, "1<Xa 2<Xb 3<Xc 4<Xd 5<Xe 6<Xf");
    remove_pair(all, q, 2, 2, 4);
    assert_contents(all, q, "1<Xa 3<Xc 5<Xe 6<Xf");
    assert_int_equal(command_on_failed(all, q, false, 0), 1);
    done(all, q, 6, 0, NULL);
    assert_contents(all, q, "6<Xf 7<Xd");
    queues_close(all);
    state_store_close(store);
}

static void test_a_record_that_refers_to_no_shared_part_is_damaged(void **state)
{
    struct run_reader reader = { .rest = cursor_of(VIEW("\x09\0\0\x80" "\0\0\0\0" "\0\0\0\0" "a")) };

    (void)state;
    (void)run_read_record(&reader);
    assert_true(cursor_failed(&reader.rest));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_records_are_read_in_order_until_they_are_done_with),
        cmocka_unit_test(test_a_marked_record_is_taken_once_while_its_series_is_remembered),
        cmocka_unit_test(test_who_waits_is_answered_by_the_next_append),
        cmocka_unit_test(test_records_leave_ahead_of_earlier_ones),
        cmocka_unit_test(test_limits_say_what_has_to_go),
        cmocka_unit_test(test_what_failed_lies_aside_until_it_is_tried_again_or_dropped),
        cmocka_unit_test(test_what_failed_on_another_node_lies_aside_here),
        cmocka_unit_test(test_the_oldest_failed_inputs_go_by_their_size),
        cmocka_unit_test(test_what_failed_goes_to_another_queue),
        cmocka_unit_test(test_a_record_in_parts_is_one_record),
        cmocka_unit_test(test_a_shared_part_outlasts_the_record_that_brought_it),
        cmocka_unit_test(test_a_record_that_refers_to_no_shared_part_is_damaged),
        cmocka_unit_test_setup_teardown(test_a_restart_finds_what_the_image_has, folder_setup, folder_teardown),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
