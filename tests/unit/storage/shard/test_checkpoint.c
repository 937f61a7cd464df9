/* test_checkpoint.c - images, crashes between any two steps, and copies for other replicas. */
#include "tests/unit/storage/shard/topic_fixture.h"

static const struct producer worker = { .site = 1, .incarnation = 1, .lane = 0 };

/* Something in every table, part of it acknowledged; `round` makes it different. */
static void make_state(struct bench *b, unsigned round)
{
    static const char *const filters[] = { "#", "a/+", "a/b", "c" };
    uint64_t                 fids[ARRAY_LEN(filters)];
    uint64_t                 number = (uint64_t)round * 100;
    char                     payload[16];
    struct pub_item          item;

    for (size_t i = 0; i < ARRAY_LEN(filters); i++)
        fids[i] = add_interest(b, filters[i], (uint16_t)(i + round), NULL);
    for (unsigned i = 0; i < 20; i++) {
        (void)snprintf(payload, sizeof(payload), "%u.%u", round, i);
        item = (struct pub_item){ .message = text_message(i % 2 ? "a/b" : "c", payload) };
        if (i % 5 == 0)
            item.message.flags |= STORED_RETAIN;
        if (i % 7 == 0) {
            item.flags |= PUB_RECEIPT;
            item.sid = 10 + i;
            item.epoch = 1 + round;
            item.packet_id = (uint16_t)(i + round);
        }
        if (i % 9 == 8) {
            item.flags |= PUB_DUE;
            item.due_ms = b->time_ms + i;
        }
        (void)publish_item(b, worker, ++number, &item);
        b->time_ms += 1 + i % 3;
    }
    set_floor(b, fids[1], (uint16_t)(1 + round), 5 + round);
    set_floor(b, fids[3], (uint16_t)(3 + round), 100);
    fire_put(&b->command, b->time_ms);
    bench_apply(b);
}

/* Power goes after each step of a checkpoint in turn, and before the first: what comes back, and what the log adds, is
 * the state there was (I13). */
static void checkpoint_crash_each_step_same_hash_s(void **state)
{
    (void)state;

    for (unsigned steps = 0; steps <= CHECKPOINT_DONE + 1; steps++) {
        struct bench *b = bench_new(NULL, NULL);
        uint64_t      hash;

        make_state(b, 0);
        bench_checkpoint(b);
        make_state(b, 1);
        bench_checkpoint_start(b);
        make_state(b, 2);
        hash = bench_hash(b);
        for (unsigned i = 0; i < steps && !b->done; i++)
            (void)state_store_step(b->store);
        bench_crash(b);
        assert_int_equal(bench_hash(b), hash);
        bench_checkpoint(b);
        assert_int_equal(bench_hash(b), hash);
        bench_crash(b);
        assert_int_equal(bench_hash(b), hash);
        bench_free(b);
    }
}

static void test_the_image_is_that_of_its_index(void **state)
{
    struct bench *b = bench_new(NULL, NULL);
    uint64_t      hash;
    uint64_t      at;
    (void)state;

    assert_int_equal(bench_image(b), 0);
    make_state(b, 0);
    hash = bench_hash(b);
    at = b->index;
    bench_checkpoint_start(b);
    make_state(b, 1);
    assert_int_equal(bench_image(b), 0);
    while (state_store_step(b->store)) {}
    assert_int_equal(bench_image(b), at);
    shard_close(b->shard);
    bench_reopen(b);
    assert_int_equal(bench_image(b), at);
    assert_int_equal(bench_hash(b), hash);
    bench_free(b);
}

/* Replicas write when they like; only what is written is the same (§6.2). */
static void replica_physical_layout_differs_logical_hash_equal_s(void **state)
{
    struct bench *never = bench_new(NULL, NULL);
    struct bench *often = bench_new(NULL, NULL);
    struct bench *late = bench_new(NULL, NULL);
    (void)state;

    for (unsigned round = 0; round < 6; round++) {
        make_state(never, round);
        make_state(often, round);
        bench_checkpoint(often);
        bench_checkpoint(often);
        make_state(late, round);
        if (round % 3 == 2)
            bench_checkpoint_start(late);
        if (round % 3 == 0)
            while (state_store_step(late->store)) {}
        assert_int_equal(bench_hash(often), bench_hash(never));
        assert_int_equal(bench_hash(late), bench_hash(never));
    }
    bench_free(never);
    bench_free(often);
    bench_free(late);
}

