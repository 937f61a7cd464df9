/*
 * test_rows.c - three layers read as one: random changes, freezes, checkpoints and crashes against a sorted array.
 */
#include "storage/state/rows.h"

#include <pthread.h>
#include <signal.h>
#include <sys/wait.h>

#include "tests/unit/storage/row_model.h"
#include "tests/unit/storage/state_fixture.h"

/* Which of the two makers of a database, and whether values are sealed. */
struct variant {
    bool memory;
    bool sealed;
};

static struct state_store    *store;
static struct rows           *rows;
static struct test_checkpoint job;
static bool                   under_way;
static struct model_row       image[MODEL_ROWS];     /* what a crash leaves */
static size_t                 image_count;
static struct model_row       frozen[MODEL_ROWS];    /* what it leaves once the batch is written */
static size_t                 frozen_count;

static void open_variant(const struct variant *v)
{
    struct value_cipher cipher = v->sealed ? toy_cipher : (struct value_cipher){ 0 };

    store = v->memory ? state_store_open_memory() : open_store(cipher, true);
    rows = rows_new(state_store_db(store), GROUP);
    model_init();
    image_count = 0;
    under_way = false;
}

static void close_variant(void)
{
    rows_free(rows);
    state_store_close(store);
}

/* A key of one of five tables, of all three families of rows. */
static struct view random_key(void)
{
    static const uint8_t tables[] = { TABLE_F, TABLE_T, TABLE_D, TABLE_S, TABLE_W };
    static char          key[STATE_PREFIX_LEN + MODEL_KEY];
    struct state_key     prefix = key_table(tables[model_random(ARRAY_LEN(tables))], GROUP);
    struct view          rest = model_random_key();

    memcpy(key, prefix.bytes, prefix.len);
    memcpy(key + prefix.len, rest.p, rest.len);
    return (struct view){ key, prefix.len + rest.len };
}

static struct view random_prefix(void)
{
    struct view key = random_key();

    key.len = STATE_PREFIX_LEN + model_random((unsigned)(key.len - STATE_PREFIX_LEN) + 1);
    return key;
}

static void assert_same_row(struct view key)
{
    size_t        i = model_lower_bound(key);
    bool          exists = i < model.count && view_eq(model_key(i), key);
    struct buffer room;
    struct view   value;

    buffer_init(&room);
    assert_int_equal(rows_get(rows, key, &room, &value), exists);
    if (exists)
        assert_true(view_eq(value, model_value(i)));
    buffer_fini(&room);
}

static void assert_same_rows(struct view prefix)
{
    struct rows_iter *it = rows_iter_open(rows, prefix);
    struct view       key;
    struct view       value;

    for (size_t i = model_lower_bound(prefix); i < model.count && view_starts_with(model_key(i), prefix); i++) {
        assert_true(rows_iter_next(it, &key, &value));
        assert_true(view_eq(key, model_key(i)));
        assert_true(view_eq(value, model_value(i)));
    }
    assert_false(rows_iter_next(it, &key, &value));
    assert_false(rows_iter_next(it, &key, &value));
    rows_iter_close(it);
}

/* Goes on with the checkpoint by a step, or begins one. */
static void checkpoint_some(void)
{
    if (!under_way) {
        ask_checkpoint(store, rows, image_index(store) + 1, &job);
        memcpy(frozen, model.rows, model.count * sizeof(frozen[0]));
        frozen_count = model.count;
        under_way = true;
        return;
    }
    assert_true(state_store_step(store));
    if (job.job._step == CHECKPOINT_RECLAIM) {    /* the batch is written */
        memcpy(image, frozen, frozen_count * sizeof(image[0]));
        image_count = frozen_count;
    }
    under_way = !job.done;
}

static void crash(const struct variant *v)
{
    struct value_cipher cipher = v->sealed ? toy_cipher : (struct value_cipher){ 0 };

    rows_free(rows);
    if (v->memory) {
        state_store_crash(store);
    } else {
        state_store_close(store);
        store = open_store(cipher, true);
    }
    rows = rows_new(state_store_db(store), GROUP);
    memcpy(model.rows, image, image_count * sizeof(image[0]));
    model.count = image_count;
    under_way = false;
}

static void change_something(void)
{
    struct view key = random_key();
    struct view value = model_random_value();
    unsigned    what = model_random(100);
    size_t      at = model_lower_bound(key);
    bool        exists = at < model.count && view_eq(model_key(at), key);

    if (what < 40 && !exists) {
        rows_insert(rows, key, value);
        model_put(key, value);
    } else if (what < 65) {
        rows_put(rows, key, value);
        model_put(key, value);
    } else if (what < 95) {
        rows_delete(rows, key);
        model_delete(key);
    } else {
        struct view prefix = random_prefix();

        rows_delete_prefix(rows, prefix);
        model_delete_prefix(prefix);
    }
}

static void run_random(const struct variant *v, unsigned rounds, unsigned crash_every)
{
    open_variant(v);
    for (unsigned round = 0; round < rounds; round++) {
        change_something();
        assert_same_row(random_key());
        if (model_random(20) == 0)
            assert_same_rows(random_prefix());
        if (model_random(15) == 0)
            checkpoint_some();
        if (model_random(crash_every) == 0)
            crash(v);
    }
    close_variant();
}