static void test_another_replica_takes_over_all_rows_and_messages(void **state)
{
    struct bench *from = bench_new(NULL, NULL);
    struct bench *to = bench_new(NULL, NULL);
    (void)state;

    make_state(from, 0);
    bench_checkpoint(from);
    make_state(from, 1);
    from->time_ms += 12345;    /* the time of the last entry is part of it */
    clock_put(&from->command);
    bench_apply(from);
    make_state(to, 5);         /* what it had is forgotten */
    bench_checkpoint(to);
    make_state(to, 6);
    bench_take_over(to, from);
    assert_int_equal(bench_image(to), from->index);
    assert_int_equal(bench_hash(to), bench_hash(from));
    bench_crash(to);           /* durable on return */
    assert_int_equal(bench_hash(to), bench_hash(from));
    make_state(from, 2);
    make_state(to, 2);
    assert_int_equal(bench_hash(to), bench_hash(from));
    bench_checkpoint(to);
    bench_crash(to);
    assert_int_equal(bench_hash(to), bench_hash(from));
    bench_free(from);
    bench_free(to);
}

/* Each row and message is written before the next is read. */
static void test_a_copy_larger_than_memory_is_taken_over_in_portions(void **state)
{
    struct bench *from = bench_new(NULL, NULL);
    struct bench *to = bench_new(NULL, NULL);
    (void)state;

    make_state(from, 0);
    bench_checkpoint(from);
    make_state(from, 1);
    make_state(to, 5);
    to->restore_memory = 1;
    bench_checkpoint(to);
    bench_crash(to);
    bench_take_over(to, from);
    assert_int_equal(bench_hash(to), bench_hash(from));
    bench_crash(to);
    assert_int_equal(bench_image(to), from->index);
    assert_int_equal(bench_hash(to), bench_hash(from));
    make_state(from, 2);
    make_state(to, 2);
    bench_checkpoint(to);
    assert_int_equal(bench_hash(to), bench_hash(from));
    bench_free(from);
    bench_free(to);
}

/* The image says that its rows are no state: they are not read, and the same restore mends it. */
static void test_a_restore_that_was_cut_off_begins_anew(void **state)
{
    const struct state_image partial = { .feature_level = STATE_IMAGE_PARTIAL };
    struct bench            *from = bench_new(NULL, NULL);
    struct bench            *to = bench_new(NULL, NULL);
    struct state_db         *db = state_store_db(to->store);
    struct state_batch      *batch = db->ops->batch_new(db);
    (void)state;

    make_state(from, 0);
    make_state(to, 5);
    bench_checkpoint(to);
    state_image_put(db, batch, SHARD, &partial);
    db->ops->write(db, batch);
    bench_forget_log(to, to->index);
    bench_crash(to);
    assert_int_equal(bench_image(to), 0);
    bench_take_over(to, from);
    assert_int_equal(bench_image(to), from->index);
    assert_int_equal(bench_hash(to), bench_hash(from));
    bench_free(from);
    bench_free(to);
}

/* An outlet takes the rows as they gather: together they are the same. */
static void take_rows(void *arg, struct buffer *rows)
{
    buffer_append_view(arg, buffer_view(rows));
    buffer_clear(rows);
}

static void test_a_copy_larger_than_memory_leaves_through_an_outlet(void **state)
{
    struct bench              *b = bench_new(NULL, NULL);
    struct state_machine      *sm = shard_machine(b->shard);
    struct buffer              whole = { 0 }, rest = { 0 }, taken = { 0 };
    const struct rows_outlet   outlet = { take_rows, &taken };
    static char                payload[ROWS_GATHERED / 3];
    (void)state;

    memset(payload, 'x', sizeof(payload) - 1);
    (void)add_interest(b, "#", 1, NULL);
    for (uint64_t i = 1; i <= 10; i++)
        assert_int_equal(publish(b, i, "a", payload), PUB_STORED);
    sm->ops->save(sm, &whole, NULL);
    sm->ops->save(sm, &rest, &outlet);
    assert_true(buffer_len(&rest) < ROWS_GATHERED);
    buffer_append_view(&taken, buffer_view(&rest));
    assert_true(view_eq(buffer_view(&taken), buffer_view(&whole)));
    buffer_fini(&whole);
    buffer_fini(&rest);
    buffer_fini(&taken);
    bench_free(b);
}

/* The image is copied while entries are applied that change, drop and add to all it has. */
static void test_a_copy_of_the_image_has_nothing_of_what_came_later(void **state)
{
    struct bench         *b = bench_new(NULL, NULL);
    struct state_machine *sm = shard_machine(b->shard);
    struct buffer         then = { 0 }, image = { 0 };
    (void)state;

    for (unsigned round = 0; round < 4; round++) {
        make_state(b, 2 * round);
        buffer_clear(&then);
        sm->ops->save(sm, &then, NULL);
        bench_checkpoint(b);
        make_state(b, 2 * round + 1);
        buffer_clear(&image);
        sm->ops->save_image(sm, &image, NULL);
        assert_true(view_eq(buffer_view(&image), buffer_view(&then)));
    }
    buffer_fini(&then);
    buffer_fini(&image);
    bench_free(b);
}

/* What listeners know of a shard: filters by text, retained topics. */
struct names {
    char text[8][16];    /* empty: free */
};

struct known {
    struct names filters;
    struct names retained;
    unsigned     replaced;
};

static void know(struct names *names, struct view text, bool is_there)
{
    for (unsigned i = 0; i < ARRAY_LEN(names->text); i++) {
        char *name = names->text[i];

        if (is_there ? *name == '\0' : view_eq_str(text, name)) {
            (void)snprintf(name, sizeof(names->text[i]), "%.*s", is_there ? (int)text.len : 0, text.p);
            return;
        }
    }
    fail_msg("%.*s is not known", VIEW_ARG(text));
}

static void know_filter(void *owner, struct shard *s, uint64_t fid, uint8_t wants, struct filter_name name)
{
    (void)s, (void)fid, (void)wants;
    know(&((struct known *)owner)->filters, name.text, true);
}

static void forget_filter(void *owner, struct shard *s, uint64_t fid, struct filter_name name)
{
    (void)s, (void)fid;
    know(&((struct known *)owner)->filters, name.text, false);
}

static void know_retained(void *owner, struct shard *s, struct view topic, struct message *m, uint64_t time_ms)
{
    (void)s, (void)time_ms;
    know(&((struct known *)owner)->retained, topic, m != NULL);
}

static void count_replaced(void *owner, struct shard *s)
{
    (void)s;
    ((struct known *)owner)->replaced++;
}

static void retain(struct bench *b, const char *topic)
{
    struct pub_item item = { .message = text_message(topic, "x") };

    item.message.flags |= STORED_RETAIN;
    (void)publish_item(b, worker, b->index, &item);
}

static void test_listeners_hear_what_a_copy_takes_away_and_brings(void **state)
{
    static const struct shard_events events = {
        .filter_added = know_filter,
        .filter_removed = forget_filter,
        .retained = know_retained,
        .replaced = count_replaced,
    };
    struct known  known = { 0 };
    struct bench *from = bench_new(NULL, NULL);
    struct bench *to = bench_new(&events, &known);
    (void)state;

    (void)add_interest(from, "new", 1, NULL);
    retain(from, "new topic");
    (void)add_interest(to, "old", 1, NULL);
    retain(to, "old topic");
    assert_string_equal(known.filters.text[0], "old");
    assert_string_equal(known.retained.text[0], "old topic");
    bench_take_over(to, from);
    assert_string_equal(known.filters.text[0], "new");
    assert_string_equal(known.filters.text[1], "");
    assert_string_equal(known.retained.text[0], "new topic");
    assert_string_equal(known.retained.text[1], "");
    assert_int_equal(known.replaced, 1);
    bench_free(from);
    bench_free(to);
}

static void test_a_damaged_copy_is_refused_and_changes_nothing(void **state)
{
    struct bench         *b = bench_new(NULL, NULL);
    struct state_machine *sm = shard_machine(b->shard);
    struct buffer         saved;
    uint64_t              hash;
    (void)state;

    make_state(b, 0);
    hash = bench_hash(b);
    buffer_init(&saved);
    sm->ops->save(sm, &saved, NULL);
    for (size_t len = 0; len < buffer_len(&saved); len += 1 + len / 50) {
        assert_int_equal(sm->ops->restore(sm, b->index, ROWS_IN_MEMORY((struct view){ saved.data, len })), ST_CORRUPT);
        assert_int_equal(bench_hash(b), hash);
    }
    buffer_fini(&saved);
    bench_free(b);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(checkpoint_crash_each_step_same_hash_s),
        cmocka_unit_test(test_the_image_is_that_of_its_index),
        cmocka_unit_test(replica_physical_layout_differs_logical_hash_equal_s),
        cmocka_unit_test(test_another_replica_takes_over_all_rows_and_messages),
        cmocka_unit_test(test_a_copy_larger_than_memory_is_taken_over_in_portions),
        cmocka_unit_test(test_a_restore_that_was_cut_off_begins_anew),
        cmocka_unit_test(test_a_copy_larger_than_memory_leaves_through_an_outlet),
        cmocka_unit_test(test_a_copy_of_the_image_has_nothing_of_what_came_later),
        cmocka_unit_test(test_listeners_hear_what_a_copy_takes_away_and_brings),
        cmocka_unit_test(test_a_damaged_copy_is_refused_and_changes_nothing),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