static void test_random_changes_and_crashes_in_memory(void **state)
{
    (void)state;
    run_random(&(struct variant){ .memory = true }, 40000, 300);
}

static void test_random_changes_and_crashes_on_rocksdb(void **state)
{
    (void)state;
    run_random(&(struct variant){ 0 }, 10000, 600);
}

static void test_random_changes_and_crashes_sealed(void **state)
{
    (void)state;
    run_random(&(struct variant){ .sealed = true }, 6000, 600);
}

static void put_number(unsigned number, const char *value)
{
    struct state_key key = key_filter(TABLE_F, GROUP, number);

    rows_put(rows, state_key_view(&key), view_of(value));
}

static void delete_number(unsigned number)
{
    struct state_key key = key_filter(TABLE_F, GROUP, number);

    rows_delete(rows, state_key_view(&key));
}

/* Everything there is, as the numbers of its keys. */
static void assert_numbers(struct rows_iter *it, const unsigned *numbers, size_t count)
{
    struct view key;
    struct view value;

    for (size_t i = 0; i < count; i++) {
        assert_true(rows_iter_next(it, &key, &value));
        assert_int_equal(key_id_of(key), numbers[i]);
    }
}

/* A row that is there all the time comes exactly once, whatever happens around it. */
static void test_an_iterator_goes_on_over_changes_and_checkpoints(void **state)
{
    struct state_key  prefix = key_table(TABLE_F, GROUP);
    struct rows_iter *it;
    struct view       key;
    struct view       value;

    (void)state;
    open_variant(&(struct variant){ 0 });
    for (unsigned number = 10; number <= 100; number += 10)
        put_number(number, "on disk");
    ask_checkpoint(store, rows, 1, &job);
    step_to_the_end(store);
    put_number(15, "frozen");
    put_number(45, "frozen");
    ask_checkpoint(store, rows, 2, &job);
    put_number(25, "dirty");

    it = rows_iter_open(rows, state_key_view(&prefix));
    assert_numbers(it, (unsigned[]){ 10, 15, 20 }, 3);
    delete_number(20);                             /* the one just seen */
    delete_number(40);                             /* ahead */
    put_number(5, "behind");
    put_number(35, "ahead");
    assert_numbers(it, (unsigned[]){ 25, 30, 35 }, 3);
    step_to_the_end(store);                        /* 15 and 45 are on disk now */
    put_number(36, "ahead");
    assert_numbers(it, (unsigned[]){ 36, 45, 50 }, 3);
    ask_checkpoint(store, rows, 3, &job);          /* all is frozen */
    delete_number(60);
    assert_numbers(it, (unsigned[]){ 70 }, 1);
    rows_delete_prefix(rows, state_key_view(&prefix));
    put_number(90, "again");
    assert_numbers(it, (unsigned[]){ 90 }, 1);
    assert_false(rows_iter_next(it, &key, &value));
    rows_iter_seek(it, state_key_view(&prefix));
    assert_numbers(it, (unsigned[]){ 90 }, 1);
    rows_iter_close(it);
    close_variant();
}

static void test_a_prefix_deleted_while_another_is_frozen(void **state)
{
    struct state_key  prefix = key_table(TABLE_F, GROUP);
    struct rows_iter *it;

    (void)state;
    open_variant(&(struct variant){ 0 });
    for (unsigned number = 1; number <= 200; number++)    /* more than are deleted one by one */
        put_number(number, "old");
    ask_checkpoint(store, rows, 1, &job);
    step_to_the_end(store);
    rows_delete_prefix(rows, state_key_view(&prefix));
    put_number(3, "new");
    ask_checkpoint(store, rows, 2, &job);
    rows_delete_prefix(rows, state_key_view(&prefix));
    put_number(4, "newer");
    step_to_the_end(store);

    it = rows_iter_open(rows, state_key_view(&prefix));
    assert_numbers(it, (unsigned[]){ 4 }, 1);
    rows_iter_close(it);
    crash(&(struct variant){ 0 });
    it = rows_iter_open(rows, state_key_view(&prefix));
    assert_numbers(it, (unsigned[]){ 3 }, 1);
    rows_iter_close(it);
    close_variant();
}

static void *write_frozen(void *batch)
{
    rows_write_frozen(rows, batch);
    return NULL;
}

/* Proved by ThreadSanitizer: on the memory database, since it cannot look into RocksDB. */
static void test_a_frozen_layer_is_read_by_two_threads(void **state)
{
    struct state_key    prefix = key_table(TABLE_F, GROUP);
    struct state_db    *db;
    struct state_batch *batch;
    pthread_t           thread;

    (void)state;
    open_variant(&(struct variant){ .memory = true });
    db = state_store_db(store);
    for (unsigned number = 0; number < 2000; number++)
        put_number(number, "frozen");
    rows_delete_prefix(rows, VIEW("\x02\0\x07"));
    rows_freeze(rows);
    batch = db->ops->batch_new(db);
    assert_int_equal(pthread_create(&thread, NULL, write_frozen, batch), 0);
    for (unsigned number = 0; number < 3000; number++) {
        struct state_key  key = key_filter(TABLE_F, GROUP, number);
        struct rows_iter *it = rows_iter_open(rows, state_key_view(&prefix));
        struct buffer     room;
        struct view       value;

        buffer_init(&room);
        assert_int_equal(rows_get(rows, state_key_view(&key), &room, &value), number < 2000);
        assert_numbers(it, (unsigned[]){ 0, 1, 2 }, 3);
        put_number(number, "dirty");
        rows_iter_close(it);
        buffer_fini(&room);
    }
    assert_int_equal(pthread_join(thread, NULL), 0);
    db->ops->write(db, batch);
    rows_drop_frozen(rows);
    close_variant();
}

/* A row that cannot be opened must not look like one that is not there. */
static void test_an_unreadable_row_ends_the_process(void **state)
{
    struct state_db    *db = state_db_open_memory(toy_cipher);
    struct state_batch *batch = db->ops->batch_new(db);
    struct view         key = VIEW("\x08\0\x07topic");
    struct buffer       room;
    struct view         value;
    int                 status;
    pid_t               pid;

    (void)state;
    db->ops->batch_put(batch, FAMILY_RETAINED, key, VIEW("not what the cipher made"));
    db->ops->write(db, batch);
    rows = rows_new(db, GROUP);
    pid = fork();
    if (pid == 0) {
        buffer_init(&room);
        _exit(rows_get(rows, key, &room, &value) ? 1 : 0);
    }
    assert_int_equal(waitpid(pid, &status, 0), pid);
    assert_true(WIFSIGNALED(status) && WTERMSIG(status) == SIGABRT);
    assert_true(logged("state_failed doing=\"read a row\" reason=\"damaged data\""));
    rows_free(rows);
    db->ops->close(db);
}

static void test_memory_is_counted_and_given_back(void **state)
{
    size_t empty;

    (void)state;
    open_variant(&(struct variant){ .memory = true });
    empty = rows_dirty_bytes(rows);
    for (unsigned number = 0; number < 1000; number++)
        put_number(number, "a value of some length");
    assert_int_equal(rows_dirty_count(rows), 1000);
    assert_true(rows_dirty_bytes(rows) > empty + 1000 * 30);
    ask_checkpoint(store, rows, 1, &job);
    assert_int_equal(rows_dirty_bytes(rows), empty);
    assert_true(rows_frozen_bytes(rows) > empty + 1000 * 30);
    step_to_the_end(store);
    assert_int_equal(rows_frozen_bytes(rows), 0);
    assert_int_equal(rows_dirty_count(rows), 0);
    close_variant();
}

static void test_inserted_rows_are_deleted_across_leaves(UNUSED void **state)
{
    enum { COUNT = 3001, STRIDE = 997 };
    struct state_key  prefix = key_table(TABLE_F, GROUP);
    struct rows_iter *it;
    struct view       key, value;
    unsigned          seen = 0;

    open_variant(&(struct variant){ .memory = true });
    for (unsigned i = 0; i < COUNT; i++) {
        struct state_key inserted = key_filter(TABLE_F, GROUP, i * STRIDE % COUNT);

        rows_insert(rows, state_key_view(&inserted), VIEW("short"));
        put_number(i * STRIDE % COUNT, "a value that moves the row");
    }
    it = rows_iter_open(rows, state_key_view(&prefix));
    for (; rows_iter_next(it, &key, &value); seen++) {
        assert_int_equal(key_id_of(key), seen);
        if (seen % 1000 != 0)
            delete_number(seen);
    }
    assert_int_equal(seen, COUNT);
    assert_in_range(rows_dirty_count(rows), 4, COUNT / 10);
    put_number(1500, "again");
    rows_iter_seek(it, state_key_view(&prefix));
    assert_numbers(it, (unsigned[]){ 0, 1000, 1500, 2000, 3000 }, 5);
    assert_false(rows_iter_next(it, &key, &value));
    rows_iter_close(it);
    close_variant();
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_random_changes_and_crashes_in_memory),
        cmocka_unit_test_setup_teardown(test_random_changes_and_crashes_on_rocksdb, folder_setup, folder_teardown),
        cmocka_unit_test_setup_teardown(test_random_changes_and_crashes_sealed, folder_setup, folder_teardown),
        cmocka_unit_test_setup_teardown(test_an_iterator_goes_on_over_changes_and_checkpoints, folder_setup,
                                        folder_teardown),
        cmocka_unit_test_setup_teardown(test_a_prefix_deleted_while_another_is_frozen, folder_setup, folder_teardown),
        cmocka_unit_test(test_a_frozen_layer_is_read_by_two_threads),
        cmocka_unit_test_setup_teardown(test_an_unreadable_row_ends_the_process, folder_setup, folder_teardown),
        cmocka_unit_test(test_memory_is_counted_and_given_back),
        cmocka_unit_test(test_inserted_rows_are_deleted_across_leaves),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
